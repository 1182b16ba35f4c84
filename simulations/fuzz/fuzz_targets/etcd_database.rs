//! No file may make the reader of etcd's database panic or hang, and a rewind may only remove entries.
//!
//! Put some small snapshots into the corpus, because a fuzzer does not find the layout.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    let file = std::env::temp_dir().join(format!("requorum-fuzz-{}.db", std::process::id()));
    agent_host::etcd::db::exercise::database(&file, data).expect("the file can be written and read");
});
