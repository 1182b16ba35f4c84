//! Logs in to etcd with a name and a password.
//!
//! A token costs etcd a bcrypt hash (60 ms of a processor) and a round through its quorum. So it is kept
//! until etcd refuses it: after 5 minutes without use, a restart, a restore, or a change of users. If no new
//! token is available, the client has none, and etcd's answer then shows whether there is a quorum
//! ([`errors`](super::errors)).
//!
//! etcd may refuse a token by not answering. A token of kind `simple` names the index of the raft log at
//! which it was made, and etcd does not answer until it has applied that index
//! ([SRC] server/auth/simple_token.go isValidSimpleToken). A restored cluster begins its indexes anew, so it
//! may never get there.

use super::errors::{NO_USER, OLD_TOKEN, is_denied};
use agent_ports::etcd::MemberEndpoint;
use etcd_client::{Channel, Client, Error, GetOptions};
use http::{HeaderValue, Request};
use std::{
    fmt,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, timeout};
use tonic::{Code, Status, body::Body, transport};
use tower::{ServiceExt, util::BoxCloneSyncService};

/// The key that is read to prove a quorum, as `etcdctl endpoint health` does. It need not exist.
pub(super) const PROOF_KEY: &str = "health";

/// How long a refused password is not tried again. It may be corrected in etcd meanwhile.
const REFUSED_FOR: Duration = Duration::from_secs(60);
/// etcd's message for a wrong password ([SRC] v3rpc/rpctypes/error.go ErrGRPCAuthFailed).
const WRONG_PASSWORD: &str = "authentication failed";
/// etcd's answer to any login while authentication is off ([SRC] v3rpc/rpctypes/error.go ErrGRPCAuthNotEnabled).
const NOT_ENABLED: &str = "authentication is not enabled";
/// etcd's answer to a login at a learner ([SRC] v3rpc/rpctypes/error.go ErrGRPCNotSupportedForLearner).
const AT_LEARNER: &str = "not supported for learner";
/// The fraction of a login's time in which etcd has to accept the kept token. It answers this from memory.
const KEPT_TOKEN_SHARE: u32 = 4;

/// A user of etcd.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    /// `ETCDCTL_USER`, without a password.
    pub name: String,
    /// `ETCDCTL_PASSWORD`, or what follows the colon in the other.
    pub password: String,
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A user, and the result of its last login at each address. An address may belong to another cluster, whose token or
/// refusal must not replace the login at this node's member.
#[derive(Debug)]
pub(crate) struct Session {
    pub(super) user: User,
    logins: Mutex<Vec<(MemberEndpoint, Login)>>,
}

#[derive(Clone, Debug)]
enum Login {
    NotTried,
    AtLearner,
    Token(HeaderValue),
    Refused { why: String, until: Instant },
}

impl Session {
    pub(crate) const fn new(user: User) -> Self {
        Self { user, logins: Mutex::new(Vec::new()) }
    }

    /// Why etcd refuses the password, if it does.
    pub(crate) fn refusal(&self, address: &MemberEndpoint) -> Option<String> {
        match &self.login(address) {
            Login::Refused { why, .. } => Some(format!("{why} (ETCDCTL_USER {})", self.user.name)),
            Login::AtLearner => {
                Some("it is a learner, which accepts no login until it is promoted".into())
            }
            Login::NotTried | Login::Token(_) => None,
        }
    }

    /// Why there is no token, although etcd requires one.
    pub(super) fn why_no_token(&self, address: &MemberEndpoint) -> String {
        self.refusal(address).unwrap_or_else(|| {
            format!(
                "the login of ETCDCTL_USER {} was not completed: etcd has no quorum or is overloaded",
                self.user.name
            )
        })
    }

    /// Fails if the client has no token that etcd requires.
    pub(super) async fn require_login(
        &self,
        address: &MemberEndpoint,
        client: &mut Client,
        limit: Duration,
    ) -> Result<(), String> {
        if let Some(why) = self.refusal(address) {
            return Err(why);
        }
        match timeout(limit, is_user_accepted(client)).await {
            Ok(false) => Err(self.why_no_token(address)),
            Ok(true) | Err(_) => Ok(()),
        }
    }

    /// Turns authentication on with this user as root, unless it is on.
    pub(super) async fn enable(&self, client: &mut Client) -> Result<(), Error> {
        let User { name, password } = &self.user;
        match client.auth_client().authenticate(name.clone(), password.clone()).await {
            Err(Error::GRpcStatus(status)) if status.message().contains(NOT_ENABLED) => {}
            Err(Error::GRpcStatus(status)) if status.message().contains(WRONG_PASSWORD) => {
                return Ok(());
            }
            other => return other.map(drop),
        }
        // An earlier try may have ended after any step.
        if client.user_add(&**name, &**password, None).await.is_err() {
            client.user_change_password(&**name, &**password).await?;
        }
        client.user_grant_role(&**name, "root").await?;
        client.auth_enable().await.map(drop)
    }

    pub(super) fn is_at_learner(&self, address: &MemberEndpoint) -> bool {
        matches!(self.login(address), Login::AtLearner)
    }

    /// The kept token or a new one, if etcd requires one and there is one within `limit`.
    pub(super) async fn token(
        &self,
        address: &MemberEndpoint,
        channel: &transport::Channel,
        limit: Duration,
    ) -> Option<HeaderValue> {
        let login = async {
            match self.kept_token(address, channel, limit / KEPT_TOKEN_SHARE).await {
                Some(token) => Some(token),
                None => self.new_token(address, &mut client_sending(channel, None).await?).await,
            }
        };
        timeout(limit, login).await.ok()?
    }

    /// The kept token, unless etcd refuses it or does not answer. It is kept until there is another: a slow member may
    /// still accept it, and a member without a quorum issues no other.
    async fn kept_token(
        &self,
        address: &MemberEndpoint,
        channel: &transport::Channel,
        limit: Duration,
    ) -> Option<HeaderValue> {
        let Login::Token(token) = self.login(address) else { return None };
        let mut client = client_sending(channel, Some(token.clone())).await?;
        timeout(limit, is_user_accepted(&mut client)).await.ok()?.then_some(token)
    }

    /// A new token for `address`, if etcd requires one and issues one.
    pub(super) async fn new_token(
        &self,
        address: &MemberEndpoint,
        client: &mut Client,
    ) -> Option<HeaderValue> {
        let is_refused =
            matches!(&self.login(address), Login::Refused { until, .. } if Instant::now() < *until);
        // Without a token etcd takes the name in the client's certificate for the user.
        if !refusal_of_read(client).await.is_some_and(|it| is_denied(&it)) || is_refused {
            return None;
        }
        let User { name, password } = self.user.clone();
        match client.auth_client().authenticate(name, password).await {
            Ok(answer) => {
                let mut token = HeaderValue::from_str(answer.token()).ok()?;
                token.set_sensitive(true); // keeps it out of logs
                self.keep(address, Login::Token(token.clone()));
                Some(token)
            }
            Err(Error::GRpcStatus(status)) if status.message().contains(WRONG_PASSWORD) => {
                let (why, until) = (status.message().to_owned(), Instant::now() + REFUSED_FOR);
                self.keep(address, Login::Refused { why, until });
                None
            }
            Err(Error::GRpcStatus(status)) if status.message().contains(AT_LEARNER) => {
                self.keep(address, Login::AtLearner);
                None
            }
            Err(error) => {
                tracing::debug!(%error, "etcd issued no token");
                None
            }
        }
    }

    /// At a new address the latest token is tried, because all members of a cluster accept it.
    fn login(&self, address: &MemberEndpoint) -> Login {
        let logins = self.logins();
        let latest = || logins.iter().rfind(|(_, login)| matches!(login, Login::Token(_)));
        let found = logins.iter().find(|(at, _)| at == address).or_else(latest);
        found.map_or(Login::NotTried, |(_, login)| login.clone())
    }

    fn keep(&self, address: &MemberEndpoint, login: Login) {
        let mut logins = self.logins();
        logins.retain(|(at, _)| at != address);
        logins.push((address.clone(), login));
    }

    fn logins(&self) -> MutexGuard<'_, Vec<(MemberEndpoint, Login)>> {
        self.logins.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether etcd accepts the client's user, or requires none. A user that may not read this key is accepted
/// too.
async fn is_user_accepted(client: &mut Client) -> bool {
    !refusal_of_read(client).await.is_some_and(|it| requires_token(&it))
}

async fn refusal_of_read(client: &mut Client) -> Option<Status> {
    // answered from memory, also by a member without a quorum
    let options = GetOptions::new().with_keys_only().with_limit(1).with_serializable();
    match client.get(PROOF_KEY, Some(options)).await {
        Err(Error::GRpcStatus(status)) => Some(status),
        Ok(_) | Err(_) => None,
    }
}

/// Whether etcd refuses a request for lack of a valid token.
pub(super) fn requires_token(status: &Status) -> bool {
    let has = |text| status.message().contains(text);
    status.code() == Code::Unauthenticated || has(NO_USER) || has(OLD_TOKEN)
}

/// A client that sends this token with each request.
async fn client_sending(
    channel: &transport::Channel,
    token: Option<HeaderValue>,
) -> Option<Client> {
    let channel = channel.clone().map_err(Into::into);
    let channel = channel.map_request(move |request| with_token(request, token.clone()));
    Client::from_channel(Channel::Custom(BoxCloneSyncService::new(channel)), None).await.ok()
}

pub(super) fn with_token(mut request: Request<Body>, token: Option<HeaderValue>) -> Request<Body> {
    if let Some(token) = token {
        request.headers_mut().insert("token", token);
    }
    request
}
