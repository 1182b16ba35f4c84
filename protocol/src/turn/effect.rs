//! Everything that the coordinator can ask the agent to do, and what must happen before it.
//!
//! An effect runs in a [`Lane`], and each lane runs one effect at a time. So the coordinator always knows what is under
//! way, and effects need no ids.

use crate::{
    checks::CheckReport,
    cluster::{ClusterId, Digest, Instance, MemberId, Nonce},
    limits::HASHED_ALWAYS,
    manifest::{Doubt, Manifest, SnapshotTrigger},
    observation::{Alarm, AttemptId, MemberHost},
    pack::{self, ExtendedChain},
    plan::Plan,
    provenance::PeerCheck,
    registry::{Adoption, Change, ObjectRef, RestoreSource},
    vote::Vote,
};
use alloc::{boxed::Box, string::String, vec::Vec};

/// Where an effect runs. Effects of different lanes run at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// Reads and writes of the lock table.
    LockTable,
    /// Votes in the bucket.
    Votes,
    /// Reading the state of etcd and of the disk.
    Observe,
    /// Changes to this machine: processes and the agent's own files. Takes seconds.
    Machine,
    /// Snapshots, downloads and restores. Takes minutes.
    Data,
    /// Restoring a draft. Takes minutes, and no other work waits for it.
    Draft,
    /// Changes to etcd: members and alarms.
    Etcd,
    /// Questions to the cloud's API about machines.
    Cloud,
}

impl Lane {
    /// The number of lanes.
    pub(crate) const COUNT: usize = Self::Cloud as usize + 1;
}

/// Something that the agent shall do. Each lane has an enum of its own.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// [`Lane::LockTable`].
    Table(TableEffect),
    /// Read the votes of all seats.
    ReadVotes,
    /// Write this agent's vote, with its report on the backups if it checks them. Then read the votes of all seats.
    ExchangeVotes(Box<Vote>, Option<Box<CheckReport>>),
    /// Read the state of etcd, its process, the data dir and the agent's own files.
    Observe {
        /// If set, also ask etcd for the hash and the number of its keys at this revision.
        check_at: Option<u64>,
    },
    /// [`Lane::Machine`].
    Machine(MachineEffect),
    /// [`Lane::Data`].
    Data(DataEffect),
    /// [`Lane::Draft`].
    Draft(DraftEffect),
    /// [`Lane::Etcd`], except for a `Disarm` that compares the members' data, which runs in `Lane::Data`.
    Etcd(EtcdEffect),
    /// Ask the cloud's API for the state of these machines.
    ReadInstanceStates(Vec<Instance>),
}

/// Reads and writes of the lock table, and of the file that names the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum TableEffect {
    /// Test whether both stores honour conditional writes. Must precede every other write.
    ProbeStores,
    /// Read `cluster.json`, which names the uid of the cluster under this prefix.
    Discover,
    /// Read all records of the cluster from the lock table, with consistent reads.
    ReadRecords,
    /// Write a record if its condition and the conditions on other records hold at that moment.
    Write(Change),
    /// Write `cluster.json` if there is none. The cluster record that it names must exist already.
    CreateCluster(NewCluster),
}

/// Changes to this machine: etcd's process, its data and the agent's own files.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MachineEffect {
    /// Kill etcd and wait until it is shown to be stopped.
    Stop,
    /// Write the fence marker to the root disk and to the data volume, and fsync the files and their
    /// directories. Must precede the fence record.
    WriteFenceMarker(AttemptId),
    /// Remove the fence marker from both disks. Allowed only after the cluster record showed that this attempt, or a
    /// later one of the same incarnation, was aborted.
    RemoveFenceMarker(AttemptId),
    /// Retire this incarnation and all older ones: this machine never starts them again. Written to disk.
    Retire(u64),
    /// Write to disk that this incarnation is open to clients.
    StoreOpened(u64),
    /// Write the cluster's uid and this machine's seat to disk.
    StoreSeat(String, crate::cluster::SeatId),
    /// Write to `start::HOLD_FILE` why etcd must not start, or with `None` delete that file.
    StoreHold(Option<String>),
    /// Write this process to `start::SIGN_OFF_FILE`, or with `None` delete that file. The write must precede the sign-off, and
    /// the deletion follow a claim of the seat.
    StoreSignOff(Option<Nonce>),
    /// Write the copy of `ran` to the root disk. Must follow the write of `ran` to the lock table and precede
    /// the member's first start.
    StoreRan(MemberHost),
    /// Make the member that was prepared for a draft the restored member of a plan. Allowed only if the cluster
    /// record names that plan, and the plan has that draft.
    TakePrepared {
        /// The draft's digest.
        draft: Digest,
        /// The plan's digest.
        plan: Digest,
    },
    /// Replace the old member with the one restored for this plan. Resumes an interrupted swap. Allowed from phase
    /// STARTING on.
    Swap {
        /// The plan, which was restored here already.
        plan: Box<Plan>,
        /// The plan's digest.
        digest: Digest,
        /// The incarnation of the old data, which is moved aside.
        old_inc: u64,
    },
    /// Move the member's data to `.requorum/old`. Deletes nothing.
    MoveAside {
        /// The incarnation of the data.
        inc: u64,
    },
    /// Start etcd. With a check, ask the peers first: if it refuses an answer, write that to `start::HOLD_FILE`, and fail.
    Start(StartEtcd, Option<Box<PeerCheck>>),
    /// Read the stopped member's log. Must follow the fence marker.
    ReadLog,
}

/// Work on snapshots, plans and copies of data.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DataEffect {
    /// Start etcd on a copy of the stopped member's data. Fails with `Bad` only if etcd refuses the content.
    OpenCopy,
    /// Download the plan that the cluster record names.
    FetchPlan(ObjectRef),
    /// Write a plan; its key and digest are returned.
    PutPlan(Box<Plan>),
    /// Download, verify and restore the plan's snapshot into `.requorum/new/<plan>`.
    Restore {
        /// The plan.
        plan: Box<Plan>,
        /// The plan's digest.
        digest: Digest,
        /// If set, first delete all local salvages but that of this object, to make room.
        keep_only: Option<ObjectRef>,
    },
    /// Take a snapshot from the running member, verify it and write its manifest.
    Save(Box<SaveRequest>),
    /// Take a snapshot from a copy of the stopped member's data and verify it. If a restored member has taken its
    /// place, the data is found in `.requorum/old`.
    SalvageCopy {
        /// The incarnation of the data.
        inc: u64,
        /// The incarnation's cluster id in etcd.
        cluster_id: ClusterId,
        /// Store nothing in the bucket. Sync the file, and keep it for `Prepare` and `Restore`, also across a restart.
        is_local: bool,
        /// If the log is damaged or etcd refuses the data, save the database alone.
        takes_database: bool,
    },
    /// Like `SalvageCopy`, while the member runs without a quorum. Leaves a tenth of the volume free.
    SalvageRunning {
        /// The incarnation of the data.
        inc: u64,
        /// The incarnation's cluster id in etcd.
        cluster_id: ClusterId,
        /// As for `SalvageCopy`.
        is_local: bool,
    },
    /// Save diverged data as a snapshot that no restore chooses by itself.
    SalvageDiverged {
        /// The incarnation among whose snapshots it is stored.
        inc: u64,
        /// That incarnation's cluster id in etcd.
        cluster_id: ClusterId,
    },
    /// Upload the file of a local salvage, then this manifest. Fails with `Bad` if the file is missing or damaged.
    UploadLocal(Box<Manifest>),
    /// Read the manifests of an incarnation: those that the bucket lists, and those that votes and salvages
    /// name.
    ReadCatalogue {
        /// The incarnation.
        inc: u64,
        /// The keys that votes and seats name.
        pointers: Vec<String>,
    },
    /// Download a snapshot and check that it is complete and holds the expected revision.
    Verify(RestoreSource),
}

/// Work on a restore that is not committed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DraftEffect {
    /// Download the draft's snapshot, restore it into `.requorum/new/<draft>`, and compare the result with the
    /// snapshot. Leaves a tenth of the volume free.
    Prepare(Box<Plan>),
    /// Delete what was restored and never put in place.
    Discard {
        /// The plan whose member stays.
        keep: Option<Digest>,
        /// Also delete the local salvages.
        with_local: bool,
    },
}

/// Reads and changes of etcd's members and alarms.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum EtcdEffect {
    /// Read etcd's member list after a linearizable read.
    ListMembers,
    /// Count the members at these client URLs that answer.
    Ping(Vec<String>),
    /// Ask whether this member answers at this client URL. The own member is stopped.
    PingMember(String, ExpectedMember),
    /// Ask whether a member of this cluster at one of these client URLs answers a linearizable read.
    ReadThroughPeers(Vec<String>, ClusterId),
    /// Remove a member. The cluster record must already name the intended voters.
    RemoveMember(MemberId),
    /// Add a learner with this peer URL, unless etcd lists one already.
    AddLearner {
        /// Its peer URL.
        peer_url: String,
    },
    /// Promote a learner. The cluster record must already name the intended voters.
    Promote(MemberId),
    /// Commit a raft entry that changes nothing, to see which members receive it.
    CommitEmptyEntry,
    /// Seal the voters (`docs/protocol/witness.md#rules`): commit an update of this node's member that changes nothing,
    /// then an empty entry.
    Seal,
    /// Disarm these alarms if all members at these client URLs hold the same data as this one. If no URL is
    /// given, disarm them without a comparison.
    Disarm {
        /// The alarms.
        alarms: Vec<Alarm>,
        /// The client URLs of all other members, or none.
        same_as: Vec<String>,
    },
}

macro_rules! into_effect {
    ($($lane:ident($kind:ty)),+) => {$(
        impl From<$kind> for Effect {
            fn from(effect: $kind) -> Self {
                Self::$lane(effect)
            }
        }
    )+};
}

into_effect!(
    Table(TableEffect),
    Machine(MachineEffect),
    Data(DataEffect),
    Draft(DraftEffect),
    Etcd(EtcdEffect)
);

/// How a snapshot is saved, and what it is compared with (see [`snapshot_checks`](crate::snapshot_checks)).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SaveRequest {
    /// Why it is taken.
    pub reason: SnapshotTrigger,
    /// The incarnation that it belongs to.
    pub inc: u64,
    /// The chain that it may extend; `None`: save a full snapshot. If the agent does not know the chain, it
    /// begins one with a full snapshot.
    pub chain: Option<String>,
    /// Whether to also export the snapshot to `snapshot.db`, where `etcdadm` saved its own, unless it is doubtful.
    pub export: bool,
    /// Whether to keep a `snapshot.db` that this cluster did not write, until an operator adopts it or moves it away.
    /// Set if the cluster began without data, because the file may hold the data that the cluster should have.
    pub keeps_foreign_file: bool,
    /// The client URLs of the other members, if it is time to compare their hashes with this member's. The list is
    /// empty in a cluster of one member.
    pub peers: Option<Vec<String>>,
    /// The manifest keys in the votes of other agents. While they and the chain stay the same, nobody else has saved
    /// anything.
    pub pointers: Vec<String>,
    /// The number of keys in the snapshot that the incarnation was restored from.
    pub source_keys: Option<u64>,
    /// The key of that snapshot's manifest.
    pub source_manifest: Option<String>,
    /// The snapshots that operators adopted.
    pub adopted: Vec<Adoption>,
}

impl SaveRequest {
    /// Whether the snapshot becomes an increment of this chain. `database` is the present size of etcd's
    /// database.
    pub fn extends(&self, chain: &ExtendedChain<'_>, database: u64) -> bool {
        let same = self.chain.as_deref() == Some(chain.name) && self.inc == chain.inc;
        same && pack::can_extend(chain, database)
    }

    /// Whether the member is asked for HashKV. The call blocks writes through that member, so a regular or requested save of
    /// a large database asks only when it is time to compare members.
    pub fn hashes(&self, database: u64) -> bool {
        let is_routine = matches!(self.reason, SnapshotTrigger::Timer | SnapshotTrigger::Hand);
        !is_routine || self.peers.is_some() || database <= HASHED_ALWAYS
    }

    /// Whether the saved snapshot is exported to `snapshot.db`. A doubtful one would replace a better one. `whole`: the
    /// whole file is available.
    pub const fn exports(&self, doubt: Option<Doubt>, whole: bool) -> bool {
        self.export && doubt.is_none() && whole
    }

    /// A request for a full snapshot that is compared only with the manifests before it.
    pub const fn whole(reason: SnapshotTrigger, inc: u64) -> Self {
        Self {
            reason,
            inc,
            chain: None,
            export: false,
            keeps_foreign_file: false,
            peers: None,
            pointers: Vec::new(),
            source_keys: None,
            source_manifest: None,
            adopted: Vec::new(),
        }
    }
}

/// How etcd is started.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StartEtcd {
    /// Start it in quarantine: only its agent reaches it, by a unix socket.
    pub quarantined: bool,
    /// The member whose data the data dir must hold at the start, if it holds any. The agent checks it again,
    /// because another volume may have been mounted since the last observation.
    pub member: ExpectedMember,
    /// How it joins its cluster if the data dir is empty. If there is data, etcd ignores this.
    pub join: Option<Join>,
}

/// Identifies the member whose log is expected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ExpectedMember {
    /// Its id.
    pub member_id: MemberId,
    /// The id of its cluster, which differs in each incarnation; `None`: unknown.
    pub cluster_id: Option<ClusterId>,
}

impl ExpectedMember {
    /// Whether a log with these ids is this member's.
    pub fn is(&self, cluster_id: ClusterId, member_id: MemberId) -> bool {
        self.member_id == member_id && self.cluster_id.is_none_or(|id| id == cluster_id)
    }
}

/// The flags by which a member with an empty data dir joins its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Join {
    /// `--initial-cluster`.
    pub initial_cluster: String,
    /// `--initial-cluster-token`.
    pub token: String,
    /// `--initial-cluster-state` is `existing` instead of `new`.
    pub existing: bool,
}

/// The content of `cluster.json`. From it a machine without any state learns the cluster's uid.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NewCluster {
    /// The cluster's uid.
    pub uid: String,
    /// The number of seats.
    pub seats: usize,
}

/// A member in etcd's member list.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ListedMember {
    /// Its id.
    pub id: MemberId,
    /// Its peer URL.
    pub peer_url: String,
    /// It is a learner, not a voter.
    pub learner: bool,
    /// It has started at least once.
    pub started: bool,
}

impl Effect {
    /// What the effect does, in a word or two.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Table(effect) => effect.name(),
            Self::Machine(effect) => effect.name(),
            Self::Data(effect) => effect.name(),
            Self::Draft(DraftEffect::Prepare(_)) => "prepare",
            Self::Draft(DraftEffect::Discard { .. }) => "discard",
            Self::Etcd(effect) => effect.name(),
            Self::ReadVotes => "read votes",
            Self::ExchangeVotes(..) => "exchange votes",
            Self::Observe { .. } => "look",
            Self::ReadInstanceStates(_) => "ask the cloud",
        }
    }

    /// The lane that the effect runs in.
    pub const fn lane(&self) -> Lane {
        match self {
            Self::Table(_) => Lane::LockTable,
            Self::ReadVotes | Self::ExchangeVotes(..) => Lane::Votes,
            Self::Observe { .. } => Lane::Observe,
            Self::Machine(_) => Lane::Machine,
            // the comparison reads all data of all members
            Self::Etcd(EtcdEffect::Disarm { same_as, .. }) if !same_as.is_empty() => Lane::Data,
            Self::Data(_) => Lane::Data,
            Self::Draft(_) => Lane::Draft,
            Self::Etcd(_) => Lane::Etcd,
            Self::ReadInstanceStates(_) => Lane::Cloud,
        }
    }
}

impl TableEffect {
    /// What the effect does, in a word or two.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::ProbeStores => "prove the stores",
            Self::Discover => "discover",
            Self::ReadRecords => "read the table",
            Self::Write(change) => change.name,
            Self::CreateCluster(_) => "found",
        }
    }
}

impl MachineEffect {
    /// What the effect does, in a word or two.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Stop => "stop",
            Self::WriteFenceMarker(_) => "mark",
            Self::RemoveFenceMarker(_) => "unmark",
            Self::Retire(_) => "retire",
            Self::StoreOpened(_) => "remember opened",
            Self::StoreSeat(..) => "remember seat",
            Self::StoreHold(_) => "remember hold",
            Self::StoreSignOff(_) => "remember sign-off",
            Self::StoreRan(_) => "remember ran",
            Self::TakePrepared { .. } => "take prepared",
            Self::Swap { .. } => "swap",
            Self::MoveAside { .. } => "move aside",
            Self::Start(..) => "start",
            Self::ReadLog => "read log",
        }
    }
}

impl DataEffect {
    /// Whether it makes a snapshot from a copy of the member's files.
    pub(crate) const fn is_salvage(&self) -> bool {
        matches!(
            self,
            Self::SalvageCopy { .. } | Self::SalvageRunning { .. } | Self::SalvageDiverged { .. }
        )
    }

    /// Whether that snapshot stays on this machine.
    pub(crate) const fn is_local_salvage(&self) -> bool {
        matches!(
            self,
            Self::SalvageCopy { is_local: true, .. } | Self::SalvageRunning { is_local: true, .. }
        )
    }

    /// What the effect does, in a word or two.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::OpenCopy => "open a copy",
            Self::FetchPlan(_) => "fetch plan",
            Self::PutPlan(_) => "put plan",
            Self::Restore { .. } => "restore",
            Self::Save(_) => "save",
            Self::SalvageCopy { .. } | Self::SalvageDiverged { .. } => "salvage",
            Self::SalvageRunning { .. } => "salvage early",
            Self::ReadCatalogue { .. } => "read catalogue",
            Self::Verify(_) | Self::UploadLocal(_) => "verify",
        }
    }
}

impl EtcdEffect {
    /// Whether it disarms alarms.
    pub(crate) const fn disarms(&self) -> bool {
        matches!(self, Self::Disarm { .. })
    }

    /// What the effect does, in a word or two.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::ListMembers => "list members",
            Self::Ping(_) | Self::PingMember(..) => "ping",
            Self::ReadThroughPeers(..) => "read through peers",
            Self::RemoveMember(_) => "remove member",
            Self::AddLearner { .. } => "add learner",
            Self::Promote(_) => "promote",
            Self::CommitEmptyEntry | Self::Seal => "commit empty entry",
            Self::Disarm { .. } => "disarm alarms",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pack::Chain;
    use alloc::string::ToString;

    #[test]
    fn an_exported_save_extends_its_chain_too() {
        let grown = Chain { base: 1000, packs: 0, bytes: 0 };
        let chain = ExtendedChain { name: "c", inc: 1, grown, database: 1000, outgrown: false };
        let save = SaveRequest {
            chain: Some("c".to_string()),
            ..SaveRequest::whole(SnapshotTrigger::Timer, 1)
        };
        assert!(save.extends(&chain, 1000));
        assert!(!save.extends(&ExtendedChain { name: "other", ..chain }, 1000));
        assert!(!save.extends(&ExtendedChain { inc: 2, ..chain }, 1000));
        assert!(!SaveRequest::whole(SnapshotTrigger::Timer, 1).extends(&chain, 1000));
        let exported = SaveRequest { export: true, ..save.clone() };
        assert!(exported.extends(&chain, 1000));
        assert!(exported.exports(None, true) && !save.exports(None, true));
        assert!(!exported.exports(None, false) && !exported.exports(Some(Doubt::Empty), true));
    }
}
