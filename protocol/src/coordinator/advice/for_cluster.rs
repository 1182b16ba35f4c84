//! The actions for the cluster as a whole: restores that wait, the pause, snapshots, membership and alarms.

use super::{
    action::{OperatorAction, PreconditionKind},
    reported::AgentReports,
};
use crate::{
    cluster::{Seat, blocking},
    coordinator::{
        alarms::RaisedAlarm,
        cluster_view::ClusterView,
        outlook::{ClusterState, NextStep},
        policy::Mode,
    },
    fence::fence_status,
    manifest::Doubt,
    observation::AlarmKind,
    old_members,
    reason::ReasonCode,
    registry::{ApprovalReason, Phase, WaitingFor, adoption},
    source,
    vote::Health,
};
use alloc::{
    format,
    string::{String, ToString},
    vec,
    vec::Vec,
};

const UNSAVED: &str = "the writes after the restored snapshot";
const STUCK: &str = "the restore is stuck";

impl ClusterView<'_> {
    pub(super) fn cluster_actions(&self, reports: &AgentReports) -> Vec<OperatorAction> {
        let single = [
            self.for_pause(),
            self.for_differing_members(),
            self.for_doubt(),
            self.for_question(),
            self.for_mended_link(),
            self.for_blocked_attempt(reports),
            self.for_unrecorded_quorum(),
            self.for_unusable_source(reports),
            self.for_lost_quorum(),
            self.for_aborted_attempts(),
            self.for_stuck_restore(),
            self.for_repeated_restore(),
            self.for_opened_restore(),
            self.for_overdue_salvage(),
            self.for_silent_kept_node(),
        ];
        let mut actions = Vec::from_iter(self.for_existing_voters());
        actions.extend(self.choices(self.awaits_setup(reports)));
        actions.extend(single.into_iter().flatten());
        if self.ctrl.opened && self.quorum_is_proven() {
            actions.extend(self.for_snapshots(reports));
            actions.extend(self.for_unknown_members());
            for action in self.raised_alarms().iter().flat_map(|raised| self.for_alarm(raised)) {
                let is_new =
                    actions.iter().all(|it| (&it.argv, &it.node) != (&action.argv, &action.node));
                actions.extend(is_new.then_some(action));
            }
        }
        actions
    }

    /// Suggests `resume`. A timed pause needs no operator, unless it delays a repair.
    fn for_pause(&self) -> Option<OperatorAction> {
        let is_needed = self.ctrl.paused_until.is_none() || self.next().0 != NextStep::Nothing;
        self.pause().filter(|_| is_needed)?;
        let action =
            OperatorAction::new(ReasonCode::Paused, "end the pause", &["requorum", "resume"]);
        Some(action.only_if(PreconditionKind::MaintenanceOver, None, "the maintenance is over"))
    }

    /// Suggests `approve`. The text and the command both come from the cluster record, because the leader's report may
    /// show an earlier question.
    fn for_question(&self) -> Option<OperatorAction> {
        let attempt = self.ctrl.attempt;
        let parked = self.awaited_approval(attempt).ok()?;
        if self.ctrl.approved.contains(&self.approval_of(parked)) {
            return None;
        }
        let mut text = format!("the restore needs approval: {}", self.question_text(parked));
        if parked == WaitingFor::Approval(ApprovalReason::Doubt) {
            text.push_str("; `requorum explain` shows the alternative");
        }
        if let Some(name) = self.approval_of(parked).about.map(|id| self.name(id)) {
            text += &format!(
                "; first try to fix the cause, which `requorum explain` or `requorum doctor` on {name} shows"
            );
        }
        if parked == WaitingFor::Approval(ApprovalReason::Loss)
            && self.with_unsaved_writes().is_some()
        {
            text.push_str("; if the volume that signed off still exists, first bind it to its pod again, and it saves them");
        }
        let may_lose = self.ctrl.named_source().is_none() && self.ctrl.asked_loss() > Some(0);
        let replaced = old_members::replaced_data_advice(self.ctrl).filter(|_| may_lose);
        text.extend(replaced.map(|it| format!("; {it}")));
        text.extend(self.ctrl.parked_question().and_then(|it| self.old_data_hint(it.proposal)));
        let argv = ["requorum", "approve", &attempt.to_string()];
        let mut action = OperatorAction::new(ReasonCode::ApprovalNeeded, text, &argv);
        action
            .argv
            .extend(self.ctrl.question().into_iter().flat_map(|id| ["--question".into(), id]));
        let loses_nothing = parked == WaitingFor::Approval(ApprovalReason::Ask)
            && self.terms().is_failover()
            && self.ctrl.asked_loss() == Some(0);
        Some(if loses_nothing { action } else { action.losing(UNSAVED, self.ctrl.asked_loss()) })
    }

    /// No agent notices that the link is back, because the members of one half are stopped.
    fn for_mended_link(&self) -> Option<OperatorAction> {
        let half = self.ctrl.named_half().filter(|_| self.ctrl.parked.is_some())?;
        let mut others = self.ctrl.members.iter().filter(|it| !half.contains(&it.seat_id));
        let runs = |id| {
            self.vote(id).is_some_and(|it| it.health == Health::NoQuorum && it.etcd_error.is_none())
        };
        others.any(|it| runs(it.seat_id)).then_some(())?;
        let text = "or start all members again, without a restore";
        let abort = OperatorAction::new(ReasonCode::ApprovalNeeded, text, &["requorum", "abort"]);
        Some(abort.only_if(PreconditionKind::CauseFixed, None, "the sites reach each other again"))
    }

    fn for_differing_members(&self) -> Option<OperatorAction> {
        self.report_doubtful_snapshot()?;
        self.latest_doubt().filter(|(_, doubt)| *doubt == Doubt::Differs)?;
        let text = "the members' data differs: find the one that is wrong, and give it a new member with `requorum \
                    replace`";
        self.etcdctl(
            ReasonCode::DoubtfulSnapshot,
            text.into(),
            &["endpoint", "hashkv", "--cluster"],
        )
    }

    fn for_doubt(&self) -> Option<OperatorAction> {
        let waits = matches!(
            self.ctrl.parked,
            Some(WaitingFor::Approval(ApprovalReason::Doubt | ApprovalReason::NoSource))
        );
        let (key, doubt) = self.latest_doubt().filter(|(key, _)| {
            let is_open = waits && !adoption::includes_key(&self.ctrl.adopted, key);
            is_open || self.report_doubtful_snapshot().is_some()
        })?;
        let (doubt, because) = (doubt.name(), "the data was checked");
        let text = format!("the latest snapshot is doubtful ({doubt}); allow restores to use it");
        let argv = ["requorum", "snapshot", "adopt", &key, "--force", doubt, "--because", because];
        let action = OperatorAction::new(ReasonCode::DoubtfulSnapshot, text, &argv);
        Some(action.only_if(PreconditionKind::DataCorrect, None, "its data is correct"))
    }

    /// `abort` for a request that cannot be carried out, or for an attempt that cannot use data that came back.
    fn for_blocked_attempt(&self, reports: &AgentReports) -> Option<OperatorAction> {
        let reason = if let Some(request) = &self.ctrl.request {
            let named = request.source.as_deref();
            let doubt = reports.any(ReasonCode::DoubtfulSnapshot);
            reports
                .any(ReasonCode::EtcdTooOld)
                .or_else(|| named.and_then(|_| reports.any(ReasonCode::EtcdRefuses)))
                .or_else(|| named.and_then(|_| reports.any(ReasonCode::NoSnapshot)))
                .or_else(|| {
                    reports.any(ReasonCode::MinMembers).filter(|_| self.replaces_a_restore())
                })
                .or_else(|| doubt.filter(|_| self.requests_latest_doubt()))
                .filter(|_| {
                    self.ctrl.opened || request.attempt.is_none() || self.ctrl.parked.is_some()
                })?
        } else {
            reports.any(ReasonCode::NoSnapshot).filter(|_| {
                self.ctrl.phase == Phase::Fencing
                    && !self.returned_data(&fence_status(self.ctrl, self.records)).is_empty()
            })?
        };
        Some(OperatorAction::new(reason.code, reason.text.clone(), &["requorum", "abort"]))
    }

    /// Only the leader knows the source, and so which of the nodes that are there can't restore it. A missing key has its
    /// own action.
    fn for_unusable_source(&self, reports: &AgentReports) -> Option<OperatorAction> {
        let applies = self.ctrl.parked == Some(WaitingFor::MinMembers)
            && self.too_few_nodes(None).is_none()
            && self.ctrl.seats.iter().all(|it| self.missing_keys(it.id).is_none())
            && self.for_blocked_attempt(reports).is_none();
        let reason = reports.any(ReasonCode::MinMembers).filter(|_| applies)?;
        Some(OperatorAction::new(reason.code, reason.text.clone(), &["requorum", "explain"]))
    }

    fn is_left_to_the_agents(&self) -> bool {
        self.cluster_state() == ClusterState::QuorumLost
            && self.ctrl.request.is_none()
            && self.open_choice().is_none()
    }

    /// The action for a quorum loss that the agents may not repair, or only after a long wait.
    fn for_lost_quorum(&self) -> Option<OperatorAction> {
        let ctrl = self.is_left_to_the_agents().then_some(self.ctrl)?;
        let waits = matches!(self.next().0, NextStep::AwaitRequest(_) | NextStep::AwaitOperator)
            && ctrl.phase != Phase::Fencing;
        let (code, why) = if waits && self.policy().mode == Mode::Off {
            (ReasonCode::QuorumLost, "REQUORUM_MODE is off")
        } else if waits && ctrl.drift.is_some() {
            (ReasonCode::MembershipDrift, "etcd's voters may differ from the records")
        } else {
            // The wait is for restarted members, and may be left over from an earlier outage.
            let (since, window) = self.cool_down_window().filter(|_| ctrl.aborts > 1)?;
            let lost = self.voters_that_are(&[Health::DataLost]).len();
            let is_useless = lost >= blocking(ctrl.members.len())
                && ctrl.phase != Phase::Fencing
                && self.too_few_nodes(None).is_none();
            (is_useless && self.now.since(since) < window).then_some(())?;
            (ReasonCode::CoolingDown, "the agents wait after earlier attempts that were aborted")
        };
        let text = format!("no restore begins automatically because {why}");
        let argv = ["requorum", "restore", "--because", "quorum is lost"];
        Some(OperatorAction::new(code, text, &argv).losing(UNSAVED, None))
    }

    fn for_aborted_attempts(&self) -> Option<OperatorAction> {
        let aborts = self.ctrl.aborts;
        let is_shown =
            aborts > 1 && self.is_left_to_the_agents() && self.for_lost_quorum().is_none();
        let text = format!("{aborts} attempts in a row were aborted; find out why");
        let argv = ["requorum", "history", "--last"];
        is_shown.then(|| OperatorAction::new(ReasonCode::CoolingDown, text, &argv))
    }

    /// Whether the agents have started the restore over.
    pub(super) fn is_restore_repeated(&self) -> bool {
        let ctrl = self.ctrl;
        let origin = if ctrl.began_empty() { 0 } else { source::lineage(ctrl) };
        !ctrl.opened && ctrl.inc > self.observation.persistent_state.opened.max(origin) + 1
    }

    fn for_repeated_restore(&self) -> Option<OperatorAction> {
        let text = "a restore did not complete, and was started over; find out why";
        self.is_restore_repeated().then(|| {
            OperatorAction::new(ReasonCode::Restoring, text, &["requorum", "history", "--last"])
        })
    }

    /// The action for a restore that was started over and is stuck again. The agents keep its snapshot as long as they
    /// can read it.
    fn for_stuck_restore(&self) -> Option<OperatorAction> {
        let ctrl = self.ctrl;
        let is_late = ctrl.phase != Phase::Fencing && self.in_phase() >= self.timers().restore;
        if !self.is_restore_repeated() || !is_late || ctrl.began_empty() {
            return None;
        }
        if ctrl.predecessor().is_some_and(|it| it.is_named) {
            return Some(undo(
                "the requested restore is stuck again; go back to the state before it",
            ));
        }
        let Some(older) = self.plan().and_then(|plan| plan.fallbacks.first()) else {
            return Some(undo("the restore is stuck again; go back to the state before it"));
        };
        let text =
            "the restore is stuck again; if its snapshot is the cause, restore the next older one";
        let argv = ["requorum", "restore", "--from", older, "--because", STUCK];
        Some(OperatorAction::new(ReasonCode::Restoring, text, &argv).losing(UNSAVED, None))
    }

    /// The action for a restore that is open to clients, but gains no quorum despite restarts.
    fn for_opened_restore(&self) -> Option<OperatorAction> {
        let is_stuck = self.ctrl.aborts > 1 && self.ctrl.request.is_none();
        let why = self.opened_without_quorum().filter(|_| is_stuck)?;
        let argv = ["requorum", "restore", "--rollback", "--because", STUCK];
        Some(OperatorAction::new(why.code, why.text, &argv).losing(UNSAVED, None))
    }

    /// The action for an overdue second salvage of a survivor.
    fn for_overdue_salvage(&self) -> Option<OperatorAction> {
        let is_overdue =
            self.in_phase() >= self.timers().restore && self.next().0 == NextStep::Commit;
        let seat_id =
            self.survivor_to_save_again().filter(|id| is_overdue && self.vote(*id).is_some())?;
        let name = self.name(seat_id);
        let text = format!(
            "{name} has not saved its data again; upgrade its agent if it is older, or restore that data yourself"
        );
        Some(undo(&text).on(&name))
    }

    fn for_snapshots(&self, reports: &AgentReports) -> impl Iterator<Item = OperatorAction> {
        let healthy = self.healthy_seat();
        let save = |code, text| {
            Some(OperatorAction::new(code, text, &["requorum", "save"]).on(&healthy?.name))
        };
        let never_saves = self.timers().snapshot.0 == 0 && self.knows_no_snapshot(reports);
        let actions = [
            self.unreadable_save_row().map(|why| {
                OperatorAction::new(
                    why.code,
                    "rewrite the row `save`",
                    &["requorum", "repair-table"],
                )
            }),
            self.overdue_save(reports).and_then(|why| save(why.code, "snapshots are overdue")),
            save(
                ReasonCode::NoSnapshot,
                "REQUORUM_SNAPSHOT_INTERVAL is 0, so save a snapshot yourself",
            )
            .filter(|_| never_saves),
        ];
        actions.into_iter().flatten()
    }

    /// etcd's members that have no seat or no agent.
    fn for_unknown_members(&self) -> impl Iterator<Item = OperatorAction> {
        let unattended = self
            .listed_unattended()
            .map(|it| (ReasonCode::UnattendedMember, it.id, it.peer_url.clone()));
        let added = self.unrecorded_voters();
        let added = added.map(|(id, url)| (ReasonCode::MembershipDrift, id, url));
        unattended.chain(added).filter_map(|(code, id, url)| {
            let text = format!(
                "etcd member {id} at {url} is not managed by an agent; start one there or see its `status`, or remove the member"
            );
            let action = self.etcdctl(code, text, &["member", "remove", &id.to_string()])?;
            let condition = "it is no longer needed, and a majority of the other members run";
            Some(action.only_if(PreconditionKind::MemberUnwanted, None, condition))
        })
    }

    fn for_alarm(&self, raised: &RaisedAlarm) -> Vec<OperatorAction> {
        let (code, text) = (ReasonCode::EtcdAlarm, format!("etcd accepts no writes: {raised}"));
        let mut actions = match raised.alarm.kind {
            AlarmKind::NoSpace => {
                let compact = OperatorAction::new(code, &text, &["requorum", "compact"]);
                let then = "then release the space, or raise --quota-backend-bytes";
                let defrag = OperatorAction::new(code, then, &["requorum", "defrag"]);
                let mut actions = vec![compact.losing("etcd's history of earlier revisions", None)];
                actions.extend(self.ctrl.seats.iter().map(|seat| defrag.clone().on(&seat.name)));
                actions
            }
            AlarmKind::Corrupt => Vec::from_iter(raised.name.as_deref().and_then(|name| {
                let replace = self.replace_action(self.ctrl.seat_named(name)?, text.clone())?;
                let condition =
                    "its hash differs from the others in `etcdctl endpoint hashkv --cluster`";
                let kind = PreconditionKind::MemberBroken;
                Some(OperatorAction { code, ..replace }.only_if(kind, Some(name), condition))
            })),
        };
        let disarm = self.etcdctl(code, format!("{text}; {}", raised.cure), &["alarm", "disarm"]);
        actions.extend(disarm.filter(|_| raised.by_hand).map(|action| {
            action.only_if(PreconditionKind::DataCorrect, None, "the data is correct")
        }));
        actions
    }

    /// A seat with a healthy member. Falls back to this agent's seat, because the agent may know of a quorum before any
    /// vote shows it.
    fn healthy_seat(&self) -> Option<&Seat> {
        let own = || self.ctrl.seat(self.seat_id).filter(|_| self.reaches_quorum());
        self.ctrl.seats.iter().find(|seat| self.votes_healthy(seat.id)).or_else(own)
    }

    /// A call of etcdctl on the node of a healthy member.
    pub(super) fn etcdctl(
        &self,
        code: ReasonCode,
        text: String,
        words: &[&str],
    ) -> Option<OperatorAction> {
        let seat = self.healthy_seat()?;
        // The seat keeps its old URLs while etcd does not know that the node has moved.
        let owner =
            self.records.seat(seat.id).owner.as_ref().filter(|_| self.new_url(seat).is_some());
        let url = owner.and_then(|it| it.client_url.as_ref()).unwrap_or(&seat.client_url);
        let argv = [&["etcdctl"], words, &["--endpoints", url]].concat();
        Some(OperatorAction::new(code, text, &argv).on(&seat.name))
    }
}

fn undo(text: &str) -> OperatorAction {
    let argv = ["requorum", "restore", "--undo", "--because", STUCK];
    OperatorAction::new(ReasonCode::Restoring, text, &argv).losing(UNSAVED, None)
}
