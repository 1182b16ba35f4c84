//! Decides the kind of a restore and its terms, once for each view. All rules ask here.

use super::terms::{RestoreKind, Terms};
use crate::{
    cluster::{SeatId, quorum},
    coordinator::cluster_view::ClusterView,
    registry::RestoreRequest,
};

impl ClusterView<'_> {
    pub(crate) fn terms(&self) -> &Terms {
        self.restore.terms.get_or_init(|| {
            let kind = self.decide_kind();
            let highest = || self.core.known.votes.highest_revision();
            let usual = quorum(self.ctrl.seats.len()).min(self.ctrl.members.len());
            Terms {
                kind,
                min_nodes: self.min_nodes(kind),
                min_nodes_to_replan: if kind == RestoreKind::Ordinary { usual } else { 1 },
                max_loss: self.policy().max_loss,
                min_revision: (kind == RestoreKind::Failover).then(highest),
            }
        })
    }

    /// The one voter with data, if it is restored alone and before its data is in the bucket.
    pub(super) fn sole_survivor(&self) -> Option<SeatId> {
        *self.restore.survivor.get_or_init(|| self.find_sole_survivor())
    }

    fn decide_kind(&self) -> RestoreKind {
        match self.witness() {
            Some(_) if self.fences_prove_failover() => RestoreKind::Failover,
            Some(_) if self.votes_promise_failover() => RestoreKind::ExpectedFailover,
            Some(_) if !self.ctrl.is_guarded() => RestoreKind::AnySite,
            Some(_) | None => RestoreKind::Ordinary,
        }
    }

    /// A seat whose machine is gone counts until the cluster has gone on without it, or an operator says that it should.
    fn min_nodes(&self, kind: RestoreKind) -> usize {
        let ctrl = self.ctrl;
        if kind != RestoreKind::Ordinary
            || ctrl.request.as_ref().is_some_and(RestoreRequest::accepts_fewer)
        {
            return 1;
        }
        let has_diverged = self.diverged_seats().next().is_some();
        let is_out = |id| self.is_vacant(id) && (has_diverged || !ctrl.is_member(id));
        let seats = ctrl.seats.iter().filter(|seat| !is_out(seat.id)).count();
        let configured = self.policy().min_members;
        configured.map_or_else(|| quorum(seats), |least| least.min(ctrl.seats.len())).max(1)
    }
}
