//! Checks of the machine and the bucket that no recovery depends on.
//!
//! They change nothing except objects at the key that they are given. A check that could not run returns an error,
//! never a verdict.

use super::object_store::StoreError;
use async_trait::async_trait;

/// Facts about the disks of etcd's data and of the agent's state directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskFacts {
    /// The uid that owns the data directory; `None` if it does not exist.
    pub owner: Option<u32>,
    /// The uid that owns the member in it; `None` if there is none.
    pub member_owner: Option<u32>,
    /// Size of the member's database in bytes; 0 if there is none.
    pub database: u64,
    /// Free bytes on the file system of the data directory.
    pub free: u64,
    /// Whether both directories can be written to; `None` if this user can't find out, though root may be
    /// able to write.
    pub writable: Option<bool>,
    /// Whether the two directories are on different file systems, so that one survives the loss of the other.
    pub apart: bool,
}

/// A lifecycle rule after which objects can't be read any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiryRule {
    /// Its id.
    pub id: String,
    /// Whether the rule deletes objects, as opposed to archiving them.
    pub deletes: bool,
    /// The object age in days at which the rule applies; `None` if the rule has a fixed date.
    pub days: Option<i32>,
}

/// Checks of the bucket besides the requests that agents make.
#[async_trait]
pub trait BucketChecks: Send + Sync {
    /// The region that is configured, if any.
    fn region(&self) -> Option<String>;
    /// How the store is reached, for an operator.
    fn access(&self) -> String;
    /// Whether the credentials in the settings show that they have expired.
    fn has_expired(&self) -> bool;
    /// Whether the bucket keeps older versions of overwritten objects. The object at `key` is used to find
    /// out.
    async fn keeps_versions(&self, key: &str) -> Result<bool, StoreError>;
    /// Begins a multipart upload to `key`, sends one part as an agent does, and aborts it.
    async fn aborts_an_upload(&self, key: &str) -> Result<(), StoreError>;
    /// Makes each kind of request by which agents upload, read and copy snapshots. Leaves small objects at `key` and
    /// `<key>.copy`.
    async fn transfers(&self, key: &str) -> Result<(), StoreError>;
    /// The lifecycle rules that delete or archive objects in `folder`.
    async fn lifecycle(&self, folder: &str) -> Result<Vec<ExpiryRule>, StoreError>;
    /// After how many days lifecycle rules delete the old versions of all keys that begin with `prefix`; `None`: never.
    async fn version_expiry(&self, prefix: &str) -> Result<Option<u32>, StoreError>;
}
