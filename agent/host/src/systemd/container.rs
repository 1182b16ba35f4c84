//! Finds out from a command line whether it runs a container, and whether an agent can control an etcd in it.
//!
//! That needs three things: the container ends with its unit and starts only through the gate (A3), it gets the
//! gate's variables, and it has the host's network and paths. Only `podman run` in `ExecStart=` is known to do all that.

use super::unit_lines::{Statement, UnitLines};
use crate::process::exec_config::ExecConfig;
use std::path::Path;

/// Programs that ask a daemon, whose child the container is.
const CLIENTS: [&str; 6] =
    ["docker", "docker-compose", "nerdctl", "ctr", "crictl", "podman-remote"];
/// The other programs that start containers.
const RUNTIMES: [&str; 6] = ["podman", "podman-compose", "runc", "crun", "rkt", "systemd-nspawn"];
/// The long options of `podman run` that take no value (podman-run(1)).
const SWITCHES: &str = "--detach --disable-content-trust --env-host --http-proxy --init --interactive \
    --no-healthcheck --no-hostname --no-hosts --oom-kill-disable --passwd --privileged --publish-all --quiet \
    --read-only --read-only-tmpfs --replace --rm --rmi --rootfs --sig-proxy --tls-verify --tty --unsetenv-all";
/// What to do about a container that no option can correct.
pub(crate) const USE_PODMAN: &str = "let ExecStart= run etcd itself, or `podman run` as in docs/reference/systemd.md#etcd-in-a-container";

/// A command that starts a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Container {
    runtime: String,
    /// It makes a new container. The options of one that exists are not known.
    is_new: bool,
    /// A daemon runs it.
    is_remote: bool,
    /// The options before the image, with their dashes. A switch has the value `true`.
    options: Vec<(String, String)>,
    /// The image, and what follows it.
    pub(crate) command: Vec<String>,
    /// A script or another program runs this command, and may change its variables.
    is_wrapped: bool,
    source: Statement,
}

impl Container {
    /// The container that these words start. `source`: where they stand.
    pub(crate) fn find(words: &[String], source: &Statement, is_in_script: bool) -> Option<Self> {
        let (at, runtime, verb) = words.iter().enumerate().find_map(|(at, word)| {
            let name = word.rsplit('/').next()?;
            let name = *CLIENTS.iter().chain(&RUNTIMES).find(|known| **known == name)?;
            let starts =
                |word: &String| matches!(word.as_str(), "run" | "start" | "restart" | "up");
            let has_verbs = name != "systemd-nspawn";
            Some((at, name, if has_verbs { at + words[at..].iter().position(starts)? } else { at }))
        })?;
        let remote = ["--remote", "-r", "--url", "--connection", "-c"];
        let is_remote =
            |word: &String| word.split('=').next().is_some_and(|name| remote.contains(&name));
        let (options, command) = options(&words[verb + 1..]);
        Some(Self {
            runtime: runtime.to_owned(),
            is_new: verb == at || words[verb] == "run",
            is_remote: CLIENTS.contains(&runtime) || words[at..verb].iter().any(is_remote),
            options,
            command,
            is_wrapped: is_in_script || at > 0,
            source: source.clone(),
        })
    }

    /// The values of an option by any of its names, the last one first.
    fn values(&self, names: &[&str]) -> Vec<&str> {
        let found = self.options.iter().rev().filter(|(name, _)| names.contains(&name.as_str()));
        found.map(|(_, value)| value.as_str()).collect()
    }

    fn is(&self, names: &[&str], value: &str) -> bool {
        self.values(names).first() == Some(&value)
    }

    /// A sentence about the container, with the line that has this word.
    fn says(&self, word: &str, what: &str) -> Option<String> {
        let place = self.source.place(word);
        Some(format!(
            "etcd's container ({place}) {what}; then run `systemctl daemon-reload` and restart etcd"
        ))
    }

    /// Why it could start again without the gate. Such an etcd is never proven stopped.
    pub(crate) fn restarts_itself(&self) -> Option<String> {
        if !self.is_new {
            let what = format!(
                "is defined elsewhere, so it does not get the gate's variables and may have a restart policy: {USE_PODMAN}"
            );
            return self.says(&self.runtime, &what);
        }
        let policy =
            *self.values(&["--restart"]).first().filter(|is| !matches!(**is, "no" | "never"))?;
        let remedy = if self.is_remote { USE_PODMAN } else { "remove that option" };
        let what =
            format!("has --restart={policy}, so it would come back after it was fenced: {remedy}");
        self.says("--restart", &what)
    }

    /// Why no agent can control it, whatever etcd's settings are.
    pub(crate) fn conflict(&self, unit: &UnitLines) -> Option<String> {
        self.restarts_itself()
            .or_else(|| self.other_runtime())
            .or_else(|| self.outlives(unit))
            .or_else(|| self.other_variables())
            .or_else(|| self.unfit_options(unit))
    }

    fn other_runtime(&self) -> Option<String> {
        let runtime = &self.runtime;
        let why = if self.is_remote {
            format!("is managed by the {runtime} daemon, so it would outlive its unit")
        } else if runtime != "podman" {
            format!("is started by {runtime}, which is not known to pass the gate's variables on")
        } else if self.is_wrapped {
            "is started through another program, which may change the gate's variables".to_owned()
        } else {
            return None;
        };
        self.says(runtime, &format!("{why}: {USE_PODMAN}"))
    }

    fn outlives(&self, unit: &UnitLines) -> Option<String> {
        if !self.is(&["--cgroups"], "disabled") && !self.is(&["--cgroups"], "split") {
            let what = "leaves the unit's cgroup, so it would outlive its unit: give it --cgroups=disabled";
            return self.says("--cgroups", what);
        }
        if let Some(name) = ["-d", "--detach"].into_iter().find(|name| self.is(&[name], "true")) {
            return self.says(
                name,
                &format!("has {name}, so its unit would exit immediately: remove that option"),
            );
        }
        let line = *unit.of("KillMode").first()?;
        let mode = line.value("KillMode").filter(|mode| mode == "none" || mode == "process")?;
        let place = line.place("KillMode");
        let what = format!(
            "would outlive its unit because of KillMode={mode} ({place}): set KillMode=mixed"
        );
        self.says("podman", &what)
    }

    fn other_variables(&self) -> Option<String> {
        let passed = self.values(&["-e", "--env"]);
        if let Some(file) = self.values(&["--env-file"]).first() {
            let what = format!(
                "takes variables from {file}, where neither agent nor gate sees them: replace --env-file by \
                 `--env 'ETCD_*'`, and give the unit `EnvironmentFile={file}`"
            );
            return self.says("--env-file", &what);
        }
        let mut fixed = passed.iter().filter_map(|pair| pair.split_once('='));
        if let Some((name, _)) = fixed.find(|(name, _)| name.starts_with("ETCD_")) {
            let what = format!(
                "sets {name} where neither agent nor gate sees it: move it to Environment= of the unit"
            );
            return self.says(name, &what);
        }
        if passed.iter().any(|name| matches!(*name, "ETCD_*" | "ETCD*"))
            || self.is(&["--env-host"], "true")
        {
            return None;
        }
        self.says("podman", "does not get the gate's variables: give it `--env 'ETCD_*'`")
    }

    fn unfit_options(&self, unit: &UnitLines) -> Option<String> {
        if !self.is(&["--net", "--network"], "host") {
            return self
                .says("--network", "does not use the host's network: give it --network=host");
        }
        let is_removed =
            unit.of("ExecStartPre").iter().any(|line| line.text().contains("podman rm"));
        if self.values(&["--name"]).is_empty() || self.is(&["--replace"], "true") || is_removed {
            return None;
        }
        self.says(
            "--name",
            "keeps its name if it is killed, so the next one would not start: give it --replace",
        )
    }

    /// A path that agent and etcd both use, and that is not the same for both.
    pub(crate) fn missing_mount(&self, config: &ExecConfig) -> Option<String> {
        let log = config.log_dir().elsewhere();
        let runtime_dir = config.socket.ancestors().nth(2);
        let written = [Some(config.data_dir.as_path()), log.as_deref(), runtime_dir];
        let needed = written.into_iter().flatten().map(|path| (path, true));
        let mut needed = needed.chain(config.etcd_file.as_deref().map(|path| (path, false)));
        let path = needed.find(|(path, writes)| !self.shares(path, *writes))?.0.display();
        let what = format!("does not share {path} with the host: give it `--volume {path}:{path}`");
        self.says(&path.to_string(), &what)
    }

    fn shares(&self, path: &Path, writes: bool) -> bool {
        let volumes = self.values(&["-v", "--volume"]).into_iter().filter_map(|volume| {
            let mut parts = volume.splitn(3, ':');
            Some((parts.next()?, parts.next()?, parts.next().unwrap_or_default()))
        });
        let mounts = self.values(&["--mount"]).into_iter().filter_map(|mount| {
            let field = |names: &[&str]| {
                let mut pairs = mount.split(',').filter_map(|pair| pair.split_once('='));
                pairs.find(|(name, _)| names.contains(name)).map(|(_, value)| value)
            };
            let from = field(&["src", "source"]).unwrap_or_default();
            Some((from, field(&["dst", "destination", "target"])?, mount))
        });
        let above = volumes.chain(mounts).filter(|(_, to, _)| path.starts_with(to));
        above.max_by_key(|(_, to, _)| to.len()).is_some_and(|(from, to, options)| {
            // with `O` the writes go to an overlay
            let keeps_out =
                |option: &str| matches!(option.trim_end_matches("=true"), "ro" | "readonly" | "O");
            Path::new(from) == Path::new(to) && !(writes && options.split(',').any(keeps_out))
        })
    }
}

/// Splits what follows `run` into the options and the rest.
fn options(words: &[String]) -> (Vec<(String, String)>, Vec<String>) {
    let (mut found, mut words) = (Vec::new(), words.iter().cloned().peekable());
    // a variable of a script may stand for more options
    while let Some(word) = words.next_if(|word| word.starts_with(['-', '$'])) {
        if let Some((name, value)) = word.split_once('=') {
            found.push((name.to_owned(), value.to_owned()));
        } else if word.starts_with('$') || SWITCHES.split(' ').any(|name| name == word) {
            found.push((word, "true".to_owned()));
        } else if word[1..].chars().all(|letter| "diPqt".contains(letter)) {
            found.extend(word[1..].chars().map(|letter| (format!("-{letter}"), "true".to_owned())));
        } else {
            found.push((word, words.next().unwrap_or_default()));
        }
    }
    (found, words.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: &str = "[Service]
ExecStart=/usr/bin/podman run --rm \\
  --name etcd --replace \\
  --cgroups=disabled \\
  --network host \\
  --env ETCD_* \\
  -v /data:/data:Z \\
  --mount type=bind,src=/run/requorum,dst=/run/requorum \\
  localhost/etcd etcd --name=a
KillMode=mixed
";

    /// The conflict, and whether the container could start without the gate.
    fn judged(text: &str) -> (String, bool) {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("unit");
        std::fs::write(&file, text).expect("written");
        let unit = UnitLines::read(&[file.display().to_string()]);
        let start = unit.of("ExecStart")[0];
        let line = start.value("ExecStart").expect("a command");
        let words: Vec<String> = line.split_whitespace().map(ToOwned::to_owned).collect();
        let container = Container::find(&words, start, false).expect("a container");
        let config =
            ExecConfig { socket: "/run/requorum/member/etcd.sock".into(), ..ExecConfig::example() };
        let conflict = container.conflict(&unit).or_else(|| container.missing_mount(&config));
        (conflict.unwrap_or_default(), container.restarts_itself().is_some())
    }

    #[test]
    fn a_container_that_is_part_of_its_unit_is_accepted() {
        for (old, new) in [
            ("--rm", "--restart no"),
            ("disabled", "split"),
            ("--env ETCD_*", "--env-host -e TZ=UTC"),
            ("--name etcd --replace", "-it"),
        ] {
            assert_eq!(judged(&UNIT.replace(old, new)), (String::new(), false), "{new}");
        }
    }

    #[test]
    fn each_refusal_names_its_line() {
        for (old, new, said, restarts) in [
            ("--replace", "--restart always", "unit:3) has --restart=always", true),
            ("--replace", "$MORE --restart=always", "unit:3) has --restart=always", true),
            ("podman run", "podman start", "unit:2) is defined elsewhere", true),
            ("podman run", "docker compose up", "unit:2) is defined elsewhere", true),
            ("podman run", "docker run", "unit:2) is managed by the", false),
            ("podman run", "podman --remote run", "unit:2) is managed by the", false),
            ("podman run", "systemd-nspawn", "unit:2) is started by systemd-nspawn", false),
            ("podman run", "env -i podman run", "unit:2) is started through", false),
            ("disabled", "no-conmon", "unit:4) leaves the unit's cgroup", false),
            ("--rm", "-itd", "unit:2) has -d", false),
            ("mixed", "none", "unit:10): set KillMode=mixed", false),
            ("--env ETCD_*", "", "unit:2) does not get the gate's variables", false),
            ("--env ETCD_*", "--env-file /e", "unit:6) takes variables from /e", false),
            ("ETCD_*", "ETCD_* -e ETCD_NAME=a", "unit:6) sets ETCD_NAME", false),
            ("host", "bridge", "unit:5) does not use the host's network", false),
            ("--replace", "", "unit:3) keeps its name", false),
            ("/data:/data", "/srv:/data", "unit:7) does not share /data", false),
            (":Z", ":O", "unit:7) does not share /data", false),
            ("type=bind", "type=bind,ro=true", "unit:8) does not share /run/requorum", false),
        ] {
            let found = judged(&UNIT.replace(old, new));
            assert!(found.0.contains(said) && found.1 == restarts, "{new}: {found:?}");
        }
    }
}
