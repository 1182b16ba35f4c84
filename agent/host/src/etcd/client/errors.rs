//! Says why a call to etcd failed.
//!
//! [`CallError`] distinguishes a member that refuses the agent from one that does not answer. This decides
//! whether a cluster is left alone: an agent with an expired certificate, or without a user, gets no data
//! from a cluster that serves its clients well.

use agent_ports::{
    errors::chain,
    etcd::{EtcdError, MemberEndpoint},
};
use std::{error::Error, future::Future, io, time::Duration};
use tokio::time::timeout;
use tonic::{Code, Status};

/// How long a member may take to answer if it reads its whole database: HashKV, count, defragmentation, and
/// the pause between two chunks of a snapshot. HashKV of 1 GB takes about one second, defragmentation of 8 GB
/// (etcd's advised maximum) less than a minute on a slow disk.
pub(crate) const SLOW: Duration = Duration::from_secs(120);
/// How etcd refuses a request without a user, with a user that it does not know (any more), and with a token
/// from before a change of users ([SRC] v3rpc/rpctypes/error.go ErrGRPCUserEmpty, ErrGRPCUserNotFound,
/// ErrGRPCAuthOldRevision; the same in 3.5 to 3.7).
pub(crate) const NO_USER: &str = "user name is empty";
const UNKNOWN_USER: &str = "user name not found";
pub(crate) const OLD_TOKEN: &str = "revision of auth store is old";

/// Why a call failed.
#[derive(Debug)]
pub(crate) enum CallError {
    /// The member refuses the connection, or the agent lacks what it needs to connect.
    Refused(EtcdError),
    /// etcd has read the request, and refuses its user.
    Denied(EtcdError),
    /// There was no answer.
    NoAnswer(EtcdError),
}

impl From<CallError> for EtcdError {
    fn from(call_error: CallError) -> Self {
        match call_error {
            CallError::Refused(error) | CallError::Denied(error) | CallError::NoAnswer(error) => {
                error
            }
        }
    }
}

impl CallError {
    pub(crate) fn of(address: &MemberEndpoint, what: &str, error: &(dyn Error + 'static)) -> Self {
        let described = at(address, &format!("{what} failed"), &cause(error));
        match status_in(error) {
            Some(status) if is_denied(status) => Self::Denied(described),
            Some(_) | None if is_refusal(error) => Self::Refused(described),
            Some(_) | None => Self::NoAnswer(described),
        }
    }
}

/// The text of an error: etcd's own message, or why the connection failed. A status would print both as Rust values.
pub(crate) fn cause(error: &(dyn Error + 'static)) -> String {
    let Some(status) = status_in(error) else { return chain(error) };
    match status.source() {
        Some(source) => chain(source),
        None if status.message().is_empty() => status.code().to_string(),
        None => status.message().into(),
    }
}

/// Whether etcd received the request and denied the user.
pub(crate) fn is_denied(status: &Status) -> bool {
    let is_in_message = |text: &&str| status.message().contains(*text);
    matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated)
        || [NO_USER, UNKNOWN_USER, OLD_TOKEN].iter().any(is_in_message)
}

/// The status that etcd answered with, if it answered. The client's error does not return it as its source.
fn status_in<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Status> {
    match error.downcast_ref::<etcd_client::Error>() {
        Some(etcd_client::Error::GRpcStatus(status)) => Some(status),
        _ => error.downcast_ref::<Status>(),
    }
}

/// Whether the member refused the connection: TLS reports a problem with a certificate as an IO error of kind
/// `InvalidData`.
fn is_refusal(error: &(dyn Error + 'static)) -> bool {
    let io = error.downcast_ref::<io::Error>();
    io.is_some_and(|error| error.kind() == io::ErrorKind::InvalidData)
        || status_in(error).and_then(Error::source).is_some_and(is_refusal)
        || error.source().is_some_and(is_refusal)
}

/// The answer to a call, if it comes in time.
pub(crate) async fn in_time<T, E: Error + 'static>(
    address: &MemberEndpoint,
    what: &str,
    limit: Duration,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, EtcdError> {
    match timeout(limit, work).await {
        Ok(done) => done.map_err(|error| at(address, &format!("{what} failed"), &cause(&error))),
        Err(_) => Err(at(address, what, &late(limit))),
    }
}

/// An error that names the member.
pub(crate) fn at(address: &MemberEndpoint, what: &str, why: &dyn std::fmt::Display) -> EtcdError {
    EtcdError(format!("{}{what}: {why}", prefix(address)))
}

/// The text of an error for a caller that knows the member, so that one cause reads the same on all nodes.
pub(crate) fn without_address(address: &MemberEndpoint, error: &EtcdError) -> String {
    error.0.trim_start_matches(&prefix(address)).into()
}

fn prefix(address: &MemberEndpoint) -> String {
    match address {
        MemberEndpoint::Client(url) => format!("etcd at {url}: "),
        MemberEndpoint::Socket(path) => format!("etcd at {}: ", path.display()),
    }
}

pub(crate) fn late(limit: Duration) -> String {
    format!("no answer within {} ms", limit.as_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_of_etcd_is_given_in_its_own_words() {
        let text = "etcdserver: unhealthy cluster";
        for status in [Status::unavailable(text), Status::permission_denied(text)] {
            assert_eq!(cause(&etcd_client::Error::GRpcStatus(status)), text);
        }
    }

    #[tokio::test]
    async fn a_broken_connection_is_described_in_words() {
        let reset = || {
            let status = Status::from_error(io::Error::from(io::ErrorKind::ConnectionReset).into());
            etcd_client::Error::GRpcStatus(status)
        };
        assert_eq!(cause(&reset()), "connection reset");
        let address = MemberEndpoint::Client("http://a:2379".into());
        let failed = in_time(&address, "snapshot", SLOW, async { Err::<(), _>(reset()) }).await;
        let text = "etcd at http://a:2379: snapshot failed: connection reset";
        assert_eq!(failed, Err(EtcdError(text.into())));
    }
}
