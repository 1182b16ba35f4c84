//! The directories of one member, and a member whose etcd the agent starts in them.

use super::{etcd_dir, free_url};
use agent_host::{
    disk::Disk,
    etcd::tools::etcdutl::Etcdutl,
    process::{exec::Exec, exec_config::ExecConfig},
};
use agent_ports::{service::Service as _, snapshots::VerifiedFile};
use protocol::{
    cluster::{Digest, Instance, MemberId, Seat, SeatId, cluster_id, member_id},
    observation::MemberHost,
    plan::Plan,
    registry::RestoreSource,
    turn::{ExpectedMember, Join, StartEtcd},
};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// A data directory and a state directory, in a temporary directory.
pub struct Dirs {
    /// The directory that contains both. It is removed when this value is dropped.
    pub root: tempfile::TempDir,
}

impl Dirs {
    /// Creates an empty data directory, and no state directory yet.
    pub fn new() -> Self {
        let root = tempfile::tempdir().expect("a scratch directory");
        fs::create_dir(root.path().join("data")).expect("a data dir");
        Self { root }
    }

    /// The data directory.
    pub fn data(&self) -> PathBuf {
        self.root.path().join("data")
    }

    /// The state directory.
    pub fn state(&self) -> PathBuf {
        self.root.path().join("state")
    }

    /// The adapter for both directories.
    pub fn disk(&self) -> Disk {
        Disk::new("a", self.data(), self.state())
    }

    /// The adapter for etcd's tools.
    pub fn tools(&self) -> Etcdutl {
        Etcdutl::new(etcd_dir(), self.data())
    }

    /// How etcd is started in these directories, on free ports.
    pub fn exec_config(&self) -> ExecConfig {
        exec_config(self.root.path(), free_url(), free_url())
    }

    /// Creates a directory in place of a member's. For a test of renames its content does not matter.
    pub fn member(&self, at: &str, content: &str) {
        let wal = self.data().join(at).join("wal");
        fs::create_dir_all(&wal).expect("a member");
        fs::write(wal.join("log.wal"), content).expect("its content");
    }

    /// The content of such a directory, if it exists.
    pub fn content(&self, at: &str) -> Option<String> {
        fs::read_to_string(self.data().join(at).join("wal/log.wal")).ok()
    }

    /// Creates a restored member that is marked as complete.
    pub fn restored(&self, plan: &str, content: &str) {
        self.member(&format!(".requorum/new/{plan}/member"), content);
        let complete = self.data().join(".requorum/new").join(plan).join("complete");
        fs::write(complete, "a\n").expect("its marker");
    }
}

/// How the member `a` is started with its data and state below `root`.
pub fn exec_config(root: &Path, peer_url: String, client_url: String) -> ExecConfig {
    let state_dir = root.join("state");
    ExecConfig {
        etcd_dir: etcd_dir(),
        data_dir: root.join("data"),
        socket: state_dir.join("etcd.sock"),
        state_dir,
        name: "a".to_owned(),
        peer_url: peer_url.clone(),
        listen_peer_urls: vec![peer_url],
        client_urls: vec![client_url.clone()],
        advertise_client_urls: vec![client_url],
        secure: false,
        environment: Vec::new(),
        etcd_file: None,
        extra_args: Vec::new(),
    }
}

/// How the member founds a cluster of its own.
pub fn founding(config: &ExecConfig, quarantined: bool) -> StartEtcd {
    let id = member_id(&config.peer_url, "token");
    let join = Join {
        initial_cluster: format!("a={}", config.peer_url),
        token: "token".to_owned(),
        existing: false,
    };
    let member = ExpectedMember { member_id: id, cluster_id: Some(cluster_id([id])) };
    StartEtcd { quarantined, member, join: Some(join) }
}

/// A member without systemd. It is stopped when this value is dropped, also if the test fails.
pub struct Supervised {
    pub dirs: Dirs,
    pub config: ExecConfig,
}

impl Supervised {
    /// A member that was never started.
    pub fn new() -> Self {
        let dirs = Dirs::new();
        let config = dirs.exec_config();
        Self { dirs, config }
    }

    /// The adapter of an agent that has just started.
    pub fn exec(&self) -> Exec {
        Exec::new(self.config.clone())
    }

    /// The start that founds its cluster.
    pub fn founding(&self, quarantined: bool) -> StartEtcd {
        founding(&self.config, quarantined)
    }

    /// A later start.
    pub fn with_data(&self) -> StartEtcd {
        StartEtcd { join: None, ..self.founding(false) }
    }

    /// Where clients reach it.
    pub fn client(&self) -> &str {
        &self.config.client_urls[0]
    }

    /// Stops etcd. A value that is dropped can't wait for the runtime of its test.
    pub fn stop(&self) {
        let exec = self.exec();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Runtime::new().expect("a runtime");
            _ = runtime.block_on(exec.stop());
        })
        .join()
        .expect("the member is stopped");
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A plan for this number of seats, on free ports.
pub fn plan(seats: usize, bump: u64) -> Plan {
    let seat = |at: u8| Seat {
        id: SeatId(at),
        name: format!("s{at}"),
        peer_url: free_url(),
        client_url: free_url(),
    };
    Plan {
        uid: "uid".to_owned(),
        inc: 2,
        attempt: 1,
        epoch: 1,
        token: "uid-2-0123456789abcdef".to_owned(),
        seats: (0..seats).map(|at| seat(u8::try_from(at).expect("few seats"))).collect(),
        source: RestoreSource { revision: 3, bump, live_keys: None, ..RestoreSource::empty() },
        fallbacks: Vec::new(),
        loss: 0,
        because: "a test".to_owned(),
    }
}

/// The digest of a file's content.
pub fn digest_of(file: &Path) -> Digest {
    Digest::of(&fs::read(file).expect("a file"))
}

/// The file as if it was downloaded and its digest checked.
pub fn verified_file(file: &Path) -> VerifiedFile {
    let digest = digest_of(file);
    VerifiedFile::new(file, &digest, &digest).expect("equal digests")
}

/// The record of the machine that ran a member in incarnation `inc`. `fs` is the id of its file system.
pub fn member_host(inc: u64, member_id: MemberId, fs: &str) -> MemberHost {
    let (instance, fs) = (Instance("i-1".to_owned()), fs.to_owned());
    MemberHost { inc, instance, member_id, plan: String::new(), fs }
}
