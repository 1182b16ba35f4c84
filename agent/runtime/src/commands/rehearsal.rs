//! Restores a snapshot beside the running member, to test that it can be restored.

use super::catalog::SnapshotCatalog;
use crate::{
    exit::{Code, Problem},
    report::{
        history::EventKind,
        rehearsed::{RehearsalDocument, TestAnswer, store},
    },
};
use agent_ports::{
    local_file::empty_gradually,
    snapshots::{Comparison, RehearsalResult},
};
use protocol::{
    manifest::Manifest,
    reason::ReasonCode,
    turn::{Failure, FailureKind},
};

/// What to do after a snapshot has failed a check.
pub const AFTER_FAILURE: &str = "requorum status: on a member's node, the agent now tests the snapshots in use, and has \
                                 damaged ones replaced. From any other machine, repeat this command on such a node";

/// Rehearses a snapshot, and stores the result in the state directory for `status`.
pub async fn rehearse(catalog: &SnapshotCatalog, manifest: &Manifest) -> RehearsalDocument {
    catalog.notice(&format!(
        "restoring {} beside the running member, once no other rehearsal runs here",
        manifest.key()
    ));
    let result = catalog.executor.snapshots.rehearse(&catalog.uid, manifest).await;
    record(catalog, document(catalog, manifest, result), false).await
}

/// Finds the snapshot to check: the one with this name or, for `None`, the one that a restore would choose.
///
/// # Errors
/// There is no such snapshot. Unless an operator named it, that is stored as a failed rehearsal.
pub async fn find(catalog: &SnapshotCatalog, name: Option<&str>) -> Result<Manifest, Problem> {
    let found = catalog.find(name).await;
    if let (Err(problem), None | Some("latest")) = (&found, name) {
        let when = catalog.executor.ports.clock.unix();
        record(catalog, RehearsalDocument::without_snapshot(problem.clause(), when), false).await;
    }
    found
}

/// Downloads and checks a snapshot.
///
/// # Errors
/// It can't be read. Unless the store is the cause, that is stored as a failed rehearsal.
pub async fn verify(catalog: &SnapshotCatalog, manifest: &Manifest) -> Result<(), Problem> {
    match catalog.check(manifest).await {
        Err(problem) if problem.code == Code::Failed => {
            let failure = Failure { kind: FailureKind::Bad, text: problem.clause() };
            record(catalog, document(catalog, manifest, Err(failure)), false).await;
            Err(problem.next(AFTER_FAILURE))
        }
        result => result,
    }
}

/// Tests a snapshot for the agent. It is only verified if the agent says so, or if this node has no room for more.
pub async fn test_for_agent(
    catalog: &SnapshotCatalog,
    key: &str,
    only_verifies: bool,
) -> TestAnswer {
    let (snapshots, uid) = (&catalog.executor.snapshots, &catalog.uid);
    let manifest = match catalog.at_key(key).await {
        Ok(manifest) => manifest,
        Err(problem) if problem.code == Code::StoreUnreachable => {
            return TestAnswer::Unable(problem.clause());
        }
        Err(problem) => return TestAnswer::Damaged(problem.clause()),
    };
    let shortage = snapshots.why_no_rehearsal(manifest.size);
    let verified = snapshots.download(uid, &manifest).await;
    let is_intact = verified.is_ok();
    let result = if only_verifies || shortage.is_some() {
        if let Ok(file) = &verified {
            empty_gradually(file.verified.path()).await;
        }
        verified.map(|_| shortage.map_or(TestAnswer::Passed, TestAnswer::Verified))
    } else {
        let result = async { snapshots.rehearse_download(verified?, &manifest).await }.await;
        record(catalog, document(catalog, &manifest, result.clone()), true).await;
        result.map(|_| TestAnswer::Passed)
    };
    result.unwrap_or_else(|Failure { kind, text }| match kind {
        FailureKind::Bad => TestAnswer::Damaged(text),
        FailureKind::Unavailable if is_intact => TestAnswer::Tools(text),
        FailureKind::Unavailable | FailureKind::NoSpace => TestAnswer::Unable(text),
    })
}

fn document(
    catalog: &SnapshotCatalog,
    manifest: &Manifest,
    result: Result<RehearsalResult, Failure>,
) -> RehearsalDocument {
    let mut document = RehearsalDocument::new(manifest, catalog.executor.ports.clock.unix());
    match result {
        Ok(result) => {
            document.passed = true;
            document.hash_kv = comparison_text(&result.hash_kv);
            document.live_keys = comparison_text(&result.live_keys);
        }
        Err(failure) => document.failure = Some(failure.text),
    }
    document
}

async fn record(
    catalog: &SnapshotCatalog,
    document: RehearsalDocument,
    by_agent: bool,
) -> RehearsalDocument {
    if let Err(error) = store(&catalog.executor.config.state_dir, &document, by_agent) {
        catalog
            .notice(&format!("the result can't be stored, so `status` will not show it: {error}"));
    }
    // Without the records this may be a copy of the bucket, which must stay as it is.
    let has_history = !by_agent && catalog.records.ctrl.is_some();
    if let Some(why) = document.failure.as_ref().filter(|_| has_history) {
        let SnapshotCatalog { executor, ctrl, .. } = catalog;
        let text = format!("a check by an operator failed: {why}");
        let code = ReasonCode::RehearsalFailed.name();
        let node = executor.config.name.clone();
        if let Err(error) = executor.record_event(ctrl, EventKind::Step, code, node, text).await {
            catalog.notice(&format!("the failure can't be added to the history: {error}"));
        }
    }
    document
}

fn comparison_text(verdict: &Comparison) -> String {
    match verdict {
        Comparison::Same => "same".into(),
        Comparison::Unknown(why) => format!("not compared: {why}"),
    }
}
