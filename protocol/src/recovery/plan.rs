//! A plan: what a restore does. The leader writes it to the bucket before it commits the restore, and nobody
//! changes it. Agents follow it only if the cluster record names its key and SHA-256 (S10).

use crate::{
    cluster::{ClusterId, Digest, Member, MemberId, Seat, cluster_id, member_id},
    version::EtcdVersion,
};
use alloc::{string::String, vec::Vec};

/// Describes one restore completely.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Plan {
    /// The cluster's uid.
    pub uid: String,
    /// The incarnation that it creates.
    pub inc: u64,
    /// The attempt that commits it.
    pub attempt: u64,
    /// The leader's epoch.
    pub epoch: u64,
    /// The new `--initial-cluster-token`. It differs in each plan, so that members of the old incarnation
    /// can't join.
    pub token: String,
    /// The seats whose members become the voters.
    pub seats: Vec<Seat>,
    /// The snapshot that all of them restore.
    pub source: RestoreSource,
    /// The manifest keys of the next older snapshots, newest first, in case this one can't be read.
    pub fallbacks: Vec<String>,
    /// A lower bound on the lost revisions: the highest revision in any vote minus the snapshot's, excluding the
    /// previous restore's bump.
    pub loss: u64,
    /// Why the restore is needed, in one sentence.
    pub because: String,
}

/// Names an object in the bucket and the content that it must have.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ObjectRef {
    /// The object's key below the cluster's prefix, such as `inc/1/plan/3-4-5feceb66ffc8.json`.
    pub key: String,
    /// The SHA-256 of its content.
    pub sha256: Digest,
}

/// The snapshot that an incarnation is restored from.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RestoreSource {
    /// The snapshot; `None` if the cluster begins empty.
    pub object: Option<ObjectRef>,
    /// The revision of the snapshot.
    pub revision: u64,
    /// How much the restore adds to the revision (`etcdutl --bump-revision`), so that no client sees a
    /// revision twice.
    pub bump: u64,
    /// The number of keys at that revision, if the manifest has it.
    pub live_keys: Option<u64>,
    /// The size in bytes.
    pub size: u64,
    /// The members of the snapshot's incarnation other than the one it was taken from; empty if unknown. An alarm that
    /// names one of them does not make the snapshot doubtful.
    pub other_members: Vec<MemberId>,
    /// The oldest etcd that can open it, such as 3.6.0; `None` if no limit is known.
    pub min_etcd: Option<EtcdVersion>,
}

impl RestoreSource {
    /// The source of a cluster that begins without data.
    pub const fn empty() -> Self {
        Self {
            object: None,
            revision: 1,
            bump: 0,
            live_keys: Some(0),
            size: 0,
            other_members: Vec::new(),
            min_etcd: None,
        }
    }
}

/// [`Plan::loss`] in words.
pub fn loss_text(loss: u64) -> String {
    match loss {
        0 => "no revision is known to be lost".into(),
        1 => "at least 1 revision is lost".into(),
        _ => alloc::format!("at least {loss} revisions are lost"),
    }
}

impl Plan {
    /// A draft: the fields of a plan that the restored data depends on (`docs/protocol/restoring.md#preparing-a-restore`).
    pub const fn draft(
        uid: String,
        inc: u64,
        token: String,
        seats: Vec<Seat>,
        source: RestoreSource,
    ) -> Self {
        Self {
            uid,
            inc,
            attempt: 0,
            epoch: 0,
            token,
            seats,
            source,
            fallbacks: Vec::new(),
            loss: 0,
            because: String::new(),
        }
    }

    /// The digest of its draft. Plans with the same one restore the same data.
    pub fn draft_digest(&self) -> Digest {
        let file = self.source.object.as_ref().map(|object| alloc::format!("{}", object.sha256));
        let text = [&self.token, &self.initial_cluster(), &file.unwrap_or_default()];
        let text = text.map(|part| alloc::format!("{}:{part}", part.len())).concat();
        Digest::of(alloc::format!("{text}+{}", self.source.bump).as_bytes())
    }

    /// The new voters, with the ids that etcd will give them.
    pub fn members(&self) -> Vec<Member> {
        self.seats
            .iter()
            .map(|seat| Member { seat_id: seat.id, id: member_id(&seat.peer_url, &self.token) })
            .collect()
    }

    /// The cluster id that etcd will give them.
    pub fn cluster_id(&self) -> ClusterId {
        cluster_id(self.members().iter().map(|member| member.id))
    }

    /// The value for `--initial-cluster`: `name=url,name=url`.
    pub fn initial_cluster(&self) -> String {
        let pairs: Vec<String> = self
            .seats
            .iter()
            .map(|seat| alloc::format!("{}={}", seat.name, seat.peer_url))
            .collect();
        pairs.join(",")
    }

    /// The revision at which the contents of all restored members are compared.
    pub const fn agreed_revision(&self) -> u64 {
        self.source.revision + self.source.bump
    }
}
