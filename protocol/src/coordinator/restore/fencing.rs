//! The phase FENCING (docs/protocol.md#fencing): each agent makes sure that its member stays stopped, and the
//! leader counts the fences.
//!
//! The agent stops etcd, writes the fence marker, checks once more that etcd is stopped, reads the log, and writes the
//! fence. If the agent crashes before writing the marker, etcd may start again, and no fence was counted. If it crashes
//! later, etcd stays down, and the next turn continues.
//!
//! The leader aborts the attempt if a restart is enough. It commits a restore once the
//! fences block every quorum.

use crate::{
    change,
    cluster::{MemberId, SeatId},
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::machine::CopyFailures,
        member::takeover::THE_CLOUD,
    },
    fence::{self, FenceStatus},
    limits::REFUSALS,
    manifest::SnapshotTrigger,
    member_data::DataCondition,
    mutant::{self, Mutant},
    observation::{AttemptId, EntryId, LogState, LogSummary},
    reason::{Reason, ReasonCode},
    registry::{Evidence, Fence, ITS_AGENT, Phase},
    snapshot_checks,
    time::{Moment, Span},
    turn::{DataEffect, Effect, Lane, MachineEffect, TableEffect},
    vote::Health,
};
use alloc::{string::String, vec::Vec};

impl ClusterView<'_> {
    /// This machine's steps in the open attempt.
    pub(crate) fn fencing_part(&self) -> Option<Step> {
        let concerned = fence::seats_concerned(self.ctrl).contains(&self.seat_id);
        if self.ctrl.paused.is_some() || self.stands_by(self.seat_id) {
            return None;
        }
        let gets_fence = concerned && self.may_fence_seat();
        // Diverged data gets a marker even without a fence, because it must not start again once it is saved.
        if !gets_fence && self.diverged.is_none() {
            // A survivor of the predecessor need not be a member of the unopened incarnation.
            return self.owner().filter(|_| !self.ctrl.opened).and_then(|_| self.salvage());
        }
        let attempt = AttemptId { inc: self.ctrl.inc, attempt: self.ctrl.attempt };
        let marked =
            self.core.known.fence.marker_written.is_some_and(|(marker, _)| marker >= attempt);
        let has_marker = self.marker().is_some_and(|marker| marker >= attempt);
        let veto = self.quorum_is_proven() && !mutant::is(Mutant::HealthyConsents);
        if !has_marker && self.ctrl.is_guarded() && veto {
            // S20: a member with a quorum is never fenced, and its healthy vote ends the attempt.
            return None;
        }
        // A member that refuses the agent's requests may have a quorum, so it is not fenced either.
        if !has_marker
            && self.ctrl.is_guarded()
            && let Some(refused) = self.report_etcd_refusal()
        {
            return Some(refused);
        }
        if !has_marker && let Some(step) = self.conflicts_prevent_a_restore() {
            // The leader may have begun the attempt before it read a vote with such a setting.
            return Some(step);
        }
        // The leader knows this node's etcd only from a vote, which may predate a downgrade.
        if !has_marker
            && let Some((request, since)) =
                self.ctrl.request.as_ref().zip(self.core.known.since.request)
            && let Some(step) = self
                .check_rollback(request, since)
                .or_else(|| self.check_rollback_file(request, since))
        {
            return Some(step);
        }
        let marked = marked || (mutant::is(Mutant::RecordBeforeMarker) && self.is_stopped());
        if !marked {
            // A marker found on the disk may be in only one of its two places, so it is written again.
            let snapshot = if has_marker { None } else { self.take_final_snapshot() };
            return snapshot
                .or_else(|| self.save_what_only_runs())
                .or_else(|| self.write_fence_marker(attempt));
        }
        self.confirm_stopped()
            .or_else(|| self.publish_fence().filter(|_| gets_fence))
            .or_else(|| self.examine_returned_data())
            .or_else(|| self.salvage())
    }

    /// Only the machine that ran the member may fence it. If nobody ran it, the owner of the seat may
    /// (docs/protocol/fences.md#who-may-write-a-fence).
    fn may_fence_seat(&self) -> bool {
        let unrun = self.nobody_ran() || mutant::is(Mutant::StrangerNeverRan);
        self.ran_here() || (self.owner().is_some() && unrun)
    }

    /// Saves a snapshot before etcd is stopped. That needs no quorum, and the snapshot holds all that the
    /// member has applied. It is tried once; a failure does not delay the fence.
    fn take_final_snapshot(&self) -> Option<Step> {
        // An unopened incarnation has only a copy of its source, which would displace real snapshots in retention.
        if !self.ctrl.opened
            || self.answer().is_none()
            || self.core.known.fence.final_snapshot == Some(self.ctrl.attempt)
            || self.is_saved_lately()
            || self.is_salvaged_early()
        {
            return None;
        }
        if self.skips_saves() {
            return self.record_skipped_save();
        }
        let reason = if self.ctrl.is_guarded() {
            SnapshotTrigger::Suspicion
        } else {
            SnapshotTrigger::BeforeRollback
        };
        let effect = self.save(reason, None);
        if self.core.lanes.is_free(effect.lane(), self.now) {
            return Step::act(
                effect,
                ReasonCode::Saving,
                "saves a snapshot of this member before etcd is stopped",
            );
        }
        let saving = matches!(
            self.core.lanes.running(effect.lane()),
            Some(Effect::Data(DataEffect::Save(_) | DataEffect::SalvageRunning { .. }))
        );
        saving.then(|| {
            Step::Wait(Reason::new(
                ReasonCode::Saving,
                "waits until the snapshot of this member is saved, before etcd is stopped",
            ))
        })
    }

    /// If the log was deleted while etcd runs, only the process still has the data, so it is not stopped
    /// before a snapshot is in the bucket. Before a rollback clients may go on writing; what they write after
    /// the snapshot is discarded with the rest.
    fn save_what_only_runs(&self) -> Option<Step> {
        let applied = self.answer().map_or(u64::MAX, |status| status.applied);
        let began = self.core.known.since.phase.map(|(_, since)| since);
        let saved = self.last_saved().is_some_and(|(at, manifest)| {
            let suffices = !self.ctrl.is_guarded() && Some(*at) >= began;
            manifest.inc == self.ctrl.inc && (manifest.applied >= applied || suffices)
        });
        if !self.runs_without_a_log() || saved {
            return None;
        }
        let reason = if self.ctrl.is_guarded() {
            SnapshotTrigger::Suspicion
        } else {
            SnapshotTrigger::BeforeRollback
        };
        let effect = self.save(reason, None);
        let text = "the log was deleted while etcd was running, so etcd is stopped only after its snapshot is \
                    in the bucket";
        if self.core.lanes.is_free(effect.lane(), self.now) {
            return Step::act(effect, ReasonCode::Saving, text);
        }
        Step::wait(ReasonCode::Saving, text)
    }

    /// Whether this agent's last snapshot is trusted and holds all that the member has applied.
    fn is_saved_lately(&self) -> bool {
        let saved = self.core.known.saves.last.as_ref();
        let applied = self.answer().map_or(u64::MAX, |status| status.applied);
        saved.is_some_and(|(_, manifest)| {
            let of_it = manifest.inc == self.ctrl.inc && manifest.applied >= applied;
            of_it && snapshot_checks::is_trusted(manifest, &self.ctrl.adopted)
        })
    }

    fn write_fence_marker(&self, attempt: AttemptId) -> Option<Step> {
        if !self.is_stopped() && !mutant::is(Mutant::MarkedWhileRunning) {
            return Step::act(
                MachineEffect::Stop,
                ReasonCode::Fencing,
                "stops etcd so that its seat can be fenced",
            );
        }
        let text = alloc::format!(
            "writes a fence marker: incarnation {} must not start here again unless \
             attempt {} is aborted",
            attempt.inc,
            attempt.attempt
        );
        Step::act(MachineEffect::WriteFenceMarker(attempt), ReasonCode::Fencing, text)
    }

    /// A gate that ran just before the marker was written may still have started etcd. So only an observation made
    /// after the write proves that etcd is stopped (A3).
    fn confirm_stopped(&self) -> Option<Step> {
        let skipping =
            [Mutant::NoSecondLook, Mutant::MarkedWhileRunning, Mutant::RecordBeforeMarker];
        if skipping.into_iter().any(mutant::is) {
            return None;
        }
        if !self.is_stopped() {
            return Step::act(
                MachineEffect::Stop,
                ReasonCode::Fencing,
                "stops etcd, which was started while the fence marker was written",
            );
        }
        let seen_after = self
            .core
            .known
            .fence
            .marker_written
            .is_some_and(|(_, marked_at)| self.observed_at >= marked_at);
        (!seen_after).then(|| {
            Step::Wait(Reason::new(ReasonCode::Fencing, "checks once more that etcd is stopped"))
        })
    }

    fn publish_fence(&self) -> Option<Step> {
        let stands =
            self.mine.fence.as_ref().is_some_and(|fence| fence.attempt >= self.ctrl.attempt);
        if stands {
            return None;
        }
        if !self.ran_here() {
            let fence = self.my_fence(Evidence::NeverRan, None);
            let change = change::fence_never_ran(self.seat_id, self.mine, self.owner()?, fence);
            let text = "fences its seat: no member ran there in this incarnation";
            return Step::act(TableEffect::Write(change), ReasonCode::Fencing, text);
        }
        self.publish_own_fence()
    }

    /// The fence of a member that ran on this machine.
    fn publish_own_fence(&self) -> Option<Step> {
        if self.diverged.is_some() {
            let change =
                change::fence_own(self.seat_id, self.mine, self.my_fence(Evidence::Consent, None));
            let text = "fences its seat: etcd is stopped, its data has diverged";
            return Step::act(TableEffect::Write(change), ReasonCode::Fencing, text);
        }
        let damaged = self.data_condition() == DataCondition::Damaged;
        if self.data_is_lost() && !damaged {
            let fence = Fence {
                database: self.left_database(),
                ..self.my_fence(Evidence::DataLost, self.log_shown_before(self.seat_id))
            };
            let change = change::fence_own(self.seat_id, self.mine, fence);
            let text = "fences its seat: the member's data is lost";
            return Step::act(TableEffect::Write(change), ReasonCode::Fencing, text);
        }
        // The fence applies to the member that ran here, so another member's log does not count.
        let its_own = |id| {
            let ran = self.mine.ran.as_ref();
            ran.is_some_and(|ran| ran.member_id == id) || mutant::is(Mutant::ForeignLog)
        };
        let readable = matches!(self.data().log, LogState::Present { member_id, .. } if its_own(member_id))
            && self.data_inc() == Some(self.ctrl.inc);
        let read =
            self.core.known.fence.log.as_ref().filter(|(attempt, _)| *attempt == self.ctrl.attempt);
        // If the disk stalls, wait for the log for at most half of `timers.fence`.
        let stalls = self.core.known.failures.contains_key(&Lane::Machine)
            && self.in_phase() >= self.timers().fence.half();
        let log = match (readable && !(stalls && read.is_none()), read) {
            (true, None) => {
                return Step::act(
                    MachineEffect::ReadLog,
                    ReasonCode::Fencing,
                    "reads its member's log",
                );
            }
            (true, Some((_, log))) => log.clone(),
            (false, _) => None,
        };
        let in_time = self.in_phase() < self.timers().fence.half();
        if let Some(step) = self.examine_data().filter(|_| in_time) {
            return Some(step);
        }
        if damaged {
            // The configurations in its log still count.
            let log = log.or_else(|| self.log_shown_before(self.seat_id));
            let fence =
                Fence { database: self.left_database(), ..self.my_fence(Evidence::DataLost, log) };
            let text = "fences its seat: the member's data is lost, etcd refuses a copy of it";
            let change = change::fence_own(self.seat_id, self.mine, fence);
            return Step::act(TableEffect::Write(change), ReasonCode::Fencing, text);
        }
        // What etcd refuses on another volume is not the member's data. The configurations in its log still count.
        let is_copy = self.data_condition() == DataCondition::VolumeAway;
        let (log, refused) = if is_copy { (None, log) } else { (log, None) };
        let text = match &log {
            Some(log) => alloc::format!(
                "fences its seat: etcd is stopped, its log ends at term {} index {}",
                log.last_term,
                log.last_index
            ),
            None => "fences its seat: etcd is stopped, its data can't be read".into(),
        };
        let unread = log.is_none();
        let shown = refused.or_else(|| self.log_shown_before(self.seat_id)).filter(|_| unread);
        let fence = Fence { earlier_log: shown, ..self.my_fence(Evidence::Consent, log) };
        let change = change::fence_own(self.seat_id, self.mine, fence);
        Step::act(TableEffect::Write(change), ReasonCode::Fencing, text)
    }

    /// Whether etcd refused so many copies of the data that it counts as lost
    /// (docs/protocol/fences.md#when-data-counts-as-lost).
    pub(crate) fn copies_are_refused(&self) -> bool {
        self.copies().refused >= REFUSALS
    }

    pub(crate) fn copies(&self) -> CopyFailures {
        let copies =
            self.core.known.fence.copies.filter(|(attempt, _)| *attempt == self.ctrl.attempt);
        copies.map(|(_, copies)| copies).unwrap_or_default()
    }

    fn my_fence(&self, kind: Evidence, log: Option<LogSummary>) -> Fence {
        let instance = self.core.me.instance.clone();
        let (inc, attempt) = (self.ctrl.inc, self.ctrl.attempt);
        Fence { inc, attempt, kind, instance, log, earlier_log: None, database: None }
    }

    fn log_shown_before(&self, seat_id: SeatId) -> Option<LogSummary> {
        fence::log_shown_before(self.ctrl, self.records, seat_id).cloned()
    }

    /// The last entry in the remaining database of a member whose log is lost or damaged.
    fn left_database(&self) -> Option<EntryId> {
        let ran = self.mine.ran.as_ref()?;
        let database = self.data().database.as_ref()?;
        database.members.contains(&ran.member_id).then_some(database.last)
    }

    // ------------------------------------------------------------ the leader

    /// Counts the fences on record, then aborts, waits or commits.
    pub(crate) fn lead_fencing(&self) -> Option<Step> {
        let standing = fence::fence_status(self.ctrl, self.records);
        let guarded = self.ctrl.is_guarded() && !mutant::is(Mutant::VetoIgnored);
        if guarded && self.quorum_is_proven() {
            return self.abort_attempt(ReasonCode::QuorumAlive, "etcd has a quorum");
        }
        if guarded
            && standing.recoverable
            && let Some(step) = self.restart_unless_moved(&standing)
        {
            return Some(step);
        }
        if let Some(wait) = self.paused().or_else(|| self.why_choice_is_needed().map(Step::Wait)) {
            return Some(wait);
        }
        let step = self.withdraw_half(&standing).or_else(|| self.fence_attested(&standing));
        if let Some(step) = step.or_else(|| self.abort_for(&self.returned_voters(&standing))) {
            return Some(step);
        }
        if self.needs_more_fences(&standing) {
            return self.wait_for_evidence(&standing);
        }
        self.wait_to_gather(&standing)
            .map(|wait| self.repeat_question().unwrap_or(wait))
            .or_else(|| self.await_diverged_data())
            .or_else(|| self.choose_and_commit(&standing))
    }

    pub(crate) fn abort_attempt(&self, code: ReasonCode, why: &str) -> Option<Step> {
        let mut text = alloc::format!("aborts attempt {}: {why}", self.ctrl.attempt);
        if self.is_rollback() && change::aborted(self.ctrl).request.is_none() {
            text += "; the rollback is dropped, so request it again if it is still needed";
        }
        Step::act(TableEffect::Write(change::abort(self.ctrl)), code, text)
    }

    pub(crate) fn is_attested_by_hand(&self, seat_id: SeatId) -> bool {
        let attest = self.records.seat(seat_id).attest.as_ref();
        self.records.is_attested(seat_id, self.ctrl.inc)
            && attest.is_some_and(|it| ![THE_CLOUD, ITS_AGENT].contains(&&*it.by))
    }

    /// Writes a fence for a seat whose machine was attested to be gone.
    fn fence_attested(&self, standing: &FenceStatus) -> Option<Step> {
        if mutant::is(Mutant::AttestedUnwritten) {
            return None;
        }
        // An attempt keeps the first fence of a seat, even one that does not count.
        let is_open = |seat_id: &SeatId| {
            self.records.is_attested(*seat_id, self.ctrl.inc)
                && !fence::is_misread(self.ctrl, self.records, *seat_id)
        };
        let seat_id = standing.missing.iter().copied().find(is_open)?;
        let record = self.records.seat(seat_id);
        let machine = record.attest.as_ref()?.instance.clone();
        // An operator's attestation omits the machine's old log, so members that only this log names are not awaited.
        let log = self.uncovered_log(seat_id).cloned().or_else(|| self.log_shown_before(seat_id));
        let log = log.filter(|_| !self.is_attested_by_hand(seat_id));
        let change = change::fence_attested(seat_id, record, self.ctrl, &machine, log);
        Step::act(
            TableEffect::Write(change),
            ReasonCode::Fencing,
            alloc::format!("fences {}: its machine was attested to be gone", self.name(seat_id)),
        )
    }

    /// Whether the attempt can't be committed with the fences that it has.
    pub(crate) fn needs_more_fences(&self, standing: &FenceStatus) -> bool {
        // A log that diverged data has replaced is lost, so it is not waited for.
        let may_appear = !standing.missing.is_empty()
            || standing.unread.iter().any(|id| self.diverged_at(*id).is_none());
        !standing.blocks
            || (standing.may_hide_a_change && may_appear)
            || self.scope_is_open(standing)
    }

    fn scope_is_open(&self, standing: &FenceStatus) -> bool {
        let is_fenced =
            |seat_id: &SeatId| standing.fenced.iter().any(|(fenced, _)| fenced == seat_id);
        self.ctrl.request.as_ref().is_some_and(|request| !request.scope.iter().all(is_fenced))
    }

    /// Waits for more fences, and aborts in time unless the attempt replaces a committed restore. An
    /// attempt that has enough fences may last longer, while it waits for a machine.
    fn wait_for_evidence(&self, standing: &FenceStatus) -> Option<Step> {
        let lasted = self.in_phase();
        let text = alloc::format!(
            "a restore needs more fences: {}",
            self.missing_evidence(standing).join("; ")
        );
        if lasted >= self.time_for_fences(standing) && !self.replaces_a_restore() {
            return self.abort_attempt(ReasonCode::EvidenceMissing, &text);
        }
        Step::wait(ReasonCode::EvidenceMissing, text)
    }

    /// What each unfenced seat lacks, and what an operator can do about it (L3).
    pub(crate) fn missing_evidence(&self, standing: &FenceStatus) -> Vec<String> {
        let lacks = |seat_id: &SeatId| {
            let name = self.name(*seat_id);
            if fence::is_misread(self.ctrl, self.records, *seat_id) {
                return alloc::format!(
                    "{name}: its agent found no voters in the log: upgrade requorum there"
                );
            }
            let ran =
                self.records.seat(*seat_id).ran.as_ref().filter(|ran| ran.inc == self.ctrl.inc);
            match self.vote(*seat_id) {
                Some(vote) if ran.is_some_and(|ran| ran.instance != vote.instance) => {
                    alloc::format!(
                        "{name}: the machine that ran its member is not voting, and another one votes in its \
                         place: bring the old machine back, or if it is permanently gone, run `requorum \
                         attest {name} --because ...`"
                    )
                }
                Some(_) => alloc::format!("{name}: its agent is running but has not fenced it yet"),
                None => self.unreadable_vote(*seat_id).unwrap_or_else(|| {
                    if let Some(why) = self.silence_of(*seat_id) {
                        return alloc::format!("{name}: its agent runs, but can't vote: {why}");
                    }
                    alloc::format!(
                        "{name}: its agent is not voting: bring the machine back, or if it is permanently \
                         gone, run `requorum attest {name} --because ...`"
                    )
                }),
            }
        };
        let shows = |seat_id: &SeatId| {
            let (name, voters) =
                (self.name(*seat_id), self.unfenced_quorum_in(*seat_id, standing)?);
            Some(alloc::format!(
                "{name}: its log shows {voters} voters, and too few of these are fenced: if that data is not \
                 needed, shut the machine down permanently and run `requorum attest {name} --because ...`"
            ))
        };
        let hides = |seat_id: &SeatId| {
            let is_away = self.vote(*seat_id).is_some_and(|vote| vote.health == Health::Unmounted);
            alloc::format!(
                "{}: its log could not be read, and may show that members were changed: {}, or \
                 have all other members fenced",
                self.name(*seat_id),
                if is_away { "mount its volume" } else { "see `requorum explain` there" }
            )
        };
        let is_held_up = standing.may_hide_a_change && self.ctrl.phase == Phase::Fencing;
        let unread = standing.unread.iter().filter(|_| is_held_up).map(hides);
        let missing = standing.missing.iter().filter(|id| !self.stands_by(**id));
        let lacking: Vec<String> = missing.map(lacks).chain(unread).collect();
        if !lacking.is_empty() {
            return lacking;
        }
        standing.fenced.iter().filter_map(|(seat_id, _)| shows(seat_id)).collect()
    }

    /// The fences of this attempt, if every seat has one, and a log still shows a quorum without one.
    pub(crate) fn fences_without_effect(&self) -> Option<FenceStatus> {
        let standing = fence::fence_status(self.ctrl, self.records);
        (self.ctrl.phase == Phase::Fencing && standing.missing.is_empty() && !standing.blocks)
            .then_some(standing)
    }

    /// The size of a configuration in this seat's fenced log that the fences do not block.
    pub(crate) fn unfenced_quorum_in(
        &self,
        seat_id: SeatId,
        standing: &FenceStatus,
    ) -> Option<usize> {
        let log = self.records.seat(seat_id).fence.as_ref()?.log.as_ref()?;
        let is_open = |config: &&Vec<MemberId>| {
            let mut free = standing.unblocked_configs.iter();
            free.any(|free| free.iter().all(|id| config.contains(id)))
        };
        log.configs.iter().find(is_open).map(Vec::len)
    }

    /// The fences block every quorum already. The leader still waits for `timers.gather`, in case another
    /// member has newer data, and for `timers.permanent`, if a silent machine may make a restart enough.
    fn wait_to_gather(&self, standing: &FenceStatus) -> Option<Step> {
        if self.awaits_nobody(standing) {
            return None;
        }
        let blocking = self.waited_for_others(standing);
        let may_recover = self.ctrl.is_guarded()
            && standing.may_recover
            && !standing.recoverable // if recoverable here, the intact members have moved
            && !standing.awaited.is_empty()
            && !mutant::is(Mutant::GatherOnly);
        if may_recover && blocking < self.timers().permanent {
            let names: Vec<String> =
                standing.awaited.iter().map(|seat_id| self.name(*seat_id)).collect();
            let text = alloc::format!(
                "waits for {}: with intact data there, a restart may be enough",
                names.join(", ")
            );
            return Step::wait(ReasonCode::WaitingForMachine, text);
        }
        if !may_recover && !standing.missing.is_empty() && blocking < self.timers().gather {
            return Step::wait(
                ReasonCode::Gathering,
                "enough members are fenced; waits for the others",
            );
        }
        let names: Vec<String> =
            self.only_logs_left(standing).map(|seat_id| self.name(seat_id)).collect();
        if !names.is_empty() && blocking < self.timers().permanent {
            let text = alloc::format!(
                "waits until {} is fenced: no other log shows which members etcd has now",
                names.join(", ")
            );
            return Step::wait(ReasonCode::WaitingForMachine, text);
        }
        None
    }

    /// For how long the fences have blocked. That begins anew for an unfenced member whose agent returns with data,
    /// because its vote may be all that a parked attempt lacks.
    pub(crate) fn waited_for_others(&self, standing: &FenceStatus) -> Span {
        let known = &self.core.known;
        let awaited = standing
            .missing
            .iter()
            .filter(|id| self.votes_with_data(**id) && !self.stands_by(**id));
        let returned =
            awaited.filter_map(|id| known.votes.fresh_since(*id, self.now, self.timers()));
        self.waited_since(known.since.blocking.map(|(_, since)| returned.fold(since, Moment::max)))
    }

    pub(super) fn votes_with_data(&self, seat_id: SeatId) -> bool {
        self.vote(seat_id).is_some_and(|vote| {
            !matches!(vote.health, Health::DataLost | Health::NeverRan | Health::Unmounted)
        })
    }

    /// The seats without a fence whose agents run and have data, if no fenced log can be read. Operators may
    /// have removed members right before the others lost their data, and only such a log shows it. Then a
    /// member that is not fenced may be a quorum of its own.
    pub(crate) fn only_logs_left<'s>(
        &'s self,
        standing: &'s FenceStatus,
    ) -> impl Iterator<Item = SeatId> + 's {
        let has_data = |id: &SeatId| self.is_vote_unread(*id) || self.votes_with_data(*id);
        let unknown = standing.survivors.is_empty() && !mutant::is(Mutant::LastLogUnawaited);
        standing.missing.iter().copied().filter(move |seat_id| unknown && has_data(seat_id))
    }

    /// For how long this agent has seen the present phase, attempt and plan.
    pub(crate) fn in_phase(&self) -> Span {
        self.waited_since(self.core.known.since.phase.map(|(_, since)| since))
    }

    /// The time elapsed since `since`, or since the last pause ended if that is later. No machine fences during a
    /// pause.
    pub(super) fn waited_since(&self, since: Option<Moment>) -> Span {
        let since =
            since.map(|since| self.core.known.since.paused_at.map_or(since, |at| at.max(since)));
        since.map_or(Span(0), |since| self.now.since(since))
    }
}
