//! Runs the explorer, which tries every order of events on the real
//! coordinator.
//!
//! It needs functions of the coordinator that exist only with debug assertions. So a release build prints
//! an error and ends.

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(debug_assertions)]
    return sim_model::explore::command::main();
    #[cfg(not(debug_assertions))]
    {
        eprintln!("explore needs debug assertions: build it without --release");
        ExitCode::from(2)
    }
}
