//! Retries or replaces a restore that is committed but not yet open to clients (docs/protocol/snapshots.md#after-the-commit).
//!
//! Only a commit changes the source. So either case needs an attempt against the unopened incarnation: it fences the
//! members that have started, and chooses the snapshot as the first attempt did.

use crate::{
    cluster::SeatId,
    coordinator::cluster_view::{ClusterView, Step},
    fence::{self, FenceStatus},
    plan::Plan,
    reason::{Reason, ReasonCode},
    registry::{ObjectRef, Phase, Predecessor, RestoreSource},
    source,
    turn::DataEffect,
};
use alloc::{format, string::String, vec::Vec};

/// How to restore a snapshot of an incarnation that has ended.
pub(crate) const ADOPT_AND_ROLL_BACK: &str = "to go back to a snapshot from before the last restore, run \
    `requorum snapshot adopt OBJECT --because TEXT`, then `requorum restore --rollback --from KEY --because TEXT`";

impl<'a> ClusterView<'a> {
    /// The source of the restore that is under way.
    pub(super) fn committed_source(&self) -> Option<&'a RestoreSource> {
        self.ctrl.source.as_ref().filter(|_| !self.ctrl.opened)
    }

    /// The snapshot of the committed restore, if this agent found that it can't be restored.
    pub(super) fn unreadable_source(&self) -> Option<&'a ObjectRef> {
        let object = self.committed_source()?.object.as_ref();
        object.filter(|object| self.bad_snapshots().contains(&object.sha256))
    }

    /// Why the committed snapshot can't be used.
    pub(super) fn describe_lost_source(&self, lost: &str) -> String {
        self.not_uploaded().unwrap_or_else(|| format!("{lost} can't be read"))
    }

    /// Whether an operator has requested another snapshot in place of the committed restore. An abort would resume the
    /// rejected restore, so only an operator may abort this attempt.
    pub(crate) fn replaces_a_restore(&self) -> bool {
        !self.ctrl.opened && self.ctrl.named_source().is_some()
    }

    /// What the commit of `plan` records for a later attempt.
    pub(super) fn predecessor_of(
        &self,
        plan: &Plan,
        standing: &FenceStatus,
    ) -> Option<Predecessor> {
        let (inc, cluster_id) = self.served_last()?;
        let was_named = !self.ctrl.opened && self.ctrl.predecessor()?.is_named;
        let is_named = was_named || self.ctrl.named_source().is_some();
        let survivors = if is_named { Vec::new() } else { self.kept_survivors(standing) };
        let is_unsaved = |seat_id: &SeatId| {
            self.may_have_old_data(*seat_id, standing)
                && survivors.iter().all(|it| it.seat_id != *seat_id)
        };
        let seats = self.ctrl.seats.iter().map(|seat| seat.id);
        Some(Predecessor {
            of: plan.inc,
            inc,
            cluster_id,
            unsaved: if is_named { Vec::new() } else { seats.filter(is_unsaved).collect() },
            survivors,
            was_intact: self.ends_an_intact_quorum(),
            loss: plan.loss,
            is_named,
        })
    }

    /// Whether a seat may have data of the last incarnation that served clients, which no operator has given up.
    fn may_have_old_data(&self, seat_id: SeatId, standing: &FenceStatus) -> bool {
        let had_data = if self.ctrl.opened {
            standing.awaited.contains(&seat_id)
                || standing.survivors.contains(&seat_id)
                || fence::remaining_database(self.ctrl, self.records, seat_id).is_some()
        } else {
            self.ctrl.predecessor().is_some_and(|it| {
                it.unsaved.contains(&seat_id) || it.survivors.iter().any(|it| it.seat_id == seat_id)
            })
        };
        had_data
            && !self.records.is_attested(seat_id, self.ctrl.inc)
            && !self.is_approved_without(seat_id)
    }

    /// A seat whose data an earlier commit left out, and whose agent may be running now.
    pub(super) fn returned_seat(&self) -> Option<SeatId> {
        let predecessor = self.ctrl.predecessor().filter(|_| !self.ctrl.opened)?;
        let votes = &self.core.known.votes;
        let is_back = |id: &SeatId| {
            // A few late votes must not withdraw the question.
            let was_back = votes.last(*id).is_some_and(|vote| vote.inc > predecessor.inc)
                && votes.unchanged_for(*id) < self.timers().fence;
            was_back || self.vote(*id).is_some() || self.is_vote_unread(*id)
        };
        predecessor.unsaved.iter().copied().find(is_back)
    }

    /// Offers the copy of the committed snapshot that a node has restored and not put in place. The next plan deletes it.
    pub(super) fn last_copy(&self) -> Option<String> {
        let plan = self.committed_source().and(self.ctrl.plan.as_ref())?.sha256;
        let holder = self.ctrl.seats.iter().find(|seat| {
            let record = self.records.seat(seat.id);
            record.restore.as_ref().is_some_and(|it| it.plan == plan && !it.failed)
                && record.ran.as_ref().is_none_or(|ran| ran.inc < self.ctrl.inc)
                && !self.records.is_attested(seat.id, self.ctrl.inc)
        })?;
        Some(format!(
            "the committed snapshot can't be read, but {} has restored it. To use that copy, run `requorum restore \
             --from DATA/.requorum/new/{}/member/snap/db --because TEXT` there, with its data directory as DATA. An \
             approval deletes the copy",
            holder.name,
            plan.short()
        ))
    }

    /// Begins an attempt against the unopened incarnation.
    pub(super) fn attempt_again(&self, code: ReasonCode, trouble: &str) -> Option<Step> {
        self.paused().or_else(|| self.begin_attempt(code, trouble))
    }

    /// Keeps testing and listing snapshots while a question is open, because somebody may put the committed snapshot
    /// back or add a better one.
    pub(super) fn keep_looking(&self, question: Step) -> Step {
        let lost = self.unreadable_source().and_then(|_| self.committed_source());
        let (Step::Wait(reason), Some(lost)) = (&question, lost) else { return question };
        let is_listed =
            self.listed_at().is_some_and(|at| self.now.since(at) < self.timers().confirm);
        let effect =
            if is_listed { DataEffect::Verify(lost.clone()) } else { self.list_snapshots() };
        Step::Do(effect.into(), reason.clone())
    }

    /// Describes a restore that has opened but has no quorum. A prepared restore opens before etcd starts.
    pub(crate) fn opened_without_quorum(&self) -> Option<Reason> {
        let is_open = self.ctrl.phase == Phase::Open || self.ctrl.resume == Some(Phase::Open);
        let source = self.ctrl.source.as_ref().filter(|it| it.object.is_some())?;
        (is_open && !self.quorum_is_proven()).then(|| {
            let text = format!(
                "the restore of revision {} is open to clients and can't be aborted, but etcd has no \
                 quorum yet. If that lasts, `requorum doctor` shows why, and `requorum restore --rollback --because TEXT` \
                 restores the members again; {ADOPT_AND_ROLL_BACK}",
                source.revision
            );
            Reason::new(ReasonCode::Restoring, text)
        })
    }

    /// The answer to a command that does not apply between the commit and the opening.
    pub(crate) fn refuse_while_committed(&self) -> Option<Reason> {
        let source =
            self.committed_source().filter(|_| source::lineage(self.ctrl) < self.ctrl.inc)?;
        let text = format!(
            "the restore of revision {} is committed but not yet open to clients; `requorum status` shows \
             what it needs. To replace it, run `requorum restore --undo --because TEXT` on a node with newer \
             data, or `requorum restore --from KEY --because TEXT`, which gives up the writes after that snapshot",
            source.revision
        );
        Some(Reason::new(ReasonCode::Restoring, text))
    }
}
