//! Checks the evidence for fences: an attested machine is gone and a log is that of the fenced member (S5), a
//! fenced member does not start (S6), and a commit waits for members that could make it unnecessary (L2).

use super::{Fault, Sim, service::written_fence};
use crate::simulate::history::Decision;
use protocol::{
    cluster::{MemberId, quorum},
    observation::AttemptId,
    registry::{Change, Evidence, Fence, Phase, RecordChange, Records, SeatRecord},
};

impl Sim {
    /// Checks a fence that was just written (S5), or the wait before a commit (L2).
    pub(super) fn check_new_fence(&mut self, change: &Change, before: &Records, after: &Records) {
        let RecordChange::Seat { seat_id, .. } = &*change.record else {
            return self.check_waited(before, after);
        };
        let (old, new) = (before.seat(*seat_id), after.seat(*seat_id));
        let Some(fence) = written_fence(old, new) else { return };
        match fence.kind {
            Evidence::Attested => self.check_attested(new, after),
            Evidence::Consent | Evidence::DataLost => self.check_log(fence, new),
            Evidence::NeverRan => {}
        }
    }

    /// S5: an attestation fences a machine that is gone, not another one that runs the seat's member now.
    fn check_attested(&mut self, record: &SeatRecord, records: &Records) {
        let inc = records.ctrl.as_ref().map_or(0, |ctrl| ctrl.inc);
        let ran = record.ran.as_ref().filter(|ran| ran.inc == inc).map(|ran| &ran.instance);
        let owner = record.owner.as_ref().map(|owner| &owner.instance);
        let meant = self.machines.iter().find(|m| Some(&m.instance) == ran.or(owner));
        if let Some(machine) =
            meant.filter(|it| !it.terminated && !self.pods.was_succeeded(&it.instance))
        {
            let name = machine.instance.clone();
            self.fail(format!(
                "S5: {name} runs, and was fenced by an attestation about another machine"
            ));
        }
    }

    /// S5: the log in a fence was read from the member that the fence stands for.
    fn check_log(&mut self, fence: &Fence, record: &SeatRecord) {
        let machine = self.machines.iter().position(|m| m.instance == fence.instance);
        let ran = record.ran.as_ref().filter(|ran| ran.inc == fence.inc).map(|ran| ran.member_id);
        let (Some(machine), Some(ran), Some(log)) = (machine, ran, &fence.log) else { return };
        // if no agent here has read it, it came with the volume
        let read = self.history.logs_read.get(&machine).into_iter().flatten();
        let owners: Vec<MemberId> =
            read.filter(|(_, read)| read == log).map(|(member, _)| *member).collect();
        if let Some(other) = owners.last().filter(|_| !owners.contains(&ran)) {
            let name = &fence.instance;
            self.fail(format!(
                "S5: the fence of {name} for member {ran} shows the log of member {other}"
            ));
        }
    }

    /// L2: if members that are silent or show no log could make a plain restart possible, together with the
    /// intact ones, they are waited for during `timers.permanent`. A clock that jumps may shorten that.
    /// In witness mode an intact half waits for nobody, and S31 applies instead.
    fn check_waited(&mut self, before: &Records, after: &Records) {
        let (Some(old), Some(new)) = (&before.ctrl, &after.ctrl) else { return };
        let mut faults = self.options.faults.iter().map(|planned| planned.fault);
        let jumps = faults.any(|f| matches!(f, Fault::ClockJumps | Fault::ClockDrifts));
        let lasted = self.now.saturating_sub(self.history.opened_at);
        let long = lasted >= self.options.pace.timers().permanent.0 || jumps;
        // a repair of the lock table may name a later incarnation too, but restores nothing
        let commits = new.inc != old.inc && new.phase == Phase::Committed;
        if !commits || old.inc == 0 || !old.is_guarded() || long {
            return;
        }
        let of_it = |f: &&Fence| f.inc == old.inc && f.attempt == old.attempt;
        let (mut intact, mut silent) = (0, 0);
        // a voter without an agent never answers, so nobody waits for it
        for member in old.voters_with_agents() {
            let record = after.seat(member.seat_id);
            match record.fence.as_ref().filter(of_it) {
                None => silent += 1,
                Some(fence) if fence.kind != Evidence::Consent => {}
                Some(fence) if fence.log.is_none() => silent += 1,
                Some(_) if after.is_attested(member.seat_id, old.inc) => {}
                Some(_) => intact += 1,
            }
        }
        let is_failover = self.has_witness() && intact * 2 >= old.members.len();
        if !is_failover && silent > 0 && intact + silent >= quorum(old.members.len()) {
            let text =
                format!("{silent} silent and {intact} intact voters of {}", old.members.len());
            self.fail(format!(
                "L2: committed after {lasted} ms, but a restart was still possible: {text}"
            ));
        }
    }

    /// S6: a fenced member does not start while its fence may still be counted.
    pub(super) fn check_fenced_start(&mut self, machine: usize) {
        let here = &self.machines[machine];
        let Some(ran) = here.root.ran.as_ref() else { return };
        let records = self.records();
        let Some(ctrl) = records.ctrl.as_ref().filter(|ctrl| ctrl.phase == Phase::Fencing) else {
            return;
        };
        // An older copy of the table may show an attempt that is over. The abort of a later one ended it too.
        let of = AttemptId { inc: ctrl.inc, attempt: ctrl.attempt };
        let mut later = self.history.decisions.range(of..).take_while(|(id, _)| id.inc == of.inc);
        if later.any(|(_, decision)| *decision == Decision::Aborted) {
            return;
        }
        let mut fences = records.seats.iter().filter_map(|(_, record)| record.fence.as_ref());
        let bound = fences.any(|fence| {
            let current = fence.inc == ctrl.inc && fence.attempt == ctrl.attempt;
            current && fence.instance == here.instance && ran.inc == fence.inc
        });
        if bound {
            let name = here.instance.clone();
            self.fail(format!(
                "S6: {name} starts etcd although it is fenced for attempt {}",
                ctrl.attempt
            ));
        }
    }
}
