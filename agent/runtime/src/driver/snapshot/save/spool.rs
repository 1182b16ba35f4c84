//! Moves the rest of a snapshot stream into a file if its upload is slow.
//!
//! While etcd sends a snapshot, it can't reuse free pages, and a defragmentation waits and blocks the member.

use crate::driver::snapshot::{SnapshotStore, space, temporary_file::TemporaryFile};
use agent_ports::{
    chunk_source::ChunkSource as _,
    etcd::SnapshotStream,
    local_file::{LocalFile, empty_gradually},
};
use std::time::Duration;
use tokio::{
    fs::File,
    io::AsyncWriteExt as _,
    time::{Instant, timeout},
};

/// A faster upload does not touch etcd's disk.
const SPOOL_AFTER: Duration = Duration::from_mins(2);
/// An upload may take hours, so only etcd's pauses are limited. Each request to the bucket has its own limit.
const SILENCE_MAX: Duration = Duration::from_mins(1);
/// Bytes that are synced at once. A large sync would hold up those of etcd.
const PIECE: usize = 4 << 20;

pub(super) struct SpooledStream {
    pub(super) etcd: Box<dyn SnapshotStream>,
    spool_at: Option<Instant>,
    rest: Option<(LocalFile, TemporaryFile)>,
}

impl SpooledStream {
    pub(super) fn new(etcd: Box<dyn SnapshotStream>) -> Self {
        Self { etcd, spool_at: Some(Instant::now() + SPOOL_AFTER), rest: None }
    }

    /// Appends the next chunk. Returns false at the end.
    pub(super) async fn next(
        &mut self,
        store: &SnapshotStore,
        into: &mut Vec<u8>,
    ) -> Result<bool, String> {
        if self.spool_at.take_if(|at| *at <= Instant::now()).is_some()
            && store.has_spare_space(space::needed(self.etcd.database_size()), "to export").is_ok()
        {
            self.spool(store.scratch()).await?;
        }
        let Some((rest, file)) = &mut self.rest else { return self.receive(into).await };
        let more = rest.next(into).await?;
        if !more {
            empty_gradually(&file.0).await;
        }
        Ok(more)
    }

    async fn receive(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let next = timeout(SILENCE_MAX, self.etcd.next(into)).await;
        next.map_err(|_| "etcd has stopped sending its snapshot")?
    }

    async fn spool(&mut self, file: TemporaryFile) -> Result<(), String> {
        let failed = |why| format!("writing {}: {why}", file.0.display());
        // A blocking thread could create the file after a cancelled export has cleaned up.
        let mut to = File::from(std::fs::File::create_new(&file.0).map_err(failed)?);
        let (mut piece, mut more) = (Vec::new(), true);
        while more {
            more = self.receive(&mut piece).await?;
            if piece.len() >= PIECE || !more {
                to.write_all(&piece).await.map_err(failed)?;
                to.flush().await.map_err(failed)?;
                to.sync_data().await.map_err(failed)?;
                piece.clear();
            }
        }
        self.rest = Some((LocalFile::open(&file.0).await?, file));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::fakes::FakePorts;

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_releases_etcd_if_the_disk_has_space() {
        for (pause, free, is_released) in [
            (SPOOL_AFTER, u64::MAX, true),
            (SPOOL_AFTER, 0, false),
            (SPOOL_AFTER / 2, u64::MAX, false),
        ] {
            let fakes = FakePorts::new(1500);
            fakes.set_free_space(free);
            let (store, mut read) = (fakes.snapshots(), Vec::new());
            let etcd = store.ports.etcd.snapshot(&store.ports.endpoint.current().await).await;
            let mut stream = SpooledStream::new(etcd.expect("a stream"));
            stream.next(&store, &mut read).await.expect("read");
            tokio::time::advance(pause).await;
            stream.next(&store, &mut read).await.expect("read");
            assert_eq!(stream.etcd.stream_facts().is_some(), is_released);
            while stream.next(&store, &mut read).await.expect("read") {}
            assert!(read == fakes.file());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_export_leaves_no_file() {
        let fakes = FakePorts::new(1500);
        fakes.set_free_space(u64::MAX);
        let store = fakes.snapshots();
        let files = || std::fs::read_dir(store.ports.snapshots.scratch()).expect("listed").count();
        let etcd = store.ports.etcd.snapshot(&store.ports.endpoint.current().await).await;
        let mut stream = SpooledStream::new(etcd.expect("a stream"));
        tokio::time::advance(SPOOL_AFTER).await;
        stream.next(&store, &mut Vec::new()).await.expect("read");
        assert_eq!(files(), 1);
        drop(stream);
        assert_eq!(files(), 0);
    }
}
