//! The profile `pods`: what Kubernetes does to pods and volumes, and S35 and S36 (`docs/protocol/pods.md`).

use super::{Fault, Planned, Sim, faults::FollowUp};
use crate::world::machine::Machine;
use protocol::{
    cluster::{ClusterId, Instance, blocking},
    reason::ReasonCode,
    registry::{ClusterRecord, Records},
    turn::{Event, Outcome},
};
use std::collections::{BTreeMap, BTreeSet};

/// The grace period in milliseconds, with the quick timers.
const GRACE: u64 = 15_000;

/// What follows the end of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PodFault {
    /// It starts again.
    Restart,
    /// The claim is deleted, and the next pod gets a new volume.
    NewVolume,
    /// The volume is bound to a new claim.
    NewClaim,
    /// An earlier volume of that pod takes the place of the present one.
    OldVolume,
    /// It starts again, and for a while a second pod with its name has a new volume.
    Rival,
    /// The same, but the second pod has a copy of the volume.
    Copy,
    /// The pod does not end: its node is cut off, and the objects are deleted by force.
    ForceDeleted,
}

impl PodFault {
    /// A pod has one disk, and no settings or mounts of its own, so those faults end pods instead.
    pub(super) fn instead_of(planned: Planned) -> Option<Self> {
        Some(match planned.fault {
            Fault::Destroyed => Self::NewVolume,
            Fault::VolumeMoved | Fault::Renamed => Self::NewClaim,
            Fault::Unmounted | Fault::Overridden | Fault::SecondCluster => Self::Restart,
            Fault::PutBack => Self::OldVolume,
            Fault::VolumeReplaced | Fault::VolumesSwapped => Self::Rival,
            Fault::Cloned => Self::Copy,
            Fault::RootLost => Self::ForceDeleted,
            _ => return None,
        })
    }
}

#[derive(Default)]
pub(super) struct Pods {
    /// The pods that end, by machine: the agent's process, what follows, and after how long.
    ending: BTreeMap<usize, (Option<u64>, PodFault, u64)>,
    /// The volumes whose sign-off another one has used.
    succeeded: BTreeSet<Instance>,
    /// Whether a fault or an operator has given up data that did not sign off.
    has_lost_data: bool,
}

impl Pods {
    pub(super) fn note(&mut self, fault: Fault) {
        self.has_lost_data |= matches!(
            fault,
            Fault::Wiped | Fault::MemberSpoilt | Fault::TablePutBack | Fault::MemberRemoved
        );
    }

    pub(super) fn was_succeeded(&self, volume: &Instance) -> bool {
        self.succeeded.contains(volume)
    }
}

impl Sim {
    pub(super) fn is_ending(&self, process: u64) -> bool {
        self.pods.ending.values().any(|it| it.0 == Some(process))
    }

    /// Strikes one pod, as many as destroy the quorum, or all.
    pub(super) fn inject_pod_fault(&mut self, fault: PodFault, machine: usize, planned: Planned) {
        let seats = self.options.members;
        let count = [1, 1, blocking(seats), seats][planned.pick as usize / 13 % 4];
        let others = (0..self.machines.len()).filter(|at| *at != machine);
        let others = Vec::from_iter(others.filter(|at| !self.machines[*at].terminated));
        if self.would_hide_old_table(Fault::Destroyed) || others.len() > seats {
            return;
        }
        for at in [machine].into_iter().chain(others).take(count) {
            if fault == PodFault::ForceDeleted {
                self.machines[at].cut_from_peers = true;
                (self.machines[at].cut_from_table, self.machines[at].cut_from_bucket) =
                    (true, true);
                self.add_volume(at, None);
                self.follow_up(planned.duration, FollowUp::Reconnect(at));
                self.follow_up(planned.duration * 4, FollowUp::Destroy(at));
            } else if self.machines[at].on && !self.machines[at].frozen {
                self.end_pod(at, fault, planned.duration);
            }
        }
    }

    /// The kubelet ends etcd first. One pod in four gets no time to sign off, or finds etcd still running.
    fn end_pod(&mut self, machine: usize, fault: PodFault, pause: u64) {
        if self.pods.ending.contains_key(&machine) {
            return;
        }
        let agent = self.agents.iter().position(|it| it.machine == machine && !it.paused);
        self.pods.ending.insert(machine, (agent.map(|at| self.agents[at].process), fault, pause));
        let grace = GRACE * self.options.pace.stretch();
        let grace = if self.chance(125) { self.rng.u64(..2_000) } else { grace };
        self.follow_up(grace, FollowUp::KillPod(machine));
        if !self.chance(125) {
            self.machines[machine].etcd = None;
        }
        if let Some(agent) = agent {
            self.handle_event(agent, Event::PodEnds);
        }
    }

    /// The pod is gone, because its agent has exited or its time is up.
    pub(super) fn remove_pod(&mut self, machine: usize) {
        let Some((_, fault, pause)) = self.pods.ending.remove(&machine) else { return };
        let here = &self.machines[machine];
        if here.terminated {
            return;
        }
        let is_earlier = |it: &&Machine| it.terminated && it.place == here.place;
        let (earlier, files) = (self.machines.iter().rfind(is_earlier).cloned(), here.clone());
        self.say(&files.instance.0, "its pod is gone");
        self.power_cut(machine, pause);
        match fault {
            PodFault::Restart | PodFault::ForceDeleted => {}
            PodFault::NewVolume => {
                self.destroy(machine);
                self.follow_up(pause, FollowUp::Replace(machine, None));
            }
            PodFault::NewClaim | PodFault::OldVolume => {
                self.destroy(machine);
                self.add_volume(
                    machine,
                    if fault == PodFault::NewClaim { Some(files) } else { earlier },
                );
            }
            PodFault::Rival | PodFault::Copy => {
                let second = self.add_volume(machine, (fault == PodFault::Copy).then_some(files));
                let loser = if self.rng.bool() { machine } else { second };
                self.follow_up(5_000 + pause * 4, FollowUp::Destroy(loser));
                self.follow_up(5_001 + pause * 4, FollowUp::Replace(loser, None));
            }
        }
        self.schedule_raft();
    }

    /// Starts a pod in the place of `machine`, on a new volume with these files or with none.
    fn add_volume(&mut self, machine: usize, files: Option<Machine>) -> usize {
        let here = &self.machines[machine];
        let instance = self.next_instance(&here.place);
        let empty = Machine::new(&here.name, &instance.0, here.clock);
        self.say(&instance.0, "a new claim takes the place");
        self.machines.push(files.map_or(empty, |it| it.under_claim(instance)));
        self.start_agent(self.machines.len() - 1);
        self.machines.len() - 1
    }

    pub(super) fn read_through_peers(
        &self,
        from: usize,
        urls: &[String],
        id: ClusterId,
    ) -> Outcome {
        Outcome::PeerHasQuorum(self.machines.iter().enumerate().any(|(at, peer)| {
            urls.iter().any(|url| peer.is_at(url))
                && peer.running().is_some_and(|(etcd, it)| it.cluster == id && !etcd.quarantined)
                && self.is_reachable(from, at)
                && self.is_linearizable(at)
        }))
    }

    /// Follows the advice for a volume that takes no seat.
    pub(super) fn help_refused_volumes(&mut self) {
        let refused = self.agents.iter().filter(|agent| {
            self.seed.has_pods() && agent.reasons.iter().any(|it| it.code == ReasonCode::Foreign)
        });
        for process in Vec::from_iter(refused.map(|it| it.process)) {
            let (machine, actions) = self.actions_of(process);
            let offers = |word: &str| {
                let mut own = actions.iter().filter(|it| it.code == ReasonCode::Foreign);
                own.any(|it| it.argv.iter().any(|it| it == word))
            };
            let owner = self.records().seat(self.seat_of(machine)).owner.clone();
            let is_doubtful = offers("start-without-stores");
            if is_doubtful && !self.has_had_other_volume(machine) {
                self.history.count("started in doubt");
                self.kill_agent(machine);
                self.machines[machine].signed_off = None;
                self.start_agent(machine);
            } else if (is_doubtful && offers("delete"))
                || (!is_doubtful
                    && owner.is_some_and(|it| it.instance != self.machines[machine].instance))
            {
                self.destroy(machine);
                self.refill(machine);
            }
        }
    }

    /// The opposite of what an operator confirms with `--no-other-volume`.
    fn has_had_other_volume(&self, machine: usize) -> bool {
        let here = &self.machines[machine];
        let mut others = self.machines.iter().enumerate().filter(|(at, _)| *at != machine);
        others.any(|(at, it)| it.place == here.place && (at > machine || !it.terminated))
    }

    /// Takes note of a write that was applied, and checks S36 at a commit.
    pub(super) fn check_pods(&mut self, name: &'static str, before: &Records, after: &Records) {
        let Some((old, new)) = before.ctrl.as_ref().zip(after.ctrl.as_ref()) else { return };
        if matches!(name, "sign off" | "withdraw" | "succeed" | "move volume") {
            self.history.count(name);
        }
        if matches!(name, "succeed" | "move volume") {
            let changed = before.seats.iter().filter(|(id, it)| it.owner != after.seat(*id).owner);
            let starters = changed.filter_map(|(_, it)| it.starter(old.inc));
            let owners = Vec::from_iter(before.seats.iter().filter_map(|it| it.1.owner.as_ref()));
            let signed_off =
                starters.filter(|it| owners.iter().any(|owner| owner.instance == **it));
            self.pods.succeeded.extend(signed_off.cloned());
        }
        self.pods.has_lost_data |= name == "attest";
        if self.seed.has_pods() && new.inc > old.inc && name == "commit" {
            self.check_last_writes(old, new);
        }
    }

    /// S35: a volume whose sign-off another one has used neither runs the member that it had, nor could start it.
    pub(super) fn check_succeeded(&mut self) {
        let lives = |it: &&Machine| {
            self.pods.was_succeeded(&it.instance)
                && (it.etcd.is_some() || it.starts_without_stores().is_some())
        };
        if let Some(machine) = self.machines.iter().find(lives) {
            self.fail(format!("S35: {} may run, although it was succeeded", machine.instance));
        }
    }

    /// S36: if each voter has signed off or is fenced, a restore that nobody approved has every acknowledged write.
    fn check_last_writes(&mut self, old: &ClusterRecord, new: &ClusterRecord) {
        let timers = self.options.pace.timers();
        let is_accounted_for = |(at, it): (usize, &Machine)| {
            let is_member =
                it.dir().member.as_ref().is_some_and(|it| Some(it.cluster) == old.cluster_id);
            let is_fenced = it.memory().fence_marker.is_some_and(|it| it.inc == old.inc);
            !is_member
                || self.pods.was_succeeded(&it.instance)
                || (is_fenced && !it.terminated && !self.history.was_silent(at, self.now, &timers))
        };
        let is_asked = !old.approved.is_empty() || old.request.is_some();
        if self.pods.has_lost_data
            || is_asked
            || !old.opened
            || !self.history.spoilt.is_empty()
            || !self.machines.iter().enumerate().all(is_accounted_for)
        {
            return;
        }
        self.history.count("restored after sign-offs");
        let source = new.source.as_ref().and_then(|it| it.object.as_ref());
        let keys = source.and_then(|it| self.bucket.contents.get(&it.sha256)).map(|it| &it.keys);
        let history = old.cluster_id.and_then(|id| self.history.by_cluster.get(&id));
        let mut acked = history.into_iter().flat_map(|it| &it.acked);
        if let Some((revision, _)) = acked.find(|(_, key)| keys.is_none_or(|it| !it.contains(key)))
        {
            self.fail(format!("S36: the source lacks the write of revision {revision}"));
        }
    }
}
