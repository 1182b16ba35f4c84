//! Chooses the seat that gets a new member next, and decides whether that is safe now
//! (docs/protocol/membership.md#replacing-one-member).
//!
//! In: votes, records and etcd's own member list. An operator may also choose the seat
//! with `requorum replace`.

use crate::{
    change,
    cluster::{Member, MemberId, Seat, SeatId, quorum},
    coordinator::{
        cluster_view::{ClusterView, Step},
        operator::CommandResult,
        policy::Mode,
    },
    mutant::{self, Mutant},
    reason::{Reason, ReasonCode},
    received_votes::QuorumState,
    registry::{ClusterRecord, Operation, Stage},
    time::Moment,
    turn::ListedMember,
    vote::Health,
};
use alloc::{borrow::Cow, string::String, vec::Vec};

/// A seat that needs a new member.
#[derive(Clone, Copy)]
pub(crate) struct Candidate {
    pub(crate) seat_id: SeatId,
    /// The member to remove, if the seat has one.
    pub(crate) removed: Option<MemberId>,
    pub(crate) because: &'static str,
}

impl ClusterView<'_> {
    /// Whether a seat should get a new member automatically.
    pub(crate) fn wants_replacement(&self) -> bool {
        self.quorum_is_proven() && self.candidates().next().is_some()
    }

    /// The seats whose member should be taken out or replaced. Voters come first, because a seat without a voter
    /// does not count toward the quorum size, and its replacement may just have failed. Such seats take turns.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = Candidate> {
        let on = self.policy().mode != Mode::Off;
        let all = move || {
            let seats = self.ctrl.seats.iter().filter(move |_| on);
            seats.filter_map(|seat| self.candidate(seat))
        };
        let lost = all().filter(|candidate| candidate.removed.is_some());
        let away = self.ctrl.voters_with_agents().filter(|it| self.is_departing(it.seat_id));
        let away = away.map(|it| Candidate {
            seat_id: it.seat_id,
            removed: Some(it.id),
            because: "it is away",
        });
        let mut empty = Vec::from_iter(all().filter(|candidate| candidate.removed.is_none()));
        empty.sort_by_key(|candidate| self.last_tried(candidate.seat_id));
        away.chain(lost).chain(empty)
    }

    /// When a seat's last member of this incarnation was recorded.
    fn last_tried(&self, seat_id: SeatId) -> Option<Moment> {
        self.records.seat(seat_id).ran.as_ref().filter(|ran| ran.inc == self.ctrl.inc)?;
        self.core.known.since.ran.get(&seat_id).map(|(_, since)| *since)
    }

    /// A seat that needs a new member: its agent has reported lost data for `timers.replace`, its machine was
    /// attested to be gone and another one votes, or it has no voter.
    pub(crate) fn candidate(&self, seat: &Seat) -> Option<Candidate> {
        let seat_id = seat.id;
        if self.ctrl.is_away(seat_id) && !mutant::is(Mutant::AwayRefilled) {
            return None;
        }
        let vote = self.vote(seat_id).filter(|vote| vote.health.is_failure())?;
        if self.is_attested_away(seat_id) || self.conflict_of(seat_id).is_some() {
            return None; // that machine may never run this incarnation again, or can't start a new member
        }
        let member = self.ctrl.members.iter().find(|member| member.seat_id == seat_id);
        self.core.known.votes.failing_since(seat_id, self.now, self.timers())?;
        let mut unattended =
            self.ctrl.unattended.iter().filter(|member| self.is_recorded_voter(member.id));
        let stale = unattended.find(|member| member.peer_url == seat.peer_url);
        let because = match (member, vote.health) {
            // That member may run where no agent observes it.
            (None, _) if stale.is_some_and(|stale| stale.started) => return None,
            (None, Health::DataLost | Health::NeverRan | Health::Stopped) if stale.is_some() => {
                "its member was never started"
            }
            (Some(_), Health::DataLost) if self.is_left_to_operator(seat_id) => return None,
            (Some(_), Health::DataLost) if self.has_failed_long(seat_id) => "its data is lost",
            (Some(_), Health::NeverRan) if self.records.is_attested(seat_id, self.ctrl.inc) => {
                "its machine was attested to be gone"
            }
            (Some(_), Health::NeverRan)
                if self.is_planned(seat_id) && self.successor(seat).is_some() =>
            {
                "its machine was replaced before it started the member"
            }
            (None, Health::DataLost | Health::NeverRan | Health::Stopped) => {
                "the seat holds no voter"
            }
            (Some(_) | None, _) => return None,
        };
        let removed = member.map(|member| member.id).or_else(|| stale.map(|stale| stale.id));
        Some(Candidate { seat_id, removed, because })
    }

    /// Whether the machine that votes for a seat was attested to be gone.
    pub(crate) fn is_attested_away(&self, seat_id: SeatId) -> bool {
        let attest =
            self.records.seat(seat_id).attest.as_ref().filter(|attest| attest.inc == self.ctrl.inc);
        let speaker = self.vote(seat_id).map(|vote| &vote.instance);
        attest.is_some_and(|attest| speaker == Some(&attest.instance))
    }

    /// Whether the member on record has failed for `timers.replace`. Failures from before it was recorded
    /// belong to another member.
    fn has_failed_long(&self, seat_id: SeatId) -> bool {
        let failing = self.core.known.votes.failing_since(seat_id, self.now, self.timers());
        self.is_long_ago(seat_id, failing)
    }

    /// Whether the member on record has been stopped for `timers.replace`. Time spent failing is not used here: it
    /// includes a learner's catch-up, after which a single stop must not restart the replacement.
    pub(super) fn was_stopped_long(&self, seat_id: SeatId) -> bool {
        let stopped = self.core.known.votes.stopped_since(seat_id, self.now, self.timers());
        self.is_long_ago(seat_id, stopped)
    }

    fn is_long_ago(&self, seat_id: SeatId, since: Option<Moment>) -> bool {
        let recorded = self.core.known.since.ran.get(&seat_id).map(|(_, since)| *since);
        let since = since.map(|since| since.max(recorded.unwrap_or(since)));
        since.is_some_and(|since| self.now.since(since) >= self.timers().replace)
    }

    /// S18: whether a quorum of the other voters is healthy, and more than one of them if there are several. etcd's own
    /// member list is used, because members that were changed by hand may not be on record.
    pub(crate) fn has_room(&self, candidate: &Candidate, listed: &[ListedMember]) -> bool {
        let stays =
            |member: &&ListedMember| !member.learner && Some(member.id) != candidate.removed;
        let others = listed.iter().filter(stays).count();
        let healthy = listed.iter().filter(stays).filter(|member| self.serves(member.id)).count();
        healthy >= quorum(others) && (others <= 1 || healthy > 1)
    }

    /// Waits before a voter that may be alive is removed, if too few of the others are healthy by now (S18).
    /// The replacement is not cancelled, because the removal may already be under way.
    pub(super) fn await_room(
        &self,
        op: &Operation,
        leaves: MemberId,
        listed: &[ListedMember],
    ) -> Option<Step> {
        let votes = listed.iter().any(|member| member.id == leaves && !member.learner);
        let candidate = Candidate { seat_id: op.seat_id, removed: Some(leaves), because: "" };
        let edge = mutant::is(Mutant::ReplacesAtTheEdge);
        if !votes || edge || self.is_gone(op.seat_id) || self.has_room(&candidate, listed) {
            return None;
        }
        let missed = listed.iter().filter(|member| !member.learner && member.id != leaves);
        let missed = missed.filter(|member| !self.serves(member.id));
        let missed = missed.map(|member| alloc::format!("{} at {}", member.id, member.peer_url));
        let text = alloc::format!(
            "{} is not removed yet, because too few of the other members are healthy: bring back {}, or run \
             `etcdctl member remove` for one that is permanently gone",
            self.name(op.seat_id),
            missed.collect::<Vec<String>>().join(", ")
        );
        Step::wait(ReasonCode::ReplaceWaits, text)
    }

    /// Whether a seat's member will never run again: its agent has reported lost data for `timers.replace`,
    /// or its machine was attested to be gone.
    fn is_gone(&self, seat_id: SeatId) -> bool {
        self.vote(seat_id).is_some_and(|vote| match vote.health {
            Health::DataLost => self.has_failed_long(seat_id),
            Health::NeverRan => self.records.is_attested(seat_id, self.ctrl.inc),
            Health::Healthy
            | Health::NoQuorum
            | Health::Stopped
            | Health::StoppedByOperator
            | Health::Unmounted
            | Health::Unknown => false,
        })
    }

    /// Whether a seat's voter or learner runs, according to its agent. The last vote of a machine that was
    /// attested to be gone proves nothing, nor does that of a machine that never ran the member.
    pub(crate) fn runs(&self, seat_id: SeatId) -> bool {
        let runs = |health| matches!(health, Health::Healthy | Health::NoQuorum);
        let machine = self.records.seat(seat_id).starter(self.ctrl.inc);
        let vote = self.vote(seat_id).filter(|vote| Some(&vote.instance) == machine);
        let reported = vote.is_some_and(|vote| vote.inc == self.ctrl.inc && runs(vote.health));
        reported && !self.is_attested_away(seat_id)
    }

    /// Whether a seat's learner receives no entries, although the quorum would depend on it after its promotion.
    pub(super) fn would_be_missed(&self, seat_id: SeatId) -> bool {
        let voters = &self.ctrl.members;
        let healthy = voters.iter().filter(|voter| self.is_healthy(voter.seat_id)).count();
        // Check that the index advances, whatever its value: without writes, even a partitioned learner has all
        // entries.
        healthy < quorum(voters.len() + 1)
            && self.core.known.votes.learner_stalls(seat_id, u64::MAX, self.now, self.timers())
    }

    fn serves(&self, id: MemberId) -> bool {
        let voter = self.ctrl.members.iter().find(|voter| voter.id == id);
        voter.is_some_and(|voter| self.is_healthy(voter.seat_id))
    }

    /// Whether a seat's member is healthy and serves clients. One in quarantine is about to be restarted.
    pub(crate) fn is_healthy(&self, seat_id: SeatId) -> bool {
        self.vote(seat_id).is_some_and(|vote| {
            let healthy = vote.inc == self.ctrl.inc && vote.health == Health::Healthy;
            healthy && !vote.quarantined
        })
    }

    /// Begins a replacement for an operator, or lets one continue without the member's old volume.
    pub(crate) fn decide_replace(&self, seat_id: SeatId, because: String) -> CommandResult {
        // The seat may have been removed since the operator's name for it was looked up.
        self.ctrl.seat(seat_id).ok_or_else(|| Reason::unknown_seat(&self.name(seat_id)))?;
        // The operator saw that the volume is not mounted, so the new member may use what is mounted now.
        let elsewhere = self.vote(seat_id).is_some_and(|vote| vote.health == Health::Unmounted);
        let its = self.ctrl.op.as_ref().filter(|op| op.seat_id == seat_id);
        let waits =
            its.filter(|op| op.stage < Stage::CalledOff && elsewhere && !op.on_other_volume);
        if let Some(refusal) = self.why_no_replacement(seat_id, waits.is_some()) {
            return Err(refusal);
        }
        let after = match waits {
            Some(op) => {
                let op = Some(Operation { on_other_volume: elsewhere, ..op.clone() });
                ClusterRecord { op, ..self.ctrl.clone() }
            }
            None => self.with_replacement(seat_id, because, elsewhere),
        };
        let aside = if elsewhere {
            "its volume is not mounted, so the new member uses what is mounted now"
        } else {
            "its old data is kept"
        };
        let text = alloc::format!("{} is being replaced; {aside}", self.name(seat_id));
        Ok((change::operator_command(self.ctrl, after), Reason::new(ReasonCode::Replacing, text)))
    }

    /// The cluster record with the first stage of a replacement that no leader has chosen.
    pub(crate) fn with_replacement(
        &self,
        seat_id: SeatId,
        because: String,
        on_other_volume: bool,
    ) -> ClusterRecord {
        let (its, others): (Vec<Member>, Vec<Member>) =
            self.ctrl.members.iter().partition(|member| member.seat_id == seat_id);
        let op = Operation {
            seat_id,
            removed: its.first().map(|member| member.id),
            added: None,
            stage: Stage::Intent,
            on_other_volume,
            because,
        };
        ClusterRecord { op: Some(op), intent: Some(others), ..self.ctrl.clone() }
    }

    fn why_unready(&self, seat_id: SeatId) -> Option<Reason> {
        let (name, why) = (self.name(seat_id), self.failed_node_check(seat_id)?);
        let text = alloc::format!(
            "{name} is healthy, and its node may be unable to run a new member: {why}; correct that first"
        );
        Some(Reason::new(ReasonCode::ReplaceWaits, text))
    }

    /// Why an operator's `replace` is refused, if it is. `begun`: the request only continues the present replacement.
    pub(crate) fn why_no_replacement(&self, seat_id: SeatId, begun: bool) -> Option<Reason> {
        let refuse = |why: Cow<'static, str>| Some(Reason::new(ReasonCode::ReplaceWaits, why));
        if let Some(why) = &self.ctrl.paused {
            let text =
                alloc::format!("an operator paused automation: {why}; run `requorum resume` first");
            return Some(Reason::new(ReasonCode::Paused, text)); // S19
        }
        if self.ctrl.is_away_on_request(seat_id) {
            let text = alloc::format!(
                "{0} is away: `requorum away --cancel {0}` lets it rejoin",
                self.name(seat_id)
            );
            return refuse(text.into());
        }
        let other = self.ctrl.op.as_ref().filter(|_| !begun && !mutant::is(Mutant::TwoOperations));
        if let Some(other) = other.filter(|other| !self.yields_to(other, seat_id)) {
            return refuse(self.why_busy(other).into());
        }
        if self.verdict() != QuorumState::QuorumAlive {
            return refuse(
                "etcd's quorum is not confirmed, and no member can be replaced without it".into(),
            );
        }
        if self.is_attested_away(seat_id) {
            let text = alloc::format!(
                "the machine of {} was attested to be gone and may never run this \
                 incarnation again: stop its agent, give it a new REQUORUM_INSTANCE, and move the contents of its \
                 state and data directories aside",
                self.name(seat_id)
            );
            return refuse(text.into());
        }
        if self.vote(seat_id).is_none() {
            // The first vote of a restarted agent does not count. The code `Pace` tells the caller to retry.
            let votes = &self.core.known.votes;
            if votes.seat_read_at(seat_id) == votes.read_at()
                && votes.unchanged_for(seat_id) < self.timers().lin
            {
                let name = self.name(seat_id);
                let text =
                    alloc::format!("{name} has no current vote yet: run this again in a moment");
                return Some(Reason::new(ReasonCode::Pace, text));
            }
            let text = alloc::format!(
                "no agent votes for {}: start the agent there first, and wait until `requorum status` shows it",
                self.name(seat_id)
            );
            return refuse(text.into());
        }
        if let Some(conflict) = self.conflict_of(seat_id) {
            let text =
                alloc::format!("{} can't start a new member: {conflict}", self.name(seat_id));
            return Some(Reason::new(ReasonCode::SettingsConflict, text));
        }
        let others = self.ctrl.members.iter().filter(|member| member.seat_id != seat_id);
        let healthy = others.clone().filter(|member| self.is_healthy(member.seat_id)).count();
        // After a manual membership change, skip this check for a member that serves no clients: removing it costs
        // nothing, and etcd's own list determines how many of the others are needed.
        let counts = self.ctrl.drift.is_none() || self.is_healthy(seat_id);
        let too_few = !begun && counts && healthy < quorum(self.ctrl.members.len());
        if too_few && !mutant::is(Mutant::ReplacesAtTheEdge) {
            let next = if healthy < others.count() {
                "bring one of them back"
            } else {
                "add a node with `requorum join`"
            };
            let text = "too few of the other members are healthy to remove this one";
            return refuse(alloc::format!("{text}: {next} first").into());
        }
        let loses_a_voter = self.is_healthy(seat_id) && !mutant::is(Mutant::ReplacesAtTheEdge);
        (self.check_learner(Some(seat_id)).err().or_else(|| self.why_unready(seat_id)))
            .filter(|_| loses_a_voter)
            .or_else(|| self.refuse_before_seal())
    }
}
