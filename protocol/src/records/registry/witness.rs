//! What the lock table records in witness mode (`docs/protocol/witness.md`).

use crate::cluster::{MemberId, SeatId};
use alloc::{collections::BTreeMap, string::String, vec::Vec};

/// The attribute `witness` of the cluster record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Witness {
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
