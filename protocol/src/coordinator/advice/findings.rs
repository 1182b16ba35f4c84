//! Finds the problems of this node that neither the records nor its vote show. They reach the other nodes in its
//! report.

use crate::{
    coordinator::{cluster_view::ClusterView, state::Coordinator},
    member_data::DataCondition,
    observation::LogState,
    reason::{Reason, ReasonCode},
    registry::Phase,
    snapshot_checks,
    time::Moment,
    turn::{DataEffect, Effect},
};
use alloc::{format, vec::Vec};

impl Coordinator {
    /// The reasons to report in addition to those of the last turn.
    pub fn findings(&self, now: Moment) -> Vec<Reason> {
        let Some(view) = self.last_view(now).ok().filter(|_| !self.policy.observes) else {
            return Vec::new();
        };
        let findings = [
            view.failed_save(),
            view.needed_replacement(),
            view.failed_change(),
            view.untrusted_request(),
        ];
        findings.into_iter().flatten().collect()
    }
}

impl ClusterView<'_> {
    /// A failure counts until this agent, or one that took over the saves, has succeeded.
    pub(crate) fn failed_save(&self) -> Option<Reason> {
        let mut unfinished = self.core.known.unfinished.iter();
        let (_, failure) = unfinished.find(|(effect, _)| {
            matches!(effect, Effect::Data(DataEffect::Save(save)) if save.inc == self.ctrl.inc)
        })?;
        let is_made_up = self.newest_snapshot() >= Some(self.core.known.saves.failed_revision);
        let had_turn = self.records.save.as_ref().is_some_and(|saver| {
            saver.member == self.seat_id || (saver.passed.contains(&self.seat_id) && !is_made_up)
        });
        let counts = (had_turn || self.ctrl.phase == Phase::Open) && self.reaches_quorum();
        let name = &self.core.me.name;
        let text = format!("the last save of {name} did not complete: {}", failure.text);
        (counts && !self.holds_nothing_new()).then(|| Reason::new(ReasonCode::SaveFailed, text))
    }

    /// Whether the request names the latest snapshot, which every agent reports as doubtful.
    pub(super) fn requests_latest_doubt(&self) -> bool {
        self.report_doubtful_snapshot().is_some()
            && self.latest_doubt().is_some_and(|(key, _)| Some(&key) == self.ctrl.named_source())
    }

    /// Reports a requested snapshot that is untrusted. Except for the latest snapshot, only an agent that has listed
    /// the bucket can know that.
    fn untrusted_request(&self) -> Option<Reason> {
        let key = self.ctrl.named_source().filter(|_| !self.requests_latest_doubt())?;
        let catalogue = self.core.known.snapshots.catalogue.as_ref()?;
        let manifest = catalogue.manifests.iter().find(|it| it.key() == *key)?;
        let text = format!("the requested snapshot {key} is not restored unless you adopt it");
        (!snapshot_checks::is_trusted(manifest, &self.ctrl.adopted))
            .then(|| Reason::new(ReasonCode::NoSnapshot, text))
    }

    fn failed_change(&self) -> Option<Reason> {
        let error = self.core.known.failed_member_change().filter(|_| self.ctrl.op.is_some())?;
        Some(Reason::new(ReasonCode::Retrying, format!("etcd's last error: {error}")))
    }

    /// Why an operator must replace this member. The agents do so automatically only if its vote reports lost data.
    fn needed_replacement(&self) -> Option<Reason> {
        let is_replaced = self.ctrl.op.as_ref().is_some_and(|op| op.seat_id == self.seat_id);
        self.my_member().filter(|_| self.is_at_rest() && !is_replaced)?;
        let known = &self.core.known;
        let is_unable =
            self.ctrl.plan.as_ref().is_some_and(|pin| known.plans.unable.contains(&pin.sha256));
        let text = if self.runs_without_a_log() {
            "its write-ahead log was deleted or moved while etcd was running"
        } else if is_unable && self.nobody_ran() && known.shortage().is_none() {
            "it missed the restore and cannot read the plan or its snapshot"
        } else if self.ran_here()
            && self.is_stopped()
            && self.data_condition() == DataCondition::Unreadable
        {
            if let LogState::Unreadable(why) = &self.data().log {
                let text = format!("{} must be repaired or replaced: {why}", self.core.me.name);
                return Some(Reason::new(ReasonCode::ReplaceNeeded, text));
            }
            "its data directory cannot be read"
        } else {
            return None;
        };
        let text = format!("{} must be replaced: {text}", self.core.me.name);
        Some(Reason::new(ReasonCode::ReplaceNeeded, text))
    }
}
