//! Tells a node that has moved from a clone of a running one (docs/protocol/membership.md#clones).
//!
//! Both have the recorded machine's id and data, at another peer URL. Only a clone sees its original at work.

use crate::{
    cluster::Seat,
    coordinator::{
        cluster_view::{ClusterView, Step},
        state::Coordinator,
    },
    observation::Process,
    reason::{Reason, ReasonCode},
    start,
    time::Moment,
    turn::{EtcdEffect, ExpectedMember, MachineEffect},
};
use alloc::format;

/// Another prefix is not enough: the copied files name the original's rows of the lock table, and its peers.
const BEGIN_ANEW: &str =
    "begin a separate cluster on the clones (docs/guides/change-members.md#clone-machines)";

impl Coordinator {
    /// This node's seat, its own peer URL, and the other one at which its machine's id has claimed that seat.
    fn claimed_elsewhere(&self) -> Option<(&Seat, &str, &str)> {
        let (_, records) = self.known.table.records.as_ref().filter(|_| !self.policy.observes)?;
        let seat = records.ctrl.as_ref()?.seat_named(&self.me.name)?;
        let url = &self.me.location.as_ref()?.peer_url;
        Some((seat, url, start::claimed_elsewhere(records, seat, &self.me.instance, url)?))
    }

    /// Notes that the original's agent votes. One new vote is not enough: it may be a late write of this node's last
    /// agent. The note outlasts the votes, so that a clone does not take the seat while its original reboots.
    pub(crate) fn watch_for_original(&mut self, now: Moment) {
        let Some((seat, ..)) = self.claimed_elsewhere() else { return };
        let (votes, timers) = (&self.known.votes, &self.policy.timers);
        let fresh = votes.fresh_since(seat.id, now, timers).map(|since| now.since(since));
        self.known.has_seen_original |= fresh > votes.age(seat.id, now)
            && votes.another_agent_votes(seat.id, &self.me.nonce, now, timers);
    }

    /// Why this agent must do nothing, if its node is a clone.
    pub(crate) fn why_clone(&self) -> Option<Reason> {
        self.known.has_seen_original.then_some(())?;
        let (Seat { name, .. }, url, original) = self.claimed_elsewhere()?;
        let text = format!(
            "this {name} at {url} is a clone of the {name} at {original}, which has the same machine id, so it takes \
             no part and its etcd stays stopped. If it is to replace that machine, shut the other one down \
             permanently, and restart this agent. Otherwise {BEGIN_ANEW}"
        );
        Some(Reason::new(ReasonCode::Foreign, text))
    }

    /// Stops the etcd of a clone, because the peers take it for the original.
    pub(crate) fn stop_clone(&self) -> Option<Step> {
        let machine = &self.known.machine;
        let (_, seen) = machine.observation.as_ref().filter(|_| !machine.must_observe)?;
        let reason = self.why_clone()?;
        let (ctrl, (cluster_id, member_id)) = (self.known.table.ctrl()?, seen.data.log.owner()?);
        let is_member =
            ctrl.cluster_id == Some(cluster_id) && ctrl.members.iter().any(|it| it.id == member_id);
        (is_member && matches!(seen.process, Process::Running { .. }))
            .then(|| Step::Do(MachineEffect::Stop.into(), reason))
    }
}

impl ClusterView<'_> {
    /// The recorded member and its seat, while this node may be a clone and runs no etcd that could answer in its place.
    fn possible_original(&self) -> Option<(&Seat, ExpectedMember)> {
        let (seat, ..) = self.core.claimed_elsewhere().filter(|_| self.is_stopped())?;
        let member_id = self.mine.ran.as_ref()?.member_id;
        Some((seat, ExpectedMember { member_id, cluster_id: self.ctrl.cluster_id }))
    }

    fn has_pinged(&self) -> bool {
        let pings = self.core.known.etcd.pings;
        pings.is_some_and(|it| self.now.since(it.last) < self.timers().vote)
    }

    /// Asks whether the member answers at its recorded address.
    pub(crate) fn ask_for_original(&self) -> Option<Step> {
        let (seat, member) = self.possible_original().filter(|_| !self.has_pinged())?;
        let text = format!("checks whether its member still runs at {}", seat.client_url);
        Step::act(
            EtcdEffect::PingMember(seat.client_url.clone(), member),
            ReasonCode::AddressChanged,
            text,
        )
    }

    /// Holds back all steps of the member until the node at the other address has been silent. `is_silent`: its agent
    /// has.
    pub(super) fn await_original(&self, is_silent: bool) -> Option<Step> {
        let (_, url, claimed) = self.core.claimed_elsewhere()?;
        // The original's votes are under the cluster's prefix. That there are none under another one proves nothing.
        if self.core.known.cluster.discovered == Some(None) {
            let text = format!(
                "this node has {url}, but its seat was claimed at {claimed}, and its prefix has no cluster.json, so it \
                 takes no part. If it has moved, correct ETCDADM_CLUSTER_SNAPSHOTS_S3_URI or bring that object back. \
                 If it is a clone, {BEGIN_ANEW}"
            );
            return Step::wait(ReasonCode::BucketLost, text);
        }
        if is_silent && (self.possible_original().is_none() || self.has_pinged()) {
            return None;
        }
        let text = format!(
            "this node has {url}, but its seat was claimed at {claimed}: waits until that address is silent, in case \
             this node is a clone"
        );
        Step::wait(ReasonCode::AddressChanged, text)
    }

    /// Whether the seat's owner has this machine's id at an unknown URL, while this node is at the recorded one.
    pub(super) fn is_claimed_by_a_clone(&self) -> bool {
        let me = &self.core.me;
        let owner = self.mine.owner.as_ref().filter(|it| it.instance == me.instance);
        let places = owner.and_then(|it| it.location.as_ref()).zip(me.location.as_ref());
        let seat = self.ctrl.seat(self.seat_id).filter(|_| self.ran_here());
        seat.zip(places).is_some_and(|(seat, (claimed, here))| {
            here.peer_url == seat.peer_url && !self.ctrl.knows_url(seat, &claimed.peer_url)
        })
    }
}
