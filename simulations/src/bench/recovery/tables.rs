//! Writes the part of `docs/benchmarks.md` about recoveries, and says for each case whether its goal is met.

use super::{Measured, chart};
use crate::{
    bench::{Fallible, figures::Spread, page},
    pace::Pace,
};

/// Below this size in MB a recovery should take no time for the data.
const SMALL: u64 = 100;

pub(super) fn part(all: &[Measured]) -> Fallible<String> {
    let (seconds, goals): (String, String) = all.iter().map(|it| (seconds(it), goal(it))).unzip();
    let latencies: String = all.iter().filter_map(latency).collect();
    Ok(format!(
        "{}\n\n`make bench-recovery` measures this and writes this part, on {}.\n\n\
         ![Seconds until the first write, for the agents and for a script]({})\n\n\
         All three members lose their data, or etcd's leader and another one. Seconds count from an agent's first report \
         of a lost quorum to the first acknowledged write; both are seen up to 0.1 s late. The cluster is down for longer: \
         the agents confirm a loss for {} s before that report, or for {} s with the short timers of drills. In that time \
         they [prepare the restore](protocol.md#preparing-a-restore).\n\n\
         The script downloads a snapshot on each machine, runs `etcdutl snapshot restore` and starts etcd. It fences and \
         compares nothing, and gives up a survivor's later writes. All members and the S3 server share the machine, and \
         the agents' cluster idles while the script runs. Each figure is the median of the rounds, with the least and \
         the most. An agent's memory is without the tools that it runs.\n\n\
         | database | rounds | 3 of 3 lost | 2 of 3 lost | script | its start of etcd | peak MB of an agent |\n\
         |---|--:|--:|--:|--:|--:|--:|\n{seconds}\n\
         The slower of the two losses, beside its goal:\n\n\
         | database | ratio to the script | goal | at most, s | measured, s | |\n\
         |---|--:|---|--:|--:|---|\n{goals}\n\
         The 99th percentile of etcd's write latency in ms, for one client that writes again after 2 ms. It is measured in \
         turn with the agents paused, with them at the fast pace, and while a follower's agent saves full snapshots. The \
         goal is at most 1.1 times the first. The client gives a write up after 1 s, and counts that time.\n\n\
         | database | without agents | with agents | ratio | during saves | ratio |\n\
         |---|--:|--:|--:|--:|--:|\n{latencies}",
        page::RECOVERY,
        page::machine()?,
        chart::FILE,
        Pace::Production.timers().confirm.0 / 1000,
        Pace::Quick.timers().confirm.0 / 1000,
    ))
}

fn seconds(measured: &Measured) -> String {
    let Measured { case, all_lost, two_lost, manual, etcd_start, peak_mb, .. } = measured;
    let cells = [all_lost, two_lost, manual, etcd_start].map(cell);
    format!("| {case} | {} | {} | {peak_mb:.0} |\n", manual.count, cells.join(" | "))
}

fn cell(Spread { median, least, most, count, .. }: &Spread) -> String {
    if *count == 1 {
        format!("{median:.1}")
    } else {
        format!("{median:.1} ({least:.1} to {most:.1})")
    }
}

fn latency(measured: &Measured) -> Option<String> {
    let [without, beside, saving] = measured.latency.as_ref()?;
    let compared = |with: &Spread| format!("{} | {:.2}", cell(with), with.median / without.median);
    Some(format!(
        "| {} | {} | {} | {} |\n",
        measured.case,
        cell(without),
        compared(beside),
        compared(saving)
    ))
}

fn goal(measured: &Measured) -> String {
    let (case, manual) = (measured.case, measured.manual.median);
    let (goal, most) = match case.pace {
        _ if case.megabytes < SMALL => ("3 s", 3.0),
        Pace::Quick => ("1.1 times the script's time", 1.1 * manual),
        Pace::Production => (
            "3 s more than etcd's start, and at most half the script's time",
            (measured.etcd_start.median + 3.0).min(manual / 2.0),
        ),
    };
    let took = measured.all_lost.median.max(measured.two_lost.median);
    let verdict = if took <= most { "met" } else { "**not met**" };
    format!("| {case} | {:.2} | {goal} | {most:.1} | {took:.1} | {verdict} |\n", took / manual)
}
