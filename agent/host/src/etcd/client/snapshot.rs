//! Receives a `Maintenance.Snapshot`: hashes it, reads its revision, and checks the digest that etcd appends
//! to it.

use super::errors::{SLOW, at, in_time};
use crate::etcd::db::{pages::Pages, trailer::TrailerCheck};
use agent_ports::{
    chunk_source::{self, SizeAndDigest},
    etcd::{MemberEndpoint, SnapshotStream, StreamFacts},
};
use async_trait::async_trait;
use etcd_client::{SnapshotStreaming, StatusResponse};
use protocol::version::EtcdVersion;

/// One snapshot of one member.
pub(crate) struct Stream {
    address: MemberEndpoint,
    stream: SnapshotStreaming,
    trailer_check: TrailerCheck,
    pages: Pages,
    applied: u64,
    term: u64,
    database: u64,
    min_etcd: Option<EtcdVersion>,
    streamed: Option<StreamFacts>,
}

impl Stream {
    /// `status` was read before the stream began, so its log index and term are lower bounds.
    pub(crate) fn new(
        address: MemberEndpoint,
        stream: SnapshotStreaming,
        status: &StatusResponse,
    ) -> Self {
        Self {
            address,
            stream,
            trailer_check: TrailerCheck::default(),
            pages: Pages::default(),
            applied: status.raft_applied_index(),
            term: status.raft_term(),
            database: u64::try_from(status.db_size()).unwrap_or(0),
            min_etcd: None,
            streamed: None,
        }
    }

    fn end(&mut self) -> Result<(), String> {
        let bad = |why: &str| at(&self.address, "sent a bad snapshot", &why).0;
        self.trailer_check.finish().map_err(|why| bad(&why))?;
        let revision = self.pages.revision().map_err(bad)?;
        self.streamed = Some(StreamFacts {
            revision,
            keys: self.pages.key_counts(),
            applied: self.applied,
            term: self.term,
            min_etcd: self.min_etcd,
        });
        self.pages = Pages::default(); // 8 MB for each GB, and a slow export keeps this stream beside the next save
        Ok(())
    }
}

#[async_trait]
impl chunk_source::ChunkSource for Stream {
    async fn next(&mut self, into: &mut Vec<u8>) -> Result<bool, String> {
        if self.streamed.is_some() {
            return Ok(false);
        }
        let chunk = in_time(&self.address, "snapshot", SLOW, self.stream.message());
        let Some(chunk) = chunk.await.map_err(|error| error.0)? else {
            return self.end().map(|()| false);
        };
        // the database's storage version; etcd 3.5 sends none ([SRC] v3rpc/maintenance.go Snapshot)
        self.min_etcd = self.min_etcd.or_else(|| EtcdVersion::parse(chunk.version()));
        self.trailer_check.take(chunk.blob());
        self.pages.take(chunk.blob());
        into.extend_from_slice(chunk.blob());
        Ok(true)
    }

    fn size_and_digest(&self) -> SizeAndDigest {
        self.trailer_check.moved()
    }
}

impl SnapshotStream for Stream {
    fn stream_facts(&self) -> Option<StreamFacts> {
        self.streamed
    }

    fn database_size(&self) -> u64 {
        self.database
    }
}
