//! The attributes of the lock table that were added after version 0.3.0, whose record types can't gain fields. They
//! are read with the [`Records`], and written by the same conditional write as a `Change`. Older agents leave them in
//! place, so each one names the incarnation or the record that it belongs to.

use super::{question::Proposal, records::Records};
use crate::{
    cluster::{ClusterId, Digest, Instance, MemberId, Nonce, SeatId},
    manifest::Manifest,
    provenance::LogSamples,
    version::EtcdVersion,
};
use alloc::{boxed::Box, collections::BTreeMap, format, string::String, vec::Vec};
use core::fmt;

/// The added attributes of all rows, from one read.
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
}

/// A new value for one added attribute of the row that a `Change` writes.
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
}

/// The attribute `listed` of a seat: the cloud has listed the machine that ran its member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Listing {
    pub(crate) instance: Instance,
    /// The account and region in which it was listed. `None`: it has voted while it was not listed there.
    pub(crate) scope: Option<String>,
}

/// The attribute `local` of the cluster record: a salvage whose upload was put off (`docs/protocol/survivor-first.md`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LocalSalvage {
    /// The machine that has the file.
    pub(crate) instance: Instance,
    pub(crate) manifest: Manifest,
    pub(crate) upload: Upload,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Upload {
    Pending,
    Done,
    /// The file is missing or damaged.
    Impossible,
}

/// The attribute `skipped_save` of a seat: the state of its member when it left out the last snapshot before a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SkippedSave {
    pub(crate) inc: u64,
    pub(crate) revision: u64,
}

/// The attribute `witness` of the cluster record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Witness {
    pub(crate) prefer: Vec<SeatId>,
    pub(crate) half: Option<NamedHalf>,
    /// The sorted voters of the last seal.
    pub(crate) sealed: Vec<MemberId>,
    /// The failovers since the cluster was last stable.
    pub(crate) failovers: u32,
    /// Whether a silent voter of three is taken out.
    pub(crate) shrinks: bool,
    /// The seats that get no voter: until their node has another boot id, or without one until its agent runs.
    pub(crate) away: BTreeMap<SeatId, Option<String>>,
}

/// The half that an attempt has named.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct NamedHalf {
    pub(crate) attempt: u64,
    pub(crate) seats: Vec<SeatId>,
    pub(crate) is_withdrawn: bool,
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

/// The history that a seat's member had while it was part of the quorum.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RecordedOrigin {
    pub(crate) inc: u64,
    pub(crate) cluster_id: ClusterId,
    pub(crate) member_id: MemberId,
    /// The digest of the first request in the member's log; `None` if the log no longer had it.
    pub(crate) digest: Option<Digest>,
    /// The index of the last forced removal in its log, or 0.
    pub(crate) forced: u64,
    /// The etcd that was installed when that removal was recorded.
    pub(crate) forced_with: Option<EtcdVersion>,
}

/// How data left the cluster's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Cause {
    /// It has another cluster id.
    OtherCluster,
    /// It has the cluster's id, and a log that does not continue the recorded one.
    OtherLog,
    /// `--force-new-cluster` removed recorded voters.
    Forced,
    /// Its node has also run etcd in another data directory, which may have had later writes.
    Copied,
}

/// The record of a node whose data has diverged (`docs/protocol/diverged-data.md#diverged-data`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Diverged {
    /// Stays the same while the data holds the same history. A confirmation names it.
    pub(crate) id: String,
    /// Rises with each write of this record.
    pub(crate) version: u64,
    pub(crate) inc: u64,
    pub(crate) instance: Instance,
    pub(crate) data: DivergedData,
    /// The attempt in which the data was saved, and the manifest's key; no key if it can't be saved.
    pub(crate) saved: Option<(u64, Option<String>)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DivergedData {
    pub(crate) cause: Cause,
    pub(crate) cluster_id: ClusterId,
    pub(crate) member_id: MemberId,
    pub(crate) origin: Option<Digest>,
    pub(crate) members: Vec<MemberId>,
    pub(crate) revision: u64,
    /// The log's last index, known only while etcd is stopped.
    pub(crate) last_index: Option<u64>,
    /// Empty while etcd runs.
    pub(crate) samples: LogSamples,
    pub(crate) has_quorum: bool,
    /// Where the data is, if not in the data directory. No choice covers such data, because no agent can save it.
    pub(crate) directory: Option<OtherDataDir>,
    /// Another directory that may have later writes, and is not there. A choice gives those writes up.
    pub(crate) missing: Option<String>,
}

/// A directory other than the configured one in which an etcd has run at a member's address.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OtherDataDir {
    pub(crate) path: String,
    pub(crate) is_movable: bool,
    pub(crate) is_missing: bool,
}

impl OtherDataDir {
    /// `is_movable`: both directories keep their log in `member`, so that one `member` can replace the other.
    pub const fn new(path: String, is_movable: bool) -> Self {
        Self { path, is_movable, is_missing: false }
    }

    /// A directory that was written to after the configured one, and is unmounted or deleted.
    pub const fn missing(path: String) -> Self {
        Self { path, is_movable: false, is_missing: true }
    }

    /// The path, if the directory is missing.
    pub fn missing_path(&self) -> Option<&str> {
        self.is_missing.then_some(&self.path)
    }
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

impl Diverged {
    /// Whether the data was in another directory that is now missing, and the node has no other member.
    pub(crate) const fn is_missing(&self) -> bool {
        self.data.missing.is_some() && self.data.members.is_empty()
    }

    /// What a restore or a replacement does with this data on the node `name`.
    pub fn fate(&self, name: &str) -> String {
        let saved = format!(
            "the diverged data of {name} ({self}) is saved and set aside, with all writes that only it has"
        );
        match self.given_up(name) {
            Some(given_up) if self.is_missing() => given_up,
            Some(given_up) => format!("{saved}; {given_up}"),
            None if self.data.directory.is_some() => {
                format!("{saved}, once you have moved it into the data directory")
            }
            None => saved,
        }
    }

    /// Says that the writes in a missing directory are lost by a choice.
    pub fn given_up(&self, name: &str) -> Option<String> {
        let path = self.data.missing.as_ref()?;
        Some(format!(
            "the writes in {path} on {name} can't be saved: unless the chosen data has them too, they are lost, and no undo \
             brings them back"
        ))
    }

    /// The key of the manifest under which the data was saved.
    pub(crate) fn manifest(&self) -> Option<&String> {
        self.saved.as_ref()?.1.as_ref()
    }
}

impl fmt::Display for Diverged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DivergedData { cause, cluster_id, revision, has_quorum, .. } = &self.data;
        if let Some(OtherDataDir { path, .. }) = &self.data.directory {
            let state = if *has_quorum { ", serving clients" } else { "" };
            return write!(f, "etcd was started in another data directory, {path}{state}");
        }
        if let Some(path) = &self.data.missing {
            write!(f, "etcd has run in {path}, which is missing")?;
            let is_empty = self.is_missing();
            return if is_empty {
                Ok(())
            } else {
                write!(f, "; an older copy has revision {revision} or later")
            };
        }
        match cause {
            Cause::OtherCluster => write!(f, "another etcd cluster, {cluster_id}")?,
            Cause::OtherLog => f.write_str("rebuilt or restored by hand")?,
            Cause::Forced => f.write_str("split off with --force-new-cluster")?,
            Cause::Copied => f.write_str("etcd has run in two data directories")?,
        }
        // The log of a member that was killed may have writes that its database lacks.
        let state = if *has_quorum { ", serving clients" } else { " or later, not known to serve" };
        write!(f, ", revision {revision}{state}")
    }
}
