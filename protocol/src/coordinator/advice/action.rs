//! A command for an operator, and what must be true before it is run.

use crate::reason::ReasonCode;
use alloc::{string::String, vec::Vec};

/// A complete command that an operator has to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorAction {
    /// The code of the problem that the command addresses.
    pub code: ReasonCode,
    /// A one-sentence description of the problem.
    pub text: String,
    /// The member on whose node to run it; `None`: any node.
    pub node: Option<String>,
    /// The program and its arguments.
    pub argv: Vec<String>,
    /// What the operator must check or accept first.
    pub precondition: Option<Precondition>,
}

/// Something that the agents cannot know or decide.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Precondition {
    /// Its kind.
    pub kind: PreconditionKind,
    /// The member that it is about.
    pub member: Option<String>,
    /// A lower bound on the number of lost revisions, if known.
    pub revisions: Option<u64>,
    /// The condition as a clause that follows "only if".
    pub text: String,
}

/// The kinds of preconditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreconditionKind {
    /// The machine that ran the member will never run it again.
    MachineGone,
    /// The node has a new instance id and empty directories.
    MachineReplaced,
    /// The member's data volume will not come back.
    VolumeGone,
    /// The member cannot be repaired in place.
    MemberBroken,
    /// The member should not be part of the cluster.
    MemberUnwanted,
    /// The operator accepts that data is lost.
    AcceptsLoss,
    /// The operator has checked the data.
    DataCorrect,
    /// The work for which an operator paused or stopped something is done.
    MaintenanceOver,
    /// The cause that the action names was removed.
    CauseFixed,
    /// The lock table was restored from a backup.
    TableRestored,
    /// The operator wants an empty cluster.
    NewCluster,
}

impl OperatorAction {
    pub(super) fn new(code: ReasonCode, text: impl Into<String>, argv: &[&str]) -> Self {
        let argv = argv.iter().map(|word| (*word).into()).collect();
        Self { code, text: text.into(), node: None, argv, precondition: None }
    }

    pub(super) fn only_diagnoses(&self) -> bool {
        let words: Vec<&str> = self.argv.iter().map(String::as_str).collect();
        matches!(
            words[1..],
            ["doctor" | "check" | "history" | "explain", ..] | ["snapshot", "ls", ..]
        )
    }

    pub(super) fn on(self, node: &str) -> Self {
        Self { node: Some(node.into()), ..self }
    }

    pub(super) fn only_if(
        self,
        kind: PreconditionKind,
        member: Option<&str>,
        text: impl Into<String>,
    ) -> Self {
        let (member, text) = (member.map(Into::into), text.into());
        Self { precondition: Some(Precondition { kind, member, revisions: None, text }), ..self }
    }

    pub(super) fn once_fixed_on(self, node: &str) -> Self {
        self.on(node).only_if(PreconditionKind::CauseFixed, Some(node), "you have fixed the cause")
    }

    /// Adds the precondition that the operator accepts losing `what`, at least `revisions` revisions.
    pub(super) fn losing(self, what: &str, revisions: Option<u64>) -> Self {
        let count = revisions
            .filter(|count| *count > 0)
            .map(|count| alloc::format!(" (at least {count} revisions)"));
        let text = alloc::format!("you accept the loss of {what}{}", count.unwrap_or_default());
        let kind = PreconditionKind::AcceptsLoss;
        Self { precondition: Some(Precondition { kind, member: None, revisions, text }), ..self }
    }
}
