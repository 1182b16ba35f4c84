//! Measures `keys restore` beside `snapshot get`.
//!
//! In: real agents and etcd. Out: a part of `docs/internals/benchmarks.md`. In each round keys are deleted and etcd is
//! compacted, so that only a snapshot has them.

use super::{
    Fallible,
    figures::Spread,
    growth::run_command,
    page,
    recovery::{Case, filled_cluster},
};
use etcd_client::{Client, CompactionOptions, DeleteOptions, GetOptions, Txn, TxnOp};
use sim_drill::{cluster::DrillOptions, host::Host};
use sim_pace::Pace;
use std::{
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

const KEYS: i64 = 10_000;
const PREFIX: &str = "deleted/";
const ROUNDS: usize = 3;
/// A regular save would slow down one of the two commands.
const SETTINGS: &[(&str, &str)] = &[("REQUORUM_SNAPSHOT_INTERVAL", "0s")];

/// Measures with a database of this size, and writes the page.
///
/// # Errors
/// If any step failed, because then a figure could be wrong.
pub async fn run(options: &DrillOptions, megabytes: u64, file: &Path) -> Fallible<String> {
    let options = DrillOptions { pace: Pace::Production, settings: SETTINGS, ..options.clone() };
    let cluster = filled_cluster(&options, megabytes.to_string().parse::<Case>()?).await?;
    let (host, copy) = (&cluster.hosts[0], cluster.dir().join("copy.db").display().to_string());
    let mut etcd = Client::connect([&host.client_url.url], None).await?;
    for batch in 0..KEYS / 100 {
        let put = |number| TxnOp::put(format!("{PREFIX}{batch}/{number}"), vec![7; 1000], None);
        etcd.txn(Txn::new().and_then((0..100).map(put).collect::<Vec<_>>())).await?;
    }
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let deleted = etcd.delete(PREFIX, Some(DeleteOptions::new().with_prefix())).await?;
        let revision = deleted.header().ok_or("an answer has no header")?.revision();
        run_command(host, "save").await?;
        etcd.compact(revision, Some(CompactionOptions::new().with_physical())).await?;
        let [get, _] = timed(host, &format!("snapshot get latest {copy}")).await?;
        std::fs::remove_file(&copy)?;
        let words = format!(
            "keys restore --prefix {PREFIX} --revision {} --because test --yes",
            revision - 1
        );
        let [restore, peak] = timed(host, &words).await?;
        let count = GetOptions::new().with_prefix().with_count_only();
        if etcd.get(PREFIX, Some(count)).await?.count() != KEYS {
            return Err("not all keys are back".into());
        }
        rounds.push([get, restore, restore / get, peak]);
    }
    let part = format!(
        "{}\n\n`make bench-keys` measures this and writes this part, on {}.\n\n\
         `keys restore` writes {KEYS} deleted keys of 1 kB back into a cluster of three members, from a full snapshot of \
         {megabytes} MB. Each figure is the median of {ROUNDS} rounds, with the least and the most.\n\n\
         | `snapshot get`, s | `keys restore`, s | ratio | its peak MB |\n|--:|--:|--:|--:|\n|{}\n",
        page::KEYS,
        page::machine()?,
        cells(&rounds).ok_or("no rounds")?,
    );
    page::write_part(file, &part)?;
    Ok(part)
}

/// A table row with the spread of each figure.
pub(super) fn cells(rounds: &[[f64; 4]]) -> Option<String> {
    let cell = |at: usize| {
        let Spread { median, least, most, .. } = Spread::of(rounds.iter().map(|round| round[at]))?;
        Some(format!(" {median:.1} ({least:.1} to {most:.1}) |"))
    };
    (0..4).map(cell).collect()
}

/// The seconds and the peak memory in MB of a command.
pub(super) async fn timed(host: &Host, words: &str) -> Fallible<[f64; 2]> {
    let mut command =
        tokio::process::Command::new(std::env::current_exe()?.with_file_name("requorum"));
    command.args(words.split(' ')).env_clear().envs(host.env()).stdout(Stdio::null());
    let (began, mut peak) = (Instant::now(), 0.0);
    let mut child = command.kill_on_drop(true).spawn()?;
    let pid = child.id().ok_or("it has ended")?;
    loop {
        if let Ok(ended) = tokio::time::timeout(Duration::from_millis(10), child.wait()).await {
            let measured = ended?.success().then(|| [began.elapsed().as_secs_f64(), peak]);
            return measured.ok_or_else(|| format!("`{words}` failed").into());
        }
        peak = super::ways::peak(pid).unwrap_or(peak); // it may be ending
    }
}
