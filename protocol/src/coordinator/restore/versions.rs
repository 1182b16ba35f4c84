//! Excludes a node from a restore if its etcd is too old for the snapshot (docs/protocol/mixed-versions.md#versions-of-etcd).
//!
//! In: the versions in the votes, and the version that the manifest or the tested file names. A restore after a lost
//! quorum goes on without such nodes. A rollback does not begin, because it would end members that serve clients.

use crate::{
    cluster::SeatId,
    coordinator::cluster_view::{ClusterView, Step},
    manifest::Manifest,
    reason::{Reason, ReasonCode},
    registry::{Phase, RestoreRequest, RestoreSource},
    source,
    time::Moment,
    turn::DataEffect,
    version::{EtcdVersion, InstalledVersions},
    vote::Health,
};
use alloc::{format, string::String};

impl ClusterView<'_> {
    /// This node's versions. If a script or a container starts etcd, only the running member tells its version.
    pub(crate) fn my_versions(&self) -> InstalledVersions {
        let installed = self.observation.versions;
        let running = || EtcdVersion::parse(&self.answer()?.version);
        InstalledVersions { etcd: installed.etcd.or_else(running), ..installed }
    }

    /// The source with the minimum etcd version that a test read from its file. Manifests of earlier agents lack it.
    pub(super) fn as_tested(&self, source: RestoreSource) -> RestoreSource {
        let tested = source
            .object
            .as_ref()
            .and_then(|pin| self.core.known.snapshots.min_etcd.get(&pin.sha256));
        RestoreSource { min_etcd: tested.copied().or(source.min_etcd), ..source }
    }

    /// Why a node can't open a snapshot that needs this version.
    pub(super) fn too_old(&self, seat_id: SeatId, needed: Option<EtcdVersion>) -> Option<String> {
        let versions =
            if seat_id == self.seat_id { self.my_versions() } else { self.vote(seat_id)?.versions };
        versions.too_old_for(needed)
    }

    /// Why a rollback to a snapshot that needs this etcd version may not begin.
    pub(super) fn refuse_rollback(&self, needed: Option<EtcdVersion>) -> Option<Reason> {
        if let Some(nodes) = self.about_seats(|seat_id| self.missing_keys(seat_id)) {
            return Some(Reason::new(ReasonCode::SettingsConflict, nodes));
        }
        let nodes = self.about_seats(|seat_id| self.too_old(seat_id, needed))?;
        let abort = if self.ctrl.request.is_some() { "run `requorum abort` and " } else { "" };
        let text = format!("{nodes}. Upgrade etcd there first, or {abort}choose another snapshot");
        Some(Reason::new(ReasonCode::EtcdTooOld, text))
    }

    /// Reads the manifest that a rollback names, unless that was done at `since` or later. Then waits if a node is
    /// too old for it.
    pub(crate) fn check_rollback(&self, request: &RestoreRequest, since: Moment) -> Option<Step> {
        let is_ours = |key: &&String| request.rollback && Manifest::is_key(key, self.ctrl.inc);
        let key = request.source.as_ref().filter(is_ours)?;
        let read = self.core.known.snapshots.catalogue.as_ref();
        let Some(read) = read.filter(|read| read.asked >= since && read.pointers.contains(key))
        else {
            let mut pointers = self.pointers();
            pointers.push(key.clone());
            let effect = DataEffect::ReadCatalogue { inc: self.ctrl.inc, pointers };
            return Step::act(
                effect,
                ReasonCode::Requested,
                "reads which etcd the requested snapshot needs",
            );
        };
        let manifest = read.manifests.iter().find(|manifest| manifest.key() == *key)?;
        self.refuse_rollback(manifest.min_etcd).map(Step::Wait)
    }

    /// Tests the file of a rollback before this node stops its etcd, if the manifest names no version and a newer etcd
    /// than this node's took the snapshot. Call it after [`Self::check_rollback`].
    pub(super) fn check_rollback_file(
        &self,
        request: &RestoreRequest,
        since: Moment,
    ) -> Option<Step> {
        let key = request.source.as_ref().filter(|_| request.rollback)?;
        let manifests = &self.core.known.snapshots.catalogue.as_ref()?.manifests;
        let manifest = manifests.iter().find(|it| it.min_etcd.is_none() && it.key() == *key)?;
        let EtcdVersion(major, minor, _) = EtcdVersion::parse(&manifest.etcd_version)?;
        self.too_old(self.seat_id, Some(EtcdVersion(major, minor, 0)))?;
        let source = self.as_tested(source::from_manifest(manifest, 0));
        let untested = self.proven(&source, since).err();
        untested.or_else(|| self.refuse_rollback(source.min_etcd).map(Step::Wait))
    }

    /// Reports the nodes that are missing in a restored cluster because of their version.
    pub(crate) fn report_old_versions(&self) -> Option<Step> {
        // A cluster that was complete may have been downgraded since.
        let restores = !self.ctrl.opened || matches!(self.ctrl.phase, Phase::Open | Phase::Healing);
        let source = self.ctrl.source.as_ref().filter(|_| restores)?;
        let nodes = self.about_seats(|seat_id| {
            self.vote(seat_id).filter(|vote| vote.health != Health::Healthy)?;
            self.too_old(seat_id, source.min_etcd)
        })?;
        Step::wait(
            ReasonCode::EtcdTooOld,
            format!("{nodes}. Upgrade etcd there, and the node joins automatically"),
        )
    }
}
