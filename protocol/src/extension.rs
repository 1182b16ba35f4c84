//! The extension point of the coordinator's interface.
//!
//! [`Event`], `Effect` and the record types are released and exhaustive, so new data is passed alongside them: a
//! [`Reading`] with an event, an [`Addition`] with an effect. `Coordinator::step` takes and returns both.

use crate::{
    checks::{CheckInput, CheckReport},
    effect::ExpectedMember,
    event::Event,
    manifest::Manifest,
    provenance::{PeerCheck, Provenance},
    registry::{
        ObjectRef,
        added::{AddedFields, FieldChange, OtherDataDir},
    },
};
use alloc::{boxed::Box, string::String, sync::Arc};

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
    /// With `Ping`: the member of [`Addition::Member`] has answered.
    MemberAnswers,
    /// With `CommitEmptyEntry`: its [`Addition::Seal`] was committed too.
    Sealed,
    /// With `ReadInstanceStates`: the account and region of the asking machine. The answer lists no machine outside them.
    CloudScope(String),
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
    /// With `SalvageCopy`: if the log is damaged or etcd refuses the data, save the database alone.
    DatabaseAsLastResort,
    /// With `Start`: ask these peers first. If the check refuses an answer, write that to `start::HOLD_FILE`, and fail.
    PeerCheck(Box<PeerCheck>),
    /// With `StoreSeat`: also write this reason to `start::HOLD_FILE`, or with `None` delete that file.
    Hold(Option<String>),
    /// With `Ping`: count only the answers of this member. The own member is stopped.
    Member(ExpectedMember),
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
