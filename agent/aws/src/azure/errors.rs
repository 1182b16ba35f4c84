//! What Azure's answers mean, by their status and error code.

use agent_ports::{errors::chain, object_store::StoreError};
use http::StatusCode;
use std::{error::Error, iter::successors};

/// Why one request did not succeed. No text has its URL, which may contain a SAS token.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    NoAnswer(String),
    /// `code` is empty if the answer has none, as from a proxy.
    #[error("the store answered {} {code}", .status.as_u16())]
    Refused { status: StatusCode, code: String },
    #[error("no token was issued: {0}")]
    NoToken(String),
    #[error("the SAS token expired at {0}: set a new one, and restart the agent")]
    Expired(String),
    #[error("{0}")]
    Invalid(String),
}

impl Failure {
    /// Takes the failure out of the crate's error, whose own kinds would count any 404 as an absent object.
    pub(super) fn of(error: impl Error + 'static) -> Self {
        let mut causes = successors(Some(&error as &(dyn Error + 'static)), |it| (*it).source());
        let known = causes.find_map(|it| it.downcast_ref::<Self>());
        known.cloned().unwrap_or_else(|| Self::Invalid(chain(&error)))
    }

    pub(super) fn code(&self) -> &str {
        if let Self::Refused { code, .. } = self { code } else { "" }
    }

    pub(super) fn is_absent(&self) -> bool {
        self.code() == "BlobNotFound"
    }

    /// A second creation gets 409 instead of 412. Another writer's commit discards the blocks that this one has sent.
    pub(super) fn is_conflict(&self) -> bool {
        self.is_absent()
            || matches!(self.code(), "ConditionNotMet" | "BlobAlreadyExists" | "InvalidBlockList")
    }

    pub(super) fn may_pass(&self) -> bool {
        match self {
            Self::NoAnswer(_) => true,
            Self::Refused { status, .. } => is_temporary(*status),
            Self::NoToken(_) | Self::Expired(_) | Self::Invalid(_) => false,
        }
    }

    /// `doing` begins the sentence and names the object.
    pub(super) fn meaning(&self, doing: &str) -> StoreError {
        let text = format!("{doing}: {self}");
        match self {
            Self::Refused { code, .. } if code == "ContainerNotFound" => {
                StoreError::Missing(format!("{doing}: the container does not exist"))
            }
            Self::Refused { code, .. } if code.starts_with("Lease") => StoreError::Forbidden(
                format!("{text}: another program has leased the blob; break that lease"),
            ),
            Self::Refused { status, code }
                if matches!(status.as_u16(), 401 | 403) || code.contains("Immutable") =>
            {
                StoreError::Forbidden(text + likely_cause(code))
            }
            Self::Refused { status: StatusCode::PAYLOAD_TOO_LARGE, .. } => StoreError::Forbidden(
                format!("{text}: a proxy in front of it may limit the size of a request"),
            ),
            Self::NoToken(_) | Self::Expired(_) => StoreError::Forbidden(text),
            Self::Refused { code, .. } if code == "BlobArchived" => {
                StoreError::Unavailable(format!(
                    "{text}: rehydrate the blob, or choose an older snapshot with `requorum restore --from`"
                ))
            }
            // Not `Bad`, which would make a restore pass over an intact snapshot.
            Self::Refused { .. } | Self::NoAnswer(_) | Self::Invalid(_) => {
                StoreError::Unavailable(text)
            }
        }
    }
}

/// Azure's codes for a refusal look alike, and have different remedies.
fn likely_cause(code: &str) -> &'static str {
    match code {
        "AuthenticationFailed" | "InvalidAuthenticationInfo" => {
            ": the key or token is wrong or was replaced, or this machine's clock is wrong"
        }
        "AuthorizationFailure" => {
            ": the account's network rules exclude this machine, or the key or token is wrong"
        }
        "AuthorizationPermissionMismatch" => ": the role or the SAS token does not allow this",
        _ => "",
    }
}

pub(super) fn is_temporary(status: StatusCode) -> bool {
    status.is_server_error() || matches!(status.as_u16(), 408 | 429)
}
