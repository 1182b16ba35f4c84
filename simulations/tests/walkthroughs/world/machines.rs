//! What walkthroughs do to machines beyond the shared model, and what agents observe there then.

use super::World;
use protocol::{
    checks::NodeKeys,
    cluster::Instance,
    coordinator::{CheckPolicy, Policy},
    limits::Timers,
    observation::{
        Identity, LogState, MemberLocation, NodeObservation, PersistentState, ProbeResult,
    },
    time::Span,
    version::EtcdVersion,
    vote::StoreAccess,
};
use sim_model::world::{
    instant_raft,
    machine::{Clock, Machine, Volume},
};
use std::sync::Arc;

/// The default of `REQUORUM_REHEARSAL_INTERVAL`.
const REHEARSAL_INTERVAL: Span = Span::seconds(24 * 3600);

/// A machine's faults that no other simulation has.
#[derive(Default)]
pub(super) struct Faults {
    /// The instance id that its agent uses, if that is another machine's.
    pub(super) mistaken_for: Option<Instance>,
    /// The data volume while it is not mounted.
    pub(super) unmounted: Option<Volume>,
    /// The files of the log were deleted while etcd has them open. They are gone when etcd ends.
    log_deleted: bool,
    lacks_manifest: bool,
    /// Its agent finds nothing in the bucket.
    pub(super) has_other_prefix: bool,
    /// etcd ends as soon as it is started.
    pub(super) broken: bool,
    /// etcd is started, and ends before it answers.
    pub(super) crashes: bool,
    /// The peer URL in its settings, if it has another one by now.
    pub(super) outdated_url: Option<String>,
    /// The version of the installed etcd, if the agent can tell.
    pub(super) version: Option<EtcdVersion>,
    /// None of its snapshots reaches the bucket.
    pub(super) mute: bool,
    pub(super) fails_seals: bool,
    /// Its looks at the snapshots never end.
    pub(super) has_hanging_looks: bool,
    /// Its disks can be read, but not written.
    pub(super) is_read_only: bool,
    /// Its next agent has `REQUORUM_LOCK_NOT_ATOMIC=allow`, and finds the lock table in the bucket.
    pub(super) allows_not_atomic: bool,
    /// Its agent votes as one that is older than 0.5.0, and does not mind such votes.
    pub(super) has_older_agent: bool,
    /// Its etcd still reads a large database and does not answer.
    opening: bool,
    /// The names in its peer certificate, if it has one.
    pub(super) peer_names: Option<Vec<String>>,
    /// Its Kubernetes cluster, if that is not the usual one.
    pub(super) kubernetes: Option<String>,
    /// How often it lost power.
    pub(super) boots: u32,
    /// A copy of both disks.
    image: Option<(PersistentState, Volume)>,
}

impl World {
    pub(super) fn reset_clock(&mut self, machine: usize) {
        self.machines[machine].clock.offset = 0;
    }

    /// Adds a machine and returns its index. All machines show different times.
    pub(super) fn add_machine(&mut self, name: &str, instance: &str) -> usize {
        let offset = 1_000_000 * (self.machines.len() as u64 + 1);
        self.machines.push(Machine::new(name, instance, Clock { offset, pace: 1000 }));
        self.faults.push(Faults::default());
        self.machines.len() - 1
    }

    /// Copies a machine with its id and both disks. The copy is called `host`, and has that address.
    pub(super) fn clone_machine(&mut self, name: &str, host: &str) {
        let original = self.machines[self.machine(name)].clone();
        let at = self.add_machine(name, host);
        let copy = &mut self.machines[at];
        (copy.root, copy.volume) = (original.root, original.volume);
        copy.peer_url = format!("http://{host}:2380");
        self.faults[at].mistaken_for = Some(original.instance);
    }

    /// The identity of an agent process on a machine.
    pub(super) fn identity(&self, machine: usize, process: u64) -> Identity {
        let (here, faults) = (&self.machines[machine], &self.faults[machine]);
        Identity {
            instance: faults.mistaken_for.as_ref().unwrap_or(&here.instance).clone(),
            boot_id: format!("{}/{}", here.instance, faults.boots),
            location: Some(MemberLocation {
                data_dir: here.data_dir.clone(),
                peer_url: faults.outdated_url.as_ref().unwrap_or(&here.peer_url).clone(),
            }),
            ..here.identity(process)
        }
    }

    pub(super) fn set_older_agent(&mut self, name: &str, is_older: bool) {
        let machine = self.machine(name);
        self.faults[machine].has_older_agent = is_older;
    }

    /// The settings of a machine's agent.
    pub(super) fn policy_of(&self, machine: usize) -> Policy {
        let faults = &self.faults[machine];
        let shared = match faults.outdated_url {
            Some(_) => self.policy.clone(),
            None => self.machines[machine].policy(&self.policy),
        };
        Policy {
            replaces_early: self.replaces_early && shared.timers == Timers::PRODUCTION,
            survivor_first: self.survivor_first,
            stores: StoreAccess {
                allows_not_atomic: faults.allows_not_atomic,
                ..StoreAccess::default()
            },
            checks: Some(CheckPolicy {
                interval: REHEARSAL_INTERVAL,
                keys: NodeKeys::default(),
                of_node: true,
            }),
            pod: self.pod_of(machine),
            ..shared
        }
    }

    /// Gives a machine the address of `host`. Its settings have that from the agent's next start on, or never.
    pub(super) fn change_address(&mut self, name: &str, host: &str, in_settings: bool) {
        let (machine, url) = (self.machine(name), format!("http://{host}:2380"));
        let old = std::mem::replace(&mut self.machines[machine].peer_url, url.clone());
        self.faults[machine].outdated_url = (!in_settings).then_some(old);
        if let Some(seat) =
            self.policy.seats.iter_mut().find(|seat| in_settings && seat.name == name)
        {
            *seat = seat.moved_to(&url, &[]);
        }
    }

    /// Installs another etcd on these machines. One that runs is not restarted.
    pub(super) fn install_etcd(&mut self, version: &str, names: &[&str]) {
        for name in names {
            let machine = self.machine(name);
            self.faults[machine].version = EtcdVersion::parse(version);
        }
    }

    /// Unmounts the data volume, or mounts it again.
    pub(super) fn mount(&mut self, machine: usize, mounted: bool) {
        let (here, faults) = (&mut self.machines[machine], &mut self.faults[machine]);
        here.etcd = None;
        if mounted {
            here.volume = here.volume.take().or_else(|| faults.unmounted.take());
        } else {
            faults.unmounted = here.volume.take().or_else(|| faults.unmounted.take());
        }
    }

    /// Handles the commands that change a machine's disks.
    pub(super) fn change_disks(&mut self, machine: usize, verb: &str) {
        let (here, faults) = (&mut self.machines[machine], &mut self.faults[machine]);
        match verb {
            "opening" | "opened" => faults.opening = verb == "opening",
            "delete-log" => {
                faults.log_deleted = true;
                if here.etcd.is_none() {
                    self.end_etcd(machine);
                }
            }
            "manifest-removed" => faults.lacks_manifest = true,
            "other-prefix" => faults.has_other_prefix = true,
            "hang-looks" | "mend-looks" => faults.has_hanging_looks = verb == "hang-looks",
            "damage-log" => here.damage_log(),
            // the same files on another file system
            "copied-disk" => here.dir_mut().fs = format!("fs-copy-{}", here.name),
            "new-disk" => {
                let fs = format!("new-fs-{}", here.instance);
                *here.dir_mut() = Volume { fs, ..Volume::default() };
            }
            "image" => faults.image = Some((here.root.clone(), here.dir().clone())),
            "put-back" => {
                let (root, volume) = faults.image.clone().expect("an image was taken");
                (here.root, *here.dir_mut()) = (root, Volume { older: true, ..volume });
            }
            _ => {}
        }
    }

    /// Ends etcd. If the files of its log were deleted, they are gone now.
    pub(super) fn end_etcd(&mut self, machine: usize) {
        self.machines[machine].etcd = None;
        if std::mem::take(&mut self.faults[machine].log_deleted) {
            self.machines[machine].lose_log();
        }
    }

    /// What etcd answers to the machine's agent.
    pub(super) fn answer(&self, machine: usize, check_at: Option<u64>) -> ProbeResult {
        let here = &self.machines[machine];
        match instant_raft::status(here, check_at).filter(|_| !self.awaits_first_quorum(machine)) {
            Some(status) if here.login_refused.is_some() => ProbeResult::Refused {
                why: "it asks for a user".to_owned(),
                quorum: Some(status.leader.is_some()),
            },
            Some(mut status) if !self.faults[machine].opening => {
                status.alarms = self.alarms.iter().copied().collect();
                status.size = if here.at_quota { self.quota } else { self.quota / 2 };
                status.quota = Some(self.quota);
                ProbeResult::Status(status)
            }
            Some(_) | None => ProbeResult::NoAnswer,
        }
    }

    /// One observation by the machine's agent.
    pub(super) fn observe(&mut self, machine: usize, check_at: Option<u64>) -> NodeObservation {
        let answer = self.answer(machine, check_at);
        let mut observed = self.machines[machine].observe(answer);
        let faults = &self.faults[machine];
        observed.versions.etcd = faults.version;
        if faults.lacks_manifest {
            observed.conflict =
                Some(protocol::reason::Reason::removed_manifest("etcd.yaml").text.into());
        }
        observed.peer_names.clone_from(&faults.peer_names);
        observed.etcd_error = faults.broken.then(|| "bind: address already in use".to_owned());
        if faults.opening || faults.log_deleted {
            let data = Arc::make_mut(&mut observed.data);
            data.size = if faults.opening { 9_200_000_000 } else { 0 };
            if faults.log_deleted {
                data.log = LogState::Missing;
            }
        }
        observed
    }
}
