//! Puts the lock table back to a backup, and lets an operator repair it with `requorum repair-table`.

use super::{Fault, ScheduledEvent, Sim, faults::FollowUp};
use crate::{
    simulate::history::Decision,
    world::{machine::Machine, stores::LockTable},
};
use protocol::{
    observation::{AttemptId, TableState},
    reason::{Reason, ReasonCode},
    registry::ClusterRecord,
    repair::{RepairFacts, repair_change},
    turn::ListedMember,
};

/// The least age of a backup that is restored, in milliseconds.
const COPY_AGE: u64 = 20_000;

/// How long the lock table is away while it is restored, in milliseconds.
const RESTORING: u64 = 60_000;

/// How often an operator repeats the repair, in milliseconds.
const AGAIN: u64 = 10_000;

/// How long a repair may be refused before a newer backup is restored, in milliseconds with the quick timers.
const PATIENCE: u64 = 30_000;

impl Sim {
    /// Takes a backup of the lock table, and restores it after a while.
    pub(super) fn copy_table(&mut self, duration: u64) {
        if self.records().ctrl.as_ref().is_some_and(|ctrl| ctrl.inc > 0) {
            let copy = self.table.clone();
            self.follow_up(COPY_AGE + duration * 8, FollowUp::DeleteTable(copy.into()));
        }
    }

    /// Deletes the lock table. The backup takes its place a minute later, and writes to the old table are
    /// lost.
    pub(super) fn delete_table(&mut self, copy: Box<LockTable>) {
        if self.faults_ended
            || self.table_deleted
            || !self.machines.iter().all(|machine| self.knows_table_state(machine))
        {
            return;
        }
        self.say("", "!! the lock table is being restored from a backup");
        self.table_deleted = true;
        self.follow_up(RESTORING, FollowUp::PutTableBack(copy));
    }

    pub(super) fn put_table_back(&mut self, copy: LockTable) {
        (self.table_deleted, self.put_back_at) = (false, self.now);
        self.say("", "!! the lock table is put back to an older copy");
        self.history.count("table put back");
        let reached = self.reached_by_table();
        if self.later_backup.as_ref().is_none_or(|(before, _)| before.is_behind(reached)) {
            self.later_backup = Some((reached, self.table.clone()));
        }
        self.table.put_back(copy);
        self.history.attempts_from = self.records().ctrl.as_ref().map_or(0, |ctrl| ctrl.attempt);
        self.follow_up(AGAIN, FollowUp::RepairTable);
    }

    /// Ends a restore of the lock table, and puts back the newest table that there was.
    pub(super) fn finish_table_restore(&mut self) {
        let pending = |what: &ScheduledEvent| match what {
            ScheduledEvent::FollowUp(next) => matches!(**next, FollowUp::PutTableBack(_)),
            _ => false,
        };
        self.queue.retain(|_, what| !pending(what));
        self.table_deleted = false;
        let reached = self.reached_by_table();
        if let Some((_, later)) =
            self.later_backup.take_if(|(latest, _)| reached.is_behind(*latest))
        {
            self.table.put_back(later);
        }
    }

    /// How far the lock table is. Two backups may differ in nothing but the lease.
    fn reached_by_table(&self) -> TableState {
        self.records().ctrl.as_ref().map(ClusterRecord::reached).unwrap_or_default()
    }

    /// Whether the machine would recognize an older copy of the lock table. If its own disks were put back,
    /// it may not.
    fn knows_table_state(&self, machine: &Machine) -> bool {
        let reached = self.reached_by_table();
        let knows = !machine.memory().reached().is_behind(reached);
        machine.terminated || (knows && !machine.dir().older)
    }

    /// Whether the fault would destroy what a machine knows of the lock table while that is outdated. Then
    /// nobody might notice that it is.
    pub(super) fn would_hide_old_table(&self, fault: Fault) -> bool {
        let forgets = matches!(
            fault,
            Fault::Destroyed
                | Fault::VolumeMoved
                | Fault::RootLost
                | Fault::PutBack
                | Fault::Cloned
        );
        // an agent may be paused and report it later
        let reached = self.reached_by_table();
        let knows_more = |machine: &Machine| reached.is_behind(machine.memory().reached());
        forgets && (self.table_deleted || self.machines.iter().any(knows_more))
    }

    /// Whether an agent reports that the lock table is outdated.
    pub(super) fn is_table_outdated(&self) -> bool {
        let mut reasons = self.agents.iter().flat_map(|agent| &agent.reasons);
        reasons.any(|reason| reason.code == ReasonCode::RegistryOutdated)
    }

    /// Runs `requorum repair-table` on a random machine, and again until the table is up to date.
    pub(super) fn repair_table(&mut self) {
        let machines = 0..self.machines.len();
        let living: Vec<usize> = machines.filter(|at| self.machines[*at].on).collect();
        let Some(machine) = self.rng.choice(&living).copied() else { return };
        let records = self.records();
        let Some(uid) = records.ctrl.as_ref().map(|ctrl| ctrl.uid.clone()) else { return };
        let voted = self.bucket.votes().map(|vote| vote.inc).max().unwrap_or_default();
        let voted = TableState { inc: voted, ..TableState::default() };
        let serving = self.serving();
        let known = RepairFacts {
            records: &records,
            persistent_state: &self.machines[machine].memory(),
            shown: voted.furthest(self.bucket.highest_state()),
            serving,
            plans: self.bucket.plans(),
        };
        let repair = repair_change(&known, format!("repair-{}", self.now), &[]);
        let said = match repair {
            Ok(None) if !self.is_table_outdated() => {
                return self.say("op", "repair-table: it is up to date");
            }
            // this machine knows nothing newer than the table, but others do
            Ok(None) => "repair-table: nothing here is later".to_owned(),
            Ok(Some(change)) => {
                let tag = self.table.tag();
                format!("repair-table: {:?}", self.write(&uid, &change, &tag))
            }
            Err(reason) => self.fall_back(&reason),
        };
        self.say("op", &said);
        if !self.faults_ended {
            self.follow_up(AGAIN, FollowUp::RepairTable);
        }
    }

    /// Restores a newer backup if the repair was refused for too long.
    fn fall_back(&mut self, refusal: &Reason) -> String {
        let patience = PATIENCE * self.options.pace.stretch();
        let waited = self.now >= self.put_back_at + patience;
        if let Some((_, later)) = self.later_backup.take_if(|_| waited) {
            self.table.put_back(later);
            return "restores the table from a later backup".to_owned();
        }
        format!("repair-table is refused: {}", refusal.text)
    }

    /// The cluster that serves clients, and its members.
    fn serving(&self) -> Option<(protocol::cluster::ClusterId, Vec<ListedMember>)> {
        let open = |at: &usize| self.machines[*at].running().is_some_and(|(it, _)| !it.quarantined);
        let mut candidates = (0..self.machines.len()).filter(open);
        let via = candidates.find(|at| self.is_linearizable(*at))?;
        let (_, state) = self.machines[self.live_leader(via)?].running()?;
        let listed = state.peers().iter().map(|peer| self.listed(peer)).collect();
        Some((state.cluster, listed))
    }

    /// S11: a repair has to name the latest committed incarnation and its cluster id.
    pub(super) fn check_repair(&mut self, new: &ClusterRecord) {
        self.history.count("table repaired");
        let latest = self.present();
        let known = self.history.clusters.get(&latest);
        let right = new.cluster_id.is_none_or(|id| known.is_some_and(|all| all.contains(&id)));
        if new.inc != latest || !right {
            self.fail(format!(
                "S11: the lock table was repaired to incarnation {}, the latest is {latest}",
                new.inc
            ));
        }
        // The repair ends all attempts up to this one. Agents that know of a later one ask for another
        // repair.
        let of = AttemptId { inc: new.inc, attempt: new.attempt };
        self.history.decisions.insert(of, Decision::Aborted);
    }

    /// The latest incarnation that was committed, even if the lock table shows an older one.
    pub(super) fn present(&self) -> u64 {
        let recorded = self.records().ctrl.as_ref().map_or(0, |ctrl| ctrl.inc);
        self.history.clusters.last_key_value().map_or(0, |(inc, _)| *inc).max(recorded)
    }
}
