//! Data that comes back after its seat was fenced without it (docs/protocol/attempts.md#data-that-comes-back).
//!
//! An attempt keeps the first fence of a seat, so only the next attempt can use that data.

use crate::{
    cluster::SeatId,
    coordinator::cluster_view::{ClusterView, Step},
    fence::FenceStatus,
    limits::ABORTS_PER_WINDOW,
    reason::ReasonCode,
    registry::Evidence,
    time::Span,
    vote::Health,
};
use alloc::{format, string::String, vec::Vec};

impl ClusterView<'_> {
    /// A restarted agent has forgotten that its data is damaged, and votes as if it were back.
    pub(super) fn examine_returned_data(&self) -> Option<Step> {
        self.mine.fence.as_ref().filter(|it| it.kind == Evidence::DataLost)?;
        self.examine_data().filter(|_| self.my_health() == Health::Stopped)
    }

    /// The seats whose data may still come back. None counts if an operator has named the snapshot.
    fn fenced_without_data(&self, standing: &FenceStatus) -> impl Iterator<Item = SeatId> {
        standing.fenced.iter().map(|(id, _)| *id).filter(|id| {
            self.ctrl.named_source().is_none()
                && !standing.survivors.contains(id)
                && !self.records.is_attested(*id, self.ctrl.inc)
        })
    }

    fn may_have_later_writes(&self, seat_id: SeatId) -> bool {
        self.ctrl.is_guarded() && self.ctrl.is_member(seat_id)
    }

    /// The seats whose votes show data that their fences lack.
    pub(crate) fn returned_data(&self, standing: &FenceStatus) -> Vec<SeatId> {
        let votes = &self.core.known.votes;
        let is_back = |id: &SeatId| {
            // The first vote of a restarted agent is not fresh, nor is one before failed reads. Both hold up the commit.
            let is_new = votes.unchanged_for(*id) < self.timers().lin;
            let vote = self.vote(*id).or_else(|| votes.last(*id).filter(|_| is_new));
            vote.is_some_and(|it| it.health == Health::Stopped)
        };
        self.fenced_without_data(standing).filter(is_back).collect()
    }

    /// Those that matter even if there is a snapshot.
    pub(super) fn returned_voters(&self, standing: &FenceStatus) -> Vec<SeatId> {
        let mut seats = self.returned_data(standing);
        seats.retain(|id| self.may_have_later_writes(*id));
        seats
    }

    /// Holds up the attempt for the data of these seats, and then aborts it. The aborts are limited, because a disk may
    /// stall in each attempt.
    pub(super) fn abort_for(&self, seats: &[SeatId]) -> Option<Step> {
        if seats.iter().all(|id| self.stays_unread(*id)) || self.ctrl.aborts >= ABORTS_PER_WINDOW {
            return None;
        }
        let is_confirmed = |id: &SeatId| {
            let age = self.core.known.votes.age(*id, self.now);
            self.vote(*id).is_some() && age.is_some_and(|age| self.follows_records(age))
        };
        if !seats.iter().any(is_confirmed) {
            let text = format!("waits for votes that confirm that {}", self.describe_return(seats));
            return Step::wait(ReasonCode::Gathering, text);
        }
        let mut why = self.describe_return(seats);
        if self.ctrl.request.is_some() && !self.is_rollback() {
            why += "; if etcd does not come back with it, run `requorum restore` again";
        }
        self.abort_attempt(ReasonCode::Recoverable, &why)
    }

    /// Whether a read of votes, this long ago, was late enough to show the state after the last fence or approval.
    fn follows_records(&self, age: Span) -> bool {
        let milestone = self.core.known.since.milestone.map(|(_, at)| at);
        self.waited_since(milestone) > age + self.timers().lin
    }

    /// Failed reads delay a restore for the confirmation time only, so that one broken object does not prevent it.
    fn stays_unread(&self, seat_id: SeatId) -> bool {
        self.core.known.votes.unread_for(seat_id) > self.timers().confirm
    }

    fn needs_later_read(&self, seat_id: SeatId) -> bool {
        let votes = &self.core.known.votes;
        let tried = votes.read_at().filter(|_| self.stays_unread(seat_id));
        let read = tried.or_else(|| votes.seat_read_at(seat_id));
        !read.is_some_and(|at| self.follows_records(self.now.since(at)))
    }

    /// An operator may put data back and approve at once, before any vote shows that data.
    pub(super) fn await_votes_after_approval(&self, standing: &FenceStatus) -> Option<Step> {
        let is_awaited = |id| self.may_have_later_writes(id) && self.needs_later_read(id);
        let is_due =
            !self.ctrl.approved.is_empty() && self.fenced_without_data(standing).any(is_awaited);
        let text = "the restore is approved; waits for new votes, in case data was just put back";
        is_due.then(|| Step::wait(ReasonCode::Gathering, text))?
    }

    /// Asks before data is passed over because the aborts are used up, or no vote confirms it. An approved loss does
    /// not cover that.
    pub(super) fn ask_about_returned_data(&self, standing: &FenceStatus) -> Option<Step> {
        let seat_id =
            self.returned_voters(standing).into_iter().find(|id| !self.is_approved_without(*id))?;
        let why = self.describe_return(&[seat_id]) + ", but is used only after `requorum abort`";
        Some(self.ask_about_survivor(seat_id, &why))
    }

    /// Whether a voter's machine is back with its data after it was attested to be gone. No attempt uses that data.
    pub(crate) fn is_attested_with_data(&self, seat_id: SeatId) -> bool {
        self.is_attested_away(seat_id)
            && self.may_have_later_writes(seat_id)
            && self.health_of(seat_id) == Some(Health::Stopped)
    }

    pub(super) fn describe_return(&self, seats: &[SeatId]) -> String {
        let names: Vec<String> = seats.iter().map(|id| self.name(*id)).collect();
        let is_unconfirmed = seats.iter().all(|id| self.stays_unread(*id));
        let how = if is_unconfirmed {
            "was there at its last readable vote"
        } else {
            "can be read again"
        };
        format!("the data of {} {how}", names.join(", "))
    }
}
