//! Lets machines come and go: successors have other addresses and names, and operators run `join`, `remove` and
//! `restore --without`.

use super::{
    Fault, Planned, Sim,
    faults::FollowUp,
    operators::{because, request},
};
use crate::world::machine::Machine;
use protocol::{
    cluster::{Seat, blocking},
    reason::ReasonCode,
    registry::Phase,
    turn::Command,
};

impl Sim {
    pub(super) fn inject_turnover(&mut self, machine: usize, planned: Planned) {
        let living =
            Vec::from_iter((0..self.machines.len()).filter(|at| !self.machines[*at].terminated));
        match planned.fault {
            Fault::Remove => {
                let name = self.machines[machine].name.clone();
                self.send_command(Command::Remove { name, because: because() });
            }
            Fault::Join => {
                let seatless = Vec::from_iter(living.into_iter().filter(|at| !self.has_seat(*at)));
                if let Some(machine) = self.rng.choice(seatless) {
                    self.join(machine, planned.pick.is_multiple_of(3));
                }
            }
            _ if self.would_hide_old_table(Fault::Destroyed) => {}
            _ => {
                let mut seated = Vec::from_iter(living.into_iter().filter(|at| self.has_seat(*at)));
                self.rng.shuffle(&mut seated);
                let duration = 60_000 * self.options.pace.stretch() + planned.duration;
                for machine in seated.iter().take(blocking(self.seats().len())) {
                    self.inject(*machine, Planned { fault: Fault::Destroyed, duration, ..planned });
                }
                (1..6).for_each(|tries| {
                    self.follow_up(duration / 6 * tries, FollowUp::RestoreWithout)
                });
            }
        }
    }

    /// Of three successors, one keeps the address, one has another, and one has another name too.
    pub(super) fn give_other_address(&mut self, new: &mut Machine) {
        if !self.seed.has_turnover() || self.present() == 0 {
            return;
        }
        let kind = self.rng.u8(0..3);
        if kind > 0 {
            new.peer_url = format!("http://{}:2380", new.instance);
        }
        if kind > 1 {
            new.name.clone_from(&new.instance.0);
        }
    }

    pub(super) fn has_seat(&self, machine: usize) -> bool {
        self.seats().iter().any(|seat| seat.name == self.machines[machine].name)
    }

    pub(super) fn has_no_machine(&self, seat: &Seat) -> bool {
        self.machines.iter().all(|it| it.name != seat.name || it.terminated)
    }

    fn holds_a_voter(&self, machine: usize) -> bool {
        let (records, held) = (self.records(), self.machines[machine].dir().member.as_ref());
        let mut voters = records.ctrl.iter().flat_map(|ctrl| &ctrl.members);
        held.is_some_and(|held| voters.any(|voter| voter.id == held.id))
    }

    /// Runs `join`, with `--replaces` if a predecessor has a seat. `any`: or if any seat has no machine.
    fn join(&mut self, machine: usize, any: bool) {
        let named = |seat: &Seat| self.machines.iter().rfind(|it| it.name == seat.name);
        let is_before =
            |seat: &&Seat| named(seat).is_some_and(|it| it.place == self.machines[machine].place);
        let is_empty = |seat: &&Seat| any && self.has_no_machine(seat);
        let seats = self.seats();
        // a refusal names the seat that has this node's URL, or that an interrupted `join` has claimed
        let (records, me) = (self.records(), &self.machines[machine]);
        let is_named = |seat: &&Seat| {
            let owner = records.seat(seat.id).owner.as_ref();
            seat.peer_url == me.peer_url || owner.is_some_and(|it| it.instance == me.instance)
        };
        // or the seat whose member is on this machine's volume
        let is_held = |seat: &&Seat| {
            let held = me.dir().member.as_ref().map(|it| it.id);
            let mut voters = records.ctrl.iter().flat_map(|ctrl| &ctrl.members);
            is_empty(seat) && voters.any(|it| Some(it.id) == held && it.seat_id == seat.id)
        };
        let old = seats.iter().find(is_named).or_else(|| seats.iter().find(is_held));
        let old = old.or_else(|| seats.iter().find(is_before));
        let old = old.or_else(|| seats.iter().find(is_empty));
        let replaces = old.map(|seat| seat.name.clone());
        self.send_command_at(Some(machine), Command::Join { replaces, because: because() });
    }

    /// Runs `rename` on a machine that is on record under another name, as after the lock table was put back.
    fn rename_held_seat(&mut self, machine: usize) {
        let (records, me) = (self.records(), &self.machines[machine]);
        if let Some(held) = records.seat_of(&me.instance, &me.memory()) {
            let command = Command::Rename { old: held.name.clone(), new: me.name.clone() };
            self.send_command_at(Some(machine), command);
        }
    }

    pub(super) fn join_again(&mut self, machine: usize, any: bool) {
        if !self.has_seat(machine) {
            self.join(machine, any);
        }
    }

    pub(super) fn restore_without_the_gone(&mut self) {
        let names = Vec::from_iter(
            self.seats().into_iter().filter(|seat| self.has_no_machine(seat)).map(|seat| seat.name),
        );
        if !names.is_empty() {
            self.send_command(Command::RestoreWithout { names, request: request(false) });
        }
    }

    /// Whether a request or a replacement keeps nodes from joining.
    fn waits_for_a_lost_machine(&self) -> bool {
        self.records().ctrl.as_ref().is_some_and(|ctrl| {
            let replaced = ctrl.op.as_ref().and_then(|op| ctrl.seat(op.seat_id));
            ctrl.request.is_some() || replaced.is_some_and(|seat| self.has_no_machine(seat))
        })
    }

    /// Follows the advice for a node with another URL than its seat. If the seat was claimed under a machine id that has
    /// changed since, no machine has that id, and the cloud can't report it as gone.
    fn free_seat(&mut self, machine: usize) {
        let (records, seat_id) = (self.records(), self.seat_of(machine));
        let holder = records.ctrl.as_ref().and_then(|it| records.seat(seat_id).starter(it.inc));
        let is_unused = holder.is_some_and(|id| self.machines.iter().all(|it| it.instance != *id));
        self.send_command(if is_unused {
            Command::Attest { seat_id, by: "op".to_owned(), because: because() }
        } else {
            Command::Remove { name: self.machines[machine].name.clone(), because: because() }
        });
    }

    /// Does what the agents of machines without a seat ask for. `lost`: no member has a quorum.
    pub(super) fn seat_all_machines(&mut self, lost: bool, waited: bool) {
        for machine in 0..self.machines.len() {
            let agent = self.agents.iter().find(|agent| agent.machine == machine);
            let says =
                |code| agent.is_some_and(|agent| agent.reasons.iter().any(|it| it.code == code));
            if says(ReasonCode::NoSeat) {
                if waited {
                    self.rename_held_seat(machine);
                }
                if waited && !lost && !self.holds_a_voter(machine) {
                    self.empty(machine); // `join` asks for that if the data is not known to be the cluster's
                }
                if waited && !lost && self.waits_for_a_lost_machine() {
                    self.send_command(Command::Abort);
                }
                self.join(machine, lost);
                // The command line repeats it while the agents wake. With quick timers the operator's next look does.
                for tries in 1..self.options.pace.stretch() / 2 {
                    self.follow_up(tries * 10_000, FollowUp::JoinAgain(machine, lost));
                }
            } else if says(ReasonCode::SeatsDiffer) && waited {
                self.free_seat(machine);
            }
        }
        let records = self.records();
        let is_awaited = |seat: &Seat| {
            records.ctrl.iter().all(|it| !it.is_member(seat.id) || it.phase == Phase::Healing)
        };
        let unused =
            self.seats().into_iter().find(|seat| is_awaited(seat) && self.has_no_machine(seat));
        if let Some(Seat { name, .. }) = unused.filter(|_| waited && self.seed.has_turnover()) {
            self.send_command(Command::Remove { name, because: because() });
        }
        // A successor with another seat's volume can't join, and a node that lacks its own takes part in no restore.
        let is_stranded = |at: usize| {
            !self.machines[at].terminated
                && if self.has_seat(at) {
                    self.lacks_its_volume(self.seat_of(at), &records)
                } else {
                    self.holds_a_voter(at)
                }
        };
        if lost
            && waited
            && (self.seats() != self.policy.seats || (0..self.machines.len()).any(is_stranded))
        {
            self.restore_without_the_gone();
        }
    }
}
