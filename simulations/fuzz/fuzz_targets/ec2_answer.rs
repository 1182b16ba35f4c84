//! No input may make the reader of EC2's answers panic. `agent/src/readers` checks what it accepts.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    agent::readers::ec2_answer(data);
});
