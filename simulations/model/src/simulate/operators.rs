//! Simulates operators: they ask for restores and replacements, pause the agents, attest machines and answer
//! attempts.
//!
//! They attest what the cloud's API reports as gone, and that may be false. An attestation has to be true
//! (A7), so a machine that still exists is destroyed then.

use super::{Fault, Planned, Sim, faults::FollowUp};
use crate::world::machine::Machine;
use protocol::{
    cluster::{Instance, SeatId},
    coordinator::THE_CLOUD,
    manifest::Manifest,
    observation::InstanceState,
    registry::{ApprovalReason, RestoreRequest, SeatRecord, WaitingFor},
    source,
    turn::{Command, Outcome},
};

const BY: &str = "op";

impl Sim {
    pub(super) fn inject_command(&mut self, planned: Planned) {
        let seats = self.options.members as u64;
        let seat_id = SeatId(u8::try_from(planned.pick / 11 % seats).unwrap_or(0));
        let command = match planned.fault {
            Fault::Pause => {
                self.follow_up(planned.duration, FollowUp::Unpause);
                Command::Pause { because: because(), until: None }
            }
            Fault::Restore => Command::Restore(request(false)),
            Fault::Rollback => {
                Command::Restore(RestoreRequest { source: self.other_source(), ..request(true) })
            }
            Fault::Replace => Command::Replace { seat_id, because: because() },
            Fault::Save => Command::Save,
            Fault::Attest => {
                let gone = self.reported_gone();
                let Some(seat_id) = gone.get(planned.pick as usize % gone.len().max(1)) else {
                    return;
                };
                Command::Attest { seat_id: *seat_id, by: BY.to_owned(), because: because() }
            }
            Fault::Answer => match self.operators_answer() {
                Some(command) => command,
                None => return,
            },
            _ => Command::Abort,
        };
        self.send_command(command);
    }

    /// The snapshot with which an operator replaces a restore that has not let clients in.
    fn other_source(&self) -> Option<String> {
        let records = self.records();
        let ctrl = records.ctrl.as_ref().filter(|ctrl| source::lineage(ctrl) < ctrl.inc)?;
        let all = self.bucket.manifests(source::lineage(ctrl), self.now, &[]);
        all.iter().rfind(|it| it.doubt.is_none()).map(Manifest::key)
    }

    /// Needed after members were changed by hand, because no restore begins by itself then.
    pub(super) fn ask_for_a_restore(&mut self) {
        self.send_command(Command::Restore(request(false)));
    }

    /// The answer to an attempt that waits for approval, if there is one: it is approved, or now and then a
    /// doubtful snapshot is adopted.
    pub(super) fn operators_answer(&mut self) -> Option<Command> {
        let records = self.records();
        let ctrl = records.ctrl.as_ref()?;
        let doubts = ctrl.parked == Some(WaitingFor::Approval(ApprovalReason::Doubt));
        // without any other source, the doubtful snapshot is always adopted
        let alone = ctrl.parked == Some(WaitingFor::Approval(ApprovalReason::NoSource));
        if alone && ctrl.named_source().is_some() {
            return Some(Command::Abort);
        }
        let inc = source::lineage(ctrl);
        let of_it = |manifest: &&Manifest| manifest.inc == inc && manifest.doubt.is_some();
        let all = self.history.manifests.iter().map(|(_, manifest)| manifest);
        let all = all.filter(|it| !self.unsent.contains(&it.sha256)); // the command takes a key in the bucket
        let newest = all.filter(of_it).max_by_key(|manifest| manifest.revision);
        let newest =
            newest.cloned().or_else(|| alone.then(|| self.copy_doubtful_predecessor(ctrl))?);
        let newest = newest.map(|newest| (newest.sha256, newest.inc));
        if let Some((sha256, inc)) = newest.filter(|_| alone || (doubts && self.rng.bool())) {
            self.history.count("adopted");
            return Some(Command::Adopt {
                sha256,
                inc,
                by: BY.to_owned(),
                because: because(),
                unix_time: None,
            });
        }
        if alone {
            return Some(Command::Abort); // the next attempt may read data that this one could not
        }
        let asks = matches!(ctrl.parked, Some(WaitingFor::Approval(_)));
        asks.then_some(Command::Approve { attempt: ctrl.attempt })
    }

    /// The seats whose machine the cloud's API reports as gone. Some of these reports are false, either way.
    fn reported_gone(&mut self) -> Vec<SeatId> {
        let (gone, error_rate) = (self.gone_for_good(), self.options.rates.cloud);
        let seats: Vec<SeatId> = self.seats().iter().map(|seat| seat.id).collect();
        seats
            .into_iter()
            .filter(|seat_id| gone.contains(seat_id) != self.chance(error_rate))
            .collect()
    }

    /// The answer of the cloud's API. It may still list a terminated machine, or not list a running one, but
    /// never reports a running one as terminated.
    pub(super) fn call_cloud(&mut self, doubted: &[Instance]) -> Outcome {
        if self.chance(self.options.rates.refused) {
            return Outcome::unavailable("the cloud does not answer");
        }
        let mut states = Vec::new();
        for instance in doubted {
            let it = self.machines.iter().find(|machine| machine.instance == *instance);
            let gone = it.is_some_and(|machine| machine.terminated);
            let state = match (gone, self.chance(self.options.rates.cloud)) {
                (true, false) => InstanceState::Terminated,
                (false, true) => InstanceState::Unlisted,
                (true, true) | (false, false) => InstanceState::Present,
            };
            states.push((instance.clone(), state));
        }
        Outcome::InstanceStates(states, None)
    }

    /// The seats whose machine was terminated: the one that ran the member of this incarnation, or was going
    /// to.
    pub(super) fn gone_for_good(&self) -> Vec<SeatId> {
        let records = self.records();
        let inc = records.ctrl.as_ref().map_or(0, |ctrl| ctrl.inc);
        let gone = |record: &SeatRecord| {
            let meant = record.starter(inc);
            // its id may have been changed before
            let is_it = |machine: &&Machine| {
                let id = machine.instance.0.trim_end_matches('*');
                meant.is_some_and(|meant| meant.0.trim_end_matches('*') == id)
            };
            self.machines.iter().find(is_it).is_some_and(|machine| machine.terminated)
        };
        let seats = self.seats().into_iter().map(|seat| seat.id);
        seats.filter(|seat_id| gone(records.seat(*seat_id))).collect()
    }

    /// An attestation was recorded. If the machine still exists, it is destroyed.
    pub(super) fn attested(&mut self, old: &SeatRecord, new: &SeatRecord) {
        let Some(attest) = &new.attest else { return };
        self.history.count("attested");
        let successor = old.owner.as_ref().filter(|_| old.owner != new.owner);
        let gone = successor.map_or(&attest.instance, |owner| &owner.instance);
        let named = |at: &usize| self.machines[*at].instance == *gone;
        let Some(machine) = (0..self.machines.len()).find(named) else { return };
        if !self.machines[machine].terminated && attest.by == THE_CLOUD && successor.is_none() {
            return self.fail(format!(
                "S5: {} runs, and an agent attested it in the cloud's name",
                attest.instance
            ));
        }
        if !self.machines[machine].terminated {
            let name = self.machines[machine].instance.0.clone();
            self.say(&name, "is destroyed, as the operator said");
            self.destroy(machine);
            // the attestation was sent before the faults ended, so the machine is replaced
            if self.faults_ended {
                self.refill(machine);
            }
        }
    }
}

pub(super) fn because() -> String {
    "the simulator says so".to_owned()
}

pub(super) fn request(rollback: bool) -> RestoreRequest {
    RestoreRequest {
        rollback,
        source: None,
        scope: Vec::new(),
        by: BY.to_owned(),
        because: because(),
        attempt: None,
    }
}
