//! Makes the conditional writes of agents in pods (`docs/protocol/pods.md#writes`).
//!
//! A withdrawal, a succession and a move are all claims of the seat, so at most one follows a sign-off.

use super::{seats, text};
use crate::{
    cluster::SeatId,
    mutant::{self, Mutant},
    observation::{MemberHost, MemberProgress},
    registry::{
        Attestation, Change, ClusterRecord, Guard, Owner, RecordChange, SeatRecord, VolumeRecord,
    },
};
use alloc::{vec, vec::Vec};

/// Records the sign-off of the seat's owner. It fails once any other process has claimed the seat. `reached` lets a later
/// pod notice that the volume was put back to an older state.
pub(crate) fn sign_off(
    seat_id: SeatId,
    before: &SeatRecord,
    owner: &Owner,
    volume: VolumeRecord,
    reached: Option<MemberProgress>,
) -> Change {
    let (volume, reached) = (Some(volume.into()), reached.or(before.reached));
    let after = SeatRecord { volume, reached, ..before.clone() };
    seats::slot_change("sign off", seat_id, before, text("owner.nonce", &owner.nonce.0), after)
}

/// The claim of the volume that has signed off.
pub(crate) fn withdraw(seat_id: SeatId, before: &SeatRecord, owner: Owner) -> Change {
    Change { name: "withdraw", ..seats::claim(seat_id, before, owner, None) }
}

/// The claim of a new volume, which attests the one that has signed off unless that never had a member to start.
pub(crate) fn succeed(
    seat_id: SeatId,
    before: &SeatRecord,
    owner: Owner,
    attest: Option<Attestation>,
) -> Change {
    let mut change = Change { name: "succeed", ..seats::claim(seat_id, before, owner, None) };
    if let (Some(attest), RecordChange::Seat { after, .. }) = (attest, &mut *change.record) {
        let may_start = seats::may_start(attest.inc, &attest.instance);
        change.guard = Guard::All(vec![change.guard, may_start]);
        after.attest = Some(attest);
    }
    if mutant::is(Mutant::SuccessionUnguarded) {
        change.guard = Guard::All(Vec::new());
    }
    change
}

/// The claim of a volume that has signed off under another id, and goes on with its member.
pub(crate) fn move_volume(
    ctrl: &ClusterRecord,
    seat_id: SeatId,
    before: &SeatRecord,
    owner: Owner,
    ran: MemberHost,
) -> Change {
    let mut change = Change { name: "move volume", ..seats::claim(seat_id, before, owner, None) };
    let may_take_over = Guard::All(seats::may_take_over(ctrl, before));
    change.guard = Guard::All(vec![change.guard, may_take_over]);
    change.with_seat(|after| after.ran = Some(ran))
}
