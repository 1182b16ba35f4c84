//! Witness mode. The first half of the machines is one site.

use super::World;
use protocol::{
    away,
    turn::{Failure, FailureKind, Outcome},
    witness,
};
use sim_model::world::machine::Machine;

impl World {
    /// Returns whether the command is one of these.
    pub(super) fn change_sites(&mut self, verb: &str, rest: &[&str]) -> bool {
        match (verb, rest) {
            ("witness" | "away", _) => self.write_witness(verb, rest),
            ("cut-link", ["on"]) => self.behind_link = self.machines.len() / 2,
            ("cut-link", ["off"]) => self.behind_link = 0,
            ("allow-not-atomic", [name]) => {
                let machine = self.machine(name);
                self.faults[machine].allows_not_atomic = true;
            }
            ("seals", [how]) => {
                self.faults.iter_mut().for_each(|it| it.fails_seals = *how == "fail")
            }
            _ => return false,
        }
        true
    }

    /// The machines that this one reaches.
    pub(super) fn side_of(&self, machine: usize) -> &[Machine] {
        let (first, second) = self.machines.split_at(self.behind_link);
        if machine < self.behind_link { first } else { second }
    }

    /// Whether the link keeps a restored member from its first quorum, before which etcd answers no client.
    pub(super) fn awaits_first_quorum(&self, machine: usize) -> bool {
        let here = &self.machines[machine];
        let is_new = here.running().is_some_and(|(_, state)| state.is_new());
        self.behind_link > 0 && is_new && here.leader().is_none()
    }

    fn write_witness(&mut self, verb: &str, words: &[&str]) {
        let records = self.records();
        let ctrl = records.ctrl.as_ref().expect("founded");
        let prefer =
            Vec::from_iter(words.iter().filter(|it| **it != "shrink").map(ToString::to_string));
        let decided = match (verb, words) {
            ("away", [name]) => {
                away::announce(ctrl, &records, &self.identity(self.machine(name), 0))
            }
            ("away", [name, "cancel"]) => away::withdraw(ctrl, name),
            (_, ["off"]) => witness::disable(ctrl),
            _ => witness::enable(ctrl, &prefer, words.contains(&"shrink")),
        };
        match decided {
            Ok(change) => {
                let tag = self.table.tag();
                self.table.write(&ctrl.uid, &change, &tag);
            }
            Err(why) => self.show_reply("refused", &why),
        }
    }

    pub(super) fn seal(&mut self, machine: usize) -> Outcome {
        let here = &self.machines[machine];
        let works = here.leader().is_some() && !self.faults[machine].fails_seals;
        let Some((_, state)) = here.running().filter(|_| works) else {
            let text = "etcd has no leader".into();
            return Outcome::Failed(Failure { kind: FailureKind::Unavailable, text });
        };
        self.change_members(state.cluster, state.peers().to_vec());
        Outcome::Sealed
    }
}
