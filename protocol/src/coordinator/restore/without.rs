//! `requorum restore --without`: attests machines that are gone, and restores the cluster on the others
//! (docs/protocol/attempts.md#restoring-on-fewer-nodes).
//!
//! Everything is checked before the first write. The attestations come first, and the request last.

use crate::{
    change,
    cluster::{Seat, SeatId},
    coordinator::{
        cluster_view::{ClusterView, Step},
        operator::{CommandResult, change_target},
    },
    fence,
    limits::REVISION_END,
    plan::loss_text,
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Phase, Proposal, RestoreRequest, Upload},
    vote::Health,
};
use alloc::{format, string::String, vec::Vec};

impl ClusterView<'_> {
    /// The next write of the command.
    pub(crate) fn decide_restore_without(
        &self,
        names: &[String],
        request: RestoreRequest,
    ) -> CommandResult {
        let (ctrl, list) = (self.ctrl, names.join(", "));
        let seat_id =
            |name: &String| Ok(ctrl.seat_named(name).ok_or_else(|| Reason::unknown_seat(name))?.id);
        let gone = names.iter().map(seat_id).collect::<Result<Vec<SeatId>, Reason>>()?;
        if ctrl.inc == 0 {
            let text = "the cluster was not created yet, so there is nothing to restore: `requorum status` shows what it waits for";
            return Err(Reason::new(ReasonCode::NotFounded, text));
        }
        let is_out = |id: &SeatId| self.is_vacant(*id) && !ctrl.is_member(*id);
        if gone.iter().all(is_out) && ctrl.parked.is_none() && request.source.is_none() {
            return Ok(self.unchanged(format!("the agents already go on without {list}")));
        }
        self.await_votes()?;
        let rest = self.check_rest(&gone, &request).map_err(|why| self.unless_unheard(why))?;
        // A node may have failed between its `join` and the claim of its seat. It has no member to fence.
        let is_unclaimed = |id: SeatId| {
            let starter = self.records.seat(id).starter(ctrl.inc);
            starter.is_none() && !ctrl.is_member(id) && self.vote(id).is_none()
        };
        let is_open = |id: &&SeatId| {
            !is_out(id) && !is_unclaimed(**id) && !self.records.is_attested(**id, ctrl.inc)
        };
        let attest =
            |id: &SeatId| self.decide_attest(*id, request.by.clone(), request.because.clone());
        let attestations =
            gone.iter().filter(is_open).map(attest).collect::<Result<Vec<_>, _>>()?;
        let source = request.source.or_else(|| ctrl.named_source().cloned());
        let text = format!(
            "the cluster will be restored on {}, without {list}. If one of those machines runs etcd again, there \
             may be two clusters. {}",
            Vec::from_iter(rest.iter().map(|seat| seat.name.as_str())).join(", "),
            self.loss_without(source.as_deref())
        );
        let change = match attestations.into_iter().next() {
            Some((attestation, _)) => attestation,
            None => change::operator_command(
                ctrl,
                self.with_request(RestoreRequest { rollback: false, source, ..request }),
            ),
        };
        Ok((change, Reason::new(ReasonCode::Requested, text)))
    }

    /// Makes a refusal for missing nodes temporary while this agent has yet to read its own first votes.
    fn unless_unheard(&self, refusal: Reason) -> Reason {
        let is_starting = !self.policy().observes
            && self.vote(self.seat_id).is_none()
            && self.mine.owner.as_ref().is_some_and(|it| it.instance == self.core.me.instance);
        if is_starting
            && matches!(refusal.code, ReasonCode::MinMembers | ReasonCode::EvidenceMissing)
        {
            return Reason::new(
                ReasonCode::Pace,
                "this node's agent has not voted yet: run this again in a moment",
            );
        }
        refusal
    }

    /// The nodes on which the cluster would be restored, or why it would not be.
    fn check_rest(&self, gone: &[SeatId], request: &RestoreRequest) -> Result<Vec<Seat>, Reason> {
        if self.quorum_is_proven() {
            let text = "etcd has a quorum, so nothing has to be restored: to take a member out, run `requorum \
                        remove NAME`";
            return Err(self.unless_just_failed(gone, Reason::new(ReasonCode::QuorumAlive, text)));
        }
        if let Some(Step::Wait(paused)) = self.paused() {
            return Err(paused);
        }
        if let Some(all) = self.describe_diverged() {
            let text = format!(
                "data has diverged from the cluster's history on {all}: run `requorum attest NAME --because \
                 TEXT` for each machine that is gone, and then follow `requorum status`"
            );
            return Err(Reason::new(ReasonCode::Foreign, text));
        }
        self.check_named_source(request)?;
        let is_silent = |id: SeatId| {
            let is_gone = gone.contains(&id) || self.records.is_attested(id, self.ctrl.inc);
            self.ctrl.is_member(id) && !is_gone && self.vote(id).is_none()
        };
        let silent = self.about_seats(|id| is_silent(id).then_some("its agent is not voting"));
        if let Some(silent) = silent {
            let text = format!("{silent}. Bring these nodes back, or name them in --without too");
            return Err(Reason::new(ReasonCode::EvidenceMissing, text));
        }
        if self.ctrl.opened && self.is_restart_enough() {
            let text = "enough members have their data, so the agents start them again and restore nothing";
            return Err(self.unless_just_failed(gone, Reason::new(ReasonCode::Recoverable, text)));
        }
        let rest = self.new_seats(None);
        if rest.is_empty() {
            let text = format!("no node is left for a restore. {}", self.left_out(None));
            return Err(Reason::new(ReasonCode::MinMembers, text));
        }
        Ok(rest)
    }

    /// The cluster record with `request` added to the open attempt, if any. If a committed restore has not opened yet,
    /// for example because it waits for missing machines, a new attempt begins.
    pub(crate) fn with_request(&self, request: RestoreRequest) -> ClusterRecord {
        let after = if self.ctrl.opened || self.ctrl.phase == Phase::Fencing {
            ClusterRecord { parked: None, ..self.ctrl.clone() }
        } else {
            change_target(change::start_fencing(self.ctrl))
        };
        let scope = after.voters_with_agents().map(|member| member.seat_id).collect();
        let attempt = (after.phase == Phase::Fencing).then_some(after.attempt);
        let request = Some(RestoreRequest { scope, attempt, ..request });
        ClusterRecord { request, ..after }
    }

    /// What the nodes that are left would keep and lose, as far as the last votes show.
    pub(crate) fn expected_restore(&self) -> Option<Proposal> {
        let rest = self.new_seats(None);
        let usable =
            rest.iter().filter(|it| fence::may_supply_data(self.ctrl, self.records, it.id));
        let votes = usable.filter_map(|seat| self.vote(seat.id));
        let has_data = [Health::NoQuorum, Health::Stopped, Health::StoppedByOperator];
        let survivors = votes.filter(|it| it.inc == self.ctrl.inc && has_data.contains(&it.health));
        let revision = survivors.map(|vote| vote.revision).max().max(self.saved_revision())?;
        let revision = revision.min(REVISION_END);
        Some(Proposal { revision, loss: self.latest_revision().saturating_sub(revision) })
    }

    fn loss_without(&self, named: Option<&str>) -> String {
        if let Some(key) = named {
            return format!("All writes after the snapshot {key} are lost");
        }
        let Some(Proposal { revision, loss }) = self.expected_restore() else {
            let text = if self.local_source().is_some_and(|it| it.upload != Upload::Done) {
                "The survivor has not uploaded its data, so all writes since the newest snapshot in the bucket \
                 may be lost; if that snapshot predates the last restore, `requorum status` first asks for approval"
            } else {
                "No remaining node has current data, so the newest snapshot is restored, and later writes are lost"
            };
            return text.into();
        };
        // A vote lacks the last writes and saves, and does not show whether a lost member's database is left.
        format!(
            "Writes up to revision {revision} are kept; later ones that reached only those machines are lost (by the last votes, {}{})",
            loss_text(loss),
            if loss > 0 { ", unless the bucket or a remaining node has more" } else { "" }
        )
    }
}
