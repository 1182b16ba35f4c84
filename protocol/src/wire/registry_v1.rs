//! Translates a [`Change`] into a write of the lock table, and its rows into [`Records`].

use super::{
    WireError, encode_ctrl, encode_save, encode_slot, parse_ctrl, parse_row, parse_save, row_name,
    slot_v1::parse_slot_row,
};
use crate::{
    cluster::SeatId,
    registry::{Change, Guard, RecordChange, Records, Row, Saver, SeatRecord},
    time::Span,
};
use alloc::{borrow::ToOwned, string::String, vec::Vec};
use serde_json::{Map, Value};

/// A conditional write of one row.
#[derive(Clone, Debug, PartialEq)]
pub struct WireChange {
    /// The name of the row, such as `ctrl` or `slot#0`.
    pub row: String,
    /// The condition on this row.
    pub guard: Guard,
    /// The attributes to set. `op_id` is always among them.
    pub set: Map<String, Value>,
    /// The attributes to remove.
    pub remove: Vec<String>,
    /// The conditions on other rows, checked in the same transaction.
    pub checks: Vec<(String, Guard)>,
}

/// The write for `change`, tagged with `op_id`.
///
/// Only attributes that differ are written, so other attributes that were changed in the meantime stay. A new
/// row gets all attributes.
pub fn changed(change: &Change, op_id: &str) -> WireChange {
    let (before, after) = match &*change.record {
        RecordChange::Ctrl { before, after } => {
            (before.as_ref().map(encode_ctrl).unwrap_or_default(), encode_ctrl(after))
        }
        RecordChange::Seat { before, after, .. } if *before == SeatRecord::default() => {
            (Map::new(), encode_slot(after))
        }
        RecordChange::Seat { before, after, .. } => (encode_slot(before), encode_slot(after)),
        RecordChange::Save { before, after } => {
            (before.as_ref().map(encode_save).unwrap_or_default(), encode_save(after))
        }
    };
    let remove = before.keys().filter(|name| !after.contains_key(*name)).cloned().collect();
    // In witness mode the stored layout may be lower than `before` implies, and would not fit another pace.
    let differs = |name| before.get(name) != after.get(name);
    let has_new_layout = before.contains_key("witness") && (differs("pace") || differs("witness"));
    let is_written = |(name, value): &(String, Value)| {
        before.get(name) != Some(value) || (name == "layout" && has_new_layout)
    };
    let mut set: Map<String, Value> = after.into_iter().filter(is_written).collect();
    set.insert("op_id".to_owned(), Value::String(op_id.to_owned()));
    WireChange {
        row: row_name(change.record.row()),
        guard: change.guard.clone(),
        set,
        remove,
        checks: change.checks.iter().map(|(row, guard)| (row_name(*row), guard.clone())).collect(),
    }
}

/// The write that replaces an undecodable row `save`; `None` if the row is valid. The new row is a claim that no process
/// holds, so an agent takes it over. The row is no lock: a write that comes late only begins another chain of
/// snapshots.
///
/// # Errors
/// A later release wrote the row.
pub fn repair_save(
    attributes: &Map<String, Value>,
    op_id: &str,
) -> Result<Option<WireChange>, WireError> {
    let Err(error) = parse_save(attributes) else { return Ok(None) };
    if attributes.get("layout").and_then(Value::as_u64) > Some(super::save_v1::LAYOUT) {
        return Err(error);
    }
    let (rvn, chain) = (op_id.to_owned(), op_id.to_owned());
    let mut set =
        encode_save(&Saver { member: SeatId(0), rvn, chain, period: Span(0), passed: Vec::new() });
    set.insert("op_id".to_owned(), op_id.into());
    let (guard, remove) = (Guard::All(Vec::new()), ["passed".to_owned()].into());
    Ok(Some(WireChange { row: row_name(Row::Save), guard, set, remove, checks: Vec::new() }))
}

/// Reads all rows of a cluster. Rows with unknown names belong to later versions and are ignored.
///
/// # Errors
/// A sentence that names the row and the attribute that can't be read.
pub fn parse_records<'a>(
    rows: impl IntoIterator<Item = (&'a str, &'a Map<String, Value>)>,
) -> Result<Records, WireError> {
    let mut records = Records::default();
    for (name, attributes) in rows {
        match parse_row(name)? {
            Some(Row::Ctrl) => records.ctrl = Some(parse_ctrl(attributes)?),
            Some(Row::Seat(slot)) => records.seats.push((slot, parse_slot_row(name, attributes)?)),
            // the other records are still useful if this one can't be read
            Some(Row::Save) => match parse_save(attributes) {
                Ok(saver) => records.save = Some(saver),
                Err(_) => records.save_unreadable = true,
            },
            None => {}
        }
    }
    records.seats.sort_unstable_by_key(|(slot, _)| *slot);
    Ok(records)
}
