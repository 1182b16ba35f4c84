//! The S3 and DynamoDB of a drill, which run in this process.
//!
//! In: addresses and a directory. Out: the servers, and the environment variables by which agents and
//! commands find them. Operators may do exactly what `deploy/iam` allows, and hosts what it allowed in the
//! first release. Both servers end when [`Stores`] is dropped. A bucket [outside](super::outside) may take
//! the place of the embedded one.

use super::{
    azurite::{self, Azurite},
    front::Front,
    object_files::Files,
    object_server::{Callers, Credentials, ObjectServer},
    outside::{AT_ONCE, OutsideBucket, OutsideFolder},
    policy::{KeyRole, Roles},
    relay::Relay,
    table_server::TableServer,
    trouble::Trouble,
};
use agent_aws::{
    aws::{AwsOverrides, clients},
    s3::S3Store,
};
use agent_ports::{object_store::ObjectStore, store_url::StoreUrl};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use protocol::lock::LockKind;
use std::{collections::BTreeMap, fs, net::SocketAddr, path::Path, sync::Arc};

/// The bucket. It exists from the start.
pub const BUCKET: &str = "requorum";
/// The path in the hosts' S3 URI, in the form that kube-aws uses. Their role allows nothing outside it.
pub const PREFIX: &str = "drill/exported/etcd-snapshots";
/// The lock table, which an operator creates.
pub const TABLE: &str = "requorum";
const REGION: &str = "eu-central-1";

const AGENT: &str = include_str!("../../../deploy/iam/agent.json");
/// Users keep this policy when they upgrade, so agents must go on working with it.
const RELEASED_AGENT: &str = include_str!("released_agent_policy.json");
/// Actions that agents try, and can do without.
const OPTIONAL: [&str; 2] = ["s3:GetLifecycleConfiguration", "dynamodb:DescribeTable"];
const AGENT_PRUNE: &str = include_str!("../../../deploy/iam/agent-prune.json");
const OPERATOR: &str = include_str!("../../../deploy/iam/operator.json");

/// Who calls the stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    /// An agent, or a command on its host; the role in the first release's `agent.json`.
    Node,
    /// An operator who creates the table and prunes snapshots; the roles in `agent.json` and `operator.json`.
    Operator,
    /// An agent that prunes; the roles in `agent.json` and `agent-prune.json`.
    PruningNode,
    /// The drill itself. It may do everything.
    Owner,
}

impl Client {
    const ALL: [Self; 4] = [Self::Node, Self::Operator, Self::PruningNode, Self::Owner];

    /// These are no secrets: the servers listen on loopback or to the drill's own hosts, and end with the
    /// drill.
    fn credentials(self) -> Credentials {
        let access = match self {
            Self::Node => "node",
            Self::Operator => "operator",
            Self::PruningNode => "pruning-node",
            Self::Owner => "owner",
        };
        Credentials { access: access.to_owned(), secret: format!("{access}-secret") }
    }
}

/// Both stores.
#[derive(Debug)]
pub struct Stores {
    /// S3.
    pub objects: ObjectServer,
    /// DynamoDB.
    pub tables: TableServer,
    roles: Roles,
    /// With `S3`, nobody is told of DynamoDB.
    lock: LockKind,
    outside: Option<OutsideFolder>,
}

impl Stores {
    /// Starts both servers at these addresses (port 0: any free port). Large objects are stored below
    /// `dir`; with `durable` the table is too.
    ///
    /// # Errors
    /// If an address is in use or the directory can't be created.
    pub async fn start(
        s3: SocketAddr,
        dynamodb: SocketAddr,
        dir: &Path,
        durable: bool,
    ) -> Result<Self, Trouble> {
        let bodies = dir.join("objects");
        fs::create_dir_all(&bodies).map_err(|e| Trouble::of(bodies.display(), e))?;
        Self::start_with(s3, dynamodb, Files::new(bodies), durable.then_some(dir)).await
    }

    /// The same, without any file.
    ///
    /// # Errors
    /// If a server can't be started.
    pub async fn start_in_memory(s3: SocketAddr, dynamodb: SocketAddr) -> Result<Self, Trouble> {
        Self::start_with(s3, dynamodb, Files::in_memory(), None).await
    }

    async fn start_with(
        s3: SocketAddr,
        dynamodb: SocketAddr,
        bodies: Files,
        tables_dir: Option<&Path>,
    ) -> Result<Self, Trouble> {
        let roles = roles()?;
        let callers = Callers::new(&Client::ALL.map(Client::credentials), roles.clone());
        let objects = ObjectServer::start(s3, callers, bodies).await;
        let objects = objects.map_err(|e| Trouble::of(format!("S3 on {s3}"), e))?;
        objects.create_bucket(BUCKET);
        let tables = TableServer::guarded(dynamodb, tables_dir, Some(roles.clone())).await;
        let tables = tables.map_err(|e| Trouble::of(format!("DynamoDB on {dynamodb}"), e))?;
        Ok(Self { objects, tables, roles, lock: LockKind::DynamoDb, outside: None })
    }

    /// The same stores, for a cluster that has its lock table in this one.
    #[must_use]
    pub fn with_lock(self, lock: LockKind) -> Self {
        Self { lock, ..self }
    }

    /// The same, with this bucket in the place of the embedded one. `keep`: its objects stay.
    ///
    /// # Errors
    /// If the bucket can't be used.
    pub async fn with_outside(self, bucket: &OutsideBucket, keep: bool) -> Result<Self, Trouble> {
        Ok(Self { outside: Some(OutsideFolder::open(bucket, keep).await?), ..self })
    }

    /// The store in which the cluster is founded.
    pub const fn lock(&self) -> LockKind {
        self.lock
    }

    /// Whether the bucket is outside the drill, so that [`Self::objects`] is not used.
    pub const fn is_outside(&self) -> bool {
        self.outside.is_some()
    }

    /// The cluster's bucket and prefix.
    pub fn place(&self) -> (&str, &str) {
        self.outside.as_ref().map_or((BUCKET, PREFIX), |it| (&it.at.name, &it.at.prefix))
    }

    /// The same with the kind of store.
    pub fn url(&self) -> StoreUrl {
        self.outside.as_ref().map_or_else(|| StoreUrl::new(BUCKET, PREFIX), OutsideFolder::url)
    }

    /// `true`: the bucket can't be reached; `false`: it can again.
    pub fn cut_bucket(&self, cut: bool) {
        self.bucket_relay().cut(cut);
    }

    /// The relay through which agents reach the bucket.
    pub fn bucket_relay(&self) -> &Relay {
        self.outside.as_ref().map_or_else(|| self.objects.relay(), |it| &it.relay)
    }

    fn azurite(&self) -> Option<&(Azurite, Front)> {
        self.outside.as_ref()?.azurite.as_ref()
    }

    /// As [`ObjectServer::fail_calls`], also for Azurite.
    pub fn fail_calls(&self, pattern: Vec<Option<s3s::S3ErrorCode>>) {
        match self.azurite() {
            Some((_, front)) => azurite::fail_calls(front, pattern),
            None => self.objects.fail_calls(pattern),
        }
    }

    /// A new front for the embedded bucket or Azurite, and the variables with which an agent uses it.
    pub async fn front(&self) -> (Front, BTreeMap<String, String>) {
        let Some((server, _)) = self.azurite() else {
            let front = Front::start(self.objects.direct_url()).await;
            let env = [("AWS_ENDPOINT_URL_S3".into(), front.url.clone())].into();
            return (front, env);
        };
        let front = Front::start(server.url()).await;
        let env = azurite::env(&front.url);
        (front, env)
    }

    /// The bucket for the drill itself, which reaches it also while it is cut.
    ///
    /// # Errors
    /// If no client can be made.
    pub async fn store(&self) -> Result<Arc<dyn ObjectStore>, Trouble> {
        match &self.outside {
            Some(outside) => outside.store().await,
            None => Ok(Arc::new(self.bucket().await?)),
        }
    }

    /// The same if it is not Azurite.
    ///
    /// # Errors
    /// If no client can be made.
    pub async fn bucket(&self) -> Result<S3Store, Trouble> {
        if let Some(outside) = &self.outside {
            return Ok(S3Store::new(outside.at.client().await?, &outside.at.name));
        }
        Self::bucket_at(self.objects.direct_url()).await
    }

    /// The same through a relay.
    ///
    /// # Errors
    /// If no client can be made.
    pub async fn bucket_at(url: String) -> Result<S3Store, Trouble> {
        let Credentials { access, secret } = Client::Owner.credentials();
        let settings = AwsOverrides {
            region: Some(REGION.into()),
            s3_endpoint: Some(url),
            credentials: Some((access, secret)),
            ..AwsOverrides::default()
        };
        let clients = clients(&settings).await.map_err(|e| Trouble::of("an S3 client", e))?;
        Ok(S3Store::new(clients.s3, BUCKET))
    }

    /// Writes the same bytes to all these keys.
    ///
    /// # Errors
    /// If an object can't be written.
    pub async fn fill(
        &self,
        bytes: &[u8],
        mut keys: impl Iterator<Item = String>,
    ) -> Result<(), Trouble> {
        let store = self.store().await?;
        let put = async |key: String| {
            let put = store.put_if_absent(&key, bytes.to_vec()).await;
            put.map(drop).map_err(|e| Trouble::of(&key, e))
        };
        if self.is_outside() {
            return stream::iter(keys).map(put).buffer_unordered(AT_ONCE).try_collect().await;
        }
        let Some(first) = keys.next() else { return Ok(()) };
        put(first.clone()).await?;
        self.objects.copy_to(BUCKET, &first, keys)
    }

    /// The environment variables with which the stores are called.
    pub fn env(&self, who: Client) -> BTreeMap<String, String> {
        let mut env = self.aws_env(who);
        if let Some(outside) = self.outside.as_ref().filter(|it| it.azurite.is_some()) {
            // An agent that made a client of AWS would fail for lack of a region.
            env.retain(|name, _| name == "AWS_EC2_METADATA_DISABLED");
            env.extend(outside.env.clone());
        }
        env
    }

    /// Those for the AWS SDKs and the AWS command line. The embedded S3 also runs beside Azurite.
    pub fn aws_env(&self, who: Client) -> BTreeMap<String, String> {
        let Credentials { access, secret } = who.credentials();
        let pairs = [
            ("AWS_ENDPOINT_URL_S3", self.objects.url()),
            ("AWS_ENDPOINT_URL_DYNAMODB", self.tables.url()),
            ("AWS_REGION", REGION.into()),
            ("AWS_ACCESS_KEY_ID", access),
            ("AWS_SECRET_ACCESS_KEY", secret),
            ("AWS_EC2_METADATA_DISABLED", "true".into()),
        ];
        let mut env: BTreeMap<String, String> =
            pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        if let Some(outside) = self.outside.as_ref().filter(|it| it.azurite.is_none()) {
            env.extend(outside.env.clone());
            env.insert("REQUORUM_LOCK".into(), self.lock.name().into()); // the bucket may be in AWS
        }
        if self.lock == LockKind::S3 {
            // for all services, so that a call to DynamoDB fails there and does not go to AWS
            env.remove("AWS_ENDPOINT_URL_DYNAMODB");
            env.insert("AWS_ENDPOINT_URL".into(), env["AWS_ENDPOINT_URL_S3"].clone());
        }
        env
    }

    /// The calls that were denied because the caller's role does not allow them, and that it needs.
    pub fn refused(&self) -> Vec<String> {
        refused(&self.roles)
    }

    /// How many calls somebody has made, by action. Those of the owner are not counted.
    pub fn calls(&self, who: Client) -> BTreeMap<String, u64> {
        self.roles.0.get(&who.credentials().access).map(KeyRole::calls).unwrap_or_default()
    }
}

/// The refused calls of these roles, except those that agents can do without.
pub fn refused(roles: &Roles) -> Vec<String> {
    let is_needed = |call: &String| !OPTIONAL.iter().any(|action| call.contains(action));
    roles.0.values().flat_map(KeyRole::refused).filter(is_needed).collect()
}

/// The roles of `deploy/iam` by access key.
///
/// # Errors
/// If a policy has something that can't be evaluated here.
pub fn roles() -> Result<Roles, Trouble> {
    let names = [
        ("Bucket", BUCKET),
        ("Prefix", PREFIX),
        ("Table", TABLE),
        ("Region", REGION),
        ("Account", "123456789012"),
    ];
    let node = KeyRole::of(&[RELEASED_AGENT], &names)?;
    let operator = KeyRole::of(&[AGENT, OPERATOR], &names)?;
    let pruning = KeyRole::of(&[AGENT, AGENT_PRUNE], &names)?;
    let named =
        [(Client::Node, node), (Client::Operator, operator), (Client::PruningNode, pruning)];
    Ok(Roles(named.map(|(who, role)| (who.credentials().access, role)).into()))
}
