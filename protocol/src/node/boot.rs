//! Judges whether this machine's own state lets etcd start (`docs/protocol/starting-etcd.md#boot-rule`).
//!
//! These are the parts of `start::decide`, which adds the rules about other machines. They take the machine's local
//! state and, if the lock table can be read, the cluster record.
//!
//! A machine may start etcd without coordination if its own record of the last start covers that data and no fence
//! marker forbids it. Then no restore counted on this machine being stopped. When in doubt, the answer is `Pending`.

pub mod empty_member;

use crate::{
    change,
    cluster::{Instance, Seat, SeatId},
    member_data::{DataCondition, ExpectedData, examine},
    mutant::{self, Mutant},
    observation::{LogState, MemberData, MemberHost, MemberProgress, PersistentState},
    registry::{Change, ClusterRecord, Phase, Records, SeatRecord, Stage},
    turn::StartEtcd,
};
use alloc::{format, string::String};

/// The answer of the gate. Each text gives the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartDecision {
    /// etcd may start.
    Start(String),
    /// etcd may not start yet: the agent has to do something first.
    Pending(String),
    /// A fence marker or a retired incarnation forbids it.
    Fenced(String),
    /// Only the lock table can tell, and it could not be read. The gate is asked again later.
    Unknown(String),
}

/// What the lock table says about the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "values are short-lived")]
pub enum StoredCluster {
    /// The lock table could not be read. A member still starts if the machine's record of its last start matches.
    Unread,
    /// There is no cluster under this prefix.
    NotFounded,
    /// The cluster record.
    Read(ClusterRecord),
}

/// How a member may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowedStart {
    /// The incarnation of its data.
    pub inc: u64,
    /// It must start in quarantine, because this machine does not know that the incarnation is open to
    /// clients (boot rule 4).
    pub quarantined: bool,
}

/// The answer for a start that no agent asked for, such as `systemctl start`. It is `Start` only if etcd may
/// serve clients at once and nothing has to be written before.
pub fn gate(
    me: &Instance,
    data: &MemberData,
    state: &PersistentState,
    table: &StoredCluster,
) -> StartDecision {
    let table = unless_older_copy(table, state);
    if let Some(decision) = before_adoption(data, state, table) {
        return decision;
    }
    match may_start(me, data, state, table) {
        Err(StartDecision::Fenced(reason)) if is_lifted_by_the_agent(data, state, table) => StartDecision::Pending(format!(
            "{reason}; the agent starts etcd again once the restore is finished or aborted"
        )),
        Err(no) => no,
        Ok(AllowedStart { inc, quarantined: true }) => {
            StartDecision::Pending(format!("incarnation {inc} is not open to clients yet"))
        }
        Ok(_) if matches!(table, StoredCluster::Read(ctrl) if ctrl.request.is_some()) => StartDecision::Pending(
            "a restore was requested: the agents start etcd when it is finished, or after `requorum abort`"
                .into(),
        ),
        Ok(AllowedStart { inc, quarantined: false }) => StartDecision::Start(format!(
            "this machine may run its data of incarnation {inc}"
        )),
    }
}

/// The answer of a static pod's gate while no agent answers it. That gate can't read the lock table.
///
/// A fenced machine that has lost its files looks like one that no agent has run on. `ran_at_setup` tells them apart:
/// the state directory was created while etcd ran here, so it would hold the marker of any later fence.
pub(crate) fn gate_in_pod(
    me: &Instance,
    data: &MemberData,
    state: &PersistentState,
    ran_at_setup: bool,
) -> StartDecision {
    if ran_at_setup {
        return gate_alone(me, data, state);
    }
    match gate(me, data, state, &StoredCluster::Unread) {
        StartDecision::Unknown(_) => StartDecision::Unknown(
            "only the lock table can tell whether this member is fenced: start the agent, which reads it".into(),
        ),
        decision @ (StartDecision::Start(_) | StartDecision::Pending(_) | StartDecision::Fenced(_)) => decision,
    }
}

/// The answer without the lock table on a machine that is known to have lost no files ([`gate_in_pod`]).
///
/// If no local record ties the data to a cluster, etcd starts as it did before the gate was installed.
pub fn gate_alone(me: &Instance, data: &MemberData, state: &PersistentState) -> StartDecision {
    match gate(me, data, state, &StoredCluster::Unread) {
        StartDecision::Unknown(_) => {
            StartDecision::Start("no agent has adopted this etcd yet".into())
        }
        decision @ (StartDecision::Start(_)
        | StartDecision::Pending(_)
        | StartDecision::Fenced(_)) => decision,
    }
}

/// Answers `Pending` if etcd would found a cluster, as kubeadm's flags do on an empty data dir. `joins`: the flags say
/// `initial-cluster-state=existing`.
pub(crate) fn unless_founding(
    decision: StartDecision,
    joins: bool,
    data: &MemberData,
) -> StartDecision {
    match (&decision, &data.log) {
        (StartDecision::Start(_) | StartDecision::Unknown(_), LogState::Missing)
            if !joins || data.occupied =>
        {
            StartDecision::Pending(
                "the data dir holds no member, and etcd would found an empty cluster".into(),
            )
        }
        (StartDecision::Start(_), LogState::Unreadable(why)) => {
            StartDecision::Pending(format!("the member's log can't be read: {why}"))
        }
        _ => decision,
    }
}

/// Whether the agent lifts the fence by itself: when the fence's attempt ends, or because another incarnation was
/// committed. The fence stays if an operator attested that this machine is gone.
fn is_lifted_by_the_agent(
    data: &MemberData,
    state: &PersistentState,
    table: &StoredCluster,
) -> bool {
    let (StoredCluster::Read(ctrl), Some(inc)) = (table, incarnation(data, state)) else {
        return false;
    };
    ctrl.inc > inc || inc > state.retired
}

/// Turns `Start` into `Pending` if the data is an older copy, without entries that this member had
/// acknowledged.
pub fn unless_outdated(
    decision: StartDecision,
    data: &MemberData,
    state: &PersistentState,
    records: &Records,
) -> StartDecision {
    let reached = state.seat_id.and_then(|seat_id| records.seat(seat_id).reached);
    let of = ExpectedData { ran: state.ran.as_ref(), reached, ..ExpectedData::default() };
    if !matches!(decision, StartDecision::Start(_))
        || examine(data, &of) != DataCondition::OlderCopy
    {
        return decision;
    }
    StartDecision::Pending(format!(
        "the data dir is an older copy: its log ends at index {}, but this member had reached index {} before",
        data.last_index.unwrap_or(0),
        reached.map_or(0, |reached| reached.index)
    ))
}

/// Turns `Pending` into `Start` for a member that an operator added with `etcdctl`, while its node has no seat.
///
/// No fence covers such a member, and the quorum may depend on it. `joins`: etcd's settings say
/// `initial-cluster-state=existing`, so an empty data dir founds no cluster. Such a start must also pass
/// [`empty_member`].
pub(crate) fn unless_added_by_hand(
    decision: StartDecision,
    (node, joins): (&Seat, bool),
    data: &MemberData,
    state: &PersistentState,
    table: &StoredCluster,
) -> StartDecision {
    let (StartDecision::Pending(_), StoredCluster::Read(ctrl)) =
        (&decision, unless_older_copy(table, state))
    else {
        return decision;
    };
    let has_seat = ctrl.seats.iter().any(|it| it.name == node.name || it.peer_url == node.peer_url);
    let is_at_rest = matches!(ctrl.phase, Phase::Idle | Phase::Healing) && ctrl.request.is_none();
    let is_added = match data.log {
        LogState::Present { cluster_id, member_id } => {
            let seated = ctrl.voters_with_agents().map(|member| member.id);
            let recorded = state.ran.as_ref().map(|ran| ran.member_id);
            let mut known = seated.chain(recorded).chain(ctrl.op.as_ref().and_then(|op| op.added));
            Some(cluster_id) == ctrl.cluster_id && known.all(|id| id != member_id)
        }
        LogState::Missing => {
            // a member that has run must not start empty under its old id: it would forget what it acknowledged
            let has_run =
                ctrl.unattended.iter().any(|it| it.started && it.peer_url == node.peer_url);
            joins && !data.occupied && !has_run
        }
        LogState::Unreadable(_) => false,
    };
    let is_free = fenced_by(ctrl.inc, state).is_none() && data.swap.is_none();
    if is_added && !has_seat && is_at_rest && is_free {
        return StartDecision::Start("this node has no seat, so etcd's member list decides".into());
    }
    decision
}

/// Resets the recorded progress before the first start of a member that was restored by hand with its old ids. Its log
/// starts over, and would otherwise count as an older copy after the next stop.
pub(crate) fn forget_progress(
    seat_id: SeatId,
    before: &SeatRecord,
    data: &MemberData,
) -> Option<Change> {
    let ran = before.ran.as_ref()?;
    let holds_it = data.log.owner().is_some_and(|(_, member_id)| member_id == ran.member_id);
    let reached = before.reached.filter(|reached| reached.member_id == ran.member_id)?;
    let begins = data.last_index.is_none() && holds_it && reached.index > 0;
    let anew = MemberProgress { index: 0, ..reached };
    begins.then(|| change::record_progress(seat_id, before, ran, anew))
}

/// The answer for a start that this machine's agent asked for. The coordinator has decided already, so this
/// checks only what may have changed since: a new fence marker, another volume, an unfinished restore, or a
/// permit that is older than its agent.
pub fn permitted(
    me: &Instance,
    data: &MemberData,
    state: &PersistentState,
    start: &StartEtcd,
) -> StartDecision {
    let member_id = start.member.member_id;
    let mine = state.ran.as_ref().filter(|ran| &ran.instance == me && ran.member_id == member_id);
    let Some(ran) = mine else {
        let text = format!("this machine has no record that it runs member {member_id}");
        return StartDecision::Pending(text);
    };
    if let Some(reason) = fenced_by(ran.inc, state) {
        return StartDecision::Fenced(reason);
    }
    if let Some(plan) = &data.swap {
        return StartDecision::Pending(format!(
            "the member that was restored by plan {plan} is not completely in place yet"
        ));
    }
    match &data.log {
        LogState::Present { cluster_id, member_id } if start.member.is(*cluster_id, *member_id) => {
            StartDecision::Start(format!("the agent starts its member of incarnation {}", ran.inc))
        }
        LogState::Missing if start.join.is_some() && holds_leftovers(data) => {
            StartDecision::Pending(
                "the data dir holds files of an earlier member, which a new one would open".into(),
            )
        }
        // the volume that is mounted now may be another one than the recorded one
        LogState::Missing if start.join.is_some() && (data.mounted || data.is_on(&ran.fs)) => {
            StartDecision::Start(format!(
                "the agent starts a new member of incarnation {}",
                ran.inc
            ))
        }
        LogState::Present { member_id, .. } => StartDecision::Pending(format!(
            "the data dir holds member {member_id}, which is not the one to start"
        )),
        LogState::Missing if start.join.is_some() => StartDecision::Pending(format!(
            "the new member belongs on file system {}, which is not mounted",
            ran.fs
        )),
        LogState::Missing => StartDecision::Pending("the data dir is empty".into()),
        LogState::Unreadable(why) => {
            StartDecision::Pending(format!("the member's log can't be read: {why}"))
        }
    }
}

/// Why the data dir must not be recorded as that of `ran`. Its volume may have been mounted after the agent found it
/// empty, and the old member would then count as data that an operator has put there.
pub fn why_not_recorded(data: &MemberData, ran: &MemberHost) -> Option<&'static str> {
    let ((_, member_id), noted) = data.log.owner().zip(data.incarnation.as_ref())?;
    (member_id != ran.member_id && noted.inc != ran.inc)
        .then_some("the data dir now holds a member of another incarnation; no action required")
}

/// Whether a data dir without a log has other files of a member. A new member would open that database.
pub(crate) fn holds_leftovers(data: &MemberData) -> bool {
    data.occupied && !mutant::is(Mutant::LeftDatabaseStays)
}

/// Applies boot rules 1, 2 and 4, and what the cluster record says.
///
/// # Errors
/// Why etcd may not start, or not yet.
pub fn may_start(
    me: &Instance,
    data: &MemberData,
    state: &PersistentState,
    table: &StoredCluster,
) -> Result<AllowedStart, StartDecision> {
    let inc = startable_incarnation(me, data, state)?;
    let against = match unless_older_copy(table, state) {
        StoredCluster::Read(ctrl) => forbidden_by_record(inc, data, state, ctrl),
        StoredCluster::Unread | StoredCluster::NotFounded => None,
    };
    match against {
        Some(decision) => Err(StartDecision::Pending(decision)),
        None => Ok(AllowedStart { inc, quarantined: state.opened < inc }),
    }
}

/// Ignores a lock table that was restored from an older copy. The machine's own record decides then.
fn unless_older_copy<'a>(table: &'a StoredCluster, state: &PersistentState) -> &'a StoredCluster {
    match table {
        StoredCluster::Read(ctrl) if ctrl.reached().is_behind(state.reached()) => {
            &StoredCluster::Unread
        }
        StoredCluster::Read(_) | StoredCluster::Unread | StoredCluster::NotFounded => table,
    }
}

/// The incarnation whose member this machine may start by its own record alone.
fn startable_incarnation(
    me: &Instance,
    data: &MemberData,
    state: &PersistentState,
) -> Result<u64, StartDecision> {
    let inc = incarnation(data, state).ok_or_else(|| {
        StartDecision::Pending(
            "there is no record that this machine ever ran a member: its agent starts etcd as soon as that is \
             allowed"
                .into(),
        )
    })?;
    if let Some(reason) = fenced_by(inc, state) {
        return Err(StartDecision::Fenced(reason));
    }
    if let Some(plan) = &data.swap {
        return Err(StartDecision::Pending(format!(
            "the member that was restored by plan {plan} is not completely in place yet"
        )));
    }
    match &data.log {
        LogState::Present { .. } => {}
        LogState::Missing => {
            let text = "this machine ran a member, but its data dir is empty";
            return Err(StartDecision::Pending(text.into()));
        }
        LogState::Unreadable(why) => {
            return Err(StartDecision::Pending(format!("the member's log can't be read: {why}")));
        }
    }
    match &state.ran {
        Some(ran) if covers(ran, me, inc, data) => Ok(inc),
        Some(_) | None => Err(StartDecision::Pending(format!(
            "this machine has no record that it ran this data of incarnation {inc}"
        ))),
    }
}

/// The incarnation of the data in place. If etcd runs on a deleted directory, it is that of the last start.
fn incarnation(data: &MemberData, state: &PersistentState) -> Option<u64> {
    let recorded = data.incarnation.as_ref().map(|belongs| belongs.inc);
    recorded.or_else(|| state.ran.as_ref().map(|ran| ran.inc))
}

/// The answer for an etcd that ran before Requorum was installed and was not adopted yet. If agents are
/// installed node by node, this state may last for days, and no agent starts etcd meanwhile.
///
/// After the adoption an old copy of such data looks the same. So the lock table must confirm that no adoption has
/// happened. If the table can't be read, the local state must show a seat in a cluster without incarnations.
fn before_adoption(
    data: &MemberData,
    state: &PersistentState,
    table: &StoredCluster,
) -> Option<StartDecision> {
    let PersistentState {
        uid: _,
        seat_id: _,
        fence_marker: marker,
        retired,
        opened,
        ran,
        acted_on: _,
    } = state;
    let bound = marker.is_some() || (*retired, *opened) != (0, 0) || ran.is_some();
    if bound || data.incarnation.is_some() || data.swap.is_some() {
        return None;
    }
    // without a log, etcd would start as a new member with a known id
    let has_log = data.log.owner().is_some();
    let unadopted = match table {
        StoredCluster::NotFounded => *state == PersistentState::default(),
        StoredCluster::Read(ctrl) => ctrl.phase == Phase::Genesis && has_log,
        StoredCluster::Unread if state.seat_id.is_none() => {
            let text = "no agent has run on this machine yet, and the lock table, which could tell whether its etcd \
                        belongs to a cluster, can't be read";
            return Some(StartDecision::Unknown(text.into()));
        }
        StoredCluster::Unread => state.reached().inc == 0 && has_log,
    };
    unadopted.then(|| StartDecision::Start("Requorum has not adopted this etcd yet".into()))
}

/// Boot rule 1: why this machine may not start the incarnation, if so.
fn fenced_by(inc: u64, state: &PersistentState) -> Option<String> {
    if mutant::is(Mutant::BootIgnoresMarker) {
        return None;
    }
    if inc <= state.retired {
        return Some(format!(
            "incarnation {} and older ones can never start here again: a newer one replaced them, or an \
             operator attested that this machine is gone",
            state.retired
        ));
    }
    let marker = state.fence_marker.filter(|marker| inc <= marker.inc)?;
    Some(format!(
        "this machine is fenced for attempt {} and must not start incarnation {inc}",
        marker.attempt
    ))
}

/// Why the cluster record forbids a start with data of `inc`, if it does.
fn forbidden_by_record(
    inc: u64,
    data: &MemberData,
    state: &PersistentState,
    ctrl: &ClusterRecord,
) -> Option<String> {
    if ctrl.inc > inc {
        return Some(format!(
            "the cluster was restored as incarnation {}; this data is of incarnation {inc}",
            ctrl.inc
        ));
    }
    if ctrl.phase == Phase::Fencing {
        return Some(format!(
            "attempt {} to restore the cluster is fencing incarnation {inc}",
            ctrl.attempt
        ));
    }
    let held = data.log.owner().map(|(_, member_id)| member_id);
    // Before it is removed the member may still be needed for a quorum.
    let refilled = ctrl.op.as_ref().is_some_and(|op| {
        let is_removed = !matches!(op.stage, Stage::Intent | Stage::Leaving);
        is_removed && Some(op.seat_id) == state.seat_id && op.added != held
    });
    if refilled {
        return Some("its seat is getting a new member".into());
    }
    let removed = held.filter(|id| ctrl.inc == inc && ctrl.has_removed(*id))?;
    Some(format!("member {removed} was removed from the cluster"))
}

/// Boot rule 2: whether the root disk's record of the last start names this machine and this data.
fn covers(ran: &MemberHost, me: &Instance, inc: u64, data: &MemberData) -> bool {
    let plan = data.incarnation.as_ref().and_then(|belongs| belongs.plan.as_deref());
    let same_member =
        matches!(data.log, LogState::Present { member_id, .. } if member_id == ran.member_id);
    &ran.instance == me && ran.inc == inc && ran.plan == plan.unwrap_or_default() && same_member
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{ClusterId, Member, MemberId, SeatId},
        observation::{AttemptId, DataIncarnation, TableState},
        registry::{Operation, RestoreRequest, UnattendedMember},
        turn::{ExpectedMember, Join},
    };
    use alloc::vec::Vec;

    fn me() -> Instance {
        Instance("i-1".into())
    }

    fn sound() -> (MemberData, PersistentState) {
        let data = MemberData {
            log: LogState::Present { cluster_id: ClusterId(1), member_id: MemberId(2) },
            occupied: true,
            incarnation: Some(DataIncarnation { inc: 3, plan: Some("abc".into()) }),
            ..MemberData::empty(Some("fs".into()))
        };
        let ran = MemberHost {
            inc: 3,
            instance: me(),
            member_id: MemberId(2),
            plan: "abc".into(),
            fs: "fs".into(),
        };
        let state =
            PersistentState { ran: Some(ran), opened: 3, retired: 2, ..PersistentState::default() };
        (data, state)
    }

    fn idle(inc: u64, phase: Phase) -> StoredCluster {
        let seated = ClusterRecord::new("uid".into(), Vec::new());
        StoredCluster::Read(ClusterRecord {
            inc,
            phase,
            attempt: 9,
            members: [Member { seat_id: SeatId(0), id: MemberId(2) }].into(),
            opened: phase != Phase::Restoring,
            ..seated
        })
    }

    #[test]
    fn a_member_added_by_hand_starts_empty_only_once_and_only_to_join() {
        let (name, peer_url) = ("d".into(), "http://d:2380".into());
        let node = Seat { id: SeatId(3), name, peer_url, client_url: String::new() };
        for (joins, started, phase, starts) in [
            (true, false, Phase::Idle, true),
            (false, false, Phase::Idle, false),
            (true, true, Phase::Idle, false),
            (true, false, Phase::Fencing, false),
        ] {
            let StoredCluster::Read(ctrl) = idle(3, phase) else { panic!("a record") };
            let peer_url = node.peer_url.clone();
            let listed = UnattendedMember { id: MemberId(4), peer_url, learner: false, started };
            let table = StoredCluster::Read(ClusterRecord { unattended: [listed].into(), ..ctrl });
            let (data, state) = (MemberData::empty(None), PersistentState::default());
            let decision = gate(&me(), &data, &state, &table);
            let decision = unless_added_by_hand(decision, (&node, joins), &data, &state, &table);
            assert_eq!(matches!(decision, StartDecision::Start(_)), starts, "{decision:?}");
        }
    }

    #[test]
    fn an_intact_member_starts_with_and_without_the_lock_table() {
        let (data, state) = sound();
        for table in [StoredCluster::Unread, StoredCluster::NotFounded, idle(3, Phase::Idle)] {
            let gate = gate(&me(), &data, &state, &table);
            assert!(matches!(gate, StartDecision::Start(_)), "{gate:?}");
        }
    }

    #[test]
    fn a_fence_marker_forbids_the_start() {
        let (data, state) = sound();
        let marked = PersistentState {
            fence_marker: Some(AttemptId { inc: 3, attempt: 9 }),
            ..state.clone()
        };
        let older = PersistentState {
            fence_marker: Some(AttemptId { inc: 2, attempt: 9 }),
            ..state.clone()
        };
        let retired = PersistentState { retired: 3, ..state };
        assert!(matches!(
            gate(&me(), &data, &marked, &StoredCluster::Unread),
            StartDecision::Fenced(_)
        ));
        assert!(matches!(
            gate(&me(), &data, &retired, &StoredCluster::Unread),
            StartDecision::Fenced(_)
        ));
        for (state, table) in
            [(&marked, idle(3, Phase::Fencing)), (&retired, idle(4, Phase::Restoring))]
        {
            let gate = gate(&me(), &data, state, &table);
            assert!(
                matches!(gate, StartDecision::Pending(_)),
                "its agent lifts the fence: {gate:?}"
            );
        }
        let attested = gate(&me(), &data, &retired, &idle(3, Phase::Idle));
        assert!(matches!(attested, StartDecision::Fenced(_)), "{attested:?}");
        assert!(
            matches!(gate(&me(), &data, &older, &StoredCluster::Unread), StartDecision::Start(_)),
            "a marker of an older incarnation does not forbid it"
        );
    }

    #[test]
    fn a_gate_without_an_agent_starts_only_a_member_that_it_may_run() {
        let starts = |data: &MemberData, state: &PersistentState, joins| {
            let decision = unless_founding(gate_alone(&me(), data, state), joins, data);
            matches!(decision, StartDecision::Start(_))
        };
        let ((data, state), new) = (sound(), PersistentState::default());
        let unadopted = MemberData { incarnation: None, ..data.clone() };
        let empty = MemberData { log: LogState::Missing, occupied: false, ..unadopted.clone() };
        let leftovers = MemberData { occupied: true, ..empty.clone() };
        let unreadable =
            MemberData { log: LogState::Unreadable("torn".into()), ..unadopted.clone() };
        assert!(starts(&data, &state, false) && starts(&unadopted, &new, false));
        assert!(starts(&empty, &new, true), "a learner that kubeadm has just added");
        assert!(!starts(&empty, &new, false), "it would found a cluster");
        assert!(!starts(&empty, &state, true), "it has run, and would forget its votes");
        assert!(!starts(&leftovers, &new, true) && !starts(&unreadable, &new, true));
        assert!(!starts(&data, &new, true), "another machine's data");
        assert!(!starts(&data, &PersistentState { retired: 3, ..state }, true));
    }

    #[test]
    fn in_every_doubt_the_start_is_pending() {
        let (data, state) = sound();
        let other = LogState::Present { cluster_id: ClusterId(1), member_id: MemberId(9) };
        let unread = |data: MemberData| (data, state.clone(), StoredCluster::Unread);
        let seated = PersistentState { seat_id: Some(SeatId(1)), ..state.clone() };
        let replaced = |stage, added| {
            let StoredCluster::Read(ctrl) = idle(3, Phase::Idle) else {
                unreachable!("it was read")
            };
            let op = Operation {
                seat_id: SeatId(1),
                removed: None,
                added,
                stage,
                on_other_volume: false,
                because: String::new(),
            };
            StoredCluster::Read(ClusterRecord { op: Some(op), ..ctrl })
        };
        let refilling = |added| replaced(Stage::Added, added);
        let needed = gate(&me(), &data, &seated, &replaced(Stage::Intent, None));
        assert!(matches!(needed, StartDecision::Start(_)), "it is not removed yet: {needed:?}");
        let StoredCluster::Read(ctrl) = idle(3, Phase::Idle) else { unreachable!("it was read") };
        let request = RestoreRequest {
            rollback: true,
            source: None,
            scope: Vec::new(),
            by: "a".into(),
            because: "a drill".into(),
            attempt: None,
        };
        let asked = StoredCluster::Read(ClusterRecord { request: Some(request), ..ctrl });
        let learner = gate(&me(), &data, &seated, &refilling(Some(MemberId(2))));
        assert!(matches!(learner, StartDecision::Start(_)), "it is the new member: {learner:?}");
        let doubts = [
            unread(MemberData { log: LogState::Missing, ..data.clone() }),
            unread(MemberData { log: LogState::Unreadable("cut".into()), ..data.clone() }),
            unread(MemberData { log: other, ..data.clone() }),
            unread(MemberData { swap: Some("abc".into()), ..data.clone() }),
            unread(MemberData {
                incarnation: Some(DataIncarnation { inc: 4, plan: None }),
                ..data.clone()
            }),
            unread(MemberData {
                incarnation: Some(DataIncarnation { inc: 3, plan: None }),
                ..data.clone()
            }),
            (data.clone(), PersistentState { ran: None, ..state.clone() }, StoredCluster::Unread),
            (data.clone(), PersistentState { opened: 2, ..state.clone() }, StoredCluster::Unread),
            (data.clone(), state.clone(), idle(4, Phase::Restoring)),
            (data.clone(), state.clone(), idle(3, Phase::Fencing)),
            (data.clone(), seated.clone(), refilling(Some(MemberId(9)))),
            (data, state.clone(), asked),
        ];
        for (data, state, table) in doubts {
            let gate = gate(&me(), &data, &state, &table);
            assert!(matches!(gate, StartDecision::Pending(_)), "{gate:?} for {data:?} {state:?}");
        }
        let (data, state) = sound();
        let clone = gate(&Instance("i-2".into()), &data, &state, &StoredCluster::Unread);
        assert!(matches!(clone, StartDecision::Pending(_)), "a copied disk is another machine");
    }

    /// Agents are installed node by node. Until the last one is, no agent starts etcd, so its unit must.
    #[test]
    fn an_etcd_starts_until_it_is_adopted() {
        let (data, _) = sound();
        let data = MemberData { incarnation: None, ..data };
        let (uid, seat_id) = (Some("uid".into()), Some(SeatId(1)));
        let seated = PersistentState { uid, seat_id, ..PersistentState::default() };
        let answer =
            |state: &PersistentState, table: &StoredCluster| gate(&me(), &data, state, table);
        for state in [&PersistentState::default(), &seated] {
            let decision = answer(state, &idle(0, Phase::Genesis));
            assert!(matches!(decision, StartDecision::Start(_)), "{decision:?}");
            let decision = answer(state, &idle(1, Phase::Idle));
            assert!(
                matches!(decision, StartDecision::Pending(_)),
                "it may be an old copy: {decision:?}"
            );
        }
        // no agent would start it later, so the gate is asked again
        let unread = answer(&PersistentState::default(), &StoredCluster::Unread);
        assert!(matches!(unread, StartDecision::Unknown(_)), "it may be an old copy: {unread:?}");
        let unread = answer(&seated, &StoredCluster::Unread);
        assert!(matches!(unread, StartDecision::Start(_)), "its agent knows: {unread:?}");
        let empty = gate(&me(), &MemberData::empty(None), &seated, &idle(0, Phase::Genesis));
        assert!(
            matches!(empty, StartDecision::Pending(_)),
            "its volume may not be mounted: {empty:?}"
        );
        let bound =
            PersistentState { fence_marker: Some(AttemptId { inc: 1, attempt: 1 }), ..seated };
        let decision = answer(&bound, &idle(0, Phase::Genesis));
        assert!(!matches!(decision, StartDecision::Start(_)), "{decision:?}");
    }

    #[test]
    fn an_older_copy_of_the_lock_table_is_ignored() {
        let (data, state) = sound();
        let acted_on = Some(TableState { attempt: 10, ..TableState::default() });
        let later = PersistentState { acted_on, ..state.clone() };
        let older = [(&state, idle(2, Phase::Fencing)), (&later, idle(3, Phase::Fencing))];
        for (state, table) in older {
            let gate = gate(&me(), &data, state, &table);
            assert!(matches!(gate, StartDecision::Start(_)), "{gate:?}");
        }
        let marked =
            PersistentState { fence_marker: Some(AttemptId { inc: 3, attempt: 10 }), ..later };
        let gate = gate(&me(), &data, &marked, &idle(3, Phase::Idle));
        assert!(
            matches!(gate, StartDecision::Fenced(_)),
            "the fence marker still counts: {gate:?}"
        );
    }

    #[test]
    fn a_permit_starts_only_the_member_that_the_agent_meant() {
        let (data, state) = sound();
        let member = ExpectedMember { member_id: MemberId(2), cluster_id: Some(ClusterId(1)) };
        let with_data = StartEtcd { quarantined: true, member, join: None };
        let join =
            Join { initial_cluster: "a=http://a:1".into(), token: "t".into(), existing: false };
        let empty = StartEtcd { join: Some(join), ..with_data.clone() };
        let unopened = PersistentState { opened: 2, ..state.clone() };
        let missing = MemberData { log: LogState::Missing, occupied: false, ..data.clone() };
        let other = LogState::Present { cluster_id: ClusterId(1), member_id: MemberId(9) };
        let answer = |data: &MemberData, state: &PersistentState, start: &StartEtcd| {
            permitted(&me(), data, state, start)
        };
        for (data, state, start) in [
            (&data, &state, &with_data),
            (&data, &unopened, &with_data),
            (&missing, &state, &empty),
        ] {
            assert!(
                matches!(answer(data, state, start), StartDecision::Start(_)),
                "{data:?} {start:?}"
            );
        }
        let beneath = MemberData { fs: Some("the root disk's".into()), ..missing.clone() };
        let refused = [
            (beneath, state.clone(), empty.clone()),
            (MemberData { occupied: true, ..missing.clone() }, state.clone(), empty.clone()),
            (missing, state.clone(), with_data.clone()),
            (MemberData { log: other, ..data.clone() }, state.clone(), with_data.clone()),
            (
                MemberData { swap: Some("abc".into()), ..data.clone() },
                state.clone(),
                with_data.clone(),
            ),
            (
                MemberData { log: LogState::Unreadable("cut".into()), ..data.clone() },
                state.clone(),
                empty,
            ),
            (data.clone(), PersistentState { ran: None, ..state.clone() }, with_data.clone()),
        ];
        for (data, state, start) in refused {
            assert!(
                matches!(answer(&data, &state, &start), StartDecision::Pending(_)),
                "{data:?} {start:?}"
            );
        }
        let marked = PersistentState {
            fence_marker: Some(AttemptId { inc: 3, attempt: 9 }),
            ..state.clone()
        };
        for state in [marked, PersistentState { retired: 3, ..state.clone() }] {
            assert!(
                matches!(answer(&data, &state, &with_data), StartDecision::Fenced(_)),
                "{state:?}"
            );
        }
        let clone = permitted(&Instance("i-2".into()), &data, &state, &with_data);
        assert!(matches!(clone, StartDecision::Pending(_)), "a copied disk is another machine");
    }

    #[test]
    fn an_earlier_etcd_starts_only_if_there_is_no_cluster_on_record() {
        let (data, _) = sound();
        let data = MemberData { incarnation: None, ..data };
        let at = |table| gate(&me(), &data, &PersistentState::default(), &table);
        assert!(matches!(at(StoredCluster::NotFounded), StartDecision::Start(_)));
        assert!(matches!(at(StoredCluster::Unread), StartDecision::Unknown(_)));
        let new = MemberData::empty(None);
        let first = gate(&me(), &new, &PersistentState::default(), &StoredCluster::Unread);
        assert!(matches!(first, StartDecision::Unknown(_)), "no agent starts it later: {first:?}");
        assert!(matches!(at(idle(1, Phase::Idle)), StartDecision::Pending(_)));
    }
}
