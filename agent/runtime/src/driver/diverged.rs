//! Compares this node's data with the cluster's history outside of the agent's loop: for the gate and for `setup`.

use super::executor::Executor;
use agent_ports::etcd::MemberEndpoint;
use futures_util::future::join_all;
use protocol::{
    boot::{self, StartDecision, StoredCluster},
    cluster::Seat,
    divergence::{Diverged, SeatHistory},
    event::Failure,
    observation::{MemberData, PersistentState, ProbeResult},
    provenance::Provenance,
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

    /// The gate's answer if this node's data has diverged. Data that starts is recorded first, because no agent may be
    /// running, and the gates of its peers would take it for the recorded member.
    pub async fn gate_for_diverged(
        &self,
        uid: &str,
        data: &MemberData,
        state: &PersistentState,
    ) -> Result<Option<StartDecision>, Failure> {
        let me = &self.config.instance;
        let Some(found) = self.ports.machine.provenance(None).await else { return Ok(None) };
        let (records, added) = self.read_table(uid).await?;
        let ctrl = records.ctrl.as_ref().filter(|it| !it.reached().is_behind(state.reached()));
        let history = SeatHistory::new(&records, &added, &self.config.name);
        let Some((ctrl, history)) = ctrl.zip(history) else { return Ok(None) };
        let Some(diverged) = history.compare(me, data, &found) else { return Ok(None) };
        let ask = |seat: &Seat| {
            let endpoint = MemberEndpoint::Client(seat.client_url.clone());
            async move { self.ports.etcd.probe(&endpoint).await }
        };
        let asked = Vec::from_iter(history.other_seats().map(ask));
        let answers = join_all(asked).await;
        let answers = Vec::from_iter(answers.iter().filter_map(ProbeResult::status).cloned());
        let decision = boot::gate(me, data, state, &StoredCluster::Read(ctrl.clone()));
        let decision = history.unless_beside_cluster(decision, &diverged, &found, &answers);
        if matches!(decision, StartDecision::Start(_)) {
            let (change, addition) = history.record(Some(diverged));
            self.write(uid, &change, Some(&addition)).await?;
        }
        Ok(Some(decision))
    }
}
