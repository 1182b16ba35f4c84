//! The drills with the chart: one step for each event in `docs/guides/run-in-kubernetes.md#what-it-survives`.

use super::{
    chart::{ON, ask, install},
    guides::{
        ATTEST_A_VOLUME, GET_A_NEW_VOLUME, GROW, KEEP_A_VOLUME, MOVE_FROM_A_CHART, SHRINK,
        START_WITHOUT_STORES, UPGRADE_ETCD,
    },
};
use crate::{
    hosts::test_cluster::{DWELL, HostCluster},
    registers::Registers,
};
use sim_stores::{
    stores::{BUCKET, PREFIX},
    trouble::Trouble,
};
use std::{
    path::Path,
    time::{Duration, Instant},
};

/// The pods with the numbers of their nodes.
const PODS: [(&str, usize); 3] = [("etcd-0", 0), ("etcd-1", 0), ("etcd-2", 1)];
const ROLLED_OUT: &str = "kubectl rollout status statefulset/etcd --timeout 5m";
const ALL_PODS: &str = "-l app.kubernetes.io/instance=etcd,apps.kubernetes.io/pod-index";
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Those of the chart, and not of the control plane.
const ETCDS: &str = "pgrep -x etcd -u 1000";

impl HostCluster {
    pub(in crate::hosts) async fn statefulset_short(&mut self) -> Result<(), Trouble> {
        // It warns that the drill's bucket keeps no versions.
        let line = format!("{} || test $? = 22", ask("etcd-0", "doctor"));
        self.holds("`doctor` finds no fault", ON, &line).await?;
        self.delete_claims(&PODS[1..]).await
    }

    pub(in crate::hosts) async fn statefulset(&mut self) -> Result<(), Trouble> {
        self.fill(10).await?;
        self.statefulset_short().await?;
        self.upgrade_etcd("3.5", "3.6").await?;
        self.drain().await?;
        self.restart_all().await?;
        self.upgrade_etcd("3.6", "3.7").await?;
        self.crash_agents_and_bucket().await?;
        self.bring_old_volume_back().await?;
        self.rebind().await?;
        self.damage().await?;
        self.grow_and_shrink().await?;
        self.change_prefix().await?;
        self.start_copies().await?;
        self.reinstall(&PODS, 30).await?;
        self.fill(90).await?;
        self.reinstall(&[("etcd-0", 0), ("etcd-1", 1), ("etcd-2", 1)], 120).await?;
        self.cut_node_off().await
    }

    pub(in crate::hosts) async fn statefulset_random(
        &mut self,
        porcupine: &Path,
    ) -> Result<(), Trouble> {
        let registers = Registers::start(&self.pod_urls(3)?);
        let mut random = fastrand::Rng::new();
        self.print(format!("the events follow from seed {}", random.get_seed()));
        for _ in 0..20 {
            let mut pods = PODS;
            random.shuffle(&mut pods);
            match random.u8(..10) {
                0 => self.roll("kubectl rollout restart statefulset/etcd").await,
                1 => self.drain().await,
                2 => self.restart_all().await,
                3 => self.crash_agents_and_bucket().await,
                4 => self.delete_claims(&pods[..1]).await,
                5 => self.delete_claims(&pods[..2]).await,
                6 => self.reinstall(&PODS, 30).await,
                7 => self.bring_old_volume_back().await,
                8 => self.grow_and_shrink().await,
                _ => self.start_clone().await,
            }?;
        }
        let verdict = registers.verdict(porcupine, &self.hosts.dir().join("history.json")).await?;
        let what = format!("the history of {} operations is linearizable", registers.answered());
        self.checks.equal(&what, &&*verdict, &"Ok");
        Ok(())
    }

    async fn upgrade_etcd(&mut self, from: &str, to: &str) -> Result<(), Trouble> {
        let (began, tag) = (Instant::now(), self.etcd_tag(to).await?);
        self.follow(ON, UPGRADE_ETCD, &[("v3.6.17", &tag)]).await?;
        let old = self.etcd_tag(from).await?;
        self.quietly(ON, &format!("sed -i s/{old}/{tag}/ /root/values.json")).await?;
        self.check_undisturbed(began).await
    }

    async fn roll(&mut self, line: &str) -> Result<(), Trouble> {
        let began = Instant::now();
        self.sh(ON, &format!("{line}; {ROLLED_OUT}")).await?;
        self.check_undisturbed(began).await
    }

    async fn drain(&mut self) -> Result<(), Trouble> {
        self.roll("kubectl drain etcd2 --delete-emptydir-data; kubectl uncordon etcd2").await
    }

    async fn check_undisturbed(&mut self, since: Instant) -> Result<(), Trouble> {
        self.pods_are_protected(3).await?;
        let pause = self.longest_pause(since);
        self.checks.note(
            "writes pause for at most 2 s",
            pause <= PAUSE_MAX,
            format!("{pause:.1?}"),
        );
        self.check_writes_are_kept().await
    }

    async fn scale_to(&self, pods: usize) -> Result<(), Trouble> {
        let line = format!("kubectl scale statefulset/etcd --replicas {pods}");
        self.sh(ON, &line).await?;
        self.eventually(
            ON,
            &format!("test $(kubectl get pods {ALL_PODS} -o name | wc -l) = {pods}"),
        )
        .await
        .map(drop)
    }

    async fn restart_all(&mut self) -> Result<(), Trouble> {
        self.sh(ON, &format!("kubectl delete pods {ALL_PODS}")).await?;
        self.pods_serve(3).await?;
        self.scale_to(0).await?;
        self.print("the bucket is down when the pods come back");
        self.hosts.cut_stores(true);
        self.scale_to(3).await?;
        for (pod, _) in PODS {
            let line = format!("({} || true) | grep start-without-stores", ask(pod, "status"));
            self.holds("`status` says how to start etcd", ON, &line).await?;
            self.follow(ON, START_WITHOUT_STORES, &[("etcd-0", pod)]).await?;
        }
        self.pods_serve(3).await?;
        self.hosts.cut_stores(false);
        self.pods_are_protected(3).await?;
        self.check_writes_are_kept().await
    }

    async fn crash_agents_and_bucket(&mut self) -> Result<(), Trouble> {
        let (began, before) = (Instant::now(), self.quietly(ON, ETCDS).await?);
        self.hosts.cut_stores(true);
        self.sh(ON, "kill -KILL $(pgrep -xf 'requorum agent')").await?;
        self.eventually(ON, &format!("({} || true) | grep ^UNKNOWN", ask("etcd-0", "status")))
            .await?;
        self.hosts.cut_stores(false);
        self.check_undisturbed(began).await?;
        // A test of a restore has an etcd of its own.
        let after = self.quietly(ON, ETCDS).await?;
        let has_ended = |pid| !after.lines().any(|it| it == pid);
        self.checks.equal(
            "no member was restarted",
            &before.lines().take(2).any(has_ended),
            &false,
        );
        Ok(())
    }

    async fn delete_claims(&mut self, pods: &[(&str, usize)]) -> Result<(), Trouble> {
        self.add_volumes("default", pods).await?;
        let objects =
            String::from_iter(pods.iter().map(|(pod, _)| format!(" pvc/data-{pod} pod/{pod}")));
        self.follow(ON, GET_A_NEW_VOLUME, &[(" pvc/data-etcd-1 pod/etcd-1", &objects)]).await?;
        if pods.len() == 1 {
            return self.check_served_within("the member is replaced", 60).await;
        }
        self.inc += 1;
        self.check_served_within("the cluster is restored", 30).await
    }

    async fn reinstall(&mut self, pods: &[(&str, usize)], limit: u64) -> Result<(), Trouble> {
        self.sh(ON, "helm uninstall etcd; kubectl delete pvc -l app.kubernetes.io/instance=etcd")
            .await?;
        self.add_volumes("default", pods).await?;
        self.sh(ON, &install("etcd", "first")).await?;
        self.inc += 1;
        self.check_served_within("the cluster is restored", limit).await
    }

    async fn damage(&mut self) -> Result<(), Trouble> {
        // The survivor must have every write.
        self.writer.rest().await?;
        let mut line = String::new();
        for (pod, files) in [("etcd-0", "etcd/member"), ("etcd-1", "*")] {
            let dir = self.volume_of(pod).await?.1;
            line += &format!("rm -r {dir}/{files}; ");
        }
        self.sh(ON, &format!("pids=$({ETCDS}); kill -STOP $pids; {line}kill -KILL $pids")).await?;
        self.writer.go_on();
        self.inc += 1;
        self.pods_are_protected(3).await?;
        self.check_writes_are_kept().await
    }

    /// Checks that a pod says this, and runs no etcd.
    async fn check_refusal(&mut self, what: &str, pod: &str, text: &str) -> Result<(), Trouble> {
        self.holds(what, ON, &format!("kubectl logs {pod} -c agent | grep '{text}'")).await?;
        tokio::time::sleep(DWELL).await;
        let started = self
            .quietly(ON, &format!("kubectl logs {pod} -c etcd | grep -c 'Running: ' || true"))
            .await?;
        self.checks.equal("it starts no etcd", &started.trim(), &"0");
        Ok(())
    }

    async fn bring_old_volume_back(&mut self) -> Result<(), Trouble> {
        let (node, path) = self.volume_of("etcd-1").await?;
        self.delete_claims(&PODS[1..2]).await?;
        self.offer_volume(("default", "etcd-1"), &node, &path).await?;
        self.follow(ON, GET_A_NEW_VOLUME, &[]).await?;
        self.check_refusal("an old volume takes no seat", "etcd-1", "takes no seat").await?;
        self.delete_claims(&PODS[1..2]).await
    }

    /// The volume gets a new claim, and can't sign off before.
    async fn rebind(&mut self) -> Result<(), Trouble> {
        let (node, path) = self.volume_of("etcd-1").await?;
        self.offer_volume(("default", "etcd-1"), &node, &path).await?;
        self.hosts.cut_stores(true);
        self.follow(ON, GET_A_NEW_VOLUME, &[]).await?;
        self.hosts.cut_stores(false);
        self.check_refusal("what may be a copy takes no seat", "etcd-1", "keep-volume").await?;
        self.follow(ON, KEEP_A_VOLUME, &[]).await?;
        self.pods_are_protected(3).await?;
        self.check_writes_are_kept().await
    }

    async fn start_clone(&mut self) -> Result<(), Trouble> {
        let line = "kubectl create namespace clone; kubectl -n clone create secret generic stores --from-env-file /root/stores.env";
        self.sh(ON, line).await?;
        self.add_volumes("clone", &PODS[..1]).await?;
        self.sh(
            ON,
            &format!("{} -n clone --set replicas=1,tls.existingSecret=", install("etcd", "first")),
        )
        .await?;
        self.check_refusal(
            "a clone of the namespace takes no seat",
            "-n clone etcd-0",
            "SEATS_DIFFER",
        )
        .await?;
        self.sh(ON, "kubectl delete namespace clone").await.map(drop)
    }

    /// Other releases get the same prefix while the first has no pods, and one begins with its snapshot.
    async fn start_copies(&mut self) -> Result<(), Trouble> {
        self.eventually(ON, &ask("etcd-0", "save")).await?;
        self.scale_to(0).await?;
        self.start_clone().await?;
        self.add_volumes("default", &[("second-0", 0), ("moved-0", 1)]).await?;
        self.sh(
            ON,
            &format!("{} --set replicas=1,tls.existingSecret=", install("second", "first")),
        )
        .await?;
        self.check_refusal("a second release takes no seat", "second-0", "NO_SEAT").await?;
        let values = "=stores -f values.json --set replicas=1";
        let words = [
            ("s3://BUCKET/KEY", "s3://BUCKET/PREFIX/snapshot.db"),
            ("=stores", values),
            ("PASSWORD", "secret"),
        ];
        self.follow(ON, MOVE_FROM_A_CHART, &words).await?;
        let etcdctl = "kubectl exec moved-0 -c agent -- etcdctl --endpoints moved:2379";
        let line = format!("{etcdctl} auth status | grep true");
        self.holds("the copy needs the password", ON, &line).await?;
        self.add_volumes("default", &[("moved-0", 1)]).await?;
        self.sh(ON, "kubectl delete pvc/data-moved-0 pod/moved-0").await?;
        let line = format!("{etcdctl} get --prefix drill/ --limit 1 | grep drill/");
        self.holds("it has the data", ON, &line).await?;
        self.holds("its agent can log in", ON, &ask("moved-0", "save")).await?;
        self.sh(ON, "helm uninstall second moved --wait").await?;
        self.scale_to(3).await?;
        self.pods_are_protected(3).await?;
        self.check_writes_are_kept().await
    }

    async fn grow_and_shrink(&mut self) -> Result<(), Trouble> {
        self.add_volumes("default", &[("etcd-3", 1), ("etcd-4", 1)]).await?;
        self.follow(ON, GROW, &[]).await?;
        self.pods_are_protected(5).await?;
        self.follow(ON, SHRINK, &[]).await?;
        self.pods_are_protected(3).await?;
        self.check_writes_are_kept().await
    }

    async fn change_prefix(&mut self) -> Result<(), Trouble> {
        let set = |prefix: &str| {
            format!(
                "helm upgrade etcd /root/deploy/helm/requorum --reuse-values --set snapshots=s3://{BUCKET}/{PREFIX}/{prefix}"
            )
        };
        self.sh(ON, &set("mistake")).await?;
        self.eventually(ON, "kubectl get pod etcd-2 -o yaml | grep /mistake").await?;
        self.check_refusal(
            "a volume with data founds no cluster",
            "etcd-2",
            "REGISTRY_LOST\\|NOT_FOUNDED",
        )
        .await?;
        self.sh(ON, &format!("{}; kubectl delete pod etcd-2; {ROLLED_OUT}", set("first"))).await?;
        self.pods_are_protected(3).await?;

        self.scale_to(0).await?;
        let key = format!("{PREFIX}/first/requorum/cluster.json");
        self.print(format!("{key} is deleted"));
        self.hosts.stores.objects.delete(BUCKET, &key)?;
        self.add_volumes("default", &[("empty-0", 0)]).await?;
        self.sh(ON, &format!("{} --set replicas=1,tls.existingSecret=", install("empty", "first")))
            .await?;
        self.check_refusal(
            "no empty cluster takes the place of snapshots",
            "empty-0",
            "NOT_FOUNDED",
        )
        .await?;
        self.sh(ON, "helm uninstall empty --wait").await?;
        self.scale_to(3).await?;
        self.pods_are_protected(3).await?;
        self.check_writes_are_kept().await
    }

    /// The second node has two of the three pods.
    async fn cut_node_off(&mut self) -> Result<(), Trouble> {
        self.writer.rest().await?;
        self.hosts.nodes[1].machine.cut()?;
        self.add_volumes("default", &[("etcd-1", 0), ("etcd-2", 0)]).await?;
        let line = "kubectl delete pvc data-etcd-{1,2} --wait=false; kubectl delete pods etcd-{1,2} --force --grace-period 0";
        self.sh(ON, line).await?;
        let status = format!("({} || true)", ask("etcd-1", "status"));
        self.holds(
            "`status` gives the command",
            ON,
            &format!("{status} | grep 'requorum attest etcd-2'"),
        )
        .await?;
        self.holds("it names no unit", ON, &format!("test -z \"$({status} | grep systemctl)\""))
            .await?;
        let (asked, timers) = (Instant::now(), self.hosts.pace.timers());
        self.writer.go_on();
        // Only time can show this: longer than the agents wait for a silent machine.
        tokio::time::sleep(Duration::from_millis((timers.confirm + timers.permanent).0)).await;
        self.checks.equal("there is no second cluster", &self.writer.first_after(asked), &None);
        self.holds("the old pods still run", "etcd2", ETCDS).await?;
        self.hosts.power_off(&[1])?;
        for pod in ["etcd-1", "etcd-2"] {
            self.follow(ON, ATTEST_A_VOLUME, &[("attest etcd-1", &format!("attest {pod}"))])
                .await?;
        }
        self.inc += 1;
        self.pods_are_protected(3).await?;
        self.check_writes_are_kept().await
    }
}
