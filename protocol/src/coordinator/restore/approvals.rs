//! Decides what an attempt must ask an operator, and takes the answer (docs/protocol/attempts.md#approvals).

use super::terms::Terms;
use crate::{
    change,
    cluster::SeatId,
    coordinator::{
        cluster_view::{ClusterView, Step},
        policy::Mode,
    },
    fence,
    manifest::{Doubt, Manifest, SnapshotTrigger},
    mutant::{self, Mutant},
    plan::loss_text,
    reason::{Reason, ReasonCode},
    registry::{
        Approval, ApprovalReason, Change, Phase, Proposal, Question, RestoreSource, WaitingFor,
    },
    snapshot_checks::{self, RestoredState},
    source,
    turn::TableEffect,
};
use alloc::{format, string::String};

/// The data of a stopped member can't be saved.
const SALVAGE: WaitingFor = WaitingFor::Approval(ApprovalReason::Salvage);

impl ClusterView<'_> {
    /// Records a question, or waits if it is already recorded. `otherwise`: what the operator can do instead of
    /// approving.
    fn ask(&self, question: Question, otherwise: &str) -> Step {
        let is_doubt = question.approval.parked == WaitingFor::Approval(ApprovalReason::Doubt);
        let code = if is_doubt { ReasonCode::DoubtfulSnapshot } else { ReasonCode::ApprovalNeeded };
        let text = format!(
            "{}. To accept that, run `requorum approve {} --question {}`; otherwise {otherwise}",
            question.text,
            self.ctrl.attempt,
            question.id()
        );
        if self.ctrl.parked_question() == Some(&question) {
            return Step::Wait(Reason::new(code, text));
        }
        Step::Do(
            TableEffect::Write(change::ask(self.ctrl, question)).into(),
            Reason::new(code, text),
        )
    }

    /// Takes over the open question of the previous leader. A new leader may wait for minutes before it asks by itself.
    pub(super) fn repeat_question(&self) -> Option<Step> {
        let asked = self.ctrl.asked.as_deref().filter(|it| {
            (it.approval.attempt, Some(it.approval.parked)) == (self.ctrl.attempt, self.ctrl.parked)
                && it.epoch.checked_add(1) == Some(self.epoch())
        })?;
        Some(self.ask(Question { epoch: self.epoch(), ..asked.clone() }, self.way_back()))
    }

    /// How to decline a restore. Once an incarnation has ended, an abort does not bring its members back.
    fn way_back(&self) -> &'static str {
        if self.ctrl.opened {
            let standing = fence::fence_status(self.ctrl, self.records);
            let others = [&standing.survivors, &standing.awaited, &self.returned_data(&standing)];
            match others.iter().all(|seats| seats.is_empty()) {
                true => "bring back a disk with newer data",
                false => "run `requorum abort` to start the old members again",
            }
        } else if self.not_uploaded().is_some() {
            "bring back the survivor, or run `requorum restore --undo --because TEXT` on a node that had data"
        } else {
            "put the unreadable snapshot back, or run `requorum restore --undo --because TEXT` on a \
             node that had data"
        }
    }

    fn without(&self, survivor: SeatId) -> Approval {
        Approval { attempt: self.ctrl.attempt, parked: SALVAGE, about: Some(survivor) }
    }

    /// Whether an operator approved a restore without this survivor's data.
    pub(super) fn is_approved_without(&self, survivor: SeatId) -> bool {
        self.ctrl.approved.contains(&self.without(survivor))
    }

    /// The attempt and the survivor of the last question in this outage, under any leader, if it was about one.
    pub(super) fn last_survivor_in_question(&self) -> Option<(u64, SeatId)> {
        let Approval { attempt, about, .. } = self.ctrl.asked.as_ref()?.approval;
        let is_of_outage = attempt.saturating_add(self.ctrl.aborts.into()) >= self.ctrl.attempt;
        Some((attempt, about.filter(|_| is_of_outage)?))
    }

    /// Asks whether to restore without a survivor's data.
    pub(super) fn ask_about_survivor(&self, survivor: SeatId, why: &str) -> Step {
        let name = self.name(survivor);
        let text = format!("{why}, so writes that only {name} has are lost");
        self.ask(
            Question {
                approval: self.without(survivor),
                proposal: None,
                text,
                epoch: self.epoch(),
            },
            &format!(
                "fix the cause (see `requorum explain` and `requorum doctor` on {name}), or {}",
                self.way_back()
            ),
        )
    }

    /// Asks whether to restore the chosen snapshot, unless that is approved.
    pub(crate) fn propose(
        &self,
        proposal: Proposal,
        reason: ApprovalReason,
        why: &str,
        otherwise: &str,
    ) -> Option<Step> {
        let parked = WaitingFor::Approval(reason);
        if self.ctrl.is_accepted(parked, proposal) {
            return None;
        }
        let approval = Approval { attempt: self.ctrl.attempt, parked, about: None };
        let Proposal { revision, loss } = proposal;
        // The revisions of a doubtful snapshot need not be comparable.
        let loss = match (reason, loss) {
            (ApprovalReason::Doubt, 0) => "any writes that it lacks are lost".into(),
            (_, 0) if let Some(unknown) = self.describe_damaged_data() => unknown,
            _ => loss_text(loss),
        };
        let text = format!("{why}; revision {revision} is restored, and {loss}");
        Some(self.ask(
            Question { approval, proposal: Some(proposal), text, epoch: self.epoch() },
            otherwise,
        ))
    }

    /// Asks if a newer snapshot is doubtful, or if only one from another cluster is left. Without an answer, a
    /// restore could lose acknowledged writes or bring back data that clients never wrote.
    pub(super) fn ask_about_doubtful(
        &self,
        catalogue: &[Manifest],
        chosen: &RestoreSource,
        proposal: Proposal,
    ) -> Option<Step> {
        let committed = self.committed_source();
        let is_again = committed.is_some_and(|it| it.object == chosen.object);
        let object = chosen.object.as_ref();
        let object = object.filter(|_| self.ctrl.named_source().is_none() && !is_again)?;
        let restored = match catalogue.iter().find(|found| found.sha256 == object.sha256) {
            Some(chosen) if chosen.reason == SnapshotTrigger::Adopted => {
                let why = format!(
                    "no snapshot of this incarnation is left, only {}, which an operator added",
                    chosen.key()
                );
                return self.propose(proposal, ApprovalReason::Doubt, &why, self.way_back());
            }
            Some(chosen) => {
                let rewound = snapshot_checks::rewound_after(chosen, catalogue, &self.ctrl.adopted);
                if let Some(later) = rewound {
                    let why = format!(
                        "etcd was rewound, and a later snapshot at revision {} has other writes",
                        later.revision
                    );
                    let otherwise = self.how_to_restore(later);
                    return self.propose(proposal, ApprovalReason::Doubt, &why, &otherwise);
                }
                RestoredState::of(chosen)
            }
            // Restoring the incarnation's source was approved before, but skipping all snapshots saved since was not.
            None => {
                RestoredState { inc: self.ctrl.inc, revision: chosen.revision, is_salvage: false }
            }
        };
        // The commit has already skipped the doubtful snapshots that are newer than its source.
        let newest = committed.map_or(u64::MAX, |source| source.revision);
        let found = snapshot_checks::doubtful_alternatives(restored, catalogue, &self.ctrl.adopted);
        let doubtful = found.into_iter().find(|manifest| manifest.revision <= newest)?;
        let doubt = doubtful.doubt.map_or("", Doubt::name);
        let why = format!("a snapshot at revision {} is doubtful ({doubt})", doubtful.revision);
        // Of members that differ, the one with the higher revision need not be right.
        let is_in_dispute =
            doubtful.doubt == Some(Doubt::Differs) || doubtful.revision <= restored.revision;
        if self.is_rollback() && is_in_dispute {
            let otherwise = "run `requorum abort`, compare the members with `etcdctl endpoint hashkv --cluster`, \
                             and keep a correct one if `requorum status` offers that, or else replace the wrong one";
            return self.propose(proposal, ApprovalReason::Doubt, &why, otherwise);
        }
        let otherwise = format!(
            "run `requorum snapshot adopt {} --force {doubt} --because TEXT` to use the doubtful one",
            doubtful.key()
        );
        self.propose(proposal, ApprovalReason::Doubt, &why, &otherwise)
    }

    /// The commands that restore this snapshot instead of the chosen one.
    fn how_to_restore(&self, manifest: &Manifest) -> String {
        let key = manifest.key();
        let doubt =
            manifest.doubt.filter(|_| !snapshot_checks::is_trusted(manifest, &self.ctrl.adopted));
        let adopt = doubt.map(|it| {
            format!("`requorum snapshot adopt {key} --force {} --because TEXT`, then ", it.name())
        });
        let abort = if self.ctrl.request.is_some() { "`requorum abort`, then " } else { "" };
        let rollback = if self.is_rollback() { " --rollback" } else { "" };
        format!(
            "run {}{abort}`requorum restore{rollback} --from {key} --because TEXT`",
            adopt.unwrap_or_default()
        )
    }

    /// The revision and loss that `restore --without` showed the operator for the restore in progress.
    fn shown_restore(&self) -> Option<Proposal> {
        let confirmed = self.ctrl.confirmed.as_ref()?;
        let is_under_way = !self.ctrl.opened || self.ctrl.request.is_some();
        confirmed.proposal.filter(|_| {
            is_under_way && self.served_last().is_some_and(|(inc, _)| inc == confirmed.inc)
        })
    }

    /// Whether a snapshot of `revision` has all writes up to `wanted`. No write has revision 1, or a revision that the
    /// bump skipped.
    pub(crate) fn reaches(&self, revision: u64, wanted: u64) -> bool {
        let again =
            self.ctrl.source.as_ref().filter(|it| self.ctrl.opened && it.revision == revision);
        (revision + again.map_or(0, |source| source.bump)).max(1) >= wanted
    }

    /// Asks if more is lost than an operator has confirmed, or if the settings require it: always, or above a certain
    /// loss. After a commit, only if the loss grew.
    pub(super) fn ask_about_loss(&self, proposal: Proposal) -> Option<Step> {
        let committed = self.committed_source();
        let is_accepted = committed.map_or_else(
            || self.is_rollback() || self.ctrl.named_source().is_some(),
            |source| proposal.revision >= source.revision || self.ctrl.named_source().is_some(),
        );
        if is_accepted {
            return None;
        }
        if let Some(why) = self.last_copy().filter(|_| self.returned_seat().is_none()) {
            return self.propose(proposal, ApprovalReason::Loss, &why, self.way_back());
        }
        let is_requested = committed.is_none() && self.ctrl.request.is_some();
        if let Some(shown) = self.shown_restore() {
            if !self.reaches(proposal.revision, shown.revision) {
                let why =
                    format!("revision {} was confirmed, but can't be restored", shown.revision);
                return self.propose(proposal, ApprovalReason::Loss, &why, self.way_back());
            }
            if is_requested && proposal.loss <= shown.loss {
                return None;
            }
        }
        let lost = || self.describe_lost_source("the committed snapshot");
        if let Some(name) = self.returned_seat().map(|seat_id| self.name(seat_id)) {
            let why = format!("{}, and {name} may have newer data than the next snapshot", lost());
            return self.propose(proposal, ApprovalReason::Loss, &why, self.way_back());
        }
        if committed.is_some() && !source::was_newest(self.ctrl) {
            let why = format!("{}, and the next snapshot is older", lost());
            return self.propose(proposal, ApprovalReason::Loss, &why, self.way_back());
        }
        let Terms { max_loss, min_revision, .. } = *self.terms();
        let (reason, why) = if min_revision.is_some_and(|it| !self.reaches(proposal.revision, it)) {
            (ApprovalReason::Loss, "a member has reported writes that the logs of this site lack")
        } else if self.policy().mode != Mode::Automatic && !is_requested {
            (ApprovalReason::Ask, "REQUORUM_MODE requires approval")
        } else if max_loss.is_some_and(|limit| proposal.loss > limit) {
            (ApprovalReason::Loss, "the loss exceeds REQUORUM_MAX_LOSS")
        } else if max_loss.is_some()
            && self.ctrl.members.iter().any(|it| self.unreadable_vote(it.seat_id).is_some())
        {
            (ApprovalReason::Loss, "a vote can't be read, so the loss may exceed REQUORUM_MAX_LOSS")
        } else if max_loss.is_some() && (self.lost_database().is_some() || self.gives_up_a_log()) {
            (
                ApprovalReason::Loss,
                "a damaged member may have newer data that can't be saved, so the loss may exceed REQUORUM_MAX_LOSS",
            )
        } else {
            return None;
        };
        self.propose(proposal, reason, why, self.way_back())
    }

    /// Approves what the attempt asks now, and nothing that it may ask later. `id`: approve only if the open question
    /// has this id.
    pub(crate) fn decide_approval(
        &self,
        attempt: u64,
        id: Option<String>,
    ) -> Result<(Change, Reason), Reason> {
        let parked = self.awaited_approval(attempt)?;
        let text = self.question_text(parked);
        if id.is_some() && id != self.ctrl.question() {
            let text = format!(
                "nothing was approved, because attempt {attempt} asks a different question: {text}. \
                 `requorum status` shows how to answer it"
            );
            return Err(Reason::new(ReasonCode::ApprovalNeeded, text));
        }
        let approval = self.approval_of(parked);
        let mut after = self.ctrl.clone();
        after
            .approved
            .retain(|other| *other != approval && !mutant::is(Mutant::ConsentOverwritten));
        after.approved.push(approval); // an attempt may need several approvals
        let reply = Reason::new(ReasonCode::Requested, format!("approved: {text}"));
        Ok((change::operator_command(self.ctrl, after), reply))
    }

    /// The approval that answers the present question. A leader of an earlier release records only `parked`.
    pub(crate) fn approval_of(&self, parked: WaitingFor) -> Approval {
        let unrecorded = || {
            let about = (parked == SALVAGE).then(|| self.asked_about()).flatten();
            Approval { attempt: self.ctrl.attempt, parked, about }
        };
        self.ctrl.parked_question().map_or_else(unrecorded, |question| question.approval)
    }

    pub(crate) fn question_text(&self, parked: WaitingFor) -> String {
        let unrecorded = || format!("{} (see `requorum explain` on the leader)", parked.name());
        self.ctrl.parked_question().map_or_else(unrecorded, |question| question.text.clone())
    }

    pub(crate) fn awaited_approval(&self, attempt: u64) -> Result<WaitingFor, Reason> {
        // Agents of earlier releases also ask in phase `restoring`.
        let asks = matches!(self.ctrl.phase, Phase::Fencing | Phase::Restoring);
        match self.ctrl.parked.filter(|_| asks && attempt == self.ctrl.attempt) {
            Some(WaitingFor::Approval(ApprovalReason::NoSource)) => Err(Reason::new(
                ReasonCode::NoSnapshot,
                "there is nothing to restore, so there is nothing to approve: bring back a machine \
                 that has data, add a snapshot, or run `requorum abort`",
            )),
            Some(parked @ WaitingFor::Approval(_)) => Ok(parked),
            Some(WaitingFor::MinMembers) => Err(Reason::new(
                ReasonCode::MinMembers,
                "the attempt is waiting for agents, not for an approval: start the missing agents",
            )),
            None => Err(Reason::new(
                ReasonCode::ApprovalNeeded,
                "no such attempt is waiting for approval; `requorum status` shows what the agents are waiting for",
            )),
        }
    }
}
