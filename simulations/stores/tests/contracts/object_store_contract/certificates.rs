//! A store whose certificate is self-signed or comes from its own authority, as MinIO and Ceph often have: clients need
//! `AWS_CA_BUNDLE`.

use super::{BUCKET, Embedded, loopback};
use agent_aws::{
    aws::{AwsOverrides, clients},
    s3::S3Store,
};
use agent_ports::object_store::{ObjectStore as _, StoreError};
use rustls::{
    ServerConfig,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use std::{process::Command, sync::Arc};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

/// Shell functions for recipes. The store presents store.pem, and its clients trust ca.pem.
const FUNCTIONS: &str = r#"
SAN=subjectAltName=IP:127.0.0.1 days=2
key() { openssl ecparam -genkey -name prime256v1 -out $1.key; }
own() { name=$1; shift; key $name; openssl req -x509 -key $name.key -out $name.pem "$@"; }
pinned() { own store "$@"; cp store.pem ca.pem; }
sign() {
    name=$1; shift
    printf '%s\n' subjectKeyIdentifier=hash "$@" >extensions
    key store
    openssl req -new -key store.key -subj /CN=$name |
        openssl x509 -req -CA ca.pem -CAkey ca.key -CAcreateserial -days $days -extfile extensions -out store.pem
}
"#;
/// What most guides say. The certificate has CA:TRUE.
pub(crate) const SELF_SIGNED: &str = "pinned -subj /CN=store -addext $SAN";

/// The drills' S3 behind TLS.
pub(crate) struct TlsStore {
    /// They name its certificate.
    pub(crate) settings: AwsOverrides,
    _front: JoinSet<()>,
    plain: Embedded,
}

impl TlsStore {
    pub(crate) async fn start(recipe: &str) -> Self {
        let plain = Embedded::start().await;
        let dir = plain.scratch.path();
        let script = format!("{FUNCTIONS}{recipe}");
        let made = Command::new("sh").current_dir(dir).args(["-ec", &script]).output();
        assert!(made.as_ref().is_ok_and(|it| it.status.success()), "{recipe}: {made:?}");
        let chain = vec![CertificateDer::from_pem_file(dir.join("store.pem")).expect("PEM")];
        let key = PrivateKeyDer::from_pem_file(dir.join("store.key")).expect("PEM");
        let config = ServerConfig::builder_with_provider(ring::default_provider().into());
        let config = config.with_safe_default_protocol_versions().expect("some versions");
        let config = config.with_no_client_auth().with_single_cert(chain, key).expect("a pair");
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind(loopback()).await.expect("a port");
        let settings = AwsOverrides {
            region: Some("us-east-1".into()),
            s3_endpoint: Some(format!("https://{}", listener.local_addr().expect("an address"))),
            credentials: Some(("contract".into(), "secret".into())),
            ca_bundle: Some(dir.join("ca.pem")),
            ..AwsOverrides::default()
        };
        let (mut front, store) = (JoinSet::new(), plain.server.direct_url().replace("http://", ""));
        front.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (client, store) = (acceptor.accept(client), TcpStream::connect(store.clone()));
                tokio::spawn(async {
                    copy_bidirectional(&mut client.await?, &mut store.await?).await
                });
            }
        });
        Self { settings, _front: front, plain }
    }
}

async fn open(settings: &AwsOverrides) -> S3Store {
    S3Store::new(clients(settings).await.expect("a region is set").s3, BUCKET)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_certificates_of_common_guides_are_accepted() {
    let mut wrong = Vec::new();
    for recipe in [
        SELF_SIGNED,
        "pinned -subj /CN=127.0.0.1",
        "own ca -subj /CN=ca; sign store $SAN",
        "own ca -subj /CN=ca; sign store $SAN; cp store.pem ca.pem",
        "own ca -subj /CN=ca; sign store $SAN basicConstraints=CA:TRUE",
        "own ca -subj /CN=ca -addext keyUsage=digitalSignature; sign store $SAN",
    ] {
        let store = TlsStore::start(recipe).await;
        let put = open(&store.settings).await.put_if_absent("x", vec![1]).await;
        wrong.extend(put.err().map(|why| format!("{recipe} => {why}")));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_objects_pass_through_tls() {
    let tls = TlsStore::start(SELF_SIGNED).await;
    let [up, down] = ["up", "down"].map(|name| tls.plain.scratch.path().join(name));
    let (store, moved) = (open(&tls.settings).await, super::write_noise(&up, 9 << 20, 1));
    assert_eq!(super::upload(&store, "large", &up).await, Ok(moved));
    assert_eq!(store.download("large", &down).await, Ok(Some(moved)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_certificate_is_refused_with_the_cause() {
    let mut wrong = Vec::new();
    for (recipe, cause) in [
        ("pinned -subj /CN=other", "127.0.0.1"),
        ("pinned -subj /CN=127.0.0.1 -addext subjectAltName=DNS:other", "127.0.0.1"),
        ("own ca -subj /CN=ca; sign 127.0.0.1", "subjectAltName"),
        ("own ca -subj /CN=store; own store -subj /CN=store -addext $SAN", "not signed"),
        ("own ca -subj /CN=ca; days=-1; sign store $SAN; cp store.pem ca.pem", "expired"),
    ] {
        let store = TlsStore::start(recipe).await;
        let refused = open(&store.settings).await.get("x", 9).await;
        let is_named = |why: &str| {
            why.contains("ca.pem") && why.contains(cause) && !why.contains("set AWS_CA_BUNDLE")
        };
        if !matches!(&refused, Err(StoreError::Unavailable(why)) if is_named(why)) {
            wrong.push(format!("{recipe} => {refused:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_with_its_own_certificate_authority_needs_ca_bundle() {
    let store = TlsStore::start(SELF_SIGNED).await;
    let without_bundle = AwsOverrides { ca_bundle: None, ..store.settings.clone() };
    let refused = open(&without_bundle).await.get("x", usize::MAX).await;
    let named =
        matches!(&refused, Err(StoreError::Unavailable(why)) if why.contains("set AWS_CA_BUNDLE"));
    assert!(named, "{refused:?}");
}
