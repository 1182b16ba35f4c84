//! Remembers what was observed on this machine, and what was done to it.

use crate::{
    cluster::{ClusterId, MemberId},
    coordinator::known::{
        lanes::LEARNER_DOUBLINGS, operator_stops::OperatorStops, progress::Progress,
    },
    limits::Timers,
    member_data::EtcdVerdict,
    observation::{AttemptId, LogState, LogSummary, MemberHost, NodeObservation},
    time::Moment,
    turn::ListedMember,
};
use alloc::{collections::BTreeSet, string::String, vec::Vec};

/// How many starts of etcd may fail before its data is examined.
pub(crate) const STARTS_IN_VAIN: u32 = 2;

/// This machine and its data dir as they were last observed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct MachineHistory {
    pub(crate) observation: Option<(Moment, NodeObservation)>,
    /// The machine has changed since the last observation.
    pub(crate) must_observe: bool,
    /// When the machine last changed. An observation that began earlier shows the state before.
    pub(crate) changed: Option<Moment>,
    pub(crate) stops: OperatorStops,
    /// The member whose data etcd last tried to open, and the result. The id is `None` if the log names no member.
    pub(crate) opened_data: Option<(Option<MemberId>, EtcdVerdict)>,
    /// The data dir's file system, whether it holds a log, and when either last changed.
    pub(crate) data_since: Option<((Option<String>, bool), Moment)>,
}

impl MachineHistory {
    pub(crate) fn found_data(&mut self, asked: Moment, observation: &NodeObservation) {
        let found = (observation.data.fs.clone(), observation.data.log != LogState::Missing);
        let same = self.data_since.take().filter(|(before, _)| *before == found);
        self.data_since = same.or(Some((found, asked)));
    }

    /// Records whether etcd opened a copy of the data that was observed last.
    pub(crate) fn tried_data(&mut self, opened: EtcdVerdict) {
        let held =
            self.observation.as_ref().and_then(|(_, observation)| observation.data.log.owner());
        self.opened_data = Some((held.map(|(_, member_id)| member_id), opened));
    }

    /// Marks all earlier observations of this machine as out of date.
    pub(crate) const fn mark_changed(&mut self, now: Moment) {
        (self.must_observe, self.changed) = (true, Some(now));
    }
}

/// The starts and answers of this machine's etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct EtcdHistory {
    /// How often etcd was started since it last answered, and when it was started last.
    pub(crate) starts: u32,
    pub(crate) started_at: Option<Moment>,
    /// Whether that start was a learner's.
    pub(crate) is_learner: bool,
    /// Since when etcd runs without having answered.
    pub(crate) unanswered: Option<Moment>,
    /// When this machine's member last proved a quorum, and of which cluster.
    pub(crate) reached: Option<(ClusterId, Moment)>,
    /// When this machine's etcd last refused the agent's requests.
    pub(crate) refused: Option<Moment>,
    /// `ran` as this process wrote it, until the member is started for the first time.
    pub(crate) unstarted: Option<MemberHost>,
    /// The highest revision of this machine's member, with its incarnation.
    pub(crate) revision: (u64, u64),
    pub(crate) progress: Progress,
    pub(crate) listed: Option<(Moment, Vec<ListedMember>)>,
    /// When a membership change last failed, and why. Kept here because the next member list clears the lane's failure.
    pub(crate) failed_change: Option<(Moment, String)>,
    /// The name of the last call to etcd that failed.
    pub(crate) failed_call: Option<&'static str>,
    /// When this agent last disarmed alarms, or tried to.
    pub(crate) disarmed: Option<Moment>,
    /// When this agent last committed an empty entry.
    pub(crate) empty_entry: Option<Moment>,
    /// The voters that etcd had listed before that entry.
    pub(crate) voters_before_entry: BTreeSet<MemberId>,
    /// When the last seal that succeeded began.
    pub(crate) sealed: Option<Moment>,
    pub(crate) pings: Option<Pings>,
}

/// The latest pings that followed each other without a gap, and had the same number of answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Pings {
    pub(crate) answering: usize,
    pub(crate) first: Moment,
    pub(crate) last: Moment,
}

impl EtcdHistory {
    pub(crate) fn listed_voters(&self) -> BTreeSet<MemberId> {
        let listed = self.listed.iter().flat_map(|(_, members)| members);
        listed.filter(|it| !it.learner).map(|it| it.id).collect()
    }

    pub(crate) fn take_empty_entry(&mut self, now: Moment) {
        // Lists use the same lane, so this one is from before the entry.
        (self.voters_before_entry, self.empty_entry) = (self.listed_voters(), Some(now));
    }

    pub(crate) fn take_ping(
        &mut self,
        now: Moment,
        asked: Moment,
        answering: usize,
        timers: &Timers,
    ) {
        let same =
            self.pings.filter(|it| it.answering == answering && asked.since(it.last) <= timers.lin);
        self.pings = Some(Pings { answering, first: same.map_or(now, |it| it.first), last: now });
    }

    /// Whether etcd must wait before its next start. If it keeps exiting, the backoff doubles, up to 32 polls
    /// for a voter.
    pub(crate) fn waits_to_start(&self, now: Moment, timers: &Timers) -> bool {
        let doublings = if self.is_learner { LEARNER_DOUBLINGS } else { 5 };
        let rest = timers.poll.times(1 << self.starts.min(doublings));
        let again_at = self.started_at.filter(|_| self.starts > 0).map(|started| started + rest);
        again_at.is_some_and(|moment| now < moment)
    }
}

/// This machine's progress in fencing its member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct FenceProgress {
    /// The highest fence marker and the latest retired incarnation of this machine, even if its disk was emptied since.
    pub(crate) marker: Option<AttemptId>,
    pub(crate) retired: u64,
    /// The highest fence marker that this process wrote to both of its places, and when.
    pub(crate) marker_written: Option<(AttemptId, Moment)>,
    /// When a fence marker was last removed.
    pub(crate) marker_removed: Option<Moment>,
    /// The attempt, and the summary of the stopped member's log. The summary is `None` if the log was unreadable.
    pub(crate) log: Option<(u64, Option<LogSummary>)>,
    /// The attempt for which a snapshot was taken, or tried, just before etcd is stopped.
    pub(crate) final_snapshot: Option<u64>,
    /// The attempt in which copies of this machine's data could not be used, and how often.
    pub(crate) copies: Option<(u64, CopyFailures)>,
}

/// How often copies of a member's data could not be used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct CopyFailures {
    /// etcd refused the data.
    pub(crate) refused: u32,
    /// The copy could not be tried, for example because the disk was full or the bucket did not answer.
    pub(crate) failed: u32,
}
