//! Merges the settings from flags, the process's environment, environment files and `cluster.yaml`.
//!
//! The first source that sets a name wins, in this order. An empty value counts as not set, as for etcd and
//! systemd. What the gate wrote for an earlier start of etcd is ignored: systemd passes it on to the gate of
//! the next start too. If etcd has a configuration file, etcd's settings come from there alone, as for etcd.

use super::{
    cluster_yaml,
    flags::Flags,
    owner::{self, EtcdOwner, MEMBER_FILE},
    spelling,
    table::{self, SETTINGS},
};
use crate::config::variables::{Environment, FILE_VARIABLE};
use agent_aws::azure;
use agent_host::{
    env_file::{self, Assignment, EnvFileError, OWN_FILE},
    etcd::config::flags as etcd_flags,
    etcd_file,
    process::etcd_settings::variable,
    systemd::unit::EtcdUnit,
};
use agent_ports::limits;
use agent_runtime::exit::{Code, Problem};
use std::{
    collections::BTreeMap,
    ffi::OsString,
    fmt,
    io::ErrorKind,
    os::unix::fs::FileTypeExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

/// Where kube-aws writes the variables of etcd and its tools.
const ENV_FILE: &str = "/var/run/coreos/etcdadm-environment";
/// Where kube-aws writes the variables of etcd alone.
const ETCD_FILE: &str = "/etc/etcd-environment";
/// The gate writes this variable too, but its value is a valid list of all members until this one is renamed.
const SEATS: &str = "ETCD_INITIAL_CLUSTER";

/// The texts of environment files that are pipes.
static PIPES: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());
/// Passes such a text on if the program starts itself again.
const PIPED: &str = "_REQUORUM_PIPED";

/// Which log lines are written.
pub(crate) const LOG: &str = "REQUORUM_LOG";

/// Variables that determine with which identity AWS is called.
const IDENTITY: [&str; 12] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_PROFILE",
    "AWS_CONFIG_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_ROLE_ARN",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];

/// A setting and its source.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct SourcedValue {
    /// The value. It may be a password.
    pub(crate) value: String,
    /// `flag`, `environment`, the path of the file, or the name of etcd's unit.
    pub(crate) origin: String,
    /// The line in that file.
    pub(crate) line: Option<usize>,
    /// Why it would be misread, if so.
    pub(super) flaw: Option<Flaw>,
}

/// Why a line of an environment file would be misread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// A trailing comment becomes part of the value.
    Comment,
    /// It looks like a setting, and sets nothing.
    Ignored,
}

impl SourcedValue {
    /// A value that is from no file.
    pub(crate) fn new(value: String, origin: &str) -> Self {
        Self { value, origin: origin.into(), line: None, flaw: None }
    }

    /// `FILE:LINE`, or what else its origin is.
    pub(crate) fn place(&self) -> String {
        self.line.map_or_else(|| self.origin.clone(), |line| format!("{}:{line}", self.origin))
    }
}

impl fmt::Debug for SourcedValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourcedValue").field("origin", &self.origin).finish_non_exhaustive()
    }
}

/// Settings by their names, each with its source.
pub(crate) type SourcedValues = BTreeMap<String, SourcedValue>;

impl Flags {
    /// The variables that give a child process the same settings as these flags.
    pub(crate) fn as_environment(&self) -> Vec<(String, String)> {
        let file = self.env_file.iter().map(|it| (FILE_VARIABLE.into(), it.display().to_string()));
        self.variables().chain(file).collect()
    }

    /// The flags that were given, by the names of their variables.
    pub(crate) fn variables(&self) -> impl Iterator<Item = (String, String)> {
        SETTINGS.iter().filter_map(|row| {
            Some((row.name.to_owned(), spelling::usual(row.name, row.flag?(self).clone()?)))
        })
    }
}

/// The merged settings without their sources.
#[cfg(test)]
pub(super) fn environment(
    flags: &Flags,
    process: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Environment, Problem> {
    let all = merge_settings(flags, process, true)?;
    Ok(all.into_iter().map(|(name, sourced)| (name, sourced.value)).collect())
}

/// Merges the settings of all sources. If `strict` is false, a wrong `cluster.yaml` or configuration file of
/// etcd is ignored: the gate needs this, because such a file must not keep etcd down.
///
/// # Errors
/// [`Code::Usage`]: a setting is not UTF-8, a file that the user named does not exist, or a file can't be
/// read.
pub(crate) fn merge_settings(
    flags: &Flags,
    process: impl Iterator<Item = (OsString, OsString)>,
    strict: bool,
) -> Result<SourcedValues, Problem> {
    let mut variables = variables(process)?;
    // the files may also set `PATH` and the like, but those are meant for units
    let files = values_in_files(flags, &variables, |name| {
        is_setting(&name.to_ascii_uppercase()) || is_for_cloud(name) || table::find(name).is_some()
    })?;
    let find = |name: &str| variables.get(name).or_else(|| Some(&files.get(name)?.value)).cloned();
    let member_file = find(MEMBER_FILE.0).unwrap_or_else(|| MEMBER_FILE.1.to_owned());
    let yaml = find("REQUORUM_CLUSTER_YAML");
    let own_name = find("ETCD_NAME");
    for (name, Assignment { value, .. }) in read(Path::new(&member_file), false)? {
        let Some(value) = value else { continue };
        let is_listed =
            |own: &String| value.split(',').any(|it| it.starts_with(&format!("{own}=")));
        let is_valid = name == SEATS && own_name.as_ref().is_none_or(is_listed);
        if !is_valid && variables.get(&name) == Some(&value) {
            variables.remove(&name);
        }
    }
    let mut all = SourcedValues::new();
    flags.variables().for_each(|(name, value)| add(&mut all, name, value, "flag"));
    for (name, value) in variables {
        // systemd passes the files' values on as variables, and only the file shows whether a `#` was quoted
        let set = SourcedValue::new(spelling::usual(&name, value), "environment");
        let has_comment = set.value.contains(" #") || set.value.contains("\t#");
        let in_file = files.get(&name).filter(|file| file.value == set.value);
        let flaw = in_file.map_or_else(|| has_comment.then_some(Flaw::Comment), |file| file.flaw);
        let set =
            in_file.filter(|_| flaw.is_some()).cloned().unwrap_or(SourcedValue { flaw, ..set });
        all.entry(name).or_insert(set);
    }
    for (name, value) in files.into_iter().filter(|(name, _)| !is_for_cloud(name)) {
        all.entry(name).or_insert(value);
    }
    let (file, must) = (yaml.as_deref().unwrap_or(cluster_yaml::FILE), yaml.is_some());
    let text = text_of(Path::new(file), must, "REQUORUM_CLUSTER_YAML=FILE");
    let settings = text.and_then(|text| {
        let text = text.unwrap_or_default();
        Ok((cluster_yaml::settings(Path::new(file), &text)?, text))
    });
    match settings {
        Ok((settings, text)) => {
            for (name, value) in settings {
                let line = cluster_yaml::line_of(&text, &name);
                add_sourced(
                    &mut all,
                    name,
                    SourcedValue { line, ..SourcedValue::new(value, file) },
                );
            }
        }
        Err(problem) if strict => return Err(problem),
        Err(problem) => {
            tracing::warn!("the gate ignores {file}: {}", problem.sentence);
        }
    }
    match add_etcd_file(&mut all) {
        Err(problem) if strict => return Err(problem),
        Err(problem) => tracing::warn!("the gate ignores it: {}", problem.sentence),
        Ok(()) => {}
    }
    Ok(all)
}

/// A warning if `cluster.yaml` exists and is empty. After a failed download, for example, restores would be automatic
/// although the real file disables them.
pub(crate) fn empty_yaml(all: &SourcedValues) -> Option<Problem> {
    let file = all.get("REQUORUM_CLUSTER_YAML").map_or(cluster_yaml::FILE, |set| &set.value);
    let path = Some(Path::new(file)).filter(|path| path.is_file())?; // a pipe was read already
    cluster_yaml::is_empty(&limits::read_text(path).ok()?).then(|| {
        Problem::new(
            Code::Usage,
            format!("{file} is empty, so other settings and the defaults apply"),
        )
        .next("restore its content, or remove the file and any REQUORUM_CLUSTER_YAML that names it")
    })
}

/// etcd's unit, if the settings don't say which member this is: then the unit does.
pub(crate) fn unit_to_ask(all: &SourcedValues) -> Option<EtcdUnit> {
    let needed = ["ETCD_NAME", "ETCD_DATA_DIR", "ETCD_INITIAL_CLUSTER"];
    if needed.iter().all(|name| all.contains_key(*name)) {
        return None;
    }
    unit_of(all).ok()
}

/// etcd's unit, as the settings name it.
pub(crate) fn unit_of(all: &SourcedValues) -> Result<EtcdUnit, Problem> {
    let env: Environment =
        all.iter().map(|(name, set)| (name.clone(), set.value.clone())).collect();
    let EtcdOwner::Systemd(unit) = owner::owner(&env)? else {
        return Err(Problem::new(Code::Usage, "REQUORUM_SERVICE is not `systemd`"));
    };
    Ok(unit)
}

/// All variables in the environment files that the agent's unit reads.
pub(crate) fn stored_values() -> Result<SourcedValues, Problem> {
    values_in_files(&Flags::default(), &Environment::new(), |_| true)
}

/// Adds what the unit sets for etcd, and the other settings don't.
///
/// # Errors
/// As for [`merge_settings`], if the unit names a configuration file.
pub(crate) fn add_unit_settings(
    all: &mut SourcedValues,
    unit: &str,
    settings: Vec<(String, String)>,
) -> Result<(), Problem> {
    settings.into_iter().for_each(|(name, value)| add(all, name, value, unit));
    add_etcd_file(all)
}

/// Replaces etcd's settings by those in its configuration file, if it has one.
fn add_etcd_file(all: &mut SourcedValues) -> Result<(), Problem> {
    name_etcd_file(all);
    let Some(file) = all.get(etcd_file::VARIABLE).map(|set| set.value.clone()) else {
        return Ok(());
    };
    let path = Path::new(&file);
    let text = text_of(path, true, "ETCD_CONFIG_FILE=FILE")?.unwrap_or_default();
    let wrong = |what: String, next: String| Problem::new(Code::Usage, what).next(next);
    let found = etcd_file::settings(&text).map_err(|why| {
        wrong(format!("{file}, which etcd reads, is invalid: {why}"), format!("correct {file}"))
    })?;
    let data_dir = found.iter().find(|(name, _)| name == "data-dir").map(|(_, dir)| dir.as_str());
    let Some(data_dir) = data_dir else {
        let what = format!("{file}, which etcd reads, has no `data-dir`");
        return Err(wrong(what, format!("add etcd's data directory to {file}")));
    };
    // an agent that checks a different directory than etcd uses would consider the member lost
    let other = all.get("ETCD_DATA_DIR").map(|set| set.value.clone());
    if let Some(other) = other.filter(|other| !etcd_flags::is_data_dir(data_dir, Path::new(other)))
    {
        let place = env_file::place(path, "ETCD_DATA_DIR");
        return Err(wrong(
            format!(
                "{place} has `data-dir: {data_dir}`, but ETCD_DATA_DIR is {other}, which etcd ignores because of that file"
            ),
            "remove ETCD_DATA_DIR, or make them the same".to_owned(),
        ));
    }
    all.retain(|name, _| !name.starts_with("ETCD_") || etcd_file::is_for_agent(name));
    for (name, value) in found {
        let (name, set) = (variable(&name), SourcedValue::new(value, &file));
        let line = env_file::line_of(&text, &name);
        add_sourced(all, name, SourcedValue { line, ..set });
    }
    Ok(())
}

/// Names etcd's configuration file by its variable, if a flag in `REQUORUM_ETCD_ARGS` does.
fn name_etcd_file(all: &mut SourcedValues) {
    let env: Environment =
        all.iter().map(|(name, set)| (name.clone(), set.value.clone())).collect();
    let Some(args) = all.get("REQUORUM_ETCD_ARGS").cloned() else { return };
    if owner::owner(&env) != Ok(EtcdOwner::Exec) {
        return; // they are for an etcd that the agent starts itself
    }
    let words: Vec<String> = args.value.split_whitespace().map(ToOwned::to_owned).collect();
    let flags = etcd_flags::flags(&words);
    let file = flags.iter().rev().find(|flag| flag.name == "config-file");
    if let Some(value) = file.and_then(|flag| flag.value) {
        let sourced = SourcedValue { value: value.to_owned(), ..args.clone() };
        all.insert(etcd_file::VARIABLE.to_owned(), sourced);
    }
}

/// Whether the client of a store reads this variable by itself.
pub(super) fn is_for_cloud(name: &str) -> bool {
    name.starts_with("AWS_") || name.starts_with("AZURE_")
}

/// The variables of AWS and Azure, and `REQUORUM_LOG`, if the environment files set them and the process does not. They
/// have to be added to the process, because the clients and the log read only its variables. If the process
/// sets any variable that determines the identity, such as a profile, none of those is taken from a file.
///
/// # Errors
/// A file can't be read.
pub(crate) fn missing_variables(
    flags: &Flags,
    process: impl Iterator<Item = (OsString, OsString)>,
) -> Result<Environment, Problem> {
    let variables = variables(process)?;
    let is_chosen = |name: &str| {
        let mut all = [&IDENTITY[..], &azure::IDENTITY[..]].into_iter();
        all.any(|names| names.contains(&name) && names.iter().any(|it| variables.contains_key(*it)))
    };
    let files = values_in_files(flags, &variables, |name| {
        name == LOG || (is_for_cloud(name) && !is_chosen(name))
    })?;
    let missing = files.into_iter().filter(|(name, _)| !variables.contains_key(name));
    let mut missing: Environment = missing.map(|(name, sourced)| (name, sourced.value)).collect();
    if !missing.is_empty() {
        let pipes = PIPES.lock().unwrap_or_else(PoisonError::into_inner);
        missing.extend(pipes.values().map(|text| (PIPED.to_owned(), text.clone())));
    }
    Ok(missing)
}

/// The values of the wanted names in the environment files.
fn values_in_files(
    flags: &Flags,
    variables: &Environment,
    wanted: impl Fn(&str) -> bool,
) -> Result<SourcedValues, Problem> {
    let asked = flags.env_file.clone().or_else(|| variables.get(FILE_VARIABLE).map(PathBuf::from));
    let must = asked.is_some();
    let usual = [OWN_FILE, ENV_FILE, ETCD_FILE].map(PathBuf::from);
    let mut files = SourcedValues::new();
    for file in asked.map_or_else(|| usual.to_vec(), |file| vec![file]) {
        if must {
            keep_if_piped(&file, variables)?;
        }
        for (name, Assignment { value, line, has_comment }) in read(&file, must)? {
            let set = |value| SourcedValue {
                line: Some(line),
                ..SourcedValue::new(value, &file.display().to_string())
            };
            let upper = name.to_ascii_uppercase();
            let is_ours = upper.starts_with("REQUORUM_") || upper.starts_with("ETCDADM_");
            match value.filter(|_| env_file::is_name(&name) && (!is_ours || upper == name)) {
                _ if !wanted(&name) => {}
                Some(value) => {
                    add_sourced(
                        &mut files,
                        name,
                        SourcedValue { flaw: has_comment.then_some(Flaw::Comment), ..set(value) },
                    );
                }
                // under a name that no setting has, and without the line's text, which may be a secret
                None if is_ours => drop(files.insert(
                    format!("{}:{line}", file.display()),
                    SourcedValue { flaw: Some(Flaw::Ignored), ..set(String::new()) },
                )),
                None => {}
            }
        }
    }
    Ok(files)
}

/// Reads a file that can be read only once, such as `--env-file <(...)`, and keeps its text.
fn keep_if_piped(file: &Path, variables: &Environment) -> Result<(), Problem> {
    let is_kept = PIPES.lock().unwrap_or_else(PoisonError::into_inner).contains_key(file);
    if is_kept
        || !file
            .metadata()
            .is_ok_and(|found| found.file_type().is_fifo() || found.file_type().is_socket())
    {
        return Ok(());
    }
    let text = match variables.get(PIPED) {
        Some(text) => text.clone(),
        None => text_of(file, true, "--env-file FILE")?.unwrap_or_default(),
    };
    PIPES.lock().unwrap_or_else(PoisonError::into_inner).insert(file.to_owned(), text);
    Ok(())
}

fn add(all: &mut SourcedValues, name: String, value: String, origin: &str) {
    add_sourced(all, name, SourcedValue::new(value, origin));
}

/// Adds a value in its usual spelling, unless it is empty or an earlier source has set the name.
fn add_sourced(all: &mut SourcedValues, name: String, set: SourcedValue) {
    if !set.value.trim().is_empty() {
        let value = spelling::usual(&name, set.value);
        all.entry(name).or_insert(SourcedValue { value, ..set });
    }
}

/// The variables of the process.
fn variables(process: impl Iterator<Item = (OsString, OsString)>) -> Result<Environment, Problem> {
    let mut all = Environment::new();
    for (name, value) in process {
        let Ok(name) = name.into_string() else { continue }; // not a setting: their names are ASCII
        match value.into_string() {
            Ok(value) if !value.trim().is_empty() => drop(all.insert(name, value)),
            Ok(_) => {}
            Err(_) if is_setting(&name) => {
                return Err(Problem::new(Code::Usage, format!("{name} is not valid UTF-8"))
                    .next(format!("set {name} again")));
            }
            Err(_) => {}
        }
    }
    Ok(all)
}

pub(super) fn is_setting(name: &str) -> bool {
    ["ETCD_", "ETCDADM_", "ETCDCTL_", "REQUORUM_"].iter().any(|prefix| name.starts_with(prefix))
}

/// The lines of an environment file. Unless it `must` exist, a missing file has none.
fn read(path: &Path, must: bool) -> Result<BTreeMap<String, Assignment>, Problem> {
    let piped = PIPES.lock().unwrap_or_else(PoisonError::into_inner).get(path).cloned();
    let text = if piped.is_some() { piped } else { text_of(path, must, "--env-file FILE")? };
    env_file::assignments(&text.unwrap_or_default()).map_err(|error| {
        let file = path.display();
        let next = match error {
            EnvFileError::OpenQuote(_) => format!("close the quotes in {file}"),
            EnvFileError::NotUtf8(line) => format!("rewrite line {line} of {file} in UTF-8"),
        };
        Problem::new(Code::Usage, format!("{file} is malformed")).because(error).next(next)
    })
}

/// The text of a file; `None` if it does not exist and need not. `setting` tells the user how to name another
/// file.
fn text_of(path: &Path, must: bool, setting: &str) -> Result<Option<String>, Problem> {
    let error = match limits::read_text(path) {
        Ok(text) => return Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound && !must => return Ok(None),
        Err(error) => error,
    };
    let next = if error.kind() == ErrorKind::FileTooLarge {
        format!(
            "remove everything but settings from that file, or specify the correct file with {setting}"
        )
    } else if error.kind() == ErrorKind::InvalidData {
        format!("save {} as UTF-8", path.display())
    } else {
        format!("run it as root, or specify a readable file with {setting}")
    };
    let text = format!("{} can't be read", path.display());
    Err(Problem::new(Code::Usage, text).because(error).next(next))
}
