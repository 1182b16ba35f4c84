//! Records the true course of a run: what was committed, what clients were told, and which decisions were
//! made. Only the checks read it, never the agents.

use super::Sim;
use crate::world::etcd::Entry;
use protocol::{
    cluster::{ClusterId, Digest, Instance, MemberId, SeatId},
    limits::Timers,
    manifest::Manifest,
    observation::{AttemptId, ContentCheck, LogSummary},
    vote::Health,
};
use std::collections::{BTreeMap, BTreeSet};

/// The history of one etcd cluster.
#[derive(Clone, Default)]
pub(super) struct ClusterHistory {
    /// The committed entries with their terms, in order.
    pub(super) committed: Vec<(u64, Entry)>,
    /// How many log entries each member had on disk when it last appended.
    pub(super) durable: BTreeMap<MemberId, usize>,
    /// Acknowledged writes, each with its revision and number.
    pub(super) acked: Vec<(u64, u64)>,
}

/// The outcome of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Committed,
    Aborted,
}

/// How often each thing happened. Tests use it to show that the runs reach the interesting cases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventCounts(pub BTreeMap<&'static str, u64>);

/// What happened in the whole run.
#[derive(Default)]
pub(super) struct History {
    pub(super) writes: u64,
    pub(super) by_cluster: BTreeMap<ClusterId, ClusterHistory>,
    /// The etcd clusters of each incarnation that was ever the present one.
    pub(super) clusters: BTreeMap<u64, BTreeSet<ClusterId>>,
    /// The members that were started at least once.
    pub(super) started: BTreeSet<MemberId>,
    pub(super) decisions: BTreeMap<AttemptId, Decision>,
    /// After a backup of the lock table was restored, attempts from this number on may be decided again.
    pub(super) attempts_from: u64,
    /// The highest revision that clients saw, by incarnation.
    pub(super) shown: BTreeMap<u64, u64>,
    /// The published manifests, with their times.
    pub(super) manifests: Vec<(u64, Manifest)>,
    /// The incarnations that were opened to clients.
    pub(super) opened: BTreeSet<u64>,
    /// When a fault last began or ended.
    pub(super) last_fault_at: u64,
    /// When the present attempt was opened.
    pub(super) opened_at: u64,
    /// The members that were fenced when each incarnation ended, with the last index of the log that each
    /// showed.
    pub(super) fenced: BTreeMap<u64, BTreeMap<MemberId, Option<u64>>>,
    /// The machines with a fenced log when the last incarnation that served clients ended, and their members.
    pub(super) survivors: Vec<(Instance, MemberId)>,
    /// What each seat last reported of its restored member, by plan.
    pub(super) reports: BTreeMap<(Digest, SeatId), ContentCheck>,
    /// The plans of which a member refused its agent.
    pub(super) refused: BTreeSet<Digest>,
    /// The content of each prepared member, by plan and seat.
    pub(super) contents: BTreeMap<(Digest, SeatId), Digest>,
    /// For a salvage with entries that were perhaps never committed: the revision up to which they were.
    pub(super) known: BTreeMap<Digest, u64>,
    /// Snapshots that could not be read for a while. A restore may pass them over.
    pub(super) spoilt: BTreeSet<Digest>,
    /// The logs that each machine's agent has read, with their members.
    pub(super) logs_read: BTreeMap<usize, Vec<(MemberId, LogSummary)>>,
    /// The fence markers that machines had when their disks were put back to an image.
    pub(super) markers_put_back: BTreeMap<Instance, AttemptId>,
    /// When each machine's vote was last written, and when that last happened after `timers.fence` without
    /// one.
    pub(super) heard: BTreeMap<usize, (u64, u64)>,
    /// The last vote from each machine.
    pub(super) votes: BTreeMap<usize, (SeatId, Health, u64)>,
    pub(super) counts: EventCounts,
}

impl History {
    pub(super) fn hear(&mut self, machine: usize, now: u64, fence: u64) {
        let (last, broken) = self.heard.get(&machine).copied().unwrap_or((0, 0));
        let broken = if now - last >= fence { now } else { broken };
        self.heard.insert(machine, (now, broken));
    }

    /// Whether a leader that read the votes a moment ago may have seen none of this machine for `fence`.
    pub(super) fn was_silent(&self, machine: usize, now: u64, timers: &Timers) -> bool {
        let (last, broken) = self.heard.get(&machine).copied().unwrap_or((0, 0));
        let moment = timers.lin.0 + timers.gap.0;
        now - last + moment >= timers.fence.0 || now - broken <= moment
    }

    pub(super) fn is_committed(&self, cluster: ClusterId, index: usize, term: u64) -> bool {
        let entry =
            self.by_cluster.get(&cluster).and_then(|history| history.committed.get(index - 1));
        entry.is_some_and(|(of, _)| *of == term)
    }

    /// The incarnation of an etcd cluster, if it was ever the present one.
    pub(super) fn incarnation(&self, cluster: ClusterId) -> Option<u64> {
        self.clusters.iter().find(|(_, all)| all.contains(&cluster)).map(|(inc, _)| *inc)
    }

    pub(super) fn count(&mut self, what: &'static str) {
        *self.counts.0.entry(what).or_default() += 1;
    }
}

impl Sim {
    /// A leader has committed the entry at `index`, and so all before it.
    pub(super) fn committed(&mut self, leader: usize, cluster: ClusterId, index: usize) {
        let Some(state) = self.machines[leader].dir().member.as_ref() else { return };
        let at = |index| Some((state.log.term(index), state.log.entry(index)?.clone()));
        let (Some(entry), revision) = (at(index), state.revision()) else { return };
        if let Some(branch) = self.branches.of(state) {
            return self.branches.commit(branch, &entry.1);
        }
        let history = self.history.by_cluster.entry(cluster).or_default();
        while history.committed.len() + 1 < index {
            history.committed.extend(at(history.committed.len() + 1));
        }
        match history.committed.get(index - 1) {
            Some(known) if *known != entry => {
                self.fail(format!(
                    "raft of the simulator: two entries were committed at index {index}"
                ));
                return;
            }
            Some(_) => return,
            None => history.committed.push(entry.clone()),
        }
        if let Entry::Put(number) = entry.1 {
            history.acked.push((revision, number));
            self.check_acknowledged(leader, cluster, index, &entry, revision);
        }
    }

    /// The member on `machine` has appended to its log.
    pub(super) fn appended(&mut self, machine: usize) {
        self.sync_log(machine);
        let Some((_, state)) = self.machines[machine].running() else { return };
        if self.branches.of(state).is_some() {
            return;
        }
        let history = self.history.by_cluster.entry(state.cluster).or_default();
        history.durable.insert(state.id, state.log.len());
    }

    pub(super) fn saved(&mut self, manifest: &Manifest) {
        self.history.manifests.push((self.now, manifest.clone()));
    }
}
