//! Looks up AWS credentials for the SDK clients, and explains in one sentence why there are none.
//!
//! The sources are those of the SDK's default chain: environment, profiles, a token file, a container's
//! agent, the instance's metadata.

use agent_ports::{limits, object_store::StoreError};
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
    path::PathBuf,
    time::{Duration, SystemTime},
};
use tokio::{sync::Mutex, task::JoinHandle};

/// Longest time of one lookup. A source may be a process that waits for an unreachable network.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// How long temporary credentials are used before they are looked up again. An instance has new ones at least
/// that long before the old ones expire (EC2 user guide, "Retrieve security credentials from instance
/// metadata").
const REUSE_MAX: Duration = Duration::from_secs(5 * 60);

/// The SDK's default chain with two changes. A lookup goes on when the call that started it times out: tries
/// are short, and a credential process or a login may take longer, so the next try waits for the same lookup.
/// And each lookup reads the profiles again, which the chain does only once: keys in a file can be rotated
/// without a restart of the agent.
#[derive(Debug)]
pub(crate) struct CredentialSource {
    sdk: SdkConfig,
    state: Mutex<LookupState>,
}

#[derive(Debug, Default)]
struct LookupState {
    running: Option<JoinHandle<Result>>,
    last: Option<Credentials>,
    /// The warning that they can't be renewed was logged.
    warned: bool,
}

impl CredentialSource {
    pub(crate) fn new(sdk: SdkConfig) -> Self {
        Self { sdk, state: Mutex::default() }
    }

    async fn look_up(&self) -> Result {
        let mut state = self.state.lock().await;
        let lookup =
            state.running.get_or_insert_with(|| tokio::spawn(load_in_time(self.sdk.clone())));
        let found = lookup.await.unwrap_or_else(|ended| Err(CredentialsError::unhandled(ended)));
        state.running = None;
        let now = SystemTime::now();
        match (found, state.last.clone()) {
            (Ok(new), _) => {
                *state = LookupState { last: Some(new.clone()), ..LookupState::default() };
                Ok(limit_reuse(new, now))
            }
            (Err(error), Some(last)) if last.expiry().is_none_or(|end| end > now) => {
                if !std::mem::replace(&mut state.warned, true) {
                    let cause = causes(&error);
                    tracing::warn!(
                        cause,
                        "the AWS credentials could not be renewed; the last ones stay in use"
                    );
                }
                Ok(limit_reuse(last, now))
            }
            (Err(error), _) => Err(error),
        }
    }
}

/// The SDK keeps credentials until they expire by this machine's clock, which may be hours behind.
fn limit_reuse(mut credentials: Credentials, now: SystemTime) -> Credentials {
    if let Some(end) = credentials.expiry_mut() {
        *end = (*end).min(now + REUSE_MAX);
    }
    credentials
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
    let found = chain.build().await.provide_credentials().await;
    checked(found.map_err(|error| wrong_encoding().unwrap_or(error))?)
}

/// The SDK reads its files only as plain UTF-8, and does not say why it skips another one.
fn wrong_encoding() -> Option<CredentialsError> {
    let files = [("AWS_SHARED_CREDENTIALS_FILE", "credentials"), ("AWS_CONFIG_FILE", "config")];
    files.into_iter().find_map(|(variable, name)| {
        let usual = || Some(std::env::home_dir()?.join(".aws").join(name));
        let file = std::env::var_os(variable).map(PathBuf::from).or_else(usual)?;
        let bytes = limits::read(&file, limits::FILE_MAX).ok()?;
        let is_plain = str::from_utf8(&bytes).is_ok_and(|text| !text.contains(['\u{feff}', '\0']));
        let text = format!("{} must be saved as UTF-8 without a byte order mark", file.display());
        (!is_plain).then(|| CredentialsError::invalid_configuration(text))
    })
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
const REMEDIES: [(&str, &str); 5] = [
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
             instance a role",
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
    use super::{Duration, REUSE_MAX, SystemTime, limit_reuse};
    use crate::aws::{AwsOverrides, clients};
    use aws_credential_types::{Credentials, provider::ProvideCredentials as _};
    use std::{path::Path, process::Command};

    /// The variable by which the SDK finds the credentials file.
    const FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";
    const THIS: &str = "aws::credentials::tests::rotated_keys_in_a_file_are_used";

    #[test]
    fn temporary_credentials_are_used_for_a_limited_time() {
        let now = SystemTime::now();
        let until = |end| limit_reuse(Credentials::new("a", "b", None, end, "test"), now).expiry();
        let (soon, late) = (now + Duration::from_secs(9), now + 9 * REUSE_MAX);
        assert_eq!((until(Some(soon)), until(Some(late))), (Some(soon), Some(now + REUSE_MAX)));
        assert_eq!(until(None), None, "keys of a user do not expire");
    }

    #[test]
    fn rotated_keys_in_a_file_are_used() {
        let Some(file) =
            std::env::var_os(FILE).filter(|file| file.as_encoded_bytes().ends_with(b"anew"))
        else {
            let dir = tempfile::tempdir().expect("a scratch directory");
            let mut again = Command::new(std::env::current_exe().expect("this test"));
            again.args(["--exact", THIS]).env_clear().env(FILE, dir.path().join("anew"));
            let stdout = again.output().expect("it runs").stdout;
            return assert!(String::from_utf8_lossy(&stdout).contains("1 passed"), "{THIS}");
        };
        let runtime = tokio::runtime::Runtime::new().expect("a runtime");
        runtime.block_on(use_each_key(Path::new(&file)));
    }

    async fn use_each_key(file: &Path) {
        let settings =
            AwsOverrides { region: Some("eu-central-1".into()), ..AwsOverrides::default() };
        let source = clients(&settings).await.expect("a region is set").sdk.credentials_provider();
        let source = source.expect("a source");
        for key in ["first", "second"] {
            let text = format!("[default]\naws_access_key_id = {key}\naws_secret_access_key = x\n");
            std::fs::write(file, text).expect("written");
            let found = source.provide_credentials().await.expect("credentials");
            assert_eq!(found.access_key_id(), key);
        }
    }
}
