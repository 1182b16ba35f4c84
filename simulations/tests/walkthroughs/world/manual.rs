//! Handles the commands with which operators rebuild, restore or force members without the agents.

use super::World;
use protocol::{cluster::ClusterId, turn::Outcome};
use sim_model::world::{
    etcd::MemberState,
    machine::{EtcdProcess, Role},
};

impl World {
    /// Handles `manually WHAT NAMES`.
    pub(super) fn work_manually(&mut self, what: &str, names: &[&str]) {
        let machines = Vec::from_iter(names.iter().map(|name| self.machine(name)));
        let snapshot = self.machines[machines[0]].dir().member.clone();
        let ctrl = self.records().ctrl.clone().expect("founded");
        let own_token = if ctrl.token.is_empty() { "etcd-cluster" } else { &ctrl.token };
        let urls = ctrl.seats.iter().map(|seat| format!("{}={}", seat.name, seat.peer_url));
        let initial = Vec::from_iter(urls).join(",");
        for at in machines {
            self.end_etcd(at);
            let here = &mut self.machines[at];
            let url = here.peer_url.clone();
            let new = |token, snapshot| {
                Some(MemberState::founded(&url, &initial, token).begun_by_hand(snapshot, self.now))
            };
            match what {
                "rebuild" => {
                    here.wipe();
                    here.dir_mut().member = new(own_token, None);
                }
                "restore" => here.dir_mut().member = new(own_token, snapshot.as_ref()),
                "restore-with-new-token" => here.dir_mut().member = new("new", snapshot.as_ref()),
                "force" => here.dir_mut().member.as_mut().expect("it has data").force(),
                "start" => {
                    here.etcd =
                        Some(EtcdProcess { quarantined: false, role: Role::Follower(None) });
                    self.started_manually.extend(here.dir().member.as_ref().map(|it| it.cluster));
                }
                _ => panic!("no such work: {what}"),
            }
        }
        self.note("", &format!("!! manually {what} {}", names.join(" ")));
    }

    pub(super) fn save_diverged(
        &mut self,
        machine: usize,
        inc: u64,
        cluster_id: ClusterId,
    ) -> Outcome {
        let here = &self.machines[machine];
        assert!(here.etcd.is_none(), "S29: diverged data is saved while its etcd runs");
        let Some(state) = here.dir().member.as_ref().filter(|_| !here.dir().spoiled) else {
            return Outcome::bad("etcd refuses a copy of this member");
        };
        let (manifest, content) = state.saved_as_diverged(&self.uid(), inc, cluster_id);
        self.bucket.put_snapshot(self.now, &manifest, content);
        Outcome::Saved(manifest)
    }
}
