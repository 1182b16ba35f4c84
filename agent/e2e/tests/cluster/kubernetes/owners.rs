//! Tests that the garbage collector leaves chains of owners alone once they are back.

use super::undelete::Shop;
use crate::cluster::{etcd_dir, program};
use sim_drill::cluster::{Cluster, DrillOptions};
use sim_pace::Pace;

/// `UNDELETE_ROUNDS` sets another number. Without the temporary Lease most rounds fail.
const ROUNDS: usize = 3;
const UIDS: &str = "get widget/three sts/db pvc/data-db-0 pv/data widget/four widget/below deploy/app \
                    -o jsonpath={.items[*].metadata.uid}";
const OWNED: &str = "get controllerrevisions,rs -l tree -o jsonpath={.items[*].metadata.uid}";

impl Shop<'_> {
    /// Creates an object that a widget owns.
    async fn create_below(&self, widget: &str, object: &str) {
        let uid = self.kubectl(&format!("get widget {widget} -o jsonpath={{.metadata.uid}}")).await;
        let owner =
            format!("{{apiVersion: example.com/v1, kind: Widget, name: {widget}, uid: {uid}}}");
        self.create(&object.replace("OWNER", &format!("ownerReferences: [{owner}]"))).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes: make test-system SUITES=kubernetes"]
async fn three_and_four_levels_of_owners_stay() {
    // With the short timers the agents would take most of a core for all rounds.
    let options =
        DrillOptions { pace: Pace::Production, ..DrillOptions::new(etcd_dir(), program()) };
    let cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    let shop = Shop::open(&cluster).await;
    let widget = |metadata| {
        format!("{{apiVersion: example.com/v1, kind: Widget, metadata: {{{metadata}}}}}")
    };
    let pods = |label| {
        format!(
            "selector: {{matchLabels: {{tree: {label}}}}},
             template: {{metadata: {{labels: {{tree: {label}}}}}, spec: {{containers: [{{name: it, image: it}}]}}}}"
        )
    };
    shop.create(&widget("name: three")).await;
    shop.create(&widget("name: four")).await;
    shop.create_below("four", &widget("name: below, OWNER")).await;
    let deployment = format!(
        "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: app, OWNER}}, spec: {{{}}}}}",
        pods("four")
    );
    shop.create_below("below", &deployment).await;
    shop.create(
        "{apiVersion: v1, kind: PersistentVolume, metadata: {name: data}, spec: {persistentVolumeReclaimPolicy: Delete,
          capacity: {storage: 1Mi}, accessModes: [ReadWriteMany], csi: {driver: none, volumeHandle: data}}}",
    )
    .await;
    let set = format!(
        "{{apiVersion: apps/v1, kind: StatefulSet, metadata: {{name: db, OWNER}}, spec: {{{},
          persistentVolumeClaimRetentionPolicy: {{whenDeleted: Delete}}, volumeClaimTemplates: [{{metadata: {{name: data}},
          spec: {{accessModes: [ReadWriteMany], resources: {{requests: {{storage: 1Mi}}}}}}}}]}}}}",
        pods("three")
    );
    shop.create_below("three", &set).await;
    let is_bound =
        "get -n shop pvc/data-db-0 -o jsonpath={.status.phase},{.metadata.ownerReferences[0].name}";
    shop.0.eventually(is_bound, |it| it == "Bound,db").await;
    shop.0.eventually(&format!("-n shop {OWNED}"), |it| it.split(' ').count() == 2).await;
    let before = [shop.kubectl(UIDS).await, shop.kubectl(OWNED).await];

    let rounds =
        std::env::var("UNDELETE_ROUNDS").map_or(ROUNDS, |it| it.parse().expect("a number"));
    for round in 1..=rounds {
        shop.kubectl("delete widget three four").await;
        shop.0
            .eventually(
                "get -n shop pods,pvc,controllerrevisions,rs -l tree -o name",
                str::is_empty,
            )
            .await;
        shop.kubectl("delete pv data").await; // as its provisioner would
        shop.undelete("widget/three widget/four pv/data -n shop", 0, "wrote 9 objects").await;
        shop.0.eventually(is_bound, |it| it == "Bound,db").await;
        assert_eq!([shop.kubectl(UIDS).await, shop.kubectl(OWNED).await], before, "round {round}");
        assert!(!shop.kubectl("get leases -A -o name").await.contains("requorum"));
    }
}
