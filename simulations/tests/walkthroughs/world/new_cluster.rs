//! Runs `restore --new-cluster`.

use super::World;
use sim_model::new_cluster;

impl World {
    /// Runs the command with a snapshot of the member on machine `from`. Each run has a `uid` of its own.
    pub(super) fn found_from_snapshot(&mut self, uid: &str, from: &str) {
        let member = self.machines[self.machine(from)].dir().member.as_ref().expect("it has data");
        new_cluster::found(&mut self.bucket, &mut self.table, uid, &self.policy.seats, member);
        self.show(format!("cluster.json names {}", self.uid()));
    }
}
