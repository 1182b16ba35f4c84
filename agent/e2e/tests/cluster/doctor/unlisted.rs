//! `REQUORUM_CLOUD=ec2-unlisted` in a cluster of which EC2 lists only one machine.

use super::{protection::ADDRESSES, run_doctor};
use crate::cluster;
use sim_stores::cloud_server::CloudServer;
use std::net::Ipv4Addr;

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_machines_that_ec2_has_not_listed() {
    const ID: &str = "i-0aaaaaaaaaaaaaaa0";
    let _alone = ADDRESSES.lock().await;
    let ec2 = CloudServer::start((Ipv4Addr::LOCALHOST, 0).into()).await.expect("it listens");
    ec2.run(ID);
    let mut cluster = cluster::cluster().await;
    let host = &mut cluster.hosts[0];
    host.vanish().expect("it is destroyed");
    host.fresh_machine().expect("it is replaced");
    host.set("REQUORUM_INSTANCE", ID);
    host.set("REQUORUM_CLOUD", "ec2-unlisted");
    host.set("AWS_ENDPOINT_URL_EC2", &ec2.url());
    let attested = cluster.until("the old machine is attested", async |cluster| {
        let attest = ["attest", "etcd1", "--because", "destroyed"];
        cluster.hosts[1].run(&attest).await.ok()?.status.success().then_some(())
    });
    attested.await.expect("it is silent");
    cluster.hosts[0].start_agent().expect("it starts");

    let recorded = cluster.until("the new machine's listing is on record", async |cluster| {
        let (_, mut findings) = run_doctor(&cluster.hosts[0]).await;
        findings.remove("unlisted").filter(|(_, text)| !text.contains("etcd1"))
    });
    let (outcome, text) = recorded.await.expect("its agent asks EC2");
    assert_eq!(outcome, "warning");
    assert!(text.contains("etcd2") && text.contains("etcd3"), "{text}");
}
