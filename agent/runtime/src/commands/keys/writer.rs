//! Writes keys in conditional transactions that are as large as etcd allows.

use super::past::{Sources, problem};
use crate::{
    exit::{Code, Problem},
    report::keys::escaped,
};
use agent_ports::keys::{KeyWrite, KeysError, LiveKeys, StoredKey, WRITES_MAX};
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeSet;

/// The most bytes in one transaction. etcd accepts 1.5 MiB by default.
const BYTES_MAX: usize = 1 << 20;
/// How many values are read at the same time.
const READS_AT_ONCE: usize = 16;

/// A key to write, and the revision of its present value; 0 if it is missing.
pub(super) type Planned = (StoredKey, u64);

pub(super) async fn check_permission(live: &dyn LiveKeys, keys: &[&[u8]]) -> Result<(), Problem> {
    let mut open = Vec::from_iter(keys.chunks(WRITES_MAX));
    while let Some(part) = open.pop() {
        let refusal = match live.write_refusal(part).await {
            Err(KeysError::TooLarge(_)) => {
                // A single key that is too large is reported when it is written.
                open.extend(part.chunks(part.len().div_ceil(2)).filter(|_| part.len() > 1));
                continue;
            }
            answer => answer.map_err(problem)?,
        };
        if let Some(why) = refusal {
            let text = "nothing was written: this etcd user may not write all of these keys";
            return Err(Problem::new(Code::Failed, text)
                .because(why)
                .next("set ETCDCTL_USER to a user who may"));
        }
    }
    Ok(())
}

/// Adds the command to the history, before its first write. The error is a warning: it goes on if the stores are down.
pub(super) async fn record(
    sources: &Sources<'_, '_>,
    by: String,
    text: String,
) -> Result<(), String> {
    let unrecorded = |why: String| format!("the command was not recorded in the history: {why}");
    let catalog = sources.catalog().await.map_err(|why| unrecorded(why.clause()))?;
    if catalog.executor.known_cluster().await.is_some_and(|own| own != catalog.uid) {
        return Err(unrecorded("the prefix belongs to another cluster".into()));
    }
    let recorded = catalog.executor.record_command(&catalog.ctrl, "keys", by, text);
    recorded.await.map_err(|why| unrecorded(why.to_string()))
}

pub(super) struct Writer<'a> {
    live: &'a dyn LiveKeys,
    pub(super) written: usize,
    /// The keys whose condition has failed.
    pub(super) changed: BTreeSet<Vec<u8>>,
    /// The keys whose conditional write etcd has refused as too large.
    pub(super) too_large: BTreeSet<Vec<u8>>,
}

impl<'a> Writer<'a> {
    pub(super) const fn new(live: &'a dyn LiveKeys) -> Self {
        Self { live, written: 0, changed: BTreeSet::new(), too_large: BTreeSet::new() }
    }

    /// Writes what `reads` return, in order, beginning with a new transaction.
    pub(super) async fn write(
        &mut self,
        reads: impl Iterator<Item: Future<Output = Result<KeyWrite, Problem>>>,
    ) -> Result<(), Problem> {
        let mut writes = stream::iter(reads).buffered(READS_AT_ONCE);
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while let Some(next) = writes.next().await.transpose().map_err(stopped)? {
            let size = 2 * next.key.len() + next.value.len();
            if batch.len() == WRITES_MAX || bytes + size > BYTES_MAX {
                self.write_batch(&std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
            bytes += size;
            batch.push(next);
        }
        self.write_batch(&batch).await
    }

    /// Halves a transaction if one of its keys has changed, or if this etcd has lower limits.
    async fn write_batch(&mut self, batch: &[KeyWrite]) -> Result<(), Problem> {
        let mut open = vec![batch];
        while let Some(part) = open.pop().filter(|part| !part.is_empty()) {
            match self.live.write(part).await {
                Ok(true) => self.written += part.len(),
                Ok(false) | Err(KeysError::TooLarge(_)) if part.len() > 1 => {
                    let (first, second) = part.split_at(part.len() / 2);
                    open.extend([second, first]);
                }
                Ok(false) => drop(self.changed.insert(part[0].key.clone())),
                Err(KeysError::TooLarge(_)) => drop(self.too_large.insert(part[0].key.clone())),
                Err(error) => {
                    let sentence = format!("writing stopped at {}", escaped(&part[0].key));
                    return Err(stopped(Problem { sentence, ..problem(error) }));
                }
            }
        }
        Ok(())
    }

    pub(super) fn has_skipped(&self, key: &[u8]) -> bool {
        self.changed.contains(key) || self.too_large.contains(key)
    }

    pub(super) fn finish(&self, revision: u64) -> Result<(), Problem> {
        if self.too_large.is_empty() {
            return Ok(());
        }
        let keys = Vec::from_iter(self.too_large.iter().map(|it| escaped(it)));
        Err(Problem::new(Code::PartlyWritten, "some values were too large to write")
            .because(format!("etcd's --max-request-bytes does not allow a conditional write of {}", keys.join(", ")))
            .next(format!("raise that limit, or pipe `requorum keys get KEY --revision {revision}` into `etcdctl put KEY`, which has no condition")))
    }
}

pub(super) fn stopped(cause: Problem) -> Problem {
    Problem { code: Code::PartlyWritten, ..cause }
        .next("some keys may be written: fix the cause, and run the same command again")
}
