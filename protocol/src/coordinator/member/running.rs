//! Starts this machine's etcd, and opens it to clients (docs/protocol/starting-etcd.md#boot-rule, rules 2 to 4).
//!
//! Only the machine that `ran` names starts the member: with data of the present incarnation, without a fence
//! marker against it, and with its own copy of `ran` on disk. etcd starts in quarantine unless the disk says
//! that the incarnation is open to clients.

use crate::{
    cluster::{MemberId, SeatId},
    coordinator::cluster_view::{ClusterView, Step},
    mutant::{self, Mutant},
    observation::{LogState, MemberHost, Process},
    reason::{Reason, ReasonCode},
    registry::{Phase, Stage},
    turn::{ExpectedMember, Join, MachineEffect, StartEtcd},
    vote::Health,
};

impl ClusterView<'_> {
    /// Keeps the member of the present incarnation running.
    pub(crate) fn keep_running(&self) -> Option<Step> {
        if let Some(text) = self.foreign_data() {
            return Step::wait(ReasonCode::Foreign, text);
        }
        if self.this_machine_is_attested() {
            let next = if self.quorum_is_proven() {
                "stop this agent, give it a new REQUORUM_INSTANCE, and move the contents of its state and data \
                 directories aside"
            } else {
                "leave its data in place, because it may have writes that no other member has"
            };
            let text = alloc::format!(
                "this machine was attested to be gone, so it may never run incarnation {} again: {next}",
                self.ctrl.inc
            );
            return Step::wait(ReasonCode::Fenced, text);
        }
        if let Some(refused) = self.refuse_data().filter(|_| self.ran_here() && self.is_stopped()) {
            return Some(refused);
        }
        if !self.ran_here()
            || self.data_inc() != Some(self.ctrl.inc)
            || self.is_forbidden(self.ctrl.inc)
        {
            return None;
        }
        let ran = self.mine.ran.as_ref()?;
        if self.observation.persistent_state.ran.as_ref() != Some(ran)
            && !mutant::is(Mutant::StartUnrecorded)
        {
            // The state directory was lost, or the agent crashed after it wrote `ran` to
            // the table (boot rule 3).
            return Step::act(
                MachineEffect::StoreRan(ran.clone()),
                ReasonCode::Starting,
                "copies the record of the member that runs here to the root disk",
            );
        }
        match self.observation.process {
            Process::Unknown => Step::wait(
                ReasonCode::Blind,
                "it is unknown whether etcd is running, so the agent does not start it a second time",
            ),
            Process::Stopped | Process::StoppedByOperator => self.start_or_say_why_not(ran),
            Process::Running { quarantined: true } if self.may_open() => self.open(),
            Process::Running { quarantined: false } if self.lets_in_too_early() => Step::act(
                MachineEffect::Stop,
                ReasonCode::Restarting,
                "stops etcd, because it serves clients before the restored members were compared",
            ),
            Process::Running { .. } if self.is_starting() => {
                let text = alloc::format!(
                    "etcd is starting: it does not respond until it has read its database of {} MB",
                    self.data().size / 1_000_000
                );
                Step::wait(ReasonCode::Starting, text)
            }
            Process::Running { .. } => self.disarm().or_else(|| self.report_deleted_log()),
        }
    }

    fn start_or_say_why_not(&self, ran: &MemberHost) -> Option<Step> {
        if self.data().log == LogState::Missing && self.beginning(ran).is_none() {
            // A member that starts empty under its old id would have forgotten its Raft votes. So it is
            // replaced or restored, but never started empty.
            let text = if self.never_started() {
                "the replacement or restore for which this member was made has ended; the seat \
                 gets another member later"
            } else if self.data_is_lost() {
                "the member's data is gone, and etcd is not started with an empty data dir"
            } else {
                "the data dir is empty and not on the file system that the member ran \
                 on: mount its volume"
            };
            return Step::wait(ReasonCode::DataLost, text);
        }
        if self.holds_another_than(ran.member_id) {
            // Members were changed by hand. A fence of this seat would apply to the member on record, not for this one.
            let text = "the data dir holds a different member than the recorded one: if this is intended, \
                        start etcd by hand and run `requorum replace` for this node";
            return Step::wait(ReasonCode::Foreign, text);
        }
        if self
            .ctrl
            .op
            .as_ref()
            .is_some_and(|op| op.stage == Stage::Removed && op.removed == Some(ran.member_id))
        {
            return Step::wait(
                ReasonCode::Replacing,
                "the old member was removed, so it stays stopped",
            );
        }
        if self.is_kept_down() {
            let text = alloc::format!(
                "an operator stopped etcd here, which does not count as a failure: only an \
                 operator starts it again, or `requorum restore --rollback` on any node; {}",
                self.policy().restart_means.rule()
            );
            return Step::wait(ReasonCode::StoppedByOperator, text);
        }
        if self.observation.process == Process::Stopped && self.is_left_for_a_restore() {
            let text = "etcd stays stopped for the restore that was requested, provided that it begins soon";
            return Step::wait(ReasonCode::Requested, text);
        }
        self.start(ran)
    }

    fn report_deleted_log(&self) -> Option<Step> {
        let name = &self.core.me.name;
        let text = alloc::format!(
            "the log was deleted while etcd was running, so the data will be lost when etcd stops: run \
             `requorum replace {name}` while the other members are healthy"
        );
        self.runs_without_a_log().then(|| Step::Wait(Reason::new(ReasonCode::DataLost, text)))
    }

    fn holds_another_than(&self, id: MemberId) -> bool {
        self.held().is_some_and(|held| held != id) && !mutant::is(Mutant::StartForeign)
    }

    /// The member whose log is in the data dir.
    pub(crate) fn held(&self) -> Option<MemberId> {
        self.data().log.owner().map(|(_, member_id)| member_id)
    }

    /// The bootstrap settings for a member without a log. Only a founding member of an empty cluster gets them, from
    /// the plan that its record names. Learners use `start_learner`.
    fn beginning(&self, ran: &MemberHost) -> Option<Join> {
        let recorded = self.ctrl.plan.as_ref().is_some_and(|pin| pin.sha256.short() == ran.plan);
        let plan = self.plan().filter(|plan| recorded && plan.source.object.is_none())?;
        let initial_cluster = plan.initial_cluster();
        let join = Join { initial_cluster, token: plan.token.clone(), existing: false };
        self.never_started().then_some(join)
    }

    fn start(&self, ran: &MemberHost) -> Option<Step> {
        let join = self.beginning(ran).filter(|_| self.data().log == LogState::Missing);
        let quarantined = self.observation.persistent_state.opened < self.ctrl.inc
            && !mutant::is(Mutant::StartUnquarantined);
        let needs_settings = quarantined || join.is_some();
        let seen = self.held().filter(|_| mutant::is(Mutant::StartForeign));
        let member = ExpectedMember {
            member_id: seen.unwrap_or(ran.member_id),
            cluster_id: self.ctrl.cluster_id,
        };
        let start = StartEtcd { quarantined, member, join };
        let check = match self.decide_start(&start) {
            Ok(check) => check,
            Err(refusal) => return Some(Step::Wait(refusal)),
        };
        let step = self
            .forget_progress()
            .or_else(|| self.examine_data().filter(|_| self.starts_in_vain()));
        if step.is_some() {
            return step;
        }
        if self.core.known.etcd.waits_to_start(self.now, self.timers()) {
            return Step::wait(
                ReasonCode::Restarting,
                "etcd exited right after starting; the agent will retry shortly",
            );
        }
        if needs_settings && let Some(conflict) = self.conflict_here() {
            return Some(conflict);
        }
        let text = "starts etcd with its data";
        Step::act(MachineEffect::Start(start, check), ReasonCode::Restarting, text)
    }

    /// Whether etcd serves clients before the restored members were compared. Another attempt would lose the clients'
    /// writes. The agent started etcd in quarantine, but a unit file or a script changed its settings.
    fn lets_in_too_early(&self) -> bool {
        matches!(self.ctrl.phase, Phase::Starting | Phase::Verifying) && !self.may_open()
    }

    fn may_open(&self) -> bool {
        self.observation.persistent_state.opened >= self.ctrl.inc
    }

    /// Restarts the member with its client URLs, one member at a time from the lowest seat on. A seat that
    /// does not vote is not waited for, and no seat for longer than `timers.confirm`.
    fn open(&self) -> Option<Step> {
        let ahead = self
            .ctrl
            .members
            .iter()
            .map(|member| member.seat_id)
            .filter(|seat_id| *seat_id < self.seat_id);
        let waiting_for = ahead.into_iter().find(|seat_id| self.is_opening(*seat_id));
        match waiting_for {
            Some(seat_id) if self.in_phase() < self.timers().confirm => Step::wait(
                ReasonCode::Opening,
                alloc::format!(
                    "waits until {} has restarted with its client URLs",
                    self.name(seat_id)
                ),
            ),
            Some(_) | None => Step::act(
                MachineEffect::Stop,
                ReasonCode::Opening,
                "restarts etcd with its client URLs, to end its quarantine",
            ),
        }
    }

    fn is_opening(&self, seat_id: SeatId) -> bool {
        self.vote(seat_id).is_some_and(|vote| {
            let here = vote.inc == self.ctrl.inc;
            let coming =
                matches!(vote.health, Health::Healthy | Health::NoQuorum | Health::Stopped);
            here && coming && (vote.quarantined || vote.health != Health::Healthy)
        })
    }
}
