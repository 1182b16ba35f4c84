//! Encrypted snapshots.
//!
//! Checks that nothing in the bucket reveals what etcd holds, that a node without the key reports which
//! setting names it, and that with the key the end of a chain is rehearsed and restored as usual.

use super::{
    damage::ClusterBucket,
    saved::{BALLAST_PREFIX, end_of_a_chain, lose_all_disks, rehearse},
};
use crate::{
    cluster::{IDENTITY_FILE, RECIPIENTS},
    scenarios::test_cluster::TestCluster,
};
use sim_stores::trouble::Trouble;

/// The beginning of a stream that was encrypted with age.
const AGE_HEADER: &[u8] = b"age-encryption.org/v1";

pub(super) async fn run(test: &mut TestCluster) -> Result<(), Trouble> {
    let end = end_of_a_chain(test).await?;
    nothing_is_readable(test).await?;
    refused_without_the_key(test, &end.key).await?;
    rehearse(test).await?;
    lose_all_disks(test).await
}

/// Checks that all data is encrypted, and that no other object has the name of a key in etcd.
async fn nothing_is_readable(test: &mut TestCluster) -> Result<(), Trouble> {
    let bucket = ClusterBucket::of(test).await?;
    let keys = bucket.store.list("").await.map_err(|e| Trouble::of("the bucket", e))?;
    let (mut data, mut readable) = (0, Vec::new());
    for key in keys {
        let Some(object) =
            bucket.store.get(&key, usize::MAX).await.map_err(|e| Trouble::of(&key, e))?
        else {
            continue; // deleted meanwhile, or a vote that was replaced
        };
        // The test of uploads writes a random id, with a key like that of data.
        let is_data = key.contains("/data/") && !key.contains("/requorum/probe/");
        data += usize::from(is_data);
        let is_encrypted = object.bytes.starts_with(AGE_HEADER);
        let tells = object.bytes.windows(BALLAST_PREFIX.len());
        if (is_data && !is_encrypted)
            || tells.into_iter().any(|seen| seen == BALLAST_PREFIX.as_bytes())
        {
            readable.push(key);
        }
    }
    let seen = format!("{data} objects of data, readable: {readable:?}");
    test.checks.note(
        "nothing in the bucket is readable without the key",
        data > 1 && readable.is_empty(),
        seen,
    );
    Ok(())
}

/// Checks that a node without the key names the missing setting, and does not report damage.
async fn refused_without_the_key(test: &mut TestCluster, key: &str) -> Result<(), Trouble> {
    let host = &mut test.cluster.hosts[0];
    let before = host.env().clone();
    host.unset(IDENTITY_FILE);
    host.unset(RECIPIENTS);
    let output = host.run(&["snapshot", "verify", key]).await;
    for name in [IDENTITY_FILE, RECIPIENTS] {
        host.set(name, &before[name]);
    }
    let output = output?;
    let printed = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    let told = !output.status.success() && printed.contains(IDENTITY_FILE);
    test.checks.note("without the key `snapshot verify` names the missing setting", told, printed);
    Ok(())
}
