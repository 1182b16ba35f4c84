//! Keeps a restore from giving up, without a question, a member that has data but no fence
//! (docs/protocol/snapshots.md#if-data-is-missing).

use crate::{
    cluster::SeatId,
    coordinator::cluster_view::{ClusterView, Step},
    fence::{self, FenceStatus},
    mutant::{self, Mutant},
};
use alloc::string::String;

impl ClusterView<'_> {
    /// Names a voter whose etcd runs while its agent is silent, because a restore asks before it does without that data.
    pub(crate) fn unattended_survivor(&self) -> Option<String> {
        let mut voters = self.ctrl.members.iter().map(|it| it.seat_id);
        let runs = |id: &SeatId| {
            self.vote(*id).is_none() && self.ran_unattended(*id) && !self.is_fenced(*id)
        };
        let name = self.name(voters.find(runs).filter(|_| !self.fails_over())?);
        Some(alloc::format!("the etcd of {name} runs, and only its agent can save its data"))
    }

    /// Whether this agent has seen a voter's etcd run, lately or during the attempt, while that voter's agent was silent.
    fn ran_unattended(&self, seat_id: SeatId) -> bool {
        let readiness = self.checks().and_then(|it| it.readiness.as_ref());
        readiness.is_some_and(|it| it.links.unattended.contains_key(&seat_id))
    }

    /// Asks before giving up a member that has data but no fence, as on a read-only disk, or beside an agent that the
    /// stores refuse. Nobody saves such data. The question stays while an operator repairs the cause, and for that stops
    /// the agent or unmounts the volume. It also returns after an abort.
    pub(super) fn ask_about_unfenced(&self, standing: &FenceStatus) -> Option<Step> {
        let has_data = |id: SeatId| {
            let both = self.vote(id).zip(self.records.seat(id).ran.as_ref());
            let ran_here = both.is_some_and(|(vote, ran)| {
                (vote.inc, &vote.instance) == (self.ctrl.inc, &ran.instance)
            });
            standing.missing.contains(&id)
                && ((ran_here && self.votes_with_data(id)) || self.ran_unattended(id))
        };
        let had_data = |id: SeatId| {
            let is_open = |attempt| attempt == self.ctrl.attempt || standing.awaited.contains(&id);
            self.attempt_that_asked_about(id).is_some_and(is_open)
                && !standing.survivors.contains(&id)
                && self.salvage_of(id).is_none()
                && !self.records.is_attested(id, self.ctrl.inc)
                && self.diverged_at(id).is_none()
        };
        let mut voters = self.ctrl.members.iter().map(|it| it.seat_id);
        let seat_id =
            voters.find(|id| (has_data(*id) || had_data(*id)) && !self.is_approved_without(*id))?;
        let is_covered = fence::is_intact_half(self.ctrl, self.records) || standing.recoverable;
        let is_mutated = mutant::is(Mutant::LastLogUnawaited) && standing.survivors.is_empty();
        if !self.ctrl.opened || is_covered || self.ctrl.named_source().is_some() || is_mutated {
            return None;
        }
        // The text must not follow the vote: each new text is a write, and a question with another id.
        let name = self.name(seat_id);
        let why =
            alloc::format!("{name} had data during this outage, but its agent has not saved it");
        Some(self.ask_about_survivor(seat_id, &why))
    }
}
