//! Witness mode: faults that strike a whole site or the link between the two, and the invariants S31 and L13.

use super::{
    Fault, Planned, ScheduledEvent, Sim,
    late_answers::{Answer, Deferred},
    options::OF_SITES,
};
use crate::world::etcd::Entry;
use protocol::{
    away,
    cluster::{ClusterId, Digest, quorum},
    coordinator::Mode,
    observation::Identity,
    reason::Reason,
    registry::{Change, ClusterRecord},
    time::{Moment, Span},
    turn::{EtcdEffect, Lane, Outcome},
    witness,
};
use std::collections::BTreeMap;

/// How long a failover may take, in milliseconds with the quick timers. It includes the wait after aborted attempts.
const FAILOVER: u64 = 90_000;
/// How long the other site may take to rejoin.
const REJOINING: u64 = 400_000;

#[derive(Default)]
pub(super) struct Sites {
    pub(super) link_cut_until: u64,
    /// When each machine last lost power, which stands for its boot id.
    pub(super) power_cuts: BTreeMap<usize, u64>,
    /// How often a learner has exited because no member answered it.
    pub(super) failed_joins: u64,
    next_work: u64,
    /// Seals have no empty entry, so that a test can show that L13 fails without it.
    omits_empty_entry: bool,
    /// The source that each etcd cluster was restored from, if it must have all of its writes.
    sources: BTreeMap<ClusterId, Digest>,
}

impl Sim {
    fn is_in_first_site(&self, machine: usize) -> bool {
        let seats = &self.policy.seats;
        seats[..seats.len() / 2].iter().any(|it| it.name == self.machines[machine].place)
    }

    pub(super) fn is_link_cut(&self, one: usize, other: usize) -> bool {
        self.now < self.sites.link_cut_until
            && self.is_in_first_site(one) != self.is_in_first_site(other)
    }

    pub(super) fn has_witness(&self) -> bool {
        self.records().ctrl.as_ref().is_some_and(ClusterRecord::has_witness)
    }

    /// An operator turns the mode on as soon as that is possible.
    pub(super) fn turn_witness_on(&mut self) {
        if !self.seed.has_sites() || self.has_witness() || self.is_table_outdated() {
            return;
        }
        let records = self.records();
        let Some(ctrl) = &records.ctrl else { return };
        let sites = ctrl.seats.split_at(ctrl.seats.len() / 2);
        let site = if self.rng.bool() { sites.0 } else { sites.1 };
        let names = Vec::from_iter(site.iter().map(|it| it.name.clone()));
        let shrinks = self.seed.has_absences();
        self.store(ctrl, witness::enable(ctrl, &names, shrinks));
    }

    /// A command refuses a lock table that is older than what its machine has read.
    fn accepts(&self, machine: usize, ctrl: &ClusterRecord) -> bool {
        let here = &self.machines[machine];
        here.on && !ctrl.reached().is_behind(here.memory().reached())
    }

    fn store(&mut self, ctrl: &ClusterRecord, decided: Result<Change, Reason>) {
        if let Ok(change) = decided {
            let tag = self.table.tag();
            self.write(&ctrl.uid, &change, &tag);
        }
    }

    pub(super) fn identity(&self, machine: usize, process: u64) -> Identity {
        let boot_id = self.sites.power_cuts.get(&machine).map(u64::to_string).unwrap_or_default();
        Identity { boot_id, ..self.machines[machine].identity(process) }
    }

    /// Now and then an operator takes a node out, or cancels that. After the faults all requests are cancelled.
    pub(super) fn plan_work(&mut self) {
        if !self.seed.has_absences()
            || self.now < self.sites.next_work
            || self.table_deleted
            || self.is_table_outdated()
        {
            return;
        }
        let pause = if self.faults_ended { 1_000 } else { 100 << self.rng.u8(..10) };
        self.sites.next_work = self.now + pause * self.options.pace.stretch();
        let (records, machine) = (self.records(), self.rng.usize(..self.machines.len()));
        // Most machines may be destroyed, so in the end the operator looks for one that runs.
        let mut tried =
            if self.faults_ended { 0..self.machines.len() } else { machine..machine + 1 };
        let Some(ctrl) = records.ctrl.as_ref().filter(|it| tried.any(|at| self.accepts(at, it)))
        else {
            return;
        };
        let away = ctrl.seats.iter().find(|it| ctrl.is_away_on_request(it.id));
        if let Some(seat) = away.filter(|_| self.faults_ended || self.rng.bool()) {
            self.say("", &format!("!! away --cancel {}", seat.name));
            self.store(ctrl, away::withdraw(ctrl, &seat.name));
        } else if !self.faults_ended && self.rng.u8(..3) == 0 {
            let me = self.identity(machine, 0);
            self.say(&me.name, "!! away");
            self.store(ctrl, away::announce(ctrl, &records, &me));
        }
    }

    /// Injects a fault into all machines of this machine's site.
    pub(super) fn strike_site(&mut self, machine: usize, planned: Planned) {
        if planned.fault == Fault::CutFromPeers {
            self.say("", &format!("!! the link is cut for {} ms", planned.duration));
            self.sites.link_cut_until = self.now + planned.duration;
            self.follow_up(planned.duration, super::faults::FollowUp::Reconnect(machine));
            return self.schedule_raft();
        }
        for at in 0..self.machines.len() {
            if !self.machines[at].terminated
                && self.is_in_first_site(at) == self.is_in_first_site(machine)
            {
                self.inject(at, planned);
            }
        }
    }

    /// Begins a seal: proposes the present members once more.
    pub(super) fn seal(&mut self, machine: usize) -> Deferred {
        let leader = self.live_leader(machine).filter(|_| self.is_linearizable(machine));
        let proposed = leader.and_then(|leader| {
            let (_, state) = self.machines[leader].running()?;
            let (cluster, term, peers) = (state.cluster, state.term, state.peers().to_vec());
            // In this model a repeated configuration of one member stands for `--force-new-cluster`.
            let index = self.propose_members(leader, Some(peers).filter(|it| it.len() > 1)?)?;
            Some(Deferred::Proposed { cluster, index, term, then: Outcome::Sealed })
        });
        proposed.unwrap_or_else(|| {
            Deferred::Ready(Outcome::unavailable("etcd accepts no change of members"))
        })
    }

    /// Proposes the empty entry of a seal whose update is committed, and puts the answer off. Returns any other answer.
    pub(super) fn continue_seal(
        &mut self,
        agent: usize,
        lane: Lane,
        asked: Moment,
        answer: Answer,
    ) -> Option<Answer> {
        let is_due = answer.lacks_empty_entry
            && !self.sites.omits_empty_entry
            && matches!(answer.result, Deferred::Proposed { cluster, index, term, .. }
                if self.history.is_committed(cluster, index, term));
        if !is_due {
            return Some(answer);
        }
        let (process, machine) = (self.agents[agent].process, self.agents[agent].machine);
        let mut result = self.call_etcd(process, machine, &EtcdEffect::CommitEmptyEntry);
        if let Deferred::Proposed { then, .. } = &mut result {
            *then = Outcome::Sealed;
        }
        let outcome = Box::new(Answer { result, lacks_empty_entry: false, ..answer });
        let after = 2 * self.options.latency.1 + 1;
        self.schedule(after, ScheduledEvent::Answer { process, lane, asked, outcome });
        None
    }

    /// Notes a commit that is a failover, judged by its nodes or by the agents' own count.
    pub(super) fn note_failover(&mut self, old: &ClusterRecord) {
        let records = self.records();
        let Some(new) = records.ctrl.as_ref().filter(|it| it.inc > old.inc && old.opened) else {
            return;
        };
        let has_operator =
            old.request.is_some() || records.seats.iter().any(|it| it.1.attest.is_some());
        // A survivor that goes first is the only member, however many nodes take part.
        let fenced = records
            .seats
            .iter()
            .filter(|it| it.1.fence.as_ref().is_some_and(|it| it.attempt == old.attempt));
        let nodes =
            if self.local_source(new).is_some() { fenced.count() } else { new.members.len() };
        let is_half = nodes < quorum(old.voters_with_agents().count()) && !has_operator;
        let is_approved = old.approved.iter().any(|it| it.parked.name() != "approval-ask");
        let source = new.source.as_ref().and_then(|it| it.object.as_ref());
        if let Some((cluster, source)) = old.cluster_id.zip(source)
            && (new.witness != old.witness || is_half)
            && !is_approved
        {
            self.history.count("failover");
            self.sites.sources.insert(cluster, source.sha256);
            self.check_failover(cluster);
        }
    }

    /// S31: the source of a failover has all writes that this cluster has acknowledged, before the commit or after it.
    pub(super) fn check_failover(&mut self, cluster: ClusterId) {
        let source = self.sites.sources.get(&cluster).and_then(|it| self.bucket.contents.get(it));
        let Some((source, history)) = source.zip(self.history.by_cluster.get(&cluster)) else {
            return;
        };
        let is_lost = |(_, entry): &(u64, Entry)| matches!(entry, Entry::Put(it) if !source.keys.contains(it));
        if let Some(at) = history.committed.iter().position(is_lost) {
            self.fail(format!("S31: a failover lacks committed entry {}", at + 1));
        }
    }

    /// L13: once `status` says that either site may fail, one does, and no operator is needed. This is done twice.
    pub(super) fn lose_sites(&mut self) {
        let options = &self.options;
        if !self.seed.has_only_outages() || options.mode != Mode::Automatic || !self.has_witness() {
            return;
        }
        for _ in 0..2 {
            if !self.comes_true(REJOINING, |sim| sim.may_lose_any_site(0)) {
                return self.fail(format!("L13: a site stays indispensable: {}", self.reasons()));
            }
            let (inc, duration) = (self.present(), FAILOVER * self.options.pace.stretch());
            let (fault, machine) =
                (OF_SITES[self.rng.usize(..3)], self.rng.usize(..self.machines.len()));
            self.history.last_fault_at = self.now;
            let planned = Planned { at: self.now, fault, pick: 0, duration };
            if self.options.members == 3 {
                self.lose_one_after_another(machine, planned)
            } else {
                self.strike_site(machine, planned)
            }
            if !self.comes_true(FAILOVER, |sim| sim.present() > inc && sim.served_keys().is_some())
            {
                return self.fail(format!("L13: no site serves clients: {}", self.reasons()));
            }
        }
        if self.seed.has_profile() && self.options.members.is_multiple_of(2) {
            self.cut_link_during_rejoin();
        }
        let keys = self.served_keys().unwrap_or_default();
        let ended = self
            .history
            .by_cluster
            .iter()
            .filter(|(id, _)| self.history.incarnation(**id) < Some(self.present()));
        if let Some((revision, _)) =
            ended.flat_map(|(_, it)| &it.acked).find(|it| !keys.contains(&it.1))
        {
            self.fail(format!("S31: outages alone have lost the write of revision {revision}"));
        }
    }

    /// L13: while the link stays cut after a failover, the other site keeps trying to rejoin, and does so once the link
    /// is back. The agents get a member failure period that outlasts this, because the quick one would hide a wait for it.
    fn cut_link_during_rejoin(&mut self) {
        self.policy.timers.replace = Span(10 * REJOINING * self.options.pace.stretch());
        for machine in 0..self.machines.len() {
            self.kill_agent(machine);
            self.start_agent(machine);
        }
        if !self.comes_true(REJOINING, |sim| sim.may_lose_any_site(0)) {
            return self.fail(format!("L13: a site stays indispensable: {}", self.reasons()));
        }
        self.say("", "!! the link is cut until further notice");
        (self.sites.link_cut_until, self.history.last_fault_at) = (u64::MAX, self.now);
        self.schedule_raft();
        let tries = self.sites.failed_joins + self.rng.u64(2..6);
        if !self.comes_true(2 * FAILOVER, |sim| sim.sites.failed_joins >= tries) {
            return self.fail(format!("L13: a learner is not tried again: {}", self.reasons()));
        }
        self.say("", "-- the link is back");
        (self.sites.link_cut_until, self.history.last_fault_at) = (0, self.now);
        self.schedule_raft();
        if !self.comes_true(REJOINING, |sim| sim.may_lose_any_site(0)) {
            self.fail(format!("L13: a site does not rejoin: {}", self.reasons()));
        }
    }

    fn lose_one_after_another(&mut self, second: usize, planned: Planned) {
        let first = (second + self.rng.usize(1..3)) % 3;
        self.inject(
            first,
            Planned { fault: Fault::PowerCut, duration: planned.duration * 2, ..planned },
        );
        if !self.comes_true(FAILOVER, |sim| sim.may_lose_any_site(1)) {
            let said = Vec::from_iter(self.summaries());
            return self.fail(format!(
                "L14: two voters do not become halves: {said:?} {}",
                self.reasons()
            ));
        }
        self.history.last_fault_at = self.now;
        self.inject(second, planned);
    }

    fn comes_true(&mut self, within: u64, condition: impl Fn(&Self) -> bool) -> bool {
        let until = self.now + within * self.options.pace.stretch();
        while self.now < until && !condition(self) {
            let next = self.now + 1_000;
            while self.step(next) {}
        }
        self.now < until
    }

    /// Whether all seats but `away` have voters, whose agents say that any site may fail.
    fn may_lose_any_site(&self, away: usize) -> bool {
        let says_so = self.summaries().filter(|it| it.obstacle.is_none() && it.away.len() == away);
        let voters = self.options.members - away;
        says_so.count() == voters
            && self.records().ctrl.as_ref().is_some_and(|it| it.members.len() == voters)
    }

    fn summaries(&self) -> impl Iterator<Item = witness::WitnessSummary> {
        self.agents.iter().filter_map(|agent| {
            agent.coordinator.check_summary(self.machines[agent.machine].moment(self.now))?.witness
        })
    }

    pub(super) fn served_keys(&self) -> Option<Vec<u64>> {
        (0..self.machines.len()).filter(|at| self.serves(*at)).find_map(|at| {
            let (etcd, state) = self.machines[at].running()?;
            (!etcd.quarantined).then(|| state.keys())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Options, Profile, Seed, Sim};
    use protocol::coordinator::Mode;
    use sim_pace::Pace;

    #[test]
    fn a_seal_needs_its_empty_entry() {
        let broken = |number, omits_empty_entry| {
            let profile = Some(Profile::Witness);
            let drawn = Seed::new(number, profile).options(2, Pace::Quick, 0);
            let options = Options { mode: Mode::Automatic, ..drawn };
            let mut sim = Sim::in_profile(profile, options, false);
            sim.sites.omits_empty_entry = omits_empty_entry;
            sim.end_faults();
            sim.wait_for_recovery().expect("the cluster is founded");
            sim.backups.is_idle = true; // a later write would store the commit index too
            sim.lose_sites();
            sim.broken
        };
        // these have only outages, and no members that are away
        let mut numbers = (3..240).step_by(6);
        let found = numbers.find_map(|number| Some((number, broken(number, true)?)));
        let (number, why) = found.expect("a half can't fail over");
        assert!(why.starts_with("L13"), "{why}");
        assert_eq!(broken(number, false), None);
    }
}
