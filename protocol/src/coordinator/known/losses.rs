//! Remembers lost and replaced members, to decide when the next one is replaced.

use crate::{
    cluster::{MemberId, SeatId},
    time::Moment,
};
use alloc::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Losses {
    /// Tracked only with `Policy::replaces_early`.
    pub(crate) own: Option<OwnLoss>,
    /// When an operation that removes a seat's member was last on record.
    pub(crate) removed: BTreeMap<SeatId, Moment>,
    /// Since this seat last had a voter and no operation.
    pub(crate) left_behind: Option<LeftBehind>,
}

/// The learners of this seat that found the data of an earlier member in their place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LeftBehind {
    pub(crate) count: u32,
    pub(crate) latest: MemberId,
    pub(crate) since: Moment,
}

/// The loss of the data of this seat's voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct OwnLoss {
    pub(crate) since: Moment,
    /// A revision that the others reported afterwards. A database has only committed writes, so none beyond this one.
    pub(crate) revision: Option<u64>,
}
