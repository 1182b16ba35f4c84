//! The drills on a control plane that kubeadm has built. They type the commands of the [`guides`], and the agents
//! have their default timers.

mod chart;
mod control_plane;
mod guides;
mod objects;
mod rebuild;
mod reset;
mod setup;
mod statefulset;

use super::test_cluster::{DWELL, HostCluster};
use control_plane::{Certificates, ETCD_RUNS, GATE_WAITS};
use guides::{ALL_ARE_GONE, REMOVE_THE_GATE, SET_UP, TWO_ARE_GONE};
use sim_stores::trouble::Trouble;
use std::time::{Duration, Instant};

const ALL: [&str; 3] = ["etcd1", "etcd2", "etcd3"];
const PATCHES: &str = "--patches /etc/kubernetes/patches";
const UPGRADE: &str = "kubeadm upgrade node phase control-plane";
/// The kubelet then waits five minutes between two starts of the API server.
const OUTAGE: Duration = Duration::from_secs(600);
/// Lists the ConfigMaps and follows them, and begins again when the watch ends, as an informer does.
const WATCHER: &str = "systemd-run --unit watcher -p Restart=always -p RestartSec=2 -p StartLimitIntervalSec=0 \
    -p StandardOutput=truncate:/run/watched -E KUBECONFIG /usr/local/bin/kubectl get configmaps -w -o name";

impl HostCluster {
    pub(super) async fn kubeadm(&mut self) -> Result<(), Trouble> {
        self.build("3.6").await?;
        self.sh("etcd1", "kubectl create configmap recent").await?;
        let lost = self.lose_disks(&ALL[1..]).await?;
        self.api_is_back(lost).await?;
        let skipped = "pgrep -ax etcd | grep -o InitialCorruptCheck=false";
        self.holds("etcd has skipped its corruption check", "etcd2", skipped).await?;
        self.holds(
            "the survivor's last write is kept",
            "etcd2",
            "kubectl get configmap recent -o name",
        )
        .await?;
        self.scale(3).await?;

        self.sh("etcd1", WATCHER).await?;
        self.eventually("etcd1", "requorum save").await?;
        self.print("the stores do not answer, so the next writes are in no snapshot");
        self.hosts.cut_stores(true);
        self.sh("etcd1", "kubectl create configmap lost").await?;
        self.eventually("etcd1", "grep lost /run/watched").await?;
        self.scale(4).await?;
        let lost = self.lose_disks(&ALL).await?;
        self.hosts.cut_stores(false);
        self.api_is_back(lost).await?;
        self.check_pods(3).await?;
        self.sh("etcd2", "kubectl create configmap after").await?;
        let agree = "diff <(sort -u /run/watched) <(kubectl get configmaps -o name | sort); ! grep lost /run/watched";
        self.holds("the watcher agrees with the API, without the lost object", "etcd1", agree)
            .await?;
        self.scale(1).await?;
        self.check_restore_is_tested().await
    }

    pub(super) async fn kubeadm_sites(&mut self) -> Result<(), Trouble> {
        self.build("3.6").await?;
        self.sh("etcd1", "requorum witness on --prefer etcd1").await?;
        let write = "kubectl --request-timeout 2s annotate configmap kept --overwrite written=$(date +%s%N)";
        for lost in [0, 1] {
            let on = ALL[1 - lost];
            self.eventually(on, "requorum status | grep 'the loss of either site'").await?;
            self.eventually(on, &format!("kubectl create configmap before-{lost}")).await?;
            let failed = Instant::now();
            self.hosts.power_off(&[lost])?;
            self.eventually(on, write).await?;
            self.print(format!(
                "{} lost power; the API's next write took {:.1?}",
                ALL[lost],
                failed.elapsed()
            ));
            self.hosts.boot(&[lost])?;
            self.inc += 1;
            self.protected().await?;
            let read = format!("kubectl get configmap before-{lost} -o name");
            self.holds("the last write before the failure is kept", ALL[lost], &read).await?;
        }
        self.sh("etcd1", "requorum away").await?;
        self.hosts.power_off(&[0])?;
        self.eventually("etcd2", write).await?;
        self.hosts.boot(&[0])?;
        self.protected().await?;
        self.scale(3).await
    }

    pub(super) async fn kubeadm_outage(&mut self) -> Result<(), Trouble> {
        self.build("3.6").await?;
        self.sh("etcd1", "requorum pause --because 'a long outage'").await?;
        let lost = self.lose_disks(&ALL[1..]).await?;
        self.print("ten minutes pass");
        tokio::time::sleep(OUTAGE).await;
        self.sh("etcd1", "requorum resume").await?;
        self.api_is_back(lost).await?;
        self.scale(3).await
    }

    pub(super) async fn kubeadm_gate(&mut self) -> Result<(), Trouble> {
        let on = "etcd1";
        self.build("3.5").await?;
        self.sh(
            on,
            "systemctl stop requorum; rm -r /var/lib/etcd/member; kill -KILL $(pgrep -x etcd)",
        )
        .await?;
        self.check_held_back("without its data and its agent").await?;
        self.sh(on, "requorum setup --remove --force --dry-run | grep 'empty cluster'").await?;

        self.print("the agent pauses in the restore, and is stopped");
        self.set(on, "REQUORUM_HOLD=committed").await?;
        self.sh(on, "systemctl start requorum").await?;
        self.eventually(on, "grep -i fenced /run/requorum/gate.lock").await?;
        self.sh(on, "systemctl disable --now --no-block requorum; systemctl kill -s KILL requorum")
            .await?;
        self.refuses(on, "requorum setup --remove --force --yes", "etcd must not start").await;
        self.sh(on, "systemctl restart kubelet").await?;
        self.check_held_back("after a restart of the kubelet").await?;
        self.sh(on, "kill -KILL $(pgrep -x requorum-gate); systemctl restart containerd").await?;
        self.check_held_back("after a restart of containerd and the container").await?;
        self.hosts.power_off(&[0])?;
        self.hosts.boot(&[0])?;
        self.check_held_back("after a reboot").await?;
        self.holds(
            "the gate says that the node is fenced",
            on,
            "grep -i fenced /run/requorum/gate.lock",
        )
        .await?;

        let lost = Instant::now();
        self.sh(
            on,
            "sed -i /REQUORUM_HOLD/d /etc/requorum/environment; systemctl enable --now requorum",
        )
        .await?;
        self.api_is_back(lost).await?;
        self.holds(
            "etcdctl has restored it",
            on,
            "/var/lib/requorum/tools/etcdutl version | grep etcdctl",
        )
        .await?;
        self.scale(3).await
    }

    pub(super) async fn kubeadm_upgrade(&mut self) -> Result<(), Trouble> {
        let on = "etcd1";
        self.build("3.5").await?;
        self.choose_after_rebuilds().await?;
        self.sh(on, "ctr -n k8s.io images import /opt/kubeadm/images/etcd-3.6*.tar").await?;
        self.write_config(on, "3.6").await?;
        self.sh(on, "kubeadm init phase upload-config kubeadm --config /root/kubeadm.yaml").await?;
        self.upgrade_with_config(UPGRADE).await?;
        self.holds(
            "the tools are the new image's",
            on,
            "/var/lib/requorum/tools/etcdutl version | grep 'etcdutl.*3.6'",
        )
        .await?;
        self.protected().await?;

        // the kubelet may be restarting the API server, which had no etcd during the first upgrade
        self.eventually(on, UPGRADE).await?;
        let line = "requorum status >/run/status; grep 'protected  no' /run/status; grep 'requorum setup' /run/status";
        self.holds("without the patch, `status` says what to run", on, line).await?;
        self.sh(on, "systemctl restart kubelet; requorum setup --yes").await?;
        self.sh(on, r#"test "$(pgrep -x etcd)" = "$(pgrep -P $(pgrep -x requorum-gate))""#).await?;
        self.protected().await?;

        self.sh(on, "kubeadm certs renew all").await?;
        self.eventually(on, "kubectl create configmap renewed").await?;
        self.holds("a snapshot is saved with the new certificates", on, "requorum save").await?;
        self.holds(
            "the manifest folder has no copy",
            on,
            "test $(ls -A /etc/kubernetes/manifests | grep -c etcd) = 1",
        )
        .await?;

        self.refuses(on, "requorum setup --remove --yes", "the agent is running").await;
        self.sh(on, "dpkg -r requorum; kill -KILL $(pgrep -x requorum-gate)").await?;
        self.holds("etcd starts without the package", on, "kubectl create configmap unpackaged")
            .await?;
        self.hosts.nodes[0].install().await?;
        self.follow(on, REMOVE_THE_GATE, &[]).await?;
        self.sh(on, "dpkg -r requorum").await?;
        let is_gone = "test -z \"$(grep -rl requorum /etc/kubernetes/{manifests,patches}; pgrep -x requorum-gate)\"";
        self.holds("nothing of the gate is left", on, is_gone).await?;
        self.scale(3).await
    }

    pub(super) async fn kubeadm_machines(&mut self) -> Result<(), Trouble> {
        let certificates = self.build("3.6").await?;
        self.sh("etcd3", "kubeadm reset --force").await?;
        self.eventually("etcd1", "requorum remove etcd3").await?;
        self.point_to("etcd3", "etcd1").await?;
        self.eventually("etcd1", "kubectl delete node etcd3 --ignore-not-found").await?;
        self.join_with_kubeadm("etcd3", &certificates, PATCHES).await?;
        self.protected().await?;

        self.print("two machines are gone");
        self.hosts.lose("etcd2")?;
        self.hosts.lose("etcd3")?;
        let lost = Instant::now();
        self.writer.move_to(&self.hosts.urls()).await?;
        self.eventually("etcd1", "requorum status | grep 'restore --without'").await?;
        self.follow("etcd1", TWO_ARE_GONE, &[("cp", "etcd")]).await?;
        self.hosts.until("etcd accepts a write", async |_| self.writer.first_after(lost)).await?;
        self.inc += 1;
        for name in ["etcd4", "etcd5"] {
            self.hosts.launch(&[name]).await?;
            self.prepare(name, "etcd1", "3.6").await?;
            self.join_with_kubeadm(name, &certificates, "").await?;
            self.follow(name, SET_UP, &[]).await?;
        }
        self.protected().await?;
        self.scale(3).await?;
        self.eventually("etcd1", "requorum save").await?;
        self.begin_anew("etcd6", &certificates).await
    }

    async fn begin_anew(&mut self, on: &str, certificates: &Certificates) -> Result<(), Trouble> {
        self.print("all machines are gone");
        self.hosts.nodes.clear();
        self.hosts.launch(&[on]).await?;
        self.writer.move_to(&self.hosts.urls()).await?;
        self.prepare(on, on, "3.6").await?;
        self.put_certificates(on, certificates)?;
        self.follow(on, ALL_ARE_GONE, &[]).await?;
        self.eventually(on, "kubectl delete node etcd1 etcd4 etcd5 --ignore-not-found").await?;
        self.inc = 1;
        self.protected().await?;
        self.holds("the new cluster has the ConfigMap", on, "kubectl get configmap kept -o name")
            .await?;
        self.scale(2).await
    }

    async fn check_held_back(&mut self, when: &str) -> Result<(), Trouble> {
        self.eventually("etcd1", GATE_WAITS).await?;
        tokio::time::sleep(DWELL).await;
        let runs = self.quietly("etcd1", ETCD_RUNS).await;
        self.checks.note(
            format!("etcd does not start {when}"),
            runs.is_err(),
            runs.unwrap_or_default(),
        );
        Ok(())
    }
}
