//! Tests the warnings and the advice of `kube undelete`, and follows that.

use super::undelete::Shop;
use crate::cluster::{self, exits};
use serde_json::Value;
use sim_drill::status::says;

/// The command in backticks that begins with these words, without its program.
fn command<'a>(said: &'a str, words: &str) -> &'a str {
    let found = said.split('`').find(|it| it.starts_with(words));
    found.and_then(|it| it.split_once(' ')).unwrap_or_else(|| panic!("{words}: {said}")).1
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes: make test-system SUITES=kubernetes"]
async fn the_plan_names_what_will_not_work() {
    let cluster = cluster::cluster().await;
    let shop = Shop::open(&cluster).await;
    shop.create(
        "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: hook},
          webhooks: [{name: it.example.com, sideEffects: None, admissionReviewVersions: [v1],
                      clientConfig: {service: {namespace: shop, name: web}}}]}",
    )
    .await;
    shop.kubectl("create cronjob nightly --image it --schedule @daily").await;
    shop.kubectl("delete validatingwebhookconfiguration/hook svc/web cronjob/nightly").await;
    let plan =
        async |names: &str| shop.kube(&format!("undelete {names} -n shop --dry-run"), 0).await;
    let hook = "validatingwebhookconfiguration/hook";
    assert!(says(&plan(hook).await, "calls the missing service/web -n shop"));
    assert!(!says(&plan(&format!("{hook} svc/web")).await, "calls the missing"));
    assert!(says(
        &plan("cj/nightly").await,
        "runs at once if it has missed a time of its schedule `@daily`"
    ));

    std::fs::create_dir_all(cluster.dir().join("cart/templates")).expect("made");
    shop.write("cart/Chart.yaml", "{apiVersion: v2, name: cart, version: 1.0.0}");
    shop.write("cart/templates/it.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: cart}");
    shop.0.helm("install cart ./cart -n shop").await;
    let revision = shop.kubectl("get cm cart -o jsonpath={.metadata.resourceVersion}").await;
    shop.0.helm("uninstall cart -n shop").await;
    let said =
        shop.kube(&format!("undelete --since-revision {revision} --because oops --yes"), 0).await;
    assert!(says(&said, "wrote 2 objects"), "{said}");
    shop.0.helm(command(&said, "helm rollback")).await;
    shop.0.helm("upgrade cart ./cart -n shop").await;

    shop.kubectl(
        r#"patch widget one --type merge -p {"metadata":{"finalizers":["example.com/in-use"]}}"#,
    )
    .await;
    shop.kubectl("delete crd/widgets.example.com ns/shop --wait=false").await;
    shop.0
        .eventually("get -n shop widget one -o jsonpath={.metadata.deletionTimestamp}", |it| {
            !it.is_empty()
        })
        .await;
    for name in ["ns/shop", "crd/widgets.example.com", "widget/one -n shop"] {
        shop.undelete(name, 12, "(finalizers: example.com/in-use)").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes: make test-system SUITES=kubernetes"]
async fn a_service_whose_port_is_taken_is_printed() {
    let cluster = cluster::cluster().await;
    let shop = Shop::open(&cluster).await;
    shop.create(
        r#"{apiVersion: v1, kind: Service, metadata: {name: door, labels: {a: b}, annotations: {note: "\"größe\"\e"}},
          spec: {type: LoadBalancer, selector: {app: web}, externalTrafficPolicy: Local, sessionAffinity: ClientIP,
                 loadBalancerSourceRanges: [192.0.2.0/24], externalIPs: [192.0.2.1], publishNotReadyAddresses: true,
                 trafficDistribution: PreferClose, loadBalancerClass: example.com/it, loadBalancerIP: 192.0.2.2,
                 ports: [{name: a, port: 80, targetPort: http, nodePort: 30080, appProtocol: http}, {name: b, port: 81}]}}"#,
    )
    .await;
    let read = async || {
        let mut it: Value =
            serde_json::from_str(&shop.kubectl("get svc door -o json").await).expect("JSON");
        it["spec"]["ports"][0]["nodePort"].take();
        ["/spec", "/metadata/labels", "/metadata/annotations"].map(|part| it.pointer(part).cloned())
    };
    let before = read().await;
    shop.kubectl("delete svc door").await;
    shop.kubectl("create service nodeport other --tcp 80 --node-port 30080").await;
    let said = shop.kube("undelete svc/door -n shop --dry-run", 12).await;
    let manifest = said.split("`kubectl create -f -`: ").nth(1).and_then(|it| it.lines().next());
    shop.write("door", manifest.expect(&said));
    shop.kubectl("create -f door").await;
    assert_eq!(read().await, before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes: make test-system SUITES=kubernetes"]
async fn an_overwritten_deployment_is_reverted_as_advised() {
    let cluster = cluster::cluster().await;
    let (shop, host) = (Shop::open(&cluster).await, &cluster.hosts[0]);
    let revision = shop.kubectl("get deploy web -o jsonpath={.metadata.resourceVersion}").await;
    shop.kubectl("set image deploy/web web=bad").await;
    shop.runs("bad").await;
    let said = shop.kube("undelete deploy/web -n shop --dry-run", 10).await;
    assert!(says(&exits(host, command(&said, "requorum keys log"), 0).await, &revision));
    let restore = command(&said, "requorum keys restore").replace(" N ", &format!(" {revision} "));
    assert!(says(&exits(host, &format!("{restore} --yes"), 0).await, "wrote 1 key"));
    shop.runs("second").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kubernetes: make test-system SUITES=kubernetes"]
async fn a_claim_that_a_scale_down_deleted_comes_back_as_advised() {
    let cluster = cluster::cluster().await;
    let (shop, host) = (Shop::open(&cluster).await, &cluster.hosts[0]);
    shop.create(
        "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {it: db}},
          template: {metadata: {labels: {it: db}}, spec: {containers: [{name: it, image: it}]}},
          persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}, volumeClaimTemplates: [{metadata: {name: data},
          spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]}}",
    )
    .await;
    shop.kubectl("get pod db-0").await;
    let read = |field| format!("get pvc data-db-0 -o jsonpath={{.metadata.{field}}}");
    let (uid, revision) =
        (shop.kubectl(&read("uid")).await, shop.kubectl(&read("resourceVersion")).await);
    shop.kubectl("scale sts db --replicas 0").await;
    shop.0.eventually("get pvc -n shop -l it=db -o name", str::is_empty).await;
    assert!(says(&shop.kube("deleted", 0).await, "pod/db-0 with persistentvolumeclaim"));
    shop.undelete("pvc/data-db-0 -n shop", 12, "if a scale-down deleted it").await;
    let key = "/other/prefix/persistentvolumeclaims/shop/data-db-0";
    exits(host, &format!("keys restore --key {key} --revision {revision} --because oops --yes"), 0)
        .await;
    shop.kubectl("scale sts db --replicas 1").await;
    shop.kubectl("get pod db-0").await;
    assert_eq!(shop.kubectl(&read("uid")).await, uid);
}
