//! Checks when attempts begin, by the votes that the leader has read: S28.

use super::Sim;
use protocol::{
    cluster::{SeatId, blocking},
    limits::REVISION_MAX,
    registry::Phase,
    time::{Moment, Span},
    turn::{Effect, TableEffect},
    vote::{Health, Vote},
};
use std::{collections::BTreeMap, sync::Arc};

/// The newest vote of each seat that an agent has read, and since when all of them were failures.
#[derive(Default)]
pub(super) struct ReadVotes(BTreeMap<SeatId, (Arc<Vote>, Option<Moment>)>);

impl ReadVotes {
    pub(super) fn take(&mut self, asked: Moment, votes: &[Arc<Vote>]) {
        for vote in votes {
            let last = self.0.get(&vote.seat_id).filter(|(last, _)| last.nonce == vote.nonce);
            if last.is_none_or(|(last, _)| last.seq < vote.seq) {
                let since = last.and_then(|(_, since)| *since).unwrap_or(asked);
                let since = vote.health.is_failure().then_some(since);
                self.0.insert(vote.seat_id, (Arc::clone(vote), since));
            }
        }
    }

    /// The vote of a seat that has failed for at least this long.
    fn failed_for(&self, seat_id: SeatId, now: Moment, span: Span) -> Option<&Vote> {
        let (vote, since) = self.0.get(&seat_id)?;
        (now.since((*since)?) >= span).then_some(vote)
    }
}

impl Sim {
    /// Checks an effect that an agent asks for at `now` by its own clock.
    pub(super) fn check_window(&mut self, agent: usize, now: Moment, effect: &Effect) {
        let (agent, timers) = (&self.agents[agent], self.policy.timers);
        let begins =
            matches!(effect, Effect::Table(TableEffect::Write(it)) if it.name == "start fencing");
        let Some(records) = agent.read.as_ref().filter(|_| begins) else { return };
        let unasked = records.ctrl.as_ref().filter(|ctrl| ctrl.request.is_none());
        let Some(ctrl) = unasked.filter(|ctrl| ctrl.phase == Phase::Idle) else { return };
        let voters = || ctrl.members.iter().map(|member| member.seat_id);
        let vote = |seat_id, span| agent.votes.failed_for(seat_id, now, span);
        let needed = blocking(ctrl.members.len());
        let is_short = self.seed.has_sites() && self.policy.confirms_early;
        let period = if is_short { timers.lin } else { timers.confirm };
        let has_failed =
            |id: &SeatId| vote(*id, period).is_some() || records.is_attested(*id, ctrl.inc);
        if voters().filter(has_failed).count() >= needed {
            return;
        }
        let lost = voters().filter_map(|id| vote(id, timers.confirm_early()));
        let lost = lost.filter(|vote| vote.health == Health::DataLost).count();
        let all: Vec<&Vote> = voters().filter_map(|id| vote(id, Span(0))).collect();
        let holds_all = |vote: &&Vote| {
            // only a forged vote has a revision above the limit
            let mut possible = all.iter().filter(|it| it.revision <= REVISION_MAX);
            vote.health != Health::DataLost && possible.all(|it| it.revision <= vote.revision)
        };
        let allowing = all.iter().filter(|vote| vote.allows_early).count();
        if lost >= needed && allowing == ctrl.members.len() && all.iter().any(holds_all) {
            return self.history.count("early attempt");
        }
        self.fail("S28: an attempt begins early although waiting may help".to_owned());
    }
}
