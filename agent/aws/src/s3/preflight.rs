//! What `doctor` checks of the bucket. Only the lifecycle rules need a permission that an agent can do without.
//!
//! GetBucketVersioning would need a permission of its own. A HEAD of one object shows the same: S3 returns a
//! version id if versioning is on, the id `null` if it was suspended, and none if it was never on.

use crate::{
    aws::errors::meaning,
    s3::{
        S3Store,
        buffers::PartBuffers,
        copies::CopySource,
        target::{UploadOutcome, WriteCondition, part_number},
    },
};
use agent_ports::{
    object_store::{ObjectStore as _, ObjectVersion, PutOutcome, StoreError},
    preflight::{BucketChecks, ExpiryRule},
};
use async_trait::async_trait;

/// Size of the test object: S3 copies ranges only of objects above 5 MB.
const SIZE: usize = (5 << 20) + 1;

#[async_trait]
impl BucketChecks for S3Store {
    fn region(&self) -> Option<String> {
        self.target("").client.config().region().map(ToString::to_string)
    }

    fn access(&self) -> String {
        format!("region {}", self.region().unwrap_or_default())
    }

    /// AWS's keys do not show their expiry.
    fn has_expired(&self) -> bool {
        false
    }

    async fn keeps_versions(&self, key: &str) -> Result<bool, StoreError> {
        let target = self.target(key);
        let answer = target.client.head_object().bucket(target.bucket).key(key).send().await;
        let object =
            answer.map_err(|error| meaning(&error, &target.doing("reading the version of")))?;
        Ok(object.version_id().is_some_and(|version| version != "null"))
    }

    async fn aborts_an_upload(&self, key: &str) -> Result<(), StoreError> {
        let target = self.target(key);
        let begun = target.begin(target.checksum()).await?;
        let sent = target.send_part(begun.id(), part_number(0), vec![0].into()).await;
        begun.abort().await.and_then(|()| sent.map(drop))
    }

    async fn transfers(&self, key: &str) -> Result<(), StoreError> {
        let large = self.upload_in_parts(key).await?;
        let used = self.use_ranges(key, &large).await;
        // agents may not delete
        let small = self.put_if_match(key, uuid::Uuid::new_v4().into_bytes().into(), &large).await;
        used?;
        let from = ObjectVersion { key: key.to_owned(), etag: written(small?, key)? };
        let to = format!("{key}.copy");
        let over = self.version(&to).await?.map(|(_, etag)| etag);
        written(self.copy(&from, &to, over.as_deref()).await?, &to).map(drop)
    }

    async fn lifecycle(&self, folder: &str) -> Result<Vec<ExpiryRule>, StoreError> {
        self.expiry_rules(folder).await
    }

    async fn version_expiry(&self, prefix: &str) -> Result<Option<u32>, StoreError> {
        self.noncurrent_days(prefix).await
    }
}

impl S3Store {
    /// Replaces the object at `key` by one whose bytes count up, and returns its ETag.
    async fn upload_in_parts(&self, key: &str) -> Result<String, StoreError> {
        let (target, over) = (self.target(key), self.version(key).await?);
        let condition =
            over.as_ref().map_or(WriteCondition::Absent, |(_, etag)| WriteCondition::Match(etag));
        let begun = target.begin(target.checksum()).await?;
        let bytes = (0..=u8::MAX).cycle().take(SIZE).collect();
        let parts = target.send_part(begun.id(), part_number(0), bytes).await.map(|it| vec![it]);
        match begun.end(&target, parts, condition).await? {
            UploadOutcome::Done { etag } => Ok(etag),
            UploadOutcome::Conflict => written(PutOutcome::Conflict, key),
        }
    }

    /// Reads and copies a range of that object.
    async fn use_ranges(&self, key: &str, etag: &str) -> Result<(), StoreError> {
        let target = self.target(key);
        if target.read_range(2..5, etag, PartBuffers::default()).await? != [2, 3, 4][..] {
            let doing = target.doing("reading a range of");
            return Err(StoreError::Bad(format!("{doing}: the response contains the wrong bytes")));
        }
        let begun = target.begin(None).await?;
        let range = CopySource::new(target.bucket, key, etag, 1..SIZE as u64);
        let copied = target.copy_part(begun.id(), part_number(0), &range).await;
        _ = begun.abort().await; // `aborts_an_upload` reports that
        copied.map(drop)
    }
}

fn written(outcome: PutOutcome, key: &str) -> Result<String, StoreError> {
    match outcome {
        PutOutcome::Done { etag } => Ok(etag),
        PutOutcome::Conflict => Err(StoreError::Unavailable(format!(
            "writing {key}: the condition was refused; is another `requorum doctor` running on this machine?"
        ))),
    }
}
