//! Stores the result of the last rehearsal on this machine in `<state dir>/rehearsed.json`. `snapshot
//! rehearse` writes it, and `status` shows it. No decision depends on it.

use agent_ports::limits::{self, FILE_MAX};
use protocol::manifest::Manifest;
use serde::{Deserialize, Serialize};
use std::{fs, io, path::Path};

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

impl RehearsalDocument {
    /// The document of a rehearsal that has no result yet.
    pub fn new(manifest: &Manifest, when: u64) -> Self {
        Self {
            schema: "requorum.rehearsal/1".into(),
            key: manifest.key(),
            revision: manifest.revision,
            when,
            passed: false,
            hash_kv: "not compared".into(),
            live_keys: "not compared".into(),
            failure: None,
        }
    }
}

/// Stores the result. Readers get either the old document or the new one, because the file is replaced at
/// once.
pub fn write(state_dir: &Path, rehearsal: &RehearsalDocument) -> io::Result<()> {
    let file = state_dir.join("rehearsed.json");
    let fresh = file.with_extension("new");
    fs::write(&fresh, serde_json::to_vec_pretty(rehearsal)?)?;
    fs::rename(fresh, file)
}

/// Reads the last result; `None` if there is none. A file that can't be read counts as none too, because
/// `status` must work without it.
pub fn read(state_dir: &Path) -> Option<RehearsalDocument> {
    serde_json::from_slice(&limits::read(&state_dir.join("rehearsed.json"), FILE_MAX).ok()?).ok()
}
