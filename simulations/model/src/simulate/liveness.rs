//! Checks that the cluster recovers once the faults have ended (L1 to L11). Some machines are lost for good,
//! and an operator does what the agents ask for.

use super::{ScheduledEvent, Sim, faults::FollowUp, options::Adopted};
use crate::world::{
    etcd::MemberState,
    machine::{Role, Volume},
};
use protocol::{
    cluster::{SeatId, quorum},
    coordinator::CloudTrust,
    divergence::DIVERGED,
    fence::FenceStatus,
    observation::{LogSummary, MemberHost},
    registry::{
        ApprovalReason, ClusterRecord, Evidence, Operation, Phase, Records, SeatRecord, Stage,
        WaitingFor,
    },
    turn::Command,
};
use std::collections::BTreeSet;

/// How long the recovery may take, in milliseconds with the quick timers ([`Pace`](sim_pace::Pace)
/// stretches it): several times the sum of all timers.
const PATIENCE: u64 = 900_000;

/// How long an operator waits before a member is replaced by hand, in milliseconds.
const MANUAL_AFTER: u64 = 120_000;

/// How often the operator checks the cluster, in milliseconds.
const CHECK_INTERVAL: u64 = 5_000;

impl Sim {
    /// Ends all faults.
    pub(super) fn end_faults(&mut self) {
        self.say("", "-- from here on nothing goes wrong");
        self.faults_ended = true;
        self.sites.link_cut_until = 0;
        self.history.last_fault_at = self.now;
        self.operator_acted_at = self.now;
        self.finish_table_restore();
        self.run_follow_ups_now(|it| matches!(it, FollowUp::KillPod(_)));
        self.run_follow_ups_now(|_| true);
        for machine in 0..self.machines.len() {
            if self.machines[machine].terminated {
                continue;
            }
            self.reconnect(machine);
            let here = &mut self.machines[machine];
            (here.on, here.frozen, here.disk_full) = (true, false, false);
            (here.login_refused, here.overridden) = (None, false);
            if here.volume.is_none() {
                here.volume = Some(std::mem::take(&mut here.underlay));
            }
            if let Some(agent) = self.agents.iter_mut().find(|agent| agent.machine == machine) {
                agent.paused = false;
            }
            self.release(machine);
        }
        self.return_volumes();
        self.remove_copies();
        self.destroy_for_good();
        for machine in 0..self.machines.len() {
            self.start_agent(machine);
        }
        self.schedule_raft();
    }

    /// Runs the steps that `which` selects at once, although they are not due yet.
    pub(super) fn run_follow_ups_now(&mut self, which: impl Fn(&FollowUp) -> bool) {
        let meant = |what: &ScheduledEvent| match what {
            ScheduledEvent::FollowUp(next) => which(next),
            _ => false,
        };
        let due: Vec<(u64, u64)> =
            self.queue.iter().filter(|(_, what)| meant(what)).map(|(at, _)| *at).collect();
        for at in due {
            if let Some(ScheduledEvent::FollowUp(follow_up)) = self.queue.remove(&at) {
                self.run_follow_up(*follow_up);
            }
        }
    }

    /// Gives each machine the volume with its member again, or the one that it ran on if the member is gone.
    fn return_volumes(&mut self) {
        if self.seed.has_only_outages() || self.seed.has_pods() {
            return; // only an agent can have changed a member, and emptying its volume would be no outage
        }
        for machine in 0..self.machines.len() {
            if let Some(ran) = self.ran_on(machine).filter(|ran| !self.has_member_of(machine, ran))
                && let Some(other) =
                    (0..self.machines.len()).find(|at| self.has_member_of(*at, &ran))
            {
                self.swap_volumes(machine, other, 1);
            }
        }
        for machine in 0..self.machines.len() {
            if let Some(ran) = self.ran_on(machine).filter(|ran| !self.has_member_of(machine, ran))
            {
                self.return_volume(machine, &ran);
            }
        }
    }

    /// Gives a machine the volume that it ran on, unless another machine uses that now.
    fn return_volume(&mut self, machine: usize, ran: &MemberHost) {
        let is_its = |at: &usize| {
            let here = &self.machines[*at];
            let volume = here.volume.as_ref().filter(|_| !here.terminated);
            volume.is_some_and(|volume| volume.fs == ran.fs)
        };
        let is_others = |at: &usize| {
            let here = self.ran_on(*at);
            here.is_some_and(|here| {
                self.has_member_of(*at, &here) || (here.fs == ran.fs && here.inc >= ran.inc)
            })
        };
        // The root disk learns of a first start only after the lock table.
        let recorded = self.records().seat(self.seat_of(machine)).ran.clone();
        if recorded.is_some_and(|it| {
            it.instance == ran.instance && it.inc > ran.inc && self.has_member_of(machine, &it)
        }) {
            return;
        }
        if is_its(&machine) {
            return self.empty(machine); // its agent asks for the removal of the other member
        }
        let other = (0..self.machines.len()).find(|at| is_its(at) && !is_others(at));
        // the volume is gone or can't be swapped back, so the machine is replaced, as its agent asks for
        if !other.is_some_and(|other| self.swap_volumes(machine, other, 1)) {
            self.destroy(machine);
            self.refill(machine);
        }
    }

    fn has_member_of(&self, machine: usize, ran: &MemberHost) -> bool {
        let here = &self.machines[machine];
        let volume = here.volume.as_ref().filter(|_| !here.terminated);
        let its = volume.filter(|volume| volume.fs == ran.fs); // and not a copy of it
        let member = its.and_then(|volume| volume.member.as_ref());
        member.is_some_and(|state| state.id == ran.member_id)
    }

    /// What an existing machine ran, by its root disk or by the lock table.
    pub(super) fn ran_on(&self, machine: usize) -> Option<MemberHost> {
        let here = &self.machines[machine];
        let records = self.records();
        let recorded = || records.seat(self.seat_of(machine)).ran.clone();
        let its_own = |ran: &MemberHost| ran.instance == here.instance && !here.terminated;
        here.root.ran.clone().filter(its_own).or_else(|| recorded().filter(its_own))
    }

    /// Empties volumes with a copy of another seat's voter, as their agents ask for. That seat may be restored
    /// anew, and so have the voter itself, long after the faults have ended.
    fn remove_copies(&mut self) {
        let records = self.records();
        let Some(ctrl) = &records.ctrl else { return };
        for machine in 0..self.machines.len() {
            let Some(state) = self.machines[machine].dir().member.as_ref() else { continue };
            let voter = ctrl.members.iter().find(|member| member.id == state.id);
            let Some(voter) = voter.filter(|voter| voter.seat_id != self.seat_of(machine)) else {
                continue;
            };
            let at_home = (0..self.machines.len()).any(|at| {
                let held = self.machines[at].dir().member.as_ref().map(|state| state.id);
                let exists = !self.machines[at].terminated && self.seat_of(at) == voter.seat_id;
                exists && held == Some(voter.id)
            });
            // if that seat is gone for good, a quorum has its data, and this machine's learner waits for the volume
            let waits = ctrl.op.as_ref().is_some_and(|op| op.seat_id == self.seat_of(machine));
            let is_spare = || {
                let serves = (0..self.machines.len()).any(|at| self.serves(at));
                serves && self.gone_for_good().contains(&voter.seat_id)
            };
            if at_home || (waits && self.now > self.history.last_fault_at && is_spare()) {
                self.empty(machine);
            }
        }
    }

    pub(super) fn empty(&mut self, machine: usize) {
        let here = &mut self.machines[machine];
        here.etcd = None;
        let dir = here.dir_mut();
        *dir = Volume { fs: dir.fs.clone(), ..Volume::default() };
    }

    /// Destroys copied machines and those that are lost for good, and gives every other seat a machine.
    fn destroy_for_good(&mut self) {
        let seats: Vec<String> = self.policy.seats.iter().map(|seat| seat.name.clone()).collect();
        let mut destroyed: Vec<usize> = (0..seats.len()).collect();
        self.rng.shuffle(&mut destroyed);
        if let Some(scenario) = &self.options.scenario {
            destroyed.clone_from(&scenario.seats); // beginning with the first role's machine
        }
        destroyed.truncate(self.options.lost_for_good);
        if self.needs_all_to_be_adopted() {
            destroyed.clear();
        }
        for (at, name) in seats.iter().enumerate() {
            let here: Vec<usize> = (0..self.machines.len())
                .filter(|machine| self.machines[*machine].place == *name)
                .collect();
            let living: Vec<usize> =
                here.iter().copied().filter(|at| !self.machines[*at].terminated).collect();
            let copies = if destroyed.contains(&at) { 0 } else { 1 };
            for machine in living.iter().skip(copies) {
                self.destroy(*machine);
            }
            if let (true, 1, Some(first)) = (living.is_empty(), copies, here.first()) {
                self.refill(*first);
            }
        }
    }

    /// A running etcd that was not adopted yet has no snapshot, and one of its voters never ran. If it lost
    /// another machine, nobody could restore it.
    fn needs_all_to_be_adopted(&self) -> bool {
        self.options.adopted == Some(Adopted::WithStranger) && self.present() == 0
    }

    /// Does what agents ask an operator for.
    pub(super) fn act_as_operator(&mut self) {
        if self.is_table_outdated() {
            self.repair_table();
        }
        // not before the adoption, which has to succeed in spite of such a voter
        if let Some(url) = self.left_over().filter(|_| self.present() > 0) {
            self.take_out_url(&url);
        }
        (0..self.machines.len()).for_each(|machine| self.start_unadopted(machine));
        self.disarm_by_hand();
        self.remove_copies();
        let records = self.records();
        let Some(ctrl) = &records.ctrl else { return };
        if ctrl.paused.is_some() {
            self.send_command(Command::Resume);
        }
        if let Some(command) = self.operators_answer() {
            self.send_command(command);
        }
        self.choose_data();
        let unattested: Vec<_> = self
            .gone_for_good()
            .into_iter()
            .filter(|id| {
                !self.records().is_attested(*id, ctrl.inc) || self.is_diverged_and_gone(*id)
            })
            .collect();
        let lost = !(0..self.machines.len()).any(|at| self.serves(at));
        // what the agents did not solve in this time is done by hand
        let waited =
            self.now >= self.operator_acted_at + MANUAL_AFTER * self.options.pace.stretch();
        self.seat_all_machines(lost, waited);
        self.help_refused_volumes();
        let unhealthy = self.unhealthy_seats();
        // a lost machine is attested only if no quorum lives, or if its member is being replaced or should be
        let replaced = |seat_id: &SeatId| ctrl.op.as_ref().is_some_and(|op| op.seat_id == *seat_id);
        let is_choice = self.has_diverged_data();
        let needed = |seat_id: &SeatId| {
            lost || is_choice || replaced(seat_id) || (waited && unhealthy.contains(seat_id))
        };
        if let Some(seat_id) = unattested.iter().find(|seat_id| needed(seat_id)) {
            let (by, because) = ("op".to_owned(), "it is gone".to_owned());
            self.send_command(Command::Attest { seat_id: *seat_id, by, because });
        }
        waited.then(|| self.unblock_learner(ctrl, &unhealthy));
        let needs_request = ctrl.drift.is_some() && ctrl.request.is_none();
        if lost && waited && (needs_request || is_latest_log_outdated(ctrl, &records)) {
            self.operator_acted_at = self.now;
            self.remove_outdated_machine(ctrl, &records);
            needs_request.then(|| self.ask_for_a_restore());
        }
        if waited {
            self.replace_missing(ctrl, &records, &unhealthy);
        }
    }

    /// Replaces or removes a member that the agents have not brought back.
    fn replace_missing(&mut self, ctrl: &ClusterRecord, records: &Records, unhealthy: &[SeatId]) {
        let missing = unhealthy.first().copied().or_else(|| self.holds_up_a_removal(ctrl));
        let Some(seat_id) = missing else { return };
        self.operator_acted_at = self.now;
        let because = "it does not come back".to_owned();
        // a healthy member is not removed while another one is missing, so the missing one is removed by hand
        let stays = |op: &Operation| {
            matches!(op.stage, Stage::Intent | Stage::Leaving) && !unhealthy.contains(&op.seat_id)
        };
        if ctrl.op.as_ref().is_some_and(stays) {
            // a seat that etcd lists no member for can't be the missing one
            let mut missing = unhealthy.iter().copied().chain(self.gone_for_good());
            let listed = missing.find(|seat_id| self.lists(*seat_id));
            return self.take_out_by_hand(listed.unwrap_or(seat_id));
        }
        // the operation waits for a machine that never returns; in a scenario the agents have to end it
        // themselves, unless only an operator can have the other seat refilled
        let was_removed_by_hand = ctrl
            .members
            .iter()
            .any(|it| it.seat_id == seat_id && self.removed_by_hand.contains(&it.id));
        let by_hand = self.options.scenario.is_none()
            || was_removed_by_hand
            || self.lacks_its_volume(seat_id, records);
        let gone = if by_hand { self.gone_for_good() } else { Vec::new() };
        let is_lost =
            |op: &&Operation| unhealthy.contains(&op.seat_id) || gone.contains(&op.seat_id);
        let stuck = ctrl.op.as_ref().filter(is_lost);
        let stuck = stuck.is_some_and(|op| op.seat_id != seat_id);
        self.send_command(if stuck {
            Command::Abort
        } else {
            Command::Replace { seat_id, because }
        });
    }

    /// Removes or replaces a voter whose absence makes etcd refuse a learner.
    fn unblock_learner(&mut self, ctrl: &ClusterRecord, unhealthy: &[SeatId]) {
        let awaits_learner = match &ctrl.op {
            Some(op) => op.stage == Stage::Removed && self.strict_version().is_some(),
            // `join` is refused
            None => (0..self.machines.len())
                .any(|at| !self.machines[at].terminated && !self.has_seat(at)),
        };
        let mut voters = ctrl.seats.iter().filter(|it| awaits_learner && ctrl.is_member(it.id));
        let command = voters.find_map(|seat| {
            let because = "etcd adds no member without it".to_owned();
            if self.has_no_machine(seat) {
                return Some(Command::Remove { name: seat.name.clone(), because });
            }
            unhealthy.contains(&seat.id).then_some(Command::Replace { seat_id: seat.id, because })
        });
        if let Some(command) = command {
            // the refusal names `abort` if a request for a restore is waiting
            let is_held_up = ctrl.request.as_ref().is_some_and(|it| it.attempt.is_none())
                && matches!(command, Command::Remove { .. });
            self.send_command(if is_held_up { Command::Abort } else { command });
        }
    }

    /// A voter without a machine that the removal of another one waits for.
    fn holds_up_a_removal(&self, ctrl: &ClusterRecord) -> Option<SeatId> {
        let op =
            ctrl.op.as_ref().filter(|op| matches!(op.stage, Stage::Intent | Stage::Leaving))?;
        self.gone_for_good().into_iter().find(|id| *id != op.seat_id && self.lists(*id))
    }

    /// Whether the machine that ran a seat's member has other data mounted in its place.
    pub(super) fn lacks_its_volume(&self, seat_id: SeatId, records: &Records) -> bool {
        let Some(ran) = &records.seat(seat_id).ran else { return false };
        let mut dirs =
            self.machines.iter().filter(|it| it.instance == ran.instance).map(|it| it.dir());
        dirs.any(|dir| dir.fs != ran.fs && dir.member.is_some())
    }

    /// Replaces a machine whose log shows old voters that nobody can fence any more, if no other log shows
    /// that they are over. The agents name it in their reasons.
    fn remove_outdated_machine(&mut self, ctrl: &ClusterRecord, records: &Records) {
        let standing = protocol::fence::fence_status(ctrl, records);
        if !standing.missing.is_empty() {
            return;
        }
        let shows = |seat_id: &SeatId| {
            let log = records.seat(*seat_id).fence.as_ref().and_then(|fence| fence.log.as_ref());
            log.is_some_and(|log| shows_unblocked_voters(log, &standing))
        };
        let Some((seat_id, kind)) = standing.fenced.iter().find(|(seat_id, _)| shows(seat_id))
        else {
            return;
        };
        if *kind == Evidence::Attested {
            // by the cloud, which says nothing about these voters
            let (by, because) = ("op".to_owned(), "nobody needs its data".to_owned());
            self.send_command(Command::Attest { seat_id: *seat_id, by, because });
            return;
        }
        let there = |at: &usize| !self.machines[*at].terminated && self.seat_of(*at) == *seat_id;
        if let Some(machine) = (0..self.machines.len()).find(there) {
            let name = self.machines[machine].instance.0.clone();
            self.say(&name, "is taken away: its log shows voters that nobody can fence");
            self.destroy(machine);
            self.refill(machine);
        }
    }

    /// The seats whose machine exists and whose member reaches no quorum, although another member does.
    fn unhealthy_seats(&self) -> Vec<SeatId> {
        let serves = |at: &usize| self.serves(*at);
        if !(0..self.machines.len()).any(|at| serves(&at)) {
            return Vec::new();
        }
        let living = (0..self.machines.len()).filter(|at| !self.machines[*at].terminated);
        let seated = living.filter(|at| self.has_seat(*at));
        seated.filter(|at| !serves(at)).map(|at| self.seat_of(at)).collect()
    }

    /// Runs until the cluster has recovered. If that takes too long, returns what is missing.
    pub(super) fn wait_for_recovery(&mut self) -> Result<(), String> {
        let stretch = self.options.pace.stretch();
        let until = self.now + PATIENCE * stretch;
        while self.now < until && self.broken.is_none() {
            // At a fixed period the operator would always look at the same point of the agents' cycles.
            let haste = if self.seed.has_profile() { self.rng.u64(..1000) } else { 0 };
            let next = self.now + CHECK_INTERVAL * stretch - haste;
            while self.step(next) {}
            if self.what_is_missing().is_none() {
                return Ok(());
            }
            self.act_as_operator();
        }
        match (&self.broken, self.what_is_missing()) {
            (Some(_), _) | (None, None) => Ok(()),
            (None, Some(missing)) => Err(missing),
        }
    }

    fn what_is_missing(&self) -> Option<String> {
        let records = self.records();
        let Some(ctrl) = &records.ctrl else { return Some("no cluster was created".into()) };
        if self.nothing_is_left(ctrl) {
            return None;
        }
        if self.has_diverged_data() {
            return Some(format!("L11: diverged data stays in place: {}", self.reasons()));
        }
        let whole = self.options.lost_for_good == 0;
        let idle = matches!(ctrl.phase, Phase::Idle) || (!whole && ctrl.phase == Phase::Healing);
        if !idle || !ctrl.opened {
            let (name, phase) = (self.liveness_code(ctrl), ctrl.phase.name());
            return Some(format!("{name}: the cluster stays in phase {phase}: {}", self.reasons()));
        }
        let wanted = self.options.members - self.options.lost_for_good;
        let healthy: BTreeSet<&str> = (0..self.machines.len())
            .filter(|at| self.serves(*at))
            .filter(|at| {
                self.machines[*at].running().is_some_and(|(etcd, state)| {
                    Some(state.cluster) == ctrl.cluster_id && !etcd.quarantined
                })
            })
            .map(|at| self.machines[at].place.as_str())
            .collect();
        if healthy.len() < wanted.max(quorum(ctrl.members.len())) {
            let name = if ctrl.phase == Phase::Healing { "L5" } else { "L7" };
            let text = format!("{name}: only {} of {wanted} members have recovered", healthy.len());
            return Some(format!("{text}: {}", self.reasons()));
        }
        if ctrl.cluster_id.is_some_and(|cluster| !self.alarms_of(cluster).is_empty()) {
            return Some(format!(
                "L7: clients can't write because of an alarm: {}",
                self.reasons()
            ));
        }
        None
    }

    /// The L code that is broken if the cluster stays as it is. L10 means that every seat is fenced, and
    /// voters in old logs still prevent the commit.
    fn liveness_code(&self, ctrl: &ClusterRecord) -> &'static str {
        let led = ctrl.lease.as_ref().is_some_and(|lease| !lease.released);
        match ctrl.phase {
            _ if !led => "L4",
            _ if ctrl.aborts > 3 => "L8",
            Phase::Fencing | Phase::Restoring if ctrl.parked.is_some() => "L6",
            Phase::Fencing if ctrl.paused.is_some() => "L6",
            Phase::Fencing => {
                let standing = protocol::fence::fence_status(ctrl, &self.records());
                let old = standing.missing.is_empty() && !standing.blocks;
                if old { "L10" } else { "L3" }
            }
            Phase::Aborted => "L2",
            Phase::Healing | Phase::Idle => "L5",
            Phase::Genesis
            | Phase::Committed
            | Phase::Restoring
            | Phase::Starting
            | Phase::Verifying
            | Phase::Open => "L1",
        }
    }

    /// Whether neither data nor a snapshot of the incarnation is left, and the attempt reports that. Then
    /// nothing can be restored.
    fn nothing_is_left(&self, ctrl: &ClusterRecord) -> bool {
        let exists = |sha256| {
            !self.unsent.contains(sha256)
                || self.machines.iter().any(|it| it.dir().has_local(sha256))
        };
        let snapshots = self.history.manifests.iter().map(|(_, manifest)| manifest);
        let saved = snapshots
            .filter(|it| exists(&it.sha256))
            .any(|it| Some(it.cluster_id) == ctrl.cluster_id && it.etcd_version != DIVERGED);
        let born_empty = ctrl.source.as_ref().is_none_or(|source| source.object.is_none());
        let asks = ctrl.parked == Some(WaitingFor::Approval(ApprovalReason::NoSource));
        let records = self.records();
        // a volume that was moved to another machine is used only if the cloud's API shows that the old
        // machine is gone
        let at_home = |at: usize| {
            if self.options.cloud != CloudTrust::Off {
                return true;
            }
            let mut ran = records.seats.iter().filter_map(|(_, record)| record.ran.as_ref());
            ran.any(|ran| ran.instance == self.machines[at].instance)
        };
        let sound = |at: usize| !self.machines[at].dir().spoiled && at_home(at);
        // the data of a machine that was attested to be gone is not used, even if its volume appears again
        let attested = |state: &MemberState| {
            let of_it = |record: &SeatRecord| {
                record.ran.as_ref().is_some_and(|ran| ran.member_id == state.id)
            };
            records
                .seats
                .iter()
                .any(|(seat_id, record)| of_it(record) && records.is_attested(*seat_id, ctrl.inc))
        };
        let mut data = self.members_of(ctrl.inc).into_iter();
        let data = data.any(|(at, state)| sound(at) && !attested(state));
        // A local source may be lost with its disk before the cluster has ever had a snapshot.
        let lost_its_past = !self.history.manifests.iter().any(|(_, it)| exists(&it.sha256))
            && (1..ctrl.inc).all(|inc| self.members_of(inc).is_empty())
            && self.machines.iter().all(|it| it.terminated || it.dir().aside.is_empty());
        asks && !saved && (born_empty || lost_its_past) && !data
    }

    /// The state of each machine and its agent's reasons, for the message.
    pub(super) fn reasons(&self) -> String {
        let each = self.machines.iter().enumerate().filter(|(_, machine)| !machine.terminated);
        let lines = each.map(|(at, machine)| {
            let etcd = machine.etcd.as_ref().map_or("stopped", |etcd| match etcd.role {
                Role::Leader(_) => "leads",
                Role::Follower(_) => "runs",
            });
            let holds = machine.dir().member.as_ref().map(|state| {
                let (term, last, commit) = (state.term, state.log.len(), state.commit);
                let voters = state.voters().len();
                format!(
                    ", member {}, term {term}, log {last}, committed {commit}, {voters} voters",
                    state.id
                )
            });
            let spoilt = if machine.dir().spoiled { ", data damaged" } else { "" };
            let agent = self.agents.iter().find(|agent| agent.machine == at);
            let reasons = agent.map_or(&[][..], |agent| &agent.reasons);
            let texts: Vec<String> = reasons
                .iter()
                .map(|reason| format!("{} {}", reason.code.name(), reason.text))
                .collect();
            let holds = holds.unwrap_or_default();
            format!("\n    {}: {etcd}{holds}{spoilt}: {}", machine.instance, texts.join("; "))
        });
        let records = self.records();
        let standing =
            records.ctrl.as_ref().map(|ctrl| protocol::fence::fence_status(ctrl, &records));
        let open = standing.map(|standing| format!("\n    {:?}", standing)).unwrap_or_default();
        lines.chain([open]).collect()
    }
}

/// Whether a fenced log shows voters that nobody can fence, and no readable log is later. Then none can show that they
/// are over, and the agents ask for an operator.
fn is_latest_log_outdated(ctrl: &ClusterRecord, records: &Records) -> bool {
    let standing = protocol::fence::fence_status(ctrl, records);
    let log_of = |seat_id: &SeatId| records.seat(*seat_id).fence.as_ref()?.log.as_ref();
    let latest = standing.survivors.iter().filter_map(log_of).map(|log| log.commit).max();
    let mut logs = standing.fenced.iter().filter_map(|(seat_id, _)| log_of(seat_id));
    standing.missing.is_empty()
        && logs.any(|log| Some(log.commit) >= latest && shows_unblocked_voters(log, &standing))
}

fn shows_unblocked_voters(log: &LogSummary, standing: &FenceStatus) -> bool {
    let mut unblocked = standing.unblocked_configs.iter();
    unblocked.any(|free| log.configs.iter().any(|config| free.iter().all(|id| config.contains(id))))
}
