//! `restore --from FILE`: checks a snapshot file on this machine, and adopts it for the restore.

use super::{dry_run::TriedSource, precheck::unstored_key};
use crate::{
    cli::{
        Context,
        keys::past::PastFlags,
        snapshot::{SnapshotCatalog, adopt, names::SnapshotName},
        without_agent::failed,
    },
    driver::ImportedFile,
    exit::{Code, Problem},
};
use protocol::{event::FailureKind, time::Span, version::EtcdVersion};
use std::path::Path;

/// A checked copy of the operator's file.
pub(super) struct LocalFile {
    path: String,
    catalog: SnapshotCatalog,
    imported: ImportedFile,
    took: Span,
}

/// A file in the working directory never takes the place of a snapshot with the same name.
fn is_path(from: &str) -> bool {
    let is_name =
        from.starts_with("inc/") || !matches!(SnapshotName::parse(from), SnapshotName::Key(_));
    from == "-"
        || ["/", "./", "../", "~/"].iter().any(|start| from.starts_with(start))
        || (!is_name && Path::new(from).metadata().is_ok_and(|it| !it.is_dir()))
}

impl LocalFile {
    /// `None` unless `--from` is a path.
    pub(super) async fn read(
        context: &Context<'_>,
        flags: &PastFlags,
    ) -> Result<Option<Self>, Problem> {
        let Some(path) = flags.from.clone().filter(|from| is_path(from)) else { return Ok(None) };
        if flags.revision.is_some() {
            let text = format!("--revision needs a snapshot in the bucket, and {path} is a file");
            return Err(Problem::new(Code::Usage, text).next("leave out --revision or --from"));
        }
        let catalog = SnapshotCatalog::open(context).await?;
        let clock = context.factory.clock();
        let began = clock.now();
        let imported = catalog.executor.snapshots.import(Path::new(&path)).await;
        let imported = imported.map_err(|failure| match failure.kind {
            FailureKind::Bad => Problem::new(Code::NoSnapshot, format!("{path} can't be used"))
                .because(failure.text)
                .next("name a file written by `etcdctl snapshot save`"),
            FailureKind::Unavailable | FailureKind::NoSpace => {
                failed(failure, &format!("reading {path}"))
            }
        })?;
        Ok(Some(Self { path, catalog, imported, took: clock.now().since(began) }))
    }

    pub(super) const fn min_etcd(&self) -> Option<EtcdVersion> {
        self.imported.min_etcd
    }

    /// What a restore of the file brings back.
    pub(super) fn summary(&self) -> String {
        format!("all data is replaced by revision {} of {}", self.imported.revision, self.path)
    }

    /// Names the file in a dry run of the agent, which repeats the name in its reply.
    pub(super) fn unstored_key(&self) -> String {
        format!("{}... (a copy of {})", unstored_key(&self.catalog), self.path)
    }

    /// For `--dry-run`.
    pub(super) async fn tried(&self) -> TriedSource {
        let file = &self.imported.file.0;
        TriedSource {
            name: self.path.clone(),
            named: None,
            revision: self.imported.revision,
            size: std::fs::metadata(file).map_or(0, |file| file.len()),
            taken: None,
            min_etcd: self.min_etcd(),
            login_refusal: self.catalog.executor.snapshots.login_refusal(file).await,
            is_comparable: false,
            tried: Ok(self.took),
        }
    }

    /// Returns the key of the manifest that the request has to name.
    pub(super) async fn adopt(
        &self,
        context: &Context<'_>,
        because: &str,
    ) -> Result<String, Problem> {
        let why = format!("to restore {}: {because}", self.path);
        Ok(adopt::adopt_file(context, &self.catalog, &self.imported.file.0, why).await?.key())
    }
}
