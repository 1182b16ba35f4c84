//! A cluster of hosts with a real systemd, set up like the etcd nodes of kube-aws.
//!
//! In: the options of the command line. Out: a report for each scenario. It runs in a [`rig`](super::rig),
//! and dropping it ends every host.

mod certificates;
mod node;
mod test_cluster;
mod standard;
mod clock;
mod gates;
mod package;
mod layouts;
mod getting_started;
mod setup;
mod tls;
mod machines;
mod kubeadm;
mod kubeadm_host;
mod scenarios;
mod sites;

use super::{
    client_url::ClientUrl,
    cluster::DrillOptions,
    recording::{RecordedAgent, Recorder},
    status, verdict,
};
pub use crate::hosts::scenarios::{ALL, HostScenario, KUBEADM, named, run};
use certificates::{Authority, OF_CLIENTS, Validity};
use node::{AGENT, ETCD, HostSettings, Installed, Node};
use sim_pace::Pace;
use sim_stores::{
    cloud_server::CloudServer,
    stores::{BUCKET, Client, PREFIX, Stores},
    trouble::{Trouble, until},
};
pub use sites::SiteDrill;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

/// The address of the drill itself, in the hosts' network.
const DRILL: [u8; 4] = [10, 77, 0, 1];
/// Added to all time limits, because hosts boot and units wait for one another.
const BOOTS: Duration = Duration::from_secs(60);

/// Hosts and stores.
#[derive(Debug)]
struct Hosts {
    /// The hosts. This field comes first, so that agents end before their stores.
    nodes: Vec<Node>,
    stores: Stores,
    /// A server for EC2's API, in which the hosts are instances.
    cloud: CloudServer,
    pace: Pace,
    settings: HostSettings,
    /// How many hosts there have been.
    launched: usize,
    /// `None`: the scenario has not begun.
    recorder: Option<Recorder>,
    dir: tempfile::TempDir,
}

impl Hosts {
    /// Boots the hosts, starts etcd on each, then the agents, which adopt it, and waits until the cluster
    /// is healthy. Unless all is `installed`, there are no agents yet, and the incarnation is 0.
    ///
    /// # Errors
    /// If something is missing, or that does not happen in time.
    async fn start(
        options: &DrillOptions,
        base: &Path,
        installed: &Installed,
        authority: Option<Authority>,
    ) -> Result<(Self, u64), Trouble> {
        let dir = tempfile::Builder::new().prefix("hosts-").tempdir();
        let mut dir = dir.map_err(|e| Trouble::of("a temporary directory can't be created", e))?;
        dir.disable_cleanup(options.keep);
        let any = SocketAddr::from((DRILL, 0));
        let stores = Stores::start(any, any, dir.path(), false).await?.with_lock(options.lock);
        let cloud = CloudServer::start(any).await.map_err(|e| Trouble::of("EC2", e))?;
        let mut env = stores.env(Client::Node);
        env.insert("AWS_ENDPOINT_URL_EC2".into(), cloud.url());
        env.insert("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI".into(), format!("s3://{BUCKET}/{PREFIX}"));
        env.insert("ETCDADM_MEMBER_SYSTEMD_SERVICE_NAME".into(), "etcd-member".into());
        env.insert("ETCDADM_MEMBER_COUNT".into(), options.members.to_string());
        for (name, file) in authority.iter().flat_map(|_| OF_CLIENTS) {
            env.insert(name.into(), file.into());
        }
        let settings = HostSettings {
            dir: dir.path().into(),
            base: base.into(),
            binary: options.binary.clone(),
            installed: installed.clone(),
            etcd_dir: options.etcd_dir.clone(),
            authority,
            stores: env,
            timers: options.pace.name(),
        };
        let founders = node::founders(options.members);
        let nodes =
            founders.iter().map(|(name, index)| Node::new(*index, (name, &founders), &settings));
        let (nodes, pace, launched) =
            (nodes.collect::<Result<_, _>>()?, options.pace, founders.len());
        let mut hosts =
            Self { nodes, stores, cloud, pace, settings, launched, recorder: None, dir };
        for node in &mut hosts.nodes {
            hosts.cloud.run(&node.instance);
            node.set_up(installed).await?;
        }
        hosts.certify(Validity::Runs).await?;
        if installed.lacks_etcd() {
            return Ok((hosts, 0));
        }
        if *installed != Installed::All {
            for node in &hosts.nodes {
                // without requorum's drop-in the start of the first unit blocks until there is a quorum
                node.must(&["systemctl", "start", "--no-block", ETCD]).await?;
            }
            let serve = async |hosts: &Self| hosts.all_serve().await.then_some(());
            return hosts.until("all members serve", serve).await.map(|()| (hosts, 0));
        }
        hosts.create_table().await?; // the gate reads it
        hosts.one_by_one("start", ETCD).await?;
        let inc = hosts.adopted().await?;
        Ok((hosts, inc))
    }

    async fn create_table(&self) -> Result<(), Trouble> {
        let operator = self.stores.env(Client::Operator);
        let operator: String =
            operator.iter().map(|(key, value)| format!("{key}={value} ")).collect();
        let line = format!("{operator} /opt/bin/requorum create-table");
        self.nodes[0].must(&["sh", "-c", &line]).await.map(drop)
    }

    /// Starts the agents and enables their units. Waits until they have adopted the cluster and it is
    /// healthy.
    ///
    /// # Errors
    /// If that does not happen in time.
    async fn adopted(&self) -> Result<u64, Trouble> {
        for node in &self.nodes {
            node.must(&["systemctl", "enable", "--now", AGENT]).await?;
        }
        let inc = self.until("the cluster is adopted", async |hosts| hosts.idle().await).await?;
        self.healed(inc).await?;
        // Each agent records its member after the adoption. Until then, only that agent can start etcd.
        for node in &self.nodes {
            let may_start = async |_: &Self| node.shell("/opt/bin/requorum reconfigure").await.ok();
            self.until("etcd may start without its agent", may_start).await?;
        }
        Ok(inc)
    }

    const fn stores(&self) -> &Stores {
        &self.stores
    }

    /// `true`: neither store can be reached; `false`: both can again, and all data is still there.
    fn cut_stores(&self, cut: bool) {
        self.stores.objects.cut(cut);
        self.stores.tables.cut(cut);
    }

    /// The directory of their disks.
    fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn urls(&self) -> Vec<ClientUrl> {
        self.nodes.iter().map(|node| node.client_url.clone()).collect()
    }

    fn agents(&self) -> Vec<RecordedAgent> {
        self.nodes.iter().map(|node| (node.name.clone(), node.socket().ok())).collect()
    }

    /// The names and client URLs.
    fn members(&self) -> Vec<(String, ClientUrl)> {
        self.nodes.iter().map(|node| (node.name.clone(), node.client_url.clone())).collect()
    }

    /// Waits until `look` returns something. If it takes too long, the error has the end of the hosts'
    /// journals.
    ///
    /// # Errors
    /// If `look` returned nothing in time.
    async fn until<T>(
        &self,
        what: &str,
        mut look: impl AsyncFnMut(&Self) -> Option<T>,
    ) -> Result<T, Trouble> {
        let patience = self.pace.patience() + BOOTS;
        if let Some(recorder) = &self.recorder {
            recorder.follow(self.agents());
        }
        match until(what, patience, async || Ok(look(self).await)).await {
            Ok(answer) => Ok(answer),
            Err(trouble) => Err(Trouble(format!("{trouble}\n{}", self.explain().await))),
        }
    }

    async fn explain(&self) -> String {
        let mut text = String::new();
        for node in &self.nodes {
            let journal = node.journal().await;
            text.push_str(&format!("--- {}\n{journal}\n", node.name));
        }
        text
    }

    /// The status of each agent; `None`: one does not answer.
    async fn statuses(&self) -> Option<Vec<status::Status>> {
        let sockets: Result<Vec<PathBuf>, Trouble> = self.nodes.iter().map(Node::socket).collect();
        status::ask_all(sockets.ok()?).await
    }

    /// The furthest phase and incarnation that any agent reports. Agents that do not answer are left out.
    async fn furthest(&self) -> Option<(String, u64)> {
        let mut told = Vec::new();
        for node in &self.nodes {
            // an agent that has just started has read nothing yet
            let answer = status::ask(&node.socket().ok()?).await.ok();
            if let Some(status) = answer.filter(|status| status.inc() > 0) {
                told.push((status.inc(), status::place(&status.phase()), status.phase()));
            }
        }
        told.into_iter().max().map(|(inc, _, phase)| (phase, inc))
    }

    /// The highest incarnation, if all agents report phase idle.
    async fn idle(&self) -> Option<u64> {
        status::idle(&self.statuses().await?)
    }

    /// Waits until all agents report phase idle in this incarnation, and all members serve as voters.
    ///
    /// # Errors
    /// If that does not happen in time.
    async fn healed(&self, inc: u64) -> Result<(), Trouble> {
        self.until(&format!("incarnation {inc} is idle and all members serve"), async |hosts| {
            let idle = status::idle_in(inc, &hosts.statuses().await?);
            (idle && hosts.all_serve().await).then_some(())
        })
        .await
    }

    async fn all_serve(&self) -> bool {
        verdict::all_serve(&self.urls(), self.nodes.len()).await
    }

    /// The revision of the newest snapshot that any agent took.
    async fn newest_snapshot(&self) -> Option<u64> {
        self.statuses().await?.iter().filter_map(status::Status::newest_snapshot).max()
    }

    /// Each agent's vote about its own member.
    async fn votes(&self) -> Option<Vec<String>> {
        let statuses = self.statuses().await?;
        statuses.iter().zip(&self.nodes).map(|(status, node)| status.vote_of(&node.name)).collect()
    }

    /// Runs `systemctl VERB UNIT` on one node after the other, as the documentation of kube-aws does.
    ///
    /// # Errors
    /// If it fails on one.
    async fn one_by_one(&self, verb: &str, unit: &str) -> Result<(), Trouble> {
        for node in &self.nodes {
            node.must(&["systemctl", verb, unit]).await?;
        }
        Ok(())
    }

    /// Boots these hosts.
    ///
    /// # Errors
    /// If one does not boot.
    fn boot(&mut self, which: &[usize]) -> Result<(), Trouble> {
        which.iter().try_for_each(|index| self.nodes[*index].machine.boot())
    }

    /// Terminates these hosts and replaces them: another root disk and instance id, with the old data
    /// volume or an empty one. EC2 reports the old instances as terminated.
    ///
    /// # Errors
    /// If one does not end in time.
    fn terminate(&mut self, which: &[usize], volume_stays: bool) -> Result<(), Trouble> {
        self.power_off(which)?;
        for index in which {
            let node = &mut self.nodes[*index];
            self.cloud.terminate(&node.instance);
            node.replace_machine()?;
            self.cloud.run(&node.instance);
            if !volume_stays {
                node.empty_volume()?;
            }
        }
        Ok(())
    }

    /// Cuts the power of these hosts.
    ///
    /// # Errors
    /// If one does not end in time.
    fn power_off(&mut self, which: &[usize]) -> Result<(), Trouble> {
        which.iter().try_for_each(|index| self.nodes[*index].machine.power_off())
    }
}

/// The base disk of the hosts, which `.ci/tools-hosts` creates beside etcd.
///
/// # Errors
/// If it is missing.
fn base(etcd_dir: &Path) -> Result<PathBuf, Trouble> {
    let base = etcd_dir.join("../../hosts/rootfs");
    base.canonicalize()
        .map_err(|e| Trouble::of(format!("{}: run .ci/tools-hosts as root", base.display()), e))
}
