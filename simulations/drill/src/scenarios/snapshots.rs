//! Drills about snapshots that need more than one file, are damaged, or are doubtful.
//!
//! They check that the end of a chain is restored like any other snapshot, that a damaged one is reported
//! and the next older one is restored, and that a snapshot in which most keys are missing waits for an
//! operator.

use super::{
    Snapshots, damage, encrypted,
    saved::{
        BALLAST, BALLAST_PREFIX, LINKS, Line, end_of_a_chain, listed, load_ballast, lose_all_disks,
        newest_of, rehearse,
    },
};
use crate::{
    host::Wipe,
    process,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    verdict::connect_patiently,
};
use agent_ports::local_file::owner_tag;
use etcd_client::DeleteOptions;
use rustix::process::Signal;
use serde_json::Value;
use sim_stores::{
    stores::{BUCKET, Client},
    trouble::Trouble,
};
use std::time::Duration;

/// The agents save often, so that a chain grows during the drill. They export rarely, because each export
/// begins a new chain.
pub(super) const SETTINGS: &[(&str, &str)] =
    &[("REQUORUM_SNAPSHOT_INTERVAL", "2s"), ("REQUORUM_SNAPSHOT_EXPORT_INTERVAL", "1h")];
pub(super) async fn run(test: &mut TestCluster, what: Snapshots) -> Result<(), Trouble> {
    load_ballast(test).await?;
    test.load(LOAD).await?;
    match what {
        Snapshots::Chain => chain(test).await,
        Snapshots::Sealed => encrypted::run(test).await,
        Snapshots::Damaged => damaged(test).await,
        Snapshots::Doubtful => doubtful(test).await,
        Snapshots::GoneBackTo => gone_back_to(test).await,
    }
}

async fn chain(test: &mut TestCluster) -> Result<(), Trouble> {
    let end = end_of_a_chain(test).await?;
    test.print(format!("{} extends {} other objects", end.key, LINKS - 1));
    rehearse(test).await?;
    interrupt_a_rehearsal(test).await?;
    prune(test).await?;
    lose_all_disks(test).await
}

/// Interrupts a rehearsal. It must leave neither a process nor a file.
async fn interrupt_a_rehearsal(test: &mut TestCluster) -> Result<(), Trouble> {
    let host = &test.cluster.hosts[0];
    let scratch = host.data_dir().join(".requorum/scratch");
    let mut rehearsal = host.spawn(&["snapshot", "rehearse"])?;
    let pid = rehearsal.id().ok_or_else(|| Trouble("the rehearsal ended at once".into()))?;
    // The agent's own tests and saves use this directory too.
    let tag = owner_tag(pid);
    let left = |part: &str| {
        let entries = std::fs::read_dir(&scratch).into_iter().flatten().flatten();
        entries.filter(|it| it.file_name().to_string_lossy().contains(part)).count()
    };
    let begun = test.cluster.until("a rehearsal is under way", async |_| {
        let running = rehearsal.try_wait().ok()?.is_none();
        (left(&tag) > 0 || !running).then_some(running)
    });
    let begun = begun.await?;
    process::signal(pid, Signal::INT)?;
    let ended = rehearsal.wait().await.map_err(|error| Trouble::of("the rehearsal", error))?;
    let clean = begun && ended.code() == Some(1) && left(&tag) == 0;
    let seen = format!("{ended}, {} files left", left(&tag));
    test.checks.note("an interrupted rehearsal leaves no files", clean, seen);
    let is_empty = async |_: &_| (left("") == 0).then_some(());
    test.cluster.until("the scratch directory is empty", is_empty).await
}

/// Deletes all snapshots that may be deleted.
const PRUNE: &str = "snapshot prune --all-for 0s --hourly-for 0s --daily-for 0s --least 1";

/// The exit code of `snapshot prune` if the store refuses to delete something.
const UNDELETED: i32 = 14;

/// Checks that `snapshot prune` deletes what it may, but for one snapshot that the store refuses to delete,
/// and that all remaining snapshots are complete.
async fn prune(test: &mut TestCluster) -> Result<(), Trouble> {
    // Two full snapshots that are older than the end of the chain. The saver's vote names only the second,
    // so the first may be deleted in any case.
    save(test).await?;
    save(test).await?;
    end_of_a_chain(test).await?;
    let host = &test.cluster.hosts[0];
    let before = listed(host).await?;
    let words: Vec<&str> = PRUNE.split(' ').collect();
    let operator = test.cluster.stores.env(Client::Operator);
    let dry =
        host.run_with(&operator, &[&["-o", "json"], &words[..], &["--dry-run"]].concat()).await?;
    let shown: Value = serde_json::from_slice(&dry.stdout).unwrap_or_default();
    let goes = |shown: &&Value| shown["kept"] == false;
    let doomed = shown["snapshots"].as_array().and_then(|all| all.iter().find(goes));
    let doomed = doomed.and_then(|doomed| doomed["key"].as_str());
    let doomed = doomed
        .ok_or_else(|| Trouble("`snapshot prune --dry-run` names no snapshot to delete".into()))?;
    let can_refuse = !test.cluster.stores.is_outside();
    test.cluster.stores.objects.hold(BUCKET, doomed);
    let output = host.run_with(&operator, &words).await?;
    let printed = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    let after = listed(host).await?;
    let gone: Vec<&Line> = before.iter().filter(|line| !after.contains(line)).collect();
    let stays = |key: &str| after.iter().any(|line| line.key == key);
    let newest = before.first().is_some_and(|newest| stays(&newest.key));
    let pruned = !gone.is_empty() && newest && (can_refuse || output.status.success());
    if can_refuse {
        let named = output.status.code() == Some(UNDELETED) && printed.contains(doomed);
        let what = "a snapshot that the store refuses to delete is named and remains";
        test.checks.note(what, named && stays(doomed), printed.clone());
    }
    let mut whole = true;
    for line in &after {
        whole &= host.run(&["snapshot", "verify", &line.key]).await?.status.success();
    }
    let seen = format!("{} of {} deleted; {printed}", gone.len(), before.len());
    test.checks.note("old snapshots are deleted, and the newest remains", pruned, seen);
    let seen = format!("{} remain", after.len());
    test.checks.note("all remaining snapshots are complete", whole, seen);
    let output = host.run(&["-o", "json", "snapshot", "ls", "--limit", "1"]).await?;
    let shown: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let revisions: Vec<Option<u64>> = shown["snapshots"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|it| it["revision"].as_u64())
        .collect();
    // the agents may have saved another since
    let is_newest = revisions.len() == 1 && revisions[0] >= after.first().map(|it| it.revision);
    test.checks.note(
        "`snapshot ls --limit 1` shows the newest",
        is_newest,
        format!("{revisions:?}"),
    );
    Ok(())
}

async fn damaged(test: &mut TestCluster) -> Result<(), Trouble> {
    let end = end_of_a_chain(test).await?;
    damage::check_each_damage(test, &end.key).await?;
    let whole = save(test).await?;
    test.load(LOAD).await?;
    end_of_a_chain(test).await?;
    let all: Vec<usize> = (0..test.cluster.hosts.len()).collect();
    test.lose_disks(&all, Wipe::Data)?;
    // No member is left that could save. Each snapshot that is newer than the operator's save is damaged in
    // another way.
    let lines = listed(&test.cluster.hosts[0]).await?;
    let newer: Vec<&Line> = lines.iter().filter(|line| line.revision > whole).collect();
    let spoilt = damage::spoil(test, &newer).await?;
    test.checks.note("newer snapshots were damaged", spoilt > 0, format!("{spoilt} snapshots"));
    test.restored().await?;
    let source = test.timeline.source_revision();
    test.checks.equal("the newest undamaged snapshot was restored", &source, &Some(whole));
    test.check_writes(Loss::AfterSnapshot { saved: whole }).await
}

async fn doubtful(test: &mut TestCluster) -> Result<(), Trouble> {
    test.writer.rest().await?; // more writes would soon add as many keys as are deleted
    let before = snapshot(test, "a snapshot holds the ballast", |line| {
        line.live_keys >= BALLAST as u64 && line.doubt.is_none()
    });
    let before = before.await?;
    let mut client = connect_patiently(&test.cluster.hosts[0].client_url).await?;
    let options = DeleteOptions::new().with_prefix();
    let deleted = client.delete(BALLAST_PREFIX, Some(options)).await;
    let deleted = deleted.map_err(|error| Trouble::of("deleting the ballast", error))?;
    test.print(format!("{} keys are deleted", deleted.deleted()));
    let shrunk = |line: &Line| line.doubt.as_deref() == Some("shrunk");
    let doubted = snapshot(test, "a snapshot of the remaining keys is doubtful", shrunk).await?;
    let all: Vec<usize> = (0..test.cluster.hosts.len()).collect();
    test.lose_disks(&all, Wipe::Data)?;
    let asked = test.cluster.until("an operator is asked", async |cluster| {
        let statuses = cluster.statuses().await?;
        let mut parked = statuses.iter().filter_map(|status| status.parked());
        parked.any(|why| why == "approval-doubt").then_some(())
    });
    asked.await?;
    let inc = test.highest_inc();
    test.checks.equal("nothing is restored without the operator", &inc, &test.inc);
    refused_without_its_name(test, &doubted.key).await?;
    let newest = newest_of(&test.cluster, shrunk).await?;
    let words = ["snapshot", "adopt", &newest.key, "--force", "shrunk", "--because", "deleted so"];
    let output = test.cluster.hosts[0].run(&words).await?;
    let printed = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    test.checks.note("`snapshot adopt` succeeds", output.status.success(), printed);
    test.writer.go_on();
    test.restored().await?;
    let source = test.timeline.source_revision();
    test.checks.equal("the adopted snapshot is restored", &source, &Some(newest.revision));
    let seen = format!("the last one that was not doubtful has revision {}", before.revision);
    test.checks.note(
        "it is newer than the last one that was not doubtful",
        newest.revision > before.revision,
        seen,
    );
    test.check_writes(Loss::AfterSnapshot { saved: newest.revision }).await
}

/// The commands of docs/README.md#how-to-guides after somebody has deleted too much.
async fn gone_back_to(test: &mut TestCluster) -> Result<(), Trouble> {
    let saved = save(test).await?;
    let earlier = newest_of(&test.cluster, |line| line.revision == saved).await?;
    test.load(LOAD).await?;
    let because = "the upgrade job deleted all secrets";
    test.print(format!("restore --rollback --from {}", earlier.key));
    let words = ["restore", "--rollback", "--from", &earlier.key, "--because", because];
    let output = test.cluster.hosts[0].run(&words).await?;
    let printed = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    test.checks.note("`restore --rollback` is accepted", output.status.success(), printed);
    test.restored().await?;
    look_around(test).await?;
    let source = test.timeline.source_revision();
    test.checks.equal("the snapshot that was named is restored", &source, &Some(saved));
    test.check_writes(Loss::AfterSnapshot { saved }).await
}

/// The other commands of docs/README.md#how-to-guides and docs/reference/cli.md that change no data.
async fn look_around(test: &mut TestCluster) -> Result<(), Trouble> {
    let host = &test.cluster.hosts[0];
    let paused = host.run(&["pause", "--because", "network maintenance"]).await?.status;
    let resumed = host.run(&["resume"]).await?.status;
    let metrics = host.run(&["metrics"]).await?;
    let metrics = String::from_utf8_lossy(&metrics.stdout).into_owned();
    let mut watch = host.spawn(&["status", "-w", "1"])?;
    let pid = watch.id().ok_or_else(|| Trouble("`status -w` ended at once".into()))?;
    tokio::time::sleep(Duration::from_secs(3)).await; // it has to go on until it is interrupted
    let goes_on = watch.try_wait().ok().flatten().is_none();
    process::signal(pid, Signal::INT)?;
    watch.wait().await.map_err(|error| Trouble::of("`status -w`", error))?;
    let switched = paused.success() && resumed.success();
    test.checks.note("`pause` and `resume` are accepted", switched, format!("{paused}, {resumed}"));
    let told = metrics.contains("requorum_newest_snapshot_timestamp_seconds");
    test.checks.note(
        "`metrics` names the newest snapshot",
        told,
        format!("{} bytes", metrics.len()),
    );
    test.checks.note("`status -w` shows the state until it is interrupted", goes_on, "3 s");
    Ok(())
}

/// Checks that an operator must name the doubt.
async fn refused_without_its_name(test: &mut TestCluster, key: &str) -> Result<(), Trouble> {
    for words in [
        vec!["snapshot", "adopt", key, "--because", "no doubt is named"],
        vec!["snapshot", "adopt", key, "--force", "empty", "--because", "the wrong doubt is named"],
    ] {
        let output = test.cluster.hosts[0].run(&words).await?;
        let printed = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        let refused = output.status.code() == Some(12) && printed.contains("--force shrunk");
        test.checks.note("`snapshot adopt` refuses unless the doubt is named", refused, printed);
    }
    Ok(())
}

/// Waits for a snapshot for which `wanted` holds.
async fn snapshot(
    test: &TestCluster,
    what: &str,
    wanted: impl Fn(&Line) -> bool,
) -> Result<Line, Trouble> {
    test.cluster.until(what, async |cluster| newest_of(cluster, &wanted).await.ok()).await
}

/// Saves a snapshot as an operator. Returns its revision.
async fn save(test: &mut TestCluster) -> Result<u64, Trouble> {
    let output = test.cluster.hosts[0].run(&["-o", "json", "save"]).await?;
    let printed = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    test.checks.note("`requorum save` succeeds", output.status.success(), printed);
    let saved: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    saved["revision"].as_u64().ok_or_else(|| Trouble("`requorum save` returned no revision".into()))
}
