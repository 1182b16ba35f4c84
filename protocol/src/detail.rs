//! What the sentences in records and reports mean, where code depends on that. Agents of 0.5.0 read only the
//! sentences, so the words are a stored format: `wire/sentences.rs` alone knows them.

use crate::cluster::MemberId;
use alloc::string::String;

/// A cause that shares its [`ReasonCode`](crate::reason::ReasonCode) with others, and needs other advice than they do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Detail {
    /// It is the control plane's bundle that can't be saved, and not a snapshot.
    UnsavedBundle,
    /// The node still has the state of a machine that was attested to be gone.
    AttestedState,
    /// The agent disarms an alarm, so no operator is needed.
    Disarming,
    /// Data has diverged, and an operator must choose what to keep.
    ChoiceNeeded,
    /// The manifest of etcd's static pod is missing, as after `kubeadm reset`.
    ManifestRemoved,
    /// etcd ends after each of its starts.
    CrashLoop,
    /// An earlier check keeps etcd stopped, until the agent has seen that its cause is gone.
    Held,
}

/// One difference between etcd's voters and the recorded ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Drift {
    /// etcd lists a voter that is not on record.
    Unrecorded { id: MemberId, peer_url: String },
    /// etcd no longer lists the voter of the seat with this name.
    Unlisted { name: String, id: MemberId },
    /// The lock table was repaired without a quorum, so the differences are unknown.
    NotCompared,
}
