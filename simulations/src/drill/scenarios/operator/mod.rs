//! The drills of the operator's side: what `status`, `history`, the webhook and the metrics tell in a failure, and
//! how a restore is tried and taken back.

mod commands;
mod http;
mod monitoring;
mod seeing;
mod undoing;

use crate::drill::{scenarios::test_cluster::TestCluster, trouble::Trouble};

/// What the operator does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorDrill {
    /// Looks at a cluster that loses its quorum.
    Status,
    /// Takes a rollback back.
    Undo,
    /// Takes a restore back that left a machine with newer data out.
    OldMember,
    /// Watches the cluster with Prometheus.
    Prometheus,
}

impl OperatorDrill {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Undo => "undo",
            Self::OldMember => "old-member",
            Self::Prometheus => "prometheus",
        }
    }

    pub(super) const fn shows(self) -> &'static str {
        match self {
            Self::Status => {
                "all nodes tell the same of a lost quorum; the history has it, and the webhook is called once"
            }
            Self::Undo => "a rollback is tried, done and undone; no write from before it is lost",
            Self::OldMember => {
                "a restore is undone from an old member; old members are stored, rehearsed and removed"
            }
            Self::Prometheus => {
                "Prometheus scrapes a failure; each query of the dashboard and the alerts has its metrics"
            }
        }
    }
}

pub(super) async fn run(test: &mut TestCluster, drill: OperatorDrill) -> Result<(), Trouble> {
    match drill {
        OperatorDrill::Status => seeing::run(test).await,
        OperatorDrill::Undo => undoing::after_rollback(test).await,
        OperatorDrill::OldMember => undoing::from_old_member(test).await,
        OperatorDrill::Prometheus => monitoring::run(test).await,
    }
}
