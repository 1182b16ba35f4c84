//! Turns errors of ports into failures, which tell the coordinator what is known after them.

use agent_ports::object_store::StoreError;
use protocol::turn::{Failure, FailureKind, Outcome};
use std::{fmt::Display, io};

/// The outcome of an effect, or why it failed.
pub(crate) type EffectResult = Result<Outcome, Failure>;

pub(crate) fn unavailable(text: impl Display) -> Failure {
    Failure { kind: FailureKind::Unavailable, text: text.to_string() }
}

pub(crate) fn bad(text: impl Display) -> Failure {
    Failure { kind: FailureKind::Bad, text: text.to_string() }
}

/// Turns a store's error into a failure. Refused credentials count as `Unavailable`: nothing was read.
pub(crate) fn store_failed(error: StoreError) -> Failure {
    let kind = match &error {
        StoreError::Unavailable(_)
        | StoreError::Forbidden(_)
        | StoreError::Missing(_)
        | StoreError::Unsupported(_)
        | StoreError::Source(_)
        | StoreError::Local(_) => FailureKind::Unavailable,
        StoreError::NoSpace(_) => FailureKind::NoSpace,
        StoreError::Bad(_) => FailureKind::Bad,
    };
    Failure { kind, text: error.to_string() }
}

/// Turns an error of the local disk into a failure.
pub(crate) fn disk_failed(error: &io::Error, doing: &str) -> Failure {
    let full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    let kind = if full { FailureKind::NoSpace } else { FailureKind::Unavailable };
    Failure { kind, text: format!("{doing}: {error}") }
}
