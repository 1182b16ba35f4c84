//! Groups the webhook's events by topic, and finds the incidents that are over.
//!
//! A receiver such as PagerDuty keeps one incident for each topic, so each topic needs an event that resolves it. Open
//! incidents are read from the history, so any agent can resolve them, also after a restart.

use crate::report::{
    history::{EventKind, HistoryDocument, HistoryEvent, WebhookCall},
    node::SnapshotDocument,
};

/// The name of the call that opens an incident of [`Topic::Repair`].
pub(crate) const REPAIR_STUCK: &str = "repair-stuck";
/// After so many seconds a repair that is still stuck may be announced again.
const REMINDER: u64 = 3600;

/// What an incident is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topic {
    /// The quorum is lost.
    Quorum,
    /// An attempt waits for an operator.
    Approval,
    /// Writes are not saved.
    Snapshots,
    /// A repair fails, or takes longer than it should.
    Repair,
}

impl Topic {
    /// `None` if the webhook is not called for the event.
    pub(crate) fn of(event: &HistoryEvent) -> Option<Self> {
        Some(match event.webhook.as_ref()?.event.as_str() {
            "snapshot-saved" => Self::Snapshots,
            REPAIR_STUCK | "repair-over" => Self::Repair,
            "no-snapshot" if last_saved(event).is_some() => Self::Snapshots,
            "no-snapshot" | "approval-needed" | "approval-over" => Self::Approval,
            _ => Self::Quorum,
        })
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Approval => "approval",
            Self::Snapshots => "snapshots",
            Self::Repair => "repair",
        }
    }

    /// Name and text of the event that resolves it.
    const fn resolution(self) -> (&'static str, &'static str) {
        match self {
            Self::Quorum => ("quorum-back", "the cluster has quorum again"),
            Self::Approval => ("approval-over", "the restore is no longer waiting for an operator"),
            Self::Snapshots => ("snapshot-saved", "snapshots are being saved again"),
            Self::Repair => ("repair-over", "all members are healthy again"),
        }
    }
}

/// The id of the event that writes after revision `saved` are in no snapshot.
pub(crate) fn unsaved_id(inc: u64, saved: u64) -> String {
    format!("unsaved-{inc}-{saved}")
}

fn last_saved(event: &HistoryEvent) -> Option<u64> {
    event.id.strip_prefix("unsaved-")?.split_once('-')?.1.parse().ok()
}

/// Whether the event announces a stuck repair that another agent has announced already.
pub(crate) fn is_announced(event: &HistoryEvent, history: &[HistoryEvent]) -> bool {
    let is_of_repair = |it: &HistoryEvent| Topic::of(it) == Some(Topic::Repair);
    let last = history.iter().rfind(|it| is_of_repair(it) || it.kind == EventKind::Healthy);
    is_of_repair(event)
        && last.is_some_and(|it| is_of_repair(it) && !resolves(it) && event.at < it.at + REMINDER)
}

/// Whether the event ends an incident.
pub(crate) fn resolves(event: &HistoryEvent) -> bool {
    let name = event.webhook.as_ref().map(|call| call.event.as_str());
    matches!(
        name,
        Some("restored" | "quorum-back" | "approval-over" | "snapshot-saved" | "repair-over")
    )
}

/// Whether the event would close another topic's incident at a receiver that is not told the topic.
pub(crate) fn needs_topic(event: &HistoryEvent) -> bool {
    resolves(event) && Topic::of(event) != Some(Topic::Quorum)
}

/// The cluster as one agent sees it. That may be older than the history.
pub(crate) struct ObservedCluster {
    /// An event with the time, the agent's name and the version of the cluster record.
    pub(crate) event: HistoryEvent,
    /// Whether an attempt or diverged data waits for an operator.
    pub(crate) is_parked: bool,
    /// Whether all members are healthy.
    pub(crate) is_healthy: bool,
    /// The newest snapshot.
    pub(crate) snapshot: Option<SnapshotDocument>,
}

impl ObservedCluster {
    /// The events to append for incidents that are open in `history`, and over.
    pub(crate) fn resolutions(&self, history: &HistoryDocument) -> Vec<HistoryEvent> {
        let resolution = |topic: Topic| {
            let at = history.events.iter().rposition(|event| Topic::of(event) == Some(topic))?;
            let (last, later) = history.events[at..].split_first()?;
            let (name, text) = topic.resolution();
            (!resolves(last) && self.is_over(topic, last, later)).then(|| HistoryEvent {
                id: format!("resolved-{}", last.id),
                text: text.into(),
                webhook: Some(WebhookCall::named(name)),
                ..self.event.clone()
            })
        };
        [Topic::Quorum, Topic::Approval, Topic::Snapshots, Topic::Repair]
            .into_iter()
            .filter_map(resolution)
            .collect()
    }

    fn is_over(&self, topic: Topic, trigger: &HistoryEvent, later: &[HistoryEvent]) -> bool {
        match topic {
            // Normally that event is the `quorum-back` itself, but not if operators stopped the cluster in between.
            Topic::Quorum => {
                later.iter().any(|it| matches!(it.kind, EventKind::Healthy | EventKind::Degraded))
            }
            Topic::Repair => self.is_healthy && self.event.at > trigger.at,
            Topic::Approval => self.event.version > trigger.version && !self.is_parked,
            Topic::Snapshots => self.snapshot.as_ref().is_some_and(|snapshot| {
                Some(snapshot.revision) > last_saved(trigger) && snapshot.taken >= Some(trigger.at)
            }),
        }
    }
}
