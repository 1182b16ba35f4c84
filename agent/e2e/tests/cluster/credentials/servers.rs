//! Servers that give out temporary AWS credentials: EC2 instance metadata, STS, the credential endpoint of
//! ECS and EKS, and the SSO portal.
//!
//! Each refuses requests that AWS would refuse. The access key is the server's name, so the stores show who
//! gave it out.

use http_body_util::{BodyExt as _, Full};
use hyper::{
    Method, Request, Response,
    body::{Bytes, Incoming},
    http::request::Parts,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use s3s::dto::{Timestamp, TimestampFormat};
use serde_json::json;
use sim_stores::policy;
use std::{
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::{
    net::TcpListener,
    task::{JoinHandle, JoinSet},
};

/// The usual lifetime of credentials.
pub(crate) const HOUR: Duration = Duration::from_secs(3600);
/// The web identity token of a pod.
pub(crate) const WEB_TOKEN: &str = "web-token";
/// The token that the container endpoint expects.
pub(crate) const CONTAINER_TOKEN: &str = "container-token";
/// The access token that `aws sso login` stores.
pub(crate) const SSO_TOKEN: &str = "sso-token";

/// A request.
pub(crate) struct Call {
    head: Parts,
    body: String,
}

impl Call {
    fn header(&self, name: &str) -> &str {
        self.head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("")
    }

    fn is(&self, method: &Method, path: &str) -> bool {
        self.head.method == method && self.head.uri.path() == path
    }
}

/// Status and body. `None`: the server never answers.
pub(crate) type Answer = Option<(u16, String)>;

/// A server on loopback. It stops when this is dropped.
pub(crate) struct CredentialServer {
    at: SocketAddr,
    task: JoinHandle<()>,
}

impl Drop for CredentialServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl CredentialServer {
    pub(crate) async fn start(answer: impl Fn(&Call) -> Answer + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let (at, answer) = (listener.local_addr().expect("its address"), Arc::new(answer));
        let task = tokio::spawn(async move {
            let mut calls = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.expect("a connection");
                let answer = Arc::clone(&answer);
                let service = service_fn(move |call| answer_call(call, Arc::clone(&answer)));
                calls.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Self { at, task }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.at)
    }
}

async fn answer_call(
    call: Request<Incoming>,
    answer: Arc<impl Fn(&Call) -> Answer>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = call.into_parts();
    let body = body.collect().await.expect("a complete request").to_bytes();
    let call = Call { head, body: String::from_utf8_lossy(&body).into_owned() };
    let Some((status, body)) = answer(&call) else { return std::future::pending().await };
    let answer = Response::builder().status(status).header(TTL, "21600");
    Ok(answer.body(Full::new(body.into())).expect("a valid response"))
}

const TTL: &str = "x-aws-ec2-metadata-token-ttl-seconds";

/// Instance metadata, version 2 only. The role's credentials have this lifetime.
pub(crate) fn metadata(call: &Call, lifetime: Duration) -> Answer {
    if call.is(&Method::PUT, "/latest/api/token") {
        return Some(if call.header(TTL).is_empty() {
            (400, String::new())
        } else {
            ok("session")
        });
    }
    if call.header("x-aws-ec2-metadata-token") != "session" {
        return Some((401, String::new()));
    }
    let role = "/latest/meta-data/iam/security-credentials/";
    Some(match call.head.uri.path() {
        "/latest/meta-data/placement/region" => ok("eu-central-1"),
        path if path == role => ok("nodes"),
        path if path.strip_prefix(role) == Some("nodes") => {
            ok(&credentials_json("metadata", lifetime))
        }
        _ => (404, String::new()),
    })
}

/// The credential endpoint of ECS and EKS.
pub(crate) fn container(call: &Call) -> Answer {
    let known = call.header("authorization") == CONTAINER_TOKEN;
    Some(if known { ok(&credentials_json("container", HOUR)) } else { (401, String::new()) })
}

/// STS: `AssumeRole` for the key `source`, and `AssumeRoleWithWebIdentity` for the pod's token.
pub(crate) fn sts(call: &Call) -> Answer {
    let has = |field: &str| call.body.split('&').any(|one| one == field);
    let signed = call.header("authorization").contains("Credential=source/");
    let web_token = format!("WebIdentityToken={WEB_TOKEN}");
    let (action, key) = if has("Action=AssumeRole") && signed {
        ("AssumeRole", "role")
    } else if has("Action=AssumeRoleWithWebIdentity") && has(&web_token) {
        ("AssumeRoleWithWebIdentity", "web")
    } else {
        let error = "<Code>AccessDenied</Code><Message>not authorized: sts:AssumeRole</Message>";
        return Some((403, format!("<ErrorResponse><Error>{error}</Error></ErrorResponse>")));
    };
    let until = SystemTime::now() + HOUR;
    Some(ok(&format!(
        "<{action}Response><{action}Result><Credentials><AccessKeyId>{key}</AccessKeyId>\
         <SecretAccessKey>{key}-secret</SecretAccessKey><SessionToken>{}</SessionToken>\
         <Expiration>{}</Expiration></Credentials></{action}Result></{action}Response>",
        policy::token(until),
        aws_time(until)
    )))
}

/// The SSO portal.
pub(crate) fn portal(call: &Call) -> Answer {
    let known = call.header("x-amz-sso_bearer_token") == SSO_TOKEN;
    if !known || !call.is(&Method::GET, "/federation/credentials") {
        return Some((
            401,
            r#"{"__type": "UnauthorizedException", "message": "Session ended"}"#.into(),
        ));
    }
    let until = SystemTime::now() + HOUR;
    let since = until.duration_since(SystemTime::UNIX_EPOCH).expect("a time after 1970");
    let lent = json!({ "roleCredentials": {
        "accessKeyId": "sso", "secretAccessKey": "sso-secret",
        "sessionToken": policy::token(until), "expiration": since.as_secs() * 1000,
    }});
    Some(ok(&lent.to_string()))
}

/// Credentials in the format of instance metadata, the container endpoint and `credential_process`.
pub(crate) fn credentials_json(key: &str, lifetime: Duration) -> String {
    let until = SystemTime::now() + lifetime;
    let (secret, token) = (format!("{key}-secret"), policy::token(until));
    json!({
        "Version": 1, "Code": "Success", "AccessKeyId": key, "SecretAccessKey": secret,
        "Token": token, "SessionToken": token, "Expiration": aws_time(until),
    })
    .to_string()
}

fn ok(body: &str) -> (u16, String) {
    (200, body.to_owned())
}

/// A time in AWS's format.
pub(crate) fn aws_time(time: SystemTime) -> String {
    let mut text = Vec::new();
    Timestamp::from(time).format(TimestampFormat::DateTime, &mut text).expect("a time");
    String::from_utf8(text).expect("digits")
}
