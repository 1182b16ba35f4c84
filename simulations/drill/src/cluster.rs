//! Starts the machines and stores of a drill, and waits for states of the cluster.
//!
//! In: the options of the command line. Out: a [`Cluster`]. Dropping it ends every process and removes the
//! directory, unless the directory is to be kept.

use super::{
    client_url::ClientUrl,
    host::Host,
    status::{self, Status},
    verdict,
    writer::connect,
};
use age::{secrecy::ExposeSecret as _, x25519::Identity};
use protocol::lock::LockKind;
use sim_pace::Pace;
use sim_stores::{
    link::Link,
    outside::OutsideBucket,
    stores::{Client, Stores, TABLE},
    trouble::{Trouble, until},
};
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
};

/// Names the recipients for whom snapshots are encrypted.
pub const RECIPIENTS: &str = "REQUORUM_SNAPSHOT_RECIPIENTS";
/// Names the file with the key that decrypts snapshots.
pub const IDENTITY_FILE: &str = "REQUORUM_SNAPSHOT_IDENTITY_FILE";

/// How a cluster is set up.
#[derive(Clone, Debug)]
pub struct DrillOptions {
    /// The number of machines.
    pub members: usize,
    /// The timers of the agents.
    pub pace: Pace,
    /// The directory of etcd and etcdutl.
    pub etcd_dir: PathBuf,
    /// The directory of the next version, for drills that upgrade etcd.
    pub newer_etcd_dir: Option<PathBuf>,
    /// The agent's binary.
    pub binary: PathBuf,
    /// The program of another version of the agent, for drills that mix two.
    pub other_binary: Option<PathBuf>,
    /// The directory that `.ci/tools-patroni` fills.
    pub patroni_dir: Option<PathBuf>,
    /// The directory of Prometheus.
    pub prometheus_dir: Option<PathBuf>,
    /// The store of the lock table.
    pub lock: LockKind,
    /// A bucket to use instead of the embedded one.
    pub store: Option<OutsideBucket>,
    /// The embedded bucket does not use the disk that etcd uses.
    pub bucket_in_memory: bool,
    /// Keep logs and data.
    pub keep: bool,
    /// The phase at which the leading agent pauses for ever (`REQUORUM_HOLD`).
    pub hold: Option<&'static str>,
    /// `REQUORUM_MIN_MEMBERS`.
    pub min_members: Option<usize>,
    /// Other settings of all agents.
    pub settings: &'static [(&'static str, &'static str)],
    /// Encrypt snapshots, and give every agent the key.
    pub sealed: bool,
    /// Put etcd's write-ahead logs on disks of their own.
    pub log_apart: bool,
    /// Make the data volumes small enough to be filled.
    pub small_disks: bool,
    /// Start etcd before the agents, and add a member that never starts.
    pub stale_member: bool,
    /// Start etcd before the agents, with one member, and add the others one by one.
    pub grown: bool,
    /// Print what the agents do in plain words, instead of phases and epochs.
    pub story: bool,
}

impl DrillOptions {
    /// Three members with short timers and the embedded stores.
    pub const fn new(etcd_dir: PathBuf, binary: PathBuf) -> Self {
        Self {
            members: 3,
            pace: Pace::Quick,
            etcd_dir,
            newer_etcd_dir: None,
            binary,
            other_binary: None,
            patroni_dir: None,
            prometheus_dir: None,
            lock: LockKind::DynamoDb,
            store: None,
            bucket_in_memory: false,
            keep: false,
            hold: None,
            min_members: None,
            settings: &[],
            sealed: false,
            log_apart: false,
            small_disks: false,
            stale_member: false,
            grown: false,
            story: false,
        }
    }
}

/// Machines and stores.
#[derive(Debug)]
pub struct Cluster {
    /// The machines. This field comes first, so that agents end before their stores.
    pub hosts: Vec<Host>,
    /// The bucket and DynamoDB.
    pub stores: Stores,
    /// The timers of the agents.
    pub pace: Pace,
    /// The number of voters that etcd lists while the cluster is complete.
    pub voters: usize,
    dir: tempfile::TempDir,
}

impl Cluster {
    /// Starts the stores and the agents. The cluster is not ready yet.
    ///
    /// # Errors
    /// If no addresses are free, or a binary is missing.
    pub async fn start(options: &DrillOptions) -> Result<Self, Trouble> {
        Self::start_prepared(options, |_| Ok(())).await
    }

    /// The same. `prepare` gets each machine before anything runs on it.
    pub(crate) async fn start_prepared(
        options: &DrillOptions,
        prepare: impl FnMut(&mut Host) -> Result<(), Trouble>,
    ) -> Result<Self, Trouble> {
        require(&options.binary, "build it with `cargo build -p requorum`")?;
        for tool in ["etcd", "etcdutl"] {
            require(&options.etcd_dir.join(tool), "give etcd's directory with --etcd")?;
        }
        // Keep it short: the path of a unix socket may have 107 bytes.
        let mut dir = tempfile::Builder::new().prefix("drill-").tempdir();
        if let Ok(dir) = &mut dir {
            dir.disable_cleanup(options.keep);
        }
        let dir = dir.map_err(|e| Trouble::of("a temporary directory can't be created", e))?;
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let stores = if options.bucket_in_memory {
            Stores::start_in_memory(any, any).await?
        } else {
            Stores::start(any, any, dir.path(), false).await?
        };
        let mut stores = stores.with_lock(options.lock);
        if let Some(bucket) = &options.store {
            stores = stores.with_outside(bucket, options.keep).await?;
        }
        let ips = free_ips(options.members)?;
        let mut shared = shared_env(options, &stores, &ips);
        if options.sealed {
            shared.extend(encryption_env(dir.path())?);
        }
        let mut hosts = Vec::new();
        for (index, ip) in ips.iter().enumerate() {
            let name = name(index);
            let home = dir.path().join(&name);
            let binary = options.binary.clone();
            hosts.push(Host::new(name, &ip.to_string(), home, binary, shared.clone())?);
        }
        let made = hosts[0].run_with(&stores.env(Client::Operator), &["create-table"]).await?;
        if !made.status.success() {
            return Err(Trouble::of(
                "the table can't be created",
                String::from_utf8_lossy(&made.stderr),
            ));
        }
        if options.log_apart {
            hosts.iter_mut().for_each(Host::log_apart);
        }
        if options.small_disks {
            hosts.iter_mut().try_for_each(Host::mount_small_disk)?;
        }
        hosts.iter_mut().try_for_each(prepare)?;
        let voters = hosts.len();
        let mut cluster = Self { hosts, stores, pace: options.pace, voters, dir };
        if options.stale_member {
            cluster.begin_without_agents(&options.etcd_dir).await?;
        }
        if options.grown {
            cluster.grow(&options.etcd_dir, &ips).await?;
        }
        for host in cluster.hosts.iter_mut().filter(|host| !host.has_agent()) {
            host.start_agent()?;
        }
        Ok(cluster)
    }

    /// A cluster of machines and stores that exist already.
    pub const fn of(hosts: Vec<Host>, stores: Stores, pace: Pace, dir: tempfile::TempDir) -> Self {
        let voters = hosts.len();
        Self { hosts, stores, pace, voters, dir }
    }

    /// Starts etcd on all machines, and adds a member at an address where nothing runs.
    async fn begin_without_agents(&mut self, etcd_dir: &Path) -> Result<(), Trouble> {
        for host in &mut self.hosts {
            host.start_etcd(etcd_dir)?;
        }
        self.voters += 1;
        let url = self.hosts[0].peer_url.replace(":2380", ":2390");
        self.add_member(&url).await
    }

    /// Starts etcd on one machine after the other, each with the members of its day in its settings. Then the agent of
    /// the first adopts the cluster.
    async fn grow(&mut self, etcd_dir: &Path, ips: &[Ipv4Addr]) -> Result<(), Trouble> {
        for index in 0..ips.len() {
            if index > 0 {
                self.add_member(&self.hosts[index].peer_url).await?;
                self.hosts[index].set("ETCD_INITIAL_CLUSTER_STATE", "existing");
            }
            self.hosts[index].set("ETCD_INITIAL_CLUSTER", &list(&ips[..=index], 2380));
            self.hosts[index].start_etcd(etcd_dir)?;
            self.until("the new member serves", async |cluster| {
                cluster.serves(index).await.then_some(())
            })
            .await?;
        }
        self.hosts[0].start_agent()?;
        self.ready().await.map(drop)
    }

    async fn add_member(&self, url: &str) -> Result<(), Trouble> {
        let client_url = &self.hosts[0].client_url;
        until("etcd adds a member", self.pace.patience(), async || {
            // etcd refuses until all members have been connected for a while
            let Ok(mut client) = connect(client_url).await else { return Ok(None) };
            Ok(client.member_add([url], None).await.ok().map(drop))
        })
        .await
    }

    /// Creates a second cluster on the same machines, whose agents have this cluster's prefix.
    ///
    /// # Errors
    /// If no addresses are free.
    pub fn second(&self) -> Result<Vec<Host>, Trouble> {
        let ips = free_ips(self.hosts.len())?;
        let settings = [
            ("ETCD_INITIAL_CLUSTER", list(&ips, 2380)),
            ("REQUORUM_CLIENT_URLS", list(&ips, 2379)),
        ];
        let dir = self.dir.path().join("second");
        let hosts = self.hosts.iter().zip(&ips);
        hosts
            .map(|(host, ip)| host.beside(&ip.to_string(), dir.join(&host.name), &settings))
            .collect()
    }

    /// Restarts each agent with a link of its own to the bucket.
    ///
    /// # Errors
    /// If a link or an agent can't be started.
    pub async fn link_to_bucket(&mut self) -> Result<Vec<Link>, Trouble> {
        let (url, mut links) = (self.stores.objects.direct_url(), Vec::new());
        for host in &mut self.hosts {
            let link = Link::to(&url).await.map_err(|why| Trouble::of("a link", why))?;
            host.kill_agent();
            host.set("AWS_ENDPOINT_URL_S3", &link.url());
            host.start_agent()?;
            links.push(link);
        }
        Ok(links)
    }

    /// The directory with all data and logs.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// All client URLs.
    pub fn urls(&self) -> Vec<ClientUrl> {
        self.hosts.iter().map(|host| host.client_url.clone()).collect()
    }

    /// The names and client URLs.
    pub fn members(&self) -> Vec<(String, ClientUrl)> {
        self.hosts.iter().map(|host| (host.name.clone(), host.client_url.clone())).collect()
    }

    /// The sockets of all agents.
    pub fn sockets(&self) -> Vec<PathBuf> {
        self.hosts.iter().map(Host::socket).collect()
    }

    /// The machine with this name.
    ///
    /// # Errors
    /// If there is none.
    pub fn host(&mut self, name: &str) -> Result<&mut Host, Trouble> {
        let none = || Trouble(format!("there is no machine {name}"));
        self.hosts.iter_mut().find(|host| host.name == name).ok_or_else(none)
    }

    /// Waits until `look` returns something. If it takes too long, the error has the states and the end of
    /// the logs of all agents. The wait also ends if an agent ends by itself.
    ///
    /// # Errors
    /// If `look` returned nothing in time.
    pub async fn until<T>(
        &self,
        what: &str,
        mut look: impl AsyncFnMut(&Self) -> Option<T>,
    ) -> Result<T, Trouble> {
        let waited = until(what, self.pace.patience(), async || {
            if let Some(answer) = look(self).await {
                return Ok(Some(answer));
            }
            match self.hosts.iter().find_map(Host::agent_ended) {
                Some(ended) => Err(Trouble(format!("{ended} while waiting until {what}"))),
                None => Ok(None),
            }
        });
        match waited.await {
            Ok(answer) => Ok(answer),
            Err(trouble) => Err(Trouble(format!("{trouble}\n{}", self.explain().await))),
        }
    }

    /// The state of every agent, and the end of its log.
    pub async fn explain(&self) -> String {
        let mut text = String::new();
        for host in &self.hosts {
            let says = match status::ask(&host.socket()).await {
                Ok(status) => format!("{}, waiting: {}", status.phase(), status.waiting()),
                Err(trouble) => trouble.to_string(),
            };
            let log = host.log_tail();
            text.push_str(&format!("--- {}: {says}\n{log}\n", host.name));
        }
        text
    }

    /// The status of each agent that should run; `None`: one did not answer.
    pub async fn statuses(&self) -> Option<Vec<Status>> {
        let running = self.hosts.iter().filter(|host| host.has_agent());
        status::ask_all(running.map(Host::socket)).await
    }

    /// Waits until all agents report phase idle in this incarnation, and all members serve as voters.
    ///
    /// # Errors
    /// If that does not happen in time.
    pub async fn healed(&self, inc: u64) -> Result<(), Trouble> {
        let what = format!("incarnation {inc} is idle and all members serve");
        self.until(&what, async |cluster| {
            let idle = status::idle_in(inc, &cluster.statuses().await?);
            (idle && cluster.all_serve().await).then_some(())
        })
        .await
    }

    /// Whether every member answers a linearizable read and lists all voters and no learner.
    pub async fn all_serve(&self) -> bool {
        verdict::all_serve(&self.urls(), self.voters).await
    }

    /// Waits until all agents report witness mode, and that any site may fail.
    ///
    /// # Errors
    /// If that does not happen in time.
    pub async fn until_any_site_may_fail(&self) -> Result<(), Trouble> {
        let all = async |it: &Self| {
            it.statuses().await?.iter().all(Status::may_lose_any_site).then_some(())
        };
        self.until("any site may fail", all).await
    }

    /// Waits until the cluster is founded and all members serve. Returns the incarnation.
    ///
    /// # Errors
    /// If that does not happen in time.
    pub async fn ready(&self) -> Result<u64, Trouble> {
        let inc = self
            .until("the first incarnation is idle", async |cluster| {
                status::idle(&cluster.statuses().await?)
            })
            .await?;
        self.healed(inc).await?;
        Ok(inc)
    }

    /// The indexes of all machines, that of etcd's leader first. To lose the leader is the harder case,
    /// because the followers may not know yet what was committed.
    pub async fn leader_first(&self) -> Vec<usize> {
        let mut order: Vec<usize> = (0..self.hosts.len()).collect();
        for (index, host) in self.hosts.iter().enumerate() {
            if let Ok((_, leader, own)) = verdict::own_view(&host.client_url).await
                && leader == own
            {
                order.rotate_left(index);
                break;
            }
        }
        order
    }

    /// Whether this machine's etcd answers a linearizable read.
    pub async fn serves(&self, index: usize) -> bool {
        let Some(host) = self.hosts.get(index) else { return false };
        let Ok(mut client) = connect(&host.client_url).await else { return false };
        client.get("health", None).await.is_ok()
    }
}

fn require(file: &Path, cure: &str) -> Result<(), Trouble> {
    if file.exists() {
        return Ok(());
    }
    Err(Trouble(format!("{} is missing: {cure}", file.display())))
}

/// The name of the machine with this index.
pub(super) fn name(index: usize) -> String {
    format!("etcd{}", index + 1)
}

/// `name=url,...` for all machines.
fn list(ips: &[Ipv4Addr], port: u16) -> String {
    let pair = |(index, ip): (usize, &Ipv4Addr)| format!("{}=http://{ip}:{port}", name(index));
    ips.iter().enumerate().map(pair).collect::<Vec<_>>().join(",")
}

fn shared_env(
    options: &DrillOptions,
    stores: &Stores,
    ips: &[Ipv4Addr],
) -> BTreeMap<String, String> {
    let mut env = stores.env(Client::Node);
    for (key, value) in [
        ("ETCD_INITIAL_CLUSTER", list(ips, 2380)),
        ("REQUORUM_CLIENT_URLS", list(ips, 2379)),
        ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", stores.url().to_string()),
        ("REQUORUM_ETCD_DIR", options.etcd_dir.display().to_string()),
        ("REQUORUM_TIMERS", options.pace.name().into()),
    ] {
        env.insert(key.to_owned(), value);
    }
    if options.lock == LockKind::DynamoDb {
        env.insert("REQUORUM_TABLE".into(), TABLE.into());
    }
    if let Some(point) = options.hold {
        env.insert("REQUORUM_HOLD".into(), point.into());
    }
    if let Some(least) = options.min_members {
        env.insert("REQUORUM_MIN_MEMBERS".into(), least.to_string());
    }
    for (key, value) in options.settings {
        env.insert((*key).to_owned(), (*value).to_owned());
    }
    env
}

/// The settings for encrypted snapshots, and a file with the key.
fn encryption_env(dir: &Path) -> Result<[(String, String); 2], Trouble> {
    let identity = Identity::generate();
    let file = dir.join("identity.age");
    std::fs::write(&file, identity.to_string().expose_secret())
        .map_err(|e| Trouble::of(file.display(), e))?;
    Ok([
        (RECIPIENTS.to_owned(), identity.to_public().to_string()),
        (IDENTITY_FILE.to_owned(), file.display().to_string()),
    ])
}

/// Reserves a loopback network in which etcd's usual ports are free, until this process exits. So the output
/// looks like that of a real cluster, and drills and tests can run at the same time.
pub fn free_ips(members: usize) -> Result<Vec<Ipv4Addr>, Trouble> {
    let seed = std::process::id();
    for shift in 0..u32::from(u16::MAX) {
        let [_, _, high, low] = (seed.wrapping_add(shift)).to_be_bytes();
        // addresses 127.0.x.y are left to other programs
        let network = |last: u8| Ipv4Addr::new(127, high % 200 + 20, low, last);
        // Free ports are not enough: the owner of the network may not have started etcd yet.
        let Ok(reservation) = TcpListener::bind((network(1), 2379)) else { continue };
        let ips: Vec<Ipv4Addr> = (11..).take(members).map(network).collect();
        let free =
            |ip: &Ipv4Addr| [2379, 2380].iter().all(|p| TcpListener::bind((*ip, *p)).is_ok());
        if ips.iter().all(free) {
            std::mem::forget(reservation);
            return Ok(ips);
        }
    }
    Err(Trouble("there is no loopback network in which ports 2379 and 2380 are free".into()))
}
