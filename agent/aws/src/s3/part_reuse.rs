//! Has the server copy those parts of an upload that are equal to parts of the previous upload
//! (UploadPartCopy), instead of sending them again.
//!
//! This process remembers of each part the BLAKE3 of the bytes that it sent, and the CRC32 that the store
//! returned. An equal BLAKE3 means equal bytes. The copy is made from exactly the version that those bytes
//! were completed as (If-Match), and its CRC32 must be the one that the store returned when the bytes were
//! sent: otherwise a part that was damaged in the bucket would be copied.
//!
//! If a copy fails for any reason (the object was pruned, a policy, another checksum), the part is sent, and
//! no other part of this upload is copied.
//!
//! Only parts with the same number are compared: bbolt keeps each page at the offset that its number gives.

use crate::s3::{
    copies::CopySource,
    target::{PART, TargetObject},
};
use agent_ports::object_store::{ObjectVersion, StoreError, UploadedPart, UploadedParts};
use aws_sdk_s3::types::CompletedPart;
use bytes::Bytes;
use std::{
    collections::BTreeMap,
    future::Future,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

/// Smallest part that is copied (S3 takes ranges of objects above 5 MB).
const COPY_MIN: usize = 5 << 20;

/// How an object above the size of a part is sent.
#[derive(Clone, Copy)]
pub(crate) enum UploadWay<'a> {
    /// With or without copies of equal parts.
    InParts(Option<&'a Arc<PartReuse>>),
    /// In one request up to the size of two parts, because S3 charges for each part. With its copy in the request, that
    /// takes no more memory than the parts in flight.
    FewRequests,
}

/// The parts of the previous object, and those of the new one.
#[derive(Debug, Default)]
pub(crate) struct PartReuse {
    previous: Option<UploadedParts>,
    is_refused: AtomicBool,
    copied: AtomicUsize,
    parts: Mutex<BTreeMap<i32, UploadedPart>>,
}

impl PartReuse {
    pub(crate) fn of(previous: Option<UploadedParts>) -> Arc<Self> {
        Arc::new(Self { previous, ..Self::default() })
    }

    /// The previous object's part with this number, if it is equal and may be copied.
    fn equal_part(&self, number: i32, hash: &[u8; 32]) -> Option<(&ObjectVersion, &UploadedPart)> {
        let previous =
            self.previous.as_ref().filter(|_| !self.is_refused.load(Ordering::Relaxed))?;
        let part = previous.parts.get(usize::try_from(number).ok()?.checked_sub(1)?)?;
        // without a checksum the copy can't be verified
        (part.hash == *hash && part.crc32.is_some()).then_some((&previous.at, part))
    }

    fn remember(&self, number: i32, hash: [u8; 32], part: &CompletedPart) {
        let crc32 = part.checksum_crc32().map(ToOwned::to_owned);
        // no code panics while it holds this lock
        let mut parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner);
        parts.insert(number, UploadedPart { hash, crc32 });
    }

    /// The parts of the new object, which was completed as `at`.
    pub(crate) fn uploaded_parts(&self, at: ObjectVersion) -> UploadedParts {
        let parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner);
        let copied = self.copied.load(Ordering::Relaxed);
        tracing::info!(
            key = at.key,
            parts = parts.len(),
            copied,
            "uploaded; the server copied the parts that had not changed"
        );
        UploadedParts { at, parts: parts.values().cloned().collect() }
    }
}

/// BLAKE3, because every byte of a snapshot is hashed here: SHA-256 takes four times as long.
fn hashed(bytes: &[u8]) -> [u8; 32] {
    blake3::hash(bytes).into()
}

/// Whether the store returned the same checksum for the copy as for the bytes that were sent. A copy without
/// a checksum is not used: it may be damaged, and some stores refuse to complete an upload that has such a
/// part.
fn is_same(copy: Option<&str>, sent: Option<&str>) -> bool {
    copy.is_some() && copy == sent
}

impl TargetObject<'_> {
    /// Has the server copy the part if it can, or sends it.
    pub(crate) fn copy_or_send_part(
        &self,
        id: &str,
        number: i32,
        bytes: Bytes,
        reuse: Arc<PartReuse>,
    ) -> impl Future<Output = Result<CompletedPart, StoreError>> + Send + use<> {
        let (client, id) = (self.client.clone(), id.to_owned());
        let (bucket, key) = (self.bucket.to_owned(), self.key.to_owned());
        let (encryption, unfinished) = (self.encryption.clone(), self.unfinished.clone());
        let quotes = self.quotes.clone();
        async move {
            let (bucket, key) = (bucket.as_str(), key.as_str());
            let (encryption, unfinished, quotes) = (&encryption, &unfinished, &quotes);
            let target =
                TargetObject { client: &client, bucket, key, encryption, unfinished, quotes };
            let hash = hashed(&bytes);
            let previous = reuse.equal_part(number, &hash).filter(|_| bytes.len() >= COPY_MIN);
            if let Some((at, previous)) = previous {
                let start = (number.unsigned_abs() as u64 - 1) * PART as u64;
                let range = start..start + bytes.len() as u64;
                let source = CopySource::new(bucket, &at.key, &at.etag, range);
                let copy = target.copy_part(&id, number, &source).await;
                let why = match copy {
                    Ok(part) if is_same(part.checksum_crc32(), previous.crc32.as_deref()) => {
                        reuse.copied.fetch_add(1, Ordering::Relaxed);
                        reuse.remember(number, hash, &part);
                        return Ok(part);
                    }
                    Ok(_) => format!("its checksum does not match the part in {}", at.key),
                    Err(error) => error.to_string(),
                };
                reuse.is_refused.store(true, Ordering::Relaxed);
                tracing::info!(
                    key,
                    number,
                    why,
                    "the server could not copy a part; uploading this part and all later ones"
                );
            }
            let part = target.send_part(&id, number, bytes).await?;
            reuse.remember(number, hash, &part);
            Ok(part)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn previous() -> UploadedParts {
        let part = |text: &[u8], crc32: Option<&str>| UploadedPart {
            hash: hashed(text),
            crc32: crc32.map(Into::into),
        };
        let at = ObjectVersion { key: "before".into(), etag: "\"1\"".into() };
        UploadedParts {
            at,
            parts: vec![part(b"a", Some("x")), part(b"b", Some("y")), part(b"c", None)],
        }
    }

    #[test]
    fn only_an_equal_part_with_the_same_number_is_copied() {
        let reuse = PartReuse::of(Some(previous()));
        let is_equal = |number, text: &[u8]| reuse.equal_part(number, &hashed(text)).is_some();
        assert!(is_equal(1, b"a") && is_equal(2, b"b"));
        assert!(!is_equal(1, b"b") && !is_equal(4, b"a") && !is_equal(0, b"a"));
        assert!(!is_equal(3, b"c"), "the copy could not be verified");
        reuse.is_refused.store(true, Ordering::Relaxed);
        assert!(!is_equal(1, b"a"), "it was refused");
        assert!(PartReuse::of(None).equal_part(1, &hashed(b"a")).is_none());
    }

    #[test]
    fn a_copy_with_another_checksum_is_not_used() {
        assert!(is_same(Some("x"), Some("x")));
        for (copy, sent) in
            [(Some("x"), Some("y")), (None, Some("x")), (Some("x"), None), (None, None)]
        {
            assert!(!is_same(copy, sent), "{copy:?} {sent:?}");
        }
    }
}
