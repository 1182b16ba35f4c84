//! Confirms with a few small requests that a snapshot exists and that this node can read it
//! (docs/protocol/checks.md#present).

use super::{SnapshotStore, format::keys::SnapshotKeys};
use agent_ports::object_store::StoreError;
use protocol::{checks::Fault, limits::MANIFEST_BYTES, wire::parse_manifest};

/// Bytes that are read first of an object. They hold the encryption header for up to eight recipients.
const HEAD: usize = 1024;

impl SnapshotStore {
    /// Checks what a restore needs on this node. The error says what is wrong.
    pub(crate) async fn look_at_node(&self) -> Result<(), String> {
        self.config.snapshot_keys.reload()?;
        self.ports.snapshots.tools().await.map_err(|why| why.to_string())?;
        let file = self.scratch();
        let written = tokio::fs::write(&file.0, b"").await;
        written.map_err(|why| {
            format!("{} can't be written: {why}", file.0.with_file_name("").display())
        })
    }

    /// Checks the manifest with this key, and the objects that it names.
    pub(crate) async fn look_at(&self, uid: &str, key: &str) -> Result<(), (Fault, String)> {
        let keys = self.keys(uid);
        let gone =
            |key: &str| (Fault::Damaged, format!("{} is not in the bucket", keys.under(key)));
        let read = self.ports.store.get(&keys.under(key), MANIFEST_BYTES).await.map_err(fault)?;
        let manifest = parse_manifest(&read.ok_or_else(|| gone(key))?.bytes)
            .map_err(|why| (Fault::Damaged, format!("the manifest {key} can't be read: {why}")))?;
        let missing = self.first_missing(uid, &manifest.needs, &manifest.data).await;
        if let Some(object) = missing.map_err(|failure| (Fault::Unable, failure.text))? {
            return Err(gone(&object));
        }
        // One process writes a chain, with one set of keys. Permissions may differ by the age of an object.
        for object in manifest.needs.first().into_iter().chain([&manifest.data]) {
            let head = async |most| {
                let head = self.ports.store.head(&keys.under(object), most).await.map_err(fault)?;
                head.ok_or_else(|| gone(object))
            };
            let mut opens = self.config.snapshot_keys.opens(&head(HEAD).await?);
            if opens.is_none() {
                opens = self.config.snapshot_keys.opens(&head(SnapshotKeys::header_max()).await?);
            }
            match opens {
                Some(true) => {}
                Some(false) => {
                    let text =
                        format!("no identity in REQUORUM_SNAPSHOT_IDENTITY_FILE decrypts {object}");
                    return Err((Fault::Unreadable, text));
                }
                None => {
                    return Err((
                        Fault::Damaged,
                        format!("{object} has an invalid encryption header"),
                    ));
                }
            }
        }
        Ok(())
    }
}

fn fault(error: StoreError) -> (Fault, String) {
    let fault = match error {
        StoreError::Bad(_) => Fault::Damaged,
        StoreError::Forbidden(_) => Fault::Unreadable,
        StoreError::Unavailable(_)
        | StoreError::Missing(_)
        | StoreError::Unsupported(_)
        | StoreError::Source(_)
        | StoreError::Local(_)
        | StoreError::NoSpace(_) => Fault::Unable,
    };
    (fault, error.to_string())
}
