//! Faults that only seeds with a profile have. Each gets the time and the machine of a planned fault, so a run can be
//! shrunk as usual, and the seeds without a profile stay the same runs.

use super::{Fault, Planned, Sim, pods::PodFault};

#[derive(Clone, Copy, Debug)]
pub(super) enum ProfileFault {
    /// etcd's log is damaged, and its database is sound.
    DamagedLog,
    Pod(PodFault),
}

impl Sim {
    /// The fault that happens instead of the planned one.
    pub(super) fn draw_profile_fault(
        &self,
        machine: usize,
        planned: Planned,
    ) -> Option<ProfileFault> {
        match planned.fault {
            _ if !self.seed.has_profile() => None,
            Fault::MemberSpoilt
                if planned.pick.is_multiple_of(2) && !self.hides_a_branch(machine) =>
            {
                Some(ProfileFault::DamagedLog)
            }
            _ if self.seed.has_pods() => PodFault::instead_of(planned).map(ProfileFault::Pod),
            _ => None,
        }
    }

    pub(super) fn inject_profile_fault(
        &mut self,
        fault: ProfileFault,
        machine: usize,
        planned: Planned,
    ) {
        let name = self.machines[machine].instance.0.clone();
        self.say(&name, &format!("!! {fault:?}"));
        match fault {
            ProfileFault::Pod(fault) => self.inject_pod_fault(fault, machine, planned),
            ProfileFault::DamagedLog => {
                // One cause, such as a faulty controller, often strikes several machines.
                let all = (0..self.machines.len()).filter(|_| planned.pick.is_multiple_of(8));
                for at in all.chain([machine]) {
                    if !self.hides_a_branch(at) {
                        self.machines[at].damage_log();
                    }
                }
            }
        }
        self.schedule_raft();
    }
}
