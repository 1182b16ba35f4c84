//! Writes the latest snapshot to `snapshot.db`, a fixed key in the bucket, as a plain file for tools other
//! than requorum.
//!
//! A `snapshot.db` that this cluster did not write may be the last snapshot of an earlier cluster. It is
//! copied to `snapshot-VERSION.db` before it is replaced. A cluster that began empty does not replace it at
//! all, because an operator may want to adopt it. Each write uses `If-Match`, so it fails if the file has changed
//! since it was read.
//!
//! S3 honours `If-Match` when an upload is completed, other stores may not. That is tested once per process
//! and logged. With such a store a file is lost if somebody writes it during an export.

use crate::driver::{
    failures::{store_failed, unavailable},
    snapshot::SnapshotStore,
};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    object_store::{Object, ObjectStore, ObjectTail, ObjectVersion, PutOutcome, StoreError},
};
use async_trait::async_trait;
use protocol::{turn::Failure, wire::Keys};

/// How often a write is tried if others write the same object at the same time.
pub(super) const TRIES: usize = 3;
/// How many of this cluster's exports are recorded: more than its agents can make at the same time.
const RECORDED_LINES: usize = 8;
/// The largest record of exports, in bytes: ten times what its lines take.
const RECORD_BYTES: usize = 16 << 10;
/// Length of the digest at the end of a snapshot.
pub(crate) const DIGEST: u64 = 32;
/// An ETag that no object has.
const NO_VERSION: &str = "\"0\"";

impl SnapshotStore {
    /// Logs once if the store ignores the condition of an export. `manifest` is the key of a small object for the test.
    pub(crate) async fn test_copy_condition(&self, uid: &str, manifest: &str) {
        // also if the test fails: its result is only logged
        if std::mem::replace(&mut *self.state.copy_condition_tested.lock().await, true) {
            return;
        }
        match self.export_target(uid).honours_if_match(manifest).await {
            Ok(true) => {}
            Ok(false) => tracing::warn!(
                "the bucket's store ignores If-Match when an upload is completed: a snapshot.db that another \
                 process writes during an export will be lost"
            ),
            Err(error) => {
                tracing::info!(%error, "it is unknown whether the store honours If-Match on copies")
            }
        }
    }

    pub(crate) fn export_target<'a>(&'a self, uid: &'a str) -> ExportTarget<'a> {
        ExportTarget { store: &*self.ports.store, prefix: &self.config.prefix, uid }
    }

    /// Exports a snapshot of a cluster that has no records yet, and returns its revision. The file that is
    /// there is kept aside if another cluster wrote it, or if this one wrote it at a higher revision: the
    /// cluster may have been started again without its data.
    pub async fn export_unrecorded(&self) -> Result<u64, Failure> {
        for _ in 0..TRIES {
            let endpoint = self.ports.endpoint.current().await;
            let status = self.status(&endpoint).await?;
            let uid = format!("etcd-{}", status.cluster_id);
            let target = self.export_target(&uid);
            let mut snapshot = self.ports.etcd.snapshot(&endpoint).await.map_err(unavailable)?;
            let filled = target.write_stream(&mut *snapshot, status.revision).await;
            if filled.map_err(store_failed)? {
                let streamed = snapshot.stream_facts();
                return streamed
                    .map(|it| it.revision)
                    .ok_or_else(|| unavailable("etcd's snapshot did not finish"));
            }
        }
        Err(unavailable(
            "every attempt conflicted with another write to snapshot.db; export again later",
        ))
    }
}

/// The place of a cluster's `snapshot.db`.
#[derive(Clone, Copy)]
pub struct ExportTarget<'a> {
    /// The bucket.
    pub store: &'a dyn ObjectStore,
    /// Prefix of all keys in it, without slashes at its ends.
    pub prefix: &'a str,
    /// The cluster's uid.
    pub uid: &'a str,
}

impl ExportTarget<'_> {
    /// Copies `data`, a key relative to the cluster's prefix, to `snapshot.db`. If `spares_foreign`, a file
    /// of another cluster is not replaced unless [an operator allowed it](Self::allow_replacing).
    ///
    /// # Errors
    /// The store failed, or others replaced the file at each try. Then their file stays.
    pub async fn renew(&self, data: &str, spares_foreign: bool) -> Result<(), StoreError> {
        let to = Keys::exported_snapshot(self.prefix);
        let (data, end) = self.version(data).await?;
        for _ in 0..TRIES {
            let over = self.keep_foreign_file(&to, u64::MAX, spares_foreign).await?;
            if spares_foreign {
                self.record(&own_snapshot_line(&end.bytes)).await?; // before the copy, because the answer to the copy may be lost
            }
            let put = self.store.copy(&data, &to, over.as_deref()).await;
            match self.resolve(put, &end.bytes).await? {
                PutOutcome::Done { etag } => return self.record(&etag).await,
                PutOutcome::Conflict => {
                    tracing::info!(
                        key = to,
                        "another process replaced the file; retrying the export"
                    );
                }
            }
        }
        let text = format!("other processes replaced {to} {TRIES} times during an export");
        Err(StoreError::Unavailable(format!("{text}; their file stays until the next export")))
    }

    /// Writes `chunks` to `snapshot.db`, a snapshot of a cluster at revision `at`. Returns `false` if another
    /// process replaced the file meanwhile.
    ///
    /// # Errors
    /// The store or the source of the snapshot failed.
    pub async fn write_stream(
        &self,
        chunks: &mut dyn ChunkSource,
        at: u64,
    ) -> Result<bool, StoreError> {
        let to = Keys::exported_snapshot(self.prefix);
        let over = self.keep_foreign_file(&to, at, false).await?;
        match self.upload(chunks, over.as_deref(), false).await? {
            PutOutcome::Done { etag } => self.record(&format!("{etag} {at}")).await.map(|()| true),
            PutOutcome::Conflict => Ok(false),
        }
    }

    /// Replaces the version `over` of the file by `chunks`.
    pub(super) async fn upload(
        &self,
        chunks: &mut dyn ChunkSource,
        over: Option<&str>,
        spares_foreign: bool,
    ) -> Result<PutOutcome, StoreError> {
        let mut upload =
            Upload { target: *self, chunks, spares_foreign, end: Vec::new(), is_whole: false };
        let put =
            self.store.replace(&Keys::exported_snapshot(self.prefix), &mut upload, over).await;
        if upload.is_whole { self.resolve(put, &upload.end).await } else { put }
    }

    /// A write whose answer is lost fails, or conflicts with itself. It has succeeded if the file has the digest `end`.
    async fn resolve(
        &self,
        put: Result<PutOutcome, StoreError>,
        end: &[u8],
    ) -> Result<PutOutcome, StoreError> {
        if !matches!(put, Ok(PutOutcome::Done { .. }))
            && let Ok(Some(there)) =
                self.store.tail(&Keys::exported_snapshot(self.prefix), DIGEST).await
            && there.bytes == end
        {
            return Ok(PutOutcome::Done { etag: there.etag });
        }
        put
    }

    /// Records that an operator has decided about the version `etag` of the file, so that exports may move it
    /// aside.
    ///
    /// # Errors
    /// The store failed.
    pub async fn allow_replacing(&self, etag: &str) -> Result<(), StoreError> {
        self.record(&decided_line(etag)).await
    }

    /// Keys of the files that exports moved aside.
    ///
    /// # Errors
    /// The store failed.
    pub async fn moved_aside(&self) -> Result<Vec<String>, StoreError> {
        let at = Keys::exported_snapshot(self.prefix);
        self.store.list(&format!("{}-", at.trim_end_matches(".db"))).await
    }

    /// Copies the present file aside if this cluster did not write it, or wrote it at a revision above `at`.
    /// Returns its ETag.
    pub(crate) async fn keep_foreign_file(
        &self,
        to: &str,
        at: u64,
        spares_foreign: bool,
    ) -> Result<Option<String>, StoreError> {
        let Some(there) = self.store.tail(to, DIGEST).await? else { return Ok(None) };
        // read after the file: an agent that exported in between may have recorded it by now. If not, its
        // file is only copied aside for nothing
        let recorded = self.read_record().await?;
        let recorded = recorded.map(|note| note.bytes).unwrap_or_default();
        if !is_recorded(&recorded, &there.etag, at) {
            if spares_foreign && !may_move_aside(&recorded, &there) {
                return Err(StoreError::Unavailable(format!(
                    "this cluster started empty and did not write {to}. To use the data in that file, run `requorum \
                     snapshot adopt {to} --because TEXT`; otherwise move the file away"
                )));
            }
            self.copy_aside(to, &there).await?;
        }
        Ok(Some(there.etag))
    }

    /// Tests whether the store honours `If-Match` when it copies. `of` is a key relative to the cluster's
    /// prefix, of any small object.
    ///
    /// # Errors
    /// The store failed.
    pub async fn honours_if_match(&self, of: &str) -> Result<bool, StoreError> {
        let probe = Keys::probe(self.prefix, "copied");
        let (of, _) = self.version(of).await?;
        let put = self.store.copy(&of, &probe, Some(NO_VERSION)).await?;
        Ok(put == PutOutcome::Conflict)
    }

    fn record_key(&self) -> String {
        Keys::new(self.prefix, self.uid).under("exported-etag")
    }

    /// Reads the record of exports. If the object is too large to be one, it counts as empty and is replaced
    /// by the next.
    async fn read_record(&self) -> Result<Option<Object>, StoreError> {
        let key = self.record_key();
        let why = match self.store.get(&key, RECORD_BYTES).await {
            Err(StoreError::Bad(why)) => why,
            read => return read,
        };
        tracing::warn!(
            why,
            "this object is not a valid export record; the next export replaces it"
        );
        let there = self.store.tail(&key, 1).await?;
        Ok(there.map(|there| Object { bytes: Vec::new(), etag: there.etag }))
    }

    /// The version of an object of this cluster, and its last bytes.
    async fn version(&self, key: &str) -> Result<(ObjectVersion, ObjectTail), StoreError> {
        let key = Keys::new(self.prefix, self.uid).under(key);
        let tail = self.store.tail(&key, DIGEST).await?;
        let tail = tail.ok_or_else(|| StoreError::Bad(format!("{key} is not in the bucket")))?;
        Ok((ObjectVersion { key, etag: tail.etag.clone() }, tail))
    }

    /// Copies a foreign file aside. The name of the copy contains the file's version, so a copy that exists
    /// already has the same content. On a conflict its size is checked, because the store may also report one
    /// for other reasons.
    async fn copy_aside(&self, key: &str, there: &ObjectTail) -> Result<(), StoreError> {
        let aside = aside_key(key, &there.etag);
        let from = ObjectVersion { key: key.to_owned(), etag: there.etag.clone() };
        if self.store.copy(&from, &aside, None).await? == PutOutcome::Conflict {
            let kept = self.store.tail(&aside, 1).await?;
            if kept.is_none_or(|kept| kept.size != there.size) {
                let text = format!(
                    "{key} was not written by this cluster and could not be copied to {aside}, so it is not replaced"
                );
                return Err(StoreError::Unavailable(text));
            }
        }
        tracing::warn!(
            kept = aside,
            "this cluster did not write the existing snapshot.db; a copy of it is kept"
        );
        Ok(())
    }

    /// Adds a line to the record of exports. If that fails, the next export copies this cluster's own file
    /// aside, which only takes space.
    pub(crate) async fn record(&self, line: &str) -> Result<(), StoreError> {
        let key = self.record_key();
        for _ in 0..TRIES {
            let put = match self.read_record().await? {
                Some(before) => {
                    let recorded = with_line(&before.bytes, line);
                    self.store.put_if_match(&key, recorded, &before.etag).await?
                }
                None => self.store.put_if_absent(&key, with_line(&[], line)).await?,
            };
            match put {
                PutOutcome::Done { .. } => return Ok(()),
                PutOutcome::Conflict => {}
            }
        }
        tracing::info!(
            key,
            "other agents are recording exports concurrently; this export is not recorded"
        );
        Ok(())
    }
}

/// The chunks of an export, of which it keeps the last bytes.
struct Upload<'a> {
    target: ExportTarget<'a>,
    chunks: &'a mut dyn ChunkSource,
    spares_foreign: bool,
    end: Vec<u8>,
    is_whole: bool,
}

#[async_trait]
impl ChunkSource for Upload<'_> {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let from = into.len();
        let more = self.chunks.next(into).await?;
        let last = |bytes: &[u8]| bytes.len().saturating_sub(DIGEST as usize);
        self.end.extend_from_slice(&into[from.max(last(into))..]);
        self.end.drain(..last(&self.end));
        if !more && self.spares_foreign {
            // before the upload is completed, because the agent may end right after that
            self.target.record(&own_snapshot_line(&self.end)).await.map_err(|it| it.to_string())?;
        }
        self.is_whole = !more;
        Ok(more)
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        self.chunks.size_and_digest()
    }
}

/// The line that says that an operator has decided about a version of the file.
fn decided_line(etag: &str) -> String {
    format!("{etag} decided")
}

/// The line that says, by the digest at its end, that a snapshot is this cluster's.
fn own_snapshot_line(end: &[u8]) -> String {
    format!("ends {}", hex::encode(end))
}

/// Whether a cluster that began empty may move this file aside: an operator has decided about it, or it is an
/// export of this cluster whose version was not recorded.
fn may_move_aside(recorded: &[u8], there: &ObjectTail) -> bool {
    let lines = [decided_line(&there.etag), own_snapshot_line(&there.bytes)];
    String::from_utf8_lossy(recorded).lines().any(|line| lines.iter().any(|known| known == line))
}

/// Whether the record has this version, at a revision of at most `at`. Lines without a revision count as
/// revision 0.
fn is_recorded(recorded: &[u8], etag: &str, at: u64) -> bool {
    String::from_utf8_lossy(recorded).lines().any(|line| {
        let (version, revision) = line.split_once(' ').unwrap_or((line, "0"));
        version == etag && revision.parse::<u64>().is_ok_and(|revision| revision <= at)
    })
}

/// Adds a line to the record and drops the oldest ones.
fn with_line(recorded: &[u8], line: &str) -> Vec<u8> {
    let lines = recorded.split(|byte| *byte == b'\n');
    let mut lines: Vec<&[u8]> = lines.filter(|line| !line.is_empty()).collect();
    lines.push(line.as_bytes());
    let from = lines.len().saturating_sub(RECORDED_LINES);
    lines[from..].join(&b'\n')
}

/// The key to which a foreign file is copied. It contains the file's version, so no other file is ever
/// written there.
fn aside_key(key: &str, etag: &str) -> String {
    let version: String = etag.chars().filter(char::is_ascii_alphanumeric).collect();
    format!("{}-{version}.db", key.trim_end_matches(".db"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_of_a_foreign_file_is_named_after_its_version() {
        let key = Keys::exported_snapshot("p");
        let kept = "p/snapshot-9b2cf535.db";
        assert_eq!(aside_key(&key, "\"9b2cf535\""), kept);
    }

    #[test]
    fn only_the_latest_exports_stay_recorded() {
        // agents of earlier versions wrote a single ETag without a line end
        let mut recorded = b"\"first\"".to_vec();
        let is_recorded = |recorded: &[u8], etag| is_recorded(recorded, etag, 7);
        assert!(is_recorded(&recorded, "\"first\"") && !is_recorded(&recorded, "\"firs"));
        for number in 0..RECORDED_LINES {
            recorded = with_line(&recorded, &format!("\"{number}\""));
        }
        assert!(!is_recorded(&recorded, "\"first\"") && !is_recorded(&recorded, ""));
        assert!(is_recorded(&recorded, "\"0\"") && is_recorded(&recorded, "\"7\""));
        let recorded = with_line(&with_line(&[], "\"now\" 7"), "\"later\" 8");
        assert!(is_recorded(&recorded, "\"now\"") && !is_recorded(&recorded, "\"later\""));
    }
}
