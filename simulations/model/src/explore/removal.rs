//! Models the removal of one voter and the seal after it, for the sub-models in which a member is away.
//!
//! Only the member that was asked learns that the removal is committed. The others have the entry, and use the previous
//! voters until the seal. That is the hardest case for the fences.

use super::world::{State, World};
use protocol::turn::EtcdEffect;

impl World {
    /// Performs a call to the member on machine `at`; `None`: it fails, because a member that must store it is down.
    pub(super) fn change_members(
        &mut self,
        before: &State,
        at: usize,
        call: &EtcdEffect,
    ) -> Option<State> {
        let old = self.machine(before, at).running()?.committed_voters().to_vec();
        let new =
            Vec::from_iter(old.iter().copied().filter(|id| *call != EtcdEffect::RemoveMember(*id)));
        let is_seal = matches!(call, EtcdEffect::CommitEmptyEntry | EtcdEffect::Seal);
        if old == new && !is_seal {
            return Some(before.clone());
        }
        // The first two members are the quorum. A third one is cut off, and the first has the longest log.
        self.machine(before, 1).running()?;
        let entries = self.machine(before, 0).running()?.entries;
        let store = |state, index| {
            self.alter(&state, index, |machine| {
                let member = machine.member_mut().expect("it runs");
                let (used, other) = if index == at { (&new, &old) } else { (&old, &new) };
                (member.voters, member.entries) = (used.clone(), entries);
                member.other_voters = (!is_seal).then(|| other.clone());
            })
        };
        Some((0..2).fold(before.clone(), store))
    }
}
