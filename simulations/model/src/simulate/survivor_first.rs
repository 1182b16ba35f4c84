//! Local salvages, the faults that strike their machines, and S33 (`docs/protocol/survivor-first.md`).

use super::{
    Sim,
    faults::FollowUp,
    lineage::may_be_restored,
    planned::{Fault, Planned},
};
use crate::world::etcd::MemberState;
use protocol::{
    cluster::Digest,
    manifest::{Manifest, SnapshotTrigger},
    registry::{Approval, ClusterRecord, Phase, Records, RestoreSource},
    turn::Outcome,
};
use std::collections::BTreeMap;

/// The first three lose no data.
const STRIKES: [Fault; 9] = [
    Fault::AgentKilled,
    Fault::PowerCut,
    Fault::CutFromStores,
    Fault::DiskFull,
    Fault::Unmounted,
    Fault::VolumeMoved,
    Fault::Destroyed,
    Fault::Wiped,
    Fault::Wiped,
];

/// The salvages that a commit has used before their upload was on record.
pub(super) type LocalSalvages = BTreeMap<Digest, Manifest>;

/// The revision that each approved question proposed. The record keeps only the latest question.
pub(super) type Answers = BTreeMap<Approval, u64>;

fn answer(ctrl: &ClusterRecord) -> Option<(Approval, u64)> {
    let answered = ctrl.asked.as_ref().filter(|it| ctrl.approved.contains(&it.approval))?;
    Some((answered.approval, answered.proposal?.revision))
}

impl Sim {
    /// Whether an operator has answered a question that proposed no better source.
    fn is_approved(&self, old: &ClusterRecord, source: &RestoreSource) -> bool {
        let earlier = old.approved.iter().filter_map(|it| self.answers.get(it).copied());
        answer(old).map(|(_, it)| it).into_iter().chain(earlier).any(|it| it <= source.revision)
    }

    /// Every other time a fault follows, because random ones seldom come before the upload.
    pub(super) fn keep_local(
        &mut self,
        machine: usize,
        state: &MemberState,
        manifest: Manifest,
    ) -> Outcome {
        self.check_followed(machine, "backs up");
        let mut manifest = Manifest {
            taken_by: self.seat_of(machine),
            reason: SnapshotTrigger::Salvage,
            ..manifest
        };
        let content = state.content(self.alarms_of(state.cluster));
        self.bucket.keep_local(self.machines[machine].dir_mut(), &mut manifest, state, content);
        self.saved(&manifest);
        self.unsent.insert(manifest.sha256);
        if self.chance(500) {
            let kinds = if self.seed.has_only_outages() { 3 } else { STRIKES.len() };
            let (fault, after) = (
                STRIKES[self.rng.usize(..kinds)],
                self.rng.u64(..self.options.timers().confirm.0 * 2),
            );
            let planned = Planned {
                at: self.now + after,
                fault,
                pick: self.rng.u64(..1000),
                duration: self.rng.u64(1..30_000),
            };
            self.follow_up(after, FollowUp::Strike(machine, planned));
        }
        Outcome::Saved(manifest)
    }

    /// Half of the tries fail, which stands for a slow link.
    pub(super) fn upload_local(&mut self, machine: usize, manifest: &Manifest) -> Outcome {
        if self.chance(500) {
            return Outcome::unavailable("the upload broke off");
        }
        let outcome = self.bucket.upload(self.now, self.machines[machine].dir(), manifest);
        if outcome == Outcome::Ok {
            self.unsent.remove(&manifest.sha256);
        }
        // A listing shows it only from now on.
        let entries = self.history.manifests.iter_mut().filter(|it| it.1 == *manifest);
        entries.for_each(|it| it.0 = self.now);
        self.unless_lost(outcome)
    }

    pub(super) fn discard_local(&mut self, machine: usize) {
        let unsent = self.records().ctrl.as_ref().and_then(|it| self.unsent_source(it));
        if unsent.is_some_and(|it| self.machines[machine].dir().has_local(&it)) {
            self.fail(
                "S33: a source is deleted before the bucket has it or a later snapshot".into(),
            );
        }
        self.machines[machine].dir_mut().discard_local();
    }

    pub(super) fn keep_only(&mut self, machine: usize, sha256: &Digest) {
        let recorded = self.records().ctrl.as_ref().and_then(|it| Some(it.local_salvage()?.sha256));
        if recorded.is_some_and(|it| it != *sha256 && self.machines[machine].dir().has_local(&it)) {
            self.fail("S33: a restore deletes the local salvage on record".into());
        }
        self.machines[machine].dir_mut().keep_only(sha256);
    }

    pub(super) fn local_source(&self, ctrl: &ClusterRecord) -> Option<&Manifest> {
        self.local.get(&ctrl.source.as_ref()?.object.as_ref()?.sha256)
    }

    /// An operator's last resort if a local source is lost: the leader proposes no doubtful snapshot of the predecessor.
    pub(super) fn copy_doubtful_predecessor(&mut self, ctrl: &ClusterRecord) -> Option<Manifest> {
        let inc = self.local_source(ctrl).filter(|_| ctrl.opened)?.inc;
        let stored = self.bucket.manifests(inc, self.now, &[]).into_iter();
        let doubtful =
            stored.filter(|it| it.doubt.is_some() && self.bucket.sound(&it.sha256).is_some());
        let newest = doubtful.max_by_key(|it| it.revision)?;
        let copy = self.bucket.copy_snapshot(self.now, newest, ctrl);
        self.saved(&copy);
        Some(copy)
    }

    /// Whether any incarnation since that of this salvage has stored a snapshot that is not doubtful.
    fn is_superseded(&self, local: &Manifest) -> bool {
        let adopted = Vec::from_iter(self.records().ctrl.iter().flat_map(|it| it.adopted.clone()));
        self.history.manifests.iter().any(|(_, it)| {
            it.inc > local.inc
                && may_be_restored(it, &adopted)
                && self.bucket.manifest(&it.key()).is_some()
        })
    }

    fn unsent_source(&self, ctrl: &ClusterRecord) -> Option<Digest> {
        let local = self.local_source(ctrl).filter(|it| !self.is_superseded(it))?;
        self.bucket.manifest(&local.key()).is_none().then_some(local.sha256)
    }

    /// S15's exception: the incarnation of a local source that is still on record, if an operator goes back to it.
    pub(super) fn approved_lineage(
        &self,
        old: &ClusterRecord,
        source: &RestoreSource,
    ) -> Option<u64> {
        let inc = self.local_source(old).filter(|_| old.resume != Some(Phase::Idle))?.inc;
        (Manifest::inc_of(&source.object.as_ref()?.key) == Some(inc)
            && self.is_approved(old, source))
        .then_some(inc)
    }

    /// S33, for a write that was applied to `before`.
    pub(super) fn check_survivor_first(&mut self, before: &Records, after: &Records) {
        let Some((old, new)) = before.ctrl.as_ref().zip(after.ctrl.as_ref()) else { return };
        self.answers.extend(answer(old));
        if old.phase != Phase::Idle && new.phase == Phase::Idle && self.unsent_source(new).is_some()
        {
            self.fail("S33: the predecessor's snapshots may be pruned before the upload".into());
        }
        let Some(source) = new.source.as_ref().filter(|_| new.inc > old.inc) else { return };
        let is_source =
            |it: &&Manifest| source.object.as_ref().is_some_and(|pin| pin.sha256 == it.sha256);
        // After another source in between, one that is uploaded and no longer on record is a snapshot like any other.
        let is_other = old.source.as_ref().is_some_and(|it| it.object != source.object);
        self.local.retain(|sha256, it| {
            !(is_other && is_source(&&*it)) || self.unsent.contains(sha256) || old.has_salvage(it)
        });
        if let Some(local) = old.local_salvage().filter(is_source) {
            self.local.insert(local.sha256, local.clone());
            self.history.count("survivor first");
            let is_alone = new.members.iter().all(|it| it.seat_id == local.taken_by);
            if self.unsent_source(new).is_some() && !(is_alone && old.is_guarded()) {
                self.fail(
                    "S33: a rollback or another node needs a source that is not uploaded".into(),
                );
            }
        }
        let after_commit = self.local_source(old).filter(|it| !self.is_superseded(it));
        let before_commit = old.local_salvage().filter(|it| it.inc == old.inc);
        let saved_in = source.object.as_ref().and_then(|it| Manifest::inc_of(&it.key));
        let was_alone = old.members.len() == 1 && saved_in.is_some_and(|inc| inc < old.inc);
        let is_lost = (old.opened && (after_commit.is_some() || was_alone))
            || after_commit.or(before_commit).is_some_and(|it| source.revision < it.revision);
        if is_lost && old.named_source().is_none() {
            self.history.count("sole voter lost");
            if !self.is_approved(old, source) {
                self.fail(
                    "S33: the writes of a survivor that went first are given up without approval"
                        .into(),
                );
            }
        }
    }
}
