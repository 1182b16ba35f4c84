//! The parts of a simulated cluster: members with logs, machines with disks, the lock table and the bucket.
//! They have no clock and do nothing by themselves. [`simulate`](crate::simulate), the walkthroughs and the tests
//! of the whole agent drive them.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a simulated part handles what concerns it; only the coordinator names all cases"
)]

pub mod etcd;
pub mod instant_raft;
pub mod log;
mod gate;
mod local;
pub mod machine;
mod manual;
mod pod;
pub mod stores;

pub use pod::pod_settings;
pub use protocol::example::seats;
use protocol::{
    cluster::{Member, MemberId},
    registry::ClusterRecord,
};

/// The exception of S8: this member is being replaced or among the previous voters, and no longer a recorded voter.
pub(crate) fn is_removed(ctrl: &ClusterRecord, id: MemberId) -> bool {
    let lists = |voters: &[Member]| voters.iter().any(|it| it.id == id);
    let is_replaced = ctrl.op.as_ref().is_some_and(|op| op.removed == Some(id));
    let is_taken_out = ctrl.op.is_none()
        && ctrl.drift.is_none()
        && ctrl.intent.as_deref().is_some_and(lists)
        && ctrl.unattended.iter().all(|it| it.id != id);
    (is_replaced || is_taken_out) && !lists(&ctrl.members)
}
