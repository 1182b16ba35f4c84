//! Carries out calls to the bucket and to etcd.

use super::Sim;
use crate::{
    simulate::late_answers::Deferred,
    world::{
        etcd::{self, Entry, MemberState, Peer},
        machine::{EtcdProcess, Role},
    },
};
use protocol::{
    checks::CheckReport,
    cluster::{ClusterId, Digest, MemberId},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    plan::Plan,
    registry::RestoreSource,
    turn::{
        DataEffect, DraftEffect, EtcdEffect, Failure, FailureKind, ListedMember, Outcome,
        SaveRequest,
    },
    version::EtcdVersion,
    vote::{Health, Vote},
};
use std::{ops::ControlFlow, sync::Arc};

/// How much a stale LIST misses, in milliseconds.
const STALE: u64 = 60_000;

impl Sim {
    // ------------------------------------------------------------ the bucket

    /// The bucket's answer, unless it is lost.
    pub(super) fn unless_lost(&mut self, answer: Outcome) -> Outcome {
        if self.chance(self.options.rates.lost) {
            return Outcome::unavailable("the bucket's answer was lost");
        }
        answer
    }

    pub(super) fn work_on_data(
        &mut self,
        machine: usize,
        uid: &str,
        effect: DataEffect,
    ) -> Outcome {
        let outcome = match effect {
            DataEffect::UploadLocal(manifest) => return self.upload_local(machine, &manifest),
            DataEffect::SalvageDiverged { inc, cluster_id } => {
                return self.save_diverged(machine, uid, inc, cluster_id);
            }
            DataEffect::FetchPlan(pin) => match self.bucket.plan(&pin) {
                Some(plan) => Outcome::Plan(plan.clone()),
                None => Outcome::bad("the pinned plan is not in the bucket"),
            },
            DataEffect::PutPlan(plan) => Outcome::PlanWritten(self.bucket.put_plan(&plan)),
            DataEffect::Restore { plan, digest, keep_only } => {
                if let Some(source) = keep_only {
                    self.keep_only(machine, &source.sha256);
                }
                self.restore(machine, &plan, digest)
            }
            DataEffect::Save(save) => self.save(machine, uid, *save),
            DataEffect::OpenCopy if self.machines[machine].dir().spoiled => {
                return Outcome::bad("etcd refuses a copy of this member");
            }
            DataEffect::OpenCopy => return Outcome::Ok,
            DataEffect::SalvageRunning { .. } if self.machines[machine].disk_full => {
                Outcome::unavailable("the copy does not fit")
            }
            DataEffect::SalvageCopy { .. } | DataEffect::SalvageRunning { .. }
                if self.refuses_copies(machine, &effect) =>
            {
                Outcome::bad("etcd refuses a copy of this member")
            }
            DataEffect::SalvageCopy { inc, is_local, .. }
            | DataEffect::SalvageRunning { inc, is_local, .. } => {
                self.salvage(machine, uid, inc, is_local)
            }
            DataEffect::ReadCatalogue { inc, pointers } => {
                let stale = self.chance(self.options.rates.stale);
                let until = if stale { self.now.saturating_sub(STALE) } else { self.now };
                Outcome::Catalogue(self.bucket.manifests(inc, until, &pointers))
            }
            DataEffect::Verify(source) => self.verify(&source),
        };
        self.unless_lost(outcome)
    }

    pub(super) fn work_on_draft(&mut self, machine: usize, effect: &DraftEffect) -> Outcome {
        match effect {
            DraftEffect::Discard { keep, with_local } => {
                if *with_local {
                    self.discard_local(machine);
                }
                self.machines[machine].discard(*keep);
                Outcome::Ok
            }
            DraftEffect::Prepare(draft) => {
                self.machines[machine].discard(None);
                match self.restore(machine, draft, draft.draft_digest()) {
                    failed @ Outcome::Failed(_) => failed,
                    prepared => self.unless_lost(prepared),
                }
            }
        }
    }

    /// Counts the other members that answer this machine.
    pub(super) fn ping(&self, machine: usize, urls: &[String]) -> Outcome {
        let is_near = |at: usize| !self.machines[at].cut_from_peers;
        let others = (0..self.machines.len())
            .filter(|at| *at != machine && is_near(*at) && is_near(machine));
        Outcome::Answering(
            others.filter(|at| self.machines[*at].running().is_some()).count().min(urls.len()),
        )
    }

    /// Whether etcd does not come up with a copy of the data: the data is damaged, or its log gives the
    /// member no vote.
    fn refuses_copies(&self, machine: usize, effect: &DataEffect) -> bool {
        let here = &self.machines[machine];
        let member = here.dir().member.as_ref().filter(|_| !here.has_damaged_log());
        here.refuses_salvage(effect) || member.is_some_and(|state| !state.is_voter())
    }

    pub(super) fn exchange(
        &mut self,
        process: u64,
        vote: Option<&Vote>,
        report: Option<Box<CheckReport>>,
    ) -> Outcome {
        let Some(index) = self.agent(process) else { return self.with_reports(Vec::new()) };
        if let Some(vote) = vote {
            let known = self.agents[index].vote;
            match self.bucket.put_vote(vote, known) {
                None => {
                    // another process wrote the vote, or an answer was lost, so the agent reads the version
                    // and writes again
                    let version = self.bucket.vote_version(vote.seat_id);
                    self.agents[index].vote = self.bucket.put_vote(vote, version);
                }
                version => self.agents[index].vote = version,
            }
            self.backups.reports.extend(report.map(|it| (vote.seat_id, *it)));
            let fence = self.options.pace.timers().fence.0;
            self.history.hear(self.agents[index].machine, self.now, fence);
        }
        if self.chance(self.options.rates.lost) {
            self.agents[index].vote = None;
            return Outcome::unavailable("the bucket's answer was lost");
        }
        let mut votes: Vec<Arc<Vote>> = self.bucket.votes().cloned().collect();
        for vote in &mut votes {
            if self.chance(self.options.rates.forged) {
                self.forge(Arc::make_mut(vote));
            }
        }
        self.with_reports(votes)
    }

    /// Turns a vote into one that no agent wrote (S21). Only the seat stays.
    fn forge(&mut self, vote: &mut Vote) {
        vote.health = *self.rng.choice(Health::ALL).unwrap_or(&Health::Unknown);
        vote.seq += self.rng.u64(0..3);
        vote.quarantined = self.rng.bool();
        if self.rng.u8(0..4) == 0 {
            vote.revision = self.rng.u64(..) >> self.rng.u32(1..64);
        }
        if self.rng.u8(0..4) == 0 {
            vote.inc = self.rng.u64(0..4);
        }
    }

    fn restore(&mut self, machine: usize, plan: &Plan, digest: Digest) -> Outcome {
        if self.machines[machine].disk_full {
            let text = "the snapshot does not fit".to_owned();
            return Outcome::Failed(Failure { kind: FailureKind::NoSpace, text });
        }
        let Some(object) = &plan.source.object else {
            return Outcome::bad("the plan names no snapshot");
        };
        let Some(content) = self.bucket.readable(self.machines[machine].dir(), &object.sha256)
        else {
            return Outcome::bad("the snapshot is damaged");
        };
        let state = MemberState::restored(&self.machines[machine].peer_url, plan, content);
        self.alarms.entry(state.cluster).or_insert_with(|| content.alarms.clone());
        if state.cluster != plan.cluster_id() {
            self.fail("S10: etcd derives another cluster id than the plan".to_owned());
        }
        self.machines[machine].dir_mut().restored.insert(digest.short(), state);
        self.machines[machine].restored_content(digest)
    }

    fn verify(&self, source: &RestoreSource) -> Outcome {
        let sound = source.object.as_ref().and_then(|object| self.bucket.sound(&object.sha256));
        if sound.is_some() { Outcome::Ok } else { Outcome::bad("the snapshot is damaged") }
    }

    fn save(
        &mut self,
        machine: usize,
        uid: &str,
        SaveRequest { reason, inc, chain, .. }: SaveRequest,
    ) -> Outcome {
        let regular = matches!(reason, SnapshotTrigger::Timer | SnapshotTrigger::Hand);
        let doubted = regular && self.chance(self.options.rates.doubted);
        let doubt = doubted.then_some(Doubt::Shrunk);
        if doubted {
            self.history.count("doubtful");
        }
        let here = &self.machines[machine];
        let Some((_, state)) = here.running().filter(|_| here.login_refused.is_none()) else {
            return Outcome::unavailable("etcd does not answer");
        };
        let state = state.clone();
        self.publish(machine, uid, &state, (reason, inc, chain), doubt)
    }

    /// Takes a snapshot of a copy of the stopped member's data, with its whole log applied.
    fn salvage(&mut self, machine: usize, uid: &str, inc: u64, is_local: bool) -> Outcome {
        let Some(mut state) = self.machines[machine].to_salvage(inc).cloned() else {
            return Outcome::unavailable("there is no member to salvage");
        };
        let known = state.revision();
        let doubt = (state.commit < state.log.len()).then_some(Doubt::Uncommitted);
        state.commit = state.log.len();
        let saved = match is_local {
            true => self.keep_local(machine, &state, state.manifest(uid, inc, doubt)),
            false => {
                self.publish(machine, uid, &state, (SnapshotTrigger::Salvage, inc, None), doubt)
            }
        };
        if let (Outcome::Saved(manifest), Some(_)) = (&saved, doubt) {
            self.history.count("the end of a log");
            self.history.known.insert(manifest.sha256, known);
        }
        saved
    }

    pub(super) fn save_diverged(
        &mut self,
        machine: usize,
        uid: &str,
        inc: u64,
        cluster_id: ClusterId,
    ) -> Outcome {
        let here = &self.machines[machine];
        let Some(state) = here
            .dir()
            .member
            .as_ref()
            .or_else(|| here.dir().used_database())
            .filter(|_| here.etcd.is_none())
        else {
            return Outcome::unavailable("there is no stopped member to save");
        };
        let (manifest, content) = state.saved_as_diverged(uid, inc, cluster_id);
        self.branches.save(&here.name, state);
        self.saved(&manifest);
        self.bucket.put_snapshot(self.now, &manifest, content);
        self.unless_lost(Outcome::Saved(manifest))
    }

    fn publish(
        &mut self,
        machine: usize,
        uid: &str,
        state: &MemberState,
        (reason, inc, chain): (SnapshotTrigger, u64, Option<String>),
        doubt: Option<Doubt>,
    ) -> Outcome {
        if self.branches.of(state).is_some() {
            self.check_followed(machine, "backs up");
        }
        let alarms = self.alarms_of(state.cluster);
        let taken_by = self.seat_of(machine);
        let mut manifest = Manifest { taken_by, reason, ..state.manifest(uid, inc, doubt) };
        self.bucket.distinguish(&mut manifest);
        self.extend_chain(machine, chain, &mut manifest);
        self.saved(&manifest);
        self.bucket.put_snapshot(self.now, &manifest, state.content(alarms));
        Outcome::Saved(manifest)
    }

    // ------------------------------------------------------------ etcd

    pub(super) fn call_etcd(
        &mut self,
        process: u64,
        machine: usize,
        effect: &EtcdEffect,
    ) -> Deferred {
        let asks = self.is_linearizable(machine) && self.machines[machine].login_refused.is_none();
        let leader = self.live_leader(machine).filter(|_| asks);
        let state = leader.and_then(|at| Some((at, self.machines[at].running()?.1)));
        let Some((leader, state)) = state else {
            return Deferred::Ready(Outcome::unavailable("etcd has no leader"));
        };
        let (cluster, term, mut peers) = (state.cluster, state.term, state.peers().to_vec());
        let before = peers.clone();
        let is_in_sync = |id: MemberId| self.in_sync(leader, id);
        let then = match effect {
            EtcdEffect::ListMembers => {
                let listed = peers.iter().map(|peer| self.listed(peer)).collect();
                return Deferred::Ready(Outcome::Members(listed));
            }
            EtcdEffect::CommitEmptyEntry => {
                let index = self.propose(leader, Entry::Blank);
                return Deferred::Proposed { cluster, index, term, then: Outcome::Ok };
            }
            EtcdEffect::Disarm { .. } => {
                return Deferred::Ready(self.disarm(machine, effect));
            }
            _ => match etcd::reconfigure(&mut peers, effect, self.now, is_in_sync) {
                ControlFlow::Continue(then) => then,
                ControlFlow::Break(outcome) => return Deferred::Ready(outcome),
            },
        };
        // Agents count healthy members by votes. Where votes may be false, only etcd's own check protects the
        // quorum; elsewhere it is left out, to test the agents'.
        if let EtcdEffect::RemoveMember(id) = effect
            && self.options.rates.forged > 0
            && self.reaches(leader, *id)
            && !self.keeps_quorum(leader, &peers)
        {
            return Deferred::Ready(Outcome::unavailable("unhealthy cluster"));
        }
        if let Some(version) = self.strict_version().filter(|_| peers.len() > before.len())
            && !etcd::accepts_new_member(version, &before, |id| self.reaches(machine, id))
        {
            self.history.count("learner refused");
            return Deferred::Ready(Outcome::unavailable("unhealthy cluster"));
        }
        self.check_membership(process, leader, &before, &peers);
        // A repeated removal adds no entry. With one member left, that entry would stand for `--force-new-cluster`.
        if peers == before && peers.len() == 1 {
            return Deferred::Ready(then);
        }
        match self.propose_members(leader, peers) {
            Some(index) => Deferred::Proposed { cluster, index, term, then },
            None => Deferred::Ready(Outcome::unavailable("a change of members is on its way")),
        }
    }

    /// The version of etcd whose check of new members this seed has. The others run with
    /// `--strict-reconfig-check=false`, which leaves the quorum to the agents' checks.
    pub(super) const fn strict_version(&self) -> Option<EtcdVersion> {
        match self.options.seed % 7 {
            1 | 6 => Some(EtcdVersion(3, 5, 16)),
            0 => Some(EtcdVersion(3, 5, 30)),
            _ => None,
        }
    }

    pub(super) fn listed(&self, peer: &Peer) -> ListedMember {
        let Peer { id, peer_url, learner } = peer.clone();
        ListedMember { id, peer_url, learner, started: self.history.started.contains(&id) }
    }

    fn in_sync(&self, leader: usize, id: MemberId) -> bool {
        let Some((EtcdProcess { role: Role::Leader(acked), .. }, state)) =
            self.machines[leader].running()
        else {
            return false;
        };
        acked.get(&id).is_some_and(|matched| matched * 10 >= state.log.len() * 9)
    }
}
