//! Answers whether this node's etcd may start. People ask with `requorum reconfigure`. etcd's unit asks
//! before each start with `requorum reconfigure --gate`, which also prepares etcd's arguments, and after each
//! stop it reports with `--stopped`.
//!
//! The decision is based on this machine's data and stored state, the agent's permit and, if it answers, the lock
//! table. It waits for no other machine and no running agent (`docs/protocol/starting-etcd.md#boot-rule`).
//! [`protocol::boot`] decides.

use super::{Context, restarting};
use crate::{
    cli::without_agent::open_cluster,
    config::Settings,
    driver::check_empty_start,
    exit::{Code, Problem},
    ports::{permits::StartPermits, service::ServiceError},
    render,
};
use agent_runtime::commands::stores::read_records;
use protocol::{
    boot::{
        self, StartDecision, StoredCluster, empty_member::EmptyStart, gate, permitted,
        unless_outdated,
    },
    divergence::unless_elsewhere,
    observation::{MemberData, PersistentState},
    registry::Records,
    restart::RestartMeans,
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// How long the stores may take. If they do not answer, the stored state of this machine decides.
const TABLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between two tries to read the lock table.
const PAUSE: Duration = Duration::from_secs(5);

/// `reconfigure`: reports whether etcd may start.
pub(super) async fn report(context: &Context<'_>) -> Result<(), Problem> {
    let settings = context.settings()?;
    let (data, state) = read_machine(context, settings).await?;
    let usual = decide(context, settings, &data, &state);
    report_decision(
        unless_diverged(usual, context, settings, &data, &state).await,
        Code::Failed,
        context,
    )
}

/// `reconfigure --gate`: decides about a start of etcd's unit and prepares etcd's arguments for it.
pub(super) async fn decide_start(context: &Context<'_>) -> Result<(), Problem> {
    let settings = context.settings()?;
    let permits = permits(context, settings)?;
    let start = permits.take().map_err(|error| unprepared(&error))?;
    let (data, state) = read_machine(context, settings).await?;
    let decision = match &start {
        Some(start) => permitted(&settings.instance, &data, &state, start),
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
pub async fn decide_for_pod(context: &Context<'_>, settings: &Settings) -> StartDecision {
    let mut settings = settings.clone();
    settings.etcd_environment.push(("ETCD_INITIAL_CLUSTER_STATE".into(), "existing".into()));
    let (data, state) = match read_machine(context, &settings).await {
        Ok(read) => read,
        Err(problem) => return StartDecision::Pending(problem.clause()),
    };
    let usual = decide(context, &settings, &data, &state);
    unless_diverged(usual, context, &settings, &data, &state).await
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
        let usual = decide_once(context, settings, data, state);
        let decision = unless_diverged(usual, context, settings, data, state).await;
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
    if settings.restart_means == RestartMeans::Restore {
        let decision = restarting::decide_start(context, settings, data, state).await;
        if state.seat_id.is_some() || !matches!(decision, StartDecision::Pending(_)) {
            return decision;
        }
        let (table, _) = read_table(context, settings, state).await;
        return unless_added_by_hand(decision, context, settings, data, state, &table).await;
    }
    decide(context, settings, data, state).await
}

async fn decide(
    context: &Context<'_>,
    settings: &Settings,
    data: &MemberData,
    state: &PersistentState,
) -> StartDecision {
    let (table, records) = read_table(context, settings, state).await;
    let decision = gate(&settings.instance, data, state, &table);
    let decision = unless_outdated(decision, data, state, &records);
    unless_added_by_hand(decision, context, settings, data, state, &table).await
}

async fn unless_added_by_hand(
    decision: StartDecision,
    context: &Context<'_>,
    settings: &Settings,
    data: &MemberData,
    state: &PersistentState,
    table: &StoredCluster,
) -> StartDecision {
    let Some(node) = settings.own_seat() else { return decision };
    let joins = |(name, value): &(String, String)| {
        name == "ETCD_INITIAL_CLUSTER_STATE" && value == "existing"
    };
    let joins = settings.etcd_environment.iter().any(joins);
    let decision = boot::unless_added_by_hand(decision, (node, joins), data, state, table);
    let Some(start) = EmptyStart::of(&decision, node, data, table) else { return decision };
    check_empty_start(&*context.etcd, start, &settings.seats).await.unwrap_or(decision)
}

/// The `usual` decision, unless this node's data has diverged. Both are made at once, so that a lock table that does
/// not answer is waited for only once.
async fn unless_diverged(
    usual: impl Future<Output = StartDecision>,
    context: &Context<'_>,
    settings: &Settings,
    data: &MemberData,
    state: &PersistentState,
) -> StartDecision {
    let comparing = async {
        let (executor, uid) = open_cluster(context, settings, state).await.ok()??;
        let decision = executor.gate_for_diverged(&uid, data, state).await;
        decision
            .inspect_err(|why| tracing::warn!("could not check for diverged data: {}", why.text))
            .ok()?
    };
    let (usual, diverged) = tokio::join!(usual, timeout(TABLE_TIMEOUT, comparing));
    let other_dir = context.factory.other_data_dir(settings);
    unless_elsewhere(diverged.ok().flatten().unwrap_or(usual), other_dir.as_ref())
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
    let data = MemberData { last_index: machine.last_index().await, ..machine.data().await };
    Ok((data, state))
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

/// Reads the cluster's records. If the lock table does not answer in time, there are none.
async fn read_table(
    context: &Context<'_>,
    settings: &Settings,
    state: &PersistentState,
) -> (StoredCluster, Arc<Records>) {
    let reading = async {
        let Some((executor, uid)) = open_cluster(context, settings, state).await? else {
            return Ok((StoredCluster::NotFounded, Arc::default()));
        };
        let records = read_records(&executor, uid).await?;
        // a table that lost the cluster's record proves nothing about this machine
        let table = records.ctrl.clone().map_or(StoredCluster::Unread, StoredCluster::Read);
        Ok::<_, Problem>((table, records))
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
    (StoredCluster::Unread, Arc::default())
}
