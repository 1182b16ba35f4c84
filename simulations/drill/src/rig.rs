//! Runs several hosts on this machine, each with a real systemd as its first process.
//!
//! In: a base disk (made by `.ci/tools-hosts`) and a directory for each host. Out: a [`HostMachine`] that a
//! drill can boot, power off and disconnect. Each host has its own namespaces for network, mounts,
//! processes, names, IPC and cgroups, and an overlay of the base disk. Nothing remains after the drill (see
//! `space`).

mod disk;
mod space;

use crate::process::GONE_WITHIN;
use disk::Disk;
use rustix::process::{Pid, Signal, kill_process};
use sim_stores::trouble::{Trouble, block_until};
pub use space::enter;
use std::{
    fs,
    io::Write as _,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

const INIT: &str = include_str!("rig/init.sh");
/// PATH of commands inside a host.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// How long a boot may take. It normally takes a second.
const UP_WITHIN: Duration = Duration::from_secs(60);
/// Bytes at the end of the console's output that an error shows.
const TAIL: usize = 2_000;

/// One host.
#[derive(Debug)]
pub(crate) struct HostMachine {
    /// Its host name.
    pub name: String,
    /// Its address in 10.77.0.0/24. The drill itself is 10.77.0.1.
    pub ip: String,
    mac: String,
    port: String,
    cgroup: PathBuf,
    disk: Disk,
    binds: Vec<(PathBuf, PathBuf)>,
    cut: AtomicBool,
    /// The process outside the namespaces. It ends after the last process inside.
    shell: Option<Child>,
}

impl HostMachine {
    /// A host that is off, with the address 10.77.0.(10 + `number`). `dir` holds its files and is removed
    /// with it; an overlay must be able to write to its file system. `base` is the disk that the host
    /// starts from.
    ///
    /// # Errors
    /// If the drill has not called [`enter`], or directories can't be created.
    pub(crate) fn new(name: &str, number: u8, dir: &Path, base: &Path) -> Result<Self, Trouble> {
        let last = number.checked_add(10).filter(|last| *last < 255);
        let last = last.ok_or_else(|| {
            Trouble(format!("{number} is too high: a host's number is at most 244"))
        })?;
        let cgroup = space::cgroup_of(name)?;
        fs::create_dir_all(dir).map_err(|e| Trouble::of(dir.display(), e))?;
        Ok(Self {
            name: name.to_owned(),
            ip: format!("10.77.0.{last}"),
            mac: format!("02:00:0a:4d:00:{last:02x}"),
            port: format!("p{number}"),
            cgroup,
            disk: Disk::new(dir, base, name)?,
            binds: Vec::new(),
            cut: AtomicBool::new(false),
            shell: None,
        })
    }

    /// Mounts a file or directory of this machine in the host, read-only, from the next boot on.
    pub(crate) fn bind(&mut self, from: &Path, inside: &str) -> Result<(), Trouble> {
        let from = fs::canonicalize(from).map_err(|e| Trouble::of(from.display(), e))?;
        self.binds.push((from, disk::absolute(inside)?));
        Ok(())
    }

    /// Mounts a volume in the host, from the next boot on. Returns the directory that has its files while
    /// the host is off.
    pub(crate) fn volume(&mut self, inside: &str) -> Result<PathBuf, Trouble> {
        self.disk.volume(inside)
    }

    /// Whether the host runs.
    pub(crate) fn is_on(&self) -> bool {
        self.pid_1().is_some()
    }

    /// Boots the host and waits until systemd has started all units. The disk stays the same, /run is
    /// empty, and the boot id is new. Blocks for about a second.
    ///
    /// # Errors
    /// If it runs already or does not boot. Then it is off.
    pub(crate) fn boot(&mut self) -> Result<(), Trouble> {
        if self.is_on() {
            return Err(Trouble(format!("{} runs already", self.name)));
        }
        // also removes what is left if the host ended by itself
        self.power_off()?;
        let came_up = self.switch_on().and_then(|()| self.await_system());
        if came_up.is_err() {
            self.power_off()?;
        }
        came_up
    }

    /// Kills every process of the host at once. The disk remains.
    ///
    /// # Errors
    /// If the processes do not end in time.
    pub(crate) fn power_off(&mut self) -> Result<(), Trouble> {
        if let Some(mut shell) = self.shell.take() {
            if let Some(first) = first_inside(&shell) {
                // it fails only if the process has ended, which is what is wanted
                let _ = kill_process(first, Signal::KILL);
            } else {
                // there is no first process yet; it fails only if the shell has ended
                let _ = shell.kill();
            }
            // The kernel ends the first process last, and the shell after it.
            block_until(
                &format!("all processes of {} have ended", self.name),
                GONE_WITHIN,
                || Ok(!matches!(shell.try_wait(), Ok(None))),
            )?;
        }
        // The kernel removes the network link a little later. The next boot could not create it before
        // that.
        block_until(&format!("the network link of {} is removed", self.name), GONE_WITHIN, || {
            // it fails if the kernel was faster
            let _ = space::tool(&["ip", "link", "del", &self.port]);
            Ok(!self.has_port())
        })?;
        block_until(&format!("the cgroups of {} are removed", self.name), GONE_WITHIN, || {
            remove_groups(&self.cgroup);
            Ok(!self.cgroup.exists())
        })
    }

    /// A command inside the host, as root with a clean environment. If the caller drops it before it has
    /// ended, it goes on running inside.
    ///
    /// # Errors
    /// If the host is off.
    pub(crate) fn command(&self, words: &[&str]) -> Result<Command, Trouble> {
        let first = self.pid_1().ok_or_else(|| Trouble(format!("{} is off", self.name)))?;
        let mut command = Command::new("nsenter");
        let target = first.as_raw_nonzero().to_string();
        command.args(["-t", &target, "-m", "-u", "-i", "-n", "-p", "-C", "-r", "-w", "--"]);
        command.args(words).env_clear().env("PATH", PATH).env("HOME", "/root").env("TERM", "dumb");
        // the drill handles Ctrl-C, so the command must not get the signal from the terminal
        command.process_group(0).stdin(Stdio::null());
        Ok(command)
    }

    /// Runs a command inside the host and waits for its end.
    ///
    /// # Errors
    /// If it can't be run. Its exit code is in the output.
    pub(crate) fn run(&self, words: &[&str]) -> Result<Output, Trouble> {
        let output = self.command(words)?.output();
        output
            .map_err(|e| Trouble::of(format!("can't run {} in {}", words.join(" "), self.name), e))
    }

    /// The path by which this process can open a file of the running host. An absolute symbolic link in it
    /// leads out of the host.
    ///
    /// # Errors
    /// If the host is off.
    pub(crate) fn path(&self, inside: &str) -> Result<PathBuf, Trouble> {
        let first = self.pid_1().ok_or_else(|| Trouble(format!("{} is off", self.name)))?;
        let place = disk::absolute(inside)?;
        let root = PathBuf::from(format!("/proc/{}/root", first.as_raw_nonzero()));
        Ok(root.join(place.strip_prefix("/").unwrap_or(&place)))
    }

    /// The path of a file on the disk of a host that is off. A file that was never changed is only on the
    /// base disk.
    pub(crate) fn disk(&self, inside: &str) -> PathBuf {
        self.disk.path(inside)
    }

    /// Writes a file in the host, whether it runs or not, and creates its directories.
    pub(crate) fn put(
        &self,
        inside: &str,
        bytes: impl AsRef<[u8]>,
        mode: u32,
    ) -> Result<(), Trouble> {
        if !self.is_on() {
            return self.disk.put(inside, bytes.as_ref(), mode);
        }
        let path = self.path(inside)?;
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).map_err(|e| Trouble::of(parent.display(), e))?;
        }
        disk::write(&path, bytes.as_ref(), mode)
    }

    /// Freezes all processes of the host, as in a paused virtual machine, or lets them go on.
    pub(crate) fn freeze(&self, is_frozen: bool) -> Result<(), Trouble> {
        let file = self.cgroup.join("cgroup.freeze");
        fs::write(&file, if is_frozen { "1" } else { "0" })
            .map_err(|e| Trouble::of(file.display(), e))
    }

    /// Disconnects the host from the network until [`Self::join`], also if it boots in between.
    pub(crate) fn cut(&self) -> Result<(), Trouble> {
        self.cut.store(true, Ordering::Relaxed);
        self.set_port()
    }

    /// Connects the host to the network again.
    pub(crate) fn join(&self) -> Result<(), Trouble> {
        self.cut.store(false, Ordering::Relaxed);
        self.set_port()
    }

    /// The end of the console's output. systemd writes little to it.
    pub(crate) fn console_tail(&self) -> String {
        let bytes = fs::read(self.disk.dir().join("console.log")).unwrap_or_default();
        let tail = bytes.get(bytes.len().saturating_sub(TAIL)..).unwrap_or_default();
        String::from_utf8_lossy(tail).into_owned()
    }

    /// Starts the first process and connects its network.
    fn switch_on(&mut self) -> Result<(), Trouble> {
        let at = |error| Trouble::of(format!("can't start {}", self.name), error);
        fs::create_dir(&self.cgroup).map_err(|e| Trouble::of(self.cgroup.display(), e))?;
        let console = fs::File::create(self.disk.dir().join("console.log")).map_err(at)?;
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "--uts", "--ipc"]);
        command.args(["sh", "-c", INIT, "host", "first", INIT, &self.name, &self.ip]);
        command.arg(self.disk.dir()).arg(self.disk.base()).arg(&self.cgroup);
        for (outside, inside) in self.disk.volumes() {
            command.arg("rw").arg(outside).arg(inside);
        }
        for (outside, inside) in &self.binds {
            command.arg("ro").arg(outside).arg(inside);
        }
        command.process_group(0).stdin(Stdio::piped());
        command.stdout(console.try_clone().map_err(at)?).stderr(console);
        let shell = self.shell.insert(command.spawn().map_err(at)?);
        let go = shell.stdin.take();
        // All namespaces exist once there is a child process.
        block_until(&format!("{} has a first process", self.name), UP_WITHIN, || {
            Ok(self.pid_1().is_some() || self.has_ended())
        })?;
        let first = self.pid_1().ok_or_else(|| self.ended())?.as_raw_nonzero().to_string();
        // The MAC address stays the same, because other hosts have it in their ARP caches.
        let card = ["type", "veth", "peer", "name", "eth0", "address", &self.mac, "netns", &first];
        space::tool(&[&["ip", "link", "add", &self.port], &card[..]].concat())?;
        space::tool(&["ip", "link", "set", &self.port, "master", "br0"])?;
        self.set_port()?;
        go.map_or(Ok(()), |mut go| go.write_all(b"go\n")).map_err(at)
    }

    /// Waits until systemd has started all units.
    fn await_system(&self) -> Result<(), Trouble> {
        block_until(&format!("systemd has started all units on {}", self.name), UP_WITHIN, || {
            let Some(first) = self.pid_1() else { return Err(self.ended()) };
            let name = fs::read_to_string(format!("/proc/{}/comm", first.as_raw_nonzero()));
            // before systemd starts, the root directory is not the host's own
            if name.is_err() || name.is_ok_and(|name| name.trim_end() != "systemd") {
                return Ok(false);
            }
            let printed = self.run(&["systemctl", "is-system-running"])?.stdout;
            Ok(matches!(printed.trim_ascii(), b"running" | b"degraded"))
        })
    }

    /// The host's first process, by its id outside. It is looked up each time. Its parent has not been
    /// waited for, so the id can't belong to another process.
    fn pid_1(&self) -> Option<Pid> {
        first_inside(self.shell.as_ref()?)
    }

    fn has_ended(&self) -> bool {
        self.shell.as_ref().is_none_or(|shell| {
            let stat = fs::read_to_string(format!("/proc/{}/stat", shell.id())).unwrap_or_default();
            stat.rsplit_once(')').is_none_or(|(_, rest)| rest.trim_start().starts_with(['Z', 'X']))
        })
    }

    fn ended(&self) -> Trouble {
        Trouble::of(format!("{} ended while it booted", self.name), self.console_tail().trim_end())
    }

    /// Whether the host's network link exists.
    fn has_port(&self) -> bool {
        space::tool(&["ip", "link", "show", &self.port]).is_ok()
    }

    fn set_port(&self) -> Result<(), Trouble> {
        if self.shell.is_none() {
            return Ok(()); // the next boot sets it
        }
        let state = if self.cut.load(Ordering::Relaxed) { "down" } else { "up" };
        space::tool(&["ip", "link", "set", &self.port, state])
    }
}

impl Drop for HostMachine {
    fn drop(&mut self) {
        // nothing can report the error here; the namespaces end with the drill in any case
        if self.power_off().is_ok() {
            let _ = fs::remove_dir_all(self.disk.dir());
        }
    }
}

/// The only child of the process that created the host's namespaces.
fn first_inside(shell: &Child) -> Option<Pid> {
    let file = format!("/proc/{0}/task/{0}/children", shell.id());
    let children = fs::read_to_string(file).ok()?;
    Pid::from_raw(children.split_whitespace().next()?.parse().ok()?)
}

/// Removes a cgroup with all inside it. One that still has a process remains for the next call.
fn remove_groups(group: &Path) {
    for inner in fs::read_dir(group).into_iter().flatten().flatten() {
        if inner.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_groups(&inner.path());
        }
    }
    let _ = fs::remove_dir(group);
}
