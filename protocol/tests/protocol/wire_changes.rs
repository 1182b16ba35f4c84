//! Checks that a change writes only the attributes that differ, and that its conditions name attributes that
//! exist.

use crate::records;
use protocol::{
    change,
    cluster::{Instance, Nonce, SeatId},
    registry::{
        Change, ClusterRecord, Guard, Lease, Owner, RecordChange, Records, Scalar, SeatRecord,
        WriteOutcome,
    },
    wire::{self, Attribute, InMemoryTable, WireChange},
};
use serde_json::{Map, Value};

fn ctrl_change(before: Option<ClusterRecord>, after: ClusterRecord, guard: Guard) -> Change {
    Change {
        name: "test",
        guard,
        record: RecordChange::Ctrl { before, after }.into(),
        checks: Vec::new(),
    }
}

fn slot_change(before: SeatRecord, after: SeatRecord, guard: Guard) -> Change {
    let record = RecordChange::Seat { seat_id: SeatId(2), before, after }.into();
    Change { name: "test", guard, record, checks: Vec::new() }
}

const fn always() -> Guard {
    Guard::All(Vec::new())
}

fn names(map: &Map<String, Value>) -> Vec<&str> {
    map.keys().map(String::as_str).collect()
}

/// A table with this row, in its stored form.
fn table_with(row: &str, attributes: Map<String, Value>) -> InMemoryTable {
    let mut table = InMemoryTable::default();
    let (row, guard) = (row.to_owned(), always());
    let write = WireChange { row, guard, set: attributes, remove: Vec::new(), checks: Vec::new() };
    assert_eq!(table.write(&write), WriteOutcome::Applied);
    table
}

/// Agents of the first release change `paused` alone.
#[test]
fn the_end_of_a_pause_does_not_hold_for_another_pause() {
    let timed = ClusterRecord { paused_until: Some(7200), ..records::full_ctrl() };
    let mut row = wire::encode_ctrl(&timed);
    assert_eq!(wire::parse_ctrl(&row), Ok(timed));
    row.insert("paused".into(), "another reason".into());
    assert_eq!(wire::parse_ctrl(&row).expect("a record").paused_until, None);
    row.remove("paused");
    assert_eq!(wire::parse_ctrl(&row).expect("a record").paused_until, None);
}

#[test]
fn only_what_differs_is_written() {
    let before = records::full_ctrl();
    let lease = before.lease.clone().map(|lease| Lease { rvn: "r10".to_owned(), ..lease });
    let after = ClusterRecord { lease, request: None, ..before.clone() };
    let write = wire::changed(&ctrl_change(Some(before), after, Guard::Absent("paused")), "op-42");
    assert_eq!(write.row, "ctrl");
    assert_eq!(write.guard, Guard::Absent("paused"));
    assert_eq!(names(&write.set), ["lease", "op_id"]);
    assert_eq!(write.set["op_id"], "op-42");
    assert_eq!(write.remove, ["request"]);
}

#[test]
fn a_new_row_gets_all_attributes() {
    let mut all = wire::encode_ctrl(&records::minimal_ctrl());
    all.insert("op_id".to_owned(), "op-7".into());
    let write =
        wire::changed(&ctrl_change(None, records::minimal_ctrl(), Guard::Absent("uid")), "op-7");
    assert_eq!((write.set, write.remove), (all, Vec::new()));

    let after = SeatRecord { gen_: 0, ..records::full_slot() };
    let write =
        wire::changed(&slot_change(SeatRecord::default(), after.clone(), always()), &after.op_id);
    assert_eq!(write.row, "slot#2");
    assert_eq!(write.set, wire::encode_slot(&after), "its layout and gen 0 too");
}

#[test]
fn each_record_can_be_changed_into_each_other() {
    for (before, after) in [
        (records::minimal_ctrl(), records::full_ctrl()),
        (records::full_ctrl(), records::minimal_ctrl()),
        (records::full_ctrl(), records::full_ctrl()),
    ] {
        let mut table = table_with("ctrl", wire::encode_ctrl(&before));
        let write = wire::changed(&ctrl_change(Some(before), after.clone(), always()), "op-x");
        assert_eq!(table.write(&write), WriteOutcome::Applied);
        let ctrl = wire::parse_records(table.read()).expect("it was written here").ctrl;
        assert_eq!(ctrl, Some(ClusterRecord { op_id: "op-x".to_owned(), ..after }));
    }
    for (before, after) in [
        (records::minimal_slot(), records::full_slot()),
        (records::full_slot(), records::minimal_slot()),
    ] {
        let mut table = table_with("slot#2", wire::encode_slot(&before));
        let write = wire::changed(&slot_change(before, after.clone(), always()), "op-x");
        assert_eq!(table.write(&write), WriteOutcome::Applied);
        let seats = wire::parse_records(table.read()).expect("it was written here").seats;
        assert_eq!(seats, [(SeatId(2), SeatRecord { op_id: "op-x".to_owned(), ..after })]);
    }
}

/// A machine claims a seat that it read before the fence was written. The fence must stay.
#[test]
fn a_claim_keeps_a_fence_that_was_written_after_its_read() {
    let read = SeatRecord { fence: None, ..records::full_slot() };
    let owner = Owner {
        client_url: None,
        instance: Instance("new".to_owned()),
        nonce: Nonce("n2".to_owned()),
        rvn: "r2".to_owned(),
        location: None,
    };
    let claimed = SeatRecord {
        owner: Some(owner.clone()),
        gen_: 4,
        salvage: None,
        restore: None,
        ..read.clone()
    };
    let mut table = table_with("slot#2", wire::encode_slot(&records::full_slot()));
    let guard = Guard::Is("owner.rvn", Scalar::Text("r1".to_owned()));
    assert_eq!(
        table.write(&wire::changed(&slot_change(read, claimed, guard), "op-c")),
        WriteOutcome::Applied
    );
    let read = wire::parse_records(table.read()).expect("it was written here");
    let record = read.seat(SeatId(2));
    assert_eq!((&record.fence, &record.owner), (&records::full_slot().fence, &Some(owner)));
}

/// An earlier version found no voters in the log of this fence. The fence does not count and stays, and the
/// attempt is committed all the same.
#[test]
fn a_misread_fence_does_not_prevent_a_commit() {
    let ctrl = records::full_ctrl();
    let mut misread = SeatRecord { salvage: None, ..records::full_slot() };
    let log = misread.fence.as_mut().and_then(|fence| fence.log.as_mut());
    log.expect("a consent shows a log").configs.clear();
    let (plan, plan_ref) =
        (records::full_plan(), ctrl.plan.clone().expect("a full record has a plan"));
    let commit_of = |seats| {
        let read = Records { ctrl: Some(ctrl.clone()), seats, ..Records::default() };
        let mut table = table_with("ctrl", wire::encode_ctrl(&ctrl));
        let (row, set) = ("slot#2".to_owned(), wire::encode_slot(&misread));
        let write = WireChange { row, guard: always(), set, remove: vec![], checks: vec![] };
        assert_eq!(table.write(&write), WriteOutcome::Applied);
        table.write(&wire::changed(&change::commit(&ctrl, &read, &plan, &plan_ref, &[]), "op"))
    };
    assert_eq!(commit_of(vec![(SeatId(2), misread.clone())]), WriteOutcome::Applied);
    assert_eq!(commit_of(Vec::new()), WriteOutcome::Refused, "the fence came after the count");
}

#[test]
fn checks_contain_the_names_of_their_rows() {
    let mut change = ctrl_change(None, records::minimal_ctrl(), always());
    change.checks = vec![(protocol::registry::Row::Seat(SeatId(1)), Guard::Absent("ran"))];
    assert_eq!(wire::changed(&change, "op").checks, [("slot#1".to_owned(), Guard::Absent("ran"))]);
}

#[test]
fn unknown_rows_are_ignored_and_wrong_ones_are_named() {
    let (ctrl, record) =
        (wire::encode_ctrl(&records::full_ctrl()), wire::encode_slot(&records::full_slot()));
    let rows = [("slot#2", &record), ("save", &record), ("ctrl", &ctrl), ("slot#0", &record)];
    let read = wire::parse_records(rows).expect("each row is fine");
    assert_eq!(read.ctrl, Some(records::full_ctrl()));
    assert!(read.save.is_none() && read.save_unreadable, "the other records can still be read");
    assert_eq!(read.seats, [(SeatId(0), records::full_slot()), (SeatId(2), records::full_slot())]);

    let mut broken = record;
    broken.remove("gen");
    let error = wire::parse_records([("slot#1", &broken)]).expect_err("gen is gone");
    assert_eq!(error.to_string(), "the row `slot#1`'s field `gen` is missing");
}

/// Every path that a condition may name exists in a full record, and its value has the expected type.
#[test]
fn the_paths_of_conditions_exist() {
    let rows = [
        (wire::CTRL_PATHS, wire::encode_ctrl(&records::full_ctrl())),
        (wire::SLOT_PATHS, wire::encode_slot(&records::full_slot())),
        (wire::SAVE_PATHS, wire::encode_save(&records::full_saver())),
    ];
    for (paths, row) in rows {
        let row = Value::Object(row);
        for (path, kind) in paths {
            let found = row.pointer(&format!("/{}", path.replace('.', "/")));
            let found = found.unwrap_or_else(|| panic!("{path} is nowhere"));
            let as_listed = match kind {
                Attribute::Number => found.is_u64(),
                Attribute::Text => found.is_string(),
                Attribute::Flag => found.is_boolean(),
                Attribute::Map => found.is_object(),
            };
            assert!(as_listed, "{path} is {found}, not {kind:?}");
        }
    }
}

/// `protocol/src/records/change.rs` can't use `wire`, so its conditions contain paths as texts. Each of them must be
/// in the list, or be a text in one of the added attributes.
#[test]
fn the_conditions_in_change_rs_name_known_paths() {
    let prefixes = [
        ("number(\"", Some(Attribute::Number)),
        ("Guard::Below(\"", Some(Attribute::Number)),
        ("Guard::AtMost(\"", Some(Attribute::Number)),
        ("text(\"", Some(Attribute::Text)),
        ("flag(\"", Some(Attribute::Flag)),
        ("Guard::Absent(\"", None),
    ];
    let source = include_str!("../../src/records/change.rs");
    let added: Map<String, Value> =
        serde_json::from_str(include_str!("../golden/added_v1.json")).expect("JSON");
    let mut seen = 0;
    for (prefix, kind) in prefixes {
        for (at, _) in source.match_indices(prefix) {
            let path =
                source[at + prefix.len()..].split('"').next().expect("split yields at least one");
            let known = wire::CTRL_PATHS.iter().chain(wire::SLOT_PATHS).chain(wire::SAVE_PATHS);
            let found = known
                .filter(|(name, _)| *name == path)
                .any(|(_, is)| kind.is_none_or(|kind| kind == *is));
            let pointer = format!("/{}", path.replace('.', "/"));
            let is_added = added
                .values()
                .filter_map(|row| row.pointer(&pointer))
                .any(|it| kind.is_none_or(|kind| kind == Attribute::Text && it.is_string()));
            assert!(
                found || is_added,
                "change.rs contains {prefix}{path}\"), which wire/names.rs does not list with this type"
            );
            seen += 1;
        }
    }
    assert!(seen > 20, "change.rs is read");
}
