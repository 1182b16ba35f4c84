//! Asks EC2 with one DescribeInstances call whether machines can ever run again. Uses the SDK's configuration
//! as S3 and DynamoDB do: region, credentials, certificates, endpoints.
//!
//! The SDK's own crate for EC2 has 700 calls and takes 8 minutes to compile, so this client is built from the
//! parts that the SDK's clients are made of.

use super::ec2_answers::{self, InstanceStates, is_instance_id};
use crate::aws::{self, errors};
use agent_ports::cloud::{Cloud, CloudError};
use async_trait::async_trait;
use aws_config::{BehaviorVersion, SdkConfig};
use aws_runtime::{
    auth::{
        SigV4OperationSigningConfig,
        sigv4::{SCHEME_ID, SigV4AuthScheme},
    },
    service_clock_skew::ServiceClockSkewInterceptor,
};
use aws_smithy_runtime::client::orchestrator::operation::Operation;
use aws_smithy_runtime_api::{
    box_error::BoxError,
    client::{
        auth::{AuthSchemeOptionResolverParams, static_resolver::StaticAuthSchemeOptionResolver},
        interceptors::context::{Error, Output},
        orchestrator::{HttpRequest, HttpResponse, OrchestratorError},
        runtime_components::RuntimeComponentsBuilder,
        runtime_plugin::StaticRuntimePlugin,
        ser_de::DeserializeResponse,
    },
};
use aws_smithy_types::{
    body::SdkBody,
    byte_stream::ByteStream,
    config_bag::{ConfigBag, Layer},
    error::ErrorMetadata,
};
use aws_types::{SigningName, region::SigningRegion};
use protocol::{cluster::Instance, observation::InstanceState};
use std::{collections::BTreeSet, fmt::Display, time::Duration};

/// Longest answer that is read, in bytes. An instance takes about 10 KiB.
const ANSWER_MAX: usize = 4 << 20;
const DOING: &str = "describing EC2 instances";

/// EC2 of one account and region.
#[derive(Debug)]
pub struct Ec2 {
    describe: Operation<String, Answer, ErrorMetadata>,
    /// Longest time of one [`Cloud::look`].
    limit: Duration,
    region: Option<String>,
}

/// An answer whose body has not been read.
#[derive(Debug)]
struct Answer {
    status: u16,
    body: SdkBody,
}

/// Leaves the body unread: the SDK would read any length of it.
#[derive(Debug)]
struct Unread;

impl DeserializeResponse for Unread {
    fn deserialize_streaming_with_config(
        &self,
        response: &mut HttpResponse,
        _: &ConfigBag,
    ) -> Option<Result<Output, OrchestratorError<Error>>> {
        let status = response.status().as_u16();
        Some(Ok(Output::erase(Answer { status, body: response.take_body() })))
    }
}

impl Ec2 {
    /// Uses `endpoint`, by default the one that the environment sets, or that of the region. One look takes
    /// no longer than one call of the SDK may.
    pub fn new(sdk: &SdkConfig, endpoint: Option<String>) -> Self {
        let timeouts = sdk.timeout_config().cloned().unwrap_or_else(aws::small);
        let limit = timeouts.operation_timeout().unwrap_or(aws::OPERATION);
        let endpoint =
            endpoint.or_else(|| aws::endpoint(sdk, "EC2")).unwrap_or_else(|| default_endpoint(sdk));
        let describe = Operation::builder()
            .service_name("EC2")
            .operation_name("DescribeInstances")
            .behavior_version(BehaviorVersion::latest())
            .endpoint_url(&endpoint)
            .timeout_config(timeouts)
            .no_retry() // the coordinator asks again
            .interceptor(ServiceClockSkewInterceptor::new()) // dates the next request by EC2's clock
            .runtime_plugin(signed(sdk))
            .serializer(request)
            .deserializer_impl(Unread)
            .build();
        Self { describe, limit, region: sdk.region().map(ToString::to_string) }
    }

    async fn states_of(
        &self,
        me: &Instance,
        machines: &[Instance],
    ) -> Result<(Vec<(Instance, InstanceState)>, Option<String>), CloudError> {
        if !is_instance_id(&me.0) {
            return Err(cloud_error(format_args!(
                "this machine's identity, {}, is not an EC2 instance id",
                me.0
            )));
        }
        let known = machines.iter().chain([me]).filter(|machine| is_instance_id(&machine.0));
        let mut known: BTreeSet<String> = known.map(|machine| machine.0.clone()).collect();
        // If EC2 does not know one of the ids it refuses the whole call: then the others are asked about
        // alone.
        let (states, account) = loop {
            match self.call(me, &known).await? {
                CallResult::States(states, account) => break (states, account),
                CallResult::Unlisted(ids) if ids.contains(&me.0) || !ids.is_subset(&known) => {
                    return Err(cloud_error(format_args!(
                        "EC2 can't find {ids:?}; check the configured region"
                    )));
                }
                CallResult::Unlisted(ids) => known.retain(|id| !ids.contains(id)),
            }
        };
        match states.get(&me.0).map(String::as_str) {
            Some("running") => {}
            None => {
                return Err(cloud_error(format_args!(
                    "the response does not list this machine, {me}"
                )));
            }
            Some(state) => {
                return Err(cloud_error(format_args!(
                    "this machine, {}, is in state {state:?}",
                    me.0
                )));
            }
        }
        let instance_state = |machine: &Instance| match states.get(&machine.0) {
            Some(state) => ec2_answers::instance_state(state),
            None if is_instance_id(&machine.0) => InstanceState::Unlisted,
            None => InstanceState::Present, // not an EC2 id: nothing shows that it is gone
        };
        let states = machines.iter().map(|machine| (machine.clone(), instance_state(machine)));
        let scope = account.zip(self.region.as_ref());
        Ok((states.collect(), scope.map(|(account, region)| format!("{account}/{region}"))))
    }

    /// Sends one DescribeInstances.
    async fn call(&self, me: &Instance, ids: &BTreeSet<String>) -> Result<CallResult, CloudError> {
        let numbered = ids.iter().zip(1..).map(|(id, at)| format!("&InstanceId.{at}={id}"));
        let form = "Action=DescribeInstances&Version=2016-11-15".to_owned();
        let answer = self.describe.invoke(form + &numbered.collect::<String>()).await;
        let answer =
            answer.map_err(|error| CloudError(errors::meaning(&error, DOING).to_string()))?;
        let body = read(answer.body).await?;
        if answer.status == 200 {
            let states = ec2_answers::states(&body, ids).map_err(cloud_error)?;
            return Ok(CallResult::States(states, ec2_answers::account_of(&body, &me.0)));
        }
        let refusal = ec2_answers::refusal(&body);
        let unknown_ids = ec2_answers::ids_in(&refusal.message);
        if refusal.code == "InvalidInstanceID.NotFound" && !unknown_ids.is_empty() {
            return Ok(CallResult::Unlisted(unknown_ids));
        }
        let store_error = errors::of_answer(answer.status, &refusal.code, &refusal.message, DOING);
        Err(CloudError(store_error.to_string()))
    }
}

/// The result of one call.
enum CallResult {
    /// The state of each instance that EC2 lists, and the account of the asking machine.
    States(InstanceStates, Option<String>),
    /// None, because EC2 does not know these.
    Unlisted(BTreeSet<String>),
}

#[async_trait]
impl Cloud for Ec2 {
    async fn instance_states(
        &self,
        me: &Instance,
        machines: &[Instance],
    ) -> Result<(Vec<(Instance, InstanceState)>, Option<String>), CloudError> {
        let observed = tokio::time::timeout(self.limit, self.states_of(me, machines)).await;
        observed.unwrap_or_else(|_| Err(cloud_error("timed out")))
    }
}

fn cloud_error(why: impl Display) -> CloudError {
    CloudError(format!("{DOING}: {why}"))
}

/// Reads the whole body.
async fn read(body: SdkBody) -> Result<String, CloudError> {
    let (mut body, mut bytes) = (ByteStream::new(body), Vec::new());
    while let Some(chunk) = body.next().await {
        let chunk = chunk
            .map_err(|why| cloud_error(format_args!("the response was interrupted ({why})")))?;
        bytes.extend_from_slice(&chunk);
        if bytes.len() > ANSWER_MAX {
            return Err(cloud_error(format_args!("the response exceeds {ANSWER_MAX} bytes")));
        }
    }
    String::from_utf8(bytes).map_err(|_| cloud_error("the response is not valid UTF-8"))
}

/// EC2's Query protocol: a form that is posted to the endpoint itself.
fn request(form: String) -> Result<HttpRequest, BoxError> {
    let mut request = HttpRequest::new(SdkBody::from(form));
    request.set_method("POST")?;
    request.headers_mut().insert("content-type", "application/x-www-form-urlencoded");
    Ok(request)
}

/// What the SDK's own clients take from its configuration: transport, clock, credentials, and how requests
/// are signed.
fn signed(sdk: &SdkConfig) -> StaticRuntimePlugin {
    let mut signing = Layer::new("signing the EC2 request");
    signing.store_put(AuthSchemeOptionResolverParams::new(()));
    signing.store_put(SigV4OperationSigningConfig {
        region: sdk.region().cloned().map(SigningRegion::from),
        name: Some(SigningName::from_static("ec2")),
        ..SigV4OperationSigningConfig::default()
    });
    let schemes = StaticAuthSchemeOptionResolver::new(vec![SCHEME_ID]);
    let mut parts = RuntimeComponentsBuilder::new("EC2")
        .with_http_client(sdk.http_client())
        .with_time_source(sdk.time_source())
        .with_sleep_impl(sdk.sleep_impl())
        .with_auth_scheme(SigV4AuthScheme::new())
        .with_auth_scheme_option_resolver(Some(schemes));
    if let Some(cache) = sdk.identity_cache() {
        parts = parts.with_identity_cache(Some(cache));
    }
    if let Some(credentials) = sdk.credentials_provider() {
        parts = parts.with_identity_resolver(SCHEME_ID, credentials);
    }
    StaticRuntimePlugin::new().with_config(signing.freeze()).with_runtime_components(parts)
}

/// The endpoint of EC2 in a region, by the rules of aws-sdk-ec2. Partitions that are cut off from all others
/// need `AWS_ENDPOINT_URL_EC2`.
fn default_endpoint(sdk: &SdkConfig) -> String {
    let region = sdk.region().map(AsRef::as_ref).unwrap_or_default();
    let (fips, dual) = (sdk.use_fips() == Some(true), sdk.use_dual_stack() == Some(true));
    let domains = match region.split('-').next() {
        Some("cn") => ["amazonaws.com.cn", "api.amazonwebservices.com.cn"],
        Some("eusc") => ["amazonaws.eu", "api.amazonwebservices.eu"],
        Some(_) | None => ["amazonaws.com", "api.aws"],
    };
    let domain = domains[usize::from(dual)];
    // GovCloud's plain endpoint is the one with FIPS
    let host = if fips && (dual || !region.starts_with("us-gov-")) { "ec2-fips" } else { "ec2" };
    format!("https://{host}.{region}.{domain}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_config::Region;

    #[test]
    fn each_region_has_its_endpoint() {
        let at = |region: &'static str, fips, dual| {
            let sdk = SdkConfig::builder().region(Region::new(region));
            default_endpoint(&sdk.use_fips(fips).use_dual_stack(dual).build())
        };
        // the examples of aws-sdk-ec2
        assert_eq!(at("eu-central-1", false, false), "https://ec2.eu-central-1.amazonaws.com");
        assert_eq!(at("us-east-1", true, false), "https://ec2-fips.us-east-1.amazonaws.com");
        assert_eq!(at("us-east-1", true, true), "https://ec2-fips.us-east-1.api.aws");
        assert_eq!(at("cn-north-1", false, false), "https://ec2.cn-north-1.amazonaws.com.cn");
        assert_eq!(
            at("cn-north-1", false, true),
            "https://ec2.cn-north-1.api.amazonwebservices.com.cn"
        );
        assert_eq!(at("eusc-de-east-1", false, false), "https://ec2.eusc-de-east-1.amazonaws.eu");
        assert_eq!(at("us-gov-east-1", true, false), "https://ec2.us-gov-east-1.amazonaws.com");
        assert_eq!(at("us-gov-east-1", true, true), "https://ec2-fips.us-gov-east-1.api.aws");
    }
}
