//! Puts the agent's own starts to [`start::decide`], and keeps on disk what a gate without the stores must know
//! (docs/protocol/starting-etcd.md#who-decides).

use crate::{
    boot::StartDecision,
    coordinator::{
        cluster_view::{ClusterView, Step},
        state::Coordinator,
    },
    effect::{MachineEffect, StartEtcd},
    extension::Addition,
    observation::{MemberData, PersistentState},
    reason::{Reason, ReasonCode},
    start::{self, StartFacts, Starter, Table, Verdict},
    time::Moment,
};
use alloc::format;

/// The addition to an allowed start, or why etcd stays stopped.
pub(super) fn decide(facts: &StartFacts<'_>) -> Result<Option<Addition>, Reason> {
    match start::decide(facts) {
        Verdict::AskPeers(_) => Ok(facts.peer_check().map(|it| Addition::PeerCheck(it.into()))),
        verdict @ (Verdict::Decided(_) | Verdict::RecordFirst(..)) => match verdict.alone() {
            StartDecision::Start(_) => Ok(None),
            StartDecision::Pending(why)
            | StartDecision::Fenced(why)
            | StartDecision::Unknown(why) => {
                // `status` leaves DEGRADED out while the cluster's state is unknown.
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
            is_held: provenance.is_some_and(|it| it.is_held == Some(true)),
            provenance,
            other_dir: known.other_data_dir.as_ref(),
            name: &self.me.name,
            configured: &self.policy.seats,
            table: records.map_or(Table::Unread, |(_, it)| Table::Read(it, &known.added)),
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

    /// The addition to this start, or why etcd stays stopped.
    pub(crate) fn decide_start(&self, start: &StartEtcd) -> Result<Option<Addition>, Reason> {
        decide(&self.start_facts(Starter::Agent(start)))
    }

    /// Writes or deletes [`start::HOLD_FILE`]. A view that is not `is_current` only writes it.
    pub(crate) fn keep_hold(&self, is_current: bool) -> Option<Step> {
        let is_held = self.core.known.provenance.as_ref()?.is_held?;
        let facts = self.start_facts(Starter::AgentWithoutStores);
        if facts.state.seat_id != Some(self.seat_id) || !facts.has_table() {
            return None;
        }
        let hold = facts.hold();
        let text = match (&hold, is_held) {
            (Some(_), false) => "records on disk that etcd must not start without the lock table",
            (None, true) if is_current => {
                "records on disk that etcd may start without the lock table"
            }
            (Some(_), true) | (None, _) => return None,
        };
        let effect = MachineEffect::StoreSeat(self.ctrl.uid.clone(), self.seat_id);
        let code = if is_current { ReasonCode::Restarting } else { ReasonCode::WithoutStores };
        Step::act_with(effect, Addition::Hold(hold), code, text)
    }
}
