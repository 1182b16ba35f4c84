//! Reads the [`Provenance`] of a member: the first request in its log, samples of later ones, and how members were
//! removed. etcd may be writing meanwhile, so a record that can't be read only ends the search.

use super::{
    Flow, WalError, WalFile, WalRecordKind,
    log::{self, HardState, WalEntry},
    members::MemberChange,
};
use crate::etcd::db::bolt::Database;
use protocol::{
    cluster::{Digest, MemberId},
    provenance::{LogSamples, Origin, Provenance},
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    slice,
    time::SystemTime,
};

/// An entry that removes a member.
#[derive(Clone, Copy, Debug)]
struct Removal {
    index: u64,
    member: MemberId,
    is_forced: bool,
    /// The index of the entry that was written before it.
    after: u64,
}

/// What one file of a log holds.
#[derive(Debug, Default)]
struct FileFacts {
    removals: Vec<Removal>,
    /// The samples of [`LogSamples`] after the file's last gap.
    samples: Vec<(u64, u32)>,
    /// The lowest index after that gap, and the index of the last entry.
    entries: Option<(u64, u64)>,
    /// The last entry was a leader's first, which is empty.
    is_new_term: bool,
    commit: u64,
}

impl FileFacts {
    fn add(&mut self, entry: &WalEntry<'_>) {
        let index = entry.at.index;
        let (lowest, after) = self.entries.unwrap_or((index, 0));
        if let Ok(Some(changes)) = entry.member_changes()
            && let [MemberChange::Leave(id)] = changes[..]
        {
            self.removals.push(Removal {
                index,
                member: MemberId(id),
                is_forced: entry.is_forced(),
                after,
            });
        }
        let lowest =
            if continue_at(&mut self.samples, after, index) { lowest.min(index) } else { index };
        self.entries = Some((lowest, index));
        let Some(request) = entry.request() else { return };
        let is_first = std::mem::replace(&mut self.is_new_term, request.is_empty());
        if !request.is_empty() && (is_first || index.is_multiple_of(LogSamples::EVERY)) {
            let [a, b, c, d, ..] = Digest::of(request).0;
            self.samples.push((index, u32::from_be_bytes([a, b, c, d])));
        }
    }
}

/// Drops the samples that an entry at `index` replaces, or all if there is a gap after `last`. Returns `false` for a gap.
fn continue_at(samples: &mut Vec<(u64, u32)>, last: u64, index: u64) -> bool {
    let continues = index <= last + 1;
    samples.truncate(samples.partition_point(|(at, _)| continues && *at < index));
    continues
}

/// Remembers what each file of a log holds, so that a closed file is read only once.
#[derive(Debug, Default)]
pub(crate) struct ProvenanceReader {
    files: BTreeMap<PathBuf, (SystemTime, FileFacts)>,
    /// The term, the origin and the database's removed members when the last file was searched.
    searched: Option<(u64, Origin, Vec<MemberId>)>,
}

impl ProvenanceReader {
    /// Reads the log in `dir`, and the database. `term`: that of the running member.
    pub(crate) fn read(
        &mut self,
        dir: &Path,
        database: &Path,
        term: Option<u64>,
    ) -> Result<Provenance, WalError> {
        // The database comes first, because all that it holds is in the log by then.
        let stored = Database::open(database)
            .and_then(|it| Ok((it.members()?, it.removed_members()?, it.revision()?)));
        let (members, mut removed, revision) = stored.unwrap_or_default();
        let owner = log::head_in(dir)?;
        let files = super::files(dir)?;
        let mut found = Provenance::new(owner.cluster_id, owner.member_id, origin(&files[0]));
        let state = term.map(|term| (term, found.origin, removed.clone()));
        let is_unchanged = state.is_some() && state == self.searched;
        self.files.retain(|path, _| files.iter().any(|file| file.path == *path));
        for file in &files[..files.len() - usize::from(is_unchanged)] {
            self.search(file)?;
        }
        self.searched = state;
        let removals = || self.files.values().flat_map(|(_, facts)| &facts.removals);
        removed.retain(|id| removals().all(|it| it.member != *id));
        found.forced_out =
            removals().filter(|it| it.is_forced).map(|it| (it.index, it.member)).collect();
        let overwriting = removals().filter(|it| it.is_forced && it.after >= it.index);
        found.overwritten = overwriting.map(|it| it.after).max().unwrap_or(0);
        found.removed_earlier = removed;
        found.samples = self.samples();
        found.members = members;
        found.revision = revision;
        Ok(found)
    }

    fn samples(&self) -> LogSamples {
        let (mut samples, mut last, mut commit) = (Vec::new(), 0, 0);
        for (_, facts) in self.files.values() {
            if let Some((lowest, end)) = facts.entries {
                continue_at(&mut samples, std::mem::replace(&mut last, end), lowest);
            }
            samples.extend(&facts.samples);
            commit = facts.commit.max(commit);
        }
        LogSamples::new(samples, commit)
    }

    fn search(&mut self, file: &WalFile) -> Result<(), WalError> {
        let modified = file.path.metadata().and_then(|found| found.modified());
        let modified =
            modified.map_err(|why| WalError::Unread(format!("{}: {why}", file.path.display())))?;
        if self.files.get(&file.path).is_some_and(|(read, _)| *read == modified) {
            return Ok(());
        }
        let mut facts = FileFacts::default();
        let read = super::read(slice::from_ref(file), |kind, data| {
            match kind {
                WalRecordKind::Entry => {
                    WalEntry::parse(data).iter().for_each(|entry| facts.add(entry))
                }
                WalRecordKind::State => {
                    facts.commit = HardState::parse(data).map_or(facts.commit, |it| it.commit)
                }
                WalRecordKind::Snapshot | WalRecordKind::Metadata => {}
            }
            Ok(Flow::Continue)
        });
        if let Err(unread @ WalError::Unread(_)) = read {
            return Err(unread);
        }
        self.files.insert(file.path.clone(), (modified, facts));
        Ok(())
    }
}

/// Reads a log's first file until its first request is committed. The digest also covers whether the log began with
/// `etcdutl snapshot restore`: a leader sends such a member its own first request, which is then applied to other keys.
fn origin(first: &WalFile) -> Origin {
    if first.index > 0 {
        return Origin::Unknown;
    }
    let mut last = 0;
    let mut has_elected = false;
    let mut beginning: &[u8] = b"";
    let mut request: Option<(u64, Digest)> = None;
    let unknown = || WalError::Damaged(String::new());
    let read = super::read(slice::from_ref(first), |kind, data| {
        match kind {
            WalRecordKind::Entry => {
                let entry = WalEntry::parse(data).map_err(|_| unknown())?;
                if entry.at.index > last + 1 {
                    return Err(unknown());
                }
                last = entry.at.index;
                has_elected |= entry.at.term > 1;
                // An entry replaces those at its index and after it.
                let own = entry.request().filter(|it| !it.is_empty());
                request = request
                    .filter(|(index, _)| *index < last)
                    .or_else(|| Some((last, Digest::of(&[beginning, own?].concat()))));
            }
            WalRecordKind::Snapshot if log::snapshot_index(data).map_err(|_| unknown())? > last => {
                return Err(unknown());
            }
            WalRecordKind::State => {
                let commit = HardState::parse(data).map_err(|_| unknown())?.commit;
                if request.is_some_and(|(index, _)| index <= commit) {
                    return Ok(Flow::Stop);
                }
            }
            WalRecordKind::Snapshot if last > 0 && !has_elected => beginning = b"restored",
            WalRecordKind::Snapshot | WalRecordKind::Metadata => {}
        }
        Ok(Flow::Continue)
    });
    read.map_or(Origin::Unknown, |_| {
        request.map_or(Origin::Pending, |(_, digest)| Origin::Known(digest))
    })
}
