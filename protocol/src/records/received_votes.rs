//! Evaluates the votes that this agent read: is there a quorum, is it lost, or is that unknown
//! (`docs/protocol/detection.md#failure-detection`)?
//!
//! A missing vote does not prove that a member failed. Only votes that report a failure count, and only if
//! they do so for a minute. A single fresh vote that proves a quorum outweighs all of them.
//!
//! Claims: T1 A vote counts only if this agent saw its sequence number increase. T2 After a gap in reading, all failure
//! timers restart. T3 A fresh healthy vote proves a quorum. T4 Silence counts only at the fast pace. T5 A failed read
//! of a vote is a gap for that seat alone, and never silence.

use crate::{
    cluster::{Nonce, SeatId, blocking},
    limits::{REVISION_MAX, SLOTS_MAX, Timers},
    mutant::{self, Mutant},
    pace::AgentPace,
    registry::{ClusterRecord, Phase, Records},
    time::{Moment, Span},
    vote::{Health, Vote},
};
use alloc::{collections::BTreeSet, sync::Arc, vec::Vec};

/// The last vote of each seat that this agent read, and how long it has been unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct ReceivedVotes {
    /// Indexed by the number of the seat.
    received: [Option<ReceivedVote>; SLOTS_MAX],
    read_at: Option<Moment>,
    /// Since when votes have been read without a gap.
    reading_since: Option<Moment>,
    /// For each seat: the first and the last successful read of its vote without a gap.
    seat_reads: [Option<(Moment, Moment)>; SLOTS_MAX],
    /// The highest revision in any vote that was read.
    highest: u64,
    /// The pace on record is not the fast one.
    may_be_slow: bool,
    /// The time by which all running agents know of the switch to the fast pace.
    woken: Moment,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ReceivedVote {
    vote: Arc<Vote>,
    /// The sequence number increased since the last gap in reading.
    advanced: bool,
    /// When the sequence number last increased.
    advanced_at: Moment,
    /// Since when the seat's votes have been fresh.
    fresh_since: Moment,
    /// Since when all votes of the seat have been failures, without a gap.
    failing_since: Option<Moment>,
    /// Since when the seat has voted `stopped` continuously; `None` if its last vote was different.
    stopped_since: Option<Moment>,
    /// When the applied index of the seat's learner was last seen to increase.
    applied_at: Option<Moment>,
    /// When a read last showed a higher sequence number than the read before, or another process.
    unchanged_since: Moment,
    /// The sequence number in the last read, which may be lower than that of `vote`.
    read_seq: u64,
}

impl ReceivedVote {
    /// T1: the sequence number increased within the last `timers.lin`.
    fn is_fresh(&self, now: Moment, timers: &Timers) -> bool {
        self.advanced && now.since(self.advanced_at) <= timers.lin
    }

    /// T2: after a gap in reading, the sequence number must increase again before the vote counts.
    const fn forget_freshness(&mut self, asked: Moment) {
        self.advanced = false;
        self.failing_since = None;
        self.unchanged_since = asked;
    }
}

/// Whether there is a quorum, as far as votes show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuorumState {
    /// A fresh vote proves a quorum.
    QuorumAlive,
    /// So many members failed for long enough that no quorum is left, and no vote proves one.
    QuorumLost,
    /// Neither is proven.
    Pending,
}

impl ReceivedVotes {
    /// Adds the votes of one successful read that began at `asked`.
    pub(crate) fn record(&mut self, asked: Moment, votes: &[Arc<Vote>], timers: &Timers) {
        self.record_partial(asked, votes, &[], timers);
    }

    /// As [`Self::record`], if the store did not deliver the votes of the seats `failed` (T5).
    pub(crate) fn record_partial(
        &mut self,
        asked: Moment,
        votes: &[Arc<Vote>],
        failed: &[SeatId],
        timers: &Timers,
    ) {
        let is_gap = |last: Option<Moment>| last.is_none_or(|last| asked.since(last) > timers.gap);
        if is_gap(self.read_at.replace(asked)) {
            self.reading_since = Some(asked);
        }
        let gaps = self.seat_reads.map(|reads| is_gap(reads.map(|(_, last)| last)));
        for (at, reads) in self.seat_reads.iter_mut().enumerate() {
            if gaps[at]
                && let Some(received) = &mut self.received[at]
            {
                received.forget_freshness(asked);
            }
            if failed.iter().all(|seat_id| usize::from(seat_id.0) != at) {
                let first = reads.filter(|_| !gaps[at]).map_or(asked, |(first, _)| first);
                *reads = Some((first, asked));
            }
        }
        for vote in votes {
            if vote.revision <= REVISION_MAX {
                self.highest = self.highest.max(vote.revision);
            }
            self.record_vote(asked, vote, timers);
        }
        for (received, had_gap) in self.received.iter_mut().zip(gaps) {
            let Some(received) = received else { continue };
            // A `calm` vote that is read after a gap may be minutes old, and no newer one need follow.
            received.advanced &= !(had_gap && received.vote.calm.is_some());
            if !received.is_fresh(asked, timers) {
                received.failing_since = None;
            }
        }
    }

    /// Applies a change of the recorded pace, read at `now` (T4).
    pub(crate) fn change_pace(&mut self, now: Moment, pace: AgentPace) {
        self.may_be_slow = pace != AgentPace::Fast && !mutant::is(Mutant::SlowIsSilent);
        self.woken = match pace {
            _ if mutant::is(Mutant::SlowIsSilent) => Moment(0),
            AgentPace::Fast => self.woken.min(now),
            AgentPace::Slow(_) => Moment(u64::MAX),
            AgentPace::Waking(poll) => now + poll,
        };
    }

    /// The last vote of `seat_id` if its agent was ready for the slow pace (`Vote::calm`), and when that vote was first
    /// read.
    pub(crate) fn calm(&self, seat_id: SeatId) -> Option<(&Vote, Moment)> {
        let received = self.received(seat_id).filter(|received| received.vote.calm.is_some())?;
        Some((&received.vote, received.advanced_at))
    }

    fn record_vote(&mut self, asked: Moment, vote: &Arc<Vote>, timers: &Timers) {
        let Some(seat) = self.received.get_mut(usize::from(vote.seat_id.0)) else { return };
        let Some(received) = seat else {
            let failing_since = None;
            let first = ReceivedVote {
                vote: Arc::clone(vote),
                advanced: false,
                advanced_at: asked,
                fresh_since: asked,
                failing_since,
                stopped_since: None,
                applied_at: None,
                unchanged_since: asked,
                read_seq: vote.seq,
            };
            *seat = Some(first);
            return;
        };
        let same_process = received.vote.nonce == vote.nonce;
        // Compare with the previous read: otherwise one wrongly high sequence number would make a live agent look
        // silent, and its data could be given up.
        if vote.seq > received.read_seq {
            received.unchanged_since = asked;
        }
        received.read_seq = vote.seq;
        if same_process && vote.seq <= received.vote.seq {
            return; // the same vote, or an older one that was written late
        }
        if !same_process {
            // The first vote of a new process may be old, so its number must rise before it counts.
            *received = ReceivedVote {
                vote: Arc::clone(vote),
                advanced: false,
                advanced_at: asked,
                fresh_since: asked,
                failing_since: None,
                stopped_since: None,
                applied_at: None,
                unchanged_since: asked,
                read_seq: vote.seq,
            };
            return;
        }
        let is_other_incarnation = received.vote.inc != vote.inc;
        let before = received.vote.learner_applied.filter(|applied| *applied > 0);
        // After a long silence the entries may have been applied long ago.
        let is_recent = asked.since(received.advanced_at) <= timers.lin;
        if before.is_some() && vote.learner_applied > before && is_recent {
            received.applied_at = Some(asked);
        }
        if !received.is_fresh(asked, timers) {
            received.fresh_since = asked;
        }
        received.vote = Arc::clone(vote);
        received.advanced = true;
        received.advanced_at = asked;
        let stopped = vote.health == Health::Stopped;
        received.stopped_since = stopped.then(|| received.stopped_since.unwrap_or(asked));
        received.failing_since = match (vote.health.is_failure(), received.failing_since) {
            (false, _) => None,
            (true, Some(since)) if !is_other_incarnation => Some(since),
            (true, _) => Some(asked),
        };
    }

    fn received(&self, seat_id: SeatId) -> Option<&ReceivedVote> {
        self.received.get(usize::from(seat_id.0))?.as_ref()
    }

    /// The vote of `seat_id`, if it is fresh at `now` (T1).
    pub(crate) fn fresh(&self, seat_id: SeatId, now: Moment, timers: &Timers) -> Option<&Vote> {
        self.received(seat_id)
            .filter(|received| received.is_fresh(now, timers))
            .map(|received| &*received.vote)
    }

    /// Since when the votes of `seat_id` have been fresh, if the last one is.
    pub(crate) fn fresh_since(
        &self,
        seat_id: SeatId,
        now: Moment,
        timers: &Timers,
    ) -> Option<Moment> {
        self.received(seat_id).filter(|it| it.is_fresh(now, timers)).map(|it| it.fresh_since)
    }

    /// The last vote of `seat_id`, however old.
    pub(crate) fn last(&self, seat_id: SeatId) -> Option<&Vote> {
        self.received(seat_id).map(|received| &*received.vote)
    }

    /// How long the vote of `seat_id` has been unchanged. An agent that wants to claim the seat asks this
    /// (`docs/protocol/fences.md#who-may-write-a-fence`). The time ends at the last read, because a newer vote may
    /// exist that was not read yet. If the seat never voted, the time begins with the first read.
    /// It is zero if the last read of this vote failed (T5).
    pub(crate) fn unchanged_for(&self, seat_id: SeatId) -> Span {
        let is_current =
            |(_, last): &(Moment, Moment)| Some(*last) == self.read_at && !self.may_be_slow;
        let Some((first, last)) = self.reads_of(seat_id).filter(is_current) else { return Span(0) };
        let since = self.received(seat_id).map_or(first, |received| received.unchanged_since);
        last.since(since.max(self.woken))
    }

    /// How long votes have been read at the fast pace without a gap.
    pub(crate) fn watched_for(&self) -> Span {
        let reads = self.read_at.zip(self.reading_since).filter(|_| !self.may_be_slow);
        reads.map_or(Span(0), |(last, first)| last.since(first.max(self.woken)))
    }

    fn reads_of(&self, seat_id: SeatId) -> Option<(Moment, Moment)> {
        *self.seat_reads.get(usize::from(seat_id.0))?
    }

    /// When the store last delivered the vote of `seat_id`, or answered that there is none.
    pub(crate) fn seat_read_at(&self, seat_id: SeatId) -> Option<Moment> {
        self.reads_of(seat_id).map(|(_, last)| last)
    }

    /// Whether failed reads may hide a veto of `seat_id`. After the confirmation time its agent is treated like one that
    /// can't reach the bucket, so that one broken object does not prevent every restore. Fences keep that safe (S21).
    fn may_hide_veto(&self, seat_id: SeatId, timers: &Timers) -> bool {
        let unread = self.unread_for(seat_id);
        unread > timers.gap && unread <= timers.gap + timers.confirm
    }

    /// How long reads of this vote alone have failed.
    pub(crate) fn unread_for(&self, seat_id: SeatId) -> Span {
        let since = self.seat_read_at(seat_id).max(self.reading_since);
        self.read_at.zip(since).map_or(Span(0), |(read_at, since)| read_at.since(since))
    }

    /// How long ago the sequence number of the seat's vote last increased.
    pub(crate) fn age(&self, seat_id: SeatId, now: Moment) -> Option<Span> {
        self.received(seat_id)
            .filter(|received| received.advanced || self.may_be_slow)
            .map(|received| now.since(received.advanced_at))
    }

    /// Since when all votes of `seat_id` have been failures; `None` if they are not, or if the last one is not
    /// fresh.
    pub(crate) fn failing_since(
        &self,
        seat_id: SeatId,
        now: Moment,
        timers: &Timers,
    ) -> Option<Moment> {
        self.received(seat_id).filter(|received| received.is_fresh(now, timers))?.failing_since
    }

    /// Since when the member of `seat_id` has been stopped, without any other vote in between; `None` if it is
    /// not, or if the last vote is not fresh.
    pub(crate) fn stopped_since(
        &self,
        seat_id: SeatId,
        now: Moment,
        timers: &Timers,
    ) -> Option<Moment> {
        let received = self.received(seat_id).filter(|received| received.is_fresh(now, timers))?;
        received.failing_since.and(received.stopped_since)
    }

    /// Whether the learner of `seat_id` is behind `index` and has applied nothing within the last `timers.lin`.
    pub(crate) fn learner_stalls(
        &self,
        seat_id: SeatId,
        index: u64,
        now: Moment,
        timers: &Timers,
    ) -> bool {
        self.received(seat_id).is_some_and(|received| {
            let is_behind = received.vote.learner_applied.is_some_and(|applied| applied < index);
            is_behind && received.applied_at.is_none_or(|at| now.since(at) > timers.lin)
        })
    }

    /// Whether a fresh vote proves a quorum of incarnation `inc` (T3).
    pub(crate) fn veto(&self, inc: u64, now: Moment, timers: &Timers) -> bool {
        self.received
            .iter()
            .flatten()
            .filter(|received| received.is_fresh(now, timers))
            .map(|received| &received.vote)
            .any(|vote| vote.inc == inc && vote.health == Health::Healthy)
    }

    /// Whether a process other than `me` has a fresh vote for `seat_id`.
    pub(crate) fn another_agent_votes(
        &self,
        seat_id: SeatId,
        me: &Nonce,
        now: Moment,
        timers: &Timers,
    ) -> bool {
        self.fresh(seat_id, now, timers).is_some_and(|vote| vote.nonce != *me)
    }

    /// The highest revision in any vote. Clients may have seen this one, or a higher one. A revision above
    /// [`REVISION_MAX`] is ignored.
    pub(crate) const fn highest_revision(&self) -> u64 {
        self.highest
    }

    /// When votes were last read; `None`: never.
    pub(crate) const fn read_at(&self) -> Option<Moment> {
        self.read_at
    }

    /// Whether any process other than `me` has voted since the last gap in reading.
    pub(crate) fn has_votes_of_others(&self, me: &Nonce) -> bool {
        self.received
            .iter()
            .flatten()
            .any(|received| received.advanced && received.vote.nonce != *me)
    }

    /// The manifest keys that the votes name.
    pub(crate) fn manifests(&self) -> Vec<alloc::string::String> {
        self.received
            .iter()
            .flatten()
            .filter_map(|received| received.vote.manifest.clone())
            .collect()
    }

    /// The members that count as failed. Their votes reported failures for the whole confirmation time, or
    /// their machine is attested to be gone. The time begins when the incarnation was opened to clients
    /// (`served`) at the earliest, because before that members wait for each other.
    pub(crate) fn failed(
        &self,
        ctrl: &ClusterRecord,
        records: &Records,
        served: Moment,
        now: Moment,
        timers: &Timers,
    ) -> BTreeSet<SeatId> {
        let confirmed = |seat_id: SeatId| {
            let since = self.failing_since(seat_id, now, timers).map(|since| since.max(served));
            let vote = self.fresh(seat_id, now, timers).filter(|vote| vote.inc == ctrl.inc);
            let health = vote.map(|vote| vote.health);
            since.is_some_and(|since| now.since(since) >= timers.confirm)
                && health.is_some_and(|health| counts_in(ctrl.phase, health))
        };
        ctrl.members
            .iter()
            .map(|member| member.seat_id)
            .filter(|seat_id| confirmed(*seat_id) || records.is_attested(*seat_id, ctrl.inc))
            .collect()
    }

    /// Whether there is a quorum. If fewer members failed than must be fenced for a restore, the answer is
    /// `Pending`, and no etcd is stopped.
    pub(crate) fn quorum_state(
        &self,
        ctrl: &ClusterRecord,
        records: &Records,
        served: Moment,
        now: Moment,
        timers: &Timers,
    ) -> QuorumState {
        if self.veto(ctrl.inc, now, timers) {
            return QuorumState::QuorumAlive;
        }
        let failed = self.failed(ctrl, records, served, now, timers).len();
        let is_unknown =
            ctrl.members.iter().any(|member| self.may_hide_veto(member.seat_id, timers));
        if !is_unknown && !ctrl.members.is_empty() && failed >= blocking(ctrl.members.len()) {
            QuorumState::QuorumLost
        } else {
            QuorumState::Pending
        }
    }
}

/// Whether a vote counts as a failure in this phase. While restored members start, a member that has not run
/// yet or waits for the others has not failed, because a download may take longer than the confirmation time.
/// Only lost data counts then. The restore timeout ends a start that takes too long.
const fn counts_in(phase: Phase, health: Health) -> bool {
    match phase {
        Phase::Starting => matches!(health, Health::DataLost),
        Phase::Verifying => !matches!(health, Health::NeverRan),
        Phase::Genesis
        | Phase::Idle
        | Phase::Fencing
        | Phase::Aborted
        | Phase::Committed
        | Phase::Restoring
        | Phase::Open
        | Phase::Healing => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{Member, MemberId},
        vote::Vote,
    };

    const TIMERS: Timers = Timers::PRODUCTION;

    fn vote(seat_id: u8, seq: u64, health: Health) -> Arc<Vote> {
        Arc::new(Vote { seq, ..crate::example::vote(SeatId(seat_id), health) })
    }

    #[test]
    fn a_vote_counts_only_after_its_number_rose() {
        let mut received = ReceivedVotes::default();
        received.record(Moment(0), &[vote(0, 7, Health::Healthy)], &TIMERS);
        assert!(!received.veto(1, Moment(0), &TIMERS), "the vote may be old");
        received.record(Moment(5_000), &[vote(0, 8, Health::Healthy)], &TIMERS);
        assert!(received.veto(1, Moment(5_000), &TIMERS));
        assert!(!received.veto(2, Moment(5_000), &TIMERS), "of another incarnation");
        assert!(!received.veto(1, Moment(20_001), &TIMERS), "no longer fresh");
    }

    #[test]
    fn an_older_vote_that_arrives_late_is_ignored() {
        let mut received = ReceivedVotes::default();
        for (at, seq, health) in
            [(0, 1, Health::NoQuorum), (5, 3, Health::NoQuorum), (9, 2, Health::Healthy)]
        {
            received.record(Moment(at * 1000), &[vote(0, seq, health)], &TIMERS);
        }
        assert!(!received.veto(1, Moment(9_000), &TIMERS));
    }

    #[test]
    fn a_number_that_is_too_high_does_not_make_an_agent_look_silent() {
        let unchanged = |numbers: [u64; 4]| {
            let mut received = ReceivedVotes::default();
            for (at, seq) in (0..).zip(numbers) {
                received.record(Moment(at * 5_000), &[vote(0, seq, Health::Stopped)], &TIMERS);
            }
            received.unchanged_for(SeatId(0))
        };
        assert_eq!(unchanged([u64::MAX, 1, 2, 3]), Span(0));
        assert_eq!(unchanged([3, 1, 3, 3]), Span(5_000), "it may have reached that number");
        assert_eq!(unchanged([3, 2, 2, 1]), Span(15_000), "old writes were applied late");
    }

    #[test]
    fn what_a_learner_applied_while_its_agent_was_silent_is_not_recent() {
        let mut received = ReceivedVotes::default();
        for (at, seq) in [(0, 1), (10_000, 1), (20_000, 2)] {
            let vote =
                Vote { learner_applied: Some(seq), ..Vote::clone(&vote(0, seq, Health::NoQuorum)) };
            received.record(Moment(at), &[vote.into()], &TIMERS);
        }
        assert!(received.learner_stalls(SeatId(0), 20, Moment(20_000), &TIMERS));
    }

    #[test]
    fn a_learner_stalls_if_it_is_behind_and_applies_nothing() {
        let stalls = |applied: [Option<u64>; 2], now| {
            let mut received = ReceivedVotes::default();
            for (seq, learner_applied) in (0..).zip(applied) {
                let vote = Vote { learner_applied, ..Vote::clone(&vote(0, seq, Health::NoQuorum)) };
                received.record(Moment(seq * 5_000), &[vote.into()], &TIMERS);
            }
            received.learner_stalls(SeatId(0), 20, Moment(now), &TIMERS)
        };
        assert!(stalls([Some(9), Some(9)], 5_000), "it is cut off");
        assert!(stalls([Some(9), Some(0)], 5_000), "it hangs");
        assert!(stalls([Some(0), Some(9)], 5_000), "it only answers again");
        assert!(!stalls([Some(9), Some(12)], 5_000), "it catches up");
        assert!(stalls([Some(9), Some(12)], 20_001), "that was long ago");
        assert!(!stalls([Some(20), Some(20)], 20_001), "nothing is written");
        assert!(!stalls([None, None], 5_000), "an agent of the first release does not say");
    }

    #[test]
    fn failures_start_anew_after_a_gap_in_reading() {
        let mut received = ReceivedVotes::default();
        for second in 0..=12 {
            received.record(Moment(second * 5_000), &[vote(0, second, Health::NoQuorum)], &TIMERS);
        }
        assert_eq!(received.failing_since(SeatId(0), Moment(60_000), &TIMERS), Some(Moment(5_000)));
        received.record(Moment(90_000), &[vote(0, 13, Health::NoQuorum)], &TIMERS);
        assert_eq!(
            received.failing_since(SeatId(0), Moment(90_000), &TIMERS),
            Some(Moment(90_000))
        );
    }

    #[test]
    fn a_stop_after_other_failures_is_counted_by_itself() {
        let mut received = ReceivedVotes::default();
        let healths = [Health::NoQuorum, Health::NoQuorum, Health::Stopped, Health::Stopped];
        for (at, health) in healths.into_iter().enumerate() {
            received.record(Moment(at as u64 * 5_000), &[vote(0, at as u64, health)], &TIMERS);
        }
        let now = Moment(15_000);
        assert_eq!(received.failing_since(SeatId(0), now, &TIMERS), Some(Moment(5_000)));
        assert_eq!(received.stopped_since(SeatId(0), now, &TIMERS), Some(Moment(10_000)));
        received.record(Moment(20_000), &[vote(0, 4, Health::NoQuorum)], &TIMERS);
        assert_eq!(received.stopped_since(SeatId(0), Moment(20_000), &TIMERS), None);
    }

    #[test]
    fn the_highest_plausible_revision_is_kept() {
        let mut received = ReceivedVotes::default();
        let voted = |seq, revision| {
            let vote = vote(0, seq, Health::Healthy);
            Arc::new(Vote { revision, ..(*vote).clone() })
        };
        received.record(Moment(0), &[voted(1, 900)], &TIMERS);
        received.record(Moment(5_000), &[voted(2, 0)], &TIMERS);
        assert_eq!(received.highest_revision(), 900, "a restarted agent knows less");
        received.record(Moment(10_000), &[voted(3, i64::MAX as u64)], &TIMERS);
        assert_eq!(received.highest_revision(), 900);
    }

    #[test]
    fn a_seat_that_never_voted_is_unchanged_since_the_first_read() {
        let mut received = ReceivedVotes::default();
        assert_eq!(received.unchanged_for(SeatId(2)), Span(0));
        received.record(Moment(5_000), &[], &TIMERS);
        received.record(Moment(10_000), &[], &TIMERS);
        assert_eq!(received.unchanged_for(SeatId(2)), Span(5_000));
    }

    #[test]
    fn a_gap_in_reading_does_not_count_as_unchanged() {
        let mut received = ReceivedVotes::default();
        received.record(Moment(0), &[vote(0, 1, Health::Healthy)], &TIMERS);
        received.record(Moment(5_000), &[vote(0, 1, Health::Healthy)], &TIMERS);
        // an hour later no newer vote was read, so the result is the same
        assert_eq!(received.unchanged_for(SeatId(0)), Span(5_000));
        received.record(Moment(3_600_000), &[vote(0, 1, Health::Healthy)], &TIMERS);
        assert_eq!(received.unchanged_for(SeatId(0)), Span(0), "there was a gap in reading");
    }

    #[test]
    fn a_failed_read_is_never_silence_and_does_not_affect_other_seats() {
        // Seat 1 has stopped voting, seat 2 never voted. Each bit says whether their reads fail in one round.
        for pattern in 0..256 {
            let mut received = ReceivedVotes::default();
            let (mut first, mut last) = (0, None);
            for round in 0..8 {
                let (now, fails) = (Moment(round * 5_000), pattern >> round & 1 == 1);
                let votes = [vote(0, round, Health::DataLost), vote(1, 1, Health::Healthy)];
                if fails {
                    received.record_partial(now, &votes[..1], &[SeatId(1), SeatId(2)], &TIMERS);
                } else {
                    received.record(now, &votes, &TIMERS);
                    if last.replace(round).is_none_or(|last| round - last > 2) {
                        first = round;
                    }
                }
                let silence = Span(if fails { 0 } else { (round - first) * 5_000 });
                assert_eq!(
                    [1, 2].map(|at| received.unchanged_for(SeatId(at))),
                    [silence; 2],
                    "{pattern:08b}"
                );
                assert_eq!(
                    received.failing_since(SeatId(0), now, &TIMERS),
                    (round > 0).then_some(Moment(5_000))
                );
            }
        }
    }

    #[test]
    fn a_veto_that_can_no_longer_be_read_delays_an_attempt_by_the_confirmation_time() {
        let members =
            (0..3).map(|at| Member { seat_id: SeatId(at), id: MemberId(at.into()) }).collect();
        let ctrl = ClusterRecord {
            inc: 1,
            phase: Phase::Idle,
            members,
            ..ClusterRecord::new("uid".into(), Vec::new())
        };
        let mut received = ReceivedVotes::default();
        let lost_at = (0..300).step_by(5).find(|&second| {
            let now = Moment(second * 1000);
            let votes = [
                vote(0, second, Health::NoQuorum),
                vote(1, second, Health::NoQuorum),
                vote(2, second, Health::Healthy),
            ];
            match second {
                0..=100 => received.record(now, &votes, &TIMERS),
                _ => received.record_partial(now, &votes[..2], &[SeatId(2)], &TIMERS),
            }
            received.quorum_state(&ctrl, &Records::default(), Moment(0), now, &TIMERS)
                == QuorumState::QuorumLost
        });
        assert_eq!(lost_at, Some(175));
    }

    #[test]
    fn silence_counts_only_once_all_agents_know_of_the_wake_up() {
        let mut received = ReceivedVotes::default();
        let mut read_until = |seconds: core::ops::Range<u64>, pace| {
            received.change_pace(Moment(seconds.start * 1000), pace);
            for second in seconds.step_by(5) {
                received.record(Moment(second * 1000), &[vote(0, 1, Health::Healthy)], &TIMERS);
            }
            received.unchanged_for(SeatId(0))
        };
        let poll = TIMERS.longest_slow_poll();
        assert_eq!(read_until(0..100, AgentPace::Slow(poll)), Span(0));
        assert_eq!(read_until(100..140, AgentPace::Waking(poll)), Span(0));
        assert_eq!(read_until(140..141, AgentPace::Fast), Span::seconds(10));
    }

    #[test]
    fn a_calm_vote_that_is_read_after_a_gap_proves_no_quorum() {
        let calm =
            |seq| Vote { calm: Some(Span(1)), ..Vote::clone(&vote(0, seq, Health::Healthy)) };
        let mut received = ReceivedVotes::default();
        received.record(Moment(0), &[calm(1).into()], &TIMERS);
        received.record(Moment(400_000), &[calm(2).into()], &TIMERS);
        assert!(!received.veto(1, Moment(400_000), &TIMERS));
        received.record(Moment(405_000), &[calm(3).into()], &TIMERS);
        assert!(received.veto(1, Moment(405_000), &TIMERS));
    }

    #[test]
    fn a_wake_up_takes_less_time_than_any_confirmation() {
        for confirm in (TIMERS.lin.0..120_000).step_by(1_000).map(Span) {
            let timers = Timers { confirm, ..TIMERS };
            assert!(AgentPace::Waking(timers.longest_slow_poll()).time_to_wake(&timers) < confirm);
        }
    }

    #[test]
    fn failures_count_from_the_opening_on() {
        let seats = Vec::new();
        let members = (0..3)
            .map(|seat_id| Member { seat_id: SeatId(seat_id), id: MemberId(u64::from(seat_id)) })
            .collect();
        let phase = Phase::Healing;
        let seated = ClusterRecord::new("uid".into(), seats);
        let ctrl = ClusterRecord { inc: 1, opened: true, phase, members, ..seated };
        let records = Records::default();
        let mut received = ReceivedVotes::default();
        for second in 0..=30 {
            let votes = [vote(0, second, Health::NoQuorum), vote(1, second, Health::NoQuorum)];
            received.record(Moment(second * 5_000), &votes, &TIMERS);
        }
        let verdict = |served| {
            received.quorum_state(&ctrl, &records, Moment(served), Moment(150_000), &TIMERS)
        };
        assert_eq!(verdict(90_000), QuorumState::QuorumLost);
        assert_eq!(verdict(90_001), QuorumState::Pending);
    }

    #[test]
    fn a_missing_vote_ends_a_failure() {
        let mut received = ReceivedVotes::default();
        for second in 0..=12 {
            received.record(Moment(second * 5_000), &[vote(0, second, Health::DataLost)], &TIMERS);
        }
        for second in 13..=16 {
            received.record(Moment(second * 5_000), &[], &TIMERS);
        }
        assert_eq!(received.failing_since(SeatId(0), Moment(80_000), &TIMERS), None);
    }
}
