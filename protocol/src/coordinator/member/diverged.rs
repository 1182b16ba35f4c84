//! What an agent does if the data on its machine has diverged (docs/protocol/diverged-data.md#diverged-data). It records that, and
//! does not start, count or move the data. Once an operator has chosen, it stops etcd and saves the data.

use crate::{
    change,
    cluster::blocking,
    coordinator::cluster_view::{ClusterView, Step},
    divergence::SeatHistory,
    limits::FAILURES_OF_A_LEADER,
    mutant::{self, Mutant},
    observation::LogState,
    provenance::{Origin, Provenance},
    reason::ReasonCode,
    registry::{Cause, Diverged, DivergedData, Phase, RecordedOrigin},
    source,
    turn::{DataEffect, MachineEffect, TableEffect},
};
use alloc::{format, string::String};

impl<'a> ClusterView<'a> {
    pub(super) fn history(&self) -> SeatHistory<'a> {
        SeatHistory { ctrl: self.ctrl, records: self.records, seat_id: self.seat_id }
    }

    pub(crate) fn provenance(&self) -> Option<&'a Provenance> {
        self.core
            .known
            .provenance
            .as_deref()
            .filter(|it| self.data().log.owner() == Some(it.owner()))
    }

    /// Whether a node without a seat holds writes that the cluster lacks.
    pub(crate) fn has_own_writes(&self) -> bool {
        self.provenance()
            .is_some_and(|it| self.history().has_own_writes(&self.core.me.instance, it))
    }

    /// The record of this machine's diverged data.
    pub(crate) fn own_record(&self) -> Option<&'a Diverged> {
        self.diverged_at(self.seat_id).filter(|it| it.instance == self.core.me.instance)
    }

    /// Describes this machine's data if it has diverged. While the data can't be read, the existing record applies.
    pub(crate) fn find_diverged(&self) -> Option<Diverged> {
        let me = &self.core.me.instance;
        let other_dir = self.core.known.other_data_dir.as_ref();
        if let Some(dir) = other_dir.filter(|_| self.mine.is_held_by(me, self.ctrl.inc)) {
            return self.history().elsewhere(me, dir, self.observation.etcd.status());
        }
        let Some(found) = self.provenance() else {
            let mut recorded = self.own_record()?.clone();
            if let Some(directory) = recorded.data.directory.take() {
                (recorded.data.cause, recorded.data.missing) =
                    (Cause::Copied, Some(directory.path));
            }
            recorded.data.has_quorum &= !self.is_stopped();
            // A database without its log would be salvaged as that of the recorded member.
            let is_empty = self.data().log == LogState::Missing && self.data().database.is_none();
            let is_deleted = is_empty && self.is_stopped() && !self.is_volume_away();
            // The other directory may only be unmounted, so an operator has to give it up.
            if is_deleted && recorded.data.missing.is_some() {
                recorded.data.members.clear();
                return (!self.ctrl.is_confirmed(&recorded)).then_some(recorded);
            }
            return (!is_deleted).then_some(recorded);
        };
        let diverged = self.compare_data()?;
        // The divergence record keeps a leader from committing a restore until the recorded voters match the forced
        // member's.
        let is_followed = diverged.data.cause == Cause::Forced
            && self.own_record().is_some()
            && self.is_last_survivor(found);
        (!is_followed || self.is_chosen(&diverged)).then_some(diverged)
    }

    fn compare_data(&self) -> Option<Diverged> {
        let me = &self.core.me.instance;
        // A command on another machine, or a stray agent, has no data of this seat.
        self.history()
            .compare(me, self.data(), self.provenance()?)
            .filter(|_| self.mine.is_held_by(me, self.ctrl.inc))
    }

    /// Records the origin of this machine's member, with which its data is compared from then on.
    pub(crate) fn record_origin(&self) -> Option<Step> {
        let ran = self.mine.ran.as_ref().filter(|_| self.ran_here() && self.reaches_quorum())?;
        let found = self
            .provenance()
            .filter(|it| it.member_id == ran.member_id && it.origin != Origin::Pending)?;
        let history = self.history();
        let recorded = history.origin();
        if recorded
            .is_some_and(|it| it.forced >= found.last_forced() || history.split_at(found).is_some())
        {
            return None;
        }
        let origin = RecordedOrigin {
            inc: ran.inc,
            cluster_id: found.cluster_id,
            member_id: found.member_id,
            digest: recorded.map_or_else(|| found.origin.digest(), |it| it.digest),
            forced: found.last_forced(),
            forced_with: self.my_versions().etcd.filter(|_| found.last_forced() > 0),
        };
        let change = change::record_origin(self.seat_id, self.mine, origin);
        let text = "records how its member's log begins";
        Step::act(TableEffect::Write(change), ReasonCode::AllWell, text)
    }

    /// Lists the snapshots once if a vote, a doubtful snapshot or another node suggests that the cluster was rewound.
    pub(crate) fn list_for_rewind(&self) -> Option<Step> {
        let watch = &self.core.known.rewind;
        let since = watch.since.filter(|_| self.is_at_rest() && self.reaches_quorum())?;
        let is_suspected = watch.is_below_a_vote
            || self.latest_doubt().is_some()
            || self.diverged_seats().next().is_some();
        is_suspected.then(|| self.catalogue_of(self.ctrl.inc, since).err())?
    }

    /// All steps for diverged data. No later step of the member runs while there is any.
    pub(crate) fn diverged_part(&self) -> Option<Step> {
        let Some(diverged) = self.diverged.as_deref() else {
            self.own_record()?;
            if let Some(last_survivor) = self.compare_data() {
                return self.update_record(&last_survivor);
            }
            return self.write_diverged(None, "records that its data is no longer diverged".into());
        };
        let text = "the agent does not start or move this node's data, because it has diverged";
        self.update_record(diverged)
            .or_else(|| self.set_aside(diverged))
            .or_else(|| self.stop_second_cluster(diverged))
            .or_else(|| Step::wait(ReasonCode::Degraded, text))
    }

    fn write_diverged(&self, diverged: Option<Diverged>, text: String) -> Option<Step> {
        let change = self.history().recording(diverged);
        Step::act(TableEffect::Write(change), ReasonCode::Degraded, text)
    }

    pub(super) fn update_record(&self, diverged: &Diverged) -> Option<Step> {
        // The revision of a member that serves clients is informational, so its updates are rate-limited.
        let written = self.core.known.diverged_written;
        let is_recent = written.is_some_and(|at| self.now.since(at) < self.timers().lin);
        let stands = self.diverged_at(self.seat_id).is_some_and(|recorded| {
            let shown = if is_recent && !self.is_stopped() { recorded } else { diverged };
            let data = DivergedData { revision: shown.data.revision, ..diverged.data.clone() };
            recorded.instance != diverged.instance
                || (recorded.id == diverged.id && recorded.data == data)
        });
        if stands {
            return None;
        }
        self.write_diverged(
            Some(diverged.clone()),
            format!("records that its data has diverged: {diverged}"),
        )
    }

    /// Stops a forced member if the cluster that it left still has quorum. Clients can't tell the two apart, because
    /// both have the same cluster id.
    fn stop_second_cluster(&self, diverged: &Diverged) -> Option<Step> {
        let mut others = self.ctrl.voters_with_agents().map(|voter| voter.seat_id);
        // The last vote of a machine that has just died is still fresh.
        let is_recent = |id| {
            let known = &self.core.known;
            let ages = known.diverged_written.zip(known.votes.age(id, self.now));
            ages.is_none_or(|(written, age)| age + self.timers().vote < self.now.since(written))
        };
        let is_second = diverged.data.cause == Cause::Forced
            && !self.is_stopped()
            && self.pause().is_none()
            && others.any(|id| {
                self.diverged_at(id).is_none() && self.votes_healthy(id) && is_recent(id)
            });
        let text = "stops etcd, which was forced out of a cluster that still has quorum";
        is_second.then(|| Step::act(MachineEffect::Stop, ReasonCode::Degraded, text))?
    }

    /// This machine's part of the restore or the replacement that an operator has chosen.
    fn set_aside(&self, diverged: &Diverged) -> Option<Step> {
        if self.pause().is_some() || !self.ctrl.is_confirmed(diverged) {
            return None;
        }
        let saved = diverged.saved.as_ref().filter(|(attempt, _)| *attempt == self.ctrl.attempt);
        let is_stored = saved.is_some_and(|(_, key)| key.is_some());
        if self.ctrl.phase == Phase::Fencing && self.is_chosen(diverged) {
            return self
                .fencing_part()
                .or_else(|| self.save_diverged(diverged).filter(|_| !is_stored));
        }
        self.is_being_replaced(self.seat_id).then_some(())?;
        // An undo needs the snapshot. Only data that etcd can't open will never have one.
        let is_unreadable = saved.is_some() && self.copies_are_refused();
        if is_stored || is_unreadable || mutant::is(Mutant::DivergedUnsaved) {
            self.replacement_part()
        } else {
            self.save_diverged(diverged)
        }
    }

    fn save_diverged(&self, diverged: &Diverged) -> Option<Step> {
        if !self.is_stopped() {
            return Step::act(
                MachineEffect::Stop,
                ReasonCode::Salvaging,
                "stops etcd to save its diverged data",
            );
        }
        let known = &self.core.known;
        let with = |key| Diverged { saved: Some((self.ctrl.attempt, key)), ..diverged.clone() };
        // The record is written whenever the data changes, which outdates an earlier copy.
        let copied = known
            .diverged_copy
            .as_ref()
            .filter(|(began, _)| Some(*began) >= known.diverged_written);
        if let Some((_, key)) = copied {
            let text = format!("has saved its diverged data as {key}");
            let change = self.history().recording(Some(with(Some(key.clone()))));
            let code =
                if self.is_at_rest() { ReasonCode::Replacing } else { ReasonCode::Salvaging };
            return Step::act(TableEffect::Write(change), code, text);
        }
        let is_in_vain = self.copies_are_refused() || self.copies().failed >= FAILURES_OF_A_LEADER;
        if is_in_vain && *diverged != with(None) {
            return self.write_diverged(
                Some(with(None)),
                "records that its diverged data can't be saved".into(),
            );
        }
        let copy = DataEffect::SalvageDiverged {
            inc: source::lineage(self.ctrl),
            cluster_id: self.ctrl.cluster_id?,
        };
        Step::act(copy, ReasonCode::Salvaging, "saves a snapshot of its diverged data")
    }

    /// Stops a recorded member that can have quorum only with peers that serve another log. raft would mix the two,
    /// and the mixture would be saved as the backup.
    pub(crate) fn leave_diverged_peers(&self) -> Option<Step> {
        if self.is_stopped() || self.pause().is_some() {
            return None;
        }
        // Older copies have a recorded origin. This member may be one of them, which it finds out only while it runs.
        let is_new = |origin| self.records.origins().all(|it| it.digest != Some(origin));
        let history = self.history();
        let serves = history
            .other_logs()
            .any(|(seat, it)| it.data.origin.is_some_and(is_new) && self.serves_diverged(seat, it));
        let text = "stops etcd, because the diverged members would overwrite its data";
        (serves && history.other_logs().count() >= blocking(self.ctrl.members.len()))
            .then(|| Step::act(MachineEffect::Stop, ReasonCode::Degraded, text))?
    }
}
