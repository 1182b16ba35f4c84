//! The released classification of a member's data.

use crate::{
    member_data::{DataCondition, ExpectedData, examine},
    observation::MemberData,
};

/// A [`DataCondition`] without the cases that were added after 0.4.0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DataState {
    Swapping,
    Unreadable,
    ReadOnly,
    NoLog,
    VolumeAway,
    NewVolume,
    OtherMember,
    OlderCopy,
    Damaged,
    Unproven,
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
