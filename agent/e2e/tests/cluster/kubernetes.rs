//! Deletes a namespace in a real Kubernetes control plane, and brings it back with `keys restore`.

use crate::cluster::{self, run};
use protocol::cluster::host;
use sim_drill::{cluster::Cluster, writer::connect};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Stdio,
};
use tokio::process::{Child, Command};

const ENCRYPTION: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers: [{aesgcm: {keys: [{name: first, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}}]
";
const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";
const WIDGET: &str = "---\n{apiVersion: example.com/v1, kind: Widget, metadata: {name: one}}";
/// The objects that must come back as they were.
const OBJECTS: &str = "get -n shop deployment/web secret/token service/web widget/one \
    -o custom-columns=UID:.metadata.uid,DATA:.data,IP:.spec.clusterIP";

/// An API server and a controller manager, which end when this is dropped.
struct ControlPlane<'a> {
    cluster: &'a Cluster,
    programs: Vec<Child>,
}

fn program(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/kubernetes/bin").join(name)
}

impl<'a> ControlPlane<'a> {
    async fn start(cluster: &'a Cluster) -> Self {
        let etcd = &cluster.hosts[0].client_url.url;
        let (ip, mut plane) = (host(etcd), Self { cluster, programs: Vec::new() });
        let config = format!(
            "---\n{{apiVersion: v1, kind: Config, current-context: it, users: [{{name: it, user: {{token: test}}}}],
            clusters: [{{name: it, cluster: {{server: 'https://{ip}:6443', insecure-skip-tls-verify: true}}}}],
            contexts: [{{name: it, context: {{cluster: it, user: it}}}}]}}"
        );
        for (name, text) in [
            ("config", config.as_str()),
            ("tokens", "test,admin,1,system:masters"),
            ("encryption", ENCRYPTION),
            ("definition", DEFINITION),
            ("widget", WIDGET),
        ] {
            fs::write(cluster.dir().join(name), text).expect("written");
        }
        let made = plane.command("/usr/bin/openssl".into(), "genrsa -out sa.key").output().await;
        assert!(made.expect("openssl runs").status.success());
        plane.spawn(
            "kube-apiserver",
            &format!(
                "--etcd-servers {etcd} --bind-address {ip} --advertise-address {ip} --cert-dir certificates \
                 --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/16 --token-auth-file tokens \
                 --service-account-issuer test --service-account-key-file sa.key \
                 --service-account-signing-key-file sa.key --encryption-provider-config encryption"
            ),
        );
        plane.eventually("get --raw /readyz", |_| true).await;
        plane.spawn(
            "kube-controller-manager",
            "--kubeconfig config --secure-port 0 --leader-elect=false --service-account-private-key-file sa.key \
             --flex-volume-plugin-dir volumes",
        );
        plane
    }

    fn command(&self, program: PathBuf, words: &str) -> Command {
        let mut command = Command::new(program);
        command.args(words.split_whitespace()).current_dir(self.cluster.dir()).kill_on_drop(true);
        command.env_clear().env("HOME", self.cluster.dir()).env("KUBECONFIG", "config");
        command
    }

    fn spawn(&mut self, name: &str, words: &str) {
        let log = File::create(self.cluster.dir().join(format!("{name}.log"))).expect("a log");
        let child = self.command(program(name), words).stdout(Stdio::null()).stderr(log).spawn();
        self.programs.push(child.expect("it starts: run `make test-kubernetes`"));
    }

    /// Runs kubectl until it succeeds with such an output.
    async fn eventually(&self, words: &str, holds: impl Fn(&str) -> bool) -> String {
        let mut last = String::new();
        let printed = self.cluster.until(words, async |_| {
            let output =
                self.command(program("kubectl"), words).output().await.expect("kubectl runs");
            last = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            (output.status.success() && holds(&last)).then(|| last.clone())
        });
        printed.await.unwrap_or_else(|_| panic!("kubectl {words}: {last}"))
    }

    async fn has_pods(&self, count: usize) {
        self.eventually("get pods -n shop -o name", |pods| pods.lines().count() == count).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes: make test-kubernetes"]
async fn a_deleted_namespace_comes_back() {
    let cluster = cluster::cluster().await;
    let (plane, host) = (ControlPlane::start(&cluster).await, &cluster.hosts[0]);
    for words in [
        "create -f definition",
        "create namespace shop",
        "create -n shop deployment web --image web --replicas 2",
        "create -n shop secret generic token --from-literal word=secret",
        "create -n shop service clusterip web --tcp 80",
        "create -n shop service nodeport door --tcp 80 --node-port 30080",
        "create -n shop -f widget",
    ] {
        plane.eventually(words, |_| true).await;
    }
    plane.has_pods(2).await;
    let before = plane.eventually(OBJECTS, |_| true).await;
    let mut etcd = connect(&host.client_url).await.expect("etcd answers");
    let revision = etcd.status().await.expect("a status").header().expect("a header").revision();

    plane.eventually("delete namespace shop --wait=false", |_| true).await;
    plane.eventually("get namespaces -o name", |names| !names.contains("shop")).await;
    plane.eventually("create service nodeport other --tcp 80 --node-port 30080", |_| true).await;
    let last = etcd.get("/registry/namespaces/shop", None).await.expect("read");
    let last = last.header().expect("a header").revision();
    assert_eq!(run(host, &["save"]).await.0, 0);
    etcd.compact(last, None).await.expect("compacted");

    let (_, log) = run(host, &["keys", "log", "--prefix", "/registry/namespaces/shop"]).await;
    let began = log.lines().rev().find(|line| line.contains("wrote ")).expect("its deletion began");
    let began = began.split_whitespace().next().expect("a revision");
    let restore = async |selection: [&str; 2], revision: &str| {
        let words = ["keys", "restore", "--revision", revision, "--because", "oops", "--yes"];
        run(host, &[&words[..], &selection].concat()).await
    };
    let (revision, shop) = (revision.to_string(), ["--namespace", "shop"]);
    let (code, said) = restore(shop, began).await;
    assert!(code == 12 && said.contains("already being deleted"), "{said}");
    let (code, said) = restore(["--prefix", "/registry/secrets/shop/"], &revision).await;
    assert!(code == 12 && said.contains("does not exist"), "{said}");
    let (code, said) = restore(shop, &revision).await;
    assert!(code == 0 && said.contains("encrypted with aesgcm:v1:first"), "{said}");
    assert!(
        said.contains("shop/door is not written") && said.contains("node port 30080"),
        "{said}"
    );

    plane.eventually(OBJECTS, |now| now == before).await;
    plane.has_pods(2).await;
    plane.eventually("scale -n shop deployment web --replicas 3", |_| true).await;
    plane.has_pods(3).await;
    plane.eventually("get replicasets -n shop -o name", |sets| sets.lines().count() == 1).await;
}
