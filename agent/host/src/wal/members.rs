//! Computes which configurations may be active (docs/protocol.md#active-configurations) from the membership
//! changes in a log, the voters at its snapshot, and its commit index.
//!
//! To count every configuration in a log would block every legitimate restore: a fresh log of three members
//! has {c}, {c,a} and {c,a,b}, and members that left long ago stay in logs. These may be active:
//! - the configuration after the last change that is known to be committed;
//! - the one before that change, unless the change founded or restored the cluster (nobody ever ran the one
//!   before);
//! - the one after each later change.
//!
//! Learners never count. If the last known change is older than the log, the configuration before it is
//! unknown, and `settled` is `false`.
//!
//! If the log leaves something open, the result has one configuration too many. That can delay a restore, but
//! never makes one unsafe. (One such case: etcd may refuse a logged change when it applies it, as a second
//! add of one peer URL; the log does not show that.)

use super::protobuf::{Fields, Malformed, Value, numbers};
use std::collections::{BTreeMap, BTreeSet};

/// Most voters of a configuration, and most members in one change. etcd advises at most 7.
const VOTERS_MAX: usize = 64;
/// Most changes that may be uncommitted. etcd proposes a change only after the one before was applied, so
/// there are more only if a new member was killed while it received the log.
const PENDING_MAX: usize = 64;

/// What a change does to one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberChange {
    /// It becomes a voter, new or promoted.
    Vote(u64),
    /// It becomes a learner. Never a demotion: etcd refuses that.
    Learn(u64),
    /// It leaves.
    Leave(u64),
}

/// One membership change in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) index: u64,
    pub(crate) term: u64,
    /// Usually one; none if only URLs change.
    pub(crate) member_changes: Vec<MemberChange>,
}

/// `raftpb.ConfState`, the voters at a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ConfState {
    pub(crate) voters: Vec<u64>,
    /// The other half of a joint configuration; etcd never makes one.
    pub(crate) outgoing: Vec<u64>,
}

impl ConfState {
    /// voters = 1, learners = 2, voters_outgoing = 3, learners_next = 4, auto_leave = 5.
    pub(crate) fn parse(message: &[u8]) -> Result<Self, Malformed> {
        let mut state = Self::default();
        for field in Fields::of(message) {
            match field? {
                (1, value) => numbers(value, &mut state.voters, VOTERS_MAX)?,
                (3, value) => numbers(value, &mut state.outgoing, VOTERS_MAX)?,
                (_, Value::Number(_) | Value::Bytes(_)) => {}
            }
        }
        Ok(state)
    }
}

/// `raftpb.ConfChange`: id = 1, type = 2, node_id = 3, context = 4.
pub(crate) fn parse_v1(message: &[u8]) -> Result<Vec<MemberChange>, Malformed> {
    member_change(message, 2, 3).map(|member_change| member_change.into_iter().collect())
}

/// `raftpb.ConfChangeV2`: transition = 1, changes = 2 (type = 1, node_id = 2), context = 3.
pub(crate) fn parse_v2(message: &[u8]) -> Result<Vec<MemberChange>, Malformed> {
    let mut member_changes = Vec::new();
    for field in Fields::of(message) {
        match field? {
            (2, Value::Bytes(single)) => member_changes.extend(member_change(single, 1, 2)?),
            (_, Value::Number(_) | Value::Bytes(_)) => {}
        }
        if member_changes.len() > VOTERS_MAX {
            return Err(Malformed);
        }
    }
    Ok(member_changes)
}

/// One change of one node: 0 adds a voter, 1 removes, 2 updates URLs, 3 adds a learner. Node 0 means no node
/// in raft.
fn member_change(
    message: &[u8],
    type_field: u64,
    node_field: u64,
) -> Result<Option<MemberChange>, Malformed> {
    let (mut kind, mut node) = (0, 0);
    for field in Fields::of(message) {
        match field? {
            (field, Value::Number(number)) if field == type_field => kind = number,
            (field, Value::Number(number)) if field == node_field => node = number,
            (_, Value::Number(_) | Value::Bytes(_)) => {}
        }
    }
    match kind {
        _ if node == 0 => Ok(None),
        0 => Ok(Some(MemberChange::Vote(node))),
        1 => Ok(Some(MemberChange::Leave(node))),
        2 => Ok(None),
        3 => Ok(Some(MemberChange::Learn(node))),
        _ => Err(Malformed),
    }
}

/// How many entries at the very beginning of the log founded the cluster. At bootstrap and at a restore, etcd
/// writes one "add node" for each member at index 1..n in term 1; the first leader has term 2.
pub(crate) fn founding(changes: &[Change]) -> u64 {
    let founds = |(at, change): &(usize, &Change)| {
        change.index == *at as u64 + 1
            && change.term == 1
            && matches!(change.member_changes.as_slice(), [MemberChange::Vote(_)])
    };
    changes.iter().enumerate().take_while(founds).count() as u64
}

/// The highest index that a record can store.
const INDEX_MAX: u64 = i64::MAX as u64;

/// The configurations of a log that may be active.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ActiveConfigs {
    /// Sorted voters, and the highest index at which this configuration can have come into force.
    pub(crate) configs: Vec<(Vec<u64>, u64)>,
    /// The last configuration that is known to be committed and the one before it are both in `configs`.
    pub(crate) settled: bool,
}

/// The configurations that may be active. `changes` are all changes that are left in the log, in order,
/// including those that the snapshot at `base_index` contains; `commit` is at least `base_index`. `None`:
/// there are more changes, or more voters, than etcd makes.
pub(crate) fn may_be_active(
    changes: &[Change],
    base: &ConfState,
    base_index: u64,
    commit: u64,
) -> Option<ActiveConfigs> {
    let founding = founding(changes);
    let commit = commit.max(founding); // the founding entries are committed once they are written
    let known = changes.partition_point(|change| change.index <= commit);
    if changes.len() - known > PENDING_MAX {
        return None;
    }
    let mut voters: BTreeSet<u64> = base.voters.iter().copied().collect();
    let mut place = base_index;
    let mut before = None;
    let mut active = Vec::new();
    for (at, change) in changes.iter().enumerate() {
        let earlier = &changes[..at];
        let is_last_known = at + 1 == known && change.index > founding;
        if change.index <= base_index {
            if is_last_known {
                before = Some((voters_before(&voters, change, earlier), change.index));
            }
            continue;
        }
        if is_last_known {
            before = Some((voters.clone(), change.index));
        }
        if at >= known {
            active.push((voters.clone(), place));
        }
        apply(&mut voters, change);
        place = change.index;
    }
    active.push((voters, place));
    active.extend(before);
    active.push((base.outgoing.iter().copied().collect(), INDEX_MAX));
    let mut places: BTreeMap<Vec<u64>, u64> = BTreeMap::new();
    for (set, place) in active.into_iter().filter(|(set, _)| !set.is_empty()) {
        let highest = places.entry(set.into_iter().collect()).or_default();
        *highest = place.max(*highest);
    }
    let settled = known > 0 && base.outgoing.is_empty();
    let is_real = places.keys().all(|voters| voters.len() <= VOTERS_MAX);
    is_real.then(|| ActiveConfigs { configs: places.into_iter().collect(), settled })
}

/// The configuration in force at `commit`, which the member itself uses.
pub(crate) fn in_force(
    changes: &[Change],
    base: &ConfState,
    base_index: u64,
    commit: u64,
) -> Vec<u64> {
    let commit = commit.max(founding(changes));
    let mut voters: BTreeSet<u64> = base.voters.iter().copied().collect();
    let known = changes.iter().filter(|change| (base_index + 1..=commit).contains(&change.index));
    known.for_each(|change| apply(&mut voters, change));
    voters.into_iter().collect()
}

fn apply(voters: &mut BTreeSet<u64>, change: &Change) {
    for member_change in &change.member_changes {
        match member_change {
            MemberChange::Vote(node) => _ = voters.insert(*node),
            MemberChange::Learn(_) => {}
            MemberChange::Leave(node) => _ = voters.remove(node),
        }
    }
}

/// The voters before `change`, computed from those after it. `change` is the last change that the snapshot
/// contains, `earlier` are those before it.
fn voters_before(after: &BTreeSet<u64>, change: &Change, earlier: &[Change]) -> BTreeSet<u64> {
    let mut voters = after.clone();
    for member_change in change.member_changes.iter().rev() {
        match member_change {
            MemberChange::Vote(node) if was_voter(*node, earlier) != Some(true) => {
                _ = voters.remove(node)
            }
            MemberChange::Leave(node) if was_voter(*node, earlier) != Some(false) => {
                _ = voters.insert(*node)
            }
            MemberChange::Vote(_) | MemberChange::Leave(_) | MemberChange::Learn(_) => {}
        }
    }
    voters
}

/// Whether `node` was a voter after `changes`; `None`: they do not show it.
fn was_voter(node: u64, changes: &[Change]) -> Option<bool> {
    changes.iter().rev().flat_map(|change| change.member_changes.iter().rev()).find_map(
        |member_change| match member_change {
            MemberChange::Vote(of) if *of == node => Some(true),
            MemberChange::Learn(of) | MemberChange::Leave(of) if *of == node => Some(false),
            MemberChange::Vote(_) | MemberChange::Learn(_) | MemberChange::Leave(_) => None,
        },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(index: u64, term: u64, member_change: MemberChange) -> Change {
        Change { index, term, member_changes: vec![member_change] }
    }

    fn founded_by_three() -> Vec<Change> {
        (1..=3).map(|node| change(node, 1, MemberChange::Vote(node))).collect()
    }

    fn none() -> ConfState {
        ConfState::default()
    }

    fn of(voters: &[u64]) -> ConfState {
        ConfState { voters: voters.to_vec(), outgoing: Vec::new() }
    }

    fn active_configs(
        changes: &[Change],
        base: &ConfState,
        base_index: u64,
        commit: u64,
    ) -> ActiveConfigs {
        may_be_active(changes, base, base_index, commit).expect("few changes")
    }

    fn sets(changes: &[Change], base: &ConfState, base_index: u64, commit: u64) -> Vec<Vec<u64>> {
        active_configs(changes, base, base_index, commit)
            .configs
            .into_iter()
            .map(|(set, _)| set)
            .collect()
    }

    #[test]
    fn each_configuration_has_its_highest_index() {
        let mut changes = founded_by_three();
        changes.push(change(10, 2, MemberChange::Leave(1)));
        changes.push(change(20, 2, MemberChange::Vote(4)));
        let active = active_configs(&changes, &none(), 0, 15);
        let places = [(vec![1, 2, 3], 10), (vec![2, 3], 10), (vec![2, 3, 4], 20)];
        assert_eq!(active, ActiveConfigs { configs: places.to_vec(), settled: true });
        let kept = active_configs(&changes[4..], &of(&[2, 3]), 15, 25);
        let places = [(vec![2, 3], 20), (vec![2, 3, 4], 20)];
        assert_eq!(kept, ActiveConfigs { configs: places.to_vec(), settled: true });
    }

    #[test]
    fn a_log_that_begins_after_the_last_change_is_not_settled() {
        let active = active_configs(&[], &of(&[1, 2, 3]), 22, 25);
        assert_eq!(active, ActiveConfigs { configs: vec![(vec![1, 2, 3], 22)], settled: false });
        let later = [change(30, 2, MemberChange::Vote(4))];
        assert!(!active_configs(&later, &of(&[1, 2, 3]), 22, 25).settled, "not known committed");
        assert!(active_configs(&later, &of(&[1, 2, 3]), 22, 30).settled);
        let founded = active_configs(&founded_by_three(), &none(), 0, 0);
        assert!(founded.settled, "nothing was before the founding");
    }

    #[test]
    fn a_founding_is_one_configuration_even_if_its_commit_was_not_written() {
        for commit in 0..9 {
            let active = sets(&founded_by_three(), &none(), 0, commit);
            assert_eq!(active, [[1, 2, 3]], "{commit}");
        }
    }

    #[test]
    fn a_learner_does_not_count_until_it_is_promoted() {
        let mut changes = founded_by_three();
        changes.push(change(10, 2, MemberChange::Learn(4)));
        assert_eq!(sets(&changes, &none(), 0, 10), [[1, 2, 3]]);
        changes.push(change(20, 2, MemberChange::Vote(4)));
        let both: [&[u64]; 2] = [&[1, 2, 3], &[1, 2, 3, 4]];
        assert_eq!(in_force(&changes, &none(), 0, 15), [1, 2, 3]);
        assert_ne!(in_force(&changes, &none(), 0, 20), [1, 2, 3], "known to be committed");
        assert_eq!(sets(&changes, &none(), 0, 20), both);
        assert_eq!(sets(&changes, &none(), 0, 15), both, "logged, not known committed");
    }

    #[test]
    fn older_configurations_are_not_active() {
        let mut changes = founded_by_three();
        changes.push(change(10, 2, MemberChange::Leave(1)));
        changes.push(change(20, 2, MemberChange::Learn(4)));
        changes.push(change(30, 2, MemberChange::Vote(4)));
        let both: [&[u64]; 2] = [&[2, 3], &[2, 3, 4]];
        assert_eq!(sets(&changes, &none(), 0, 40), both);
        changes.push(change(50, 2, MemberChange::Leave(2)));
        let all: [&[u64]; 3] = [&[2, 3], &[2, 3, 4], &[3, 4]];
        assert_eq!(sets(&changes, &none(), 0, 40), all);
    }

    #[test]
    fn a_snapshot_after_the_last_change_hides_no_change_in_the_log() {
        let mut changes = founded_by_three();
        changes.push(change(10, 2, MemberChange::Vote(4)));
        let both: [&[u64]; 2] = [&[1, 2, 3], &[1, 2, 3, 4]];
        assert_eq!(sets(&changes, &of(&[1, 2, 3, 4]), 12, 15), both);
        changes.push(change(20, 2, MemberChange::Leave(1)));
        let next: [&[u64]; 2] = [&[1, 2, 3, 4], &[2, 3, 4]];
        assert_eq!(sets(&changes, &of(&[2, 3, 4]), 22, 25), next);
    }

    #[test]
    fn a_member_that_left_before_the_log_begins_counts_as_a_voter() {
        let left = [change(20, 2, MemberChange::Leave(9))];
        let both: [&[u64]; 2] = [&[1, 2], &[1, 2, 9]];
        assert_eq!(sets(&left, &of(&[1, 2]), 22, 25), both);
        let learner =
            [change(19, 2, MemberChange::Learn(9)), change(20, 2, MemberChange::Leave(9))];
        assert_eq!(sets(&learner, &of(&[1, 2]), 22, 25), [[1, 2]]);
    }

    #[test]
    fn a_restored_log_is_one_configuration() {
        let active = sets(&founded_by_three(), &of(&[1, 2, 3]), 3, 3);
        assert_eq!(active, [[1, 2, 3]]);
    }

    #[test]
    fn more_changes_or_voters_than_etcd_makes_are_refused() {
        let votes = |count: u64, term| -> Vec<Change> {
            (1..=count).map(|node| change(node, term, MemberChange::Vote(node))).collect()
        };
        assert!(may_be_active(&votes(64, 2), &none(), 0, 0).is_some());
        assert_eq!(may_be_active(&votes(65, 2), &none(), 0, 0), None, "not committed");
        assert_eq!(may_be_active(&votes(65, 1), &none(), 0, 0), None, "founders");
    }
}
