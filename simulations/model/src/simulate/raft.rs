//! A small Raft between the running members: elections, replication and commits.
//!
//! Appends and acknowledgements are messages with a delay. So an acknowledgement may wait in the buffers of a
//! frozen machine, which commits the entry minutes later (`docs/protocol.md#fencing`). An election is one
//! step, with etcd's pre-vote and check-quorum. There are no heartbeats: whether a member reaches its leader
//! is computed when it matters.

use super::{ScheduledEvent, Sim};
use crate::world::{
    etcd::{Appended, Entry, MemberState, Peer, voters},
    machine::{EtcdProcess, Role},
};
use protocol::cluster::{ClusterId, MemberId, quorum};
use std::{collections::BTreeMap, sync::Arc};

/// A message between members.
pub(super) struct Message {
    cluster: ClusterId,
    from: MemberId,
    to: MemberId,
    term: u64,
    what: Payload,
}

enum Payload {
    /// The leader's log after the entry `before` (its index and term).
    Append { before: (usize, u64), tail: Vec<(u64, Entry)>, commit: usize, base: Base },
    /// How far the sender's log agrees with the leader's. `None`: it lacks the entry before the append.
    Ack { matched: Option<usize> },
}

/// The content that a cluster began with, before its first log entry.
#[derive(Clone)]
struct Base {
    keys: Arc<Vec<u64>>,
    sum: u64,
    revision: u64,
}

/// The longest time until the next round, in milliseconds: about an election timeout.
const ROUND: u64 = 400;

impl Sim {
    /// Schedules a round, because something changed that Raft may react to.
    pub(super) fn schedule_raft(&mut self) {
        if !self.raft_scheduled {
            self.raft_scheduled = true;
            let after = self.rng.u64(ROUND / 4..ROUND);
            self.schedule(after, ScheduledEvent::RaftRound);
        }
    }

    /// Members with different histories exchange no entries here. Real ones with equal ids may crash each other.
    fn connected(&self, one: usize, other: usize) -> bool {
        self.is_reachable(one, other) && self.branch_at(one) == self.branch_at(other)
    }

    pub(super) fn is_reachable(&self, one: usize, other: usize) -> bool {
        let cut = |at: usize| self.machines[at].cut_from_peers;
        one == other || (!cut(one) && !cut(other) && !self.is_link_cut(one, other))
    }

    /// The machine that runs member `id` of `cluster`.
    fn machine_of_member(&self, cluster: ClusterId, id: MemberId) -> Option<usize> {
        (0..self.machines.len()).find(|at| {
            let state = self.machines[*at].running().map(|(_, state)| state);
            state.is_some_and(|state| state.cluster == cluster && state.id == id)
        })
    }

    /// The machine of the leader that the member on `machine` follows and reaches now.
    pub(super) fn live_leader(&self, machine: usize) -> Option<usize> {
        let (etcd, state) = self.machines[machine].running()?;
        let leader = match &etcd.role {
            Role::Leader(_) => return Some(machine),
            Role::Follower(leader) => self.machine_of_member(state.cluster, (*leader)?)?,
        };
        let (its, other) = self.machines[leader].running()?;
        let leads = matches!(its.role, Role::Leader(_)) && other.term == state.term;
        (leads && self.connected(machine, leader)).then_some(leader)
    }

    /// Whether the member on `machine` reaches member `id` of its cluster.
    pub(super) fn reaches(&self, machine: usize, id: MemberId) -> bool {
        let state = self.machines[machine].running().map(|(_, state)| state);
        let home = state.and_then(|state| self.machine_of_member(state.cluster, id));
        home.is_some_and(|home| self.connected(machine, home))
    }

    /// Whether the leader on `machine` reaches a quorum that is in no later term.
    fn has_quorum(&self, machine: usize) -> bool {
        let Some((_, state)) = self.machines[machine].running() else { return false };
        let all = || state.peers().iter().filter(|peer| !peer.learner);
        let follows = |peer: &&Peer| {
            let home = self
                .machine_of_member(state.cluster, peer.id)
                .filter(|at| self.connected(machine, *at));
            let there = home.and_then(|at| self.machines[at].running());
            there.is_some_and(|(_, other)| other.term <= state.term)
        };
        all().filter(follows).count() >= quorum(all().count())
    }

    /// Whether a linearizable read through the member on `machine` would succeed now.
    pub(super) fn is_linearizable(&self, machine: usize) -> bool {
        let Some(leader) = self.live_leader(machine) else { return false };
        let Some((_, state)) = self.machines[leader].running() else { return false };
        let mine = self.machines[machine].running().map(|(_, state)| state);
        let learner = mine.is_none_or(|mine| !state.has_voter(mine.id));
        let settled = state.commit > 0 && state.log.term(state.commit) == state.term;
        // The read waits until this member has caught up, which matters once it can lose its commit index.
        let lags = self.seed.has_profile()
            && mine.is_some_and(|mine| mine.log.term(mine.commit) != state.term);
        settled && !learner && !lags && self.has_quorum(leader)
    }

    /// The same for a member that has not diverged.
    pub(super) fn serves(&self, machine: usize) -> bool {
        self.is_linearizable(machine) && self.branch_at(machine).is_none()
    }

    /// One round: leaders without a quorum step down, other leaders send what is missing, and members without
    /// a leader campaign.
    pub(super) fn raft_round(&mut self) {
        self.raft_scheduled = false;
        let mut order: Vec<usize> =
            (0..self.machines.len()).filter(|at| self.machines[*at].running().is_some()).collect();
        self.rng.shuffle(&mut order);
        let mut busy = false;
        for machine in order {
            let Some((etcd, _)) = self.machines[machine].running() else { continue };
            let leads = matches!(etcd.role, Role::Leader(_));
            busy |= match (leads, self.live_leader(machine)) {
                (true, _) if !self.has_quorum(machine) => {
                    self.follow(machine, None);
                    true
                }
                (true, _) => self.broadcast(machine),
                (false, Some(_)) => false,
                (false, None) if self.learns_of_removal(machine) => {
                    self.stop_removed(machine);
                    true
                }
                (false, None) => self.rng.bool() || self.campaign(machine),
            };
        }
        if busy {
            self.schedule_raft();
        }
    }

    fn follow(&mut self, machine: usize, leader: Option<MemberId>) {
        if let Some(etcd) = &mut self.machines[machine].etcd {
            etcd.role = Role::Follower(leader);
        }
    }

    /// Asks all voters at once. Returns whether the member was elected.
    fn campaign(&mut self, machine: usize) -> bool {
        let Some((_, state)) = self.machines[machine].running() else { return false };
        let (me, cluster, last, all) = (state.id, state.cluster, state.last(), state.voters());
        if !all.contains(&me) {
            return false;
        }
        let grants = |at: &usize| {
            let Some((_, other)) = self.machines[*at].running() else { return false };
            let asked = other.cluster == cluster && all.contains(&other.id);
            let willing = *at == machine || self.live_leader(*at).is_none();
            let knows = other.has_removed(me);
            asked && self.connected(machine, *at) && willing && other.last() <= last && !knows
        };
        let granted: Vec<usize> = (0..self.machines.len()).filter(grants).collect();
        if granted.len() < quorum(all.len()) {
            return false;
        }
        let terms = granted.iter().filter_map(|at| self.machines[*at].running());
        let term = terms.map(|(_, state)| state.term).max().unwrap_or(0) + 1;
        for at in granted {
            if let Some(state) = &mut self.machines[at].dir_mut().member {
                state.term = term;
            }
            self.follow(at, Some(me));
        }
        if let Some(EtcdProcess { role, .. }) = &mut self.machines[machine].etcd {
            *role = Role::Leader(BTreeMap::new());
        }
        let name = self.machines[machine].instance.0.clone();
        self.say(&name, &format!("leads its cluster in term {term}"));
        self.propose(machine, Entry::Blank);
        true
    }

    /// Appends an entry to a leader's log and sends it. Returns its index.
    pub(super) fn propose(&mut self, leader: usize, entry: Entry) -> usize {
        let Some(state) = &mut self.machines[leader].dir_mut().member else { return 0 };
        state.log.push(state.term, entry);
        let index = state.log.len();
        self.appended(leader);
        self.broadcast(leader);
        self.commit(leader);
        self.schedule_raft();
        index
    }

    /// Sends the log to all members that may lack a part of it. Returns whether there were any.
    fn broadcast(&mut self, leader: usize) -> bool {
        let Some((EtcdProcess { role: Role::Leader(acked), .. }, state)) =
            self.machines[leader].running()
        else {
            return false;
        };
        let (cluster, from, term) = (state.cluster, state.id, state.term);
        let (last, commit) = (state.log.len(), state.commit);
        let behind: Vec<(usize, MemberId)> = state
            .peers()
            .iter()
            .filter(|peer| peer.id != from)
            .filter_map(|peer| Some((self.machine_of_member(cluster, peer.id)?, peer.id)))
            .filter(|(home, id)| {
                let there = self.machines[*home].running();
                let knows = there.is_some_and(|(etcd, state)| {
                    let follows = etcd.role == Role::Follower(Some(from)) && state.term == term;
                    follows && state.commit == commit
                });
                acked.get(id) != Some(&last) || !knows
            })
            .filter(|(home, _)| self.connected(leader, *home))
            .collect();
        let base = Base {
            keys: Arc::clone(&state.base),
            sum: state.base_sum,
            revision: state.base_revision,
        };
        let appends: Vec<(usize, Message)> = behind
            .into_iter()
            .map(|(home, to)| {
                let index = acked.get(&to).copied().unwrap_or(0);
                let (before, tail) = ((index, state.log.term(index)), state.log.after(index));
                let what = Payload::Append { before, tail, commit, base: base.clone() };
                (home, Message { cluster, from, to, term, what })
            })
            .collect();
        let any = !appends.is_empty();
        for (home, message) in appends {
            self.send(home, message);
        }
        any
    }

    fn send(&mut self, to: usize, message: Message) {
        let (least, most) = self.options.latency;
        let after = self.rng.u64(least..=most);
        self.schedule(after, ScheduledEvent::Message { to, message: Box::new(message) });
    }

    /// Delivers a message, unless its member no longer runs on that machine.
    pub(super) fn deliver(&mut self, to: usize, message: Message) {
        let Message { cluster, from, to: id, term, what } = message;
        let home = self.machines[to].running().map(|(_, state)| (state.cluster, state.id));
        if home != Some((cluster, id)) {
            return;
        }
        match what {
            Payload::Append { before, tail, commit, base } => {
                let Some(state) = &mut self.machines[to].dir_mut().member else { return };
                if state.log.is_empty() {
                    (state.base, state.base_sum) = (base.keys, base.sum);
                    state.base_revision = base.revision;
                }
                let matched = match state.append(term, before, &tail, commit) {
                    Appended::Stale => return,
                    Appended::Gap => None,
                    Appended::UpTo(index) => Some(index),
                };
                self.follow(to, Some(from));
                self.appended(to);
                self.applied(to);
                let Some(back) =
                    self.machine_of_member(cluster, from).filter(|at| self.connected(to, *at))
                else {
                    return;
                };
                let what = Payload::Ack { matched };
                self.send(back, Message { cluster, from: id, to: from, term, what });
            }
            Payload::Ack { matched } => {
                let Some((etcd, state)) = self.machines[to].running() else { return };
                if state.term != term || !matches!(etcd.role, Role::Leader(_)) {
                    return;
                }
                if let Some(EtcdProcess { role: Role::Leader(acked), .. }) =
                    &mut self.machines[to].etcd
                {
                    match matched {
                        Some(index) => {
                            let known = acked.entry(from).or_default();
                            *known = index.max(*known);
                        }
                        None => _ = acked.remove(&from),
                    }
                }
                self.commit(to);
            }
        }
    }

    /// Commits the entries that a quorum has, one by one, because each may change the voters.
    fn commit(&mut self, leader: usize) {
        let mut moved = false;
        while let Some((EtcdProcess { role: Role::Leader(acked), .. }, state)) =
            self.machines[leader].running()
        {
            let all = state.voters();
            let has = |id: &&MemberId, index: usize| {
                **id == state.id || acked.get(*id).is_some_and(|matched| *matched >= index)
            };
            let counted =
                |index: usize| all.iter().filter(|id| has(id, index)).count() >= quorum(all.len());
            // an entry of an earlier term is committed only together with one of this term (Raft, section
            // 5.4.2)
            let next = state.commit + 1;
            let own = (next..=state.log.len()).find(|at| state.log.term(*at) == state.term);
            if !own.is_some_and(counted) {
                break;
            }
            let cluster = state.cluster;
            if let Some(state) = &mut self.machines[leader].dir_mut().member {
                state.commit = next;
            }
            self.committed(leader, cluster, next);
            moved = true;
        }
        if moved {
            self.applied(leader);
            self.broadcast(leader);
            self.schedule_raft();
        }
    }

    /// Ends a member that has applied its own removal.
    fn applied(&mut self, machine: usize) {
        let gone = self.machines[machine].running().is_some_and(|(_, state)| state.is_left_out());
        if gone {
            self.stop_removed(machine);
        }
    }

    fn stop_removed(&mut self, machine: usize) {
        self.machines[machine].etcd = None;
        let name = self.machines[machine].instance.0.clone();
        self.say(&name, "etcd ends: it was removed");
        self.schedule_raft();
    }

    /// Whether the member was removed while it was away, and reaches another one that tells it so (HTTP 410).
    fn learns_of_removal(&self, machine: usize) -> bool {
        let Some((_, state)) = self.machines[machine].running() else { return false };
        let knows =
            |other: &MemberState| other.cluster == state.cluster && other.has_removed(state.id);
        let mut others = (0..self.machines.len()).filter(|at| self.is_reachable(machine, *at));
        others.any(|at| self.machines[at].running().is_some_and(|(_, other)| knows(other)))
    }

    /// Proposes a change of members through `leader`, unless another one is under way. Returns its index.
    pub(super) fn propose_members(&mut self, leader: usize, peers: Vec<Peer>) -> Option<usize> {
        let (_, state) = self.machines[leader].running()?;
        let settled = state.log.config(state.log.len()).is_none_or(|(at, _)| at <= state.commit);
        let fits = !voters(&peers).is_empty();
        (settled && fits).then(|| self.propose(leader, Entry::Members(Arc::new(peers))))
    }
}
