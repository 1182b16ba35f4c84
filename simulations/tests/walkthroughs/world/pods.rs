//! What Kubernetes does to the pods and volumes of a StatefulSet. A machine is named by its volume.

use super::World;
use protocol::{cluster::Instance, coordinator::PodSettings, turn::Event};
use sim_model::world::pod_settings;

impl World {
    pub(super) fn pod_of(&self, machine: usize) -> Option<PodSettings> {
        let cluster = self.faults[machine].kubernetes.as_deref().unwrap_or("k");
        Some(PodSettings { signs_off: self.signs_off?, ..pod_settings(cluster) })
    }

    /// Returns whether the verb is one of these.
    pub(super) fn change_pods(&mut self, verb: &str, words: &[&str]) -> bool {
        match (verb, words) {
            ("end-pod", names) => {
                let machines = Vec::from_iter(names.iter().map(|name| self.machine(name)));
                machines.iter().for_each(|at| self.end_etcd(*at));
                for machine in machines {
                    let agent = self.agents.iter().position(|it| it.machine == machine);
                    let agent = agent.expect("an agent runs there");
                    self.agents[agent].is_ending = true;
                    self.handle(agent, Event::PodEnds);
                }
            }
            ("start-pod", [volume]) => self.start_agent(self.machine(volume)),
            ("start-without-stores", volumes) => {
                for machine in Vec::from_iter(volumes.iter().map(|name| self.machine(name))) {
                    self.machines[machine].signed_off = None;
                    self.start_agent(machine);
                }
            }
            ("new-volume", [name, volume, cluster @ ..]) => {
                let at = self.add_machine(name, volume);
                self.faults[at].kubernetes = cluster.first().map(|it| (*it).to_owned());
                self.start_agent(at);
            }
            ("copy-volume", [from, to]) => {
                let copy =
                    self.machines[self.machine(from)].under_claim(Instance((*to).to_owned()));
                let at = self.add_machine(&copy.name, to);
                self.machines[at] = copy;
            }
            _ => return false,
        }
        true
    }
}
