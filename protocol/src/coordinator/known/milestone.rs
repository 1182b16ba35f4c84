//! How far a restore or a membership change has come, according to the records.

use crate::{
    cluster::SeatId,
    registry::{ClusterRecord, Phase, Records, Stage},
};

/// The parts of the records that change when an operation makes progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Milestone {
    phase: Phase,
    attempt: u64,
    is_requested: bool,
    awaits_operator: bool,
    approvals: usize,
    /// The number of fences, salvages, restored members and started members.
    seat_steps: usize,
    changed_seat: Option<SeatId>,
    stage: Option<Stage>,
}

impl Milestone {
    pub(crate) fn of(ctrl: &ClusterRecord, records: &Records) -> Self {
        // The records of a finished restore change when an agent claims its seat again.
        let seats = records.seats.iter().filter(|_| ctrl.phase != Phase::Idle);
        let steps = seats.flat_map(|(_, seat)| {
            let restore = seat.restore.as_ref().filter(|it| !it.failed);
            [
                seat.fence.as_ref().map(|it| it.attempt),
                seat.salvage.as_ref().map(|it| it.attempt),
                restore.map(|it| it.attempt),
                restore.filter(|it| it.started.is_some()).map(|it| it.attempt),
            ]
        });
        Self {
            phase: ctrl.phase,
            attempt: ctrl.attempt,
            is_requested: ctrl.request.is_some(),
            awaits_operator: ctrl.paused.is_some() || ctrl.parked.is_some(),
            approvals: ctrl.approved.len(),
            seat_steps: steps.filter(|attempt| *attempt == Some(ctrl.attempt)).count(),
            changed_seat: ctrl.op.as_ref().map(|op| op.seat_id),
            stage: ctrl.op.as_ref().map(|op| op.stage),
        }
    }

    /// Whether this is progress after `earlier`. A replacement that starts over makes none until it passes the stage
    /// at which it failed.
    pub(crate) fn is_beyond(self, earlier: Self) -> bool {
        let repeats = self.stage < earlier.stage && earlier.stage.is_some_and(Stage::may_start);
        earlier != if repeats { Self { stage: earlier.stage, ..self } } else { self }
    }
}
