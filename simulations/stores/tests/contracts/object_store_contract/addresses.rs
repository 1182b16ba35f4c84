//! Where requests go and how they are signed: regions, partitions, keys for S3 alone, the bucket in the path or in
//! the host name, and a proxy.

use super::{
    BUCKET, Embedded,
    certificates::{SELF_SIGNED, TlsStore},
    done, loopback,
};
use agent_aws::{
    aws::{AwsOverrides, S3Access, S3Keys, Transport, clients, proxy::Proxy},
    dynamodb::DynamoTable,
    s3::S3Store,
};
use agent_ports::{object_store::ObjectStore as _, registry::Registry as _};
use aws_sdk_s3::primitives::SdkBody;
use aws_smithy_runtime_api::client::{
    http::{HttpConnector, HttpConnectorFuture, SharedHttpConnector, http_client_fn},
    orchestrator::{HttpRequest, HttpResponse},
};
use sim_stores::relay::Relay;
use std::sync::{Arc, Mutex};

/// Takes the place of the network, because these hosts are those of AWS. It notes URL, key and region of each request.
#[derive(Clone, Debug, Default)]
struct Recorder(Arc<Mutex<Vec<String>>>);

impl HttpConnector for Recorder {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let signed = request.headers().get("authorization").expect("it is signed");
        let scope: Vec<&str> = signed.split(['=', '/']).collect();
        let url = request.uri().split('?').next().unwrap_or_default();
        self.0.lock().expect("no panic").push(format!("{url} {} {}", scope[1], scope[3]));
        let forbidden = 403.try_into().expect("a status");
        HttpConnectorFuture::ready(Ok(HttpResponse::new(forbidden, SdkBody::empty())))
    }
}

/// A request to S3 and one to DynamoDB.
async fn requests(region: &str, s3_endpoint: Option<&str>, s3: S3Access) -> Vec<String> {
    let recorder = Recorder::default();
    let connector = SharedHttpConnector::new(recorder.clone());
    let http = http_client_fn(move |_, _| connector.clone());
    let settings = AwsOverrides {
        region: Some(region.into()),
        s3_endpoint: s3_endpoint.map(Into::into),
        credentials: Some(("all".into(), "secret".into())),
        transport: Some(Transport { http, time: Default::default() }),
        s3,
        ..AwsOverrides::default()
    };
    let clients = clients(&settings).await.expect("a region is set");
    S3Store::new(clients.s3, BUCKET).get("k", 9).await.expect_err("forbidden");
    DynamoTable::new(clients.dynamodb, "t").read("c").await.expect_err("forbidden");
    recorder.0.lock().expect("no panic").clone()
}

#[tokio::test]
async fn each_partition_has_its_hosts() {
    for (region, domain) in [
        ("eu-central-1", "amazonaws.com"),
        ("us-gov-west-1", "amazonaws.com"),
        ("cn-north-1", "amazonaws.com.cn"),
        ("eusc-de-east-1", "amazonaws.eu"),
    ] {
        let expected = [
            format!("https://contract.s3.{region}.{domain}/k all {region}"),
            format!("https://dynamodb.{region}.{domain}/ all {region}"),
        ];
        assert_eq!(requests(region, None, S3Access::default()).await, expected);
    }
}

#[tokio::test]
async fn s3_may_have_a_region_and_keys_of_its_own() {
    let keys = Some(S3Keys { id: "own".into(), secret: "other".into() });
    let s3 = S3Access { region: Some("us-west-2".into()), keys, path_style: None };
    let expected = [
        "https://contract.s3.us-west-2.amazonaws.com/k own us-west-2",
        "https://dynamodb.eu-west-1.amazonaws.com/ all eu-west-1",
    ];
    assert_eq!(requests("eu-west-1", None, s3).await, expected);
}

#[tokio::test]
async fn the_bucket_is_in_the_path_or_in_the_host_name() {
    let own = Some("https://store.example");
    for (endpoint, path_style, url) in [
        (own, None, "https://store.example/contract/k"),
        (own, Some(false), "https://contract.store.example/k"),
        (None, Some(true), "https://s3.eu-west-1.amazonaws.com/contract/k"),
    ] {
        let s3 = S3Access { path_style, ..S3Access::default() };
        let sent = requests("eu-west-1", endpoint, s3).await;
        assert_eq!(sent[0], format!("{url} all eu-west-1"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_https_goes_through_the_proxy_and_no_exception() {
    let store = TlsStore::start(SELF_SIGNED).await;
    let address = store.settings.s3_endpoint.clone().expect("it has one").replace("https://", "");
    // Each request has its own, because a server still sends bytes while an earlier connection closes.
    let new_relay =
        async || Relay::to_name(loopback(), address.clone(), true).await.expect("a port");
    let plain = Embedded::start().await;
    let is_proxied = async |endpoint: Option<String>, exceptions: &str| {
        let relay = new_relay().await;
        let proxy = Proxy::new(&format!("me:secret@{}", relay.address()), exceptions);
        let s3_endpoint = endpoint.or_else(|| store.settings.s3_endpoint.clone());
        let settings = AwsOverrides { proxy, s3_endpoint, ..store.settings.clone() };
        let s3 = clients(&settings).await.expect("a region").s3;
        done(S3Store::new(s3, BUCKET).put_if_absent(&format!("k{exceptions}"), vec![1]).await);
        relay.answered() > 0
    };
    assert!(is_proxied(None, "").await && is_proxied(None, ".example, 10.0.0.0/8").await);
    for exceptions in ["other.example,127.0.0.1", "127.0.0.0/8", "*"] {
        assert!(!is_proxied(None, exceptions).await, "{exceptions}");
    }
    assert!(!is_proxied(Some(plain.server.url()), "").await);

    // Without a bundle the SDK's own client connects, and gets as far as the certificate.
    let relay = new_relay().await;
    let proxy = Proxy::new(&relay.address().to_string(), "");
    let settings = AwsOverrides { proxy, ca_bundle: None, ..store.settings.clone() };
    let s3 = clients(&settings).await.expect("a region").s3;
    S3Store::new(s3, BUCKET).get("k", 9).await.expect_err("it is not trusted");
    assert!(relay.answered() > 0);
}
