//! Remembers what this process has done for a restore that is not committed.
//!
//! A prepared member counts only for the process that made it. So what a crash leaves is never used.

use crate::{cluster::Digest, effect::DraftEffect, time::Moment};

/// The work on drafts, and on this member's data while it still runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Preparation {
    /// When a read last showed another draft than the read before, or none any more.
    pub(crate) draft_changed: Option<Moment>,
    pub(crate) prepared: Option<PreparedMember>,
    /// The draft that could not be prepared. It is not tried again, because the restore needs no preparation.
    pub(crate) failed: Option<Digest>,
    /// Whether files of a draft may be on the disk; `None` until the disk was read.
    pub(crate) has_files: Option<bool>,
    /// How often the running member's data could not be copied since it last had a quorum.
    pub(crate) failed_salvages: u32,
    /// Whether it was saved since then.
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
    /// Notes that an effect has begun. Both delete what was prepared before.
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

    /// The same without points in time.
    #[cfg(debug_assertions)]
    pub(crate) fn timeless(self) -> Self {
        Self { draft_changed: None, ..self }
    }
}
