//! Tracks which revisions are in a snapshot, and the age of the unsaved ones.
//!
//! etcd does not timestamp its writes, so an agent notes when it first sees a revision. Agents pass the result on in
//! their reports. That way it survives a restart, and a command without an agent can show it.

use crate::{
    coordinator::{cluster_view::ClusterView, state::Coordinator},
    manifest::Manifest,
    pace::AgentPace,
    registry::{Phase, adoption},
    time::{Moment, Span},
};
use alloc::vec::Vec;

/// The maximum number of timestamped revisions. The oldest one and the newest ones are kept.
const SAMPLES_MAX: usize = 16;

/// How far snapshots have caught up with the writes of one incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupState {
    /// The incarnation.
    pub inc: u64,
    /// The highest revision in a snapshot that a restore would use without approval.
    pub saved: Option<u64>,
    /// Higher revisions in ascending order, each with when it was first seen, in seconds since 1970.
    pub unsaved: Vec<(u64, u64)>,
}

impl Coordinator {
    /// Merges the `earlier` backup states of all agents with the latest view. `None` without a view.
    pub fn backup_state(
        &self,
        now: Moment,
        unix_time: u64,
        mut earlier: Vec<BackupState>,
    ) -> Option<BackupState> {
        let view = self.last_view(now).ok()?;
        let inc = view.ctrl.inc;
        earlier.retain(|state| state.inc == inc);
        let saved = earlier.iter().filter_map(|state| state.saved).max().max(view.saved_revision());
        let mut samples: Vec<_> = earlier.into_iter().flat_map(|state| state.unsaved).collect();
        samples.push((view.latest_revision(), unix_time));
        samples.retain(|(revision, _)| *revision > saved.unwrap_or(0) && view.sees_each_save());
        samples.sort_unstable_by_key(|(revision, at)| (*at, *revision));
        let step = view.timers().vote.0.div_ceil(1000);
        samples.dedup_by(|later, kept| later.0 <= kept.0 || later.1 - kept.1 < step);
        if samples.len() > SAMPLES_MAX {
            samples.drain(1..=samples.len() - SAMPLES_MAX);
        }
        Some(BackupState { inc, saved, unsaved: samples })
    }
}

impl ClusterView<'_> {
    /// The age of the oldest write that is in no snapshot: zero if there is none, `None` if it is unknown.
    pub(super) fn unsaved_for(&self, backup: &BackupState, unix_time: u64) -> Option<Span> {
        let age = |(_, at): &(u64, u64)| Span::seconds(unix_time.saturating_sub(*at).max(1));
        // Just after a restore, the votes may be from before the first write.
        let is_outdated = self.ctrl.phase == Phase::Open
            || (self.ctrl.phase == Phase::Healing && self.answer().is_none());
        let is_saved = backup.saved >= Some(self.latest_revision())
            && !is_outdated
            && self.diverged_seats().next().is_none();
        backup.unsaved.first().map(age).or_else(|| is_saved.then_some(Span(0)))
    }

    /// Whether this agent learns of each save promptly. At the slow pace the saver's vote is minutes old.
    fn sees_each_save(&self) -> bool {
        let saves = self.records.save.as_ref().is_some_and(|saver| saver.member == self.seat_id);
        self.ctrl.pace == AgentPace::Fast || (saves && !self.policy().observes)
    }

    pub(crate) fn latest_revision(&self) -> u64 {
        let votes = self.ctrl.seats.iter().filter_map(|seat| self.core.known.votes.last(seat.id));
        let voted = votes.filter(|vote| vote.inc == self.ctrl.inc).map(|vote| vote.revision);
        voted.chain(self.answer().map(|status| status.revision)).max().unwrap_or(0)
    }

    /// The revision of the newest trusted snapshot that an agent has saved in this incarnation.
    pub(crate) fn newest_snapshot(&self) -> Option<u64> {
        let known = &self.core.known;
        let votes = self.ctrl.seats.iter().filter_map(|seat| known.votes.last(seat.id));
        let voted = votes.filter_map(|vote| Some((vote.manifest.clone()?, vote.doubt)));
        let own = known.saves.last.as_ref().map(|(_, manifest)| (manifest.key(), manifest.doubt));
        let folder = Manifest::folder(self.ctrl.inc);
        let saved = voted
            .chain(own)
            .filter(|(key, doubt)| {
                doubt.is_none() || adoption::includes_key(&self.ctrl.adopted, key)
            })
            .filter_map(|(key, _)| key.strip_prefix(&folder)?.split_once('-')?.0.parse().ok());
        saved.max()
    }

    pub(crate) fn saved_revision(&self) -> Option<u64> {
        // without a snapshot of its own, an incarnation is restored from its source again
        let source = self
            .ctrl
            .source
            .iter()
            .filter(|source| source.object.is_some() && self.local_source().is_none());
        let highest = source
            .map(|source| source.revision + source.bump)
            .chain(self.newest_snapshot())
            .max()?;
        // an etcd that was never written to reports revision 1, and its snapshot has revision 0
        let highest = highest.max(1);
        // a snapshot has the revision of its newest key, which compaction may have removed
        let is_trusted = self
            .core
            .known
            .saves
            .last
            .as_ref()
            .is_some_and(|(_, manifest)| manifest.doubt.is_none());
        let current = self.answer().filter(|_| is_trusted && self.holds_nothing_new());
        Some(current.map_or(highest, |status| status.revision.max(highest)))
    }
}
