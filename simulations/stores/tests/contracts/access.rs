//! Tests the roles of `deploy/iam` with the agent's clients: what they allow and what they refuse. The
//! drills' stores enforce them.

use agent_aws::{
    aws::{AwsClients, AwsOverrides, Transport, clients},
    dynamodb::DynamoTable,
    s3::S3Store,
};
use agent_ports::{
    object_store::{ObjectStore, PutOutcome, StoreError},
    registry::Registry,
    requests::RequestKind,
};
use aws_smithy_async::time::{SharedTimeSource, TimeSource};
use protocol::wire::Keys;
use sim_stores::{
    object_files::Files,
    object_server::{Callers, Credentials, ObjectServer},
    policy::{KeyRole, Roles},
    stores::{BUCKET, Client, PREFIX, Stores, TABLE},
};
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, SystemTime},
};

const ANY: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

async fn clients_for(env: &BTreeMap<String, String>) -> AwsClients {
    clients(&settings(env)).await.expect("a region is set")
}

fn settings(env: &BTreeMap<String, String>) -> AwsOverrides {
    let value = |key: &str| env.get(key).cloned();
    AwsOverrides {
        region: value("AWS_REGION"),
        s3_endpoint: value("AWS_ENDPOINT_URL_S3"),
        dynamodb_endpoint: value("AWS_ENDPOINT_URL_DYNAMODB"),
        credentials: value("AWS_ACCESS_KEY_ID").zip(value("AWS_SECRET_ACCESS_KEY")),
        ..AwsOverrides::default()
    }
}

async fn stores() -> (Stores, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a scratch directory");
    (Stores::start(ANY, ANY, dir.path(), false).await.expect("both stores"), dir)
}

fn assert_forbidden<T: std::fmt::Debug>(what: &str, answer: Result<T, StoreError>) {
    assert!(matches!(answer, Err(StoreError::Forbidden(_))), "{what}: {answer:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_may_write_below_its_prefix_but_not_delete() {
    let (stores, _dir) = stores().await;
    let as_one = async |who| S3Store::new(clients_for(&stores.env(who)).await.s3, BUCKET);
    let (node, operator) = (as_one(Client::Node).await, as_one(Client::Operator).await);
    let keys = Keys::new(PREFIX, "u1");
    let (vote, snapshot) = (keys.under("votes/0.json"), keys.under("inc/1/snap/1-a.json"));
    let (vote, snapshot) = (vote.as_str(), snapshot.as_str());
    for key in [vote, snapshot] {
        let put = node.put_if_absent(key, b"{}".to_vec()).await;
        assert!(matches!(put, Ok(PutOutcome::Done { .. })), "{put:?}");
        assert!(matches!(node.get(key, usize::MAX).await, Ok(Some(_))));
    }
    assert!(
        matches!(node.get(&keys.under("absent"), usize::MAX).await, Ok(None)),
        "a role that may list is told that an object is absent"
    );
    assert_eq!(stores.refused(), Vec::<String>::new());

    assert_forbidden("write outside the prefix", node.put_if_absent("other/x", Vec::new()).await);
    assert_forbidden("read outside the prefix", node.get("other/x", usize::MAX).await);
    assert_forbidden("an agent deletes", node.delete(snapshot).await);
    assert_forbidden("an operator deletes a vote", operator.delete(vote).await);
    assert_eq!(operator.delete(snapshot).await, Ok(()));
    let refused = stores.refused();
    let named = |what: &str| refused.iter().any(|line| line.contains(what));
    assert!(named("node is not authorized to perform: s3:DeleteObject on resource"), "{refused:?}");
    assert!(named("votes/0.json") && refused.len() == 4, "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_clients_count_the_requests_that_the_stores_get() {
    let (stores, _dir) = stores().await;
    let settings = settings(&stores.env(Client::Node));
    let AwsClients { s3, dynamodb, .. } = clients(&settings).await.expect("a region is set");
    let (bucket, table) = (S3Store::new(s3.clone(), BUCKET), DynamoTable::new(dynamodb, TABLE));
    let vote = Keys::new(PREFIX, "u1").under("votes/0.json");
    bucket.put_if_absent(&vote, b"{}".to_vec()).await.expect("written");
    for _ in 0..3 {
        bucket.get(&vote, usize::MAX).await.expect("read");
        s3.list_objects_v2().bucket(BUCKET).prefix(&vote).send().await.expect("listed");
    }
    table.read("u1").await.expect_err("there is no table, and the request counts all the same");
    let got = stores.calls(Client::Node);
    let kinds = [
        (RequestKind::S3Reads, "s3:GetObject"),
        (RequestKind::S3Writes, "s3:PutObject"),
        (RequestKind::S3Listings, "s3:ListBucket"),
        (RequestKind::DynamodbReads, "dynamodb:Query"),
    ];
    assert_eq!(settings.requests.totals(), kinds.map(|(kind, action)| (kind, got[action])).into());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn absent_objects_are_forbidden_without_the_right_to_list() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let without = r#"{"Statement": [{"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject"],
        "Resource": "arn:aws:s3:::one-bucket/*"}]}"#;
    let role = KeyRole::of(&[without], &[]).expect("a policy");
    let one = Credentials { access: "node".into(), secret: "secret".into() };
    let callers = Callers::new(&[one], Roles([("node".to_owned(), role)].into()));
    let server = ObjectServer::start(ANY, callers, Files::new(dir.path().to_owned())).await;
    let server = server.expect("a server");
    server.create_bucket("one-bucket");
    let settings = AwsOverrides {
        region: Some("eu-central-1".into()),
        s3_endpoint: Some(server.url()),
        credentials: Some(("node".into(), "secret".into())),
        ..AwsOverrides::default()
    };
    let store = S3Store::new(clients(&settings).await.expect("a region is set").s3, "one-bucket");
    let put = store.put_if_absent("there", b"1".to_vec()).await;
    assert!(matches!(put, Ok(PutOutcome::Done { .. })), "{put:?}");
    assert!(matches!(store.get("there", usize::MAX).await, Ok(Some(_))));
    assert_forbidden("absent", store.get("absent", usize::MAX).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_operator_creates_the_table() {
    let (stores, _dir) = stores().await;
    let as_one =
        async |who, table| DynamoTable::new(clients_for(&stores.env(who)).await.dynamodb, table);
    let node = as_one(Client::Node, TABLE).await;
    assert_forbidden("a node creates", node.create_table().await);
    assert_eq!(as_one(Client::Operator, TABLE).await.create_table().await, Ok(()));
    assert!(node.read("drill").await.is_ok());
    assert_forbidden("another table", as_one(Client::Node, "other").await.read("drill").await);
}

/// A clock that is two hours behind.
#[derive(Debug)]
struct SlowClock;

const DELAY: Duration = Duration::from_secs(2 * 60 * 60);

impl TimeSource for SlowClock {
    fn now(&self) -> SystemTime {
        SystemTime::now() - DELAY
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_clock_is_corrected_or_reported() {
    let (stores, _dir) = stores().await;
    let owner = DynamoTable::new(clients_for(&stores.env(Client::Owner)).await.dynamodb, TABLE);
    assert_eq!(owner.create_table().await, Ok(()));
    let usual = settings(&stores.env(Client::Node));
    let http = clients(&usual).await.expect("a region is set").sdk.http_client();
    let time = SharedTimeSource::new(SlowClock);
    let transport = Some(Transport { http: http.expect("the usual one"), time });
    let late = clients(&AwsOverrides { transport, ..usual }).await.expect("a region is set");

    let s3 = late.s3.config().to_builder().disable_clock_skew_correction(true).build();
    let dynamodb = late.dynamodb.config().to_builder().disable_clock_skew_correction(true).build();
    let refusals = [
        S3Store::new(aws_sdk_s3::Client::from_conf(s3), BUCKET)
            .get("x", usize::MAX)
            .await
            .map(drop),
        DynamoTable::new(aws_sdk_dynamodb::Client::from_conf(dynamodb), TABLE)
            .read("drill")
            .await
            .map(drop),
    ];
    for refused in refusals {
        let named =
            matches!(&refused, Err(StoreError::Unavailable(why)) if why.contains("clock is off"));
        assert!(named, "{refused:?}");
    }

    let put = S3Store::new(late.s3, BUCKET).put_if_absent(&format!("{PREFIX}/x"), Vec::new()).await;
    assert!(matches!(put, Ok(PutOutcome::Done { .. })), "the SDK corrects the time: {put:?}");
    assert!(DynamoTable::new(late.dynamodb, TABLE).read("drill").await.is_ok());
    let behind = late.time.ahead().unsigned_abs();
    assert!(late.time.ahead() < 0 && behind.abs_diff(DELAY.as_secs()) < 60, "{:?}", late.time);
}
