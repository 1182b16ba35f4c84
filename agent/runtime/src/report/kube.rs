//! The JSON documents of `kube`. Fields may be added, but never changed or removed.

use serde::Serialize;

/// An object of Kubernetes. Its texts are [escaped](super::keys::escaped).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ObjectDocument {
    /// As `kubectl get -o name` prints it, such as `deployment.apps`.
    pub kind: String,
    /// Null if it is cluster-scoped.
    pub namespace: Option<String>,
    /// Its name.
    pub name: String,
}

/// A deletion that no other one caused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DeletionDocument {
    /// What was deleted.
    #[serde(flatten)]
    pub object: ObjectDocument,
    /// The first known revision at which the deletion had begun.
    pub revision: u64,
    /// When the last snapshot without it was saved, or null.
    pub after: Option<u64>,
    /// When the first snapshot with it was saved, or null.
    pub before: Option<u64>,
    /// `gone`, `terminating`, `undeleted`, `recreated`, or `exists` if the last two can't be told apart.
    pub state: &'static str,
    /// What it took along.
    pub dependents: Vec<ObjectDocument>,
}

/// Revisions whose changes could not be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct GapDocument {
    /// The first one.
    pub first: u64,
    /// The last one.
    pub last: u64,
    /// When the last snapshot before them was saved, or null.
    pub after: Option<u64>,
    /// When the first snapshot after them was saved, or null.
    pub before: Option<u64>,
}

/// `requorum.kube-deleted/1`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DeletedDocument {
    /// Always `requorum.kube-deleted/1`.
    pub schema: &'static str,
    /// The oldest first.
    pub deletions: Vec<DeletionDocument>,
    /// How many more `--all` lists.
    pub hidden: usize,
    /// The oldest first.
    pub gaps: Vec<GapDocument>,
    /// What the operator should know.
    pub warnings: Vec<String>,
}

/// An object to write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PlannedDocument {
    /// The object.
    #[serde(flatten)]
    pub object: ObjectDocument,
    /// The revision whose state it gets.
    pub revision: u64,
}

/// An object that is not written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeftOutDocument {
    /// The object.
    #[serde(flatten)]
    pub object: ObjectDocument,
    /// One of the words in `docs/reference/kube.md#what-is-left-out`.
    pub reason: &'static str,
    /// The same for operators.
    pub why: String,
}

/// `requorum.kube-undelete/1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct UndeleteDocument {
    /// Always `requorum.kube-undelete/1`.
    pub schema: &'static str,
    /// Nothing was written.
    pub dry_run: bool,
    /// The objects to write, in that order.
    pub objects: Vec<PlannedDocument>,
    /// How many of them were written.
    pub written: usize,
    /// What is not written.
    pub left_out: Vec<LeftOutDocument>,
    /// What the operator should know.
    pub warnings: Vec<String>,
}
