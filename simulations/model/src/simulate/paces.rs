//! Checks what agents do at the slow pace, and while they wake up: S26 and S27.

use super::Sim;
use protocol::{
    pace::AgentPace,
    reason::ReasonCode,
    registry::{Change, RecordChange},
    time::Moment,
    turn::{Effect, EtcdEffect, MachineEffect, TableEffect},
};

impl Sim {
    /// Checks an effect that an agent asks for at `now` by its own clock.
    pub(super) fn check_pace(
        &mut self,
        agent: usize,
        now: Moment,
        effect: &Effect,
        why: Option<ReasonCode>,
    ) {
        let agent = &self.agents[agent];
        let (pace, age) = (agent.ctrl().map(|ctrl| ctrl.pace), now.since(agent.read_asked));
        if pace.is_none_or(|pace| pace == AgentPace::Fast) {
            return;
        }
        if matches!(effect, Effect::Table(TableEffect::Write(change)) if rests_on_silence(change)) {
            self.fail(format!("S26: `{}` is written although agents may be slow", effect.name()));
        }
        if changes_something(effect, why) && age > self.policy.timers.gap {
            self.fail(format!("S27: `{}` begins on records of {} ms ago", effect.name(), age.0));
        }
        if matches!(effect, Effect::Data(_)) && pace.is_some_and(AgentPace::is_slow) {
            self.history.count("saved at the slow pace");
        }
    }
}

fn rests_on_silence(change: &Change) -> bool {
    match &*change.record {
        RecordChange::Ctrl { .. } => {
            matches!(change.name, "acquire" | "start fencing" | "membership")
        }
        RecordChange::Seat { before, .. } => {
            change.name == "attest" || (change.name == "claim" && before.owner.is_some())
        }
        RecordChange::Save { before, after } => {
            before.as_ref().is_some_and(|before| before.chain != after.chain)
        }
    }
}

/// The boot rule starts, stops and holds back etcd by what the machine knows, if the stores do not answer.
fn changes_something(effect: &Effect, why: Option<ReasonCode>) -> bool {
    match effect {
        Effect::Table(effect) => matches!(effect, TableEffect::Write(_)),
        Effect::Machine(
            MachineEffect::Start(..) | MachineEffect::StoreSeat(..) | MachineEffect::StoreHold(_),
        ) => why != Some(ReasonCode::WithoutStores),
        Effect::Machine(MachineEffect::Stop) => why != Some(ReasonCode::Fenced),
        Effect::Etcd(effect) => !matches!(
            effect,
            EtcdEffect::ListMembers | EtcdEffect::Ping(_) | EtcdEffect::PingMember(..)
        ),
        Effect::ReadVotes | Effect::Observe { .. } | Effect::ReadInstanceStates(_) => false,
        _ => true,
    }
}
