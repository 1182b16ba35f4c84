//! Measures how much of the database the agent uploads for each minute of writes.
//!
//! In: a filled database. Out: one sample for each minute: the bytes that the save stored (data, index and
//! manifest), and the size of the database. First come ten minutes in a row, with a compaction every five
//! minutes and a new full snapshot where the agent takes one. Then minutes with a compaction are repeated,
//! to show their spread: up to the revision of a minute before, and up to the present one.

use super::{Fallible, cluster::Places, load::Load, snapshot_runner::SnapshotRunner};
use serde::{Deserialize, Serialize};

/// The name of this measurement.
pub(super) const WAY: &str = "shares";
/// Minutes of writes before the first full snapshot.
pub(super) const WARM_UP: u64 = 5;
/// Minutes from one compaction to the next, as in kube-apiserver.
const EACH: u64 = 5;
/// The number of minutes in a row.
const LONG: u64 = 10;

/// What happened at the beginning of a minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Began {
    /// No compaction.
    Plain,
    /// A compaction up to the revision of a minute before.
    MinuteAgo,
    /// A compaction up to the present revision.
    Head,
}

impl Began {
    const fn minutes_ago(self) -> Option<u64> {
        match self {
            Self::Plain => None,
            Self::MinuteAgo => Some(1),
            Self::Head => Some(0),
        }
    }
}

/// One minute and its save.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Sample {
    pub(super) began: Began,
    /// Whether it belongs to the ten minutes in a row.
    pub(super) long: bool,
    /// Whether the agent stored a full snapshot.
    pub(super) base: bool,
    /// The number of bytes that were stored.
    pub(super) stored: u64,
    /// The size of the database file in bytes.
    pub(super) database: u64,
}

/// Takes all samples. `repeats`: how often each kind of compaction is measured alone.
pub(super) async fn measure(places: &Places, writes: u64, repeats: usize) -> Fallible<Vec<Sample>> {
    let mut load = Load::new(places, writes).await?;
    for _ in 0..WARM_UP {
        load.minute().await?;
    }
    load.compact(1).await?; // otherwise the first measured compaction would remove more than five minutes of writes
    let mut samples = Vec::new();
    let plain = |minute| minute % EACH != 0;
    let long = (1..=LONG).map(|minute| if plain(minute) { Began::Plain } else { Began::MinuteAgo });
    run(places, &mut load, "ten minutes", long, &mut samples).await?;
    samples.iter_mut().for_each(|sample| sample.long = true);
    for began in [Began::MinuteAgo, Began::Head] {
        for repeat in 1..=repeats {
            let name = format!("{began:?} {repeat} of {repeats}");
            let minutes = (1..=EACH).map(|minute| if plain(minute) { Began::Plain } else { began });
            run(places, &mut load, &name, minutes, &mut samples).await?;
        }
    }
    Ok(samples)
}

/// Saves a full snapshot, then takes one sample for each of these minutes.
async fn run(
    places: &Places,
    load: &mut Load,
    name: &str,
    minutes: impl Iterator<Item = Began>,
    samples: &mut Vec<Sample>,
) -> Fallible<()> {
    let snapshot_runner = SnapshotRunner::new(places, WAY).await?;
    snapshot_runner.save(Some(name)).await?;
    let mut before = snapshot_runner.stored().await?;
    for began in minutes {
        if let Some(minutes_ago) = began.minutes_ago() {
            load.compact(minutes_ago).await?;
        }
        load.minute().await?;
        let manifest = snapshot_runner.save(Some(name)).await?.manifest;
        let all = snapshot_runner.stored().await?;
        let sample = Sample {
            began,
            long: false,
            base: manifest.needs.is_empty(),
            stored: all - before,
            database: manifest.size,
        };
        let (stored, database) = (sample.stored / 1_000, sample.database / 1_000);
        eprintln!("{name}: {began:?}, {stored} KB of {database} KB");
        samples.push(sample);
        before = all;
    }
    snapshot_runner.clear().await
}
