//! What the lock table records when a survivor goes first (`docs/protocol/survivor-first.md`).

use crate::{cluster::Instance, manifest::Manifest};

/// The attribute `local` of the cluster record: a salvage whose upload was put off (`docs/protocol/survivor-first.md`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LocalSalvage {
    /// The machine that has the file.
    pub(crate) instance: Instance,
    pub(crate) manifest: Manifest,
    pub(crate) upload: Upload,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Upload {
    Pending,
    Done,
    /// The file is missing or damaged.
    Impossible,
}

/// The attribute `skipped_save` of a seat: the state of its member when it left out the last snapshot before a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SkippedSave {
    pub(crate) inc: u64,
    pub(crate) revision: u64,
}
