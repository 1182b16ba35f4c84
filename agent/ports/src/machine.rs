//! The data directory of this machine's member, and the files in which the agent keeps what must survive a
//! crash.
//!
//! When a call returns `Ok`, its change is on disk: file and directory are fsynced. Each call is idempotent, even after
//! a crash in the middle of it. Members are never deleted, only moved to `.requorum/old`.

use async_trait::async_trait;
use protocol::{
    cluster::{Digest, Nonce, SeatId},
    observation::{
        AttemptId, LogSummary, MemberData, MemberDatabase, MemberHost, PersistentState, TableState,
    },
    provenance::{Hold, Provenance},
    turn::{Failure, FailureKind},
};

/// Why the disk could not be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MachineError {
    /// It is full.
    #[error("{0}")]
    NoSpace(String),
    /// A file is damaged, so trying again won't help.
    #[error("{0}")]
    Bad(String),
    /// Any other error.
    #[error("{0}")]
    Failed(String),
}

/// The disks of one machine.
#[async_trait]
pub trait Machine: Send + Sync {
    /// What the data directory contains.
    async fn data(&self) -> MemberData;
    /// Index of the last entry in a stopped member's log. `None` if the log can't be read, or if it was just created by
    /// a restore and so does not show the member's earlier progress.
    async fn last_index(&self) -> Option<u64>;
    /// The database of a stopped member; `None` if there is none or it can't be read.
    async fn database(&self) -> Option<MemberDatabase>;
    /// Describes damage in a stopped member's log that no power cut can have caused.
    async fn log_damage(&self) -> Option<String>;
    /// [`Self::data`] with the last index and the database, for a member that is stopped.
    async fn stopped_data(&self) -> MemberData {
        // The database first: if etcd is started meanwhile, the log must not seem to end before it.
        let database = self.database().await;
        let last_index = self.last_index().await;
        MemberData { last_index, database, ..self.data().await }
    }
    /// What the member's files show about their history; `None` if there is no readable log. `term`: the raft term of
    /// the running member. `--force-new-cluster` raises the term, so the log needs only one scan per term.
    async fn provenance(&self, term: Option<u64>) -> Option<Provenance>;
    /// The agent's durable state. It is kept on the root disk and on the data volume; if they differ, the
    /// higher value of each marker counts.
    async fn memory(&self) -> Result<PersistentState, MachineError>;
    /// Writes a fence marker to the root disk and to the data volume.
    async fn write_fence_marker(&self, marker: AttemptId) -> Result<(), MachineError>;
    /// Removes this fence marker, and no other, from both disks.
    async fn remove_fence_marker(&self, marker: AttemptId) -> Result<(), MachineError>;
    /// Retires incarnation `inc`: this machine will never again start it or an older one.
    async fn retire(&self, inc: u64) -> Result<(), MachineError>;
    /// Records that incarnation `inc` was opened to clients.
    async fn remember_opened(&self, inc: u64) -> Result<(), MachineError>;
    /// Records this machine's cluster and seat.
    async fn remember_seat(&self, uid: &str, seat_id: SeatId) -> Result<(), MachineError>;
    /// Whether starts are held back. They are if that can't be determined.
    async fn read_hold(&self) -> Hold;
    /// Holds starts back for this reason, or with `None` ends that.
    async fn hold(&self, why: Option<&str>) -> Result<(), MachineError>;
    /// The process in the marker of a sign-off. One that can't be read counts, and names no process.
    async fn read_sign_off(&self) -> Option<Nonce>;
    /// Writes that marker, or with `None` removes it.
    async fn mark_sign_off(&self, process: Option<&Nonce>) -> Result<(), MachineError>;
    /// Records the high-water mark of cluster `uid`'s lock table, before the agent acts on that state. Does nothing if
    /// this machine belongs to another cluster.
    async fn remember_table(&self, uid: &str, state: TableState) -> Result<(), MachineError>;
    /// Copies the lock table's record of the member on this machine (`ran`) to the root disk, and notes in
    /// the data directory which incarnation the member belongs to.
    async fn remember_ran(&self, ran: &MemberHost) -> Result<(), MachineError>;
    /// Renames `.requorum/new/<draft>` to `.requorum/new/<plan>`.
    async fn take_prepared(&self, draft: Digest, plan: Digest) -> Result<(), MachineError>;

    /// Replaces `member` by `.requorum/new/<plan>/member`, which a restore made. The old one is moved to
    /// `.requorum/old/inc-<k>-<plan>`. Both renames are recorded in `.requorum/swap.json` first, and fsynced.
    async fn swap(&self, plan: Digest, new_inc: u64, old_inc: u64) -> Result<(), MachineError>;
    /// Moves `member` to `.requorum/old/inc-<k>-<n>`. Succeeds if there is none.
    async fn move_aside(&self, inc: u64) -> Result<(), MachineError>;
    /// Deletes members that were restored for other plans than `plan` and never put in place. Each takes as
    /// much space as a whole database. A member that is being put in place stays.
    async fn delete_abandoned(&self, plan: Option<Digest>) -> Result<(), MachineError>;
    /// Reads the log of the stopped member.
    async fn read_log(&self) -> Result<LogSummary, MachineError>;
}

impl From<MachineError> for Failure {
    fn from(error: MachineError) -> Self {
        let kind = match &error {
            MachineError::NoSpace(_) => FailureKind::NoSpace,
            MachineError::Bad(_) => FailureKind::Bad,
            MachineError::Failed(_) => FailureKind::Unavailable,
        };
        Self { kind, text: error.to_string() }
    }
}

/// A PersistentVolumeClaim.
#[derive(Clone, Debug, Default)]
pub struct Claim {
    /// No other claim has ever had it.
    pub uid: String,
    /// Its namespace.
    pub namespace: String,
    /// An id of the Kubernetes cluster: the digest of its certificate authority.
    pub cluster: String,
}
