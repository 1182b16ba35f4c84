//! Patroni and PostgreSQL go through a loss of etcd's quorum (docs/guides/protect-patroni.md).
//!
//! A snapshot from before a switchover gives the leader key back to the former primary, and Patroni promotes the
//! holder of that key without comparing WAL. One drill shows that loss, so the others show that the advice prevents it.

use crate::{
    cluster::{Cluster, DrillOptions},
    host::{Host, Wipe},
    scenarios::{
        postgres::{NODES, PatroniSettings, Postgres},
        test_cluster::{LOAD, Loss, TestCluster},
    },
    writer::connect,
};
use etcd_client::KeyValue;
use sim_pace::Pace;
use sim_stores::trouble::Trouble;
use std::time::Instant;

/// What Patroni goes through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatroniDrill {
    /// A majority of etcd's members loses its disks.
    QuorumLost,
    /// The same with `failsafe_mode`.
    Failsafe,
    /// A snapshot from before a switchover is restored, and the former primary lags. With `failsafe_mode`.
    OldSnapshot,
    /// The same with the script `pre-promote`.
    PrePromoteFailsafe,
    /// The same with that script, and without `failsafe_mode`.
    PrePromote,
    /// The same without the script: an operator stops the standbys, and then approves the restore.
    Approved,
}

impl PatroniDrill {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::QuorumLost => "quorum-lost",
            Self::Failsafe => "failsafe",
            Self::OldSnapshot => "old-snapshot",
            Self::PrePromoteFailsafe => "pre-promote-failsafe",
            Self::PrePromote => "pre-promote",
            Self::Approved => "approved",
        }
    }

    pub(super) const fn shows(self) -> &'static str {
        match self {
            Self::QuorumLost => {
                "Patroni's etcd loses its quorum; PostgreSQL is read-only until the restore, and loses nothing"
            }
            Self::Failsafe => {
                "Patroni's etcd loses its quorum; with failsafe_mode PostgreSQL goes on accepting writes"
            }
            Self::OldSnapshot => {
                "a snapshot from before a switchover is restored; without precautions a lagging standby is promoted"
            }
            Self::PrePromoteFailsafe => {
                "a snapshot from before a switchover is restored; pre-promote and failsafe_mode keep all transactions"
            }
            Self::PrePromote => {
                "a snapshot from before a switchover is restored; pre-promote keeps all transactions"
            }
            Self::Approved => {
                "a snapshot from before a switchover is restored after the standbys were stopped; nothing is lost"
            }
        }
    }

    pub(super) const fn prepare(self, options: &mut DrillOptions) {
        // As in production, etcd is away for longer than Patroni's `ttl`.
        const SLOW: (&str, &str) = ("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", "20");
        // An early attempt would be over before `ttl`.
        const FULL: (&str, &str) = ("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", "60");
        // No snapshot may follow the switchover.
        const RARE: (&str, &str) = ("REQUORUM_SNAPSHOT_INTERVAL", "1h");
        options.settings = match (self, options.pace) {
            (Self::QuorumLost | Self::Failsafe, Pace::Quick) => &[SLOW],
            (Self::QuorumLost | Self::Failsafe, Pace::Production) => &[FULL],
            (Self::Approved, _) => &[RARE, ("REQUORUM_MODE", "ask")],
            (_, Pace::Quick) => &[RARE, SLOW],
            (_, Pace::Production) => &[RARE],
        };
    }

    const fn settings(self) -> PatroniSettings {
        PatroniSettings {
            failsafe_mode: !matches!(self, Self::QuorumLost | Self::PrePromote),
            pre_promote: matches!(self, Self::PrePromote | Self::PrePromoteFailsafe),
        }
    }
}

async fn start(test: &mut TestCluster, settings: PatroniSettings) -> Result<Postgres, Trouble> {
    let tools = test.patroni_dir.clone();
    let tools = tools.ok_or_else(|| Trouble("the drill has no Patroni".into()))?;
    test.load(LOAD).await?;
    test.writer.rest().await?; // Patroni's etcd has few writes
    let postgres = Postgres::start(&test.cluster, &tools, settings).await?;
    postgres.load(&test.cluster).await?;
    primary(test, &postgres).await?; // by then it has put both standbys on record
    test.print("pg1 is the primary; pg2 and pg3 stream from it");
    Ok(postgres)
}

pub(super) async fn run(test: &mut TestCluster, drill: PatroniDrill) -> Result<(), Trouble> {
    let mut postgres = start(test, drill.settings()).await?;
    if matches!(drill, PatroniDrill::QuorumLost | PatroniDrill::Failsafe) {
        quorum_lost(test, &postgres, drill.settings().failsafe_mode).await?;
    } else {
        old_snapshot(test, &mut postgres, drill).await?;
    }
    test.check_writes(Loss::Nothing).await
}

/// Runs Patroni on four members in witness mode. pg1 and pg2 stand at the first site, and pg3 at the second.
pub(super) async fn lose_sites(test: &mut TestCluster) -> Result<(), Trouble> {
    let mut postgres = start(test, PatroniDrill::Failsafe.settings()).await?;
    test.check_command(0, "witness on --prefer etcd1,etcd2", 0, "witness mode is on").await?;
    for (hosts, nodes) in [(2..4, 2..3), (0..2, 0..2)] {
        let first = primary(test, &postgres).await?;
        postgres.replicates(&test.cluster, first).await?;
        test.cluster.until_any_site_may_fail().await?;
        let cut = Instant::now();
        test.cluster.hosts[hosts.clone()].iter_mut().try_for_each(Host::power_off)?;
        nodes.clone().try_for_each(|node| postgres.kill_node(node))?;
        let survivor = hosts.end % 4;
        let serves = async |it: &Cluster| it.serves(survivor).await.then_some(());
        test.cluster.until("the other site serves", serves).await?;
        let next = primary(test, &postgres).await?;
        postgres.load(&test.cluster).await?;
        let (failed, lost) = (failed_inserts(&postgres, cut).1, postgres.missing_on(next).await?);
        test.print(format!(
            "{:?} lost power; {} is the primary and lacks {lost} inserts; {failed}",
            &NODES[nodes.clone()],
            NODES[next]
        ));
        test.cluster.hosts[hosts].iter_mut().try_for_each(Host::start_agent)?;
        nodes.into_iter().try_for_each(|node| postgres.start_node(node))?;
        restored(test).await?;
        for standby in (0..NODES.len()).filter(|it| *it != next) {
            postgres.until(&test.cluster, standby, "SELECT pg_is_in_recovery()").await?;
        }
        let last = primary(test, &postgres).await?;
        test.checks.equal("the surviving site has the only primary", &last, &next);
    }
    test.check_writes(Loss::Nothing).await
}

async fn quorum_lost(
    test: &mut TestCluster,
    postgres: &Postgres,
    failsafe: bool,
) -> Result<(), Trouble> {
    let (victims, _) = test.majority_and_rest().await;
    let cut = Instant::now();
    test.lose_disks(&victims, Wipe::Data)?;
    restored(test).await?;
    let primary = primary(test, postgres).await?;
    postgres.replicates(&test.cluster, primary).await?;
    postgres.load(&test.cluster).await?;
    let (failed, seen) = failed_inserts(postgres, cut);
    if failsafe {
        let used = postgres.log(0).matches("because failsafe mode is enabled").count();
        test.checks.note("the primary relied on failsafe_mode", used > 0, format!("{used} times"));
        test.checks.note("PostgreSQL accepted every insert", failed == 0, seen);
    } else {
        test.checks.note("PostgreSQL was read-only, and accepts inserts again", failed > 0, seen);
    }
    check_nothing_is_lost(test, postgres, primary).await
}

async fn old_snapshot(
    test: &mut TestCluster,
    postgres: &mut Postgres,
    drill: PatroniDrill,
) -> Result<(), Trouble> {
    test.save_on(0).await?;
    postgres.switch_over(&test.cluster).await?;
    let switched = key(test, "leader").await?.map_or(0, |key| key.mod_revision().unsigned_abs());
    postgres.cut_replication(true).await?;
    // more WAL than `maximum_lag_on_failover`
    postgres.sql(1, "CREATE TABLE ballast AS SELECT generate_series(1, 50000)").await?;
    postgres.load(&test.cluster).await?;
    let lag = postgres.missing_on(0).await?;
    test.checks.note("after the switchover to pg2, pg1 lags", lag > 1, format!("{lag} inserts"));
    let all: Vec<usize> = (0..test.cluster.hosts.len()).collect();
    let cut = Instant::now();
    test.lose_disks(&all, Wipe::Data)?;
    if drill == PatroniDrill::Approved {
        approve_without_standbys(test, postgres).await?;
    } else {
        restored(test).await?;
    }
    let source = test.timeline.source_revision().unwrap_or(u64::MAX);
    let seen = format!("revisions {source} and {switched}");
    test.checks.note("the restored snapshot is older than the switchover", source < switched, seen);
    let primary = primary(test, postgres).await?;
    postgres.load(&test.cluster).await?;
    test.print(failed_inserts(postgres, cut).1);
    if drill == PatroniDrill::OldSnapshot {
        let lost = postgres.missing_on(primary).await?;
        let seen = format!("{} lacks {lost} inserts", NODES[primary]);
        test.checks.note("the lagging standby is promoted", primary == 0 && lost >= lag, seen);
        return Ok(());
    }
    check_nothing_is_lost(test, postgres, primary).await?;
    for node in 1..NODES.len() {
        postgres.until(&test.cluster, node, "SELECT true").await?;
    }
    postgres.cut_replication(false).await?;
    postgres.replicates(&test.cluster, primary).await?;
    if drill.settings().pre_promote {
        let log = postgres.log(0);
        let refusal = log.lines().find(|line| line.contains("pre-promote: refused"));
        test.checks.note("pre-promote refused pg1", refusal.is_some(), refusal.unwrap_or("no"));
        fail_over(test, postgres, primary).await?;
    }
    Ok(())
}

/// Waits for the restore. The load runs meanwhile, so that the report says when etcd accepted writes again.
async fn restored(test: &mut TestCluster) -> Result<(), Trouble> {
    test.writer.go_on();
    test.restored().await?;
    test.writer.rest().await
}

/// The steps of docs/guides/protect-patroni.md#approve-each-restore.
async fn approve_without_standbys(
    test: &mut TestCluster,
    postgres: &mut Postgres,
) -> Result<(), Trouble> {
    let asked = test.cluster.until("the attempt waits for an approval", async |cluster| {
        let status = cluster.statuses().await?.swap_remove(0);
        (status.parked()? == "approval-ask").then(|| status.attempt().to_string())
    });
    let attempt = asked.await?;
    for standby in [0, 2] {
        postgres.stop_node(&test.cluster, standby).await?;
    }
    let approved = test.cluster.hosts[0].run(&["approve", &attempt]).await?.status;
    test.checks.note("`approve` is accepted", approved.success(), approved.to_string());
    restored(test).await?;
    primary(test, postgres).await?;
    [0, 2].into_iter().try_for_each(|standby| postgres.start_node(standby))
}

/// The script must not prevent what Patroni is for.
async fn fail_over(
    test: &mut TestCluster,
    postgres: &mut Postgres,
    failed: usize,
) -> Result<(), Trouble> {
    postgres.kill_node(failed)?;
    test.print(format!("Patroni and PostgreSQL on {} are killed", NODES[failed]));
    let next = primary(test, postgres).await?;
    let asked = postgres.log(next).contains("reports no WAL position and is left out");
    test.checks.note("pre-promote allows a failover from a dead primary", asked, NODES[next]);
    postgres.load(&test.cluster).await
}

async fn check_nothing_is_lost(
    test: &mut TestCluster,
    postgres: &Postgres,
    primary: usize,
) -> Result<(), Trouble> {
    let lost = postgres.missing_on(primary).await?;
    let seen = format!("{} lacks {lost} of {}", NODES[primary], postgres.commits().len());
    test.checks.note("the primary has every acknowledged insert", lost == 0, seen);
    Ok(())
}

/// Waits until a leader reports its WAL position to etcd, and the holder of the leader key is a primary.
async fn primary(test: &TestCluster, postgres: &Postgres) -> Result<usize, Trouble> {
    let mut reported = key(test, "status").await?.map(|key| key.mod_revision());
    let found = test.cluster.until("a primary holds Patroni's leader key", async |_| {
        let now = key(test, "status").await.ok()??.mod_revision();
        if reported.replace(now) == Some(now) {
            return None;
        }
        let leader = key(test, "leader").await.ok()??;
        let node = NODES.iter().position(|name| name.as_bytes() == leader.value())?;
        (postgres.sql(node, "SELECT pg_is_in_recovery()").await.ok()? == "f").then_some(node)
    });
    found.await
}

/// One of Patroni's keys.
async fn key(test: &TestCluster, name: &str) -> Result<Option<KeyValue>, Trouble> {
    let on = test.cluster.hosts.iter().position(Host::has_agent).unwrap_or_default();
    let mut client = connect(&test.cluster.hosts[on].client_url).await?;
    let answer = client.get(format!("/service/drill/{name}"), None).await;
    Ok(answer.map_err(|error| Trouble::of(name, error))?.take_kvs().pop())
}

/// The number of inserts that failed since `cut`, and a sentence that says when.
fn failed_inserts(postgres: &Postgres, cut: Instant) -> (u64, String) {
    let (mut failed, mut spans) = (0, String::new());
    for two in postgres.commits().windows(2) {
        let between = two[1].number - two[0].number - 1;
        if between > 0 && two[1].at > cut {
            let [from, to] = [two[0], two[1]].map(|it| it.at.duration_since(cut).as_secs_f64());
            failed += between;
            spans
                .push_str(&format!("; no writes for {:.1} s, from second {from:.1} on", to - from));
        }
    }
    (failed, format!("{failed} inserts failed{spans}"))
}
