//! All records of a cluster, as one consistent read of the lock table returned them.

use super::{ClusterRecord, Diverged, LeftLog, RecordedOrigin, Salvage, SeatRecord};
use crate::{
    cluster::{Instance, SeatId},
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

    /// The origins of all seats.
    pub(crate) fn origins(&self) -> impl Iterator<Item = &RecordedOrigin> + Clone {
        self.seats.iter().filter_map(|(_, record)| record.origin.as_ref())
    }

    /// All records of diverged data, including those that a restore has dealt with.
    pub(crate) fn ever_diverged(&self) -> impl Iterator<Item = (SeatId, &Diverged)> {
        self.seats.iter().filter_map(|(id, record)| Some((*id, record.diverged.as_deref()?)))
    }

    /// The record of a seat's diverged data, unless a restore has dealt with it or its machine is gone.
    pub fn diverged(&self, seat_id: SeatId) -> Option<&Diverged> {
        let (ctrl, record) = (self.ctrl.as_ref()?, self.seat(seat_id));
        let diverged = record.diverged.as_deref()?;
        let is_current = diverged.inc == ctrl.inc && ctrl.seat(seat_id).is_some();
        (is_current && record.is_held_by(&diverged.instance, ctrl.inc)).then_some(diverged)
    }

    /// Why it proves nothing if the cloud does not list `machine` for an agent in the account and region `scope`.
    pub fn why_not_gone_if_unlisted(
        &self,
        machine: &Instance,
        scope: Option<&str>,
    ) -> Option<&'static str> {
        let mut listings = self.seats.iter().filter_map(|(_, record)| record.listed.as_ref());
        match listings.find(|it| it.instance == *machine).map(|it| it.scope.as_deref()) {
            None => Some("its agent has not recorded that the cloud lists it"),
            Some(None) => Some("it has voted while the cloud did not list it"),
            Some(its) => (its != scope).then_some("it is in another account or region"),
        }
    }

    /// Whether the seat's owner has ended, and its volume starts no etcd before it has claimed the seat again.
    pub fn has_signed_off(&self, seat_id: SeatId) -> bool {
        let record = self.seat(seat_id);
        let process = record.volume.as_ref().and_then(|it| it.signed_off.as_ref());
        let owner = record.owner.as_ref().map(|it| &it.nonce);
        process.is_some() && (process == owner || mutant::is(Mutant::OldSignOffCounts))
    }

    /// The log that the seat's member of the present incarnation had when it signed off.
    pub(crate) fn left_log(&self, seat_id: SeatId) -> Option<&LeftLog> {
        let (inc, record) = (self.ctrl.as_ref()?.inc, self.seat(seat_id));
        let (log, ran) = (record.volume.as_ref()?.log.as_ref()?, record.ran.as_ref()?);
        (log.inc == inc && ran.inc == inc && ran.instance == log.instance).then_some(log)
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
    origin: None,
    diverged: None,
    survivor_first: None,
    skipped_save: None,
    listed: None,
    volume: None,
    op_id: String::new(),
};
