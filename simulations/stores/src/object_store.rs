//! Buckets, objects and uploads in progress, with the conditions of S3.
//!
//! In: requests that [`object_server`](super::object_server) has parsed. Out: S3's results. Each condition
//! is checked and its write made under one lock, so exactly one of several concurrent writes succeeds.
//! Bodies are received before the lock is taken. All of this is in memory and lost when the server ends.

use super::object_files::Piece;
use s3s::{
    S3Error, S3Result,
    dto::{ChecksumAlgorithm, ETag, ETagCondition, ServerSideEncryption},
    s3_error,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

/// The least size of a part that is not the last (S3's limit).
const PART_MIN: u64 = 5 << 20;

/// A stored object.
#[derive(Clone, Debug)]
pub struct Stored {
    /// The pieces whose bytes make up the object.
    pub pieces: Arc<[Piece]>,
    /// Its size in bytes.
    pub size: u64,
    /// Its version, without quotes.
    pub etag: String,
    /// When it was written.
    pub modified: SystemTime,
    /// The encryption that the writer asked for.
    pub encryption: Encryption,
}

/// The encryption that a write asks for. Nothing is encrypted here; it is only reported again.
#[derive(Clone, Debug, Default)]
pub struct Encryption {
    /// The algorithm.
    pub algorithm: Option<ServerSideEncryption>,
    /// The id of the key.
    pub key: Option<String>,
}

impl Encryption {
    /// Encryption with this algorithm and key.
    pub fn new(algorithm: Option<ServerSideEncryption>, key: Option<String>) -> Self {
        Self { algorithm, key }
    }
}

/// The conditions of a write.
#[derive(Clone, Debug, Default)]
pub struct WriteConditions {
    /// If-Match.
    pub if_match: Option<ETagCondition>,
    /// If-None-Match.
    pub if_none_match: Option<ETagCondition>,
}

/// A part that a completion names.
#[derive(Clone, Debug)]
pub struct Named {
    /// The part's number.
    pub number: i32,
    /// The part's version, if the client gave it.
    pub etag: Option<String>,
    /// Whether the client gave a checksum.
    pub has_checksum: bool,
}

/// One page of a listing.
#[derive(Debug, Default)]
pub struct Page {
    /// Keys and objects.
    pub objects: Vec<(String, Stored)>,
    /// Common prefixes up to the delimiter.
    pub prefixes: Vec<String>,
    /// The key after which the next page begins, if there is one.
    pub next: Option<String>,
}

/// What to list.
#[derive(Clone, Copy, Debug)]
pub struct Listing<'a> {
    /// The prefix of the keys.
    pub prefix: &'a str,
    /// Keys are grouped up to the next occurrence of this text.
    pub delimiter: Option<&'a str>,
    /// The key after which the list begins.
    pub after: &'a str,
    /// The number of entries on the page.
    pub limit: usize,
}

#[derive(Debug, Default)]
struct State {
    buckets: BTreeMap<String, BTreeMap<String, Stored>>,
    uploads: BTreeMap<String, Upload>,
    held: BTreeSet<(String, String)>,
    /// Prefixes with this end may not be listed.
    unlisted: Option<String>,
    /// The errors for the next calls; `None` lets a call pass.
    failures: Vec<Option<s3s::S3ErrorCode>>,
    copies: u64,
    next_upload: u64,
    /// The last version of an object or part. S3 guarantees only that another content has another version.
    last_version: u64,
}

#[derive(Debug)]
struct Upload {
    bucket: String,
    key: String,
    checksum: Option<ChecksumAlgorithm>,
    encryption: Encryption,
    parts: BTreeMap<i32, Part>,
}

#[derive(Debug)]
struct Part {
    piece: Piece,
    etag: String,
}

/// The store.
#[derive(Debug, Default)]
pub struct Store(Mutex<State>);

impl Store {
    /// Creates a bucket; `false`: it existed.
    pub fn create_bucket(&self, bucket: &str) -> bool {
        let mut state = self.state();
        let is_new = !state.buckets.contains_key(bucket);
        state.buckets.entry(bucket.to_owned()).or_default();
        is_new
    }

    /// Whether the bucket exists.
    pub(crate) fn has_bucket(&self, bucket: &str) -> bool {
        self.state().buckets.contains_key(bucket)
    }

    /// An object. The error is NoSuchKey or NoSuchBucket.
    pub fn get(&self, bucket: &str, key: &str) -> S3Result<Stored> {
        let mut state = self.state();
        state.bucket(bucket)?.get(key).cloned().ok_or_else(|| s3_error!(NoSuchKey))
    }

    /// Writes an object if the conditions hold, and returns it.
    pub fn put(
        &self,
        at: (&str, &str),
        pieces: Arc<[Piece]>,
        only: &WriteConditions,
        under: Encryption,
    ) -> S3Result<Stored> {
        self.state().put(at, pieces, only, under)
    }

    /// Copies an object and replaces what is at the target.
    pub fn copy(
        &self,
        from: (&str, &str),
        to: (&str, &str),
        under: Encryption,
    ) -> S3Result<Stored> {
        let mut state = self.state();
        let source = state.bucket(from.0)?.get(from.1).cloned();
        let mut copied = source.ok_or_else(|| s3_error!(NoSuchKey))?;
        copied.modified = SystemTime::now();
        copied.etag = state.version();
        copied.encryption = under;
        state.bucket(to.0)?.insert(to.1.to_owned(), copied.clone());
        Ok(copied)
    }

    /// Makes all objects of a bucket older.
    pub fn age(&self, bucket: &str, by: Duration) -> S3Result<()> {
        self.state().bucket(bucket)?.values_mut().for_each(|stored| stored.modified -= by);
        Ok(())
    }

    /// Deletes an object, if it exists.
    pub fn delete(&self, bucket: &str, key: &str) -> S3Result<()> {
        let mut state = self.state();
        let is_held = state.held.iter().any(|(at, end)| at == bucket && key.ends_with(end));
        let objects = state.bucket(bucket)?;
        if is_held {
            return Err(s3_error!(AccessDenied, "the deletion of this object was forbidden"));
        }
        objects.remove(key);
        Ok(())
    }

    /// From now on refuses to delete objects whose keys end with `end`.
    pub fn hold(&self, bucket: &str, end: &str) {
        self.state().held.insert((bucket.to_owned(), end.to_owned()));
    }

    /// Refuses to list prefixes that end with `end`; `None` allows all again.
    pub(crate) fn refuse_lists(&self, end: Option<&str>) {
        self.state().unlisted = end.map(Into::into);
    }

    pub(super) fn fail_calls(&self, pattern: Vec<Option<s3s::S3ErrorCode>>) {
        self.state().failures = pattern;
    }

    pub(super) fn next_failure(&self) -> Option<s3s::S3ErrorCode> {
        let failures = &mut self.state().failures;
        let next = failures.first()?.clone();
        failures.rotate_left(1);
        next
    }

    /// One page of keys in order.
    pub fn list(&self, bucket: &str, what: Listing<'_>) -> S3Result<Page> {
        let mut state = self.state();
        if state.unlisted.as_ref().is_some_and(|end| what.prefix.ends_with(end)) {
            return Err(s3_error!(AccessDenied, "the listing of this prefix was forbidden"));
        }
        let from = what.prefix.max(what.after).to_owned();
        let keys = state.bucket(bucket)?.range((Bound::Included(from), Bound::Unbounded));
        let mut page = Page::default();
        let mut last = String::new();
        for (key, object) in keys {
            let Some(rest) = key.strip_prefix(what.prefix) else { break };
            let group = what.delimiter.and_then(|delimiter| {
                rest.find(delimiter).map(|at| &key[..what.prefix.len() + at + delimiter.len()])
            });
            let seen = group.is_some_and(|group| {
                page.prefixes.last().is_some_and(|known| known == group)
                    || what.after.starts_with(group)
            });
            if key.as_str() <= what.after || seen {
                last.clone_from(key);
                continue;
            }
            if page.objects.len() + page.prefixes.len() == what.limit {
                page.next = Some(last);
                return Ok(page);
            }
            match group {
                Some(group) => page.prefixes.push(group.to_owned()),
                None => page.objects.push((key.clone(), object.clone())),
            }
            last.clone_from(key);
        }
        Ok(page)
    }

    /// Begins an upload in parts and returns its id.
    pub fn begin(
        &self,
        (bucket, key): (&str, &str),
        checksum: Option<ChecksumAlgorithm>,
        encryption: Encryption,
    ) -> S3Result<String> {
        let mut state = self.state();
        state.bucket(bucket)?;
        state.next_upload += 1;
        let id = format!("upload-{}", state.next_upload);
        let (bucket, key, parts) = (bucket.to_owned(), key.to_owned(), BTreeMap::new());
        let upload = Upload { bucket, key, checksum, encryption, parts };
        state.uploads.insert(id.clone(), upload);
        Ok(id)
    }

    /// The algorithm of the checksum that each part needs; `None`: no part may have one.
    pub(crate) fn checksum_of(&self, id: &str) -> S3Result<Option<ChecksumAlgorithm>> {
        Ok(self.state().upload(id)?.checksum.clone())
    }

    /// Adds a part, or replaces the one with this number. Returns its version.
    pub(crate) fn add_part(&self, id: &str, number: i32, piece: Piece) -> S3Result<String> {
        let mut state = self.state();
        let etag = state.version();
        state.upload(id)?.parts.insert(number, Part { piece, etag: etag.clone() });
        Ok(etag)
    }

    /// Counts a part that the server copied.
    pub(crate) fn count_copy(&self) {
        self.state().copies += 1;
    }

    /// How many parts the server has copied.
    pub fn copies(&self) -> u64 {
        self.state().copies
    }

    /// Joins the named parts to an object if the conditions hold, and ends the upload.
    pub fn complete(&self, id: &str, named: &[Named], only: &WriteConditions) -> S3Result<Stored> {
        let mut state = self.state();
        let upload = state.upload(id)?;
        if named.iter().any(|named| named.has_checksum != upload.checksum.is_some()) {
            let text = "the completion must name each part's checksum, if the upload has them";
            return Err(s3_error!(InvalidRequest, "{text}"));
        }
        let pieces = chosen(&upload.parts, named)?;
        let (bucket, key) = (upload.bucket.clone(), upload.key.clone());
        let under = upload.encryption.clone();
        let stored = state.put((&bucket, &key), pieces, only, under)?;
        state.uploads.remove(id);
        Ok(stored)
    }

    /// Ends an upload and deletes its parts.
    pub fn abort(&self, id: &str) -> S3Result<()> {
        self.state().uploads.remove(id).map(drop).ok_or_else(|| s3_error!(NoSuchUpload))
    }

    /// The id and key of each upload in progress.
    pub fn uploads(&self, bucket: &str) -> Vec<(String, String)> {
        let state = self.state();
        let here = state.uploads.iter().filter(|(_, upload)| upload.bucket == bucket);
        here.map(|(id, upload)| (id.clone(), upload.key.clone())).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Nothing panics between two writes that belong together, so the state is valid even if the lock is
        // poisoned.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn bucket(&mut self, bucket: &str) -> S3Result<&mut BTreeMap<String, Stored>> {
        self.buckets.get_mut(bucket).ok_or_else(|| s3_error!(NoSuchBucket))
    }

    fn upload(&mut self, id: &str) -> S3Result<&mut Upload> {
        self.uploads.get_mut(id).ok_or_else(|| s3_error!(NoSuchUpload))
    }

    fn put(
        &mut self,
        (bucket, key): (&str, &str),
        pieces: Arc<[Piece]>,
        only: &WriteConditions,
        encryption: Encryption,
    ) -> S3Result<Stored> {
        let objects = self.bucket(bucket)?;
        check(objects.get(key).map(|stored| stored.etag.as_str()), only)?;
        let size = pieces.iter().map(|piece| piece.size).sum();
        let etag = self.version();
        let stored = Stored { pieces, size, etag, modified: SystemTime::now(), encryption };
        self.bucket(bucket)?.insert(key.to_owned(), stored.clone());
        Ok(stored)
    }

    /// A new version. S3's MD5 would take as long as everything else that the server does.
    fn version(&mut self) -> String {
        self.last_version += 1;
        format!("v{}", self.last_version)
    }
}

/// S3's rules. `If-None-Match: *` requires that there is no object (else 412). If-Match requires this
/// version (no object: 404, another version: 412).
fn check(there: Option<&str>, only: &WriteConditions) -> Result<(), S3Error> {
    let is = |condition: &ETagCondition| match condition {
        ETagCondition::Any => there.is_some(),
        ETagCondition::ETag(wanted) => there == Some(wanted.value()),
    };
    if only.if_none_match.as_ref().is_some_and(is) {
        return Err(s3_error!(PreconditionFailed));
    }
    match (&only.if_match, there) {
        (Some(_), None) => Err(s3_error!(NoSuchKey)),
        (Some(wanted), Some(_)) if !is(wanted) => Err(s3_error!(PreconditionFailed)),
        (Some(_) | None, _) => Ok(()),
    }
}

/// The parts that a completion names. Their numbers must rise.
fn chosen(parts: &BTreeMap<i32, Part>, named: &[Named]) -> S3Result<Arc<[Piece]>> {
    if named.is_empty() {
        return Err(s3_error!(InvalidRequest, "a completion must name at least one part"));
    }
    if !named.is_sorted_by(|a, b| a.number < b.number) {
        return Err(s3_error!(InvalidPartOrder));
    }
    let mut pieces = Vec::with_capacity(named.len());
    for (at, name) in named.iter().enumerate() {
        let Part { piece, etag } = parts.get(&name.number).ok_or_else(|| s3_error!(InvalidPart))?;
        if name.etag.as_ref().is_some_and(|told| told != etag) {
            return Err(s3_error!(InvalidPart));
        }
        if at + 1 < named.len() && piece.size < PART_MIN {
            return Err(s3_error!(EntityTooSmall));
        }
        pieces.push(piece.clone());
    }
    Ok(pieces.into())
}

/// A version in the type of the protocol.
pub(crate) fn strong(etag: &str) -> ETag {
    ETag::Strong(etag.to_owned())
}
