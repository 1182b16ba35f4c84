//! `restore --undo`: goes back to the state that the last restore put aside.
//!
//! That is the last state of the incarnation before: its newest snapshot, or this node's old member if that reaches
//! further. It is adopted into the present incarnation like any other file, and then restored by a rollback. So an undo
//! puts the present state aside too, and can be undone itself.

use super::dry_run::TriedSource;
use crate::{
    cli::{
        Context,
        snapshot::{SnapshotCatalog, adopt},
        without_agent::failed,
    },
    driver::{CopiedFile, snapshot::temporary_file::TemporaryFile},
    exit::{Code, Problem},
    ports::{old_members::OldMember, snapshots::InspectedSnapshot},
    render,
};
use protocol::{
    event::FailureKind,
    limits::BECAUSE_MAX,
    manifest::{Manifest, SnapshotTrigger},
    old_members::{last_state, was_restored},
    time::Span,
};

/// The state that was put aside.
enum AsideState {
    Snapshot(Box<Manifest>),
    /// An old member of this node, its state as a file, and how long it took to make that.
    OldMember(OldMember, TemporaryFile, InspectedSnapshot, Span),
}

/// Finds the state, and refuses if there is none or if the restore kept all of it.
async fn find(context: &Context<'_>, catalog: &SnapshotCatalog) -> Result<AsideState, Problem> {
    let ctrl = &catalog.ctrl;
    let refused = |text: &str| Problem::new(Code::Refused, text).next("requorum history");
    let source = ctrl.source.as_ref().filter(|source| source.object.is_some());
    let source = source
        .ok_or_else(|| refused("this cluster was never restored, so there is nothing to undo"))?;
    if !ctrl.opened {
        return Err(refused("the restore has not ended; it can be undone once clients are let in")
            .next("requorum status"));
    }
    let oldest = source.object.as_ref().and_then(|pin| Manifest::inc_of(&pin.key)).unwrap_or(1);
    for inc in (oldest..ctrl.inc).rev() {
        let (catalogue, _) = catalog.manifests(inc, usize::MAX).await?;
        // one in between that never served clients has left only a copy of the source
        if inc > oldest && catalogue.iter().all(|it| it.reason == SnapshotTrigger::Adopted) {
            continue;
        }
        let Some(state) = state_of(context, catalog, inc, &catalogue).await? else { continue };
        let revision = match &state {
            AsideState::Snapshot(manifest) => manifest.revision,
            AsideState::OldMember(_, _, inspected, _) => inspected.revision,
        };
        if inc == oldest && was_restored(revision, source, &catalogue) {
            let text = format!(
                "there is nothing to undo: the last restore kept the newest state that is known here, revision {revision}"
            );
            return Err(
                refused(&text).next("if another node had newer data, run this command there")
            );
        }
        return Ok(state);
    }
    Err(Problem::new(
        Code::NoSnapshot,
        "the state before the last restore is kept neither in the bucket nor on this node",
    )
    .next("run this command on a node that has old members; `requorum status` shows them"))
}

/// The last state of an ended incarnation.
async fn state_of(
    context: &Context<'_>,
    catalog: &SnapshotCatalog,
    inc: u64,
    catalogue: &[Manifest],
) -> Result<Option<AsideState>, Problem> {
    let (saved, executor) = (last_state(catalogue), &catalog.executor);
    let members = context.factory.old_members(context.settings()?);
    let all = members.list().map_err(|why| {
        Problem::new(Code::Failed, "this node's old members can't be listed")
            .because(why)
            .next("run this command as root")
    })?;
    // The last one that was put aside has the longest name: `inc-3-1`, `inc-3-10`, `inc-3-9be1f2a07c31`. A member
    // that came back too late for the restore was replaced, so its name has no plan.
    let all = all.into_iter().filter(|old| old.inc == inc);
    let old = all.max_by_key(|old| old.dir.as_os_str().len());
    let of_bucket = saved.map(|manifest| AsideState::Snapshot(manifest.clone().into()));
    let Some(old) = old else { return Ok(of_bucket) };
    let began = executor.ports.clock.now();
    let (file, salvaged) = match executor.salvage_old_member(&*members, &old).await {
        Ok(salvaged) => salvaged,
        // it may have newer data, so an older state must not take its place
        Err(failure) if failure.kind != FailureKind::Bad => {
            return Err(failed(failure, &format!("reading {}", old.dir.display())));
        }
        Err(failure) => {
            render::notice(
                &format!("{} is not used: {}", old.dir.display(), failure.text),
                context.output,
            );
            return Ok(of_bucket);
        }
    };
    let inspected = executor.ports.snapshots.inspect(&file.0).await;
    let inspected = inspected.map_err(|error| failed(error.into(), "reading the old member"))?;
    if saved.is_some_and(|saved| {
        saved.revision == inspected.revision || saved.last_entry() >= salvaged.last
    }) {
        return Ok(of_bucket);
    }
    Ok(Some(AsideState::OldMember(old, file, inspected, executor.ports.clock.now().since(began))))
}

/// For `--undo --dry-run`.
pub(super) async fn try_out(
    context: &Context<'_>,
    catalog: &SnapshotCatalog,
) -> Result<TriedSource, Problem> {
    Ok(match find(context, catalog).await? {
        AsideState::Snapshot(manifest) => TriedSource::of(catalog, &manifest).await,
        AsideState::OldMember(old, file, inspected, took) => TriedSource {
            name: old.dir.display().to_string(),
            named: None,
            revision: inspected.revision,
            size: std::fs::metadata(&file.0).map_or(old.bytes, |file| file.len()),
            taken: None,
            min_etcd: inspected.min_etcd,
            is_comparable: false,
            tried: Ok(took),
        },
    })
}

/// Adopts the state into the present incarnation, and returns the key of its manifest there.
pub(super) async fn prepare(context: &Context<'_>, because: &str) -> Result<String, Problem> {
    let catalog = SnapshotCatalog::open(context).await?;
    let (executor, inc) = (&catalog.executor, catalog.ctrl.inc);
    let (name, stored) = match find(context, &catalog).await? {
        AsideState::Snapshot(manifest) => {
            let file = catalog.download(&manifest).await?;
            (manifest.key(), executor.store_file(&catalog.uid, inc, file.verified.path()).await)
        }
        AsideState::OldMember(old, file, ..) => {
            (old.dir.display().to_string(), executor.store_file(&catalog.uid, inc, &file.0).await)
        }
    };
    let (data, inspected) =
        stored.map_err(|failure| failed(failure, &format!("copying {name}")))?;
    render::notice(
        &format!("going back to revision {}: {name}", inspected.revision),
        context.output,
    );
    let mut why = format!("to undo a restore: {because}");
    why.truncate(why.floor_char_boundary(BECAUSE_MAX));
    adopt::permit(context, &catalog, inc, data.file.sha256, why).await?;
    let copied = CopiedFile {
        data,
        revision: inspected.revision,
        had_digest: true,
        min_etcd: inspected.min_etcd,
    };
    Ok(adopt::publish(context, &catalog, inc, &copied).await?.key())
}
