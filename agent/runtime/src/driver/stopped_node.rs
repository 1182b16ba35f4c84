//! Records an operator's stop or start as [`protocol::restart`] decides, and retries until the outcome is known.
//! If a write got no answer, reading the records again shows whether it was applied.

use crate::driver::{executor::Executor, perform};
use protocol::{
    boot::{StartDecision, unless_outdated},
    observation::{Identity, MemberData, PersistentState},
    registry::{Change, Records, WriteOutcome},
    restart::{self, StartOutcome},
    turn::{Effect, Outcome, TableEffect},
};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// Pause between two tries.
const PAUSE: Duration = Duration::from_millis(500);

/// This node, with access to its cluster's records.
pub struct StoppedNode {
    /// Writes the records.
    pub executor: Executor,
    /// The cluster's uid.
    pub uid: String,
    /// This machine and boot.
    pub me: Identity,
}

impl StoppedNode {
    /// Records an operator's stop.
    ///
    /// # Errors
    /// That of `read`.
    pub async fn note_stop<E>(
        &self,
        read: impl AsyncFn() -> Result<Arc<Records>, E>,
    ) -> Result<(), E> {
        loop {
            let records = read().await?;
            let Some(change) = restart::operator_stop_change(&self.me, &records, true) else {
                return Ok(());
            };
            self.write(change).await;
        }
    }

    /// Decides about an operator's start.
    ///
    /// # Errors
    /// That of `who_answers`, or of `read` before a request may have been written.
    pub async fn decide<E>(
        &self,
        data: &MemberData,
        state: &PersistentState,
        read: impl AsyncFn() -> Result<Arc<Records>, E>,
        who_answers: impl AsyncFn() -> Result<Vec<String>, E>,
    ) -> Result<StartDecision, E> {
        let (mut answering, mut asked) = (Vec::new(), false);
        loop {
            let records = match read().await {
                Ok(records) => records,
                Err(problem) if !asked => return Err(problem),
                Err(_) => {
                    sleep(PAUSE).await; // the request may have been written
                    continue;
                }
            };
            match restart::decide_start(&self.me, data, state, &records, &answering) {
                StartOutcome::WriteFirst(request) => {
                    answering = who_answers().await?;
                    if answering.is_empty() {
                        asked = true;
                        self.write(request).await;
                    }
                }
                StartOutcome::Decided(decision) => {
                    // if this write fails, the agent repeats it
                    if let Some(over) = restart::operator_stop_change(&self.me, &records, false) {
                        self.write(over).await;
                    }
                    return Ok(unless_outdated(decision, data, state, &records));
                }
            }
        }
    }

    /// Writes a change, and pauses if it was not applied or got no answer.
    async fn write(&self, change: Change) {
        let effect_context = perform::EffectContext { uid: Some(self.uid.clone()), seat_id: None };
        let written = self
            .executor
            .perform(&effect_context, &Effect::Table(TableEffect::Write(change)))
            .await;
        if written != Outcome::Written(WriteOutcome::Applied) {
            sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::{fakes::FakePorts, lock::Locks};
    use agent_ports::{
        object_store::StoreError,
        registry::{Registry, RowWrite, TableRow},
    };
    use async_trait::async_trait;
    use protocol::{
        cluster::{ClusterId, Instance, Member, MemberId, Nonce, Seat, SeatId},
        lock::LockKind,
        observation::{LogState, MemberHost, OperatorStop},
        registry::{ClusterRecord, Guard, Phase, SeatRecord},
        wire::{self, WireChange},
    };
    use std::sync::Mutex;

    /// A lock table that does not answer some writes. The list has one value for each, the last first;
    /// `true`: the write is still applied.
    struct Lossy(Mutex<(wire::InMemoryTable, Vec<bool>)>);

    impl Lossy {
        fn records(&self) -> Records {
            wire::parse_records(self.0.lock().expect("whole").0.read()).expect("the test wrote it")
        }
    }

    #[async_trait]
    impl Registry for Lossy {
        async fn read(&self, _: &str) -> Result<Vec<TableRow>, StoreError> {
            let inner = self.0.lock().expect("whole");
            let rows = inner.0.read();
            Ok(rows
                .map(|(row, all)| TableRow { row: row.into(), attributes: all.clone() })
                .collect())
        }

        async fn write(&self, _: &str, write: &RowWrite) -> Result<WriteOutcome, StoreError> {
            let mut inner = self.0.lock().expect("whole");
            let lost = inner.1.pop();
            let written = if lost == Some(false) { None } else { Some(inner.0.write(write)) };
            written.filter(|_| lost.is_none()).ok_or_else(|| StoreError::Unavailable("lost".into()))
        }

        async fn create_table(&self) -> Result<(), StoreError> {
            Ok(())
        }

        async fn replicas(&self) -> Result<Vec<String>, StoreError> {
            Ok(Vec::new())
        }
    }

    fn ran() -> MemberHost {
        let (instance, plan) = (Instance("i-1".into()), String::new());
        MemberHost { inc: 1, instance, member_id: MemberId(2), plan, fs: "fs".into() }
    }

    /// The only node of a cluster, whose etcd was stopped in this boot.
    fn stopped_node(lost: &[bool]) -> (StoppedNode, Arc<Lossy>) {
        let url = "http://a:2380".to_owned();
        let seat = Seat { id: SeatId(0), name: "a".into(), peer_url: url.clone(), client_url: url };
        let members = vec![Member { seat_id: SeatId(0), id: MemberId(2) }];
        let ctrl = ClusterRecord::new("u".into(), vec![seat]);
        let ctrl = ClusterRecord { inc: 1, phase: Phase::Idle, opened: true, members, ..ctrl };
        let stopped = Some(OperatorStop { boot_id: "b1".into() });
        let record = SeatRecord { ran: Some(ran()), stopped, ..SeatRecord::default() };
        let mut table = wire::InMemoryTable::default();
        for (row, set) in
            [("ctrl", wire::encode_ctrl(&ctrl)), ("slot#0", wire::encode_slot(&record))]
        {
            let (guard, row) = (Guard::All(Vec::new()), row.to_owned());
            table.write(&WireChange { row, guard, set, remove: Vec::new(), checks: Vec::new() });
        }
        let lossy = Arc::new(Lossy(Mutex::new((table, lost.to_vec()))));
        let mut executor = FakePorts::new(1).executor();
        let store = executor.ports.store.clone();
        executor.ports.registry =
            Arc::new(Locks::new(LockKind::DynamoDb, lossy.clone(), store, "p"));
        let (instance, nonce) = (ran().instance, Nonce("n".into()));
        let (name, boot_id) = ("a".into(), "b1".into());
        let me = Identity { instance, nonce, name, boot_id, location: None, signed_off: None };
        (StoppedNode { executor, uid: "u".into(), me }, lossy)
    }

    async fn read(node: &StoppedNode) -> Result<Arc<Records>, String> {
        let context = perform::EffectContext { uid: Some(node.uid.clone()), seat_id: None };
        let effect = Effect::Table(TableEffect::ReadRecords);
        let read = node.executor.perform(&context, &effect).await;
        let Outcome::Records(records) = read else { return Err(format!("{read:?}")) };
        Ok(records)
    }

    async fn start(node: &StoppedNode, answering: &[&str]) -> StartDecision {
        let log = LogState::Present { cluster_id: ClusterId(1), member_id: MemberId(2) };
        let (fs, restored) = (Some("fs".into()), Vec::new());
        let data = MemberData { log, occupied: true, restored, ..MemberData::empty(fs) };
        let state = PersistentState { ran: Some(ran()), opened: 1, ..PersistentState::default() };
        let names = || answering.iter().map(|name| (*name).to_owned()).collect();
        node.decide(&data, &state, async || read(node).await, async || Ok(names()))
            .await
            .expect("the table is read")
    }

    #[tokio::test]
    async fn a_request_is_recorded_before_the_gate_answers_whatever_answers_are_lost() {
        for lost in [&[][..], &[true], &[false], &[true, false]] {
            let (node, table) = stopped_node(lost);
            let decision = start(&node, &[]).await;
            assert!(matches!(decision, StartDecision::Pending(_)), "{lost:?}: {decision:?}");
            let records = table.records();
            let request = records.ctrl.as_ref().and_then(|ctrl| ctrl.request.as_ref());
            assert!(request.is_some_and(|request| request.rollback), "{lost:?}");
            assert_eq!(records.seat(SeatId(0)).stopped, None, "{lost:?}: the stop is over");
        }
    }

    #[tokio::test]
    async fn no_restore_is_requested_if_an_etcd_answers() {
        let (node, table) = stopped_node(&[]);
        let decision = start(&node, &["b"]).await;
        assert!(
            matches!(&decision, StartDecision::Start(why) if why.contains("etcd runs on b")),
            "{decision:?}"
        );
        assert_eq!(table.records().ctrl.and_then(|ctrl| ctrl.request), None);
    }

    #[tokio::test]
    async fn a_stop_is_recorded_although_its_answer_is_lost() {
        let (node, table) = stopped_node(&[true, false]);
        let node = StoppedNode { me: Identity { boot_id: "b2".into(), ..node.me }, ..node };
        node.note_stop(async || read(&node).await).await.expect("noted");
        let stopped = table.records().seat(SeatId(0)).stopped.clone();
        assert_eq!(stopped.map(|stopped| stopped.boot_id).as_deref(), Some("b2"));
    }
}
