//! The client of one container, with the timeouts and repetitions of each request.

use super::{account::Account, errors::Failure, transport::Transport};
use crate::aws::{ATTEMPTS, OPERATION, proxy::Proxy, time::StoreTime};
use agent_ports::{object_store::StoreError, requests::RequestCounter, store_url::Scheme};
use bytes::Bytes;
use http::{HeaderName, Method, StatusCode, header};
use object_store::{
    RetryConfig,
    azure::{AzureAuthorizer, MicrosoftAzure},
    client::{HttpResponse, HttpService as _},
    path::Path,
};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The pause before a further try grows by this much.
const PAUSE: Duration = Duration::from_millis(100);
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_');

/// One container.
#[derive(Clone, Debug)]
pub struct AzureStore {
    pub(super) client: MicrosoftAzure,
    pub(super) account: Account,
    name: String,
    transport: Transport,
}

/// A request that `object_store` can't make as it is needed. It still signs it.
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) query: String,
    pub(super) condition: Option<(HeaderName, String)>,
    pub(super) body: Bytes,
}

impl Request {
    pub(super) fn new(method: Method, query: impl Into<String>) -> Self {
        Self { method, query: query.into(), condition: None, body: Bytes::new() }
    }
}

impl AzureStore {
    /// Uses the container `name`, which must exist when the first call is made.
    ///
    /// # Errors
    /// The key or the SAS token is malformed.
    pub fn new(
        account: Account,
        name: &str,
        proxy: Option<&Proxy>,
        requests: RequestCounter,
    ) -> Result<Self, String> {
        let transport = Transport::new(proxy, requests);
        // The crate would report a conflict for a write whose first try was applied.
        let once = RetryConfig { max_retries: 0, ..RetryConfig::default() };
        let builder = account.builder().with_container_name(name).with_retry(once);
        let client = builder.with_http_connector(transport.clone()).build();
        let client =
            client.map_err(|_| "AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN is malformed")?;
        Ok(Self { client, account, name: name.into(), transport })
    }

    /// How far this machine's clock differs from Azure's.
    pub fn time(&self) -> StoreTime {
        self.transport.time.clone()
    }

    /// Where the container is, for other nodes to compare.
    pub fn place(&self) -> String {
        format!("{} at {}", self.name, self.account.endpoint)
    }

    /// Creates the container unless it exists, for tests and drills. Agents have no permission for that.
    ///
    /// # Errors
    /// The store failed.
    pub async fn create(&self) -> Result<(), StoreError> {
        let request = Request::new(Method::PUT, "restype=container");
        match self.send(OPERATION, "", &request).await {
            Err(failure) if failure.code() != "ContainerAlreadyExists" => {
                Err(failure.meaning(&self.doing("creating", "")))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    pub(super) fn doing(&self, what: &str, key: &str) -> String {
        format!("{what} {}{}/{key}", Scheme::Azure.beginning(), self.name)
    }

    /// Repeats a call whose failure may pass. `limit` is the time of one try.
    pub(super) async fn repeat<T, F>(
        &self,
        limit: Duration,
        call: impl Fn() -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        // A new token may take longer than a try.
        let token = timeout(OPERATION, self.client.credentials().get_credential()).await;
        token
            .map_err(|_| Failure::NoAnswer("the request for a token timed out".into()))?
            .map_err(Failure::of)?;
        let mut tries = 1;
        loop {
            let tried = timeout(limit, call()).await;
            match tried.unwrap_or_else(|_| Err(Failure::NoAnswer("timed out".into()))) {
                Err(failure) if failure.may_pass() && tries < ATTEMPTS => {
                    sleep(PAUSE * tries).await
                }
                Err(failure @ Failure::Refused { status: StatusCode::FORBIDDEN, .. }) => {
                    return Err(self
                        .account
                        .expired(self.time().unix())
                        .map_or(failure, Failure::Expired));
                }
                result => return result,
            }
            tries += 1;
        }
    }

    pub(super) async fn send(
        &self,
        limit: Duration,
        key: &str,
        request: &Request,
    ) -> Result<HttpResponse, Failure> {
        let path = format!("{}/{key}", self.name);
        let path = utf8_percent_encode(path.trim_end_matches('/'), ESCAPED);
        let url = format!("{}/{path}?{}", self.account.endpoint, request.query);
        self.repeat(limit, || async {
            let mut builder = http::Request::builder()
                .method(request.method.clone())
                .uri(url.trim_end_matches('?'))
                .header(header::CONTENT_LENGTH, request.body.len());
            if let Some((name, value)) = &request.condition {
                builder = builder.header(name, value);
            }
            let mut signed = builder.body(request.body.clone().into()).map_err(Failure::of)?;
            let credential =
                self.client.credentials().get_credential().await.map_err(Failure::of)?;
            AzureAuthorizer::new(&credential, &self.account.name)
                .try_authorize(&mut signed)
                .map_err(Failure::of)?;
            self.transport.call(signed).await.map_err(Failure::of)
        })
        .await
    }
}

pub(super) fn blob(key: &str) -> Result<Path, Failure> {
    Path::parse(key).map_err(Failure::of)
}
