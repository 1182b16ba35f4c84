//! The actions for one member, from its record and its vote.

use super::{
    action::{OperatorAction, PreconditionKind},
    reported::AgentReports,
};
use crate::{
    cluster::{Instance, Seat, SeatId},
    coordinator::{cluster_view::ClusterView, outlook::MemberState, policy::Mode},
    detail::Detail,
    reason::ReasonCode,
    registry::{Phase, RestoreRequest},
    vote::{Health, Vote},
};
use alloc::{
    format,
    string::{String, ToString},
    vec,
    vec::Vec,
};

impl ClusterView<'_> {
    pub(super) fn member_actions(
        &self,
        seat: &Seat,
        reports: &AgentReports,
    ) -> Vec<OperatorAction> {
        let name = &seat.name;
        if self.ctrl.is_away_on_request(seat.id)
            && self.quorum_is_proven()
            && !self.is_vacant(seat.id)
        {
            let text = match self.ctrl.is_member(seat.id) {
                true => format!(
                    "{name} is to be taken out, but still votes, so do not switch it off; to keep it"
                ),
                false => {
                    format!("{name} is away until it reboots; to let it rejoin without a reboot")
                }
            };
            let argv = ["requorum", "away", "--cancel", name];
            let cancel = OperatorAction::new(ReasonCode::StoppedByOperator, text, &argv);
            return vec![cancel.only_if(
                PreconditionKind::MaintenanceOver,
                Some(name),
                "the maintenance is over",
            )];
        }
        let Some(vote) = self.vote(seat.id) else { return self.for_silent_agent(seat) };
        if self.is_attested_with_data(seat.id) && !self.quorum_is_proven() {
            return vec![look_for_writes(name)];
        }
        let has_attested_state = reports
            .reasons
            .iter()
            .any(|(node, it)| node == name && it.detail() == Some(Detail::AttestedState));
        if self.is_attested_away(seat.id) || has_attested_state {
            return vec![new_machine(name, "restart")];
        }
        let mut actions = self.for_node(seat, vote, reports);
        let ran = self.records.seat(seat.id).ran.as_ref().filter(|ran| ran.inc == self.ctrl.inc);
        if let Some(ran) = ran.filter(|ran| ran.instance != vote.instance)
            && !self.records.is_attested(seat.id, self.ctrl.inc)
        {
            let (old, new) = (&ran.instance, &vote.instance);
            let in_pod = self.core.volume.is_some();
            let text = match in_pod {
                true => format!(
                    "the old volume of {name} has not signed off, so its etcd may still run, and it may have writes that \
                     no snapshot has: bind it again, or give it up"
                ),
                false => format!(
                    "the machine id of {name} changed from {old} to {new}; if it still has its disk, set \
                     REQUORUM_INSTANCE={old} there and restart the agent"
                ),
            };
            let is_replaced = in_pod && self.quorum_is_proven() && self.policy().mode != Mode::Off;
            actions.extend(
                self.attest_action(seat, ReasonCode::MachineChanged, text).filter(|_| !is_replaced),
            );
        }
        if let Some(choices) = self.for_moved_node(seat) {
            actions.retain(|action| action.code != ReasonCode::Degraded);
            actions.extend(choices);
        } else if self.diverged_at(seat.id).is_none() {
            actions.extend(self.for_failed_member(seat, vote, reports));
        }
        actions
    }

    /// A new peer URL explains why the member fails, so neither `doctor` nor `replace` is needed.
    fn for_moved_node(&self, seat: &Seat) -> Option<Vec<OperatorAction>> {
        let (Seat { name, peer_url, .. }, code) = (seat, ReasonCode::SeatsDiffer);
        let url = self.new_url(seat).filter(|_| self.quorum_is_proven())?;
        if self.core.volume.is_some() {
            let text = format!(
                "the peer URL of {name} changed from {peer_url} to {url}: give the values `tls` and `clusterDomain` \
                 what they had before, and restart the pod"
            );
            let restart = OperatorAction::new(code, text, &["systemctl", "restart", "requorum"]);
            return Some(vec![restart.once_fixed_on(name)]);
        }
        let voter = self.ctrl.members.iter().find(|voter| voter.seat_id == seat.id)?;
        let mut text = format!(
            "the peer URL of {name} changed from {peer_url} to {url}; if that is intended, tell etcd"
        );
        if let Some(other) = self.ctrl.seats.iter().find(|it| it.peer_url == url) {
            text += &format!(
                ". It refuses that URL until {} has another one; if the nodes exchanged addresses, give one of them \
                 an unused URL first",
                other.name
            );
        }
        let words = ["member", "update", &voter.id.to_string(), &format!("--peer-urls={url}")];
        let update = self.etcdctl(code, text, &words);
        let text = format!("or give {name} its old peer URL again in ETCD_INITIAL_CLUSTER");
        let restart = OperatorAction::new(code, text, &["systemctl", "restart", "requorum"]);
        Some(update.into_iter().chain([restart.once_fixed_on(name)]).collect())
    }

    fn for_silent_agent(&self, seat: &Seat) -> Vec<OperatorAction> {
        let (name, inc) = (&seat.name, self.ctrl.inc);
        let state = self.reported_state(seat.id);
        if self.has_new_volume(seat.id) {
            return Vec::new();
        }
        if state == MemberState::Dead {
            // The attestation names an earlier volume of this pod. The present one has its own advice.
            let is_other =
                seat.id == self.seat_id && (self.is_sign_off_in_doubt() || self.owes_salvage());
            return (!is_other && self.for_unsaved_volume(seat).is_none())
                .then(|| new_machine(name, "start"))
                .into_iter()
                .chain(self.for_vacant_seat(seat))
                .collect();
        }
        if let Some(action) = self.for_hindered_agent(seat) {
            return vec![action];
        }
        if let Some(why) = self.unreadable_vote(seat.id).filter(|_| state == MemberState::Unknown) {
            let argv = ["requorum", "doctor"];
            return vec![
                OperatorAction::new(ReasonCode::RecordUnreadable, why, &argv)
                    .on(&self.core.me.name),
            ];
        }
        if state != MemberState::Unreachable || (seat.id == self.seat_id && !self.policy().observes)
        {
            return Vec::new();
        }
        if let Some(action) = self.for_ended_pod(seat) {
            return vec![action];
        }
        let code = if inc == 0 { ReasonCode::NotFounded } else { ReasonCode::WaitingForMachine };
        let text = format!(
            "start the agent on {name}, after starting or replacing its machine if needed; if it runs, see `status` there"
        );
        let mut actions =
            vec![OperatorAction::new(code, text, &["systemctl", "start", "requorum"]).on(name)];
        let is_awaited = self.is_joining(seat.id)
            || self.survivor_to_save_again() == Some(seat.id)
            || self.diverged_successor(seat.id).is_some();
        // A failover waits for a silent machine only to save its fenced log.
        let is_needless = self.terms().ends_in_failover() && !self.is_fenced(seat.id);
        if (self.ctrl.is_member(seat.id) && !is_needless) || is_awaited {
            let then =
                self.too_few_nodes(None).map_or("", |_| "; a restore then waits for new nodes");
            let loss = if self.gone_first() == Some(seat.id) {
                ", although no other voter has its writes"
            } else {
                ""
            };
            actions.extend(self.attest_action(
                seat,
                code,
                format!("or declare that {name} will not come back{loss}{then}"),
            ));
        }
        actions
    }

    /// A node of another name may take the seat, or the cluster may do without it.
    fn for_vacant_seat(&self, seat: &Seat) -> impl Iterator<Item = OperatorAction> {
        let name = &seat.name;
        let text = format!("or let a node with another name take the seat of {name}");
        let join = OperatorAction::new(
            ReasonCode::Fenced,
            text,
            &["requorum", "join", "--replaces", name],
        )
        .only_if(
            PreconditionKind::MachineReplaced,
            Some(name),
            "the agent of that node is running",
        );
        let text = format!("or do without {name}, and with less redundancy");
        let remove = OperatorAction::new(ReasonCode::Fenced, text, &["requorum", "remove", name])
            .only_if(PreconditionKind::MemberUnwanted, Some(name), "no machine will replace it");
        let may_remove = self.removal_of(seat, String::new()).is_ok();
        // A StatefulSet has no pod of another name.
        let join = self.core.volume.is_none().then_some(join);
        join.into_iter().chain(may_remove.then_some(remove))
    }

    /// `restore --without`, if the nodes that are left would otherwise wait for machines.
    pub(super) fn for_missing_machines(&self) -> Option<OperatorAction> {
        let is_missing = |seat: &&Seat| {
            let state = self.reported_state(seat.id);
            self.vote(seat.id).is_none()
                && (seat.id != self.seat_id || self.policy().observes)
                && self.machine_to_attest(seat.id) != Some(&self.core.me.instance)
                && self.silence_of(seat.id).is_none()
                && matches!(state, MemberState::Unreachable | MemberState::Dead)
        };
        let is_opening = self.ctrl.phase == Phase::Open
            && self.in_phase() < self.timers().confirm
            && self.ctrl.members.iter().all(|it| self.vote(it.seat_id).is_some());
        self.too_few_nodes(None)
            .filter(|_| self.ctrl.inc > 0 && !is_opening && !self.quorum_is_proven())?;
        let names =
            Vec::from_iter(self.ctrl.seats.iter().filter(is_missing).map(|it| it.name.clone()));
        let (list, because) = (names.join(","), "the machines are gone");
        let request = RestoreRequest {
            rollback: false,
            source: None,
            scope: Vec::new(),
            by: String::new(),
            because: because.into(),
            attempt: None,
        };
        self.decide_restore_without(&names, request).ok().filter(|_| !names.is_empty())?;
        let argv = ["requorum", "restore", "--without", &list, "--because", because];
        let text = "or restore the cluster on the nodes that are left";
        let machines = self.ctrl.seats.iter().filter(is_missing);
        let machines = machines.flat_map(|it| {
            let recorded = self.records.seat(it.id).starter(self.ctrl.inc);
            recorded.into_iter().chain(self.unrecorded_machine(it.id))
        });
        let machines = Vec::from_iter(machines.map(|it| it.0.as_str())).join(" and ");
        let condition = format!("{machines} can never boot again");
        let action = OperatorAction::new(ReasonCode::MinMembers, text, &argv);
        Some(action.only_if(PreconditionKind::MachineGone, None, condition))
    }

    /// The machine that voted last for a seat, if a repaired lock table does not know it. It may have the last writes.
    fn unrecorded_machine(&self, seat_id: SeatId) -> Option<&Instance> {
        let voted = &self.core.known.votes.last(seat_id)?.instance;
        let owner = self.records.seat(seat_id).owner.as_ref();
        (self.is_repaired_without_quorum() && owner.is_none_or(|it| it.instance != *voted))
            .then_some(voted)
    }

    pub(super) fn attest_action(
        &self,
        seat: &Seat,
        code: ReasonCode,
        text: String,
    ) -> Option<OperatorAction> {
        let machine = self.machine_to_attest(seat.id).filter(|it| **it != self.core.me.instance)?;
        let name = &seat.name;
        let argv = ["requorum", "attest", name, "--because", "the machine is gone"];
        let mut condition = format!("machine {machine} is permanently gone, with its disk");
        if let Some(later) = self.unrecorded_machine(seat.id) {
            condition += &format!(", and so is machine {later}, which sent the seat's last vote");
        }
        if self.core.volume.is_some() && seat.id != self.seat_id {
            // A volume that takes no seat does not vote, so only its own agent knows of it.
            condition +=
                &format!(", and you have followed `requorum status` in pod {name}, if it runs");
        }
        let action = OperatorAction::new(code, text, &argv);
        Some(action.only_if(PreconditionKind::MachineGone, Some(name), condition))
    }

    /// What must be done on the member's own node.
    fn for_node(&self, seat: &Seat, vote: &Vote, reports: &AgentReports) -> Vec<OperatorAction> {
        let name = seat.name.as_str();
        let action =
            |code, text: String, argv: &[&str]| OperatorAction::new(code, text, argv).on(name);
        let doctor = |code, text| action(code, text, &["requorum", "doctor"]);
        // a static pod has no unit; its conflict says that the manifest was removed
        let has_unit = vote.conflict.is_none() || reports.units.contains_key(name);
        let stopped = (vote.health == Health::StoppedByOperator && has_unit).then(|| {
            // the node's report may be missing
            let unit = reports.units.get(name).or_else(|| reports.units.values().next());
            let argv = ["systemctl", "start", unit.map_or("etcd-member.service", String::as_str)];
            action(ReasonCode::StoppedByOperator, format!("an operator stopped {name}"), &argv)
                .only_if(PreconditionKind::MaintenanceOver, Some(name), "the maintenance is over")
        });
        let unmounted = (vote.health == Health::Unmounted).then(|| {
            let text = format!("the data volume of {name} is not mounted, or is read-only");
            let condition = "the volume is attached and listed in /etc/fstab";
            action(ReasonCode::DataLost, text, &["mount", "--all"]).only_if(
                PreconditionKind::CauseFixed,
                Some(name),
                condition,
            )
        });
        let full = vote.full.as_ref().map(|why| {
            // an agent that no longer saves would not notice the free space
            let verb = if vote.health == Health::Healthy { "save" } else { "doctor" };
            action(
                ReasonCode::NoSpace,
                format!("free disk space on {name}: {why}"),
                &["requorum", verb],
            )
            .once_fixed_on(name)
        });
        // etcd exits when its member is removed.
        let ran = self.records.seat(vote.seat_id).ran.as_ref().map(|it| it.member_id);
        let is_removed = ran.is_some() && ran == self.ctrl.op.as_ref().and_then(|op| op.removed);
        // A restored member that has not started yet has only the error of the one before.
        let is_held = reports
            .reasons
            .iter()
            .any(|(node, it)| node == name && it.detail() == Some(Detail::Held));
        let is_old = (is_held || vote.health == Health::NeverRan)
            && self.ctrl.attempt > 0
            && !self.is_at_rest();
        let is_expected =
            vote.health == Health::DataLost || is_old || (is_removed && self.quorum_is_proven());
        let error = vote.etcd_error.as_ref().filter(|_| !is_expected);
        let failed = error.map(|why| {
            doctor(ReasonCode::EtcdFailed, format!("{name}: its etcd exited with: {why}"))
        });
        let is_unexplained = failed.is_none()
            && (vote.health == Health::NoQuorum || self.is_joining(vote.seat_id))
            && !(self.is_joining(vote.seat_id) && self.delay_promotion().is_some())
            && self.fails_beside_a_quorum(vote);
        let cut_off = is_unexplained.then(|| {
            let text = format!("{name} does not join the quorum; check its etcd and the network");
            doctor(ReasonCode::Degraded, text)
        });
        let first =
            stopped.into_iter().chain(unmounted).chain(self.for_conflict(seat, vote, reports));
        first.chain([full, failed, cut_off].into_iter().flatten()).collect()
    }

    fn is_joining(&self, seat_id: SeatId) -> bool {
        self.ctrl.op.as_ref().is_some_and(|op| op.seat_id == seat_id)
    }

    /// Whether a member has failed for longer than a restart takes, or a replacement if one is in progress.
    fn fails_beside_a_quorum(&self, vote: &Vote) -> bool {
        let timers = self.timers();
        let joins = self.is_joining(vote.seat_id);
        let limit = if joins { timers.replace + timers.restore } else { timers.confirm.times(2) };
        let is_long = |since| self.now.since(since) >= limit;
        // The time for which a node was away does not count against its new member.
        let known = &self.core.known.since;
        let changed =
            known.ran.get(&vote.seat_id).map(|it| it.1).max(known.milestone.map(|it| it.1));
        self.is_at_rest()
            && self.quorum_is_proven()
            && self.witness().and(changed).is_none_or(is_long)
            && self.failing_since(vote.seat_id).is_some_and(is_long)
    }

    /// `replace` for a member that the agents do not replace by themselves.
    fn for_failed_member(
        &self,
        seat: &Seat,
        vote: &Vote,
        reports: &AgentReports,
    ) -> Option<OperatorAction> {
        let name = &seat.name;
        if vote.health == Health::DataLost || self.candidate(seat).is_some() {
            let text = format!("{name} needs a new member, and REQUORUM_MODE is off");
            return self.replace_action(seat, text).filter(|_| self.policy().mode == Mode::Off);
        }
        if let Some(reason) = reports.of(name, ReasonCode::ReplaceNeeded) {
            let doctor = || {
                OperatorAction::new(reason.code, reason.text.clone(), &["requorum", "doctor"])
                    .on(name)
            };
            return self
                .replace_action(seat, reason.text.as_ref().into())
                .or_else(|| (!self.quorum_is_proven()).then(doctor));
        }
        // a learner may still run after its replacement was cancelled
        let is_left_over = !self.ctrl.is_member(seat.id)
            && self.ctrl.drift.is_none()
            && self.ctrl.unattended.is_empty()
            && self.fails_beside_a_quorum(vote);
        if self.is_unlisted(seat.id) || is_left_over {
            return self
                .replace_action(seat, format!("{name} was removed from etcd; add it again"));
        }
        let is_foreign =
            reports.of(name, ReasonCode::Foreign).is_some() && vote.health == Health::Unknown;
        let has_data = matches!(vote.health, Health::NoQuorum | Health::Stopped);
        let (kind, condition) = if vote.health == Health::Unmounted || is_foreign {
            (PreconditionKind::VolumeGone, "its data volume is permanently gone")
        } else if has_data && self.fails_beside_a_quorum(vote) {
            (PreconditionKind::MemberBroken, "it cannot be repaired in place")
        } else {
            return None;
        };
        let action =
            self.replace_action(seat, format!("{name} can be rebuilt from the other members"));
        Some(action?.only_if(kind, Some(name), condition))
    }

    /// The `replace` action for a seat; `None` while the command would be refused.
    pub(super) fn replace_action(&self, seat: &Seat, text: String) -> Option<OperatorAction> {
        let argv = ["requorum", "replace", &seat.name];
        let is_accepted = self.is_at_rest()
            && self.change_before(seat).is_none()
            && self.decide_replace(seat.id, String::new()).is_ok();
        is_accepted.then(|| OperatorAction::new(ReasonCode::ReplaceNeeded, text, &argv))
    }
}

fn look_for_writes(name: &str) -> OperatorAction {
    let text = format!(
        "{name} was attested to be gone, but may have writes that a restore lacks: leave its data in place until \
         you have checked that"
    );
    OperatorAction::new(ReasonCode::Fenced, text, &["requorum", "restore", "--undo", "--dry-run"])
        .on(name)
        .only_if(PreconditionKind::CauseFixed, Some(name), "the cluster has been restored")
}

fn new_machine(name: &str, verb: &str) -> OperatorAction {
    let text = format!("the machine of {name} was attested to be gone and must be replaced");
    let condition = "it is a new machine, or has a new REQUORUM_INSTANCE and its old state and data \
                     were moved aside while its agent was stopped";
    OperatorAction::new(ReasonCode::Fenced, text, &["systemctl", verb, "requorum"])
        .on(name)
        .only_if(PreconditionKind::MachineReplaced, Some(name), condition)
}
