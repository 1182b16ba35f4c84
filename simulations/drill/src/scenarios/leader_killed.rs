//! Kills the leading agent in a given phase.
//!
//! With `REQUORUM_HOLD=<phase>` an agent pauses for ever when it first reads that phase while it leads.
//! Before that it writes `hold <phase>` to `<state dir>/hold`. All agents start with this setting, because
//! any of them may lead. Once one is held, the others are restarted without it, before the lease of the
//! held one expires, so that one of them takes over.

use crate::{
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    status::{RecoveryProgress, place},
};
use sim_stores::trouble::Trouble;
use std::fs;

/// The last phase before the end.
const LAST: &str = "healing";

pub(super) async fn run(test: &mut TestCluster, point: &'static str) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let (victims, survivors) = test.majority_and_rest().await;
    let aborts = point == "aborted";
    let known = if aborts {
        for index in &victims {
            test.cluster.hosts[*index].pause_etcd()?;
        }
        test.cut();
        test.print("a majority of the etcds is paused; their disks are intact");
        None
    } else {
        test.lose_disks(&victims, Wipe::Data)?;
        Some(test.known_revision(&survivors).await)
    };
    let held = held(test, point).await?;
    let at = arrived(test, point);
    release_others(test, &held)?;
    test.cluster.host(&held)?.kill_agent();
    test.print(format!("the leading agent, on {held}, is killed in phase {point}"));
    succeeded(test, &held, at).await?;
    let next = if point == LAST { "continued" } else { "reached the next phase" };
    let what = format!("another agent took the lease over from {held} and {next}");
    test.checks.note(what, true, "done");
    let host = test.cluster.host(&held)?;
    host.unset("REQUORUM_HOLD");
    host.start_agent()?;
    if aborts {
        test.healed_without_restore().await?;
        test.check_writes(Loss::Nothing).await
    } else {
        test.restored().await?;
        test.check_writes(Loss::LastRoundTrip { known }).await
    }
}

/// Waits until an agent is held at this phase. Returns its machine's name.
pub(super) async fn held(test: &TestCluster, point: &str) -> Result<String, Trouble> {
    let line = format!("hold {point}");
    test.cluster
        .until(&format!("the leading agent is held at {point}"), async |cluster| {
            let holds = cluster.hosts.iter().find(|host| {
                fs::read_to_string(host.state_dir().join("hold"))
                    .is_ok_and(|text| text.lines().any(|written| written == line))
            })?;
            Some(holds.name.clone())
        })
        .await
}

/// Restarts every agent with this hold point, or without one.
pub(super) fn hold_next(test: &mut TestCluster, point: Option<&str>) -> Result<(), Trouble> {
    for host in &mut test.cluster.hosts {
        host.kill_agent();
        match point {
            Some(point) => host.set("REQUORUM_HOLD", point),
            None => host.unset("REQUORUM_HOLD"),
        }
        host.start_agent()?;
    }
    Ok(())
}

/// Restarts all agents but the held one, without a hold point.
fn release_others(test: &mut TestCluster, held: &str) -> Result<(), Trouble> {
    for host in test.cluster.hosts.iter_mut().filter(|host| host.name != held) {
        host.kill_agent();
        host.unset("REQUORUM_HOLD");
        host.start_agent()?;
    }
    Ok(())
}

/// The progress of the recovery while the leader is held.
fn arrived(test: &TestCluster, point: &str) -> RecoveryProgress {
    let attempt = test.timeline.latest().map_or(1, |status| status.attempt());
    let place_of = place(point);
    let inc = if place_of >= place("committed") { test.inc + 1 } else { test.inc };
    RecoveryProgress { inc, attempt, place: place_of }
}

async fn succeeded(test: &TestCluster, held: &str, at: RecoveryProgress) -> Result<(), Trouble> {
    test.cluster
        .until(
            &format!("another agent than that of {held} leads and has passed its phase"),
            async |_| {
                let leader = test.timeline.leader()?;
                let now = test.timeline.latest()?.progress();
                // phase HEALING ends only when every member serves, and the killed agent may have been about to
                // start its own
                let beyond = now > at || (now == at && at.place == place(LAST));
                (leader.name != held && beyond).then_some(())
            },
        )
        .await
}
