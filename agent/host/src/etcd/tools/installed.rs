//! Asks the installed etcd whether it can start with the flags that it gets, before a restart shows that it
//! can't: after an upgrade the new binary may lack flags of the old one. Also asks etcd and etcdutl for their
//! versions.
//!
//! etcd reads all its flags before it prints its version, so nothing is started for that ([SRC]
//! server/etcdmain/config.go, `parse`). `--version` comes first: a flag without its value would take it for one,
//! and etcd would start.

use super::{child::run, failures::reported_version};
use crate::process::process_table::VERSION;
use agent_ports::snapshots::supports_quarantine;
use protocol::version::{EtcdVersion, InstalledVersions};
use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::Duration,
};
use tokio::{process::Command, time::timeout};

/// How long etcd may take to print its version.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The installed etcd, and its last answer.
#[derive(Debug)]
pub(crate) struct InstalledEtcd {
    program: PathBuf,
    last: Mutex<Option<Answer>>,
    /// The version of each program, with the file that reported it.
    versions: Mutex<BTreeMap<PathBuf, (FileStamp, Option<EtcdVersion>)>>,
}

/// What etcd said about these flags. It counts until the file or the flags change.
#[derive(Clone, Debug)]
struct Answer {
    arguments: Vec<String>,
    stamp: FileStamp,
    conflict: Option<String>,
}

/// Differs once a file was replaced or written to. The modification time would not do: archives and packages set it,
/// and reproducible builds of two versions have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FileStamp {
    inode: u64,
    changed: (i64, i64),
}

impl FileStamp {
    fn of(file: &Path) -> Option<Self> {
        let found = fs::metadata(file).ok()?;
        Some(Self { inode: found.ino(), changed: (found.ctime(), found.ctime_nsec()) })
    }
}

/// Whether it is certain that a program does not exist. One without a directory is looked for on `PATH`.
pub(crate) fn is_absent(program: &Path) -> bool {
    program.is_absolute() && program.try_exists().is_ok_and(|exists| !exists)
}

impl InstalledEtcd {
    /// Asks nothing yet.
    pub(crate) fn new(dir: &Path) -> Self {
        Self { program: dir.join("etcd"), last: Mutex::default(), versions: Mutex::default() }
    }

    /// The versions of etcd and etcdutl. A program is run again only after its file has changed.
    pub(crate) async fn versions(&self) -> InstalledVersions {
        let etcdutl = self.program.with_file_name("etcdutl");
        let (etcd, etcdutl) =
            tokio::join!(self.version(&self.program, VERSION), self.version(&etcdutl, "version"));
        InstalledVersions { etcd, etcdutl }
    }

    async fn version(&self, program: &Path, argument: &str) -> Option<EtcdVersion> {
        let known = || self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        let stamp = FileStamp::of(program)?;
        if let Some((_, version)) = known().get(program).filter(|(then, _)| *then == stamp) {
            return *version;
        }
        // A program that hangs is not asked again, because each observation would wait for it.
        let printed = timeout(TIMEOUT, reported_version(program, argument)).await;
        let version = match printed {
            Ok(printed) => EtcdVersion::parse(&printed.ok()?),
            Err(_) => None,
        };
        known().insert(program.to_owned(), (stamp, version));
        version
    }

    /// Whether this path is the installed etcd. No other program is run: it may belong to a user who must not
    /// decide what an agent with root's rights executes.
    pub(crate) fn is(&self, program: &Path) -> bool {
        let real = |path: &Path| path.canonicalize().ok();
        real(program).is_some_and(|found| Some(found) == real(&self.program))
    }

    /// The conflict if it is certain that the program does not exist, as after a failed upgrade of its package.
    pub(crate) fn absence(&self) -> Option<String> {
        is_absent(&self.program).then(|| {
            let program = self.program.display();
            format!("{program} does not exist: install etcd, or set REQUORUM_ETCD_DIR")
        })
    }

    /// Why no restored member can start with these flags; `None` also if etcd does not answer. `place`: what sets
    /// them.
    pub(crate) async fn conflict(&self, arguments: &[String], place: &str) -> Option<String> {
        let stamp = FileStamp::of(&self.program)?;
        let known = self.last.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let is_current = |known: &Answer| known.stamp == stamp && known.arguments == arguments;
        if let Some(known) = known.filter(is_current) {
            return known.conflict;
        }
        let conflict = self.ask(arguments, place).await?;
        let answer = Answer { arguments: arguments.to_owned(), stamp, conflict: conflict.clone() };
        *self.last.lock().unwrap_or_else(PoisonError::into_inner) = Some(answer);
        conflict
    }

    /// `None`: it gave no answer.
    async fn ask(&self, arguments: &[String], place: &str) -> Option<Option<String>> {
        let mut command = Command::new(&self.program);
        let out = timeout(TIMEOUT, run(command.arg(VERSION).args(arguments))).await.ok()?.ok()?;
        let program = self.program.display();
        let (stdout, stderr) =
            (String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
        if let Some(version) = stdout.lines().find_map(|line| line.strip_prefix("etcd Version: ")) {
            let conflict = (!supports_quarantine(version)).then(|| {
                format!(
                    "{program} is {version}, but a restored member requires 3.5.13 or later, because it first \
                     listens only on a socket: upgrade etcd. Snapshots are not affected"
                )
            });
            return Some(conflict);
        }
        let unknown =
            stderr.lines().find_map(|line| line.strip_prefix("flag provided but not defined: -"));
        out.status.code()?; // killed, so it gave no answer
        Some(unknown.map(|flag| {
            format!(
                "{program} has no flag --{flag}, so etcd would not start again: remove it from {place}"
            )
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{os::unix::fs::PermissionsExt as _, time::UNIX_EPOCH};

    /// An etcd that reads flags as etcd does. The real ones are tested in tests/service.rs.
    fn install(dir: &Path, version: &str) {
        let text = format!(
            "#!/bin/sh\ncase \"$*\" in *--old*) echo 'flag provided but not defined: -old' >&2; exit 2;; esac\n\
             echo 'etcd Version: {version}'\n"
        );
        let file = dir.join("new");
        fs::write(&file, text).expect("written");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).expect("executable");
        // as in a reproducible build
        let dated = fs::File::open(&file).and_then(|it| it.set_modified(UNIX_EPOCH));
        dated.expect("its time is set");
        fs::rename(&file, dir.join("etcd")).expect("installed");
    }

    #[tokio::test]
    async fn an_answer_counts_until_the_file_or_the_flags_change() {
        let dir = tempfile::tempdir().expect("a directory");
        let etcd = InstalledEtcd::new(dir.path());
        let old = ["--old".to_owned()];
        assert_eq!(etcd.conflict(&old, "the unit").await, None, "there is none");
        install(dir.path(), "3.5.12");
        assert_eq!(etcd.versions().await.etcd, Some(EtcdVersion(3, 5, 12)));
        let found = etcd.conflict(&[], "the unit").await.unwrap_or_default();
        assert!(found.contains("3.5.12") && found.contains("3.5.13"), "{found}");
        let found = etcd.conflict(&old, "the unit").await.unwrap_or_default();
        assert!(found.contains("--old") && found.ends_with("the unit"), "{found}");
        install(dir.path(), "3.7.4");
        assert_eq!(etcd.versions().await.etcd, Some(EtcdVersion(3, 7, 4)));
        assert_eq!(etcd.conflict(&[], "the unit").await, None);
        assert!(etcd.is(&dir.path().join("./etcd")) && !etcd.is(Path::new("/bin/sh")));
    }
}
