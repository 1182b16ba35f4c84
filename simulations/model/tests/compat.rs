//! A program that was written against a release still restores a cluster. It uses only released items.

#![allow(deprecated)]
#![expect(clippy::wildcard_enum_match_arm, reason = "no member is replaced here")]

use protocol::{
    coordinator::{Coordinator, Policy, Turn},
    effect::{DataEffect, DraftEffect, Effect, EtcdEffect, MachineEffect, TableEffect},
    event::{Command, Event, Outcome, Ticket},
    extension::{Input, Reading},
    limits::Timers,
    manifest::{Manifest, SnapshotTrigger},
    observation::ProbeResult,
    registry::RecordChange,
    time::Moment,
};
use sim_model::world::{
    etcd::{Entry, MemberState},
    instant_raft::{self, InstantRaft},
    machine::{Clock, Machine},
    seats,
    stores::{Bucket, LockTable},
    unavailable,
};
use std::collections::VecDeque;

const NAMES: [&str; 3] = ["a", "b", "c"];

struct Cluster {
    /// It calls `step`, with readings and additions, instead of `handle`.
    steps: bool,
    now: u64,
    agents: Vec<Coordinator>,
    machines: Vec<Machine>,
    raft: InstantRaft,
    table: LockTable,
    bucket: Bucket,
}

impl Cluster {
    fn new(steps: bool) -> Self {
        let policy = Policy::new(Timers::QUICK, seats(&NAMES), true);
        let machines = NAMES.map(|name| Machine::new(name, name, Clock { offset: 0, pace: 1000 }));
        let agents =
            machines.iter().map(|it| Coordinator::new(policy.clone(), it.identity(1))).collect();
        let (raft, table, bucket) = Default::default();
        Self { steps, now: 0, agents, machines: machines.into(), raft, table, bucket }
    }

    fn run_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) {
        while !is_done(self) {
            assert!(self.now < 600_000, "not reached: {what}");
            self.raft.run_round(&mut Vec::from_iter(&mut self.machines));
            (0..NAMES.len()).for_each(|at| self.drive(at, Event::Tick));
        }
    }

    /// Gives an agent the event, and then the outcome of each effect that follows from it.
    fn drive(&mut self, at: usize, event: Event) {
        let mut inputs = VecDeque::from([Input::from(event)]);
        while let Some(input) = inputs.pop_front() {
            self.now += 5;
            let (now, agent) = (Moment(self.now), &mut self.agents[at]);
            let output = self.steps.then(|| agent.step(now, input.clone()));
            let Turn { effects, .. } = output
                .as_ref()
                .map_or_else(|| agent.handle(now, input.event), |it| it.turn.clone());
            for effect in effects.into_iter().map(|it| it.effect) {
                let (lane, uid) =
                    (effect.lane(), self.agents[at].uid().unwrap_or_default().to_owned());
                let outcome = if let Effect::Table(TableEffect::Write(change)) = &effect {
                    let uid = if let RecordChange::Ctrl { after, .. } = &*change.record {
                        &after.uid
                    } else {
                        &uid
                    };
                    let (addition, tag) =
                        (output.as_ref().and_then(|it| it.addition(lane)), self.table.tag());
                    Outcome::Written(self.table.write_with(uid, change, addition, &tag))
                } else {
                    self.perform(at, &uid, effect)
                };
                let reading = match &outcome {
                    Outcome::Records(_) => Some(Reading::Fields(self.table.added(&uid))),
                    Outcome::Observed(seen) => self.machines[at].provenance(&seen.etcd),
                    _ => None,
                };
                inputs.push_back(Input::new(Event::Done { lane, asked: now, outcome }, reading));
            }
        }
    }

    fn perform(&mut self, at: usize, uid: &str, effect: Effect) -> Outcome {
        let (here, bucket) = (&mut self.machines[at], &mut self.bucket);
        match effect {
            Effect::Table(TableEffect::ProbeStores) => {}
            Effect::Table(TableEffect::Discover) => {
                return Outcome::Discovered(bucket.uid().map(Into::into));
            }
            Effect::Table(TableEffect::CreateCluster(it)) => {
                return Outcome::ClusterCreated { uid: bucket.write_uid(&it) };
            }
            Effect::Table(TableEffect::ReadRecords) => {
                return Outcome::Records(self.table.records(uid));
            }
            Effect::ExchangeVotes(vote) => {
                vote.map(|it| bucket.put_vote(&it, bucket.vote_version(it.seat_id)));
                return Outcome::votes(bucket.votes().cloned().collect());
            }
            Effect::Observe { check_at } => {
                let status = instant_raft::status(here, check_at);
                return Outcome::Observed(
                    here.observe(status.map_or(ProbeResult::NoAnswer, ProbeResult::Status)),
                );
            }
            Effect::Machine(MachineEffect::Start(start)) => here.start(&start, None),
            Effect::Machine(MachineEffect::ReadLog) => {
                return Outcome::Log(here.dir().member.as_ref().expect("it has a log").summary());
            }
            Effect::Machine(effect) => here.change(&effect),
            Effect::Draft(DraftEffect::Discard { keep }) => here.discard(keep),
            Effect::Data(effect) => return self.work_on_data(at, uid, effect),
            Effect::Etcd(EtcdEffect::ListMembers) if let Some((_, state)) = here.running() => {
                return Outcome::Members(
                    state.peers().iter().map(|it| self.raft.listed(it)).collect(),
                );
            }
            _ => return unavailable("a restore does not need this"),
        }
        Outcome::Ok
    }

    fn work_on_data(&mut self, at: usize, uid: &str, effect: DataEffect) -> Outcome {
        let (here, bucket) = (&mut self.machines[at], &mut self.bucket);
        let (inc, reason) = match effect {
            DataEffect::Save(save) => (save.inc, save.reason),
            DataEffect::SalvageCopy { inc, .. } | DataEffect::SalvageRunning { inc, .. } => {
                (inc, SnapshotTrigger::Salvage)
            }
            DataEffect::OpenCopy | DataEffect::Verify(_) => return Outcome::Ok,
            DataEffect::PutPlan(plan) => return Outcome::PlanWritten(bucket.put_plan(&plan)),
            DataEffect::FetchPlan(pin) => {
                return Outcome::Plan(bucket.plan(&pin).expect("it was put").clone());
            }
            DataEffect::ReadCatalogue { inc, pointers } => {
                return Outcome::Catalogue(bucket.manifests(inc, self.now, &pointers));
            }
            DataEffect::Restore(plan, digest) => {
                let content = plan.source.object.as_ref().and_then(|it| bucket.sound(&it.sha256));
                let state =
                    MemberState::restored(&here.peer_url, &plan, content.expect("it was saved"));
                self.raft.founded(state.peers());
                here.dir_mut().restored.insert(digest.short(), state);
                return here.compared(digest);
            }
        };
        let Some(state) = &here.dir().member else { return unavailable("there is no data") };
        let taken_by = here.root.seat_id.expect("it has a seat");
        let manifest = Manifest { reason, taken_by, ..state.manifest(uid, inc, None) };
        bucket.put_snapshot(self.now, &manifest, state.content([].into()));
        Outcome::Saved(manifest)
    }

    fn serves(&self, inc: u64) -> bool {
        let records = self.table.records(self.bucket.uid().unwrap_or_default());
        let is_open = |it: &Machine| it.running().is_some_and(|(etcd, _)| !etcd.quarantined);
        records.ctrl.as_ref().is_some_and(|it| it.inc == inc)
            && self.machines.iter().all(|it| is_open(it) && it.leader().is_some())
    }
}

#[test]
fn handle_and_step_restore_a_cluster() {
    for steps in [false, true] {
        let mut cluster = Cluster::new(steps);
        cluster.run_until("a new cluster", |it| it.serves(1));
        let settled = cluster.now + 20_000;
        cluster.run_until("20 s later", |it| it.now > settled);
        let id = instant_raft::open_cluster(&cluster.machines).expect("it serves clients");
        assert!(InstantRaft::propose(
            id,
            &Entry::Put(7),
            &mut Vec::from_iter(&mut cluster.machines)
        ));
        cluster.machines[1..].iter_mut().for_each(Machine::wipe);
        cluster.run_until("the restored cluster", |it| it.serves(2));
        for machine in &cluster.machines {
            assert_eq!(machine.running().expect("it serves").1.keys(), [7], "steps: {steps}");
        }
    }
}

#[test]
fn handle_refuses_a_command_in_the_same_turn() {
    let mut cluster = Cluster::new(false);
    cluster.run_until("a new cluster", |it| it.serves(1));
    let (now, agent) = (Moment(cluster.now + 1), &mut cluster.agents[0]);
    let command = Event::Operator(Ticket(1), Command::Approve { attempt: 9 });
    assert!(agent.clone().step(now, command.clone().into()).turn.replies.is_empty());
    assert_eq!(agent.handle(now, command).replies.len(), 1);
}
