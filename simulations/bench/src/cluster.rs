//! Runs what a measurement needs: one etcd, one S3 server, and the process that measures.
//!
//! In: the directory of etcd. Out: addresses. Dropping these values ends the processes and waits for them,
//! also after Ctrl-C.

use super::{Arguments, Fallible};
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use sim_drill::process;
use sim_stores::{
    object_files::Files,
    object_server::{Credentials, ObjectServer},
};
use std::{
    net::{Ipv4Addr, TcpListener},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tokio::io::AsyncReadExt as _;

/// The bucket.
pub(super) const BUCKET: &str = "bench";
/// Access key and secret key for the S3 server.
pub(super) const CREDENTIALS: (&str, &str) = ("bench", "secret");
/// The number of puts after which etcd commits. At 300 writes a second this many come within its interval
/// of 100 ms. So pages are laid out as at that rate, although the writes come faster here.
const BATCH: &str = "30";
/// How long a measuring process may take to end its tools.
const PATIENCE: Duration = Duration::from_secs(10);

/// Addresses and directories.
#[derive(Debug)]
pub(super) struct Places {
    /// The client URL of etcd.
    pub(super) etcd: String,
    /// The endpoint of the S3 server.
    pub(super) store: String,
    /// A directory for temporary files.
    pub(super) scratch: PathBuf,
    /// The directory of etcd and its tools.
    pub(super) tools: PathBuf,
}

/// etcd and the S3 server. Fields are dropped in their order, the directory last.
pub(super) struct BenchCluster {
    places: Places,
    server: ObjectServer,
    _etcd: Etcd,
    _scratch: TempDir,
}

struct Etcd(Child);

impl Drop for Etcd {
    fn drop(&mut self) {
        // both calls fail only if the process has been waited for, which nobody does
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl BenchCluster {
    pub(super) async fn start(tools: &Path) -> Fallible<Self> {
        let scratch = tempfile::tempdir()?;
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
        let url = format!("http://127.0.0.1:{port}");
        let mut command = Command::new(tools.join("etcd"));
        command
            .args(["--listen-client-urls", &url, "--advertise-client-urls", &url])
            .args(["--listen-peer-urls", "http://127.0.0.1:0", "--log-level", "error"])
            .args(["--quota-backend-bytes", "8589934592", "--backend-batch-limit", BATCH])
            .args(["--unsafe-no-fsync", "--data-dir"]) // filling the database is not measured
            .arg(scratch.path().join("etcd"));
        // Ctrl-C goes to this process only, which then ends etcd
        let etcd = command.process_group(0).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let etcd = Etcd(etcd);
        let (access, secret) = CREDENTIALS;
        let credentials = Credentials { access: access.into(), secret: secret.into() };
        let local = (Ipv4Addr::LOCALHOST, 0).into();
        let server = ObjectServer::start(local, &credentials, Files::in_memory()).await?;
        server.create_bucket(BUCKET);
        let places = Places {
            etcd: url,
            store: server.direct_url(),
            scratch: scratch.path().to_owned(),
            tools: tools.to_owned(),
        };
        Ok(Self { places, server, _etcd: etcd, _scratch: scratch })
    }

    pub(super) const fn places(&self) -> &Places {
        &self.places
    }

    pub(super) async fn stop(self) {
        self.server.stop().await;
    }
}

/// A process that measures. It ends its own tools when it gets SIGTERM.
struct Measuring(tokio::process::Child);

impl Drop for Measuring {
    fn drop(&mut self) {
        let Some(pid) = self.0.id() else { return };
        // it fails only if the process has ended
        let _ = process::signal(pid, Signal::TERM);
        let asked = Instant::now();
        while matches!(self.0.try_wait(), Ok(None)) && asked.elapsed() < PATIENCE {
            thread::sleep(Duration::from_millis(10));
        }
    }
}

/// Measures one way in a process of its own and returns its result.
pub(super) async fn ask<T: DeserializeOwned>(
    way: &str,
    cluster: &BenchCluster,
    arguments: &Arguments,
) -> Fallible<T> {
    let Places { etcd, store, scratch, tools } = &cluster.places;
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.args(["--once", way, etcd, store]).arg(scratch).arg("--etcd").arg(tools);
    command.args(["--megabytes", &arguments.megabytes.to_string()]);
    command.args(["--rounds", &arguments.rounds.to_string()]);
    command.process_group(0).kill_on_drop(true).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut measuring = Measuring(command.spawn()?);
    let mut output = Vec::new();
    if let Some(mut stdout) = measuring.0.stdout.take() {
        stdout.read_to_end(&mut output).await?;
    }
    if !measuring.0.wait().await?.success() {
        return Err(format!("{way} failed").into());
    }
    Ok(serde_json::from_slice(&output)?)
}
