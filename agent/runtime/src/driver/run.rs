//! The agent's loop: it waits for an event, lets the coordinator decide, and starts the effects that it asks
//! for.

use super::{
    checker::Checker,
    crashes::CrashCounter,
    events,
    messages::{AgentMessage, AgentView},
    perform::EffectContext,
    reason_log::ReasonLog,
    reporting::Reporter,
};
use crate::{
    driver::executor::{Executor, NodeConfig, Ports},
    report::{
        cost::RequestWindow,
        history::{EventKind, HistoryEvent},
        node::{NodeReport, RuleDocument},
        overview::{OverviewDocument, OverviewSources, agent_reports},
        promise::{PromiseDocument, name_long_work},
    },
};
use agent_ports::{
    node_checks::NodeChecks, rehearser::Rehearser, requests::RequestCounter, watchdog::Watchdog,
};
use protocol::{
    checks::{Check, CheckInput, CheckKind, CheckResult},
    cluster::SeatId,
    coordinator::{BackupState, ClusterStatus, Coordinator, Outlook, Policy},
    observation::Identity,
    reason::{Reason, ReasonCode},
    registry::WriteOutcome,
    skew,
    time::{Moment, Span},
    turn::{
        CommandReply, Effect, Event, Explanation, Lane, MachineEffect, Outcome, RequestedEffect,
        Ticket, Turn,
    },
};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
};

struct EffectAnswer {
    lane: Lane,
    asked: Moment,
    outcome: Outcome,
    is_start: bool,
}

/// What an agent uses besides its ports. A command that only observes needs none of it but `unit`.
#[derive(Default)]
pub struct AgentParts {
    /// Notified after each turn.
    pub watchdog: Option<Arc<dyn Watchdog>>,
    /// Counts the requests to the stores, for the agent's report.
    pub requests: Option<RequestCounter>,
    /// The systemd unit of etcd, for the commands that `status` suggests.
    pub unit: Option<String>,
    /// Tests a restore.
    pub rehearser: Option<Arc<dyn Rehearser>>,
    /// Repeats those checks of `doctor` that a restore depends on.
    pub node_checks: Option<Arc<dyn NodeChecks>>,
}

/// One agent: its coordinator, and the effects that run for it.
pub struct Agent {
    core: Coordinator,
    executor: Executor,
    identity: Identity,
    reasons: Vec<Reason>,
    reporter: Reporter,
    /// How often the lock table is read.
    poll: Span,
    /// It reads and reports, and has no member.
    observes: bool,
    /// Where the reply to each open command goes, and its event if it is accepted.
    reply_senders: BTreeMap<Ticket, (oneshot::Sender<CommandReply>, Option<HistoryEvent>)>,
    last_ticket: u64,
    reason_log: ReasonLog,
    answers: (mpsc::Sender<EffectAnswer>, mpsc::Receiver<EffectAnswer>),
    /// Running effects. They are aborted when the agent ends.
    effects: JoinSet<()>,
    /// Ends the latest effect of each lane early.
    cancellers: BTreeMap<Lane, oneshot::Sender<()>>,
    /// Notified after each turn.
    watchdog: Option<Arc<dyn Watchdog>>,
    /// Its requests to the stores, if they are counted.
    requests: Option<RequestWindow>,
    /// The systemd unit of its etcd.
    unit: Option<String>,
    backup: BackupState,
    started: Moment,
    crashes: CrashCounter,
    checker: Checker,
    /// The last event of each check of the node, and under `None` of the snapshots' checks, so that no event is repeated.
    checked: HashMap<Option<CheckKind>, Option<String>>,
}

impl Agent {
    /// An agent that has not observed anything yet.
    pub fn new(
        policy: Policy,
        identity: Identity,
        ports: Ports,
        config: NodeConfig,
        parts: AgentParts,
    ) -> Self {
        let mut executor = Executor::new(ports, config);
        executor.records_table_state = !policy.observes;
        Self {
            started: executor.ports.clock.now(),
            poll: policy.timers.poll,
            observes: policy.observes,
            core: Coordinator::new(policy, identity.clone()),
            executor,
            identity,
            reasons: Vec::new(),
            reporter: Reporter::default(),
            reply_senders: BTreeMap::new(),
            last_ticket: 0,
            reason_log: ReasonLog::default(),
            answers: mpsc::channel(64),
            effects: JoinSet::new(),
            cancellers: BTreeMap::new(),
            watchdog: parts.watchdog,
            requests: parts.requests.map(RequestWindow::new),
            unit: parts.unit,
            crashes: CrashCounter::default(),
            checker: Checker::new(parts.rehearser, parts.node_checks),
            checked: HashMap::new(),
            backup: BackupState::default(),
        }
    }

    /// An executor that shares this agent's reports and events.
    pub fn executor(&self) -> Executor {
        self.executor.clone()
    }

    /// Runs until `stop` is sent. etcd keeps running afterwards. If its pod ends, the agent signs off first.
    pub async fn run(
        mut self,
        mut messages: mpsc::Receiver<AgentMessage>,
        mut stop: oneshot::Receiver<()>,
    ) {
        let mut turn = self.core.turn(self.now(), Event::Tick);
        let mut is_ending = false;
        loop {
            self.stop_if_held().await;
            self.process(&turn);
            if is_ending && self.core.may_exit(self.now()) {
                return;
            }
            if let Some(watchdog) = &self.watchdog {
                watchdog.keep_alive();
            }
            let has_facts = !self.executor.reports.lock().check_inputs.is_empty();
            let rest = if has_facts { 0 } else { turn.wake_at.since(self.now()).0 };
            let rest = Duration::from_millis(rest.max(1));
            let event = tokio::select! {
                biased;
                _ = &mut stop, if !is_ending => {
                    if !self.executor.ports.service.has_container_ended() {
                        return;
                    }
                    is_ending = true;
                    Event::PodEnds
                }
                Some(answer) = self.answers.1.recv() => {
                    self.count_crashes(&answer);
                    let EffectAnswer { lane, asked, outcome, .. } = answer;
                    Event::Done { lane, asked, outcome }
                }
                Some((check, result)) = self.checker.ended() => {
                    self.record_check(&check, &result);
                    Event::Checks(CheckInput::Ended(check.into(), result))
                }
                Some(message) = messages.recv() => {
                    turn = self.answer_message(message);
                    continue;
                }
                () = tokio::time::sleep(rest) => self.tick(),
            };
            turn = self.core.turn(self.now(), event);
        }
    }

    fn now(&self) -> Moment {
        self.executor.ports.clock.now()
    }

    /// The next fact for the checks of the backups if one is waiting, or else a tick.
    fn tick(&self) -> Event {
        self.executor.reports.lock().check_inputs.pop().map_or(Event::Tick, Event::Checks)
    }

    fn record_check(&mut self, check: &Check, result: &CheckResult) {
        if matches!(result, CheckResult::Listed(_) | CheckResult::Links(_)) {
            return; // neither passed nor failed
        }
        let text = events::of_check(check, result);
        let kind = check.is_of_readiness().then(|| check.kind());
        let is_new = self.checked.insert(kind, text.clone()).flatten() != text;
        let (Some(text), Ok(status)) = (text.filter(|_| is_new), self.core.status(self.now()))
        else {
            return;
        };
        let code =
            matches!(result, CheckResult::Failed(..)).then_some(ReasonCode::RehearsalFailed.name());
        match code {
            Some(code) => tracing::warn!(reason = code, "{text}"),
            None => tracing::info!("{text}"),
        }
        let event = self.event(&status, &self.identity.name, (EventKind::Step, text));
        self.executor.reports.lock().record(HistoryEvent { code: code.map(Into::into), ..event });
    }

    /// Logs the reasons of a turn, sends the replies to commands, and starts the effects.
    fn process(&mut self, turn: &Turn) {
        self.log_reasons(&turn.reasons);
        for (ticket, reply) in &turn.replies {
            if let Some((sender, event)) = self.reply_senders.remove(ticket) {
                if let Some(event) = event.filter(|_| matches!(reply, CommandReply::Accepted(_))) {
                    self.executor.reports.lock().record(event);
                }
                drop(sender.send(reply.clone())); // nobody may wait for it any more
            }
        }
        for canceller in turn.cancelled.iter().filter_map(|lane| self.cancellers.remove(lane)) {
            canceller.send(()).ok(); // the effect may have ended just now
        }
        self.checker.follow(
            self.core.running_checks(),
            &self.executor,
            self.core.uid().unwrap_or_default(),
        );
        let status = self.core.status(self.now()).ok();
        let seat_id = status.as_ref().and_then(|status| self.seat_in(status));
        let context = EffectContext { uid: self.core.uid().map(ToOwned::to_owned), seat_id };
        for RequestedEffect { effect, why, .. } in &turn.effects {
            if matches!(effect, Effect::ExchangeVotes(..)) {
                let outlook = self.core.outlook(self.now()).ok();
                let report = self.report(status.as_ref().zip(outlook.as_ref()));
                self.executor.reports.lock().own = Some(report);
            }
            if *effect == Effect::ReadVotes {
                self.executor.reports.lock().silence = self.core.report_of_silence(self.now());
            }
            let event = status.as_ref().zip(why.as_ref()).and_then(
                |(status, Explanation { reason, .. })| {
                    let event =
                        self.event(status, &self.identity.name, events::of_effect(effect, reason)?);
                    Some(HistoryEvent { code: Some(reason.code.name().into()), ..event })
                },
            );
            self.start_effect(effect.clone(), context.clone(), event);
        }
    }

    fn count_crashes(&mut self, answer: &EffectAnswer) {
        if answer.is_start && answer.outcome == Outcome::Ok {
            self.crashes.started(self.now());
        }
        let Outcome::Observed(seen, _) = &answer.outcome else { return };
        if let Some(status) = seen.etcd.status() {
            self.crashes.answered(status);
        }
        if let Some(text) =
            self.crashes.observed(answer.asked, seen.process, seen.etcd_error.as_deref())
            && let Ok(status) = self.core.status(self.now())
        {
            let event = self.event(&status, &self.identity.name, (EventKind::Crashes, text));
            self.executor.reports.lock().record(event);
        }
    }

    fn seat_in(&self, status: &ClusterStatus) -> Option<SeatId> {
        let mut members = status.members.iter();
        members.find(|member| member.name == self.identity.name).map(|member| member.seat_id)
    }

    fn event(
        &self,
        status: &ClusterStatus,
        by: &str,
        (kind, text): (EventKind, String),
    ) -> HistoryEvent {
        events::event(status, kind, by, text, self.executor.ports.clock.unix())
    }

    /// Starts an effect. If it succeeds, `event` goes into the history.
    fn start_effect(
        &mut self,
        effect: Effect,
        context: EffectContext,
        event: Option<HistoryEvent>,
    ) {
        let (executor, answers, asked) =
            (self.executor.clone(), self.answers.0.clone(), self.now());
        while self.effects.try_join_next().is_some() {} // their outcomes came through the channel
        let (canceller, cancelled) = oneshot::channel();
        self.cancellers.insert(effect.lane(), canceller);
        if effect == Effect::Machine(MachineEffect::Stop) {
            self.crashes.stopping();
        }
        let is_start = matches!(effect, Effect::Machine(MachineEffect::Start(..)));
        self.effects.spawn(async move {
            tracing::debug!(effect = effect.name(), "begins");
            let outcome = tokio::select! {
                biased;
                Ok(()) = cancelled => Outcome::Cancelled,
                done = executor.perform(&context, &effect) => done,
            };
            let is_refused = matches!(outcome, Outcome::Written(it) if it != WriteOutcome::Applied);
            if let Some(event) = event.filter(|_| {
                !is_refused && outcome.failure().is_none() && outcome != Outcome::Cancelled
            }) {
                executor.reports.lock().record(event);
            }
            // this fails only if the agent is ending
            drop(
                answers.send(EffectAnswer { lane: effect.lane(), asked, outcome, is_start }).await,
            );
        });
    }

    /// The report of this process at this moment.
    fn report(&mut self, seen: Option<(&ClusterStatus, &Outlook)>) -> NodeReport {
        let seat_id = seen.and_then(|(status, _)| self.seat_in(status));
        let (now, unix) = (self.now(), self.executor.ports.clock.unix());
        let awaited = self.core.awaited_nodes(now);
        let report = self.reporter.report(seen, seat_id, &self.reasons, &awaited, unix);
        let progress = self.executor.snapshots.progress(now);
        let requests = self.requests.as_mut().and_then(|window| window.report(now));
        let shared = self.executor.reports.lock();
        let earlier = shared.read.values().map(|report| &report.backup).chain([&self.backup]);
        if let Some(backup) =
            self.core.backup_state(now, report.written, earlier.cloned().collect())
        {
            self.backup = backup;
        }
        NodeReport {
            unit: self.unit.clone(),
            backup: self.backup.clone(),
            decided: shared.decided.clone(),
            disk: shared.disk.clone(),
            storage: shared.storage.clone(),
            progress,
            requests,
            ..report
        }
    }

    fn view(&mut self) -> AgentView {
        let (status, outlook) = (self.core.status(self.now()), self.core.outlook(self.now()));
        let own = self.report(status.as_ref().ok().zip(outlook.as_ref().ok()));
        let mut shared = self.executor.reports.lock();
        shared.divergence.open_choice = self.core.open_choice(self.now());
        shared.divergence.is_set_aside = self.core.has_set_history_aside(self.now());
        shared.checks = self.core.check_summary(self.now()).map(Into::into);
        let overview = match (&status, &outlook) {
            (Ok(status), Ok(outlook)) => {
                let own = (self.seat_in(status).filter(|_| !self.observes), &own);
                let (reports, pruned) =
                    (&shared.read, shared.unpruned_since.map(|_| shared.pruned));
                let diverged = &self.core.diverged_members(self.now());
                let awaited = &self.core.awaited_nodes(self.now());
                let sources =
                    OverviewSources { status, outlook, diverged, awaited, reports, own, pruned };
                sources.overview()
            }
            (Err(why), _) | (_, Err(why)) => OverviewDocument::unknown(why, &own, self.observes),
        };
        let members = status.as_ref().map_or(&[][..], |status| &status.members);
        let reports =
            agent_reports(members, &shared.read, (&self.identity.name, &own), self.observes);
        let now = self.now();
        let mut advice = self.core.advice(now, &reports);
        if let Some(action) = advice.actions.iter_mut().find(|it| it.goes_back_to_backup()) {
            let warning = self.executor.ports.service.rollback_warning();
            action.text.extend(warning.map(|text| format!(". Warning: {text}")));
        }
        let promise = self.core.promise(now, &reports).filter(|_| advice.actions.is_empty());
        let nodes = overview.members.iter();
        let work = Vec::from_iter(nodes.filter_map(|it| Some((&*it.name, it.progress.as_ref()?))));
        shared.promise = promise.map(|it| PromiseDocument::new(it, own.written, &work));
        name_long_work(&mut advice.actions, &work);
        let mut overview = overview.with_advice(&advice);
        if self.core.own_member_lacks_quorum(now) {
            overview.mark_without_quorum();
        }
        if self.core.is_starting(now, now.since(self.started)) {
            overview.mark_starting();
        }
        let (unpruned_since, unsaved_since) = (shared.unpruned_since, shared.unsaved_since);
        AgentView {
            status,
            reasons: self.reasons.clone(),
            outlook: outlook.ok(),
            overview,
            unpruned_since,
            unsaved_since,
        }
    }

    /// Logs the reasons that are worth a line. `Blind` is left out: it only tells that a read is
    /// under way.
    fn log_reasons(&mut self, reasons: &[Explanation]) {
        let reasons = reasons.iter().filter(|it| it.reason.code != ReasonCode::Blind);
        let mut shown = Vec::from_iter(reasons.clone().map(|it| it.reason.clone()));
        match skew::clock_reason(self.executor.ports.clock.ahead()) {
            // so that it is logged again if the clock is wrong again
            None => self.reason_log.forget(ReasonCode::ClockWrong),
            Some(_) if shown.is_empty() => {}
            Some(reason) => shown.push(reason),
        }
        if !shown.is_empty() {
            self.executor.reports.lock().rules = reasons.map(RuleDocument::from).collect();
            shown.extend(self.executor.reports.lock().local_reasons.iter().cloned());
            let (exit, doubt) = {
                let reports = self.executor.reports.lock();
                (reports.last_exit.clone(), reports.doubt.clone())
            };
            shown.extend(self.crashes.reasons(self.now(), exit, doubt));
            shown.extend(self.core.findings(self.now()));
            shown.sort_by_key(|reason| !reason.code.needs_operator());
        }
        for reason in self.reason_log.add(&shown, self.now()) {
            tracing::info!(reason = reason.code.name(), "{}", reason.text);
        }
        if !shown.is_empty() {
            self.reporter.take_reasons(&shown, self.now(), self.poll);
            self.reasons = shown;
        }
    }

    fn answer_message(&mut self, message: AgentMessage) -> Turn {
        match message {
            AgentMessage::Status(reply) => {
                drop(reply.send(self.view())); // nobody may wait for it any more
                self.core.turn(self.now(), self.tick())
            }
            AgentMessage::Preview(request, min_etcd, reply) => {
                drop(reply.send(self.core.preview(self.now(), &request, min_etcd)));
                self.core.turn(self.now(), Event::Tick)
            }
            AgentMessage::Command(command, by, reply) => {
                let event = self.core.status(self.now()).ok().and_then(|status| {
                    let asked = events::of_command(&command, &self.identity.name, &status)?;
                    let event = self.event(&status, &by, asked);
                    Some(HistoryEvent { code: Some(command.name().into()), ..event })
                });
                self.last_ticket += 1;
                let ticket = Ticket(self.last_ticket);
                self.reply_senders.insert(ticket, (reply, event));
                self.core.turn(self.now(), Event::Operator(ticket, command))
            }
        }
    }

    /// For drills: if this agent leads an attempt in the phase that `REQUORUM_HOLD` names, it stops here
    /// before it acts in that phase, until the drill writes `continue` to the file `hold`.
    async fn stop_if_held(&self) {
        let Some(point) = &self.executor.config.hold else { return };
        let Ok(status) = self.core.status(self.now()) else { return };
        // the founding of a cluster passes the same phases, but is no attempt
        if status.leading && status.attempt > 0 && status.phase.name() == point {
            let file = self.executor.config.state_dir.join("hold");
            let is_released = || std::fs::read(&file).is_ok_and(|text| text == b"continue\n");
            if is_released() {
                return;
            }
            if let Err(error) = std::fs::write(&file, format!("hold {point}\n")) {
                tracing::error!(%error, "can't write the file `hold`, which tells a drill that the agent has stopped");
            }
            tracing::warn!(point, "the agent stops in this phase, because REQUORUM_HOLD is set");
            while !is_released() {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}
