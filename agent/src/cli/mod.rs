//! The command line: the verbs with their flags and help texts, and the function that runs each.
//!
//! Verbs that only ask etcd are in `direct`. Verbs that need the state of the cluster go through
//! `cluster_client`, which asks the agent of this node or, if none runs, reads the stores itself.
//! `without_agent` and `snapshot` work on the stores directly. `gate` and `restarting` decide whether etcd
//! may start.

pub(crate) mod parsing;
mod azure;
mod help;
mod times;
mod confirm;
mod cost;
mod direct;
mod cluster_client;
mod operator_commands;
mod wait;
mod waking;
mod without_agent;
mod restarting;
mod repair_table;
mod away;
mod witness;
pub(crate) mod lock;
mod gate;
mod doctor;
pub(crate) mod pod;
mod progress;
pub(crate) mod history;
pub(crate) mod keys;
mod kube;
pub(crate) mod restore;
pub(crate) mod generating;
pub(crate) mod snapshot;
pub(crate) mod setup;
pub(crate) mod agent;

pub(crate) use doctor::readiness::node_checks;

use crate::{
    config::{Settings, SourcedValues, flags::Flags, shown},
    local::{AgentRequest, operator_name},
    render::{self, OutputFormat},
};
use agent_ports::{
    clock::Clock,
    etcd::Etcd,
    machine::Machine,
    old_members::OldMembers,
    permits::StartPermits,
    preflight::{BucketChecks, DiskFacts},
    service::NotOwned,
    snapshots::Snapshots,
};
use agent_runtime::{
    driver::{Executor, NodeConfig, Ports},
    exit::{Code, Problem},
    report::progress::ProgressMeter,
};
use async_trait::async_trait;
use clap::{
    CommandFactory as _, Parser, Subcommand,
    builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser},
};
pub(crate) use gate::decide_for_pod;
use protocol::{divergence::OtherDataDir, lock::LockKind};
use std::{path::PathBuf, sync::Arc};

/// Repairs etcd clusters that have lost their quorum.
#[derive(Debug, Parser)]
#[command(
    name = "requorum",
    version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("REQUORUM_COMMIT"), ")"),
    after_help = "Flags override the environment, which overrides files such as /etc/requorum/environment.\n--help lists the flags, docs/reference/configuration.md all settings.\n\nExit codes: 0 done, 1 failed, 2 invalid usage or setting, 10 no snapshot, 11 held by another agent, 12 refused,\n13 paused, 14 not everything was deleted, 15 store unreachable, 16 store ignores conditions, 17 belongs to another\ncluster, 18 no agent, 20 degraded, 21 no quorum, 22 warnings, 23 not everything was checked, 24 an agent can't work\nhere, 255 fenced. Any other code is a failure. docs/reference/cli.md explains them."
)]
pub struct CommandLine {
    /// The verb.
    #[command(subcommand)]
    pub(crate) verb: Verb,
    /// Format of output (stdout) and errors (stderr)
    #[arg(short, long, value_enum, default_value = "table", global = true)]
    pub(crate) output: OutputFormat,
    /// Format of log lines (stderr); set REQUORUM_LOG=debug for more detail
    #[arg(long, value_enum, default_value = "text", global = true)]
    pub(crate) log: LogFormat,
    /// Settings that are given as flags.
    #[command(flatten)]
    pub(crate) flags: Flags,
}

/// The definition of the whole command line, with its help.
pub(crate) fn command() -> clap::Command {
    help::arrange(CommandLine::command())
}

/// How log lines are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum LogFormat {
    /// Plain text
    Text,
    /// One JSON object per line
    Json,
}

/// The verbs.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Run this node's agent in the foreground
    Agent {
        /// Create a new, empty cluster if there is none under this prefix
        #[arg(long)]
        bootstrap: bool,
        /// Create the lock table first if it does not exist (on-demand billing)
        #[arg(long)]
        create_table: bool,
        /// Serve /metrics and /healthz at this address, such as 127.0.0.1:9479 or :9479 [REQUORUM_LISTEN]
        #[arg(long, value_name = "ADDRESS")]
        listen: Option<String>,
    },
    /// Show what is wrong, what the agents do next and when, and whether action is required
    Status {
        /// Exit 20 if degraded, 21 without a proven quorum, or with the code of the problem that blocks the agent
        #[arg(long)]
        exit_code: bool,
        /// Show what the cluster's requests and storage cost instead
        #[arg(long, conflicts_with = "exit_code")]
        cost: bool,
        #[command(flatten)]
        watch: WatchFlag,
    },
    /// Show why each agent is acting or waiting, and which evidence is present or missing
    Explain(WatchFlag),
    /// Show what happened to this cluster: failures, restores, operators' commands
    History(history::HistoryFlags),
    /// Print the status as Prometheus text, for node_exporter's textfile collector
    Metrics,
    /// Save a verified snapshot now, and update the plain snapshot.db
    ///
    /// Like a regular save, it compares the members if this node's agent has not done so for REQUORUM_SNAPSHOT_PEER_CHECK,
    /// and always without an agent. etcd delays writes for about 0.6 s per GB while it computes that hash.
    Save {
        /// Do nothing if an agent is running on this machine, because it saves on its own schedule
        #[arg(long)]
        timer: bool,
    },
    /// List, inspect, verify, get, adopt, prune and rehearse snapshots
    Snapshot {
        // How the agent runs `rehearse`. A doc comment would appear in the completions.
        #[arg(long, hide = true, value_parser = ["verify", "rehearse"])]
        for_agent: Option<String>,
        #[command(subcommand)]
        verb: snapshot::SnapshotVerb,
    },
    /// Show the keys of past revisions, and write them back without downtime
    #[command(subcommand)]
    Keys(keys::KeysVerb),
    /// Restore the cluster from a snapshot, on fewer nodes or as a new cluster; preview or undo a restore
    Restore(restore::RestoreFlags),
    /// Replace one member while etcd has a quorum
    Replace {
        /// Name of the member; default: this node's member
        name: Option<String>,
        /// Reason to record with the command
        #[arg(long, value_parser = reason(), default_value = "asked for by an operator")]
        because: String,
        #[command(flatten)]
        wait: wait::WaitFlags,
    },
    /// Add this node to the cluster: first as a learner, then as a voter
    Join {
        /// Take the place of this member; without a quorum, its machine must be attested first
        #[arg(long, value_name = "NAME")]
        replaces: Option<String>,
        #[command(flatten)]
        flags: MemberFlags,
    },
    /// Take a member out of the cluster, unless that would cost the quorum; its data is kept
    Remove {
        /// Name of the member
        name: String,
        #[command(flatten)]
        flags: MemberFlags,
    },
    /// Record that this node's ETCD_NAME has changed
    Rename {
        /// The currently registered name
        old: String,
        /// This node's ETCD_NAME
        new: String,
    },
    /// Confirm that a member's machine is permanently gone and will never run the member again
    Attest {
        /// Name of the member
        name: String,
        /// Evidence to record with the attestation
        #[arg(long, value_parser = reason())]
        because: String,
    },
    /// Approve a restore that is waiting for an operator
    Approve {
        /// Number of the attempt, as `status` shows it
        attempt: u64,
        /// Approve only if the attempt still asks this question, as `status` shows it
        #[arg(long, value_name = "ID")]
        question: Option<String>,
    },
    /// Abort a restore attempt, a restore request or a member replacement
    Abort,
    /// Prevent the agents from starting any restore or replacement until `resume`
    Pause {
        /// Reason to record with the command
        #[arg(long, value_parser = reason())]
        because: String,
        /// Resume automatically after this time, such as 2h or 1h30m
        #[arg(long = "for", value_name = "TIME", value_parser = pause_time)]
        seconds: Option<u64>,
    },
    /// Resume automation after `pause`
    Resume,
    /// Check each etcd member once: exit 0 if all are healthy, 20 if some are not, 21 without a quorum
    Check,
    /// Exit 0 if a linearizable read succeeds through any member
    #[command(alias = "cluster_is_healthy")]
    ClusterIsHealthy,
    /// Exit 0 if this node's member is etcd's leader
    #[command(alias = "member_is_leader")]
    MemberIsLeader,
    /// Show whether this node's etcd may start: exit 0 if it may, 1 if not yet, 255 if it is fenced
    Reconfigure {
        /// For etcd's unit, before a start: also prepare etcd's arguments
        #[arg(long)]
        gate: bool,
        /// For etcd's unit, after a stop: record whether an operator stopped it
        #[arg(long, conflicts_with = "gate")]
        stopped: bool,
    },
    /// Create the lock table if it does not exist (on-demand billing)
    CreateTable,
    /// Bring the lock table up to date after it was restored from an older backup
    RepairTable(repair_table::RepairFlags),
    /// Move the lock table from DynamoDB into the bucket, or back; etcd and the agents keep running
    MoveLock {
        /// The destination store
        #[arg(value_name = "STORE", ignore_case = true, value_parser = lock_kind())]
        to: LockKind,
        /// Only show what would happen, or what would prevent it
        #[arg(long)]
        dry_run: bool,
    },
    /// Find etcd's unit, then show and write its gate and this node's settings; restarts nothing
    Setup(setup::SetupFlags),
    /// Check that this node is ready for the agent, and show how to fix problems; writes only test objects
    Doctor,
    /// Show this node's settings
    #[command(subcommand)]
    Config(Config),
    /// Write the manual, shell completions, systemd units or IAM policies
    #[command(subcommand)]
    Generate(generating::Generate),
    /// Do nothing: the agent detects that etcd has started
    #[command(alias = "member_status_set_started", hide = true)]
    MemberStatusSetStarted,
    /// Compact etcd's history up to the current revision
    Compact,
    /// Defragment this node's member
    Defrag,
    /// Let either of two nodes or two sites go on without the other
    #[command(subcommand)]
    Witness(witness::WitnessVerb),
    /// Take this node out of etcd's voters until it reboots, in witness mode
    Away(away::AwayFlags),
    /// Bring deleted Kubernetes objects back, or rebuild a lost control plane
    #[command(subcommand)]
    Kube(kube::KubeVerb),
    /// Prepare the pod of a StatefulSet, or let its volume start etcd
    #[command(subcommand)]
    Pod(pod::PodVerb),
}

impl Verb {
    /// Whether it takes only the settings of the stores, and a temporary directory.
    pub(crate) fn runs_as_on_a_workstation(&self, values: &SourcedValues) -> bool {
        let only_reads_the_bucket = matches!(
            self,
            Self::History(_)
                | Self::Generate(generating::Generate::Iam { .. })
                | Self::Kube(kube::KubeVerb::Deleted(_))
        ) || matches!(self, Self::Keys(verb) if verb.is_offline())
            || matches!(self, Self::Snapshot { verb, .. } if !verb.writes());
        // The node's own files may be missing. A rebuild reads two clusters, and the state directory must belong to one.
        matches!(self, Self::Kube(kube::KubeVerb::Rebuild(_) | kube::KubeVerb::Extract(_)))
            || (only_reads_the_bucket && crate::config::is_workstation(values))
    }

    /// The `--region` of a verb that needs the stores before any file names their region.
    pub(crate) fn region(&self) -> Option<&str> {
        if let Self::Setup(flags) = self {
            return flags.region.as_deref();
        }
        let Self::Kube(verb) = self else { return None };
        match verb {
            kube::KubeVerb::Rebuild(flags) => flags.region.as_deref(),
            kube::KubeVerb::Extract(flags) => flags.region.as_deref(),
            kube::KubeVerb::Deleted(_) | kube::KubeVerb::Undelete(_) => None,
        }
    }
}

/// The flags of `join` and `remove`.
#[derive(Debug, clap::Args)]
pub(crate) struct MemberFlags {
    /// Reason to record with the command
    #[arg(long, value_parser = reason(), default_value = "asked for by an operator")]
    because: String,
    /// Only show what would happen, or what would prevent it
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    wait: wait::WaitFlags,
}

/// Repeats a verb.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct WatchFlag {
    /// Refresh every SECONDS (default: 2) until interrupted
    #[arg(short, long, value_name = "SECONDS", num_args = 0..=1, default_missing_value = "2")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    watch: Option<u64>,
}

/// What to do with the settings.
#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Validate the settings and show their effective values
    Show {
        /// Also show the source of each value: a flag, the environment, a file, or `-` for the default
        #[arg(long)]
        origin: bool,
    },
}

/// Accepts any reason except an empty one.
fn reason() -> NonEmptyStringValueParser {
    NonEmptyStringValueParser::new()
}

fn pause_time(text: &str) -> Result<u64, &'static str> {
    let seconds = agent_runtime::report::units::seconds(text)
        .filter(|seconds| (1..=365 * 86_400).contains(seconds));
    seconds.ok_or("expected a duration such as `90s`, `1h30m` or `2d`, at most a year")
}

fn lock_kind() -> impl TypedValueParser<Value = LockKind> {
    let names = PossibleValuesParser::new(LockKind::ALL.iter().map(|kind| kind.name()));
    names.try_map(|name| LockKind::parse(&name.to_ascii_lowercase()).ok_or("no such store"))
}

/// Turns a failure of the gate into the exit code that makes etcd's unit fail, so that systemd shows it and
/// tries again. "Not yet" keeps its code, with which systemd skips the start: the agent starts etcd later.
pub(crate) fn as_gate_problem(problem: Problem) -> Problem {
    if problem.code == Code::Failed { problem } else { Problem { code: Code::Fenced, ..problem } }
}

/// Makes ports when a verb needs them, because some verbs must work without the stores.
#[async_trait]
pub(crate) trait PortFactory: Send + Sync {
    /// All ports. It was not tested whether the stores honour conditional writes.
    async fn ports(&self, settings: &Settings) -> Result<Ports, Problem>;
    /// The data directory and the stored state of this machine. No store is asked.
    fn machine(&self, settings: &Settings) -> Arc<dyn Machine>;
    /// A client for the etcd of these settings. No store is asked.
    fn etcd(&self, settings: &Settings) -> Arc<dyn Etcd>;
    /// Whether the other members would accept etcd's peer certificate; `None` if there is none to check.
    fn peer_certificate(&self, settings: &Settings) -> Option<Result<(), String>>;
    /// Who signed etcd's peer certificate, and whom etcd trusts.
    fn peer_trust(&self, settings: &Settings) -> Result<protocol::checks::PeerTrust, String>;
    /// Whether etcd could load its certificates at its next start; `None` if it has none.
    fn certificates(&self, settings: &Settings) -> Option<Result<(), String>>;
    /// Writes and syncs a file in the data directory and in the state directory.
    async fn try_writes(&self, settings: &Settings) -> Result<(), String>;
    /// The bytes on the data volume that a restore would free or use.
    fn temporary_bytes(&self, settings: &Settings) -> u64;
    /// Another data directory in which this node's etcd has run. No store is asked.
    fn other_data_dir(&self, settings: &Settings) -> Option<OtherDataDir>;
    /// etcd's tools for snapshot files. No store is asked.
    fn snapshots(&self, settings: &Settings) -> Arc<dyn Snapshots>;
    /// The old members of this node.
    fn old_members(&self, settings: &Settings) -> Arc<dyn OldMembers>;
    /// The clock of this machine.
    fn clock(&self) -> Arc<dyn Clock>;
    /// Checks that an agent can control etcd's unit. Returns the units that `BindsTo=` ties to it in both
    /// directions; none if the agent starts etcd itself.
    async fn unit(&self, settings: &Settings) -> Result<Vec<String>, NotOwned>;
    /// The setting of this node with which no restored or new member could start, and how to change it.
    async fn conflict(&self, settings: &Settings) -> Option<String>;
    /// Facts about the disks of the data directory and the state directory.
    fn disks(&self, settings: &Settings) -> std::io::Result<DiskFacts>;
    /// The checks of the bucket that only `doctor` makes.
    async fn bucket(&self, settings: &Settings) -> Result<Arc<dyn BucketChecks>, Problem>;
    /// What the agent and etcd's unit pass to each other; `None` if the agent starts etcd itself.
    fn permits(&self, settings: &Settings) -> Option<Arc<dyn StartPermits>>;
    /// The PersistentVolumeClaim with this name in the namespace of this pod.
    async fn claim(&self, name: &str) -> Result<agent_ports::machine::Claim, String>;
}

/// What a verb needs: the settings, the output format, and the ways to etcd, the stores and this machine.
pub(crate) struct Context<'a> {
    /// The settings of this node, or what is wrong with them. Wrong settings don't matter to a verb that only
    /// asks a running agent: it needs the state directory alone.
    pub(crate) settings: Result<Settings, Problem>,
    /// The settings as they were given, each with its source.
    pub(crate) values: SourcedValues,
    /// The agent's state directory.
    pub(crate) state_dir: PathBuf,
    /// The format of answers.
    pub(crate) output: OutputFormat,
    /// etcd's client API.
    pub(crate) etcd: Arc<dyn Etcd>,
    /// Makes the other ports.
    pub(crate) factory: &'a dyn PortFactory,
    /// Progress of the verb's long-running work.
    pub(crate) progress: ProgressMeter,
}

impl Context<'_> {
    /// The agent's socket.
    pub(crate) fn socket(&self) -> PathBuf {
        self.state_dir.join("agent.sock")
    }

    fn settings(&self) -> Result<&Settings, Problem> {
        self.settings.as_ref().map_err(Clone::clone)
    }

    /// The name of a member; by default that of this node's.
    fn name_or_own(&self, name: Option<String>) -> Result<String, Problem> {
        name.map_or_else(|| Ok(self.settings()?.name.clone()), Ok)
    }

    /// An executor whose long work [`Self::with_progress`] shows.
    async fn executor(&self, config: NodeConfig) -> Result<Executor, Problem> {
        let ports = self.factory.ports(self.settings()?).await?;
        Ok(Executor::new(ports, config).with_progress(self.progress.clone()))
    }

    async fn with_progress<T>(&self, work: impl Future<Output = T>) -> T {
        let clock = self.factory.clock();
        progress::with_progress(work, async || self.progress.read(clock.now()), self.output).await
    }
}

fn show_settings(context: &Context<'_>, origin: bool) -> Result<(), Problem> {
    let rows = shown(context.settings()?, &context.values);
    if let Some(warning) = crate::config::empty_yaml(&context.values) {
        render::notice(&warning.sentence, context.output);
    }
    render::settings(&rows, origin, context.output);
    Ok(())
}

/// Runs any verb except `agent` and `setup`, which need adapters of their own.
///
/// # Errors
/// Why the verb failed, with its exit code.
pub(crate) async fn execute(verb: Verb, context: &Context<'_>) -> Result<(), Problem> {
    let wait = wait::Wait::prepare(context, &verb).await?;
    let mut source = None;
    let send = |request| operator_commands::send_unless_interrupted(context, request);
    match verb {
        Verb::Agent { .. } | Verb::Setup(_) => unreachable!("the caller runs it"),
        Verb::Status { cost: true, watch, .. } => cost::run(context, watch.watch).await,
        Verb::Status { exit_code, watch, .. } => {
            operator_commands::status(context, exit_code, watch.watch).await
        }
        Verb::Explain(flag) => operator_commands::explain(context, flag.watch).await,
        Verb::History(flags) => history::run(context, &flags).await,
        Verb::Metrics => operator_commands::metrics(context).await,
        Verb::Check => direct::check(context).await,
        Verb::ClusterIsHealthy => direct::cluster_is_healthy(context).await,
        Verb::MemberIsLeader => direct::member_is_leader(context).await,
        Verb::Compact => direct::compact(context).await,
        Verb::Defrag => direct::defrag(context).await,
        Verb::Reconfigure { stopped: true, .. } => gate::record_stop(context).await,
        Verb::Reconfigure { gate: true, .. } => gate::decide_start(context).await,
        Verb::Reconfigure { .. } => gate::report(context).await,
        Verb::Doctor => doctor::run(context).await,
        Verb::Config(Config::Show { origin }) => show_settings(context, origin),
        Verb::Generate(what) => generating::run(context, &what),
        Verb::CreateTable => lock::create_table(context).await,
        Verb::MoveLock { to, dry_run } => lock::move_lock(context, to, dry_run).await,
        Verb::RepairTable(flags) => repair_table::repair_table(context, flags).await,
        Verb::MemberStatusSetStarted => Ok(()),
        Verb::Save { timer } => context.with_progress(without_agent::save(context, timer)).await,
        Verb::Snapshot { verb, for_agent } => {
            context.with_progress(snapshot::run(context, verb, for_agent)).await
        }
        Verb::Keys(what) => context.with_progress(keys::run(context, what)).await,
        Verb::Kube(verb) => context.with_progress(kube::run(context, &verb)).await,
        Verb::Witness(verb) => witness::run(context, &verb).await,
        Verb::Away(flags) => away::run(context, &flags).await,
        Verb::Pod(verb) => pod::run(context, &verb).await,
        Verb::Restore(flags) => {
            context.with_progress(restore::run(context, flags)).await.map(|key| source = key)
        }
        Verb::Replace { name, because, .. } => {
            send(AgentRequest::Replace { name: context.name_or_own(name)?, because }).await
        }
        Verb::Attest { name, because } => {
            send(AgentRequest::Attest { name, by: operator_name(), because }).await
        }
        Verb::Join { replaces, flags: MemberFlags { because, dry_run, .. } } => {
            send(AgentRequest::Join { replaces, because, dry_run }).await
        }
        Verb::Remove { name, flags: MemberFlags { because, dry_run, .. } } => {
            send(AgentRequest::Remove { name, because, dry_run }).await
        }
        Verb::Rename { old, new } => send(AgentRequest::Rename { old, new }).await,
        Verb::Approve { attempt, question: None } => send(AgentRequest::Approve { attempt }).await,
        Verb::Approve { attempt, question: Some(question) } => {
            send(AgentRequest::ApproveQuestion { attempt, question }).await
        }
        Verb::Abort => send(AgentRequest::Abort).await,
        Verb::Pause { because, seconds: None } => send(AgentRequest::Pause { because }).await,
        Verb::Pause { because, seconds: Some(seconds) } => {
            send(AgentRequest::PauseFor { because, seconds }).await
        }
        Verb::Resume => send(AgentRequest::Resume).await,
    }?;
    let Some(wait) = wait else { return Ok(()) };
    wait.finish(context, source.as_deref()).await
}
