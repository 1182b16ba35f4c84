//! What one agent has read and done since it started. A crash loses all of it, and safety needs none of it:
//! fence markers are on disk, and decisions are in the lock table.

use super::rewind::{KnownRevisions, RewindWatch};
use crate::{
    change::{FIRST_START, RECORD_DIVERGED},
    cluster::{Digest, SeatId},
    coordinator::known::{
        instance_history::InstanceHistory,
        local_work::LocalWork,
        machine::{EtcdHistory, FenceProgress, MachineHistory},
        pace::PaceHistory,
        preparation::{Preparation, PreparedMember},
        snapshots::{Catalogue, KnownPlans, KnownSnapshots, SaveHistory},
        stores::{Discovery, LastAsked, LastRead, RecordAges, VoteExchange},
    },
    divergence::OtherDataDir,
    lease::LeaseWatch,
    limits::Timers,
    manifest::{Doubt, Manifest, SnapshotTrigger},
    member_data::EtcdVerdict,
    observation::{NodeObservation, ProbeResult, Process},
    pace::AgentPace,
    provenance::Provenance,
    received_votes::ReceivedVotes,
    registry::{
        ApprovalReason, Change, ClusterRecord, RecordChange, Records, Upload, WaitingFor,
        WriteOutcome,
    },
    snapshot_checks,
    time::Moment,
    turn::{
        DataEffect, DataHistory, DraftEffect, Effect, EtcdEffect, Failure, FailureKind, Lane,
        MachineEffect, Outcome, SaveRequest, TableEffect,
    },
    vote::Vote,
};
use alloc::{collections::BTreeMap, string::String, sync::Arc, vec::Vec};

/// After this many failed starts, the result of testing a copy of the data is discarded.
const STARTS_PER_TEST: u32 = 8;

/// Whether a snapshot is saved because its member is about to be stopped.
pub(crate) const fn is_final_snapshot(reason: SnapshotTrigger) -> bool {
    matches!(reason, SnapshotTrigger::Suspicion | SnapshotTrigger::BeforeRollback)
}

/// The latest state of everything that the agent reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct VolatileState {
    pub(crate) cluster: Discovery,
    pub(crate) asked: LastAsked,
    pub(crate) table: LastRead,
    pub(crate) since: RecordAges,
    /// Since when there is no view to act on.
    pub(crate) blind_since: Option<Moment>,
    pub(crate) watch: LeaseWatch,
    pub(crate) votes: ReceivedVotes,
    pub(crate) exchange: VoteExchange,
    pub(crate) pace: PaceHistory,
    pub(crate) machine: MachineHistory,
    /// What the last observation showed of the data's history.
    pub(crate) provenance: Option<Arc<Provenance>>,
    /// The directory of `DataHistory::OtherDir` in the last observation.
    pub(crate) other_data_dir: Option<OtherDataDir>,
    /// The provenance of the data that `etcd.progress` and `etcd.revision` were read from.
    measured: Option<Arc<Provenance>>,
    /// When this process last wrote the record of its diverged data.
    pub(crate) diverged_written: Option<Moment>,
    pub(crate) rewind: RewindWatch,
    /// Whether this process has seen the original of this machine at work, at another address.
    pub(crate) has_seen_original: bool,
    /// When the last save of diverged data began, and its manifest's key.
    pub(crate) diverged_copy: Option<(Moment, String)>,
    pub(crate) etcd: EtcdHistory,
    pub(crate) fence: FenceProgress,
    /// What the cloud answered about machines.
    pub(crate) instance_history: InstanceHistory,
    pub(crate) saves: SaveHistory,
    pub(crate) snapshots: KnownSnapshots,
    pub(crate) plans: KnownPlans,
    pub(crate) preparation: Preparation,
    pub(crate) local: LocalWork,
    /// The failure of each lane's last effect; a success removes it.
    pub(crate) failures: BTreeMap<Lane, Failure>,
    /// Work on snapshots that failed and has not succeeded since. It is kept by kind, because a save that
    /// succeeds in the same lane does not prove that a restore has enough space.
    pub(crate) unfinished: Vec<(Effect, Failure)>,
}

impl VolatileState {
    /// Records whether there is a view to act on.
    pub(crate) fn update_blind_since(&mut self, now: Moment, view: bool) {
        self.blind_since = match self.blind_since {
            _ if view => None,
            Some(since) => Some(since),
            None => Some(now),
        };
    }

    fn take_history(&mut self, history: Option<DataHistory>) {
        if self.other_data_dir.take().is_some() {
            // What that etcd has answered says nothing about the member.
            (self.etcd.progress, self.etcd.revision) = Default::default();
        }
        match history {
            Some(DataHistory::Provenance(mut found)) => {
                let earlier = self.measured.replace(Arc::clone(&found));
                if earlier.is_some_and(|earlier| !found.continues(&earlier)) {
                    (self.etcd.progress, self.etcd.revision, self.rewind) = Default::default();
                }
                self.watch_for_rewind(&found);
                if self.rewind.is_below_a_snapshot {
                    Arc::make_mut(&mut found).is_below_a_snapshot = true;
                }
                self.provenance = Some(found);
            }
            Some(DataHistory::OtherDir(dir)) => {
                (self.provenance, self.rewind) = Default::default();
                self.other_data_dir = Some(dir);
            }
            None => (self.provenance, self.rewind) = Default::default(),
        }
    }

    /// Notices that a local salvage is no longer pending, and so may be in the bucket now.
    fn track_local_salvage(&mut self, records: &Records) {
        let local = records.ctrl.as_ref().and_then(|it| it.local.as_ref());
        let before = self.table.ctrl().filter(|it| it.local.as_ref() != local);
        if let Some(pending) = before.and_then(ClusterRecord::local_salvage) {
            self.snapshots.bad.retain(|(_, it)| *it != pending.sha256);
            (self.snapshots.catalogue, self.snapshots.ended) = (None, None);
        }
    }

    /// Records the outcome of work on a local salvage. Returns false if it is left to the rules for its effect.
    pub(crate) fn take_local(&mut self, now: Moment, effect: &Effect, outcome: &Outcome) -> bool {
        self.local.was_last = matches!(effect, Effect::Data(DataEffect::UploadLocal(_)))
            && outcome.failure().is_some();
        match (effect, outcome) {
            (Effect::Data(salvage), Outcome::Saved(manifest)) if salvage.is_local_salvage() => {
                self.preparation.is_salvaged = true;
                self.local.made = Some((now, manifest.clone()));
            }
            (Effect::Data(DataEffect::UploadLocal(it)), Outcome::Ok) => {
                (self.local.made, self.local.ended) = (None, Some((it.sha256, Upload::Done)));
                let last = self.saves.last.as_ref().map(|(_, last)| (last.inc, last.last_entry()));
                if last <= Some((it.inc, it.last_entry())) {
                    self.saves.last = Some((now, (**it).clone()));
                }
            }
            (Effect::Data(DataEffect::UploadLocal(it)), Outcome::Failed(why))
                if why.kind == FailureKind::Bad =>
            {
                (self.local.made, self.local.ended) = (None, Some((it.sha256, Upload::Impossible)));
            }
            _ => return false,
        }
        self.succeeded(effect);
        true
    }

    fn watch_for_rewind(&mut self, found: &Provenance) {
        let Some((_, at)) = found.serves_at.and(self.etcd.reached) else {
            self.rewind = RewindWatch::default();
            return;
        };
        let listed = self.snapshots.catalogue.iter().flat_map(|it| &it.manifests);
        let own = listed
            .filter(|it| it.cluster_id == found.cluster_id && snapshot_checks::was_served(it));
        let saved = own.map(|it| it.revision).max().unwrap_or(0);
        self.rewind.see(
            at,
            found.revision,
            KnownRevisions { voted: self.votes.highest_revision(), saved },
        );
    }

    /// Records the outcome of an effect.
    pub(crate) fn take_outcome(
        &mut self,
        now: Moment,
        asked: Moment,
        effect: Effect,
        outcome: Outcome,
        timers: &Timers,
    ) {
        self.succeeded(&effect);
        match (effect, outcome) {
            (_, Outcome::Discovered(uid)) => self.cluster.discovered = Some(uid),
            (_, Outcome::ClusterCreated { uid }) => {
                self.cluster.discovered = Some(Some(uid.clone()));
                self.saves.last = None; // earlier snapshots may be gone together with cluster.json
                self.saves.copied = None;
                self.cluster.uid = Some(uid);
                self.table.must_read = true;
            }
            (_, Outcome::Records(records)) => self.read(now, asked, records, timers),
            (Effect::Table(TableEffect::Write(change)), Outcome::Written(written)) => {
                self.wrote(asked, &change, written)
            }
            (_, Outcome::Votes { read, unreadable, failed, ages, .. }) => {
                self.exchange.failed = failed;
                self.votes_read(now, asked, &read, timers);
                (self.exchange.unreadable, self.exchange.ages) = (unreadable, ages);
            }
            (_, Outcome::Observed(observation, history)) => {
                self.take_history(history);
                self.record_observation(now, asked, observation);
            }
            (Effect::Machine(MachineEffect::ReadLog), Outcome::Log(log)) => {
                self.fence.log = self.fence.marker.map(|marker| (marker.attempt, Some(log)))
            }
            (Effect::Data(effect), outcome) => {
                self.data_effect_ended(now, asked, effect, outcome, timers)
            }
            (Effect::Draft(effect), outcome) => self.draft_effect_ended(now, &effect, &outcome),
            (_, Outcome::Answering(answering)) => self.pinged(now, asked, answering, timers),
            (_, Outcome::MemberAnswers(answers)) => {
                // An etcd that runs here may be the one that has answered.
                let observed = self.machine.observation.as_ref();
                self.has_seen_original |=
                    answers && observed.is_some_and(|(_, it)| it.process.is_stopped());
                self.pinged(now, asked, answers.into(), timers);
            }
            (Effect::Table(TableEffect::ProbeStores), Outcome::Ok) => self.cluster.proven = true,
            (_, Outcome::PeerHasQuorum(_)) => {}
            (_, Outcome::Members(listed)) => self.etcd.listed = Some((asked, listed)),
            (_, Outcome::InstanceStates(answers, scope)) => {
                if let Some(scope) = scope {
                    self.instance_history.take_scope(scope);
                }
                self.asked.cloud = Some(asked);
                self.instance_history.take(asked, &answers);
            }
            (Effect::Machine(effect), Outcome::Ok) => self.machine_changed(now, &effect),
            (_, Outcome::Sealed) => {
                self.etcd.sealed = Some(asked);
                self.etcd.take_empty_entry(now);
            }
            (Effect::Etcd(EtcdEffect::CommitEmptyEntry | EtcdEffect::Seal), Outcome::Ok) => {
                self.etcd.take_empty_entry(now);
            }
            (Effect::Etcd(effect), Outcome::Ok | Outcome::LearnerAdded(_)) => {
                self.etcd_changed(now);
                self.etcd.disarmed = effect.disarms().then_some(now).or(self.etcd.disarmed);
            }
            (effect, outcome) => unreachable!("the driver answered {effect:?} with {outcome:?}"),
        }
    }

    fn data_effect_ended(
        &mut self,
        now: Moment,
        asked: Moment,
        effect: DataEffect,
        outcome: Outcome,
        timers: &Timers,
    ) {
        match (effect, outcome) {
            (DataEffect::FetchPlan(pin), Outcome::Plan(plan)) => {
                self.plans.unable.retain(|plan| *plan != pin.sha256);
                self.plans.fetched = Some((pin, plan));
            }
            (DataEffect::OpenCopy, Outcome::Ok) => self.machine.tried_data(EtcdVerdict::Started),
            (DataEffect::PutPlan(plan), Outcome::PlanWritten(pin)) => {
                self.plans.written = Some((pin, *plan));
            }
            (DataEffect::Save(save), Outcome::Saved(manifest)) => {
                self.saved_by(now, asked, &save, manifest)
            }
            (DataEffect::SalvageDiverged { .. }, Outcome::Saved(manifest)) => {
                self.diverged_copy = Some((asked, manifest.key()));
            }
            (salvage, Outcome::Saved(manifest)) => self.salvaged(now, asked, &salvage, manifest),
            (DataEffect::ReadCatalogue { inc, pointers }, Outcome::Catalogue(manifests)) => {
                self.catalogue_read(Catalogue { inc, asked, pointers, manifests }, timers);
            }
            (DataEffect::Verify(source), found) => self.snapshots.tested(asked, &source, &found),
            (DataEffect::Restore { digest, .. }, done) => self.has_restored(now, digest, &done),
            (effect, outcome) => unreachable!("the driver answered {effect:?} with {outcome:?}"),
        }
    }

    fn pinged(&mut self, now: Moment, asked: Moment, answering: usize, timers: &Timers) {
        self.pace.take_ping(asked, answering);
        self.etcd.take_ping(now, asked, answering, timers);
    }

    fn votes_read(&mut self, now: Moment, asked: Moment, read: &[Arc<Vote>], timers: &Timers) {
        let failed: Vec<SeatId> =
            self.exchange.failed.iter().map(|(seat_id, _)| *seat_id).collect();
        if !failed.is_empty() {
            self.pace.disturb("a vote could not be read");
        }
        self.votes.record_partial(asked, read, &failed, timers);
        for vote in read.iter().filter_map(|vote| self.votes.fresh(vote.seat_id, now, timers)) {
            self.instance_history.voted(&vote.instance, now);
        }
        // A failed read must not withdraw a vote that shows the table to be outdated.
        let earlier = failed.iter().filter_map(|seat_id| self.votes.last(*seat_id));
        let ctrl = self.table.records.as_ref().and_then(|(_, records)| records.ctrl.as_ref());
        let votes = read.iter().map(Arc::as_ref).chain(earlier);
        self.table.contradictions.compare_votes(now, ctrl, votes);
    }

    fn has_restored(&mut self, now: Moment, plan: Digest, outcome: &Outcome) {
        self.plans.restored = if let Outcome::Prepared { content, .. } = outcome {
            Some((plan, *content))
        } else {
            None
        };
        self.preparation.prepared = None;
        self.etcd_changed(now);
    }

    fn salvaged(&mut self, now: Moment, asked: Moment, salvage: &DataEffect, manifest: Manifest) {
        self.preparation.is_salvaged = matches!(salvage, DataEffect::SalvageRunning { .. });
        self.saves.copied = (!self.preparation.is_salvaged).then_some(asked);
        self.saves.last = Some((now, manifest));
        self.snapshots.catalogue = None;
    }

    fn draft_effect_ended(&mut self, now: Moment, effect: &DraftEffect, outcome: &Outcome) {
        self.machine.mark_changed(now);
        self.preparation.has_files = Some(matches!(effect, DraftEffect::Prepare(_)));
        if let (DraftEffect::Prepare(draft), &Outcome::Prepared { content, min_etcd }) =
            (effect, outcome)
        {
            self.preparation.prepared =
                Some(PreparedMember { draft: draft.draft_digest(), content });
            self.snapshots
                .min_etcd
                .extend(draft.source.object.as_ref().map(|pin| pin.sha256).zip(min_etcd));
        }
    }

    /// Notes since when the pace and the draft are on record.
    fn track_pace_and_draft(&mut self, now: Moment, ctrl: &ClusterRecord) {
        if self.pace.recorded.0 != ctrl.pace {
            self.pace.recorded = (ctrl.pace, now);
            self.pace.woken = (ctrl.pace == AgentPace::Fast).then_some(now);
            self.votes.change_pace(now, ctrl.pace);
            // Votes of the slow pace no longer count, so their agents would seem absent until the next exchange.
            if self.pace.woken.is_some()
                && ctrl.seats.iter().any(|it| self.votes.calm(it.id).is_some())
            {
                self.asked.votes = None;
            }
        }
        if self.table.ctrl().is_some_and(|before| before.draft != ctrl.draft) {
            self.preparation.draft_changed = Some(now);
        }
    }

    /// Notices the writes of agents that have just started, whose votes count only some seconds later.
    fn track_agents(&mut self, now: Moment, records: &Records) {
        let Some((_, before)) = &self.table.records else { return };
        for (id, record) in &records.seats {
            let earlier = before.seat(*id).owner.as_ref().map(|it| &it.nonce);
            let has_claimed = record.owner.as_ref().is_some_and(|it| Some(&it.nonce) != earlier);
            let has_diverged = records.diverged(*id).is_some() && before.diverged(*id).is_none();
            if has_claimed || has_diverged {
                self.since.active.insert(*id, now);
            }
        }
    }

    /// Notices the end of a replacement, all of which may fit between two reads.
    fn track_members(&mut self, now: Moment, ctrl: &ClusterRecord) {
        let Some(before) = self.table.ctrl() else { return };
        let new = ctrl.members.iter().find(|it| !before.members.contains(it));
        let new = new.filter(|_| before.inc == ctrl.inc);
        // A new member replays the leader's log, which may lack writes of its database after `--force-new-cluster`.
        if new.is_some() || (before.op.is_some() && ctrl.op.is_none()) {
            self.saves.peers_asked = None;
        }
        if let Some(new) = new {
            self.since.promoted = Some((new.seat_id, now));
            self.asked.votes = None; // the seat's last vote may be about its old member
        }
    }

    fn read(&mut self, now: Moment, asked: Moment, records: Arc<Records>, timers: &Timers) {
        self.table.must_read = false;
        self.track_agents(now, &records);
        self.track_local_salvage(&records);
        self.instance_history.see(now, &records);
        if let Some(ctrl) = &records.ctrl {
            self.watch.record(now, ctrl.lease.as_ref(), timers);
            self.track_pace_and_draft(now, ctrl);
            self.since.read(now, ctrl, &records);
            self.track_members(now, ctrl);
            for (seat_id, record) in &records.seats {
                self.machine.stops.read(now, *seat_id, record);
            }
        }
        if let Some(saver) = &records.save {
            let stands = self.since.saver.as_ref().is_some_and(|(rvn, _)| *rvn == saver.rvn);
            if !stands {
                self.since.saver = Some((saver.rvn.clone(), now));
                self.since.saver_process =
                    records.seat(saver.member).owner.as_ref().map(|it| it.nonce.clone());
                self.pace.written_since = None;
            }
        }
        let before = self.table.records.as_ref().filter(|_| !self.snapshots.bad.is_empty());
        if before.is_some_and(|(_, before)| !before.salvages().eq(records.salvages())) {
            self.snapshots.bad.clear(); // the new salvage may be a snapshot that could not be read before
        }
        if self.table.records.as_ref().is_some_and(|(_, before)| gives_up_data(before, &records)) {
            // A salvage that ends before the fenced log does is not recorded, but may be the newest snapshot.
            (self.snapshots.catalogue, self.snapshots.ended) = (None, None);
        }
        self.table.must_read |= self.table.contradictions.compare_records(now, &records);
        let is_outdated =
            self.table.records.as_ref().is_none_or(|(at, _)| asked.since(*at) > timers.lin);
        if core::mem::take(&mut self.table.has_failed) && is_outdated {
            self.table.back_at = Some(now);
        }
        self.table.records = Some((asked, records));
    }

    fn saved_by(&mut self, now: Moment, asked: Moment, save: &SaveRequest, manifest: Manifest) {
        self.saves.requested &= save.reason != SnapshotTrigger::Hand;
        if is_final_snapshot(save.reason) {
            self.final_snapshot_tried();
        }
        self.saves.took = now.since(asked);
        self.saves.is_exported = save.export;
        if save.export {
            self.saves.exported = Some(now);
        }
        // If members differ, the next save compares them again.
        if save.peers.is_some() && manifest.doubt != Some(Doubt::Differs) {
            self.saves.peers_asked = Some(now);
        }
        self.saves.last = Some((now, manifest));
        self.snapshots.catalogue = None;
    }

    fn catalogue_read(&mut self, read: Catalogue, timers: &Timers) {
        let asked = read.asked;
        let ended = self.table.ctrl().is_some_and(|ctrl| read.inc < ctrl.inc);
        let known = if ended { &mut self.snapshots.ended } else { &mut self.snapshots.catalogue };
        let before = known.replace(read).map(|before| before.asked);
        let rested = before.is_some_and(|before| asked.since(before) >= timers.lin);
        if self.has_no_source() && rested {
            self.snapshots.bad.clear(); // nothing else is left, so they are tried again
        }
    }

    /// Whether the attempt waits for an operator because there is nothing to restore.
    fn has_no_source(&self) -> bool {
        self.table
            .ctrl()
            .is_some_and(|ctrl| ctrl.parked == Some(WaitingFor::Approval(ApprovalReason::NoSource)))
    }

    fn wrote(&mut self, asked: Moment, change: &Change, written: WriteOutcome) {
        self.table.must_read = true;
        if change.name.starts_with(RECORD_DIVERGED) && written != WriteOutcome::Refused {
            self.diverged_written = Some(asked);
        }
        match (&*change.record, written) {
            (RecordChange::Ctrl { before: None, after }, WriteOutcome::Applied) => {
                self.cluster.founding = Some((after.uid.clone(), true));
            }
            (RecordChange::Ctrl { before: Some(before), after }, WriteOutcome::Applied)
                if before.lease != after.lease =>
            {
                let epoch = after.lease.as_ref().map_or(0, |lease| lease.epoch);
                self.watch.won(asked, epoch);
            }
            (RecordChange::Seat { before, after, .. }, _) if before.reached != after.reached => {
                self.etcd.progress.recorded(asked);
            }
            (RecordChange::Seat { before, after, .. }, WriteOutcome::Applied)
                if before.owner != after.owner && after.owner.is_some() =>
            {
                self.cluster.owned_seat = true;
            }
            (RecordChange::Seat { before, after, .. }, WriteOutcome::Applied)
                if before.ran != after.ran =>
            {
                // An adopted member has a log, so it was started before.
                self.etcd.unstarted = after.ran.clone().filter(|_| change.name == FIRST_START);
            }
            // An unanswered write may have been applied; the next read shows it.
            (RecordChange::Save { after, .. }, WriteOutcome::Applied | WriteOutcome::Unknown) => {
                self.saves.claimed = Some((after.rvn.clone(), asked));
            }
            (
                RecordChange::Ctrl { .. } | RecordChange::Seat { .. } | RecordChange::Save { .. },
                WriteOutcome::Applied | WriteOutcome::Refused | WriteOutcome::Unknown,
            ) => {}
        }
    }

    fn record_observation(&mut self, now: Moment, asked: Moment, observation: NodeObservation) {
        if self.machine.observation.is_none() {
            // The first observation shows what earlier processes of this agent have read of the table.
            self.table.contradictions.has_reached(now, observation.persistent_state.reached());
        }
        self.preparation.has_files.get_or_insert(!observation.data.restored.is_empty());
        self.machine.must_observe = self.machine.changed.is_some_and(|changed| asked < changed);
        if self.fence.marker_removed.is_none_or(|marker_removed| marker_removed < asked) {
            // An observation from before the removal would still show the marker.
            self.fence.marker = self.fence.marker.max(observation.persistent_state.fence_marker);
        }
        self.fence.retired = self.fence.retired.max(observation.persistent_state.retired);
        self.machine.found_data(asked, &observation);
        self.etcd.unanswered = self.unanswered_with(asked, &observation);
        if let ProbeResult::Status(status) = &observation.etcd {
            self.etcd.starts = 0;
            self.machine.opened_data = Some((Some(status.member_id), EtcdVerdict::Started));
            self.etcd.progress.see(asked, status);
            self.pace.see(asked, status);
            if status.linearizable {
                self.etcd.reached = Some((status.cluster_id, asked));
                self.preparation.reached_quorum();
                self.local.made = None;
            }
            let inc = observation.persistent_state.ran.as_ref().map_or(0, |ran| ran.inc);
            // Another cluster may answer at the member's client URL.
            if observation.data.log.owner().is_none_or(|(id, _)| id == status.cluster_id) {
                let known = if self.etcd.revision.0 == inc { self.etcd.revision.1 } else { 0 };
                self.etcd.revision = (inc, known.max(status.revision));
            }
        }
        if matches!(observation.etcd, ProbeResult::Refused { .. }) {
            self.etcd.refused = Some(asked);
        }
        self.table.must_read |= self.machine.stops.ends(asked, observation.process);
        self.machine.observation = Some((asked, observation));
    }

    fn unanswered_with(&self, asked: Moment, observation: &NodeObservation) -> Option<Moment> {
        let runs =
            |observation: &NodeObservation| matches!(observation.process, Process::Running { .. });
        let ran = self.machine.observation.as_ref().is_some_and(|(_, before)| runs(before));
        let is_silent = runs(observation) && observation.etcd == ProbeResult::NoAnswer;
        if ran { self.etcd.unanswered } else { Some(asked) }.filter(|_| is_silent)
    }

    /// Marks earlier observations and lists of etcd's members as out of date.
    fn etcd_changed(&mut self, now: Moment) {
        self.machine.mark_changed(now);
        self.etcd.listed = None;
    }

    /// Records an effect that changed this machine.
    fn machine_changed(&mut self, now: Moment, effect: &MachineEffect) {
        self.etcd_changed(now);
        match effect {
            MachineEffect::WriteFenceMarker(marker) => {
                self.fence.marker = self.fence.marker.max(Some(*marker));
                self.fence.marker_written = self.fence.marker_written.max(Some((*marker, now)));
            }
            MachineEffect::RemoveFenceMarker(_) => {
                self.fence.marker_removed = Some(now);
                self.fence.marker = None;
                self.fence.marker_written = None;
            }
            MachineEffect::Retire(inc) => self.fence.retired = self.fence.retired.max(*inc),
            MachineEffect::Start(..) => {
                self.etcd.unstarted = None;
                if self.etcd.starts.is_multiple_of(STARTS_PER_TEST) {
                    self.machine.opened_data = None; // the data may have been damaged since then
                }
                self.etcd.starts = self.etcd.starts.saturating_add(1);
                self.etcd.started_at = Some(now);
            }
            MachineEffect::Swap { .. } | MachineEffect::MoveAside { .. } => {
                self.machine.opened_data = None;
                self.fence.copies = None;
                self.etcd.starts = 0;
            }
            MachineEffect::TakePrepared { .. } => self.preparation.has_files = Some(false),
            MachineEffect::Stop
            | MachineEffect::StoreOpened(_)
            | MachineEffect::StoreSeat(..)
            | MachineEffect::StoreHold(_)
            | MachineEffect::StoreSignOff(_)
            | MachineEffect::StoreRan(_)
            | MachineEffect::ReadLog => {}
        }
    }
}

/// Whether a failed salvage was recorded between two reads, or an approval while such a failure is on record.
fn gives_up_data(before: &Records, after: &Records) -> bool {
    let failed = |records: &Records| {
        let ctrl = records.ctrl.as_ref()?;
        let all = records.salvages().filter(|(_, it)| it.attempt == ctrl.attempt);
        let count = all.filter(|(_, it)| it.manifest.is_none()).count();
        (count > 0).then_some((count, ctrl.approved.len()))
    };
    failed(after) > failed(before)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        observation::{MemberData, PersistentState},
        turn::{Failure, FailureKind},
    };

    /// An observation that began before the machine changed shows the old state.
    #[test]
    fn after_a_change_the_machine_is_observed_again() {
        let observation = || NodeObservation {
            peer_names: None,
            process: Process::Stopped,
            etcd: ProbeResult::NoAnswer,
            data: MemberData::empty(None).into(),
            persistent_state: PersistentState::default().into(),
            conflict: None,
            etcd_error: None,
            versions: crate::version::InstalledVersions::default(),
        };
        let lost = Failure { kind: FailureKind::Unavailable, text: "no answer".into() };
        let changes: [&dyn Fn(&mut VolatileState); 2] =
            [&|known| known.machine_changed(Moment(5), &MachineEffect::Stop), &|known| {
                known.failed(Moment(5), &Effect::Machine(MachineEffect::Stop), lost.clone())
            }];
        for change in changes {
            let mut known = VolatileState::default();
            change(&mut known);
            known.record_observation(Moment(4), Moment(4), observation());
            assert!(known.machine.must_observe, "it was asked for before");
            known.record_observation(Moment(5), Moment(5), observation());
            assert!(!known.machine.must_observe);
        }
    }
}
