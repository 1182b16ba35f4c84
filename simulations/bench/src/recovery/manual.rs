//! Recoveries by scripts that know at once what to do. Nothing is fenced or compared.

use super::super::{Fallible, snapshot_runner::BUMP, ways::done};
use agent_ports::local_file::LocalFile;
use agent_ports::object_store::ObjectStore;
use futures::future::try_join_all;
use sim_drill::{
    cluster::Cluster,
    host::Host,
    verdict,
    writer::{Writer, connect},
};
use std::{path::Path, slice::from_mut, time::Instant};
use tokio::process::Command;

/// The snapshot as a plain file in the bucket.
const KEY: &str = "manual.db";

/// Saves a member's data as an operator would save a survivor's.
async fn store_snapshot(cluster: &Cluster, etcd_dir: &Path) -> Fallible<()> {
    let file = cluster.dir().join(KEY);
    let mut command = Command::new(etcd_dir.join("etcdctl"));
    command.args(["--endpoints", &cluster.hosts[0].client_url.url, "snapshot", "save"]).arg(&file);
    done(command).await?;
    cluster.stores.store().await?.upload(KEY, &mut LocalFile::open(&file).await?).await?;
    Ok(std::fs::remove_file(file)?)
}

/// Recovers beside the cluster: each machine downloads a snapshot and restores it, and then etcd is started on all.
/// Returns the seconds for the save, and those from the download to the first write.
pub(super) async fn recover(cluster: &Cluster, etcd_dir: &Path) -> Fallible<[f64; 2]> {
    super::await_rest(cluster).await?;
    cluster.hosts.iter().try_for_each(Host::pause_agent)?; // a save would slow this down
    let saving = Instant::now();
    store_snapshot(cluster, etcd_dir).await?;
    let saved = saving.elapsed();
    tokio::task::spawn_blocking(rustix::fs::sync).await?;
    let (mut hosts, store) = (cluster.second()?, cluster.stores.store().await?);
    let began = Instant::now();
    try_join_all(hosts.iter().map(|host| restore(host, &*store, etcd_dir))).await?;
    let written = first_write(cluster, &mut hosts, etcd_dir).await?;
    for host in &mut hosts {
        host.vanish()?;
    }
    store.delete(KEY).await?;
    cluster.hosts.iter().try_for_each(Host::continue_agent)?;
    Ok([saved, written - began].map(|took| took.as_secs_f64()))
}

/// Stops the cluster, and recovers beside its first machine. Returns the seconds to the first write with `etcdutl
/// snapshot restore` of the member's database, and with `--force-new-cluster`.
pub(super) async fn recover_alone(cluster: &mut Cluster, etcd_dir: &Path) -> Fallible<[f64; 2]> {
    super::await_rest(cluster).await?;
    cluster.hosts.iter_mut().try_for_each(Host::power_off)?;
    for old in
        cluster.hosts.iter().map(|it| it.data_dir().join(".requorum/old")).filter(|it| it.exists())
    {
        std::fs::remove_dir_all(old)?; // each round would leave one more
    }
    let (mut beside, member) =
        (cluster.second()?.remove(0), cluster.hosts[0].data_dir().join("member"));
    beside.set("ETCD_INITIAL_CLUSTER", &format!("{}={}", beside.name, beside.peer_url));
    let (mut command, began) = (etcdutl(&beside, etcd_dir), Instant::now());
    command.arg("--skip-hash-check").arg(member.join("snap/db"));
    done(command).await?;
    let restored = first_write(cluster, from_mut(&mut beside), etcd_dir).await? - began;
    beside.vanish()?;
    let (mut survivor, mut copy) = (cluster.second()?.remove(0), Command::new("cp"));
    copy.arg("-a").arg(member).arg(survivor.data_dir());
    done(copy).await?;
    tokio::task::spawn_blocking(rustix::fs::sync).await?;
    survivor.set("ETCD_FORCE_NEW_CLUSTER", "true");
    let began = Instant::now();
    let forced = first_write(cluster, from_mut(&mut survivor), etcd_dir).await? - began;
    survivor.vanish()?;
    Ok([restored, forced].map(|took| took.as_secs_f64()))
}

/// Ends the agents, and replaces the last `count` members by new ones beside them. Returns the seconds from the end of
/// the removals until all are voters that serve clients.
pub(super) async fn replace_members(
    cluster: &mut Cluster,
    count: usize,
    etcd_dir: &Path,
) -> Fallible<f64> {
    cluster.ready().await?;
    cluster.hosts.iter_mut().for_each(Host::kill_agent);
    super::await_rest(cluster).await?;
    let kept = cluster.hosts.len() - count;
    for host in &cluster.hosts[kept..] {
        change_member(cluster, "remove", &host.peer_url, etcd_dir).await?;
        host.kill_etcd()?;
    }
    let (mut new, mut urls) = (cluster.second()?.split_off(kept), cluster.urls()[..kept].to_vec());
    cluster
        .until("the others serve", async |_| verdict::all_serve(&urls, kept).await.then_some(()))
        .await?;
    let pair = |host: &Host| format!("{}={}", host.name, host.peer_url);
    let mut members = Vec::from_iter(cluster.hosts[..kept].iter().map(pair));
    let (writer, began) = (Writer::start(&urls), Instant::now());
    for host in &mut new {
        let add = ["add", &host.name, "--learner", "--peer-urls", &host.peer_url];
        until_etcdctl_succeeds(cluster, &add, etcd_dir).await?;
        members.push(pair(host));
        host.set("ETCD_INITIAL_CLUSTER", &members.join(","));
        host.set("ETCD_INITIAL_CLUSTER_STATE", "existing");
        host.start_etcd(etcd_dir)?;
        change_member(cluster, "promote", &host.peer_url, etcd_dir).await?;
        urls.push(host.client_url.clone());
    }
    cluster
        .until("all serve", async |_| verdict::all_serve(&urls, urls.len()).await.then_some(()))
        .await?;
    let took = began.elapsed();
    writer.stop().await;
    new.iter_mut().try_for_each(Host::vanish)?;
    Ok(took.as_secs_f64())
}

async fn change_member(
    cluster: &Cluster,
    verb: &str,
    peer_url: &str,
    etcd_dir: &Path,
) -> Fallible<()> {
    let find = async |it: &Cluster| {
        let listed = connect(&it.hosts[0].client_url).await.ok()?.member_list().await.ok()?;
        listed.members().iter().find(|it| it.peer_urls() == [peer_url]).map(|it| it.id())
    };
    let id = cluster.until("etcd lists the member", find).await?;
    until_etcdctl_succeeds(cluster, &[verb, &format!("{id:x}")], etcd_dir).await
}

/// Repeats `etcdctl member`, because etcd refuses a change until its members have been connected or are in sync.
async fn until_etcdctl_succeeds(cluster: &Cluster, args: &[&str], etcd_dir: &Path) -> Fallible<()> {
    let attempt = async |it: &Cluster| {
        let mut command = Command::new(etcd_dir.join("etcdctl"));
        command.args(["--endpoints", &it.hosts[0].client_url.url, "member"]).args(args);
        done(command).await.ok()
    };
    Ok(cluster.until("etcd changes a member", attempt).await?)
}

/// Starts etcd on these hosts.
async fn first_write(cluster: &Cluster, hosts: &mut [Host], etcd_dir: &Path) -> Fallible<Instant> {
    let started = Instant::now();
    hosts.iter_mut().try_for_each(|host| host.start_etcd(etcd_dir))?;
    let urls: Vec<_> = hosts.iter().map(|host| host.client_url.clone()).collect();
    let writer = Writer::start(&urls);
    let written =
        cluster.until("etcd takes a write", async |_| writer.first_after(started)).await?;
    writer.stop().await;
    Ok(written)
}

async fn restore(host: &Host, store: &dyn ObjectStore, etcd_dir: &Path) -> Fallible<()> {
    let file = host.state_dir().join(KEY);
    store.download(KEY, &file).await?.ok_or("the snapshot is not in the bucket")?;
    let mut command = etcdutl(host, etcd_dir);
    command.arg(file);
    done(command).await
}

fn etcdutl(host: &Host, etcd_dir: &Path) -> Command {
    let mut command = Command::new(etcd_dir.join("etcdutl"));
    command.args(["snapshot", "restore", "--name", &host.name, "--mark-compacted"]);
    command.args(["--initial-advertise-peer-urls", &host.peer_url]);
    command.args(["--initial-cluster", &host.env()["ETCD_INITIAL_CLUSTER"]]);
    command.args(["--bump-revision", &BUMP.to_string(), "--data-dir"]);
    command.arg(host.data_dir());
    command
}
