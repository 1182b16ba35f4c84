//! Makes a snapshot of an old member's last state: for `restore --undo`, and before the member is removed.

use super::publish::SnapshotOrigin;
use crate::{
    driver::{
        failures::bad,
        snapshot::{
            SnapshotPorts, SnapshotStore, restore::rehearse, space, temporary_file::TemporaryFile,
        },
    },
    report::progress::ProgressMeter,
};
use agent_ports::{
    old_members::{OldMember, OldMembers},
    snapshots::SalvagedData,
};
use protocol::{
    cluster::SeatId,
    manifest::{Manifest, SnapshotTrigger},
    old_members::OLD_MEMBER,
    turn::Failure,
};
use std::sync::Arc;

impl SnapshotStore {
    /// A store for the old member, with its own state. Its temporary files and etcds are separate from a recovery's.
    fn for_old_member(&self, all: &dyn OldMembers, old: &OldMember) -> Self {
        let ports = SnapshotPorts { snapshots: all.tools(old), ..self.ports.clone() };
        Self::new(ports, self.config.clone())
    }

    /// Writes the old member's last state to a temporary file. The member itself is only read.
    pub(crate) async fn salvage_old_member(
        &self,
        all: &dyn OldMembers,
        old: &OldMember,
    ) -> Result<(TemporaryFile, SalvagedData), Failure> {
        let separate = self.for_old_member(all, old);
        separate.ports.snapshots.clear_scratch().await?;
        self.has_space(space::needed(old.bytes), "to copy an old member")?;
        let file = separate.scratch();
        let _work = self.begin_work("reads the old member", 0);
        let salvaged = separate.ports.snapshots.salvage(&file.0).await?;
        Ok((file, salvaged))
    }

    /// Writes a checked snapshot of the database in `old`, or else of the one in place, without reading any log.
    pub(crate) async fn copy_database(
        &self,
        old: Option<(&dyn OldMembers, &OldMember)>,
    ) -> Result<TemporaryFile, Failure> {
        let separate = old.map(|(all, old)| self.for_old_member(all, old));
        let store = separate.as_ref().unwrap_or(self);
        let file = store.scratch();
        let _work = self.begin_work("reads the old member's database", 0);
        store.ports.snapshots.salvage_database(&file.0, 0).await?;
        store.check_file(&file.0).await?;
        Ok(file)
    }

    /// Stores the old member's last state among the snapshots of incarnation `inc`, and rehearses that snapshot.
    pub(crate) async fn store_old_member(
        &self,
        uid: &str,
        seat_id: SeatId,
        inc: u64,
        all: &Arc<dyn OldMembers>,
        old: &OldMember,
    ) -> Result<Manifest, Failure> {
        all.check_removable(old).map_err(|why| bad(why.to_string()))?;
        let (cluster_id, member_id) =
            all.owner(old).map_err(|why| bad(format!("its log can't be read: {why}")))?;
        // `status` shows only the progress of a recovery
        let quiet = Self { progress: ProgressMeter::default(), ..self.clone() };
        let (file, salvaged) = quiet.salvage_old_member(&**all, old).await?;
        let separate = self.for_old_member(&**all, old);
        // checked first, because agents can't delete an upload; the file is removed before the rehearsal
        let size = std::fs::metadata(&file.0).map_or(old.bytes, |file| file.len());
        self.has_space(rehearse::space_needed(size) - size, "to rehearse an old member")?;
        let (data, inspected) = separate.store_file(uid, inc, &file.0).await?;
        drop(file);
        let origin = SnapshotOrigin {
            inc,
            revision: inspected.revision,
            last: salvaged.last,
            committed: true, // so that it is not doubtful, and no restore asks about it
            cluster_id,
            member: Some(member_id),
            etcd_version: OLD_MEMBER.into(),
            min_etcd: inspected.min_etcd,
            reason: SnapshotTrigger::Adopted,
        };
        let manifest = separate.publish_without_comparison(uid, seat_id, &data, origin).await?;
        separate.rehearse(uid, &manifest).await?;
        Ok(manifest)
    }
}
