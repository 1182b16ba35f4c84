//! Logs what happens in a walkthrough, and checks the invariants after each event
//! (`docs/protocol.md#invariants`). A violation fails the test.

use super::{
    World,
    transcript::{CLUSTER, Recorded, code_of},
};
use protocol::{
    cluster::{ClusterId, MemberId, quorum},
    manifest::SnapshotTrigger,
    observation::AttemptId,
    registry::{
        Change, ClusterRecord, Evidence, Phase, RecordChange, Records, Row, SeatRecord,
        WriteOutcome,
    },
    time::Moment,
    turn::{CommandReply, DataEffect, Effect, EtcdEffect, Explanation, MachineEffect, TableEffect},
    wire,
};
use sim_model::world::etcd::MemberState;
use std::collections::{BTreeMap, BTreeSet};

/// What was printed or checked last.
#[derive(Default)]
pub(super) struct Watch {
    votes: BTreeMap<String, &'static str>,
    /// The latest committed incarnation and its cluster.
    latest: (u64, Option<ClusterId>),
}

/// Routine writes, whose moment and agent depend on the timers.
const ROUTINE: [&str; 4] = ["acquire", "release", "save turn", "origin"];

fn ctrl_figures(name: &str, after: &ClusterRecord, before: &Records) -> String {
    match name {
        "start fencing" => format!("attempt {}", after.attempt),
        "pace" => after.pace.name().to_owned(),
        "advance" => after.phase.name().to_owned(),
        "commit" | "first commit" => {
            let counted = |record: &SeatRecord| {
                record.fence.as_ref().is_some_and(|fence| fence.attempt == after.attempt)
            };
            let fenced = before.seats.iter().filter(|(_, record)| counted(record));
            let fenced: Vec<String> =
                fenced.map(|(seat_id, _)| wire::row_name(Row::Seat(*seat_id))).collect();
            let revision = after.source.as_ref().map_or(0, |source| source.revision);
            let (inc, members) = (after.inc, after.members.len());
            format!("inc {inc} members {members} revision {revision} fenced {}", fenced.join(" "))
        }
        _ => String::new(),
    }
}

impl World {
    fn name(&self, agent: usize) -> String {
        let machine = &self.machines[self.agents[agent].machine];
        if machine.instance.0 == machine.name {
            machine.name.clone()
        } else {
            machine.instance.0.clone()
        }
    }

    fn actor(&self, agent: usize, why: Option<&Explanation>) -> String {
        if why.is_some_and(|it| it.rule == "lead") { CLUSTER.to_owned() } else { self.name(agent) }
    }

    /// Logs a step with its figures. The transcript has it only if it has an actor.
    fn log_step(
        &mut self,
        agent: usize,
        actor: Option<String>,
        [name, figures]: [&str; 2],
        why: Option<&Explanation>,
    ) {
        let (code, rule) =
            why.map(|it| (code_of(&it.reason), format!("[{}]", it.rule))).unwrap_or_default();
        let words = [name, &code, figures, &rule].into_iter().filter(|word| !word.is_empty());
        let step = Vec::from_iter(words).join(" ");
        let sentence = why.map(|it| format!(": {}", it.reason.text)).unwrap_or_default();
        let text = format!("{} {step}{sentence}", self.name(agent));
        self.log(text, actor.map_or(Recorded::Nothing, |actor| Recorded::Step { actor, step }));
    }

    /// Prints an effect that changes a machine, its etcd or the bucket.
    pub(super) fn print_effect(
        &mut self,
        agent: usize,
        effect: &Effect,
        why: Option<&Explanation>,
    ) {
        let figures = match effect {
            Effect::Machine(MachineEffect::Stop)
                if self.machines[self.agents[agent].machine].etcd.is_some() =>
            {
                String::new()
            }
            Effect::Machine(MachineEffect::Start(start, _)) if start.quarantined => {
                "quarantined".to_owned()
            }
            Effect::Machine(
                MachineEffect::WriteFenceMarker(marker) | MachineEffect::RemoveFenceMarker(marker),
            ) => {
                format!("inc {} attempt {}", marker.inc, marker.attempt)
            }
            Effect::Data(DataEffect::Save(save)) => {
                let peers = save
                    .peers
                    .as_ref()
                    .map(|peers| if peers.is_empty() { "hash" } else { "peers" });
                let export = save.export.then_some("export");
                let words = [Some(save.reason.name()), peers, export];
                words.into_iter().flatten().collect::<Vec<_>>().join(" ")
            }
            Effect::Machine(MachineEffect::StoreSignOff(marker)) => {
                marker.as_ref().map_or("withdrawn", |_| "").to_owned()
            }
            Effect::Data(DataEffect::PutPlan(plan)) => format!("revision {}", plan.source.revision),
            Effect::Etcd(EtcdEffect::Disarm { alarms, same_as }) => {
                let kinds = alarms.iter().map(|alarm| alarm.kind.name());
                let compares = (!same_as.is_empty()).then_some("peers");
                kinds.chain(compares).collect::<Vec<_>>().join(" ")
            }
            Effect::Machine(
                MachineEffect::Start(..)
                | MachineEffect::TakePrepared { .. }
                | MachineEffect::Swap { .. }
                | MachineEffect::MoveAside { .. },
            )
            | Effect::Data(
                DataEffect::SalvageCopy { .. }
                | DataEffect::SalvageRunning { .. }
                | DataEffect::SalvageDiverged { .. }
                | DataEffect::OpenCopy,
            )
            | Effect::Draft(_)
            | Effect::Etcd(
                EtcdEffect::RemoveMember(_)
                | EtcdEffect::AddLearner { .. }
                | EtcdEffect::Promote(_),
            ) => String::new(),
            _ => return,
        };
        let is_routine = matches!(effect, Effect::Data(DataEffect::Save(save)) if save.reason == SnapshotTrigger::Timer);
        let actor = (!is_routine).then(|| self.actor(agent, why));
        self.log_step(agent, actor, [effect.name(), &figures], why);
    }

    pub(super) fn print_cancelled(&mut self, agent: usize, effect: &Effect) {
        let who = self.name(agent);
        self.note(&who, &format!("{} cancelled", effect.name()));
    }

    pub(super) fn print_reply(&mut self, reply: &CommandReply) {
        match reply {
            CommandReply::Accepted(why) => self.show_reply("accepted", why),
            CommandReply::Saved(manifest) => self.show_with("saved".into(), &manifest.key()),
            CommandReply::Refused(why) => self.show_reply("refused", why),
        }
    }

    /// Prints a write to the lock table that was applied, and checks it.
    pub(super) fn print_write(
        &mut self,
        agent: usize,
        change: &Change,
        written: WriteOutcome,
        before: &Records,
        why: Option<&Explanation>,
    ) {
        if written != WriteOutcome::Applied || matches!(change.name, "renew" | "progress") {
            return;
        }
        let figures = match &*change.record {
            RecordChange::Ctrl { after, .. } => {
                if let Some(old) = &before.ctrl {
                    self.check_ctrl(old, after, before);
                }
                ctrl_figures(change.name, after, before)
            }
            RecordChange::Seat { after, .. } => self.slot_figures(agent, change.name, after),
            // a line only if another agent saves from now on
            RecordChange::Save { before: old, after } => {
                if old.as_ref().is_some_and(|old| old.chain == after.chain) {
                    return;
                }
                String::new()
            }
        };
        let actor = match &*change.record {
            _ if ROUTINE.contains(&change.name) => None,
            RecordChange::Ctrl { .. } => Some(CLUSTER.to_owned()),
            RecordChange::Seat { .. } | RecordChange::Save { .. } => Some(self.actor(agent, why)),
        };
        self.log_step(agent, actor, [change.name, &figures], why);
    }

    fn slot_figures(&self, agent: usize, name: &str, after: &SeatRecord) -> String {
        match (name, &after.fence, &after.restore) {
            ("fence", Some(fence), _) => {
                self.check_fence(agent, fence.kind, fence.inc, fence.attempt);
                self.check_fenced_log(agent, after);
                let machine = after.ran.as_ref().map_or("", |ran| &ran.instance.0);
                let log = if fence.log.is_some() { " with log" } else { "" };
                format!("{machine} {}{log}", fence.kind.name())
            }
            ("report", _, Some(restored)) if restored.started.is_some() => "runs".to_owned(),
            ("report", _, Some(restored)) if restored.failed => "failed".to_owned(),
            ("report", _, Some(_)) => "restored".to_owned(),
            _ => String::new(),
        }
    }

    /// Prints changed votes and checks the running clusters. Called after each event.
    pub(super) fn watch(&mut self) {
        let mut lines = Vec::new();
        for seat in &self.policy.seats {
            let vote = self.bucket.votes().find(|vote| vote.seat_id == seat.id);
            let Some(vote) = vote else { continue };
            let is_overwritten = self.overwritten_votes.contains(&seat.id);
            let health = if is_overwritten { "unreadably" } else { vote.health.name() };
            if self.watch.votes.insert(seat.name.clone(), health).as_ref() != Some(&health) {
                lines.push((seat.name.clone(), format!("vote {health}")));
            }
        }
        for (who, line) in lines {
            self.note(&who, &line);
        }
        self.check_clusters();
    }

    /// S1: once an incarnation is committed, no older one has a leader. If the lock table is restored from an
    /// older copy, the commit still counts.
    fn check_clusters(&mut self) {
        let records = self.records();
        let Some(ctrl) = &records.ctrl else { return };
        if ctrl.inc > self.watch.latest.0 {
            self.started_manually.clear();
        }
        if ctrl.inc >= self.watch.latest.0 {
            self.watch.latest = (ctrl.inc, ctrl.cluster_id);
        }
        let (inc, cluster) = self.watch.latest;
        if inc == 0 {
            return;
        }
        for machine in &self.machines {
            let Some((_, state)) = machine.running() else { continue };
            let old =
                Some(state.cluster) != cluster && !self.started_manually.contains(&state.cluster);
            assert!(
                !old || machine.leader().is_none(),
                "S1: {} serves an older incarnation beside incarnation {}",
                machine.instance,
                inc
            );
        }
    }

    /// S11, S7: incarnations never fall, and the end of one leaves no quorum of it that could still run.
    fn check_ctrl(&self, old: &ClusterRecord, after: &ClusterRecord, records: &Records) {
        assert!(after.inc >= old.inc, "S11");
        assert!(after.attempt >= old.attempt, "the number of an attempt never falls");
        if after.inc == old.inc || old.inc == 0 {
            return;
        }
        // No record has the id of a member that was forced before its first start. The fence names its machine.
        let forced_behind = |record: &SeatRecord| {
            let fence = record.fence.as_ref()?;
            let machine = self
                .machines
                .iter()
                .find(|it| it.instance == fence.instance && it.etcd.is_none())?;
            machine.dir().member.as_ref().filter(|it| !it.forced_out().is_empty()).map(|it| it.id)
        };
        let fenced: BTreeSet<MemberId> = old
            .seats
            .iter()
            .map(|seat| records.seat(seat.id))
            .filter(|record| {
                record.fence.as_ref().is_some_and(|f| f.inc == old.inc && f.attempt == old.attempt)
            })
            .flat_map(|record| {
                [record.ran.as_ref().map(|ran| ran.member_id), forced_behind(record)]
            })
            .flatten()
            .collect();
        for machine in &self.machines {
            let Some(state) = &machine.dir().member else { continue };
            if Some(state.cluster) != old.cluster_id {
                continue;
            }
            let exists = |id: &&MemberId| {
                let mut states = self.machines.iter().filter_map(|it| it.dir().member.as_ref());
                // A removed member never gets the vote of one that knows that, or of another removed one with a later log.
                let is_removed = |id| old.members.iter().all(|member| member.id != id);
                let refuses = |other: &MemberState| {
                    is_removed(state.id)
                        && (other.has_removed(state.id)
                            || (is_removed(other.id) && other.last() > state.last()))
                };
                states.any(|other| other.id == **id && !refuses(other))
            };
            for voters in state.summary().configs {
                let unfenced = voters.iter().filter(|id| !fenced.contains(id));
                assert!(
                    unfenced.filter(exists).count() < quorum(voters.len()),
                    "S7: {} keeps a quorum unfenced",
                    machine.instance
                );
            }
        }
    }

    /// Before a fence is recorded, the fence marker is on disk and etcd is stopped.
    fn check_fence(&self, agent: usize, kind: Evidence, inc: u64, attempt: u64) {
        if kind == Evidence::Attested {
            return;
        }
        let machine = &self.machines[self.agents[agent].machine];
        let has_marker = machine.memory().fence_marker >= Some(AttemptId { inc, attempt });
        assert!(has_marker, "S5: {} is fenced without a fence marker on disk", machine.instance);
        assert!(machine.etcd.is_none(), "S5: {} is fenced while etcd runs", machine.instance);
    }

    /// A fence with consent shows no log but that of the member that it stands for.
    fn check_fenced_log(&self, agent: usize, record: &SeatRecord) {
        let has_log = record
            .fence
            .as_ref()
            .is_some_and(|it| it.kind == Evidence::Consent && it.log.is_some());
        let machine = &self.machines[self.agents[agent].machine];
        let both = machine.dir().member.as_ref().zip(record.ran.as_ref());
        let is_foreign = both.is_some_and(|(held, ran)| held.id != ran.member_id);
        assert!(
            !(has_log && is_foreign),
            "S5: {} is fenced with another member's log",
            machine.instance
        );
    }

    /// S27: at the slow pace no write to the lock table and no work on data begins on old records.
    pub(super) fn check_age_of_records(&self, agent: usize, now: Moment, effect: &Effect) {
        let agent = &self.agents[agent];
        let is_slow = agent.read.as_ref().is_some_and(|ctrl| ctrl.pace.is_slow());
        let changes = matches!(effect, Effect::Data(_) | Effect::Table(TableEffect::Write { .. }));
        let age = now.since(agent.read_asked);
        assert!(
            !(is_slow && changes && age > self.policy.timers.gap),
            "S27: `{}` begins on records of {} ms ago",
            effect.name(),
            age.0
        );
    }

    /// S20: an agent whose member has a quorum never writes a fence marker for a guarded attempt.
    pub(super) fn check_fence_marker(&self, agent: usize, effect: &Effect) {
        let agent = &self.agents[agent];
        let guarded = agent.read.as_ref().is_some_and(ClusterRecord::is_guarded);
        let writes_marker = matches!(effect, Effect::Machine(MachineEffect::WriteFenceMarker(_)));
        assert!(
            !(writes_marker && guarded && agent.saw_quorum),
            "S20: a member that has a quorum writes a fence marker"
        );
    }

    /// S9: only the recorded machine starts a member, and only of the incarnation that its agent has read.
    /// S6: no machine starts etcd while its fence counts for an open attempt.
    pub(super) fn check_start(&self, agent: usize) {
        let agent = &self.agents[agent];
        let machine = &self.machines[agent.machine];
        let ran = machine.root.ran.as_ref().expect("S9: `ran` is on disk before the start");
        let Some(ctrl) = agent.read.as_ref() else {
            return; // the stores do not answer; `Machine::start` checks the machine's own record
        };
        assert!(ran.inc >= ctrl.inc, "{} starts an incarnation that is over", machine.instance);
        let seat = ctrl.seat_named(&machine.name).expect("each machine has a seat");
        let records = self.records();
        let open = records.ctrl.as_ref().filter(|ctrl| ctrl.phase == Phase::Fencing);
        let fence = records.seat(seat.id).fence.as_ref().filter(|f| f.instance == machine.instance);
        let binds = open.zip(fence).is_some_and(|(ctrl, f)| {
            f.inc == ctrl.inc && f.attempt == ctrl.attempt && ran.inc == f.inc
        });
        assert!(!binds, "S6: {} starts although its fence counts", machine.instance);
        let stored = records.seat(seat.id).ran.as_ref();
        assert_eq!(stored, Some(ran), "S9: the table names this machine before it starts");
    }
}
