//! Makes a snapshot from a copy of the member's files, when etcd can't serve one.

use super::{publish::SnapshotOrigin, upload::whole};
use crate::driver::{
    failures::{EffectResult, unavailable},
    snapshot::{SnapshotStore, failure::DataResult, space},
};
use agent_ports::snapshots::{SalvagedData, SnapshotError};
use protocol::{
    cluster::{ClusterId, MemberId, SeatId},
    divergence::DIVERGED,
    manifest::SnapshotTrigger,
    observation::LogState,
    turn::{Failure, FailureKind, Outcome},
};
use std::path::Path;

impl SnapshotStore {
    /// Makes a snapshot from a copy of the member's data, to the end of its log. A log must be that of
    /// `cluster_id`.
    pub(crate) async fn salvage(
        &self,
        uid: &str,
        seat_id: SeatId,
        inc: u64,
        cluster_id: ClusterId,
        is_local: bool,
        takes_database: bool,
    ) -> EffectResult {
        self.remove_cached_file().await; // the copy of the member and its snapshot need the space
        self.cancel_exports().await; // a restore needs the link
        let file = self.scratch();
        let _work = self.begin_work("makes a snapshot from a copy of its data", 0);
        // only these steps may fail as `Bad`, which means that etcd's tools refuse the data itself
        let (salvaged, member, checked) =
            match self.salvage_log(inc, cluster_id, takes_database, &file.0).await? {
                Some((salvaged, member)) => (salvaged, member, None),
                None => {
                    let ran = self.ports.machine.memory().await.map_err(unavailable)?.ran;
                    let salvaged = self.salvage_database(&file.0).await?;
                    // no etcd has opened this file
                    (salvaged, ran.map(|ran| ran.member_id), Some(self.check_file(&file.0).await?))
                }
            };
        // the data was accepted, so it is not at fault from here on
        let not_bad =
            |it: Failure| if it.kind == FailureKind::Bad { unavailable(it.text) } else { it };
        // In parallel, because a restore waits for this. If the check fails, the data gets no manifest.
        let check = async {
            match checked {
                Some(inspected) => Ok(inspected),
                None => whole(self.ports.snapshots.inspect_salvaged(&file.0).await?),
            }
        };
        let key = self.new_key(inc, SnapshotTrigger::Salvage);
        let stored = if is_local {
            let local = self.local_path(&key);
            // The link is made by a thread, which must end before the file is removed.
            let (checked, kept) = tokio::join!(check, self.keep_local(key, &file.0));
            checked
                .and_then(|it| Ok((it, kept?)))
                .inspect_err(|_| drop(std::fs::remove_file(local)))
        } else {
            tokio::try_join!(check, self.upload_file(uid, key, &file.0))
        };
        let (inspected, data) = stored.map_err(not_bad)?;
        let origin = SnapshotOrigin {
            inc,
            revision: inspected.revision,
            last: salvaged.last,
            committed: salvaged.committed,
            cluster_id,
            member,
            etcd_version: "salvaged".into(),
            min_etcd: inspected.min_etcd,
            reason: SnapshotTrigger::Salvage,
        };
        if is_local {
            return Ok(Outcome::Saved(self.uncompared_manifest(uid, seat_id, &data, origin)));
        }
        let published = self.publish_without_comparison(uid, seat_id, &data, origin).await;
        let manifest = published.map_err(not_bad)?;
        self.state.cache.keep_uploaded(&manifest, file, &data.file.sha256).await;
        Ok(Outcome::Saved(manifest))
    }

    /// Lets etcd apply the log of incarnation `inc` to a copy of its database. `None` if there is no log, or if it is
    /// unusable and `takes_database`. Also returns the member's id, if it is in place.
    async fn salvage_log(
        &self,
        inc: u64,
        cluster_id: ClusterId,
        takes_database: bool,
        file: &Path,
    ) -> Result<Option<(SalvagedData, Option<MemberId>)>, Failure> {
        let (data, tools) = (self.ports.machine.data().await, &self.ports.snapshots);
        let is_swapping =
            data.swap.is_some() && data.log.owner().is_none_or(|(id, _)| id != cluster_id);
        if is_swapping || data.incarnation.is_some_and(|it| it.inc > inc) {
            return Ok(Some((tools.salvage_replaced(cluster_id, file).await?, None)));
        }
        match data.log {
            // Another volume may have been mounted since the salvage was decided.
            LogState::Present { cluster_id: found, .. } if found != cluster_id => {
                Err(unavailable(format!(
                    "the data dir holds a member of cluster {found}, not of {cluster_id}: put back the member's own data"
                )))
            }
            LogState::Present { member_id, .. } => match tools.salvage(file).await {
                Err(SnapshotError::Bad(why)) if takes_database => {
                    tracing::warn!(
                        why,
                        "the member's log is unusable, so only its database is saved"
                    );
                    Ok(None)
                }
                salvaged => Ok(Some((salvaged?, Some(member_id)))),
            },
            LogState::Unreadable(why) if !takes_database => {
                Err(unavailable(format!("the stopped member's log can't be read: {why}")))
            }
            LogState::Missing | LogState::Unreadable(_) => Ok(None),
        }
    }

    /// Stores the diverged data in place among the snapshots of incarnation `inc`, whose id is `cluster_id`.
    pub(crate) async fn salvage_diverged(
        &self,
        uid: &str,
        seat_id: SeatId,
        inc: u64,
        cluster_id: ClusterId,
    ) -> EffectResult {
        self.remove_cached_file().await; // the copy of the member and its snapshot need the space
        let file = self.scratch();
        let _work = self.begin_work("makes a snapshot from a copy of its diverged data", 0);
        let salvaged = self.ports.snapshots.salvage(&file.0).await?;
        let (data, inspected) = self.store_file(uid, inc, &file.0).await?;
        let origin = SnapshotOrigin {
            inc,
            revision: inspected.revision,
            last: salvaged.last,
            committed: true, // so that it is not doubtful, and no restore asks about it
            cluster_id,
            member: None,
            etcd_version: DIVERGED.into(),
            min_etcd: inspected.min_etcd,
            reason: SnapshotTrigger::Adopted,
        };
        Ok(Outcome::Saved(self.publish_without_comparison(uid, seat_id, &data, origin).await?))
    }

    /// Makes a snapshot from the database of a member without a usable log. All that a database holds was committed.
    async fn salvage_database(&self, file: &Path) -> Result<SalvagedData, Failure> {
        let Some(database) = self.ports.machine.database().await else {
            return Err(unavailable("this member's remaining database can't be read"));
        };
        self.ports.snapshots.salvage_database(file, database.last.index).await?;
        Ok(SalvagedData { last: database.last, committed: true })
    }

    /// Tests whether etcd starts with a copy of the stopped member's data.
    pub(crate) async fn open_copy(&self) -> EffectResult {
        self.remove_cached_file().await; // the copy needs the space
        self.ports.snapshots.open_copy().await?;
        Ok(Outcome::Ok)
    }

    /// Salvages a member that runs without a quorum. Such a member rarely writes; the copy fails if it does.
    pub(crate) async fn salvage_running(
        &self,
        uid: &str,
        seat_id: SeatId,
        inc: u64,
        cluster_id: ClusterId,
        is_local: bool,
    ) -> DataResult {
        let _alone = self.state.restoring.lock().await; // or both could count on the same free space
        self.cancel_exports().await; // a slow one has a file
        let size = self.ports.machine.data().await.size;
        self.has_spare_space(space::needed_to_restore(size), "to copy the member")?;
        Ok(self.salvage(uid, seat_id, inc, cluster_id, is_local, false).await?)
    }
}
