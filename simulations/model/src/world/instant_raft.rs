//! Raft without messages: elections, replication and commits take no time.
//!
//! It serves simulations whose events last much longer than a round of Raft. A member's log ends where the member
//! last ran together with a quorum. Without a quorum nothing is committed.

use super::{
    etcd::{Entry, MemberState, Peer},
    machine::{Machine, Role},
};
use protocol::{
    cluster::{ClusterId, MemberId, quorum},
    observation::EtcdStatus,
    turn::ListedMember,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// What the logs don't show of the running clusters.
#[derive(Clone, Debug, Default)]
pub struct InstantRaft {
    /// The members that have not run yet.
    unstarted: BTreeSet<MemberId>,
}

impl InstantRaft {
    /// Notes the members that a cluster begins with. None of them has run yet.
    pub fn founded(&mut self, peers: &[Peer]) {
        self.unstarted.extend(peers.iter().map(|peer| peer.id));
    }

    /// Elects a leader in each cluster, and replicates and commits its log. `machines` reach each other.
    pub fn run_round(&mut self, machines: &mut [&mut Machine]) {
        let clusters: BTreeSet<ClusterId> =
            machines.iter().filter_map(|machine| Some(machine.running()?.1.cluster)).collect();
        for cluster in clusters {
            // a forced member exchanges no messages with those that it has removed
            let running = machines.iter().filter_map(|machine| machine.running());
            let out =
                BTreeSet::from_iter(running.flat_map(|(_, it)| it.forced_out()).map(|(_, id)| id));
            let of_it = machines.iter_mut().filter(|machine| runs_in(machine, cluster));
            let (mut left, mut rest): (Vec<_>, Vec<_>) = of_it
                .map(|machine| &mut **machine)
                .partition(|it| it.running().is_some_and(|(_, state)| out.contains(&state.id)));
            self.replicate(&mut left);
            self.replicate(&mut rest);
        }
    }

    /// One round of the members of one cluster.
    fn replicate(&mut self, members: &mut [&mut Machine]) {
        let states: Vec<_> = members.iter().filter_map(|machine| machine.running()).collect();
        let states = || states.iter().map(|(_, state)| *state).enumerate();
        let longest = states()
            .filter(|(_, state)| state.has_voter(state.id))
            .max_by_key(|(_, state)| (state.last(), Reverse(state.id)));
        let Some((at, longest)) = longest else { return };
        let (peers, voters) = (longest.peers().to_vec(), longest.voters());
        let mut ids: BTreeSet<MemberId> = states().map(|(_, state)| state.id).collect();
        assert_eq!(ids.len(), members.len(), "one member runs on two machines: {ids:?}");
        // nobody reaches a member that is not at its listed URL
        for (at, state) in states() {
            if peers.iter().any(|peer| peer.id == state.id && peer.peer_url != members[at].peer_url)
            {
                ids.remove(&state.id);
            }
        }
        let has_quorum =
            voters.iter().filter(|id| ids.contains(id)).count() >= quorum(voters.len());
        let before = members.iter().find_map(|machine| machine.leader());
        let mut candidates = before.into_iter().chain([longest.id]).chain(voters.iter().copied());
        let leader =
            candidates.find(|id| voters.contains(id) && ids.contains(id)).unwrap_or(longest.id);
        let term = longest.term + u64::from(before != Some(leader));

        let follows = |id: MemberId| {
            has_quorum && ids.contains(&id) && peers.iter().any(|peer| peer.id == id)
        };
        let Some(mut source) = members[at].dir_mut().member.take() else { return };
        if has_quorum {
            source.term = term;
            let started = peers.iter().filter(|peer| ids.contains(&peer.id));
            if started.filter(|peer| self.unstarted.remove(&peer.id)).count() > 0 {
                source.log.push(term, Entry::Blank); // a new member publishes its name through the log
            }
            source.commit = source.log.len();
        }
        for machine in members.iter_mut() {
            if let Some(state) = machine.dir_mut().member.as_mut().filter(|it| follows(it.id)) {
                state.copy_log(&source);
            }
        }
        members[at].dir_mut().member = Some(source);
        for machine in members.iter_mut() {
            let id = machine.running().map(|(_, state)| state.id);
            if let (Some(etcd), Some(id)) = (&mut machine.etcd, id) {
                etcd.role = match follows(id) {
                    true if id == leader => Role::Leader(BTreeMap::new()),
                    true => Role::Follower(Some(leader)),
                    false => Role::Follower(None),
                };
            }
        }
    }

    /// Commits `entry` on all running members of `cluster` that have a leader. Returns whether there are any.
    pub fn propose(cluster: ClusterId, entry: &Entry, machines: &mut [&mut Machine]) -> bool {
        let mut committed = false;
        for machine in
            machines.iter_mut().filter(|it| runs_in(it, cluster) && it.leader().is_some())
        {
            if let Some(state) = &mut machine.dir_mut().member {
                state.log.push(state.term, entry.clone());
                state.commit = state.log.len();
                committed = true;
            }
        }
        committed
    }

    /// Replaces the members of `cluster`. Returns whether it has a leader.
    pub fn change_members(
        &mut self,
        cluster: ClusterId,
        mut peers: Vec<Peer>,
        machines: &mut [&mut Machine],
    ) -> bool {
        let known: BTreeSet<MemberId> = machines
            .iter()
            .filter_map(|machine| machine.running())
            .flat_map(|(_, state)| state.peers().iter().map(|peer| peer.id))
            .collect();
        self.unstarted.extend(peers.iter().map(|peer| peer.id).filter(|id| !known.contains(id)));
        peers.sort();
        Self::propose(cluster, &Entry::Members(Arc::new(peers)), machines)
    }

    /// How etcd lists a member.
    pub fn listed(&self, peer: &Peer) -> ListedMember {
        let Peer { id, peer_url, learner } = peer.clone();
        ListedMember { id, peer_url, learner, started: !self.unstarted.contains(&id) }
    }
}

/// The data with which a member begins that a running cluster lists at `url`.
pub fn joining(machines: &[Machine], url: &str) -> Option<MemberState> {
    let led = machines.iter().filter(|machine| machine.leader().is_some());
    led.filter_map(|machine| machine.running()?.1.joining(url)).next()
}

/// What etcd on `machine` reports, if it runs. A member that has a leader answers linearizable reads.
pub fn status(machine: &Machine, check_at: Option<u64>) -> Option<EtcdStatus> {
    let (_, state) = machine.running()?;
    let leader = machine.leader();
    let linearizable = leader.is_some() && state.has_voter(state.id);
    let status = state.status(leader, linearizable, check_at);
    // a removed member goes on running here, and is no learner
    let learner = state.peers().iter().any(|peer| peer.id == state.id && peer.learner);
    Some(EtcdStatus { learner, ..status })
}

/// The cluster that accepts the writes of clients.
pub fn open_cluster(machines: &[Machine]) -> Option<ClusterId> {
    let led = machines.iter().filter(|machine| machine.leader().is_some());
    let mut running = led.filter_map(Machine::running);
    running.find(|(etcd, _)| !etcd.quarantined).map(|(_, state)| state.cluster)
}

fn runs_in(machine: &Machine, cluster: ClusterId) -> bool {
    machine.running().is_some_and(|(_, state)| state.cluster == cluster)
}
