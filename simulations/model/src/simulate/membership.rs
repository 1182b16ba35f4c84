//! Checks changes of etcd's members, and what happens to the data of members that leave: S16, S17 and S18.
//!
//! A call may be carried out long after the coordinator decided on it. What a fault has changed in between
//! does not count against the coordinator.

use super::Sim;
use crate::world::etcd::{MemberState, Peer, voters};
use protocol::{cluster::quorum, turn::MachineEffect};

/// How long there has to be no fault before S18 is checked, in milliseconds with the quick timers: as long as
/// votes stay fresh and calls take.
const QUIET: u64 = 6_000;

/// The same if some calls are slow.
const QUIET_AND_SLOW: u64 = 26_000;

impl Sim {
    /// S17: an agent changes etcd's members only for an operation that it has read in the lock table.
    pub(super) fn check_member_change(&mut self, agent: usize) {
        if self.agents[agent].ctrl().is_none_or(|ctrl| ctrl.op.is_none()) {
            self.fail(
                "S17: an agent changes etcd's members without an operation on record".to_owned(),
            );
        }
    }

    /// Whether the agent still leads. If it does not, its call may just be late.
    fn still_leads(&self, process: u64) -> bool {
        let Some(agent) = self.agent(process) else { return false };
        let nonce = format!("{}-{process}", self.machines[self.agents[agent].machine].instance);
        let records = self.records();
        let lease = records.ctrl.as_ref().and_then(|ctrl| ctrl.lease.as_ref());
        lease.is_some_and(|lease| !lease.released && lease.nonce.0 == nonce)
    }

    /// S17: a leader does not change members after its operation has ended, and etcd never has two learners.
    /// S18: a change never takes away the quorum of the running members.
    pub(super) fn check_membership(
        &mut self,
        process: u64,
        leader: usize,
        before: &[Peer],
        after: &[Peer],
    ) {
        if before == after {
            self.history.count("late membership call");
            return;
        }
        self.history.count("membership");
        let operates = self.records().ctrl.as_ref().is_some_and(|ctrl| ctrl.op.is_some());
        if !operates && self.still_leads(process) {
            self.fail(
                "S17: a leader changes etcd's members after its operation has ended".to_owned(),
            );
        }
        let learners = |peers: &[Peer]| peers.iter().filter(|peer| peer.learner).count();
        if learners(after) > learners(before) && learners(after) > 1 {
            self.fail("S17: a second learner is added".to_owned());
        }
        let slow = self.options.rates.slow > 0 && !self.faults_ended;
        let quiet = if slow { QUIET_AND_SLOW } else { QUIET } * self.options.pace.stretch();
        if self.now < self.history.last_fault_at + quiet {
            return;
        }
        self.history.count("membership after a quiet while");
        let live = |peers: &[Peer]| {
            let all = voters(peers);
            (all.iter().filter(|id| self.reaches(leader, **id)).count(), quorum(all.len()))
        };
        let ((were, needed), (are, need)) = (live(before), live(after));
        if were >= needed && are < need {
            self.fail(format!(
                "S18: {were} voters ran of {needed} needed, {are} of {need} do after the change"
            ));
        }
    }

    /// S16: the data of a voter of the present incarnation is neither moved aside nor swapped out. It may be
    /// the only copy.
    pub(super) fn check_kept(&mut self, machine: usize, effect: &MachineEffect) {
        if !matches!(effect, MachineEffect::MoveAside { .. } | MachineEffect::Swap { .. }) {
            return;
        }
        if self.branch_at(machine).is_some() {
            return self.check_set_aside(machine);
        }
        let records = self.records();
        let member = self.machines[machine].dir().member.as_ref();
        let (Some(ctrl), Some(state)) = (&records.ctrl, member) else { return };
        let voter = |state: &MemberState| {
            let present = ctrl.cluster_id == Some(state.cluster);
            present && ctrl.members.iter().any(|member| member.id == state.id)
        };
        if voter(state) {
            let name = self.machines[machine].instance.0.clone();
            self.fail(format!("S16: {name} moves the data of a present voter aside"));
        }
    }

    /// S16: no member is restored into a directory whose volume is only not mounted. Once mounted, the volume
    /// would hide it.
    pub(super) fn check_restored(&mut self, agent: usize) {
        let agent = &self.agents[agent];
        let machine = &self.machines[agent.machine];
        let its_own = machine.root.ran.as_ref().filter(|ran| ran.instance == machine.instance);
        let Some(ran) = its_own else { return };
        // The volume that the agent saw counts, although it may have been unmounted since.
        let is_new = |fs: &String| *fs == machine.mounted.0 && self.was_mounted_long_ago(machine);
        let elsewhere =
            agent.observed_empty.as_ref().is_some_and(|fs| *fs != ran.fs && !is_new(fs));
        if elsewhere && self.detached().any(|volume| volume.fs == ran.fs) {
            let name = machine.instance.0.clone();
            self.fail(format!(
                "S16: {name} restores a member while its own volume is only not mounted"
            ));
        }
    }

    /// S16: how many members' data a volume has. No effect may reduce that.
    pub(super) fn kept(&self, machine: usize) -> usize {
        let dir = self.machines[machine].dir();
        dir.aside.len()
            + dir.restored.len()
            + usize::from(dir.member.is_some() || dir.used_database().is_some())
    }
}
