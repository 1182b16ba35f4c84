//! `snapshot adopt`: an operator permits restores to use a doubtful snapshot, or one that this cluster did
//! not make.
//!
//! The digest of the snapshot is recorded with the operator's name and reason; that permits a restore to
//! choose it. A foreign file is checked and copied before that, and gets a manifest after it. If the command
//! stops between these steps, it leaves unused data or an unused record, and can be repeated.

use crate::{
    cli::{
        Context, operator_commands,
        snapshot::{SnapshotCatalog, in_bucket, names::SnapshotName},
        without_agent::failed,
    },
    driver::{CopiedFile, ForeignFile, SnapshotOrigin},
    exit::{Code, Problem},
    local::{AgentRequest, ReplyDocument, operator_name},
    render,
};
use protocol::{
    adopting,
    cluster::{ClusterId, Digest, SeatId},
    event::{Failure, FailureKind},
    limits::BECAUSE_MAX,
    manifest::{Manifest, SnapshotTrigger},
    observation::EntryId,
    registry::adoption,
    snapshot_checks, source,
};
use std::path::Path;

pub(crate) async fn adopt(
    context: &Context<'_>,
    key: &str,
    because: String,
    force: Option<&str>,
) -> Result<(), Problem> {
    if !adoption::is_short(&because) {
        let length = because.len();
        let text = format!("the reason is {length} bytes long; the limit is {BECAUSE_MAX} bytes");
        return Err(Problem::new(Code::Usage, text).next("shorten it and run the command again"));
    }
    let catalog = SnapshotCatalog::open(context).await?;
    let is_id = matches!(SnapshotName::parse(key), SnapshotName::Id(_));
    // without a snapshot of this id, it is the key of an object
    let with_id = if is_id { catalog.find(Some(key)).await.ok().map(|it| it.key()) } else { None };
    let key = with_id.as_deref().unwrap_or(key);
    let of = Manifest::inc_of(key).filter(|inc| key.starts_with(&Manifest::folder(*inc)));
    let Some(inc) = of else { return adopt_foreign(context, &catalog, key, because).await };
    check_incarnation(&catalog, inc.max(source::lineage(&catalog.ctrl)))?;
    let manifest = catalog.find(Some(key)).await?;
    check_doubt(&catalog, &manifest, force)?;
    if inc == source::lineage(&catalog.ctrl) {
        return record(context, &catalog, inc, manifest.sha256, because).await;
    }
    let file = catalog.download(&manifest).await?;
    let copy = adopt_file(context, &catalog, file.verified.path(), because).await?.key();
    render::message(&format!("recorded: this snapshot may be restored, as {copy}"), context.output);
    Ok(())
}

/// Refuses a snapshot that an operator has to adopt first. `reads_the_past`: a doubt about its last state does not matter.
pub(in crate::cli) fn check_trusted(
    catalog: &SnapshotCatalog,
    manifest: &Manifest,
    reads_the_past: bool,
) -> Result<(), Problem> {
    let is_trusted = snapshot_checks::is_trusted(manifest, &catalog.ctrl.adopted);
    if is_trusted || (reads_the_past && snapshot_checks::holds_the_past(manifest)) {
        return Ok(());
    }
    check_doubt(catalog, manifest, None)?;
    Err(Problem::new(
        Code::Refused,
        format!("{} must be adopted before it is used", manifest.key()),
    )
    .next(format!("requorum snapshot adopt {} --because TEXT", manifest.key())))
}

/// Stores an earlier state of this cluster among the snapshots that a restore chooses from, and adopts it.
pub(in crate::cli) async fn adopt_file(
    context: &Context<'_>,
    catalog: &SnapshotCatalog,
    file: &Path,
    mut because: String,
) -> Result<Manifest, Problem> {
    let inc = source::lineage(&catalog.ctrl);
    let stored = catalog.executor.snapshots.store_file(&catalog.uid, inc, file).await;
    let (data, inspected) = stored.map_err(|failure| failed(failure, "copying the snapshot"))?;
    because.truncate(because.floor_char_boundary(BECAUSE_MAX));
    permit(context, catalog, inc, data.file.sha256, because).await?;
    let (revision, min_etcd) = (inspected.revision, inspected.min_etcd);
    publish(context, catalog, inc, &CopiedFile { data, revision, had_digest: true, min_etcd }).await
}

/// Checks that a restore can still choose among the snapshots of this incarnation.
fn check_incarnation(catalog: &SnapshotCatalog, inc: u64) -> Result<(), Problem> {
    let refusal = adopting::refusal(&catalog.ctrl, inc);
    refusal.map_or(Ok(()), |reason| {
        let refused = Problem::new(Code::Refused, reason.text).because(reason.code.name());
        Err(refused.next("requorum snapshot ls"))
    })
}

/// Checks that the operator named the doubt that is to be overruled, so that nobody adopts a snapshot without
/// knowing what is wrong with it.
fn check_doubt(
    catalog: &SnapshotCatalog,
    manifest: &Manifest,
    force: Option<&str>,
) -> Result<(), Problem> {
    let key = manifest.key();
    if adopting::is_free(&catalog.ctrl, manifest) {
        return Err(Problem::new(Code::Refused, format!("{key} does not need to be adopted"))
            .because("restores can already use it")
            .next("requorum snapshot ls"));
    }
    let Some(doubt) = manifest.doubt else { return Ok(()) };
    if force == Some(doubt.name()) {
        return Ok(());
    }
    let text = format!("{key} is doubtful: {} ({})", doubt.sentence(), doubt.name());
    Err(Problem::new(Code::Refused, text).next(format!(
        "requorum snapshot adopt {key} --force {} --because TEXT, if you are sure that it is correct",
        doubt.name()
    )))
}

/// Records the digest of the snapshot, and prints the reply.
async fn record(
    context: &Context<'_>,
    catalog: &SnapshotCatalog,
    inc: u64,
    sha256: Digest,
    because: String,
) -> Result<(), Problem> {
    operator_commands::show_reply(context, permit(context, catalog, inc, sha256, because).await?)
}

/// Records the digest of the snapshot.
async fn permit(
    context: &Context<'_>,
    catalog: &SnapshotCatalog,
    inc: u64,
    sha256: Digest,
    because: String,
) -> Result<ReplyDocument, Problem> {
    let (sha256, said) = (sha256.to_string(), Some(catalog.executor.ports.clock.unix()));
    let request = AgentRequest::Adopt { sha256, inc, by: operator_name(), because, said };
    operator_commands::command(context, &request).await
}

/// Writes the manifest of a file that was copied into incarnation `inc`.
async fn publish(
    context: &Context<'_>,
    catalog: &SnapshotCatalog,
    inc: u64,
    copied: &CopiedFile,
) -> Result<Manifest, Problem> {
    let origin = SnapshotOrigin {
        inc,
        revision: copied.revision,
        last: EntryId::default(), // it comes from a different Raft log
        committed: true,
        cluster_id: catalog
            .ctrl
            .cluster_id
            .filter(|_| inc == catalog.ctrl.inc)
            .unwrap_or(ClusterId(0)),
        member: None,
        etcd_version: "not known".into(),
        min_etcd: copied.min_etcd,
        reason: SnapshotTrigger::Adopted,
    };
    let seat_id = own_seat(context, catalog)?;
    let snapshots = &catalog.executor.snapshots;
    let published =
        snapshots.publish_without_comparison(&catalog.uid, seat_id, &copied.data, origin).await;
    published.map_err(|failure| failed(failure, "listing the snapshot"))
}

fn own_seat(context: &Context<'_>, catalog: &SnapshotCatalog) -> Result<SeatId, Problem> {
    let name = &context.settings()?.name;
    catalog.ctrl.seat_named(name).map(|seat| seat.id).ok_or_else(|| {
        Problem::new(Code::Foreign, format!("the cluster has no member named {name}"))
            .next("check ETCD_NAME")
    })
}

/// Refuses a file that this cluster exported itself. The operator means the file that was at that key before,
/// so the message says where it is now.
async fn refuse_own(
    catalog: &SnapshotCatalog,
    inc: u64,
    found: &ForeignFile,
) -> Result<(), Problem> {
    let (manifests, _) = catalog.manifests(inc, usize::MAX).await?;
    let is_own =
        |it: &&Manifest| it.sha256 == found.sha256 && it.reason != SnapshotTrigger::Adopted;
    let Some(own) = manifests.iter().find(is_own) else { return Ok(()) };
    catalog.executor.snapshots.allow_replacing(&catalog.uid, found).await;
    let text = format!("{} is a copy of this cluster's own snapshot {}", found.key, own.key());
    let refused = Problem::new(Code::Refused, text);
    let aside = catalog.executor.snapshots.moved_aside(&catalog.uid).await;
    let aside =
        aside.map_err(|failure| failed(failure, "listing the files that exports moved aside"))?;
    Err(match aside.as_slice() {
        [] => refused.next("requorum snapshot ls"),
        [one, others @ ..] => refused
            .because(format!("the previous snapshot.db is kept as {}", aside.join(", ")))
            .next(match others {
                [] => format!("requorum snapshot adopt {one} --because TEXT"),
                [..] => "requorum snapshot adopt KEY --because TEXT, with one of these".into(),
            }),
    })
}

/// The error for a file that could not be checked and copied.
fn not_copied(failure: Failure, from: &str, is_packed: bool) -> Problem {
    let is_bad = failure.kind == FailureKind::Bad;
    let next = if is_packed {
        "unpack it, and upload and adopt a file written by `etcdctl snapshot save`"
    } else {
        "use a file written by `etcdctl snapshot save`"
    };
    let problem = failed(failure, &format!("checking and copying {from}"));
    if is_bad { problem.next(next) } else { problem }
}

/// Adopts a file that this cluster did not make: checks it, copies it, records its digest, and writes its
/// manifest. Until then exports do not replace it, if it is `snapshot.db`.
async fn adopt_foreign(
    context: &Context<'_>,
    catalog: &SnapshotCatalog,
    key: &str,
    because: String,
) -> Result<(), Problem> {
    let settings = context.settings()?;
    let own_key = Manifest::inc_of(key).map(|_| catalog.executor.keys(&catalog.uid).under(key));
    let from = own_key.as_deref().unwrap_or_else(|| in_bucket(&settings.bucket, key));
    let inc = source::lineage(&catalog.ctrl);
    check_incarnation(catalog, inc)?;
    own_seat(context, catalog)?;
    if catalog.executor.ports.store.tail(from, 1).await == Ok(None) {
        let text = format!("there is no object {from} in the bucket {}", settings.bucket);
        return Err(Problem::new(Code::NoSnapshot, text)
            .next("upload the file to that bucket, and pass its key"));
    }
    render::notice(&format!("downloading and checking {from}"), context.output);
    let snapshots = &catalog.executor.snapshots;
    let found = snapshots.download_foreign(from).await;
    let mut found = found.map_err(|failure| not_copied(failure, from, false))?;
    let copied = match snapshots.unpack_foreign(&mut found).await {
        Ok(()) => {
            refuse_own(catalog, inc, &found).await?;
            snapshots.copy_foreign(&catalog.uid, inc, &found).await
        }
        Err(failure) => Err(failure),
    };
    if copied.as_ref().is_err_and(|failure| failure.kind == FailureKind::Bad) {
        snapshots.allow_replacing(&catalog.uid, &found).await; // the file is not a snapshot, so nobody needs it
    }
    let copied = copied.map_err(|failure| not_copied(failure, from, found.packer.is_some()))?;
    record(context, catalog, inc, copied.data.file.sha256, because).await?;
    let manifest = publish(context, catalog, inc, &copied).await?;
    snapshots.allow_replacing(&catalog.uid, &found).await;
    let key = manifest.key();
    let mut text = format!(
        "adopted as {key}: a restore uses it if the cluster has no snapshot of its own, and asks an operator first"
    );
    if !copied.had_digest {
        text = format!(
            "{text}; it has no digest: etcd's tools can open it, but its integrity can't be verified further"
        );
    }
    if inc == catalog.ctrl.inc {
        text = format!(
            "{text}; to restore it now, run `requorum restore --from {key} --because TEXT`, with `--rollback` if the cluster has quorum"
        );
    }
    render::message(&text, context.output);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_file_is_advised_only_if_this_one_is_wrong() {
        for (kind, next) in [
            (FailureKind::Bad, "use a file written by `etcdctl snapshot save`"),
            (FailureKind::NoSpace, "requorum doctor"),
            (FailureKind::Unavailable, "requorum doctor"),
        ] {
            let problem = not_copied(Failure { kind, text: "why".into() }, "snapshot.db", false);
            assert_eq!(problem.next.as_deref(), Some(next));
        }
    }
}
