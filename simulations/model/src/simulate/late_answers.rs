//! Determines results that are not known before the answer arrives: whether a proposal was committed
//! meanwhile, and what a read of several rows shows if they change in between.

use super::Sim;
use protocol::{cluster::ClusterId, registry::Records, turn::Outcome};
use std::sync::Arc;

/// An answer on its way.
pub(super) struct Answer {
    pub(super) result: Deferred,
    /// The call is a seal, whose empty entry is proposed once its update is committed.
    pub(super) lacks_empty_entry: bool,
    /// Whether the machine held diverged data when the call was carried out.
    pub(super) is_of_branch: bool,
    /// Whether it read records that showed [another log](Sim::faces_another_log).
    pub(super) shows_another_log: bool,
}

/// The result of a call.
pub(super) enum Deferred {
    /// The result is known.
    Ready(Outcome),
    /// The result is `then` if the entry at `index` and `term` was committed, else a timeout.
    Proposed { cluster: ClusterId, index: usize, term: u64, then: Outcome },
    /// The rows as they were. Some are read again when the answer arrives.
    Torn { uid: String, records: Arc<Records> },
}

impl Sim {
    pub(super) fn resolve(&mut self, answer: Deferred) -> Outcome {
        match answer {
            Deferred::Ready(outcome) => outcome,
            Deferred::Proposed { cluster, index, term, then } => {
                let done = self.history.is_committed(cluster, index, term);
                if done { then } else { Outcome::unavailable("etcd did not answer in time") }
            }
            Deferred::Torn { uid, mut records } => {
                let now = self.table.records(&uid);
                let torn = Arc::make_mut(&mut records);
                if self.rng.bool() {
                    torn.ctrl = now.ctrl.clone();
                }
                for (seat_id, record) in now.seats.iter().cloned() {
                    if self.rng.bool() {
                        continue;
                    }
                    match torn.seats.iter_mut().find(|(at, _)| *at == seat_id) {
                        Some(row) => row.1 = record,
                        None => torn.seats.push((seat_id, record)),
                    }
                }
                torn.seats.sort_by_key(|(seat_id, _)| *seat_id);
                Outcome::Records(records)
            }
        }
    }
}
