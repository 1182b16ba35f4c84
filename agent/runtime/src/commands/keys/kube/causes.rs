//! Finds which deletion took which along, and the deletion that an operator means.

use super::{
    deletions::{Deletion, Deletions},
    names::{ObjectName, Path, namespace_of},
    object::{Object, Spec},
    request::UndeleteRequest,
};
use crate::{
    exit::{Code, Problem},
    report::{advice::quoted, keys::escaped},
};
use std::collections::{BTreeMap, BTreeSet};

/// The deletions as a forest. Each is identified by its index.
pub(super) struct Causes<'a> {
    all: &'a [Deletion],
    /// The deletion that led to each one, which may be itself.
    pub(super) roots: Vec<usize>,
    /// The deletions of what depends on each uid or key.
    dependents: BTreeMap<String, Vec<usize>>,
}

/// The uids and keys of the objects whose deletion deletes this one.
fn parents(deletion: &Deletion) -> impl Iterator<Item = String> {
    let owners = deletion.object.owners.iter().map(|it| it.uid.clone());
    let service =
        deletion.key.strip_prefix("services/endpoints/").map(|it| format!("services/specs/{it}"));
    let other = deletion.object.reclaimed_with().map(String::from).or(service);
    owners.chain(other).chain(Path::of(&deletion.key).containers()).filter(|it| !it.is_empty())
}

impl<'a> Causes<'a> {
    pub(super) fn of(all: &'a [Deletion]) -> Self {
        let mut by_name: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (at, it) in all.iter().enumerate() {
            for name in [&it.key, &it.object.uid] {
                by_name.entry(name).or_default().push(at);
            }
        }
        let mut causes =
            Self { all, roots: Vec::from_iter(0..all.len()), dependents: BTreeMap::new() };
        for (at, it) in all.iter().enumerate() {
            let cause = parents(it).filter_map(|name| {
                let of_parent = by_name.get(&*name)?;
                causes.dependents.entry(name.clone()).or_default().push(at);
                let parent = *of_parent
                    [..of_parent.partition_point(|at| all[*at].began <= it.began)]
                    .last()?;
                // The garbage collector may get to an object only after its owner's name is in use again.
                let is_over = *all[parent].key == name || all[parent].is_undone;
                all[parent].back.is_none_or(|back| !is_over || it.began <= back).then_some(parent)
            });
            // Linking to a root can't make a cycle, even of objects that own each other.
            if let Some(parent) = cause.max() {
                causes.roots[at] = causes.root(parent);
            }
        }
        causes.roots = Vec::from_iter((0..all.len()).map(|at| causes.root(at)));
        causes
    }

    fn root(&self, mut at: usize) -> usize {
        while self.roots[at] != at {
            at = self.roots[at];
        }
        at
    }

    /// The deletions of what depends on a deleted object, whatever caused them.
    pub(super) fn dependents(&self, at: usize) -> impl Iterator<Item = usize> {
        let names = [&self.all[at].key, &self.all[at].object.uid];
        names.into_iter().filter_map(|name| self.dependents.get(&**name)).flatten().copied()
    }

    /// A deletion, and those of its object's dependents that have the same cause.
    pub(super) fn taken_along(&self, named: usize) -> BTreeSet<usize> {
        let (mut found, mut open) = (BTreeSet::from([named]), vec![named]);
        while let Some(next) = open.pop() {
            open.extend(
                self.dependents(next)
                    .filter(|at| self.roots[*at] == self.roots[named] && found.insert(*at)),
            );
        }
        found
    }
}

impl Deletions<'_> {
    fn is_named(&self, name: &ObjectName, key: &str, object: &Object) -> bool {
        let path = Path::of(key);
        name.names(path, object, |word| {
            let key = path.definition().unwrap_or_default();
            let deleted = self.last.get(&*key).map(|at| &self.all[*at].object);
            let mut specs = self.objects.get(&*key).map(|it| &**it).into_iter().chain(deleted).map(|it| it.spec.as_deref());
            specs.any(|it| matches!(it, Some(Spec::Definition { short_names, .. }) if short_names.iter().any(|it| it == word)))
        })
    }

    /// The deletions of an object, at least one, and the oldest first.
    pub(super) fn find(&self, name: &ObjectName, namespace: &str) -> Result<Vec<usize>, Problem> {
        let path = |at: &usize| Path::of(&self.all[*at].key);
        let label = |at: &usize| path(at).label(&self.all[*at].object);
        let is_here = |path: Path<'_>| path.namespace.is_none_or(|it| it == namespace);
        let named = (0..self.all.len())
            .filter(|at| self.is_named(name, &self.all[*at].key, &self.all[*at].object));
        let (mut found, elsewhere): (Vec<_>, Vec<_>) = named.partition(|at| is_here(path(at)));
        // kubectl prefers built-in kinds too.
        if found.iter().any(|at| path(at).definition().is_none()) {
            found.retain(|at| path(at).definition().is_none());
        }
        if let Some(other) = found.iter().find(|at| path(at).folder != path(&found[0]).folder) {
            return Err(Problem::new(Code::Usage, format!("{name} is ambiguous")).next(format!(
                "name it as {}, or as {}",
                label(&found[0]),
                label(other)
            )));
        }
        if !found.is_empty() {
            return Ok(found);
        }
        let missing = Problem::new(Code::NoSnapshot, format!("no deletion of {name} was found"));
        let mut present = self.objects.iter();
        let why = if let Some((key, _)) =
            present.find(|(key, it)| is_here(Path::of(key)) && self.is_named(name, key, it))
        {
            return Err(missing.because("the object exists").next(self.how_to_revert(key)));
        } else if let Some(other) = elsewhere.last() {
            format!("the namespace is {namespace}, but {} was deleted", label(other))
        } else if self.replay.missing.is_empty() {
            "no such object existed in that time; Events and Leases are not followed".into()
        } else {
            "no source has such an object, but the history has gaps".into()
        };
        Err(missing.because(why))
    }

    /// The way back for an object that was overwritten instead of deleted.
    pub(super) fn how_to_revert(&self, key: &str) -> String {
        let key = quoted(&escaped([&self.storage.prefix, key].concat().as_bytes()));
        format!(
            "if it was overwritten, find that revision with `requorum keys log --key {key} --since 1d`, and give the \
             one before it to `requorum keys restore --key {key} --overwrite --revision N --because TEXT`"
        )
    }

    /// The deletions that `kube deleted` lists, one for each object: the first from a revision on that was not
    /// undone, or else the last.
    pub(super) fn select(&self, causes: &Causes<'_>, request: &UndeleteRequest) -> Vec<usize> {
        let mut chosen: BTreeMap<&str, usize> = BTreeMap::new();
        let is_listed = |(at, it): &(usize, &Deletion)| {
            causes.roots[*at] == *at
                && it.object.is_selected
                && !it.object.is_managed
                && request.since_revision.is_none_or(|first| it.began >= first)
                && request.revision.is_none_or(|last| it.began <= last)
                && ["", namespace_of(&it.key).unwrap_or_default()].contains(&&*request.namespace)
        };
        for (at, it) in self.all.iter().enumerate().filter(is_listed) {
            let earlier = chosen.entry(&it.key).or_insert(at);
            if request.since_revision.is_none() || self.all[*earlier].is_undone {
                *earlier = at;
            }
        }
        chosen.into_values().collect()
    }
}
