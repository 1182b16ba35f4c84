//! Checks whether a caller may make an S3 call, by the IAM actions that the call needs.
//!
//! In: a call before it is performed. Out: nothing, or AccessDenied. Like S3, it answers "not found" only
//! to callers that may list the bucket, and AccessDenied to all others.

use super::{
    object_store::Store,
    policy::{Refusal, Roles},
};
use async_trait::async_trait;
use s3s::{
    S3Result,
    access::{S3Access, S3AccessContext},
    auth::SimpleAuth,
    dto::CopySource,
    s3_error,
};
use std::sync::Arc;

/// An access key and its secret key.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The access key.
    pub access: String,
    /// The secret key.
    pub secret: String,
}

/// The callers that a server accepts, and what they may do.
#[derive(Debug, Default)]
pub struct Callers {
    pub(super) keys: SimpleAuth,
    pub(super) roles: Roles,
}

impl Callers {
    /// Accepts these callers. Some of them have roles, the others may do everything.
    pub fn new(all: &[Credentials], roles: Roles) -> Self {
        let mut keys = SimpleAuth::new();
        for Credentials { access, secret } in all {
            keys.register(access.clone(), secret.as_str().into());
        }
        Self { keys, roles }
    }
}

impl From<&Credentials> for Callers {
    /// One caller that may do everything.
    fn from(one: &Credentials) -> Self {
        Self::new(std::slice::from_ref(one), Roles::default())
    }
}

/// Checks each call before the store performs it.
pub(super) struct Access {
    pub(super) store: Arc<Store>,
    pub(super) roles: Roles,
}

#[async_trait]
impl S3Access for Access {
    async fn check(&self, cx: &mut S3AccessContext<'_>) -> S3Result<()> {
        let Some(caller) = cx.credentials() else { return Err(s3_error!(AccessDenied)) };
        if self.roles.0.contains_key(&caller.access_key)
            && let Some(code) = self.store.next_failure()
        {
            return Err(code.into());
        }
        let header = |name: &str| cx.headers().get(name).and_then(|value| value.to_str().ok());
        let at = cx.s3_path();
        let bucket = format!("arn:aws:s3:::{}", at.get_bucket_name().unwrap_or_default());
        let object =
            at.get_object_key().map_or_else(|| bucket.clone(), |key| format!("{bucket}/{key}"));
        let call = cx.s3_op().name();
        let mut needed = vec![(action(call), object)];
        if let Some(source) = header("x-amz-copy-source") {
            let Ok(CopySource::Bucket { bucket, key, .. }) = CopySource::parse(source) else {
                return Err(s3_error!(InvalidArgument, "the source of the copy can't be parsed"));
            };
            needed.push(("s3:GetObject".to_owned(), format!("arn:aws:s3:::{bucket}/{key}")));
        }
        if header("if-match").is_some() {
            // otherwise a caller that may not read could find out the content by writing (S3: "conditional
            // writes")
            needed.push(("s3:GetObject".to_owned(), needed[0].1.clone()));
        }
        if let (true, Some((name, key))) = (reads(call), at.as_object())
            && self.store.get(name, key).is_err()
        {
            needed.push(("s3:ListBucket".to_owned(), bucket));
        }
        let token = header("x-amz-security-token");
        let checked = self.roles.check(&caller.access_key, token, &needed);
        checked.map_err(|refusal| match refusal {
            Refusal::Denied(_) => s3_error!(AccessDenied, "{refusal}"),
            Refusal::Expired => s3_error!(ExpiredToken, "{refusal}"),
            Refusal::Token => s3_error!(InvalidToken, "{refusal}"),
        })
    }
}

fn reads(call: &str) -> bool {
    matches!(call, "GetObject" | "HeadObject")
}

/// The action that allows a call (Service Authorization Reference). Most have the name of the call.
fn action(call: &str) -> String {
    let action = match call {
        "HeadObject" => "GetObject",
        "CopyObject"
        | "CreateMultipartUpload"
        | "UploadPart"
        | "UploadPartCopy"
        | "CompleteMultipartUpload" => "PutObject",
        "ListObjects" | "ListObjectsV2" | "HeadBucket" => "ListBucket",
        "GetBucketLifecycleConfiguration" => "GetLifecycleConfiguration",
        "DeleteObjects" => "DeleteObject",
        "ListMultipartUploads" => "ListBucketMultipartUploads",
        same => same,
    };
    format!("s3:{action}")
}
