//! Uploads from a source of any size: in one call if it is small, else in parts. The
//! object is stored whole or not at all. After a refusal, the object there may be this call's own, stored by a
//! try whose answer was lost: then the upload succeeded.

use crate::{
    aws::retry::{TryResult, received, retry_truncated},
    s3::{
        S3Store,
        buffers::PartBuffers,
        multipart::fill,
        part_reuse::UploadWay,
        read,
        target::{PART, UploadOutcome, WriteCondition},
    },
};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    local_file::FileWriter,
    object_store::{ObjectVersion, PutOutcome, StoreError},
};

impl S3Store {
    /// Uploads all chunks. The second result is `true` if the object has parts.
    pub(crate) async fn send(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
        way: UploadWay<'_>,
        condition: WriteCondition<'_>,
    ) -> Result<(UploadOutcome, bool), StoreError> {
        let mut head = PartBuffers::default().take();
        let (held, reuse) = match way {
            UploadWay::InParts(reuse) => (PART, reuse),
            UploadWay::FewRequests => (2 * PART, None),
        };
        if fill(&mut head, held, chunks).await? {
            return Ok((self.target(key).upload(head, chunks, reuse, condition).await?, true));
        }
        Ok(match self.put(key, head, condition).await? {
            PutOutcome::Done { etag } => (UploadOutcome::Done { etag }, false),
            PutOutcome::Conflict => (UploadOutcome::Conflict, false),
        })
    }

    /// Uploads to a key that must not exist yet. Also returns the object's version, if it has parts and this
    /// call stored it.
    pub(crate) async fn store(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
        way: UploadWay<'_>,
    ) -> Result<(SizeAndDigest, Option<ObjectVersion>), StoreError> {
        let (completed, has_parts) = self.send(key, chunks, way, WriteCondition::Absent).await?;
        let moved = chunks.size_and_digest();
        match completed {
            UploadOutcome::Done { etag } => {
                let at = ObjectVersion { key: key.to_owned(), etag };
                Ok((moved, has_parts.then_some(at)))
            }
            UploadOutcome::Conflict => self.check_same(key, moved).await.map(|()| (moved, None)),
        }
    }

    /// After a refused upload: checks that the object there is the same. Reads all of it.
    async fn check_same(&self, key: &str, moved: SizeAndDigest) -> Result<(), StoreError> {
        let doing = self.doing("comparing with", key);
        let stored = retry_truncated(|| async {
            let Some(answer) = self.open(key).await? else { return Ok(TryResult::Done(None)) };
            let mut writer = FileWriter::hash_only();
            let read = read(answer, &doing, &mut writer).await;
            received(writer.finish(read).await.map(Some))
        });
        match stored.await? {
            Some(stored) if stored == moved => Ok(()),
            Some(_) => Err(StoreError::Bad(format!(
                "{}: a different object already exists, and keys are never reused",
                self.doing("uploading to", key)
            ))),
            None => Err(StoreError::Unavailable(format!(
                "{}: the store refused to complete the upload, and the object does not exist; upload again",
                self.doing("uploading to", key)
            ))),
        }
    }
}
