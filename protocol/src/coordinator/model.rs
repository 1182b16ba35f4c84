//! Lets an explorer run a [`Coordinator`] through every order of events. It exists only with debug
//! assertions, so never in a release.
//!
//! In: for each turn, the votes, the lease and the timers that the explorer chose. Out: a coordinator that
//! has forgotten everything that its next turn reads again. So two histories that leave the same fence
//! markers behind are one state.
//!
//! The model has no clock. In each turn either all timeouts have passed or none has, which covers more cases than real
//! clocks allow.

use crate::{
    coordinator::{
        known::{losses::Losses, machine::FenceProgress, stores::Discovery},
        state::Coordinator,
    },
    lease::LeaseWatch,
    limits::Timers,
    observation::{AttemptId, NodeObservation},
    received_votes::ReceivedVotes,
    registry::{Lease, Phase},
    time::{Moment, Span},
    turn::{Command, Effect, Event, Lane, Outcome, TableEffect, Ticket, Turn},
    vote::Vote,
};

/// The time at which everything happens.
pub const NOW: Moment = Moment(1_000_000);

/// What the explorer chose for a turn, beside what the agent reads.
#[derive(Clone, Copy, Debug)]
pub struct TurnInput<'a> {
    /// [`PATIENT`], [`HASTY`] or [`EARLY`].
    pub timers: Timers,
    /// The seed for unique names. Two turns get the same name only if they get the same seed.
    pub seed: u64,
    /// The votes; all count as fresh.
    pub votes: &'a [Vote],
    /// The lease that has not changed for long enough to be taken over, if there is one.
    pub expired_lease: Option<&'a Lease>,
}

/// No timeout has passed.
pub const PATIENT: Timers = windows(Span(u64::MAX / 8));

/// All timeouts have passed, but what was read in this turn is still fresh.
pub const HASTY: Timers =
    Timers { lin: Span(1), lease_ttl: Span(2), lease_margin: Span(1), ..windows(Span(0)) };

/// As [`HASTY`], except that only an early attempt is due.
pub const EARLY: Timers = Timers { confirm: PATIENT.confirm, ..HASTY };

const fn windows(window: Span) -> Timers {
    Timers {
        poll: Span(1),
        vote: Span(1),
        lin: window,
        confirm: window,
        gather: window,
        permanent: window,
        fence: window,
        hurry: Span(1),
        lease_ttl: window,
        lease_renew: Span(u64::MAX / 8),
        lease_margin: window,
        gap: Span(u64::MAX / 8),
        restore: window,
        recover: window,
        replace: window,
        snapshot: Span(0),
        peer_check: window,
        export: window,
        alone: window,
        reconcile: Span(1),
        calm: window,
        slow_poll: window,
        slow_vote: window,
    }
}

impl Coordinator {
    /// Sets the timers, votes and lease for the turn that begins.
    pub fn begin_turn(&mut self, occasion: &TurnInput<'_>) {
        (self.policy.timers, self.witness_timers) = (occasion.timers, occasion.timers);
        self.counter = occasion.seed;
        let known = &mut self.known;
        known.votes = ReceivedVotes::default();
        let early = (occasion.timers == EARLY).then_some(Moment(NOW.0 - EARLY.confirm_early().0));
        for (at, seq) in [Some(Moment(0)), early, Some(NOW)].into_iter().flatten().zip(1..) {
            let votes = occasion.votes.iter().map(|vote| Vote { seq, ..vote.clone() }.into());
            let votes: alloc::vec::Vec<_> = votes.collect();
            known.votes.record(at, &votes, &self.policy.timers);
        }
        // Failures count only from when the incarnation opened to clients.
        known.since.opened = occasion.votes.first().zip(early).map(|(vote, at)| (vote.inc, at));
        known.asked.votes = Some(NOW);
        known.asked.discovery = Some(NOW);
        known.pace.begin_turn(occasion.timers != PATIENT);
        if let Some(lease) = occasion.expired_lease {
            known.watch.record(Moment(0), Some(lease), &self.policy.timers);
        }
    }

    /// Takes an operator's command, the lock table and an observation, and decides only then. In between the
    /// agent would only wait.
    pub fn read_and_decide(
        &mut self,
        command: Option<Command>,
        table: Outcome,
        observation: NodeObservation,
    ) -> Turn {
        if let Some(command) = command {
            self.commands.add(NOW, Ticket(0), command);
        }
        self.known.asked.records = Some(NOW);
        self.known.asked.observation = Some(NOW);
        let lane = Lane::Observe;
        self.lanes.begin(&Effect::Table(TableEffect::ReadRecords));
        self.take_outcome(NOW, Lane::LockTable, NOW, table);
        // Time stands still, so the turn's timers alone decide whether a claim or an approval is old enough.
        self.known.since.owner.values_mut().for_each(|(_, since)| *since = Moment(0));
        self.known.since.fenced.values_mut().for_each(|since| *since = Moment(0));
        self.known.since.milestone.iter_mut().for_each(|(_, since)| *since = Moment(0));
        self.lanes.begin(&Effect::Observe { check_at: None });
        self.answer_in_turn(lane, Outcome::Observed(observation, None))
    }

    /// Tells the agent between two turns that its pod ends.
    pub fn end_pod(&mut self) {
        self.begin_ending(NOW);
        self.end_turn();
    }

    /// Takes an outcome within a turn, and decides.
    pub fn answer_in_turn(&mut self, lane: Lane, outcome: Outcome) -> Turn {
        self.turn(NOW, Event::Done { lane, asked: NOW, outcome })
    }

    /// Takes an outcome between two turns. It decides nothing, because the agent must read the table
    /// or the machine first.
    pub fn answer_between_turns(&mut self, lane: Lane, outcome: Outcome) {
        self.take_outcome(NOW, lane, NOW, outcome);
        self.end_turn();
    }

    /// Forgets what no later turn needs. Incarnations, attempts and epochs never decrease, and member ids are never
    /// reused. So state about past ones can't change a decision, and would only make equal states look different. If an
    /// outcome arrives between two turns, no records were read yet, and everything is kept.
    fn forget_what_is_over(&mut self) {
        let known = &mut self.known;
        let Some((_, records)) = &known.table.records else { return };
        let Some(ctrl) = &records.ctrl else { return };
        let seat = ctrl.seat_named(&self.me.name);
        let mine = seat.map(|seat| records.seat(seat.id));
        let now = AttemptId { inc: ctrl.inc, attempt: ctrl.attempt };
        let open = ctrl.phase == Phase::Fencing;
        // The snapshot before a stop is taken in FENCING, before the fence marker is written.
        let marked = known.fence.marker >= Some(now);
        known.fence.final_snapshot =
            known.fence.final_snapshot.filter(|of| open && *of == now.attempt && !marked);
        known.snapshots.bad.retain(|(of, _)| *of == now.attempt);
        // The log is read only for a fence, and an attempt keeps the first fence of a seat.
        let fence = mine.and_then(|mine| mine.fence.as_ref());
        let fenced = fence.is_some_and(|fence| fence.attempt >= now.attempt);
        known.fence.log.take_if(|(of, _)| !open || *of != now.attempt || fenced);
        // Whether etcd opens the data matters only before a fence, because the model damages no data.
        known.machine.opened_data.take_if(|_| !open || fenced);
        let ran = mine.and_then(|mine| mine.ran.as_ref());
        known.etcd.unstarted.take_if(|unstarted| ran != Some(unstarted));
        // A lease that was released or taken by another agent returns only with a higher epoch.
        let lease = ctrl.lease.as_ref().filter(|lease| !lease.released);
        let epoch = lease.filter(|lease| lease.nonce == self.me.nonce).map(|lease| lease.epoch);
        if known.watch.epoch() != epoch {
            known.watch = LeaseWatch::default();
        }
    }

    /// Forgets what the next turn reads again, and all points in time.
    pub fn end_turn(&mut self) {
        (self.policy.timers, self.witness_timers) = (PATIENT, PATIENT);
        self.counter = 0;
        self.lanes.forget_failures();
        self.losses = Losses::default();
        if let Some(ending) = self.volume.as_mut().and_then(|it| it.ending.as_mut()) {
            ending.failures = 0;
        }
        self.forget_what_is_over();
        let (before, known) = (core::mem::take(&mut self.known), &mut self.known);
        known.cluster = Discovery { founding: None, ..before.cluster };
        (known.table.must_read, known.machine.must_observe) = (true, true);
        let marker_written = before.fence.marker_written.map(|(marker, _)| (marker, NOW));
        known.fence =
            FenceProgress { marker_written, marker_removed: None, copies: None, ..before.fence };
        known.etcd.unstarted = before.etcd.unstarted;
        known.watch = before.watch.held_only(NOW);
        known.machine.opened_data = before.machine.opened_data;
        known.saves.last = before.saves.last.map(|(_, manifest)| (NOW, manifest));
        known.saves.requested = before.saves.requested;
        known.snapshots.bad = before.snapshots.bad;
        known.plans.unable = before.plans.unable;
        known.local = before.local;
        known.preparation = before.preparation.timeless();
        known.instance_history = before.instance_history.timeless();
    }
}

impl LeaseWatch {
    /// Keeps only this agent's own lease, as if it was taken at `now`.
    fn held_only(self, now: Moment) -> Self {
        let mut watch = Self::default();
        if let Some(epoch) = self.epoch() {
            watch.won(now, epoch);
        }
        watch
    }
}
