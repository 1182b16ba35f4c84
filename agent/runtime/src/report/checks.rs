//! The state of the checks of the backups, as JSON and in words.

use super::{
    units::{ago, duration},
    witness::WitnessDocument,
};
use protocol::checks::CheckSummary;
use serde::{Deserialize, Serialize};

/// The field `checks` of the status. Times are seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChecksDocument {
    /// The last test that an agent passed, or null.
    pub tested: Option<TestDocument>,
    /// When the next is due; null if tests are off on this node, or if that time is unknown.
    pub due: Option<u64>,
    /// Tests are on, but the votes, which tell of the last one, have not been read.
    pub due_unknown: bool,
    /// It has been due for so long that the cluster does not count as protected.
    pub overdue: bool,
    /// The failed checks that no later one has cleared.
    pub failures: Vec<FailureDocument>,
    /// The number of voters.
    pub voters: usize,
    /// How many more of them may fail before the quorum is lost; null without a quorum.
    pub spare_voters: Option<usize>,
    /// What may fail in witness mode; null if that is off.
    pub witness: Option<WitnessDocument>,
}

/// A test of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestDocument {
    /// When it ended.
    pub at: u64,
    /// The member on whose node it ran.
    pub node: String,
    /// How long it took.
    pub took_ms: u64,
    /// The key of the snapshot's manifest.
    pub key: String,
    /// Why the snapshot was verified and not restored, or null.
    pub only_verified: Option<String>,
}

/// A failed check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureDocument {
    /// The member on whose node it ran.
    pub node: String,
    /// When it first failed.
    pub since: u64,
    /// Its last error.
    pub text: String,
}

impl From<CheckSummary> for ChecksDocument {
    fn from(summary: CheckSummary) -> Self {
        let failure = |(node, since, text)| FailureDocument { node, since, text };
        Self {
            tested: summary.tested.map(|it| TestDocument {
                at: it.at,
                node: it.node,
                took_ms: it.took.0,
                key: it.key,
                only_verified: it.only_verified,
            }),
            due: summary.due,
            due_unknown: summary.is_due_unknown,
            overdue: summary.is_overdue,
            failures: summary.failures.into_iter().map(failure).collect(),
            voters: summary.voters,
            spare_voters: summary.spare,
            witness: summary.witness.map(Into::into),
        }
    }
}

impl ChecksDocument {
    /// When a restore was last tested, where, and how long that took.
    pub fn tested_sentence(&self, now: u64) -> String {
        if self.due_unknown {
            return "not known until this agent has read the votes".into();
        }
        let next = match self.due {
            None => "tests are off on this node (REQUORUM_REHEARSAL_INTERVAL)".into(),
            Some(_) if self.overdue => "the next test is overdue".into(),
            Some(due) if due > now => format!("next test in {}", duration(due - now)),
            Some(_) => {
                "a test is running, or begins once the cluster has been stable for some minutes"
                    .into()
            }
        };
        let Some(TestDocument { at, node, took_ms, only_verified, .. }) = &self.tested else {
            return format!("never; {next}");
        };
        let (when, took) = (ago(*at, now), duration(took_ms.div_ceil(1000)));
        match only_verified {
            None => format!("{when} on {node}: a snapshot was restored in {took}; {next}"),
            Some(why) => {
                format!("{when} on {node}: a snapshot was only verified, in {took} ({why}); {next}")
            }
        }
    }

    /// Which failures need no operator and lose no write, in a cluster of so many nodes.
    pub fn survives_sentence(&self, nodes: usize) -> Option<String> {
        if let Some(witness) = &self.witness {
            return Some(witness.sentence());
        }
        let text: String = match (self.spare_voters?, self.voters) {
            (0, 1) => {
                "no failure: one voter has no redundancy, so its loss stops etcd until a restore"
                    .into()
            }
            (0, _) => {
                "no further failure for certain: the loss of any healthy member may stop etcd"
                    .into()
            }
            (1, _) => "the loss of 1 member without an outage".into(),
            (spare, _) => format!("the loss of {spare} members without an outage"),
        };
        let hint = "; with `requorum witness on --prefer NAMES`, either half of the voters could go on alone";
        let is_whole = self.voters == nodes && nodes == 2 * (self.spare_voters? + 1);
        Some(if is_whole { text + hint } else { text })
    }
}
