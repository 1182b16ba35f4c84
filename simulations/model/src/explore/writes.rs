//! Checks the invariants of each write that the lock table applied.
//!
//! In: the write, the state before it and the state after it. Out: the invariant that it breaks. Commits
//! and fences are compared with the machines as they are at that moment.

use super::{
    coverage::{Coverage, bit_if},
    etcd,
    invariants::{
        EARLY_CLIENT, EVIDENCE, LINEAGE, MONOTONE, PAUSED, RECOVERABLE, SEAT, SILENCE,
        SINGLE_DECISION, SOURCE, THRESHOLD, TOKEN, fences,
    },
    machine::ModelMachine,
    world::{State, World},
};
use protocol::{
    cluster::{Instance, Member, MemberId, SeatId, quorum},
    manifest::Manifest,
    observation::MemberHost,
    pace::AgentPace,
    registry::{Change, ClusterRecord, Evidence, Phase, RecordChange, Records, Row, SeatRecord},
};

/// The situations that an applied write shows, and the invariant that it breaks.
pub(super) fn written(
    world: &World,
    before: &State,
    after: &State,
    change: u32,
) -> (u64, Option<&'static str>) {
    let change = world.change(change);
    match &*change.record {
        RecordChange::Ctrl { .. } => {
            let (old, new) = (world.ctrl(before), world.ctrl(after));
            let broken = head(change, old, new).or_else(|| {
                let commits = new.inc > old.inc;
                if commits {
                    world.committed(before, change, new)
                } else {
                    world.opens(after, old, new)
                }
            });
            (coverage_of_write(old, new), broken)
        }
        RecordChange::Seat { seat_id, before: read, .. } => {
            let seat = usize::from(seat_id.0);
            let old = &world.records(before).seats[seat].1;
            let new = &world.records(after).seats[seat].1;
            (0, world.seat_written(before, change, read, old, new))
        }
        RecordChange::Save { .. } => (0, None), // it decides nothing
    }
}

/// Checks a write of the cluster record.
fn head(change: &Change, old: &ClusterRecord, new: &ClusterRecord) -> Option<&'static str> {
    let epoch = |ctrl: &ClusterRecord| ctrl.lease.as_ref().map_or(0, |lease| lease.epoch);
    let RecordChange::Ctrl { before: read, .. } = &*change.record else { return None };
    let of_a_leader = !matches!(
        change.name,
        "acquire" | "operator" | "draft" | "local salvage" | "pace" | "genesis"
    );
    if epoch(new) < epoch(old)
        || (of_a_leader && read.as_ref().is_some_and(|read| epoch(read) != epoch(old)))
    {
        return Some(TOKEN);
    }
    if new.inc < old.inc || new.inc > old.inc + 1 || new.attempt < old.attempt {
        return Some(MONOTONE);
    }
    let decided = |ctrl: &ClusterRecord| {
        ctrl.aborted.is_some_and(|aborted| (aborted.inc, aborted.attempt) == (old.inc, old.attempt))
    };
    let (commits, aborts) = (new.inc > old.inc, new.aborted != old.aborted);
    if (commits || aborts) && (old.phase != Phase::Fencing || decided(old) || commits == aborts) {
        return Some(SINGLE_DECISION);
    }
    if aborts && !decided(new) {
        return Some(SINGLE_DECISION);
    }
    if old.pace != AgentPace::Fast && new.attempt > old.attempt {
        return Some(SILENCE);
    }
    let begins = commits || new.attempt > old.attempt;
    (old.paused.is_some() && begins).then_some(PAUSED)
}

impl World {
    /// Checks a commit against the machines as they are at that moment.
    fn committed(
        &self,
        before: &State,
        change: &Change,
        new: &ClusterRecord,
    ) -> Option<&'static str> {
        let (old, records) = (self.ctrl(before), self.records(before));
        let counted =
            |seat_id: SeatId| change.checks.iter().any(|(row, _)| *row == Row::Seat(seat_id));
        let seats =
            records.seats.iter().filter(|(seat_id, _)| counted(*seat_id)).cloned().collect();
        let counted = Records { seats, ..Records::default() };
        let fences = fences(&counted, old.inc, old.attempt);
        let fenced = |member: &&Member| {
            let record = counted.seat(member.seat_id);
            let fence = record.fence.as_ref().filter(|fence| fence.inc == old.inc);
            let its_own = |ran: &MemberHost| ran.inc < old.inc || ran.member_id == member.id;
            fence.is_some_and(|fence| fence.attempt == old.attempt)
                && record.ran.as_ref().is_none_or(its_own)
        };
        let voters = old.members.len();
        if voters - old.members.iter().filter(fenced).count() >= quorum(voters) {
            return Some(THRESHOLD);
        }
        let named = |instance: &Instance| {
            let all = self.present(before).into_iter().map(|at| self.machine(before, at));
            all.into_iter().find(|machine| machine.instance == *instance)
        };
        let mut intact: Vec<&etcd::Member> = Vec::new();
        for (seat_id, fence) in &fences {
            let Some(machine) = named(&fence.instance) else { return Some(EVIDENCE) };
            let mine = machine.member().filter(|member| member.inc == old.inc);
            let lives = mine.is_some() && (machine.run.is_some() || machine.is_startable());
            let by_attestation = fence.kind == Evidence::Attested;
            if lives && !by_attestation {
                return Some(EVIDENCE);
            }
            let attested = seat_id
                .attest
                .as_ref()
                .is_some_and(|attest| attest.inc == old.inc && attest.instance == fence.instance);
            let readable = fence.kind == Evidence::Consent && fence.log.is_some();
            intact.extend(mine.filter(|_| readable && !attested));
        }
        let restarted = || intact.iter().filter(|it| !crate::world::is_removed(old, it.id));
        let is_intact = |id: &&MemberId| restarted().any(|member| member.id == **id);
        let would_live = restarted().any(|member| {
            let voters = &member.voters;
            voters.iter().filter(is_intact).count() >= quorum(voters.len())
        });
        if would_live {
            return Some(RECOVERABLE);
        }
        self.check_local_source(before, new, &intact)
            .or_else(|| self.source_is_right(before, &counted, old, new))
    }

    /// S12 and S15: the snapshot is of the incarnation that ends, and no recorded salvage reaches further.
    fn source_is_right(
        &self,
        before: &State,
        counted: &Records,
        old: &ClusterRecord,
        new: &ClusterRecord,
    ) -> Option<&'static str> {
        let pin = new.source.as_ref()?.object.as_ref()?;
        let bucket = self.buckets.get(before.bucket);
        let is_it = |manifest: &&Manifest| (manifest.sha256, manifest.inc) == (pin.sha256, old.inc);
        let Some(chosen) = bucket.values().chain(self.ctrl(before).local_salvage()).find(is_it)
        else {
            return Some(LINEAGE);
        };
        let salvaged = counted.seats.iter().filter_map(|(_, record)| {
            let salvage = record.salvage.as_ref()?;
            let of_now = salvage.attempt == old.attempt;
            bucket.get(salvage.manifest.as_ref().filter(|_| of_now)?)
        });
        let reaches = |saved: &Manifest| saved.last_entry() > chosen.last_entry();
        salvaged.into_iter().any(reaches).then_some(SOURCE)
    }

    /// S14: checks that clients are let in after the comparison, and that all running members hold the same.
    fn opens(
        &self,
        after: &State,
        old: &ClusterRecord,
        new: &ClusterRecord,
    ) -> Option<&'static str> {
        if old.opened || !new.opened {
            return None;
        }
        if old.phase == Phase::Restoring {
            let content = |member: &Member| {
                self.records(after).seat(member.seat_id).restore.as_ref()?.content
            };
            let source = new.source.as_ref()?.object.as_ref().map(|object| object.sha256);
            return new
                .members
                .iter()
                .any(|member| content(member) != source)
                .then_some(EARLY_CLIENT);
        }
        if old.phase != Phase::Verifying {
            return Some(EARLY_CLIENT);
        }
        let members = self.present(after).into_iter().filter_map(|at| {
            let member = self.machine(after, at).running()?;
            (member.inc == new.inc).then_some((member.base, member.revision))
        });
        let contents: std::collections::BTreeSet<_> = members.collect();
        let agreed = new.source.as_ref().map_or(0, |source| source.revision + source.bump);
        let low = contents.iter().any(|(_, revision)| *revision < agreed);
        (contents.len() > 1 || low).then_some(EARLY_CLIENT)
    }

    /// Checks a write of a seat's record.
    fn seat_written(
        &self,
        before: &State,
        change: &Change,
        read: &SeatRecord,
        old: &SeatRecord,
        new: &SeatRecord,
    ) -> Option<&'static str> {
        let ran = |record: &SeatRecord| record.ran.as_ref().map_or(0, |ran| ran.inc);
        if ran(new) < ran(old) {
            return Some(MONOTONE);
        }
        let nonce = |record: &SeatRecord| record.owner.as_ref().map(|owner| owner.nonce.clone());
        let as_owner = matches!(change.name, "report" | "first start" | "adopted" | "take over");
        let strange = as_owner && (nonce(read) != nonce(old) || read.gen_ != old.gen_);
        let unfenced = change.name == "claim" && old.fence != new.fence;
        if strange || unfenced {
            return Some(SEAT);
        }
        if change.name == "claim" && self.ctrl(before).pace != AgentPace::Fast {
            return Some(SILENCE);
        }
        let fence = new.fence.as_ref().filter(|_| old.fence != new.fence)?;
        let ctrl = self.ctrl(before);
        let counts = ctrl.phase == Phase::Fencing
            && (fence.inc, fence.attempt) == (ctrl.inc, ctrl.attempt)
            && fence.kind != Evidence::Attested;
        let all = self.present(before).into_iter().map(|at| self.machine(before, at));
        let mut whose = all.into_iter().filter(|machine| machine.instance == fence.instance);
        let lives = |machine: &ModelMachine| {
            let mine = machine.member().is_some_and(|member| member.inc == fence.inc);
            mine && (machine.run.is_some() || machine.is_startable())
        };
        (counts && whose.any(lives)).then_some(EVIDENCE)
    }
}

/// The situations that a write of the cluster record shows.
fn coverage_of_write(old: &ClusterRecord, new: &ClusterRecord) -> u64 {
    let again = old.aborted.is_some_and(|aborted| aborted.inc == old.inc);
    let leads = |ctrl: &ClusterRecord| ctrl.lease.as_ref().map(|lease| lease.nonce.clone());
    bit_if(Coverage::OpenedUnstarted, (old.phase, new.phase) == (Phase::Restoring, Phase::Open))
        | bit_if(Coverage::SecondAttempt, new.inc > old.inc && again)
        | bit_if(Coverage::TwoLeaders, leads(old).is_some() && leads(old) != leads(new))
}
