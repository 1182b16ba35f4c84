//! The actions for a node on which `kubeadm reset` or `kubeadm init` has run (docs/guides/after-kubeadm-reset.md).

use super::{
    action::{OperatorAction, PreconditionKind},
    reported::AgentReports,
};
use crate::{
    cluster::Seat,
    coordinator::cluster_view::ClusterView,
    detail::Detail,
    reason::ReasonCode,
    vote::{Health, Vote},
};
use alloc::{format, string::String, vec, vec::Vec};

const CODE: ReasonCode = ReasonCode::SettingsConflict;

/// A restore may have been committed before the manifest was removed.
const fn lacks_data(vote: &Vote) -> bool {
    matches!(vote.health, Health::DataLost | Health::NeverRan)
}

impl<'a> ClusterView<'a> {
    /// A node with diverged data and without the gate. Only `setup` can pass on a choice there.
    pub(super) fn awaits_setup(&self, reports: &AgentReports) -> Option<&'a Seat> {
        self.open_choice()?;
        self.ctrl.seats.iter().find(|seat| {
            self.diverged_at(seat.id).is_some()
                && reports.of(&seat.name, ReasonCode::GateMissing).is_some()
        })
    }

    /// What to do about a node's conflict.
    pub(super) fn for_conflict(
        &self,
        seat: &Seat,
        vote: &Vote,
        reports: &AgentReports,
    ) -> Vec<OperatorAction> {
        let name = &seat.name;
        // A missing gate has a remedy of its own, and a restart does not add it.
        let conflict =
            vote.conflict.as_ref().filter(|_| reports.of(name, ReasonCode::GateMissing).is_none());
        let Some(why) = conflict else { return Vec::new() };
        let is_removed = Detail::parse(CODE.name(), why) == Some(Detail::ManifestRemoved);
        let after_reset = self.after_reset(seat).filter(|_| is_removed && lacks_data(vote));
        after_reset.unwrap_or_else(|| {
            let back = if is_removed { "; put it back" } else { "" };
            let text = format!("a restore cannot use {name}: {why}{back}");
            let argv = ["systemctl", "restart", "requorum"];
            vec![OperatorAction::new(CODE, text, &argv).once_fixed_on(name)]
        })
    }

    fn after_reset(&self, seat: &Seat) -> Option<Vec<OperatorAction>> {
        let name = &seat.name;
        let lost = format!("{name} has lost etcd's manifest and data, as after `kubeadm reset`");
        if self.removal_of(seat, String::new()).is_ok() {
            let argv = ["requorum", "remove", name];
            let remove =
                OperatorAction::new(CODE, format!("{lost}; remove it, or join it again"), &argv);
            let condition = "the cluster is to do without it";
            return Some(vec![remove.only_if(
                PreconditionKind::MemberUnwanted,
                Some(name),
                condition,
            )]);
        }
        let is_lost = |id| self.vote(id).is_some_and(lacks_data);
        self.ctrl.members.iter().all(|it| is_lost(it.seat_id)).then_some(())?;
        let text = format!("{lost}; the bucket still has the cluster");
        let back = OperatorAction::new(CODE, text, &["requorum", "setup"]).on(name).only_if(
            PreconditionKind::CauseFixed,
            Some(name),
            "you have followed docs/guides/after-kubeadm-reset.md up to this command",
        );
        let argv = ["requorum", "setup", "--keep", name];
        let anew = OperatorAction::new(CODE, "or begin anew", &argv).on(name).only_if(
            PreconditionKind::NewCluster,
            None,
            "you want a new, empty cluster, and have run `kubeadm init`",
        );
        let is_first = self.ctrl.members.first().is_some_and(|it| it.seat_id == seat.id);
        Some([back].into_iter().chain(is_first.then_some(anew)).collect())
    }
}
