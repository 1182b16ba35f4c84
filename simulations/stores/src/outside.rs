//! A bucket outside the drill, for `drill --store`.
//!
//! In: its URL, and keys in the drill's environment. Out: a folder of its own for each drill, which agents reach
//! through a relay that can be cut. The relay changes no byte, so they see the store as it is. The folder is emptied
//! when it is dropped, also after Ctrl-C. With `azurite` in place of a URL, the drill starts that server itself.

use super::{
    azurite::{self, Azurite},
    front::Front,
    relay::Relay,
    trouble::Trouble,
};
use agent_aws::{
    aws::{AwsOverrides, clients},
    s3::S3Store,
};
use agent_ports::{
    object_store::ObjectStore,
    store_url::{Scheme, StoreUrl},
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hyper::Uri;
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

/// How many objects are written or deleted at the same time.
pub(super) const AT_ONCE: usize = 16;
/// The variables that agents get from the drill's environment. The first two are required.
const PASSED: [&str; 6] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_REGION",
    "AWS_CA_BUNDLE",
    "AWS_REQUEST_CHECKSUM_CALCULATION",
];

const AZURITE: &str = "azurite";

/// A bucket and a prefix in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutsideBucket {
    /// Scheme, host and port, as the user wrote them.
    endpoint: String,
    /// Host and port.
    address: String,
    pub(super) name: String,
    pub(super) prefix: String,
}

impl OutsideBucket {
    /// Reads `http(s)://HOST[:PORT]/BUCKET[/PREFIX]`, or `azurite`.
    ///
    /// # Errors
    /// If it has another form.
    pub fn parse(url: &str) -> Result<Self, String> {
        if url == AZURITE {
            return Ok(Self {
                endpoint: url.into(),
                address: String::new(),
                name: "drills".into(),
                prefix: "drill".into(),
            });
        }
        let parsed = || {
            let url: Uri = url.parse().ok()?;
            let (scheme, host) = (url.scheme_str()?, url.host()?);
            let usual = [("http", 80), ("https", 443)].iter().find(|(it, _)| *it == scheme)?.1;
            let path = url.path().trim_matches('/');
            let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
            (!name.is_empty()).then_some(Self {
                endpoint: format!("{scheme}://{}", url.authority()?),
                address: format!("{host}:{}", url.port_u16().unwrap_or(usual)),
                name: name.to_owned(),
                prefix: prefix.to_owned(),
            })
        };
        parsed().ok_or_else(|| {
            "it must be `azurite`, or like http(s)://HOST[:PORT]/BUCKET[/PREFIX]".to_owned()
        })
    }

    /// Whether it is the emulator that the drill starts itself.
    pub fn is_azurite(&self) -> bool {
        self.endpoint == AZURITE
    }

    fn is_tls(&self) -> bool {
        self.endpoint.starts_with("https")
    }

    /// A client that does not go through the relay. The SDK finds the keys in the environment.
    pub(super) async fn client(&self) -> Result<aws_sdk_s3::Client, Trouble> {
        let mut passed = passed()?;
        let settings = AwsOverrides {
            region: passed.remove("AWS_REGION"),
            s3_endpoint: Some(self.endpoint.clone()),
            ca_bundle: passed.remove("AWS_CA_BUNDLE").map(Into::into),
            ..AwsOverrides::default()
        };
        Ok(clients(&settings).await.map_err(|e| Trouble::of(&self.endpoint, e))?.s3)
    }

    async fn create_if_missing(&self) -> Result<(), Trouble> {
        let client = self.client().await?;
        let doing = format!("{}/{}", self.endpoint, self.name);
        let failed = |error| Trouble(format!("the store can't be used: {error}"));
        match S3Store::new(client.clone(), &self.name).list(&self.prefix).await {
            Err(agent_ports::object_store::StoreError::Missing(_)) => {
                let created = client.create_bucket().bucket(&self.name).send().await;
                let meaning = |error| agent_aws::aws::errors::meaning(&error, &doing);
                created.map(drop).map_err(|error| failed(meaning(error)))
            }
            listed => listed.map(drop).map_err(failed),
        }
    }

    async fn empty(&self) -> Result<(), Trouble> {
        let store = S3Store::new(self.client().await?, &self.name);
        let failed = |error| Trouble::of(format!("objects are left in {}/", self.prefix), error);
        let keys = store.list(&format!("{}/", self.prefix)).await.map_err(failed)?;
        let deletions = stream::iter(&keys).map(|key| store.delete(key));
        deletions.buffer_unordered(AT_ONCE).try_collect().await.map_err(failed)
    }
}

/// The variables of [`PASSED`] that are set, and a region in any case.
fn passed() -> Result<BTreeMap<String, String>, Trouble> {
    let value = |name: &&str| Some(((*name).to_owned(), std::env::var(name).ok()?));
    let mut found: BTreeMap<String, String> = PASSED.iter().filter_map(value).collect();
    if let Some(name) = PASSED[..2].iter().find(|name| !found.contains_key(**name)) {
        return Err(Trouble(format!("--store needs the bucket's keys: set {name}")));
    }
    found.entry("AWS_REGION".into()).or_insert_with(|| "us-east-1".into());
    Ok(found)
}

/// The folder of one drill.
#[derive(Debug)]
pub(super) struct OutsideFolder {
    /// The bucket, with the folder as its prefix.
    pub(super) at: OutsideBucket,
    pub(super) relay: Relay,
    /// What agents need to reach it.
    pub(super) env: BTreeMap<String, String>,
    is_kept: bool,
    /// The front injects errors.
    pub(super) azurite: Option<(Azurite, Front)>,
}

impl OutsideFolder {
    /// Chooses a new folder, and creates the bucket if there is none.
    pub(super) async fn open(bucket: &OutsideBucket, is_kept: bool) -> Result<Self, Trouble> {
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        if bucket.is_azurite() {
            let server = Azurite::start()?;
            let created =
                azurite::client(azurite::env(&server.url()), &bucket.name)?.create().await;
            created.map_err(|e| Trouble::of("Azurite", e))?;
            let front = Front::start(server.url()).await;
            let relay = Relay::to_name(listen, front.url.replace("http://", ""), false).await;
            let relay = relay.map_err(|e| Trouble::of("a relay", e))?;
            let env = azurite::env(&format!("http://{}", relay.address()));
            return Ok(Self {
                at: bucket.clone(),
                relay,
                env,
                is_kept: false,
                azurite: Some((server, front)),
            });
        }
        let prefix = format!("{}/drill-{:016x}", bucket.prefix, fastrand::u64(..));
        let at = OutsideBucket { prefix: prefix.trim_start_matches('/').into(), ..bucket.clone() };
        at.create_if_missing().await?;
        // TLS needs the store's own name, so the relay is a proxy then
        let relay = Relay::to_name(listen, at.address.clone(), at.is_tls()).await;
        let relay = relay.map_err(|e| Trouble::of("a relay", e))?;
        let (mut env, relayed) = (passed()?, format!("http://{}", relay.address()));
        let endpoint = if at.is_tls() { at.endpoint.clone() } else { relayed.clone() };
        env.insert("AWS_ENDPOINT_URL_S3".into(), endpoint);
        env.extend(at.is_tls().then(|| ("HTTPS_PROXY".into(), relayed)));
        Ok(Self { at, relay, env, is_kept, azurite: None })
    }

    pub(super) fn url(&self) -> StoreUrl {
        let mut url = StoreUrl::new(&self.at.name, &self.at.prefix);
        url.scheme = if self.azurite.is_some() { Scheme::Azure } else { Scheme::S3 };
        url
    }

    /// A client that does not go through the relay.
    pub(super) async fn store(&self) -> Result<Arc<dyn ObjectStore>, Trouble> {
        Ok(match &self.azurite {
            Some((server, _)) => {
                Arc::new(azurite::client(azurite::env(&server.url()), &self.at.name)?)
            }
            None => Arc::new(S3Store::new(self.at.client().await?, &self.at.name)),
        })
    }
}

impl Drop for OutsideFolder {
    fn drop(&mut self) {
        if self.azurite.is_some() {
            return; // its objects end with it
        }
        if self.is_kept {
            return eprintln!("the objects stay in s3://{}/{}", self.at.name, self.at.prefix);
        }
        let empty = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map_err(|e| Trouble::of("a runtime", e))?.block_on(self.at.empty())
        };
        // a thread of the drill's runtime may not wait for another runtime
        if let Ok(Err(trouble)) = std::thread::scope(|scope| scope.spawn(empty).join()) {
            eprintln!("drill: {trouble}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_store_bucket_and_prefix() {
        let parts = |url| OutsideBucket::parse(url).map(|it| [it.address, it.name, it.prefix]);
        assert_eq!(parts("https://s3.example/b/"), Ok(["s3.example:443", "b", ""].map(Into::into)));
        assert_eq!(parts("http://[::1]:9/b/x/y"), Ok(["[::1]:9", "b", "x/y"].map(Into::into)));
        for wrong in ["s3://bucket/prefix", "http://host", "host/bucket"] {
            assert!(parts(wrong).is_err(), "{wrong}");
        }
    }
}
