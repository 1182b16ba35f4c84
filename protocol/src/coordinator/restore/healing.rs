//! The phases OPEN and HEALING: takes the first snapshot of the new incarnation, then waits for
//! the remaining members.

use crate::{
    cluster::Seat,
    coordinator::cluster_view::{ClusterView, Step},
    manifest::SnapshotTrigger,
    observation::Process,
    reason::ReasonCode,
    registry::Phase,
    vote::Health,
};

impl ClusterView<'_> {
    /// Clients are served again. The first snapshot comes before anything else: without it, another loss of
    /// the quorum could only be restored from the old snapshot.
    pub(crate) fn lead_open(&self) -> Option<Step> {
        let has_snapshot = self.catalogue_since_open().is_some_and(|count| count > 0);
        let mine = self
            .core
            .known
            .saves
            .last
            .as_ref()
            .is_some_and(|(_, manifest)| manifest.inc == self.ctrl.inc);
        if has_snapshot || mine {
            return self.go(
                Phase::Healing,
                ReasonCode::Healing,
                "the new incarnation has a snapshot",
            );
        }
        if self.reaches_quorum() && self.local_source().is_some() {
            return self.go(
                Phase::Healing,
                ReasonCode::Healing,
                "the others can join without the bucket",
            );
        }
        if self.reaches_quorum() && !self.restart_would_cut_save() {
            let why = "takes the first snapshot of the new incarnation";
            return Step::act(self.save(SnapshotTrigger::Opened, None), ReasonCode::Saving, why);
        }
        match self.catalogue() {
            Ok(_) => self.request_waits().or_else(|| {
                Step::wait(ReasonCode::Opening, "waits until a quorum of members serves clients")
            }),
            Err(step) => Some(step),
        }
    }

    /// Whether this member is about to restart to end its quarantine. An empty cluster is saved before that.
    fn restart_would_cut_save(&self) -> bool {
        self.observation.process == (Process::Running { quarantined: true })
            && !self.ctrl.began_empty()
            && self.in_phase() < self.timers().confirm
    }

    fn catalogue_since_open(&self) -> Option<usize> {
        self.core
            .known
            .snapshots
            .catalogue
            .as_ref()
            .filter(|read| read.inc == self.ctrl.inc)
            .map(|read| read.manifests.len())
    }

    /// Healing ends once every seat has a voter that serves clients. Members that are late restore the plan themselves;
    /// the others are added one by one as learners.
    pub(crate) fn lead_healing(&self) -> Option<Step> {
        let missing = self.seat_without_service();
        if self.ctrl.op.is_none() && missing.is_none() {
            // Nothing is pruned in this phase, so the predecessor's snapshots stay.
            if self.local_source().is_some() {
                let text = "waits until the restored data and a first snapshot are in the bucket";
                return self.request_waits().or_else(|| Step::wait(ReasonCode::Healing, text));
            }
            return self.go(Phase::Idle, ReasonCode::AllWell, "every seat has a healthy voter");
        }
        // Without a quorum a replacement can only wait, and its reason would hide that of the requested restore.
        let blocked = self
            .ctrl
            .named_source()
            .filter(|_| !self.quorum_is_proven())
            .and_then(|_| self.request_waits());
        blocked.or_else(|| self.replace_members()).or_else(|| self.request_waits()).or_else(|| {
            let name = missing.map(|seat| seat.name.clone()).unwrap_or_default();
            Step::wait(ReasonCode::Healing, alloc::format!("waits until {name} serves clients"))
        })
    }

    /// A seat that lacks a serving voter. A vacant seat without a voter is ignored.
    pub(crate) fn seat_without_service(&self) -> Option<&Seat> {
        let serves = |seat_id| {
            self.vote(seat_id).is_some_and(|vote| {
                vote.inc == self.ctrl.inc && vote.health == Health::Healthy && !vote.quarantined
            })
        };
        self.ctrl.seats.iter().find(|seat| match self.ctrl.is_member(seat.id) {
            true => !serves(seat.id),
            false => !self.is_vacant(seat.id),
        })
    }
}
