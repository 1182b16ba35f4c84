//! The largest files and texts that the program accepts from users and other programs.
//!
//! Each limit is far above what is in use, and low enough that reading takes little time and memory.
//! `docs/reference/limits.md` lists them for users.

use std::{
    fs::File,
    io::{self, ErrorKind, Read as _},
    path::Path,
};

/// A file of settings, a key, or a file in which the agent stores its state.
pub const FILE_MAX: usize = 1 << 20;
/// A file of certificates. The bundle of an operating system has 250 kB.
pub(crate) const CERTIFICATES_MAX: usize = 8 << 20;
/// Levels of lists and mappings in `cluster.yaml`. kube-aws's has 10.
pub const YAML_LEVELS_MAX: usize = 100;
/// The memory limit for expanding the anchors and aliases of `cluster.yaml`.
pub const YAML_COPIES_MAX: usize = 64 << 20;
/// A reason or a name in an operator's command.
pub const TEXT_MAX: usize = 4096;
/// A request to the agent's socket.
pub const REQUEST_MAX: usize = 64 << 10;

/// Reads a whole file. Its length is not asked for first, because a device or a pipe has none.
///
/// # Errors
/// [`ErrorKind::FileTooLarge`]: it is longer than `most` bytes.
pub fn read(path: &Path, most: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(most as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > most {
        let text = format!("it exceeds the size limit of {} MiB", most >> 20);
        return Err(io::Error::new(ErrorKind::FileTooLarge, text));
    }
    Ok(bytes)
}

/// Reads a whole text file of at most [`FILE_MAX`] bytes.
///
/// # Errors
/// As [`read`], or [`ErrorKind::InvalidData`]: it has a NUL before its end. Parsers would take that for the end of the
/// file, or skip its line. NULs at the end, which a crash can leave, hide nothing.
pub fn read_text(path: &Path) -> io::Result<String> {
    let text = decode(&read(path, FILE_MAX)?);
    let text = text.trim_end_matches('\0');
    let Some(line) = text.lines().position(|it| it.contains('\0')) else { return Ok(text.into()) };
    let why = format!(
        "line {} has a NUL byte: the file is damaged, or is UTF-16 without a byte order mark",
        line + 1
    );
    Err(io::Error::new(ErrorKind::InvalidData, why))
}

/// Reads a whole PEM file of at most `CERTIFICATES_MAX` bytes.
pub fn read_pem(path: &Path) -> io::Result<String> {
    Ok(decode(&read(path, CERTIFICATES_MAX)?))
}

/// Decodes UTF-8, or UTF-16 that begins with a byte order mark, and drops the mark. Invalid sequences become U+FFFD,
/// because they are harmless in a comment.
pub fn decode(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_up_to_its_limit() {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let file = dir.path().join("file");
        let most = 1 << 20;
        std::fs::write(&file, vec![b'x'; most]).expect("written");
        assert_eq!(read(&file, most).expect("it fits").len(), most);
        std::fs::write(&file, vec![b'x'; most + 1]).expect("written");
        let refused = read(&file, most).expect_err("it is too long");
        assert_eq!(refused.kind(), ErrorKind::FileTooLarge);
        assert!(refused.to_string().contains("1 MiB"), "{refused}");
        assert!(read(Path::new("/dev/zero"), most).is_err(), "it has no end");
    }
}
