//! The steps of the drills with the chart: a Kubernetes cluster with a network for pods, volumes that each have a file
//! system, and the release `etcd` with TLS. All commands run on the first host.

use super::{control_plane::TOKEN, guides::INSTALL_THE_CHART};
use crate::{
    client_url::ClientUrl,
    hosts::{kubeadm_host::TOOLS, test_cluster::HostCluster},
    verdict,
};
use serde_json::json;
use sim_stores::{
    stores::{BUCKET, Client, PREFIX},
    trouble::Trouble,
};
use std::fs;

pub(super) const ON: &str = "etcd1";
/// Each pod has a Service with the next node port.
const FIRST_PORT: usize = 30_000;
const PODS_MAX: usize = 5;

/// The line that installs a release with the drill's values, under a prefix of its own.
pub(super) fn install(release: &str, prefix: &str) -> String {
    format!(
        "helm install {release} /root/deploy/helm/requorum -f /root/values.json --set existingSecret=stores \
         --set snapshots=s3://{BUCKET}/{PREFIX}/{prefix}"
    )
}

/// A command of the agent in a pod.
pub(super) fn ask(pod: &str, words: &str) -> String {
    format!("kubectl exec {pod} -c agent -- requorum {words}")
}

impl HostCluster {
    /// Installs the chart, and runs the steps of a drill. An error gets the state and the logs of the pods.
    pub(in crate::hosts) async fn with_chart(
        &mut self,
        steps: impl AsyncFnOnce(&mut Self) -> Result<(), Trouble>,
    ) -> Result<(), Trouble> {
        self.writer.rest().await?;
        self.build_for_pods().await?;
        let run = async {
            self.install_chart().await?;
            steps(self).await
        };
        let Err(why) = run.await else { return Ok(()) };
        let line = "kubectl get pods,pvc -o wide; for pod in $(kubectl get pods -o name); do
            kubectl logs $pod -c agent --tail 25 || true; kubectl logs $pod -c etcd --tail 5 || true; done";
        Err(Trouble(format!("{why}\n{}", self.quietly(ON, line).await.unwrap_or_else(|it| it.0))))
    }

    async fn build_for_pods(&self) -> Result<(), Trouble> {
        let dir = self.hosts.settings.binary.with_file_name("../drill-image");
        let read = |name| {
            fs::read(dir.join(name))
                .map_err(|why| Trouble::of(format!("{name}: run .ci/image"), why))
        };
        let ips = Vec::from_iter(self.hosts.nodes.iter().map(|it| &*it.machine.ip));
        for (number, node) in self.hosts.nodes.iter().enumerate() {
            node.machine.put("/root/image.tar", read("image.tar")?, 0o600)?;
            node.machine.put("/root/chart.tgz", read("chart.tgz")?, 0o600)?;
            self.put(&node.name, "/root/network", include_str!("pod-network.sh"))?;
            self.point_to(&node.name, ON).await?;
            let line = format!(
                "sh /root/network {number} {}; systemctl -q enable --now containerd
                 for image in {TOOLS}/images/*.tar /root/image.tar; do ctr -n k8s.io images import $image; done
                 mkdir -p /root/deploy/helm; tar -C /root/deploy/helm -xf /root/chart.tgz",
                ips.join(" ")
            );
            self.quietly(&node.name, &line).await?;
        }
        self.write_config(ON, "3.5").await?;
        let line = format!(
            "echo 'clusterDNS: [{}]' >>/root/kubeadm.yaml; kubeadm init --config /root/kubeadm.yaml",
            ips[0]
        );
        self.sh(ON, &line).await?;
        let line = "systemctl start kube-proxy coredns; kubectl taint node etcd1 node-role.kubernetes.io/control-plane- >&2
            kubectl label namespace default pod-security.kubernetes.io/enforce=restricted >&2; cat $KUBECONFIG";
        let admin = self.quietly(ON, line).await?;
        for node in &self.hosts.nodes[1..] {
            let line = format!(
                "kubeadm join api:6443 --token {TOKEN} --discovery-token-unsafe-skip-ca-verification \
                 --ignore-preflight-errors SystemVerification"
            );
            self.sh(&node.name, &line).await?;
            self.put(&node.name, "/etc/kubernetes/admin.conf", &admin)?;
            self.quietly(&node.name, "systemctl start kube-proxy").await?;
        }
        Ok(())
    }

    async fn install_chart(&mut self) -> Result<(), Trouble> {
        let of = |release: &str| {
            [format!("*.{release}-peers.default.svc.cluster.local"), release.into()]
        };
        let mut names = [of("etcd"), of("moved")].concat();
        names.push(self.hosts.nodes[0].machine.ip.clone());
        for authority in self.hosts.settings.authority.iter() {
            for (file, text) in authority.secret(names.clone())? {
                self.put(ON, &format!("/root/tls/{file}"), &text)?;
            }
        }
        let stores = self.hosts.stores.env(Client::Node);
        self.put(
            ON,
            "/root/stores.env",
            &String::from_iter(stores.iter().map(|(name, it)| format!("{name}={it}\n"))),
        )?;
        let values = json!({
            "etcd": { "image": { "repository": "drill.test/etcd", "tag": self.etcd_tag("3.5").await? } },
            "persistence": { "storageClass": "drill" },
            "tls": { "existingSecret": "tls" },
        });
        self.put(ON, "/root/values.json", &values.to_string())?;
        self.quietly(ON, "kubectl create secret generic tls --from-file /root/tls").await?;
        let services = (0..PODS_MAX).map(|pod| {
            json!({ "apiVersion": "v1", "kind": "Service", "metadata": { "name": format!("drill-{pod}") }, "spec": {
                "type": "NodePort", "publishNotReadyAddresses": true, "ports": [{ "port": 2379, "nodePort": FIRST_PORT + pod }],
                "selector": { "statefulset.kubernetes.io/pod-name": format!("etcd-{pod}") },
            }})
        });
        self.quietly(
            ON,
            &format!(
                "echo '{}' | kubectl create -f -",
                String::from_iter(services.map(|it| it.to_string()))
            ),
        )
        .await?;
        self.add_volumes("default", &[("etcd-0", 0), ("etcd-1", 0), ("etcd-2", 1)]).await?;
        self.follow(ON, INSTALL_THE_CHART, &[("=stores", "=stores -f values.json")]).await?;
        self.inc = 1;
        self.pods_are_protected(3).await?;
        self.writer.move_to(&self.pod_urls(3)?).await?;
        self.load().await
    }

    pub(super) async fn etcd_tag(&self, version: &str) -> Result<String, Trouble> {
        Ok(self.quietly(ON, &format!("cat {TOOLS}/etcd-{version}.tag")).await?.trim().into())
    }

    pub(super) fn pod_urls(&self, pods: usize) -> Result<Vec<ClientUrl>, Trouble> {
        let tls = self.hosts.settings.authority.as_ref().map(|it| it.client()).transpose()?;
        let url = |pod| format!("https://{}:{}", self.hosts.nodes[0].machine.ip, FIRST_PORT + pod);
        Ok((0..pods).map(|pod| ClientUrl { url: url(pod), tls: tls.clone() }).collect())
    }

    /// Makes an empty volume for the next claim of each pod, on the node with that number if there are so many.
    pub(super) async fn add_volumes(
        &self,
        namespace: &str,
        pods: &[(&str, usize)],
    ) -> Result<(), Trouble> {
        for (pod, node) in pods {
            let node = &self.hosts.nodes[*node % self.hosts.nodes.len()].name;
            let line =
                "dir=$(mktemp -d /srv/volume-XXXXXX); mount -t tmpfs tmpfs $dir; echo -n $dir";
            self.offer_volume((namespace, pod), node, &self.quietly(node, line).await?).await?;
        }
        Ok(())
    }

    pub(super) async fn offer_volume(
        &self,
        (namespace, pod): (&str, &str),
        node: &str,
        path: &str,
    ) -> Result<(), Trouble> {
        let on_node =
            json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": [node] });
        let volume = json!({ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "generateName": "drill-" }, "spec": {
            "capacity": { "storage": "100Gi" }, "accessModes": ["ReadWriteOnce"], "storageClassName": "drill",
            "claimRef": { "namespace": namespace, "name": format!("data-{pod}") }, "local": { "path": path },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [on_node] }] } },
        }});
        self.quietly(ON, &format!("echo '{volume}' | kubectl create -f -")).await.map(drop)
    }

    /// The node and the directory of a pod's volume.
    pub(super) async fn volume_of(&self, pod: &str) -> Result<(String, String), Trouble> {
        let line = format!(
            "kubectl get pv $(kubectl get pvc data-{pod} -o jsonpath={{.spec.volumeName}}) \
             -o jsonpath='{{..values[0]}} {{.spec.local.path}}'"
        );
        let printed = self.quietly(ON, &line).await?;
        let both = printed.split_once(' ').map(|(node, path)| (node.into(), path.into()));
        both.ok_or_else(|| Trouble(format!("{pod} has no volume")))
    }

    /// Waits until so many pods serve clients as voters.
    pub(super) async fn pods_serve(&self, pods: usize) -> Result<(), Trouble> {
        let urls = self.pod_urls(pods)?;
        self.hosts
            .until("all pods serve", async |_| verdict::all_serve(&urls, pods).await.then_some(()))
            .await
    }

    /// The same, and until `status` says that they are protected in the expected incarnation.
    pub(super) async fn pods_are_protected(&mut self, pods: usize) -> Result<(), Trouble> {
        self.pods_serve(pods).await?;
        self.eventually(
            ON,
            &format!("{} | grep -A 99 '^HEALTHY' | grep 'protected  yes'", ask("etcd-0", "status")),
        )
        .await?;
        let status = self.quietly(ON, &ask("etcd-0", "status -o json")).await?;
        let status = crate::status::Status(
            serde_json::from_str(&status).map_err(|why| Trouble::of("status", why))?,
        );
        self.checks.equal(
            "the cluster is protected in the expected incarnation",
            &status.inc(),
            &self.inc,
        );
        Ok(())
    }

    /// Checks how long after the start of the newest pod all three serve.
    pub(super) async fn check_served_within(
        &mut self,
        what: &str,
        limit: u64,
    ) -> Result<(), Trouble> {
        self.eventually(ON, "test $(kubectl get pods -o jsonpath='{..startTime}' -l apps.kubernetes.io/pod-index | wc -w) = 3").await?;
        self.pods_serve(3).await?;
        let line = "now=$(date +%s); started=$(kubectl get pods -o jsonpath='{..startTime}' | xargs -n 1 | sort | tail -n 1)
            echo $((now - $(date +%s -d $started)))";
        let took = self.quietly(ON, line).await?.trim().parse().unwrap_or(u64::MAX);
        self.print(format!("{what} {took} s after the start of the last pod"));
        self.checks.note(format!("{what} within {limit} s"), took <= limit, format!("{took} s"));
        self.pods_are_protected(3).await?;
        self.check_writes_are_kept().await
    }

    pub(super) async fn check_writes_are_kept(&mut self) -> Result<(), Trouble> {
        self.load().await?;
        let members = Vec::from_iter((0..).map(|pod| format!("etcd-{pod}")).zip(self.pod_urls(3)?));
        let (content, _) = verdict::compare(&mut self.checks, &mut self.writer, &members).await?;
        let lost = verdict::lost(&self.writer.so_far(), &content).len();
        self.checks.equal("no acknowledged write is lost", &lost, &0);
        self.writer.go_on();
        Ok(())
    }

    /// Writes so many megabytes that do not compress.
    pub(super) async fn fill(&self, megabytes: usize) -> Result<(), Trouble> {
        let mut client = verdict::connect_patiently(&self.pod_urls(1)?[0]).await?;
        let (mut random, mut value) =
            (fastrand::Rng::with_seed(megabytes as u64), vec![0; 100_000]);
        for number in 0..megabytes * 10 {
            random.fill(&mut value);
            let put =
                client.put(format!("ballast/{megabytes}/{number}"), value.clone(), None).await;
            put.map_err(|why| Trouble::of("the database can't be filled", why))?;
        }
        Ok(())
    }
}
