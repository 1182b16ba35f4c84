//! Measures etcd's write latency without agents, with them, and while one saves a snapshot.
//!
//! Members do not share a machine in production. So the member that saves, its agent and the S3 server get half of the
//! cores, and all else the other half. Otherwise any reader of etcd's snapshot would slow the leader down.

use super::{
    super::{Fallible, figures::Spread, growth::run_command},
    cores::Cores,
};
use agent_host::process::rehearser::RehearseCommand;
use agent_ports::rehearser::Rehearser as _;
use protocol::{
    manifest::{Manifest, SnapshotTrigger},
    wire::parse_manifest,
};
use sim_drill::{
    client_url::ClientUrl,
    cluster::Cluster,
    host::Host,
    writer::{TIMEOUT, Writer, connect},
};
use sim_stores::stores::PREFIX;
use std::{
    ops::Range,
    time::{Duration, Instant},
};
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
    time::sleep,
};

/// One regular save for each round. Only those before the first round compare members and renew `snapshot.db`.
pub(super) const SETTINGS: &[(&str, &str)] = &[
    ("REQUORUM_SNAPSHOT_INTERVAL", "50s"),
    ("REQUORUM_SNAPSHOT_PEER_CHECK", "3600s"),
    ("REQUORUM_SNAPSHOT_EXPORT_INTERVAL", "3600s"),
    ("REQUORUM_REHEARSAL_INTERVAL", "off"),
];
pub(super) const ROUNDS: usize = 7;
/// How long each period of a round lasts, at least: one period of votes, and less than a gap in the reads.
pub(super) const PERIOD: Duration = Duration::from_secs(5);
/// How long agents take to make up for a pause.
const SETTLE: Duration = Duration::from_millis(500);
/// The time between two writes of a client. It does not wait for answers, so a stall counts for each write it delays.
pub(super) const EVERY: Duration = Duration::from_millis(5);

/// When a write was sent, and how long it took.
type Write = (Instant, Duration);
/// The periods of a round: agents paused, and then those of [`Latency::ratios`].
type Round = [Range<Instant>; 7];

/// The 99th percentile of writes through one member, over all rounds.
pub(super) struct Latency {
    pub(super) member: &'static str,
    /// With the agents paused, in milliseconds.
    pub(super) without: Spread,
    /// Each as a ratio to that: paused once more, running, in a regular save, in saves by hand, in a rehearsal, and while
    /// snapshots are only read.
    pub(super) ratios: [Spread; 6],
}

/// Measures through the leader and through the member that saves; nothing on a machine with one core.
pub(super) async fn measure(cluster: &Cluster) -> Fallible<Vec<Latency>> {
    let all = Cores::allowed()?;
    let Some([shared, apart]) = all.halves() else { return Ok(Vec::new()) };
    let writer = Writer::start(&cluster.urls()); // without writes nothing is saved
    next_regular_snapshot(cluster).await?; // the agents were restarted, so another member may save the next
    let seat = usize::from(next_regular_snapshot(cluster).await?.taken_by.0);
    drop(writer);
    let (saver, leader) = (&cluster.hosts[seat], leader_other_than(cluster, seat).await?);
    confine(cluster, |host| if host.name == saver.name { &apart } else { &shared })?;
    apart.confine(std::process::id())?;
    let urls = [leader, saver].map(|host| host.client_url.clone());
    let ((stop, stopped), (ended, written)) = (watch::channel(()), oneshot::channel());
    std::thread::spawn(move || ended.send(run_clients(&shared, &urls, &stopped)));
    let (mut of_saves, mut rounds) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        of_saves.push(round(cluster, saver).await?);
    }
    // The rehearsals come last, because after so long a pause of the agents another member takes over the saves.
    cluster.hosts.iter().try_for_each(Host::pause_agent)?;
    for [without, again, running, regular, by_hand, reading] in of_saves {
        let rehearsal = rehearse(cluster, saver).await?;
        rounds.push([without, again, running, regular, by_hand, rehearsal, reading]);
    }
    cluster.hosts.iter().try_for_each(Host::continue_agent)?;
    drop(stop);
    let (by_leader, by_saver) = written.await??;
    confine(cluster, |_| &all)?;
    all.confine(std::process::id())?;
    let members = [("the leader", by_leader), ("the member that saves", by_saver)];
    members.iter().map(|(member, writes)| latency(member, writes, &rounds)).collect()
}

/// A member goes on saving if it becomes etcd's leader, so then another one is made the leader.
async fn leader_other_than(cluster: &Cluster, saver: usize) -> Fallible<&Host> {
    let order = cluster.leader_first().await;
    let [leader, follower] = [0, 1].map(|at| &cluster.hosts[order[at]]);
    if order[0] != saver {
        return Ok(leader);
    }
    let status = connect(&follower.client_url).await?.status().await?;
    let id = status.header().ok_or("a status has no header")?.member_id();
    connect(&leader.client_url).await?.move_leader(id).await?;
    Ok(follower)
}

fn confine<'a>(cluster: &Cluster, cores: impl Fn(&Host) -> &'a Cores) -> Fallible<()> {
    for host in &cluster.hosts {
        for pid in [host.agent_pid(), host.etcd_pid()] {
            cores(host).confine(pid.ok_or("a process has ended")?)?;
        }
    }
    Ok(())
}

/// The periods of a round other than its rehearsal.
async fn round(cluster: &Cluster, saver: &Host) -> Fallible<[Range<Instant>; 6]> {
    let idle = async || {
        let began = Instant::now();
        sleep(PERIOD).await;
        began..Instant::now()
    };
    let paused = async || {
        cluster.hosts.iter().try_for_each(Host::pause_agent)?;
        let period = idle().await;
        cluster.hosts.iter().try_for_each(Host::continue_agent)?;
        sleep(SETTLE).await;
        Fallible::Ok(period)
    };
    tokio::task::spawn_blocking(rustix::fs::sync).await?;
    if cluster.hosts[usize::from(next_regular_snapshot(cluster).await?.taken_by.0)].name
        != saver.name
    {
        return Err("another member has taken over the saves: run the benchmark again".into());
    }
    let regular = Instant::now() - PERIOD..Instant::now();
    let (without, running, again) = (paused().await?, idle().await, paused().await?);
    let reading = read_snapshots(cluster, saver).await?;
    let began = Instant::now();
    while began.elapsed() < PERIOD {
        run_command(saver, "save").await?;
    }
    Ok([without, again, running, regular, began..Instant::now(), reading])
}

/// Runs a rehearsal on the cores of this member, as its agent does.
async fn rehearse(cluster: &Cluster, host: &Host) -> Fallible<Range<Instant>> {
    let store = cluster.stores.store().await?;
    let mut newest = None;
    for key in store.list(PREFIX).await?.iter().filter(|key| key.contains("/snap/")) {
        let manifest =
            parse_manifest(&store.get(key, usize::MAX).await?.ok_or("it is gone")?.bytes)?;
        newest = Some(manifest).filter(|it| it.reason == SnapshotTrigger::Timer).or(newest);
    }
    let key = newest.ok_or("there is no regular snapshot")?.key();
    let scratch = host.data_dir().join(".requorum/scratch");
    let command =
        RehearseCommand::new(host.env().clone().into_iter().collect()).of_program(host.binary());
    let began = Instant::now();
    let answer = String::from_utf8(command.test(&key, Default::default(), &scratch).await?)?;
    let period = began..Instant::now();
    eprintln!("a rehearsal took {:.0} s", began.elapsed().as_secs_f64());
    if answer.trim() != "\"Passed\"" {
        return Err(format!("the rehearsal answered {answer}").into());
    }
    Ok(period)
}

/// Waits for a regular snapshot that appears at least one period from now.
async fn next_regular_snapshot(cluster: &Cluster) -> Fallible<Manifest> {
    sleep(PERIOD).await;
    let store = cluster.stores.store().await?;
    let known = store.list(PREFIX).await?;
    let appeared = cluster.until("a regular snapshot is saved", async |_| {
        let keys = store.list(PREFIX).await.ok()?;
        let key = keys.iter().rfind(|key| key.contains("/snap/") && !known.contains(key))?;
        let manifest = parse_manifest(&store.get(key, usize::MAX).await.ok()??.bytes).ok()?;
        (manifest.reason == SnapshotTrigger::Timer).then_some(manifest)
    });
    Ok(appeared.await?)
}

/// Reads snapshots and discards them, while the agents are paused: the share of etcd itself in a save.
async fn read_snapshots(cluster: &Cluster, of: &Host) -> Fallible<Range<Instant>> {
    let mut etcd = etcd_client::Client::connect([&of.client_url.url], None).await?;
    cluster.hosts.iter().try_for_each(Host::pause_agent)?;
    let began = Instant::now();
    while began.elapsed() < PERIOD {
        let mut snapshot = etcd.snapshot().await?;
        while began.elapsed() < PERIOD && snapshot.message().await?.is_some() {}
    }
    let period = began..Instant::now();
    cluster.hosts.iter().try_for_each(Host::continue_agent)?;
    sleep(SETTLE).await;
    Ok(period)
}

/// Writes through both URLs until the sender of `stopped` is dropped. The S3 server has this process's other threads.
fn run_clients(
    cores: &Cores,
    urls: &[ClientUrl; 2],
    stopped: &watch::Receiver<()>,
) -> Fallible<(Vec<Write>, Vec<Write>)> {
    cores.confine_this_thread()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async { tokio::try_join!(write(&urls[0], stopped), write(&urls[1], stopped)) })
}

async fn write(url: &ClientUrl, stopped: &watch::Receiver<()>) -> Fallible<Vec<Write>> {
    let (etcd, mut writes) = (connect(url).await?, JoinSet::new());
    let mut ticks = tokio::time::interval(EVERY);
    while stopped.has_changed().is_ok() {
        let sent = ticks.tick().await.into_std(); // when it was due, because this thread may be delayed too
        let mut etcd = etcd.kv_client();
        writes.spawn(async move {
            let failed = etcd.put("latency", "value", None).await.is_err();
            (sent, if failed { TIMEOUT } else { sent.elapsed() })
        });
    }
    Ok(writes.join_all().await)
}

fn latency(member: &'static str, writes: &[Write], rounds: &[Round]) -> Fallible<Latency> {
    let p99 = |period: &Range<Instant>| {
        let within = writes.iter().filter(|(sent, _)| period.contains(sent));
        let mut took: Vec<Duration> = within.map(|(_, took)| *took).collect();
        took.sort_unstable();
        took.get(took.len() * 99 / 100).unwrap_or(&TIMEOUT).as_secs_f64() * 1000.0
    };
    let rounds: Vec<[f64; 7]> = rounds.iter().map(|round| round.each_ref().map(p99)).collect();
    let without = Spread::of(rounds.iter().map(|it| it[0])).ok_or("no rounds")?;
    let ratio = |at: usize| Spread::of(rounds.iter().map(|it| it[at] / it[0])).ok_or("no rounds");
    Ok(Latency {
        member,
        without,
        ratios: [ratio(1)?, ratio(2)?, ratio(3)?, ratio(4)?, ratio(5)?, ratio(6)?],
    })
}
