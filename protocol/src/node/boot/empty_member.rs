//! Checks which cluster an empty member would join, on a node without a seat (docs/protocol/membership.md#membership).
//!
//! etcd takes the id that the first peer to answer lists for its URL. That peer may be an unfenced member of an ended
//! incarnation, and together they could form a quorum of that incarnation.

use super::{StartDecision, StoredCluster};
use crate::{
    cluster::{ClusterId, Seat},
    observation::{LogState, MemberData},
    registry::ClusterRecord,
};
use alloc::{collections::BTreeSet, format, vec::Vec};

/// A start that depends on the member lists of the peers.
#[derive(Debug)]
pub struct EmptyStart<'a> {
    ctrl: &'a ClusterRecord,
    node: &'a Seat,
    /// Each cluster that lists this node's peer URL, and whether that member has run.
    entries: Vec<(ClusterId, bool)>,
}

impl<'a> EmptyStart<'a> {
    /// `None` if the gate's decision stands without asking the peers.
    pub fn of(
        decision: &StartDecision,
        node: &'a Seat,
        data: &MemberData,
        table: &'a StoredCluster,
    ) -> Option<Self> {
        let (StartDecision::Start(_), StoredCluster::Read(ctrl)) = (decision, table) else {
            return None;
        };
        (data.log == LogState::Missing && ctrl.inc > 1).then(|| Self {
            ctrl,
            node,
            entries: Vec::new(),
        })
    }

    /// The client URLs to ask: those on record, and those in this node's settings.
    pub fn targets(&self, configured: &'a [Seat]) -> BTreeSet<&'a str> {
        let others =
            self.ctrl.seats.iter().chain(configured).filter(|it| it.name != self.node.name);
        others.map(|it| it.client_url.as_str()).collect()
    }

    /// Adds an entry from the member list of a peer in this cluster.
    pub fn add(&mut self, cluster_id: ClusterId, peer_url: &str, has_run: bool) {
        self.entries.extend((peer_url == self.node.peer_url).then_some((cluster_id, has_run)));
    }

    /// Refuses unless the present incarnation, and no other cluster, awaits a member at this node.
    pub fn refusal(&self) -> Option<StartDecision> {
        let url = &self.node.peer_url;
        if let Some((other, _)) =
            self.entries.iter().find(|(id, _)| Some(*id) != self.ctrl.cluster_id)
        {
            return Some(StartDecision::Pending(format!(
                "another etcd cluster, {other}, lists {url}, and an empty member could join it: stop that cluster's members"
            )));
        }
        let is_listed =
            !self.entries.is_empty() || self.ctrl.unattended.iter().any(|it| it.peer_url == *url);
        let has_run = self.entries.iter().any(|(_, has_run)| *has_run);
        (!is_listed || has_run).then(|| {
            StartDecision::Pending(format!(
                "no member that answers awaits a new member at {url}: start the agent on this node, and run `requorum join`"
            ))
        })
    }
}
