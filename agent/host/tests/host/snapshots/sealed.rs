//! Tests encrypted snapshots: a chain is saved from a live member and restored, and without the right key it
//! is refused.

use super::{
    bucket::{Bucket, NoTable},
    common::{
        Cluster, Member,
        dirs::{Dirs, exec_config, plan},
        wait_until,
    },
};
use age::{secrecy::ExposeSecret as _, x25519::Identity};
use agent_host::{
    disk::{Disk, swap::Swap},
    etcd::client::EtcdClient,
    process::{exec::Exec, exec_config::ExecConfig},
};
use agent_ports::{clock::Clock, snapshots::Snapshots as _};
use agent_runtime::driver::{
    NodeConfig, Ports, effect_runner::EffectRunner, lock::Locks, snapshot::keys::SnapshotKeys,
};
use protocol::{
    cluster::{Digest, Instance, SeatId},
    lock::LockKind,
    manifest::{Manifest, SnapshotTrigger},
    plan::Plan,
    source,
    time::Moment,
    turn::{DataEffect, Effect, Failure, FailureKind, Outcome, SaveRequest},
};
use std::{sync::Arc, time::Duration};

const PATIENCE: Duration = Duration::from_secs(10);
/// The value that must not be readable in the bucket.
const SECRET: &str = "a secret of the cluster that nobody else may read";

struct SystemClock(std::time::Instant);

impl Clock for SystemClock {
    fn now(&self) -> Moment {
        Moment(u64::try_from(self.0.elapsed().as_millis()).expect("a test is short"))
    }

    fn unix(&self) -> u64 {
        std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs()
    }

    fn ahead(&self) -> i64 {
        0
    }
}

/// Performs effects as an agent next to a member. It restores to `dirs`.
pub(crate) fn runner(
    cluster: &Cluster,
    bucket: &Arc<Bucket>,
    dirs: &Dirs,
    keys: SnapshotKeys,
) -> EffectRunner {
    let state_dir = dirs.state();
    let member = &cluster.members[0];
    let running = exec_config(dirs.root.path(), member.peer.clone(), member.client.clone());
    let running = ExecConfig { data_dir: member.dir.clone(), ..running };
    let ports = Ports {
        clock: Arc::new(SystemClock(std::time::Instant::now())),
        store: bucket.clone(),
        registry: Arc::new(Locks::new(LockKind::DynamoDb, Arc::new(NoTable), bucket.clone(), "p")),
        etcd: Arc::new(EtcdClient::new(PATIENCE, PATIENCE)),
        service: Arc::new(Exec::new(running)),
        machine: Arc::new(Disk::new("s0", dirs.data(), &state_dir)),
        snapshots: Arc::new(dirs.tools()),
        cloud: None,
    };
    let config = NodeConfig {
        prefix: "p".into(),
        name: "s0".into(),
        instance: Instance("i".into()),
        client_url: member.client.clone(),
        socket: state_dir.join("etcd.sock"),
        state_dir,
        incremental: true,
        snapshot_keys: keys,
        hold: None,
    };
    EffectRunner::new(ports, config, "u", SeatId(0))
}

/// Keys that encrypt for the identity and decrypt with it.
fn keys_for(identity: &Identity) -> SnapshotKeys {
    let text = identity.to_string();
    let keys = SnapshotKeys::for_recipients(&[identity.to_public()]);
    let keys = keys.with_identities(text.expose_secret()).expect("an identity");
    keys.self_test().expect("it decrypts what it encrypts");
    keys
}

pub(crate) async fn saved(runner: &EffectRunner, save: SaveRequest) -> Manifest {
    let outcome = runner.run(&Effect::Data(DataEffect::Save(Box::new(save)))).await;
    let Outcome::Saved(manifest) = outcome else { panic!("not saved: {outcome:?}") };
    manifest
}

async fn verified(runner: &EffectRunner, manifest: &Manifest) -> Result<(), Failure> {
    let outcome =
        runner.run(&Effect::Data(DataEffect::Verify(source::from_manifest(manifest, 0)))).await;
    if let Outcome::Failed(failure) = outcome {
        return Err(failure);
    }
    assert!(matches!(outcome, Outcome::NeedsEtcd(_)), "not verified: {outcome:?}");
    Ok(())
}

fn extending() -> SaveRequest {
    SaveRequest { chain: Some("c".into()), ..SaveRequest::whole(SnapshotTrigger::Timer, 1) }
}

/// Whether the secret can be read in these bytes.
fn contains_secret(bytes: &[u8]) -> bool {
    bytes.windows(SECRET.len()).any(|window| window == SECRET.as_bytes())
}

#[tokio::test]
async fn only_recipients_can_read_an_encrypted_chain() {
    let cluster = Cluster::start(1, &[]);
    let (bucket, dirs) = (Arc::new(Bucket::default()), Dirs::new());
    let identity = Identity::generate();
    let mine = runner(&cluster, &bucket, &dirs, keys_for(&identity));
    let member = &cluster.members[0];
    for key in 0..50 {
        member.put(&format!("before/{key}"), SECRET);
    }
    let base = saved(&mine, extending()).await;
    member.put("after", SECRET);
    let end = saved(&mine, extending()).await;
    let by_hand = saved(&mine, SaveRequest::whole(SnapshotTrigger::Hand, 1)).await;
    assert!(base.needs.is_empty() && by_hand.needs.is_empty(), "each is a full file");
    assert_eq!(end.needs, std::slice::from_ref(&base.data), "a pack on the base");
    for key in bucket.listed("") {
        assert!(!contains_secret(&bucket.object(&key)), "{key} is readable");
        assert!(!key.ends_with(".db"), "{key}: nothing is exported if it is not asked for");
    }
    for manifest in [&base, &end, &by_hand] {
        verified(&mine, manifest).await.expect("it is not damaged");
    }

    let others = runner(&cluster, &bucket, &dirs, keys_for(&Identity::generate()));
    let none = runner(&cluster, &bucket, &dirs, SnapshotKeys::default());
    for (runner, named) in [(&others, "is not in"), (&none, "is not set")] {
        let failure = verified(runner, &end).await.expect_err("another's key");
        assert_eq!(failure.kind, FailureKind::Unavailable, "the data may be good");
        assert!(failure.text.contains("REQUORUM_SNAPSHOT_IDENTITY_FILE"), "{}", failure.text);
        assert!(failure.text.contains(named), "{}", failure.text);
    }
    damage_is_found_with_and_without_the_key(&bucket, &base, [&mine, &others]).await;
    assert_restored(&mine, &dirs, &end).await;
}

/// Damaged data is recognised as damaged, with the right key and without it.
async fn damage_is_found_with_and_without_the_key(
    bucket: &Bucket,
    of: &Manifest,
    runners: [&EffectRunner; 2],
) {
    let key = format!("p/requorum/u/{}", of.data);
    let whole = bucket.object(&key);
    let mut damaged = whole.clone();
    damaged[60] ^= 1;
    bucket.put(key.clone(), damaged);
    for runner in runners {
        let failure = verified(runner, of).await.expect_err("it is damaged");
        assert_eq!(failure.kind, FailureKind::Bad, "{}", failure.text);
        assert!(failure.text.contains(&of.data), "{}", failure.text);
    }
    bucket.put(key, whole);
}

/// Restores the newest snapshot of the chain and checks its content.
async fn assert_restored(runner: &EffectRunner, dirs: &Dirs, end: &Manifest) {
    let source = source::from_manifest(end, 0);
    let (plan, digest) = (Plan { source, ..plan(1, 0) }, Digest::of(b"the plan"));
    let restored = runner
        .run(&Effect::Data(DataEffect::Restore {
            plan: Box::new(plan.clone()),
            digest,
            keep_only: None,
        }))
        .await;
    assert!(matches!(restored, Outcome::Ok), "{restored:?}");
    Swap::new(&dirs.data(), &digest.short(), 2, 1).finish().expect("swapped in");
    let mut member = Member::of_seat(dirs.data(), &plan.seats[0]);
    member.start();
    member.ready();
    for key in ["before/0", "before/49", "after"] {
        assert_eq!(member.get(key), SECRET, "{key}");
    }
}

#[tokio::test]
async fn a_plain_copy_is_exported_only_on_request() {
    let cluster = Cluster::start(1, &[]);
    let (bucket, dirs) = (Arc::new(Bucket::default()), Dirs::new());
    let mine = runner(&cluster, &bucket, &dirs, keys_for(&Identity::generate()));
    cluster.members[0].put("a", SECRET);
    let regular = saved(&mine, extending()).await;
    assert!(
        !bucket.listed("").iter().any(|key| contains_secret(&bucket.object(key))),
        "without an export all is encrypted"
    );
    cluster.members[0].put("b", SECRET);
    let exported = saved(&mine, SaveRequest { export: true, ..extending() }).await;
    wait_until("the export", async || {
        bucket.listed("p/snapshot.db").into_iter().find(|it| it == "p/snapshot.db")
    })
    .await;
    let plain = bucket.listed("").into_iter().filter(|key| contains_secret(&bucket.object(key)));
    assert_eq!(Vec::from_iter(plain), ["p/snapshot.db"], "there is no other plain copy");
    // It comes from a second stream, so it has the same state in other bytes.
    let file = dirs.state().join("exported.db");
    std::fs::create_dir_all(dirs.state())
        .and_then(|()| std::fs::write(&file, bucket.object("p/snapshot.db")))
        .expect("written");
    let found = dirs.tools().inspect(&file).await.expect("etcdutl accepts it");
    assert_eq!((found.revision, found.trailer_matches), (exported.revision, true));
    cluster.members[0].put("c", SECRET);
    let end = saved(&mine, extending()).await;
    assert_eq!(end.needs, [regular.data, exported.data], "the chain continues");
    verified(&mine, &end).await.expect("it is not damaged");
}
