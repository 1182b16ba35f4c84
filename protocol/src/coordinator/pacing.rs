//! Sets how often this agent polls the stores, and records the cluster's pace (docs/protocol/timing.md#pace).
//!
//! In: the latest view, however old. Out: the periods of the regular reads, and writes of the pace. An agent polls
//! slowly only while the recorded pace is slow and it sees no problem itself. So it speeds up at the first sign of
//! trouble, even before it can wake the other agents.

use crate::{
    change,
    cluster::{Seat, SeatId},
    coordinator::{
        cluster_view::{ClusterView, Step},
        policy::Mode,
        state::Coordinator,
    },
    limits::SAVES_PER_CLAIM,
    pace::AgentPace,
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Phase},
    time::{Moment, Span},
    turn::{EtcdEffect, TableEffect},
    vote::Vote,
};

/// The longest time between two pings at the slow pace. The repair of a member waits until the other agents have noticed it.
const PING_PERIOD: Span = Span::seconds(5);

/// How often the regular reads are made.
#[derive(Clone, Copy)]
pub(crate) struct Periods {
    pub(crate) observe: Span,
    pub(crate) read: Span,
    pub(crate) vote: Span,
    pub(crate) discover: Span,
    pub(crate) early: Option<EarlyExchange>,
}

/// An exchange of votes that is due before the next regular one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EarlyExchange {
    Read,
    Vote,
}

impl Coordinator {
    /// Records whether anything requires the fast pace, and returns the polling periods for this turn.
    pub(crate) fn set_pace(&mut self, now: Moment) -> Periods {
        let timers = self.policy.timers;
        let view = self.last_view(now).ok();
        let hurries = view.as_ref().is_some_and(ClusterView::hurries);
        let compares = hurries && view.as_ref().is_some_and(|view| view.check_at().is_some());
        let is_awaited = view.as_ref().is_some_and(ClusterView::hurries_own_member);
        let early = view.as_ref().and_then(ClusterView::early_exchange);
        let hurries = hurries || view.as_ref().is_some_and(ClusterView::hurries_replacement);
        let vote = view.as_ref().map_or(timers.vote, |view| match view.hurries_votes() {
            true => timers.hurried_vote(),
            false => view.hurried(timers.vote),
        });
        match view.map_or(Some("it has just started, or could not use the records"), |view| {
            view.disturbance()
        }) {
            Some(why) => self.known.pace.disturb(why),
            None => _ = self.known.pace.calm_since.get_or_insert(now),
        }
        let poll = |hurries: bool| if hurries { timers.hurry } else { timers.poll };
        let (observe, discover) = (poll(compares || is_awaited), timers.reconcile);
        match self.slow_poll(now) {
            Some(read) => Periods {
                observe,
                read,
                vote: self.slow_vote_period(),
                discover: timers.slow_reread(),
                early,
            },
            None => Periods { observe, read: poll(hurries), vote, discover, early },
        }
    }

    /// Whether nothing has required the fast pace for `timers.calm`.
    pub(crate) fn is_calm(&self, now: Moment) -> bool {
        self.known.pace.calm_since.is_some_and(|since| now.since(since) >= self.policy.timers.calm)
    }

    /// How often this agent reads the lock table, if it is at the slow pace.
    pub(crate) fn slow_poll(&self, now: Moment) -> Option<Span> {
        let AgentPace::Slow(poll) = self.known.pace.recorded.0 else { return None };
        self.is_calm(now).then_some(poll)
    }

    /// The period of the vote exchange at the slow pace. It stays short until every vote has `calm` set, because such a
    /// vote may arrive after this agent's last read. An unchanged vote is reread when it becomes overdue, so that
    /// simultaneous writes by two agents cause no wake-up.
    fn slow_vote_period(&self) -> Span {
        let (known, timers) = (&self.known, &self.policy.timers);
        let asked = known.asked.votes.unwrap_or_default();
        let period = |seat: &Seat| match known.votes.calm(seat.id) {
            None => Some(timers.vote),
            Some((_, read)) => {
                Some((read + timers.slow_vote_late()).since(asked)).filter(|left| left.0 > 0)
            }
        };
        let ctrl = known.table.records.iter().flat_map(|(_, records)| &records.ctrl);
        ctrl.flat_map(|ctrl| &ctrl.seats).filter_map(period).fold(timers.slow_vote, Span::min)
    }

    /// Why a command that depends on missing votes must be retried: the agents are not at the fast pace yet.
    pub(crate) fn await_fast_pace(&self, ctrl: &ClusterRecord) -> Option<Reason> {
        let timers = &self.policy.timers;
        let seconds = (ctrl.pace.time_to_wake(timers) + timers.vote.times(2)).0.div_ceil(1000);
        let text = || {
            alloc::format!(
                "the agents were at the slow pace, so a missing vote is not yet conclusive: run this again in \
                 {seconds} s"
            )
        };
        (ctrl.pace != AgentPace::Fast).then(|| Reason::new(ReasonCode::Pace, text()))
    }

    /// The code for a seat that is not silent yet: `Pace` if a wake-up ended too recently to detect silence.
    pub(crate) fn not_silent(&self, now: Moment, otherwise: ReasonCode) -> ReasonCode {
        let timers = &self.policy.timers;
        let is_early = |at: Moment| now.since(at) < timers.lin + timers.vote.times(2);
        if self.known.pace.woken.is_some_and(is_early) { ReasonCode::Pace } else { otherwise }
    }

    fn wake(&self, now: Moment, ctrl: &ClusterRecord) -> Option<Step> {
        if ctrl.pace == AgentPace::Fast || self.slow_poll(now).is_some() {
            return None;
        }
        let (known, timers) = (&self.known, &self.policy.timers);
        let is_awake = |seat: &Seat| {
            known.votes.fresh(seat.id, now, timers).is_some_and(|vote| vote.calm.is_none())
        };
        let next = ctrl.pace.towards_fast(known.pace.stood(now), timers);
        let next = next.or_else(|| ctrl.seats.iter().all(is_awake).then_some(AgentPace::Fast))?;
        let text = match known.pace.disturbance.filter(|_| ctrl.pace.is_slow()) {
            Some(why) => alloc::format!("wakes the other agents: {why}"),
            None => "records that all running agents are at the fast pace".into(),
        };
        Step::act(TableEffect::Write(change::pace(ctrl, next)), ReasonCode::Pace, text)
    }
}

impl ClusterView<'_> {
    /// This agent's pacing step: wake the other agents, switch to the slow pace, or ping the other members.
    pub(crate) fn pace_part(&self) -> Option<Step> {
        self.core.wake(self.now, self.ctrl).or_else(|| self.slow_down()).or_else(|| self.ping())
    }

    /// An agent without a seat wakes the others only for an operator's command, or to join as a new pod.
    pub(crate) fn wake_for_join(&self) -> Option<Step> {
        let is_recent = |at| self.now.since(at) < self.policy().timers.calm;
        let is_wanted =
            self.core.known.pace.commanded.is_some_and(is_recent) || self.is_added_replica();
        is_wanted.then(|| self.core.wake(self.now, self.ctrl))?
    }

    /// Whether this agent is at the slow pace.
    pub(crate) fn is_slow(&self) -> bool {
        self.core.slow_poll(self.now).is_some()
    }

    /// Whether regular writes to the lock table are made rarely, because they would be most of the cost.
    pub(crate) fn spares_writes(&self) -> bool {
        self.is_slow() && self.records.is_one_object
    }

    /// For how many saves a claim lasts at the slow pace.
    pub(crate) const fn saves_per_claim(&self) -> u64 {
        if self.records.is_one_object { SAVES_PER_CLAIM } else { 1 }
    }

    /// Records the slow pace once every agent votes `calm`.
    fn slow_down(&self) -> Option<Step> {
        if self.ctrl.pace != AgentPace::Fast
            || !self.core.is_calm(self.now)
            || !self.is_first_healthy()
        {
            return None;
        }
        let calm = |seat_id: SeatId| {
            let owner = self.records.seat(seat_id).owner.as_ref()?;
            self.vote(seat_id).filter(|vote| vote.nonce == owner.nonce)?.calm
        };
        let poll = self.ctrl.seats.iter().map(|seat| calm(seat.id)).min()??;
        let poll = poll.min(self.timers().longest_slow_poll()).max(self.timers().poll);
        let change = change::pace(self.ctrl, AgentPace::Slow(poll));
        Step::act(
            TableEffect::Write(change),
            ReasonCode::Pace,
            "the cluster is healthy, so the agents switch to the slow pace",
        )
    }

    /// Pings the other members, which needs no request to the stores. Their votes would show a dead machine only after
    /// minutes.
    fn ping(&self) -> Option<Step> {
        let poll = self.core.slow_poll(self.now)?.min(PING_PERIOD);
        let is_due = self.core.known.pace.pinged.is_none_or(|(at, _)| self.now.since(at) >= poll);
        is_due.then(|| {
            Step::act(
                EtcdEffect::Ping(self.ctrl.peers_of(self.seat_id)),
                ReasonCode::AllWell,
                "checks whether the other members respond",
            )
        })?
    }

    /// Why this agent must not be slow now.
    fn disturbance(&self) -> Option<&'static str> {
        let ctrl = self.ctrl;
        // The loss of a restore is measured by the revisions in the votes.
        let is_allowed =
            self.policy().slows && self.policy().max_loss.is_none() && !self.policy().observes;
        let is_busy = || {
            ctrl.phase != Phase::Idle
                || matches!(ctrl.pace, AgentPace::Waking(_))
                || ctrl.op.is_some()
                || self.witness().is_some_and(|it| !it.away.is_empty())
                || ctrl.request.is_some()
                || ctrl.drift.is_some()
                || self.draft().is_some()
        };
        Some(if !is_allowed {
            "its settings keep it at the fast pace"
        } else if self.owner().is_none() {
            "it has just started"
        } else if !self.reaches_quorum() {
            "its member has no quorum"
        } else if self.answer().is_some_and(|status| !status.alarms.is_empty()) {
            "etcd has an alarm"
        } else if is_busy() {
            "the cluster record shows pending work"
        } else if self.has_missed_a_read() {
            "it has missed a read"
        } else if !ctrl
            .seats
            .iter()
            .all(|seat| ctrl.is_member(seat.id) && self.votes_healthy(seat.id))
        {
            "a member is not healthy, or its vote is late"
        } else if self.saver_is_late() {
            "the agent that saves snapshots is late"
        } else if self.is_repairing() {
            "it replaces a damaged snapshot"
        } else if self.is_slow() && self.has_news() {
            "it has something to report"
        } else {
            return None;
        })
    }

    fn has_missed_a_read(&self) -> bool {
        let (known, gap) = (&self.core.known, self.timers().gap);
        let longest = self.core.slow_poll(self.now).map_or(gap, |poll| poll + gap);
        known.table.records.as_ref().is_none_or(|(asked, _)| self.now.since(*asked) > longest)
            || self.now.since(self.observed_at) > gap
            || self.core.outdated(self.ctrl).is_some()
    }

    /// Whether this agent's next vote would differ from the last in more than the revision and the newest snapshot.
    fn has_news(&self) -> bool {
        let (Some(sent), Some(next)) = (&self.core.known.pace.sent, self.my_vote()) else {
            return true;
        };
        let (seq, revision, manifest) = (sent.seq, sent.revision, sent.manifest.clone());
        **sent != Vote { seq, revision, manifest, ..next }
    }

    /// Whether a restore is about to begin or under way. An attempt that waits for long, or for an operator, is not
    /// worth five reads a second.
    fn hurries(&self) -> bool {
        let timers = self.timers();
        if self.policy().observes || self.ctrl.parked.is_some() || self.ctrl.paused.is_some() {
            return false;
        }
        match self.ctrl.phase {
            Phase::Genesis | Phase::Aborted => false,
            Phase::Idle | Phase::Open | Phase::Healing => {
                let is_recent = |since| self.now.since(since) < timers.confirm + timers.fence;
                self.policy().mode != Mode::Off && self.first_sign().is_some_and(is_recent)
            }
            Phase::Fencing
            | Phase::Committed
            | Phase::Restoring
            | Phase::Starting
            | Phase::Verifying => self.in_phase() < timers.fence,
        }
    }
}
