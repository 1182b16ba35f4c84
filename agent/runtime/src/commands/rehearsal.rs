//! Restores a snapshot beside the running member, to test that it can be restored.

use super::catalog::SnapshotCatalog;
use crate::report::rehearsed::{RehearsalDocument, write};
use agent_ports::snapshots::Comparison;
use protocol::manifest::Manifest;

/// Rehearses a snapshot, and stores the result in the state directory for `status`.
pub async fn rehearse(catalog: &SnapshotCatalog, manifest: &Manifest) -> RehearsalDocument {
    let executor = &catalog.executor;
    catalog.notice(&format!("restoring {} beside the running member", manifest.key()));
    let result = executor.snapshots.rehearse(&catalog.uid, manifest).await;
    let mut document = RehearsalDocument::new(manifest, executor.ports.clock.unix());
    match result {
        Ok(result) => {
            document.passed = true;
            document.hash_kv = comparison_text(&result.hash_kv);
            document.live_keys = comparison_text(&result.live_keys);
        }
        Err(failure) => document.failure = Some(failure.text),
    }
    if let Err(error) = write(&executor.config.state_dir, &document) {
        catalog
            .notice(&format!("the result can't be stored, so `status` will not show it: {error}"));
    }
    document
}

fn comparison_text(verdict: &Comparison) -> String {
    match verdict {
        Comparison::Same => "same".into(),
        Comparison::Unknown(why) => format!("not compared: {why}"),
    }
}
