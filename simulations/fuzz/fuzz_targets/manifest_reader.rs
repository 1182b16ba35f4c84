//! No input may make the reader of manifests panic. What it accepts must be the same after it is written and
//! read again.
#![no_main]

use libfuzzer_sys::fuzz_target;
use protocol::wire;

fuzz_target!(|data: &[u8]| {
    if let Ok(manifest) = wire::parse_manifest(data) {
        assert_eq!(wire::parse_manifest(&wire::encode_manifest(&manifest)), Ok(manifest));
    }
});
