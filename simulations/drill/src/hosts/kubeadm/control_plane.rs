//! The steps of the drills with kubeadm: building a control plane, setting up Requorum as the guide says, and checking
//! Kubernetes. Hosts are named, because some come and go.

use super::guides::SET_UP;
use crate::hosts::{kubeadm_host::TOOLS, node::OWN, test_cluster::HostCluster};
use sim_stores::{
    stores::{BUCKET, PREFIX},
    trouble::{Trouble, until},
};
use std::time::{Duration, Instant};

/// The kubelet's longest back-off, and a minute.
const PATIENCE: Duration = Duration::from_secs(360);
/// The longest time from etcd's first write to the API's.
const API_WITHIN: Duration = Duration::from_secs(20);
/// The cluster's own certificates. kubeadm issues all others on each node.
const AUTHORITIES: [&str; 8] = [
    "ca.crt",
    "ca.key",
    "sa.pub",
    "sa.key",
    "front-proxy-ca.crt",
    "front-proxy-ca.key",
    "etcd/ca.crt",
    "etcd/ca.key",
];
pub(super) const TOKEN: &str = "drill0.0123456789abcdef";
/// The process of each pod of the Deployment.
const WORKLOAD: &str = "sleep 424242";
/// Succeeds while an etcd runs.
pub(super) const ETCD_RUNS: &str = "pgrep -x etcd";
/// Succeeds while a gate holds etcd back.
pub(super) const GATE_WAITS: &str = "pgrep -x requorum-gate && test -s /run/requorum/gate.lock";

/// The names and contents of [`AUTHORITIES`].
pub(super) type Certificates = Vec<(&'static str, String)>;

impl HostCluster {
    fn names(&self) -> Vec<String> {
        self.hosts.nodes.iter().map(|node| node.name.clone()).collect()
    }

    pub(super) async fn quietly(&self, on: &str, line: &str) -> Result<String, Trouble> {
        let line = format!("export KUBECONFIG=/etc/kubernetes/admin.conf; {line}");
        self.hosts.named(on)?.must(&["bash", "-eo", "pipefail", "-c", &line]).await
    }

    /// Runs a line that has to succeed.
    pub(super) async fn sh(&self, on: &str, line: &str) -> Result<String, Trouble> {
        self.print(format!("{on}# {line}"));
        self.quietly(on, line).await
    }

    /// Repeats a line until it succeeds.
    pub(super) async fn eventually(&self, on: &str, line: &str) -> Result<String, Trouble> {
        let mut last = String::new();
        let what = format!("`{line}` succeeds on {on}");
        let done = until(&what, PATIENCE, async || {
            let printed = self.quietly(on, line).await.map_err(|why| last = why.0).ok();
            if printed.is_none() {
                tokio::time::sleep(Duration::from_secs(1)).await; // kubectl takes much of a core
            }
            Ok(printed)
        });
        match done.await {
            Ok(printed) => Ok(printed),
            Err(why) => Err(Trouble(format!("{why}\n{last}\n{}", self.hosts.explain().await))),
        }
    }

    /// The same as a check.
    pub(super) async fn holds(&mut self, what: &str, on: &str, line: &str) -> Result<(), Trouble> {
        let printed = self.eventually(on, line).await?;
        self.print(what);
        self.checks.note(what, true, printed.lines().next().unwrap_or_default());
        Ok(())
    }

    /// Checks that a line fails, and says this.
    pub(super) async fn refuses(&mut self, on: &str, line: &str, text: &str) {
        let said = self.quietly(on, line).await.err().map(|why| why.0).unwrap_or_default();
        self.checks.note(format!("`{line}` is refused: {text}"), said.contains(text), said.trim());
    }

    /// Starts containerd, imports the images and installs the package. `api`: the host that the cluster's name leads to.
    pub(super) async fn prepare(&self, on: &str, api: &str, etcd: &str) -> Result<(), Trouble> {
        let node = self.hosts.named(on)?;
        self.point_to(on, api).await?;
        let line = format!(
            "sysctl -qw net.ipv4.ip_forward=1; systemctl -q enable --now containerd; systemctl -q enable kubelet
             for image in {TOOLS}/images/{{kubernetes,etcd-{etcd}*}}.tar; do ctr -n k8s.io images import $image; done"
        );
        self.quietly(on, &line).await?;
        node.install_beside_settings().await?;
        self.write_config(on, etcd).await
    }

    /// Stands for a load balancer.
    pub(super) async fn point_to(&self, on: &str, api: &str) -> Result<(), Trouble> {
        let ip = &self.hosts.named(api)?.machine.ip;
        let hosts = format!("127.0.0.1 localhost\n127.0.1.1 {on}\n{ip} api\n");
        self.hosts.named(on)?.machine.put("/etc/hosts", hosts, 0o644)
    }

    /// Writes `/root/kubeadm.yaml`, for this minor version of etcd.
    pub(super) async fn write_config(&self, on: &str, etcd: &str) -> Result<(), Trouble> {
        let machine = &self.hosts.named(on)?.machine;
        let tag = async |of: &str| self.quietly(on, &format!("cat {TOOLS}/{of}.tag")).await;
        let config = include_str!("kubeadm.yaml")
            .replace("{ip}", &machine.ip)
            .replace("{token}", TOKEN)
            .replace("{kubernetes}", tag("kubernetes").await?.trim())
            .replace("{etcd}", tag(&format!("etcd-{etcd}")).await?.trim());
        machine.put("/root/kubeadm.yaml", config, 0o600)
    }

    pub(super) fn put(&self, on: &str, file: &str, text: &str) -> Result<(), Trouble> {
        self.hosts.named(on)?.machine.put(file, text, 0o600)
    }

    pub(super) fn put_certificates(&self, on: &str, all: &Certificates) -> Result<(), Trouble> {
        let machine = &self.hosts.named(on)?.machine;
        all.iter().try_for_each(|(name, text)| {
            machine.put(&format!("/etc/kubernetes/pki/{name}"), text, 0o600)
        })
    }

    /// Builds a control plane of all hosts with kubeadm, and protects it. Returns its certificates.
    pub(super) async fn build(&mut self, etcd: &str) -> Result<Certificates, Trouble> {
        let names = self.names();
        let first = names[0].as_str();
        self.prepare(first, first, etcd).await?;
        let line =
            "mkdir -p /var/lib/rancher/k3s; trap 'rm -r /var/lib/rancher' EXIT; requorum setup";
        self.refuses(first, line, "are not supported").await;
        // so that the drill's own client is admitted
        let authority = self.hosts.settings.authority.iter().flat_map(|it| it.own_files());
        self.put_certificates(
            first,
            &["etcd/ca.crt", "etcd/ca.key"].into_iter().zip(authority).collect(),
        )?;
        self.sh(first, "kubeadm init --config /root/kubeadm.yaml").await?;
        let mut certificates = Certificates::new();
        for name in AUTHORITIES {
            certificates.push((
                name,
                self.quietly(first, &format!("cat /etc/kubernetes/pki/{name}")).await?,
            ));
        }
        for name in &names[1..] {
            self.prepare(name, first, etcd).await?;
            self.join_with_kubeadm(name, &certificates, "").await?;
        }
        if let [_, .., last] = names.as_slice() {
            self.sh(last, "kill -STOP $(pgrep -x etcd)").await?;
            let line = format!("requorum setup --snapshots s3://{BUCKET}/{PREFIX} --yes");
            self.refuses(first, &line, "etcd is not restarted now").await;
            self.sh(last, "kill -CONT $(pgrep -x etcd)").await?;
            self.eventually(last, "kubectl get nodes").await?;
        } else {
            self.set_up_a_copy().await?;
        }
        for name in &names {
            self.follow(name, SET_UP, &[]).await?;
        }
        self.inc = 1;
        self.protected().await?;
        self.deploy().await.map(|()| certificates)
    }

    pub(super) async fn join_with_kubeadm(
        &self,
        on: &str,
        certificates: &Certificates,
        flags: &str,
    ) -> Result<(), Trouble> {
        self.put_certificates(on, certificates)?;
        let line = format!(
            "kubeadm join api:6443 --control-plane --token {TOKEN} --discovery-token-unsafe-skip-ca-verification \
             --ignore-preflight-errors SystemVerification {flags}"
        );
        self.sh(on, &line).await?;
        self.point_to(on, on).await
    }

    /// Gives the agent of this host another setting.
    pub(super) async fn set(&self, on: &str, setting: &str) -> Result<(), Trouble> {
        self.quietly(on, &format!("echo {setting} >>{OWN}")).await.map(drop)
    }

    /// Waits until all hosts are healthy members of the expected incarnation, and protected.
    pub(super) async fn protected(&mut self) -> Result<(), Trouble> {
        let (names, inc) = (self.names(), self.inc);
        let is_whole = async || {
            let statuses =
                self.hosts.statuses().await.filter(|all| crate::status::idle_in(inc, all));
            let members =
                statuses.and_then(|all| all[0].0["overview"]["members"].as_array().map(Vec::len));
            Ok((members == Some(names.len())).then_some(()))
        };
        if let Err(why) =
            until(&format!("incarnation {inc} has {names:?}"), PATIENCE, is_whole).await
        {
            return Err(Trouble(format!("{why}\n{}", self.hosts.explain().await)));
        }
        let line = "requorum status >/run/status; grep '^HEALTHY' /run/status; grep 'protected  yes' /run/status";
        self.holds(&format!("incarnation {inc} is healthy and protected"), &names[0], line).await
    }

    /// Creates a Deployment of two pods and a ConfigMap, and saves a snapshot.
    pub(super) async fn deploy(&mut self) -> Result<(), Trouble> {
        let on = &self.names()[0];
        let overrides = r#"{"spec":{"template":{"spec":{"hostNetwork":true,"terminationGracePeriodSeconds":1,"tolerations":[{"operator":"Exists"}]}}}}"#;
        let line = format!(
            "kubectl create deployment work --image drill.test/pause:3.10.1 --dry-run=client -o json -- {WORKLOAD} |
             kubectl patch --local -f - --type merge -p '{overrides}' -o json | kubectl apply -f -"
        );
        self.eventually(on, &line).await?;
        self.eventually(on, "kubectl create configmap kept").await?;
        self.scale(2).await?;
        self.eventually(on, "requorum save").await.map(drop)
    }

    pub(super) async fn scale(&mut self, pods: usize) -> Result<(), Trouble> {
        self.eventually(
            &self.names()[0],
            &format!("kubectl scale deployment work --replicas {pods}"),
        )
        .await?;
        self.check_pods(pods).await
    }

    /// Checks that the API and the kubelets agree on this number of pods.
    pub(super) async fn check_pods(&mut self, pods: usize) -> Result<(), Trouble> {
        let names = self.names();
        let line = format!(
            "test $(kubectl get pods -l app=work --field-selector status.phase=Running -o name | wc -l) = {pods}"
        );
        self.eventually(&names[0], &line).await?;
        let run = async || {
            let mut count = 0;
            for name in &names {
                count += self
                    .quietly(name, &format!("pgrep -xf '{WORKLOAD}' || true"))
                    .await?
                    .lines()
                    .count();
            }
            Ok((count == pods).then_some(()))
        };
        let what = format!("the API has {pods} pods, and the kubelets run as many");
        until(&what, PATIENCE, run).await?;
        self.print(&what);
        self.checks.note(what, true, "");
        Ok(())
    }

    /// Deletes the content of these hosts' data directories, and kills their etcds.
    pub(super) async fn lose_disks(&mut self, names: &[&str]) -> Result<Instant, Trouble> {
        for name in names {
            self.sh(name, "pid=$(pgrep -x etcd); kill -STOP $pid; find /var/lib/etcd -mindepth 1 -delete; kill -KILL $pid").await?;
        }
        Ok(Instant::now())
    }

    /// Waits for the restore, and checks how long the API takes after etcd.
    pub(super) async fn api_is_back(&mut self, lost: Instant) -> Result<(), Trouble> {
        let on = &self.names()[0];
        let etcd = self
            .hosts
            .until("etcd accepts a write", async |_| self.writer.first_after(lost))
            .await?;
        let write = "kubectl --request-timeout 2s annotate configmap kept --overwrite written=$(date +%s%N)";
        self.eventually(on, write).await?;
        let seen = format!("etcd after {:.1?}, the API {:.1?} later", etcd - lost, etcd.elapsed());
        self.print(&seen);
        self.checks.note(
            "the API writes at most 20 s after etcd",
            etcd.elapsed() <= API_WITHIN,
            seen,
        );
        self.inc += 1;
        self.protected().await?;
        for name in self.names() {
            let what = format!("the API server of {name} has the ConfigMap");
            self.holds(&what, &name, "kubectl get configmap kept -o name").await?;
        }
        Ok(())
    }
}
