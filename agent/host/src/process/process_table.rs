//! Lists the etcd processes of this machine from /proc, whoever started them: pid, start time, and the
//! settings that they were started with.
//!
//! A pid is reused, but pid and start time together identify a process during a boot. If something of a
//! process can't be read, it is unclear, never absent: that no etcd runs on this data dir is half of the
//! proof that a member is stopped (docs/protocol/starting-etcd.md#etcd-without-systemd).

use super::{
    etcd_settings::{EtcdSettings, quota, resolved},
    listeners::{self, is_at},
};
use crate::wal::is_log;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::stat,
    io::Errno,
    process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal},
    time::{ClockId, clock_gettime},
};
use std::{
    ffi::OsStr,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

/// The first argument of an etcd that only reads its flags and prints its version.
pub(crate) const VERSION: &str = "--version";
/// First arguments with which etcd runs no member, whatever its variables say ([SRC] server/etcdmain/main.go).
const NO_MEMBER: [&str; 3] = [VERSION, "gateway", "grpc-proxy"];
/// The pause before a process whose data dir is not known is read again.
const SETTLE: Duration = Duration::from_millis(50);
/// Up to this age such a process may still be in execve(2), or about to open its database.
const STARTING: Duration = Duration::from_secs(3);

/// One etcd process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EtcdProcess {
    pub(crate) id: ProcessId,
    /// Its `--data-dir`, as it resolves it; `None`: unknown.
    data_dir: Option<PathBuf>,
    peer_urls: Vec<String>,
    client_urls: Vec<String>,
    /// Where it serves metrics, and no clients.
    metrics_urls: Vec<String>,
    /// The database that it has open. `None`: it has none open, or its arguments and variables show its data dir.
    /// A configuration file may have changed since its start.
    open_database: Option<PathBuf>,
    /// It has a setting for the directory of its log, or a file that may contain one.
    may_log_elsewhere: bool,
    /// Its quota in bytes ([`u64::MAX`]: none); `None`: unknown.
    pub(crate) quota: Option<u64>,
}

/// Who can reach an etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reachability {
    /// Clients can, or will in a moment.
    Clients,
    /// Only users that may enter the directory of its socket: it listens there, and at no address for
    /// clients.
    LocalSocket,
    /// It does not listen yet, or its sockets can't be read.
    Unclear,
}

/// A process. The start time distinguishes it from later ones with the same pid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessId {
    pub(crate) pid: i32,
    /// Its start, in clock ticks after boot.
    pub(crate) started: u64,
}

/// Whether a process serves a given member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServesMember {
    Yes,
    No,
    /// Its arguments or its directories could not be read.
    Unclear,
}

/// All etcd processes that have not ended.
///
/// # Errors
/// /proc can't be listed.
pub(crate) fn etcds() -> io::Result<Vec<EtcdProcess>> {
    let mut found = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name();
        found.extend(name.to_str().and_then(|name| name.parse().ok()).and_then(read_settled));
    }
    Ok(found)
}

/// A process that is just beginning or ending shows no data dir, so this waits for one.
fn read_settled(pid: i32) -> Option<EtcdProcess> {
    let mut etcd = read_process(pid)?;
    while etcd.data_dir.is_none() && etcd.open_database.is_none() {
        std::thread::sleep(SETTLE);
        etcd = read_process(pid)?;
        if !is_starting(etcd.id) {
            break;
        }
    }
    Some(etcd)
}

/// `false` also if this user may not inspect it, because waiting does not change that.
fn is_starting(id: ProcessId) -> bool {
    let now = Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default();
    let age = now.checked_sub(Duration::from_millis(10 * id.started)); // a tick is 10 ms
    age.is_some_and(|age| age < STARTING) && fs::read_link(format!("/proc/{}/exe", id.pid)).is_ok()
}

/// `None`: it has ended, or it is not etcd.
fn read_process(pid: i32) -> Option<EtcdProcess> {
    let dir = PathBuf::from(format!("/proc/{pid}"));
    // The file is read first. execve(2) may happen between the two reads: then the arguments are the new
    // program's, or still empty, but never those of the program before it.
    let file = fs::read_link(dir.join("exe"));
    let arguments = strings(&dir.join("cmdline")).unwrap_or_default();
    if !is_etcd(&file, &arguments) {
        return None;
    }
    if arguments.get(1).is_some_and(|first| NO_MEMBER.contains(&first.as_str())) {
        return None;
    }
    let id = identify(pid)?;
    let environment = strings(&dir.join("environ"));
    let settings = EtcdSettings { arguments: &arguments, environment: environment.as_deref() };
    let has_file = settings.has_file();
    let urls = |flag, default: &str| {
        let default = || settings.is_complete().then(|| default.to_owned());
        // with a file, etcd ignores all others
        let urls = if has_file { None } else { settings.value(flag).or_else(default) };
        let urls = urls.unwrap_or_default();
        urls.split(',').filter(|url| !url.is_empty()).map(ToOwned::to_owned).collect()
    };
    let file = if has_file { settings.in_file(&dir, id.started) } else { None };
    let in_file = |name: &str| {
        let mut found = file.iter().flatten().filter(|(found, _)| found == name);
        found.next().map(|(_, value)| value.clone())
    };
    Some(EtcdProcess {
        id,
        metrics_urls: urls("listen-metrics-urls", ""),
        open_database: if settings.data_dir().is_none() { open_database(&dir) } else { None },
        may_log_elsewhere: has_file || settings.value("wal-dir").is_some(),
        data_dir: settings
            .data_dir()
            .or_else(|| in_file("data-dir"))
            .and_then(|path| resolved(&dir, path)),
        peer_urls: urls("listen-peer-urls", "http://localhost:2380"),
        client_urls: urls("listen-client-urls", "http://localhost:2379"),
        quota: match &file {
            Some(_) => quota(in_file("quota-backend-bytes").as_deref()),
            None => settings.quota(),
        },
    })
}

/// The database that a process has open.
fn open_database(dir: &Path) -> Option<PathBuf> {
    let mut open = fs::read_dir(dir.join("fd")).ok()?.filter_map(Result::ok);
    open.find_map(|open| {
        let file = fs::read_link(open.path()).ok()?;
        let file = file.to_str()?.trim_end_matches(" (deleted)");
        file.ends_with("/member/snap/db").then(|| PathBuf::from(file))
    })
}

/// Decided by the file that it executes, or by its own name if this user may not read the file.
fn is_etcd(file: &io::Result<PathBuf>, arguments: &[String]) -> bool {
    match file {
        Ok(file) => {
            let name = file.file_name().and_then(OsStr::to_str).unwrap_or_default();
            name.strip_suffix(" (deleted)").unwrap_or(name) == "etcd"
        }
        Err(why) if why.kind() == io::ErrorKind::PermissionDenied => arguments
            .first()
            .is_some_and(|name| Path::new(name).file_name() == Some(OsStr::new("etcd"))),
        Err(_) => false, // a kernel thread, or it ended
    }
}

/// The process that has this pid now; `None`: there is none, or it has ended and was not reaped yet.
pub(crate) fn identify(pid: i32) -> Option<ProcessId> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The second field is the name in parentheses and may hold anything; state is the third field,
    // the start time the 22nd (proc_pid_stat(5)).
    let (_, rest) = text.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
    let state = *fields.first()?;
    if matches!(state, "Z" | "X" | "x") {
        return None;
    }
    Some(ProcessId { pid, started: fields.get(19)?.parse().ok()? })
}

/// Kills a process, and waits until it has ended with all its threads. `false`: it did not end in time.
///
/// # Errors
/// This user may not kill it.
pub(crate) fn kill(id: ProcessId, limit: Duration) -> io::Result<bool> {
    let Some(pid) = Pid::from_raw(id.pid) else { return Ok(true) };
    let handle = match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(handle) => handle,
        Err(Errno::SRCH) => return Ok(true),
        Err(why) => return Err(why.into()),
    };
    if identify(id.pid) != Some(id) {
        return Ok(true); // the handle is of a later process, or of one that has ended
    }
    match pidfd_send_signal(&handle, Signal::KILL) {
        Ok(()) | Err(Errno::SRCH) => {}
        Err(why) => return Err(why.into()),
    }
    let limit = Timespec::try_from(limit).map_err(|_| Errno::INVAL)?;
    match poll(&mut [PollFd::new(&handle, PollFlags::IN)], Some(&limit)) {
        Ok(ready) => Ok(ready > 0),
        Err(Errno::INTR) => Ok(false),
        Err(why) => Err(why.into()),
    }
}

impl EtcdProcess {
    /// Whether it has this data dir, or listens at one of these peer URLs.
    pub(crate) fn serves(&self, data_dir: &Path, peer_urls: &[String]) -> ServesMember {
        let shares_net = same_namespace(self.id.pid, "net");
        if shares_net && peer_urls.iter().any(|url| self.peer_urls.contains(url)) {
            return ServesMember::Yes;
        }
        let is_peer = |at| shares_net && peer_urls.iter().any(|url| is_at(at, url));
        match (&self.data_dir, &self.open_database) {
            (Some(own), _) if same_dir(self.id.pid, own, data_dir) => ServesMember::Yes,
            (_, Some(database)) => {
                // a member that was moved aside while it runs is still below the data dir
                let is_ours = database.ancestors().any(|dir| same_dir(self.id.pid, dir, data_dir));
                match listeners::of(self.id.pid) {
                    _ if is_ours => ServesMember::Yes,
                    Ok(found) if found.tcp.iter().any(|at| is_peer(*at)) => ServesMember::Yes,
                    Ok(_) => ServesMember::No,
                    Err(_) => self.unclear_unless_ended(),
                }
            }
            (Some(_), None) => ServesMember::No,
            (None, None) => self.unclear_unless_ended(),
        }
    }

    /// A process that has ended since it was listed can't be read either. A later list would not contain it.
    fn unclear_unless_ended(&self) -> ServesMember {
        read_process(self.id.pid).map_or(ServesMember::No, |_| ServesMember::Unclear)
    }

    /// Its data directory, if that holds a member and is not `data_dir`. A container's path counts only if it leads to
    /// the same directory on the host.
    pub(crate) fn other_data_dir(&self, data_dir: &Path) -> Option<&Path> {
        let of_database = || self.open_database.as_ref()?.ancestors().nth(3);
        let dir = self.data_dir.as_deref().or_else(of_database)?;
        let pid = self.id.pid;
        let is_other = !same_dir(pid, dir, data_dir) && same_dir(pid, dir, dir);
        (is_other && dir.join("member/snap/db").exists()).then_some(dir)
    }

    /// Who can reach it. `peer_urls`: where its peers connect. Its settings are enough to show that it admits
    /// clients; that it keeps them out must be shown by its own sockets.
    pub(crate) fn reach(&self, peer_urls: &[String]) -> Reachability {
        let is_for_clients = !self.client_urls.iter().all(|url| url.starts_with("unix"));
        if is_for_clients {
            return Reachability::Clients;
        }
        let listeners = match listeners::of(self.id.pid) {
            Ok(listeners) => listeners,
            // An agent without root's rights can read neither its sockets nor its variables: then it is
            // assumed to serve clients.
            Err(why)
                if why.kind() == io::ErrorKind::PermissionDenied && self.client_urls.is_empty() =>
            {
                return Reachability::Clients;
            }
            Err(_) => return Reachability::Unclear,
        };
        let others: Vec<&String> =
            self.peer_urls.iter().chain(&self.metrics_urls).chain(peer_urls).collect();
        if !listeners.tcp.iter().all(|address| others.iter().any(|url| is_at(*address, url))) {
            return Reachability::Clients;
        }
        if listeners.unix { Reachability::LocalSocket } else { Reachability::Unclear }
    }

    /// The directory in which it writes its log, according to the files that it has open, if it serves this
    /// data dir. If it has no setting for that directory, files elsewhere belong to a member that was moved
    /// away while it ran, and its next start will not look for them there.
    pub(crate) fn log_dir(&self, data_dir: &Path) -> Option<PathBuf> {
        if !self.may_log_elsewhere || self.serves(data_dir, &[]) != ServesMember::Yes {
            return None;
        }
        let open = fs::read_dir(format!("/proc/{}/fd", self.id.pid)).ok()?;
        open.filter_map(Result::ok).find_map(|open| {
            let file = fs::read_link(open.path()).ok().filter(|file| is_log(file))?;
            // in a container, the same name may be another file
            let (theirs, ours) = (stat(open.path()).ok()?, stat(&file).ok()?);
            let is_same = (theirs.st_dev, theirs.st_ino) == (ours.st_dev, ours.st_ino);
            file.parent().filter(|_| is_same).map(Path::to_owned)
        })
    }

    /// Whether it has another root directory than the host; `false` if that can't be read.
    pub(crate) fn is_in_container(&self) -> bool {
        let root =
            |pid: i32| stat(format!("/proc/{pid}/root/")).ok().map(|dir| (dir.st_dev, dir.st_ino));
        root(self.id.pid).zip(root(1)).is_some_and(|(own, host)| own != host)
    }

    /// Its command line; `None`: it has ended.
    pub(crate) fn arguments(&self) -> Option<Vec<String>> {
        strings(Path::new(&format!("/proc/{}/cmdline", self.id.pid)))
    }

    /// Whether its data dir is below `dir`, in an entry whose name begins with `prefix`.
    pub(crate) fn is_below(&self, dir: &Path, prefix: &str) -> bool {
        let below = self.data_dir.as_ref().and_then(|own| own.strip_prefix(dir).ok());
        below.is_some_and(|rest| rest.as_os_str().as_encoded_bytes().starts_with(prefix.as_bytes()))
    }
}

/// Whether `theirs`, a path of another process, is the directory `ours`. Compared by identity, because
/// another container may use the same path; by name if the directory is gone.
fn same_dir(pid: i32, theirs: &Path, ours: &Path) -> bool {
    let inside = theirs.strip_prefix("/").unwrap_or(theirs);
    let seen = stat(Path::new(&format!("/proc/{pid}/root")).join(inside));
    match (seen, stat(ours)) {
        (Ok(a), Ok(b)) => (a.st_dev, a.st_ino) == (b.st_dev, b.st_ino),
        (Err(_), Ok(_) | Err(_)) | (Ok(_), Err(_)) => {
            let ours = std::path::absolute(ours).unwrap_or_else(|_| ours.to_owned());
            theirs == ours && same_namespace(pid, "mnt")
        }
    }
}

/// Whether a process is in the agent's namespace of this kind. `true` also if that is unknown.
fn same_namespace(pid: i32, kind: &str) -> bool {
    let theirs = fs::read_link(format!("/proc/{pid}/ns/{kind}"));
    match (theirs, fs::read_link(format!("/proc/self/ns/{kind}"))) {
        (Ok(theirs), Ok(ours)) => theirs == ours,
        (Ok(_), Err(_)) | (Err(_), Ok(_) | Err(_)) => true,
    }
}

/// The NUL-separated strings of a /proc file; `None`: this user may not read it.
fn strings(file: &Path) -> Option<Vec<String>> {
    let bytes = fs::read(file).ok()?;
    let parts = bytes.split(|byte| *byte == 0).filter(|part| !part.is_empty());
    Some(parts.map(|part| String::from_utf8_lossy(part).into_owned()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_agents_own_process_is_identified() {
        let own = i32::try_from(std::process::id()).expect("a pid");
        assert_eq!(identify(own).map(|id| id.pid), Some(own));
        assert_eq!(identify(i32::MAX), None);
    }
}
