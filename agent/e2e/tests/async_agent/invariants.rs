//! Checks the invariants S1 to S24 (`docs/protocol.md#invariants`) as far as this simulation can, after each
//! write to the table and each change of a machine.
//!
//! [`World::violate`] keeps the first breach.

use super::world::World;
use protocol::{
    cluster::{ClusterId, MemberId, quorum},
    observation::AttemptId,
    registry::{ClusterRecord, Evidence, Fence, Phase, Records},
};
use sim_model::world::machine::Machine;
use std::collections::{BTreeMap, BTreeSet};

/// What happened so far, as far as the checks need it.
#[derive(Default)]
pub(crate) struct History {
    /// The latest records of each uid. When a cluster is created several agents may write records, each with
    /// a uid of its own, and one of them wins.
    records_by_uid: BTreeMap<String, Records>,
    /// The outcome of each attempt.
    decisions: BTreeMap<u64, Phase>,
    /// The etcd clusters of ended incarnations.
    ended: BTreeMap<ClusterId, u64>,
    /// Acknowledged writes that no commit declared lost: cluster, revision, number.
    acknowledged_writes: Vec<(ClusterId, u64, u64)>,
    /// How many acknowledged writes commits declared lost.
    pub(crate) declared_lost: u64,
    /// The highest revision that a client got.
    highest_revision: u64,
    /// How many restores were committed.
    pub(crate) restores: u64,
    /// How many attempts were aborted.
    pub(crate) aborts: u64,
    /// For each machine: whether its member answered the last linearizable read, and when that was.
    pub(crate) last_read: BTreeMap<usize, (bool, u128)>,
    /// For each machine: whether its etcd was stopped although its agent had seen a quorum for a while.
    pub(crate) stopped_healthy: BTreeMap<usize, bool>,
}

impl History {
    /// The records of the cluster that was created.
    pub(crate) fn records(&self) -> Option<&Records> {
        let lives = |records: &&Records| records.ctrl.as_ref().is_some_and(|ctrl| ctrl.inc > 0);
        self.records_by_uid.values().find(lives)
    }

    /// The numbers of the writes that a cluster acknowledged up to a revision, without those declared lost.
    pub(crate) fn acknowledged(&self, of: ClusterId, up_to: u64) -> impl Iterator<Item = u64> {
        let writes = self
            .acknowledged_writes
            .iter()
            .filter(move |(cluster, at, _)| *cluster == of && *at <= up_to);
        writes.map(|(_, _, number)| *number)
    }
}

impl World {
    /// Checks a write to the table. `after` are all records of `uid`.
    pub(super) fn check_table_write(&mut self, uid: String, after: Records) {
        let before = self.history.records_by_uid.insert(uid, after.clone());
        let lives = self
            .history
            .records_by_uid
            .values()
            .filter(|records| records.ctrl.as_ref().is_some_and(|ctrl| ctrl.inc > 0));
        if lives.count() > 1 {
            self.violate("S4: two clusters were created under one prefix".to_owned());
        }
        let Some(ctrl) = &after.ctrl else { return };
        let before = before.unwrap_or_default();
        let saver = |records: &Records| records.save.as_ref().map(|saver| saver.member);
        if saver(&before).is_some_and(|member| Some(member) != saver(&after)) {
            self.snapshots.handovers += 1;
        }
        for (seat_id, record) in &after.seats {
            let old = before.seat(*seat_id).fence.as_ref();
            if let Some(fence) = record.fence.as_ref().filter(|fence| old != Some(*fence)) {
                self.log("", format!("fence of {seat_id}: {}", fence.kind.name()));
                self.check_fence(fence, ctrl);
            }
        }
        if let Some(old) = &before.ctrl {
            self.check_cluster_record(old, ctrl, &after);
        }
    }

    /// S4, S9, S11: an attempt has one outcome, each write names the version that its author read, and
    /// numbers never fall.
    fn check_cluster_record(
        &mut self,
        old: &ClusterRecord,
        new: &ClusterRecord,
        records: &Records,
    ) {
        let epoch = |ctrl: &ClusterRecord| ctrl.lease.as_ref().map_or(0, |lease| lease.epoch);
        if epoch(new) < epoch(old) {
            self.violate(format!("S9: the epoch fell from {} to {}", epoch(old), epoch(new)));
        }
        let decision = |ctrl: &ClusterRecord| ClusterRecord {
            version: 0,
            lease: None,
            op_id: String::new(),
            ..ctrl.clone()
        };
        if decision(new) != decision(old) && new.version != old.version + 1 {
            self.violate(format!(
                "S9: {:?} was written over a version that its author had not read",
                new.phase
            ));
        }
        if new.inc < old.inc || new.attempt < old.attempt || new.version < old.version {
            self.violate(format!("S11: inc {} or attempt {} fell", old.inc, old.attempt));
        }
        if new.phase != old.phase {
            self.log("", format!("{:?} inc {} attempt {}", new.phase, new.inc, new.attempt));
            self.check_decision(old, new, records);
        }
    }

    fn check_decision(&mut self, old: &ClusterRecord, new: &ClusterRecord, records: &Records) {
        let decision = match new.phase {
            Phase::Committed | Phase::Aborted => new.phase,
            Phase::Genesis
            | Phase::Idle
            | Phase::Fencing
            | Phase::Restoring
            | Phase::Starting
            | Phase::Verifying
            | Phase::Open
            | Phase::Healing => return,
        };
        if let Some(earlier) = self.history.decisions.insert(new.attempt, decision) {
            self.violate(format!(
                "S4: attempt {} has a second outcome after {earlier:?}",
                new.attempt
            ));
        }
        if decision == Phase::Aborted {
            self.history.aborts += 1;
            return;
        }
        if new.inc != old.inc + 1 {
            self.violate(format!("S4: inc {} follows inc {}", new.inc, old.inc));
        }
        let Some(cluster) = old.cluster_id.filter(|_| old.inc > 0) else { return };
        self.history.restores += 1;
        self.history.ended.insert(cluster, old.inc);
        let revision = new.source.as_ref().map_or(0, |source| source.revision);
        let before = self.history.acknowledged_writes.len();
        self.history.acknowledged_writes.retain(|(_, at, _)| *at <= revision);
        self.history.declared_lost += (before - self.history.acknowledged_writes.len()) as u64;
        self.check_commit(old, records);
    }

    /// S5, S7, S8: at a commit each counted fence is backed by its machine, no quorum is unfenced, and the
    /// members with data could not have been a quorum.
    fn check_commit(&mut self, old: &ClusterRecord, records: &Records) {
        let counts = |fence: &&Fence| fence.inc == old.inc && fence.attempt == old.attempt;
        let mut fenced = BTreeSet::new();
        let mut intact = 0;
        let mut breaches = Vec::new();
        for (seat_id, record) in &records.seats {
            let Some(fence) = record.fence.as_ref().filter(counts) else { continue };
            fenced.extend(record.ran.as_ref().map(|ran| ran.member_id));
            intact += usize::from(fence.kind == Evidence::Consent && fence.log.is_some());
            let machine = self.machines.iter().find(|machine| machine.instance == fence.instance);
            if let Some(machine) = machine.filter(|_| fence.kind != Evidence::Attested)
                && let Some(breach) = missing_evidence(machine, fence)
            {
                breaches
                    .push(format!("S5: the fence of {seat_id} counts for a commit, but {breach}"));
            }
        }
        if old.is_guarded() && intact >= quorum(old.members.len()) {
            breaches.push(format!(
                "S8: a restore was committed, but {intact} members with data could be a quorum"
            ));
        }
        let free = |voters: &[MemberId]| voters.iter().filter(|id| !fenced.contains(id)).count();
        for state in self.machines.iter().filter_map(|machine| machine.dir().member.as_ref()) {
            let voters = state.voters();
            if Some(state.cluster) == old.cluster_id && free(&voters) >= quorum(voters.len()) {
                breaches.push(format!(
                    "S7: a restore was committed, but a quorum of {voters:?} is not fenced"
                ));
            }
        }
        breaches.into_iter().for_each(|breach| self.violate(breach));
    }

    /// S5: when a fence is written, its marker is on disk and etcd is stopped. A fence of an attempt that has
    /// ended does not count.
    fn check_fence(&mut self, fence: &Fence, ctrl: &ClusterRecord) {
        let current =
            ctrl.inc == fence.inc && ctrl.attempt == fence.attempt && ctrl.phase == Phase::Fencing;
        let machine = self.machines.iter().find(|machine| machine.instance == fence.instance);
        let Some(machine) = machine.filter(|_| current && fence.kind != Evidence::Attested) else {
            return;
        };
        if let Some(breach) = missing_evidence(machine, fence) {
            self.violate(format!("S5: a fence was written, but {breach}"));
        }
    }

    /// S1: no member of an ended incarnation has a leader, and those that run or could start without the
    /// stores are no quorum.
    pub(super) fn check_ended_clusters(&mut self) {
        let mut breaches = Vec::new();
        for (cluster, inc) in &self.history.ended {
            let mut able = BTreeSet::new();
            let mut voters = BTreeSet::new();
            for machine in &self.machines {
                let member = machine.dir().member.as_ref();
                let Some(state) = member.filter(|state| state.cluster == *cluster) else {
                    continue;
                };
                if machine.leader().is_some() {
                    breaches.push(format!(
                        "S1: {} has a leader in inc {inc}, which has ended",
                        machine.name
                    ));
                }
                if machine.etcd.is_some() || may_start(machine, *inc) {
                    able.insert(state.id);
                }
                voters.extend(state.voters());
            }
            if !voters.is_empty() && able.len() >= quorum(voters.len()) {
                breaches.push(format!("S1: a quorum of inc {inc}, which has ended, could start"));
            }
        }
        breaches.into_iter().for_each(|breach| self.violate(breach));
    }

    /// S3, S24: only the present incarnation acknowledges writes, and revisions rise.
    pub(super) fn check_acknowledged(&mut self, cluster: ClusterId, revision: u64, number: u64) {
        if self.history.ended.contains_key(&cluster) {
            self.violate("S3: an ended incarnation acknowledged a write".to_owned());
        }
        if revision <= self.history.highest_revision {
            self.violate(format!(
                "S24: clients saw {} before {revision}",
                self.history.highest_revision
            ));
        }
        self.history.highest_revision = revision;
        self.history.acknowledged_writes.push((cluster, revision, number));
    }

    /// S6, S11, S14: checks the start of etcd on machine `at`.
    pub(super) fn check_start(&mut self, at: usize, quarantined: bool) {
        let machine = &self.machines[at];
        let Some(ran) = machine.root.ran.clone() else {
            return self
                .violate(format!("S11: {} starts before `ran` is on its disk", machine.name));
        };
        let name = machine.name.clone();
        if !may_start(machine, ran.inc) {
            self.violate(format!("S6: {name} starts inc {} against the boot rule", ran.inc));
        }
        let Some(ctrl) = self.ctrl() else { return };
        if ctrl.inc == ran.inc && !ctrl.opened && !quarantined {
            self.violate(format!(
                "S14: {name} lets clients into inc {} before the phase `open`",
                ran.inc
            ));
        }
    }

    /// S6: a fence marker is removed only after its attempt was aborted.
    pub(super) fn check_marker_removal(&mut self, at: usize, marker: AttemptId) {
        let aborted = self.ctrl().and_then(|ctrl| ctrl.aborted);
        let was_aborted = aborted.is_some_and(|aborted| {
            aborted.inc > marker.inc
                || (aborted.inc == marker.inc && aborted.attempt >= marker.attempt)
        });
        if !was_aborted {
            let name = self.machines[at].name.clone();
            self.violate(format!(
                "S6: {name} removes its fence marker {marker:?}, but the attempt was not aborted"
            ));
        }
    }

    /// S20: an agent that sees a quorum writes no fence marker for a guarded attempt.
    pub(super) fn check_marker(&mut self, at: usize) {
        let guarded = self.ctrl().is_some_and(ClusterRecord::is_guarded);
        let healthy = self.history.stopped_healthy.get(&at).copied().unwrap_or(false);
        if guarded && healthy {
            let name = self.machines[at].name.clone();
            self.violate(format!(
                "S20: {name} writes a fence marker for a guarded attempt, but it sees a quorum"
            ));
        }
    }

    /// S13: every acknowledged write is still there, or a commit declared it lost.
    pub(super) fn check_lost_writes(&mut self) {
        let mut led = self.machines.iter().filter(|machine| machine.leader().is_some());
        let member = led.find_map(Machine::running).map(|(_, state)| state.keys());
        let keys: BTreeSet<u64> = member.into_iter().flatten().collect();
        let lost: Vec<u64> = self
            .history
            .acknowledged_writes
            .iter()
            .map(|(_, _, number)| *number)
            .filter(|number| !keys.contains(number))
            .collect();
        if !lost.is_empty() {
            self.violate(format!(
                "S13: acknowledged writes are lost, and no commit declared it: {lost:?}"
            ));
        }
    }
}

/// What is missing for this fence to be true.
fn missing_evidence(machine: &Machine, fence: &Fence) -> Option<String> {
    let attempt = AttemptId { inc: fence.inc, attempt: fence.attempt };
    if machine.memory().fence_marker < Some(attempt) {
        return Some(format!("{} has no fence marker on disk", machine.name));
    }
    let runs =
        machine.etcd.is_some() && machine.root.ran.as_ref().is_none_or(|r| r.inc <= fence.inc);
    runs.then(|| format!("{} still runs etcd", machine.name))
}

/// Whether the boot rule lets a member of `inc` start here without the stores (`docs/protocol/starting-etcd.md#boot-rule`).
fn may_start(machine: &Machine, inc: u64) -> bool {
    let memory = machine.memory();
    memory.ran.as_ref().is_some_and(|ran| ran.inc == inc)
        && memory.retired < inc
        && memory.fence_marker.is_none_or(|marker| marker.inc < inc)
}
