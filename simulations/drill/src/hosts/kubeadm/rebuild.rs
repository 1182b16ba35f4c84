//! Destroys a whole control plane, and rebuilds it as `docs/guides/rebuild-a-control-plane.md` says.

use super::{
    ALL, PATCHES,
    control_plane::{Certificates, TOKEN},
    guides::{SAVE_BUNDLES, SET_UP, in_language},
};
use crate::hosts::test_cluster::HostCluster;
use age::{secrecy::ExposeSecret as _, x25519::Identity};
use sim_stores::{
    stores::{BUCKET, PREFIX},
    trouble::Trouble,
};
use std::time::{Duration, Instant};

const WORKER: &str = "etcd4";
const NEW: &str = "etcd5";
const ADDED: &str = "etcd6";
const API_WITHIN: Duration = Duration::from_mins(3);
const FIRST: &str = "{aescbc: {keys: [{name: first, secret: MDEyMzQ1Njc4OWFiY2RlZg==}]}}";
const SECOND: &str = "{aescbc: {keys: [{name: second, secret: ZmVkY2JhOTg3NjU0MzIxMA==}]}}";
const PLAIN: &str = "{identity: {}}";
const ENCRYPTION: &str = "/etc/kubernetes/pki/encryption.yaml";
pub(super) const IS_SAVED: &str =
    "(requorum doctor || true) | grep 'ok  *bundle  *the present files are saved'";
const IS_PROTECTED: &str = "requorum status | grep 'protected  yes'";
/// Prints the files that a rebuild may change.
const FILES: &str = "find /etc/kubernetes /etc/requorum /var/lib/{etcd,kubelet,requorum} -type f -exec md5sum {} + 2>&1 || true";

impl HostCluster {
    pub(in crate::hosts) async fn kubeadm_rebuild(&mut self) -> Result<(), Trouble> {
        let (on, identity) = (ALL[0], Identity::generate());
        let certificates = self.build("3.6").await?;
        self.turn_bundles_on(&identity).await?;
        self.rotate_keys().await?;
        self.sh(ALL[1], "mv /etc/kubernetes/pki/ca.key /root").await?;
        self.hosts.launch(&[WORKER, NEW]).await?;
        self.prepare(WORKER, on, "3.6").await?;
        let join = "kubeadm join api:6443 --discovery-token-unsafe-skip-ca-verification --ignore-preflight-errors all";
        self.sh(WORKER, &format!("{join} --token {TOKEN}")).await?;
        self.prepare(NEW, NEW, "3.6").await?;
        self.quietly(NEW, "rm /root/kubeadm.yaml").await?;
        self.put(
            NEW,
            "/root/old.conf",
            &self.quietly(on, "cat /etc/kubernetes/admin.conf").await?,
        )?;
        let token = self.eventually(on, "kubectl create token default").await?;
        let rebuild = format!(
            "requorum kube rebuild --from s3://{BUCKET}/{PREFIX}/first --snapshots s3://{BUCKET}/{PREFIX}/second \
             --region eu-central-1 --identity /root/bundle.key --ignore-preflight-errors SystemVerification --yes"
        );
        self.check_refusals(&rebuild, &identity).await?;
        let is_shown = "(requorum status -o json || true) | grep 'bundle can.t be saved'";
        self.holds("another node shows a failing bundle", on, is_shown).await?;
        self.sh(ALL[1], "mv /root/ca.key /etc/kubernetes/pki").await?;
        self.set(on, "REQUORUM_REHEARSAL_INTERVAL=43200s").await?;
        self.sh(on, "systemctl restart requorum").await?;
        self.eventually(on, IS_SAVED).await?;
        self.holds("that ends with its cause", on, IS_PROTECTED).await?;
        self.eventually(on, "requorum save").await?;

        self.print("all three machines of the control plane are gone");
        ALL.iter().try_for_each(|name| self.hosts.lose(name).map(drop))?;
        let (lost, rebuild) = (Instant::now(), rebuild + " --kubeconfig /root/old.conf");
        self.point_to(WORKER, NEW).await?;
        self.interrupt(&rebuild).await?;
        self.print(self.sh(NEW, &rebuild).await?);
        let secret = "kubectl --kubeconfig /root/old.conf get secret db -o jsonpath={.data.word} | base64 -d | grep -x secret";
        self.holds("an old kubeconfig reads the Secret", NEW, secret).await?;
        let took = format!("after {:.0?}, with three interruptions", lost.elapsed());
        self.print(&took);
        self.checks.note("the API serves within 3 minutes", lost.elapsed() <= API_WITHIN, took);
        self.check_rebuilt(token.trim()).await?;
        self.check_second_rebuild(&rebuild).await?;
        self.add_a_node(&certificates, &identity).await
    }

    async fn check_second_rebuild(&mut self, rebuild: &str) -> Result<(), Trouble> {
        self.refuses(NEW, rebuild, "already has a cluster").await;
        self.hosts.launch(&[ADDED]).await?;
        self.prepare(ADDED, NEW, "3.6").await?;
        self.copy_to_added(["/root/bundle.key", "/root/old.conf"]).await?;
        let other = rebuild.replace("/second", "/third") + " --dry-run";
        self.refuses(NEW, &other, "member exists").await;
        for (flags, why) in [
            ("", "was begun in"),
            ("--again --address 192.0.2.1", "does not have the address"),
            ("--again --snapshot 2h", "no snapshot that old"),
            ("--again", "answers at api:6443"),
        ] {
            self.refuses(ADDED, &format!("{other} {flags}"), why).await;
        }
        self.point_to(ADDED, ADDED).await?;
        let line = format!(
            "name=$( ({other} --again --bundle none 2>&1 || true) | grep -o 'etcd3/[^,]*age' | tail -n 1)
             {other} --again --snapshot 2m --bundle $name >/root/said
             grep 'old agent reported' /root/said; grep REHEARSAL_INTERVAL /root/said"
        );
        self.holds("an earlier state has the last settings, and a warning", ADDED, &line).await?;
        self.check_late_api_server(&other.replace("--yes --kubeconfig", "--again --kubeconfig"))
            .await
    }

    /// An API server begins to answer during the question, and still does when a rebuild is resumed.
    async fn check_late_api_server(&mut self, dry_run: &str) -> Result<(), Trouble> {
        let plan = self.sh(ADDED, &format!("{dry_run} -o json 2>/dev/null")).await?;
        let rebuild = dry_run.replace(" --dry-run", "");
        let asks = format!(
            "cd /root; mkfifo answer; setsid script -qec '{rebuild}' /dev/null <>answer &>said &
             until grep -qs y/N said; do kill -0 $!; sleep 0.05; done"
        );
        self.sh(ADDED, &asks).await?;
        self.point_to(ADDED, NEW).await?;
        self.sh(ADDED, "echo y >/root/answer").await?;
        self.holds("the API is checked after the question", ADDED, "grep 'answers at' /root/said")
            .await?;
        let begun = "/etc/kubernetes/pki/requorum-rebuild.json";
        let choices =
            plan.replacen('{', &format!(r#"{{"flags": "--from s3://{BUCKET}/{PREFIX}/first","#), 1);
        for on in [ADDED, NEW] {
            self.put(on, begun, &choices)?;
        }
        self.refuses(ADDED, dry_run, "answers at api:6443").await;
        self.holds("its own API server does not count", NEW, &dry_run.replace("/third", "/second"))
            .await?;
        self.sh(NEW, &format!("rm {begun}")).await?;
        self.sh(ADDED, &format!("rm {begun}")).await.map(drop)
    }

    async fn copy_to_added(&self, files: [&str; 2]) -> Result<(), Trouble> {
        for file in files {
            self.put(ADDED, file, &self.quietly(NEW, &format!("cat {file}")).await?)?;
        }
        Ok(())
    }

    /// Kills the command three times: while a rival waits at its question, with a kubelet, and with a failing API server.
    async fn interrupt(&mut self, rebuild: &str) -> Result<(), Trouble> {
        let manifest = "/etc/kubernetes/manifests/etcd.yaml";
        let until = |test: &str| format!("until {test}; do kill -0 $!; sleep 0.05; done");
        let [first, second] = [manifest, "/var/lib/kubelet/config.yaml"].map(|file| {
            format!("{rebuild} & {}; kill $!; wait $! || true", until(&format!("test -s {file}")))
        });
        let rival = rebuild.replace("/second", "/rival").replace("SystemVerification --yes", "all");
        let asks = until("grep -qs y/N said");
        let line = format!(
            "cd /root; mkfifo answer; script -qec '{rival}' /dev/null <>answer >said & {asks}
             {first}; echo y >answer; wait; {second}"
        );
        self.sh(NEW, &line).await?;
        self.holds("of two rebuilds only one begins", NEW, "grep 'was begun in' /root/said")
            .await?;
        let advice = "requorum status >/run/status; grep 'kube rebuild' /run/status; test -z \"$(grep bootstrap /run/status)\"";
        self.holds("`status` says to repeat the rebuild", NEW, advice).await?;
        for damage in [format!("mv {manifest} /root"), format!("touch {manifest}")] {
            self.sh(NEW, &damage).await?;
            self.refuses(NEW, rebuild, "is missing or empty").await;
        }
        let server = "/etc/kubernetes/manifests/kube-apiserver.yaml";
        let fails = until("grep -qs mistyped /var/log/pods/*apiserver*/*/*.log");
        let line = format!(
            "mv /root/etcd.yaml {manifest}; sed -i s/allow-privileged/mistyped/ {server}
             {rebuild} & {fails}; kill $!; wait; sed -i s/mistyped/allow-privileged/ {server}"
        );
        self.sh(NEW, &line).await.map(drop)
    }

    async fn add_a_node(
        &mut self,
        certificates: &Certificates,
        identity: &Identity,
    ) -> Result<(), Trouble> {
        let on = ADDED;
        self.copy_to_added([ENCRYPTION, "/etc/requorum/identity.age"]).await?;
        for line in
            self.quietly(NEW, "grep ^REQUORUM_SNAPSHOT_ /etc/requorum/environment").await?.lines()
        {
            self.set(on, line).await?;
        }
        // Until it joins, it is a workstation. A full disk must not pass for a gap in the history.
        let list = format!(
            "mkdir /root/small; mount -t tmpfs -o size=64k none /root/small; TMPDIR=/root/small \
             AWS_REGION=eu-central-1 requorum kube deleted -o json --snapshots s3://{BUCKET}/{PREFIX}/second"
        );
        self.refuses(on, &list, "to download a snapshot").await;
        let patch = in_language("json").next().unwrap_or_default();
        self.put(on, "/etc/kubernetes/patches/kube-apiserver+json.json", patch)?;
        self.join_with_kubeadm(on, certificates, PATCHES).await?;
        let [old, new] = ["first", "second"].map(|it| format!("s3://{BUCKET}/{PREFIX}/{it}"));
        let with_old = format!("requorum setup --snapshots {old} --region eu-central-1 --yes");
        for flag in ["", "--rollback"] {
            self.refuses(on, &format!("{with_old} {flag}"), &format!("was rebuilt in {new}")).await;
        }
        self.follow(on, SET_UP, &[("s3://BUCKET/PREFIX", &new)]).await?;
        self.follow(on, SAVE_BUNDLES, &[("age1...", &identity.to_public().to_string())]).await?;
        let works = format!("kubectl get secret db; {IS_PROTECTED}; {IS_SAVED}");
        self.holds("a second node joins, and is protected", on, &works).await
    }

    async fn turn_bundles_on(&mut self, identity: &Identity) -> Result<(), Trouble> {
        self.holds(
            "doctor mentions the bundle",
            ALL[0],
            "(requorum doctor || true) | grep 'ok  *bundle  *off'",
        )
        .await?;
        let of_nodes = Identity::generate();
        for on in ALL {
            self.put(on, "/etc/requorum/nodes.age", of_nodes.to_string().expose_secret())?;
            self.set(on, "REQUORUM_SNAPSHOT_IDENTITY_FILE=/etc/requorum/nodes.age").await?;
            self.set(on, &format!("REQUORUM_SNAPSHOT_RECIPIENTS={}", of_nodes.to_public())).await?;
            let setup = |key: &Identity| {
                format!("requorum setup --bundle-recipient {} --yes", key.to_public())
            };
            self.refuses(on, &setup(&of_nodes), "this node's snapshot key").await;
            self.sh(
                on,
                &format!("{} 2>&1 | grep sha256:; systemctl restart requorum", setup(identity)),
            )
            .await?;
        }
        Ok(())
    }

    /// Turns encryption on by editing the manifests, so kubeadm's configuration does not have it.
    async fn rotate_keys(&mut self) -> Result<(), Trouble> {
        let flags = format!("    - --encryption-provider-config={ENCRYPTION}");
        let edit = format!(
            "cd /etc/kubernetes; sed '/- kube-apiserver$/a\\{flags}' manifests/kube-apiserver.yaml >new; \
             mv new manifests/kube-apiserver.yaml"
        );
        for (providers, restart, write) in [
            (
                &[FIRST, PLAIN][..],
                &*edit,
                "kubectl create secret generic db --from-literal word=secret",
            ),
            (
                &[SECOND, FIRST, PLAIN],
                "kill -KILL $old",
                "kubectl get secrets -A -o json | kubectl replace -f -",
            ),
        ] {
            let config = format!(
                "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n\
                 resources: [{{resources: [secrets], providers: [{}]}}]\n",
                providers.join(", ")
            );
            let mut old = Vec::new();
            for on in ALL {
                self.put(on, ENCRYPTION, &config)?;
                old.push(
                    self.sh(on, &format!("old=$(pgrep -x kube-apiserver); echo $old; {restart}"))
                        .await?,
                );
            }
            for (on, old) in ALL.into_iter().zip(old) {
                self.eventually(
                    on,
                    &format!(
                        "test ! -e /proc/{}; kubectl get --raw /readyz; {IS_SAVED}",
                        old.trim()
                    ),
                )
                .await?;
            }
            self.eventually(ALL[0], write).await?;
        }
        self.sh(ALL[0], "kubectl create configmap old; kubectl delete configmap old").await?;
        self.sh(ALL[0], "kubectl delete secret db; requorum kube deleted | grep secret/db").await?;
        let with_old_keys = format!(
            "cp {ENCRYPTION} /root/keys; trap 'cp /root/keys {ENCRYPTION}' EXIT; sed -i s/second/third/ {ENCRYPTION}
             requorum kube undelete secret/db --encryption-provider-config /root/keys --dry-run"
        );
        self.refuses(ALL[0], &with_old_keys, "could not read it").await;
        self.sh(ALL[0], "requorum kube undelete secret/db --because oops --yes").await.map(drop)
    }

    async fn check_refusals(&mut self, rebuild: &str, identity: &Identity) -> Result<(), Trouble> {
        let before = self.quietly(NEW, FILES).await?;
        let printed = self
            .quietly(ALL[0], "requorum setup --dry-run 2>&1 | grep -o 'sha256:[0-9a-f]*'")
            .await?;
        for (identity, fingerprint, why) in [
            (&Identity::generate(), printed.trim(), "does not decrypt"),
            (identity, &"0".repeat(64), "not signed by"),
            (identity, printed.trim(), "still reports: etcd"),
        ] {
            self.put(NEW, "/root/bundle.key", identity.to_string().expose_secret())?;
            self.refuses(NEW, &format!("{rebuild} --fingerprint {fingerprint}"), why).await;
        }
        let after = self.quietly(NEW, FILES).await?;
        self.checks.equal("a refusal changes nothing", &after, &before);
        Ok(())
    }

    async fn check_rebuilt(&mut self, token: &str) -> Result<(), Trouble> {
        let whoami = format!(
            "kubectl --kubeconfig /dev/null -s https://api:6443 --certificate-authority /etc/kubernetes/pki/ca.crt \
             --token {token} auth whoami | grep serviceaccount:default:default"
        );
        self.holds("an old token of a service account works", NEW, &whoami).await?;
        self.holds("the new cluster is protected", NEW, IS_PROTECTED).await?;
        self.holds("it saves a bundle of its own", NEW, IS_SAVED).await?;
        let undelete = format!(
            "requorum kube undelete cm/old --snapshots s3://{BUCKET}/{PREFIX}/first --because oops --yes | \
             grep 'belongs to another cluster'; kubectl get configmap old"
        );
        self.holds("a deletion in the old cluster is undone", NEW, &undelete).await?;
        self.sh(NEW, &format!("kubectl delete node {}", ALL.join(" "))).await?;
        // The snapshot shows the worker as ready too, so it has to run a new pod.
        let spec = format!(r#"{{"spec":{{"hostNetwork":true,"nodeName":"{WORKER}"}}}}"#);
        self.sh(
            NEW,
            &format!("kubectl run new --image drill.test/pause:3.10.1 --overrides '{spec}'"),
        )
        .await?;
        let is_ready = format!("kubectl wait --for condition=Ready pod/new node/{WORKER}");
        self.holds("the worker is ready without joining again", NEW, &is_ready).await
    }
}
