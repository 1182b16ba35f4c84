//! Moves the drill into private namespaces, so that nothing of its hosts remains when it ends.
//!
//! The program is executed again with the same arguments, in namespaces of its own for network, mounts and
//! processes. Only cgroups belong to the machine; they are removed at the end and by the next drill.

use sim_stores::trouble::Trouble;
use std::{
    ffi::OsString,
    fs,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// Set inside. It has the id of the process outside and the network namespace that was left.
const INSIDE: &str = "REQUORUM_RIG_INSIDE";
const OUTER: &str = include_str!("enter.sh");
const INNER: &str = include_str!("inside.sh");
/// All tools that run outside a host's own root.
const NEEDED: [&str; 6] = ["sh", "setpriv", "unshare", "nsenter", "ip", "find"];

/// Enters the rig's namespaces. The first call replaces this program by one that runs it again inside, and
/// does not return. Inside it returns at once. So call it before anything else is started. SIGTERM and
/// SIGINT arrive inside as usual.
///
/// # Errors
/// If this is not root, or a tool or a cgroup hierarchy of version 2 is missing.
pub fn enter() -> Result<(), Trouble> {
    if within()?.is_some() {
        return Ok(());
    }
    if !rustix::process::geteuid().is_root() {
        return Err(Trouble("drills on hosts need root; run this as root".to_owned()));
    }
    if let Some(tool) = NEEDED.iter().find(|tool| !on_path(tool)) {
        return Err(Trouble(format!("{tool} is not on PATH; install util-linux and iproute2")));
    }
    let program = std::env::current_exe()
        .map_err(|e| Trouble::of("the path of this program is unknown", e))?;
    let mark = format!("{} {}", std::process::id(), network()?);
    let mut outer = Command::new("sh");
    outer.args(["-c", OUTER, "requorum-rig", INNER]).arg(cgroups()?).arg(program);
    outer.args(std::env::args_os().skip(1)).env(INSIDE, mark);
    Err(Trouble::of("can't run sh", outer.exec()))
}

/// The cgroup of a host of this rig. Its name has the id of the process outside. By that a later rig
/// decides whether it can be removed.
pub(super) fn cgroup_of(host: &str) -> Result<PathBuf, Trouble> {
    let outer =
        within()?.ok_or_else(|| Trouble("hosts can't be created outside a rig".to_owned()))?;
    Ok(cgroups()?.join(format!("requorum-rig-{outer}-{host}")))
}

/// Runs a tool and waits for its end. If it fails, the error has its stderr.
pub(super) fn tool(words: &[&str]) -> Result<(), Trouble> {
    let Some((program, args)) = words.split_first() else { return Ok(()) };
    let output = Command::new(program).args(args).stdin(Stdio::null()).output();
    let output = output.map_err(|e| Trouble::of(format!("can't run {program}"), e))?;
    if output.status.success() {
        return Ok(());
    }
    let printed = String::from_utf8_lossy(&output.stderr);
    Err(Trouble::of(format!("{} failed", words.join(" ")), printed.trim_end()))
}

/// The process outside; `None`: this process is not inside. The variable alone proves nothing, because a
/// shell may have inherited it.
fn within() -> Result<Option<u32>, Trouble> {
    let mark = std::env::var(INSIDE).unwrap_or_default();
    let Some((outer, left)) = mark.split_once(' ') else { return Ok(None) };
    Ok(if left == network()? { None } else { outer.parse().ok() })
}

/// The name of this process's network namespace.
fn network() -> Result<String, Trouble> {
    let link =
        fs::read_link("/proc/self/ns/net").map_err(|e| Trouble::of("/proc/self/ns/net", e))?;
    Ok(link.display().to_string())
}

/// Where cgroups of version 2 are mounted: at /sys/fs/cgroup, or beside those of version 1.
fn cgroups() -> Result<PathBuf, Trouble> {
    let mounts = fs::read_to_string("/proc/self/mounts");
    let mounts = mounts.map_err(|e| Trouble::of("/proc/self/mounts", e))?;
    let mut all = mounts.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    let found = all.find_map(|words| match words.as_slice() {
        [_, place, "cgroup2", ..] => Some(PathBuf::from(place)),
        _ => None,
    });
    found.ok_or_else(|| Trouble("no cgroup2 is mounted, and systemd needs it".to_owned()))
}

fn on_path(tool: &str) -> bool {
    let path: OsString = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| Path::new(&dir).join(tool).is_file())
}
