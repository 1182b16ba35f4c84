//! Adds the gate to etcd's static pod or removes it, for `requorum setup`. Each step can be repeated.

use super::{
    files::{DirId, GateFiles, replace},
    kubelet::Kubelet,
    manifest::Manifest,
    requirements,
    static_pod::StaticPod,
};
use crate::{
    disk::{Disk, durable},
    env_file::{self, OWN_FILE},
    process::{
        etcd_settings::variable,
        process_table::{self, EtcdProcess, ServesMember},
    },
    systemd::installer::{AddedLines, write_file},
};
use agent_ports::{limits, machine::Machine as _};
use protocol::{
    boot::StartDecision,
    cluster::Instance,
    start::{self, StartFacts, Starter},
};
use std::{
    fs, io,
    os::unix::fs::{MetadataExt as _, chown},
    path::{Path, PathBuf},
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

/// The line in the package's settings, and the one that takes its place.
const OF_PACKAGE: &[u8] = b"REQUORUM_SERVICE=systemd";
const OF_POD: &[u8] = b"REQUORUM_SERVICE=static-pod";

/// A pod that can have the gate.
pub struct PodInstaller {
    pod: StaticPod,
    manifest: Manifest,
    /// `false`: the manifest is gone, and the one from before the setup stands in for it.
    has_manifest: bool,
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
        Ok(Self { files: pod.files(state_dir), pod, manifest, has_manifest: true })
    }

    /// The same for a removal, which also works after `kubeadm reset` has deleted the manifest.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn for_removal(pod: StaticPod, state_dir: &Path) -> Result<Self, String> {
        let files = pod.files(state_dir);
        match (pod.read()?, original(&files)) {
            (None, Some(manifest)) => Ok(Self { pod, manifest, has_manifest: false, files }),
            _ => Self::new(pod, state_dir),
        }
    }

    /// Whether the manifest is in its place.
    pub const fn has_manifest(&self) -> bool {
        self.has_manifest
    }

    /// Whether the manifest's command begins with a gate, even one that does not work.
    pub const fn names_a_gate(&self) -> bool {
        self.has_manifest && self.manifest.names_a_gate()
    }

    /// Checks, without writing, that the pod will run with the gate from `dir`, and an agent beside it. `etcd_dir`: where
    /// that agent looks for etcd's programs. `version`: of the running etcd, if it answers.
    ///
    /// # Errors
    /// The first requirement that is not met.
    pub fn check(&self, dir: &Path, etcd_dir: &Path, version: Option<&str>) -> Result<(), String> {
        version.or_else(|| self.manifest.tagged_version()).map_or(Ok(()), requirements::version)?;
        if let Some(path) = self.manifest.taken_mount(&self.files) {
            return Err(format!(
                "the pod mounts {}, as the gate will: remove that mount",
                path.display()
            ));
        }
        let patches = self.pod.patches();
        if let Some(why) = patches.disorder(&patches.own()) {
            return Err(format!("{why}: rename the former so that it sorts first"));
        }
        self.manifest.rewritten(Some(&self.files))?;
        if etcd_dir == self.files.tools() {
            self.processes().iter().flatten().try_for_each(requirements::tools)?;
        }
        requirements::gate(dir, &self.files)?;
        requirements::machine_id()
    }

    /// Checks that all these files can be written.
    ///
    /// # Errors
    /// Names one that can't.
    pub fn check_writable(files: &[AddedLines]) -> Result<(), String> {
        files.iter().try_for_each(|file| requirements::writable(&file.path))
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
        self.pod.patches().0
    }

    fn patch(&self) -> AddedLines {
        let operations =
            self.manifest.patch(&self.files).iter().map(ToString::to_string).collect::<Vec<_>>();
        let text = format!("[\n{}\n]", operations.join(",\n"));
        let lines = text.lines().map(ToOwned::to_owned).collect();
        AddedLines { path: self.pod.patches().own(), lines }
    }

    /// What [`Self::install`] changes besides the settings.
    pub fn changes(&self) -> Vec<AddedLines> {
        let (patch, program) = (self.patch(), self.files.program());
        let is_current =
            limits::read_text(&patch.path).is_ok_and(|old| old.lines().eq(&patch.lines));
        let said =
            |path: &Path, text: &str| AddedLines { path: path.into(), lines: vec![text.into()] };
        let former = self.pod.patches().former();
        let changes = [
            (!program.exists()).then(|| said(&program, "(a copy of the gate)")),
            former.exists().then(|| said(&former, "(renamed, so that kubeadm applies it last)")),
            (!is_current).then_some(patch),
            (!self.has_gate())
                .then(|| said(&self.pod.manifest, "(the gate, as in kubeadm's patch)")),
        ];
        changes.into_iter().flatten().collect()
    }

    /// Whether an etcd runs on the pod's data directory, or might.
    pub fn runs_etcd(&self) -> bool {
        self.processes().map_or(true, |all| !all.is_empty())
    }

    /// The pid of the member's etcd, if there is exactly one, and a gate has started it or not, as asked. After a restart of
    /// the kubelet the old container may run beside the new one.
    pub fn only_etcd(&self, with_gate: bool) -> Option<i32> {
        let [etcd] = <[EtcdProcess; 1]>::try_from(self.processes().ok()?).ok()?;
        let lock = self.files.start_lock();
        let input = PathBuf::from(format!("/proc/{}/fd/0", etcd.id.pid));
        let holds_lock = lock.exists() && DirId::of(&input) == DirId::of(&lock);
        (holds_lock == with_gate && self.files.has_gate() == with_gate).then_some(etcd.id.pid)
    }

    fn processes(&self) -> io::Result<Vec<EtcdProcess>> {
        let mut all = process_table::etcds()?;
        all.retain(|etcd| self.is_served_by(etcd) != ServesMember::No);
        Ok(all)
    }

    fn is_served_by(&self, etcd: &EtcdProcess) -> ServesMember {
        let peers = self.manifest.setting("listen-peer-urls").unwrap_or_default();
        let peers = Vec::from_iter(peers.split(',').map(ToOwned::to_owned));
        etcd.serves(&self.data_dir(), &peers)
    }

    /// The directory of the host on which the pod runs etcd.
    fn data_dir(&self) -> PathBuf {
        let inside = self.manifest.setting("data-dir").unwrap_or_default();
        self.manifest.on_host(inside).unwrap_or_else(|| inside.into())
    }

    fn disk(&self) -> Disk {
        Disk::new(
            self.manifest.setting("name").unwrap_or_default(),
            self.data_dir(),
            &self.files.state_dir,
        )
    }

    /// See [`protocol::pod::risk_without_gate`].
    ///
    /// # Errors
    /// The gate holds a fence, or might.
    pub async fn risk_without_gate(&self, instance: &Instance) -> Result<Option<String>, String> {
        let disk = self.disk();
        let state =
            disk.memory().await.map_err(|why| format!("this machine may be fenced: {why}"))?;
        protocol::pod::risk_without_gate(instance, &disk.data().await, &state)
    }

    /// What the gate would decide without an agent, if it was installed beside a running etcd.
    pub async fn decision(&self, instance: &Instance) -> StartDecision {
        let disk = self.disk();
        let data = disk.data().await;
        match disk.memory().await {
            Ok(state) => {
                let starter =
                    Starter::Pod { joins: false, ran_at_setup: true, agent_agrees: false };
                let hold = disk.read_hold().await;
                let mut facts = StartFacts::new(starter, instance, &data, &state);
                facts.held_for = hold.reason();
                start::decide(&facts).alone()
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
        requirements::gate(dir, &self.files).map_err(io::Error::other)?;
        let gated = self.manifest.rewritten(Some(&self.files)).map_err(io::Error::other)?;
        if settings.is_some() && !self.files.program().exists() {
            let text = durable::read(Path::new(OWN_FILE))?.unwrap_or_default();
            let set = env_file::parse(&limits::decode(&text)).map_err(io::Error::other)?;
            durable::write(
                &self.files.users_settings(),
                Vec::from_iter(set.into_keys()).join("\n").as_bytes(),
            )?;
        }
        self.files.install(dir, instance)?;
        if self.processes()?.iter().any(|etcd| self.is_served_by(etcd) == ServesMember::Yes) {
            durable::write(&self.files.ran_at_setup(), b"")?;
        }
        if let Some(settings) = settings {
            write_file(settings)?;
            edit_settings(|line| (line != OF_PACKAGE).then_some(line))?;
        }
        let patches = self.pod.patches();
        if patches.former().exists() {
            durable::rename(&patches.former(), &patches.own())?; // kubeadm must never find both
        }
        write_file(&self.patch())?;
        if !self.names_a_gate() {
            replace(&self.files.original_manifest(), self.manifest.text().as_bytes(), 0o600)?;
        }
        if self.has_gate() { Ok(()) } else { self.rewrite(&gated) }
    }

    /// Makes the kubelet apply the changed manifest, if it might not and the settings allow its restart.
    pub async fn hasten_kubelet(&self) {
        if self.pod.restarts_kubelet {
            Kubelet::default().hasten().await;
        }
    }

    /// Whether [`Self::remove_gate`] and [`Self::remove_files`] would find a file to change, apart from the settings.
    pub fn has_files(&self) -> bool {
        let patches = self.pod.patches();
        self.names_a_gate()
            || patches.own().exists()
            || patches.former().exists()
            || (self.has_manifest && self.files.gate_dir().exists())
    }

    /// Removes the patch, and the gate from the manifest.
    ///
    /// # Errors
    /// A file can't be written.
    pub fn remove_gate(&self) -> io::Result<()> {
        durable::remove(&self.patch().path)?;
        durable::remove(&self.pod.patches().former())?;
        if !self.names_a_gate() {
            return Ok(());
        }
        self.rewrite(
            &self
                .manifest
                .without_gate(original(&self.files).as_ref())
                .map_err(io::Error::other)?,
        )
    }

    /// Removes the programs, which no container may use any more, and those of these settings that the user had
    /// not written. Without a manifest the programs stay, because it may come back with the gate.
    ///
    /// # Errors
    /// A file can't be written.
    pub fn remove_files(&self, lines: &[String]) -> io::Result<()> {
        for dir in [self.files.gate_dir(), self.files.tools()] {
            if self.has_manifest && dir.exists() {
                fs::remove_dir_all(dir)?;
            }
        }
        let users = durable::read(&self.files.users_settings())?.unwrap_or_default();
        let users = String::from_utf8_lossy(&users);
        let is_users = |name: &str| users.lines().any(|known| known == name);
        let is_added = |line: &&String| !is_users(line.split('=').next().unwrap_or_default());
        edit_settings(|line| match line {
            OF_POD => is_users("REQUORUM_SERVICE").then_some(OF_PACKAGE),
            _ => lines.iter().filter(is_added).all(|own| own.as_bytes() != line).then_some(line),
        })
    }

    fn rewrite(&self, new: &str) -> io::Result<()> {
        let file = &self.pod.manifest;
        if limits::read_text(file)? != self.manifest.text() {
            return Err(io::Error::other(format!("{} was changed meanwhile", file.display())));
        }
        replace_content(file, new.as_bytes())
    }
}

/// Replaces or drops lines of the settings. `edit` sees each without its end.
fn edit_settings(edit: impl Fn(&[u8]) -> Option<&[u8]>) -> io::Result<()> {
    let Some(old) = durable::read(Path::new(OWN_FILE))? else { return Ok(()) };
    let lines = old.split_inclusive(|byte| *byte == b'\n').filter_map(|line| {
        let (text, end) = line.split_at(line.trim_ascii_end().len());
        Some([edit(text)?, end].concat())
    });
    let new = Vec::from_iter(lines).concat();
    if new == old { Ok(()) } else { replace_content(Path::new(OWN_FILE), &new) }
}

fn original(files: &GateFiles) -> Option<Manifest> {
    Manifest::parse(&limits::read_text(&files.original_manifest()).ok()?).ok()
}

/// A file of the user keeps its owner and its mode, and a link stays a link.
fn replace_content(file: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = fs::canonicalize(file)?;
    let old = file.metadata()?;
    replace(&file, bytes, old.mode())?;
    chown(&file, Some(old.uid()), Some(old.gid()))
}
