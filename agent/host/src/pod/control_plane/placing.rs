//! Writes the files of a bundle. It replaces nothing, and follows no link.

use crate::{
    disk::durable,
    env_file::OWN_FILE,
    systemd::installer::{AddedLines, write_file},
};
use std::{
    fs,
    io::{self, Write as _},
    path::{Component, Path},
};

/// Whether the file that is there has this content; `None` if there is none.
///
/// # Errors
/// The path is not plain, leads through a link, or is not that of a regular file.
pub fn is_same(file: &Path, content: &[u8]) -> io::Result<Option<bool>> {
    if !file.is_absolute() || file.components().any(|it| it == Component::ParentDir) {
        return Err(io::Error::other("it is not a plain absolute path"));
    } else if let Some(link) = file.ancestors().find(|it| it.is_symlink()) {
        return Err(io::Error::other(format!("{} is a link", link.display())));
    }
    match fs::metadata(file) {
        Ok(it) if it.is_file() => {
            Ok(Some(it.len() == content.len() as u64 && fs::read(file)? == content))
        }
        Ok(_) => Err(io::Error::other("it is not a regular file")),
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(why) => Err(why),
    }
}

/// Creates a file with mode 0600, unless there is one. After a crash it is whole or missing.
///
/// # Errors
/// As [`is_same`], or it can't be written.
pub fn create(file: &Path, content: &[u8]) -> io::Result<()> {
    if is_same(file, content)?.is_some() {
        return Ok(());
    }
    let dir = file.with_file_name("");
    fs::create_dir_all(&dir)?;
    // Its name begins with a dot, so the kubelet does not take it for a manifest.
    let mut new = tempfile::NamedTempFile::new_in(&dir)?;
    new.write_all(content)?;
    new.as_file().sync_all()?;
    new.persist_noclobber(file)?;
    dir.ancestors().try_for_each(durable::sync_dir)
}

/// Appends lines to the agent's settings.
///
/// # Errors
/// The file can't be written.
pub fn add_settings(lines: Vec<String>) -> io::Result<()> {
    if lines.is_empty() { Ok(()) } else { write_file(&AddedLines { path: OWN_FILE.into(), lines }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_replaced_or_written_elsewhere() {
        let dir = tempfile::tempdir().expect("a directory");
        let at = |name: &str| dir.path().canonicalize().expect("it exists").join(name);
        for content in [b"old", b"new"] {
            create(&at("pki/ca.key"), content).expect("it is there");
        }
        assert_eq!(
            [b"old", b"new"].map(|it| is_same(&at("pki/ca.key"), it).ok().flatten()),
            [Some(true), Some(false)]
        );
        for (link, target) in [("dir", "pki"), ("dangling", "pki/other")] {
            std::os::unix::fs::symlink(at(target), at(link)).expect("linked");
        }
        for name in ["dir/other", "dangling", "pki/../pki/other", "pki"] {
            assert!(create(&at(name), b"").is_err() && !at("pki/other").exists(), "{name}");
        }
    }
}
