//! Confirms the loss of the quorum early if waiting can't help (docs/protocol/detection.md#early-attempts).
//!
//! Each agent's vote says whether its machine shows a reason to wait, and the leader needs all voters to allow an early
//! attempt. This affects only when the attempt begins; it fences and commits like any other.

use crate::{
    cluster::SeatId,
    coordinator::{cluster_view::ClusterView, policy::Mode},
    mutant::{self, Mutant},
    time::{Moment, Span},
    vote::{Health, Vote},
};
use alloc::vec::Vec;

impl<'a> ClusterView<'a> {
    /// Whether this machine's member has failed, and nothing here suggests that its state will change by itself or
    /// that an operator is at work.
    pub(crate) fn allows_early_attempt(&self) -> bool {
        let known = &self.core.known;
        // A member that has not served since this agent began may be on a machine that is still coming up.
        let served = known.etcd.reached.filter(|(id, _)| Some(*id) == self.ctrl.cluster_id);
        let Some((_, served)) = served else { return false };
        let has_booted = self.now.since(Moment(0)) < self.timers().just_booted();
        let was_stopped = known.machine.stops.stands || known.machine.stops.over > Some(served);
        let is_certain = match self.my_health() {
            Health::DataLost => true,
            Health::NoQuorum | Health::Stopped => {
                self.data().log.owner().is_some_and(|(id, _)| Some(id) == self.ctrl.cluster_id)
            }
            Health::Healthy
            | Health::StoppedByOperator
            | Health::NeverRan
            | Health::Unmounted
            | Health::Unknown => false,
        };
        self.policy().confirms_early && is_certain && !has_booted && !was_stopped
    }

    /// Whether this agent exchanges votes more often, because an early attempt may be waiting for them.
    pub(crate) fn hurries_votes(&self) -> bool {
        let reached = self.core.known.etcd.reached;
        reached.is_some_and(|(_, at)| self.now.since(at) < self.timers().confirm)
            && self.policy().mode != Mode::Off
            && self.allows_early_attempt()
    }

    /// The time until an early attempt may begin if no vote changes; `None` if the whole `timers.confirm` is needed.
    pub(crate) fn early_attempt_due(&self) -> Option<Span> {
        if !self.policy().confirms_early || !self.ctrl.opened {
            return None;
        }
        let votes = self.ctrl.members.iter().map(|member| self.vote_for_early(member.seat_id));
        let votes: Vec<&Vote> = votes.collect::<Option<_>>()?;
        let is_lost = |vote: &&&Vote| vote.health == Health::DataLost;
        let kept = votes.iter().filter(|vote| !is_lost(vote)).map(|vote| vote.revision).max()?;
        if kept < self.core.known.votes.highest_revision() {
            return None;
        }
        let lost =
            votes.iter().filter(|vote| is_lost(vote) || mutant::is(Mutant::EarlyWithoutLoss));
        let since = self.blocked_since(lost.filter_map(|vote| self.failing_since(vote.seat_id)))?;
        Some(self.left_of(self.timers().confirm_early(), since))
    }

    /// A seat's vote, if it allows an early attempt. A dead agent's vote stays fresh for longer than the early
    /// confirmation takes, so only a vote from the last vote period counts.
    fn vote_for_early(&self, seat_id: SeatId) -> Option<&'a Vote> {
        let is_new = self.core.known.votes.age(seat_id, self.now)? <= self.timers().vote;
        self.failing_since(seat_id)?;
        self.vote(seat_id).filter(|vote| vote.allows_early && is_new)
    }
}
