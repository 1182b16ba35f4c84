//! The command line of `drill`: runs failure drills on real processes, or keeps a cluster running to try
//! things on.
//!
//! In: a name and options. Out: the report on stdout, progress on stderr. Exit code 0: all checks passed;
//! 1: a check failed, or the drill could not start; 2: wrong usage; 130: interrupted. Ctrl-C, SIGTERM and
//! SIGHUP end every process that the drill started.

#![expect(clippy::print_stdout, reason = "the report goes to stdout")]

use clap::{Args, Parser, Subcommand, ValueEnum};
use protocol::lock::LockKind;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    hosts::{self, HostScenario},
    html, picture,
    process::interrupted,
    report::{self, Report},
    rig,
    scenarios::{
        self, OperatorDrill, Scenario, random,
        standalone::{self, Standalone},
    },
    small_disk::SmallDisk,
    timeline::{Tell, TimelineEntry},
};
use sim_pace::Pace;
use sim_stores::{
    outside::OutsideBucket,
    stores::{Client, Stores},
    trouble::Trouble,
};
use std::{
    fs,
    io::{IsTerminal as _, Write as _},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};

/// Runs failure drills with real etcd and real agents. S3 and DynamoDB are embedded, unless --store is given.
#[derive(Debug, Parser)]
#[command(name = "drill", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    /// The drill to run. A name without a variant runs all its variants (NAME:VARIANT).
    name: Option<String>,
    /// List the drills.
    #[arg(long)]
    list: bool,
    /// Run all drills; those that need --upgrade-to, --released, --patroni or --prometheus only with that flag.
    #[arg(long, conflicts_with = "name")]
    all: bool,
    /// Run drills on hosts with a systemd of their own; without a name or --all: those of `make test-system`. Needs root.
    #[arg(long, conflicts_with = "store")]
    hosts: bool,
    /// Write report.html, report.json and report.txt into this directory, and a picture of each restore after a
    /// lost quorum [default: report.html alone, into target/drill-report].
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Format of the report.
    #[arg(short, long, value_enum, default_value = "text")]
    output: Output,
    /// Also print the timers, phases, epochs and passed checks.
    #[arg(short, long)]
    verbose: bool,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start a cluster, print commands to try on it, and keep it running until Ctrl-C.
    Up(Box<Settings>),
    /// Inject random faults in rounds, and recover only by the commands that `status` suggests.
    Random(Box<RandomRun>),
    /// Start only the embedded S3 and DynamoDB, for agents that you start yourself.
    Stores {
        /// Directory for the lock table [default: a temporary one]. Objects are lost when this command
        /// ends.
        #[arg(long)]
        dir: Option<PathBuf>,
        /// Port of S3 on 127.0.0.1; 0: any free port.
        #[arg(long, default_value_t = 0)]
        s3_port: u16,
        /// Port of DynamoDB on 127.0.0.1; 0: any free port.
        #[arg(long, default_value_t = 0)]
        dynamodb_port: u16,
    },
}

#[derive(Debug, Args)]
struct RandomRun {
    /// The number from which all faults are drawn.
    #[arg(long)]
    seed: u64,
    /// Start new rounds for this long. The last round runs to its end.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
    /// Run only this round.
    #[arg(long, conflicts_with = "minutes")]
    round: Option<u64>,
    /// Turn witness mode on, and add the loss of a site and planned work. For 2 to 4 members.
    #[arg(long)]
    witness: bool,
    /// Leave faults unrepaired, and test whether what `status` then says is true. Needs root.
    #[arg(long)]
    statements: bool,
    /// Directory for the logs of failed rounds [default: target/drill-report].
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, Args)]
struct Settings {
    /// Number of machines. 2 and 4 are for `up` and the drills of two sites.
    #[arg(long, default_value = "3", value_parser = ["2", "3", "4", "5"])]
    members: String,
    /// Timers of the agents: short ones, or those of production.
    #[arg(long, value_enum, default_value = "quick")]
    pace: PaceName,
    /// Directory of etcd and etcdutl [default: REQUORUM_ETCD_DIR, then target/tools/etcd/bin].
    #[arg(long, value_name = "DIR")]
    etcd: Option<PathBuf>,
    /// Directory of the next version of etcd, for the drills `upgrade`, `downgrade` and `too-old`.
    #[arg(long, value_name = "DIR")]
    upgrade_to: Option<PathBuf>,
    /// The released agent's program, for the drills `mixed-agents`; .ci/tools-released builds it.
    #[arg(long, value_name = "FILE")]
    released: Option<PathBuf>,
    /// Directory of Patroni and PostgreSQL, for the drills `patroni`; .ci/tools-patroni fills it.
    #[arg(long, value_name = "DIR")]
    patroni: Option<PathBuf>,
    /// Directory of Prometheus, for the drill `operator:prometheus`; .ci/tools-prometheus fills it.
    #[arg(long, value_name = "DIR")]
    prometheus: Option<PathBuf>,
    /// Use this bucket, http(s)://HOST[:PORT]/BUCKET[/PREFIX], with the keys in AWS_ACCESS_KEY_ID and
    /// AWS_SECRET_ACCESS_KEY. It is created if there is none. Each drill has a folder there, and empties it.
    /// `azurite` starts the emulator of Azure, which .ci/tools-azurite installs.
    #[arg(long, value_name = "URL", value_parser = OutsideBucket::parse)]
    store: Option<OutsideBucket>,
    /// Store of the lock table: dynamodb or s3 [default: s3 with --store, else dynamodb].
    #[arg(long, value_name = "STORE", value_parser = |name: &str| LockKind::parse(name).ok_or("dynamodb or s3"))]
    lock: Option<LockKind>,
    /// Keep logs and data.
    #[arg(long)]
    keep: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum PaceName {
    Quick,
    Production,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Output {
    Text,
    Json,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let entered = if cli.hosts && !cli.list { rig::enter() } else { Ok(()) };
    let runtime = entered.and_then(|()| {
        tokio::runtime::Runtime::new()
            .map_err(|error| Trouble::of("the async runtime can't be started", error))
    });
    match runtime {
        Ok(runtime) => runtime.block_on(until_interrupted(cli)),
        Err(trouble) => {
            eprintln!("drill: {trouble}");
            ExitCode::FAILURE
        }
    }
}

async fn until_interrupted(cli: Cli) -> ExitCode {
    let done = tokio::select! {
        biased;
        () = interrupted() => {
            // after SIGHUP there may be no terminal
            let _ = writeln!(std::io::stderr(), "\ninterrupted; all processes of the drill have been ended");
            return ExitCode::from(130);
        }
        done = run_command(cli) => done,
    };
    done.unwrap_or_else(|trouble| {
        eprintln!("drill: {trouble}");
        ExitCode::FAILURE
    })
}

async fn run_command(cli: Cli) -> Result<ExitCode, Trouble> {
    if cli.list && cli.hosts {
        for scenario in hosts::ALL.into_iter().chain(hosts::KUBEADM) {
            println!("{:<32} {}", scenario.name(), scenario.shows());
        }
        for drill in hosts::SiteDrill::ALL {
            println!("{:<32} {}", drill.name(), drill.shows());
        }
        return Ok(ExitCode::SUCCESS);
    }
    if cli.list {
        let standalone = standalone::ALL.iter().copied().map(Drill::Standalone);
        for scenario in scenarios::ALL.map(Drill::Local).into_iter().chain(standalone) {
            println!("{:<32} {}", scenario.name(), scenario.shows());
        }
        return Ok(ExitCode::SUCCESS);
    }
    match cli.command {
        Some(Command::Up(settings)) => up(&settings.options()?).await,
        Some(Command::Random(run)) => run_random(&run).await,
        Some(Command::Stores { dir, s3_port, dynamodb_port }) => {
            stores(dir, s3_port, dynamodb_port).await
        }
        None => {
            let chosen = chosen(&cli);
            let chosen = match chosen {
                Ok(chosen) => chosen,
                Err(usage) => {
                    eprintln!("drill: {usage}");
                    return Ok(ExitCode::from(2));
                }
            };
            let options = DrillOptions { story: !cli.verbose, ..cli.settings.options()? };
            run_all(&chosen, &options, cli.output, cli.report.as_deref()).await
        }
    }
}

/// A drill that was chosen.
#[derive(Clone, Copy)]
enum Drill {
    Local(Scenario),
    OnHosts(HostScenario),
    OnSites(hosts::SiteDrill),
    Standalone(Standalone),
}

impl Drill {
    fn name(self) -> String {
        match self {
            Self::Local(scenario) => scenario.name(),
            Self::OnHosts(scenario) => format!("hosts:{}", scenario.name()),
            Self::OnSites(drill) => format!("hosts:{}", drill.name()),
            Self::Standalone(drill) => drill.name.into(),
        }
    }

    const fn shows(self) -> &'static str {
        match self {
            Self::Local(scenario) => scenario.shows(),
            Self::OnHosts(scenario) => scenario.shows(),
            Self::OnSites(drill) => drill.shows(),
            Self::Standalone(drill) => drill.shows,
        }
    }

    async fn run(self, options: &DrillOptions) -> Report {
        match self {
            Self::Local(scenario) => scenarios::run(scenario, options, print_progress()).await,
            Self::OnHosts(scenario) => hosts::run(scenario, options, print_progress()).await,
            Self::OnSites(drill) => drill.run(options, print_progress()).await,
            Self::Standalone(drill) => drill.run(options, print_progress()).await,
        }
    }
}

fn chosen(cli: &Cli) -> Result<Vec<Drill>, Trouble> {
    let on_hosts = |found: Vec<HostScenario>| found.into_iter().map(Drill::OnHosts).collect();
    let scenarios = |found: Vec<Scenario>| found.into_iter().map(Drill::Local).collect();
    let can_run = |drill: &Scenario| cli.settings.missing_for(*drill).is_none();
    match (&cli.name, cli.all, cli.hosts) {
        (Some(name), _, true) => match hosts::SiteDrill::ALL.iter().find(|it| it.name() == name) {
            Some(drill) => Ok(vec![Drill::OnSites(*drill)]),
            None => hosts::named(name).map(on_hosts),
        },
        (None, all, true) => {
            Ok(on_hosts(hosts::ALL.into_iter().filter(|drill| all || !drill.is_extra()).collect()))
        }
        (Some(name), _, false) => {
            if let Some(drill) = Standalone::named(name) {
                return Ok(vec![Drill::Standalone(drill)]);
            }
            let mut found = scenarios::named(name)?;
            if found.len() > 1
                && found.iter().any(|drill| drill.mounts())
                && !SmallDisk::is_possible()
            {
                eprintln!("drill: those that mount small disks are skipped, because only root can");
                found.retain(|drill| !drill.mounts());
            }
            if let Some(why) = found.iter().find_map(|drill| cli.settings.missing_for(*drill)) {
                return Err(Trouble(why.into()));
            }
            Ok(scenarios(found))
        }
        (None, true, false) => {
            let standalone =
                standalone::ALL.iter().copied().filter(|it| it.is_in_all).map(Drill::Standalone);
            Ok(scenarios::ALL
                .into_iter()
                .filter(can_run)
                .map(Drill::Local)
                .chain(standalone)
                .collect())
        }
        (None, false, false) => {
            Err(Trouble("give the name of a drill, or use --all, --hosts or --list".into()))
        }
    }
}

async fn run_all(
    chosen: &[Drill],
    options: &DrillOptions,
    output: Output,
    into: Option<&Path>,
) -> Result<ExitCode, Trouble> {
    if !options.story {
        eprintln!("{}", options.pace.describe());
    }
    let mut reports: Vec<Report> = Vec::new();
    for drill in chosen {
        eprintln!("\n{}: {}", drill.name(), drill.shows());
        let report = drill.run(options).await;
        match output {
            Output::Text if options.story && report.checks.failed() == 0 => {
                let kept = report.kept.iter().map(|dir| format!("Logs and data: {dir}"));
                report.summary().into_iter().chain(kept).for_each(|line| println!("{line}"));
            }
            Output::Text => println!("\n{}", report.text()),
            Output::Json => {}
        }
        reports.push(report);
    }
    let document = format!("{:#}", report::document(&reports));
    if let Some(dir) = into {
        let texts: Vec<String> = reports.iter().map(Report::text).collect();
        let text = format!("{}\n{}\n", texts.join("\n"), report::closing(&reports));
        write(dir, "report.json", &document)?;
        write(dir, "report.txt", &text)?;
        for report in &reports {
            if let Some(drawn) = picture::draw(report) {
                write(dir, &format!("{}.svg", report.name.replace(':', "-")), &drawn)?;
            }
        }
    }
    match output {
        Output::Text if options.story => println!("\n{}", report::closing(&reports)),
        Output::Text => println!("{}", report::closing(&reports)),
        Output::Json => println!("{document}"),
    }
    let usual = usual_report_dir(options);
    let dir = into.unwrap_or(&usual);
    match write(dir, "report.html", &html::page(&reports)) {
        Ok(()) => eprintln!("the report is in {}", dir.join("report.html").display()),
        Err(trouble) if into.is_some() => return Err(trouble),
        Err(trouble) => {
            eprintln!("drill: no report was written: {trouble}; name a directory with --report")
        }
    }
    let (_, failed) = report::totals(&reports);
    Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn usual_report_dir(options: &DrillOptions) -> PathBuf {
    options.binary.ancestors().nth(2).unwrap_or_else(|| Path::new(".")).join("drill-report")
}

async fn run_random(run: &RandomRun) -> Result<ExitCode, Trouble> {
    let options = run.settings.options()?;
    if options.store.as_ref().is_some_and(|it| !it.is_azurite()) {
        eprintln!(
            "drill: random injects errors only into the embedded S3 and Azurite; remove --store"
        );
        return Ok(ExitCode::from(2));
    }
    let into = run.report.clone().unwrap_or_else(|| usual_report_dir(&options));
    let end = Instant::now() + Duration::from_mins(run.minutes.into());
    let mut totals = random::RandomTotals::default();
    for round in run.round.map_or(1..=u64::MAX, |only| only..=only) {
        let numbers = (run.seed, round);
        let tell = print_progress();
        if run.statements {
            random::run_statement(numbers, run.witness, &options, &into, tell, &mut totals).await;
        } else {
            random::run(numbers, run.witness, &options, &into, tell, &mut totals).await;
        }
        if Instant::now() >= end {
            break;
        }
    }
    println!("\n{totals}");
    Ok(if totals.passed() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn up(options: &DrillOptions) -> Result<ExitCode, Trouble> {
    eprintln!("{}", options.pace.describe());
    let cluster = Cluster::start(options).await?;
    eprintln!("{} machines are starting in {}", options.members, cluster.dir().display());
    cluster.ready().await?;
    println!("The cluster is ready.\n");
    for host in &cluster.hosts {
        let file = cluster.dir().join(format!("{}.env", host.name));
        let lines: Vec<String> =
            host.env().iter().map(|(key, value)| format!("{key}='{value}'\n")).collect();
        fs::write(&file, lines.concat()).map_err(|e| Trouble::of(file.display(), e))?;
        println!("{}  {}", host.name, host.client_url);
        println!("  use its settings  set -a; . {}; set +a", file.display());
        println!("  kill its etcd     pkill -9 -f {}", host.data_dir().display());
        println!("  delete its data   find {} -mindepth 1 -delete", host.data_dir().display());
    }
    println!("\nthen      {} status", options.binary.display());
    let urls: Vec<String> = cluster.urls().into_iter().map(|at| at.url).collect();
    let etcdctl = options.etcd_dir.join("etcdctl");
    println!(
        "or        {} --endpoints {} endpoint status -w table",
        etcdctl.display(),
        urls.join(",")
    );
    println!("\nCtrl-C ends all processes.");
    std::future::pending().await
}

async fn stores(dir: Option<PathBuf>, s3: u16, dynamodb: u16) -> Result<ExitCode, Trouble> {
    let scratch = tempfile::tempdir()
        .map_err(|e| Trouble::of("a temporary directory can't be created", e))?;
    let durable = dir.is_some();
    let dir = dir.unwrap_or_else(|| scratch.path().to_owned());
    let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let stores = Stores::start(local(s3), local(dynamodb), &dir, durable).await?;
    for (key, value) in stores.env(Client::Owner) {
        println!("export {key}='{value}'");
    }
    eprintln!("the bucket and the table are called requorum; Ctrl-C ends both servers");
    std::future::pending().await
}

impl Settings {
    /// What to add to the command line so that this drill can run.
    fn missing_for(&self, drill: Scenario) -> Option<&'static str> {
        if drill.needs_newer_etcd() && self.upgrade_to.is_none() {
            Some("give the directory of the next version of etcd with --upgrade-to")
        } else if matches!(drill, Scenario::MixedAgents(_)) && self.released.is_none() {
            Some("give the released agent's program with --released")
        } else if matches!(drill, Scenario::Patroni(_)) && self.patroni.is_none() {
            Some("give the directory of Patroni and PostgreSQL with --patroni")
        } else if matches!(drill, Scenario::Operator(OperatorDrill::Prometheus))
            && self.prometheus.is_none()
        {
            Some("give the directory of Prometheus with --prometheus")
        } else if drill.mounts() && !SmallDisk::is_possible() {
            Some("run it as root, because it mounts small disks")
        } else {
            None
        }
    }

    fn options(&self) -> Result<DrillOptions, Trouble> {
        let own = std::env::current_exe()
            .map_err(|e| Trouble::of("the path of this program is unknown", e))?;
        let built = own.parent().unwrap_or_else(|| Path::new("."));
        let fetched = built.parent().unwrap_or(built).join("tools/etcd/bin");
        let named =
            self.etcd.clone().or_else(|| Some(std::env::var_os("REQUORUM_ETCD_DIR")?.into()));
        let etcd_dir =
            std::path::absolute(named.unwrap_or(fetched)).map_err(|e| Trouble::of("--etcd", e))?;
        let usual_lock = if self.store.is_some() { LockKind::S3 } else { LockKind::DynamoDb };
        let newer_etcd_dir = self.upgrade_to.as_ref().map(std::path::absolute).transpose();
        let released = self.released.as_ref().map(std::path::absolute).transpose();
        Ok(DrillOptions {
            members: self.members.parse().map_err(|e| Trouble::of("--members", e))?,
            pace: match self.pace {
                PaceName::Quick => Pace::Quick,
                PaceName::Production => Pace::Production,
            },
            newer_etcd_dir: newer_etcd_dir.map_err(|e| Trouble::of("--upgrade-to", e))?,
            other_binary: released.map_err(|e| Trouble::of("--released", e))?,
            patroni_dir: self.patroni.clone(),
            prometheus_dir: self.prometheus.clone(),
            lock: self.lock.unwrap_or(usual_lock),
            store: self.store.clone(),
            keep: self.keep,
            ..DrillOptions::new(etcd_dir, built.join("requorum"))
        })
    }
}

/// On a terminal the last line shows the present state; elsewhere only changes are printed.
fn print_progress() -> Tell {
    let terminal = std::io::stderr().is_terminal();
    Arc::new(move |entry| {
        let mut out = std::io::stderr().lock();
        // The drill goes on if stderr is closed.
        let _ = match (entry, terminal) {
            (TimelineEntry::Line(line), true) => writeln!(out, "\r\x1b[2K{line}"),
            (TimelineEntry::Line(line), false) => writeln!(out, "{line}"),
            (TimelineEntry::Live(line), true) => {
                let short: String = line.chars().take(100).collect();
                write!(out, "\r\x1b[2K{short}").and_then(|()| out.flush())
            }
            (TimelineEntry::Live(_), false) => Ok(()),
        };
    })
}

fn write(dir: &Path, name: &str, text: &str) -> Result<(), Trouble> {
    let path = dir.join(name);
    fs::create_dir_all(dir)
        .and_then(|()| fs::write(&path, text))
        .map_err(|e| Trouble::of(path.display(), e))
}
