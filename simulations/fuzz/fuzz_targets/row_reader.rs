//! No attributes may make the readers of the lock table's rows panic. What they accept must be the same after
//! it is written and read again. The input is JSON.
#![no_main]

use libfuzzer_sys::fuzz_target;
use protocol::wire;
use serde_json::{Map, Value};

fuzz_target!(|data: &[u8]| {
    let Ok(row) = serde_json::from_slice::<Map<String, Value>>(data) else { return };
    if let Ok(ctrl) = wire::parse_ctrl(&row) {
        assert_eq!(wire::parse_ctrl(&wire::encode_ctrl(&ctrl)), Ok(ctrl));
    }
    if let Ok(record) = wire::parse_slot(&row) {
        assert_eq!(wire::parse_slot(&wire::encode_slot(&record)), Ok(record));
    }
    if let Ok(save) = wire::parse_save(&row) {
        assert_eq!(wire::parse_save(&wire::encode_save(&save)), Ok(save));
    }
    for name in ["ctrl", "slot#3", "save"] {
        let _ = wire::parse_records([(name, &row)]);
    }
});
