//! Decides which acknowledged writes an episode may lose (`docs/internals/testing.md#random-faults`).
//!
//! In: which copies of the data the drill saw and left intact, and what its operator accepted. The loss that a plan
//! declares is not used.

use crate::writer::Ack;
use std::collections::{BTreeMap, BTreeSet};

/// The writes of one incarnation up to a revision.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extent {
    pub(super) cluster: u64,
    pub(super) revision: u64,
}

impl Extent {
    const fn holds(self, write: &Ack) -> bool {
        write.cluster == self.cluster && write.revision <= self.revision
    }
}

/// A member's data at the time of a fault.
#[derive(Debug)]
pub(super) struct DiskCopy {
    pub(super) machine: usize,
    pub(super) extent: Extent,
    /// Its agent may have missed the restore, which waits for it only for a limited time.
    pub(super) is_late: bool,
}

/// What is known about one episode.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) disks: Vec<DiskCopy>,
    /// Undamaged snapshots that were in the bucket before a source was chosen.
    pub(super) snapshots: Vec<Extent>,
    /// What all agents knew to be written, and how much of that the settings let them lose without asking.
    pub(super) limit: Option<(Extent, u64)>,
    /// The largest accepted loss for each incarnation that served clients, by cluster id.
    pub(super) accepted: BTreeMap<u64, u64>,
    /// An operator agreed to give up data of an unknown amount.
    pub(super) gave_up_disks: bool,
    /// An operator asked to discard the writes after this revision.
    pub(super) rolled_back_to: Option<u64>,
}

impl Ledger {
    pub(super) fn accept(&mut self, cluster: u64, revisions: u64) {
        let most = self.accepted.entry(cluster).or_default();
        *most = revisions.max(*most);
    }

    pub(super) fn roll_back(&mut self, to: u64) {
        self.rolled_back_to = Some(self.rolled_back_to.map_or(to, |earlier| earlier.min(to)));
    }

    pub(super) fn set_late(&mut self, machine: usize) {
        self.disks
            .iter_mut()
            .filter(|disk| disk.machine == machine)
            .for_each(|disk| disk.is_late = true);
    }

    /// Checks the `lost` writes. `serving` is the cluster id at the end of the episode.
    pub(super) fn judge(&self, kept: &[Ack], lost: &[Ack], serving: u64) -> Result<(), String> {
        let mut ends: BTreeMap<u64, u64> = BTreeMap::new();
        for write in kept {
            let end = ends.entry(write.cluster).or_default();
            *end = write.revision.max(*end);
        }
        let is_hole =
            |write: &Ack| ends.get(&write.cluster).is_some_and(|end| write.revision < *end);
        at_most(0, lost, "no restore followed them", |write| write.cluster == serving)?;
        at_most(0, lost, "later writes of their incarnation were kept", is_hole)?;

        let is_wanted = |write: &Ack| self.rolled_back_to.is_none_or(|to| write.revision <= to);
        let accepted: u64 = self.accepted.values().sum();
        at_most(0, lost, "an undamaged snapshot held them", |write| {
            is_wanted(write) && self.snapshots.iter().any(|snapshot| snapshot.holds(write))
        })?;
        for disk in self.disks.iter().filter(|disk| !disk.is_late && !self.gave_up_disks) {
            let why = format!("the intact disk of etcd{} held them", disk.machine + 1);
            at_most(accepted, lost, &why, |write| is_wanted(write) && disk.extent.holds(write))?;
        }
        let Some((known, limit)) = self.limit else { return Ok(()) };
        let why = "all agents knew of them and had to ask";
        at_most(limit.max(accepted), lost, why, |write| is_wanted(write) && known.holds(write))
    }
}

pub(super) fn at_most(
    allowed: u64,
    lost: &[Ack],
    why: &str,
    counts: impl Fn(&Ack) -> bool,
) -> Result<(), String> {
    let revisions: BTreeSet<u64> =
        lost.iter().filter(|it| counts(it)).map(|it| it.revision).collect();
    match (revisions.first(), revisions.last()) {
        (Some(first), Some(last)) if revisions.len() as u64 > allowed => Err(format!(
            "{} acknowledged writes (revisions {first} to {last}) were lost although {why}; allowed: {allowed}",
            revisions.len()
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    const SAVED: Extent = Extent { cluster: 1, revision: 80 };

    fn writes(revisions: std::ops::RangeInclusive<u64>) -> Vec<Ack> {
        let now = Instant::now();
        revisions
            .map(|revision| Ack { number: revision, revision, cluster: 1, sent: now, acked: now })
            .collect()
    }

    /// The oldest of 100 revisions that a restore may go back to.
    fn oldest_source(ledger: &Ledger) -> Option<u64> {
        (0..=100)
            .find(|source| ledger.judge(&writes(1..=*source), &writes(source + 1..=100), 2).is_ok())
    }

    #[test]
    fn only_a_restore_loses_writes_and_only_the_last_ones() {
        let (ledger, early, late) = (Ledger::default(), writes(1..=5), writes(6..=9));
        assert!(ledger.judge(&early, &late, 2).is_ok());
        assert!(ledger.judge(&early, &late, 1).is_err());
        assert!(ledger.judge(&late, &early, 2).is_err());
    }

    #[test]
    fn only_a_rollback_passes_over_a_snapshot() {
        let mut ledger = Ledger { snapshots: vec![SAVED], ..Ledger::default() };
        ledger.accept(1, 50);
        assert_eq!(oldest_source(&ledger), Some(80));
        ledger.roll_back(30);
        assert_eq!(oldest_source(&ledger), Some(30));
    }

    #[test]
    fn an_intact_disk_counts_unless_it_is_late_or_its_loss_was_accepted() {
        let disks = vec![DiskCopy { machine: 1, extent: SAVED, is_late: false }];
        let mut ledger = Ledger { disks, ..Ledger::default() };
        ledger.set_late(0);
        assert_eq!(oldest_source(&ledger), Some(80));
        ledger.accept(1, 5);
        assert_eq!(oldest_source(&ledger), Some(75));
        ledger.set_late(1);
        assert_eq!(oldest_source(&ledger), Some(0));
    }

    #[test]
    fn approvals_for_one_incarnation_do_not_add_up() {
        let mut ledger = Ledger { limit: Some((SAVED, 10)), ..Ledger::default() };
        assert_eq!(oldest_source(&ledger), Some(70));
        ledger.accept(1, 20);
        ledger.accept(1, 30);
        assert_eq!(oldest_source(&ledger), Some(50));
    }
}
