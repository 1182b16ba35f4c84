//! How the records follow members and machines that come and go (`docs/protocol/membership.md#membership`).

use super::{ClusterRecord, Records, RestoreRequest, SeatRecord, Stage};
use crate::{
    cluster::{Instance, Member, MemberId, Seat, SeatId, ids_of},
    limits::SLOTS_MAX,
    observation::PersistentState,
};
use alloc::vec::Vec;

/// All seat numbers.
pub(crate) fn seat_numbers() -> impl DoubleEndedIterator<Item = SeatId> + Clone {
    (0..SLOTS_MAX as u8).map(SeatId)
}

impl SeatRecord {
    /// Whether `machine` was attested to be gone, in any incarnation, and has run no member since.
    pub fn is_gone(&self, machine: &Instance) -> bool {
        let Some(attest) = self.attest.as_ref().filter(|it| it.instance == *machine) else {
            return false;
        };
        self.ran.as_ref().is_none_or(|ran| ran.inc <= attest.inc || ran.instance != *machine)
    }

    /// Whether `machine` owns the seat or may start its member, and is not gone.
    pub(crate) fn is_held_by(&self, machine: &Instance, inc: u64) -> bool {
        let owns = self.owner.as_ref().is_some_and(|owner| owner.instance == *machine);
        (owns || self.starter(inc) == Some(machine)) && !self.is_gone(machine)
    }

    /// Whether the seat's machine is gone, and no other one has claimed the seat.
    pub(crate) fn is_vacant(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| self.is_gone(&owner.instance))
    }
}

impl RestoreRequest {
    /// Whether the request comes from `restore --without`, which accepts a restore on the remaining nodes alone.
    pub(crate) const fn accepts_fewer(&self) -> bool {
        !self.rollback && !self.scope.is_empty()
    }
}

impl ClusterRecord {
    /// Whether a member that an agent has recorded in this incarnation is no longer part of it.
    pub(crate) fn has_removed(&self, id: MemberId) -> bool {
        self.drift.is_none()
            && self.members.iter().all(|member| member.id != id)
            && self.unattended.iter().all(|member| member.id != id)
            && self.op.as_ref().is_none_or(|op| ![op.added, op.removed].contains(&Some(id)))
    }

    /// The seat that an operator has asked to remove.
    pub(crate) fn leaving(&self) -> Option<SeatId> {
        self.op.as_ref().filter(|op| op.stage == Stage::Leaving).map(|op| op.seat_id)
    }

    /// The record with this seat removed. The seat must have no voter.
    pub(crate) fn without_seat(mut self, seat_id: SeatId) -> Self {
        self.seats.retain(|seat| seat.id != seat_id);
        self.outdated_urls.retain(|(of, _)| *of != seat_id);
        self.request.iter_mut().for_each(|request| request.scope.retain(|of| *of != seat_id));
        self
    }

    /// The record with these voters, and without the seats of those that have left.
    ///
    /// A removed member may never learn of its removal. If an even number of voters remains, half of them and that
    /// member are a quorum of the previous configuration, so that configuration stays on record for fences to block.
    pub(crate) fn with_voters(&self, records: &Records, members: Vec<Member>) -> Self {
        if ids_of(&members) == ids_of(&self.members) {
            return Self { members, ..self.clone() };
        }
        let mut left = self.members.clone();
        left.retain(|old| members.iter().all(|member| member.id != old.id));
        let mut after = Self { members, intent: None, ..self.clone() };
        for old in &left {
            if self.seat(old.seat_id).is_some() && !after.is_member(old.seat_id) {
                after = after.without_seat(old.seat_id);
            }
        }
        left.retain(|old| {
            self.seat(old.seat_id).is_none() || !records.is_attested(old.seat_id, self.inc)
        });
        if let Some(old) = left.first().filter(|_| after.members.len().is_multiple_of(2)) {
            // Use an unused seat number, so that no fence covers this member.
            let mut numbers = [old.seat_id].into_iter().chain(seat_numbers());
            let free = numbers.find(|id| after.seat(*id).is_none() && !after.is_member(*id));
            let old = free.map(|seat_id| Member { seat_id, id: old.id });
            after.intent = old.map(|old| after.members.iter().copied().chain([old]).collect());
        }
        after
    }
}

impl Records {
    /// The seat stored in a machine's durable state, unless it was removed or now belongs to another machine's member.
    pub fn seat_of(&self, machine: &Instance, state: &PersistentState) -> Option<&Seat> {
        let seat = self.ctrl.as_ref()?.seat(state.seat_id?)?;
        let SeatRecord { owner, ran, .. } = self.seat(seat.id);
        let has_run = ran.as_ref().is_some_and(|ran| {
            let remembered = state.ran.as_ref().map(|it| it.member_id);
            ran.instance == *machine || remembered == Some(ran.member_id)
        });
        (has_run || owner.as_ref().is_some_and(|it| it.instance == *machine)).then_some(seat)
    }
}
