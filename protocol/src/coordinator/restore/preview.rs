//! Answers `requorum restore --dry-run`: which nodes would take part in a requested restore, and what would keep it
//! from beginning or ending. It asks the same rules as the restore, and records nothing.

use super::terms::Decided;
use crate::{
    cluster::{Seat, SeatId, blocking},
    coordinator::{cluster_view::ClusterView, policy::Mode, state::Coordinator},
    reason::{Reason, ReasonCode},
    registry::{ApprovalReason, ClusterRecord, Phase, RestoreRequest, RestoreSource, WaitingFor},
    time::Moment,
    version::EtcdVersion,
    vote::Health,
};
use alloc::{format, string::String, vec::Vec};

const IN_PROGRESS: &str = "a restore is in progress; `requorum status` shows it";

/// What would become of a request for a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePreview {
    /// What would prevent the restore.
    pub obstacles: Vec<Reason>,
    /// Each seat's name, and why its node would be left out, if so.
    pub nodes: Vec<(String, Option<String>)>,
    /// The highest revision that clients are known to have seen.
    pub highest_revision: u64,
}

impl Coordinator {
    /// What would become of this request, if its snapshot needs etcd `min_etcd`.
    pub fn preview(
        &self,
        now: Moment,
        request: &RestoreRequest,
        min_etcd: Option<EtcdVersion>,
    ) -> Result<RestorePreview, Reason> {
        let view = self.last_view(now)?;
        let blind = self.view(now).err().filter(|why| why.code != ReasonCode::Blind);
        let source = RestoreSource { min_etcd, ..RestoreSource::empty() };
        // In witness mode the request decides how many nodes are needed, and which are planned.
        let recorded = view.ctrl.request.as_ref().filter(|it| it.accepts_fewer());
        let ctrl =
            ClusterRecord { request: recorded.or(Some(request)).cloned(), ..view.ctrl.clone() };
        let requested =
            ClusterView { ctrl: &ctrl, restore: Decided::default(), ..self.last_view(now)? };
        let obstacles = [
            blind,
            view.decide_restore(request.clone()).err(),
            view.is_busy_or_paused(request),
            view.too_few_fences(request),
            view.unfenced_voters(),
            view.silent_survivor().filter(|_| request.source.is_none()),
            view.survivor_without_agent()
                .filter(|_| request.source.is_none() && !request.rollback)
                .map(|why| Reason::new(ReasonCode::ApprovalNeeded, why)),
            view.refuse_rollback(min_etcd).filter(|_| request.rollback),
            requested.too_few_nodes(Some(&source)),
        ];
        let seats = view.ctrl.seats.iter();
        let votes = seats.clone().filter_map(|seat| self.known.votes.last(seat.id));
        let revisions = votes.filter(|vote| vote.inc == view.ctrl.inc).map(|vote| vote.revision);
        let first = view.sole_survivor().filter(|_| !request.rollback && request.source.is_none());
        let mut planned = requested.able_seats(Some(&source));
        planned.retain(|seat| first.is_none_or(|id| id == seat.id));
        Ok(RestorePreview {
            obstacles: obstacles.into_iter().flatten().collect(),
            nodes: seats
                .map(|seat| {
                    let why = view.why_left_out(seat.id, Some(&source)).map(Into::into);
                    (seat.name.clone(), why.or_else(|| view.why_not_planned(seat.id, &planned)))
                })
                .collect(),
            highest_revision: view.committed_source().map_or_else(
                || revisions.chain(view.answer().map(|it| it.revision)).max().unwrap_or(0),
                |source| source.revision + view.loss(source),
            ),
        })
    }
}

impl ClusterView<'_> {
    /// What becomes of a node that could take part, unless it is among the `planned` ones.
    fn why_not_planned(&self, seat_id: SeatId, planned: &[Seat]) -> Option<String> {
        if planned.iter().any(|it| it.id == seat_id) {
            return None;
        }
        let text = if self.ctrl.leaving() == Some(seat_id) {
            "it is being removed"
        } else if self.ctrl.is_away_on_request(seat_id) {
            "it is away"
        } else if self.policy().mode == Mode::Off {
            "it joins after `requorum replace`"
        } else {
            "it joins afterwards"
        };
        let [Seat { name, .. }] = planned else { return Some(text.into()) };
        Some(format!(
            "{text}; until a second voter has them, new writes are only on the disk of {name}"
        ))
    }

    fn is_busy_or_paused(&self, request: &RestoreRequest) -> Option<Reason> {
        if let Some(because) = self.pause() {
            let text = format!("automation is paused: {because}; `requorum resume` ends the pause");
            return Some(Reason::new(ReasonCode::Paused, text));
        }
        // A request is itself the approval that REQUORUM_MODE asks for, and a rollback accepts a loss.
        let remains = self.ctrl.parked_question().filter(|it| {
            it.approval.parked != WaitingFor::Approval(ApprovalReason::Ask) && !request.rollback
        });
        let question = self.question_after_going_first().or(remains);
        if let Some(question) = question.filter(|_| request.source.is_none()) {
            if self.ctrl.approved.contains(&question.approval) {
                return Some(Reason::new(ReasonCode::Restoring, IN_PROGRESS));
            }
            let text = format!("a restore is already waiting for approval: {}", question.text);
            return Some(Reason::new(ReasonCode::ApprovalNeeded, text));
        }
        let is_busy = !self.ctrl.opened
            && self.ctrl.phase != Phase::Fencing
            && request.source.is_none()
            && !self.is_choice(request);
        is_busy.then(|| Reason::new(ReasonCode::Restoring, IN_PROGRESS))
    }

    /// Why too few members could be fenced. A rollback needs a fence for every member; any other restore needs enough
    /// fences to block a quorum.
    fn too_few_fences(&self, request: &RestoreRequest) -> Option<Reason> {
        let needs_all = request.rollback && self.ctrl.opened;
        if self.ctrl.opened
            && !request.rollback
            && !self.quorum_is_proven()
            && self.is_restart_enough()
        {
            let text = "enough members have their data, so the agents would start them again and restore \
                        nothing; `--rollback` restores anyway";
            return Some(Reason::new(ReasonCode::Recoverable, text));
        }
        // Only the machine that ran a member can fence it.
        let is_silent = |id: &SeatId| {
            let ran = self.records.seat(*id).ran.as_ref().filter(|it| it.inc == self.ctrl.inc);
            self.vote(*id).is_none_or(|vote| ran.is_some_and(|it| it.instance != vote.instance))
                && !self.records.is_attested(*id, self.ctrl.inc)
        };
        let seats = self.ctrl.members.iter().map(|member| member.seat_id);
        let is_needed = |id: &SeatId| !request.rollback || self.ctrl.seat(*id).is_some();
        let silent: Vec<String> =
            seats.filter(is_silent).filter(is_needed).map(|id| self.name(id)).collect();
        let all = self.ctrl.members.len();
        let needed = if needs_all || self.may_need_every_fence() { all } else { blocking(all) };
        let text = format!(
            "no agent is voting on the machine that ran {}, so etcd may be running there: start the agent and wait for its first vote, or \
             if the machine is permanently gone, run `requorum attest NAME --because TEXT`",
            silent.join(", ")
        );
        (all - silent.len() < needed).then(|| Reason::new(ReasonCode::EvidenceMissing, text))
    }

    fn unfenced_voters(&self) -> Option<Reason> {
        let text = "a log shows a quorum of voters that no agent can stop; `requorum status` shows how to go on";
        self.fences_without_effect().map(|_| Reason::new(ReasonCode::EvidenceMissing, text))
    }

    /// Whether members were changed by hand or a volume is unmounted, and too few logs are left to show the voters.
    fn may_need_every_fence(&self) -> bool {
        let voters = &self.ctrl.members;
        let healths = || voters.iter().filter_map(|it| Some(self.vote(it.seat_id)?.health));
        let has_log = |health: &Health| {
            matches!(
                health,
                Health::Healthy | Health::NoQuorum | Health::Stopped | Health::StoppedByOperator
            )
        };
        (self.ctrl.drift.is_some() || healths().any(|health| health == Health::Unmounted))
            && healths().filter(has_log).count() < blocking(voters.len())
    }
}
