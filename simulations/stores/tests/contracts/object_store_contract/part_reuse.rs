//! Uploads that differ little from an earlier one: the store copies equal parts, and the object is complete.

use super::{BUCKET, Embedded, done};
use agent_aws::s3::S3Store;
use agent_ports::{
    chunk_source::SizeAndDigest,
    local_file::LocalFile,
    object_store::{ObjectStore as _, StoreError, UploadedParts},
};
use protocol::cluster::Digest;
use std::path::Path;

const PART: usize = 8 << 20;
/// Five full parts and a short one.
const SIZE: usize = 5 * PART + 12_345;

/// A file in which all parts differ.
fn bytes() -> Vec<u8> {
    (0..SIZE as u64).map(|at| (at / PART as u64 * 7 + at % 251) as u8).collect()
}

/// Uploads the bytes, downloads them, and compares.
async fn upload_and_compare(
    store: &S3Store,
    key: &str,
    bytes: &[u8],
    earlier: &mut Option<UploadedParts>,
    scratch: &Path,
) {
    let (up, down) = (scratch.join("up"), scratch.join("down"));
    std::fs::write(&up, bytes).expect("scratch space");
    let mut pieces = LocalFile::open(&up).await.expect("a file");
    let moved = SizeAndDigest { size: bytes.len() as u64, sha256: Digest::of(bytes) };
    assert_eq!(store.upload_reusing_parts(key, &mut pieces, earlier).await, Ok(moved), "{key}");
    assert_eq!(store.download(key, &down).await, Ok(Some(moved)), "{key}");
    std::fs::remove_file(&down).expect("it was downloaded");
}

/// The stored object has the uploaded bytes, whether the file changed, grew or shrank, and even if the
/// earlier object was deleted.
pub(crate) async fn similar_files_are_stored_whole(store: &S3Store, scratch: &Path) {
    let (mut earlier, mut bytes) = (None, bytes());
    upload_and_compare(store, "like/first", &bytes, &mut earlier, scratch).await;
    assert_eq!(earlier.as_ref().map(|earlier| earlier.parts.len()), Some(6));
    upload_and_compare(store, "like/same", &bytes, &mut earlier, scratch).await;
    bytes[2 * PART + 5] ^= 1;
    upload_and_compare(store, "like/changed", &bytes, &mut earlier, scratch).await;
    bytes.extend_from_slice(&[9; 3 * PART]);
    upload_and_compare(store, "like/grown", &bytes, &mut earlier, scratch).await;
    bytes.truncate(2 * PART + 1);
    upload_and_compare(store, "like/shrunk", &bytes, &mut earlier, scratch).await;
    store.delete("like/shrunk").await.expect("it is deleted");
    upload_and_compare(store, "like/after a pruning", &bytes, &mut earlier, scratch).await;
    upload_and_compare(store, "like/small", b"small", &mut earlier, scratch).await;
    assert_eq!(earlier, None, "an upload without parts leaves nothing to copy");
}

/// Only equal parts are copied, and only from the remembered version.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_equal_parts_are_copied() {
    let Embedded { server, store, scratch } = Embedded::start().await;
    let (scratch, mut earlier, mut bytes) = (scratch.path(), None, bytes());
    upload_and_compare(&store, "first", &bytes, &mut earlier, scratch).await;
    assert_eq!(server.copies(), 0);
    upload_and_compare(&store, "same", &bytes, &mut earlier, scratch).await;
    assert_eq!(server.copies(), 5, "all parts but the short one");
    bytes[2 * PART + 5] ^= 1;
    upload_and_compare(&store, "changed", &bytes, &mut earlier, scratch).await;
    assert_eq!(server.copies(), 9, "all parts but the changed and the short one");

    let remembered = earlier.clone();
    let mut pieces = LocalFile::open(&scratch.join("up")).await.expect("a file");
    let refused = store.upload_reusing_parts("first", &mut pieces, &mut earlier).await;
    assert!(matches!(refused, Err(StoreError::Bad(_))), "{refused:?}");
    assert_eq!(earlier, None, "after a failure nothing is copied");
    earlier = remembered;

    // another object of the same size at the same key is not the remembered version
    let before = server.copies();
    store.delete("changed").await.expect("it is deleted");
    done(store.put_if_absent("changed", vec![0; 16 << 20]).await);
    upload_and_compare(&store, "after", &bytes, &mut earlier, scratch).await;
    assert_eq!(server.copies(), before);
    upload_and_compare(&store, "after that", &bytes, &mut earlier, scratch).await;
    assert_eq!(server.copies(), before + 5);
    assert_eq!(server.uploads(BUCKET), Vec::<String>::new());
}
