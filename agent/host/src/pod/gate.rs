//! The first process of etcd's container. It runs etcd as its child whenever that is allowed
//! (docs/protocol/starting-etcd.md#etcd-in-a-static-pod).
//!
//! A start is allowed by the agent's permit, by the agent's answer, or by [`start::decide`] and the files of this
//! machine. The gate reads those files for the last time while it holds the start lock, and etcd inherits the lock.
//! So an agent that wrote a fence marker and then found the lock free knows that no etcd will start.

use super::{
    answers,
    files::{DirId, GateFiles, Permit},
    image::EtcdCommand,
    probes,
};
use crate::disk::{Disk, durable};
use agent_ports::machine::Machine as _;
use protocol::{
    boot::StartDecision,
    cluster::Instance,
    observation::{MemberData, PersistentState},
    start::{self, StartFacts, Starter},
};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    cell::Cell,
    fs::{self, File, TryLockError},
    io,
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::ExitStatus,
    task::Poll,
    time::Duration,
};
use tokio::{
    signal::unix::{self, SignalKind},
    time::{Instant, sleep},
};

/// How often the gate looks for a permit, or tries a lock.
const POLL: Duration = Duration::from_millis(50);
/// The pause before the gate decides again about a start that nobody asked for.
const RETRY: Duration = Duration::from_secs(10);
/// The signals that etcd gets too. The first two end the container.
const SIGNALS: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];

/// What a decision was based on.
#[derive(PartialEq)]
struct Seen {
    data: MemberData,
    state: PersistentState,
    has_signed_off: bool,
}

/// Runs etcd until the container has to end, and returns the exit code. `command`: etcd and its flags.
///
/// # Errors
/// A directory is not mounted or was replaced, or etcd can't be run. A new container may succeed.
pub async fn run(files: GateFiles, instance: Instance, command: &[String]) -> io::Result<u8> {
    let (state_dir, start_lock) = (files.state_dir.clone(), files.start_lock());
    run_with(files, (&state_dir, start_lock), instance, command).await
}

/// The same in any kind of pod, with the agent's state directory and the start lock.
pub(super) async fn run_with(
    files: GateFiles,
    (state_dir, start_lock): (&Path, PathBuf),
    instance: Instance,
    command: &[String],
) -> io::Result<u8> {
    let (program, arguments) = command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let etcd = EtcdCommand { program: program.clone(), arguments: arguments.to_vec() };
    let data_dir = etcd.setting("data-dir").map(PathBuf::from);
    let data_dir = data_dir.ok_or_else(|| io::Error::other("etcd has no --data-dir"))?;
    let disk = Disk::new(&etcd.setting("name").unwrap_or_default(), &data_dir, state_dir);
    let mut signals = Signals::new()?;
    let _presence = lock(&files.presence()).await?;
    let copied = etcd.copy_tools(&files.tools());
    if let Err(why) = &copied {
        tracing::warn!(%why, "can't copy etcd's programs for the agent");
    }
    let (has_copied, was_refused) = (copied.is_ok(), Cell::new(false));
    let began = Instant::now();
    let gate =
        Gate { files, start_lock, instance, etcd, data_dir, disk, has_copied, began, was_refused };
    gate.note("");
    gate.run(&mut signals).await
}

struct Gate {
    files: GateFiles,
    start_lock: PathBuf,
    instance: Instance,
    etcd: EtcdCommand,
    data_dir: PathBuf,
    disk: Disk,
    has_copied: bool,
    began: Instant,
    /// The agent may know more than the files show, so its refusal stands while it is away.
    was_refused: Cell<bool>,
}

impl Gate {
    async fn run(&self, signals: &mut Signals) -> io::Result<u8> {
        let metrics = self.etcd.setting("listen-metrics-urls").unwrap_or_default();
        let mut pause = Duration::ZERO;
        loop {
            let (lock, permit) = tokio::select! {
                start = self.await_start(pause) => start?,
                never = probes::answer(&metrics) => match never {},
                _ = signals.next() => return Ok(0),
            };
            self.note("");
            self.was_refused.set(false);
            let (status, is_ending) = self.supervise(lock, permit.as_ref(), signals).await?;
            drop(fs::write(self.files.last_exit(), status.to_string())); // only `status` needs it
            // The agent stops etcd with SIGKILL. A container that ended would wait for the kubelet's back-off.
            let was_killed = status.signal() == Some(Signal::KILL.as_raw());
            if is_ending || (!was_killed && self.decide().await?.is_ok()) {
                let code = status.code().or_else(|| Some(128 + status.signal()?));
                return Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1));
            }
            tracing::info!(%status, "etcd has ended; the gate waits until it may start again");
            pause = RETRY;
        }
    }

    /// Waits until etcd may start, and returns the start lock.
    async fn await_start(&self, mut pause: Duration) -> io::Result<(File, Option<Permit>)> {
        loop {
            let has_permit = async {
                while !self.files.permit().exists() {
                    sleep(POLL).await;
                }
            };
            // Without the lock, because the agent can't prove that etcd is stopped while that is held.
            let decided = tokio::select! {
                biased;
                () = has_permit => None,
                decided = async { sleep(pause).await; self.decide().await } => Some(decided?),
            };
            pause = RETRY;
            match decided {
                Some(Err(why)) => self.note(&why),
                Some(Ok(seen)) => {
                    let lock = lock(&self.start_lock).await?;
                    if self.read().await.is_ok_and(|now| now == seen) {
                        return Ok((lock, None));
                    }
                    pause = POLL;
                }
                None => {
                    let lock = lock(&self.start_lock).await?;
                    match self.take_permit().await? {
                        Ok(permit) => return Ok((lock, Some(permit))),
                        Err(why) => self.note(&why),
                    }
                }
            }
        }
    }

    /// Decides about a start that the agent did not ask for. The inner error is the reason for a refusal.
    async fn decide(&self) -> io::Result<Result<Seen, String>> {
        if self.has_copied && !self.files.tools().join("etcd").exists() {
            return Err(io::Error::other(
                "the state directory was emptied; the next container copies etcd's programs again",
            ));
        }
        let seen = match self.read().await {
            Ok(seen) => seen,
            Err(why) => return Ok(Err(why)),
        };
        // After a boot the kubelet may be quicker than the agent, which alone can ask the peers.
        let expected_by = seen.state.uid.as_ref().map(|_| self.began + answers::TIMEOUT);
        let agent_agrees = match answers::ask(&self.files, expected_by).await {
            Some(answer) => {
                let refusal = self.check_mount(answer.data_dir)?.or(answer.refusal);
                self.was_refused.set(refusal.is_some());
                if let Some(why) = refusal {
                    return Ok(Err(why));
                }
                true
            }
            None if self.was_refused.get() => {
                let why = "the agent refused this start, and does not answer now: start it";
                return Ok(Err(why.into()));
            }
            None => false,
        };
        let joins = self.etcd.setting("initial-cluster-state").is_some_and(|it| it == "existing");
        let ran_at_setup = self.files.ran_at_setup().exists();
        let starter = Starter::Pod { joins, ran_at_setup, agent_agrees };
        Ok(self.allows(starter, &seen).await.map(|()| seen))
    }

    async fn allows(&self, starter: Starter<'_>, seen: &Seen) -> Result<(), String> {
        let me = self.instance();
        let (hold, damage) = (self.disk.read_hold().await, self.disk.log_damage().await);
        let mut facts = StartFacts::new(starter, &me, &seen.data, &seen.state);
        facts.has_signed_off = seen.has_signed_off;
        (facts.held_for, facts.log_damage) = (hold.reason(), damage.as_deref());
        match start::decide(&facts).alone() {
            StartDecision::Start(_) => Ok(()),
            StartDecision::Pending(why)
            | StartDecision::Fenced(why)
            | StartDecision::Unknown(why) => Err(why),
        }
    }

    async fn take_permit(&self) -> io::Result<Result<Permit, String>> {
        let Some(bytes) = durable::read(&self.files.permit())? else {
            return Ok(Err("the agent withdrew its permit".into()));
        };
        durable::remove(&self.files.permit())?;
        let permit: Permit = serde_json::from_slice(&bytes)?;
        if let Some(why) = self.check_mount(permit.data_dir)? {
            self.was_refused.set(true);
            return Ok(Err(why));
        }
        let mut seen = match self.read().await {
            Ok(seen) => seen,
            Err(why) => return Ok(Err(why)),
        };
        // A container can't look up the volume's UUID, but this is the directory that the agent checked.
        seen.data.mounted = true;
        let start = permit.start.to_start();
        Ok(self.allows(Starter::Agent(&start), &seen).await.map(|()| permit))
    }

    /// An operator may have changed `REQUORUM_INSTANCE` since the container began.
    fn instance(&self) -> Instance {
        self.files.instance().map_or_else(|| self.instance.clone(), Instance)
    }

    async fn read(&self) -> Result<Seen, String> {
        let state = self.disk.memory().await;
        let state =
            state.map_err(|why| format!("this machine's stored state can't be read: {why}"))?;
        let has_signed_off = self.disk.read_sign_off().await.is_some();
        Ok(Seen { data: self.disk.stopped_data().await, state, has_signed_off })
    }

    /// Fails if the agent has another data directory, so that the next container mounts that one. If the last container
    /// has tried this in vain, returns the reason for a refusal.
    fn check_mount(&self, on_host: DirId) -> io::Result<Option<String>> {
        let mounted = DirId::of(&self.data_dir);
        if on_host == mounted {
            drop(fs::remove_file(self.files.remount())); // there is usually none
            return Ok(None);
        }
        let dir = self.data_dir.display();
        let both = serde_json::to_vec(&[on_host, mounted])?;
        if fs::read(self.files.remount()).is_ok_and(|last| last == both) {
            return Ok(Some(format!(
                "{dir} in the pod is not the agent's data directory: set hostPath, mountPath and --data-dir in \
                 etcd's manifest to the agent's ETCD_DATA_DIR, and move the data there"
            )));
        }
        fs::write(self.files.remount(), both)?;
        Err(io::Error::other(format!(
            "{dir} was replaced on the host; the next container mounts it again"
        )))
    }

    /// Runs etcd to its end. Also returns whether the container was told to end.
    async fn supervise(
        &self,
        lock: File,
        permit: Option<&Permit>,
        signals: &mut Signals,
    ) -> io::Result<(ExitStatus, bool)> {
        let spawned = self.etcd.for_start(permit).stdin(lock).spawn();
        let mut etcd =
            spawned.map_err(|why| io::Error::other(format!("{}: {why}", self.etcd.program)))?;
        let pid = etcd.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
        let mut is_ending = false;
        loop {
            tokio::select! {
                status = etcd.wait() => return Ok((status?, is_ending)),
                signal = signals.next() => {
                    is_ending |= SIGNALS[..2].contains(&signal);
                    // etcd was not waited for, so the pid is still its own
                    pid.map(|pid| kill_process(pid, signal)).transpose()?;
                }
            }
        }
    }

    /// Tells the pod's log and the agent why etcd does not run.
    fn note(&self, why: &str) {
        if fs::read_to_string(self.files.presence()).is_ok_and(|old| old == why) {
            return;
        }
        if !why.is_empty() {
            tracing::warn!("etcd must not start: {why}. Run `requorum status` on this node");
        }
        drop(fs::write(self.files.presence(), why)); // a full /run must not keep etcd down
    }
}

/// Locks a file. The agent holds it for a moment whenever it tests the lock.
async fn lock(path: &Path) -> io::Result<File> {
    let named = |why: io::Error| io::Error::other(format!("{}: {why}", path.display()));
    let file = File::options().read(true).append(true).create(true).open(path).map_err(named)?;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => sleep(POLL).await,
            Err(TryLockError::Error(why)) => return Err(named(why)),
        }
    }
}

/// The first process of a container gets only the signals that it handles.
struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    fn new() -> io::Result<Self> {
        let listen = |it: &Signal| Ok((*it, unix::signal(SignalKind::from_raw(it.as_raw()))?));
        SIGNALS.iter().map(listen).collect::<io::Result<_>>().map(Self)
    }

    async fn next(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            let mut all = self.0.iter_mut();
            let came =
                all.find_map(|(it, stream)| stream.poll_recv(context).is_ready().then_some(*it));
            came.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
