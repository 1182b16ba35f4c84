//! Sets up the SDK clients for S3 and DynamoDB. Settings come from the environment as the SDK reads it
//! (region, profile, credential chain, `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL_DYNAMODB`); [`AwsOverrides`]
//! adds Requorum's own, and replaces the others in drills and tests.
//!
//! TLS is rustls on ring, so that no C library is built; an `http://` endpoint is used without TLS. Every
//! call has a timeout: if a store hangs, the agent gets an error while there is still time to do something
//! else.

pub(crate) mod retry;
pub mod trust;
pub mod errors;
pub mod ec2_answers;
pub mod ec2;
pub mod time;
pub(crate) mod credentials;
mod refusals;
pub mod proxy;
mod https;

use crate::aws::{
    credentials::CredentialSource,
    proxy::Proxy,
    time::StoreTime,
    trust::{BadBundle, Bundle},
};
use agent_ports::requests::RequestCounter;
use aws_config::{BehaviorVersion, Region, SdkConfig, identity::IdentityCache};
use aws_credential_types::{
    Credentials,
    provider::{ProvideCredentials, SharedCredentialsProvider},
};
use aws_smithy_types::{retry::RetryConfig, timeout::TimeoutConfig};
use aws_types::{
    sdk_config::{SharedHttpClient, SharedTimeSource},
    service_config::ServiceConfigKey,
};
use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

/// Longest time of a small call, retries included.
pub(crate) const OPERATION: Duration = Duration::from_secs(10);
/// Longest time of one try of a small call: three of them fit into [`OPERATION`].
pub(crate) const ATTEMPT: Duration = Duration::from_secs(3);
/// Longest time to open a connection.
pub const CONNECT: Duration = Duration::from_secs(2);
/// Longest time of one try to move a part of a snapshot (16 MiB at 256 KiB/s take 64 s). A whole file that
/// takes longer is sent again in parts.
pub(crate) const BULK_ATTEMPT: Duration = Duration::from_secs(120);
/// Longest time to move a part of a snapshot, retries included.
pub(crate) const BULK_OPERATION: Duration = Duration::from_secs(300);
/// Tries of one call, including the first.
pub const ATTEMPTS: u32 = 3;
/// Name of a retry budget for one client alone. By default the SDK keeps one budget per process, and a
/// simulation runs many agents in one process.
const OWN_BUDGET: &str = "own";

/// Settings that replace those of the environment. The default replaces none.
#[derive(Clone, Debug, Default)]
pub struct AwsOverrides {
    /// The region.
    pub region: Option<String>,
    /// The endpoint of S3.
    pub s3_endpoint: Option<String>,
    /// The endpoint of DynamoDB.
    pub dynamodb_endpoint: Option<String>,
    /// `AWS_CA_BUNDLE`: the certificate authorities to trust instead of the machine's own.
    pub ca_bundle: Option<PathBuf>,
    /// Access key and secret key.
    pub credentials: Option<(String, String)>,
    /// HTTP client and clock to use instead of the network and the system's clock.
    pub transport: Option<Transport>,
    /// What holds for S3 alone.
    pub s3: S3Access,
    /// The proxy for `https://` endpoints.
    pub proxy: Option<Proxy>,
    /// Counts the requests of both clients.
    pub requests: RequestCounter,
}

/// What is different for S3 than for the other services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct S3Access {
    /// The region of the bucket.
    pub region: Option<String>,
    /// The keys for the bucket.
    pub keys: Option<S3Keys>,
    /// Whether the bucket is named in the path, and not in the host name. By default it is if S3 has an endpoint of
    /// its own: few such stores have a host name for each bucket.
    pub path_style: Option<bool>,
}

/// An access key.
#[derive(Clone, PartialEq, Eq)]
pub struct S3Keys {
    /// Its id.
    pub id: String,
    /// Its secret.
    pub secret: String,
}

impl fmt::Debug for S3Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S3Keys").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The HTTP client and the clock of a simulated host.
#[derive(Clone, Debug)]
pub struct Transport {
    /// Sends requests.
    pub http: SharedHttpClient,
    /// Dates their signatures, and measures how fast bodies move.
    pub time: SharedTimeSource,
}

/// Both clients, and the configuration they were made from. Cheap to clone: clones share their connections.
#[derive(Clone, Debug)]
pub struct AwsClients {
    /// S3.
    pub s3: aws_sdk_s3::Client,
    /// DynamoDB.
    pub dynamodb: aws_sdk_dynamodb::Client,
    /// Region, credentials and transport.
    pub sdk: SdkConfig,
    /// How far this machine's clock differs from the stores'.
    pub time: StoreTime,
    /// Whether S3 has an endpoint outside AWS, and DynamoDB has none of its own.
    pub has_only_s3: bool,
}

impl AwsClients {
    /// Where the environment says that this bucket is. AWS has one bucket of a name, whatever the region.
    pub fn place_of_bucket(&self, bucket: &str) -> String {
        place(bucket, endpoint(&self.sdk, "S3").as_deref().unwrap_or("AWS"))
    }

    /// The same for a table in DynamoDB, of which each region may have one.
    pub fn place_of_table(&self, table: &str) -> String {
        let region = self.sdk.region().map_or("", Region::as_ref);
        place(table, endpoint(&self.sdk, "DynamoDB").as_deref().unwrap_or(region))
    }
}

/// Other nodes and operators read this, so it leaves out a password in the URL.
fn place(name: &str, at: &str) -> String {
    let at = at.rsplit_once('@').map_or(at, |(_, host)| host);
    format!("{name} at {}", at.trim_end_matches('/'))
}

/// Why the clients can't be set up.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoClients {
    /// No region is configured.
    #[error(
        "no AWS region is configured or found in the instance metadata: set AWS_REGION (a store with a custom \
         endpoint accepts any name)"
    )]
    NoRegion,
    /// The region can't be a part of a signature.
    #[error("the AWS region {0:?} contains a space, a line break or a non-ASCII character")]
    BadRegion(String),
    /// `AWS_CA_BUNDLE` can't be used.
    #[error(transparent)]
    BadBundle(#[from] BadBundle),
}

/// Sets up both clients. Reads the environment and, if that names no region, asks the instance metadata
/// service. Credentials are looked up by the first call, not here.
pub async fn clients(settings: &AwsOverrides) -> Result<AwsClients, NoClients> {
    let mut loader =
        aws_config::defaults(BehaviorVersion::latest()).timeout_config(small()).retry_config(
            RetryConfig::standard()
                .with_max_attempts(ATTEMPTS)
                .with_initial_backoff(Duration::from_millis(100))
                .with_max_backoff(Duration::from_secs(1)),
        );
    loader = match &settings.transport {
        Some(Transport { http, time }) => {
            loader.http_client(http.clone()).time_source(time.clone())
        }
        None => loader.http_client(http_client(settings)?),
    };
    if let Some(region) = &settings.region {
        loader = loader.region(Region::new(region.clone()));
    }
    if let Some((access, secret)) = &settings.credentials {
        loader =
            loader.credentials_provider(Credentials::new(access, secret, None, None, "settings"));
    }
    let mut sdk = loader.load().await;
    let region = sdk.region().ok_or(NoClients::NoRegion)?.as_ref().trim().to_owned();
    if !region.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(NoClients::BadRegion(region));
    }
    sdk = sdk.into_builder().region(Region::new(region)).build();
    if settings.credentials.is_none() {
        sdk = with_credential_source(sdk);
    }
    let time = StoreTime::default();
    let (s3, dynamodb) = (s3(&sdk, settings, &time), dynamodb(&sdk, settings, &time));
    let has_only_s3 = has_only_s3(
        settings.s3_endpoint.clone().or_else(|| endpoint(&sdk, "S3")).as_deref(),
        settings.dynamodb_endpoint.clone().or_else(|| endpoint(&sdk, "DynamoDB")).as_deref(),
        sdk.endpoint_url(),
    );
    Ok(AwsClients { s3, dynamodb, sdk, time, has_only_s3 })
}

fn http_client(settings: &AwsOverrides) -> Result<SharedHttpClient, BadBundle> {
    let proxy = settings.proxy.as_ref();
    let Some(file) = &settings.ca_bundle else {
        return Ok(proxy::http_client(trust::of_machine(), proxy));
    };
    let plain = aws_smithy_http_client::Builder::new().build_http();
    Ok(https::client(plain, Bundle::read(file)?, proxy.cloned(), CONNECT))
}

/// The source keeps the credentials itself: the SDK's cache can't be told that they were refused.
fn with_credential_source(sdk: SdkConfig) -> SdkConfig {
    let source = Arc::new(CredentialSource::new(sdk.clone()));
    let http = sdk.http_client().map(|http| refusals::reporting(http, Arc::clone(&source)));
    let mut builder =
        sdk.into_builder().identity_cache(IdentityCache::no_cache()).credentials_provider(
            SharedCredentialsProvider::from(source as Arc<dyn ProvideCredentials>),
        );
    builder.set_http_client(http);
    builder.build()
}

/// `of_all` is `AWS_ENDPOINT_URL`. It holds for DynamoDB too, but most stores tell their users to set it for S3.
fn has_only_s3(s3: Option<&str>, dynamodb: Option<&str>, of_all: Option<&str>) -> bool {
    let is_aws = |url: &str| url.to_ascii_lowercase().contains(".amazonaws.");
    s3.is_some_and(|url| !is_aws(url)) && (dynamodb.is_none() || (dynamodb == s3 && s3 == of_all))
}

/// Timeouts of a small call.
pub(crate) fn small() -> TimeoutConfig {
    TimeoutConfig::builder()
        .connect_timeout(CONNECT)
        .operation_timeout(OPERATION)
        .operation_attempt_timeout(ATTEMPT)
        .build()
}

/// Timeouts of a call that moves a part of a snapshot.
pub(crate) fn bulk() -> TimeoutConfig {
    TimeoutConfig::builder()
        .connect_timeout(CONNECT)
        .operation_timeout(BULK_OPERATION)
        .operation_attempt_timeout(BULK_ATTEMPT)
        .build()
}

fn s3(sdk: &SdkConfig, settings: &AwsOverrides, time: &StoreTime) -> aws_sdk_s3::Client {
    let own_endpoint = settings.s3_endpoint.is_some() || endpoint(sdk, "S3").is_some();
    let mut config = aws_sdk_s3::config::Builder::from(sdk)
        .force_path_style(settings.s3.path_style.unwrap_or(own_endpoint))
        .interceptor(time.clone())
        .interceptor(settings.requests.clone());
    if let Some(region) = &settings.s3.region {
        config = config.region(Region::new(region.clone()));
    }
    if let Some(S3Keys { id, secret }) = &settings.s3.keys {
        config = config.credentials_provider(Credentials::new(id, secret, None, None, "settings"));
    }
    if let Some(url) = &settings.s3_endpoint {
        config = config.endpoint_url(url);
    }
    if settings.transport.is_some() {
        config = config
            .retry_partition(aws_sdk_s3::config::retry::RetryPartition::custom(OWN_BUDGET).build());
    }
    aws_sdk_s3::Client::from_conf(config.build())
}

fn dynamodb(
    sdk: &SdkConfig,
    settings: &AwsOverrides,
    time: &StoreTime,
) -> aws_sdk_dynamodb::Client {
    let mut config = aws_sdk_dynamodb::config::Builder::from(sdk)
        .interceptor(time.clone())
        .interceptor(settings.requests.clone());
    if let Some(url) = &settings.dynamodb_endpoint {
        config = config.endpoint_url(url);
    }
    if settings.transport.is_some() {
        config = config.retry_partition(
            aws_sdk_dynamodb::config::retry::RetryPartition::custom(OWN_BUDGET).build(),
        );
    }
    aws_sdk_dynamodb::Client::from_conf(config.build())
}

/// The endpoint that the environment or the profile sets for a service, read as the SDK's own clients read
/// it.
pub(super) fn endpoint(sdk: &SdkConfig, service: &str) -> Option<String> {
    let key = ServiceConfigKey::builder()
        .service_id(service)
        .env("AWS_ENDPOINT_URL")
        .profile("endpoint_url")
        .build()
        .ok();
    let of_service = key.and_then(|key| sdk.service_config()?.load_config(key));
    of_service.or_else(|| sdk.endpoint_url().map(ToOwned::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_s3_means_an_endpoint_outside_aws_and_none_for_dynamodb() {
        let (ceph, other) = (Some("https://ceph.example"), Some("https://tables.example"));
        assert!(has_only_s3(ceph, None, None));
        assert!(has_only_s3(ceph, ceph, ceph), "AWS_ENDPOINT_URL alone");
        assert!(!has_only_s3(ceph, ceph, None), "one server is named for each of them");
        assert!(!has_only_s3(ceph, other, None) && !has_only_s3(ceph, other, other));
        assert!(!has_only_s3(None, None, None));
        assert!(!has_only_s3(
            Some("https://bucket.vpce-1.s3.us-east-1.vpce.amazonaws.com"),
            None,
            None
        ));
    }
}
