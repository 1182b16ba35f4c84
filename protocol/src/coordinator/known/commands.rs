//! Operators' commands that have no reply yet.

use crate::{
    manifest::SnapshotTrigger,
    reason::{Reason, ReasonCode},
    registry::{Change, Row, WriteOutcome},
    time::Moment,
    turn::{Command, CommandReply, DataEffect, Effect, Outcome, TableEffect, Ticket},
};
use alloc::vec::Vec;

/// Unanswered commands in order of arrival. A command is answered only when done, because an earlier reply could be
/// wrong.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct PendingCommands {
    pub(crate) open: Vec<PendingCommand>,
    pub(crate) replies: Vec<(Ticket, CommandReply)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PendingCommand {
    pub(crate) ticket: Ticket,
    pub(crate) command: Command,
    pub(crate) received_at: Moment,
    pub(crate) state: CommandState,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum CommandState {
    /// Not checked yet, or to be checked again because the record has changed.
    Waiting,
    /// Its record is being written. The reason is the reply if the write succeeds.
    Writing(Change, Reason),
    /// Its snapshot is being saved.
    Saving,
}

impl PendingCommands {
    /// Adds a command.
    pub(crate) fn add(&mut self, now: Moment, ticket: Ticket, command: Command) {
        self.open.push(PendingCommand {
            ticket,
            command,
            received_at: now,
            state: CommandState::Waiting,
        });
    }

    /// Takes the outcome of an effect that a command may wait for.
    pub(crate) fn take_outcome(&mut self, effect: &Effect, outcome: &Outcome) {
        let replies = &mut self.replies;
        self.open.retain_mut(|pending| {
            let answer = pending.answer(effect, outcome);
            let done = answer.is_some();
            replies.extend(answer.map(|answer| (pending.ticket, answer)));
            !done
        });
    }
}

impl PendingCommand {
    /// The reply that follows from an outcome. If a write was refused, it lost a race with another write, and the
    /// command is checked again. If a write was not answered, it may have been applied.
    fn answer(&mut self, effect: &Effect, outcome: &Outcome) -> Option<CommandReply> {
        match (&self.state, effect) {
            (CommandState::Writing(change, reason), Effect::Table(TableEffect::Write(written)))
                if change == written =>
            {
                // These commands may write to seats first. Their last write is to the cluster record.
                let has_steps =
                    matches!(self.command, Command::Join { .. } | Command::RestoreWithout { .. });
                let is_last = !has_steps || change.record.row() == Row::Ctrl;
                self.written(outcome, is_last.then(|| reason.clone()))
            }
            (CommandState::Saving, Effect::Data(DataEffect::Save(save)))
                if save.reason == SnapshotTrigger::Hand =>
            {
                saved(outcome)
            }
            (CommandState::Waiting | CommandState::Writing(..) | CommandState::Saving, _) => None,
        }
    }

    /// `reply`: `None` if more writes follow.
    fn written(&mut self, outcome: &Outcome, reply: Option<Reason>) -> Option<CommandReply> {
        let is_applied = *outcome == Outcome::Written(WriteOutcome::Applied);
        if let Some(reply) = reply.filter(|_| is_applied) {
            return Some(CommandReply::Accepted(reply));
        }
        if is_applied || *outcome == Outcome::Written(WriteOutcome::Refused) {
            self.state = CommandState::Waiting;
            return None;
        }
        let text = "it is not known whether the request was recorded: check `requorum status` \
                    before you repeat it";
        Some(CommandReply::Refused(Reason::new(ReasonCode::Retrying, text)))
    }
}

fn saved(outcome: &Outcome) -> Option<CommandReply> {
    if let Outcome::Saved(manifest) = outcome {
        return Some(CommandReply::Saved(manifest.clone().into()));
    }
    let failure = outcome.failure()?;
    let text = alloc::format!("the save did not complete: {}", failure.text);
    Some(CommandReply::Refused(Reason::new(ReasonCode::Unable, text)))
}
