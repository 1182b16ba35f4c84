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
    /// Names a voter that a restore would ask about, because its etcd ran while its agent was silent.
    pub(crate) fn survivor_without_agent(&self) -> Option<String> {
        let mut voters = self.ctrl.members.iter().map(|it| it.seat_id);
        let is_open = |id: &SeatId| {
            self.ran_without_agent(*id) && !self.is_fenced(*id) && !self.is_approved_without(*id)
        };
        let name = self.name(voters.find(is_open).filter(|_| !self.fails_over())?);
        Some(alloc::format!(
            "etcd was found running on {name} while its agent was silent, and only that agent can save its data"
        ))
    }

    /// Whether an etcd was seen on a seat whose agent is silent, lately or during this outage. A command that stands in
    /// for the agent checks no links, and so knows that only of its own node.
    fn ran_without_agent(&self, seat_id: SeatId) -> bool {
        let readiness = self.checks().and_then(|it| it.readiness.as_ref());
        let is_here = self.policy().observes && seat_id == self.seat_id && self.answer().is_some();
        self.vote(seat_id).is_none()
            && (is_here
                || readiness.is_some_and(|it| it.links.without_agent.contains_key(&seat_id)))
    }

    /// Asks before giving up a member that has data but no fence, as on a read-only disk, or beside an agent that the
    /// stores refuse. Nobody saves such data. The question stays while an operator repairs the cause, and for that stops
    /// the agent or unmounts the volume. An abort declines it. The record keeps only the last question, so later
    /// attempts ask about every member that has not shown its data.
    pub(super) fn ask_about_unfenced(&self, standing: &FenceStatus) -> Option<Step> {
        let has_data = |id: SeatId| {
            let both = self.vote(id).zip(self.records.seat(id).ran.as_ref());
            let ran_here = both.is_some_and(|(vote, ran)| {
                (vote.inc, &vote.instance) == (self.ctrl.inc, &ran.instance)
            });
            standing.missing.contains(&id)
                && ((ran_here && self.votes_with_data(id)) || self.ran_without_agent(id))
        };
        let had_data = |id: SeatId| {
            let is_open = |(attempt, about)| {
                (attempt, about) == (self.ctrl.attempt, id)
                    || (self.ctrl.aborts > 0 && standing.awaited.contains(&id))
            };
            self.last_survivor_in_question().is_some_and(is_open)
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
        let why = alloc::format!("{name} may have newer data, which its agent has not saved");
        Some(self.ask_about_survivor(seat_id, &why))
    }
}
