//! Data that comes back after its seat was fenced without it (docs/protocol/attempts.md#data-that-comes-back).
//!
//! An attempt keeps the first fence of a seat, so only the next attempt can use that data.

use crate::{
    cluster::SeatId,
    coordinator::cluster_view::{ClusterView, Step},
    fence::FenceStatus,
    limits::ABORTS_PER_WINDOW,
    reason::ReasonCode,
    registry::{ApprovalReason, Evidence, Proposal},
    vote::Health,
};
use alloc::{format, string::String, vec::Vec};

impl ClusterView<'_> {
    /// A restarted agent has forgotten that its data is damaged, and votes as if it were back.
    pub(super) fn examine_returned_data(&self) -> Option<Step> {
        self.mine.fence.as_ref().filter(|it| it.kind == Evidence::DataLost)?;
        self.examine_data().filter(|_| self.my_health() == Health::Stopped)
    }

    /// The seats whose votes show data that their fences lack. None counts if an operator has named the snapshot.
    pub(crate) fn returned_data(&self, standing: &FenceStatus) -> Vec<SeatId> {
        let votes = &self.core.known.votes;
        let is_back = |id: &SeatId| {
            // The first vote of a restarted agent is not fresh, but must already hold up the commit.
            let is_new = votes.unchanged_for(*id) < self.timers().lin && !self.is_vote_unread(*id);
            let vote = self.vote(*id).or_else(|| votes.last(*id).filter(|_| is_new));
            vote.is_some_and(|it| it.health == Health::Stopped)
                && self.ctrl.named_source().is_none()
                && !standing.survivors.contains(id)
                && !self.records.is_attested(*id, self.ctrl.inc)
        };
        standing.fenced.iter().map(|(id, _)| *id).filter(is_back).collect()
    }

    /// Those that matter even if there is a snapshot, because they may have later writes.
    pub(super) fn returned_voters(&self, standing: &FenceStatus) -> Vec<SeatId> {
        let mut seats = self.returned_data(standing);
        seats.retain(|id| self.ctrl.is_guarded() && self.ctrl.is_member(*id));
        seats
    }

    /// Holds up the attempt for the data of these seats, and then aborts it. The aborts are limited, because a disk may
    /// stall in each attempt.
    pub(super) fn abort_for(&self, seats: &[SeatId]) -> Option<Step> {
        if seats.is_empty() || self.ctrl.aborts >= ABORTS_PER_WINDOW {
            return None;
        }
        // A vote may be older than the fence, but stays fresh only for `timers.lin`.
        let unchanged = self.waited_since(self.core.known.since.milestone.map(|(_, at)| at));
        if unchanged <= self.timers().lin || seats.iter().all(|id| self.vote(*id).is_none()) {
            let text = format!("waits for votes that confirm that {}", self.describe_return(seats));
            return Step::wait(ReasonCode::Gathering, text);
        }
        let mut why = self.describe_return(seats);
        if self.ctrl.request.is_some() && !self.is_rollback() {
            why += "; if etcd does not come back with it, run `requorum restore` again";
        }
        self.abort_attempt(ReasonCode::Recoverable, &why)
    }

    /// Asks before data is passed over because the aborts are used up.
    pub(super) fn ask_about_returned_data(
        &self,
        standing: &FenceStatus,
        proposal: Proposal,
    ) -> Option<Step> {
        let seats = Some(self.returned_voters(standing)).filter(|it| !it.is_empty())?;
        let why = self.describe_return(&seats) + ", but is used only after `requorum abort`";
        self.propose(proposal, ApprovalReason::Loss, &why, "abort the attempt")
    }

    pub(super) fn describe_return(&self, seats: &[SeatId]) -> String {
        let names: Vec<String> = seats.iter().map(|id| self.name(*id)).collect();
        format!("the data of {} can be read again", names.join(", "))
    }
}
