//! Describes what an agent read from its own machine at one moment: etcd's answers, its process, its data
//! dir, and the files in which the agent keeps its own state.
//!
//! The coordinator receives this observation, and [`vote`](crate::vote) is made from it. What could not be read has a
//! value of its own, such as [`Process::Unknown`], and never counts as "no".

pub mod probes;

use crate::{
    cluster::{ClusterId, Instance, MemberId, Nonce, SeatId},
    limits::LOG_TERMS_MAX,
    version::InstalledVersions,
};
use alloc::{string::String, sync::Arc, vec::Vec};
use core::fmt;

/// Identifies an agent. It does not change while the process runs.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Identity {
    /// Its machine.
    pub instance: Instance,
    /// This process.
    pub nonce: Nonce,
    /// `ETCD_NAME`, by which the agent finds its seat.
    pub name: String,
    /// A random id of the machine's present boot, as Linux gives it in `/proc/sys/kernel/random/boot_id`.
    pub boot_id: String,
    /// Where its member is; `None` if the agent has no member.
    pub location: Option<MemberLocation>,
    /// In a pod: the process named by the sign-off marker that was on the volume when this process started.
    pub signed_off: Option<Nonce>,
}

/// Where a member keeps its data and how its peers reach it. If agents of two clusters run on one machine,
/// this tells them apart, for both have the same instance id.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MemberLocation {
    /// `ETCD_DATA_DIR`.
    pub data_dir: String,
    /// Its URL in `ETCD_INITIAL_CLUSTER`.
    pub peer_url: String,
}

/// What an agent read from its machine at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct NodeObservation {
    /// Whether etcd runs.
    pub process: Process,
    /// What etcd answered.
    pub etcd: ProbeResult,
    /// What the data dir holds.
    pub data: Arc<MemberData>,
    /// What the agent's own files on the root disk and on the data volume hold.
    pub persistent_state: Arc<PersistentState>,
    /// A setting of this node that overrides how the agent would start etcd, and how to change it; `None` if
    /// there is none.
    pub conflict: Option<String>,
    /// The versions of the node's etcd and etcdutl.
    pub versions: InstalledVersions,
    /// The error with which etcd ended, if it does not run.
    pub etcd_error: Option<String>,
    /// The host names and addresses in etcd's peer certificate; `None` if there is none, or it can't be read.
    pub peer_names: Option<Vec<String>>,
}

/// Whether etcd runs on this machine (A3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Process {
    /// It runs.
    Running {
        /// Its only client URL is a unix socket that the agent uses.
        quarantined: bool,
    },
    /// It is stopped: there is no process, the data dir's lock is free and the peer port is closed.
    Stopped,
    /// It is stopped, and an operator stopped it since the machine booted.
    StoppedByOperator,
    /// The state of the process could not be determined.
    Unknown,
}

impl Process {
    /// Whether it is stopped, whoever stopped it.
    pub const fn is_stopped(self) -> bool {
        matches!(self, Self::Stopped | Self::StoppedByOperator)
    }
}

/// What etcd answered before the deadline.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ProbeResult {
    /// It answered `Status`.
    Status(EtcdStatus),
    /// It runs, but it refuses the agent: the agent has no valid user or certificate.
    Refused {
        /// The error that etcd or a proxy in front of it returned.
        why: String,
        /// Whether etcd had a quorum when it refused a linearizable read; `None`: unknown.
        quorum: Option<bool>,
    },
    /// It gave no answer, or an error.
    NoAnswer,
}

impl ProbeResult {
    /// The status, if etcd has answered.
    pub const fn status(&self) -> Option<&EtcdStatus> {
        if let Self::Status(status) = self { Some(status) } else { None }
    }

    /// Why the agent can't find out whether there is a quorum: etcd refuses its requests. Example: the
    /// agent's certificate expired. That must not be taken for a lost quorum. `None` if etcd answered, if it
    /// gave no answer at all, or if it had no quorum when it refused.
    pub fn why_quorum_is_unknown(&self) -> Option<&str> {
        match self {
            Self::Refused { why, quorum: None | Some(true) } => Some(why),
            Self::Refused { quorum: Some(false), .. } | Self::Status(_) | Self::NoAnswer => None,
        }
    }
}

/// etcd's `Status`, and whether it served a linearizable read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EtcdStatus {
    /// Its cluster.
    pub cluster_id: ClusterId,
    /// Its own id.
    pub member_id: MemberId,
    /// The leader that it follows, if any.
    pub leader: Option<MemberId>,
    /// Its raft term.
    pub term: u64,
    /// The raft index that it has applied.
    pub applied: u64,
    /// The revision of its key space.
    pub revision: u64,
    /// It served a linearizable read, so there is a quorum. `false` proves nothing.
    pub linearizable: bool,
    /// It is a learner.
    pub learner: bool,
    /// The cluster's alarms, as this member reports them.
    pub alarms: Vec<Alarm>,
    /// The size of its database file in bytes, free pages included. etcd compares this with the quota.
    pub size: u64,
    /// Its quota in bytes; [`u64::MAX`] if it has none, `None` if the agent can't tell.
    pub quota: Option<u64>,
    /// Its version, such as `3.5.30`.
    pub version: String,
    /// The member's hash and key count at the requested revision. Requested only while restored members are compared.
    pub check: Option<ContentCheck>,
}

/// A member's hash and key count at one revision. Members with equal values hold the same data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContentCheck {
    /// The revision.
    pub revision: u64,
    /// etcd's `HashKV` at that revision.
    pub hash_kv: u32,
    /// The number of keys at that revision.
    pub live_keys: u64,
}

impl EtcdStatus {
    /// Whether its database leaves a tenth of the quota free; `None`: unknown. etcd raises NOSPACE at the
    /// first write that would take the file above the quota, so with less room a disarmed alarm comes back at
    /// once.
    pub fn has_room(&self) -> Option<bool> {
        self.quota.map(|quota| self.size < quota - quota / 10)
    }
}

/// An alarm of etcd. etcd keeps it in the database until somebody disarms it, so it remains when the member
/// that it names is gone, and it is part of each snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Alarm {
    /// What is wrong.
    pub kind: AlarmKind,
    /// The member that is concerned; `None` if etcd can't tell.
    pub member: Option<MemberId>,
}

/// The kinds of alarms. Each of them stops writes to the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AlarmKind {
    /// A member's database has reached its quota.
    NoSpace,
    /// A member's data differs from that of the others.
    Corrupt,
}

impl AlarmKind {
    /// What an operator can do about it.
    pub const fn cure(self) -> &'static str {
        match self {
            Self::NoSpace => {
                "`requorum compact`, then `requorum defrag` on each node, or a higher --quota-backend-bytes; \
                 the agents disarm it once a tenth of the quota is free, or run `etcdctl alarm disarm`"
            }
            Self::Corrupt => {
                "`etcdctl endpoint hashkv --cluster` shows which node's data differs: `requorum replace` that \
                 node; the agents disarm it once all members hold the same data, or run `etcdctl alarm \
                 disarm`"
            }
        }
    }
}

/// What the cloud's API reports about a machine (`docs/protocol/fences.md#cloud-evidence`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum InstanceState {
    /// It was terminated and never runs again.
    Terminated,
    /// It exists and may run, now or later.
    Present,
    /// The API does not list it. One such answer proves nothing, because the API is eventually consistent.
    Unlisted,
}

/// What the data dir holds (`docs/protocol/fences.md#when-data-counts-as-lost`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MemberData {
    /// The id of its file system, such as `uuid:1b2c`. It tells an unmounted volume from an emptied one.
    pub fs: Option<String>,
    /// The id that `statvfs` reports for the same file system. Version 0.1.0 may have recorded this one.
    pub stated_fs: Option<String>,
    /// A separate volume is mounted here: the file system is not that of the state directory.
    pub mounted: bool,
    /// All file systems on the disks that are attached to this machine; `None`: unknown.
    pub attached: Option<Vec<String>>,
    /// Files can be written there.
    pub writable: bool,
    /// The log in `member/wal`.
    pub log: LogState,
    /// There are files of a member, even if only a database without a log. etcd would open them.
    pub occupied: bool,
    /// The size of the member's database in bytes.
    pub size: u64,
    /// The index of the log's last entry. It is read only while etcd is stopped.
    pub last_index: Option<u64>,
    /// What the member's database holds. It is read only while etcd is stopped.
    pub database: Option<MemberDatabase>,
    /// The agent began to put this plan's restored member in place and did not finish
    /// (`.requorum/swap.json`). The value is the plan's short digest.
    pub swap: Option<String>,
    /// The plans (short digests) whose restored member is ready in `.requorum/new`.
    pub restored: Vec<String>,
    /// The incarnation and plan of the data in place, as `.requorum/incarnation.json` records them.
    pub incarnation: Option<DataIncarnation>,
}

impl MemberData {
    /// An empty data dir on this file system.
    pub const fn empty(fs: Option<String>) -> Self {
        Self {
            fs,
            stated_fs: None,
            mounted: false,
            attached: None,
            writable: true,
            log: LogState::Missing,
            occupied: false,
            size: 0,
            last_index: None,
            database: None,
            swap: None,
            restored: Vec::new(),
            incarnation: None,
        }
    }

    /// Whether the data dir is on the file system with this recorded id.
    pub fn is_on(&self, recorded: &str) -> bool {
        [&self.fs, &self.stated_fs].into_iter().flatten().any(|fs| fs == recorded)
    }
}

/// What a member's database (`snap/db`) holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MemberDatabase {
    /// etcd's members as this database lists them, learners too.
    pub members: Vec<MemberId>,
    /// The last raft entry that was applied to it. Only committed entries are.
    pub last: EntryId,
}

/// The incarnation and the plan that a member's data is from.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct DataIncarnation {
    /// The incarnation.
    pub inc: u64,
    /// The short digest of the plan that it was restored by; `None` if the member was adopted or replaced.
    pub plan: Option<String>,
}

/// The state of a member's log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LogState {
    /// There is no `member/wal`.
    Missing,
    /// It can be read.
    Present {
        /// etcd's cluster id in the log's metadata.
        cluster_id: ClusterId,
        /// The member id there.
        member_id: MemberId,
    },
    /// It exists, or may exist, and can't be read. The text says why.
    Unreadable(String),
}

impl LogState {
    /// The cluster and the member whose log it is, if it can be read.
    pub const fn owner(&self) -> Option<(ClusterId, MemberId)> {
        match self {
            Self::Present { cluster_id, member_id } => Some((*cluster_id, *member_id)),
            Self::Missing | Self::Unreadable(_) => None,
        }
    }
}

/// Identifies an entry of raft's log. Elections compare logs by their last entry in this order: term, then
/// index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EntryId {
    /// The term in which it was written.
    pub term: u64,
    /// Its index.
    pub index: u64,
}

/// What a fence record tells about the log of the stopped member (`docs/protocol/fences.md#evidence`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LogSummary {
    /// The term of the last entry.
    pub last_term: u64,
    /// The index of the last entry.
    pub last_index: u64,
    /// The commit index in the last HardState.
    pub commit: u64,
    /// The configuration at the commit index, as sorted voter ids. The member itself uses this one.
    pub in_force: Vec<MemberId>,
    /// Each configuration that may be active, as sorted voter ids.
    pub configs: Vec<Vec<MemberId>>,
    /// For each of `configs`, in the same order, the highest index at which the log has it. Empty in records
    /// of earlier versions.
    pub config_indexes: Vec<u64>,
    /// Whether the last two committed configurations are both among `configs`; `false` if the log does not
    /// show it.
    pub settled: bool,
    /// The terms of its entries. Empty in records of earlier versions.
    pub terms: LogTerms,
}

impl LogSummary {
    /// Whether an earlier version misread the log: entries are committed, but the summary names no voters.
    /// Such a summary proves nothing.
    pub const fn is_misread(&self) -> bool {
        self.commit > 0 && (self.configs.is_empty() || self.in_force.is_empty())
    }

    /// The term of the entry at `index`; `None` if the log has no such entry, or the summary does not show
    /// it.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        if index > self.last_index { None } else { self.terms.at(index) }
    }

    /// Describes a database as if it were a log that ends with the database's last entry. All of it is
    /// committed; the configurations are unknown.
    pub fn of_database(last: EntryId) -> Self {
        Self {
            last_term: last.term,
            last_index: last.index,
            commit: last.index,
            in_force: Vec::new(),
            configs: Vec::new(),
            config_indexes: Vec::new(),
            settled: true,
            terms: LogTerms(alloc::vec![(last.index, last.term)]),
        }
    }

    /// The last entry, by which elections compare logs.
    pub const fn last_entry(&self) -> EntryId {
        EntryId { term: self.last_term, index: self.last_index }
    }

    /// The last entry that the member's agent saves in a salvage. Agents of earlier versions record no terms,
    /// and they save only what the log shows to be committed.
    pub const fn last_saved(&self) -> EntryId {
        let index = if self.terms.0.is_empty() { self.commit } else { self.last_index };
        EntryId { term: self.last_term, index }
    }

    /// Whether this log has the committed entry `committed`, and so all entries before it. Raft guarantees
    /// that two entries with the same index and term are the same, and that only one entry is committed at an
    /// index.
    pub fn holds(&self, committed: EntryId) -> bool {
        committed.index <= self.commit || self.term_at(committed.index) == Some(committed.term)
    }

    /// The highest index at which the log has this configuration, if the summary tells.
    pub fn index_of_config(&self, config: &Vec<MemberId>) -> Option<u64> {
        let shown = self.configs.iter().enumerate().filter(|(_, shown)| *shown == config);
        let places: Option<Vec<u64>> =
            shown.map(|(at, _)| self.config_indexes.get(at).copied()).collect();
        places?.into_iter().max()
    }
}

/// The terms of a log's entries: for each term, the index where it begins and the term, oldest first.
/// Example: `[(1, 2), (7, 4)]` means that entries 1 to 6 are of term 2 and later ones of term 4. Only the
/// newest [`LOG_TERMS_MAX`] terms are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogTerms(pub Vec<(u64, u64)>);

impl LogTerms {
    /// The term of the entry at `index`, if the log reaches that far; `None`: it is older than what is kept.
    pub fn at(&self, index: u64) -> Option<u64> {
        let begun = self.0.partition_point(|(from, _)| *from <= index);
        self.0.get(begun.checked_sub(1)?).map(|(_, term)| *term)
    }

    /// Adds the log's next entry. As in raft, it replaces the entries at its index and after it.
    pub fn append(&mut self, index: u64, term: u64) {
        while self.0.last().is_some_and(|(from, _)| *from >= index) {
            self.0.pop();
        }
        if self.0.last().is_none_or(|(_, last)| *last != term) {
            self.0.push((index, term));
        }
        if self.0.len() > LOG_TERMS_MAX {
            self.0.remove(0);
        }
    }
}

/// What an agent keeps on disk, so that it is still known after a crash or a reboot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PersistentState {
    /// The cluster that this machine belongs to.
    pub uid: Option<String>,
    /// Its seat.
    pub seat_id: Option<SeatId>,
    /// The fence marker: etcd must not start with data of incarnation `inc` or an older one (boot rule 1).
    pub fence_marker: Option<AttemptId>,
    /// The highest retired incarnation. This machine never starts it or an older one again.
    pub retired: u64,
    /// The highest incarnation that the agent saw open to clients.
    pub opened: u64,
    /// A copy of `ran` in the seat's record (boot rule 2).
    pub ran: Option<MemberHost>,
    /// The latest state of the lock table that this agent acted on.
    pub acted_on: Option<TableState>,
}

impl PersistentState {
    /// A lower bound on the lock table's state, unless somebody restored an older copy of it. The fence marker and
    /// `retired` don't count, because a volume of another cluster may have brought them.
    pub fn reached(&self) -> TableState {
        let ran = self.ran.as_ref().map_or(0, MemberHost::shows_committed);
        let own =
            TableState { inc: self.opened.max(ran), opened: self.opened, ..TableState::default() };
        self.acted_on.unwrap_or_default().furthest(own)
    }
}

/// The monotonic counters of the cluster record. If one is lower than before, somebody restored an older copy of the
/// lock table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct TableState {
    /// The incarnation.
    pub inc: u64,
    /// The latest incarnation that was opened to clients.
    pub opened: u64,
    /// The latest attempt.
    pub attempt: u64,
    /// The version of the cluster record.
    pub version: u64,
    /// The epoch of the latest lease. It may be all that has changed since the table was copied, apart from
    /// the seats.
    pub epoch: u64,
}

impl TableState {
    /// The field-wise maximum.
    #[must_use]
    pub fn furthest(self, other: Self) -> Self {
        Self {
            inc: self.inc.max(other.inc),
            opened: self.opened.max(other.opened),
            attempt: self.attempt.max(other.attempt),
            version: self.version.max(other.version),
            epoch: self.epoch.max(other.epoch),
        }
    }

    /// Whether any number is lower than in `other`.
    pub fn is_behind(self, other: Self) -> bool {
        self.furthest(other) != self
    }
}

impl fmt::Display for TableState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "incarnation {}", self.inc)?;
        let rest =
            [("attempt", self.attempt), ("version", self.version), ("lease epoch", self.epoch)];
        // zero: a state that was derived from an incarnation alone has none of these
        for (name, number) in rest {
            if number > 0 {
                write!(f, ", {name} {number}")?;
            }
        }
        Ok(())
    }
}

/// Identifies an attempt to restore the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AttemptId {
    /// The incarnation that it is to replace.
    pub inc: u64,
    /// The number of the attempt. The numbers of a cluster are never reused.
    pub attempt: u64,
}

/// The machine that ran a seat's member. It is recorded before the member's first start
/// (`docs/protocol/fences.md#who-may-write-a-fence`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MemberHost {
    /// The incarnation of the member.
    pub inc: u64,
    /// The machine.
    pub instance: Instance,
    /// The member.
    pub member_id: MemberId,
    /// The short digest of the plan that its data came from; empty if the member was adopted or replaced.
    pub plan: String,
    /// The file system of its data dir.
    pub fs: String,
}

/// A lower bound on the last index of a member's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberProgress {
    /// The member.
    pub member_id: MemberId,
    /// A raft index that the member had on its own disk.
    pub index: u64,
}

impl MemberHost {
    /// The highest incarnation that this record proves to be committed. While etcd is adopted, its members
    /// are recorded with incarnation 1 before that is committed, so incarnation 1 proves nothing.
    pub(crate) const fn shows_committed(&self) -> u64 {
        if self.inc == 1 { 0 } else { self.inc }
    }
}

/// Records that an operator stopped etcd. It holds until etcd is started or the machine reboots.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OperatorStop {
    /// The boot in which it was stopped.
    pub boot_id: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn terms(entries: impl IntoIterator<Item = (u64, u64)>) -> LogTerms {
        let mut terms = LogTerms::default();
        entries.into_iter().for_each(|(index, term)| terms.append(index, term));
        terms
    }

    #[test]
    fn the_term_of_each_entry_is_found() {
        let (configs, places) = (Vec::new(), Vec::new());
        let log = LogSummary {
            last_term: 5,
            last_index: 9,
            commit: 9,
            in_force: Vec::new(),
            configs,
            config_indexes: places,
            settled: false,
            terms: terms([(5, 2), (6, 2), (7, 4), (8, 4), (9, 5)]),
        };
        let told: Vec<Option<u64>> = (4..=10).map(|index| log.term_at(index)).collect();
        assert_eq!(told, [None, Some(2), Some(2), Some(4), Some(4), Some(5), None]);
        let earlier = LogSummary { terms: LogTerms::default(), ..log };
        assert_eq!(earlier.term_at(9), None, "an earlier version did not write them");
    }

    #[test]
    fn a_rewritten_entry_replaces_all_later_ones() {
        let terms = terms([(1, 1), (2, 2), (3, 2), (4, 3), (3, 4)]);
        assert_eq!(terms.0, [(1, 1), (2, 2), (3, 4)]);
    }

    #[test]
    fn only_the_newest_terms_are_kept() {
        let terms = terms((1..=200).map(|index| (index, index + 1)));
        let oldest = 201 - LOG_TERMS_MAX as u64;
        assert_eq!((terms.at(oldest - 1), terms.at(oldest)), (None, Some(oldest + 1)));
    }
}
