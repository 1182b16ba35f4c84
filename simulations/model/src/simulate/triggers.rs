//! Runs a [scenario](super::scenarios): checks every few milliseconds whether the next step is due, and
//! carries it out. A command that was refused is sent again.

use super::{Fault, Planned, ScheduledEvent, Sim, faults::FollowUp};
use crate::{
    simulate::scenarios::{ScenarioAction, Target, Trigger},
    world::etcd::Peer,
};
use protocol::{
    cluster::{MemberId, SeatId},
    registry::{ClusterRecord, Phase, Records},
    turn::Command,
};

/// How long to wait before a command or a change by hand is repeated, in milliseconds.
const AGAIN: u64 = 2_000;

impl Sim {
    /// Carries out the next step of the scenario if it is due.
    pub(super) fn check_scenario(&mut self) {
        let Some(scenario) = self.options.scenario.clone().filter(|_| !self.faults_ended) else {
            return;
        };
        let after = self.rng.u64(5..60);
        self.schedule(after, ScheduledEvent::CheckScenario);
        let Some(records) = Some(self.records()).filter(|records| records.ctrl.is_some()) else {
            return;
        };
        let steps = scenario.kind.steps();
        let started = self.progress.started;
        let last = started.checked_sub(1).and_then(|at| steps.get(at)).map(|(_, action)| *action);
        let open = last.is_some_and(|action| !self.is_done(action, &records));
        if open {
            if self.now >= self.progress.at + AGAIN {
                self.progress.at = self.now;
                self.run_action(last.unwrap_or(ScenarioAction::Reconnect));
            }
            return;
        }
        let Some((trigger, action)) = steps.get(started) else { return };
        if self.is_met(*trigger, &records) {
            self.progress.started += 1;
            self.progress.at = self.now;
            self.run_action(*action);
        }
    }

    /// The newest machine on the seat that has this role.
    fn machine_in_role(&self, role: usize) -> Option<usize> {
        let seats = &self.options.scenario.as_ref()?.seats;
        let seat = seats[role % seats.len()];
        let living = |at: &usize| !self.machines[*at].terminated;
        let here = |at: &usize| self.machines[*at].place == self.policy.seats[seat].name;
        (0..self.machines.len()).rev().filter(living).find(here)
    }

    fn machines_in_roles(&self, who: Target) -> Vec<usize> {
        who.roles(self.options.members).filter_map(|role| self.machine_in_role(role)).collect()
    }

    fn first_seat(&self) -> SeatId {
        let first = self.options.scenario.as_ref().map_or(0, |scenario| scenario.seats[0]);
        SeatId(u8::try_from(first).unwrap_or(0))
    }

    // ------------------------------------------------------------ triggers

    fn is_met(&self, trigger: Trigger, records: &Records) -> bool {
        let Some(ctrl) = &records.ctrl else { return false };
        let seat_id = self.first_seat();
        let seat = records.seat(seat_id);
        let restored = ctrl.inc > 1;
        match trigger {
            Trigger::Settled => self.is_settled(ctrl),
            Trigger::Unsaved => self.is_settled(ctrl) && self.is_unsaved(ctrl),
            Trigger::After(after) => self.now >= self.progress.at + after,
            Trigger::Committed => restored,
            Trigger::Restored(phase) => restored && ctrl.phase == phase,
            Trigger::Acknowledged => restored && self.history.shown.contains_key(&ctrl.inc),
            Trigger::Fenced => {
                let fenced = seat.fence.as_ref().is_some_and(|fence| fence.attempt == ctrl.attempt);
                ctrl.phase == Phase::Fencing && fenced
            }
            Trigger::Paused => ctrl.paused.is_some(),
            Trigger::Replacing(stage) => {
                ctrl.op.as_ref().is_some_and(|op| op.seat_id == seat_id && op.stage == stage)
            }
            Trigger::HasVote => {
                let added =
                    ctrl.op.as_ref().filter(|op| op.seat_id == seat_id).and_then(|op| op.added);
                added.is_some_and(|id| self.votes(id))
            }
            Trigger::MachineReplaced => {
                let machine = self.machine_in_role(0).map(|at| &self.machines[at].instance);
                let ran = seat.ran.as_ref().map(|ran| &ran.instance);
                machine.is_some() && machine != ran
            }
            Trigger::NewMachineServes => {
                let machine = self.machine_in_role(0).map(|at| &self.machines[at].instance);
                let ran = seat.ran.as_ref().filter(|ran| ran.inc == ctrl.inc);
                let in_place = machine.is_some() && ran.map(|ran| &ran.instance) == machine;
                in_place && ctrl.op.is_none() && self.is_settled(ctrl)
            }
        }
    }

    /// The phase is `idle`, every seat has a healthy member, a few writes were acknowledged, and there is a
    /// snapshot.
    fn is_settled(&self, ctrl: &ClusterRecord) -> bool {
        let serving: usize =
            (0..self.machines.len()).filter(|at| self.is_linearizable(*at)).count();
        let history = ctrl.cluster_id.and_then(|cluster| self.history.by_cluster.get(&cluster));
        let mut saved = self.history.manifests.iter();
        ctrl.phase == Phase::Idle
            && ctrl.op.is_none()
            && serving == self.options.members
            && history.is_some_and(|history| history.acked.len() > 2)
            && saved.any(|(_, manifest)| manifest.inc == ctrl.inc)
    }

    /// The last few committed entries are in no snapshot.
    fn is_unsaved(&self, ctrl: &ClusterRecord) -> bool {
        let history = ctrl.cluster_id.and_then(|cluster| self.history.by_cluster.get(&cluster));
        let committed = history.map_or(0, |history| history.committed.len()) as u64;
        let mut saved = self.history.manifests.iter().map(|(_, manifest)| manifest);
        saved.all(|manifest| manifest.inc < ctrl.inc || manifest.applied + 2 < committed)
    }

    /// Whether a running member counts `id` as a voter.
    fn votes(&self, id: MemberId) -> bool {
        let mut running = self.machines.iter().filter_map(|machine| machine.running());
        running.any(|(_, state)| state.has_voter(id))
    }

    // ------------------------------------------------------------ actions

    /// Whether an action that is repeated has had its effect.
    fn is_done(&self, action: ScenarioAction, records: &Records) -> bool {
        let Some(ctrl) = &records.ctrl else { return true };
        let seat_id = self.first_seat();
        match action {
            ScenarioAction::Send(Fault::Replace) => ctrl.op.is_some(),
            ScenarioAction::Send(Fault::Attest) => records.seat(seat_id).attest.is_some(),
            ScenarioAction::Send(Fault::Pause) => ctrl.paused.is_some(),
            ScenarioAction::Send(_) => ctrl.inc > 1 || ctrl.request.is_some(),
            ScenarioAction::RemoveAllBut(who) => self.other_voters(who).is_none(),
            ScenarioAction::Inject(..)
            | ScenarioAction::InjectIntoStores(..)
            | ScenarioAction::SwapVolumes(_)
            | ScenarioAction::Remount
            | ScenarioAction::Reconnect => true,
        }
    }

    /// Whether the log of the member that is removed last shows the other removals, which it lacks if it was down. The
    /// protocol assumes that some fenced member keeps a log with a change by hand (`docs/protocol.md#assumptions`).
    fn last_shows_removals(&self) -> bool {
        let member = |at: usize| self.machines[at].dir().member.as_ref();
        let last = self.machines_in_roles(Target::All).last().and_then(|at| member(*at));
        let peers = last.and_then(|it| it.log.configs().next());
        let mut removed =
            self.machines_in_roles(Target::RemovedButLast).into_iter().filter_map(member);
        peers.is_some_and(|(_, peers)| removed.all(|it| peers.iter().all(|peer| peer.id != it.id)))
    }

    fn run_action(&mut self, action: ScenarioAction) {
        match action {
            ScenarioAction::Inject(_, Target::RemovedButLast, _) if !self.last_shows_removals() => {
            }
            ScenarioAction::Inject(fault, who, duration) => {
                for machine in self.machines_in_roles(who) {
                    let (planned, known) = (self.planned(fault, duration), self.machines.len());
                    self.inject(machine, planned);
                    // the copy stays connected when the original is cut off
                    (known..self.machines.len()).for_each(|copy| self.reconnect(copy));
                }
            }
            ScenarioAction::InjectIntoStores(fault, duration) => {
                let planned = self.planned(fault, duration);
                self.inject(0, planned);
            }
            ScenarioAction::SwapVolumes(duration) => {
                if let (Some(one), Some(other)) = (self.machine_in_role(0), self.machine_in_role(1))
                    && self.swap_volumes(one, other, duration)
                {
                    self.say("", "!! volumes are swapped");
                    self.follow_up(duration * 20, FollowUp::SwapBack(one, other, duration));
                }
            }
            ScenarioAction::Remount => {
                self.run_follow_ups_now(|follow_up| matches!(follow_up, FollowUp::Remount(..)))
            }
            ScenarioAction::Reconnect => {
                (0..self.machines.len()).for_each(|machine| self.reconnect(machine))
            }
            ScenarioAction::RemoveAllBut(who) => self.remove_by_hand(who),
            ScenarioAction::Send(command) => self.send_scenario_command(command),
        }
        self.schedule_raft();
    }

    /// A fault that starts now and lasts about so long.
    fn planned(&mut self, fault: Fault, duration: u64) -> Planned {
        let (at, pick) = (self.now, self.rng.u64(..));
        Planned { at, fault, pick, duration: duration + self.rng.u64(0..=duration / 4) }
    }

    fn send_scenario_command(&mut self, command: Fault) {
        let seat_id = self.first_seat();
        let because = || "the scenario asks for it".to_owned();
        let (by, planned) = ("op".to_owned(), self.planned(command, 6_000));
        match command {
            Fault::Replace => {
                _ = self.send_command(Command::Replace { seat_id, because: because() })
            }
            Fault::Attest => {
                _ = self.send_command(Command::Attest { seat_id, by, because: because() });
            }
            _ => self.inject_command(planned),
        }
    }

    /// The cluster's members and a machine to reach them by, if others than `who` are among them.
    fn other_voters(&self, who: Target) -> Option<(usize, Vec<Peer>)> {
        let urls: Vec<&String> =
            self.machines_in_roles(who).iter().map(|at| &self.machines[*at].peer_url).collect();
        let all = self.machines_in_roles(who).into_iter().find_map(|at| {
            let (_, state) = self.machines[at].running()?;
            Some((at, state.peers().to_vec()))
        });
        all.filter(|(_, peers)| peers.iter().any(|peer| !urls.contains(&&peer.peer_url)))
    }

    /// `etcdctl member remove` for the next member that has to go.
    fn remove_by_hand(&mut self, who: Target) {
        let Some((via, peers)) = self.other_voters(who) else { return };
        // in the order of the roles, so that the last one has the removal of all others in its log
        let members = self.options.members;
        let leave = who.roles(members).end..members;
        let leaving =
            leave.filter_map(|role| Some(&self.machines[self.machine_in_role(role)?].peer_url));
        let listed = |url: &&String| peers.iter().any(|peer| peer.peer_url == **url);
        let Some(goes) = leaving.into_iter().find(listed).cloned() else { return };
        self.take_out(via, peers, &goes);
        self.progress.at = self.now.saturating_sub(AGAIN - 300);
    }
}
