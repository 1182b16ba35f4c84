//! What one agent has read and done since it started. A crash loses all of it, and safety needs none of it:
//! fence markers are on disk, and decisions are in the lock table.

use crate::{
    cluster::{ClusterId, Digest, MemberId, Nonce, SeatId},
    coordinator::known::{
        contradictions::Contradictions,
        instance_history::InstanceHistory,
        operator_stops::OperatorStops,
        pace::PaceHistory,
        preparation::{Preparation, PreparedMember},
        progress::Progress,
    },
    effect::{
        DataEffect, DraftEffect, Effect, Lane, ListedMember, MachineEffect, SaveRequest,
        TableEffect,
    },
    event::{Failure, Outcome},
    lease::LeaseWatch,
    limits::Timers,
    manifest::{Doubt, Manifest, SnapshotTrigger},
    member_data::EtcdVerdict,
    observation::{
        AttemptId, LogState, LogSummary, MemberHost, NodeObservation, ProbeResult, Process,
    },
    pace::AgentPace,
    plan::Plan,
    received_votes::ReceivedVotes,
    registry::{
        ApprovalReason, Change, ClusterRecord, ObjectRef, Phase, RecordChange, Records,
        RestoreSource, SeatRecord, WaitingFor, WriteOutcome,
    },
    time::{Moment, Span},
    version::EtcdVersion,
    vote::Vote,
};

use alloc::{collections::BTreeMap, string::String, sync::Arc, vec::Vec};

/// After so many starts in vain, what a copy showed of the data no longer counts.
const STARTS_PER_TEST: u32 = 8;

/// What a phase's timeouts are counted for: phase, attempt and plan. A new plan restarts them.
type Standstill = (Phase, u64, Option<Digest>);

/// The snapshots of one incarnation that were found in the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Catalogue {
    pub(crate) inc: u64,
    /// When the bucket was asked.
    pub(crate) asked: Moment,
    /// The manifests that were asked for by name, because a LIST may not show new ones.
    pub(crate) pointers: Vec<String>,
    pub(crate) manifests: Vec<Manifest>,
}

/// Whether a snapshot is saved because its member is about to be stopped.
pub(crate) const fn is_final_snapshot(reason: SnapshotTrigger) -> bool {
    matches!(reason, SnapshotTrigger::Suspicion | SnapshotTrigger::BeforeRollback)
}

/// How often copies of a member's data could not be used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct CopyFailures {
    /// etcd refused the data.
    pub(crate) refused: u32,
    /// The copy could not be tried, for example because the disk was full or the bucket did not answer.
    pub(crate) failed: u32,
}

/// The latest state of everything that the agent reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct VolatileState {
    pub(crate) uid: Option<String>,
    /// Both stores were tested and honour conditional writes.
    pub(crate) proven: bool,
    /// Since when there is no view to act on.
    pub(crate) blind_since: Option<Moment>,
    /// The cluster id in `cluster.json`, once that was read; `None` inside: the file does not exist.
    pub(crate) discovered: Option<Option<String>>,
    /// The id under which this agent tries to create a cluster, and whether its cluster record is written.
    pub(crate) founding: Option<(String, bool)>,
    /// This process has owned its seat.
    pub(crate) owned_seat: bool,

    pub(crate) records: Option<(Moment, Arc<Records>)>,
    pub(crate) read_asked: Option<Moment>,
    pub(crate) discover_asked: Option<Moment>,
    /// The version of the cluster record that was read last, and since when.
    pub(crate) version_since: Option<(u64, Moment)>,
    /// The latest incarnation that was open to clients, and since when.
    pub(crate) opened_since: Option<(u64, Moment)>,
    /// Since when an operator's request is on record.
    pub(crate) request_since: Option<Moment>,
    /// A write has ended since the last read, so the table must be read before anything else is decided.
    pub(crate) must_read: bool,
    /// Signs that the lock table was restored from an older backup.
    pub(crate) contradictions: Contradictions,

    pub(crate) observation: Option<(Moment, NodeObservation)>,
    pub(crate) observe_asked: Option<Moment>,
    /// The machine has changed since the last observation.
    pub(crate) must_observe: bool,
    /// When the machine last changed. An observation that began earlier shows the state before.
    pub(crate) changed: Option<Moment>,
    pub(crate) stops: OperatorStops,
    /// The highest fence marker and the latest retired incarnation of this machine, also if its
    /// disk was emptied since.
    pub(crate) marker: Option<AttemptId>,
    pub(crate) retired: u64,
    /// The highest fence marker that this process wrote to both of its places, and when.
    pub(crate) marker_written: Option<(AttemptId, Moment)>,
    /// How often etcd was started since it last answered, and when it was started last.
    pub(crate) starts: u32,
    pub(crate) started_at: Option<Moment>,
    /// When a fence marker was last removed.
    pub(crate) marker_removed: Option<Moment>,
    /// Since when etcd runs without having answered.
    pub(crate) unanswered: Option<Moment>,

    /// When this machine's member last proved a quorum, and of which cluster.
    pub(crate) reached: Option<(ClusterId, Moment)>,
    /// When this machine's etcd last refused the agent's requests.
    pub(crate) refused: Option<Moment>,
    /// `ran` as this process wrote it, until the member is started for the first time.
    pub(crate) unstarted: Option<MemberHost>,

    pub(crate) votes: ReceivedVotes,
    /// The seats whose votes could not be read the last time, and why.
    pub(crate) unreadable_votes: Vec<(SeatId, String)>,
    /// The seats whose votes the store did not deliver the last time, and why.
    pub(crate) failed_votes: Vec<(SeatId, String)>,
    /// How old the votes were when they were read last, by their dates.
    pub(crate) vote_ages: Vec<(SeatId, Span)>,
    pub(crate) votes_asked: Option<Moment>,
    pub(crate) seq: u64,
    /// The highest revision of this machine's member, with its incarnation.
    pub(crate) revision: (u64, u64),
    pub(crate) progress: Progress,
    /// Whether etcd opened the data of which member; `None` inside: the log does not name its member.
    pub(crate) opened_data: Option<(Option<MemberId>, EtcdVerdict)>,
    /// The file system of the data dir and whether a log is there, and since when both are so.
    pub(crate) data_since: Option<((Option<String>, bool), Moment)>,

    pub(crate) watch: LeaseWatch,
    /// Since when phase, attempt and plan are unchanged.
    pub(crate) phase_since: Option<(Standstill, Moment)>,
    /// Since when each seat's last member is on record.
    pub(crate) ran_since: BTreeMap<SeatId, (MemberId, Moment)>,
    /// Since when each seat's owner is on record.
    pub(crate) owner_since: BTreeMap<SeatId, (Nonce, Moment)>,
    /// Since when the fences of this attempt block every quorum.
    pub(crate) blocking_since: Option<(u64, Moment)>,
    /// When an attempt was last seen paused. Machines do not fence meanwhile, so waiting for them begins anew.
    pub(crate) paused_at: Option<Moment>,

    /// The summary of the stopped member's log, with the attempt; `None` inside: the log could not be read.
    pub(crate) log: Option<(u64, Option<LogSummary>)>,
    /// The attempt for which a snapshot was taken, or tried, just before etcd is stopped.
    pub(crate) final_snapshot: Option<u64>,
    /// The attempt in which copies of this machine's data could not be used, and how often.
    pub(crate) copies: Option<(u64, CopyFailures)>,
    pub(crate) saved: Option<(Moment, Manifest)>,
    /// An operator's `save` is not done yet.
    pub(crate) save_asked: bool,
    /// The claim to save on record, and since when.
    pub(crate) saver_since: Option<(String, Moment)>,
    /// The last claim to save that this process wrote, and when.
    pub(crate) claimed: Option<(String, Moment)>,
    /// How long the last save took.
    pub(crate) save_took: Span,
    /// When a save last renewed the exported copy, and when one last compared this member with the others.
    pub(crate) exported: Option<Moment>,
    pub(crate) peers_asked: Option<Moment>,

    pub(crate) plan: Option<(ObjectRef, Plan)>,
    /// The plan that this leader wrote to the bucket and has not committed yet.
    pub(crate) written_plan: Option<(ObjectRef, Plan)>,
    pub(crate) preparation: Preparation,
    pub(crate) pace: PaceHistory,
    /// The snapshots of the present incarnation.
    pub(crate) catalogue: Option<Catalogue>,
    /// Those of the previous incarnation, which are needed until the present one is open.
    pub(crate) ended: Option<Catalogue>,
    /// Snapshots that were tested and can be restored, and when each test began.
    pub(crate) verified: Vec<(Digest, Moment)>,
    /// The oldest etcd that can open each of them, as the file itself says.
    pub(crate) min_etcd: BTreeMap<Digest, EtcdVersion>,
    /// Why etcd would refuse this agent after a restore of such a snapshot.
    pub(crate) login_refused: BTreeMap<Digest, String>,
    /// The last plan that this process has restored, and the digest of the result's key space.
    pub(crate) restored: Option<(Digest, Digest)>,
    /// Snapshots that can't be restored, each with the attempt that found it.
    pub(crate) bad: Vec<(u64, Digest)>,
    /// Plans that this machine can't restore.
    pub(crate) unable: Vec<Digest>,

    pub(crate) listed: Option<(Moment, Vec<ListedMember>)>,
    /// When this agent last disarmed alarms, or tried to.
    pub(crate) disarmed: Option<Moment>,
    /// What the cloud answered about machines, and when it was last asked.
    pub(crate) instance_history: InstanceHistory,
    pub(crate) cloud_asked: Option<Moment>,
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

    /// Whether etcd must wait before its next start. If it ends again and again, the pause
    /// doubles, up to 32 polls.
    pub(crate) fn waits_to_start(&self, now: Moment, timers: &Timers) -> bool {
        let rest = timers.poll.times(1 << self.starts.min(5));
        let again_at = self.started_at.filter(|_| self.starts > 0).map(|started| started + rest);
        again_at.is_some_and(|moment| now < moment)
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
            (_, Outcome::Discovered(uid)) => self.discovered = Some(uid),
            (_, Outcome::ClusterCreated { uid }) => {
                self.discovered = Some(Some(uid.clone()));
                self.saved = None; // earlier snapshots may be gone together with cluster.json
                self.uid = Some(uid);
                self.must_read = true;
            }
            (_, Outcome::Records(records)) => self.read(now, asked, records, timers),
            (Effect::Table(TableEffect::Write(change)), Outcome::Written(written)) => {
                self.wrote(asked, &change, written)
            }
            (_, Outcome::Votes { read, unreadable, failed, ages }) => {
                self.failed_votes = failed;
                self.votes_read(now, asked, &read, timers);
                (self.unreadable_votes, self.vote_ages) = (unreadable, ages);
            }
            (_, Outcome::Observed(observation)) => self.record_observation(now, asked, observation),
            (Effect::Machine(MachineEffect::ReadLog), Outcome::Log(log)) => {
                self.log = self.marker.map(|marker| (marker.attempt, Some(log)))
            }
            (Effect::Data(DataEffect::FetchPlan(pin)), Outcome::Plan(plan)) => {
                self.unable.retain(|plan| *plan != pin.sha256);
                self.plan = Some((pin, plan));
            }
            (Effect::Data(DataEffect::OpenCopy), Outcome::Ok) => {
                self.tried_data(EtcdVerdict::Started)
            }
            (Effect::Data(DataEffect::PutPlan(plan)), Outcome::PlanWritten(pin)) => {
                self.written_plan = Some((pin, *plan))
            }
            (Effect::Data(DataEffect::Save(save)), Outcome::Saved(manifest)) => {
                self.saved_by(now, asked, &save, manifest)
            }
            (Effect::Data(salvage), Outcome::Saved(manifest)) => {
                self.salvaged(now, &salvage, manifest)
            }
            (Effect::Draft(effect), outcome) => self.draft_effect_ended(now, &effect, &outcome),
            (_, Outcome::Answering(answering)) => self.pace.take_ping(asked, answering),
            (
                Effect::Data(DataEffect::ReadCatalogue { inc, pointers }),
                Outcome::Catalogue(manifests),
            ) => {
                self.catalogue_read(Catalogue { inc, asked, pointers, manifests }, timers);
            }
            (Effect::Table(TableEffect::ProbeStores), Outcome::Ok) => self.proven = true,
            (Effect::Data(DataEffect::Verify(source)), found) => {
                self.tested(asked, &source, &found)
            }
            (_, Outcome::Members(listed)) => self.listed = Some((asked, listed)),
            (_, Outcome::InstanceStates(answers)) => {
                self.cloud_asked = Some(asked);
                self.instance_history.take(asked, &answers);
            }
            (Effect::Machine(effect), Outcome::Ok) => self.machine_changed(now, &effect),
            (Effect::Data(DataEffect::Restore(_, plan)), done) => {
                self.has_restored(now, plan, &done)
            }
            (Effect::Etcd(effect), Outcome::Ok | Outcome::LearnerAdded(_)) => {
                self.etcd_changed(now);
                self.disarmed = effect.disarms().then_some(now).or(self.disarmed);
            }
            (effect, outcome) => unreachable!("the driver answered {effect:?} with {outcome:?}"),
        }
    }

    fn votes_read(&mut self, now: Moment, asked: Moment, read: &[Arc<Vote>], timers: &Timers) {
        let failed: Vec<SeatId> = self.failed_votes.iter().map(|(seat_id, _)| *seat_id).collect();
        if !failed.is_empty() {
            self.pace.disturb("a vote could not be read");
        }
        self.votes.record_partial(asked, read, &failed, timers);
        // A failed read must not withdraw a vote that shows the table to be outdated.
        let earlier = failed.iter().filter_map(|seat_id| self.votes.last(*seat_id));
        let ctrl = self.records.as_ref().and_then(|(_, records)| records.ctrl.as_ref());
        self.contradictions.compare_votes(now, ctrl, read.iter().map(Arc::as_ref).chain(earlier));
    }

    fn has_restored(&mut self, now: Moment, plan: Digest, outcome: &Outcome) {
        self.restored = if let Outcome::Prepared { content, .. } = outcome {
            Some((plan, *content))
        } else {
            None
        };
        self.preparation.prepared = None;
        self.etcd_changed(now);
    }

    fn salvaged(&mut self, now: Moment, salvage: &DataEffect, manifest: Manifest) {
        self.preparation.is_salvaged = matches!(salvage, DataEffect::SalvageRunning { .. });
        self.saved = Some((now, manifest));
        self.catalogue = None;
    }

    fn draft_effect_ended(&mut self, now: Moment, effect: &DraftEffect, outcome: &Outcome) {
        self.mark_changed(now);
        self.preparation.has_files = Some(matches!(effect, DraftEffect::Prepare(_)));
        if let (DraftEffect::Prepare(draft), &Outcome::Prepared { content, min_etcd }) =
            (effect, outcome)
        {
            self.preparation.prepared =
                Some(PreparedMember { draft: draft.draft_digest(), content });
            self.min_etcd.extend(draft.source.object.as_ref().map(|pin| pin.sha256).zip(min_etcd));
        }
    }

    /// Notes since when the pace and the draft are on record.
    fn track_pace_and_draft(&mut self, now: Moment, ctrl: &ClusterRecord) {
        if self.pace.recorded.0 != ctrl.pace {
            self.pace.recorded = (ctrl.pace, now);
            self.pace.woken = (ctrl.pace == AgentPace::Fast).then_some(now);
            self.votes.change_pace(now, ctrl.pace);
        }
        let before = self.records.as_ref().and_then(|(_, records)| records.ctrl.as_ref());
        if before.is_some_and(|before| before.draft != ctrl.draft) {
            self.preparation.draft_changed = Some(now);
        }
    }

    fn tested(&mut self, asked: Moment, source: &RestoreSource, found: &Outcome) {
        let Some(ObjectRef { sha256, .. }) = source.object else { return };
        self.bad.retain(|(_, bad)| *bad != sha256);
        self.verified.push((sha256, asked));
        if let Outcome::NeedsEtcd(version) = found {
            self.min_etcd.insert(sha256, *version);
        }
        self.login_refused.remove(&sha256);
        if let Outcome::LoginRefused { why, min_etcd } = found {
            self.login_refused.insert(sha256, why.clone());
            self.min_etcd.extend(min_etcd.map(|version| (sha256, version)));
        }
    }

    fn read(&mut self, now: Moment, asked: Moment, records: Arc<Records>, timers: &Timers) {
        self.must_read = false;
        self.instance_history.see(now, &records);
        if let Some(ctrl) = &records.ctrl {
            self.watch.record(now, ctrl.lease.as_ref(), timers);
            self.track_pace_and_draft(now, ctrl);
            let stands = (ctrl.phase, ctrl.attempt, ctrl.plan.as_ref().map(|pin| pin.sha256));
            if self.phase_since.is_none_or(|(stood, _)| stood != stands) {
                self.phase_since = Some((stands, now));
            }
            if self.version_since.is_none_or(|(version, _)| version != ctrl.version) {
                self.version_since = Some((ctrl.version, now));
            }
            if ctrl.opened && self.opened_since.is_none_or(|(inc, _)| inc != ctrl.inc) {
                self.opened_since = Some((ctrl.inc, now));
            }
            let since = self.request_since.unwrap_or(now);
            self.request_since = ctrl.request.as_ref().map(|_| since);
            for (seat_id, record) in &records.seats {
                self.stops.read(now, *seat_id, record);
                self.track_owner(now, *seat_id, record);
                let Some(ran) = &record.ran else { continue };
                let since = self.ran_since.entry(*seat_id).or_insert((ran.member_id, now));
                if since.0 != ran.member_id {
                    *since = (ran.member_id, now);
                }
            }
            let is_fencing = ctrl.phase == Phase::Fencing;
            if is_fencing && ctrl.paused.is_some() {
                self.paused_at = Some(now);
            }
            let blocks = is_fencing && crate::fence::fence_status(ctrl, &records).blocks;
            self.blocking_since = match self.blocking_since {
                Some((attempt, since)) if blocks && attempt == ctrl.attempt => {
                    Some((attempt, since))
                }
                Some(_) | None => blocks.then_some((ctrl.attempt, now)),
            };
        }
        if let Some(saver) = &records.save {
            let stands = self.saver_since.as_ref().is_some_and(|(rvn, _)| *rvn == saver.rvn);
            if !stands {
                self.saver_since = Some((saver.rvn.clone(), now));
                self.pace.written_since = None;
            }
        }
        let before = self.records.as_ref().filter(|_| !self.bad.is_empty());
        if before.is_some_and(|(_, before)| !before.salvages().eq(records.salvages())) {
            self.bad.clear(); // the new salvage may be a snapshot that could not be read before
        }
        self.must_read |= self.contradictions.compare_records(now, &records);
        self.records = Some((asked, records));
    }

    fn track_owner(&mut self, now: Moment, seat_id: SeatId, record: &SeatRecord) {
        let Some(owner) = &record.owner else { return };
        if self.owner_since.get(&seat_id).is_none_or(|(nonce, _)| *nonce != owner.nonce) {
            self.owner_since.insert(seat_id, (owner.nonce.clone(), now));
        }
    }

    fn saved_by(&mut self, now: Moment, asked: Moment, save: &SaveRequest, manifest: Manifest) {
        self.save_asked &= save.reason != SnapshotTrigger::Hand;
        if is_final_snapshot(save.reason) {
            self.final_snapshot_tried();
        }
        self.save_took = now.since(asked);
        if save.export {
            self.exported = Some(now);
        }
        // If members differ, the next save compares them again.
        if save.peers.is_some() && manifest.doubt != Some(Doubt::Differs) {
            self.peers_asked = Some(now);
        }
        self.saved = Some((now, manifest));
        self.catalogue = None;
    }

    fn catalogue_read(&mut self, read: Catalogue, timers: &Timers) {
        let asked = read.asked;
        let ctrl = self.records.as_ref().and_then(|(_, records)| records.ctrl.as_ref());
        let ended = ctrl.is_some_and(|ctrl| read.inc < ctrl.inc);
        let known = if ended { &mut self.ended } else { &mut self.catalogue };
        let before = known.replace(read).map(|before| before.asked);
        let rested = before.is_some_and(|before| asked.since(before) >= timers.lin);
        if self.has_no_source() && rested {
            self.bad.clear(); // nothing else is left, so they are tried again
        }
    }

    /// Whether the attempt waits for an operator because there is nothing to restore.
    fn has_no_source(&self) -> bool {
        let ctrl = self.records.as_ref().and_then(|(_, records)| records.ctrl.as_ref());
        ctrl.is_some_and(|ctrl| ctrl.parked == Some(WaitingFor::Approval(ApprovalReason::NoSource)))
    }

    fn wrote(&mut self, asked: Moment, change: &Change, written: WriteOutcome) {
        self.must_read = true;
        match (&*change.record, written) {
            (RecordChange::Ctrl { before: None, after }, WriteOutcome::Applied) => {
                self.founding = Some((after.uid.clone(), true));
            }
            (RecordChange::Ctrl { before: Some(before), after }, WriteOutcome::Applied)
                if before.lease != after.lease =>
            {
                let epoch = after.lease.as_ref().map_or(0, |lease| lease.epoch);
                self.watch.won(asked, epoch);
            }
            (RecordChange::Seat { before, after, .. }, _) if before.reached != after.reached => {
                self.progress.recorded(asked);
            }
            (RecordChange::Seat { before, after, .. }, WriteOutcome::Applied)
                if before.owner != after.owner =>
            {
                self.owned_seat = true;
            }
            (RecordChange::Seat { before, after, .. }, WriteOutcome::Applied)
                if before.ran != after.ran =>
            {
                // An adopted member has a log, so it was started before.
                self.unstarted = after.ran.clone().filter(|_| change.name == "first start");
            }
            // An unanswered write may have been applied; the next read shows it.
            (RecordChange::Save { after, .. }, WriteOutcome::Applied | WriteOutcome::Unknown) => {
                self.claimed = Some((after.rvn.clone(), asked));
            }
            (
                RecordChange::Ctrl { .. } | RecordChange::Seat { .. } | RecordChange::Save { .. },
                WriteOutcome::Applied | WriteOutcome::Refused | WriteOutcome::Unknown,
            ) => {}
        }
    }

    fn record_observation(&mut self, now: Moment, asked: Moment, observation: NodeObservation) {
        if self.observation.is_none() {
            // The first observation shows what earlier processes of this agent have read of the table.
            self.contradictions.has_reached(now, observation.persistent_state.reached());
        }
        self.preparation.has_files.get_or_insert(!observation.data.restored.is_empty());
        self.must_observe = self.changed.is_some_and(|changed| asked < changed);
        if self.marker_removed.is_none_or(|marker_removed| marker_removed < asked) {
            self.marker = self.marker.max(observation.persistent_state.fence_marker); // an older one shows the removed marker
        }
        self.retired = self.retired.max(observation.persistent_state.retired);
        self.found_data(asked, &observation);
        self.unanswered = self.unanswered_with(asked, &observation);
        if let ProbeResult::Status(status) = &observation.etcd {
            self.starts = 0;
            self.opened_data = Some((Some(status.member_id), EtcdVerdict::Started));
            self.progress.see(asked, status);
            self.pace.see(asked, status);
            if status.linearizable {
                self.reached = Some((status.cluster_id, asked));
                self.preparation.reached_quorum();
            }
            let inc = observation.persistent_state.ran.as_ref().map_or(0, |ran| ran.inc);
            if self.revision.0 == inc {
                self.revision.1 = self.revision.1.max(status.revision);
            } else {
                self.revision = (inc, status.revision);
            }
        }
        if matches!(observation.etcd, ProbeResult::Refused { .. }) {
            self.refused = Some(asked);
        }
        self.must_read |= self.stops.ends(asked, observation.process);
        self.observation = Some((asked, observation));
    }

    fn unanswered_with(&self, asked: Moment, observation: &NodeObservation) -> Option<Moment> {
        let runs =
            |observation: &NodeObservation| matches!(observation.process, Process::Running { .. });
        let ran = self.observation.as_ref().is_some_and(|(_, before)| runs(before));
        let is_silent = runs(observation) && observation.etcd == ProbeResult::NoAnswer;
        if ran { self.unanswered } else { Some(asked) }.filter(|_| is_silent)
    }

    fn found_data(&mut self, asked: Moment, observation: &NodeObservation) {
        let found = (observation.data.fs.clone(), observation.data.log != LogState::Missing);
        let same = self.data_since.take().filter(|(before, _)| *before == found);
        self.data_since = same.or(Some((found, asked)));
    }

    /// Records whether etcd opened a copy of the data that was observed last.
    pub(crate) fn tried_data(&mut self, opened: EtcdVerdict) {
        let held =
            self.observation.as_ref().and_then(|(_, observation)| observation.data.log.owner());
        self.opened_data = Some((held.map(|(_, member_id)| member_id), opened));
    }

    /// Marks all earlier observations of this machine as out of date.
    pub(crate) const fn mark_changed(&mut self, now: Moment) {
        (self.must_observe, self.changed) = (true, Some(now));
    }

    /// Marks earlier observations and lists of etcd's members as out of date.
    fn etcd_changed(&mut self, now: Moment) {
        self.mark_changed(now);
        self.listed = None;
    }

    /// Records an effect that changed this machine.
    fn machine_changed(&mut self, now: Moment, effect: &MachineEffect) {
        self.etcd_changed(now);
        match effect {
            MachineEffect::WriteFenceMarker(marker) => {
                self.marker = self.marker.max(Some(*marker));
                self.marker_written = self.marker_written.max(Some((*marker, now)));
            }
            MachineEffect::RemoveFenceMarker(_) => {
                self.marker_removed = Some(now);
                self.marker = None;
                self.marker_written = None;
            }
            MachineEffect::Retire(inc) => self.retired = self.retired.max(*inc),
            MachineEffect::Start(_) => {
                self.unstarted = None;
                if self.starts.is_multiple_of(STARTS_PER_TEST) {
                    self.opened_data = None; // the data may have been damaged since then
                }
                self.starts = self.starts.saturating_add(1);
                self.started_at = Some(now);
            }
            MachineEffect::Swap { .. } | MachineEffect::MoveAside { .. } => {
                self.opened_data = None;
                self.starts = 0;
            }
            MachineEffect::TakePrepared { .. } => self.preparation.has_files = Some(false),
            MachineEffect::Stop
            | MachineEffect::StoreOpened(_)
            | MachineEffect::StoreSeat(..)
            | MachineEffect::StoreRan(_)
            | MachineEffect::ReadLog => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        event::{Failure, FailureKind},
        observation::{MemberData, PersistentState},
    };

    /// An observation that began before the machine changed shows the old state.
    #[test]
    fn after_a_change_the_machine_is_observed_again() {
        let observation = || NodeObservation {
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
            assert!(known.must_observe, "it was asked for before");
            known.record_observation(Moment(5), Moment(5), observation());
            assert!(!known.must_observe);
        }
    }
}
