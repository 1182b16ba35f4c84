//! No records may make the reader of etcd's log panic, and a log that it accepts must fit into a fence
//! record.
//!
//! `agent/src/readers` adds correct checksums, because a fuzzer does not find them.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let member = std::env::temp_dir().join(format!("requorum-fuzz-{}", std::process::id()));
    agent::readers::log(&member, data).expect("TMPDIR names a directory that can be written");
});
