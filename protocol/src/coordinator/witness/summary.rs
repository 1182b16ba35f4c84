//! Tells operators which machines and sites may fail now. No decision depends on it.

use crate::{
    cluster::{SeatId, quorum},
    coordinator::{
        cluster_view::{ClusterView, Step},
        outlook::MemberState,
        policy::Mode,
    },
    witness::WitnessSummary,
};
use alloc::{format, string::String, vec::Vec};

impl ClusterView<'_> {
    pub(crate) fn witness_summary(&self) -> Option<WitnessSummary> {
        let shrinks = self.witness()?.shrinks;
        let seats = self.preferred_first(self.ctrl.seats.iter().map(|it| it.id).collect());
        let sites = || {
            seats.chunks(if self.has_three_sites() { 1 } else { seats.len().div_ceil(2).max(1) })
        };
        let away = self.ctrl.seats.iter().filter(|it| !self.ctrl.is_member(it.id));
        let spare = seats.iter().filter(|id| self.why_needed(&[**id]).is_none());
        let can_shrink = self.has_three_sites() && self.ctrl.members.len() == 3;
        let second_loss = || self.why_no_failover(&seats).filter(|_| can_shrink);
        Some(WitnessSummary {
            sites: sites()
                .map(|site| (self.names(site), self.why_needed(site).is_none()))
                .collect(),
            may_fail: spare.map(|id| self.name(*id)).collect(),
            obstacle: sites().find_map(|site| self.why_needed(site)).or_else(second_loss),
            away: away.map(|it| it.name.clone()).collect(),
            shrinks,
        })
    }

    fn has_three_sites(&self) -> bool {
        self.ctrl.seats.len() == 3 && self.witness().is_some_and(|it| it.shrinks)
    }

    /// Why the cluster would not go on without these seats.
    fn why_needed(&self, lost: &[SeatId]) -> Option<String> {
        if self.why_unknown().is_some() {
            return Some("this agent can't read the stores".into());
        }
        if !self.ctrl.opened || !self.quorum_is_proven() {
            return Some("the cluster does not serve clients".into());
        }
        if self.ctrl.seats.len() < 2 {
            return Some("the cluster has only one node".into());
        }
        let others = self.ctrl.seats.iter().map(|it| it.id).filter(|id| !lost.contains(id));
        let (left, missing): (Vec<_>, Vec<_>) = others.partition(|id| {
            self.ctrl.is_member(*id)
                && !self.ctrl.is_away(*id)
                && self.current_state(*id) == MemberState::Healthy
        });
        let voters = self.ctrl.members.len();
        if left.len() >= quorum(voters) {
            None
        } else if left.len() * 2 == voters {
            // Its promotion may come at any moment, and would leave fewer than half.
            let joining = lost.iter().find(|id| !self.ctrl.is_member(**id));
            let joining = joining.map(|id| format!("{} has yet to rejoin", self.name(*id)));
            joining.or_else(|| self.why_no_failover(&left))
        } else if let Some(Step::Wait(delay)) = self.delay_promotion() {
            Some(delay.text.into())
        } else if let Some(id) = missing.iter().find(|id| self.ctrl.is_away(**id)) {
            Some(format!("{} is away", self.name(*id)))
        } else if let Some(id) = self.silent_member() {
            let (name, seconds) = (self.name(id), self.timers().replace.0 / 1000);
            Some(format!(
                "{name} is silent, and is taken out once its etcd has been unreachable for {seconds} s"
            ))
        } else if missing.is_empty() {
            Some("the sites do not have half of the voters each".into())
        } else {
            Some(format!("no healthy voter is known on {}", self.names(&missing).join(", ")))
        }
    }

    fn why_no_failover(&self, half: &[SeatId]) -> Option<String> {
        let failures = self.checks().map(|it| it.failures(self)).unwrap_or_default();
        let is_unable = |id: &&SeatId| {
            !self.can_restore(**id)
                || !self.is_ready(**id)
                || self.missing_keys(**id).is_some()
                || failures.iter().any(|(seat, _)| seat.id == **id)
        };
        if let Some(id) = half.iter().find(is_unable) {
            return Some(format!("{} is not known to be able to restore", self.name(*id)));
        }
        let preferred = self.witness()?.prefer.iter().filter_map(|id| self.ctrl.seat(*id));
        let obstacles = [
            (self.pause().is_some(), "automation is paused"),
            (self.policy().mode != Mode::Automatic, "REQUORUM_MODE requires an operator"),
            (
                preferred.count() * 2 != self.ctrl.seats.len() && !self.has_three_sites(),
                "the nodes have changed; run `requorum witness on --prefer NAMES` again",
            ),
            (self.ctrl.request.is_some(), "a requested restore is waiting"),
            (self.ctrl.drift.is_some(), "etcd's voters differ from the records"),
            (self.diverged_seats().next().is_some(), "data has diverged"),
            (self.report_doubtful_snapshot().is_some(), "the latest snapshot is doubtful"),
            (
                self.ctrl.members.len().is_multiple_of(2) && !self.is_sealed(),
                "the agents are still making the voters ready for a failover",
            ),
        ];
        obstacles.into_iter().find(|(holds, _)| *holds).map(|(_, why)| why.into())
    }
}
