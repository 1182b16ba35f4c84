//! The load on the database: it is filled, written to, and compacted.
//!
//! In: a number of bytes or writes. Out: a changed database. A minute is a number of writes, at 300 a
//! second, which are made as fast as etcd accepts them. Values have 1 KB and do not compress. After the
//! database is filled, each write overwrites a random key in a transaction of its own.

use super::{Fallible, cluster::Places};
use etcd_client::{Client, CompactionOptions, GetOptions, Txn, TxnOp};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The bytes that one write takes in the database: three of 1.1 KB fit on a page of 4 KiB.
pub(super) const ENTRY: u64 = 1_365;
/// Bytes of a value.
const VALUE: usize = 1_000;
/// The number of writes under way at the same time.
const LANES: u64 = 32;
/// The puts in one transaction while the database is filled, and the bytes of each value.
pub(super) const SMALL_VALUES: (u64, usize) = (100, VALUE);
pub(super) const LARGE_VALUES: (u64, usize) = (10, 20_000);
const PREFIX: &str = "key/";
/// How long etcd may take to start.
const START: Duration = Duration::from_secs(60);

fn key(number: u64) -> String {
    format!("{PREFIX}{number}")
}

fn value(random: &mut fastrand::Rng, size: usize) -> Vec<u8> {
    let mut value = vec![0; size];
    random.fill(&mut value);
    value
}

/// Fills the database until it has this size.
pub(super) async fn fill(url: &str, bytes: u64) -> Fallible<()> {
    fill_with(url, bytes, SMALL_VALUES).await
}

pub(super) async fn fill_with(
    url: &str,
    bytes: u64,
    (batch, length): (u64, usize),
) -> Fallible<()> {
    let began = Instant::now();
    let mut client = loop {
        if let Ok(mut client) = Client::connect([url], None).await
            && client.status().await.is_ok()
        {
            break client;
        }
        if began.elapsed() > START {
            return Err("etcd does not answer".into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    let mut random = fastrand::Rng::with_seed(1);
    let (mut written, mut size) = (0, 0);
    while size < bytes {
        let puts: Vec<TxnOp> = (written..written + batch)
            .map(|number| TxnOp::put(key(number), value(&mut random, length), None))
            .collect();
        client.txn(Txn::new().and_then(puts)).await?;
        written += batch;
        size = u64::try_from(client.status().await?.db_size())?;
    }
    let (megabytes, took) = (size / 1_000_000, began.elapsed().as_secs());
    eprintln!("filled: {written} keys, {megabytes} MB, in {took} s");
    Ok(())
}

/// Clients of a filled database.
pub(super) struct Load {
    client: Client,
    keys: u64,
    /// The number of writes in a minute.
    writes: u64,
}

impl Load {
    pub(super) async fn new(places: &Places, writes: u64) -> Fallible<Self> {
        let mut client = Client::connect([&places.etcd], None).await?;
        let counted = GetOptions::new().with_prefix().with_count_only();
        let keys = u64::try_from(client.get(PREFIX, Some(counted)).await?.count())?;
        Ok(Self { client, keys, writes })
    }

    /// Makes the writes of one minute.
    pub(super) async fn minute(&mut self) -> Fallible<()> {
        // the seed differs each time, because writing the same values again would change nothing
        let seed = u64::try_from(self.head().await?)?;
        let mut lanes = JoinSet::new();
        for lane in 0..LANES {
            let share = (self.writes + lane) / LANES; // the shares add up to `writes`
            let mut random = fastrand::Rng::with_seed(seed.wrapping_mul(LANES).wrapping_add(lane));
            let (mut client, keys) = (self.client.clone(), self.keys);
            lanes.spawn(async move {
                for _ in 0..share {
                    client.put(key(random.u64(0..keys)), value(&mut random, VALUE), None).await?;
                }
                Ok::<(), etcd_client::Error>(())
            });
        }
        while let Some(ended) = lanes.join_next().await {
            ended??;
        }
        Ok(())
    }

    /// Compacts the history up to this many minutes ago. Returns once the space is free.
    pub(super) async fn compact(&mut self, minutes_ago: u64) -> Fallible<()> {
        let revision = self.head().await? - i64::try_from(minutes_ago * self.writes)?;
        let options = CompactionOptions::new().with_physical();
        self.client.compact(revision, Some(options)).await?;
        Ok(())
    }

    async fn head(&mut self) -> Fallible<i64> {
        let status = self.client.status().await?;
        let header = status.header().ok_or("etcd's status has no header")?;
        Ok(header.revision())
    }
}
