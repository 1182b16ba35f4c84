//! The writes that move a lock table, in their order (`docs/protocol/lock-table.md#moving-the-lock-table`).
//!
//! After [`close`] the remaining writes are idempotent: any node may make them, however late. `op_id` returns a new id
//! for each write.

use super::{
    WireChange, WireError,
    cluster_v1::AddressV1,
    ctrl_v1::LAYOUT_WITH_WITNESS,
    fields::{Node, Rows, parse_row_of},
    row, row_name, row_names,
};
use crate::{
    lock::LockAddress,
    registry::{ClusterRecord, Guard, Row, Scalar},
};
use alloc::{borrow::ToOwned, string::String, vec, vec::Vec};
use serde_json::{Map, Value};

const LAYOUT: &str = "layout";
/// The layout of `ctrl` in an open table.
const OPEN_LAYOUT: u64 = 1;
/// The layout of `ctrl` in a closed table. The first release refuses it.
const CLOSED_LAYOUT: u64 = 2;
/// By how much a move raises the version of the cluster record: more than writes to an older copy ever will.
const VERSION_STEP: u64 = 1_000_000;
/// In each row of a closed table: the address of the new one.
const MOVED_TO: &str = "moved_to";
/// In `ctrl` of a closed table: all rows, as the new one gets them.
const STATE: &str = "moved_rows";
/// In `ctrl` of a new table, until it has all rows.
const RESERVED: &str = "reserved";

/// What the row `ctrl` of a closed table says.
#[derive(Clone, Debug, PartialEq)]
pub struct ClosedLock {
    /// The new table.
    pub to: LockAddress,
    /// The rows that it begins with; `None` before [`record_state`].
    pub state: Option<Rows>,
}

/// Reads where a table was moved to; `None` if it is open.
///
/// # Errors
/// A sentence that names the attribute that can't be read.
pub fn parse_closed(rows: &Rows) -> Result<Option<ClosedLock>, WireError> {
    let ctrl = rows.get(&row_name(Row::Ctrl)).filter(|ctrl| ctrl.contains_key(MOVED_TO));
    let Some(ctrl) = ctrl else { return Ok(None) };
    parse_row_of("row `ctrl`", ctrl, CLOSED_LAYOUT, |at| {
        let to = AddressV1::read(&at.get(MOVED_TO).map()?)?;
        Ok(Some(ClosedLock { to, state: at.get(STATE).optional(Node::rows)? }))
    })
}

/// Whether this is a new table that still waits for its rows.
pub fn is_reserved(rows: &Rows) -> bool {
    rows.get(&row_name(Row::Ctrl)).is_some_and(|ctrl| ctrl.contains_key(RESERVED))
}

/// Adds the condition that the row is not closed.
pub fn unless_closed(change: WireChange) -> WireChange {
    WireChange { guard: Guard::All(vec![Guard::Absent(MOVED_TO), change.guard]), ..change }
}

/// 1. Reserves the new table, so that a node with other settings can't fill a different one.
pub fn reserve(op_id: impl Fn() -> String) -> WireChange {
    write(row_name(Row::Ctrl), Guard::Absent("op_id"), one(RESERVED, true), op_id())
}

/// 2. Closes the cluster record of the old table, which decides the move. Its version rises, so that a copy of
///    the table from before counts as outdated.
pub fn close(ctrl: &ClusterRecord, to: &LockAddress, op_id: impl Fn() -> String) -> WireChange {
    let mut set = one(MOVED_TO, row(&AddressV1::of(to)));
    set.extend(one(LAYOUT, CLOSED_LAYOUT));
    set.extend(one("v", ctrl.version + VERSION_STEP));
    let guard = Guard::Is("v", Scalar::Number(ctrl.version));
    unless_closed(write(row_name(Row::Ctrl), guard, set, op_id()))
}

/// 3. Closes the other rows of the old table, also those that were never written.
pub fn close_rows(old: &Rows, to: &LockAddress, op_id: impl Fn() -> String) -> Vec<WireChange> {
    let is_open = |name: &String| !old.get(name).is_some_and(|row| row.contains_key(MOVED_TO));
    let set = one(MOVED_TO, row(&AddressV1::of(to)));
    let close = |name| write(name, Guard::Absent(MOVED_TO), set.clone(), op_id());
    row_names().filter(is_open).map(close).collect()
}

/// 4. Records the state in the old table, once. `old` must have been read after all rows were closed.
pub fn record_state(old: &Rows, op_id: impl Fn() -> String) -> WireChange {
    let mut state = Map::new();
    for (name, attributes) in old.iter().filter(|(_, attributes)| attributes.contains_key(LAYOUT)) {
        let mut attributes = attributes.clone();
        // null stands for a value of a type that no record uses
        attributes.retain(|name, value| name != MOVED_TO && !value.is_null());
        if *name == row_name(Row::Ctrl) {
            let has_witness = attributes.contains_key("witness");
            attributes
                .extend(one(LAYOUT, if has_witness { LAYOUT_WITH_WITNESS } else { OPEN_LAYOUT }));
        }
        state.insert(name.clone(), attributes.into());
    }
    let closed = Guard::Is(LAYOUT, Scalar::Number(CLOSED_LAYOUT));
    let guard = Guard::All(vec![closed, Guard::Absent(STATE)]);
    write(row_name(Row::Ctrl), guard, one(STATE, state), op_id())
}

/// 5. Writes the state into the new table, while that is reserved. The cluster record comes last and opens it.
pub fn fill(state: &Rows, op_id: impl Fn() -> String) -> Vec<WireChange> {
    let (ctrl, reserved) = (row_name(Row::Ctrl), Guard::Is(RESERVED, Scalar::Flag(true)));
    let others = state.iter().filter(|(name, _)| **name != ctrl).map(|(name, set)| WireChange {
        checks: vec![(ctrl.clone(), reserved.clone())],
        ..write(name.clone(), Guard::Absent(LAYOUT), set.clone(), op_id())
    });
    let last = state.get(&ctrl).map(|set| WireChange {
        remove: vec![RESERVED.to_owned()],
        ..write(ctrl.clone(), reserved.clone(), set.clone(), op_id())
    });
    others.chain(last).collect()
}

fn write(row: String, guard: Guard, mut set: Map<String, Value>, op_id: String) -> WireChange {
    set.extend(one("op_id", op_id));
    WireChange { row, guard, set, remove: Vec::new(), checks: Vec::new() }
}

fn one(name: &str, value: impl Into<Value>) -> Map<String, Value> {
    Map::from_iter([(name.to_owned(), value.into())])
}
