//! Handles an operator's stop and start of etcd's unit if a start may mean a restore
//! (`REQUORUM_RESTART_MEANS=restore`, see `docs/protocol.md#operator-stops`).
//!
//! [`gate`](super::gate) calls it. [`protocol::restart`] decides what a start means. This file reads the
//! records, writes the changes that it demands, and repeats that until there is a decision. If a write got no
//! answer, reading the records again shows whether it was applied.

use super::{Context, agent::identity, direct::check_members};
use crate::{
    cli::without_agent::{open_cluster, read_records},
    config::Settings,
    driver::{Executor, perform},
    exit::Problem,
};

use protocol::{
    boot::{StartDecision, StoredCluster, gate, unless_outdated},
    effect::{Effect, TableEffect},
    event::Outcome,
    observation::{Identity, MemberData, PersistentState},
    registry::{Change, WriteOutcome},
    restart::{self, RestartMeans, StartOutcome},
};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long a stop waits for the lock table. If the stop is not recorded, the next start resumes with the
/// data.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a start waits for the lock table. After that etcd resumes with its data.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two tries.
const PAUSE: Duration = Duration::from_millis(500);

/// Records an operator's stop in the lock table. Returns a text that says what the next start does.
pub(super) async fn record_stop(context: &Context<'_>, settings: &Settings) -> String {
    let recording = async {
        let state = context.factory.machine(settings).memory().await.unwrap_or_default();
        match open_cluster(context, settings, &state).await? {
            Some((executor, uid)) => {
                Node { executor, uid, me: identity(settings) }.note_stop().await
            }
            None => Ok(()),
        }
    };
    let why = match timeout(STOP_TIMEOUT, recording).await {
        Ok(Ok(())) => return RestartMeans::Restore.rule().into(),
        Ok(Err(problem)) => problem.clause(),
        Err(_) => "the lock table does not answer".into(),
    };
    format!(
        "the stop was not recorded in the lock table; until it is, {}: {why}",
        RestartMeans::Resume.rule()
    )
}

/// Decides about a start that the agent did not ask for.
pub(super) async fn decide_start(
    context: &Context<'_>,
    settings: &Settings,
    data: &MemberData,
    state: &PersistentState,
) -> StartDecision {
    let deciding = async {
        let Some((executor, uid)) = open_cluster(context, settings, state).await? else {
            return Ok(gate(&settings.instance, data, state, &StoredCluster::NotFounded));
        };
        let node = Node { executor, uid, me: identity(settings) };
        node.decide(data, state, async || who_answers(context).await).await
    };
    let why = match timeout(START_TIMEOUT, deciding).await {
        Ok(Ok(decision)) => return decision,
        Ok(Err(problem)) => problem.clause(),
        Err(_) => "the lock table does not answer".into(),
    };
    match gate(&settings.instance, data, state, &StoredCluster::Unread) {
        StartDecision::Start(may) => StartDecision::Start(restart::resume_text(&may, &why)),
        no @ (StartDecision::Pending(_) | StartDecision::Fenced(_) | StartDecision::Unknown(_)) => {
            no
        }
    }
}

/// Names of the members whose etcd answers anything, even a refusal. The records may not show yet that they
/// run.
async fn who_answers(context: &Context<'_>) -> Result<Vec<String>, Problem> {
    let members = check_members(context).await?.members.into_iter();
    let answering = members.filter(|member| member.answers || member.refused.is_some());
    Ok(answering.map(|member| member.name).collect())
}

/// This node, with access to its cluster's records.
struct Node {
    executor: Executor,
    uid: String,
    me: Identity,
}

impl Node {
    async fn note_stop(&self) -> Result<(), Problem> {
        loop {
            let records = read_records(&self.executor, self.uid.clone()).await?;
            let Some(change) = restart::operator_stop_change(&self.me, &records, true) else {
                return Ok(());
            };
            self.write(change).await;
        }
    }

    async fn decide(
        &self,
        data: &MemberData,
        state: &PersistentState,
        who_answers: impl AsyncFn() -> Result<Vec<String>, Problem>,
    ) -> Result<StartDecision, Problem> {
        let (mut answering, mut asked) = (Vec::new(), false);
        loop {
            let records = match read_records(&self.executor, self.uid.clone()).await {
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
        let written = perform::perform(
            &self.executor,
            &effect_context,
            &Effect::Table(TableEffect::Write(change)),
        )
        .await;
        if written != Outcome::Written(WriteOutcome::Applied) {
            sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::lock::Locks;
    use crate::{
        driver::fakes::FakePorts,
        ports::{
            object_store::StoreError,
            registry::{Registry, RowWrite, TableRow},
        },
    };
    use async_trait::async_trait;
    use protocol::lock::LockKind;
    use protocol::{
        cluster::{ClusterId, Instance, Member, MemberId, Nonce, Seat, SeatId},
        observation::{LogState, MemberHost, OperatorStop},
        registry::{ClusterRecord, Guard, Phase, Records, SeatRecord},
        wire::{self, WireChange},
    };
    use std::sync::{Arc, Mutex};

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
    }

    fn ran() -> MemberHost {
        let (instance, plan) = (Instance("i-1".into()), String::new());
        MemberHost { inc: 1, instance, member_id: MemberId(2), plan, fs: "fs".into() }
    }

    /// The only node of a cluster, whose etcd was stopped in this boot.
    fn stopped_node(lost: &[bool]) -> (Node, Arc<Lossy>) {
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
        let me = Identity { instance, nonce, name, boot_id, location: None };
        (Node { executor, uid: "u".into(), me }, lossy)
    }

    async fn start(node: &Node, answering: &[&str]) -> StartDecision {
        let log = LogState::Present { cluster_id: ClusterId(1), member_id: MemberId(2) };
        let (fs, restored) = (Some("fs".into()), Vec::new());
        let data = MemberData { log, occupied: true, restored, ..MemberData::empty(fs) };
        let state = PersistentState { ran: Some(ran()), opened: 1, ..PersistentState::default() };
        let names = || answering.iter().map(|name| (*name).to_owned()).collect();
        node.decide(&data, &state, async || Ok(names())).await.expect("the table is read")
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
        let node = Node { me: Identity { boot_id: "b2".into(), ..node.me }, ..node };
        node.note_stop().await.expect("noted");
        let stopped = table.records().seat(SeatId(0)).stopped.clone();
        assert_eq!(stopped.map(|stopped| stopped.boot_id).as_deref(), Some("b2"));
    }
}
