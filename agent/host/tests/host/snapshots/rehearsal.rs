//! Tests rehearsed restores: the restored content must be as recorded, or the snapshot is refused, and no
//! files or processes are left behind.

use super::common::{Cluster, Member, dirs::Dirs, etcd_dir, etcdctl_ok, number, write_script};
use agent_host::etcd::tools::etcdutl::Etcdutl;
use agent_ports::snapshots::{
    Comparison, RecordedContent, RehearsalResult, SnapshotError, Snapshots as _,
};
use protocol::observation::ContentCheck;
use sha2::{Digest as _, Sha256};
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// A snapshot with existing and deleted keys and a compaction, one of the keys being deleted at the compact
/// revision, and what its member recorded about it.
fn recorded() -> (Cluster, PathBuf, RecordedContent) {
    let cluster = Cluster::start(1, &[]);
    let member = &cluster.members[0];
    for key in 0..8 {
        member.put(&format!("key/{key}"), "first"); // revisions 2 to 9
    }
    etcdctl_ok(&member.client, &["del", "key/3"]); // 10
    etcdctl_ok(&member.client, &["del", "key/4"]); // 11
    etcdctl_ok(&member.client, &["compact", "11", "--physical"]);
    member.put("key/4", &"v".repeat(20_000)); // 12
    member.put("key/5", "second"); // 13
    etcdctl_ok(&member.client, &["del", "key/6"]); // 14
    let file = cluster.root.path().join("rehearsed.db");
    member.save(&file);
    let (hash_kv, compact) = hash_kv(member, 14);
    let check = ContentCheck { revision: 14, hash_kv, live_keys: 6 };
    let expected = RecordedContent {
        revision: 14,
        check: Some(check),
        compact: Some(compact),
        live_keys: Some(check.live_keys),
    };
    (cluster, file, expected)
}

fn hash_kv(member: &Member, revision: u64) -> (u32, u64) {
    let revision = format!("--rev={revision}");
    let said = etcdctl_ok(&member.client, &["endpoint", "hashkv", &revision, "-w", "json"]);
    let said: serde_json::Value = serde_json::from_str(&said).expect("JSON");
    let hash = number(&said[0], &["HashKV", "hash"]);
    let compact = number(&said[0], &["HashKV", "compact_revision"]);
    (u32::try_from(hash).expect("32 bits"), compact)
}

/// Processes that have `root` in their arguments or run in a directory below it.
fn processes(root: &Path) -> Vec<String> {
    let root = root.to_str().expect("a plain path");
    let all = fs::read_dir("/proc").expect("/proc").flatten();
    let own = std::process::id().to_string();
    all.filter(|entry| entry.file_name() != own.as_str())
        .filter_map(|entry| {
            let arguments = fs::read(entry.path().join("cmdline")).ok()?;
            let arguments = String::from_utf8_lossy(&arguments).replace('\0', " ");
            let at = fs::read_link(entry.path().join("cwd")).unwrap_or_default();
            (arguments.contains(root) || at.starts_with(root)).then_some(arguments)
        })
        .collect()
}

fn assert_nothing_left(dirs: &Dirs) {
    let running = processes(&dirs.data());
    assert!(running.is_empty(), "{running:?}");
    let left: Vec<_> = fs::read_dir(dirs.tools().scratch()).expect("scratch").flatten().collect();
    assert!(left.is_empty(), "{left:?}");
}

/// Expects a refusal whose text contains all of these words.
fn assert_bad(outcome: &Result<RehearsalResult, SnapshotError>, words: &[&str]) {
    let Err(SnapshotError::Bad(why)) = outcome else { panic!("it was not refused: {outcome:?}") };
    assert!(words.iter().all(|word| why.contains(word)), "{words:?}: {why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_good_snapshot_has_the_recorded_content() {
    let (_cluster, file, expected) = recorded();
    assert_eq!(expected.compact, Some(11));
    let dirs = Dirs::new();
    let sound = dirs.tools().rehearse(&file, &expected).await;
    assert_eq!(
        sound,
        Ok(RehearsalResult { hash_kv: Comparison::Same, live_keys: Comparison::Same })
    );
    assert_nothing_left(&dirs);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_snapshot_of_an_empty_cluster_passes() {
    let cluster = Cluster::start(1, &[]);
    let file = cluster.root.path().join("empty.db");
    cluster.members[0].save(&file);
    let expected = RecordedContent { revision: 0, check: None, compact: None, live_keys: Some(0) };
    let result = Dirs::new().tools().rehearse(&file, &expected).await;
    assert_eq!(result.map(|it| it.live_keys), Ok(Comparison::Same));
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_that_end_before_the_first_read_do_not_fail_a_rehearsal() {
    let (cluster, _, before) = recorded();
    let member = &cluster.members[0];
    let granted = etcdctl_ok(&member.client, &["lease", "grant", "600"]);
    let lease = granted.split(' ').nth(1).expect("its id");
    etcdctl_ok(&member.client, &["put", "key/0", "leased", "--lease", lease]); // revision 15
    let file = cluster.root.path().join("leased.db");
    member.save(&file);
    let check = ContentCheck { revision: 15, hash_kv: hash_kv(member, 15).0, live_keys: 6 };
    let expected = RecordedContent { revision: 15, check: Some(check), ..before };

    let dirs = Dirs::new();
    let tools = dirs.root.path();
    for tool in ["etcd", "etcdutl"] {
        std::os::unix::fs::symlink(etcd_dir().join(tool), tools.join(tool)).expect("linked");
    }
    // etcd revokes a lease that has expired. The first two arguments name the endpoint.
    let script = format!(
        r#"{0} "$1" "$2" lease revoke {lease} 2>&1 | grep -q 'lease not found' && exec {0} "$@""#,
        etcd_dir().join("etcdctl").display()
    );
    write_script(&tools.join("etcdctl"), &script);
    assert_eq!(
        Etcdutl::new(tools, dirs.data()).rehearse(&file, &expected).await,
        Ok(RehearsalResult { hash_kv: Comparison::Same, live_keys: Comparison::Same })
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_can_not_be_compared_counts_as_unknown() {
    let (_cluster, file, expected) = recorded();
    let dirs = Dirs::new();
    // if the compact revision differs, a different hash proves nothing
    let check = expected.check.map(|check| ContentCheck { hash_kv: !check.hash_kv, ..check });
    let other = RecordedContent { check, compact: Some(10), live_keys: None, ..expected };
    let shown = dirs.tools().rehearse(&file, &other).await.expect("no difference is known");
    let Comparison::Unknown(why) = &shown.hash_kv else { panic!("{shown:?}") };
    assert!(why.contains("11") && why.contains("10"), "{why}");
    let Comparison::Unknown(why) = &shown.live_keys else { panic!("{shown:?}") };
    assert!(why.contains("live keys"), "{why}");
    assert_nothing_left(&dirs);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_difference_is_refused_and_named() {
    let (_cluster, file, expected) = recorded();
    let (dirs, check) = (Dirs::new(), expected.check.expect("recorded"));
    let tools = dirs.tools();
    let hash_kv = check.hash_kv ^ 1;
    let other = RecordedContent { check: Some(ContentCheck { hash_kv, ..check }), ..expected };
    let refused = tools.rehearse(&file, &other).await;
    let values = [check.hash_kv.to_string(), hash_kv.to_string()];
    assert_bad(&refused, &["HashKV at revision 14", &values[0], &values[1]]);
    assert_nothing_left(&dirs);

    let refused = tools.rehearse(&file, &RecordedContent { revision: 13, ..expected }).await;
    assert_bad(&refused, &["revision", "14", "13"]);
    let refused = tools.rehearse(&file, &RecordedContent { live_keys: Some(7), ..expected }).await;
    assert_bad(&refused, &["live keys", "6", "7"]);
    assert_nothing_left(&dirs);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_changed_bit_is_found() {
    let (_cluster, file, expected) = recorded();
    let dirs = Dirs::new();
    let mut bytes = fs::read(&file).expect("the snapshot");
    // bbolt writes changed pages to new places and leaves the old ones, so the value may be in the file more
    // than once
    let begins = |at: &usize| bytes[*at] != b'v' && bytes[at + 1..].starts_with(&[b'v'; 100]);
    let copies: Vec<usize> = (0..bytes.len() - 1).filter(begins).collect();
    assert!(!copies.is_empty(), "the value is in the file");
    copies.iter().for_each(|at| bytes[at + 50] ^= 1);
    let damaged = dirs.root.path().join("damaged.db");
    fs::write(&damaged, &bytes).expect("a damaged snapshot");
    assert_bad(&dirs.tools().rehearse(&damaged, &expected).await, &["checksum"]);
    // with a matching checksum, as if the bit had changed before the checksum was calculated
    let end = bytes.len() - 32;
    let sum = Sha256::digest(&bytes[..end]);
    bytes[end..].copy_from_slice(&sum);
    fs::write(&damaged, &bytes).expect("a damaged snapshot");
    assert_bad(&dirs.tools().rehearse(&damaged, &expected).await, &["HashKV"]);
    assert_nothing_left(&dirs);
}

#[tokio::test(flavor = "multi_thread")]
async fn data_that_needs_a_login_can_not_be_compared() {
    let (cluster, file, expected) = recorded();
    cluster.members[0].enable_authentication();
    fs::remove_file(&file).expect("the one without users");
    let to = file.to_str().expect("a plain path");
    etcdctl_ok(&cluster.members[0].client, &["--user", "root:secret", "snapshot", "save", to]);
    let dirs = Dirs::new();
    let shown = dirs.tools().rehearse(&file, &expected).await.expect("it restores");
    for verdict in [shown.hash_kv, shown.live_keys] {
        assert!(
            matches!(&verdict, Comparison::Unknown(why) if why.contains("user")),
            "{verdict:?}"
        );
    }
    assert_nothing_left(&dirs);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_rehearsal_leaves_nothing_behind() {
    let (_cluster, file, expected) = recorded();
    let dirs = Dirs::new();
    let (tools, data) = (dirs.tools(), dirs.data());
    let runs = |what: &str| processes(&data).iter().any(|process| process.contains(what));
    let is_done = |at: &str| {
        let dirs = fs::read_dir(tools.scratch()).expect("scratch").flatten();
        dirs.into_iter().any(|dir| dir.path().join(at).exists())
    };
    let moments: [(&str, &dyn Fn() -> bool); 4] = [
        ("it restores", &|| runs("etcdutl snapshot restore") || is_done("data")),
        ("etcd starts", &|| is_done("etcd.log")),
        ("etcd runs", &|| is_done("s.sock:0")),
        ("it is restored again with raised revisions", &|| runs("--bump-revision")),
    ];
    for (what, has_come) in moments {
        let come = async {
            while !has_come() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            done = tools.rehearse(&file, &expected) => panic!("before {what}: {done:?}"),
            () = come => {}
        }
        assert_nothing_left(&dirs);
    }
    // a killed agent leaves its directory, and the next rehearsal must remove it
    fs::create_dir_all(tools.scratch().join("rehearsal-left/data/member")).expect("a leftover");
    let sound = tools.rehearse(&file, &expected).await.expect("the snapshot is still good");
    assert_eq!(sound.hash_kv, Comparison::Same);
    assert_nothing_left(&dirs);
}

#[tokio::test]
async fn a_full_disk_does_not_make_the_snapshot_bad() {
    let dirs = Dirs::new();
    let script = r#"case "$1 $2" in
"version ") echo 'etcdutl version: 3.5.30' ;;
"snapshot status") echo '{"hash":1,"revision":14,"totalKey":3,"totalSize":512}' ;;
*) echo 'Error: write data/member/snap/db: no space left on device' >&2; exit 1 ;;
esac"#;
    write_script(&dirs.root.path().join("etcdutl"), script);
    let file = dirs.root.path().join("any.db");
    fs::write(&file, [0; 512]).expect("a file");
    let expected = RecordedContent { revision: 14, check: None, compact: None, live_keys: None };
    let tools = Etcdutl::new(dirs.root.path(), dirs.data());
    let full = tools.rehearse(&file, &expected).await;
    assert!(matches!(full, Err(SnapshotError::NoSpace(_))), "{full:?}");
    assert_nothing_left(&dirs);
}
