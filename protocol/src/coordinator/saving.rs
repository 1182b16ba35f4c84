//! Saves snapshots: regularly, for an operator, and at once if etcd seems to have lost its quorum
//! (docs/protocol/snapshots.md#saving-snapshots).
//!
//! In: the record `save`, the votes, and the state of this machine's member. Out: a claim to
//! save next, or a save.
//!
//! While etcd has a quorum, one agent, the saver, takes all regular snapshots. The files of two members have hardly a
//! block in common, so each change of saver begins a new chain of incremental snapshots. The record `save` is not a
//! lock: two members may save during a change, which only costs an extra file, because keys are immutable.

use crate::{
    change,
    cluster::SeatId,
    coordinator::cluster_view::{ClusterView, Step},
    limits::{SAVE_PERIOD_MAX, SAVE_SHARE, SAVE_TIME_PER_GB, TURNS_MISSED},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    pace::AgentPace,
    reason::ReasonCode,
    registry::{Phase, Saver, adoption},
    snapshot_checks,
    time::{Moment, Span},
    turn::{DataEffect, Effect, Lane, SaveRequest, TableEffect},
    vote::Health,
};
use alloc::{boxed::Box, string::String, vec::Vec};

const REGULAR: &str = "saves the next regular snapshot";

impl ClusterView<'_> {
    /// The steps of a member that may save.
    pub(crate) fn saver_part(&self) -> Option<Step> {
        self.owner()?;
        self.answer().filter(|status| !status.learner)?;
        if self.core.known.saves.requested {
            let why = "saves a snapshot, because an operator asked for one";
            let save =
                || Step::act(self.save(SnapshotTrigger::Hand, None), ReasonCode::Saving, why);
            return self.renew_content().or_else(save);
        }
        if self.diverged_at(self.seat_id).is_some() {
            return None; // until the records accept a last survivor, its snapshot would look like later writes
        }
        if self.quorum_is_proven() {
            return self.regular_save();
        }
        if let Some(step) = self.salvage_early() {
            return Some(step);
        }
        let is_saved = self.holds_nothing_new() || self.is_salvaged_early();
        let suspects = self.ctrl.phase == Phase::Idle
            && self.is_failing_long()
            && !is_saved
            && !self.skips_saves();
        let why = "saves a snapshot of this member, because etcd seems to have lost its quorum";
        suspects
            .then(|| {
                Step::act(self.save(SnapshotTrigger::Suspicion, None), ReasonCode::Saving, why)
            })
            .flatten()
    }

    /// A save of the present incarnation. Only regular saves are incremental; all others are full snapshots.
    pub(crate) fn save(&self, reason: SnapshotTrigger, chain: Option<String>) -> Effect {
        let known = &self.core.known;
        let due = |last: Option<Moment>, period| {
            last.is_none_or(|last: Moment| self.now.since(last) >= period)
        };
        let regular = matches!(reason, SnapshotTrigger::Timer | SnapshotTrigger::Hand);
        let by_clock =
            reason == SnapshotTrigger::Timer && due(known.saves.exported, self.timers().export);
        // Only a new comparison of the members can clear `Doubt::Differs`.
        let differs = matches!(self.latest_doubt(), Some((_, Doubt::Differs)));
        let asks = regular && (differs || due(known.saves.peers_asked, self.timers().peer_check));
        Effect::Data(DataEffect::Save(Box::new(SaveRequest {
            reason,
            inc: self.ctrl.inc,
            chain,
            export: self.core.policy.exports && (by_clock || reason == SnapshotTrigger::Hand),
            keeps_foreign_file: self.ctrl.began_empty(),
            peers: asks.then(|| self.ctrl.peers_of(self.seat_id)),
            pointers: self.others_manifests(),
            source_keys: self.ctrl.source.as_ref().and_then(|source| source.live_keys),
            source_manifest: self.ctrl.source.as_ref().and_then(snapshot_checks::source_manifest),
            adopted: self.ctrl.adopted.clone(),
        })))
    }

    /// Whether a regular save would store new writes, or bring the last ones to `snapshot.db`.
    fn has_work_for_save(&self) -> bool {
        let saves = &self.core.known.saves;
        let lags = self.policy().exports && !saves.is_exported;
        let since = saves.exported.or_else(|| Some(saves.last.as_ref()?.0));
        let is_due = since.is_some_and(|since| self.now.since(since) >= self.timers().export);
        !self.holds_nothing_new() || (lags && is_due)
    }

    fn save_regularly(&self, saver: &Saver, why: &'static str) -> Option<Step> {
        let effect = self.save(SnapshotTrigger::Timer, Some(self.chain_name(&saver.chain)));
        Step::act(effect, ReasonCode::Saving, why)
    }

    fn others_manifests(&self) -> Vec<String> {
        let others = self.ctrl.seats.iter().filter(|seat| seat.id != self.seat_id);
        others.filter_map(|seat| self.core.known.votes.last(seat.id)?.manifest.clone()).collect()
    }

    /// Whether this member has had no quorum for half of `timers.confirm`. The snapshot should be ready when
    /// that time is over.
    fn is_failing_long(&self) -> bool {
        let since = self.core.known.votes.failing_since(self.seat_id, self.now, self.timers());
        since.is_some_and(|since| self.now.since(since) >= self.timers().confirm.half())
    }

    /// The last snapshot of this agent. One whose last entries may never have been committed does not count,
    /// because the cluster may have gone on without them.
    pub(crate) fn last_saved(&self) -> Option<&(Moment, Manifest)> {
        let saved = self.core.known.saves.last.as_ref();
        saved.filter(|(_, manifest)| manifest.doubt != Some(Doubt::Uncommitted))
    }

    pub(crate) fn holds_nothing_new(&self) -> bool {
        let applied = self.answer().map_or(0, |status| status.applied);
        let saved = self.last_saved();
        saved.is_some_and(|(_, saved)| saved.inc == self.ctrl.inc && saved.applied >= applied)
    }

    /// The regular saves: saves if this process has claimed the next one, otherwise claims it if it may.
    fn regular_save(&self) -> Option<Step> {
        let at_rest = self.is_at_rest();
        let off = self.timers().snapshot.0 == 0 || self.records.save_unreadable;
        if off || !at_rest || !self.reaches_quorum() {
            return None;
        }
        if let Some((saver, _)) = self.own_claim().filter(|_| self.is_repairing()) {
            let why = "saves a new full snapshot, because a check of the last one failed";
            return self.renew_content().or_else(|| self.save_regularly(saver, why));
        }
        if self.is_slow() {
            return self.slow_save();
        }
        match self.unused_claim() {
            Some(saver) if self.has_work_for_save() => self.save_regularly(saver, REGULAR),
            Some(_) | None if self.own_save_hangs() => None,
            Some(_) | None => self.claim_next_save(),
        }
    }

    /// Whether a save has outlasted its claim. A renewal would delay the other agents' takeover.
    fn own_save_hangs(&self) -> bool {
        matches!(self.core.lanes.running(Lane::Data), Some(Effect::Data(DataEffect::Save(_))))
            && self
                .own_claim()
                .is_some_and(|(saver, at)| self.now.since(at) >= self.time_for_claim(saver))
    }

    /// The time for all saves of one claim at the slow pace, with a period to spare.
    fn time_for_claim(&self, saver: &Saver) -> Span {
        self.time_for_save(saver).times(self.saves_per_claim() + 1)
    }

    /// The regular saves at the slow pace. Nobody takes them over, and the claim is renewed only after writes.
    fn slow_save(&self) -> Option<Step> {
        let (known, period) = (&self.core.known, self.save_period());
        // Do not renew the claim during a save, so that other agents notice if the save hangs.
        let (saver, claimed) =
            self.own_claim().filter(|_| self.core.lanes.running(Lane::Data).is_none())?;
        if known.pace.written_since.is_some()
            && self.now.since(claimed) >= self.claim_period(saver).times(self.saves_per_claim())
        {
            return self.claim_next_save();
        }
        let is_due = known
            .saves
            .last
            .as_ref()
            .is_none_or(|(ended, _)| self.now.since(*ended) + known.saves.took >= period);
        (is_due && self.has_work_for_save()).then(|| self.save_regularly(saver, REGULAR))?
    }

    /// Whether the regular saves need the fast pace, at which another agent or process may take them over.
    pub(crate) fn saver_is_late(&self) -> bool {
        if self.timers().snapshot.0 == 0 || self.records.save_unreadable {
            return false;
        }
        let Some(saver) = &self.records.save else { return true };
        let patience = self.time_for_claim(saver) + self.timers().slow_poll;
        let written = self.core.known.pace.written_since;
        (saver.member == self.seat_id && self.own_claim().is_none())
            || written.is_some_and(|since| self.now.since(since) > patience)
    }

    /// The claim on record if it is this process's, and when it was written. A renewal may not have been read yet.
    pub(crate) fn own_claim(&self) -> Option<(&Saver, Moment)> {
        let known = &self.core.known;
        let (rvn, claimed) = known.saves.claimed.as_ref()?;
        let saver = self
            .records
            .save
            .as_ref()
            .filter(|saver| saver.rvn == *rvn || known.table.must_read)?;
        Some((saver, *claimed))
    }

    /// Whether clients are served and nothing is being restored.
    pub(crate) fn is_at_rest(&self) -> bool {
        matches!(self.ctrl.phase, Phase::Idle | Phase::Healing) && self.ctrl.opened
    }

    /// Reports that the latest snapshot is doubtful, so no restore would choose it automatically. Every agent learns
    /// that from the saver's vote.
    pub(crate) fn report_doubtful_snapshot(&self) -> Option<Step> {
        let (key, doubt) = self.open_doubt().filter(|_| self.is_at_rest())?;
        let text = alloc::format!(
            "the latest snapshot is doubtful ({}), so no restore chooses it automatically: if its data is \
             correct, run `requorum snapshot adopt {key} --force {} --because TEXT`",
            doubt.name(),
            doubt.name()
        );
        Step::wait(ReasonCode::DoubtfulSnapshot, text)
    }

    /// [`Self::latest_doubt`], if a restore would ask an operator about it. A snapshot of a stopped member's possibly
    /// uncommitted entries needs none.
    pub(crate) fn open_doubt(&self) -> Option<(String, Doubt)> {
        self.latest_doubt().filter(|(key, doubt)| {
            *doubt != Doubt::Uncommitted && !adoption::includes_key(&self.ctrl.adopted, key)
        })
    }

    /// The manifest key and the doubt of the latest snapshot, if it is doubtful. Both are from the vote of the member
    /// that saves, or else from this agent's own snapshot.
    pub(crate) fn latest_doubt(&self) -> Option<(String, Doubt)> {
        let saver = self.records.save.as_ref().map(|saver| saver.member);
        let vote = saver.filter(|saver| *saver != self.seat_id);
        let vote = vote.and_then(|saver| self.core.known.votes.last(saver));
        let voted = vote.filter(|vote| vote.inc == self.ctrl.inc);
        let voted = voted.and_then(|vote| Some((vote.manifest.as_ref()?, vote.doubt)));
        if let Some((key, doubt)) = voted {
            return Some((key.clone(), doubt?));
        }
        let saved = self.core.known.saves.last.as_ref().map(|(_, manifest)| manifest);
        match saved.filter(|manifest| manifest.inc == self.ctrl.inc) {
            Some(mine) => Some((mine.key(), mine.doubt?)),
            None => self.inherited_doubt(),
        }
    }

    /// The doubt in this seat's last vote, while it is the saver. It must outlast a restart of the agent, because no
    /// new snapshot is saved during an outage.
    pub(crate) fn inherited_doubt(&self) -> Option<(String, Doubt)> {
        self.records.save.as_ref().filter(|saver| saver.member == self.seat_id)?;
        let vote = self.core.known.votes.last(self.seat_id).filter(|it| it.inc == self.ctrl.inc)?;
        vote.manifest.clone().zip(vote.doubt)
    }

    /// This process's claim, if it has saved no snapshot since writing the claim.
    fn unused_claim(&self) -> Option<&Saver> {
        let (rvn, claimed) = self.core.known.saves.claimed.as_ref()?;
        let saver = self.records.save.as_ref().filter(|saver| saver.rvn == *rvn)?;
        let saved = self.core.known.saves.last.as_ref();
        let used = saved.is_some_and(|(at, saved)| saved.inc == self.ctrl.inc && *at >= *claimed);
        (!used).then_some(saver)
    }

    fn claim_next_save(&self) -> Option<Step> {
        let claimed = self.core.known.saves.claimed.as_ref();
        let before = self.records.save.as_ref();
        let mine = |saver: &Saver| claimed.filter(|(rvn, _)| *rvn == saver.rvn);
        let (chain, passed) = match before.and_then(|saver| Some((saver, mine(saver)?))) {
            Some((saver, (_, at))) if self.now.since(*at) < self.claim_period(saver) => {
                return None;
            }
            Some((saver, _)) => (saver.chain.clone(), Vec::new()), // it saved, or there is nothing new
            None => {
                let passed = self.passed_if_taken_over(before)?;
                (self.core.fresh("chain"), passed)
            }
        };
        let (rvn, period) = (self.core.fresh("turn"), self.save_period());
        let next = Saver { member: self.seat_id, rvn, chain, period, passed };
        let text = if period > self.timers().snapshot {
            alloc::format!(
                "claims the next save; saves are slow, so one is made only every {} s",
                period.0 / 1000
            )
        } else {
            "claims the next save".into()
        };
        Step::act(TableEffect::Write(change::save_turn(before, next)), ReasonCode::Saving, text)
    }

    /// The time between two regular saves, which is longer if a save takes long.
    fn save_period(&self) -> Span {
        let share = self.core.known.saves.took.times(SAVE_SHARE).min(SAVE_PERIOD_MAX);
        self.timers().snapshot.max(share)
    }

    /// The time until this process renews its claim. The others learn of a longer period only from the renewal.
    fn claim_period(&self, own: &Saver) -> Span {
        self.save_period().min(own.period)
    }

    /// The period by which `saver` is judged. Its claim only reflects its last save, and the next may be a full one.
    fn time_for_save(&self, saver: &Saver) -> Span {
        let gigabytes = self.answer().map_or(0, |status| status.size) / 1_000_000_000;
        self.save_period().max(saver.period).max(SAVE_TIME_PER_GB.times(gigabytes))
    }

    /// The members to skip if this agent becomes the saver now; `None` if it must not. It takes over from an earlier
    /// process of its own seat after one period without a save, so that a crash loop does not begin a chain on each
    /// restart. It does so only once, because the save may be what crashes the agent. It takes over from another member
    /// after one period if that member is unhealthy, otherwise after several.
    fn passed_if_taken_over(&self, before: Option<&Saver>) -> Option<Vec<SeatId>> {
        if self.ctrl.pace != AgentPace::Fast {
            return None;
        }
        let Some(saver) = before else {
            return (self.next_saver(&[]) == Some(self.seat_id)).then(Vec::new);
        };
        let still = self.core.known.since.saver.as_ref().map(|(_, since)| self.now.since(*since));
        let still = still.unwrap_or(Span(0));
        let rested = still >= self.timers().snapshot;
        let twice = saver.passed.contains(&saver.member);
        let mut passed = saver.passed.clone();
        passed.extend(Some(saver.member).filter(|_| !twice));
        if saver.member == self.seat_id && !twice {
            return rested.then_some(passed);
        }
        let unwell = saver.member != self.seat_id && !self.votes_healthy(saver.member);
        let stuck = still >= self.time_for_save(saver).times(TURNS_MISSED);
        // The first save of a process is a full one, and may well take longer than a period.
        let process = self.records.seat(saver.member).owner.as_ref().map(|it| &it.nonce);
        let has_ended =
            saver.member == self.seat_id || process != self.core.known.since.saver_process.as_ref();
        let due = stuck || (rested && (unwell || (twice && has_ended)));
        let (next, passed) = self.next_after(saver, passed).filter(|_| due)?;
        (next == self.seat_id).then_some(passed)
    }

    /// The next saver after one that failed to save, and the members to skip from then on. If all healthy members have
    /// had their turn, each gets another, because the cause may have been the bucket.
    fn next_after(&self, saver: &Saver, passed: Vec<SeatId>) -> Option<(SeatId, Vec<SeatId>)> {
        let sitting = [passed, alloc::vec![saver.member], Vec::new()];
        let mut next = sitting.into_iter().filter_map(|out| Some((self.next_saver(&out)?, out)));
        next.next()
    }

    /// The lowest seat with a healthy member that is not in `sits_out`. etcd's leader comes last, because it has the
    /// most work.
    fn next_saver(&self, sits_out: &[SeatId]) -> Option<SeatId> {
        let leader = self.answer().and_then(|status| status.leader);
        let well = self.ctrl.members.iter().filter(|member| {
            let well = member.seat_id == self.seat_id || self.votes_healthy(member.seat_id);
            well && !sits_out.contains(&member.seat_id)
        });
        let next = well.min_by_key(|member| (Some(member.id) == leader, member.seat_id));
        next.map(|member| member.seat_id)
    }

    pub(crate) fn votes_healthy(&self, seat_id: SeatId) -> bool {
        self.vote(seat_id)
            .is_some_and(|vote| vote.inc == self.ctrl.inc && vote.health == Health::Healthy)
    }

    /// Whether this is the lowest seat with a healthy member. Its agent performs the cluster-wide tasks.
    pub(crate) fn is_first_healthy(&self) -> bool {
        let mut seats = self.ctrl.members.iter().map(|member| member.seat_id);
        seats.find(|seat_id| self.votes_healthy(*seat_id)) == Some(self.seat_id)
    }
}
