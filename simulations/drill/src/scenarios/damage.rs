//! Damages snapshots in the bucket.
//!
//! In: an undamaged snapshot at the end of a chain. Out: for each kind of damage, whether `snapshot verify`
//! reports it; and damaged snapshots that a restore must skip.

use super::saved::Line;
use crate::scenarios::test_cluster::TestCluster;
use agent_ports::object_store::{ObjectStore, PutOutcome};
use protocol::{
    manifest::Manifest,
    wire::{Keys, PACK_TRAILER, encode_manifest, parse_manifest},
};
use sim_stores::{stores::Stores, trouble::Trouble};

/// How the data of a snapshot is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    /// One bit in the middle is wrong. In a pack it belongs to compressed blocks.
    FlippedBit,
    /// One bit near the beginning is wrong: in the header of the first page, or of the compressed blocks.
    PageHeader,
    /// The first 4096 bytes are zero, or all of a small pack.
    Zeroed,
    /// The last 32 bytes are missing: the digest of etcd, or the end of the trailer.
    EndMissing,
    /// The second half is missing.
    Truncated,
    /// The object is empty.
    Emptied,
    /// Another object is in its place.
    OtherObject,
    /// The object is missing.
    Deleted,
}

pub(super) const EVERY: [Damage; 8] = [
    Damage::FlippedBit,
    Damage::PageHeader,
    Damage::Zeroed,
    Damage::EndMissing,
    Damage::Truncated,
    Damage::Emptied,
    Damage::OtherObject,
    Damage::Deleted,
];

impl Damage {
    /// Damages these bytes; `None`: the object is to be deleted.
    fn of(self, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let (length, half) = (bytes.len(), bytes.len() / 2);
        match self {
            Self::FlippedBit => bytes[half] ^= 1,
            Self::PageHeader => bytes[8] ^= 1,
            Self::Zeroed => bytes[..4096.min(length)].fill(0),
            Self::EndMissing => bytes.truncate(length - 32),
            Self::Truncated => bytes.truncate(half),
            Self::Emptied => bytes.clear(),
            Self::OtherObject => bytes = b"{ \"v\": 1 }\n".to_vec(),
            Self::Deleted => return None,
        }
        Some(bytes)
    }
}

/// The objects of the cluster in the bucket.
pub(super) struct ClusterBucket {
    pub(super) store: std::sync::Arc<dyn ObjectStore>,
    pub(super) keys: Keys,
}

impl ClusterBucket {
    pub(super) async fn of(test: &TestCluster) -> Result<Self, Trouble> {
        Self::in_stores(&test.cluster.stores).await
    }

    pub(super) async fn in_stores(stores: &Stores) -> Result<Self, Trouble> {
        let (store, prefix) = (stores.store().await?, &stores.url().path);
        let named = store
            .get(&Keys::cluster_json(prefix), usize::MAX)
            .await
            .map_err(|e| Trouble::of("reading", e))?;
        let named = named.ok_or_else(|| Trouble("cluster.json is missing".into()))?;
        let founding = protocol::wire::parse_cluster(&named.bytes);
        let founding = founding.map_err(|e| Trouble::of("cluster.json", e))?;
        Ok(Self { store, keys: Keys::new(prefix, &founding.uid) })
    }

    pub(super) async fn read(&self, key: &str) -> Result<(Vec<u8>, String), Trouble> {
        let object = self.store.get(&self.keys.under(key), usize::MAX).await;
        let object = object.map_err(|e| Trouble::of(key, e))?;
        let object = object.ok_or_else(|| Trouble(format!("{key} is missing")))?;
        Ok((object.bytes, object.etag))
    }

    async fn write(&self, key: &str, bytes: Vec<u8>) -> Result<(), Trouble> {
        let put = self.store.put_if_absent(&self.keys.under(key), bytes).await;
        match put.map_err(|e| Trouble::of(key, e))? {
            PutOutcome::Done { .. } => Ok(()),
            PutOutcome::Conflict => Err(Trouble(format!("{key} exists already"))),
        }
    }

    async fn delete(&self, key: &str) -> Result<(), Trouble> {
        let deleted = self.store.delete(&self.keys.under(key)).await;
        deleted.map_err(|e| Trouble::of(key, e))
    }

    pub(super) async fn damage(&self, key: &str, damage: Damage) -> Result<(), Trouble> {
        let (bytes, etag) = self.read(key).await?;
        let full = self.keys.under(key);
        let done = match damage.of(bytes) {
            Some(damaged) => self.store.put_if_match(&full, damaged, &etag).await.map(drop),
            None => self.store.delete(&full).await,
        };
        done.map_err(|e| Trouble::of(key, e))
    }

    pub(super) async fn manifest(&self, key: &str) -> Result<Manifest, Trouble> {
        let (bytes, _) = self.read(key).await?;
        parse_manifest(&bytes).map_err(|e| Trouble::of(key, e))
    }
}

/// Damages copies of a full snapshot and of a pack in each way, and checks that `snapshot verify` reports
/// it. The copies' manifests are in a folder of their own, so no restore finds them.
pub(super) async fn check_each_damage(test: &mut TestCluster, end: &str) -> Result<(), Trouble> {
    let bucket = ClusterBucket::of(test).await?;
    let end = bucket.manifest(end).await?;
    let base = end
        .needs
        .first()
        .ok_or_else(|| Trouble("the snapshot is not the end of a chain".into()))?;
    let (pack, _) = bucket.read(&end.data).await?;
    let (whole, _) = bucket.read(base).await?;
    for damage in EVERY {
        let damaged = damage.of(pack.clone());
        let name = format!("{damage:?} of a pack");
        named(test, &bucket, &end, ("pack", damaged), &name).await?;
    }
    let tail = pack.len() - PACK_TRAILER;
    for (name, at) in [("index", tail - 2), ("trailer", tail + 9), ("mark", tail)] {
        let mut damaged = pack.clone();
        damaged[at] ^= 1;
        let name = format!("FlippedBit in a pack's {name}");
        named(test, &bucket, &end, ("pack", Some(damaged)), &name).await?;
    }
    let digest = protocol::cluster::Digest::of(&whole);
    let alone = Manifest { needs: Vec::new(), sha256: digest, size: whole.len() as u64, ..end };
    for damage in EVERY {
        let damaged = damage.of(whole.clone());
        let name = format!("{damage:?} of a full snapshot");
        named(test, &bucket, &alone, ("db", damaged), &name).await?;
    }
    Ok(())
}

async fn named(
    test: &mut TestCluster,
    bucket: &ClusterBucket,
    like: &Manifest,
    (kind, data): (&str, Option<Vec<u8>>),
    name: &str,
) -> Result<(), Trouble> {
    let (key, copy) = ("damaged/manifest.json", format!("damaged/data.{kind}"));
    let manifest = Manifest { data: copy.clone(), ..like.clone() };
    bucket.write(key, encode_manifest(&manifest)).await?;
    if let Some(data) = data {
        bucket.write(&copy, data).await?;
    }
    let output = test.cluster.hosts[0].run(&["snapshot", "verify", key]).await?;
    let printed = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    let told =
        output.status.code() == Some(1) && printed.contains(&copy) && !printed.contains("panic");
    let cause = printed.lines().nth(1).unwrap_or(&printed).trim().to_owned();
    test.checks.note(format!("`snapshot verify` reports {name}"), told, cause);
    bucket.delete(key).await?;
    bucket.delete(&copy).await
}

/// Damages the data of each of these, one way after the other. Returns how many there are.
pub(super) async fn spoil(test: &TestCluster, lines: &[&Line]) -> Result<usize, Trouble> {
    let bucket = ClusterBucket::of(test).await?;
    for (line, damage) in lines.iter().zip(EVERY.iter().cycle()) {
        let manifest = bucket.manifest(&line.key).await?;
        bucket.damage(&manifest.data, *damage).await?;
        test.print(format!("{damage:?}: {}", manifest.data));
    }
    Ok(lines.len())
}
