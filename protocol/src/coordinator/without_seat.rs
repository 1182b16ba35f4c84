//! Adds and renames seats (docs/protocol.md#added-and-renamed-seats). Both happen on a node whose `ETCD_NAME` is no
//! seat's, so they go by the records and need no view.

use crate::{
    change,
    cluster::{Seat, SeatId},
    coordinator::{cluster_view::Step, operator::CommandResult, state::Coordinator},
    effect::TableEffect,
    limits::SLOTS_MAX,
    observation::{NodeObservation, ProbeResult},
    reason::{Reason, ReasonCode},
    registry::{ClusterRecord, Phase, Records},
    time::Moment,
};
use alloc::{format, string::String};

impl Coordinator {
    /// This node's seat, or why it has none and what to do.
    pub(crate) fn own_seat<'a>(
        &self,
        ctrl: &'a ClusterRecord,
        observation: &NodeObservation,
    ) -> Result<&'a Seat, Reason> {
        let name = &self.me.name;
        if let Some(seat) = ctrl.seat_named(name) {
            return Ok(seat);
        }
        let held = observation.persistent_state.seat_id.and_then(|held| ctrl.seat(held));
        if let Some(outdated) = self.outdated(ctrl) {
            return held.ok_or(outdated); // a backup of the table may be older than the name
        }
        let url = self.me.location.as_ref().map(|location| &location.peer_url);
        let text = match held.or_else(|| ctrl.seats.iter().find(|seat| Some(&seat.peer_url) == url))
        {
            Some(Seat { name: old, .. }) => format!(
                "this node is on record as {old}, but ETCD_NAME says {name}: if the node was renamed, run \
                 `requorum rename {old} {name}`; otherwise correct ETCD_NAME"
            ),
            None => format!(
                "this cluster has no seat named {name}: check ETCD_NAME. A node that was added with `etcdctl member \
                 add` gets one once its etcd is a voter and the cluster is idle"
            ),
        };
        Err(Reason::new(ReasonCode::NoSeat, text))
    }

    /// The records, if they may be acted on, and a view lacks only this node's seat.
    pub(crate) fn records_without_seat(&self, now: Moment) -> Option<(&ClusterRecord, &Records)> {
        let is_current = self.view(now).is_err_and(|why| why.code == ReasonCode::NoSeat);
        let (_, records) = self.known.table.records.as_ref().filter(|_| is_current)?;
        Some((records.ctrl.as_ref()?, records))
    }

    /// Adds a seat for this node if it holds a voter that has none. The voter counts as before until its agent has
    /// put it on record.
    pub(crate) fn add_own_seat(&self, now: Moment) -> Option<Step> {
        let (ctrl, records) = self.records_without_seat(now)?;
        let (_, observation) = self.known.machine.observation.as_ref()?;
        let (cluster_id, member_id) = observation.data.log.owner()?;
        let mut recorded = records.seats.iter().filter_map(|(_, record)| record.ran.as_ref());
        let has_seat = recorded
            .any(|ran| ran.member_id == member_id || ran.instance == self.me.instance)
            || ctrl.voters_with_agents().any(|voter| voter.id == member_id);
        let at_rest = matches!(ctrl.phase, Phase::Idle | Phase::Healing)
            && ctrl.op.is_none()
            && ctrl.request.is_none();
        if has_seat || !at_rest || ctrl.cluster_id != Some(cluster_id) {
            return None;
        }
        if let Some(reason) = await_upgrade(ctrl, records) {
            return Some(Step::Wait(reason));
        }
        let configured = self.policy.seats.iter().find(|seat| seat.name == self.me.name)?;
        let serves = matches!(&observation.etcd, ProbeResult::Status(status)
            if status.linearizable && status.member_id == member_id);
        let peer_url = match ctrl.unattended.iter().find(|member| member.id == member_id) {
            Some(member) if !member.learner => &member.peer_url,
            None if serves && ctrl.drift.is_some() => &configured.peer_url,
            Some(_) | None => return None,
        };
        let id = free_number(ctrl, records, peer_url, observation.persistent_state.seat_id)?;
        let seat = Seat { id, peer_url: peer_url.clone(), ..configured.clone() };
        let mut after = ClusterRecord { seats: ctrl.seats_with(&[seat]), ..ctrl.clone() };
        if *peer_url != configured.peer_url {
            after.outdated_urls.push((id, configured.peer_url.clone()));
        }
        let text = format!("adds a seat for {}, which is etcd's voter {member_id}", self.me.name);
        Step::act(TableEffect::Write(change::add_seat(ctrl, after, id)), ReasonCode::NoSeat, text)
    }

    /// Renames a seat. No agent does that by itself: a copy of a machine that got another name looks the same.
    pub(crate) fn decide_rename(
        &self,
        now: Moment,
        (ctrl, records): (&ClusterRecord, &Records),
        old: &str,
        new: &str,
    ) -> CommandResult {
        let refuse = |code, text: String| Err(Reason::new(code, text));
        let seat = ctrl.seat_named(old).ok_or_else(|| Reason::unknown_seat(old))?;
        if new != self.me.name {
            let text = format!(
                "ETCD_NAME is {} here: set it to {new} on {old}, restart the agent, and run this command there",
                self.me.name
            );
            return refuse(ReasonCode::NoSeat, text);
        }
        if ctrl.seat_named(new).is_some() {
            return refuse(ReasonCode::SeatTaken, format!("a seat named {new} already exists"));
        }
        let held = self
            .known
            .machine
            .observation
            .as_ref()
            .and_then(|(_, seen)| seen.persistent_state.seat_id);
        if let Some(other) = held.and_then(|held| ctrl.seat(held)).filter(|held| held.id != seat.id)
        {
            return refuse(
                ReasonCode::Foreign,
                format!("this machine belongs to {}, not to {old}", other.name),
            );
        }
        if let Some(reason) = await_upgrade(ctrl, records) {
            return Err(reason);
        }
        if let Some(reason) = self.await_fast_pace(ctrl) {
            return Err(reason);
        }
        let (votes, timers) = (&self.known.votes, &self.policy.timers);
        let is_silent = held == Some(seat.id) || votes.unchanged_for(seat.id) >= timers.lin;
        if !is_silent || votes.fresh(seat.id, now, timers).is_some() {
            let seconds = timers.lin.0.div_ceil(1000);
            let text = format!(
                "an agent may still vote as {old}: stop it, and run this again after {seconds} s"
            );
            return refuse(self.not_silent(now, ReasonCode::SeatTaken), text);
        }
        let has_run = records.seat(seat.id).ran.as_ref().is_some_and(|ran| ran.inc >= ctrl.inc);
        if ctrl.is_member(seat.id) && !has_run {
            let text = format!(
                "a restore is in progress whose plan names {old}: let the node finish it under that name"
            );
            return refuse(ReasonCode::Restoring, text);
        }
        let seats = ctrl.seats_with(&[Seat { name: new.into(), ..seat.clone() }]);
        let change = change::operator_command(ctrl, ClusterRecord { seats, ..ctrl.clone() });
        Ok((change, Reason::new(ReasonCode::Requested, format!("{old} is now called {new}"))))
    }
}

/// Agents of the first release number the seats by the names in their own settings. After a change of the seats,
/// `attest` and `replace` would hit another member there than the one that was named.
fn await_upgrade(ctrl: &ClusterRecord, records: &Records) -> Option<Reason> {
    let is_old = |seat: &&Seat| {
        records.seat(seat.id).owner.as_ref().is_some_and(|owner| owner.location.is_none())
    };
    let name = &ctrl.seats.iter().find(is_old)?.name;
    let text = format!(
        "seats can't be added or renamed until all agents are upgraded: upgrade and restart the agent on {name}"
    );
    Some(Reason::new(ReasonCode::NoSeat, text))
}

/// The number for a new seat at this URL. A seat that no agent ever claimed and that etcd does not list comes from an
/// old `ETCD_INITIAL_CLUSTER`, and is used again. `held`: the machine's seat before the lock table was put back.
fn free_number(
    ctrl: &ClusterRecord,
    records: &Records,
    peer_url: &str,
    held: Option<SeatId>,
) -> Option<SeatId> {
    let is_other_member = |seat: &Seat| {
        seat.peer_url != peer_url
            && ctrl.unattended.iter().any(|member| member.peer_url == seat.peer_url)
    };
    let at_url = ctrl.seats.iter().find(|seat| seat.peer_url == peer_url).map(|seat| seat.id);
    (0..SLOTS_MAX as u8).map(SeatId).find(|id| {
        let is_unused = records.seat(*id).owner.is_none() && !ctrl.is_member(*id);
        let is_wanted = [held, at_url].iter().flatten().all(|wanted| wanted == id);
        is_unused && is_wanted && !ctrl.seat(*id).is_some_and(is_other_member)
    })
}
