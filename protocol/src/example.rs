//! Plain records for tests and models, which override the fields that matter to them. No agent uses these.

use crate::{
    cluster::{ClusterId, Digest, Instance, MemberId, Nonce, Seat, SeatId},
    manifest::{Manifest, SnapshotTrigger},
    observation::{EntryId, EtcdStatus},
    provenance::PeerCheck,
    version::InstalledVersions,
    vote::{Health, StoreAccess, Vote},
};
use alloc::{format, vec::Vec};

/// A full snapshot of incarnation 1, without optional fields.
pub fn manifest(revision: u64) -> Manifest {
    Manifest {
        uid: "u".into(),
        inc: 1,
        data: format!("inc/1/data/{revision}.db"),
        sha256: Digest::of(&revision.to_be_bytes()),
        size: 1,
        revision,
        live_keys: None,
        unleased_keys: None,
        check: None,
        applied: revision,
        term: 1,
        cluster_id: ClusterId(1),
        taken_by: SeatId(0),
        member: None,
        etcd_version: "3.5.30".into(),
        reason: SnapshotTrigger::Timer,
        needs: Vec::new(),
        compact: None,
        doubt: None,
        taken: None,
        min_etcd: None,
    }
}

/// An agent's first vote in incarnation 1.
pub fn vote(seat_id: SeatId, health: Health) -> Vote {
    Vote {
        seat_id,
        instance: Instance("i".into()),
        nonce: Nonce("n".into()),
        seq: 1,
        inc: 1,
        health,
        quarantined: false,
        revision: 0,
        manifest: None,
        doubt: None,
        conflict: None,
        full: None,
        etcd_error: None,
        stores: Some(StoreAccess::default()),
        learner_applied: None,
        calm: None,
        allows_early: false,
        versions: InstalledVersions::default(),
    }
}

/// The status of a voter that leads a cluster with quorum.
pub fn status(member_id: MemberId, revision: u64) -> EtcdStatus {
    EtcdStatus {
        cluster_id: ClusterId(1),
        member_id,
        leader: Some(member_id),
        term: 1,
        applied: revision,
        revision,
        linearizable: true,
        learner: false,
        alarms: Vec::new(),
        size: 0,
        quota: None,
        version: "3.5.30".into(),
        check: None,
    }
}

/// Seats with these names, which are also their host names.
pub fn seats(names: &[impl AsRef<str>]) -> Vec<Seat> {
    let seat = |(id, name): (u8, &str)| Seat {
        id: SeatId(id),
        name: name.into(),
        peer_url: format!("http://{name}:2380"),
        client_url: format!("http://{name}:2379"),
    };
    (0..).zip(names.iter().map(AsRef::as_ref)).map(seat).collect()
}

/// The check of a member whose database has this revision.
pub fn peer_check(peers: &[&str], cluster_id: ClusterId, revision: u64) -> PeerCheck {
    PeerCheck {
        peers: seats(peers),
        cluster_id,
        moved: None,
        revision,
        applied: EntryId::default(),
    }
}
