//! Sends signals to processes, and finds the etcd processes that use a directory.
//!
//! A process is found in /proc by its command line, environment or working directory. Nothing is signalled by its
//! name alone: one of these must name a directory of this drill.

use rustix::process::{Pid, Signal, kill_process};
use sim_stores::trouble::{Trouble, block_until};
use std::{fs, path::Path, time::Duration};

/// How long a killed process may take to end. It may have to write dirty pages to the disk.
pub(super) const GONE_WITHIN: Duration = Duration::from_secs(20);

/// Returns at Ctrl-C, SIGTERM or SIGHUP.
pub async fn interrupted() {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut terminated) = signal(SignalKind::terminate()) else {
        return std::future::pending().await; // without a handler Ctrl-C kills this process
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminated.recv() => {}
        () = agent_host::process::hangup::hung_up() => {}
    }
}

/// Sends a signal. If the process has ended already, that is no error.
pub fn signal(pid: u32, signal: Signal) -> Result<(), Trouble> {
    let raw = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let target = raw.ok_or_else(|| Trouble(format!("{pid} is not a process id")))?;
    match kill_process(target, signal) {
        Ok(()) | Err(rustix::io::Errno::SRCH) => Ok(()),
        Err(error) => Err(Trouble::of(format!("can't send {signal:?} to process {pid}"), error)),
    }
}

/// Kills a process and waits until none of its threads is left.
pub fn kill_and_await(pid: u32) -> Result<(), Trouble> {
    signal(pid, Signal::KILL)?;
    block_until(&format!("process {pid} is gone"), GONE_WITHIN, || Ok(!is_running(pid)))
}

/// Sends SIGSTOP and waits until the process has stopped, because a signal takes effect later.
pub(crate) fn pause_and_await(pid: u32) -> Result<(), Trouble> {
    signal(pid, Signal::STOP)?;
    block_until(&format!("process {pid} has stopped"), GONE_WITHIN, || {
        Ok(matches!(state(pid), Some('T' | 't' | 'Z') | None))
    })
}

/// Whether any thread of the process runs. If the parent is stopped, a killed process remains a zombie; its
/// files are closed and its locks are free once only the first thread is left.
pub fn is_running(pid: u32) -> bool {
    match state(pid) {
        None => false,
        Some('Z' | 'X') => {
            fs::read_dir(format!("/proc/{pid}/task")).is_ok_and(|threads| threads.count() > 1)
        }
        Some(_) => true,
    }
}

/// The etcd with exactly this data dir.
pub fn etcd_on(data_dir: &Path) -> Option<u32> {
    etcds().into_iter().find(|pid| runs_on(*pid, data_dir))
}

/// All etcds whose command line or environment names something below `dir`.
pub fn etcds_below(dir: &Path) -> Vec<u32> {
    let needle = format!("{}/", dir.display());
    etcds().into_iter().filter(|pid| words(*pid).iter().any(|w| w.contains(&needle))).collect()
}

/// The same for all of etcd's programs, and for an agent's children that have not started theirs yet.
pub(super) fn tools_below(dir: &Path) -> Vec<u32> {
    let needle = format!("{}/", dir.display());
    running(|pid| {
        let program = fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
        let is_tool = ["etcd", "etcdutl", "etcdctl", "requorum", "setsid"]
            .iter()
            .any(|name| program.ends_with(name));
        (is_tool || is_etcd(pid)) && words(pid).iter().any(|word| word.contains(&needle))
    })
}

/// All processes whose working directory is `dir` or below it.
pub(crate) fn working_below(dir: &Path) -> Vec<u32> {
    let Ok(dir) = dir.canonicalize() else { return Vec::new() };
    running(|pid| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.starts_with(&dir)))
}

fn etcds() -> Vec<u32> {
    running(is_etcd)
}

fn running(is_wanted: impl Fn(u32) -> bool) -> Vec<u32> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| is_wanted(*pid) && is_running(*pid)).collect()
}

fn is_etcd(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.trim_end() == "etcd")
}

fn runs_on(pid: u32, data_dir: &Path) -> bool {
    let dir = data_dir.display().to_string();
    let flag = format!("--data-dir={dir}");
    let variable = format!("ETCD_DATA_DIR={dir}");
    let words = words(pid);
    if words.iter().any(|word| *word == dir || *word == flag) {
        return true;
    }
    // The flag overrides the variable. An etcd on a copy of the data inherits the agent's variables.
    let flagged = words.iter().any(|word| word.starts_with("--data-dir"));
    !flagged && words.contains(&variable)
}

/// The process's arguments and environment variables.
fn words(pid: u32) -> Vec<String> {
    let mut words = Vec::new();
    for file in ["cmdline", "environ"] {
        let bytes = fs::read(format!("/proc/{pid}/{file}")).unwrap_or_default();
        words.extend(bytes.split(|b| *b == 0).map(|w| String::from_utf8_lossy(w).into_owned()));
    }
    words
}

/// The state letter of proc(5). It follows the last parenthesis, because a name may contain parentheses.
fn state(pid: u32) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(')')?.1.trim_start().chars().next()
}
