//! The checks by which agents test their backups (`docs/protocol/checks.md`), and what they report about them.
//!
//! A *look* confirms that the newest snapshot exists and that this node can read it. A *test* downloads it, and restores
//! it if the node has room. Further checks show that the node is *ready* for a restore. Checks change no data, so they
//! run beside the coordinator's effects and beside each other.

use crate::{
    cluster::SeatId,
    limits::ETCD_ERROR_MAX,
    manifest::{Manifest, SnapshotTrigger},
    time::Span,
    version::EtcdVersion,
};
use alloc::{boxed::Box, collections::BTreeMap, format, string::String, vec::Vec};

/// Bytes of memory that a temporary etcd needs besides its database, which it reads completely at its start.
const ETCD_MEMORY: u64 = 256 << 20;

/// How long a check of a node's readiness may take.
pub const READY_TIMEOUT: Span = Span::seconds(20);
/// The same for [`CheckKind::Transfer`], which may share a slow link with a snapshot.
const TRANSFER_TIMEOUT: Span = Span::seconds(120);

/// A check that the agent has to run.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Check {
    pub(crate) number: u64,
    pub(crate) kind: CheckKind,
    pub(crate) targets: Vec<SavedSnapshot>,
    pub(crate) is_urgent: bool,
    pub(crate) peers: Vec<(SeatId, String)>,
}

/// How thorough a check is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CheckKind {
    /// Confirm that all objects exist, and that this node can read and decrypt them.
    Look,
    /// The same after a check of etcd's tools, the scratch directory and the identity file.
    LookWithNode,
    /// Read the newest manifests of this incarnation, before a test. Votes may be minutes old, and do not name what a
    /// command has saved without an agent.
    List(u64),
    /// Download the snapshots, and check their digests.
    Verify,
    /// Also restore them, and start etcd with each.
    Rehearse,
    /// Try what a restore and etcd's next start need on this node.
    Node,
    /// Write a small object to the bucket, with a key like that of a snapshot.
    Upload,
    /// Write a large object to the bucket, and read all of it.
    Transfer,
    /// List a folder of the bucket, with a name like that of the snapshots' folder.
    Listing,
    /// Connect to the peer URLs of the other nodes.
    Links,
}

impl CheckKind {
    /// How long a check of a node's readiness may take.
    pub const fn timeout(self) -> Span {
        if matches!(self, Self::Transfer) { TRANSFER_TIMEOUT } else { READY_TIMEOUT }
    }
}

impl Check {
    pub(crate) const fn of_node(
        number: u64,
        kind: CheckKind,
        peers: Vec<(SeatId, String)>,
    ) -> Self {
        Self { number, kind, targets: Vec::new(), is_urgent: false, peers }
    }

    /// How thorough it is.
    pub const fn kind(&self) -> CheckKind {
        self.kind
    }

    pub(crate) const fn is_look(&self) -> bool {
        matches!(self.kind, CheckKind::Look | CheckKind::LookWithNode)
    }

    /// Whether it checks that the node is ready for a restore, and no snapshot.
    pub const fn is_of_readiness(&self) -> bool {
        matches!(
            self.kind,
            CheckKind::Node
                | CheckKind::Upload
                | CheckKind::Transfer
                | CheckKind::Listing
                | CheckKind::Links
        )
    }

    /// The seats and peer URLs of a check of the links.
    pub fn peers(&self) -> &[(SeatId, String)] {
        &self.peers
    }

    /// Whether it downloads the snapshots.
    pub const fn is_test(&self) -> bool {
        matches!(self.kind, CheckKind::Verify | CheckKind::Rehearse)
    }

    /// Whether a test has failed, so that the cluster is not protected until one passes.
    pub const fn is_urgent(&self) -> bool {
        self.is_urgent
    }

    /// The keys of the manifests to check. The first failure ends the check.
    pub fn snapshots(&self) -> impl Iterator<Item = &str> {
        self.targets.iter().map(|it| &*it.key)
    }
}

/// What a check has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckResult {
    /// Nothing is wrong.
    Passed,
    /// The same for [`CheckKind::Node`].
    Ready(PeerTrust),
    /// The answer to [`CheckKind::List`].
    Listed(Vec<Manifest>),
    /// The answer to [`CheckKind::Links`].
    Links(Vec<(SeatId, PeerPort)>),
    /// The snapshots are intact. The text says why they were not restored.
    Verified(String),
    /// The kind of fault, the key of the manifest that was being checked, and the error.
    Failed(Fault, Option<String>, String),
}

/// What became of a connection to a peer URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerPort {
    /// It stayed open, so an etcd runs there. Unlike its API, this needs no login, which needs a quorum.
    Open,
    /// The host refused it, as it does while etcd is stopped.
    Closed,
    /// The host did not answer.
    Unreached,
}

/// Where the cause of a failed check is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// In the bucket: an object is missing, or has the wrong content.
    Damaged,
    /// Between the bucket and this node, which lacks a key or a permission.
    Unreadable,
    /// On this node, or unknown.
    Unable,
    /// On this node, whose etcd or etcdutl failed on an intact download.
    Tools,
    /// An operator's check of some snapshot has failed, and the agent has not tested those in use since.
    Unconfirmed,
    /// On this node, which lacks something that a restore or etcd's next start needs.
    Unready,
}

/// What the agent tells the coordinator about checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckInput {
    /// The report in the last vote of each seat, and the time in seconds since 1970.
    Reports(BTreeMap<SeatId, CheckReport>, u64),
    /// This node's keys.
    Keys(NodeKeys),
    /// When the last `snapshot rehearse` ended that the agent did not start.
    Rehearsed(u64),
    /// When and why an operator's `snapshot rehearse` or `verify` last failed.
    FailedByHand(u64, String),
    /// A check has ended.
    Ended(Box<Check>, CheckResult),
}

/// The fingerprints of a node's public keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct NodeKeys {
    pub(crate) recipients: Vec<u32>,
    pub(crate) identities: Vec<u32>,
    /// Only the running agent has the identities, because their file is no longer usable. No vote has this.
    pub(crate) is_file_lost: bool,
}

impl NodeKeys {
    /// The node encrypts for `recipients`, and has the private keys of `identities`.
    pub const fn new(recipients: Vec<u32>, identities: Vec<u32>) -> Self {
        Self { recipients, identities, is_file_lost: false }
    }

    /// The same keys, with the state of the identity file.
    #[must_use]
    pub fn with_file(self, is_usable: bool) -> Self {
        Self { is_file_lost: !is_usable, ..self }
    }

    /// Whether this node can decrypt what `writer` saves.
    pub(crate) fn reads(&self, writer: &Self) -> bool {
        writer.recipients.is_empty()
            || writer.recipients.iter().any(|it| self.identities.contains(it))
    }
}

/// Fingerprints of the keys that decide whom etcd accepts as a peer at its next start. Both lists are empty without TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PeerTrust {
    pub(crate) signers: Vec<u32>,
    trusted: Vec<u32>,
}

impl PeerTrust {
    /// The node is accepted by those that trust one of `signers`, and itself trusts `trusted`.
    pub const fn new(signers: Vec<u32>, trusted: Vec<u32>) -> Self {
        Self { signers, trusted }
    }

    /// Whether this node's etcd would accept the certificate of `peer`.
    pub fn accepts(&self, peer: &Self) -> bool {
        self.trusted.is_empty()
            || peer.signers.is_empty()
            || peer.signers.iter().any(|it| self.trusted.contains(it))
    }
}

/// What an agent reports with its vote. A restarted agent continues from the report in its seat's last vote.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct CheckReport {
    /// The newest regular snapshot of any agent.
    pub(crate) regular: Option<SavedSnapshot>,
    /// The snapshot of any agent that a restore would choose.
    pub(crate) latest: Option<SavedSnapshot>,
    /// The last test that any agent passed.
    pub(crate) tested: Option<RestoreTest>,
    /// Since when this agent takes turns in tests; `None` if they are off.
    pub(crate) tests_since: Option<u64>,
    pub(crate) keys: NodeKeys,
    pub(crate) failed_look: Option<FailedCheck>,
    pub(crate) failed_test: Option<FailedCheck>,
    /// The time of the last [`CheckInput::FailedByHand`].
    pub(crate) rehearsed: u64,
    /// The node's checks have passed recently, and its saves do not fail.
    pub(crate) is_ready: bool,
    pub(crate) failed_node: Option<FailedCheck>,
    /// Those of the node's [`PeerTrust`].
    pub(crate) signers: Vec<u32>,
    /// No quorum is proven, a look has passed since one last was, and none has failed after it.
    pub(crate) has_looked: bool,
    /// The seats whose nodes this one does not reach; `None` without a recent check, as in a healthy cluster.
    pub(crate) unreached: Option<Vec<SeatId>>,
    /// When the agent ran and could not vote, and why. The vote around this report is then its last one.
    pub(crate) silence: Option<(u64, String)>,
}

impl CheckReport {
    pub(crate) fn failures(&self) -> impl Iterator<Item = &FailedCheck> {
        self.failed_node.iter().chain(&self.failed_test).chain(&self.failed_look)
    }
}

/// A snapshot that a restore may use.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SavedSnapshot {
    /// The key of its manifest.
    pub(crate) key: String,
    /// The key of the first object that it needs, which names its chain.
    pub(crate) base: String,
    pub(crate) applied: u64,
    pub(crate) taken: u64,
    /// When its save began, if its member had quorum then. It has all earlier writes.
    pub(crate) began: Option<u64>,
}

impl SavedSnapshot {
    pub(crate) fn of(manifest: &Manifest) -> Self {
        Self {
            key: manifest.key(),
            base: manifest.needs.first().unwrap_or(&manifest.data).clone(),
            applied: manifest.applied,
            taken: manifest.taken.unwrap_or(0),
            began: None,
        }
    }

    /// A snapshot that this agent has saved within `took`.
    pub(crate) fn own(manifest: &Manifest, took: Span) -> Self {
        let had_quorum =
            matches!(manifest.reason, SnapshotTrigger::Timer | SnapshotTrigger::Opened);
        let ended = manifest.taken.filter(|_| had_quorum);
        Self {
            began: ended.map(|it| it.saturating_sub(took.0.div_ceil(1000))),
            ..Self::of(manifest)
        }
    }
}

/// A failure that no later check of the same kind has cleared.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct FailedCheck {
    pub(crate) fault: Fault,
    /// The base of the chain that may be the cause.
    pub(crate) base: Option<String>,
    /// When the first of the failures in a row was found.
    pub(crate) since: u64,
    pub(crate) why: String,
}

impl FailedCheck {
    /// Whether one of these snapshots is damaged, or may be the one that failed an operator's check.
    pub(crate) fn may_be_damage_of(&self, snapshots: &[SavedSnapshot]) -> bool {
        self.fault == Fault::Unconfirmed || (self.fault == Fault::Damaged && self.is_of(snapshots))
    }

    /// Whether it concerns the chain of one of these snapshots.
    pub(crate) fn is_of(&self, snapshots: &[SavedSnapshot]) -> bool {
        snapshots.iter().any(|it| Some(&it.base) == self.base.as_ref())
    }
}

/// A test that passed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RestoreTest {
    /// When it ended, in seconds since 1970.
    pub at: u64,
    /// The member on whose node it ran.
    pub node: String,
    /// How long it took.
    pub took: Span,
    /// The key of the snapshot's manifest.
    pub key: String,
    /// Why the snapshot was verified and not restored, if so.
    pub only_verified: Option<String>,
    /// The oldest and the newest etcd among the nodes at that time.
    pub(crate) etcd: Option<(EtcdVersion, EtcdVersion)>,
}

/// The state of the checks of all agents, for operators. Times are seconds since 1970.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckSummary {
    /// The last test that passed.
    pub tested: Option<RestoreTest>,
    /// When the next test is due; `None` if tests are off on this node, or if that time is unknown.
    pub due: Option<u64>,
    /// Tests are on, but the votes, which tell of the last one, have not been read.
    pub is_due_unknown: bool,
    /// It has been due for so long that the cluster does not count as protected.
    pub is_overdue: bool,
    /// The failures that are not cleared, each with its member, its time and its error.
    pub failures: Vec<(String, u64, String)>,
    /// The number of voters.
    pub voters: usize,
    /// How many more of them may fail before the quorum is lost; `None` without a quorum.
    pub spare: Option<usize>,
    /// What may fail, in witness mode.
    pub witness: Option<crate::witness::WitnessSummary>,
}

/// Why a snapshot of this size is not restored in a test, if the node has too little `free` memory. The live member's
/// database would be pushed out of the page cache.
pub fn lack_of_memory(size: u64, free: Option<u64>) -> Option<String> {
    let needed = size.saturating_add(ETCD_MEMORY);
    let free = free.filter(|free| *free < needed)?;
    Some(format!(
        "there is too little memory to rehearse a restore: {} MB are available, and {} MB are needed",
        free / 1_000_000,
        needed.div_ceil(1_000_000)
    ))
}

/// The beginning of an error, which has to fit into a vote.
pub(crate) fn short(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(ETCD_ERROR_MAX));
    text
}
