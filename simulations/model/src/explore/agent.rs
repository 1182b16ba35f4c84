//! Lets the real coordinator take one turn, in which it reads everything at once.
//!
//! In: a coordinator, the results since its last turn, and a view of the world. Out: the coordinator after
//! the turn, and the effects that it asked for. Reads, and effects that concern no other agent, are
//! answered within the turn. All others (conditional writes, processes, fence markers) are performed at any
//! later moment, after others have acted, or never. So a paused leader, a stale read and a late write are
//! all the same case: time passes between a decision and its effect.

use super::{
    action::TurnConditions,
    etcd::Member,
    machine::ModelMachine,
    store::{Manifests, Objects},
    submodels::Bounds,
};
use protocol::{
    cluster::{Digest, Instance, MemberId},
    coordinator::{
        Coordinator,
        model::{EARLY, HASTY, NOW, PATIENT, TurnInput},
    },
    manifest::{Doubt, Manifest, SnapshotTrigger},
    observation::{EntryId, InstanceState, NodeObservation},
    plan::Plan,
    registry::{Change, ClusterRecord, RecordChange, Records, RestoreSource},
    source,
    time::Span,
    turn::{
        Command, DataEffect, DraftEffect, Effect, EtcdEffect, Event, Failure, FailureKind, Lane,
        ListedMember, MachineEffect, Outcome, TableEffect, Turn,
    },
    vote::Vote,
};
use std::sync::Arc;

/// An agent process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ModelAgent {
    pub(super) core: Coordinator,
    /// The effects that it asked for and that are not done yet, in the order of lanes.
    pub(super) pending: Vec<Effect>,
    /// Its pod ends.
    pub(super) is_ending: bool,
}

impl ModelAgent {
    /// Gives the agent the outcome of its pending effect `index`.
    pub(super) fn with_outcome(&self, index: usize, outcome: Outcome) -> Self {
        let mut answered = self.clone();
        let effect = answered.pending.remove(index);
        answered.core.answer_between_turns(effect.lane(), outcome);
        answered
    }
}

/// What a turn reads.
pub(super) struct TurnView<'a> {
    pub(super) records: &'a Arc<Records>,
    /// Whether a quorum answers the agent's own member.
    pub(super) has_quorum: bool,
    pub(super) votes: &'a [Vote],
    pub(super) conditions: TurnConditions,
    pub(super) command: Option<Command>,
    /// The machines that the cloud reports as terminated.
    pub(super) terminated: &'a [Instance],
    /// A write beyond these bounds fails, as if the lock table did not answer.
    pub(super) bounds: Bounds,
    /// Effects on the machine are done within the turn as well.
    pub(super) machine_at_once: bool,
    /// The whole time for confirming a loss never passes.
    pub(super) only_early: bool,
    pub(super) survivor_first: bool,
    /// In a pod: whether the other members have quorum without this one.
    pub(super) peers_have_quorum: Option<bool>,
    /// How many other members answer a ping; `None`: all calls to etcd fail.
    pub(super) answering: Option<usize>,
}

impl TurnView<'_> {
    /// A second commit is beyond all bounds. But one that goes back after a survivor has served clients must meet S15,
    /// because no operator approves here.
    fn allows(&self, change: &Change) -> bool {
        let goes_back = || {
            let RecordChange::Ctrl { before: Some(old), after } = &*change.record else {
                return false;
            };
            let object = after.source.as_ref().and_then(|it| it.object.as_ref());
            old.opened
                && old.members.len() == 1
                && after.inc > old.inc
                && object.and_then(|it| Manifest::inc_of(&it.key)) < Some(old.inc)
        };
        self.bounds.allow(change, self.records) || (self.survivor_first && goes_back())
    }

    fn read_records(&self) -> Outcome {
        if self.conditions == TurnConditions::NoStores {
            return failed(FailureKind::Unavailable);
        }
        Outcome::Records(Arc::clone(self.records))
    }

    /// The cloud's answer about these machines.
    fn instance_states(&self, doubted: &[Instance]) -> Outcome {
        if self.conditions == TurnConditions::NoStores {
            return failed(FailureKind::Unavailable);
        }
        let gone = |machine: &Instance| match self.terminated.contains(machine) {
            true => InstanceState::Terminated,
            false => InstanceState::Present,
        };
        Outcome::InstanceStates(doubted.iter().map(|at| (at.clone(), gone(at))).collect(), None)
    }
}

/// What a turn changes.
pub(super) struct TurnState<'a> {
    pub(super) agent: ModelAgent,
    pub(super) machine: ModelMachine,
    pub(super) bucket: Manifests,
    pub(super) objects: &'a mut Objects,
    /// The effects that the coordinator asked for. The invariants are checked against them.
    pub(super) requested: Vec<Effect>,
    /// Whether etcd was started although a fence marker or a retired incarnation forbids it.
    pub(super) forbidden_start: bool,
}

impl TurnState<'_> {
    /// Takes the turn.
    pub(super) fn run(&mut self, view: &TurnView<'_>) {
        let ctrl = view.records.ctrl.as_ref().expect("the cluster exists");
        let lease = ctrl.lease.as_ref().filter(|_| !view.conditions.is_patient());
        let hasty = if view.only_early { EARLY } else { HASTY };
        self.agent.core.begin_turn(&TurnInput {
            timers: if view.conditions.is_patient() { PATIENT } else { hasty },
            seed: seed(ctrl, view.records),
            votes: view.votes,
            expired_lease: lease,
        });
        let look = self.look(view, None);
        let turn = self.agent.core.read_and_decide(view.command.clone(), view.read_records(), look);
        self.run_effects(view, &mut effects_of(turn).collect());
        self.agent.pending.sort_by_key(Effect::lane);
        self.agent.core.end_turn();
    }

    /// Answers all effects that can be answered now. The lock table comes first and the observation last,
    /// so that the coordinator has read everything before it decides.
    fn run_effects(&mut self, view: &TurnView<'_>, effects: &mut Vec<Effect>) {
        let mut count = 0;
        while let Some(at) = (0..effects.len()).min_by_key(|at| order(&effects[*at])) {
            let effect = effects.remove(at);
            count += 1;
            assert!(count < 300, "a turn must end, but asks for {} again", effect.name());
            let lane = effect.lane();
            match self.answer(view, &effect) {
                Some(Outcome::Ok) if lane == Lane::Etcd => {
                    // A seal counts only if it began after the read of the records.
                    let sealed =
                        Event::Done { lane, asked: NOW + Span(1), outcome: Outcome::Sealed };
                    effects.extend(effects_of(self.agent.core.turn(NOW, sealed)));
                }
                Some(outcome) => {
                    effects.extend(effects_of(self.agent.core.answer_in_turn(lane, outcome)))
                }
                None => {
                    self.requested.push(effect.clone());
                    self.agent.pending.push(effect);
                }
            }
        }
    }

    /// The outcome of an effect that is done within the turn; `None`: it is performed later.
    fn answer(&mut self, view: &TurnView<'_>, effect: &Effect) -> Option<Outcome> {
        let outcome = match effect {
            Effect::Table(TableEffect::ReadRecords) => view.read_records(),
            Effect::Table(TableEffect::Discover | TableEffect::CreateCluster(_)) => {
                Outcome::Discovered(view.records.ctrl.as_ref().map(|ctrl| ctrl.uid.clone()))
            }
            Effect::Table(TableEffect::ProbeStores) => Outcome::Ok,
            Effect::ReadVotes | Effect::ExchangeVotes(..) => {
                Outcome::votes(view.votes.iter().cloned().map(Arc::new).collect())
            }
            Effect::Observe { check_at } => Outcome::Observed(self.look(view, *check_at), None),
            Effect::Machine(MachineEffect::ReadLog) => match self.machine.member() {
                Some(member) => Outcome::Log(member.summary()),
                None => failed(FailureKind::Unavailable),
            },
            Effect::Machine(
                change @ (MachineEffect::StoreSeat(..) | MachineEffect::StoreOpened(_)),
            ) => self.change_machine(change),
            Effect::Machine(_) if !view.machine_at_once => return None,
            Effect::Machine(change) => {
                self.requested.push(effect.clone());
                self.change_machine(change)
            }
            Effect::Table(TableEffect::Write(change)) if !view.allows(change) => {
                failed(FailureKind::Unavailable)
            }
            Effect::Table(TableEffect::Write(_)) => return None,
            Effect::Data(effect) => self.work_on_data(view, effect),
            Effect::Draft(effect) => self.work_on_draft(effect),
            Effect::Etcd(EtcdEffect::ReadThroughPeers(..)) => {
                Outcome::PeerHasQuorum(view.peers_have_quorum == Some(true))
            }
            Effect::Etcd(call) => self.call_etcd(view, call)?,
            Effect::ReadInstanceStates(doubted) => view.instance_states(doubted),
        };
        Some(outcome)
    }

    fn work_on_data(&mut self, view: &TurnView<'_>, effect: &DataEffect) -> Outcome {
        match effect {
            DataEffect::FetchPlan(pin) => match self.objects.plan(pin) {
                Some(plan) => Outcome::Plan(plan.clone()),
                None => failed(FailureKind::Bad),
            },
            DataEffect::PutPlan(plan) => Outcome::PlanWritten(self.objects.put_plan(plan)),
            DataEffect::Restore { .. } if !view.bounds.restores => failed(FailureKind::Unavailable),
            DataEffect::Restore { plan, digest, .. } => self.restore(plan, digest),
            DataEffect::Save(save) => self.save(view, save.reason, false),
            DataEffect::OpenCopy => Outcome::Ok,
            DataEffect::SalvageCopy { is_local, .. }
            | DataEffect::SalvageRunning { is_local, .. } => {
                self.save(view, SnapshotTrigger::Salvage, *is_local)
            }
            DataEffect::SalvageDiverged { .. } => unreachable!("no data diverges in the model"),
            DataEffect::UploadLocal(manifest) => self.upload(view, manifest),
            DataEffect::ReadCatalogue { inc, .. } => {
                let of = |manifest: &&Manifest| manifest.inc == *inc;
                Outcome::Catalogue(self.bucket.values().filter(of).cloned().collect())
            }
            DataEffect::Verify(source) => self.verify(source),
        }
    }

    fn call_etcd(&self, view: &TurnView<'_>, call: &EtcdEffect) -> Option<Outcome> {
        let member = self.machine.running().filter(|_| view.has_quorum);
        let Some((member, answering)) = member.zip(view.answering) else {
            return Some(done(false));
        };
        let ctrl = view.records.ctrl.as_ref()?;
        let listed = |id: &MemberId| {
            let seat = ctrl.seat(ctrl.members.iter().find(|it| it.id == *id)?.seat_id)?;
            Some(ListedMember {
                id: *id,
                peer_url: seat.peer_url.clone(),
                learner: false,
                started: true,
            })
        };
        match call {
            EtcdEffect::Ping(_) => Some(Outcome::Answering(answering)),
            EtcdEffect::ListMembers => Some(Outcome::Members(
                member.committed_voters().iter().filter_map(listed).collect(),
            )),
            // Only the seal after the removal matters. An agent records it after repeating it, which changes no log.
            EtcdEffect::CommitEmptyEntry | EtcdEffect::Seal if member.other_voters.is_none() => {
                Some(done(member.voters.len() < ctrl.seats.len()))
            }
            EtcdEffect::CommitEmptyEntry | EtcdEffect::Seal | EtcdEffect::RemoveMember(_) => None,
            EtcdEffect::AddLearner { .. } | EtcdEffect::Promote(_) | EtcdEffect::Disarm { .. } => {
                Some(done(false))
            }
            EtcdEffect::PingMember(..) => unreachable!("no machine moves in the model"),
            EtcdEffect::ReadThroughPeers(..) => unreachable!("it needs no member of its own"),
        }
    }

    /// The first observation of a turn precedes the read of the lock table. From the second one on the
    /// coordinator would ask for the revision at which restored members are compared.
    fn look(&self, view: &TurnView<'_>, check_at: Option<u64>) -> NodeObservation {
        let source = view.records.ctrl.as_ref().and_then(|ctrl| ctrl.source.as_ref());
        let agreed = source.map(|source| source.revision + source.bump);
        self.machine.look(view.has_quorum, check_at.or(agreed))
    }

    fn change_machine(&mut self, effect: &MachineEffect) -> Outcome {
        let starts = matches!(effect, MachineEffect::Start(..));
        let bound = |inc| self.machine.is_forbidden(inc);
        self.forbidden_start |=
            starts && self.machine.member().is_some_and(|member| bound(member.inc));
        done(self.machine.perform(effect))
    }

    fn is_in_bucket(&self, source: &RestoreSource) -> bool {
        source.object.iter().all(|pin| self.bucket.values().any(|it| it.sha256 == pin.sha256))
    }

    fn verify(&self, source: &RestoreSource) -> Outcome {
        if self.is_in_bucket(source) { Outcome::Ok } else { failed(FailureKind::Bad) }
    }

    fn upload(&mut self, view: &TurnView<'_>, manifest: &Manifest) -> Outcome {
        if self.machine.keeps(&manifest.sha256) {
            // In a turn that finds the other site silent all timeouts have passed, so no upload would be put off.
            if view.conditions == TurnConditions::Alone {
                return failed(FailureKind::Unavailable);
            }
            self.bucket.insert(manifest.key(), manifest.clone());
        }
        self.verify(&source::from_manifest(manifest, 0))
    }

    fn work_on_draft(&mut self, effect: &DraftEffect) -> Outcome {
        let (keep, with_local) = match effect {
            DraftEffect::Discard { keep, with_local } => {
                (keep.map(|plan| plan.short()), *with_local)
            }
            DraftEffect::Prepare(_) => (None, false),
        };
        if let Some(disk) = &mut self.machine.volume {
            disk.restored.retain(|name, _| Some(name) == keep.as_ref());
            disk.local.retain(|_| !with_local);
        }
        let DraftEffect::Prepare(draft) = effect else { return Outcome::Ok };
        match (self.restore(draft, &draft.draft_digest()), &draft.source.object) {
            (Outcome::Ok, Some(object)) => {
                Outcome::Prepared { content: object.sha256, min_etcd: None }
            }
            _ => failed(FailureKind::Unavailable),
        }
    }

    /// Restores the plan's snapshot beside the present data.
    fn restore(&mut self, plan: &Plan, digest: &Digest) -> Outcome {
        let object = plan.source.object.as_ref().expect("a restore needs a snapshot");
        let content = self.objects.content(&object.sha256).expect("the snapshot was saved");
        if !self.is_in_bucket(&plan.source) && !self.machine.keeps(&object.sha256) {
            return failed(FailureKind::Bad);
        }
        let seat = self.machine.seat;
        let members = plan.members();
        let me = members.iter().find(|member| usize::from(member.seat_id.0) == seat);
        let (Some(me), Some(disk)) = (me, &mut self.machine.volume) else {
            return failed(FailureKind::Unavailable);
        };
        let mut voters: Vec<_> = members.iter().map(|member| member.id).collect();
        voters.sort_unstable();
        let member = Member {
            inc: plan.inc,
            cluster: plan.cluster_id(),
            id: me.id,
            voters,
            other_voters: None,
            base: content,
            revision: plan.agreed_revision(),
            entries: 0,
            commit: 0,
        };
        disk.restored.insert(digest.short(), member);
        Outcome::Ok
    }

    /// Takes a snapshot of the running member, or of a copy of a stopped member's data with its whole log
    /// applied.
    fn save(&mut self, view: &TurnView<'_>, reason: SnapshotTrigger, is_local: bool) -> Outcome {
        let salvage = reason == SnapshotTrigger::Salvage;
        let runs = self.machine.run.is_some();
        let Some(member) = self.machine.member().filter(|_| runs || salvage) else {
            return failed(FailureKind::Unavailable);
        };
        let entries = if salvage { member.entries } else { member.commit };
        let (content, revision) = (member.base + entries, member.revision + u64::from(entries));
        let EntryId { term, index: applied } = Member::entry_id(entries);
        // A salvage is another file than a later snapshot of the same entries.
        let tail = if entries > member.commit { "+" } else { "" };
        let local = if is_local { "-local" } else { "" };
        let text = format!(
            "{}/{}/{revision}/{applied}/{content}{tail}{local}",
            member.inc, member.cluster
        );
        let manifest = Manifest {
            uid: view.records.ctrl.as_ref().map(|ctrl| ctrl.uid.clone()).unwrap_or_default(),
            inc: member.inc,
            data: format!("inc/{}/data/{text}.db", member.inc),
            sha256: Digest::of(text.as_bytes()),
            live_keys: Some(u64::from(content)),
            applied,
            term,
            cluster_id: member.cluster,
            taken_by: protocol::cluster::SeatId(self.machine.seat as u8),
            reason,
            doubt: (entries > member.commit).then_some(Doubt::Uncommitted),
            ..protocol::example::manifest(revision)
        };
        self.objects.put_content(manifest.sha256, content);
        if let Some(disk) = self.machine.volume.as_mut().filter(|_| is_local) {
            disk.local.retain(|it| *it != manifest.sha256);
            disk.local.push(manifest.sha256);
            return Outcome::Saved(manifest);
        }
        let kept = self.bucket.entry(manifest.key()).or_insert_with(|| manifest.clone());
        let saved = Manifest { reason, ..kept.clone() };
        Outcome::Saved(saved)
    }
}

/// The seed for unique names. It differs whenever records differ that a name refers to.
fn seed(ctrl: &ClusterRecord, records: &Records) -> u64 {
    let epoch = ctrl.lease.as_ref().map_or(0, |lease| lease.epoch);
    let claims: u64 = records.seats.iter().map(|(_, record)| record.gen_).sum();
    (ctrl.version * 1000 + epoch) * 1000 + claims
}

fn effects_of(turn: Turn) -> impl Iterator<Item = Effect> {
    turn.effects.into_iter().map(|requested| requested.effect)
}

const fn order(effect: &Effect) -> u8 {
    match effect.lane() {
        Lane::LockTable => 0,
        Lane::Votes => 1,
        Lane::Data | Lane::Draft | Lane::Etcd | Lane::Machine | Lane::Cloud => 2,
        Lane::Observe => 3,
    }
}

/// Success, or a failure that proves nothing.
fn done(yes: bool) -> Outcome {
    if yes { Outcome::Ok } else { failed(FailureKind::Unavailable) }
}

pub(super) fn failed(kind: FailureKind) -> Outcome {
    Outcome::Failed(Failure { kind, text: "it can't be done".into() })
}
