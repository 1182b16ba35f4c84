//! Calculates how much free space a snapshot needs on the disk of etcd's data. Both the agent and `doctor`
//! use these figures, so that they agree.

use super::{SnapshotStore, failure::DataFailure};
use protocol::{
    limits::room_for_restore,
    turn::{Failure, FailureKind},
};
use std::path::{Path, PathBuf};

/// Bytes that always stay free. etcd allocates its log ahead, in files of 64 MB, and exits if it finds no
/// space.
const FOR_ETCD: u64 = 128 << 20;

/// Bytes that must be free before `written` bytes are written.
pub(super) const fn needed(written: u64) -> u64 {
    written.saturating_add(FOR_ETCD)
}

/// Bytes that must be free before a snapshot of this size is downloaded and restored. The data of the old
/// member is not deleted.
pub const fn needed_to_restore(snapshot: u64) -> u64 {
    needed(room_for_restore(snapshot))
}

/// Both figures as text. Free space is rounded down and needed space up.
pub fn free_and_needed(free: u64, needed: u64) -> String {
    format!("{} MB are free, and {} MB are needed", free / 1_000_000, needed.div_ceil(1_000_000))
}

impl SnapshotStore {
    /// Checks that `needed` bytes are free on the disk of etcd's data. `purpose` completes "the disk is too
    /// full ...".
    pub(super) fn has_space(&self, needed: u64, purpose: &str) -> Result<(), DataFailure> {
        let snapshots = &self.ports.snapshots;
        let free = snapshots.free_space();
        let Some(free) = free.filter(|free| *free < needed) else { return Ok(()) };
        let text = lack_of_space(&self.own_dir(), free, needed, purpose);
        Err(DataFailure::TooFull(Failure { kind: FailureKind::NoSpace, text }))
    }

    /// The same, with a tenth of the volume to spare.
    pub(super) fn has_spare_space(&self, needed: u64, purpose: &str) -> Result<(), DataFailure> {
        let spare = self.ports.snapshots.volume_size().unwrap_or(0) / 10;
        self.has_space(
            needed.saturating_add(spare),
            &format!("{purpose} ahead of time and keep a tenth free"),
        )
    }

    /// Adds the free space and what to do to the error of a write that filled the disk, which says neither.
    pub(crate) fn with_advice(&self, failure: DataFailure) -> Failure {
        let is_advised = matches!(failure, DataFailure::TooFull(_));
        let failure = Failure::from(failure);
        if is_advised || failure.kind != FailureKind::NoSpace {
            return failure;
        }
        let own = self.own_dir();
        let (advice, free) = (advice(&own), self.ports.snapshots.free_space());
        let free = free.map_or_else(String::new, |free| {
            let (free, own) = (free / 1_000_000, own.display());
            format!("; {free} MB are free on the disk of {own}, and `df -i` shows its inodes")
        });
        Failure { text: format!("{}{free}. {advice}", failure.text), ..failure }
    }

    /// The agent's directory in the data directory.
    pub(super) fn own_dir(&self) -> PathBuf {
        let scratch = self.ports.snapshots.scratch();
        scratch.parent().map_or_else(|| scratch.clone(), Path::to_owned)
    }
}

fn lack_of_space(own: &Path, free: u64, needed: u64, purpose: &str) -> String {
    let (own_name, figures) = (own.display(), free_and_needed(free, needed));
    format!("the disk of {own_name} is too full {purpose}: {figures}. {}", advice(own))
}

fn advice(own: &Path) -> String {
    let old = own.join("old");
    format!(
        "Delete old members below {} that you no longer need, or make the disk larger",
        old.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::fakes::FakePorts;

    #[test]
    fn the_error_for_a_full_disk_has_both_figures() {
        let needed = needed_to_restore(17_000_000);
        assert_eq!(needed, 37_400_000 + (128 << 20));
        let text = lack_of_space(
            Path::new("/var/lib/etcd/.requorum"),
            needed - 1,
            needed,
            "for a restore",
        );
        assert!(text.contains("171 MB are free, and 172 MB are needed"), "{text}");
        assert!(text.contains("/var/lib/etcd/.requorum/old"), "{text}");
    }

    #[test]
    fn every_error_for_a_full_disk_says_what_is_free_and_what_to_do() {
        let fakes = FakePorts::new(1);
        fakes.set_free_space(12_000_000);
        let snapshots = fakes.snapshots();
        let failed = |text: &str| Failure { kind: FailureKind::NoSpace, text: text.into() };
        let told = snapshots.with_advice(failed("etcdutl: the disk is full").into());
        assert!(
            told.text.starts_with("etcdutl: the disk is full; 12 MB are free on the disk"),
            "{told:?}"
        );
        assert!(told.text.ends_with("or make the disk larger"), "{told:?}");
        let measured =
            || snapshots.has_space(13_000_000, "to restore a snapshot").expect_err("too full");
        assert_eq!(snapshots.with_advice(measured()), measured().into());
        let other = Failure { kind: FailureKind::Bad, ..failed("the snapshot is damaged") };
        assert_eq!(snapshots.with_advice(other.clone().into()), other);
    }
}
