//! Tests `kube deleted` and `kube undelete`, with another prefix and each provider of encryption.

use super::control_plane::{ControlPlane, DEFINITION, ENCRYPTION, OBJECTS};
use crate::cluster::{self, exits};
use serde_json::Value;
use sim_drill::{cluster::Cluster, status::says, writer::connect};
use std::fs;

const PREFIX: &str = "/other/prefix";

pub(super) struct Shop<'a>(pub(super) ControlPlane<'a>);

impl<'a> Shop<'a> {
    pub(super) async fn open(cluster: &'a Cluster) -> Self {
        let shop = Self(ControlPlane::start(cluster, PREFIX).await);
        shop.write("shop", include_str!("shop.yaml"));
        shop.write("known", ENCRYPTION);
        shop.kubectl("create -f definition").await;
        shop.kubectl("apply -f shop").await;
        shop.0.has_pods(2).await;
        shop.kubectl("set image deploy/web web=second").await;
        shop.runs("second").await;
        shop
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.0.cluster.dir().join(name), text).expect("written");
    }

    pub(super) async fn kubectl(&self, words: &str) -> String {
        self.0.eventually(&format!("-n shop {words}"), |_| true).await
    }

    /// Creates an object that is given as YAML.
    pub(super) async fn create(&self, object: &str) {
        self.write("object", &format!("---\n{object}"));
        self.kubectl("create -f object").await;
    }

    pub(super) async fn runs(&self, image: &str) {
        let words = "get pods -n shop -o jsonpath={.items[*].spec.containers[0].image}";
        self.0.eventually(words, |it| it == format!("{image} {image}")).await;
    }

    pub(super) async fn kube(&self, words: &str, code: i32) -> String {
        let config = self.0.cluster.dir().join("known");
        let line = format!(
            "kube {words} --etcd-prefix {PREFIX} --encryption-provider-config {}",
            config.display()
        );
        exits(&self.0.cluster.hosts[0], &line, code).await
    }

    pub(super) async fn undelete(&self, words: &str, code: i32, expected: &str) {
        let said = self.kube(&format!("undelete {words} --because oops --yes"), code).await;
        assert!(says(&said, expected), "{words}: {said}");
    }

    /// `KIND/NAME WORD` for each item of a list in a command's JSON.
    async fn listed(&self, words: &str, list: &str, word: &str) -> Vec<String> {
        let document: Value =
            serde_json::from_str(&self.kube(&format!("{words} -o json"), 0).await).expect("JSON");
        let line =
            |it: &Value| format!("{}/{} {}", it["kind"], it["name"], it[word]).replace('"', "");
        document[list].as_array().expect("a list").iter().map(line).collect()
    }

    /// Leaves the past to the snapshots.
    async fn compact(&self) {
        let host = &self.0.cluster.hosts[0];
        let mut etcd = connect(&host.client_url).await.expect("etcd answers");
        let revision = etcd
            .put("other", "", None)
            .await
            .expect("written")
            .header()
            .expect("a header")
            .revision();
        exits(host, "save", 0).await;
        etcd.compact(revision, None).await.expect("compacted");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes: make test-system SUITES=kubernetes"]
async fn a_namespace_comes_back_without_a_lost_claim() {
    let cluster = cluster::cluster().await;
    let shop = Shop::open(&cluster).await;
    shop.0.eventually("get pvc -n shop", |it| it.matches("Bound").count() == 2).await;
    let before = shop.kubectl(OBJECTS).await;
    for object in ["secret/token-old", "namespace/shop", "pv/lost"] {
        shop.kubectl(&format!("delete {object}")).await;
        shop.compact().await;
    }
    assert_eq!(
        shop.listed("deleted", "deletions", "state").await,
        ["secret/token-old gone", "namespace/shop gone"]
    );
    assert!(says(&exits(&cluster.hosts[0], "kube deleted", 10).await, "--etcd-prefix"));
    shop.undelete("deploy/web -n shop", 12, "it needs namespace/shop").await;
    shop.undelete("deploy/web", 10, "deployment.apps/web -n shop was deleted").await;
    let mut left_out = shop.listed("undelete ns/shop --dry-run", "left_out", "reason").await;
    left_out.retain(|it| !it.ends_with("made-by-controller"));
    let expected = [
        "persistentvolumeclaim/lost volume-gone",
        "persistentvolume/lost storage-deleted",
        "secret/token-old deleted-separately",
    ];
    assert_eq!(left_out, expected);

    shop.undelete("namespace/shop", 0, "stay Pending").await;
    shop.0.eventually(OBJECTS, |now| now == before).await;
    shop.0.eventually("get pv kept", |it| it.contains("Bound")).await;
    assert_eq!(
        shop.kubectl("get sa default -o jsonpath={.imagePullSecrets[0].name}").await,
        "token"
    );
    shop.runs("second").await;
    shop.kubectl("rollout undo deploy/web").await;
    shop.runs("first").await;
    shop.kubectl("delete widget/one").await;
    shop.undelete("namespace/shop", 0, "wrote 0 objects").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes: make test-system SUITES=kubernetes"]
async fn objects_come_back_with_what_they_took_along() {
    let cluster = cluster::cluster().await;
    let shop = Shop::open(&cluster).await;
    let before = shop.kubectl(OBJECTS).await;
    shop.kubectl("delete secret/token-old").await;
    for (cascade, now, earlier) in
        [("background", "second", "first"), ("foreground", "first", "second")]
    {
        shop.kubectl(&format!("delete deploy/web secret/token --cascade={cascade}")).await;
        shop.0.eventually("get pods,rs -n shop -o name", str::is_empty).await;
        assert!(!says(&shop.kube("undelete deploy/web -n shop --dry-run", 0).await, "terminating"));
        shop.undelete("deploy/web secret/token -n shop", 0, "wrote 4 objects").await;
        shop.runs(now).await;
        shop.kubectl("rollout undo deploy/web").await;
        shop.runs(earlier).await;
    }
    assert_eq!(shop.kubectl("get secrets -o name").await.trim(), "secret/token");

    shop.kubectl("delete crd widgets.example.com").await;
    shop.compact().await;
    shop.undelete("wg/one -n shop", 12, "it needs crd/widgets.example.com").await;
    shop.undelete("crd widgets.example.com", 0, "wrote 2 objects").await;
    shop.0.eventually(OBJECTS, |now| now == before).await;
    shop.undelete("svc/web -n shop", 10, "the object exists").await;

    shop.kubectl("delete secret/token").await;
    shop.kubectl("create secret generic token").await;
    shop.undelete("secret/token -n shop", 12, "a new object has its name").await;
    shop.kubectl("delete secret/token").await;
    let listed = shop.listed("deleted -n shop", "deletions", "revision").await;
    let first = listed[listed.len() - 2].replace(' ', " -n shop --revision ");
    shop.write("known", &ENCRYPTION.replace("MDEy", "YWJj"));
    shop.undelete(&first, 12, "put the key aesgcm:v1:first with its old secret").await;
    shop.write("known", ENCRYPTION);
    shop.undelete(&first, 0, "wrote 1 object").await;
    shop.0.eventually(OBJECTS, |now| now == before).await;

    shop.kubectl("delete crd widgets.example.com").await;
    shop.write("definition", &DEFINITION.replace("name: v1", "name: v2"));
    shop.kubectl("create -f definition").await;
    shop.undelete("widget/one -n shop", 12, "no longer has version v1").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes: make test-system SUITES=kubernetes"]
async fn neither_advice_nor_a_write_makes_kubernetes_reclaim_a_volume() {
    let cluster = cluster::cluster().await;
    let shop = Shop::open(&cluster).await;
    let are_bound =
        || shop.0.eventually("get pv,pvc -n shop", |it| it.matches("Bound").count() == 4);
    let finalizers =
        |list| format!(r#"patch pvc lost --type merge -p {{"metadata":{{"finalizers":{list}}}}}"#);
    are_bound().await;
    shop.kubectl(&finalizers(r#"["example.com/in-use"]"#)).await;
    shop.kubectl("delete pvc/lost pv/lost --wait=false").await;
    let rescue = r#"patch pv lost -p '{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}'"#;
    assert!(says(&shop.kube("deleted", 0).await, rescue));
    shop.undelete("pvc/lost -n shop", 12, rescue).await;
    shop.kubectl(&rescue.replace('\'', "")).await;
    shop.kubectl(&finalizers("[]")).await;
    shop.0.eventually("get pv,pvc -n shop", |it| !it.contains("lost")).await;

    shop.undelete("pv/lost", 12, "name its claim too").await;
    shop.undelete("pvc/lost -n shop", 12, "name pv/lost too").await;
    let order =
        shop.listed("undelete pv/lost pvc/lost -n shop --dry-run", "objects", "namespace").await;
    assert_eq!(order, ["persistentvolumeclaim/lost shop", "persistentvolume/lost null"]);
    shop.undelete("pv/lost pvc/lost -n shop", 0, "wrote 2 objects").await;
    are_bound().await;
}
