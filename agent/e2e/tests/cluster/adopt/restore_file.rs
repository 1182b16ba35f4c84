//! Tests `restore --from FILE`, and that a refused restore stores nothing, whatever its source.

use crate::cluster::{self, etcd_dir, exits, get, put, until_prints};
use serde_json::Value;
use sim_drill::{cluster::Cluster, host::Host};
use std::{fs::File, process::Command};

/// The lines of `snapshot ls` and `explain` about adopted snapshots.
async fn adoptions(host: &Host) -> usize {
    let shown = exits(host, "snapshot ls --all", 0).await + &exits(host, "explain", 0).await;
    shown.lines().filter(|line| line.contains("adopted")).count()
}

/// Writes a zip file with two copies of a snapshot, and returns its path.
fn zipped_twice(file: &str) -> String {
    let path = format!("{file}.zip");
    let mut archive = zip::ZipWriter::new(File::create(&path).expect("created"));
    for name in ["a.db", "b.db"] {
        archive.start_file(name, zip::write::SimpleFileOptions::default()).expect("added");
        std::io::copy(&mut File::open(file).expect("saved"), &mut archive).expect("written");
    }
    archive.finish().expect("written");
    path
}

/// The cluster's directory has the snapshot `saved.db`.
async fn packed_files_are_read_from_a_shell(cluster: &Cluster) {
    let (host, dir) = (&cluster.hosts[0], cluster.dir());
    for line in [
        "tar czf 'a b.tgz' saved.db; restore --from 'a b.tgz'",
        "restore --from=~/saved.db",
        "restore --from <(gzip -c saved.db)",
        "tar cz saved.db | restore --from -",
        "restore --from /dev/stdin <saved.db",
    ] {
        let script = format!(r#"restore() {{ "$0" restore --rollback --dry-run "$@"; }}; {line}"#);
        let mut bash = tokio::process::Command::new("bash");
        bash.args(["-ec", &script]).arg(cluster::program()).current_dir(dir);
        bash.env_clear().envs(host.env()).env("HOME", dir).env("AWS_EC2_METADATA_DISABLED", "true");
        let is_unblocked = async |_: &Cluster| {
            Some(bash.output().await.expect("bash runs")).filter(|it| it.status.code() != Some(12))
        };
        let output = cluster.until(line, is_unblocked).await.expect("nothing blocks the restore");
        assert!(output.status.success(), "{line}: {output:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_above_the_quota_is_refused_before_anything_is_stored() {
    let mut cluster = cluster::cluster().await;
    let file = cluster.dir().join("large.db").display().to_string();
    put(&cluster.hosts[0], &"x".repeat(1_000_000)).await;
    exits(&cluster.hosts[0], "save", 0).await;
    exits(&cluster.hosts[0], &format!("snapshot get latest {file}"), 0).await;
    let host = &mut cluster.hosts[0];
    host.power_off().expect("it ends");
    host.set("ETCD_QUOTA_BACKEND_BYTES", "900000");
    host.start_agent().expect("it starts");
    cluster.healed(1).await.expect("it serves again");
    for flag in ["--dry-run", "--because test"] {
        let said =
            exits(&cluster.hosts[0], &format!("restore --rollback --from {file} {flag}"), 12).await;
        assert!(said.contains("above its quota of 900.0 kB"), "{said}");
    }
    assert_eq!(adoptions(&cluster.hosts[0]).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_restored_and_a_refused_restore_adopts_nothing() {
    let cluster = cluster::cluster().await;
    let host = &cluster.hosts[0];
    let [file, cut] =
        ["saved.db", "cut.db"].map(|name| cluster.dir().join(name).display().to_string());
    put(host, "in the file").await;
    let mut etcdctl = Command::new(etcd_dir().join("etcdctl"));
    etcdctl.args([
        "--endpoints",
        &host.env()["ETCD_ADVERTISE_CLIENT_URLS"],
        "snapshot",
        "save",
        &file,
    ]);
    assert!(etcdctl.output().expect("etcdctl runs").status.success());
    std::fs::write(&cut, &std::fs::read(&file).expect("saved")[..5000]).expect("written");
    put(host, "later").await;
    let saved = exits(host, "save", 0).await;
    let old = saved.split_whitespace().find(|word| word.starts_with("inc/")).expect("a key");

    for (flags, code, text) in [
        ("./missing.db --rollback".into(), 10, "can't be read"),
        (format!("{cut} --rollback"), 10, "can't be used"),
        (format!("{} --rollback", zipped_twice(&file)), 10, "several databases"),
        (format!("{file} --rollback --revision 2"), 2, "is a file"),
        (file.clone(), 12, "show a quorum"),
    ] {
        let said = exits(host, &format!("restore --because test --from {flags}"), code).await;
        assert!(said.contains(text), "{flags}: {said}");
    }
    // With the short timers, a busy machine delays votes enough to block a restore for a moment.
    for (flags, text) in [("", "all current data"), (" -o json", r#""warnings": []"#)] {
        let line = format!("restore --because test --from {file} --rollback --dry-run{flags}");
        until_prints(&cluster, &line, text).await;
    }
    packed_files_are_read_from_a_shell(&cluster).await;
    assert_eq!(adoptions(host).await, 0);
    exits(host, &format!("restore --rollback --from {file} --because test --wait --timeout 2m"), 0)
        .await;
    let status: Value =
        serde_json::from_str(&exits(host, "status -o json", 0).await).expect("JSON");
    assert!(status["inc"] == 2 && status["opened"] == true, "{status}");
    cluster.healed(2).await.expect("it is restored");
    assert_eq!(get(host).await, "in the file");

    let before = adoptions(host).await;
    assert!(before > 0);
    exits(host, &format!("restore --from {old} --because test"), 12).await;
    // A request that waits refuses all others.
    exits(host, "pause --because test", 0).await;
    exits(host, "restore --rollback --because test", 0).await;
    for flags in ["--undo", "--rollback --revision 3"] {
        let said = exits(host, &format!("restore {flags} --because test"), 12).await;
        assert!(said.contains("already been requested"), "{said}");
    }
    assert_eq!(adoptions(host).await, before);
    for line in ["abort", "resume", "restore --undo --because test"] {
        exits(host, line, 0).await;
    }
    cluster.healed(3).await.expect("it is undone");
    assert_eq!(get(host).await, "later");
}
