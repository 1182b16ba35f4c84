//! The released classification of a member's data.

use crate::{
    member_data::{DataCondition, ExpectedData, examine},
    observation::MemberData,
};

/// A [`DataCondition`] without the cases that were added after 0.4.0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DataState {
    /// There is no log, because a restored member is being put in place.
    Swapping,
    /// The directory's content can't be determined.
    Unreadable,
    /// There is no log, and the volume can't be written. This does not prove that the data is lost.
    ReadOnly,
    /// There is no log on the volume that the member ran on. The database may still be there.
    NoLog,
    /// The volume that the member ran on is not mounted here, and this one has no log that it could use.
    VolumeAway,
    /// There is no log, and another volume is mounted here. The one that the member ran on has not been
    /// attached to this machine for a long time.
    NewVolume,
    /// The log belongs to another member.
    OtherMember,
    /// The log ends before an index that the member has reached, or belongs to an earlier member on the same volume.
    OlderCopy,
    /// The log belongs to the member, and etcd refuses this data.
    Damaged,
    /// The log belongs to the member, and it is unknown whether etcd starts with this data.
    Unproven,
    /// The log belongs to the member, and etcd started with this data.
    Intact,
}

impl DataState {
    /// See [`DataCondition::is_lost`].
    pub const fn is_lost(self) -> bool {
        self.condition().is_lost()
    }

    /// See [`DataCondition::may_start`].
    pub const fn may_start(self) -> bool {
        self.condition().may_start()
    }

    const fn condition(self) -> DataCondition {
        match self {
            Self::Swapping => DataCondition::Swapping,
            Self::Unreadable => DataCondition::Unreadable,
            Self::ReadOnly => DataCondition::ReadOnly,
            Self::NoLog => DataCondition::NoLog,
            Self::VolumeAway => DataCondition::VolumeAway,
            Self::NewVolume => DataCondition::NewVolume,
            Self::OtherMember => DataCondition::OtherMember,
            Self::OlderCopy => DataCondition::OlderCopy,
            Self::Damaged => DataCondition::Damaged,
            Self::Unproven => DataCondition::Unproven,
            Self::Intact => DataCondition::Intact,
        }
    }
}

/// Like [`examine`]. A cut log is reported as an older copy, which also counts as lost and is never started.
pub fn classify(data: &MemberData, of: &ExpectedData<'_>) -> DataState {
    match examine(data, of) {
        DataCondition::Swapping => DataState::Swapping,
        DataCondition::Unreadable => DataState::Unreadable,
        DataCondition::ReadOnly => DataState::ReadOnly,
        DataCondition::NoLog => DataState::NoLog,
        DataCondition::VolumeAway => DataState::VolumeAway,
        DataCondition::NewVolume => DataState::NewVolume,
        DataCondition::OtherMember => DataState::OtherMember,
        DataCondition::OlderCopy | DataCondition::CutLog => DataState::OlderCopy,
        DataCondition::Damaged => DataState::Damaged,
        DataCondition::Unproven => DataState::Unproven,
        DataCondition::Intact => DataState::Intact,
    }
}
