//! Keeps this agent from deciding beside agents that are older than the previous release
//! (docs/protocol/mixed-versions.md#versions-of-the-agent).
//!
//! To those agents it then looks like a stopped one, which every release handles. Its etcd keeps running, unless it is fenced.

use crate::{
    coordinator::state::Coordinator,
    reason::{Reason, ReasonCode},
    time::Moment,
};
use alloc::{format, vec::Vec};

impl Coordinator {
    /// Why this agent decides nothing, if such an agent votes. Only fresh votes count, because the last vote of a stopped
    /// agent or a lost machine stays in the bucket.
    pub(crate) fn beside_older_agents(&self, now: Moment) -> Option<Reason> {
        let older = self.known.table.ctrl()?.seats.iter().filter(|seat| {
            let vote = self.known.votes.fresh(seat.id, now, &self.policy.timers);
            vote.is_some_and(|it| it.stores.is_none())
        });
        let names = Vec::from_iter(older.map(|seat| seat.name.as_str()));
        (!names.is_empty()).then(|| {
            let text = format!(
                "an agent older than 0.5.0 runs on {}, so upgraded agents save nothing, and begin or continue no repair. \
                 Stop the agents on all nodes, upgrade them, and start them again",
                names.join(", ")
            );
            Reason::new(ReasonCode::AgentTooOld, text)
        })
    }
}
