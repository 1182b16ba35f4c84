//! Asks the API server about the claim of this pod, with the pod's service account.

use crate::aws::proxy;
use agent_ports::{errors::chain, limits, machine::Claim};
use aws_smithy_http_client::tls::{TlsContext, TrustStore};
use aws_smithy_runtime_api::client::{http::HttpConnector as _, orchestrator::HttpRequest};
use aws_smithy_types::{body::SdkBody, byte_stream::ByteStream};
use protocol::cluster::Digest;
use std::{env, path::Path, time::Duration};

/// Where the kubelet mounts the service account.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TIMEOUT: Duration = Duration::from_secs(10);

/// Reads the claim with this name in the pod's namespace.
///
/// # Errors
/// Why there is no answer, or the API server's refusal.
pub async fn claim(name: &str) -> Result<Claim, String> {
    let read = |file: &str| {
        let path = Path::new(ACCOUNT).join(file);
        limits::read_text(&path).map_err(|why| format!("{}: {why}", path.display()))
    };
    let (authority, token, namespace) = (read("ca.crt")?, read("token")?, read("namespace")?);
    let set = |name: &str| env::var(name).map_err(|_| format!("{name} is not set"));
    let (host, port) = (set("KUBERNETES_SERVICE_HOST")?, set("KUBERNETES_SERVICE_PORT")?);
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let url = format!(
        "https://{host}:{port}/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}"
    );
    let answer = tokio::time::timeout(TIMEOUT, get(&url, &authority, token.trim())).await;
    let answer = answer.unwrap_or_else(|_| Err(format!("{url} does not answer")))?;
    let Some(uid) = answer["metadata"]["uid"].as_str() else {
        return Err(answer["message"].as_str().unwrap_or("the answer has no UID").into());
    };
    Ok(Claim { uid: uid.into(), namespace, cluster: Digest::of(authority.as_bytes()).short() })
}

async fn get(url: &str, authority: &str, token: &str) -> Result<serde_json::Value, String> {
    let trusted = TrustStore::empty().with_pem_certificate(authority.as_bytes());
    let trusted =
        TlsContext::builder().with_trust_store(trusted).build().map_err(|why| chain(&why))?;
    let mut request = HttpRequest::new(SdkBody::empty());
    request.set_uri(url).map_err(|why| chain(&why))?;
    request
        .headers_mut()
        .try_insert("authorization", format!("Bearer {token}"))
        .map_err(|why| chain(&why))?;
    let answer = proxy::connector(trusted, None).call(request).await.map_err(|why| chain(&why))?;
    let body = ByteStream::new(answer.into_body()).collect().await.map_err(|why| chain(&why))?;
    serde_json::from_slice(&body.into_bytes()).map_err(|why| format!("{url}: {why}"))
}
