//! Records failed effects. A failure never proves that the effect did nothing. Some failures show that a
//! snapshot, plan or copy can't be used, and each is kept for `requorum explain`.

use crate::{
    cluster::Digest,
    coordinator::known::{
        machine::STARTS_IN_VAIN,
        volatile_state::{VolatileState, is_final_snapshot},
    },
    manifest::SnapshotTrigger,
    member_data::EtcdVerdict,
    mutant::{self, Mutant},
    reason::{Reason, ReasonCode},
    registry::{ObjectRef, Phase},
    time::Moment,
    turn::{
        DataEffect, Effect, EtcdEffect, Failure, FailureKind, Lane, MachineEffect, TableEffect,
    },
};
use alloc::vec::Vec;
use core::mem::discriminant;

/// Whether two effects of the data lane are of one kind, so that the outcome of the later one replaces that of the earlier.
fn is_same_work(one: &Effect, other: &Effect) -> bool {
    match (one, other) {
        (Effect::Data(one), Effect::Data(other)) => discriminant(one) == discriminant(other),
        _ => discriminant(one) == discriminant(other),
    }
}

impl VolatileState {
    /// The reason if the last call to the store behind `lane` failed; `so` adds the consequence.
    pub(crate) fn trouble(&self, lane: Lane, so: &str) -> Option<Reason> {
        let failure = self.failures.get(&lane)?;
        let code = match failure.kind {
            FailureKind::Bad => ReasonCode::RecordUnreadable,
            FailureKind::Unavailable | FailureKind::NoSpace => ReasonCode::StoreUnreachable,
        };
        Some(Reason::new(code, alloc::format!("{}; {so}", failure.text)))
    }

    /// The error text of an effect that failed for lack of disk space on this machine.
    pub(crate) fn shortage(&self) -> Option<&str> {
        let failures = self.unfinished.iter().map(|(_, failure)| failure);
        let mut failures = failures.chain(self.failures.get(&Lane::Machine));
        let full = failures.find(|failure| failure.kind == FailureKind::NoSpace);
        full.map(|failure| failure.text.as_str())
    }

    /// The last failure of this kind of work, if it has not succeeded since.
    pub(crate) fn why_failed(&self, effect: &Effect) -> Option<&Failure> {
        if effect.lane() != Lane::Data {
            return self.failures.get(&effect.lane());
        }
        let mut unfinished = self.unfinished.iter();
        unfinished.find(|(failed, _)| is_same_work(failed, effect)).map(|(_, failure)| failure)
    }

    /// The error of the last change of members that failed, unless the operation has made progress since.
    pub(crate) fn failed_member_change(&self) -> Option<&str> {
        let (failed_at, error) = self.etcd.failed_change.as_ref()?;
        let (_, since) = self.since.milestone?;
        (*failed_at >= since).then_some(error)
    }

    /// Why this machine can't restore the plan.
    pub(crate) fn why_unable(&self) -> Option<&Failure> {
        let is_of_plan = |effect: &Effect| {
            matches!(effect, Effect::Data(DataEffect::Restore { .. } | DataEffect::FetchPlan(_)))
        };
        self.unfinished.iter().find(|(effect, _)| is_of_plan(effect)).map(|(_, failure)| failure)
    }

    /// Clears the recorded failures that this effect's success resolves.
    pub(crate) fn succeeded(&mut self, effect: &Effect) {
        self.failures.remove(&effect.lane());
        if *effect == Effect::Machine(MachineEffect::Stop) {
            // The restart that ends a quarantine interrupts the first save.
            self.unfinished.retain(|(failed, _)| {
                !matches!(failed, Effect::Data(DataEffect::Save(it)) if it.reason == SnapshotTrigger::Opened)
            });
        }
        if effect.lane() != Lane::Data {
            return;
        }
        let ctrl = self.table.ctrl();
        let restores = ctrl.is_some_and(|ctrl| ctrl.phase != Phase::Idle || ctrl.request.is_some());
        if restores && !matches!(effect, Effect::Data(DataEffect::Restore { .. })) {
            self.unfinished.retain(|(failed, _)| !is_same_work(failed, effect));
        } else {
            self.unfinished.clear(); // the rest is not tried again, or has enough space now
        }
    }

    /// The node's check has found room for a restore. A copy that lacked it is not tried again once etcd runs.
    pub(crate) fn found_room(&mut self) {
        self.unfinished.retain(|(failed, why)| {
            why.kind != FailureKind::NoSpace || *failed != Effect::Data(DataEffect::OpenCopy)
        });
    }

    fn copy_failed(&mut self, kind: FailureKind) {
        let attempt = self.since.phase.map_or(0, |((_, attempt, _), _)| attempt);
        let before = self.fence.copies.filter(|(of, _)| *of == attempt).map(|(_, copies)| copies);
        let mut copies = before.unwrap_or_default();
        match kind {
            FailureKind::Bad => copies.refused += 1,
            FailureKind::Unavailable | FailureKind::NoSpace => copies.failed += 1,
        }
        self.fence.copies = Some((attempt, copies));
    }

    /// Snapshots that this attempt could not use. A snapshot is retested before it is skipped if it failed in an
    /// earlier attempt, or before a salvage that may have rewritten it (S12).
    pub(crate) fn bad_in(&self, attempt: u64) -> Vec<Digest> {
        let counts = |of: u64| of == attempt || mutant::is(Mutant::BadForEver);
        self.snapshots.bad.iter().filter(|(of, _)| counts(*of)).map(|(_, sha256)| *sha256).collect()
    }

    /// Marks all snapshots that depend on a damaged object as bad: testing a long chain one by one would take hours.
    /// One failure is not enough for that, because its cause may have been the download.
    pub(crate) fn object_damaged(&mut self, object: &str) {
        let attempt = self.since.phase.map_or(0, |((_, attempt, _), _)| attempt);
        let known = self.snapshots.catalogue.iter().chain(&self.snapshots.ended);
        let affected: Vec<(u64, Digest)> = known
            .flat_map(|catalogue| &catalogue.manifests)
            .filter(|manifest| {
                manifest.needs.iter().chain([&manifest.data]).any(|key| key == object)
            })
            .map(|manifest| (attempt, manifest.sha256))
            .collect();
        let bad = &mut self.snapshots.bad;
        if affected.iter().any(|snapshot| bad.contains(snapshot)) {
            bad.retain(|snapshot| !affected.contains(snapshot));
            bad.extend(affected);
        }
    }

    /// Notes that the snapshot before a stop was saved or tried. It happens once in an attempt, because a
    /// member that goes on applying entries would always have newer ones.
    pub(crate) fn final_snapshot_tried(&mut self) {
        self.fence.final_snapshot = self.since.phase.map(|((_, attempt, _), _)| attempt);
    }

    /// Records a failure.
    pub(crate) fn failed(&mut self, now: Moment, effect: &Effect, failure: Failure) {
        self.pace.disturb("a request failed");
        if effect.lane() == Lane::Etcd {
            self.etcd.failed_call = Some(effect.name());
        }
        match effect {
            Effect::Draft(effect) => self.preparation.ended_in_failure(effect),
            // An early salvage is optional, so its failure is not reported as a lack of space that other agents wait
            // on.
            Effect::Data(DataEffect::SalvageRunning { .. }) => {
                self.preparation.failed_salvages += 1;
                return;
            }
            Effect::Table(TableEffect::Write(_) | TableEffect::CreateCluster(_)) => {
                self.table.must_read = true;
            }
            Effect::Table(TableEffect::ReadRecords) => self.table.has_failed = true,
            Effect::Table(_)
            | Effect::ReadVotes
            | Effect::ExchangeVotes(..)
            | Effect::Observe { .. }
            | Effect::ReadInstanceStates(_) => {}
            Effect::Machine(effect) => self.machine_failed(now, effect, failure.kind),
            Effect::Data(effect) => self.data_failed(effect, failure.kind),
            Effect::Etcd(
                EtcdEffect::ListMembers
                | EtcdEffect::Ping(_)
                | EtcdEffect::PingMember(..)
                | EtcdEffect::ReadThroughPeers(..)
                | EtcdEffect::CommitEmptyEntry
                | EtcdEffect::Seal,
            ) => {}
            Effect::Etcd(EtcdEffect::Disarm { .. }) => self.etcd.disarmed = Some(now),
            // etcd may have changed its members, and only the answer was lost.
            Effect::Etcd(
                EtcdEffect::RemoveMember(_)
                | EtcdEffect::AddLearner { .. }
                | EtcdEffect::Promote(_),
            ) => {
                self.etcd.listed = None;
                self.etcd.failed_change = Some((now, failure.text.clone()));
            }
        }
        if effect.lane() == Lane::Data {
            self.unfinished.retain(|(failed, _)| !is_same_work(failed, effect));
            self.unfinished.push((effect.clone(), failure.clone()));
        }
        self.failures.insert(effect.lane(), failure);
    }

    fn machine_failed(&mut self, now: Moment, effect: &MachineEffect, kind: FailureKind) {
        match effect {
            MachineEffect::ReadLog if kind == FailureKind::Bad => {
                self.fence.log = self.fence.marker.map(|marker| (marker.attempt, None));
                // etcd reads its log only when it starts, so it may have been running with the damage.
                self.machine.opened_data.take_if(|(_, verdict)| *verdict == EtcdVerdict::Started);
            }
            MachineEffect::Start(start, _) => {
                // Only its log keeps the agent from starting a member that has one, so that is examined next.
                if kind == FailureKind::Bad && start.join.is_none() {
                    self.etcd.starts = self.etcd.starts.max(STARTS_IN_VAIN);
                    self.machine.opened_data.take_if(|(_, it)| *it == EtcdVerdict::Started);
                }
                // etcd may have run for a moment, unless the start was refused.
                self.etcd.unstarted.take_if(|_| kind != FailureKind::Bad);
                self.machine.mark_changed(now);
            }
            MachineEffect::RemoveFenceMarker(_) => {
                self.fence.marker = None; // the marker may be gone; the next observation shows it
                self.machine.mark_changed(now);
            }
            MachineEffect::TakePrepared { .. } => {
                self.preparation.prepared = None; // the snapshot is restored anew
                self.machine.mark_changed(now);
            }
            // The effect may be half done, so earlier observations no longer count.
            MachineEffect::WriteFenceMarker(_)
            | MachineEffect::Stop
            | MachineEffect::Swap { .. }
            | MachineEffect::MoveAside { .. } => self.machine.mark_changed(now),
            MachineEffect::ReadLog
            | MachineEffect::Retire(_)
            | MachineEffect::StoreOpened(_)
            | MachineEffect::StoreSeat(..)
            | MachineEffect::StoreHold(_)
            | MachineEffect::StoreSignOff(_)
            | MachineEffect::StoreRan(_) => {}
        }
    }

    fn data_failed(&mut self, effect: &DataEffect, kind: FailureKind) {
        if let DataEffect::Save(_) = effect {
            let status = self.machine.observation.as_ref().and_then(|(_, it)| it.etcd.status());
            self.saves.failed_revision = status.map_or(u64::MAX, |it| it.revision);
        }
        match effect {
            // The operator got the failure as a reply, and decides whether to repeat the save.
            DataEffect::Save(save) if save.reason == SnapshotTrigger::Hand => {
                self.saves.requested = false;
                self.saves.is_exported = false; // the save has cancelled any running export
            }
            DataEffect::Save(save) if is_final_snapshot(save.reason) => {
                self.final_snapshot_tried(); // a failing store must not delay the fence
            }
            DataEffect::Verify(source) if kind == FailureKind::Bad => {
                let attempt = self.since.phase.map_or(0, |((_, attempt, _), _)| attempt);
                self.snapshots.bad.extend(source.object.as_ref().map(|pin| (attempt, pin.sha256)));
            }
            DataEffect::Restore { digest, .. }
            | DataEffect::FetchPlan(ObjectRef { sha256: digest, .. })
                if kind != FailureKind::Unavailable =>
            {
                self.plans.unable.push(*digest);
            }
            DataEffect::SalvageCopy { .. } | DataEffect::SalvageDiverged { .. } => {
                self.copy_failed(kind)
            }
            DataEffect::OpenCopy if kind == FailureKind::Bad => {
                self.machine.tried_data(EtcdVerdict::Refused);
            }
            DataEffect::OpenCopy
            | DataEffect::SalvageRunning { .. }
            | DataEffect::FetchPlan(_)
            | DataEffect::PutPlan(_)
            | DataEffect::Verify(_)
            | DataEffect::UploadLocal(_)
            | DataEffect::Restore { .. }
            | DataEffect::Save(_)
            | DataEffect::ReadCatalogue { .. } => {}
        }
    }
}
