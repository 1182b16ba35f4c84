//! Keeps the cloud's answers about machines, and decides which machines are gone
//! (docs/protocol/fences.md#cloud-evidence).
//!
//! A terminated machine never runs again. A machine that the cloud does not list may still run: the EC2 API
//! is eventually consistent, and AWS says that "not found" does not mean "gone".

use crate::{
    cluster::Instance,
    coordinator::policy::CloudTrust,
    limits::{UNLISTED_AFTER, UNLISTED_FOR},
    mutant::{self, Mutant},
    observation::InstanceState,
    registry::Records,
    time::Moment,
};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
};

/// The cloud's answers about the machines on record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct InstanceHistory {
    terminated: BTreeSet<Instance>,
    /// The times of the first and the last of the consecutive answers that did not list each machine.
    unlisted: BTreeMap<Instance, (Moment, Moment)>,
    /// The time of the last answer that did not list each machine, also if a later one did.
    omitted: BTreeMap<Instance, Moment>,
    /// Since when each machine is on record.
    recorded: BTreeMap<Instance, Moment>,
    /// The machines that have voted while the cloud did not list them.
    voted_unlisted: BTreeSet<Instance>,
    /// The account and region of this machine, which all answers are limited to.
    scope: Option<String>,
}

impl InstanceHistory {
    /// Records the cloud's answers to a request sent at `asked`.
    pub(crate) fn take(&mut self, asked: Moment, answers: &[(Instance, InstanceState)]) {
        for (machine, state) in answers {
            let terminated =
                *state == InstanceState::Terminated || mutant::is(Mutant::PresentIsGone);
            if terminated {
                self.terminated.insert(machine.clone());
            }
            if *state == InstanceState::Unlisted {
                let first = self.unlisted_at(machine, asked).map_or(asked, |(first, _)| first);
                self.unlisted.insert(machine.clone(), (first, asked));
                self.omitted.insert(machine.clone(), asked);
            } else {
                self.unlisted.remove(machine);
            }
        }
    }

    /// The answers that did not list `machine`, unless the last one is too old to count.
    fn unlisted_at(&self, machine: &Instance, now: Moment) -> Option<(Moment, Moment)> {
        self.unlisted.get(machine).copied().filter(|(_, last)| now.since(*last) <= UNLISTED_FOR)
    }

    /// Records a vote from `machine`, which proves that it runs even if the cloud does not list it.
    pub(crate) fn voted(&mut self, machine: &Instance, now: Moment) {
        if self.omitted.get(machine).is_some_and(|at| now.since(*at) <= UNLISTED_FOR) {
            self.voted_unlisted.insert(machine.clone());
        }
        self.unlisted.remove(machine);
    }

    pub(crate) fn has_voted_unlisted(&self, machine: &Instance) -> bool {
        self.voted_unlisted.contains(machine)
    }

    pub(crate) fn take_scope(&mut self, scope: String) {
        self.scope = Some(scope);
    }

    pub(crate) fn scope(&self) -> Option<&str> {
        self.scope.as_deref()
    }

    /// Takes the records, and forgets machines that are no longer in them.
    pub(crate) fn see(&mut self, now: Moment, records: &Records) {
        let machines = records.seats.iter().flat_map(|(_, record)| {
            [
                record.ran.as_ref().map(|it| &it.instance),
                record.owner.as_ref().map(|it| &it.instance),
            ]
        });
        let on_record: BTreeSet<&Instance> = machines.flatten().collect();
        self.recorded.retain(|machine, _| on_record.contains(machine));
        self.unlisted.retain(|machine, _| on_record.contains(machine));
        self.omitted.retain(|machine, _| on_record.contains(machine));
        self.voted_unlisted.retain(|machine| on_record.contains(machine));
        self.terminated.retain(|machine| on_record.contains(machine));
        for machine in on_record {
            self.recorded.entry(machine.clone()).or_insert(now);
        }
    }

    /// Whether `machine` will never run again.
    pub(crate) fn is_gone(&self, machine: &Instance, now: Moment, cloud: CloudTrust) -> bool {
        let known_long =
            self.recorded.get(machine).is_some_and(|since| now.since(*since) >= UNLISTED_AFTER);
        let unlisted_long = self
            .unlisted_at(machine, now)
            .is_some_and(|(first, last)| last.since(first) >= UNLISTED_FOR);
        match cloud {
            CloudTrust::Off => false,
            CloudTrust::Unlisted
                if known_long && unlisted_long && !self.has_voted_unlisted(machine) =>
            {
                true
            }
            CloudTrust::Terminated | CloudTrust::Unlisted => self.terminated.contains(machine),
        }
    }

    /// Keeps the terminated machines, and drops all timestamps.
    #[cfg(debug_assertions)]
    pub(crate) fn timeless(self) -> Self {
        Self { terminated: self.terminated, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{MemberId, SeatId},
        observation::MemberHost,
        registry::SeatRecord,
        time::Span,
    };
    use alloc::vec;

    fn on_record(machine: &str) -> Records {
        let ran = MemberHost {
            inc: 1,
            instance: Instance(machine.into()),
            member_id: MemberId(1),
            plan: "".into(),
            fs: "".into(),
        };
        let record = SeatRecord { ran: Some(ran), ..SeatRecord::default() };
        Records { seats: vec![(SeatId(0), record)], ..Records::default() }
    }

    fn answer(state: InstanceState) -> [(Instance, InstanceState); 1] {
        [(Instance("i-1".into()), state)]
    }

    #[test]
    fn a_vote_soon_after_an_omission_counts_although_the_machine_is_listed_again() {
        let machine = Instance("i-1".into());
        for (voted, counts) in [(UNLISTED_FOR, true), (UNLISTED_FOR + Span(1), false)] {
            let mut history = InstanceHistory::default();
            history.take(Moment(0), &answer(InstanceState::Unlisted));
            history.take(Moment(60_000), &answer(InstanceState::Present));
            history.voted(&machine, Moment(0) + voted);
            assert_eq!(history.has_voted_unlisted(&machine), counts);
        }
    }

    #[test]
    fn only_a_terminated_machine_is_gone() {
        let machine = Instance("i-1".into());
        let mut instance_history = InstanceHistory::default();
        instance_history.see(Moment(0), &on_record("i-1"));
        instance_history.take(Moment(1), &answer(InstanceState::Present));
        assert!(!instance_history.is_gone(&machine, Moment(2), CloudTrust::Terminated));
        instance_history.take(Moment(2), &answer(InstanceState::Terminated));
        assert!(instance_history.is_gone(&machine, Moment(2), CloudTrust::Terminated));
        assert!(!instance_history.is_gone(&machine, Moment(2), CloudTrust::Off));
    }

    #[test]
    fn an_unlisted_machine_is_gone_only_if_all_conditions_hold() {
        let machine = Instance("i-1".into());
        let end = Moment(0) + UNLISTED_AFTER;
        let at = |before_end: u64| Moment(end.0 - before_end);
        let asked = |times: &[(u64, InstanceState)]| {
            let mut instance_history = InstanceHistory::default();
            instance_history.see(Moment(0), &on_record("i-1"));
            for (before, state) in times {
                instance_history.take(at(*before), &answer(*state));
            }
            instance_history
        };
        let long = UNLISTED_FOR.0;
        let unlisted = InstanceState::Unlisted;
        let gone = asked(&[(long, unlisted), (0, unlisted)]);
        assert!(gone.is_gone(&machine, end, CloudTrust::Unlisted));
        assert!(!gone.is_gone(&machine, end, CloudTrust::Terminated), "nobody allowed it");
        assert!(
            !gone.is_gone(&machine, at(1), CloudTrust::Unlisted),
            "it may have been made just now"
        );
        let later = end + Span(long + 1);
        assert!(!gone.is_gone(&machine, later, CloudTrust::Unlisted), "the answers are old");
        let apart = asked(&[(long + 1, unlisted), (0, unlisted)]);
        assert!(!apart.is_gone(&machine, end, CloudTrust::Unlisted), "nobody asked in between");
        let mut voted = gone;
        voted.voted(&machine, at(long));
        voted.take(at(long), &answer(unlisted));
        voted.take(end, &answer(unlisted));
        assert!(!voted.is_gone(&machine, end, CloudTrust::Unlisted), "it has voted while unlisted");
        let once = asked(&[(long, unlisted)]);
        assert!(
            !once.is_gone(&machine, end + Span(long), CloudTrust::Unlisted),
            "it was said once"
        );
        let seen = asked(&[(long, unlisted), (1, InstanceState::Present), (0, unlisted)]);
        assert!(!seen.is_gone(&machine, end, CloudTrust::Unlisted), "it was seen in between");
    }

    #[test]
    fn machines_that_left_the_records_are_forgotten() {
        let mut instance_history = InstanceHistory::default();
        instance_history.see(Moment(0), &on_record("i-1"));
        instance_history.take(Moment(1), &answer(InstanceState::Terminated));
        instance_history.see(Moment(2), &on_record("i-2"));
        assert!(!instance_history.is_gone(
            &Instance("i-1".into()),
            Moment(3),
            CloudTrust::Terminated
        ));
    }
}
