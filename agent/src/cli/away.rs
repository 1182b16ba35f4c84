//! `away` and `away --cancel` (docs/guides/do-maintenance.md#take-a-node-out).

use super::{
    Context, agent::identity, operator_commands, waking::wake_agents,
    without_agent::open_founded_cluster, witness::record,
};
use crate::{
    local::{AgentRequest, client},
    render,
};
use agent_runtime::{
    commands::{stores::read_records, witness::WitnessCommand},
    driver::Executor,
    exit::{Code, Problem},
};
use clap::Args;
use protocol::{coordinator::Mode, registry::ClusterRecord};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Long enough for the lease of a dead leader to expire.
const PATIENCE: Duration = Duration::from_secs(90);
const READ_AGAIN: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(crate) struct AwayFlags {
    /// Let the node rejoin without a reboot
    #[arg(long)]
    cancel: bool,
    /// The node for --cancel [default: this one]
    #[arg(requires = "cancel")]
    name: Option<String>,
}

pub(super) async fn run(context: &Context<'_>, flags: &AwayFlags) -> Result<(), Problem> {
    let me = identity(context.settings()?);
    let name = flags.name.as_ref().unwrap_or(&me.name);
    let (executor, uid, memory) = open_founded_cluster(context, context.settings()?).await?;
    wake_agents(context, &executor).await?;
    let command =
        if flags.cancel { WitnessCommand::Cancel(name) } else { WitnessCommand::Away(&me) };
    let (ctrl, ..) = command.plan(&executor, &uid, memory.reached()).await?;
    let records = read_records(&executor, &uid).await?;
    let seat = ctrl.seat_named(name).map(|it| it.id);
    let is_away = seat.zip(records.ctrl.as_ref()).is_some_and(|(id, ctrl)| ctrl.is_away(id));
    if flags.cancel && !is_away {
        render::message(&format!("{name} is not away, so nothing was changed"), context.output);
        return Ok(());
    }
    if !is_away && seat.is_some_and(|id| ctrl.is_member(id)) {
        prepare(context, name).await?;
    }
    let ctrl = command.store(&executor, &uid, memory.reached()).await?;
    let text = if flags.cancel {
        record(context, &executor, &ctrl, "away", format!("lets {name} rejoin")).await;
        format!("{name} may rejoin{}; `requorum status -w 2` shows the progress", when(&ctrl, name))
    } else {
        record(context, &executor, &ctrl, "away", format!("takes {name} out until it reboots"))
            .await;
        render::notice(
            &format!(
                "waiting until {name} is out of etcd's voters; if you interrupt this, the request stands"
            ),
            context.output,
        );
        let Ok(ended) = timeout(PATIENCE, wait_until_out(&executor, &uid, name)).await else {
            // Otherwise the node would be taken out when nobody expects it any more.
            let then =
                match WitnessCommand::Cancel(name).store(&executor, &uid, memory.reached()).await {
                    Ok(ctrl) => format!("is withdrawn{}", when(&ctrl, name)),
                    Err(_) => "stands until you run `requorum away --cancel`".into(),
                };
            let text = format!(
                "{name} could not be taken out in time, so do not switch it off; the request {then}"
            );
            return Err(Problem::new(Code::Failed, text).next("requorum status"));
        };
        ended?
    };
    render::message(&text, context.output);
    if context.settings()?.mode == Mode::Off {
        let text =
            format!("REQUORUM_MODE is off, so rejoining also needs `requorum replace {name}`");
        render::notice(&text, context.output);
    }
    Ok(())
}

/// When a cancellation takes effect, if not at once.
fn when(ctrl: &ClusterRecord, name: &str) -> &'static str {
    let changing = ctrl.op.as_ref().and_then(|op| ctrl.seat(op.seat_id));
    match changing.is_some_and(|it| it.name == name) {
        true => " after the removal, which has begun and can't be stopped",
        false => "",
    }
}

/// Checks that the voter can be removed now. Then saves its data, because no restore uses a removed member.
async fn prepare(context: &Context<'_>, name: &str) -> Result<(), Problem> {
    if !client::is_served(&context.socket()).await? {
        return Err(client::no_agent(&context.socket()));
    }
    let removal = AgentRequest::Remove { name: name.into(), because: "away".into(), dry_run: true };
    operator_commands::command(context, &removal).await?;
    if let Err(why) = operator_commands::command(context, &AgentRequest::Save).await {
        render::notice(
            &format!("warning: no snapshot was saved: {}", why.sentence),
            context.output,
        );
    }
    Ok(())
}

/// Returns the command's message.
async fn wait_until_out(executor: &Executor, uid: &str, name: &str) -> Result<String, Problem> {
    loop {
        sleep(READ_AGAIN).await;
        let Ok(records) = read_records(executor, uid).await else { continue };
        let Some(ctrl) = &records.ctrl else { continue };
        let Some(seat) = ctrl.seat_named(name).filter(|it| ctrl.is_away_on_request(it.id)) else {
            let text = format!(
                "do not switch {name} off: the request was cancelled, or the other voters have failed"
            );
            return Err(Problem::new(Code::Failed, text).next("requorum status"));
        };
        if ctrl.is_out(seat.id) {
            let left = match ctrl.members.len() {
                1 => "Warning: one disk is left, and if it fails, the writes since the last snapshot are lost".into(),
                voters => format!("{voters} voters are left, and `requorum status` shows which may fail"),
            };
            return Ok(format!(
                "{name} is away, and may be switched off. It rejoins after a reboot or `requorum away --cancel`, \
                 which copies the whole database. {left}"
            ));
        }
    }
}
