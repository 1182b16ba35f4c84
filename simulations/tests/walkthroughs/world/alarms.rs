//! Simulates etcd's alarms. They are stored in the database, so they remain when a member is gone, and are
//! part of snapshots. A member whose database is full raises its alarm again as soon as clients write.

use super::World;
use protocol::{
    cluster::MemberId,
    observation::{Alarm, AlarmKind},
    turn::Outcome,
};
use sim_model::world::instant_raft;
use std::collections::BTreeSet;

impl World {
    /// Handles `alarm no-space|corrupt NAME|-`.
    pub(super) fn raise(&mut self, kind: &str, name: &str) {
        let kind = AlarmKind::parse(kind).expect("an alarm");
        let member = (name != "-").then(|| self.member_of(self.machine(name)));
        self.alarms.insert(Alarm { kind, member });
        self.note(name, &format!("!! alarm {}", kind.name()));
    }

    /// Handles `full NAME` and `room NAME`.
    pub(super) fn fill(&mut self, name: &str, full: bool) {
        let machine = self.machine(name);
        self.machines[machine].at_quota = full;
        self.note(name, if full { "!! full" } else { "!! room" });
    }

    fn member_of(&self, machine: usize) -> MemberId {
        self.machines[machine].dir().member.as_ref().expect("it has a member").id
    }

    pub(super) fn disarm(&mut self, alarms: &[Alarm], same_as: &[String]) -> Outcome {
        if !same_as.is_empty() && !self.differs.is_empty() {
            return Outcome::bad("the members differ");
        }
        self.alarms.retain(|alarm| !alarms.contains(alarm));
        if instant_raft::open_cluster(&self.machines).is_some() {
            let full = (0..self.machines.len()).filter(|at| self.machines[*at].at_quota);
            let raised =
                full.map(|at| Alarm { kind: AlarmKind::NoSpace, member: Some(self.member_of(at)) });
            self.alarms.extend(raised.collect::<Vec<_>>());
        }
        let kinds: BTreeSet<_> = alarms.iter().map(|alarm| alarm.kind).collect();
        let mut left = self.alarms.iter();
        assert!(left.all(|alarm| kinds.contains(&alarm.kind)), "etcd 3.5 lets writes in too early");
        Outcome::Ok
    }
}
