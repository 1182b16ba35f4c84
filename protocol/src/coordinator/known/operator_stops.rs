//! Remembers when an operator stopped this machine's etcd, and when that was over.

use crate::{
    cluster::SeatId,
    observation::{OperatorStop, Process},
    registry::SeatRecord,
    time::Moment,
};
use alloc::collections::BTreeMap;

/// The stops by operators that one agent has observed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct OperatorStops {
    /// Whether etcd was stopped by an operator when its process state was last known.
    pub(crate) stands: bool,
    /// When a stop was last observed to be over.
    pub(crate) over: Option<Moment>,
    /// What each seat's record says about a stop, and since when.
    pub(crate) on_record: BTreeMap<SeatId, (Option<OperatorStop>, Moment)>,
}

impl OperatorStops {
    /// Takes a seat's record.
    pub(crate) fn read(&mut self, now: Moment, seat_id: SeatId, record: &SeatRecord) {
        let current = || (record.stopped.clone(), now);
        let known = self.on_record.entry(seat_id).or_insert_with(current);
        if known.0 != record.stopped {
            *known = current();
        }
    }

    /// Takes an observation. Returns `true` if a stop has ended since the last one. The start that ended it
    /// may have requested a restore, so the table must be read first.
    pub(crate) fn ends(&mut self, observed_at: Moment, process: Process) -> bool {
        match process {
            Process::StoppedByOperator => self.stands = true,
            Process::Unknown => {} // etcd's gate may be running
            Process::Stopped | Process::Running { .. } => {
                let ended = core::mem::take(&mut self.stands);
                self.over = if ended { Some(observed_at) } else { self.over };
                return ended;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_ends_once_and_not_while_the_process_is_unknown() {
        let (stopped, runs) = (Process::Stopped, Process::Running { quarantined: false });
        for after in [stopped, runs] {
            let mut stops = OperatorStops::default();
            assert!(!stops.ends(Moment(1), stopped), "nobody stopped it");
            assert!(!stops.ends(Moment(2), Process::StoppedByOperator));
            assert!(!stops.ends(Moment(3), Process::Unknown));
            assert_eq!(stops.over, None);
            assert!(stops.ends(Moment(4), after));
            assert!(!stops.ends(Moment(5), after));
            assert_eq!(stops.over, Some(Moment(4)));
        }
    }
}
