//! The attribute `volume` of a seat whose machine is the volume of a pod (`docs/protocol/pods.md`).

use crate::{
    cluster::{Instance, Nonce},
    observation::LogSummary,
};
use alloc::string::String;

/// The value of `Attestation::by` if the volume had signed off.
pub(crate) const ITS_AGENT: &str = "its agent";

/// Each claim of a pod's agent writes it anew.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct VolumeRecord {
    /// The Kubernetes cluster in which the seat was claimed.
    pub(crate) cluster: String,
    /// The process that has signed off. That counts only while it owns the seat.
    pub(crate) signed_off: Option<Nonce>,
    /// Later volumes pass it on until one of them has a member.
    pub(crate) log: Option<LeftLog>,
}

/// The log of a member at its sign-off.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LeftLog {
    pub(crate) inc: u64,
    pub(crate) instance: Instance,
    pub(crate) summary: LogSummary,
    /// The other members had quorum afterwards, so one of them has every acknowledged write.
    pub(crate) is_covered: bool,
}
