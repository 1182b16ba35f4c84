//! Decides about old members, the data that a restore or a replacement put aside on a node: when one is removed, and
//! to which state `restore --undo` goes back (`docs/reference/data-directory.md#old-members`).
//!
//! Before an old member is removed, its own last state is stored as a snapshot. That snapshot requires an operator's
//! adoption, so no restore chooses it: the member may have been replaced because its data was wrong.

use crate::{
    cluster::{Seat, SeatId},
    coordinator::{ClusterState, ClusterStatus},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    registry::{ApprovalReason, ClusterRecord, Phase, RestoreSource, WaitingFor, adoption},
    snapshot_checks::{rewound_after, unsound_member, was_served},
};
use alloc::{format, string::String};

/// The value of `etcd_version` that marks the manifest of an old member's snapshot.
pub const OLD_MEMBER: &str = "old member";

/// Whether an old member may be stored and removed now. A pause keeps everything as it is.
pub fn may_remove(status: &ClusterStatus, state: ClusterState) -> bool {
    let is_left_alone = status.paused.is_none() && status.request.is_none();
    state == ClusterState::Healthy && status.phase == Phase::Idle && is_left_alone
}

/// The seat whose unfinished replacement may have left an old member with writes that no snapshot has.
pub(crate) fn replaced_seat(ctrl: &ClusterRecord) -> Option<&Seat> {
    let op = ctrl.op.as_ref().filter(|op| op.removed.is_some() && op.stage.may_start())?;
    ctrl.seat(op.seat_id)
}

/// Where to look for those writes before a restore gives them up.
pub fn replaced_data_advice(ctrl: &ClusterRecord) -> Option<String> {
    Some(format!(
        "{} was being replaced, and may have newer data in .requorum/old/inc-{}-*: first try `requorum restore --from DIR \
         --dry-run` there",
        replaced_seat(ctrl)?.name,
        ctrl.inc
    ))
}

/// When to remove an old member first seen at `seen` and kept for `keep` seconds.
///
/// If `keep` is seven days, each seat waits an hour longer than the one before, so that the disks of a quorum are not
/// busy at once.
pub const fn removal_time(seen: u64, keep: u64, seat_id: SeatId) -> u64 {
    seen.saturating_add(keep).saturating_add(keep / 168 * seat_id.0 as u64)
}

/// The snapshot with the last state of an ended incarnation: the one that Raft would elect. It may be doubtful
/// because keys are gone, which may be just what the operator wants back.
pub fn last_state(catalogue: &[Manifest]) -> Option<&Manifest> {
    last_of(catalogue.iter())
}

/// Like `last_state`, but only for the recorded history. A rewound cluster may have saved a snapshot before the rewind
/// was detected.
pub fn last_recorded_state(catalogue: &[Manifest]) -> Option<&Manifest> {
    let served = catalogue.iter().filter(|it| was_served(it)).map(|it| it.revision).max();
    last_of(
        catalogue
            .iter()
            .filter(|it| it.reason != SnapshotTrigger::Adopted && Some(it.revision) >= served),
    )
}

/// The last state before the cluster was rewound, if the restore took a snapshot from after that.
pub fn state_before_rewind<'a>(
    ctrl: &ClusterRecord,
    catalogue: &'a [Manifest],
) -> Option<&'a Manifest> {
    let source = restored(ctrl, catalogue)?;
    let before = last_recorded_state(catalogue)?;
    let last = rewound_after(before, catalogue, &ctrl.adopted)?;
    (source.taken > before.taken && source.revision <= last.revision).then_some(before)
}

/// Whether the restore took the data of another member than `name` while their data differed. Their revisions can't be
/// compared then.
pub fn may_differ_from_source(ctrl: &ClusterRecord, name: &str, catalogue: &[Manifest]) -> bool {
    restored(ctrl, catalogue).zip(ctrl.seat_named(name)).is_some_and(|(source, seat)| {
        ctrl.opened
            && source.taken_by != seat.id
            && unsound_member(source.inc, catalogue, &ctrl.adopted).is_some()
    })
}

/// Whether the present incarnation has another source than its predecessor had. If that source is older than the
/// predecessor, an undo must also look at earlier incarnations. `planned`: the source in each plan of the predecessor;
/// `None` for an unreadable plan.
pub fn went_further_back(ctrl: &ClusterRecord, planned: &[Option<&RestoreSource>]) -> bool {
    let differs = |it: &Option<&RestoreSource>| {
        it.zip(ctrl.source.as_ref()).is_some_and(|(then, now)| then.object != now.object)
    };
    !planned.is_empty() && planned.iter().all(differs)
}

/// Whether the last restore took the whole logs of enough members of incarnation `inc` to have each acknowledged write.
/// Another member's log can still be longer.
pub fn kept_acknowledged_writes(ctrl: &ClusterRecord, inc: u64) -> bool {
    ctrl.predecessor()
        .is_some_and(|it| it.inc == inc && it.was_intact && !it.is_named && it.loss == 0)
}

fn restored<'a>(ctrl: &ClusterRecord, catalogue: &'a [Manifest]) -> Option<&'a Manifest> {
    catalogue.iter().find(|it| ctrl.source.as_ref().is_some_and(|source| is_source(source, it)))
}

fn is_source(source: &RestoreSource, manifest: &Manifest) -> bool {
    source.object.as_ref().is_some_and(|pin| pin.key == manifest.data)
}

fn last_of<'a>(manifests: impl Iterator<Item = &'a Manifest>) -> Option<&'a Manifest> {
    let is_its_state = |manifest: &&Manifest| {
        let is_own =
            manifest.reason != SnapshotTrigger::Adopted || manifest.etcd_version == OLD_MEMBER;
        is_own && !matches!(manifest.doubt, Some(Doubt::Corrupt | Doubt::Differs))
    };
    manifests.filter(is_its_state).max_by_key(|it| (it.last_entry(), it.revision))
}

/// Whether the restore from `source` kept all of a state with this revision.
///
/// If so, an undo would only lose what was written since. The revisions of an adopted file can't be compared. If the
/// source's manifest is gone, the source counts as the cluster's own.
pub fn was_restored(revision: u64, source: &RestoreSource, catalogue: &[Manifest]) -> bool {
    let found = catalogue.iter().find(|it| is_source(source, it));
    let is_marked = last_state(catalogue)
        .is_some_and(|it| it.doubt == Some(Doubt::Rewound) && !is_source(source, it));
    let is_rewound =
        is_marked || found.is_some_and(|it| rewound_after(it, catalogue, &[]).is_some());
    found.is_none_or(|it| it.reason != SnapshotTrigger::Adopted)
        && !is_rewound
        && revision <= source.revision
}

/// Whether going back to this revision of incarnation `inc` gains nothing. A stuck restore may need the same state from
/// another file, but never an older one. That holds too if an earlier undo adopted its source from another node.
pub fn is_undo_useless(
    ctrl: &ClusterRecord,
    inc: u64,
    revision: u64,
    catalogue: &[Manifest],
) -> bool {
    let Some(source @ RestoreSource { object: Some(object), .. }) = &ctrl.source else {
        return true;
    };
    let is_kept =
        Manifest::inc_of(&object.key) == Some(inc) && was_restored(revision, source, catalogue);
    // The source is lost, or was never uploaded, and the agents have nothing as good.
    let proposal = ctrl.parked_question().and_then(|it| it.proposal);
    let has_nothing = ctrl.parked == Some(WaitingFor::Approval(ApprovalReason::NoSource));
    let is_missing = restored(ctrl, catalogue).is_none();
    if is_kept && is_missing && (has_nothing || proposal.is_some_and(|it| it.revision < revision)) {
        return false;
    }
    if ctrl.opened {
        return is_kept;
    }
    let is_replacement =
        adoption::find(&ctrl.adopted, &object.sha256).is_some_and(|it| it.inc > inc);
    (is_kept || is_replacement) && revision < source.revision
}
