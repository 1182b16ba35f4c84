//! Lists everything that the agent reports to the coordinator: time that passed, results of effects, and
//! commands of operators.

use crate::{
    cluster::{Digest, Instance, MemberId, SeatId},
    effect::{Lane, ListedMember},
    manifest::Manifest,
    observation::{InstanceState, LogSummary, NodeObservation},
    plan::Plan,
    registry::{ObjectRef, Records, RestoreRequest, WriteOutcome},
    time::{Moment, Span},
    version::EtcdVersion,
    vote::Vote,
};
use alloc::{boxed::Box, string::String, sync::Arc, vec::Vec};

/// Something that the coordinator must react to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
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
}

/// Connects a command and its reply. The agent numbers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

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
    /// Of `ExchangeVotes`: this agent's vote was written, if it has one.
    Votes {
        /// The votes that could be read.
        read: Vec<Arc<Vote>>,
        /// The seats whose votes have an unknown format, each with a sentence that names the object.
        unreadable: Vec<(SeatId, String)>,
        /// The seats whose votes the store did not deliver, each with the error. Their agents may well be voting.
        failed: Vec<(SeatId, String)>,
        /// The age of each vote, by its timestamp. Used only by commands that run without an agent.
        ages: Vec<(SeatId, Span)>,
    },
    /// Of `Observe`.
    Observed(NodeObservation),
    /// Of effects on this machine: it is done and written to disk.
    Ok,
    /// Of `ReadLog`.
    Log(LogSummary),
    /// Of `FetchPlan`.
    Plan(Plan),
    /// Of `PutPlan`.
    PlanWritten(ObjectRef),
    /// Of `Save` and `SalvageCopy`: the manifest, which is in the bucket.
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
    /// Of `ListMembers`.
    Members(Vec<ListedMember>),
    /// Of `AddLearner`.
    LearnerAdded(MemberId),
    /// Of `ReadInstanceStates`: the state of each machine.
    InstanceStates(Vec<(Instance, InstanceState)>),
    /// The effect was ended early, because a turn asked for that.
    Cancelled,
    /// The effect failed. Whether it changed anything is unknown.
    Failed(Failure),
}

impl Outcome {
    /// Why the effect failed, if it did.
    pub const fn failure(&self) -> Option<&Failure> {
        if let Self::Failed(failure) | Self::Damaged { failure, .. } = self {
            Some(failure)
        } else {
            None
        }
    }

    /// Of `ExchangeVotes`, if all votes could be read.
    pub const fn votes(read: Vec<Arc<Vote>>) -> Self {
        Self::Votes { read, unreadable: Vec::new(), failed: Vec::new(), ages: Vec::new() }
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

/// What an operator asks for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// Restore the cluster.
    Restore(RestoreRequest),
    /// The machine that ran this seat's member is gone for good.
    Attest {
        /// The seat.
        seat_id: SeatId,
        /// Who states it.
        by: String,
        /// How they know.
        because: String,
    },
    /// Like `Attest`, but by the seat's name, for a node that has no seat itself.
    AttestNamed {
        /// The seat's name.
        name: String,
        /// Who states it.
        by: String,
        /// How they know.
        because: String,
    },
    /// Attest that these members' machines are gone, and restore the cluster on the others.
    RestoreWithout {
        /// The members' names.
        names: Vec<String>,
        /// The restore.
        request: RestoreRequest,
    },
    /// Make this node a member.
    Join {
        /// The member whose place it takes.
        replaces: Option<String>,
        /// Why.
        because: String,
    },
    /// Take a member out of the cluster.
    Remove {
        /// Its name.
        name: String,
        /// Why.
        because: String,
    },
    /// Check a command and reply as usual, but record nothing.
    DryRun(Box<Self>),
    /// Let the attempt that waits for the operator go on.
    Approve {
        /// The attempt's number. It keeps an operator from approving another attempt than the one they read
        /// about.
        attempt: u64,
    },
    /// Like `Approve`, but only if the attempt still asks this question.
    ApproveQuestion {
        /// The attempt's number.
        attempt: u64,
        /// The [id](crate::registry::Question::id) of the question.
        question: String,
    },
    /// Abort the attempt.
    Abort,
    /// Replace one member at once, without the usual wait.
    Replace {
        /// The seat.
        seat_id: SeatId,
        /// Why.
        because: String,
    },
    /// Give a seat the new `ETCD_NAME` of its node.
    Rename {
        /// The name on record.
        old: String,
        /// The new one.
        new: String,
    },
    /// Save a snapshot now.
    Save,
    /// Allow a restore of a snapshot that is doubtful, or that is from another cluster.
    Adopt {
        /// The snapshot's digest.
        sha256: Digest,
        /// The incarnation in whose folder the snapshot is or will be.
        inc: u64,
        /// Who allows it.
        by: String,
        /// Why they trust it.
        because: String,
        /// When, in seconds since 1970 by the clock of the operator's machine. It is only shown.
        unix_time: Option<u64>,
    },
    /// Begin no restore and no replacement until `resume`.
    Pause {
        /// Why.
        because: String,
        /// When the pause ends by itself, in seconds since 1970. `because` must name that time, so that no other
        /// pause has the same text (`wire/ctrl_v1.rs`).
        until: Option<u64>,
    },
    /// End the pause.
    Resume,
    /// End the pause if it has expired. The agent sends this, because the coordinator has no wall clock.
    EndPause {
        /// The present time, in seconds since 1970 by the stores' clock.
        unix_time: u64,
    },
}

impl Command {
    /// Whether the command depends on which agents are silent, and so requires the fast pace. A node without a seat may
    /// give these commands too.
    pub const fn needs_silence(&self) -> bool {
        if let Self::DryRun(command) = self {
            return command.needs_silence();
        }
        matches!(
            self,
            Self::Attest { .. }
                | Self::AttestNamed { .. }
                | Self::RestoreWithout { .. }
                | Self::Join { .. }
                | Self::Remove { .. }
                | Self::Rename { .. }
        )
    }

    /// The verb of the command line.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Restore(_) | Self::RestoreWithout { .. } => "restore",
            Self::Attest { .. } | Self::AttestNamed { .. } => "attest",
            Self::Join { .. } => "join",
            Self::Remove { .. } => "remove",
            Self::DryRun(command) => command.name(),
            Self::Approve { .. } | Self::ApproveQuestion { .. } => "approve",
            Self::Abort => "abort",
            Self::Replace { .. } => "replace",
            Self::Rename { .. } => "rename",
            Self::Save => "save",
            Self::Adopt { .. } => "adopt",
            Self::Pause { .. } => "pause",
            Self::Resume | Self::EndPause { .. } => "resume",
        }
    }
}
