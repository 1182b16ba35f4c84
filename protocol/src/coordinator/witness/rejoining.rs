//! Prepares for the next failover: delays promotions over a flapping link, and seals the voters (rule 5).

use crate::{
    change,
    cluster::ids_of,
    coordinator::cluster_view::{ClusterView, Step},
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Phase, Stage, Witness},
    time::Span,
    turn::{EtcdEffect, TableEffect},
};
use alloc::{format, vec::Vec};

/// The delay of a promotion doubles so many times.
const DOUBLINGS: u32 = 3;

impl ClusterView<'_> {
    /// How long a learner runs before such a promotion; `None` until the link has failed repeatedly.
    pub(crate) fn promotion_delay(&self) -> Option<Span> {
        let doublings = self.witness()?.failovers.checked_sub(2)?.min(DOUBLINGS);
        Some(self.timers().recover.times(1 << doublings))
    }

    /// Waits before a promotion that makes the quorum depend on a link that has failed repeatedly.
    pub(crate) fn delay_promotion(&self) -> Option<Step> {
        let (failovers, delay) = (self.witness()?.failovers, self.promotion_delay()?);
        let op = self.ctrl.op.as_ref().filter(|op| op.stage == Stage::Added)?;
        let (id, since) = *self.core.known.since.ran.get(&op.seat_id)?;
        if op.added != Some(id)
            || self.ctrl.members.len().is_multiple_of(2)
            || self.now.since(since) >= delay
        {
            return None;
        }
        let (name, seconds) = (self.name(op.seat_id), delay.0 / 1000);
        let text =
            format!("{name} stays a learner for {seconds} s, after {failovers} failovers in a row");
        Step::wait(ReasonCode::Replacing, text)
    }

    pub(super) fn is_sealed(&self) -> bool {
        self.ctrl.intent.is_none()
            && self.witness().is_some_and(|it| it.sealed == ids_of(&self.ctrl.members))
    }

    /// Rule 10: another change of members would replace the record of the previous voters.
    pub(crate) fn await_seal(&self) -> Option<Step> {
        let ctrl = self.witness().and(Some(self.ctrl))?;
        let is_due =
            ctrl.op.is_none() && ctrl.drift.is_none() && ctrl.members.len().is_multiple_of(2);
        ctrl.intent.as_ref().filter(|_| is_due)?;
        Step::wait(
            ReasonCode::Replacing,
            "waits until the remaining voters are ready for a failover",
        )
    }

    /// The same for a command. The code `Pace` tells the caller to retry it.
    pub(crate) fn refuse_before_seal(&self) -> Option<Reason> {
        let text = "the voters are not ready for a failover yet after the last removal: run this again in a moment";
        self.await_seal().map(|_| Reason::new(ReasonCode::Pace, text))
    }

    /// The steps of the agent that has found etcd's members to match the records.
    pub(crate) fn seal(&self) -> Option<Step> {
        let (witness, ctrl, known) = (self.witness()?, self.ctrl, &self.core.known);
        if ctrl.op.is_some() || ctrl.drift.is_some() || ctrl.members.len() < 2 {
            return None;
        }
        let record = |witness: Witness, text| {
            let after =
                ClusterRecord { intent: None, witness: Some(witness.into()), ..ctrl.clone() };
            let change = change::operator_command(ctrl, after);
            Step::act(TableEffect::Write(change), ReasonCode::AllWell, text)
        };
        let has_halves = ctrl.members.len().is_multiple_of(2);
        if !has_halves && !witness.sealed.is_empty() {
            let text = "records that the last seal no longer applies";
            return record(Witness { sealed: Vec::new(), ..witness.clone() }, text);
        }
        if self.is_sealed() || !has_halves {
            let is_stable = ctrl.phase == Phase::Idle && self.in_phase() >= self.timers().permanent;
            let text = "resets the count of failovers, because the cluster is stable";
            return (witness.failovers > 0 && is_stable)
                .then(|| record(Witness { failovers: 0, ..witness.clone() }, text))?;
        }
        // A seal that began before this record was read may precede the last change of the voters.
        if known.etcd.sealed > Some(known.since.version?.1) {
            let sealed = ids_of(&ctrl.members);
            return record(
                Witness { sealed, ..witness.clone() },
                "records that the voters are sealed",
            );
        }
        let text = "seals the voters, so that either half can go on alone";
        Step::act(EtcdEffect::Seal, ReasonCode::AllWell, text)
    }
}
