//! Reads how a unit starts etcd, and finds what of it would override the agent's decisions. Command lines and
//! variables come from systemd. They do not show what a script sets, but the flags of the etcd that the
//! script started last do.

use super::{container::Container, launch::Launch, unit_lines::UnitLines, unit_state::Command};
use crate::{
    env_file,
    etcd::{
        config::{
            corruption_check,
            flags::{self, DISCOVERY, Flag, flags},
            flags_as_file,
        },
        tools::installed::{InstalledEtcd, is_absent},
    },
    process::{
        etcd_settings::{QUOTA, quota, variable},
        exec_config::ExecConfig,
    },
};
use agent_ports::limits;
use std::{
    collections::BTreeMap,
    io::ErrorKind,
    path::{Path, PathBuf},
};

/// The flag that names etcd's configuration file.
const CONFIG_FILE: &str = "config-file";

/// What a unit and its drop-ins say about its command.
#[derive(Default)]
pub(crate) struct UnitDefinition {
    /// `ExecStart=`.
    pub(crate) commands: Vec<Command>,
    /// `Environment=`.
    pub(crate) environment: Vec<String>,
    /// `EnvironmentFile=`, in their order, of which a later one wins.
    pub(crate) files: Vec<PathBuf>,
    /// `UnsetEnvironment=`.
    pub(crate) unset: Vec<String>,
    pub(crate) lines: UnitLines,
}

/// The command line of a unit, with variables expanded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnitCommand {
    /// The words as the unit has them.
    written: Vec<String>,
    words: Vec<String>,
    program: PathBuf,
    launch: Launch,
    lines: UnitLines,
    variables: BTreeMap<String, Variable>,
    /// A file whose variables are not all known.
    unclear: Option<PathBuf>,
    /// Why etcd would not go by the file that the gate writes for each start.
    ignores_gate: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Variable {
    value: String,
    /// The file that sets it; `None`: `Environment=` does.
    file: Option<PathBuf>,
}

/// The variables that a file sets; none if there is no such file. `None`: systemd may find some in it that are not
/// found here.
fn read_variables(file: &Path) -> Option<Vec<(String, String)>> {
    // systemd knows neither UTF-16 nor byte order marks
    match limits::read(file, limits::FILE_MAX) {
        Ok(bytes) => {
            Some(env_file::parse(&String::from_utf8_lossy(&bytes)).ok()?.into_iter().collect())
        }
        Err(why) if why.kind() == ErrorKind::NotFound => {
            let is_pattern = file.to_string_lossy().contains(['*', '?', '[']);
            (!is_pattern).then(Vec::new)
        }
        Err(_) => None,
    }
}

/// The path without symbolic links, such as `/var/run`. What does not exist yet stays as it is.
fn resolved(path: &Path) -> PathBuf {
    let real = |at: &Path| Some(at.canonicalize().ok()?.join(path.strip_prefix(at).ok()?));
    path.ancestors().find_map(real).unwrap_or_else(|| path.to_owned())
}

/// Why etcd would ignore `gate`, the file that the gate writes for each start.
fn ignores_gate(gate: &Path, unit: &UnitDefinition) -> Option<String> {
    let UnitDefinition { files, unset, lines, .. } = unit;
    let gate_name = gate.display();
    let Some(at) = files.iter().rposition(|file| resolved(file) == resolved(gate)) else {
        return Some(format!(
            "it has no line `EnvironmentFile=-{gate_name}`, which the agent uses to pass settings to etcd: copy the \
             gate to the unit again, or set ETCDADM_MEMBER_ENV_FILE to the file that the unit reads"
        ));
    };
    if let Some(name) = unset.iter().find(|name| flags::is_decided_variable(name)) {
        return Some(format!(
            "it has `UnsetEnvironment={name}` ({}), which the agent must set: remove it",
            lines.place("UnsetEnvironment", name)
        ));
    }
    files[at + 1..].iter().find_map(|file| {
        let found = read_variables(file).unwrap_or_default();
        let (name, _) = found.iter().find(|(name, _)| flags::is_decided_variable(name))?;
        Some(format!(
            "{} sets {name}, and is read after {gate_name}, which the agent uses to pass settings to etcd: move its \
             `EnvironmentFile=` from the drop-in ({}) to the unit itself",
            env_file::place(file, name), lines.place("EnvironmentFile", &file.to_string_lossy())
        ))
    })
}

impl UnitCommand {
    /// Why the installed etcd could start no restored member, if the unit runs that program.
    pub(super) async fn refusal_of(&self, etcd: &InstalledEtcd, unit: &str) -> Option<String> {
        let (program, arguments) = self.program();
        // The agent's sandbox may hide the unit's program, so the installed one must be missing too.
        if let Some(absence) = etcd.absence().filter(|_| is_absent(program)) {
            return Some(absence);
        }
        // a script that is called `etcd` would start a container to print its version
        if self.container().is_some() || !etcd.is(program) {
            return None;
        }
        etcd.conflict(arguments, &self.place_of_command("ExecStart", unit)).await
    }

    /// `gate`: the file that the gate writes for each start, which is no setting.
    pub(crate) fn new(unit: &UnitDefinition, gate: &Path) -> Self {
        let UnitDefinition { commands, environment, files, unset, lines } = unit;
        let mut variables = BTreeMap::new();
        let mut set_variable = |name: &str, value: &str, file: Option<PathBuf>| {
            variables.insert(name.to_owned(), Variable { value: value.to_owned(), file });
        };
        for (name, value) in environment.iter().filter_map(|pair| pair.split_once('=')) {
            set_variable(name, value, None);
        }
        let mut unclear = None;
        for file in files.iter().filter(|file| resolved(file) != resolved(gate)) {
            let Some(found) = read_variables(file) else {
                unclear = Some(file.clone());
                continue;
            };
            for (name, value) in found {
                set_variable(&name, &value, Some(file.clone()));
            }
        }
        variables.retain(|name, _| !unset.contains(name));
        let written: Vec<String> =
            commands.iter().flat_map(|(_, words, ..)| words.iter().skip(1).cloned()).collect();
        let words = written.iter().flat_map(|word| {
            let text = expand(word, &variables);
            let splits = word.starts_with('$') && !word.starts_with("${");
            let quotes = ['"', '\'', ';'];
            let parts = text.split_whitespace().map(|part| part.trim_matches(quotes).to_owned());
            if splits { parts.collect() } else { vec![text] }
        });
        let program = commands.first().map(|(program, ..)| program.clone());
        let line: Vec<String> = program.iter().cloned().chain(words).collect();
        let source = lines.of("ExecStart").first().copied().cloned().unwrap_or_default();
        let (launch, words) = Launch::of(&line, &source);
        let ignores_gate = ignores_gate(gate, unit);
        let (program, lines) = (program.unwrap_or_default().into(), lines.clone());
        Self { words, written, program, launch, lines, variables, unclear, ignores_gate }
    }

    /// It runs etcd itself.
    pub(crate) fn is_direct(&self) -> bool {
        self.launch == Launch::Direct
    }

    /// It runs something that may give etcd any flags and variables.
    pub(crate) const fn is_script(&self) -> bool {
        matches!(self.launch, Launch::Script { .. })
    }

    pub(crate) fn container(&self) -> Option<&Container> {
        if let Launch::Container(container) = &self.launch { Some(container) } else { None }
    }

    /// Whether it seems to run etcd, and not as a proxy.
    pub(crate) fn runs_a_member(&self) -> bool {
        let is_proxy = |pair: &[String]| {
            matches!(pair[0].as_str(), "gateway" | "grpc-proxy") && pair[1] == "start"
        };
        self.launch.leads_to_etcd() && !self.words.windows(2).any(is_proxy)
    }

    /// The value of `--config-file`.
    pub(crate) fn config_file_flag(&self) -> Option<&str> {
        flags(&self.words).into_iter().rfind(|flag| flag.name == CONFIG_FILE)?.value
    }

    /// The program that it runs, with its arguments. Of a shell that only runs etcd, that is etcd.
    pub(crate) fn program(&self) -> (&Path, &[String]) {
        if let Launch::Shell { etcd } = &self.launch {
            return (Path::new(etcd), &self.words);
        }
        (&self.program, &self.words)
    }

    /// What prevents a start of a restored or new member. `ran_with`: the arguments of the etcd that the unit
    /// ran last.
    pub(crate) fn conflict(
        &self,
        unit: &str,
        config: &ExecConfig,
        ran_with: &[String],
    ) -> Option<String> {
        let of_container = self
            .container()
            .and_then(|found| found.conflict(&self.lines).or_else(|| found.missing_mount(config)));
        if let Some(conflict) = of_container.or_else(|| self.other_file(unit, config)) {
            return Some(conflict);
        }
        // with a configuration file, etcd ignores all flags but the one that names it
        let has_file = config.etcd_file.is_some();
        if let Some(flag) = self.set_twice().filter(|_| !has_file) {
            let name = variable(flag.name);
            return Some(format!(
                "{} has the flag --{} as well as the variable {name} ({}), and etcd refuses to start with both: \
                 remove the flag from the unit, then run `systemctl daemon-reload`",
                self.place_of(&flag, unit),
                flag.name,
                self.origin(&name)
            ));
        }
        if let Some(conflict) = self.discovery_conflict(unit).filter(|_| !has_file) {
            return Some(conflict);
        }
        let remedy = "remove it there, set it as an ETCD_ variable of the unit if it is needed, then run \
                       `systemctl daemon-reload`";
        let must = "the agent must set that itself in a restore";
        let counts = |flag: &Flag<'_>| !has_file || flag.name == CONFIG_FILE;
        let mut found = flags::overriding(&self.words, config);
        found.retain(counts);
        let file = self.as_file(config);
        // a start that the agent does not decide on gets no file, and would end the cluster with this flag
        let is_changeable =
            |flag: &Flag<'_>| flags::is_decided(flag.name) && flag.name != "force-new-cluster";
        let is_changeable = matches!(file, Some(Ok(_))) && found.iter().all(is_changeable);
        if let Some(first) = found.first().filter(|_| !is_changeable) {
            let (names, place) = (flags::listed(&found), self.place_of(first, unit));
            let because = match file {
                Some(Err(why)) => format!(", which it can't because of {why}"),
                Some(Ok(_)) | None => String::new(),
            };
            return Some(format!("{place} has {names}, and {must}{because}: {remedy}"));
        }
        if let Some(why) = &self.ignores_gate {
            return Some(format!(
                "{unit} can't take part in a restore: {why}; then run `systemctl daemon-reload`"
            ));
        }
        let mut found = flags::overriding(ran_with, config);
        found.retain(counts);
        let is_in_script = !self.is_direct() && !found.is_empty();
        is_in_script.then(|| {
            format!(
                "the script that {unit} runs starts etcd with {}, and {must}: correct that script, set it as an \
                 ETCD_ variable of the unit if it is needed, then restart etcd and the agent",
                flags::listed(&found)
            )
        })
    }

    /// etcd refuses to start with both discovery and a list of members, which it may get from the agent's settings.
    fn discovery_conflict(&self, unit: &str) -> Option<String> {
        let settings = self.settings();
        let place = |name: &str| {
            let is_set = settings.iter().any(|(set, value)| set == name && !value.is_empty());
            is_set.then(|| self.place_of_setting(name, unit))
        };
        Some(format!(
            "{} enables discovery, {} lists the members, and etcd refuses to start with both: remove discovery, which \
             a member with data does not use, then run `systemctl daemon-reload`",
            DISCOVERY.into_iter().find_map(place)?,
            place("ETCD_INITIAL_CLUSTER")?
        ))
    }

    /// Why the unit reads another configuration file than the agent, or none. The agent can give etcd a changed
    /// copy of it only by the variable, which a flag overrides.
    fn other_file(&self, unit: &str, config: &ExecConfig) -> Option<String> {
        const OWN: &str = "the agent's settings file";
        let known = config.etcd_file.as_deref();
        if let Some(flag) = flags(&self.words).into_iter().find(|flag| flag.name == CONFIG_FILE) {
            let (file, place) = (flag.value.unwrap_or("FILE"), self.place_of(&flag, unit));
            let setup = if self.is_direct() { "run `requorum setup`, or " } else { "" };
            return Some(format!(
                "{place} has --{CONFIG_FILE}, and the agent must set that itself in a restore: {setup}remove the flag, \
                 put ETCD_CONFIG_FILE={file} into {OWN} and the unit, and run `systemctl daemon-reload`. Then restart \
                 the agent"
            ));
        }
        let read = self.variables.get(&variable(CONFIG_FILE));
        match (read.filter(|setting| !setting.value.is_empty()), known) {
            (Some(Variable { value, .. }), Some(known)) if Path::new(value) == known => None,
            (Some(Variable { value, .. }), _) => Some(format!(
                "{unit} reads {value}, according to ETCD_CONFIG_FILE ({}), and the agent does not: put \
                 ETCD_CONFIG_FILE={value} into {OWN}, and restart the agent",
                self.origin(&variable(CONFIG_FILE))
            )),
            (None, Some(known)) if !self.is_script() => Some(format!(
                "the agent reads etcd's settings from {0}, but {unit} does not: add \
                 `Environment=ETCD_CONFIG_FILE={0}` to the unit, then run `systemctl daemon-reload`",
                known.display()
            )),
            (None, _) => None,
        }
    }

    /// What it sets for etcd, by the names of the variables. A script may set anything, so it sets nothing here.
    pub(crate) fn settings(&self) -> Vec<(String, String)> {
        if self.is_script() { Vec::new() } else { self.shown_settings() }
    }

    /// The quota that its flags or variables name.
    pub(super) fn quota(&self) -> Option<u64> {
        let (_, value) = self.shown_settings().into_iter().find(|it| it.0 == variable(QUOTA))?;
        quota(Some(&value))
    }

    /// Whether the unit sets this variable.
    pub(crate) fn has_variable(&self, name: &str) -> bool {
        self.variables.contains_key(name)
    }

    /// The flags and variables in the unit, whatever a script makes of them.
    pub(crate) fn shown_settings(&self) -> Vec<(String, String)> {
        let flags = flags(&self.words).into_iter().map(|flag| {
            (variable(flag.name), flag.value.unwrap_or("true").to_owned()) // without a value it is a switch
        });
        // Kubespray's file has the certificates for etcdctl too
        let is_etcds = |name: &str| name.starts_with("ETCD_") || name.starts_with("ETCDCTL_");
        let variables = self.variables.iter().filter(|(name, _)| is_etcds(name));
        let variables = variables.map(|(name, setting)| (name.clone(), setting.value.clone()));
        flags.filter(|(_, value)| !value.contains('$')).chain(variables).collect()
    }

    /// The unit's settings as a configuration file, with which etcd ignores its flags. `None`: no flag overrides what
    /// the agent decides, or the unit does not run etcd itself.
    ///
    /// # Errors
    /// What can't be in the file, or is not known.
    pub(crate) fn as_file(&self, config: &ExecConfig) -> Option<Result<String, String>> {
        if flags::overriding(&self.words, config).is_empty() {
            return None;
        }
        self.all_as_file(config)
    }

    /// The same file, if a flag turns the initial corruption check on. If no file can say the same, the check stays.
    pub(crate) fn checking_flags_as_file(&self, config: &ExecConfig) -> Option<String> {
        let checks = corruption_check::off_in_flags(&self.words) != self.words;
        self.all_as_file(config).filter(|_| checks)?.ok()
    }

    /// The variables that turn the initial corruption check off, if the unit's turn it on.
    pub(crate) fn variables_without_check(&self) -> Vec<(String, String)> {
        let all = self.variables.iter().map(|(name, set)| (name.clone(), set.value.clone()));
        corruption_check::off_in_variables(all)
    }

    fn all_as_file(&self, config: &ExecConfig) -> Option<Result<String, String>> {
        if !self.is_direct() || config.etcd_file.is_some() {
            return None;
        }
        let flags = flags(&self.words);
        if let Some(unknown) = flags.iter().find(|flag| flag.value.is_some_and(|v| v.contains('$')))
        {
            return Some(Err(format!("--{}", unknown.name)));
        }
        if let Some(file) = &self.unclear {
            return Some(Err(format!("{}, which can't be read", file.display())));
        }
        let name = |variable: &str| {
            let name = variable.strip_prefix("ETCD_")?.to_ascii_lowercase().replace('_', "-");
            flags_as_file::is_known(&name).then_some(name)
        };
        let variables: Vec<(String, &str)> = self
            .variables
            .iter()
            .filter(|(_, setting)| !setting.value.is_empty())
            .filter_map(|(variable, setting)| Some((name(variable)?, setting.value.as_str())))
            .collect();
        let variables = variables.iter().map(|(name, value)| (name.as_str(), Some(*value)));
        let all = variables.chain(flags.iter().map(|flag| (flag.name, flag.value)));
        let all: Vec<(&str, Option<&str>)> = all.collect();
        // the agent would look for etcd's log and its peers elsewhere
        let log = config.variable("wal-dir").unwrap_or_default();
        for (name, known) in
            [("listen-peer-urls", config.listen_peer_urls.join(",")), ("wal-dir", log)]
        {
            let is_other = |(found, value): &&(&str, Option<&str>)| {
                *found == name && value.is_some_and(|value| value != known)
            };
            if all.iter().any(|setting| is_other(&setting)) {
                return Some(Err(format!("--{name}, which the agent's settings don't have")));
            }
        }
        Some(flags_as_file::as_file(all).map_err(|flag| format!("--{flag}")))
    }

    /// A flag whose variable is set too. etcd ends at its start then (pkg/flags/flag.go, verifyEnv), even if
    /// the variable is empty.
    fn set_twice(&self) -> Option<Flag<'_>> {
        let mut found = flags(&self.words).into_iter().filter(|_| !self.is_script());
        found.find(|flag| self.variables.contains_key(&variable(flag.name)))
    }

    /// File and line of a variable.
    fn origin(&self, name: &str) -> String {
        match self.variables.get(name).and_then(|setting| setting.file.as_ref()) {
            Some(file) => env_file::place(file, name),
            None => self.lines.place("Environment", name),
        }
    }

    /// The place that sets one of [`Self::settings`].
    pub(crate) fn place_of_setting(&self, name: &str, unit: &str) -> String {
        let flag = flags(&self.words).into_iter().find(|flag| variable(flag.name) == name);
        flag.map_or_else(
            || format!("{name} ({})", self.origin(name)),
            |flag| self.place_of(&flag, unit),
        )
    }

    /// The unit's `ExecStart=`, with the file and the line that has this word.
    pub(crate) fn place_of_command(&self, word: &str, unit: &str) -> String {
        let line =
            self.lines.of("ExecStart").first().map(|line| format!(" ({})", line.place(word)));
        format!("ExecStart= of {unit}{}", line.unwrap_or_default())
    }

    /// The place that sets a flag.
    fn place_of(&self, flag: &Flag<'_>, unit: &str) -> String {
        let mentions = |text: &str| text.contains(&format!("-{}", flag.name));
        let by = self.variables.iter().find(|(_, setting)| mentions(&setting.value));
        match by.filter(|_| !self.written.iter().any(|word| mentions(word))) {
            Some((name, _)) => format!("{name} ({})", self.origin(name)),
            None => self.place_of_command(&format!("-{}", flag.name), unit),
        }
    }

    /// Whether the unit may set this flag for etcd: by the flag, its variable, a file or a script.
    pub(crate) fn may_set(&self, name: &str) -> bool {
        let mentions = |name: &str| {
            let variable = self.variables.get(&variable(name));
            flags(&self.words).iter().any(|flag| flag.name == name)
                || variable.is_some_and(|setting| !setting.value.is_empty())
        };
        !self.is_direct() || mentions(name) || mentions("config-file")
    }

    /// A flag of the unit that would override one of these variables.
    pub(crate) fn flag_of(&self, variables: &[(String, String)]) -> Option<String> {
        let overrides =
            |flag: &Flag<'_>| variables.iter().any(|(name, _)| *name == variable(flag.name));
        flags(&self.words)
            .iter()
            .find(|flag| overrides(flag))
            .map(|flag| format!("--{}", flag.name))
    }
}

/// Expands variables as systemd or a shell does. An unknown one stays as it is.
fn expand(text: &str, variables: &BTreeMap<String, Variable>) -> String {
    let (mut out, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('$') {
        let ends = |c: char| !c.is_ascii_alphanumeric() && c != '_';
        let braced = after.strip_prefix('{').and_then(|after| after.split_once('}'));
        let (name, tail) =
            braced.unwrap_or_else(|| after.split_at(after.find(ends).unwrap_or(after.len())));
        out.push_str(before);
        match variables.get(name) {
            Some(setting) => out.push_str(&setting.value),
            None => out.extend(["$", name]),
        }
        rest = tail;
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(line: &str, environment: &[&str]) -> UnitCommand {
        let words: Vec<String> = line.split('|').map(ToOwned::to_owned).collect();
        let command = (words[0].clone(), words, false, 0, 0, 0, 0, 0, 0, 0);
        let environment: Vec<String> = environment.iter().map(ToString::to_string).collect();
        let gate = PathBuf::from("/run/gate");
        let (files, unset) = (vec![gate.clone()], vec!["UNSET".to_owned()]);
        let lines = UnitLines::default();
        UnitCommand::new(
            &UnitDefinition { commands: vec![command], environment, files, unset, lines },
            &gate,
        )
    }

    fn conflict(line: &str, environment: &[&str], ran_with: &[&str]) -> Option<String> {
        let ran_with: Vec<String> = ran_with.iter().map(ToString::to_string).collect();
        unit(line, environment).conflict("etcd.service", &ExecConfig::example(), &ran_with)
    }

    #[tokio::test]
    async fn a_program_that_has_vanished_is_a_conflict() {
        let dir = tempfile::tempdir().expect("a directory");
        let (etcd, program) = (InstalledEtcd::new(dir.path()), dir.path().join("etcd"));
        let found = unit(&program.to_string_lossy(), &[]).refusal_of(&etcd, "etcd.service").await;
        assert!(found.is_some_and(|it| it.contains("does not exist")));
        assert_eq!(unit("/bin/sh|start", &[]).refusal_of(&etcd, "etcd.service").await, None);
    }

    /// Only then is the installed etcd asked for its version and its flags.
    #[test]
    fn etcd_is_the_program_of_a_shell_that_does_nothing_else() {
        let command = unit("/bin/bash|-c|GOMAXPROCS=$(nproc) /usr/bin/etcd --enable-v2", &[]);
        assert_eq!(
            command.program(),
            (Path::new("/usr/bin/etcd"), &["--enable-v2".to_owned()][..])
        );
        let command = unit("/bin/bash|-c|. /etc/profile; /usr/bin/etcd", &[]);
        assert_eq!(command.program().0, Path::new("/bin/bash"));
    }

    #[test]
    fn the_place_that_sets_a_flag_is_named() {
        let flag = "--listen-client-urls=http://10.0.0.1:2379";
        let of_debian = format!("DAEMON_ARGS=--quota-backend-bytes=1 {flag}");
        let other = "--client-crl-file=/crl"; // can't be in a configuration file
        let of_debian = format!("{of_debian} {other}");
        let cases = [
            (
                format!("/usr/bin/etcd|{flag}|{other}"),
                vec![],
                vec![],
                "ExecStart= of etcd.service has",
            ),
            (
                "/usr/bin/etcd|$DAEMON_ARGS".into(),
                vec![&*of_debian],
                vec![],
                "DAEMON_ARGS (Environment=) has",
            ),
            (
                format!("/bin/sh|-c|exec etcd {flag}"),
                vec![],
                vec![],
                "ExecStart= of etcd.service has",
            ),
            (
                "/opt/run-etcd".into(),
                vec![],
                vec!["etcd", flag],
                "the script that etcd.service runs starts etcd with",
            ),
        ];
        for (line, environment, ran_with, setting) in cases {
            let found = conflict(&line, &environment, &ran_with).unwrap_or_default();
            assert!(found.starts_with(setting), "{line}: {found}");
        }
    }

    #[test]
    fn flags_of_the_unit_can_be_in_a_configuration_file() {
        let line = "/usr/bin/etcd|--name|a|--listen-client-urls=http://10.0.0.1:1|--pre-vote";
        let environment = ["ETCD_QUOTA_BACKEND_BYTES=5", "ETCD_ENDPOINTS=x", "ETCD_NAME="];
        let unit = unit(line, &environment[..2]);
        assert_eq!(unit.conflict("etcd.service", &ExecConfig::example(), &[]), None);
        let file = unit.as_file(&ExecConfig::example()).expect("needed").expect("possible");
        for part in [r#""name":"a""#, r#""quota-backend-bytes":5"#, r#""pre-vote":true"#] {
            assert!(file.contains(part), "{file}");
        }
        assert!(!file.contains("endpoints"), "{file}");
        let settings = unit.settings();
        for (name, value) in
            [("ETCD_NAME", "a"), ("ETCD_PRE_VOTE", "true"), ("ETCD_ENDPOINTS", "x")]
        {
            assert!(settings.contains(&(name.to_owned(), value.to_owned())), "{settings:?}");
        }
        for (more, named) in [
            ("--force-new-cluster", "--force-new-cluster"),
            ("--peer-cert-allowed-cn=a", "because of --peer-cert-allowed-cn"),
            ("--wal-dir=/wal", "because of --wal-dir"),
            ("--listen-peer-urls=http://0.0.0.0:2380", "because of --listen-peer-urls"),
        ] {
            let found = conflict(&format!("{line}|{more}"), &[], &[]).unwrap_or_default();
            assert!(found.contains(named), "{more}: {found}");
        }
        let elsewhere = format!("{line}|--data-dir=/other");
        assert!(conflict(&elsewhere, &[], &[]).is_some_and(|text| text.contains("--data-dir")));
    }

    #[test]
    fn a_configuration_file_must_be_the_agents_too() {
        let conflict = |line: &str, environment: &[&str], known: Option<&str>| {
            let config =
                ExecConfig { etcd_file: known.map(PathBuf::from), ..ExecConfig::example() };
            unit(line, environment).conflict("etcd.service", &config, &[])
        };
        let (file, named) = (Some("/etc/etcd.yml"), ["ETCD_CONFIG_FILE=/etc/etcd.yml"]);
        let flags = "/usr/bin/etcd|--listen-client-urls=http://10.0.0.1:1|--name=x";
        assert_eq!(conflict(flags, &named, file), None, "etcd ignores the flags");
        for (line, environment, known, found) in [
            (
                "/usr/bin/etcd|--config-file|/etc/etcd.yml",
                &[][..],
                None,
                "ExecStart= of etcd.service has",
            ),
            (
                "/usr/bin/etcd|--config-file|/etc/etcd.yml",
                &[][..],
                file,
                "put ETCD_CONFIG_FILE=/etc/etcd.yml",
            ),
            ("/usr/bin/etcd", &named[..], Some("/etc/other.yml"), "and the agent does not"),
            ("/usr/bin/etcd", &[][..], file, "add `Environment=ETCD_CONFIG_FILE=/etc/etcd.yml`"),
        ] {
            let refused = conflict(line, environment, known).unwrap_or_default();
            assert!(refused.contains(found), "{line}: {refused}");
        }
    }

    #[test]
    fn the_file_of_the_gate_must_be_the_last_one_that_counts() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = |name: &str| dir.path().join(name);
        std::fs::write(path("urls"), "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379\n").expect("one");
        std::fs::write(path("quota"), "ETCD_QUOTA_BACKEND_BYTES=1\n").expect("another");
        let conflict = |names: &[&str], unset: &[&str]| {
            let files: Vec<PathBuf> = names.iter().map(|name| path(name)).collect();
            let unset: Vec<String> = unset.iter().map(ToString::to_string).collect();
            let unit = UnitDefinition { files, unset, ..UnitDefinition::default() };
            let unit = UnitCommand::new(&unit, &path("gate"));
            unit.conflict("etcd.service", &ExecConfig::example(), &[]).unwrap_or_default()
        };
        assert_eq!(conflict(&["urls", "gate", "quota", "missing"], &["LANG"]), "");
        assert_eq!(conflict(&["gate", "urls", "gate"], &[]), "");
        std::os::unix::fs::symlink(dir.path(), path("link")).expect("a link, as /var/run is one");
        assert_eq!(conflict(&["urls", "link/gate"], &[]), "", "the same file by another path");
        assert!(conflict(&["gate", "urls"], &[]).contains("ETCD_LISTEN_CLIENT_URLS, and is read"));
        assert!(conflict(&["urls"], &[]).contains("has no line"));
        let unset = conflict(&["gate"], &["ETCD_LISTEN_CLIENT_URLS"]);
        assert!(unset.contains("UnsetEnvironment=ETCD_LISTEN_CLIENT_URLS"), "{unset}");
    }

    #[test]
    fn discovery_beside_a_list_of_members_is_refused() {
        let members = "ETCD_INITIAL_CLUSTER=a=http://a:1";
        for (line, variable) in [
            ("/usr/bin/etcd", "ETCD_DISCOVERY_SRV=a"),
            ("/usr/bin/etcd", "ETCD_DISCOVERY=a"),
            ("/usr/bin/etcd|--discovery-srv=a", "LANG=C"),
        ] {
            assert_eq!(conflict(line, &[variable], &[]), None);
            let found = conflict(line, &[variable, members], &[]).unwrap_or_default();
            assert!(found.contains("remove discovery"), "{line} {variable}: {found}");
        }
        assert_eq!(conflict("/usr/bin/etcd", &["ETCD_DISCOVERY_SRV=", members], &[]), None);
    }

    #[test]
    fn the_quota_is_that_of_a_flag_or_a_variable() {
        assert_eq!(unit("/usr/bin/etcd|--quota-backend-bytes|7", &[]).quota(), Some(7));
        assert_eq!(unit("/usr/bin/etcd", &["ETCD_QUOTA_BACKEND_BYTES=8"]).quota(), Some(8));
        assert_eq!(unit("/usr/bin/etcd", &[]).quota(), None);
    }

    #[test]
    fn a_flag_and_its_variable_are_refused() {
        let found = conflict("/usr/bin/etcd|--name|a", &["ETCD_NAME=a"], &[]).unwrap_or_default();
        assert!(found.contains("--name") && found.contains("refuses to start"), "{found}");
        let script = conflict("/opt/run-etcd|--name|a", &["ETCD_NAME=a"], &[]);
        assert_eq!(script, None, "a script may drop the one");
    }

    #[test]
    fn settings_that_an_agent_leaves_to_the_unit_are_accepted() {
        let own = ["ETCD_LISTEN_CLIENT_URLS=http://10.0.0.1:2379", "ETCD_CONFIG_FILE="];
        assert_eq!(conflict("/usr/bin/etcd", &own, &["--listen-client-urls=a"]), None);
        assert_eq!(
            conflict("/usr/bin/etcd|--name|${NODE}|--quota-backend-bytes|1", &["NODE=a"], &[]),
            None
        );
        let token = vec![("ETCD_INITIAL_CLUSTER_TOKEN".to_owned(), String::new())];
        let unit = unit("/usr/bin/etcd|-initial-cluster-token=x", &[]);
        assert_eq!(unit.flag_of(&token).as_deref(), Some("--initial-cluster-token"));
    }
}
