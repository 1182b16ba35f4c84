//! Everything that the agent reports to the coordinator.

use super::{
    command::{Command, Ticket},
    effect::{Lane, ListedMember},
};
use crate::{
    checks::{CheckInput, CheckReport},
    cluster::{Digest, Instance, MemberId, SeatId},
    manifest::Manifest,
    observation::{InstanceState, LogSummary, NodeObservation},
    plan::Plan,
    provenance::Provenance,
    registry::{ObjectRef, OtherDataDir, Records, WriteOutcome},
    time::{Moment, Span},
    version::EtcdVersion,
    vote::Vote,
};
use alloc::{collections::BTreeMap, string::String, sync::Arc, vec::Vec};

/// Something that the coordinator must react to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Time has passed.
    Tick,
    /// An effect that was begun at `asked` has ended.
    Done {
        /// The lane in which it ran.
        lane: Lane,
        /// When the effect began, by this machine's clock. The result may reflect a state as old as this.
        asked: Moment,
        /// Its result.
        outcome: Outcome,
    },
    /// An operator sent a command to the agent's local socket. The reply carries the same ticket.
    Operator(Ticket, Command),
    /// A check of the backups has ended, or something that they depend on has changed.
    Checks(CheckInput),
    /// The agent's pod ends. From now on it only signs off, until `Coordinator::may_exit`.
    PodEnds,
}

/// The result of an effect.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// Of `Discover`: the uid in `cluster.json`; `None` if there is no such file.
    Discovered(Option<String>),
    /// Of `ReadRecords`.
    Records(Arc<Records>),
    /// Of `Write`.
    Written(WriteOutcome),
    /// Of `CreateCluster`.
    ClusterCreated {
        /// The uid that `cluster.json` contains afterwards: this cluster's, or that of another agent that was
        /// faster.
        uid: String,
    },
    /// Of `ReadVotes`; and of `ExchangeVotes`, whose vote was written.
    Votes {
        /// The votes that could be read.
        read: Vec<Arc<Vote>>,
        /// The seats whose votes have an unknown format, each with a sentence that names the object.
        unreadable: Vec<(SeatId, String)>,
        /// The seats whose votes the store did not deliver, each with the error. Their agents may well be voting.
        failed: Vec<(SeatId, String)>,
        /// The age of each vote, by its timestamp. Used only by commands that run without an agent.
        ages: Vec<(SeatId, Span)>,
        /// The report on the backups in each seat's last vote, and the time in seconds since 1970.
        checks: Option<(BTreeMap<SeatId, CheckReport>, u64)>,
    },
    /// Of `Observe`.
    Observed(NodeObservation, Option<DataHistory>),
    /// Of effects on this machine: it is done and written to disk.
    Ok,
    /// Of `ReadLog`.
    Log(LogSummary),
    /// Of `FetchPlan`.
    Plan(Plan),
    /// Of `PutPlan`.
    PlanWritten(ObjectRef),
    /// Of `Save` and the salvages: the manifest. It is in the bucket unless the salvage is local.
    Saved(Manifest),
    /// Of `ReadCatalogue`.
    Catalogue(Vec<Manifest>),
    /// Of `Verify`, instead of `Ok`, if the file names the oldest etcd that can open it.
    NeedsEtcd(EtcdVersion),
    /// Of `Verify`, if the snapshot can be restored, but etcd would then refuse this agent.
    LoginRefused {
        /// Why.
        why: String,
        /// The oldest etcd that can open the snapshot, if the file names one.
        min_etcd: Option<EtcdVersion>,
    },
    /// Of `Verify`, instead of `Failed`, if one object of the snapshot is missing or damaged.
    Damaged {
        /// Its key, below the cluster's prefix.
        object: String,
        /// What is wrong with it.
        failure: Failure,
    },
    /// Of `Prepare`; and of `Restore`, instead of `Ok`, if the result could be compared with the snapshot.
    Prepared {
        /// The digest of the restored member's key space.
        content: Digest,
        /// The oldest etcd that can open the snapshot, if the file names one.
        min_etcd: Option<EtcdVersion>,
    },
    /// Of `Ping`: how many members answered.
    Answering(usize),
    /// Of `PingMember`: whether that member has answered.
    MemberAnswers(bool),
    /// Of `ReadThroughPeers`.
    PeerHasQuorum(bool),
    /// Of `Seal`: both entries are committed.
    Sealed,
    /// Of `ListMembers`.
    Members(Vec<ListedMember>),
    /// Of `AddLearner`.
    LearnerAdded(MemberId),
    /// Of `ReadInstanceStates`: the state of each machine, and the account and region of the one that asks. The cloud
    /// lists no machine outside them.
    InstanceStates(Vec<(Instance, InstanceState)>, Option<String>),
    /// The effect was ended early, because a turn asked for that.
    Cancelled,
    /// The effect failed. Whether it changed anything is unknown.
    Failed(Failure),
}

/// What an observation shows of the history of the member's data.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DataHistory {
    /// The data directory holds a log. This must be read after etcd's status.
    Provenance(Arc<Provenance>),
    /// An etcd at the member's address has run in this other directory, which still holds its data.
    OtherDir(OtherDataDir),
}

impl Outcome {
    /// The outcome of a call that got no answer, or that was refused for now.
    pub fn unavailable(text: impl Into<String>) -> Self {
        Self::Failed(Failure { kind: FailureKind::Unavailable, text: text.into() })
    }

    /// The outcome of an effect whose data is damaged.
    pub fn bad(text: impl Into<String>) -> Self {
        Self::Failed(Failure { kind: FailureKind::Bad, text: text.into() })
    }

    /// Why the effect failed, if it did.
    pub const fn failure(&self) -> Option<&Failure> {
        if let Self::Failed(failure) | Self::Damaged { failure, .. } = self {
            Some(failure)
        } else {
            None
        }
    }

    /// `Votes`, if all votes could be read.
    pub const fn votes(read: Vec<Arc<Vote>>) -> Self {
        Self::Votes {
            read,
            unreadable: Vec::new(),
            failed: Vec::new(),
            ages: Vec::new(),
            checks: None,
        }
    }
}

/// Why an effect failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Failure {
    /// What the coordinator can do about it.
    pub kind: FailureKind,
    /// A sentence for the operator.
    pub text: String,
}

/// The kinds of failures, by what to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FailureKind {
    /// There was no answer, or none yet. Trying again may help.
    Unavailable,
    /// The object itself is wrong: its digest, its format or its cluster. Trying again does not help.
    Bad,
    /// The disk is full or can't be written.
    NoSpace,
}
