//! Cancels a replacement that can't be finished: the learner is removed, and the seat has no voter until its next
//! replacement.
//!
//! An operator cancels it with `requorum abort`. The leader does so if the learner does not start and another seat
//! could get a new member, because etcd allows only one learner at a time.
//!
//! A learner has no vote, so nothing is lost with it. If its promotion may still succeed, it counts as a
//! voter until etcd no longer lists it. A paused earlier leader may add a learner again; `is_stray`
//! recognises it, and it is removed as soon as it is in the way.

use super::candidates::Candidate;
use crate::{
    change,
    coordinator::{
        cluster_view::{ClusterView, Step},
        operator::CommandResult,
        replace::compare_members::unrecorded,
    },
    detail::Drift,
    mutant::{self, Mutant},
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Operation, Stage},
    turn::{Effect, EtcdEffect, Lane, ListedMember},
    vote::Health,
};
use alloc::string::String;

/// How long a replacement may stall while its agent votes, in multiples of `timers.replace`. Joining and the first
/// start may take several calls, each up to its own deadline.
const STANDSTILL: u64 = 6;

impl ClusterView<'_> {
    /// Cancels a stalled replacement if another seat could get a new member. It has stalled if the learner's machine is
    /// gone, its agent is silent for `timers.replace`, or no etcd runs there for `STANDSTILL` times as long.
    pub(super) fn give_way(&self, op: &Operation, listed: &[ListedMember]) -> Option<Step> {
        let (known, patience) = (&self.core.known, self.timers().replace);
        let since = known.since.version.map(|(_, since)| since);
        let stands_still =
            since.is_some_and(|since| self.now.since(since) >= patience.times(STANDSTILL));
        let late = match self.vote(op.seat_id) {
            None => self.is_vacant(op.seat_id) || known.votes.unchanged_for(op.seat_id) >= patience,
            Some(vote) => stands_still && vote.health != Health::NoQuorum,
        };
        let is_promoted = listed.iter().any(|it| Some(it.id) == op.added && !it.learner);
        if !late
            || (is_promoted && op.stage == Stage::Promoting)
            || mutant::is(Mutant::NeverGivesWay)
        {
            return None;
        }
        let next = self.next_beside(op, listed)?;
        let (late, next) = (self.name(op.seat_id), self.name(next.seat_id));
        let text = alloc::format!(
            "the learner of {late} does not start; it is removed so that {next} can be replaced"
        );
        self.write_operation(self.called_off(op), text)
    }

    /// Another seat that could get a new member now.
    pub(super) fn next_beside(&self, op: &Operation, listed: &[ListedMember]) -> Option<Candidate> {
        let mut others = self.candidates().filter(|candidate| candidate.seat_id != op.seat_id);
        others.find(|candidate| self.has_room(candidate, listed))
    }

    /// The cluster record with the replacement cancelled. A learner that may be a voter
    /// soon is removed first.
    pub(crate) fn called_off(&self, op: &Operation) -> ClusterRecord {
        if let Some(added) = op.added.filter(|_| op.stage == Stage::Promoting) {
            return self.begun_again(op, added);
        }
        let op = Some(Operation { stage: Stage::CalledOff, ..op.clone() });
        ClusterRecord { op, intent: None, ..self.ctrl.clone() }
    }

    /// The last stage of a cancelled replacement: removes the learner from etcd, then the replacement from
    /// the record. A learner that was promoted by hand meanwhile is recorded as a change made by hand.
    pub(super) fn take_back(&self, at_seat: Option<&ListedMember>) -> Option<Step> {
        self.remove_learner(at_seat).or_else(|| {
            let drift = Drift::encode(at_seat.map(unrecorded)).or_else(|| self.ctrl.drift.clone());
            let after = ClusterRecord { op: None, intent: None, drift, ..self.ctrl.clone() };
            self.write_operation(after, "the replacement is cancelled")
        })
    }

    /// The record follows a last survivor only between operations. A learner that was added before that would receive
    /// the forced log, and count as diverged.
    pub(super) fn await_following(&self, listed: &[ListedMember]) -> Option<Step> {
        self.own_record().filter(|_| listed.len() == 1 && self.ctrl.members.len() > 1)?;
        let Some(op) = &self.ctrl.op else {
            return Step::wait(
                ReasonCode::Replacing,
                "waits until the forced membership is on record",
            );
        };
        let name = self.name(op.seat_id);
        let text = alloc::format!(
            "the membership change of {name} ends, because etcd was forced to one member"
        );
        self.end_as_last_voter(listed, text)
    }

    /// Ends the operation after all other voters were removed by hand. An agent calls only its own member, so no other
    /// agent's call can still succeed.
    pub(super) fn end_as_last_voter(&self, listed: &[ListedMember], text: String) -> Option<Step> {
        // An older list may lack a promotion, and only a later observation shows that etcd was not forced.
        if self.current_list().is_none_or(|(asked, _)| asked > self.observed_at) {
            return Step::wait(ReasonCode::Replacing, text);
        }
        let drift = self.drift_of(&self.ctrl.members, listed);
        let after = ClusterRecord { op: None, intent: None, drift, ..self.ctrl.clone() };
        self.remove_learner(None).or_else(|| self.write_operation(after, text))
    }

    /// Removes a seat's learner, or waits for a call that may still add one.
    pub(super) fn remove_learner(&self, at_seat: Option<&ListedMember>) -> Option<Step> {
        if let Some(learner) = at_seat.filter(|member| member.learner) {
            let effect = Effect::Etcd(EtcdEffect::RemoveMember(learner.id));
            return Step::act(effect, ReasonCode::Replacing, "removes the learner again");
        }
        let call = self.core.lanes.running(Lane::Etcd);
        if call.is_some_and(|call| *call != Effect::Etcd(EtcdEffect::ListMembers)) {
            return Step::wait(
                ReasonCode::Replacing,
                "waits for etcd's response to the last membership change",
            );
        }
        None
    }

    /// Whether this is a learner at one of the seats that was never started, or is stopped according to its agent. A
    /// replacement of the same seat reuses the learner if it never started; otherwise it is removed first.
    pub(super) fn is_stray(&self, listed: &ListedMember) -> bool {
        let seat = self.ctrl.seats.iter().find(|seat| seat.peer_url == listed.peer_url);
        let is_idle = |seat_id| self.vote(seat_id).is_some_and(|vote| vote.health.is_stopped());
        listed.learner && seat.is_some_and(|seat| !listed.started || is_idle(seat.id))
    }

    /// Why `op` keeps another change from beginning. It suggests only a command that would end `op`.
    pub(crate) fn why_busy(&self, op: &Operation) -> String {
        let name = self.name(op.seat_id);
        let what = match (op.stage, self.ctrl.is_away(op.seat_id)) {
            (Stage::Leaving, _) => "being removed",
            (_, true) => "being taken out",
            (_, false) => "getting a new member",
        };
        let abort = || ", or run `requorum abort`".into();
        let otherwise = match op.stage {
            // After `abort`, a seat whose agent votes would get another learner at once.
            Stage::Removed | Stage::Added if self.vote(op.seat_id).is_some() => {
                alloc::format!(", or take {name} out with `requorum remove {name}`")
            }
            Stage::Removed | Stage::Added => abort(),
            Stage::Promoting if self.is_overdue() => abort(),
            Stage::Intent | Stage::Promoting | Stage::Leaving | Stage::CalledOff => {
                String::from("; `requorum status` shows what it waits for")
            }
        };
        alloc::format!(
            "{name} is {what}, and members are changed one at a time: wait until that is done{otherwise}"
        )
    }

    /// Cancels the replacement for an operator.
    pub(crate) fn decide_cancel(&self, op: &Operation) -> CommandResult {
        let name = self.name(op.seat_id);
        let refused = |why: String| Err(Reason::new(ReasonCode::ReplaceWaits, why));
        match op.stage {
            Stage::Removed | Stage::Added | Stage::Promoting => {
                let text = if op.stage == Stage::Promoting {
                    alloc::format!(
                        "the new member of {name} will be removed and another one added; to leave the seat without \
                         a voter, run `requorum abort` again at that point"
                    )
                } else {
                    alloc::format!(
                        "the replacement of {name} is cancelled: its seat has no voter \
                         until it is refilled, which the agents do as soon as they can, unless they are paused"
                    )
                };
                let reason = Reason::new(ReasonCode::Requested, text);
                Ok((change::operator_command(self.ctrl, self.called_off(op)), reason))
            }
            Stage::Intent => refused(alloc::format!(
                "the old member of {name} is being removed, which can't be undone: run `requorum \
                 abort` again once it is gone (`requorum status` shows what this waits for)"
            )),
            Stage::Leaving => refused(alloc::format!(
                "{name} is being removed, which can't be undone: to add it again, run `requorum join` there \
                 once it is gone"
            )),
            Stage::CalledOff => refused(alloc::format!(
                "the replacement of {name} is already being cancelled; `requorum status` \
                 shows what this waits for"
            )),
        }
    }
}
