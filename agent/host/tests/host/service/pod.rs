//! Runs a member as a static pod, and tests what only that kind has. The tests start the gate as the kubelet would, but
//! without a container; the suite `kubeadm` has the real kubelet.

use super::{OPEN, QUARANTINED};
use crate::common::{
    self, Guard,
    dirs::{Supervised, member_host},
    etcd_dir, free_url, retry_etcdctl, wait_for, wait_until, write_script,
};
use agent_host::{
    pod::{answers, files::GateFiles, gate, installer::PodInstaller, static_pod::StaticPod},
    process::exec::ExecKind,
    service_kind::ServiceKind,
};
use agent_ports::{machine::Machine, service::Service, snapshots::Snapshots as _};
use protocol::{
    boot::StartDecision,
    cluster::{Instance, SeatId},
    observation::{AttemptId, Process},
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
    ops::Deref,
    process::{Command, Stdio},
    sync::Arc,
};

const CHECK: &str = "--experimental-initial-corrupt-check";

/// A member of one kind of service.
pub(super) struct Managed {
    /// First, so that it ends before its etcd is stopped.
    gate: Option<Guard>,
    pod: Option<StaticPod>,
    metrics: String,
    member: Supervised,
}

impl Deref for Managed {
    type Target = Supervised;

    fn deref(&self) -> &Supervised {
        &self.member
    }
}

impl Managed {
    /// One of each kind that runs without systemd. The gate does not start etcd by itself.
    pub(super) async fn each_kind() -> [Self; 2] {
        let exec =
            Self { gate: None, pod: None, metrics: String::new(), member: Supervised::new() };
        [exec, Self::with_record().await]
    }

    /// The adapter of an agent that has just started.
    pub(super) fn service(&self) -> Arc<dyn Service> {
        let kind = self.pod.as_ref().map_or(&ExecKind as &dyn ServiceKind, |pod| pod);
        kind.service(self.config.clone())
    }

    /// A pod with kubeadm's flags for the first node, and no gate.
    fn ungated() -> Self {
        let member = Supervised::new();
        let manifest = member.dirs.root.path().join("kubernetes/manifests/etcd.yaml");
        let pod = StaticPod { manifest, runtime_dir: member.dirs.state(), restarts_kubelet: false };
        let managed = Self { gate: None, pod: Some(pod), metrics: free_url(), member };
        managed.write_manifest();
        managed
    }

    /// A pod whose gate runs, on a machine that has recorded the member as an agent does before its first start.
    async fn with_record() -> Self {
        let mut managed = Self::ungated();
        let id = managed.founding(false).member.member_id;
        managed.dirs.disk().remember_ran(&member_host(1, id, "fs")).await.expect("recorded");
        managed.install();
        managed.start_container();
        managed.held_back();
        managed
    }

    fn pod(&self) -> &StaticPod {
        self.pod.as_ref().expect("a pod")
    }

    fn files(&self) -> GateFiles {
        self.pod().files(&self.dirs.state())
    }

    fn installer(&self) -> PodInstaller {
        PodInstaller::new(self.pod().clone(), &self.dirs.state()).expect("a manifest")
    }

    fn command(&self) -> Vec<String> {
        let (peer, client) = (&self.config.peer_url, self.client());
        let flags = format!(
            "--name=a --data-dir={} --initial-cluster=a={peer} --initial-advertise-peer-urls={peer} \
             --listen-peer-urls={peer} --listen-client-urls={client} --advertise-client-urls={client} \
             --listen-metrics-urls={} {CHECK}=true",
            self.dirs.data().display(),
            self.metrics
        );
        let etcd = etcd_dir().join("etcd").display().to_string();
        [etcd].into_iter().chain(flags.split(' ').map(ToOwned::to_owned)).collect()
    }

    fn write_manifest(&self) {
        let (data, file) = (self.dirs.data(), &self.pod().manifest);
        let container = json!({ "command": self.command(), "volumeMounts": [{ "name": "data", "mountPath": data }] });
        let volume = json!({ "name": "data", "hostPath": { "path": data } });
        let spec = json!({ "hostNetwork": true, "containers": [container], "volumes": [volume] });
        for dir in [&data, file.parent().expect("a directory")] {
            fs::create_dir_all(dir).expect("made");
        }
        fs::write(file, json!({ "metadata": { "name": "etcd" }, "spec": spec }).to_string())
            .expect("written");
    }

    /// The program `requorum-gate` belongs to another package, so this test program calls the same function.
    fn install(&self) {
        let (dir, own) = (self.dirs.root.path(), std::env::current_exe().expect("this binary"));
        let test = "--ignored --exact service::pod::the_gate_in_a_child_process";
        let line = format!(
            "[ \"$1\" = --check ] || REQUORUM_TEST_GATE=\"$*\" exec '{}' {test}",
            own.display()
        );
        write_script(&dir.join("requorum-gate"), &line);
        let installer = self.installer();
        // another thread's child may hold the script open for a moment
        wait_for("the gate is installed", || installer.install(None, dir, None).ok());
    }

    fn start_container(&mut self) {
        self.gate = None;
        let state = self.dirs.state();
        let mut gate = Command::new(state.join("gate/requorum-gate"));
        gate.args([&state, &state])
            .args(self.command())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        drop(fs::remove_file(state.join("gate.lock"))); // with the last gate's reason
        self.gate = Some(Guard(gate.spawn().expect("the gate starts")));
    }

    /// Waits for the gate's reason.
    fn held_back(&self) -> String {
        wait_for("the gate holds etcd back", || self.files().refusal())
    }

    /// The status code with which a probe of the kubelet is answered.
    fn probe(&self, path: &str) -> String {
        let address = self.metrics.trim_start_matches("http://");
        let mut gate = wait_for("the metrics port is open", || TcpStream::connect(address).ok());
        write!(gate, "GET {path} HTTP/1.1\r\nHost: etcd\r\n\r\n").expect("sent");
        let mut answer = String::new();
        gate.read_to_string(&mut answer).expect("an answer");
        answer.split(' ').nth(1).unwrap_or_default().to_owned()
    }

    /// The pid of the gate's child, and its command line.
    fn etcd(&self) -> (Pid, String) {
        let gate = self.gate.as_ref().expect("a gate").0.id();
        let threads = fs::read_dir(format!("/proc/{gate}/task")).expect("it runs").flatten();
        let children =
            threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
        let pid: i32 = children.collect::<String>().trim().parse().expect("one child");
        let words = fs::read_to_string(format!("/proc/{pid}/cmdline")).expect("it runs");
        (Pid::from_raw(pid).expect("a pid"), words)
    }

    async fn becomes(&self, state: Process) {
        let service = self.service();
        wait_until(&format!("etcd is {state:?}"), async || {
            (service.state().await == state).then_some(())
        })
        .await;
    }

    fn exit_code(&mut self) -> Option<i32> {
        self.gate.as_mut().expect("a gate").0.wait().expect("a child").code()
    }
}

#[tokio::test]
#[ignore = "run by the other tests"]
async fn the_gate_in_a_child_process() {
    let words = std::env::var("REQUORUM_TEST_GATE").expect("its arguments");
    let words = Vec::from_iter(words.split(' ').map(ToOwned::to_owned));
    let files = GateFiles { state_dir: (&words[0]).into(), runtime_dir: (&words[1]).into() };
    let code = gate::run(files, Instance("i-1".into()), &words[2..]).await.expect("no error");
    std::process::exit(code.into());
}

#[tokio::test]
async fn an_empty_directory_founds_no_cluster_and_stays_empty() {
    let mut member = Managed::ungated();
    member.install();
    member.start_container();
    assert!(member.held_back().contains("would found an empty cluster"));
    assert_eq!(member.service().state().await, Process::Stopped);
    let codes = ["/livez", "/readyz?requorum", "/readyz?verbose&requorum", "/readyz"]
        .map(|path| member.probe(path));
    assert_eq!(codes, ["200", "200", "200", "503"]);
    assert!(member.dirs.disk().data().await.writable);
    assert_eq!(fs::read_dir(member.dirs.data()).expect("a directory").count(), 0);
    let copied =
        common::run(Command::new(member.dirs.state().join("tools/etcdutl")).arg("version"));
    assert!(copied.contains("etcdutl version"), "{copied}");
}

#[tokio::test]
async fn without_an_agent_a_member_starts_unless_it_is_fenced() {
    let mut member = Managed::with_record().await;
    member.service().start(&member.founding(false)).await.expect("founded");
    retry_etcdctl(member.client(), &["put", "a", "b"]);
    member.dirs.disk().remember_opened(1).await.expect("recorded");
    let gate = member.gate.as_ref().map(|gate| Pid::from_child(&gate.0)).expect("a gate");
    kill_process(gate, Signal::TERM).expect("sent");
    assert!(matches!(member.exit_code(), Some(0 | 143)), "etcd got the signal");

    member.start_container();
    retry_etcdctl(member.client(), &["get", "a"]);
    kill_process(member.etcd().0, Signal::ABORT).expect("sent");
    assert_eq!(member.exit_code(), Some(2), "the exit code of a Go program that aborts");

    member.start_container();
    member.becomes(OPEN).await;
    member.dirs.disk().write_fence_marker(AttemptId { inc: 1, attempt: 1 }).await.expect("fenced");
    member.service().stop().await.expect("stopped");
    let refused =
        member.service().start(&member.with_data()).await.expect_err("even with a permit");
    assert!(refused.0.contains("fenced"), "{refused}");
    member.start_container();
    assert!(member.held_back().contains("fenced"));
    assert_eq!(member.service().state().await, Process::Stopped);
}

#[tokio::test]
async fn what_the_agent_knows_counts_although_it_starts_late_or_not_at_all() {
    let mut member = Managed::with_record().await;
    member.service().start(&member.founding(false)).await.expect("founded");
    retry_etcdctl(member.client(), &["put", "a", "b"]);
    member.service().stop().await.expect("stopped");
    member.gate = None;
    let disk = member.dirs.disk();
    disk.remember_opened(1).await.expect("recorded");
    disk.hold(Some("its data has diverged")).await.expect("recorded");
    member.start_container();
    assert!(member.held_back().contains("start-held"));

    member.gate = None;
    disk.hold(None).await.expect("removed");
    disk.remember_seat("uid", SeatId(0)).await.expect("recorded");
    member.start_container();
    assert_eq!(member.probe("/livez"), "200");
    let (files, data) = (member.files(), member.dirs.data());
    let agent = answers::serve(&files, &data, async || StartDecision::Pending("a peer".into()));
    tokio::select! {
        ended = agent => panic!("{ended:?}"),
        why = wait_until("the gate refuses", async || files.refusal()) => assert_eq!(why, "a peer"),
    }
    assert_eq!(member.service().state().await, Process::Stopped);
}

#[tokio::test]
async fn without_an_agent_unrecorded_data_starts_only_if_it_ran_at_setup() {
    let mut member = Managed::ungated();
    member.exec().start(&member.founding(false)).await.expect("founded");
    retry_etcdctl(member.client(), &["put", "a", "b"]);
    member.install();
    member.exec().stop().await.expect("stopped");
    member.start_container();
    retry_etcdctl(member.client(), &["get", "a"]);

    member.dirs.disk().write_fence_marker(AttemptId { inc: 1, attempt: 1 }).await.expect("fenced");
    member.service().stop().await.expect("stopped");
    member.gate = None;
    for dir in [member.dirs.state(), member.dirs.data().join(".requorum")] {
        fs::remove_dir_all(dir).expect("the fence marker is lost");
    }
    member.install();
    member.start_container();
    assert!(member.held_back().contains("start the agent"));
    assert_eq!(member.service().state().await, Process::Stopped);
}

#[tokio::test]
async fn the_corruption_check_is_skipped_only_in_quarantine_and_right_after_it() {
    let member = Managed::with_record().await;
    let service = member.service();
    for (start, state, checks) in [
        (member.founding(true), QUARANTINED, false),
        (member.with_data(), OPEN, false),
        (member.with_data(), OPEN, true),
    ] {
        service.start(&start).await.expect("started");
        member.becomes(state).await;
        assert!(member.etcd().1.contains(&format!("{CHECK}={checks}")), "{}", member.etcd().1);
        let socket = format!("unix://{}", member.config.socket.display());
        retry_etcdctl(if start.quarantined { &socket } else { member.client() }, &["get", "a"]);
        service.stop().await.expect("stopped");
    }
}

#[tokio::test]
async fn etcd_is_proven_stopped_only_if_the_next_container_has_the_gate() {
    let mut member = Managed::ungated();
    let (service, manifest) = (member.service(), member.pod().manifest.clone());
    let is_ungated = async |text: &str| {
        assert_eq!(service.state().await, Process::Unknown, "{text}");
        assert!(service.missing_gate().is_some_and(|why| why.contains(text)), "{text}");
        assert!(service.conflict().await.is_some(), "{text}");
    };
    is_ungated("requorum setup").await;
    fs::remove_file(&manifest).expect("removed");
    is_ungated("requorum setup").await;

    member.write_manifest();
    member.install();
    let file = fs::File::open(&manifest).expect("a manifest");
    file.set_modified(std::time::UNIX_EPOCH).expect("as if an old file was moved into place");
    assert_eq!(service.state().await, Process::Unknown, "the kubelet may still start the old pod");
    member.start_container();
    member.becomes(Process::Stopped).await;
    assert_eq!((service.missing_gate(), service.conflict().await), (None, None));
    let copy = manifest.with_extension("yaml.bak");
    fs::copy(&manifest, &copy).expect("copied");
    is_ungated("etcd.yaml.bak").await;

    fs::remove_file(&copy).expect("removed");
    fs::remove_file(&manifest).expect("removed");
    assert_eq!(service.state().await, Process::StoppedByOperator);
    member.write_manifest();
    is_ungated("requorum setup").await;
}

#[tokio::test]
async fn without_its_manifest_an_empty_data_dir_stays_empty() {
    let member = Managed::with_record().await;
    let (service, manifest) = (member.service(), &member.pod().manifest);
    let tools = member.dirs.tools().of_pod(manifest, &member.dirs.state());
    member.becomes(Process::Stopped).await;
    fs::remove_dir_all(member.dirs.data()).expect("as `kubeadm reset` does");
    assert!(tools.scratch().starts_with(member.dirs.data()));
    fs::remove_file(manifest).expect("removed");
    assert_eq!(service.state().await, Process::StoppedByOperator);
    assert!(tools.scratch().is_dir());
    assert_eq!(fs::read_dir(member.dirs.data()).expect("listed").count(), 0);
}

#[tokio::test]
async fn keys_may_change_beside_the_data_but_not_after_its_loss() {
    let member = Managed::with_record().await;
    let (service, pki) = (member.service(), member.dirs.root.path().join("kubernetes/pki"));
    let write = |name: &str, text: &str| fs::write(pki.join(name), text).expect("written");
    fs::create_dir_all(&pki).expect("made");
    service.start(&member.founding(false)).await.expect("founded");
    retry_etcdctl(member.client(), &["put", "a", "b"]);
    for text in ["first", "rotated"] {
        write("ca.crt", text);
        write("sa.pub", text);
        assert_eq!(service.state().await, Process::Running { quarantined: false });
    }
    service.stop().await.expect("stopped");
    fs::remove_dir_all(member.dirs.data().join("member")).expect("lost");
    for name in ["ca.crt", "sa.pub"] {
        assert_eq!(service.conflict().await, None);
        write(name, "of kubeadm init");
        assert!(service.conflict().await.is_some_and(|why| why.contains(name)));
        write(name, "rotated");
    }
}

#[tokio::test]
async fn the_wait_for_the_kubelet_does_not_depend_on_the_date() {
    let member = Managed::ungated();
    member.install();
    assert_eq!(member.service().state().await, Process::Unknown);
    let file = member.dirs.state().join("gate/manifest-seen.json");
    let record = fs::read_to_string(&file).expect("recorded");
    let boot = agent_host::process::member_process::boot_id().expect("an id");
    fs::write(&file, record.replace(&boot, "an earlier boot")).expect("written");
    let service = member.service();
    assert_eq!(service.state().await, Process::Stopped, "although the file is new by its date");
    member.write_manifest();
    member.install();
    assert_eq!(service.state().await, Process::Unknown);
}

#[tokio::test]
async fn the_etcd_of_the_old_container_is_not_taken_for_the_gates() {
    let member = Managed::with_record().await;
    let installer = member.installer();
    member.exec().start(&member.founding(false)).await.expect("founded");
    retry_etcdctl(member.client(), &["put", "a", "b"]);
    member.exec().stop().await.expect("stopped");
    let mut command = member.command();
    command.retain(|word| !word.starts_with("--listen-metrics-urls")); // the gate has that port
    let old = Command::new(&command[0]).args(&command[1..]).stderr(Stdio::null()).spawn();
    let old = Guard(old.expect("etcd starts"));
    retry_etcdctl(member.client(), &["get", "a"]);
    assert_eq!([true, false].map(|with_gate| installer.only_etcd(with_gate)), [None, None]);
    drop(old);
    member.becomes(Process::Stopped).await;
    member.service().start(&member.with_data()).await.expect("started");
    let pid = wait_for("the gate's etcd is the only one", || installer.only_etcd(true));
    assert_eq!(Pid::from_raw(pid), Some(member.etcd().0));
}

#[tokio::test]
async fn a_gate_on_another_directory_than_the_agent_exits_once_and_then_says_why() {
    let mut member = Managed::ungated();
    member.install();
    let files = member.files();
    let elsewhere = member.dirs.root.path().to_owned();
    let agent = answers::serve(&files, &elsewhere, async || StartDecision::Start(String::new()));
    let kubelet = async {
        member.start_container();
        let first = &mut member.gate.as_mut().expect("a gate").0;
        wait_until("the first gate exits", async || first.try_wait().expect("a child")).await;
        member.start_container();
        wait_until("the second gate stays", async || files.refusal()).await
    };
    tokio::select! {
        biased;
        ended = agent => panic!("{ended:?}"),
        why = kubelet => assert!(why.contains("hostPath"), "{why}"),
    }
}

#[test]
fn the_patch_of_the_last_release_moves_behind_those_of_the_user() {
    let member = Managed::ungated();
    let dir = member.installer().patches();
    fs::create_dir(&dir).expect("made");
    for name in ["etcd-requorum+json.json", "etcd0+json.yaml"] {
        fs::write(dir.join(name), "[]").expect("written");
    }
    let advice = || member.pod().advice(&Ok(Vec::new())).1;
    assert_eq!(advice().as_deref(), Some("requorum setup"));
    member.install();
    assert_eq!(advice(), None);
    assert_eq!(fs::read_dir(&dir).expect("a directory").count(), 2);
}

#[test]
fn removal_puts_the_manifest_back_as_it_was() {
    let member = Managed::ungated();
    let link = &member.pod().manifest;
    let file = member.dirs.root.path().join("etcd.yaml");
    fs::rename(link, &file).and_then(|()| std::os::unix::fs::symlink(&file, link)).expect("linked");
    let read = || (fs::read(&file).expect("read"), file.metadata().expect("read").permissions());
    let before = read();
    member.install();
    assert_ne!(read(), before);
    member.installer().remove_gate().expect("removed");
    assert_eq!(read(), before);
    assert!(link.is_symlink());
}

#[tokio::test]
async fn the_quota_of_a_pod_that_does_not_run_is_that_of_its_manifest() {
    let member = Managed::ungated();
    assert_eq!(member.service().configured_quota().await, None);
    let file = &member.pod().manifest;
    let text = fs::read_to_string(file).expect("a manifest");
    let text = text.replacen(r#""--"#, r#""--quota-backend-bytes=7","--"#, 1);
    fs::write(file, text).expect("written");
    assert_eq!(member.service().configured_quota().await, Some(7));
}
