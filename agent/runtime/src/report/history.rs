//! The history of a cluster: `history.json` in its folder, and the document of `requorum history`.
//!
//! Agents may not delete, so it is one object that they replace. All agents may see the same event and add it; it
//! is kept once. An event also records whether the webhook was called for it, so that one agent does that.

pub(crate) mod incidents;

use super::node::DecisionDocument;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The only format so far.
pub const SCHEMA: &str = "requorum.history/1";
/// The most events that are kept.
pub(crate) const EVENTS_MAX: usize = 500;
/// The largest object in bytes.
pub(crate) const HISTORY_BYTES: usize = 512 << 10;
/// So many of the newest events are kept whatever their kind.
const RECENT: usize = 200;
/// The longest text of an event in bytes.
const TEXT_BYTES: usize = 1024;
/// How many seconds later than its successors an event may arrive and still get its place.
const LATE: u64 = 120;
/// By how many seconds the times of two machines may differ. Beyond that they order events better than the version,
/// which goes back if the lock table is restored.
const SKEW: u64 = 5;

/// `requorum.history/1`. Times are seconds since 1970, by the stores' clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryDocument {
    /// Always `requorum.history/1`.
    pub schema: String,
    /// When the history was begun.
    pub began: u64,
    /// When `snapshot prune` last ran to its end, or null.
    pub pruned: Option<u64>,
    /// The events, the oldest first.
    pub events: Vec<HistoryEvent>,
}

/// What kind of thing happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// All members are healthy.
    Healthy,
    /// There is a quorum, and not all members are healthy.
    Degraded,
    /// Operators stopped so many members that there is no quorum.
    Stopped,
    /// No member reports a quorum.
    QuorumLost,
    /// Clients were let into a restored cluster.
    Restored,
    /// An attempt waits for an operator's approval.
    ApprovalNeeded,
    /// There is no snapshot to restore, or writes have not been saved for long.
    NoSnapshot,
    /// An operator's command was accepted.
    Command,
    /// An attempt to restore was begun, committed or aborted.
    Attempt,
    /// The replacement of a member was begun.
    Replacement,
    /// An old member was removed, or a pause ended by itself.
    Expiry,
    /// An incident that the webhook announced is over.
    Resolved,
    /// A node's etcd crashed repeatedly.
    Crashes,
    /// Any other step of an agent, and kinds that only later versions know.
    #[serde(other)]
    Step,
}

impl EventKind {
    const fn is_state(self) -> bool {
        matches!(
            self,
            Self::Healthy | Self::Degraded | Self::Stopped | Self::QuorumLost | Self::Restored
        )
    }

    /// Whether events of this kind may repeat for days, while a cluster is not repaired.
    const fn may_flood(self) -> bool {
        matches!(self, Self::Step | Self::Crashes | Self::Attempt | Self::Healthy | Self::Degraded)
    }
}

/// One event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryEvent {
    /// No other event has it.
    pub id: String,
    /// When it happened.
    pub at: u64,
    /// Its kind.
    pub kind: EventKind,
    /// The member whose agent did or saw it, or the operator.
    pub by: String,
    /// What happened, and why.
    pub text: String,
    /// The reason code of a step, or the verb of a command.
    pub code: Option<String>,
    /// The incarnation at that time.
    pub inc: u64,
    /// The latest attempt at that time.
    pub attempt: u64,
    /// The version of the cluster record at that time. It orders events better than the clocks of several machines.
    pub version: u64,
    /// Of a restore: the revision of the snapshot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Of a restore: so many revisions were lost at least.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revisions_lost: Option<u64>,
    /// If the webhook is called for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook: Option<WebhookCall>,
}

/// The call of the webhook for one event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebhookCall {
    /// `quorum-lost`, `approval-needed`, `no-snapshot`, `restored`, `quorum-back`, `approval-over`,
    /// `snapshot-saved`, `repair-stuck` or `repair-over`.
    pub event: String,
    /// Which process began the call last, and when.
    pub claim: Option<(String, u64)>,
    /// The receiver's final answer, such as `HTTP 200`.
    pub answer: Option<String>,
}

impl WebhookCall {
    pub(crate) fn named(event: &str) -> Self {
        Self { event: event.into(), ..Self::default() }
    }
}

impl HistoryEvent {
    /// The event as a decision for `status`, if it is one.
    pub(crate) fn decision(&self) -> Option<DecisionDocument> {
        let Self { at, version, by, text, kind, .. } = self.clone();
        let decides = matches!(
            kind,
            EventKind::Command | EventKind::Attempt | EventKind::Replacement | EventKind::Restored
        );
        decides.then_some(DecisionDocument { at, version, by, text })
    }

    fn begins_recovery(&self) -> bool {
        let is_request = matches!(self.code.as_deref(), Some("restore" | "replace"));
        matches!(self.kind, EventKind::Attempt | EventKind::Replacement | EventKind::QuorumLost)
            || (self.kind == EventKind::Command && is_request)
    }
}

/// The first step that an earlier event of its incarnation already tells, as each retry of a learner does.
fn first_repetition(events: &[HistoryEvent]) -> Option<usize> {
    let mut told = BTreeSet::new();
    events.iter().position(|it| {
        matches!(it.kind, EventKind::Step | EventKind::Replacement)
            && !told.insert((it.inc, &it.by, &it.text))
    })
}

impl HistoryDocument {
    /// A history without events.
    pub fn new(now: u64) -> Self {
        Self { schema: SCHEMA.into(), began: now, pruned: None, events: Vec::new() }
    }

    /// Adds an event, unless it is there, or only repeats the last state of the cluster.
    pub(crate) fn add(&mut self, mut event: HistoryEvent) {
        for text in [&mut event.text, &mut event.by] {
            if text.len() > TEXT_BYTES {
                text.replace_range(text.floor_char_boundary(TEXT_BYTES - 3).., "...");
            }
        }
        let last = self.events.iter().rev().find(|it| it.kind.is_state());
        let state = last.map(|last| last.kind);
        // an agent that could not reach the bucket may bring a state that is over
        let is_over = last.is_some_and(|last| last.at > event.at && last.version >= event.version);
        let is_seen = event.kind.is_state() && event.kind != EventKind::Restored;
        let is_same = last.is_some_and(|last| {
            last.kind == event.kind && (last.kind != EventKind::Degraded || last.text == event.text)
        });
        let is_known = self.events.iter().any(|it| it.id == event.id)
            || incidents::is_announced(&event, &self.events);
        if is_known || (is_seen && (is_over || is_same)) {
            return;
        }
        let is_back = state == Some(EventKind::QuorumLost)
            && matches!(event.kind, EventKind::Healthy | EventKind::Degraded);
        let calls = [
            (is_back, "quorum-back"),
            (event.kind == EventKind::QuorumLost, "quorum-lost"),
            (event.kind == EventKind::ApprovalNeeded, "approval-needed"),
            (event.kind == EventKind::NoSnapshot, "no-snapshot"),
            (event.kind == EventKind::Restored, "restored"),
        ];
        let call = calls.into_iter().find(|(applies, _)| *applies);
        event.webhook = call.map(|(_, name)| WebhookCall::named(name)).or(event.webhook);
        let is_later = |it: &&HistoryEvent| {
            let is_ahead = (it.version, it.at) > (event.version, event.at);
            // An incident would look resolved by the end of an earlier one.
            let would_resolve = it.kind == EventKind::Resolved && event.webhook.is_some();
            is_ahead
                && (event.at.saturating_sub(SKEW)..event.at.saturating_add(LATE)).contains(&it.at)
                && !(it.kind.is_state() && event.kind.is_state())
                && !would_resolve
        };
        let later = self.events.iter().rev().take_while(is_later).count();
        self.events.insert(self.events.len() - later, event);
    }

    /// The stored form. Old events are dropped until it fits: first repetitions, then those that may flood.
    pub(crate) fn encode(&mut self) -> Vec<u8> {
        loop {
            let bytes = serde_json::to_vec(self).unwrap_or_default();
            let excess = self.events.len().saturating_sub(EVENTS_MAX);
            if (bytes.len() <= HISTORY_BYTES && excess == 0) || self.events.is_empty() {
                return bytes;
            }
            for _ in 0..if excess > 0 { excess } else { self.events.len().div_ceil(10) } {
                let old = &self.events[..self.events.len().saturating_sub(RECENT)];
                let flooding = || old.iter().position(|it| it.kind.may_flood());
                self.events.remove(first_repetition(old).or_else(flooding).unwrap_or(0));
            }
        }
    }

    /// The events of the last restore, restart or replacement: from the failure until all members were healthy.
    pub fn last_recovery(&self) -> &[HistoryEvent] {
        let events = self.events.as_slice();
        let Some(last) = events.iter().rposition(HistoryEvent::begins_recovery) else { return &[] };
        let is_end =
            |it: &HistoryEvent| matches!(it.kind, EventKind::Healthy | EventKind::Restored);
        let after = events[..last].iter().rposition(is_end).map_or(0, |end| end + 1);
        let begins = |it: &HistoryEvent| it.begins_recovery() || it.kind.is_state();
        let first = events[after..].iter().position(begins).map_or(last, |at| after + at);
        let healthy = events[last..].iter().position(|it| it.kind == EventKind::Healthy);
        &events[first..healthy.map_or(events.len(), |at| last + at + 1)]
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{EventKind::*, *};

    pub(crate) fn event(kind: EventKind, version: u64) -> HistoryEvent {
        HistoryEvent {
            id: format!("{kind:?}-{version}"),
            at: 1000 + version,
            kind,
            by: "etcd1".into(),
            text: "something".into(),
            code: None,
            inc: 1,
            attempt: 0,
            version,
            revision: None,
            revisions_lost: None,
            webhook: None,
        }
    }

    fn history(kinds: &[EventKind]) -> HistoryDocument {
        let mut history = HistoryDocument::new(0);
        (0..).zip(kinds).for_each(|(version, kind)| history.add(event(*kind, version)));
        history
    }

    fn kinds(events: &[HistoryEvent]) -> Vec<EventKind> {
        events.iter().map(|event| event.kind).collect()
    }

    #[test]
    fn what_all_agents_see_is_kept_and_announced_once() {
        let mut history =
            history(&[Healthy, QuorumLost, Step, QuorumLost, Degraded, Degraded, Restored]);
        history.add(event(Restored, 6));
        history.add(HistoryEvent {
            id: "of an agent that was cut off".into(),
            ..event(QuorumLost, 1)
        });
        assert_eq!(kinds(&history.events), [Healthy, QuorumLost, Step, Degraded, Restored]);
        let calls =
            history.events.iter().filter_map(|it| Some(it.webhook.as_ref()?.event.as_str()));
        assert_eq!(calls.collect::<Vec<_>>(), ["quorum-lost", "quorum-back", "restored"]);
    }

    #[test]
    fn another_failure_of_a_degraded_cluster_is_an_event() {
        let mut history = history(&[Degraded]);
        history.add(HistoryEvent { text: "another member is dead".into(), ..event(Degraded, 1) });
        assert_eq!(kinds(&history.events), [Degraded, Degraded]);
    }

    #[test]
    fn a_late_event_gets_its_place() {
        let mut history = HistoryDocument::new(0);
        [(Attempt, 5), (Step, 7), (Step, 6), (QuorumLost, 4)]
            .into_iter()
            .for_each(|(kind, version)| history.add(event(kind, version)));
        assert_eq!(history.events.iter().map(|it| it.version).collect::<Vec<_>>(), [4, 5, 6, 7]);
    }

    #[test]
    fn an_event_after_the_lock_table_went_back_comes_last() {
        let mut history = history(&[Healthy, Command, Replacement]);
        history.add(HistoryEvent { at: 1030, ..event(Degraded, 0) });
        assert_eq!(kinds(&history.events), [Healthy, Command, Replacement, Degraded]);
    }

    #[test]
    fn a_night_of_retried_learners_does_not_push_out_the_failover() {
        let retries = [Replacement, Step].repeat(600);
        let mut history = history(&[&[Attempt, Restored][..], &retries].concat());
        history.events.iter_mut().for_each(|it| it.text = format!("{:?}", it.kind));
        history.encode();
        assert_eq!(kinds(&history.events[..4]), [Attempt, Restored, Replacement, Step]);
    }

    #[test]
    fn a_night_of_aborted_attempts_does_not_push_out_a_restore() {
        let mut history = history(&[&[Command, Restored][..], &[Attempt; 3000]].concat());
        assert!(history.encode().len() <= HISTORY_BYTES && history.events.len() == EVENTS_MAX);
        assert_eq!(kinds(&history.events[..2]), [Command, Restored]);
        assert_eq!(history.events.last().map(|it| it.version), Some(3001));
        for version in 4000..4400 {
            history.add(HistoryEvent { text: "\u{1}".repeat(5000), ..event(Command, version) });
        }
        assert!(history.events.last().is_some_and(|it| it.text.ends_with("...")));
        let bytes = history.encode();
        assert!(bytes.len() <= HISTORY_BYTES, "{}", bytes.len());
        assert_eq!(serde_json::from_slice::<HistoryDocument>(&bytes).ok(), Some(history));
    }

    #[test]
    fn the_last_recovery_reaches_from_the_failure_to_the_repair() {
        let first = [Healthy, QuorumLost, Attempt, Restored, Healthy, Command];
        let second = [Degraded, QuorumLost, Attempt, Step, Attempt, Restored, Step, Healthy];
        let all = history(&[&first[..], &second, &[Command, Degraded]].concat());
        assert_eq!(kinds(all.last_recovery()), second);
        assert_eq!(kinds(history(&first[..3]).last_recovery()), [QuorumLost, Attempt]);
        assert_eq!(history(&[Healthy, Command]).last_recovery(), []);
    }
}
