//! Runs `config show` with settings as people and their editors write them. Each spelling gives the result of the
//! plain file, or a message that names the cause and the line.

use serde_json::Value;
use std::{
    fs,
    io::Write as _,
    process::{Command, Stdio},
};

const PLAIN: &str = "\
ETCD_NAME=etcd1
ETCD_INITIAL_CLUSTER=etcd1=http://10.0.0.1:2380,etcd2=http://10.0.0.2:2380,etcd3=http://10.0.0.3:2380
ETCD_ADVERTISE_CLIENT_URLS=http://10.0.0.1:2379
ETCD_DATA_DIR=/var/lib/etcd
ETCDADM_CLUSTER_SNAPSHOTS_S3_URI=s3://bucket/prod
REQUORUM_INSTANCE=i-1
REQUORUM_MODE=ask
REQUORUM_SNAPSHOT_INTERVAL=90s
";

/// The exit code and the document of `requorum WORDS -o json`, with `input` on stdin.
fn run(words: &[&str], env: &[(&str, &str)], input: &[u8]) -> (i32, Value) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_requorum"));
    command.args(words).args(["-o", "json"]).env_clear().envs(env.iter().copied());
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the binary runs");
    child.stdin.take().expect("a pipe").write_all(input).expect("written");
    let output = child.wait_with_output().expect("it ends");
    let printed = if output.stdout.is_empty() { &output.stderr } else { &output.stdout };
    let document = serde_json::from_slice(printed);
    let document = document.unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(printed)));
    (output.status.code().expect("an exit code"), document)
}

/// `config show` with this environment file and this `cluster.yaml`. Their directory is called `DIR`.
fn show(settings: &[u8], yaml: &[u8]) -> (i32, Value) {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    fs::write(path("env"), settings).expect("written");
    fs::write(path("cluster.yaml"), yaml).expect("written");
    let words = ["config", "show", "--env-file", &path("env")];
    let (code, shown) = run(&words, &[("REQUORUM_CLUSTER_YAML", &path("cluster.yaml"))], b"");
    let shown = shown.to_string().replace(&dir.path().display().to_string(), "DIR");
    (code, serde_json::from_str(&shown).expect("it is still JSON"))
}

/// The names and values of a result that must be a success.
fn values((code, shown): (i32, Value)) -> Vec<(Value, Value)> {
    assert_eq!(code, 0, "{shown}");
    let all = shown["settings"].as_array().expect("a list").iter();
    let all = all.filter(|setting| setting["name"] != "REQUORUM_CLUSTER_YAML");
    all.map(|setting| (setting["name"].clone(), setting["value"].clone())).collect()
}

fn encodings(text: &str) -> [Vec<u8>; 5] {
    let windows = text.replace('\n', "\r\n");
    let marked = format!("\u{feff}{windows}");
    [
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        [b"# M\xfcller, in Latin-1\n", text.as_bytes()].concat(),
        marked.into_bytes(),
        windows.into_bytes(),
    ]
}

#[test]
fn other_spellings_give_the_same_settings() {
    let plain = values(show(PLAIN.as_bytes(), b""));
    for (usual, other) in [
        ("10.0.0.3:2380", "10.0.0.3:2380,"),
        ("http://", "HTTP://"),
        ("s3://", "S3://"),
        ("90s", "1m30s"),
        ("=ask", "=Ask"),
        ("=ask", "='ask'  "),
        ("\nETCD_", "\nexport ETCD_"),
        (",etcd", ";etcd"),
        (",etcd", ", etcd"),
        ("MODE=", "MODE = "),
        ("etcd2=", "etcd2 = "),
    ] {
        let text = PLAIN.replace(usual, other);
        assert_ne!(text, PLAIN);
        assert_eq!(values(show(text.as_bytes(), b"")), plain, "{other}");
    }
}

#[test]
fn other_encodings_give_the_same_settings() {
    let settings = PLAIN.replace("REQUORUM_MODE=ask\n", "");
    let yaml = "etcd:\n  disasterRecovery:\n    mode: ask\n";
    let plain = values(show(PLAIN.as_bytes(), b""));
    for (number, (settings, yaml)) in encodings(&settings).iter().zip(encodings(yaml)).enumerate() {
        assert_eq!(values(show(settings, &yaml)), plain, "encoding {number}");
    }
}

#[test]
fn utf_16_without_its_mark_is_refused_with_its_file() {
    for unit in [u16::to_le_bytes, u16::to_be_bytes] {
        let unmarked = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(unit));
        for (file, (code, said)) in [
            ("DIR/env", show(&unmarked(PLAIN), b"")),
            ("DIR/cluster.yaml", show(PLAIN.as_bytes(), &unmarked("etcd: {}\n"))),
        ] {
            let said = said.to_string();
            let cure = format!("save {file} as UTF-8");
            assert!(
                code == 2 && said.contains("byte order mark") && said.contains(&cure),
                "{said}"
            );
        }
    }
}

#[test]
fn nul_bytes_at_the_end_change_nothing() {
    let plain = values(show(PLAIN.as_bytes(), b""));
    assert_eq!(values(show(format!("{PLAIN}\0\0\0\0").as_bytes(), b"\0\0")), plain);
}

#[test]
fn a_pipe_is_read_like_a_file() {
    let piped = run(&["config", "show", "--env-file", "/dev/stdin"], &[], PLAIN.as_bytes());
    assert_eq!(values(piped), values(show(PLAIN.as_bytes(), b"")));
}

#[test]
fn what_would_be_misread_is_refused_with_its_line() {
    for (usual, other, cause, line) in [
        ("bucket/prod", "bucket/prod # ours", "comment", 5),
        ("bucket/prod", "bucket/prod\t#ours", "comment", 5),
        ("=ask", "=\"ask\" # for now", "comment", 7),
        ("=etcd1\n", "=etcd1 # this one\n", "comment", 1),
        ("REQUORUM_MODE=", "REQUORUM_MODE ", "sets nothing", 7),
        ("REQUORUM_MODE=", "REQUORUM_MODE: ", "sets nothing", 7),
        ("REQUORUM_MODE", "requorum_mode", "sets nothing", 7),
        ("10.0.0.1:2379", "10.0.0.1", "port", 3),
        ("10.0.0.2:2380", "10.0.0.2", "port", 2),
        ("10.0.0.1:2379", "10.0.0.1:2379/v3", "/v3", 3),
        ("http://10.0.0.1:2379", "ftp://10.0.0.1:2379", "ftp", 3),
        ("10.0.0.2:2380", "10.0.0.1:2380", "10.0.0.1:2380", 2),
        (",etcd3", " etcd3", "etcd3", 2),
        ("90s", "1m30", "1m30", 8),
    ] {
        let (code, said) = show(PLAIN.replace(usual, other).as_bytes(), b"");
        let said = said.to_string();
        let is_named = said.contains(cause) && said.contains(&format!("DIR/env:{line}"));
        assert!(code == 2 && is_named, "{other}: {code}: {said}");
    }
}

#[test]
fn a_quoted_hash_belongs_to_the_value() {
    let quoted = PLAIN.replace("/var/lib/etcd", "'/var/lib/etcd #1'");
    let shown = values(show(quoted.as_bytes(), b""));
    assert!(shown.contains(&("ETCD_DATA_DIR".into(), "/var/lib/etcd #1".into())), "{shown:?}");
}

#[test]
fn each_setting_has_its_file_and_line() {
    let settings = PLAIN.replace("REQUORUM_MODE=ask\n", "# no mode here\n");
    let yaml =
        "etcd:\n  snapshot:\n    automated: true\n  disasterRecovery:\n    automated: false\n";
    let (_, shown) = show(settings.as_bytes(), yaml.as_bytes());
    let place = |name: &str| {
        let mut all = shown["settings"].as_array().expect("a list").iter();
        let found = all.find(|setting| setting["name"] == name).expect(name);
        format!("{}:{}", found["origin"].as_str().unwrap_or("default"), found["line"])
    };
    assert_eq!(
        ["ETCD_NAME", "REQUORUM_SNAPSHOT_INTERVAL", "REQUORUM_MODE", "REQUORUM_KEEP_OLD"]
            .map(place),
        ["DIR/env:1", "DIR/env:8", "DIR/cluster.yaml:5", "default:null"]
    );
}

#[test]
fn a_wrong_command_line_is_json_too() {
    for words in [&["approve", "seven"][..], &["restore"], &["stauts"], &["pause", "--for", "2"]] {
        let (code, said) = run(words, &[], b"");
        assert!(code == 2 && said["schema"] == "requorum.problem/1", "{words:?}: {code}: {said}");
    }
}

#[test]
fn what_worked_in_the_release_or_is_not_needed_keeps_no_agent_down() {
    let yaml = "disasterDefaults: &ours {mode: ask}\netcd: {disasterRecovery: *ours}\n";
    let webhook =
        "REQUORUM_WEBHOOK_URL=http://127.0.0.1:1\nREQUORUM_WEBHOOK_TEMPLATE=/nonexistent\n";
    let settings = PLAIN.replace("REQUORUM_MODE=ask\n", webhook);
    let shown = values(show(settings.as_bytes(), yaml.as_bytes()));
    assert!(shown.contains(&("REQUORUM_MODE".into(), "ask".into())), "{shown:?}");
}

#[test]
fn advice_names_the_file_that_is_read() {
    let without = |line| PLAIN.replace(line, "");
    let missing = PLAIN.lines().filter(|line| line.starts_with("ETCD")).map(without);
    let wrong = ["REQUORUM_MOD=ask", "REQUORUM_MAX_LOSS=x"].map(|line| format!("{PLAIN}{line}"));
    for text in missing.chain(wrong) {
        let (code, shown) = show(text.as_bytes(), b"");
        assert!(code == 2 && shown["next"].to_string().contains("DIR/env"), "{shown}");
    }
}

#[test]
fn with_discovery_the_advice_is_to_replace_it() {
    let members = PLAIN.lines().nth(1).expect("ETCD_INITIAL_CLUSTER");
    for name in ["ETCD_DISCOVERY", "ETCD_DISCOVERY_SRV", "ETCD_DISCOVERY_ENDPOINTS"] {
        let (_, shown) = show(PLAIN.replace(members, &format!("{name}=localhost")).as_bytes(), b"");
        assert!(shown["next"].to_string().contains(&format!("replace {name} ")), "{shown}");
    }
}

#[test]
fn an_empty_cluster_yaml_gets_a_warning() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    for (text, warns) in [("", true), ("---\n# etcd:\n", true), ("clusterName: a\n", false)] {
        fs::write(&file, text).expect("written");
        let mut command = Command::new(env!("CARGO_BIN_EXE_requorum"));
        command.args(["config", "show", "--env-file=/dev/null"]).env_clear();
        command.envs(PLAIN.lines().filter_map(|line| line.split_once('=')));
        command.env("AWS_EC2_METADATA_DISABLED", "true").env("REQUORUM_CLUSTER_YAML", file.path());
        let out = command.output().expect("the binary runs");
        let warning = format!("{} is empty", file.path().display());
        assert!(out.status.success(), "{out:?}");
        assert_eq!(String::from_utf8_lossy(&out.stderr).contains(&warning), warns, "{out:?}");
    }
}
