//! Runs the built program with each source of AWS credentials in the SDK's default chain.
//!
//! Each source must work for both stores, agents must renew temporary credentials, and errors must name what
//! is missing. Needs the built program, and etcd in `REQUORUM_ETCD_DIR` (default `target/tools/etcd/bin`).

mod previous;
mod servers;

use crate::cluster::{etcd_dir, program};
use serde_json::{Value, json};
use servers::{CONTAINER_TOKEN, CredentialServer, HOUR, SSO_TOKEN, WEB_TOKEN};
use sim_drill::{cluster::free_ips, host::Host};
use sim_stores::{
    object_files::Files,
    object_server::{Callers, Credentials, ObjectServer},
    policy::{self, KeyRole, Roles},
    stores::{self, BUCKET, PREFIX, TABLE},
    table_server::TableServer,
    trouble::until,
};
use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, SystemTime},
};
use tempfile::TempDir;

const ANY: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// Long-term access keys. The ones below are temporary, and `powerless` has a role without a policy.
const LONG_TERM: [&str; 4] = ["environment", "settings", "file", "source"];
const TEMPORARY: [&str; 7] =
    ["process", "role", "web", "container", "metadata", "sso", "powerless"];
/// Longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(60);

type Env = BTreeMap<String, String>;

/// Both stores. Every access key but `powerless` has the policy of a node.
struct Stores {
    objects: ObjectServer,
    tables: TableServer,
    roles: Roles,
    dir: TempDir,
}

impl Stores {
    async fn start() -> Self {
        Self::with(Vec::new()).await
    }

    /// With more access keys, and their roles.
    async fn with(more: Vec<(&str, KeyRole)>) -> Self {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let node = stores::roles().expect("policies").0.remove("node").expect("a node's role");
        let role = |key: &str| match key {
            "powerless" => KeyRole::default().lent(),
            key if TEMPORARY.contains(&key) => node.lent(),
            _ => node.clone(),
        };
        let named = LONG_TERM.iter().chain(&TEMPORARY).map(|key| ((*key).to_owned(), role(key)));
        let roles =
            Roles(named.chain(more.into_iter().map(|(key, role)| (key.into(), role))).collect());
        let all = roles.0.keys().map(String::as_str).chain(["owner"]);
        let all =
            all.map(|key| Credentials { access: key.into(), secret: format!("{key}-secret") });
        let callers = Callers::new(&all.collect::<Vec<_>>(), roles.clone());
        let objects = ObjectServer::start(ANY, callers, Files::new(dir.path().to_owned())).await;
        let tables = TableServer::guarded(ANY, None, Some(roles.clone())).await;
        let (objects, tables) = (objects.expect("S3"), tables.expect("DynamoDB"));
        objects.create_bucket(BUCKET);
        let stores = Self { objects, tables, roles, dir };
        let made = run(&stores.env("owner", &access_keys("owner")), &["create-table"]).await;
        assert_eq!(made.0, 0, "{made:?}");
        stores
    }

    /// The environment of a command of `who`, with `own` variables. It has nothing from the environment of
    /// this test.
    fn env(&self, who: &str, own: &[(&str, String)]) -> Env {
        let home = self.dir.path().join(who);
        fs::create_dir_all(&home).expect("a home");
        let home = home.display();
        let shared = [
            ("HOME", home.to_string()),
            ("PATH", "/usr/bin:/bin".into()),
            ("AWS_ENDPOINT_URL_S3", self.objects.url()),
            ("AWS_ENDPOINT_URL_DYNAMODB", self.tables.url()),
            ("ETCD_NAME", "etcd1".into()),
            ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:2".into()),
            ("ETCD_INITIAL_CLUSTER", "etcd1=http://127.0.0.1:1".into()),
            ("ETCD_DATA_DIR", format!("{home}/data")),
            ("REQUORUM_STATE_DIR", format!("{home}/state")),
            ("REQUORUM_INSTANCE", format!("i-{who}")),
            ("REQUORUM_TABLE", TABLE.into()),
            ("AWS_EC2_METADATA_DISABLED", "true".into()),
            ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", format!("s3://{BUCKET}/{PREFIX}/{who}")),
        ];
        let all = shared.iter().chain(own);
        all.map(|(name, value)| ((*name).to_owned(), value.clone())).collect()
    }

    /// The only host of a cluster under the prefix of `who`.
    fn host(&self, who: &str, credentials: &[(&str, String)]) -> Host {
        let ip = free_ips(1).expect("a free address")[0];
        let own = [
            ("ETCD_INITIAL_CLUSTER", format!("etcd1=http://{ip}:2380")),
            ("REQUORUM_ETCD_DIR", etcd_dir().display().to_string()),
            ("REQUORUM_TIMERS", "quick".into()),
        ];
        let env = self.env(who, &[credentials, &own].concat());
        Host::new("etcd1".into(), &ip.to_string(), self.home(who), program(), env).expect("a host")
    }

    fn home(&self, who: &str) -> PathBuf {
        self.dir.path().join(who)
    }

    fn refused(&self) -> Vec<String> {
        stores::refused(&self.roles)
    }
}

/// Returns the time at which a `save` has succeeded.
async fn until_saved(host: &Host) -> SystemTime {
    let saved = async || Ok(host.run(&["save"]).await?.status.success().then(SystemTime::now));
    let saved = until("a snapshot is saved", TIMEOUT, saved).await;
    saved.unwrap_or_else(|why| panic!("{why}: {}", host.log_tail()))
}

/// Lets the SDK use this instance metadata. All other commands run without any.
fn instance_metadata(metadata: &CredentialServer) -> [(&'static str, String); 2] {
    [
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", metadata.url()),
        ("AWS_EC2_METADATA_DISABLED", "false".into()),
    ]
}

/// Credentials in the environment.
fn access_keys(key: &str) -> [(&'static str, String); 3] {
    [
        ("AWS_REGION", "eu-central-1".into()),
        ("AWS_ACCESS_KEY_ID", key.into()),
        ("AWS_SECRET_ACCESS_KEY", format!("{key}-secret")),
    ]
}

/// All servers that give out credentials.
struct CredentialServers {
    metadata: CredentialServer,
    container: CredentialServer,
    sts: CredentialServer,
    portal: CredentialServer,
}

impl CredentialServers {
    async fn start() -> Self {
        Self {
            metadata: CredentialServer::start(|call| servers::metadata(call, HOUR)).await,
            container: CredentialServer::start(servers::container).await,
            sts: CredentialServer::start(servers::sts).await,
            portal: CredentialServer::start(servers::portal).await,
        }
    }

    /// Uses a profile of [`CONFIG`].
    fn profile(&self, name: &str) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_REGION", "eu-central-1".into()),
            ("AWS_PROFILE", name.into()),
            ("AWS_ENDPOINT_URL_STS", self.sts.url()),
            ("AWS_ENDPOINT_URL_SSO", self.portal.url()),
        ]
    }
}

/// Runs a command. Returns exit code, stdout and stderr.
async fn run(env: &Env, args: &[&str]) -> (i32, String, String) {
    let mut command = tokio::process::Command::new(program());
    command.args(args).env_clear().envs(env).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, command.output()).await;
    let output = output.expect("it ends in time").expect("the program runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().expect("a code"), text(&output.stdout), text(&output.stderr))
}

fn write(home: &Path, name: &str, text: &str) -> String {
    let path = home.join(name);
    fs::create_dir_all(path.parent().expect("a directory")).expect("made");
    fs::write(&path, text).expect("written");
    path.display().to_string()
}

const CONFIG: &str = r#"
[profile file]
[profile process]
# longer than one attempt of a call
credential_process = sleep 4; cat "$HOME/process.json"
[profile role]
role_arn = arn:aws:iam::123456789012:role/nodes
source_profile = source
[profile stranger]
role_arn = arn:aws:iam::123456789012:role/nodes
source_profile = file
[profile sso]
sso_start_url = https://requorum.awsapps.com/start
sso_region = eu-central-1
sso_account_id = 123456789012
sso_role_name = nodes
"#;
const SHARED: &str = "
[file]
aws_access_key_id = file
aws_secret_access_key = file-secret
[source]
aws_access_key_id = source
aws_secret_access_key = source-secret
";
/// The file's name is the SHA-1 of the start URL.
const SSO_FILE: &str = ".aws/sso/cache/b154cfb68f86db03ce5952679add657d1c7efa9f.json";

/// The findings about the stores that are not `ok`.
fn failed_findings(doctor: &str) -> Vec<String> {
    let document: Value = serde_json::from_str(doctor).expect("a document");
    let findings = document["findings"].as_array().expect("findings").iter();
    let of_stores = ["aws", "bucket", "listing", "uploads", "table"];
    let (found, failed_findings): (Vec<_>, Vec<_>) = findings
        .filter(|it| of_stores.iter().any(|what| it["what"] == *what))
        .partition(|it| it["outcome"] == "ok");
    assert_eq!(found.len() + failed_findings.len(), of_stores.len(), "{doctor}");
    failed_findings.into_iter().map(ToString::to_string).collect()
}

const SOURCES: [&str; 9] =
    ["environment", "settings", "file", "process", "role", "web", "container", "metadata", "sso"];

/// The variables for one credential source. Its files are written to `home`.
fn settings_of(
    source: &str,
    home: &Path,
    servers: &CredentialServers,
) -> Vec<(&'static str, String)> {
    let file = |name, text: &str| write(home, name, text);
    let region = ("AWS_REGION", "eu-central-1".to_owned());
    let container = format!("{}/credentials", servers.container.url());
    match source {
        "environment" => access_keys(source).to_vec(),
        "settings" => {
            let lines = access_keys(source).map(|(name, value)| format!("{name}={value}\n"));
            vec![("REQUORUM_ENV_FILE", file("environment", &lines.concat()))]
        }
        "web" => vec![
            region,
            ("AWS_WEB_IDENTITY_TOKEN_FILE", file("token", WEB_TOKEN)),
            ("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/nodes".into()),
            ("AWS_ENDPOINT_URL_STS", servers.sts.url()),
        ],
        "container" => vec![
            region,
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", container),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", file("token", CONTAINER_TOKEN)),
        ],
        "metadata" => instance_metadata(&servers.metadata).to_vec(), // gives the region too
        profile => {
            file("process.json", &servers::credentials_json("process", HOUR));
            profiles(home, Some(SSO_TOKEN));
            servers.profile(profile)
        }
    }
}

/// Writes `~/.aws`, with the token of an SSO login if there was one.
fn profiles(home: &Path, login: Option<&str>) {
    write(home, ".aws/config", CONFIG);
    write(home, ".aws/credentials", SHARED);
    if let Some(token) = login {
        let until = servers::aws_time(SystemTime::now() + HOUR);
        let token = json!({ "accessToken": token, "expiresAt": until });
        write(home, SSO_FILE, &token.to_string());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_credential_source_works_for_both_stores() {
    let (stores, servers) = (Stores::start().await, CredentialServers::start().await);
    let asked = SOURCES.map(async |source| {
        let env = stores.env(source, &settings_of(source, &stores.home(source), &servers));
        let (_, doctor, stderr) = run(&env, &["doctor", "-o", "json"]).await;
        assert!(!doctor.is_empty(), "{source}: {stderr}");
        assert_eq!(failed_findings(&doctor), Vec::<String>::new(), "{source}: {stderr}");
    });
    futures::future::join_all(asked).await;
    assert_eq!(stores.refused(), Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_renews_temporary_credentials() {
    let stores = Stores::start().await;
    let brief = Duration::from_secs(12); // the SDK renews credentials 5 to 10 s before they expire
    let metadata = CredentialServer::start(move |call| servers::metadata(call, brief)).await;
    let mut host = stores.host("agent", &instance_metadata(&metadata));
    host.start_agent().expect("the agent starts");
    let first = until_saved(&host).await;
    let ended = async || Ok((SystemTime::now() > first + brief).then_some(()));
    until("the first credentials have expired", TIMEOUT, ended).await.expect("time passes");
    let output = host.run(&["save"]).await.expect("the program runs");
    assert!(output.status.success(), "{output:?}: {}", host.log_tail());
    assert_eq!(stores.refused(), Vec::<String>::new(), "a request had expired credentials");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_reads_its_credentials_file_again_after_a_refusal() {
    let stores = Stores::start().await;
    let mut host = stores.host("agent", &[("AWS_REGION", "eu-central-1".into())]);
    let set_key = |key: &str, token: String| {
        let text = format!(
            "[default]\naws_access_key_id={key}\naws_secret_access_key={key}-secret\naws_session_token={token}"
        );
        write(&stores.home("agent"), ".aws/credentials", &text);
    };
    // A file does not say when its key ends, so to the agent that is a revocation.
    let revoked = SystemTime::now() + Duration::from_secs(15);
    set_key("process", policy::token(revoked));
    host.start_agent().expect("the agent starts");
    until_saved(&host).await;
    set_key("role", policy::token(revoked + HOUR));
    let is_refused = async || Ok((!stores.refused().is_empty()).then_some(()));
    until("the first key is refused", TIMEOUT, is_refused).await.expect("it ends");
    until_saved(&host).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn doctor_tries_to_delete_if_the_agent_prunes() {
    let pruning = stores::roles().expect("policies").0.remove("pruning-node").expect("a role");
    let stores = Stores::with(vec![("pruning", pruning)]).await;
    for (key, outcome) in [("environment", "failure"), ("pruning", "ok")] {
        let mut env = stores.env(key, &access_keys(key));
        // the policy allows that only directly below the prefix
        env.insert("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI".into(), format!("s3://{BUCKET}/{PREFIX}"));
        env.insert("REQUORUM_PRUNE".into(), "automatic".into());
        let (_, doctor, _) = run(&env, &["doctor", "-o", "json"]).await;
        let doctor: Value = serde_json::from_str(&doctor).expect("a document");
        let mut findings = doctor["findings"].as_array().expect("findings").iter();
        let finding = findings.find(|it| it["what"] == "pruning").expect("a finding");
        assert_eq!(finding["outcome"], outcome, "{finding}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_name_what_is_missing() {
    let stores = Stores::start().await;
    let (silent, off) = (
        CredentialServer::start(|_| None),
        CredentialServer::start(|_| Some((403, String::new()))),
    );
    let roleless = CredentialServer::start(|call| match servers::metadata(call, HOUR) {
        Some((200, role)) if role == "nodes" => Some((404, String::new())),
        answer => answer,
    });
    let (silent, off, roleless) = (silent.await, off.await, roleless.await);
    let servers = CredentialServers::start().await;
    let region = || ("AWS_REGION", "eu-central-1".to_owned());
    let within = |metadata: &CredentialServer| {
        instance_metadata(metadata).into_iter().chain([region()]).collect::<Vec<_>>()
    };
    let session = |key: &str, until| {
        let token = ("AWS_SESSION_TOKEN", policy::token(until));
        access_keys(key).into_iter().chain([token]).collect::<Vec<_>>()
    };
    let now = SystemTime::now();
    let cases = [
        ("hop-limit", within(&silent), "--http-put-response-hop-limit 2"),
        ("no-region", instance_metadata(&silent).to_vec(), "set AWS_REGION"),
        ("switched-off", within(&off), "IMDS is disabled"),
        ("no-role", within(&roleless), "give the instance a role"),
        ("no-policy", session("powerless", now + HOUR), "access denied (AccessDenied"),
        ("expired", session("metadata", now), "have expired"),
        ("no-profile", servers.profile("nobody"), "profile `nobody` was not defined"),
        ("no-trust", servers.profile("stranger"), "AccessDenied, not authorized: sts:AssumeRole"),
        ("two-lines", access_keys("fi\nle").to_vec(), "the access key id contains"),
        ("no-login", servers.profile("sso"), "aws sso login"),
        ("old-login", servers.profile("sso"), "aws sso login"),
    ];
    let settings_of = cases.map(async |(case, own, word)| {
        profiles(&stores.home(case), (case == "old-login").then_some("old"));
        let (code, _, stderr) = run(&stores.env(case, &own), &["snapshot", "ls"]).await;
        assert!(code != 0 && stderr.contains(word), "{case}: {code}: {stderr}");
        assert!(!stderr.contains("SdkBody"), "{case}: the message contains a raw answer: {stderr}");
    });
    futures::future::join_all(settings_of).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn white_space_around_credentials_does_no_harm() {
    let stores = Stores::start().await;
    for end in [" ", "\n", "\r\n"] {
        let keys = access_keys("environment").map(|(name, value)| (name, value + end));
        let (_, doctor, stderr) =
            run(&stores.env("pasted", &keys), &["doctor", "-o", "json"]).await;
        assert!(!doctor.is_empty(), "{end:?}: {stderr}");
        assert_eq!(failed_findings(&doctor), Vec::<String>::new(), "{end:?}: {stderr}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_credentials_file_in_another_encoding_is_explained() {
    let stores = Stores::start().await;
    let text = "\u{feff}[default]\naws_access_key_id = file\naws_secret_access_key = file-secret\n";
    let env = stores.env("windows", &[("AWS_REGION", "eu-central-1".into())]);
    for bytes in [text.into(), text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()]
    {
        let file = write(&stores.home("windows"), ".aws/credentials", "");
        fs::write(&file, bytes).expect("written");
        let (_, _, stderr) = run(&env, &["snapshot", "ls"]).await;
        assert!(stderr.contains("~/.aws") && stderr.contains("UTF-8"), "{stderr}");
    }
}
