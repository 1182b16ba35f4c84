//! Sends the requests of `object_store` with the HTTP client of the other stores, and turns refusals into [`Failure`]s.

use super::errors::{Failure, is_temporary};
use crate::aws::{
    proxy::{self, Proxy},
    time::StoreTime,
    trust,
};
use agent_ports::{
    errors::chain,
    requests::{RequestCounter, RequestKind},
};
use async_trait::async_trait;
use aws_smithy_runtime_api::client::{
    http::{HttpConnector as _, SharedHttpConnector},
    orchestrator,
};
use aws_smithy_types::body::SdkBody;
use http::Method;
use http_body_util::{BodyExt as _, Limited};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
        HttpResponseBody, HttpService,
    },
};
use std::{error::Error, time::SystemTime};

/// The most that is read of a refusal to issue a token.
const REFUSAL_BYTES: usize = 16 << 10;

#[derive(Clone, Debug)]
pub(super) struct Transport {
    connector: SharedHttpConnector,
    pub(super) time: StoreTime,
    requests: RequestCounter,
}

impl Transport {
    pub(super) fn new(proxy: Option<&Proxy>, requests: RequestCounter) -> Self {
        let connector = SharedHttpConnector::new(proxy::connector(trust::of_machine(), proxy));
        Self { connector, time: StoreTime::default(), requests }
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_for_token = !request.headers().contains_key("x-ms-version");
        if let Some(kind) = price_class(&request).filter(|_| !is_for_token) {
            self.requests.add(kind);
        }
        let request = orchestrator::HttpRequest::try_from(request.map(SdkBody::from_body_1_x));
        let answer = self.connector.call(request.map_err(|why| no_answer(&why))?).await;
        let answer = answer.map_err(|why| no_answer(&why))?;
        if !is_for_token {
            self.time.compare(answer.headers(), SystemTime::now());
        }
        let code = answer.headers().get("x-ms-error-code").unwrap_or_default().to_owned();
        let answer = answer.try_into_http1x().map_err(|why| no_answer(&why))?;
        let status = answer.status();
        if status.is_success() {
            return Ok(
                answer.map(|body| HttpResponseBody::new(body.map_err(|why| no_answer(&*why))))
            );
        }
        // Only a connection whose answer was read is used again.
        let body = Limited::new(answer.into_body(), REFUSAL_BYTES).collect().await;
        let body = body.map(|it| it.to_bytes()).unwrap_or_default();
        Err(wrapped(match is_for_token {
            true if is_temporary(status) => {
                Failure::NoAnswer(format!("no token was issued: {status}"))
            }
            true => Failure::NoToken(description(&body).unwrap_or_else(|| status.to_string())),
            false => Failure::Refused { status, code },
        }))
    }
}

fn price_class(request: &HttpRequest) -> Option<RequestKind> {
    let lists = request.uri().query().is_some_and(|it| it.split('&').any(|it| it == "comp=list"));
    match *request.method() {
        Method::DELETE => None,
        Method::GET if lists => Some(RequestKind::S3Listings),
        Method::GET | Method::HEAD => Some(RequestKind::S3Reads),
        _ => Some(RequestKind::S3Writes),
    }
}

/// The first line of an OAuth error. The others have ids and the time.
fn description(body: &[u8]) -> Option<String> {
    let answer: serde_json::Value = serde_json::from_slice(body).ok()?;
    Some(answer["error_description"].as_str()?.lines().next()?.to_owned())
}

fn no_answer(why: &dyn Error) -> HttpError {
    wrapped(Failure::NoAnswer(chain(why)))
}

fn wrapped(failure: Failure) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, failure)
}
