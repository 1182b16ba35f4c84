//! Finds the directories that the sandbox of the agent's unit makes read-only, and plans the drop-in that opens them.
//! `setup` and `doctor` run outside that sandbox, so they ask systemd about it.

use super::{
    installer::{AddedLines, MARK, write_file},
    unit_bus::UnitBus,
};
use crate::{
    disk::{durable, volumes::nearest},
    process::exec_config::ExecConfig,
};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

const UNIT: &str = "requorum.service";
const DROP_IN: &str = "/etc/systemd/system/requorum.service.d/40-requorum-paths.conf";
/// What the shipped unit may write.
const SHIPPED: [&str; 2] = ["/var/lib", "/run/requorum"];
/// Directories that are not opened as a whole for one of their entries.
const SYSTEM: [&str; 9] =
    ["/", "/etc", "/home", "/opt", "/root", "/run", "/usr", "/usr/local", "/var"];

/// The sandbox of the agent's unit, and what an agent has to write.
pub struct Sandbox {
    needed: Vec<PathBuf>,
    /// `None`: systemd does not answer, or does not know the unit.
    writable: Option<Vec<String>>,
}

impl Sandbox {
    /// Asks systemd.
    pub async fn read(config: &ExecConfig) -> Self {
        let runtime_dir = config.socket.ancestors().nth(2).unwrap_or(&config.state_dir);
        let log_dir = config.log_dir().place();
        let dirs = [config.data_dir.as_path(), &log_dir, &config.state_dir, runtime_dir];
        let mut needed = Vec::from(dirs.map(resolved));
        needed.dedup_by(|later, earlier| later.starts_with(earlier));
        needed.retain(|dir| !is_in(dir, &SHIPPED));
        let writable = if needed.is_empty() { None } else { writable().await };
        Self { needed, writable }
    }

    /// A directory that the agent needs, and that systemd is known to close.
    pub fn closed(&self) -> Option<&PathBuf> {
        let writable = self.writable.as_ref()?;
        self.needed.iter().find(|dir| !is_in(dir, writable))
    }

    /// The drop-in, if it is missing. A unit that is not installed yet is taken to be the shipped one.
    pub fn drop_in(&self) -> Option<AddedLines> {
        let lines = lines(&self.needed);
        let is_written = fs::read_to_string(DROP_IN).is_ok_and(|old| old.lines().eq(&lines));
        let is_presumed = self.writable.is_none() && !self.needed.is_empty() && !is_written;
        (self.closed().is_some() || is_presumed).then(|| AddedLines { path: DROP_IN.into(), lines })
    }

    /// Writes the drop-in if it is missing. It applies from the agent's next start.
    ///
    /// # Errors
    /// The file can't be written, or systemd does not read it.
    pub async fn open(&self) -> io::Result<()> {
        let Some(drop_in) = self.drop_in() else { return Ok(()) };
        write_file(&drop_in)?;
        reload().await
    }

    /// Removes the drop-in.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub async fn remove_drop_in() -> io::Result<()> {
        let file = Path::new(DROP_IN);
        if !file.exists() {
            return Ok(());
        }
        durable::remove(file)?;
        drop(fs::remove_dir(file.with_file_name(""))); // it may hold the user's drop-ins
        reload().await
    }
}

async fn reload() -> io::Result<()> {
    if !Path::new("/run/systemd/system").exists() {
        return Ok(());
    }
    UnitBus::new(UNIT).reload().await.map_err(io::Error::other)
}

async fn writable() -> Option<Vec<String>> {
    let bus = UnitBus::new(UNIT);
    bus.is_known().await.ok().filter(|is_known| *is_known)?;
    if bus.service_setting("ProtectSystem").await.ok()? != "strict" {
        return Some(vec!["/".into()]);
    }
    let paths = bus.service_list("ReadWritePaths").await.ok()?;
    Some(paths.iter().map(|path| path.trim_start_matches(['-', '+']).to_owned()).collect())
}

/// The path without links, as far as it exists.
fn resolved(dir: &Path) -> PathBuf {
    let real =
        nearest(dir).and_then(|at| Some(at.canonicalize().ok()?.join(dir.strip_prefix(at).ok()?)));
    real.as_deref().unwrap_or(dir).components().collect()
}

fn is_in(dir: &Path, trees: &[impl AsRef<Path>]) -> bool {
    trees.iter().any(|tree| dir.starts_with(resolved(tree.as_ref())))
}

fn lines(needed: &[PathBuf]) -> Vec<String> {
    let mut settings = BTreeSet::new();
    for dir in needed {
        // the parent, so that the agent also sees a volume that is mounted after its start
        let parent = dir.parent().filter(|parent| !SYSTEM.map(Path::new).contains(parent));
        let text = parent.unwrap_or(dir).display().to_string();
        let text = text.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%");
        settings.insert(format!("ReadWritePaths=\"-{text}\""));
        settings
            .extend(is_in(dir, &["/home", "/root"]).then(|| "ProtectHome=read-only".to_owned()));
        settings.extend(is_in(dir, &["/tmp", "/var/tmp"]).then(|| "PrivateTmp=no".to_owned()));
    }
    [MARK, "[Service]"].map(ToOwned::to_owned).into_iter().chain(settings).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parent_is_opened_unless_it_belongs_to_the_system() {
        for (dir, settings) in [
            ("/data/etcd", r#"ReadWritePaths="-/data""#),
            ("/etcd", r#"ReadWritePaths="-/etcd""#),
            ("/opt/etcd", r#"ReadWritePaths="-/opt/etcd""#),
            ("/mnt/100% full/etcd", r#"ReadWritePaths="-/mnt/100%% full""#),
            ("/home/etcd", r#"ProtectHome=read-only ReadWritePaths="-/home/etcd""#),
        ] {
            assert_eq!(lines(&[dir.into()])[2..].join(" "), settings);
        }
    }
}
