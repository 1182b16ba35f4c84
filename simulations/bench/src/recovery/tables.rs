//! Writes the parts of `docs/internals/benchmarks.md` about recoveries and latency.

use super::{Measured, Round, chart, latency};
use crate::{Fallible, figures::Spread, page};
use sim_pace::Pace;

pub(super) fn part(all: &[Measured]) -> Fallible<String> {
    let rows = all.iter().map(row).collect::<Fallible<String>>()?;
    Ok(format!(
        "{}\n\n`make bench-recovery` measures this and writes this part, on {}.\n\n\
         ![Seconds from the failure to the first write, for the agents and for a script]({})\n\n\
         Two of three members lose their data while clients write about 200 keys a second. One of them is etcd's leader, \
         unless it is the survivor that saves. \
         The agents have the default settings. Seconds count from the failure to the first acknowledged write. Each figure \
         is the median of the rounds, with the least and the most. All members and the S3 server share the cores and the \
         disk. Values have 1 kB and do not compress, and `ETCD_SNAPSHOT_COUNT=1000` keeps etcd's log short.\n\n\
         - **During a save:** the survivor has just begun a regular save.\n\
         - **Long log, no page cache:** values have 20 kB, etcd's log still holds all of them, and all files are evicted \
         from the page cache every second, for the script too.\n\
         - **3 of 3 lost:** without a survivor there is no [early attempt](../protocol/detection.md#early-attempts).\n\n\
         The script begins at the moment of the failure. It downloads a snapshot on each machine, runs `etcdutl snapshot \
         restore` and starts etcd. It fences and compares nothing, and gives up a survivor's later writes. To keep most of \
         them, it must first run `etcdctl snapshot save` there and upload the file. The ratio is the agents' time \
         divided by ({} s + the script that saves first). An agent's memory is without the tools that it runs.\n\n\
         | database | rounds (at the slow pace) | failure to first write | loss confirmed after | script | script that saves first | ratio | peak MB of an agent |\n\
         |---|--:|--:|--:|--:|--:|--:|--:|\n{rows}",
        page::RECOVERY,
        page::machine()?,
        chart::FILE,
        early_window(),
    ))
}

pub(super) fn early_window() -> f64 {
    Pace::Production.timers().confirm_early().0 as f64 / 1000.0
}

fn row(measured: &Measured) -> Fallible<String> {
    let Measured { case, rounds } = measured;
    let seconds = |figure: fn(&Round) -> f64| Fallible::Ok(cell(&measured.spread(figure)?, 1));
    let ratio = |it: &Round| it.outage.first_write / (early_window() + it.script_with_save);
    Ok(format!(
        "| {case} | {} ({}) | **{}** | {} | {} | {} | {} | {:.0} |\n",
        rounds.len(),
        rounds.iter().filter(|it| it.outage.was_slow).count(),
        seconds(|it| it.outage.first_write)?,
        seconds(|it| it.outage.confirmed)?,
        seconds(|it| it.script)?,
        seconds(|it| it.script_with_save)?,
        cell(&measured.spread(ratio)?, 2),
        measured.spread(|it| it.peak_mb)?.most,
    ))
}

pub(super) fn cell(Spread { median, least, most, count, .. }: &Spread, digits: usize) -> String {
    if *count == 1 {
        format!("{median:.digits$}")
    } else {
        format!("{median:.digits$} ({least:.digits$} to {most:.digits$})")
    }
}

/// `all`: for each size in MB, what was measured through each member.
pub(super) fn latency_part(all: &[(u64, Vec<latency::Latency>)]) -> Fallible<String> {
    let mut paused = String::new();
    let mut rows = String::new();
    for (megabytes, members) in all {
        for latency::Latency { member, without, ratios } in members {
            let ratios = ratios.each_ref().map(|it| cell(it, 2)).join(" | ");
            paused += &format!("| {megabytes} MB | {member} | {} |\n", cell(without, 1));
            rows += &format!("| {megabytes} MB | {member} | {ratios} |\n");
        }
    }
    Ok(format!(
        "{}\n\n`make bench-recovery` measures this and writes this part, on {}.\n\n\
         The 99th percentile of etcd's write latency, for two clients that each send a write every {} ms. A write that \
         fails counts as 1 s. The member that saves, its agent and the S3 server have half of the cores, in place of a \
         machine of their own, and the bucket is in memory. Each of {} rounds has these periods of {} s or more.\n\n\
         - **Agents paused**, and **paused again** to show the noise.\n\
         - **Agents running**, between two saves.\n\
         - **Regular save:** the period ends when its manifest appears. Members are not compared for it.\n\
         - **Saves by hand:** one full snapshot after the other. Members are not compared for them.\n\
         - **Rehearsal:** a whole test of a restore on the node of the member that saves, while the agents are paused. All members \
         share its disk.\n\
         - **Only read:** the agents are paused, and a client reads etcd's snapshots and discards them.\n\n\
         | database | writes through | agents paused, ms |\n|---|---|--:|\n{paused}\n\
         The other periods, as multiples of that latency:\n\n\
         | database | writes through | paused again | agents running | regular save | saves by hand | rehearsal | only read |\n\
         |---|---|--:|--:|--:|--:|--:|--:|\n{rows}",
        page::LATENCY,
        page::machine()?,
        latency::EVERY.as_millis(),
        latency::ROUNDS,
        latency::PERIOD.as_secs(),
    ))
}
