//! Begins, completes and aborts multipart uploads. No parts are left behind, whether the sender fails, runs
//! into a timeout or ends with its process. If several uploads write to one key, the condition of their
//! completion decides which one wins.

use crate::{
    aws::errors::{meaning, status_and_code},
    s3::target::{TargetObject, UploadOutcome, WriteCondition, bulk_with_late_body},
};
use agent_ports::object_store::StoreError;
use aws_sdk_s3::{
    Client,
    types::{ChecksumAlgorithm, CompletedMultipartUpload, CompletedPart},
};
use std::sync::Arc;
use tokio::{runtime::Handle, sync::OwnedRwLockReadGuard};

/// An upload in progress. If it is dropped before its end, it is aborted.
pub(crate) struct OpenUpload {
    client: Client,
    bucket: String,
    key: String,
    id: String,
    /// `None`: the upload has ended.
    in_progress: Option<OwnedRwLockReadGuard<()>>,
}

impl TargetObject<'_> {
    /// Begins an upload. `checksum`: the algorithm of its parts' checksums; `None` if the server copies the
    /// parts, because not every store returns a checksum of those.
    pub(crate) async fn begin(
        &self,
        checksum: Option<ChecksumAlgorithm>,
    ) -> Result<OpenUpload, StoreError> {
        let in_progress = Some(Arc::clone(&self.unfinished.0).read_owned().await);
        let call = self.client.create_multipart_upload().bucket(self.bucket).key(self.key);
        let call = call
            .set_checksum_algorithm(checksum)
            .set_server_side_encryption(self.encryption.algorithm())
            .set_ssekms_key_id(self.encryption.key());
        let doing = self.doing("starting the upload to");
        let answer = call.send().await.map_err(|error| meaning(&error, &doing))?;
        let id = answer.upload_id.filter(|id| !id.is_empty());
        let id =
            id.ok_or_else(|| StoreError::Bad(format!("{doing}: the response has no upload id")))?;
        let (bucket, key) = (self.bucket.to_owned(), self.key.to_owned());
        Ok(OpenUpload { client: self.client.clone(), bucket, key, id, in_progress })
    }
}

impl OpenUpload {
    /// The id that its parts refer to.
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Completes the upload. Aborts it if a part failed, or if another object is at its key.
    pub(crate) async fn end(
        mut self,
        target: &TargetObject<'_>,
        parts: Result<Vec<CompletedPart>, StoreError>,
        condition: WriteCondition<'_>,
    ) -> Result<UploadOutcome, StoreError> {
        let completed = match parts {
            Ok(parts) => self.complete(target, parts, condition).await,
            Err(error) => Err(error),
        };
        if !matches!(completed, Ok(UploadOutcome::Done { .. })) {
            abort(&self.client, &self.bucket, &self.key, &self.id).await;
        }
        self.in_progress = None;
        completed
    }

    /// Aborts the upload, and returns whether that succeeded.
    pub(crate) async fn abort(mut self) -> Result<(), StoreError> {
        let aborted = try_to_abort(&self.client, &self.bucket, &self.key, &self.id).await;
        self.in_progress = None;
        aborted
    }

    /// Completes the upload, if need be [without quotes](super::etags) in the condition.
    async fn complete(
        &self,
        target: &TargetObject<'_>,
        parts: Vec<CompletedPart>,
        condition: WriteCondition<'_>,
    ) -> Result<UploadOutcome, StoreError> {
        let condition = condition.for_store(target.quotes);
        let outcome = self.try_to_complete(parts.clone(), condition).await?;
        if outcome == UploadOutcome::Conflict
            && let Some(unquoted) = condition.without_quotes()
            && target.head().await.is_ok_and(|(_, etag)| condition.names(&etag))
        {
            // The refusal may have had another cause: nothing is learnt, and a store that wants quotes may
            // call this request invalid.
            return match self.try_to_complete(parts, unquoted).await {
                Err(StoreError::Bad(_)) => Ok(outcome),
                second => second,
            };
        }
        Ok(outcome)
    }

    async fn try_to_complete(
        &self,
        parts: Vec<CompletedPart>,
        condition: WriteCondition<'_>,
    ) -> Result<UploadOutcome, StoreError> {
        let parts = CompletedMultipartUpload::builder().set_parts(Some(parts)).build();
        let call = self
            .client
            .complete_multipart_upload()
            .bucket(&self.bucket)
            .key(&self.key)
            .upload_id(&self.id)
            .multipart_upload(parts)
            .set_if_none_match(condition.none_match())
            .set_if_match(condition.matches().map(ToOwned::to_owned));
        let doing = format!("completing the upload to s3://{}/{}", self.bucket, self.key);
        let error = match call.customize().config_override(bulk_with_late_body()).send().await {
            Ok(answer) => {
                let etag = answer.e_tag;
                let etag = etag.ok_or_else(|| StoreError::Bad(format!("{doing}: no ETag")))?;
                return Ok(UploadOutcome::Done { etag });
            }
            Err(error) => error,
        };
        match status_and_code(&error) {
            // NoSuchKey: the object that If-Match names does not exist; 409: another write was in progress
            (409 | 412, _) | (404, "NoSuchUpload" | "NoSuchKey") => Ok(UploadOutcome::Conflict),
            _ => Err(meaning(&error, &doing)),
        }
    }
}

impl Drop for OpenUpload {
    fn drop(&mut self) {
        let (Some(in_progress), Ok(runtime)) = (self.in_progress.take(), Handle::try_current())
        else {
            return;
        };
        let take = std::mem::take::<String>;
        let (bucket, key, id) = (take(&mut self.bucket), take(&mut self.key), take(&mut self.id));
        let client = self.client.clone();
        runtime.spawn(async move {
            abort(&client, &bucket, &key, &id).await;
            drop(in_progress);
        });
    }
}

/// Aborts an upload that was not completed. If that fails, it is only logged: the bucket's lifecycle rule
/// deletes what is left.
async fn abort(client: &Client, bucket: &str, key: &str, id: &str) {
    if let Err(why) = try_to_abort(client, bucket, key, id).await {
        tracing::warn!(upload = id, "parts of an upload were left behind: {why}");
    }
}

async fn try_to_abort(
    client: &Client,
    bucket: &str,
    key: &str,
    id: &str,
) -> Result<(), StoreError> {
    let call = client.abort_multipart_upload().bucket(bucket).key(key).upload_id(id);
    match call.send().await {
        Err(error) if status_and_code(&error).1 != "NoSuchUpload" => {
            Err(meaning(&error, &format!("aborting the upload to s3://{bucket}/{key}")))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}
