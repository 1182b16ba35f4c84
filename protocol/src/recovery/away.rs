//! The commands `away` and `away --cancel`, and what their record means
//! (`docs/protocol/witness.md#members-that-are-away`).

use crate::{
    cluster::{SeatId, ids_of},
    observation::Identity,
    reason::{Reason, ReasonCode},
    registry::{Change, ClusterRecord, Records, Witness},
    witness::switch,
};
use alloc::format;

impl ClusterRecord {
    /// Whether a seat is to have no voter.
    pub fn is_away(&self, seat_id: SeatId) -> bool {
        self.witness.as_ref().is_some_and(|it| it.away.contains_key(&seat_id))
    }

    /// Whether that lasts until its node reboots.
    pub fn is_away_on_request(&self, seat_id: SeatId) -> bool {
        self.witness.as_ref().is_some_and(|it| matches!(it.away.get(&seat_id), Some(Some(_))))
    }

    /// Whether a seat is away, and neither the quorum nor a failover needs its node any more.
    pub fn is_out(&self, seat_id: SeatId) -> bool {
        let is_sealed = self.witness.as_ref().is_some_and(|it| it.sealed == ids_of(&self.members));
        self.is_away(seat_id)
            && !self.is_member(seat_id)
            && !is_changing(self, seat_id)
            && (is_sealed || !self.members.len().is_multiple_of(2))
    }
}

/// Whether a seat's member is being changed, or its removal is not sealed yet.
pub(crate) fn is_changing(ctrl: &ClusterRecord, seat_id: SeatId) -> bool {
    match &ctrl.op {
        Some(op) => op.seat_id == seat_id,
        None => {
            !ctrl.is_member(seat_id) && ctrl.intent.iter().flatten().any(|it| it.seat_id == seat_id)
        }
    }
}

/// The write of `away` on the node `me`.
///
/// # Errors
/// Why the command is refused.
pub fn announce(ctrl: &ClusterRecord, records: &Records, me: &Identity) -> Result<Change, Reason> {
    let name = &me.name;
    let (mut witness, seat_id) = find(ctrl, name)?;
    witness.away.insert(seat_id, Some(me.boot_id.clone()));
    let why = if records.seat(seat_id).owner.as_ref().is_none_or(|it| it.instance != me.instance) {
        format!("this machine does not have the seat of {name}: run the command on that node")
    } else if ctrl.voters_with_agents().all(|it| witness.away.contains_key(&it.seat_id)) {
        format!("{name} is the last voter: first let another node rejoin")
    } else {
        return switch(ctrl, Some(witness));
    };
    Err(Reason::new(ReasonCode::ReplaceWaits, why))
}

/// The write of `away --cancel`.
///
/// # Errors
/// Why the command is refused.
pub fn withdraw(ctrl: &ClusterRecord, name: &str) -> Result<Change, Reason> {
    let (mut witness, seat_id) = find(ctrl, name)?;
    // A removal can't be taken back, so the node's agent ends the absence afterwards.
    if witness.away.remove(&seat_id).is_some() && is_changing(ctrl, seat_id) {
        witness.away.insert(seat_id, None);
    }
    switch(ctrl, Some(witness))
}

fn find(ctrl: &ClusterRecord, name: &str) -> Result<(Witness, SeatId), Reason> {
    let seat = ctrl.seat_named(name).ok_or_else(|| Reason::unknown_seat(name))?;
    let text =
        "a node can be away only in witness mode, which is off: see `requorum witness on --help`";
    let witness =
        ctrl.witness.clone().ok_or_else(|| Reason::new(ReasonCode::SettingsConflict, text))?;
    Ok((*witness, seat.id))
}
