//! Restores the lock table from an older copy, and repairs it.

use super::World;
use protocol::{
    observation::{ProbeResult, TableState},
    registry::WriteOutcome,
    repair::{RepairFacts, repair_change},
};

impl World {
    pub(super) fn back_up_table(&mut self) {
        self.table_backup = self.table.clone();
    }

    pub(super) fn restore_table(&mut self) {
        self.table.put_back(self.table_backup.clone());
        self.note("", "!! put-table-back");
    }

    /// What `requorum repair-table` does on this machine.
    pub(super) fn repair_table(&mut self, name: &str) {
        let records = self.records();
        let serving = (0..self.machines.len()).find_map(|at| {
            let ProbeResult::Status(status) = self.answer(at, None) else { return None };
            let (etcd, state) = self.machines[at].running()?;
            let listed = || state.peers().iter().map(|peer| self.raft.listed(peer)).collect();
            (!etcd.quarantined && status.linearizable).then(|| (state.cluster, listed()))
        });
        let voted = self.bucket.votes().map(|vote| vote.inc).max().unwrap_or_default();
        let voted = TableState { inc: voted, ..TableState::default() };
        let known = RepairFacts {
            records: &records,
            persistent_state: &self.machines[self.machine(name)].memory(),
            shown: voted.furthest(self.bucket.highest_state()),
            serving,
            plans: self.bucket.plans(),
        };
        match repair_change(&known, format!("repair-{}", self.now), &[]) {
            Ok(None) => self.show("the table is up to date".to_owned()),
            Ok(Some(change)) => {
                assert_eq!(self.write_table(&self.uid(), &change), WriteOutcome::Applied);
                self.show("the table is repaired".to_owned());
            }
            Err(why) => self.show_reply("refused", &why),
        }
    }
}
