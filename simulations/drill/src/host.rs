//! One machine of a drill: its directories, its agent, and the etcd that the agent starts.
//!
//! In: a name, addresses, settings. Out: a [`Host`], on which scenarios cause failures. When it is dropped,
//! also after a panic or Ctrl-C, its agent and every etcd below its directory are killed, and it waits
//! until they have ended.

use super::{
    client_url::ClientUrl,
    process::{self, etcd_on},
    small_disk::SmallDisk,
};
use rustix::process::{Pid, Signal};
use sim_stores::trouble::{Trouble, block_until};
use std::{
    collections::BTreeMap,
    fs,
    io::{ErrorKind, Read as _, Seek as _, SeekFrom},
    os::unix::{
        fs::{FileExt as _, FileTypeExt as _},
        process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
};

/// Bytes at the end of a log that an error shows.
const TAIL: u64 = 2_000;
/// Variables that the agent gets from the drill's own environment. All others are set here, so a
/// developer's AWS profile or ETCD_ variables can't change a drill.
const INHERITED: [&str; 4] = ["PATH", "REQUORUM_LOG", "RUST_BACKTRACE", "SSL_CERT_FILE"];

/// What is deleted when a machine loses its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wipe {
    /// The data volume.
    Data,
    /// The data volume, and the agent's files on the root disk.
    DataAndState,
    /// Only etcd's write-ahead log; the database remains.
    Log,
    /// The data volume, but not the disk with the write-ahead log.
    DataBesideLog,
}

/// One machine.
#[derive(Debug)]
pub struct Host {
    /// `ETCD_NAME`.
    pub name: String,
    /// Where clients reach its etcd.
    pub client_url: ClientUrl,
    /// Where other members reach its etcd.
    pub peer_url: String,
    dir: PathBuf,
    binary: PathBuf,
    env: BTreeMap<String, String>,
    machine: u32,
    bootstrap: bool,
    agent: Option<Child>,
    small_disk: Option<SmallDisk>,
}

impl Host {
    /// A machine on which nothing runs yet. `dir` holds all of its files; `env` has the settings of all
    /// machines.
    ///
    /// # Errors
    /// If its directories can't be created.
    pub fn new(
        name: String,
        ip: &str,
        dir: PathBuf,
        binary: PathBuf,
        mut env: BTreeMap<String, String>,
    ) -> Result<Self, Trouble> {
        let client_url = format!("http://{ip}:2379");
        let peer_url = format!("http://{ip}:2380");
        for (key, value) in [
            ("ETCD_NAME", name.clone()),
            ("ETCD_DATA_DIR", dir.join("data").display().to_string()),
            ("ETCD_LISTEN_PEER_URLS", peer_url.clone()),
            ("ETCD_INITIAL_ADVERTISE_PEER_URLS", peer_url.clone()),
            ("ETCD_LISTEN_CLIENT_URLS", client_url.clone()),
            ("ETCD_ADVERTISE_CLIENT_URLS", client_url.clone()),
            ("REQUORUM_STATE_DIR", dir.join("state").display().to_string()),
        ] {
            env.insert(key.to_owned(), value);
        }
        let mut host = Self {
            name,
            client_url: ClientUrl::plain(client_url),
            peer_url,
            dir,
            binary,
            env,
            machine: 0,
            bootstrap: true,
            agent: None,
            small_disk: None,
        };
        host.fresh_machine()?;
        Ok(host)
    }

    /// A host with the same instance id, for an agent of another cluster on the same machine. It has its
    /// own directories and addresses, and other `settings`.
    ///
    /// # Errors
    /// If its directories can't be created.
    pub fn beside(
        &self,
        ip: &str,
        dir: PathBuf,
        settings: &[(&str, String)],
    ) -> Result<Self, Trouble> {
        let mut env = self.env.clone();
        env.extend(settings.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
        let mut host = Self::new(self.name.clone(), ip, dir, self.binary.clone(), env)?;
        host.set("REQUORUM_INSTANCE", &self.env["REQUORUM_INSTANCE"]);
        Ok(host)
    }

    /// Starts etcd without an agent. Agents that start later adopt it.
    ///
    /// # Errors
    /// If it can't be started.
    pub fn start_etcd(&mut self, etcd_dir: &Path) -> Result<(), Trouble> {
        self.start_etcd_with(etcd_dir, &[])
    }

    /// As [`Self::start_etcd`], with settings that the agent does not get.
    pub(super) fn start_etcd_with(
        &mut self,
        etcd_dir: &Path,
        settings: &[(&str, String)],
    ) -> Result<(), Trouble> {
        self.bootstrap = false;
        let path = self.dir.join("etcd.log");
        let log = fs::File::create(&path).map_err(|e| Trouble::of(path.display(), e))?;
        let mut command = Command::new(etcd_dir.join("etcd"));
        command.env_clear().envs(self.env.iter().filter(|(key, _)| key.starts_with("ETCD_")));
        command.envs(settings.iter().cloned());
        let spawned =
            command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn();
        spawned.map(drop).map_err(|e| Trouble::of("etcd", e))
    }

    /// Puts etcd's write-ahead log on a disk of its own.
    pub(crate) fn log_apart(&mut self) {
        let dir = self.dir.join("log/wal").display().to_string();
        self.set("ETCD_WAL_DIR", &dir);
    }

    /// Makes the data volume a disk that can be filled. It must be empty still.
    pub(super) fn mount_small_disk(&mut self) -> Result<(), Trouble> {
        self.small_disk = Some(SmallDisk::mount(&self.data_dir())?);
        Ok(())
    }

    /// The same with a real file system, which can also be frozen or fail.
    pub(super) fn mount_disk_image(&mut self) -> Result<(), Trouble> {
        self.small_disk =
            Some(SmallDisk::mount_image(&self.dir.join("disk.img"), &self.data_dir())?);
        Ok(())
    }

    pub(super) fn small_disk(&self) -> Result<&SmallDisk, Trouble> {
        self.small_disk.as_ref().ok_or_else(|| Trouble(format!("{} has no small disk", self.name)))
    }

    /// The environment of this machine's agent, which its commands need too.
    pub const fn env(&self) -> &BTreeMap<String, String> {
        &self.env
    }

    /// Sets a variable from the agent's next start on.
    pub fn set(&mut self, key: &str, value: &str) {
        self.env.insert(key.to_owned(), value.to_owned());
    }

    /// Removes a variable from the agent's next start on.
    pub fn unset(&mut self, key: &str) {
        self.env.remove(key);
    }

    /// The agent's program.
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// Replaces the agent's program from its next start on.
    pub fn install(&mut self, binary: &Path) {
        binary.clone_into(&mut self.binary);
    }

    /// Makes the agent start without `--bootstrap`, because its cluster exists.
    pub const fn is_founded(&mut self) {
        self.bootstrap = false;
    }

    /// The data volume.
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The directory of the agent's files on the root disk.
    pub fn state_dir(&self) -> PathBuf {
        self.dir.join("state")
    }

    /// The agent's local socket.
    pub fn socket(&self) -> PathBuf {
        self.state_dir().join("agent.sock")
    }

    /// Starts the agent. Its first start has `--bootstrap`.
    ///
    /// # Errors
    /// If it runs already or can't be started.
    pub fn start_agent(&mut self) -> Result<(), Trouble> {
        if self.agent.is_some() {
            return Err(Trouble(format!("the agent of {} runs already", self.name)));
        }
        let path = self.dir.join("agent.log");
        let log = fs::File::options().create(true).append(true).open(&path);
        let log = log.map_err(|e| Trouble::of(path.display(), e))?;
        let words = if self.bootstrap { &["agent", "--bootstrap"][..] } else { &["agent"] };
        let mut command = self.command(words);
        // the drill handles Ctrl-C, so the agent must not get the signal from the terminal
        let spawned = command.process_group(0).stdout(Stdio::null()).stderr(log).spawn();
        self.agent = Some(spawned.map_err(|e| Trouble::of(self.binary.display(), e))?);
        self.bootstrap = false;
        Ok(())
    }

    /// Kills the agent and waits for its end. Its etcd goes on running.
    pub fn kill_agent(&mut self) {
        if let Some(mut agent) = self.agent.take() {
            // both calls fail only if the process has been waited for
            let _ = agent.kill();
            let _ = agent.wait();
        }
    }

    /// Sends SIGSTOP to the agent.
    pub fn pause_agent(&self) -> Result<(), Trouble> {
        self.agent.as_ref().map_or(Ok(()), |agent| process::pause_and_await(agent.id()))
    }

    /// Sends SIGCONT to the agent.
    pub fn continue_agent(&self) -> Result<(), Trouble> {
        self.agent.as_ref().map_or(Ok(()), |agent| process::signal(agent.id(), Signal::CONT))
    }

    /// Whether the agent was started and not killed by the drill.
    pub const fn has_agent(&self) -> bool {
        self.agent.is_some()
    }

    /// Whether the agent runs, and does not listen at its socket yet.
    pub fn is_agent_starting(&self) -> bool {
        self.agent.as_ref().is_some_and(|it| process::is_running(it.id()))
            && std::os::unix::net::UnixStream::connect(self.socket()).is_err()
    }

    /// The process id of the agent.
    pub fn agent_pid(&self) -> Option<u32> {
        self.agent.as_ref().map(Child::id)
    }

    /// A sentence about it if the agent has ended by itself.
    pub fn agent_ended(&self) -> Option<String> {
        let agent = self.agent.as_ref()?;
        (!process::is_running(agent.id()))
            .then(|| format!("the agent of {} ended by itself", self.name))
    }

    /// The process id of the etcd with this machine's data dir.
    pub fn etcd_pid(&self) -> Option<u32> {
        etcd_on(&self.data_dir())
    }

    /// Kills etcd and waits for its end. Its data remains.
    pub fn kill_etcd(&self) -> Result<(), Trouble> {
        self.etcd_pid().map_or(Ok(()), process::kill_and_await)
    }

    /// Sends SIGSTOP to etcd.
    ///
    /// # Errors
    /// If etcd does not run.
    pub fn pause_etcd(&self) -> Result<(), Trouble> {
        let none = || Trouble(format!("etcd does not run on {}, so it can't be paused", self.name));
        process::pause_and_await(self.etcd_pid().ok_or_else(none)?)
    }

    /// Sends SIGCONT to etcd.
    pub fn resume_etcd(&self) -> Result<(), Trouble> {
        self.etcd_pid().map_or(Ok(()), |pid| process::signal(pid, Signal::CONT))
    }

    /// Empties disks. The agent is paused meanwhile, and etcd is killed first.
    pub fn wipe(&self, what: Wipe) -> Result<(), Trouble> {
        self.pause_agent()?;
        self.kill_etcd()?;
        let log = self.env.get("ETCD_WAL_DIR").map(PathBuf::from);
        if what != Wipe::Log {
            empty(&self.data_dir())?;
        }
        if what == Wipe::Log || (log.is_some() && what != Wipe::DataBesideLog) {
            empty(&log.unwrap_or_else(|| self.data_dir().join("member/wal")))?;
        }
        if what == Wipe::DataAndState {
            empty(&self.state_dir())?;
        }
        self.continue_agent()
    }

    /// Kills etcd, and changes one byte of its log, `percent` of the way through what was written. Returns whether there
    /// was a log.
    ///
    /// # Errors
    /// If the log can't be read or written.
    pub fn damage_log(&self, percent: usize) -> Result<bool, Trouble> {
        self.kill_etcd()?;
        let own = || self.data_dir().join("member/wal");
        let dir = self.env.get("ETCD_WAL_DIR").map_or_else(own, PathBuf::from);
        let files = fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path());
        let Some(path) = files.filter(|it| it.extension().is_some_and(|it| it == "wal")).max()
        else {
            return Ok(false);
        };
        let trouble = |e| Trouble::of(path.display(), e);
        let bytes = fs::read(&path).map_err(trouble)?;
        // The file is allocated in advance, and ends with zeros.
        let Some(written) = bytes.iter().rposition(|byte| *byte != 0) else { return Ok(false) };
        let at = written * percent / 100;
        let file = fs::File::options().write(true).open(&path).map_err(trouble)?;
        file.write_all_at(&[!bytes[at]], at as u64).map_err(trouble)?;
        Ok(true)
    }

    /// Deletes the data while etcd runs. etcd goes on with the files that it has open.
    ///
    /// # Errors
    /// If something can't be deleted.
    pub fn delete_data(&self) -> Result<(), Trouble> {
        empty(&self.data_dir())
    }

    /// Kills agent and etcd at once. The disks remain.
    pub fn power_off(&mut self) -> Result<(), Trouble> {
        self.kill_agent();
        self.kill_etcd()
    }

    /// Ends the machine and deletes all its disks.
    pub fn vanish(&mut self) -> Result<(), Trouble> {
        self.power_off()?;
        [self.data_dir(), self.state_dir()].iter().try_for_each(|dir| delete(dir))
    }

    /// Replaces the machine: the same addresses, empty disks, another instance id.
    pub fn fresh_machine(&mut self) -> Result<(), Trouble> {
        for dir in [self.data_dir(), self.state_dir()] {
            fs::create_dir_all(&dir).map_err(|e| Trouble::of(dir.display(), e))?;
        }
        self.machine += 1;
        let instance = format!("i-{}-{}", self.name, self.machine);
        self.set("REQUORUM_INSTANCE", &instance);
        Ok(())
    }

    /// Runs a verb of `requorum` with this machine's settings.
    ///
    /// # Errors
    /// If it can't be run. The exit code of the verb is in the output.
    pub async fn run(&self, args: &[&str]) -> Result<Output, Trouble> {
        self.run_with(&BTreeMap::new(), args).await
    }

    /// As [`Self::run`], with more variables, for example the credentials of an operator.
    ///
    /// # Errors
    /// If it can't be run.
    pub async fn run_with(
        &self,
        env: &BTreeMap<String, String>,
        args: &[&str],
    ) -> Result<Output, Trouble> {
        let mut command = self.command(args);
        command.envs(env);
        let mut command = tokio::process::Command::from(command);
        let output = command.kill_on_drop(true).output().await;
        output.map_err(|e| Trouble::of(self.binary.display(), e))
    }

    /// Starts a verb without waiting for it. It is killed when the result is dropped.
    pub fn spawn(&self, args: &[&str]) -> Result<tokio::process::Child, Trouble> {
        let mut command = tokio::process::Command::from(self.command(args));
        command.kill_on_drop(true).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().map_err(|e| Trouble::of(self.binary.display(), e))
    }

    /// The agent's log.
    pub fn log(&self) -> String {
        fs::read_to_string(self.dir.join("agent.log")).unwrap_or_default()
    }

    /// The end of the agent's log.
    pub fn log_tail(&self) -> String {
        let read = || -> std::io::Result<Vec<u8>> {
            let mut file = fs::File::open(self.dir.join("agent.log"))?;
            let size = file.metadata()?.len();
            file.seek(SeekFrom::Start(size.saturating_sub(TAIL)))?;
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        read().map_or_else(
            |error| format!("(no log: {error})"),
            |bytes| String::from_utf8_lossy(&bytes).into_owned(),
        )
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(args).env_clear().stdin(Stdio::null());
        command.envs(INHERITED.iter().filter_map(|key| Some((key, std::env::var_os(key)?))));
        command.envs(&self.env);
        command
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.small_disk.iter().for_each(SmallDisk::thaw); // no signal ends a write to a frozen disk
        // the agent leads a process group, which has the children that it is just starting
        let group =
            self.agent.as_ref().and_then(|agent| Pid::from_raw(agent.id().try_into().ok()?));
        if let Some(group) = group {
            let _ = rustix::process::kill_process_group(group, Signal::KILL);
        }
        self.kill_agent();
        for pid in process::tools_below(&self.dir) {
            // nothing can report the error here, and the other processes must be killed too
            let _ = process::kill_and_await(pid);
        }
    }
}

/// Deletes the content of a directory. The directory itself remains, because it may be a mount point.
/// Sockets remain, because the drill asks the agent through one.
pub(super) fn empty(dir: &Path) -> Result<(), Trouble> {
    let at = |error: std::io::Error| Trouble::of(format!("can't empty {}", dir.display()), error);
    for entry in fs::read_dir(dir).map_err(at)? {
        let entry = entry.map_err(at)?;
        if !entry.file_type().map_err(at)?.is_socket() {
            delete(&entry.path())?;
        }
    }
    Ok(())
}

/// Deletes a file or a directory. Meanwhile etcd and the agent's tools may create and rename files there.
fn delete(path: &Path) -> Result<(), Trouble> {
    block_until(&format!("{} is deleted", path.display()), process::GONE_WITHIN, || {
        match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => Ok(false),
            Err(error) => Err(Trouble::of(format!("can't delete {}", path.display()), error)),
        }
    })
}
