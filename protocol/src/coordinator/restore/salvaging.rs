//! Saves the data of a stopped member if its log ends later than any snapshot
//! (docs/protocol/snapshots.md#choosing-the-snapshot, S12).
//!
//! The agent saves a snapshot from a copy of the data, and the leader waits for it. Both use `best_survivor`,
//! so they agree on the member. The agent may begin before all fences are written, because it always saves
//! the whole log; the leader later decides whether to restore it.
//!
//! An incarnation that never opened has no data of its own. Its survivors are those of its predecessor.

use crate::{
    change,
    cluster::{ClusterId, SeatId},
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::snapshots::Catalogue,
    },
    fence::{self, FenceStatus},
    limits::FAILURES_OF_A_LEADER,
    manifest::{Manifest, SnapshotTrigger},
    member_data::DataCondition,
    mutant::{self, Mutant},
    observation::LogSummary,
    reason::{Reason, ReasonCode},
    registry::{ApprovalReason, Evidence, Phase, RestoreSource, Salvage, Survivor, WaitingFor},
    source,
    time::Moment,
    turn::{DataEffect, Effect, TableEffect},
    vote::Vote,
};
use alloc::{borrow::Cow, string::String, vec::Vec};

impl ClusterView<'_> {
    // ------------------------------------------------------------ the survivor

    /// The steps of the machine with the best log. If its data can't be saved, it records that, and goes on
    /// trying, because somebody may fix the cause.
    pub(crate) fn salvage(&self) -> Option<Step> {
        let standing = fence::fence_status(self.ctrl, self.records);
        let (best, log) = self.best_survivor(&standing)?;
        let recorded =
            self.mine.salvage.as_ref().filter(|recorded| recorded.attempt == self.ctrl.attempt);
        if best != self.seat_id || recorded.is_some_and(|recorded| recorded.manifest.is_some()) {
            return None;
        }
        let (inc, cluster_id) = self.served_last()?;
        // What was saved or tested before the last commit may be the very snapshot that can't be read.
        let since = self.core.known.since.phase.filter(|_| !self.ctrl.opened).map(|(_, at)| at);
        let salvaged = self.core.known.saves.last.as_ref().filter(|(at, manifest)| {
            manifest.inc == inc && manifest.reason == SnapshotTrigger::Salvage && Some(*at) >= since
        });
        let is_whole =
            |it: &Manifest| it.cluster_id == cluster_id && it.last_entry() >= log.last_saved();
        if let Some((_, manifest)) = salvaged.filter(|(_, it)| is_whole(it)) {
            // The leader waits for this record even if the bucket already lists the snapshot.
            return self.record_salvage(Some(manifest.key()), "records the snapshot of its data");
        }
        if let Some(step) = self.salvage_locally(&log) {
            return Some(step);
        }
        let catalogue = match self.catalogue() {
            Ok(catalogue) => catalogue,
            Err(step) => return Some(step),
        };
        if let Some(held) =
            source::snapshot_instead_of_salvage(self.ctrl, catalogue, &self.bad_snapshots(), &log)
        {
            // The snapshot makes a salvage unnecessary only once it was tested.
            return self.test_instead_of_salvage(
                &source::from_manifest(held, 0),
                since.unwrap_or_default(),
            );
        }
        // The leader gives up a lost member's database as soon as a failure is recorded, so the disk or the bucket
        // first gets `timers.fence` to recover.
        let database = self.has_only_database(self.seat_id);
        let tried = !database || self.in_phase() >= self.timers().fence;
        // The disk may have been put back to an older copy since the fence was written.
        let is_shorter = self.data().last_index.is_some_and(|last| last < log.last_index);
        let is_other = matches!(
            self.data_condition(),
            DataCondition::OlderCopy | DataCondition::CutLog | DataCondition::OtherMember
        );
        // After a commit the data dir may hold a restored member, so only a salvage that ends before the fenced log
        // does shows that the old data was replaced.
        let is_replaced = if self.ctrl.opened {
            !database && (is_shorter || is_other)
        } else {
            salvaged.is_some()
        };
        let is_replaced = is_replaced || self.has_saved_what_is_left();
        // A salvage that began now could read a volume that is mounted meanwhile, before its data is observed.
        let is_away = self.is_volume_away();
        let in_vain = is_replaced
            || self.copies_are_refused()
            || (tried && (is_away || self.copies().failed >= FAILURES_OF_A_LEADER));
        if in_vain && recorded.is_none() {
            return self.record_salvage(None, "records that its data can't be saved");
        }
        if is_replaced || is_away {
            let text = "this member's data was replaced, truncated or unmounted since it was fenced: put back the \
                        log or the volume that it had then; `requorum status` shows how to restore without that data";
            return Step::wait(ReasonCode::DataLost, text);
        }
        Step::act(
            DataEffect::SalvageCopy { inc, cluster_id, is_local: false, takes_database: database },
            ReasonCode::Salvaging,
            "saves a snapshot from a copy of its data, because its log ends later than any snapshot",
        )
    }

    /// The survivor that has yet to save its data, unless the bucket is known to have it.
    pub(crate) fn survivor_without_snapshot(&self, standing: &FenceStatus) -> Option<SeatId> {
        let (best, log) = self.best_survivor(standing)?;
        let bad = self.bad_snapshots();
        let holds = |it| source::snapshot_instead_of_salvage(self.ctrl, it, &bad, &log).is_some();
        let is_saved = self.salvage_of(best).is_some_and(|it| it.manifest.is_some())
            || self.catalogue().is_ok_and(holds);
        (!is_saved).then_some(best)
    }

    /// Whether the bucket is known to have all of this seat's fenced log.
    pub(crate) fn is_log_saved(&self, seat_id: SeatId, standing: &FenceStatus) -> bool {
        let fence = fence::fence_of_attempt(self.ctrl, self.records, seat_id);
        let logs = fence.and_then(|it| it.log.as_ref()).zip(self.best_survivor(standing));
        logs.is_some_and(|(own, (_, best))| best.last_saved() >= own.last_saved())
            && self.survivor_without_snapshot(standing).is_none()
    }

    /// Whether the data was saved in this attempt, and no log or volume has come or gone since. If that snapshot lacks
    /// entries that the fence recorded, so would the next one.
    fn has_saved_what_is_left(&self) -> bool {
        let known = &self.core.known;
        let began = known.since.phase.map(|(_, at)| at);
        let found = known.machine.data_since.as_ref().map(|(_, at)| *at);
        known.saves.copied.is_some_and(|copied| Some(copied) >= began.max(found))
    }

    /// Tests the snapshot that makes a salvage unnecessary. If it is damaged later, a leader on another machine waits
    /// for a salvage. So the test is repeated while the attempt lasts.
    fn test_instead_of_salvage(&self, held: &RestoreSource, since: Moment) -> Option<Step> {
        let leads = self.ctrl.lease.as_ref().is_some_and(|lease| lease.holder == self.seat_id);
        let period = self.timers().fence;
        if self.in_phase() > period && !leads && self.ctrl.parked.is_none() {
            return self.tested(held, Moment(self.now.0.saturating_sub(period.0))).err();
        }
        self.proven(held, since).err()
    }

    fn record_salvage(&self, manifest: Option<String>, text: &'static str) -> Option<Step> {
        let salvage = Salvage { attempt: self.ctrl.attempt, manifest };
        let change = change::record_salvage(self.seat_id, self.mine, salvage);
        Step::act(TableEffect::Write(change), ReasonCode::Salvaging, text)
    }

    // ------------------------------------------------------------ the leader

    /// Waits for the salvage if the best log ends later than any snapshot. If the data can't be saved, an operator
    /// decides whether to restore without it. Only a machine that stopped voting is given up after `timers.fence`, and
    /// not in a rollback, a failover or a restore for changed addresses.
    pub(super) fn await_salvage(&self, standing: &FenceStatus) -> Option<Step> {
        if mutant::is(Mutant::SalvageSkipped) {
            return None;
        }
        let (seat_id, log) = self.best_survivor(standing)?;
        let catalogue = match self.catalogue() {
            Ok(catalogue) => catalogue,
            Err(step) => return Some(step),
        };
        if let Some(key) = self.salvage_of(seat_id).and_then(|salvage| salvage.manifest.as_ref()) {
            return self.unreadable_salvage(seat_id, catalogue, key);
        }
        // A local salvage is worth a short wait, because a snapshot would have to be downloaded.
        let is_coming = self.sole_survivor() == Some(seat_id)
            && self.salvage_of(seat_id).is_none()
            && self.in_phase() < self.timers().gather;
        let held =
            source::snapshot_instead_of_salvage(self.ctrl, catalogue, &self.bad_snapshots(), &log);
        if self.is_held_locally(&log) || (held.is_some() && !is_coming) {
            return None;
        }
        let name = self.name(seat_id);
        if self.salvage_of(seat_id).is_some() {
            let why =
                alloc::format!("{name} has newer data than any snapshot, but it can't be saved");
            return Some(self.keep_looking(self.ask_about_survivor(seat_id, &why)));
        }
        let mut text = alloc::format!("waits until the data of {name} is saved");
        if self.vote(seat_id).is_none() && self.ends_an_intact_quorum() {
            text += &alloc::format!(
                ": bring it back, or if it is permanently gone, run `requorum attest {name} --because ...`"
            );
        } else if self.vote(seat_id).is_none() {
            text += &alloc::format!(
                ": check that its agent runs and reaches the bucket, because after {} s without a vote the restore \
                 goes on without that data",
                self.timers().fence.0 / 1000
            );
        }
        if self.ctrl.parked.is_some() {
            let withdrawn = change::park(self.ctrl, None); // the question is out of date
            return Step::act(TableEffect::Write(withdrawn), ReasonCode::Salvaging, text);
        }
        // The leader could not read this snapshot, but the other machine may have, and then it saves nothing.
        // So the leader tests it again.
        match source::snapshot_instead_of_salvage(self.ctrl, catalogue, &[], &log) {
            Some(held) if !is_coming && !mutant::is(Mutant::BadForEver) => {
                let effect = Effect::Data(DataEffect::Verify(source::from_manifest(held, 0)));
                Step::act(effect, ReasonCode::Salvaging, text)
            }
            // The other machine may also have found a snapshot that this agent has not listed yet.
            Some(_) | None if self.catalogue_is_old() => {
                Step::act(self.list_snapshots(), ReasonCode::Salvaging, text)
            }
            Some(_) | None => Step::wait(ReasonCode::Salvaging, text),
        }
    }

    /// If the salvaged snapshot can't be read, an operator decides whether to restore without it. Until then
    /// it is tested again and again.
    fn unreadable_salvage(
        &self,
        seat_id: SeatId,
        catalogue: &[Manifest],
        key: &str,
    ) -> Option<Step> {
        // The manifest was also requested by key, so a manifest that is not in the catalogue is missing or damaged.
        let salvaged = catalogue.iter().find(|manifest| manifest.key() == key);
        let readable = salvaged.is_some_and(|found| !self.bad_snapshots().contains(&found.sha256));
        if readable || mutant::is(Mutant::BadForEver) {
            return None;
        }
        let why =
            alloc::format!("the snapshot {key} of {}'s data can't be read", self.name(seat_id));
        let again = salvaged.map(|it| DataEffect::Verify(source::from_manifest(it, 0)));
        let again = again.or_else(|| self.catalogue_is_old().then(|| self.list_snapshots()));
        Some(match (self.ask_about_survivor(seat_id, &why), again) {
            (Step::Wait(reason), Some(again)) => Step::Do(again.into(), reason),
            (question, _) => question,
        })
    }

    /// Whether the snapshots were listed longer ago than a vote stays fresh.
    pub(crate) fn catalogue_is_old(&self) -> bool {
        let old = self.listed_at().is_none_or(|asked| self.now.since(asked) >= self.timers().lin);
        old && !mutant::is(Mutant::StaleListTrusted)
    }

    /// The stopped member with the best log among those that were not given up. Leader and agents
    /// get the same answer.
    ///
    /// The database of a member that lost its log comes last. It counts only if it holds a committed entry
    /// that none of the logs has.
    fn best_survivor(&self, standing: &FenceStatus) -> Option<(SeatId, Cow<'_, LogSummary>)> {
        self.best_among(standing, |seat_id| !self.is_given_up(*seat_id))
    }

    /// The survivor of the previous incarnation that this attempt has not saved again.
    pub(crate) fn survivor_to_save_again(&self) -> Option<SeatId> {
        self.committed_source().filter(|_| self.ctrl.phase == Phase::Fencing)?;
        let (seat_id, _) = self.best_survivor(&fence::fence_status(self.ctrl, self.records))?;
        self.salvage_of(seat_id).is_none().then_some(seat_id)
    }

    /// For a dry run: the attempt has a survivor without a fresh vote, whose data is not in the bucket.
    pub(super) fn silent_survivor(&self) -> Option<Reason> {
        // A request answers the question of REQUORUM_MODE. Any other one is an obstacle of its own.
        let goes_on =
            matches!(self.ctrl.parked, None | Some(WaitingFor::Approval(ApprovalReason::Ask)));
        (self.ctrl.phase == Phase::Fencing && goes_on).then_some(())?;
        let (seat_id, _) = self.best_survivor(&fence::fence_status(self.ctrl, self.records))?;
        let name = self.name(seat_id);
        let text = alloc::format!(
            "a restore is in progress, the data of {name} is not saved yet, and there is no recent vote of it: \
             check its agent; `requorum status` shows what the restore waits for"
        );
        (self.vote(seat_id).is_none() && self.salvage_of(seat_id).is_none())
            .then(|| Reason::new(ReasonCode::Salvaging, text))
    }

    /// The member whose data an attempt asks an operator about: its machine has recorded in this attempt that
    /// the data was saved or can't be.
    pub(super) fn asked_about(&self) -> Option<SeatId> {
        let standing = fence::fence_status(self.ctrl, self.records);
        let tried =
            |seat_id: &SeatId| self.salvage_of(*seat_id).is_some() && !self.is_given_up(*seat_id);
        self.best_among(&standing, tried).map(|(seat_id, _)| seat_id)
    }

    fn best_among(
        &self,
        standing: &FenceStatus,
        wanted: impl Fn(&SeatId) -> bool,
    ) -> Option<(SeatId, Cow<'_, LogSummary>)> {
        if !self.ctrl.opened {
            let is_there = |it: &&Survivor| !self.records.is_attested(it.seat_id, self.ctrl.inc);
            let best = fence::earlier_survivors(self.ctrl)
                .filter(is_there)
                .find(|it| wanted(&it.seat_id))?;
            return Some((best.seat_id, Cow::Owned(LogSummary::of_database(best.last))));
        }
        let survivors: Vec<SeatId> = standing.survivors.iter().copied().filter(&wanted).collect();
        let survivor = fence::best_log(self.ctrl, self.records, &survivors);
        let database = fence::best_database(self.ctrl, self.records, wanted);
        match (survivor, database) {
            (Some((seat_id, log)), Some((_, last))) if log.holds(last) => {
                Some((seat_id, Cow::Borrowed(log)))
            }
            (_, Some((seat_id, last))) => {
                Some((seat_id, Cow::Owned(LogSummary::of_database(last))))
            }
            (Some((seat_id, log)), None) => Some((seat_id, Cow::Borrowed(log))),
            (None, None) => None,
        }
    }

    /// The last incarnation that served clients, and its id in etcd.
    pub(super) fn served_last(&self) -> Option<(u64, ClusterId)> {
        if self.ctrl.opened {
            return Some((self.ctrl.inc, self.ctrl.cluster_id?));
        }
        self.ctrl.predecessor().map(|it| (it.inc, it.cluster_id))
    }

    /// The survivors whose data this attempt has not given up, the best first.
    pub(super) fn kept_survivors(&self, standing: &FenceStatus) -> Vec<Survivor> {
        let mut kept: Vec<Survivor> = Vec::new();
        while let Some((seat_id, log)) = self.best_among(standing, |seat_id| {
            !self.is_given_up(*seat_id) && kept.iter().all(|it| it.seat_id != *seat_id)
        }) {
            let has_log = !self.has_only_database(seat_id);
            kept.push(Survivor { seat_id, last: log.last_saved(), has_log });
        }
        kept
    }

    /// A seat whose remaining database was given up, although no snapshot contains its last entry.
    pub(super) fn lost_database(&self) -> Option<SeatId> {
        let is_lost = |seat_id: &SeatId| self.ctrl.opened && self.is_given_up(*seat_id);
        let (seat_id, last) = fence::best_database(self.ctrl, self.records, is_lost)?;
        let (log, bad) = (LogSummary::of_database(last), self.bad_snapshots());
        let held =
            source::snapshot_instead_of_salvage(self.ctrl, self.catalogue().ok()?, &bad, &log);
        held.is_none().then_some(seat_id)
    }

    /// The members of which only the log or only the database is usable, unless intact ones have all acknowledged writes.
    fn with_half_their_data(&self) -> Vec<&str> {
        let standing = fence::fence_status(self.ctrl, self.records);
        // The members of a restore that has not opened have only what its source had.
        let is_covered = self.ctrl.opened
            && (fence::is_intact_half(self.ctrl, self.records) || standing.recoverable);
        if is_covered || self.ctrl.named_source().is_some() {
            return Vec::new();
        }
        let seats = self.ctrl.seats.iter();
        let seats = seats.filter(|it| self.has_only_database(it.id) || self.has_only_log(it.id));
        seats.map(|it| it.name.as_str()).collect()
    }

    /// Says that writes may be lost which no vote has reported.
    pub(super) fn describe_damaged_data(&self) -> Option<String> {
        let names = self.with_half_their_data().join(", ");
        let why = match names.is_empty() {
            true => alloc::format!("no snapshot holds the log of {}", self.with_unsaved_writes()?),
            false => alloc::format!("the log or the database is unusable on {names}"),
        };
        Some(alloc::format!("the last writes may be lost, because {why}"))
    }

    /// Whether a log that can't be restored may have writes that no intact member has.
    pub(super) fn gives_up_a_log(&self) -> bool {
        self.ctrl.seats.iter().any(|it| self.has_only_log(it.id))
            && !self.with_half_their_data().is_empty()
    }

    /// Whether the seat's fence has a log, which etcd can't apply to the database.
    fn has_only_log(&self, seat_id: SeatId) -> bool {
        let fence = fence::fence_of_attempt(self.ctrl, self.records, seat_id);
        self.ctrl.opened
            && fence.is_some_and(|it| it.kind == Evidence::DataLost && it.log.is_some())
    }

    fn has_only_database(&self, seat_id: SeatId) -> bool {
        if self.ctrl.opened {
            return fence::remaining_database(self.ctrl, self.records, seat_id).is_some();
        }
        fence::earlier_survivors(self.ctrl).any(|it| it.seat_id == seat_id && !it.has_log)
    }

    /// The seat's salvage in this attempt.
    pub(super) fn salvage_of(&self, seat_id: SeatId) -> Option<&Salvage> {
        self.records
            .seat(seat_id)
            .salvage
            .as_ref()
            .filter(|salvage| salvage.attempt == self.ctrl.attempt)
    }

    /// Whether the restore goes on without a member's data: an operator approved it, or its machine stopped
    /// voting. The plan names the loss.
    fn is_given_up(&self, seat_id: SeatId) -> bool {
        if self.diverged_at(seat_id).is_some() {
            return true; // its fence describes data that is no longer in place
        }
        let refused = self.salvage_of(seat_id).is_some_and(|salvage| salvage.manifest.is_none());
        // A database that an earlier attempt relied on counts like a log.
        let database = self.ctrl.opened && self.has_only_database(seat_id);
        // If another machine of the seat has the member's volume, it saves the log. A remaining database is
        // not waited for in that case.
        let fenced = self.records.seat(seat_id).fence.as_ref().map(|fence| &fence.instance);
        let still_votes = |vote: &Vote| Some(&vote.instance) == fenced;
        // A restarted agent votes again within seconds, and goes on saving a log. So only a long silence counts.
        let unheard = self.core.known.votes.unchanged_for(seat_id) >= self.timers().fence;

        let is_silent = if database && !self.is_vote_unread(seat_id) {
            !self.vote(seat_id).is_some_and(still_votes)
        } else {
            unheard
        };
        // An agent that returns writes its fence before its first vote is read.
        let fenced = self.core.known.since.fenced.get(&(self.ctrl.attempt, seat_id));
        let waited = fenced.map_or_else(|| self.in_phase(), |at| self.waited_since(Some(*at)));
        let silent = is_silent && waited >= self.timers().fence;
        // A lost member's database is saved only if possible, so no approval is needed to go on without it.
        (refused && database)
            || (self.salvage_of(seat_id).is_some() && self.is_approved_without(seat_id))
            || (silent && !self.ends_an_intact_quorum() && self.salvage_of(seat_id).is_none())
    }

    /// Whether the attempt is a rollback or a failover, or restores members only because they have moved.
    pub(super) fn ends_an_intact_quorum(&self) -> bool {
        if !self.ctrl.opened {
            return self.ctrl.predecessor().is_some_and(|it| it.was_intact);
        }
        self.is_rollback()
            || fence::fence_status(self.ctrl, self.records).recoverable
            || (self.terms().is_failover() && !mutant::is(Mutant::SilentLogGivenUp))
    }

    /// Whether a recorded salvage was neither listed nor asked for by name. The bucket's LIST may not show it
    /// yet, so the snapshots have to be read again.
    pub(super) fn lacks_salvage(&self, read: &Catalogue) -> bool {
        let recorded = self.records.salvages().map(|(_, salvage)| salvage);
        let current = recorded.filter(|salvage| salvage.attempt == self.ctrl.attempt);
        let is_listed = |key: &String| read.manifests.iter().any(|m| m.key() == *key);
        let mut keys = current
            .filter_map(|salvage| salvage.manifest.as_ref())
            .chain(self.diverged_manifests());
        keys.any(|key| !read.pointers.contains(key) && !is_listed(key))
    }
}
