//! Makes certificates with openssl as common guides do, and compares the agent's verdict with etcdctl's.

use super::{
    common::{Cluster, run, serves, tool, wait_for},
    etcd,
};
use agent_host::etcd::{client::Certificates, tls::expiry::PemFiles, tls::peer};
use agent_ports::{certificates::CertificateFiles as _, etcd::Etcd as _};
use protocol::observation::ProbeResult;
use std::{path::Path, process::Command};

/// Shell functions for recipes. `sign NAME ISSUER [EXTENSION...]` writes NAME.pem for NAME.key.
/// etcd presents server.pem and trusts clients.pem. Its clients present client.pem and trust ca.pem.
const FUNCTIONS: &str = r#"
SAN=subjectAltName=IP:127.0.0.1 CA=basicConstraints=critical,CA:TRUE days=2 options= policy=
EXPLICIT=policyConstraints=requireExplicitPolicy
rsa() { openssl genrsa -out $1.key ${3:-} $2; }
ec() { openssl ecparam -genkey -name $2 -out $1.key; }
ed() { openssl genpkey -algorithm ed25519 -out $1.key; }
sign() {
    name=$1 by="-CA $2.pem -CAkey $2.key -CAcreateserial"
    [ $1 != $2 ] || by="-signkey $1.key"
    shift 2
    printf '%s\n' "$@" >extensions
    openssl req -new -key $name.key -subj /CN=$name |
        openssl x509 -req $by -days $days $options ${1:+-extfile extensions} -out $name.pem
}
expired() (days=0; sign "$@")
trust_server() { cp server.pem ca.pem; }
through() { sign middle ca "$@"; sign server middle $SAN $policy; cat middle.pem >>server.pem; }
"#;
/// The files that each recipe starts from.
const USUAL: &str = "
for name in ca middle clients server client; do ec $name prime256v1; done
sign ca ca $CA; sign server ca $SAN
sign clients clients $CA; sign client clients extendedKeyUsage=clientAuth
mkdir usual; cp *.pem *.key usual";

fn shell(dir: &Path, script: &str) {
    run(Command::new("sh").current_dir(dir).arg("-ec").arg(format!("{FUNCTIONS}{script}")));
}

/// One etcd for many recipes: it reads its certificate at each connection.
struct Bench {
    cluster: Cluster,
    certificates: Certificates,
    dir: tempfile::TempDir,
}

impl Bench {
    async fn start(version: &str) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        shell(dir.path(), USUAL);
        let file = |name: &str| dir.path().join(name);
        let flags = [("cert", "server.pem"), ("key", "server.key"), ("trusted-ca", "clients.pem")];
        let [cert, key, ca] =
            flags.map(|(flag, name)| format!("--{flag}-file={}", file(name).display()));
        let cluster = Cluster::begin(1, "https", &[&cert, &key, &ca, "--tls-max-version", version]);
        let own = Some((file("client.pem"), file("client.key")));
        let certificates = Certificates { ca: file("ca.pem"), own, host: "127.0.0.1".into() };
        serves(&etcd(&certificates), &cluster.members[0].endpoint()).await;
        Self { cluster, certificates, dir }
    }

    /// Follows a recipe. Returns the agent's error, if any.
    async fn refusal(&self, recipe: &str) -> Option<String> {
        shell(self.dir.path(), &format!("cp usual/* .; {recipe}"));
        match etcd(&self.certificates).probe(&self.cluster.members[0].endpoint()).await {
            ProbeResult::Status(_) => None,
            ProbeResult::Refused { why, .. } => Some(why),
            ProbeResult::NoAnswer => panic!("a running etcd counts as down: {recipe}"),
        }
    }

    /// etcdctl retries until its timeout, so that is short, and a timeout alone is no verdict.
    fn etcdctl_accepts(&self) -> bool {
        wait_for("a verdict of etcdctl", || {
            let mut command = tool("etcdctl");
            command.current_dir(self.dir.path());
            command.args(["--endpoints", &self.cluster.members[0].client, "get", "a"]);
            command.args(["--cacert=ca.pem", "--cert=client.pem", "--key=client.key"]);
            let out = command.arg("--command-timeout=200ms").output().expect("etcdctl runs");
            let refuses = String::from_utf8_lossy(&out.stderr).contains("tls: ");
            (out.status.success() || refuses).then(|| out.status.success())
        })
    }

    /// Checks that the agent refuses each recipe, and names the file and the cause.
    async fn expect_refusals(&self, etcdctl_accepts: bool, cases: &[(&str, &str, &str)]) {
        let mut wrong = Vec::new();
        for (recipe, file, cause) in cases {
            let why = self.refusal(recipe).await;
            assert_eq!(self.etcdctl_accepts(), etcdctl_accepts, "{recipe}");
            if !why.as_ref().is_some_and(|why| why.contains(file) && why.contains(cause)) {
                wrong.push(format!("{recipe} => {why:?}"));
            }
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }
}

#[tokio::test]
async fn what_etcdctl_accepts_works() {
    let mut wrong = Vec::new();
    for version in ["TLS1.2", "TLS1.3"] {
        let bench = Bench::start(version).await;
        for recipe in [
            // without extensions a certificate is X.509 v1
            "sign client clients",
            "sign ca ca; sign server ca $SAN",
            "rsa client 2048; sign client clients",
            "rsa client 2048 -traditional; sign client clients $SAN",
            "ec client secp384r1; sign client clients",
            "ed client; sign client clients",
            "cat usual/client.key >>client.pem; cp client.pem client.key",
            "openssl x509 -text -in usual/client.pem -out client.pem",
            "sign middle clients $CA; sign client middle; cat middle.pem >>client.pem",
            "openssl req -x509 -newkey rsa:2048 -nodes -keyout server.key -out server.pem -subj /CN=etcd \
             -addext $SAN; trust_server",
            "sign server server $SAN; trust_server",
            "trust_server",
            "sign server ca $SAN $CA",
            "sign server ca $SAN keyUsage=critical,digitalSignature extendedKeyUsage=serverAuth,clientAuth",
            "rsa ca 2048; options=-sha512; sign ca ca $CA; ec server secp384r1; sign server ca $SAN",
            "ed ca; ed server; sign ca ca $CA; sign server ca $SAN",
            "through $CA,pathlen:0 keyUsage=keyCertSign",
            "through $CA $EXPLICIT:2",
            "policy=certificatePolicies=1.2.3.4; through $CA $EXPLICIT:0 $policy",
            "policy=certificatePolicies=1.2.3.4; through $CA $EXPLICIT:0 certificatePolicies=anyPolicy",
            "sign ca ca $CA 'nameConstraints=permitted;RID:1.2.3'",
            "sign ca ca $CA 'nameConstraints=critical,permitted;email:a.example,permitted;IP:127.0.0.0/255.0.0.0'",
            "through $CA; cp middle.pem ca.pem",
            "expired ca ca $CA; cat clients.pem usual/ca.pem >>ca.pem",
            "options='-set_serial 0x112233445566778899001122334455667788990011223344'; sign ca ca $CA",
        ] {
            wrong.extend(bench.refusal(recipe).await.map(|why| format!("{recipe} => {why}")));
            assert!(bench.etcdctl_accepts(), "{recipe}");
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn what_etcdctl_refuses_is_refused() {
    let cases = [
        ("sign server ca", "--cert-file", "subjectAltName"),
        ("sign server ca subjectAltName=DNS:other", "--cert-file", "127.0.0.1"),
        (
            "sign server server $CA subjectAltName=DNS:other; trust_server",
            "--cert-file",
            "127.0.0.1",
        ),
        ("expired server ca $SAN", "--cert-file", "expired"),
        ("expired server server $SAN $CA; trust_server", "--cert-file", "expired"),
        (
            "sign server ca $SAN extendedKeyUsage=clientAuth; trust_server",
            "--cert-file",
            "serverAuth",
        ),
        ("sign server ca $SAN 1.2.3.4=critical,DER:0500; trust_server", "--cert-file", "critical"),
        ("sign server server $SAN $CA", "ca.pem", "not signed"),
        ("ec ca prime256v1; sign ca ca $CA", "ca.pem", "not signed"),
        ("sign server ca $SAN $CA; ec ca prime256v1; sign ca ca $CA", "ca.pem", "not signed"),
        ("options=-sha1; sign server ca $SAN", "--cert-file", "algorithm"),
        ("expired ca ca $CA", "ca.pem", "expired"),
        ("expired ca ca $CA; sign server ca $SAN $CA", "ca.pem", "expired"),
        ("sign ca ca basicConstraints=CA:FALSE", "ca.pem", "CA:TRUE"),
        ("sign ca ca $CA keyUsage=digitalSignature", "ca.pem", "keyCertSign"),
        ("sign ca ca $CA extendedKeyUsage=clientAuth", "ca.pem", "serverAuth"),
        ("sign ca ca $CA 1.2.3.4=critical,DER:0500", "ca.pem", "critical"),
        ("sign ca ca $CA,pathlen:0; through $CA", "ca.pem", "pathlen"),
        ("through $CA $EXPLICIT:0", "CN=middle", "requireExplicitPolicy"),
        ("through $CA $EXPLICIT:1", "CN=middle", "requireExplicitPolicy"),
        (
            "policy=certificatePolicies=1.2.3.4; through $CA $EXPLICIT:0 $policy.4",
            "CN=middle",
            "requireExplicitPolicy",
        ),
        ("through $CA policyConstraints=critical,requireExplicitPolicy:0", "ca.pem", "ritical"),
        ("through $CA keyUsage=digitalSignature", "CN=middle", "keyCertSign"),
        (
            "sign ca ca $CA 'nameConstraints=permitted;IP:10.0.0.0/255.0.0.0'",
            "ca.pem",
            "NameConstraint",
        ),
        (
            "sign ca ca $CA 'nameConstraints=permitted;IP:10.0.0.0/255.0.0.0'; sign server ca $SAN $CA",
            "ca.pem",
            "name constraints",
        ),
        (
            "sign ca ca $CA 'nameConstraints=critical,permitted;RID:1.2.3'",
            "CN=ca",
            "name constraint",
        ),
        (
            "through $CA 'nameConstraints=critical,excluded;RID:1.2.3.4.5'",
            "CN=middle",
            "name constraint",
        ),
        (": >ca.pem", "ca.pem", "no PEM certificate"),
        ("ec client prime256v1", "client.key", "does not match"),
        (
            "openssl pkey -in usual/client.key -aes128 -passout pass:word -out client.key",
            "client.key",
            "unencrypted",
        ),
    ];
    Bench::start("TLS1.3").await.expect_refusals(false, &cases).await;
}

#[tokio::test]
async fn what_only_etcdctl_supports_is_named() {
    let cases = [
        ("ec client secp521r1; sign client clients", "client.key", "P-384"),
        ("rsa client 1024; sign client clients", "client.key", "2048"),
        ("ec server secp521r1; sign server ca $SAN", "--key-file", "P-384"),
        ("rsa server 1024; sign server ca $SAN", "--key-file", "2048"),
        ("ec ca secp521r1; sign ca ca $CA; sign server ca $SAN", "ca.pem", "P-384"),
        ("options=-sha512; sign server ca $SAN", "--cert-file", "SHA-384"),
    ];
    Bench::start("TLS1.3").await.expect_refusals(true, &cases).await;
}

#[tokio::test]
async fn a_client_certificate_that_etcd_rejects_is_named() {
    for version in ["TLS1.2", "TLS1.3"] {
        let bench = Bench::start(version).await;
        for (recipe, cause) in [
            ("expired client clients", "expired"),
            ("sign client clients extendedKeyUsage=serverAuth", "clientAuth"),
            ("sign client ca", "--trusted-ca-file"),
        ] {
            let why = bench.refusal(recipe).await.expect(recipe);
            assert!(why.contains("client.pem") && why.contains(cause), "{recipe}: {why}");
        }
    }
}

#[test]
fn the_expiry_of_a_version_1_certificate_is_known() {
    let dir = tempfile::tempdir().expect("a directory");
    shell(dir.path(), "ed ca; sign ca ca");
    let files = PemFiles { chains: vec![dir.path().join("ca.pem")], authorities: Vec::new() };
    assert_eq!(files.expiries().len(), 1);
}

#[test]
fn a_peer_certificate_that_other_members_would_refuse_is_named() {
    let dir = tempfile::tempdir().expect("a directory");
    shell(dir.path(), USUAL);
    let environment = [("CERT", "server.pem"), ("KEY", "server.key"), ("TRUSTED_CA", "ca.pem")]
        .map(|(name, file)| {
            (format!("ETCD_PEER_{name}_FILE"), dir.path().join(file).display().to_string())
        });
    for (recipe, cause) in [
        ("true", None),
        ("through $CA", None),
        ("sign server clients $SAN", Some("not signed by a CA in that file")),
        ("sign server ca subjectAltName=IP:127.0.0.2", Some("does not include 127.0.0.1")),
        ("sign server ca $SAN extendedKeyUsage=serverAuth", Some("lacks clientAuth")),
        ("sign server ca $SAN extendedKeyUsage=serverAuth,clientAuth", None),
        ("ec server prime256v1", Some("server.key does not match")),
        ("rm server.pem", Some("server.pem")),
    ] {
        shell(dir.path(), recipe);
        let flaw = peer::verify(&environment, "https://127.0.0.1:2380").expect("checked").err();
        assert_eq!(flaw.is_some(), cause.is_some(), "{recipe}: {flaw:?}");
        assert!(flaw.iter().zip(cause).all(|(flaw, cause)| flaw.contains(cause)), "{flaw:?}");
    }
    assert_eq!(peer::verify(&environment, "http://127.0.0.1:2380"), None);
}

#[test]
fn a_peer_certificate_is_reported_with_the_authority_that_signed_it() {
    let dir = tempfile::tempdir().expect("a directory");
    shell(dir.path(), USUAL);
    shell(dir.path(), "cat ca.pem clients.pem >both.pem");
    let trust = |authorities| {
        let environment =
            [("CERT", "server.pem"), ("TRUSTED_CA", authorities)].map(|(name, file)| {
                (format!("ETCD_PEER_{name}_FILE"), dir.path().join(file).display().to_string())
            });
        peer::trust(&environment, "https://127.0.0.1:2380").expect("readable")
    };
    let (old, both) = (trust("ca.pem"), trust("both.pem"));
    assert!(old.accepts(&both) && both.accepts(&old));
    shell(dir.path(), "sign server clients $SAN");
    let new = trust("both.pem");
    assert!(new.accepts(&old) && both.accepts(&new) && !old.accepts(&new));
}
