//! Decides whether the agents may accept a member started with `--force-new-cluster` without asking an operator
//! (docs/protocol/diverged-data.md#diverged-data).

use crate::{
    cluster::{Member, SeatId},
    coordinator::cluster_view::{ClusterView, Step},
    manifest::{Manifest, SnapshotTrigger},
    mutant::{self, Mutant},
    provenance::Provenance,
    registry::Cause,
    time::{Moment, Span},
    vote::Health,
};

impl ClusterView<'_> {
    /// Whether all voters that this member forced out are lost, and no record, vote or snapshot shows later writes.
    pub(super) fn is_last_survivor(&self, found: &Provenance) -> bool {
        if mutant::is(Mutant::AnyForcedFollowed) {
            return true;
        }
        let since = self.listing_needed_since(found, self.timers().lin);
        self.has_outlived_the_others(found)
            && self
                .catalogue_of(self.ctrl.inc, since)
                .is_ok_and(|all| all.iter().all(|it| self.holds_snapshot(found, it)))
    }

    /// Lists the snapshots for `is_last_survivor`, and refreshes the list before it expires.
    pub(crate) fn list_for_last_survivor(&self) -> Option<Step> {
        self.own_record().filter(|it| it.data.cause == Cause::Forced && !self.is_chosen(it))?;
        let found = self.provenance().filter(|it| self.has_outlived_the_others(it))?;
        self.catalogue_of(self.ctrl.inc, self.listing_needed_since(found, self.timers().lin.half()))
            .err()
    }

    /// The earliest acceptable time of a snapshot listing. A voter may have saved snapshots until it failed; an
    /// attested voter has been silent for longer than `age`.
    fn listing_needed_since(&self, found: &Provenance, age: Span) -> Moment {
        let history = self.history();
        let failures = history.left_behind(found).filter_map(|it| self.failing_since(it.seat_id));
        failures.fold(Moment(self.now.0.saturating_sub(age.0)), Moment::max)
    }

    fn has_outlived_the_others(&self, found: &Provenance) -> bool {
        let votes = &self.core.known.votes;
        let is_lost = |voter: &Member| {
            let vote = votes.fresh(voter.seat_id, self.now, self.timers());
            let is_gone = vote.is_some_and(|vote| vote.health == Health::DataLost)
                || self.records.is_attested(voter.seat_id, self.ctrl.inc);
            is_gone
                && votes.seat_read_at(voter.seat_id).is_some()
                && self.voted_revision(voter.seat_id) <= self.shared_revision(found)
        };
        let history = self.history();
        // A promotion may have succeeded without being recorded.
        let promoted = self.ctrl.intent.iter().flatten().filter(|it| {
            let is_out = found.forced_out.iter().any(|(_, id)| *id == it.id);
            !self.ctrl.members.contains(it) && (is_out || !found.members.contains(&it.id))
        });
        self.ran_here()
            && self.my_member().is_some_and(|member| member.id == found.member_id)
            && history.left_behind(found).chain(promoted).all(is_lost)
            && history.went_on(found).is_none()
    }

    fn holds_snapshot(&self, found: &Provenance, manifest: &Manifest) -> bool {
        let split = self.history().split_at(found);
        let held = match split {
            Some(at) if manifest.applied < at => found.revision,
            // This log never had the snapshot's last entry. The data may be an older copy, which the seat's vote does
            // not describe.
            Some(_) if manifest.applied > found.overwritten => self.least_revision(found),
            Some(_) | None if manifest.member == Some(found.member_id) => found.revision,
            Some(_) | None => self.shared_revision(found),
        };
        manifest.reason == SnapshotTrigger::Adopted || manifest.revision <= held
    }

    /// A lower bound on this data's revision when it was forced. Each entry raises the revision by one at most.
    fn least_revision(&self, found: &Provenance) -> u64 {
        let last = found.serves_at.or_else(|| self.data().last_index);
        last.map_or(0, |last| {
            found.revision.saturating_sub(last.saturating_sub(found.last_forced()))
        })
    }

    /// `least_revision`, or the revision in this seat's last vote if that is higher. Votes never report the revision of
    /// diverged data.
    fn shared_revision(&self, found: &Provenance) -> u64 {
        self.voted_revision(self.seat_id).min(found.revision).max(self.least_revision(found))
    }

    fn voted_revision(&self, seat_id: SeatId) -> u64 {
        let vote = self.core.known.votes.last(seat_id).filter(|vote| vote.inc == self.ctrl.inc);
        vote.map_or(0, |vote| vote.revision)
    }
}
