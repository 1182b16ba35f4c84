//! Calls for an operator when any operation stops making progress, whatever the cause
//! (docs/reference/status.md#stalled-operations).

use super::{
    action::{OperatorAction, PreconditionKind},
    reported::AgentReports,
};
use crate::{
    cluster::{Member, Seat},
    coordinator::{cluster_view::ClusterView, outlook::NextStep},
    limits::time_to_start,
    reason::ReasonCode,
    registry::{Phase, Stage},
    time::{Moment, Span},
    vote::Health,
};
use alloc::{format, string::String, vec::Vec};

/// An operation counts as stalled after this multiple of a step's expected duration.
const STALL_FACTOR: u64 = 5;
/// How many times one step may read the whole database: to transfer, to check and to open it.
const PASSES: u64 = 3;

impl ClusterView<'_> {
    pub(super) fn stall_actions(&self, reports: &AgentReports) -> Vec<OperatorAction> {
        let limit = self.expected_step().times(STALL_FACTOR);
        let Some((operation, since)) = self.current_operation() else { return Vec::new() };
        // etcd takes a learner within seconds or not at all, whatever the size of the database.
        let is_refused = self.ctrl.op.as_ref().is_some_and(|op| op.stage == Stage::Removed)
            && self.now.since(since) >= self.timers().lin;
        let blocking = self.blocking_voters(None).into_iter().filter(|_| is_refused);
        let actions = blocking.filter_map(|voter| self.for_blocking_voter(voter));
        if self.now.since(since) < limit {
            return actions.collect();
        }
        let errors = self.about_seats(|id| self.last_error(self.ctrl.seat(id)?, reports));
        let errors = errors.or_else(|| self.cut_link(&self.able_seats(None)));
        let no_error = if matches!(
            self.ctrl.phase,
            Phase::Starting | Phase::Verifying | Phase::Open
        ) {
            "no etcd has reported an error, so check the links between the members, and their certificates with \
             `requorum doctor`. After a change of the trusted CA, restart etcd or its pod on all nodes"
        } else {
            "no etcd has reported an error"
        };
        let text = format!(
            "{operation} has made no progress for over {} s; {}",
            limit.0 / 1000,
            errors.as_deref().unwrap_or(no_error)
        );
        let explain = OperatorAction::new(ReasonCode::Retrying, text, &["requorum", "explain"]);
        actions.chain(self.for_blocked_removal()).chain([explain]).collect()
    }

    /// A removal gives way to no command, so only etcdctl can remove a voter that has failed since it began.
    fn for_blocked_removal(&self) -> Option<OperatorAction> {
        let op = self
            .ctrl
            .op
            .as_ref()
            .filter(|op| matches!(op.stage, Stage::Intent | Stage::Leaving))?;
        let voter = self.blocking_voters(Some(op.seat_id)).into_iter().next()?;
        let (name, leaving) = (&self.ctrl.seat(voter.seat_id)?.name, self.name(op.seat_id));
        let text = format!(
            "{leaving} can't leave the voters until {name} reports a healthy member; start its agent and etcd, or remove it"
        );
        let action = self.etcdctl(
            ReasonCode::ReplaceWaits,
            text,
            &["member", "remove", &format!("{}", voter.id)],
        )?;
        Some(action.only_if(PreconditionKind::MemberUnwanted, Some(name), "it will not come back"))
    }

    /// How long one step should take. A node without data may know the size of the database from a snapshot.
    pub(super) fn expected_step(&self) -> Span {
        let known = &self.core.known;
        let listed = known.snapshots.catalogue.iter().flat_map(|it| &it.manifests);
        let manifests = listed.chain(known.saves.last.iter().map(|(_, manifest)| manifest));
        let sizes = manifests.map(|it| it.size).chain(self.ctrl.source.iter().map(|it| it.size));
        self.timers().lin + time_to_start(sizes.fold(self.data().size, u64::max)).times(PASSES)
    }

    /// What the agents should be working on, and when it last made progress.
    fn current_operation(&self) -> Option<(String, Moment)> {
        let ctrl = self.ctrl;
        let (_, since) = self.core.known.since.milestone?;
        // These states have their own advice.
        let asks = ctrl.parked.is_some() || (ctrl.op.is_none() && self.open_choice().is_some());
        if ctrl.phase == Phase::Genesis
            || asks
            || self.pause().is_some()
            || self.delay_promotion().is_some()
            || matches!(self.next(), (NextStep::AwaitLate(_), Some(left)) if left.0 > 0)
        {
            return None;
        }
        if let Some(op) = ctrl.op.as_ref().filter(|_| self.is_at_rest()) {
            let name = self.name(op.seat_id);
            let stage = op.stage.name();
            return Some((format!("the membership change of {name} (stage {stage})"), since));
        }
        if self.is_at_rest() && self.quorum_is_proven() && self.await_seal().is_some() {
            return Some((
                "making the voters ready for a failover, before which no node rejoins,".into(),
                since,
            ));
        }
        if let (NextStep::Replace(name), _) = self.next() {
            let seat_id = ctrl.seat_named(&name)?.id;
            let delay = self.timers().replace.times(ctrl.is_member(seat_id).into());
            let due = self.failing_since(seat_id)? + delay;
            // An absence may have ended with the last change of the record.
            let back =
                self.witness().and(self.core.known.since.version).map_or(since, |(_, at)| at);
            return Some((format!("the replacement of {name}"), since.max(due).max(back)));
        }
        let operation = match (ctrl.phase, &ctrl.request) {
            (Phase::Idle, None) => return None,
            // The other site may be away for days.
            (Phase::Healing, None)
                if self.witness().is_some() && self.healthy_voters() == ctrl.members.len() =>
            {
                return None;
            }
            (Phase::Idle, Some(_)) => "the requested restore".into(),
            (Phase::Healing, None) if self.is_repaired_without_quorum() => {
                "the return of the members".into()
            }
            (phase, _) if ctrl.attempt == 0 => format!("the new cluster (phase {})", phase.name()),
            (phase, _) => format!("the restore (phase {})", phase.name()),
        };
        Some((operation, since))
    }

    /// The error with which a node's etcd exited, or else the last failure that its agent reports.
    pub(super) fn last_error(&self, seat: &Seat, reports: &AgentReports) -> Option<String> {
        if let Some(error) = &self.vote(seat.id)?.etcd_error {
            return Some(format!("its etcd exited with: {error}"));
        }
        let failures = [ReasonCode::Retrying, ReasonCode::Unable, ReasonCode::ReplaceWaits];
        let mut reasons = reports.reasons.iter().filter(|(node, _)| *node == seat.name);
        let (_, reason) = reasons.rfind(|(_, reason)| failures.contains(&reason.code))?;
        Some(reason.text.as_ref().into())
    }

    /// The action for a voter whose absence blocks a new learner. `for_members` has the actions for a vacant seat, and
    /// for a member that still has its data.
    fn for_blocking_voter(&self, voter: Member) -> Option<OperatorAction> {
        let seat = self.ctrl.seat(voter.seat_id).filter(|seat| !self.is_vacant(seat.id))?;
        let name = &seat.name;
        let text = format!("etcd adds no member while {name} is missing");
        if let Some(vote) = self.vote(seat.id) {
            return self.replace_action(seat, text).filter(|_| vote.health == Health::DataLost);
        }
        self.decide_remove(name, String::new()).ok()?;
        let remove =
            OperatorAction::new(ReasonCode::ReplaceWaits, text, &["requorum", "remove", name]);
        Some(remove.only_if(PreconditionKind::MemberUnwanted, Some(name), "it will not come back"))
    }
}
