//! Tests that run the built program beside real etcd, with the parts of the drills.

mod cluster;
mod adopt;
mod checks;
mod clones;
mod credentials;
mod damaged_logs;
mod diverged;
mod doctor;
mod drill_parts;
mod early_attempt;
mod failing_disk;
mod keys;
mod kubernetes;
mod leased_keys;
mod members;
mod new_cluster;
mod released_stores;
mod repair_table;
mod restore_waits;
mod sites;
mod slow_link;
mod statements;
mod storage;
