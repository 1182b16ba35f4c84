//! The steps that show that `requorum setup` does no harm to a control plane of one host.

use super::guides::in_language;
use crate::hosts::{node::OWN, test_cluster::HostCluster};
use sim_stores::{
    stores::{BUCKET, PREFIX},
    trouble::Trouble,
};

const ON: &str = "etcd1";
const MANIFEST: &str = "/etc/kubernetes/manifests/etcd.yaml";
/// A manifest that no kubelet reads.
const COPY: &str = "/root/copy/manifests/etcd.yaml";
/// Prints a digest of all that `setup` may write for it.
const DIGEST: &str = "(find /etc/requorum /etc/systemd/system /var/lib/requorum /root/copy -type f || true) | sort | xargs -d '\\n' sha256sum | sha256sum";

impl HostCluster {
    /// Sets up a pod that does not run, and removes the gate again. No step waits for the kubelet.
    pub(super) async fn set_up_a_copy(&mut self) -> Result<(), Trouble> {
        let setup = format!(
            "requorum setup --manifest {COPY} --snapshots s3://{BUCKET}/{PREFIX}/copy --region eu-central-1 --yes"
        );
        let fresh = format!(
            "rm -rf /root/copy; mkdir -p /root/copy/{{manifests,patches}}
             sed 's/:23/:33/g; s,/var/lib/etcd,/data/etcd,; s,/readyz,/health?serializable=false,' {MANIFEST} >{COPY}"
        );
        for (change, text) in [
            (format!("sed -i 's/etcd:3.*/etcd:3.5.10-0/' {COPY}"), "needs 3.5.13"),
            (
                format!(
                    "sed -i 's,^    volumeMounts:,&\\n    - {{name: id\\, mountPath: /etc/machine-id}},' {COPY}"
                ),
                "remove that mount",
            ),
            ("echo [] >/root/copy/patches/etcdzzz+json.yaml".into(), "so that it sorts first"),
        ] {
            let before = self.quietly(ON, &format!("{fresh}; {change}; {DIGEST}")).await?;
            self.refuses(ON, &setup, text).await;
            self.checks.equal("nothing was written", &self.quietly(ON, DIGEST).await?, &before);
        }
        let is_open = "systemctl show -P ReadWritePaths requorum | grep /data";
        self.quietly(
            ON,
            &format!("{fresh}; cp {COPY} {OWN} /root/copy; echo ETCD_NAME={ON} >>{OWN}"),
        )
        .await?;
        self.sh(ON, &format!("{setup}; {is_open}; grep 'serializable=false&requorum' {COPY}"))
            .await?;
        self.sh(ON, &format!("test $(grep -c ^REQUORUM_SERVICE {OWN}) = 1")).await?;
        self.refuses(ON, "requorum setup --remove --yes", "may found an empty cluster").await;
        self.sh(ON, "requorum setup --remove --force --yes | grep risk:").await?;
        self.sh(ON, &format!("cmp {COPY} /root/copy/etcd.yaml; grep ETCD_NAME {OWN}; ! {is_open}"))
            .await?;
        let again = format!(
            "requorum setup --manifest {COPY} --snapshots s3://{BUCKET}/{PREFIX}/copy --remove --yes"
        );
        self.sh(ON, &format!("grep SERVICE=systemd {OWN}; {again} | grep 'nothing was removed'"))
            .await?;
        self.sh(
            ON,
            &format!("{setup}; rm {COPY}; requorum setup --remove --yes; rmdir /root/copy/patches"),
        )
        .await?;
        self.quietly(
            ON,
            &format!("cp /root/copy/environment {OWN}; rm -r /root/copy /var/lib/requorum"),
        )
        .await
        .map(drop)
    }

    /// Each choice after a rebuild, and the way back. The first rebuild gives etcd the ids of the protected cluster.
    pub(super) async fn choose_after_rebuilds(&mut self) -> Result<(), Trouble> {
        self.rebuild("first").await?;
        self.restores("setup --rollback --yes", "kept").await?;
        self.restores("restore --undo --because drill --wait", "first").await?;
        self.rebuild("second").await?;
        self.restores("setup --keep etcd1 --yes", "second").await?;
        self.deploy().await
    }

    /// Runs a command after which the cluster has this ConfigMap, and none from another build.
    async fn restores(&mut self, command: &str, object: &str) -> Result<(), Trouble> {
        self.sh(ON, &format!("requorum {command}")).await?;
        self.inc += 1;
        self.protected().await?;
        let listed = "kubectl get configmap kept first second --ignore-not-found -o name";
        let line = format!(r#"test "$({listed})" = configmap/{object}"#);
        self.holds(&format!("the cluster has only the ConfigMap `{object}`"), ON, &line).await
    }

    /// The protected control plane is reset and built again, and gets this ConfigMap.
    async fn rebuild(&mut self, object: &str) -> Result<(), Trouble> {
        // etcd's own authority stays, so that the drill's client is still admitted
        let line = "cp /etc/kubernetes/pki/etcd/ca.* /root; kubeadm reset --force
                    install -D -m 600 -t /etc/kubernetes/pki/etcd /root/ca.*; kubeadm init --config /root/kubeadm.yaml";
        self.sh(ON, line).await?;
        self.eventually(ON, &format!("kubectl create configmap {object}")).await?;
        for text in ["add `--keep etcd1`", "ca.crt) has changed since"] {
            self.refuses(ON, "requorum setup --yes", text).await;
        }
        for command in ["status", "restore --rollback --dry-run -o json"] {
            let line = format!(
                "(requorum {command} || true) | tr -s ' \\n' ' ' | grep -o 'ca.crt) has changed since'"
            );
            self.holds(&format!("`{command}` warns of the new CA"), ON, &line).await?;
        }
        self.sh(ON, &format!("! grep requorum {MANIFEST}")).await.map(drop)
    }

    /// Upgrades with the guide's configuration, beside a patch of the user.
    pub(super) async fn upgrade_with_config(&mut self, upgrade: &str) -> Result<(), Trouble> {
        let machine = &self.hosts.named(ON)?.machine;
        let config = in_language("yaml").next();
        machine.put("/root/upgrade.yaml", config.unwrap_or_default(), 0o600)?;
        let patch = "- {op: add, path: /spec/containers/0/command/1, value: --max-txn-ops=256}";
        machine.put("/etc/kubernetes/patches/etcd0+json.yaml", patch, 0o600)?;
        self.sh(ON, &format!("{upgrade} --config /root/upgrade.yaml")).await?;
        self.holds("etcd has the user's flag", ON, "pgrep -ax etcd | grep -o max-txn-ops=256").await
    }
}
