//! Tests `requorum snapshot adopt` in a cluster that began empty, with files that it did not make: a damaged
//! one, and a copy of a member's `snap/db`.

mod restore_file;

use crate::cluster::{self, bucket, run};
use agent_aws::s3::S3Store;
use agent_ports::object_store::{ObjectStore as _, PutOutcome};
use protocol::wire::Keys;
use sim_drill::host::Host;
use sim_stores::stores::{BUCKET, PREFIX};
use std::process::Command;

/// Length of the digest at the end of a snapshot from etcd's API.
const DIGEST: usize = 32;

/// A snapshot of a member's database, made with `etcdctl snapshot save`.
fn snapshot(host: &Host) -> Vec<u8> {
    let file = host.data_dir().with_file_name("saved.db");
    for words in [&["put", "of", "another cluster"][..], &["snapshot", "save"]] {
        let mut command = Command::new(format!("{}/etcdctl", host.env()["REQUORUM_ETCD_DIR"]));
        command.args(["--endpoints", &host.env()["ETCD_ADVERTISE_CLIENT_URLS"]]).args(words);
        if words.len() == 2 {
            command.arg(&file);
        }
        let output = command.output().expect("etcdctl runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    std::fs::read(&file).expect("a snapshot")
}

/// Puts a file in the place of the exported snapshot. Agents may export at the same time.
async fn put(bucket: &S3Store, file: &[u8]) {
    let at = Keys::exported_snapshot(PREFIX);
    loop {
        bucket.delete(&at).await.expect("deleted");
        if let PutOutcome::Done { .. } =
            bucket.put_if_absent(&at, file.to_vec()).await.expect("reachable")
        {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_snapshot_stays_in_place_until_it_is_adopted_or_refused() {
    let cluster = cluster::cluster().await;
    let (bucket, host) = (bucket(&cluster).await, &cluster.hosts[0]);
    let at = Keys::exported_snapshot(PREFIX);
    let adopt = ["snapshot", "adopt", &at, "--because", "it is the data"];
    let whole = snapshot(host);
    let raw = &whole[..whole.len() - DIGEST]; // the file as a member has it on its disk
    let mut damaged = raw.to_vec();
    damaged[2 * 4096..].fill(0xff); // all but the two meta pages, because some of the others may be unused

    for (file, is_sound) in [(damaged.as_slice(), false), (raw, true)] {
        put(&bucket, file).await;
        let (code, text) = run(host, &["save"]).await;
        assert!(code != 0 && text.contains(&format!("snapshot adopt {at} ")), "{code}: {text}");
        let there = bucket.get(&at, usize::MAX).await.expect("reachable").expect("it is there");
        assert!(there.bytes == file, "the file was replaced");

        let (code, text) = run(host, &adopt).await;
        assert_eq!(code == 0, is_sound, "{code}: {text}");
        assert_eq!(text.contains("it has no digest"), is_sound, "{text}");
        if let Some((_, key)) = text.split_once("adopted as ") {
            let key = key.split(':').next().unwrap_or_default();
            let (code, text) = run(host, &["snapshot", "rehearse", key]).await;
            assert_eq!(code, 0, "the adopted snapshot can be restored: {text}");
        }
        let (code, text) = run(host, &["save"]).await;
        assert_eq!(code, 0, "saves go on after the decision: {text}");
        let there = bucket.get(&at, usize::MAX).await.expect("reachable").expect("it is there");
        assert!(there.bytes != file, "the agent exports its own snapshot again");
    }

    let (code, text) = run(host, &adopt).await;
    assert_eq!(code, 12, "the file is the cluster's own: {text}");
    let aside = bucket.list(at.trim_end_matches(".db")).await.expect("reachable");
    let aside: Vec<&String> = aside.iter().filter(|key| **key != at).collect();
    assert_eq!(aside.len(), 2, "both files are kept: {aside:?}");
    assert!(aside.iter().all(|key| text.contains(*key)), "{text}");

    bucket.put_if_absent(&format!("{PREFIX}/other.db"), snapshot(host)).await.expect("reachable");
    let url = format!("s3://{BUCKET}/{PREFIX}/other.db");
    let hint = format!("snapshot adopt {url} --because TEXT");
    let (_, text) = run(host, &["snapshot", "verify", &url]).await;
    assert!(text.contains(&hint), "{text}");
    cluster::exits(host, &hint, 0).await;
}
