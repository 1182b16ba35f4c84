//! A prepared member is compared with its snapshot, without an etcd.

use crate::{
    common::{
        Cluster,
        dirs::{Dirs, plan, verified_file},
    },
    snapshots::snapshot,
};
use agent_ports::snapshots::{SnapshotError, Snapshots as _};
use protocol::{cluster::Digest, plan::Plan, registry::RestoreSource};
use std::fs;

#[tokio::test]
async fn a_restored_member_is_accepted_only_with_the_content_and_revisions_of_its_plan() {
    let cluster = Cluster::start(1, &[]);
    // values of several pages, and enough of them for a tree with branches
    (0..40).for_each(|number| {
        cluster.members[0].put(&format!("key-{number}"), &format!("value-{number};").repeat(900))
    });
    let file = verified_file(&snapshot(&cluster));
    let dirs = Dirs::new();
    let (tools, draft) = (dirs.tools(), plan(2, 1_000));
    let revision = tools.inspect(file.path()).await.expect("it is whole").revision;
    let with = |revision, bump| Plan {
        source: RestoreSource { revision, bump, ..draft.source.clone() },
        ..draft.clone()
    };
    let (right, mut contents) = (with(revision, 1_000), Vec::new());
    let digest = |name: &str| Digest::of(name.as_bytes());
    for name in ["s0", "s1"] {
        tools.restore(&file, name, &right, digest(name)).await.expect("restored");
        contents.push(
            tools.compare_restored(&file, &right, digest(name)).await.expect("the same").content,
        );
    }
    assert_eq!(contents[0], contents[1], "members differ only in their ids");

    let refusal = async |plan: &Plan| match tools.compare_restored(&file, plan, digest("s0")).await
    {
        Err(SnapshotError::Bad(why)) => why,
        other => panic!("it is not refused: {other:?}"),
    };
    assert!(refusal(&with(revision - 1, 1_001)).await.contains("its manifest says"));
    assert!(refusal(&with(revision + 1, 999)).await.contains("its manifest says"));
    assert!(refusal(&with(revision, 999)).await.contains("does not end at revision"));

    let database =
        dirs.data().join(".requorum/new").join(digest("s0").short()).join("member/snap/db");
    let mut bytes = fs::read(&database).expect("the restored database");
    // free pages may hold copies of the value
    for at in 0..bytes.len() {
        if bytes[at..].starts_with(b"value-7;") {
            bytes[at] ^= 1;
        }
    }
    fs::write(&database, bytes).expect("written");
    assert!(refusal(&right).await.contains("does not match the snapshot"));
}
