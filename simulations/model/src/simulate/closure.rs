//! Decides when a configuration in a log is over, from what was really committed and from the present disks.
//!
//! The coordinator has its own rule (`docs/protocol.md#when-a-configuration-in-a-log-is-over`). S7 and S8 in
//! [`safety`](super::safety) use this one: a configuration that is over need not be blocked, and nobody is
//! elected by it.

use super::Sim;
use crate::world::{
    etcd::{Entry, MemberState},
    machine::Role,
};
use protocol::cluster::{MemberId, quorum};
use std::collections::BTreeSet;

impl Sim {
    /// The state of a member of an incarnation: in place, moved aside for another member, or on a volume that
    /// is not mounted.
    pub(super) fn log_of(&self, inc: u64, id: MemberId) -> Option<&MemberState> {
        let in_place = self.members_of(inc).into_iter().map(|(_, state)| state);
        let here = self.machines.iter().filter(|machine| !machine.terminated);
        let aside = here.flat_map(|machine| machine.dir().aside.iter());
        let aside = aside.filter(|(of, _)| *of == inc).map(|(_, state)| state);
        let away = self.detached().filter_map(|volume| volume.member.as_ref());
        in_place.chain(aside).chain(away).find(|state| state.id == id)
    }

    /// Whether `config` is over, which is in `log` at index `place` at the latest: two later changes of
    /// members were committed, or another entry at that index, and none of the members that `may_run` could
    /// lead by it.
    pub(super) fn is_over(
        &self,
        log: &MemberState,
        config: &[MemberId],
        place: u64,
        may_run: impl Fn(&MemberId) -> bool,
    ) -> bool {
        let history = self.history.by_cluster.get(&log.cluster);
        let committed = history.map_or(&[][..], |history| &history.committed);
        let at = usize::try_from(place).unwrap_or(usize::MAX);
        let is_change = |entry: &&(u64, Entry)| matches!(entry.1, Entry::Members(_));
        let later = committed.iter().skip(at).filter(is_change).count();
        let same =
            committed.get(at.wrapping_sub(1)).is_some_and(|(term, _)| log.log.term(at) == *term);
        let passed = later >= 2 || (committed.len() >= at && !same);
        passed && !self.could_lead(log, config, may_run)
    }

    /// Whether a member that goes by `config` leads a quorum of it, or could be elected by one.
    pub(super) fn could_lead(
        &self,
        log: &MemberState,
        config: &[MemberId],
        may_run: impl Fn(&MemberId) -> bool,
    ) -> bool {
        let machines = self.machines.iter().filter(|machine| !machine.terminated);
        let here = machines.map(|machine| (machine.dir(), machine.etcd.as_ref()));
        let away = self.detached().map(|volume| (volume, None));
        let all: Vec<(&MemberState, bool)> = here
            .chain(away)
            .filter_map(|(volume, etcd)| Some((volume.member.as_ref()?, etcd)))
            .filter(|(state, _)| state.cluster == log.cluster && config.contains(&state.id))
            .filter(|(state, _)| may_run(&state.id))
            .map(|(state, etcd)| (state, etcd.is_some_and(|e| matches!(e.role, Role::Leader(_)))))
            .collect();
        // a copied machine has an older log of the same member, and never starts it
        let later = |one: &MemberState, other: &MemberState| {
            one.id == other.id && one.last() > other.last()
        };
        let is_copy = |state: &MemberState| all.iter().any(|(other, _)| later(other, state));
        let all: Vec<_> = all.iter().filter(|(state, _)| !is_copy(state)).collect();
        all.iter().filter(|(state, _)| state.voters() == config).any(|(candidate, leads)| {
            let elects = |voter: &MemberState| voter.last() <= candidate.last();
            let follows = |voter: &MemberState| *leads && voter.term <= candidate.term;
            let votes = all.iter().filter(|(voter, _)| elects(voter) || follows(voter));
            let votes = votes.filter(|(voter, _)| !voter.has_removed(candidate.id));
            votes.map(|(voter, _)| voter.id).collect::<BTreeSet<_>>().len() >= quorum(config.len())
        })
    }
}
