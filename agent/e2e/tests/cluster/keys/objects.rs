//! Tests how `kube` reads the history: through chains, across gaps, and without the bucket. Its objects are written
//! directly, so it needs no Kubernetes.

use super::{client, compact, confirm_after, json, ok, read};
use crate::cluster::{self, etcd_dir, exits, program, until_prints};
use etcd_client::Client;
use serde_json::{Value, json};
use sim_drill::cluster::{Cluster, DrillOptions};

/// Writes an object whose uid is its key, and which fills a page.
async fn put(etcd: &mut Client, key: &str, mut metadata: Value) {
    metadata["uid"] = key.into();
    let kind = key.split_once("s/").expect("a plural").0;
    let value =
        json!({ "apiVersion": "v1", "kind": kind, "metadata": metadata, "data": "x".repeat(3000) });
    etcd.put(format!("/registry/{key}"), value.to_string(), None).await.expect("written");
}

async fn delete(etcd: &mut Client, key: &str) -> i64 {
    let done = etcd.delete(format!("/registry/{key}"), None).await.expect("deleted");
    done.header().expect("a header").revision()
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().expect("a list").iter().filter_map(|it| it["name"].as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_are_found_in_each_snapshot_of_a_chain() {
    let cluster = cluster::cluster().await;
    let (host, mut etcd) = (&cluster.hosts[0], client(&cluster).await);
    put(&mut etcd, "namespaces/default", json!({})).await;
    for name in 0..60 {
        put(&mut etcd, &format!("secrets/default/{name}"), json!({})).await;
    }
    let (_, before) = read(&mut etcd).await;
    for name in ["7", "30"] {
        let key = format!("secrets/default/{name}");
        for _ in 0..2 {
            put(&mut etcd, &key, json!({ "deletionTimestamp": "2026-01-31T12:00:00Z" })).await;
        }
        let revision = delete(&mut etcd, &key).await;
        until_prints(&cluster, "snapshot ls -o json", &format!("{revision:020}")).await;
        compact(&mut etcd, revision).await;
    }
    let listing = json(host, "kube deleted").await;
    assert_eq!((names(&listing["deletions"]), &listing["gaps"]), (vec!["7", "30"], &json!([])));
    exits(host, "keys restore --prefix /registry/secrets/ --revision 2 --dry-run", 10).await;
    exits(host, "keys restore --prefix /registry/secrets/default/7 --revision 63 --dry-run", 12)
        .await;
    let said = ok(host, "kube undelete secret 7 30 --because oops --yes").await;
    assert!(said.contains("default/7 at revision 64"), "{said}");
    let (_, after) = read(&mut etcd).await;
    assert!(before.values().map(|it| &it.0).eq(after.values().map(|it| &it.0)));
    // As after a complete restore, only what was being deleted is missing.
    delete(&mut etcd, "secrets/default/7").await;
    ok(host, "keys restore --prefix /registry/secrets/ --revision 63 --dry-run").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gap_hides_no_object_that_existed_before_it() {
    let settings = &[("REQUORUM_SNAPSHOT_INTERVAL", "0s")];
    let options = DrillOptions { settings, ..DrillOptions::new(etcd_dir(), program()) };
    let cluster = Cluster::start(&options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    let (host, mut etcd) = (&cluster.hosts[0], client(&cluster).await);
    let owned_by = |uid| json!({ "ownerReferences": [{ "uid": uid }] });
    let objects = [
        ("namespaces/shop", json!({})),
        ("deployments/shop/web", json!({})),
        ("configmaps/shop/owned", owned_by("deployments/shop/web")),
        ("configmaps/shop/orphan", owned_by("nothing")),
        ("secrets/shop/db", json!({})),
    ];
    for (key, metadata) in &objects {
        put(&mut etcd, key, metadata.clone()).await;
    }
    ok(host, "save").await;
    for (key, _) in &objects {
        delete(&mut etcd, key).await;
    }
    compact(&mut etcd, 11).await;
    let listing = json(host, "kube deleted -n shop").await;
    assert_eq!(names(&listing["deletions"]), ["shop"]);
    assert_eq!([&listing["gaps"][0]["first"], &listing["gaps"][0]["last"]], [7, 11]);
    let done = json(host, "kube undelete ns/shop --because oops --yes").await;
    assert_eq!(names(&done["objects"]), ["shop", "db", "web", "owned"]);
    assert_eq!(names(&done["left_out"]), ["orphan"]);
    assert!(done["warnings"].to_string().contains("after revision 6 is missing"), "{done}");

    let sealed = "/registry/secrets/shop/sealed";
    etcd.put(sealed, "k8s:enc:kms:v2:it:old", None).await.expect("written");
    for key in ["deployments/shop/web", "secrets/shop/sealed", "secrets/shop/db"] {
        delete(&mut etcd, key).await;
    }
    assert!(
        names(&json(host, "kube undelete deploy/web -n shop --dry-run").await["left_out"])
            .contains(&"sealed")
    );
    etcd.put(sealed, "k8s:enc:kms:v2:it:new", None).await.expect("written");
    exits(host, "kube undelete secret/sealed -n shop --dry-run", 12).await;

    cluster.stores.objects.cut(true);
    assert_eq!(
        json(host, "kube undelete secret/db -n shop --because oops --yes").await["written"],
        1
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_is_checked_again_after_its_question() {
    let cluster = cluster::cluster().await;
    let (host, mut etcd) = (&cluster.hosts[0], client(&cluster).await);
    for is_compacted in [false, true] {
        put(&mut etcd, "namespaces/shop", json!({})).await;
        put(&mut etcd, "secrets/shop/db", json!({})).await;
        delete(&mut etcd, "secrets/shop/db").await;
        let meanwhile = async {
            let revision = delete(&mut etcd, "namespaces/shop").await;
            if is_compacted {
                compact(&mut etcd, revision).await;
            }
        };
        let undelete = "kube undelete secret/db -n shop --because oops";
        assert_eq!(confirm_after(host, undelete, meanwhile).await, Some(12));
        assert!(read(&mut etcd).await.1.is_empty());
    }

    let claim = "/registry/persistentvolumeclaims/shop/data";
    put(&mut etcd, "namespaces/shop", json!({})).await;
    for key in [claim, "/registry/persistentvolumes/data"] {
        etcd.put(key, "k8s:enc:kms:v2:it:old", None).await.expect("written");
    }
    for key in ["namespaces/shop", "persistentvolumeclaims/shop/data", "persistentvolumes/data"] {
        delete(&mut etcd, key).await;
    }
    let meanwhile =
        async { drop(etcd.put(claim, "k8s:enc:kms:v2:it:new", None).await.expect("written")) };
    let undelete = "kube undelete ns/shop pv/data --because oops";
    assert_eq!(confirm_after(host, undelete, meanwhile).await, Some(12));
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_restore_writes_no_volume_that_kubernetes_would_reclaim() {
    let cluster = cluster::cluster().await;
    let (host, mut etcd) = (&cluster.hosts[0], client(&cluster).await);
    let claim = "persistentvolumeclaims/shop/data";
    let spec = json!({ "claimRef": { "uid": claim }, "persistentVolumeReclaimPolicy": "Delete" });
    let volume = json!({ "apiVersion": "v1", "kind": "PersistentVolume", "spec": spec });
    put(&mut etcd, claim, json!({})).await;
    etcd.put("/registry/persistentvolumes/data", volume.to_string(), None).await.expect("written");
    delete(&mut etcd, claim).await;
    delete(&mut etcd, "persistentvolumes/data").await;
    let restore = "keys restore --revision 3 --because oops --prefix /registry/";
    let alone = json(host, &format!("{restore}persistentvolumes/ --yes")).await;
    let skipped = json!({ "storage-at-risk": 1 });
    assert_eq!(alone["skipped"], skipped);

    // During the question a new claim takes the name.
    let other =
        json!({ "kind": "PersistentVolumeClaim", "metadata": { "uid": "other" } }).to_string();
    let meanwhile =
        async { drop(etcd.put(format!("/registry/{claim}"), other, None).await.expect("written")) };
    assert_eq!(confirm_after(host, restore, meanwhile).await, Some(0));
    assert_eq!(read(&mut etcd).await.1.len(), 1);
    delete(&mut etcd, claim).await;
    assert_eq!(json(host, &format!("{restore} --yes")).await["written"], 2);

    let overwrite = "keys restore --revision 6 --prefix /registry/ --overwrite --dry-run";
    assert_eq!(json(host, overwrite).await["skipped"], skipped);
}

#[tokio::test(flavor = "multi_thread")]
async fn encrypted_claims_and_volumes_are_never_parted() {
    let cluster = cluster::cluster().await;
    let (host, mut etcd) = (&cluster.hosts[0], client(&cluster).await);
    let pair = ["persistentvolumeclaims/shop/data", "persistentvolumes/data"];
    let keys = pair.map(|it| format!("/registry/{it}"));
    put(&mut etcd, "namespaces/shop", json!({})).await;
    for value in ["k8s:enc:kms:v2:it:old", "k8s:enc:kms:v2:it:new"] {
        for key in &keys {
            etcd.put(&**key, value, None).await.expect("written");
        }
    }
    let restore = "keys restore --revision 4 --because oops --yes --prefix /registry/";
    let done = json(host, &format!("{restore} --overwrite")).await;
    assert_eq!(done["skipped"], json!({ "storage-at-risk": 2 }));

    // Only its write shows that this claim can't come back.
    let mut value = b"k8s:enc:kms:v2:it:".to_vec();
    value.resize(1536 << 10, 0);
    while let Err(why) = etcd.put(&*keys[0], &*value, None).await {
        assert!(why.to_string().contains("too large"), "{why}");
        value.pop();
    }
    for key in pair {
        delete(&mut etcd, key).await;
    }
    assert_eq!(json(host, &format!("{restore}persistentvolumes/")).await["written"], 0);
    for line in
        [&restore.replace('4', "7"), "kube undelete pvc/data pv/data -n shop --because oops --yes"]
    {
        let said = exits(host, line, agent_runtime::exit::Code::PartlyWritten as i32).await;
        assert!(said.contains("too large"), "{said}");
        assert_eq!(read(&mut etcd).await.1.len(), 1, "{line}");
    }
    assert_eq!(json(host, restore).await["written"], 2);

    // The claim needs no write, but during the question it is marked for deletion, or made anew.
    for is_deleted in [false, true] {
        delete(&mut etcd, pair[1]).await;
        let meanwhile = async {
            if is_deleted {
                delete(&mut etcd, pair[0]).await;
            }
            etcd.put(&*keys[0], "k8s:enc:kms:v2:it:new", None).await.expect("written");
        };
        assert_eq!(confirm_after(host, &restore.replace(" --yes", ""), meanwhile).await, Some(0));
        assert_eq!(read(&mut etcd).await.1.len(), 2, "the volume is not written");
        delete(&mut etcd, pair[0]).await;
        let flag = if is_deleted { " --overwrite" } else { "" };
        assert_eq!(json(host, &format!("{restore}{flag}")).await["written"], 2);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_volume_follows_a_claim_that_is_or_may_be_deleted_again() {
    let cluster = cluster::cluster().await;
    let (host, mut etcd) = (&cluster.hosts[0], client(&cluster).await);
    let (set, claim) = ("statefulsets/shop/db", "persistentvolumeclaims/shop/data");
    let spec = json!({ "claimRef": { "uid": claim }, "persistentVolumeReclaimPolicy": "Delete" });
    let volume = json!({ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "uid": "it" }, "spec": spec });
    put(&mut etcd, "namespaces/shop", json!({})).await;
    put(&mut etcd, "configmaps/shop/top", json!({})).await;
    put(&mut etcd, set, json!({ "ownerReferences": [{ "uid": "configmaps/shop/top" }] })).await;
    put(&mut etcd, claim, json!({ "ownerReferences": [{ "uid": set }] })).await;
    etcd.put("/registry/persistentvolumes/data", volume.to_string(), None).await.expect("written");
    for key in ["configmaps/shop/top", set, claim, "persistentvolumes/data"] {
        delete(&mut etcd, key).await;
    }
    let planned = json(host, "keys restore --prefix /registry/ --revision 6 --dry-run").await;
    assert_eq!(planned["skipped"], json!({ "storage-at-risk": 1 }));
    let undelete = "kube undelete cm/top pv/data -n shop --because oops --yes";
    let collects = async {
        let is_back = async |_: &_| {
            let read = client(&cluster).await.get(format!("/registry/{claim}"), None).await.ok()?;
            (read.count() > 0).then_some(())
        };
        cluster.until("the claim is back", is_back).await.expect("it is written");
        for key in [set, claim] {
            delete(&mut etcd, key).await;
        }
    };
    let (said, ()) = tokio::join!(exits(host, undelete, 19), collects);
    assert!(said.contains("-n shop was deleted again"), "{said}");
    assert_eq!(read(&mut etcd).await.1.len(), 2);

    // Nothing shows that a garbage collector has forgotten the owners, so the volume waits for a third run.
    let said = exits(host, undelete, 19).await;
    assert!(said.contains("wrote 2 objects") && said.contains("kube-controller-manager"), "{said}");
    let said = ok(host, undelete).await;
    assert!(said.contains("wrote 1 object") && said.contains("keys log --key"), "{said}");

    // With its old UID back, the top of the chain would no longer own the rest.
    let other = json!({ "kind": "ConfigMap", "metadata": { "uid": "other" } }).to_string();
    etcd.put("/registry/configmaps/shop/top", other, None).await.expect("written");
    let revert =
        "keys restore --key /registry/configmaps/shop/top --overwrite --revision 6 --dry-run";
    assert_eq!(json(host, revert).await["skipped"], json!({ "storage-at-risk": 1 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_select_one_key_or_many_deletions() {
    let cluster = cluster::cluster().await;
    let (host, mut etcd) = (&cluster.hosts[0], client(&cluster).await);
    put(&mut etcd, "namespaces/shop", json!({})).await;
    let keys = ["conf", "conf2", "conf3"].map(|it| format!("configmaps/shop/{it}"));
    for app in ["old", "new"] {
        for key in &keys {
            put(&mut etcd, key, json!({ "labels": { "app": app, "is": &key[16..] } })).await;
        }
    }
    let one = "--key /registry/configmaps/shop/conf";
    assert_eq!(
        json(host, &format!("keys log {one}")).await["revisions"].as_array().map(Vec::len),
        Some(2)
    );
    let restore = format!("keys restore {one} --revision 5 --overwrite --because oops --yes");
    assert_eq!(json(host, &restore).await["written"], 1);
    let mut last = 0;
    for key in &keys {
        last = delete(&mut etcd, key).await;
    }
    assert_eq!(names(&json(host, "kube deleted -l app=old").await["deletions"]), ["conf"]);
    for (flags, expected) in [
        ("-l app=new", &["conf2", "conf3"][..]),
        (&format!("--since-revision {last}"), &["conf3"]),
        (&format!("--since-revision {} -l is!=conf2 -n shop", last - 2), &["conf", "conf3"]),
    ] {
        assert_eq!(
            names(&json(host, &format!("kube undelete {flags} --dry-run")).await["objects"]),
            expected
        );
    }
    let (pod, claim) = ("pods/shop/db-0", "persistentvolumeclaims/shop/data");
    put(&mut etcd, pod, json!({ "ownerReferences": [{ "uid": "db", "controller": true }] })).await;
    put(&mut etcd, claim, json!({ "ownerReferences": [{ "uid": pod, "kind": "Pod" }] })).await;
    for key in [pod, claim] {
        delete(&mut etcd, key).await;
    }
    assert!(names(&json(host, "kube deleted").await["deletions"]).contains(&"db-0"));
    assert!(
        exits(host, "kube undelete pvc/data -n shop --dry-run", 12).await.contains("scale-down")
    );
    for (flags, code) in
        [("-l app=none", 10), ("-l app -n other", 10), ("-l app cm/conf", 2), ("-l =", 2)]
    {
        exits(host, &format!("kube undelete {flags} --dry-run"), code).await;
    }
}
