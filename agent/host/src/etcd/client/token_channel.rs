//! Adds etcd's token to each request of a connection, and logs in again if etcd refuses it: a command may keep its
//! connection for longer than a token lasts, such as while it waits for an operator's answer.
//!
//! A request that is refused for its token has had no effect, so it can be sent again, also if it writes.

use super::user::{Session, requires_token, with_token};
use agent_ports::etcd::MemberEndpoint;
use etcd_client::Channel;
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Full};
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tonic::{Status, body::Body, transport};
use tower::{BoxError, ServiceExt as _, service_fn, util::BoxCloneSyncService};

/// The only request of an agent that is a stream, and so can't be repeated.
const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// A connection of a user.
pub(super) struct TokenChannel {
    session: Arc<Session>,
    address: MemberEndpoint,
    channel: transport::Channel,
    /// How long a login may take.
    limit: Duration,
    token: Mutex<Option<HeaderValue>>,
}

impl TokenChannel {
    /// Logs in if etcd requires that. If that takes longer than `limit`, the channel has no token.
    pub(super) async fn open(
        session: Arc<Session>,
        address: MemberEndpoint,
        channel: transport::Channel,
        limit: Duration,
    ) -> Channel {
        let token = Mutex::new(session.token(&address, &channel, limit).await);
        let shared = Arc::new(Self { session, address, channel, limit, token });
        let service = service_fn(move |request| Arc::clone(&shared).call(request));
        Channel::Custom(BoxCloneSyncService::new(service))
    }

    async fn call(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        if request.uri().path() == WATCH {
            self.renew().await;
            return self.send(request).await;
        }
        let (head, body) = request.into_parts();
        let body = Full::new(body.collect().await?.to_bytes());
        let copy = || Request::from_parts(head.clone(), Body::new(body.clone()));
        let answer = self.send(copy()).await?;
        if !Status::from_header_map(answer.headers()).is_some_and(|it| requires_token(&it)) {
            return Ok(answer);
        }
        if self.renew().await {
            return self.send(copy()).await;
        }
        // etcd itself would only say that the user name is empty
        Ok(Status::unauthenticated(self.session.why_no_token(&self.address)).into_http())
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let request = with_token(request, self.token().clone());
        Ok(self.channel.clone().oneshot(request).await?)
    }

    /// Whether there is a valid token now. etcd's refusal must reach the caller in time, because it shows that the member
    /// runs. So a login that has failed at the start is not repeated, and another one gets half of a call's time.
    async fn renew(&self) -> bool {
        if self.token().is_none() {
            return false;
        }
        let new = self.session.token(&self.address, &self.channel, self.limit / 2).await;
        new.map(|new| *self.token() = Some(new)).is_some()
    }

    fn token(&self) -> MutexGuard<'_, Option<HeaderValue>> {
        self.token.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
