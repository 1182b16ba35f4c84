//! Interprets a member's log: which member and cluster it belongs to, how far it goes, and who may vote. The
//! result is a [`LogSummary`], the evidence for a fence (docs/protocol/fences.md#evidence). It reads the records of
//! [`wal`](super) and the header of the newest snapshot in `snap/*.snap`, and writes nothing. Memory is
//! bounded by the number of membership changes and one record.
//!
//! The log is read as etcd reads it when it starts ([SRC] wal.ValidSnapshotEntries, wal.ReadAll; bootstrap.go
//! in 3.6 and 3.7, server.go in 3.5). An entry replaces all entries at its index or after it. A snapshot that
//! was received from a leader replaces everything; but its record is written before the commit index that
//! belongs to it, and if etcd was killed in between, the record has no effect. A log from which etcd could
//! not start, or which it never writes, is damaged.

use super::protobuf::{Fields, Malformed, Value, push_varint};
use crate::wal::{
    self, Flow, WalError, WalFile, WalRecordKind,
    members::{self, Change, ConfState, MemberChange},
};
use protocol::{
    cluster::{ClusterId, MemberId},
    limits::SLOTS_MAX,
    observation::{LogSummary, LogTerms},
    turn::ExpectedMember,
};
use std::{collections::VecDeque, path::Path};

/// Largest `.snap` file that is read. It contains the membership as JSON, a few KiB.
const SNAP_MAX: u64 = 64 << 20;
/// Highest valid term or index: the records of a fence can't store a higher number.
const NUMBER_MAX: u64 = i64::MAX as u64;
/// Most membership changes that are read: many more than a cluster makes while its log is kept.
const CHANGES_MAX: usize = 10_000;
/// How many snapshot records are remembered, the newest ones. etcd keeps five snapshots.
const SNAPSHOTS_KEPT: usize = 1_000;

/// The member that a log belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOwner {
    /// etcd's cluster id.
    pub cluster_id: ClusterId,
    /// The member that wrote it.
    pub member_id: MemberId,
}

impl LogOwner {
    pub(crate) fn encode(self) -> Vec<u8> {
        message(&[(0x08, self.member_id.0), (0x10, self.cluster_id.0)])
    }
}

/// Reads from its first records which member the log `member/wal` belongs to.
///
/// # Errors
/// It can't be read, or does not name its member.
pub fn head(member: &Path) -> Result<LogOwner, WalError> {
    head_in(&member.join("wal"))
}

/// The same for the log in `dir`.
pub(crate) fn head_in(dir: &Path) -> Result<LogOwner, WalError> {
    let mut found = None;
    wal::read(&wal::files(dir)?, |kind, data| {
        if kind != WalRecordKind::Metadata {
            return Ok(Flow::Continue);
        }
        found = Some(metadata(data).map_err(|why| malformed("metadata", why))?);
        Ok(Flow::Stop)
    })?;
    found.ok_or_else(|| without_owner(dir))
}

/// Refuses the log in `dir` if it belongs to another member than the one that is to be started. If it can't
/// be read, it is not refused here, but by etcd.
///
/// # Errors
/// Which member it belongs to instead.
pub(crate) fn check_owner(dir: &Path, expected: &ExpectedMember) -> Result<(), String> {
    match head_in(dir) {
        Ok(LogOwner { cluster_id, member_id }) if !expected.is(cluster_id, member_id) => {
            let (dir, wanted) = (dir.display(), expected.member_id);
            let found = format!("member {member_id} of cluster {cluster_id}");
            Err(format!(
                "{dir} holds {found} instead of member {wanted}: is the right volume mounted?"
            ))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Reads the whole log of a stopped member.
///
/// # Errors
/// A part of it can't be read or is damaged. Then nothing is concluded from it.
pub fn summary(member: &Path) -> Result<LogSummary, WalError> {
    summary_in(&member.join("wal"), &member.join("snap"))
}

/// The same for the log in `dir`, with etcd's snapshots in `snap`.
pub(crate) fn summary_in(dir: &Path, snap: &Path) -> Result<LogSummary, WalError> {
    let damaged = |why: String| WalError::Damaged(format!("{}: {why}", dir.display()));
    let mut log = ReadLog::read(dir)?;
    let (base, state) = log.base(snap)?;
    let last = log.last.unwrap_or(base);
    if log.last.is_none() && base.index > 0 {
        log.terms.append(base.index, base.term);
    }
    if log.state.commit > last.index {
        let (commit, last) = (log.state.commit, last.index);
        return Err(damaged(format!(
            "it ends at index {last}, although index {commit} was committed"
        )));
    }
    let unreal =
        || damaged("it lists an implausible number of members or membership changes".into());
    let active = members::may_be_active(&log.changes, &state, base.index, log.state.commit)
        .ok_or_else(unreal)?;
    let in_force = members::in_force(&log.changes, &state, base.index, log.state.commit);
    if log.state.commit > 0 && in_force.is_empty() {
        return Err(damaged(format!(
            "index {} was committed, but there is no voter",
            log.state.commit
        )));
    }
    Ok(LogSummary {
        last_term: last.term,
        last_index: last.index,
        commit: log.state.commit,
        in_force: in_force.into_iter().map(MemberId).collect(),
        config_indexes: active.configs.iter().map(|(_, place)| *place).collect(),
        settled: active.settled,
        configs: active
            .configs
            .into_iter()
            .map(|(voters, _)| voters.into_iter().map(MemberId).collect())
            .collect(),
        terms: log.terms,
    })
}

/// Index of the last entry that etcd would keep of a stopped member's log, read from its last file alone. `None`:
/// `etcdutl snapshot restore` has just made the log. Then its indexes begin anew, whatever the member had
/// before.
///
/// # Errors
/// It can't be read, or its last file is damaged.
pub fn last_index(member: &Path) -> Result<Option<u64>, WalError> {
    last_index_in(&member.join("wal"))
}

/// The same for the log in `dir`.
pub(crate) fn last_index_in(dir: &Path) -> Result<Option<u64>, WalError> {
    let files = wal::files(dir)?;
    // the file's name gives the index of the next entry
    let mut last = files.last().map_or(0, |file| file.index.saturating_sub(1));
    let (mut received, mut state) = (0, HardState::default());
    wal::read_last_file(&files, |kind, data| {
        match kind {
            WalRecordKind::Entry => {
                last = WalEntry::parse(data).map_err(|why| malformed("entry", why))?.at.index
            }
            WalRecordKind::Snapshot => {
                received = record(data).map_err(|why| malformed("snapshot record", why))?.at.index;
            }
            WalRecordKind::State => {
                state = HardState::parse(data).map_err(|why| malformed("state", why))?;
            }
            WalRecordKind::Metadata => {}
        }
        Ok(Flow::Continue)
    })?;
    // It has nothing but the members and a snapshot of them, and no election has raised its term. etcd itself makes no
    // snapshot that early.
    let restored = last > 0 && received == last && last <= SLOTS_MAX as u64 && state.term <= 1;
    // A snapshot from the leader is later than the entries, and counts once it is known to be committed.
    let last = if received <= state.commit { last.max(received) } else { last };
    Ok((!restored).then_some(last))
}

fn without_owner(dir: &Path) -> WalError {
    WalError::Damaged(format!("{}: the log ends before its member id", dir.display()))
}

fn malformed(what: &str, why: Malformed) -> WalError {
    WalError::Damaged(format!("the log's {what} can't be parsed: {why}"))
}

/// A position in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

impl Position {
    const fn is_real(self) -> bool {
        self.term <= NUMBER_MAX && self.index <= NUMBER_MAX
    }

    /// An entry at this position that changes nothing.
    pub(crate) fn encode_empty(self) -> Vec<u8> {
        message(&[(0x08, 0), (0x10, self.term), (0x18, self.index)])
    }
}

/// A message of numbers only, each after its tag.
fn message(fields: &[(u8, u64)]) -> Vec<u8> {
    let mut message = Vec::new();
    for (tag, number) in fields {
        message.push(*tag);
        push_varint(&mut message, *number);
    }
    message
}

/// A snapshot that the log names.
struct SnapshotRecord {
    at: Position,
    /// Present since etcd 3.5.
    state: Option<ConfState>,
}

/// What has been read of the log so far.
pub(crate) struct ReadLog {
    /// The index in the name of the first file; more than zero if older files were purged.
    follows: u64,
    /// Snapshots above this index are ignored.
    snapshot_limit: u64,
    pub(crate) head: Option<LogOwner>,
    pub(crate) state: HardState,
    /// Index of the highest snapshot that replaced the log before it.
    received: u64,
    /// Index of the first entry that is still in the log.
    first: Option<u64>,
    pub(crate) last: Option<Position>,
    terms: LogTerms,
    pub(crate) changes: Vec<Change>,
    snapshots: VecDeque<SnapshotRecord>,
}

impl ReadLog {
    /// Reads the log in `dir`. Reads it a second time if it contains a snapshot from a leader that never took
    /// effect.
    pub(crate) fn read(dir: &Path) -> Result<Self, WalError> {
        let files = wal::files(dir)?;
        let log = Self::read_up_to(&files, NUMBER_MAX)?;
        let log = if log.received > log.state.commit {
            Self::read_up_to(&files, log.state.commit)?
        } else {
            log
        };
        if log.head.is_none() { Err(without_owner(dir)) } else { Ok(log) }
    }

    fn read_up_to(files: &[WalFile], snapshot_limit: u64) -> Result<Self, WalError> {
        let mut log = Self {
            follows: files.first().map_or(0, |file| file.index),
            snapshot_limit,
            head: None,
            state: HardState::default(),
            received: 0,
            first: None,
            last: None,
            terms: LogTerms::default(),
            changes: Vec::new(),
            snapshots: VecDeque::new(),
        };
        wal::read(files, |kind, data| {
            log.take(kind, data)?;
            Ok(Flow::Continue)
        })?;
        Ok(log)
    }

    fn take(&mut self, kind: WalRecordKind, data: &[u8]) -> Result<(), WalError> {
        match kind {
            WalRecordKind::Metadata => {
                let head = metadata(data).map_err(|why| malformed("metadata", why))?;
                if self.head.is_some_and(|before| before != head) {
                    return Err(WalError::Damaged(
                        "the log's files belong to different members".to_owned(),
                    ));
                }
                self.head = Some(head);
            }
            WalRecordKind::State => {
                self.state = HardState::parse(data).map_err(|why| malformed("state", why))?;
            }
            WalRecordKind::Snapshot => {
                let record = record(data).map_err(|why| malformed("snapshot record", why))?;
                if record.at.index <= self.snapshot_limit {
                    self.take_snapshot(record);
                }
            }
            WalRecordKind::Entry => {
                let entry = WalEntry::parse(data).map_err(|why| malformed("entry", why))?;
                self.take_entry(&entry)?;
            }
        }
        Ok(())
    }

    fn take_entry(&mut self, entry: &WalEntry<'_>) -> Result<(), WalError> {
        let next = match self.last {
            Some(last) => last.index.saturating_add(1),
            None => self.follows.max(1),
        };
        if entry.at.index == 0 || entry.at.index > next {
            let at = entry.at.index;
            return Err(WalError::Damaged(format!(
                "the log's entries before index {at} are missing"
            )));
        }
        let member_changes =
            entry.member_changes().map_err(|why| malformed("membership change", why))?;
        let keep = self.changes.partition_point(|change| change.index < entry.at.index);
        self.changes.truncate(keep);
        if let Some(member_changes) = member_changes {
            self.changes.push(Change {
                index: entry.at.index,
                term: entry.at.term,
                member_changes,
            });
        }
        if self.changes.len() > CHANGES_MAX {
            let why = format!("the log holds more than {CHANGES_MAX} membership changes");
            return Err(WalError::Damaged(why));
        }
        self.first = Some(self.first.map_or(entry.at.index, |first| first.min(entry.at.index)));
        self.last = Some(entry.at);
        self.terms.append(entry.at.index, entry.at.term);
        Ok(())
    }

    /// A snapshot that the member made itself changes nothing. One from the leader is later than the log's
    /// end, or is at the index of an entry with another term, and replaces the whole log.
    fn take_snapshot(&mut self, record: SnapshotRecord) {
        let at = record.at;
        let is_received = match self.last {
            Some(last) if at.index <= last.index => {
                self.terms.at(at.index).is_some_and(|term| term != at.term)
            }
            Some(_) => true,
            None => at.index > 0 && at.index.saturating_add(1) >= self.follows,
        };
        if is_received {
            self.changes.clear();
            self.first = None;
            self.last = Some(at);
            self.terms = LogTerms(vec![(at.index, at.term)]);
            self.received = self.received.max(at.index);
        }
        if self.snapshots.len() == SNAPSHOTS_KEPT {
            self.snapshots.pop_front();
        }
        self.snapshots.push_back(record);
    }

    /// Where etcd starts to read, and the voters there: the newest committed snapshot, or the very beginning.
    /// Since etcd 3.5 the record contains the voters, before that its `.snap` file does. If neither can be
    /// read, etcd uses the next older snapshot, and so does this function.
    fn base(&self, snap: &Path) -> Result<(Position, ConfState), WalError> {
        let usable =
            self.snapshots.iter().rev().filter(|record| record.at.index <= self.state.commit);
        let start = usable.into_iter().find_map(|record| {
            let state = match &record.state {
                Some(state) => state.clone(),
                None if record.at.index == 0 => ConfState::default(),
                None => read_snap(snap, record.at).filter(|state| !state.voters.is_empty())?,
            };
            Some((record.at, state))
        });
        let (at, state) = start.ok_or_else(|| {
            WalError::Damaged(format!("{}: it contains no usable snapshot", snap.display()))
        })?;
        let reaches = self.last.map_or(at.index, |last| last.index);
        let begins = self.first.unwrap_or(reaches + 1);
        if self.follows > at.index || (reaches > at.index && begins > at.index + 1) {
            let at = at.index;
            return Err(WalError::Damaged(format!("the log lacks entries after index {at}")));
        }
        Ok((at, state))
    }
}

/// `etcdserverpb.Metadata`: node_id = 1, cluster_id = 2.
fn metadata(message: &[u8]) -> Result<LogOwner, Malformed> {
    let (mut member_id, mut cluster_id) = (0, 0);
    for field in Fields::of(message) {
        match field? {
            (1, Value::Number(id)) => member_id = id,
            (2, Value::Number(id)) => cluster_id = id,
            (1 | 2, Value::Bytes(_)) => return Err(Malformed), // etcd refuses this too
            (_, Value::Number(_) | Value::Bytes(_)) => {}
        }
    }
    if member_id == 0 || cluster_id == 0 {
        return Err(Malformed);
    }
    Ok(LogOwner { cluster_id: ClusterId(cluster_id), member_id: MemberId(member_id) })
}

/// `raftpb.HardState`: term = 1, vote = 2, commit = 3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HardState {
    pub(crate) term: u64,
    pub(crate) vote: u64,
    pub(crate) commit: u64,
}

impl HardState {
    pub(crate) fn parse(message: &[u8]) -> Result<Self, Malformed> {
        let mut state = Self::default();
        for field in Fields::of(message) {
            match field? {
                (1, Value::Number(term)) => state.term = term,
                (2, Value::Number(vote)) => state.vote = vote,
                (3, Value::Number(commit)) => state.commit = commit,
                (1..=3, Value::Bytes(_)) => return Err(Malformed),
                (_, Value::Number(_) | Value::Bytes(_)) => {}
            }
        }
        let at = Position { term: state.term, index: state.commit };
        if at.is_real() { Ok(state) } else { Err(Malformed) }
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        message(&[(0x08, self.term), (0x10, self.vote), (0x18, self.commit)])
    }
}

/// The index in a snapshot record.
pub(crate) fn snapshot_index(message: &[u8]) -> Result<u64, Malformed> {
    Ok(record(message)?.at.index)
}

/// `walpb.Snapshot`: index = 1, term = 2, conf_state = 3.
fn record(message: &[u8]) -> Result<SnapshotRecord, Malformed> {
    let mut record = SnapshotRecord { at: Position::default(), state: None };
    for field in Fields::of(message) {
        match field? {
            (1, Value::Number(index)) => record.at.index = index,
            (2, Value::Number(term)) => record.at.term = term,
            (3, Value::Bytes(state)) => {
                record.state =
                    Some(ConfState::parse(state)?).filter(|state| !state.voters.is_empty());
            }
            (1 | 2, Value::Bytes(_)) | (3, Value::Number(_)) => return Err(Malformed),
            (_, Value::Number(_) | Value::Bytes(_)) => {}
        }
    }
    if record.at.is_real() { Ok(record) } else { Err(Malformed) }
}

/// `raftpb.Entry`: type = 1 (0 normal, 1 ConfChange, 2 ConfChangeV2), term = 2, index = 3, data = 4.
pub(crate) struct WalEntry<'a> {
    pub(crate) at: Position,
    kind: u64,
    data: &'a [u8],
}

impl<'a> WalEntry<'a> {
    pub(crate) fn parse(message: &'a [u8]) -> Result<Self, Malformed> {
        let mut entry = Self { at: Position::default(), kind: 0, data: &[] };
        for field in Fields::of(message) {
            match field? {
                (1, Value::Number(kind)) => entry.kind = kind,
                (2, Value::Number(term)) => entry.at.term = term,
                (3, Value::Number(index)) => entry.at.index = index,
                (4, Value::Bytes(data)) => entry.data = data,
                (1..=3, Value::Bytes(_)) | (4, Value::Number(_)) => return Err(Malformed),
                (_, Value::Number(_) | Value::Bytes(_)) => {}
            }
        }
        if entry.at.is_real() { Ok(entry) } else { Err(Malformed) }
    }

    /// The request that it carries, unless it changes the members.
    pub(crate) fn request(&self) -> Option<&'a [u8]> {
        (self.kind == 0).then_some(self.data)
    }

    /// Whether `--force-new-cluster` wrote this membership change. Every proposed one has a request id
    /// ([SRC] storage/util.go CreateConfigChangeEnts).
    pub(crate) fn is_forced(&self) -> bool {
        self.kind == 1
            && Fields::of(self.data)
                .map_while(Result::ok)
                .all(|field| !matches!(field, (1, Value::Number(1..))))
    }

    /// The membership changes that it makes; `None` for a write. A record's type is not covered by its
    /// checksum, and a HardState looks like an entry without data, so a change must have data.
    pub(crate) fn member_changes(&self) -> Result<Option<Vec<MemberChange>>, Malformed> {
        match self.kind {
            0 => Ok(None),
            _ if self.data.is_empty() => Err(Malformed),
            1 => members::parse_v1(self.data).map(Some),
            2 => members::parse_v2(self.data).map(Some),
            _ => Err(Malformed),
        }
    }
}

/// The voters in `<term>-<index>.snap`; `None` if the file is missing, damaged or for another position. etcd
/// then uses the next older snapshot.
fn read_snap(snap: &Path, at: Position) -> Option<ConfState> {
    let path = snap.join(format!("{:016x}-{:016x}.snap", at.term, at.index));
    if path.metadata().ok()?.len() > SNAP_MAX {
        return None;
    }
    let (found, state) = parse_snap(&std::fs::read(path).ok()?).ok()?;
    (found == at).then_some(state)
}

/// `snappb.Snapshot`: crc = 1 (crc32c of data), data = 2 (`raftpb.Snapshot`: data = 1, metadata = 2
/// (conf_state = 1, index = 2, term = 3)).
fn parse_snap(message: &[u8]) -> Result<(Position, ConfState), Malformed> {
    let (mut crc, mut content) = (0, &[][..]);
    for field in Fields::of(message) {
        match field? {
            (1, Value::Number(number)) => crc = number,
            (2, Value::Bytes(bytes)) => content = bytes,
            (_, Value::Number(_) | Value::Bytes(_)) => {}
        }
    }
    if u64::from(crc32c::crc32c(content)) != crc {
        return Err(Malformed);
    }
    let mut metadata = &[][..];
    for field in Fields::of(content) {
        if let (2, Value::Bytes(bytes)) = field? {
            metadata = bytes;
        }
    }
    let (mut at, mut state) = (Position::default(), ConfState::default());
    for field in Fields::of(metadata) {
        match field? {
            (1, Value::Bytes(bytes)) => state = ConfState::parse(bytes)?,
            (2, Value::Number(index)) => at.index = index,
            (3, Value::Number(term)) => at.term = term,
            (_, Value::Number(_) | Value::Bytes(_)) => {}
        }
    }
    Ok((at, state))
}
