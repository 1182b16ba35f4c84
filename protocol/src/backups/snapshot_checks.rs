//! Decides whether a complete snapshot is doubtful. A doubtful one is kept, but no restore uses it until an
//! operator adopts it (`docs/protocol/snapshots.md#doubtful-snapshots`).
//!
//! A digest proves that a file is what etcd sent, and not that etcd had the right data. A member whose keys were
//! deleted by a faulty script, or whose data differs from the others', sends a valid file too. So the number of keys,
//! the revision and the hash are compared with earlier snapshots and with other members. The size of the file shows
//! nothing: a defragmentation alone shrank 452 MB to 391 MB in one measurement.

use crate::{
    manifest::{Doubt, Manifest, SnapshotTrigger},
    observation::EtcdStatus,
    registry::{
        RestoreSource,
        adoption::{self, Adoption},
    },
};
use alloc::{string::String, vec::Vec};

/// A member's content hash at the revision of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MemberContent {
    /// The revision that it was asked for.
    pub revision: u64,
    /// Its compact revision: etcd has no older history.
    pub compact: u64,
    /// etcd's `HashKV` of the history between `compact` and `revision`.
    pub hash_kv: u32,
}

/// What a new snapshot is compared with.
#[derive(Clone, Debug)]
pub struct SnapshotContext<'a> {
    /// The manifests of its incarnation.
    pub before: &'a [Manifest],
    /// The number of keys in the snapshot that the incarnation was restored from. The first snapshot is
    /// compared with it.
    pub source_keys: Option<u64>,
    /// How many of them had no lease.
    pub source_unleased_keys: Option<u64>,
    /// The snapshots that operators adopted.
    pub adopted: &'a [Adoption],
    /// Whether etcd reports a CORRUPT alarm.
    pub corrupt: bool,
    /// The content hash of the member that sends the snapshot.
    pub mine: Option<MemberContent>,
    /// The content hashes of the other members. Members that did not answer are left out.
    pub peers: &'a [MemberContent],
}

/// Why `new` is doubtful, if it is. If there are several reasons, this is the most serious one.
pub fn doubt(new: &Manifest, around: &SnapshotContext<'_>) -> Option<Doubt> {
    // a snapshot from another cluster has other keys and revisions, so it is not a baseline
    let own = |manifest: &&Manifest| {
        manifest.reason != SnapshotTrigger::Adopted && is_trusted(manifest, around.adopted)
    };
    let trusted = || around.before.iter().filter(own);
    let (live_before, unleased_before) = trusted()
        .filter(|manifest| manifest.live_keys.is_some())
        .map(|manifest| (manifest.revision, (manifest.live_keys, manifest.unleased_keys)))
        .max()
        .map_or((around.source_keys, around.source_unleased_keys), |(_, keys)| keys);
    let highest = trusted().map(|manifest| manifest.revision).max();
    let differs = |mine: &MemberContent| around.peers.iter().any(|peer| contradicts(mine, peer));
    if around.corrupt {
        return Some(Doubt::Corrupt);
    }
    if around.mine.as_ref().is_some_and(differs) {
        return Some(Doubt::Differs);
    }
    // Leased keys are meant to disappear. They count only if one of the two snapshots has no count of unleased keys.
    match new.unleased_keys.zip(unleased_before).or_else(|| new.live_keys.zip(live_before)) {
        Some((0, before)) if before > 0 => return Some(Doubt::Empty),
        Some((now, before)) if now < before.div_ceil(2) => return Some(Doubt::Shrunk),
        Some(_) | None => {}
    }
    let rewound = highest.is_some_and(|highest| new.revision < highest);
    (rewound && !may_be_behind(new.reason)).then_some(Doubt::Rewound)
}

/// What the other members showed about a new snapshot, apart from their hashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerFinding {
    /// None was asked.
    #[default]
    NotAsked,
    /// They were asked, and may not have answered.
    Asked,
    /// One of them [stays below](stays_below) the snapshot's revision.
    Below,
}

/// Like [`doubt`], with the differences that hashes can't show. A comparison without a matching hash does not end a
/// known difference.
pub fn doubt_with_peers(
    new: &Manifest,
    around: &SnapshotContext<'_>,
    finding: PeerFinding,
) -> Option<Doubt> {
    let differs = match finding {
        PeerFinding::NotAsked => false,
        PeerFinding::Asked => {
            let known = unsound_member(new.inc, around.before, around.adopted);
            known.is_some_and(|it| it.doubt == Some(Doubt::Differs))
                && around.mine.is_none_or(|mine| !around.peers.contains(&mine))
        }
        PeerFinding::Below => true,
    };
    if differs && !around.corrupt { Some(Doubt::Differs) } else { doubt(new, around) }
}

/// The key of the manifest of `source`. Only the manifest has the number of unleased keys.
pub fn source_manifest(source: &RestoreSource) -> Option<String> {
    let object = source.object.as_ref()?;
    Some(Manifest::key_of(Manifest::inc_of(&object.key)?, source.revision, &object.sha256))
}

/// Whether a restore may choose this snapshot: it is not doubtful, or an operator adopted it.
pub fn is_trusted(manifest: &Manifest, adopted: &[Adoption]) -> bool {
    let of_its_own = manifest.doubt.is_none() && manifest.reason != SnapshotTrigger::Adopted;
    of_its_own || adoption::find(adopted, &manifest.sha256).is_some()
}

/// Whether the earlier revisions in a snapshot are this cluster's true history. An accidental deletion of keys does not
/// change that.
pub fn holds_the_past(manifest: &Manifest) -> bool {
    let is_real = matches!(manifest.doubt, None | Some(Doubt::Shrunk | Doubt::Empty));
    is_real && manifest.reason != SnapshotTrigger::Adopted
}

/// Whether a running member of this cluster had applied the snapshot's revision.
pub(crate) fn was_served(manifest: &Manifest) -> bool {
    holds_the_past(manifest) && manifest.reason != SnapshotTrigger::Salvage
}

/// Whether `other` is doubtful, and may have acknowledged writes that `chosen` lacks.
pub fn is_newer_and_doubtful(other: &Manifest, chosen: &Manifest) -> bool {
    let is_further = (other.inc, other.revision) > (chosen.inc, chosen.revision);
    let is_later = other.taken.zip(chosen.taken).is_some_and(|(other, chosen)| other > chosen);
    match other.doubt {
        None => false,
        // In a later term the other members continued without the end of this log.
        Some(Doubt::Uncommitted) => {
            is_further && (other.inc, other.term) >= (chosen.inc, chosen.term)
        }
        // A cluster that was rewound by hand has its newer writes at lower revisions.
        Some(_) => {
            is_further || (is_later && other.inc == chosen.inc && other.revision < chosen.revision)
        }
    }
}

/// The last snapshot of a cluster that was rewound after `chosen` was saved. Each has writes that the other lacks. A member
/// that only lags has no later term.
pub(crate) fn rewound_after<'a>(
    chosen: &Manifest,
    catalogue: &'a [Manifest],
    adopted: &[Adoption],
) -> Option<&'a Manifest> {
    let lower =
        || catalogue.iter().filter(|it| it.inc == chosen.inc && it.revision < chosen.revision);
    // A manifest has only its most serious doubt, which may hide `Rewound`.
    let proofs =
        lower().filter(|it| !may_be_behind(it.reason) && is_newer_and_doubtful(it, chosen));
    let proof = proofs
        .filter(|it| it.term > chosen.term || is_trusted(it, adopted))
        .max_by_key(|it| it.taken)?;
    // A survivor's snapshot is never marked `Rewound`, because it may lag.
    let later =
        lower().filter(|it| holds_the_past(it) && it.term >= proof.term && it.taken >= proof.taken);
    later.chain([proof]).max_by_key(|it| it.revision)
}

/// The snapshot about which an operator is asked before `chosen` is restored.
pub fn questioned_by<'a>(
    chosen: &Manifest,
    catalogue: &'a [Manifest],
    adopted: &[Adoption],
) -> Option<&'a Manifest> {
    let doubtful = doubtful_alternatives(RestoredState::of(chosen), catalogue, adopted);
    rewound_after(chosen, catalogue, adopted).or_else(|| doubtful.first().copied())
}

/// The snapshot which shows that a member of incarnation `inc` has wrong data, unless a later one was sound.
pub fn unsound_member<'a>(
    inc: u64,
    catalogue: &'a [Manifest],
    adopted: &[Adoption],
) -> Option<&'a Manifest> {
    let newest = RestoredState { inc, revision: u64::MAX, is_salvage: true };
    doubtful_alternatives(newest, catalogue, adopted).first().copied()
}

/// Whether a peer has applied all entries of a snapshot, and still has a lower revision. etcd does not read applied
/// index and revision atomically, so they come from successive answers.
pub fn stays_below(applied: u64, revision: u64, first: &EtcdStatus, second: &EtcdStatus) -> bool {
    let is_level = first.linearizable && first.applied >= applied;
    is_level && first.member_id == second.member_id && second.revision < revision
}

/// Whether two members hold different data. Only hashes of the same revisions can be compared.
fn contradicts(one: &MemberContent, other: &MemberContent) -> bool {
    let same = (one.revision, one.compact) == (other.revision, other.compact);
    same && one.hash_kv != other.hash_kv
}

/// Whether a snapshot may have a lower revision than the one before. One that is taken without a quorum may.
const fn may_be_behind(reason: SnapshotTrigger) -> bool {
    match reason {
        SnapshotTrigger::Suspicion
        | SnapshotTrigger::Salvage
        | SnapshotTrigger::BeforeRollback
        | SnapshotTrigger::Adopted => true,
        SnapshotTrigger::Timer | SnapshotTrigger::Hand | SnapshotTrigger::Opened => false,
    }
}

/// What a restore is about to bring back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RestoredState {
    /// The incarnation whose state it is.
    pub inc: u64,
    /// The revision there.
    pub revision: u64,
    /// It is the last state of one member, which was not compared with the others.
    pub is_salvage: bool,
}

impl RestoredState {
    /// The state that a snapshot holds.
    pub(crate) fn of(chosen: &Manifest) -> Self {
        let is_salvage = may_be_behind(chosen.reason) && chosen.reason != SnapshotTrigger::Adopted;
        Self { inc: chosen.inc, revision: chosen.revision, is_salvage }
    }
}

/// The doubtful snapshots that an operator should know of before `restored` is restored, newest first.
///
/// A newer one counts, because a restore without it may lose acknowledged writes, and a restore of it may bring back a
/// mistake. For a salvage, snapshots count too whose data differed from other members' or was corrupt, because the
/// salvage has the same data.
pub(crate) fn doubtful_alternatives<'a>(
    restored: RestoredState,
    catalogue: &'a [Manifest],
    adopted: &[Adoption],
) -> Vec<&'a Manifest> {
    let sound = |manifest: &&Manifest| {
        manifest.inc == restored.inc
            && !may_be_behind(manifest.reason)
            && is_trusted(manifest, adopted)
    };
    // Members with different data have the same entries, but not the same revisions.
    let position = |manifest: &Manifest| (manifest.last_entry(), manifest.revision);
    let last_sound = catalogue.iter().filter(sound).max_by_key(|it| position(it));
    let matters = |manifest: &&Manifest| {
        let of_the_data = matches!(manifest.doubt, Some(Doubt::Corrupt | Doubt::Differs));
        let newer = manifest.revision > restored.revision;
        match last_sound.filter(|sound| of_the_data && position(sound) >= position(manifest)) {
            Some(repaired) => newer && repaired.revision > restored.revision,
            None => newer || (of_the_data && restored.is_salvage),
        }
    };
    let mut found: Vec<&Manifest> = catalogue
        .iter()
        .filter(|manifest| manifest.inc == restored.inc && manifest.doubt.is_some())
        // an uncommitted end of a log that was not chosen is no loss: the other members continued without it
        .filter(|manifest| manifest.doubt != Some(Doubt::Uncommitted))
        .filter(|manifest| !is_trusted(manifest, adopted))
        .filter(matters)
        .collect();
    found.sort_by_key(|manifest| core::cmp::Reverse((manifest.revision, manifest.sha256)));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    use alloc::{string::ToString, vec};

    fn at(revision: u64, live_keys: Option<u64>) -> Manifest {
        Manifest { live_keys, applied: 0, ..crate::example::manifest(revision) }
    }

    fn adoption_of(of: &Manifest) -> Adoption {
        let (by, because) = ("ada".to_string(), "deleted on purpose".to_string());
        Adoption { sha256: of.sha256, inc: of.inc, by, because, unix_time: None }
    }

    fn around(before: &[Manifest]) -> SnapshotContext<'_> {
        SnapshotContext {
            before,
            source_keys: None,
            source_unleased_keys: None,
            adopted: &[],
            corrupt: false,
            mine: None,
            peers: &[],
        }
    }

    #[test]
    fn the_last_state_of_a_rewound_cluster_is_found_whatever_its_doubt() {
        let chosen = Manifest { term: 2, taken: Some(100), ..at(14, None) };
        for doubt in [Doubt::Rewound, Doubt::Shrunk, Doubt::Empty] {
            let first = Manifest { term: 3, taken: Some(101), doubt: Some(doubt), ..at(8, None) };
            let last = Manifest {
                term: 3,
                taken: Some(102),
                reason: SnapshotTrigger::Suspicion,
                ..at(9, None)
            };
            let all = [chosen.clone(), first, last];
            assert_eq!(rewound_after(&chosen, &all, &[]), Some(&all[2]));
        }
    }

    #[test]
    fn a_rewound_cluster_is_told_from_a_member_that_lags() {
        let chosen = Manifest { term: 2, taken: Some(100), ..at(14, None) };
        for (term, taken, is_adopted, counts) in [
            (3, 101, false, true),
            (2, 101, true, true),
            (2, 101, false, false),
            (3, 99, true, false),
        ] {
            let other =
                Manifest { term, taken: Some(taken), doubt: Some(Doubt::Rewound), ..at(12, None) };
            let adopted = Vec::from_iter(is_adopted.then(|| adoption_of(&other)));
            assert_eq!(
                questioned_by(&chosen, &[other], &adopted).is_some(),
                counts,
                "{term} {taken}"
            );
        }
    }

    #[test]
    fn missing_keys_are_doubtful_and_a_smaller_file_is_not() {
        let before = [at(10, Some(100)), at(20, None)];
        assert_eq!(doubt(&at(30, Some(0)), &around(&before)), Some(Doubt::Empty));
        assert_eq!(doubt(&at(30, Some(49)), &around(&before)), Some(Doubt::Shrunk));
        assert_eq!(doubt(&at(30, Some(50)), &around(&before)), None, "half of them is not more");
        assert_eq!(doubt(&at(30, None), &around(&before)), None, "an unknown is unknown");
        assert_eq!(doubt(&at(30, Some(0)), &around(&[at(10, Some(0))])), None);
        let odd = [at(10, Some(3))];
        assert_eq!(doubt(&at(30, Some(1)), &around(&odd)), Some(Doubt::Shrunk));
        assert_eq!(doubt(&at(30, Some(2)), &around(&odd)), None);
        let small = Manifest { size: 0, ..at(30, Some(100)) };
        assert_eq!(doubt(&small, &around(&before)), None);
    }

    #[test]
    fn leased_keys_count_only_if_a_snapshot_does_not_tell_them_apart() {
        for (before, now, expected) in [
            ((70, Some(10)), (10, Some(10)), None),
            ((70, Some(0)), (0, Some(0)), None),
            ((70, Some(10)), (64, Some(4)), Some(Doubt::Shrunk)),
            ((70, Some(10)), (60, Some(0)), Some(Doubt::Empty)),
            ((70, None), (70, Some(10)), None),
            ((70, None), (10, Some(10)), Some(Doubt::Shrunk)),
            ((70, Some(10)), (10, None), Some(Doubt::Shrunk)),
        ] {
            let new = Manifest { unleased_keys: now.1, ..at(20, Some(now.0)) };
            let earlier = [Manifest { unleased_keys: before.1, ..at(10, Some(before.0)) }];
            let first = SnapshotContext {
                source_keys: Some(before.0),
                source_unleased_keys: before.1,
                ..around(&[])
            };
            for context in [around(&earlier), first] {
                assert_eq!(doubt(&new, &context), expected, "{before:?}, then {now:?}");
            }
        }
    }

    #[test]
    fn the_first_of_an_incarnation_is_compared_with_its_source() {
        let first = SnapshotContext { source_keys: Some(100), ..around(&[]) };
        assert_eq!(doubt(&at(5, Some(10)), &first), Some(Doubt::Shrunk));
        assert_eq!(doubt(&at(5, Some(100)), &first), None);
    }

    #[test]
    fn a_doubtful_one_is_no_measure_until_an_operator_adopts_it() {
        let doubted = Manifest { doubt: Some(Doubt::Shrunk), ..at(20, Some(10)) };
        let before = [at(10, Some(100)), doubted.clone()];
        assert_eq!(doubt(&at(30, Some(11)), &around(&before)), Some(Doubt::Shrunk));
        let adopted = [adoption_of(&doubted)];
        let settled = SnapshotContext { adopted: &adopted, ..around(&before) };
        assert_eq!(doubt(&at(30, Some(11)), &settled), None);
    }

    #[test]
    fn only_a_snapshot_without_a_quorum_may_have_a_lower_revision() {
        let before = [at(20, None)];
        assert_eq!(doubt(&at(19, None), &around(&before)), Some(Doubt::Rewound));
        assert_eq!(doubt(&at(20, None), &around(&before)), None);
        let survivor = Manifest { reason: SnapshotTrigger::Suspicion, ..at(19, None) };
        assert_eq!(doubt(&survivor, &around(&before)), None);
    }

    #[test]
    fn hashes_are_compared_only_at_the_same_revisions() {
        let mine = MemberContent { revision: 9, compact: 3, hash_kv: 7 };
        let told = |peers: &[MemberContent]| {
            doubt(&at(9, None), &SnapshotContext { mine: Some(mine), peers, ..around(&[]) })
        };
        assert_eq!(told(&[]), None, "nobody answered");
        assert_eq!(told(&[mine]), None);
        assert_eq!(told(&[mine, MemberContent { hash_kv: 8, ..mine }]), Some(Doubt::Differs));
        assert_eq!(told(&[MemberContent { hash_kv: 8, compact: 4, ..mine }]), None);
        assert_eq!(told(&[MemberContent { hash_kv: 8, revision: 10, ..mine }]), None);
    }

    #[test]
    fn no_lesser_doubt_hides_a_peer_that_stays_below() {
        let before = [at(20, Some(100))];
        for new in [at(30, Some(100)), at(30, Some(0)), at(30, Some(9)), at(10, Some(100))] {
            let found = doubt_with_peers(&new, &around(&before), PeerFinding::Below);
            assert_eq!(found, Some(Doubt::Differs));
        }
    }

    #[test]
    fn a_difference_lasts_until_a_peer_agrees() {
        let before = [Manifest { doubt: Some(Doubt::Differs), ..at(8, None) }];
        let mine = MemberContent { revision: 9, compact: 3, hash_kv: 7 };
        let found = |before, peers: &[MemberContent]| {
            let around = SnapshotContext { mine: Some(mine), peers, ..around(before) };
            doubt_with_peers(&at(9, None), &around, PeerFinding::Asked)
        };
        assert_eq!(found(&before, &[]), Some(Doubt::Differs));
        assert_eq!(found(&before, &[MemberContent { compact: 4, ..mine }]), Some(Doubt::Differs));
        assert_eq!(found(&before, &[mine]), None);
        assert_eq!(found(&[], &[]), None);
        let without_hash = doubt_with_peers(&at(9, None), &around(&before), PeerFinding::Asked);
        assert_eq!(without_hash, Some(Doubt::Differs));
    }

    #[test]
    fn a_corrupt_alarm_is_the_most_serious_reason() {
        let alarmed = SnapshotContext { corrupt: true, ..around(&[]) };
        assert_eq!(doubt(&at(9, Some(5)), &alarmed), Some(Doubt::Corrupt));
    }

    #[test]
    fn newer_doubtful_snapshots_are_reported() {
        let doubted = |revision| Manifest { doubt: Some(Doubt::Empty), ..at(revision, Some(0)) };
        let all = vec![at(10, Some(5)), doubted(9), doubted(12), doubted(11)];
        let against = |chosen: &Manifest, adopted: &[Adoption]| -> Vec<u64> {
            let found = doubtful_alternatives(RestoredState::of(chosen), &all, adopted);
            found.iter().map(|manifest| manifest.revision).collect()
        };
        assert_eq!(against(&at(10, None), &[]), [12, 11]);
        let other = Manifest { inc: 2, ..at(10, None) };
        assert!(against(&other, &[]).is_empty(), "of another incarnation");
        let adopted = [adoption_of(&doubted(12)), adoption_of(&doubted(11))];
        assert!(against(&at(10, None), &adopted).is_empty());
    }

    #[test]
    fn a_doubt_about_the_data_also_concerns_its_salvage() {
        let doubted = |doubt, revision| Manifest { doubt: Some(doubt), ..at(revision, None) };
        let salvage = Manifest { reason: SnapshotTrigger::Salvage, ..at(30, None) };
        let against = |doubt| {
            let all = [at(10, None), doubted(doubt, 20), salvage.clone()];
            doubtful_alternatives(RestoredState::of(&salvage), &all, &[]).len()
        };
        assert_eq!(against(Doubt::Corrupt), 1);
        assert_eq!(against(Doubt::Differs), 1);
        assert_eq!(against(Doubt::Shrunk), 0, "clients know that these keys are gone");
        let mended = [doubted(Doubt::Differs, 20), at(25, None), salvage.clone()];
        assert!(
            doubtful_alternatives(RestoredState::of(&salvage), &mended, &[]).is_empty(),
            "a later one is not doubtful"
        );
    }

    #[test]
    fn a_difference_between_members_ends_by_raft_index() {
        let sound = Manifest { applied: 40, ..at(27, None) };
        let last =
            Manifest { reason: SnapshotTrigger::BeforeRollback, applied: 42, ..at(28, None) };
        for (applied, revision, asks) in [(41, 27, true), (41, 50, true), (39, 50, false)] {
            let differs = Manifest { doubt: Some(Doubt::Differs), applied, ..at(revision, None) };
            let all = [sound.clone(), differs, last.clone()];
            assert_eq!(questioned_by(&last, &all, &[]).is_some(), asks, "{applied} {revision}");
        }
    }

    #[test]
    fn an_adopted_foreign_snapshot_is_no_measure() {
        let foreign = Manifest { reason: SnapshotTrigger::Adopted, ..at(5_000, Some(1_000)) };
        let adopted = [adoption_of(&foreign)];
        let before = [at(10, Some(4)), foreign];
        let around = SnapshotContext { adopted: &adopted, ..around(&before) };
        assert_eq!(doubt(&at(11, Some(4)), &around), None);
        assert_eq!(doubt(&at(9, Some(4)), &around), Some(Doubt::Rewound));
    }
}
