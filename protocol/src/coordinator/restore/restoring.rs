//! The phases COMMITTED to OPEN (docs/protocol/restoring.md#new-incarnation): each agent restores the plan's snapshot
//! beside its old data, puts it in place and starts etcd in quarantine. The leader compares the members and
//! lets clients in. If all members were prepared, it compares them before their start, and none needs a quarantine.
//!
//! A member follows only the plan that the cluster record names. The leader reads the members' reports from
//! the lock table and never connects to them.

use crate::{
    change,
    cluster::{Digest, SeatId, quorum},
    coordinator::cluster_view::{ClusterView, Step},
    mutant::{self, Mutant},
    observation::MemberHost,
    plan::Plan,
    reason::{Reason, ReasonCode},
    registry::{ObjectRef, Phase, RestoreReport, StartReport},
    time::Span,
    turn::{DataEffect, Effect, EtcdEffect, Lane, MachineEffect, TableEffect},
};
use alloc::{collections::BTreeSet, string::String, vec::Vec};

impl ClusterView<'_> {
    /// The revision at which the members' content is compared, in the phases that do so.
    pub(crate) fn check_at(&self) -> Option<u64> {
        let compares = matches!(self.ctrl.phase, Phase::Starting | Phase::Verifying);
        let source = self.ctrl.source.as_ref().filter(|_| compares)?;
        Some(source.revision + source.bump)
    }

    /// This machine's steps of the restore.
    pub(crate) fn restore_part(&self) -> Option<Step> {
        let pin = self.ctrl.plan.as_ref()?;
        let member = self.my_member()?;
        if self.nobody_ran() {
            self.owner()?;
            let Some(plan) = self.plan() else {
                return self.fetch_plan(pin);
            };
            if plan.uid != self.ctrl.uid || plan.inc != self.ctrl.inc {
                return Step::wait(
                    ReasonCode::Unable,
                    "the plan on record belongs to another cluster or incarnation, so this \
                     machine does not restore it",
                );
            }
            return self.restore(plan).or_else(|| self.first_start(plan, member.id));
        }
        self.show_content()
    }

    /// If the plan can't be read or its digest differs, this machine reports that, and the leader
    /// writes another plan.
    fn fetch_plan(&self, pin: &ObjectRef) -> Option<Step> {
        if self.core.known.plans.unable.contains(&pin.sha256) && self.ctrl.phase == Phase::Restoring
        {
            return self.report_failure(pin.sha256);
        }
        Step::act(
            DataEffect::FetchPlan(pin.clone()),
            ReasonCode::Restoring,
            "reads the plan of the restore",
        )
    }

    /// A seat's report on the present plan. One from before an aborted attempt does not count, and is repeated.
    fn report_of(&self, seat_id: SeatId) -> Option<&RestoreReport> {
        let plan = self.ctrl.plan.as_ref()?.sha256;
        let report = self.records.seat(seat_id).restore.as_ref();
        report.filter(|it| it.plan == plan && it.attempt == self.ctrl.attempt)
    }

    /// Reports once that this machine can't restore the plan.
    fn report_failure(&self, plan: Digest) -> Option<Step> {
        if self.report_of(self.seat_id).is_some_and(|it| it.failed) {
            let text = match self.core.known.why_unable() {
                Some(failure) => {
                    alloc::format!("this machine can't take part in the restore: {}", failure.text)
                }
                None => "this machine can't take part in the restore".into(),
            };
            return Step::wait(ReasonCode::Unable, text);
        }
        self.report(RestoreReport {
            plan,
            content: None,
            attempt: self.ctrl.attempt,
            started: None,
            failed: true,
        })
    }

    /// Restores the snapshot beside the old data, and reports it.
    fn restore(&self, plan: &Plan) -> Option<Step> {
        let digest = self.ctrl.plan.as_ref()?.sha256;
        if !self.is_stopped() {
            return Step::act(
                MachineEffect::Stop,
                ReasonCode::Restoring,
                "stops the old etcd before the restore",
            );
        }
        let restoring = self.ctrl.phase == Phase::Restoring; // in later phases it is tried again and again
        let too_old = || {
            let why = self.too_old(self.seat_id, plan.source.min_etcd)?;
            Step::wait(ReasonCode::Unable, alloc::format!("this machine keeps its old data: {why}"))
        };
        let conflict = self.conflict_here().or_else(too_old).or_else(|| self.await_own_url());
        if let Some(conflict) = conflict {
            // The leader may have written the plan without knowing of these settings or this version.
            let reports = restoring && self.report_of(self.seat_id).is_none_or(|it| !it.failed);
            return if reports { self.report_failure(digest) } else { Some(conflict) };
        }
        if self.is_volume_away() && !mutant::is(Mutant::RestoresBeneath) {
            let text = alloc::format!(
                "nothing is restored here, because the data dir is empty and not on the file \
                 system that this node's member ran on: mount its volume; to use another disk, run \
                 `requorum replace {}` once the cluster serves clients, or give the node a new \
                 REQUORUM_INSTANCE and an empty state directory",
                self.core.me.name
            );
            return Step::wait(ReasonCode::DataLost, text);
        }
        let short = digest.short();
        let swapping = self.data().swap.as_ref() == Some(&short);
        let ready = self.data().restored.contains(&short) || swapping || self.holds_plan(plan);
        let empty = plan.source.object.is_none();
        let has_failed = self.report_of(self.seat_id).is_some_and(|it| it.failed);
        // If the disk was full, somebody may have made space since.
        let again = has_failed && self.core.known.shortage().is_some();
        let unable = restoring && !again && self.core.known.plans.unable.contains(&digest);
        if !empty && !ready && unable {
            return self.report_failure(digest);
        }
        if !empty && !ready {
            let known = &self.core.known;
            // After the opening, a replacement can copy the data from the peers.
            let is_unreadable = known.plans.unable.contains(&digest) && known.shortage().is_none();
            let text = if is_unreadable && self.ctrl.phase == Phase::Healing {
                alloc::format!(
                    "restores the plan's snapshot (if that is lost, run `requorum replace {}`)",
                    self.core.me.name
                )
            } else {
                "restores the plan's snapshot beside the old data".into()
            };
            let restore = || {
                Step::act(
                    DataEffect::Restore {
                        plan: plan.clone().into(),
                        digest,
                        keep_only: self.discard_outgrown(),
                    },
                    ReasonCode::Restoring,
                    text,
                )
            };
            return self.take_prepared(plan, digest).or_else(restore);
        }
        self.report_restored(plan, digest)
    }

    fn report_restored(&self, plan: &Plan, digest: Digest) -> Option<Step> {
        // The member is on the disk before it is compared, and a report without its content would cost a quarantine.
        let running = self.core.lanes.running(Lane::Data);
        if self.gone_first().is_some()
            && matches!(running, Some(Effect::Data(DataEffect::Restore { .. })))
        {
            return Step::wait(
                ReasonCode::Restoring,
                "compares the restored data with the snapshot",
            );
        }
        if self.report_of(self.seat_id).is_none_or(|it| it.failed) {
            return self.report(RestoreReport {
                plan: digest,
                content: self.content_to_report(plan),
                attempt: self.ctrl.attempt,
                started: None,
                failed: false,
            });
        }
        None
    }

    /// A survivor that goes first needs no quarantine even without a draft, because there is no other member.
    fn content_to_report(&self, plan: &Plan) -> Option<Digest> {
        let is_alone = self.gone_first().is_some() && self.policy().prepares;
        if is_alone { self.offline_content() } else { self.prepared_content(plan) }
    }

    /// Waits if this machine is a successor with a different peer URL, because the seat's member still has the old URL.
    pub(crate) fn await_own_url(&self) -> Option<Step> {
        let url = self.successor(self.ctrl.seat(self.seat_id)?)?.peer_url;
        Step::wait(ReasonCode::Replacing, alloc::format!("waits for a new member at {url}"))
    }

    fn report(&self, restored: RestoreReport) -> Option<Step> {
        let owner = self.owner()?;
        let change = change::report(self.seat_id, self.mine, owner, restored);
        Step::act(
            TableEffect::Write(change),
            ReasonCode::Restoring,
            "reports its progress with the restore",
        )
    }

    /// A slow call could reach the restored member, which has the old one's address (S17). Only an addition would
    /// take effect there, because the other changes name a member id.
    fn await_earlier_call(&self) -> Option<Step> {
        let call = self.core.lanes.running(Lane::Etcd)?;
        matches!(call, Effect::Etcd(EtcdEffect::AddLearner { .. })).then_some(())?;
        Step::wait(ReasonCode::Starting, "waits until its last membership change has ended")
    }

    /// Puts the restored data in place and records `ran`. After that, `keep_running` starts etcd.
    fn first_start(&self, plan: &Plan, member_id: crate::cluster::MemberId) -> Option<Step> {
        let may_start = matches!(
            self.ctrl.phase,
            Phase::Starting | Phase::Verifying | Phase::Open | Phase::Healing
        );
        if !may_start {
            return Step::wait(
                ReasonCode::Restoring,
                "the restored member is ready; etcd starts once enough members are",
            );
        }
        let wait = self.hold_first_member().or_else(|| self.leave_anothers_voter());
        if let Some(step) = wait.or_else(|| self.await_earlier_call()) {
            return Some(step);
        }
        let digest = self.ctrl.plan.as_ref()?.sha256;
        if plan.source.object.is_some() && (!self.holds_plan(plan) || self.data().swap.is_some()) {
            let old_inc = self.data_inc().unwrap_or_else(|| self.ctrl.inc.saturating_sub(1));
            let effect =
                Effect::Machine(MachineEffect::Swap { plan: plan.clone().into(), digest, old_inc });
            let text = "puts the restored data in place and keeps the old data";
            let plain = || Reason::new(ReasonCode::Starting, text);
            return Some(Step::Do(effect, self.unrestored_writes().unwrap_or_else(plain)));
        }
        // The data in place may be of a member that this plan has already started, if the lock table was
        // restored from an older backup.
        let begun = plan.source.object.is_none() && self.holds_plan(plan);
        if plan.source.object.is_none() && self.data().occupied && !begun {
            let inc = self.data_inc().unwrap_or(0);
            return Step::act(
                MachineEffect::MoveAside { inc },
                ReasonCode::Starting,
                "moves older data aside",
            );
        }
        let fs = self.data().fs.clone()?;
        let instance = self.core.me.instance.clone();
        let ran = MemberHost { inc: self.ctrl.inc, instance, member_id, plan: digest.short(), fs };
        let change = change::first_start(self.ctrl, self.seat_id, self.mine, self.owner()?, ran);
        let change = if begun { change::of_running_member(change) } else { change };
        Step::act(
            TableEffect::Write(change),
            ReasonCode::Starting,
            "records that this machine runs the member",
        )
    }

    /// Reports the running member's cluster id, leader and content, unless the recorded report matches. If etcd refuses
    /// the agent, only the content from before its start is known.
    fn show_content(&self) -> Option<Step> {
        let verifies = matches!(self.ctrl.phase, Phase::Starting | Phase::Verifying);
        let plan = self.ctrl.plan.as_ref().filter(|_| verifies && self.ran_here())?.sha256;
        let content = self.offline_content();
        let started = match self.answer() {
            Some(status) => StartReport {
                cluster_id: status.cluster_id,
                leader: status.leader,
                revision: status.revision,
                check: Some(status.check?),
            },
            None if content.is_some() && self.report_etcd_refusal().is_some() => {
                let (cluster_id, _) = self.data().log.owner()?;
                StartReport { cluster_id, leader: None, revision: 0, check: None }
            }
            None => return None,
        };
        let attempt = self.ctrl.attempt;
        let recorded = self.report_of(self.seat_id).and_then(|it| it.started);
        let compared = |it: StartReport| (it.leader, it.check);
        if recorded.map(compared) == Some(compared(started)) {
            return None;
        }
        self.report(RestoreReport { plan, content, attempt, started: Some(started), failed: false })
    }

    /// The digest of the key space that this process has restored for the plan.
    fn offline_content(&self) -> Option<Digest> {
        let plan = self.ctrl.plan.as_ref()?.sha256;
        let restored = self.core.known.plans.restored.filter(|(of, _)| *of == plan);
        restored.map(|(_, content)| content).or_else(|| self.prepared_content(self.plan()?))
    }

    // ------------------------------------------------------------ the leader

    /// The members' reports on the present plan and attempt.
    fn reports(&self) -> Vec<(SeatId, &RestoreReport)> {
        self.ctrl
            .members
            .iter()
            .filter_map(|member| Some((member.seat_id, self.report_of(member.seat_id)?)))
            .collect()
    }

    /// Whether clients were let in before any member had started.
    pub(crate) fn was_opened_unstarted(&self) -> bool {
        let is_unstarted = || self.reports().iter().all(|(_, report)| report.started.is_none());
        self.ctrl.phase == Phase::Open && is_unstarted() && is_same_content(&self.reports())
    }

    /// For how long the end of the quarantine may interrupt the quorum. Two members restart in turn, and neither has
    /// a quorum meanwhile. A silent machine is not waited for.
    pub(crate) fn time_to_leave_quarantine(&self) -> Span {
        if self.ctrl.members.len() != 2 || !matches!(self.ctrl.phase, Phase::Open | Phase::Healing)
        {
            return Span(0);
        }
        let was_quarantined =
            self.reports().iter().filter(|(_, it)| it.started.is_some()).count() == 2;
        let both_vote = self.ctrl.members.iter().all(|it| self.vote(it.seat_id).is_some());
        if was_quarantined && both_vote { self.timers().recover.times(2) } else { Span(0) }
    }

    /// Lets the members start once all have restored the snapshot. A quorum is enough after `timers.restore`, or if the
    /// rest have failed or are gone.
    pub(crate) fn lead_restoring(&self) -> Option<Step> {
        let reports = self.reports();
        let ready = reports.iter().filter(|(_, restored)| !restored.failed).count();
        let failed = reports.len() - ready;
        let all = self.ctrl.members.len();
        let enough = ready >= quorum(all) && !self.awaits_a_member(|_| true);
        if ready == all && is_same_content(&reports) {
            let why = alloc::format!("{all} members were prepared with the same data");
            return self.go(
                Phase::Open,
                ReasonCode::Opening,
                if all == 1 { "its member is prepared" } else { &why },
            );
        }
        if ready == all || enough {
            return self.go(
                Phase::Starting,
                ReasonCode::Starting,
                &alloc::format!("{ready} of {all} members are ready to start"),
            );
        }
        let late = self.in_phase() >= self.timers().restore.times(2);
        let hopeless = late
            || self.is_winner_gone()
            || self.gone_first().is_some_and(|id| {
                let are_others_able = || self.new_seats(None).iter().any(|it| it.id != id);
                self.records.is_attested(id, self.ctrl.inc) || (failed > 0 && are_others_able())
            })
            || (all - failed < quorum(all) && !self.needs_only_space(&reports));
        if hopeless && !mutant::is(Mutant::NoReplan) {
            return self.replan();
        }
        let unable = reports.iter().filter(|(_, restored)| restored.failed);
        let unable: Vec<String> = unable.map(|(seat_id, _)| self.name(*seat_id)).collect();
        let mut text = alloc::format!("{ready} of {all} members are ready to start");
        if !unable.is_empty() {
            let names = unable.join(", ");
            text += &alloc::format!("; {names} can't: run `requorum explain` there to see why");
        }
        Step::wait(ReasonCode::Restoring, text)
    }

    /// Whether a quorum still waits for a member that is not done with this phase. One that can't restore the plan, or
    /// whose machine is gone, joins later, while the cluster serves clients.
    fn awaits_a_member(&self, is_done: fn(&RestoreReport) -> bool) -> bool {
        let is_settled = |id| {
            self.is_vacant(id) || self.report_of(id).is_some_and(|it| it.failed || is_done(it))
        };
        self.in_phase() < self.timers().restore
            && !self.ctrl.members.iter().all(|it| is_settled(it.seat_id))
    }

    /// Whether a quorum is done with this phase, so that the restore goes on even if the others stay away.
    pub(crate) fn is_quorum_ready(&self) -> bool {
        let is_done = |(_, it): &(SeatId, &RestoreReport)| {
            (self.ctrl.phase == Phase::Restoring && !it.failed)
                || (self.ctrl.phase == Phase::Starting && it.started.is_some())
        };
        self.reports().into_iter().filter(is_done).count() >= quorum(self.ctrl.members.len())
    }

    /// Whether the plan can succeed once full disks have space. With another plan all members would download
    /// the snapshot again.
    fn needs_only_space(&self, reports: &[(SeatId, &RestoreReport)]) -> bool {
        let able = reports
            .iter()
            .filter(|(seat_id, restored)| !restored.failed || self.shortage_of(*seat_id).is_some());
        able.count() >= quorum(self.ctrl.members.len())
    }

    /// If too few members can restore this plan, the leader writes another, with a new token and the nodes that vote
    /// now. No member has started yet, and the snapshot stays the same: changing it requires a new attempt.
    fn replan(&self) -> Option<Step> {
        if let Some(lost) = self.unreadable_source() {
            let trouble =
                self.describe_lost_source(&alloc::format!("the committed snapshot {}", lost.key));
            return self.attempt_again(ReasonCode::Restoring, &trouble);
        }
        let source = self.as_tested(self.committed_source()?.clone());
        if let Err(test) = self.proven(&source, self.core.known.since.phase?.1) {
            return Some(test);
        }
        let seats = self.new_seats(Some(&source));
        if seats.len() < self.terms().min_nodes_to_replan {
            let text = alloc::format!(
                "too few nodes can restore the plan. {}",
                self.left_out(Some(&source))
            );
            return Step::wait(ReasonCode::MinMembers, text);
        }
        let epoch = self.epoch();
        let written = self.core.known.plans.written.as_ref().filter(|(pin, plan)| {
            let same =
                (plan.inc, plan.attempt, plan.epoch) == (self.ctrl.inc, self.ctrl.attempt, epoch);
            same && plan.source == source
                && plan.seats == seats
                && Some(pin) != self.ctrl.plan.as_ref()
        });
        if let Some((pin, plan)) = written {
            let text = alloc::format!(
                "records another plan, from revision {}: too few nodes could restore the last one",
                plan.source.revision
            );
            return Step::act(
                TableEffect::Write(change::replan(self.ctrl, plan, pin)),
                ReasonCode::Restoring,
                text,
            );
        }
        let loss = self.plan().map_or_else(|| self.loss(&source), |plan| plan.loss);
        let fallbacks = self.plan().map(|plan| plan.fallbacks.clone()).unwrap_or_default();
        let plan = self.new_plan(source, fallbacks, loss, self.ctrl.inc);
        Step::act(
            DataEffect::PutPlan(plan.into()),
            ReasonCode::Restoring,
            "writes another plan for the restore",
        )
    }

    pub(crate) fn lead_starting(&self) -> Option<Step> {
        let reports = self.reports();
        let started = reports.iter().filter(|(_, restored)| restored.started.is_some()).count();
        let all = self.ctrl.members.len();
        if mutant::is(Mutant::OpenUnverified) && started > 0 {
            return self.go(Phase::Open, ReasonCode::Opening, "the members were not compared");
        }
        let enough = started >= quorum(all) && !self.awaits_a_member(|it| it.started.is_some());
        if started == all || enough {
            return self.go(
                Phase::Verifying,
                ReasonCode::Verifying,
                &alloc::format!("{started} of {all} members run in quarantine"),
            );
        }
        let text = alloc::format!("{started} of {all} members run in quarantine");
        self.start_over(&text).or_else(|| Step::wait(ReasonCode::Starting, text))
    }

    /// Lets clients in once a quorum of members runs with the plan's cluster id, follows one leader,
    /// has reached the restored revision, and shows the same HashKV and the manifest's number of
    /// live keys there (S14). If etcd refuses agents, the contents from before the start are compared instead.
    pub(crate) fn lead_verifying(&self) -> Option<Step> {
        let mut reports = self.reports();
        reports.retain(|(_, report)| report.started.is_some());
        if self.agree_offline(&reports) {
            let why = alloc::format!(
                "{} members were restored with the same data; etcd refuses agents, so they were \
                 compared offline",
                reports.len()
            );
            return self.go(Phase::Open, ReasonCode::Opening, &why);
        }
        let started = reports.iter().filter_map(|(_, report)| report.started);
        let shown: Vec<StartReport> = started.filter(|it| it.check.is_some()).collect();
        match self.disagreement(&shown) {
            None => self.go(
                Phase::Open,
                ReasonCode::Opening,
                &alloc::format!("{} members hold the same data", shown.len()),
            ),
            Some(trouble) => {
                self.start_over(&trouble).or_else(|| Step::wait(ReasonCode::Verifying, trouble))
            }
        }
    }

    /// Whether too few members answer their agents, and a quorum runs with the plan's cluster id and the same content.
    fn agree_offline(&self, reports: &[(SeatId, &RestoreReport)]) -> bool {
        let needed = quorum(self.ctrl.members.len());
        let started = || reports.iter().filter_map(|(_, report)| report.started);
        let checks: Vec<_> = started().filter_map(|it| it.check).collect();
        let contents: Vec<_> = reports.iter().filter_map(|(_, report)| report.content).collect();
        checks.len() < needed
            && contents.len() >= needed
            && started().all(|it| Some(it.cluster_id) == self.ctrl.cluster_id)
            && checks.windows(2).all(|pair| pair[0] == pair[1])
            && contents.windows(2).all(|pair| pair[0] == pair[1])
    }

    /// If the new incarnation can't be verified in time, it is fenced and restored again. It has served no client, so
    /// nothing is lost. A new cluster whose etcd refuses the agent has no snapshot to compare, so starting over would
    /// not help it.
    fn start_over(&self, trouble: &str) -> Option<Step> {
        let refused = self.report_etcd_refusal().filter(|_| self.ctrl.began_empty());
        if let Some(refused) = refused.or_else(|| self.conflicts_prevent_a_restore()) {
            return Some(refused);
        }
        let refused_at = self.core.known.etcd.refused.filter(|_| self.ctrl.began_empty());
        let tried = refused_at
            .map_or_else(|| self.in_phase(), |at| self.in_phase().min(self.now.since(at)));
        let is_hopeless = self.is_restored_half_gone() || self.is_restored_across_a_cut();
        if tried < self.timers().restore.times(2) && !is_hopeless {
            return None;
        }
        self.attempt_again(ReasonCode::Verifying, trouble)
    }

    fn disagreement(&self, shown: &[StartReport]) -> Option<String> {
        let source = self.ctrl.source.as_ref()?;
        let agreed = source.revision + source.bump;
        let leaders: BTreeSet<_> = shown.iter().map(|started| started.leader).collect();
        let checks: BTreeSet<_> = shown.iter().map(|started| started.check).collect();
        let check = checks.first().copied().flatten();
        if shown.len() < quorum(self.ctrl.members.len()) {
            return Some(alloc::format!("only {} members answer their agents", shown.len()));
        }
        if shown.iter().any(|started| Some(started.cluster_id) != self.ctrl.cluster_id) {
            return Some("a member runs with a different cluster id than the plan's".into());
        }
        if leaders.len() != 1 || leaders.contains(&None) {
            return Some("the members do not follow the same leader yet".into());
        }
        if checks.len() != 1 || check.is_none_or(|check| check.revision != agreed) {
            return Some(alloc::format!(
                "the members do not have the same HashKV at revision {agreed}"
            ));
        }
        if shown.iter().any(|started| started.revision < agreed) {
            return Some(alloc::format!("a member's revision is below {agreed}"));
        }
        let counted = check.map(|check| check.live_keys);
        if source.live_keys.is_some() && counted != source.live_keys {
            return Some(
                "the members do not have the number of live keys that the manifest records".into(),
            );
        }
        None
    }
}

/// Whether all these members were prepared, and hold the same key space (S14).
fn is_same_content(reports: &[(SeatId, &RestoreReport)]) -> bool {
    let mut contents: BTreeSet<_> = reports.iter().map(|(_, report)| report.content).collect();
    contents.retain(|content| content.is_some() || !mutant::is(Mutant::OpenUncompared));
    contents.len() == 1 && !contents.contains(&None)
}
