//! The choices of an operator if data has diverged.

use super::action::{OperatorAction, PreconditionKind};
use crate::{
    cluster::{Seat, quorum},
    coordinator::cluster_view::ClusterView,
    divergence::node_source,
    manifest::Manifest,
    reason::ReasonCode,
    registry::{Cause, Diverged, Operation, OtherDataDir, RestoreRequest},
    vote::Health,
};
use alloc::{format, string::String, vec::Vec};
use core::cmp::Reverse;

const BECAUSE: &str = "the data has diverged";
const GO_BACK: [&str; 5] = ["requorum", "restore", "--rollback", "--because", BECAUSE];
const GO_BACK_WITH_GATE: [&str; 3] = ["requorum", "setup", "--rollback"];

impl OperatorAction {
    /// Whether this action sets diverged data aside and restores the backup of the recorded cluster.
    pub fn goes_back_to_backup(&self) -> bool {
        self.argv == GO_BACK || self.argv == GO_BACK_WITH_GATE
    }
}

impl ClusterView<'_> {
    /// One command for each history. The history that has quorum comes first, and then the highest revision.
    /// `ungated`: the node on which `setup` has to pass the choice on.
    pub(super) fn choices(&self, ungated: Option<&Seat>) -> Vec<OperatorAction> {
        if self.open_choice().is_none() {
            return Vec::new();
        }
        let mut all = Vec::from_iter(self.diverged_seats());
        if self.check_in_place(None).is_err() {
            return all.iter().filter_map(|(seat, it)| self.move_in_place(seat, it)).collect();
        }
        all.sort_by_key(|(seat, it)| {
            let serves = self.serves_diverged(seat, it);
            // Members that serve report their revisions at different times.
            let revision = if serves { 0 } else { it.data.revision };
            Reverse((serves, self.vote(seat.id).is_some(), revision))
        });
        let is_alike = |one: &Diverged, other: &Diverged| {
            let both_serve = one.data.has_quorum && other.data.has_quorum;
            one.is_peer_of(other) && (both_serve || one.data.revision == other.data.revision)
        };
        let distinct = all
            .iter()
            .enumerate()
            .filter(|(at, (_, it))| !all[..*at].iter().any(|(_, seen)| is_alike(seen, it)));
        let with_data = distinct.map(|(_, it)| it).filter(|(_, it)| !it.is_missing());
        let is_repairing =
            self.quorum_is_proven() && all.iter().any(|(seat, _)| self.is_being_replaced(seat.id));
        let waits = is_repairing || all.iter().all(|(seat, _)| self.replace_waits(seat));
        // An empty cluster, and the copy beside a missing directory, lack writes that a snapshot or a peer may have.
        // So does any data beside a recorded cluster that takes writes.
        let (older, newest): (Vec<_>, Vec<_>) =
            with_data.partition(|(_, Diverged { data, .. })| {
                waits
                    || data.missing.is_some()
                    || data.revision <= 1
                    || self.is_behind(data.revision)
            });
        let keep = |or, seat: &Seat, it| {
            self.unless_refused(keep(or, seat, it, ungated), Some(node_source(&seat.name)))
        };
        let keep_older = older.into_iter().map(|(seat, it)| keep("or ", seat, it));
        let keep = newest.into_iter().map(|(seat, it)| keep("", seat, it));
        let keep = self.stop_forced().into_iter().chain(keep);
        let replace =
            Vec::from_iter(all.iter().filter_map(|(seat, _)| self.replace_diverged(seat)));
        // The operator has chosen the cluster that has quorum, or soon can. A restore must not seem the only choice.
        // Nor must waiting, because the change that is under way may itself wait for the diverged members.
        let choices = if waits && !(self.ctrl.op.is_some() && self.is_overdue()) {
            replace
        } else {
            let back = waits || replace.is_empty();
            let back = back.then(|| self.unless_refused(self.go_back(ungated), None));
            replace.into_iter().chain(keep).chain(back).chain(keep_older).collect()
        };
        all.iter().filter_map(|(seat, it)| mount(seat, it)).chain(choices).collect()
    }

    /// A choice that would be refused keeps its place, and says what must be done before it is offered.
    fn unless_refused(&self, choice: OperatorAction, source: Option<String>) -> OperatorAction {
        let (scope, by, because) = (Vec::new(), String::new(), BECAUSE.into());
        let request = RestoreRequest { rollback: true, source, scope, by, because, attempt: None };
        let is_passed_on = choice.node.is_some(); // by `setup`, which first adds the gate
        let Some(refusal) = self.decide_restore(request).err().filter(|_| !is_passed_on) else {
            return choice;
        };
        let text = format!("{}. This is not possible yet: {}", choice.text, refusal.text);
        let look = OperatorAction::new(ReasonCode::Foreign, text, &["requorum", "status"]);
        look.only_if(PreconditionKind::CauseFixed, None, "you have fixed the cause")
    }

    /// The recorded members stay stopped while the attempt waits for the kept data.
    pub(super) fn for_silent_kept_node(&self) -> Option<OperatorAction> {
        let name = self.kept_node().filter(|_| self.ctrl.opened && !self.is_at_rest())?;
        let seat_id = self.ctrl.seat_named(name)?.id;
        (self.vote(seat_id).is_none() && !self.is_vacant(seat_id)).then_some(())?;
        let text =
            format!("start the recorded members again, and choose again when {name} is back");
        let abort = OperatorAction::new(ReasonCode::Foreign, text, &["requorum", "abort"]);
        let condition = format!("clients can do without the writes that only {name} has");
        Some(abort.only_if(PreconditionKind::AcceptsLoss, Some(name), condition))
    }

    /// A forced member tells its former peers that they were removed, and they exit. Once it is stopped, they have
    /// quorum again without a restore.
    fn stop_forced(&self) -> Option<OperatorAction> {
        let is_running = |(seat, it): &(&Seat, &Diverged)| {
            it.data.cause == Cause::Forced && self.serves_diverged(seat, it)
        };
        let (Seat { name, .. }, _) = self.diverged_seats().find(is_running)?;
        let has_data = |seat_id| {
            let health = self.vote(seat_id).map(|vote| vote.health);
            matches!(health, Some(Health::Stopped | Health::NoQuorum))
        };
        let others = self.ctrl.members.iter().filter(|voter| has_data(voter.seat_id)).count();
        if self.quorum_is_proven() || others < quorum(self.ctrl.members.len()) {
            return None;
        }
        let text = format!(
            "the forced etcd on {name} makes the other members exit: stop it, so that they regain quorum"
        );
        // The gate removes the flag from etcd's unit, so the operator has probably started this etcd in another way.
        let condition = format!(
            "clients can do without the writes that only {name} has, and you have stopped its etcd"
        );
        let action =
            OperatorAction::new(ReasonCode::Foreign, text, &["requorum", "status"]).on(name);
        Some(action.only_if(PreconditionKind::AcceptsLoss, Some(name), condition))
    }

    /// The first step for data in another directory. `mv` keeps the data that it replaces as `member.~1~`.
    /// The text has no path, so that `status` shows the steps of all nodes as one choice.
    fn move_in_place(&self, seat: &Seat, diverged: &Diverged) -> Option<OperatorAction> {
        let OtherDataDir { path: other, is_movable, .. } = diverged.data.directory.as_ref()?;
        let name = &seat.name;
        if !is_movable {
            let text = format!(
                "etcd was started in another directory on {name}: give its agent the ETCD_DATA_DIR and \
                 ETCD_WAL_DIR of that etcd, and then choose what to keep"
            );
            let argv = ["systemctl", "restart", "requorum"];
            let action = OperatorAction::new(ReasonCode::Foreign, text, &argv).on(name);
            let condition = format!("its settings are those of the etcd in {other}");
            return Some(action.only_if(PreconditionKind::CauseFixed, Some(name), condition));
        }
        let own = self.core.me.location.as_ref().filter(|_| seat.id == self.seat_id);
        let recorded = || self.records.seat(seat.id).owner.as_ref()?.location.as_ref();
        // The record has the previous setting until a restarted agent has claimed its seat.
        let data_dir = &own.or_else(recorded).filter(|it| it.data_dir != *other)?.data_dir;
        let text = format!(
            "etcd was started in another directory on {name}: move that data into place, or give it up by renaming \
             its `member`; then choose what to keep"
        );
        let (from, to) = (format!("{other}/member"), format!("{data_dir}/member"));
        let argv = ["mv", "--backup=numbered", "--no-target-directory", &from, &to];
        let action = OperatorAction::new(ReasonCode::Foreign, text, &argv).on(name);
        let condition = "that etcd is stopped, and its data is to replace the old data, which stays as `member.~1~` \
                         and is not saved";
        Some(action.only_if(PreconditionKind::CauseFixed, Some(name), condition))
    }

    /// An agent records its data before it may vote, and members are changed one at a time.
    fn replace_waits(&self, seat: &Seat) -> bool {
        let is_busy = self.change_before(seat).is_some();
        self.ctrl.opened && self.quorum_is_proven() && (self.vote(seat.id).is_none() || is_busy)
    }

    /// Another seat's change that must end first. One that has just reached the stage at which it yields is about to
    /// leave it.
    pub(super) fn change_before(&self, seat: &Seat) -> Option<&Operation> {
        let unchanged = self.core.known.since.version;
        let stands = unchanged.is_some_and(|(_, at)| self.now.since(at) >= self.timers().lin);
        let other = self.ctrl.op.as_ref().filter(|op| op.seat_id != seat.id);
        other.filter(|op| !(stands && self.yields_to(op, seat.id)))
    }

    fn replace_diverged(&self, seat: &Seat) -> Option<OperatorAction> {
        if self.is_being_replaced(seat.id) {
            return None;
        }
        let before = self.change_before(seat);
        let only_waits = self.replace_waits(seat);
        if !only_waits {
            self.decide_replace_diverged(seat.id, String::new()).ok()?;
        }
        let name = &seat.name;
        let wait = |text: String, condition: String| {
            let look = OperatorAction::new(ReasonCode::Foreign, text, &["requorum", "status"]);
            Some(look.only_if(PreconditionKind::CauseFixed, Some(name), condition))
        };
        // The vote that shows a quorum may be this node's last one from before its data diverged.
        if only_waits && before.is_none() {
            let text = format!(
                "the data of {name} has diverged; the choices are shown after its agent's next vote"
            );
            return wait(text, format!("the agent of {name} reports"));
        }
        let mut text = format!("keep the cluster that has quorum, and give {name} a new member");
        if let Some(op) = before {
            text += &format!(". It must wait, because {}", self.why_busy(op));
        } else if self.diverged_seats().count() > 1 {
            text += "; members are replaced one at a time";
        }
        if let Some(op) =
            self.ctrl.op.as_ref().filter(|op| before.is_none() && op.seat_id != seat.id)
        {
            let waiting = self.name(op.seat_id);
            text += &format!(
                ". The replacement of {waiting} gives way to it, and must be requested again"
            );
        }
        if only_waits {
            return wait(text, "the other change has ended".into());
        }
        let action = OperatorAction::new(ReasonCode::Foreign, text, &["requorum", "replace", name]);
        let condition = format!("the writes that only {name} has may be set aside");
        Some(action.only_if(PreconditionKind::AcceptsLoss, Some(name), condition))
    }

    /// Whether the recorded cluster is known to have as much as data with this revision. The bump of its restore is no write.
    fn is_behind(&self, revision: u64) -> bool {
        let (source, bump) = self.ctrl.source.as_ref().map_or((0, 0), |it| (it.revision, it.bump));
        revision <= source
            || self.recorded_revision().is_some_and(|at| at > revision.max(source + bump))
    }

    /// The highest revision that the recorded cluster is known to have reached.
    fn recorded_revision(&self) -> Option<u64> {
        // The vote of a forced member may have a revision from after the split.
        let is_forced = |seat: &Seat| {
            self.diverged_at(seat.id).is_some_and(|it| it.data.cause == Cause::Forced)
        };
        let recorded = self.ctrl.seats.iter().filter(|seat| !is_forced(seat));
        let votes = recorded.filter_map(|seat| self.core.known.votes.last(seat.id));
        let voted = votes.filter(|vote| vote.inc == self.ctrl.inc).map(|vote| vote.revision);
        // A restarted agent names its last snapshot only in the report of its checks.
        let latest = self.checks().and_then(|it| it.own.latest.as_ref());
        let latest = latest.and_then(|it| Manifest::revision_of(&it.key));
        voted.chain(self.saved_revision()).chain(latest).max().filter(|revision| *revision > 0)
    }

    fn go_back(&self, ungated: Option<&Seat>) -> OperatorAction {
        let reached = self
            .recorded_revision()
            .map(|revision| format!(", which had reached revision {revision} or later"));
        let mut text = format!(
            "or go back to the backup of the recorded cluster{}",
            reached.unwrap_or_default()
        );
        // The votes lack what a member wrote while its agent was down.
        let with_data = self.ctrl.seats.iter().filter(|seat| {
            let health = self.vote(seat.id).map(|vote| vote.health);
            self.diverged_at(seat.id).is_none()
                && self.ctrl.is_member(seat.id)
                && matches!(
                    health,
                    Some(Health::NoQuorum | Health::Stopped | Health::StoppedByOperator)
                )
        });
        let names = Vec::from_iter(with_data.map(|seat| seat.name.as_str())).join(", ");
        if !names.is_empty() {
            text +=
                &format!("; this also keeps the writes on {names}, which may be newer than shown");
        }
        let condition = "the diverged data and the writes since that backup may be given up, and clients still have the CA and \
                         keys of that cluster";
        choice(text, &GO_BACK, &GO_BACK_WITH_GATE, ungated).only_if(
            PreconditionKind::AcceptsLoss,
            None,
            condition,
        )
    }
}

fn choice(text: String, argv: &[&str], setup: &[&str], ungated: Option<&Seat>) -> OperatorAction {
    match ungated {
        Some(seat) => OperatorAction::new(ReasonCode::Foreign, text, setup).on(&seat.name),
        None => OperatorAction::new(ReasonCode::Foreign, text, argv),
    }
}

fn keep(or: &str, seat: &Seat, diverged: &Diverged, ungated: Option<&Seat>) -> OperatorAction {
    let name = &seat.name;
    let text = format!("{or}keep the data of {name} ({diverged}), and restore all members from it");
    let argv = ["requorum", "restore", "--keep", name, "--because", BECAUSE];
    let condition = "all other data may be set aside";
    choice(text, &argv, &["requorum", "setup", "--keep", name], ungated).only_if(
        PreconditionKind::DataCorrect,
        Some(name),
        condition,
    )
}

fn mount(Seat { name, .. }: &Seat, diverged: &Diverged) -> Option<OperatorAction> {
    let path = diverged.data.missing.as_ref()?;
    let text = format!(
        "bring back {path} on {name}: etcd has run there, and every other choice may lose those writes"
    );
    let condition = "its volume is attached and listed in /etc/fstab";
    let mount = OperatorAction::new(ReasonCode::Foreign, text, &["mount", "--all"]).on(name);
    Some(mount.only_if(PreconditionKind::CauseFixed, Some(name), condition))
}
