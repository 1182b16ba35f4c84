//! Writes the parts of `docs/internals/benchmarks.md` about recoveries and latency.

use super::{Measured, chart, latency};
use crate::{Fallible, figures::Spread, page};
use sim_pace::Pace;

pub(super) fn part(all: &[Measured]) -> Fallible<String> {
    let seconds: String = all.iter().map(seconds).collect();
    Ok(format!(
        "{}\n\n`make bench-recovery` measures this and writes this part, on {}.\n\n\
         ![Seconds until the first write, for the agents and for a script]({})\n\n\
         All three members lose their data, or etcd's leader and another one. Seconds count from an agent's first report \
         of a lost quorum to the first acknowledged write; both are seen up to 0.1 s late. The cluster is down for longer: \
         the agents confirm a loss for {} s before that report, or for {} s with the short timers of drills. In that time \
         they [prepare the restore](../protocol.md#preparing-a-restore). All three do that on the same cores and the same disk \
         here, so a large database may need a longer window: a higher `ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT`.\n\n\
         The script downloads a snapshot on each machine, runs `etcdutl snapshot restore` and starts etcd. It fences and \
         compares nothing, and gives up a survivor's later writes. To keep most of them, it must first run `etcdctl \
         snapshot save` there and upload the file. All members and the S3 server share the machine, and the agents are \
         paused while the script runs. With short timers they save no regular snapshots. Each figure is the median of \
         the rounds, with the least and the most. An agent's memory is without the tools that it runs.\n\n\
         | database | rounds | 3 of 3 lost | 2 of 3 lost | script | script that saves first | etcd's start | peak MB of an agent |\n\
         |---|--:|--:|--:|--:|--:|--:|--:|\n{seconds}",
        page::RECOVERY,
        page::machine()?,
        chart::FILE,
        Pace::Production.timers().confirm.0 / 1000,
        Pace::Quick.timers().confirm.0 / 1000,
    ))
}

fn seconds(measured: &Measured) -> String {
    let Measured {
        case, all_lost, two_lost, manual, manual_with_save, etcd_start, peak_mb, ..
    } = measured;
    let cells = [all_lost, two_lost, manual, manual_with_save, etcd_start].map(|it| cell(it, 1));
    format!("| {case} | {} | {} | {peak_mb:.0} |\n", manual.count, cells.join(" | "))
}

fn cell(Spread { median, least, most, count, .. }: &Spread, digits: usize) -> String {
    if *count == 1 {
        format!("{median:.digits$}")
    } else {
        format!("{median:.digits$} ({least:.digits$} to {most:.digits$})")
    }
}

/// `all`: for each size in MB, what was measured through each member.
pub(super) fn latency_part(all: &[(u64, Vec<latency::Latency>)]) -> Fallible<String> {
    let mut rows = String::new();
    for (megabytes, members) in all {
        for latency::Latency { member, without, ratios } in members {
            let ratios = ratios.each_ref().map(|it| cell(it, 2)).join(" | ");
            rows += &format!("| {megabytes} MB | {member} | {} | {ratios} |\n", cell(without, 1));
        }
    }
    Ok(format!(
        "{}\n\n`make bench-recovery` measures this and writes this part, on {}.\n\n\
         The 99th percentile of etcd's write latency, for two clients that each send a write every {} ms. A write that \
         fails counts as 1 s. The member that saves, its agent and the S3 server have half of the cores, in place of a \
         machine of their own, and the bucket is in memory. Each of {} rounds has these periods of {} s or more. Ratios \
         are to the first.\n\n\
         - **Agents paused**, and **paused again** to show the noise.\n\
         - **Agents running**, between two saves.\n\
         - **Regular save:** the period ends when its manifest appears. Members are not compared for it.\n\
         - **Saves by hand:** one full snapshot after the other, each with HashKV.\n\
         - **Only read:** the agents are paused, and a client reads etcd's snapshots and discards them.\n\n\
         | database | writes through | agents paused, ms | paused again | agents running | regular save | saves by hand | only read |\n\
         |---|---|--:|--:|--:|--:|--:|--:|\n{rows}",
        page::LATENCY,
        page::machine()?,
        latency::EVERY.as_millis(),
        latency::ROUNDS,
        latency::PERIOD.as_secs(),
    ))
}
