//! Models one machine: its root disk, its data volume and its etcd, and which of them survive a failure.
//!
//! In: effects on the machine, and failures. Out: what its agent observes. Whether its member could start
//! without the stores is decided here again, without the coordinator's own function, because the invariants
//! rely on it.

use super::etcd::{Member, Run};
use protocol::{
    cluster::{Digest, Instance, Nonce},
    observation::{
        AttemptId, DataIncarnation, LogState, MemberData, MemberHost, NodeObservation,
        PersistentState, ProbeResult, Process,
    },
    turn::{MachineEffect, StartEtcd},
    version::InstalledVersions,
};
use std::collections::BTreeMap;

/// The content of a data volume.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ModelVolume {
    /// The id of the file system. It stays the same when the volume is emptied.
    pub(super) fs: String,
    pub(super) member: Option<Member>,
    pub(super) belongs: Option<DataIncarnation>,
    pub(super) marker: Option<AttemptId>,
    /// Members that were restored beside the present one, by their plan.
    pub(super) restored: BTreeMap<String, Member>,
    /// The salvages that are kept here.
    pub(super) local: Vec<Digest>,
    /// Members that were moved aside. Nothing is ever deleted (S16).
    pub(super) aside: Vec<Member>,
}

/// One machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ModelMachine {
    /// The number of its seat.
    pub(super) seat: usize,
    pub(super) instance: Instance,
    /// How many agent processes it has had, and the id of the latest.
    pub(super) processes: u8,
    pub(super) nonce: Nonce,
    /// The machine was terminated and never runs again.
    pub(super) gone: bool,
    pub(super) root: PersistentState,
    pub(super) volume: Option<ModelVolume>,
    pub(super) run: Option<Run>,
    /// The gate allowed the start, and the service manager is about to start etcd.
    pub(super) forking: bool,
    /// The marker of a sign-off.
    pub(super) signed_off: Option<Nonce>,
}

impl ModelVolume {
    pub(super) fn empty(fs: String) -> Self {
        let restored = BTreeMap::new();
        Self {
            fs,
            member: None,
            belongs: None,
            marker: None,
            restored,
            local: Vec::new(),
            aside: Vec::new(),
        }
    }
}

impl ModelMachine {
    /// A new machine with an empty volume.
    pub(super) fn new(seat: usize, name: String) -> Self {
        Self {
            seat,
            volume: Some(ModelVolume::empty(format!("fs-{name}"))),
            instance: Instance(name),
            processes: 0,
            nonce: Nonce(String::new()),
            gone: false,
            root: PersistentState::default(),
            run: None,
            forking: false,
            signed_off: None,
        }
    }

    /// Starts another agent process.
    pub(super) fn begin_process(&mut self) {
        self.processes += 1;
        self.nonce = Nonce(format!("{}-{}", self.instance, self.processes));
    }

    /// The member whose data is in place.
    pub(super) fn member(&self) -> Option<&Member> {
        self.volume.as_ref()?.member.as_ref()
    }

    pub(super) fn member_mut(&mut self) -> Option<&mut Member> {
        self.volume.as_mut()?.member.as_mut()
    }

    /// The running member.
    pub(super) fn running(&self) -> Option<&Member> {
        self.run.as_ref().and_then(|_| self.member())
    }

    /// The fence marker; the higher one, if root disk and volume differ.
    pub(super) fn marker(&self) -> Option<AttemptId> {
        self.root.fence_marker.max(self.volume.as_ref().and_then(|disk| disk.marker))
    }

    pub(super) fn memory(&self) -> PersistentState {
        PersistentState { fence_marker: self.marker(), ..self.root.clone() }
    }

    /// Whether a fence marker or a retired incarnation forbids incarnation `inc` on this machine.
    pub(super) fn is_forbidden(&self, inc: u64) -> bool {
        self.root.retired >= inc || self.marker().is_some_and(|marker| marker.inc >= inc)
    }

    /// Whether the member may start without the stores (boot rule 2).
    pub(super) fn is_startable(&self) -> bool {
        let Some(member) = self.member().filter(|_| !self.gone && self.signed_off.is_none()) else {
            return false;
        };
        let covers = |ran: &MemberHost| {
            let plan = self.volume.as_ref().and_then(|disk| disk.belongs.as_ref()?.plan.clone());
            ran.instance == self.instance
                && (ran.inc, ran.member_id) == (member.inc, member.id)
                && ran.plan == plan.unwrap_or_default()
        };
        self.root.ran.as_ref().is_some_and(covers) && !self.is_forbidden(member.inc)
    }

    /// What the agent observes.
    pub(super) fn look(&self, has_quorum: bool, check_at: Option<u64>) -> NodeObservation {
        let (process, etcd) = match (&self.run, self.member()) {
            (Some(run), Some(member)) => (
                Process::Running { quarantined: run.quarantined },
                ProbeResult::Status(member.status(has_quorum, check_at)),
            ),
            (_, _) if self.forking => {
                (Process::Running { quarantined: false }, ProbeResult::NoAnswer)
            }
            (_, _) => (Process::Stopped, ProbeResult::NoAnswer),
        };
        NodeObservation {
            peer_names: None,
            process,
            etcd,
            data: self.data().into(),
            persistent_state: self.memory().into(),
            conflict: None,
            etcd_error: None,
            versions: InstalledVersions::default(),
        }
    }

    pub(super) fn keeps(&self, salvage: &Digest) -> bool {
        self.volume.as_ref().is_some_and(|it| it.local.contains(salvage))
    }

    pub(super) fn data(&self) -> MemberData {
        let Some(disk) = &self.volume else {
            return MemberData::empty(Some(format!("root-{}", self.instance)));
        };
        let log = disk.member.as_ref().map_or(LogState::Missing, |member| LogState::Present {
            cluster_id: member.cluster,
            member_id: member.id,
        });
        MemberData {
            log,
            occupied: disk.member.is_some(),
            restored: disk.restored.keys().cloned().collect(),
            incarnation: disk.belongs.clone(),
            ..MemberData::empty(Some(disk.fs.clone()))
        }
    }

    /// etcd ends, for whatever reason.
    pub(super) fn end_etcd(&mut self) {
        self.run = None;
        self.forking = false;
    }

    /// Performs an effect on the machine; `false`: it can't be done.
    pub(super) fn perform(&mut self, effect: &MachineEffect) -> bool {
        match effect {
            MachineEffect::Stop => self.end_etcd(),
            MachineEffect::WriteFenceMarker(marker) => {
                self.root.fence_marker = self.root.fence_marker.max(Some(*marker));
                if let Some(disk) = &mut self.volume {
                    disk.marker = disk.marker.max(Some(*marker));
                }
            }
            MachineEffect::RemoveFenceMarker(marker) => {
                self.root.fence_marker = self.root.fence_marker.filter(|kept| kept != marker);
                if let Some(disk) = &mut self.volume {
                    disk.marker = disk.marker.filter(|kept| kept != marker);
                }
            }
            MachineEffect::Retire(inc) => self.root.retired = self.root.retired.max(*inc),
            MachineEffect::StoreOpened(inc) => self.root.opened = self.root.opened.max(*inc),
            MachineEffect::StoreSeat(uid, seat_id) => {
                (self.root.uid, self.root.seat_id) = (Some(uid.clone()), Some(*seat_id));
            }
            MachineEffect::StoreRan(ran) => {
                let Some(disk) = &mut self.volume else { return false };
                let plan = Some(ran.plan.clone()).filter(|plan| !plan.is_empty());
                disk.belongs = Some(DataIncarnation { inc: ran.inc, plan });
                self.root.ran = Some(ran.clone());
            }
            MachineEffect::Swap { plan, digest, .. } => {
                return self.swap(plan.inc, &digest.short());
            }
            MachineEffect::TakePrepared { draft, plan } => {
                let Some(disk) = &mut self.volume else { return false };
                let Some(member) = disk.restored.remove(&draft.short()) else { return false };
                disk.restored.insert(plan.short(), member);
            }
            MachineEffect::MoveAside { .. } => {
                let Some(disk) = &mut self.volume else { return false };
                disk.aside.extend(disk.member.take());
            }
            MachineEffect::Start(start, _) => return self.start(start),
            MachineEffect::StoreSignOff(marker) => self.signed_off.clone_from(marker),
            MachineEffect::ReadLog => {}
            MachineEffect::StoreHold(_) => unreachable!("no data diverges in the model"),
        }
        true
    }

    fn swap(&mut self, inc: u64, plan: &str) -> bool {
        let Some(disk) = &mut self.volume else { return false };
        let Some(new) = disk.restored.remove(plan) else { return false };
        disk.aside.extend(disk.member.replace(new));
        disk.belongs = Some(DataIncarnation { inc, plan: Some(plan.to_owned()) });
        true
    }

    fn start(&mut self, start: &StartEtcd) -> bool {
        let meant = |member: &Member| start.member.is(member.cluster, member.id);
        if !self.member().is_some_and(meant) || self.run.is_some() {
            return false;
        }
        self.forking = false;
        self.run = Some(Run::new(start.quarantined));
        true
    }
}

/// The id of a machine, such as `a1` for the first machine of seat a and `a2` for its replacement.
pub(super) fn instance(at: usize, members: usize) -> Instance {
    let seat = seat_of(at, members);
    Instance(format!("{}{}", seat_name(seat), 1 + at / members))
}

/// The seat of a machine.
pub(super) const fn seat_of(machine: usize, members: usize) -> usize {
    if machine < members { machine } else { machine - members }
}

/// The name of a seat.
pub(super) fn seat_name(seat: usize) -> String {
    char::from(b'a' + seat as u8).to_string()
}
