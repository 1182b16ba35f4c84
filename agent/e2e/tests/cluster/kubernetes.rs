//! Deletes a namespace in a real Kubernetes control plane, and brings it back with `keys restore`.

mod advice;
mod control_plane;
mod owners;
mod undelete;

use crate::cluster::{self, run};
use control_plane::{ControlPlane, OBJECTS};
use sim_drill::writer::connect;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes: make test-system SUITES=kubernetes"]
async fn a_deleted_namespace_comes_back() {
    let cluster = cluster::cluster().await;
    let (plane, host) = (ControlPlane::start(&cluster, "/registry").await, &cluster.hosts[0]);
    for words in [
        "create -f definition",
        "create namespace shop",
        "create -n shop deployment web --image web --replicas 2",
        "create -n shop secret generic token --from-literal word=secret",
        "create -n shop service clusterip web --tcp 80",
        "create -n shop service nodeport door --tcp 80 --node-port 30080",
        "create -n shop -f widget",
    ] {
        plane.eventually(words, |_| true).await;
    }
    plane.has_pods(2).await;
    let before = plane.eventually(OBJECTS, |_| true).await;
    let mut etcd = connect(&host.client_url).await.expect("etcd answers");
    let revision = etcd.status().await.expect("a status").header().expect("a header").revision();

    plane.eventually("delete namespace shop --wait=false", |_| true).await;
    plane.eventually("get namespaces -o name", |names| !names.contains("shop")).await;
    plane.eventually("create service nodeport other --tcp 80 --node-port 30080", |_| true).await;
    let last = etcd.get("/registry/namespaces/shop", None).await.expect("read");
    let last = last.header().expect("a header").revision();
    assert_eq!(run(host, &["save"]).await.0, 0);
    etcd.compact(last, None).await.expect("compacted");

    let (_, log) = run(host, &["keys", "log", "--prefix", "/registry/namespaces/shop"]).await;
    let began = log.lines().rev().find(|line| line.contains("wrote ")).expect("its deletion began");
    let began = began.split_whitespace().next().expect("a revision");
    let restore = async |selection: [&str; 2], revision: &str| {
        let words = ["keys", "restore", "--revision", revision, "--because", "oops", "--yes"];
        run(host, &[&words[..], &selection].concat()).await
    };
    let (revision, shop) = (revision.to_string(), ["--namespace", "shop"]);
    let (code, said) = restore(shop, began).await;
    assert!(code == 12 && said.contains("already being deleted"), "{said}");
    let (code, said) = restore(["--prefix", "/registry/secrets/shop/"], &revision).await;
    assert!(code == 12 && said.contains("does not exist"), "{said}");
    let (code, said) = restore(shop, &revision).await;
    assert!(code == 0 && said.contains("encrypted with aesgcm:v1:first"), "{said}");
    assert!(
        said.contains("shop/door is not written") && said.contains("node port 30080"),
        "{said}"
    );

    plane.eventually(OBJECTS, |now| now == before).await;
    plane.has_pods(2).await;
    plane.eventually("scale -n shop deployment web --replicas 3", |_| true).await;
    plane.has_pods(3).await;
    plane.eventually("get replicasets -n shop -o name", |sets| sets.lines().count() == 1).await;
}
