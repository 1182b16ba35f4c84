//! A store whose certificate comes from its own authority, as MinIO and Ceph often have: clients need
//! `AWS_CA_BUNDLE`.

use super::{BUCKET, moto::Moto};
use agent_aws::{
    aws::{AwsOverrides, clients},
    s3::S3Store,
};
use agent_ports::object_store::{ObjectStore as _, PutOutcome, StoreError};
use rcgen::generate_simple_self_signed;
use tempfile::TempDir;

/// moto with TLS and a bucket.
pub(crate) struct TlsStore {
    /// They name its certificate.
    pub(crate) settings: AwsOverrides,
    _moto: Moto,
    _dir: TempDir,
}

impl TlsStore {
    pub(crate) async fn start() -> Self {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let own = generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).expect("signed");
        let (certificate, key) = (dir.path().join("store.pem"), dir.path().join("store-key.pem"));
        std::fs::write(&certificate, own.cert.pem()).expect("written");
        std::fs::write(&key, own.signing_key.serialize_pem()).expect("written");
        let arguments = ["-c".as_ref(), certificate.as_os_str(), "-k".as_ref(), key.as_os_str()];
        let (moto, url) = Moto::with(&arguments);
        let settings = AwsOverrides {
            region: Some("us-east-1".into()),
            s3_endpoint: Some(url.replace("http:", "https:")),
            credentials: Some(("contract".into(), "secret".into())),
            ca_bundle: Some(certificate),
            ..AwsOverrides::default()
        };
        let s3 = clients(&settings).await.expect("a region is set").s3;
        s3.create_bucket().bucket(BUCKET).send().await.expect("a bucket");
        Self { settings, _moto: moto, _dir: dir }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs moto"]
async fn store_with_its_own_certificate_authority_needs_ca_bundle() {
    let store = TlsStore::start().await;
    let known = clients(&store.settings).await.expect("a region is set").s3;
    let put = S3Store::new(known, BUCKET).put_if_absent("x", vec![1]).await;
    assert!(matches!(put, Ok(PutOutcome::Done { .. })), "{put:?}");

    let without_bundle = AwsOverrides { ca_bundle: None, ..store.settings.clone() };
    let without_bundle = clients(&without_bundle).await.expect("a region");
    let refused = S3Store::new(without_bundle.s3, BUCKET).get("x", usize::MAX).await;
    let named =
        matches!(&refused, Err(StoreError::Unavailable(why)) if why.contains("AWS_CA_BUNDLE"));
    assert!(named, "{refused:?}");
}
