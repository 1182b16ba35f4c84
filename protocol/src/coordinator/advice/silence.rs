//! What operators are told while votes are missing: why a running agent sends none, and which commands must wait for them
//! (docs/reference/status.md#missing-votes).

use super::action::{OperatorAction, PreconditionKind};
use crate::{
    checks::{CheckReport, short},
    cluster::{Seat, SeatId},
    coordinator::{cluster_view::ClusterView, outlook::MemberState, state::Coordinator},
    reason::ReasonCode,
    time::Moment,
    turn::Lane,
};
use alloc::{format, string::String, vec::Vec};

impl Coordinator {
    /// The report to attach to this agent's last vote while it can't make a new one. The vote itself must stay as it is, so
    /// that the seat counts as silent.
    pub fn report_of_silence(&self, now: Moment) -> Option<CheckReport> {
        let checks = self.checks.as_ref()?;
        let silence = Some((checks.unix(now), short(self.why_silent(now)?)));
        Some(CheckReport { silence, ..checks.own.clone() })
    }

    pub(crate) fn why_silent(&self, now: Moment) -> Option<String> {
        let checks =
            self.checks.as_ref().filter(|it| it.readiness.is_some() && !self.policy.observes)?;
        self.known.blind_since.filter(|since| now.since(*since) >= self.policy.timers.vote)?;
        let why = self.view(now).err()?;
        if why.code != ReasonCode::Blind {
            return Some(why.text.into());
        }
        let observed = self.known.machine.observation.as_ref().map(|(at, _)| now.since(*at));
        if observed.is_some_and(|age| age <= self.policy.timers.gap) {
            return self.has_old_records(now).then(|| "the lock table does not answer".into());
        }
        let failed = checks.own.failed_node.as_ref().map(|it| it.why.clone());
        let unread = || Some(self.known.failures.get(&Lane::Observe)?.text.clone());
        let hangs =
            "the reading of its data directory and state directory does not end; a disk may hang";
        Some(failed.or_else(unread).unwrap_or_else(|| hangs.into()))
    }
}

impl ClusterView<'_> {
    /// Why a seat's agent does not vote, if it has just said so.
    pub(crate) fn silence_of(&self, seat_id: SeatId) -> Option<String> {
        if seat_id == self.seat_id && !self.policy().observes {
            return self.core.why_silent(self.now);
        }
        let checks = self.checks().filter(|_| self.vote(seat_id).is_none())?;
        let (at, why) = checks.read.get(&seat_id)?.silence.as_ref()?;
        let age = checks.unix(self.now).abs_diff(*at);
        (age <= self.timers().lin.times(2).0 / 1000).then(|| why.clone())
    }

    pub(super) fn for_hindered_agent(
        &self,
        Seat { id, name, .. }: &Seat,
    ) -> Option<OperatorAction> {
        let text = format!("the agent of {name} runs, but can't vote: {}", self.silence_of(*id)?);
        let doctor =
            OperatorAction::new(ReasonCode::EvidenceMissing, text, &["requorum", "doctor"]);
        Some(doctor.on(name))
    }

    /// Replaces the commands that give up data or a machine while a vote that may be about to arrive could show a better way,
    /// and those that this agent would refuse because it has no view.
    pub(super) fn withhold_choices(&self, actions: &mut Vec<OperatorAction>) {
        let is_awaited = |seat: &&Seat| {
            self.vote(seat.id).is_none()
                && self.reported_state(seat.id) == MemberState::Unknown
                && self.unreadable_vote(seat.id).is_none()
                && self.silence_of(seat.id).is_none()
        };
        let names = Vec::from_iter(self.ctrl.seats.iter().filter(is_awaited).map(|it| &*it.name));
        let is_hindered = self.core.why_silent(self.now).is_some();
        let text = if is_hindered {
            "this node's agent takes no commands now, so further choices are shown only on other nodes".into()
        } else if names.is_empty() {
            return;
        } else {
            format!(
                "it is not known yet whether an agent runs on {}; further choices are shown after its votes, or its silence",
                names.join(", ")
            )
        };
        let is_withheld =
            |it: &OperatorAction| it.gives_something_up() || (is_hindered && it.is_for_any_agent());
        let Some(at) = actions.iter().position(is_withheld) else { return };
        let look = OperatorAction::new(actions[at].code, text, &["requorum", "status"]);
        let votes = |it: &&Seat| it.id != self.seat_id && self.vote(it.id).is_some();
        let other = self.ctrl.seats.iter().find(votes).filter(|_| is_hindered);
        actions.insert(at, OperatorAction { node: other.map(|it| it.name.clone()), ..look });
        actions.retain(|it| !is_withheld(it));
    }
}

impl OperatorAction {
    fn is_for_any_agent(&self) -> bool {
        let looks = self.only_diagnoses() || self.argv[1..] == ["status"];
        self.node.is_none() && self.argv[0] == "requorum" && !looks
    }

    /// An approval is not among these: its question rests on fences, which no vote can change.
    fn gives_something_up(&self) -> bool {
        let is_final = |kind| !matches!(kind, PreconditionKind::CauseFixed);
        let verb = self.argv.get(1).filter(|_| self.argv[0] == "requorum").map(String::as_str);
        matches!(verb, Some("restore" | "attest" | "replace" | "remove"))
            && self.precondition.as_ref().is_some_and(|it| is_final(it.kind))
    }
}
