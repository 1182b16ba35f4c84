//! Witness mode under load: sites lose power, freeze, or lose the link between them. `make drill-sites` runs all cases.
#![expect(clippy::print_stdout, reason = "`make drill-sites` shows what happens")]

use crate::cluster::{bucket, etcd_dir, exits, program, put, run, until_prints};
use agent_ports::object_store::ObjectStore as _;
use etcd_client::PutOptions;
use protocol::lock::LockKind;
use serde_json::Value;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Host,
    peer_link::PeerLink,
    status::{self, Status, says},
    verdict::{self, Checks},
    writer::Writer,
};
use sim_pace::Pace;
use sim_stores::{stores::PREFIX, trouble::Trouble};
use std::time::{Duration, Instant};

/// A cluster in witness mode that prefers site 0, and clients that write to all members.
struct Sites {
    cluster: Cluster,
    writer: Writer,
}

fn options(members: usize) -> DrillOptions {
    let lock = if members == 2 { LockKind::S3 } else { LockKind::DynamoDb };
    DrillOptions { members, lock, ..DrillOptions::new(etcd_dir(), program()) }
}

async fn started(options: &DrillOptions) -> Cluster {
    let cluster = Cluster::start(options).await.expect("it starts");
    cluster.ready().await.expect("it serves");
    cluster
}

impl Sites {
    async fn of(cluster: Cluster) -> Self {
        until_prints(&cluster, "status", "`requorum witness on --prefer NAMES`").await;
        let names = if cluster.hosts.len() == 2 { "etcd1,etcd1," } else { "etcd1,etcd2" };
        until_prints(&cluster, &format!("witness on --prefer {names}"), "witness mode is on").await;
        let writer = Writer::paced(&cluster.urls(), Duration::from_millis(50));
        let sites = Self { cluster, writer };
        sites.until_either_may_fail().await;
        sites
    }

    fn on(&mut self, site: usize, act: impl FnMut(&mut Host) -> Result<(), Trouble>) {
        let size = self.cluster.hosts.len() / 2;
        self.cluster.hosts[site * size..][..size].iter_mut().try_for_each(act).expect("it is done");
    }

    async fn until_all(&self, what: &str, holds: impl Fn(&Status) -> bool) {
        let all = async |it: &Cluster| it.statuses().await?.iter().all(&holds).then_some(());
        self.cluster.until(what, all).await.expect("in time");
    }

    async fn until_either_may_fail(&self) {
        self.cluster.until_any_site_may_fail().await.expect("in time");
        self.next_write().await;
    }

    /// Waits for a write that is sent from now on. Returns how long that took.
    async fn next_write(&self) -> Duration {
        let since = Instant::now();
        let first = async |_: &Cluster| self.writer.first_after(since);
        self.cluster.until("a write is acknowledged", first).await.expect("in time") - since
    }

    async fn lose(&mut self, site: usize) {
        self.on(site, Host::power_off);
        println!("site {site} lost power; the next write took {:.1?}", self.next_write().await);
    }

    async fn bring_back(&mut self, site: usize) {
        self.on(site, Host::start_agent);
        self.until_either_may_fail().await;
        println!("site {site} has rejoined");
    }

    async fn check_writes(&mut self) {
        let (mut checks, members) = (Checks::default(), self.cluster.members());
        let compared = verdict::compare(&mut checks, &mut self.writer, &members).await;
        let history = self.writer.so_far();
        let lost = verdict::lost(&history, &compared.expect("etcd answers").0);
        assert!(lost.is_empty() && checks.failed() == 0, "{lost:?} {checks:?}");
        println!("none of {} acknowledged writes was lost", history.acks.len());
    }

    /// The layout of the cluster record in the bucket.
    async fn layout(&self) -> Value {
        let status = status::ask(&self.cluster.hosts[0].socket()).await.expect("it answers");
        let key =
            format!("{PREFIX}/requorum/{}/lock.json", status.0["uid"].as_str().expect("a uid"));
        let stored = bucket(&self.cluster).await.get(&key, usize::MAX).await.expect("read");
        let table: Value = serde_json::from_slice(&stored.expect("it exists").bytes).expect("JSON");
        table["rows"]["ctrl"]["layout"].clone()
    }
}

/// A lock whose holder never renews its lease.
struct HeldLock {
    lease: i64,
    revision: i64,
}

impl HeldLock {
    const TTL: i64 = 600;

    async fn take(host: &Host) -> Self {
        let mut etcd = verdict::connect_patiently(&host.client_url).await.expect("etcd");
        let lease = etcd.lease_grant(Self::TTL, None).await.expect("granted").id();
        let put = etcd.put("lock", "", Some(PutOptions::new().with_lease(lease))).await;
        Self { lease, revision: put.expect("written").header().expect("a header").revision() }
    }

    /// docs/guides/two-sites.md#what-clients-notice
    async fn check(&self, host: &Host) {
        let found = crate::cluster::read(host, "lock").await;
        let key = &found.kvs()[0];
        assert_eq!((key.lease(), key.create_revision()), (self.lease, self.revision));
        let mut etcd = verdict::connect_patiently(&host.client_url).await.expect("etcd");
        let lease = etcd.lease_time_to_live(self.lease, None).await.expect("it answers");
        assert_eq!(lease.granted_ttl(), Self::TTL);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn either_of_two_nodes_goes_on_alone() {
    let mut sites = Sites::of(started(&options(2)).await).await;
    for (names, why) in [("etcd1,etcd2", "1 of 2"), ("etcd9", "etcd9")] {
        let said =
            exits(&sites.cluster.hosts[0], &format!("witness on --prefer {names}"), 12).await;
        assert!(says(&said, why), "{said}");
    }
    let lock = HeldLock::take(&sites.cluster.hosts[1]).await;
    sites.lose(1).await;
    lock.check(&sites.cluster.hosts[0]).await;
    until_prints(&sites.cluster, "status", "the loss of etcd2, but not of etcd1").await;
    until_prints(&sites.cluster, "metrics", r#"requorum_site_may_fail{site="etcd1"} 0"#).await;
    sites.bring_back(1).await;
    sites.lose(0).await;
    sites.bring_back(0).await;
    assert_eq!(sites.layout().await, 4);
    until_prints(&sites.cluster, "witness off", "witness mode is off").await;
    assert_eq!(sites.layout().await, 1);
    sites.check_writes().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Azurite"]
async fn either_of_two_nodes_fails_over_with_azure() {
    let mut sites = Sites::of(crate::cluster::on_azurite(2).await).await;
    for site in [1, 0] {
        sites.lose(site).await;
        sites.bring_back(site).await;
    }
    sites.check_writes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn witness_mode_needs_one_atomic_store() {
    const ON: &str = "witness on --prefer etcd1";
    let confirmed = &format!("{ON} --same-store");
    let mut cluster = started(&options(2)).await;
    let _links = cluster.link_to_bucket().await.expect("each node has its own endpoint");
    // The last votes are those of the previous agents until the new ones have claimed their seats.
    let names_both = async |it: &Cluster| {
        let (code, said) = run(&it.hosts[0], &Vec::from_iter(ON.split(' '))).await;
        (code == 12 && says(&said, "etcd2 uses") && says(&said, "add --same-store")).then_some(())
    };
    cluster.until("the endpoints are named", names_both).await.expect("in time");
    until_prints(&cluster, confirmed, "witness mode is on").await;

    cluster.hosts[1].kill_agent();
    cluster.hosts[1].set("REQUORUM_LOCK_NOT_ATOMIC", "allow");
    cluster.hosts[1].start_agent().expect("it starts");
    until_prints(&cluster, "status", "both sites could go on alone").await;
    let said = exits(&cluster.hosts[0], confirmed, 12).await;
    assert!(says(&said, "etcd2: with REQUORUM_LOCK_NOT_ATOMIC=allow"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn slow_either_of_two_nodes_goes_first() {
    let settings = &[("REQUORUM_RESTORE", "survivor-first")];
    let mut sites = Sites::of(started(&DrillOptions { settings, ..options(2) }).await).await;
    for site in [1, 0] {
        sites.cluster.ready().await.expect("the last upload has ended");
        sites.lose(site).await;
        sites.bring_back(site).await;
        assert!(sites.cluster.hosts[1 - site].log().contains("can join without the bucket"));
    }
    sites.check_writes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn either_of_two_nodes_is_away_without_a_restore() {
    let cluster = started(&options(2)).await;
    assert!(says(&exits(&cluster.hosts[0], "away", 12).await, "only in witness mode"));
    let mut sites = Sites::of(cluster).await;
    for (away, stays) in [(0, 1), (1, 0)] {
        sites.writer.rest().await.expect("it rests");
        let hosts = &sites.cluster.hosts;
        let taken_out = async |_: &Cluster| {
            hosts[away].run(&["away"]).await.ok().filter(|it| it.status.success())
        };
        // etcd may hold an election on a busy machine, and the command is refused then.
        sites.cluster.until("the node is away", taken_out).await.expect("in time");
        assert!(says(&exits(&hosts[away], "away", 0).await, "one disk is left"));
        assert!(says(&exits(&hosts[stays], "away", 12).await, "is the last voter"));
        let cancel = format!("away --cancel {}", hosts[away].name);
        assert!(says(&exits(&hosts[stays], "witness off", 12).await, &cancel));
        until_prints(&sites.cluster, "status", &cancel).await;
        // No client has written since the removal, which must outlast a crash all the same.
        hosts[stays].kill_etcd().expect("it ends");
        sites.writer.go_on();
        sites.lose(away).await;
        // On a busy machine the restart may outlast the short failure period, and an attempt is begun and aborted.
        let words = Vec::from_iter(cancel.split(' '));
        let cancelled =
            async |it: &Cluster| (run(&it.hosts[stays], &words).await.0 == 0).then_some(());
        sites.cluster.until("the absence is cancelled", cancelled).await.expect("in time");
        sites.bring_back(away).await;
    }
    sites.until_all("nothing was restored", |it| it.inc() == 1).await;
    let log = std::fs::read_to_string(sites.cluster.hosts[1].state_dir().join("etcd.log"));
    assert!(log.expect("etcd has a log").contains("leadership transfer finished"));
    sites.check_writes().await;
}

/// Newer versions of etcd tell their status only after a login, and a learner accepts none.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "is meant for the newest etcd"]
async fn a_node_rejoins_with_a_password() {
    let settings = &[("ETCDCTL_USER", "root:secret"), ("ETCD_BCRYPT_COST", "4")];
    let mut sites = Sites::of(started(&DrillOptions { settings, ..options(2) }).await).await;
    sites.writer.rest().await.expect("it rests");
    let mut etcd = verdict::connect_patiently(&sites.cluster.urls()[0]).await.expect("connected");
    etcd.user_add("root", "secret", None).await.expect("added");
    etcd.user_grant_role("root", "root").await.expect("granted");
    etcd.auth_enable().await.expect("enabled");
    sites.on(1, Host::power_off);
    until_prints(&sites.cluster, "status", "the loss of etcd2, but not of etcd1").await;
    sites.on(1, Host::start_agent);
    until_prints(&sites.cluster, "status", "the loss of either site").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn slow_two_sites_of_a_grown_cluster_lose_power_and_freeze() {
    let mut sites = Sites::of(started(&DrillOptions { grown: true, ..options(4) }).await).await;
    sites.lose(0).await;
    sites.bring_back(0).await;
    sites.on(1, |host| host.pause_agent().and_then(|()| host.pause_etcd()));
    println!("site 1 is frozen; the next write took {:.1?}", sites.next_write().await);
    sites.on(1, |host| host.resume_etcd().and_then(|()| host.continue_agent()));
    sites.until_either_may_fail().await;
    println!("both sites lose power, and only site 1 returns");
    (0..2).for_each(|site| sites.on(site, Host::power_off));
    sites.on(1, Host::start_agent);
    sites.next_write().await;
    sites.bring_back(0).await;
    println!("one node of each site loses power");
    for at in [1, 3] {
        sites.cluster.hosts[at].power_off().expect("it ends");
    }
    until_prints(&sites.cluster, "status", "neither site: etcd2 has yet to rejoin").await;
    for at in [1, 3] {
        sites.cluster.hosts[at].start_agent().expect("it starts");
    }
    sites.until_either_may_fail().await;
    sites.check_writes().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn slow_the_preferred_node_wins_if_the_link_fails() {
    let mut cluster = started(&options(2)).await;
    let link = PeerLink::between(&mut cluster).await.expect("it is laid");
    let mut sites = Sites::of(cluster).await;
    for winner in [1, 0] {
        let line = format!("witness on --prefer etcd{}", winner + 1);
        exits(&sites.cluster.hosts[0], &line, 0).await;
        let name = &sites.cluster.hosts[winner].name;
        sites
            .until_all("all know the preference", |it| {
                it.0["checks"]["witness"]["sites"][0]["members"][0] == **name
            })
            .await;
        sites.until_either_may_fail().await;
        link.set_up(false);
        sites.until_all("one voter is left", |it| it.0["checks"]["voters"] == 1).await;
        sites.next_write().await;
        assert!(sites.cluster.serves(winner).await && !sites.cluster.serves(1 - winner).await);
        println!("the link is cut, and only {name} serves clients");
        link.set_up(true);
        sites.until_either_may_fail().await;
    }
    sites.check_writes().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn slow_the_loser_returns_while_the_stores_are_down() {
    let mut sites = Sites::of(started(&options(2)).await).await;
    sites.until_all("the pace is slow", Status::is_slow).await;
    assert_eq!(sites.layout().await, 4);
    sites.lose(0).await;
    sites.cluster.stores.objects.cut(true);
    sites.on(0, Host::start_agent);
    let runs = async |it: &Cluster| it.hosts[0].etcd_pid();
    sites.cluster.until("the old member runs", runs).await.expect("in time");
    assert!(!sites.cluster.serves(0).await);
    sites.next_write().await;
    sites.cluster.stores.objects.cut(false);
    sites.until_either_may_fail().await;
    sites.check_writes().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn slow_the_winner_loses_power_in_each_phase() {
    for phase in ["fencing", "committed", "restoring", "starting", "verifying", "open", "healing"] {
        // A prepared restore would skip two phases.
        let settings = &[("REQUORUM_PREPARE", "off")];
        let mut sites =
            Sites::of(started(&DrillOptions { hold: Some(phase), settings, ..options(2) }).await)
                .await;
        sites.on(1, Host::power_off);
        let is_held =
            async |it: &Cluster| it.hosts[0].state_dir().join("hold").exists().then_some(());
        sites.cluster.until(phase, is_held).await.expect("in time");
        println!("the winner loses power in phase {phase}, and both nodes return");
        sites.on(0, Host::power_off);
        sites.cluster.hosts.iter_mut().for_each(|host| host.unset("REQUORUM_HOLD"));
        sites.on(1, Host::start_agent);
        sites.bring_back(0).await;
        sites.check_writes().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn slow_a_node_fails_at_the_slow_pace_with_default_timers() {
    let mut sites =
        Sites::of(started(&DrillOptions { pace: Pace::Production, ..options(2) }).await).await;
    sites.until_all("the pace is slow", Status::is_slow).await;
    sites.lose(0).await;
    sites.bring_back(0).await;
    sites.lose(1).await;
    sites.bring_back(1).await;
    sites.check_writes().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn slow_away_changes_nothing_while_an_agent_is_down() {
    let mut sites =
        Sites::of(started(&DrillOptions { pace: Pace::Production, ..options(2) }).await).await;
    // Its last vote still counts, so the request is accepted.
    sites.cluster.hosts[1].kill_agent();
    let said = exits(&sites.cluster.hosts[0], "away", 1).await;
    assert!(says(&said, "do not switch it off; the request is withdrawn"), "{said}");
    exits(&sites.cluster.hosts[1], "away", 18).await;
    sites.bring_back(1).await;
    assert!(says(&exits(&sites.cluster.hosts[0], "away --cancel", 0).await, "is not away"));
    sites.check_writes().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_that_gives_way_to_a_failover_is_not_reported_as_done() {
    let Sites { mut cluster, .. } = Sites::of(started(&options(2)).await).await;
    exits(&cluster.hosts[0], "save", 0).await;
    let stored = bucket(&cluster).await.list(PREFIX).await.expect("listed");
    let key = stored.iter().rev().find_map(|it| it.find("inc/1/snap/").map(|at| &it[at..]));
    let rollback = format!(
        "restore --rollback --from {} --because test --wait --timeout 2m",
        key.expect("a snapshot")
    );
    put(&cluster.hosts[0], "after the snapshot").await;
    let mut lost = cluster.hosts.remove(1);
    lost.kill_agent();
    let power_cut = async {
        until_prints(&cluster, "history", "requests a rollback").await;
        lost.power_off().expect("it is off");
    };
    let (said, ()) = tokio::join!(exits(&cluster.hosts[0], &rollback, 12), power_cut);
    assert!(says(&said, "the request was dropped"), "{said}");
    until_prints(&cluster, "history", "the rollback is dropped").await;
    until_prints(&cluster, "status", "it runs without etcd2").await;
    exits(&cluster.hosts[0], &rollback, 0).await;
}
