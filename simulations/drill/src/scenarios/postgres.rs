//! Runs three nodes of Patroni and PostgreSQL on the etcd of a drill, and a client that inserts rows.
//!
//! In: what `.ci/tools-patroni` unpacked. Out: a [`Postgres`]; all its processes end when it is dropped. PostgreSQL
//! refuses to run as root, so under root they run as `nobody`.

use crate::{cluster::Cluster, process};
use rustix::process::{Signal, geteuid};
use serde_json::{Value, json};
use sim_pace::Pace;
use sim_stores::trouble::{Trouble, block_until};
use std::{
    fs,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};
use tokio::{sync::watch, task::JoinSet};

/// The names of the nodes, and of the user with which each one replicates.
pub(super) const NODES: [&str; 3] = ["pg1", "pg2", "pg3"];
/// Not the usual ports, on which this machine's own PostgreSQL and Patroni may listen at all addresses.
const SQL_PORT: u16 = 25432;
const API_PORT: u16 = 28008;
const NOBODY: u32 = 65534;
const ACCESS: [&str; 2] = ["host all all 127.0.0.0/8 md5", "host replication all 127.0.0.0/8 md5"];
const PRE_PROMOTE: &str = include_str!("../../../../deploy/patroni/pre-promote");
/// The pause between two inserts, and after a failed query: each one starts a process.
const PAUSE: Duration = Duration::from_millis(250);

/// The settings in which the drills differ.
#[derive(Clone, Copy)]
pub(super) struct PatroniSettings {
    pub(super) failsafe_mode: bool,
    pub(super) pre_promote: bool,
}

/// An insert that PostgreSQL acknowledged.
#[derive(Clone, Copy)]
pub(super) struct Commit {
    /// Counts all inserts, so a gap shows that some failed.
    pub(super) number: u64,
    pub(super) at: Instant,
}

/// Runs the programs of Patroni and PostgreSQL.
#[derive(Clone)]
struct Programs {
    dir: PathBuf,
    password: String,
}

impl Programs {
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.dir.join("tools/bin").join(program));
        command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", &self.dir);
        // the drill handles Ctrl-C, so they must not get the signal from the terminal
        command.current_dir(&self.dir).stdin(Stdio::null()).process_group(0);
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    async fn sql(&self, server: &str, statement: &str) -> Result<String, Trouble> {
        let mut psql = self.command("psql");
        psql.env("PGPASSWORD", &self.password).args(["-XAtq", "-c", statement]);
        psql.arg(format!("{server} port={SQL_PORT} user=postgres connect_timeout=10"));
        output_of(psql).await
    }
}

/// The nodes and their client.
pub(super) struct Postgres {
    programs: Programs,
    ips: Vec<String>,
    patronis: [Option<Child>; 3],
    commits: watch::Sender<Vec<Commit>>,
    client: JoinSet<()>,
}

impl Postgres {
    /// Returns once the first node is the primary, the others stream from it, and the client inserts.
    pub(super) async fn start(
        cluster: &Cluster,
        tools: &Path,
        settings: PatroniSettings,
    ) -> Result<Self, Trouble> {
        let ip = |url: &str| url.trim_start_matches("http://").replace(":2379", "");
        let password = format!("{:x}", fastrand::u128(..));
        let mut postgres = Self {
            programs: Programs { dir: cluster.dir().join("patroni"), password },
            ips: cluster.urls().iter().take(NODES.len()).map(|at| ip(&at.url)).collect(),
            patronis: Default::default(),
            commits: watch::Sender::default(),
            client: JoinSet::new(),
        };
        let written = postgres.write_files(cluster, tools, settings);
        written.map_err(|error| Trouble::of("Patroni's files can't be written", error))?;
        postgres.start_node(0)?;
        postgres.until(cluster, 0, "SELECT true FROM pg_roles WHERE rolname = 'pg1'").await?;
        postgres.sql(0, "CREATE TABLE load (number bigint)").await?;
        for (node, name) in NODES.iter().enumerate().skip(1) {
            let password = &postgres.programs.password;
            let user = format!("CREATE USER {name} REPLICATION PASSWORD '{password}'");
            postgres.sql(0, &user).await?;
            postgres.start_node(node)?;
        }
        postgres.replicates(cluster, 0).await?;
        let (programs, commits) = (postgres.programs.clone(), postgres.commits.clone());
        postgres.client.spawn(insert(programs, postgres.ips.join(","), commits));
        Ok(postgres)
    }

    fn write_files(
        &self,
        cluster: &Cluster,
        tools: &Path,
        settings: PatroniSettings,
    ) -> std::io::Result<()> {
        let dir = &self.programs.dir;
        fs::create_dir(dir)?;
        fs::set_permissions(dir, fs::Permissions::from_mode(0o700))?;
        fs::write(dir.join("pre-promote"), PRE_PROMOTE)?;
        for (node, name) in NODES.iter().enumerate() {
            fs::create_dir(dir.join(name))?;
            let config = self.config(cluster, node, settings);
            fs::write(dir.join(name).join("patroni.yml"), format!("{config:#}"))?;
        }
        // A copy, because `nobody` can't read below root's home directory.
        succeed(Command::new("cp").arg("-RH").arg(tools).arg(dir.join("tools")))?;
        if geteuid().is_root() {
            fs::set_permissions(cluster.dir(), fs::Permissions::from_mode(0o711))?;
            succeed(Command::new("chown").args(["-R", &NOBODY.to_string()]).arg(dir))?;
        }
        Ok(())
    }

    fn config(&self, cluster: &Cluster, node: usize, settings: PatroniSettings) -> Value {
        let (ttl, loop_wait, retry_timeout) = match cluster.pace {
            Pace::Quick => (20, 2, 6),
            Pace::Production => (30, 10, 10), // Patroni's defaults
        };
        let Programs { dir, password } = &self.programs;
        let [sql, api] = [SQL_PORT, API_PORT].map(|port| format!("{}:{port}", self.ips[node]));
        let etcd: Vec<_> = cluster.urls().iter().map(|at| at.url.replace("http://", "")).collect();
        let mut urls: Vec<_> =
            self.ips.iter().map(|ip| format!("http://{ip}:{API_PORT}")).collect();
        urls.rotate_left(node);
        let pre_promote = format!("python3 {}/pre-promote {}", dir.display(), urls.join(" "));
        let login = |user: &str| json!({"username": user, "password": password});
        json!({
            "scope": "drill",
            "name": NODES[node],
            "etcd3": {"hosts": etcd},
            "restapi": {"listen": api, "connect_address": api, "authentication": login("drill")},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "initdb": ["no-sync", {"auth": "md5"}],
                "pg_hba": ACCESS,
                "dcs": {
                    "ttl": ttl,
                    "loop_wait": loop_wait,
                    "retry_timeout": retry_timeout,
                    "failsafe_mode": settings.failsafe_mode,
                    "check_timeline": true,
                    "maximum_lag_on_failover": 1 << 20,
                },
            },
            "postgresql": {
                "listen": sql,
                "connect_address": sql,
                "bin_dir": dir.join("tools/bin"),
                "data_dir": self.home(node).join("data"),
                "pgpass": self.home(node).join("pgpass"),
                "authentication": {"superuser": login("postgres"), "replication": login(NODES[node])},
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "pre_promote": settings.pre_promote.then_some(pre_promote),
                // no files outside the drill's directory
                "parameters": {"unix_socket_directories": "", "dynamic_shared_memory_type": "mmap"},
            },
        })
    }

    fn home(&self, node: usize) -> PathBuf {
        self.programs.dir.join(NODES[node])
    }

    /// Starts a node's Patroni, which starts PostgreSQL.
    pub(super) fn start_node(&mut self, node: usize) -> Result<(), Trouble> {
        let failed = |error| Trouble::of("Patroni can't be started", error);
        let home = self.home(node);
        let log = fs::File::options().create(true).append(true).open(home.join("log"));
        let log = log.map_err(failed)?;
        let mut patroni = self.programs.command("patroni");
        patroni.arg(home.join("patroni.yml")).current_dir(&home);
        patroni.stdout(log.try_clone().map_err(failed)?).stderr(log);
        self.patronis[node] = Some(patroni.spawn().map_err(failed)?);
        Ok(())
    }

    /// Stops a node as `systemctl stop patroni` does.
    pub(super) async fn stop_node(
        &mut self,
        cluster: &Cluster,
        node: usize,
    ) -> Result<(), Trouble> {
        let Some(pid) = self.patronis[node].as_ref().map(Child::id) else { return Ok(()) };
        process::signal(pid, Signal::TERM)?;
        let what = format!("Patroni on {} has ended", NODES[node]);
        cluster.until(&what, async |_| (!process::is_running(pid)).then_some(())).await?;
        self.kill_node(node)
    }

    /// Ends a node's Patroni and PostgreSQL at once.
    pub(super) fn kill_node(&mut self, node: usize) -> Result<(), Trouble> {
        if let Some(mut patroni) = self.patronis[node].take() {
            // both calls fail only if the process has been waited for
            let _ = patroni.kill();
            let _ = patroni.wait();
        }
        block_until("PostgreSQL has ended", process::GONE_WITHIN, || {
            let left = process::working_below(&self.home(node));
            // after SIGKILL its shared memory would remain
            left.iter().try_for_each(|pid| process::signal(*pid, Signal::QUIT))?;
            Ok(left.is_empty())
        })
    }

    /// What a node's Patroni and PostgreSQL have logged.
    pub(super) fn log(&self, node: usize) -> String {
        fs::read_to_string(self.home(node).join("log")).unwrap_or_default()
    }

    pub(super) async fn sql(&self, node: usize, statement: &str) -> Result<String, Trouble> {
        self.programs.sql(&format!("host={}", self.ips[node]), statement).await
    }

    /// Waits until this query returns true. The error has the end of the node's log.
    pub(super) async fn until(
        &self,
        cluster: &Cluster,
        node: usize,
        query: &str,
    ) -> Result<(), Trouble> {
        let what = format!("`{query}` is true on {}", NODES[node]);
        let waited = cluster.until(&what, async |_| {
            tokio::time::sleep(PAUSE).await;
            (self.sql(node, query).await.ok()? == "t").then_some(())
        });
        waited.await.map_err(|trouble| {
            let log = self.log(node);
            let tail = &log[log.floor_char_boundary(log.len().saturating_sub(2_000))..];
            Trouble(format!("{trouble}--- {}\n{tail}", NODES[node]))
        })
    }

    /// Waits until this node is a primary from which both others stream.
    pub(super) async fn replicates(&self, cluster: &Cluster, node: usize) -> Result<(), Trouble> {
        let query = "SELECT count(*) = 2 AND NOT pg_is_in_recovery() \
                     FROM pg_stat_replication WHERE state = 'streaming' AND replay_lsn IS NOT NULL";
        self.until(cluster, node, query).await
    }

    /// Makes the second node the primary instead of the first.
    pub(super) async fn switch_over(&self, cluster: &Cluster) -> Result<(), Trouble> {
        let mut patronictl = self.programs.command("patronictl");
        patronictl.args(["-c", "pg1/patroni.yml", "switchover", "--candidate", "pg2", "--force"]);
        output_of(patronictl).await?;
        self.replicates(cluster, 1).await
    }

    /// `true`: the first node gets no more WAL from the others, also after their restart. `false`: it does again.
    pub(super) async fn cut_replication(&self, cut: bool) -> Result<(), Trouble> {
        let refusal = if cut { "host replication pg1 all reject" } else { "" };
        for node in 1..NODES.len() {
            let file = self.home(node).join("data/pg_hba.conf");
            let written = fs::write(&file, format!("{refusal}\n{}\n", ACCESS.join("\n")));
            written.map_err(|error| Trouble::of(file.display(), error))?;
            self.sql(node, "SELECT pg_reload_conf()").await?;
            let end =
                "SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE usename = 'pg1'";
            self.sql(node, end).await?;
        }
        Ok(())
    }

    /// All acknowledged inserts so far.
    pub(super) fn commits(&self) -> Vec<Commit> {
        self.commits.borrow().clone()
    }

    /// Waits until some more inserts are acknowledged.
    pub(super) async fn load(&self, cluster: &Cluster) -> Result<(), Trouble> {
        let goal = self.commits().len() + 10;
        let what = "PostgreSQL acknowledges more inserts";
        cluster.until(what, async |_| (self.commits().len() >= goal).then_some(())).await
    }

    /// The number of acknowledged inserts that this node lacks.
    pub(super) async fn missing_on(&self, node: usize) -> Result<usize, Trouble> {
        let commits = self.commits();
        let rows = self.sql(node, "SELECT number FROM load").await?;
        let rows: Vec<u64> = rows.lines().filter_map(|row| row.parse().ok()).collect();
        Ok(commits.iter().filter(|commit| !rows.contains(&commit.number)).count())
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.client.abort_all();
        for node in 0..NODES.len() {
            // nothing can report the error here, and the other nodes must end too
            let _ = self.kill_node(node);
        }
    }
}

/// Inserts rows on the first of `hosts` that accepts writes.
async fn insert(programs: Programs, hosts: String, commits: watch::Sender<Vec<Commit>>) {
    let primary = format!("host={hosts} target_session_attrs=read-write");
    for number in 0..u64::MAX {
        if programs.sql(&primary, &format!("INSERT INTO load VALUES ({number})")).await.is_ok() {
            commits.send_modify(|all| all.push(Commit { number, at: Instant::now() }));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn output_of(command: Command) -> Result<String, Trouble> {
    let program = command.get_program().display().to_string();
    let output = tokio::process::Command::from(command).kill_on_drop(true).output().await;
    let output = output.map_err(|error| Trouble::of(&program, error))?;
    if !output.status.success() {
        return Err(Trouble::of(program, String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn succeed(command: &mut Command) -> std::io::Result<()> {
    let status = command.status()?;
    status
        .success()
        .then_some(())
        .ok_or_else(|| std::io::Error::other(format!("{command:?}: {status}")))
}
