//! Drills of witness mode on hosts with TLS. The first half of the hosts is site 0, and the rest site 1.

mod absences;
mod double_faults;

use super::{
    Hosts, base, certificates::Authority, node::Installed, package, scenarios::run_on,
    test_cluster::HostCluster,
};
use crate::{
    cluster::DrillOptions, registers::Registers, report::Report, status::Status, timeline::Tell,
    verdict, writer::Writer,
};
use protocol::lock::LockKind;
use sim_pace::Pace;
use sim_stores::trouble::Trouble;
use std::{
    path::Path,
    time::{Duration, Instant},
};

/// A drill on hosts in which a whole site is lost, or what a control plane or a StatefulSet held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SiteDrill {
    /// Twenty failovers, whose history Porcupine checks.
    Alternating,
    /// Failovers of 10 MB from the slow pace, and after the loss of the lease holder.
    Timed,
    /// A frozen site, and second faults during a failover.
    DoubleFaults,
    /// Planned work on each site.
    Away,
    /// Three voters, two, one, and three again.
    Shrink,
    /// A control plane of two nodes.
    Kubeadm,
    /// A control plane whose only site is destroyed.
    Rebuild,
    /// The only node of a control plane is reset.
    Reset,
    /// Objects of Kubernetes are deleted and overwritten.
    Objects,
    /// The chart is installed on one node, and two claims are deleted.
    StatefulSetShort,
    /// All that the chart survives, on two nodes.
    StatefulSet,
    /// Twenty random ones of those events, whose history Porcupine checks.
    StatefulSetRandom,
}

#[derive(Clone, Copy)]
enum Fault {
    Power,
    Isolation,
    Link,
    Outgoing,
    Incoming,
    Freeze,
}

impl SiteDrill {
    /// All drills.
    pub const ALL: &[Self] = &[
        Self::Alternating,
        Self::Timed,
        Self::DoubleFaults,
        Self::Away,
        Self::Shrink,
        Self::Kubeadm,
        Self::Rebuild,
        Self::Reset,
        Self::Objects,
        Self::StatefulSetShort,
        Self::StatefulSet,
        Self::StatefulSetRandom,
    ];

    /// Its name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Alternating => "sites",
            Self::Timed => "sites-timed",
            Self::DoubleFaults => "sites-faults",
            Self::Away => "sites-away",
            Self::Shrink => "sites-shrink",
            Self::Kubeadm => "kubeadm-sites",
            Self::Rebuild => "kubeadm-rebuild",
            Self::Reset => "kubeadm-reset",
            Self::Objects => "kubeadm-objects",
            Self::StatefulSetShort => "statefulset-short",
            Self::StatefulSet => "statefulset",
            Self::StatefulSetRandom => "statefulset-random",
        }
    }

    /// What it shows.
    pub const fn shows(self) -> &'static str {
        match self {
            Self::Alternating => {
                "the history of twenty failovers between two sites is linearizable"
            }
            Self::Timed => "how long a failover of 10 MB takes",
            Self::DoubleFaults => {
                "a site freezes, both lose power, the stores fail, and the winner dies in each phase"
            }
            Self::Away => "each site is taken out and rejoins, without a restore",
            Self::Shrink => {
                "three machines lose power one after another until one is left, and rejoin"
            }
            Self::Kubeadm => "a control plane of two nodes accepts writes after the loss of either",
            Self::Rebuild => "one command rebuilds a destroyed control plane from the bucket",
            Self::Reset => "after `kubeadm reset` the old cluster comes back, or a new one begins",
            Self::Objects => "deleted and overwritten objects of Kubernetes come back",
            Self::StatefulSetShort => "the chart is installed, and two of three claims are deleted",
            Self::StatefulSet => "pods, claims, nodes and the release of the chart come and go",
            Self::StatefulSetRandom => {
                "the history of twenty random events in a StatefulSet is linearizable"
            }
        }
    }

    /// Runs it. For two sites, an odd number of members is rounded down.
    pub async fn run(self, options: &DrillOptions, tell: Tell) -> Report {
        let (members, pace) = match self {
            Self::Shrink => (3, options.pace),
            Self::Kubeadm | Self::StatefulSet | Self::StatefulSetRandom => (2, Pace::Production),
            Self::Rebuild => (3, Pace::Production),
            Self::Reset | Self::Objects | Self::StatefulSetShort => (1, Pace::Production),
            Self::Alternating | Self::Timed | Self::DoubleFaults | Self::Away => {
                (options.members / 2 * 2, options.pace)
            }
        };
        let has_chart =
            matches!(self, Self::StatefulSetShort | Self::StatefulSet | Self::StatefulSetRandom);
        let lock = if has_chart { LockKind::S3 } else { options.lock };
        let options = &DrillOptions { members, pace, lock, ..options.clone() };
        let report = Report::empty(format!("hosts:{}", self.name()), self.shows(), options);
        let porcupine = options.etcd_dir.join("../../porcupine/porcupine");
        let started = async {
            if matches!(self, Self::Alternating | Self::StatefulSetRandom) && !porcupine.exists() {
                return Err(Trouble("Porcupine is missing: run .ci/tools-porcupine".into()));
            }
            let (base, authority) = (base(&options.etcd_dir)?, Authority::new()?);
            let package = (has_chart
                || matches!(self, Self::Kubeadm | Self::Rebuild | Self::Reset | Self::Objects))
            .then(|| package::built(&options.binary))
            .transpose()?;
            Hosts::start(
                options,
                &base,
                &package.map_or(Installed::All, Installed::Kubeadm),
                Some(authority),
            )
            .await
        };
        let writer = |urls: &_| Writer::paced(urls, Duration::from_millis(100));
        run_on(started.await, report, options, tell, writer, async |test| match self {
            Self::Alternating => test.alternate(&porcupine).await,
            Self::Timed => test.time_failovers().await,
            Self::DoubleFaults => test.double_faults().await,
            Self::Away => test.take_sites_out().await,
            Self::Shrink => test.shrink_and_grow().await,
            Self::Kubeadm => test.kubeadm_sites().await,
            Self::Rebuild => test.kubeadm_rebuild().await,
            Self::Reset => test.kubeadm_reset().await,
            Self::Objects => test.kubeadm_objects().await,
            Self::StatefulSetShort => test.with_chart(HostCluster::statefulset_short).await,
            Self::StatefulSet => test.with_chart(HostCluster::statefulset).await,
            Self::StatefulSetRandom => {
                test.with_chart(async |it| it.statefulset_random(&porcupine).await).await
            }
        })
        .await
    }
}

impl Fault {
    const IN_TURN: [Self; 5] =
        [Self::Power, Self::Isolation, Self::Link, Self::Outgoing, Self::Incoming];

    const fn text(self) -> &'static str {
        match self {
            Self::Power => "lost power",
            Self::Isolation => "was cut off",
            Self::Link => "lost its link to the other",
            Self::Outgoing => "could not send to the other",
            Self::Incoming => "could not receive from the other",
            Self::Freeze => "was frozen",
        }
    }
}

impl Hosts {
    fn site(&self, site: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|index| index * 2 / self.nodes.len() == site).collect()
    }

    async fn until_all(&self, what: &str, holds: impl Fn(&Status) -> bool) -> Result<(), Trouble> {
        self.until(what, async |it| it.statuses().await?.iter().all(&holds).then_some(())).await
    }

    async fn turn_witness_on(&self, flags: &str) -> Result<(), Trouble> {
        self.until_all("all members are healthy", |it| it.0["overview"]["state"] == "healthy")
            .await?;
        self.nodes[0].shell(&format!("/opt/bin/requorum witness on {flags}")).await.map(drop)
    }

    async fn prefer(&self, site: usize) -> Result<(), Trouble> {
        let names = Vec::from_iter(self.site(site).into_iter().map(|it| &*self.nodes[it].name));
        self.turn_witness_on(&format!("--prefer {}", names.join(","))).await?;
        self.until_all("either site may fail", |status| {
            status.0["checks"]["witness"]["sites"][0]["members"][0] == names[0]
                && status.may_lose_any_site()
        })
        .await
    }

    async fn inject(&mut self, site: usize, fault: Fault) -> Result<(), Trouble> {
        let hosts = self.site(site);
        let senders = match fault {
            Fault::Power => return self.power_off(&hosts),
            Fault::Isolation => {
                return hosts.iter().try_for_each(|it| self.nodes[*it].machine.cut());
            }
            Fault::Freeze => {
                return hosts.iter().try_for_each(|it| self.nodes[*it].machine.freeze(true));
            }
            Fault::Link => vec![0, 1],
            Fault::Outgoing => vec![site],
            Fault::Incoming => vec![1 - site],
        };
        for sender in senders {
            for from in self.site(sender) {
                for to in self.site(1 - sender) {
                    let route = ["ip", "route", "add", "blackhole", &self.nodes[to].machine.ip];
                    self.nodes[from].must(&route).await?;
                }
            }
        }
        Ok(())
    }

    async fn end_faults(&mut self) -> Result<(), Trouble> {
        for node in &mut self.nodes {
            if node.machine.is_on() {
                node.machine.freeze(false)?;
                node.machine.join()?;
                node.must(&["ip", "route", "flush", "type", "blackhole"]).await?;
            } else {
                node.machine.boot()?;
            }
        }
        Ok(())
    }
}

impl HostCluster {
    async fn fail_over(&mut self, site: usize, fault: Fault) -> Result<(), Trouble> {
        self.lose_site(site, fault).await?;
        self.hosts.end_faults().await?;
        self.restored().await
    }

    /// Returns once the other site has taken writes alone.
    async fn lose_site(&mut self, site: usize, fault: Fault) -> Result<(), Trouble> {
        let winners = self.hosts.site(1 - site);
        let urls = Vec::from_iter(winners.iter().map(|it| self.hosts.urls().swap_remove(*it)));
        let failed = Instant::now();
        self.hosts.inject(site, fault).await?;
        let since = Instant::now();
        let write = async |_: &Hosts| self.writer.first_after(since);
        let took = self.hosts.until("a write is acknowledged", write).await? - failed;
        self.print(format!("site {site} {}; the next write took {took:.1?}", fault.text()));
        let alone = async |_: &Hosts| verdict::all_serve(&urls, urls.len()).await.then_some(());
        self.hosts.until("the other site serves alone", alone).await?;
        self.load().await
    }

    async fn alternate(&mut self, porcupine: &Path) -> Result<(), Trouble> {
        let registers = Registers::start(&self.hosts.urls());
        for (fault, site) in Fault::IN_TURN.into_iter().cycle().zip([0, 1].repeat(10)) {
            // The preferred site wins a partition. In the other cases the harder one is that it is lost.
            let is_silent = matches!(fault, Fault::Power | Fault::Isolation);
            self.hosts.prefer(if is_silent { site } else { 1 - site }).await?;
            self.load().await?;
            self.fail_over(site, fault).await?;
        }
        let file = self.hosts.dir().join("history.json");
        let verdict = registers.verdict(porcupine, &file).await?;
        let what = format!("the history of {} operations is linearizable", registers.answered());
        self.checks.equal(&what, &&*verdict, &"Ok");

        self.writer.rest().await?;
        let revision = verdict::read_all(&self.hosts.urls()).await?.revision;
        self.more_operations(&registers).await?;
        let line = format!("requorum restore --rollback --revision {revision} --because drill");
        self.print(&line);
        self.hosts.nodes[0].shell(&format!("/opt/bin/{line}")).await?;
        self.restored().await?;
        self.more_operations(&registers).await?;
        let verdict = registers.verdict(porcupine, &file).await?;
        self.checks.equal("after a rollback it is not", &&*verdict, &"Illegal");
        drop(registers);
        // The other load was at rest during all that was rolled back.
        self.check_nothing_lost().await
    }

    async fn more_operations(&self, registers: &Registers) -> Result<(), Trouble> {
        let goal = registers.answered() + 300;
        let reached = async |_: &Hosts| (registers.answered() >= goal).then_some(());
        self.hosts.until("more operations are answered", reached).await
    }

    async fn time_failovers(&mut self) -> Result<(), Trouble> {
        let mut client = verdict::connect_patiently(&self.hosts.nodes[0].client_url).await?;
        let (mut random, mut value) = (fastrand::Rng::with_seed(1), vec![0; 10_000]);
        for number in 0..1_000 {
            random.fill(&mut value);
            let put = client.put(format!("ballast/{number}"), value.clone(), None).await;
            put.map_err(|e| Trouble::of("the database can't be filled", e))?;
        }
        self.hosts.prefer(0).await?;
        // Nobody holds the lease while all is well.
        self.hosts.until_all("the lease is free", |it| it.leader().is_none()).await?;
        self.hosts.inject(0, Fault::Link).await?;
        let lease = async |hosts: &Hosts| {
            let name = hosts.statuses().await?.iter().find_map(Status::leader)?.name;
            hosts.nodes.iter().position(|it| it.name == name)
        };
        let holder = self.hosts.until("an agent holds the lease", lease).await?;
        self.print(format!("{} holds the lease", self.hosts.nodes[holder].name));
        self.fail_over(holder * 2 / self.hosts.nodes.len(), Fault::Power).await?;
        for site in [0, 1, 0] {
            self.hosts.until_all("the pace is slow", Status::is_slow).await?;
            self.print("the pace is slow");
            self.fail_over(site, Fault::Power).await?;
        }
        self.check_nothing_lost().await
    }
}
