//! Tracks which effect runs in each lane, and when a lane may be used again after a failure.
//!
//! A lane runs one effect at a time. After a failure it backs off exponentially, from one poll period up to sixteen.

use crate::{
    limits::Timers,
    time::{Moment, Span},
    turn::{Effect, FailureKind, Lane},
};
use alloc::collections::BTreeMap;

/// A lane waits one poll after a failure, and twice as long after each of this many more.
pub(crate) const BACKOFF_DOUBLINGS: u32 = 4;
/// The same for the starts of a learner. The cluster lacks a voter meanwhile, and a start disturbs nobody.
pub(crate) const LEARNER_DOUBLINGS: u32 = 2;

/// All lanes of one agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Lanes {
    busy: [Option<Effect>; Lane::COUNT],
    failures: BTreeMap<Lane, u32>,
    not_before: BTreeMap<Lane, Moment>,
    /// Each lane's number of consecutive failures on this agent's side, and the time of the last. `FailureKind::Bad`
    /// does not count.
    repeated: BTreeMap<Lane, (u32, Moment)>,
}

impl Lanes {
    /// Whether `lane` can take an effect now.
    pub(crate) fn is_free(&self, lane: Lane, now: Moment) -> bool {
        self.running(lane).is_none()
            && self.not_before.get(&lane).is_none_or(|moment| now >= *moment)
    }

    /// The effect that runs in `lane`.
    pub(crate) fn running(&self, lane: Lane) -> Option<&Effect> {
        self.busy[lane as usize].as_ref()
    }

    /// Marks the effect's lane as busy.
    pub(crate) fn begin(&mut self, effect: &Effect) {
        let before = self.busy[effect.lane() as usize].replace(effect.clone());
        assert!(
            before.is_none(),
            "one effect a lane: {before:?} still runs, {effect:?} was asked for"
        );
    }

    /// Frees the lane and returns its effect; `None` if nothing ran there.
    pub(crate) fn end(&mut self, lane: Lane) -> Option<Effect> {
        self.busy[lane as usize].take()
    }

    /// Starts the lane's backoff after a failure. It doubles at most `doublings` times.
    pub(crate) fn failed(
        &mut self,
        lane: Lane,
        now: Moment,
        kind: FailureKind,
        timers: &Timers,
        doublings: u32,
    ) {
        let failures = self.failures.entry(lane).or_insert(0);
        let rest = timers.poll.times(1 << (*failures).min(doublings));
        *failures = failures.saturating_add(1);
        self.not_before.insert(lane, now + rest);
        if kind != FailureKind::Bad {
            let before = self.repeated.get(&lane).map_or(0, |(failures, _)| *failures);
            self.repeated.insert(lane, (before.saturating_add(1), now));
        }
    }

    /// Ends the lane's backoff at this moment at the latest.
    pub(crate) fn retry_by(&mut self, lane: Lane, at: Moment) {
        self.not_before.entry(lane).and_modify(|not_before| *not_before = at.min(*not_before));
    }

    /// Whether a lane failed at least `often` times in a row, the last time less than `pause` ago.
    pub(crate) fn is_failing(&self, lane: Lane, now: Moment, often: u32, pause: Span) -> bool {
        let repeated = self.repeated.get(&lane);
        repeated.is_some_and(|(failures, at)| *failures >= often && now.since(*at) < pause)
    }

    /// Forgets the repeated failures, because this agent has just taken the lease.
    pub(crate) fn forget_repeated_failures(&mut self) {
        self.repeated.clear();
    }

    /// Resets the data lane's backoff when a new attempt, phase or plan begins. Otherwise a backoff from the last
    /// attempt could use up the time of this one.
    pub(crate) fn retry_data_now(&mut self) {
        self.failures.remove(&Lane::Data);
        self.not_before.remove(&Lane::Data);
    }

    /// Forgets earlier failures of the lane.
    pub(crate) fn succeeded(&mut self, lane: Lane) {
        self.failures.remove(&lane);
        self.not_before.remove(&lane);
        self.repeated.remove(&lane);
    }

    /// Forgets all failures, but not the effects that run.
    #[cfg(debug_assertions)]
    pub(crate) fn forget_failures(&mut self) {
        let busy = core::mem::take(&mut self.busy);
        *self = Self { busy, ..Self::default() };
    }

    /// The next moment at which a lane's backoff ends.
    pub(crate) fn next_try(&self, now: Moment) -> Option<Moment> {
        self.not_before.values().copied().filter(|moment| *moment > now).min()
    }
}
