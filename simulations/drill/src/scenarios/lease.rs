//! An etcd lease expires between the restore and phase OPEN, so the restored content changes while it is
//! compared. That must not count as damage and lead to another attempt.
//!
//! The leading agent is held in phase VERIFYING, and each successor too, until the lease has expired.

use super::leader_killed::{held, hold_next};
use crate::{
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    status::{RecoveryProgress, place},
    writer::connect,
};
use etcd_client::PutOptions;
use sim_stores::trouble::Trouble;
use std::time::Duration;

/// The shortest lease that etcd grants: one and a half election timeouts, in whole seconds ([SRC]
/// server.go, minTTL).
const TTL: i64 = 2;
/// After this time the lease has expired. It starts anew when a leader is elected.
const ENDED_BY: Duration = Duration::from_secs(10);
const KEY: &str = "lease/short";
const POINT: &str = "verifying";

pub(super) async fn run(test: &mut TestCluster) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let (victims, survivors) = test.majority_and_rest().await;
    test.settle().await?;
    let url = test.cluster.hosts[survivors[0]].client_url.clone();
    let mut client = connect(&url).await?;
    let lease = client.lease_grant(TTL, None).await.map_err(|e| Trouble::of(&url, e))?;
    let options = PutOptions::new().with_lease(lease.id());
    client.put(KEY, "short", Some(options)).await.map_err(|e| Trouble::of(&url, e))?;
    test.lose_disks(&victims, Wipe::Data)?; // a lease can't expire without a quorum
    held(test, POINT).await?;
    let before = test.timeline.latest().map_or(0, |status| status.attempt());
    // only time can show this: the lease expires
    tokio::time::sleep(ENDED_BY).await;
    let open = RecoveryProgress { inc: test.inc + 1, attempt: 0, place: place("open") };
    let now = test.timeline.latest().map(|status| status.progress()).unwrap_or_default();
    let still = (now.inc, now.place) < (open.inc, open.place);
    test.checks.note(
        "the lease expired before phase OPEN",
        still,
        crate::status::phase_at(now.place),
    );
    hold_next(test, None)?;
    test.writer.go_on();
    test.restored().await?;
    let after = test.timeline.latest().map_or(0, |status| status.attempt());
    test.checks.equal("no further attempt was needed", &after, &before);
    let answer = client.get(KEY, None).await.map_err(|e| Trouble::of(&url, e))?;
    test.checks.equal("the key of the lease is deleted", &answer.count(), &0);
    test.check_writes(Loss::Nothing).await
}
