//! One host of a rig, set up like a node of kube-aws: units, environment files, a data volume.
//!
//! In: a number and the drill's settings. Out: a [`Node`]. requorum's own files on it are those that
//! `deploy/systemd` ships; all others are here.

use super::{
    certificates::{self, Authority, Validity},
    kubeadm_host, layouts,
};
use crate::{client_url::ClientUrl, cluster::name, host::empty, rig::HostMachine};
use sim_stores::trouble::Trouble;
use std::{collections::BTreeMap, path::PathBuf, process::Output};

/// The unit of etcd.
pub(super) const ETCD: &str = "etcd-member.service";
/// The unit of the agent.
pub(super) const AGENT: &str = "requorum.service";
/// The settings that only an operator writes.
pub(super) const OWN: &str = "/etc/requorum/environment";
/// The data dir of etcd, which is a mount point.
const DATA: &str = "/var/lib/etcd";

/// The files of `deploy/systemd`, and their places.
const SHIPPED: [(&str, &str); 7] = [
    (
        "/etc/systemd/system/requorum.service",
        include_str!("../../../../deploy/systemd/requorum.service"),
    ),
    (
        "/etc/systemd/system/etcd-member.service.d/40-requorum.conf",
        include_str!("../../../../deploy/systemd/etcd-member.service.d/40-requorum.conf"),
    ),
    (
        "/etc/systemd/system/etcdadm-reconfigure.service",
        include_str!("../../../../deploy/systemd/etcdadm-reconfigure.service"),
    ),
    (
        "/etc/systemd/system/etcdadm-update-status.service",
        include_str!("../../../../deploy/systemd/etcdadm-update-status.service"),
    ),
    (
        "/etc/systemd/system/etcdadm-save.service",
        include_str!("../../../../deploy/systemd/etcdadm-save.service"),
    ),
    (
        "/usr/lib/tmpfiles.d/requorum.conf",
        include_str!("../../../../deploy/systemd/requorum.tmpfiles.conf"),
    ),
    (
        "/usr/lib/sysusers.d/requorum.conf",
        include_str!("../../../../deploy/systemd/requorum.sysusers.conf"),
    ),
];

/// etcd's unit as a distribution ships it, and kube-aws's drop-in for it. The units in BindsTo= are
/// requorum's.
const OPERATORS: [(&str, &str); 3] = [
    (
        "/usr/lib/systemd/system/etcd-member.service",
        "[Unit]\nDescription=etcd\nAfter=network-online.target\n\
         [Service]\nType=notify\nUser=etcd\nExecStart=/opt/etcd/bin/etcd\nRestart=always\nRestartSec=1\n\
         [Install]\nWantedBy=multi-user.target\n",
    ),
    (
        "/etc/systemd/system/etcd-member.service.d/20-aws-cluster.conf",
        "[Unit]\nWants=cfn-etcd-environment.service\nAfter=cfn-etcd-environment.service\n\
         BindsTo=etcdadm-reconfigure.service etcdadm-update-status.service\n\
         After=etcdadm-reconfigure.service\nBefore=etcdadm-update-status.service\n\
         [Service]\nEnvironmentFile=-/etc/etcd-environment\n\
         EnvironmentFile=-/var/run/coreos/etcdadm/etcd-member.env\n",
    ),
    (
        // its file is on tmpfs, so it is written at each boot
        "/etc/systemd/system/cfn-etcd-environment.service",
        "[Unit]\nDescription=Fetch the node's environment\nBefore=etcd-member.service requorum.service\n\
         [Service]\nType=oneshot\nRemainAfterExit=yes\n\
         ExecStart=/bin/sh -c 'mkdir -p /run/coreos && cp /etc/cfn/etcdadm-environment /run/coreos/'\n\
         [Install]\nWantedBy=multi-user.target\n",
    ),
];

/// What kube-aws leaves on a host without requorum: etcd's user, units with BindsTo= in both directions,
/// and a unit type that waits for a quorum. The script does nothing here.
const BEFORE_US: [(&str, &str); 6] = [
    ("/usr/lib/sysusers.d/etcd.conf", "u etcd - \"etcd\" /var/lib/etcd\n"),
    (SCRIPT, "#!/bin/sh\n"),
    (
        "/etc/systemd/system/etcdadm-reconfigure.service",
        "[Unit]\nBindsTo=etcd-member.service\nBefore=etcd-member.service\n\
         [Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/opt/bin/etcdadm reconfigure\n",
    ),
    (
        "/etc/systemd/system/etcdadm-update-status.service",
        "[Unit]\nBindsTo=etcd-member.service\nAfter=etcd-member.service\n\
         [Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/opt/bin/etcdadm member_status_set_started\n",
    ),
    (
        "/etc/systemd/system/etcdadm-save.service",
        "[Service]\nType=oneshot\nExecStart=/opt/bin/etcdadm save\n",
    ),
    ("/etc/systemd/system/etcd-member.service.d/30-unit-type.conf", "[Service]\nType=notify\n"),
];
/// The program of kube-aws. requorum installs one with the same name.
const SCRIPT: &str = "/opt/bin/etcdadm";
/// The path of the package on such a host.
const PACKAGE: &str = "/opt/requorum.deb";

/// A `cluster.yaml` with the two settings that switch automation on.
pub(super) const CLUSTER_YAML: &str = "clusterName: drill\netcd:\n  count: 3\n  snapshot:\n    automated: true\n  \
    disasterRecovery:\n    automated: true\n";

/// What the hosts have when a drill begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Installed {
    /// etcd as kube-aws runs it, and all files of requorum.
    All,
    /// etcd as kube-aws runs it. This package is installed later.
    BeforePackage(PathBuf),
    /// The programs, requorum's units and credentials for AWS. etcd gets one of the [`layouts`] later.
    Program,
    /// etcd's programs and credentials for AWS. etcd gets one of the [`layouts`] later, and then this package is
    /// installed.
    Package(PathBuf),
    /// What kubeadm needs, and credentials for AWS. This package is installed later.
    Kubeadm(PathBuf),
}

impl Installed {
    const fn etcd_programs(&self) -> &'static [&'static str] {
        if matches!(self, Self::Kubeadm(_)) { &[] } else { &["etcd", "etcdctl", "etcdutl"] }
    }

    /// Whether the drill itself writes etcd's unit.
    pub(super) const fn lacks_etcd(&self) -> bool {
        matches!(self, Self::Program | Self::Package(_) | Self::Kubeadm(_))
    }
}

/// One host.
#[derive(Debug)]
pub(super) struct Node {
    /// `ETCD_NAME`.
    pub(super) name: String,
    /// Where clients reach its etcd.
    pub(super) client_url: ClientUrl,
    /// Its EC2 instance id.
    pub(super) instance: String,
    /// The machine of the rig.
    pub(super) machine: HostMachine,
    /// The directory of its data volume while the host is off.
    volume: PathBuf,
    /// The name of the timers.
    timers: String,
}

impl Node {
    /// A host that is off, with all files in place. `index` gives its address, `founders` its `ETCD_INITIAL_CLUSTER`.
    ///
    /// # Errors
    /// If its directories can't be created.
    pub(super) fn new(
        index: usize,
        (name, founders): (&str, &[(String, usize)]),
        settings: &HostSettings,
    ) -> Result<Self, Trouble> {
        let (host, name, number) = (crate::cluster::name(index), name.to_owned(), number(index));
        let mut machine =
            HostMachine::new(&host, number, &settings.dir.join(&host), &settings.base)?;
        let ours = if let Installed::BeforePackage(package) = &settings.installed {
            machine.bind(package, PACKAGE)?;
            &BEFORE_US[..]
        } else if let Installed::Package(package) | Installed::Kubeadm(package) =
            &settings.installed
        {
            machine.bind(package, PACKAGE)?;
            &BEFORE_US[..1] // only etcd's user
        } else {
            for file in ["/opt/bin/requorum", "/opt/bin/etcdadm"] {
                machine.bind(&settings.binary, file)?;
            }
            &SHIPPED[..]
        };
        for tool in settings.installed.etcd_programs() {
            machine.bind(&settings.etcd_dir.join(tool), &format!("/opt/etcd/bin/{tool}"))?;
        }
        let volume = machine.volume(DATA)?;
        for (file, text) in ours {
            machine.put(file, text, if *file == SCRIPT { 0o755 } else { 0o644 })?;
        }
        let (scheme, more) =
            settings.authority.as_ref().map_or(("http", ""), |_| ("https", certificates::OF_ETCD));
        let tls = settings.authority.as_ref().map(Authority::client).transpose()?;
        let client_url = ClientUrl { url: format!("{scheme}://{}:2379", machine.ip), tls };
        let instance = format!("i-{number:08x}");
        let timers = settings.timers.to_owned();
        let mut node = Self { name, client_url, instance, machine, volume, timers };
        if settings.installed.lacks_etcd() {
            return node.put_programs(settings).map(|()| node);
        }
        for (file, text) in OPERATORS {
            node.machine.put(file, text, 0o644)?;
        }
        let environment = etcd_environment(&node, founders, scheme) + more;
        node.machine.put("/etc/etcd-environment", environment, 0o644)?;
        node.machine.put("/etc/cfn/etcdadm-environment", lines(&settings.stores), 0o600)?;
        if settings.installed == Installed::All {
            node.write_settings()?;
        }
        Ok(node)
    }

    /// Puts the programs where packages and installers have them, and writes the settings that only a drill needs.
    fn put_programs(&mut self, settings: &HostSettings) -> Result<(), Trouble> {
        if settings.installed == Installed::Program {
            self.machine.bind(&settings.binary, "/usr/bin/requorum")?;
        }
        for tool in settings.installed.etcd_programs() {
            for dir in ["/usr/bin", "/usr/local/bin"] {
                self.machine.bind(&settings.etcd_dir.join(tool), &format!("{dir}/{tool}"))?;
            }
        }
        let mut own = settings.stores.clone();
        own.retain(|name, _| name.starts_with("AWS_") && name != "AWS_REGION");
        if matches!(settings.installed, Installed::Kubeadm(_)) {
            let tools = settings.etcd_dir.join("../../kubeadm");
            kubeadm_host::equip(&mut self.machine, &tools, &settings.dir)?;
        } else {
            own.insert("REQUORUM_TIMERS".into(), self.timers.clone());
            own.insert("REQUORUM_INSTANCE".into(), self.instance.clone());
        }
        self.machine.put(OWN, lines(&own), 0o600)
    }

    /// Writes the files of one of the [`layouts`], and enables its unit.
    ///
    /// # Errors
    /// If the disk can't be written, or systemd refuses the unit.
    pub(super) async fn lay_out(&self, layout: &str, members: usize) -> Result<(), Trouble> {
        let (scheme, files) = if self.client_url.tls.is_some() {
            let of_clients =
                certificates::OF_CLIENTS.map(|(name, file)| format!("{name}={file}\n"));
            ("https", of_clients.concat() + certificates::OF_ETCD)
        } else {
            ("http", String::new())
        };
        let layout = layout
            .replace("{name}", &self.name)
            .replace("{url}", &format!("{scheme}://{}", self.machine.ip))
            .replace("{cluster}", &initial_cluster(&founders(members), scheme))
            .replace("{certificates}", &files);
        for (file, text) in layouts::files(&layout) {
            self.machine.put(file, text, if text.starts_with("#!") { 0o755 } else { 0o644 })?;
        }
        let unit = layouts::files(&layout).find_map(|(file, _)| file.rsplit('/').next());
        self.must(&["systemctl", "enable", unit.unwrap_or_default()]).await.map(drop)
    }

    /// Writes the settings that only an operator writes.
    ///
    /// # Errors
    /// If the disk can't be written.
    pub(super) fn write_settings(&self) -> Result<(), Trouble> {
        self.machine.put(OWN, own_environment(&self.timers, &self.instance), 0o600)?;
        self.machine.put("/etc/requorum/cluster.yaml", CLUSTER_YAML, 0o644)
    }

    /// Installs the package, also if it is installed already.
    ///
    /// # Errors
    /// If dpkg fails.
    pub(super) async fn install(&self) -> Result<String, Trouble> {
        self.must(&["dpkg", "-i", PACKAGE]).await
    }

    /// Installs the package, and appends the settings that only a drill needs to its settings file.
    ///
    /// # Errors
    /// If dpkg fails.
    pub(super) async fn install_beside_settings(&self) -> Result<String, Trouble> {
        let line = format!("mv {OWN} /root/own; dpkg -i {PACKAGE}; cat /root/own >> {OWN}");
        self.must(&["sh", "-ec", &line]).await
    }

    /// Boots the host for the first time, creates users, sets the owner of the data volume, and enables
    /// units.
    ///
    /// # Errors
    /// If a step fails.
    pub(super) async fn set_up(&mut self, installed: &Installed) -> Result<(), Trouble> {
        self.machine.boot()?;
        self.must(&["systemd-sysusers"]).await?;
        if !matches!(installed, Installed::Kubeadm(_)) {
            self.must(&["chown", "etcd:etcd", DATA]).await?;
        }
        self.must(&["chmod", "700", DATA]).await?;
        if installed.lacks_etcd() {
            return Ok(());
        }
        self.must(&["systemctl", "enable", "--now", "cfn-etcd-environment.service"]).await?;
        self.must(&["systemctl", "enable", ETCD]).await.map(drop)
    }

    /// Replaces the host's certificates. The files belong to etcd.
    ///
    /// # Errors
    /// If no certificate can be made, or the disk can't be written.
    pub(super) async fn certify(
        &self,
        authority: &Authority,
        validity: Validity,
    ) -> Result<(), Trouble> {
        let dir = certificates::DIR;
        for (file, text) in authority.files(&self.machine.ip, validity)? {
            self.machine.put(&format!("{dir}/new/{file}"), text, 0o600)?;
        }
        // the owner is set before the files are moved, so that etcd can read them at any time
        let line = format!("chown etcd:etcd {dir}/new/* && mv {dir}/new/* {dir}/");
        self.must(&["sh", "-c", &line]).await.map(drop)
    }

    /// Runs a command in the host.
    ///
    /// # Errors
    /// If it can't be run. Its exit code is in the output.
    pub(super) async fn run(&self, words: &[&str]) -> Result<Output, Trouble> {
        let mut command = tokio::process::Command::from(self.machine.command(words)?);
        let output = command.kill_on_drop(true).output().await;
        output.map_err(|e| Trouble::of(format!("{} on {}", words.join(" "), self.name), e))
    }

    /// Runs a command in the host that has to succeed. Returns its stdout.
    ///
    /// # Errors
    /// If it fails. The error has its output.
    pub(super) async fn must(&self, words: &[&str]) -> Result<String, Trouble> {
        let output = self.run(words).await?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() {
            return Ok(printed);
        }
        let why = String::from_utf8_lossy(&output.stderr);
        let what = format!("{} on {} ended with {}", words.join(" "), self.name, output.status);
        Err(Trouble::of(what, format!("{printed}{why}")))
    }

    /// Runs a line in a shell that has read kube-aws's environment file, as its documentation shows.
    ///
    /// # Errors
    /// If it fails.
    pub(super) async fn shell(&self, line: &str) -> Result<String, Trouble> {
        let line = format!("set -a; . /var/run/coreos/etcdadm-environment; set +a; {line}");
        self.must(&["sh", "-c", &line]).await
    }

    /// The main process of this unit; 0: none.
    ///
    /// # Errors
    /// If systemd does not answer.
    pub(super) async fn pid(&self, unit: &str) -> Result<String, Trouble> {
        let pid = self.must(&["systemctl", "show", "-P", "MainPID", unit]).await?;
        Ok(pid.trim().to_owned())
    }

    /// The state of a unit, such as `active`, `inactive` or `failed`.
    ///
    /// # Errors
    /// If systemd does not answer.
    pub(super) async fn state_of(&self, unit: &str) -> Result<String, Trouble> {
        let output = self.run(&["systemctl", "is-active", unit]).await?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    /// The path of the agent's socket.
    ///
    /// # Errors
    /// If the host is off.
    pub(super) fn socket(&self) -> Result<PathBuf, Trouble> {
        self.machine.path("/var/lib/requorum/agent.sock")
    }

    /// Replaces a host that is off by another machine with the same address: new instance id, no stored
    /// state.
    ///
    /// # Errors
    /// If its disk can't be written.
    pub(super) fn replace_machine(&mut self) -> Result<(), Trouble> {
        let memory = self.machine.disk("/var/lib/requorum");
        std::fs::remove_dir_all(&memory).map_err(|e| Trouble::of(memory.display(), e))?;
        let digits = self.instance.trim_start_matches("i-");
        let before = u32::from_str_radix(digits, 16).unwrap_or_default();
        self.instance = format!("i-{:08x}", before + 0x100);
        self.write_settings()
    }

    /// Deletes the content of the data volume. The host must be off.
    ///
    /// # Errors
    /// If it runs, or the disk can't be written.
    pub(super) fn empty_volume(&self) -> Result<(), Trouble> {
        if self.machine.is_on() {
            return Err(Trouble(format!("{} must be off", self.name)));
        }
        empty(&self.volume)
    }

    /// The end of the journal of agent and etcd.
    pub(super) async fn journal(&self) -> String {
        let words = [
            "journalctl",
            "-n",
            "40",
            "--no-pager",
            "-o",
            "cat",
            "-u",
            AGENT,
            "-u",
            ETCD,
            "-u",
            "etcd",
        ];
        match self.run(&words).await {
            Ok(output) => String::from_utf8_lossy(&output.stdout).into_owned(),
            Err(trouble) => trouble.to_string(),
        }
    }
}

/// The settings that all nodes of a drill share.
#[derive(Debug)]
pub(super) struct HostSettings {
    /// The directory of their disks.
    pub(super) dir: PathBuf,
    /// The base disk.
    pub(super) base: PathBuf,
    /// The agent's binary.
    pub(super) binary: PathBuf,
    /// What they have from the start.
    pub(super) installed: Installed,
    /// The directory of etcd and its tools.
    pub(super) etcd_dir: PathBuf,
    /// Signs certificates for members and clients; `None`: no TLS.
    pub(super) authority: Option<Authority>,
    /// The environment variables for the stores.
    pub(super) stores: BTreeMap<String, String>,
    /// The name of the timers.
    pub(super) timers: &'static str,
}

fn number(index: usize) -> u8 {
    u8::try_from(index + 1).unwrap_or(u8::MAX)
}

/// The environment of etcd. kube-aws keeps name, URLs and data dir in this file.
fn etcd_environment(node: &Node, founders: &[(String, usize)], scheme: &str) -> String {
    let ip = &node.machine.ip;
    format!(
        "ETCD_NAME={}\nETCD_DATA_DIR={DATA}\nETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_CLUSTER_STATE=new\n\
         ETCD_LISTEN_PEER_URLS={scheme}://0.0.0.0:2380\nETCD_INITIAL_ADVERTISE_PEER_URLS={scheme}://{ip}:2380\n\
         ETCD_LISTEN_CLIENT_URLS={scheme}://0.0.0.0:2379\nETCD_ADVERTISE_CLIENT_URLS={scheme}://{ip}:2379\n",
        node.name,
        initial_cluster(founders, scheme)
    )
}

/// The names and indexes of the first hosts.
pub(super) fn founders(members: usize) -> Vec<(String, usize)> {
    (0..members).map(|index| (name(index), index)).collect()
}

fn initial_cluster(founders: &[(String, usize)], scheme: &str) -> String {
    let seat = |(name, index): &(String, usize)| {
        format!("{name}={scheme}://10.77.0.{}:2380", 10 + number(*index))
    };
    founders.iter().map(seat).collect::<Vec<_>>().join(",")
}

fn own_environment(timers: &str, instance: &str) -> String {
    format!(
        "REQUORUM_ETCD_DIR=/opt/etcd/bin\nREQUORUM_TIMERS={timers}\nREQUORUM_INSTANCE={instance}\n"
    )
}

fn lines(pairs: &BTreeMap<String, String>) -> String {
    pairs.iter().map(|(name, value)| format!("{name}='{value}'\n")).collect()
}
