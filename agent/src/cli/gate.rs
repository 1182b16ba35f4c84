//! Answers whether this node's etcd may start. People ask with `requorum reconfigure`. etcd's unit asks
//! before each start with `requorum reconfigure --gate`, which also prepares etcd's arguments, and after each
//! stop it reports with `--stopped`.
//!
//! The decision is based on this machine's data and stored state, the agent's permit, and on the lock table and the
//! peers if they answer. It needs none of them, and no running agent (`docs/protocol/starting-etcd.md#boot-rule`).
//! [`start::decide`] decides.

use super::{Context, restarting};
use crate::{cli::without_agent::open_cluster, config::Settings, render};
use agent_ports::{permits::StartPermits, service::ServiceError};
use agent_runtime::{
    commands::stores,
    driver::{Executor, decide_at_gate},
    exit::{Code, Problem},
};
use protocol::{
    boot::StartDecision,
    observation::{MemberData, PersistentState},
    registry::Records,
    restart::RestartMeans,
    start::{self, StartFacts, Starter, Table},
};
use std::{future::pending, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// How long the stores may take. If they do not answer, the stored state of this machine decides.
const TABLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two tries to read the lock table.
const PAUSE: Duration = Duration::from_secs(5);
/// After this time the peers are asked without the lock table, so that a pod's gate hears of a refusal before it decides
/// alone.
const POD_PATIENCE: Duration = Duration::from_secs(4);

/// What the stores have answered.
enum Stores {
    Unread,
    NotFounded,
    Read(Box<Executor>, Arc<Records>),
}

/// Why a start is decided.
#[derive(Clone, Copy)]
enum Occasion<'a> {
    /// An operator only asks.
    Question,
    /// etcd is about to start. It has what a restart means, if that may be a restore.
    Start(Option<&'a StartDecision>),
}

/// `reconfigure`: reports whether etcd may start.
pub(super) async fn report(context: &Context<'_>) -> Result<(), Problem> {
    let settings = context.settings()?;
    let (data, state) = read_machine(context, settings).await?;
    let stores = read_stores(context, settings, &state).await;
    let decision = decide(context, settings, &data, &state, &stores, Occasion::Question).await;
    report_decision(decision, Code::Failed, context)
}

/// `reconfigure --gate`: decides about a start of etcd's unit and prepares etcd's arguments for it.
pub(super) async fn decide_start(context: &Context<'_>) -> Result<(), Problem> {
    let settings = context.settings()?;
    let permits = permits(context, settings)?;
    let start = permits.take().map_err(|error| unprepared(&error))?;
    let (data, state) = read_machine(context, settings).await?;
    let decision = match &start {
        Some(start) => start::decide(&StartFacts::new(
            Starter::Agent(start),
            &settings.instance,
            &data,
            &state,
        ))
        .alone(),
        None => {
            let decision = decide_without_permit(context, settings, &data, &state).await;
            permits.clear_operator_stop().map_err(|error| unprepared(&error))?;

            decision
        }
    };
    if matches!(decision, StartDecision::Start(_)) {
        permits.prepare(start.as_ref()).await.map_err(|error| unprepared(&error))?;
    }
    // systemd starts etcd again after 255, but not after 1
    report_decision(decision, Code::Fenced, context)
}

/// The agent's answer to the gate of a static pod. That gate knows etcd's flags, and keeps it from founding a cluster.
pub(crate) async fn decide_for_pod(context: &Context<'_>, settings: &Settings) -> StartDecision {
    let mut settings = settings.clone();
    settings.etcd_environment.push(("ETCD_INITIAL_CLUSTER_STATE".into(), "existing".into()));
    let (data, state) = match read_machine(context, &settings).await {
        Ok(read) => read,
        Err(problem) => return StartDecision::Pending(problem.clause()),
    };
    let with_stores = async {
        let stores = read_stores(context, &settings, &state).await;
        decide(context, &settings, &data, &state, &stores, Occasion::Start(None)).await
    };
    let refusal_without = async {
        sleep(POD_PATIENCE).await;
        match decide(context, &settings, &data, &state, &Stores::Unread, Occasion::Start(None))
            .await
        {
            StartDecision::Start(_) | StartDecision::Unknown(_) => pending().await,
            no @ (StartDecision::Pending(_) | StartDecision::Fenced(_)) => no,
        }
    };
    tokio::select! {
        decision = with_stores => decision,
        refusal = refusal_without => refusal,
    }
}

/// Decides about a start that the agent did not ask for. If only the lock table can tell, it is tried for the
/// whole [`TABLE_TIMEOUT`], also if it fails at once: systemd gives up after 20 starts within ten minutes.
async fn decide_without_permit(
    context: &Context<'_>,
    settings: &Settings,
    data: &MemberData,
    state: &PersistentState,
) -> StartDecision {
    let until = Instant::now() + TABLE_TIMEOUT;
    loop {
        let decision = decide_once(context, settings, data, state).await;
        if !matches!(decision, StartDecision::Unknown(_)) || Instant::now() >= until {
            return decision;
        }
        sleep(PAUSE).await;
    }
}

async fn decide_once(
    context: &Context<'_>,
    settings: &Settings,
    data: &MemberData,
    state: &PersistentState,
) -> StartDecision {
    // Both at once, so that a lock table that does not answer is waited for only once.
    let (stores, restart) = tokio::join!(read_stores(context, settings, state), async {
        match settings.restart_means {
            RestartMeans::Restore => {
                Some(restarting::decide_start(context, settings, data, state).await)
            }
            RestartMeans::Resume => None,
        }
    });
    decide(context, settings, data, state, &stores, Occasion::Start(restart.as_ref())).await
}

async fn decide(
    context: &Context<'_>,
    settings: &Settings,
    data: &MemberData,
    state: &PersistentState,
    stores: &Stores,
    occasion: Occasion<'_>,
) -> StartDecision {
    let joins = |(name, value): &(String, String)| {
        name == "ETCD_INITIAL_CLUSTER_STATE" && value == "existing"
    };
    let starter = Starter::Gate { joins: settings.etcd_environment.iter().any(joins) };
    let other_dir = context.factory.other_data_dir(settings);
    let (table, executor) = match stores {
        Stores::Unread => (Table::Unread, None),
        Stores::NotFounded => (Table::NotFounded, None),
        Stores::Read(executor, records) => (Table::Read(records), Some(&**executor)),
    };
    let (restart, may_hold) = match occasion {
        Occasion::Question => (None, false),
        Occasion::Start(restart) => (restart, true),
    };
    let mut facts = StartFacts::new(starter, &settings.instance, data, state);
    (facts.name, facts.configured) = (&settings.name, &settings.seats);
    (facts.table, facts.other_dir, facts.restart) = (table, other_dir.as_ref(), restart);
    decide_at_gate(facts, &*context.factory.machine(settings), &*context.etcd, executor, may_hold)
        .await
}

/// `reconfigure --stopped`: records for the agent whether an operator stopped etcd's unit.
pub(super) async fn record_stop(context: &Context<'_>) -> Result<(), Problem> {
    let settings = context.settings()?;
    let permits = permits(context, settings)?;
    let by_operator = permits.record_unit_stop().await.map_err(|error| {
        Problem::new(Code::Failed, "could not record whether an operator stopped etcd")
            .because(error)
            .next("requorum pause --because TEXT, to keep etcd stopped")
    })?;
    let text = if by_operator {
        let rule = match settings.restart_means {
            RestartMeans::Resume => RestartMeans::Resume.rule().into(),
            RestartMeans::Restore => restarting::record_stop(context, settings).await,
        };
        format!("an operator stopped etcd, so the agent does not start it; {rule}")
    } else {
        "etcd was not stopped by an operator, so the agent may restart it".into()
    };
    render::message(&text, context.output);
    Ok(())
}

fn permits(context: &Context<'_>, settings: &Settings) -> Result<Arc<dyn StartPermits>, Problem> {
    context.factory.permits(settings).ok_or_else(|| {
        Problem::new(Code::Usage, "this node's etcd is not a systemd unit, so it has no gate").next(
            "name the unit in ETCDADM_MEMBER_SYSTEMD_SERVICE_NAME, or set REQUORUM_SERVICE=systemd",
        )
    })
}

fn unprepared(error: &ServiceError) -> Problem {
    Problem::new(Code::Fenced, "etcd must not start: its arguments can't be prepared")
        .because(error)
        .next("requorum status")
}

async fn read_machine(
    context: &Context<'_>,
    settings: &Settings,
) -> Result<(MemberData, PersistentState), Problem> {
    let machine = context.factory.machine(settings);
    let state = machine.memory().await.map_err(|error| {
        Problem::new(
            Code::Fenced,
            "etcd must not start: this machine's stored state, which may forbid it, can't be read",
        )
        .because(error)
        .next(format!("ls -l {}", settings.state_dir.display()))
    })?;
    Ok((machine.stopped_data().await, state))
}

fn report_decision(
    decision: StartDecision,
    if_unknown: Code,
    context: &Context<'_>,
) -> Result<(), Problem> {
    match decision {
        StartDecision::Start(why) => {
            render::message(&format!("etcd may start: {why}"), context.output);
            Ok(())
        }
        StartDecision::Pending(why) => {
            Err(Problem::new(Code::Failed, "etcd must not start yet; the agent starts it")
                .because(why)
                .next("requorum status"))
        }
        StartDecision::Fenced(why) => {
            Err(Problem::new(Code::Fenced, "etcd must not start: this machine is fenced")
                .because(why)
                .next("requorum explain"))
        }
        StartDecision::Unknown(why) => {
            Err(Problem::new(if_unknown, "cannot determine whether etcd may start")
                .because(why)
                .next("requorum doctor"))
        }
    }
}

/// Reads the cluster's records, unless the stores take too long.
async fn read_stores(
    context: &Context<'_>,
    settings: &Settings,
    state: &PersistentState,
) -> Stores {
    let reading = async {
        let Some((executor, uid)) = open_cluster(context, settings, state).await? else {
            return Ok(Stores::NotFounded);
        };
        let records = stores::read_records(&executor, &uid).await?;
        Ok::<_, Problem>(Stores::Read(executor.into(), records))
    };
    match timeout(TABLE_TIMEOUT, reading).await {
        Ok(Ok(read)) => return read,
        Ok(Err(problem)) => {
            tracing::warn!(
                cause = problem.cause,
                "decided without the lock table: {}",
                problem.sentence
            );
        }
        Err(_) => tracing::warn!("decided without the lock table, which does not answer"),
    }
    Stores::Unread
}
