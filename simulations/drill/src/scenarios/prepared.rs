//! A restore is prepared while the loss of the quorum is confirmed: in time, in vain, or with trouble.

use crate::{
    cluster::Cluster,
    host::{Host, Wipe},
    process,
    scenarios::test_cluster::{LOAD, Loss, TestCluster},
    status::place,
};
use sim_stores::trouble::{Trouble, block_until};
use std::{fs, path::PathBuf, time::Duration};
use tokio::time::{sleep, timeout};

/// What happens to the preparation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preparation {
    /// It is complete before the attempt begins.
    InTime,
    /// The quorum comes back.
    FalseAlarm,
    /// All agents are killed in the middle of it.
    AgentsKilled,
    /// A disk fills up in the middle of it.
    DiskFull,
}

impl Preparation {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::InTime => "prepared:in-time",
            Self::FalseAlarm => "prepared:false-alarm",
            Self::AgentsKilled => "prepared:agents-killed",
            Self::DiskFull => "prepared:disk-full",
        }
    }

    pub(super) const fn shows(self) -> &'static str {
        match self {
            Self::InTime => {
                "a majority loses its disks; the restore is prepared before the attempt, and etcd starts once"
            }
            Self::FalseAlarm => {
                "lost data comes back while a restore is prepared; nothing is stopped, and no file is left"
            }
            Self::AgentsKilled => {
                "all agents are killed while they prepare a restore; it completes all the same"
            }
            Self::DiskFull => {
                "a disk fills up while a restore is prepared; the restore ends once there is room"
            }
        }
    }

    /// The time for which a loss is confirmed must be enough on a busy machine.
    pub(super) const fn settings(self) -> &'static [(&'static str, &'static str)] {
        const LIMIT: &str = "ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT";
        match self {
            Self::InTime | Self::DiskFull => &[(LIMIT, "20")],
            Self::FalseAlarm => &[(LIMIT, "600")],
            Self::AgentsKilled => &[],
        }
    }
}

pub(super) async fn run(test: &mut TestCluster, what: Preparation) -> Result<(), Trouble> {
    test.load(LOAD).await?;
    let (victims, survivors) = test.majority_and_rest().await;
    if what == Preparation::FalseAlarm {
        return false_alarm(test, &victims).await;
    }
    test.lose_disks(&victims, Wipe::Data)?;
    if what == Preparation::DiskFull {
        fill_while_preparing(&test.cluster.hosts[victims[0]], test.cluster.pace.patience()).await?;
    }
    let known = test.known_revision(&survivors).await;
    if what == Preparation::InTime {
        in_time(test).await?;
    } else if what == Preparation::DiskFull {
        disk_full(test, victims[0]).await?;
    } else {
        let has_begun = async |cluster: &Cluster| {
            cluster.hosts.iter().any(|host| !drafts(host).is_empty()).then_some(())
        };
        test.cluster.until("an agent restores the draft", has_begun).await?;
        test.cluster.hosts.iter_mut().for_each(Host::kill_agent);
        test.print("all agents are killed and started again");
        test.cluster.hosts.iter_mut().try_for_each(Host::start_agent)?;
        test.restored().await?;
    }
    check_nothing_left(test).await?;
    test.check_writes(Loss::LastRoundTrip { known: Some(known) }).await
}

async fn in_time(test: &mut TestCluster) -> Result<(), Trouble> {
    all_prepared(test).await?;
    check_no_attempt(test, "all members are prepared before an attempt begins");
    test.restored().await?;
    test.check_command(0, "history --all", 0, "members were prepared with the same data").await?;
    let is_quarantine = |at: usize| (place("starting")..place("open")).contains(&at);
    let changes = test.timeline.changes();
    let seen =
        changes.iter().any(|it| it.progress.inc == test.inc && is_quarantine(it.progress.place));
    test.checks.equal("clients were let in without a quarantine", &!seen, &true);
    Ok(())
}

/// The restore of a small draft takes a tenth of a second, so this looks more often than `until` does.
async fn fill_while_preparing(host: &Host, patience: Duration) -> Result<(), Trouble> {
    let begun = async {
        while drafts(host).is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(patience, begun).await.map_err(|e| Trouble::of("no draft is restored", e))?;
    host.pause_agent()?;
    // A tool that still runs could free some space.
    let has_no_tool = || Ok(process::tools_below(&host.data_dir()).is_empty());
    block_until("etcdutl has ended", patience, has_no_tool)?;
    if drafts(host).iter().any(|dir| dir.join("complete").exists()) {
        return Err(Trouble("the drill came too late to fill the disk".into()));
    }
    host.small_disk()?.fill()?;
    host.continue_agent()
}

async fn disk_full(test: &mut TestCluster, full: usize) -> Result<(), Trouble> {
    test.print("a disk has filled up while its agent restored the draft");
    let what = "the agent names the full disk, and deletes what it had begun";
    let has_given_up = async |cluster: &Cluster| {
        let host = &cluster.hosts[full];
        let line = host.log().lines().find(|line| line.contains("kind=NoSpace"))?.to_owned();
        drafts(host).is_empty().then_some(line)
    };
    let line = test.cluster.until(what, has_given_up).await?;
    test.checks.note(what, line.contains("make the disk larger"), line);
    test.print("the disk has room again");
    test.cluster.hosts[full].small_disk()?.make_room()?;
    test.restored().await?;
    test.check_command(0, "history --all", 0, "members hold the same data").await
}

async fn false_alarm(test: &mut TestCluster, victims: &[usize]) -> Result<(), Trouble> {
    test.print("the data of a majority is moved away");
    move_members(test, victims, ("member", "away"))?;
    test.cut();
    all_prepared(test).await?;
    test.print("the data is moved back");
    move_members(test, victims, ("away", "member"))?;
    test.healed_without_restore().await?;
    check_no_attempt(test, "no attempt began");
    check_nothing_left(test).await?;
    test.check_writes(Loss::Nothing).await
}

fn move_members(
    test: &TestCluster,
    which: &[usize],
    (from, to): (&str, &str),
) -> Result<(), Trouble> {
    let hosts = || which.iter().map(|index| &test.cluster.hosts[*index]);
    hosts().try_for_each(Host::pause_agent)?;
    for host in hosts() {
        host.kill_etcd()?;
        fs::rename(host.data_dir().join(from), host.data_dir().join(to))
            .map_err(|e| Trouble::of(from, e))?;
    }
    hosts().try_for_each(Host::continue_agent)
}

fn check_no_attempt(test: &mut TestCluster, what: &str) {
    let attempt = test.timeline.latest().map(|status| status.attempt());
    test.checks.equal(what, &attempt, &Some(0));
}

async fn all_prepared(test: &TestCluster) -> Result<(), Trouble> {
    let is_prepared = |host: &Host| drafts(host).iter().any(|dir| dir.join("complete").exists());
    let all = async |cluster: &Cluster| cluster.hosts.iter().all(is_prepared).then_some(());
    test.cluster.until("each agent has restored the draft", all).await
}

async fn check_nothing_left(test: &mut TestCluster) -> Result<(), Trouble> {
    let what = "no file of the preparation is left";
    let is_tidy = |host: &Host| drafts(host).is_empty() && listed(host, "scratch").is_empty();
    test.cluster
        .until(what, async |cluster| cluster.hosts.iter().all(is_tidy).then_some(()))
        .await?;
    test.checks.note(what, true, ".requorum/new and .requorum/scratch are empty");
    Ok(())
}

fn drafts(host: &Host) -> Vec<PathBuf> {
    listed(host, "new")
}

fn listed(host: &Host, folder: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(host.data_dir().join(".requorum").join(folder));
    entries.into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}
