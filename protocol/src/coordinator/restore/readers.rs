//! Finds the nodes that can't read or decrypt snapshots, so that no restore counts on them
//! (docs/protocol/checks.md#readable-by-every-node).

use crate::{
    checks::{Fault, SavedSnapshot},
    cluster::SeatId,
    coordinator::cluster_view::ClusterView,
    registry::RestoreSource,
};
use alloc::{format, string::String, vec::Vec};

impl ClusterView<'_> {
    /// Whether the reports of two seats show that `reader` can't decrypt what `writer` saves.
    fn lacks_key(&self, reader: SeatId, writer: SeatId) -> bool {
        let keys = |seat_id| Some(&self.checks()?.report_of(self, seat_id)?.keys);
        keys(reader).zip(keys(writer)).is_some_and(|(reader, writer)| !reader.reads(writer))
    }

    /// Says whose snapshots a node can't decrypt, as far as both agents run.
    pub(crate) fn missing_keys(&self, reader: SeatId) -> Option<String> {
        self.vote(reader)?;
        let writers = self.ctrl.seats.iter().filter(|it| self.vote(it.id).is_some());
        let names =
            Vec::from_iter(writers.filter(|it| self.lacks_key(reader, it.id)).map(|it| &*it.name));
        (!names.is_empty()).then(|| cannot_decrypt(&names.join(", ")))
    }

    /// Why a node can't read this snapshot, if that is known.
    pub(super) fn cannot_read(&self, reader: SeatId, source: &RestoreSource) -> Option<String> {
        let report = self.checks()?.report_of(self, reader)?;
        let (known, data) = (&self.core.known, &source.object.as_ref()?.key);
        let listed = known.snapshots.catalogue.iter().chain(&known.snapshots.ended);
        let manifest = listed.flat_map(|it| &it.manifests).find(|it| it.data == *data)?;
        let snapshot = SavedSnapshot::of(manifest);
        // A vote names a snapshot of the same process, whose recipients do not change. Older ones may have others.
        let voted = known.votes.last(manifest.taken_by).and_then(|vote| vote.manifest.as_ref());
        let salvaged =
            self.records.salvages().any(|(_, it)| it.manifest.as_ref() == Some(&snapshot.key));
        let has_these_keys = salvaged || voted.is_some_and(|key| *key <= snapshot.key);
        if has_these_keys && self.lacks_key(reader, manifest.taken_by) {
            return Some(cannot_decrypt(&self.name(manifest.taken_by)));
        }
        let failure = report.failed_look.as_ref().filter(|it| it.fault == Fault::Unreadable)?;
        failure.is_of(&[snapshot]).then(|| format!("it can't read the snapshot: {}", failure.why))
    }
}

fn cannot_decrypt(writers: &str) -> String {
    format!(
        "it can't decrypt the snapshots of {writers}: add their identities to its REQUORUM_SNAPSHOT_IDENTITY_FILE"
    )
}
