//! Reads the command line and the settings, runs the verb, and ends with the verb's exit code. Only this folder chooses
//! the adapters.

mod agent;
mod factory;
mod stores;

use crate::{
    cli::{self, CommandLine, Context, LogFormat, Verb},
    config::{self, SourcedValue},
    render::{self, OutputFormat},
};
use agent_host::systemd::etcd_settings;
use agent_runtime::{
    exit::{Code, Problem},
    report::progress::ProgressMeter,
};
use factory::{RealPortFactory, etcd_client};
use std::{
    fs::Permissions,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    process::{Command, ExitCode},
    sync::Arc,
    time::Duration,
};
use tempfile::TempDir;
use tracing_subscriber::EnvFilter;

/// How long the end of the process waits for calls that block, such as those to a disk that hangs.
const LAST_CALLS: Duration = Duration::from_secs(10);

/// The whole program.
pub fn main() -> ExitCode {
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
            let Some(problem) = cli::parsing::usage_problem(&error, std::env::args_os()) else {
                error.exit()
            };
            render::problem(&problem, OutputFormat::Json);
            return ExitCode::from(problem.code as u8);
        }
    };
    // if the files can't be read, `run` reports it
    let mut missing =
        config::missing_variables(&cli.flags, std::env::vars_os()).unwrap_or_default();
    if let Some(region) = cli.verb.region().filter(|region| !region.trim().is_empty())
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
    let (output, gate) = (cli.output, matches!(cli.verb, Verb::Reconfigure { gate: true, .. }));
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
    let gate = matches!(cli.verb, Verb::Reconfigure { .. });
    let is_agent = matches!(cli.verb, Verb::Agent { .. });
    start_logging(&cli);
    if let Verb::Setup(flags) = &cli.verb {
        // it reads the settings as they will be, not as they are
        return cli::setup::run(flags, &cli.flags, cli.output, &RealPortFactory::default()).await;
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
    if let Verb::Agent { listen: Some(address), .. } = &cli.verb {
        values.insert(config::LISTEN.into(), SourcedValue::new(address.clone(), "flag"));
    }
    let env = values.iter().map(|(name, sourced)| (name.clone(), sourced.value.clone())).collect();
    let needs_dir = cli.verb.runs_as_on_a_workstation(&values);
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
    let pod = config::pod_of(&values);
    let etcd = Arc::new(etcd_client(settings.as_ref().ok(), is_agent));
    let factory = RealPortFactory { etcd: Some(etcd.clone()), ..RealPortFactory::default() };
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
        etcd,
        factory: &factory,
        progress: ProgressMeter::default(),
    };
    let mut done = if let Verb::Agent { bootstrap, create_table, .. } = cli.verb {
        agent::run(&context, &factory, &cli.flags, bootstrap, create_table).await
    } else {
        cli::execute(cli.verb, &context).await
    };
    if let (Err(problem), Some(pod)) = (&mut done, &pod) {
        cli::pod::adapt_hint(pod, problem);
    }
    factory.stores.unfinished.wait_until_done().await;
    done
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

/// Writes the log to stderr, from the verb's level if `REQUORUM_LOG` sets no other.
fn start_logging(cli: &CommandLine) {
    // the SDK's warnings contain whole responses; the agent logs the same failures in one sentence
    let level = if matches!(cli.verb, Verb::Agent { .. }) {
        "info,aws_config=error"
    } else if matches!(cli.verb, Verb::Reconfigure { .. }) && cli.output == OutputFormat::Table {
        "warn,aws_config=error,agent_runtime::driver=error" // the gate names the same causes
    } else {
        "error" // the answer is the output, and with `-o json` stderr has one document
    };
    let given = std::env::var(config::LOG).ok();
    let filter = given
        .and_then(|given| EnvFilter::try_new(given).ok())
        .unwrap_or_else(|| EnvFilter::new(level));
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    match cli.log {
        LogFormat::Text => lines.with_ansi(false).init(),
        LogFormat::Json => lines.json().init(),
    }
}
