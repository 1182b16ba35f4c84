//! Measures the whole bill of a cluster that holds Kubernetes' kind of data.
//!
//! In: real agents and etcd with the default settings. Out: a part of `docs/internals/benchmarks.md`. Bytes and requests
//! are counted in a run, and [`months`] extrapolates them.

mod months;
pub(crate) mod objects;

use super::{Fallible, cost::counted, page};
use agent_ports::requests::{RequestKind, Requests};
use agent_runtime::report::{
    cost::{PRICES, usd_per_month},
    storage_cost::{mean_days, storage_usd},
};
use futures::future::try_join_all;
use months::Sizes;
use objects::{COMPACTION, Objects, WRITES};
use protocol::wire::parse_manifest;
use sim_drill::{
    cluster::{Cluster, DrillOptions},
    host::Host,
    status::Status,
};
use sim_pace::Pace;
use sim_stores::stores::PREFIX;
use std::{
    path::Path,
    time::{Duration, Instant},
};

/// The size of the database in MB, and whether `snapshot.db` is kept. Two large clusters at once can overload two
/// cores, and then they never reach the slow pace.
const CASES: [&[(u64, bool)]; 2] = [&[(100, true), (1000, false)], &[(1000, true)]];
const WITHOUT_EXPORT: &[(&str, &str)] = &[("REQUORUM_SNAPSHOT_EXPORT", "off")];
const EXPORTS_A_DAY: f64 = 96.0;
/// Bytes of a part of an upload.
const PART: u64 = 8 << 20;

/// Measures for so many minutes, and writes the page.
///
/// # Errors
/// If any step failed, because then a figure could be wrong.
pub async fn run(options: &DrillOptions, minutes: u32, file: &Path) -> Fallible<String> {
    let mut rows = String::new();
    for cases in CASES {
        rows += &side_by_side(options, cases, minutes).await.inspect(|it| eprint!("{it}"))?;
    }
    let part = format!(
        "{}\n\n`make bench-storage` measures this and writes this part, on {}.\n\n\
         Three agents with the default settings and DynamoDB. Nine in ten values are generated pods of about 3 kB, the \
         others 2 kB of noise. {WRITES} random keys a second are overwritten, and etcd is compacted every {COMPACTION} s. \
         Bytes and requests were counted for {minutes} minutes. The agents' code for chains and retention extrapolates \
         them to the sixth week with `REQUORUM_PRUNE=automatic`, and adds the requests for new chains and for pruning. Old \
         versions are those of the [templates' lifecycle rules](../reference/aws.md#versioning-and-lifecycle). The last \
         four columns are USD a month, at [list prices](../reference/aws.md#cost).\n\n\
         | database, MB | `snapshot.db` | full snapshot, MB | incremental, MB | saved in a day, times the database | kept, GB | requests | kept | old versions | total |\n\
         |--:|---|--:|--:|--:|--:|--:|--:|--:|--:|\n{rows}",
        page::STORAGE,
        page::machine()?,
    );
    page::write_part(file, &part)?;
    Ok(part)
}

async fn side_by_side(
    options: &DrillOptions,
    cases: &[(u64, bool)],
    minutes: u32,
) -> Fallible<String> {
    let mut clusters = Vec::new();
    for &(megabytes, exports) in cases {
        let settings = if exports { &[] } else { WITHOUT_EXPORT };
        let options = DrillOptions { pace: Pace::Production, settings, ..options.clone() };
        let mut cluster = Cluster::start(&options).await?;
        cluster.ready().await?;
        cluster.hosts.iter_mut().for_each(Host::kill_agent); // they would save while it is filled
        let objects =
            Objects::fill(&cluster.hosts[0].client_url.url, megabytes * 1_000_000).await?;
        clusters.push((cluster, objects, exports));
    }
    eprintln!("waiting for the slow pace, then counting for {minutes} minutes");
    let rows = clusters
        .iter_mut()
        .map(|(cluster, objects, exports)| row(cluster, objects, *exports, minutes));
    Ok(try_join_all(rows).await?.concat())
}

async fn row(
    cluster: &mut Cluster,
    objects: &mut Objects,
    exports: bool,
    minutes: u32,
) -> Fallible<String> {
    cluster.hosts.iter_mut().try_for_each(Host::start_agent)?;
    let cluster = &*cluster;
    let writing = async {
        let (mut ticks, mut failed) =
            (tokio::time::interval(Duration::from_millis(1000 / WRITES)), 0);
        loop {
            ticks.tick().await;
            if let Err(why) = objects.write().await {
                failed += 1; // one a minute may, on a busy machine: that hardly changes the count
                if failed > minutes {
                    return why;
                }
            }
        }
    };
    let (mut requests, sizes) = tokio::select! {
        why = writing => return Err(why),
        counted = count(cluster, minutes) => counted?,
    };
    let steady = months::steady(sizes);
    let parts = (sizes.base.div_ceil(PART) + 1) as f64;
    *requests.entry(RequestKind::S3Writes).or_default() += (steady.chains * parts / 24.0) as u64;
    *requests.entry(RequestKind::S3Reads).or_default() += (steady.reads / 24.0) as u64;
    let export = if exports { sizes.database as f64 } else { 0.0 };
    let old = steady.added * mean_days(7) + export * EXPORTS_A_DAY * mean_days(1);
    let usd = [usd_per_month(&requests), storage_usd(steady.kept + export), storage_usd(old)];
    let [database, base, pack] =
        [sizes.database, sizes.base, sizes.pack].map(|bytes| bytes as f64 / 1e6);
    Ok(format!(
        "| {database:.0} | {} | {base:.0} | {pack:.2} | {:.1} | {:.1} |{} {:.2} |\n",
        if exports { "yes" } else { "no" },
        steady.added / sizes.database as f64,
        steady.kept / 1e9,
        usd.map(|usd| format!(" {usd:.2} |")).concat(),
        usd.iter().sum::<f64>(),
    ))
}

/// The requests of an hour at the slow pace, and the sizes of the snapshots.
async fn count(cluster: &Cluster, minutes: u32) -> Fallible<(Requests, Sizes)> {
    let is_slow =
        async |it: &Cluster| it.statuses().await?.iter().all(Status::is_slow).then_some(());
    cluster.until("the agents go to the slow pace", is_slow).await?;
    let (before, began) = (counted(cluster), Instant::now());
    tokio::time::sleep(minutes * Duration::from_secs(60)).await;
    let hours = began.elapsed().as_secs_f64() / 3600.0;
    let per_hour = counted(cluster)
        .into_iter()
        .zip(before)
        .map(|(now, then)| ((now - then) as f64 / hours) as u64);
    let requests = PRICES.iter().map(|(kind, _)| *kind).zip(per_hour).collect();

    let store = cluster.stores.store().await?;
    let (listed, mut packs) = (store.list_stored(PREFIX).await?, Vec::new());
    let mut sizes = Sizes { database: 0, base: 0, pack: 0 };
    for object in listed.iter().filter(|object| object.key.contains("/snap/")) {
        let manifest = store.get(&object.key, usize::MAX).await?.ok_or("a manifest is gone")?;
        let manifest = parse_manifest(&manifest.bytes)?;
        let data =
            listed.iter().find(|it| it.key.ends_with(&manifest.data)).ok_or("its data is gone")?;
        sizes.database = manifest.size;
        if manifest.needs.is_empty() {
            sizes.base = data.size;
        } else if object.age.is_some_and(|age| age < u64::from(minutes) * 60) {
            packs.push(data.size);
        }
    }
    if packs.len() * 10 < minutes as usize * 9 {
        return Err(format!(
            "only {} incremental snapshots were saved: use an idle machine",
            packs.len()
        )
        .into());
    }
    Ok((requests, Sizes { pack: packs.iter().sum::<u64>() / packs.len() as u64, ..sizes }))
}
