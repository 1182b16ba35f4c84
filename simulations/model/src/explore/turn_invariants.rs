//! Checks the invariants of one turn of an agent (`docs/protocol.md#invariants`).

use super::{
    agent::{TurnState, TurnView},
    machine::ModelMachine,
};
use protocol::{
    cluster::quorum,
    registry::Phase,
    registry::{ClusterRecord, RecordChange},
    turn::{Effect, MachineEffect, TableEffect},
    vote::Health,
};

pub(super) const FORBIDDEN_START: &str = "S6 a fence marker holds until its attempt is aborted";
pub(super) const PRESERVED: &str = "S16 the data of members is kept";
pub(super) const HEALTHY: &str = "S20 a member that sees a quorum is not fenced";
const TOO_EARLY: &str = "S28 an attempt begins early only if lost data blocks a quorum";
const NO_HALF: &str = "L13 an attempt in a partition names a half";
const OTHER_HALF: &str = "L13 only the named half is fenced";

/// The invariant that a turn breaks, if any.
pub(super) fn broken_by(
    view: &TurnView<'_>,
    before: &ModelMachine,
    turn: &TurnState<'_>,
) -> Option<&'static str> {
    let ctrl = view.records.ctrl.as_ref()?;
    let sees_quorum = before
        .running()
        .is_some_and(|member| view.has_quorum && Some(member.cluster) == ctrl.cluster_id);
    let seat = &view.records.seats[before.seat].1;
    let adopts = |attempt| seat.fence.as_ref().is_some_and(|fence| fence.attempt >= attempt);
    let retires = turn
        .requested
        .iter()
        .any(|effect| matches!(effect, Effect::Machine(MachineEffect::Retire(_))));
    let consents = sees_quorum && ctrl.opened && !retires;
    let serves = before.run.as_ref().is_some_and(|run| !run.quarantined);
    let lost = view.votes.iter().filter(|vote| vote.health == Health::DataLost).count();
    let may_wait = ctrl.members.len().saturating_sub(lost) >= quorum(ctrl.members.len());
    for effect in &turn.requested {
        let begun = begun_attempt(effect);
        let is_split = view.votes.iter().filter(|it| it.health == Health::NoQuorum).count()
            == ctrl.members.len();
        if is_split
            && view.answering.is_none()
            && begun.is_some_and(|it| it.has_witness() && it.witness == ctrl.witness)
        {
            return Some(NO_HALF);
        }
        if begun.is_some() && view.only_early && may_wait {
            return Some(TOO_EARLY);
        }
        if let Effect::Machine(MachineEffect::WriteFenceMarker(marker)) = effect {
            let known = before.marker().is_some_and(|kept| kept >= *marker);
            let stands_by = ctrl
                .named_half()
                .is_some_and(|half| half.iter().all(|id| usize::from(id.0) != before.seat));
            if stands_by && marker.attempt == ctrl.attempt {
                return Some(OTHER_HALF);
            }
            if consents && !known && !adopts(marker.attempt) {
                return Some(HEALTHY);
            }
        }
        let stops = *effect == Effect::Machine(MachineEffect::Stop)
            && ctrl.phase == Phase::Fencing
            && serves;
        if stops && consents && !before.is_forbidden(ctrl.inc) && !adopts(ctrl.attempt) {
            return Some(HEALTHY);
        }
        if let Effect::Machine(MachineEffect::RemoveFenceMarker(marker)) = effect {
            let aborted = ctrl.aborted.is_some_and(|aborted| {
                (aborted.inc, ctrl.inc) == (marker.inc, marker.inc)
                    && aborted.attempt >= marker.attempt
            });
            if !aborted {
                return Some(FORBIDDEN_START);
            }
        }
    }
    if turn.forbidden_start {
        return Some(FORBIDDEN_START);
    }
    let kept = |machine: &ModelMachine| {
        let volume = machine.volume.as_ref();
        volume.map_or(0, |volume| volume.aside.len() + usize::from(volume.member.is_some()))
    };
    (kept(&turn.machine) < kept(before)).then_some(PRESERVED)
}

/// The cluster record after `effect`, if that begins an attempt.
fn begun_attempt(effect: &Effect) -> Option<&ClusterRecord> {
    let Effect::Table(TableEffect::Write(change)) = effect else { return None };
    let RecordChange::Ctrl { after, .. } = &*change.record else { return None };
    (change.name == "start fencing").then_some(after)
}
