//! Remembers the snapshots and plans that this process has read, tested or written.

use crate::{
    cluster::Digest,
    manifest::Manifest,
    plan::Plan,
    registry::{ObjectRef, RestoreSource},
    time::{Moment, Span},
    turn::Outcome,
    version::EtcdVersion,
};
use alloc::{collections::BTreeMap, string::String, vec::Vec};

/// The snapshots that this process saves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct SaveHistory {
    pub(crate) last: Option<(Moment, Manifest)>,
    /// When the last successful salvage of the stopped member began.
    pub(crate) copied: Option<Moment>,
    /// The member's revision when a save last failed.
    pub(crate) failed_revision: u64,
    /// An operator's `save` is not done yet.
    pub(crate) requested: bool,
    /// The last claim to save that this process wrote, and when.
    pub(crate) claimed: Option<(String, Moment)>,
    /// How long the last save took.
    pub(crate) took: Span,
    /// When a save last renewed the exported copy, and when one last compared this member with the others.
    pub(crate) exported: Option<Moment>,
    pub(crate) peers_asked: Option<Moment>,
    /// The last save has renewed the exported copy.
    pub(crate) is_exported: bool,
}

/// The snapshots of one incarnation that were found in the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Catalogue {
    pub(crate) inc: u64,
    /// When the bucket was listed.
    pub(crate) asked: Moment,
    /// The manifests that were asked for by name, because a LIST may not show new ones.
    pub(crate) pointers: Vec<String>,
    pub(crate) manifests: Vec<Manifest>,
}

/// The snapshots in the bucket, and what testing them showed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct KnownSnapshots {
    /// The snapshots of the present incarnation.
    pub(crate) catalogue: Option<Catalogue>,
    /// Those of the previous incarnation, which are needed until the present one is open.
    pub(crate) ended: Option<Catalogue>,
    /// Snapshots that were tested and can be restored, and when each test began.
    pub(crate) verified: Vec<(Digest, Moment)>,
    /// The oldest etcd version that can open each tested snapshot, as read from the file.
    pub(crate) min_etcd: BTreeMap<Digest, EtcdVersion>,
    /// Why etcd would refuse this agent's login after a restore, for each affected snapshot.
    pub(crate) login_refused: BTreeMap<Digest, String>,
    /// Snapshots that can't be restored, each with the attempt that found it.
    pub(crate) bad: Vec<(u64, Digest)>,
}

impl KnownSnapshots {
    pub(crate) fn tested(&mut self, asked: Moment, source: &RestoreSource, found: &Outcome) {
        let Some(ObjectRef { sha256, .. }) = source.object else { return };
        self.bad.retain(|(_, bad)| *bad != sha256);
        self.verified.push((sha256, asked));
        if let Outcome::NeedsEtcd(version) = found {
            self.min_etcd.insert(sha256, *version);
        }
        self.login_refused.remove(&sha256);
        if let Outcome::LoginRefused { why, min_etcd } = found {
            self.login_refused.insert(sha256, why.clone());
            self.min_etcd.extend(min_etcd.map(|version| (sha256, version)));
        }
    }
}

/// The plans that this process has read, written or restored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct KnownPlans {
    pub(crate) fetched: Option<(ObjectRef, Plan)>,
    /// The plan that this leader wrote to the bucket and has not committed yet.
    pub(crate) written: Option<(ObjectRef, Plan)>,
    /// The last plan that this process has restored, and the digest of the result's key space.
    pub(crate) restored: Option<(Digest, Digest)>,
    /// Plans that this machine can't restore.
    pub(crate) unable: Vec<Digest>,
}
