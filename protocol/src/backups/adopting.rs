//! Decides whether an operator may still adopt a snapshot, and what that leads to. The command line asks
//! before it copies anything, and the coordinator asks again when the command arrives.
//!
//! A restore chooses among the snapshots of one incarnation ([`source::lineage`]). Until a restored
//! incarnation is open to clients, that is the old one: if its chosen snapshot can't be read, the next one is
//! used. After that the source never changes.

use crate::{
    manifest::Manifest,
    reason::{Reason, ReasonCode},
    registry::ClusterRecord,
    snapshot_checks, source,
};

/// Why a snapshot of incarnation `inc` can't be adopted, if so, and what to do instead.
pub fn refusal(ctrl: &ClusterRecord, inc: u64) -> Option<Reason> {
    let lineage = source::lineage(ctrl);
    let text = if ctrl.inc == 0 {
        "the cluster has no incarnation yet; run this again once `requorum status` shows one".into()
    } else if inc == lineage {
        return None;
    } else if inc < lineage {
        alloc::format!(
            "incarnation {inc} has ended; to go back to one of its snapshots, run `requorum restore --rollback \
             --from KEY --because TEXT`"
        )
    } else {
        alloc::format!(
            "until incarnation {} is open to clients, only snapshots of incarnation {lineage} can be restored; \
             `requorum snapshot ls` shows them",
            ctrl.inc
        )
    };
    Some(Reason::new(ReasonCode::DoubtfulSnapshot, text))
}

/// Whether a restore may choose this snapshot even if nobody adopts it. After the commit this is always false, because
/// the rules for fallbacks apply ([`source::next_older`]).
pub fn is_free(ctrl: &ClusterRecord, manifest: &Manifest) -> bool {
    source::lineage(ctrl) == ctrl.inc && snapshot_checks::is_trusted(manifest, &ctrl.adopted)
}

/// The answer to an operator who adopted a snapshot.
pub fn accepted(ctrl: &ClusterRecord) -> Reason {
    let lineage = source::lineage(ctrl);
    let pinned = ctrl.source.as_ref().filter(|_| lineage != ctrl.inc);
    match pinned {
        None => Reason::new(ReasonCode::Requested, "recorded: this snapshot may be restored"),
        Some(source) => {
            let text = alloc::format!(
                "recorded: incarnation {} is already being restored from revision {}; this snapshot may be \
                 used if that one can't be read, after newer ones of this cluster that are not doubtful",
                ctrl.inc,
                source.revision
            );
            Reason::new(ReasonCode::Requested, text)
        }
    }
}
