//! Adds the gate to etcd's static pod or removes it, for `requorum setup`. Each step can be repeated.

use super::{
    files::{GateFiles, replace},
    manifest::Manifest,
    static_pod::StaticPod,
};
use crate::{
    disk::{Disk, durable},
    env_file::OWN_FILE,
    process::{
        etcd_settings::variable,
        process_table::{self, ServesMember},
    },
    systemd::installer::{AddedLines, write_file},
};
use agent_ports::{limits, machine::Machine as _};
use protocol::{
    boot::{self, StartDecision},
    cluster::Instance,
};
use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

/// The flags that the agent needs as they are.
const COPIED: [&str; 5] =
    ["name", "data-dir", "advertise-client-urls", "listen-client-urls", "listen-peer-urls"];
/// The flags that name files in the container.
const FILES: [&str; 6] = [
    "cert-file",
    "key-file",
    "trusted-ca-file",
    "peer-cert-file",
    "peer-key-file",
    "peer-trusted-ca-file",
];

/// A pod that can have the gate.
pub struct PodInstaller {
    pod: StaticPod,
    manifest: Manifest,
    /// What the gate shares with the agent.
    pub files: GateFiles,
}

impl PodInstaller {
    /// Reads the manifest.
    ///
    /// # Errors
    /// It is missing or invalid, or there is a second one.
    pub fn new(pod: StaticPod, state_dir: &Path) -> Result<Self, String> {
        let manifest =
            pod.read()?.ok_or_else(|| format!("{} does not exist", pod.manifest.display()))?;
        Ok(Self { files: pod.files(state_dir), pod, manifest })
    }

    /// Why the gate or a restore can't work in this pod.
    pub fn unfit(&self) -> Option<String> {
        self.manifest.unfit()
    }

    /// Whether the manifest has the gate.
    pub fn has_gate(&self) -> bool {
        self.manifest.has_gate(&self.files)
    }

    /// The agent's settings, according to the manifest.
    pub fn settings(&self) -> Vec<(String, String)> {
        let flag = |name: &str| self.manifest.setting(name);
        let file = |name: &str| self.manifest.on_host(flag(name)?);
        let text = |path: PathBuf| path.display().to_string();
        let mut all = vec![("REQUORUM_SERVICE".to_owned(), "static-pod".to_owned())];
        all.extend(COPIED.iter().filter_map(|name| Some((variable(name), flag(name)?.to_owned()))));
        // --initial-cluster names the members at the time of the join; the agents read etcd's own list
        let own = flag("name").zip(flag("initial-advertise-peer-urls"));
        all.extend(own.map(|(name, url)| (variable("initial-cluster"), format!("{name}={url}"))));
        all.extend(FILES.iter().filter_map(|name| Some((variable(name), text(file(name)?)))));
        if let Some(ca) = file("trusted-ca-file") {
            let client = |end, peer| {
                let own = ca.with_file_name(format!("healthcheck-client.{end}"));
                if own.exists() { Some(own) } else { file(peer) }
            };
            let files = [
                ("ETCDCTL_CERT", client("crt", "peer-cert-file")),
                ("ETCDCTL_KEY", client("key", "peer-key-file")),
                ("ETCDCTL_CACERT", Some(ca)),
            ];
            all.extend(
                files.into_iter().filter_map(|(name, file)| Some((name.to_owned(), text(file?)))),
            );
        }
        all
    }

    /// The directory for `kubeadm upgrade --patches`.
    pub fn patches(&self) -> PathBuf {
        self.pod.manifest.ancestors().nth(2).unwrap_or_else(|| Path::new("/")).join("patches")
    }

    fn patch(&self) -> AddedLines {
        let operations =
            self.manifest.patch(&self.files).iter().map(ToString::to_string).collect::<Vec<_>>();
        let text = format!("[\n{}\n]", operations.join(",\n"));
        let lines = text.lines().map(ToOwned::to_owned).collect();
        AddedLines { path: self.patches().join("etcd-requorum+json.json"), lines }
    }

    /// What [`Self::install`] changes besides the settings.
    pub fn changes(&self) -> Vec<AddedLines> {
        let (patch, program) = (self.patch(), self.files.program());
        let is_current =
            limits::read_text(&patch.path).is_ok_and(|old| old.lines().eq(&patch.lines));
        let said =
            |path: &Path, text: &str| AddedLines { path: path.into(), lines: vec![text.into()] };
        let changes = [
            (!program.exists()).then(|| said(&program, "(a copy of the gate)")),
            (!is_current).then_some(patch),
            (!self.has_gate())
                .then(|| said(&self.pod.manifest, "(the gate, as in kubeadm's patch)")),
        ];
        changes.into_iter().flatten().collect()
    }

    /// Whether an etcd runs on the pod's data directory, or might.
    pub fn runs_etcd(&self) -> bool {
        let setting = |name| self.manifest.setting(name).unwrap_or_default();
        let peers = Vec::from_iter(setting("listen-peer-urls").split(',').map(ToOwned::to_owned));
        process_table::etcds().map_or(true, |all| {
            all.iter()
                .any(|etcd| etcd.serves(Path::new(setting("data-dir")), &peers) != ServesMember::No)
        })
    }

    /// What the gate would decide without an agent.
    pub async fn decision(&self, instance: &Instance) -> StartDecision {
        let setting = |name| self.manifest.setting(name).unwrap_or_default();
        let disk = Disk::new(setting("name"), setting("data-dir"), &self.files.state_dir);
        let data = disk.data().await;
        match disk.memory().await {
            Ok(state) => {
                boot::unless_founding(boot::gate_alone(instance, &data, &state), false, &data)
            }
            Err(why) => StartDecision::Unknown(why.to_string()),
        }
    }

    /// Writes the gate, the settings, the patch, and last the manifest. `dir` and `instance`: as for
    /// [`GateFiles::install`].
    ///
    /// # Errors
    /// A file can't be written, or the gate does not run here.
    pub fn install(
        &self,
        settings: Option<&AddedLines>,
        dir: &Path,
        instance: Option<&str>,
    ) -> io::Result<()> {
        self.files.install(dir, instance)?;
        let program = self.files.program();
        // such as on a file system with `noexec`
        let tried = Command::new(&program).arg("--check").output();
        let tried =
            tried.map_err(|why| io::Error::other(format!("{}: {why}", program.display())))?;
        if !tried.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&tried.stderr).trim().to_owned()));
        }
        settings.map(write_file).transpose()?;
        write_file(&self.patch())?;
        if self.has_gate() { Ok(()) } else { self.rewrite(Some(&self.files)) }
    }

    /// Removes the patch, and the gate from the manifest.
    ///
    /// # Errors
    /// A file can't be written.
    pub fn remove_gate(&self) -> io::Result<()> {
        durable::remove(&self.patch().path)?;
        if self.has_gate() { self.rewrite(None) } else { Ok(()) }
    }

    /// Removes the programs, which no container may use any more, and these lines of the settings.
    ///
    /// # Errors
    /// A file can't be written.
    pub fn remove_files(&self, lines: &[String]) -> io::Result<()> {
        for dir in [self.files.gate_dir(), self.files.tools()].iter().filter(|dir| dir.exists()) {
            fs::remove_dir_all(dir)?;
        }
        let Some(old) = durable::read(Path::new(OWN_FILE))? else { return Ok(()) };
        let is_ours = |line: &[u8]| lines.iter().any(|own| own.as_bytes() == line.trim_ascii_end());
        let kept = old.split_inclusive(|byte| *byte == b'\n').filter(|line| !is_ours(line));
        replace(&fs::canonicalize(OWN_FILE)?, &kept.collect::<Vec<_>>().concat(), 0o600)
    }

    fn rewrite(&self, gate: Option<&GateFiles>) -> io::Result<()> {
        let new = self.manifest.rewritten(gate).map_err(io::Error::other)?;
        let file = &self.pod.manifest;
        if limits::read_text(file)? != self.manifest.text() {
            return Err(io::Error::other(format!("{} was changed meanwhile", file.display())));
        }
        if gate.is_some() {
            let copy = self.files.state_dir.join("etcd.yaml.before-setup");
            replace(&copy, self.manifest.text().as_bytes(), 0o600)?;
        }
        replace(file, new.as_bytes(), 0o600)
    }
}
