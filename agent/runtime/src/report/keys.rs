//! The JSON documents of `keys`. Fields may be added, but never changed or removed.

use agent_ports::keys::{KeyChange, StoredKey};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Serialize, Serializer};
use std::{collections::BTreeMap, fmt::Write as _};

/// Bytes as text that is safe on a terminal. Different bytes give different texts.
pub fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for it in chunk.valid().chars() {
            match it {
                '\\' => text.push_str("\\\\"),
                // Rust escapes what is invisible, such as marks that change the direction of the text
                '"' | '\'' => text.push(it),
                _ if it.escape_debug().len() == 1 => text.push(it),
                _ => push_hex(&mut text, it.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        push_hex(&mut text, chunk.invalid());
    }
    text
}

fn push_hex(text: &mut String, bytes: &[u8]) {
    for byte in bytes {
        let _ = write!(text, "\\x{byte:02x}");
    }
}

/// Bytes, which JSON has in base64.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bytes(pub Vec<u8>);

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

/// One key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct KeyDocument {
    /// The key, [`escaped`].
    pub key: String,
    /// The key as it is.
    pub key_base64: Bytes,
    /// The revision that created it.
    pub created: u64,
    /// The revision that wrote its value.
    pub modified: u64,
    /// It has a lease.
    pub leased: bool,
    /// Its value; null unless that was asked for.
    pub value_base64: Option<Bytes>,
    /// What has happened to it since: `deleted`, `changed` or `created`; null if nothing was compared.
    pub since: Option<&'static str>,
}

impl KeyDocument {
    pub(crate) fn new(stored: &StoredKey, value: Option<Vec<u8>>) -> Self {
        Self {
            key: escaped(&stored.key),
            key_base64: Bytes(stored.key.clone()),
            created: stored.created,
            modified: stored.modified,
            leased: stored.is_leased,
            value_base64: value.map(Bytes),
            since: None,
        }
    }
}

/// `requorum.keys/1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct KeysDocument {
    /// Always `requorum.keys/1`.
    pub schema: &'static str,
    /// The revision that was read.
    pub revision: u64,
    /// `etcd`, or the key of a manifest.
    pub source: String,
    /// Of `diff`: the present revision.
    pub compared_with: Option<u64>,
    /// The keys, in order.
    pub keys: Vec<KeyDocument>,
}

impl KeysDocument {
    pub(crate) const fn new(revision: u64, source: String, keys: Vec<KeyDocument>) -> Self {
        Self { schema: "requorum.keys/1", revision, source, compared_with: None, keys }
    }
}

/// The changes of one revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RevisionDocument {
    /// The revision.
    pub revision: u64,
    /// When the last snapshot without it was saved, or null.
    pub after: Option<u64>,
    /// When the first snapshot with it was saved, or null.
    pub before: Option<u64>,
    /// How many keys it wrote.
    pub written: usize,
    /// How many keys it deleted.
    pub deleted: usize,
    /// Its key if it has one, or else their common prefix up to its last slash; [`escaped`].
    pub key: String,
    /// The same as it is.
    pub key_base64: Bytes,
}

impl RevisionDocument {
    /// `changes`: at least one, all of the same revision.
    pub(crate) fn new(changes: &[KeyChange]) -> Self {
        let mut key = &changes[0].key[..];
        for other in &changes[1..] {
            key =
                &key[..key.iter().zip(&other.key).take_while(|(one, other)| one == other).count()];
        }
        if let Some(slash) =
            key.iter().rposition(|byte| *byte == b'/').filter(|_| changes.len() > 1)
        {
            key = &key[..=slash];
        }
        let deleted = changes.iter().filter(|change| change.is_deletion).count();
        Self {
            revision: changes[0].revision,
            after: None,
            before: None,
            written: changes.len() - deleted,
            deleted,
            key: escaped(key),
            key_base64: Bytes(key.into()),
        }
    }
}

/// `requorum.key-log/1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct KeyLogDocument {
    /// Always `requorum.key-log/1`.
    pub schema: &'static str,
    /// The first revision that was looked at.
    pub first: u64,
    /// The last one.
    pub last: u64,
    /// Those that changed a selected key, the oldest first.
    pub revisions: Vec<RevisionDocument>,
    /// The first and last revision of each range whose changes no source has.
    pub missing: Vec<[u64; 2]>,
}

impl KeyLogDocument {
    pub(crate) const fn new(first: u64, last: u64) -> Self {
        Self {
            schema: "requorum.key-log/1",
            first,
            last,
            revisions: Vec::new(),
            missing: Vec::new(),
        }
    }
}

/// `requorum.restored-keys/1`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RestoredKeysDocument {
    /// Always `requorum.restored-keys/1`.
    pub schema: &'static str,
    /// The revision that was read.
    pub revision: u64,
    /// `etcd`, or the key of a manifest.
    pub source: String,
    /// Nothing was written.
    pub dry_run: bool,
    /// The keys to write.
    pub keys: Vec<KeyDocument>,
    /// How many of them were written.
    pub written: usize,
    /// How many keys were left out, for each reason.
    pub skipped: BTreeMap<&'static str, usize>,
    /// The manifest of the snapshot that was saved before keys were overwritten, or null.
    pub saved: Option<String>,
    /// What the operator should know.
    pub warnings: Vec<String>,
}

impl RestoredKeysDocument {
    pub(crate) fn new(revision: u64, source: String) -> Self {
        Self { schema: "requorum.restored-keys/1", revision, source, ..Self::default() }
    }

    pub(crate) fn skip(&mut self, reason: &'static str) {
        *self.skipped.entry(reason).or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_cannot_control_a_terminal_or_pass_for_others() {
        let cases: [(&[u8], &str); 5] = [
            ("/app/'größe'".as_bytes(), "/app/'größe'"),
            (b"a\x1b[2J\n", r"a\x1b[2J\x0a"),
            (b"\xff\0", r"\xff\x00"),
            (br"\xff", r"\\xff"),
            ("\u{202e}a".as_bytes(), r"\xe2\x80\xaea"),
        ];
        for (bytes, text) in cases {
            assert_eq!(escaped(bytes), text);
        }
    }
}
