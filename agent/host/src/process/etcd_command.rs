//! Builds etcd's command line and environment from the node's settings and the start that the coordinator
//! decided on. What the coordinator decides (addresses, cluster, token) are flags, which etcd prefers to
//! variables. All other settings, such as certificates, are passed on as variables.
//!
//! An etcd with a configuration file ignores both, so it gets a copy of that file with the decided settings.

use super::{etcd_settings, exec_config::ExecConfig};
use crate::{
    disk::{durable, log_dir::LogDir, swap::SwapPaths},
    etcd::config::flags,
    etcd_file,
    wal::log,
};
use agent_ports::limits;
use protocol::turn::{Join, StartEtcd};
use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

/// Variables that etcd must not find in its environment. They would make it a member of another cluster, and
/// etcd refuses to start if a variable and a flag set the same.
const NEVER_INHERITED: [&str; 8] = [
    "ETCD_INITIAL_CLUSTER",
    "ETCD_INITIAL_CLUSTER_TOKEN",
    "ETCD_INITIAL_CLUSTER_STATE",
    "ETCD_FORCE_NEW_CLUSTER",
    "ETCD_DISCOVERY",
    "ETCD_DISCOVERY_SRV",
    "ETCD_CONFIG_FILE",
    "ETCD_WAL_DIR",
];

/// Variables that etcd must not find if a member starts with its data: one would end the cluster that it
/// belongs to, the other would give it another log. All others are as in a start by an operator.
const NEVER_WITH_DATA: [&str; 2] = ["ETCD_FORCE_NEW_CLUSTER", "ETCD_WAL_DIR"];

/// Longest path of a unix socket: sockaddr_un has 108 bytes, and the last one is zero (unix(7)).
const SOCKET_PATH_MAX: usize = 107;

/// The name of the changed copy of etcd's configuration file.
pub(crate) const COPIED_FILE: &str = "etcd.yaml";

/// The flag that sets the URLs for clients.
const CLIENT_URLS: &str = "listen-client-urls";
/// The flag that sets the URL at which a new member expects to be listed.
const PEER_URLS: &str = "initial-advertise-peer-urls";
/// The flag that sets the directory of the log, if that is not in the data dir.
const WAL_DIR: &str = "wal-dir";
/// The flag that opens another port for clients, which quarantine must not have.
const CLIENT_HTTP_URLS: &str = "listen-client-http-urls";
/// The flag that opens a port for metrics. A configuration file does not show which of etcd's ports that is, so
/// quarantine does without it.
const METRICS_URLS: &str = "listen-metrics-urls";

impl ExecConfig {
    /// The directory of the member's log, according to these settings.
    pub fn log_dir(&self) -> LogDir {
        let dir = self.setting(WAL_DIR);
        LogDir::new(&self.data_dir, dir.filter(|dir| !dir.is_empty()).as_deref().map(Path::new))
    }

    /// The quota that these settings name.
    pub(crate) fn quota(&self) -> Option<u64> {
        etcd_settings::quota(Some(&self.setting(etcd_settings::QUOTA)?))
    }

    /// The value of an additional flag, or else of its variable.
    fn setting(&self, name: &str) -> Option<String> {
        let flags = flags::flags(&self.extra_args);
        let flag = flags.iter().rev().find(|flag| flag.name == name).and_then(|flag| flag.value);
        flag.map(ToOwned::to_owned).or_else(|| self.variable(name))
    }

    /// The value that the node's variables set for a flag.
    pub(crate) fn variable(&self, flag: &str) -> Option<String> {
        let name = etcd_settings::variable(flag);
        let configured = self.environment.iter().find(|(configured, _)| *configured == name);
        configured.map(|(_, value)| value.clone())
    }

    /// Whether this start is quarantined, ends a quarantine, or first runs prepared data. The agents compare such members.
    pub(crate) fn is_in_restore(&self, start: &StartEtcd) -> bool {
        let is_prepared = || {
            let belongs = SwapPaths::new(&self.data_dir, self.log_dir()).belongs().ok().flatten();
            let dir = self.log_dir().find().ok().flatten();
            belongs.is_some_and(|belongs| belongs.plan.is_some())
                && dir.is_some_and(|dir| matches!(log::last_index_in(&dir), Ok(None)))
        };
        // an etcd in quarantine is killed, so its socket is left until `free_socket`
        start.quarantined || self.socket.exists() || is_prepared()
    }

    /// Makes the directory for etcd's socket, and removes an old socket. No process may run that could still
    /// use it.
    ///
    /// # Errors
    /// The path is too long for a socket, or the old one can't be removed.
    pub(crate) fn free_socket(&self) -> io::Result<()> {
        let socket = absolute(&self.socket);
        let length = socket.as_os_str().len();
        if length > SOCKET_PATH_MAX {
            return Err(io::Error::other(format!(
                "{} is {length} bytes long, but a socket path is limited to {SOCKET_PATH_MAX}; choose a shorter directory",
                socket.display()
            )));
        }
        let named =
            |why: io::Error| io::Error::new(why.kind(), format!("{}: {why}", socket.display()));
        if let Some(dir) = socket.parent() {
            durable::make_dirs(dir).map_err(named)?;
        }
        match fs::remove_file(&socket) {
            Err(why) if why.kind() != io::ErrorKind::NotFound => Err(named(why)),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// The configuration file that etcd needs for this start. `None`: the one that it has will do, or it has none.
    /// `start` is `None` for a start by an operator.
    ///
    /// # Errors
    /// The file can't be read, or is damaged.
    pub(crate) fn file_for(&self, start: Option<&StartEtcd>) -> io::Result<Option<String>> {
        let Some(file) = &self.etcd_file else { return Ok(None) };
        if start.is_none() && self.log_dir().unlike_settings().is_none() {
            return Ok(None);
        }
        let failed = |why: io::Error| io::Error::other(format!("{}: {why}", file.display()));
        let text = limits::read_text(file).map_err(failed)?;
        self.changed_file(&text, start).map(Some).map_err(failed)
    }

    /// A configuration file with the settings of this start.
    ///
    /// # Errors
    /// It is damaged.
    pub(crate) fn changed_file(&self, text: &str, start: Option<&StartEtcd>) -> io::Result<String> {
        let log = self.log_dir();
        let mut assigned = vec![("data-dir", absolute(&self.data_dir).display().to_string())];
        assigned.extend(log.elsewhere().map(|dir| (WAL_DIR, dir.display().to_string())));
        let quarantined = start.is_some_and(|start| start.quarantined);
        if quarantined {
            assigned.push((CLIENT_URLS, self.quarantine_url()));
        }
        if let Some(join) = start.and_then(|start| start.join.as_ref()) {
            assigned.push(("name", self.name.clone()));
            assigned.push((PEER_URLS, self.peer_url_in(Some(join)).to_owned()));
            assigned.extend(join_settings(join));
        }
        let dropped = |name: &str| match name {
            WAL_DIR => true,
            CLIENT_HTTP_URLS | METRICS_URLS => quarantined,
            "force-new-cluster" => start.is_some(),
            name => start.is_some() && name.starts_with("discovery"),
        };
        etcd_file::changed(text, &assigned, dropped).map_err(io::Error::other)
    }

    /// Where an agent that starts etcd itself writes the copy of etcd's configuration file.
    pub(crate) fn copied_file(&self) -> PathBuf {
        absolute(&self.state_dir).join(COPIED_FILE)
    }

    /// The command that starts etcd. If it has a configuration file, the copy must be written.
    pub(crate) fn command(&self, start: &StartEtcd) -> Command {
        let mut command = Command::new(self.etcd_dir.join("etcd"));
        if self.etcd_file.is_some() {
            let inherited = std::env::vars_os().map(|(name, _)| name);
            for name in inherited.filter(|name| name.to_string_lossy().starts_with("ETCD_")) {
                command.env_remove(name); // etcd would only warn that it ignores them
            }
            command.arg(format!("--config-file={}", self.copied_file().display()));
            return command;
        }
        let arguments = self.arguments(start);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        for argument in &arguments {
            let flag = argument.trim_start_matches('-'); // etcd takes one dash or two
            command.env_remove(etcd_settings::variable(flag.split('=').next().unwrap_or(flag)));
        }
        for name in NEVER_INHERITED {
            command.env_remove(name);
        }
        if start.quarantined {
            command.env_remove(etcd_settings::variable(CLIENT_HTTP_URLS));
        }
        command.args(arguments);
        command
    }

    /// The URL at which a member in quarantine listens.
    fn quarantine_url(&self) -> String {
        let scheme = if self.secure { "unixs" } else { "unix" };
        format!("{scheme}://{}", absolute(&self.socket).display())
    }

    /// The flags in `REQUORUM_ETCD_ARGS` with which no restored or new member can be started, and what to do
    /// about them.
    pub(crate) fn conflict(&self) -> Option<String> {
        let mut found = flags::overriding(&self.extra_args, self);
        found.retain(|flag| flag.name != CLIENT_HTTP_URLS); // omitted in quarantine
        let flags = (!found.is_empty()).then(|| {
            format!(
                "REQUORUM_ETCD_ARGS has {}, which the agent must set itself in a restore: remove it there, set \
                 it as an ETCD_ variable if it is needed, and restart the agent",
                flags::listed(&found)
            )
        });
        flags.or_else(|| self.log_dir().conflict())
    }

    /// The variables that etcd's unit must have for this start. An empty one counts as not set ([SRC] etcd
    /// pkg/flags/flag.go setFlagFromEnv). If flags in the unit would override them, etcd gets a configuration
    /// file instead. `None`: a start by an operator.
    pub(crate) fn variables(&self, start: Option<&StartEtcd>) -> Vec<(String, String)> {
        if self.etcd_file.is_some() {
            return Vec::new(); // etcd would ignore them
        }
        let mut assigned = start.map(|start| self.decided_variables(start)).unwrap_or_default();
        let (log, name) = (self.log_dir(), etcd_settings::variable(WAL_DIR));
        let corrected = log.unlike_settings();
        if corrected.is_some() || log.elsewhere().is_some() {
            // then the unit's own variable is right, or the corrected one
            assigned.retain(|(assigned, _)| *assigned != name);
            assigned.extend(corrected.map(|dir| (name, dir.display().to_string())));
        }
        assigned
    }

    fn decided_variables(&self, start: &StartEtcd) -> Vec<(String, String)> {
        if !is_decided(start) {
            return NEVER_WITH_DATA.map(|name| (name.to_owned(), String::new())).into();
        }
        // ETCD_INITIAL_CLUSTER may stay: etcd does not use it if there is data, and the next gate needs it
        let emptied = NEVER_INHERITED.iter().filter(|name| **name != "ETCD_INITIAL_CLUSTER");
        let mut assigned: Vec<(String, String)> =
            emptied.map(|name| ((*name).to_owned(), String::new())).collect();
        if start.quarantined {
            assigned.push((etcd_settings::variable(CLIENT_URLS), self.quarantine_url()));
            assigned.push((etcd_settings::variable(CLIENT_HTTP_URLS), String::new()));
        }
        let Some(join) = &start.join else { return assigned };
        let joining =
            join_settings(join).map(|(flag, value)| (etcd_settings::variable(flag), value));
        assigned.retain(|(name, _)| !joining.iter().any(|(configured, _)| name == configured));
        assigned.extend(joining);
        let url = self.peer_url_in(Some(join));
        if url != self.peer_url {
            assigned.push((etcd_settings::variable(PEER_URLS), url.to_owned()));
        }
        assigned
    }

    /// The member's peer URL in the cluster that it joins. The settings may still have an older one.
    fn peer_url_in<'a>(&'a self, join: Option<&'a Join>) -> &'a str {
        let mut members = join.into_iter().flat_map(|join| join.initial_cluster.split(','));
        let own = members.find_map(|member| member.strip_prefix(&self.name)?.strip_prefix('='));
        own.unwrap_or(&self.peer_url)
    }

    fn arguments(&self, start: &StartEtcd) -> Vec<String> {
        let clients =
            if start.quarantined { self.quarantine_url() } else { self.client_urls.join(",") };
        let mut arguments = vec![
            format!("--name={}", self.name),
            format!("--data-dir={}", absolute(&self.data_dir).display()),
            format!("--{PEER_URLS}={}", self.peer_url_in(start.join.as_ref())),
            format!("--listen-peer-urls={}", self.listen_peer_urls.join(",")),
            format!("--listen-client-urls={clients}"),
            format!("--advertise-client-urls={}", self.advertise_client_urls.join(",")),
        ];
        if let Some(join) = &start.join {
            let joining = join_settings(join).map(|(flag, value)| format!("--{flag}={value}"));
            arguments.extend(joining);
        }
        let mut extra = self.extra_args.clone();
        for flag in flags::flags(&self.extra_args).into_iter().rev() {
            // the data dir must be the one that was checked, and the member must stay in its cluster
            let is_for_clients = start.quarantined && flag.name == CLIENT_HTTP_URLS;
            if is_for_clients || matches!(flag.name, "data-dir" | "force-new-cluster" | WAL_DIR) {
                extra.drain(flag.words.0..flag.words.1);
            }
        }
        arguments.extend(extra);
        let log = self.log_dir().elsewhere();
        arguments.extend(log.map(|dir| format!("--{WAL_DIR}={}", dir.display())));
        arguments
    }
}

/// The flags by which a member joins a cluster, and their values.
fn join_settings(join: &Join) -> [(&'static str, String); 3] {
    let state = if join.existing { "existing" } else { "new" };
    [
        ("initial-cluster", join.initial_cluster.clone()),
        ("initial-cluster-token", join.token.clone()),
        ("initial-cluster-state", state.to_owned()),
    ]
}

/// Whether the agent decides who can reach the member, or which cluster it joins: then its settings must
/// apply. Any other start is like one by an operator.
pub(crate) const fn is_decided(start: &StartEtcd) -> bool {
    start.quarantined || start.join.is_some()
}

pub(crate) fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

#[cfg(test)]
impl ExecConfig {
    /// A node of tests.
    pub(crate) fn example() -> Self {
        let url = |port: u16| format!("http://10.0.0.1:{port}");
        Self {
            etcd_dir: "/usr/bin".into(),
            data_dir: "/data".into(),
            state_dir: "/state".into(),
            socket: "/state/etcd.sock".into(),
            name: "a".into(),
            peer_url: url(2380),
            listen_peer_urls: vec![url(2380)],
            client_urls: vec![url(2379)],
            advertise_client_urls: vec![url(2379)],
            secure: false,
            environment: Vec::new(),
            etcd_file: None,
            extra_args: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{cluster::MemberId, turn::ExpectedMember};
    use std::ffi::OsStr;

    fn config(extra_args: &[&str]) -> ExecConfig {
        let set = |name: &str| (name.to_owned(), "http://10.0.0.1:1".to_owned());
        ExecConfig {
            environment: vec![set("ETCD_LISTEN_CLIENT_HTTP_URLS"), set("ETCD_SNAPSHOT_COUNT")],
            extra_args: extra_args.iter().map(|argument| (*argument).to_owned()).collect(),
            ..ExecConfig::example()
        }
    }

    fn command(extra_args: &[&str], quarantined: bool) -> Command {
        let member = ExpectedMember { member_id: MemberId(1), cluster_id: None };
        config(extra_args).command(&StartEtcd { quarantined, member, join: None })
    }

    fn is_set(command: &Command, name: &str) -> bool {
        command
            .get_envs()
            .any(|(configured, value)| configured == OsStr::new(name) && value.is_some())
    }

    #[test]
    fn a_member_in_quarantine_listens_only_on_its_socket() {
        let beside = ["-listen-client-http-urls", "http://10.0.0.1:1", "--quota-backend-bytes=1"];
        let other = ["--listen-client-http-urls=http://10.0.0.1:1", "--quota-backend-bytes=1"];
        for extra in [&beside[..], &other[..]] {
            let shut = command(extra, true);
            let assigned: Vec<_> = shut.get_args().filter_map(OsStr::to_str).collect();
            assert!(
                assigned.contains(&"--listen-client-urls=unix:///state/etcd.sock"),
                "{assigned:?}"
            );
            assert!(assigned.contains(&"--quota-backend-bytes=1"), "{assigned:?}");
            assert!(!assigned.iter().any(|configured| configured.ends_with(":1")), "{assigned:?}");
            assert!(!is_set(&shut, "ETCD_LISTEN_CLIENT_HTTP_URLS"));
            assert_eq!(
                command(extra, false).get_args().count(),
                shut.get_args().count() + extra.len() - 1
            );
        }
        assert!(is_set(&command(&[], false), "ETCD_LISTEN_CLIENT_HTTP_URLS"));
    }

    #[test]
    fn a_plain_start_uses_the_data_dir_that_was_checked() {
        let extra =
            ["--data-dir", "/other", "--force-new-cluster", "--listen-client-urls=http://b:1"];
        let command = command(&extra, false);
        let assigned: Vec<_> = command.get_args().filter_map(OsStr::to_str).collect();
        assert!(
            assigned.contains(&"--data-dir=/data") && !assigned.contains(&"/other"),
            "{assigned:?}"
        );
        assert!(!assigned.contains(&"--force-new-cluster"), "{assigned:?}");
        assert_eq!(assigned.last(), Some(&extra[3]), "the operator's own client URL");
        assert!(
            config(&extra).conflict().is_some_and(|text| text.contains("--listen-client-urls"))
        );
        assert_eq!(config(&["--quota-backend-bytes=1"]).conflict(), None);
    }

    #[test]
    fn no_variable_sets_the_same_as_a_flag() {
        for extra in ["--snapshot-count=1", "-snapshot-count=1"] {
            assert!(!is_set(&command(&[extra], false), "ETCD_SNAPSHOT_COUNT"), "{extra}");
        }
        assert!(is_set(&command(&[], false), "ETCD_SNAPSHOT_COUNT"));
    }
}
