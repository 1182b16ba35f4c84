//! Starts of etcd by the gate of a unit (`agent/src/cli/gate.rs`) or of a static pod (`agent/host/src/pod/gate.rs`).

use super::World;
use protocol::{
    boot::StartDecision,
    observation::PersistentState,
    provenance::PeerCheck,
    registry::WriteOutcome,
    start::{PeerAnswer, Starter, Table, Verdict},
};
use sim_model::world::machine::{EtcdProcess, Role};

impl World {
    /// The kubelet starts the container. `joins`: the manifest has `--initial-cluster-state=existing`. `ran-at-setup`:
    /// the state directory has the note that `setup` leaves beside a running etcd.
    pub(super) fn start_pod(&mut self, name: &str, words: &[&str]) {
        assert!(words.iter().all(|word| matches!(*word, "joins" | "ran-at-setup")), "{words:?}");
        let at = self.machine(name);
        let (joins, ran_at_setup) = (words.contains(&"joins"), words.contains(&"ran-at-setup"));
        let pod = |agent_agrees| Starter::Pod { joins, ran_at_setup, agent_agrees };
        let agent = self.agents.iter().find(|agent| agent.machine == at && !agent.paused);
        let reads_table = agent.map(|agent| !agent.cut && !self.table_cut);
        let answer = reads_table.map(|it| self.ask_gate(at, Starter::Gate { joins: true }, it));
        let decision = match answer {
            None | Some(StartDecision::Unknown(_)) => self.ask_gate(at, pod(false), false),
            Some(agreed @ StartDecision::Start(_)) => match self.ask_gate(at, pod(true), false) {
                StartDecision::Start(_) => agreed,
                refusal => refusal,
            },
            Some(refusal) => refusal,
        };
        self.start_if_allowed(name, &decision);
    }

    /// systemd starts etcd's unit, as after a boot.
    pub(super) fn start_unit(&mut self, name: &str) {
        let decision =
            self.ask_gate(self.machine(name), Starter::Gate { joins: false }, !self.table_cut);
        self.start_if_allowed(name, &decision);
    }

    pub(super) fn show_decision(&mut self, name: &str, decision: &StartDecision) {
        let (kind, why) = match decision {
            StartDecision::Start(why) => ("Start", why),
            StartDecision::Pending(why) => ("Pending", why),
            StartDecision::Fenced(why) => ("Fenced", why),
            StartDecision::Unknown(why) => ("Unknown", why),
        };
        self.show_with(format!("{name} gate {kind}"), why);
    }

    fn start_if_allowed(&mut self, name: &str, decision: &StartDecision) {
        let at = self.machine(name);
        self.show_decision(name, decision);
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

    pub(super) fn ask_gate(
        &mut self,
        at: usize,
        starter: Starter<'_>,
        reads_table: bool,
    ) -> StartDecision {
        self.ask_gate_about(at, (starter, None), reads_table)
    }

    /// `start`: who asks, and what a restart means.
    pub(super) fn ask_gate_about(
        &mut self,
        at: usize,
        start: (Starter<'_>, Option<&StartDecision>),
        reads_table: bool,
    ) -> StartDecision {
        let records = self.records();
        let table = match (reads_table, &records.ctrl) {
            (false, _) => Table::Unread,
            (true, None) => Table::NotFounded,
            (true, Some(_)) => Table::Read(&records),
        };
        let node = (&self.identity(at, 0).instance, &self.policy_of(at).seats[..]);
        let (verdict, held_for) =
            self.machines[at].gate(start, node, table, |url| self.ask_peer(at, url));
        self.machines[at].held_for = held_for;
        let Verdict::RecordFirst(why, write) = verdict else { return verdict.alone() };
        let (uid, tag) = (self.uid(), self.table.tag());
        let written = self.table.write(&uid, &write, &tag);
        assert_eq!(written, WriteOutcome::Applied);
        StartDecision::Start(why)
    }

    /// The machine that `from` reaches at this client URL.
    pub(super) fn peer_at(&self, from: usize, client_url: &str) -> Option<usize> {
        let is_near = |at: &usize| (*at < self.behind_link) == (from < self.behind_link);
        let runs = |at: &usize| self.machines[*at].running().is_some();
        (0..self.machines.len())
            .filter(is_near)
            .filter(runs)
            .find(|at| self.machines[*at].is_at(client_url))
    }

    /// Why an agent must not start its member, if a peer's answer shows that.
    pub(super) fn check_peers(&self, from: usize, check: &PeerCheck) -> Option<String> {
        check.peers.iter().find_map(|peer| {
            let at = self.peer_at(from, &peer.client_url)?;
            check.refusal(peer, self.answer(at, None).status()?)
        })
    }

    fn ask_peer(&self, from: usize, client_url: String) -> Option<PeerAnswer> {
        let at = self.peer_at(from, &client_url)?;
        let status = self.answer(at, None).status()?.clone();
        let listed = self.machines[at].running()?.1.peers().iter().map(|it| self.raft.listed(it));
        Some(PeerAnswer::new(
            client_url,
            status,
            listed.map(|it| (it.peer_url, it.started)).collect(),
        ))
    }

    /// Deletes the state directory (`state`), the fence marker on the data volume (`marker`), or the volume's record
    /// of its incarnation (`incarnation`).
    pub(super) fn lose_files(&mut self, name: &str, files: &[&str]) {
        let at = self.machine(name);
        let here = &mut self.machines[at];
        for file in files {
            match *file {
                "state" => (here.root, here.held_for) = (PersistentState::default(), None),
                "marker" => here.dir_mut().fence_marker = None,
                "incarnation" => here.dir_mut().incarnation = None,
                _ => panic!("no such file: {file}"),
            }
        }
    }
}
