//! The failures that callers within the driver must tell apart.

use agent_ports::snapshots::SnapshotError;
use protocol::event::{Failure, Outcome};

/// The outcome of an effect that checks the free space first.
pub(crate) type DataResult = Result<Outcome, DataFailure>;

/// Why snapshot data could not be moved.
#[derive(Debug)]
pub(crate) enum DataFailure {
    /// The bucket refused a full file in one request. It may accept parts.
    OneRequest(Failure),
    /// The free space was checked and is too small. The text has the figures and says what to do.
    TooFull(Failure),
    Other(Failure),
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
        let (DataFailure::OneRequest(it) | DataFailure::TooFull(it) | DataFailure::Other(it)) =
            failure;
        it
    }
}
