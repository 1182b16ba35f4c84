//! Checks a snapshot file that an operator brings, and whether it fits this node's etcd.

use crate::{
    commands::{names::SnapshotName, stores::failed},
    driver::{Executor, ImportedFile, snapshot::restore::import::refuse_several},
    exit::{Code, Problem},
    report::units::size,
};
use protocol::{fit, turn::FailureKind};
use std::path::Path;

/// A file in the working directory never takes the place of a snapshot with the same name.
pub(super) fn is_path(from: &str) -> bool {
    let is_name =
        from.starts_with("inc/") || !matches!(SnapshotName::parse(from), SnapshotName::Key(_));
    from == "-"
        || ["/", "./", "../", "~/"].iter().any(|start| from.starts_with(start))
        || (!is_name && Path::new(from).metadata().is_ok_and(|it| !it.is_dir()))
}

/// A checked copy of the file.
pub(super) async fn import(executor: &Executor, path: &str) -> Result<ImportedFile, Problem> {
    let imported = executor.snapshots.import_with_warning(Path::new(path)).await;
    let imported = imported.and_then(|(file, warning)| refuse_several(warning).map(|()| file));
    imported.map_err(|failure| match failure.kind {
        FailureKind::Bad => Problem::new(Code::NoSnapshot, format!("{path} can't be used"))
            .because(failure.text)
            .next("name a file written by `etcdctl snapshot save`"),
        FailureKind::Unavailable | FailureKind::NoSpace => {
            failed(failure, &format!("reading {path}"))
        }
    })
}

/// Compares a file with etcd's quota. If no etcd runs here, it only warns: the setting can be raised before
/// the start.
///
/// # Errors
/// The etcd that runs here has a lower quota.
pub(in crate::commands) async fn check_quota(
    executor: &Executor,
    file: &Path,
) -> Result<Option<String>, Problem> {
    let bytes = std::fs::metadata(file).map_or(0, |file| file.len());
    let service = &executor.ports.service;
    let running = service.quota().await;
    let known = if running.is_some() { running } else { service.configured_quota().await };
    let Some(quota) = fit::exceeded_quota(bytes, known) else { return Ok(None) };
    let (bytes, quota) = (size(bytes), size(quota));
    if known.is_none() {
        return Ok(Some(format!(
            "the database has {bytes}: unless etcd has a higher --quota-backend-bytes than the default of {quota}, it \
             will accept no writes"
        )));
    }
    if running.is_none() {
        return Ok(Some(format!(
            "the database has {bytes}, and etcd will accept no writes above its quota of {quota}: raise \
             --quota-backend-bytes on all nodes before etcd starts"
        )));
    }
    Err(Problem::new(Code::Refused, "the file does not fit, so nothing was changed")
        .because(format!("the database has {bytes}, and etcd accepts no writes above its quota of {quota}"))
        .next("raise --quota-backend-bytes on all nodes and restart etcd, or use a defragmented snapshot"))
}
