//! Decides whether the fence records of an attempt leave the old incarnation without a quorum.
//!
//! A restore is safe once every quorum contains a member that can't run again. This must hold for each
//! configuration that etcd may use (`docs/protocol.md#active-configurations`). A member that does not answer
//! is not fenced.
//!
//! Claims: F1 Only fence records of the present incarnation and attempt count. F2 A seat's fence record covers only the
//! member that ran there. F3 Further fence records never unblock a configuration, but one of them may reveal another
//! configuration.

use super::closure::Closure;
use crate::{
    cluster::{Member, MemberId, SeatId, ids_of, quorum},
    mutant::{self, Mutant},
    observation::{EntryId, LogSummary},
    registry::{ClusterRecord, Evidence, Fence, Records, Survivor},
    source,
};
use alloc::{collections::BTreeSet, vec::Vec};
use core::cmp::Reverse;

/// What the fence records of an attempt prove.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FenceStatus {
    /// The seats that are fenced.
    pub fenced: Vec<(SeatId, Evidence)>,
    /// The seats of voters whose log can be read and whose machine is not attested to be gone.
    pub intact: Vec<SeatId>,
    /// Like `intact`, but including learners, whose logs contain committed entries too.
    pub survivors: Vec<SeatId>,
    /// The seats without a fence record.
    pub missing: Vec<SeatId>,
    /// The seats that may have intact data and have not shown it: they have no fence record, or their log
    /// can't be read.
    pub awaited: Vec<SeatId>,
    /// The seats of voters that are fenced although their log, which is not known to be lost, could not be read.
    pub unread: Vec<SeatId>,
    /// Whether members may have been removed by hand although no log that was read shows it: some log is unreadable, or
    /// drift is recorded. Then a member without a fence may be a quorum of its own.
    pub may_hide_a_change: bool,
    /// Whether the fences block every configuration that may be active.
    pub blocks: bool,
    /// For each configuration that is not blocked, the members that are not fenced.
    pub unblocked_configs: Vec<Vec<MemberId>>,
    /// Whether a restart of the intact members is enough: they are a quorum in a configuration that one of
    /// them uses (S8).
    pub recoverable: bool,
    /// Whether a restart may be enough if the `awaited` members return.
    pub may_recover: bool,
}

/// Evaluates the fence records of the present attempt. A seat counts if its member is recorded or intended,
/// or if it is being replaced, because etcd may count it as a voter already.
pub fn fence_status(ctrl: &ClusterRecord, records: &Records) -> FenceStatus {
    evaluate(ctrl, records).0
}

/// Whether the intact members are no quorum, but block every active configuration by themselves. Then their logs have
/// every entry that is ever committed.
pub(crate) fn is_intact_half(ctrl: &ClusterRecord, records: &Records) -> bool {
    let (status, intact_block) = evaluate(ctrl, records);
    status.blocks && !status.recoverable && (intact_block || mutant::is(Mutant::LostDisksCount))
}

/// The status, and whether the intact members alone block every active configuration.
fn evaluate(ctrl: &ClusterRecord, records: &Records) -> (FenceStatus, bool) {
    let seats = seats_concerned(ctrl);
    let fences: Vec<(SeatId, &Fence)> = seats
        .iter()
        .filter_map(|seat_id| Some((*seat_id, fence_of_attempt(ctrl, records, *seat_id)?)))
        .collect();
    let fenced_ids = all_fenced_members(ctrl, records, &fences);
    let kept = fences.iter().filter(|(_, fence)| fence.kind == Evidence::Consent);
    let kept: Vec<_> = kept.filter_map(|(_, fence)| fence.log.as_ref()).collect();
    let before =
        seats.iter().filter_map(|seat_id| match fence_of_attempt(ctrl, records, *seat_id) {
            Some(fence) => fence.earlier_log.as_ref(),
            None => log_shown_before(ctrl, records, *seat_id),
        });
    let closure = Closure::of(ctrl, logs(&fences).chain(before).collect(), &kept);
    let configs = &closure.active;
    let open_configs: Vec<Vec<MemberId>> = configs
        .iter()
        .filter(|config| !is_blocked(config, &fenced_ids))
        .map(|config| config.iter().copied().filter(|id| !fenced_ids.contains(id)).collect())
        .collect();
    let fence_of =
        |seat_id: SeatId| fences.iter().find(|(at, _)| *at == seat_id).map(|(_, fence)| *fence);
    let is_survivor = |seat_id: &SeatId| {
        let readable = fence_of(*seat_id)
            .is_some_and(|fence| fence.kind == Evidence::Consent && fence.log.is_some());
        readable && !records.is_attested(*seat_id, ctrl.inc)
    };
    let votes =
        |seat_id: &SeatId| members_at(ctrl, records, *seat_id).iter().any(|id| closure.names(*id));
    let unread = |seat_id: &SeatId| match fence_of(*seat_id) {
        None => true,
        Some(fence) => fence.kind == Evidence::Consent && fence.log.is_none(),
    };
    let survivors: Vec<SeatId> = seats.iter().copied().filter(is_survivor).collect();
    let intact: Vec<SeatId> = survivors.iter().copied().filter(votes).collect();
    // nobody can fence a voter without an agent, so no attempt waits for one
    let has_agent = |seat_id: &SeatId| ctrl.seat(*seat_id).is_some();
    let waited: Vec<SeatId> = seats.iter().copied().filter(has_agent).filter(unread).collect();
    let ids = |seats: &[SeatId]| -> BTreeSet<MemberId> {
        seats.iter().flat_map(|seat_id| members_at(ctrl, records, *seat_id)).collect()
    };
    let (intact_ids, possible_ids) = (ids(&intact), &ids(&intact) | &ids(&waited));
    let mut restarted = logs_of(ctrl, records, &fences, &intact);
    restarted.retain(|(ids, _)| !ids.iter().any(|id| is_removed(ctrl, *id)));
    let unfenced = |seat_id: &SeatId| fence_of(*seat_id).is_none();
    let may_run = |seat_id: &SeatId| unfenced(seat_id) && !was_never_started(ctrl, *seat_id);
    let may_live = configs_that_may_live(ctrl, configs, &fences, &intact_ids);
    let (missing, mut unread): (Vec<SeatId>, Vec<SeatId>) =
        waited.iter().copied().partition(unfenced);
    unread.retain(|seat_id| votes(seat_id) && !records.is_attested(*seat_id, ctrl.inc));
    // A committed membership change is in the logs of a quorum. Operators can't change members before the incarnation
    // is open to clients.
    let intact_block = configs.iter().all(|config| is_blocked(config, &intact_ids));
    let is_in_doubt = (!unread.is_empty() && seats.iter().any(may_run))
        || (ctrl.drift.is_some() && !missing.is_empty());
    let status = FenceStatus {
        may_hide_a_change: ctrl.opened && !intact_block && is_in_doubt,
        missing,
        unread,
        blocks: !ctrl.members.is_empty() && open_configs.is_empty(),
        fenced: fences.iter().map(|(seat_id, fence)| (*seat_id, fence.kind)).collect(),
        recoverable: restart_suffices(&closure, &restarted),
        may_recover: may_live.iter().any(|config| is_quorum(config, &possible_ids)),
        intact,
        survivors,
        awaited: waited,
        unblocked_configs: open_configs,
    };
    (status, intact_block)
}

/// Whether etcd has confirmed the removal of `id`, for a replacement or in witness mode. Its log counts, but it never
/// runs again, even if no log shows its removal as committed.
fn is_removed(ctrl: &ClusterRecord, id: MemberId) -> bool {
    match &ctrl.op {
        Some(op) => op.removed == Some(id) && ctrl.members.iter().all(|it| it.id != id),
        None => ctrl.intent.iter().flatten().any(|it| it.id == id) && ctrl.has_removed(id),
    }
}

/// Whether `seat_id` denotes a voter without an agent that etcd listed as never started. Nobody can fence it, and it
/// has no data to serve.
fn was_never_started(ctrl: &ClusterRecord, seat_id: SeatId) -> bool {
    let mut unstarted = ctrl.unattended.iter().filter(|member| !member.started);
    unstarted.any(|member| ctrl.members.contains(&Member { seat_id, id: member.id }))
}

/// The members that these fence records cover.
fn all_fenced_members(
    ctrl: &ClusterRecord,
    records: &Records,
    fences: &[(SeatId, &Fence)],
) -> BTreeSet<MemberId> {
    let written =
        fences.iter().flat_map(|(seat_id, fence)| fenced_members(ctrl, records, *seat_id, fence));
    let unwritten = seats_concerned(ctrl).into_iter().filter(|seat_id| {
        mutant::is(Mutant::AttestedUnwritten) && records.is_attested(*seat_id, ctrl.inc)
    });
    unwritten.flat_map(|seat_id| members_at(ctrl, records, seat_id)).chain(written).collect()
}

/// The members that a seat's machine may run: the one on record, or else those that are planned for the seat.
fn members_at(ctrl: &ClusterRecord, records: &Records, seat_id: SeatId) -> Vec<MemberId> {
    let ran = records.seat(seat_id).ran.as_ref().filter(|ran| ran.inc == ctrl.inc);
    let ran = ran.map(|ran| ran.member_id);
    let planned = ctrl.members.iter().chain(ctrl.intent.iter().flatten());
    match ran {
        Some(ran) => alloc::vec![ran],
        None => {
            planned.filter(|member| member.seat_id == seat_id).map(|member| member.id).collect()
        }
    }
}

/// The configurations in which a quorum may come back if the awaited members return. These are the recorded one, those
/// in the logs, and the intended one, unless it is proven that it was never committed. To commit it takes a quorum of
/// the recorded voters, each with the entry in its log. So if the intact logs include a member of each such quorum, and
/// none of them has the entry, it was not committed.
fn configs_that_may_live<'a>(
    ctrl: &ClusterRecord,
    configs: &'a BTreeSet<Vec<MemberId>>,
    fences: &[(SeatId, &Fence)],
    intact: &BTreeSet<MemberId>,
) -> Vec<&'a Vec<MemberId>> {
    let recorded = ids_of(&ctrl.members);
    let would_show_it = is_blocked(&recorded, intact);
    let is_in_a_log = |config: &Vec<MemberId>| logs(fences).any(|log| log.configs.contains(config));
    configs
        .iter()
        .filter(|config| **config == recorded || !would_show_it || is_in_a_log(config))
        .collect()
}

/// The members that the intact seats ran, with their logs.
fn logs_of<'a>(
    ctrl: &ClusterRecord,
    records: &Records,
    fences: &[(SeatId, &'a Fence)],
    intact: &[SeatId],
) -> Vec<(Vec<MemberId>, &'a LogSummary)> {
    let of_intact = fences.iter().filter(|(seat_id, _)| intact.contains(seat_id));
    let logs = of_intact.filter_map(|(seat_id, fence)| Some((*seat_id, fence.log.as_ref()?)));
    logs.map(|(seat_id, log)| (members_at(ctrl, records, seat_id), log)).collect()
}

/// Whether a restart of the intact members brings a quorum back. For that, one of them must win an election in its own
/// configuration. A member does not vote for another whose log ends before its own, or that it knows to be removed. A
/// configuration elects no leader if it is superseded, or if no log shows it as committed.
fn restart_suffices(closure: &Closure<'_>, intact: &[(Vec<MemberId>, &LogSummary)]) -> bool {
    intact.iter().any(|(ids, log)| {
        let votes = intact.iter().filter(|(_, other)| {
            other.last_entry() <= log.last_entry() && !knows_removed(other, ids, log)
        });
        let votes: BTreeSet<MemberId> = votes.flat_map(|(ids, _)| ids.iter().copied()).collect();
        let may_lead = ids.iter().any(|id| log.in_force.contains(id));
        may_lead && is_quorum(&log.in_force, &votes) && !closure.is_over(log, &log.in_force)
    })
}

/// Whether `other` shows the removal of a member that is still a voter in its own `log`: `other` uses a later
/// configuration without that member. etcd keeps removed members in its database and ignores their messages.
fn knows_removed(other: &LogSummary, ids: &[MemberId], log: &LogSummary) -> bool {
    let places = other.index_of_config(&other.in_force).zip(log.index_of_config(&log.in_force));
    let later = places.is_some_and(|(other_index, own_index)| other_index > own_index);
    later && !ids.iter().any(|id| other.in_force.contains(id))
}

fn logs<'a>(fences: &[(SeatId, &'a Fence)]) -> impl Iterator<Item = &'a LogSummary> {
    fences.iter().filter_map(|(_, fence)| fence.log.as_ref())
}

fn is_quorum(config: &[MemberId], ids: &BTreeSet<MemberId>) -> bool {
    config.iter().filter(|id| ids.contains(id)).count() >= quorum(config.len())
}

/// The seats whose members may be voters: recorded, intended or being replaced.
pub(crate) fn seats_concerned(ctrl: &ClusterRecord) -> Vec<SeatId> {
    let intent = ctrl.intent.iter().flatten();
    let op = ctrl.op.iter().map(|op| op.seat_id);
    let seats: BTreeSet<SeatId> =
        ctrl.members.iter().chain(intent).map(|member| member.seat_id).chain(op).collect();
    seats.into_iter().collect()
}

/// The survivors of the previous incarnation, until this one opens. Their data was saved before it ended, so a restore
/// of a named snapshot does not wait for them.
pub(crate) fn earlier_survivors(ctrl: &ClusterRecord) -> impl Iterator<Item = &Survivor> {
    let predecessor = ctrl
        .predecessor()
        .filter(|it| it.inc == source::lineage(ctrl) && ctrl.named_source().is_none());
    predecessor.into_iter().flat_map(|it| &it.survivors)
}

/// Whether a restore may take data from this seat. It takes none from a member that was taken out, or whose machine was
/// attested to be gone. Until an incarnation opens, its predecessor's survivors count too.
pub fn may_supply_data(ctrl: &ClusterRecord, records: &Records, seat_id: SeatId) -> bool {
    let has_survived = earlier_survivors(ctrl).any(|it| it.seat_id == seat_id);
    (has_survived || seats_concerned(ctrl).contains(&seat_id))
        && !records.is_attested(seat_id, ctrl.inc)
}

/// Whether the attempt waits for an operator, because the data of this node is not saved.
pub fn is_in_question(ctrl: &ClusterRecord, name: &str) -> bool {
    let about = ctrl.parked_question().and_then(|it| ctrl.seat(it.approval.about?));
    about.is_some_and(|seat| seat.name == name)
}

/// F1: the fence record of `seat_id`, if it is of the present incarnation and attempt. One with a misread log
/// does not count, because configurations are missing in it.
pub(crate) fn fence_of_attempt<'a>(
    ctrl: &ClusterRecord,
    records: &'a Records,
    seat_id: SeatId,
) -> Option<&'a Fence> {
    let fence = records.seat(seat_id).fence.as_ref().filter(|fence| fence.inc == ctrl.inc)?;
    let current = fence.attempt == ctrl.attempt || mutant::is(Mutant::EvidenceOfAnyAttempt);
    (current && !is_misread(ctrl, records, seat_id)).then_some(fence)
}

/// What the log of a seat's member showed in an earlier, aborted attempt. Its configurations may still be
/// active, even if the log is lost now or its machine does not answer: members may have been removed by hand.
/// They no longer count once etcd listed exactly the recorded members, or once a recorded voter that none of
/// them names has a longer log.
pub(crate) fn log_shown_before<'a>(
    ctrl: &ClusterRecord,
    records: &'a Records,
    seat_id: SeatId,
) -> Option<&'a LogSummary> {
    let fence = records.seat(seat_id).fence.as_ref();
    let fence = fence.filter(|fence| fence.inc == ctrl.inc && fence.attempt > ctrl.members_seen)?;
    let log = fence.log.as_ref().or(fence.earlier_log.as_ref())?;
    (!is_outgrown(ctrl, records, log) && !log.is_misread()).then_some(log)
}

/// Whether a recorded voter that no configuration of `log` names has a longer log.
pub(crate) fn is_outgrown(ctrl: &ClusterRecord, records: &Records, log: &LogSummary) -> bool {
    let is_named = |id| log.configs.iter().any(|config| config.contains(&id));
    records.seats.iter().any(|(_, record)| {
        let ran = record.ran.as_ref().filter(|ran| ran.inc == ctrl.inc);
        let newer = record.reached.filter(|reached| reached.index > log.last_index);
        ran.zip(newer).is_some_and(|(ran, newer)| {
            let votes = ctrl.members.iter().any(|member| member.id == ran.member_id);
            votes && ran.member_id == newer.member_id && !is_named(newer.member_id)
        })
    })
}

/// Whether the seat's fence record of this attempt does not count because its log was misread.
pub fn is_misread(ctrl: &ClusterRecord, records: &Records, seat_id: SeatId) -> bool {
    let fence = records.seat(seat_id).fence.as_ref();
    let current = fence.filter(|fence| (fence.inc, fence.attempt) == (ctrl.inc, ctrl.attempt));
    current.and_then(|fence| fence.log.as_ref()).is_some_and(LogSummary::is_misread)
}

/// F2: the members that a fence record covers. If the seat never ran this incarnation, these are the members that were
/// planned for it.
fn fenced_members(
    ctrl: &ClusterRecord,
    records: &Records,
    seat_id: SeatId,
    fence: &Fence,
) -> Vec<MemberId> {
    let ran = records.seat(seat_id).ran.as_ref().filter(|ran| ran.inc == ctrl.inc);
    let ran = ran.map(|ran| ran.member_id);
    match fence.kind {
        Evidence::Consent | Evidence::DataLost => ran.into_iter().collect(),
        Evidence::NeverRan if ran.is_some() && !mutant::is(Mutant::StrangerNeverRan) => Vec::new(),
        Evidence::NeverRan | Evidence::Attested => members_at(ctrl, records, seat_id),
    }
}

/// Whether every quorum of `config` contains a fenced member.
fn is_blocked(config: &[MemberId], fenced: &BTreeSet<MemberId>) -> bool {
    let free = config.iter().filter(|id| !fenced.contains(id)).count();
    free < quorum(config.len()) + usize::from(mutant::is(Mutant::BlockingOneLess))
}

/// The survivor whose log is saved: the one that raft would elect, with the latest term in its last entry and
/// then the highest index. The whole log is saved, because a member learns later than the leader what is
/// committed. Example: the leader wrote entry 120, answered its client and died. The follower has entry 120,
/// but its disk says that 119 are committed.
///
/// A log is left out if it lacks an entry that another one knows to be committed. Voters come before others,
/// because etcd makes no new cluster from the data of a removed member or a learner (`removed all voters`).
pub(crate) fn best_log<'a>(
    ctrl: &ClusterRecord,
    records: &'a Records,
    survivors: &[SeatId],
) -> Option<(SeatId, &'a LogSummary)> {
    let log_of = |seat_id: &SeatId| fence_of_attempt(ctrl, records, *seat_id)?.log.as_ref();
    let logs = || survivors.iter().filter_map(|seat_id| Some((*seat_id, log_of(seat_id)?)));
    let committed = |(_, log): (SeatId, &LogSummary)| EntryId {
        term: log.term_at(log.commit).unwrap_or(0),
        index: log.commit,
    };
    let known = logs().map(committed).max_by_key(|entry| entry.index)?;
    logs().filter(|(_, log)| log.holds(known)).max_by_key(|(seat_id, log)| {
        let voter = members_at(ctrl, records, *seat_id).iter().any(|id| log.in_force.contains(id));
        (voter, log.last_saved(), log.last_entry(), log.commit, Reverse(*seat_id))
    })
}

/// The last entry in the database of a member that is fenced because its log is lost.
pub(crate) fn remaining_database(
    ctrl: &ClusterRecord,
    records: &Records,
    seat_id: SeatId,
) -> Option<EntryId> {
    let fence = fence_of_attempt(ctrl, records, seat_id)?;
    let is_gone = records.is_attested(seat_id, ctrl.inc);
    fence.database.filter(|_| fence.kind == Evidence::DataLost && !is_gone)
}

/// The seat whose remaining database ends last, among members that lost their logs.
pub(crate) fn best_database(
    ctrl: &ClusterRecord,
    records: &Records,
    wanted: impl Fn(&SeatId) -> bool,
) -> Option<(SeatId, EntryId)> {
    let seats = seats_concerned(ctrl).into_iter().filter(wanted);
    let seats = seats.filter(|_| !mutant::is(Mutant::LeftDatabaseLost));
    let left =
        seats.filter_map(|seat_id| Some((seat_id, remaining_database(ctrl, records, seat_id)?)));
    left.max_by_key(|(seat_id, last)| (last.index, Reverse(*seat_id)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{ClusterId, Instance, Seat},
        observation::{LogTerms, MemberHost},
        registry::{Attestation, Operation, Predecessor, SeatRecord, Stage, UnattendedMember},
    };
    use alloc::{string::String, vec};

    const A: Member = Member { seat_id: SeatId(0), id: MemberId(0xa) };
    const B: Member = Member { seat_id: SeatId(1), id: MemberId(0xb) };
    const C: Member = Member { seat_id: SeatId(2), id: MemberId(0xc) };
    /// Replaces the member that had seat 0.
    const L: Member = Member { seat_id: SeatId(0), id: MemberId(0x1) };

    fn seat(seat_id: u8) -> Seat {
        let (name, url) = (alloc::format!("{seat_id}"), String::new());
        Seat { id: SeatId(seat_id), name, peer_url: url.clone(), client_url: url }
    }

    /// Seat 0 gets a new member, and L may have been promoted.
    fn promoting() -> ClusterRecord {
        let op = Operation {
            seat_id: L.seat_id,
            removed: None,
            added: Some(L.id),
            stage: Stage::Promoting,
            on_other_volume: false,
            because: "its data is lost".into(),
        };
        let seated = ClusterRecord::new("uid".into(), (0..3).map(seat).collect());
        let (members, intent) = (vec![B, C], Some(vec![B, C, L]));
        ClusterRecord { inc: 1, attempt: 1, opened: true, members, intent, op: Some(op), ..seated }
    }

    /// A log that uses the first of these configurations and also contains the others.
    fn log(configs: &[&[Member]]) -> LogSummary {
        let configs: Vec<_> = configs.iter().map(|config| ids_of(config)).collect();
        let in_force = configs[0].clone();
        let (places, terms) = (vec![9; configs.len()], LogTerms(vec![(1, 2)]));
        LogSummary {
            last_term: 2,
            last_index: 9,
            commit: 9,
            in_force,
            configs,
            config_indexes: places,
            settled: true,
            terms,
        }
    }

    fn fenced(member: Member, kind: Evidence, log: Option<LogSummary>) -> (SeatId, SeatRecord) {
        let instance = Instance("i".into());
        let ran = MemberHost {
            inc: 1,
            instance: instance.clone(),
            member_id: member.id,
            plan: "".into(),
            fs: "fs".into(),
        };
        let fence =
            Fence { inc: 1, attempt: 1, kind, instance, log, earlier_log: None, database: None };
        (member.seat_id, SeatRecord { ran: Some(ran), fence: Some(fence), ..SeatRecord::default() })
    }

    fn of(seats: Vec<(SeatId, SeatRecord)>) -> FenceStatus {
        let ctrl = promoting();
        fence_status(&ctrl, &Records { ctrl: Some(ctrl.clone()), seats, ..Records::default() })
    }

    #[test]
    fn a_promoted_member_counts_towards_a_quorum() {
        let (new, old): (&[Member], &[Member]) = (&[B, C, L], &[B, C]);
        let status = of(vec![
            fenced(B, Evidence::Consent, Some(log(&[old, new]))),
            fenced(C, Evidence::DataLost, None),
            fenced(L, Evidence::Consent, Some(log(&[new]))),
        ]);
        assert!(status.blocks && status.recoverable, "{status:?}");
        assert_eq!(status.intact, [L.seat_id, B.seat_id]);
    }

    #[test]
    fn a_promotion_that_no_log_knows_to_be_committed_elects_nobody() {
        let (new, old): (&[Member], &[Member]) = (&[B, C, L], &[B, C]);
        let status = of(vec![
            fenced(B, Evidence::Consent, Some(log(&[old, new]))),
            fenced(C, Evidence::DataLost, None),
            fenced(L, Evidence::Consent, Some(log(&[old]))),
        ]);
        assert!(status.blocks && !status.recoverable, "{status:?}");
    }

    #[test]
    fn a_promotion_in_no_intact_log_was_not_committed() {
        let old: &[Member] = &[B, C];
        let status = of(vec![
            fenced(B, Evidence::Consent, Some(log(&[old]))),
            fenced(C, Evidence::DataLost, None),
            fenced(L, Evidence::Consent, Some(log(&[old]))),
        ]);
        assert!(status.blocks && !status.recoverable && !status.may_recover, "{status:?}");
        assert_eq!(status.intact, [L.seat_id, B.seat_id], "a learner's log can be saved too");
    }

    #[test]
    fn a_promoted_member_with_a_shorter_log_is_not_elected() {
        // L's log shows that L is a voter, and B's log does not yet; C lost its data
        let (new, old): (&[Member], &[Member]) = (&[B, C, L], &[B, C]);
        let with = |last_index| {
            of(vec![
                fenced(B, Evidence::Consent, Some(LogSummary { last_index, ..log(&[old, new]) })),
                fenced(C, Evidence::DataLost, None),
                fenced(L, Evidence::Consent, Some(log(&[new]))),
            ])
        };
        assert!(with(9).recoverable, "B votes for L, whose log is as good");
        assert!(!with(12).recoverable, "B does not vote for L, and C is gone");
    }

    #[test]
    fn the_log_of_an_earlier_attempt_still_counts() {
        // B, C and D were removed by hand; D's log showed that in an attempt that was aborted
        let d = Member { seat_id: SeatId(3), id: MemberId(0xd) };
        let members = vec![A, B, C, d];
        let ctrl = ClusterRecord { members, intent: None, op: None, attempt: 2, ..promoting() };
        let with = |shown: Option<LogSummary>| {
            let now = |member| {
                let (seat_id, mut record) = fenced(member, Evidence::DataLost, None);
                record.fence.iter_mut().for_each(|fence| fence.attempt = 2);
                (seat_id, record)
            };
            let seats = vec![now(B), now(C), fenced(d, Evidence::Consent, shown)];
            fence_status(&ctrl, &Records { ctrl: Some(ctrl.clone()), seats, ..Records::default() })
        };
        assert!(with(None).blocks, "two of four");
        let status = with(Some(log(&[&[A]])));
        assert!(!status.blocks, "A is a cluster by itself: {status:?}");
    }

    #[test]
    fn an_unread_log_may_show_a_change_after_those_that_were_read() {
        // A, B and C were removed by hand, one after the other. Then D may have been, so that E serves alone.
        let member = |at: u8| Member { seat_id: SeatId(at), id: MemberId(0xa + u64::from(at)) };
        let [a, b, c, d, e] = [0, 1, 2, 3, 4].map(member);
        let members = vec![a, b, c, d, e];
        let mut ctrl =
            ClusterRecord { members, intent: None, op: None, opened: true, ..promoting() };
        let seat = ctrl.seats[0].clone();
        ctrl.seats.extend([d, e].map(|member| Seat { id: member.seat_id, ..seat.clone() }));
        let read =
            |member, config: &[Member]| fenced(member, Evidence::Consent, Some(log(&[config])));
        let with = |last: Vec<(SeatId, SeatRecord)>| {
            let mut seats = vec![read(a, &[b, c, d, e]), read(b, &[c, d, e]), read(c, &[c, d, e])];
            seats.extend(last);
            fence_status(&ctrl, &Records { ctrl: Some(ctrl.clone()), seats, ..Records::default() })
        };
        let unread = |member| fenced(member, Evidence::Consent, None);
        let status = with(vec![unread(d)]);
        assert!(status.blocks && status.may_hide_a_change, "{status:?}");
        assert!(!with(vec![read(d, &[c, d, e])]).may_hide_a_change, "D's log shows no change");
        assert!(!with(vec![unread(d), unread(e)]).may_hide_a_change, "nobody is left to serve");
    }

    #[test]
    fn an_unread_log_is_not_needed_against_a_voter_that_was_never_started() {
        let stranger = Member { seat_id: SeatId(8), id: MemberId(8) };
        let holds_up = |started| {
            let peer_url = String::new();
            let listed = UnattendedMember { id: stranger.id, peer_url, learner: false, started };
            let (members, unattended) = (vec![A, B, C, stranger], vec![listed]);
            let ctrl = ClusterRecord {
                members,
                unattended,
                intent: None,
                op: None,
                opened: true,
                ..promoting()
            };
            let seats = [A, B, C].map(|member| fenced(member, Evidence::Consent, None)).into();
            let records = Records { ctrl: Some(ctrl.clone()), seats, ..Records::default() };
            fence_status(&ctrl, &records).may_hide_a_change
        };
        assert!(holds_up(true) && !holds_up(false));
    }

    #[test]
    fn a_removed_member_gets_no_votes() {
        // B was removed. Its log ends with that change, but only A's log shows that it is committed.
        let (old, new): (&[Member], &[Member]) = (&[A, B, C], &[A, C]);
        let ctrl = ClusterRecord { members: vec![A, B, C], intent: None, op: None, ..promoting() };
        let with = |known| {
            let before = LogSummary { commit: 8, config_indexes: vec![1, 9], ..log(&[old, new]) };
            let seats = vec![
                fenced(A, Evidence::Consent, Some(known)),
                fenced(B, Evidence::Consent, Some(before)),
                fenced(C, Evidence::DataLost, None),
            ];
            fence_status(&ctrl, &Records { ctrl: Some(ctrl.clone()), seats, ..Records::default() })
        };
        let removed = LogSummary { config_indexes: vec![9, 1], ..log(&[new, old]) };
        assert!(!with(removed).recoverable, "A takes no message from B, and C is gone");
        let unknown = LogSummary { commit: 8, config_indexes: vec![1, 9], ..log(&[old, new]) };
        assert!(with(unknown).recoverable, "A and B are two of three");
    }

    #[test]
    fn a_misread_log_is_no_fence() {
        let ctrl = ClusterRecord { members: vec![A, B, C], intent: None, op: None, ..promoting() };
        let (nobody, three): (&[Member], &[Member]) = (&[], &[A, B, C]);
        let seen = |log: LogSummary| {
            let seats =
                vec![fenced(A, Evidence::Consent, Some(log)), fenced(B, Evidence::DataLost, None)];
            fence_status(&ctrl, &Records { ctrl: Some(ctrl.clone()), seats, ..Records::default() })
        };
        assert!(seen(log(&[three])).blocks);
        let misread =
            LogSummary { configs: Vec::new(), config_indexes: Vec::new(), ..log(&[nobody]) };
        for misread in [misread.clone(), LogSummary { configs: vec![ids_of(three)], ..misread }] {
            let status = seen(misread);
            assert!(!status.blocks && status.survivors.is_empty(), "{status:?}");
            assert_eq!(status.missing, [A.seat_id, C.seat_id]);
        }
    }

    #[test]
    fn a_voter_without_an_agent_counts_but_no_attempt_waits_for_it() {
        // etcd's voters are A, B, C and two without an agent: three of five are a quorum
        let (one, two) = (
            Member { seat_id: SeatId(8), id: MemberId(8) },
            Member { seat_id: SeatId(7), id: MemberId(7) },
        );
        let voters: &[Member] = &[A, B, C, one, two];
        let status_with = |fenced: Vec<(SeatId, SeatRecord)>| {
            let ctrl =
                ClusterRecord { members: voters.to_vec(), intent: None, op: None, ..promoting() };
            fence_status(
                &ctrl,
                &Records { ctrl: Some(ctrl.clone()), seats: fenced, ..Records::default() },
            )
        };
        let intact = |member| fenced(member, Evidence::Consent, Some(log(&[voters])));
        let lost = |member| fenced(member, Evidence::DataLost, None);
        let status = status_with(vec![lost(A), lost(B)]);
        assert!(!status.blocks, "C and the two others may be a quorum: {status:?}");
        assert_eq!((status.missing, status.awaited), (vec![C.seat_id], vec![C.seat_id]));
        let status = status_with(vec![lost(A), intact(B), intact(C)]);
        assert!(status.blocks && !status.recoverable && !status.may_recover, "{status:?}");
        assert!(status.missing.is_empty() && status.awaited.is_empty(), "{status:?}");
        assert!(status_with(vec![intact(A), intact(B), intact(C)]).recoverable);
    }

    #[test]
    fn the_log_that_raft_would_elect_is_salvaged() {
        let (old, new): (&[Member], &[Member]) = (&[A, B, C], &[B, C]);
        let best = |a: &LogSummary, b: &LogSummary| {
            let a = fenced(A, Evidence::Consent, Some(a.clone()));
            let b = fenced(B, Evidence::Consent, Some(b.clone()));
            let ctrl =
                ClusterRecord { members: vec![A, B, C], intent: None, op: None, ..promoting() };
            let records =
                Records { ctrl: Some(ctrl.clone()), seats: vec![a, b], ..Records::default() };
            best_log(&ctrl, &records, &[A.seat_id, B.seat_id]).map(|(seat_id, _)| seat_id)
        };
        let known = |commit, last_index| LogSummary { last_index, commit, ..log(&[old]) };
        assert_eq!(
            best(&known(9, 12), &known(9, 12)),
            Some(A.seat_id),
            "equal logs: the lower seat"
        );
        assert_eq!(best(&known(9, 14), &known(10, 12)), Some(A.seat_id), "it ends later");
        let terms = LogTerms(vec![(1, 2), (11, 3)]);
        let later = LogSummary { last_term: 3, terms, ..known(9, 11) };
        assert_eq!(best(&known(10, 14), &later), Some(B.seat_id), "the later term goes first");
        assert_eq!(
            best(&known(12, 14), &later),
            Some(A.seat_id),
            "B lacks entry 12, which is committed"
        );
        let removed =
            |commit, last_index| LogSummary { in_force: ids_of(new), ..known(commit, last_index) };
        assert_eq!(
            best(&removed(10, 14), &known(9, 12)),
            Some(B.seat_id),
            "A is not a voter any more"
        );
        assert_eq!(
            best(&removed(14, 14), &known(9, 12)),
            Some(A.seat_id),
            "only A knows that entry 14 is committed"
        );
        let earlier = LogSummary { terms: LogTerms::default(), ..known(9, 14) };
        assert_eq!(
            best(&earlier, &known(9, 12)),
            Some(B.seat_id),
            "A's agent is an earlier version and saves only nine entries"
        );
    }

    #[test]
    fn an_attempt_waits_for_a_promoted_member_until_it_is_attested() {
        let new: &[Member] = &[B, C, L];
        let (seat_id, record) = fenced(L, Evidence::Consent, None);
        let silent = SeatRecord { fence: None, ..record };
        let seen = |silent: SeatRecord| {
            of(vec![
                fenced(B, Evidence::Consent, Some(log(&[new]))),
                fenced(C, Evidence::DataLost, None),
                (seat_id, silent),
            ])
        };
        let status = seen(silent.clone());
        assert_eq!(
            (status.missing.as_slice(), status.awaited.as_slice()),
            (&[seat_id][..], &[seat_id][..])
        );
        assert!(status.may_recover && !status.recoverable, "{status:?}");
        let by = |text: &str| text.into();
        let attest =
            Attestation { inc: 1, instance: Instance("i".into()), by: by("op"), because: by("") };
        let fence = Fence {
            inc: 1,
            attempt: 1,
            kind: Evidence::Attested,
            instance: Instance("i".into()),
            log: None,
            earlier_log: None,
            database: None,
        };
        let status = seen(SeatRecord { attest: Some(attest), fence: Some(fence), ..silent });
        assert!(status.blocks && !status.may_recover, "{status:?}");
    }

    #[test]
    fn a_survivor_that_was_left_out_supplies_data_until_the_restore_opens() {
        let ended = Predecessor {
            of: 2,
            inc: 1,
            cluster_id: ClusterId(1),
            survivors: vec![Survivor {
                seat_id: A.seat_id,
                last: EntryId::default(),
                has_log: true,
            }],
            unsaved: Vec::new(),
            was_intact: false,
            loss: 0,
            is_named: false,
        };
        let predecessor = Some(ended.into());
        let mut ctrl = ClusterRecord { inc: 2, intent: None, op: None, predecessor, ..promoting() };
        for (opened, inc, is_used) in [(false, 1, true), (false, 0, false), (true, 1, false)] {
            ctrl.opened = opened;
            let mut manifest = crate::example::manifest(7);
            manifest.data = alloc::format!("inc/{inc}/data/7.db");
            ctrl.source = Some(source::from_manifest(&manifest, 7));
            assert_eq!(may_supply_data(&ctrl, &Records::default(), A.seat_id), is_used);
        }
    }
}
