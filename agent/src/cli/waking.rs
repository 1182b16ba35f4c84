//! Brings the agents to the fast pace for a command that depends on their votes and runs without an agent
//! (docs/protocol/timing.md#pace).

use super::Context;
use crate::render;
use agent_runtime::{
    commands::stores::{discover, read_records, write_record},
    driver::Executor,
    exit::Problem,
};
use protocol::{change, pace::AgentPace, time::Span};
use std::time::Duration;
use tokio::time::sleep;

/// Returns once the fast pace is on record. The command records that itself if no agent does. If a store fails it
/// returns too: the command reads the records again, and says what is wrong.
pub(super) async fn wake_agents(context: &Context<'_>, executor: &Executor) -> Result<(), Problem> {
    let (timers, clock) = (&context.settings()?.timers, &executor.ports.clock);
    let Ok(Some(uid)) = discover(executor).await else { return Ok(()) };
    let mut seen = None;
    while let Ok(records) = read_records(executor, &uid).await
        && let Some(ctrl) = records.ctrl.as_ref().filter(|ctrl| ctrl.pace != AgentPace::Fast)
    {
        if seen.is_none() {
            let seconds = ctrl.pace.time_to_wake(timers).0.div_ceil(1000);
            render::notice(
                &format!("switching the agents to the fast pace; this takes up to {seconds} s"),
                context.output,
            );
        }
        seen =
            seen.filter(|(pace, _)| *pace == ctrl.pace).or_else(|| Some((ctrl.pace, clock.now())));
        let stood = seen.map_or(Span(0), |(_, since)| clock.now().since(since));
        if let Some(next) = ctrl.pace.towards_fast(stood, timers)
            && write_record(executor, &uid, change::pace(ctrl, next)).await.is_err()
        {
            break;
        }
        sleep(Duration::from_millis(timers.poll.half().0)).await;
    }
    Ok(())
}
