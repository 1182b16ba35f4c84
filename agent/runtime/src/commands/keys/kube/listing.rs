//! `kube deleted`: one entry for each deletion that no other one caused.

use super::{
    causes::Causes,
    deletions::Deletions,
    names::{Path, namespace_of},
    object::Object,
    storage::Storage,
};
use crate::{
    commands::keys::past::Sources,
    exit::Problem,
    report::{
        keys::escaped,
        kube::{DeletedDocument, DeletionDocument, GapDocument, ObjectDocument},
    },
};
use std::collections::BTreeMap;

pub(super) fn document(key: &str, object: &Object) -> ObjectDocument {
    let path = Path::of(key);
    ObjectDocument {
        kind: path.kind(object),
        namespace: path.namespace.map(|it| escaped(it.as_bytes())),
        name: escaped(path.name.as_bytes()),
    }
}

impl Sources<'_, '_> {
    /// The deletions since a time, in seconds since 1970. `all` includes those of objects that controllers manage.
    pub async fn deleted(
        &self,
        storage: &Storage,
        namespace: Option<&str>,
        since: u64,
        all: bool,
    ) -> Result<DeletedDocument, Problem> {
        let found = Deletions::read(self, storage, since).await?;
        let mut families: BTreeMap<usize, Vec<ObjectDocument>> = BTreeMap::new();
        for (at, (it, root)) in found.all.iter().zip(Causes::of(&found.all).roots).enumerate() {
            if found.all[root].object.is_selected
                && (namespace.is_none() || namespace_of(&it.key) == namespace)
            {
                families
                    .entry(root)
                    .or_default()
                    .extend((at != root).then(|| document(&it.key, &it.object)));
            }
        }
        let count = families.len();
        // A StatefulSet that is scaled down deletes a claim by making its pod the owner.
        let has_claim =
            |it: &[ObjectDocument]| it.iter().any(|it| it.kind == "persistentvolumeclaim");
        families.retain(|root, it| all || !found.all[*root].object.is_managed || has_claim(it));
        let mut listing = DeletedDocument {
            schema: "requorum.kube-deleted/1",
            hidden: count - families.len(),
            warnings: found.warnings(self),
            ..DeletedDocument::default()
        };
        for (root, dependents) in families {
            listing
                .deletions
                .push(DeletionDocument { dependents, ..found.entry(self, root).await? });
        }
        for &[first, last] in &found.replay.missing {
            let [after, before] = found.times(self, Some(first - 1), last).await?;
            listing.gaps.push(GapDocument { first, last, after, before });
        }
        Ok(listing)
    }
}

impl Deletions<'_> {
    async fn entry(
        &self,
        sources: &Sources<'_, '_>,
        at: usize,
    ) -> Result<DeletionDocument, Problem> {
        let it = &self.all[at];
        let [after, before] = self.times(sources, it.before, it.began).await?;
        let state = match self.objects.get(&it.key).filter(|now| !now.is_being_deleted) {
            _ if it.gone.is_none() => "terminating",
            None => "gone",
            Some(now) if now.uid.is_empty() || it.object.uid.is_empty() => "exists",
            Some(now) if now.uid == it.object.uid => "undeleted",
            Some(_) => "recreated",
        };
        let object = document(&it.key, &it.object);
        Ok(DeletionDocument {
            object,
            revision: it.began,
            after,
            before,
            state,
            dependents: Vec::new(),
        })
    }

    /// When the last snapshot up to one revision was saved, and the first from another one on.
    async fn times(
        &self,
        sources: &Sources<'_, '_>,
        up_to: Option<u64>,
        from: u64,
    ) -> Result<[Option<u64>; 2], Problem> {
        if self.bucket_failure.is_some() {
            return Ok([None; 2]);
        }
        let [after, _] = sources.around(up_to.map_or(0, |it| it + 1)).await?;
        let [_, before] = sources.around(from).await?;
        Ok([after, before].map(|it| it.map(|(_, time)| time)))
    }
}
