//! `drill random`: random faults on real processes (`docs/internals/testing.md#random-faults`).
//!
//! In: a seed and the number of a round. Each round has a cluster of its own. Out: totals, and for a failed round a
//! directory with its logs, its last status and the command that runs it again.

mod loss;
mod histories;
mod script;
mod backups;
mod state;
mod faults;
mod protection;
mod manual;
mod operator;
mod episode;
mod lasting;
mod statements;

use self::{backups::Backups, episode::Player, script::Script, state::Round, statements::Trial};
use crate::{
    cluster::{Cluster, DrillOptions},
    timeline::{Tell, TimelineEntry},
};
use sim_stores::trouble::Trouble;
use std::{collections::BTreeMap, fmt, fs, io, path::Path};

/// The results of all rounds so far.
#[derive(Debug, Default)]
pub struct RandomTotals {
    rounds: usize,
    counts: BTreeMap<String, u64>,
    failures: Vec<String>,
}

impl RandomTotals {
    /// Whether no round has failed.
    pub const fn passed(&self) -> bool {
        self.failures.is_empty()
    }
}

impl fmt::Display for RandomTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.counts.iter().try_for_each(|(what, count)| writeln!(f, "{count:>7}  {what}"))?;
        self.failures.iter().try_for_each(|failure| writeln!(f, "\n{failure}"))?;
        write!(
            f,
            "\nrounds: {} passed, {} failed",
            self.rounds - self.failures.len(),
            self.failures.len()
        )
    }
}

/// Runs one round and adds it to `totals`. If it fails, its logs are copied to a directory below `into`.
pub async fn run(
    (seed, number): (u64, u64),
    witness: bool,
    options: &DrillOptions,
    into: &Path,
    tell: Tell,
    totals: &mut RandomTotals,
) {
    run_round((seed, number), witness, None, options, into, tell, totals).await;
}

/// The same for a round that puts a statement of `status` to the test. It needs root.
pub async fn run_statement(
    (seed, number): (u64, u64),
    witness: bool,
    options: &DrillOptions,
    into: &Path,
    tell: Tell,
    totals: &mut RandomTotals,
) {
    let trial = Trial::draw(seed, number, options.members);
    run_round((seed, number), witness, Some(trial), options, into, tell, totals).await;
}

async fn run_round(
    (seed, number): (u64, u64),
    witness: bool,
    trial: Option<Trial>,
    options: &DrillOptions,
    into: &Path,
    tell: Tell,
    totals: &mut RandomTotals,
) {
    let script = Script::draw(seed, number, options.members, witness);
    let (kind, flag) = match trial {
        Some(_) => ("a statement".into(), " --statements"),
        None => (format!("second faults while {}", script.point), ""),
    };
    tell(TimelineEntry::Line(format!("\nround {number}: {kind}, settings {:?}", script.settings)));
    let lock = options.lock.name();
    let dir = into.join(format!("random-{lock}-{seed}-{number}-{}", std::process::id()));
    totals.rounds += 1;
    let Err(why) = play(&script, trial, options, &dir, &tell, &mut totals.counts).await else {
        return;
    };
    let mut failure = format!(
        "round {number} FAILED: {why}\n  logs: {}\n  replay: {} random --seed {seed} --round {number} --lock {lock} --members {} --pace {} --etcd {}{}{flag}",
        dir.display(),
        options.binary.with_file_name("drill").display(),
        options.members,
        options.pace.name(),
        options.etcd_dir.display(),
        if witness { " --witness" } else { "" },
    );
    if let Err(error) = fs::create_dir_all(&dir)
        .and_then(|()| fs::write(dir.join("failure.txt"), format!("{failure}\n")))
    {
        failure += &format!("\n  could not write failure.txt: {error}");
    }
    tell(TimelineEntry::Line(failure.clone()));
    totals.failures.push(failure);
}

async fn play(
    script: &Script,
    trial: Option<Trial>,
    options: &DrillOptions,
    dir: &Path,
    tell: &Tell,
    counts: &mut BTreeMap<String, u64>,
) -> Result<(), Trouble> {
    // The options want static settings. That leaks about 100 bytes a round.
    let settings = script.settings.clone().leak();
    let options = DrillOptions {
        settings,
        hold: trial.is_none().then_some(script.point),
        bucket_in_memory: true,
        ..options.clone()
    };
    let prepare = |host: &mut _| trial.as_ref().map_or(Ok(()), |it| it.fault.prepare(host));
    let cluster = Cluster::start_prepared(&options, prepare).await?;
    tell(TimelineEntry::Line(format!(
        "{} machines are starting in {}",
        options.members,
        cluster.dir().display()
    )));
    cluster.ready().await?;
    let backups = Backups::new(&cluster.stores).await?;
    let mut round = Round::new(cluster, backups, tell.clone());
    let played = match trial {
        Some(trial) => trial.play(&mut round, script).await,
        None => Player::play(&mut round, script).await,
    };
    if played.is_err()
        && let Err(error) = keep_evidence(&round, dir).await
    {
        round.print(&format!("could not copy the logs to {}: {error}", dir.display()));
    }
    for (what, count) in &round.counts {
        *counts.entry(what.clone()).or_default() += count;
    }
    played
}

async fn keep_evidence(round: &Round, dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    fs::write(
        dir.join("drill.log"),
        format!("{}\n\n{:#?}\n{:#?}\n", round.journal.join("\n"), round.ledger, round.split),
    )?;
    for (at, host) in round.cluster.hosts.iter().enumerate() {
        let file = |name: &str| dir.join(format!("{}-{name}", host.name));
        fs::write(file("agent.log"), host.log())?;
        if let Ok(log) = fs::read(host.state_dir().join("etcd.log")) {
            fs::write(file("etcd.log"), log)?;
        }
        if let Ok(log) = fs::read(round.cluster.dir().join(&host.name).join("etcd.log")) {
            fs::write(file("etcd-by-hand.log"), log)?;
        }
        if let Some(status) = round.statuses.get(&at) {
            fs::write(file("status.json"), format!("{:#}\n", status.0))?;
        }
    }
    for (name, words) in [
        ("history.txt", &["history", "--all"][..]),
        ("snapshots.txt", &["snapshot", "ls", "--all"]),
    ] {
        if let Ok(Some(output)) = round.output(0, words).await {
            fs::write(dir.join(name), [output.stdout, output.stderr].concat())?;
        }
    }
    Ok(())
}
