//! Creates a cluster's first records, or adopts a running cluster, and finds the cluster that this agent
//! belongs to (docs/protocol/founding.md#founding-and-adopting).
//!
//! An agent writes the cluster record under a new id, then `cluster.json` if there is none. That second write
//! decides: if another agent was faster, nobody reads this record. Then the agents claim their seats, and a
//! leader ends the phase. A machine with a cluster id on its disk never creates another cluster.

use crate::{
    change,
    cluster::MemberId,
    coordinator::{
        cluster_view::{ClusterView, Step},
        state::Coordinator,
    },
    limits::SLOTS_MAX,
    observation::{AttemptId, LogState, MemberHost, ProbeResult},
    plan::Plan,
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Phase, RestoreSource, UnattendedMember},
    time::Moment,
    turn::{DataEffect, EtcdEffect, NewCluster, TableEffect},
};
use alloc::{string::String, vec::Vec};

impl Coordinator {
    /// Writes `cluster.json` again if the bucket has lost it and the table still has the cluster. Otherwise
    /// an empty machine could create another cluster under this prefix.
    pub(crate) fn bucket_lost(&self) -> Option<Step> {
        let (uid, records) = (self.known.cluster.uid.as_ref()?, self.known.table.records.as_ref()?);
        let ctrl = records.1.ctrl.as_ref().filter(|ctrl| ctrl.inc > 0 && ctrl.uid == *uid)?;
        match &self.known.cluster.discovered {
            Some(None) => {}
            Some(Some(other)) if other != uid => {
                let text = alloc::format!(
                    "cluster.json under this prefix names cluster {other} instead of {uid}: another cluster \
                     was created here; give it its own prefix"
                );
                return Step::wait(ReasonCode::BucketLost, text);
            }
            Some(Some(_)) | None => return None,
        }
        if !self.known.votes.has_votes_of_others(&self.me.nonce) {
            let text = "cluster.json is missing under this prefix, and so are the votes of other \
                        agents: check ETCDADM_CLUSTER_SNAPSHOTS_S3_URI";
            return Step::wait(ReasonCode::BucketLost, text);
        }
        let founding = NewCluster { uid: uid.clone(), seats: ctrl.seats.len() };
        let text = "cluster.json was missing in the bucket, and the agent writes it again: check \
                    whether the snapshots are still there, and whether \
                    ETCDADM_CLUSTER_SNAPSHOTS_S3_URI is right";
        Step::act(TableEffect::CreateCluster(founding), ReasonCode::BucketLost, text)
    }

    /// Finds the cluster of this agent, or creates one.
    pub(crate) fn before_founding(&self) -> Option<Step> {
        if self.known.cluster.uid.is_some() {
            return None;
        }
        let Some((_, observation)) = &self.known.machine.observation else {
            return Step::wait(
                ReasonCode::Blind,
                "the agent takes no action until it has read the state of this machine",
            );
        };
        match &self.known.cluster.discovered {
            None => Step::act(
                TableEffect::Discover,
                ReasonCode::Blind,
                "looks for a cluster under this prefix",
            ),
            Some(Some(_)) => None,
            Some(None) if observation.persistent_state.uid.is_some() => None,
            Some(None) => self.found(observation),
        }
    }

    /// Sets the cluster id from the bucket or from this machine's disk, before each turn.
    pub(crate) fn settle_uid(&mut self) {
        if self.known.cluster.uid.is_some() {
            return;
        }
        let remembered = self
            .known
            .machine
            .observation
            .as_ref()
            .and_then(|(_, observation)| observation.persistent_state.uid.clone());
        let named = self.known.cluster.discovered.clone().flatten();
        let unreachable = self.known.cluster.discovered.is_none()
            && self.known.failures.contains_key(&crate::turn::Lane::LockTable);
        self.known.cluster.uid = match (remembered, named) {
            (Some(uid), None) if unreachable || self.known.cluster.discovered.is_some() => {
                Some(uid)
            }
            // The id in the bucket takes precedence. If the disk has another one, no view is built and the agent does
            // nothing.
            (_, Some(uid)) => Some(uid),
            (_, None) => None,
        };
    }

    fn found(&self, observation: &crate::observation::NodeObservation) -> Option<Step> {
        if let LogState::Unreadable(why) = &observation.data.log {
            let text = alloc::format!(
                "there is no cluster.json under this prefix, and this machine has etcd data that \
                 can't be read, so no cluster is created or adopted: {why}"
            );
            return Step::wait(ReasonCode::NotFounded, text);
        }
        let ran_before_us = matches!(observation.data.log, LogState::Present { .. });
        if self.volume.is_some() && (ran_before_us || !self.policy.bootstrap) {
            let text = "there is no cluster.json under this prefix, and no empty cluster is created, because the prefix \
                        has snapshots, this volume has data, or `founding` is `never`: check the value `snapshots`, or \
                        see docs/guides/run-in-kubernetes.md#how-a-cluster-begins";
            return Step::wait(ReasonCode::NotFounded, text);
        }
        if !ran_before_us && !self.policy.bootstrap {
            let text = "there is no cluster.json under this prefix and no etcd data here: to \
                        create a new cluster, run `requorum agent --bootstrap` on each node; if \
                        there was a cluster, check ETCDADM_CLUSTER_SNAPSHOTS_S3_URI";
            return Step::wait(ReasonCode::NotFounded, text);
        }
        if ran_before_us && self.policy.bootstrap {
            let text = "--bootstrap creates an empty cluster, but this machine has etcd data, \
                        which is never overwritten: start the agent without --bootstrap to \
                        adopt the running cluster";
            return Step::wait(ReasonCode::NotFounded, text);
        }
        // Once a cluster record exists, the gate keeps etcd stopped on hosts without data. A cluster that is still
        // being installed may need those hosts for a quorum.
        let no_quorum = match &observation.etcd {
            ProbeResult::Status(status) => !status.linearizable,
            ProbeResult::Refused { quorum, .. } => *quorum == Some(false),
            ProbeResult::NoAnswer => true,
        };
        if ran_before_us && no_quorum {
            let text = "this machine has etcd data, but its etcd has no quorum yet: start etcd on \
                        the other nodes, and the agents adopt the cluster";
            return Step::wait(ReasonCode::NotFounded, text);
        }
        match &self.known.cluster.founding {
            Some((uid, true)) => {
                let founding = NewCluster { uid: uid.clone(), seats: self.policy.seats.len() };
                Step::act(
                    TableEffect::CreateCluster(founding),
                    ReasonCode::NotFounded,
                    "creates the cluster",
                )
            }
            Some((_, false)) | None => {
                let uid = self.fresh("uid");
                let ctrl = ClusterRecord::new(uid, self.policy.seats.clone());
                Step::act(
                    TableEffect::Write(change::genesis(ctrl)),
                    ReasonCode::NotFounded,
                    "writes the first cluster record",
                )
            }
        }
    }
}

impl ClusterView<'_> {
    /// In GENESIS, the member that ran here before the agent. If there is one that can't be recorded, the
    /// machine claims no seat: without the record, a leader would create an empty cluster.
    #[expect(clippy::result_large_err, reason = "the step is taken at once")]
    pub(crate) fn member_before_founding(&self) -> Result<Option<MemberHost>, Step> {
        if self.ctrl.phase != Phase::Genesis || self.mine.ran.is_some() {
            return Ok(None);
        }
        match (&self.data().log, &self.data().fs) {
            (LogState::Missing, _) => Ok(None),
            (LogState::Present { member_id, .. }, Some(fs)) => {
                Ok(Some(self.earlier_member(1, *member_id, fs.clone())))
            }
            (LogState::Unreadable(why), _) => {
                let text = alloc::format!(
                    "this machine has etcd data that can't be read, so the cluster is neither \
                     created nor adopted: {why}"
                );
                Err(Step::Wait(Reason::new(ReasonCode::NotFounded, text)))
            }
            (LogState::Present { .. }, None) => {
                let text = "the file system of etcd's data is not known yet";
                Err(Step::Wait(Reason::new(ReasonCode::NotFounded, text)))
            }
        }
    }

    /// The record of a member that ran here before the agent.
    fn earlier_member(&self, inc: u64, member_id: MemberId, fs: String) -> MemberHost {
        let instance = self.core.me.instance.clone();
        MemberHost { inc, instance, member_id, plan: String::new(), fs }
    }

    /// Records a member that ran before its agent was installed. Only the machine with its log does so, in
    /// GENESIS or after the cluster was adopted without that agent.
    pub(crate) fn adopt_my_member(&self) -> Option<Step> {
        let owner = self.owner()?;
        let (cluster_id, member_id) = self.data().log.owner()?;
        // a voter that was added by hand after the adoption
        let is_added = self.ctrl.drift.is_some()
            && self.ctrl.op.is_none()
            && self.my_member().is_none()
            && !self.is_recorded_voter(member_id)
            && self
                .answer()
                .is_some_and(|status| status.linearizable && status.member_id == member_id);
        let waits = (is_added || self.ctrl.unattended.iter().any(|member| member.id == member_id))
            && self.ctrl.cluster_id == Some(cluster_id);
        let founding = self.ctrl.phase == Phase::Genesis;
        // The recorded member may have been replaced by hand before the cluster was adopted.
        let replaced = self.mine.ran.as_ref().filter(|ran| {
            founding && ran.instance == self.core.me.instance && ran.member_id != member_id
        });
        if !(waits || founding) || (self.mine.ran.is_some() && replaced.is_none()) {
            return None;
        }
        let fs = self.data().fs.clone()?;
        let inc = self.ctrl.inc.max(1);
        if let Some(step) = self.refuse_earlier_state(inc) {
            return Some(step);
        }
        let ran = self.earlier_member(inc, member_id, fs);
        let change = match replaced {
            Some(_) => change::restate_ran(self.seat_id, self.mine, ran),
            None => change::record_adopted_member(self.seat_id, self.mine, owner, ran),
        };
        Step::act(
            TableEffect::Write(change),
            ReasonCode::NotFounded,
            "records the member that ran here before the agent",
        )
    }

    /// Why this machine may not claim a seat in a new cluster. A cluster that is created from a snapshot must not
    /// overwrite existing etcd data on this machine.
    pub(crate) fn refuse_first_seat(&self) -> Option<Step> {
        let is_imported = self.ctrl.inc == 1
            && self.ctrl.source.as_ref().is_some_and(|source| source.object.is_some())
            && self.mine.ran.is_none();
        let text = "this cluster began with `restore --new-cluster`, but the data dir holds another etcd's data, \
                    which is never overwritten: stop that etcd and move its data away";
        let is_ours =
            self.data().log.owner().is_some_and(|(id, _)| Some(id) == self.ctrl.cluster_id);
        if is_imported && self.data().log != LogState::Missing && !is_ours {
            return Step::wait(ReasonCode::Foreign, text);
        }
        let begins =
            (is_imported && !self.is_fenced_by_this_cluster()) || self.ctrl.phase == Phase::Genesis;
        self.refuse_earlier_state(1).filter(|_| begins)
    }

    /// Whether this machine's fence state comes from this cluster. A machine can be fenced before it has run a member,
    /// and its marker may be written before the cluster id is stored, or outlast that id.
    fn is_fenced_by_this_cluster(&self) -> bool {
        let state = &self.observation.persistent_state;
        let is_known =
            |marker: AttemptId| marker.inc == self.ctrl.inc && marker.attempt <= self.ctrl.attempt;
        state.uid.as_ref() == Some(&self.ctrl.uid)
            || (state.retired == 0 && self.marker().is_some_and(is_known))
    }

    /// Waits if fence markers of an earlier cluster would forbid this machine to run its member once this cluster is
    /// created or adopted.
    fn refuse_earlier_state(&self, inc: u64) -> Option<Step> {
        let text = alloc::format!(
            "this machine's stored state is from an earlier cluster and forbids incarnation {inc}: if that \
             cluster is permanently gone, delete the directory `.requorum` in the data dir and memory.json \
             in the state directory, then restart the agent"
        );
        self.is_forbidden(inc).then(|| Step::Wait(Reason::new(ReasonCode::Foreign, text)))
    }

    /// Ends GENESIS once every seat is claimed: commits an empty cluster, or adopts the running one.
    pub(crate) fn end_genesis(&self) -> Option<Step> {
        if self.ctrl.seats.iter().any(|seat| self.records.seat(seat.id).ran.is_some()) {
            return self.adopt_cluster();
        }
        let unseated: Vec<_> = self
            .ctrl
            .seats
            .iter()
            .filter(|seat| self.records.seat(seat.id).owner.is_none())
            .map(|s| s.name.clone())
            .collect();
        if !unseated.is_empty() {
            let text = alloc::format!(
                "waits until the agents of {} have claimed their seats",
                unseated.join(", ")
            );
            return Step::wait(ReasonCode::NotFounded, text);
        }
        let plan = self.first_plan();
        match &self.core.known.plans.written {
            Some((pin, written)) if written.uid == plan.uid && written.inc == plan.inc => {
                let change = change::commit_first(self.ctrl, written, pin);
                Step::act(
                    TableEffect::Write(change),
                    ReasonCode::Leading,
                    "commits the first incarnation",
                )
            }
            Some(_) | None => Step::act(
                DataEffect::PutPlan(plan.into()),
                ReasonCode::Leading,
                "writes the plan of the first incarnation",
            ),
        }
    }

    fn first_plan(&self) -> Plan {
        let epoch = self.ctrl.lease.as_ref().map_or(0, |lease| lease.epoch);
        Plan {
            uid: self.ctrl.uid.clone(),
            inc: 1,
            attempt: 0,
            epoch,
            token: alloc::format!("{}-1-{}", self.ctrl.uid, self.core.fresh("token")),
            seats: self.ctrl.seats.clone(),
            source: RestoreSource::empty(),
            fallbacks: Vec::new(),
            loss: 0,
            because: "a new cluster was asked for".into(),
        }
    }

    fn adopt_cluster(&self) -> Option<Step> {
        let ProbeResult::Status(status) = &self.observation.etcd else {
            let text = "waits until this machine's etcd answers, to adopt its cluster";
            return self.report_etcd_refusal().or_else(|| Step::wait(ReasonCode::NotFounded, text));
        };
        let young = |asked: &Moment| self.now.since(*asked) <= self.timers().poll.times(2);
        let Some((_, listed)) =
            self.core.known.etcd.listed.as_ref().filter(|(asked, _)| young(asked))
        else {
            return Step::act(
                EtcdEffect::ListMembers,
                ReasonCode::NotFounded,
                "lists the members of the cluster to adopt",
            );
        };
        let (members, unattended) = self.membership(listed);
        if let Some(step) = self.await_agent(&unattended) {
            return Some(step);
        }
        let voters = listed.iter().filter(|member| !member.learner).count();
        if members.len() != voters {
            let text = alloc::format!(
                "etcd lists {voters} voters, but at most {SLOTS_MAX} can be on record: remove \
                 those that never started with `etcdctl member remove`"
            );
            return Step::wait(ReasonCode::NotFounded, text);
        }
        let change = change::adopt(self.ctrl, status.cluster_id, members, unattended);
        Step::act(TableEffect::Write(change), ReasonCode::Leading, "adopts the running cluster")
    }

    /// Waits for the agent of a voter that has run and has one of this cluster's seats. Only that agent can
    /// record what the member did before.
    fn await_agent(&self, unattended: &[UnattendedMember]) -> Option<Step> {
        let mut awaited = unattended.iter().filter(|member| member.started && !member.learner);
        let (member, seat) = awaited.find_map(|member| {
            let mut seats = self.ctrl.seats.iter();
            Some((member, seats.find(|seat| seat.peer_url == member.peer_url)?))
        })?;
        let text = alloc::format!(
            "waits until the agent of {} has recorded etcd member {} at {}: start the agent there, or if that \
             machine is permanently gone, run `etcdctl member remove {}`",
            seat.name,
            member.id,
            member.peer_url,
            member.id
        );
        Step::wait(ReasonCode::NotFounded, text)
    }
}
