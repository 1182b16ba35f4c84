//! Finds the manifests of an incarnation's snapshots in the bucket, the newest first, as many as a restore or
//! the next save needs.
//!
//! Other objects may be stored under the same prefix, in any number. An object whose name or size can't be a
//! manifest's is never read, and others are read once. After many in a row that are not manifests, the search
//! skips ahead in growing steps, so that they can't hide the snapshots behind them. Only then is the whole
//! folder listed.

use super::SnapshotStore;
use crate::driver::{
    failures::{bad, store_failed, unavailable},
    listing::{ManifestFolder, NewestNames},
};
use agent_ports::object_store::{ListedObject, PutOutcome};
use futures_util::future::join_all;
use protocol::{
    limits::{MANIFEST_BYTES, MANIFESTS_READ, MANIFESTS_USELESS},
    manifest::Manifest,
    source::CatalogueProgress,
    turn::{Failure, FailureKind},
    wire::{is_record_of, parse_manifest},
};
use std::collections::{BTreeMap, BTreeSet};
use tokio::task::JoinSet;

/// How many objects a command reads or deletes at the same time. At 20 ms for each, that stays below the
/// 3,500 writes a second that S3 accepts for a prefix.
pub const AT_ONCE: usize = 64;

/// A search for the newest manifests.
struct Search<'a> {
    owner: &'a SnapshotStore,
    uid: &'a str,
    inc: u64,
    /// Objects that may be manifests, sorted by name, the newest first.
    listed: Vec<ListedObject>,
    /// Whether `listed` reaches the oldest object in the folder.
    is_all: bool,
    seen: BTreeSet<usize>,
    found: BTreeMap<String, Manifest>,
    reading: CatalogueProgress,
    /// How many objects in a row were not manifests of this cluster.
    useless: usize,
    /// Why the first object was rejected as a manifest of this cluster, and how many were rejected.
    refused: (Option<String>, usize),
}

impl<'a> Search<'a> {
    /// Searches the end of the folder, and widens the search until it equals a search of the whole folder.
    async fn complete(owner: &'a SnapshotStore, uid: &'a str, inc: u64) -> Result<Self, Failure> {
        let (store, keys) = (&*owner.ports.store, &owner.keys(uid));
        let folder = ManifestFolder { store, keys, inc, largest: MANIFEST_BYTES as u64 };
        let (mut wanted, mut guess) = owner.state.manifest_cache.lock().await.needed.clone();
        let mut refused = (None, 0);
        loop {
            let names = folder.newest(wanted.max(MANIFESTS_READ), guess.as_deref()).await;
            let NewestNames { listed, is_all } = names.map_err(store_failed)?;
            let (seen, found, reading, useless) = Default::default();
            let mut search =
                Self { owner, uid, inc, listed, is_all, seen, found, reading, useless, refused };
            let is_crowded = search.run().await?;
            let needs_all = is_crowded || search.reading.needs_more();
            if is_all || !needs_all {
                let lowest = search.seen.last().filter(|_| !needs_all);
                owner.state.manifest_cache.lock().await.needed = match lowest {
                    Some(at) => (at + 1, Some(search.listed[*at].key.clone())),
                    None => (search.listed.len(), None),
                };
                return Ok(search);
            }
            wanted = if is_crowded { usize::MAX } else { search.listed.len() * 2 };
            (guess, refused) = (None, search.refused);
        }
    }

    /// Returns whether it met so many foreign objects in a row that it needs the whole folder.
    async fn run(&mut self) -> Result<bool, Failure> {
        let (mut at, mut is_crowded) = (0, false);
        while self.reading.needs_more() && at < self.listed.len() {
            if self.useless >= MANIFESTS_USELESS {
                if !self.is_all {
                    return Ok(true);
                }
                if !is_crowded {
                    is_crowded = true;
                    self.read_latest().await?;
                }
                let Some(next) = self.skip_ahead(at).await? else { break };
                at = next;
            }
            self.useless = if self.is_ours(at).await? { 0 } else { self.useless + 1 };
            self.read_ahead(at).await;
            at += 1;
        }
        Ok(is_crowded)
    }

    /// Caches the manifests of the earlier snapshots of a chain, which follow this one, by reading them at the same
    /// time. A failure shows when it is their turn.
    async fn read_ahead(&self, at: usize) {
        let earlier = self.found.get(&self.listed[at].key).map_or(0, |found| found.needs.len());
        if at.is_multiple_of(MANIFESTS_READ) {
            let next = self.listed.iter().skip(at + 1).take(earlier.min(MANIFESTS_READ));
            join_all(next.map(|object| self.owner.manifest_at(&object.key))).await;
        }
    }

    /// Reads the objects that were written last, whatever their names: they include the latest snapshots even
    /// if many foreign objects have higher names.
    async fn read_latest(&mut self) -> Result<(), Failure> {
        let mut latest: Vec<usize> = (0..self.listed.len()).collect();
        latest.sort_by_key(|at| (self.listed[*at].age.unwrap_or(u64::MAX), *at));
        for at in latest.into_iter().take(MANIFESTS_READ) {
            self.is_ours(at).await?;
        }
        Ok(())
    }

    /// Finds the next manifest of this cluster from `from` on. It tries objects at doubling distances until
    /// one is a manifest, and then searches back for the first manifest before it.
    async fn skip_ahead(&mut self, from: usize) -> Result<Option<usize>, Failure> {
        let last = self.listed.len() - 1;
        let (mut before, mut distance) = (from - 1, 1);
        let mut ours = loop {
            if before == last {
                return Ok(None);
            }
            let next = last.min(before + distance);
            if self.is_ours(next).await? {
                break next;
            }
            (before, distance) = (next, distance * 2);
        };
        while ours - before > 1 {
            let middle = before.midpoint(ours);
            if self.is_ours(middle).await? {
                ours = middle;
            } else {
                before = middle;
            }
        }
        Ok(Some(ours))
    }

    /// Reads the object at this position, if it was not read before. Returns whether it is a manifest of this
    /// cluster.
    async fn is_ours(&mut self, at: usize) -> Result<bool, Failure> {
        let ListedObject { key, size, .. } = &self.listed[at];
        let is_first = self.seen.insert(at);
        if self.owner.state.manifest_cache.lock().await.others.get(key) == Some(size) {
            return Ok(false);
        }
        let why = match self.owner.manifest_at(key).await {
            Ok(Some(manifest)) if manifest.uid == self.uid && manifest.inc == self.inc => {
                if is_first {
                    self.reading.count(Some(&manifest));
                }
                self.found.insert(key.clone(), manifest);
                return Ok(true);
            }
            Ok(Some(_)) => {
                self.owner.state.manifest_cache.lock().await.others.insert(key.clone(), *size);
                format!("{key}: the manifest belongs to another cluster or incarnation")
            }
            Ok(None) => return Ok(false),
            Err(Failure { kind: FailureKind::Bad, text }) => text,
            Err(failure) => return Err(failure),
        };
        self.refused.0.get_or_insert(why);
        self.refused.1 += 1;
        Ok(false)
    }
}

impl SnapshotStore {
    /// The newest manifests of an incarnation. A listing may miss new objects, so the manifests at `pointers`
    /// are read as well: votes and salvages name them.
    pub async fn manifests(
        &self,
        uid: &str,
        inc: u64,
        pointers: &[String],
    ) -> Result<Vec<Manifest>, Failure> {
        let Search { listed, mut found, refused, .. } = Search::complete(self, uid, inc).await?;
        if let (Some(first), number) = refused {
            tracing::warn!(
                number,
                "some objects are named like manifests but are not valid manifests, so a restore ignores them; the first: {first}"
            );
        }
        let keys = self.keys(uid);
        // these are read even if they are old, because an operator may have chosen one
        let pointed = pointers.iter().filter(|key| Manifest::is_key(key, inc));
        for key in pointed.map(|key| keys.under(key)) {
            if found.contains_key(&key) {
                continue;
            }
            match self.manifest_at(&key).await {
                Ok(manifest) => found.extend(manifest.map(|manifest| (key, manifest))),
                Err(Failure { kind: FailureKind::Bad, text }) => {
                    tracing::warn!(key, "{text}; a restore can't use this snapshot");
                }
                Err(failure) => return Err(failure),
            }
        }
        let there: BTreeSet<&String> = listed.iter().map(|stored| &stored.key).collect();
        let mut manifest_cache = self.state.manifest_cache.lock().await;
        manifest_cache.manifests.retain(|key, _| found.contains_key(key));
        manifest_cache.others.retain(|key, _| there.contains(key));
        Ok(found.into_values().rev().collect())
    }

    /// The newest `most` manifests of an incarnation, the newest first, and the keys of those among them that
    /// can't be read. The keys are relative to the cluster's prefix.
    pub async fn listed_manifests(
        &self,
        uid: &str,
        inc: u64,
        most: usize,
    ) -> Result<(Vec<Manifest>, Vec<String>), Failure> {
        let keys = self.keys(uid);
        let folder =
            ManifestFolder { store: &*self.ports.store, keys: &keys, inc, largest: u64::MAX };
        let names = folder.newest(most, None).await.map_err(store_failed)?.listed;
        let (listed, too_large): (Vec<_>, Vec<_>) =
            names.into_iter().take(most).partition(|it| it.size <= MANIFEST_BYTES as u64);
        let (mut listed, mut open) = (listed.into_iter(), JoinSet::new());
        let mut manifests = BTreeMap::new();
        let mut unreadable: BTreeSet<String> = too_large.into_iter().map(|it| it.key).collect();
        loop {
            while open.len() < AT_ONCE
                && let Some(ListedObject { key, .. }) = listed.next()
            {
                let snapshots = self.clone();
                open.spawn(async move { (snapshots.manifest_at(&key).await, key) });
            }
            let Some(done) = open.join_next().await else { break };
            match done.map_err(unavailable)? {
                (Ok(found), key) => manifests.extend(found.map(|manifest| (key, manifest))),
                (Err(Failure { kind: FailureKind::Bad, text }), key) => {
                    tracing::warn!(key, "{text}; a restore can't use this snapshot");
                    unreadable.insert(key);
                }
                (Err(failure), _) => return Err(failure),
            }
        }
        let below = |key: String| keys.strip(&key).map(ToOwned::to_owned).unwrap_or(key);
        let unreadable = unreadable.into_iter().rev().map(below).collect();
        Ok((manifests.into_values().rev().collect(), unreadable))
    }

    /// Writes a manifest in place of an object that is not a record of this cluster. Returns `false` if the
    /// object is one, and then nothing is written. This happens because an idle etcd has the same content,
    /// and so the same key, at each save.
    pub(crate) async fn replace_damaged(
        &self,
        uid: &str,
        key: &str,
        manifest: Vec<u8>,
    ) -> Result<bool, Failure> {
        let store = &self.ports.store;
        let there = store.tail(key, 1).await.map_err(store_failed)?;
        let version = match there {
            None => return Ok(false),
            Some(there) if there.size > MANIFEST_BYTES as u64 => there.etag,
            Some(_) => {
                // an object that the store refuses to return is not replaced, nor is one that changes after it
                // was read
                let read = store.get(key, MANIFEST_BYTES).await.map_err(store_failed)?;
                let damaged = read.filter(|read| !is_record_of(uid, &read.bytes));
                let Some(damaged) = damaged else { return Ok(false) };
                damaged.etag
            }
        };
        let put = self.ports.store.put_if_match(key, manifest, &version).await;
        let is_put = put.map_err(store_failed)? != PutOutcome::Conflict;
        if is_put {
            self.state.manifest_cache.lock().await.others.remove(key);
            tracing::warn!(key, "replacing an invalid object at this manifest's key");
        }
        Ok(is_put)
    }

    /// The manifest under a complete key; `None` if there is no such object.
    pub(crate) async fn manifest_at(&self, key: &str) -> Result<Option<Manifest>, Failure> {
        if let Some(known) = self.state.manifest_cache.lock().await.manifests.get(key) {
            return Ok(Some(known.clone()));
        }
        let read = self.ports.store.get(key, MANIFEST_BYTES).await.map_err(store_failed)?;
        let Some(object) = read else { return Ok(None) };
        let parsed = parse_manifest(&object.bytes);
        let mut manifest_cache = self.state.manifest_cache.lock().await;
        match parsed {
            Ok(manifest) => {
                manifest_cache.manifests.insert(key.to_owned(), manifest.clone());
                Ok(Some(manifest))
            }
            Err(error) => {
                // an object that the store refused to return is not noted here, because it may be readable
                // later
                manifest_cache.others.insert(key.to_owned(), object.bytes.len() as u64);
                Err(bad(format!("the manifest {key} can't be read: {error}")))
            }
        }
    }
}
