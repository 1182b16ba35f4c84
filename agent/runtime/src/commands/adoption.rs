//! Permits restores to use a doubtful snapshot, or one that this cluster did not make.
//!
//! The digest of the snapshot is recorded with the operator's name and reason; that permits a restore to
//! choose it. A foreign file is checked and copied before that, and gets a manifest after it. If the command
//! stops between these steps, it leaves unused data or an unused record, and can be repeated.

use super::{catalog::SnapshotCatalog, names::SnapshotName, stores::failed};
use crate::{
    driver::{CopiedFile, ForeignFile, SnapshotOrigin},
    exit::{Code, Problem},
};
use agent_ports::store_url::StoreUrl;
use protocol::{
    adopting,
    cluster::{ClusterId, Digest, SeatId},
    manifest::{Manifest, SnapshotTrigger},
    observation::EntryId,
    snapshot_checks, source,
    turn::{Failure, FailureKind},
};
use std::path::Path;

/// Has an agent record that the file with this digest may be restored in place of this incarnation.
pub trait Permit: AsyncFn(u64, Digest) -> Result<(), Problem> {}

impl<F: AsyncFn(u64, Digest) -> Result<(), Problem>> Permit for F {}

/// An adoption that was checked against the records.
pub struct AdoptionPlan(Adopted);

enum Adopted {
    /// A snapshot among those that a restore chooses from.
    Listed(Manifest),
    /// A snapshot from before the last restore, which is copied.
    Earlier(Manifest),
    /// The key of any other object, which is checked and copied.
    Foreign(String),
}

impl AdoptionPlan {
    /// `name`: a snapshot, or an object in `bucket`. `force`: the doubt to overrule.
    pub async fn new(
        catalog: &SnapshotCatalog,
        bucket: &str,
        name: &str,
        force: Option<&str>,
    ) -> Result<Self, Problem> {
        let is_id = !matches!(SnapshotName::parse(name), SnapshotName::Key(_));
        // without a snapshot of this name, it is the key of an object
        let with_id =
            if is_id { catalog.find(Some(name)).await.ok().map(|it| it.key()) } else { None };
        let key = with_id.as_deref().unwrap_or(name);
        let lineage = source::lineage(&catalog.ctrl);
        let of = Manifest::inc_of(key).filter(|inc| key.starts_with(&Manifest::folder(*inc)));
        check_incarnation(catalog, of.unwrap_or(0).max(lineage))?;
        let Some(inc) = of else { return Self::of_object(catalog, bucket, key).await };
        let manifest = catalog.find(Some(key)).await?;
        let snapshots = &catalog.executor.snapshots;
        let missing = snapshots.first_missing(&catalog.uid, &manifest.needs, &manifest.data).await;
        if let Some(object) = missing.map_err(|why| failed(why, "looking for its data"))? {
            let text = format!("{key} can't be restored, because {object} is not in the bucket");
            return Err(Problem::new(Code::NoSnapshot, text).next("requorum snapshot ls"));
        }
        check_doubt(catalog, &manifest, force)?;
        Ok(Self(if inc == lineage {
            Adopted::Listed(manifest)
        } else {
            Adopted::Earlier(manifest)
        }))
    }

    async fn of_object(
        catalog: &SnapshotCatalog,
        bucket: &str,
        key: &str,
    ) -> Result<Self, Problem> {
        let own_key = Manifest::inc_of(key).map(|_| catalog.executor.keys(&catalog.uid).under(key));
        let key = own_key.unwrap_or_else(|| in_bucket(bucket, key).into());
        own_seat(catalog)?;
        let is_elsewhere = StoreUrl::parse(&key).is_some();
        if is_elsewhere || catalog.executor.ports.store.tail(&key, 1).await == Ok(None) {
            let bucket = StoreUrl::new(bucket, "").bucket;
            let text = format!("there is no object {key} in the bucket {bucket}");
            return Err(Problem::new(Code::NoSnapshot, text)
                .next("upload the file to that bucket, and pass its key"));
        }
        Ok(Self(Adopted::Foreign(key)))
    }

    /// Whether the snapshot is from before the last restore.
    pub const fn is_earlier(&self) -> bool {
        matches!(self.0, Adopted::Earlier(_))
    }

    /// Adopts the snapshot. If it had to be copied, returns a sentence about the copy.
    pub async fn execute(
        self,
        catalog: &SnapshotCatalog,
        permit: impl Permit,
    ) -> Result<Option<String>, Problem> {
        match self.0 {
            Adopted::Listed(manifest) => permit(manifest.inc, manifest.sha256).await.map(|()| None),
            Adopted::Earlier(manifest) => {
                let file = catalog.download(&manifest).await?;
                let copy = adopt_file(catalog, file.verified.path(), permit).await?.key();
                Ok(Some(format!("recorded: this snapshot may be restored, as {copy}")))
            }
            Adopted::Foreign(key) => adopt_foreign(catalog, &key, permit).await.map(Some),
        }
    }
}

/// The key of an object that is given as a key or as a URL.
fn in_bucket<'a>(bucket: &str, key: &'a str) -> &'a str {
    key.strip_prefix(&StoreUrl::new(bucket, "").to_string()).unwrap_or(key)
}

/// Refuses a snapshot that an operator has to adopt first. `reads_the_past`: a doubt about its last state does not matter.
pub(super) fn check_trusted(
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
pub(super) async fn adopt_file(
    catalog: &SnapshotCatalog,
    file: &Path,
    permit: impl Permit,
) -> Result<Manifest, Problem> {
    let inc = source::lineage(&catalog.ctrl);
    let stored = catalog.executor.snapshots.store_file(&catalog.uid, inc, file).await;
    let (data, inspected) = stored.map_err(|failure| failed(failure, "copying the snapshot"))?;
    permit(inc, data.file.sha256).await?;
    let (revision, min_etcd) = (inspected.revision, inspected.min_etcd);
    publish(catalog, inc, &CopiedFile { data, revision, had_digest: true, min_etcd }).await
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

/// Writes the manifest of a file that was copied into incarnation `inc`.
async fn publish(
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
    let seat_id = own_seat(catalog)?;
    let snapshots = &catalog.executor.snapshots;
    let published =
        snapshots.publish_without_comparison(&catalog.uid, seat_id, &copied.data, origin).await;
    published.map_err(|failure| failed(failure, "listing the snapshot"))
}

fn own_seat(catalog: &SnapshotCatalog) -> Result<SeatId, Problem> {
    let name = &catalog.executor.config.name;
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
    catalog: &SnapshotCatalog,
    from: &str,
    permit: impl Permit,
) -> Result<String, Problem> {
    let inc = source::lineage(&catalog.ctrl);
    catalog.notice(&format!("downloading and checking {from}"));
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
    permit(inc, copied.data.file.sha256).await?;
    let manifest = publish(catalog, inc, &copied).await?;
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
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_with_and_without_their_bucket() {
        assert_eq!(in_bucket("b", "s3://b/p/x.db"), "p/x.db");
        assert_eq!(in_bucket("b", "p/x.db"), "p/x.db");
        assert_eq!(in_bucket("b", "s3://other/p/x.db"), "s3://other/p/x.db");
    }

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
