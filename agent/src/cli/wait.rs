//! `--wait` of `restore`, `join`, `remove` and `replace`: follows the status until the command has had its effect.

use super::{
    Context, Verb,
    cluster_client::{ClusterClient, WatchTime},
};
use crate::{
    interrupted::unless_interrupted,
    local::{AgentRequest, awaited::Goal, documents::StatusDocument},
    render,
};
use agent_runtime::{
    exit::{Code, Problem},
    report::units::duration,
};
use protocol::{
    limits::{COMMAND_TIMEOUT, Timers},
    registry::{ClusterRecord, Phase},
};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const POLL: Duration = Duration::from_millis(500);
const DEFAULT_TIMEOUT_SECS: u64 = 30 * 60;
const CONTINUES: &str = "the command is recorded, and the agents continue with it";
const WATCH: &str = "requorum status -w 2";

/// Whether and how long to wait.
#[derive(Debug, clap::Args)]
pub(crate) struct WaitFlags {
    /// Show the progress, and return only when the agents have finished
    #[arg(long)]
    wait: bool,
    /// With --wait: exit with 1 after this time, such as 90s or 2h; the agents continue (default: 30m)
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = super::pause_time)]
    timeout: Option<u64>,
}

/// The wait that follows a command.
pub(super) struct Wait {
    client: ClusterClient,
    goal: Goal,
    seconds: u64,
    /// For a restore: the incarnation before the command.
    inc: u64,
}

impl Wait {
    /// Notes the state before the command. `None` without `--wait`, and for a dry run.
    pub(super) async fn prepare(
        context: &Context<'_>,
        verb: &Verb,
    ) -> Result<Option<Self>, Problem> {
        let flags = if let Verb::Replace { wait, .. } = verb {
            Some(wait)
        } else if let Verb::Join { flags, .. } | Verb::Remove { flags, .. } = verb {
            (!flags.dry_run).then_some(&flags.wait)
        } else if let Verb::Restore(flags) = verb {
            (!flags.dry_run).then_some(&flags.wait)
        } else {
            None
        };
        let Some(flags) = flags.filter(|flags| flags.wait) else { return Ok(None) };
        let client = ClusterClient::find(context, WatchTime::FreshVotes).await?;
        let mut inc = 0;
        let goal = if let Verb::Restore(restore) = verb {
            match restore.new_cluster {
                true => Goal::Restored { inc: 0 },
                false => {
                    let before = known_status(&client).await?;
                    inc = before.inc;
                    if restore.names_source() {
                        context
                            .lazy_catalog()
                            .get()
                            .await
                            .map_err(|why| cannot_follow(why.clause()))?;
                    }
                    Goal::restore(&before, &restore.without)
                }
            }
        } else if let Verb::Remove { name, .. } = verb {
            known_status(&client).await?;
            Goal::Removed(name.clone())
        } else if let Verb::Replace { name, .. } = verb {
            known_status(&client).await?;
            Goal::Replaced(context.name_or_own(name.clone())?)
        } else {
            Goal::Voter(context.settings()?.name.clone())
        };
        let seconds = flags.timeout.unwrap_or(DEFAULT_TIMEOUT_SECS);
        Ok(Some(Self { client, goal, seconds, inc }))
    }

    /// Waits for the effect of the command, which was accepted. `source`: the key of the snapshot that it named.
    pub(super) async fn finish(
        mut self,
        context: &Context<'_>,
        source: Option<&str>,
    ) -> Result<(), Problem> {
        let seconds = self.seconds;
        let work = async {
            let mut shown = Vec::new();
            let ended =
                timeout(Duration::from_secs(seconds), self.follow(context, source, &mut shown))
                    .await;
            ended.unwrap_or_else(|_| {
                let sentence = format!("not finished after {}; {CONTINUES}", duration(seconds));
                Err(Problem::new(Code::Failed, sentence).because(shown.join("; ")))
            })
        };
        // Repeating the command, as after other interruptions, could begin a second rollback.
        unless_interrupted(work, CONTINUES).await.map_err(|problem| problem.next(WATCH))
    }

    /// An aborted attempt drops its request, and the agents may then restore the newest data, or that of another request.
    fn check_source(&self, ctrl: &ClusterRecord, key: &str) -> Result<(), Problem> {
        let restored = ctrl.source.as_ref().and_then(|it| it.object.as_ref());
        let requested = ctrl.request.as_ref().and_then(|it| it.source.as_deref());
        if requested == Some(key) || restored.is_some_and(|it| key.contains(&it.sha256.short())) {
            return Ok(());
        }
        if ctrl.predecessor().is_some_and(|it| it.inc > self.inc) {
            let sentence =
                "the cluster was restored more than once; `requorum history` shows from which data";
            return Err(Problem::new(Code::Failed, sentence));
        }
        let sentence = "the request was dropped, and the agents restore other data instead: see `requorum history`, \
                        and run the command again once the cluster serves clients";
        Err(Problem::new(Code::Refused, sentence))
    }

    /// Prints each new line of the progress. `shown` keeps the latest lines.
    async fn follow(
        &mut self,
        context: &Context<'_>,
        source: Option<&str>,
        shown: &mut Vec<String>,
    ) -> Result<(), Problem> {
        let timers = context.settings().map_or(Timers::PRODUCTION, |settings| settings.timers);
        // The first vote of a new seat takes up to `lin` to count.
        let settles = Duration::from_millis(timers.lin.times(2).0);
        let mut idle_since = None;
        let mut round = 0;
        let began = Instant::now();
        let mut printed = Vec::new();
        let mut checked = self.inc;
        loop {
            // An error does not end the wait, because the agent may be restarting.
            let answer = self.client.ask::<StatusDocument>(&AgentRequest::Status).await;
            let is_idle = answer.as_ref().is_ok_and(|status| self.goal.is_idle(status));
            idle_since = is_idle.then(|| idle_since.unwrap_or_else(Instant::now));
            let is_settled = idle_since.is_some_and(|since| since.elapsed() >= settles);
            let result = answer.as_ref().ok().and_then(|it| self.goal.reached(it, is_settled));
            let inc = answer.as_ref().map_or(checked, |status| status.inc);
            if let Some(key) = source.filter(|_| result.is_some() || inc > checked) {
                match context.lazy_catalog().get().await {
                    Ok(catalog) => self.check_source(&catalog.ctrl, key)?,
                    Err(problem) => {
                        *shown = vec![problem.clause()];
                        sleep(POLL).await;
                        continue;
                    }
                }
                checked = inc;
            }
            if let Some(result) = result {
                render::notice(&result, context.output);
                return Ok(());
            }
            let lines = answer.as_ref().map_or_else(|problem| vec![problem.clause()], describe);
            if is_settled {
                let sentence = "the agents are not carrying out the command: it was aborted, or needs another one";
                return Err(Problem::new(Code::Refused, sentence).because(lines.join("; ")));
            }
            // An idle status may predate the command, and so may the first advice.
            let is_early = began.elapsed() < settles / 2;
            let has_cluster = answer.as_ref().is_ok_and(|status| status.uid.is_some());
            let count = if is_early { has_cluster.into() } else { lines.len() };
            let due = Vec::from_iter(lines.iter().take(count).cloned());
            for line in due.iter().filter(|line| !is_idle && !printed.contains(*line)) {
                render::notice(line, context.output);
            }
            printed = due;
            *shown = lines;
            round += 1;
            let mut members = answer.iter().flat_map(|it| &it.overview.members);
            if let Some(progress) = members.find_map(|member| member.progress.as_ref()) {
                render::progress(progress, round, context.output);
            }
            sleep(POLL).await;
        }
    }
}

/// A status that shows the cluster. An agent that has just started needs a moment for that.
async fn known_status(client: &ClusterClient) -> Result<StatusDocument, Problem> {
    let deadline = Instant::now() + Duration::from_millis(COMMAND_TIMEOUT.0);
    loop {
        let status: StatusDocument = client.ask(&AgentRequest::Status).await?;
        if status.uid.is_some() {
            return Ok(status);
        }
        if Instant::now() >= deadline {
            return Err(cannot_follow(status.waiting));
        }
        sleep(POLL).await;
    }
}

fn cannot_follow(why: String) -> Problem {
    let sentence = "this node cannot follow the cluster for --wait, so nothing was changed";
    Problem::new(Code::Failed, sentence)
        .because(why)
        .next("run the command on another node, or without --wait")
}

/// The state of the members with the agents' next step, and then what is asked of an operator.
fn describe(status: &StatusDocument) -> Vec<String> {
    if status.uid.is_none() {
        return vec![status.waiting.clone()];
    }
    let overview = &status.overview;
    let members = overview.members.iter().map(|member| format!("{} {}", member.name, member.state));
    let members = Vec::from_iter(members).join(", ");
    let condition =
        overview.next.condition.as_ref().map(|it| format!(", {it}")).unwrap_or_default();
    // During a restore the next step mostly says what happens if the phase fails.
    let state = match Phase::parse(&status.phase) {
        Some(Phase::Idle) => format!("{members}; next: {}{condition}", overview.next.action),
        _ => format!("{members}; phase {}", status.phase),
    };
    [state].into_iter().chain(overview.asked.iter().cloned()).collect()
}
