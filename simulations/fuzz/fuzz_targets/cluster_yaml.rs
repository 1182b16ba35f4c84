//! No input may make the reader of `cluster.yaml` panic. `agent/src/readers` checks what it accepts.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    agent::readers::cluster_yaml(data);
});
