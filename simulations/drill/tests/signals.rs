//! Interrupts the program `drill` while its cluster runs. Needs the built `requorum`, and etcd in
//! `REQUORUM_ETCD_DIR` (default `target/tools/etcd/bin`).

use rustix::process::Signal;
use sim_drill::process;
use sim_stores::trouble::until;
use std::{fs, process::Stdio, time::Duration};

/// The processes whose command line or environment has this text.
fn processes_with(text: &str) -> Vec<u32> {
    let pids = fs::read_dir("/proc").expect("Linux has it").flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let names = |pid: u32, file: &str| {
        let bytes = fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains(text)
    };
    pids.filter(|pid| names(*pid, "cmdline") || names(*pid, "environ")).collect()
}

#[tokio::test]
async fn a_signal_leaves_no_process_and_no_file() {
    for signal in [Signal::INT, Signal::TERM, Signal::HUP] {
        let dir = tempfile::tempdir().expect("a scratch directory");
        // a test that runs under `nohup` would pass on that SIGHUP is ignored
        let mut command = tokio::process::Command::new("env");
        command.args(["--default-signal", env!("CARGO_BIN_EXE_drill"), "quorum-lost"]);
        command.env("TMPDIR", dir.path()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut drill = command.spawn().expect("it starts");
        let all_run = async || Ok((process::etcds_below(dir.path()).len() == 3).then_some(()));
        let started = until("three members run", Duration::from_secs(60), all_run).await;
        let below = format!("{}/", dir.path().display());
        let before = processes_with(&below);
        process::signal(drill.id().expect("it runs"), signal).expect("sent");
        let ended = drill.wait().await.expect("it ends");
        started.expect("the cluster has started");
        assert!(before.len() >= 4, "agents and members are found: {before:?}");
        assert_eq!((ended.code(), processes_with(&below)), (Some(130), Vec::new()), "{signal:?}");
        assert_eq!(fs::read_dir(dir.path()).expect("listed").count(), 0, "{signal:?}");
    }
}
