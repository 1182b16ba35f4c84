//! Runs real etcd members for tests, on free ports of 127.0.0.1, and waits for what they do. A member is killed
//! when it is dropped, also if its test fails.
//!
//! The binaries are those in `REQUORUM_ETCD_DIR`, or those that `.ci/tools` installed in
//! `target/tools/etcd/bin`. [`dirs`] has members that the agent itself starts, and [`logs`] builds etcd's logs.
#![allow(dead_code, unreachable_pub, reason = "each test binary uses its own part")]

pub mod dirs;
pub mod logs;

use agent_host::etcd::client::EtcdClient;
use agent_ports::etcd::{Etcd as _, MemberEndpoint};
use protocol::{
    cluster::{MemberId, Seat},
    observation::{EtcdStatus, ProbeResult},
};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    net::TcpStream,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};
use tokio::net::TcpSocket;

/// Far longer than any step takes, so that only a hang reaches it.
const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// Waits until `look` returns a value. `what` names it in the error.
pub fn wait_for<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(begun.elapsed() < PATIENCE, "still waiting: {what}");
        std::thread::sleep(POLL);
    }
}

/// As [`wait_for`], for calls of the agent's adapters.
pub async fn wait_until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(begun.elapsed() < PATIENCE, "still waiting: {what}");
        tokio::time::sleep(POLL).await;
    }
}

/// Waits until the agent's client gets a linearizable read from the member.
pub async fn serves(client: &EtcdClient, endpoint: &MemberEndpoint) -> EtcdStatus {
    wait_until("the member serves reads", async || match client.probe(endpoint).await {
        ProbeResult::Status(status) if status.linearizable => Some(status),
        ProbeResult::Status(_) | ProbeResult::Refused { .. } | ProbeResult::NoAnswer => None,
    })
    .await
}

/// The directory of etcd, etcdctl and etcdutl.
pub fn etcd_dir() -> PathBuf {
    let dir = std::env::var_os("REQUORUM_ETCD_DIR").map_or_else(
        || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/etcd/bin"),
        PathBuf::from,
    );
    assert!(
        dir.join("etcd").exists(),
        "no etcd in {}: run .ci/tools, or set REQUORUM_ETCD_DIR",
        dir.display()
    );
    dir.canonicalize().expect("a directory that exists has a canonical path")
}

/// The directory of this version's etcd.
pub fn built(version: &str) -> PathBuf {
    let tools = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools");
    let found = tools.join(format!("etcd-{version}/bin")).canonicalize();
    found.unwrap_or_else(|_| panic!("etcd {version} is missing: run .ci/tools-etcd {version}"))
}

/// One of etcd's programs.
pub fn tool(name: &str) -> Command {
    Command::new(etcd_dir().join(name))
}

/// Runs a command, which must succeed, and returns its standard output.
pub fn run(command: &mut Command) -> String {
    let out = command.output().expect("the program can be run");
    assert!(out.status.success(), "{command:?}: {}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8_lossy(&out.stdout).into_owned()
}

fn etcdctl_command(endpoint: &str, arguments: &[&str]) -> Command {
    let mut command = tool("etcdctl");
    command.args(["--endpoints", endpoint, "--dial-timeout", "1s", "--command-timeout", "20s"]);
    command.args(arguments);
    command
}

/// Runs etcdctl.
pub fn etcdctl(endpoint: &str, arguments: &[&str]) -> Output {
    etcdctl_command(endpoint, arguments).output().expect("etcdctl runs")
}

/// Runs etcdctl, which must succeed, and returns its standard output.
pub fn etcdctl_ok(endpoint: &str, arguments: &[&str]) -> String {
    run(&mut etcdctl_command(endpoint, arguments))
}

/// Repeats an etcdctl command until it succeeds, for example until there is a leader.
pub fn retry_etcdctl(endpoint: &str, arguments: &[&str]) {
    wait_for(&format!("{arguments:?} at {endpoint}"), || {
        etcdctl(endpoint, arguments).status.success().then_some(())
    });
}

/// A number at this path of a JSON document; 0 if there is none.
pub fn number(document: &serde_json::Value, path: &[&str]) -> u64 {
    let found = path.iter().try_fold(document, |at, key| at.get(key));
    found.and_then(serde_json::Value::as_u64).unwrap_or(0)
}

/// What the server at this URL answers to a GET.
pub fn http_get(url: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(url.trim_start_matches("http://")).expect("it listens");
    write!(stream, "GET {path} HTTP/1.0\r\n\r\n").expect("sent");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("answered");
    text
}

/// A port that nobody listens on, and that no other test of this process gets. It lies below the range from
/// which Linux takes the ports of outgoing connections, because one of those could take it before etcd starts.
pub fn free_port() -> u16 {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let first = std::process::id() % 43 * 512; // other processes begin elsewhere
    let next = || 10_000 + (first + TAKEN.fetch_add(1, Ordering::Relaxed)) % 22_000;
    let mut ports = std::iter::repeat_with(next).take(22_000).flat_map(u16::try_from);
    // A socket that listened here could stay open for a moment, in a child that another thread is starting.
    let is_free = |port: &u16| {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket
            .set_reuseaddr(true)
            .and_then(|()| socket.bind(([127, 0, 0, 1], *port).into()))
            .is_ok()
    };
    ports.find(is_free).expect("a free port on loopback")
}

/// A URL with such a port.
pub fn free_url() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

/// Writes an executable shell script, for example in place of one of etcd's programs.
pub fn write_script(path: &Path, text: &str) {
    fs::write(path, format!("#!/bin/sh\n{text}\n")).expect("a script");
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).expect("executable");
}

/// A child process that is killed when this value is dropped.
pub struct Guard(pub Child);

impl Drop for Guard {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

/// One etcd member.
pub struct Member {
    pub name: String,
    pub dir: PathBuf,
    pub client: String,
    pub peer: String,
    /// The value of `--initial-cluster`.
    pub initial_cluster: String,
    /// More flags. If one is set twice, the last one counts.
    pub flags: Vec<String>,
    /// The directory of its etcd and etcdutl.
    pub etcd_dir: PathBuf,
    process: Option<EtcdProcess>,
}

/// A running etcd and its log file.
struct EtcdProcess {
    child: Guard,
    log: PathBuf,
}

/// A test that fails shows why an etcd has ended by itself.
impl Drop for EtcdProcess {
    fn drop(&mut self) {
        if std::thread::panicking() && matches!(self.child.0.try_wait(), Ok(Some(_))) {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let end = &log[log.floor_char_boundary(log.len().saturating_sub(4000))..];
            eprintln!("etcd has ended: {end}");
        }
    }
}

impl Member {
    /// A member that was never started, with its data in `root`/`name`.
    pub fn new(root: &Path, name: &str) -> Self {
        Self::at(root.join(name), name, free_url(), free_url())
    }

    /// The member of a plan's seat, with its data in `dir`.
    pub fn of_seat(dir: PathBuf, seat: &Seat) -> Self {
        Self::at(dir, &seat.name, seat.client_url.clone(), seat.peer_url.clone())
    }

    /// A member with a copy of another member's data.
    pub fn on_copy(root: &Path, name: &str, member_dir: &Path) -> Self {
        let member = Self::new(root, name);
        fs::create_dir_all(&member.dir).expect("a new directory");
        copy(member_dir, &member.member_dir());
        member
    }

    fn at(dir: PathBuf, name: &str, client: String, peer: String) -> Self {
        let (name, initial_cluster) = (name.to_owned(), format!("{name}={peer}"));
        let (flags, etcd_dir) = (Vec::new(), etcd_dir());
        Self { name, dir, client, peer, initial_cluster, flags, etcd_dir, process: None }
    }

    /// Starts etcd. If it runs already, it is killed before.
    pub fn start(&mut self) {
        self.kill();
        let log = File::options().create(true).append(true).open(self.log()).expect("a log file");
        let mut command = Command::new(self.etcd_dir.join("etcd"));
        command
            .args(["--name", &self.name, "--data-dir"])
            .arg(&self.dir)
            .args(["--listen-client-urls", &self.client, "--advertise-client-urls", &self.client])
            .args(["--listen-peer-urls", &self.peer, "--initial-advertise-peer-urls", &self.peer])
            .args(["--initial-cluster", &self.initial_cluster])
            .args(&self.flags)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle of the log"))
            .stderr(log);
        let child = Guard(command.spawn().expect("etcd starts"));
        self.process = Some(EtcdProcess { child, log: self.log() });
    }

    /// Ends the member with SIGKILL.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends SIGSTOP and waits until the process has stopped, because a signal takes effect only later.
    pub fn pause(&self) {
        let pid = Pid::from_child(&self.process.as_ref().expect("it was started").child.0);
        kill_process(pid, Signal::STOP).expect("a child process");
        let stopped = WaitIdOptions::STOPPED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(pid), stopped).expect("a child process");
    }

    fn has_ended(&mut self) -> bool {
        let process = self.process.as_mut();
        process.is_none_or(|process| process.child.0.try_wait().expect("a child process").is_some())
    }

    fn log(&self) -> PathBuf {
        self.dir.with_extension("log")
    }

    pub fn member_dir(&self) -> PathBuf {
        self.dir.join("member")
    }

    /// Where the agent's client reaches it.
    pub fn endpoint(&self) -> MemberEndpoint {
        MemberEndpoint::Client(self.client.clone())
    }

    /// `etcdctl endpoint status` as JSON: the object below `Status`.
    pub fn status(&self) -> Option<serde_json::Value> {
        let out = etcdctl(&self.client, &["endpoint", "status", "-w", "json"]);
        let all: serde_json::Value = serde_json::from_slice(&out.stdout).ok()?;
        all.get(0)?.get("Status").cloned()
    }

    /// etcd's id of the member.
    pub fn id(&self) -> u64 {
        number(&self.status().expect("a status"), &["header", "member_id"])
    }

    /// Waits until the member answers a linearizable read.
    pub fn ready(&self) {
        retry_etcdctl(&self.client, &["get", "any"]);
    }

    /// Writes a key. Repeats it if an election interferes.
    pub fn put(&self, key: &str, value: &str) {
        wait_for("a write", || {
            // not as an argument, because those have at most 128 KiB
            let mut command = etcdctl_command(&self.client, &["put", key]);
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
            let mut put = command.spawn().expect("etcdctl runs");
            let mut input = put.stdin.take().expect("its standard input");
            input.write_all(value.as_bytes()).expect("etcdctl reads the value");
            drop(input);
            put.wait().expect("a child process").success().then_some(())
        });
    }

    pub fn get(&self, key: &str) -> String {
        let value = etcdctl_ok(&self.client, &["get", key, "--print-value-only"]);
        value.trim_end().to_owned()
    }

    /// Enables authentication. The user `root` has the password `secret`.
    pub fn enable_authentication(&self) {
        etcdctl_ok(&self.client, &["user", "add", "root:secret"]);
        etcdctl_ok(&self.client, &["user", "grant-role", "root", "root"]);
        etcdctl_ok(&self.client, &["auth", "enable"]);
    }

    /// Saves a snapshot of the member.
    pub fn save(&self, file: &Path) {
        run(etcdctl_command(&self.client, &["snapshot", "save"]).arg(file));
    }

    /// Makes the data of a member that has none from a snapshot, as an operator does it by hand.
    pub fn restore(&self, snapshot: &Path, flags: &[&str]) {
        let mut command = Command::new(self.etcd_dir.join("etcdutl"));
        command.args(["snapshot", "restore"]).arg(snapshot);
        command.args(["--name", &self.name, "--initial-cluster", &self.initial_cluster]);
        command.args(["--initial-advertise-peer-urls", &self.peer, "--data-dir"]).arg(&self.dir);
        run(command.args(flags));
    }
}

/// A cluster. Its directory and processes are removed with it.
pub struct Cluster {
    pub members: Vec<Member>,
    pub token: String,
    pub root: tempfile::TempDir,
}

impl Cluster {
    /// Starts `size` members, `m0` and so on, with these additional flags, and waits until all are ready.
    pub fn start(size: usize, flags: &[&str]) -> Self {
        let cluster = Self::begin(size, "http", flags);
        cluster.members.iter().for_each(Member::ready);
        cluster
    }

    /// Starts the members without waiting. `scheme` is that of their client URLs.
    pub fn begin(size: usize, scheme: &str, flags: &[&str]) -> Self {
        Self::begin_with(&vec![etcd_dir(); size], scheme, flags)
    }

    /// As [`Self::begin`], with one member for each of these directories of etcd.
    pub fn begin_with(etcd_dirs: &[PathBuf], scheme: &str, flags: &[&str]) -> Self {
        let root = tempfile::tempdir().expect("a scratch directory");
        let member = |(at, etcd_dir): (usize, &PathBuf)| Member {
            etcd_dir: etcd_dir.clone(),
            ..Member::new(root.path(), &format!("m{at}"))
        };
        let mut members: Vec<Member> = etcd_dirs.iter().enumerate().map(member).collect();
        let token = format!("token-{}", free_port());
        let all = initial_cluster(&members);
        for member in &mut members {
            member.client = member.client.replacen("http", scheme, 1);
            member.initial_cluster = all.clone();
            // At the default cost, checking a password can outlast a client's timeout on a busy machine.
            let common = ["--initial-cluster-token", &token, "--bcrypt-cost=4"];
            let flags = common.into_iter().chain(flags.iter().copied());
            member.flags = flags.map(str::to_owned).collect();
            member.start();
        }
        Self { members, token, root }
    }

    /// Adds a learner and starts it. Returns its index in `members`.
    pub fn add_learner(&mut self) -> usize {
        let mut member = Member::new(self.root.path(), &format!("m{}", self.members.len()));
        let url = format!("--peer-urls={}", member.peer);
        // etcd refuses this until all voters have been connected for 5 s
        retry_etcdctl(&self.members[0].client, &["member", "add", &member.name, "--learner", &url]);
        member.initial_cluster =
            format!("{},{}", initial_cluster(&self.members), member.initial_cluster);
        member.flags = vec!["--initial-cluster-state=existing".to_owned()];
        member.start();
        wait_for("the learner to answer", || member.status());
        self.members.push(member);
        self.members.len() - 1
    }

    /// Kills a member, and lets the agent's client add a learner in its place, which starts without data.
    /// Returns the learner's id.
    pub async fn replace(
        &mut self,
        at: usize,
        id: MemberId,
        client: &EtcdClient,
        endpoint: &MemberEndpoint,
    ) -> MemberId {
        self.members[at].kill();
        let peer = self.members[at].peer.clone();
        let learner = wait_until("a learner is added in its place", async || {
            client.remove(endpoint, id).await.ok()?;
            client.add_learner(endpoint, &peer).await.ok()
        })
        .await;
        self.rejoin(at);
        learner
    }

    /// Starts a member without its data, as the learner that was added in its place.
    pub fn rejoin(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.kill();
        fs::remove_dir_all(&member.dir).expect("its data");
        member.flags.push("--initial-cluster-state=existing".to_owned());
        member.start();
    }

    /// Replaces all members by a new cluster. Each is restored from its snapshot.
    pub fn restore(&mut self, snapshots: &[&Path]) {
        self.kill_all();
        for (member, snapshot) in self.members.iter().zip(snapshots) {
            fs::remove_dir_all(&member.dir).expect("its data");
            member.restore(snapshot, &["--initial-cluster-token", "restored"]);
        }
        self.members.iter_mut().for_each(Member::start);
    }

    /// Waits until all members report the same index twice in a row, so that nothing is being written any
    /// more.
    pub fn settle(&self) -> u64 {
        let mut before = 0;
        wait_for("the cluster to settle", || {
            std::thread::sleep(Duration::from_millis(300));
            let indexes: Vec<u64> = self
                .members
                .iter()
                .map(|member| member.status().map_or(0, |status| number(&status, &["raftIndex"])))
                .collect();
            let same = indexes[0] > 0 && indexes.iter().all(|index| *index == indexes[0]);
            let still = same && indexes[0] == before;
            before = indexes[0];
            still.then_some(before)
        })
    }

    pub fn kill_all(&mut self) {
        self.members.iter_mut().for_each(Member::kill);
    }
}

/// The value of `--initial-cluster` for these members.
pub fn initial_cluster(members: &[Member]) -> String {
    let pairs: Vec<String> =
        members.iter().map(|member| format!("{}={}", member.name, member.peer)).collect();
    pairs.join(",")
}

/// Copies a directory and keeps its files sparse.
pub fn copy(from: &Path, to: &Path) {
    run(Command::new("cp").args(["-a", "--sparse=always"]).arg(from).arg(to));
}

/// What etcd reads from a log when it starts on a copy of it: commit index, last index and last term.
pub fn read_by_etcd(member_dir: &Path) -> (u64, u64, u64) {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut member = Member::on_copy(scratch.path(), "copy", member_dir);
    member.start();
    wait_for("etcd to log what it read", || {
        let ended = member.has_ended(); // asked first: what it has logged by then is complete
        let text = fs::read_to_string(member.log()).expect("etcd's log");
        let found = text.lines().find_map(new_raft);
        assert!(found.is_some() || !ended, "etcd refused the copy: {text}");
        found
    })
}

/// Parses `newRaft 8e9e05c52164694d [peers: [], term: 2, commit: 4, applied: 0, lastindex: 4, lastterm: 2]`.
fn new_raft(line: &str) -> Option<(u64, u64, u64)> {
    let fields = line.split_once("newRaft ")?.1;
    let number = |name: &str| -> Option<u64> {
        let rest = fields.split_once(name)?.1;
        rest.split(|digit: char| !digit.is_ascii_digit()).next()?.parse().ok()
    };
    Some((number(" commit: ")?, number("lastindex: ")?, number("lastterm: ")?))
}

/// A mounted file system. It is unmounted when this value is dropped: before that, nobody can remove the
/// directory.
pub struct Mount(pub PathBuf);

impl Mount {
    /// Runs `mount` with these options.
    pub fn new(options: &[&str], at: &Path) -> Self {
        run(Command::new("mount").args(options).arg(at));
        Self(at.to_owned())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        _ = Command::new("umount").arg(&self.0).status();
    }
}

/// Set in a process with mounts of its own.
const OWN_MOUNTS: &str = "REQUORUM_TEST_OWN_MOUNTS";

/// Runs the calling test again in a process with mounts of its own. Returns `true` in that process.
pub fn has_own_mounts() -> bool {
    if std::env::var_os(OWN_MOUNTS).is_some() {
        return true;
    }
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private"]);
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    command.arg("--").arg(std::env::current_exe().expect("this binary"));
    command.env(OWN_MOUNTS, "1");
    passes_in_own_process(command);
    false
}

/// Runs the calling test again by a command that starts this binary.
pub fn passes_in_own_process(mut command: Command) {
    command.args(["--exact", &this_test(), "--include-ignored"]);
    let done = command.output().unwrap_or_else(|why| panic!("{command:?}: {why}"));
    let output = String::from_utf8_lossy(&done.stdout) + String::from_utf8_lossy(&done.stderr);
    // A name that matches no test succeeds too.
    assert!(done.status.success() && output.contains(" 1 passed"), "{output}");
}

/// The full name of the calling test, which is the name of its thread.
pub fn this_test() -> String {
    std::thread::current().name().expect("a test's thread has a name").to_owned()
}
