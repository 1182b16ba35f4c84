//! Starts of etcd by the gate of a static pod (`agent/host/src/pod/gate.rs`).

use super::World;
use protocol::{
    boot::{self, StartDecision, StoredCluster, empty_member::EmptyStart},
    observation::PersistentState,
};
use simulations::world::{
    machine::{EtcdProcess, Role},
    seats,
};

impl World {
    /// The kubelet starts the container. `joins`: the manifest has `--initial-cluster-state=existing`. `ran-at-setup`:
    /// the state directory has the note that `setup` leaves beside a running etcd.
    pub(super) fn start_pod(&mut self, name: &str, words: &[&str]) {
        assert!(words.iter().all(|word| matches!(*word, "joins" | "ran-at-setup")), "{words:?}");
        let at = self.machine(name);
        let here = &self.machines[at];
        let data = here.data();
        let decision = self.answer_to_pod(at).unwrap_or_else(|| {
            boot::gate_in_pod(
                &here.instance,
                &data,
                &here.memory(),
                words.contains(&"ran-at-setup"),
            )
        });
        let decision = boot::unless_founding(decision, words.contains(&"joins"), &data);
        self.print(name, &format!("{decision:?}"));
        if !matches!(decision, StartDecision::Start(_)) {
            return;
        }
        // An empty etcd takes the id that any running peer lists for its URL. That peer needs no quorum.
        let url = &self.machines[at].peer_url;
        let joining = self.machines.iter().find_map(|peer| peer.running()?.1.joining(url));
        let here = &mut self.machines[at];
        let member = here.dir_mut().member.take().or(joining).expect("a peer lists it");
        here.dir_mut().member = Some(member);
        here.etcd = Some(EtcdProcess { quarantined: false, role: Role::Follower(None) });
    }

    /// The answer of the machine's agent, if one runs and can tell (`agent/src/cli/gate.rs`).
    fn answer_to_pod(&self, at: usize) -> Option<StartDecision> {
        let agent = self.agents.iter().find(|agent| agent.machine == at && !agent.paused)?;
        let records = Some(self.records()).filter(|_| !agent.cut && !self.table_cut);
        let table = records.as_ref().map_or(StoredCluster::Unread, |records| {
            records.ctrl.clone().map_or(StoredCluster::NotFounded, StoredCluster::Read)
        });
        let here = &self.machines[at];
        let node = &seats(&[&here.name])[0];
        let data = here.data();
        let state = here.memory();
        let decision = boot::gate(&here.instance, &data, &state, &table);
        let decision = boot::unless_outdated(decision, &data, &state, &records.unwrap_or_default());
        let decision = boot::unless_added_by_hand(decision, (node, true), &data, &state, &table);
        let refusal = EmptyStart::of(&decision, node, &data, &table).and_then(|mut start| {
            for (_, member) in self.machines.iter().filter_map(|peer| peer.running()) {
                for listed in member.peers().iter().map(|peer| self.raft.listed(peer)) {
                    start.add(member.cluster, &listed.peer_url, listed.started);
                }
            }
            start.refusal()
        });
        Some(refusal.unwrap_or(decision))
            .filter(|decision| !matches!(decision, StartDecision::Unknown(_)))
    }

    /// Deletes the state directory (`state`), the fence marker on the data volume (`marker`), or the volume's record
    /// of its incarnation (`incarnation`).
    pub(super) fn lose_files(&mut self, name: &str, files: &[&str]) {
        let at = self.machine(name);
        let here = &mut self.machines[at];
        for file in files {
            match *file {
                "state" => here.root = PersistentState::default(),
                "marker" => here.dir_mut().fence_marker = None,
                "incarnation" => here.dir_mut().incarnation = None,
                _ => panic!("no such file: {file}"),
            }
        }
    }
}
