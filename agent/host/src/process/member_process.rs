//! Finds out whether this machine's member runs, whoever started it.
//!
//! It counts as stopped only if all signs agree (docs/protocol/starting-etcd.md#etcd-without-systemd): no process has this
//! data dir or peer address, the locks are free, and the peer port is closed. Every kind of service uses
//! this module, so that they can't disagree.

use super::{
    other_data_dir::DataDirNotes,
    process_table::{self, EtcdProcess, ProcessId, Reachability, ServesMember},
};
use crate::{
    disk::{log_dir::LogDir, swap::SwapPaths},
    wal::log,
};
use agent_ports::service::ServiceError;
use protocol::{observation::Process, turn::StartEtcd, url::MemberUrl};
use rustix::fs::{FlockOperation, flock};
use std::{
    fmt,
    fs::{self, File},
    io,
    net::{TcpStream, ToSocketAddrs},
    path::{Path, PathBuf},
    time::Duration,
};

/// How long to wait for the end of a killed process before its state is checked again.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long connecting to the member's own peer port may take. After that nothing is known.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How the member's processes are recognised.
pub(crate) struct MemberPaths<'a> {
    pub(crate) data_dir: &'a Path,
    pub(crate) listen_peer_urls: &'a [String],
    /// A lock that each of its processes holds from the fork on, if the agent forks them.
    pub(crate) start_lock: Option<PathBuf>,
    pub(crate) log: LogDir,
    pub(crate) other_dir: DataDirNotes<'a>,
}

/// Whether the member runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MemberProcess {
    /// With its processes, and who can reach them.
    Running(Vec<EtcdProcess>, Reachability),
    Stopped,
    /// With the reason why it is unknown.
    Unknown(String),
}

impl MemberProcess {
    pub(crate) fn process(&self) -> Process {
        match self {
            Self::Running(_, Reachability::Clients) => Process::Running { quarantined: false },
            Self::Running(_, Reachability::LocalSocket) => Process::Running { quarantined: true },
            Self::Running(_, Reachability::Unclear) => Process::Unknown,
            Self::Stopped => Process::Stopped,
            Self::Unknown(_) => Process::Unknown,
        }
    }

    pub(crate) fn doubt(self) -> Option<String> {
        if let Self::Unknown(why) = self { Some(why) } else { None }
    }

    pub(crate) fn quota(&self) -> Option<u64> {
        match self {
            Self::Running(found, _) => found.first()?.quota,
            Self::Stopped | Self::Unknown(_) => None,
        }
    }
}

impl MemberPaths<'_> {
    /// Checks all signs. `recorded`: a process that is known to be the member's, even if it does not show its
    /// data dir.
    pub(crate) fn observe(&self, recorded: Option<ProcessId>) -> MemberProcess {
        let etcds = match process_table::etcds() {
            Ok(etcds) => etcds,
            Err(why) => return MemberProcess::Unknown(format!("/proc can't be read: {why}")),
        };
        let (mut own_processes, mut unclear) = (Vec::new(), None);
        for etcd in etcds {
            let is_recorded = recorded == Some(etcd.id);
            match etcd.serves(self.data_dir, self.listen_peer_urls) {
                ServesMember::Yes => own_processes.push(etcd),
                ServesMember::Unclear if is_recorded => own_processes.push(etcd),
                ServesMember::Unclear => unclear = Some(etcd.id.pid),
                ServesMember::No => {}
            }
        }
        if !own_processes.is_empty() {
            self.log.follow(&own_processes);
            match own_processes.iter().find_map(|it| it.other_data_dir(self.data_dir)) {
                Some(dir) => self.other_dir.note(dir),
                None => self.other_dir.runs_in_own(),
            }
            let reached: Vec<Reachability> =
                own_processes.iter().map(|etcd| etcd.reach(self.listen_peer_urls)).collect();
            let worst = [Reachability::Clients, Reachability::Unclear]
                .into_iter()
                .find(|by| reached.contains(by));
            return MemberProcess::Running(
                own_processes,
                worst.unwrap_or(Reachability::LocalSocket),
            );
        }
        if let Some(pid) = unclear {
            return MemberProcess::Unknown(format!(
                "can't determine the data dir of etcd (pid {pid}); run the agent as root"
            ));
        }
        self.sign_of_running().map_or(MemberProcess::Stopped, MemberProcess::Unknown)
    }

    /// A sign that the member still runs although no process was found.
    fn sign_of_running(&self) -> Option<String> {
        let locks = [self.start_lock.clone(), Some(self.data_dir.join("member/snap/db"))];
        let held = locks.iter().flatten().find_map(|path| match is_locked(path) {
            Ok(false) => None,
            Ok(true) => Some(format!("{} is still locked", path.display())),
            Err(why) => Some(format!("{}: {why}", path.display())),
        });
        held.or_else(|| self.listen_peer_urls.iter().find_map(|url| sign_of_open_port(url)))
    }

    /// Checks before a start that the member's log is there, or that there is room for a new one.
    ///
    /// # Errors
    /// The member runs, or the data dir holds something else.
    pub(crate) fn prepare(
        &self,
        observed: &MemberProcess,
        start: &StartEtcd,
    ) -> Result<(), ServiceError> {
        match observed {
            MemberProcess::Stopped => {}
            MemberProcess::Running(found, _) => {
                return Err(ServiceError(format!(
                    "etcd is already running as pid {}",
                    found[0].id.pid
                )));
            }
            MemberProcess::Unknown(why) => {
                return Err(ServiceError(format!("etcd may still be running: {why}")));
            }
        }
        let failed = |why: &dyn fmt::Display| ServiceError(why.to_string());
        match self.log.find().map_err(|why| failed(&why))? {
            Some(dir) => log::check_owner(&dir, &start.member).map_err(ServiceError),
            None if start.join.is_some() => {
                let paths = SwapPaths::new(self.data_dir, self.log.clone());
                paths.finish_leaving().map_err(|why| failed(&why))?;
                self.log.begin(&start.member).map_err(|why| failed(&why))
            }
            None => {
                // Without a log, etcd would found a new cluster.
                let dir = self.data_dir.display();
                Err(ServiceError(format!("{dir} holds no member to start")))
            }
        }
    }
}

/// Sends SIGKILL to all of them, and waits a while for their end. The caller checks again.
pub(crate) fn kill_all(found: &[EtcdProcess]) -> Result<(), ServiceError> {
    found.iter().try_for_each(|etcd| {
        let pid = etcd.id.pid;
        process_table::kill(etcd.id, KILL_TIMEOUT)
            .map(drop)
            .map_err(|why| ServiceError(format!("etcd (pid {pid}) can't be killed: {why}")))
    })
}

/// The error if etcd could not be stopped in time.
pub(crate) fn not_stopped(observed: &MemberProcess) -> ServiceError {
    let why = match observed {
        MemberProcess::Stopped => "its unit is still active".to_owned(),
        MemberProcess::Running(found, _) => format!("process {} has not exited", found[0].id.pid),
        MemberProcess::Unknown(why) => why.clone(),
    };
    ServiceError(format!("can't confirm that etcd is stopped: {why}"))
}

/// The id of this boot.
pub fn boot_id() -> Option<String> {
    let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(text.trim().to_owned())
}

/// Whether another process has an exclusive lock on the file. A missing file is not locked.
pub(crate) fn is_locked(path: &Path) -> io::Result<bool> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(why) => return Err(why),
    };
    match flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(false), // released when the file is closed
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(true),
        Err(why) => Err(why.into()),
    }
}

/// Why it is not certain that a peer URL is closed; `None`: its port refuses connections.
fn sign_of_open_port(url: &str) -> Option<String> {
    let parts = MemberUrl::new(url);
    if parts.scheme.starts_with("unix") {
        return None; // a socket file proves nothing; the locks do
    }
    let host = match parts.host {
        "0.0.0.0" => "127.0.0.1",
        "[::]" => "[::1]",
        host => host,
    };
    let address = MemberUrl { scheme: "", host, ..parts }.to_string();
    let resolved = match address.to_socket_addrs() {
        Ok(resolved) => resolved,
        Err(why) => return Some(format!("{url}: {why}")),
    };
    resolved.into_iter().find_map(|address| {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(_) => Some(format!("a process is still listening at {url}")),
            Err(why) if why.kind() == io::ErrorKind::ConnectionRefused => None,
            Err(why) => Some(format!("can't determine whether {url} is closed: {why}")),
        }
    })
}
