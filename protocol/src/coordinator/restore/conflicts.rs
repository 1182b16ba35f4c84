//! Finds nodes that can't take part in a restore because of their settings or a full disk.
//!
//! In: the observation of this node and the votes of the others. If settings let clients reach an etcd that should
//! start in quarantine, it would accept writes that the restore discards. So no plan uses such a node, and no attempt
//! begins if too few others are left. The node keeps running etcd and saving snapshots.

use crate::{
    cluster::SeatId,
    coordinator::cluster_view::{ClusterView, Step},
    mutant::{self, Mutant},
    reason::{Reason, ReasonCode},
    registry::RestoreSource,
    vote::{Health, Vote},
    witness::NOT_ATOMIC,
};
use alloc::{borrow::Cow, string::String, vec::Vec};

impl<'a> ClusterView<'a> {
    /// Why a restore can't use a node, according to its agent.
    pub(crate) fn conflict_of(&self, seat_id: SeatId) -> Option<Cow<'a, str>> {
        if mutant::is(Mutant::ConflictIgnored) {
            return None;
        }
        if seat_id == self.seat_id {
            return self.my_conflict();
        }
        self.vote(seat_id)?.conflict.as_deref().map(Cow::from)
    }

    /// Why a restore can't use this node.
    pub(crate) fn my_conflict(&self) -> Option<Cow<'a, str>> {
        let observed = self.observation.conflict.as_deref().map(Cow::from);
        // Two leaders could each commit a failover, but none restores the cluster on a node with a conflict.
        let is_in_doubt = self.policy().stores.allows_not_atomic && self.records.is_one_object;
        let lock = self.witness().filter(|_| is_in_doubt).map(|_| NOT_ATOMIC.into());
        observed.or_else(|| self.address_conflict().map(Cow::from)).or(lock)
    }

    /// All nodes that a restore can't use, with their reasons, for a message.
    fn conflicts(&self) -> Option<String> {
        self.about_seats(|seat_id| self.conflict_of(seat_id))
    }

    /// Reports nodes whose disk was too full for their last work.
    pub(crate) fn report_shortages(&self) -> Option<Step> {
        self.shortages().map(Step::Wait)
    }

    pub(crate) fn shortages(&self) -> Option<Reason> {
        let lines = self.about_seats(|seat_id| self.shortage_of(seat_id))?;
        Some(Reason::new(ReasonCode::NoSpace, alloc::format!("a disk is too full: {lines}")))
    }

    /// How much space a node lacks, according to its agent.
    pub(crate) fn shortage_of(&self, seat_id: SeatId) -> Option<&'a str> {
        if seat_id == self.seat_id {
            return self.core.known.shortage();
        }
        self.vote(seat_id)?.full.as_deref()
    }

    /// Why a node can't be in a plan with this source, and what to do.
    pub(crate) fn why_left_out(
        &self,
        seat_id: SeatId,
        source: Option<&RestoreSource>,
    ) -> Option<Cow<'a, str>> {
        // A plan uses the address of the seat's owner, so a vote from the previous owner does not count.
        let owner = self.records.seat(seat_id).owner.as_ref();
        let is_owners = |vote: &&Vote| owner.is_none_or(|owner| owner.instance == vote.instance);
        let Some(vote) = self.vote(seat_id).filter(is_owners) else {
            if seat_id == self.seat_id && !self.policy().observes {
                return Some("its agent is running, but has not voted yet".into());
            }
            if self.records.is_attested(seat_id, self.ctrl.inc) && !self.has_new_volume(seat_id) {
                return Some("its machine was declared gone: start the agent on a new one".into());
            }
            if let Some(why) = self.silence_of(seat_id) {
                return Some(alloc::format!("its agent runs, but can't vote: {why}").into());
            }
            if self.core.known.votes.unchanged_for(seat_id) < self.timers().lin {
                return Some("no vote of its agent has been read yet".into());
            }
            return Some(
                "its agent is not voting: bring the machine back, or start the agent".into(),
            );
        };
        let away = (vote.health == Health::Unmounted)
            .then_some("its data volume is not mounted: mount it");
        let too_old = || Some((self.too_old(seat_id, source?.min_etcd)? + ": upgrade it").into());
        let unreadable = || self.cannot_read(seat_id, source?).map(Cow::from);
        self.conflict_of(seat_id)
            .or_else(|| away.map(Cow::from))
            .or_else(too_old)
            .or_else(unreadable)
    }

    /// The result of `why_left_out` for every excluded node, as one message.
    pub(super) fn left_out(&self, source: Option<&RestoreSource>) -> String {
        let lines = self.ctrl.seats.iter().filter_map(|seat| {
            let why = self.why_left_out(seat.id, source)?;
            self.unreadable_vote(seat.id).or_else(|| Some(alloc::format!("{}: {why}", seat.name)))
        });
        lines.collect::<Vec<String>>().join("; ")
    }

    /// Waits if too few nodes could take part. Otherwise their etcds would be stopped and stay down until
    /// somebody changes the settings.
    pub(crate) fn conflicts_prevent_a_restore(&self) -> Option<Step> {
        let conflicts = self.conflicts()?;
        let (able, needed) = (self.new_seats(None).len(), self.terms().min_nodes);
        if able >= needed {
            return None;
        }
        let text = alloc::format!(
            "a restore needs {needed} nodes, and only {able} could take part, so \
             none begins. {conflicts}"
        );
        Step::wait(ReasonCode::SettingsConflict, text)
    }

    /// Reports settings that an operator must change, even while the cluster is healthy: fixing them during an outage
    /// would delay the restore.
    pub(crate) fn report_conflicts(&self) -> Option<Step> {
        let conflicts = self.conflicts()?;
        let prevented = self.conflicts_prevent_a_restore().filter(|_| self.wants_fencing());
        let text = alloc::format!("a restore can't use these nodes: {conflicts}");
        prevented.or_else(|| Step::wait(ReasonCode::SettingsConflict, text))
    }

    /// Waits if settings of this machine do not allow the start of a restored or new member. A restored one
    /// would serve clients before it was compared with the others, and a new one would not join this cluster.
    pub(crate) fn conflict_here(&self) -> Option<Step> {
        let conflict = self.conflict_of(self.seat_id)?;
        let text =
            alloc::format!("the agent can't start a restored or new member here: {conflict}");
        Step::wait(ReasonCode::SettingsConflict, text)
    }
}
