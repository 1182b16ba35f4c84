//! The entry point of the fuzzer into the readers and writers of etcd's database file.

use super::{
    bolt::{self, Database, HEADER, META, Versions},
    past_keys,
};
use std::{fs, io, path::Path};

/// Writes `data` to `file`, reads it in every way, and rewinds it. Returns whether it could be rewound.
///
/// # Errors
/// The file can't be written.
///
/// # Panics
/// A rewind has changed the file's size, or has left other entries than those that it was to keep.
pub fn database(file: &Path, data: &[u8]) -> io::Result<bool> {
    let mut data = data.to_vec();
    // No fuzzer would find the checksum of a changed meta page.
    if let Some((content, checksum)) = data.get_mut(HEADER..META).map(|it| it.split_at_mut(56)) {
        checksum.copy_from_slice(&bolt::fnv1a(content).to_le_bytes());
    }
    fs::write(file, &data)?;
    let Ok(database) = Database::open(file) else { return Ok(false) };
    let is_sound = database.check_page_counts().is_ok();
    drop((bolt::read_member(file), database.removed_members(), database.versions()));
    let revision = database.revision().unwrap_or(0) / 2;
    let before = entries(&database);
    let left_out = past_keys::rewind(file, revision).ok();
    if let (true, Some(left_out), Ok(mut kept)) = (is_sound, left_out, before) {
        let after = entries(&database)?;
        kept.retain(|(name, _)| name[..8] <= revision.to_be_bytes()[..]);
        assert!(left_out > 0 || after.len() == kept.len(), "an entry is missing");
        let mut kept = kept.iter();
        assert!(after.iter().all(|entry| kept.any(|it| it == entry)), "an entry has changed");
    }
    drop((database.lower_versions(&Versions::default()), database.reset_early_cluster_version()));
    assert_eq!(fs::metadata(file)?.len(), data.len() as u64);
    Ok(left_out.is_some())
}

fn entries(database: &Database) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut all = Vec::new();
    database.for_each_in(b"key", |name, value, _| {
        all.push((name.to_vec(), value.to_vec()));
        Ok(())
    })?;
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_damaged_byte_causes_a_panic() {
        let dir = tempfile::tempdir().expect("a directory");
        bolt::tests::database(dir.path(), b"3.5.0", b"3.6.0");
        let file = dir.path().join("db");
        let mut sound = fs::read(&file).expect("it is read");
        let value = sound.windows(5).position(|it| it == b"value").expect("the entry");
        sound[value..][..5].copy_from_slice(b"\x0a\x03key");
        assert!(database(&file, &sound).expect("it is written"));
        for (at, byte) in (0..sound.len()).flat_map(|at| [1, 2, 0x7f, 0xff].map(|byte| (at, byte)))
        {
            let mut damaged = sound.clone();
            damaged[at] ^= byte;
            database(&file, &damaged).expect("it is written");
        }
    }
}
