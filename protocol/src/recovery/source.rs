//! Chooses the snapshot that a restore starts from (`docs/protocol/snapshots.md#choosing-the-snapshot`).
//!
//! Within an incarnation, the snapshot with the highest revision contains everything that the others contain.
//! If the log of a stopped member reaches further, its data is saved first, and that salvage is one more
//! snapshot to choose from.

use crate::{
    cluster::{Digest, MemberId},
    limits::{BUMP_MIN, FALLBACKS_MAX, MANIFESTS_READ, MANIFESTS_SOUND, REVISION_END},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    mutant::{self, Mutant},
    observation::LogSummary,
    registry::{ClusterRecord, ObjectRef, RestoreSource, adoption},
    snapshot_checks,
};
use alloc::{string::String, vec::Vec};

/// The result of the choice.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SourceChoice {
    /// This snapshot, which must still be verified, and the keys of the next older ones.
    Manifest(Manifest, Vec<String>),
    /// There is no snapshot of this incarnation: restore its own source once more.
    Again(RestoreSource),
    /// There is nothing to restore.
    None,
}

/// How many manifests of an incarnation were read, from the newest to older ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct CatalogueProgress {
    read: usize,
    sound: usize,
    /// The digest of the key of a chain's base, while all sound snapshots so far need it.
    only_base: Option<Digest>,
}

impl CatalogueProgress {
    /// Counts one more manifest; `None` if it can't be read.
    pub fn count(&mut self, found: Option<&Manifest>) {
        self.read += 1;
        let Some(found) = found.filter(|found| snapshot_checks::is_trusted(found, &[])) else {
            return;
        };
        let base = Digest::of(found.needs.first().unwrap_or(&found.data).as_bytes());
        let begins = self.sound == 0 && !found.needs.is_empty();
        self.only_base = Some(base).filter(|base| begins || self.only_base == Some(*base));
        self.sound += 1;
    }

    /// Whether older manifests must be read too, for a restore or to compare the next snapshot: too few were
    /// read, too few that are not doubtful, or one damaged object would make them all useless.
    pub const fn needs_more(&self) -> bool {
        self.read < MANIFESTS_READ || self.sound < MANIFESTS_SOUND || self.only_base.is_some()
    }
}

/// The snapshot that makes it unnecessary to save a survivor's log, if there is one.
///
/// Either the snapshot reaches as far as the log, or the log lacks the snapshot's last entry, which has a later term:
/// then the other members continued without this one, and the rest of its log was never committed.
pub(crate) fn snapshot_instead_of_salvage<'a>(
    ctrl: &ClusterRecord,
    catalogue: &'a [Manifest],
    bad: &[Digest],
    log: &LogSummary,
) -> Option<&'a Manifest> {
    let holds = |manifest: &&Manifest| {
        if manifest.reason == SnapshotTrigger::Adopted {
            return false; // its last entry is of another log
        }
        let last = manifest.last_entry();
        if manifest.doubt == Some(Doubt::Uncommitted) {
            return last >= log.last_saved();
        }
        // otherwise the log continues in the snapshot's term or a later one, and contains all that was
        // committed before
        let others_continued = last.term > log.last_term && !log.holds(last);
        last.index >= log.last_saved().index || others_continued
    };
    of_lineage(ctrl, catalogue, bad).into_iter().find(holds)
}

/// The snapshot that a restore would choose now, if no operator names another one and all can be read.
pub fn newest<'a>(ctrl: &ClusterRecord, catalogue: &'a [Manifest]) -> Option<&'a Manifest> {
    of_lineage(ctrl, catalogue, &[]).into_iter().next()
}

/// The snapshot of incarnation `inc` that a leader has chosen if it proposes this revision.
pub fn proposed<'a>(
    ctrl: &ClusterRecord,
    inc: u64,
    catalogue: &'a [Manifest],
    revision: u64,
) -> Option<&'a Manifest> {
    newest_first(ctrl, inc, catalogue, &[]).into_iter().find(|it| it.revision == revision)
}

/// Chooses among the snapshots of the [`lineage`], except those in `bad`, which can't be read.
pub fn choose(ctrl: &ClusterRecord, catalogue: &[Manifest], bad: &[Digest]) -> SourceChoice {
    let usable = of_lineage(ctrl, catalogue, bad);
    if let Some(named) = ctrl.named_source() {
        // if an operator names a snapshot, no other one is restored
        let found = usable.iter().find(|manifest| manifest.key() == *named);
        return found.map_or(SourceChoice::None, |found| {
            SourceChoice::Manifest((*found).clone(), Vec::new())
        });
    }
    // An incarnation that never accepted clients has no data of its own: its source comes first.
    match (ctrl.opened, usable.split_first(), &ctrl.source) {
        (true, Some((best, rest)), _) => SourceChoice::Manifest((*best).clone(), keys(rest)),
        (false, _, Some(source)) if source.object.is_none() => SourceChoice::Again(source.clone()),
        (false, _, Some(source)) | (true, None, Some(source)) if is_usable(source, bad) => {
            SourceChoice::Again(source.clone())
        }
        (false, _, Some(source)) => next_older(ctrl, source, catalogue, bad)
            .map_or(SourceChoice::None, |(next, rest)| SourceChoice::Manifest(next.clone(), rest)),
        (_, _, _) => SourceChoice::None,
    }
}

/// The incarnation whose snapshots a restore may choose from.
///
/// This is the present incarnation once it is open to clients. Until then it is the source's incarnation, which has
/// ended but must supply a fallback if the source can't be read.
pub fn lineage(ctrl: &ClusterRecord) -> u64 {
    let object = ctrl.source.as_ref().and_then(|source| source.object.as_ref());
    match object.filter(|_| !ctrl.opened) {
        Some(pin) => Manifest::inc_of(&pin.key).unwrap_or_else(|| ctrl.inc.saturating_sub(1)),
        None => ctrl.inc,
    }
}

/// Chooses a fallback for a committed source that can't be read: the newest snapshot of the same incarnation (S12).
///
/// If an operator may have named the source, newer snapshots count as rejected. A rejected or foreign snapshot is
/// chosen only if it was adopted after the commit. Also returns the manifest keys of further fallbacks.
pub fn next_older<'a>(
    ctrl: &ClusterRecord,
    old: &RestoreSource,
    catalogue: &'a [Manifest],
    bad: &[Digest],
) -> Option<(&'a Manifest, Vec<String>)> {
    let mut usable = of_lineage(ctrl, catalogue, bad);
    let was_newest = was_newest(ctrl);
    usable.retain(|manifest| {
        let word = adoption::find(&ctrl.adopted, &manifest.sha256);
        let since = word.is_some_and(|word| word.inc == ctrl.inc);
        let is_wanted = was_newest || manifest.revision <= old.revision;
        since || (is_wanted && manifest.reason != SnapshotTrigger::Adopted)
    });
    let (next, rest) = usable.split_first()?;
    Some((next, keys(rest)))
}

/// Whether the committed source is known to have been chosen as the newest one. An operator may have named it if an
/// older agent committed it, or if it was already the source of the predecessor.
pub(crate) fn was_newest(ctrl: &ClusterRecord) -> bool {
    ctrl.predecessor().is_some_and(|it| !it.is_named && it.inc == lineage(ctrl))
}

/// The snapshots of the [`lineage`] that may be restored, newest first.
pub(crate) fn of_lineage<'a>(
    ctrl: &ClusterRecord,
    catalogue: &'a [Manifest],
    bad: &[Digest],
) -> Vec<&'a Manifest> {
    let inc = lineage(ctrl);
    let mut usable = newest_first(ctrl, inc, catalogue, bad);
    if inc == ctrl.inc {
        usable.retain(|manifest| ctrl.cluster_id.is_none_or(|id| id == manifest.cluster_id));
    } else if let Some(ended) = ctrl.predecessor().filter(|ended| ended.inc == inc) {
        // A file that is adopted into an ended incarnation has no cluster id.
        usable.retain(|it| {
            it.cluster_id == ended.cluster_id || it.reason == SnapshotTrigger::Adopted
        });
    }
    usable
}

/// The snapshots of incarnation `inc` that may be restored, newest first: they can be read, and they are not
/// doubtful or an operator adopted them. Snapshots of other clusters come last, because their revisions can't
/// be compared.
pub(crate) fn newest_first<'a>(
    ctrl: &ClusterRecord,
    inc: u64,
    catalogue: &'a [Manifest],
    bad: &[Digest],
) -> Vec<&'a Manifest> {
    let is_usable = |manifest: &&Manifest| {
        let ours = manifest.uid == ctrl.uid && manifest.inc == inc;
        let sound = manifest.revision <= REVISION_END && !bad.contains(&manifest.sha256);
        let trusted = snapshot_checks::is_trusted(manifest, &ctrl.adopted)
            || is_latest_log(manifest, catalogue, bad);
        ours && sound && (trusted || mutant::is(Mutant::DoubtIgnored))
    };
    let mut usable: Vec<&Manifest> = catalogue.iter().filter(is_usable).collect();
    if mutant::is(Mutant::OldestSource) {
        usable.sort_by_key(|manifest| manifest.revision);
        return usable;
    }
    usable.sort_by(|one, other| {
        let key = |manifest: &Manifest| {
            let of_its_own = manifest.reason != SnapshotTrigger::Adopted;
            let first =
                mutant::is(Mutant::DivergedKept) && manifest.doubt == Some(Doubt::Uncommitted);
            (first, of_its_own, manifest.revision, manifest.applied, manifest.sha256)
        };
        key(other).cmp(&key(one))
    });
    usable
}

/// Whether this is a survivor's whole log, and no other snapshot ends in a later term. If one does, the other
/// members may have continued without the last entries of this log.
fn is_latest_log(manifest: &Manifest, catalogue: &[Manifest], bad: &[Digest]) -> bool {
    let is_later = |other: &Manifest| {
        let same = (other.inc, other.cluster_id) == (manifest.inc, manifest.cluster_id);
        let sound = matches!(other.doubt, None | Some(Doubt::Uncommitted))
            && other.reason != SnapshotTrigger::Adopted
            && !bad.contains(&other.sha256);
        same && sound && other.term > manifest.term
    };
    manifest.doubt == Some(Doubt::Uncommitted)
        && !mutant::is(Mutant::TailDropped)
        && (mutant::is(Mutant::DivergedKept) || !catalogue.iter().any(is_later))
}

fn keys(manifests: &[&Manifest]) -> Vec<String> {
    manifests.iter().take(FALLBACKS_MAX).map(|manifest| manifest.key()).collect()
}

/// Whether the source can be restored once more. If the incarnation began empty and accepted clients, the
/// answer is no, because an empty restore would give up all writes. An operator decides about that.
fn is_usable(source: &RestoreSource, bad: &[Digest]) -> bool {
    source.object.as_ref().is_some_and(|pin| !bad.contains(&pin.sha256))
}

/// The restore source for a manifest. The bump makes the new revision higher than any that clients may have
/// seen (S24). A fixed bump would repeat revisions if one file is restored twice.
pub fn from_manifest(manifest: &Manifest, highest_seen: u64) -> RestoreSource {
    RestoreSource {
        object: Some(ObjectRef { key: manifest.data.clone(), sha256: manifest.sha256 }),
        revision: manifest.revision,
        bump: bump(manifest.revision, highest_seen),
        live_keys: manifest.live_keys,
        size: manifest.size,
        other_members: Vec::new(),
        min_etcd: manifest.min_etcd,
    }
}

/// The same source once more, with a bump that exceeds the revisions of its first restore.
pub(crate) fn restore_again(source: &RestoreSource, highest_seen: u64) -> RestoreSource {
    if source.object.is_none() {
        return source.clone(); // empty and never opened: no client has seen a revision of it
    }
    let highest = highest_seen.max(source.revision + source.bump);
    RestoreSource { bump: bump(source.revision, highest), ..source.clone() }
}

/// For a snapshot of the present incarnation, the recorded members other than the one it was taken from.
///
/// Empty for a salvage: no other member was compared with it, and etcd's periodic check raises its alarm for any member
/// that differs from the leader.
pub fn other_members(ctrl: &ClusterRecord, manifest: &Manifest) -> Vec<MemberId> {
    let compared = manifest.inc == ctrl.inc && manifest.reason != SnapshotTrigger::Salvage;
    let known = manifest.member.filter(|_| compared);
    let others = |from| ctrl.members.iter().map(|member| member.id).filter(move |id| *id != from);
    known.map(|from| others(from).collect()).unwrap_or_default()
}

fn bump(revision: u64, highest_seen: u64) -> u64 {
    if mutant::is(Mutant::FixedBump) {
        return BUMP_MIN;
    }
    highest_seen.min(REVISION_END).saturating_sub(revision).saturating_add(BUMP_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster::Digest, observation::LogTerms};

    #[test]
    fn the_bump_exceeds_the_highest_revision_seen() {
        assert_eq!(bump(10, 5), BUMP_MIN);
        assert_eq!(bump(10, 2_000_000_010), 2_000_000_000 + BUMP_MIN);
        let most = bump(5, u64::MAX) + 5;
        assert!(most < i64::MAX as u64, "whatever a vote says, etcd's int64 holds it");
        let pin = ObjectRef { key: "k".into(), sha256: Digest::of(b"") };
        let object = Some(pin);
        let once = RestoreSource {
            object,
            revision: 10,
            bump: BUMP_MIN,
            live_keys: None,
            size: 0,
            other_members: Vec::new(),
            min_etcd: None,
        };
        let twice = restore_again(&once, 0);
        assert!(twice.revision + twice.bump > once.revision + once.bump);
    }

    /// A snapshot that ends with this entry.
    fn ending(term: u64, index: u64) -> Manifest {
        Manifest {
            sha256: Digest::of(&[term.to_be_bytes(), index.to_be_bytes()].concat()),
            term,
            ..crate::example::manifest(index)
        }
    }

    /// A salvage: the whole log of a survivor, which ends with this entry.
    fn log_ending(term: u64, index: u64) -> Manifest {
        let doubt = Some(Doubt::Uncommitted);
        Manifest { reason: SnapshotTrigger::Salvage, doubt, ..ending(term, index) }
    }

    fn opened() -> ClusterRecord {
        ClusterRecord { inc: 1, opened: true, ..ClusterRecord::new("u".into(), Vec::new()) }
    }

    #[test]
    fn a_proposal_may_name_a_whole_log_unless_others_have_continued() {
        let all = [log_ending(2, 40), ending(2, 30), ending(3, 35)];
        assert_eq!(proposed(&opened(), 1, &all[..2], 40), Some(&all[0]));
        assert_eq!(proposed(&opened(), 1, &all[..2], 30), Some(&all[1]));
        assert_eq!(proposed(&opened(), 1, &all, 40), None);
    }

    #[test]
    fn a_log_is_saved_unless_a_snapshot_makes_it_unnecessary() {
        let log = LogSummary {
            last_term: 2,
            last_index: 40,
            commit: 30,
            in_force: Vec::new(),
            configs: Vec::new(),
            config_indexes: Vec::new(),
            settled: true,
            terms: LogTerms(alloc::vec![(1, 1), (20, 2)]),
        };
        let is_held = |manifest, log: &LogSummary| {
            snapshot_instead_of_salvage(&opened(), &[manifest], &[], log).is_some()
        };
        assert!(!is_held(ending(2, 30), &log), "entries 31 to 40 may be committed");
        assert!(!is_held(ending(2, 35), &log));
        assert!(
            !is_held(ending(9, 30), &log),
            "the entry is committed, whatever its term in the snapshot"
        );
        assert!(is_held(ending(2, 40), &log));
        assert!(
            is_held(ending(3, 35), &log),
            "the other members continued from an entry before 35"
        );
        assert!(is_held(log_ending(2, 40), &log) && is_held(log_ending(3, 33), &log));
        assert!(!is_held(log_ending(1, 60), &log), "the log of an earlier leader that was cut off");
        let earlier = LogSummary { terms: LogTerms::default(), ..log };
        assert!(
            is_held(ending(2, 30), &earlier),
            "its agent is an earlier version and would save no more"
        );
        assert!(!is_held(ending(2, 29), &earlier));
    }

    #[test]
    fn a_salvage_is_restored_until_a_snapshot_ends_in_a_later_term() {
        let chosen = |catalogue: &[Manifest], bad: &[Digest]| {
            let SourceChoice::Manifest(chosen, _) = choose(&opened(), catalogue, bad) else {
                panic!("nothing was chosen")
            };
            (chosen.term, chosen.applied)
        };
        let mut all = alloc::vec![ending(2, 10), log_ending(2, 15)];
        assert_eq!(chosen(&all, &[]), (2, 15));
        // the attempt was aborted, and the other members continued from entry 12
        all.push(ending(3, 13));
        assert_eq!(chosen(&all, &[]), (3, 13));
        assert_eq!(chosen(&all, &[all[2].sha256]), (2, 15), "the later one can't be read");
        all[2] = log_ending(3, 13);
        assert_eq!(chosen(&all, &[]), (3, 13), "the log that raft would elect");
    }

    #[test]
    fn a_restore_stays_possible_after_the_highest_believed_vote() {
        let shown = |source: &RestoreSource| source.revision + source.bump;
        let object = Some(ObjectRef { key: "k".into(), sha256: Digest::of(b"") });
        let bump = bump(10, crate::limits::REVISION_MAX);
        let mut source = RestoreSource {
            object,
            revision: 10,
            bump,
            live_keys: None,
            size: 0,
            other_members: Vec::new(),
            min_etcd: None,
        };
        assert!(shown(&source) <= REVISION_END, "its own snapshots can be restored");
        for _ in 0..1000 {
            let next = restore_again(&source, crate::limits::REVISION_MAX);
            assert!(shown(&next) > shown(&source), "S24");
            source = next;
        }
    }
}
