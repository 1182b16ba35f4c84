//! Restores that go wrong between their commit and the opening to clients.

use super::commands::document;
use crate::{
    host::{self, Wipe},
    scenarios::{
        damage,
        leader_killed::{held, hold_next},
        saved,
        test_cluster::{LOAD, Loss, TestCluster},
    },
};
use sim_stores::trouble::Trouble;
use std::path::Path;

const NO_REGULAR_SAVES: (&str, &str) = ("REQUORUM_SNAPSHOT_INTERVAL", "0s");
/// A prepared restore has no quarantine.
const UNPREPARED: (&str, &str) = ("REQUORUM_PREPARE", "off");

/// The survivor's data is still in place the first time, and among its old members the second time.
pub(super) async fn damaged_source(test: &mut TestCluster) -> Result<(), Trouble> {
    let others: Vec<usize> = (1..test.cluster.hosts.len()).collect();
    for phase in ["committed", "verifying"] {
        let limit = ("REQUORUM_MAX_LOSS", "10");
        test.restart_agents(&[NO_REGULAR_SAVES, UNPREPARED, limit, ("REQUORUM_HOLD", phase)])
            .await?;
        test.writer.go_on();
        test.load(LOAD).await?;
        test.settle().await?;
        let before = saved::listed(&test.cluster.hosts[0]).await?;
        test.lose_disks(&others, Wipe::Data)?;
        power_off_in(test, phase).await?;
        for index in &others {
            host::empty(&test.cluster.hosts[*index].data_dir())?; // they may have restored it already
        }
        let all = saved::listed(&test.cluster.hosts[0]).await?;
        let new: Vec<_> =
            all.iter().filter(|it| before.iter().all(|old| old.key != it.key)).collect();
        let damaged = damage::spoil(test, &new).await?;
        test.checks.note("the survivor's snapshots are damaged", damaged > 0, damaged.to_string());
        restored_by_another_attempt(test).await?;
    }
    test.check_writes(Loss::Nothing).await
}

/// A rollback is undone before any member has started, and again while they run in quarantine.
pub(super) async fn stuck(test: &mut TestCluster) -> Result<(), Trouble> {
    for (phase, state) in [("committed", "going back"), ("verifying", ".requorum/old/inc-3-")] {
        test.restart_agents(&[("REQUORUM_HOLD", phase)]).await?;
        let key = save(test).await?;
        test.writer.go_on();
        test.load(LOAD).await?;
        test.settle().await?;
        let rollback = format!("restore --rollback --from {key} --because mistake");
        test.check_command(0, &rollback, 0, "requested").await?;
        test.cut();
        held(test, phase).await?;
        test.cluster.hosts.iter_mut().for_each(host::Host::kill_agent);
        test.check_command(0, "abort", 12, "requorum restore --undo").await?;
        test.check_command(0, "restore --undo --dry-run", 12, "MIN_MEMBERS").await?; // no agent runs
        test.check_command(0, "restore --undo --because stuck", 0, state).await?;
        restored_by_another_attempt(test).await?;
    }
    test.check_writes(Loss::Nothing).await
}

/// The only snapshots are from before a change of root's password.
pub(super) async fn old_password(test: &mut TestCluster) -> Result<(), Trouble> {
    // With etcd's default cost, a login on a busy machine outlasts the short timers.
    test.cluster.hosts.iter_mut().try_for_each(host::Host::power_off)?;
    let (user, cost) = (("ETCDCTL_USER", "root:old"), ("ETCD_BCRYPT_COST", "4"));
    test.restart_agents(&[NO_REGULAR_SAVES, UNPREPARED, user, cost]).await?;
    test.load(LOAD).await?;
    test.settle().await?;
    for command in ["user add root:old", "user grant-role root root", "auth enable"] {
        etcdctl(test, command, "").await?;
    }
    let key = save(test).await?;
    etcdctl(test, "--user root:old user passwd root --interactive=false", "new\n").await?;
    test.restart_agents(&[("ETCDCTL_USER", "root:new")]).await?;
    let rollback = format!("restore --rollback --from {key}");
    test.check_command(0, &format!("{rollback} --dry-run"), 12, "a different password").await?;
    test.check_command(0, &format!("{rollback} --because mistake"), 0, "requested").await?;
    test.all_show("status", &["a different password", "requorum abort"]).await?;
    let attempt = document(&test.cluster.hosts[0], "status").await?["attempt"].as_u64();
    test.checks.equal("no attempt has begun", &attempt, &Some(0));
    test.check_command(0, "abort", 0, "withdrawn").await?;

    test.lose_disks(&(0..test.cluster.hosts.len()).collect::<Vec<_>>(), Wipe::Data)?;
    etcdctl(test, "--user root:old get health", "").await?;
    test.all_show("history --all", &["compared offline"]).await?;
    etcdctl(test, "--user root:old auth disable", "").await?;
    test.restored().await?;
    test.check_writes(Loss::Nothing).await
}

/// Returns the key of the manifest.
async fn save(test: &TestCluster) -> Result<String, Trouble> {
    let saved = test.cluster.until("`save` succeeds", async |cluster| {
        Some(document(&cluster.hosts[0], "save").await.ok()?["key"].as_str()?.to_owned())
    });
    saved.await
}

/// Repeats a command of etcdctl until it succeeds.
async fn etcdctl(test: &TestCluster, command: &str, input: &str) -> Result<(), Trouble> {
    let (host, file) = (&test.cluster.hosts[0], test.cluster.dir().join("input"));
    std::fs::write(&file, input).map_err(|error| Trouble::of(file.display(), error))?;
    let what = format!("`etcdctl {command}` succeeds");
    let done = test.cluster.until(&what, async |_| {
        let program = Path::new(&host.env()["REQUORUM_ETCD_DIR"]).join("etcdctl");
        let mut etcdctl = tokio::process::Command::new(program);
        etcdctl.arg(format!("--endpoints={}", host.client_url)).args(command.split(' '));
        etcdctl.stdin(std::fs::File::open(&file).ok()?).kill_on_drop(true);
        etcdctl.output().await.ok()?.status.success().then_some(())
    });
    done.await
}

async fn power_off_in(test: &mut TestCluster, phase: &str) -> Result<(), Trouble> {
    held(test, phase).await?;
    test.print(format!("all machines lose power in phase {phase}"));
    test.cluster.hosts.iter_mut().try_for_each(host::Host::power_off)
}

async fn restored_by_another_attempt(test: &mut TestCluster) -> Result<(), Trouble> {
    hold_next(test, None)?;
    test.inc += 1; // the incarnation that never opened
    test.restored().await
}
