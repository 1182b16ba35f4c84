//! Decides whether a node's data has left the cluster's history (`docs/protocol/diverged-data.md#diverged-data`). The coordinator,
//! the gate and `setup` ask the same rule.

pub use crate::registry::{Diverged, OtherDataDir};
use crate::{
    boot::StartDecision,
    change,
    cluster::{ClusterId, Instance, Member, MemberId, Seat, SeatId, blocking, quorum},
    manifest::Manifest,
    mutant::{self, Mutant},
    observation::{EtcdStatus, MemberData, MemberHost},
    provenance::{LogSamples, Origin, Provenance},
    registry::{Cause, Change, ClusterRecord, DivergedData, RecordedOrigin, Records},
    snapshot_checks,
};
use alloc::{format, string::String, vec::Vec};

/// The value of `etcd_version` that marks a manifest of diverged data.
pub const DIVERGED: &str = "diverged";

/// The prefix of a restore request's source that names a node. Older agents take such a source for a missing manifest,
/// and wait.
const NODE: &str = "node:";

/// The source of a request that keeps this node's data. The leader replaces it by a manifest's key once the data is
/// saved.
pub fn node_source(name: &str) -> String {
    format!("{NODE}{name}")
}

/// The name in a [`node_source`].
pub(crate) fn named_node(source: &str) -> Option<&str> {
    source.strip_prefix(NODE)
}

/// Turns `Start` into `Pending` if etcd has run in another directory. The data directory may then hold an older history.
pub(crate) fn unless_elsewhere(
    decision: StartDecision,
    other: Option<&OtherDataDir>,
) -> StartDecision {
    match (decision, other) {
        (StartDecision::Start(_), Some(OtherDataDir { path, .. })) => {
            StartDecision::Pending(format!(
                "etcd was started in another data directory, {path}, which may have later writes; `requorum status` \
             shows the choices"
            ))
        }
        (decision, _) => decision,
    }
}

/// Whether a node whose etcd runs with the id `running` was given the prefix of another cluster. Otherwise another id
/// on a node with a seat is diverged data, for which an operator has a choice. `was_rebuilt`: in another prefix.
pub fn has_wrong_prefix(
    ctrl: &ClusterRecord,
    name: &str,
    running: ClusterId,
    was_rebuilt: bool,
) -> bool {
    ctrl.cluster_id.is_some_and(|recorded| recorded != running)
        && (was_rebuilt || ctrl.seat_named(name).is_none())
}

/// How far a data directory has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectoryEnd {
    written: Option<i64>,
    log: Option<((ClusterId, MemberId), u64)>,
}

impl DirectoryEnd {
    /// `written`: when its database was last written, in seconds. `log`: the owner and the last index of its log.
    pub const fn new(written: Option<i64>, log: Option<((ClusterId, MemberId), u64)>) -> Self {
        Self { written, log }
    }

    /// Whether this directory may lack writes of `other`. A complete copy has the same time or a later one, and the
    /// whole log.
    pub fn is_behind(&self, other: &Self) -> bool {
        let is_older = self.written.zip(other.written).is_some_and(|(own, other)| own < other);
        let logs = self.log.zip(other.log);
        is_older || logs.is_some_and(|(own, other)| own.0 == other.0 && own.1 < other.1)
    }
}

/// What the lock table says about the history of one seat.
#[derive(Clone, Copy, Debug)]
pub struct SeatHistory<'a> {
    pub(crate) ctrl: &'a ClusterRecord,
    pub(crate) records: &'a Records,
    pub(crate) seat_id: SeatId,
}

impl<'a> SeatHistory<'a> {
    /// `None` if the cluster has no seat with this name.
    pub fn new(records: &'a Records, name: &str) -> Option<Self> {
        let ctrl = records.ctrl.as_ref()?;
        Some(Self { ctrl, records, seat_id: ctrl.seat_named(name)?.id })
    }

    /// Describes the data on machine `me`, if it has diverged and no committed restore may set it aside.
    pub fn compare(
        &self,
        me: &Instance,
        data: &MemberData,
        found: &Provenance,
    ) -> Option<Diverged> {
        let ran = self.records.seat(self.seat_id).ran.as_ref()?;
        // An interrupted swap may have installed the restored member without recording its incarnation. Such a member
        // has no request in its log, and is no longer where it was restored.
        let is_swapped_in = found.origin == Origin::Pending
            && data.swap.as_ref().is_some_and(|plan| !data.restored.contains(plan));
        if self.ctrl.inc == 0 || is_swapped_in || data.log.owner() != Some(found.owner()) {
            return None;
        }
        let stored = self.records.seat(self.seat_id).diverged.as_deref();
        let same = stored.filter(|it| it.instance == *me && it.inc >= ran.inc && it.is_of(found));
        let current = same.filter(|it| it.inc == self.ctrl.inc);
        // Keep the recorded cause, because its evidence disappears as the log grows. The exception is `Forced`, whose
        // evidence lasts until the cluster record has the forced membership.
        let earlier = same.map(|it| it.data.cause).filter(|cause| *cause != Cause::Forced);
        // Neither copy shows that there was another, whichever of them the operator has left in place.
        let had_copy = stored.is_some_and(|it| {
            let is_same = (it.data.cluster_id, it.data.member_id) == found.owner();
            let was_copied =
                it.data.directory.is_some() || (it.data.cause == Cause::Copied && is_same);
            was_copied && it.instance == *me && it.inc == self.ctrl.inc
        });
        // A member that was just restored is newer than any directory, whatever the clock says.
        let is_older = found.missing_dir.is_some() && found.origin != Origin::Pending;
        let cause = earlier
            .or_else(|| self.cause(ran, ran.instance == *me, data, found))
            .or_else(|| (had_copy || is_older).then_some(Cause::Copied))?;
        let mut members = found.members.clone();
        members.retain(|id| found.forced_out.iter().all(|(_, out)| out != id));
        let data = DivergedData {
            cause,
            cluster_id: found.cluster_id,
            member_id: found.member_id,
            origin: found.origin.digest(),
            members,
            revision: found.revision,
            last_index: data.last_index,
            samples: data.last_index.map(|_| found.samples.clone()).unwrap_or_default(),
            has_quorum: found.serves_at.is_some(),
            directory: None,
            missing: found.missing_dir.clone(),
        };
        let unchanged = same.filter(|it| it.data == data);
        if unchanged.is_some_and(|it| it.inc < self.ctrl.inc && self.ctrl.is_confirmed(it)) {
            return None;
        }
        let saved = current.and(unchanged).and_then(|it| it.saved.clone());
        Some(Diverged { saved, ..self.described(me, current, data) })
    }

    /// Describes the data in another directory of machine `me`. `status`: of the etcd at the member's address.
    pub(crate) fn elsewhere(
        &self,
        me: &Instance,
        directory: &OtherDataDir,
        status: Option<&EtcdStatus>,
    ) -> Option<Diverged> {
        let ran = self.records.seat(self.seat_id).ran.as_ref()?;
        let current = self.records.diverged(self.seat_id);
        let current = current.filter(|it| it.data.directory.as_ref() == Some(directory));
        let known = current.map(|it| (it.data.cluster_id, it.data.member_id, it.data.revision));
        let (cluster_id, member_id, revision) = status
            .map(|it| (it.cluster_id, it.member_id, it.revision))
            .or(known)
            .or_else(|| Some((self.ctrl.cluster_id?, ran.member_id, 0)))?;
        let is_same_cluster = Some(cluster_id) == self.ctrl.cluster_id;
        let data = DivergedData {
            cause: if is_same_cluster { Cause::Copied } else { Cause::OtherCluster },
            cluster_id,
            member_id,
            origin: None,
            members: Vec::new(),
            revision,
            last_index: None,
            samples: LogSamples::default(),
            has_quorum: status.is_some_and(|it| it.linearizable),
            directory: Some(directory.clone()),
            missing: None,
        };
        Some(self.described(me, current, data))
    }

    /// The record of `data`, with the id of `current` if that describes the same history.
    fn described(&self, me: &Instance, current: Option<&Diverged>, data: DivergedData) -> Diverged {
        let version =
            self.records.seat(self.seat_id).diverged.as_deref().map_or(0, |it| it.version);
        // A confirmation raises the version of the cluster record, so it can't match an id created later.
        let new_id = || format!("{}-{}-{version}", self.seat_id, self.ctrl.version);
        let id = current.map_or_else(new_id, |it| it.id.clone());
        Diverged { id, version, inc: self.ctrl.inc, instance: me.clone(), saved: None, data }
    }

    /// The origin on record for the member that ran on this seat last.
    pub(crate) fn origin(&self) -> Option<&'a RecordedOrigin> {
        let ran = self.records.seat(self.seat_id).ran.as_ref()?;
        let origin = self.records.seat(self.seat_id).origin.as_ref()?;
        (origin.inc == ran.inc && origin.member_id == ran.member_id).then_some(origin)
    }

    fn cause(
        &self,
        ran: &MemberHost,
        ran_here: bool,
        data: &MemberData,
        found: &Provenance,
    ) -> Option<Cause> {
        let ctrl = self.ctrl;
        let expected = if ran.inc == ctrl.inc {
            ctrl.cluster_id
        } else {
            let ended = ctrl.predecessor().filter(|it| it.inc == ran.inc).map(|it| it.cluster_id);
            self.origin().map(|it| it.cluster_id).or(ended)
        };
        if expected.map_or(found.member_id == ran.member_id, |id| id == found.cluster_id) {
            if self.has_other_log(ran, ran_here, data, found)
                && !mutant::is(Mutant::OtherLogIgnored)
            {
                return Some(Cause::OtherLog);
            }
            let is_forced = self.is_forced(ran, found) && !mutant::is(Mutant::ForcingIgnored);
            return is_forced
                .then_some(Cause::Forced)
                .or_else(|| found.is_below_a_snapshot.then_some(Cause::OtherLog));
        }
        let awaits_first_start = data.incarnation.as_ref().is_some_and(|it| it.inc > ran.inc);
        if ran_here && awaits_first_start && found.last_forced() > 0 {
            return Some(Cause::Forced);
        }
        // Whether `incarnation.json` assigns the data to another incarnation, which explains the other cluster id.
        let is_noted = data.incarnation.as_ref().is_some_and(|noted| {
            // That file remains when the data is replaced. A member that was installed here and never started has no
            // request in its log, so a request shows that the file is stale.
            let is_unstarted =
                ran_here && (ran.inc + 1..ctrl.inc).contains(&noted.inc) && data.is_on(&ran.fs);
            // Another machine may have run its own member on this volume, or the lock table was put back.
            let origins = || {
                let all = self.records.origins();
                all.filter(|it| (it.inc, it.cluster_id) == (noted.inc, found.cluster_id))
            };
            let is_recorded = (found.was_started && origins().all(|it| it.digest.is_none()))
                || ctrl
                    .predecessor()
                    .is_some_and(|it| it.inc == noted.inc && it.cluster_id == found.cluster_id)
                || origins()
                    .any(|it| it.digest == found.origin.digest() && found.last_forced() == 0);
            let is_outdated = is_unstarted && !is_recorded && found.origin.digest().is_some();
            noted.inc != ctrl.inc && (noted.inc != ran.inc || expected.is_none()) && !is_outdated
        });
        // An empty cluster may come from etcd's package on a new machine, or from a founding that was given up.
        let had_quorum = found.origin != Origin::Pending || self.origin().is_some();
        let was_given_up = expected.is_none() && ran.inc < ctrl.inc && ctrl.began_empty();
        let is_used = found.revision > 1 || (ran_here && had_quorum && !was_given_up);
        (is_used && !is_noted && Some(found.cluster_id) != ctrl.cluster_id)
            .then_some(Cause::OtherCluster)
    }

    /// Whether the data has writes from a different history than its ids suggest. Works without a record of this node's
    /// member.
    pub(crate) fn has_own_writes(&self, me: &Instance, found: &Provenance) -> bool {
        let recorded = self.records.origins().filter(|it| it.cluster_id == found.cluster_id);
        let recorded = Vec::from_iter(recorded.filter_map(|it| it.digest));
        let is_other_log = match found.origin {
            Origin::Pending => !recorded.is_empty(),
            Origin::Known(digest) => !recorded.is_empty() && !recorded.contains(&digest),
            Origin::Unknown => false,
        };
        let is_alone = found.last_forced() > 0 && found.members == [found.member_id];
        // A member's id depends only on its URL and the token.
        let is_other_cluster = self
            .records
            .origins()
            .any(|it| it.member_id == found.member_id && it.cluster_id != found.cluster_id);
        let was_recorded =
            self.records.ever_diverged().any(|(_, it)| it.instance == *me && it.is_of(found));
        found.revision > 1
            && (was_recorded
                || is_other_cluster
                || is_other_log
                || is_alone
                || self.split_at(found).is_some())
    }

    fn has_other_log(
        &self,
        ran: &MemberHost,
        ran_here: bool,
        data: &MemberData,
        found: &Provenance,
    ) -> bool {
        let reached = self.records.seat(self.seat_id).reached;
        let reached = reached.filter(|it| it.member_id == found.member_id).map_or(0, |it| it.index);
        if found.serves_at.is_some_and(|applied| applied < reached) {
            return true; // a quorum has committed less than this member once had
        }
        let recorded =
            || self.records.origins().filter(|it| it.inc == ran.inc).filter_map(|it| it.digest);
        let has_writes = found.revision > 1;
        // With the token of a plan, a restore by hand gives this seat the member id that the plan gave it.
        let is_placed = data.incarnation.as_ref().is_some_and(|noted| {
            !ran_here || (noted.plan.is_some() && found.member_id != ran.member_id)
        });
        match found.origin {
            // A swapped volume or a cloned machine may hold a member that an agent has restored.
            Origin::Pending if is_placed => false,
            // A restored log begins with one entry for each member.
            Origin::Pending if has_writes => {
                self.origin().is_some() || reached > found.members.len() as u64
            }
            // Under its old id an empty member could help to elect one that lacks acknowledged writes.
            Origin::Pending => {
                // A learner that has received nothing may be on an older copy of the disk, or be missing from an older
                // copy of the lock table.
                let is_founded =
                    data.is_on(&ran.fs) && data.last_index != Some(0) && !found.members.is_empty();
                self.origin().is_some()
                    && (found.member_id == ran.member_id || is_founded)
                    && self.ctrl.op.as_ref().is_none_or(|op| op.added != Some(found.member_id))
            }
            Origin::Known(digest) if recorded().any(|known| known == digest) => false,
            Origin::Known(_) if self.origin().is_some() => true,
            // Without a quorum the first request may be one that was never committed.
            Origin::Known(_) if found.serves_at.is_some() && recorded().next().is_some() => true,
            // An older copy of the disk would have the agent's `incarnation.json`.
            Origin::Known(_) | Origin::Unknown => {
                has_writes
                    && data.incarnation.is_none()
                    && data.last_index.is_some_and(|last| last < reached)
            }
        }
    }

    fn is_forced(&self, ran: &MemberHost, found: &Provenance) -> bool {
        if ran.inc < self.ctrl.inc {
            // Without an origin, a forced entry may be one that a learner has received. That member is not alone.
            let is_gone = |id: &MemberId| found.forced_out.iter().any(|(_, out)| out == id);
            let is_alone = found.members.iter().all(|id| *id == found.member_id || is_gone(id));
            return match self.origin() {
                Some(origin) => found.last_forced() > origin.forced,
                None => found.last_forced() > 0 && is_alone,
            };
        }
        // If the log no longer shows how voters were removed, the removal matters only if they form a quorum.
        self.split_at(found).is_some()
            || self.left_behind(found).count() >= quorum(self.ctrl.members.len())
    }

    /// The recorded voters, and a learner whose promotion has begun: etcd may have made it a voter.
    fn possible_voters(&self) -> impl Iterator<Item = &'a Member> {
        let added = self.ctrl.op.as_ref().and_then(|op| op.added);
        let promoted = self.ctrl.intent.iter().flatten().filter(move |it| Some(it.id) == added);
        self.ctrl.members.iter().chain(promoted)
    }

    /// The index of the first entry that forced a voter out.
    pub(crate) fn split_at(&self, found: &Provenance) -> Option<u64> {
        let is_voter = |id| self.possible_voters().any(|voter| voter.id == id);
        found.forced_out.iter().find(|(_, id)| is_voter(*id)).map(|(index, _)| *index)
    }

    /// The recorded voters that this data has removed without their consent, as far as its log shows, and those that
    /// have taken their places since.
    pub(crate) fn left_behind(&self, found: &Provenance) -> impl Iterator<Item = &'a Member> {
        let was_forced = self.origin().is_some_and(|it| found.last_forced() > it.forced);
        self.ctrl.members.iter().filter(move |voter| {
            (was_forced && voter.id != found.member_id && !found.members.contains(&voter.id))
                || found.removed_earlier.contains(&voter.id)
                || found.forced_out.iter().any(|(_, id)| *id == voter.id)
        })
    }

    /// A voter that was forced out, and has recorded progress beyond the split.
    pub(crate) fn went_on(&self, found: &Provenance) -> Option<&'a Seat> {
        let split = self.split_at(found)?;
        let voter = self.left_behind(found).find(|voter| {
            let reached = self.records.seat(voter.seat_id).reached;
            reached.is_some_and(|it| it.member_id == voter.id && it.index > split)
        })?;
        self.ctrl.seat(voter.seat_id)
    }

    /// The seats whose members the gate asks before it lets diverged data start.
    pub(crate) fn other_seats(&self) -> impl Iterator<Item = &'a Seat> {
        self.ctrl
            .seats
            .iter()
            .filter(|seat| seat.id != self.seat_id && self.records.diverged(seat.id).is_none())
    }

    /// The voters that have the recorded ids but a different log. Removed members are omitted: they can reach no peer.
    pub(crate) fn other_logs(self) -> impl Iterator<Item = (&'a Seat, &'a Diverged)> {
        self.ctrl.seats.iter().filter_map(move |seat| {
            let it = self.records.diverged(seat.id)?;
            let has_ids = matches!(it.data.cause, Cause::OtherLog | Cause::Copied);
            (has_ids && self.ctrl.is_member(seat.id)).then_some((seat, it))
        })
    }

    /// Whether other voters with the recorded ids but a different log have a quorum, or are needed for one. If the
    /// recorded member started, raft would overwrite one of the two histories.
    pub(crate) fn has_diverged_peers(self) -> bool {
        if mutant::is(Mutant::DivergedPeersIgnored) {
            return false;
        }
        let others = || self.other_logs().filter(|(seat, _)| seat.id != self.seat_id);
        others().any(|(_, it)| {
            it.data.has_quorum || others().count() >= blocking(self.ctrl.members.len())
        })
    }

    /// Whether another voter may still run the recorded history.
    pub(crate) fn has_recorded_voter(self) -> bool {
        self.possible_voters().map(|it| it.seat_id).any(|id| {
            id != self.seat_id
                && self.records.diverged(id).is_none()
                && !self.records.is_attested(id, self.ctrl.inc)
        })
    }

    /// Turns `Start` into `Pending` if diverged data would run beside the recorded cluster. `answers`: the statuses of
    /// [`Self::other_seats`].
    pub(crate) fn unless_beside_cluster(
        &self,
        decision: StartDecision,
        diverged: &Diverged,
        found: &Provenance,
        answers: &[EtcdStatus],
    ) -> StartDecision {
        // A forced member ignores the others. Another log with the same ids would exchange entries with them.
        let is_in_the_way = |voter: &Member| {
            answers.iter().any(|it| {
                (Some(it.cluster_id), it.member_id) == (self.ctrl.cluster_id, voter.id)
                    && (it.linearizable || diverged.data.cause != Cause::Forced)
            })
        };
        let running = self.ctrl.voters_with_agents().find(is_in_the_way);
        let other =
            running.and_then(|it| self.ctrl.seat(it.seat_id)).or_else(|| self.went_on(found));
        let why = match (&decision, other) {
            (StartDecision::Start(_), Some(other)) => {
                format!("{} has gone on without it", other.name)
            }
            (StartDecision::Pending(why), _) => why.clone(),
            (StartDecision::Start(_), None)
            | (StartDecision::Fenced(_) | StartDecision::Unknown(_), _) => return decision,
        };
        StartDecision::Pending(format!(
            "this node's data has diverged ({diverged}), and {why}; `requorum status` shows the choices"
        ))
    }

    /// The write that records diverged data, or with `None` that it is no longer there.
    pub fn recording(&self, diverged: Option<Diverged>) -> Change {
        change::record_diverged(self.ctrl, self.seat_id, self.records.seat(self.seat_id), diverged)
    }

    /// The incarnation in which data was last set aside, by a restore or by `replace` for a diverged node.
    pub fn set_aside_in(&self) -> Option<u64> {
        let ctrl = self.ctrl;
        let was_named =
            ctrl.confirmed.as_ref().is_some_and(|it| it.inc == ctrl.inc && !it.diverged.is_empty());
        let mut left = ctrl.seats.iter().filter_map(|it| self.records.diverged(it.id));
        let is_done = ctrl.opened && !left.any(|it| self.ctrl.is_confirmed(it));
        if was_named && is_done { Some(ctrl.inc) } else { Some(ctrl.predecessor()?.inc) }
    }

    /// The history that was set aside in incarnation `set_aside_in`; `None` if no data had diverged. `catalogue`: the
    /// manifests of that time.
    pub fn set_aside(&self, catalogue: &'a [Manifest]) -> Option<SetAside<'a>> {
        let ended = self.set_aside_in()?..self.ctrl.inc;
        if ended.is_empty() {
            let replaced = catalogue
                .iter()
                .filter(|it| it.inc == self.ctrl.inc && it.etcd_version == DIVERGED);
            return Some(SetAside::Diverged(replaced.max_by_key(|it| it.taken)));
        }
        let mut all = Vec::from_iter(self.records.ever_diverged());
        all.retain(|(_, it)| ended.contains(&it.inc) && it.saved.is_some());
        let (seat_id, own) =
            all.iter().max_by_key(|(id, it)| (*id == self.seat_id, it.data.revision))?;
        let source = snapshot_checks::source_manifest(self.ctrl.source.as_ref()?);
        let kept = all.iter().find(|(_, it)| it.manifest() == source.as_ref());
        let has_served = *seat_id == self.seat_id && own.data.origin.is_some();
        if kept.is_some_and(|(_, kept)| !has_served || own.is_of_one_history_with(kept)) {
            return Some(SetAside::Recorded);
        }
        let saved = own.latest_state(all.iter().map(|(_, it)| *it), catalogue);
        let is_only_here = saved.is_none() && *seat_id == self.seat_id;
        Some(if is_only_here { SetAside::OldMember } else { SetAside::Diverged(saved) })
    }
}

/// The history that a restore has not kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetAside<'a> {
    /// The history that the lock table records.
    Recorded,
    /// The diverged history, with its snapshot if the bucket has one.
    Diverged(Option<&'a Manifest>),
    /// The diverged history, which only this seat's old member still has.
    OldMember,
}

impl Diverged {
    /// Whether this record may describe the same history as `found`.
    fn is_of(&self, found: &Provenance) -> bool {
        let is_same_log = match found.origin {
            Origin::Known(digest) => self.data.origin == Some(digest),
            Origin::Pending => self.data.origin.is_none() && self.data.revision == found.revision,
            Origin::Unknown => true,
        };
        is_same_log
            && self.data.directory.is_none()
            && (self.data.cluster_id, self.data.member_id) == found.owner()
    }

    /// Whether both are members of one etcd cluster.
    pub(crate) fn is_peer_of(&self, other: &Self) -> bool {
        let origins = self.data.origin.zip(other.data.origin);
        self.data.cluster_id == other.data.cluster_id
            && origins.is_none_or(|(own, others)| own == others)
            && !self.data.samples.conflicts_with(&other.data.samples)
            && self.data.members.contains(&other.data.member_id)
            && other.data.members.contains(&self.data.member_id)
    }

    /// Like `is_peer_of`, but also true if either member list is empty, as that of an unreadable database is.
    fn is_of_one_history_with(&self, other: &Self) -> bool {
        self.is_peer_of(other) || self.data.members.is_empty() || other.data.members.is_empty()
    }

    /// The snapshot with all writes of this data's cluster. Its peers may have acknowledged more after this member
    /// was stopped. A peer whose additional entries can't explain its revision was restored from another file.
    pub(crate) fn latest_state<'d, 'm>(
        &self,
        all: impl Iterator<Item = &'d Self>,
        catalogue: &'m [Manifest],
    ) -> Option<&'m Manifest> {
        let saved = |of: &Self| catalogue.iter().find(|it| Some(&it.key()) == of.manifest());
        let own = saved(self)?;
        let continues = |other: &&Manifest| {
            let entries = other.applied.saturating_sub(own.applied);
            let fits = (own.revision..=own.revision + entries).contains(&other.revision);
            // In a later term, entries at the end of this log may have been replaced.
            let has_replaced = other.term > own.term && self.data.origin.is_some();
            other.last_entry() > own.last_entry() && (fits || has_replaced)
        };
        // Copies may have parted before the oldest sample.
        let is_proven = |other: &Self| {
            ![self, other].iter().any(|it| it.data.cause == Cause::Copied)
                || self.data.samples.is_found_in(&other.data.samples)
        };
        let peers = all.filter(|it| self.is_peer_of(it) && is_proven(it));
        let later = peers.filter_map(saved).filter(continues);
        later.max_by_key(|it| it.last_entry()).or(Some(own))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::Digest,
        example,
        observation::{DataIncarnation, LogState},
        registry::SeatRecord,
    };

    #[test]
    fn a_noted_start_does_not_explain_a_log_with_another_origin() {
        let (me, cluster_id, member_id) = (Instance("a1".into()), ClusterId(2), MemberId(2));
        let (plan, fs) = Default::default();
        let ran = MemberHost { inc: 1, instance: me.clone(), member_id: MemberId(1), plan, fs };
        let records = Records {
            ctrl: Some(ClusterRecord {
                inc: 4,
                ..ClusterRecord::new("u".into(), example::seats(&["a", "b"]))
            }),
            seats: [(SeatId(0), SeatRecord { ran: Some(ran), ..SeatRecord::default() })].into(),
            ..Records::default()
        };
        let data = MemberData {
            log: LogState::Present { cluster_id, member_id },
            incarnation: Some(DataIncarnation { inc: 2, plan: None }),
            ..MemberData::empty(Some(Default::default()))
        };
        let [own, other] = [b"1", b"2"].map(|it| Digest::of(it));
        let found = Provenance {
            revision: 2,
            was_started: true,
            ..Provenance::new(cluster_id, member_id, Origin::Known(own))
        };
        for digest in [None, Some(own), Some(other)] {
            let mut records = records.clone();
            let origin = RecordedOrigin {
                inc: 2,
                cluster_id,
                member_id,
                digest,
                forced: 0,
                forced_with: None,
            };
            records
                .seats
                .push((SeatId(1), SeatRecord { origin: Some(origin), ..SeatRecord::default() }));
            let history = SeatHistory::new(&records, "a").expect("the seat");
            assert_eq!(history.compare(&me, &data, &found).is_some(), digest == Some(other));
        }
    }
}
