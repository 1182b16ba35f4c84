//! How the store encrypts what is written: two headers of each call that creates an object (PutObject and
//! CreateMultipartUpload, which also begins copies). By default no header is sent, and the bucket's own
//! default applies. Reading needs no header, only permission to use the key.

use aws_sdk_s3::types::ServerSideEncryption;

/// Who holds the key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Encryption {
    /// The bucket's default.
    #[default]
    OfBucket,
    /// S3 itself (SSE-S3).
    S3,
    /// KMS (SSE-KMS).
    Kms {
        /// The key's id, ARN or alias; `None`: the account's own key for S3.
        key: Option<String>,
        /// Encrypted twice (DSSE-KMS).
        twice: bool,
    },
}

impl Encryption {
    /// The value of `x-amz-server-side-encryption`.
    pub(crate) const fn algorithm(&self) -> Option<ServerSideEncryption> {
        match self {
            Self::OfBucket => None,
            Self::S3 => Some(ServerSideEncryption::Aes256),
            Self::Kms { twice: false, .. } => Some(ServerSideEncryption::AwsKms),
            Self::Kms { twice: true, .. } => Some(ServerSideEncryption::AwsKmsDsse),
        }
    }

    /// The value of `x-amz-server-side-encryption-aws-kms-key-id`.
    pub(crate) fn key(&self) -> Option<String> {
        match self {
            Self::Kms { key, .. } => key.clone(),
            Self::OfBucket | Self::S3 => None,
        }
    }
}
