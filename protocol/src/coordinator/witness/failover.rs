//! Rules 1 to 4: which half fences, and when an attempt may commit without the other.

use crate::{
    change,
    cluster::{Seat, SeatId, blocking},
    coordinator::{
        cluster_view::{ClusterView, Step},
        policy::Mode,
    },
    fence::{self, FenceStatus},
    mutant::{self, Mutant},
    plan::RestoreSource,
    reason::ReasonCode,
    registry::{ApprovalReason, NamedHalf, Phase, WaitingFor, Witness},
    time::Span,
    turn::TableEffect,
    vote::Health,
    witness::allows_failover,
};
use alloc::{format, string::String, vec::Vec};

impl<'a> ClusterView<'a> {
    pub(crate) fn witness(&self) -> Option<&'a Witness> {
        self.ctrl.witness.as_deref()
    }

    /// Whether one half may be restored without the other.
    fn may_name_half(&self) -> bool {
        self.witness().is_some() && self.diverged_seats().next().is_none()
    }

    fn may_fail_over(&self) -> bool {
        self.may_name_half() && allows_failover(self.ctrl)
    }

    /// Sorts seats so that the first half is the preferred site.
    pub(super) fn preferred_first(&self, mut seats: Vec<SeatId>) -> Vec<SeatId> {
        seats.sort_by_key(|id| (self.witness().is_none_or(|it| !it.prefer.contains(id)), *id));
        seats
    }

    /// The voters, if they have halves. A learner whose promotion may have succeeded counts.
    fn even_voters(&self) -> Option<Vec<SeatId>> {
        let ctrl = Some(self.ctrl).filter(|_| self.may_name_half())?;
        let intent = ctrl.intent.as_ref().filter(|it| it.len() > ctrl.members.len());
        let voters = intent.unwrap_or(&ctrl.members).iter().map(|it| it.seat_id);
        let voters = self.preferred_first(voters.collect());
        voters.len().is_multiple_of(2).then_some(voters)
    }

    /// Whether nothing is known that keeps a node from restoring.
    pub(super) fn can_restore(&self, seat_id: SeatId) -> bool {
        self.why_left_out(seat_id, None).is_none() && self.shortage_of(seat_id).is_none()
    }

    /// Rule 1: the half that fails over in the open attempt, or that would in the next one.
    pub(crate) fn winning_half(&self) -> Option<Vec<SeatId>> {
        if self.ctrl.phase == Phase::Fencing {
            return self.ctrl.named_half().map(Into::into);
        }
        self.half_to_name().filter(|_| allows_failover(self.ctrl))
    }

    /// Rule 1: the half that the next attempt would name.
    fn half_to_name(&self) -> Option<Vec<SeatId>> {
        let voters = self.even_voters().filter(|_| !mutant::is(Mutant::NoHalfNamed))?;
        let reports = Vec::from_iter(voters.iter().filter_map(|id| self.health_of(*id)));
        let count = |health| reports.iter().filter(|it| **it == health).count();
        let size = voters.len() / 2;
        // Members that are down get one restart first, unless their agents report a conflict: no attempt begins on
        // nodes with one. A half that operators have stopped is theirs to start.
        let is_unfit = |id: &SeatId| {
            self.conflict_of(*id).is_some() && self.health_of(*id) != Some(Health::NoQuorum)
        };
        let is_broken = (self.ctrl.aborts > 0 || voters.iter().any(is_unfit))
            && reports.len() > size
            && count(Health::StoppedByOperator) < size;
        if count(Health::NoQuorum) <= size && !is_broken {
            return None;
        }
        let last = self.witness()?.half.as_ref();
        let failed = last.filter(|it| {
            it.is_withdrawn && it.attempt == self.ctrl.attempt && self.ctrl.aborts > 0
        });
        let is_able = |id: &SeatId| {
            self.ctrl.is_member(*id)
                && self.health_of(*id) == Some(Health::NoQuorum)
                && self.can_restore(*id)
        };
        // If each site has lost members, the rest may be a half too.
        let rest = Vec::from_iter(voters.iter().copied().filter(is_able));
        let halves = voters.chunks(size).chain([&rest[..]]);
        let able = halves.filter(|half| half.len() == size && half.iter().all(is_able));
        let rank = |half: &&[SeatId]| {
            let is_unready = half.iter().any(|id| self.has_failed_its_checks(*id));
            (failed.is_some_and(|it| it.seats == *half), is_unready)
        };
        able.min_by_key(rank).map(Into::into)
    }

    /// Whether half of the voters report that they have data but no quorum, and the others are silent.
    pub(crate) fn is_half_alone(&self) -> bool {
        self.even_voters().filter(|_| allows_failover(self.ctrl)).is_some_and(|voters| {
            let reports =
                Vec::from_iter(voters.iter().filter_map(|id| Some((*id, self.health_of(*id)?))));
            reports.len() * 2 == voters.len()
                && reports.iter().all(|(id, health)| {
                    self.ctrl.is_member(*id) && matches!(health, Health::NoQuorum | Health::Stopped)
                })
        })
    }

    /// What the write that begins an attempt adds to the record, and to its reason.
    pub(crate) fn name_half(&self) -> Option<(Witness, String)> {
        let seats = self.half_to_name()?;
        let text =
            format!("; it will restore the cluster on {} alone", self.names(&seats).join(", "));
        let half = Some(NamedHalf { attempt: self.ctrl.attempt + 1, seats, is_withdrawn: false });
        Some((Witness { half, ..self.witness()?.clone() }, text))
    }

    pub(super) fn names(&self, seats: &[SeatId]) -> Vec<String> {
        seats.iter().map(|id| self.name(*id)).collect()
    }

    /// Rule 2: whether a seat takes no part in the open attempt.
    pub(crate) fn stands_by(&self, seat_id: SeatId) -> bool {
        self.ctrl.named_half().is_some_and(|half| !half.contains(&seat_id))
            && !mutant::is(Mutant::BothHalvesFence)
    }

    /// Rule 2: lets all voters fence if the named half can't finish alone.
    pub(crate) fn withdraw_half(&self, standing: &FenceStatus) -> Option<Step> {
        let half = self.ctrl.named_half()?;
        let is_fenced = half.iter().all(|id| !standing.missing.contains(id));
        let lacks_data = match self.ctrl.parked {
            None | Some(WaitingFor::Approval(ApprovalReason::Ask)) => false,
            // Once both halves have been tried, the question stays open for an operator.
            Some(WaitingFor::Approval(ApprovalReason::Doubt | ApprovalReason::Loss)) => {
                self.ctrl.aborts < 2
            }
            Some(_) => true,
        };
        // Otherwise both halves could be given up in turn, each just before it is done.
        let patience = if self.ctrl.aborts > 0 { 2 } else { 1 };
        let silence = half.iter().map(|id| self.core.known.votes.unchanged_for(*id)).max()?;
        let why = if silence >= self.timers().lin.times(patience) {
            "an agent there is not voting"
        } else if !is_fenced && self.in_phase() >= self.timers().gather.times(patience) {
            "a member there is not fenced yet"
        } else if is_fenced && !self.terms().is_failover() {
            "its logs may lack acknowledged writes"
        } else if lacks_data {
            "its data can't be restored"
        } else {
            return None;
        };
        let mut witness = self.witness()?.clone();
        witness.half.as_mut()?.is_withdrawn = true;
        let text = format!(
            "lets all members be fenced, because the site of {} can't go on alone: {why}",
            self.names(half).join(", ")
        );
        let change =
            change::park(self.ctrl, None).with_ctrl(|it| it.witness = Some(witness.into()));
        Step::act(TableEffect::Write(change), ReasonCode::Fencing, text)
    }

    /// Rule 3: whether the fenced logs hold every write that is ever acknowledged, and none was given up.
    pub(crate) fn fences_prove_failover(&self) -> bool {
        self.ctrl.phase == Phase::Fencing
            && self.may_fail_over()
            && self.ctrl.approved.iter().all(|it| it.about.is_none())
            && fence::is_intact_half(self.ctrl, self.records)
    }

    /// Rule 3: whether no further fence is to be expected, or needed.
    pub(crate) fn awaits_nobody(&self, standing: &FenceStatus) -> bool {
        standing.missing.iter().all(|id| self.vote(*id).is_none() || self.stands_by(*id))
            && self.terms().is_failover()
    }

    /// Whether the votes show a half that can go on alone, and the fences do not allow a commit yet.
    pub(crate) fn votes_promise_failover(&self) -> bool {
        if self.ctrl.phase != Phase::Fencing {
            return self.winning_half().is_some() || self.is_half_alone();
        }
        let standing = fence::fence_status(self.ctrl, self.records);
        let is_coming = standing.missing.iter().any(|id| self.vote(*id).is_some());
        let has_half = || self.winning_half().is_some() || self.is_half_alone();
        !standing.blocks && is_coming && has_half()
    }

    /// Rule 6: leaves the nodes that are away or may be behind a broken link out of a plan, if enough remain.
    pub(crate) fn keep_one_side(&self, seats: &mut Vec<Seat>) {
        if self.witness().is_none() || mutant::is(Mutant::LoserRestored) {
            return;
        }
        let half = match self.terms().is_failover() {
            true => Some(fence::fence_status(self.ctrl, self.records).intact),
            false if self.ctrl.phase == Phase::Fencing => {
                self.ctrl.half_of_attempt().map(Into::into)
            }
            false => self.winning_half(),
        };
        let plan = self.ctrl.plan.as_ref().filter(|_| !self.ctrl.opened).map(|it| it.sha256);
        let has_not_failed = |id| {
            self.records
                .seat(id)
                .restore
                .as_ref()
                .is_none_or(|it| !it.failed || Some(it.plan) != plan)
        };
        let is_inside =
            |id| half.as_ref().map_or_else(|| self.ctrl.is_member(id), |it| it.contains(&id));
        let is_present = |id| !self.ctrl.is_away_on_request(id);
        for stays in [&has_not_failed as &dyn Fn(SeatId) -> bool, &is_inside, &is_present] {
            if seats.iter().filter(|it| stays(it.id)).count() >= self.terms().min_nodes {
                seats.retain(|it| stays(it.id));
            }
        }
    }

    /// Rule 3: whether the absent voters have every acknowledged write. Nodes without a voter can't make up for them.
    pub(crate) fn lacks_a_half(&self, source: Option<&RestoreSource>) -> bool {
        let absent = self.ctrl.voters_with_agents().filter(|it| {
            self.why_left_out(it.seat_id, source).is_some()
                && !self.records.is_attested(it.seat_id, self.ctrl.inc)
        });
        self.witness().is_some()
            && self.ctrl.seats.iter().any(|it| !self.ctrl.is_member(it.id))
            && absent.count() >= blocking(self.ctrl.members.len())
    }

    /// Whether the nodes of the committed plan are too silent to start it. Others can restore the same source.
    pub(crate) fn is_winner_gone(&self) -> bool {
        self.is_half_silent_for(self.timers().lin)
    }

    fn is_half_silent_for(&self, span: Span) -> bool {
        let votes = &self.core.known.votes;
        let silent = self.ctrl.members.iter().filter(|it| votes.unchanged_for(it.seat_id) >= span);
        self.witness().is_some() && silent.count() >= blocking(self.ctrl.members.len())
    }

    /// Whether half of the restored members are silent. The others are then enough to fence their incarnation.
    /// A starting etcd does not answer, which delays its agent's vote, so this waits twice as long as usual.
    pub(crate) fn is_restored_half_gone(&self) -> bool {
        let voting = self.ctrl.members.iter().filter(|it| self.vote(it.seat_id).is_some());
        self.is_half_silent_for(self.timers().lin.times(2))
            && voting.count() >= blocking(self.ctrl.members.len())
    }

    /// Whether more than half of the restored members have run for twice as long as a vote is fresh, and still report
    /// no quorum. Then the link is cut, and one half can be restored without it.
    pub(crate) fn is_restored_across_a_cut(&self) -> bool {
        let is_cut_off = |id: SeatId| {
            let started = self.core.known.since.ran.get(&id).map(|(_, since)| *since);
            let since = self.failing_since(id).max(started);
            self.health_of(id) == Some(Health::NoQuorum)
                && since.is_some_and(|since| self.now.since(since) >= self.timers().lin.times(2))
        };
        let cut_off = self.ctrl.members.iter().filter(|it| is_cut_off(it.seat_id));
        cut_off.count() * 2 > self.ctrl.members.len() && self.half_to_name().is_some()
    }

    /// For how long an attempt waits for fences. A rollback needs all, so it soon gives way to a failover.
    pub(crate) fn time_for_fences(&self, standing: &FenceStatus) -> Span {
        let lin = self.timers().lin;
        let is_silent = |id: &SeatId| self.core.known.votes.unchanged_for(*id) >= lin;
        let silent =
            standing.missing.iter().filter(|id| self.ctrl.is_member(**id) && is_silent(id));
        let gives_way = self.witness().is_some()
            && self.ctrl.opened
            && self.is_rollback()
            && self.policy().mode == Mode::Automatic
            && silent.count() * 2 == self.ctrl.members.len();
        if gives_way { lin.times(2) } else { self.timers().fence }
    }
}
