//! Records that an operator stopped this machine's etcd, and notices when that stop ends
//! (docs/protocol/starting-etcd.md#operator-stops).
//!
//! In: observations of this machine, and the seats' records. Out: writes of the seat's record. Whoever starts
//! etcd next reads there whether operators have stopped all members (`restart`).

use crate::{
    coordinator::cluster_view::{ClusterView, Step},
    observation::Process,
    reason::ReasonCode,
    restart::{self, RestartMeans},
    turn::TableEffect,
};

impl ClusterView<'_> {
    /// Whether an operator's stop has just ended and a rollback is requested. Clients would lose the cluster
    /// again at once, so etcd stays stopped for at most `timers.confirm`.
    pub(super) fn is_left_for_a_restore(&self) -> bool {
        let lately = |at| self.now.since(at) < self.timers().confirm;
        self.is_rollback()
            && !self.quorum_is_proven()
            && self.core.known.machine.stops.over.is_some_and(lately)
    }

    /// Keeps the seat's record up to date. An observation that began before the record was read does not
    /// count, because the stop or start may have come since.
    pub(crate) fn record_stop(&self) -> Option<Step> {
        let on_record = self.core.known.machine.stops.on_record.get(&self.seat_id);
        let outdated = on_record.is_some_and(|(_, since)| self.observed_at < *since);
        if outdated || self.observation.process == Process::Unknown {
            return None;
        }
        let restores = self.policy().restart_means == RestartMeans::Restore;
        let stands = restores && self.is_kept_down();
        let change = restart::operator_stop_change(&self.core.me, self.records, stands)?;
        let text = if stands {
            "records that an operator stopped etcd here"
        } else {
            "records that etcd is no longer stopped by an operator"
        };
        Step::act(TableEffect::Write(change), ReasonCode::Requested, text)
    }
}
