//! Which machines the cloud lists: only those in the region of the one that asks, unless the script omits them too.

use super::World;
use protocol::{cluster::Instance, observation::InstanceState, turn::Outcome};

impl World {
    pub(super) fn change_cloud(&mut self, verb: &str, rest: &[&str]) {
        match (verb, rest) {
            ("unlist", [name]) => _ = self.unlisted.insert((*name).into()),
            ("list", [name]) => _ = self.unlisted.remove(*name),
            ("in-region", [region, name]) => {
                self.regions.insert((*name).into(), (*region).into());
            }
            _ => panic!("wrong arguments for {verb}: {rest:?}"),
        }
    }

    pub(super) fn region(&self, instance: &Instance) -> &str {
        self.regions.get(&instance.0).map_or("home", String::as_str)
    }

    pub(super) fn hide_other_regions(&self, agent: usize, outcome: &mut Outcome) {
        let Outcome::InstanceStates(states, scope) = outcome else { return };
        let own = self.region(&self.machines[self.agents[agent].machine].instance);
        *scope = Some(own.into());
        for (_, state) in states.iter_mut().filter(|(it, _)| self.region(it) != own) {
            *state = InstanceState::Unlisted;
        }
    }
}
