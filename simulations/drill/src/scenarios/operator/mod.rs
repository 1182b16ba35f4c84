//! The drills of the operator's side: what `status`, `history`, the webhook and the metrics tell in a failure, and
//! how a restore is tried and taken back.

mod after_commit;
mod commands;
mod http;
mod monitoring;
mod seeing;
mod undoing;

use crate::scenarios::test_cluster::TestCluster;
use sim_stores::trouble::Trouble;

/// What the operator does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorDrill {
    /// Looks at a cluster that loses its quorum.
    Status,
    /// Takes a rollback back.
    Undo,
    /// Takes a restore back that left a machine with newer data out.
    OldMember,
    /// The same, if the incarnation that is lost had saved no snapshot.
    UndoUnsaved,
    /// Has nothing to do, although the snapshot is damaged after the commit.
    DamagedSource,
    /// Replaces a restore that has not let clients in.
    Stuck,
    /// Has changed root's password since the last snapshot.
    OldPassword,
    /// Watches the cluster with Prometheus.
    Prometheus,
}

impl OperatorDrill {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Undo => "undo",
            Self::OldMember => "old-member",
            Self::UndoUnsaved => "undo-unsaved",
            Self::DamagedSource => "damaged-source",
            Self::Stuck => "stuck",
            Self::OldPassword => "old-password",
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
            Self::UndoUnsaved => "an undo finds the writes of an incarnation without snapshots",
            Self::DamagedSource => "a survivor is saved again if the committed snapshot is damaged",
            Self::Stuck => "an undo replaces a rollback that has not let clients in",
            Self::OldPassword => "an old password holds up a rollback, but not a restore",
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
        OperatorDrill::UndoUnsaved => undoing::without_snapshot(test).await,
        OperatorDrill::DamagedSource => after_commit::damaged_source(test).await,
        OperatorDrill::Stuck => after_commit::stuck(test).await,
        OperatorDrill::OldPassword => after_commit::old_password(test).await,
        OperatorDrill::Prometheus => monitoring::run(test).await,
    }
}
