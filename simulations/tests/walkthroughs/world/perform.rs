//! Performs the effects that an agent asks for, on its machine, its etcd, the lock table or the bucket.

use super::World;
use protocol::{
    cluster::{ClusterId, Digest, Instance, MemberId, SeatId},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    observation::{InstanceState, ProbeResult, TableState},
    plan::Plan,
    registry::{Change, RecordChange, Records, RestoreSource, WriteOutcome},
    time::Span,
    turn::{
        DataEffect, DataHistory, DraftEffect, Effect, EtcdEffect, Explanation, Failure,
        FailureKind, MachineEffect, Outcome, StartEtcd, TableEffect,
    },
    vote::Vote,
    wire,
};
use sim_model::world::{
    etcd::{self, Entry, MemberState, Peer},
    instant_raft,
    stores::{self, Content},
};
use std::{ops::ControlFlow, sync::Arc};

/// The size of a file that overwrites a vote.
const OTHER_FILE: usize = 17 << 20;

/// The error for a machine whose snapshots don't reach the bucket.
const NO_SNAPSHOT: &str = "the bucket accepts no snapshot from this machine";

impl World {
    pub(super) fn perform(
        &mut self,
        agent: usize,
        effect: Effect,
        why: Option<&Explanation>,
    ) -> Outcome {
        if self.agents[agent].cancelled.contains(&effect.lane()) {
            self.print_cancelled(agent, &effect);
            return Outcome::Cancelled;
        }
        let cut = self.agents[agent].cut;
        if (cut || self.table_cut)
            && matches!(effect, Effect::Table(TableEffect::ReadRecords | TableEffect::Write(_)))
        {
            return Outcome::unavailable("the table does not answer");
        }
        if self.delay_write(agent, &effect) {
            return Outcome::Written(WriteOutcome::Unknown);
        }
        if (cut || self.s3_cut) && stores::needs_bucket(&effect) {
            return Outcome::unavailable("the bucket does not answer");
        }
        let machine = self.agents[agent].machine;
        self.print_effect(agent, &effect, why);
        let moves = matches!(
            effect,
            Effect::Data(
                DataEffect::Restore { .. }
                    | DataEffect::Verify(_)
                    | DataEffect::SalvageCopy { .. }
                    | DataEffect::SalvageRunning { .. }
                    | DataEffect::SalvageDiverged { .. }
            ) | Effect::Draft(DraftEffect::Prepare(_))
        );
        if moves && self.machines[machine].disk_full {
            let text = "/var/lib/etcd has 12 MB free, and 171 MB are needed".to_owned();
            return Outcome::Failed(Failure { kind: FailureKind::NoSpace, text });
        }
        self.execute(agent, effect, why)
    }

    /// Performs an effect if the stores answer and the disk has space.
    pub(super) fn execute(
        &mut self,
        agent: usize,
        effect: Effect,
        why: Option<&Explanation>,
    ) -> Outcome {
        let uid = self.agents[agent].core.uid().unwrap_or_default().to_owned();
        let machine = self.agents[agent].machine;
        let has_other_prefix = self.faults[machine].has_other_prefix;
        match effect {
            Effect::Table(TableEffect::ProbeStores) => Outcome::Ok,
            Effect::Table(TableEffect::Discover) if has_other_prefix => Outcome::Discovered(None),
            Effect::Table(TableEffect::Discover) => {
                Outcome::Discovered(self.bucket.uid().map(ToOwned::to_owned))
            }
            Effect::Table(TableEffect::ReadRecords) => self.read_records(machine, &uid),
            Effect::Table(TableEffect::Write(change)) => self.write(agent, &uid, &change, why),
            Effect::Table(TableEffect::CreateCluster(founding)) => {
                Outcome::ClusterCreated { uid: self.bucket.write_uid(&founding) }
            }
            Effect::ReadVotes | Effect::ExchangeVotes(..) if has_other_prefix => {
                Outcome::votes(Vec::new())
            }
            Effect::ReadVotes => self.exchange(machine, &uid, None),
            Effect::ExchangeVotes(vote, report) => {
                if let Some(report) = report {
                    self.check_reports.insert(vote.seat_id, *report);
                }
                self.exchange(machine, &uid, Some(*vote))
            }
            Effect::Observe { check_at } => {
                let seen = self.observe(machine, check_at);
                let history = self.read_history(machine, &seen.etcd);
                Outcome::Observed(seen, history)
            }
            Effect::Machine(MachineEffect::Stop) => {
                self.end_etcd(machine);
                Outcome::Ok
            }
            Effect::Machine(MachineEffect::Start(start, check)) => {
                match check.and_then(|it| self.check_peers(machine, &it)) {
                    Some(refusal) => {
                        self.machines[machine].held_for = Some(refusal.clone());
                        Outcome::unavailable(refusal)
                    }
                    None => self.start_etcd(agent, &start),
                }
            }
            Effect::Machine(MachineEffect::ReadLog) => self.read_log(machine),
            Effect::Machine(_) if self.faults[machine].is_read_only => {
                Outcome::unavailable("read-only file system")
            }
            Effect::Data(effect) => self.work_on_data(machine, &uid, effect),
            Effect::Draft(effect) => self.work_on_draft(machine, &effect),
            Effect::Etcd(EtcdEffect::PingMember(url, member)) => {
                let found = self.peer_at(machine, &url).and_then(|at| self.machines[at].running());
                Outcome::MemberAnswers(found.is_some_and(|(_, it)| member.is(it.cluster, it.id)))
            }
            Effect::Etcd(EtcdEffect::ReadThroughPeers(urls, _)) => {
                let mut peers = urls.iter().filter_map(|url| self.peer_at(machine, url));
                Outcome::PeerHasQuorum(peers.any(|at| self.machines[at].leader().is_some()))
            }
            Effect::Etcd(EtcdEffect::Seal) => self.seal(machine),
            Effect::Etcd(EtcdEffect::Disarm { alarms, same_as }) => self.disarm(&alarms, &same_as),
            Effect::Etcd(effect) => self.ask_etcd(machine, &effect),
            Effect::ReadInstanceStates(instances) => self.instance_states(instances),
            Effect::Machine(effect) => self.change_files(machine, &effect),
        }
    }

    fn change_files(&mut self, machine: usize, effect: &MachineEffect) -> Outcome {
        let here = &mut self.machines[machine];
        if let MachineEffect::Swap { digest, .. } = effect {
            assert!(here.etcd.is_none(), "data is replaced only while etcd is stopped");
            let restored = here.dir().restored.contains_key(&digest.short());
            assert!(restored, "a member is restored before the swap");
        }
        here.perform(effect);
        Outcome::Ok
    }

    fn work_on_data(&mut self, machine: usize, uid: &str, effect: DataEffect) -> Outcome {
        let here = &self.machines[machine];
        match effect {
            DataEffect::FetchPlan(plan_ref) => match self.bucket.plan(&plan_ref) {
                Some(plan) => Outcome::Plan(plan.clone()),
                None => Outcome::bad("the plan on record is not in the bucket"),
            },
            DataEffect::PutPlan(plan) => {
                let plan =
                    wire::parse_plan(&wire::encode_plan(&plan)).expect("it can be read again");
                Outcome::PlanWritten(self.bucket.put_plan(&plan))
            }
            DataEffect::Restore { plan, digest, .. } => self.restore(machine, &plan, digest),
            DataEffect::Save(save) => {
                let compares = save.peers.as_ref().is_some_and(|peers| !peers.is_empty());
                let doubt = (compares && self.differs.contains(&machine)).then_some(Doubt::Differs);
                self.save(machine, uid, (save.reason, save.inc), doubt)
            }
            DataEffect::SalvageCopy { .. } | DataEffect::SalvageRunning { .. }
                if self.logs_refused || here.refuses_salvage(&effect) =>
            {
                Outcome::bad("etcd refuses a copy of this member")
            }
            DataEffect::OpenCopy if here.dir().spoiled => {
                Outcome::bad("etcd refuses a copy of this member")
            }
            DataEffect::OpenCopy => Outcome::Ok,
            DataEffect::SalvageCopy { inc, is_local, .. }
            | DataEffect::SalvageRunning { inc, is_local, .. } => {
                self.salvage(machine, uid, inc, is_local)
            }
            DataEffect::SalvageDiverged { inc, cluster_id } => {
                self.save_diverged(machine, inc, cluster_id)
            }
            DataEffect::UploadLocal(_) if self.faults[machine].mute => {
                Outcome::unavailable(NO_SNAPSHOT)
            }
            DataEffect::UploadLocal(manifest) => {
                self.bucket.upload(self.now, here.dir(), &manifest)
            }
            DataEffect::ReadCatalogue { inc, pointers } => {
                Outcome::Catalogue(self.bucket.manifests(inc, self.now, &pointers))
            }
            DataEffect::Verify(source) => self.verify(&source),
        }
    }

    fn read_history(&self, machine: usize, answer: &ProbeResult) -> Option<DataHistory> {
        let here = &self.machines[machine];
        let mut found = here.read_provenance(answer)?;
        found.hold = here.held_for.clone().into();
        Some(DataHistory::Provenance(found.into()))
    }

    fn read_log(&self, machine: usize) -> Outcome {
        let here = &self.machines[machine];
        if here.has_damaged_log() {
            return Outcome::bad("a record of the log has the wrong checksum");
        }
        Outcome::Log(here.dir().member.as_ref().expect("the coordinator has seen a log").summary())
    }

    fn read_records(&mut self, machine: usize, uid: &str) -> Outcome {
        let mut records = self.table.records(uid);
        if let Some(ctrl) = &records.ctrl {
            self.machines[machine].note_table_state(ctrl);
        }
        if self.machines[machine].memory().reached() == TableState::default() {
            Arc::make_mut(&mut records).in_bucket = self.bucket.highest_state();
        }
        if self.faults[machine].allows_not_atomic {
            Arc::make_mut(&mut records).is_one_object = true;
        }
        Outcome::Records(records)
    }

    /// Writes a vote and reads the votes of all seats.
    fn exchange(&mut self, machine: usize, uid: &str, vote: Option<Vote>) -> Outcome {
        let is_older = self.faults[machine].has_older_agent;
        if let Some(mut vote) = vote {
            vote.stores.take_if(|_| is_older);
            let vote = &wire::parse_vote(&wire::encode_vote(&vote.into()))
                .expect("it can be read again")
                .vote;
            let version = self.bucket.vote_version(vote.seat_id);
            self.bucket.put_vote(vote, version);
            self.overwritten_votes.remove(&vote.seat_id);
            self.voted_at.insert(vote.seat_id, self.now);
        }
        let is_vote = |vote: &&Arc<Vote>| {
            !self.overwritten_votes.contains(&vote.seat_id)
                && !self.truncated_votes.contains(&vote.seat_id)
        };
        let mut read = Vec::from_iter(self.bucket.votes().filter(is_vote).cloned());
        for vote in read.iter_mut().filter(|_| is_older) {
            Arc::make_mut(vote).stores.get_or_insert_default();
        }
        let unreadable = |seat_id: &SeatId| {
            let error = wire::parse_vote(&vec![0; OTHER_FILE]).expect_err("it is no vote");
            (*seat_id, format!("{}: {error}", wire::Keys::new("p", uid).vote(*seat_id)))
        };
        let unreadable = self.overwritten_votes.iter().map(unreadable).collect();
        let age = |(seat_id, at): (&SeatId, &u64)| (*seat_id, Span(self.now - at));
        let failed =
            self.truncated_votes.iter().map(|id| (*id, "the answer broke off".into())).collect();
        Outcome::Votes {
            read,
            unreadable,
            failed,
            ages: self.voted_at.iter().map(age).collect(),
            checks: Some((self.check_reports.clone(), self.now / 1000)),
        }
    }

    fn instance_states(&self, instances: Vec<Instance>) -> Outcome {
        let state_of = |instance: &Instance| {
            if self.unlisted.contains(&instance.0) {
                return InstanceState::Unlisted;
            }
            let gone = self.machines.iter().any(|m| m.instance == *instance && m.terminated);
            if gone { InstanceState::Terminated } else { InstanceState::Present }
        };
        let told = instances.into_iter().map(|instance| (instance.clone(), state_of(&instance)));
        Outcome::InstanceStates(told.collect(), None)
    }

    fn write(
        &mut self,
        agent: usize,
        uid: &str,
        change: &Change,
        why: Option<&Explanation>,
    ) -> Outcome {
        let uid = match &*change.record {
            RecordChange::Ctrl { before: None, after } => after.uid.clone(),
            RecordChange::Ctrl { .. } | RecordChange::Seat { .. } | RecordChange::Save { .. } => {
                uid.to_owned()
            }
        };
        let before = self.table.records(&uid);
        let tag = self.table.tag();
        let written = self.table.write(&uid, change, &tag);
        self.print_write(agent, change, written, &before, why);
        Outcome::Written(written)
    }

    pub(super) fn write_table(&mut self, uid: &str, change: &Change) -> WriteOutcome {
        let tag = self.table.tag();
        self.table.write(uid, change, &tag)
    }

    fn start_etcd(&mut self, agent: usize, start: &StartEtcd) -> Outcome {
        self.check_start(agent);
        let machine = self.agents[agent].machine;
        let here = &self.machines[machine];
        let held = here.dir().member.as_ref();
        if held.is_some_and(|held| !start.member.is(held.cluster, held.id)) {
            return Outcome::unavailable("the data dir holds another member");
        }
        if self.faults[machine].broken {
            return Outcome::unavailable("etcd ends at once");
        }
        if here.has_damaged_log() {
            return Outcome::bad("the log is unusable");
        }
        if here.dir().spoiled || self.faults[machine].crashes {
            return Outcome::Ok; // it was started and has ended again
        }
        let joining = instant_raft::joining(self.side_of(machine), &here.peer_url);
        let error = start.join.as_ref().filter(|it| it.existing && held.is_none()).and_then(|it| {
            if joining.is_none() {
                return Some("cannot fetch cluster info from peer urls");
            }
            (!self.has_members(&it.initial_cluster))
                .then_some("error validating peerURLs: member count is unequal")
        });
        if let Some(error) = error {
            self.machines[machine].fail_to_join();
            return Outcome::unavailable(error);
        }
        let founds = held.is_none() && start.join.as_ref().is_some_and(|it| !it.existing);
        self.machines[machine].start(start, joining);
        if let Some((_, state)) = self.machines[machine].running().filter(|_| founds) {
            // As after a restore, the entry with which the member publishes its name is the origin of the log.
            let own = state.peers().iter().filter(|peer| peer.id == state.id);
            self.raft.founded(&Vec::from_iter(own.cloned()));
        }
        Outcome::Ok
    }

    /// Whether a running cluster has exactly the peer URLs of this `--initial-cluster`.
    fn has_members(&self, initial: &str) -> bool {
        let urls = Vec::from_iter(initial.split(',').filter_map(|it| Some(it.split_once('=')?.1)));
        let led = self.machines.iter().filter(|machine| machine.leader().is_some());
        led.filter_map(|machine| Some(machine.running()?.1.peers())).any(|peers| {
            peers.len() == urls.len() && peers.iter().all(|it| urls.contains(&&*it.peer_url))
        })
    }

    /// The content of a snapshot, unless it is damaged.
    fn content(&self, source: &RestoreSource) -> Option<&Content> {
        let object = source.object.as_ref().expect("only snapshots are read");
        self.bucket.sound(&object.sha256)
    }

    fn restore(&mut self, machine: usize, plan: &Plan, digest: Digest) -> Outcome {
        let (volume, object) = (self.machines[machine].dir(), plan.source.object.as_ref());
        let Some(content) = object.and_then(|it| self.bucket.readable(volume, &it.sha256)) else {
            return Outcome::bad("the snapshot is damaged");
        };
        let state = MemberState::restored(&self.machines[machine].peer_url, plan, content);
        assert_eq!(state.cluster, plan.cluster_id(), "etcd derives the id in the plan");
        self.raft.founded(state.peers()); // their first entry is the origin of the new log
        self.machines[machine].dir_mut().restored.insert(digest.short(), state);
        let Outcome::Prepared { content, .. } = self.machines[machine].restored_content(digest)
        else {
            unreachable!("it was just restored")
        };
        let content =
            if self.differs.contains(&machine) { Digest::of(b"other data") } else { content };
        Outcome::Prepared { content, min_etcd: self.min_etcd }
    }

    fn work_on_draft(&mut self, machine: usize, effect: &DraftEffect) -> Outcome {
        let draft = match effect {
            DraftEffect::Prepare(draft) => draft,
            DraftEffect::Discard { keep, with_local } => {
                if *with_local {
                    self.machines[machine].dir_mut().discard_local();
                }
                self.machines[machine].discard(*keep);
                return Outcome::Ok;
            }
        };
        self.machines[machine].discard(None);
        self.restore(machine, draft, draft.draft_digest())
    }

    fn verify(&self, source: &RestoreSource) -> Outcome {
        match self.content(source) {
            Some(_) if self.old_password => {
                Outcome::LoginRefused { why: "it has another password".into(), min_etcd: None }
            }
            Some(_) => self.min_etcd.map_or(Outcome::Ok, Outcome::NeedsEtcd),
            None => Outcome::bad("the snapshot is damaged"),
        }
    }

    fn save(
        &mut self,
        machine: usize,
        uid: &str,
        reason: (SnapshotTrigger, u64),
        doubt: Option<Doubt>,
    ) -> Outcome {
        match self.machines[machine].running() {
            _ if self.faults[machine].mute => Outcome::unavailable(NO_SNAPSHOT),
            None => Outcome::unavailable("etcd does not answer"),
            Some((_, state)) => {
                let state = state.clone();
                self.publish(machine, uid, &state, reason, doubt)
            }
        }
    }

    /// Takes a snapshot of a stopped member's data, with its whole log applied.
    fn salvage(&mut self, machine: usize, uid: &str, inc: u64, is_local: bool) -> Outcome {
        if self.faults[machine].mute && !is_local {
            return Outcome::unavailable(NO_SNAPSHOT);
        }
        let Some(mut state) = self.machines[machine].to_salvage(inc).cloned() else {
            return Outcome::bad("this node keeps no such member");
        };
        let doubt = (state.commit < state.log.len()).then_some(Doubt::Uncommitted);
        state.commit = state.log.len();
        if is_local {
            let taken_by = self.machines[machine].root.seat_id.expect("it has a seat");
            let mut manifest = Manifest {
                taken_by,
                reason: SnapshotTrigger::Salvage,
                ..state.manifest(uid, inc, doubt)
            };
            self.bucket.keep_local(
                self.machines[machine].dir_mut(),
                &mut manifest,
                &state,
                state.content([].into()),
            );
            return Outcome::Saved(manifest);
        }
        self.publish(machine, uid, &state, (SnapshotTrigger::Salvage, inc), doubt)
    }

    fn publish(
        &mut self,
        machine: usize,
        uid: &str,
        state: &MemberState,
        (reason, inc): (SnapshotTrigger, u64),
        doubt: Option<Doubt>,
    ) -> Outcome {
        let taken_by = self.machines[machine].root.seat_id.unwrap_or(SeatId(0));
        let doubt = doubt.or_else(|| self.doubtful.then_some(Doubt::Shrunk));
        let min_etcd = self.min_etcd.filter(|_| !self.old_manifests);
        let mut manifest =
            Manifest { taken_by, reason, min_etcd, ..state.manifest(uid, inc, doubt) };
        self.bucket.distinguish(&mut manifest);
        if let Some(needed) = self.min_etcd {
            manifest.etcd_version = needed.to_string();
        }
        let manifest =
            wire::parse_manifest(&wire::encode_manifest(&manifest)).expect("it can be read again");
        self.bucket.put_snapshot(self.now, &manifest, state.content(self.alarms.clone()));
        Outcome::Saved(manifest)
    }

    fn ask_etcd(&mut self, machine: usize, effect: &EtcdEffect) -> Outcome {
        if let EtcdEffect::Ping(_) = effect {
            let others = self.machines.iter().enumerate().filter(|(at, _)| *at != machine);
            return Outcome::Answering(
                others.filter(|(_, other)| other.running().is_some()).count(),
            );
        }
        let here = &self.machines[machine];
        let Some((_, state)) = here.running().filter(|_| here.leader().is_some()) else {
            return Outcome::unavailable("etcd has no leader");
        };
        let (cluster, mut peers) = (state.cluster, state.peers().to_vec());
        if *effect == EtcdEffect::ListMembers {
            return Outcome::Members(peers.iter().map(|peer| self.raft.listed(peer)).collect());
        }
        if *effect == EtcdEffect::CommitEmptyEntry {
            let mut machines: Vec<_> = self.machines.iter_mut().collect();
            instant_raft::InstantRaft::propose(cluster, &Entry::Blank, &mut machines);
            return Outcome::Ok;
        }
        // Without `install-etcd`, etcd behaves as with `--strict-reconfig-check=false`.
        if matches!(effect, EtcdEffect::AddLearner { .. })
            && let Some(version) = self.faults[machine].version
            && !etcd::accepts_new_member(version, &peers, |id| self.follows(id))
        {
            return Outcome::unavailable("etcdserver: unhealthy cluster");
        }
        match etcd::reconfigure(&mut peers, effect, self.now, |id| self.follows(id)) {
            ControlFlow::Break(outcome) => outcome,
            ControlFlow::Continue(outcome) => {
                self.change_members(cluster, peers);
                outcome
            }
        }
    }

    pub(super) fn change_members(&mut self, cluster: ClusterId, peers: Vec<Peer>) {
        let mut machines: Vec<_> = self.machines.iter_mut().collect();
        let changed = self.raft.change_members(cluster, peers, &mut machines);
        assert!(changed, "it has a leader");
    }

    /// Whether the member runs and has a leader. Then it has the leader's whole log.
    fn follows(&self, id: MemberId) -> bool {
        self.machines.iter().any(|machine| {
            machine.leader().is_some() && machine.running().is_some_and(|(_, state)| state.id == id)
        })
    }

    /// The uid in `cluster.json`.
    pub(super) fn uid(&self) -> String {
        self.bucket.uid().unwrap_or_default().to_owned()
    }

    /// The records of the cluster in `cluster.json`.
    pub(super) fn records(&self) -> Arc<Records> {
        self.table.records(self.bucket.uid().unwrap_or_default())
    }
}
