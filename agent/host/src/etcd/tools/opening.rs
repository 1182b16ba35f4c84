//! Tests on a copy whether etcd starts with the data of a stopped member: yes, the data is damaged, or unknown.
//!
//! The copy is started as a cluster of its own (`--force-new-cluster`). With its real membership it would
//! connect to the running members under the original's name.
//!
//! etcd has many messages for damaged data, and they change with each version. So if etcd exits on the copy, the
//! same program is started on an empty directory on the same disk. If that works, the data was the cause. This
//! proves damage only if the same minor version wrote the data: another version may refuse intact data.
//!
//! A log with [damage](wal::damage) is refused without a try, because etcd may cut it short and start.

use super::{
    failures::{blocking, reported_version},
    salvage::StoppedMember,
    scratch_member::{ScratchDir, ScratchError, ScratchMember, clear},
};
use crate::{
    etcd::db::bolt::{Database, minor_version},
    wal,
};
use agent_ports::snapshots::SnapshotError;
use std::path::Path;

/// Prefix of scratch directories, by which a later test finds what an earlier one left.
pub(crate) const PREFIX: &str = "opened-";
const DATA_NAME: &str = "a copy of this member";

/// Messages by which etcd refuses data of another version ([SRC] etcd 3.5 membership/downgrade.go; 3.6 and 3.7
/// etcdserver/version/downgrade.go, storage/util.go, storage/schema/schema.go). The last one is
/// `version "3.8" is not supported`, as JSON.
const OTHER_VERSION: [&str; 3] =
    ["invalid downgrade", "disallowed custom content", r#"\" is not supported"#];

/// Tries to start etcd on a copy of `member` below `scratch`.
pub(crate) async fn check_starts(
    etcd_dir: &Path,
    member: &StoppedMember,
    scratch: &Path,
) -> Result<(), SnapshotError> {
    let log = member.log.clone();
    if let Some(why) = blocking(move || Ok(wal::damage(&log))).await? {
        return Err(SnapshotError::Bad(why));
    }
    let leftovers = scratch.to_owned();
    blocking(move || clear(&leftovers, PREFIX)).await?;
    let copy = ScratchDir::make(scratch, PREFIX)?;
    member.copy_to(copy.path()).await?;
    let (why, names_damage) = match starts(etcd_dir, &copy, &["--force-new-cluster"]).await {
        Ok(()) => return Ok(()),
        Err(error) if error.is_for_lack_of_a_vote() => return Ok(()),
        Err(ScratchError::Refused { why, names_damage }) => (why, names_damage),
        Err(ScratchError::Other(full @ SnapshotError::NoSpace(_))) => return Err(full),
        Err(ScratchError::Other(error)) => return Err(SnapshotError::Failed(error.to_string())),
    };
    let has_any = |words: &[&str]| words.iter().any(|word| why.contains(word));
    let installed = reported_version(&etcd_dir.join("etcd"), "--version").await?;
    let database = member.snap.join("db");
    // if the database can't be read, its version is no reason to refuse it
    let read = move || Ok(Database::open(&database).and_then(|data| data.cluster_version()).ok());
    let written_by = blocking(read).await?.flatten();
    let (data, etcd) = (written_by.as_deref().and_then(minor_version), minor_version(&installed));
    let is_due_to_version =
        has_any(&OTHER_VERSION) || data.is_some() && (data > etcd || data < etcd && !names_damage);
    if is_due_to_version {
        let version = written_by.as_deref().unwrap_or("another version");
        return Err(SnapshotError::Failed(format!(
            "the installed etcd {installed} refuses data from a cluster of {version}: install the version that ran \
             here before ({why})"
        )));
    }
    let empty = ScratchDir::make(scratch, PREFIX)?;
    Err(match starts(etcd_dir, &empty, &[]).await {
        Ok(()) => SnapshotError::Bad(why),
        Err(why) => SnapshotError::Failed(format!("{why}; the same happens on an empty directory")),
    })
}

async fn starts(etcd_dir: &Path, place: &ScratchDir, flags: &[&str]) -> Result<(), ScratchError> {
    let mut etcd = ScratchMember::start(etcd_dir, place, place.path(), DATA_NAME, flags)?;
    let answer = etcd.answers().await;
    etcd.end().await;
    answer.map(drop)
}
