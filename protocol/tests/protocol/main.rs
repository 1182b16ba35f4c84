//! The integration tests of `protocol`, in one program so that they are linked once. A test that switches a mutant
//! needs a program of its own, because the switch holds for the whole process.

#[path = "../bent/mod.rs"]
mod bent;
mod records;

mod adopting;
mod begun_once;
mod check_summary;
mod cut_logs;
mod divergence;
mod lock_move;
mod old_members;
mod packs;
mod readers_bent;
mod repair;
mod retention;
mod retention_random;
mod taken_over;
mod wire_changes;
mod wire_golden;
mod wire_pace;
mod wire_refusals;
