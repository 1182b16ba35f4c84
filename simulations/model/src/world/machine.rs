//! A machine: root disk, data volume, etcd's process and clock.
//!
//! Faults destroy these parts one by one. The fence marker is on both disks, so it survives the loss of
//! either. A power cut may leave an effect half done.

use super::etcd::MemberState;
use protocol::{
    boot::{self, StartDecision},
    cluster::{Digest, Instance, MemberId, Nonce},
    coordinator::Policy,
    mutant::{self, Mutant},
    observation::{
        AttemptId, DataIncarnation, EntryId, Identity, LogState, MemberData, MemberDatabase,
        MemberHost, MemberLocation, NodeObservation, PersistentState, ProbeResult, Process,
    },
    registry::{ClusterRecord, Records},
    start::{self, StartFacts, Starter, Table},
    time::Moment,
    turn::{DataEffect, MachineEffect, Outcome, StartEtcd},
    version::InstalledVersions,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The content of a data volume.
#[derive(Clone, Debug, Default)]
pub struct Volume {
    /// The id of its file system.
    pub fs: String,
    /// Whether etcd ends right after its start with this data, and with any copy of it.
    pub spoiled: bool,
    /// `member/`.
    pub member: Option<MemberState>,
    /// The database of a member whose log was lost or damaged. It has what the member had applied.
    pub database: Option<MemberState>,
    /// Whether the disk was put back to an older copy.
    pub older: bool,
    /// `.requorum/incarnation.json`.
    pub incarnation: Option<DataIncarnation>,
    /// `.requorum/swap.json`.
    pub swap: Option<String>,
    /// `.requorum/new`, by plan, and `.requorum/local`.
    pub restored: BTreeMap<String, MemberState>,
    /// The fence marker.
    pub fence_marker: Option<AttemptId>,
    /// `.requorum/old`, with the incarnations.
    pub aside: Vec<(u64, MemberState)>,
}

impl Volume {
    /// The database without a log, unless it has never applied an entry.
    pub(crate) fn used_database(&self) -> Option<&MemberState> {
        self.database.as_ref().filter(|it| !it.log.is_empty())
    }
}

/// How the names of local salvages begin in [`Volume::restored`].
pub(super) const LOCAL: &str = "local/";

/// The role of a member in Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Role {
    /// Follows this leader, or has none.
    Follower(Option<MemberId>),
    /// Leads. The map has the last index that each other member acknowledged.
    Leader(BTreeMap<MemberId, usize>),
}

/// etcd's process.
#[derive(Clone, Debug)]
pub struct EtcdProcess {
    /// Whether only the agent's unix socket leads to it.
    pub quarantined: bool,
    /// Its role in Raft.
    pub role: Role,
}

/// A machine's own clock. It may start anywhere, run at a wrong speed, and jump.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// What it shows when the run begins, in milliseconds.
    pub offset: u64,
    /// Its speed in thousandths.
    pub pace: u64,
}

/// The usual data directory.
const DATA_DIR: &str = "/var/lib/etcd";

/// One machine.
#[derive(Clone, Debug)]
pub struct Machine {
    /// `ETCD_NAME`.
    pub name: String,
    /// The name of the first machine in its place. A successor may have another one.
    pub place: String,
    /// Its instance id.
    pub instance: Instance,
    /// The peer URL of its member.
    pub peer_url: String,
    /// The data directory in its settings.
    pub data_dir: String,
    /// What the agent has stored on the root disk.
    pub root: PersistentState,
    /// The volume that is mounted at the data directory.
    pub volume: Option<Volume>,
    /// The file system that was mounted last, and since when, by the machine's clock.
    pub mounted: (String, Moment),
    /// The directory on the root disk that is visible while no volume is mounted.
    pub underlay: Volume,
    /// etcd's process, if it runs.
    pub etcd: Option<EtcdProcess>,
    /// Whether the gate has allowed a start that is still to come. The service manager reports it as a queued
    /// job, and a stop cancels it.
    pub start_allowed: bool,
    /// Whether an operator stopped etcd, and nobody has started it since.
    pub stopped_by_operator: bool,
    /// Whether it has power.
    pub on: bool,
    /// Whether it was destroyed and will never run again.
    pub terminated: bool,
    /// Whether everything on it stands still.
    pub frozen: bool,
    /// Whether it can't reach the other members.
    pub cut_from_peers: bool,
    /// Whether it can't reach the lock table.
    pub cut_from_table: bool,
    /// Whether it can't reach the bucket.
    pub cut_from_bucket: bool,
    /// Whether it has no room for a snapshot.
    pub disk_full: bool,
    /// Set if etcd refuses the agent's login. The value: whether the refusal still shows if there is a
    /// quorum.
    pub login_refused: Option<bool>,
    /// Whether its member's database has reached its quota.
    pub at_quota: bool,
    /// Whether settings override how the agent starts etcd, so that clients always reach it.
    pub overridden: bool,
    /// The text of `start::HOLD_FILE` on the root disk.
    pub held_for: Option<String>,
    /// The process in `start::SIGN_OFF_FILE`.
    pub signed_off: Option<Nonce>,
    /// Its clock.
    pub clock: Clock,
    /// The last observation of the disks. It is used again while nothing changes.
    last_observed: Option<(Arc<MemberData>, Arc<PersistentState>)>,
}

impl Machine {
    /// The settings of its agent: those of the cluster, with its own name and address.
    pub fn policy(&self, shared: &Policy) -> Policy {
        let mut policy = shared.clone();
        if policy.seats.iter().all(|seat| seat.name != self.name) {
            policy.seats = super::seats(&[&self.name]);
        }
        let own = policy.seats.iter_mut().filter(|seat| seat.name == self.name);
        own.for_each(|seat| *seat = seat.moved_to(&self.peer_url, &[]));
        policy
    }

    /// A new machine with an empty volume of its own.
    pub fn new(name: &str, instance: &str, clock: Clock) -> Self {
        let volume = |fs: String| Volume { fs, ..Volume::default() };
        Self {
            name: name.to_owned(),
            place: name.to_owned(),
            instance: Instance(instance.to_owned()),
            peer_url: format!("http://{name}:2380"),
            data_dir: DATA_DIR.to_owned(),
            root: PersistentState::default(),
            volume: Some(volume(format!("fs-{instance}"))),
            mounted: (format!("fs-{instance}"), Moment::default()),
            underlay: volume(format!("root-{instance}")),
            etcd: None,
            start_allowed: false,
            stopped_by_operator: false,
            on: true,
            terminated: false,
            frozen: false,
            cut_from_peers: false,
            cut_from_table: false,
            cut_from_bucket: false,
            disk_full: false,
            login_refused: None,
            at_quota: false,
            overridden: false,
            held_for: None,
            signed_off: None,
            clock,
            last_observed: None,
        }
    }

    /// Whether this is the agent of a second cluster, on the host of another machine of this simulation.
    pub fn is_second(&self) -> bool {
        self.data_dir != DATA_DIR
    }

    /// What the data directory shows: the mounted volume, or the directory beneath it.
    pub fn dir(&self) -> &Volume {
        self.volume.as_ref().unwrap_or(&self.underlay)
    }

    /// The same, to be changed.
    pub fn dir_mut(&mut self) -> &mut Volume {
        self.volume.as_mut().unwrap_or(&mut self.underlay)
    }

    /// The machine's own time at the simulated millisecond `now`.
    pub fn moment(&self, now: u64) -> Moment {
        Moment(self.clock.offset + now * self.clock.pace / 1000)
    }

    /// Converts `span` from milliseconds of the machine's clock to simulated ones.
    pub(crate) fn global_duration(&self, span: u64) -> u64 {
        (span * 1000).div_ceil(self.clock.pace).max(1)
    }

    /// What the agent has stored, with the higher fence marker of the two disks.
    pub fn memory(&self) -> PersistentState {
        PersistentState {
            fence_marker: self.root.fence_marker.max(self.dir().fence_marker),
            ..self.root.clone()
        }
    }

    /// etcd and its member, if they run and the machine is not frozen.
    pub fn running(&self) -> Option<(&EtcdProcess, &MemberState)> {
        let moves = self.on && !self.frozen;
        Some((self.etcd.as_ref().filter(|_| moves)?, self.dir().member.as_ref()?))
    }

    /// The leader that its member has, which may be the member itself.
    pub fn leader(&self) -> Option<MemberId> {
        let (etcd, state) = self.running()?;
        match etcd.role {
            Role::Leader(_) => Some(state.id),
            Role::Follower(leader) => leader,
        }
    }

    /// Ends etcd and deletes all files in the data directory.
    pub fn wipe(&mut self) {
        self.etcd = None;
        let dir = self.dir_mut();
        *dir = Volume { fs: std::mem::take(&mut dir.fs), ..Volume::default() };
    }

    /// The identity of an agent's process here.
    pub fn identity(&self, process: u64) -> Identity {
        Identity {
            signed_off: self.signed_off.clone(),
            instance: self.instance.clone(),
            nonce: Nonce(format!("{}-{process}", self.instance)),
            name: self.name.clone(),
            boot_id: String::new(),
            location: Some(MemberLocation {
                data_dir: self.data_dir.clone(),
                peer_url: self.peer_url.clone(),
            }),
        }
    }

    /// Starts etcd for an agent. `joining` is the data of the member that a running cluster lists for this
    /// machine. Panics if no agent may ask for this start.
    pub fn start(&mut self, start: &StartEtcd, joining: Option<MemberState>) {
        let name = &self.name;
        let ran = self.root.ran.as_ref().expect("`ran` is on the root disk before the first start");
        let marker = self.memory().fence_marker;
        assert!(
            marker.is_none_or(|marker| ran.inc > marker.inc),
            "{name} starts although its fence marker forbids it"
        );
        assert!(self.signed_off.is_none(), "{name} starts although it has signed off");
        assert!(self.etcd.is_none(), "{name} is started twice");
        assert!(!self.overridden || !start.quarantined, "{name} would let clients in");
        if self.dir().member.is_none() {
            assert!(self.dir().database.is_none(), "{name} would open an old database");
            let join =
                start.join.as_ref().expect("without `join` etcd would create a cluster of its own");
            let state = if join.existing {
                joining.expect("a running cluster lists this member")
            } else {
                MemberState::founded(&self.peer_url, &join.initial_cluster, &join.token)
            };
            assert_eq!(state.id, ran.member_id, "`ran` names the member that starts");
            self.dir_mut().member = Some(state);
        }
        self.stopped_by_operator = false;
        let role = Role::Follower(None);
        self.etcd = Some(EtcdProcess { quarantined: start.quarantined, role });
    }

    /// etcd creates its database before it asks the peers for their members. If that fails, it exits without a log.
    pub fn fail_to_join(&mut self) {
        let founded = MemberState::founded(&self.peer_url, "", "");
        let empty = MemberState { log: Default::default(), term: 0, commit: 0, ..founded };
        self.dir_mut().database.get_or_insert(empty);
    }

    /// A service manager runs the gate, and starts etcd a moment later while the agent does other things
    /// (A3). Returns whether the gate allows the start. It needs the lock table only to recognize an older
    /// copy of a disk, and for a cluster that was not adopted yet.
    pub(crate) fn gate_allows_start(&mut self, records: &Records) -> bool {
        let asks = self.dir().older || self.root.ran.is_none();
        let table = if asks { Table::Read(records) } else { Table::Unread };
        let (data, memory) = (self.data(), self.memory());
        let mut facts =
            StartFacts::new(Starter::Gate { joins: false }, &self.instance, &data, &memory);
        (facts.table, facts.has_signed_off) = (table, self.signed_off.is_some());
        let decision = start::decide(&facts).alone();
        self.allow_start(&decision)
    }

    /// Queues a start if the gate has allowed it, and returns whether one is queued.
    pub(crate) fn allow_start(&mut self, decision: &StartDecision) -> bool {
        let idle = self.on && !self.frozen && self.etcd.is_none();
        self.start_allowed |= idle && matches!(decision, StartDecision::Start(_));
        self.start_allowed
    }

    /// Starts etcd after the gate has allowed it, even if a fence marker was written in between.
    pub(crate) fn start_after_gate(&mut self) {
        let passed = std::mem::take(&mut self.start_allowed) && self.on && self.etcd.is_none();
        if passed && !self.dir().spoiled && self.dir().member.is_some() {
            self.etcd = Some(EtcdProcess { quarantined: false, role: Role::Follower(None) });
        }
    }

    /// One observation by the agent. `etcd` is etcd's answer.
    pub fn observe(&mut self, etcd: ProbeResult) -> NodeObservation {
        let (data, memory) = match self
            .last_observed
            .take()
            .filter(|last_observed| self.is_unchanged(last_observed))
        {
            Some(same) => same,
            None => (self.data().into(), self.memory().into()),
        };
        let process = match &self.etcd {
            Some(etcd) => Process::Running { quarantined: etcd.quarantined },
            // etcd counts as stopped only if no job is queued (A3)
            None if self.start_allowed => Process::Unknown,
            None if self.stopped_by_operator => Process::StoppedByOperator,
            None => Process::Stopped,
        };
        self.last_observed = Some((Arc::clone(&data), Arc::clone(&memory)));
        let conflict = self
            .overridden
            .then(|| "etcd.service sets --listen-client-urls: take it out".to_owned());
        NodeObservation {
            peer_names: None,
            process,
            etcd,
            data,
            persistent_state: memory,
            conflict,
            versions: InstalledVersions::default(),
            etcd_error: None,
        }
    }

    /// What the agent reads in the data directory.
    pub fn data(&self) -> MemberData {
        let dir = self.dir();
        let log = match &dir.member {
            Some(state) => LogState::Present { cluster_id: state.cluster, member_id: state.id },
            None => LogState::Missing,
        };
        MemberData {
            mounted: self.volume.is_some(),
            attached: self.volume.as_ref().map(|volume| vec![volume.fs.clone()]),
            log,
            occupied: dir.member.is_some() || dir.database.is_some(),
            last_index: self.last_index(),
            database: self.database(),
            swap: dir.swap.clone(),
            restored: self.restored().cloned().collect(),
            // the note describes the member, and means nothing without one
            incarnation: dir.incarnation.clone().filter(|_| dir.member.is_some()),
            ..MemberData::empty(Some(dir.fs.clone()))
        }
    }

    /// The member, if etcd is stopped. Agents read its files only then.
    fn stopped(&self) -> Option<&MemberState> {
        self.dir().member.as_ref().filter(|_| self.etcd.is_none())
    }

    /// The last index in the log of a stopped member. A new log shows none.
    fn last_index(&self) -> Option<u64> {
        let state = self.stopped().filter(|_| !self.has_damaged_log())?;
        (!state.is_new()).then_some(state.last().1 as u64)
    }

    fn database(&self) -> Option<MemberDatabase> {
        let dir = self.dir();
        let state = dir.used_database().or_else(|| self.stopped().filter(|_| !dir.spoiled))?;
        let (term, index) = state.last();
        Some(MemberDatabase {
            members: state.peers().iter().map(|peer| peer.id).collect(),
            last: EntryId { term, index: index as u64 },
        })
    }

    /// The plans that were restored here for this seat. What another machine restored onto this volume does
    /// not count.
    pub fn restored(&self) -> impl Iterator<Item = &String> {
        let mine = |state: &MemberState| {
            let mut peers = state.peers().iter();
            peers.any(|peer| peer.id == state.id && peer.peer_url == self.peer_url)
        };
        self.dir()
            .restored
            .iter()
            .filter(move |(name, state)| mine(state) && !name.starts_with(LOCAL))
            .map(|(plan, _)| plan)
    }

    /// Whether the disks are as they were at the last observation.
    fn is_unchanged(&self, last_observed: &(Arc<MemberData>, Arc<PersistentState>)) -> bool {
        // every field is named, so that a new one can't be forgotten here
        let MemberData {
            fs,
            stated_fs: _,
            mounted: _,
            attached: _,
            writable,
            log,
            occupied,
            size: _,
            last_index,
            database,
            swap,
            restored,
            incarnation: belongs,
        } = &*last_observed.0;
        let PersistentState { uid, seat_id, fence_marker: marker, retired, opened, ran, acted_on } =
            &*last_observed.1;
        let (dir, root) = (self.dir(), &self.root);
        let member = dir.member.as_ref().map(|state| (state.cluster, state.id));
        *writable
            && log.owner() == member
            && *occupied == (dir.member.is_some() || dir.database.is_some())
            && *last_index == self.last_index()
            && *database == self.database()
            && fs.as_ref() == Some(&dir.fs)
            && *swap == dir.swap
            && restored.iter().eq(self.restored())
            && belongs.as_ref() == dir.incarnation.as_ref().filter(|_| member.is_some())
            && *marker == root.fence_marker.max(dir.fence_marker)
            && (*retired, *opened, *seat_id) == (root.retired, root.opened, root.seat_id)
            && *uid == root.uid
            && (ran, acted_on) == (&root.ran, &root.acted_on)
    }

    /// The incarnation that this machine may start without the stores, if there is one. This states the boot
    /// rule a second time, without the code under test (`docs/protocol/starting-etcd.md#boot-rule`).
    pub(crate) fn starts_without_stores(&self) -> Option<u64> {
        let (dir, memory) = (self.dir(), self.memory());
        let (ran, state) = (memory.ran.as_ref()?, dir.member.as_ref()?);
        let data = dir.incarnation.as_ref()?;
        let covers = ran.instance == self.instance
            && ran.inc == data.inc
            && ran.member_id == state.id
            && ran.plan == data.plan.clone().unwrap_or_default();
        let forbidden = memory.retired >= ran.inc
            || memory.fence_marker.is_some_and(|marker| marker.inc >= ran.inc);
        // these need the lock table
        let free = dir.swap.is_none() && !dir.older && self.signed_off.is_none();
        (covers && !forbidden && free && !self.terminated).then_some(ran.inc)
    }

    /// Carries out an effect on disks or processes.
    pub fn perform(&mut self, effect: &MachineEffect) {
        match effect {
            MachineEffect::Stop => (self.etcd, self.start_allowed) = (None, false),
            MachineEffect::WriteFenceMarker(marker) => {
                if !mutant::is(Mutant::MarkerOnVolumeOnly) {
                    self.root.fence_marker = self.root.fence_marker.max(Some(*marker));
                }
                let dir = self.dir_mut();
                dir.fence_marker = dir.fence_marker.max(Some(*marker));
            }
            MachineEffect::RemoveFenceMarker(marker) => {
                self.root.fence_marker = self.root.fence_marker.filter(|kept| kept != marker);
                let dir = self.dir_mut();
                dir.fence_marker = dir.fence_marker.filter(|kept| kept != marker);
            }
            MachineEffect::Retire(inc) => self.root.retired = self.root.retired.max(*inc),
            MachineEffect::StoreOpened(inc) => self.root.opened = self.root.opened.max(*inc),
            MachineEffect::StoreSeat(uid, seat_id) => {
                self.root.uid = Some(uid.clone());
                self.root.seat_id = Some(*seat_id);
            }
            MachineEffect::StoreRan(ran) => {
                self.dir_mut().incarnation = Some(incarnation_of(ran));
                self.root.ran = Some(ran.clone());
            }
            MachineEffect::MoveAside { inc } => self.move_aside(*inc),
            MachineEffect::TakePrepared { draft, plan } => {
                let restored = &mut self.dir_mut().restored;
                let prepared = restored.remove(&draft.short());
                restored.extend(prepared.map(|member| (plan.short(), member)));
            }
            MachineEffect::Swap { plan, digest, old_inc } => {
                self.move_aside(*old_inc);
                let short = digest.short();
                let dir = self.dir_mut();
                dir.member = dir.restored.remove(&short);
                dir.incarnation = Some(DataIncarnation { inc: plan.inc, plan: Some(short) });
                dir.swap = None;
            }
            MachineEffect::StoreHold(why) => self.held_for.clone_from(why),
            MachineEffect::StoreSignOff(marker) => self.signed_off.clone_from(marker),
            // these need more than the machine, so the caller does them
            MachineEffect::Start(..) | MachineEffect::ReadLog => {}
        }
    }

    /// Carries out a part of an effect, as a power cut or a kill may leave it. `first` chooses the part.
    pub fn perform_partly(&mut self, effect: &MachineEffect, first: bool) {
        match effect {
            MachineEffect::WriteFenceMarker(marker) if first => {
                self.root.fence_marker = self.root.fence_marker.max(Some(*marker));
            }
            MachineEffect::WriteFenceMarker(marker) => {
                let dir = self.dir_mut();
                dir.fence_marker = dir.fence_marker.max(Some(*marker));
            }
            MachineEffect::RemoveFenceMarker(marker) if first => {
                self.root.fence_marker = self.root.fence_marker.filter(|kept| kept != marker);
            }
            MachineEffect::StoreRan(ran) if boot::why_not_recorded(&self.data(), ran).is_none() => {
                self.dir_mut().incarnation = Some(incarnation_of(ran));
            }
            MachineEffect::StoreSignOff(_) => self.perform(effect),
            MachineEffect::Swap { digest, old_inc, .. } => {
                if first {
                    self.move_aside(*old_inc);
                }
                self.dir_mut().swap = Some(digest.short());
            }
            _ => {}
        }
    }

    /// Deletes what was restored and never put in place, except for this plan.
    pub fn discard(&mut self, keep: Option<Digest>) {
        let Volume { restored, swap, .. } = self.dir_mut();
        restored.retain(|name, _| {
            name.starts_with(LOCAL)
                || swap.as_ref() == Some(name)
                || keep.is_some_and(|keep| keep.short() == *name)
        });
    }

    /// What a salvage of incarnation `inc` reads: the data in place, unless a restore has moved it aside.
    pub fn to_salvage(&self, inc: u64) -> Option<&MemberState> {
        let (dir, data) = (self.dir(), self.data());
        if data.swap.is_some() || data.incarnation.is_some_and(|it| it.inc > inc) {
            return dir.aside.iter().rfind(|(of, _)| *of == inc).map(|(_, old)| old);
        }
        dir.used_database().or(dir.member.as_ref())
    }

    /// Whether etcd's tools refuse a salvage of this data.
    pub fn refuses_salvage(&self, effect: &DataEffect) -> bool {
        let takes_database = matches!(effect, DataEffect::SalvageCopy { takes_database: true, .. });
        self.dir().spoiled && !(takes_database && self.dir().database.is_some())
    }

    /// The content of the member that was restored for this plan or draft.
    pub fn restored_content(&self, digest: Digest) -> Outcome {
        let member = self.dir().restored.get(&digest.short()).expect("it was restored");
        let content = member.content(BTreeSet::new());
        let content = format!("{} {} {}", content.keys.len(), content.sum, member.revision());
        Outcome::Prepared { content: Digest::of(content.as_bytes()), min_etcd: None }
    }

    /// Deletes the member's log and ends etcd. The database stays.
    pub fn lose_log(&mut self) {
        self.etcd = None;
        let dir = self.dir_mut();
        let Some(mut left) = dir.member.take() else { return };
        left.log.truncate(left.commit);
        dir.database = Some(left);
    }

    /// Changes a byte in the middle of the member's log, and ends etcd. The log still names its member, and the database
    /// is sound.
    pub fn damage_log(&mut self) {
        let Some(member) = self.dir().member.clone().filter(|_| !self.dir().spoiled) else {
            return;
        };
        self.lose_log();
        let dir = self.dir_mut();
        (dir.member, dir.spoiled) = (Some(member), true);
    }

    /// Whether [`Self::damage_log`] has struck the member in place.
    pub fn has_damaged_log(&self) -> bool {
        self.dir().member.is_some() && self.dir().database.is_some()
    }

    /// Stores the state of the lock table. The agent does so before the coordinator reads the records.
    pub fn note_table_state(&mut self, ctrl: &ClusterRecord) {
        if self.root.uid.as_ref() == Some(&ctrl.uid) {
            let before = self.root.acted_on.unwrap_or_default();
            self.root.acted_on = Some(before.furthest(ctrl.reached()));
        }
    }

    fn move_aside(&mut self, inc: u64) {
        let dir = self.dir_mut();
        (dir.spoiled, dir.older, dir.swap, dir.incarnation) = (false, false, None, None);
        let database = dir.database.take().filter(|it| !it.log.is_empty());
        let old = [database, dir.member.take()].into_iter().flatten().next();
        dir.aside.extend(old.map(|old| (inc, old)));
    }
}

fn incarnation_of(ran: &MemberHost) -> DataIncarnation {
    DataIncarnation { inc: ran.inc, plan: Some(ran.plan.clone()).filter(|plan| !plan.is_empty()) }
}
