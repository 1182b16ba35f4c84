//! Records the raft index of this machine's member, so that an older copy of its disk can be recognised.
//!
//! In: etcd's status. Out: a write of the seat's record once a minute while the member makes progress. If a
//! machine is restored from an older image, all its disks are old, but the lock table has the latest index.

use crate::{
    boot, change,
    coordinator::cluster_view::{ClusterView, Step},
    reason::ReasonCode,
    turn::TableEffect,
};

impl ClusterView<'_> {
    /// Records the progress of this machine's member.
    pub(crate) fn record_progress(&self) -> Option<Step> {
        let ran = self.mine.ran.as_ref().filter(|_| self.ran_here() && self.diverged.is_none())?;
        let rarely = self.timers().slow_vote.times(2 * u64::from(self.spares_writes()));
        let reached = self.core.known.etcd.progress.due(self.now, ran.member_id, rarely);
        let reached = reached.filter(|reached| reached.index > self.reached())?;
        let change = change::record_progress(self.seat_id, self.mine, ran, reached);
        let text =
            alloc::format!("records that its member has reached raft index {}", reached.index);
        Step::act(TableEffect::Write(change), ReasonCode::AllWell, text)
    }

    /// Resets the recorded raft index before the first start of a member whose log was recreated and holds no writes.
    pub(super) fn forget_progress(&self) -> Option<Step> {
        let change = boot::forget_progress(self.seat_id, self.mine, self.data())?;
        let text = "records that its member's log has been reset";
        Step::act(TableEffect::Write(change), ReasonCode::Restarting, text)
    }

    /// The raft index on record for the member that ran here last.
    pub(crate) fn reached(&self) -> u64 {
        let member = self.mine.ran.as_ref().map(|ran| ran.member_id);
        let reached = self.mine.reached.filter(|reached| Some(reached.member_id) == member);
        reached.map_or(0, |reached| reached.index)
    }
}
