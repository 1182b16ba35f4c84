//! Follows all objects through the history, and notes when each deletion began and ended.

use super::{
    object::{Object, Objects},
    rules::rescues,
    storage::Storage,
};
use crate::{
    commands::keys::{
        past::{Sources, problem, why_not_live},
        replay::{Follower, Replay},
    },
    exit::{Code, Problem},
    report::keys::escaped,
};
use agent_ports::keys::{KeyHistory, StoredKey};
use std::{collections::BTreeMap, ops::RangeInclusive};

/// One deletion of one object.
#[derive(Debug)]
pub(super) struct Deletion {
    pub(super) key: Box<str>,
    pub(super) object: Object,
    /// The last known revision at which it had not begun; `None` if that is before the history that was read.
    pub(super) before: Option<u64>,
    /// The first known revision at which it had begun. Without a gap, that is the next one.
    pub(super) began: u64,
    /// The last write after that one, unless only status and metadata are known to have changed.
    pub(super) written: Option<u64>,
    /// When the key was deleted; `None` while finalizers or a grace period delay that.
    pub(super) gone: Option<u64>,
    /// When the key was written again.
    pub(super) back: Option<u64>,
    /// That was the same object.
    pub(super) is_undone: bool,
}

/// The deletions since some time, and the objects that exist now. Keys have no prefix.
pub(super) struct Deletions<'a> {
    pub(super) storage: &'a Storage,
    /// In the order in which they began.
    pub(super) all: Vec<Deletion>,
    /// The index of each key's last deletion.
    pub(super) last: BTreeMap<Box<str>, usize>,
    pub(super) objects: Objects,
    /// The last revision that was taken whole.
    revision: Option<u64>,
    pub(super) replay: Replay,
    /// Why the bucket could not be read.
    pub(super) bucket_failure: Option<Problem>,
}

impl<'a> Deletions<'a> {
    fn new(storage: &'a Storage) -> Self {
        let (all, last, objects, replay) = Default::default();
        Self { storage, all, last, objects, replay, revision: None, bucket_failure: None }
    }

    /// `since`: seconds since 1970.
    pub(super) async fn read(
        sources: &Sources<'_, '_>,
        storage: &'a Storage,
        since: u64,
    ) -> Result<Self, Problem> {
        let mut found = Self::new(storage);
        found.replay = match sources.replay(since, &mut found).await {
            Err(why) if why.code == Code::StoreUnreachable && sources.live().is_ok() => {
                found = Self { bucket_failure: Some(why), ..Self::new(storage) };
                sources.replay_live(0, &mut found).await?
            }
            read => read?,
        };
        if !found.objects.keys().chain(found.last.keys()).any(|it| it.starts_with("namespaces/")) {
            let text = format!(
                "no source has Kubernetes objects under {}",
                escaped(storage.prefix.as_bytes())
            );
            return Err(
                Problem::new(Code::NoSnapshot, text).next("pass the API server's --etcd-prefix")
            );
        }
        Ok(found)
    }

    /// The present objects and revision, given those of an earlier time.
    pub(super) async fn catch_up(
        sources: &Sources<'_, '_>,
        storage: &'a Storage,
        (objects, revision): (Objects, u64),
    ) -> Result<(Objects, u64), Problem> {
        let mut found = Self { objects, ..Self::new(storage) };
        let reached = sources.replay_live(revision, &mut found).await?.reached;
        Ok((found.objects, reached))
    }

    /// What limits the history that was read, besides gaps, and which data can still be kept.
    pub(super) fn warnings(&self, sources: &Sources<'_, '_>) -> Vec<String> {
        let earlier = self.bucket_failure.iter().map(|why| {
            format!("deletions before etcd's last compaction are not known: {}", why.clause())
        });
        let later = sources.live().err().map(|why| why_not_live(&why));
        earlier
            .chain(later.map(|why| format!("changes since the last snapshot are not known: {why}")))
            .chain(rescues(&self.objects))
            .collect()
    }

    fn last_of(&mut self, key: &str) -> Option<&mut Deletion> {
        self.all.get_mut(*self.last.get(key)?)
    }

    fn begin(&mut self, key: &str, object: Object, began: u64) {
        self.last.insert(key.into(), self.all.len());
        self.all.push(Deletion {
            key: key.into(),
            object,
            before: self.revision,
            began,
            written: None,
            gone: None,
            back: None,
            is_undone: false,
        });
    }

    fn delete(&mut self, key: &str, revision: u64) {
        let Some(object) = self.objects.remove(key) else { return };
        if !object.is_being_deleted {
            self.begin(key, *object, revision);
        }
        if let Some(deletion) = self.last_of(key) {
            deletion.gone = Some(revision);
        }
    }

    fn write(&mut self, key: &str, object: Object, revision: u64) {
        // A gap may hide the deletion of its predecessor.
        let is_replaced = |old: &Object| {
            let are_read = !old.uid.is_empty() && !object.uid.is_empty();
            (are_read && old.uid != object.uid)
                || (old.is_being_deleted && !object.is_being_deleted)
        };
        if self.objects.get(key).is_some_and(|old| is_replaced(old)) {
            self.delete(key, revision);
        }
        if let Some(deletion) =
            self.last_of(key).filter(|it| it.gone.is_some() && it.back.is_none())
        {
            (deletion.back, deletion.is_undone) =
                (Some(revision), deletion.object.is_same(&object));
        }
        if object.is_being_deleted && !self.objects.get(key).is_some_and(|it| it.is_being_deleted) {
            self.begin(key, object.clone(), revision);
        }
        self.objects.insert(key.into(), object.into());
    }

    /// Takes one change. `None` deletes the key.
    fn change(&mut self, key: &str, object: Option<Object>, revision: u64) {
        self.revision = Some(revision - 1);
        if let Some((deletion, now)) =
            self.last_of(key).filter(|it| it.gone.is_none()).zip(object.as_ref())
            && (now.generation == 0 || now.generation != deletion.object.generation)
        {
            deletion.written = Some(revision);
        }
        match object {
            Some(object) => self.write(key, object, revision),
            None => self.delete(key, revision),
        }
    }

    async fn object(
        &self,
        source: &dyn KeyHistory,
        key: &StoredKey,
        revision: u64,
    ) -> Result<Object, Problem> {
        Ok(self.storage.parse(&key.key, &source.value(key, revision).await.map_err(problem)?))
    }
}

impl Follower for Deletions<'_> {
    async fn jump(&mut self, source: &dyn KeyHistory, revision: u64) -> Result<(), Problem> {
        let storage = self.storage;
        let listed = source.list(&storage.keys(), revision).await.map_err(problem)?;
        let is_gone =
            |key: &str| listed.binary_search_by_key(&key, |it| storage.relative(&it.key)).is_err();
        for key in Vec::from_iter(self.objects.keys().filter(|key| is_gone(key)).cloned()) {
            self.delete(&key, revision);
        }
        for stored in listed {
            self.write(
                storage.relative(&stored.key),
                self.object(source, &stored, revision).await?,
                revision,
            );
        }
        self.revision = Some(revision);
        Ok(())
    }

    async fn advance(
        &mut self,
        source: &dyn KeyHistory,
        revisions: RangeInclusive<u64>,
    ) -> Result<(), Problem> {
        let versions =
            source.versions(&self.storage.keys(), revisions.clone()).await.map_err(problem)?;
        for (change, stored) in versions {
            let object = match change.is_deletion {
                true => None,
                false => Some(self.object(source, &stored, change.revision).await?),
            };
            self.change(self.storage.relative(&change.key), object, change.revision);
        }
        self.revision = Some(*revisions.end());
        Ok(())
    }
}
