//! Takes, renews and releases the leader lease (docs/protocol/records.md#leader-lease), and decides what the leader
//! does in each phase.

use crate::{
    change,
    cluster::SeatId,
    coordinator::{
        cluster_view::{ClusterView, Step},
        policy::{Mode, Threshold},
    },
    limits::{ABORTS_PER_WINDOW, FAILURES_OF_A_LEADER},
    mutant::{self, Mutant},
    observation::ProbeResult,
    pace::AgentPace,
    reason::{Reason, ReasonCode},
    received_votes::QuorumState,
    registry::{Lease, Phase},
    time::{Moment, Span},
    turn::{Lane, TableEffect},
    vote::Health,
};

impl ClusterView<'_> {
    /// Whether the cluster has a quorum, as far as this agent can tell.
    pub(crate) fn verdict(&self) -> QuorumState {
        if self.quorum_is_proven() {
            return QuorumState::QuorumAlive;
        }
        if self.early_attempt_due() == Some(Span(0)) {
            return QuorumState::QuorumLost;
        }
        let (votes, served) = (&self.core.known.votes, self.served());
        votes.quorum_state(self.ctrl, self.records, served, self.now, self.timers())
    }

    /// The moment from which failures count: when this agent first saw the present incarnation open to clients, plus
    /// the time that its members need to start or restart.
    pub(crate) fn served(&self) -> Moment {
        // The members have only just started, and their last votes may be from the restore.
        if let Some(((Phase::Verifying, ..), since)) = self.core.known.since.phase {
            return since;
        }
        let since = self.core.known.since.opened.filter(|(inc, _)| *inc == self.ctrl.inc);
        let to_start = self.timers().confirm.times(self.was_opened_unstarted().into());
        since.map(|(_, at)| at + to_start + self.time_to_leave_quarantine()).unwrap_or_default()
    }

    /// The leader's steps, or those of an agent that may become the leader.
    pub(crate) fn leader_part(&self) -> Option<Step> {
        let Some(owner) = self.owner() else { return self.lost_seat() };
        if self.ctrl.pace != AgentPace::Fast && !mutant::is(Mutant::SlowIsSilent) {
            return self.report_cluster_state(); // a healthy vote may still be to come (S26)
        }
        let known = &self.core.known;
        if let Some(lease) =
            known.watch.to_renew(self.now, self.ctrl, &self.core.me.nonce, self.timers())
        {
            return self.renew_or_release(lease);
        }
        if known.watch.held(self.now, self.ctrl, &self.core.me.nonce, self.timers()).is_some() {
            return self.hand_over().or_else(|| self.lead());
        }
        if !self.needs_leader() {
            return self.report_cluster_state();
        }
        if known.watch.may_take(self.now, self.ctrl, self.timers()) {
            let change = change::acquire(self.ctrl, self.seat_id, owner, self.core.fresh("rvn"));
            return Step::act(
                TableEffect::Write(change),
                ReasonCode::Leading,
                alloc::format!("takes the lease: {}", self.cause()),
            );
        }
        let holder =
            self.ctrl.lease.as_ref().map_or_else(Default::default, |lease| self.name(lease.holder));
        Step::wait(
            ReasonCode::LeaseHeld,
            alloc::format!("{holder} is the leader, so this agent waits"),
        )
    }

    /// What the leader waits for, in a turn whose step is the renewal of its lease.
    pub(crate) fn wait_beside_renewal(&self) -> Option<Step> {
        let (watch, me) = (&self.core.known.watch, &self.core.me.nonce);
        watch.to_renew(self.now, self.ctrl, me, self.timers())?;
        let leads = self.owner().is_some() && self.ctrl.pace == AgentPace::Fast;
        match (leads && self.needs_leader()).then(|| self.lead())?? {
            Step::Wait(why) => Some(Step::Wait(why)),
            Step::Do(_, why) => why.code.needs_operator().then_some(Step::Wait(why)),
        }
    }

    /// The epoch of the lease on record.
    pub(crate) fn epoch(&self) -> u64 {
        self.ctrl.lease.as_ref().map_or(0, |lease| lease.epoch)
    }

    /// Reports that another agent took the seat from this process.
    fn lost_seat(&self) -> Option<Step> {
        let lost = self.core.known.cluster.owned_seat && self.mine.owner.is_some();
        lost.then(|| Step::Wait(Reason::new(ReasonCode::SeatTaken, self.who_owns_seat())))
    }

    /// Releases the lease before its renewal is due, if a seat lacks its voter and only another agent can add it.
    fn hand_over(&self) -> Option<Step> {
        let is_due = self.core.known.watch.unchanged_for(self.now) >= self.timers().hurried_step()
            && self.hurries_replacement()
            && self.is_left_to_others();
        self.renew_or_release(self.ctrl.lease.as_ref().filter(|_| is_due)?)
    }

    fn renew_or_release(&self, lease: &Lease) -> Option<Step> {
        let rvn = self.core.fresh("rvn");
        if self.needs_leader() {
            return Step::act(
                TableEffect::Write(change::renew(self.ctrl, lease, rvn)),
                ReasonCode::Leading,
                "renews the lease",
            );
        }
        let why = match (self.fails_repeatedly(), self.is_left_to_others()) {
            (true, _) => "its own calls keep failing, and another agent may succeed",
            (false, true) => "the remaining work needs an agent whose etcd has a quorum",
            (false, false) => "no work is left for a leader",
        };
        Step::act(
            TableEffect::Write(change::release(self.ctrl, lease, rvn)),
            ReasonCode::AllWell,
            alloc::format!("releases the lease: {why}"),
        )
    }

    /// Whether there is work for a leader that this agent can do.
    fn needs_leader(&self) -> bool {
        let unfinished = self.ctrl.phase != Phase::Idle
            || self.ctrl.op.is_some()
            || (self.ctrl.paused.is_none()
                && (self.wants_fencing() || self.wants_replacement() || self.is_above_threshold()));
        unfinished
            && !self.is_left_to_others()
            && (!self.fails_repeatedly() || self.lease_stays_released())
    }

    /// Whether this agent's work on snapshots or votes keeps failing, for example because its disk is full or
    /// it can't reach the bucket. Then it leaves the lease to others for two lease terms after each failure.
    fn fails_repeatedly(&self) -> bool {
        let pause = self.timers().lease_ttl.times(2);
        // Only a survivor that has gone first can add the others, and that needs no snapshot.
        let is_needed =
            self.is_at_rest() && self.gone_first() == Some(self.seat_id) && self.reaches_quorum();
        [Lane::Data, Lane::Votes]
            .into_iter()
            .filter(|lane| !is_needed || *lane != Lane::Data)
            .any(|lane| self.core.lanes.is_failing(lane, self.now, FAILURES_OF_A_LEADER, pause))
    }

    /// Whether nobody took the lease after its release. Then this agent leads in spite of its failures,
    /// because some of the work needs only the lock table.
    fn lease_stays_released(&self) -> bool {
        let released = self.ctrl.lease.as_ref().is_some_and(|lease| lease.released);
        let patience = self.timers().lease_ttl + self.timers().lease_margin;
        released && self.core.known.watch.unchanged_for(self.now) >= patience
    }

    /// Whether more than 1/N of the members failed, if that is the configured threshold.
    fn is_above_threshold(&self) -> bool {
        self.policy().threshold == Threshold::OneNth && self.failed().len() > 1
    }

    fn failed(&self) -> alloc::collections::BTreeSet<SeatId> {
        let (votes, served) = (&self.core.known.votes, self.served());
        votes.failed(self.ctrl, self.records, served, self.now, self.timers())
    }

    /// Reports the failed members above the threshold, even if there is nothing to do yet.
    fn alarm(&self) -> Option<Step> {
        let names: alloc::vec::Vec<_> =
            self.failed().iter().map(|seat_id| self.name(*seat_id)).collect();
        let text = alloc::format!(
            "{} of {} members have failed, more than 1/N of them: {}",
            names.len(),
            self.ctrl.members.len(),
            names.join(", ")
        );
        self.is_above_threshold().then(|| Step::Wait(Reason::new(ReasonCode::AboveThreshold, text)))
    }

    /// Whether another agent should lead: the remaining work needs etcd's quorum, and this agent's member is cut off
    /// from that quorum or is being removed. This applies to replacements and to the first snapshot.
    fn is_left_to_others(&self) -> bool {
        if self.ctrl.phase == Phase::Genesis {
            // To adopt a running cluster the leader lists its members, which needs an etcd of
            // its own that answers.
            let ran = self.records.seats.iter().any(|(_, record)| record.ran.is_some());
            return ran && !matches!(self.observation.etcd, ProbeResult::Status(_));
        }
        let asks_etcd = matches!(self.ctrl.phase, Phase::Idle | Phase::Open | Phase::Healing);
        let reached =
            self.core.known.etcd.reached.filter(|(id, _)| Some(*id) == self.ctrl.cluster_id);
        // A member that loses the quorum during its replacement will not reach it again.
        let is_replaced = self.ctrl.op.as_ref().is_some_and(|op| op.seat_id == self.seat_id);
        let lately = reached.is_some_and(|(_, at)| self.now.since(at) <= self.timers().lin)
            && (!is_replaced || self.reaches_quorum());
        let fences = self.wants_fencing() && !self.request_cannot_begin();
        let leaves = self.ctrl.leaving() == Some(self.seat_id) || self.is_departing(self.seat_id);
        let has_others = || {
            self.ctrl
                .members
                .iter()
                .any(|it| it.seat_id != self.seat_id && !self.is_unlisted(it.seat_id))
        };
        asks_etcd && !fences && ((leaves && has_others()) || !lately) && self.quorum_is_proven()
    }

    fn cause(&self) -> &'static str {
        match (self.ctrl.phase, &self.ctrl.request) {
            (Phase::Fencing | Phase::Aborted | Phase::Committed | Phase::Restoring, _) => {
                "a restore attempt is unfinished"
            }
            (_, Some(_)) => "an operator requested a restore",
            (_, None) if self.wants_fencing() && self.early_attempt_due() == Some(Span(0)) => {
                "too many members have lost their data, so waiting can't help"
            }
            (_, None) if self.wants_fencing() => "etcd seems to have lost its quorum",
            (Phase::Idle, None) if self.is_above_threshold() => {
                "more than 1/N of the members failed"
            }
            (Phase::Idle, None)
                if self.ctrl.members.iter().any(|it| self.is_departing(it.seat_id)) =>
            {
                "a member is away"
            }
            (Phase::Idle, None) => "a member needs to be replaced",
            (_, None) => "the previous leader left unfinished work",
        }
    }

    /// Whether a quorum seems lost or an operator asked for a restore.
    pub(crate) fn wants_fencing(&self) -> bool {
        let asked = self.ctrl.request.is_some();
        (asked || self.votes_report_lost_quorum()) && self.ctrl.inc > 0
    }

    fn lead(&self) -> Option<Step> {
        match self.ctrl.phase {
            Phase::Genesis => self.end_genesis(),
            Phase::Idle => self
                .begin_fencing()
                .or_else(|| self.replace_members())
                .or_else(|| self.request_waits())
                .or_else(|| self.alarm()),
            Phase::Fencing => self.lead_fencing(),
            Phase::Aborted => self.leave_aborted(),
            Phase::Committed => {
                self.go(Phase::Restoring, ReasonCode::Restoring, "the plan is on record")
            }
            // Once clients write to the restored cluster, either choice loses writes.
            Phase::Restoring | Phase::Starting | Phase::Verifying
                if let Some(why) = self.open_choice() =>
            {
                Some(Step::Wait(why))
            }
            Phase::Restoring => self.lead_restoring(),
            Phase::Starting => self.begin_fencing().or_else(|| self.lead_starting()),
            Phase::Verifying => self.begin_fencing().or_else(|| self.lead_verifying()),
            Phase::Open => self.begin_fencing().or_else(|| self.lead_open()),
            Phase::Healing => self.begin_fencing().or_else(|| self.lead_healing()),
        }
    }

    pub(crate) fn go(&self, to: Phase, code: ReasonCode, why: &str) -> Option<Step> {
        Step::act(
            TableEffect::Write(change::advance(self.ctrl, to)),
            code,
            alloc::format!("enters phase {}: {why}", to.name()),
        )
    }

    /// Begins an attempt, unless an operator paused automation or something must be waited for.
    fn begin_fencing(&self) -> Option<Step> {
        if !self.wants_fencing() {
            return None;
        }
        if let Some(paused) = self.paused() {
            return Some(paused);
        }
        if self.ctrl.phase != Phase::Idle && mutant::is(Mutant::FencingBarred) {
            return None;
        }
        if let Some(step) = self.drift().or_else(|| self.cool_down()) {
            return Some(step);
        }
        if self.request_cannot_begin() {
            return None;
        }
        if let Some(why) = self.why_choice_is_needed() {
            return Some(Step::Wait(why));
        }
        // If a quorum is lost, the attempt begins at once and serves the request as well. An
        // abort then ends both.
        if let Some(step) = self.request_waits().filter(|_| !self.votes_report_lost_quorum()) {
            return Some(step);
        }
        if let Some(step) = self.conflicts_prevent_a_restore().or_else(|| self.rollback_waits()) {
            return Some(step);
        }
        self.begin_attempt(ReasonCode::QuorumLost, self.cause())
    }

    /// The write that begins an attempt.
    pub(crate) fn begin_attempt(&self, code: ReasonCode, cause: &str) -> Option<Step> {
        let text = alloc::format!("begins restore attempt {}: {cause}", self.ctrl.attempt + 1);
        let start = change::start_fencing(self.ctrl);
        let Some((witness, about_half)) = self.name_half() else {
            return Step::act(TableEffect::Write(start), code, text);
        };
        let start = start.with_ctrl(|after| after.witness = Some(witness.into()));
        Step::act(TableEffect::Write(start), code, text + &about_half)
    }

    /// The operator's reason for pausing automation, if it is paused.
    pub(crate) fn pause(&self) -> Option<&str> {
        self.ctrl.paused.as_deref().filter(|_| !mutant::is(Mutant::PausedIgnored))
    }

    /// Waits while automation is paused.
    pub(crate) fn paused(&self) -> Option<Step> {
        let because = self.pause()?;
        let text = alloc::format!(
            "an operator paused automation: {because}; `requorum resume` ends the pause"
        );
        Step::wait(ReasonCode::Paused, text)
    }

    /// Whether the votes alone are enough to begin an attempt.
    fn votes_report_lost_quorum(&self) -> bool {
        self.core.policy.mode != Mode::Off && self.verdict() == QuorumState::QuorumLost
    }

    /// After an abort the next attempt waits for `timers.recover`. Each further abort doubles this backoff, up to a
    /// factor of eight (L8). The backoff counts from when this agent first saw the phase, because agents share no
    /// clock.
    pub(crate) fn cool_down_window(&self) -> Option<(Moment, Span)> {
        let aborts = self.ctrl.aborts;
        let since = self.core.known.since.phase.map(|(_, since)| since)?;
        // The wait lets restarted members form a quorum, which half of them can't. It still spaces out failed failovers.
        let is_new = aborts == 1 || self.core.known.etcd.reached.is_some_and(|(_, at)| at > since);
        if aborts == 0 || self.ctrl.request.is_some() || (is_new && self.is_half_alone()) {
            return None;
        }
        let doublings = aborts.min(ABORTS_PER_WINDOW + 1);
        let window = self.timers().recover.times(1 << (doublings - 1));
        Some((since, window))
    }

    fn cool_down(&self) -> Option<Step> {
        let (aborts, (since, window)) = (self.ctrl.aborts, self.cool_down_window()?);
        if self.now.since(since) >= window {
            return None;
        }
        let text = alloc::format!(
            "restore attempts aborted in a row: {aborts}; the next one waits {} s",
            window.0 / 1000
        );
        Step::wait(ReasonCode::CoolingDown, text)
    }

    /// A requested restore begins only once every agent in its scope votes, this agent can write its own vote
    /// to the bucket, and the snapshot was tested. So no etcd is stopped for a restore that can't succeed.
    pub(crate) fn request_waits(&self) -> Option<Step> {
        let request = self.ctrl.request.as_ref()?;
        if let Some(why) = self.why_choice_is_needed() {
            return Some(Step::Wait(why));
        }
        let mut needed = request.scope.iter().chain(core::iter::once(&self.seat_id));
        let votes_or_is_gone = |seat_id: SeatId| {
            self.vote(seat_id).is_some() || self.records.is_attested(seat_id, self.ctrl.inc)
        };
        if let Some(missing) = needed.find(|seat_id| !votes_or_is_gone(**seat_id)) {
            let text = alloc::format!(
                "the requested restore waits for the agent of {}: start it, or run `requorum abort`",
                self.name(*missing)
            );
            return Step::wait(ReasonCode::Gathering, text);
        }
        if let Some(step) = self.conflicts_prevent_a_restore().or_else(|| self.unconfirmed_move()) {
            return Some(step);
        }
        self.requested_source_waits(self.core.known.since.request?)
    }

    /// A rollback discards data, so its named snapshot must pass the tests even if quorum is lost meanwhile.
    fn rollback_waits(&self) -> Option<Step> {
        self.ctrl.named_source().filter(|_| self.is_rollback())?;
        self.requested_source_waits(self.core.known.since.request?)
    }

    /// Whether a requested restore is the only reason for an attempt and can't begin yet. Other
    /// work goes on meanwhile.
    fn request_cannot_begin(&self) -> bool {
        !self.votes_report_lost_quorum() && matches!(self.request_waits(), Some(Step::Wait(_)))
    }

    fn leave_aborted(&self) -> Option<Step> {
        Step::act(
            TableEffect::Write(change::resume(self.ctrl)),
            ReasonCode::Recoverable,
            "the attempt was aborted; members start again with their data",
        )
    }

    /// Reports the state of the cluster while there is nothing to lead.
    pub(crate) fn report_cluster_state(&self) -> Option<Step> {
        let wanted = || self.wants_fencing() || self.wants_replacement();
        if let Some(because) = self.ctrl.paused.as_ref().filter(|_| wanted()) {
            return Step::wait(
                ReasonCode::Paused,
                alloc::format!(
                    "there is work to do, but an operator paused automation: {because}; `requorum \
                     resume` ends the pause"
                ),
            );
        }
        let counts = "failures are not counted until the agents can exchange votes";
        if let Some(reason) = self.core.known.trouble(Lane::Votes, counts) {
            return Some(Step::Wait(reason));
        }
        let failing: alloc::vec::Vec<_> = self
            .ctrl
            .voters_with_agents()
            .filter(|member| {
                self.vote(member.seat_id).is_none_or(|vote| vote.health != Health::Healthy)
            })
            .map(|member| self.name(member.seat_id))
            .collect();
        let is_missing = |id| self.is_vacant(id) && !self.ctrl.is_member(id);
        if failing.is_empty()
            && let Some(seats) =
                self.about_seats(|id| is_missing(id).then_some("its machine is gone"))
        {
            let text = alloc::format!(
                "redundancy is missing ({seats}): run `requorum join --replaces NAME` on a new node, or \
                 `requorum remove NAME`"
            );
            return Step::wait(ReasonCode::Degraded, text);
        }
        if failing.is_empty() {
            if let Some(seats) =
                self.about_seats(|id| self.ctrl.is_away(id).then_some("it is away"))
            {
                return Step::wait(
                    ReasonCode::Degraded,
                    alloc::format!("redundancy is missing ({seats})"),
                );
            }
            return Step::wait(ReasonCode::AllWell, "all members are healthy")
                .filter(|_| self.report_single_disk().is_none());
        }
        let unreadable = self
            .ctrl
            .voters_with_agents()
            .filter_map(|member| self.unreadable_vote(member.seat_id));
        let unreadable: alloc::vec::Vec<_> = unreadable.collect();
        if !unreadable.is_empty() {
            return Step::wait(ReasonCode::RecordUnreadable, unreadable.join("; "));
        }
        match self.verdict() {
            QuorumState::QuorumAlive => {
                let text = alloc::format!("etcd has a quorum; not healthy: {}", failing.join(", "));
                Step::wait(ReasonCode::Degraded, text)
            }
            QuorumState::Pending | QuorumState::QuorumLost => {
                let text = alloc::format!(
                    "no member reports a quorum, and its loss is not confirmed yet; unhealthy or silent: {}",
                    failing.join(", ")
                );
                Step::wait(ReasonCode::EvidenceMissing, text)
            }
        }
    }
}
