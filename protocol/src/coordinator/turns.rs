//! One turn of the coordinator: takes an event, collects the steps of the rules, and begins their effects.

use super::known::{
    checks::Checks,
    commands::PendingCommands,
    lanes::{BACKOFF_DOUBLINGS, LEARNER_DOUBLINGS, Lanes},
    losses::Losses,
    own_volume::OwnVolume,
    volatile_state::VolatileState,
};
use super::pacing::{EarlyExchange, Periods};
use super::restore::terms::Decided;
use super::{
    cluster_view::{ClusterView, Step},
    policy::Policy,
    state::Coordinator,
};
use crate::{
    change::ACQUIRE,
    checks::{CheckInput, CheckResult},
    cluster::{Digest, Seat},
    mutant::{self, Mutant},
    observation::Identity,
    reason::{Reason, ReasonCode},
    registry::WriteOutcome,
    time::Moment,
    turn::{
        DraftEffect, Effect, EtcdEffect, Event, Explanation, Lane, MachineEffect, Outcome,
        RequestedEffect, TableEffect, Turn,
    },
};
use alloc::{boxed::Box, string::String, vec::Vec};

impl Coordinator {
    /// An agent that has read nothing yet.
    pub fn new(policy: Policy, me: Identity) -> Self {
        let mut known = VolatileState::default();
        known.local.has_file = policy.survivor_first;
        let volume = |settings| OwnVolume { settings, marker: me.signed_off.clone(), ending: None };
        Self {
            witness_timers: policy.timers.for_witness(),
            known,
            commands: PendingCommands::default(),
            lanes: Lanes::default(),
            checks: policy.checks.as_ref().map(|it| Box::new(Checks::new(it))),
            losses: Losses::default(),
            volume: policy.pod.clone().map(volume).map(Box::new),
            counter: 0,
            policy,
            me,
        }
    }

    /// The id of this coordinator's cluster, once it is known.
    pub fn uid(&self) -> Option<&str> {
        self.known.cluster.uid.as_deref()
    }

    /// Takes one event at `now` and returns what to do.
    pub fn turn(&mut self, now: Moment, event: Event) -> Turn {
        let concerns_checks = matches!(
            event,
            Event::Checks(_)
                | Event::Done { lane: Lane::Observe | Lane::Data, .. }
                | Event::Done { outcome: Outcome::Votes { checks: Some(_), .. }, .. }
        );
        match event {
            Event::Tick => {}
            Event::PodEnds => self.begin_ending(now),
            Event::Done { lane, asked, outcome } => self.take_outcome(now, lane, asked, outcome),
            Event::Checks(input) => self.take_check_input(now, input),
            Event::Operator(ticket, command) => {
                self.known.pace.disturb("an operator ran a command");
                self.known.pace.commanded = Some(now);
                self.commands.add(now, ticket, command);
            }
        }
        self.settle_uid();
        self.watch_for_original(now);
        self.watch_losses(now);
        if concerns_checks {
            self.advance_checks(now);
        }
        self.decide(now)
    }

    pub(crate) fn take_check_input(&mut self, now: Moment, input: CheckInput) {
        if matches!(input, CheckInput::Ended(_, CheckResult::Ready(_))) {
            self.known.found_room();
        }
        if self.checks.as_mut().is_some_and(|checks| checks.take(now, input, &self.me.name)) {
            self.known.pace.disturb("a check of the snapshots has news");
        }
    }

    pub(crate) fn take_outcome(
        &mut self,
        now: Moment,
        lane: Lane,
        asked: Moment,
        mut outcome: Outcome,
    ) {
        if let Outcome::Votes { checks, .. } = &mut outcome
            && let Some((reports, unix_time)) = checks.take()
        {
            self.take_check_input(now, CheckInput::Reports(reports, unix_time));
        }
        let Some(effect) = self.lanes.end(lane) else { return };
        if let Some(volume) = &mut self.volume {
            volume.take_outcome(now, &effect, &outcome);
        }
        if lane == Lane::Data && self.known.take_local(now, &effect, &outcome) {
            return self.lanes.succeeded(lane);
        }
        if outcome == Outcome::Cancelled {
            return;
        }
        self.commands.take_outcome(&effect, &outcome);
        if let Outcome::Damaged { object, .. } = &outcome {
            self.known.object_damaged(object);
        }
        if let (Outcome::Answering(answering), Some(checks)) = (&outcome, &mut self.checks) {
            checks.take_ping(asked, *answering);
        }
        if let Effect::Machine(MachineEffect::Start(start, _)) = &effect {
            let added = self.known.table.ctrl().and_then(|ctrl| ctrl.op.as_ref()?.added);
            self.known.etcd.is_learner = added == Some(start.member.member_id);
        }
        if let Some(failure) = outcome.failure() {
            let is_learner = lane == Lane::Machine && self.known.etcd.is_learner;
            let doublings = if is_learner { LEARNER_DOUBLINGS } else { BACKOFF_DOUBLINGS };
            self.lanes.failed(lane, now, failure.kind, &self.policy.timers, doublings);
            // etcd refuses these until a condition holds that only a try can show.
            if matches!(
                effect,
                Effect::Etcd(EtcdEffect::AddLearner { .. } | EtcdEffect::Promote(_))
            ) && self.last_view(now).is_ok_and(|view| view.hurries_replacement())
            {
                self.lanes.retry_by(lane, now + self.policy.timers.hurried_step());
            }
            self.known.failed(now, &effect, failure.clone());
        } else {
            self.lanes.succeeded(lane);
            let applied = outcome == Outcome::Written(WriteOutcome::Applied);
            if applied
                && matches!(&effect, Effect::Table(TableEffect::Write(change)) if change.name == ACQUIRE)
            {
                self.lanes.forget_repeated_failures();
            }
            let before = self.known.since.phase;
            self.known.take_outcome(now, asked, effect, outcome, &self.policy.timers);
            if self.known.since.phase != before {
                self.lanes.retry_data_now();
            }
        }
    }

    fn decide(&mut self, now: Moment) -> Turn {
        let periods = self.set_pace(now);
        let (effects, reasons, replies) = Default::default();
        let mut turn =
            Turn { effects, cancelled: self.needless_work(now), wake_at: now, reasons, replies };
        self.answer_commands(now, &mut turn);
        // A node that has no seat or belongs to another cluster can still read the records, so it is not blind.
        let is_excluded =
            |why: Reason| matches!(why.code, ReasonCode::NoSeat | ReasonCode::Foreign);
        let sees = self.view(now).err().is_none_or(is_excluded);
        self.known.update_blind_since(now, sees);
        for (rule, step) in self.steps(now).0 {
            let (effect, reason) = match step {
                Step::Do(effect, reason) => (effect, reason),
                Step::Wait(reason) => {
                    turn.reasons.push(Explanation { rule, reason });
                    continue;
                }
            };
            if self.needs_newer_records(now, &effect) {
                self.known.table.must_read = true;
                continue;
            }
            let failed = self.why_retried(&effect, &reason);
            let begins = self.begin(now, effect, Some((rule, &reason)), &mut turn);
            // A reason that needs an operator is reported even while its effect's lane is busy or backing off.
            let is_shown = begins || reason.code.needs_operator();
            let shown = failed.or_else(|| is_shown.then_some(reason));
            turn.reasons.extend(shown.map(|reason| Explanation { rule, reason }));
        }
        turn.reasons.sort_by_key(|it| !it.reason.code.needs_operator());
        self.begin_reads(now, periods, &mut turn);
        self.begin_exchange(now, periods, &mut turn);
        turn.wake_at = self.next_wake(now, periods);
        turn
    }

    /// The lanes whose work is no longer needed. This uses the last view, so it notices a regained quorum even while
    /// the stores are unreachable.
    fn needless_work(&self, now: Moment) -> Vec<Lane> {
        let works =
            [Lane::Draft, Lane::Data].into_iter().any(|lane| self.lanes.running(lane).is_some());
        let view = works.then(|| self.last_view(now).ok()).flatten();
        view.map(|view| view.needless_work()).unwrap_or_default()
    }

    /// Whether the lock table must be read before this effect begins. At the slow pace the view may be too old to base
    /// a change on (S27).
    fn needs_newer_records(&self, now: Moment, effect: &Effect) -> bool {
        let only_asks = matches!(
            effect,
            Effect::Etcd(
                EtcdEffect::ListMembers | EtcdEffect::Ping(_) | EtcdEffect::PingMember(..)
            )
        );
        let begins = !only_asks && self.lanes.is_free(effect.lane(), now);
        begins
            && self.slow_poll(now).is_some()
            && self.has_old_records(now)
            && !mutant::is(Mutant::OldRecordUsed)
    }

    pub(super) fn has_old_records(&self, now: Moment) -> bool {
        self.known
            .table
            .records
            .as_ref()
            .is_some_and(|(asked, _)| now.since(*asked) > self.policy.timers.gap)
    }

    /// Adds the last failure to the reason if the same kind of work is tried again.
    fn why_retried(&self, effect: &Effect, reason: &Reason) -> Option<Reason> {
        if reason.code.needs_operator() {
            return None; // such a reason names the failure already
        }
        if matches!(effect, Effect::Draft(DraftEffect::Discard { .. })) {
            return None; // it follows a failed preparation, whose error is not its own
        }
        let lane = effect.lane();
        if lane == Lane::Etcd && self.known.etcd.failed_call != Some(effect.name()) {
            return None;
        }
        let other = self.lanes.running(lane).is_some_and(|running| running != effect);
        let failure = self.known.why_failed(effect).filter(|_| lane == Lane::Data || !other)?;
        let text =
            alloc::format!("{}; the last try failed, retrying: {}", reason.text, failure.text);
        Some(Reason::new(ReasonCode::Retrying, text))
    }

    pub(super) fn begin(
        &mut self,
        now: Moment,
        effect: Effect,
        why: Option<(&'static str, &Reason)>,
        turn: &mut Turn,
    ) -> bool {
        let free = self.lanes.is_free(effect.lane(), now);
        if free {
            self.counter += 1;
            if effect.lane() == Lane::Draft {
                self.known.preparation.began();
            }
            self.known.local.began(&effect, self.known.table.ctrl().map(|it| it.attempt));
            self.lanes.begin(&effect);
            let why = why.map(|(rule, reason)| Explanation { rule, reason: reason.clone() });
            turn.effects.push(RequestedEffect { effect, why });
        }
        free
    }

    /// The view, if everything in it was read and is recent enough to act on.
    pub(super) fn view(&self, now: Moment) -> Result<ClusterView<'_>, Reason> {
        let blind = |what: &str| {
            let text = alloc::format!("{what}; the agent reads it again before taking any action");
            let trouble = self
                .known
                .trouble(Lane::LockTable, "the agent takes no action until that store works");
            trouble.unwrap_or_else(|| Reason::new(ReasonCode::Blind, text))
        };
        let known = &self.known;
        let gap = self.policy.timers.gap;
        if !(self.policy.proven || known.cluster.proven) {
            return Err(self.unproven());
        }
        if known.table.must_read || (self.has_old_records(now) && self.slow_poll(now).is_none()) {
            return Err(blind(
                "the lock table has changed since it was read, or was read too long ago",
            ));
        }
        if known.machine.must_observe
            || known
                .machine
                .observation
                .as_ref()
                .is_some_and(|(observed_at, _)| now.since(*observed_at) > gap)
        {
            let text = "the state of this machine was read too long ago; the agent reads it again before \
                        taking any action";
            return Err(Reason::new(ReasonCode::Blind, text));
        }
        self.beside_older_agents(now).map_or(Ok(()), Err)?;
        let view = self.last_view(now)?;
        self.outdated(view.ctrl).map_or(Ok(view), Err)
    }

    /// The latest view, however old: to report from, never to act on.
    pub(super) fn last_view(&self, now: Moment) -> Result<ClusterView<'_>, Reason> {
        let blind = |what: &'static str| Reason::new(ReasonCode::Blind, what);
        let known = &self.known;
        if known.cluster.uid.is_none() && known.cluster.discovered == Some(None) {
            let text = "there is no cluster.json under this prefix: either no cluster was created \
                        here yet, or ETCDADM_CLUSTER_SNAPSHOTS_S3_URI is wrong";
            return Err(Reason::new(ReasonCode::NotFounded, text));
        }
        let (_, records) = known.table.records.as_ref().ok_or_else(|| {
            let text = "the agent takes no action until it has read the lock table";
            let trouble =
                known.trouble(Lane::LockTable, "the agent takes no action until that store works");
            trouble.unwrap_or_else(|| blind(text))
        })?;
        let (observed_at, observation) = known.machine.observation.as_ref().ok_or_else(|| {
            blind("the agent takes no action until it has read the state of this machine")
        })?;
        let ctrl = records.ctrl.as_ref().ok_or_else(|| self.registry_lost())?;
        if observation.persistent_state.uid.as_ref().is_some_and(|uid| *uid != ctrl.uid) {
            let text = "this machine belongs to a different cluster than the one under this prefix, so the \
                        agent changes nothing here: check ETCDADM_CLUSTER_SNAPSHOTS_S3_URI";
            return Err(Reason::new(ReasonCode::Foreign, text));
        }
        let held = records.seat_of(&self.me.instance, &observation.persistent_state);
        let seat = self.own_seat(ctrl, held, observation)?;
        if let Some(Seat { name: held, .. }) = held.filter(|held| held.id != seat.id) {
            let text = alloc::format!(
                "this machine belongs to {held}, but ETCD_NAME says {}: correct ETCD_NAME; until \
                 then the agent changes nothing here",
                self.me.name
            );
            return Err(Reason::new(ReasonCode::Foreign, text));
        }
        if let Some(another) = self.serves_another_cluster(ctrl, seat, records, observation) {
            return Err(another);
        }
        self.why_clone().map_or(Ok(()), Err)?;
        let mine = records.seat(seat.id);
        let view = ClusterView {
            now,
            core: self,
            ctrl,
            records,
            observation,
            observed_at: *observed_at,
            seat_id: seat.id,
            mine,
            diverged: None,
            restore: Decided::default(),
        };
        let diverged = view.find_diverged().map(Box::new);
        Ok(ClusterView { diverged, restore: Decided::default(), ..view })
    }

    pub(super) fn registry_lost(&self) -> Reason {
        let uid = self.uid().unwrap_or_default();
        let text = alloc::format!(
            "the lock table has no record of cluster {uid}: check that the settings name the right store and \
             table, in the right region; then restore the table from its backup; until then the agent \
             takes no action"
        );
        Reason::new(ReasonCode::RegistryLost, text)
    }

    /// Begins the regular reads of this machine and of the table.
    fn begin_reads(&mut self, now: Moment, periods: Periods, turn: &mut Turn) {
        let timers = self.policy.timers;
        let due = |last: Option<Moment>, period| last.is_none_or(|last| now.since(last) >= period);
        // A view is expensive, so it is built only if the lane is free.
        let observes_now =
            self.known.machine.must_observe || due(self.known.asked.observation, periods.observe);
        if observes_now && self.lanes.is_free(Lane::Observe, now) {
            let check_at = self.view(now).ok().and_then(|view| view.check_at());
            if self.begin(now, Effect::Observe { check_at }, None, turn) {
                self.known.asked.observation = Some(now);
            }
        }
        let reads = self.known.cluster.uid.is_some();
        let is_for_vote = self.slow_poll(now).is_some()
            && self.has_old_records(now)
            && due(self.known.asked.votes, periods.vote);
        if reads
            && (self.known.table.must_read
                || is_for_vote
                || due(self.known.asked.records, periods.read))
            && self.begin(now, Effect::Table(TableEffect::ReadRecords), None, turn)
        {
            self.known.asked.records = Some(now);
        }
        // No cluster was found, but another agent may still create or adopt one.
        let is_missing = !reads && self.known.cluster.discovered == Some(None);
        let period = if is_missing { timers.vote } else { periods.discover };
        if is_missing && self.known.asked.discovery.is_none() {
            self.known.asked.discovery = Some(now);
        }
        if (reads || is_missing)
            && due(self.known.asked.discovery, period)
            && self.begin(now, Effect::Table(TableEffect::Discover), None, turn)
        {
            self.known.asked.discovery = Some(now);
        }
    }

    /// Begins the regular exchange of votes. A late vote is written as soon as there is a view, because two missed
    /// votes look like silence.
    fn begin_exchange(&mut self, now: Moment, periods: Periods, turn: &mut Turn) {
        let is_due = self.known.asked.votes.is_none_or(|last| now.since(last) >= periods.vote)
            || self.awaits_first_vote();
        let is_wanted = is_due
            || self.known.exchange.is_vote_late
            || periods.early == Some(EarlyExchange::Vote);
        if !is_wanted && periods.early == Some(EarlyExchange::Read) {
            self.begin(now, Effect::ReadVotes, None, turn);
        }
        if self.known.cluster.uid.is_none() || !is_wanted || !self.lanes.is_free(Lane::Votes, now) {
            return;
        }
        let view = self.view(now).ok().filter(|_| !self.has_old_records(now));
        // Without a view no vote is written. At the slow pace, waiting for the view saves a second exchange.
        let is_reading =
            self.lanes.running(Lane::LockTable).is_some() || self.known.machine.must_observe;
        let is_blind = view.is_none();
        if is_blind && (!is_due || (is_reading && self.known.pace.recorded.0.is_slow())) {
            return;
        }
        let vote = view.and_then(|view| view.my_vote()).map(Box::new);
        self.known.exchange.is_vote_late = is_blind && self.known.exchange.seq > 0;
        if let Some(vote) = &vote {
            self.known.exchange.seq += 1;
            self.known.pace.sent = vote.calm.map(|_| vote.clone());
        }
        if is_due {
            self.known.asked.votes = Some(now);
        }
        let report = || self.checks.as_ref().map(|it| Box::new(it.own.clone()));
        let effect = vote.map_or(Effect::ReadVotes, |vote| Effect::ExchangeVotes(vote, report()));
        self.begin(now, effect, None, turn);
    }

    fn next_wake(&self, now: Moment, periods: Periods) -> Moment {
        let timers = self.policy.timers;
        let next = |last: Option<Moment>, period| last.map_or(now, |last: Moment| last + period);
        let dues = [
            next(self.known.asked.observation, periods.observe),
            next(self.known.asked.records, periods.read),
            next(self.known.asked.votes, periods.vote),
        ];
        let due = dues.into_iter().filter(|moment| *moment > now).min();
        due.into_iter().chain(self.lanes.next_try(now)).min().unwrap_or(now + timers.poll)
    }

    /// A unique id: a hash of this process's random nonce and a counter.
    pub(super) fn fresh(&self, purpose: &str) -> String {
        let unique = alloc::format!("{}/{}/{purpose}", self.me.nonce.0, self.counter);
        alloc::format!("{}", Digest::of(unique.as_bytes())).chars().take(16).collect()
    }
}
