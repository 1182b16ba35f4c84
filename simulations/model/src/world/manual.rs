//! What operators do to a member's data with etcd's own tools, and what an agent can read of that afterwards.

use super::{
    etcd::{Entry, MemberState},
    machine::Machine,
    stores::Content,
};
use protocol::{
    cluster::{ClusterId, Digest, MemberId},
    divergence::DIVERGED,
    manifest::{Manifest, SnapshotTrigger},
    observation::ProbeResult,
    provenance::{Origin, Provenance},
};
use std::{collections::BTreeSet, sync::Arc};

impl MemberState {
    /// `--force-new-cluster`: drops what is not committed, and removes all other members.
    pub fn force(&mut self) {
        let own = self.peers().iter().filter(|peer| peer.id == self.id).cloned().collect();
        self.log.truncate(self.commit);
        // No proposal repeats a configuration, so the repetition stands for the missing request id.
        let alone = Entry::Members(Arc::new(own));
        self.log.push(self.term, alone.clone());
        self.log.push(self.term, alone);
        self.commit = self.log.len();
    }

    /// A new member that begins with the keys of `snapshot`, or with none. `time` tells it from every other history
    /// with these ids, and is the same for all members of one.
    #[must_use]
    pub fn begun_by_hand(mut self, snapshot: Option<&Self>, time: u64) -> Self {
        if let Some(snapshot) = snapshot {
            self.base = snapshot.keys().into();
            self.base_revision = snapshot.revision();
            self.base_sum = snapshot.sum();
        }
        self.base_sum ^= time;
        self
    }

    /// The members that [`Self::force`] has removed, each with the index of that entry.
    pub fn forced_out(&self) -> Vec<(u64, MemberId)> {
        let mut out = Vec::new();
        for (index, peers) in self.log.configs().filter(|(_, peers)| peers.len() == 1) {
            if self.log.entry(index + 1) == self.log.entry(index) {
                let before = self.log.config(index - 1).into_iter().flat_map(|(_, all)| all.iter());
                out.extend(
                    before.filter(|it| it.id != peers[0].id).map(|it| (index as u64, it.id)),
                );
            }
        }
        out.sort_unstable();
        out
    }

    /// The snapshot of this data as diverged data of the cluster `cluster_id`, with its whole log applied.
    pub fn saved_as_diverged(
        &self,
        uid: &str,
        inc: u64,
        cluster_id: ClusterId,
    ) -> (Manifest, Content) {
        let whole = Self { commit: self.log.len(), ..self.clone() };
        let manifest = Manifest {
            cluster_id,
            member: None,
            etcd_version: DIVERGED.into(),
            reason: SnapshotTrigger::Adopted,
            ..whole.manifest(uid, inc, None)
        };
        (manifest, whole.content(BTreeSet::new()))
    }
}

impl Machine {
    /// The provenance in an observation with this answer of etcd.
    pub fn read_provenance(&self, answer: &ProbeResult) -> Option<Provenance> {
        let state = self.dir().member.as_ref()?;
        let origin = if (state.is_new() && self.leader().is_none()) || state.log.is_empty() {
            Origin::Pending
        } else {
            let mut digest = [0; 32];
            digest[..8].copy_from_slice(&state.base_sum.to_be_bytes());
            Origin::Known(Digest(digest))
        };
        let mut found = Provenance::new(state.cluster, state.id, origin);
        found.forced_out = state.forced_out();
        found.members = state.peers().iter().map(|peer| peer.id).collect();
        found.revision = if state.log.is_empty() { 1 } else { state.revision() };
        Some(found.with_status(answer.status()))
    }
}
