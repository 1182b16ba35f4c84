//! `snapshot rehearse`: restores a snapshot beside the running member to test that it can be restored.
//!
//! The result is stored in the state directory, and `status` shows it.

use crate::{
    cli::{Context, snapshot::SnapshotCatalog},
    exit::{Code, Problem},
    local::rehearsed::{RehearsalDocument, write},
    ports::snapshots::Comparison,
    render,
};

pub(crate) async fn rehearse(context: &Context<'_>, key: Option<&str>) -> Result<(), Problem> {
    let catalog = SnapshotCatalog::open(context).await?;
    let manifest = catalog.find(key).await?;
    render::notice(
        &format!("restoring {} beside the running member", manifest.key()),
        context.output,
    );
    let result = catalog.executor.snapshots.rehearse(&catalog.uid, &manifest).await;
    let mut document = RehearsalDocument::new(&manifest, catalog.executor.ports.clock.unix());
    match &result {
        Ok(result) => {
            document.passed = true;
            document.hash_kv = comparison_text(&result.hash_kv);
            document.live_keys = comparison_text(&result.live_keys);
        }
        Err(failure) => document.failure = Some(failure.text.clone()),
    }
    if let Err(error) = write(&context.state_dir, &document) {
        render::notice(
            &format!("the result can't be stored, so `status` will not show it: {error}"),
            context.output,
        );
    }
    match result {
        Ok(_) => {
            render::rehearsal(&document, context.output);
            Ok(())
        }
        Err(failure) => {
            let text = format!("the rehearsal of {} failed", manifest.key());
            Err(Problem::new(Code::Failed, text)
                .because(failure.text)
                .next("requorum snapshot ls, then rehearse the next older snapshot"))
        }
    }
}

/// The result of a comparison as text.
fn comparison_text(verdict: &Comparison) -> String {
    match verdict {
        Comparison::Same => "same".into(),
        Comparison::Unknown(why) => format!("not compared: {why}"),
    }
}
