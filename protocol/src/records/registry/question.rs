//! The question that an attempt asks an operator. It is part of the cluster record, so every node shows the same
//! one, and an approval answers exactly that (`docs/protocol/attempts.md#approvals`).

use super::{Approval, ClusterRecord, WaitingFor};
use crate::cluster::Digest;
use alloc::{format, string::String};

/// What an attempt asks an operator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Question {
    /// The approval that answers it.
    pub approval: Approval,
    /// The restore that is proposed; `None` if no snapshot is chosen yet.
    pub proposal: Option<Proposal>,
    /// The facts that the operator accepts.
    pub text: String,
    /// The lease epoch of the leader that asks.
    pub epoch: u64,
}

/// What a restore would keep and lose.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Proposal {
    /// The revision of its snapshot.
    pub revision: u64,
    /// How many revisions are lost at least.
    pub loss: u64,
}

impl Question {
    /// A short name that changes with the question.
    pub fn id(&self) -> String {
        let Approval { attempt, parked, .. } = self.approval;
        Digest::of(format!("{attempt} {} {}", parked.name(), self.text).as_bytes()).short()
    }
}

impl ClusterRecord {
    /// The question for which the attempt is parked. Older agents record none, and leave an earlier one in place, so a
    /// question counts only until another leader takes the lease.
    pub fn parked_question(&self) -> Option<&Question> {
        self.asked.as_deref().filter(|asked| {
            asked.approval.attempt == self.attempt
                && Some(asked.approval.parked) == self.parked
                && self.lease.as_ref().is_some_and(|lease| lease.epoch == asked.epoch)
        })
    }

    /// The id of the parked question.
    pub fn question(&self) -> Option<String> {
        self.parked_question().map(Question::id)
    }

    /// The loss that the parked question names, in revisions.
    pub(crate) fn asked_loss(&self) -> Option<u64> {
        Some(self.parked_question()?.proposal?.loss)
    }

    /// Whether an operator approved this proposal for this reason, or one that loses more. The revision counts too,
    /// because a new leader may know of fewer lost revisions.
    pub(crate) fn is_accepted(&self, parked: WaitingFor, proposal: Proposal) -> bool {
        let asked = self.asked.as_deref().filter(|asked| asked.approval.attempt == self.attempt);
        let shown = asked.and_then(|asked| asked.proposal);
        shown.is_some_and(|it| proposal.revision >= it.revision && proposal.loss <= it.loss)
            && self.approved.contains(&Approval { attempt: self.attempt, parked, about: None })
    }
}
