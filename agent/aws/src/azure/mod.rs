//! The bucket as a container in Azure Blob Storage (docs/reference/stores.md#azure-blob-storage).

mod account;
mod container;
mod errors;
mod listing;
mod reads;
mod transport;
mod writes;

use crate::{
    aws::{
        ATTEMPT,
        retry::{TryResult, received, retry_concurrent},
    },
    s3::target::{PART, WriteCondition},
};
pub use account::{Account, IDENTITY};
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    local_file::FileWriter,
    object_store::{
        ListedObject, ListedPart, Object, ObjectStore, ObjectTail, ObjectVersion, PutOutcome,
        StoreError,
    },
    preflight::{BucketChecks, ExpiryRule},
};
use async_trait::async_trait;
use bytes::Bytes;
pub use container::AzureStore;
use container::Request;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use object_store::GetOptions;
use reads::Parts;
use std::path::Path;
use writes::parts_of;

#[async_trait]
impl ObjectStore for AzureStore {
    async fn get(&self, key: &str, most: usize) -> Result<Option<Object>, StoreError> {
        let whole = self.read(key, GetOptions::default(), most).await?;
        Ok(whole.map(|it| Object { bytes: it.bytes.into(), etag: it.etag }))
    }

    async fn put_if_absent(&self, key: &str, bytes: Vec<u8>) -> Result<PutOutcome, StoreError> {
        self.put(key, bytes.into(), WriteCondition::Absent).await
    }

    async fn put_if_match(
        &self,
        key: &str,
        bytes: Vec<u8>,
        etag: &str,
    ) -> Result<PutOutcome, StoreError> {
        self.put(key, bytes.into(), WriteCondition::Match(etag)).await
    }

    async fn upload(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, StoreError> {
        let outcome = self.replace(key, chunks, None).await?;
        let (sent, doing) = (chunks.size_and_digest(), self.doing("uploading", key));
        if outcome != PutOutcome::Conflict {
            return Ok(sent);
        }
        // The answer to the commit may have been lost.
        let Some(first) = self.first_part(key, PART as u64).await? else {
            return Err(StoreError::Unavailable(format!(
                "{doing}: another write discarded its blocks"
            )));
        };
        match receive(self.parts(key, first), FileWriter::hash_only()).await? == sent {
            true => Ok(sent),
            false => Err(StoreError::Bad(format!("{doing}: another object has this key"))),
        }
    }

    async fn replace(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
        over: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        self.write(key, parts_of(chunks), condition(over)).await
    }

    /// The bytes pass through this process. Azure's own copy may end after its answer, and empties the target first.
    async fn copy(
        &self,
        from: &ObjectVersion,
        to: &str,
        over: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        let doing = format!("{} from {}", self.doing("copying to", to), from.key);
        let first = self.first_part(&from.key, PART as u64).await?;
        let first =
            first.ok_or_else(|| StoreError::Bad(format!("{doing}: there is no such object")))?;
        if first.etag != from.etag {
            return Err(StoreError::Unavailable(format!(
                "{doing}: the object was replaced concurrently; copy again"
            )));
        }
        self.write(to, self.parts(&from.key, first), condition(over)).await
    }

    async fn download(&self, key: &str, file: &Path) -> Result<Option<SizeAndDigest>, StoreError> {
        let Some(first) = self.first_part(key, PART as u64).await? else { return Ok(None) };
        let writer = FileWriter::at(file, Some(first.size)).await?;
        receive(self.parts(key, first), writer).await.map(Some)
    }

    /// Azure has no suffix ranges, so a first request finds the size. The blob may be replaced before the second.
    async fn tail(&self, key: &str, most: u64) -> Result<Option<ObjectTail>, StoreError> {
        retry_concurrent(|| async {
            let Some(first) = self.first_part(key, most).await? else {
                return Ok(TryResult::Done(None));
            };
            let (size, etag) = (first.size, first.etag);
            let bytes = match size > most && most > 0 {
                true => self.range(key, etag.clone(), size - most..size).await,
                false => Ok(first.bytes),
            };
            received(bytes.map(|bytes| Some(ObjectTail { size, etag, bytes: bytes.into() })))
        })
        .await
    }

    async fn head(&self, key: &str, most: usize) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.first_part(key, most as u64).await?.map(|it| it.bytes.into()))
    }

    /// The crate deletes in batches, whose answers do not tell a missing blob from a missing container.
    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        let doing = self.doing("deleting", key);
        container::blob(key).map_err(|it| it.meaning(&doing))?;
        match self.send(ATTEMPT, key, &Request::new(Method::DELETE, "")).await {
            Err(failure) if !failure.is_absent() => Err(failure.meaning(&doing)),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    async fn list_stored(&self, prefix: &str) -> Result<Vec<ListedObject>, StoreError> {
        Ok(self.listing(prefix, "", usize::MAX).await?.objects)
    }

    async fn list_after(
        &self,
        prefix: &str,
        after: &str,
        enough: usize,
    ) -> Result<ListedPart, StoreError> {
        self.listing(prefix, after, enough.max(1)).await
    }

    async fn list(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.list_stored(prefix).await?.into_iter().map(|it| it.key).collect())
    }
}

#[async_trait]
impl BucketChecks for AzureStore {
    fn region(&self) -> Option<String> {
        None
    }

    fn access(&self) -> String {
        self.account.to_string()
    }

    fn has_expired(&self) -> bool {
        self.account.expired(self.time().unix()).is_some()
    }

    async fn keeps_versions(&self, key: &str) -> Result<bool, StoreError> {
        let answer = self.open(key, &GetOptions { head: true, ..GetOptions::default() }).await;
        Ok(answer
            .map_err(|it| it.meaning(&self.doing("reading the version of", key)))?
            .meta
            .version
            .is_some())
    }

    async fn aborts_an_upload(&self, _: &str) -> Result<(), StoreError> {
        Err(StoreError::Unsupported("Azure discards unfinished uploads by itself".into()))
    }

    async fn transfers(&self, key: &str) -> Result<(), StoreError> {
        let over = self.first_part(key, 1).await?.map(|it| it.etag);
        let blocks = stream::iter(["one", "two"].map(|it| Ok(Bytes::from(it)))).boxed();
        let doing = self.doing("testing", key);
        let PutOutcome::Done { etag } =
            self.write_blocks(key, blocks, condition(over.as_deref())).await?
        else {
            return Err(StoreError::Unavailable(format!(
                "{doing}: is another `requorum doctor` running on this machine?"
            )));
        };
        let is_right = self.range(key, etag, 2..4).await? == "et";
        is_right
            .then_some(())
            .ok_or_else(|| StoreError::Bad(format!("{doing}: a range has the wrong bytes")))
    }

    async fn lifecycle(&self, _: &str) -> Result<Vec<ExpiryRule>, StoreError> {
        Err(StoreError::Unsupported("only Azure's management API shows the lifecycle rules".into()))
    }

    async fn version_expiry(&self, _: &str) -> Result<Option<u32>, StoreError> {
        Err(StoreError::Unsupported("the lifecycle rules can't be read".into()))
    }
}

fn condition(over: Option<&str>) -> WriteCondition<'_> {
    over.map_or(WriteCondition::Absent, WriteCondition::Match)
}

async fn receive(
    mut parts: Parts<'_>,
    mut writer: FileWriter,
) -> Result<SizeAndDigest, StoreError> {
    let read = async {
        while let Some(part) = parts.try_next().await? {
            writer.take(part).await?;
        }
        Ok(())
    };
    let read = read.await;
    writer.finish(read).await
}
