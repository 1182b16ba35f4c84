//! The records in the lock table: the cluster record (row `ctrl`), one record for each seat (rows `slot#0`,
//! `slot#1`, ...) and the record of the agent that saves snapshots (row `save`).
//!
//! The coordinator reads them as [`Records`] and asks for changes as [`Change`], which carries the new record
//! and the condition under which it may be written (`docs/protocol/records.md#records`).

pub mod adoption;
mod conditional;
mod confirmation;
mod diverged;
mod local_salvage;
mod membership;
mod predecessor;
mod question;
mod records;
mod volume;
mod witness;

pub use crate::plan::{ObjectRef, RestoreSource};
use crate::{
    cluster::{ClusterId, Digest, Instance, Member, MemberId, Nonce, Seat, SeatId},
    manifest::Manifest,
    observation::{
        AttemptId, ContentCheck, EntryId, LogSummary, MemberHost, MemberLocation, MemberProgress,
        OperatorStop, TableState,
    },
    pace::AgentPace,
    plan::Plan,
};
pub use adoption::Adoption;
use alloc::{boxed::Box, string::String, vec::Vec};
pub use conditional::{Change, Guard, RecordChange, Row, Scalar, WriteOutcome};
pub use confirmation::Confirmation;
pub(crate) use diverged::{Cause, DivergedData};
pub use diverged::{Diverged, OtherDataDir, RecordedOrigin};
pub(crate) use local_salvage::Upload;
pub use local_salvage::{LocalSalvage, SkippedSave};
pub(crate) use membership::seat_numbers;
pub use predecessor::{Predecessor, Survivor};
pub use question::{Proposal, Question};
pub use records::{Records, Saver};
pub use volume::VolumeRecord;
pub(crate) use volume::{ITS_AGENT, LeftLog};
pub(crate) use witness::NamedHalf;
pub use witness::Witness;

/// What the cluster is doing (`docs/protocol.md#phases`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    /// The cluster is new, and its agents are taking their seats.
    Genesis,
    /// The cluster works. At most a minority of its members is being replaced.
    Idle,
    /// An attempt to restore the cluster collects fence records.
    Fencing,
    /// The attempt was aborted, and the members start again with their data.
    Aborted,
    /// A new incarnation and its plan are decided. The old incarnation never runs again.
    Committed,
    /// The members of the plan download the snapshot and restore it.
    Restoring,
    /// The restored members start in quarantine.
    Starting,
    /// The contents of the restored members are compared.
    Verifying,
    /// The new incarnation accepts clients.
    Open,
    /// Seats without a working member get a new one.
    Healing,
}

/// The cluster record: the row `ctrl`. It decides what the agents do, and each change of it is one
/// conditional write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClusterRecord {
    /// Rises with each change, except changes of the lease.
    pub version: u64,
    /// The id of the cluster for all of its incarnations, such as `6f1d8a3e`.
    pub uid: String,
    /// The present incarnation: 0 until the cluster has members, then 1, and one more after each restore. No
    /// other incarnation may run.
    pub inc: u64,
    /// The `--initial-cluster-token` of this incarnation.
    pub token: String,
    /// The id that etcd gave to this incarnation.
    pub cluster_id: Option<ClusterId>,
    /// All seats of the cluster.
    pub seats: Vec<Seat>,
    /// Peer URLs that nodes still have in their settings, although etcd lists their members at other ones by now.
    pub outdated_urls: Vec<(SeatId, String)>,
    /// The voters of this incarnation. A voter without an agent gets an unused seat number. So it counts in every
    /// quorum, and no agent can fence it.
    pub members: Vec<Member>,
    /// etcd's members without an agent, for operators to see.
    pub unattended: Vec<UnattendedMember>,
    /// Another set of voters that fences must block: those after the membership change that is under way, or those
    /// before the last removal (`docs/protocol.md#active-configurations`).
    pub intent: Option<Vec<Member>>,
    /// Which agent leads.
    pub lease: Option<Lease>,
    /// What the cluster is doing.
    pub phase: Phase,
    /// The phase to which the cluster returns if the attempt is aborted.
    pub resume: Option<Phase>,
    /// Whether this incarnation accepts clients, or did.
    pub opened: bool,
    /// The number of the latest attempt. It never falls.
    pub attempt: u64,
    /// The latest attempt that was aborted.
    pub aborted: Option<AttemptId>,
    /// The plan that made this incarnation.
    pub plan: Option<ObjectRef>,
    /// The snapshot that this incarnation was restored from.
    pub source: Option<RestoreSource>,
    /// The facts from which `source` was chosen. Read it with [`Self::predecessor()`].
    pub predecessor: Option<Box<Predecessor>>,
    /// The plan that the agents prepare while a loss of the quorum is confirmed. It decides nothing.
    pub draft: Option<Box<Plan>>,
    /// How often the agents ask the stores.
    pub pace: AgentPace,
    /// The restore that an operator asked for.
    pub request: Option<RestoreRequest>,
    /// The replacement of a member that is under way. There is at most one.
    pub op: Option<Operation>,
    /// How etcd's voters differ from `members`, if they do.
    pub drift: Option<String>,
    /// Why an operator paused the agents, if one did. While it is set, no restore and no replacement begins.
    pub paused: Option<String>,
    /// When that pause ends by itself, in seconds since 1970 by the stores' clock.
    pub paused_until: Option<u64>,
    /// The latest attempt after which etcd listed exactly the recorded members. Other configurations found in logs up
    /// to this attempt no longer count.
    pub members_seen: u64,
    /// How many attempts in a row were aborted. It becomes 0 when an attempt is committed or the cluster is
    /// complete again.
    pub aborts: u32,
    /// What the attempt waits for, if it can't continue by itself.
    pub parked: Option<WaitingFor>,
    /// The last question to an operator. Read it with [`Self::parked_question`].
    pub asked: Option<Box<Question>>,
    /// What an operator approved, for each reason for which the attempt waited.
    pub approved: Vec<Approval>,
    /// The snapshots that operators adopted: those of other clusters, and doubtful ones of this cluster.
    pub adopted: Vec<Adoption>,
    /// What the operator was shown with the last command that may give up data.
    pub confirmed: Option<Box<Confirmation>>,
    /// Set while witness mode is on.
    pub witness: Option<Box<Witness>>,
    /// The salvage that a survivor has kept on its own disk, in order to go first.
    pub local: Option<Box<LocalSalvage>>,
    /// A unique tag of the last write. After a lost response, it tells the agent whether its write was applied.
    pub op_id: String,
}

/// A member of etcd without an agent: it never started, or no agent runs on its machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct UnattendedMember {
    /// Its id.
    pub id: MemberId,
    /// Its peer URL.
    pub peer_url: String,
    /// It is a learner, not a voter.
    pub learner: bool,
    /// It has started at least once.
    pub started: bool,
}

/// Which agent may lead, and for how long (`docs/protocol/records.md#leader-lease`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Lease {
    /// The seat of the leader.
    pub holder: SeatId,
    /// The process of the leader.
    pub nonce: Nonce,
    /// The fencing token. Each new leader has a higher one.
    pub epoch: u64,
    /// A random value that changes with each renewal. It shows the other agents that the leader is alive, without
    /// comparing clocks.
    pub rvn: String,
    /// The leader gave the lease up.
    pub released: bool,
}

/// A restore that an operator asked for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RestoreRequest {
    /// Restore even if there is a quorum.
    pub rollback: bool,
    /// The key of the manifest to restore; `None`: the newest snapshot.
    pub source: Option<String>,
    /// The seats that must be fenced before the restore is committed. Set by a rollback and by `restore --without`.
    pub scope: Vec<SeatId>,
    /// Who asked.
    pub by: String,
    /// Why.
    pub because: String,
    /// The attempt that carries it out.
    pub attempt: Option<u64>,
}

/// The replacement or removal of one member (`docs/protocol/membership.md#replacing-one-member`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Operation {
    /// The seat that gets a new member.
    pub seat_id: SeatId,
    /// The old member, if the seat had one.
    pub removed: Option<MemberId>,
    /// The new member, once etcd has listed it.
    pub added: Option<MemberId>,
    /// The current stage.
    pub stage: Stage,
    /// An operator asked for it while the member's volume was not mounted: the new member uses the volume
    /// that is mounted now.
    pub on_other_volume: bool,
    /// Why it is replaced.
    pub because: String,
}

/// The stages of a replacement, in their order. It ends after `Promoting` or after `CalledOff`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// The cluster record names the other voters as `intent`. etcd has not been asked yet.
    Intent,
    /// The old member was removed from etcd and from the cluster record.
    Removed,
    /// etcd lists the new member as a learner.
    Added,
    /// The cluster record names the new member in `intent`. It may be promoted.
    Promoting,
    /// The replacement was cancelled: the new member is removed from etcd, and the seat stays without a
    /// voter.
    CalledOff,
    /// The only stage of a removal: the member is removed from etcd, and then its seat from the record.
    Leaving,
}

impl Stage {
    /// Whether the machine may start the new member.
    pub const fn may_start(self) -> bool {
        match self {
            Self::Added | Self::Promoting => true,
            Self::Intent | Self::Removed | Self::CalledOff | Self::Leaving => false,
        }
    }
}

/// What an attempt waits for if it can't continue by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WaitingFor {
    /// An operator's `approve` or `abort`.
    Approval(ApprovalReason),
    /// More working agents.
    MinMembers,
}

/// Why an operator must approve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ApprovalReason {
    /// There is no usable snapshot, and no survivor's data can be read.
    NoSource,
    /// More writes would be lost than the settings allow.
    Loss,
    /// A survivor has newer data than any snapshot, and that data can't be saved.
    Salvage,
    /// The settings ask for an approval of every restore.
    Ask,
    /// There is a newer snapshot, and it is doubtful.
    Doubt,
}

/// An operator's approval. It holds for one reason of one attempt, and for one survivor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Approval {
    /// The attempt.
    pub attempt: u64,
    /// What the attempt waited for.
    pub parked: WaitingFor,
    /// The survivor whose data is given up, if that was the question.
    pub about: Option<SeatId>,
}

/// The record of one seat: the row `slot#0`, `slot#1`, ...
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SeatRecord {
    /// Rises with each change of the owner.
    pub gen_: u64,
    /// The agent that owns the seat and writes this record.
    pub owner: Option<Owner>,
    /// The machine that ran the seat's member.
    pub ran: Option<MemberHost>,
    /// The statement of an operator, or of the cloud's API, that a machine is gone.
    pub attest: Option<Attestation>,
    /// The fence record: why the seat's member counts as unable to run.
    pub fence: Option<Fence>,
    /// The snapshot that was saved from the fenced member's data.
    pub salvage: Option<Salvage>,
    /// The progress of the seat's restore.
    pub restore: Option<RestoreReport>,
    /// Set if an operator stopped the member in `ran`. Written only where a start may mean a restore
    /// (`restartMeans`).
    pub stopped: Option<OperatorStop>,
    /// A raft index that the member had on disk when this was last written. If the log on disk ends earlier, the disk
    /// is an older copy.
    pub reached: Option<MemberProgress>,
    /// How the log of the member in `ran` begins.
    pub origin: Option<RecordedOrigin>,
    /// The last data on the seat's machine that left the cluster's history. Read it with [`Records::diverged`].
    pub diverged: Option<Box<Diverged>>,
    /// The last process that had `REQUORUM_RESTORE=survivor-first`.
    pub survivor_first: Option<Nonce>,
    /// The state of the member when it left out the last snapshot before a fence.
    pub skipped_save: Option<SkippedSave>,
    /// Where the cloud has listed the machine that ran the member.
    pub listed: Option<Listing>,
    /// Set if the seat's machine is the volume of a pod.
    pub volume: Option<Box<VolumeRecord>>,
    /// A unique tag of the last write.
    pub op_id: String,
}

impl SeatRecord {
    /// The machine that may start the seat's member of incarnation `inc`: the one that ran it, or else the
    /// owner's.
    pub fn starter(&self, inc: u64) -> Option<&Instance> {
        let ran = self.ran.as_ref().filter(|ran| ran.inc == inc).map(|ran| &ran.instance);
        ran.or_else(|| self.owner.as_ref().map(|owner| &owner.instance))
    }

    /// Where `machine` keeps the seat's member, as the seat's last owner recorded it. If another machine
    /// takes the seat, it has the member at the same place.
    pub(crate) fn location_on(&self, machine: &Instance) -> Option<&MemberLocation> {
        let owner = self.owner.as_ref()?;
        let ran = self.ran.as_ref().is_some_and(|ran| ran.instance == *machine);
        owner.location.as_ref().filter(|_| ran || owner.instance == *machine)
    }
}

/// The agent that owns a seat.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Owner {
    /// The machine.
    pub instance: Instance,
    /// The process.
    pub nonce: Nonce,
    /// A random text that changes each time the seat is claimed.
    pub rvn: String,
    /// Where the agent's member is; `None` if an earlier version wrote the record.
    pub location: Option<MemberLocation>,
    /// The client URL of the agent's member. `None` if a release before 0.3.0 wrote the record.
    pub client_url: Option<String>,
}

/// The statement that a machine never runs a member again (A7).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Attestation {
    /// The incarnation of the member.
    pub inc: u64,
    /// The machine.
    pub instance: Instance,
    /// Who states it: an operator's name, or `the cloud`.
    pub by: String,
    /// How they know.
    pub because: String,
}

/// Records that the cloud has listed a machine (`docs/protocol/fences.md#cloud-evidence`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Listing {
    pub(crate) instance: Instance,
    /// The account and region in which it was listed. `None`: it has voted while it was not listed there.
    pub(crate) scope: Option<String>,
}

/// A fence record: why a member counts as unable to run (`docs/protocol.md#fencing`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Fence {
    /// The incarnation of the member.
    pub inc: u64,
    /// The attempt that it counts for.
    pub attempt: u64,
    /// The evidence.
    pub kind: Evidence,
    /// The fenced machine.
    pub instance: Instance,
    /// The member's log after the stop, if `kind` is `Consent` and the log can be read. If the data has been
    /// lost since, this is what an earlier attempt read.
    pub log: Option<LogSummary>,
    /// With `Consent`, if the log can't be read: what an earlier attempt read.
    pub earlier_log: Option<LogSummary>,
    /// With `DataLost`: the last entry in the member's database, if there still is one.
    pub database: Option<EntryId>,
}

/// The evidence in a fence record (`docs/protocol/fences.md#evidence`). Evidence from the cloud appears as one of these: a
/// terminated machine is attested in the cloud's name, or another machine takes the member over and consents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Evidence {
    /// The machine that ran the member stopped it and wrote the fence marker.
    Consent,
    /// Like `Consent`, but the member's data is lost.
    DataLost,
    /// The seat's owner states that the seat never ran this incarnation.
    NeverRan,
    /// An operator or the cloud states that the machine is gone.
    Attested,
}

/// A snapshot that was saved from a fenced member's data, for one attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Salvage {
    /// The attempt.
    pub attempt: u64,
    /// The key of its manifest; `None` if etcd refuses a copy of the data, so that nothing can be saved.
    pub manifest: Option<String>,
}

/// What an agent reports about its part of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RestoreReport {
    /// The digest of the plan.
    pub plan: Digest,
    /// The attempt during which the report was written.
    pub attempt: u64,
    /// The digest of the restored member's key space before its first start. Until that start, only prepared
    /// members report it.
    pub content: Option<Digest>,
    /// The state of the started member; `None` if it was restored and not started yet.
    pub started: Option<StartReport>,
    /// The restore is impossible on this machine: the disk is too small, or an object can't be read.
    pub failed: bool,
}

/// The state of a restored member after its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StartReport {
    /// Its cluster id.
    pub cluster_id: ClusterId,
    /// The leader that it follows.
    pub leader: Option<MemberId>,
    /// Its revision.
    pub revision: u64,
    /// Its hash and key count at the revision `source.revision + source.bump`, at which all restored members must be
    /// equal. `None`: etcd refuses the agent's requests, so that leader and revision are unknown too.
    pub check: Option<ContentCheck>,
}

impl ClusterRecord {
    /// The record of a new cluster.
    pub const fn new(uid: String, seats: Vec<Seat>) -> Self {
        Self {
            version: 1,
            uid,
            inc: 0,
            token: String::new(),
            cluster_id: None,
            seats,
            outdated_urls: Vec::new(),
            members: Vec::new(),
            unattended: Vec::new(),
            intent: None,
            lease: None,
            phase: Phase::Genesis,
            resume: None,
            opened: false,
            attempt: 0,
            aborted: None,
            plan: None,
            source: None,
            predecessor: None,
            draft: None,
            pace: AgentPace::Fast,
            request: None,
            op: None,
            drift: None,
            paused: None,
            paused_until: None,
            members_seen: 0,
            aborts: 0,
            parked: None,
            asked: None,
            approved: Vec::new(),
            adopted: Vec::new(),
            confirmed: None,
            witness: None,
            local: None,
            op_id: String::new(),
        }
    }

    /// Whether the cluster began without data and was never restored from a snapshot.
    pub fn began_empty(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.object.is_none())
    }

    /// The key of the manifest that an operator asked to restore.
    pub fn named_source(&self) -> Option<&String> {
        self.request.as_ref()?.source.as_ref()
    }

    /// The seat with this number.
    pub fn seat(&self, seat_id: SeatId) -> Option<&Seat> {
        self.seats.iter().find(|seat| seat.id == seat_id)
    }

    /// The seat of the member called `name`.
    pub fn seat_named(&self, name: &str) -> Option<&Seat> {
        self.seats.iter().find(|seat| seat.name == name)
    }

    /// All seats, with `changed` in the place of those with the same numbers.
    pub(crate) fn seats_with(&self, changed: &[Seat]) -> Vec<Seat> {
        let mut seats: Vec<Seat> = changed.iter().chain(&self.seats).cloned().collect();
        seats.sort_by_key(|seat| seat.id);
        seats.dedup_by_key(|seat| seat.id);
        seats
    }

    /// Whether `url` from a node's settings is the seat's peer URL, or was until the member's URL changed in etcd.
    pub(crate) fn knows_url(&self, seat: &Seat, url: &str) -> bool {
        url == seat.peer_url || self.outdated_url(seat.id) == Some(url)
    }

    /// The seat's entry in `outdated_urls`.
    pub fn outdated_url(&self, seat_id: SeatId) -> Option<&str> {
        self.outdated_urls.iter().find(|(of, _)| *of == seat_id).map(|(_, url)| url.as_str())
    }

    /// The record's monotonic counters.
    pub fn reached(&self) -> TableState {
        let opened = if self.opened { self.inc } else { self.inc.saturating_sub(1) };
        let epoch = self.lease.as_ref().map_or(0, |lease| lease.epoch);
        TableState { inc: self.inc, opened, attempt: self.attempt, version: self.version, epoch }
    }

    /// The voters that have an agent.
    pub fn voters_with_agents(&self) -> impl Iterator<Item = Member> {
        self.members.iter().copied().filter(|member| self.seat(member.seat_id).is_some())
    }

    /// The client URLs of the voters other than that of `seat_id`.
    pub fn peers_of(&self, seat_id: SeatId) -> Vec<String> {
        let others = self.members.iter().filter(|member| member.seat_id != seat_id);
        others.filter_map(|member| Some(self.seat(member.seat_id)?.client_url.clone())).collect()
    }

    /// Whether `seat_id` has a voter in this incarnation.
    pub fn is_member(&self, seat_id: SeatId) -> bool {
        self.members.iter().any(|member| member.seat_id == seat_id)
    }

    /// The salvage on record that has yet to be uploaded.
    pub fn local_salvage(&self) -> Option<&Manifest> {
        self.local.as_ref().filter(|it| it.upload == Upload::Pending).map(|it| &it.manifest)
    }

    /// The salvage on record that was lost before its upload.
    pub fn lost_salvage(&self) -> Option<&Manifest> {
        self.local.as_ref().filter(|it| it.upload == Upload::Impossible).map(|it| &it.manifest)
    }

    /// Whether the record names this salvage, uploaded or not.
    pub fn has_salvage(&self, manifest: &Manifest) -> bool {
        self.local.as_ref().is_some_and(|it| it.manifest == *manifest)
    }

    /// Whether an operator's command has named this diverged data.
    pub(crate) fn is_confirmed(&self, diverged: &Diverged) -> bool {
        self.confirmed.as_ref().is_some_and(|it| it.diverged.contains(&diverged.id))
    }

    /// Whether the attempt must stop if there is a quorum, or if a restart could bring one back. That is so
    /// if the incarnation serves clients and no operator asked for a rollback
    /// (`docs/protocol/attempts.md#rollback`).
    pub fn is_guarded(&self) -> bool {
        self.opened && !self.request.as_ref().is_some_and(|request| request.rollback)
    }
}
