//! The commands of a walkthrough, one in each line. An unknown command fails the test.

use super::{
    World,
    late_writes::LateWrite,
    script::{number, seconds},
    transcript::code_of,
};
use protocol::{
    cluster::Instance,
    divergence::DIVERGED,
    observation::{PersistentState, ProbeResult},
    reason::ReasonCode,
    registry::{Evidence, Phase, RestoreRequest, SeatRecord},
    time::Span,
    turn::{Command, Event, Explanation, Ticket},
    version::EtcdVersion,
};
use sim_model::world::{
    etcd::Entry,
    instant_raft::{self, InstantRaft},
};

const DISTURBANCES: &[&str] = &[
    "lose-local",
    "kill-etcd",
    "operator-stops",
    "operator-starts",
    "opening",
    "opened",
    "break-etcd",
    "crash-etcd",
    "mend-etcd",
    "manifest-removed",
    "override",
    "obey",
    "fill-disk",
    "free-disk",
    "read-only",
    "writable",
    "lock",
    "unlock",
    "let-in",
    "break-saves",
    "mend-saves",
    "hang-looks",
    "mend-looks",
    "spoil",
    "wipe",
    "delete-log",
    "damage-log",
    "other-prefix",
    "new-disk",
    "copied-disk",
    "image",
    "put-back",
    "unmount",
    "mount",
    "kill-agent",
    "power-off",
    "terminate",
    "pause-agent",
    "resume-agent",
    "cut-off",
    "reconnect",
];

/// The disturbances that end a running etcd.
const ENDING_ETCD: &[&str] = &[
    "kill-etcd",
    "operator-stops",
    "break-etcd",
    "crash-etcd",
    "spoil",
    "wipe",
    "new-disk",
    "copied-disk",
    "put-back",
    "power-off",
    "terminate",
];

impl World {
    pub(super) fn run_command(&mut self, order: &str) {
        let words: Vec<&str> = order.split_whitespace().collect();
        let Some((verb, rest)) = words.split_first() else { return };
        self.log.begin_command(order);
        match (*verb, rest) {
            ("quietly", _) => self.run_quietly(&rest.join(" ")),
            ("policy", _) => rest.iter().for_each(|setting| self.set_policy(setting)),
            ("cluster", names) => self.create_machines(names),
            ("bootstrap", _) => (0..self.machines.len()).for_each(|it| self.start_agent(it)),
            ("etcd-runs", names) => self.run_etcd_without_agents(names),
            ("pod-starts", [name, words @ ..]) => self.start_pod(name, words),
            ("unit-starts", [name]) => self.start_unit(name),
            ("clone", [name, host]) => self.clone_machine(name, host),
            ("lose-files", [name, files @ ..]) => self.lose_files(name, files),
            ("new-cluster", [uid, from]) => self.found_from_snapshot(uid, from),
            ("first-start", [name]) => self.start_etcd_first(name),
            ("start-by-hand", [name]) => self.join_by_hand(name),
            ("write", [count]) => self.write_keys(number(count)),
            ("run", ["until", what, "within", span]) => self.run_until(what, span),
            ("run", [span]) => drop(self.run(seconds(span), |_| false)),
            ("advice", words) => self.show_advice(words),
            ("gaps", words) => self.show_gaps(words),
            ("promise", [name]) => self.show_promise(name),
            ("outlook", []) => self.show_outlook(),
            ("preview", [kind]) => self.show_preview(kind),
            ("records", []) => self.show_records(),
            ("explain", [name]) => self.explain(&self.leader_or(name)),
            ("expect", what) => self.expect(what),
            ("slow-data", [span]) => self.data_delay = seconds(span).0 / 2,
            ("slow-looks", [span]) => self.look_delay = seconds(span).0 / 2,
            ("database-gb", [size]) => self.quota = 2 * number(size) * 1_000_000_000,
            ("booted-at-zero", [name]) => self.reset_clock(self.machine(name)),
            ("differs", [name]) => drop(self.differs.insert(self.machine(name))),
            ("unheard", [name, entries]) => self.unheard(name, number(entries) as usize),
            ("uncommitted", [name, entries]) => self.uncommitted(name, number(entries) as usize),
            ("agrees", [name]) => drop(self.differs.remove(&self.machine(name))),
            ("unlist" | "list" | "in-region", _) => self.change_cloud(verb, rest),
            ("old-password", []) => self.old_password = true,
            ("repair-table", [name]) => self.repair_table(name),
            ("alarm", [kind, name]) => self.raise(kind, name),
            ("full" | "room", [name]) => self.fill(name, *verb == "full"),
            ("doubt-saves", [how]) => self.doubtful = *how == "on",
            ("install-etcd", [version, names @ ..]) => self.install_etcd(version, names),
            ("snapshots-need", [version]) => self.min_etcd = EtcdVersion::parse(version),
            ("address", [name, host]) => self.change_address(name, host, true),
            ("address", [name, host, "settings=old"]) => self.change_address(name, host, false),
            (verb @ ("older-agent" | "upgrade-agent"), [name]) => {
                self.set_older_agent(name, verb == "older-agent")
            }
            ("note-drift", []) => self.note_drift(),
            ("seats", []) => self.show_seats(),
            ("by-hand", [how, name]) => self.change_by_hand(how, name),
            ("swap-volumes", [one, other]) => self.swap_volumes(one, other),
            ("new-machine", [name, instance]) => _ = self.add_machine(name, instance),
            ("move-volume", [from, to]) => self.move_volume(from, to),
            ("manually", [what, names @ ..]) => self.work_manually(what, names),
            _ if self.change_stores(verb, rest)
                || self.disturb(verb, rest)
                || self.change_sites(verb, rest)
                || self.change_pods(verb, rest) => {}
            _ => self.command(verb, rest),
        }
        self.raft();
        self.watch();
    }

    pub(super) fn machine(&self, name: &str) -> usize {
        let found = self.machines.iter().position(|machine| machine.instance.0 == name);
        found.unwrap_or_else(|| panic!("no machine is called {name}"))
    }

    /// Handles what happens to the bucket and the lock table.
    fn change_stores(&mut self, verb: &str, rest: &[&str]) -> bool {
        match (verb, rest) {
            ("cut-s3", [how]) => self.s3_cut = *how == "on",
            ("cut-table", [how]) => self.table_cut = *how == "on",
            ("delay-write", name) => self.late_write = LateWrite::Awaited(name.join(" ")),
            ("deliver-write", []) => self.deliver_write(),
            ("copy-table", []) => self.back_up_table(),
            ("truncate-vote", [name]) => self.truncate_vote(name),
            ("mend-votes", []) => self.truncated_votes.clear(),
            ("forget-votes", []) => self.forget_votes(),
            ("put-table-back", []) => self.restore_table(),
            ("damage", [what]) => self.damage(what),
            ("old-manifests", []) => self.old_manifests = true,
            ("mend", ["manifest"]) => self.put_manifest_back(),
            ("mend", ["snapshots"]) => self.repair_snapshots(),
            _ => return false,
        }
        true
    }

    /// Handles what happens to machines.
    fn disturb(&mut self, verb: &str, rest: &[&str]) -> bool {
        let Some(name) = rest.first() else { return false };
        if verb == "start-agent" {
            self.start_agent_on(name, &rest[1..]);
            return true;
        }
        if verb == "interrupt-swap" {
            self.interrupt_swap(name, rest[1]);
            return true;
        }
        if !DISTURBANCES.contains(&verb) {
            return false;
        }
        for name in rest.iter().map(|name| self.leader_or(name)).collect::<Vec<_>>() {
            let machine = self.machine(&name);
            if ENDING_ETCD.contains(&verb) {
                self.end_etcd(machine);
            }
            if matches!(verb, "operator-stops" | "operator-starts" | "power-off") {
                self.machines[machine].stopped_by_operator = verb == "operator-stops"; // a reboot ends the stop
            }
            self.machines[machine].dir_mut().spoiled |= verb == "spoil";
            self.machines[machine].terminated |= verb == "terminate";
            match verb {
                "lose-local" => self.machines[machine].dir_mut().discard_local(),
                "wipe" => self.machines[machine].wipe(),
                "power-off" => self.faults[machine].boots += 1,
                "operator-starts" => self.pass_gate(machine),
                "unmount" | "mount" => self.mount(machine, verb == "mount"),
                _ => self.change_disks(machine, verb),
            }
            if matches!(verb, "kill-agent" | "power-off" | "terminate") {
                self.agents.retain(|agent| agent.machine != machine);
            }
            if matches!(verb, "pause-agent" | "resume-agent") {
                self.pause(machine, verb == "pause-agent");
            }
            if matches!(verb, "cut-off" | "reconnect") {
                let cut = verb == "cut-off";
                let here = self.agents.iter_mut().filter(|agent| agent.machine == machine);
                here.for_each(|agent| agent.cut = cut);
            }
            if matches!(verb, "break-etcd" | "crash-etcd" | "mend-etcd") {
                self.faults[machine].crashes = verb == "crash-etcd";
                self.faults[machine].broken = verb == "break-etcd";
            }
            if matches!(verb, "override" | "obey") {
                self.machines[machine].overridden = verb == "override";
            }
            if matches!(verb, "read-only" | "writable") {
                self.faults[machine].is_read_only = verb == "read-only";
            }
            if matches!(verb, "fill-disk" | "free-disk") {
                self.machines[machine].disk_full = verb == "fill-disk";
            }
            if matches!(verb, "lock" | "unlock") {
                self.machines[machine].login_refused = (verb == "lock").then_some(true);
            }
            if let Some(etcd) = self.machines[machine].etcd.as_mut().filter(|_| verb == "let-in") {
                etcd.quarantined = false;
            }
            if matches!(verb, "break-saves" | "mend-saves") {
                self.faults[machine].mute = verb == "break-saves";
            }
            self.note(&name, &format!("!! {verb}"));
        }
        true
    }

    /// Replaces `leader` by the machine that holds the lease.
    fn leader_or(&self, name: &str) -> String {
        if name != "leader" {
            return name.to_owned();
        }
        let ctrl = self.records().ctrl.clone().expect("founded");
        let nonce = ctrl.lease.expect("an agent leads").nonce.0;
        nonce.rsplit_once('-').expect("the nonce has this form").0.to_owned()
    }

    fn pause(&mut self, machine: usize, paused: bool) {
        for index in 0..self.agents.len() {
            if self.agents[index].machine != machine {
                continue;
            }
            self.agents[index].paused = paused;
            let process = self.agents[index].process;
            for what in std::mem::take(&mut self.agents[index].held) {
                self.push(0, process, what);
            }
        }
    }

    fn start_agent_on(&mut self, name: &str, settings: &[&str]) {
        let mut at = self.machines.iter().rposition(|machine| machine.name == name);
        for setting in settings {
            match setting.split_once('=').expect("name=value") {
                ("instance", instance) => {
                    let known = self.machines.iter().position(|m| m.instance.0 == instance);
                    at = Some(known.unwrap_or_else(|| self.add_machine(name, instance)));
                }
                ("as", instance) => {
                    let machine = at.expect("a machine of that name");
                    self.faults[machine].mistaken_for = Some(Instance(instance.to_owned()));
                }
                ("beside", instance) => {
                    // the agent of another cluster on that machine, with its own data dir and ports
                    let at = at.expect("a machine of that name");
                    self.faults[at].mistaken_for = Some(Instance(instance.to_owned()));
                    let machine = &mut self.machines[at];
                    machine.dir_mut().fs = format!("fs-{instance}");
                    "/var/lib/second".clone_into(&mut machine.data_dir);
                    machine.peer_url = format!("http://{instance}:3380");
                }
                ("data-dir", path) => {
                    let machine = at.expect("a machine of that name");
                    path.clone_into(&mut self.machines[machine].data_dir);
                }
                ("named", name) => {
                    let machine = at.expect("a machine of that name");
                    name.clone_into(&mut self.machines[machine].name);
                }
                ("url", url) => url.clone_into(&mut self.machines[at.expect("a machine")].peer_url),
                ("certificate", name) => {
                    self.faults[at.expect("a machine")].peer_names = Some(vec![name.to_owned()]);
                }
                ("root", "lost") => {
                    let machine = at.expect("a machine of that name");
                    self.machines[machine].root = PersistentState::default();
                    self.machines[machine].held_for = None;
                }
                ("earlier-cluster", what) => {
                    let machine = at.expect("a machine of that name");
                    self.machines[machine].root.retired = u64::from(what == "kept");
                }
                ("promise", "lost") => {
                    // its volume was not mounted when it was fenced, so both copies of the fence marker were
                    // on the root disk
                    let machine = at.expect("a machine of that name");
                    self.machines[machine].root = PersistentState::default();
                    self.machines[machine].held_for = None;
                    self.machines[machine].dir_mut().fence_marker = None;
                }
                _ => panic!("no such setting: {setting}"),
            }
        }
        let machine = at.expect("a machine of that name");
        assert!(self.agents.iter().all(|agent| agent.machine != machine), "one agent a machine");
        self.start_agent(machine);
        let instance = self.machines[machine].instance.0.clone();
        self.note(&instance, "!! start-agent");
    }

    fn write_keys(&mut self, count: u64) {
        for _ in 0..count {
            self.raft();
            let cluster = instant_raft::open_cluster(&self.machines);
            let cluster = cluster.expect("a member accepts writes");
            let key = self.acked.len() as u64;
            let mut machines: Vec<_> = self.machines.iter_mut().collect();
            assert!(InstantRaft::propose(cluster, &Entry::Put(key), &mut machines));
            self.acked.push(key);
            self.acked_revision = self.acked_revision.max(self.served_revision());
        }
    }

    /// The highest revision of a member that has a leader.
    fn served_revision(&self) -> u64 {
        let led = self.machines.iter().filter(|machine| machine.leader().is_some());
        led.filter_map(|machine| Some(machine.running()?.1.revision())).max().unwrap_or(0)
    }

    fn run_until(&mut self, what: &str, span: &str) {
        if !self.run(seconds(span), |world| world.holds(what)) && !self.may_stray {
            self.show_records();
            let names: Vec<String> =
                self.agents.iter().map(|a| self.machines[a.machine].instance.0.clone()).collect();
            names.iter().for_each(|name| self.explain(name));
            panic!("never {what} within {span}");
        }
        self.note("", &format!("-- {what}"));
    }

    pub(super) fn holds(&self, what: &str) -> bool {
        if let Some((what, value)) = what.split_once('=') {
            return self.holds_for(what, value);
        }
        let records = self.records();
        let Some(ctrl) = &records.ctrl else { return false };
        match what {
            "serving" => self.serves() == ctrl.seats.len(),
            "asking" => {
                ctrl.parked_question().is_some_and(|it| !ctrl.approved.contains(&it.approval))
            }
            "ended" => self.agents.iter().all(|it| !it.is_ending),
            "protected" => self.is_protected(),
            "called-dead" => self.is_any_called_dead(),
            "led" => self.is_any_leader_shown(),
            "revision-rose" => self.served_revision() > self.acked_revision,
            "write-delayed" => matches!(self.late_write, LateWrite::UnderWay(..)),
            "diverged-data-saved" => {
                let all = self.bucket.manifests(ctrl.inc, self.now, &[]);
                all.iter().any(|manifest| manifest.etcd_version == DIVERGED)
            }
            "requested" => ctrl.request.is_some(),
            "drafted" => ctrl.draft.is_some(),
            "replacing" => ctrl.op.is_some(),
            "replaced" => ctrl.op.is_none(),
            "drifted" => ctrl.drift.is_some(),
            "reconciled" => ctrl.drift.is_none(),
            "unattended" => !ctrl.unattended.is_empty(),
            "attended" => ctrl.unattended.is_empty(),
            "known-to-bucket" => self.bucket.uid().is_some(),
            phase => Phase::parse(phase).expect("a phase") == ctrl.phase,
        }
    }

    /// A condition of the form `what=value`.
    fn holds_for(&self, what: &str, value: &str) -> bool {
        let records = self.records();
        let Some(ctrl) = &records.ctrl else { return false };
        let record = |name| records.seat(ctrl.seat_named(name).expect("a seat").id);
        match (what, value) {
            ("stage", stage) => ctrl.op.as_ref().is_some_and(|op| op.stage.name() == stage),
            // whether the machine has recorded that it runs the learner that is being added
            ("recorded", name) => {
                let ran = record(name).ran.as_ref().map(|ran| ran.member_id);
                ran.is_some() && ran == ctrl.op.as_ref().and_then(|op| op.added)
            }
            ("ran", name) => record(name).ran.as_ref().is_some_and(|ran| ran.inc == ctrl.inc),
            ("salvaged", name) => {
                record(name).salvage.as_ref().is_some_and(|it| it.manifest.is_some())
            }
            ("started", name) => {
                record(name).restore.as_ref().is_some_and(|it| it.started.is_some())
            }
            ("placed", name) => {
                let noted = &self.machines[self.machine(name)].dir().incarnation;
                noted.as_ref().is_some_and(|it| it.inc == ctrl.inc)
            }
            ("diverged", name) => {
                let seat_id = ctrl.seat_named(name).expect("a seat").id;
                records.diverged(seat_id).is_some()
            }
            ("replacing", name) => ctrl
                .op
                .as_ref()
                .is_some_and(|op| ctrl.seat_named(name).is_some_and(|seat| seat.id == op.seat_id)),
            ("has-log", name) => self.machines[self.machine(name)].dir().member.is_some(),
            ("runs", name) => self.machines[self.machine(name)].etcd.is_some(),
            ("held", name) => self.machines[self.machine(name)].held_for.is_some(),
            ("retired", name) => self.machines[self.machine(name)].root.retired > 0,
            ("attested", name) => record(name).attest.is_some(),
            ("serving", count) => self.serves() >= number(count) as usize,
            ("voters", names) => {
                let voters = ctrl.seats.iter().filter(|it| ctrl.is_member(it.id));
                voters.map(|it| &it.name).eq(names.split(','))
            }
            ("seats", count) => ctrl.seats.len() == number(count) as usize,
            ("silent", span) => self.voted_at.values().any(|at| self.now - at >= seconds(span).0),
            ("pace", pace) => ctrl.pace.name() == pace,
            ("inc", inc) => ctrl.inc == number(inc),
            ("attempt", attempt) => ctrl.attempt == number(attempt),
            ("fences", count) => {
                let fenced = |seat: &&(_, SeatRecord)| {
                    seat.1.fence.as_ref().is_some_and(|f| f.attempt == ctrl.attempt)
                };
                records.seats.iter().filter(fenced).count() >= number(count) as usize
            }
            ("said", code) => self
                .agents
                .iter()
                .any(|agent| agent.notes.iter().any(|note| note.reason.code.name() == code)),
            _ => panic!("no such condition: {what}={value}"),
        }
    }

    /// Members that answer clients now.
    fn serves(&self) -> usize {
        let serves = |at: &usize| {
            let is_open = self.machines[*at].etcd.as_ref().is_some_and(|etcd| !etcd.quarantined);
            let answer = self.answer(*at, None);
            is_open && matches!(answer, ProbeResult::Status(status) if status.linearizable)
        };
        (0..self.machines.len()).filter(serves).count()
    }

    fn show_records(&mut self) {
        let records = self.records();
        let Some(ctrl) = &records.ctrl else { return self.show("no ctrl".to_owned()) };
        self.show(format!(
            "ctrl {} inc {} attempt {} opened {} members {}",
            ctrl.phase.name(),
            ctrl.inc,
            ctrl.attempt,
            ctrl.opened,
            ctrl.members.len()
        ));
        for seat in &ctrl.seats {
            let record = records.seat(seat.id);
            let owner =
                record.owner.as_ref().map(|owner| owner.instance.0.clone()).unwrap_or_default();
            let ran = record.ran.as_ref().map(|ran| format!(" ran {}@{}", ran.inc, ran.instance));
            let fence = record
                .fence
                .as_ref()
                .map(|fence| format!(" fence {} {}", fence.attempt, Evidence::name(fence.kind)));
            let line = format!(
                "{} owner {owner}{}{}",
                seat.name,
                ran.unwrap_or_default(),
                fence.unwrap_or_default()
            );
            self.show(line);
        }
    }

    fn show_seats(&mut self) {
        for seat in &self.records().ctrl.as_ref().expect("founded").seats {
            self.show(format!(
                "seat {} {} {} {}",
                seat.id, seat.name, seat.peer_url, seat.client_url
            ));
        }
    }

    fn explain(&mut self, name: &str) {
        let machine = self.machine(name);
        let agent = self.agents.iter().find(|agent| agent.machine == machine);
        let notes = agent.expect("an agent runs there").notes.clone();
        for Explanation { rule, reason, .. } in notes {
            self.show_with(format!("{name} {} [{rule}]", code_of(&reason)), &reason.text);
        }
    }

    /// Sends an operator's command to the first agent that runs. `at=NAME` chooses another.
    fn command(&mut self, verb: &str, rest: &[&str]) {
        let at = rest.iter().find_map(|word| word.strip_prefix("at="));
        let because = "the walkthrough says so".to_owned();
        let file = (verb == "adopt-file").then(|| self.copy_oldest_file(number(rest[0])));
        let records = self.records();
        let seats = records.ctrl.as_ref().map_or(&self.policy.seats, |ctrl| &ctrl.seats);
        let seat_id = || seats.iter().find(|seat| seat.name == rest[0]).expect("a seat").id;
        let by = "op".to_owned();
        let until = rest.iter().find_map(|word| word.strip_prefix("until="));
        let request = |rollback| RestoreRequest {
            rollback,
            source: rest
                .iter()
                .find_map(|word| word.strip_prefix("from="))
                .map(|key| self.named(key)),
            scope: Vec::new(),
            by: "op".to_owned(),
            because: "the walkthrough says so".to_owned(),
            attempt: None,
        };
        let command = match verb {
            "attest" => Command::Attest { seat_id: seat_id(), by, because },
            "replace" => Command::Replace { seat_id: seat_id(), because },
            "approve" => {
                let ctrl = self.records().ctrl.clone().expect("founded");
                let attempt = ctrl.attempt;
                let id = rest.iter().find_map(|word| word.strip_prefix("question="));
                id.map_or(Command::Approve { attempt }, |id| Command::ApproveQuestion {
                    attempt,
                    question: id.into(),
                })
            }
            "adopt" => self.adoption(rest.first().expect("a snapshot")),
            "adopt-file" => {
                let (sha256, inc) = file.expect("it was copied");
                Command::Adopt { sha256, inc, by, because, unix_time: None }
            }
            "rename" => Command::Rename { old: rest[0].to_owned(), new: rest[1].to_owned() },
            "join" => {
                let replaces = rest.iter().find_map(|word| word.strip_prefix("replaces="));
                Command::Join { replaces: replaces.map(Into::into), because }
            }
            "remove" => Command::Remove { name: rest[0].to_owned(), because },
            "restore-without" => {
                let names = rest[0].split(',').map(Into::into).collect();
                Command::RestoreWithout { names, request: request(false) }
            }
            "abort" => Command::Abort,
            "save" => Command::Save,
            "pause" => Command::Pause { because, until: until.map(number) },
            "end-pause" => Command::EndPause { unix_time: number(rest[0]) },
            "resume" => Command::Resume,
            "restore" => Command::Restore(request(false)),
            "rollback" => Command::Restore(request(true)),
            _ => panic!("no such verb: {verb}"),
        };
        let command =
            if rest.contains(&"dry-run") { Command::DryRun(command.into()) } else { command };
        self.send(at, command);
    }

    /// Gives a command to the agent on this machine, or to the first that runs.
    fn send(&mut self, at: Option<&str>, command: Command) {
        let machine = at.map(|name| self.machine(name));
        let index = self
            .agents
            .iter()
            .position(|agent| !agent.paused && machine.is_none_or(|at| at == agent.machine));
        self.count += 1;
        let ticket = Ticket(self.count);
        let index = index.expect("an agent runs");
        let is_blind = |world: &Self| {
            world.agents[index].notes.iter().any(|it| it.reason.code == ReasonCode::Blind)
        };
        let was_blind = is_blind(self);
        self.handle(index, Event::Operator(ticket, command));
        // A refusal waits for a read of the lock table.
        self.run(Span(100), |world| was_blind || !is_blind(world));
    }
}
