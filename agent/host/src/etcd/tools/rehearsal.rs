//! Tests a snapshot file by restoring it, starting etcd on it, and comparing its content with what was
//! recorded of the member.
//!
//! The file is restored twice. The first restore leaves the revision as it is, because HashKV is equal only
//! if revision and compact revision are equal, and the revision bump changes both. The second restore is like
//! a real one, with the bump, and then the live keys are counted. A difference means that the file is bad.
//! What could not be compared is reported as unknown, never as equal.
//!
//! Leases continue in the restored etcd as soon as it has a leader. If one expires before the first answer,
//! the revision is higher than the file's, so the content is compared at the recorded revisions.

use super::{
    child::run,
    failures::{blocking, io_error, tool_error},
    scratch_member::{FirstRead, NAME, PEER_URL, ScratchDir, ScratchMember, clear, field},
};
use agent_ports::{
    local_file::{empty_gradually, owner_tag},
    snapshots::{Comparison, RecordedContent, RehearsalResult, SnapshotError},
};
use protocol::limits::BUMP_MIN;
use serde::Deserialize;
use std::{
    fs::{File, TryLockError},
    io,
    path::Path,
    process::Output,
    time::Duration,
};
use tokio::process::Command;

/// Prefix of scratch directories, by which a later rehearsal finds what an earlier one left.
pub(crate) const PREFIX: &str = "rehearsal-";
/// Timeout of requests for which etcd reads its whole database. Slow disks take minutes.
const SLOW: &str = "--command-timeout=10m";
/// What errors call the restored data.
const DATA_NAME: &str = "the restored snapshot";

/// One rehearsal.
pub(crate) struct RehearsalRun<'a> {
    /// Directory of `etcd`, `etcdctl` and `etcdutl`.
    pub(crate) etcd_dir: &'a Path,
    /// Where scratch directories are made.
    pub(crate) scratch: &'a Path,
    /// The snapshot.
    pub(crate) file: &'a Path,
    /// The revision inside it, as etcdutl reads it.
    pub(crate) inside: u64,
    /// What was recorded of the member.
    pub(crate) expected: &'a RecordedContent,
}

/// How it is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Restore {
    Unchanged,
    Bumped,
}

/// What `etcdctl endpoint hashkv -w json` prints, as far as it is used.
#[derive(Deserialize)]
struct Endpoint {
    #[serde(rename = "HashKV")]
    answer: HashKv,
}

/// etcd omits zeros.
#[derive(Default, Deserialize)]
#[serde(default)]
struct HashKv {
    hash: u32,
    compact_revision: i64,
}

impl RehearsalRun<'_> {
    pub(crate) async fn run(&self) -> Result<RehearsalResult, SnapshotError> {
        if self.inside != self.expected.revision {
            return Err(differs("revision", "the file holds", self.inside, self.expected.revision));
        }
        let _alone =
            lock(self.scratch).await.map_err(|why| io_error(&self.scratch.display(), &why))?;
        let leftovers = self.scratch.to_owned();
        blocking(move || clear(&leftovers, PREFIX)).await?;
        let hash_kv = self.trial(Restore::Unchanged).await?;
        let live_keys = self.trial(Restore::Bumped).await?;
        Ok(RehearsalResult { hash_kv, live_keys })
    }

    /// Restores, starts etcd, compares, and removes all of it.
    async fn trial(&self, how: Restore) -> Result<Comparison, SnapshotError> {
        let place = ScratchDir::make(self.scratch, &prefix_of(std::process::id()))?;
        let data = place.path().join("data");
        self.restore(&data, how).await?;
        let mut etcd = ScratchMember::start(self.etcd_dir, &place, &data, DATA_NAME, &[])?;
        let compared = match etcd.answers().await? {
            FirstRead::UserRequired => Ok(Comparison::Unknown(
                "this snapshot requires user authentication, so its content can't be read"
                    .to_owned(),
            )),
            FirstRead::Revision(shown) => {
                let head = match how {
                    Restore::Unchanged => self.inside.max(1), // etcd serves an empty file at revision 1
                    Restore::Bumped => self.inside.saturating_add(BUMP_MIN),
                };
                check_revision(shown, head)?;
                match how {
                    Restore::Unchanged => self.hash_kv(&mut etcd).await,
                    Restore::Bumped => self.live_keys(&mut etcd, head).await,
                }
            }
        };
        etcd.end().await;
        empty_gradually(&data.join("member/snap/db")).await;
        compared
    }

    async fn restore(&self, data: &Path, how: Restore) -> Result<(), SnapshotError> {
        let mut command = Command::new(self.etcd_dir.join("etcdutl"));
        command.args(["snapshot", "restore"]).arg(self.file);
        command.args(["--name", NAME, "--initial-advertise-peer-urls", PEER_URL]);
        command.args(["--initial-cluster", &format!("{NAME}={PEER_URL}")]);
        let token = uuid::Uuid::new_v4().simple().to_string();
        command.args(["--initial-cluster-token", &token, "--data-dir"]).arg(data);
        match how {
            Restore::Unchanged => {}
            Restore::Bumped => {
                command.args(["--bump-revision", &BUMP_MIN.to_string(), "--mark-compacted"]);
            }
        }
        let out = run(&mut command).await?;
        if out.status.success() {
            Ok(())
        } else {
            Err(tool_error("etcdutl snapshot restore", &out))
        }
    }

    async fn hash_kv(&self, etcd: &mut ScratchMember) -> Result<Comparison, SnapshotError> {
        let Some(check) = self.expected.check else {
            return Ok(Comparison::Unknown("no HashKV was recorded".to_owned()));
        };
        let Some(compact) = self.expected.compact else {
            let why = "the compact revision of the recorded HashKV is unknown";
            return Ok(Comparison::Unknown(why.to_owned()));
        };
        let revision = check.revision.to_string();
        let out =
            etcd.etcdctl([SLOW, "endpoint", "hashkv", "--rev", &revision, "-w", "json"]).await?;
        if !out.status.success() {
            let printed = last_line(&out);
            if printed.contains("required revision") {
                // compacted, or later than the last revision
                let why =
                    format!("there is no HashKV at revision {revision} to compare: {printed}");
                return Ok(Comparison::Unknown(why));
            }
            return Err(SnapshotError::Failed(format!("etcdctl endpoint hashkv: {printed}")));
        }
        let hashed = hashed(&out)?;
        // etcd returns -1 for "never compacted" ([SRC] mvcc/kvstore.go NewStore).
        let compacted = u64::try_from(hashed.compact_revision).unwrap_or(0);
        if compacted != compact {
            return Ok(Comparison::Unknown(format!(
                "{DATA_NAME} is compacted to revision {compacted}, but HashKV was recorded at compact revision \
                 {compact}: the two can't be compared"
            )));
        }
        if hashed.hash != check.hash_kv {
            let what = format!("HashKV at revision {revision}");
            return Err(differs(&what, &format!("{DATA_NAME} has"), hashed.hash, check.hash_kv));
        }
        Ok(Comparison::Same)
    }

    async fn live_keys(
        &self,
        etcd: &mut ScratchMember,
        head: u64,
    ) -> Result<Comparison, SnapshotError> {
        let Some(expected) = self.expected.live_keys else {
            return Ok(Comparison::Unknown("no count of live keys was recorded".to_owned()));
        };
        let rev = format!("--rev={head}"); // keys of leases that expire meanwhile still count
        let all = [SLOW, "get", "", "--prefix", "--count-only", &rev, "-w", "fields"];
        let out = etcd.etcdctl(all).await?;
        if !out.status.success() {
            return Err(SnapshotError::Failed(format!("etcdctl get: {}", last_line(&out))));
        }
        let counted = field(&out, "Count")?;
        if counted == expected {
            Ok(Comparison::Same)
        } else {
            Err(differs("count of live keys", &format!("{DATA_NAME} has"), counted, expected))
        }
    }
}

fn prefix_of(pid: u32) -> String {
    format!("{PREFIX}{}", owner_tag(pid))
}

/// Removes the download and the restored data of a process that was killed during a rehearsal.
pub(crate) async fn clear_after(pid: u32, scratch: &Path) -> Result<(), SnapshotError> {
    let scratch = scratch.to_owned();
    blocking(move || [owner_tag(pid), prefix_of(pid)].iter().try_for_each(|it| clear(&scratch, it)))
        .await
}

/// Waits until no other rehearsal runs in this directory, because each removes the files of earlier ones.
async fn lock(scratch: &Path) -> io::Result<File> {
    let dir = File::open(scratch)?;
    while matches!(dir.try_lock(), Err(TryLockError::WouldBlock)) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(dir)
}

/// Checks that etcd has reached the expected revision.
fn check_revision(shown: u64, head: u64) -> Result<(), SnapshotError> {
    if shown < head {
        return Err(differs("revision", &format!("{DATA_NAME} shows"), shown, head));
    }
    Ok(())
}

fn differs<T: std::fmt::Display>(what: &str, who: &str, found: T, expected: T) -> SnapshotError {
    SnapshotError::Bad(format!("the {what} differs: {who} {found}, expected {expected}"))
}

fn hashed(out: &Output) -> Result<HashKv, SnapshotError> {
    let parsed: Result<[Endpoint; 1], _> = serde_json::from_slice(&out.stdout);
    parsed.map(|[endpoint]| endpoint.answer).map_err(|why| {
        SnapshotError::Failed(format!(
            "the output of etcdctl endpoint hashkv can't be parsed: {why}"
        ))
    })
}

fn last_line(out: &Output) -> String {
    let printed = String::from_utf8_lossy(&out.stderr);
    let last = printed.lines().rev().find(|line| !line.trim().is_empty());
    last.unwrap_or("it printed no error").trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_lease_does_not_make_a_file_bad() {
        assert_eq!(check_revision(7, 7), Ok(()));
        assert_eq!(check_revision(8, 7), Ok(()));
        let lost = check_revision(6, 7);
        assert!(matches!(&lost, Err(SnapshotError::Bad(why)) if why.contains("6")), "{lost:?}");
    }

    #[test]
    fn omitted_fields_are_zero() {
        let printed = |text: &str| Output {
            status: std::process::ExitStatus::default(),
            stdout: text.as_bytes().to_vec(),
            stderr: Vec::new(),
        };
        let zero = hashed(&printed(r#"[{"Endpoint":"e","HashKV":{}}]"#)).expect("an answer");
        assert_eq!((zero.hash, zero.compact_revision), (0, 0));
        let never = r#"[{"HashKV":{"header":{},"hash":4294967295,"compact_revision":-1}}]"#;
        let never = hashed(&printed(never)).expect("an answer");
        assert_eq!((never.hash, never.compact_revision), (u32::MAX, -1));
        assert!(hashed(&printed("[]")).is_err());
    }
}
