//! What a node does if its `ETCD_NAME` matches no seat (docs/protocol/membership.md#membership): it stops a member that was
//! removed, adds a seat for one that was added with `etcdctl`, or renames its seat. `joining` makes it a new member.

use super::restore::terms::Decided;
use crate::{
    change,
    cluster::{Seat, SeatId},
    coordinator::{
        cluster_view::{ClusterView, Step},
        operator::CommandResult,
        state::Coordinator,
    },
    limits::SLOTS_MAX,
    observation::{LogState, NodeObservation, Process},
    reason::{Reason, ReasonCode},
    registry::{Change, ClusterRecord, Phase, seat_numbers},
    time::Moment,
    turn::{MachineEffect, TableEffect},
};
use alloc::{format, string::String};

/// The placeholder seat id in the view of a node without a seat. No seat or voter uses it.
const NO_SEAT: SeatId = SeatId(SLOTS_MAX as u8);

impl Coordinator {
    /// This node's seat, or why it has none and what to do. `held`: the seat that the machine had.
    pub(crate) fn own_seat<'a>(
        &self,
        ctrl: &'a ClusterRecord,
        held: Option<&'a Seat>,
        observation: &NodeObservation,
    ) -> Result<&'a Seat, Reason> {
        let name = &self.me.name;
        if let Some(seat) = ctrl.seat_named(name) {
            return Ok(seat);
        }
        let had = observation.persistent_state.seat_id;
        if let Some(outdated) = self.outdated(ctrl) {
            // a restored backup of the table may predate this seat name
            return had.and_then(|had| ctrl.seat(had)).ok_or(outdated);
        }
        let url = self.me.location.as_ref().map(|location| &location.peer_url);
        let text = match (held, ctrl.seats.iter().find(|seat| Some(&seat.peer_url) == url)) {
            (Some(Seat { name: old, .. }), _) => format!(
                "this node is on record as {old}, but ETCD_NAME says {name}: if the node was renamed, run \
                 `requorum rename {old} {name}`; otherwise correct ETCD_NAME"
            ),
            (None, Some(Seat { name: old, .. })) => format!(
                "this node has the peer URL of {old}, but ETCD_NAME says {name}: if it replaces that machine, \
                 run `requorum join --replaces {old}`; if it was renamed, `requorum rename {old} {name}`"
            ),
            (None, None) if had.is_some() => format!(
                "{name} was removed from the cluster, so the agent does not start its etcd: to add it again, run `requorum \
                 join` on this node"
            ),
            (None, None) => format!(
                "this cluster has no member named {name}: to add this node, run `requorum join` on it; otherwise \
                 check ETCD_NAME and the prefix. A member that was added with `etcdctl` needs no command"
            ),
        };
        Err(Reason::new(ReasonCode::NoSeat, text))
    }

    /// A view that may be acted on, and lacks only this node's seat.
    pub(crate) fn view_without_seat(&self, now: Moment) -> Option<ClusterView<'_>> {
        let is_current = self.view(now).is_err_and(|why| why.code == ReasonCode::NoSeat);
        let (_, records) = self.known.table.records.as_ref().filter(|_| is_current)?;
        let (observed_at, observation) = self.known.machine.observation.as_ref()?;
        Some(ClusterView {
            now,
            core: self,
            ctrl: records.ctrl.as_ref()?,
            records,
            observation,
            observed_at: *observed_at,
            seat_id: NO_SEAT,
            mine: records.seat(NO_SEAT),
            diverged: None,
            restore: Decided::default(),
        })
    }
}

impl<'a> ClusterView<'a> {
    /// The seat that this machine had, whatever `ETCD_NAME` says.
    pub(crate) fn held_seat(&self) -> Option<&'a Seat> {
        self.records.seat_of(&self.core.me.instance, &self.observation.persistent_state)
    }

    /// This node as its settings describe it.
    pub(crate) fn configured_seat(&self) -> Option<&'a Seat> {
        self.policy().seats.iter().find(|seat| seat.name == self.core.me.name)
    }

    /// Applies boot rule 1 to a machine that has lost its seat, and stops a member that was removed. A partitioned
    /// member does not learn of its removal, and goes on serving old data.
    pub(crate) fn stop_former_member(&self) -> Option<Step> {
        let (ran, inc) = (self.observation.persistent_state.ran.as_ref()?, self.ctrl.inc);
        let mut attestations = self.records.seats.iter().filter_map(|(_, it)| it.attest.as_ref());
        let attested = attestations.any(|it| it.inc == inc && it.instance == self.core.me.instance);
        if let Some(step) = self.retire(attested) {
            return Some(step);
        }
        let runs = matches!(self.observation.process, Process::Running { .. });
        let is_over = self.is_forbidden(ran.inc) || self.ctrl.has_removed(ran.member_id);
        (runs && is_over && self.held() == Some(ran.member_id)).then_some(())?;
        Step::act(
            MachineEffect::Stop,
            ReasonCode::NoSeat,
            "stops etcd, which is no longer a member",
        )
    }

    /// Adds a seat for this node if etcd lists a member for it: a voter whose data it holds, or one at its URL that
    /// never started. The new seat does not change how a voter is counted until its agent has recorded the member.
    pub(crate) fn add_own_seat(&self) -> Option<Step> {
        let (ctrl, configured) = (self.ctrl, self.configured_seat()?);
        let at_rest = matches!(ctrl.phase, Phase::Idle | Phase::Healing)
            && ctrl.op.is_none()
            && ctrl.request.is_none();
        let runs_here = |seat: &Seat| {
            let ran = self.records.seat(seat.id).ran.as_ref();
            ran.is_some_and(|ran| {
                Some(ran.member_id) == self.held() || ran.instance == self.core.me.instance
            })
        };
        if !at_rest || ctrl.seats.iter().any(runs_here) {
            return None;
        }
        let (id, peer_url) = match self.data().log {
            LogState::Present { cluster_id, member_id } if Some(cluster_id) == ctrl.cluster_id => {
                let member = ctrl.unattended.iter().find(|it| it.id == member_id && !it.learner)?;
                (member_id, &member.peer_url)
            }
            LogState::Missing if self.is_stopped() => {
                let mut unstarted = ctrl.unattended.iter().filter(|member| !member.started);
                let member = unstarted.find(|member| member.peer_url == configured.peer_url)?;
                (member.id, &member.peer_url)
            }
            LogState::Present { .. } | LogState::Missing | LogState::Unreadable(_) => return None,
        };
        let change = self.add_seat(ctrl.clone(), configured, peer_url)?;
        let text = format!("adds a seat for {}, which is etcd's member {id}", configured.name);
        Step::act(TableEffect::Write(change), ReasonCode::NoSeat, text)
    }

    /// The next write that adds this node's seat to `after`; `None` if no number is free.
    pub(crate) fn add_seat(
        &self,
        mut after: ClusterRecord,
        configured: &Seat,
        peer_url: &str,
    ) -> Option<Change> {
        let id = self.free_number(peer_url)?;
        if self.records.seat(id).owner.is_some() {
            return Some(change::vacate(self.ctrl, id, self.records.seat(id)));
        }
        after.seats =
            after.seats_with(&[Seat { id, peer_url: peer_url.into(), ..configured.clone() }]);
        if peer_url != configured.peer_url {
            after.outdated_urls.push((id, configured.peer_url.clone()));
        }
        // A fence of the new seat must not count for a removed member that had the same seat number.
        after.intent = after.intent.filter(|intent| intent.iter().all(|it| it.seat_id != id));
        Some(change::add_seat(self.ctrl, after, id))
    }

    /// The number for a new seat at this URL; numbers of removed seats are reused. A seat that no agent has claimed and
    /// that etcd does not list comes from an old `ETCD_INITIAL_CLUSTER`, or from a `join` a moment ago. So a node that
    /// joins takes such a seat only if nothing else is free.
    fn free_number(&self, peer_url: &str) -> Option<SeatId> {
        let ctrl = self.ctrl;
        let is_claimed = |id: SeatId| self.records.seat(id).owner.is_some();
        let is_taken = |seat: &Seat| {
            let is_listed = ctrl.unattended.iter().any(|member| member.peer_url == seat.peer_url);
            is_claimed(seat.id) || (is_listed && seat.peer_url != peer_url)
        };
        let joins =
            ctrl.drift.is_none() && ctrl.unattended.iter().all(|it| it.peer_url != peer_url);
        let at_url = ctrl.seats.iter().find(|seat| seat.peer_url == peer_url).map(|seat| seat.id);
        let free = seat_numbers().filter(|id| {
            !ctrl.is_member(*id)
                && !ctrl.seat(*id).is_some_and(is_taken)
                && at_url.is_none_or(|wanted| wanted == *id)
        });
        free.min_by_key(|id| {
            let is_blocked = ctrl.intent.iter().flatten().any(|member| member.seat_id == *id);
            let displaces = joins && ctrl.seat(*id).is_some();
            let is_other = self.observation.persistent_state.seat_id != Some(*id);
            (displaces, is_blocked, is_other, is_claimed(*id))
        })
    }

    /// Renames a seat. No agent does that by itself: a copy of a machine that got another name looks the same.
    pub(crate) fn decide_rename(&self, old: &str, new: &str) -> CommandResult {
        let (ctrl, me) = (self.ctrl, &self.core.me);
        let refuse = |code, text: String| Err(Reason::new(code, text));
        let seat = ctrl.seat_named(old).ok_or_else(|| Reason::unknown_seat(old))?;
        if new != me.name {
            let text = format!(
                "ETCD_NAME is {} here: set it to {new} on {old}, restart the agent, and run this command there",
                me.name
            );
            return refuse(ReasonCode::NoSeat, text);
        }
        if ctrl.seat_named(new).is_some() {
            return refuse(ReasonCode::SeatTaken, format!("a seat named {new} already exists"));
        }
        let held = self.held_seat();
        if let Some(other) = held.filter(|held| held.id != seat.id) {
            let text = format!("this machine belongs to {}, not to {old}", other.name);
            return refuse(ReasonCode::Foreign, text);
        }
        if let Some(reason) = self.core.await_fast_pace(ctrl) {
            return Err(reason);
        }
        let (votes, timers) = (&self.core.known.votes, self.timers());
        let is_silent = held.is_some() || votes.unchanged_for(seat.id) >= timers.lin;
        if !is_silent || votes.fresh(seat.id, self.now, timers).is_some() {
            let seconds = timers.lin.0.div_ceil(1000);
            let text = format!(
                "an agent may still vote as {old}: stop it, and run this again after {seconds} s"
            );
            return refuse(self.core.not_silent(self.now, ReasonCode::SeatTaken), text);
        }
        if self.is_planned(seat.id) {
            let text = format!(
                "a restore is in progress whose plan names {old}: let the node finish it under that name"
            );
            return refuse(ReasonCode::Restoring, text);
        }
        let seats = ctrl.seats_with(&[Seat { name: new.into(), ..seat.clone() }]);
        let change = change::operator_command(ctrl, ClusterRecord { seats, ..ctrl.clone() });
        Ok((change, Reason::new(ReasonCode::Requested, format!("{old} is now called {new}"))))
    }

    /// Whether the plan has a member for this seat that no machine has started yet.
    pub(crate) fn is_planned(&self, seat_id: SeatId) -> bool {
        let ran = self.records.seat(seat_id).ran.as_ref();
        self.ctrl.is_member(seat_id) && ran.is_none_or(|ran| ran.inc < self.ctrl.inc)
    }
}
