//! Measures saves and restores, and the tools that they are compared with.
//!
//! In: the name of a way to save or restore. Out: the seconds for each row of the table that it measures,
//! and the peak memory of this process. Each process measures one way once.

use super::{
    Fallible,
    cluster::{BUCKET, Places},
    load::Load,
    snapshot_runner::{BUMP, SEAT, Saved, SnapshotRunner, stores},
};
use agent_aws::s3::S3Store;
use agent_ports::local_file::LocalFile;
use agent_ports::object_store::ObjectStore as _;
use etcd_client::Client;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::process::Command;

/// All ways that are timed, in the order of a round.
pub(super) const WAYS: [&str; 8] = [
    "raw",
    "etcdctl",
    "save-full",
    "save-incremental",
    "etcdutl",
    "restore",
    "restore-chain",
    "cp-fsync",
];
/// Prepares, before all rounds, what is restored in them.
pub(super) const SOURCE: &str = "source";
/// The number of packs in the chain that is restored, each with one minute of writes.
pub(super) const LINKS: u64 = 10;

/// The uids of two clusters in the bucket: one full snapshot, and a chain whose end has the same content.
const WHOLE: &str = "whole";
const CHAIN: &str = "chain";
/// A local file with the same content.
const FILE: &str = "source.db";

/// The result of one process.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Measured {
    /// Seconds by the table's rows.
    pub(super) seconds: BTreeMap<String, f64>,
    /// The highest resident memory of this process, without its tools.
    pub(super) peak_mb: f64,
    /// The size in bytes of what was saved or restored.
    pub(super) bytes: u64,
}

impl Measured {
    fn note(&mut self, row: &str, took: Duration) {
        self.seconds.insert(row.to_owned(), took.as_secs_f64());
    }

    /// Records a save with and without the check of its content.
    fn save(&mut self, row: &str, saved: &Saved) {
        self.note(row, saved.took.saturating_sub(saved.check_time));
        self.note(&format!("{row}-proven"), saved.took);
        self.bytes = saved.manifest.size;
    }
}

/// Measures one way.
pub(super) async fn once(way: &str, places: &Places, writes: u64) -> Fallible<Measured> {
    let mut measured = Measured::default();
    let file = places.scratch.join(FILE);
    let began = Instant::now();
    match way {
        "raw" => {
            measured.bytes = discard(places).await?;
            measured.note(way, began.elapsed());
        }
        "etcdctl" => {
            let spool = tempfile::tempdir_in(&places.scratch)?;
            let store = S3Store::new(stores(places).await?.s3, BUCKET);
            etcdctl(places, &spool.path().join(FILE)).await?;
            let mut pieces = LocalFile::open(&spool.path().join(FILE)).await?;
            store.upload("etcdctl.db", &mut pieces).await?;
            measured.note(way, began.elapsed());
            store.delete("etcdctl.db").await?;
        }
        "save-full" => {
            let snapshot_runner = SnapshotRunner::new(places, "save-full").await?;
            measured.save(way, &snapshot_runner.save(None).await?);
            snapshot_runner.clear().await?;
        }
        "save-incremental" => incremental(places, writes, &mut measured).await?,
        "etcdutl" | "cp-fsync" => {
            let dir = tempfile::tempdir_in(&places.scratch)?;
            match way {
                "etcdutl" => etcdutl(places, &file, &dir.path().join("data")).await?,
                _ => copy(&file, &dir.path().join("copy")).await?,
            }
            measured.note(way, began.elapsed()); // the directory is removed later, which is not measured
        }
        "restore" | "restore-chain" => {
            let uid = if way == "restore" { WHOLE } else { CHAIN };
            let snapshot_runner = SnapshotRunner::new(places, uid).await?;
            let manifest = snapshot_runner.newest().await?;
            measured.note(way, snapshot_runner.restore(&manifest).await?);
            measured.bytes = manifest.size;
        }
        SOURCE => source(places, writes, &file).await?,
        _ => return Err(format!("there is no measurement {way}").into()),
    }
    measured.peak_mb = peak(std::process::id())?;
    Ok(measured)
}

/// Reads the snapshot stream and returns its size.
async fn discard(places: &Places) -> Fallible<u64> {
    let mut stream = Client::connect([&places.etcd], None).await?.snapshot().await?;
    let mut bytes = 0;
    while let Some(piece) = stream.message().await? {
        bytes += piece.blob().len() as u64;
    }
    Ok(bytes)
}

/// Saves a full snapshot, makes a minute of writes, and saves again.
async fn incremental(places: &Places, writes: u64, measured: &mut Measured) -> Fallible<()> {
    let snapshot_runner = SnapshotRunner::new(places, "save-incremental").await?;
    let mut load = Load::new(places, writes).await?;
    measured.save("save-base", &snapshot_runner.save(Some(CHAIN)).await?);
    load.minute().await?;
    let saved = snapshot_runner.save(Some(CHAIN)).await?;
    if saved.manifest.needs.is_empty() {
        return Err("the incremental save stored a full snapshot".into());
    }
    measured.save("save-incremental", &saved);
    snapshot_runner.clear().await
}

/// Prepares what is restored later: a chain, and the same content as a full snapshot and as a local file.
async fn source(places: &Places, writes: u64, file: &Path) -> Fallible<()> {
    let snapshot_runner = SnapshotRunner::new(places, CHAIN).await?;
    let mut load = Load::new(places, writes).await?;
    snapshot_runner.save(Some(CHAIN)).await?;
    let mut end = None;
    for _ in 0..LINKS {
        load.minute().await?;
        end = Some(snapshot_runner.save(Some(CHAIN)).await?.manifest);
    }
    let links = end.map_or(0, |end| end.needs.len() as u64);
    if links != LINKS {
        return Err(format!("the chain to be restored has {links} packs, not {LINKS}").into());
    }
    SnapshotRunner::new(places, WHOLE).await?.save(None).await?;
    etcdctl(places, file).await
}

async fn etcdctl(places: &Places, file: &Path) -> Fallible<()> {
    let mut command = Command::new(places.tools.join("etcdctl"));
    command.args(["--endpoints", &places.etcd, "snapshot", "save"]).arg(file);
    done(command).await
}

/// Restores like the agent, and also checks the file's hash, which the agent does itself.
async fn etcdutl(places: &Places, file: &Path, data_dir: &Path) -> Fallible<()> {
    let (name, url) = SEAT;
    let mut command = Command::new(places.tools.join("etcdutl"));
    command.args(["snapshot", "restore", "--name", name, "--initial-advertise-peer-urls", url]);
    command.args(["--initial-cluster", &format!("{name}={url}"), "--mark-compacted"]);
    command.args(["--bump-revision", &BUMP.to_string(), "--data-dir"]).arg(data_dir).arg(file);
    done(command).await
}

pub(super) async fn done(mut command: Command) -> Fallible<()> {
    let quiet = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let status = quiet.kill_on_drop(true).status().await?;
    if status.success() { Ok(()) } else { Err(format!("{command:?}: {status}").into()) }
}

async fn copy(from: &Path, to: &Path) -> Fallible<()> {
    tokio::fs::copy(from, to).await?;
    tokio::fs::File::open(to).await?.sync_all().await?;
    Ok(())
}

/// The highest resident memory of a process in MB.
pub(super) fn peak(pid: u32) -> Fallible<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes = line.and_then(|rest| rest.split_whitespace().next()).ok_or("it is ending")?;
    Ok(kilobytes.parse::<f64>()? * 1.024 / 1_000.0)
}
