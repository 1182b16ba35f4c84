//! Rules 7 to 10: takes the members that are away out of etcd's voters, and lets them back.

use crate::{
    away, change,
    cluster::SeatId,
    coordinator::{
        cluster_view::{ClusterView, Step},
        policy::Mode,
    },
    mutant::{self, Mutant},
    observation::Process,
    reason::ReasonCode,
    registry::{ClusterRecord, Operation, Stage},
    turn::{EtcdEffect, ListedMember, MachineEffect, TableEffect},
};
use alloc::{format, vec::Vec};

impl ClusterView<'_> {
    /// The steps that begin or end an absence. They need no lease, because they change only the record.
    pub(crate) fn absence_part(&self) -> Option<Step> {
        self.witness().filter(|_| self.owner().is_some() && self.is_at_rest())?;
        self.end_absence().or_else(|| self.watch_silent_member())
    }

    /// Rule 7.
    fn end_absence(&self) -> Option<Step> {
        let (ctrl, away) = (self.ctrl, &self.witness()?.away);
        let (seat_id, text) = match away.keys().find(|id| ctrl.seat(**id).is_none()) {
            Some(removed) => (*removed, "ends the absence of a node that was removed"),
            None if away::is_changing(ctrl, self.seat_id) => return None,
            None if away.get(&self.seat_id)?.as_ref() != Some(&self.core.me.boot_id) => {
                (self.seat_id, "records that this node is back")
            }
            None if ctrl.is_member(self.seat_id)
                && ctrl.members.iter().all(|it| away.contains_key(&it.seat_id)) =>
            {
                (self.seat_id, "ends this node's absence, because no other voter is left")
            }
            None => return None,
        };
        let mut witness = self.witness()?.clone();
        witness.away.remove(&seat_id);
        let change = change::witness(ctrl, Some(witness));
        Step::act(TableEffect::Write(change), ReasonCode::Replacing, text)
    }

    /// The third of three members, if only its agent is silent. It may be a learner, whose promotion would make three.
    pub(super) fn silent_member(&self) -> Option<SeatId> {
        let ctrl = self.ctrl;
        let is_allowed = self.witness()?.shrinks
            && self.policy().mode != Mode::Off
            && self.pause().is_none()
            && ctrl.drift.is_none()
            && ctrl.unattended.is_empty();
        let joining = ctrl.op.iter().map(|op| op.seat_id).filter(|id| !ctrl.is_member(*id));
        let seats = ctrl.members.iter().map(|it| it.seat_id).chain(joining);
        let (healthy, others): (Vec<_>, Vec<_>) =
            seats.partition(|id| ctrl.is_member(*id) && self.is_healthy(*id));
        let ([_, _], &[third]) = (&healthy[..], &others[..]) else { return None };
        (is_allowed && self.vote(third).is_none() && !self.ctrl.is_away(third)).then_some(third)
    }

    /// Rule 8. The healthy peer must answer, which shows that this agent's requests get through at all.
    fn watch_silent_member(&self) -> Option<Step> {
        let seat_id =
            self.silent_member().filter(|_| self.reaches_quorum() && self.is_first_healthy())?;
        let (known, timers, name) = (&self.core.known, self.timers(), self.name(seat_id));
        let Some(pings) = known.etcd.pings.filter(|it| self.now.since(it.last) < timers.vote)
        else {
            let text = format!("checks whether etcd responds on {name}, whose agent is silent");
            let mut urls = self.ctrl.peers_of(self.seat_id);
            let learner = self.ctrl.seat(seat_id).filter(|_| !self.ctrl.is_member(seat_id));
            urls.extend(learner.map(|it| it.client_url.clone()));
            return Step::act(EtcdEffect::Ping(urls), ReasonCode::Degraded, text);
        };
        let lasted = pings.last.since(pings.first).min(known.votes.unchanged_for(seat_id));
        if lasted < timers.replace
            || (pings.answering != 1 && !mutant::is(Mutant::ReachableTakenOut))
        {
            return None;
        }
        let mut witness = self.witness()?.clone();
        witness.away.insert(seat_id, None);
        let text = format!(
            "records that {name} is away: it has been silent and unreachable for {} s",
            timers.replace.0 / 1000
        );
        let change = change::witness(self.ctrl, Some(witness));
        Step::act(TableEffect::Write(change), ReasonCode::Replacing, text)
    }

    fn stays(&self, seat_id: SeatId) -> bool {
        self.ctrl.is_member(seat_id) && self.is_healthy(seat_id) && !self.ctrl.is_away(seat_id)
    }

    /// Whether a seat is away, and a voter that stays can remove its member.
    pub(crate) fn is_departing(&self, seat_id: SeatId) -> bool {
        self.ctrl.is_away(seat_id) && self.ctrl.members.iter().any(|it| self.stays(it.seat_id))
    }

    /// Rule 9: a removal can't be cancelled, so it must not begin on the last vote of a machine that has just failed.
    pub(crate) fn await_new_votes(&self, leaving: SeatId) -> Option<Step> {
        let known = &self.core.known;
        let waited = self.now.since(known.since.version?.1);
        let is_old = |id: &SeatId| {
            known.votes.age(*id, self.now).is_some_and(|age| age + self.timers().vote > waited)
        };
        let others = self.ctrl.members.iter().map(|it| it.seat_id);
        let late = others
            .filter(|id| ![leaving, self.seat_id].contains(id) && self.is_healthy(*id))
            .find(is_old);
        let name = self.name(late.filter(|_| self.ctrl.is_away_on_request(leaving))?);
        Step::wait(
            ReasonCode::Replacing,
            format!("waits for a new vote of {name} before a member is taken out"),
        )
    }

    /// Rule 7: cancels the new member of a seat that is away. One that already votes is recorded first.
    pub(crate) fn call_off_if_away(&self, op: &Operation, listed: &[ListedMember]) -> Option<Step> {
        let is_promoted = listed.iter().any(|it| Some(it.id) == op.added && !it.learner);
        let is_adding = op.stage == Stage::Removed || (op.stage.may_start() && !is_promoted);
        (is_adding && self.ctrl.is_away(op.seat_id)).then_some(())?;
        let text = format!("cancels the new member of {}, which is away", self.name(op.seat_id));
        self.write_operation(self.called_off(op), text)
    }

    /// Rule 10: ends the operation once etcd no longer lists the member.
    pub(crate) fn finish_departure(&self, op: &Operation) -> Option<Step> {
        let members = Vec::from_iter(self.others(op));
        let previous = [Some(&self.ctrl.members), self.ctrl.intent.as_ref()];
        let previous = previous.into_iter().flatten().find(|it| it.len() > members.len());
        let is_needed =
            members.len().is_multiple_of(2) && !mutant::is(Mutant::PreviousVotersForgotten);
        let intent = previous.filter(|_| is_needed).cloned();
        let text = format!("{} is out of etcd's voters, and keeps its seat", self.name(op.seat_id));
        self.write_operation(ClusterRecord { op: None, members, intent, ..self.ctrl.clone() }, text)
    }

    /// Whether this machine holds a member that was taken out.
    pub(crate) fn holds_removed_member(&self) -> bool {
        let recorded = self.mine.ran.as_ref().filter(|_| self.ran_here()).map(|it| it.member_id);
        self.witness().is_some()
            && recorded.is_some_and(|id| self.held() == Some(id) && self.ctrl.has_removed(id))
            && !self.reaches_quorum()
    }

    /// A removed member that is cut off never learns of its removal, and would answer reads with old data.
    pub(crate) fn keep_removed_member_down(&self) -> Option<Step> {
        self.holds_removed_member().then_some(())?;
        if matches!(self.observation.process, Process::Running { .. }) {
            let text = "stops etcd, because its member was taken out";
            return Step::act(MachineEffect::Stop, ReasonCode::Replacing, text);
        }
        Step::wait(
            ReasonCode::Degraded,
            "this member was taken out, so etcd stays stopped until the node rejoins",
        )
    }
}
