//! Checks the invariants of seats, machines and clients: S1 to S3, S5, S6, S9 to S11, S14, S16, S20, S22 and
//! L9. The others are in [`safety`](super::safety) and [`membership`](super::membership).

use super::{Sim, agents::Agent};
use crate::{
    simulate::history::Decision,
    world::{
        etcd::{Entry, MemberState, voters},
        machine::Machine,
    },
};
use protocol::{
    cluster::{ClusterId, Instance, MemberId, quorum},
    observation::{AttemptId, MemberHost},
    registry::{ClusterRecord, Evidence, Fence, Phase, Records, SeatRecord},
    turn::{DataEffect, Effect, EtcdEffect, MachineEffect, StartEtcd},
};

/// How long an agent has read nothing from the lock table when that counts as silent, in milliseconds with
/// the quick timers.
const SILENT: u64 = 6_000;

/// The fence that a write has added, if it did. The start of another member removes the log from an old
/// fence, which is no new one.
pub(super) fn written_fence<'a>(old: &SeatRecord, new: &'a SeatRecord) -> Option<&'a Fence> {
    let fence = new.fence.as_ref()?;
    let without_log =
        old.fence.clone().map(|fence| Fence { log: None, earlier_log: None, ..fence });
    let is_old = [&old.fence, &without_log].into_iter().any(|old| old.as_ref() == Some(fence));
    (!is_old).then_some(fence)
}

impl Sim {
    // ------------------------------------------------------------ seats

    pub(super) fn check_slot(
        &mut self,
        name: &'static str,
        old: &SeatRecord,
        new: &SeatRecord,
        wished: &SeatRecord,
        records: &Records,
    ) {
        let seat = |record: &SeatRecord| record.owner.as_ref().map(|owner| owner.nonce.0.clone());
        let who = seat(new).unwrap_or_default();
        let as_owner = matches!(name, "report" | "first start" | "adopted");
        if as_owner && seat(old) != seat(wished) {
            self.fail(format!(
                "S22: the write `{name}` came from a process that does not own the seat"
            ));
        }
        let voters = records.ctrl.as_ref().map(|ctrl| ctrl.members.clone()).unwrap_or_default();
        // a member may be found on another volume; nothing else about it changes
        let same = |new: &MemberHost, old: &MemberHost| {
            MemberHost { fs: new.fs.clone(), ..old.clone() } == *new
        };
        // these writes correct a record that a restored backup has made outdated
        let renews = matches!(name, "take over" | "move volume" | "states its member");
        let overwritten = old.ran.as_ref().filter(|_| !renews).filter(|ran| {
            let stays = |new: &MemberHost| new == *ran || (name == "moved" && same(new, ran));
            let again = new.ran.as_ref().is_some_and(|new| new.inc == ran.inc && !stays(new));
            again && voters.iter().any(|member| member.id == ran.member_id)
        });
        if let Some(ran) = overwritten {
            self.fail(format!("S22: the record that {} ran a voter was overwritten", ran.instance));
        }
        self.say(&who, name);
        if name == "take over" {
            self.check_taken_over(old, new);
        }
        if name == "attest" {
            self.attested(old, new);
        }
        let Some(fence) = written_fence(old, new) else { return };
        self.history.count(fence.kind.name());
        if old.fence.as_ref().is_some_and(|old| old.attempt >= fence.attempt) {
            self.fail("S5: a fence was replaced within its attempt".to_owned());
        }
        if fence.kind == Evidence::Attested {
            return;
        }
        let current = records.ctrl.as_ref().is_some_and(|ctrl| {
            ctrl.inc == fence.inc && ctrl.attempt == fence.attempt && ctrl.phase == Phase::Fencing
        });
        // a late write describes the moment when it was sent, and a fence of an earlier attempt stops nobody
        let machine = self.machines.iter().find(|machine| machine.instance == fence.instance);
        let Some(machine) = machine.filter(|machine| current && !machine.terminated) else {
            return;
        };
        let fence_marker = AttemptId { inc: fence.inc, attempt: fence.attempt };
        // the disks may have been put back while the fence was on its way
        let before = self.history.markers_put_back.get(&machine.instance).copied();
        let kept = machine.memory().fence_marker.max(before) >= Some(fence_marker);
        let runs = machine.etcd.is_some()
            && machine.dir().member.as_ref().is_none_or(|state| self.branches.of(state).is_none())
            && machine.dir().incarnation.as_ref().is_some_and(|data| data.inc <= fence.inc);
        let lost = machine.root.ran.is_none() && machine.dir().member.is_none();
        if runs || !(kept || lost) {
            let text = format!(
                "{} is fenced, but etcd stopped: {}, fence marker written: {kept}",
                machine.instance, !runs
            );
            self.fail(format!("S5: {text}"));
        }
        self.check_evidence(fence, new);
    }

    /// S5, S22: another machine goes on with a member only on the same volume, and only if the old machine
    /// was terminated.
    fn check_taken_over(&mut self, old: &SeatRecord, new: &SeatRecord) {
        self.history.count("taken over");
        let (Some(old), Some(new)) = (&old.ran, &new.ran) else { return };
        let at = |name: &Instance| self.machines.iter().find(|machine| machine.instance == *name);
        let gone = at(&old.instance).is_some_and(|machine| machine.terminated);
        if !gone || (old.member_id, &old.fs) != (new.member_id, &new.fs) {
            self.fail(format!(
                "S22: {} takes over a member that {} may still run",
                new.instance, old.instance
            ));
        }
    }

    /// S5: a fence shows the member's whole log, and data counts as lost only if it is not just on a volume
    /// that is not mounted.
    fn check_evidence(&mut self, fence: &Fence, record: &SeatRecord) {
        let Some(ran) = &record.ran else { return };
        let id = ran.member_id;
        let history =
            self.history.by_cluster.values().find(|history| history.durable.contains_key(&id));
        let had = history.and_then(|history| history.durable.get(&id)).copied().unwrap_or(0) as u64;
        let own = fence.log.as_ref().filter(|_| fence.kind == Evidence::Consent);
        if own.is_some_and(|log| had > 0 && log.last_index != had) {
            self.fail(format!(
                "S5: the fence of {} does not show the whole log of its member",
                fence.instance
            ));
        }
        // unless another volume was mounted for so long that the member's own counts as lost
        let machine = self.machines.iter().find(|machine| machine.instance == fence.instance);
        let replaced =
            machine.is_some_and(|it| it.volume.is_some() && self.was_mounted_long_ago(it));
        // a copied volume has the same member, but is not the one that it ran on
        let elsewhere = self.detached().filter(|volume| volume.fs == ran.fs);
        // a damaged log is lost on any volume, and this one may have been unmounted since it was read
        let elsewhere = elsewhere.filter(|volume| !(volume.spoiled && volume.database.is_some()));
        let members = elsewhere.filter_map(|volume| volume.member.as_ref());
        let kept = members.into_iter().any(|state| state.id == id) && !replaced;
        if fence.kind == Evidence::DataLost && fence.log.is_none() && kept {
            self.fail(format!(
                "S5: {} reports data as lost whose volume is only not mounted",
                fence.instance
            ));
        }
    }

    /// Whether the last volume was mounted so long ago that the one before counts as lost.
    pub(super) fn was_mounted_long_ago(&self, machine: &Machine) -> bool {
        machine.moment(self.now).since(machine.mounted.1) >= self.options.pace.timers().permanent
    }

    // ------------------------------------------------------------ machines

    /// Checks what an agent asks its machine for against what the agent knows.
    pub(super) fn check_request(&mut self, agent: usize, effect: &Effect) {
        let asks_own_etcd = matches!(effect, Effect::Etcd(call) if !matches!(call, EtcdEffect::Ping(_) | EtcdEffect::PingMember(..) | EtcdEffect::ReadThroughPeers(..)));
        if asks_own_etcd && self.agents[agent].observed_branch {
            self.check_followed(self.agents[agent].machine, "asks the etcd with");
        }
        match effect {
            Effect::Machine(MachineEffect::WriteFenceMarker(wanted)) => {
                self.check_marker_request(agent, *wanted)
            }
            Effect::Machine(MachineEffect::Stop) if !self.is_ending(self.agents[agent].process) => {
                self.check_stop(agent)
            }
            Effect::Machine(MachineEffect::RemoveFenceMarker(marker)) => {
                if self.agents[agent].ctrl().map(|ctrl| ctrl.inc) != Some(marker.inc) {
                    self.fail("S6: a fence marker of another incarnation is removed".to_owned());
                }
                self.agents[agent].observed_marker = None;
            }
            Effect::Machine(MachineEffect::Start(start, _)) => {
                self.check_start_request(agent, start)
            }
            Effect::Data(DataEffect::Restore { .. }) => self.check_restored(agent),
            Effect::Etcd(
                EtcdEffect::RemoveMember(_)
                | EtcdEffect::AddLearner { .. }
                | EtcdEffect::Promote(_),
            ) => {
                self.check_member_change(agent);
            }
            _ => {}
        }
    }

    /// L9: an agent does not stop etcd because the lock table is silent, unless a fence marker forbids that
    /// data.
    fn check_stop(&mut self, agent: usize) {
        let agent = &self.agents[agent];
        let machine = &self.machines[agent.machine];
        if self.stops_a_quorum(agent) {
            let name = &machine.instance;
            return self.fail(format!("S20: {name} stops a member that reaches a quorum"));
        }
        let memory = machine.memory();
        let Some(ran) = &machine.root.ran else { return };
        let fence_marker = memory.fence_marker.max(agent.observed_marker);
        let forbidden = fence_marker.is_some_and(|marker| marker.inc >= ran.inc);
        let silent = self.now > agent.read_at + SILENT * self.options.pace.stretch();
        if silent && !forbidden && memory.retired < ran.inc {
            self.fail(format!(
                "L9: {} stops etcd although only the lock table does not answer",
                machine.instance
            ));
        }
    }

    /// S20: whether a guarded attempt would stop a member that reaches a quorum and is not fenced.
    fn stops_a_quorum(&self, agent: &Agent) -> bool {
        let Some(ctrl) = agent.ctrl().filter(|ctrl| ctrl.phase == Phase::Fencing) else {
            return false;
        };
        let attempt = AttemptId { inc: ctrl.inc, attempt: ctrl.attempt };
        let machine = &self.machines[agent.machine];
        let records = self.records();
        let fence = records.seat(self.seat_of(agent.machine)).fence.as_ref();
        let fenced = fence.is_some_and(|fence| fence.attempt >= ctrl.attempt);
        // a quarantined etcd is restarted with its client URLs
        let opens = machine.etcd.as_ref().is_some_and(|etcd| etcd.quarantined);
        let bound = opens
            || fenced
            || machine.memory().fence_marker.max(agent.observed_marker) >= Some(attempt);
        // The quorum of a forced member is not that of the recorded voters.
        let mut forced_out = machine.dir().member.iter().flat_map(MemberState::forced_out);
        let is_split = forced_out.any(|(_, id)| ctrl.members.iter().any(|voter| voter.id == id));
        ctrl.is_guarded() && agent.observed_quorum && !bound && !is_split
    }

    /// S11: no agent starts an incarnation that was over when it last read the lock table. S14: none starts
    /// etcd in quarantine where settings let clients in anyway.
    fn check_start_request(&mut self, agent: usize, start: &StartEtcd) {
        if self.agents[agent].read_another_log {
            self.check_start_beside_another_log(self.agents[agent].machine, "agent");
        }
        let agent = &self.agents[agent];
        let machine = &self.machines[agent.machine];
        if agent.observed_branch && agent.read.is_some() {
            return self.check_followed(agent.machine, "starts");
        }
        if start.quarantined && agent.observed_conflict {
            let name = &machine.instance;
            return self.fail(format!(
                "S14: {name} starts etcd in quarantine although its settings let clients in"
            ));
        }
        let Some(ran) = &machine.root.ran else { return };
        if agent.ctrl().is_some_and(|read| read.inc > ran.inc) {
            let name = &machine.instance;
            self.fail(format!("S11: {name} starts an incarnation that it knows to be over"));
        }
    }

    /// S20: an agent whose member reaches a quorum writes no fence marker for a guarded attempt.
    fn check_marker_request(&mut self, agent: usize, wanted: AttemptId) {
        let agent = &self.agents[agent];
        // a marker for an earlier incarnation may be written again, and stops nobody
        let present = |ctrl: &&ClusterRecord| wanted.inc >= ctrl.inc;
        let guarded = agent.ctrl().filter(present).is_some_and(ClusterRecord::is_guarded);
        let marker = self.machines[agent.machine].memory().fence_marker;
        if guarded && agent.observed_quorum && marker < Some(wanted) {
            self.fail(
                "S20: a fence marker is written for a member that reaches a quorum".to_owned(),
            );
        }
    }

    /// S6: a fence marker is removed only if its attempt, or a later one of the same incarnation, was
    /// aborted. S16: no data is swapped while etcd runs.
    pub(super) fn check_change(&mut self, machine: usize, effect: &MachineEffect) {
        if let MachineEffect::RemoveFenceMarker(marker) = effect {
            let called_off = self.history.decisions.iter().any(|(of, decision)| {
                let same = of.inc == marker.inc && of.attempt >= marker.attempt;
                same && *decision == Decision::Aborted
            });
            if !called_off {
                self.fail(format!(
                    "S6: {} removes its fence marker for attempt {}, which was not aborted",
                    self.machines[machine].instance, marker.attempt
                ));
            }
        }
        if matches!(effect, MachineEffect::Swap { .. }) && self.machines[machine].etcd.is_some() {
            self.fail("S16: data is swapped while etcd runs".to_owned());
        }
    }

    /// Checks S6, S9, S10, S14 and S22 at each start of etcd.
    pub(super) fn check_start(&mut self, machine: usize, quarantined: bool) {
        let here = &self.machines[machine];
        let name = here.instance.0.clone();
        let (Some(ran), Some(state)) = (here.root.ran.clone(), here.dir().member.clone()) else {
            self.fail(format!("S9: {name} starts etcd without its own record of the member"));
            return;
        };
        let memory = here.memory();
        if memory.fence_marker.is_some_and(|marker| marker.inc >= ran.inc)
            || memory.retired >= ran.inc
        {
            self.fail(format!("S6: {name} starts an incarnation that is fenced or retired there"));
        }
        if self.present() < ran.inc {
            self.fail(format!("S10: {name} starts incarnation {} before its commit", ran.inc));
        }
        if state.id != ran.member_id {
            self.fail(format!("S10: {name} starts another member than the one on its record"));
        }
        let known = self.history.clusters.get(&ran.inc);
        if known.is_none_or(|all| !all.contains(&state.cluster)) {
            self.fail(format!(
                "S10: {name} starts another cluster than that of incarnation {}",
                ran.inc
            ));
        }
        if !quarantined && !self.history.opened.contains(&ran.inc) {
            self.fail(format!("S14: {name} lets clients in before the incarnation was opened"));
        }
        let twice = (0..self.machines.len())
            .filter(|at| *at != machine)
            .filter_map(|at| {
                self.machines[at]
                    .etcd
                    .as_ref()
                    .and_then(|_| self.machines[at].dir().member.as_ref())
            })
            .any(|other| other.cluster == state.cluster && other.id == state.id);
        if twice {
            self.fail(format!("S22: the member of {name} runs on two machines"));
        }
        self.history.started.insert(state.id);
    }

    // ------------------------------------------------------------ clients

    /// S14: clients reach an incarnation only after it was opened.
    pub(super) fn check_client(&mut self, via: usize) {
        let Some((_, state)) =
            self.machines[via].running().filter(|_| self.branch_at(via).is_none())
        else {
            return;
        };
        let records = self.records();
        let ctrl = records.ctrl.as_ref();
        let opened = ctrl.is_some_and(|ctrl| self.history.opened.contains(&ctrl.inc));
        if ctrl.is_some_and(|ctrl| ctrl.cluster_id == Some(state.cluster) && !opened) {
            self.fail("S14: a client is served before the incarnation was opened".to_owned());
        }
    }

    /// S3: what an old incarnation still acknowledges is in the log of a fenced member.
    pub(super) fn check_acknowledged(
        &mut self,
        leader: usize,
        cluster: ClusterId,
        index: usize,
        entry: &(u64, Entry),
        revision: u64,
    ) {
        let Some(inc) = self.history.incarnation(cluster) else { return };
        let shown = self.history.shown.entry(inc).or_default();
        *shown = (*shown).max(revision);
        let present = self.records().ctrl.as_ref().map_or(0, |ctrl| ctrl.inc);
        if inc < present {
            self.history.count("acknowledged after the end");
            let name = self.machines[leader].instance.0.clone();
            self.say(&name, &format!("acknowledges {entry:?} of an incarnation that is over"));
            self.check_covered(cluster, index);
            self.check_failover(cluster);
        }
    }

    /// S2: a fenced member has the entry on disk, and the logs that fences show are complete.
    pub(super) fn check_covered(&mut self, cluster: ClusterId, index: usize) {
        let Some(inc) = self.history.incarnation(cluster) else { return };
        let fenced = self.history.fenced.get(&inc);
        let Some((fenced, history)) = fenced.zip(self.history.by_cluster.get(&cluster)) else {
            return;
        };
        let had = |id: &MemberId| history.durable.get(id).copied().unwrap_or(0) >= index;
        let holders: Vec<_> = fenced.iter().filter(|(id, _)| had(id)).collect();
        let short = holders.iter().any(|(_, last)| last.is_some_and(|last| last < index as u64));
        if holders.is_empty() || short {
            self.fail(format!("S2: entry {index} of incarnation {inc} is in no fenced log"));
        }
    }

    /// Checks after each call whether an old incarnation could still serve clients.
    pub(super) fn check_cluster(&mut self) {
        self.check_succeeded();
        if self.history.clusters.len() > 2 {
            self.check_old_quorum();
        }
    }

    /// S1: no configuration of an old incarnation has a quorum among the members that run, or could start
    /// without the stores.
    pub(super) fn check_old_quorum(&mut self) {
        let present = self.present();
        let alive: Vec<(u64, &MemberState)> = self
            .machines
            .iter()
            .filter(|machine| !machine.terminated)
            .filter_map(|machine| {
                let state = machine
                    .dir()
                    .member
                    .as_ref()
                    .filter(|state| self.branches.of(state).is_none())?;
                let inc = self.history.incarnation(state.cluster).filter(|inc| *inc < present)?;
                let runs = machine.etcd.is_some() || machine.starts_without_stores() == Some(inc);
                runs.then_some((inc, state))
            })
            .collect();
        let has_quorum = |config: &Vec<MemberId>, cluster: ClusterId| {
            let here = |id: &&MemberId| {
                alive.iter().any(|(_, state)| state.cluster == cluster && state.id == **id)
            };
            config.iter().filter(here).count() >= quorum(config.len())
        };
        // a configuration is over after two later changes, unless a member could still be elected by it
        let may_run = |id: &MemberId| alive.iter().any(|(_, state)| state.id == *id);
        let found = alive.iter().find(|(_, state)| {
            let rules = |place: usize, config: &Vec<MemberId>| {
                let over = self.is_over(state, config, place as u64, may_run);
                has_quorum(config, state.cluster) && !over
            };
            configs_in_force(state).iter().any(|(place, config)| rules(*place, config))
        });
        if let Some((inc, _)) = found {
            let text = format!(
                "S1: incarnation {inc} still has a quorum, although {present} is the present one"
            );
            self.fail(text);
        }
    }
}

/// The configuration that a member goes by, and the later ones in its log, each with its index.
fn configs_in_force(state: &MemberState) -> Vec<(usize, Vec<MemberId>)> {
    let known = state.log.configs().filter(|(index, _)| *index <= state.commit);
    let place = known.map(|(index, _)| index).max().unwrap_or(0);
    let later = state.log.configs().filter(|(index, _)| *index > state.commit);
    let later = later.map(|(index, peers)| (index, voters(peers)));
    let all = [(place, state.voters())].into_iter().chain(later);
    all.filter(|(_, config)| !config.is_empty()).collect()
}
