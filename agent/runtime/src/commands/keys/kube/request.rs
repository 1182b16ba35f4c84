//! What an operator asks `kube undelete` for.

use super::names::ObjectName;

/// The deletions to undo.
#[derive(Clone, Debug, Default)]
pub struct UndeleteRequest {
    /// The objects. Without any, all deletions are undone that the other fields and the selector allow.
    pub names: Vec<ObjectName>,
    /// The namespace of those that have one. Without names it may be empty, which means all.
    pub namespace: String,
    /// How far back to look, in seconds since 1970. Each time is tried until all objects are found.
    pub since: Vec<u64>,
    /// Deletions that began after this revision are ignored.
    pub revision: Option<u64>,
    /// Without names: deletions that began before this revision are ignored.
    pub since_revision: Option<u64>,
}
