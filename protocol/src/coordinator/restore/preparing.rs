//! Prepares a restore while the loss of the quorum is confirmed (docs/protocol/restoring.md#preparing-a-restore).
//!
//! Survivors save their whole log, one agent records a draft, and each agent restores that beside its old data. None of
//! this decides anything: a prepared member is used only if the plan on record has the same draft. Whatever fails here
//! is done the slow way after the fences.

use crate::{
    change,
    cluster::{Digest, SeatId, blocking},
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::preparation::PreparedMember,
        policy::Mode,
    },
    limits::EARLY_SALVAGES,
    manifest::{Manifest, SnapshotTrigger},
    mutant::{self, Mutant},
    observation::AlarmKind,
    plan::Plan,
    reason::ReasonCode,
    registry::{Phase, RestoreSource},
    time::Moment,
    turn::{DataEffect, DraftEffect, Effect, Lane, MachineEffect, TableEffect},
    vote::Health,
};
use alloc::{string::String, vec::Vec};

impl<'a> ClusterView<'a> {
    /// The draft on record. Agents of the first release leave it in place when they commit.
    pub(crate) fn draft(&self) -> Option<&'a Plan> {
        self.ctrl.draft.as_deref().filter(|draft| draft.inc == self.ctrl.inc + 1)
    }

    /// Since when enough members have been failing for an attempt to begin; `None` if too few are.
    pub(crate) fn first_sign(&self) -> Option<Moment> {
        if self.quorum_is_proven() {
            return None;
        }
        let failing = self.ctrl.voters_with_agents().filter_map(|member| {
            let is_gone = self.records.is_attested(member.seat_id, self.ctrl.inc);
            self.failing_since(member.seat_id).or_else(|| is_gone.then(Moment::default))
        });
        self.blocked_since(failing)
    }

    /// Given the time of each voter's failure, the moment at which too few voters were left for a quorum.
    pub(super) fn blocked_since(&self, failed: impl Iterator<Item = Moment>) -> Option<Moment> {
        let mut since: Vec<Moment> = failed.collect();
        since.sort_unstable();
        since.get(blocking(self.ctrl.members.len()).checked_sub(1)?).copied()
    }

    /// Whether the present outage is likely to end in a restore. After a partition or a power cut it is not, because
    /// the members with data are a quorum.
    fn may_prepare(&self) -> bool {
        let ctrl = self.ctrl;
        let was_idle = ctrl.phase == Phase::Idle
            || (ctrl.phase == Phase::Fencing && ctrl.resume == Some(Phase::Idle));
        let may_begin =
            ctrl.paused.is_none() && (self.policy().mode != Mode::Off || ctrl.request.is_some());
        self.policy().prepares
            && was_idle
            && may_begin
            && ctrl.is_guarded()
            && !self.quorum_is_proven()
            && self.owner().is_some()
            && !self.is_restart_enough()
    }

    // ------------------------------------------------------------ a survivor

    /// Saves this member's whole log while its etcd runs, so that the fence will find nothing newer.
    pub(crate) fn salvage_early(&self) -> Option<Step> {
        let known = &self.core.known.preparation;
        let is_open = !known.is_salvaged && known.failed_salvages < EARLY_SALVAGES;
        if !is_open || self.ctrl.phase != Phase::Idle || !self.may_prepare() {
            return None;
        }
        self.first_sign()?;
        let status = self
            .answer()
            .filter(|status| self.ran_here() && self.held() == Some(status.member_id))?;
        if status.alarms.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt) {
            return None; // only a snapshot from etcd itself names that doubt
        }
        if let Some(wait) = self.await_discard() {
            return Some(wait);
        }
        Step::act(
            DataEffect::SalvageRunning {
                inc: self.ctrl.inc,
                cluster_id: self.ctrl.cluster_id?,
                is_local: self.goes_first(),
            },
            ReasonCode::Preparing,
            "saves a snapshot from a copy of its data, because a restore is likely",
        )
    }

    /// Whether the snapshot from `salvage_early` holds all that the member has applied.
    pub(crate) fn is_salvaged_early(&self) -> bool {
        let known = &self.core.known;
        let saved = known.saves.last.as_ref().filter(|_| known.preparation.is_salvaged);
        saved.zip(self.answer()).is_some_and(|((_, saved), status)| {
            saved.inc == self.ctrl.inc && saved.applied >= status.applied
        })
    }

    // ------------------------------------------------------------ the draft

    /// Records a draft before an attempt begins, or removes it after a false alarm.
    pub(crate) fn draft_part(&self) -> Option<Step> {
        if self.draft().is_some() && self.ctrl.phase != Phase::Fencing && self.reaches_quorum() {
            let text = "withdraws the draft of a restore, because etcd has a quorum";
            return Step::act(
                TableEffect::Write(change::draft(self.ctrl, None)),
                ReasonCode::Preparing,
                text,
            );
        }
        if self.ctrl.phase != Phase::Idle || !self.may_prepare() {
            return None;
        }
        let since = self.first_sign()?;
        // Agents see different votes for a moment, and must not undo each other's writes at once.
        let changed = self.core.known.preparation.draft_changed;
        let is_young = changed.is_some_and(|at| self.now.since(at) < self.timers().vote);
        let first = self.offered().map(|it| it.taken_by);
        if is_young || first.or_else(|| Some(self.new_seats(None).first()?.id))? != self.seat_id {
            return None;
        }
        let pointers = self.pointers();
        let read = self.core.known.snapshots.catalogue.as_ref();
        let Some(read) = read.filter(|read| {
            read.inc == self.ctrl.inc && read.asked >= since && read.pointers == pointers
        }) else {
            let text = "lists the snapshots in the bucket, because a restore is likely";
            return Step::act(
                DataEffect::ReadCatalogue { inc: self.ctrl.inc, pointers },
                ReasonCode::Preparing,
                text,
            );
        };
        if first.is_none()
            && self
                .ctrl
                .voters_with_agents()
                .any(|member| self.is_unsaved(member.seat_id, &read.manifests, since))
        {
            return None;
        }
        let source = self.as_tested(self.best_source(&read.manifests)?.0);
        // A seat that does not vote stays in the draft, because its agent may only be restarting.
        let is_drafted = self.draft().is_some_and(|draft| {
            has_source(draft, &source)
                && self.new_seats(Some(&source)).iter().all(|seat| draft.seats.contains(seat))
        });
        if is_drafted {
            return None;
        }
        self.record_draft(source)
    }

    /// Whether a member has data that it has not saved since the quorum loss. Its snapshot would outdate the draft. A
    /// snapshot identical to a regular one gets no manifest of its own, so after half of `timers.confirm` a regular
    /// snapshot counts too.
    fn is_unsaved(&self, seat_id: SeatId, catalogue: &[Manifest], since: Moment) -> bool {
        let with_data = [Health::NoQuorum, Health::Stopped, Health::Unknown];
        // At the slow pace the first survivor may vote a moment after the members without data.
        if self.core.known.votes.calm(seat_id).is_some()
            && self.voters_that_are(&with_data).is_empty()
            && self.now.since(since) < self.timers().vote.times(2)
        {
            return true;
        }
        let is_late = self.now.since(since) >= self.timers().confirm.half();
        self.vote(seat_id).filter(|vote| with_data.contains(&vote.health)).is_some_and(|vote| {
            !catalogue.iter().any(|saved| {
                (is_late
                    || matches!(
                        saved.reason,
                        SnapshotTrigger::Salvage | SnapshotTrigger::Suspicion
                    ))
                    && saved.revision >= vote.revision
                    && vote.manifest.as_ref() == Some(&saved.key())
            })
        })
    }

    fn record_draft(&self, source: RestoreSource) -> Option<Step> {
        if source.object.is_none() || self.too_few_nodes(Some(&source)).is_some() {
            return None;
        }
        let (inc, seats) = (self.ctrl.inc + 1, self.new_seats(Some(&source)));
        let text = alloc::format!(
            "drafts a restore of revision {}, which the agents prepare beside their old data",
            source.revision
        );
        let draft = Plan::draft(self.ctrl.uid.clone(), inc, self.new_token(inc), seats, source);
        Step::act(
            TableEffect::Write(change::draft(self.ctrl, Some(draft))),
            ReasonCode::Preparing,
            text,
        )
    }

    /// The draft's token, if a plan with it and this source would restore the data that is being prepared.
    pub(super) fn drafted_token(&self, source: &RestoreSource) -> Option<String> {
        let draft = self.draft()?;
        let is_same = has_source(draft, source) && draft.seats == self.new_seats(Some(source));
        is_same.then(|| draft.token.clone())
    }

    /// Succeeds if this snapshot is [proven](Self::proven). Otherwise the leader has all agents restore it at once, which
    /// takes no longer than its own test.
    #[expect(clippy::result_large_err, reason = "the step is taken at once")]
    pub(super) fn prepared_or_proven(
        &self,
        source: &RestoreSource,
        since: Moment,
    ) -> Result<(), Step> {
        let draft = self.draft().filter(|draft| draft.source.object == source.object);
        let is_drafted = self.drafted_token(&self.as_tested(source.clone())).is_some();
        // For any other plan the agents download the snapshot again, and it may be gone since they prepared it.
        let proof =
            if is_drafted { self.proven(source, since) } else { self.tested(source, since) };
        let Err(test) = proof else { return Ok(()) };
        // Nodes may keep coming and going, so a draft is replaced for that reason only within `timers.gather`.
        let is_outdated = !is_drafted && self.in_phase() < self.timers().gather;
        // A parked attempt retests its snapshots repeatedly, so it records no draft.
        let drafts =
            (draft.is_none() || is_outdated) && self.may_prepare() && self.ctrl.parked.is_none();
        let instead = drafts.then(|| self.record_draft(self.as_tested(source.clone()))).flatten();
        Err(instead.unwrap_or(test))
    }

    // ------------------------------------------------------------ each agent

    /// Prepares the draft on record, or deletes what is no longer needed.
    pub(crate) fn prepare_part(&self) -> Option<Step> {
        let known = &self.core.known.preparation;
        if let Some(draft) = self.wanted_draft() {
            let text = alloc::format!(
                "restores revision {} beside the old data, in case the quorum stays lost",
                draft.source.revision
            );
            let is_missing = self.prepared_for(draft).is_none();
            return is_missing.then(|| {
                Step::act(DraftEffect::Prepare(draft.clone().into()), ReasonCode::Preparing, text)
            })?;
        }
        let is_needed = known.prepared.is_some_and(|prepared| self.is_committed(prepared.draft));
        if known.has_files != Some(true)
            || is_needed
            || !self.policy().prepares
            || self.core.lanes.running(Lane::Draft).is_some()
        {
            return None;
        }
        let keep = self.ctrl.plan.as_ref().map(|pin| pin.sha256);
        Step::act(
            DraftEffect::Discard { keep, with_local: false },
            ReasonCode::AllWell,
            "deletes what is left of a prepared restore",
        )
    }

    /// The draft that this machine should have restored. One with its seat's former name or URL is of no use. Other work
    /// that lacks space goes first. No plan uses a node with a conflict, and `kubeadm init` needs its directory empty.
    fn wanted_draft(&self) -> Option<&'a Plan> {
        let known = &self.core.known;
        // The commit may have come before the conflict, and not be read yet.
        let may_be_planned =
            |draft| self.ctrl.phase == Phase::Fencing && self.prepared_for(draft).is_some();
        self.draft().filter(|draft| {
            self.may_prepare()
                && self
                    .present_seats()
                    .iter()
                    .any(|it| it.id == self.seat_id && draft.seats.contains(it))
                && known.preparation.failed != Some(draft.draft_digest())
                && known.shortage().is_none()
                && (self.observation.conflict.is_none() || may_be_planned(draft))
                && !self.is_volume_away()
        })
    }

    /// Whether this machine has restored this snapshot for the draft, which has tested it too.
    pub(super) fn has_prepared(&self, source: &RestoreSource) -> bool {
        self.draft().is_some_and(|draft| {
            draft.source.object == source.object && self.prepared_for(draft).is_some()
        })
    }

    /// Whether this machine has yet to restore this snapshot for the draft, so that a test would only slow that down.
    /// If the preparation fails, the draft is no longer wanted. A snapshot that was found bad is tested again all the
    /// same.
    pub(super) fn preparation_replaces_test(&self, source: &RestoreSource) -> bool {
        let is_bad =
            source.object.as_ref().is_some_and(|it| self.bad_snapshots().contains(&it.sha256));
        let is_wanted =
            self.wanted_draft().is_some_and(|draft| draft.source.object == source.object);
        is_wanted && !is_bad && !self.has_prepared(source)
    }

    /// Whether this machine has yet to start its member of the committed plan, and that plan matches `draft` or has not
    /// been fetched.
    fn is_committed(&self, draft: Digest) -> bool {
        let awaits_start = self.ctrl.inc > 1
            && self.my_member().is_some()
            && self.nobody_ran()
            && self.ctrl.phase != Phase::Fencing;
        awaits_start
            && self.plan().is_none_or(|plan| {
                plan.draft_digest() == draft || mutant::is(Mutant::AnyDraftTaken)
            })
    }

    /// The member that this process has prepared for this draft, if it is still on the disk.
    fn prepared_for(&self, draft: &Plan) -> Option<PreparedMember> {
        self.core.known.preparation.prepared.filter(|prepared| {
            (prepared.draft == draft.draft_digest()
                || (mutant::is(Mutant::AnyDraftTaken) && draft.attempt > 0))
                && self.data().restored.contains(&prepared.draft.short())
        })
    }

    /// The digest of the key space that this machine has prepared for the plan.
    pub(super) fn prepared_content(&self, plan: &Plan) -> Option<Digest> {
        let prepared = self.core.known.preparation.prepared?;
        (prepared.draft == plan.draft_digest()).then_some(prepared.content)
    }

    /// After the commit: uses what was prepared for the plan on record, whose digest is `digest` (S25).
    pub(super) fn take_prepared(&self, plan: &Plan, digest: Digest) -> Option<Step> {
        if self.core.lanes.running(Lane::Draft).is_some() {
            return Step::wait(
                ReasonCode::Restoring,
                "finishes the work that it began before the commit",
            );
        }
        let effect =
            MachineEffect::TakePrepared { draft: self.prepared_for(plan)?.draft, plan: digest };
        Step::act(
            effect,
            ReasonCode::Restoring,
            "uses the member that it has prepared, because the plan is the draft",
        )
    }

    /// The lanes whose work is no longer needed.
    pub(crate) fn needless_work(&self) -> Vec<Lane> {
        let mut lanes = Vec::new();
        if let Some(Effect::Draft(DraftEffect::Prepare(draft))) =
            self.core.lanes.running(Lane::Draft)
        {
            let is_wanted =
                self.wanted_draft() == Some(draft) || self.is_committed(draft.draft_digest());
            lanes.extend((!is_wanted).then_some(Lane::Draft));
        }
        if let Some(Effect::Data(DataEffect::SalvageRunning { .. })) =
            self.core.lanes.running(Lane::Data)
        {
            lanes.extend(self.quorum_is_proven().then_some(Lane::Data));
        }
        if let Some(Effect::Data(DataEffect::Save(save))) = self.core.lanes.running(Lane::Data) {
            // The salvage will hold all that this save does.
            let gives_way = save.reason == SnapshotTrigger::Timer && self.salvage_early().is_some();
            lanes.extend(gives_way.then_some(Lane::Data));
        }
        if let Some(Effect::Data(DataEffect::Verify(source))) = self.core.lanes.running(Lane::Data)
        {
            lanes.extend(self.preparation_replaces_test(source).then_some(Lane::Data));
        }
        if let Some(Effect::Data(DataEffect::SalvageDiverged { .. })) =
            self.core.lanes.running(Lane::Data)
        {
            // Once the operator's choice is aborted, a last survivor starts on the data that is being copied.
            let is_wanted = self.diverged.as_ref().is_some_and(|it| self.is_chosen(it))
                || self.is_being_replaced(self.seat_id);
            lanes.extend((!is_wanted).then_some(Lane::Data));
        }
        lanes.extend(self.delays_survivor().then_some(Lane::Data));
        lanes.dedup();
        lanes
    }
}

fn has_source(draft: &Plan, source: &RestoreSource) -> bool {
    (&draft.source.object, draft.source.bump) == (&source.object, source.bump)
}
