//! Encrypts and decrypts snapshots with keys of [age](https://age-encryption.org), if recipients are
//! configured.
//!
//! Snapshots are encrypted before they leave the machine. Who can only read the bucket learns which blocks
//! changed, but not what they contain. The agent tests at start that its identity file decrypts what it
//! encrypts: otherwise no snapshot could be restored.

use age::{
    DecryptError, Decryptor, Encryptor,
    stream::{StreamReader, StreamWriter},
    x25519::{Identity, Recipient},
};
use agent_ports::limits;
use protocol::{checks::NodeKeys, cluster::Digest};
use std::{
    fmt,
    io::{BufRead, Read as _, Write},
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

/// The largest header of an encrypted stream, enough for a few hundred recipients. It is read into memory.
const HEADER_MAX: usize = 64 << 10;
/// The beginning of an encrypted stream.
const MAGIC: &[u8] = b"age-encryption.org/";
/// The last line of the header begins with this. A digest follows it.
const HEADER_ENDS: &[u8] = b"\n---";

/// The keys that encrypt and decrypt snapshots. Without recipients nothing is encrypted.
#[derive(Clone, Default)]
pub struct SnapshotKeys {
    recipients: Arc<[Recipient]>,
    /// Clones share them, so that all see a [reload](Self::reload).
    identities: Arc<Mutex<Arc<[Identity]>>>,
    file: Option<Arc<Path>>,
}

impl fmt::Debug for SnapshotKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let recipients: Vec<String> = self.recipients.iter().map(ToString::to_string).collect();
        f.debug_struct("SnapshotKeys").field("recipients", &recipients).finish_non_exhaustive()
    }
}

/// Why a stream can't be decrypted.
#[derive(Debug)]
pub(crate) enum SnapshotDecryptError {
    /// It is encrypted for other keys, or its header is damaged: the two can't be told apart.
    NoKey,
    /// It is not an encrypted stream, or it is damaged.
    Damaged(String),
}

impl SnapshotKeys {
    /// Encrypts for these recipients and decrypts nothing.
    pub fn for_recipients(recipients: &[Recipient]) -> Self {
        Self { recipients: recipients.into(), ..Self::default() }
    }

    /// Adds the identities of an identity file as `age-keygen` writes it. `text` is the file's content.
    ///
    /// # Errors
    /// One sentence that does not quote the text, because it is secret.
    pub fn with_identities(self, text: &str) -> Result<Self, String> {
        let lines = text.lines().map(str::trim).enumerate();
        let key_lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let identity = |(at, line): (usize, &str)| {
            let wrong = |_| format!("line {} is not an identity (AGE-SECRET-KEY-1...)", at + 1);
            line.parse::<Identity>().map_err(wrong)
        };
        let identities: Vec<Identity> = key_lines.map(identity).collect::<Result<_, _>>()?;
        if identities.is_empty() {
            return Err("it contains no identity (AGE-SECRET-KEY-1...)".into());
        }
        Ok(Self { identities: Arc::new(Mutex::new(identities.into())), ..self })
    }

    /// Adds the identities of this file, and tests them.
    ///
    /// # Errors
    /// The file can't be read, or does not decrypt what is encrypted for the recipients.
    pub fn with_identity_file(self, file: &Path) -> Result<Self, String> {
        let text = limits::read_text(file).map_err(|error| error.to_string())?;
        let keys = Self { file: Some(file.into()), ..self }.with_identities(&text)?;
        keys.self_test().map(|()| keys)
    }

    /// Reads the identity file again. If it is unusable, the earlier identities stay.
    pub(crate) fn reload(&self) -> Result<(), String> {
        let Some(file) = &self.file else { return Ok(()) };
        let read = self.clone().with_identity_file(file).map_err(|why| {
            format!(
                "the agent would not start again, because {} can't decrypt its snapshots: {why}",
                file.display()
            )
        })?;
        *self.identities.lock().unwrap_or_else(PoisonError::into_inner) = read.identities();
        Ok(())
    }

    fn identities(&self) -> Arc<[Identity]> {
        self.identities.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The fingerprints by which agents compare their keys.
    pub fn fingerprints(&self) -> NodeKeys {
        let of = |key: &Recipient| {
            let [a, b, c, d, ..] = Digest::of(key.to_string().as_bytes()).0;
            u32::from_be_bytes([a, b, c, d])
        };
        let own = self.identities().iter().map(|it| of(&it.to_public())).collect();
        NodeKeys::new(self.recipients.iter().map(of).collect(), own)
    }

    /// Whether an object that begins with these bytes is unencrypted, or encrypted for one of the identities. `None` if
    /// they do not hold a valid header.
    pub(crate) fn opens(&self, head: &[u8]) -> Option<bool> {
        if !head.starts_with(MAGIC) {
            return Some(true);
        }
        match self.decrypting_reader(head) {
            Ok(_) => Some(true),
            Err(SnapshotDecryptError::NoKey) => Some(false),
            Err(SnapshotDecryptError::Damaged(_)) => None,
        }
    }

    /// Whether snapshots are encrypted.
    pub(crate) fn encrypts(&self) -> bool {
        !self.recipients.is_empty()
    }

    /// Whether there is any key to decrypt with.
    pub(crate) fn can_decrypt(&self) -> bool {
        !self.identities().is_empty()
    }

    /// Tests that what is encrypted here can be decrypted here. Without recipients there is nothing to test.
    ///
    /// # Errors
    /// Why it can't.
    pub fn self_test(&self) -> Result<(), String> {
        const PROBE: &[u8] = b"a snapshot that can't be decrypted is lost";
        if !self.encrypts() {
            return Ok(());
        }
        let text = |error: std::io::Error| error.to_string();
        let mut writer = self.encrypting_writer(Vec::new())?;
        writer.write_all(PROBE).map_err(text)?;
        let encrypted = writer.finish().map_err(text)?;
        let mut reader =
            self.decrypting_reader(encrypted.as_slice()).map_err(|error| match error {
                SnapshotDecryptError::NoKey => {
                    "none of its identities can decrypt data encrypted for the configured recipients"
                        .into()
                }
                SnapshotDecryptError::Damaged(why) => why,
            })?;
        let mut opened = Vec::new();
        reader.read_to_end(&mut opened).map_err(text)?;
        if opened == PROBE {
            Ok(())
        } else {
            Err("the decrypted test data differs from the original".into())
        }
    }

    /// A writer that encrypts for all recipients.
    pub(crate) fn encrypting_writer<W: Write>(&self, out: W) -> Result<StreamWriter<W>, String> {
        let recipients = self.recipients.iter().map(|recipient| recipient as &dyn age::Recipient);
        let encryptor =
            Encryptor::with_recipients(recipients).map_err(|error| error.to_string())?;
        encryptor.wrap_output(out).map_err(|error| error.to_string())
    }

    /// A reader that decrypts with one of the identities. `encrypted` must be able to buffer [`HEADER_MAX`]
    /// bytes.
    pub(crate) fn decrypting_reader<R: BufRead>(
        &self,
        mut encrypted: R,
    ) -> Result<StreamReader<R>, SnapshotDecryptError> {
        let head = encrypted
            .fill_buf()
            .map_err(|error| SnapshotDecryptError::Damaged(error.to_string()))?;
        let head = &head[..head.len().min(HEADER_MAX)];
        if !head.windows(HEADER_ENDS.len()).any(|bytes| bytes == HEADER_ENDS) {
            return Err(SnapshotDecryptError::Damaged("invalid encryption header".into()));
        }
        let decrypt_error =
            |error: DecryptError| match matches!(error, DecryptError::NoMatchingKeys) {
                true => SnapshotDecryptError::NoKey,
                false => SnapshotDecryptError::Damaged(error.to_string()),
            };
        let identities = self.identities();
        let identities = identities.iter().map(|identity| identity as &dyn age::Identity);
        Decryptor::new_buffered(encrypted)
            .map_err(decrypt_error)?
            .decrypt(identities)
            .map_err(decrypt_error)
    }

    /// How many bytes the buffer of a reader for [`Self::decrypting_reader`] must hold.
    pub(crate) const fn header_max() -> usize {
        HEADER_MAX
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use age::secrecy::ExposeSecret as _;

    fn text_of(identity: &Identity) -> String {
        format!("# created\n{}\n\n", identity.to_string().expose_secret())
    }

    /// A new key, both to encrypt for and to decrypt with.
    pub(crate) fn fresh() -> SnapshotKeys {
        let identity = Identity::generate();
        SnapshotKeys::for_recipients(&[identity.to_public()])
            .with_identities(&text_of(&identity))
            .expect("a key")
    }

    #[test]
    fn an_identity_must_open_what_is_encrypted_for_the_recipients() {
        let (mine, other) = (Identity::generate(), Identity::generate());
        assert_eq!(SnapshotKeys::default().self_test(), Ok(()), "nothing is encrypted");
        let both = SnapshotKeys::for_recipients(&[other.to_public(), mine.to_public()]);
        assert_eq!(
            both.clone().with_identities(&text_of(&mine)).expect("a key").self_test(),
            Ok(())
        );
        let alone = SnapshotKeys::for_recipients(&[other.to_public()]);
        let error = alone
            .with_identities(&text_of(&mine))
            .expect("a key")
            .self_test()
            .expect_err("another's");
        assert!(error.contains("none of its identities"), "{error}");
        assert!(both.self_test().is_err(), "no identity is configured");
    }

    #[test]
    fn an_invalid_identity_file_is_refused_and_not_quoted() {
        let identity = Identity::generate();
        let good = identity.to_string().expose_secret().to_owned();
        for (text, named) in [
            (String::new(), "contains no identity"),
            ("# only a comment\n".into(), "contains no identity"),
            (format!("{good}\n{}", &good[..40]), "line 2"),
            (identity.to_public().to_string(), "line 1"),
        ] {
            let error =
                SnapshotKeys::default().with_identities(&text).expect_err("no identity file");
            assert!(error.contains(named) && !error.contains(&good[20..40]), "{error}");
        }
        let shown = format!("{:?}", fresh());
        assert!(shown.contains("age1") && !shown.contains("SECRET"), "{shown}");
    }
}
