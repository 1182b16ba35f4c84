//! Checks what happens to diverged data (S29). A branch is a history that an operator has begun by hand. The simulator
//! knows each one from its beginning, and does not use the agents' rule for recognizing it.

use super::{Sim, history::ClusterHistory};
use crate::world::{
    etcd::{Entry, MemberState},
    machine::Machine,
};
use protocol::{
    cluster::{ClusterId, Digest, MemberId, SeatId, blocking},
    divergence::{DIVERGED, node_source},
    registry::{Change, ClusterRecord, RecordChange, Records},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

struct Branch {
    cluster: ClusterId,
    base_sum: u64,
    /// The keys that it began with.
    base: Arc<Vec<u64>>,
    /// The entry by which it was forced, and its index.
    forced: Option<(usize, Entry)>,
    /// The writes that it has acknowledged.
    acked: BTreeSet<u64>,
    /// The machines whose data an operator has agreed to set aside.
    confirmed: BTreeSet<usize>,
    /// The writes that a machine held when an operator approved a restore without its confirmed data, by attempt.
    given_up: BTreeSet<(u64, usize, u64)>,
    /// An agent has taken its member for the last survivor, so it is the cluster's history now.
    is_followed: bool,
}

impl Branch {
    fn has(&self, state: &MemberState) -> bool {
        (self.cluster, self.base_sum) == (state.cluster, state.base_sum)
            && self.forced.as_ref().is_none_or(|(at, entry)| state.log.entry(*at) == Some(entry))
    }
}

/// All branches of a run.
#[derive(Default)]
pub(super) struct Branches {
    all: Vec<Branch>,
    /// A followed branch whose voters are not on record yet, and the history that it has replaced.
    unrecorded: Option<(usize, ClusterHistory)>,
    /// The members whose origin is on record.
    origins: BTreeSet<MemberId>,
    /// The seats whose diverged data was on record at the last choice.
    confirmed_seats: BTreeSet<SeatId>,
    /// The branch that each machine held when its diverged data was last recorded.
    seen: BTreeMap<usize, Option<usize>>,
    /// The attempts that were committed while there was a branch.
    committed: BTreeSet<u64>,
    /// The source that the last choice has named.
    kept: Option<String>,
    /// The branch that each node has saved last, by its [`node_source`].
    saved: BTreeMap<String, Option<usize>>,
}

impl Branches {
    /// Notes data that was just made by hand.
    pub(super) fn add(&mut self, state: &MemberState) {
        let last = state.log.len();
        // A confirmation also covers what its data becomes when it is forced.
        let confirmed = self.of(state).map(|parent| self.all[parent].confirmed.clone());
        self.all.push(Branch {
            cluster: state.cluster,
            base_sum: state.base_sum,
            base: Arc::clone(&state.base),
            forced: state.log.entry(last).filter(|_| !state.is_new()).map(|it| (last, it.clone())),
            acked: BTreeSet::new(),
            confirmed: confirmed.unwrap_or_default(),
            given_up: BTreeSet::new(),
            is_followed: false,
        });
    }

    /// The branch that a member belongs to.
    pub(super) fn of(&self, state: &MemberState) -> Option<usize> {
        let found = self.all.iter().rposition(|it| it.has(state));
        found.filter(|at| !self.all[*at].is_followed)
    }

    pub(super) fn commit(&mut self, branch: usize, entry: &Entry) {
        if let Entry::Put(number) = entry {
            self.all[branch].acked.insert(*number);
        }
    }

    pub(super) fn acknowledged(&self) -> impl Iterator<Item = u64> {
        self.all.iter().flat_map(|it| &it.acked).copied()
    }

    pub(super) fn save(&mut self, name: &str, state: &MemberState) {
        self.saved.insert(node_source(name), self.of(state));
    }

    /// Whether an operator has agreed to set this data aside. Until it runs, a second restore of a file equals the first.
    fn is_confirmed(&self, machine: usize, branch: usize, state: &MemberState) -> bool {
        let is_equal =
            |it: &Branch| state.is_new() && it.cluster == state.cluster && it.base == state.base;
        self.all
            .iter()
            .enumerate()
            .any(|(at, it)| (at == branch || is_equal(it)) && it.confirmed.contains(&machine))
    }

    /// Whether an operator's last choice covers this seat's data.
    pub(super) fn is_chosen(&self, seat_id: SeatId) -> bool {
        self.confirmed_seats.contains(&seat_id)
    }

    pub(super) fn has_origin(&self, member: MemberId) -> bool {
        self.origins.contains(&member)
    }
}

impl Sim {
    /// The branch of the data on a machine.
    pub(super) fn branch_at(&self, machine: usize) -> Option<usize> {
        let here = &self.machines[machine];
        self.branches.of(here.dir().member.as_ref().filter(|_| !here.terminated)?)
    }

    pub(super) fn has_diverged_data(&self) -> bool {
        (0..self.machines.len())
            .any(|at| self.branch_at(at).is_some() || self.is_recorded_as_diverged(at))
    }

    /// Whether the seat's diverged data is on record for an owner that no longer exists.
    pub(super) fn is_diverged_and_gone(&self, seat_id: SeatId) -> bool {
        let records = self.records();
        let owner = records.seat(seat_id).owner.as_ref().map(|it| &it.instance);
        self.has_diverged_record(seat_id)
            && self.machines.iter().any(|it| it.terminated && Some(&it.instance) == owner)
    }

    /// Whether only the machine's log shows which branch it holds. Its record may still describe an earlier one.
    pub(super) fn hides_a_branch(&self, machine: usize) -> bool {
        let branch = self.branch_at(machine);
        let is_seen = self.branches.seen.get(&machine) == Some(&branch);
        branch.is_some() && !(is_seen && self.is_recorded_as_diverged(machine))
    }

    /// Whether the member on `machine` could have quorum only with voters that hold another log under the same ids, and the
    /// lock table shows that. Real members would exchange entries, and raft would mix the two histories.
    pub(super) fn faces_another_log(&self, machine: usize) -> bool {
        let held = self.machines[machine].dir().member.as_ref();
        let Some(state) = held.filter(|_| !self.branches.all.is_empty()) else { return false };
        let records = self.records();
        let ctrl = records.ctrl.as_ref().filter(|it| it.cluster_id == Some(state.cluster));
        let Some(ctrl) = ctrl.filter(|_| self.branches.of(state).is_none()) else { return false };
        let others = (0..self.machines.len()).filter(|at| {
            let branch = self.branch_at(*at).map(|it| &self.branches.all[it]);
            // A forced member accepts no messages from those that it has removed.
            branch.is_some_and(|it| it.cluster == state.cluster && it.forced.is_none())
                && ctrl.is_member(self.seat_of(*at))
                && !self.hides_a_branch(*at)
        });
        others.count() >= blocking(ctrl.members.len())
    }

    /// `starter` starts the member on `machine`, after a read of the lock table that [showed](Self::faces_another_log) the
    /// other log.
    pub(super) fn check_start_beside_another_log(&mut self, machine: usize, starter: &str) {
        if self.faces_another_log(machine) {
            let name = &self.machines[machine].instance;
            self.fail(format!(
                "S29: the {starter} of {name} starts a member that would exchange entries with diverged ones"
            ));
        }
    }

    /// Runs the gate, and checks its answer if it must have read the lock table. Returns whether a start is queued.
    pub(super) fn passes_gate(&mut self, machine: usize) -> bool {
        let here = &self.machines[machine];
        let reads = self.seed.has_profile()
            && self.options.rates.refused == 0
            && !(self.table_down
                || self.bucket_down
                || here.cut_from_table
                || here.cut_from_bucket);
        let is_new_start = !here.start_allowed;
        let is_allowed = self.gate_allows_start(machine);
        if reads && is_allowed && is_new_start {
            self.check_start_beside_another_log(machine, "gate");
        }
        is_allowed
    }

    fn is_recorded_as_diverged(&self, machine: usize) -> bool {
        self.has_diverged_record(self.seat_of(machine))
    }

    fn has_diverged_record(&self, seat_id: SeatId) -> bool {
        self.records().diverged(seat_id).is_some()
    }

    /// Whether the restore that ends `old` sets this machine's data aside at an operator's choice, with a snapshot of it.
    /// That is offered for a last survivor too, until the record has followed it.
    pub(super) fn is_set_aside(&self, machine: usize, old: &ClusterRecord) -> bool {
        let here = &self.machines[machine];
        let is_saved = |state: &MemberState| {
            let (manifest, _) = state.saved_as_diverged(&old.uid, old.inc, state.cluster);
            self.is_diverged_snapshot(&manifest.sha256)
        };
        old.request.as_ref().is_some_and(|it| it.rollback)
            && self.branches.is_chosen(self.seat_of(machine))
            && here
                .dir()
                .member
                .as_ref()
                .or_else(|| here.dir().used_database())
                .is_some_and(is_saved)
    }

    pub(super) fn is_diverged_snapshot(&self, sha256: &Digest) -> bool {
        self.history
            .manifests
            .iter()
            .any(|(_, it)| it.sha256 == *sha256 && it.etcd_version == DIVERGED)
    }

    /// The writes in a machine's log that its branch has acknowledged.
    fn acked_at(&self, machine: usize) -> Vec<u64> {
        let held = self.machines[machine].dir().member.as_ref().zip(self.branch_at(machine));
        let Some((state, branch)) = held else { return Vec::new() };
        state
            .log
            .writes(state.log.len())
            .filter(|it| self.branches.all[branch].acked.contains(it))
            .collect()
    }

    /// Checks a write that was applied to `before`.
    pub(super) fn check_branches(&mut self, change: &Change, before: &Records) {
        match &*change.record {
            RecordChange::Seat { after, .. } if change.name == "origin" => {
                self.branches.origins.extend(after.ran.as_ref().map(|ran| ran.member_id));
            }
            RecordChange::Seat { seat_id, .. }
                if self.branches.all.is_empty()
                    && before.diverged(*seat_id).is_none()
                    && self.has_diverged_record(*seat_id) =>
            {
                self.fail(
                    "S29: data counts as diverged although nobody has changed any by hand"
                        .to_owned(),
                );
            }
            RecordChange::Seat { seat_id, .. } if change.name.starts_with("diverged") => {
                let machines = (0..self.machines.len()).filter(|at| self.seat_of(*at) == *seat_id);
                let held = Vec::from_iter(machines.map(|at| (at, self.branch_at(at))));
                self.branches.seen.extend(held);
            }
            RecordChange::Ctrl { before: Some(old), after: new }
                if !self.branches.all.is_empty() =>
            {
                if new.inc == old.inc && new.members != old.members {
                    self.branches.unrecorded = None;
                }
                let recorded = (0..self.machines.len())
                    .filter(|at| before.diverged(self.seat_of(*at)).is_some());
                let recorded =
                    Vec::from_iter(recorded.filter_map(|at| Some((at, self.branch_at(at)?))));
                // A repeated command leaves the confirmation as it is.
                let is_asked = (new.request.is_some() && new.request != old.request)
                    || (new.op.is_some() && old.op.is_none());
                let is_repeated = change.name == "operator" && is_asked && new.confirmed.is_some();
                if new.confirmed != old.confirmed || is_repeated {
                    let seats = old.seats.iter().map(|it| it.id);
                    self.branches.confirmed_seats =
                        seats.filter(|id| before.diverged(*id).is_some()).collect();
                    self.branches.kept = new.request.as_ref().and_then(|it| it.source.clone());
                    self.confirm(&recorded, new);
                } else if new.inc > old.inc {
                    self.branches.committed.insert(old.attempt);
                    self.check_choice(&recorded, new);
                } else {
                    self.note_approvals(&recorded, old, new);
                }
            }
            _ => {}
        }
    }

    fn confirm(&mut self, recorded: &[(usize, usize)], ctrl: &ClusterRecord) {
        for (machine, branch) in recorded {
            let is_replaced =
                ctrl.op.as_ref().is_some_and(|op| op.seat_id == self.seat_of(*machine));
            if is_replaced || ctrl.request.as_ref().is_some_and(|it| it.rollback) {
                self.branches.all[*branch].confirmed.insert(*machine);
            }
        }
    }

    fn note_approvals(
        &mut self,
        recorded: &[(usize, usize)],
        old: &ClusterRecord,
        new: &ClusterRecord,
    ) {
        let Some(approval) = new.approved.iter().find(|it| !old.approved.contains(it)) else {
            return;
        };
        for &(machine, branch) in recorded {
            if approval.about == Some(self.seat_of(machine)) && !self.hides_a_branch(machine) {
                let held =
                    self.acked_at(machine).into_iter().map(|key| (approval.attempt, machine, key));
                self.branches.all[branch].given_up.extend(held);
            }
        }
    }

    /// A branch whose last disk is destroyed before the record has followed it never was the cluster's history.
    pub(super) fn drop_unrecorded_branch(&mut self) {
        let Some((at, earlier)) = self.branches.unrecorded.take() else { return };
        let branch = &self.branches.all[at];
        let mounted = self.machines.iter().filter(|it| !it.terminated).map(Machine::dir);
        let exists = mounted
            .chain(self.detached())
            .flat_map(|dir| dir.member.iter().chain(dir.aside.iter().map(|(_, state)| state)))
            .any(|state| branch.has(state));
        let history = self.history.by_cluster.entry(branch.cluster).or_default();
        let stayed_alone = branch.forced.as_ref().is_some_and(|(index, _)| {
            history.committed.iter().skip(*index).all(|(_, it)| !matches!(it, Entry::Members(_)))
        });
        if stayed_alone && !exists {
            (history.committed, history.durable) = (earlier.committed, earlier.durable);
        }
    }

    /// A commit that keeps a branch has every acknowledged write that one of its recorded members holds.
    fn check_choice(&mut self, recorded: &[(usize, usize)], new: &ClusterRecord) {
        let object = new.source.as_ref().and_then(|it| it.object.as_ref());
        let Some(content) = object.and_then(|it| self.bucket.contents.get(&it.sha256)) else {
            return;
        };
        let keys = content.keys.clone();
        let kept =
            self.branches.kept.take().and_then(|source| *self.branches.saved.get(&source)?);
        for (machine, branch) in recorded {
            if !self.branches.is_chosen(self.seat_of(*machine)) {
                self.fail(
                    "S29: a restore is committed although diverged data awaits a choice".to_owned(),
                );
            } else if self.branches.seen.get(machine) != Some(&Some(*branch)) {
                // It was put on a fenced machine whose agent has not looked since. It needs a choice of its own.
                self.branches.all[*branch].confirmed.remove(machine);
            } else if kept != Some(*branch) {
                self.history.count("diverged data not kept");
            } else if self.acked_at(*machine).iter().all(|it| keys.contains(it)) {
                self.history.count("diverged data kept");
            } else {
                self.fail(
                    "S29: the kept data lacks a write that its cluster has acknowledged".to_owned(),
                );
            }
        }
    }

    /// Diverged data with any key is moved aside only after an operator's command, and with a snapshot in the bucket
    /// or an approval that names its seat.
    pub(super) fn check_set_aside(&mut self, machine: usize) {
        let here = &self.machines[machine];
        let Some((state, branch)) = here.dir().member.as_ref().zip(self.branch_at(machine)) else {
            return;
        };
        let last = self.acked_at(machine).pop();
        let is_saved = |key| {
            let mut uploaded = self.bucket.contents.iter().filter(|it| !self.unsent.contains(it.0));
            uploaded.any(|(_, it)| it.keys.contains(&key))
        };
        let is_given_up = |key| {
            let given_up = &self.branches.all[branch].given_up;
            self.branches.committed.iter().any(|it| given_up.contains(&(*it, machine, key)))
        };
        // Before its first election it can't be told from the member that an agent had restored in its place.
        let noted = here.dir().incarnation.as_ref().map(|it| it.inc);
        let is_hidden = state.is_new() && noted > here.root.ran.as_ref().map(|ran| ran.inc);
        if state.revision() > 1 && !is_hidden && !self.branches.is_confirmed(machine, branch, state)
        {
            self.fail(format!(
                "S29: {} moves diverged data aside without an operator",
                here.instance
            ));
        } else if !last.is_none_or(|key| is_saved(key) || is_given_up(key)) {
            self.fail(format!(
                "S29: {} moves diverged writes aside that no snapshot has",
                here.instance
            ));
        }
        self.history.count("diverged data set aside");
    }

    /// Whether a member has the recorded cluster id, and all keys of the recorded source.
    fn has_recorded_source(&self, state: &MemberState) -> bool {
        let (records, keys) = (self.records(), state.keys());
        let ctrl = records.ctrl.as_ref().filter(|it| it.cluster_id == Some(state.cluster));
        ctrl.and_then(|it| it.source.as_ref()).is_some_and(|source| {
            source.object.as_ref().is_none_or(|object| {
                let content = self.bucket.contents.get(&object.sha256);
                content.is_some_and(|it| it.keys.iter().all(|key| keys.contains(key)))
            })
        })
    }

    /// An agent treats its machine's data as that of the recorded cluster. If it is a branch, it must be a forced last
    /// survivor: no other member and no snapshot has an acknowledged write that it lacks.
    pub(super) fn check_followed(&mut self, machine: usize, how: &str) {
        let here = &self.machines[machine];
        let Some((state, branch)) = here.dir().member.clone().zip(self.branch_at(machine)) else {
            return;
        };
        let name = here.instance.clone();
        let history = self.history.by_cluster.get(&state.cluster);
        // A restored cluster has no history until its first election.
        let is_recorded = history.is_some() || self.has_recorded_source(&state);
        if !is_recorded || self.branches.all[branch].forced.is_none() {
            return self.fail(format!("S29: {name} {how} diverged data"));
        }
        let keys = state.keys();
        let lost = history
            .iter()
            .flat_map(|it| &it.acked)
            .map(|(_, key)| *key)
            .find(|key| !keys.contains(key));
        let exists = |key: u64| {
            let members = self.members_of(self.present());
            let mut intact = members.iter().filter(|(at, _)| !self.machines[*at].dir().spoiled);
            intact.any(|(_, other)| other.log.writes(other.log.len()).any(|it| it == key))
                || self
                    .bucket
                    .contents
                    .iter()
                    .any(|(of, it)| it.keys.contains(&key) && !self.is_diverged_snapshot(of))
        };
        if lost.is_some_and(exists) {
            return self
                .fail(format!("S29: {name} {how} forced data, although later writes exist"));
        }
        self.history.count("last survivor followed");
        self.branches.all[branch].is_followed = true;
        let records = self.records();
        let names_others =
            records.ctrl.iter().flat_map(|it| &it.members).any(|it| it.id != state.id);
        let history = self.history.by_cluster.entry(state.cluster).or_default();
        self.branches.unrecorded = names_others.then(|| (branch, history.clone()));
        history.committed = state.log.after(0);
        history.committed.truncate(state.commit);
        history.acked = (state.base_revision + 1..).zip(state.log.writes(state.commit)).collect();
        history.durable.insert(state.id, state.log.len());
        // Damaged voters that were left behind get no fence, and S1 would take them for able to start.
        let is_left = |it: &MemberState| it.cluster == state.cluster && state.has_removed(it.id);
        for dir in self.machines.iter_mut().map(Machine::dir_mut).filter(|dir| dir.spoiled) {
            dir.member.take_if(|it| is_left(it));
            dir.spoiled = dir.member.is_some() || dir.database.is_some();
        }
    }
}
