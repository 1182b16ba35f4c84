//! Restores that were a mistake are taken back: from a snapshot in the bucket, and from an old member on a node.

use super::commands::{document, items};
use crate::{
    host::Wipe,
    process,
    scenarios::{
        damage::ClusterBucket,
        saved,
        test_cluster::{LOAD, Loss, TestCluster},
    },
    verdict,
};
use rustix::process::Signal;
use sim_stores::{stores::Client, trouble::Trouble};
use std::{fs, os::unix::fs::MetadataExt as _, path::Path};

pub(super) async fn after_rollback(test: &mut TestCluster) -> Result<(), Trouble> {
    test.cluster.hosts[2].set("USER", "ada");
    test.load(LOAD).await?;
    test.check_command(0, "restore --undo --because mistake", 12, "never restored").await?;
    let saved = document(&test.cluster.hosts[0], "save").await?;
    let listed = document(&test.cluster.hosts[0], "snapshot ls").await?;
    let own = items(&listed["snapshots"]).iter().find(|it| it["key"] == saved["key"]);
    let id = own
        .and_then(|it| it["id"].as_str())
        .ok_or_else(|| Trouble(format!("{saved} is not in {listed}")))?;
    test.load(LOAD).await?;
    test.writer.rest().await?;
    names_and_files(test, id, &saved["revision"]).await?;
    test.check_command(1, &format!("restore --dry-run --from {id}"), 12, "QUORUM_ALIVE").await?;
    let tried = format!("restore --dry-run --rollback --from {id}");
    test.all_show(
        &tried,
        &["Nothing blocks this restore", "at least", "download and restore", "of downtime"],
    )
    .await?;
    let estimate = document(&test.cluster.hosts[1], &tried).await?["estimate"].clone();
    test.healed_without_restore().await?;
    test.print(format!("an operator rolls back to {id}; the dry run said {estimate} s"));
    test.check_command(
        1,
        &format!("restore --rollback --from {id} --because mistake"),
        0,
        "requested",
    )
    .await?;
    test.cut();
    test.restored().await?;
    let lost = lost_writes(test).await?;
    test.checks.note("the rollback loses the later writes", lost >= LOAD, format!("{lost} lost"));
    test.check_command(2, "restore --undo --dry-run", 0, "Nothing blocks this restore").await?;
    test.print("the operator undoes the rollback");
    test.check_command(2, "restore --undo --because regret", 0, "requested").await?;
    test.cut();
    test.restored().await?;
    test.check_writes(Loss::Nothing).await?;
    // nothing was written between the two, and the jump of the revision is no loss
    let told = ["mistake", "revisions are lost", "are no longer served (asked for by ada: regret)"];
    test.all_show("history", &told).await?;
    let history = document(&test.cluster.hosts[0], "history").await?;
    let undo = items(&history["events"]).iter().rfind(|it| it["kind"] == "restored");
    test.checks.equal(
        "the undo counts no lost revision",
        &undo.and_then(|it| it["revisions_lost"].as_u64()),
        &Some(0),
    );
    test.cluster.stores.cut_bucket(true);
    test.check_command(0, "save", 15, "requorum: ").await?;
    test.cluster.stores.cut_bucket(false);
    Ok(())
}

async fn names_and_files(
    test: &mut TestCluster,
    id: &str,
    revision: &serde_json::Value,
) -> Result<(), Trouble> {
    let file = test.cluster.dir().join("got.db");
    let get = format!("snapshot get {id} {}", file.display());
    interrupt_a_download(test).await?;
    test.check_command(1, &get, 0, &format!("revision {revision}")).await?;
    test.check_command(1, &get, 2, "already exists").await?;
    let etcdutl = Path::new(&test.cluster.hosts[0].env()["REQUORUM_ETCD_DIR"]).join("etcdutl");
    let mut restore = tokio::process::Command::new(etcdutl);
    restore
        .args(["snapshot", "restore"])
        .arg(&file)
        .arg("--data-dir")
        .arg(file.with_extension("dir"));
    let restored =
        restore.kill_on_drop(true).output().await.map_err(|error| Trouble::of("etcdutl", error))?;
    let mode = fs::metadata(&file).map(|file| file.mode() & 0o777).ok();
    test.checks.equal(
        "etcdutl restores the file, which only its owner reads",
        &(restored.status.success(), mode),
        &(true, Some(0o600)),
    );
    test.check_command(1, "snapshot verify latest", 0, "verified").await?;
    test.check_command(1, "snapshot inspect 0s", 0, "inc/1/snap/").await?;
    test.check_command(1, "snapshot inspect 2h", 10, "is at least 2h00m old").await?;
    let missing =
        format!("snapshot adopt {}/missing.db --because test", test.cluster.stores.url().path);
    test.check_command(1, &missing, 10, "missing.db").await?;
    let (bucket, key) = (
        test.cluster.stores.store().await?,
        format!("{}/old.db.gz", test.cluster.stores.url().path),
    );
    let packed = bucket.put_if_absent(&key, b"\x1f\x8b\x08 and so on".to_vec());
    packed.await.map_err(|error| Trouble::of(&key, error))?;
    test.check_command(1, &format!("snapshot adopt {key} --because test"), 1, "next: unpack it")
        .await
}

/// The bucket does not answer, so the command is at work for a while. If it gives up before the signal, it runs again.
async fn interrupt_a_download(test: &mut TestCluster) -> Result<(), Trouble> {
    let dir = test.cluster.dir().join("got");
    fs::create_dir(&dir).map_err(|error| Trouble::of(dir.display(), error))?;
    let left = || fs::read_dir(&dir).map_or(0, Iterator::count);
    test.cluster.stores.cut_bucket(true);
    let file = dir.join("half.db").display().to_string();
    let interrupted = test.cluster.until("a signal ends `snapshot get`", async |cluster| {
        let mut get = cluster.hosts[1].spawn(&["snapshot", "get", "latest", &file]).ok()?;
        let begun = cluster.until("`snapshot get` has begun its file", async |_| {
            let runs = get.try_wait().ok()?.is_none();
            (left() > 0 || !runs).then_some(())
        });
        begun.await.ok()?;
        process::signal(get.id()?, Signal::INT).ok()?;
        // a bucket that does not answer has another exit code
        (get.wait().await.ok()?.code() == Some(1) || left() > 0).then_some(())
    });
    interrupted.await?;
    test.cluster.stores.cut_bucket(false);
    test.checks.equal("an interrupted `snapshot get` leaves no file", &left(), &0);
    Ok(())
}

async fn lost_writes(test: &TestCluster) -> Result<usize, Trouble> {
    let content = verdict::read_all(&test.cluster.urls()).await?;
    Ok(verdict::lost(&test.writer.so_far(), &content).len())
}

pub(super) async fn from_old_member(test: &mut TestCluster) -> Result<(), Trouble> {
    test.restart_agents(&[("REQUORUM_SNAPSHOT_INTERVAL", "0s")]).await?;
    test.load(LOAD).await?;
    test.save_on(0).await?;
    restore_without_the_first(test).await?;
    test.check_command(1, "restore --undo --because regret", 12, "run this command there").await?;
    test.all_show("status", &["etcd1 keeps 1 old member", "removed in 6d23h"]).await?;
    test.print("an operator undoes the restore on etcd1");
    test.check_command(0, "restore --undo --because regret", 0, ".requorum/old/inc-1-").await?;
    test.restored().await?;
    test.check_writes(Loss::Nothing).await?;
    removal(test).await
}

/// The second restore has the source of the first, so only an old member shows that clients wrote in between.
pub(super) async fn without_snapshot(test: &mut TestCluster) -> Result<(), Trouble> {
    test.restart_agents(&[("REQUORUM_SNAPSHOT_INTERVAL", "0s")]).await?;
    test.settle().await?;
    test.lose_disks(&(1..test.cluster.hosts.len()).collect::<Vec<_>>(), Wipe::Data)?;
    test.restored().await?;
    let bucket = ClusterBucket::of(test).await?;
    for line in saved::listed(&test.cluster.hosts[0]).await? {
        let deleted = bucket.store.delete(&bucket.keys.under(&line.key)).await;
        deleted.map_err(|error| Trouble::of(&line.key, error))?;
    }
    test.restart_agents(&[]).await?; // they remember manifests
    test.writer.go_on();
    restore_without_the_first(test).await?;
    test.check_command(0, "restore --undo --because regret", 0, ".requorum/old/inc-2-").await?;
    test.restored().await?;
    test.check_writes(Loss::Nothing).await
}

/// The only machine with the last writes is off while the others are restored without it.
async fn restore_without_the_first(test: &mut TestCluster) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    test.settle().await?;
    let (others, last) = ((1..test.cluster.hosts.len()).collect::<Vec<_>>(), 0);
    test.cluster.hosts[last].power_off()?;
    test.print("etcd1 loses power");
    test.lose_disks(&others, Wipe::Data)?;
    let inc = test.inc;
    test.cluster
        .until("the others are restored", async |_| {
            (test.timeline.latest()?.inc() > inc).then_some(())
        })
        .await?;
    test.cluster.hosts[last].start_agent()?;
    test.print("etcd1 comes back, too late");
    test.restored().await?;
    let lost = lost_writes(test).await?;
    test.checks.note("the restore loses what only etcd1 has", lost >= LOAD, format!("{lost} lost"));
    Ok(())
}

/// Of the two old members of one node, one can't be opened.
async fn removal(test: &mut TestCluster) -> Result<(), Trouble> {
    let old = test.cluster.hosts[0].data_dir().join(".requorum/old");
    let dirs = || {
        fs::read_dir(&old)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
            .collect::<Vec<_>>()
    };
    let damaged =
        dirs().into_iter().max().ok_or_else(|| Trouble("there is no old member".into()))?;
    fs::remove_dir_all(damaged.join("member/wal"))
        .map_err(|error| Trouble::of(damaged.display(), error))?;
    let host = &mut test.cluster.hosts[0];
    host.kill_agent();
    host.set("REQUORUM_KEEP_OLD", "1s");
    host.start_agent()?;
    test.print("etcd1 keeps old members for a second");
    test.all_show(
        "status",
        &["etcd1 keeps 1 old member", "is kept until you delete it", "etcd2 keeps 1 old member"],
    )
    .await?;
    test.checks.equal("the one that can't be stored stays", &dirs(), &vec![damaged]);
    test.all_show("history", &["removes the old member"]).await?;
    let listed = document(&test.cluster.hosts[1], "snapshot ls --all").await?;
    let stored: Vec<_> =
        items(&listed["snapshots"]).iter().filter(|it| it["old_member"] == true).collect();
    let is_apart = matches!(stored[..], [one] if one["inc"] == 1 && one["trusted"] == false);
    test.checks.note(
        "its last state is in the bucket, and no restore chooses it",
        is_apart,
        format!("{stored:?}"),
    );
    let pruned = test.cluster.hosts[0]
        .run_with(&test.cluster.stores.env(Client::Operator), &["snapshot", "prune"])
        .await?;
    let history = document(&test.cluster.hosts[1], "history").await?;
    test.checks.note(
        "a run of `snapshot prune` is on record",
        history["pruned"].is_u64(),
        pruned.status.to_string(),
    );
    Ok(())
}
