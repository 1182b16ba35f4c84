//! Tests that `keys` recognizes leases when it reads from the running etcd. `make test-system` also runs this with
//! etcd 3.7, whose keys-only reads omit them.

use crate::cluster::{cluster, run};
use etcd_client::{GetOptions, PutOptions, Txn, TxnOp};
use serde_json::Value;
use sim_drill::{host::Host, writer::connect};

async fn json(host: &Host, line: &str) -> Value {
    let words = Vec::from_iter(["-o", "json"].into_iter().chain(line.split(' ')));
    let (code, text) = run(host, &words).await;
    assert_eq!(code, 0, "{line}: {text}");
    serde_json::from_str(&text).expect("JSON")
}

#[tokio::test(flavor = "multi_thread")]
async fn leased_keys_are_neither_restored_nor_overwritten() {
    let cluster = cluster().await;
    let host = &cluster.hosts[0];
    let mut etcd = connect(&host.client_url).await.expect("etcd answers");
    let ended = etcd.lease_grant(3600, None).await.expect("granted").id();
    let live = etcd.lease_grant(3600, None).await.expect("granted").id();
    let with = |lease| Some(PutOptions::new().with_lease(lease));
    // more keys than one page of a listing has
    for batch in 0..11 {
        let lock = |at| TxnOp::put(format!("/app/lock/{batch}/{at}"), "held", with(ended));
        etcd.txn(Txn::new().and_then(Vec::from_iter((0..100).map(lock)))).await.expect("written");
    }
    etcd.put("/app/leader", "nobody", None).await.expect("written");
    let last = etcd.put("/app/mode", "old", None).await.expect("written");
    let past = format!("--prefix /app/ --revision {}", last.header().expect("a header").revision());
    etcd.lease_revoke(ended).await.expect("revoked");
    etcd.put("/app/leader", "b", with(live)).await.expect("written");
    etcd.delete("/app/mode", None).await.expect("deleted");

    let done = json(host, &format!("keys restore {past} --overwrite --yes --because test")).await;
    assert_eq!(done["written"], 1);
    assert_eq!(done["skipped"]["leased"], 1101);
    let now = etcd.get("/app/", Some(GetOptions::new().with_prefix())).await.expect("read");
    let now = Vec::from_iter(now.kvs().iter().map(|it| (it.value(), it.lease())));
    assert_eq!(now, [(&b"b"[..], live), (&b"old"[..], 0)]);

    let listed = json(host, &format!("keys ls {past}")).await;
    assert_eq!(listed["source"], "etcd");
    let keys = listed["keys"].as_array().expect("a list");
    assert_eq!(keys.len(), 1102);
    assert_eq!(keys.iter().filter(|it| it["leased"] == true).count(), 1100);
}
