//! The released ways to drive a coordinator. New programs call [`Coordinator::turn`].

use super::{
    effect::{self, Effect},
    event::{Event, Outcome},
    extension::{Addition, Input, Reading},
};
use crate::{
    checks::CheckInput,
    coordinator::Coordinator,
    reason::Reason,
    time::Moment,
    turn::{self, CommandReply, DataHistory, Lane, Ticket},
};
#[cfg(debug_assertions)]
use crate::{observation::NodeObservation, registry::AddedFields, turn::Command};
use alloc::{sync::Arc, vec::Vec};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedEffect {
    pub effect: Effect,
    pub reason: Option<Reason>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Turn {
    pub effects: Vec<RequestedEffect>,
    pub cancelled: Vec<Lane>,
    pub wake_at: Moment,
    pub reasons: Vec<Reason>,
    pub replies: Vec<(Ticket, CommandReply)>,
}

/// The result of [`Coordinator::step`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    pub turn: Turn,
    additions: Vec<(Lane, Addition)>,
}

impl Output {
    /// The addition to the effect that this turn begins in `lane`.
    pub fn addition(&self, lane: Lane) -> Option<&Addition> {
        self.additions.iter().find(|(of, _)| *of == lane).map(|(_, addition)| addition)
    }
}

impl Coordinator {
    /// [`Self::step`] without readings and additions, so diverged data goes unnoticed, and no survivor may go first. A
    /// command is refused in the same turn, without another read of the lock table.
    pub fn handle(&mut self, now: Moment, event: Event) -> Turn {
        let event = self.current_event(now, event.into());
        let turn = self.turn_at_once(now, event);
        self.released_output(now, turn).turn
    }

    /// [`Self::turn`] with the released types.
    pub fn step(&mut self, now: Moment, input: Input) -> Output {
        let event = self.current_event(now, input);
        let turn = self.turn(now, event);
        self.released_output(now, turn)
    }

    fn current_event(&mut self, now: Moment, Input { event, reading }: Input) -> turn::Event {
        match (event, reading) {
            (Event::Tick, Some(Reading::Checks(input))) => turn::Event::Checks(input),
            (
                Event::Done {
                    lane,
                    asked,
                    outcome: Outcome::Votes { read, unreadable, failed, ages },
                },
                Some(Reading::Checks(CheckInput::Reports(reports, unix_time))),
            ) => {
                let checks = Some((reports, unix_time));
                let outcome = turn::Outcome::Votes { read, unreadable, failed, ages, checks };
                turn::Event::Done { lane, asked, outcome }
            }
            (event, Some(Reading::Checks(input))) => {
                self.take_check_input(now, input);
                self.advance_checks(now);
                self.current_event(now, event.into())
            }
            (Event::Tick, _) => turn::Event::Tick,
            (Event::Operator(ticket, command), _) => turn::Event::Operator(ticket, command),
            (Event::Done { lane, asked, outcome }, reading) => {
                turn::Event::Done { lane, asked, outcome: self.current_outcome(outcome, reading) }
            }
        }
    }

    fn current_outcome(&self, outcome: Outcome, reading: Option<Reading>) -> turn::Outcome {
        match (outcome, reading) {
            (Outcome::Records(it), Some(Reading::Fields(added))) => {
                turn::Outcome::Records(it, added)
            }
            (Outcome::Records(it), _) => {
                turn::Outcome::Records(it, Arc::clone(&self.known.attributes))
            }
            (Outcome::Observed(it), Some(Reading::Provenance(found))) => {
                turn::Outcome::Observed(it, Some(DataHistory::Provenance(found)))
            }
            (Outcome::Observed(it), Some(Reading::OtherDataDir(dir))) => {
                turn::Outcome::Observed(it, Some(DataHistory::OtherDir(dir)))
            }
            (Outcome::Ok, Some(Reading::Sealed)) => turn::Outcome::Sealed,
            (outcome, _) => outcome.into(),
        }
    }

    /// An effect without a released form fails at once.
    fn released_output(&mut self, now: Moment, turn: turn::Turn) -> Output {
        let turn::Turn { effects: requested, cancelled, wake_at, reasons, replies, .. } = turn;
        let (mut effects, mut additions) = (Vec::new(), Vec::new());
        for turn::RequestedEffect { effect, why } in requested {
            let lane = effect.lane();
            let Some((effect, addition)) = effect::released(effect) else {
                let text = "this program can't do that: it must call Coordinator::turn";
                self.take_outcome(now, lane, now, turn::Outcome::unavailable(text));
                continue;
            };
            effects.push(RequestedEffect { effect, reason: why.map(|it| it.reason) });
            additions.extend(addition.map(|it| (lane, it)));
        }
        let reasons = reasons.into_iter().map(|it| it.reason).collect();
        Output { turn: Turn { effects, cancelled, wake_at, reasons, replies }, additions }
    }
}

#[cfg(debug_assertions)]
impl Coordinator {
    pub fn read_all_and_decide(
        &mut self,
        command: Option<Command>,
        table: Outcome,
        observation: NodeObservation,
    ) -> Turn {
        self.read_all_and_step(command, table, Arc::default(), observation).turn
    }

    pub fn read_all_and_step(
        &mut self,
        command: Option<Command>,
        table: Outcome,
        added: Arc<AddedFields>,
        observation: NodeObservation,
    ) -> Output {
        let table = self.current_outcome(table, Some(Reading::Fields(added)));
        let turn = self.read_and_decide(command, table, observation);
        self.released_output(crate::coordinator::model::NOW, turn)
    }

    pub fn take_outcome_in_turn(&mut self, lane: Lane, outcome: Outcome) -> Output {
        let turn = self.answer_in_turn(lane, self.current_outcome(outcome, None));
        self.released_output(crate::coordinator::model::NOW, turn)
    }

    pub fn take_outcome_between_turns(&mut self, lane: Lane, outcome: Outcome) {
        self.answer_between_turns(lane, self.current_outcome(outcome, None));
    }
}
