//! Remembers what this process has done for a restore that is not committed.
//!
//! Only the process that prepared a member may use it, so files left by a crash are never used.

use crate::{cluster::Digest, time::Moment, turn::DraftEffect};

/// The work on drafts, and on this member's data while it still runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Preparation {
    /// When a read last showed that the draft was added, replaced or removed.
    pub(crate) draft_changed: Option<Moment>,
    pub(crate) prepared: Option<PreparedMember>,
    /// The draft that could not be prepared. It is not tried again, because the restore needs no preparation.
    pub(crate) failed: Option<Digest>,
    /// Whether files of a draft may be on the disk; `None` until the disk was read.
    pub(crate) has_files: Option<bool>,
    /// How often the running member's data could not be copied since it last had a quorum.
    pub(crate) failed_salvages: u32,
    /// Whether the running member's data was salvaged since it last had a quorum.
    pub(crate) is_salvaged: bool,
}

/// A member that was restored for a draft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PreparedMember {
    pub(crate) draft: Digest,
    /// The digest of its key space.
    pub(crate) content: Digest,
}

impl Preparation {
    /// Records that a `DraftEffect` has begun. `Prepare` and `Discard` both delete what was prepared before.
    pub(crate) const fn began(&mut self) {
        (self.prepared, self.has_files) = (None, Some(true));
    }

    pub(crate) fn ended_in_failure(&mut self, effect: &DraftEffect) {
        if let DraftEffect::Prepare(draft) = effect {
            self.failed = Some(draft.draft_digest());
        }
    }

    pub(crate) const fn reached_quorum(&mut self) {
        (self.failed_salvages, self.is_salvaged) = (0, false);
    }

    /// This state without its timestamps.
    #[cfg(debug_assertions)]
    pub(crate) fn timeless(self) -> Self {
        Self { draft_changed: None, ..self }
    }
}
