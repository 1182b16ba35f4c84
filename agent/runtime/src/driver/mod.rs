//! Performs the effects that the coordinator asks for, each through a port, and reports the outcome. It
//! decides nothing: no file here judges whether a member is healthy.
//!
//! `run` is the agent's loop. `perform` picks the function for an effect and limits how long it may take. After
//! that time the outcome is unknown, and is reported as `FailureKind::Unavailable`. `effect_runner` performs single
//! effects without the loop, and `checker` the checks of the backups.
//! `reporting`, `events` and `history` are for operators, and `background` runs beside the loop.

pub mod store_probe;
pub mod transfer_probe;
pub mod lock;
pub mod perform;
pub(crate) mod executor;
pub(crate) mod failures;
mod table;
mod objects;
mod node;
mod diverged;
mod own_endpoint;
mod gate;
pub(crate) mod peers;
pub(crate) mod rebuilds;
mod listing;
pub mod alarms;
pub mod snapshot;
mod history;
pub mod messages;
pub mod run;
pub mod stopped_node;
mod checker;
mod crashes;
mod events;
mod reporting;
pub mod background;
mod reason_log;
mod unused_seats;
pub mod effect_runner;
#[cfg(test)]
mod save_tests;
#[cfg(test)]
mod foreign_object_tests;
#[cfg(test)]
mod listing_tests;
#[cfg(test)]
pub(crate) mod fakes;

use crate::driver::failures::disk_failed;
pub use executor::{Executor, NodeConfig, Ports};
pub(crate) use failures::store_failed;
pub use gate::decide_at_gate;
use protocol::{manifest::Manifest, turn::Failure};
pub use snapshot::{
    SnapshotStore,
    restore::{foreign_file::ForeignFile, import::ImportedFile},
};
pub(crate) use snapshot::{restore::foreign_file::CopiedFile, save::publish::SnapshotOrigin};

/// Downloads the file of a snapshot as a restore does. Only tests call it.
///
/// # Errors
/// Why it can't be restored.
pub async fn download_snapshot_file(
    ports: Ports,
    site: NodeConfig,
    manifest: &Manifest,
) -> Result<Vec<u8>, Failure> {
    let file = Executor::new(ports, site).snapshots.download(&manifest.uid, manifest).await?;
    std::fs::read(file.verified.path()).map_err(|error| disk_failed(&error, "reading the file"))
}
