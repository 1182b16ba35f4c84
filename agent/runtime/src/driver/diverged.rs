//! Compares this node's data with the cluster's history outside of the agent's loop: for the gate and for `setup`.

use super::{executor::Executor, gate::decide_at_gate};
use protocol::{
    boot::StartDecision,
    divergence::{Diverged, SeatHistory},
    observation::{MemberData, PersistentState, ProbeResult},
    provenance::Provenance,
    start::{StartFacts, Starter, Table},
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
        let (records, added) = self.read_table(uid).await?;
        let answer = self.ports.etcd.probe(&self.endpoint().await).await;
        let machine = &self.ports.machine;
        let data = MemberData { last_index: machine.last_index().await, ..machine.data().await };
        let history = SeatHistory::new(&records, &added, &self.config.name);
        let both = history.zip(self.provenance(&answer).await);
        Ok(both.and_then(|(history, found)| history.compare(&self.config.instance, &data, &found)))
    }

    /// The answer of [`decide_at_gate`], if this node's data has diverged.
    pub async fn gate_for_diverged(
        &self,
        uid: &str,
        data: &MemberData,
        state: &PersistentState,
    ) -> Result<Option<StartDecision>, Failure> {
        if self.diverged_data(uid).await?.is_none() {
            return Ok(None);
        }
        let (records, added) = self.read_table(uid).await?;
        let starter = Starter::Gate { joins: false };
        let mut facts = StartFacts::new(starter, &self.config.instance, data, state);
        (facts.name, facts.table) = (&self.config.name, Table::Read(&records, &added));
        Ok(Some(
            decide_at_gate(facts, &*self.ports.machine, &*self.ports.etcd, Some(self), true).await,
        ))
    }
}
