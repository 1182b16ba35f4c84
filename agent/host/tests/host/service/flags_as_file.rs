//! Starts each version of etcd with flags, then with the file that is generated from them, and compares the
//! configurations that it logs.

use super::common::{Guard, built, etcd_dir, free_url, wait_for};
use agent_host::etcd::config::flags_as_file::as_file;
use serde_json::{Map, Value};
use std::{
    fs::{self, File},
    path::Path,
    process::Command,
};

/// What etcd logs about its configuration when it starts without data.
fn logged(etcd_dir: &Path, arguments: &[String]) -> Map<String, Value> {
    let dir = tempfile::tempdir().expect("a directory");
    let log = dir.path().join("log");
    let mut command = Command::new(etcd_dir.join("etcd"));
    command.args(arguments).env_clear().current_dir(dir.path());
    command.stderr(File::create(&log).expect("a log file"));
    let mut etcd = Guard(command.spawn().expect("etcd starts"));
    let text = wait_for("etcd to accept its configuration", || {
        let ended = etcd.0.try_wait().expect("a child process");
        let text = fs::read_to_string(&log).expect("etcd's log");
        assert_eq!(ended, None, "{arguments:?}: {text}");
        text.contains("now serving peer/client/metrics").then_some(text)
    });
    let lines = text.lines().flat_map(serde_json::from_str::<Map<String, Value>>);
    let lines = lines.filter(|line| line["msg"] == "starting an etcd server");
    let fields: Map<_, _> = lines.flatten().filter(|(name, _)| name != "ts").collect();
    assert!(fields.contains_key("auto-compaction-interval"), "{text}");
    fields
}

#[test]
#[ignore = "needs etcd 3.6 and 3.7"]
fn the_file_gives_the_same_configuration_as_the_flags() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    for etcd_dir in [etcd_dir(), built("3.6"), built("3.7")] {
        for more in [
            "",
            "auto-compaction-retention=1h",
            "auto-compaction-retention=1",
            "auto-compaction-mode=revision auto-compaction-retention=1000 quota-backend-bytes=8589934592 \
             snapshot-count=5000 max-wals=3 max-request-bytes=2000000 pre-vote=false heartbeat-interval=50 \
             election-timeout=600 max-concurrent-streams=100 host-whitelist=a,b",
        ] {
            let (peer, client) = (free_url(), free_url());
            let all = format!(
                "name=a data-dir=data listen-peer-urls={peer} initial-advertise-peer-urls={peer} \
                 initial-cluster=a={peer} listen-client-urls={client} advertise-client-urls={client} {more}"
            );
            let flags: Vec<_> = all.split_whitespace().map(|flag| format!("--{flag}")).collect();
            let pairs = all.split_whitespace().filter_map(|flag| flag.split_once('='));
            let text =
                as_file(pairs.map(|(name, value)| (name, Some(value)))).expect("known flags");
            fs::write(&file, text).expect("written");
            let by_file = logged(&etcd_dir, &[format!("--config-file={}", file.path().display())]);
            assert_eq!(by_file, logged(&etcd_dir, &flags), "{}: {more}", etcd_dir.display());
        }
    }
}
