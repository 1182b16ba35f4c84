//! Remembers what this process has done with a salvage that is kept on its machine.

use crate::{
    cluster::Digest,
    manifest::Manifest,
    registry::Upload,
    time::Moment,
    turn::{DataEffect, DraftEffect, Effect},
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct LocalWork {
    /// The salvage of the present outage, and when it was made.
    pub(crate) made: Option<(Moment, Manifest)>,
    /// The last attempt in which it tried to make one after its fence.
    pub(crate) tried: Option<u64>,
    /// How the last upload has ended.
    pub(crate) ended: Option<(Digest, Upload)>,
    /// Whether the last work in the data lane was a failed upload.
    pub(crate) was_last: bool,
    /// Whether a file may be on the disk.
    pub(crate) has_file: bool,
}

impl LocalWork {
    pub(crate) fn began(&mut self, effect: &Effect, attempt: Option<u64>) {
        if uses_file(effect) {
            (self.ended, self.has_file) = (None, true);
        }
        if matches!(effect, Effect::Data(it) if it.is_local_salvage()) {
            self.tried = attempt;
        }
        self.has_file &=
            !matches!(effect, Effect::Draft(DraftEffect::Discard { with_local: true, .. }));
    }
}

/// Whether the effect makes or uploads a local salvage.
pub(crate) const fn uses_file(effect: &Effect) -> bool {
    matches!(effect, Effect::Data(it) if it.is_local_salvage() || matches!(it, DataEffect::UploadLocal(_)))
}
