//! Checks whether a caller may make a DynamoDB call, by the IAM actions that the call needs.
//!
//! In: connections for a server that accepts any caller. Out: allowed calls go to that server; the others
//! get DynamoDB's error for a missing permission or a wrong date.

use super::policy::{Refusal, Roles};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{
    HeaderMap, Request, Response, StatusCode, body::Incoming, client::conn, header::AUTHORIZATION,
    server, service::service_fn,
};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::net::SocketAddr;
use time::{Duration, OffsetDateTime};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Mutex,
    task::JoinSet,
};

/// The ARN of a table, up to its name.
const TABLES: &str = "arn:aws:dynamodb:eu-central-1:123456789012:table/";

/// How far the date of a call may be off: 15 minutes, as DynamoDB's error messages state and as `s3s` has
/// it for S3.
const SKEW: Duration = Duration::minutes(15);

/// Relays calls from `listener` to `server` until it is dropped.
pub(super) async fn serve(listener: TcpListener, server: SocketAddr, roles: Roles) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((client, _)) => drop(connections.spawn(connect(client, server, roles.clone()))),
            Err(_) => tokio::task::yield_now().await, // no descriptor is free; the next try may succeed
        }
    }
}

/// Handles one connection until either side closes it.
async fn connect(client: TcpStream, server: SocketAddr, roles: Roles) {
    let Ok(server) = TcpStream::connect(server).await else { return };
    // Nagle's algorithm would delay each small answer by 40 ms.
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let Ok((sender, server)) = conn::http1::handshake(TokioIo::new(server)).await else { return };
    let proxy = AccessProxy { roles, server: Mutex::new(sender) };
    let service = service_fn(|call| proxy.answer(call));
    let calls = server::conn::http1::Builder::new().serve_connection(TokioIo::new(client), service);
    // a client notices by itself if the connection breaks
    tokio::select! {
        _ = server => {}
        _ = calls => {}
    }
}

/// Stands between one client and the server.
struct AccessProxy {
    roles: Roles,
    server: Mutex<conn::http1::SendRequest<Full<Bytes>>>,
}

impl AccessProxy {
    async fn answer(&self, call: Request<Incoming>) -> hyper::Result<Response<Full<Bytes>>> {
        let (head, body) = call.into_parts();
        let body = body.collect().await?.to_bytes();
        if let Err((code, why)) = checked(&self.roles, &head.headers, &body) {
            return Ok(denied(code, &why));
        }
        let mut server = self.server.lock().await;
        server.ready().await?;
        let answer = server.send_request(Request::from_parts(head, Full::new(body))).await?;
        let (head, body) = answer.into_parts();
        Ok(Response::from_parts(head, Full::new(body.collect().await?.to_bytes())))
    }
}

/// DynamoDB's answer with this error code.
fn denied(code: &str, why: &str) -> Response<Full<Bytes>> {
    let kind = format!("com.amazon.coral.service#{code}");
    let body = json!({ "__type": kind, "message": why }).to_string();
    let mut answer = Response::new(Full::new(body.into()));
    *answer.status_mut() = StatusCode::BAD_REQUEST;
    answer
}

const fn code(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Denied(_) => "AccessDeniedException",
        Refusal::Expired => "ExpiredTokenException",
        Refusal::Token => "UnrecognizedClientException",
    }
}

fn checked(roles: &Roles, headers: &HeaderMap, body: &[u8]) -> Result<(), (&'static str, String)> {
    let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let dated = header("x-amz-date").unwrap_or_default();
    timely(dated, OffsetDateTime::now_utc()).map_err(|why| ("InvalidSignatureException", why))?;
    let signed = header(AUTHORIZATION.as_str()).and_then(|it| it.split_once("Credential="));
    let key = signed.and_then(|(_, scope)| scope.split('/').next()).unwrap_or("nobody");
    let call = header("x-amz-target").and_then(|it| it.rsplit('.').next()).unwrap_or_default();
    let input: Value = serde_json::from_slice(body).unwrap_or_default();
    let checked = roles.check(key, header("x-amz-security-token"), &needed(call, &input));
    checked.map_err(|refusal| (code(&refusal), refusal.to_string()))
}

/// Checks that a call has about the present date. Dates in this format are ordered like texts.
fn timely(signed: &str, now: OffsetDateTime) -> Result<(), String> {
    let [earliest, now, latest] = [now - SKEW, now, now + SKEW].map(stamp);
    if signed < earliest.as_str() {
        return Err(format!(
            "Signature expired: {signed} is now earlier than {earliest} ({now} - 15 min.)"
        ));
    }
    if signed > latest.as_str() {
        return Err(format!(
            "Signature not yet current: {signed} is still later than {latest} ({now} + 15 min.)"
        ));
    }
    Ok(())
}

/// A time in the format of `X-Amz-Date`.
fn stamp(at: OffsetDateTime) -> String {
    let (year, month, day) = at.to_calendar_date();
    let (hour, minute, second) = at.to_hms();
    format!("{year:04}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", u8::from(month))
}

/// The actions that a call needs. A transaction needs those of its parts.
fn needed(call: &str, input: &Value) -> Vec<(String, String)> {
    let on = |action: &str, part: &Value| {
        let table = part["TableName"].as_str().unwrap_or("*");
        (format!("dynamodb:{action}"), format!("{TABLES}{table}"))
    };
    let parts = |action: fn(&str) -> String| {
        let all = input["TransactItems"].as_array().into_iter().flatten();
        let all = all.filter_map(Value::as_object).flatten();
        all.map(|(kind, part)| on(&action(kind), part)).collect()
    };
    match call {
        "TransactWriteItems" => parts(|kind| match kind {
            "ConditionCheck" => "ConditionCheckItem".to_owned(),
            kind => format!("{kind}Item"),
        }),
        "TransactGetItems" => parts(|kind| format!("{kind}Item")),
        call => vec![on(call, input)],
    }
}
