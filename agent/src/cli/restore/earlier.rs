//! Restores a state that is not among the snapshots that the agents choose from: one revision (`--revision`, `--at`),
//! or a snapshot of an earlier incarnation. It is made into a file, and adopted like any other.

use super::{dry_run::TriedSource, precheck};
use crate::{
    cli::{
        Context,
        keys::past::{PastFlags, Sources},
        snapshot::{SnapshotCatalog, adopt},
        without_agent::{failed, save_silently},
    },
    driver::snapshot::temporary_file::DownloadedSnapshot,
    exit::{Code, Problem},
};
use protocol::{manifest::Manifest, source::lineage, time::Span, version::EtcdVersion};

/// A snapshot that was downloaded, and perhaps rewound.
pub(super) struct EarlierState {
    /// What a restore of it brings back.
    pub(super) summary: String,
    manifest: Manifest,
    file: DownloadedSnapshot,
    revision: u64,
    took: Span,
}

impl EarlierState {
    /// `None` if the agents can restore the named snapshot as it is. `may_save`: it is not a dry run.
    pub(super) async fn find(
        context: &Context<'_>,
        flags: &PastFlags,
        may_save: bool,
    ) -> Result<Option<Self>, Problem> {
        let (sources, clock) = (Sources::in_bucket(context), context.factory.clock());
        let is_revision = flags.revision.is_some() || flags.at.is_some();
        if !is_revision && !is_ended(context, flags.from.as_deref()).await {
            return Ok(None);
        }
        if let Some(revision) = flags.revision.filter(|_| flags.from.is_none()) {
            save_up_to(context, revision, may_save).await?;
        }
        let (began, past) = (clock.now(), sources.find(flags).await?);
        let (catalog, revision) = (sources.catalog().await?, past.revision);
        let (manifest, file) =
            past.snapshot.ok_or_else(|| Problem::new(Code::Failed, "no snapshot was read"))?;
        let is_rewound = revision < *past.revisions.end();
        adopt::check_trusted(catalog, &manifest, is_rewound)?;
        let mut summary = format!("keys go back to revision {revision}, from {}", manifest.key());
        if is_rewound {
            let rewound = catalog.executor.ports.snapshots.rewind(file.verified.path(), revision);
            let left_out =
                rewound.await.map_err(|why| failed(why.into(), "rewinding the snapshot"))?;
            summary = format!(
                "{summary}. Users, roles and leases are those of revision {}; keys that are left out because their \
                 lease had ended by then: {left_out}",
                manifest.revision
            );
        }
        Ok(Some(Self { summary, manifest, file, revision, took: clock.now().since(began) }))
    }

    pub(super) const fn min_etcd(&self) -> Option<EtcdVersion> {
        self.manifest.min_etcd
    }

    /// For `--dry-run`.
    pub(super) async fn tried(&self, catalog: &SnapshotCatalog) -> TriedSource {
        let manifest = &self.manifest;
        TriedSource {
            name: manifest.key(),
            named: None,
            revision: self.revision,
            size: manifest.size,
            taken: manifest.taken.filter(|_| self.revision == manifest.revision),
            min_etcd: manifest.min_etcd,
            login_refusal: catalog
                .executor
                .snapshots
                .login_refusal(self.file.verified.path())
                .await,
            is_comparable: manifest.inc == lineage(&catalog.ctrl),
            tried: Ok(self.took),
        }
    }

    /// Returns the key of the manifest that the request has to name.
    pub(super) async fn adopt(
        &self,
        context: &Context<'_>,
        because: &str,
    ) -> Result<String, Problem> {
        let catalog = SnapshotCatalog::open(context).await?;
        let why = format!("to go back to revision {}: {because}", self.revision);
        Ok(adopt::adopt_file(context, &catalog, self.file.verified.path(), why).await?.key())
    }
}

/// Whether this names a snapshot from before the last restore. If that can't be told, the usual way reports why.
async fn is_ended(context: &Context<'_>, name: Option<&str>) -> bool {
    let Some(name) = name else { return false };
    let Ok(catalog) = SnapshotCatalog::open(context).await else { return false };
    catalog.find(Some(name)).await.is_ok_and(|manifest| manifest.inc < lineage(&catalog.ctrl))
}

/// Saves a snapshot if only the running etcd may have this revision.
async fn save_up_to(context: &Context<'_>, revision: u64, may_save: bool) -> Result<(), Problem> {
    let catalog = SnapshotCatalog::open(context).await?;
    let (newest, _) = catalog.manifests(lineage(&catalog.ctrl), 1).await?;
    if newest.iter().any(|manifest| manifest.revision >= revision) {
        return Ok(());
    }
    if may_save {
        precheck::ask_agent(context, true, None).await?;
        return save_silently(context, &catalog.executor, &catalog.uid).await.map(drop);
    }
    let text = format!("no snapshot has revision {revision} yet, and a dry run saves none");
    Err(Problem::new(Code::NoSnapshot, text).next("requorum save"))
}
