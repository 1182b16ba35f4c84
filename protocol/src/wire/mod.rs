//! Reads and writes everything that is stored: files in the bucket and rows in the lock table. The other
//! modules' types are not serializable. Each stored format has structs of its own here, so that a change of a
//! type can't change a format.
//!
//! # Compatibility
//!
//! - Every version reads what earlier released versions wrote (`tests/protocol/wire_golden.rs`).
//! - Unknown fields and rows are ignored, so a later version may add some. It must work correctly if an older
//!   agent ignores the field, or loses it: an older agent that writes a map drops the fields in it that it
//!   does not know.
//! - If a field changes its meaning, if a closed list gets a new name, or if a new field must be understood,
//!   the version rises (`v` in a file, `layout` in a row). An unknown version is refused with the reason.
//! - The paths in [`CTRL_PATHS`], [`SLOT_PATHS`] and [`SAVE_PATHS`] keep their type and meaning in all
//!   layouts, because older agents use them in conditions.
//! - Everything else that differs from the format is refused, with a sentence that names the field.
//!
//! Numbers are whole and between 0 and 2^63-1, because etcd's are int64. So two of them can be added in 64
//! bits. Optional fields without a value are left out; `null` is never written.

mod attributes_v1;
mod checks_v1;
mod cluster_v1;
mod ctrl_v1;
mod fields;
pub mod lock_move;
mod lock_v1;
mod log_v1;
mod manifest_v1;
mod names;
mod pack_v2;
mod parts_v1;
mod plan_v1;
mod predecessor_v1;
mod registry_v1;
mod save_v1;
mod sentences;
mod slot_v1;
mod table;
mod vote_v1;

use alloc::{borrow::Cow, string::String, vec::Vec};
pub use cluster_v1::{ClusterFile, encode_cluster, is_later_cluster, parse_cluster};
use core::fmt;
pub use ctrl_v1::{encode_ctrl, parse_ctrl};
pub use fields::Rows;
pub use lock_v1::{LockObject, encode_lock, parse_lock};
pub use manifest_v1::{encode_manifest, parse_manifest};
pub(crate) use names::parse_row;
pub use names::{Attribute, CTRL_PATHS, Keys, SAVE_PATHS, SLOT_PATHS, row_name, row_names};
pub use pack_v2::{
    PACK_TRAILER, PackTrailer, encode_pack_tail, parse_pack_index, parse_pack_trailer,
};
pub use plan_v1::{encode_plan, parse_plan, plan_digest};
pub use registry_v1::{WireChange, changed, parse_records, repair_save};
pub use save_v1::{encode_save, parse_save};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
pub use slot_v1::{encode_slot, parse_slot};
pub use table::{InMemoryTable, guard_holds};
pub use vote_v1::{StoredVote, encode_vote, parse_vote};

/// Why stored data was refused: a sentence that names the record and the field.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct WireError(String);

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl core::error::Error for WireError {}

/// Whether a file is a record of the cluster `uid`, of any kind and version.
pub fn is_record_of(uid: &str, bytes: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Record<'a> {
        #[serde(borrow)]
        uid: Cow<'a, str>,
    }
    serde_json::from_slice::<Record<'_>>(bytes).is_ok_and(|record| record.uid == uid)
}

/// The bytes of a file: indented JSON, in the order of the struct's fields, with a newline at the end.
fn file(record: &impl Serialize) -> Vec<u8> {
    let mut bytes = serde_json::to_vec_pretty(record)
        .expect("structs of texts, numbers and lists always serialize");
    bytes.push(b'\n');
    bytes
}

/// The attributes of a row.
fn row(record: &impl Serialize) -> Map<String, Value> {
    match serde_json::to_value(record)
        .expect("structs of texts, numbers and lists always serialize")
    {
        Value::Object(map) => map,
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
            Map::new()
        }
    }
}
