//! Decides what `systemctl start` means after an operator stopped etcd on every node. By the setting
//! `restartMeans` it either resumes with the data or restores the newest snapshot.
//!
//! The gate of etcd's unit calls this module. The result is an operator's request for a restore, or the reason why etcd
//! resumes.
//!
//! A restore replaces data that may be intact. So it needs a record for every node that an operator stopped its etcd
//! and that the machine has not rebooted since. These records are written only where the setting is `restore`. When in
//! doubt, etcd resumes.

use crate::{
    boot::{StartDecision, StoredCluster, gate},
    change,
    cluster::SeatId,
    observation::{Identity, MemberData, OperatorStop, PersistentState},
    registry::{Change, ClusterRecord, Phase, Records, RestoreRequest},
};
use alloc::{format, string::String, vec::Vec};

/// The setting `restartMeans`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RestartMeans {
    /// etcd resumes with its data.
    Resume,
    /// The first node that is started requests a restore of all.
    Restore,
}

impl RestartMeans {
    /// What an operator's start does, in a clause.
    pub const fn rule(self) -> &'static str {
        match self {
            Self::Resume => "`systemctl start` resumes with its data",
            Self::Restore => {
                "once an operator has stopped it on all nodes, `systemctl start` restores the newest snapshot; \
                 before that it resumes with its data"
            }
        }
    }
}

/// The write that records whether an operator stopped this machine's etcd. `None` if the record is right
/// already, or if the member belongs to another agent.
pub fn operator_stop_change(me: &Identity, records: &Records, stands: bool) -> Option<Change> {
    let ctrl = records.ctrl.as_ref()?;
    let seat_id = ctrl.seat_named(&me.name)?.id;
    let record = records.seat(seat_id);
    let ran =
        record.ran.as_ref().filter(|ran| ran.inc == ctrl.inc && ran.instance == me.instance)?;
    let location = record.location_on(&me.instance);
    if location.is_some() && me.location.is_some() && location != me.location.as_ref() {
        return None; // another cluster's etcd on this machine
    }
    let stopped = stands.then(|| OperatorStop { boot_id: me.boot_id.clone() });
    (record.stopped != stopped).then(|| change::record_stop(seat_id, record, ran, stopped))
}

/// What the gate does with an operator's start if `restartMeans` is `restore`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartOutcome {
    /// The gate returns this decision.
    Decided(StartDecision),
    /// The gate first makes this write. Then it reads the records and decides again, whether the write was applied or
    /// not.
    WriteFirst(Change),
}

/// Decides about a start that no agent asked for, if `restartMeans` is `restore`. `answering`: the nodes
/// whose etcd has just given any answer.
pub fn decide_start(
    me: &Identity,
    data: &MemberData,
    memory: &PersistentState,
    records: &Records,
    answering: &[String],
) -> StartOutcome {
    let table = records.ctrl.clone().map_or(StoredCluster::Unread, StoredCluster::Read);
    let older =
        records.ctrl.as_ref().is_some_and(|ctrl| ctrl.reached().is_behind(memory.reached()));
    let request = || match older {
        true => Err("the lock table was restored from an older copy".into()),
        false => request(me, records, answering),
    };
    match gate(&me.instance, data, memory, &table) {
        StartDecision::Start(why) => match request() {
            Ok(change) => StartOutcome::WriteFirst(change),
            Err(reason) => StartOutcome::Decided(StartDecision::Start(resume_text(&why, &reason))),
        },
        no @ (StartDecision::Pending(_) | StartDecision::Fenced(_) | StartDecision::Unknown(_)) => {
            StartOutcome::Decided(no)
        }
    }
}

/// Why etcd may start, and why nothing is restored.
pub fn resume_text(why: &str, reason: &str) -> String {
    format!("{why}; it resumes with its data: {reason}")
}

/// The request for a restore that a start on this node leads to.
///
/// # Errors
/// Why etcd resumes instead, in a clause.
fn request(me: &Identity, records: &Records, answering: &[String]) -> Result<Change, String> {
    let Some(ctrl) = &records.ctrl else {
        return Err("the lock table has no record of the cluster".into());
    };
    if let Some(why) = unfinished(ctrl) {
        return Err(why);
    }
    let stops = stops(ctrl, records)?;
    let mine = ctrl.seat_named(&me.name).map(|seat| seat.id);
    let own = stops.iter().find(|(seat_id, _)| Some(*seat_id) == mine);
    if own.is_none_or(|(_, stopped)| stopped.boot_id != me.boot_id) {
        return Err("this machine has booted since it was stopped".into());
    }
    if let Some(name) = answering.first() {
        return Err(format!("etcd runs on {name}"));
    }
    let request = RestoreRequest {
        rollback: true,
        source: None,
        scope: ctrl.voters_with_agents().map(|member| member.seat_id).collect(),
        by: format!("the start of etcd on {}", me.name),
        because: "an operator stopped etcd on every node, and restartMeans is `restore`".into(),
        attempt: None,
    };
    let after = ClusterRecord { request: Some(request), ..ctrl.clone() };
    Ok(change::restore_by_stops(ctrl, after, &stops))
}

/// The condition, such as a pause or a replacement, that keeps a start from triggering a restore.
fn unfinished(ctrl: &ClusterRecord) -> Option<String> {
    if ctrl.phase != Phase::Idle || !ctrl.opened {
        return Some(format!("the cluster is in phase {}", ctrl.phase.name()));
    }
    if let Some(because) = &ctrl.paused {
        return Some(format!("an operator paused the agents: {because}"));
    }
    if ctrl.request.is_some() {
        return Some("a restore has already been requested".into());
    }
    if ctrl.op.is_some() {
        return Some("a member is being replaced".into());
    }
    let drift = ctrl.drift.as_ref()?;
    Some(format!("etcd's members differ from the records: {drift}"))
}

/// The operator stops of all seats. A stop of an earlier incarnation does not count.
fn stops<'a>(
    ctrl: &ClusterRecord,
    records: &'a Records,
) -> Result<Vec<(SeatId, &'a OperatorStop)>, String> {
    let stop = |seat_id: SeatId| {
        let record = records.seat(seat_id);
        let ran = record.ran.as_ref().is_some_and(|ran| ran.inc == ctrl.inc);
        record.stopped.as_ref().filter(|_| ran && ctrl.is_member(seat_id))
    };
    let stops = ctrl.seats.iter().map(|seat| {
        let stopped = stop(seat.id).map(|stopped| (seat.id, stopped));
        stopped.ok_or_else(|| format!("no operator's stop of etcd on {} is recorded", seat.name))
    });
    stops.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{ClusterId, Instance, Member, MemberId, Nonce, Seat},
        observation::{DataIncarnation, LogState, MemberHost, TableState},
        registry::{Operation, RecordChange, Row, SeatRecord, Stage},
    };

    const NAMES: [&str; 3] = ["a", "b", "c"];

    fn me(name: &str) -> Identity {
        let (instance, nonce) = (Instance(format!("i-{name}")), Nonce("n".into()));
        let boot_id = format!("boot-{name}");
        Identity { instance, nonce, name: name.into(), boot_id, location: None, signed_off: None }
    }

    fn ran(at: u8) -> MemberHost {
        let instance = me(NAMES[usize::from(at)]).instance;
        MemberHost {
            inc: 1,
            instance,
            member_id: MemberId(at.into()),
            plan: String::new(),
            fs: "fs".into(),
        }
    }

    /// On all nodes etcd was stopped since the machine booted.
    fn all_stopped() -> Records {
        let seat = |seat_id: u8| {
            let name = NAMES[usize::from(seat_id)];
            let url = format!("http://{name}:2380");
            Seat { id: SeatId(seat_id), name: name.into(), peer_url: url.clone(), client_url: url }
        };
        let member =
            |seat_id: u8| Member { seat_id: SeatId(seat_id), id: MemberId(seat_id.into()) };
        let stop = |seat_id: u8| {
            let stopped = Some(OperatorStop { boot_id: me(NAMES[usize::from(seat_id)]).boot_id });
            (
                SeatId(seat_id),
                SeatRecord { ran: Some(ran(seat_id)), stopped, ..SeatRecord::default() },
            )
        };
        let seated = ClusterRecord::new("uid".into(), (0..3).map(seat).collect());
        let members = (0..3).map(member).collect();
        let ctrl = ClusterRecord { inc: 1, phase: Phase::Idle, opened: true, members, ..seated };
        Records { ctrl: Some(ctrl), seats: (0..3).map(stop).collect(), ..Records::default() }
    }

    fn on_disk() -> (MemberData, PersistentState) {
        let data = MemberData {
            log: LogState::Present { cluster_id: ClusterId(1), member_id: MemberId(0) },
            occupied: true,
            incarnation: Some(DataIncarnation { inc: 1, plan: None }),
            ..MemberData::empty(Some("fs".into()))
        };
        (data, PersistentState { ran: Some(ran(0)), opened: 1, ..PersistentState::default() })
    }

    fn starts(records: &Records, answering: &[String]) -> StartOutcome {
        let (data, memory) = on_disk();
        decide_start(&me("a"), &data, &memory, records, answering)
    }

    #[test]
    fn the_first_start_after_all_stops_requests_a_restore() {
        let mut records = all_stopped();
        let StartOutcome::WriteFirst(change) = starts(&records, &[]) else {
            panic!("it requests a restore")
        };
        let rows: Vec<Row> = change.checks.iter().map(|(row, _)| *row).collect();
        let all = (0..3).map(|seat_id| Row::Seat(SeatId(seat_id)));
        assert_eq!(rows, all.collect::<Vec<_>>(), "each must still be stopped at that moment");
        let RecordChange::Ctrl { after, .. } = *change.record else { panic!("it is in ctrl") };
        let request = after.request.as_ref().expect("a request");
        assert!(
            request.rollback && request.scope == [SeatId(0), SeatId(1), SeatId(2)],
            "{request:?}"
        );
        records.ctrl = Some(after);
        let later = starts(&records, &[]);
        assert!(matches!(later, StartOutcome::Decided(StartDecision::Pending(_))), "{later:?}");
    }

    #[test]
    fn in_every_doubt_etcd_resumes_and_the_gate_says_why() {
        let ctrl = |change: fn(&mut ClusterRecord)| {
            let mut records = all_stopped();
            records.ctrl.iter_mut().for_each(change);
            records
        };
        let of_c = |change: fn(&mut SeatRecord)| {
            let mut records = all_stopped();
            change(&mut records.seats[2].1);
            records
        };
        let op = || Operation {
            seat_id: SeatId(2),
            removed: None,
            added: None,
            stage: Stage::Intent,
            on_other_volume: false,
            because: String::new(),
        };
        let mut replacing = all_stopped();
        replacing.ctrl.iter_mut().for_each(|ctrl| ctrl.op = Some(op()));
        let mut booted = all_stopped();
        booted.seats[0].1.stopped = Some(OperatorStop { boot_id: "boot before".into() });
        let cases = [
            (of_c(|record| record.stopped = None), "stop of etcd on c"),
            (of_c(|record| record.ran = None), "stop of etcd on c"),
            (ctrl(|ctrl| ctrl.members.truncate(2)), "stop of etcd on c"),
            (booted, "has booted since"),
            (ctrl(|ctrl| ctrl.paused = Some("a drill".into())), "paused the agents: a drill"),
            (ctrl(|ctrl| ctrl.phase = Phase::Healing), "phase healing"),
            (ctrl(|ctrl| ctrl.drift = Some("voter 9".into())), "voter 9"),
            (replacing, "being replaced"),
        ];
        for (records, named) in cases {
            let StartOutcome::Decided(StartDecision::Start(why)) = starts(&records, &[]) else {
                panic!("{named}")
            };
            assert!(why.contains("resumes") && why.contains(named), "{why}");
        }
        let StartOutcome::Decided(StartDecision::Start(why)) =
            starts(&all_stopped(), &["b".into()])
        else {
            panic!("records may be late")
        };
        assert!(why.contains("etcd runs on b"), "{why}");
    }

    #[test]
    fn an_older_copy_of_the_lock_table_leads_to_no_restore() {
        let (data, memory) = on_disk();
        let acted_on = Some(TableState { attempt: 1, ..TableState::default() });
        let memory = PersistentState { acted_on, ..memory };
        let word = decide_start(&me("a"), &data, &memory, &all_stopped(), &[]);
        let StartOutcome::Decided(StartDecision::Start(why)) = word else { panic!("{word:?}") };
        assert!(why.contains("resumes") && why.contains("older copy"), "{why}");
    }

    #[test]
    fn a_stop_is_recorded_once_by_the_machine_that_ran_the_member() {
        let records = all_stopped();
        assert_eq!(operator_stop_change(&me("a"), &records, true), None, "it is recorded already");
        assert!(operator_stop_change(&me("a"), &records, false).is_some());
        let rebooted = Identity { boot_id: "next".into(), ..me("a") };
        assert!(
            operator_stop_change(&rebooted, &records, true).is_some(),
            "the machine has rebooted since"
        );
        let stranger = Identity { instance: Instance("i-9".into()), ..me("a") };
        for stands in [true, false] {
            assert_eq!(operator_stop_change(&stranger, &records, stands), None);
        }
    }
}
