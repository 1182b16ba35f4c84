//! The list of drills on hosts with a real systemd.
//!
//! In: a name from the command line. Out: a report. The first four check what the documentation of kube-aws
//! promises; the others are failures of real hosts.

use super::{Hosts, base, certificates::Authority, layouts, node::Installed, package};
use crate::{
    client_url::ClientUrl, cluster::DrillOptions, hosts::test_cluster::HostCluster,
    recording::Recorder, report::Report, timeline::Tell, verdict::Checks, writer::Writer,
};
use sim_pace::Pace;
use sim_stores::trouble::Trouble;
use std::time::Duration;

/// A drill on hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostScenario {
    /// `etcdadm save`, with and without an agent.
    Saved,
    /// `automated: true`: snapshots are taken regularly, and a lost member is replaced.
    Automated,
    /// One node is stopped, replaced and started.
    Replaced,
    /// All nodes are stopped, then started one after the other.
    Stopped,
    /// All nodes are stopped, a restore is requested, and they are started one after the other.
    StoppedAndRestored,
    /// With `restartMeans: restore` the start of the nodes leads to a restore, but not after a power cut.
    RestartMeansRestore,
    /// Two hosts lose power and their disks.
    QuorumLost,
    /// Two hosts lose power and their disks, and the agents are killed in each phase of the restore.
    AgentsKilled,
    /// All hosts lose power, and later are shut down normally.
    PowerCut,
    /// The agents are killed, restarted or hang, and systemd is reloaded.
    AgentsEnd,
    /// etcd is stopped while systemd waits to restart it, and its unit is masked.
    Restarting,
    /// One host is terminated and replaced.
    Followed,
    /// All hosts are terminated and replaced, and their data volumes remain.
    VolumesFollow,
    /// An operator's drop-in removes the gate.
    NoGate,
    /// All of etcd's settings are flags in its unit.
    Flags,
    /// An operator's drop-in starts etcd by a script, with a flag that a restore has to set itself.
    Overridden,
    /// etcd has a configuration file, with which it ignores all variables.
    ConfigFile,
    /// etcd has a unit and an environment file like Kubespray's.
    EnvironmentFile,
    /// etcd's unit starts a container.
    Container,
    /// `requorum setup` reads the units of packages, installers and guides.
    Setup,
    /// An operator moves etcd's write-ahead log to another directory.
    LogApart,
    /// An operator restores all members with etcdutl while no agent runs, and all hosts lose power soon after.
    RestoredByHand,
    /// etcd is restarted while no agent runs and no store answers.
    GateAlone,
    /// The clocks of two hosts are wrong, first by hours and then by minutes.
    ClockStepped,
    /// The package is installed on hosts whose etcd runs, installed again, and removed.
    Packaged,
    /// Members and clients use TLS with certificates.
    Tls,
    /// Hosts with other addresses take the names of one, two and all hosts.
    Successors,
    /// Two instances are terminated, and two with other names boot.
    AutoScaling,
    /// Two hosts are gone, and there is no spare.
    Without,
    /// The cluster grows and shrinks.
    Resized,
    /// Twelve hosts are replaced in a row.
    Turnover,
    /// All hosts are gone, and new ones begin under another prefix.
    NewCluster,
    /// A control plane of kubeadm loses two disks, and then all three.
    Kubeadm,
    /// A control plane of kubeadm has no quorum for ten minutes.
    KubeadmOutage,
    /// The gate of a static pod holds etcd back.
    KubeadmGate,
    /// kubeadm upgrades etcd and renews certificates, and Requorum is removed.
    KubeadmUpgrade,
    /// Nodes of a control plane are reset, lost and replaced.
    KubeadmMachines,
}

/// The drills with kubeadm. They need `.ci/tools-kubeadm`, so [`ALL`] does not have them.
pub const KUBEADM: [HostScenario; 5] = [
    HostScenario::Kubeadm,
    HostScenario::KubeadmOutage,
    HostScenario::KubeadmGate,
    HostScenario::KubeadmUpgrade,
    HostScenario::KubeadmMachines,
];

/// The drills on hosts whose etcd is a unit.
pub const ALL: [HostScenario; 32] = [
    HostScenario::Saved,
    HostScenario::Automated,
    HostScenario::Replaced,
    HostScenario::Stopped,
    HostScenario::StoppedAndRestored,
    HostScenario::RestartMeansRestore,
    HostScenario::QuorumLost,
    HostScenario::AgentsKilled,
    HostScenario::PowerCut,
    HostScenario::AgentsEnd,
    HostScenario::Restarting,
    HostScenario::Followed,
    HostScenario::VolumesFollow,
    HostScenario::NoGate,
    HostScenario::Flags,
    HostScenario::Overridden,
    HostScenario::ConfigFile,
    HostScenario::EnvironmentFile,
    HostScenario::Container,
    HostScenario::Setup,
    HostScenario::LogApart,
    HostScenario::RestoredByHand,
    HostScenario::GateAlone,
    HostScenario::ClockStepped,
    HostScenario::Packaged,
    HostScenario::Tls,
    HostScenario::Successors,
    HostScenario::AutoScaling,
    HostScenario::Without,
    HostScenario::Resized,
    HostScenario::Turnover,
    HostScenario::NewCluster,
];

impl HostScenario {
    /// The name, as on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Saved => "saved",
            Self::Automated => "automated",
            Self::Replaced => "replaced",
            Self::Stopped => "stopped",
            Self::StoppedAndRestored => "stopped-and-restored",
            Self::RestartMeansRestore => "restart-means-restore",
            Self::QuorumLost => "quorum-lost",
            Self::AgentsKilled => "agents-killed",
            Self::PowerCut => "power-cut",
            Self::AgentsEnd => "agents-end",
            Self::Restarting => "restarting",
            Self::Followed => "followed",
            Self::VolumesFollow => "volumes-follow",
            Self::NoGate => "no-gate",
            Self::Flags => "flags",
            Self::Overridden => "overridden",
            Self::ConfigFile => "config-file",
            Self::EnvironmentFile => "environment-file",
            Self::Container => "container",
            Self::Setup => "setup",
            Self::LogApart => "log-apart",
            Self::RestoredByHand => "restored-by-hand",
            Self::GateAlone => "gate-alone",
            Self::ClockStepped => "clock-stepped",
            Self::Packaged => "packaged",
            Self::Tls => "tls",
            Self::Successors => "successors",
            Self::AutoScaling => "auto-scaling",
            Self::Without => "without",
            Self::Resized => "resized",
            Self::Turnover => "turnover",
            Self::NewCluster => "new-cluster",
            Self::Kubeadm => "kubeadm",
            Self::KubeadmOutage => "kubeadm-outage",
            Self::KubeadmGate => "kubeadm-gate",
            Self::KubeadmUpgrade => "kubeadm-upgrade",
            Self::KubeadmMachines => "kubeadm-machines",
        }
    }

    /// A description.
    #[expect(clippy::too_many_lines, reason = "a table")]
    pub const fn shows(self) -> &'static str {
        match self {
            Self::Saved => "`etcdadm save` exports a plain snapshot, with and without an agent",
            Self::Automated => {
                "`automated: true`: snapshots are taken regularly, and a lost member is replaced"
            }
            Self::Replaced => {
                "one node is stopped, replaced with `etcdadm replace` and started; no write is lost"
            }
            Self::Stopped => {
                "an operator stops etcd on every node and starts it one by one; nothing is restored"
            }
            Self::StoppedAndRestored => {
                "an operator stops etcd on every node, requests a restore, and starts etcd one by one"
            }
            Self::RestartMeansRestore => {
                "`restartMeans: restore`: etcd is stopped on every node, and its start leads to a restore"
            }
            Self::QuorumLost => {
                "two hosts lose power and their disks; all writes that the third host has are kept"
            }
            Self::AgentsKilled => {
                "all agents are killed in each phase of a restore; it completes all the same"
            }
            Self::PowerCut => {
                "hosts lose power or are shut down; etcd starts again by itself, and nothing is restored"
            }
            Self::Restarting => {
                "an operator stops etcd right after a crash, then masks it; the agent does not start it"
            }
            Self::RestoredByHand => {
                "an operator restores all members with etcdutl; after a power cut they go on with that data"
            }
            Self::GateAlone => {
                "etcd is restarted while no agent runs and no store answers; it needs neither"
            }
            Self::ClockStepped => {
                "the clocks of two hosts are wrong; no member is fenced, and a lost quorum is restored"
            }
            Self::Packaged => {
                "the .deb is installed on hosts whose etcd runs, restores a lost quorum, and is removed"
            }
            Self::Tls => {
                "etcd uses TLS: certificates expire, a node is replaced, a lost quorum is restored"
            }
            Self::Followed => {
                "EC2 reports a host as terminated; its replacement gets a new member without an operator"
            }
            Self::VolumesFollow => {
                "all hosts are terminated, and their volumes are mounted on new ones; nothing is restored"
            }
            Self::LogApart => {
                "etcd's log is moved to another directory (`ETCD_WAL_DIR`), then a lost quorum is restored"
            }
            Self::ConfigFile => {
                "also named getting-started: that page's commands set up etcd with --config-file; a restore keeps its quota"
            }
            Self::EnvironmentFile => "etcd as Kubespray runs it, with TLS, is set up and restored",
            Self::Container => "etcd in a container of Podman is set up and restored",
            Self::Successors => {
                "one, two and all hosts are replaced at other addresses; an old host returns with its disk"
            }
            Self::AutoScaling => {
                "two instances are terminated and two with new names boot; no command is typed"
            }
            Self::Without => {
                "two hosts are gone: `restore --without`, then `join --replaces` and `remove`"
            }
            Self::Resized => {
                "3, 5, 3, 1 and 3 members, by `join`, `remove` and etcdctl, with a lost quorum at each size"
            }
            Self::Turnover => {
                "twelve replacements under new names and addresses, then a lost quorum"
            }
            Self::NewCluster => {
                "all hosts are gone: `restore --new-cluster` from the old prefix, on new hosts"
            }
            Self::Setup => "`setup` reads the units of packages, installers and guides",
            Self::Flags => {
                "all of etcd's settings are flags in its unit; a lost quorum is restored all the same"
            }
            Self::Overridden => {
                "a script sets etcd's client URLs by a flag; no restore begins before that is corrected"
            }
            Self::NoGate => {
                "an operator's drop-in removes the gate; the agent refuses to run with such a unit"
            }
            Self::Kubeadm => {
                "a control plane of kubeadm loses two disks, then all three; Kubernetes comes back"
            }
            Self::KubeadmOutage => {
                "a control plane has no quorum for ten minutes; the API is back soon after etcd"
            }
            Self::KubeadmGate => {
                "etcd's pod starts neither on an empty directory nor on a fenced node"
            }
            Self::KubeadmUpgrade => {
                "`kubeadm upgrade` with and without the patch, new certificates, and removal of Requorum"
            }
            Self::KubeadmMachines => "`kubeadm reset` and `join`; two machines are gone, then all",
            Self::AgentsEnd => "agents are killed, restarted and hang; etcd keeps running",
        }
    }

    /// Whether it runs only by its name or with `--all`, so that continuous integration stays short.
    pub const fn is_extra(self) -> bool {
        matches!(self, Self::EnvironmentFile | Self::Container | Self::Resized | Self::Turnover)
    }

    /// Plain HTTP hides wrong peer URLs, so all drills in which addresses change use TLS.
    const fn uses_tls(self) -> bool {
        matches!(
            self,
            Self::Tls
                | Self::EnvironmentFile
                | Self::Successors
                | Self::AutoScaling
                | Self::Without
                | Self::Resized
                | Self::Turnover
                | Self::NewCluster
        )
    }

    async fn run(self, test: &mut HostCluster) -> Result<(), Trouble> {
        match self {
            Self::Saved => test.saved().await,
            Self::Automated => test.automated().await,
            Self::Replaced => test.replaced().await,
            Self::Stopped => test.stopped().await,
            Self::StoppedAndRestored => test.stopped_and_restored().await,
            Self::RestartMeansRestore => test.restart_means_restore().await,
            Self::QuorumLost => test.quorum_lost().await,
            Self::AgentsKilled => test.agents_killed().await,
            Self::PowerCut => test.power_cut().await,
            Self::AgentsEnd => test.agents_end().await,
            Self::Restarting => test.restarting().await,
            Self::Followed => test.followed().await,
            Self::VolumesFollow => test.volumes_follow().await,
            Self::NoGate => test.no_gate().await,
            Self::Flags => test.flags().await,
            Self::Overridden => test.overridden().await,
            Self::ConfigFile => test.set_up_and_restored(layouts::PATRONI_FILE).await,
            Self::EnvironmentFile => test.set_up_and_restored(layouts::KUBESPRAY).await,
            Self::Container => test.set_up_and_restored(layouts::PODMAN).await,
            Self::Setup => test.layouts().await,
            Self::LogApart => test.log_apart().await,
            Self::RestoredByHand => test.restored_by_hand().await,
            Self::GateAlone => test.gate_alone().await,
            Self::ClockStepped => test.clock_stepped().await,
            Self::Packaged => test.packaged().await,
            Self::Tls => test.tls().await,
            Self::Successors => test.successors().await,
            Self::AutoScaling => test.auto_scaling().await,
            Self::Without => test.without().await,
            Self::Resized => test.resized().await,
            Self::Turnover => test.turnover().await,
            Self::NewCluster => test.new_cluster().await,
            Self::Kubeadm => test.kubeadm().await,
            Self::KubeadmOutage => test.kubeadm_outage().await,
            Self::KubeadmGate => test.kubeadm_gate().await,
            Self::KubeadmUpgrade => test.kubeadm_upgrade().await,
            Self::KubeadmMachines => test.kubeadm_machines().await,
        }
    }
}

/// Runs a drill on hosts of its own. They have ended when this returns or is dropped.
pub async fn run(scenario: HostScenario, options: &DrillOptions, tell: Tell) -> Report {
    use HostScenario::{ConfigFile, Container, EnvironmentFile, Packaged, Setup};
    let has_kubeadm = KUBEADM.contains(&scenario);
    let is_single =
        matches!(scenario, Setup | HostScenario::KubeadmGate | HostScenario::KubeadmUpgrade);
    let (members, pace) =
        if has_kubeadm { (3, Pace::Production) } else { (options.members, options.pace) };
    let options =
        &DrillOptions { members: if is_single { 1 } else { members }, pace, ..options.clone() };
    let report = Report::empty(format!("hosts:{}", scenario.name()), scenario.shows(), options);
    let started = async {
        let base = base(&options.etcd_dir)?;
        let installed = if scenario == Packaged {
            Installed::BeforePackage(package::built(&options.binary)?)
        } else if matches!(scenario, ConfigFile | EnvironmentFile | Container) {
            Installed::Package(package::built(&options.binary)?)
        } else if has_kubeadm {
            Installed::Kubeadm(package::built(&options.binary)?)
        } else if scenario == Setup {
            Installed::Program
        } else {
            Installed::All
        };
        let authority = (scenario.uses_tls() || has_kubeadm).then(Authority::new).transpose()?;
        Hosts::start(options, &base, &installed, authority).await
    };
    // three API servers leave little of two cores
    let pause = Duration::from_millis(500);
    let writer =
        |urls: &_| if has_kubeadm { Writer::paced(urls, pause) } else { Writer::start(urls) };
    run_on(started.await, report, options, tell, writer, async |test| scenario.run(test).await)
        .await
}

/// Puts started hosts under load, runs the steps of a drill, and completes its report.
pub(super) async fn run_on(
    started: Result<(Hosts, u64), Trouble>,
    report: Report,
    options: &DrillOptions,
    tell: Tell,
    writer: impl FnOnce(&[ClientUrl]) -> Writer,
    steps: impl AsyncFnOnce(&mut HostCluster) -> Result<(), Trouble>,
) -> Report {
    let (mut hosts, inc) = match started {
        Ok(started) => started,
        Err(trouble) => return report.not_started(&trouble),
    };
    hosts.recorder = Some(Recorder::start(hosts.agents()));
    let writer = writer(&hosts.urls());
    let (checks, hashes) = (Checks::default(), Vec::new());
    let mut test = HostCluster { hosts, writer, checks, inc, tell, lost: Vec::new(), hashes };
    let ended = steps(&mut test).await;
    let HostCluster { hosts, writer, checks, lost, hashes, .. } = test;
    let kept = options.keep.then(|| hosts.dir().display().to_string());
    let recording = hosts.recorder.as_ref().map(Recorder::finish).unwrap_or_default();
    let mut report = Report { checks, lost, hashes, kept, recording, ..report };
    report.finish(&ended, &writer, hosts.stores());
    report
}

/// The drills that a name on the command line stands for.
///
/// # Errors
/// If there is no such name. The error lists all names.
pub fn named(name: &str) -> Result<Vec<HostScenario>, Trouble> {
    let name = if name == "getting-started" { HostScenario::ConfigFile.name() } else { name };
    let found: Vec<HostScenario> =
        ALL.into_iter().chain(KUBEADM).filter(|scenario| scenario.name() == name).collect();
    if found.is_empty() {
        let known: Vec<&str> = ALL.iter().chain(&KUBEADM).map(|scenario| scenario.name()).collect();
        return Err(Trouble(format!(
            "there is no drill {name} on hosts; the drills are: {}",
            known.join(", ")
        )));
    }
    Ok(found)
}
