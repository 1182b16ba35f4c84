//! Reads and checks the settings of one node. `docs/reference/configuration.md` lists them for users.
//!
//! The input is environment variables, those of kube-aws and etcd (`ETCD_*`, `ETCDADM_*`) and `REQUORUM_*`.
//! The result is [`Settings`], or an error that names the variable. Unknown `REQUORUM_*` and `ETCDADM_*`
//! names are refused, so that a misspelt name can't disable a protection unnoticed. Values that contradict
//! each other are refused too.

mod access;
mod encryption;
mod etcd_tls;
pub(crate) mod flags;
mod identity;
mod owner;
mod at_start;
mod choices;
pub(crate) mod cluster_yaml;
mod shown;
mod sources;
mod names;
mod seats;
mod settings;
pub(crate) mod table;
mod variables;
mod tools;
mod spelling;
mod operating;
pub(crate) mod pod;
pub(crate) mod snapshots;
#[cfg(test)]
mod env_file_tests;

pub(crate) use agent_host::{
    env_file::OWN_FILE,
    etcd_file,
    pod::{api_server::ApiServer, static_pod::StaticPod},
    systemd::unit::EtcdUnit,
};
use agent_host::{etcd::config::flags::DISCOVERY, pod::files::GateFiles};
use agent_ports::store_url::{Scheme, StoreUrl};
use agent_runtime::exit::{Code, Problem, SettingError};
pub(crate) use at_start::SettingsAtStart;
use choices::{limited, number};
pub(crate) use identity::boot_id;
pub use identity::instance_or_default;
pub(crate) use operating::LISTEN;
pub(crate) use owner::{EtcdOwner, static_pod};
use protocol::{
    limits::{SLOTS_MAX, Timers},
    url::MemberUrl,
};
pub(crate) use settings::Settings;
pub(crate) use shown::{SettingDocument, shown};
use sources::Flaw;
#[cfg(test)]
use sources::environment;
pub(crate) use sources::{
    LOG, SourcedValue, SourcedValues, add_unit_settings, empty_yaml, merge_settings,
    missing_variables, stored_values, unit_of, unit_to_ask,
};
use std::path::{Path, PathBuf};
pub(crate) use variables::Environment;
use variables::{FILE_VARIABLE, required, wrong};

/// Reads the settings for a command with these flags, or for the gate. Errors name the file of `--env-file`.
///
/// # Errors
/// As [`settings_of`] or [`parse_gate_settings`].
pub(crate) fn settings_for(
    flags: &flags::Flags,
    values: &SourcedValues,
    gate: bool,
) -> Result<Settings, Problem> {
    let mut values = values.clone();
    if let Some(file) = &flags.env_file {
        values.insert(FILE_VARIABLE.into(), SourcedValue::new(file.display().to_string(), "flag"));
    }
    if gate {
        return parse_gate_settings(
            &values.into_iter().map(|(name, set)| (name, set.value)).collect(),
        );
    }
    settings_of(&values)
}

/// Reads and checks the settings of all sources. An error says where the setting is defined.
///
/// # Errors
/// As [`parse_settings`], and for a line that would be misread.
pub(crate) fn settings_of(values: &SourcedValues) -> Result<Settings, Problem> {
    refuse_flaws(values)?;
    let env = values.iter().map(|(name, set)| (name.clone(), set.value.clone())).collect();
    parse_settings(&env).map_err(|problem| {
        let Some(SettingError::Invalid(name)) = &problem.setting else { return problem };
        let next = match values.get(name) {
            None => return problem,
            Some(set) if set.origin == "flag" => "correct that command-line flag".into(),
            Some(set) if set.origin == "environment" => {
                "correct that environment variable; a unit reads it from its EnvironmentFile="
                    .into()
            }
            Some(set) => format!("correct it in {}, then start the agent again", set.place()),
        };
        problem.next(next)
    })
}

/// Whether the settings name no member, as on a workstation.
pub(crate) fn is_workstation(values: &SourcedValues) -> bool {
    !values.contains_key("ETCD_NAME")
}

/// The settings for a command that only reads the bucket, on a machine without a member. It keeps its files in `dir`.
///
/// # Errors
/// As [`settings_for`].
pub(crate) fn workstation_settings(
    flags: &flags::Flags,
    values: &SourcedValues,
    dir: &Path,
) -> Result<Settings, Problem> {
    let below = |name: &str| dir.join(name).display().to_string();
    let own = [
        ("ETCD_NAME", "workstation".into()),
        ("ETCD_INITIAL_CLUSTER", "workstation=http://127.0.0.1:1".into()),
        ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.1:2".into()),
        ("ETCD_DATA_DIR", below("data")),
        ("REQUORUM_STATE_DIR", dir.display().to_string()),
        ("REQUORUM_INSTANCE", "workstation".into()),
        ("REQUORUM_CLOUD", "off".into()),
    ];
    let mut values = values.clone();
    // other tools' variables may describe members
    values.retain(|name, _| !name.starts_with("ETCD_") && name != "REQUORUM_CLIENT_URLS");
    values.extend(own.map(|(name, value)| (name.into(), SourcedValue::new(value, "-"))));
    settings_for(flags, &values, false)
}

/// Rejects lines that would be misread.
pub(crate) fn refuse_flaws(values: &SourcedValues) -> Result<(), Problem> {
    for (name, set) in values {
        let (sentence, next) = match set.flaw {
            Some(Flaw::Comment) if spelling::refuses_comments(name) => (
                format!(
                    "{name} has a `#` in its value ({}): a trailing comment would become part of the value",
                    set.place()
                ),
                "move the comment to its own line. If the `#` is part of the value, or the cluster already runs with it, quote the whole value in the settings file",
            ),
            Some(Flaw::Ignored) => (
                format!("{} looks like a setting, but sets nothing", set.place()),
                "write NAME=value, with the name in upper case, or begin the line with `#`",
            ),
            Some(Flaw::Comment) | None => continue,
        };
        return Err(Problem::new(Code::Usage, sentence).next(next));
    }
    Ok(())
}

/// Reads and checks the settings.
///
/// # Errors
/// [`Code::Usage`](agent_runtime::exit::Code::Usage), with a sentence that names the variable.
pub(crate) fn parse_settings(env: &Environment) -> Result<Settings, Problem> {
    names::refuse_unknown(env)?;
    let settings = read(env, true)?;
    seats::check(env, &settings.seats)?;
    Ok(settings)
}

/// Reads the settings. Unless the reader calls etcd, it needs neither client URLs nor certificates.
fn read(env: &Environment, calls_etcd: bool) -> Result<Settings, Problem> {
    let name = required(env, "ETCD_NAME", "this node's name in ETCD_INITIAL_CLUSTER")?;
    let peers = pairs("ETCD_INITIAL_CLUSTER", &initial_cluster(env)?)?;
    let seats = seats::seats(env, &name, &peers, calls_etcd)?;
    let Some(seat) = seats.iter().find(|seat| seat.name == name) else {
        return Err(wrong("ETCD_NAME", &name, "one of the names in ETCD_INITIAL_CLUSTER"));
    };
    let store = store_url(env)?;
    let is_azure = store.scheme == Scheme::Azure;
    let optional =
        |key: &str, default: &str| env.get(key).cloned().unwrap_or_else(|| default.to_owned());
    let (data_dir, state_dir) = directories(env)?;
    let snapshot_keys = snapshots::keys(env)?;
    let instance = instance_or_default(env.get("REQUORUM_INSTANCE").cloned())?;
    let owner = owner::owner(env)?;
    let copied = matches!(owner, EtcdOwner::StaticPod(_)).then(|| GateFiles::tools_in(&state_dir));
    let etcd_file = env.get(etcd_file::VARIABLE).map(PathBuf::from);
    let etcd_args = optional("REQUORUM_ETCD_ARGS", "");
    // etcd ignores all flags but the one that names the file
    let etcd_args = if etcd_file.is_some() { String::new() } else { etcd_args };
    let timers = table::TIMERS.read(env)?;
    let is_set = |names: [&str; 2]| names.iter().any(|name| env.contains_key(*name));
    Ok(Settings {
        data_dir,
        state_dir,
        listen_peer_urls: optional("ETCD_LISTEN_PEER_URLS", &listen(&seat.peer_url)),
        listen_client_urls: optional("ETCD_LISTEN_CLIENT_URLS", &listen(&seat.client_url)),
        advertise_client_urls: seats::advertised(env, seat),
        bucket: store.qualified_bucket(),
        prefix: store.path.clone(),
        encryption: encryption::encryption(env, is_azure)?,
        // if the gate can't reach the bucket, it uses this machine's stored state
        s3: if calls_etcd { access::s3(env)? } else { access::s3(env).unwrap_or_default() },
        proxy: access::proxy(env),
        table: optional("REQUORUM_TABLE", "requorum"),
        names_table: env.contains_key("REQUORUM_TABLE"),
        lock: choices::lock(env, is_azure)?,
        allows_not_atomic: table::NOT_ATOMIC.read(env)?,
        owner,
        pod: pod::read(env)?,
        etcd_dir: tools::etcd_dir(env, copied),
        etcd_args: etcd_args.split_whitespace().map(ToOwned::to_owned).collect(),
        etcd_environment: etcd_environment(env),
        etcd_file,
        certificates: if calls_etcd { etcd_tls::certificates(env, &seats, seat)? } else { None },
        user: etcd_tls::user(env)?,
        cloud: identity::cloud(env, &instance, is_azure)?,
        instance,
        timers: snapshots::timed(env, limited(env, timers)?)?,
        rehearsal_interval: snapshots::rehearsals(env)?,
        incremental: table::FORMAT.read(env)?,
        export: snapshots::export(env, &snapshot_keys)?,
        snapshot_keys,
        mode: table::MODE.read(env)?,
        joins: table::JOIN.read(env)?,
        prunes: table::PRUNE.read(env)?,
        restart_means: table::RESTART_MEANS.read(env)?,
        prepares: table::PREPARE.read(env)?,
        confirms_early: !is_set(choices::CLUSTER_LIMIT),
        replaces_early: !is_set(choices::MEMBER_LIMIT) && timers == Timers::PRODUCTION,
        survivor_first: table::RESTORE.read(env)?,
        slows: table::PACE.read(env)?,
        threshold: table::THRESHOLD.read(env)?,
        min_members: number(env, "REQUORUM_MIN_MEMBERS", 1..=SLOTS_MAX as u64)?.map(|n| n as usize),
        max_loss: number(env, "REQUORUM_MAX_LOSS", 0..=u64::MAX)?,
        listen: operating::listen(env)?,
        webhook: operating::webhook(env)?,
        keep_old: operating::keep_old(env)?,
        hold: env.get("REQUORUM_HOLD").cloned(),
        seats,
        name,
    })
}

/// The list of members. Adding it beside discovery would keep etcd from starting.
fn initial_cluster(env: &Environment) -> Result<String, Problem> {
    required(env, "ETCD_INITIAL_CLUSTER", "name=peer-url,...").map_err(|problem| {
        let Some(name) = DISCOVERY.iter().find(|name| env.contains_key(**name)) else { return problem };
        problem.because("the agent does not use discovery, and etcd refuses to start with both settings").next(format!(
            "in etcd's configuration, replace {name} with ETCD_INITIAL_CLUSTER (or the equivalent flags or keys); \
             `etcdctl member list` shows the names and peer URLs. A member that has data uses neither setting"
        ))
    })
}

/// Reads the settings for the gate of etcd's unit. If the settings are wrong, it reads only those that the
/// gate needs, so that a misspelt name does not keep etcd down (`docs/protocol/starting-etcd.md#boot-rule`).
///
/// # Errors
/// Those of the settings that the gate needs: which member this is, and where its data and its records are.
pub(crate) fn parse_gate_settings(env: &Environment) -> Result<Settings, Problem> {
    parse_settings(env).or_else(|problem| {
        let needed: Environment = env
            .iter()
            .filter(|(name, _)| names::is_needed_by_gate(name))
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        let settings = read(&needed, false)?;
        tracing::warn!("the gate ignores a setting that it does not need: {}", problem.sentence);
        Ok(settings)
    })
}

/// The machine's id, unless it is the default, which a gate in a container finds by itself.
pub(crate) fn named_instance(settings: &Settings) -> Option<&str> {
    let is_default = instance_or_default(None).is_ok_and(|default| default == settings.instance);
    (!is_default).then_some(&settings.instance.0)
}

/// The state directory. It is read apart from the other settings, because a command to a running agent needs
/// nothing else and must not fail because of them.
pub(crate) fn state_dir(env: &Environment) -> PathBuf {
    env.get("REQUORUM_STATE_DIR").map_or("/var/lib/requorum", String::as_str).into()
}

/// The data directory and the state directory. Fence markers are stored in both (`docs/protocol.md#fencing`).
/// A state directory inside the data directory would be lost with it, so that is refused.
fn directories(env: &Environment) -> Result<(PathBuf, PathBuf), Problem> {
    let data = PathBuf::from(required(env, "ETCD_DATA_DIR", "etcd's data directory")?);
    let state = state_dir(env);
    for (key, dir) in [("ETCD_DATA_DIR", &data), ("REQUORUM_STATE_DIR", &state)] {
        let climbs = dir.components().any(|part| part == std::path::Component::ParentDir);
        if !dir.is_absolute() || climbs {
            return Err(wrong(key, &dir.display().to_string(), "an absolute path without `..`"));
        }
    }
    if state.starts_with(&data) {
        let wanted = "a directory on the root disk, outside ETCD_DATA_DIR";
        return Err(wrong("REQUORUM_STATE_DIR", &state.display().to_string(), wanted));
    }
    Ok((data, state))
}

/// The default URL at which etcd listens: the advertised one. etcd can't listen at a name, so that becomes all
/// addresses, unless it is a name of loopback.
fn listen(advertised: &str) -> String {
    let url = MemberUrl::new(advertised).with_port();
    let host = match url.ip() {
        Some(_) => url.host,
        None if url.is_localhost() => "127.0.0.1",
        None => "0.0.0.0",
    };
    MemberUrl { host, ..url }.to_string()
}

/// Parses `name=url,name=url`, and keeps the order.
fn pairs(key: &str, text: &str) -> Result<Vec<(String, String)>, Problem> {
    let pair = |part: &str| {
        let (name, url) = part.trim().split_once('=')?;
        let valid = !name.is_empty() && MemberUrl::new(url).is_http();
        valid.then(|| (name.to_owned(), url.trim_end_matches('/').to_owned()))
    };
    let parsed: Option<Vec<_>> = text.split(',').map(pair).collect();
    let parsed = parsed.ok_or_else(|| wrong(key, text, "name=http(s)://host:port,..."))?;
    let names: std::collections::BTreeSet<_> = parsed.iter().map(|(name, _)| name).collect();
    let urls: std::collections::BTreeSet<_> = parsed.iter().map(|(_, url)| url).collect();
    if names.len() != parsed.len() || urls.len() != parsed.len() || parsed.len() > SLOTS_MAX {
        return Err(wrong(key, text, &format!("1 to {SLOTS_MAX} different names and URLs")));
    }
    Ok(parsed)
}

/// The pod, for code that must work although other settings are wrong or missing, as before `pod prepare` has written them.
pub(crate) fn pod_of(values: &SourcedValues) -> Option<pod::Pod> {
    pod::read(&values.iter().map(|(name, set)| (name.clone(), set.value.clone())).collect()).ok()?
}

/// Refuses a `--from` that is empty, is a URL of no supported store, or has a SAS token: plans and the history keep that value.
pub(crate) fn check_source(from: &str) -> Result<(), Problem> {
    if from.is_empty() {
        return Err(Problem::new(Code::Usage, "--from is empty").next("requorum snapshot ls"));
    }
    if StoreUrl::has_token(from) {
        let problem = Problem::new(Code::Usage, "--from has a `?`, as before a SAS token");
        return Err(problem.next(variables::MOVE_THE_TOKEN));
    }
    let is_url = from.split_once("://").is_some_and(|(scheme, _)| !scheme.contains('/'));
    if is_url && StoreUrl::parse(from).is_none() {
        let problem = Problem::new(Code::Usage, "--from is a URL, but neither s3:// nor az://");
        return Err(problem.next("download the snapshot, and name that file"));
    }
    Ok(())
}

fn store_url(env: &Environment) -> Result<StoreUrl, Problem> {
    let (key, form) = ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "s3://bucket/prefix");
    let uri = required(env, key, form)?;
    // The value is not quoted, because that part is a secret.
    if StoreUrl::has_token(&uri) {
        let problem = variables::invalid(key, format!("{key} has a `?`, as before a SAS token"));
        return Err(problem.next(variables::MOVE_THE_TOKEN));
    }
    if uri.starts_with("gs://") {
        let wanted = "another store than Google Cloud Storage, whose S3 API ignores the conditions of writes";
        return Err(wrong(key, &uri, wanted));
    }
    let url = StoreUrl::parse(&uri).filter(|it| !it.bucket.is_empty());
    let url = url.ok_or_else(|| wrong(key, &uri, &format!("{form} or az://container/prefix")))?;
    let is_odd = |it: char| !matches!(it, 'a'..='z' | '0'..='9' | '-');
    if url.scheme == Scheme::Azure && (url.bucket.contains(is_odd) || url.path.contains("//")) {
        return Err(wrong(
            key,
            &uri,
            "a container of lower-case letters, digits and `-`, and a prefix without `//`",
        ));
    }
    // A directory bucket lists only prefixes that end in a slash.
    if url.bucket.ends_with("--x-s3") {
        return Err(wrong(key, &uri, "a general purpose bucket, not a directory bucket"));
    }
    Ok(url)
}

/// The variables that etcd reads. `ETCDCTL_*` and `ETCDADM_*` are for other programs.
fn etcd_environment(env: &Environment) -> Vec<(String, String)> {
    let of_etcd = env.iter().filter(|(name, _)| name.starts_with("ETCD_"));
    of_etcd.map(|(name, value)| (name.clone(), value.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid() -> Environment {
        let pairs = [
            ("ETCD_NAME", "etcd1"),
            ("ETCD_INITIAL_CLUSTER", "etcd1=http://127.0.0.2:2380,etcd0=http://127.0.0.1:2380"),
            ("ETCD_DATA_DIR", "/var/lib/etcd"),
            ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.2:2379"),
            ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "s3://bucket/a/b/"),
            ("REQUORUM_ETCD_DIR", "/usr/bin"),
            ("REQUORUM_INSTANCE", "i-1"),
        ];
        pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn seats_have_the_same_numbers_on_every_node() {
        let settings = parse_settings(&valid()).expect("sound");
        assert_eq!(settings.seats[0].name, "etcd0");
        assert_eq!(settings.seats[0].client_url, "http://127.0.0.1:2379");
        assert_eq!((settings.bucket.as_str(), settings.prefix.as_str()), ("bucket", "a/b"));
        assert_eq!(settings.timers, Timers::PRODUCTION);
    }

    #[test]
    fn a_limit_that_is_set_applies_even_if_it_is_the_default() {
        let is_early_with = |name: &str, value: &str| {
            let mut env = valid();
            env.insert(name.into(), value.into());
            parse_settings(&env).expect("sound").replaces_early
        };
        assert!(is_early_with("REQUORUM_TIMERS", "production"));
        assert_eq!(choices::MEMBER_LIMIT.map(|name| is_early_with(name, "600")), [false; 2]);
        assert!(!is_early_with("REQUORUM_TIMERS", "quick"));
    }

    #[test]
    fn an_error_names_the_wrong_variable() {
        let cases = [
            ("ETCD_NAME", "etcd9"),
            ("ETCD_INITIAL_CLUSTER", "etcd1=ftp://x"),
            ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "bucket/a"),
            ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "gs://bucket/a"),
            ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "az://container/a?sig=1"),
            ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "az://container@account/a"),
            ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "az://container/a//b"),
            ("ETCDADM_CLUSTER_SNAPSHOTS_S3_URI", "s3://bucket--use1-az4--x-s3/a"),
            ("ETCD_INITIAL_CLUSTER", "etcd1=http://127.0.0.1:1,etcd0=http://127.0.0.1:1"),
            ("ETCD_DATA_DIR", "data"),
            ("ETCD_DATA_DIR", "/var/lib/../etcd"),
            ("REQUORUM_STATE_DIR", "/var/lib/etcd/requorum"),
            ("REQUORUM_TIMERS", "fast"),
            ("REQUORUM_MODE", "yes"),
            ("REQUORUM_THRESHOLD", "half"),
            ("REQUORUM_RESTART_MEANS", "yes"),
            ("REQUORUM_PACE", "slow"),
            ("REQUORUM_PREPARE", "always"),
            ("REQUORUM_RESTORE", "survivor"),
            ("REQUORUM_REHEARSAL_INTERVAL", "8d"),
            ("REQUORUM_MIN_MEMBERS", "0"),
            ("REQUORUM_MAX_LOSS", "-1"),
        ];
        for (key, value) in cases {
            let mut env = valid();
            env.insert(key.into(), value.into());
            let problem = parse_settings(&env).expect_err(key);
            assert!(problem.sentence.contains(key) && problem.code == Code::Usage, "{problem}");
            assert_eq!(problem.setting, Some(SettingError::Invalid(key.into())));
        }
    }

    #[test]
    fn members_without_urls_of_their_own_are_refused_by_the_agent_alone() {
        let (mine, list, all) =
            ("ETCD_ADVERTISE_CLIENT_URLS", "ETCD_INITIAL_CLUSTER", "REQUORUM_CLIENT_URLS");
        let cases = [
            (mine, "http://10.0.0.1", mine),
            (mine, "ftp://127.0.0.2:2379", mine),
            (mine, "http://127.0.0.2:2379/etcd", mine),
            (mine, "http://127.0.0.2:2379 http://127.0.0.3:2379", mine),
            (list, "etcd1=http://127.0.0.2:2380 etcd0=http://127.0.0.1:2380", list),
            (list, "etcd1=http://127.0.0.2:2380,etcd0=http://127.0.0.1:2380/x", list),
            (list, "etcd1=http://127.0.0.2:2380,etcd0=http://127.0.0.2:2381", mine),
            (list, "etcd1=http://127.0.0.2:2380,etcd0=http://127.0.0.1:2379", mine),
            (all, "etcd1=http://127.0.0.2:1,etcd0=http://127.0.0.1:99999", all),
            (all, "etcd1=http://127.0.0.2:1", all),
            (all, "127.0.0.2:1", all),
        ];
        for (key, value, named) in cases {
            let mut env = valid();
            env.insert(key.into(), value.into());
            let problem = parse_settings(&env).expect_err(value);
            assert!(problem.sentence.starts_with(named), "{problem}");
            assert!(parse_gate_settings(&env).is_ok(), "{key}={value} keeps etcd down");
        }
        for valid_url in ["http://[fe80::1%25eth0]:2379", "http://etcd_1.b-c:2379/"] {
            let mut env = valid();
            env.insert(mine.into(), valid_url.into());
            assert_eq!(parse_settings(&env).err(), None, "{valid_url}");
        }
    }

    #[test]
    fn client_urls_may_name_more_members_and_need_no_port() {
        for list in [
            "etcd1=http://a:1,etcd0=http://b:1,etcd9=http://c:1",
            "etcd1=https://a.example.com,etcd0=https://[::1]",
        ] {
            let mut env = valid();
            env.insert("REQUORUM_CLIENT_URLS".into(), list.into());
            env.insert("ETCDCTL_CACERT".into(), "/ca.pem".into());
            let settings = parse_settings(&env).expect(list);
            assert_eq!(settings.seats.len(), 2, "{list}");
            assert!(list.contains(&settings.seats[1].client_url), "{list}");
        }
    }

    #[test]
    fn a_configuration_file_of_etcd_replaces_its_variables() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("etcd.yml");
        let read = |text: &str, set: &[(&str, &str)]| {
            std::fs::write(&file, text).expect("written");
            let mut env = valid();
            env.retain(|name, _| {
                !["ETCD_NAME", "ETCD_ADVERTISE_CLIENT_URLS"].contains(&name.as_str())
            });
            env.insert("ETCD_CONFIG_FILE".into(), file.display().to_string());
            env.insert("ETCD_QUOTA_BACKEND_BYTES".into(), "1".into());
            env.extend(set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
            let process = env.into_iter().map(|(key, value)| (key.into(), value.into()));
            let env = environment(&flags::Flags::default(), process)?;
            parse_settings(&env)
        };
        let text =
            "name: etcd0\ndata-dir: /var/lib/etcd/\nadvertise-client-urls: http://127.0.0.1:1\n";
        let settings = read(text, &[]).expect("sound");
        assert_eq!(settings.name, "etcd0");
        assert_eq!(settings.seats[0].client_url, "http://127.0.0.1:1");
        assert_eq!(settings.etcd_file, Some(file.clone()));
        assert_eq!(settings.listen_client_urls, "http://localhost:2379", "etcd's default");
        let quota = |(name, _): &(String, String)| name == "ETCD_QUOTA_BACKEND_BYTES";
        assert!(!settings.etcd_environment.iter().any(quota), "etcd ignores it");
        let own = [("ETCD_NAME", "etcd1"), ("ETCD_ADVERTISE_CLIENT_URLS", "http://127.0.0.2:1")];
        let settings = read(text, &own).expect("sound");
        assert_eq!(settings.name, "etcd1", "the file may be out of date");
        let other = read("data-dir: /srv/etcd\n", &[]).expect_err("another directory");
        assert!(other.sentence.contains("/srv/etcd"), "{other}");
        let none = read("name: etcd0\n", &[]).expect_err("no directory");
        assert!(none.sentence.contains("data-dir"), "{none}");
        let args = format!("--snapshot-count=1 --config-file {}", file.display());
        let by_flag = [("ETCD_CONFIG_FILE", ""), ("REQUORUM_ETCD_ARGS", args.as_str())];
        let settings = read(text, &by_flag).expect("sound");
        assert_eq!((settings.name.as_str(), settings.etcd_args.len()), ("etcd0", 0));
    }

    #[test]
    fn the_gate_needs_no_way_to_call_etcd() {
        let mine = ("ETCD_ADVERTISE_CLIENT_URLS", "https://127.0.0.2:2379");
        let (ca, misspelt) = (("ETCDCTL_CACERT", "/ca.pem"), ("REQUORUM_TABEL", "t"));
        let endpoints = "http://127.0.0.2:2379,http://127.0.0.1:2379";
        for set in [
            &[mine][..],
            &[mine, ("ETCDCTL_CACERT", "ca.pem")],
            &[mine, ca, ("ETCDCTL_CERT", "/cert.pem")],
            &[mine, ca, ("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379")],
            &[mine, ca, ("REQUORUM_CLIENT_URLS", "etcd1=https://a:1,etcd0=http://b:1")],
            &[misspelt, ("ETCD_ENDPOINTS", endpoints)],
            &[misspelt, ("ETCD_ENDPOINTS", "http://127.0.0.2:2379")],
            &[],
        ] {
            let mut env = valid();
            env.remove("ETCD_ADVERTISE_CLIENT_URLS");
            env.extend(set.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
            assert!(parse_settings(&env).is_err(), "an agent starts with {set:?}");
            let settings = parse_gate_settings(&env);
            assert!(settings.is_ok(), "{set:?} keeps etcd down: {settings:?}");
        }
    }

    #[test]
    fn wrong_settings_for_the_stores_do_not_keep_etcd_down() {
        for (key, value) in [
            ("REQUORUM_LOCK", "dynamo"),
            ("REQUORUM_LOCK_NOT_ATOMIC", "yes"),
            ("REQUORUM_S3_ACCESS_KEY_ID", "without a secret"),
        ] {
            let mut env = valid();
            env.insert(key.into(), value.into());
            assert!(parse_settings(&env).expect_err(key).sentence.contains(key));
            assert!(parse_gate_settings(&env).is_ok(), "{key}={value} keeps etcd down");
        }
        let mut env = valid();
        for (key, value) in
            [("REQUORUM_MODE", "x"), ("REQUORUM_S3_REGION", "r"), ("REQUORUM_HTTPS_PROXY", "p:1")]
        {
            env.insert(key.into(), value.into());
        }
        let settings = parse_gate_settings(&env).expect("the gate goes on");
        assert!(settings.s3.region.is_some() && settings.proxy.is_some());
    }

    #[test]
    fn each_form_of_a_client_url_gives_its_listen_address_and_tls_name() {
        for (url, listen, advertise, name) in [
            ("localhost:2379", "127.0.0.1:2379", "localhost:2379", "localhost"),
            ("a.LocalHost:1", "127.0.0.1:1", "a.LocalHost:1", "a.LocalHost"),
            ("[fd00::1]", "[fd00::1]:443", "[fd00::1]:443", "fd00::1"),
            ("[fd00::1]:2379", "[fd00::1]:2379", "[fd00::1]:2379", "fd00::1"),
            ("10.0.0.1", "10.0.0.1:443", "10.0.0.1:443", "10.0.0.1"),
            ("a.example", "0.0.0.0:443", "a.example:443", "a.example"),
        ] {
            let mut env = valid();
            env.remove("ETCD_ADVERTISE_CLIENT_URLS");
            env.insert("ETCDCTL_CACERT".into(), "/ca".into());
            env.insert(
                "REQUORUM_CLIENT_URLS".into(),
                format!("etcd1=https://{url},etcd0=https://b"),
            );
            let settings = parse_settings(&env).expect(url);
            assert_eq!(settings.listen_client_urls, format!("https://{listen}"));
            assert_eq!(settings.advertise_client_urls, format!("https://{advertise}"));
            assert_eq!(settings.certificates.expect("TLS").host, name);
        }
    }

    #[test]
    fn etcd_listens_at_addresses_only() {
        assert_eq!(listen("https://etcd0.internal:2380"), "https://0.0.0.0:2380");
        assert_eq!(listen("http://10.0.0.1:2380"), "http://10.0.0.1:2380");
        assert_eq!(listen("http://[::1]:2380"), "http://[::1]:2380");
    }
}
