//! Tests environment files as kube-aws and operators write them. They must be read as systemd reads them
//! (src/basic/env-file.c).

use crate::config::{self, Environment, flags::Flags};
use agent_host::env_file::parse;
use agent_runtime::exit::Problem;
use std::{ffi::OsString, io::Write};

fn value_of(text: &str, name: &str) -> Option<String> {
    parse(text).expect("a valid file").get(name).cloned()
}

const KUBE_AWS: &str = r#"# written by cfn-etcd-environment; do not edit \
AWS_DEFAULT_REGION='eu-west-1'
ETCD_VERSION=3.5.30
; the member
ETCD_NAME=etcd0
ETCD_DATA_DIR="/var/lib/etcd2"   
ETCD_INITIAL_CLUSTER=etcd0=https://ip-10-0-0-4.eu-west-1.compute.internal:2380,\
etcd1=https://ip-10-0-0-5.eu-west-1.compute.internal:2380,\
etcd2=https://ip-10-0-0-6.eu-west-1.compute.internal:2380
ETCD_INITIAL_CLUSTER_STATE=new
ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:2379
ETCD_ADVERTISE_CLIENT_URLS=https://ip-10-0-0-4.eu-west-1.compute.internal:2379
ETCD_LISTEN_PEER_URLS=https://0.0.0.0:2380

ETCDCTL_CACERT='/etc/ssl/certs/etcd-trusted-ca.pem'
ETCDCTL_CERT='/etc/ssl/certs/etcd-client.pem'
ETCDCTL_KEY='/etc/ssl/certs/etcd-client-key.pem'
ETCDCTL_CA_FILE='/etc/ssl/certs/etcd-trusted-ca.pem'
ETCDCTL_CERT_FILE='/etc/ssl/certs/etcd-client.pem'
ETCDCTL_KEY_FILE='/etc/ssl/certs/etcd-client-key.pem'
ETCD_CERT_FILE=/etc/ssl/certs/etcd.pem

KUBERNETES_CLUSTER='prod'
ETCDADM_MEMBER_COUNT='3'
ETCDADM_STATE_FILES_DIR='/var/run/coreos/etcdadm'
ETCDADM_AWSCLI_DOCKER_IMAGE=quay.io/coreos/awscli
ETCDADM_CLUSTER_SNAPSHOTS_S3_URI='s3://kube-prod/kube-aws/clusters/prod/exported/etcd-snapshots'
ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT=10
export REQUORUM_ETCD_ARGS="--quota-backend-bytes 8589934592  --auto-compaction-retention=\"8h\""
REQUORUM_ETCD_DIR=/opt/etcd
not a setting at all
"#;

/// A client URL for `etcd1`, because the file has the one of `etcd0` and no two members may have the same.
const URL_OF_ETCD1: (&str, &str) =
    ("ETCD_ADVERTISE_CLIENT_URLS", "https://ip-10-0-0-5.eu-west-1.compute.internal:2379");

#[test]
fn a_file_of_kube_aws_gives_valid_settings() {
    let mut file = tempfile::NamedTempFile::new().expect("a scratch file");
    file.write_all(KUBE_AWS.as_bytes()).expect("written");
    let flags = Flags {
        env_file: Some(file.path().to_owned()),
        instance: Some("i-0abc".into()),
        ..Flags::default()
    };
    let process =
        [("ETCD_NAME", "etcd1"), URL_OF_ETCD1, ("ETCD_DATA_DIR", ""), ("PATH", "/nowhere")];
    let process = process.map(|(name, value)| (OsString::from(name), OsString::from(value)));
    let env = config::environment(&flags, process.into_iter()).expect("gathered");
    let settings = config::parse_settings(&env).expect("settled");
    assert_eq!(settings.name, "etcd1", "a variable overrides the file");
    assert_eq!(
        settings.data_dir.to_str(),
        Some("/var/lib/etcd2"),
        "an empty variable counts as unset"
    );
    assert_eq!(settings.seats.len(), 3);
    assert_eq!(settings.seats[2].client_url, "https://ip-10-0-0-6.eu-west-1.compute.internal:2379");
    assert_eq!(settings.bucket, "kube-prod");
    assert_eq!(settings.prefix, "kube-aws/clusters/prod/exported/etcd-snapshots");
    assert_eq!(settings.etcd_args[2], "--auto-compaction-retention=\"8h\"");
    let certificates = settings.certificates.expect("clients use TLS");
    assert_eq!(certificates.ca.to_str(), Some("/etc/ssl/certs/etcd-trusted-ca.pem"));
    assert_eq!(certificates.host, "ip-10-0-0-5.eu-west-1.compute.internal");
    let of_etcd = |name: &str| settings.etcd_environment.iter().find(|(said, _)| said == name);
    assert!(
        of_etcd("ETCD_CERT_FILE").is_some(),
        "etcd's own settings in the file are passed on to it"
    );
    assert!(of_etcd("ETCDADM_MEMBER_COUNT").is_none() && of_etcd("PATH").is_none());
}

/// All variables that kube-aws sets on a node for etcd, for its tools and for every shell.
const WHOLE_NODE: [(&str, &str); 33] = [
    ("ETCD_INITIAL_CLUSTER", "a=https://a.prod:2380,b=https://b.prod:2380,c=https://c.prod:2380"),
    ("ETCD_NAME", "b"),
    ("ETCD_PEER_TRUSTED_CA_FILE", "/etc/ssl/certs/etcd-trusted-ca.pem"),
    ("ETCD_PEER_CERT_FILE", "/etc/ssl/certs/etcd.pem"),
    ("ETCD_PEER_KEY_FILE", "/etc/ssl/certs/etcd-key.pem"),
    ("ETCD_CLIENT_CERT_AUTH", "true"),
    ("ETCD_TRUSTED_CA_FILE", "/etc/ssl/certs/etcd-trusted-ca.pem"),
    ("ETCD_CERT_FILE", "/etc/ssl/certs/etcd.pem"),
    ("ETCD_KEY_FILE", "/etc/ssl/certs/etcd-key.pem"),
    ("ETCD_INITIAL_CLUSTER_STATE", "new"),
    ("ETCD_DATA_DIR", "/var/lib/etcd2"),
    ("ETCD_LISTEN_CLIENT_URLS", "https://10.0.0.5:2379"),
    ("ETCD_ADVERTISE_CLIENT_URLS", "https://b.prod:2379"),
    ("ETCD_LISTEN_PEER_URLS", "https://10.0.0.5:2380"),
    ("ETCD_INITIAL_ADVERTISE_PEER_URLS", "https://b.prod:2380"),
    ("ETCD_ENDPOINTS", "https://a.prod:2379,https://b.prod:2379,https://c.prod:2379"),
    ("ETCD_VERSION", "v3.5.30"),
    ("ETCD_OPTS", "--quota-backend-bytes=8589934592"),
    ("ETCDCTL_CACERT", "/etc/ssl/certs/etcd-trusted-ca.pem"),
    ("ETCDCTL_CERT", "/etc/ssl/certs/etcd-client.pem"),
    ("ETCDCTL_KEY", "/etc/ssl/certs/etcd-client-key.pem"),
    ("ETCDCTL_CA_FILE", "/etc/ssl/certs/etcd-trusted-ca.pem"),
    ("ETCDCTL_CERT_FILE", "/etc/ssl/certs/etcd-client.pem"),
    ("ETCDCTL_KEY_FILE", "/etc/ssl/certs/etcd-client-key.pem"),
    ("ETCDCTL_ENDPOINT", "https://b.prod:2379"),
    ("ETCDADM_MEMBER_SYSTEMD_SERVICE_NAME", "etcd-member"),
    ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "s3://kube/prod/exported/etcd-snapshots"),
    ("ETCDADM_STATE_FILES_DIR", "/var/run/coreos/etcdadm"),
    ("ETCDADM_MEMBER_ENV_FILE", "/var/run/coreos/etcdadm/etcd-member.env"),
    ("ETCDADM_MEMBER_COUNT", "3"),
    ("ETCDADM_MEMBER_INDEX", "1"),
    ("AWS_DEFAULT_REGION", "eu-west-1"),
    ("KUBERNETES_CLUSTER", "prod"),
];

#[test]
fn a_node_of_kube_aws_needs_no_further_settings() {
    let mut env: Environment =
        WHOLE_NODE.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    env.insert("REQUORUM_INSTANCE".into(), "i-0abc".into()); // the machine that runs this test may have no id
    let settings = config::parse_settings(&env).expect("settled");
    let urls: Vec<&str> = settings.seats.iter().map(|seat| seat.client_url.as_str()).collect();
    assert_eq!(urls, ["https://a.prod:2379", "https://b.prod:2379", "https://c.prod:2379"]);
    let config::EtcdOwner::Systemd(unit) = &settings.owner else { panic!("etcd is a unit") };
    assert_eq!(unit.name, "etcd-member.service");
    // settings of another cluster keep the agent from starting, but not etcd
    env.insert("ETCDADM_MEMBER_COUNT".into(), "5".into());
    env.insert("ETCDADM_MEMBERS".into(), "5".into());
    env.insert("ETCD_ENDPOINTS".into(), "https://a.prod:2379".into());
    assert!(config::parse_settings(&env).is_err(), "no agent starts with that");
    assert_eq!(
        config::parse_gate_settings(&env).expect("the gate accepts it").seats,
        settings.seats
    );
}

#[test]
fn quotes_and_backslashes_are_read_as_systemd_does() {
    let cases = [
        ("A=b", "b"),
        ("A = b ", "b"),
        ("A=b  # no comment", "b  # no comment"),
        ("A='b  '", "b  "),
        ("A=\"b\\\"c\\$d\\n\"", "b\"c$d\\n"),
        ("A='b\\n'", "b\\n"),
        ("A=b\\ \n", "b "),
        ("A=b\\\nc", "bc"),
        ("A=\"b\\\nc\"", "bc"),
        ("A='b'c", "bc"),
        ("A=\"b\nc\"", "b\nc"),
        ("A=b\r\nB=c", "b"),
        ("A=1\nA=2", "2"),
        ("A=", ""),
        ("  A=b", "b"),
        ("# x \\\nA=b", "b"),
        ("A=$B", "$B"),
        ("export A=b", "b"),
        ("export\tA=b", "b"),
    ];
    for (text, value) in cases {
        assert_eq!(value_of(text, "A").as_deref(), Some(value), "{text:?}");
    }
}

#[test]
fn lines_without_an_assignment_are_ignored() {
    let none = Environment::new();
    for text in ["", "A", "# A=b", "; A=b", "1A=b", "A B=c", "=b", "B\n\u{feff}A=b"] {
        assert_eq!(parse(text).expect("a valid file"), none, "{text:?}");
    }
}

#[test]
fn the_error_for_an_open_quote_has_its_line() {
    for text in ["A=1\nB='2\nC=3\n", "A=1\nB=\"2\\"] {
        let error = parse(text).expect_err("open quote");
        assert_eq!(error.to_string(), "the quote opened on line 2 is never closed");
    }
}

/// systemd ignores a whole file if one of its assignments is not UTF-8, and etcd would get no setting at all.
#[test]
fn only_an_assignment_must_be_utf_8() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let file = dir.path().join("env");
    let flags = Flags { env_file: Some(file.clone()), ..Flags::default() };
    let read = |text: &[u8]| {
        std::fs::write(&file, text).expect("written");
        config::merge_settings(&flags, std::iter::empty(), false)
    };
    let values = read(b"# f\xfcr den Betrieb\nf\xfcr\nETCD_NAME=a\n# \xfc").expect("only comments");
    assert_eq!(values["ETCD_NAME"].value, "a");
    for text in [&b"# one\nETCD_NAME=\xfc\n"[..], b"# \xfc\n\xfc=a\nB=b", b"A=a\nB='\xfc'"] {
        let problem = read(text).expect_err("a damaged value").to_string();
        assert!(problem.contains(file.to_str().expect("a plain path")), "{problem}");
        assert!(problem.contains("line 2") && !problem.contains("root"), "{problem}");
    }
}

#[test]
fn a_file_that_was_asked_for_must_be_there() {
    let flags = Flags { env_file: Some("/nonexistent/env".into()), ..Flags::default() };
    let problem = config::environment(&flags, std::iter::empty()).expect_err("absent");
    assert!(problem.sentence.contains("/nonexistent/env"), "{problem}");
    assert!(problem.next.is_some_and(|next| next.contains("--env-file")));
}

#[test]
fn settings_that_the_gate_wrote_earlier_are_ignored() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let (env_file, member_file) = (dir.path().join("env"), dir.path().join("member.env"));
    let text = format!(
        "ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:2379\nETCDADM_MEMBER_ENV_FILE={}\n",
        member_file.display()
    );
    std::fs::write(&env_file, text).expect("written");
    let flags = Flags { env_file: Some(env_file), ..Flags::default() };
    let gathered = |client_urls: &str| {
        let process = [("ETCD_LISTEN_CLIENT_URLS", client_urls), ("ETCD_INITIAL_CLUSTER", "")];
        let process = process.map(|(name, value)| (OsString::from(name), OsString::from(value)));
        let env = config::environment(&flags, process.into_iter()).expect("gathered");
        env["ETCD_LISTEN_CLIENT_URLS"].clone()
    };
    assert_eq!(gathered("unixs:///run/a.sock"), "unixs:///run/a.sock", "the gate did not write it");
    std::fs::write(&member_file, "ETCD_LISTEN_CLIENT_URLS=\"unixs:///run/a.sock\"\n")
        .expect("written");
    assert_eq!(gathered("unixs:///run/a.sock"), "https://0.0.0.0:2379");
    assert_eq!(
        gathered("https://10.0.0.1:2379"),
        "https://10.0.0.1:2379",
        "the unit sets it itself"
    );
}

#[test]
fn the_members_that_the_gate_wrote_count_until_this_one_is_renamed() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let (env_file, member_file) = (dir.path().join("env"), dir.path().join("member.env"));
    let (written, renamed) =
        ("b=http://b:2380,old=http://a:2380", "b=http://b:2380,ld=http://a:2380");
    let text = format!(
        "ETCD_INITIAL_CLUSTER={renamed}\nETCDADM_MEMBER_ENV_FILE={}\n",
        member_file.display()
    );
    std::fs::write(&env_file, text).expect("written");
    std::fs::write(&member_file, format!("ETCD_INITIAL_CLUSTER={written}\n")).expect("written");
    let flags = Flags { env_file: Some(env_file), ..Flags::default() };
    for (name, expected) in [("old", written), ("ld", renamed)] {
        let process = [("ETCD_NAME", name), ("ETCD_INITIAL_CLUSTER", written)];
        let process = process.map(|(name, value)| (OsString::from(name), OsString::from(value)));
        let env = config::environment(&flags, process.into_iter()).expect("gathered");
        assert_eq!(env["ETCD_INITIAL_CLUSTER"], expected);
    }
}

#[test]
fn the_origin_of_each_setting_is_shown() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let (env_file, yaml) = (dir.path().join("env"), dir.path().join("cluster.yaml"));
    let text = format!(
        "{KUBE_AWS}\nREQUORUM_CLUSTER_YAML={}\nREQUORUM_MODE=ask\nREQUORUM_INSTANCE=i-0abc\n\
         ETCDCTL_USER=root\nETCDCTL_PASSWORD=secret\n",
        yaml.display()
    );
    std::fs::write(&env_file, text).expect("written");
    let said = "etcd:\n  count: 3\n  snapshot: {automated: true, interval: 2m}\n  disasterRecovery: {automated: true}\n";
    std::fs::write(&yaml, said).expect("written");
    let flags =
        Flags { env_file: Some(env_file.clone()), table: Some("t".into()), ..Flags::default() };
    let process = [("ETCD_NAME", "etcd1"), URL_OF_ETCD1];
    let process = process.map(|(name, value)| (OsString::from(name), OsString::from(value)));
    let gathered =
        config::merge_settings(&flags, process.clone().into_iter(), true).expect("gathered");
    let env = config::environment(&flags, process.into_iter()).expect("gathered");
    let settings = config::parse_settings(&env).expect("settled");
    let rows = config::shown(&settings, &gathered);
    let row = |name: &str| {
        let row = rows.iter().find(|row| row.name == name).expect(name);
        (row.value.as_str(), row.origin.as_deref())
    };
    let (env_file, yaml) = (env_file.to_str(), yaml.to_str());
    assert_eq!(row("REQUORUM_TABLE"), ("t", Some("flag")));
    assert_eq!(row("ETCD_NAME"), ("etcd1", Some("environment")));
    assert_eq!(
        row("REQUORUM_MODE"),
        ("ask", env_file),
        "the environment file overrides cluster.yaml"
    );
    assert_eq!(row("REQUORUM_SNAPSHOT_INTERVAL"), ("120s", yaml));
    assert_eq!(row("REQUORUM_THRESHOLD"), ("quorum", None));
    assert_eq!(row("REQUORUM_SERVICE"), ("exec", None));
    assert_eq!(row("ETCDCTL_USER"), ("root", env_file));
    assert_eq!(settings.user.as_ref().expect("a user").password, "secret");
    assert!(
        !format!("{rows:?}{settings:?}{gathered:?}").contains("secret"),
        "the password is never shown"
    );
    // the 10 s that kube-aws sets are too short to find out that there is a quorum
    assert_eq!(row("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT"), ("15", env_file));
}

#[test]
fn any_failure_period_that_is_set_rules_out_an_early_attempt() {
    let mut env: Environment = parse(KUBE_AWS).expect("a valid file");
    env.insert("REQUORUM_INSTANCE".into(), "i-0abc".into());
    env.remove("ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT");
    assert!(config::parse_settings(&env).expect("valid settings").confirms_early);
    for name in ["ETCDADM_CLUSTER_FAILURE_PERIOD_LIMIT", "ETCD_CLUSTER_FAILURE_PERIOD_LIMIT"] {
        let mut env = env.clone();
        env.insert(name.into(), "60".into());
        assert!(!config::parse_settings(&env).expect("valid settings").confirms_early, "{name}");
    }
}

#[test]
fn the_gate_works_although_a_setting_is_misspelt() {
    let mut env: Environment = parse(KUBE_AWS).expect("a valid file");
    env.insert("REQUORUM_INSTANCE".into(), "i-0abc".into());
    env.insert("REQUORUM_MIN_MEMBER".into(), "2".into());
    env.insert("ETCD_CLUSTER_FAILURE_PERIOD_LIMIT".into(), "soon".into());
    assert!(config::parse_settings(&env).is_err(), "no agent starts with that");
    let settings = config::parse_gate_settings(&env).expect("the gate accepts it");
    assert_eq!((settings.name.as_str(), settings.seats.len()), ("etcd0", 3));
    env.remove("ETCD_DATA_DIR");
    let problem = config::parse_gate_settings(&env).expect_err("the gate needs the data directory");
    assert!(problem.sentence.contains("ETCD_DATA_DIR"), "{problem}");
}

#[test]
fn the_gate_reads_restart_means_and_ignores_a_broken_file() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let (env_file, yaml) = (dir.path().join("env"), dir.path().join("cluster.yaml"));
    let text = format!("{KUBE_AWS}\nREQUORUM_CLUSTER_YAML={}\n", yaml.display());
    std::fs::write(&env_file, text).expect("written");
    let flags = Flags { env_file: Some(env_file), ..Flags::default() };
    let said = |text: &str, strict| {
        std::fs::write(&yaml, text).expect("written");
        let gathered = config::merge_settings(&flags, std::iter::empty(), strict)?;
        Ok::<_, Problem>(gathered.get("REQUORUM_RESTART_MEANS").map(|said| said.value.clone()))
    };
    let sound = "etcd: {disasterRecovery: {restartMeans: restore}}";
    assert_eq!(said(sound, false), Ok(Some("restore".into())));
    let broken = "etcd: {disasterRecovery: {restartMeans: restore, minMember: 2}}";
    assert!(said(broken, true).is_err(), "no agent starts with that");
    assert_eq!(said(broken, false), Ok(None), "the gate ignores the file, and the default applies");
}
