//! Checks the invariants of the cluster record and of commits: S4, S7 to S9, S11 to S15, S17, S19 and S24.
//! The others are in [`service`](super::service) and [`membership`](super::membership).
//!
//! The checks use the real state of machines, disks and logs, never the coordinator's own rules. S21 and S23
//! have no check of their own: forged votes and late or repeated writes are faults, under which all other
//! invariants have to hold.

use super::{Sim, lineage::may_be_restored};
use crate::{
    simulate::history::Decision,
    world::etcd::{Entry, MemberState, voters},
};
use protocol::{
    cluster::{ClusterId, Digest, MemberId, SeatId, quorum},
    divergence::DIVERGED,
    manifest::Manifest,
    observation::{AttemptId, ContentCheck, LogSummary},
    registry::{
        Approval, ApprovalReason, Change, ClusterRecord, Evidence, Fence, Phase, RecordChange,
        Records, Stage, WaitingFor,
    },
};
use std::collections::BTreeSet;

impl Sim {
    /// Checks what a write has changed.
    pub(super) fn changed(&mut self, change: &Change, before: &Records, after: &Records) {
        match (&*change.record, &before.ctrl, &after.ctrl) {
            (RecordChange::Ctrl { before: read, .. }, Some(old), Some(new)) => {
                self.check_token(change.name, read.as_ref(), old);
                self.check_ctrl(change, old, new, after);
            }
            (RecordChange::Ctrl { .. }, _, _) => self.say("", "the cluster is founded"),
            (RecordChange::Seat { seat_id, after: wished, .. }, _, _) => {
                let (old, new) = (before.seat(*seat_id), after.seat(*seat_id));
                if let Some(report) = &new.restore
                    && let Some(check) = report.started.and_then(|started| started.check)
                {
                    self.history.reports.insert((report.plan, *seat_id), check);
                }
                if let Some(report) = &new.restore
                    && report.started.is_some_and(|started| started.check.is_none())
                {
                    self.history.refused.insert(report.plan);
                }
                if let Some(report) = &new.restore
                    && let Some(content) = report.content
                {
                    self.history.contents.insert((report.plan, *seat_id), content);
                }
                self.check_slot(change.name, old, new, wished, after);
            }
            // this row only names the agent that saves snapshots
            (RecordChange::Save { .. }, _, _) => {}
        }
    }

    // ------------------------------------------------------------ the cluster record

    /// S9: no write of a leader is applied after another one took the lease.
    fn check_token(&mut self, name: &str, read: Option<&ClusterRecord>, old: &ClusterRecord) {
        let epoch = |ctrl: &ClusterRecord| ctrl.lease.as_ref().map_or(0, |lease| lease.epoch);
        let leads = !matches!(
            name,
            "acquire"
                | "operator"
                | "early replacement"
                | "draft"
                | "local salvage"
                | "pace"
                | "genesis"
                | "repair"
                | "add seat"
                | "hand over"
        );
        if leads && read.is_some_and(|read| epoch(read) != epoch(old)) {
            self.fail(format!(
                "S9: the write `{name}` was applied after its leader's epoch had ended"
            ));
        }
    }

    fn check_ctrl(
        &mut self,
        change: &Change,
        old: &ClusterRecord,
        new: &ClusterRecord,
        records: &Records,
    ) {
        let name = change.name;
        let epoch = |ctrl: &ClusterRecord| ctrl.lease.as_ref().map_or(0, |lease| lease.epoch);
        if !matches!(name, "renew") {
            let text = format!(
                "{name}: inc {} attempt {} epoch {} {}",
                new.inc,
                new.attempt,
                epoch(new),
                new.phase.name()
            );
            self.say("ctrl", &text);
        }
        if name == "repair" {
            self.history.decisions.extend(new.aborted.map(|over| (over, Decision::Aborted)));
            return self.check_repair(new);
        }
        if epoch(new) < epoch(old) || (name == "acquire" && epoch(new) != epoch(old) + 1) {
            self.fail("S9: the epoch fell, or did not rise by one with a new lease".to_owned());
        }
        if new.inc < old.inc || new.inc > old.inc + 1 || new.attempt < old.attempt {
            self.fail(
                "S11: the incarnation or the attempt fell, or an incarnation was skipped"
                    .to_owned(),
            );
        }
        if new.attempt > old.attempt {
            self.history.opened_at = self.now;
            self.history.count("attempt");
            if old.paused.is_some() {
                self.fail("S19: an attempt began while the agents were paused".to_owned());
            }
        }
        if old.paused.is_some() && new.op.is_some() && old.op.is_none() {
            self.fail("S19: a replacement began while the agents were paused".to_owned());
        }
        self.check_operation(old, new);
        if new.pace != old.pace {
            self.history.count(new.pace.name());
        }
        if new.inc > old.inc {
            self.decided(old, Decision::Committed);
            self.check_commit(old, new, records);
        } else if new.source != old.source {
            self.check_fallback(old, new);
        } else if new.aborted != old.aborted {
            self.history.count("abort");
            self.decided(old, Decision::Aborted);
        }
        if let Some(cluster) = new.cluster_id {
            self.history.clusters.entry(new.inc).or_default().insert(cluster);
        }
        let adopted = new.inc == 1 && new.phase == Phase::Idle;
        if (new.phase == Phase::Open && old.phase != Phase::Open) || adopted {
            self.history.opened.insert(new.inc);
        }
        if new.phase == Phase::Open && !matches!(old.phase, Phase::Open | Phase::Aborted) {
            self.check_open(old, new);
        }
        if new.inc > 1 && new.phase == Phase::Idle && old.phase == Phase::Healing {
            self.history.count("healed");
        }
    }

    /// S4: an attempt has one outcome, and an incarnation ends once.
    fn decided(&mut self, ctrl: &ClusterRecord, decision: Decision) {
        let of = AttemptId { inc: ctrl.inc, attempt: ctrl.attempt };
        let before = self.history.decisions.insert(of, decision);
        let put_back = self.put_back_at > 0 && of.attempt >= self.history.attempts_from;
        // after a backup was restored, agents without memory may repeat an attempt; agents that remember it
        // take no part
        if before.is_some_and(|before| before == Decision::Committed || !put_back) {
            self.fail(format!("S4: attempt {} was decided twice", ctrl.attempt));
        }
        let committed = |(of, made): (&AttemptId, &Decision)| {
            of.inc == ctrl.inc && *made == Decision::Committed
        };
        if self.history.decisions.iter().filter(|(of, made)| committed((of, made))).count() > 1 {
            self.fail(format!("S4: incarnation {} was ended twice", ctrl.inc));
        }
    }

    /// S17: no replacement begins while another one may change the voters or start a learner. One that waits for
    /// etcd to accept its learner gives way to the removal of a voter.
    fn check_operation(&mut self, old: &ClusterRecord, new: &ClusterRecord) {
        let (Some(was), Some(is)) = (&old.op, &new.op) else {
            if old.op.is_some() && new.op.is_none() && new.inc == old.inc {
                self.history.count("replaced");
            }
            return;
        };
        let gives_way = was.stage == Stage::Removed && old.intent.is_none() && is.removed.is_some();
        if was.seat_id != is.seat_id && !gives_way {
            self.fail("S17: a replacement began while another one was under way".to_owned());
        }
    }

    /// The members of incarnation `inc` whose data still exists, with their machines.
    pub(super) fn members_of(&self, inc: u64) -> Vec<(usize, &MemberState)> {
        let of_it = |state: &&MemberState| self.history.incarnation(state.cluster) == Some(inc);
        let all = self.machines.iter().enumerate();
        all.filter(|(_, machine)| !machine.terminated)
            .filter_map(|(at, machine)| Some((at, machine.dir().member.as_ref()?)))
            .filter(|(_, state)| of_it(state) && self.branches.of(state).is_none())
            .collect()
    }

    /// The fences of this attempt, by the member that they stand for (S5).
    fn fences(ctrl: &ClusterRecord, records: &Records) -> Vec<(MemberId, Fence)> {
        let planned = ctrl.members.iter().chain(ctrl.intent.iter().flatten());
        let meant: Vec<_> = planned.copied().collect();
        let mut all = Vec::new();
        for (seat_id, record) in &records.seats {
            let Some(fence) = record.fence.as_ref() else { continue };
            if fence.inc != ctrl.inc || fence.attempt != ctrl.attempt {
                continue;
            }
            let ran =
                record.ran.as_ref().filter(|ran| ran.inc == ctrl.inc).map(|ran| ran.member_id);
            let here =
                meant.iter().filter(|member| member.seat_id == *seat_id).map(|member| member.id);
            let ids: Vec<MemberId> = ran.map_or_else(|| here.collect(), |ran| vec![ran]);
            all.extend(ids.into_iter().map(|id| (id, fence.clone())));
        }
        all
    }

    fn check_commit(&mut self, old: &ClusterRecord, new: &ClusterRecord, records: &Records) {
        if old.inc == 0 {
            return; // a new cluster: nothing ran before
        }
        self.history.count("commit");
        let fences = Self::fences(old, records);
        let fenced: BTreeSet<MemberId> = fences.iter().map(|(id, _)| *id).collect();
        // a fence for lost data may show the log of an earlier one
        let own = |fence: &&Fence| fence.kind == Evidence::Consent;
        let shown = |fence: &Fence| {
            Some(fence).filter(own).and_then(|fence| fence.log.as_ref()).map(|log| log.last_index)
        };
        let logs = fences.iter().map(|(id, fence)| (*id, shown(fence))).collect();
        self.history.fenced.insert(old.inc, logs);
        self.check_blocking(old, &fences, &fenced);
        self.check_recoverable(old, &fences, records);
        self.check_survivors(old, new, &fences, records);
        self.check_source(old, new, records);
        if old.opened {
            let survivors = fences.iter().filter(|(_, fence)| shown(fence).is_some());
            self.history.survivors =
                survivors.map(|(id, fence)| (fence.instance.clone(), *id)).collect();
        } else if old.named_source().is_none() {
            self.check_fallback(old, new);
        }
        self.check_old_quorum();
        self.drop_unrecorded_branch();
        let Some(cluster) = old.cluster_id.filter(|id| !self.names_former_members(old, *id)) else {
            return;
        };
        let committed =
            self.history.by_cluster.get(&cluster).map_or(0, |history| history.committed.len());
        for index in 1..=committed {
            self.check_covered(cluster, index);
        }
    }

    /// Whether the record names members that were replaced since. That happens if a backup of the lock table
    /// was restored, and repaired while no quorum answered. Then only the fence markers of their
    /// machines keep the present members from running.
    fn names_former_members(&self, ctrl: &ClusterRecord, cluster: ClusterId) -> bool {
        let committed =
            self.history.by_cluster.get(&cluster).map_or(&[][..], |history| &history.committed);
        let present = committed.iter().rev().find_map(|(_, entry)| match entry {
            Entry::Members(peers) => Some(voters(peers)),
            Entry::Blank | Entry::Put(_) => None,
        });
        let named = |id: &MemberId| ctrl.members.iter().any(|member| member.id == *id);
        self.put_back_at > 0 && present.is_some_and(|present| !present.iter().all(named))
    }

    /// S7: the fences block every configuration that may be active: recorded, intended, or shown by a fenced
    /// log and not over. What is over follows from what was really committed, and from who could be elected.
    fn check_blocking(
        &mut self,
        old: &ClusterRecord,
        fences: &[(MemberId, Fence)],
        fenced: &BTreeSet<MemberId>,
    ) {
        let ids = |members: &[protocol::cluster::Member]| {
            members.iter().map(|member| member.id).collect::<Vec<_>>()
        };
        let mut configs = vec![ids(&old.members)];
        configs.extend(old.intent.iter().map(|intent| ids(intent)));
        let logs: Vec<MemberState> = self
            .members_of(old.inc)
            .into_iter()
            .filter(|(_, state)| {
                fences.iter().any(|(id, fence)| *id == state.id && fence.log.is_some())
            })
            .map(|(_, state)| state.clone())
            .collect();
        let may_run = |id: &MemberId| !fenced.contains(id);
        for log in &logs {
            let shown = log.summary();
            for (config, place) in shown.configs.iter().zip(&shown.config_indexes) {
                if self.is_over(log, config, *place, may_run) {
                    self.history.count("a configuration that is over");
                } else {
                    configs.push(config.clone());
                }
            }
        }
        for config in configs {
            let free = config.iter().filter(|id| may_run(id)).count();
            if !config.is_empty() && free >= quorum(config.len()) {
                self.fail(format!(
                    "S7: committed although {free} of {} voters were not fenced, which is a quorum",
                    config.len()
                ));
            }
        }
    }

    /// S8: a guarded attempt commits only if the fenced members with data could not elect a leader among
    /// themselves.
    fn check_recoverable(
        &mut self,
        old: &ClusterRecord,
        fences: &[(MemberId, Fence)],
        records: &Records,
    ) {
        if !old.is_guarded() {
            self.history.count("rollback or unopened");
            return;
        }
        let attested = |id: &MemberId| {
            records.seats.iter().any(|(_, record)| {
                let ran = record.ran.as_ref().filter(|ran| ran.member_id == *id);
                let attest = record.attest.as_ref().filter(|attest| attest.inc == old.inc);
                ran.zip(attest).is_some_and(|(ran, attest)| ran.instance == attest.instance)
            })
        };
        let intact: BTreeSet<MemberId> = fences
            .iter()
            .filter(|(id, fence)| {
                fence.kind == Evidence::Consent && fence.log.is_some() && !attested(id)
            })
            .map(|(id, _)| *id)
            .filter(|id| !crate::world::is_removed(old, *id))
            .collect();
        let theirs = fences.iter().filter(|(id, _)| intact.contains(id));
        let over = |id: &MemberId, log: &LogSummary| {
            let place = log.index_of_config(&log.in_force);
            self.log_of(old.inc, *id).zip(place).is_some_and(|(state, place)| {
                self.is_over(state, &log.in_force, place, |id| intact.contains(id))
            })
        };
        let logs = theirs.filter_map(|(id, fence)| Some((id, fence.log.as_ref()?)));
        let is_put_back = |voters: &[MemberId]| {
            logs.clone().filter(|(id, _)| voters.contains(id)).any(|(id, log)| {
                self.log_of(old.inc, *id).is_some_and(|it| (it.log.len() as u64) < log.last_index)
            })
        };
        let found = logs.clone().any(|(id, log)| {
            let config = &log.in_force;
            let here = config.iter().filter(|id| intact.contains(id)).count();
            // if data has disappeared or was put back since its fence, the agents know only what that showed
            let elected = self.log_of(old.inc, *id).filter(|_| !is_put_back(config)).map_or_else(
                || elects(*id, log, fences.iter().filter(|(id, _)| intact.contains(id))),
                |state| self.could_lead(state, config, |id| intact.contains(id)),
            );
            here >= quorum(config.len()) && elected && !over(id, log)
        });
        if found {
            self.fail(
                "S8: a cluster was restored although a plain restart was possible".to_owned(),
            );
        }
    }

    /// Whether two snapshots have the same content. One log may have an entry more that writes nothing.
    fn is_same(&self, one: &Digest, other: &Digest) -> bool {
        let content = |of: &Digest| self.bucket.contents.get(of).map(|it| (it.sum, it.keys.len()));
        one == other || content(one).is_some_and(|it| content(other) == Some(it))
    }

    /// S13: every committed entry in a fenced voter's log is in the source, even if the member did not know
    /// it to be committed. Of a learner's log, only what it knew to be committed counts. Excepted is a log
    /// whose machine was silent for all of T_fence, or whose seat an operator's approval names.
    fn check_survivors(
        &mut self,
        old: &ClusterRecord,
        new: &ClusterRecord,
        fences: &[(MemberId, Fence)],
        records: &Records,
    ) {
        let object = new.source.as_ref().and_then(|source| source.object.as_ref());
        let same = |m: &&Manifest| object.is_some_and(|pin| self.is_same(&pin.sha256, &m.sha256));
        let taken = self.history.manifests.iter().map(|(_, manifest)| manifest).filter(same);
        // the same content may have been saved twice, with entries in between that write nothing
        let applied = taken.filter(|m| m.inc == old.inc).map(|m| m.applied).max().unwrap_or(0);
        let waited =
            self.now.saturating_sub(self.history.opened_at) >= self.options.pace.timers().fence.0;
        let is_approved_without = |seat_id| {
            let parked = WaitingFor::Approval(ApprovalReason::Salvage);
            old.approved.contains(&Approval { attempt: old.attempt, parked, about: Some(seat_id) })
        };
        let named = old.request.as_ref().is_some_and(|request| request.source.is_some());
        let keys = object.and_then(|pin| self.bucket.contents.get(&pin.sha256));
        let is_lost = |state: &MemberState, at: usize| {
            let Some(Entry::Put(number)) = state.log.entry(at) else { return false };
            let committed = self.history.is_committed(state.cluster, at, state.log.term(at));
            committed && keys.is_some_and(|content| !content.keys.contains(number))
        };
        let held = |id: &MemberId, fence: &Fence| {
            let at = self.machines.iter().position(|m| m.instance == fence.instance)?;
            let machine = self.machines.get(at).filter(|_| !self.is_set_aside(at, old))?;
            let left = fence.database.map(|last| last.index);
            let log = fence.log.as_ref().filter(|_| fence.kind == Evidence::Consent);
            let known = log.map(|log| log.commit).or(left)?;
            let attested = records.seats.iter().any(|(_, record)| {
                let attest = record.attest.as_ref().filter(|attest| attest.inc == old.inc);
                attest.is_some_and(|attest| attest.instance == fence.instance)
            });
            // of a member with a damaged log only the database counts
            let held = machine.dir().used_database().or_else(|| machine.dir().member.as_ref());
            // another volume may be mounted by now
            let voter = held.filter(|state| {
                state.id == *id && state.is_voter() && self.branches.of(state).is_none()
            });
            let lost = voter
                .and_then(|state| (1..=state.log.len()).find(|at| is_lost(state, *at)))
                .map(|at| (machine.instance.clone(), at));
            let (seat_id, record) =
                records.seats.iter().find(|(_, record)| record.fence.as_ref() == Some(fence))?;
            let timers = self.options.pace.timers();
            let given_up = is_approved_without(*seat_id)
                || if log.is_some() {
                    waited && self.history.was_silent(at, self.now, &timers)
                } else {
                    // a left database is saved only if that is possible
                    let salvage = record.salvage.as_ref().filter(|it| it.attempt == old.attempt);
                    waited || salvage.is_some_and(|it| it.manifest.is_none())
                };
            (machine.on && !machine.frozen && !attested && !given_up).then_some((known, lost))
        };
        let held: Vec<_> = fences.iter().filter_map(|(id, fence)| held(id, fence)).collect();
        let known = held.iter().map(|(commit, _)| *commit).max().unwrap_or(0);
        let excused = !old.opened || named;
        if let Some((machine, at)) = held.into_iter().find_map(|(_, lost)| lost)
            && !excused
        {
            self.fail(format!(
                "S13: the source lacks committed entry {at}, which is in the log of {machine}"
            ));
        }
        if known > applied && !excused {
            let taken = self.history.manifests.iter().rev().take(4);
            let taken: Vec<_> = taken.map(|(at, m)| (at, m.revision, m.applied)).collect();
            let text = format!(
                "a fenced member has committed entries up to {known}, the source up to {applied}; \
                 newest snapshots (time, revision, entry): {taken:?}"
            );
            self.fail(format!("S13: {text}"));
        }
    }

    /// S12: the source reaches as far as every snapshot from before the attempt, and every salvage for it.
    /// S15: it is of this incarnation. S13: it has every acknowledged write up to its revision.
    fn check_source(&mut self, old: &ClusterRecord, new: &ClusterRecord, records: &Records) {
        let Some(source) = &new.source else { return };
        let named = old.request.as_ref().is_some_and(|request| request.source.is_some());
        let of_it = |manifest: &Manifest| {
            manifest.inc == old.inc && Some(manifest.cluster_id) == old.cluster_id
        };
        let sound = |manifest: &Manifest| self.bucket.sound(&manifest.sha256).is_some();
        let salvaged = |key: &String| {
            let mut salvages =
                records.seats.iter().filter_map(|(_, record)| record.salvage.as_ref());
            salvages.any(|s| s.attempt == old.attempt && s.manifest.as_ref() == Some(key))
        };
        let best = self
            .history
            .manifests
            .iter()
            .filter(|(at, manifest)| {
                *at + 60_000 < self.history.opened_at || salvaged(&manifest.key())
            })
            .map(|(_, manifest)| manifest)
            .filter(|manifest| {
                of_it(manifest) && sound(manifest) && manifest.etcd_version != DIVERGED
            })
            .filter(|manifest| may_be_restored(manifest, &old.adopted))
            .filter(|manifest| !self.history.spoilt.contains(&manifest.sha256))
            .map(Manifest::last_entry)
            .max();
        let object = source.object.as_ref();
        let is_chosen = |manifest: &&Manifest| {
            object.is_some_and(|pin| self.is_same(&pin.sha256, &manifest.sha256))
        };
        let all = self.history.manifests.iter().map(|(_, manifest)| manifest);
        let chosen = all.filter(is_chosen).map(Manifest::last_entry).max();
        if old.opened && !named && best.is_some() && chosen < best {
            self.fail(format!(
                "S12: a snapshot up to {best:?} was passed over for one up to {chosen:?}"
            ));
        }
        let Some(object) = object else { return };
        let inc = self.approved_lineage(old, source).unwrap_or_else(|| self.lineage_of(old));
        let all = self.history.manifests.iter();
        let mut it = all.map(|(_, m)| m).filter(|m| m.sha256 == object.sha256 && m.inc == inc);
        let trusted = it.clone().any(|manifest| may_be_restored(manifest, &old.adopted));
        let mine = it.next().is_some();
        // `restore --new-cluster` stores its snapshot under incarnation 0
        if mine && !trusted && inc > 0 {
            self.fail("S12: a doubtful snapshot is restored without an operator".to_owned());
        }
        let again = old.source.as_ref().is_some_and(|old| old.object.as_ref() == Some(object));
        if !mine && !again {
            self.fail("S15: the source is of another incarnation".to_owned());
        }
        let history = old.cluster_id.and_then(|id| self.history.by_cluster.get(&id));
        let keys = self.bucket.contents.get(&object.sha256).map(|content| &content.keys);
        if let (Some(history), Some(keys), true) =
            (history, keys, mine && !self.is_diverged_snapshot(&object.sha256))
        {
            // a salvaged log may end with entries that were never committed, so only the part below counts
            let known = self.history.known.get(&object.sha256).copied().unwrap_or(source.revision);
            let missing = history
                .acked
                .iter()
                .find(|(revision, number)| *revision <= known && !keys.contains(number));
            if let Some((revision, _)) = missing {
                self.fail(format!(
                    "S13: the source lacks a write that was acknowledged at revision {revision}"
                ));
            }
        }
    }

    /// S14: a quorum reported the same content before clients are let in. S24: the first revision that they
    /// see is above all that clients saw before.
    fn check_open(&mut self, old: &ClusterRecord, new: &ClusterRecord) {
        if new.inc > 1 {
            self.history.count("restored");
        }
        let Some(source) = new.source.as_ref().filter(|source| source.object.is_some()) else {
            return;
        };
        let agreed = source.revision + source.bump;
        let before = self.history.shown.range(..new.inc).map(|(_, shown)| *shown).max();
        if before.is_some_and(|before| before >= agreed) {
            self.fail(format!("S24: revision {agreed} is not above all that clients saw before"));
        }
        if old.phase == Phase::Restoring {
            return self.check_open_unstarted(new);
        }
        // a seat with a new owner reports again, and the comparison used the earlier report
        let pinned = new.plan.as_ref().map(|pin| pin.sha256);
        let of_plan = |((plan, _), _): &(&(Digest, SeatId), &ContentCheck)| Some(*plan) == pinned;
        let checks: Vec<ContentCheck> = self
            .history
            .reports
            .iter()
            .filter(of_plan)
            .map(|(_, check)| *check)
            .filter(|check| check.revision == agreed)
            .collect();
        let kinds: BTreeSet<_> = checks.iter().collect();
        if kinds.len() <= 1 && checks.len() < quorum(new.members.len()) && self.agree_offline(new) {
            return self.history.count("compared offline");
        }
        if kinds.len() != 1 || checks.len() < quorum(new.members.len()) {
            self.fail(format!(
                "S14: opened with {} different contents in {} reports",
                kinds.len(),
                checks.len()
            ));
        }
    }
}

/// Whether enough fenced members would elect `id`: their logs end no later than its `log`, and they count it
/// as a member.
fn elects<'a>(
    id: MemberId,
    log: &LogSummary,
    fences: impl Iterator<Item = &'a (MemberId, Fence)>,
) -> bool {
    let last = |log: &LogSummary| (log.last_term, log.last_index);
    let votes = fences.filter(|(voter, fence)| {
        let shown = fence.log.as_ref().filter(|_| log.in_force.contains(voter));
        shown.is_some_and(|shown| last(shown) <= last(log) && shown.in_force.contains(&id))
    });
    votes.count() >= quorum(log.in_force.len())
}
