//! Remembers what this process has done with a salvage that is kept on its machine.

use crate::{
    cluster::Digest, extension::Addition, manifest::Manifest, registry::added::Upload, time::Moment,
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct LocalWork {
    /// `KeepLocal` or `Upload`, while its effect runs.
    pub(crate) running: Option<Addition>,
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
    pub(crate) fn began(&mut self, addition: &Addition, attempt: Option<u64>) {
        if matches!(addition, Addition::KeepLocal | Addition::Upload(_)) {
            (self.running, self.ended, self.has_file) = (Some(addition.clone()), None, true);
        }
        if *addition == Addition::KeepLocal {
            self.tried = attempt;
        }
        self.has_file &= *addition != Addition::DiscardLocal;
    }
}
