//! Writes `docs/internals/benchmarks.md`.
//!
//! In: the figures. Out: a page that names the machine.

use super::{
    Fallible,
    figures::{Minutes, SnapshotFigures, Spread},
    shares::Sample,
    ways::LINKS,
};

/// Rows of the table of seconds: the row's name, the row that it is compared with, a description.
const ROWS: [(&str, &str, &str); 12] = [
    ("raw", "raw", "etcd's snapshot stream, discarded"),
    ("etcdctl", "raw", "`etcdctl snapshot save` to a file, then the upload of the file"),
    ("save-full", "raw", "requorum saves a full snapshot, manifest included"),
    ("save-full-proven", "raw", "the same, with a check of its content"),
    ("save-base", "raw", "requorum saves the full snapshot of a new chain, and records its blocks"),
    ("save-base-proven", "raw", "the same, with a check of its content"),
    ("save-incremental", "raw", "requorum saves what one minute of writes has changed"),
    ("save-incremental-proven", "raw", "the same, with a check of its content"),
    ("etcdutl", "etcdutl", "`etcdutl snapshot restore` of a local file"),
    ("restore", "etcdutl", "requorum restores a full snapshot from S3"),
    ("restore-chain", "etcdutl", "requorum restores the end of a chain from S3"),
    ("cp-fsync", "etcdutl", "a copy of a local file, with fsync"),
];
/// Rows for tools, whose memory is not measured.
const TOOLS: [&str; 3] = ["etcdctl", "etcdutl", "cp-fsync"];
/// Rows of the table of shares.
const SHARES: [(Minutes, &str); 4] = [
    (Minutes::Plain, "without a compaction"),
    (Minutes::MinuteAgo, "after a compaction up to a minute ago"),
    (Minutes::Head, "after a compaction up to the present revision"),
    (Minutes::Ten, "ten in a row, with a compaction up to a minute ago every five (mean)"),
];

/// The heading of the part that `bench-growth` writes.
pub(super) const GROWTH: &str = "## Growth";
/// The heading of the part that `bench-recovery` writes.
pub(super) const RECOVERY: &str = "## Recovery";
/// The heading of its part for `--links`.
pub(super) const LINK: &str = "## Over a link";
/// The heading of its part for `--redundancy`.
pub(super) const REDUNDANCY: &str = "## Back to full redundancy";
/// The heading of its part for `--latency`.
pub(super) const LATENCY: &str = "## Write latency";
/// The heading of the part that `bench-cost` writes.
pub(super) const COST: &str = "## Cost";
/// The heading of the part that `bench-storage` writes.
pub(super) const STORAGE: &str = "## The whole bill";
/// The heading of the part that `bench-keys` writes.
pub(super) const KEYS: &str = "## Getting keys back";
/// The heading of the part that `bench-keys --kube` writes.
pub(super) const KUBE: &str = "## Listing deleted objects";

/// Replaces the part of the page that begins with the same heading, and keeps those of the other benchmarks.
pub(super) fn write_part(file: &std::path::Path, part: &str) -> std::io::Result<()> {
    std::fs::write(file, with_part(&std::fs::read_to_string(file).unwrap_or_default(), part))
}

fn with_part(page: &str, part: &str) -> String {
    let headings = [GROWTH, RECOVERY, LINK, REDUNDANCY, LATENCY, COST, STORAGE, KEYS, KUBE];
    let (mut parts, mut rest) = (Vec::new(), page);
    for heading in headings.iter().rev() {
        let (before, old) = rest.split_at(rest.find(heading).unwrap_or(rest.len()));
        parts.insert(0, if part.starts_with(heading) { part } else { old });
        rest = before;
    }
    parts.insert(
        0,
        if headings.iter().any(|heading| part.starts_with(heading)) { rest } else { part },
    );
    let parts = parts.into_iter().map(str::trim_end).filter(|part| !part.is_empty());
    parts.collect::<Vec<_>>().join("\n\n") + "\n"
}

/// The part of the page about snapshots.
pub(super) fn page(figures: &SnapshotFigures, rounds: usize, writes: u64) -> Fallible<String> {
    let machine = machine()?;
    let (least, most) = figures.sizes();
    let (least, most) = (least / 1_000_000, most / 1_000_000);
    let (seconds, shares) = (seconds(figures), shares(figures));
    let (small, large) = figures.databases();
    let (small, large) = (small / 1_000_000, large / 1_000_000);
    let bases = figures.minutes(Minutes::Ten).iter().filter(|minute| minute.base).count();
    Ok(format!(
        "# Benchmarks\n\n\
         `make bench-snapshots` measures and writes all above [Growth](#growth). The database has {least} to {most} MB, in \
         values of 1 KB that do not compress. Each way is measured {rounds} times, each time in a process of its \
         own. etcd and an S3 server that keeps its objects in memory run on the same machine: {machine}.\n\n\
         ## Seconds\n\n\
         {seconds}\n\n\
         `ratio` compares the medians of a way and of the one named beside it. Peak memory is that of the process \
         that saves or restores, without the tools that it runs. To check the content of a snapshot, the agent \
         counts the keys in the stream and asks etcd for HashKV. It does so after the data and before the manifest, to \
         find doubtful snapshots. etcdutl also checks the file's hash, raises the revisions and marks them as \
         compacted, as requorum's restores do. The restored chain has a full snapshot and {LINKS} incremental \
         ones, each with one minute of writes. Its end has the same content as the full snapshot that is \
         restored.\n\n\
         ## What a minute uploads\n\n\
         {shares}\n\n\
         The database has {small} to {large} MB; it grows until the space that compactions free is used again. A \
         minute is {writes} puts, each in a transaction of its own. They overwrite random keys as fast as etcd \
         accepts them, and etcd commits after every 30 of them, as at 300 writes a second. The figures include \
         all that a save stores: blocks, index and manifest. A compaction covers five minutes of writes, and is \
         complete before the minute begins. Of the ten minutes in a row {bases} stored a new full snapshot, \
         because the incremental ones had outgrown half of its size. The minutes of the other lines stored \
         none.\n",
    ))
}

fn seconds(figures: &SnapshotFigures) -> String {
    let mut lines = vec![
        "| way | | median s | min | max | ratio | to | peak MB |".to_owned(),
        "|---|---|--:|--:|--:|--:|---|--:|".to_owned(),
    ];
    for (row, to, what) in ROWS {
        let (Some(took), Some(ratio)) = (figures.seconds(row), figures.ratio(row, to)) else {
            continue;
        };
        let Spread { median, least, most, .. } = took;
        let peak = figures.peak(row).filter(|_| !TOOLS.contains(&row));
        let peak = peak.map_or_else(|| "–".to_owned(), |peak| format!("{peak:.0}"));
        lines.push(format!(
            "| {row} | {what} | {median:.2} | {least:.2} | {most:.2} | {ratio:.2} | {to} | {peak} |"
        ));
    }
    lines.join("\n")
}

fn shares(figures: &SnapshotFigures) -> String {
    let mut lines = vec![
        "| a minute of writes | % of the database | min | max | MB | minutes |".to_owned(),
        "|---|--:|--:|--:|--:|--:|".to_owned(),
    ];
    for (minutes, what) in SHARES {
        let (Some(share), Some(spread)) = (figures.share(minutes), figures.shares(minutes)) else {
            continue;
        };
        let Spread { least, most, count, .. } = spread;
        let megabytes = mean_megabytes(&figures.minutes(minutes));
        let [share, least, most] = [share, least, most].map(|share| share * 100.0);
        lines.push(format!(
            "| {what} | {share:.2} | {least:.2} | {most:.2} | {megabytes:.1} | {count} |"
        ));
    }
    lines.join("\n")
}

fn mean_megabytes(minutes: &[Sample]) -> f64 {
    let all: u64 = minutes.iter().map(|minute| minute.stored).sum();
    all as f64 / 1_000_000.0 / minutes.len() as f64
}

/// The machine, and how this program was built.
pub(super) fn machine() -> Fallible<String> {
    let cpus = std::fs::read_to_string("/proc/cpuinfo")?;
    let names: Vec<&str> =
        cpus.lines().filter_map(|line| line.strip_prefix("model name")).collect();
    let name = names.first().map_or("unknown", |name| name.trim_start_matches([' ', '\t', ':']));
    let memory = std::fs::read_to_string("/proc/meminfo")?;
    let total = memory.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kilobytes: u64 =
        total.and_then(|rest| rest.split_whitespace().next()).unwrap_or("0").parse()?;
    let build = if cfg!(debug_assertions) { "a development build" } else { "a release build" };
    Ok(format!("{} cores ({name}, {} GB of memory), {build}", names.len(), kilobytes >> 20))
}

#[cfg(test)]
mod tests {
    use super::with_part;

    #[test]
    fn each_benchmark_replaces_only_its_own_part() {
        let parts = ["## Recovery\n\nr\n", "# Title\n\ns\n", "## Growth\n\ng\n"];
        let page = parts.iter().fold(String::new(), |page, part| with_part(&page, part));
        assert_eq!(page, "# Title\n\ns\n\n## Growth\n\ng\n\n## Recovery\n\nr\n");
        assert_eq!(with_part(&page, "## Growth\n\nnew\n"), page.replace("\ng\n", "\nnew\n"));
    }
}
