//! Simulates etcd's alarms. They are stored in etcd's database, so they outlive members and are part of
//! snapshots, and clients can't write until they are disarmed. Agents disarm them once the cause is gone, or
//! ask an operator to.

use super::{Planned, Sim, faults::FollowUp};
use protocol::{
    cluster::ClusterId,
    observation::{Alarm, AlarmKind},
    reason::ReasonCode,
    turn::{EtcdEffect, Outcome},
};
use std::collections::BTreeSet;

/// The quota of every database, in bytes.
pub(super) const QUOTA: u64 = 1000;

impl Sim {
    /// A member's database reaches its quota until it is compacted, or etcd reports a member as corrupt.
    pub(super) fn inject_alarm(&mut self, machine: usize, Planned { duration, pick, .. }: Planned) {
        if pick % 3 == 0 {
            return self.raise_alarm(machine, AlarmKind::Corrupt);
        }
        self.machines[machine].at_quota = true;
        self.follow_up(duration * 4, FollowUp::CompactDatabase(machine));
        self.raise_alarm(machine, AlarmKind::NoSpace);
    }

    fn raise_alarm(&mut self, machine: usize, kind: AlarmKind) {
        let serves = self.is_linearizable(machine);
        let Some((_, state)) = self.machines[machine].running().filter(|_| serves) else { return };
        let (cluster, member) = (state.cluster, Some(state.id));
        self.alarms.entry(cluster).or_default().insert(Alarm { kind, member });
    }

    pub(super) fn alarms_of(&self, cluster: ClusterId) -> BTreeSet<Alarm> {
        self.alarms.get(&cluster).cloned().unwrap_or_default()
    }

    /// Whether etcd accepts a client's write. If a member's database is at its quota, the write raises the
    /// alarm again.
    pub(super) fn takes_writes(&mut self, leader: usize) -> bool {
        let Some((_, state)) = self.machines[leader].running() else { return false };
        let cluster = state.cluster;
        let full: Vec<usize> = (0..self.machines.len())
            .filter(|at| self.machines[*at].at_quota)
            .filter(|at| self.machines[*at].running().is_some_and(|(_, it)| it.cluster == cluster))
            .collect();
        for machine in full {
            self.raise_alarm(machine, AlarmKind::NoSpace);
        }
        self.alarms_of(cluster).is_empty()
    }

    pub(super) fn disarm(&mut self, machine: usize, effect: &EtcdEffect) -> Outcome {
        let Some((_, state)) = self.machines[machine].running() else {
            return Outcome::unavailable("etcd does not answer");
        };
        let (cluster, id) = (state.cluster, state.id);
        if let (EtcdEffect::Disarm { alarms, .. }, Some(raised)) =
            (effect, self.alarms.get_mut(&cluster))
        {
            raised.retain(|alarm| !alarms.contains(alarm));
            let own = |alarm: &Alarm| alarm.kind == AlarmKind::NoSpace && alarm.member == Some(id);
            let knows = self.now > self.history.last_fault_at + 2_000 * self.options.pace.stretch();
            if alarms.iter().any(own) && self.machines[machine].at_quota && knows {
                self.fail("an alarm was disarmed although its cause remains".to_owned());
            }
            self.history.count("disarmed");
        }
        Outcome::Ok
    }

    /// An operator disarms the alarms that no agent can clear, because it can't prove that the cause is gone:
    /// members were restored from the same snapshot, there are alarms of two kinds, or a member is missing
    /// that has to be compared.
    pub(super) fn disarm_by_hand(&mut self) {
        let asked = self.agents.iter().any(|agent| {
            let reported = agent.reasons.iter().any(|reason| reason.code == ReasonCode::EtcdAlarm);
            let now = self.machines[agent.machine].moment(self.now);
            let by_hand = || {
                let status = agent.coordinator.status(now);
                status.is_ok_and(|status| status.alarms.iter().any(|raised| raised.by_hand))
            };
            reported && (self.options.lost_for_good > 0 || by_hand())
        });
        if asked {
            self.say("op", "disarms all alarms");
            self.alarms.clear();
        }
    }
}
