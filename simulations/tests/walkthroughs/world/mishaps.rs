//! Handles the commands that damage objects, change etcd's members by hand, or attach volumes to the wrong
//! machine.

use super::World;
use protocol::{
    boot::StartDecision,
    change,
    cluster::{Digest, member_id},
    manifest::Manifest,
    registry::{ClusterRecord, WriteOutcome},
    restart::{self, RestartMeans, StartOutcome},
    start::Starter,
    turn::Command,
};
use sim_model::world::{
    etcd::{Entry, MemberState, Peer},
    instant_raft,
    machine::{EtcdProcess, Role},
    stores::Bucket,
};

/// etcd without a leader yet, started without its agent.
const STARTED: EtcdProcess = EtcdProcess { quarantined: false, role: Role::Follower(None) };

impl World {
    /// The snapshots of an incarnation.
    fn snapshots(&self, inc: u64) -> Vec<Manifest> {
        self.bucket.manifests(inc, self.now, &[])
    }

    /// Damages the data of the newest snapshot (`snapshot`), of the committed one (`source`) or of all (`snapshots`),
    /// deletes all plans (`plan`) or everything in the bucket (`bucket`), puts other files in the place of votes
    /// (`votes`), or makes etcd refuse copies of members (`logs`). `object` deletes the data of the newest snapshot,
    /// which the agents' checks notice.
    pub(super) fn damage(&mut self, what: &str) {
        match what {
            "snapshot" | "object" => {
                let inc = self.records().ctrl.as_ref().map_or(0, |ctrl| ctrl.inc.max(1));
                let all = (1..=inc).flat_map(|inc| self.snapshots(inc));
                let newest = all.max_by_key(|manifest| (manifest.inc, manifest.revision));
                let newest = newest.expect("a snapshot was taken");
                self.without_data.extend((what == "object").then(|| newest.key()));
                let content = self.bucket.contents.get_mut(&newest.sha256);
                content.expect("data of a manifest").sound = false;
            }
            "source" => {
                let source =
                    self.records().ctrl.as_ref().and_then(|ctrl| ctrl.source.clone()?.object);
                let content = self.bucket.contents.get_mut(&source.expect("a restore").sha256);
                content.expect("data of a source").sound = false;
            }
            "manifest" => {
                let inc = self.records().ctrl.as_ref().map_or(0, |ctrl| ctrl.inc);
                self.deleted_manifest = self.snapshots(inc).pop();
                self.bucket.delete_newest_manifest();
            }
            "snapshots" => self.bucket.contents.values_mut().for_each(|it| it.sound = false),
            "plan" => self.bucket.delete_plans(),
            "votes" => {
                self.overwritten_votes = self.bucket.votes().map(|vote| vote.seat_id).collect()
            }
            "bucket" => self.bucket = Bucket::default(),
            "logs" => self.logs_refused = true,
            _ => panic!("no such damage: {what}"),
        }
        self.note("", &format!("!! damage {what}"));
    }

    /// From now on every read of this seat's vote fails.
    pub(super) fn truncate_vote(&mut self, name: &str) {
        let seat = self.policy.seats.iter().find(|seat| seat.name == name).expect("a seat");
        self.truncated_votes.insert(seat.id);
        self.note(name, "!! truncate-vote");
    }

    /// Leaves a difference between etcd's members and the recorded ones on record, as an interrupted replacement does.
    pub(super) fn note_drift(&mut self) {
        let ctrl = self.records().ctrl.clone().expect("a cluster");
        let after = ClusterRecord { drift: Some("the members differ".into()), ..ctrl.clone() };
        let write = change::operator_command(&ctrl, after);
        assert_eq!(self.write_table(&self.uid(), &write), WriteOutcome::Applied);
    }

    fn member_mut(&mut self, name: &str) -> &mut MemberState {
        let machine = self.machine(name);
        self.machines[machine].dir_mut().member.as_mut().expect("it has data")
    }

    /// The last writes were committed, and this member's disk does not show it yet.
    pub(super) fn unheard(&mut self, name: &str, entries: usize) {
        let member = self.member_mut(name);
        member.commit = member.log.len() - entries;
        self.note(name, &format!("!! unheard {entries}"));
    }

    /// This member was the leader and was cut off. It appended writes that no other member has, and it
    /// acknowledged none of them.
    pub(super) fn uncommitted(&mut self, name: &str, entries: usize) {
        let member = self.member_mut(name);
        (0..entries as u64).for_each(|at| member.log.push(member.term, Entry::Put(1_000_000 + at)));
        self.note(name, &format!("!! uncommitted {entries}"));
    }

    /// Damaged snapshots can be read again.
    pub(super) fn repair_snapshots(&mut self) {
        self.bucket.contents.values_mut().for_each(|content| content.sound = true);
        self.note("", "!! mend snapshots");
    }

    /// Puts back what `damage manifest` has deleted.
    pub(super) fn put_manifest_back(&mut self) {
        let manifest = self.deleted_manifest.take().expect("a manifest was deleted");
        let content = self.bucket.contents[&manifest.sha256].clone();
        self.bucket.put_snapshot(self.now, &manifest, content);
    }

    /// These machines run etcd, and have no agents yet.
    pub(super) fn run_etcd_without_agents(&mut self, names: &[&str]) {
        self.policy.bootstrap = false;
        let pairs = names.iter().map(|name| format!("{name}=http://{name}:2380"));
        let initial = pairs.collect::<Vec<_>>().join(",");
        for machine in self.machines.iter_mut().filter(|m| names.contains(&m.name.as_str())) {
            let state = MemberState::founded(&machine.peer_url, &initial, "etcd-cluster");
            machine.dir_mut().member = Some(state);
            machine.etcd = Some(STARTED);
        }
    }

    /// systemd starts etcd for the first time on a machine of a new cluster, if the gate allows it.
    pub(super) fn start_etcd_first(&mut self, name: &str) {
        self.policy.bootstrap = false;
        let urls =
            self.machines.iter().map(|machine| format!("{}={}", machine.name, machine.peer_url));
        let initial = urls.collect::<Vec<_>>().join(",");
        let is_founded = self.records().ctrl.is_some();
        let running = self.machines.iter().filter(|machine| machine.etcd.is_some()).count();
        let at = self.machine(name);
        let decision = self.ask_gate(at, Starter::Gate { joins: false }, true);
        let here = &mut self.machines[at];
        if matches!(decision, StartDecision::Start(_)) {
            let state = MemberState::founded(&here.peer_url, &initial, "etcd-cluster");
            if !is_founded && running == 0 {
                self.raft.founded(state.peers());
            }
            here.dir_mut().member = Some(state);
            here.etcd = Some(STARTED);
        }
        self.show_decision(name, &decision);
    }

    /// An operator starts the member that etcd lists for a machine, without its agent.
    pub(super) fn join_by_hand(&mut self, name: &str) {
        let machine = self.machines.iter().position(|machine| machine.name == name);
        let machine = machine.expect("a machine of that name");
        let state = instant_raft::joining(&self.machines, &self.machines[machine].peer_url);
        let here = &mut self.machines[machine];
        here.dir_mut().member = Some(state.expect("etcd lists it"));
        here.etcd = Some(STARTED);
        self.note(name, "!! started by hand");
    }

    /// An operator changes etcd's members without the agents.
    pub(super) fn change_by_hand(&mut self, how: &str, name: &str) {
        let url = format!("http://{name}:2380");
        let mut led = self.machines.iter().filter(|machine| machine.leader().is_some());
        let (_, state) = led.find_map(|machine| machine.running()).expect("a member leads");
        let (cluster, mut peers) = (state.cluster, state.peers().to_vec());
        match how {
            "add" | "add-learner" => {
                let id = member_id(&url, "by hand");
                peers.push(Peer { id, peer_url: url, learner: how == "add-learner" });
            }
            "update" => {
                let peer =
                    peers.iter_mut().find(|peer| peer.peer_url == url).expect("it is listed");
                peer.peer_url.clone_from(&self.machines[self.machine(name)].peer_url);
            }
            "remove" => peers.retain(|peer| peer.peer_url != url),
            "promote" => {
                peers.iter_mut().filter(|p| p.peer_url == url).for_each(|p| p.learner = false)
            }
            _ => panic!("no such change: {how}"),
        }
        self.change_members(cluster, peers);
        self.note("", &format!("!! by hand: {how} {name}"));
    }

    /// `systemctl start` if a start may mean a restore. The unit's gate decides, and the start ends the
    /// operator's stop (`agent/src/cli/restarting.rs`).
    pub(super) fn pass_gate(&mut self, machine: usize) {
        if self.policy.restart_means == RestartMeans::Resume || self.table_cut {
            return;
        }
        let running = self.machines.iter().filter(|machine| machine.etcd.is_some());
        let running: Vec<String> = running.map(|machine| machine.name.clone()).collect();
        let me = self.identity(machine, 0);
        let decision = loop {
            let (look, records) = (self.observe(machine, None), self.records());
            match restart::decide_start(&me, &look.data, &look.persistent_state, &records, &running)
            {
                StartOutcome::Decided(decision) => break decision,
                StartOutcome::WriteFirst(change) => drop(self.write_table(&self.uid(), &change)),
            }
        };
        let start = (Starter::Gate { joins: false }, Some(&decision));
        let decision = self.ask_gate_about(machine, start, true);
        self.show_decision(&me.name, &decision);
        if let Some(over) = restart::operator_stop_change(&me, &self.records(), false) {
            assert_eq!(self.write_table(&self.uid(), &over), WriteOutcome::Applied);
        }
    }

    /// Leaves the disk as a power cut does after this step of putting the restored member in place.
    pub(super) fn interrupt_swap(&mut self, name: &str, after: &str) {
        let (at, ctrl) = (self.machine(name), self.records().ctrl.clone().expect("founded"));
        let plan = ctrl.plan.expect("a committed restore").sha256.short();
        let dir = self.machines[at].dir_mut();
        assert!(dir.restored.contains_key(&plan), "a member is restored before the swap");
        let old = match after {
            "record" => None,
            "move-out" => dir.member.take(),
            "move-in" => std::mem::replace(&mut dir.member, dir.restored.remove(&plan)),
            _ => panic!("no such step: {after}"),
        };
        dir.aside.extend(old.map(|it| (ctrl.inc - 1, it)));
        dir.swap = Some(plan);
    }

    /// Two machines that are off get each other's data volume.
    pub(super) fn swap_volumes(&mut self, one: &str, other: &str) {
        let (one, other) = (self.machine(one), self.machine(other));
        assert!(self.machines[one].etcd.is_none() && self.machines[other].etcd.is_none());
        let volume = self.machines[one].volume.take();
        self.machines[one].volume = std::mem::replace(&mut self.machines[other].volume, volume);
        self.note("", "!! volumes swapped");
    }

    /// The volume of a terminated machine is mounted on another one, before its agent starts.
    pub(super) fn move_volume(&mut self, from: &str, to: &str) {
        let (from, at) = (self.machine(from), self.machine(to));
        assert!(self.machines[from].terminated && self.machines[at].etcd.is_none());
        self.machines[at].volume = self.machines[from].volume.take();
        self.faults[at].unmounted = None;
        self.note(to, "!! the old machine's volume is mounted");
    }

    /// The manifest key for `oldest` or `newest`; any other text is a key already.
    pub(super) fn named(&self, key: &str) -> String {
        if !matches!(key, "oldest" | "newest") {
            return key.to_owned();
        }
        let all = self.snapshots(self.records().ctrl.as_ref().map_or(0, protocol::source::lineage));
        let found = if key == "oldest" { all.first() } else { all.last() }; // keys sort by revision
        found.expect("a snapshot was taken").key()
    }

    /// Copies the oldest snapshot of an ended incarnation into the present one, as `snapshot adopt OBJECT` does.
    pub(super) fn copy_oldest_file(&mut self, of: u64) -> (Digest, u64) {
        let ctrl = self.records().ctrl.clone().expect("founded");
        let old = self.snapshots(of).swap_remove(0);
        let copy = self.bucket.copy_snapshot(self.now, old, &ctrl);
        (copy.sha256, copy.inc)
    }

    /// An operator adopts the newest doubtful snapshot of that incarnation.
    pub(super) fn adoption(&self, inc: &str) -> Command {
        let inc = inc.parse().expect("an incarnation");
        let all = self.snapshots(inc);
        let doubtful = all.iter().filter(|manifest| manifest.doubt.is_some());
        let newest = doubtful.max_by_key(|manifest| manifest.revision);
        let sha256 = newest.expect("a doubtful snapshot").sha256;
        let (by, because) = ("op".to_owned(), "the walkthrough says so".to_owned());
        Command::Adopt { sha256, inc, by, because, unix_time: None }
    }
}
