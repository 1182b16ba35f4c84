//! Begins and ends the faults of a [scenario](super::scenario), in the simulated network and in the
//! [state](super::world).

use super::{NAMES, run::AgentCluster, scenario::Fault, world::CallOutcome};
use agent_aws::aws;

/// For how many milliseconds an agent stays away: longer than the leader waits for silent members.
pub(crate) const AWAY: u64 = 40_000;
/// For how many milliseconds a crashed agent or store is down.
pub(crate) const DEAD: u64 = 1_500;

impl AgentCluster<'_> {
    pub(super) fn stop_host(&mut self, name: &str, lasts: u64) {
        if self.sim.is_host_running(name) {
            self.log(format!("{name} is stopped"));
            self.sim.crash(name);
            self.restart_at.insert(name.to_owned(), self.now + lasts);
        }
    }

    pub(super) fn start_host(&mut self, name: &str) {
        self.restart_at.remove(name);
        if !self.sim.is_host_running(name) {
            self.log(format!("{name} is started again"));
            self.sim.bounce(name);
        }
    }

    /// Begins a fault. Returns false if another fault uses the same link.
    pub(super) fn begin_fault(&mut self, fault: Fault) -> bool {
        if let Fault::Cut(at, store) | Fault::AnswersLost(at, store) | Fault::Delayed(at, store) =
            fault
            && !self.shared.lock().busy_links.insert((at, store))
        {
            return false;
        }
        self.log(format!("{fault:?} begins"));
        match fault {
            Fault::Cut(at, store) => self.sim.partition(NAMES[at], store.host()),
            Fault::AnswersLost(at, store) => self.sim.partition_oneway(store.host(), NAMES[at]),
            Fault::Delayed(at, store) => self.sim.hold(NAMES[at], store.host()),
            Fault::AgentKilled(at) => self.stop_host(NAMES[at], DEAD),
            Fault::AgentAway(at) => self.stop_host(NAMES[at], AWAY),
            Fault::Rebooted(at) => {
                self.kill(at);
                self.stop_host(NAMES[at], DEAD);
            }
            Fault::AtCall(at, call_fault) => {
                self.shared.lock().call_faults.insert(at, call_fault);
            }
            Fault::StoreDown(store) => self.stop_host(store.host(), DEAD),
            Fault::StoreErrors(store, percent) => {
                self.shared.lock().store_errors.insert(store, percent);
            }
            Fault::EtcdKilled(at) => self.kill(at),
            Fault::EtcdIsolated(at) => {
                let mut world = self.shared.lock();
                world.isolated.insert(at);
                world.update_etcds();
            }
            Fault::AtSaveStep(step, outcome) => {
                self.shared.lock().save_faults.push((step, outcome))
            }
            Fault::NeverAnswered(step) => {
                let tries = (0..aws::ATTEMPTS).map(|_| (step, CallOutcome::Lost));
                self.shared.lock().save_faults.extend(tries);
            }
            Fault::SavePaused(step, lasts) => self.shared.lock().save_pauses.push((step, lasts)),
            Fault::Pruned => self.bucket().prune(),
            Fault::Defragmented(at) => self.shared.lock().defragment(at),
            Fault::Wiped(at) => {
                self.kill(at);
                let mut world = self.shared.lock();
                world.machines[at].wipe();
            }
        }
        true
    }

    fn kill(&self, at: usize) {
        let mut world = self.shared.lock();
        world.machines[at].etcd = None;
        world.history.stopped_healthy.remove(&at);
        world.update_etcds();
    }

    pub(super) fn end_fault(&mut self, fault: Fault) {
        self.log(format!("{fault:?} ends"));
        match fault {
            Fault::Cut(at, store) => {
                self.sim.repair(NAMES[at], store.host());
                self.shared.lock().busy_links.remove(&(at, store));
            }
            Fault::AnswersLost(at, store) => {
                self.sim.repair_oneway(store.host(), NAMES[at]);
                self.shared.lock().busy_links.remove(&(at, store));
            }
            Fault::Delayed(at, store) => {
                self.sim.release(NAMES[at], store.host());
                self.shared.lock().busy_links.remove(&(at, store));
            }
            Fault::StoreErrors(store, _) => drop(self.shared.lock().store_errors.remove(&store)),
            Fault::EtcdIsolated(at) => {
                let mut world = self.shared.lock();
                world.isolated.remove(&at);
                world.update_etcds();
            }
            Fault::AgentAway(at) => self.start_host(NAMES[at]),
            Fault::AgentKilled(_)
            | Fault::Rebooted(_)
            | Fault::AtCall(..)
            | Fault::StoreDown(_)
            | Fault::EtcdKilled(_)
            | Fault::AtSaveStep(..)
            | Fault::NeverAnswered(_)
            | Fault::SavePaused(..)
            | Fault::Pruned
            | Fault::Defragmented(_)
            | Fault::Wiped(_) => {}
        }
    }

    /// Ends all faults, and starts all hosts that are down.
    pub(super) fn end_all_faults(&mut self) {
        self.log("all faults have ended".to_owned());
        {
            let mut world = self.shared.lock();
            world.call_faults.clear();
            world.save_faults.clear();
            world.save_pauses.clear();
        }
        let down: Vec<String> = self.restart_at.keys().cloned().collect();
        for name in down {
            self.start_host(&name);
        }
    }
}
