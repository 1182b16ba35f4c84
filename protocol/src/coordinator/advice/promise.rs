//! Decides whether operators may be told that no action is required, and by when the agents will have ended the trouble
//! (docs/reference/status.md#no-action-required).
//!
//! The default is to promise nothing. A time is given only for the courses that `time_needed` knows, and only if the nodes
//! have shown that they have what those need. It is then kept, so that a repair that goes in circles runs out of time.

use super::{action::OperatorAction, reported::AgentReports};
use crate::{
    cluster::{Member, Seat, SeatId, quorum},
    coordinator::{
        cluster_view::ClusterView,
        known::promised::{Failure, Promised},
        outlook::{ClusterState, MemberState, NextStep},
        policy::Mode,
        state::Coordinator,
    },
    detail::Detail,
    manifest::Manifest,
    reason::ReasonCode,
    registry::Phase,
    time::{Moment, Span},
    vote::Health,
    witness::allows_failover,
};
use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

/// The steps of a restore: fence, salvage, test, restore, start, compare, and open.
const STEPS_TO_RESTORE: u64 = 7;
/// The steps of a replacement: save, remove, add, catch up, and promote.
const STEPS_TO_REPLACE: u64 = 5;
/// The steps of a restart: start, and join the quorum.
const STEPS_TO_START: u64 = 2;
/// Short timers do not make etcd and its tools any faster.
const STEP_MIN: Span = Span::seconds(8);

/// What the agents promise an operator who does nothing. It holds only while the advice has no action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Promise {
    /// All members serve clients.
    NothingToRepair,
    /// Clients are served within this time.
    ServesWithin(Span),
    /// Clients are served, and all members are back within this time.
    WholeWithin(Span),
    /// Nothing can be promised yet. The text says what is missing.
    Undecided(String),
}

impl Promised {
    pub(crate) fn advance(&mut self, view: &ClusterView<'_>) {
        if view.is_whole() {
            *self = Self::default();
            return;
        }
        let (serves, failures) = (view.serves_clients(), view.failures_to_repair());
        // A state that is unknown for a moment must not restart the time.
        let is_known =
            view.why_unknown().is_none() && view.cluster_state() != ClusterState::Unknown;
        if is_known && serves != self.serves {
            *self = Self { serves, ..Self::default() };
        }
        if is_known && !failures.is_subset(&self.failures) {
            self.failures.extend(failures);
            (self.by, self.undecided_since) = (None, None);
        }
        // The agents could do nothing for a node while it was silent. One that comes and goes gets the time only once.
        for seat in view.ctrl.seats.iter().filter(|it| view.vote(it.id).is_some()) {
            if self.failures.contains(&(seat.id, Failure::Silent)) && self.returned.insert(seat.id)
            {
                (self.by, self.undecided_since) = (None, None);
            }
        }
        match view.time_needed() {
            Ok(needed) => {
                self.by.get_or_insert(view.now + needed);
                self.undecided_since = None;
            }
            Err(_) => _ = self.undecided_since.get_or_insert(view.now),
        }
    }
}

impl Coordinator {
    /// The promise at this moment; `None` unless this coordinator checks its node.
    pub fn promise(&self, now: Moment, reports: &AgentReports) -> Option<Promise> {
        let promised = &self.checks.as_ref()?.readiness.as_ref()?.promised;
        let view = match self.last_view(now) {
            Ok(view) if view.is_whole() => return Some(Promise::NothingToRepair),
            Ok(view) => view,
            Err(why) => return Some(Promise::Undecided(why.text.into())),
        };
        let retried = [ReasonCode::Retrying, ReasonCode::Unable].map(|code| reports.any(code));
        let time = match (view.time_needed(), retried.into_iter().flatten().next()) {
            (Err(missing), _) => Err(missing),
            (Ok(_), Some(failure)) => Err(failure.text.as_ref().into()),
            (Ok(_), None) if !view.is_covered_by(promised) => {
                Err("the state has just changed".into())
            }
            (Ok(_), None) => {
                let first_step = now + view.wait_for_replacement();
                promised.by.filter(|by| first_step < *by).ok_or_else(|| "it is overdue".into())
            }
        };
        Some(match time {
            Ok(by) if promised.serves => Promise::WholeWithin(by.since(now)),
            Ok(by) => Promise::ServesWithin(by.since(now)),
            Err(missing) => Promise::Undecided(missing),
        })
    }
}

impl ClusterView<'_> {
    /// Asks for an operator once the promised time has passed, none could be given for too long, or etcd keeps crashing.
    pub(super) fn for_broken_promise(&self, reports: &AgentReports) -> Option<OperatorAction> {
        let promised = &self.checks()?.readiness.as_ref().filter(|_| !self.is_whole())?.promised;
        let patience = self.timers().confirm + self.promised_step().times(STEPS_TO_START);
        let is_undecided =
            promised.undecided_since.is_some_and(|at| self.now.since(at) >= patience);
        let what = if promised.serves { "bring all members back" } else { "end the outage" };
        let crashes = self.about_seats(|id| {
            let name = &self.ctrl.seat(id)?.name;
            let mut reasons = reports.reasons.iter().filter(|(node, _)| node == name);
            let (_, crashes) = reasons.find(|(_, it)| it.detail() == Some(Detail::CrashLoop))?;
            Some(&crashes.text)
        });
        let mut text = match self.time_needed() {
            _ if crashes.is_some() => format!("the agents may be unable to {what}"),
            Err(missing) if is_undecided => {
                format!("the agents may be unable to {what}: {missing}")
            }
            _ if promised.by.is_some_and(|by| self.now >= by) => {
                format!("the agents did not {what} in the expected time")
            }
            Ok(_) | Err(_) => return None,
        };
        let errors = self.about_seats(|id| self.last_error(self.ctrl.seat(id)?, reports));
        text.extend(crashes.or(errors).map(|errors| format!("; {errors}")));
        Some(OperatorAction::new(ReasonCode::Retrying, text, &["requorum", "explain"]))
    }

    fn promised_step(&self) -> Span {
        self.expected_step().max(STEP_MIN)
    }

    /// It grows if a condition of an early replacement ends.
    fn wait_for_replacement(&self) -> Span {
        let (next, due) = self.next();
        due.filter(|_| matches!(next, NextStep::Replace(_))).unwrap_or(Span(0))
    }

    fn serves_clients(&self) -> bool {
        matches!(self.cluster_state(), ClusterState::Healthy | ClusterState::Degraded)
    }

    fn is_whole(&self) -> bool {
        let is_healthy = |seat: &Seat| self.current_state(seat.id) == MemberState::Healthy;
        self.why_unknown().is_none()
            && self.cluster_state() == ClusterState::Healthy
            && self.ctrl.seats.iter().all(is_healthy)
    }

    fn is_covered_by(&self, promised: &Promised) -> bool {
        promised.by.is_some()
            && promised.serves == self.serves_clients()
            && self.failures_to_repair().is_subset(&promised.failures)
    }

    fn failures_to_repair(&self) -> BTreeSet<(SeatId, Failure)> {
        let voter = |id| self.ctrl.members.iter().find(|it| it.seat_id == id).map(|it| it.id);
        let failure = |id: SeatId| match self.vote(id).map(|vote| vote.health) {
            None => Some(Failure::Silent),
            Some(Health::DataLost) => Some(Failure::DataLost(voter(id))),
            Some(Health::Healthy) => None,
            Some(_) => self.serves_clients().then_some(Failure::Down),
        };
        self.ctrl.seats.iter().filter_map(|seat| Some((seat.id, failure(seat.id)?))).collect()
    }

    /// How long the agents need at most from now, or what they lack.
    fn time_needed(&self) -> Result<Span, String> {
        if let Some(why) = self.why_unknown() {
            return Err(why.text.into());
        }
        let lease = self.timers().lease_ttl + self.timers().lease_margin;
        let time = match self.cluster_state() {
            ClusterState::Healthy | ClusterState::Degraded => self.time_to_heal()?,
            ClusterState::QuorumLost | ClusterState::Restoring | ClusterState::Founding => {
                self.time_to_serve()?
            }
            ClusterState::Stopped => return Err("operators have stopped etcd".into()),
            ClusterState::Unknown => {
                return Err("no agent reports whether etcd has a quorum".into());
            }
        };
        Ok(lease + time)
    }

    /// The time until every seat has a healthy voter.
    fn time_to_heal(&self) -> Result<Span, String> {
        self.check_nodes(&self.ctrl.seats)?;
        let (next, due) = self.next();
        let replaces = matches!(
            next,
            NextStep::Replace(_) | NextStep::ContinueReplacement(_) | NextStep::FinishRestore
        );
        let (step, timers) = (self.promised_step(), self.timers());
        let mut time = Span(0);
        for seat in &self.ctrl.seats {
            time = time
                + match (self.current_state(seat.id), self.health_of(seat.id)) {
                    (MemberState::Healthy, _) => Span(0),
                    (MemberState::Dead, Some(Health::Stopped)) => step.times(STEPS_TO_START),
                    (MemberState::Learning | MemberState::Restoring, _)
                    | (MemberState::Dead, Some(Health::DataLost | Health::NeverRan))
                        if replaces =>
                    {
                        timers.reconcile
                            + step.times(STEPS_TO_REPLACE)
                            + self.promotion_delay().unwrap_or(Span(0))
                    }
                    (state, _) => {
                        return Err(format!("the state of {} is {}", seat.name, state.name()));
                    }
                };
        }
        let lost = self.voters_that_are(&[Health::DataLost]).len();
        // After a restore one agent keeps the lease, and it may have begun to count later than this one.
        let is_counted_here = lost == 0 || (lost == 1 && self.ctrl.phase == Phase::Idle);
        let wait = if is_counted_here { due.unwrap_or(Span(0)) } else { timers.replace };
        if time.0 == 0 { Err("not all members report a quorum".into()) } else { Ok(wait + time) }
    }

    /// The time until clients are served.
    fn time_to_serve(&self) -> Result<Span, String> {
        let (step, timers) = (self.promised_step(), self.timers());
        let nodes = self.able_seats(None);
        self.check_nodes(&nodes)?;
        let is_anyone_absent = self.ctrl.seats.len() > nodes.len();
        let awaits = is_anyone_absent && !self.fails_over();
        self.survivor_without_agent().map_or(Ok(()), Err)?;
        let absent = if awaits { timers.permanent + timers.gather } else { Span(0) };
        let restore = step.times(STEPS_TO_RESTORE);
        let lost = self.voters_that_are(&[Health::DataLost]);
        let wait = match self.next() {
            // A new member that is lost is awaited, or a further restore follows.
            (NextStep::Found | NextStep::FinishRestore, _) if !lost.is_empty() => {
                return Err(format!("the new data of {} is lost", lost.join(", ")));
            }
            (NextStep::Found, _) if !is_anyone_absent => return Ok(timers.confirm + restore),
            (NextStep::Start(_), _) if self.can_start_a_quorum(&nodes) => {
                return Ok(step.times(STEPS_TO_START));
            }
            (NextStep::FinishRestore, _) if self.ctrl.phase != Phase::Aborted => {
                let is_here = |id| nodes.iter().any(|it| it.id == id);
                let is_complete = self.ctrl.members.iter().all(|it| is_here(it.seat_id));
                let late = if is_complete { Span(0) } else { timers.restore };
                let reads = self.ctrl.attempt > 0
                    && matches!(self.ctrl.phase, Phase::Committed | Phase::Restoring);
                self.check_attempt()?;
                return self
                    .unread_snapshot(&nodes)
                    .filter(|_| reads)
                    .map_or(Ok(late + restore), Err);
            }
            (NextStep::BeginRestore { .. }, due) => due.unwrap_or(Span(0)) + absent,
            (NextStep::AwaitFences(names), _) if names.iter().all(|it| has(&nodes, it)) => absent,
            (NextStep::AwaitLate(_) | NextStep::Commit | NextStep::BeginRequested, _) => absent,
            (NextStep::Restart, _) => {
                return Err("the members reach no quorum with their data".into());
            }
            _ => {
                return Err(
                    "too few members are known to have failed, or to be able to start; `requorum restore --dry-run` \
                     shows what a restore lacks".into()
                );
            }
        };
        if self.policy().mode != Mode::Automatic || self.policy().max_loss.is_some() {
            return Err("the settings may require an approval".into());
        }
        self.check_attempt()?;
        if let Some((seat, failure)) = self.checks().and_then(|it| it.failures(self).pop()) {
            return Err(format!("a check has failed on {}: {}", seat.name, failure.why));
        }
        self.why_no_restore(&nodes).map_or(Ok(wait + restore), Err)
    }

    /// A failover waits for nobody on the other site.
    pub(crate) fn fails_over(&self) -> bool {
        self.votes_promise_failover() || self.fences_prove_failover()
    }

    fn why_no_restore(&self, nodes: &[Seat]) -> Option<String> {
        let gap = self.restore_gaps().into_iter().find(|gap| gap.code != ReasonCode::Requested);
        let doubt = || self.open_doubt().map(|_| "the latest snapshot is doubtful".into());
        let none = || self.has_no_source().then(|| "no usable snapshot is known".into());
        let unread = || self.unread_snapshot(nodes);
        let unsaved = |names| format!("no snapshot is known to hold the last writes of {names}");
        let lacking =
            || self.writes_beyond_the_half().or_else(|| self.with_unsaved_writes().map(unsaved));
        gap.map(|gap| gap.text.into()).or_else(doubt).or_else(none).or_else(unread).or_else(lacking)
    }

    /// A failover asks first if its source lacks a revision that any vote has shown.
    fn writes_beyond_the_half(&self) -> Option<String> {
        self.witness().filter(|_| allows_failover(self.ctrl))?;
        let half = self.winning_half();
        let reached = self.ctrl.members.iter().filter_map(|Member { seat_id, .. }| {
            let has_data = matches!(self.health_of(*seat_id)?, Health::NoQuorum | Health::Stopped);
            (has_data && half.as_ref().is_none_or(|it| it.contains(seat_id))).then_some(())?;
            let salvage = self.records.seat(*seat_id).salvage.as_ref();
            let salvage = salvage.filter(|it| it.attempt == self.ctrl.attempt);
            let saved = salvage.and_then(|it| Manifest::revision_of(it.manifest.as_ref()?));
            saved.max(Some(self.vote(*seat_id)?.revision))
        });
        let (reached, seen) = (Vec::from_iter(reached), self.core.known.votes.highest_revision());
        let best = reached.iter().max().filter(|_| reached.len() * 2 == self.ctrl.members.len())?;
        (!self.reaches(*best, seen))
            .then(|| format!("a member has reported revision {seen}, which the others may lack"))
    }

    fn unread_snapshot(&self, nodes: &[Seat]) -> Option<String> {
        let has_looked = |id| self.checks()?.report_of(self, id).filter(|it| it.has_looked);
        let Seat { name, .. } = nodes.iter().find(|it| has_looked(it.id).is_none())?;
        Some(format!("{name} has not read the latest snapshot since the outage began"))
    }

    fn can_start_a_quorum(&self, nodes: &[Seat]) -> bool {
        let with_data = self.voters_that_are(&[Health::Stopped, Health::NoQuorum]);
        with_data.iter().filter(|it| has(nodes, it)).count() >= quorum(self.ctrl.members.len())
    }

    /// A step that has failed once may fail again.
    fn check_attempt(&self) -> Result<(), String> {
        if self.ctrl.aborts > 0 || self.is_restore_repeated() {
            return Err("the last attempt to restore the cluster did not complete".into());
        }
        let few = "too few nodes are known to be able to take part in a restore";
        self.too_few_nodes(None).map_or(Ok(()), |_| Err(few.into()))
    }

    fn has_no_source(&self) -> bool {
        self.is_backup_suspect() || self.checks().is_none_or(|it| it.targets(self).is_empty())
    }

    /// Fails unless these nodes are ready, and reach each other.
    fn check_nodes(&self, nodes: &[Seat]) -> Result<(), String> {
        for Seat { id, name, .. } in nodes {
            if let Some(why) = self.why_left_out(*id, None) {
                return Err(format!("{name}: {why}"));
            }
            let report = self.checks().and_then(|it| it.report_of(self, *id));
            if !self.is_ready(*id) || report.is_none_or(|it| it.unreached.is_none()) {
                return Err(format!("{name} has not reported that it is ready"));
            }
        }
        self.cut_link(nodes).map_or(Ok(()), Err)
    }

    /// A restored cluster is opened only once all of its members follow one leader.
    pub(super) fn cut_link(&self, nodes: &[Seat]) -> Option<String> {
        let misses = |node: &Seat, other: &Seat| {
            let report = self.checks().and_then(|it| it.report_of(self, node.id));
            report.and_then(|it| it.unreached.as_ref()).is_some_and(|it| it.contains(&other.id))
        };
        let (node, other) = nodes
            .iter()
            .find_map(|node| Some((node, nodes.iter().find(|it| misses(node, it))?)))?;
        let more = nodes.iter().filter(|it| it.id != node.id && misses(it, other));
        let more = String::from_iter(more.map(|it| format!(", nor does {}", it.name)));
        Some(format!("{} does not reach {} at {}{more}", node.name, other.name, other.peer_url))
    }
}

fn has(nodes: &[Seat], name: &str) -> bool {
    nodes.iter().any(|it| it.name == name)
}
