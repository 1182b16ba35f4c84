//! What an agent does while it can't use the lock table or the bucket (docs/protocol/starting-etcd.md#boot-rule, rule 2).
//!
//! etcd never depends on the stores. Without them the agent still enforces fence markers, and after `timers.alone` it
//! starts a member that this machine's own record allows. That delay only makes stale reads from a minority rarer; the
//! record and the marker alone keep the start safe.

use super::starting;
use crate::{
    boot::{self, AllowedStart, StartDecision, StoredCluster},
    coordinator::{cluster_view::Step, state::Coordinator},
    mutant::{self, Mutant},
    observation::{NodeObservation, PersistentState, Process},
    reason::{Reason, ReasonCode},
    start::{StartFacts, Starter},
    time::{Moment, Span},
    turn::{Effect, ExpectedMember, FailureKind, Lane, MachineEffect, StartEtcd, TableEffect},
};

impl Coordinator {
    /// Tests whether the stores honour conditional writes, unless that was done. Before that the agent writes
    /// nothing to them.
    pub(crate) fn prove_stores(&self) -> Option<Step> {
        if self.policy.proven || self.known.cluster.proven {
            return None;
        }
        Some(Step::Do(Effect::Table(TableEffect::ProbeStores), self.unproven()))
    }

    pub(crate) fn unproven(&self) -> Reason {
        let failure = self.known.failures.get(&Lane::LockTable);
        let why = failure.map_or("not tested yet", |failure| failure.text.as_str());
        let text = alloc::format!(
            "automation is off until the agent's test proves that both stores honour \
             conditional writes: {why}"
        );
        let is_unreachable = failure.is_some_and(|it| it.kind != FailureKind::Bad);
        let code =
            if is_unreachable { ReasonCode::StoreUnreachable } else { ReasonCode::StoresUnproven };
        Reason::new(code, text)
    }

    /// This machine's step in a turn without a view; `why` says why there is none.
    pub(crate) fn without_view(&self, now: Moment, why: &Reason) -> Option<Step> {
        let silent = matches!(
            why.code,
            ReasonCode::AgentTooOld
                | ReasonCode::Blind
                | ReasonCode::StoreUnreachable
                | ReasonCode::RecordUnreadable
                | ReasonCode::RegistryLost
                | ReasonCode::RegistryOutdated
                | ReasonCode::StoresUnproven
        );
        let observation = self.known.machine.observation.as_ref().filter(|(observed_at, _)| {
            silent
                && !self.known.machine.must_observe
                && now.since(*observed_at) <= self.policy.timers.gap
        });
        let (_, observation) = observation?;
        let state = self.remembered(observation);
        let may = boot::may_start(
            &self.me.instance,
            &observation.data,
            &state,
            &self.last_read_cluster(),
        );
        let view = self.last_view(now).ok();
        let step = match (may, observation.process) {
            (Err(StartDecision::Fenced(reason)), Process::Running { .. } | Process::Unknown) => {
                Step::act(
                    MachineEffect::Stop,
                    ReasonCode::Fenced,
                    alloc::format!("stops etcd: {reason}"),
                )
            }
            (Ok(_), Process::Stopped) if self.is_table_untried(observation) => self.try_table(),
            (Ok(may), Process::Stopped) => {
                let facts = StartFacts {
                    diverged: view.as_ref().and_then(|it| it.diverged.as_deref()),
                    ..self.start_facts(now, Starter::AgentWithoutStores, &observation.data, &state)
                };
                self.start_without_stores(now, may, &facts)
            }
            (Ok(_), _) if mutant::is(Mutant::SilenceStops) => {
                Step::act(MachineEffect::Stop, ReasonCode::WithoutStores, "the stores are silent")
            }
            (Ok(_) | Err(_), _) => None,
        };
        match step {
            None | Some(Step::Wait(_)) => view.and_then(|it| it.keep_hold(false)).or(step),
            Some(Step::Do(..)) => step,
        }
    }

    /// Only the lock table shows that a disk is an older copy. Time that has passed does not prove that it was asked.
    fn is_table_untried(&self, observation: &NodeObservation) -> bool {
        let table = &self.known.table;
        observation.persistent_state.uid.is_some() && table.records.is_none() && !table.has_failed
    }

    /// Reads the lock table before a failed request to the bucket is repeated, because both use one lane.
    fn try_table(&self) -> Option<Step> {
        self.uid().filter(|_| self.known.failures.contains_key(&Lane::LockTable))?;
        let text = "reads the lock table before it starts etcd";
        Step::act(TableEffect::ReadRecords, ReasonCode::Blind, text)
    }

    fn start_without_stores(
        &self,
        now: Moment,
        may: AllowedStart,
        facts: &StartFacts<'_>,
    ) -> Option<Step> {
        let tried = self.known.blind_since.map_or(Span(0), |since| now.since(since));
        if tried < self.policy.timers.alone
            || self.known.etcd.waits_to_start(now, &self.policy.timers)
        {
            return None;
        }
        let check = match starting::decide(facts) {
            Ok(check) => check,
            Err(refusal) => return Some(Step::Wait(refusal)),
        };
        let text = alloc::format!(
            "the agent can't act on the lock table now, and this machine's own record allows it to run incarnation {}",
            may.inc
        );
        let observation = &self.known.machine.observation.as_ref()?.1;
        if let Some(conflict) = observation.conflict.as_ref().filter(|_| may.quarantined) {
            return Step::wait(ReasonCode::SettingsConflict, conflict.clone());
        }
        let cluster_id = observation.data.log.owner().map(|(cluster_id, _)| cluster_id);
        let member_id = observation.persistent_state.ran.as_ref()?.member_id;
        let member = ExpectedMember { member_id, cluster_id };
        let start = StartEtcd { quarantined: may.quarantined, member, join: None };
        Step::act(MachineEffect::Start(start, check), ReasonCode::WithoutStores, text)
    }

    /// The cluster record that was read last, however long ago. Its decisions are final.
    fn last_read_cluster(&self) -> StoredCluster {
        let ctrl = self.known.table.records.as_ref().and_then(|(_, records)| records.ctrl.clone());
        ctrl.map_or(StoredCluster::Unread, StoredCluster::Read)
    }

    /// The highest fence marker and retired incarnation that the disk or this process has.
    fn remembered(&self, observation: &NodeObservation) -> PersistentState {
        PersistentState {
            fence_marker: observation.persistent_state.fence_marker.max(self.known.fence.marker),
            retired: observation.persistent_state.retired.max(self.known.fence.retired),
            ..(*observation.persistent_state).clone()
        }
    }

    /// Finds the cluster for a command on a machine without an agent.
    pub(crate) fn look_for_cluster(&self) -> Option<Step> {
        let text = "looks for a cluster under this prefix";
        Step::act(TableEffect::Discover, ReasonCode::Blind, text)
            .filter(|_| self.known.cluster.discovered.is_none())
    }
}
