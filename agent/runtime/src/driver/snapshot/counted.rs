//! Shows the progress of data that is read in chunks.

use crate::report::progress::MeasuredWork;
use agent_ports::{
    chunk_source::{ChunkSource, SizeAndDigest},
    etcd::{SnapshotStream, StreamFacts},
};
use async_trait::async_trait;
use std::sync::Arc;

/// A source whose bytes are counted.
pub(crate) struct CountedChunks<S: ?Sized> {
    source: Box<S>,
    work: Arc<MeasuredWork>,
    bytes: u64,
}

impl<S: ?Sized> CountedChunks<S> {
    pub(crate) const fn new(source: Box<S>, work: Arc<MeasuredWork>) -> Self {
        Self { source, work, bytes: 0 }
    }
}

#[async_trait]
impl<S: ChunkSource + ?Sized> ChunkSource for CountedChunks<S> {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        let before = into.len();
        let goes_on = self.source.next(into).await?;
        self.bytes += into.len().saturating_sub(before) as u64;
        self.work.set_done(self.bytes);
        Ok(goes_on)
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        self.source.size_and_digest()
    }
}

impl<S: SnapshotStream + ?Sized> SnapshotStream for CountedChunks<S> {
    fn stream_facts(&self) -> Option<StreamFacts> {
        self.source.stream_facts()
    }

    fn database_size(&self) -> u64 {
        self.source.database_size()
    }
}
