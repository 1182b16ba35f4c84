//! The ports that a regular save does not need. Nearly all of their calls fail.

use super::{FakePorts, Fault, Stream};
use agent_ports::{
    chunk_source::ChunkSource,
    clock::Clock,
    keys::KeyHistory,
    machine::{Machine, MachineError},
    service::{Service, ServiceError},
    snapshots::{
        InspectedSnapshot, RecordedContent, RehearsalResult, RestoredMember, SalvagedData,
        SnapshotError, Snapshots, VerifiedFile,
    },
};
use async_trait::async_trait;
use protocol::{
    cluster::{ClusterId, Digest, MemberId, Nonce, SeatId},
    divergence::OtherDataDir,
    observation::{
        AttemptId, EntryId, LogState, LogSummary, MemberData, MemberDatabase, MemberHost,
        PersistentState, Process, TableState,
    },
    plan::Plan,
    provenance::{Hold, Provenance},
    time::Moment,
    turn::StartEtcd,
    version::InstalledVersions,
};
use std::path::{Path, PathBuf};

const WHY: &str = "the test does not provide this call";

fn no_tool<T>() -> Result<T, SnapshotError> {
    Err(SnapshotError::Failed(WHY.into()))
}

fn no_disk<T>() -> Result<T, MachineError> {
    Err(MachineError::Failed(WHY.into()))
}

impl Clock for FakePorts {
    fn now(&self) -> Moment {
        Moment(1 + self.state().elapsed)
    }

    fn unix(&self) -> u64 {
        1_790_000_000
    }

    fn ahead(&self) -> i64 {
        0
    }
}

#[async_trait]
impl Service for FakePorts {
    async fn state(&self) -> Process {
        Process::Running { quarantined: false }
    }

    async fn start(&self, _: &StartEtcd) -> Result<(), ServiceError> {
        Err(ServiceError(WHY.into()))
    }

    async fn stop(&self) -> Result<(), ServiceError> {
        Err(ServiceError(WHY.into()))
    }

    async fn doubt(&self) -> Option<String> {
        None
    }

    async fn quota(&self) -> Option<u64> {
        None
    }

    async fn configured_quota(&self) -> Option<u64> {
        None
    }

    async fn conflict(&self) -> Option<String> {
        None
    }

    fn missing_gate(&self) -> Option<String> {
        None
    }

    fn rollback_warning(&self) -> Option<String> {
        None
    }

    fn other_data_dir(&self) -> Option<OtherDataDir> {
        None
    }

    fn peer_names(&self) -> Option<Vec<String>> {
        None
    }

    async fn versions(&self) -> InstalledVersions {
        InstalledVersions::default()
    }

    async fn last_error(&self) -> Option<String> {
        None
    }

    async fn last_exit(&self) -> Option<String> {
        None
    }

    fn has_container_ended(&self) -> bool {
        false
    }
}

#[async_trait]
impl Machine for FakePorts {
    async fn data(&self) -> MemberData {
        let present = LogState::Present { cluster_id: ClusterId(7), member_id: MemberId(1) };
        let log = if self.state().has_log { present } else { LogState::Missing };
        MemberData { size: self.file().len() as u64, log, ..MemberData::empty(None) }
    }

    async fn last_index(&self) -> Option<u64> {
        None
    }

    async fn database(&self) -> Option<MemberDatabase> {
        None
    }

    async fn memory(&self) -> Result<PersistentState, MachineError> {
        no_disk()
    }

    async fn write_fence_marker(&self, _: AttemptId) -> Result<(), MachineError> {
        no_disk()
    }

    async fn remove_fence_marker(&self, _: AttemptId) -> Result<(), MachineError> {
        no_disk()
    }

    async fn retire(&self, _: u64) -> Result<(), MachineError> {
        no_disk()
    }

    async fn remember_opened(&self, _: u64) -> Result<(), MachineError> {
        no_disk()
    }

    async fn remember_seat(&self, _: &str, _: SeatId) -> Result<(), MachineError> {
        no_disk()
    }

    async fn remember_table(&self, _: &str, _: TableState) -> Result<(), MachineError> {
        no_disk()
    }

    async fn remember_ran(&self, _: &MemberHost) -> Result<(), MachineError> {
        no_disk()
    }

    async fn take_prepared(&self, _: Digest, _: Digest) -> Result<(), MachineError> {
        no_disk()
    }

    async fn swap(&self, _: Digest, _: u64, _: u64) -> Result<(), MachineError> {
        no_disk()
    }

    async fn move_aside(&self, _: u64) -> Result<(), MachineError> {
        no_disk()
    }

    async fn delete_abandoned(&self, _: Option<Digest>) -> Result<(), MachineError> {
        Ok(())
    }

    async fn read_log(&self) -> Result<LogSummary, MachineError> {
        no_disk()
    }

    async fn log_damage(&self) -> Option<String> {
        None
    }

    async fn provenance(&self, _: Option<u64>) -> Option<Provenance> {
        None
    }

    async fn read_hold(&self) -> Hold {
        Hold::NotKept
    }

    async fn hold(&self, _: Option<&str>) -> Result<(), MachineError> {
        no_disk()
    }

    async fn read_sign_off(&self) -> Option<Nonce> {
        None
    }

    async fn mark_sign_off(&self, _: Option<&Nonce>) -> Result<(), MachineError> {
        no_disk()
    }
}

/// The size of the data volume in bytes.
const VOLUME: u64 = 10_000_000_000;

#[async_trait]
impl Snapshots for FakePorts {
    async fn tools(&self) -> Result<(), SnapshotError> {
        no_tool()
    }

    async fn inspect(&self, _: &Path) -> Result<InspectedSnapshot, SnapshotError> {
        tokio::task::yield_now().await; // so that an upload beside it ends first
        let trailer_matches = !self.takes_fault(Fault::Damaged);
        let revision = self.state().revision;
        Ok(InspectedSnapshot { revision, total_keys: revision, trailer_matches, min_etcd: None })
    }

    async fn restore(
        &self,
        _: &VerifiedFile,
        _: &str,
        _: &Plan,
        _: Digest,
    ) -> Result<(), SnapshotError> {
        no_tool()
    }

    async fn compare_restored(
        &self,
        _: &VerifiedFile,
        _: &Plan,
        _: Digest,
    ) -> Result<RestoredMember, SnapshotError> {
        no_tool()
    }

    async fn salvage(&self, file: &Path) -> Result<SalvagedData, SnapshotError> {
        std::fs::write(file, self.file()).map_err(|e| SnapshotError::Failed(e.to_string()))?;
        Ok(SalvagedData {
            last: EntryId { term: 1, index: self.state().revision },
            committed: true,
        })
    }

    async fn salvage_database(&self, _: &Path, _: u64) -> Result<(), SnapshotError> {
        no_tool()
    }

    async fn open_copy(&self) -> Result<(), SnapshotError> {
        no_tool()
    }

    async fn rehearse(
        &self,
        _: &Path,
        _: &RecordedContent,
    ) -> Result<RehearsalResult, SnapshotError> {
        no_tool()
    }

    async fn read_chunks(&self, file: &Path) -> Result<Box<dyn ChunkSource>, SnapshotError> {
        let bytes = std::fs::read(file).map_err(|e| SnapshotError::Failed(e.to_string()))?;
        Ok(Box::new(Stream { bytes, ..Stream::default() }))
    }

    fn free_space(&self) -> Option<u64> {
        self.state().room
    }

    fn free_memory(&self) -> Option<u64> {
        self.state().memory
    }

    fn volume_size(&self) -> Option<u64> {
        Some(VOLUME)
    }

    fn scratch(&self) -> PathBuf {
        self.own_dir.path().join("scratch")
    }

    async fn clear_scratch(&self) -> Result<(), SnapshotError> {
        no_tool()
    }

    async fn salvage_replaced(
        &self,
        _: ClusterId,
        _: &Path,
    ) -> Result<SalvagedData, SnapshotError> {
        no_tool()
    }

    async fn keys(&self, _: &VerifiedFile) -> Result<Box<dyn KeyHistory>, SnapshotError> {
        no_tool()
    }

    async fn rewind(&self, _: &Path, _: u64) -> Result<u64, SnapshotError> {
        no_tool()
    }
}
