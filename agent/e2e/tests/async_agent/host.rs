//! One simulated machine: the ports to its clock, disk and snapshot files, and the real agent on top of them.
//!
//! The real disk needs two writes for a fence marker and for a swap. So does this one, with a pause in
//! between, in which the agent may crash.

use super::{
    BUCKET, PREFIX, TABLE, database,
    files::{SingleThreadedStore, SnapshotBytes},
    transport,
    world::{Shared, Store},
};
use agent_aws::{aws, dynamodb::DynamoTable, s3::S3Store};
use agent_ports::{
    chunk_source::ChunkSource,
    clock::Clock,
    keys::KeyHistory,
    machine::{Machine, MachineError},
    snapshots::{
        Comparison, InspectedSnapshot, RecordedContent, RehearsalResult, RestoredMember,
        SalvagedData, SnapshotError, Snapshots, VerifiedFile,
    },
};
use agent_runtime::driver::{
    NodeConfig, Ports,
    lock::Locks,
    run::{Agent, AgentParts},
};
use async_trait::async_trait;
use protocol::{
    cluster::{ClusterId, Digest, Instance, Nonce, Seat, SeatId},
    coordinator::Policy,
    limits::Timers,
    lock::LockKind,
    observation::{
        AttemptId, DataIncarnation, Identity, LogSummary, MemberData, MemberDatabase, MemberHost,
        PersistentState, TableState,
    },
    plan::Plan,
    provenance::{Hold, Provenance},
    time::Moment,
    turn::MachineEffect,
};
use sim_model::world::{self, etcd::MemberState, stores::Content};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{mpsc, oneshot};

const NOT_SIMULATED: &str = "this call is not simulated";

/// All ports of the agent on machine `at`, except those to the stores.
#[derive(Clone)]
pub(crate) struct Host {
    pub(crate) shared: Shared,
    pub(crate) at: usize,
    pub(crate) name: String,
    pub(crate) scratch: PathBuf,
    pub(crate) min_members: Option<usize>,
    pub(crate) timers: Timers,
}

/// Waits in simulated time.
pub(crate) async fn pause(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

impl Host {
    /// Runs the real agent with the real store adapters until the host is stopped.
    pub(crate) async fn run_agent(self, seats: Vec<Seat>) -> turmoil::Result {
        let (transport, connections) = transport::transport(&self.shared, self.at);
        let settings = aws::AwsOverrides {
            region: Some("eu-central-1".to_owned()),
            s3_endpoint: Some("http://s3".to_owned()),
            dynamodb_endpoint: Some("http://table".to_owned()),
            credentials: Some(("drill".to_owned(), "drill-secret".to_owned())),
            transport: Some(transport),
            ..aws::AwsOverrides::default()
        };
        let clients = aws::clients(&settings).await?;
        let (start, instance) = {
            let mut world = self.shared.lock();
            world.starts += 1;
            world.log(&self.name, "agent starts");
            (world.starts, world.machines[self.at].instance.clone())
        };
        let host = Arc::new(self.clone());
        let store = Arc::new(SingleThreadedStore {
            store: S3Store::new(clients.s3, BUCKET),
            shared: self.shared.clone(),
            at: self.at,
        });
        let table = Arc::new(DynamoTable::new(clients.dynamodb, TABLE));
        let lock = match self.shared.lock().lock_store {
            Store::Bucket => LockKind::S3,
            Store::Table => LockKind::DynamoDb,
        };
        let ports = Ports {
            clock: host.clone(),
            registry: Arc::new(Locks::new(lock, table, store.clone(), PREFIX)),
            store,
            etcd: host.clone(),
            service: host.clone(),
            machine: host.clone(),
            snapshots: host,
            cloud: None,
        };
        self.shared.lock().ports = Some(ports.clone());
        let identity = Identity {
            instance: instance.clone(),
            nonce: Nonce(format!("{}-{start}", self.name)),
            name: self.name.clone(),
            boot_id: String::new(),
            location: None,
            signed_off: None,
        };
        let agent = Agent::new(
            self.policy(seats),
            identity,
            ports,
            self.node_config(instance),
            AgentParts::default(),
        );
        let (_ask, asked) = mpsc::channel(1);
        let (_stop, stopped) = oneshot::channel();
        tokio::select! {
            biased;
            () = agent.run(asked, stopped) => Ok(()),
            () = connections => Ok(()),
        }
    }

    fn node_config(&self, instance: Instance) -> NodeConfig {
        NodeConfig {
            name: self.name.clone(),
            instance,
            client_url: format!("http://{}:2379", self.name),
            ..node_config(&self.scratch)
        }
    }

    fn policy(&self, seats: Vec<Seat>) -> Policy {
        Policy { min_members: self.min_members, ..Policy::new(self.timers, seats, true) }
    }

    /// Milliseconds since the simulation began.
    pub(crate) fn millis(&self) -> u128 {
        turmoil::sim_elapsed().unwrap_or_default().as_millis()
    }

    /// Takes a snapshot of this machine's member. Returns it with its revision.
    pub(crate) fn take_snapshot(&self) -> Result<(SnapshotBytes, u64), String> {
        let mut world = self.shared.lock();
        let member = world.machines[self.at].dir().member.as_ref();
        let member = member.ok_or("there is no member to take a snapshot of")?;
        let (revision, keys) = (member.revision(), member.keys());
        let file = database::file_of(member, world.layout(self.at));
        world.snapshots.record_file(&file, revision, keys);
        Ok((SnapshotBytes::new(file), revision))
    }

    /// Changes the machine, with a pause before and after it.
    async fn change(&self, what: &str, change: impl FnOnce(&mut world::machine::Machine)) {
        pause(15).await;
        {
            let mut world = self.shared.lock();
            world.log(&self.name, what);
            change(&mut world.machines[self.at]);
            world.update_etcds();
        }
        pause(15).await;
    }
}

/// The settings that all agents and the checks of the bucket share.
pub(crate) fn node_config(scratch: &Path) -> NodeConfig {
    NodeConfig {
        prefix: PREFIX.to_owned(),
        name: String::new(),
        instance: Instance(String::new()),
        client_url: String::new(),
        socket: scratch.join("etcd.sock"),
        state_dir: scratch.to_owned(),
        incremental: true,
        snapshot_keys: agent_runtime::driver::snapshot::keys::SnapshotKeys::default(),
        hold: None,
    }
}

/// The revision and the keys of a snapshot file.
fn read_snapshot(file: &Path) -> Result<(u64, Vec<u64>), SnapshotError> {
    let bytes = std::fs::read(file).map_err(|error| SnapshotError::Failed(error.to_string()))?;
    database::read(&bytes).ok_or_else(|| SnapshotError::Bad("the file is no snapshot".to_owned()))
}

impl Clock for Host {
    fn now(&self) -> Moment {
        let millis = u64::try_from(self.millis()).unwrap_or(u64::MAX);
        self.shared.lock().machines[self.at].moment(millis)
    }

    fn unix(&self) -> u64 {
        1_790_000_000 + u64::try_from(self.millis() / 1000).unwrap_or(0)
    }

    fn ahead(&self) -> i64 {
        0
    }
}

#[async_trait]
impl Machine for Host {
    async fn data(&self) -> MemberData {
        pause(5).await;
        self.shared.lock().machines[self.at].data()
    }

    async fn last_index(&self) -> Option<u64> {
        pause(5).await;
        self.shared.lock().machines[self.at].data().last_index
    }

    async fn database(&self) -> Option<MemberDatabase> {
        None
    }

    async fn memory(&self) -> Result<PersistentState, MachineError> {
        Ok(self.shared.lock().machines[self.at].memory())
    }

    async fn write_fence_marker(&self, marker: AttemptId) -> Result<(), MachineError> {
        self.shared.lock().check_marker(self.at);
        self.change(&format!("writes the fence marker {marker:?} to the root disk"), |machine| {
            machine.perform_partly(&MachineEffect::WriteFenceMarker(marker), true);
        })
        .await;
        self.change(&format!("writes the fence marker {marker:?} to the volume"), |machine| {
            machine.perform_partly(&MachineEffect::WriteFenceMarker(marker), false);
        })
        .await;
        Ok(())
    }

    async fn remove_fence_marker(&self, marker: AttemptId) -> Result<(), MachineError> {
        self.shared.lock().check_marker_removal(self.at, marker);
        self.change(
            &format!("removes the fence marker {marker:?} from the root disk"),
            |machine| {
                machine.perform_partly(&MachineEffect::RemoveFenceMarker(marker), true);
            },
        )
        .await;
        self.change(&format!("removes the fence marker {marker:?} from the volume"), |machine| {
            machine.perform(&MachineEffect::RemoveFenceMarker(marker));
        })
        .await;
        Ok(())
    }

    async fn retire(&self, inc: u64) -> Result<(), MachineError> {
        self.change(&format!("retires inc {inc}"), |machine| {
            machine.perform(&MachineEffect::Retire(inc));
        })
        .await;
        Ok(())
    }

    async fn remember_opened(&self, inc: u64) -> Result<(), MachineError> {
        self.change(&format!("stores that inc {inc} is open"), |machine| {
            machine.perform(&MachineEffect::StoreOpened(inc));
        })
        .await;
        Ok(())
    }

    async fn remember_seat(&self, uid: &str, seat_id: SeatId) -> Result<(), MachineError> {
        self.change(&format!("stores its seat {seat_id}"), |machine| {
            machine.perform(&MachineEffect::StoreSeat(uid.to_owned(), seat_id));
        })
        .await;
        Ok(())
    }

    async fn remember_table(&self, uid: &str, state: TableState) -> Result<(), MachineError> {
        let (ours, known) = {
            let root = &self.shared.lock().machines[self.at].root;
            (root.uid.as_deref() == Some(uid), root.acted_on.unwrap_or_default())
        };
        if ours && known.is_behind(state) {
            self.change(&format!("stores the state of the table, {state}"), |machine| {
                machine.root.acted_on = Some(known.furthest(state));
            })
            .await;
        }
        Ok(())
    }

    async fn remember_ran(&self, ran: &MemberHost) -> Result<(), MachineError> {
        self.change(
            &format!("stores on the volume that the data is of inc {}", ran.inc),
            |machine| {
                machine.perform_partly(&MachineEffect::StoreRan(ran.clone()), true);
            },
        )
        .await;
        if let Some(why) = protocol::boot::why_not_recorded(&self.data().await, ran) {
            return Err(MachineError::Failed(why.into()));
        }
        self.change(&format!("stores that it runs inc {}", ran.inc), |machine| {
            machine.perform(&MachineEffect::StoreRan(ran.clone()));
        })
        .await;
        Ok(())
    }

    async fn take_prepared(&self, draft: Digest, plan: Digest) -> Result<(), MachineError> {
        self.change("takes the prepared member", |machine| {
            machine.perform(&MachineEffect::TakePrepared { draft, plan })
        })
        .await;
        Ok(())
    }

    async fn swap(&self, plan: Digest, new_inc: u64, old_inc: u64) -> Result<(), MachineError> {
        let plan = plan.short();
        {
            let mut world = self.shared.lock();
            let machine = &mut world.machines[self.at];
            let runs = machine.etcd.is_some();
            let dir = machine.dir_mut();
            let is_in_place = dir.incarnation
                == Some(DataIncarnation { inc: new_inc, plan: Some(plan.clone()) })
                && dir.member.is_some();
            if is_in_place && dir.swap.as_ref() == Some(&plan) {
                dir.swap = None; // the agent crashed right before the end of the swap
                return Ok(());
            }
            if runs || !dir.restored.contains_key(&plan) {
                return Err(MachineError::Failed(
                    "etcd runs, or nothing was restored for this plan".to_owned(),
                ));
            }
            dir.swap = Some(plan.clone());
        }
        self.change(&format!("moves the data of inc {old_inc} aside"), |machine| {
            let dir = machine.dir_mut();
            dir.aside.extend(dir.member.take().map(|old| (old_inc, old)));
        })
        .await;
        self.change(&format!("moves the data of inc {new_inc} in"), |machine| {
            let dir = machine.dir_mut();
            dir.member = dir.restored.remove(&plan);
            dir.incarnation = Some(DataIncarnation { inc: new_inc, plan: Some(plan) });
        })
        .await;
        self.shared.lock().machines[self.at].dir_mut().swap = None;
        Ok(())
    }

    async fn move_aside(&self, inc: u64) -> Result<(), MachineError> {
        self.change(&format!("moves the data of inc {inc} aside"), |machine| {
            machine.perform(&MachineEffect::MoveAside { inc });
        })
        .await;
        Ok(())
    }

    async fn delete_abandoned(&self, plan: Option<Digest>) -> Result<(), MachineError> {
        self.shared.lock().machines[self.at].discard(plan);
        Ok(())
    }

    async fn read_log(&self) -> Result<LogSummary, MachineError> {
        pause(20).await;
        let world = self.shared.lock();
        let member = world.machines[self.at].dir().member.as_ref();
        member
            .map(MemberState::summary)
            .ok_or_else(|| MachineError::Failed("there is no log".to_owned()))
    }

    async fn log_damage(&self) -> Option<String> {
        None
    }

    async fn provenance(&self, _: Option<u64>) -> Option<Provenance> {
        None
    }

    async fn read_hold(&self) -> Hold {
        Hold::NotKept
    }

    async fn hold(&self, _: Option<&str>) -> Result<(), MachineError> {
        Err(MachineError::Failed(NOT_SIMULATED.into()))
    }

    async fn read_sign_off(&self) -> Option<Nonce> {
        None
    }

    async fn mark_sign_off(&self, _: Option<&Nonce>) -> Result<(), MachineError> {
        Err(MachineError::Failed(NOT_SIMULATED.into()))
    }
}

#[async_trait]
impl Snapshots for Host {
    fn free_space(&self) -> Option<u64> {
        None
    }

    fn volume_size(&self) -> Option<u64> {
        None
    }

    async fn tools(&self) -> Result<(), SnapshotError> {
        Ok(())
    }

    async fn inspect(&self, file: &Path) -> Result<InspectedSnapshot, SnapshotError> {
        pause(20).await;
        let (revision, keys) = read_snapshot(file)?;
        Ok(InspectedSnapshot {
            revision,
            total_keys: keys.len() as u64,
            trailer_matches: true,
            min_etcd: None,
        })
    }

    async fn restore(
        &self,
        file: &VerifiedFile,
        _: &str,
        plan: &Plan,
        digest: Digest,
    ) -> Result<(), SnapshotError> {
        let (_, keys) = read_snapshot(file.path())?;
        self.change(&format!("restores inc {}", plan.inc), |machine| {
            let alarms = BTreeSet::new();
            let content = Content { keys: keys.into(), sum: 0, alarms, sound: true };
            let state = MemberState::restored(&machine.peer_url, plan, &content);
            machine.dir_mut().restored.insert(digest.short(), state);
        })
        .await;
        Ok(())
    }

    async fn compare_restored(
        &self,
        file: &VerifiedFile,
        _: &Plan,
        _: Digest,
    ) -> Result<RestoredMember, SnapshotError> {
        pause(20).await;
        let content = Digest::of(format!("{:?}", read_snapshot(file.path())?).as_bytes());
        Ok(RestoredMember { content, min_etcd: None })
    }

    async fn salvage(&self, file: &Path) -> Result<SalvagedData, SnapshotError> {
        self.salvage_database(file, 0).await?;
        let log = self.read_log().await.map_err(|why| SnapshotError::Failed(why.to_string()))?;
        Ok(SalvagedData { last: log.last_entry(), committed: log.commit == log.last_index })
    }

    async fn salvage_database(&self, file: &Path, _: u64) -> Result<(), SnapshotError> {
        pause(150).await;
        let (taken, _) = self.take_snapshot().map_err(SnapshotError::Failed)?;
        taken.write(file).map_err(SnapshotError::Failed)?;
        pause(150).await;
        Ok(())
    }

    async fn open_copy(&self) -> Result<(), SnapshotError> {
        pause(150).await;
        Ok(())
    }

    async fn rehearse(
        &self,
        file: &Path,
        expected: &RecordedContent,
    ) -> Result<RehearsalResult, SnapshotError> {
        pause(150).await;
        let (revision, keys) = read_snapshot(file)?;
        let differs = |what: &str| SnapshotError::Bad(format!("the {what} differs"));
        if revision != expected.revision {
            return Err(differs("revision"));
        }
        let live_keys = match expected.live_keys {
            Some(recorded) if recorded != keys.len() as u64 => {
                return Err(differs("count of live keys"));
            }
            Some(_) => Comparison::Same,
            None => Comparison::Unknown("no count of live keys was recorded".to_owned()),
        };
        let hash_kv = Comparison::Unknown("a simulated file has no HashKV".to_owned());
        Ok(RehearsalResult { hash_kv, live_keys })
    }

    async fn read_chunks(&self, file: &Path) -> Result<Box<dyn ChunkSource>, SnapshotError> {
        let bytes = std::fs::read(file).map_err(|e| SnapshotError::Failed(e.to_string()))?;
        Ok(Box::new(SnapshotBytes::new(bytes)))
    }

    fn scratch(&self) -> PathBuf {
        self.scratch.clone()
    }

    async fn clear_scratch(&self) -> Result<(), SnapshotError> {
        Ok(())
    }

    async fn salvage_replaced(
        &self,
        _: ClusterId,
        _: &Path,
    ) -> Result<SalvagedData, SnapshotError> {
        Err(SnapshotError::Failed(NOT_SIMULATED.into()))
    }

    async fn keys(&self, _: &VerifiedFile) -> Result<Box<dyn KeyHistory>, SnapshotError> {
        Err(SnapshotError::Failed(NOT_SIMULATED.into()))
    }

    async fn rewind(&self, _: &Path, _: u64) -> Result<u64, SnapshotError> {
        Err(SnapshotError::Failed(NOT_SIMULATED.into()))
    }

    fn free_memory(&self) -> Option<u64> {
        None
    }
}
