//! Tests members that accept clients only by TLS, on their port and on their quarantine socket, also while
//! certificates are renewed and if etcd takes its users from certificates.

use crate::common;
mod recipes;

use agent_host::{
    etcd::client::{Certificates, EtcdClient, User},
    process::exec_config::ExecConfig,
};
use agent_ports::{
    etcd::{Etcd, MemberEndpoint},
    service::Service,
};
use common::{Cluster, dirs::Supervised, etcdctl_ok, free_port, serves, wait_until};
use protocol::observation::{ProbeResult, Process};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
};
use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

const PATIENCE: Duration = Duration::from_secs(5);

/// A certificate authority.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    file: PathBuf,
}

impl Authority {
    fn new(dir: &Path, name: &str) -> Self {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key");
        let file = dir.join(format!("{name}.pem"));
        let certificate = params.self_signed(&key).expect("a certificate");
        fs::write(&file, certificate.pem()).expect("written");
        Self { issuer: Issuer::new(params, key), file }
    }

    /// Issues a certificate and writes it and its key to these files.
    fn issue(&self, name: &str, (certificate, key): (&Path, &Path)) {
        let hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3", "localhost"].map(ToOwned::to_owned);
        let mut params = CertificateParams::new(hosts.to_vec()).expect("names");
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let own = KeyPair::generate().expect("a key");
        let signed = params.signed_by(&own, &self.issuer).expect("signed");
        fs::write(certificate, signed.pem()).expect("written");
        fs::write(key, own.serialize_pem()).expect("written");
    }

    /// Issues a certificate for a client with this name.
    fn client(&self, dir: &Path, name: &str) -> Certificates {
        let own = (dir.join(format!("{name}.pem")), dir.join(format!("{name}-key.pem")));
        self.issue(name, (&own.0, &own.1));
        Certificates { ca: self.file.clone(), own: Some(own), host: "127.0.0.1".into() }
    }
}

/// A member that accepts only clients with a certificate.
struct Member {
    etcd: Supervised,
    authority: Authority,
}

impl Member {
    fn new() -> Self {
        let mut etcd = Supervised::new();
        let authority = Authority::new(etcd.dirs.root.path(), "authority");
        let own = authority.client(etcd.dirs.root.path(), "server").own.expect("a certificate");
        let set = |name: &str, path: &Path| (name.to_owned(), path.display().to_string());
        let environment = vec![
            set("ETCD_CERT_FILE", &own.0),
            set("ETCD_KEY_FILE", &own.1),
            set("ETCD_TRUSTED_CA_FILE", &authority.file),
            ("ETCD_CLIENT_CERT_AUTH".to_owned(), "true".to_owned()),
        ];
        let client_urls = vec![format!("https://127.0.0.1:{}", free_port())];
        etcd.config = ExecConfig {
            advertise_client_urls: client_urls.clone(),
            client_urls,
            secure: true,
            environment,
            ..etcd.config.clone()
        };
        Self { etcd, authority }
    }

    /// Starts it as a new cluster that is open to clients, and waits until it serves reads.
    async fn open(&self, certificates: &Certificates) {
        self.etcd.exec().start(&self.etcd.founding(false)).await.expect("started");
        serves(&etcd(certificates), &self.endpoint()).await;
    }

    fn endpoint(&self) -> MemberEndpoint {
        MemberEndpoint::Client(self.etcd.client().to_owned())
    }

    fn dir(&self) -> &Path {
        self.etcd.dirs.root.path()
    }

    fn client(&self, name: &str) -> Certificates {
        self.authority.client(self.dir(), name)
    }
}

fn etcdctl(url: &str, certificates: &Certificates, arguments: &[&str]) {
    let (certificate, key) = certificates.own.as_ref().expect("a certificate");
    let [ca, certificate, key] =
        [&certificates.ca, certificate, key].map(|file| file.to_str().expect("a plain path"));
    let files = ["--cacert", ca, "--cert", certificate, "--key", key];
    etcdctl_ok(url, &[&files, arguments].concat());
}

/// Enables authentication. A certificate for `root` permits everything.
fn enable_authentication(url: &str, root: &Certificates) {
    etcdctl(url, root, &["user", "add", "root", "--no-password"]);
    etcdctl(url, root, &["role", "add", "root"]);
    etcdctl(url, root, &["user", "grant-role", "root", "root"]);
    etcdctl(url, root, &["auth", "enable"]);
}

fn etcd(certificates: &Certificates) -> EtcdClient {
    EtcdClient::new(PATIENCE, PATIENCE).with_certificates(Some(certificates.clone()))
}

/// Whether etcd runs and refuses the client, which is not the same as no answer.
async fn is_refused(client: &EtcdClient, endpoint: &MemberEndpoint) -> bool {
    matches!(client.probe(endpoint).await, ProbeResult::Refused { .. })
}

#[tokio::test]
async fn a_member_is_reached_by_its_socket_and_by_its_port() {
    let member = Member::new();
    let (exec, agent) = (member.etcd.exec(), member.client("agent"));
    exec.start(&member.etcd.founding(true)).await.expect("started");
    let socket = MemberEndpoint::Socket(exec.socket());
    let first = serves(&etcd(&agent), &socket).await;
    assert_eq!(exec.state().await, Process::Running { quarantined: true });
    let closed = etcd(&agent).probe(&member.endpoint()).await;
    assert_eq!(closed, ProbeResult::NoAnswer, "clients can't reach it");
    exec.stop().await.expect("stopped");
    exec.start(&member.etcd.with_data()).await.expect("started");
    assert_eq!(serves(&etcd(&agent), &member.endpoint()).await.member_id, first.member_id);
    assert_eq!(exec.state().await, Process::Running { quarantined: false });

    let plain = EtcdClient::new(PATIENCE, PATIENCE);
    assert!(is_refused(&plain, &member.endpoint()).await, "no authority is configured");
    let nameless = Certificates { own: None, ..agent.clone() };
    assert!(
        is_refused(&etcd(&nameless), &member.endpoint()).await,
        "the client has no certificate"
    );
    let other = Authority::new(member.dir(), "other");
    let misled = Certificates { ca: other.file, ..agent };
    assert!(
        is_refused(&etcd(&misled), &member.endpoint()).await,
        "etcd's certificate is of another authority"
    );
}

#[tokio::test]
async fn a_certificate_that_was_renewed_is_used_at_once() {
    let member = Member::new();
    let operator = member.client("operator");
    member.open(&operator).await;
    let stranger = Authority::new(member.dir(), "stranger");
    let of_stranger = stranger.client(member.dir(), "agent");
    let agent = Certificates { ca: member.authority.file.clone(), ..of_stranger };
    let client = etcd(&agent);
    assert!(
        is_refused(&client, &member.endpoint()).await,
        "its certificate is of another authority"
    );
    let (certificate, key) = agent.own.as_ref().expect("a certificate");
    member.authority.issue("agent", (certificate, key));
    let renewed = client.probe(&member.endpoint()).await;
    assert!(matches!(renewed, ProbeResult::Status(_)), "the same client reads the file again");
    fs::remove_file(key).expect("it was there");
    let refused = client.members(&member.endpoint()).await.expect_err("the key file is gone");
    assert!(refused.0.contains("agent-key.pem"), "{refused}");
    member.authority.issue("agent", (certificate, key));
    let server = member.dir().join("server.pem");
    member.authority.issue("renewed", (&server, &member.dir().join("server-key.pem")));
    assert!(
        matches!(client.probe(&member.endpoint()).await, ProbeResult::Status(_)),
        "etcd reads its files again, too"
    );
}

#[tokio::test]
async fn a_certificate_names_its_user_if_authentication_is_enabled() {
    let member = Member::new();
    let (root, nobody) = (member.client("root"), member.client("nobody"));
    member.open(&root).await;
    let url = member.etcd.client();
    etcdctl(url, &root, &["put", "a", "b"]);
    enable_authentication(url, &root);

    let (endpoint, client) = (member.endpoint(), etcd(&root));
    let status = serves(&etcd(&root), &endpoint).await;
    assert_eq!(client.live_keys(&endpoint, status.revision).await, Ok(1));
    client.hash_kv(&endpoint, status.revision).await.expect("root may ask for it");
    assert_eq!(client.members(&endpoint).await.expect("root may ask for them").len(), 1);
    let mut snapshot = client.snapshot(&endpoint).await.expect("root may take one");
    let mut bytes = Vec::new();
    while snapshot.next(&mut bytes).await.expect("a complete snapshot") {}
    assert_eq!(snapshot.stream_facts().expect("a complete snapshot").revision, status.revision);

    assert!(is_refused(&etcd(&nobody), &endpoint).await, "etcd has no such user");
    assert!(etcd(&nobody).live_keys(&endpoint, status.revision).await.is_err());

    let file = member.dir().join("snapshot.db");
    fs::write(&file, bytes).expect("a snapshot file");
    assert_eq!(client.refusal_after_restore(&file).await, Ok(None));
    let refusal = etcd(&nobody).refusal_after_restore(&file).await.expect("it is read");
    assert!(refusal.is_some_and(|why| why.contains("no user nobody")));
}

#[tokio::test]
async fn a_password_counts_if_the_certificate_names_no_user_with_permissions() {
    let member = Member::new();
    let (root, nobody) = (member.client("root"), member.client("nobody"));
    member.open(&root).await;
    let (url, endpoint) = (member.etcd.client(), member.endpoint());
    let with = |certificates, password: &str| {
        etcd(certificates).with_user(Some(User { name: "root".into(), password: password.into() }))
    };
    with(&nobody, "secret").require_login(&endpoint).await.expect("authentication is turned on");
    assert!(is_refused(&etcd(&nobody), &endpoint).await, "the certificate alone is not enough");
    with(&root, "other").require_login(&endpoint).await.expect("it is on, and the password stays");

    assert_eq!(with(&nobody, "secret").live_keys(&endpoint, 1).await, Ok(0), "an unknown user");
    etcdctl(url, &root, &["user", "add", "nobody", "--no-password"]);
    assert_eq!(with(&nobody, "secret").live_keys(&endpoint, 1).await, Ok(0), "one without roles");
}

/// An agent asks for the promotion through its own member, which is a follower here.
#[tokio::test(flavor = "multi_thread")]
async fn a_learner_is_promoted_through_a_follower_with_certificates_as_users() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let authority = Authority::new(dir.path(), "authority");
    let (certificate, key) = authority.client(dir.path(), "server").own.expect("a certificate");
    let file = |flag: &str, path: &Path| format!("--{flag}={}", path.display());
    let certificate = file("cert-file", &certificate);
    let (key, ca) = (file("key-file", &key), file("trusted-ca-file", &authority.file));
    let flags = [certificate.as_str(), &key, &ca, "--client-cert-auth"];
    let root = authority.client(dir.path(), "root");
    let mut cluster = Cluster::begin(3, "https", &flags);
    let endpoints: Vec<_> = cluster.members.iter().map(common::Member::endpoint).collect();
    let mut of = Vec::new();
    for endpoint in &endpoints {
        of.push(serves(&etcd(&root), endpoint).await);
    }
    enable_authentication(&cluster.members[0].client, &root);
    let follows = |at: &usize| of[*at].leader != Some(of[*at].member_id);
    let followers: Vec<usize> = (0..3).filter(follows).collect();
    let (endpoint, lost, client) = (&endpoints[followers[0]], followers[1], etcd(&root));
    let id = cluster.replace(lost, of[lost].member_id, &client, endpoint).await;
    wait_until("the learner is promoted", async || client.promote(endpoint, id).await.ok()).await;
    let votes = async || (!serves(&client, &endpoints[lost]).await.learner).then_some(());
    wait_until("the learner has applied its promotion", votes).await;
}
