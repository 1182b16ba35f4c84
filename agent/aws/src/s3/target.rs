//! The object that a multipart upload or a copy writes, and what all these calls share.

use crate::{
    aws::{self, errors::meaning},
    s3::{
        encryption::Encryption,
        etags::{EtagQuotes, is_same_etag, unquoted},
    },
};
use agent_ports::object_store::StoreError;
use aws_sdk_s3::{
    Client,
    config::{Builder, RequestChecksumCalculation, StalledStreamProtectionConfig},
    types::{ChecksumAlgorithm, CompletedPart},
};
use aws_smithy_runtime::client::retries::classifiers::HttpStatusCodeClassifier;
use std::{sync::Arc, time::Duration};
use tokio::{sync::RwLock, task::JoinError, time::timeout};

/// Size of a part (S3: at least 5 MiB, except for the last). All but the last are equal, as some stores
/// require. 10,000 parts (S3 limit) are 80 GB: ten times what etcd is advised to hold.
pub(crate) const PART: usize = 8 << 20;
/// Parts that are transferred at the same time, up or down; one more is being filled. One connection seldom
/// carries more than 100 MB/s. In all, less than 50 MB are held in memory, whatever the size of the object.
pub(crate) const IN_FLIGHT: usize = 4;
/// How long the end of the process waits until its uploads are aborted: one call to S3, and its retries.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

/// The condition of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum WriteCondition<'a> {
    /// There is no object.
    Absent,
    /// The object has this version.
    Match(&'a str),
}

impl<'a> WriteCondition<'a> {
    /// The condition in the form that the store is known to accept.
    pub(crate) fn for_store(self, quotes: &EtagQuotes) -> Self {
        self.without_quotes().filter(|_| quotes.are_refused()).unwrap_or(self)
    }

    /// The same condition without quotes; `None`: it has none.
    pub(crate) fn without_quotes(self) -> Option<Self> {
        self.matches().filter(|etag| etag.starts_with('"')).map(|etag| Self::Match(unquoted(etag)))
    }

    /// Whether it demands this version.
    pub(crate) fn names(self, etag: &str) -> bool {
        self.matches().is_some_and(|named| is_same_etag(named, etag))
    }

    /// The value of `If-None-Match`.
    pub(crate) fn none_match(self) -> Option<String> {
        match self {
            Self::Absent => Some("*".to_owned()),
            Self::Match(_) => None,
        }
    }

    /// The value of `If-Match`.
    pub(crate) fn matches(self) -> Option<&'a str> {
        match self {
            Self::Absent => None,
            Self::Match(etag) => Some(etag),
        }
    }
}

/// The result of a conditional completion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UploadOutcome {
    /// The object is stored.
    Done {
        /// Its version.
        etag: String,
    },
    /// Another object is there, or the upload no longer exists. Both also happen if the answer to an earlier
    /// try was lost.
    Conflict,
}

/// The object to write, and what is needed to write it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TargetObject<'a> {
    /// The client.
    pub(crate) client: &'a Client,
    /// The bucket.
    pub(crate) bucket: &'a str,
    /// The key.
    pub(crate) key: &'a str,
    /// How the object is encrypted.
    pub(crate) encryption: &'a Encryption,
    /// The uploads in progress.
    pub(crate) unfinished: &'a OpenUploads,
    /// How the store wants ETags.
    pub(crate) quotes: &'a EtagQuotes,
}

/// Timeouts of a call that moves a part of a snapshot.
pub(crate) fn bulk() -> Builder {
    Builder::new().timeout_config(aws::bulk())
}

/// The same for a call at which the store works between the headers of its answer and the body. The SDK would give up
/// after 5 silent seconds.
pub(super) fn bulk_with_late_body() -> Builder {
    bulk().stalled_stream_protection(StalledStreamProtectionConfig::disabled())
}

/// Repeats a read that gets a 409. Ceph answers so if the object is replaced at that moment.
pub(super) fn reading() -> Builder {
    Builder::new().retry_classifier(HttpStatusCodeClassifier::new_from_codes(&[409][..]))
}

impl TargetObject<'_> {
    pub(crate) fn doing(&self, what: &str) -> String {
        format!("{what} s3://{}/{}", self.bucket, self.key)
    }

    /// The object's size, if the answer has one, and its ETag. A missing object is `Unavailable`: an answer to
    /// HEAD has no body that would tell it from a missing bucket.
    pub(crate) async fn head(&self) -> Result<(Option<u64>, String), StoreError> {
        let doing = self.doing("reading the version of");
        let call = self.client.head_object().bucket(self.bucket).key(self.key);
        let answer = call.customize().config_override(reading()).send().await;
        let answer = answer.map_err(|error| meaning(&error, &doing))?;
        let size = answer.content_length().and_then(|size| u64::try_from(size).ok());
        Ok((size, answer.e_tag.ok_or_else(|| StoreError::Bad(format!("{doing}: no ETag")))?))
    }

    /// The checksum that the SDK sends with each part; `None`: it is configured to send none.
    pub(crate) fn checksum(&self) -> Option<ChecksumAlgorithm> {
        let setting = self.client.config().request_checksum_calculation();
        (setting != Some(&RequestChecksumCalculation::WhenRequired))
            .then_some(ChecksumAlgorithm::Crc32)
    }
}

/// The uploads of a process that are in progress.
#[derive(Clone, Debug, Default)]
pub struct OpenUploads(pub(super) Arc<RwLock<()>>);

impl OpenUploads {
    /// Waits until none is in progress, or for 5 s. What is left then is deleted by a lifecycle rule of the
    /// bucket, as after a SIGKILL; the stack in `deploy` has this rule.
    pub async fn wait_until_done(&self) {
        if timeout(ABORT_TIMEOUT, self.0.write()).await.is_err() {
            tracing::warn!("parts of an upload were left behind: the request timed out");
        }
    }
}

/// The result of the task that finished, if there was one. Nobody aborts these tasks, so a task without a
/// result has panicked.
pub(crate) fn part_result(
    joined: Option<Result<Result<CompletedPart, StoreError>, JoinError>>,
) -> Option<Result<CompletedPart, StoreError>> {
    let panicked =
        |error: JoinError| Err(StoreError::Unavailable(format!("uploading a part: {error}")));
    joined.map(|joined| joined.unwrap_or_else(panicked))
}

/// The number of the part after `done` others. S3 counts from 1.
pub(crate) fn part_number(done: usize) -> i32 {
    i32::try_from(done).unwrap_or(i32::MAX).saturating_add(1)
}
