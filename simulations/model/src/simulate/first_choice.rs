//! Judges the first of the commands that `status` offers (S34): it is accepted, and loses nothing if another would not.

use super::{
    Sim,
    manual_work::keep,
    operators::{because, request},
    statements::PATIENCE,
};
use protocol::{
    coordinator::{OperatorAction, PreconditionKind},
    turn::{Command, CommandReply},
};
use std::collections::BTreeSet;

/// How long an agent may take to answer a command, in milliseconds.
const ANSWER: u64 = 15_000;

/// Which of the offered commands a run takes, and what came of it. Runs of one seed are the same up to that choice.
#[derive(Clone, Debug, Default)]
pub(super) struct Choice {
    pub(super) taken: usize,
    pub(super) offered: usize,
    /// The acknowledged writes that some member had at that time.
    on_disks: Vec<u64>,
    /// Those writes acknowledged by then that were served afterwards; `None` unless the command led to service.
    served: Option<BTreeSet<u64>>,
    pub(super) reply: Option<CommandReply>,
}

/// Fails if the first of these choices loses a write that a disk has or another choice brings back, and one loses none.
pub(super) fn compare(choices: &[Choice]) -> Result<(), String> {
    let restored = choices.iter().flat_map(|it| it.served.iter().flatten());
    let all = BTreeSet::from_iter(restored.chain(&choices[0].on_disks).copied());
    let lost = |it: &Choice| Some(all.difference(it.served.as_ref()?).count());
    match (lost(&choices[0]), choices.iter().position(|it| lost(it) == Some(0))) {
        (Some(lost @ 1..), Some(better)) => Err(format!(
            "S34: the first choice loses {lost} writes, and choice {} none",
            better + 1
        )),
        _ => Ok(()),
    }
}

impl Sim {
    /// Runs one of the commands whose precondition holds, on the reader's machine unless it names a node.
    pub(super) fn take_choice(&mut self, reader: usize, actions: &[OperatorAction]) {
        let possible = actions.iter().filter(|it| self.precondition_holds(it));
        let mut commands =
            Vec::from_iter(possible.filter_map(|it| Some((it, self.command_of(it)?))));
        self.choice.offered = commands.len();
        if self.choice.taken >= commands.len() {
            return self.history.count("statement: none");
        }
        let (action, command) = commands.swap_remove(self.choice.taken);
        let mut agents = self.agents.iter().map(|it| it.machine);
        let named = agents.find(|at| Some(&self.machines[*at].name) == action.node.as_ref());
        let acked = self.acknowledged();
        let living = self.machines.iter().filter(|it| !it.terminated);
        let held = living.filter_map(|it| it.dir().member.as_ref()).flat_map(|it| it.keys());
        self.choice.on_disks = held.filter(|it| acked.contains(it)).collect();
        self.say("", &format!("-- the agent offers: {}", action.argv.join(" ")));
        self.history.count("statement: first choice");
        self.choice.reply = None;
        self.send_command_at(Some(named.unwrap_or(reader)), command);
        self.without_an_operator(ANSWER, |sim| sim.choice.reply.is_some());
        if let Some(CommandReply::Refused(why)) = self.choice.reply.clone() {
            return self.fail(format!("S34: `{}` is refused: {}", action.argv.join(" "), why.text));
        }
        let is_settled = |sim: &Self| {
            let is_idle =
                |it: &protocol::registry::ClusterRecord| it.request.is_none() && it.op.is_none();
            sim.records().ctrl.as_ref().is_some_and(is_idle)
                && !sim.has_diverged_data()
                && sim.served_keys().is_some()
        };
        if self.without_an_operator(PATIENCE, is_settled) {
            let served = self.served_keys().unwrap_or_default();
            self.choice.served = Some(acked.into_iter().filter(|it| served.contains(it)).collect());
        }
    }

    /// The writes that any history has acknowledged.
    fn acknowledged(&self) -> BTreeSet<u64> {
        let acked = self.history.by_cluster.values().flat_map(|it| &it.acked);
        acked.map(|(_, key)| *key).chain(self.branches.acknowledged()).collect()
    }

    /// The operator accepts any loss, repairs nothing, and knows which machines are gone.
    fn precondition_holds(&self, action: &OperatorAction) -> bool {
        let Some(precondition) = &action.precondition else { return true };
        let is_gone = |name: &str| {
            let seat = self.seats().into_iter().find(|it| it.name == name);
            seat.is_some_and(|it| self.gone_for_good().contains(&it.id))
        };
        match (precondition.kind, &precondition.member) {
            (PreconditionKind::MachineGone | PreconditionKind::MemberUnwanted, Some(name)) => {
                is_gone(name)
            }
            (PreconditionKind::MachineGone, None) => action.argv[3].split(',').all(is_gone),
            (PreconditionKind::CauseFixed | PreconditionKind::MachineReplaced, _) => false,
            _ => true,
        }
    }

    /// `None` for a command that no agent decides.
    fn command_of(&self, action: &OperatorAction) -> Option<Command> {
        let (words, because) = (Vec::from_iter(action.argv.iter().map(String::as_str)), because());
        Some(match words[1..] {
            ["restore", "--keep", name, ..] => keep(name),
            ["restore", "--rollback", ..] => Command::Restore(request(true)),
            ["restore", "--because", _] => Command::Restore(request(false)),
            ["restore", "--without", names, ..] => {
                let names = names.split(',').map(Into::into).collect();
                Command::RestoreWithout { names, request: request(false) }
            }
            ["replace", name] => {
                let seat_id = self.seats().into_iter().find(|it| it.name == name)?.id;
                Command::Replace { seat_id, because }
            }
            ["attest", name, ..] => {
                Command::AttestNamed { name: name.into(), by: "op".into(), because }
            }
            ["remove", name] => Command::Remove { name: name.into(), because },
            ["approve", attempt, "--question", question] => Command::ApproveQuestion {
                attempt: attempt.parse().ok()?,
                question: question.into(),
            },
            ["approve", attempt] => Command::Approve { attempt: attempt.parse().ok()? },
            ["abort"] => Command::Abort,
            ["resume"] => Command::Resume,
            _ => return None,
        })
    }
}
