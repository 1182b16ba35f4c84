//! The coordinator's advice as JSON and in words: whether the cluster is protected, and the commands to run.

use super::{node::ReasonDocument, units::duration};
use protocol::coordinator::{OperatorAction, Protection};
use serde::{Deserialize, Serialize};

/// Whether the agents would restore the cluster if it lost quorum now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtectionDocument {
    /// They would, from a recent snapshot.
    pub protected: bool,
    /// Why not.
    pub reasons: Vec<ReasonDocument>,
    /// The age of the oldest write that is in no snapshot: 0 if there is none, null if it is unknown.
    pub unsaved_seconds: Option<u64>,
    /// `REQUORUM_MODE` requires an approval for every restore.
    pub needs_approval: bool,
}

impl From<&Protection> for ProtectionDocument {
    fn from(protection: &Protection) -> Self {
        Self {
            protected: protection.gaps.is_empty(),
            reasons: protection.gaps.iter().map(ReasonDocument::from).collect(),
            unsaved_seconds: protection.unsaved.map(|age| age.0 / 1000),
            needs_approval: protection.needs_approval,
        }
    }
}

impl ProtectionDocument {
    /// The answer in words, beginning with `yes` or `no`.
    pub fn sentence(&self) -> String {
        let reasons: Vec<&str> = self.reasons.iter().map(|reason| &*reason.text).collect();
        let answer = match (self.protected, self.needs_approval) {
            (true, false) => "yes: a lost quorum would be restored".into(),
            (true, true) => "yes: a lost quorum would be restored after your approval".into(),
            (false, _) => format!("no: {}", reasons.join("; ")),
        };
        match self.unsaved_seconds {
            None => answer,
            Some(0) => format!("{answer}; all writes are backed up"),
            Some(age) => {
                format!("{answer}; writes of the last {} are not backed up", duration(age))
            }
        }
    }
}

/// A complete command that an operator has to run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActionDocument {
    /// The reason code of the problem.
    pub code: String,
    /// The problem in a sentence.
    pub text: String,
    /// The member on whose node to run it; null: any node, or for `join` the new one.
    pub node: Option<String>,
    /// The program and its arguments.
    pub argv: Vec<String>,
    /// What must be true before it is run, or null.
    pub precondition: Option<PreconditionDocument>,
}

/// What an operator must check or accept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreconditionDocument {
    /// Its fixed name, such as `machine-gone`.
    pub kind: String,
    /// The member that it is about, or null.
    pub member: Option<String>,
    /// How many revisions are lost at least, or null.
    pub revisions: Option<u64>,
    /// The condition in words.
    pub text: String,
}

impl From<&OperatorAction> for ActionDocument {
    fn from(action: &OperatorAction) -> Self {
        let OperatorAction { code, text, node, argv, precondition } = action.clone();
        let precondition = precondition.map(|it| PreconditionDocument {
            kind: it.kind.name().into(),
            member: it.member,
            revisions: it.revisions,
            text: it.text,
        });
        Self { code: code.name().into(), text, node, argv, precondition }
    }
}

impl ActionDocument {
    /// The problem, the precondition, the command and its node.
    pub fn sentence(&self) -> String {
        let run = self.precondition.as_ref().map(|it| format!("Only if {}, run", it.text));
        let run = run.as_deref().unwrap_or("Run");
        format!("{}. {run} `{}` on {}", self.text, self.words().join(" "), self.place())
    }

    /// The words of the command, quoted for a shell.
    pub fn words(&self) -> Vec<String> {
        self.argv.iter().map(|word| quoted(word)).collect()
    }

    /// Where to run the command.
    pub fn place(&self) -> &str {
        let joins = self.argv.get(1).is_some_and(|verb| verb == "join");
        match &self.node {
            Some(node) => node,
            None if joins => "the new node",
            None if self.argv.first().is_some_and(|it| it == "kubectl") => "your workstation",
            None => "any node",
        }
    }
}

/// A word that can be pasted into a shell.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:@=,".contains(c));
    if is_plain && !word.is_empty() {
        word.into()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_shell_reads_each_word_as_it_was() {
        let words = ["plain", "two words", "it's", "$HOME", "http://[::1]:2379", "", "a;b*"];
        let script = format!("printf '%s\\n' {}", words.map(super::quoted).join(" "));
        let output = std::process::Command::new("sh").args(["-c", &script]).output().expect("sh");
        assert_eq!(String::from_utf8_lossy(&output.stdout).lines().collect::<Vec<_>>(), words);
    }
}
