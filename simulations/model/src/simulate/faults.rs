//! Injects the planned faults of [`options`](super::options) and ends them after a while. A fault that finds
//! no machine to affect does nothing.

use super::{Fault, Planned, ScheduledEvent, Sim, options::OF_SITES, planned::ManualWork};
use crate::world::{
    machine::{Clock, Machine, Volume},
    stores::LockTable,
};
use protocol::{cluster::Instance, observation::PersistentState};

/// How long after the gate's check etcd starts, in milliseconds.
const GATE: u64 = 200;

/// A step that a fault leaves for later: mostly its end.
pub(super) enum FollowUp {
    StartAgent(usize),
    ResumeAgent(usize),
    PowerOn(usize),
    Unfreeze(usize),
    /// A new machine replaces a destroyed one, and gets its volume if that still exists.
    Replace(usize, Option<Box<Volume>>),
    Remount(usize, Box<Volume>),
    MountOwnVolume(usize, Box<Volume>),
    /// An operator starts the etcd that an operator stopped. The agent does it, or the unit if its gate
    /// allows it.
    StartEtcd(usize),
    Reconnect(usize),
    TableUp,
    BucketUp,
    DiskFreed(usize),
    MakeReadable(protocol::cluster::Digest),
    Destroy(usize),
    StartAfterGate(usize),
    SwapBack(usize, usize, u64),
    PutBack(usize, Box<Image>),
    DeleteTable(Box<LockTable>),
    PutTableBack(Box<LockTable>),
    RepairTable,
    /// An operator corrects the machine's instance id.
    RestoreInstanceId(usize, Instance),
    AcceptLogin(usize),
    RemoveOverride(usize),
    CompactDatabase(usize),
    /// An operator removes the member that was added by hand.
    RemoveAddedMember(String),
    Unpause,
    /// An operator restores the cluster without the machines that are gone.
    RestoreWithout,
    JoinAgain(usize, bool),
    ManualWork(ManualWork),
    Strike(usize, Planned),
    /// The grace period of a machine's pod is over.
    KillPod(usize),
}

/// A copy of a machine's disks.
pub(super) struct Image {
    pub(super) volume: Volume,
    /// The root disk, if it was copied too.
    pub(super) root: Option<PersistentState>,
}

impl Sim {
    pub(super) fn start_fault(&mut self, index: usize) {
        let planned = self.options.faults[index];
        if let Some(next) = self.options.faults.get(index + 1) {
            self.schedule(next.at.saturating_sub(self.now), ScheduledEvent::StartFault(index + 1));
        }
        if !self.may_strike(planned.fault) {
            return;
        }
        self.history.last_fault_at = self.now;
        let struck = |at: &usize| !self.machines[*at].terminated && !self.machines[*at].is_second();
        let living: Vec<usize> = (0..self.machines.len()).filter(struck).collect();
        if living.is_empty() {
            return;
        }
        let machine = living[planned.pick as usize % living.len()];
        let is_of_site = OF_SITES.contains(&planned.fault) && planned.pick % 5 < 4;
        if self.seed.has_sites() && is_of_site {
            self.strike_site(machine, planned)
        } else if self.seed.has_survivor_first()
            && planned.fault.loses_data()
            && planned.pick % 7 < 3
        {
            let others = living.into_iter().filter(|at| *at != machine);
            others.for_each(|at| self.strike(at, Planned { fault: Fault::Wiped, ..planned }));
        } else {
            self.inject(machine, planned)
        }
    }

    fn may_strike(&mut self, fault: Fault) -> bool {
        let needs_record = self.options.scenario.is_none() || fault.loses_data();
        !self.faults_ended
            && self.is_allowed(fault)
            && !(needs_record && self.is_change_unrecorded())
    }

    fn strike(&mut self, machine: usize, planned: Planned) {
        if self.may_strike(planned.fault) && !self.machines[machine].terminated {
            self.history.last_fault_at = self.now;
            self.inject(machine, planned);
        }
    }

    /// Injects a fault into this machine.
    pub(super) fn inject(&mut self, machine: usize, planned: Planned) {
        if self.would_hide_old_table(planned.fault) {
            return;
        }
        self.pods.note(planned.fault);
        if let Some(fault) = self.draw_profile_fault(machine, planned) {
            return self.inject_profile_fault(fault, machine, planned);
        }
        let name = self.machines[machine].instance.0.clone();
        self.say(&name, &format!("!! {:?} for {} ms", planned.fault, planned.duration));
        match planned.fault {
            Fault::AgentKilled
            | Fault::AgentPaused
            | Fault::EtcdKilled
            | Fault::GateRaces
            | Fault::PowerCut
            | Fault::Blackout
            | Fault::Frozen
            | Fault::ClockJumps
            | Fault::ClockDrifts => self.inject_process_fault(machine, planned),
            Fault::Destroyed
            | Fault::VolumeMoved
            | Fault::Wiped
            | Fault::RootLost
            | Fault::Unmounted
            | Fault::VolumesSwapped
            | Fault::Cloned
            | Fault::SecondCluster
            | Fault::VolumeReplaced
            | Fault::PutBack
            | Fault::MemberSpoilt => self.inject_disk_fault(machine, planned),
            Fault::Renamed | Fault::LoginRefused | Fault::Overridden => {
                self.inject_settings_fault(machine, planned);
            }
            Fault::TablePutBack => self.copy_table(planned.duration),
            Fault::AlarmRaised => self.inject_alarm(machine, planned),
            Fault::Remove | Fault::Join | Fault::RestoreWithout => {
                self.inject_turnover(machine, planned)
            }
            Fault::MemberAdded => self.add_by_hand(planned),
            Fault::MemberRemoved => self.remove_one_by_hand(machine),
            Fault::CutFromPeers
            | Fault::CutFromTable
            | Fault::CutFromBucket
            | Fault::CutFromStores
            | Fault::TableDown
            | Fault::BucketDown
            | Fault::DiskFull
            | Fault::SnapshotSpoilt => self.inject_connection_fault(machine, planned),
            Fault::Pause
            | Fault::Restore
            | Fault::Rollback
            | Fault::Replace
            | Fault::Save
            | Fault::Attest
            | Fault::Answer
            | Fault::Abort => self.inject_command(planned),
        }
        self.schedule_raft();
    }

    pub(super) fn follow_up(&mut self, after: u64, follow_up: FollowUp) {
        self.schedule(after, ScheduledEvent::FollowUp(follow_up.into()));
    }

    fn inject_process_fault(&mut self, machine: usize, planned: Planned) {
        let Planned { fault, duration, pick, .. } = planned;
        match fault {
            Fault::AgentKilled => {
                self.kill_agent(machine);
                self.follow_up(duration, FollowUp::StartAgent(machine));
            }
            Fault::AgentPaused => {
                let agent = self.agents.iter_mut().find(|agent| agent.machine == machine);
                if let Some(agent) = agent {
                    agent.paused = true;
                    self.follow_up(duration, FollowUp::ResumeAgent(machine));
                }
            }
            Fault::EtcdKilled => {
                let by_operator = duration % 2 == 0 && self.machines[machine].on;
                if !by_operator {
                    self.lose_commit_index(machine);
                }
                self.machines[machine].etcd = None;
                if by_operator {
                    self.machines[machine].stopped_by_operator = true;
                    self.follow_up(duration, FollowUp::StartEtcd(machine));
                } else {
                    self.start_unadopted(machine);
                }
            }
            Fault::GateRaces => {
                if self.passes_gate(machine) {
                    self.follow_up(duration % 500, FollowUp::StartAfterGate(machine));
                }
            }
            Fault::PowerCut => self.power_cut(machine, duration),
            Fault::Blackout => {
                for machine in 0..self.machines.len() {
                    let apart = self.rng.u64(0..2_000);
                    self.power_cut(machine, duration + apart);
                }
            }
            Fault::Frozen => {
                if self.machines[machine].on && !self.machines[machine].frozen {
                    self.machines[machine].frozen = true;
                    self.follow_up(duration, FollowUp::Unfreeze(machine));
                }
            }
            Fault::ClockJumps => self.machines[machine].clock.offset += duration,
            _ => {
                let pace = 900 + pick / 7 % 200;
                let moment = self.machines[machine].moment(self.now).0;
                let offset = moment.saturating_sub(self.now * pace / 1000);
                self.machines[machine].clock = Clock { offset, pace };
            }
        }
    }

    pub(super) fn power_cut(&mut self, machine: usize, duration: u64) {
        if self.seed.has_absences() {
            self.sites.power_cuts.insert(machine, self.now);
        }
        if self.machines[machine].terminated || !self.machines[machine].on {
            return;
        }
        self.kill_agent(machine);
        self.withheld.retain(|(at, _)| *at != machine);
        self.lose_commit_index(machine);
        let here = &mut self.machines[machine];
        (here.on, here.frozen, here.start_allowed, here.etcd) = (false, false, false, None);
        here.stopped_by_operator = false; // a boot ends the operator's stop
        self.follow_up(duration, FollowUp::PowerOn(machine));
    }

    pub(super) fn destroy(&mut self, machine: usize) {
        self.kill_agent(machine);
        self.withheld.retain(|(at, _)| *at != machine);
        let here = &mut self.machines[machine];
        (here.on, here.frozen, here.etcd, here.terminated) = (false, false, None, true);
        // whatever else runs on the host ends too
        let instance = here.instance.clone();
        let beside =
            |here: &Machine| here.instance == instance && here.is_second() && !here.terminated;
        if let Some(second) = self.machines.iter().position(beside) {
            self.destroy(second);
        }
    }

    fn inject_connection_fault(&mut self, machine: usize, planned: Planned) {
        let here = &mut self.machines[machine];
        match planned.fault {
            Fault::CutFromPeers => here.cut_from_peers = true,
            Fault::CutFromTable => here.cut_from_table = true,
            Fault::CutFromBucket => here.cut_from_bucket = true,
            Fault::CutFromStores => (here.cut_from_table, here.cut_from_bucket) = (true, true),
            Fault::TableDown => {
                self.table_down = true;
                return self.follow_up(planned.duration, FollowUp::TableUp);
            }
            Fault::BucketDown => {
                self.bucket_down = true;
                return self.follow_up(planned.duration, FollowUp::BucketUp);
            }
            Fault::DiskFull => {
                here.disk_full = true;
                return self.follow_up(planned.duration, FollowUp::DiskFreed(machine));
            }
            _ => {
                let newest = self.history.manifests.last().map(|(_, manifest)| manifest.sha256);
                let Some(sha256) = newest else { return };
                if let Some(content) = self.bucket.contents.get_mut(&sha256) {
                    content.sound = false;
                }
                self.history.spoilt.insert(sha256);
                return self.follow_up(planned.duration, FollowUp::MakeReadable(sha256));
            }
        }
        self.follow_up(planned.duration, FollowUp::Reconnect(machine));
    }

    /// Whether the fault may happen now. Agents can't restore a running etcd cluster before they have adopted
    /// it, so until then it loses no disk.
    fn is_allowed(&self, fault: Fault) -> bool {
        fault.is_outage() || self.options.adopted.is_none() || self.present() > 0
    }

    /// Until a cluster is adopted, no agent starts etcd. Its own unit does, if the gate allows it.
    pub(super) fn start_unadopted(&mut self, machine: usize) {
        let adopted = self.options.adopted.is_none() || self.present() > 0;
        if !adopted && self.passes_gate(machine) {
            self.follow_up(GATE, FollowUp::StartAfterGate(machine));
        }
    }

    /// Changes the settings or the identity of a machine.
    fn inject_settings_fault(
        &mut self,
        machine: usize,
        Planned { fault, duration, pick, .. }: Planned,
    ) {
        match fault {
            Fault::Renamed => {
                let old = self.machines[machine].instance.clone();
                if self.machines[machine].on && !old.0.ends_with('*') {
                    self.power_cut(machine, duration % 2_000);
                    self.machines[machine].instance = Instance(format!("{old}*"));
                    self.follow_up(2_000 + duration * 4, FollowUp::RestoreInstanceId(machine, old));
                }
            }
            // certificates expire on one machine, or on all
            Fault::LoginRefused => {
                let all = pick % 3 == 0;
                for at in (0..self.machines.len()).filter(|at| all || *at == machine) {
                    self.machines[at].login_refused = Some(pick / 3 % 2 == 0);
                    self.follow_up(duration * 4, FollowUp::AcceptLogin(at));
                }
            }
            _ => {
                self.machines[machine].overridden = true;
                self.follow_up(duration * 8, FollowUp::RemoveOverride(machine));
            }
        }
    }

    /// An operator gives a machine its old id back, unless it ran a member under the new one. If the old id
    /// was attested to be gone, the machine is replaced instead.
    fn rename_back(&mut self, machine: usize, instance: Instance) {
        let records = self.records();
        let ran = records.seat(self.seat_of(machine)).ran.as_ref();
        let here = &self.machines[machine];
        if here.terminated || ran.is_some_and(|ran| ran.instance == here.instance) {
            return;
        }
        let mut attested = records.seats.iter().filter_map(|(_, record)| record.attest.as_ref());
        if attested.any(|attest| attest.instance == instance) {
            self.destroy(machine);
            return self.refill(machine);
        }
        self.kill_agent(machine);
        self.machines[machine].instance = instance;
        self.start_agent(machine);
    }

    pub(super) fn run_follow_up(&mut self, follow_up: FollowUp) {
        self.history.last_fault_at = self.now;
        match follow_up {
            FollowUp::StartAgent(machine) => self.start_agent(machine),
            FollowUp::ResumeAgent(machine) => {
                let agent = self.agents.iter_mut().find(|agent| agent.machine == machine);
                if let Some(agent) = agent {
                    agent.paused = false;
                }
                self.release(machine);
            }
            FollowUp::PowerOn(machine) => {
                if !self.machines[machine].terminated {
                    self.machines[machine].on = true;
                    self.start_agent(machine);
                    self.start_unadopted(machine);
                }
            }
            FollowUp::Unfreeze(machine) => {
                self.machines[machine].frozen = false;
                self.release(machine);
            }
            FollowUp::Replace(machine, volume) => self.replace_machine(machine, volume),
            FollowUp::Remount(machine, volume) => {
                let here = &mut self.machines[machine];
                // Nobody mounts a volume over a member that was begun beneath the mount point, even if that
                // member's data is lost.
                let ran_there =
                    here.root.ran.as_ref().is_some_and(|ran| ran.fs == here.underlay.fs);
                let bare = here.underlay.member.is_none() && here.underlay.restored.is_empty();
                if here.volume.is_none() && !here.terminated && bare && !ran_there {
                    here.etcd = None;
                    self.mount(machine, Some(*volume));
                }
            }
            FollowUp::MountOwnVolume(machine, volume) => self.mount_own_volume(machine, *volume),
            FollowUp::StartEtcd(machine) => {
                self.machines[machine].stopped_by_operator = false;
                if self.passes_gate(machine) {
                    self.follow_up(GATE, FollowUp::StartAfterGate(machine));
                }
            }
            FollowUp::Reconnect(machine) => self.reconnect(machine),
            FollowUp::TableUp => self.table_down = false,
            FollowUp::BucketUp => self.bucket_down = false,
            FollowUp::DiskFreed(machine) => self.machines[machine].disk_full = false,
            FollowUp::MakeReadable(sha256) => {
                if let Some(content) = self.bucket.contents.get_mut(&sha256) {
                    content.sound = !self.unsent.contains(&sha256);
                }
            }
            FollowUp::Destroy(machine) => self.destroy(machine),
            FollowUp::SwapBack(one, other, duration) => {
                self.swap_volumes(one, other, duration);
            }
            FollowUp::StartAfterGate(machine) => self.start_after_gate(machine),
            FollowUp::Strike(machine, planned) => self.strike(machine, planned),
            FollowUp::KillPod(machine) => self.remove_pod(machine),
            FollowUp::ManualWork(work) => self.work_manually(work),
            FollowUp::PutBack(machine, image) => self.put_back(machine, *image),
            FollowUp::DeleteTable(copy) => self.delete_table(copy),
            FollowUp::PutTableBack(copy) => self.put_table_back(*copy),
            FollowUp::RepairTable => self.repair_table(),
            FollowUp::RestoreInstanceId(machine, instance) => self.rename_back(machine, instance),
            FollowUp::AcceptLogin(machine) => self.machines[machine].login_refused = None,
            FollowUp::CompactDatabase(machine) => self.machines[machine].at_quota = false,
            FollowUp::RemoveOverride(machine) => self.machines[machine].overridden = false,
            FollowUp::RemoveAddedMember(url) => self.take_out_url(&url),
            FollowUp::JoinAgain(machine, any) => self.join_again(machine, any),
            FollowUp::RestoreWithout => self.restore_without_the_gone(),
            FollowUp::Unpause => _ = self.send_command(protocol::turn::Command::Resume),
        }
        self.schedule_raft();
    }

    fn start_after_gate(&mut self, machine: usize) {
        // diverged data is started without the gate, by `manual_work`
        self.machines[machine].start_allowed &= self.branch_at(machine).is_none();
        self.machines[machine].start_after_gate();
    }

    pub(super) fn reconnect(&mut self, machine: usize) {
        let here = &mut self.machines[machine];
        (here.cut_from_peers, here.cut_from_table, here.cut_from_bucket) = (false, false, false);
    }

    fn replace_machine(&mut self, machine: usize, volume: Option<Box<Volume>>) {
        if self.is_copied(machine) {
            return;
        }
        if !self.faults_ended && self.would_hide_old_table(Fault::Destroyed) {
            // a new machine could not tell either that the lock table is outdated
            return self.follow_up(5_000, FollowUp::Replace(machine, volume));
        }
        let place = self.machines[machine].place.clone();
        let instance = self.next_instance(&place);
        let clock = Clock { offset: self.rng.u64(1..1_000_000), pace: 1000 };
        let mut new = Machine::new(&place, &instance.0, clock);
        let last = self.machines.iter().rfind(|it| it.place == place && !it.is_second());
        let last = last.expect("the place had a machine");
        (new.name, new.peer_url) = (last.name.clone(), last.peer_url.clone());
        match volume {
            Some(volume) => new.volume = Some(*volume),
            None => self.give_other_address(&mut new),
        }
        self.say(&instance.0, "a new machine takes the place");
        self.machines.push(new);
        self.start_agent(self.machines.len() - 1);
    }

    /// Replaces the machine of a seat, unless it has another one already.
    pub(super) fn refill(&mut self, machine: usize) {
        self.replace_machine(machine, None);
    }
}
