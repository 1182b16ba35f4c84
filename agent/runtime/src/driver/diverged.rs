//! Compares this node's data with the cluster's history outside of the agent's loop, for `setup`.

use super::executor::Executor;
use protocol::{
    divergence::{Diverged, SeatHistory},
    observation::{MemberData, ProbeResult},
    provenance::Provenance,
    turn::Failure,
};

impl Executor {
    /// The provenance of this node's data. `answer`: what its etcd has just answered.
    pub(super) async fn provenance(&self, answer: &ProbeResult) -> Option<Provenance> {
        let found = self.ports.machine.provenance(answer.status().map(|it| it.term)).await?;
        Some(found.with_status(answer.status()))
    }

    /// Describes this node's data if it has diverged from the cluster `uid`. It records nothing.
    pub async fn diverged_data(&self, uid: &str) -> Result<Option<Diverged>, Failure> {
        let records = self.read_table(uid).await?;
        let answer = self.ports.etcd.probe(&self.endpoint().await).await;
        let machine = &self.ports.machine;
        let data = MemberData { last_index: machine.last_index().await, ..machine.data().await };
        let history = SeatHistory::new(&records, &self.config.name);
        let both = history.zip(self.provenance(&answer).await);
        Ok(both.and_then(|(history, found)| history.compare(&self.config.instance, &data, &found)))
    }
}
