//! Saves and restores snapshots with the agent's own code.
//!
//! In: where etcd and the S3 server are, and a uid that separates the objects of this cluster from others.
//! Out: saves and restores, with their times. An incremental save needs the same [`SnapshotRunner`] as the save
//! before it, because that remembers the chain.

use super::{
    Fallible,
    cluster::{BUCKET, CREDENTIALS, Places},
    timed_etcd::TimedEtcd,
};
use agent_aws::{
    aws::{AwsClients, AwsOverrides, clients},
    clock::BootClock,
    dynamodb::DynamoTable,
    s3::S3Store,
};
use agent_host::{
    disk::Disk,
    etcd::tools::etcdutl::Etcdutl,
    process::{exec::Exec, exec_config::ExecConfig},
};
use agent_ports::object_store::ObjectStore;
use agent_runtime::driver::{NodeConfig, Ports, effect_runner::EffectRunner, lock::Locks};
use protocol::{
    cluster::{Digest, Instance, Seat, SeatId},
    lock::LockKind,
    manifest::{Manifest, SnapshotTrigger},
    plan::Plan,
    registry::{ObjectRef, RestoreSource},
    turn::{DataEffect, Effect, Outcome, SaveRequest},
    wire::Keys,
};
use std::{
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};
use tempfile::TempDir;

/// What a restore adds to the revision (`docs/protocol/restoring.md#new-incarnation`).
pub(super) const BUMP: u64 = 1_000_000_000;
/// The name and the peer URL of the seat.
pub(super) const SEAT: (&str, &str) = ("s0", "http://127.0.0.1:1");
/// The prefix of all keys in the bucket.
const FOLDER: &str = "clusters";
/// The incarnation that is saved.
const INC: u64 = 1;

/// The agent's executor, its data dir, and the bucket.
pub(super) struct SnapshotRunner {
    runner: EffectRunner,
    etcd: Arc<TimedEtcd>,
    store: Arc<S3Store>,
    uid: String,
    dir: TempDir,
}

/// The result of a save.
pub(super) struct Saved {
    pub(super) manifest: Manifest,
    /// How long the save took.
    pub(super) took: Duration,
    /// The part of that time in which the content was checked.
    pub(super) check_time: Duration,
}

/// Clients for the S3 server.
pub(super) async fn stores(places: &Places) -> Fallible<AwsClients> {
    let (access, secret) = CREDENTIALS;
    let settings = AwsOverrides {
        region: Some("local".into()),
        s3_endpoint: Some(places.store.clone()),
        credentials: Some((access.into(), secret.into())),
        ..AwsOverrides::default()
    };
    Ok(clients(&settings).await?)
}

impl SnapshotRunner {
    pub(super) async fn new(places: &Places, uid: &str) -> Fallible<Self> {
        let AwsClients { s3, dynamodb, .. } = stores(places).await?;
        let dir = tempfile::tempdir_in(&places.scratch)?;
        let (data_dir, state_dir) = (dir.path().join("data"), dir.path().join("state"));
        for made in [&data_dir, &state_dir] {
            std::fs::create_dir(made)?;
        }
        let (etcd, store) = (Arc::new(TimedEtcd::new()), Arc::new(S3Store::new(s3, BUCKET)));
        let name = SEAT.0.to_owned();
        let exec = ExecConfig {
            etcd_dir: places.tools.clone(),
            data_dir: data_dir.clone(),
            state_dir: state_dir.clone(),
            socket: state_dir.join("etcd.sock"),
            name: name.clone(),
            peer_url: SEAT.1.to_owned(),
            listen_peer_urls: Vec::new(),
            client_urls: Vec::new(),
            advertise_client_urls: Vec::new(),
            secure: false,
            environment: Vec::new(),
            etcd_file: None,
            extra_args: Vec::new(),
        };
        let table = Arc::new(DynamoTable::new(dynamodb, "none")); // neither a save nor a restore uses it
        let ports = Ports {
            clock: Arc::new(BootClock::default()),
            store: Arc::<S3Store>::clone(&store),
            registry: Arc::new(Locks::new(LockKind::DynamoDb, table, store.clone(), FOLDER)),
            etcd: Arc::<TimedEtcd>::clone(&etcd),
            service: Arc::new(Exec::new(exec)),
            machine: Arc::new(Disk::new(&name, &data_dir, &state_dir)),
            snapshots: Arc::new(Etcdutl::new(&places.tools, &data_dir)),
            cloud: None,
        };
        let site = NodeConfig {
            prefix: FOLDER.to_owned(),
            name,
            instance: Instance("bench".to_owned()),
            client_url: places.etcd.clone(),
            socket: state_dir.join("etcd.sock"),
            state_dir,
            incremental: true,
            snapshot_keys: agent_runtime::driver::snapshot::keys::SnapshotKeys::default(),
            hold: None,
        };
        let runner = EffectRunner::new(ports, site, uid, SeatId(0));
        Ok(Self { runner, etcd, store, uid: uid.to_owned(), dir })
    }

    /// Saves a snapshot like the agent's regular one: a full one, or the next one of a chain.
    pub(super) async fn save(&self, chain: Option<&str>) -> Fallible<Saved> {
        let save = SaveRequest {
            chain: chain.map(ToOwned::to_owned),
            peers: Some(Vec::new()), // asks for HashKV at any size
            ..SaveRequest::whole(SnapshotTrigger::Timer, INC)
        };
        let effect = Effect::Data(DataEffect::Save(Box::new(save)));
        self.etcd.check_time();
        let began = Instant::now();
        let outcome = self.runner.run(&effect).await;
        let took = began.elapsed();
        let Outcome::Saved(manifest) = outcome else { return Err(unlike(&effect, &outcome)) };
        Ok(Saved { manifest, took, check_time: self.etcd.check_time() })
    }

    /// The newest snapshot.
    pub(super) async fn newest(&self) -> Fallible<Manifest> {
        let effect = Effect::Data(DataEffect::ReadCatalogue { inc: INC, pointers: Vec::new() });
        let outcome = self.runner.run(&effect).await;
        let Outcome::Catalogue(manifests) = outcome else { return Err(unlike(&effect, &outcome)) };
        manifests.into_iter().next().ok_or_else(|| "there is no snapshot".into())
    }

    /// Restores a snapshot from the bucket into a data dir. Returns how long it took.
    pub(super) async fn restore(&self, manifest: &Manifest) -> Fallible<Duration> {
        let plan = plan(&self.uid, manifest);
        let digest = Digest::of(b"the plan");
        let effect =
            Effect::Data(DataEffect::Restore { plan: Box::new(plan), digest, keep_only: None });
        let began = Instant::now();
        let outcome = self.runner.run(&effect).await;
        let took = began.elapsed();
        let restored = self.dir.path().join("data/.requorum/new").join(digest.short());
        if outcome != Outcome::Ok || !Path::new(&restored.join("member/snap/db")).is_file() {
            return Err(unlike(&effect, &outcome));
        }
        Ok(took)
    }

    /// The size of all objects of this cluster in bytes.
    pub(super) async fn stored(&self) -> Fallible<u64> {
        let stored = self.store.list_stored(&self.folder()).await?;
        Ok(stored.iter().map(|object| object.size).sum())
    }

    /// Deletes all objects of this cluster, because the disk has no room for those of all rounds.
    pub(super) async fn clear(&self) -> Fallible<()> {
        for key in self.store.list(&self.folder()).await? {
            self.store.delete(&key).await?;
        }
        Ok(())
    }

    fn folder(&self) -> String {
        Keys::new(FOLDER, &self.uid).under("")
    }
}

fn unlike(effect: &Effect, outcome: &Outcome) -> Box<dyn std::error::Error + Send + Sync> {
    format!("{}: {outcome:?}", effect.name()).into()
}

fn plan(uid: &str, manifest: &Manifest) -> Plan {
    let pin = ObjectRef { key: manifest.data.clone(), sha256: manifest.sha256 };
    let (name, peer_url) = SEAT;
    let seat = Seat {
        id: SeatId(0),
        name: name.to_owned(),
        peer_url: peer_url.to_owned(),
        client_url: "http://127.0.0.1:2".to_owned(),
    };
    Plan {
        uid: uid.to_owned(),
        inc: INC + 1,
        attempt: 1,
        epoch: 1,
        token: "bench-2".to_owned(),
        seats: vec![seat],
        source: RestoreSource {
            object: Some(pin),
            revision: manifest.revision,
            bump: BUMP,
            live_keys: manifest.live_keys,
            size: manifest.size,
            other_members: Vec::new(),
            min_etcd: None,
        },
        fallbacks: Vec::new(),
        loss: 0,
        because: "a measurement".to_owned(),
    }
}
