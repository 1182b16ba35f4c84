//! Reads the objects of the simulated S3 without the network.

#[expect(dead_code, reason = "no fault is injected here")]
#[path = "../../../runtime/src/driver/fakes/bucket.rs"]
mod fake;

use super::BUCKET;
use futures::{FutureExt, StreamExt};
use sim_stores::{
    object_files,
    object_store::{self, Listing},
};
use std::collections::BTreeSet;

/// All keys that begin with `prefix`.
pub(crate) fn list_keys(objects: &object_store::Store, prefix: &str) -> Vec<String> {
    let all = Listing { prefix, delimiter: None, after: "", limit: usize::MAX };
    let page = objects.list(BUCKET, all).unwrap_or_default();
    page.objects.into_iter().map(|(key, _)| key).collect()
}

/// The bytes of an object.
pub(crate) fn read_object(objects: &object_store::Store, key: &str) -> Option<Vec<u8>> {
    let stored = objects.get(BUCKET, key).ok()?;
    let chunks = object_files::read(&stored.pieces, 0..stored.size).collect::<Vec<_>>();
    let chunks = chunks.now_or_never().expect("the objects are in memory");
    let chunks: Result<Vec<_>, _> = chunks.into_iter().collect();
    Some(chunks.expect("memory can be read").concat())
}

/// A bucket with copies of these objects, to show that a snapshot needs no others.
pub(crate) fn copy_of(objects: &object_store::Store, keys: BTreeSet<String>) -> fake::Bucket {
    let bucket = fake::Bucket::default();
    for (bytes, key) in keys.into_iter().filter_map(|key| Some((read_object(objects, &key)?, key)))
    {
        bucket.put(key, bytes);
    }
    bucket
}
