//! Adds and removes members of etcd without the agents, as `etcdctl member` does. etcd refuses a change that
//! would cost it its quorum.

use super::{Planned, Sim, faults::FollowUp};
use crate::world::etcd::{Peer, voters};
use protocol::cluster::{MemberId, SeatId, member_id, quorum};

impl Sim {
    /// Adds a member that is never started, for a machine that does not exist yet or with a wrong URL.
    pub(super) fn add_by_hand(&mut self, Planned { duration, pick, .. }: Planned) {
        let Some((via, mut peers)) = self.listed_members() else { return };
        let learner = pick % 2 == 0;
        let url = format!("http://added-{}:2380", self.now);
        let id = member_id(&url, "by hand");
        if learner && peers.iter().any(|peer| peer.learner) {
            return; // etcd allows one learner at a time
        }
        peers.push(Peer { id, peer_url: url.clone(), learner });
        if self.keeps_quorum(via, &peers) && self.change_by_hand(via, peers) {
            self.say("op", &format!("adds member {id} by hand, learner {learner}"));
            self.follow_up(duration * 8, FollowUp::RemoveAddedMember(url));
        }
    }

    /// Removes the member of this machine's seat.
    pub(super) fn remove_one_by_hand(&mut self, machine: usize) {
        let url = self.machines[machine].peer_url.clone();
        let Some((via, peers)) = self.listed_members() else { return };
        let left = peers.iter().filter(|peer| peer.peer_url != url).cloned().collect::<Vec<_>>();
        if self.keeps_quorum(via, &left) {
            self.take_out(via, peers, &url);
        }
    }

    /// Whether a change by hand is not on record yet. An agent records it within a minute, and the cluster
    /// has to keep its quorum until then (`docs/protocol.md#assumptions`): if it lost the quorum and every
    /// log with the change, the agents would count by the old members.
    pub(super) fn is_change_unrecorded(&mut self) -> bool {
        let Some((_, peers)) = self.listed_members() else { return self.changed_by_hand };
        let records = self.records();
        let Some(ctrl) = &records.ctrl else { return false };
        let known = |id: &MemberId| ctrl.members.iter().any(|member| member.id == *id);
        let all = voters(&peers);
        let same = all.len() == ctrl.members.len() && all.iter().all(known);
        self.changed_by_hand &= !same && ctrl.drift.is_none();
        self.changed_by_hand
    }

    /// Removes the member with this peer URL, if there is one.
    pub(super) fn take_out_url(&mut self, url: &str) {
        if let Some((via, peers)) = self.listed_members() {
            self.take_out(via, peers, url);
        }
    }

    /// The peer URL of a member that `status` names because it has no agent or another learner has to wait for
    /// it, and that is not needed: it was added by hand, or it is a learner.
    pub(super) fn left_over(&self) -> Option<String> {
        let (_, peers) = self.listed_members()?;
        let seats = self.seats();
        let is_ours = |peer: &Peer| self.machines.iter().any(|it| it.peer_url == peer.peer_url);
        let records = self.records();
        let named = || records.ctrl.iter().flat_map(|ctrl| &ctrl.unattended);
        let op = records.ctrl.as_ref().and_then(|ctrl| ctrl.op.as_ref());
        let added_at = op.and_then(|op| seats.iter().find(|seat| seat.id == op.seat_id));
        let is_in_the_way =
            |peer: &Peer| added_at.is_some_and(|seat| seat.peer_url != peer.peer_url);
        let is_named =
            |peer: &Peer| named().any(|member| member.id == peer.id) || is_in_the_way(peer);
        let is_unused = |peer: &&Peer| !is_ours(peer) || (peer.learner && is_named(peer));
        peers.iter().find(is_unused).map(|peer| peer.peer_url.clone())
    }

    /// etcd's members, and a machine to change them through.
    fn listed_members(&self) -> Option<(usize, Vec<Peer>)> {
        let via = (0..self.machines.len()).find(|at| self.serves(*at))?;
        let (_, state) = self.machines[via].running()?;
        Some((via, state.peers().to_vec()))
    }

    /// Whether etcd accepts the change: it refuses one after which less than a quorum would run
    /// (`--strict-reconfig-check`).
    pub(super) fn keeps_quorum(&self, via: usize, after: &[Peer]) -> bool {
        let all = voters(after);
        let live = all.iter().filter(|id| self.reaches(via, **id)).count();
        !all.is_empty() && live >= quorum(all.len())
    }

    fn change_by_hand(&mut self, via: usize, peers: Vec<Peer>) -> bool {
        let leader = self.live_leader(via);
        let changed = leader.is_some_and(|leader| self.propose_members(leader, peers).is_some());
        self.changed_by_hand |= changed;
        changed
    }

    /// Whether etcd lists a member with the peer URL of this seat.
    pub(super) fn lists(&self, seat_id: SeatId) -> bool {
        let seat = self.seats().into_iter().find(|seat| seat.id == seat_id);
        let listed = self.listed_members().map(|(_, peers)| peers);
        seat.zip(listed)
            .is_some_and(|(seat, peers)| peers.iter().any(|peer| peer.peer_url == seat.peer_url))
    }

    /// Removes the member of a seat.
    pub(super) fn take_out_by_hand(&mut self, seat_id: SeatId) {
        let Some(seat) = self.seats().into_iter().find(|seat| seat.id == seat_id) else { return };
        self.take_out_url(&seat.peer_url);
    }

    pub(super) fn take_out(&mut self, via: usize, mut peers: Vec<Peer>, url: &str) {
        let listed = peers.iter().position(|peer| peer.peer_url == url);
        let Some(goes) = listed else { return };
        let gone = peers.remove(goes);
        if self.change_by_hand(via, peers) {
            self.removed_by_hand.push(gone.id);
            self.say("op", &format!("removes member {} by hand", gone.id));
        }
    }
}
