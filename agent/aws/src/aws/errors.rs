//! Translates the error of an SDK call into a [`StoreError`] with one sentence. `doing` begins the sentence:
//! "reading s3://bucket/key".
//!
//! Only an answer that denies access, or reports that a bucket, a table or a feature does not exist, is
//! definite. Whatever may be different a minute later is `Unavailable`, and agents conclude nothing from it.

use crate::aws::credentials::{self, chain};
use agent_ports::object_store::StoreError;
use aws_credential_types::provider::error::CredentialsError;
use aws_sdk_s3::error::{DisplayErrorContext, ProvideErrorMetadata, SdkError};
use protocol::skew::CURE;
use std::error::Error;

/// Codes by which S3, DynamoDB and EC2 deny access (S3 "Error responses", DynamoDB "Error handling").
const FORBIDDEN: [&str; 12] = [
    "AccessDenied",
    "AccessDeniedException",
    "AccountProblem",
    "AllAccessDisabled",
    "IncompleteSignature",
    "InvalidAccessKeyId",
    "InvalidSignatureException",
    "InvalidToken",
    "MissingAuthenticationToken",
    "SignatureDoesNotMatch",
    "UnrecognizedClientException",
    "InvalidClientTokenId",
];
/// Codes for temporary credentials that have expired.
const EXPIRED: [&str; 2] = ["ExpiredToken", "ExpiredTokenException"];
/// Codes by which S3 and EC2 report that this machine's clock is wrong. It may be right a minute later, as
/// after a boot.
const SKEWED: [&str; 2] = ["RequestTimeTooSkewed", "RequestExpired"];
/// How DynamoDB reports the same: the code is that of a wrong key, only the message differs.
const SKEWED_MESSAGES: [&str; 2] = ["Signature expired", "Signature not yet current"];
/// Codes for a bucket or table that does not exist.
const MISSING: [&str; 2] = ["NoSuchBucket", "ResourceNotFoundException"];
/// Codes by which S3 reports that the bucket is in another region than the request names.
const OTHER_REGION: [&str; 3] =
    ["AuthorizationHeaderMalformed", "IllegalLocationConstraintException", "PermanentRedirect"];
/// Codes for a temporary refusal.
const TEMPORARY: [&str; 14] = [
    "ConditionalRequestConflict",
    "InternalError",
    "InternalServerError",
    "OperationAborted",
    "ProvisionedThroughputExceededException",
    "ReplicatedWriteConflictException",
    "RequestLimitExceeded",
    "RequestTimeout",
    "ServiceUnavailable",
    "SlowDown",
    "Throttling",
    "ThrottlingException",
    "TransactionConflictException",
    "TransactionInProgressException",
];

/// Whether the body of an error has a code by which the credentials are refused.
pub(super) fn names_a_refusal(body: &str) -> bool {
    FORBIDDEN.iter().chain(&EXPIRED).any(|code| body.contains(code))
}

/// The HTTP status and the error code of an answer; (0, "") if there was none.
pub(crate) fn status_and_code<E: ProvideErrorMetadata>(error: &SdkError<E>) -> (u16, &str) {
    let SdkError::ServiceError(service) = error else {
        return (0, "");
    };
    let code = service.err().code().unwrap_or("");
    // S3 sends 200 before it copies a part or completes an upload, and a later error in the body.
    let status = match (service.raw().status().as_u16(), code) {
        (200, "PreconditionFailed") => 412,
        (200, "ConditionalRequestConflict") => 409,
        (200, "NoSuchKey" | "NoSuchUpload") => 404,
        (status, _) => status,
    };
    (status, code)
}

/// Whether the store itself reports that the object, and not the bucket, does not exist. A proxy's 404 has no
/// error code, or no body at all: then the SDK says `NotFound`. Answers to HEAD never have a body.
pub(crate) fn is_no_such_key<E: ProvideErrorMetadata>(error: &SdkError<E>) -> bool {
    let has_body = || {
        let body = error.raw_response().and_then(|answer| answer.body().bytes());
        body.is_some_and(|body| !body.is_empty())
    };
    match status_and_code(error) {
        (404, "NoSuchKey") => true,
        (404, "NotFound") => has_body(),
        _ => false,
    }
}

/// What the error of a call means. `doing` begins the sentence: "reading s3://bucket/key".
pub fn meaning<E>(error: &SdkError<E>, doing: &str) -> StoreError
where
    E: ProvideErrorMetadata + Error + 'static,
{
    match error {
        SdkError::ServiceError(service) => {
            let (status, code) = status_and_code(error);
            of_answer(status, code, service.err().message().unwrap_or(""), doing)
        }
        SdkError::TimeoutError(_) => StoreError::Unavailable(format!("{doing}: timed out")),
        SdkError::ConstructionFailure(_) | SdkError::DispatchFailure(_) => {
            of_dispatch(error, doing)
        }
        SdkError::ResponseError(_) => StoreError::Unavailable(format!(
            "{doing}: the response was interrupted or is invalid ({})",
            root(error)
        )),
        error => StoreError::Unavailable(format!("{doing}: {}", DisplayErrorContext(error))),
    }
}

/// What an answer with this status, code and message means.
pub(crate) fn of_answer(status: u16, code: &str, message: &str, doing: &str) -> StoreError {
    let detail = match (code, message) {
        ("", _) => format!("HTTP {status}"),
        (code, "") => code.to_owned(),
        (code, message) => format!("{code}, {}", message.trim_end_matches('.')),
    };
    if SKEWED.contains(&code) || SKEWED_MESSAGES.iter().any(|begin| message.starts_with(begin)) {
        return StoreError::Unavailable(format!(
            "{doing}: refused because this machine's clock is off; correct it: {CURE} ({detail})"
        ));
    }
    if EXPIRED.contains(&code) {
        return StoreError::Forbidden(format!(
            "{doing}: the AWS credentials have expired; renew them, and restart the agent if it reads them from its \
             environment ({detail})"
        ));
    }
    if FORBIDDEN.contains(&code) || matches!(status, 401 | 403) {
        return StoreError::Forbidden(format!("{doing}: access denied ({detail})"));
    }
    if MISSING.contains(&code) {
        return StoreError::Missing(format!("{doing}: it does not exist ({detail})"));
    }
    if status == 404 && matches!(code, "" | "NotFound") {
        return StoreError::Unavailable(format!(
            "{doing}: HTTP 404 without an error code, so the response is not from the store; check its endpoint, and \
             any proxy in front of it"
        ));
    }
    // Alibaba OSS also sends the code with status 400
    if code == "NotImplemented" || matches!(status, 405 | 501) {
        return StoreError::Unsupported(format!("{doing}: not supported by this store ({detail})"));
    }
    let is_temporary = TEMPORARY.contains(&code.trim_start_matches("KMS."));
    if is_temporary || status >= 500 || matches!(status, 200 | 408 | 409 | 429) {
        return StoreError::Unavailable(format!("{doing}: temporarily unavailable ({detail})"));
    }
    // `Bad` would make a snapshot count as damaged. AWS has codes such as KMS.DisabledException; other stores
    // name KMS only in the message.
    if detail.to_ascii_lowercase().contains("kms") {
        return StoreError::Forbidden(format!(
            "{doing}: the KMS key can't be used; check that it exists, is enabled, and allows kms:Decrypt and \
             kms:GenerateDataKey ({detail})"
        ));
    }
    if OTHER_REGION.contains(&code) {
        return StoreError::Forbidden(format!(
            "{doing}: the request is signed for the wrong region; set REQUORUM_S3_REGION to the bucket's region ({detail})"
        ));
    }
    StoreError::Bad(format!("{doing}: refused ({detail})"))
}

/// What it means that a call got no answer: the store is unreachable, or there are no credentials to sign
/// with.
fn of_dispatch(error: &(dyn Error + 'static), doing: &str) -> StoreError {
    let credentials = chain(error).find_map(|cause| cause.downcast_ref::<CredentialsError>());
    credentials.map_or_else(
        || {
            let why = root(error);
            let hint = if why.contains("certificate") && !why.contains("AWS_CA_BUNDLE") {
                "; set AWS_CA_BUNDLE to the certificate authorities to trust"
            } else {
                ""
            };
            StoreError::Unavailable(format!("{doing}: its endpoint can't be reached ({why}){hint}"))
        },
        |error| credentials::to_store_error(error, doing),
    )
}

/// The deepest cause, which is the most specific one.
fn root(error: &(dyn Error + 'static)) -> String {
    chain(error).last().map(ToString::to_string).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_definite_refusals_are_definite_errors() {
        let meaning = |status, code| of_answer(status, code, "", "reading x");
        assert!(matches!(meaning(403, "SignatureDoesNotMatch"), StoreError::Forbidden(_)));
        assert!(matches!(meaning(400, "UnrecognizedClientException"), StoreError::Forbidden(_)));
        assert!(matches!(meaning(403, ""), StoreError::Forbidden(_)));
        assert!(matches!(meaning(404, "NoSuchBucket"), StoreError::Missing(_)));
        assert!(matches!(meaning(400, "ResourceNotFoundException"), StoreError::Missing(_)));
        assert!(matches!(meaning(404, ""), StoreError::Unavailable(_)), "a proxy's answer");
        assert!(matches!(meaning(503, "SlowDown"), StoreError::Unavailable(_)));
        assert!(matches!(meaning(400, "ThrottlingException"), StoreError::Unavailable(_)));
        assert!(matches!(meaning(500, "AnythingAtAll"), StoreError::Unavailable(_)));
        assert!(matches!(meaning(400, "ValidationException"), StoreError::Bad(_)));
    }

    #[test]
    fn a_wrong_clock_is_reported_as_such() {
        let expired = "Signature expired: 20261217T172955Z is now earlier than 20261217T191455Z";
        for (status, code, message) in
            [(403, "RequestTimeTooSkewed", ""), (400, "InvalidSignatureException", expired)]
        {
            let error = of_answer(status, code, message, "reading x");
            assert!(matches!(&error, StoreError::Unavailable(why) if why.contains("clock is off")));
        }
    }
}
