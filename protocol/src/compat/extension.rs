//! What `Coordinator::step` passes alongside the released events and effects. New programs use [`crate::turn`].

use super::event::Event;
use crate::{
    checks::{CheckInput, CheckReport},
    manifest::Manifest,
    provenance::{PeerCheck, Provenance},
    registry::{AddedFields, FieldChange, ObjectRef, OtherDataDir},
};
use alloc::{boxed::Box, sync::Arc};

/// What `Coordinator::step` takes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Input {
    /// The event.
    pub event: Event,
    /// What the event's effect has read besides its outcome.
    pub reading: Option<Reading>,
}

/// What an effect has read besides its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reading {
    /// With `ReadRecords`, from the same rows.
    Fields(Arc<AddedFields>),
    /// With `Observe`, if the data directory holds a log. It must be read after etcd's status.
    Provenance(Arc<Provenance>),
    /// With `Observe`, in place of the provenance: an etcd at the member's address has run in this directory, which
    /// still holds its data.
    OtherDataDir(OtherDataDir),
    /// About the checks of the backups. Each kind names its event.
    Checks(CheckInput),
    /// With `CommitEmptyEntry`: its [`Addition::Seal`] was committed too.
    Sealed,
}

/// What the agent must do in addition when it performs an effect.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Addition {
    /// With `Write`: change this attribute in the same conditional write.
    Field(FieldChange),
    /// With `SalvageCopy`: save the data in place as a snapshot that no restore chooses by itself, with the trigger
    /// `Adopted`, the version `divergence::DIVERGED` and the effect's cluster id.
    Diverged,
    /// With `Start`: ask these peers first. Fail if the check refuses an answer.
    PeerCheck(Box<PeerCheck>),
    /// With `ExchangeVotes`: store this report in the vote.
    Checks(Box<CheckReport>),
    /// With `CommitEmptyEntry`: first commit an update of this node's member that changes nothing.
    Seal,
    /// With `SalvageCopy` and `SalvageRunning`: store nothing in the bucket. Sync the file, and keep it for `Prepare`
    /// and `Restore`, also across a restart.
    KeepLocal,
    /// With `Verify`, in its place: upload the kept file, then this manifest. `Bad`: the file is missing or damaged.
    Upload(Box<Manifest>),
    /// With `Discard`: also delete the kept files.
    DiscardLocal,
    /// With `Restore`: first delete the kept files other than that of this object.
    KeepOnly(ObjectRef),
}

impl Addition {
    /// The attribute that a write changes, if this is one.
    pub const fn field(&self) -> Option<&FieldChange> {
        if let Self::Field(field) = self { Some(field) } else { None }
    }
}

impl Input {
    /// An event with its reading.
    pub const fn new(event: Event, reading: Option<Reading>) -> Self {
        Self { event, reading }
    }
}

impl From<Event> for Input {
    fn from(event: Event) -> Self {
        Self::new(event, None)
    }
}
