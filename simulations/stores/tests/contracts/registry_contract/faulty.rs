//! Real stores, to which faults are added.

use super::always;
use agent_aws::dynamodb::DynamoTable;
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    object_store::{
        ListedObject, Object, ObjectStore, ObjectTail, ObjectVersion, PutOutcome, StoreError,
    },
    registry::{Registry, RowWrite, TableRow},
};
use async_trait::async_trait;
use protocol::{registry::WriteOutcome, wire::guard_holds};
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
};
use tokio::sync::{Barrier, Notify};

/// Holds a process up before one of its writes.
#[derive(Default)]
pub(crate) struct Pause {
    /// The number of that write, from 1; 0 for none.
    pub(crate) at: AtomicI64,
    pub(crate) reached: Notify,
    pub(crate) ended: Notify,
}

impl Pause {
    async fn before_write(&self) {
        if self.at.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.reached.notify_one();
            self.ended.notified().await;
        }
    }
}

/// A store with one fault.
pub(crate) struct Faulty<T> {
    inner: T,
    breaks: Breaks,
    pub(crate) pause: Arc<Pause>,
    racers: Barrier,
    exports: AtomicI64,
}

impl<T: Clone> Faulty<T> {
    pub(crate) fn new(inner: &T, breaks: Breaks) -> Self {
        let (racers, exports) = (Barrier::new(8), AtomicI64::new(0));
        Self { inner: inner.clone(), breaks, pause: Arc::default(), racers, exports }
    }
}

impl<T> Faulty<T> {
    fn answer_for(
        &self,
        key: &str,
        put: Result<PutOutcome, StoreError>,
    ) -> Result<PutOutcome, StoreError> {
        if self.breaks != Breaks::ExportAnswers || !key.ends_with("/snapshot.db") {
            return put;
        }
        // A client that sends the write again gets a conflict.
        let is_repeated = self.exports.fetch_add(1, Ordering::Relaxed) % 2 == 0;
        if is_repeated {
            Ok(PutOutcome::Conflict)
        } else {
            Err(StoreError::Unavailable("no answer".into()))
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Breaks {
    Nothing,
    IfNoneMatch,
    IfMatch,
    /// As Ceph radosgw 16 and 18, which refuse every If-Match.
    EveryIfMatch,
    /// As Adobe's S3Mock: the condition is tested first, and the write comes later. A creation is slow and atomic.
    Races,
    /// The write is applied, its answer is lost, and the pause comes before it is sent again.
    Answer,
    Guards,
    Checks,
    /// Another program writes `snapshot.db` right before an export copies to it, this number of times.
    Exports(i64),
    /// Each write of `snapshot.db` is applied, and its answer is lost.
    ExportAnswers,
}

#[async_trait]
impl<T: ObjectStore> ObjectStore for Faulty<T> {
    async fn get(&self, key: &str, most: usize) -> Result<Option<Object>, StoreError> {
        self.inner.get(key, most).await
    }
    async fn put_if_absent(&self, key: &str, bytes: Vec<u8>) -> Result<PutOutcome, StoreError> {
        self.pause.before_write().await;
        if self.breaks == Breaks::Races && key.contains("race") {
            tokio::time::sleep(std::time::Duration::from_millis(2100)).await; // longer than races go on
        }
        match (self.breaks, self.inner.get(key, usize::MAX).await?) {
            (Breaks::IfNoneMatch, Some(there)) => {
                self.inner.put_if_match(key, bytes, &there.etag).await
            }
            _ => self.inner.put_if_absent(key, bytes).await,
        }
    }
    async fn put_if_match(
        &self,
        key: &str,
        bytes: Vec<u8>,
        etag: &str,
    ) -> Result<PutOutcome, StoreError> {
        if self.breaks == Breaks::Answer {
            self.inner.put_if_match(key, bytes.clone(), etag).await?;
        }
        self.pause.before_write().await;
        match (self.breaks, self.inner.get(key, usize::MAX).await?) {
            (Breaks::EveryIfMatch, _) => Ok(PutOutcome::Conflict),
            (Breaks::Races, Some(mut there)) if there.etag == etag && key.contains("race") => {
                self.racers.wait().await;
                loop {
                    let put = self.inner.put_if_match(key, bytes.clone(), &there.etag).await?;
                    if put != PutOutcome::Conflict {
                        return Ok(put);
                    }
                    there = self.inner.get(key, usize::MAX).await?.expect("nobody deletes it");
                }
            }
            (Breaks::IfMatch, Some(there)) => {
                self.inner.put_if_match(key, bytes, &there.etag).await
            }
            _ => self.inner.put_if_match(key, bytes, etag).await,
        }
    }
    async fn upload(
        &self,
        key: &str,
        pieces: &mut dyn ChunkSource,
    ) -> Result<SizeAndDigest, StoreError> {
        self.inner.upload(key, pieces).await
    }
    async fn replace(
        &self,
        key: &str,
        chunks: &mut dyn ChunkSource,
        over: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        self.answer_for(key, self.inner.replace(key, chunks, over).await)
    }
    async fn copy(
        &self,
        from: &ObjectVersion,
        to: &str,
        over: Option<&str>,
    ) -> Result<PutOutcome, StoreError> {
        if let Breaks::Exports(times) = self.breaks
            && to.ends_with("/snapshot.db")
            && let left @ 1.. = times - self.exports.fetch_add(1, Ordering::Relaxed)
        {
            self.inner.delete(to).await?;
            self.inner.put_if_absent(to, format!("foreign {left}").into_bytes()).await?;
        }
        self.answer_for(to, self.inner.copy(from, to, over).await)
    }
    async fn download(&self, key: &str, file: &Path) -> Result<Option<SizeAndDigest>, StoreError> {
        self.inner.download(key, file).await
    }
    async fn tail(&self, key: &str, most: u64) -> Result<Option<ObjectTail>, StoreError> {
        self.inner.tail(key, most).await
    }
    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.inner.delete(key).await
    }
    async fn list_stored(&self, prefix: &str) -> Result<Vec<ListedObject>, StoreError> {
        self.inner.list_stored(prefix).await
    }
    async fn list(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        self.inner.list(prefix).await
    }
}

#[async_trait]
impl Registry for Faulty<DynamoTable> {
    async fn read(&self, uid: &str) -> Result<Vec<TableRow>, StoreError> {
        self.inner.read(uid).await
    }
    async fn write(&self, uid: &str, write: &RowWrite) -> Result<WriteOutcome, StoreError> {
        let mut write = write.clone();
        self.pause.before_write().await;
        if self.breaks == Breaks::Races {
            let row = super::row(&self.inner, uid, &write.row).await;
            if guard_holds(&write.guard, row.as_ref()) {
                write.guard = always();
            }
            // the test's first five writes come one after the other
            if self.pause.at.load(Ordering::Relaxed) < -5 {
                self.racers.wait().await;
            }
        }
        if self.breaks == Breaks::Guards {
            write.guard = always();
        }
        if self.breaks == Breaks::Checks {
            write.checks.clear();
        }
        self.inner.write(uid, &write).await
    }
    async fn create_table(&self) -> Result<(), StoreError> {
        self.inner.create_table().await
    }

    async fn replicas(&self) -> Result<Vec<String>, StoreError> {
        self.inner.replicas().await
    }
}
