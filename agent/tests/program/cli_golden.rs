//! Compares what operators and their scripts read with golden files: help texts, tables, JSON documents, and
//! failures with their exit codes.
//!
//! `UPDATE_GOLDEN=1` writes the files again. Review the difference like code: documents and codes may only
//! grow.

use agent::{
    local::{
        check::{CheckDocument, MemberCheckDocument},
        documents::StatusDocument,
    },
    render::{self, Colours},
};
use agent_runtime::report::advice::ActionDocument;
use protocol::{
    cluster::MemberId,
    observation::{Alarm, AlarmKind, ProbeResult},
};
use std::{
    fs,
    path::Path,
    process::{Command, Stdio},
};

const VERBS: [&str; 23] = [
    "agent",
    "status",
    "explain",
    "history",
    "save",
    "restore",
    "replace",
    "rename",
    "attest",
    "approve",
    "abort",
    "pause",
    "resume",
    "check",
    "setup",
    "doctor",
    "cluster-is-healthy",
    "member-is-leader",
    "reconfigure",
    "create-table",
    "repair-table",
    "compact",
    "defrag",
];

/// Compares a text with its golden file. White space at the end of lines does not count.
fn golden(name: &str, text: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    let lines: Vec<&str> = text.lines().map(str::trim_end).collect();
    let text = format!("{}\n", lines.join("\n").trim_end());
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, &text).expect("the golden file can be written");
    }
    let wanted = fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(
        text, wanted,
        "{name} differs; run with UPDATE_GOLDEN=1 to write it again, and review the difference"
    );
}

/// Runs the program with only these variables. Returns its exit code, stdout and stderr as one text.
fn run(words: &[&str], env: &[(&str, &str)]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_requorum"))
        .args(words)
        .env_clear()
        .envs(env.iter().copied())
        .output()
        .expect("the binary runs");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    let code = output.status.code().expect("an exit code");
    format!("$ requorum {}\n[exit {code}]\n{out}[stderr]\n{err}\n", words.join(" "))
}

#[test]
fn every_verb_explains_itself() {
    golden("help.txt", &run(&["--help"], &[]));
    let short: String = VERBS.iter().map(|verb| run(&[verb, "-h"], &[])).collect();
    golden("help_verbs.txt", &short);
}

#[test]
fn output_that_can_not_be_written_causes_no_panic() {
    let ended = |stdout: Stdio| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_requorum"));
        let output = command.args(["generate", "units"]).stdout(stdout).output();
        let output = output.expect("the binary runs");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let full = fs::File::options().write(true).open("/dev/full").expect("Linux has it");
    let (code, said) = ended(full.into());
    assert!(code == Some(1) && said.contains("cannot write the output"), "{code:?}: {said}");
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader); // as `head` does after the lines that it wants
    assert_eq!(ended(writer.into()), (Some(141), String::new()));
}

#[test]
fn failures_have_codes_causes_and_a_next_command() {
    let state = tempfile::tempdir().expect("a scratch directory");
    let dir = state.path().to_str().expect("a plain path");
    let runs = [
        run(&["status", "--state-dir", dir], &[]),
        run(&["explain", "-o", "json"], &[("REQUORUM_STATE_DIR", dir)]),
        run(&["approve", "7", "--state-dir", dir], &[]),
        run(&["approve", "seven"], &[]),
        run(&["restore"], &[]),
        run(&["check"], &[]),
        run(&["check", "--env-file", "/nonexistent"], &[]),
        run(&["check"], &[("REQUORUM_TABEL", "x")]),
        run(&["agent"], &[("ETCD_NAME", "etcd0"), ("ETCD_INITIAL_CLUSTER", "etcd0")]),
        run(&["status", "-w", "0"], &[]),
    ];
    golden("failures.txt", &runs.concat().replace(dir, "STATE"));
}

#[test]
fn a_check_without_any_member_reports_no_proof_of_a_quorum() {
    // 127.0.0.1:1 refuses connections: only root could listen there, and nobody does
    let env = [
        ("ETCD_NAME", "etcd0"),
        ("ETCD_INITIAL_CLUSTER", "etcd0=http://127.0.0.1:2,etcd1=http://127.0.0.2:2"),
        ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:1"),
        ("ETCD_DATA_DIR", "/var/lib/etcd2"),
        ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "s3://bucket/prefix"),
        ("REQUORUM_ETCD_DIR", "/opt/etcd"),
        ("REQUORUM_INSTANCE", "i-1"),
    ];
    golden("check.txt", &(run(&["check"], &env) + &run(&["check", "-o", "json"], &env)));
}

/// `agent/e2e/tests/cluster/doctor.rs` tests the results on a healthy machine.
#[test]
fn doctor_without_settings_reports_that_it_checked_nothing() {
    let env = [("REQUORUM_TABEL", "x")];
    golden("doctor.txt", &(run(&["doctor"], &env) + &run(&["doctor", "-o", "json"], &env)));
}

#[test]
fn the_program_works_under_the_name_etcdadm() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let old = dir.path().join("etcdadm");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_requorum"), &old).expect("linked");
    let output = Command::new(&old).arg("member_status_set_started").env_clear().output();
    let output = output.expect("the binary runs");
    assert!(output.status.success());
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
}

/// The document is from a drill in which two disks were emptied.
#[test]
fn a_lost_quorum_is_shown_in_words_with_or_without_colours() {
    let path = format!("{}/tests/golden/status_lost.json", env!("CARGO_MANIFEST_DIR"));
    let text = fs::read_to_string(&path).expect("the fixed document is there");
    let mut status: StatusDocument = serde_json::from_str(&text).expect("a valid document");
    let plain = render::status_text(&status, Colours::Off);
    golden("status_lost.json", &render::json_text(&status));
    golden("status_lost.txt", &plain);
    golden("explain_lost.txt", &render::explain_text(&status, Colours::Off));
    golden("metrics_lost.txt", &render::metrics_text(&status));
    let coloured = render::status_text(&status, Colours::On);
    assert!(coloured.starts_with("\x1b[1;31mQUORUM LOST\x1b[0m"), "{coloured}");
    assert_eq!(coloured.replace("\x1b[1;31m", "").replace("\x1b[0m", ""), plain);
    status.paused = Some("a reason\x1b[2J\nHEALTHY".into());
    let shown = render::status_text(&status, Colours::Off);
    assert!(shown.contains("a reason [2J HEALTHY"), "users' text stays text: {shown}");
}

/// The documents are from real clusters with the default timers.
#[test]
fn each_outage_fits_on_a_screen_and_explain_has_every_command() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/outages");
    let files = fs::read_dir(dir).expect("it is there").map(|it| it.expect("a file").path());
    let files = Vec::from_iter(files.filter(|it| it.extension().is_some_and(|it| it == "json")));
    assert!(files.len() >= 10);
    let parse = |text: &str| serde_json::from_str::<StatusDocument>(text).expect("a document");
    let texts = Vec::from_iter(files.iter().map(|it| fs::read_to_string(it).expect("it is read")));
    let everything = texts.iter().flat_map(|it| parse(it).overview.actions);
    let everything = Vec::from_iter(everything);
    for (file, text) in files.iter().zip(&texts) {
        let name = file.file_stem().expect("a name").display();
        golden(&format!("outages/{name}.txt"), &render::status_text(&parse(text), Colours::Off));
        let long = |number| format!("ip-10-100-200-10{number}.eu-central-1.compute.internal");
        let renamed =
            (1..=3).fold(text.clone(), |text, it| text.replace(&format!("etcd{it}"), &long(it)));
        let mut crowded = parse(text);
        let overview = &mut crowded.overview;
        overview.actions.clone_from(&everything);
        overview.asked = everything.iter().map(ActionDocument::sentence).collect();
        for status in [parse(text), parse(&renamed), crowded] {
            let shown = render::status_text(&status, Colours::Off);
            let width = shown.lines().map(|line| line.chars().count()).max();
            assert!(shown.lines().count() <= 30 && width <= Some(100), "{shown}");
            let whole = render::explain_text(&status, Colours::Off).replace("\\\n", "");
            let lines = Vec::from_iter(
                whole.lines().map(|it| Vec::from_iter(it.split_whitespace()).join(" ")),
            );
            for action in &status.overview.actions {
                assert!(lines.contains(&action.words().join(" ")), "{action:?}: {whole}");
            }
        }
    }
}

#[test]
fn a_check_shows_each_member() {
    let answer = |leads: bool, alarms: Vec<Alarm>| {
        ProbeResult::Status(protocol::observation::EtcdStatus {
            leader: leads.then_some(MemberId(2)),
            term: 4,
            applied: 99,
            alarms,
            size: 4096,
            ..protocol::example::status(MemberId(2), 4_193_112)
        })
    };
    let refused = ProbeResult::Refused { why: "user name is empty".into(), quorum: None };
    let hidden = CheckDocument::new(
        vec![MemberCheckDocument::new("etcd0".into(), "https://10.0.0.1:2379".into(), &refused)],
        None,
        Vec::new(),
    );
    assert_eq!(hidden.verdict, "not-allowed");
    let rows = [
        answer(true, vec![Alarm { kind: AlarmKind::NoSpace, member: Some(MemberId(2)) }]),
        answer(false, Vec::new()),
        ProbeResult::NoAnswer,
        refused,
    ];
    let rows = rows.iter().enumerate().map(|(seat_id, answer)| {
        MemberCheckDocument::new(
            format!("etcd{seat_id}"),
            format!("https://10.0.0.{seat_id}:2379"),
            answer,
        )
    });
    let check = CheckDocument::new(rows.collect(), None, Vec::new());
    assert_eq!(check.verdict, "degraded");
    golden("check_table.txt", &render::check_text(&check));
    golden("check.json", &render::json_text(&check));
}

#[test]
fn a_policy_names_this_nodes_bucket_and_table() {
    let node = |uri, more: &[(&'static str, &'static str)]| {
        let sound = [
            ("ETCD_NAME", "etcd0"),
            ("ETCD_INITIAL_CLUSTER", "etcd0=http://127.0.0.1:2"),
            ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:1"),
            ("ETCD_DATA_DIR", "/var/lib/etcd2"),
            ("REQUORUM_INSTANCE", "i-1"),
            ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", uri),
        ];
        [&sound[..], more].concat()
    };
    let policy = |which, region, env: &[(&str, &str)]| {
        run(&["generate", "iam", which, "--account", "123456789012", "--region", region], env)
    };
    let plain = policy("agent", "eu-central-1", &node("s3://bucket/a/b", &[]));
    for resource in [
        "\"arn:aws:s3:::bucket/a/b/*\"",
        "\"arn:aws:s3:::bucket\"",
        "\"arn:aws:dynamodb:eu-central-1:123456789012:table/requorum\"",
    ] {
        assert!(plain.contains(resource), "{resource}: {plain}");
    }
    let bare = policy("operator", "cn-north-1", &node("s3://bucket", &[]));
    assert!(bare.contains("\"arn:aws-cn:s3:::bucket/") && !bare.contains("//"), "{bare}");
    let key = [("REQUORUM_S3_SSE", "aws:kms"), ("REQUORUM_S3_SSE_KMS_KEY_ID", "k-1")];
    let sealed = policy("agent-kms", "us-east-1", &node("s3://bucket/a", &key));
    assert!(sealed.contains("\"arn:aws:kms:us-east-1:123456789012:key/k-1\""), "{sealed}");
    let elsewhere = [key[0], key[1], ("REQUORUM_S3_REGION", "cn-northwest-1")];
    let china = policy("agent-kms", "cn-north-1", &node("s3://bucket/a", &elsewhere));
    for part in ["\"arn:aws-cn:kms:cn-northwest-1:", "\"s3.cn-northwest-1.amazonaws.com\""] {
        assert!(china.contains(part), "{part}: {china}");
    }
    for text in [plain, bare, sealed, china] {
        assert!(text.contains("[exit 0]") && !text.contains("${"), "{text}");
    }
    let none = policy("agent-kms", "us-east-1", &node("s3://bucket/a", &[]));
    assert!(none.contains("[exit 2]") && none.contains("KMS_KEY_ID is not set"), "{none}");
    assert!(none.contains("default KMS key") && none.contains("--kms-key"), "{none}");
    let words = [
        "generate",
        "iam",
        "agent-kms",
        "--account",
        "123456789012",
        "--region",
        "us-east-1",
        "--kms-key",
        "k-2",
    ];
    let of_bucket = run(&words, &node("s3://bucket/a", &[]));
    assert!(of_bucket.contains("\"arn:aws:kms:us-east-1:123456789012:key/k-2\""), "{of_bucket}");

    let file = tempfile::NamedTempFile::new().expect("a scratch file");
    let mut settings: Vec<(&str, &str)> = node("s3://bucket/a", &[]);
    settings.push(("REQUORUM_ENV_FILE", file.path().to_str().expect("a plain path")));
    let of = |account| run(&["generate", "iam", "--account", account], &settings);
    let unknown = of("123456789012");
    assert!(unknown.contains("[exit 2]") && unknown.contains("--region"), "{unknown}");
    fs::write(file.path(), "AWS_REGION=eu-west-1\n").expect("written");
    let dashes = of("1234-5678-9012");
    assert!(dashes.contains("dynamodb:eu-west-1:123456789012:table"), "{dashes}");
    for wrong in ["12345678901", "requorum"] {
        let refused = of(wrong);
        assert!(refused.contains("[exit 2]") && refused.contains("12 digits"), "{refused}");
    }
}

#[test]
fn the_gate_logs_what_it_ignores() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let settings = format!(
        "ETCD_NAME=a\nETCD_INITIAL_CLUSTER=a=http://127.0.0.1:2\nETCD_ADVERTISE_CLIENT_URLS=http://127.0.0.1:1\n\
         ETCD_DATA_DIR={}\nREQUORUM_STATE_DIR={}\nETCDADM_CLUSTER_SNAPSHOTS_S3_URI=s3://bucket/a\n\
         REQUORUM_INSTANCE=i-1\nREQUORUM_TABEL=x\n",
        path("data"),
        path("state")
    );
    let asked = |more: &str| {
        fs::write(path("env"), format!("{settings}{more}")).expect("written");
        // without a region no store is asked
        let env = [("REQUORUM_ENV_FILE", &*path("env")), ("AWS_EC2_METADATA_DISABLED", "true")];
        run(&["reconfigure"], &env)
    };
    let text = asked("");
    assert!(text.contains("REQUORUM_TABEL"), "{text}");
    assert!(text.contains("decided without the lock table"), "{text}");
    let text = asked("REQUORUM_LOG=error\n");
    assert!(!text.contains("WARN"), "the settings file sets the level: {text}");
}

/// The manual and the completions are checked for a few names only, because the crate clap writes the rest.
#[test]
fn manuals_completions_and_units_are_generated() {
    let man = run(&["generate", "man"], &[]);
    assert!(man.contains(".TH requorum 1") && man.contains("reconfigure"), "{man}");
    for (shell, mark) in
        [("bash", "complete -F"), ("zsh", "#compdef requorum"), ("fish", "complete -c")]
    {
        let text = run(&["generate", shell], &[]);
        assert!(text.contains(mark) && text.contains("cluster-is-healthy"), "{shell}: {text}");
    }
    let units = run(&["generate", "units"], &[]);
    assert!(units.contains("# /etc/systemd/system/requorum.service"), "{units}");
    assert!(units.contains("ExecCondition=+/opt/bin/requorum reconfigure --gate"), "{units}");
    let dir = tempfile::tempdir().expect("a scratch directory");
    run(&["generate", "man", "--into", dir.path().to_str().expect("a plain path")], &[]);
    for page in ["requorum.1", "requorum-restore.1", "requorum-snapshot-ls.1"] {
        assert!(dir.path().join(page).is_file(), "{page}");
    }
    run(&["generate", "units", "--into", dir.path().to_str().expect("a plain path")], &[]);
    let written =
        fs::read_to_string(dir.path().join("requorum.service")).expect("the unit is there");
    assert!(units.contains(written.trim()), "both ways give the same units: {written}");
}
