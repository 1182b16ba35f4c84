//! The attributes of the lock table that the record types have no fields for. They are read with the [`Records`], and
//! written by the same conditional write as a `Change`. Older agents leave them in place, so each one names the
//! incarnation or the record that it belongs to.

use super::{
    diverged::{Diverged, RecordedOrigin},
    local_salvage::{LocalSalvage, SkippedSave, Upload},
    question::Proposal,
    records::Records,
    volume::{LeftLog, VolumeRecord},
    witness::Witness,
};
use crate::{
    cluster::{Instance, Nonce, SeatId},
    manifest::Manifest,
    mutant::{self, Mutant},
};
use alloc::{boxed::Box, collections::BTreeMap, string::String, vec::Vec};

/// These attributes of all rows, from one read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct AddedFields {
    pub(crate) confirmed: Option<Confirmation>,
    pub(crate) witness: Option<Witness>,
    pub(crate) local: Option<LocalSalvage>,
    /// The last process of each seat that had `REQUORUM_RESTORE=survivor-first`.
    pub(crate) survivor_first: BTreeMap<SeatId, Nonce>,
    pub(crate) skipped_saves: BTreeMap<SeatId, SkippedSave>,
    pub(crate) origins: BTreeMap<SeatId, RecordedOrigin>,
    pub(crate) diverged: BTreeMap<SeatId, Diverged>,
    pub(crate) listings: BTreeMap<SeatId, Listing>,
    pub(crate) volumes: BTreeMap<SeatId, VolumeRecord>,
}

/// A new value for one attribute of the row that a `Change` writes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FieldChange(pub(crate) Box<Field>);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Field {
    Confirmed(Option<Confirmation>),
    Witness(Option<Witness>),
    Local(Option<LocalSalvage>),
    SurvivorFirst(Nonce),
    SkippedSave(SkippedSave),
    Origin(RecordedOrigin),
    Diverged(Option<Diverged>),
    Listing(Listing),
    Volume(VolumeRecord),
}

/// The attribute `listed` of a seat: the cloud has listed the machine that ran its member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Listing {
    pub(crate) instance: Instance,
    /// The account and region in which it was listed. `None`: it has voted while it was not listed there.
    pub(crate) scope: Option<String>,
}

/// What the operator was shown with the last command that may give up data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Confirmation {
    pub(crate) inc: u64,
    /// The revision and the loss that `restore --without` named.
    pub(crate) proposal: Option<Proposal>,
    /// The ids of the [`Diverged`] records whose data may be set aside.
    pub(crate) diverged: Vec<String>,
    /// The node that `restore --keep` named.
    pub(crate) kept: Option<String>,
    /// The command was `replace`. Any other gives up no data unless its restore is committed.
    pub(crate) replaces: bool,
}

impl Field {
    pub(crate) fn change(self) -> FieldChange {
        FieldChange(Box::new(self))
    }
}

impl AddedFields {
    /// The record of a seat's diverged data, unless a restore has dealt with it or its machine is gone.
    pub fn diverged(&self, records: &Records, seat_id: SeatId) -> Option<&Diverged> {
        let diverged = self.diverged.get(&seat_id)?;
        let ctrl = records.ctrl.as_ref()?;
        let record = records.seat(seat_id);
        let is_current = diverged.inc == ctrl.inc && ctrl.seat(seat_id).is_some();
        (is_current && record.is_held_by(&diverged.instance, ctrl.inc)).then_some(diverged)
    }

    /// Why it proves nothing if the cloud does not list `machine` for an agent in the account and region `scope`.
    pub fn why_not_gone_if_unlisted(
        &self,
        machine: &Instance,
        scope: Option<&str>,
    ) -> Option<&'static str> {
        let listing = self.listings.values().find(|it| it.instance == *machine);
        match listing.map(|it| it.scope.as_deref()) {
            None => Some("its agent has not recorded that the cloud lists it"),
            Some(None) => Some("it has voted while the cloud did not list it"),
            Some(its) => (its != scope).then_some("it is in another account or region"),
        }
    }

    /// Whether the seat's owner has ended, and its volume starts no etcd before it has claimed the seat again.
    pub fn has_signed_off(&self, records: &Records, seat_id: SeatId) -> bool {
        let process = self.volumes.get(&seat_id).and_then(|it| it.signed_off.as_ref());
        let owner = records.seat(seat_id).owner.as_ref().map(|it| &it.nonce);
        process.is_some() && (process == owner || mutant::is(Mutant::OldSignOffCounts))
    }

    /// The log that the seat's member of the present incarnation had when it signed off.
    pub(crate) fn left_log(&self, records: &Records, seat_id: SeatId) -> Option<&LeftLog> {
        let log = self.volumes.get(&seat_id)?.log.as_ref()?;
        let ran = records.seat(seat_id).ran.as_ref()?;
        let inc = records.ctrl.as_ref()?.inc;
        (log.inc == inc && ran.inc == inc && ran.instance == log.instance).then_some(log)
    }

    /// The salvage on record that has yet to be uploaded.
    pub fn local_salvage(&self) -> Option<&Manifest> {
        self.local.as_ref().filter(|it| it.upload == Upload::Pending).map(|it| &it.manifest)
    }

    /// The salvage on record that was lost before its upload.
    pub fn lost_salvage(&self) -> Option<&Manifest> {
        self.local.as_ref().filter(|it| it.upload == Upload::Impossible).map(|it| &it.manifest)
    }

    /// Whether the record names this salvage, uploaded or not.
    pub fn has_salvage(&self, manifest: &Manifest) -> bool {
        self.local.as_ref().is_some_and(|it| it.manifest == *manifest)
    }

    /// Whether an operator's command has named this diverged data.
    pub(crate) fn is_confirmed(&self, diverged: &Diverged) -> bool {
        self.confirmed.as_ref().is_some_and(|it| it.diverged.contains(&diverged.id))
    }
}
