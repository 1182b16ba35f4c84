//! The program `requorum`, which is also installed as `etcdadm`. It reads the command line and the settings,
//! runs the verb, and ends with the verb's exit code.

mod stores;

use agent::{
    adapters::{
        clock::BootClock,
        disk::{self, Disk, cluster_copy::ClusterCopyFile},
        etcd::{
            client::EtcdClient, tls::expiry::PemFiles, tools::etcdutl::Etcdutl,
            tools::old_members::OldMemberDirs,
        },
        kubernetes,
        pod::{answers, files::GateFiles},
        process::pruner::PruneCommand,
        systemd::{etcd_settings, installer::SystemdInstaller, notify::Notify},
        webhook::HttpWebhook,
    },
    cli::{
        self, Context, LogFormat, PortFactory, Verb,
        agent::AgentParts,
        etcdadm::{self, CommandLine},
    },
    config::{self, EtcdOwner, Settings, SourcedValue, flags::Flags},
    driver::{
        Ports,
        background::{BackgroundSettings, WebhookTarget},
        store_probe,
    },
    exit::{Code, Problem},
    ports::{
        clock::Clock,
        etcd::Etcd,
        machine::{Claim, Machine},
        object_store::StoreError,
        old_members::OldMembers,
        permits::StartPermits,
        preflight::{BucketChecks, DiskFacts},
        registry::ClusterCopy as _,
        service::NotOwned,
        snapshots::Snapshots,
    },
    render::{self, OutputFormat},
    report::progress::ProgressMeter,
};
use agent_host::process::rehearser::RehearseCommand;
use agent_ports::pruner::Pruner;
use async_trait::async_trait;
use protocol::{divergence::OtherDataDir, limits::Timers};
use std::{
    convert::Infallible,
    fs::Permissions,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::PathBuf,
    process::{Command, ExitCode},
    sync::Arc,
    time::Duration,
};
use stores::{StoreFactory, Stores};
use tempfile::TempDir;
use tracing_subscriber::EnvFilter;

/// How long the end of the process waits for calls that block, such as those to a disk that hangs.
const LAST_CALLS: Duration = Duration::from_secs(10);

fn main() -> ExitCode {
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(why) => {
            let problem = Problem::new(Code::Failed, format!("cannot start threads: {why}"));
            render::problem(&problem, OutputFormat::Table);
            return ExitCode::from(problem.code as u8);
        }
    };
    let code = runtime.block_on(start());
    runtime.shutdown_timeout(LAST_CALLS);
    code
}

async fn start() -> ExitCode {
    let cli = match CommandLine::parse(std::env::args_os()) {
        Ok(parsed) => parsed,
        Err(error) => {
            // --help and --version end with 0, a wrong command line with 2
            let Some(problem) = etcdadm::usage_problem(&error, std::env::args_os()) else {
                error.exit()
            };
            render::problem(&problem, OutputFormat::Json);
            return ExitCode::from(problem.code as u8);
        }
    };
    // if the files can't be read, `run` reports it
    let mut missing =
        config::missing_variables(&cli.flags, std::env::vars_os()).unwrap_or_default();
    let region = if let Some(Verb::Setup(flags)) = &cli.verb {
        flags.region().map(String::from)
    } else {
        cli.arguments.region()
    };
    if let Some(region) = region.as_deref().filter(|region| !region.trim().is_empty())
        && std::env::var_os("AWS_REGION").is_none_or(|set| set != region)
    {
        missing.insert("AWS_REGION".into(), region.into());
    }
    if !missing.is_empty() {
        // it goes on without them, because the gate of etcd's unit must answer in any case
        let why = restart_with(&missing);
        render::notice(
            &format!("AWS_*, AZURE_* and REQUORUM_LOG in the environment files are ignored: {why}"),
            cli.output,
        );
    }
    if let Some(name) = &cli.new_name {
        render::notice(&format!("this verb is now called `{name}`"), cli.output);
    }
    let (output, gate) =
        (cli.output, matches!(cli.verb, Some(Verb::Reconfigure { gate: true, .. })));
    match run(cli).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            let problem = if gate { cli::as_gate_problem(problem) } else { problem };
            render::problem(&problem, output);
            ExitCode::from(problem.code as u8)
        }
    }
}

/// Replaces this process by the same program with more variables in its environment. Returns only if that
/// fails.
fn restart_with(more: &config::Environment) -> std::io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    match std::env::current_exe() {
        Ok(program) => Command::new(program).arg0(name).args(arguments).envs(more).exec(),
        Err(error) => error,
    }
}

async fn run(cli: CommandLine) -> Result<(), Problem> {
    let gate = matches!(cli.verb, Some(Verb::Reconfigure { .. }));
    let is_agent = matches!(cli.verb, Some(Verb::Agent { .. }));
    // the SDK's warnings contain whole responses; the agent logs the same failures in one sentence
    let level = if is_agent {
        "info,aws_config=error"
    } else if gate && cli.output == OutputFormat::Table {
        "warn,aws_config=error,agent_runtime::driver=error" // the gate names the same causes
    } else {
        "error" // the answer is the output, and with `-o json` stderr has one document
    };
    start_logging(cli.log, level);
    if let Some(Verb::Setup(flags)) = &cli.verb {
        return set_up(flags, &cli).await;
    }
    let mut values = config::merge_settings(&cli.flags, std::env::vars_os(), !gate)?;
    if let Some(unit) = config::unit_to_ask(&values) {
        // if systemd does not answer, the missing setting is reported
        let settings = etcd_settings(&unit).await.unwrap_or_default();
        match config::add_unit_settings(&mut values, &unit.name, settings) {
            Err(problem) if !gate => return Err(problem),
            Err(_) | Ok(()) => {} // the gate reports what it lacks
        }
    }
    if let Some(Verb::Agent { listen: Some(address), .. }) = &cli.verb {
        values.insert(config::LISTEN.into(), SourcedValue::new(address.clone(), "flag"));
    }
    let env = values.iter().map(|(name, sourced)| (name.clone(), sourced.value.clone())).collect();
    let needs_dir = (cli.verb.as_ref().is_some_and(Verb::only_reads_the_bucket)
        && config::is_workstation(&values))
        || cli.arguments.runs_as_on_a_workstation(&values);
    let dir = needs_dir.then(workstation_dir).transpose()?;
    let settings = match &dir {
        Some(dir) => config::workstation_settings(&cli.flags, &values, dir.path()),
        None => config::settings_for(&cli.flags, &values, gate),
    };
    if let Some(warning) = config::empty_yaml(&values)
        && is_agent
    {
        tracing::warn!("{}", warning.sentence);
    }
    let pod = config::pod::of(&values);
    let factory = RealPortFactory::new(settings.as_ref().ok(), is_agent);
    if let Ok(settings) = &settings
        && is_agent
    {
        // held until the process ends, so that no second agent starts while this one aborts its uploads or
        // writes to its disks
        std::mem::forget(cli::agent::lock_state_dir(settings)?);
        if let Err(error) =
            config::SettingsAtStart::record(&settings.state_dir, &cli.flags, &values)
        {
            tracing::warn!(%error, "cannot record the settings; `requorum doctor` will not notice changes");
        }
    }
    let state_dir = dir.as_ref().map_or_else(|| config::state_dir(&env), |dir| dir.path().into());
    let context = Context {
        settings,
        values,
        state_dir,
        output: cli.output,
        etcd: factory.etcd.clone(),
        factory: &factory,
        progress: ProgressMeter::default(),
    };
    let mut done = act(cli, &context, &factory).await;
    if let (Err(problem), Some(pod)) = (&mut done, &pod) {
        cli::pod::adapt_hint(pod, problem);
    }
    factory.stores.unfinished.wait_until_done().await;
    done
}

/// `setup` reads the settings as they will be, not as they are.
async fn set_up(flags: &cli::setup::SetupFlags, cli: &CommandLine) -> Result<(), Problem> {
    let factory_of =
        |settings: &Settings| Box::new(RealPortFactory::new(Some(settings), false)) as _;
    if cli::setup::pod::applies(flags)? {
        let etcd_of = |settings: &Settings| Arc::new(etcd_client(Some(settings), false)) as _;
        return cli::setup::pod::run_with(flags, &cli.flags, cli.output, etcd_of, Some(factory_of))
            .await;
    }
    let installer = SystemdInstaller { config_of: Settings::exec_config };
    cli::setup::run_with(flags, &cli.flags, cli.output, &installer, Some(factory_of)).await
}

fn etcd_client(settings: Option<&Settings>, is_agent: bool) -> EtcdClient {
    // An observation of etcd must end well before the agent counts it as missing. A command asks only once, so the
    // short timers of tests would make it fail whenever etcd waits for its disk.
    let timers = settings.filter(|_| is_agent).map(|settings| &settings.timers);
    let gap = timers.unwrap_or(&Timers::PRODUCTION).gap;
    let timeout = Duration::from_millis(gap.0 / 5);
    let certificates = settings.and_then(|settings| settings.certificates.clone());
    let user = settings.and_then(|settings| settings.user.clone());
    EtcdClient::new(timeout, timeout).with_certificates(certificates).with_user(user)
}

/// A directory that takes the place of the state and data directories.
fn workstation_dir() -> Result<TempDir, Problem> {
    let made = tempfile::Builder::new()
        .prefix("requorum-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir();
    made.and_then(|dir| std::fs::create_dir(dir.path().join("data")).map(|()| dir)).map_err(
        |error| {
            let problem = Problem::new(Code::Failed, "no temporary directory can be created");
            problem.because(error).next("set TMPDIR to a directory with space for the snapshot")
        },
    )
}

async fn act(
    cli: CommandLine,
    context: &Context<'_>,
    factory: &RealPortFactory,
) -> Result<(), Problem> {
    let Some(Verb::Agent { bootstrap, create_table, .. }) = cli.verb else {
        return cli::execute(cli.verb, &cli.arguments, context).await;
    };
    let settings = &context.settings.clone()?;
    let agent = async {
        let watchdog = Arc::new(Notify::default());
        let bootstrap = cli::pod::begin(context).await?.unwrap_or(bootstrap);
        let (ports, proven) = proven_ports(settings, factory, create_table).await?;
        let background = background(settings, &cli.flags, factory).await?;
        let rehearser = Arc::new(RehearseCommand::new(cli.flags.as_environment()));
        let requests = factory.stores.requests.clone();
        let node_checks = cli::node_checks(Arc::new(factory.clone()), settings);
        let parts = AgentParts { watchdog, background, requests, rehearser, node_checks };
        cli::agent::run(settings, &context.values, ports, bootstrap, proven, parts).await
    };
    let files = match (&settings.pod, &settings.owner) {
        (Some(pod), _) => pod.sidecar.files(),
        (None, EtcdOwner::StaticPod(pod)) => update_gate(settings, pod.files(&settings.state_dir)),
        (None, EtcdOwner::Exec | EtcdOwner::Systemd(_)) => return agent.await,
    };
    tokio::select! {
        done = agent => done,
        never = serve_gate(context, settings, files) => match never {},
        problem = cli::pod::attend(context, settings) => Err(problem),
    }
}

/// Gives a static pod the gate of this version for its next container.
fn update_gate(settings: &Settings, files: GateFiles) -> GateFiles {
    let instance = config::named_instance(settings);
    let own = std::env::current_exe();
    if let Err(error) = own.and_then(|own| files.install(&own.with_file_name(""), instance)) {
        tracing::warn!(%error, "cannot update the gate of etcd's pod");
    }
    files
}

async fn serve_gate(context: &Context<'_>, settings: &Settings, files: GateFiles) -> Infallible {
    loop {
        let decide = async || cli::decide_for_pod(context, settings).await;
        let Err(error) = answers::serve(&files, &settings.data_dir, decide).await;
        tracing::warn!(%error, "cannot answer the gate of etcd's pod, which decides alone meanwhile");
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
}

async fn background(
    settings: &Settings,
    flags: &Flags,
    factory: &RealPortFactory,
) -> Result<BackgroundSettings, Problem> {
    let of_etcd = |names: &[&str]| -> Vec<PathBuf> {
        let set =
            settings.etcd_environment.iter().filter(|(name, _)| names.contains(&name.as_str()));
        set.map(|(_, file)| file.into()).collect()
    };
    let mut chains = of_etcd(&[
        "ETCD_CERT_FILE",
        "ETCD_CLIENT_CERT_FILE",
        "ETCD_PEER_CERT_FILE",
        "ETCD_PEER_CLIENT_CERT_FILE",
    ]);
    let mut authorities = of_etcd(&["ETCD_TRUSTED_CA_FILE", "ETCD_PEER_TRUSTED_CA_FILE"]);
    if let Some(certificates) = settings.certificates.clone() {
        chains.extend(certificates.own.map(|(certificate, _)| certificate));
        authorities.push(certificates.ca);
    }
    if let Some(flaw) = settings.webhook.as_ref().and_then(|webhook| webhook.flaw.as_ref()) {
        tracing::warn!("{flaw}");
    }
    let pruner = PruneCommand { variables: flags.as_environment() };
    Ok(BackgroundSettings {
        bucket: factory.bucket(settings).await?,
        pruner: settings.prunes.then(|| Arc::new(pruner) as Arc<dyn Pruner>),
        timers: settings.timers,
        old_members: factory.old_members(settings),
        keep_old: settings.keep_old,
        certificates: Arc::new(PemFiles { chains, authorities }),
        webhook: settings.webhook.clone().map(|webhook| WebhookTarget {
            receiver: Arc::new(HttpWebhook { url: webhook.url, proxy: settings.proxy.clone() }),
            template: webhook.template,
            cluster: settings.store_url().to_string(),
        }),
    })
}

/// Writes the log to stderr, from this level if `REQUORUM_LOG` sets no other.
fn start_logging(log: LogFormat, level: &str) {
    let given = std::env::var(config::LOG).ok();
    let filter = given
        .and_then(|given| EnvFilter::try_new(agent::logging::directives(&given)).ok())
        .unwrap_or_else(|| EnvFilter::new(level));
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    match log {
        LogFormat::Text => lines.with_ansi(false).init(),
        LogFormat::Json => lines.json().init(),
    }
}

/// Makes the ports that reach the real etcd, disks, systemd and stores.
#[derive(Clone)]
struct RealPortFactory {
    etcd: Arc<EtcdClient>,
    stores: StoreFactory,
}

impl RealPortFactory {
    fn new(settings: Option<&Settings>, is_agent: bool) -> Self {
        Self { etcd: Arc::new(etcd_client(settings, is_agent)), stores: StoreFactory::default() }
    }
}

#[async_trait]
impl PortFactory for RealPortFactory {
    async fn ports(&self, settings: &Settings) -> Result<Ports, Problem> {
        let memory = self.machine(settings).memory().await.ok();
        let is_new = memory.as_ref().is_some_and(|memory| memory.uid.is_none());
        let copy = Arc::new(ClusterCopyFile::new(&settings.state_dir));
        // a machine that ran a member and has no copy of cluster.json comes from the first release
        let had_table = copy.read().is_none() && memory.is_some_and(|it| it.ran.is_some());
        let Stores { bucket, locks, time, cloud, .. } =
            self.stores.open(settings, had_table).await?;
        // a machine that belongs to no cluster may still have the copy of an earlier one
        let locks = if is_new { locks.with_unread_copy(copy) } else { locks.with_copy(copy) };
        Ok(Ports {
            clock: Arc::new(BootClock(time)),
            store: bucket,
            registry: Arc::new(locks.allowing_not_atomic(settings.allows_not_atomic)),
            etcd: self.etcd.clone(),
            service: settings.service_kind().service(settings.exec_config()),
            machine: self.machine(settings),
            snapshots: self.snapshots(settings),
            cloud,
        })
    }

    fn etcd(&self, settings: &Settings) -> Option<Arc<dyn Etcd>> {
        Some(Arc::new(etcd_client(Some(settings), false)))
    }

    fn peer_certificate(&self, settings: &Settings) -> Option<Result<(), String>> {
        let config = settings.exec_config();
        agent::adapters::etcd::tls::peer::verify(&config.environment, &config.peer_url)
    }

    fn peer_trust(&self, settings: &Settings) -> Result<protocol::checks::PeerTrust, String> {
        let config = settings.exec_config();
        agent::adapters::etcd::tls::peer::trust(&config.environment, &config.peer_url)
    }

    fn certificates(&self, settings: &Settings) -> Option<Result<(), String>> {
        agent::adapters::etcd::tls::peer::loads(&settings.etcd_environment)
    }

    async fn try_writes(&self, settings: &Settings) -> Option<Result<(), String>> {
        let (data, state) = (&settings.data_dir, &settings.state_dir);
        let (data, state) =
            tokio::join!(disk::trial::try_write(data), disk::trial::try_write(state));
        Some(data.and(state))
    }

    fn temporary_bytes(&self, settings: &Settings) -> u64 {
        disk::trial::temporary_bytes(&settings.data_dir)
    }

    fn other_data_dir(&self, settings: &Settings) -> Option<OtherDataDir> {
        settings.service_kind().service(settings.exec_config()).other_data_dir()
    }

    fn machine(&self, settings: &Settings) -> Arc<dyn Machine> {
        let disk = Disk::new(&settings.name, &settings.data_dir, &settings.state_dir);
        Arc::new(disk.with_log_dir(settings.exec_config().log_dir()))
    }

    fn snapshots(&self, settings: &Settings) -> Arc<dyn Snapshots> {
        let tools = Etcdutl::new(settings.etcd_dir.clone(), settings.data_dir.clone());
        let tools = tools.with_log_dir(settings.exec_config().log_dir());
        Arc::new(match &settings.owner {
            EtcdOwner::StaticPod(pod) => tools.of_pod(&pod.manifest, &settings.state_dir),
            EtcdOwner::Systemd(_) | EtcdOwner::Exec => tools,
        })
    }

    fn old_members(&self, settings: &Settings) -> Arc<dyn OldMembers> {
        Arc::new(OldMemberDirs::new(&settings.etcd_dir, &settings.data_dir))
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(BootClock::default())
    }

    async fn unit(&self, settings: &Settings) -> Result<Vec<String>, NotOwned> {
        settings.service_kind().check(settings.exec_config()).await
    }

    async fn conflict(&self, settings: &Settings) -> Option<String> {
        let service = settings.service_kind().service(settings.exec_config());
        service.state().await; // reads the flags of a running etcd, which may come from a script
        service.conflict().await
    }

    fn disks(&self, settings: &Settings) -> std::io::Result<DiskFacts> {
        disk::disks(&settings.data_dir, &settings.state_dir)
    }

    async fn bucket(&self, settings: &Settings) -> Result<Arc<dyn BucketChecks>, Problem> {
        Ok(self.stores.open(settings, false).await?.checks)
    }

    fn permits(&self, settings: &Settings) -> Option<Arc<dyn StartPermits>> {
        settings.service_kind().permits(settings.exec_config())
    }

    async fn claim(&self, name: &str) -> Result<Claim, String> {
        kubernetes::claim(name).await
    }
}

/// The ports of an agent, and whether both stores are known to honour conditional writes.
async fn proven_ports(
    settings: &Settings,
    factory: &RealPortFactory,
    create_table: bool,
) -> Result<(Ports, bool), Problem> {
    let ports = factory.ports(settings).await?;
    ports.snapshots.tools().await.map_err(|error| cli::agent::no_tools(&error))?;
    factory.unit(settings).await.map_err(|error| cli::agent::not_owned(settings, &error))?;
    if let Err(error) = ports.snapshots.clear_scratch().await {
        tracing::warn!(%error, "cannot remove a previous agent's temporary files from the data directory");
    }
    if create_table {
        cli::lock::create_table_if_needed(&ports.registry).await?;
    }
    match prove_conditions(settings, &ports).await {
        Ok(proven) => Ok((ports, proven)),
        Err(problem) if has_run(&*ports.machine).await => {
            // the agent keeps its etcd running whatever the stores answer (docs/protocol/starting-etcd.md#boot-rule), and
            // does nothing else until it has tested them itself
            tracing::warn!(
                cause = problem.cause,
                "the agent only keeps etcd running: {}",
                problem.sentence
            );
            Ok((ports, false))
        }
        Err(problem) => Err(problem),
    }
}

/// Whether this machine ever ran a member.
async fn has_run(machine: &dyn Machine) -> bool {
    machine.memory().await.is_ok_and(|memory| memory.ran.is_some())
}

/// Whether both stores honour conditional writes; `false` if one does not answer. Then the agent repeats the
/// test while it runs, and does not act on the cluster before.
async fn prove_conditions(settings: &Settings, ports: &Ports) -> Result<bool, Problem> {
    match store_probe::probe(&*ports.store, &settings.prefix, &ports.registry, &settings.instance)
        .await
    {
        Ok(()) => Ok(true),
        Err(store_probe::ProbeError::Unknown(StoreError::Unavailable(error))) => {
            tracing::warn!(
                error,
                "a store does not answer; until it does, the agent only keeps etcd running"
            );
            Ok(false)
        }
        Err(error) => Err(cli::agent::unproven(&error)),
    }
}
