//! Checks which snapshot replaces one that can't be read after the commit, and how adoptions change that.

use protocol::{
    adopting,
    cluster::ClusterId,
    limits::{MANIFESTS_READ, MANIFESTS_SOUND},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    registry::{Adoption, ClusterRecord, ObjectRef, RestoreSource},
    source,
};

fn snapshot(revision: u64, doubt: Option<Doubt>) -> Manifest {
    Manifest { doubt, ..protocol::example::manifest(revision) }
}

fn source_of(manifest: &Manifest) -> RestoreSource {
    source::from_manifest(manifest, 0)
}

/// Incarnation 2 is being restored from a snapshot of incarnation 1.
fn committed(from: &Manifest) -> ClusterRecord {
    let seated = ClusterRecord::new("u".to_owned(), Vec::new());
    ClusterRecord {
        inc: 2,
        source: Some(source_of(from)),
        cluster_id: Some(ClusterId(2)),
        ..seated
    }
}

fn adoption_of(of: &Manifest, inc: u64) -> Adoption {
    let (by, because) = ("ada".to_owned(), "deleted on purpose".to_owned());
    Adoption { sha256: of.sha256, inc, by, because, unix_time: None }
}

fn next(ctrl: &ClusterRecord, all: &[Manifest], bad: &Manifest) -> Option<u64> {
    let old = ctrl.source.as_ref().expect("it has a source");
    source::next_older(ctrl, old, all, &[bad.sha256]).map(|(manifest, _)| manifest.revision)
}

#[test]
fn a_newer_snapshot_is_used_only_if_it_was_adopted_after_the_commit() {
    let (old, first, newer) = (snapshot(5, None), snapshot(10, None), snapshot(20, None));
    let doubted = snapshot(15, Some(Doubt::Shrunk));
    let all = [old, first.clone(), doubted.clone(), newer];
    let mut ctrl = committed(&first);
    assert_eq!(
        next(&ctrl, &all, &first),
        Some(5),
        "the newer ones were rejected before the commit"
    );
    ctrl.adopted = vec![adoption_of(&doubted, 1)];
    assert_eq!(next(&ctrl, &all, &first), Some(5), "this one was also rejected before the commit");
    ctrl.adopted = vec![adoption_of(&doubted, 2)];
    assert_eq!(next(&ctrl, &all, &first), Some(15), "this one was adopted after the commit");
}

#[test]
fn a_foreign_snapshot_is_used_only_if_it_was_adopted_after_the_commit() {
    let first = snapshot(10, None);
    let foreign = Manifest { reason: SnapshotTrigger::Adopted, ..snapshot(7, None) };
    let all = [first.clone(), foreign.clone()];
    let mut ctrl = committed(&first);
    ctrl.adopted = vec![adoption_of(&foreign, 1)];
    assert_eq!(next(&ctrl, &all, &first), None);
    ctrl.adopted = vec![adoption_of(&foreign, 2)];
    assert_eq!(next(&ctrl, &all, &first), Some(7));
}

#[test]
fn after_the_commit_good_snapshots_must_be_adopted_too() {
    let sound = snapshot(20, None);
    let first = snapshot(10, None);
    let open =
        ClusterRecord { inc: 1, opened: true, ..ClusterRecord::new("u".to_owned(), Vec::new()) };
    assert!(adopting::is_free(&open, &sound), "a restore chooses it by itself");
    assert!(!adopting::is_free(&open, &snapshot(20, Some(Doubt::Shrunk))));
    let foreign = Manifest { reason: SnapshotTrigger::Adopted, ..snapshot(7, None) };
    assert!(!adopting::is_free(&open, &foreign), "its adoption is not on record any more");
    assert!(!adopting::is_free(&committed(&first), &sound), "only older ones are used");
}

#[test]
fn only_snapshots_that_a_restore_chooses_from_can_be_adopted() {
    let first = snapshot(10, None);
    let mut ctrl = committed(&first);
    let refused =
        |ctrl: &ClusterRecord, inc| adopting::refusal(ctrl, inc).map(|note| note.text.into_owned());
    assert_eq!(source::lineage(&ctrl), 1);
    assert_eq!(refused(&ctrl, 1), None);
    assert!(adopting::accepted(&ctrl).text.contains("already being restored from revision 10"));
    assert!(refused(&ctrl, 2).is_some_and(|text| text.contains("requorum snapshot ls")));
    // an incarnation after it that was never opened either still uses the snapshots of the first one
    ctrl.inc = 3;
    assert_eq!(source::lineage(&ctrl), 1);
    ctrl.opened = true;
    assert_eq!(refused(&ctrl, 3), None);
    assert!(refused(&ctrl, 1).is_some_and(|text| text.contains("has ended")));
    let nothing = ClusterRecord::new("u".to_owned(), Vec::new());
    assert!(refused(&nothing, 0).is_some_and(|text| text.contains("requorum status")));
}

#[test]
fn a_cluster_that_began_empty_has_no_earlier_snapshots() {
    let object: Option<ObjectRef> = None;
    let empty = RestoreSource {
        object,
        revision: 0,
        bump: 0,
        live_keys: None,
        size: 0,
        other_members: Vec::new(),
        min_etcd: None,
    };
    let ctrl = ClusterRecord { source: Some(empty), ..committed(&snapshot(1, None)) };
    assert_eq!(source::lineage(&ctrl), 2);
    assert_eq!(Manifest::inc_of("inc/12/data/x.db"), Some(12));
    assert_eq!(Manifest::inc_of("p/u/inc/12/data/x.db"), None);
}

#[test]
fn manifests_are_read_until_enough_good_ones_are_found() {
    let (sound, doubted) = (snapshot(1, None), snapshot(2, Some(Doubt::Empty)));
    let count =
        |reading: &mut source::CatalogueProgress, found: Option<&Manifest>, times: usize| {
            (0..times).for_each(|_| reading.count(found));
        };
    let mut reading = source::CatalogueProgress::default();
    count(&mut reading, Some(&sound), MANIFESTS_READ - 1);
    assert!(reading.needs_more(), "too few were read");
    count(&mut reading, None, 1);
    assert!(!reading.needs_more());
    let mut night = source::CatalogueProgress::default();
    count(&mut night, Some(&doubted), 10 * MANIFESTS_READ);
    count(&mut night, Some(&sound), MANIFESTS_SOUND - 1);
    assert!(night.needs_more(), "too few are sound");
    count(&mut night, Some(&sound), 1);
    assert!(!night.needs_more());
}
