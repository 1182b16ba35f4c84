//! Tells operators what state the cluster is in, what the agents do next, and when.
//!
//! In: the latest view. Out: an [`Outlook`], which `requorum status` puts into words. No decision depends on it.
//!
//! An outlook names a lost quorum as soon as no member that reports has one. The agents act much later, and only on
//! failures that votes prove (`received_votes.rs`).

use crate::{
    cluster::{Member, SeatId, blocking, quorum},
    coordinator::{
        cluster_view::ClusterView, known::lanes::BACKOFF_DOUBLINGS, policy::Mode,
        state::Coordinator,
    },
    fence,
    observation::ProbeResult,
    reason::{Reason, ReasonCode},
    received_votes::QuorumState,
    registry::{Phase, Stage},
    time::{Moment, Span},
    turn::Lane,
    vote::{Health, Vote},
};
use alloc::{string::String, vec::Vec};

/// The state of the cluster, and what the agents do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outlook {
    /// The state of the cluster.
    pub state: ClusterState,
    /// Whether a member has been without a quorum for `timers.confirm`, and no vote proves one.
    pub is_lost_long: bool,
    /// The state of each seat's member, in the order of the seats.
    pub members: Vec<MemberState>,
    /// Whether this node's etcd gave no answer at all when it was last asked.
    pub is_mute: bool,
    /// What the agents do next.
    pub next: NextStep,
    /// The time until the next step, if a timer triggers it.
    pub due: Option<Span>,
}

/// The state of the cluster in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterState {
    /// It is being founded or adopted.
    Founding,
    /// All members serve clients.
    Healthy,
    /// There is a quorum, and not all members are part of it.
    Degraded,
    /// There is no quorum because operators stopped members.
    Stopped,
    /// A member reports a failure, and none reports a quorum.
    QuorumLost,
    /// A restore is under way, and clients are not let in yet.
    Restoring,
    /// No member reports a quorum or a failure, or the votes can't be read.
    Unknown,
}

/// The state of a member in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// It is part of a quorum.
    Healthy,
    /// It runs, and reaches no quorum.
    NoQuorum,
    /// It is known not to run: its agent says so, or its machine was attested to be gone.
    Dead,
    /// Its agent does not vote. Its etcd may still run.
    Unreachable,
    /// An operator stopped it.
    Stopped,
    /// It may not start while the attempt is open.
    Fenced,
    /// It is a new member that receives its data.
    Learning,
    /// Its node restores the snapshot, or it does not serve clients yet.
    Restoring,
    /// Its agent can't tell, or the votes were not read for long enough.
    Unknown,
}

/// What the agents do next. Members are identified by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Nothing, unless a member changes.
    Nothing,
    /// Found or adopt the cluster.
    Found,
    /// Start these members, whose data is there.
    Start(Vec<String>),
    /// Stop and start all members: they reach no quorum, and enough of them have their data.
    Restart,
    /// Replace this member.
    Replace(String),
    /// Go on with the replacement of this member.
    ContinueReplacement(String),
    /// Begin an attempt to restore the cluster.
    BeginRestore {
        /// The quorum size.
        quorum: usize,
        /// The attempt will wait for an approval.
        asks: bool,
    },
    /// Begin the restore that an operator asked for.
    BeginRequested,
    /// Wait until these members are fenced. If a time is due, abort the attempt then.
    AwaitFences(Vec<String>),
    /// Restore without these members, unless they come back.
    AwaitLate(Vec<String>),
    /// Choose the snapshot and commit the restore.
    Commit,
    /// Carry out the plan, and let clients in.
    FinishRestore,
    /// Nothing, until the pause ends.
    AwaitResume,
    /// Nothing, until an operator runs `requorum restore`, or `requorum replace` for this member.
    AwaitRequest(Option<String>),
    /// Nothing, until an operator does what the leader's reason says.
    AwaitOperator,
    /// The next step is unknown, for this reason.
    Unknown(Reason),
}

/// A step, and the time until it is due.
type Next = (NextStep, Option<Span>);

impl Coordinator {
    /// The outlook, or the reason why the records are not known.
    pub fn outlook(&self, now: Moment) -> Result<Outlook, Reason> {
        let view = self.last_view(now)?;
        let seats = view.ctrl.seats.iter();
        let is_mute = view.observation.etcd == ProbeResult::NoAnswer;
        if let Some(why) = view.why_unknown() {
            let members = seats.map(|_| MemberState::Unknown).collect();
            let (state, next) = (ClusterState::Unknown, NextStep::Unknown(why));
            return Ok(Outlook { state, is_lost_long: false, members, is_mute, next, due: None });
        }
        let (state, (next, due)) = (view.cluster_state(), view.next());
        let is_long = |since: Moment| now.since(since) >= view.timers().confirm;
        let mut failing = view.voters().filter_map(|seat_id| view.failing_since(seat_id));
        let is_lost_long = state == ClusterState::QuorumLost
            && (failing.any(is_long) || view.open_choice().is_some());
        let members = Vec::from_iter(seats.map(|seat| view.current_state(seat.id)));
        let is_outdated = matches!(state, ClusterState::Healthy | ClusterState::Degraded)
            && view.lost_quorum_at().is_some()
            && !members.contains(&MemberState::Healthy);
        let state = if is_outdated { ClusterState::Unknown } else { state };
        Ok(Outlook { state, is_lost_long, members, is_mute, next, due })
    }

    /// The names of the nodes that can't take part in a restore, if the others are too few for one.
    pub fn awaited_nodes(&self, now: Moment) -> Vec<String> {
        let view = self.last_view(now).ok().filter(|it| it.too_few_nodes(None).is_some());
        let Some(view) = view else { return Vec::new() };
        let left_out = view.ctrl.seats.iter().filter(|it| view.why_left_out(it.id, None).is_some());
        left_out.map(|it| it.name.clone()).collect()
    }

    /// Whether this node's voter has just answered that it has no quorum. This is known without the stores.
    pub fn own_member_lacks_quorum(&self, now: Moment) -> bool {
        let observed = self.known.machine.observation.as_ref();
        let current = observed.filter(|(at, _)| now.since(*at) <= self.policy.timers.lin);
        current.is_some_and(|(_, it)| match &it.etcd {
            ProbeResult::Status(status) => !status.linearizable && !status.learner,
            ProbeResult::Refused { quorum, .. } => *quorum == Some(false),
            ProbeResult::NoAnswer => false,
        })
    }
}

impl ClusterView<'_> {
    /// Why the records or the votes may be out of date.
    pub(crate) fn why_unknown(&self) -> Option<Reason> {
        let known = &self.core.known;
        let records = self.core.view(self.now).err().filter(|why| why.code != ReasonCode::Blind);
        let is_read = known.votes.read_at().is_some_and(|at| {
            let is_rare = self.ctrl.pace.is_slow() && !known.failures.contains_key(&Lane::Votes);
            is_rare || self.now.since(at) <= self.timers().gap
        });
        let so = "failures are not counted until the agents can exchange votes";
        let unread = || Reason::new(ReasonCode::Blind, "the votes have not been read yet");
        records
            .or_else(|| (!is_read).then(|| known.trouble(Lane::Votes, so).unwrap_or_else(unread)))
    }

    fn voters(&self) -> impl Iterator<Item = SeatId> {
        self.ctrl.voters_with_agents().map(|member| member.seat_id)
    }

    /// The health in a fresh vote about the present incarnation.
    pub(crate) fn health_of(&self, seat_id: SeatId) -> Option<Health> {
        self.vote(seat_id).filter(|vote| vote.inc == self.ctrl.inc).map(|vote| vote.health)
    }

    pub(crate) fn failing_since(&self, seat_id: SeatId) -> Option<Moment> {
        self.health_of(seat_id)?;
        let since = self.core.known.votes.failing_since(seat_id, self.now, self.timers())?;
        Some(since.max(self.served()))
    }

    /// Whether a seat has such a vote, and not from a machine that was attested to be gone.
    fn votes_one_of(&self, seat_id: SeatId, healths: &[Health]) -> bool {
        self.health_of(seat_id).is_some_and(|it| healths.contains(&it))
            && !self.is_attested_away(seat_id)
    }

    /// The names of the voters with such a vote.
    pub(crate) fn voters_that_are(&self, healths: &[Health]) -> Vec<String> {
        self.voters().filter(|id| self.votes_one_of(*id, healths)).map(|id| self.name(id)).collect()
    }

    /// Whether the members that report intact data form a quorum, and no half of them goes on alone. A learner whose
    /// promotion may have succeeded must be counted both ways.
    pub(crate) fn is_restart_enough(&self) -> bool {
        let intact = [Health::NoQuorum, Health::Stopped, Health::StoppedByOperator];
        let is_intact = |it: &&Member| {
            self.ctrl.seat(it.seat_id).is_some() && self.votes_one_of(it.seat_id, &intact)
        };
        let is_quorum = |of: &[Member]| of.iter().filter(is_intact).count() >= quorum(of.len());
        let is_promoting = self.ctrl.op.as_ref().is_some_and(|op| op.stage == Stage::Promoting);
        is_quorum(&self.ctrl.members)
            && self.ctrl.intent.as_deref().filter(|_| is_promoting).is_none_or(is_quorum)
            && self.winning_half().is_none()
    }

    /// When this machine's member last had quorum, if it runs without one now.
    fn lost_quorum_at(&self) -> Option<Moment> {
        let (_, at) = self.core.known.etcd.reached?;
        (self.is_at_rest() && self.my_health() == Health::NoQuorum).then_some(at)
    }

    /// Like [`Self::member_state`], but a healthy vote that may be older than this member's loss of quorum shows
    /// nothing: its machine may have lost power since. A vote can take two periods to be written and read.
    pub(crate) fn current_state(&self, seat_id: SeatId) -> MemberState {
        let state = self.member_state(seat_id);
        let Some(lost) = self.lost_quorum_at().filter(|_| state == MemberState::Healthy) else {
            return state;
        };
        let age = self.core.known.votes.age(seat_id, self.now);
        if seat_id == self.seat_id {
            MemberState::NoQuorum
        } else if age.is_some_and(|age| age + self.timers().vote.times(2) <= self.now.since(lost)) {
            MemberState::Healthy
        } else {
            MemberState::Unknown
        }
    }

    pub(crate) fn is_fenced(&self, seat_id: SeatId) -> bool {
        let (ctrl, fence) = (self.ctrl, self.records.seat(seat_id).fence.as_ref());
        ctrl.phase == Phase::Fencing
            && fence.is_some_and(|it| (it.inc, it.attempt) == (ctrl.inc, ctrl.attempt))
    }

    fn member_state(&self, seat_id: SeatId) -> MemberState {
        let is_out = self.ctrl.is_away_on_request(seat_id) && !self.ctrl.is_member(seat_id);
        if is_out && !self.is_vacant(seat_id) {
            MemberState::Stopped
        } else {
            self.reported_state(seat_id)
        }
    }

    /// The state by the seat's record and vote, whether or not it is away.
    pub(crate) fn reported_state(&self, seat_id: SeatId) -> MemberState {
        let ctrl = self.ctrl;
        let Some(vote) = self.vote(seat_id) else {
            let (unchanged, timers) = (self.core.known.votes.unchanged_for(seat_id), self.timers());
            // Agents may restart together, and each watches its seat for two vote periods before it votes.
            let limit =
                if self.policy().observes { timers.vote + timers.vote.half() } else { timers.lin };
            // An agent does not vote without the lock table, and tries it again only after its backoff.
            let retry = timers.poll.times(1 << BACKOFF_DOUBLINGS) + limit;
            let may_lack_table =
                self.core.known.table.back_at.is_some_and(|at| self.now.since(at) < retry);
            let active = self.core.known.since.active.get(&seat_id);
            let has_started = active.is_some_and(|at| self.now.since(*at) < timers.lin);
            let is_gone = self.records.is_attested(seat_id, ctrl.inc)
                && self.diverged_successor(seat_id).is_none();
            return if is_gone || self.is_vacant(seat_id) {
                MemberState::Dead
            } else if unchanged >= limit && !may_lack_table && !has_started {
                MemberState::Unreachable
            } else {
                MemberState::Unknown
            };
        };
        if self.is_fenced(seat_id) {
            return MemberState::Fenced;
        }
        if self.is_new_member(vote) {
            return MemberState::Learning;
        }
        // Each member is restarted to end its quarantine.
        let restarts = vote.health == Health::Stopped && vote.etcd_error.is_none();
        let is_late = (ctrl.phase == Phase::Open
            || (ctrl.phase == Phase::Healing && !self.is_repaired_without_quorum()))
            && (vote.quarantined
                || restarts
                || vote.inc < ctrl.inc
                || vote.health == Health::NeverRan);
        if ctrl.is_member(seat_id) && (!ctrl.opened || is_late) {
            return MemberState::Restoring;
        }
        match vote.health {
            // A vote may reach the bucket long after it was sent.
            Health::Healthy if vote.inc < ctrl.inc => MemberState::Unknown,
            Health::Healthy => MemberState::Healthy,
            Health::NoQuorum => MemberState::NoQuorum,
            Health::StoppedByOperator => MemberState::Stopped,
            Health::Stopped | Health::DataLost | Health::NeverRan | Health::Unmounted => {
                MemberState::Dead
            }
            Health::Unknown => MemberState::Unknown,
        }
    }

    /// Whether a seat is on its way to a voter: from its `join` until its first vote after the promotion.
    fn is_new_member(&self, vote: &Vote) -> bool {
        let (ctrl, seat_id) = (self.ctrl, vote.seat_id);
        let is_new = vote.health == Health::NeverRan && !ctrl.is_member(seat_id);
        match ctrl.op.as_ref().filter(|op| op.seat_id == seat_id).map(|op| op.stage) {
            Some(Stage::Added | Stage::Promoting) => true,
            Some(Stage::Intent | Stage::Removed) => is_new,
            Some(Stage::Leaving | Stage::CalledOff) => false,
            None if is_new => {
                self.quorum_is_proven() && self.candidates().any(|it| it.seat_id == seat_id)
            }
            None => {
                let is_from_before = vote.learner_applied.is_some();
                let starts =
                    matches!(vote.health, Health::NeverRan | Health::Stopped | Health::NoQuorum);
                let runs = matches!(vote.health, Health::NoQuorum | Health::Unknown);
                let is_starting = runs && self.is_just_promoted(seat_id) && self.quorum_is_proven();
                (is_from_before && starts && ctrl.is_member(seat_id)) || is_starting
            }
        }
    }

    pub(crate) fn cluster_state(&self) -> ClusterState {
        let ctrl = self.ctrl;
        if ctrl.inc == 0 || (ctrl.attempt == 0 && !ctrl.opened) {
            return ClusterState::Founding;
        }
        if self.diverged_seats().next().is_some()
            && !self.quorum_is_proven()
            && (self.open_choice().is_some() || ctrl.phase != Phase::Fencing)
        {
            let serves = self.diverged_seats().any(|(seat, it)| self.serves_diverged(seat, it));
            return if serves { ClusterState::Unknown } else { ClusterState::QuorumLost };
        }
        let is_lost = self.verdict() == QuorumState::QuorumLost;
        let rolls_back = ctrl.phase == Phase::Fencing && !ctrl.is_guarded();
        let opens = ctrl.phase == Phase::Open
            && !is_lost
            && !self.is_sole_voter_missing()
            && !self.quorum_is_proven();
        if !ctrl.opened || rolls_back || opens {
            return ClusterState::Restoring;
        }
        if self.quorum_is_proven() {
            let mut states = ctrl.seats.iter().map(|seat| self.member_state(seat.id));
            // No agent reports on a voter without a seat, and it counts toward the quorum like any other.
            let is_whole = states.all(|state| state == MemberState::Healthy)
                && self.listed_unattended().all(|it| it.learner)
                && self.unrecorded_voters().next().is_none();
            return if is_whole { ClusterState::Healthy } else { ClusterState::Degraded };
        }
        let is_stopped = !self.voters_that_are(&[Health::StoppedByOperator]).is_empty();
        let fails = self.voters().any(|id| self.health_of(id).is_some_and(Health::is_failure));
        if is_stopped && self.is_restart_enough() {
            ClusterState::Stopped
        } else if fails || is_lost || self.are_all_voters_silent() || ctrl.phase == Phase::Fencing {
            ClusterState::QuorumLost
        } else {
            ClusterState::Unknown
        }
    }

    /// A node without a voter can't report a failure of its own. Its vote shows that the others' silence is not that of
    /// the stores, or of agents that were all stopped.
    fn are_all_voters_silent(&self) -> bool {
        let is_gone =
            |id| matches!(self.reported_state(id), MemberState::Unreachable | MemberState::Dead);
        let is_watching = |id| !self.ctrl.is_member(id) && self.vote(id).is_some();
        self.voters().all(|id| self.vote(id).is_none() && is_gone(id))
            && self.ctrl.seats.iter().any(|seat| is_watching(seat.id))
    }

    pub(crate) fn next(&self) -> Next {
        if self.cluster_state() == ClusterState::Founding {
            return (NextStep::Found, None);
        }
        if self.open_choice().is_some() {
            return (NextStep::AwaitOperator, None);
        }
        let mut next = match self.ctrl.phase {
            Phase::Fencing => self.next_in_attempt(),
            Phase::Aborted if !self.ctrl.opened => return (NextStep::FinishRestore, None),
            Phase::Aborted => return (NextStep::Restart, None),
            _ if self.ctrl.parked.is_some() => return (NextStep::AwaitOperator, None),
            _ if self.cluster_state() == ClusterState::Restoring => {
                return (NextStep::FinishRestore, self.start_over_due());
            }
            Phase::Genesis
            | Phase::Idle
            | Phase::Committed
            | Phase::Restoring
            | Phase::Starting
            | Phase::Verifying
            | Phase::Open
            | Phase::Healing => self.next_at_rest(),
        };
        if next.0 == NextStep::Nothing && self.is_finishing_restore() {
            return (NextStep::FinishRestore, None);
        }
        if next.0 == NextStep::Nothing && self.ctrl.request.is_some() && self.quorum_is_proven() {
            next = (NextStep::BeginRequested, None);
        }
        // these steps are the same once the pause has ended
        let stays = matches!(
            next.0,
            NextStep::Nothing
                | NextStep::Start(_)
                | NextStep::AwaitRequest(_)
                | NextStep::AwaitOperator
        );
        if self.pause().is_some() && !stays { (NextStep::AwaitResume, None) } else { next }
    }

    /// Whether the restored cluster is open to clients, but still lacks its first snapshot or a late member.
    fn is_finishing_restore(&self) -> bool {
        let is_late = |id| self.member_state(id) == MemberState::Restoring;
        !self.ctrl.began_empty()
            && !self.is_sole_voter_missing()
            && (self.ctrl.phase == Phase::Open || self.voters().any(is_late))
    }

    /// The time until the leader gives up on a restore that makes no progress, and starts over.
    fn start_over_due(&self) -> Option<Span> {
        let is_timed = !self.ctrl.opened && self.pause().is_none() && !self.is_quorum_ready();
        is_timed.then(|| Span(self.timers().restore.times(2).0.saturating_sub(self.in_phase().0)))
    }

    fn next_at_rest(&self) -> Next {
        let has_failed_before = |id| self.vote(id).is_some_and(|vote| vote.etcd_error.is_some());
        let stopped = self.voters_that_are(&[Health::Stopped]);
        let keeps_failing = self.voters().any(has_failed_before);
        if self.ctrl.request.is_some() && self.ctrl.phase == Phase::Idle {
            return (NextStep::BeginRequested, None);
        }
        if self.quorum_is_proven() {
            let start = (!stopped.is_empty()).then_some((NextStep::Start(stopped), None));
            // The operation ends with the promotion, which the new voter's vote shows only later.
            let promoted = self.voters().find(|id| self.member_state(*id) == MemberState::Learning);
            let rest = promoted.map(|id| NextStep::ContinueReplacement(self.name(id)));
            let rest = (rest.unwrap_or(NextStep::Nothing), None);
            return self.next_replacement().or(start).unwrap_or(rest);
        }
        let Some(due) = self.attempt_due() else {
            let step =
                if stopped.is_empty() { NextStep::Nothing } else { NextStep::Start(stopped) };
            return (step, None);
        };
        let mode = self.policy().mode;
        if self.is_restart_enough() && !stopped.is_empty() && !keeps_failing {
            (NextStep::Start(stopped), None)
        } else if self.cluster_state() == ClusterState::Stopped {
            (NextStep::Nothing, None)
        } else if mode == Mode::Off {
            (NextStep::AwaitRequest(None), None)
        } else if self.drift().or_else(|| self.conflicts_prevent_a_restore()).is_some() {
            (NextStep::AwaitOperator, None)
        } else if self.is_restart_enough() {
            (NextStep::Restart, Some(due))
        } else {
            let (quorum, asks) = (quorum(self.ctrl.members.len()), mode == Mode::Ask);
            (NextStep::BeginRestore { quorum, asks }, Some(due))
        }
    }

    /// The time until an attempt begins if no vote changes; `None` if too few members have failed.
    fn attempt_due(&self) -> Option<Span> {
        let left = |seat_id: SeatId| {
            let attested = self.records.is_attested(seat_id, self.ctrl.inc).then_some(Span(0));
            attested
                .or_else(|| Some(self.left_of(self.timers().confirm, self.failing_since(seat_id)?)))
        };
        let mut lefts: Vec<Span> = self.voters().filter_map(left).collect();
        lefts.sort_unstable();
        let confirmed = *lefts.get(blocking(self.ctrl.members.len()).checked_sub(1)?)?;
        let confirmed = self.early_attempt_due().map_or(confirmed, |early| early.min(confirmed));
        let cooled = self.cool_down_window().map(|(since, window)| self.left_of(window, since));
        Some(confirmed.max(cooled.unwrap_or(Span(0))))
    }

    fn next_replacement(&self) -> Option<Next> {
        let changing = self.ctrl.op.as_ref().map(|op| op.seat_id);
        if let Some(seat_id) = changing.or_else(|| self.voters().find(|id| self.is_departing(*id)))
        {
            return Some((NextStep::ContinueReplacement(self.name(seat_id)), None));
        }
        let lost = self.voters().filter(|id| self.health_of(*id) == Some(Health::DataLost));
        let lost = lost.filter_map(|seat_id| {
            let failing = self.core.known.votes.failing_since(seat_id, self.now, self.timers())?;
            let recorded = self.core.known.since.ran.get(&seat_id).map(|(_, since)| *since);
            let since = failing.max(recorded.unwrap_or(failing));
            let left = self.left_of(self.timers().replace, since);
            let early = self.early_replacement_due().filter(|_| seat_id == self.seat_id);
            Some((early.map_or(left, |early| early.min(left)), seat_id))
        });
        let now = self.candidates().next().map(|candidate| (Span(0), candidate.seat_id));
        let (due, seat_id) = now.or_else(|| lost.min())?;
        Some(if self.policy().mode == Mode::Off {
            (NextStep::AwaitRequest(Some(self.name(seat_id))), None)
        } else if self.conflict_of(seat_id).is_some()
            || (now.is_none() && self.is_left_to_operator(seat_id))
        {
            (NextStep::AwaitOperator, None)
        } else {
            (NextStep::Replace(self.name(seat_id)), Some(due))
        })
    }

    fn next_in_attempt(&self) -> Next {
        let standing = fence::fence_status(self.ctrl, self.records);
        let names = |seats: &[SeatId]| seats.iter().map(|id| self.name(*id)).collect();
        let left = |window: Span, waited: Span| Some(Span(window.0.saturating_sub(waited.0)));
        let timers = self.timers();
        if self.ctrl.is_guarded() && standing.recoverable {
            return (NextStep::Restart, None);
        }
        if self.ctrl.parked.is_some_and(|it| !self.ctrl.approved.contains(&self.approval_of(it))) {
            return (NextStep::AwaitOperator, None);
        }
        if self.needs_more_fences(&standing) {
            if self.replaces_a_restore() && self.in_phase() >= timers.fence {
                return (NextStep::AwaitOperator, None);
            }
            let due = left(self.time_for_fences(&standing), self.in_phase())
                .filter(|_| !self.replaces_a_restore());
            let missing = standing.missing.iter().copied().filter(|id| !self.stands_by(*id));
            return (NextStep::AwaitFences(names(&Vec::from_iter(missing))), due);
        }
        if self.ctrl.seats.iter().any(|seat| self.withholds_diverged_data(seat.id)) {
            return (NextStep::AwaitOperator, None);
        }
        let waited = self.waited_for_others(&standing);
        let may_recover =
            self.ctrl.is_guarded() && standing.may_recover && !standing.awaited.is_empty();
        let (late, window) = if may_recover {
            (&standing.awaited, timers.permanent)
        } else if self.only_logs_left(&standing).next().is_some() {
            (&standing.missing, timers.permanent)
        } else {
            (&standing.missing, timers.gather)
        };
        if late.is_empty() || waited >= window || self.awaits_nobody(&standing) {
            return (NextStep::Commit, None);
        }
        (NextStep::AwaitLate(names(late)), left(window, waited))
    }

    /// What is left of a window that begins at `since`, which may be in the future.
    pub(crate) fn left_of(&self, window: Span, since: Moment) -> Span {
        (since + window).since(self.now)
    }
}
