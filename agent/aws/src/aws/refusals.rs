//! Notices when a service refuses a request, so that the credentials are looked up again. It wraps the HTTP client,
//! which the clients of all services share.

use super::{credentials::CredentialSource, errors::names_a_refusal};
use aws_smithy_runtime_api::client::{
    http::{
        HttpClient as _, HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector,
        http_client_fn,
    },
    orchestrator::{HttpRequest, HttpResponse},
    result::ConnectorError,
};
use aws_smithy_types::byte_stream::ByteStream;
use std::sync::Arc;

/// Longest body that is searched for an error code, in bytes.
const ERROR_MAX: u64 = 64 << 10;

/// The same client, which reports refusals to `source`.
pub(super) fn reporting(http: SharedHttpClient, source: Arc<CredentialSource>) -> SharedHttpClient {
    http_client_fn(move |settings, components| {
        let inner = http.http_connector(settings, components);
        SharedHttpConnector::new(Reporting { inner, source: Arc::clone(&source) })
    })
}

#[derive(Debug)]
struct Reporting {
    inner: SharedHttpConnector,
    source: Arc<CredentialSource>,
}

impl HttpConnector for Reporting {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let (answer, source) = (self.inner.call(request), Arc::clone(&self.source));
        HttpConnectorFuture::new(async move {
            let mut answer = answer.await?;
            if is_refusal(&mut answer).await? {
                source.refused();
            }
            Ok(answer)
        })
    }
}

/// A lack of permission counts too, because a key can be revoked by a policy. DynamoDB answers 400 to a wrong key as to
/// a failed condition, so that body is read, and put back.
async fn is_refusal(answer: &mut HttpResponse) -> Result<bool, ConnectorError> {
    let status = answer.status().as_u16();
    if status != 400 {
        return Ok(matches!(status, 401 | 403));
    }
    if answer.body().content_length().is_none_or(|length| length > ERROR_MAX) {
        return Ok(true); // a needless lookup does less harm than a missing one
    }
    let body = ByteStream::new(answer.take_body()).collect().await;
    let body = body.map_err(|why| ConnectorError::io(why.into()))?.into_bytes();
    let is_refusal = names_a_refusal(&String::from_utf8_lossy(&body));
    *answer.body_mut() = body.into();
    Ok(is_refusal)
}
