//! Founds a cluster from a snapshot, as `restore --new-cluster` does.

use crate::world::{
    etcd::MemberState,
    stores::{Bucket, LockTable},
};
use protocol::{
    change,
    cluster::{ClusterId, Seat},
    manifest::{Manifest, SnapshotTrigger},
    plan::Plan,
    registry::{ClusterRecord, WriteOutcome},
    source,
    turn::NewCluster,
};
use std::collections::BTreeSet;

/// Stores a snapshot of `member`, a plan and a cluster record under a fresh `uid`, and then `cluster.json` if that is
/// absent. Returns the snapshot's manifest.
pub fn found(
    bucket: &mut Bucket,
    table: &mut LockTable,
    uid: &str,
    seats: &[Seat],
    member: &MemberState,
) -> Manifest {
    let manifest = Manifest {
        cluster_id: ClusterId(0),
        member: None,
        reason: SnapshotTrigger::Adopted,
        ..member.manifest(uid, 0, None)
    };
    bucket.put_snapshot(0, &manifest, member.content(BTreeSet::new()));
    let source = source::from_manifest(&manifest, manifest.revision);
    let plan = Plan::draft(uid.into(), 1, format!("{uid}-1"), seats.into(), source);
    let pin = bucket.put_plan(&plan);
    let record = change::genesis_from(&ClusterRecord::new(uid.into(), seats.into()), &plan, &pin);
    let tag = table.tag();
    assert_eq!(table.write(uid, &record, &tag), WriteOutcome::Applied, "the uid is fresh");
    bucket.write_uid(&NewCluster { uid: uid.into(), seats: seats.len() });
    manifest
}
