//! Decides whether a snapshot file fits the node or the cluster that an operator wants to restore it on.

use crate::{
    observation::{LogState, MemberData, PersistentState},
    plan::Plan,
};

/// etcd's storage quota in bytes, unless `--quota-backend-bytes` sets another.
pub const DEFAULT_QUOTA: u64 = 2 << 30;

/// The quota that a database of `size` bytes exceeds, if any. etcd would accept no writes after its restore. `quota`:
/// that of this node's etcd, if it is known.
pub fn exceeded_quota(size: u64, quota: Option<u64>) -> Option<u64> {
    Some(quota.unwrap_or(DEFAULT_QUOTA)).filter(|quota| size > *quota)
}

/// Whether the data directory holds anything that a new cluster would replace.
pub fn holds_data(data: &MemberData) -> bool {
    data.log != LogState::Missing || data.occupied
}

/// Whether this machine belongs to another cluster than the new one with this `uid`, or has run a member before.
pub fn is_of_another_cluster(state: &PersistentState, uid: Option<&str>) -> bool {
    let knows_another = state.uid.is_some() && state.uid.as_deref() != uid;
    knows_another || state.ran.is_some() || state.retired > 0 || state.fence_marker.is_some()
}

/// Whether this machine already takes part in the new cluster that `plan` begins.
pub fn has_joined(data: &MemberData, state: &PersistentState, plan: &Plan) -> bool {
    data.log.owner().is_some_and(|(id, _)| id == plan.cluster_id())
        || (state.seat_id.is_some() && state.uid.as_ref() == Some(&plan.uid))
}
