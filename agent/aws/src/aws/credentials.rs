//! Looks up AWS credentials for the SDK clients, and explains in one sentence why there are none.
//!
//! The sources are those of the SDK's default chain: environment, profiles, a token file, a container's
//! agent, the instance's metadata.

use agent_ports::object_store::StoreError;
use aws_config::{
    SdkConfig, default_provider::credentials::DefaultCredentialsChain, meta::ProviderChainError,
    provider_config::ProviderConfig,
};
use aws_credential_types::{
    Credentials,
    provider::{ProvideCredentials, Result, error::CredentialsError, future},
};
use aws_smithy_types::error::ErrorMetadata;
use std::{
    error::Error,
    time::{Duration, SystemTime},
};
use tokio::{sync::Mutex, task::JoinHandle, time::Instant};

/// Longest time of one lookup. A source may be a process that waits for an unreachable network.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long credentials are used before they are looked up again. An instance has new ones at least that long before the
/// old ones expire (EC2 user guide, "Retrieve security credentials from instance metadata").
const REUSE_MAX: Duration = Duration::from_secs(5 * 60);
/// Temporary credentials are renewed this long before they expire.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);
/// The shortest time from one lookup to the next one that a refusal causes. A missing permission is refused for ever.
const REFUSAL_PAUSE: Duration = Duration::from_secs(10);

/// The SDK's default chain and cache with three changes. A lookup goes on when the call that started it times out: tries
/// are short, and a credential process or a login may take longer, so the next try waits for the same lookup. Each
/// lookup reads the profiles again, which the chain does only once. And a refusal causes a lookup. So keys in a file can
/// be rotated without a restart of the agent.
#[derive(Debug)]
pub(crate) struct CredentialSource {
    sdk: SdkConfig,
    state: Mutex<LookupState>,
}

#[derive(Debug, Default)]
struct LookupState {
    running: Option<JoinHandle<Result>>,
    last: Option<Kept>,
    /// The warning that they can't be renewed was logged.
    warned: bool,
}

#[derive(Debug)]
struct Kept {
    credentials: Credentials,
    /// The end of the last lookup, also if that failed.
    since: Instant,
}

impl Kept {
    /// The time limit holds for temporary credentials too, because this machine's clock may be hours behind.
    fn is_fresh(&self) -> bool {
        self.since.elapsed() < REUSE_MAX && self.lasts(EXPIRY_MARGIN)
    }

    fn lasts(&self, time: Duration) -> bool {
        self.credentials.expiry().is_none_or(|end| end > SystemTime::now() + time)
    }
}

impl CredentialSource {
    pub(crate) fn new(sdk: SdkConfig) -> Self {
        Self { sdk, state: Mutex::default() }
    }

    /// Begins a lookup because a service has refused a request. No call waits for it: the source may be slow, and the
    /// credentials good for all other requests.
    pub(super) fn refused(&self) {
        if let Ok(mut state) = self.state.try_lock()
            && state.last.as_ref().is_some_and(|last| last.since.elapsed() >= REFUSAL_PAUSE)
        {
            state.running.get_or_insert_with(|| self.begin_lookup());
        }
    }

    fn begin_lookup(&self) -> JoinHandle<Result> {
        tokio::spawn(load_in_time(self.sdk.clone()))
    }

    async fn look_up(&self) -> Result {
        let mut state = self.state.lock().await;
        let has_result = state.running.as_ref().is_some_and(JoinHandle::is_finished);
        if let Some(last) = state.last.as_ref().filter(|last| last.is_fresh() && !has_result) {
            return Ok(last.credentials.clone());
        }
        let lookup = state.running.get_or_insert_with(|| self.begin_lookup());
        let found = lookup.await.unwrap_or_else(|ended| Err(CredentialsError::unhandled(ended)));
        state.running = None;
        let credentials = match (found, state.last.take()) {
            (Ok(new), _) => {
                state.warned = false;
                new
            }
            (Err(error), Some(last)) if last.lasts(Duration::ZERO) => {
                if !std::mem::replace(&mut state.warned, true) {
                    let cause = causes(&error);
                    tracing::warn!(
                        cause,
                        "the AWS credentials could not be renewed; the last ones stay in use"
                    );
                }
                last.credentials
            }
            (Err(error), _) => return Err(error),
        };
        state.last = Some(Kept { credentials: credentials.clone(), since: Instant::now() });
        Ok(credentials)
    }
}

impl ProvideCredentials for CredentialSource {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(self.look_up())
    }
}

async fn load_in_time(sdk: SdkConfig) -> Result {
    let found = tokio::time::timeout(LOOKUP_TIMEOUT, load_from_chain(sdk)).await;
    found.unwrap_or_else(|_| Err(CredentialsError::provider_timed_out(LOOKUP_TIMEOUT)))
}

async fn load_from_chain(sdk: SdkConfig) -> Result {
    let mut config = ProviderConfig::without_region()
        .with_use_fips(sdk.use_fips())
        .with_use_dual_stack(sdk.use_dual_stack());
    if let Some(http) = sdk.http_client() {
        config = config.with_http_client(http);
    }
    if let Some(timeouts) = sdk.timeout_config() {
        config = config.with_timeout_config(timeouts.clone());
    }
    let chain = DefaultCredentialsChain::builder().configure(config).region(sdk.region().cloned());
    checked(chain.build().await.provide_credentials().await?)
}

/// The credentials without white space at their ends. The SDK panics on a key or token that does not fit into a header.
fn checked(found: Credentials) -> Result {
    let (id, secret) = (found.access_key_id().trim(), found.secret_access_key().trim());
    let token = found.session_token().map(str::trim).filter(|token| !token.is_empty());
    let is_word = |text: &str| text.bytes().all(|byte| byte.is_ascii_graphic());
    let parts = [
        ("access key id", is_word(id)),
        ("secret access key", !secret.contains(char::is_control)),
        ("session token", token.is_none_or(is_word)),
    ];
    if let Some((part, _)) = parts.into_iter().find(|(_, is_valid)| !is_valid) {
        return Err(CredentialsError::invalid_configuration(format!(
            "the {part} contains a space, a line break or a non-ASCII character: write it on one line"
        )));
    }
    let given = (found.access_key_id(), found.secret_access_key(), found.session_token());
    if given == (id, secret, token) {
        return Ok(found);
    }
    Ok(Credentials::new(id, secret, token.map(Into::into), found.expiry(), "trimmed"))
}

/// Beginnings of SDK error texts that explain nothing; their causes do.
const UNINFORMATIVE: [&str; 6] = [
    "an error occurred while loading",
    "the credential provider was not enabled",
    "the credentials provider was not properly configured",
    "dispatch failure",
    "service error",
    "unhandled error",
];
/// Enables the instance's metadata, also for containers, which are one network hop further away.
const ENABLE_METADATA: &str = "; on an instance: aws ec2 modify-instance-metadata-options --instance-id ID \
                        --http-endpoint enabled --http-put-response-hop-limit 2";
const LOGIN: &str = "; log in again: aws sso login";
/// Parts of error texts, and the command that solves the problem.
const REMEDIES: [(&str, &str); 6] = [
    (
        "could not parse profile file",
        "; correct the credentials or config file in ~/.aws, and save it as UTF-8 without a byte order mark",
    ),
    ("could not communicate with IMDS", ENABLE_METADATA),
    ("IMDS is disabled or", ENABLE_METADATA),
    ("/.aws/sso/cache/", LOGIN),
    ("SSO token", LOGIN),
    ("UnauthorizedException", LOGIN), // only the SSO portal returns this code
];

/// The error that the caller of a store gets if there are no credentials. `doing` begins the sentence.
pub(crate) fn to_store_error(error: &CredentialsError, doing: &str) -> StoreError {
    let detail = errors_of_default_sources(error).unwrap_or_else(|| causes(error));
    let detail = if detail.is_empty() { "no reason was given" } else { detail.as_str() };
    let remedy =
        REMEDIES.iter().find(|(word, _)| detail.contains(word)).map_or("", |(_, remedy)| remedy);
    let sentence = |text: &str| format!("{doing}: {text} ({detail}){remedy}");
    if matches!(error, CredentialsError::CredentialsNotLoaded(_)) {
        return StoreError::Forbidden(sentence(
            "no AWS credentials found; set AWS_PROFILE or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the \
             instance a role. A file in ~/.aws counts only if it is UTF-8",
        ));
    }
    if matches!(error, CredentialsError::InvalidConfiguration(_)) {
        return StoreError::Forbidden(sentence("the AWS credentials are misconfigured"));
    }
    StoreError::Unavailable(sentence("the AWS credentials are temporarily unavailable"))
}

/// The errors of the sources that are tried without being configured: the profile, and the instance's
/// metadata.
fn errors_of_default_sources(error: &CredentialsError) -> Option<String> {
    let all = error.source()?.downcast_ref::<ProviderChainError<CredentialsError>>()?;
    let usual = all
        .attempts()
        .iter()
        .filter(|one| ["Profile", "Ec2InstanceMetadata"].contains(&one.name()));
    let detail = usual.map(|one| causes(one.error())).filter(|detail| !detail.is_empty());
    Some(detail.collect::<Vec<_>>().join("; "))
}

/// All causes in one line. The debug texts of errors are not used, because they contain whole answers.
fn causes(error: &CredentialsError) -> String {
    let text = |cause: &(dyn Error + 'static)| match cause.downcast_ref::<ErrorMetadata>() {
        Some(detail) => {
            [detail.code(), detail.message()].into_iter().flatten().collect::<Vec<_>>().join(", ")
        }
        None => cause.to_string(),
    };
    let all = chain(error).map(|cause| text(cause).trim().trim_end_matches('.').to_owned());
    let informative = |text: &String| {
        !text.is_empty() && !UNINFORMATIVE.iter().any(|empty| text.starts_with(empty))
    };
    all.filter(informative).collect::<Vec<_>>().join(": ")
}

/// An error and its causes.
pub(crate) fn chain<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error: &&'a (dyn Error + 'static)| (*error).source())
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Kept, REUSE_MAX, SystemTime};
    use crate::aws::{AwsOverrides, Transport, clients, ec2::Ec2};
    use agent_ports::cloud::Cloud as _;
    use aws_credential_types::Credentials;
    use aws_smithy_runtime_api::client::{
        http::{HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn},
        orchestrator::{HttpRequest, HttpResponse},
    };
    use protocol::cluster::Instance;
    use std::{
        path::Path,
        process::Command,
        sync::{Arc, Mutex},
    };
    use tokio::time::sleep;

    /// The variable by which the SDK finds the credentials file.
    const FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";
    const THIS: &str = "aws::credentials::tests::rotated_keys_in_a_file_are_used";

    #[tokio::test(start_paused = true)]
    async fn credentials_are_used_for_a_limited_time() {
        let kept = [Some(Duration::from_secs(9)), Some(9 * REUSE_MAX), None].map(|left| {
            let end = left.map(|left| SystemTime::now() + left);
            Kept {
                credentials: Credentials::new("a", "b", None, end, "test"),
                since: Instant::now(),
            }
        });
        assert_eq!(kept.each_ref().map(Kept::is_fresh), [false, true, true]);
        sleep(REUSE_MAX).await;
        assert!(!kept.iter().any(Kept::is_fresh));
    }

    #[tokio::test(start_paused = true)]
    async fn rotated_keys_in_a_file_are_used() {
        let Some(file) =
            std::env::var_os(FILE).filter(|file| file.as_encoded_bytes().ends_with(b"anew"))
        else {
            let dir = tempfile::tempdir().expect("a scratch directory");
            let mut again = Command::new(std::env::current_exe().expect("this test"));
            again.args(["--exact", THIS]).env_clear().env(FILE, dir.path().join("anew"));
            let out = again.env("AWS_EC2_METADATA_DISABLED", "true").output().expect("it runs");
            let said = String::from_utf8_lossy(&out.stdout);
            return assert!(said.contains("1 passed"), "{said}");
        };
        use_each_key(Path::new(&file)).await;
    }

    /// Stands in for AWS. It notes the key of the last request, and gives each one this answer.
    #[derive(Clone, Debug, Default)]
    struct Service(Arc<Mutex<(String, u16, &'static str)>>);

    impl HttpConnector for Service {
        fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
            let signed = request.headers().get("authorization").expect("it is signed");
            let (key, status, body) = &mut *self.0.lock().expect("no panic");
            *key = signed.split(['=', '/']).nth(1).expect("a key").into();
            let status = (*status).try_into().expect("a status");
            HttpConnectorFuture::ready(Ok(HttpResponse::new(status, (*body).into())))
        }
    }

    /// Whether `client` goes over to a new key in the file after this answer.
    async fn reads_again(file: &Path, client: &str, status: u16, body: &'static str) -> bool {
        let service = Service(Arc::new(Mutex::new((String::new(), status, body))));
        let connector = SharedHttpConnector::new(service.clone());
        let http = http_client_fn(move |_, _| connector.clone());
        let settings = AwsOverrides {
            region: Some("eu-central-1".into()),
            transport: Some(Transport { http, time: Default::default() }),
            ..AwsOverrides::default()
        };
        let aws = clients(&settings).await.expect("a region is set");
        let used_after = async |key: &str| {
            let text = format!("[default]\naws_access_key_id = {key}\naws_secret_access_key = x\n");
            std::fs::write(file, text).expect("written");
            for _ in 0..2 {
                match client {
                    "S3" => drop(aws.s3.get_object().bucket("bucket").key("k").send().await),
                    "DynamoDB" => drop(aws.dynamodb.query().table_name("table").send().await),
                    _ => {
                        let me = Instance("i-0123456789abcdef0".into());
                        drop(Ec2::new(&aws.sdk, None).instance_states(&me, &[]).await);
                    }
                }
                sleep(Duration::from_secs(1)).await;
            }
            service.0.lock().expect("no panic").0.clone()
        };
        assert_eq!(used_after("first").await, "first");
        sleep(Duration::from_secs(10)).await;
        let second = used_after("second").await;
        assert_eq!(used_after("third").await, second, "not each refusal causes a lookup");
        sleep(Duration::from_secs(15 * 60)).await;
        assert_eq!(used_after("fourth").await, "fourth", "no key is used for ever");
        second == "second"
    }

    async fn use_each_key(file: &Path) {
        for (client, status, body, is_refusal) in [
            ("S3", 403, "<Error><Code>InvalidAccessKeyId</Code></Error>", true),
            ("S3", 400, "<Error><Code>ExpiredToken</Code></Error>", true),
            ("DynamoDB", 400, r#"{"__type":"a#UnrecognizedClientException"}"#, true),
            ("EC2", 401, "<Response><Errors><Error><Code>AuthFailure</Code>", true),
            ("S3", 404, "<Error><Code>NoSuchKey</Code></Error>", false),
            ("DynamoDB", 400, r#"{"__type":"a#ConditionalCheckFailedException"}"#, false),
        ] {
            assert_eq!(reads_again(file, client, status, body).await, is_refusal, "{body}");
        }
    }
}
