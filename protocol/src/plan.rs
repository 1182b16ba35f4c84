//! A plan: what a restore does. The leader writes it to the bucket before it commits the restore, and nobody
//! changes it. Agents follow it only if the cluster record names its key and SHA-256 (S10).

use crate::{
    cluster::{ClusterId, Member, Seat, cluster_id, member_id},
    registry::RestoreSource,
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
    /// How many revisions are lost at least: the highest one in any vote minus the snapshot's, without the bump of
    /// the restore before.
    pub loss: u64,
    /// Why the restore is needed, in one sentence.
    pub because: String,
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
