//! Tests parts of the drill with real etcd: hosts, writer, checks and timeline.
//!
//! A shell script that only starts etcd takes the place of the agent. Needs etcd in `REQUORUM_ETCD_DIR`
//! (default `target/tools/etcd/bin`).

use crate::cluster::etcd_dir;
use serde_json::json;
use sim_drill::{
    client_url::ClientUrl,
    cluster::free_ips,
    host::{Host, Wipe},
    process::etcds_below,
    timeline::{Timeline, TimelineEntry},
    verdict::{self, Checks},
    writer::{Writer, key},
};
use sim_stores::trouble::{Trouble, until};
use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, TcpListener},
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixListener,
};

const TIMEOUT: Duration = Duration::from_secs(60);
/// etcd reads its `ETCD_` variables itself. The agent uses `setsid` too, so that etcd runs on without it.
const STAND_IN: &str = "#!/bin/sh\nsetsid \"$REQUORUM_ETCD_DIR/etcd\" &\nexec sleep 3600\n";

struct Machines {
    hosts: Vec<Host>,
    dir: tempfile::TempDir,
}

/// Loopback addresses for one test. They depend on the process id and the test's number.
fn network(test: u8) -> impl Fn(u8) -> Ipv4Addr {
    let [_, _, high, low] = std::process::id().to_be_bytes();
    move |last| Ipv4Addr::new(127, high % 20 + 221, low, test * 16 + last)
}

async fn machines(test: u8, n: u8) -> Machines {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let binary = dir.path().join("stand-in");
    fs::write(&binary, STAND_IN).expect("written");
    fs::set_permissions(&binary, fs::Permissions::from_mode(0o755)).expect("made executable");
    let ip = network(test);
    for last in 1..=n {
        for port in [2379, 2380] {
            TcpListener::bind((ip(last), port)).expect("a free loopback port");
        }
    }
    let initial: Vec<String> =
        (1..=n).map(|last| format!("etcd{last}=http://{}:2380", ip(last))).collect();
    let mut env = BTreeMap::new();
    env.insert("ETCD_INITIAL_CLUSTER".into(), initial.join(","));
    env.insert("REQUORUM_ETCD_DIR".into(), etcd_dir().display().to_string());
    let mut hosts = Vec::new();
    for last in 1..=n {
        let name = format!("etcd{last}");
        let home = dir.path().join(&name);
        let made = Host::new(name, &ip(last).to_string(), home, binary.clone(), env.clone());
        let mut host = made.expect("directories");
        host.start_agent().expect("it starts");
        hosts.push(host);
    }
    let machines = Machines { hosts, dir };
    for host in &machines.hosts {
        eventually(&format!("{} serves", host.name), async || {
            verdict::members(&host.client_url).await.ok()
        })
        .await;
    }
    machines
}

async fn eventually<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    until(what, TIMEOUT, async || Ok(look().await)).await.expect("it happens in time")
}

impl Machines {
    fn urls(&self) -> Vec<ClientUrl> {
        self.hosts.iter().map(|host| host.client_url.clone()).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_writes_are_found() {
    let machines = machines(0, 3).await;
    let mut writer = Writer::start(&machines.urls());
    eventually("writes are acknowledged", async || (writer.acknowledged() > 50).then_some(()))
        .await;
    writer.rest().await.expect("paused");
    let rested = writer.acknowledged();
    let content = verdict::read_all(&machines.urls()).await.expect("readable");
    assert_eq!(writer.acknowledged(), rested, "a paused writer writes nothing");
    let oracle = writer.so_far();
    let mut checks = Checks::default();
    verdict::always(&mut checks, &oracle, &content);
    assert_eq!(checks.failed(), 0, "{checks:?}");
    assert!(verdict::lost(&oracle, &content).is_empty());
    let hosts = machines.hosts.iter();
    let all: Vec<_> = hosts.map(|host| (host.name.clone(), host.client_url.clone())).collect();
    let hashes = verdict::hashes(&all).await.expect("all answer");
    verdict::same_content(&mut checks, &hashes);
    assert_eq!((checks.failed(), hashes.len()), (0, 3), "{checks:?}");

    let url = &machines.hosts[0].client_url;
    let mut client = verdict::connect_patiently(url).await.expect("a client");
    client.delete(key(oracle.acks[7].number), None).await.expect("deleted");
    let content = verdict::read_all(&machines.urls()).await.expect("readable");
    let lost: Vec<u64> = verdict::lost(&oracle, &content).iter().map(|ack| ack.number).collect();
    assert_eq!(lost, [oracle.acks[7].number]);

    writer.go_on();
    eventually("the writer goes on", async || (writer.acknowledged() > rested).then_some(())).await;
    assert!(writer.stop().await.acks.len() > rested);
}

#[tokio::test(flavor = "multi_thread")]
async fn writer_uses_the_members_that_answer() {
    let machines = machines(1, 3).await;
    let writer = Writer::start(&machines.urls());
    eventually("writes are acknowledged", async || (writer.acknowledged() > 20).then_some(()))
        .await;
    machines.hosts[0].pause_etcd().expect("paused");
    let before = writer.acknowledged();
    eventually("the others go on", async || (writer.acknowledged() > before + 20).then_some(()))
        .await;
    machines.hosts[1].kill_etcd().expect("killed");
    let oracle = writer.stop().await;
    assert!(
        !oracle.unknown.is_empty(),
        "writes that were sent to the paused member have no answer"
    );
    assert!(oracle.acks.iter().all(|ack| !oracle.unknown.contains(&ack.number)));
    assert!(
        verdict::read_all(&machines.urls()[2..]).await.is_err(),
        "without a quorum nothing can be read"
    );
}

/// The load gives up after a second. The checks must not, or a busy machine would fail a drill.
#[tokio::test(flavor = "multi_thread")]
async fn checks_outlast_a_stall_that_ends_a_write() {
    let machines = machines(3, 1).await;
    let (host, urls) = (&machines.hosts[0], machines.urls());
    let members = [(host.name.clone(), host.client_url.clone())];
    host.pause_etcd().expect("paused");
    let stall = async {
        let writer = Writer::start(&urls);
        let timed_out = async || (writer.so_far().unknown.len() > 8).then_some(());
        eventually("each of the four writers has given up twice", timed_out).await;
        writer.stop().await;
        host.resume_etcd().expect("resumed");
    };
    let checks = async {
        tokio::try_join!(
            verdict::read_all(&urls),
            verdict::hashes(&members),
            verdict::members(&host.client_url),
            verdict::own_view(&host.client_url),
        )
    };
    tokio::join!(checks, stall).0.expect("all are answered after the stall");
}

#[tokio::test(flavor = "multi_thread")]
async fn host_faults_work_and_leave_no_processes() {
    let mut machines = machines(2, 1).await;
    let home = machines.dir.path().join("etcd1");
    let host = &mut machines.hosts[0];
    fs::write(host.state_dir().join("marker"), "1").expect("written");
    let socket = std::os::unix::net::UnixListener::bind(host.socket()).expect("a socket");
    let etcd = host.etcd_pid().expect("it runs");
    assert_eq!(etcds_below(&home), [etcd]);

    host.wipe(Wipe::Data).expect("wiped");
    assert_eq!(host.etcd_pid(), None);
    assert_eq!(fs::read_dir(host.data_dir()).expect("it is there").count(), 0);
    assert!(host.state_dir().join("marker").exists(), "only the data was deleted");
    assert_eq!(host.agent_ended(), None, "the agent runs on");

    host.wipe(Wipe::DataAndState).expect("wiped");
    assert!(!host.state_dir().join("marker").exists());
    assert!(host.socket().exists(), "the running agent still has its socket");
    drop(socket);

    host.kill_agent();
    host.start_agent().expect("again");
    assert!(host.start_agent().is_err(), "not twice");
    eventually("etcd runs again", async || host.etcd_pid()).await;
    let url = host.client_url.clone();
    eventually("etcd serves again", async || verdict::members(&url).await.ok()).await;
    host.delete_data().expect("deleted under it");
    assert!(host.etcd_pid().is_some(), "it runs on");
    let instance = host.env()["REQUORUM_INSTANCE"].clone();
    host.vanish().expect("gone");
    assert!(host.etcd_pid().is_none() && !host.data_dir().exists());
    host.fresh_machine().expect("another");
    assert_ne!(host.env()["REQUORUM_INSTANCE"], instance);
    host.start_agent().expect("it starts");
    eventually("its etcd runs", async || host.etcd_pid()).await;
    drop(machines.hosts);
    assert!(etcds_below(&home).is_empty(), "a dropped host leaves no process");
}

/// An agent's tools go on writing while the agent is paused.
#[test]
fn disk_is_lost_while_files_are_created() {
    type Fault = fn(&mut Host) -> Result<(), Trouble>;
    let faults: [Fault; 3] = [|it| it.wipe(Wipe::Data), |it| it.delete_data(), Host::vanish];
    for fault in faults {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (home, unused) = (dir.path().to_owned(), PathBuf::new());
        let made = Host::new("etcd1".into(), "127.0.0.1", home, unused, BTreeMap::new());
        let mut host = made.expect("directories");
        let scratch = host.data_dir().join("scratch");
        fs::create_dir(&scratch).expect("created");
        let create = |n: u32| fs::File::create(scratch.join(n.to_string())).map(drop);
        (0..500).try_for_each(create).expect("created");
        std::thread::scope(|scope| {
            // Like a tool, it ends when its directory is gone.
            scope.spawn(|| (0..20_000).try_for_each(|n| create(n % 500)));
            fault(&mut host).expect("the disk is lost");
        });
        assert!(!scratch.exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_that_ends_by_itself_is_reported() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let home = dir.path().join("etcd1");
    let binary = PathBuf::from("/bin/false");
    let made = Host::new("etcd1".into(), "127.0.0.1", home, binary, BTreeMap::new());
    let mut host = made.expect("directories");
    host.start_agent().expect("it starts");
    let reported =
        eventually("the end of the agent is reported", async || host.agent_ended()).await;
    assert!(reported.contains("etcd1"), "{reported}");
    let output = host.run(&["status"]).await.expect("it can be run");
    assert!(!output.status.success());
    let asked = sim_drill::status::ask(&host.socket()).await;
    assert!(asked.is_err(), "no agent answers: {asked:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn figures_come_from_the_status_of_agents() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let socket = dir.path().join("agent.sock");
    let document = Arc::new(Mutex::new(json!({"phase": "idle", "inc": 1, "attempt": 0})));
    let serving =
        tokio::spawn(serve(UnixListener::bind(&socket).expect("bound"), document.clone()));
    let lines = Arc::new(Mutex::new(Vec::new()));
    let recorded = lines.clone();
    let record = Arc::new(move |entry| {
        if let TimelineEntry::Line(line) = entry {
            recorded.lock().expect("no panic").push(line);
        }
    });
    let timeline = Timeline::follow(vec![dir.path().join("nobody.sock"), socket], record);
    eventually("the phase `idle` is recorded", async || timeline.latest()).await;
    timeline.cut();
    let leader = json!({"name": "etcd2", "epoch": 4});
    for (inc, phase) in [(1, "fencing"), (2, "committed"), (2, "open"), (2, "idle")] {
        *document.lock().expect("no panic") = json!({
            "phase": phase, "inc": inc, "attempt": 1, "leader": leader, "source": {"revision": 77},
        });
        eventually("the phase is recorded", async || {
            (timeline.latest()?.phase() == phase).then_some(())
        })
        .await;
    }
    // This agent has not read the latest records yet. The timeline must not go back.
    *document.lock().expect("no panic") = json!({"phase": "fencing", "inc": 1, "attempt": 1});
    let figures = timeline.figures(|_| None);
    let order = [figures.detect, figures.elect, figures.fence, figures.restore];
    assert!(order.iter().all(Option::is_some) && order.is_sorted(), "{figures:?}");
    assert_eq!(figures.first_write, None);
    assert_eq!(timeline.source_revision(), Some(77));
    assert_eq!(timeline.leader().map(|leader| leader.epoch), Some(4));
    assert_eq!(lines.lock().expect("no panic").len(), 5, "{lines:?}");
    serving.abort();
}

async fn serve(listener: UnixListener, document: Arc<Mutex<serde_json::Value>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let mut stream = BufReader::new(stream);
        let mut line = String::new();
        stream.read_line(&mut line).await.expect("a request");
        assert_eq!(line, "{\"request\":\"status\"}\n");
        let answer = format!("{}\n", document.lock().expect("no panic"));
        stream.write_all(answer.as_bytes()).await.expect("answered");
    }
}

#[tokio::test]
async fn timeout_names_what_was_waited_for() {
    let waited: Result<(), Trouble> = until("pigs fly", Duration::ZERO, async || Ok(None)).await;
    assert_eq!(waited, Err(Trouble("timed out after 0 s waiting until pigs fly".into())));
}

#[test]
fn network_is_reserved_before_etcd_listens_in_it() {
    assert_ne!(free_ips(1).expect("a network"), free_ips(1).expect("a second network"));
}
