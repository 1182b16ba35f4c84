//! Checks the invariants of states (`docs/protocol.md#invariants`). `turn_invariants` checks those of turns, and
//! `writes` those of single writes.
//!
//! In: a state. Out: the name of the invariant that it breaks. All quorums are counted here again
//! from the machines themselves, without the coordinator's own functions, which may be wrong.

use super::{
    coverage::{Coverage, bit_if},
    etcd::Member,
    machine::ModelMachine,
    world::{Facts, State, World},
};
use protocol::{
    boot::StartDecision,
    cluster::{MemberId, quorum},
    registry::{ClusterRecord, Evidence, Fence, Phase, Records, SeatRecord},
    start::{self, StartFacts, Starter, Table, Verdict},
};

pub(super) const OLD_QUORUM: &str = "S1 no old quorum";
pub(super) const LOG_COVERAGE: &str = "S2 every committed entry is in a fenced log";
pub(super) const SINGLE_DECISION: &str = "S4 an attempt has one outcome";
pub(super) const EVIDENCE: &str = "S5 a fenced member is stopped and can't start again";
pub(super) const THRESHOLD: &str = "S7 the fences block the recorded voters";
pub(super) const RECOVERABLE: &str = "S8 no restore while a plain restart suffices";
pub(super) const TOKEN: &str = "S9 no write of an earlier leader is applied";
pub(super) const PLAN: &str = "S10 each member belongs to the recorded plan";
pub(super) const MONOTONE: &str = "S11 incarnations and attempts never fall";
pub(super) const SOURCE: &str = "S12 a recorded salvage is not ignored";
pub(super) const EARLY_CLIENT: &str = "S14 no client before OPEN, no OPEN while contents differ";
pub(super) const LINEAGE: &str = "S15 the snapshot is of this cluster and incarnation";
pub(super) const PAUSED: &str = "S19 nothing begins while paused";
pub(super) const SEAT: &str = "S22 only the owner of a seat writes its record";
pub(super) const SILENCE: &str = "S26 silence counts only at the fast pace";

impl World {
    /// The situations that a state shows.
    pub(super) fn coverage_of(&self, state: &State) -> u64 {
        let ctrl = self.ctrl(state);
        let records = self.records(state);
        let machines: Vec<&ModelMachine> =
            self.present(state).into_iter().map(|at| self.machine(state, at)).collect();
        let runs = running(&machines).filter(|(_, member)| member.inc == ctrl.inc).count();
        let fenced = |kind| {
            let fences = records.seats.iter().filter_map(|(_, record)| record.fence.as_ref());
            fences.into_iter().any(|fence| fence.kind == kind)
        };
        let whole = runs >= quorum(self.sub.members);
        let bound = machines.iter().any(|machine| machine.is_forbidden(ctrl.inc));
        let moved = machines.iter().skip(self.sub.members);
        let taken_over = moved.filter_map(|machine| machine.running()).any(|it| it.inc == 1);
        let aborted = ctrl.aborted.is_some();
        bit_if(Coverage::Opened, ctrl.inc > 1 && ctrl.opened)
            | bit_if(Coverage::Healed, ctrl.inc > 1 && ctrl.phase == Phase::Idle)
            | bit_if(Coverage::Aborted, aborted)
            | bit_if(Coverage::RunsAgain, aborted && ctrl.inc == 1 && whole && !bound)
            | bit_if(Coverage::Consented, fenced(Evidence::Consent))
            | bit_if(Coverage::LostData, fenced(Evidence::DataLost))
            | bit_if(Coverage::Acknowledged, state.acked > 0)
            | bit_if(Coverage::Paused, ctrl.paused.is_some())
            | bit_if(
                Coverage::FewerNodes,
                ctrl.inc > 1 && ctrl.members.len() < quorum(ctrl.seats.len()),
            )
            | bit_if(
                Coverage::LeavingInterrupted,
                ctrl.op.is_some() && ctrl.phase == Phase::Fencing,
            )
            | bit_if(Coverage::TakenOver, taken_over)
            | bit_if(Coverage::Reseated, records.seats.iter().any(|(_, record)| record.gen_ > 1))
    }

    /// The invariant that a state breaks, and the situations that it shows. Computed once for all states
    /// with the same facts.
    pub(super) fn checked(&mut self, state: &State) -> (Option<&'static str>, u64) {
        let facts = Facts { table: state.table, machines: state.machines, acked: state.acked };
        if let Some(known) = self.checked.get(&facts) {
            return *known;
        }
        let checked = (self.check_state(state), self.coverage_of(state));
        self.checked.insert(facts, checked);
        checked
    }

    fn check_state(&self, state: &State) -> Option<&'static str> {
        let ctrl = self.ctrl(state);
        let machines: Vec<&ModelMachine> =
            self.present(state).into_iter().map(|at| self.machine(state, at)).collect();
        if old_quorum(&machines, ctrl.inc) {
            return Some(OLD_QUORUM);
        }
        if let Some(broken) = self.check_kept(state).or_else(|| self.check_sign_offs(state)) {
            return Some(broken);
        }
        if self.sub.has_witness()
            && let Some(broken) = self.check_failover(state).or_else(|| self.check_absence(state))
        {
            return Some(broken);
        }
        if self.lost_entry(state, &machines) {
            return Some(LOG_COVERAGE);
        }
        for (machine, member) in running(&machines) {
            if member.inc > ctrl.inc
                || (member.inc == ctrl.inc && Some(member.cluster) != ctrl.cluster_id)
                || (member.inc == ctrl.inc && !self.is_of_source(ctrl, member))
            {
                return Some(PLAN);
            }
            let open = machine.run.as_ref().is_some_and(|run| !run.quarantined);
            if open && member.inc == ctrl.inc && !ctrl.opened {
                return Some(EARLY_CLIENT);
            }
        }
        let records = self.records(state);
        let escapes = |it: &&ModelMachine| is_fenced(it, ctrl, records) && pod_may_start(it, ctrl);
        machines.iter().any(escapes).then_some(EVIDENCE)
    }

    fn is_of_source(&self, ctrl: &ClusterRecord, member: &Member) -> bool {
        let Some(source) = &ctrl.source else { return true };
        let Some(pin) = &source.object else { return true };
        let content = self.objects.content(&pin.sha256);
        content == Some(member.base) && member.revision == source.revision + source.bump
    }

    /// S2: whether a write of the first incarnation was acknowledged and no fenced member has it. Only in
    /// witness mode is a disk lost after clients have written. With two voters it had every acknowledged write.
    fn lost_entry(&self, state: &State, machines: &[&ModelMachine]) -> bool {
        let ctrl = self.ctrl(state);
        if ctrl.inc == 1 || state.acked == 0 {
            return false;
        }
        let has = |fence: &Fence| {
            let machine = machines.iter().find(|machine| machine.instance == fence.instance);
            let member = machine.and_then(|machine| machine.member());
            member.map_or_else(|| self.sub.has_witness(), |member| member.entries >= state.acked)
        };
        !fences(self.records(state), 1, ctrl.attempt).iter().any(|(_, fence)| has(fence))
    }
}

pub(super) fn running<'a>(
    machines: &[&'a ModelMachine],
) -> impl Iterator<Item = (&'a ModelMachine, &'a Member)> {
    machines.iter().filter_map(|machine| Some((*machine, machine.running()?)))
}

/// S1 in its strong form: some member of an incarnation that is over goes by a configuration of which a
/// quorum runs or may start without the stores. Those that have sealed its removal do not count.
fn old_quorum(machines: &[&ModelMachine], inc: u64) -> bool {
    let lives = |machine: &&&ModelMachine| machine.running().is_some() || machine.is_startable();
    let living: Vec<&Member> = machines
        .iter()
        .filter(lives)
        .filter_map(|machine| machine.member())
        .filter(|member| member.inc < inc)
        .collect();
    living.iter().any(|member| {
        let voters = &member.voters;
        let ignores_it =
            |other: &Member| other.other_voters.is_none() && !other.voters.contains(&member.id);
        let is_live = |id: &&MemberId| {
            living.iter().any(|other| {
                other.id == **id && other.cluster == member.cluster && !ignores_it(other)
            })
        };
        voters.iter().filter(is_live).count() >= quorum(voters.len())
    })
}

/// Whether the machine wrote a fence that no abort has ended, and has no member of a later incarnation yet.
fn is_fenced(machine: &ModelMachine, ctrl: &ClusterRecord, records: &Records) -> bool {
    let mut fences = records.seats.iter().filter_map(|(_, record)| record.fence.as_ref());
    fences.any(|fence| {
        fence.instance == machine.instance
            && fence.kind != Evidence::Attested
            && ctrl.aborted.is_none_or(|aborted| aborted.attempt < fence.attempt)
            && machine.member().is_none_or(|member| member.inc <= fence.inc)
    })
}

/// Whether the gate of a static pod would start etcd, alone or by its agent's answer. The manifest is that of
/// `kubeadm join`, with which an empty member takes its old id. Agents founded the cluster, so no etcd ran at setup.
fn pod_may_start(machine: &ModelMachine, ctrl: &ClusterRecord) -> bool {
    let data = machine.data();
    let state = machine.memory();
    let starts = |facts: &StartFacts<'_>| {
        // The peers may let an empty member in.
        matches!(
            start::decide(facts),
            Verdict::Decided(StartDecision::Start(_)) | Verdict::AskPeers(_)
        )
    };
    let pod = |agent_agrees| {
        let starter = Starter::Pod { joins: true, ran_at_setup: false, agent_agrees };
        starts(&StartFacts::new(starter, &machine.instance, &data, &state))
    };
    let records = Records { ctrl: Some(ctrl.clone()), ..Records::default() };
    let node = ctrl.seats.iter().find(|seat| usize::from(seat.id.0) == machine.seat);
    let agent_agrees = node.is_some_and(|node| {
        let mut facts =
            StartFacts::new(Starter::Gate { joins: true }, &machine.instance, &data, &state);
        (facts.name, facts.configured) = (&node.name, &ctrl.seats);
        facts.table = Table::Read(&records);
        starts(&facts)
    });
    !machine.gone && (pod(false) || (agent_agrees && pod(true)))
}

/// The fences of one attempt, with the records of their seats.
pub(super) fn fences(records: &Records, inc: u64, attempt: u64) -> Vec<(&SeatRecord, &Fence)> {
    let seats = records.seats.iter().map(|(_, record)| record);
    seats
        .filter_map(|record| Some((record, record.fence.as_ref()?)))
        .filter(|(_, fence)| fence.inc == inc && fence.attempt == attempt)
        .collect()
}
