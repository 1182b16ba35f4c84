//! Finds the objects of a chain of incremental snapshots.
//!
//! A chain is a whole file, the base, and packs. A pack holds the blocks that changed and names the object
//! before it, so a restore finds the whole chain from its newest object (`protocol/src/backups/pack.rs`).
//!
//! The names of a chain's objects begin alike and sort by position, so one listing shows them all. That only saves
//! requests: a listing may be incomplete, and earlier releases chose unrelated names.

use crate::driver::{
    failures::{bad, store_failed, unavailable},
    snapshot::{SnapshotStore, catalogue::AT_ONCE, failure::DataFailure},
};
use agent_ports::object_store::{ObjectTail, StoreError};
use futures_util::{StreamExt as _, future::try_join_all, stream};
use protocol::{
    limits::CHAIN_MAX,
    manifest::Manifest,
    pack::Pack,
    registry::ObjectRef,
    turn::Failure,
    wire::{Keys, PACK_TRAILER, parse_pack_index, parse_pack_trailer},
};
use std::{collections::BTreeMap, path::Path};

/// Bytes that are read first from the end of a pack. Most indexes are shorter, so that one request is enough.
const TAIL: u64 = 256 << 10;
/// The most objects that are looked up one by one. A listing costs about as much as these.
const LOOKUPS_MAX: usize = 12;

pub(crate) fn is_pack(key: &str) -> bool {
    Path::new(key).extension().is_some_and(|extension| extension == "pack")
}

/// A fresh key for the pack that follows these objects. The first two groups of its UUID are the chain and the position.
pub(crate) fn next_key(inc: u64, earlier: &[String]) -> String {
    let id = uuid::Uuid::new_v4().to_string();
    let base = earlier.first().and_then(|key| key.rsplit('/').next()?.get(..8));
    Keys::pack(inc, &format!("{}-{:04}{}", base.unwrap_or(&id[..8]), earlier.len(), &id[13..]))
}

/// One of the packs that a snapshot consists of.
pub(crate) struct PackInChain {
    pub(crate) key: String,
    pub(crate) pack: Pack,
    /// Bytes that are stored for its blocks.
    pub(crate) stored: u64,
}

impl SnapshotStore {
    /// Follows a chain from its newest object to the base. Returns the packs, the newest first, and the base.
    /// There is no base if the oldest pack holds a whole file.
    pub(crate) async fn packs_to_base(
        &self,
        uid: &str,
        object_ref: &ObjectRef,
    ) -> Result<(Vec<PackInChain>, Option<ObjectRef>), DataFailure> {
        let (mut packs, mut at, mut read) = (Vec::new(), object_ref.clone(), BTreeMap::new());
        while is_pack(&at.key) {
            // earlier releases did not count a base that is a pack
            if packs.len() > CHAIN_MAX {
                let key = &object_ref.key;
                let text = format!("the snapshot {key} consists of more than {CHAIN_MAX} packs");
                return Err(bad(text).into());
            }
            if packs.len() == 2 {
                read = self.indexes_up_to(uid, &at.key).await;
            }
            let (pack, stored) = match read.remove(&at.key) {
                Some(index) => index,
                None => self.read_index(uid, &at.key).await.map_err(DataFailure::of(&at.key))?,
            };
            if pack.sha256 != at.sha256 {
                let text = format!(
                    "applying the pack {} produced the wrong file: its sha256 differs",
                    at.key
                );
                return Err(DataFailure::of(&at.key)(bad(text)));
            }
            let (key, before) = (at.key, pack.before.clone());
            packs.push(PackInChain { key, pack, stored });
            let Some(before) = before else { return Ok((packs, None)) };
            at = before;
        }
        Ok((packs, Some(at)))
    }

    /// Reads the indexes of a chain at the same time, up to this pack. Those that fail are left out.
    async fn indexes_up_to(&self, uid: &str, last: &str) -> BTreeMap<String, (Pack, u64)> {
        let listed = self.listed_chain(uid, last).await.unwrap_or_default();
        let wanted = listed.into_iter().filter(|key| key.as_str() <= last).take(CHAIN_MAX);
        let reads = wanted.map(|key| async move {
            let index = self.read_index(uid, &key).await.ok()?;
            Some((key, index))
        });
        let reads: Vec<_> = reads.collect();
        let read: Vec<_> = stream::iter(reads).buffer_unordered(AT_ONCE).collect().await;
        read.into_iter().flatten().collect()
    }

    /// The keys that belong to the chain of this object, by their names.
    async fn listed_chain(&self, uid: &str, key: &str) -> Result<Vec<String>, StoreError> {
        let (keys, chain) = (self.keys(uid), key.split_inclusive('-').next().unwrap_or(key));
        let listed = self.ports.store.list(&keys.under(chain)).await?;
        Ok(listed.iter().filter_map(|key| keys.strip(key).map(ToOwned::to_owned)).collect())
    }

    /// Reads a pack's index, which is at its end, and the number of bytes that are stored for its blocks.
    async fn read_index(&self, uid: &str, key: &str) -> Result<(Pack, u64), Failure> {
        let bad_pack = |error: &dyn std::fmt::Display| bad(format!("the pack {key}: {error}"));
        let tail = self.read_tail(uid, key, TAIL).await?;
        let parse_trailer = |tail: &ObjectTail| {
            let (_, trailer) = tail.bytes.split_last_chunk::<PACK_TRAILER>()?;
            Some(parse_pack_trailer(trailer, tail.size))
        };
        let trailer =
            parse_trailer(&tail).ok_or_else(|| bad_pack(&"it is too short for a pack"))?;
        let trailer = trailer.map_err(|error| bad_pack(&error))?;
        let wanted = trailer.index_len + PACK_TRAILER as u64;
        let tail = if wanted > tail.bytes.len() as u64 {
            self.read_tail(uid, key, wanted).await?
        } else {
            tail
        };
        let from =
            (tail.bytes.len() as u64).checked_sub(wanted).and_then(|at| usize::try_from(at).ok());
        let index = from.and_then(|at| tail.bytes.get(at..tail.bytes.len() - PACK_TRAILER));
        let index = index
            .ok_or_else(|| unavailable(format!("the end of {key} was not read completely")))?;
        let pack = parse_pack_index(&trailer, index).map_err(|error| bad_pack(&error))?;
        Ok((pack, trailer.blocks_len))
    }

    /// Returns the first of these objects that is no longer in the bucket. It must be called right before the
    /// manifest is written: if a save takes very long, another member may begin a chain of its own, and
    /// retention then deletes the old chain, or new data that has no manifest yet.
    pub(crate) async fn first_missing(
        &self,
        uid: &str,
        needs: &[String],
        data: &String,
    ) -> Result<Option<String>, Failure> {
        let keys = self.keys(uid);
        let mut objects: Vec<&String> = needs.iter().chain([data]).collect();
        if objects.len() > LOOKUPS_MAX {
            let listed = self.listed_chain(uid, data).await.map_err(store_failed)?;
            objects.retain(|key| !listed.contains(key));
        }
        for batch in objects.chunks(LOOKUPS_MAX) {
            let lookups = try_join_all(batch.iter().map(|key| self.exists(keys.under(key))));
            let found = lookups.await.map_err(store_failed)?;
            if let Some(missing) = found.iter().position(|exists| !exists) {
                return Ok(Some(batch[missing].clone()));
            }
        }
        Ok(None)
    }

    async fn exists(&self, key: String) -> Result<bool, StoreError> {
        match self.ports.store.tail(&key, 1).await {
            Ok(tail) => Ok(tail.is_some()),
            // an object that is archived, or whose KMS key is disabled, can't be read but is listed
            Err(error) => {
                self.ports.store.list(&key).await?.contains(&key).then_some(true).ok_or(error)
            }
        }
    }

    /// The manifest that was published earlier for the same content, if all of its objects are still in the
    /// bucket.
    pub(crate) async fn earlier_manifest(&self, uid: &str, key: &str) -> Result<Manifest, Failure> {
        let stored = self.manifest_at(key).await?;
        let stored = stored
            .ok_or_else(|| unavailable(format!("{key} was deleted while it was being read")))?;
        if let Some(gone) = self.first_missing(uid, &stored.needs, &stored.data).await? {
            return Err(bad(format!(
                "the snapshot {key} has the same content, but its object {gone} is missing: write a key to etcd \
                 and save again"
            )));
        }
        tracing::info!(
            key,
            "a snapshot with the same content is already published; skipping this one"
        );
        Ok(stored)
    }

    pub(crate) async fn read_tail(
        &self,
        uid: &str,
        key: &str,
        most: u64,
    ) -> Result<ObjectTail, Failure> {
        let full = self.keys(uid).under(key);
        let tail = self.ports.store.tail(&full, most).await.map_err(store_failed)?;
        tail.ok_or_else(|| bad(format!("{full} is not in the bucket")))
    }
}
