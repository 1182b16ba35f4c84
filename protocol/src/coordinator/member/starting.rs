//! Puts the agent's own starts to [`start::decide`], and keeps on disk what later starts must know
//! (docs/protocol/starting-etcd.md#who-decides).

use crate::{
    boot::StartDecision,
    cluster::{SeatId, quorum},
    coordinator::{
        cluster_view::{ClusterView, Step},
        state::Coordinator,
    },
    observation::{MemberData, PersistentState},
    provenance::{Hold, PeerCheck},
    reason::{Reason, ReasonCode},
    start::{self, StartFacts, Starter, Table, Verdict},
    time::Moment,
    turn::{MachineEffect, StartEtcd},
    vote::Health,
};
use alloc::{boxed::Box, format};

/// The check of the peers that an allowed start needs, or why etcd stays stopped.
pub(super) fn decide(facts: &StartFacts<'_>) -> Result<Option<Box<PeerCheck>>, Reason> {
    match start::decide(facts) {
        Verdict::AskPeers(_) => Ok(facts.peer_check().map(Box::new)),
        verdict @ (Verdict::Decided(_) | Verdict::RecordFirst(..)) => match verdict.alone() {
            StartDecision::Start(_) => Ok(None),
            StartDecision::Pending(why)
            | StartDecision::Fenced(why)
            | StartDecision::Unknown(why) => {
                // Each cause of a hold is another history or a clone.
                let is_held = facts.why_held().is_some();
                let code = if is_held { ReasonCode::Foreign } else { ReasonCode::Degraded };
                Err(Reason::new(code, format!("etcd stays stopped, because {why}")))
            }
        },
    }
}

impl Coordinator {
    /// What this agent has read last, however long ago.
    pub(super) fn start_facts<'a>(
        &'a self,
        now: Moment,
        starter: Starter<'a>,
        data: &'a MemberData,
        state: &'a PersistentState,
    ) -> StartFacts<'a> {
        let known = &self.known;
        let provenance = known.provenance.as_deref();
        let records = known.table.records.as_ref();
        StartFacts {
            held_for: provenance.and_then(|it| it.hold.reason()),
            has_signed_off: self.volume.as_ref().is_some_and(|it| it.marker.is_some()),
            provenance,
            other_dir: known.other_data_dir.as_ref(),
            name: &self.me.name,
            configured: &self.policy.seats,
            table: records.map_or(Table::Unread, |(_, it)| Table::Read(it)),
            had_quorum: known
                .etcd
                .reached
                .is_some_and(|(_, at)| now.since(at) < self.policy.timers.lin),
            ..StartFacts::new(starter, &self.me.instance, data, state)
        }
    }
}

impl ClusterView<'_> {
    fn start_facts<'a>(&'a self, starter: Starter<'a>) -> StartFacts<'a> {
        let state = &self.observation.persistent_state;
        let facts = self.core.start_facts(self.now, starter, self.data(), state);
        StartFacts { diverged: self.diverged.as_deref(), ..facts }
    }

    /// The check of the peers that this start needs, or why etcd stays stopped.
    pub(crate) fn decide_start(&self, start: &StartEtcd) -> Result<Option<Box<PeerCheck>>, Reason> {
        decide(&self.start_facts(Starter::Agent(start)))
    }

    /// Writes or deletes [`start::HOLD_FILE`]. A view that is not `is_current` only writes it.
    pub(crate) fn keep_hold(&self, is_current: bool) -> Option<Step> {
        let found = &self.core.known.provenance.as_ref()?.hold;
        let facts = self.start_facts(Starter::AgentWithoutStores);
        if facts.state.seat_id != Some(self.seat_id) || !facts.has_table() {
            return None;
        }
        let hold = facts.hold();
        let text = match (&hold, found) {
            (Some(_), Hold::Absent) => "records on disk that etcd must not start",
            (None, Hold::Because(_)) if is_current && self.may_end_hold() => {
                "records on disk that etcd may start again"
            }
            (_, Hold::NotKept | Hold::Absent | Hold::Because(_)) => return None,
        };
        let code = if is_current { ReasonCode::Restarting } else { ReasonCode::WithoutStores };
        Step::act(MachineEffect::StoreHold(hold), code, text)
    }

    /// The lock table shows nothing of peers without an agent. So a quorum must vouch for the recorded history, or all
    /// other voters be accounted for. An agent with diverged data votes `unknown`.
    fn may_end_hold(&self) -> bool {
        use Health::{DataLost, Healthy, NoQuorum, Stopped, StoppedByOperator};
        let health = |id| self.vote(id).filter(|it| it.inc == self.ctrl.inc).map(|it| it.health);
        let vouches = |id: &SeatId| {
            *id == self.seat_id
                || matches!(health(*id), Some(Healthy | NoQuorum | Stopped | StoppedByOperator))
        };
        let is_gone =
            |id| health(id) == Some(DataLost) || self.records.is_attested(id, self.ctrl.inc);
        let voters = || self.ctrl.members.iter().map(|it| it.seat_id);
        // It was held as a possible clone, and must be able to take part in a failover.
        let has_moved = self.ctrl.seat(self.seat_id).is_some_and(|it| self.new_url(it).is_some());
        has_moved
            || self.diverged.is_some() // and so have all others
            || self.quorum_is_proven()
            || voters().filter(vouches).count() >= quorum(self.ctrl.members.len())
            || voters().all(|id| vouches(&id) || is_gone(id))
    }
}
