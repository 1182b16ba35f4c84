//! All records of a cluster, as one consistent read of the lock table returned them.

use super::{ClusterRecord, Salvage, SeatRecord};
use crate::{
    cluster::SeatId,
    mutant::{self, Mutant},
    observation::{MemberHost, TableState},
    time::Span,
};
use alloc::{string::String, vec::Vec};

/// The agent that saves snapshots for the whole cluster. It has a record of its own, so that saving and
/// decisions don't interfere (`docs/protocol/snapshots.md#saving-snapshots`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Saver {
    /// Its seat.
    pub member: SeatId,
    /// A random value that changes with each claim or renewal. It shows the other agents that the saver is alive,
    /// without comparing clocks.
    pub rvn: String,
    /// The chain of snapshots that it extends. Each new saver begins a new one, because the database files of
    /// two members have hardly a block in common.
    pub chain: String,
    /// The interval at which the saver renews its claim. It grows if saves take long.
    pub period: Span,
    /// The earlier savers that have not saved since their claim, in order and without duplicates. They are skipped
    /// until some agent has saved. Includes the saver's own seat if an earlier process there never renewed its claim.
    pub passed: Vec<SeatId>,
}

/// All records of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Records {
    /// The cluster record, if there is one for this uid.
    pub ctrl: Option<ClusterRecord>,
    /// The records of the seats.
    pub seats: Vec<(SeatId, SeatRecord)>,
    /// The agent that saves snapshots, if there has been one.
    pub save: Option<Saver>,
    /// The record `save` exists, but this version can't read it. Then no agent saves periodically; all else works.
    pub save_unreadable: bool,
    /// A lower bound on the cluster record's state, derived from the plans and snapshots in the bucket. It is read
    /// once, by an agent whose machine has no state of its own.
    pub in_bucket: TableState,
    /// The records are one object in the bucket, so each write costs as much as a vote.
    pub is_one_object: bool,
}

impl Records {
    /// The record of `seat_id`; an empty one if it was never written.
    pub fn seat(&self, seat_id: SeatId) -> &SeatRecord {
        let written = self.seats.iter().find(|(at, _)| *at == seat_id);
        written.map_or(&UNWRITTEN, |(_, record)| record)
    }

    /// A lower bound on the cluster record's state, derived from the seats' records.
    pub fn reached(&self) -> TableState {
        let of = |record: &SeatRecord| {
            let ran = record.ran.as_ref().map_or(0, MemberHost::shows_committed);
            let fence = record.fence.as_ref().map(|fence| (fence.inc, fence.attempt));
            let (inc, attempt) = fence.unwrap_or_default();
            TableState { inc: inc.max(ran), attempt, ..TableState::default() }
        };
        self.seats
            .iter()
            .map(|(_, record)| of(record))
            .fold(TableState::default(), TableState::furthest)
    }

    /// The salvages of all seats.
    pub fn salvages(&self) -> impl Iterator<Item = (SeatId, &Salvage)> {
        self.seats.iter().filter_map(|(seat_id, record)| Some((*seat_id, record.salvage.as_ref()?)))
    }

    /// Whether the machine that ran the seat's member of `inc`, or was to run it, is attested to be gone. The
    /// attestation does not cover a machine that claimed the seat later.
    pub fn is_attested(&self, seat_id: SeatId, inc: u64) -> bool {
        let record = self.seat(seat_id);
        let Some(attest) = record.attest.as_ref().filter(|attest| attest.inc == inc) else {
            return false;
        };
        mutant::is(Mutant::AttestUnbound) || record.starter(inc) == Some(&attest.instance)
    }
}

/// A seat's record that was never written.
static UNWRITTEN: SeatRecord = SeatRecord {
    gen_: 0,
    owner: None,
    ran: None,
    attest: None,
    fence: None,
    salvage: None,
    restore: None,
    stopped: None,
    reached: None,
    op_id: String::new(),
};
