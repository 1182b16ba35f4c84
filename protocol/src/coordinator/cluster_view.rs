//! One consistent view of the cluster: the records, the state of this node and the votes. Every phase
//! decides from it alone.

use crate::{
    cluster::{Member, MemberId, Seat, SeatId},
    coordinator::{policy::Policy, restore::terms::Decided, state::Coordinator},
    limits::Timers,
    member_data::DataCondition,
    mutant::{self, Mutant},
    observation::{
        AttemptId, EtcdStatus, LogState, MemberData, NodeObservation, ProbeResult, Process,
    },
    pace::AgentPace,
    plan::Plan,
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Diverged, Owner, Records, SeatRecord},
    time::Moment,
    turn::Effect,
    vote::Health,
};
use alloc::{borrow::Cow, boxed::Box, string::String};
use core::fmt::Display;

/// What to do if the data dir holds the voter of another seat, which no agent starts or moves.
pub(super) const ANOTHERS_VOTER: &str = "the data dir holds the member of another seat, so the agent leaves it alone: \
    mount this node's own volume, or if this is only a copy, move `member` out of the data dir";

/// What a rule wants to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Begin this effect.
    Do(Effect, Reason),
    /// Do nothing, for this reason.
    Wait(Reason),
}

impl Step {
    pub(crate) fn act(
        effect: impl Into<Effect>,
        code: ReasonCode,
        text: impl Into<Cow<'static, str>>,
    ) -> Option<Self> {
        Some(Self::Do(effect.into(), Reason::new(code, text)))
    }

    pub(crate) fn wait(code: ReasonCode, text: impl Into<Cow<'static, str>>) -> Option<Self> {
        Some(Self::Wait(Reason::new(code, text)))
    }
}

/// The view of one turn.
pub(crate) struct ClusterView<'a> {
    pub(crate) now: Moment,
    pub(crate) core: &'a Coordinator,
    pub(crate) ctrl: &'a ClusterRecord,
    pub(crate) records: &'a Records,
    pub(crate) observation: &'a NodeObservation,
    /// When the observation began.
    pub(crate) observed_at: Moment,
    /// This agent's seat.
    pub(crate) seat_id: SeatId,
    /// The record of this agent's seat.
    pub(crate) mine: &'a SeatRecord,
    /// This machine's data, if it has diverged.
    pub(crate) diverged: Option<Box<Diverged>>,
    /// The kind of restore, once it is decided. Reset it in a view that is made from another.
    pub(crate) restore: Decided,
}

impl<'a> ClusterView<'a> {
    pub(crate) fn timers(&self) -> &'a Timers {
        let is_short = self.ctrl.has_witness() && self.policy().confirms_early;
        if is_short { &self.core.witness_timers } else { &self.core.policy.timers }
    }

    pub(crate) const fn policy(&self) -> &'a Policy {
        &self.core.policy
    }

    pub(crate) fn data(&self) -> &'a MemberData {
        &self.observation.data
    }

    /// This process as the recorded owner of the seat, if it is the owner.
    pub(crate) fn owner(&self) -> Option<&Owner> {
        self.mine.owner.as_ref().filter(|owner| owner.nonce == self.core.me.nonce)
    }

    /// Whether this machine ran the seat's member in the present incarnation.
    pub(crate) fn ran_here(&self) -> bool {
        let me = &self.core.me.instance;
        let anybody = mutant::is(Mutant::RanByOwner) && self.owner().is_some();
        self.mine
            .ran
            .as_ref()
            .is_some_and(|ran| ran.inc == self.ctrl.inc && (ran.instance == *me || anybody))
    }

    /// Whether no machine has run the seat's member in the present incarnation.
    pub(crate) fn nobody_ran(&self) -> bool {
        self.mine.ran.as_ref().is_none_or(|ran| ran.inc < self.ctrl.inc)
    }

    /// The member on record for this seat.
    pub(crate) fn my_member(&self) -> Option<Member> {
        self.ctrl.members.iter().copied().find(|member| member.seat_id == self.seat_id)
    }

    /// The incarnation of the data dir or of the running etcd. If the data dir was deleted while etcd was running, this
    /// is the incarnation recorded at the last start. `None`: unknown, or the data is foreign.
    pub(crate) fn data_inc(&self) -> Option<u64> {
        if self.foreign_data().is_some() {
            return None;
        }
        match &self.data().log {
            LogState::Present { cluster_id, .. } if Some(*cluster_id) == self.ctrl.cluster_id => {
                Some(self.ctrl.inc)
            }
            LogState::Present { .. } => self.noted_inc(),
            LogState::Missing | LogState::Unreadable(_) => self.ran_inc(),
        }
    }

    fn noted_inc(&self) -> Option<u64> {
        self.data().incarnation.as_ref().map(|belongs| belongs.inc).or_else(|| self.ran_inc())
    }

    /// Why the data in place does not belong to this seat's member: it is another cluster's, or another
    /// member's. Such data is neither started nor counted.
    pub(crate) fn foreign_data(&self) -> Option<String> {
        if mutant::is(Mutant::StartForeign) {
            return None;
        }
        let LogState::Present { cluster_id, member_id } = self.data().log else { return None };
        if matches!(self.data_condition(), DataCondition::OlderCopy | DataCondition::CutLog) {
            return None;
        }
        let cluster = self.ctrl.cluster_id?;
        let ran = self.mine.ran.as_ref().filter(|_| self.ran_here())?;
        let whose = if cluster_id != cluster && self.noted_inc() == Some(self.ctrl.inc) {
            alloc::format!("of etcd cluster {cluster_id}, not {cluster}")
        } else if cluster_id == cluster
            && member_id != ran.member_id
            && self.ctrl.op.as_ref().is_none_or(|op| op.seat_id != self.seat_id)
            && self.ctrl.drift.is_none()
        {
            // During a replacement of this seat, or after a manual membership change, a different member id may be
            // valid.
            alloc::format!("of etcd member {member_id}, not {}", ran.member_id)
        } else {
            return None;
        };
        // A replacement would remove this seat's voter, and then wait for the same step.
        if self.ctrl.members.iter().any(|it| it.id == member_id && it.seat_id != self.seat_id) {
            return Some(ANOTHERS_VOTER.into());
        }
        let text = alloc::format!(
            "the data dir holds data {whose}, so the agent does not start etcd on it"
        );
        if self.this_machine_is_attested() {
            return Some(
                text + "; this machine was attested to be gone, and `requorum status` shows how to replace it",
            );
        }
        Some(alloc::format!(
            "{text}: mount the right volume, or if the member was replaced by hand, run `requorum replace {}`",
            self.core.me.name
        ))
    }

    pub(crate) fn ran_inc(&self) -> Option<u64> {
        let remembered = self.observation.persistent_state.ran.as_ref().map(|ran| ran.inc);
        let recorded = self
            .mine
            .ran
            .as_ref()
            .filter(|ran| ran.instance == self.core.me.instance)
            .map(|ran| ran.inc);
        remembered.max(recorded)
    }

    /// The highest fence marker of this machine, on disk or in memory.
    pub(crate) fn marker(&self) -> Option<AttemptId> {
        self.observation.persistent_state.fence_marker.max(self.core.known.fence.marker)
    }

    /// Whether a fence marker forbids this machine to run data of incarnation `inc`
    /// (docs/protocol/starting-etcd.md#boot-rule, rule 1).
    pub(crate) fn is_forbidden(&self, inc: u64) -> bool {
        if mutant::is(Mutant::BootIgnoresMarker) {
            return false;
        }
        let retired = self.observation.persistent_state.retired.max(self.core.known.fence.retired);
        inc <= retired || self.marker().is_some_and(|marker| inc <= marker.inc)
    }

    /// The status of this machine's etcd, if it belongs to the present incarnation and has not diverged.
    pub(crate) fn answer(&self) -> Option<&'a EtcdStatus> {
        match &self.observation.etcd {
            ProbeResult::Status(status)
                if Some(status.cluster_id) == self.ctrl.cluster_id && self.diverged.is_none() =>
            {
                Some(status)
            }
            ProbeResult::Status(_) | ProbeResult::Refused { .. } | ProbeResult::NoAnswer => None,
        }
    }

    /// Whether this machine's member has just answered a linearizable read, which proves a quorum.
    pub(crate) fn reaches_quorum(&self) -> bool {
        self.answer().is_some_and(|status| status.linearizable)
    }

    /// Whether this machine's member or any fresh vote proves a quorum.
    pub(crate) fn quorum_is_proven(&self) -> bool {
        self.reaches_quorum()
            || self.core.known.votes.veto(self.ctrl.inc, self.now, self.timers())
            || self.ctrl.seats.iter().any(|seat| self.slow_vote(seat.id).is_some())
    }

    /// Whether the latest observation proves that etcd is stopped.
    pub(crate) fn is_stopped(&self) -> bool {
        self.observation.process.is_stopped()
    }

    /// Whether an operator stopped this machine's member after it had served clients in the
    /// present incarnation. A restored member that has not served yet is started by its agent,
    /// which alone knows when.
    pub(crate) fn is_kept_down(&self) -> bool {
        self.observation.process == Process::StoppedByOperator
            && self.observation.persistent_state.opened >= self.ctrl.inc
    }

    /// Whether this process wrote `ran` itself and has not started the member since. Only then may etcd start
    /// on an empty data dir; otherwise the member had a log once, with its Raft votes in it. A member that was
    /// restored from a snapshot has a log before its first start, so without one it has lost its data.
    pub(crate) fn never_started(&self) -> bool {
        let unstarted = self.core.known.etcd.unstarted.as_ref();
        let unstarted = unstarted.filter(|ran| ran.plan.is_empty() || self.ctrl.began_empty());
        unstarted.is_some() && unstarted == self.mine.ran.as_ref()
    }

    /// The plan on record for the present incarnation, if it was downloaded.
    pub(crate) fn plan(&self) -> Option<&'a Plan> {
        let (pin, plan) = self.core.known.plans.fetched.as_ref()?;
        (Some(pin) == self.ctrl.plan.as_ref()).then_some(plan)
    }

    /// Whether the data in place belongs to the cluster that this plan creates.
    pub(crate) fn holds_plan(&self, plan: &Plan) -> bool {
        matches!(self.data().log, LogState::Present { cluster_id, .. } if cluster_id == plan.cluster_id())
    }

    /// A seat's vote, if it is fresh.
    pub(crate) fn vote(&self, seat_id: SeatId) -> Option<&'a crate::vote::Vote> {
        self.core
            .known
            .votes
            .fresh(seat_id, self.now, self.timers())
            .or_else(|| self.slow_vote(seat_id))
    }

    /// A healthy vote that was written at the slow pace and is not overdue. It counts only while this agent's own
    /// member has a quorum, so it never hides a quorum loss. A command without an agent has no member, and uses the
    /// vote's timestamp.
    fn slow_vote(&self, seat_id: SeatId) -> Option<&'a crate::vote::Vote> {
        if self.ctrl.pace == AgentPace::Fast {
            return None;
        }
        let (vote, read) = self.core.known.votes.calm(seat_id)?;
        let age = if self.policy().observes {
            let mut ages =
                self.core.known.exchange.ages.iter().filter(|_| self.ctrl.pace.is_slow());
            ages.find(|(of, _)| *of == seat_id)?.1
        } else {
            self.reaches_quorum().then(|| self.now.since(read))?
        };
        let is_current = age <= self.timers().slow_vote_late() + self.timers().gap;
        (is_current && vote.inc == self.ctrl.inc && vote.health == Health::Healthy).then_some(vote)
    }

    /// What an operator can do about a seat whose vote can't be read, because another
    /// object lies under its key or the store does not deliver it.
    pub(crate) fn unreadable_vote(&self, seat_id: SeatId) -> Option<String> {
        if let Some((_, why)) =
            self.core.known.exchange.failed.iter().find(|(of, _)| *of == seat_id)
        {
            return Some(alloc::format!(
                "{}: could not read its vote, so its state is unknown ({why}); check the store and \
                 this node's access to that object",
                self.name(seat_id)
            ));
        }
        let mut unreadable = self.core.known.exchange.unreadable.iter();
        let (_, why) = unreadable.find(|(of, _)| *of == seat_id)?;
        Some(alloc::format!(
            "{}: its vote can't be read and counts as missing ({why}); start its agent, which \
             replaces that object",
            self.name(seat_id)
        ))
    }

    /// Whether the last read of a seat's vote failed, so that its content is unknown.
    pub(crate) fn is_vote_unread(&self, seat_id: SeatId) -> bool {
        self.core.known.exchange.failed.iter().any(|(of, _)| *of == seat_id)
    }

    /// Whether a seat's machine is gone, and no other one has taken its place.
    pub(crate) fn is_vacant(&self, seat_id: SeatId) -> bool {
        self.records.seat(seat_id).is_vacant() && self.vote(seat_id).is_none()
    }

    /// Whether the records list a member as a voter.
    pub(crate) fn is_recorded_voter(&self, id: MemberId) -> bool {
        self.ctrl.members.iter().any(|member| member.id == id)
    }

    /// `name: text; name: text` for the seats for which `text` returns a value; `None` if there is no such seat.
    pub(crate) fn about_seats<T: Display>(
        &self,
        text: impl Fn(SeatId) -> Option<T>,
    ) -> Option<String> {
        let line = |seat: &Seat| Some(alloc::format!("{}: {}", seat.name, text(seat.id)?));
        self.ctrl.seats.iter().filter_map(line).reduce(|lines, line| lines + "; " + &line)
    }

    /// A seat's name for a message. A voter without an agent has only its id.
    pub(crate) fn name(&self, seat_id: SeatId) -> String {
        let unnamed = || {
            let voter = self.ctrl.members.iter().find(|member| member.seat_id == seat_id);
            voter.map_or_else(
                || alloc::format!("seat {seat_id}"),
                |voter| alloc::format!("etcd member {}, which has no agent", voter.id),
            )
        };
        self.ctrl.seat(seat_id).map_or_else(unnamed, |seat| seat.name.clone())
    }
}
