//! Carries out the effects that agents ask for: those on the lock table and on the machine here, those on the
//! bucket and on etcd in [`remote`](super::remote). Calls fail as often as the options say.

use super::{Call, LateWrite, ScheduledEvent, Sim, alarms::QUOTA};
use crate::{
    simulate::late_answers::{Answer, Deferred},
    world::{
        etcd::MemberState,
        machine::{EtcdProcess, Role},
        stores,
    },
};
use protocol::{
    boot::{self, StartDecision},
    lock::LockKind,
    observation::{EtcdStatus, ProbeResult},
    provenance::PeerCheck,
    registry::{Change, RecordChange, WriteOutcome},
    start::{self, PeerAnswer, StartFacts, Starter, Table},
    turn::{
        DataEffect, DataHistory, Effect, EtcdEffect, MachineEffect, Outcome, StartEtcd, TableEffect,
    },
};
use std::sync::Arc;

/// etcd's error for an agent whose login is refused.
const NO_LOGIN: &str = "permission denied";

impl Sim {
    pub(super) fn execute_call(&mut self, call: Call) {
        let Call { process, machine, uid, lane, asked, effect } = call;
        if !self.machines[machine].on && self.agent(process).is_none() && !changes_a_store(&effect)
        {
            return;
        }
        self.log_call(machine, &effect);
        let after = self.one_way_delay(machine, &effect);
        let seals = effect == Effect::Etcd(EtcdEffect::Seal);
        // No member list shows these entries, so the answer must be able to come after the commit. An earlier one counts
        // as lost, and no promised time allows for a hundred of those.
        let awaits_commit = seals
            || (self.judges
                && self.faults_ended
                && effect == Effect::Etcd(EtcdEffect::CommitEmptyEntry));
        let result = self.carry_out(process, machine, &uid, effect);
        let after = after + if awaits_commit { 2 * self.options.latency.1 } else { 0 };
        let (lacks_empty_entry, is_of_branch) =
            (seals && self.seed.has_profile(), self.branch_at(machine).is_some());
        let has_read =
            matches!(result, Deferred::Ready(Outcome::Records(..)) | Deferred::Torn { .. });
        let shows_another_log =
            has_read && self.seed.is_extended() && self.faces_another_log(machine);
        let answer = Answer { result, lacks_empty_entry, is_of_branch, shows_another_log };
        self.check_cluster();
        self.schedule(
            after,
            ScheduledEvent::Answer { process, lane, asked, outcome: Box::new(answer) },
        );
    }

    /// Whether something happens now that happens `rate` times in a thousand.
    pub(super) fn chance(&mut self, rate: u64) -> bool {
        !self.faults_ended && rate > 0 && self.rng.u64(0..1000) < rate
    }

    /// Whether the lock table answers. It always answers a machine that was put back to an older copy of its
    /// disk, because that can't be recognized otherwise (`docs/protocol.md#assumptions`).
    fn table_answers(&mut self, machine: usize) -> bool {
        if self.machines[machine].dir().older && !self.table_deleted {
            return true;
        }
        let cut = self.table_deleted || self.is_cut(machine, self.options.lock);
        !cut && !self.chance(self.options.rates.refused)
    }

    pub(super) fn bucket_answers(&mut self, machine: usize) -> bool {
        let cut = self.is_cut(machine, LockKind::S3);
        !cut && !self.chance(self.options.rates.refused)
    }

    /// Whether a machine can't reach a store. If the bucket holds the lock table, it has the faults of both.
    fn is_cut(&self, machine: usize, store: LockKind) -> bool {
        let here = &self.machines[machine];
        (store == self.options.lock && (self.table_down || here.cut_from_table))
            || (store == LockKind::S3 && (self.bucket_down || here.cut_from_bucket))
    }

    fn carry_out(&mut self, process: u64, machine: usize, uid: &str, effect: Effect) -> Deferred {
        if self.agent(process).is_some_and(|at| self.agents[at].cancelled.contains(&effect.lane()))
        {
            self.history.count("cancelled");
            return Deferred::Ready(Outcome::Cancelled);
        }
        let of_table =
            matches!(effect, Effect::Table(TableEffect::ReadRecords | TableEffect::Write(_)));
        if of_table && !self.table_answers(machine) {
            return Deferred::Ready(Outcome::unavailable("the table does not answer"));
        }
        if stores::needs_bucket(&effect) && !self.bucket_answers(machine) {
            return Deferred::Ready(Outcome::unavailable("the bucket does not answer"));
        }
        if let Some(outcome) = self.lasting_outcome(machine, &effect) {
            return Deferred::Ready(outcome);
        }
        let outcome = match effect {
            Effect::Table(TableEffect::ProbeStores) => Outcome::Ok,
            Effect::Table(TableEffect::ReadRecords) => return self.read_records(uid),
            Effect::Table(TableEffect::Write(change)) => self.call_write(uid, &change),
            Effect::Table(TableEffect::Discover) => {
                let uid = self.bucket.uid().map(ToOwned::to_owned);
                self.unless_lost(Outcome::Discovered(uid))
            }
            Effect::Table(TableEffect::CreateCluster(founding)) => {
                let uid = self.bucket.write_uid(&founding);
                self.unless_lost(Outcome::ClusterCreated { uid })
            }
            Effect::ReadVotes => self.exchange(process, None, None),
            Effect::ExchangeVotes(vote, report) => self.exchange(process, Some(&vote), report),
            Effect::Observe { check_at } => {
                let seen = self.observe(machine, check_at);
                let history = self.read_history(machine, &seen.etcd);
                Outcome::Observed(seen, history)
            }
            Effect::Machine(MachineEffect::Start(start, check)) => {
                match check.and_then(|it| self.ask_peers(machine, &it)) {
                    Some(refusal) => {
                        self.machines[machine].held_for = Some(refusal.clone());
                        Outcome::unavailable(refusal)
                    }
                    None => self.start_etcd(machine, &start),
                }
            }
            Effect::Machine(MachineEffect::ReadLog) => self.read_log(machine),
            Effect::Machine(effect) => self.change_machine(machine, &effect),
            Effect::Data(effect) => self.work_on_data(machine, uid, effect),
            Effect::Draft(effect) => self.work_on_draft(machine, &effect),
            Effect::Etcd(EtcdEffect::Ping(urls)) => self.ping(machine, &urls),
            Effect::Etcd(EtcdEffect::ReadThroughPeers(urls, cluster)) => {
                self.read_through_peers(machine, &urls, cluster)
            }
            // No machine is cloned here.
            Effect::Etcd(EtcdEffect::PingMember(..)) => Outcome::MemberAnswers(false),
            Effect::Etcd(EtcdEffect::Seal) => return self.seal(machine),
            Effect::Etcd(effect) => return self.call_etcd(process, machine, &effect),
            Effect::ReadInstanceStates(doubted) => self.call_cloud(&doubted),
        };
        Deferred::Ready(outcome)
    }

    // ------------------------------------------------------------ the lock table

    fn read_records(&mut self, uid: &str) -> Deferred {
        let mut records = self.table.records(uid);
        if self.options.lock == LockKind::S3 {
            Arc::make_mut(&mut records).is_one_object = true;
        }
        if self.options.lock == LockKind::DynamoDb && self.chance(self.options.rates.torn) {
            return Deferred::Torn { uid: uid.to_owned(), records };
        }
        Deferred::Ready(Outcome::Records(records))
    }

    fn call_write(&mut self, uid: &str, change: &Change) -> Outcome {
        let uid = match &*change.record {
            RecordChange::Ctrl { before: None, after } => after.uid.clone(),
            RecordChange::Ctrl { .. } | RecordChange::Seat { .. } | RecordChange::Save { .. } => {
                uid.to_owned()
            }
        };
        let tag = self.table.tag();
        let again = |sim: &mut Self| {
            let after = sim.rng.u64(1..30_000);
            let late = LateWrite { uid: uid.clone(), change: change.clone(), tag: tag.clone() };
            sim.schedule(after, ScheduledEvent::LateWrite(late.into()));
        };
        if self.chance(self.options.rates.late) {
            again(self);
            return Outcome::Written(WriteOutcome::Unknown);
        }
        if self.chance(self.options.rates.twice) {
            again(self);
        }
        let written = self.write(&uid, change, &tag);
        if self.chance(self.options.rates.lost) {
            return Outcome::Written(WriteOutcome::Unknown);
        }
        Outcome::Written(written)
    }

    /// Applies a write if its conditions hold, and checks what it has changed.
    pub(super) fn write(&mut self, uid: &str, change: &Change, tag: &str) -> WriteOutcome {
        if self.table_deleted {
            return WriteOutcome::Unknown;
        }
        let before = self.table.records(uid);
        let written = self.table.write(uid, change, tag);
        let after = self.table.records(uid);
        if written == WriteOutcome::Applied {
            self.check_branches(change, &before);
        }
        if before != after {
            self.changed(change, &before, &after);
            self.check_survivor_first(&before, &after);
            self.check_new_fence(change, &before, &after);
            self.check_pods(change.name, &before, &after);
            // The repair of an older table raises the incarnation too.
            if let Some(old) =
                before.ctrl.as_ref().filter(|it| it.has_witness() && change.name != "repair")
            {
                self.note_failover(old);
            }
        }
        written
    }

    // ------------------------------------------------------------ the machine

    fn observe(
        &mut self,
        machine: usize,
        check_at: Option<u64>,
    ) -> protocol::observation::NodeObservation {
        let linearizable = self.is_linearizable(machine);
        let leader = self.live_leader(machine).and_then(|at| self.machines[at].running());
        let leader = leader.map(|(_, state)| state.id);
        let status = self.machines[machine].running().map(|(_, state)| EtcdStatus {
            alarms: self.alarms_of(state.cluster).into_iter().collect(),
            size: if self.machines[machine].at_quota { QUOTA } else { QUOTA / 2 },
            quota: Some(QUOTA),
            ..state.status(leader, linearizable, check_at)
        });
        let answer = match (status, self.machines[machine].login_refused) {
            (Some(_), Some(shows_quorum)) => ProbeResult::Refused {
                why: NO_LOGIN.to_owned(),
                quorum: shows_quorum.then_some(linearizable),
            },
            (Some(status), None) => ProbeResult::Status(status),
            (None, _) => ProbeResult::NoAnswer,
        };
        self.machines[machine].observe(answer)
    }

    fn read_history(&self, machine: usize, answer: &ProbeResult) -> Option<DataHistory> {
        let here = &self.machines[machine];
        let mut found = here.read_provenance(answer).filter(|_| self.seed.is_extended())?;
        found.was_started = self.started.get(&here.dir().fs) == Some(&found.member_id);
        if self.seed.has_profile() {
            found.hold = here.held_for.clone().into();
        }
        Some(DataHistory::Provenance(found.into()))
    }

    /// Why the peers' answers forbid a start. A linearizable read has the leader's state.
    fn ask_peers(&self, machine: usize, check: &PeerCheck) -> Option<String> {
        let mut serving = (0..self.machines.len())
            .filter(|at| self.is_reachable(machine, *at) && self.is_linearizable(*at));
        serving.find_map(|at| {
            let peer = check.peers.iter().find(|it| it.peer_url == self.machines[at].peer_url)?;
            let (_, leader) = self.machines[self.live_leader(at)?].running()?;
            check.refusal(peer, &leader.status(Some(leader.id), true, None))
        })
    }

    /// Runs the gate of etcd's unit, and returns whether a start is queued. Only under a profile does it read all that
    /// the real one does.
    pub(super) fn gate_allows_start(&mut self, machine: usize) -> bool {
        let records = self.records();
        if !self.seed.has_profile() || !self.machines[machine].on || records.ctrl.is_none() {
            return self.machines[machine].gate_allows_start(&records);
        }
        let is_read = self.table_answers(machine);
        let table = if is_read { Table::Read(&records) } else { Table::Unread };
        let ask = |url: String| {
            let at = (0..self.machines.len())
                .find(|at| self.machines[*at].is_at(&url) && self.is_reachable(machine, *at))?;
            let (_, own) = self.machines[at].running()?;
            let leader = self.live_leader(at).filter(|_| self.is_linearizable(at));
            let current = leader.and_then(|it| self.machines[it].running()).map(|it| it.1);
            let status = current.unwrap_or(own).status(None, current.is_some(), None);
            Some(PeerAnswer::new(url, EtcdStatus { member_id: own.id, ..status }, Vec::new()))
        };
        let here = &self.machines[machine];
        let node = (&here.instance, &here.policy(&self.policy).seats[..]);
        let (verdict, held_for) =
            here.gate((Starter::Gate { joins: false }, None), node, table, ask);
        self.machines[machine].held_for = held_for;
        self.machines[machine].allow_start(&verdict.alone())
    }

    /// Reads the log in the machine's data directory.
    fn read_log(&mut self, machine: usize) -> Outcome {
        self.check_followed(machine, "shows the log of");
        if self.machines[machine].has_damaged_log() {
            return Outcome::bad("a record of the log has the wrong checksum");
        }
        let read = self.machines[machine].dir().member.as_ref();
        let Some((id, summary)) = read.map(|state| (state.id, state.summary())) else {
            return Outcome::unavailable("the log is gone");
        };
        self.history.logs_read.entry(machine).or_default().push((id, summary.clone()));
        Outcome::Log(summary)
    }

    fn change_machine(&mut self, machine: usize, effect: &MachineEffect) -> Outcome {
        if let MachineEffect::Swap { digest, .. } = effect
            && !self.machines[machine].restored().any(|plan| *plan == digest.short())
        {
            return Outcome::unavailable("the restored member is gone");
        }
        if let MachineEffect::StoreRan(ran) = effect {
            if let Some(why) = boot::why_not_recorded(&self.machines[machine].data(), ran) {
                return Outcome::unavailable(why);
            }
            self.started.insert(self.machines[machine].dir().fs.clone(), ran.member_id);
        }
        // An etcd that does not end in time is killed.
        if *effect == MachineEffect::Stop && self.seed.has_profile() && self.rng.bool() {
            self.lose_commit_index(machine);
        }
        self.check_change(machine, effect);
        self.check_taken(machine, effect);
        self.check_kept(machine, effect);
        let had = self.kept(machine);
        self.machines[machine].perform(effect);
        if self.kept(machine) < had {
            self.fail(format!("S16: the effect `{}` deletes a member's data", effect.name()));
        }
        self.schedule_raft();
        Outcome::Ok
    }

    fn start_etcd(&mut self, machine: usize, start: &StartEtcd) -> Outcome {
        if self.machines[machine].etcd.is_some() {
            return Outcome::Ok;
        }
        // the agent checks again right before the start, because without a unit there is no other gate
        let here = &self.machines[machine];
        let (data, memory) = (here.data(), here.memory());
        let mut facts = StartFacts::new(Starter::Agent(start), &here.instance, &data, &memory);
        facts.has_signed_off = here.signed_off.is_some();
        let gate = start::decide(&facts).alone();
        if let (
            Some(_),
            StartDecision::Pending(why) | StartDecision::Fenced(why) | StartDecision::Unknown(why),
        ) = (&start.join, gate)
        {
            self.history.count("a disk changed under a start");
            return Outcome::bad(&why);
        }
        if self.machines[machine].has_damaged_log() {
            return Outcome::bad("the log is unusable");
        }
        if self.machines[machine].dir().spoiled {
            return Outcome::Ok; // etcd started, and ended at once
        }
        if self.machines[machine].dir().member.is_none() {
            // the data disappeared after the coordinator saw it; etcd must not start empty then
            let Some(join) = &start.join else {
                return Outcome::unavailable("the data dir is empty");
            };
            let url = self.machines[machine].peer_url.clone();
            let state = if join.existing {
                self.joined(machine)
            } else {
                Some(MemberState::founded(&url, &join.initial_cluster, &join.token))
            };
            let Some(state) = state else {
                if self.seed.has_profile() {
                    self.machines[machine].fail_to_join();
                    self.sites.failed_joins += 1;
                }
                return Outcome::unavailable("no running cluster lists this member");
            };
            if self.machines[machine].dir().database.is_some() {
                self.fail(
                    "S16: a new member starts on the database of one that lost its log".to_owned(),
                );
            }
            self.machines[machine].dir_mut().member = Some(state);
        }
        let held = self.machines[machine].dir().member.as_ref();
        if held.is_some_and(|held| !start.member.is(held.cluster, held.id)) {
            self.history.count("a volume changed under a start");
            return Outcome::unavailable(
                "the data dir holds another member than the one to be started",
            );
        }
        if self.branch_at(machine).is_none() {
            self.check_start(machine, start.quarantined);
            self.check_fenced_start(machine);
        }
        let role = Role::Follower(None);
        self.machines[machine].stopped_by_operator = false;
        if start.quarantined && self.machines[machine].overridden {
            return Outcome::unavailable(
                "clients can reach an etcd that was started in quarantine, so it was stopped",
            );
        }
        self.machines[machine].etcd = Some(EtcdProcess { quarantined: start.quarantined, role });
        self.schedule_raft();
        Outcome::Ok
    }

    /// The empty state of the member that the running cluster lists for this machine. In a profile the machine must
    /// reach that cluster, as with real etcd.
    fn joined(&self, machine: usize) -> Option<MemberState> {
        let url = &self.machines[machine].peer_url;
        let is_reached = |at: &usize| !self.seed.has_profile() || self.is_reachable(machine, *at);
        let leaders = (0..self.machines.len()).filter(is_reached).filter(|at| {
            let running = self.machines[*at].running();
            running.is_some_and(|(etcd, _)| matches!(etcd.role, Role::Leader(_)))
        });
        let states = leaders.filter_map(|at| self.machines[at].running()).map(|(_, state)| state);
        states
            .filter(|state| self.branches.of(state).is_none())
            .find_map(|state| state.joining(url))
    }

    /// Adds the call to the event log, unless it is routine.
    fn log_call(&mut self, machine: usize, effect: &Effect) {
        let said = match effect {
            Effect::Table(TableEffect::ReadRecords)
            | Effect::Observe { .. }
            | Effect::ReadVotes
            | Effect::Etcd(EtcdEffect::Ping(_) | EtcdEffect::PingMember(..))
            | Effect::Table(TableEffect::Discover | TableEffect::Write(_)) => {
                return;
            }
            Effect::ExchangeVotes(vote, _) => {
                let health = (vote.seat_id, vote.health, vote.inc);
                if self.history.votes.insert(machine, health) == Some(health) {
                    return;
                }
                format!("votes {}", vote.health.name())
            }
            Effect::Machine(MachineEffect::Start(start, _)) if start.quarantined => {
                "starts etcd in quarantine".to_owned()
            }
            Effect::Machine(MachineEffect::WriteFenceMarker(marker)) => {
                format!("marks inc {} attempt {}", marker.inc, marker.attempt)
            }
            other => other.name().to_owned(),
        };
        let name = self.machines[machine].instance.0.clone();
        self.say(&name, &said);
    }
}

/// Whether the call changes a store, and so may reach it after its sender has ended.
pub(super) fn changes_a_store(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::Table(TableEffect::Write(_) | TableEffect::CreateCluster(_))
            | Effect::Data(DataEffect::PutPlan(_))
    )
}
