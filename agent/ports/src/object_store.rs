//! The bucket, which holds votes, manifests, plans and snapshots below one prefix.
//!
//! `get` returns `Ok(None)` only if the store reports that the object does not exist. Any other failure is an
//! error, so a store that can't be read never looks empty. `put_if_absent` and `put_if_match` are atomic (S3:
//! `If-None-Match: *`, `If-Match`): of any number of racing calls exactly one returns [`PutOutcome::Done`].
//! If the answer to a write is lost, the implementation repeats it, and on a conflict it reads the object: if
//! the content is its own, it returns `Done`. 409 ConditionalRequestConflict is retried.

use crate::chunk_source::{ChunkSource, SizeAndDigest};
use async_trait::async_trait;
use std::path::Path;

/// A small object and its version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Its content.
    pub bytes: Vec<u8>,
    /// Its ETag, for `put_if_match`.
    pub etag: String,
}

/// One version of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectVersion {
    /// The object's key.
    pub key: String,
    /// Its ETag.
    pub etag: String,
}

/// The parts of an uploaded object. The next upload copies unchanged parts server-side. This list takes about 100 bytes
/// a part: 100 kB for an object of 8 GB.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadedParts {
    /// The object.
    pub at: ObjectVersion,
    /// Its parts, in order.
    pub parts: Vec<UploadedPart>,
}

/// One uploaded part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadedPart {
    /// BLAKE3 of its bytes. It is used only in this process.
    pub hash: [u8; 32],
    /// The checksum that the store returned, if any.
    pub crc32: Option<String>,
}

/// The result of a conditional write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutOutcome {
    /// The object was written.
    Done {
        /// Its new ETag.
        etag: String,
    },
    /// The condition did not hold, so nothing was written.
    Conflict,
}

/// The end of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectTail {
    /// Size of the whole object in bytes.
    pub size: u64,
    /// Its ETag.
    pub etag: String,
    /// Its last bytes: as many as were asked for, or all if it has fewer.
    pub bytes: Vec<u8>,
}

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    /// Its key.
    pub key: String,
    /// Size in bytes.
    pub size: u64,
    /// Its ETag, for `put_if_match`; `None` if the store does not return it.
    pub etag: Option<String>,
    /// Seconds since it was written, by the store's clock; `None` if the store does not return it.
    pub age: Option<u64>,
}

/// One page of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedPart {
    /// Its objects, sorted by key.
    pub objects: Vec<ListedObject>,
    /// Whether this is the last page.
    pub is_last: bool,
}

impl ListedPart {
    /// The entries of the complete listing `objects` after the key `after`.
    pub fn rest(mut objects: Vec<ListedObject>, after: &str) -> Self {
        objects.retain(|object| object.key.as_str() > after);
        Self { objects, is_last: true }
    }
}

/// Why a request to a store failed. Both the object store and the lock table use it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// There was no answer, or the store asked to try later. A write may or may not have been applied.
    #[error("{0}")]
    Unavailable(String),
    /// The credentials do not permit it.
    #[error("{0}")]
    Forbidden(String),
    /// The bucket or table does not exist.
    #[error("{0}")]
    Missing(String),
    /// The store does not implement the request, so repeating it does not help.
    #[error("{0}")]
    Unsupported(String),
    /// The data to be stored could not be read completely.
    #[error("{0}")]
    Source(String),
    /// The local file could not be read or written.
    #[error("{0}")]
    Local(String),
    /// The disk is full.
    #[error("{0}")]
    NoSpace(String),
    /// The stored data is not valid, or not what was expected.
    #[error("{0}")]
    Bad(String),
}

/// The error for an object that is too large to be read. `doing` begins the sentence and names the object.
pub fn too_large(doing: &str, size: impl std::fmt::Display, most: usize) -> StoreError {
    StoreError::Bad(format!(
        "{doing}: its size of {size} bytes exceeds the limit of {most} for this kind of object"
    ))
}

/// A bucket. Keys are complete, with all prefixes.
#[async_trait]
pub trait ObjectStore: Send + Sync {
    /// Reads an object of at most `most` bytes; `None` if it does not exist. A larger one fails as
    /// [`StoreError::Bad`] before its content is read.
    async fn get(&self, key: &str, most: usize) -> Result<Option<Object>, StoreError>;
    /// Like `get`, for an object that is read every few seconds and is often absent. It skips the request that confirms
    /// an absence, so `None` proves nothing.
    async fn poll(&self, key: &str, most: usize) -> Result<Option<Object>, StoreError> {
        self.get(key, most).await
    }
    /// Writes an object on the condition that it does not exist yet.
    async fn put_if_absent(&self, key: &str, bytes: Vec<u8>) -> Result<PutOutcome, StoreError>;
    /// Replaces an object on the condition that its ETag is `etag`.
    async fn put_if_match(
        &self,
        key: &str,
        bytes: Vec<u8>,
        etag: &str,
    ) -> Result<PutOutcome, StoreError>;
    /// Uploads data of any size to a fresh key, in several parts if it is above 8 MiB. The object appears
    /// only once all data was read without an error. After a failure no parts are left behind.
    async fn upload(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, StoreError>;
    /// Like `upload`, but in one request up to 16 MiB. That is cheaper, and slower than several connections.
    async fn upload_in_few_requests(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, StoreError> {
        self.upload(key, chunks).await
    }
    /// Like `upload`, but parts that match those of the object `like` are copied server-side. Afterwards `like`
    /// describes the new object, if it has parts. After a failure `like` is `None`: the next upload sends all parts.
    async fn upload_reusing_parts(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
        like: &mut Option<UploadedParts>,
    ) -> Result<SizeAndDigest, StoreError> {
        let moved = self.upload(key, chunks).await?;
        *like = None;
        Ok(moved)
    }
    /// Writes data of any size on the condition that the ETag at `key` is `expected`, or that there is no object if
    /// `expected` is `None`. After a lost answer it may return `Conflict` although it wrote the object, so the caller
    /// must read the object again. This default implementation holds all data in memory.
    async fn replace(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
        expected: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        let mut bytes = Vec::new();
        while chunks.next(&mut bytes).await.map_err(StoreError::Source)? {}
        match expected {
            None => self.put_if_absent(key, bytes).await,
            Some(etag) => self.put_if_match(key, bytes, etag).await,
        }
    }
    /// Copies a version of an object inside the bucket, on the condition that the ETag at `to` is `expected`, or that
    /// there is no object if `expected` is `None`. After a lost answer it may return `Conflict` although it made the
    /// copy, so the caller must read the destination again.
    async fn copy(
        &self,
        from: &ObjectVersion,
        to: &str,
        expected: Option<&str>,
    ) -> Result<PutOutcome, StoreError>;
    /// Downloads an object of any size to a new file and calculates its digest; `None` if the object does not
    /// exist.
    async fn download(&self, key: &str, file: &Path) -> Result<Option<SizeAndDigest>, StoreError>;
    /// Reads at most `most` bytes from the end of an object; `None` if the object does not exist.
    async fn tail(&self, key: &str, most: u64) -> Result<Option<ObjectTail>, StoreError>;
    /// Reads at most `most` bytes from the beginning of an object; `None` if the object does not exist. This default
    /// implementation holds the whole object in memory.
    async fn head(&self, key: &str, most: usize) -> Result<Option<Vec<u8>>, StoreError> {
        let object = self.get(key, usize::MAX).await?;
        Ok(object.map(|it| it.bytes.into_iter().take(most).collect()))
    }
    /// Deletes an object. Succeeds if there is none.
    async fn delete(&self, key: &str) -> Result<(), StoreError>;
    /// Lists all objects whose keys begin with `prefix`, sorted by key.
    async fn list_stored(&self, prefix: &str) -> Result<Vec<ListedObject>, StoreError>;
    /// Lists the first objects whose keys begin with `prefix` and follow `after`, which need not exist. It may
    /// stop once it has `enough`. This default implementation lists all.
    async fn list_after(
        &self,
        prefix: &str,
        after: &str,
        _enough: usize,
    ) -> Result<ListedPart, StoreError> {
        Ok(ListedPart::rest(self.list_stored(prefix).await?, after))
    }
    /// Lists all keys that begin with `prefix`, sorted. A new object may be missing, so absence proves
    /// nothing.
    async fn list(&self, prefix: &str) -> Result<Vec<String>, StoreError>;
}
