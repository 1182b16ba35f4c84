//! Models the lock table and the bucket.
//!
//! In: conditional writes of the coordinator. Out: records. The conditions are evaluated by the protocol
//! crate's own in-memory table, with the real encoding. Objects that never change are not part of a state.

use crate::explore::interning::{Interned, Memo};
use protocol::{
    cluster::Digest,
    manifest::Manifest,
    plan::Plan,
    registry::{Change, Guard, ObjectRef, Records, WriteOutcome},
    wire,
};
use std::sync::Arc;

/// All tables that have occurred, and the result of each write to each of them.
pub(super) struct Tables {
    records: Interned<Arc<Records>>,
    rows: Vec<wire::InMemoryTable>,
    pub(super) changes: Interned<Change>,
    checked: Memo<(u32, u32), (u32, WriteOutcome)>,
}

impl Tables {
    pub(super) fn new() -> Self {
        Self {
            records: Interned::new(),
            rows: Vec::new(),
            changes: Interned::new(),
            checked: Memo::default(),
        }
    }

    /// The records of a table.
    pub(super) fn records(&self, table: u32) -> &Arc<Records> {
        self.records.get(table)
    }

    /// Adds a table with these records.
    pub(super) fn add(&mut self, records: &Records) -> u32 {
        let mut rows = wire::InMemoryTable::default();
        let ctrl = records.ctrl.iter().map(|ctrl| ("ctrl".to_owned(), wire::encode_ctrl(ctrl)));
        let seats = records.seats.iter().map(|(seat_id, record)| {
            (wire::row_name(protocol::registry::Row::Seat(*seat_id)), wire::encode_slot(record))
        });
        for (row, set) in ctrl.chain(seats) {
            write_over(&mut rows, row, set);
        }
        self.number(rows)
    }

    fn number(&mut self, rows: wire::InMemoryTable) -> u32 {
        let records = wire::parse_records(rows.read()).expect("the table can parse what it wrote");
        let number = self.records.put(Arc::new(records));
        if number as usize > self.rows.len() {
            self.rows.push(rows);
        }
        number
    }

    /// Applies a write to `table`. Returns the table after it, and the answer.
    pub(super) fn write(&mut self, table: u32, change: u32) -> (u32, WriteOutcome) {
        if let Some(checked) = self.checked.get(&(table, change)) {
            return *checked;
        }
        let mut rows = self.rows[table as usize - 1].clone();
        let tagged = wire::changed(self.changes.get(change), "the explorer's");
        let written = rows.write(&tagged);
        let after =
            if written == WriteOutcome::Applied { self.number(untagged(&rows)) } else { table };
        self.checked.insert((table, change), (after, written));
        (after, written)
    }
}

/// The same rows without the tag of the last write, because it makes no difference which write that was.
fn untagged(rows: &wire::InMemoryTable) -> wire::InMemoryTable {
    let mut bare = wire::InMemoryTable::default();
    for (row, attributes) in rows.read() {
        let mut set = attributes.clone();
        if let Some(tag) = set.get_mut("op_id") {
            *tag = String::new().into();
        }
        write_over(&mut bare, row.to_owned(), set);
    }
    bare
}

fn write_over(
    rows: &mut wire::InMemoryTable,
    row: String,
    set: serde_json::Map<String, serde_json::Value>,
) {
    let guard = Guard::All(Vec::new());
    rows.write(&wire::WireChange { row, guard, set, remove: Vec::new(), checks: Vec::new() });
}

/// Plans and snapshots, which never change.
#[derive(Default)]
pub(super) struct Objects {
    plans: Memo<Digest, Plan>,
    contents: Memo<Digest, u8>,
}

impl Objects {
    pub(super) fn put_plan(&mut self, plan: &Plan) -> ObjectRef {
        let sha256 = wire::plan_digest(plan);
        self.plans.insert(sha256, plan.clone());
        ObjectRef { key: wire::Keys::plan(plan.inc, plan.attempt, plan.epoch, &sha256), sha256 }
    }

    pub(super) fn plan(&self, pin: &ObjectRef) -> Option<&Plan> {
        self.plans.get(&pin.sha256)
    }

    pub(super) fn put_content(&mut self, sha256: Digest, content: u8) {
        self.contents.insert(sha256, content);
    }

    /// The number of writes that a snapshot holds.
    pub(super) fn content(&self, sha256: &Digest) -> Option<u8> {
        self.contents.get(sha256).copied()
    }
}

/// The manifests in the bucket by key. If a key is written twice, the first manifest stays.
pub(super) type Manifests = std::collections::BTreeMap<String, Manifest>;
