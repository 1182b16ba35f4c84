//! Watches the cluster, makes events of its changes, and ends a pause whose time is over.
//!
//! Every agent does that, so that no event is lost with one of them. The history keeps each event once.

use super::task::BackgroundTask;
use crate::{
    driver::{
        events::event,
        messages::{AgentMessage, ask_loop},
        reporting::Divergence,
    },
    report::{
        history::{
            EventKind, HistoryEvent, WebhookCall,
            incidents::{REPAIR_STUCK, unsaved_id},
        },
        overview::OverviewDocument,
        units::duration,
    },
};
use protocol::{
    coordinator::{ClusterState, ClusterStatus},
    limits::Timers,
    reason::ReasonCode,
    registry::{ApprovalReason, Phase, WaitingFor, adoption},
    time::{Moment, Span},
    turn::Command,
};
use std::collections::BTreeMap;

/// After so many periods of the saver without a snapshot of new writes, that is an event.
const PERIODS_UNSAVED: u64 = 10;

pub(super) async fn watch(task: BackgroundTask) {
    let timers = task.settings.timers;
    let mut watcher = ChangeWatcher::new(task.executor.config.name.clone(), timers);
    while let Some(view) = task.view_after(timers.poll.half()).await {
        let (Ok(status), Some(outlook), overview) = (view.status, view.outlook, view.overview)
        else {
            continue;
        };
        let divergence = task.executor.reports.lock().divergence.clone();
        if outlook.state == ClusterState::Unknown && divergence.open_choice.is_none() {
            continue; // it may be this node alone that sees nothing, or its clock may not be corrected yet
        }

        let events = watcher.look(
            &status,
            outlook.state,
            &overview,
            &divergence,
            task.executor.ports.clock.now(),
        );
        {
            let mut shared = task.executor.reports.lock();
            events.into_iter().for_each(|event| shared.record(event));
            shared.unsaved_since = watcher.unsaved.map(|(_, since)| since);
        }
        if status.paused_until.is_some_and(|until| until <= overview.now) {
            let (command, by) =
                (Command::EndPause { unix_time: overview.now }, watcher.name.clone());
            // if it is refused, another agent was faster, or the next round tries again
            ask_loop(&task.messages, |reply| AgentMessage::Command(command, by, reply)).await;
        }
    }
}

/// Something that is so now, and for how long it must be so to become an event.
struct Condition {
    /// The same on all agents, and for as long as it lasts.
    key: String,
    event: HistoryEvent,
    hold: Span,
}

struct ChangeWatcher {
    name: String,
    timers: Timers,
    /// When each condition began: by both clocks, and the records' version then. `None` once it is an event.
    conditions: BTreeMap<String, Option<(Moment, u64, u64)>>,
    /// The incarnation that was open when this agent first looked.
    first_opened: Option<u64>,
    /// The first revision that was seen and is in no snapshot, and when it was seen.
    unsaved: Option<(u64, u64)>,
}

impl ChangeWatcher {
    const fn new(name: String, timers: Timers) -> Self {
        Self { name, timers, conditions: BTreeMap::new(), first_opened: None, unsaved: None }
    }

    fn look(
        &mut self,
        status: &ClusterStatus,
        state: ClusterState,
        overview: &OverviewDocument,
        divergence: &Divergence,
        now: Moment,
    ) -> Vec<HistoryEvent> {
        let present = [
            self.state(status, overview),
            self.restored(status, overview, divergence).filter(|_| serves(state)),
            self.diverged(status, overview, divergence),
            self.parked(status, overview),
            self.stuck(status, state, overview),
            self.unsaved(status, state, overview),
        ];
        let present: Vec<Condition> = present.into_iter().flatten().collect();
        self.conditions.retain(|key, _| present.iter().any(|condition| condition.key == *key));
        let has_held = |Condition { key, event, hold }: Condition| {
            let waits = self.conditions.entry(key).or_insert(Some((now, event.at, event.version)));
            let (_, at, version) = waits.take_if(|(since, ..)| now.since(*since) >= hold)?;
            Some(HistoryEvent { at, version, ..event })
        };
        present.into_iter().filter_map(has_held).collect()
    }

    /// A state must last, because an election or a restart of an agent is no event.
    fn state(&self, status: &ClusterStatus, overview: &OverviewDocument) -> Option<Condition> {
        let (short, long) = (self.timers.vote.times(2), self.timers.lin.times(2));
        let (kind, hold) = match ClusterState::parse(&overview.state)? {
            ClusterState::Healthy if status.phase == Phase::Idle => (EventKind::Healthy, short),
            ClusterState::Degraded => (EventKind::Degraded, long),
            ClusterState::Stopped => (EventKind::Stopped, short),
            ClusterState::QuorumLost if status.phase == Phase::Fencing => {
                (EventKind::QuorumLost, Span(0))
            }
            ClusterState::QuorumLost => (EventKind::QuorumLost, short),
            ClusterState::Healthy
            | ClusterState::Founding
            | ClusterState::Restoring
            | ClusterState::Unknown => return None,
        };
        let unwell = overview.members.iter().filter(|member| member.state != "healthy");
        let unwell = unwell
            .map(|member| format!(". {} is {}: {}", member.name, member.state, member.detail));
        let text = overview.summary.clone() + &unwell.collect::<String>();
        // while the cluster is degraded, it is news if another member fails
        let key = if kind == EventKind::Degraded { text.clone() } else { overview.state.clone() };
        Some(Condition { key, event: event(status, kind, &self.name, text, overview.now), hold })
    }

    fn restored(
        &mut self,
        status: &ClusterStatus,
        overview: &OverviewDocument,
        divergence: &Divergence,
    ) -> Option<Condition> {
        // a restore that had ended before this agent started is in the history, or older than it
        let is_done = status.opened && !matches!(status.phase, Phase::Open | Phase::Healing);
        let known = *self
            .first_opened
            .get_or_insert_with(|| status.inc.saturating_sub(u64::from(!is_done)));
        let plan = status
            .plan
            .as_ref()
            .filter(|plan| status.opened && plan.inc > known && plan.attempt > 0)?;
        let (revision, lost) = (plan.source.revision, plan.loss);
        let loss = if divergence.is_set_aside {
            "the writes of another history are set aside".into()
        } else {
            adoption::loss_text(&status.adopted, &plan.source, lost)
        };
        let text = format!(
            "the cluster was restored from revision {revision} and opened to clients; {loss} ({})",
            plan.because
        );
        let event = event(status, EventKind::Restored, &self.name, text, overview.now);
        let event = HistoryEvent { revision: Some(revision), revisions_lost: Some(lost), ..event };
        Some(once(format!("restored-{}", plan.inc), event, Span(0)))
    }

    /// Diverged data becomes an event only after a delay, because the agents may accept it as the last survivor.
    fn diverged(
        &self,
        status: &ClusterStatus,
        overview: &OverviewDocument,
        divergence: &Divergence,
    ) -> Option<Condition> {
        let (id, why) = divergence.open_choice.as_ref()?;
        let text = why.text.to_string();
        let event = event(status, EventKind::ApprovalNeeded, &self.name, text, overview.now);
        Some(once(format!("diverged-{id}"), event, self.timers.lin))
    }

    /// The others wait for the leader's report, which says what it needs.
    fn parked(&self, status: &ClusterStatus, overview: &OverviewDocument) -> Option<Condition> {
        let parked = status.parked?;
        let kind = match parked {
            WaitingFor::Approval(ApprovalReason::NoSource) => EventKind::NoSnapshot,
            WaitingFor::Approval(_) | WaitingFor::MinMembers => EventKind::ApprovalNeeded,
        };
        let text = format!("the restore is waiting for an operator: {}", overview.asked.join(". "));
        let hold = if status.leading { self.timers.poll.half() } else { self.timers.lin };
        let key = format!("attempt-{}-{}", status.attempt, parked.name());
        Some(once(key, event(status, kind, &self.name, text, overview.now), hold))
    }

    /// A repair that has run out of time, or whose etcd keeps failing.
    fn stuck(
        &self,
        status: &ClusterStatus,
        state: ClusterState,
        overview: &OverviewDocument,
    ) -> Option<Condition> {
        let codes = [ReasonCode::Retrying.name(), ReasonCode::EtcdFailed.name()];
        let action = overview.actions.iter().find(|it| codes.contains(&it.code.as_str()));
        let action = action.filter(|_| state != ClusterState::Healthy)?;
        let text = format!("a repair needs an operator: {}", action.text);
        let event = HistoryEvent {
            code: Some(action.code.clone()),
            webhook: Some(WebhookCall::named(REPAIR_STUCK)),
            ..event(status, EventKind::Step, &self.name, text, overview.now)
        };
        Some(Condition { key: REPAIR_STUCK.into(), event, hold: self.timers.lin })
    }

    /// Without writes no snapshot is saved, so the age of the newest one says nothing.
    fn unsaved(
        &mut self,
        status: &ClusterStatus,
        state: ClusterState,
        overview: &OverviewDocument,
    ) -> Option<Condition> {
        let saved = overview.snapshot.as_ref().map_or(0, |snapshot| snapshot.revision);
        let highest =
            status.members.iter().filter(|it| it.fresh).map(|it| it.revision).max().unwrap_or(0);
        // At the slow pace the saver's report is minutes old, so only the saver can tell.
        let is_saver = status.newest.as_ref().is_some_and(|own| own.revision == saved);
        let is_known = is_saver || !status.pace.is_slow();
        let waits = self.unsaved.filter(|(revision, _)| saved < *revision);
        let unsaved = waits.or_else(|| (saved < highest).then_some((highest, overview.now)));
        self.unsaved = unsaved.filter(|_| serves(state) && is_known && status.save_period.0 > 0);
        self.unsaved?;
        let hold = status.save_period.times(PERIODS_UNSAVED);
        let text = format!(
            "no snapshot was saved for {} despite writes to etcd; `requorum explain` says why",
            duration(hold.0 / 1000)
        );
        let key = unsaved_id(status.inc, saved);
        Some(once(key, event(status, EventKind::NoSnapshot, &self.name, text, overview.now), hold))
    }
}

/// A prepared restore is opened before any member runs, and its members may never find each other.
const fn serves(state: ClusterState) -> bool {
    matches!(state, ClusterState::Healthy | ClusterState::Degraded)
}

/// A condition that is an event at most once in the life of the cluster.
fn once(key: String, event: HistoryEvent, hold: Span) -> Condition {
    Condition { event: HistoryEvent { id: key.clone(), ..event }, key, hold }
}
