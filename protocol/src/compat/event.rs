//! The released events. New programs use [`turn`].

pub use crate::turn::{Command, Failure, FailureKind, Ticket};
use crate::{
    cluster::{Digest, Instance, MemberId, SeatId},
    manifest::Manifest,
    observation::{InstanceState, LogSummary, NodeObservation},
    plan::Plan,
    registry::{ObjectRef, Records, WriteOutcome},
    time::{Moment, Span},
    turn::{self, Lane, ListedMember},
    version::EtcdVersion,
    vote::Vote,
};
use alloc::{string::String, sync::Arc, vec::Vec};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    Tick,
    Done { lane: Lane, asked: Moment, outcome: Outcome },
    Operator(Ticket, Command),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    Discovered(Option<String>),
    Records(Arc<Records>),
    Written(WriteOutcome),
    ClusterCreated {
        uid: String,
    },
    Votes {
        read: Vec<Arc<Vote>>,
        unreadable: Vec<(SeatId, String)>,
        failed: Vec<(SeatId, String)>,
        ages: Vec<(SeatId, Span)>,
    },
    Observed(NodeObservation),
    Ok,
    Log(LogSummary),
    Plan(Plan),
    PlanWritten(ObjectRef),
    Saved(Manifest),
    Catalogue(Vec<Manifest>),
    NeedsEtcd(EtcdVersion),
    LoginRefused {
        why: String,
        min_etcd: Option<EtcdVersion>,
    },
    Damaged {
        object: String,
        failure: Failure,
    },
    Prepared {
        content: Digest,
        min_etcd: Option<EtcdVersion>,
    },
    Answering(usize),
    Members(Vec<ListedMember>),
    LearnerAdded(MemberId),
    InstanceStates(Vec<(Instance, InstanceState)>),
    Cancelled,
    Failed(Failure),
}

impl Outcome {
    pub const fn failure(&self) -> Option<&Failure> {
        if let Self::Failed(failure) | Self::Damaged { failure, .. } = self {
            Some(failure)
        } else {
            None
        }
    }

    pub const fn votes(read: Vec<Arc<Vote>>) -> Self {
        Self::Votes { read, unreadable: Vec::new(), failed: Vec::new(), ages: Vec::new() }
    }
}

/// Converts outcomes both ways. The arguments are the variants that are unchanged.
macro_rules! convert {
    ($($variant:ident $(($item:ident))? $({ $($field:ident),* })?),*) => {
        impl From<Outcome> for turn::Outcome {
            fn from(outcome: Outcome) -> Self {
                match outcome {
                    $(Outcome::$variant $(($item))? $({ $($field),* })? => Self::$variant $(($item))? $({ $($field),* })?,)*
                    Outcome::Records(records) => Self::Records(records, Arc::default()),
                    Outcome::Votes { read, unreadable, failed, ages } => Self::Votes { read, unreadable, failed, ages, checks: None },
                    Outcome::Observed(seen) => Self::Observed(seen, None),
                    Outcome::InstanceStates(states) => Self::InstanceStates(states, None),
                }
            }
        }

        impl From<turn::Outcome> for Outcome {
            fn from(outcome: turn::Outcome) -> Self {
                match outcome {
                    $(turn::Outcome::$variant $(($item))? $({ $($field),* })? => Self::$variant $(($item))? $({ $($field),* })?,)*
                    turn::Outcome::Records(records, _) => Self::Records(records),
                    turn::Outcome::Votes { read, unreadable, failed, ages, .. } => Self::Votes { read, unreadable, failed, ages },
                    turn::Outcome::Observed(seen, _) => Self::Observed(seen),
                    turn::Outcome::InstanceStates(states, _) => Self::InstanceStates(states),
                    turn::Outcome::MemberAnswers(answers) | turn::Outcome::PeerHasQuorum(answers) => Self::Answering(answers.into()),
                    turn::Outcome::Sealed => Self::Ok,
                }
            }
        }
    };
}

convert! {
    Discovered(uid), Written(it), ClusterCreated { uid }, Ok, Log(log), Plan(plan), PlanWritten(pin), Saved(manifest),
    Catalogue(manifests), NeedsEtcd(version), LoginRefused { why, min_etcd }, Damaged { object, failure },
    Prepared { content, min_etcd }, Answering(count), Members(listed), LearnerAdded(id), Cancelled, Failed(failure)
}
