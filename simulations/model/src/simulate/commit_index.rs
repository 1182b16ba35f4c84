//! A commit index reaches the disk only with the next entry or term (`docs/internals/etcd.md`). So a member that is killed
//! may forget that a change of members is committed, and use the configuration before it.

use super::Sim;
use crate::world::etcd::{Entry, MemberState};
use protocol::cluster::MemberId;
use std::collections::BTreeMap;

/// A member, its term and its last entry. etcd syncs its log whenever these change.
type Written = (MemberId, u64, (u64, usize));

/// The last sync on each machine, and the commit index that it stored.
pub(super) type Syncs = BTreeMap<usize, (Written, usize)>;

fn written(state: &MemberState) -> Written {
    (state.id, state.term, state.last())
}

impl Sim {
    /// Notes a sync, if the member on `machine` has a new entry or term.
    pub(super) fn sync_log(&mut self, machine: usize) {
        let Some(state) = &self.machines[machine].dir().member else { return };
        if self.syncs.get(&machine).is_none_or(|(last, _)| *last != written(state)) {
            self.syncs.insert(machine, (written(state), state.commit));
        }
    }

    /// etcd is about to end without closing its log. Its database keeps the writes that it has applied.
    pub(super) fn lose_commit_index(&mut self, machine: usize) {
        let here = &mut self.machines[machine];
        let synced = self.syncs.get(&machine).filter(|_| here.etcd.is_some());
        let Some(((last, synced), state)) = synced.zip(here.dir_mut().member.as_mut()) else {
            return;
        };
        if !self.seed.has_profile() || *last != written(state) || state.commit <= *synced {
            return;
        }
        let is_write = |at: &usize| matches!(state.log.entry(*at), Some(Entry::Put(_)));
        let kept = (*synced..=state.commit).rfind(is_write).unwrap_or(*synced);
        if state.log.config(state.commit).is_some_and(|(at, _)| at > kept) {
            self.history.count("a committed change is forgotten");
        }
        state.commit = kept;
    }
}
