//! Tests the adapters that start and stop the etcd process, with real etcd.

use crate::common;
mod flags_as_file;
mod pod;

use agent_host::process::exec::Exec;
use agent_ports::{machine::Machine, service::Service};
use common::{
    dirs::{Dirs, Supervised, exec_config, founding},
    etcd_dir, etcdctl_ok, free_url, retry_etcdctl, tool, write_script,
};
use pod::Managed;
use protocol::{
    cluster::MemberId,
    observation::{LogState, Process},
    turn::{ExpectedMember, StartEtcd},
};
use std::{
    fs,
    os::unix::process::{CommandExt, ExitStatusExt},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

const OPEN: Process = Process::Running { quarantined: false };
const QUARANTINED: Process = Process::Running { quarantined: true };

#[tokio::test]
async fn etcd_is_started_adopted_stopped_and_started_again() {
    for member in Managed::each_kind().await {
        let service = member.service();
        assert_eq!(service.state().await, Process::Stopped);
        assert!(service.start(&member.with_data()).await.is_err(), "no data");
        service.start(&member.founding(true)).await.expect("started");
        assert_eq!(service.state().await, QUARANTINED);
        assert!(service.start(&member.founding(true)).await.is_err(), "it runs already");
        let lock = fs::File::open(member.dirs.state().join("etcd.lock")).expect("the start lock");
        assert!(lock.try_lock().is_err(), "etcd holds the lock, which it inherited at its start");
        let socket = format!("unix://{}", member.config.socket.display());
        retry_etcdctl(&socket, &["get", "a"]);
        let address = member.client().strip_prefix("http://").expect("a plain URL");
        assert!(std::net::TcpStream::connect(address).is_err(), "clients can't reach it");
        etcdctl_ok(&socket, &["put", "a", "b"]);
        assert!(matches!(member.dirs.disk().data().await.log, LogState::Present { .. }));

        let adopter = member.service();
        assert_eq!(adopter.state().await, QUARANTINED);
        adopter.stop().await.expect("stopped by another");
        assert_eq!(service.state().await, Process::Stopped, "a zombie process does not count");
        assert!(member.dirs.disk().read_log().await.expect("a log").last_index > 2);

        let foreign = ExpectedMember { member_id: MemberId(7), cluster_id: None };
        let refused = adopter.start(&StartEtcd { member: foreign, ..member.with_data() }).await;
        assert!(refused.is_err(), "another member's data");
        assert_eq!(service.state().await, Process::Stopped);
        adopter.start(&member.with_data()).await.expect("started with its data");
        retry_etcdctl(member.client(), &["get", "a"]);
        assert_eq!(service.state().await, OPEN);
        assert_eq!(etcdctl_ok(member.client(), &["get", "a"]).trim(), "a\nb");
        service.stop().await.expect("stopped");
        service.stop().await.expect("stopped already");
        assert_eq!(service.state().await, Process::Stopped);
    }
}

#[tokio::test]
async fn an_etcd_that_somebody_else_started_is_managed_too() {
    for way in ["flag", "variable", "file"] {
        for member in Managed::each_kind().await {
            let (mut command, url) = (tool("etcd"), free_url());
            command.args(["--listen-peer-urls", &url, "--listen-client-urls", member.client()]);
            command.args(["--advertise-client-urls", &url]);
            command.args(["--initial-advertise-peer-urls", &url]);
            command.args(["--initial-cluster", &format!("default={url}")]);
            match way {
                "flag" => drop(command.arg("--data-dir").arg(member.dirs.data().join("../data"))),
                "variable" => {
                    command.env("ETCD_DATA_DIR", "data").current_dir(member.dirs.root.path());
                }
                _ => drop(command.env("ETCD_CONFIG_FILE", config_file(&member, &url))),
            }
            command.stdout(Stdio::null()).stderr(Stdio::null());
            let mut foreign = common::Guard(command.spawn().expect("etcd starts"));
            // right after its start the process may be reported as unknown, but never as stopped
            let begun = std::time::Instant::now();
            loop {
                let state = member.service().state().await;
                assert_ne!(state, Process::Stopped, "{way}");
                if state == OPEN {
                    break;
                }
                assert!(begun.elapsed().as_secs() < 60, "it stays unknown: {way}");
                tokio::task::yield_now().await; // no pause, in which a wrong state could be missed
            }
            member.service().stop().await.expect("stopped");
            assert_eq!(foreign.0.wait().expect("a child").signal(), Some(9));
            assert_eq!(member.service().state().await, Process::Stopped);
        }
    }
}

/// Puts a script in place of etcd that may change the flags it is called with.
fn use_script(member: &mut Supervised, line: &str) {
    let dir = member.dirs.root.path().join("bin");
    fs::create_dir(&dir).expect("a directory");
    let etcd = format!("exec \"{}/etcd\" \"$@\"", etcd_dir().display());
    write_script(&dir.join("etcd"), &line.replace("ETCD", &etcd));
    member.config.etcd_dir = dir;
}

/// A configuration file. With one, etcd ignores all other flags and all variables.
fn config_file(member: &Supervised, peer: &str) -> PathBuf {
    let (config, file) = (&member.config, member.dirs.root.path().join("etcd.yml"));
    let client = member.client();
    let text = format!(
        "name: a\ndata-dir: {}\nlisten-peer-urls: {peer}\ninitial-advertise-peer-urls: {peer}\n\
         listen-client-urls: {client}\nadvertise-client-urls: {client}\ninitial-cluster: a={peer}\n\
         initial-cluster-token: token\n",
        config.data_dir.display()
    );
    fs::write(&file, text).expect("a file");
    file
}

/// If clients could reach a member in quarantine, they would lose their writes when it is thrown away.
#[tokio::test]
async fn a_member_that_clients_could_reach_is_not_started_in_quarantine() {
    let flag = |member: &Supervised| format!("--listen-client-urls={}", member.client());
    let by_setting = |member: &mut Supervised| member.config.extra_args = vec![flag(member)];
    let by_script = |member: &mut Supervised| {
        let line = format!("ETCD {}", flag(member));
        use_script(member, &line);
    };
    let by_file = |member: &mut Supervised| {
        let file = config_file(member, &member.config.peer_url.clone());
        use_script(member, &format!("ETCD --config-file={}", file.display()));
    };
    for way in [&by_setting as &dyn Fn(&mut Supervised), &by_script, &by_file] {
        let mut member = Supervised::new();
        way(&mut member);
        let exec = member.exec();
        let started = exec.start(&member.founding(true)).await;
        assert_ne!(exec.state().await, QUARANTINED);
        let address = member.client().strip_prefix("http://").expect("a plain URL");
        assert!(std::net::TcpStream::connect(address).is_err(), "clients can't reach it");
        let refused = started.expect_err("clients could reach it").0;
        assert!(refused.contains("--listen-client-urls"), "{refused}");
        assert_eq!(exec.conflict().await, Some(refused), "the agent reports the conflict");
    }
}

/// An etcd with a configuration file gets a copy of it in which only the start's own settings differ.
#[tokio::test]
async fn a_configuration_file_applies_to_each_start() {
    let mut member = Supervised::new();
    let (peer, metrics) = (member.config.peer_url.clone(), free_url());
    let file = config_file(&member, &peer);
    let mut text = fs::read_to_string(&file).expect("written");
    text += &format!("listen-metrics-urls: {metrics}\nquota-backend-bytes: 6442450944\n");
    fs::write(&file, text + "force-new-cluster: yes\ndiscovery-srv: localhost\n").expect("written");
    member.config.etcd_file = Some(file);
    member.config.environment =
        vec![("ETCD_QUOTA_BACKEND_BYTES".to_owned(), "6442450944".to_owned())];
    let exec = member.exec();
    exec.start(&member.founding(true)).await.expect("started");
    assert_eq!(exec.state().await, QUARANTINED);
    let address = member.client().strip_prefix("http://").expect("a plain URL");
    assert!(std::net::TcpStream::connect(address).is_err(), "clients can't reach it");
    let socket = format!("unix://{}", exec.socket().display());
    retry_etcdctl(&socket, &["get", "a"]);
    etcdctl_ok(&socket, &["put", "a", "b"]);
    exec.stop().await.expect("stopped");
    exec.start(&member.with_data()).await.expect("started with its data");
    retry_etcdctl(member.client(), &["get", "a"]);
    assert_eq!(etcdctl_ok(member.client(), &["get", "a"]).trim(), "a\nb");
    assert_eq!(exec.state().await, OPEN);
    assert_eq!((exec.conflict().await, exec.quota().await), (None, Some(6 << 30)));
    let shown = common::http_get(&metrics, "/metrics");
    let quota =
        shown.lines().find_map(|line| line.strip_prefix("etcd_server_quota_backend_bytes "));
    assert_eq!(quota, Some("6.442450944e+09"), "what etcd goes by");
}

/// The installed etcd may be newer than the one that runs, and lack a flag.
#[tokio::test]
async fn a_flag_that_etcd_does_not_have_is_found_before_a_restart() {
    let mut member = Supervised::new();
    member.config.extra_args = vec!["--snapshot-count=5000".to_owned()];
    assert_eq!(member.exec().conflict().await, None);
    member.config.extra_args.push("--no-such-flag=1".to_owned());
    let found = member.exec().conflict().await.unwrap_or_default();
    assert!(found.contains("--no-such-flag") && found.contains("REQUORUM_ETCD_ARGS"), "{found}");
}

#[tokio::test]
async fn the_error_with_which_etcd_ended_is_quoted() {
    let mut member = Supervised::new();
    member.exec().start(&member.founding(false)).await.expect("founded");
    retry_etcdctl(member.client(), &["get", "a"]);
    member.exec().stop().await.expect("stopped");
    assert_eq!(member.exec().last_error().await, None, "it was killed");
    let address = member.client().strip_prefix("http://").expect("a plain URL");
    let _taken = std::net::TcpListener::bind(address).expect("etcd's port");
    for (flag, words) in [
        ("--snapshot-count=5000", "address already in use"),
        ("--no-such-flag=1", "not defined: -no-such-flag"),
        ("--heartbeat-interval=900", "should be at least as 5 times"),
    ] {
        member.config.extra_args = vec![flag.to_owned()];
        let exec = member.exec();
        exec.start(&member.with_data()).await.expect("its process begins");
        let ended = async {
            while exec.state().await != Process::Stopped {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), ended).await.expect("etcd ends");
        let error = exec.last_error().await.unwrap_or_default();
        assert!(error.contains(words), "{flag}: {error}");
    }
}

/// A setting that conflicts with a restore does not prevent other starts.
#[tokio::test]
async fn a_conflicting_setting_does_not_prevent_a_plain_start() {
    let mut member = Supervised::new();
    member.exec().start(&member.founding(false)).await.expect("founded");
    retry_etcdctl(member.client(), &["get", "a"]);
    member.exec().stop().await.expect("stopped");
    let other = free_url();
    member.config.extra_args = vec!["-listen-client-urls".to_owned(), other.clone()];
    member.exec().start(&member.with_data()).await.expect("started with its data");
    retry_etcdctl(&other, &["get", "a"]);
    assert_eq!(member.exec().state().await, OPEN);
    assert!(member.exec().conflict().await.is_some_and(|text| text.contains("REQUORUM_ETCD_ARGS")));
}

#[tokio::test]
async fn other_members_on_this_machine_are_left_alone() {
    for has_file in [false, true] {
        let (mut one, two) = (Supervised::new(), Supervised::new());
        one.config.etcd_file = has_file.then(|| config_file(&one, &one.config.peer_url.clone()));
        one.exec().start(&one.founding(false)).await.expect("started");
        retry_etcdctl(one.client(), &["get", "a"]);
        assert_eq!(two.exec().state().await, Process::Stopped);
        two.exec().stop().await.expect("nothing to stop");
        assert_eq!(one.exec().state().await, OPEN);
        two.exec().start(&two.founding(false)).await.expect("started beside the other");
        assert_eq!((one.exec().state().await, two.exec().state().await), (OPEN, OPEN));
    }
}

/// A process can begin or end between any two reads of /proc.
#[tokio::test]
async fn a_member_stays_stopped_while_others_start_and_end() {
    let member = Supervised::new();
    member.exec().start(&member.founding(false)).await.expect("started");
    member.exec().stop().await.expect("stopped");
    let others = std::thread::spawn(|| {
        for round in 0..30 {
            let other = Supervised::new();
            let mut command = tool("etcd");
            command.arg("--config-file").arg(config_file(&other, &other.config.peer_url));
            command.stdout(Stdio::null()).stderr(Stdio::null());
            let _etcd = common::Guard(command.spawn().expect("etcd starts"));
            if round % 3 > 0 {
                let database = other.dirs.data().join("member/snap/db");
                common::wait_for("its database is open", || database.exists().then_some(()));
            }
        }
    });
    let mut states = Vec::new();
    while !others.is_finished() {
        states.push(member.exec().state().await);
    }
    others.join().expect("all have started");
    states.dedup();
    assert_eq!(states, [Process::Stopped]);
}

/// The proxies have the member's variables, as from one environment file. The last has no variables and no data dir.
#[tokio::test]
async fn other_programs_called_etcd_are_not_the_member() {
    for way in ["gateway", "grpc-proxy", "defaults"] {
        for member in Managed::each_kind().await {
            let (url, peer) = (free_url(), free_url());
            let address = url.trim_start_matches("http://");
            let mut command = tool("etcd");
            if way == "defaults" {
                let cluster = format!("default={peer}");
                command.env_clear().current_dir(member.dirs.root.path());
                command.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
                command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
                command.args(["--initial-cluster", &cluster]);
            } else {
                command.args([
                    way,
                    "start",
                    "--listen-addr",
                    address,
                    "--endpoints",
                    member.client(),
                ]);
                command
                    .env("ETCD_DATA_DIR", member.dirs.data())
                    .current_dir(member.dirs.root.path());
            }
            command.stdout(Stdio::null()).stderr(Stdio::null());
            let mut other = common::Guard(command.spawn().expect("etcd starts"));
            common::wait_for("it listens", || std::net::TcpStream::connect(address).ok());
            let is_stopped =
                async || (member.service().state().await == Process::Stopped).then_some(());
            common::wait_until("the member counts as stopped", is_stopped).await;
            member.service().start(&member.founding(false)).await.expect("started beside it");
            member.service().stop().await.expect("stopped");
            assert_eq!(other.0.try_wait().expect("a child"), None, "{way}");
        }
    }
}

/// On a busy disk, a new process shows no settings for longer than a moment.
#[tokio::test]
async fn an_etcd_that_is_just_beginning_is_waited_for() {
    let member = Supervised::new();
    let program = member.dirs.root.path().join("etcd");
    assert!(Command::new("cp").arg("/bin/sleep").arg(&program).status().expect("cp").success());
    let mut command = Command::new(program);
    let _other =
        common::Guard(command.arg0("sleep").arg("0.3").env_clear().spawn().expect("it starts"));
    assert_eq!(member.exec().state().await, Process::Stopped);
}

#[tokio::test]
async fn a_state_that_is_not_proven_is_unknown() {
    for member in Managed::each_kind().await {
        let port = member.config.peer_url.rsplit(':').next().expect("a port");
        let listener =
            std::net::TcpListener::bind(format!("127.0.0.1:{port}")).expect("the peer port");
        assert_eq!(member.service().state().await, Process::Unknown, "the peer port is open");
        assert!(member.service().start(&member.founding(false)).await.is_err());
        drop(listener);
        let db = member.dirs.data().join("member/snap/db");
        fs::create_dir_all(db.parent().expect("a directory")).expect("a member");
        let file = fs::File::create(&db).expect("a database");
        file.lock().expect("a lock");
        assert_eq!(member.service().state().await, Process::Unknown, "the database is locked");
        drop(file);
        assert_eq!(member.service().state().await, Process::Stopped);
    }
}

#[tokio::test]
async fn a_socket_path_that_is_too_long_is_reported() {
    let mut member = Supervised::new();
    member.config.socket = member.dirs.root.path().join("s".repeat(100)).join("etcd.sock");
    let refused = member.exec().start(&member.founding(true)).await.expect_err("too long");
    assert!(refused.0.contains("shorter directory"), "{refused}");
}

#[tokio::test]
async fn a_new_agent_stops_the_etcd_that_a_killed_agent_started() {
    // The killed agent is this test in a process of its own. It starts etcd and aborts at once.
    if let Ok(text) = std::env::var("REQUORUM_TEST_AGENT") {
        let parts: Vec<&str> = text.split('|').collect();
        let config = exec_config(Path::new(parts[0]), parts[1].to_owned(), parts[2].to_owned());
        let start = founding(&config, false);
        Exec::new(config).start(&start).await.expect("started");
        std::process::abort();
    }
    for _ in 0..3 {
        let member = Supervised::new();
        let root = member.dirs.root.path();
        let text = format!("{}|{}|{}", root.display(), member.config.peer_url, member.client());
        let died = Command::new(std::env::current_exe().expect("this binary"))
            .args(["--exact", &common::this_test()])
            .env("REQUORUM_TEST_AGENT", text)
            .output()
            .expect("an agent");
        assert_eq!(died.status.signal(), Some(6), "{}", String::from_utf8_lossy(&died.stdout));
        let exec = member.exec();
        assert_ne!(exec.state().await, Process::Stopped, "it was started");
        exec.stop().await.expect("stopped");
        assert_eq!(exec.state().await, Process::Stopped);
        assert!(!is_in_arguments(&member.config.data_dir), "no process is left");
    }
}

/// Whether any process has this directory in its arguments.
fn is_in_arguments(dir: &Path) -> bool {
    let name = dir.to_str().expect("a plain path");
    fs::read_dir("/proc").expect("/proc").flatten().any(|entry| {
        let arguments = fs::read(entry.path().join("cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&arguments).contains(name)
    })
}

#[tokio::test]
async fn a_missing_program_is_a_conflict() {
    let dirs = Dirs::new();
    let mut config = dirs.exec_config();
    config.etcd_dir = dirs.root.path().into();
    let conflict = Exec::new(config).conflict().await;
    assert!(conflict.is_some_and(|text| text.contains("etcd does not exist")));
}
