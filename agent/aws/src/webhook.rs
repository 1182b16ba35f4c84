//! Posts to the webhook with the HTTP client of the stores, through the same proxy. Implements the port [`Webhook`].

use crate::aws::{
    proxy::{self, Proxy},
    trust,
};
use agent_ports::{errors::chain, webhook::Webhook};
use async_trait::async_trait;
use aws_smithy_runtime_api::client::{http::HttpConnector as _, orchestrator::HttpRequest};
use aws_smithy_types::body::SdkBody;

/// A receiver at a URL.
pub struct HttpWebhook {
    /// It is often a secret.
    pub url: String,
    /// The proxy for `https://`.
    pub proxy: Option<Proxy>,
}

#[async_trait]
impl Webhook for HttpWebhook {
    async fn post(&self, body: String) -> Result<u16, String> {
        // `AWS_CA_BUNDLE` is for the stores alone
        let trusted = trust::of_machine();
        let mut request = HttpRequest::new(SdkBody::from(body));
        request.set_uri(self.url.as_str()).map_err(|why| why.to_string())?;
        request.headers_mut().insert("content-type", "application/json");
        let mut request = request.try_into_http1x().map_err(|why| why.to_string())?;
        *request.method_mut() = http::Method::POST;
        let request = HttpRequest::try_from(request).map_err(|why| why.to_string())?;
        let answer = proxy::connector(trusted, self.proxy.as_ref()).call(request).await;
        Ok(answer.map_err(|why| chain(&why))?.status().as_u16())
    }
}
