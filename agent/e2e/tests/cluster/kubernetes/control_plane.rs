//! A real API server and controller manager on the etcd of a test.

use protocol::cluster::host;
use sim_drill::cluster::Cluster;
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Stdio,
};
use tokio::process::{Child, Command};

pub(super) const ENCRYPTION: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers: [{aesgcm: {keys: [{name: first, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}}]
- resources: [serviceaccounts, deployments.apps]
  providers: [{aescbc: {keys: [{name: second, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}}]
- resources: ['*.example.com']
  providers: [{secretbox: {keys: [{name: third, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}}]
";
pub(super) const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget, shortNames: [wg]}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";
const WIDGET: &str = "---\n{apiVersion: example.com/v1, kind: Widget, metadata: {name: one}}";
/// The objects that must come back as they were.
pub(super) const OBJECTS: &str = "get -n shop deployment/web secret/token service/web widget/one \
    -o custom-columns=UID:.metadata.uid,DATA:.data,IP:.spec.clusterIP";

/// An API server and a controller manager, which end when this is dropped.
pub(super) struct ControlPlane<'a> {
    pub(super) cluster: &'a Cluster,
    programs: Vec<Child>,
}

fn program(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/tools/kubernetes/bin").join(name)
}

impl<'a> ControlPlane<'a> {
    pub(super) async fn start(cluster: &'a Cluster, prefix: &str) -> Self {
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
                 --service-account-signing-key-file sa.key --encryption-provider-config encryption --etcd-prefix {prefix}"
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
        self.programs.push(child.expect("it starts: run `make test-system SUITES=kubernetes`"));
    }

    /// Runs kubectl until it succeeds with such an output.
    pub(super) async fn eventually(&self, words: &str, holds: impl Fn(&str) -> bool) -> String {
        let mut last = String::new();
        let printed = self.cluster.until(words, async |_| {
            let output =
                self.command(program("kubectl"), words).output().await.expect("kubectl runs");
            last = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            (output.status.success() && holds(&last)).then(|| last.clone())
        });
        printed.await.unwrap_or_else(|_| panic!("kubectl {words}: {last}"))
    }

    pub(super) async fn helm(&self, words: &str) {
        let output = self.command(program("helm"), words).output().await.expect("helm runs");
        assert!(
            output.status.success(),
            "helm {words}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    pub(super) async fn has_pods(&self, count: usize) {
        self.eventually("get pods -n shop -o name", |pods| pods.lines().count() == count).await;
    }
}
