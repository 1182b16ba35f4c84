//! Resets the only node of a control plane three times, and takes each way of `docs/guides/after-kubeadm-reset.md`. The
//! old keys are only in the bundle.

use super::{
    guides::{
        AFTER_INIT, BEFORE_INIT, BEGIN_ANEW, GET_THE_KEYS, MAKE_A_KEY, REBUILD, SAVE_BUNDLES,
        START_THE_CONTROL_PLANE,
    },
    rebuild::IS_SAVED,
};
use crate::hosts::test_cluster::HostCluster;
use sim_stores::trouble::Trouble;

const ON: &str = "etcd1";
const NEW: &str = "etcd2";
/// As one line, because `status` wraps its sentences.
const STATUS: &str = "(requorum status || true) | tr -s ' \\n' ' '";
const UNTAINT: &str = "kubectl taint nodes --all node-role.kubernetes.io/control-plane-";
const PREFLIGHT: (&str, &str) =
    ("old.conf", "old.conf --ignore-preflight-errors SystemVerification");

impl HostCluster {
    pub(in crate::hosts) async fn kubeadm_reset(&mut self) -> Result<(), Trouble> {
        self.build("3.6").await?;
        self.holds(
            "`status` says that no bundle is saved",
            ON,
            &format!("{STATUS} | grep -o 'bundle off'"),
        )
        .await?;
        self.follow(ON, MAKE_A_KEY, &[]).await?;
        let key = self.quietly(ON, "age-keygen -y /root/bundle.key").await?;
        self.follow(ON, SAVE_BUNDLES, &[("age1...", key.trim())]).await?;
        self.holds("and then that it is", ON, &format!("{STATUS} | grep -o 'keys were saved'"))
            .await?;
        let keep = "cp /etc/kubernetes/admin.conf /root/old.conf; kubectl create token default >/root/token";
        self.sh(ON, keep).await?;

        self.reset().await?;
        self.check_empty().await;
        self.follow(ON, GET_THE_KEYS, &[]).await?;
        let said = self
            .follow(ON, BEFORE_INIT, &[("cp -a", "true")])
            .await
            .err()
            .map(|it| it.0)
            .unwrap_or_default();
        self.checks.note("new keys are refused", said.contains("ca.crt has changed"), said);
        self.sh(ON, "rm -r /etc/kubernetes/{pki,*.conf}").await?;
        self.follow(ON, BEFORE_INIT, &[]).await?;
        self.check_old_cluster().await?;

        self.print("the next reset is slow, as with many pods");
        self.sh(ON, "systemctl stop kubelet").await?;
        self.lose_disks(&[ON]).await?;
        self.check_empty().await;
        self.reset().await?;
        self.sh(ON, "kubeadm init --config /root/kubeadm.yaml").await?;
        let choices = "requorum status -o json | tr -d ' \\n' | grep -o '\"argv\":[^]]*' >/run/argv
            grep setup.,.--keep /run/argv; grep setup.,.--rollback /run/argv; test $(wc -l </run/argv) = 2";
        self.holds("`status` offers the two commands that work", ON, choices).await?;
        let only_the_keys = "cd /etc/kubernetes/pki; cp ca.crt /root; trap 'cp /root/ca.crt .' EXIT
            cp /root/old/etc/kubernetes/pki/ca.crt .; requorum setup --rollback --yes";
        self.refuses(ON, only_the_keys, "kubelet.conf does not trust").await;
        self.follow(ON, AFTER_INIT, &[]).await?;
        self.check_old_cluster().await?;

        // etcd's own authority stays, so that the drill's client is still admitted
        let line = "kubeadm reset --force
                    install -D -t /etc/kubernetes/pki/etcd /root/old/etc/kubernetes/pki/etcd/ca.*";
        self.sh(ON, line).await?;
        let said = self.follow(ON, BEGIN_ANEW, &[("cp1", ON)]).await?;
        self.checks.note(
            "the kept kubeconfig is called outdated",
            said.contains("out of date"),
            "",
        );
        self.inc += 1;
        self.protected().await?;
        self.rebuild_the_new_cluster().await
    }

    async fn reset(&mut self) -> Result<(), Trouble> {
        self.sh(ON, "kubeadm reset --force").await?;
        let advice = format!(
            "{STATUS} >/run/status; grep -o after-kubeadm-reset.md /run/status; test -z \"$(grep 'requorum remove' /run/status)\""
        );
        self.holds("`status` leads to the guide", ON, &advice).await
    }

    async fn check_empty(&mut self) {
        // Longer than the agent waits before a restore.
        let stays_empty = "for second in $(seq 40); do test -z \"$(ls -A /var/lib/etcd)\" || { find /var/lib/etcd; exit 1; }; sleep 1; done";
        let seen = self.quietly(ON, stays_empty).await.err().map(|it| it.0);
        self.checks.note(
            "the data directory stays empty",
            seen.is_none(),
            seen.unwrap_or_default(),
        );
    }

    async fn check_old_cluster(&mut self) -> Result<(), Trouble> {
        self.follow(ON, START_THE_CONTROL_PLANE, &[]).await?;
        self.inc += 1;
        self.protected().await?;
        let works = "kubectl get configmap kept -o name; kubectl --kubeconfig /root/old.conf get configmap kept
            kubectl --kubeconfig /dev/null -s https://api:6443 --certificate-authority /etc/kubernetes/pki/ca.crt \
                --token $(cat /root/token) auth whoami; grep kubelet-client-current /etc/kubernetes/kubelet.conf";
        self.holds("the old objects, kubeconfig and token work", ON, works).await?;
        self.scale(1 + self.inc as usize % 2).await
    }

    async fn rebuild_the_new_cluster(&mut self) -> Result<(), Trouble> {
        self.eventually(ON, UNTAINT).await?;
        self.deploy().await?;
        self.eventually(ON, IS_SAVED).await?;
        self.hosts.launch(&[NEW]).await?;
        self.prepare(NEW, NEW, "3.6").await?;
        for file in ["/root/bundle.key", "/root/old.conf"] {
            self.put(NEW, file, &self.quietly(ON, &format!("cat {file}")).await?)?;
        }
        let current = self.quietly(ON, "cat /etc/kubernetes/admin.conf").await?;
        let mut lost = self.hosts.lose(ON)?;
        self.writer.move_to(&self.hosts.urls()).await?;
        let said =
            self.follow(NEW, REBUILD, &[PREFLIGHT]).await.err().map(|it| it.0).unwrap_or_default();
        let is_refused = said.contains("status: 12") && said.contains("(CA) has changed");
        self.checks.note("a kubeconfig from before `setup --keep` is refused", is_refused, said);

        self.put(NEW, "/root/old.conf", &current)?;
        let plan = self.follow(NEW, REBUILD, &[PREFLIGHT]).await?;
        let address = format!("address: {}", self.hosts.named(NEW)?.machine.ip);
        let lines = [&format!("node name: {NEW}"), &address, "taints: none"];
        self.checks.note(
            "the plan has the node's values",
            lines.iter().all(|it| plan.contains(it)),
            "",
        );
        let is_untainted = format!(
            "kubectl get configmap kept -o name; test -z \"$(kubectl get node {NEW} -o jsonpath={{.spec.taints}})\""
        );
        self.holds("the new node has no taint, as the old one", NEW, &is_untainted).await?;

        lost.machine.boot()?;
        self.hosts.nodes.push(lost);
        self.check_old_machine().await?;
        self.hosts.lose(ON).map(drop)
    }

    async fn check_old_machine(&mut self) -> Result<(), Trouble> {
        let reports = format!(
            "{STATUS} | grep -o 'a rebuild of this cluster was begun in s3://[^ ]*/second'"
        );
        self.holds("the old machine reports the rebuild", ON, &reports).await?;
        self.holds("and is not protected", ON, &format!("{STATUS} | grep -o 'protected no'"))
            .await?;

        // A new agent knows of no rebuild, like one that was cut off during it.
        self.hosts.stores().objects.refuse_lists(Some("/rebuilt/"));
        self.sh(ON, "systemctl restart requorum").await?;
        self.eventually(ON, "(requorum status || true) | grep ^HEALTHY").await?;
        self.sh(ON, "rm -rf /var/lib/etcd/member; kill -KILL $(pgrep -x etcd)").await?;
        let waits = format!("{STATUS} | grep -o 'a restore waits until the bucket shows'");
        self.holds("it restores nothing while it can't read the marks", ON, &waits).await?;
        self.hosts.stores().objects.refuse_lists(None);
        let line = format!("{reports} && {STATUS} | grep -o 'incarnation 4, phase idle'");
        self.holds("nor once it has read them", ON, &line).await
    }
}
