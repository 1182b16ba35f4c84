//! The failures that callers within the driver must tell apart.

use agent_ports::snapshots::SnapshotError;
use protocol::turn::{Failure, FailureKind, Outcome};

/// The outcome of an effect that checks the free space first.
pub(crate) type DataResult = Result<Outcome, DataFailure>;

/// Why snapshot data could not be moved.
#[derive(Debug)]
pub(crate) enum DataFailure {
    /// The object with this key is missing or damaged.
    Damaged(String, Failure),
    /// The free space was checked and is too small. The text has the figures and says what to do.
    TooFull(Failure),
    Other(Failure),
}

impl DataFailure {
    /// Attributes a failure to the object `key`, if its content is the cause.
    pub(super) fn of(key: &str) -> impl FnOnce(Failure) -> Self + use<> {
        let key = key.to_owned();
        |failure| match failure.kind {
            FailureKind::Bad => Self::Damaged(key, failure),
            FailureKind::Unavailable | FailureKind::NoSpace => Self::Other(failure),
        }
    }
}

impl From<Failure> for DataFailure {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}

impl From<SnapshotError> for DataFailure {
    fn from(error: SnapshotError) -> Self {
        Self::Other(error.into())
    }
}

impl From<DataFailure> for Failure {
    fn from(failure: DataFailure) -> Self {
        let (DataFailure::Damaged(_, it) | DataFailure::TooFull(it) | DataFailure::Other(it)) =
            failure;
        it
    }
}
