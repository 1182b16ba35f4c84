//! Faults that happen at a certain step of a save, whichever agent makes it.
//!
//! [Transport](super::transport) applies those at a store call, and [files](super::files) the pauses between
//! two calls.

use super::{
    scenario::Fault,
    world::{CallOutcome, Shared, Store, World},
};

/// For how many milliseconds no answer of the bucket arrives: longer than the SDK retries a call.
const UNANSWERED: u64 = 12_000;

/// A step of a save.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SaveStep {
    /// Uploads a full snapshot, or a part of one.
    Base,
    /// Uploads an incremental snapshot.
    Pack,
    /// Makes an object of the uploaded parts.
    Complete,
    /// Writes the manifest.
    Manifest,
}

impl SaveStep {
    /// Whether a store call is this step. `request` is its [name](super::transport) in the trace.
    fn is(self, request: &str) -> bool {
        let is_data = request.contains("/data/");
        let is_whole = request.ends_with(".db") || request.contains("-0000-");
        match self {
            Self::Base => request.starts_with("PUT") && is_data && is_whole,
            Self::Pack => request.starts_with("PUT") && is_data && !is_whole,
            Self::Complete => request.starts_with("COMPLETE") && is_data,
            Self::Manifest => request.starts_with("PUT") && request.contains("/snap/"),
        }
    }

    /// The step that uploads the data object `key`.
    pub(crate) fn of_data(key: &str) -> Option<Self> {
        let request = format!("PUT {key}");
        [Self::Base, Self::Pack].into_iter().find(|step| step.is(&request))
    }
}

impl World {
    /// What happens to this call of the agent on machine `at`, if a fault waits for this step.
    pub(super) fn save_fault(&mut self, at: usize, request: &str) -> Option<CallOutcome> {
        let found = self.save_faults.iter().position(|(step, _)| step.is(request))?;
        let (step, outcome) = self.save_faults.remove(found);
        let who = self.machines[at].name.clone();
        self.log(&who, format!("has a fault in its save: {step:?}, {outcome:?}"));
        *self.snapshots.save_fault_hits.entry(format!("{step:?} {outcome:?}")).or_default() += 1;
        if outcome == CallOutcome::NoAnswers {
            if !self.busy_links.insert((at, Store::Bucket)) {
                return None;
            }
            self.link_faults.push((UNANSWERED, Fault::AnswersLost(at, Store::Bucket)));
        }
        Some(outcome)
    }
}

/// Pauses a save if a pause before `step` is planned. All else, on this machine too, goes on.
pub(crate) async fn pause_save(shared: &Shared, at: usize, step: Option<SaveStep>) {
    let lasts = {
        let mut world = shared.lock();
        let found = world.save_pauses.iter().position(|(waits, _)| Some(*waits) == step);
        let Some((step, lasts)) = found.map(|found| world.save_pauses.remove(found)) else {
            return;
        };
        let who = world.machines[at].name.clone();
        world.log(&who, format!("pauses its save before {step:?} for {lasts} ms"));
        *world.snapshots.save_fault_hits.entry(format!("{step:?} Pause")).or_default() += 1;
        world.paused_saves += 1;
        lasts
    };
    let _paused = PausedSave(shared.clone());
    super::host::pause(lasts).await;
}

/// Counts a paused save until it goes on or its agent crashes.
struct PausedSave(Shared);

impl Drop for PausedSave {
    fn drop(&mut self) {
        self.0.lock().paused_saves -= 1;
    }
}
