//! Stores the result of the last rehearsal on this machine in `<state dir>/rehearsed.json`. `snapshot
//! rehearse` writes it, and `status` shows it. An operator's last failure is also stored in
//! `rehearsal-failed.json`, where no later result replaces it before the agent has read it.

use agent_ports::limits::{self, FILE_MAX};
use protocol::{checks::CheckInput, manifest::Manifest};
use serde::{Deserialize, Serialize};
use std::{fs, io, path::Path};

const LAST: &str = "rehearsed.json";
const LAST_FAILURE: &str = "rehearsal-failed.json";

/// `requorum.rehearsal/1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RehearsalDocument {
    /// Always `requorum.rehearsal/1`.
    pub schema: String,
    /// Key of the snapshot's manifest.
    pub key: String,
    /// Its revision.
    pub revision: u64,
    /// Seconds since 1970, by this machine's clock.
    pub when: u64,
    /// etcd started with the restored snapshot, and its content was as expected.
    pub passed: bool,
    /// The comparison of HashKV: `same`, or why it was not compared.
    pub hash_kv: String,
    /// The comparison of the number of keys, after a restore as for a new cluster: `same`, or why it was not
    /// compared.
    pub live_keys: String,
    /// Why the rehearsal failed, or null.
    pub failure: Option<String>,
}

/// The file's content.
#[derive(Serialize, Deserialize)]
struct Stored {
    #[serde(flatten)]
    rehearsal: RehearsalDocument,
    /// The agent started it, and knows the result.
    #[serde(default)]
    by_agent: bool,
}

/// What `snapshot rehearse` prints for the agent that started it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TestAnswer {
    /// The test passed.
    Passed,
    /// The snapshot is intact. The text says why it was not restored.
    Verified(String),
    /// The snapshot can't be restored.
    Damaged(String),
    /// The download is intact, but this node's etcd or etcdutl failed.
    Tools(String),
    /// Nothing is known about the snapshot.
    Unable(String),
}

impl RehearsalDocument {
    /// The document of a rehearsal that has no result yet.
    pub fn new(manifest: &Manifest, when: u64) -> Self {
        let none = Self::without_snapshot(String::new(), when);
        Self { key: manifest.key(), revision: manifest.revision, failure: None, ..none }
    }

    /// The document of a rehearsal that found no snapshot.
    pub(crate) fn without_snapshot(why: String, when: u64) -> Self {
        Self {
            schema: "requorum.rehearsal/1".into(),
            key: String::new(),
            revision: 0,
            when,
            passed: false,
            hash_kv: "not compared".into(),
            live_keys: "not compared".into(),
            failure: Some(why),
        }
    }
}

/// Stores the result. Readers get either the old document or the new one, because the file is replaced at
/// once.
pub fn write(state_dir: &Path, rehearsal: &RehearsalDocument) -> io::Result<()> {
    store(state_dir, rehearsal, false)
}

pub(crate) fn store(
    state_dir: &Path,
    rehearsal: &RehearsalDocument,
    by_agent: bool,
) -> io::Result<()> {
    let bytes = serde_json::to_vec_pretty(&Stored { rehearsal: rehearsal.clone(), by_agent })?;
    let of_failure = (!by_agent && !rehearsal.passed).then_some(LAST_FAILURE);
    of_failure.into_iter().chain([LAST]).try_for_each(|name| {
        let file = state_dir.join(name);
        let fresh = file.with_extension("new");
        fs::write(&fresh, &bytes)?;
        fs::File::open(&fresh)?.sync_all()?;
        fs::rename(fresh, file)?;
        fs::File::open(state_dir)?.sync_all()
    })
}

/// Reads the last result; `None` if there is none. A file that can't be read counts as none too, because
/// `status` must work without it.
pub fn read(state_dir: &Path) -> Option<RehearsalDocument> {
    read_file(&state_dir.join(LAST)).map(|it| it.rehearsal)
}

/// What the coordinator must know about the checks that operators have run.
pub(crate) fn by_hand(state_dir: &Path) -> Vec<CheckInput> {
    let last = read_file(&state_dir.join(LAST)).filter(|it| !it.by_agent);
    let rehearsed = last.as_ref().map(|it| CheckInput::Rehearsed(it.rehearsal.when));
    // Version 0.3.0 writes only the last result.
    let failed = read_file(&state_dir.join(LAST_FAILURE)).or(last).map(|it| it.rehearsal);
    let failed = failed.and_then(|it| Some(CheckInput::FailedByHand(it.when, it.failure?)));
    rehearsed.into_iter().chain(failed).collect()
}

fn read_file(file: &Path) -> Option<Stored> {
    serde_json::from_slice(&limits::read(file, FILE_MAX).ok()?).ok()
}
