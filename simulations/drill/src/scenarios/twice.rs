//! Loses the quorum again while the cluster heals, and once more in phase OPEN.
//!
//! The leading agent is held at each of these phases, so that the failure happens there. Then all agents
//! are restarted, with the next hold point or without one.

use super::leader_killed::{held, hold_next};
use crate::{
    host::Wipe,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    status::{phase_at, place},
};
use sim_stores::trouble::Trouble;

/// The phase of the second loss.
pub(super) const FIRST: &str = "healing";
const SECOND: &str = "open";

pub(super) async fn run(test: &mut TestCluster) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    lose_disks(test).await?;
    lost_again_at(test, FIRST, Some(SECOND)).await?;
    lost_again_at(test, SECOND, None).await?;
    test.restored().await?;
    // `check_writes` finds revisions that fell. What the survivors know is not compared, because they may
    // be in quarantine at the later failures.
    test.check_writes(Loss::LastRoundTrip { known: None }).await
}

/// Waits until the leader is held at this phase of the next incarnation, and loses the quorum there.
async fn lost_again_at(
    test: &mut TestCluster,
    phase: &str,
    next: Option<&str>,
) -> Result<(), Trouble> {
    test.inc += 1;
    held(test, phase).await?;
    lose_disks(test).await?;
    // The held leader does not answer. The other agents have read this phase or an earlier one.
    let at = test.timeline.latest().map(|status| status.progress()).unwrap_or_default();
    let there = (at.inc, at.place) <= (test.inc, place(phase));
    test.checks.note(format!("the quorum was lost again at {phase}"), there, phase_at(at.place));
    hold_next(test, next)
}

async fn lose_disks(test: &mut TestCluster) -> Result<(), Trouble> {
    let (victims, _) = test.majority_and_rest().await;
    test.lose_disks(&victims, Wipe::Data)
}
