//! A disk that keeps failing (docs/protocol/membership.md#a-disk-that-keeps-failing).

use crate::{
    cluster::cluster,
    doctor::protection::{ADDRESSES, all_report, shows},
};
use sim_drill::host::Wipe;
use std::fs;

#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_not_replaced_again_while_its_node_fails_a_check() {
    let _alone = ADDRESSES.lock().await;
    let mut cluster = cluster().await;
    // A full disk would need root. etcd runs without TLS, so only the node's check reads this file.
    let authorities = cluster.dir().join("authorities.pem");
    let pem = rcgen::generate_simple_self_signed(["ca".into()]).expect("made").cert.pem();
    fs::write(&authorities, &pem).expect("written");
    let host = &mut cluster.hosts[1];
    host.kill_agent();
    host.set("ETCD_TRUSTED_CA_FILE", &authorities.display().to_string());
    host.start_agent().expect("started");
    all_report(&cluster, None).await;
    cluster.hosts[1].wipe(Wipe::Data).expect("wiped");
    cluster.healed(1).await.expect("it is replaced");

    fs::remove_file(&authorities).expect("removed");
    shows(&cluster, &["status"], &["etcd2 is not ready", "authorities.pem"]).await;
    cluster.hosts[1].wipe(Wipe::Data).expect("wiped");
    shows(&cluster, &["status"], &["the agents wait for you", "authorities.pem"]).await;

    fs::write(&authorities, &pem).expect("written");
    cluster.healed(1).await.expect("it is replaced");
}
