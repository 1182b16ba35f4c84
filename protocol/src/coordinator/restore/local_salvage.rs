//! Makes, records, uploads and deletes a local salvage (docs/protocol/survivor-first.md).

use super::survivor_first::holds_log;
use crate::{
    change,
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::local_work::uses_file,
        policy::Mode,
    },
    manifest::{Manifest, SnapshotTrigger},
    mutant::{self, Mutant},
    observation::{AlarmKind, LogSummary},
    reason::ReasonCode,
    registry::{
        ApprovalReason, Evidence, LocalSalvage, ObjectRef, Phase, SkippedSave, Upload, WaitingFor,
    },
    turn::{DataEffect, DraftEffect, Effect, Lane, TableEffect},
    vote::Health,
};

impl ClusterView<'_> {
    pub(super) fn goes_first(&self) -> bool {
        self.sole_survivor() == Some(self.seat_id)
    }

    /// Rule 2: whether a save would only delay the restore. Only a snapshot from etcd itself shows a CORRUPT alarm.
    pub(crate) fn skips_saves(&self) -> bool {
        let is_coming = || {
            let failing = self.failing_since(self.seat_id).map(|at| self.now.since(at));
            self.policy().mode != Mode::Off && failing < Some(self.timers().confirm.times(2))
        };
        // Only the owner of a seat can record that it skips.
        self.owner().is_some()
            && self.sole_survivor().is_some()
            && self.ctrl.paused.is_none()
            && (self.ctrl.phase == Phase::Fencing || is_coming())
            && !self.runs_without_a_log()
            && self
                .answer()
                .is_none_or(|it| it.alarms.iter().all(|it| it.kind != AlarmKind::Corrupt))
    }

    /// Rule 2: records the revision that a skipped snapshot would have had. Rule 6 needs it if this disk fails before
    /// the local salvage is on record.
    pub(super) fn record_skipped_save(&self) -> Option<Step> {
        let skipped = SkippedSave { inc: self.ctrl.inc, revision: self.answer()?.revision };
        let is_recorded = self.mine.skipped_save >= Some(skipped);
        let owner = self.owner().filter(|_| !is_recorded && self.skips_saves())?;
        Step::act(
            TableEffect::Write(change::skipped_save(self.seat_id, self.mine, owner, skipped)),
            ReasonCode::Saving,
            "records that it saves no last snapshot, because a survivor goes first",
        )
    }

    /// Rule 2: the survivor's step after its fence. If that does not hold the log, an ordinary salvage follows.
    pub(super) fn salvage_locally(&self, log: &LogSummary) -> Option<Step> {
        let (inc, cluster_id) = self.served_last()?;
        let is_whole = |it: &Manifest| it.inc == inc && holds_log(it, log);
        let recorded = self.own_local().map(|it| &it.manifest);
        if recorded.into_iter().chain(self.unrecorded()).any(is_whole) {
            return Step::wait(ReasonCode::Salvaging, "has a snapshot of its data on this machine");
        }
        let was_tried = self.core.known.local.tried == Some(self.ctrl.attempt);
        if !self.goes_first() || was_tried || self.is_volume_away() {
            return None;
        }
        if let Some(wait) = self.await_discard() {
            return Some(wait);
        }
        let text = "makes a snapshot from a copy of its data, to restore it here first";
        Step::act(
            DataEffect::SalvageCopy { inc, cluster_id, is_local: true, takes_database: false },
            ReasonCode::Salvaging,
            text,
        )
    }

    /// A deletion that is still running would take a new file too.
    pub(super) fn await_discard(&self) -> Option<Step> {
        let running = self.core.lanes.running(Lane::Draft);
        let discards = matches!(running, Some(Effect::Draft(DraftEffect::Discard { .. })));
        Step::wait(ReasonCode::Salvaging, "waits until the files of an earlier restore are deleted")
            .filter(|_| discards && !self.core.known.local.has_file && self.goes_first())
    }

    /// The salvage on record that this machine has to upload.
    fn own_local(&self) -> Option<&LocalSalvage> {
        let local = self.ctrl.local.as_deref()?;
        (local.instance == self.core.me.instance
            && local.upload == Upload::Pending
            && !self.is_volume_away())
        .then_some(local)
    }

    fn unrecorded(&self) -> Option<&Manifest> {
        let (_, made) = self.core.known.local.made.as_ref()?;
        // Rule 6 needs the record of a later log, also after this disk was put back to an older copy.
        let stays =
            |it: &Manifest| it == made || (it.inc, it.last_entry()) > (made.inc, made.last_entry());
        (made.inc == self.ctrl.inc
            && !self.ctrl.local_salvage().is_some_and(stays)
            && self.goes_first())
        .then_some(made)
    }

    /// The steps of each agent.
    pub(crate) fn local_part(&self) -> Option<Step> {
        let owner = self.owner()?;
        if self.policy().survivor_first && !self.agrees(self.seat_id) {
            let change = change::survivor_first(self.seat_id, self.mine, owner);
            return Step::act(
                TableEffect::Write(change),
                ReasonCode::AllWell,
                "records that a survivor may go first",
            );
        }
        if let Some(manifest) = self.unrecorded().cloned() {
            let local = LocalSalvage {
                instance: self.core.me.instance.clone(),
                manifest,
                upload: Upload::Pending,
            };
            return self
                .record_local(Some(local), "records the snapshot that it keeps on this machine");
        }
        self.record_skipped_save()
            .or_else(|| self.discard_local())
            .or_else(|| self.upload_local())
            .or_else(|| self.supersede_local())
    }

    fn record_local(&self, local: Option<LocalSalvage>, text: &'static str) -> Option<Step> {
        let change = change::local_salvage(self.ctrl, local);
        Step::act(TableEffect::Write(change), ReasonCode::Saving, text)
    }

    /// Rule 4.
    fn upload_local(&self) -> Option<Step> {
        let local = self.own_local()?;
        if let Some((_, upload)) =
            self.core.known.local.ended.filter(|it| it.0 == local.manifest.sha256)
        {
            let text = match upload == Upload::Done {
                true => "records that the snapshot of its data is in the bucket",
                false => "records that the snapshot on this machine is missing or damaged",
            };
            let is_needed = upload != Upload::Done || self.local_source().is_some();
            return self
                .record_local(is_needed.then(|| LocalSalvage { upload, ..local.clone() }), text);
        }
        if self.defers_upload() {
            return None;
        }
        Step::act(
            DataEffect::UploadLocal(local.manifest.clone().into()),
            ReasonCode::Saving,
            "uploads the snapshot that it has kept on this machine",
        )
    }

    /// Whether the upload would delay a restore that is making progress.
    fn defers_upload(&self) -> bool {
        let (ctrl, limit) = (self.ctrl, self.timers().fence);
        if matches!(ctrl.phase, Phase::Idle | Phase::Healing) {
            let is_new = self
                .core
                .known
                .local
                .made
                .as_ref()
                .is_some_and(|(at, _)| self.now.since(*at) < limit);
            return is_new && ctrl.paused.is_none() && self.offered().is_some();
        }
        let goes_on = if ctrl.phase == Phase::Fencing {
            (self.offered().is_some() || self.has_later_log())
                && ctrl.paused.is_none()
                && self.copies().failed == 0
                && matches!(ctrl.parked, None | Some(WaitingFor::Approval(ApprovalReason::Ask)))
        } else {
            self.mine.restore.as_ref().is_none_or(|it| !it.failed || it.attempt != ctrl.attempt)
                && self.health_of(self.seat_id) != Some(Health::DataLost)
                && self.diverged_seats().next().is_none()
        };
        goes_on && self.in_phase() < limit
    }

    /// Whether this seat's fence shows more than its local salvage has.
    fn has_later_log(&self) -> bool {
        let fence = self.mine.fence.as_ref().filter(|it| {
            it.attempt == self.ctrl.attempt && it.kind == Evidence::Consent && self.ctrl.opened
        });
        let log = fence.and_then(|it| Some((it.inc, it.log.as_ref()?.last_saved())));
        log > self.ctrl.local_salvage().map(|it| (it.inc, it.last_entry()))
    }

    /// The upload takes turns with other work that keeps failing, for example for lack of space.
    pub(crate) fn overdue_upload(&self) -> Option<Step> {
        let known = &self.core.known;
        self.owner()
            .filter(|_| known.failures.contains_key(&Lane::Data) && !known.local.was_last)?;
        self.upload_local()
    }

    /// Whether the running transfer delays a survivor that goes first.
    pub(super) fn delays_survivor(&self) -> bool {
        let Some(Effect::Data(running)) = self.core.lanes.running(Lane::Data) else { return false };
        if let DataEffect::Save(save) = running {
            return save.reason != SnapshotTrigger::Hand && self.skips_saves();
        }
        if matches!(running, DataEffect::UploadLocal(_)) {
            return self.defers_upload();
        }
        // An ordinary salvage may have begun while other voters could still have had data.
        let next = || {
            if self.ctrl.phase == Phase::Fencing { self.salvage() } else { self.salvage_early() }
        };
        running.is_salvage()
            && !running.is_local_salvage()
            && self.goes_first()
            && matches!(next(), Some(Step::Do(Effect::Data(next), _)) if next.is_local_salvage())
    }

    /// Rule 5: removes the record once a snapshot has made up for the salvage, and takes the incarnation's first one.
    fn supersede_local(&self) -> Option<Step> {
        let is_overtaken = |it: &&LocalSalvage| {
            it.manifest.inc == self.ctrl.inc && self.newest_snapshot() >= Some(it.manifest.revision)
        };
        let unused = || self.ctrl.local.as_deref().filter(is_overtaken);
        let local = self.local_source().or_else(unused).filter(|it| !self.can_upload(it))?;
        if !self.is_at_rest() || !self.reaches_quorum() || !self.is_first_healthy() {
            return None;
        }
        if self.newest_snapshot().is_none() {
            let is_tried = self.last_saved().is_some_and(|(_, it)| it.inc == self.ctrl.inc);
            let why = "takes the first snapshot of the new incarnation";
            return Step::act(self.save(SnapshotTrigger::Opened, None), ReasonCode::Saving, why)
                .filter(|_| !is_tried);
        }
        let (votes, seat_id) = (&self.core.known.votes, local.manifest.taken_by);
        let is_silent = self.vote(seat_id).is_none();
        let waited = if is_silent { votes.unchanged_for(seat_id) } else { self.in_phase() };
        let may_return = local.upload == Upload::Pending
            && self.ctrl.seat(seat_id).is_some()
            && waited < self.timers().fence;
        self.record_local(None, "records that the bucket has the survivor's data")
            .filter(|_| !may_return)
    }

    /// Rule 4: frees space for the restore. While the record names the committed source, it can name no other file.
    pub(super) fn discard_outgrown(&self) -> Option<ObjectRef> {
        self.own_local().zip(self.local_source())?;
        self.ctrl.source.as_ref()?.object.clone()
    }

    /// Deletes the file once no record asks for its upload.
    fn discard_local(&self) -> Option<Step> {
        let known = &self.core.known.local;
        let is_over = || {
            // A repaired lock table has lost the record of the file.
            let may_be_source = self.ctrl.local.is_none()
                && self.ctrl.source.as_ref().is_some_and(|it| it.object.is_some())
                && self.newest_snapshot().is_none();
            // The volume may have come from the recorded machine.
            let is_needed =
                (self.own_local().is_some() || self.local_gap().is_some() || may_be_source)
                    && !mutant::is(Mutant::SalvageDiscarded);
            !is_needed && self.is_at_rest() && self.reaches_quorum()
        };
        let is_used = self.core.lanes.running(Lane::Data).is_some_and(uses_file);
        if !known.has_file || is_used || !is_over() {
            return None;
        }
        let keep = self.ctrl.plan.as_ref().map(|pin| pin.sha256);
        Step::act(
            DraftEffect::Discard { keep, with_local: true },
            ReasonCode::AllWell,
            "deletes any snapshot that it has kept on this machine",
        )
    }
}
