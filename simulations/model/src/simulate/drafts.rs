//! Checks prepared restores: S25, and S14 for members that were compared before their start.

use super::Sim;
use protocol::{cluster::quorum, registry::ClusterRecord, turn::MachineEffect};
use std::collections::BTreeSet;

impl Sim {
    /// S25: a prepared member is used only for a committed plan that would have made the same member.
    pub(super) fn check_taken(&mut self, machine: usize, effect: &MachineEffect) {
        let MachineEffect::TakePrepared { draft, plan } = effect else { return };
        let Some(member) = self.machines[machine].dir().restored.get(&draft.short()) else {
            return;
        };
        let plans = self.bucket.plans();
        let is_its_plan = plans.iter().any(|(pin, of)| {
            let is_committed = self.history.incarnation(member.cluster) == Some(of.inc);
            pin.sha256 == *plan
                && is_committed
                && (of.cluster_id(), of.agreed_revision()) == (member.cluster, member.revision())
        });
        if !is_its_plan {
            self.fail("S25: a prepared member is used for another plan than its own".to_owned());
        }
        self.history.count("prepared");
    }

    /// S14: whether etcd refused an agent, and a quorum reported the same content from before its start.
    pub(super) fn agree_offline(&self, new: &ClusterRecord) -> bool {
        let Some(plan) = new.plan.as_ref().map(|pin| pin.sha256) else { return false };
        let contents: Vec<_> = new
            .members
            .iter()
            .filter_map(|it| self.history.contents.get(&(plan, it.seat_id)))
            .collect();
        self.history.refused.contains(&plan)
            && contents.len() >= quorum(new.members.len())
            && contents.iter().all(|content| *content == contents[0])
    }

    /// S14: without a quarantine, clients are let in only if all members reported the same content.
    pub(super) fn check_open_unstarted(&mut self, new: &ClusterRecord) {
        let plan = new.plan.as_ref().map(|pin| pin.sha256);
        // a seat's new owner removes its report, perhaps after the leader read it
        let content = |seat_id| self.history.contents.get(&(plan?, seat_id)).copied();
        let contents: BTreeSet<_> =
            new.members.iter().map(|member| content(member.seat_id)).collect();
        if contents.len() != 1 || contents.contains(&None) {
            self.fail(
                "S14: opened without a quarantine, although not all members were prepared alike"
                    .to_owned(),
            );
        }
        self.history.count("opened at once");
    }
}
