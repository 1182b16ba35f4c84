//! Reads the manifest of etcd's static pod, and adds the gate to it or removes it.
//!
//! The gate is added by the operations of a JSON patch, so the manifest and the patch for kubeadm can't differ.

use super::{
    files::{GateFiles, PROGRAM},
    probes::{marked, unmarked},
    variables::{Variables, is_unknown},
};
use crate::{
    etcd::config::{flags::flags, flags_as_file::GO_FALSE},
    etcd_file::{dump, root, string, word, written},
    process::etcd_settings::variable,
};
use protocol::version::EtcdVersion;
use saphyr::{Mapping, Scalar, ScalarStyle, Yaml};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const CONTAINER: &str = "/spec/containers/0";
const STARTUP_PROBE: &str = "/spec/containers/0/startupProbe/httpGet/path";
const GATE_VOLUMES: [&str; 4] =
    ["requorum-state", "requorum-tools", "requorum-run", "requorum-machine-id"];
/// The flags from which `setup` makes the agent's settings.
const NEEDED: [&str; 7] = [
    "name",
    "data-dir",
    "initial-cluster",
    "initial-advertise-peer-urls",
    "listen-peer-urls",
    "advertise-client-urls",
    "listen-client-urls",
];
/// The startup probe that version 0.3.0 wrote, whatever it had been.
const FORMER_PROBE: &str = "/readyz?requorum";

/// The manifest of a pod whose first container runs etcd.
#[derive(Clone, Debug)]
pub(super) struct Manifest {
    text: String,
    /// All its scalars are strings or null.
    pub(super) pod: Value,
    variables: Variables,
    /// The container's `command` and `args`, expanded.
    words: Vec<String>,
    /// The place of `etcd` in them.
    etcd_at: usize,
}

impl Manifest {
    /// The error says what is wrong with the file.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Self::of_program(text, "etcd")
    }

    /// The same for a pod that runs another program.
    pub(super) fn of_program(text: &str, program: &str) -> Result<Self, String> {
        let pod = yaml_as_json(text)?;
        let list = |key: &str| items(&pod, &format!("{CONTAINER}/{key}"));
        let words = list("command").iter().chain(list("args")).filter_map(Value::as_str);
        let variables = Variables::of(list("env"));
        let words = Vec::from_iter(words.map(|word| variables.expand(word)));
        let is_gate = |word: &String| Path::new(word).ends_with(PROGRAM);
        let skipped = if words.first().is_some_and(is_gate) { 3 } else { 0 };
        // a patch that kubeadm applied after the gate's may have put etcd's flags among the gate's words
        let mut operands = (0..words.len()).filter(|at| *at == 0 || !words[*at].starts_with('-'));
        let etcd_at = operands.nth(skipped).unwrap_or(words.len());
        let is_etcd = words.get(etcd_at).is_some_and(|word| Path::new(word).ends_with(program));
        if !is_etcd || list("command").len() <= etcd_at {
            return Err(format!("the `command` of its first container is not {program}"));
        }
        Ok(Self { text: text.to_owned(), pod, variables, words, etcd_at })
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn pod_name(&self) -> Option<String> {
        self.pod["metadata"]["name"].as_str().map(ToOwned::to_owned)
    }

    fn value(&self, path: &str) -> Option<&str> {
        self.pod.pointer(path)?.as_str()
    }

    pub(super) fn image(&self) -> Option<&str> {
        self.value(&format!("{CONTAINER}/image"))
    }

    /// The image's tag, if it looks like a version of etcd.
    pub(super) fn tagged_version(&self) -> Option<&str> {
        let (_, tag) = self.image()?.split('@').next()?.rsplit_once(':')?;
        Some(tag.trim_start_matches('v'))
            .filter(|tag| matches!(EtcdVersion::parse(tag), Some(EtcdVersion(3, ..))))
    }

    /// Whether the command begins with a gate, even one that does not work.
    pub(super) const fn names_a_gate(&self) -> bool {
        self.etcd_at > 0
    }

    /// A path that the gate needs, and at which the container has another volume. The kubelet rejects a pod with both.
    pub(super) fn taken_mount(&self, files: &GateFiles) -> Option<PathBuf> {
        let mounts = items(&self.pod, &format!("{CONTAINER}/volumeMounts"));
        let is_taken = |path: &PathBuf| {
            mounts.iter().any(|it| !is_gate_volume(it) && it["mountPath"] == text_of(path))
        };
        volumes(files).into_iter().map(|(_, path, ..)| path).find(is_taken)
    }

    /// etcd's flags.
    pub(super) fn arguments(&self) -> &[String] {
        &self.words[self.etcd_at + 1..]
    }

    /// The value of a flag, or else of its variable.
    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        let flag = flags(self.arguments()).into_iter().rev().find(|flag| flag.name == name);
        flag.map(|flag| flag.value.unwrap_or("true"))
            .or_else(|| self.variables.get(&variable(name)))
    }

    /// Where the host has a path of the container, if it is on a `hostPath` volume.
    pub(super) fn on_host(&self, inside: &str) -> Option<PathBuf> {
        let mounts = items(&self.pod, &format!("{CONTAINER}/volumeMounts")).iter();
        let below = mounts.filter_map(|mount| {
            Some((mount, Path::new(inside).strip_prefix(mount["mountPath"].as_str()?).ok()?))
        });
        let (mount, rest) = below.min_by_key(|(_, rest)| rest.components().count())?;
        let volume =
            items(&self.pod, "/spec/volumes").iter().find(|it| it["name"] == mount["name"])?;
        let dir = Path::new(volume["hostPath"]["path"].as_str()?);
        let sub_path = mount["subPath"].as_str().unwrap_or_default();
        Some(dir.join(sub_path).join(rest).components().collect())
    }

    /// Why the gate or a restore can't work in this pod.
    pub(super) fn unfit(&self) -> Option<String> {
        let user = self
            .value(&format!("{CONTAINER}/securityContext/runAsUser"))
            .or_else(|| self.value("/spec/securityContext/runAsUser"));
        let is_in_place =
            |dir: &str| self.on_host(dir).is_some_and(|on_host| on_host == Path::new(dir));
        let mut refused = ["config-file", "wal-dir", "force-new-cluster"].into_iter();
        if let Some(flag) = NEEDED.iter().find(|flag| self.setting(flag).is_some_and(is_unknown)) {
            Some(format!(
                "etcd's --{flag} depends on a variable with valueFrom, which only the kubelet can read: write the value \
                 into the manifest"
            ))
        } else if let Some(flag) =
            refused.find(|flag| self.setting(flag).is_some_and(|it| !GO_FALSE.contains(&it)))
        {
            Some(format!("etcd has --{flag}, which is not supported in a static pod"))
        } else if user
            .is_some_and(|user| !user.trim_start_matches("0x").chars().all(|it| it == '0'))
        {
            Some("etcd does not run as root, so the gate could not read the agent's state".into())
        } else if self.value("/spec/hostNetwork") != Some("true") {
            Some("the pod does not use the host's network".into())
        } else if !self.setting("data-dir").is_some_and(is_in_place) {
            let dir = self.setting("data-dir").unwrap_or_default();
            let cure = self.on_host(dir).map(|other| {
                let other = other.display();
                format!(", but {dir} is {other} there: while etcd is stopped, move the data to {dir}, and set hostPath to it")
            });
            Some(format!(
                "etcd's --data-dir must be a hostPath with the same path on the host{}",
                cure.unwrap_or_default()
            ))
        } else {
            None
        }
    }

    /// Whether the container runs this gate, with all that it needs.
    pub(super) fn has_gate(&self, files: &GateFiles) -> bool {
        let is_mounted =
            |(_, path, ..): &Volume| self.on_host(&text_of(path)).as_ref() == Some(path);
        self.words[..self.etcd_at] == gate_command(files) && volumes(files).iter().all(is_mounted)
    }

    /// The operations that add the gate to kubeadm's manifest.
    pub(super) fn patch(&self, files: &GateFiles) -> Vec<Value> {
        let add = |path: String, value: Value| json!({ "op": "add", "path": path, "value": value });
        let command = gate_command(files).into_iter().enumerate();
        let mut all = Vec::from_iter(
            command.map(|(at, word)| add(format!("{CONTAINER}/command/{at}"), word.into())),
        );
        for (name, path, kind, read_only) in volumes(files) {
            let path = text_of(&path);
            let mount = json!({ "name": name, "mountPath": path, "readOnly": read_only });
            all.push(add(format!("{CONTAINER}/volumeMounts/-"), mount));
            let volume = json!({ "name": name, "hostPath": { "path": path, "type": kind } });
            all.push(add("/spec/volumes/-".into(), volume));
        }
        all.extend(
            self.value(STARTUP_PROBE).map(|path| add(STARTUP_PROBE.into(), marked(path).into())),
        );
        all
    }

    /// The manifest without the gate. It is the text of `original` unless something else was changed since.
    pub(super) fn without_gate(&self, original: Option<&Self>) -> Result<String, String> {
        let plain = self.rewritten(None)?;
        let Some(original) = original else { return Ok(plain) };
        let mut pod = written(document(&plain)?);
        if self.value(STARTUP_PROBE) == Some(FORMER_PROBE)
            && self.image() == original.image()
            && let Some(path) = original.value(STARTUP_PROBE)
        {
            add(&mut pod, STARTUP_PROBE, string(unmarked(path).into()));
        }
        let text = dump(&pod)?;
        Ok(if Self::parse(&text)?.pod == original.pod { original.text.clone() } else { text })
    }

    /// The manifest with this gate, or with none. It has no comments.
    pub(super) fn rewritten(&self, gate: Option<&GateFiles>) -> Result<String, String> {
        let mut pod = written(document(&self.text)?);
        if let Some(Yaml::Sequence(words)) = node(&mut pod, &format!("{CONTAINER}/command")) {
            let is_flag =
                |word: &Yaml<'_>| to_json(word).as_str().is_some_and(|it| it.starts_with('-'));
            let misplaced = Vec::from_iter(words.drain(..self.etcd_at).filter(is_flag));
            words.splice(1..1, misplaced);
        }
        for list in [format!("{CONTAINER}/volumeMounts"), "/spec/volumes".into()] {
            if let Some(Yaml::Sequence(all)) = node(&mut pod, &list) {
                all.retain(|it| !is_gate_volume(&to_json(it)));
            }
        }
        if let Some(path) = self.value(STARTUP_PROBE) {
            add(&mut pod, STARTUP_PROBE, string(unmarked(path).into()));
        }
        for operation in gate.map(|files| self.patch(files)).unwrap_or_default() {
            let path = operation["path"].as_str().unwrap_or_default();
            add(&mut pod, path, to_yaml(&operation["value"]))
                .ok_or_else(|| format!("it has no {path}"))?;
        }
        dump(&pod)
    }
}

/// Name, path, type, and whether it is read-only.
type Volume = (&'static str, PathBuf, &'static str, bool);

fn volumes(files: &GateFiles) -> [Volume; 4] {
    let [state, tools, run, machine_id] = GATE_VOLUMES;
    [
        (state, files.state_dir.clone(), "Directory", true),
        (tools, files.tools(), "DirectoryOrCreate", false),
        (run, files.runtime_dir.clone(), "DirectoryOrCreate", false),
        (machine_id, "/etc/machine-id".into(), "File", true),
    ]
}

fn is_gate_volume(volume: &Value) -> bool {
    GATE_VOLUMES.iter().any(|name| volume["name"] == *name)
}

fn gate_command(files: &GateFiles) -> [String; 3] {
    [&files.program(), &files.state_dir, &files.runtime_dir].map(|path| text_of(path))
}

fn text_of(path: &Path) -> String {
    path.display().to_string()
}

pub(super) fn items<'a>(pod: &'a Value, path: &str) -> &'a [Value] {
    pod.pointer(path).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The node at a JSON pointer.
fn node<'a, 'text>(root: &'a mut Yaml<'text>, path: &str) -> Option<&'a mut Yaml<'text>> {
    path.split('/').skip(1).try_fold(root, |node, part| {
        if let Yaml::Mapping(pairs) = node {
            return pairs.iter_mut().find(|(key, _)| to_json(key) == part).map(|(_, value)| value);
        }
        node.as_sequence_mut()?.get_mut(part.parse::<usize>().ok()?)
    })
}

/// The operation `add` of RFC 6902, for lists and for keys that exist.
fn add<'text>(root: &mut Yaml<'text>, path: &str, value: Yaml<'text>) -> Option<()> {
    let (above, last) = path.rsplit_once('/')?;
    if let Yaml::Sequence(all) = node(root, above)? {
        all.insert(last.parse().unwrap_or(all.len()), value);
    } else {
        *node(root, path)? = value;
    }
    Some(())
}

pub(super) fn yaml_as_json(text: &str) -> Result<Value, String> {
    Ok(to_json(&document(text)?))
}

fn document(text: &str) -> Result<Yaml<'_>, String> {
    root(text).map(|pairs| merged(Yaml::Mapping(pairs)))
}

/// Resolves `<<` as the kubelet's parser does: it overrides earlier keys, and the first of several sources wins.
fn merged(node: Yaml<'_>) -> Yaml<'_> {
    if let Yaml::Sequence(all) = node {
        return Yaml::Sequence(all.into_iter().map(merged).collect());
    }
    let Yaml::Mapping(pairs) = node else { return node };
    let mut all = Mapping::new();
    for (key, value) in pairs {
        match (plain(&key), merged(value)) {
            (Some("<<"), Yaml::Mapping(source)) => all.extend(source),
            (Some("<<"), Yaml::Sequence(sources)) => {
                all.extend(sources.into_iter().rev().filter_map(Yaml::into_mapping).flatten());
            }
            (_, value) => drop(all.insert(key, value)),
        }
    }
    Yaml::Mapping(all)
}

/// The text of a scalar without quotes.
fn plain<'a>(node: &'a Yaml<'_>) -> Option<&'a str> {
    if let Yaml::Representation(text, ScalarStyle::Plain, _) = node { Some(text) } else { None }
}

/// The kubelet reads YAML 1.1, which has many spellings of true and null.
fn to_json(node: &Yaml<'_>) -> Value {
    match plain(node) {
        Some("True" | "TRUE" | "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON") => {
            return "true".into();
        }
        Some("" | "~" | "null" | "Null" | "NULL") => return Value::Null,
        Some(_) | None => {}
    }
    if let Yaml::Mapping(pairs) = node {
        let name = |key| to_json(key).as_str().unwrap_or_default().to_owned();
        return pairs.iter().map(|(key, value)| (name(key), to_json(value))).collect();
    }
    match node.as_sequence() {
        Some(all) => all.iter().map(to_json).collect(),
        None => word(node).or_else(|| node.as_str()).into(),
    }
}

fn to_yaml(value: &Value) -> Yaml<'static> {
    if let Value::Object(pairs) = value {
        let pairs = pairs.iter().map(|(key, value)| (string(key.clone()), to_yaml(value)));
        return Yaml::Mapping(pairs.collect());
    }
    match value.as_bool() {
        Some(flag) => Yaml::Value(Scalar::Boolean(flag)),
        None => string(value.as_str().unwrap_or_default().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KUBEADM: &str = include_str!("../../tests/host/common/kubeadm-etcd.yaml");

    fn files() -> GateFiles {
        GateFiles {
            state_dir: "/var/lib/re quorum: #1".into(),
            runtime_dir: "/run/requorum".into(),
        }
    }

    #[test]
    fn the_gate_is_added_once_and_removed_whole() {
        let json =
            serde_json::to_string(&Manifest::parse(KUBEADM).expect("valid").pod).expect("JSON");
        let windows = format!("# edited\r\n{}", KUBEADM.replace('\n', "\r\n"));
        for text in [KUBEADM, &windows, &json] {
            let changed = |from: &Manifest, gate| {
                Manifest::parse(&from.rewritten(gate).expect("rewritten")).expect("valid")
            };
            let (plain, files) = (Manifest::parse(text).expect("valid"), files());
            assert_eq!((plain.has_gate(&files), plain.unfit()), (false, None));
            let gated = changed(&plain, Some(&files));
            assert!(gated.has_gate(&files), "{}", gated.text);
            assert_eq!(gated.arguments(), plain.arguments());
            assert_eq!(gated.value(STARTUP_PROBE), Some("/readyz?requorum"));
            assert_eq!(changed(&gated, Some(&files)).pod, gated.pod);
            assert_eq!(changed(&gated, None).pod, plain.pod);
            let other = GateFiles { state_dir: "/srv".into(), ..files.clone() };
            assert!(!gated.has_gate(&other), "that gate would not see this agent's fence");
        }
    }

    fn parsed(text: &str) -> Manifest {
        Manifest::parse(text).expect("valid")
    }

    #[test]
    fn removal_undoes_the_gate_and_no_later_change() {
        for probe in ["/readyz", "/health", "/health?serializable=false"] {
            let text = KUBEADM.replace("/readyz", probe).replace("etcd-certs", "requorum-mine");
            let plain = parsed(&format!("# mine\n{text}"));
            let gated = plain.rewritten(Some(&files())).expect("rewritten");
            assert_eq!(parsed(&gated).value(STARTUP_PROBE).map(unmarked), Some(probe));
            let removed =
                |text: &str, original| parsed(text).without_gate(original).expect("removed");
            assert_eq!(parsed(&removed(&gated, None)).pod, plain.pod);
            for gated in [gated.replace(&marked(probe), FORMER_PROBE), gated] {
                assert_eq!(removed(&gated, Some(&plain)), plain.text);
                let edited = |text: &str| text.replace("=10000", "=5000");
                assert_eq!(
                    parsed(&removed(&edited(&gated), Some(&plain))).pod,
                    parsed(&edited(&text)).pod
                );
            }
        }
    }

    #[test]
    fn a_flag_among_the_words_of_the_gate_goes_back_to_etcd() {
        let gated = parsed(&parsed(KUBEADM).rewritten(Some(&files())).expect("rewritten"));
        for at in 1..=3 {
            let mut pod = gated.pod.clone();
            let command = pod["spec"]["containers"][0]["command"].as_array_mut().expect("a list");
            command.insert(at, "--log-outputs=/var/log/etcd".into());
            let broken = parsed(&pod.to_string());
            assert!(!broken.has_gate(&files()));
            let repaired = parsed(&broken.rewritten(Some(&files())).expect("rewritten"));
            assert!(repaired.has_gate(&files()));
            assert_eq!(repaired.setting("log-outputs"), Some("/var/log/etcd"));
        }
    }

    #[test]
    fn other_spellings_mean_what_they_do_to_the_kubelet() {
        for (old, new) in [
            ("hostNetwork: true", "hostNetwork: TRUE"),
            ("hostNetwork: true", "hostNetwork: yes"),
            ("hostNetwork: true", "<<: [{hostNetwork: on}, {hostNetwork: off}]"),
            ("hostNetwork: true", "<<: {hostNetwork: false}\n  hostNetwork: true"),
            ("  securityContext:\n", "  securityContext:\n    runAsUser: null\n"),
            ("  securityContext:\n", "  securityContext:\n    runAsUser: 0x0\n"),
            ("    - etcd\n", "    - etcd\n    - --force-new-cluster=False\n"),
        ] {
            let plain = parsed(&KUBEADM.replace(old, new));
            let gated = parsed(&plain.rewritten(Some(&files())).expect("rewritten"));
            assert_eq!((plain.unfit(), gated.unfit()), (None, None), "{new}");
            assert_eq!(gated.without_gate(Some(&plain)), Ok(plain.text));
        }
    }

    #[test]
    fn flags_may_refer_to_variables() {
        let with = |set: &str| {
            let env = format!("  - env: [{{name: DIR, {set}}}]\n    command:");
            parsed(&KUBEADM.replace("  - command:", &env).replace("=/var/lib/etcd", "=$(DIR)/etcd"))
        };
        let plain = with("value: /var/lib");
        assert_eq!((plain.setting("data-dir"), plain.unfit()), (Some("/var/lib/etcd"), None));
        assert!(plain.rewritten(Some(&files())).expect("rewritten").contains("$(DIR)/etcd"));
        let unknown = with("valueFrom: {fieldRef: {fieldPath: spec.nodeName}}").unfit();
        assert!(unknown.is_some_and(|why| why.contains("--data-dir depends on a variable")));
    }

    #[test]
    fn a_pod_in_which_the_gate_cannot_work_is_refused() {
        for (old, new, cause) in [
            ("    - etcd\n", "    - etcd\n    - --wal-dir=/wal\n", "--wal-dir"),
            ("    - etcd\n", "    - etcd\n    - --force-new-cluster\n", "--force-new-cluster"),
            ("  securityContext:\n", "  securityContext:\n    runAsUser: 1000\n", "root"),
            ("hostNetwork: true", "hostNetwork: false", "network"),
            (" path: /var/lib/etcd", " path: /srv/etcd", "same path"),
            ("    - etcd\n", "    - sh\n", "not etcd"),
            ("spec:", "spec: [", "invalid YAML"),
        ] {
            let found = Manifest::parse(&KUBEADM.replace(old, new));
            let why = found.map_or_else(Some, |manifest| manifest.unfit()).unwrap_or_default();
            assert!(why.contains(cause), "{new}: {why}");
        }
    }
}
