//! Simulates operators who force, restore and rebuild members with etcd's own tools, and who then run one of the
//! commands that `status` offers. [`diverged`](super::diverged) has the checks.

use super::{
    Fault, Planned, ScheduledEvent, Sim,
    faults::FollowUp,
    operators::{because, request},
    planned::ManualWork,
};
use crate::world::{
    etcd::MemberState,
    machine::{EtcdProcess, Role},
};
use protocol::{
    coordinator::AgentReports,
    divergence::node_source,
    registry::{ClusterRecord, RestoreRequest},
    turn::{Command, Lane},
};

impl Sim {
    pub(super) fn plan_manual_work(&mut self) {
        use ManualWork::{
            Choose, Force, ForceLastSurvivor, KeepAny, Rebuild, Restore, ReuseAddress,
        };
        if !self.seed.has_manual_work() {
            return;
        }
        let changes = [Force, ForceLastSurvivor, Restore, Rebuild, ReuseAddress];
        for (kinds, most) in [(&changes[..], 4), (&[Choose, Choose, KeepAny], 20)] {
            for _ in 0..self.rng.usize(1..=most) {
                let work = kinds[self.rng.usize(..kinds.len())];
                let at = self.rng.u64(..=self.options.safety);
                self.follow_up(at, FollowUp::ManualWork(work));
            }
        }
    }

    pub(super) fn work_manually(&mut self, work: ManualWork) {
        let records = self.records();
        let Some(ctrl) = records.ctrl.as_ref().filter(|_| !self.faults_ended) else { return };
        let mut machines =
            Vec::from_iter((0..self.machines.len()).filter(|at| self.can_be_changed(*at)));
        self.rng.shuffle(&mut machines);
        let Some(&first) = machines.first().filter(|_| !self.is_change_unrecorded()) else {
            return;
        };
        match work {
            ManualWork::Choose => self.choose_data(),
            ManualWork::KeepAny => _ = self.send_command(keep(&self.machines[first].name)),
            ManualWork::Force | ManualWork::ForceLastSurvivor => self.force(first, work),
            ManualWork::ReuseAddress => self.begin_anew(&[first], work, ctrl),
            ManualWork::Restore | ManualWork::Rebuild => {
                if self.rng.bool() {
                    machines.truncate(self.rng.usize(1..=machines.len()));
                }
                self.begin_anew(&machines, work, ctrl);
            }
        }
    }

    /// Data can be compared only with a member whose origin is on record (`docs/protocol/diverged-data.md#diverged-data`).
    fn can_be_changed(&self, machine: usize) -> bool {
        let here = &self.machines[machine];
        let records = self.records();
        let ran = records.seat(self.seat_of(machine)).ran.as_ref();
        here.on
            && !here.frozen
            && ran.is_some_and(|ran| {
                ran.instance == here.instance && self.branches.has_origin(ran.member_id)
            })
    }

    fn force(&mut self, machine: usize, work: ManualWork) {
        let dir = self.machines[machine].dir();
        let state = dir
            .member
            .clone()
            .filter(|it| !dir.spoiled && it.has_voter(it.id) && it.voters().len() > 1);
        let Some(mut state) = state else { return };
        if work == ManualWork::ForceLastSurvivor {
            (0..self.machines.len())
                .filter(|at| *at != machine)
                .for_each(|at| self.machines[at].wipe());
        }
        state.force();
        self.branches.add(&state);
        let runs = self.rng.u8(..4) > 0;
        self.put_in_place(machine, work, state, runs);
    }

    fn begin_anew(&mut self, machines: &[usize], work: ManualWork, ctrl: &ClusterRecord) {
        let first = &self.machines[machines[0]];
        let mut snapshot = first.dir().member.clone().filter(|_| work == ManualWork::Restore);
        if let Some(older) = &mut snapshot {
            older.commit = self.rng.usize(..=older.commit);
        }
        let seats = ctrl
            .seats
            .iter()
            .filter(|it| work != ManualWork::ReuseAddress || it.name == first.name);
        let initial =
            Vec::from_iter(seats.map(|it| format!("{}={}", it.name, it.peer_url))).join(",");
        // A node's settings have the present token only after its member has started.
        let knows_token = !ctrl.token.is_empty()
            && machines.iter().all(|at| self.ran_on(*at).is_some_and(|ran| ran.inc == ctrl.inc));
        let token = if self.rng.bool() || !knows_token { "etcd-cluster" } else { &ctrl.token };
        let runs = snapshot.is_none() || self.rng.bool();
        for machine in machines {
            let state = MemberState::founded(&self.machines[*machine].peer_url, &initial, token);
            let state = state.begun_by_hand(snapshot.as_ref(), self.now);
            self.branches.add(&state);
            self.put_in_place(*machine, work, state, runs);
        }
    }

    /// Stops etcd, exchanges its data, and perhaps starts it without the gate.
    fn put_in_place(&mut self, machine: usize, work: ManualWork, state: MemberState, runs: bool) {
        let name = self.machines[machine].instance.0.clone();
        self.say(
            &name,
            &format!(
                "!! {work:?} by hand: cluster {}, revision {}, started: {runs}",
                state.cluster,
                state.revision()
            ),
        );
        // The work takes no time here. In reality it outlasts an agent's calls and its last observation.
        if self.rng.bool() || !self.has_idle_agent(machine) {
            self.kill_agent(machine);
            let after = (50 << self.rng.u64(0..13)) * self.options.pace.stretch();
            self.follow_up(after, FollowUp::StartAgent(machine));
        } else {
            let duration = 2 * self.policy.timers.gap.0;
            self.inject(
                machine,
                Planned { at: self.now, fault: Fault::AgentPaused, pick: 0, duration },
            );
        }
        self.queue
            .retain(|_, it| !matches!(it, ScheduledEvent::Message { to, .. } if *to == machine));
        let here = &mut self.machines[machine];
        // Some delete the whole directory, and some only `member`.
        if state.is_new() && self.rng.bool() {
            here.wipe();
        }
        let dir = here.dir_mut();
        dir.member = Some(state);
        dir.database = None;
        dir.spoiled = false;
        here.start_allowed = false;
        here.etcd = runs.then_some(EtcdProcess { quarantined: false, role: Role::Follower(None) });
    }

    fn has_idle_agent(&self, machine: usize) -> bool {
        let Some(agent) = self.agents.iter().find(|it| it.machine == machine && !it.paused) else {
            return false;
        };
        self.queue.values().all(|event| match event {
            ScheduledEvent::Perform(call) => call.machine != machine || call.lane == Lane::Votes,
            ScheduledEvent::Answer { process, lane, .. } => {
                *process != agent.process || *lane == Lane::Votes
            }
            // The end of an earlier pause would cut the next one short.
            ScheduledEvent::FollowUp(next) => {
                !matches!(**next, FollowUp::ResumeAgent(at) if at == machine)
            }
            _ => true,
        })
    }

    /// Runs one of the choices that `status` offers on some node.
    pub(super) fn choose_data(&mut self) {
        if !self.seed.has_manual_work() && !self.has_diverged_data() {
            return;
        }
        let Some(agent) = self.rng.choice(&self.agents) else { return };
        let machine = agent.machine;
        let now = self.machines[machine].moment(self.now);
        let mut reports = AgentReports::default();
        for other in &self.agents {
            let name = &self.machines[other.machine].name;
            reports.reasons.extend(other.reasons.iter().map(|it| (name.clone(), it.clone())));
        }
        let actions = agent.coordinator.advice(now, &reports).actions;
        let words = actions.iter().map(|it| Vec::from_iter(it.argv.iter().map(String::as_str)));
        let is_asked = words.clone().any(|it| it.contains(&"--keep"));
        let seats = self.seats();
        let choices = words.filter_map(|words| match words[1..] {
            ["restore", "--keep", name, ..] => Some(keep(name)),
            ["abort"] => Some(Command::Abort),
            ["restore", "--rollback", ..] if is_asked => Some(Command::Restore(request(true))),
            ["replace", name] if is_asked => {
                let seat_id = seats.iter().find(|seat| seat.name == name)?.id;
                Some(Command::Replace { seat_id, because: because() })
            }
            _ => None,
        });
        if let Some(command) = self.rng.choice(Vec::from_iter(choices)) {
            self.send_command_at(Some(machine), command);
        }
    }
}

pub(super) fn keep(name: &str) -> Command {
    Command::Restore(RestoreRequest { source: Some(node_source(name)), ..request(true) })
}
