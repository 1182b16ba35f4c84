//! The phases OPEN and HEALING: takes the first snapshot of the new incarnation, then waits for
//! the remaining members.

use crate::{
    cluster::{Seat, SeatId},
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
        if self.awaits_restarts() {
            let text = "waits until the members have restarted with their client URLs";
            return self.request_waits().or_else(|| Step::wait(ReasonCode::Opening, text));
        }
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
        if self.reaches_quorum() {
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

    /// Whether the end of a quarantine would still interrupt this agent's save, or the quorum of two members. An empty
    /// cluster is saved in an instant.
    fn awaits_restarts(&self) -> bool {
        let own = self.observation.process == (Process::Running { quarantined: true })
            && !self.ctrl.began_empty()
            && self.in_phase() < self.timers().confirm;
        own || (self.in_phase() < self.time_to_leave_quarantine()
            && self.ctrl.members.iter().any(|it| !self.serves_clients(it.seat_id)))
    }

    fn serves_clients(&self, seat_id: SeatId) -> bool {
        self.vote(seat_id).is_some_and(|vote| {
            vote.inc == self.ctrl.inc && vote.health == Health::Healthy && !vote.quarantined
        })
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
        self.ctrl.seats.iter().find(|seat| match self.ctrl.is_member(seat.id) {
            true => !self.serves_clients(seat.id),
            false => !self.is_vacant(seat.id),
        })
    }
}
