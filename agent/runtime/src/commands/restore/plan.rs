//! The plan of `requorum restore`: what the request names, and what must be stored before it.

use super::{
    earlier, file,
    state::{LocalState, StateFile, Unstored},
    trial::{self, TriedSource},
    undo::{self, OwnNode},
};
use crate::{
    commands::{
        adoption::{Permit, adopt_file},
        catalog::{LazyCatalog, SnapshotCatalog},
        keys::past::{PastPoint, Sources},
        names::SnapshotName,
    },
    exit::{Code, Problem},
};
use agent_ports::old_members::OldMembers;
use protocol::{manifest::Manifest, source::lineage, time::Span, version::EtcdVersion};
use std::path::Path;

/// What a restore would start from. Making a plan writes nothing to the stores.
#[derive(Default)]
pub struct RestorePlan {
    source: Source,
    /// What the restore brings back, if the agent's reply does not say so.
    pub summary: Option<String>,
    /// The beginning of the reason with which the source is adopted.
    pub purpose: String,
    /// What speaks against the restore without preventing it.
    pub warnings: Vec<String>,
    /// The highest revision that was seen while the plan was made, or 0.
    pub reached: u64,
}

#[derive(Default)]
enum Source {
    /// The agents choose.
    #[default]
    Newest,
    /// The key of a manifest.
    Named(String),
    Unstored(Unstored),
    /// A revision that only the running etcd has.
    Unsaved(u64),
}

impl RestorePlan {
    /// The plan for `--from`, `--revision` and `--at`. `may_go_back`: a snapshot from before the last restore may be
    /// named. `expects_kubernetes`: this etcd belongs to a control plane.
    pub async fn new(
        lazy: &LazyCatalog<'_>,
        point: &PastPoint,
        may_go_back: bool,
        expects_kubernetes: bool,
    ) -> Result<Self, Problem> {
        let name = point.from.as_deref();
        if let Some(path) = name.filter(|from| file::is_path(from)) {
            if point.revision.is_some() {
                let text =
                    format!("--revision needs a snapshot in the bucket, and {path} is a file");
                return Err(Problem::new(Code::Usage, text).next("leave out --revision or --from"));
            }
            return Self::of_file(lazy.get().await?, path, expects_kubernetes).await;
        }
        if point.revision.is_some() || point.at.is_some() {
            return Self::of_past(lazy, point).await;
        }
        let Some(name) = name else { return Ok(Self::default()) };
        let named = |key| Self { source: Source::Named(key), ..Self::default() };
        let is_key = matches!(SnapshotName::parse(name), SnapshotName::Key(_));
        let found = async {
            let catalog = lazy.get().await?;
            Ok::<_, Problem>((catalog, catalog.find(Some(name)).await?))
        };
        let (catalog, manifest) = match found.await {
            Ok(found) => found,
            Err(problem) if problem.code == Code::NoSnapshot && name.contains(':') => {
                return Err(problem);
            }
            Err(_) if is_key => return Ok(named(name.into())), // the agent needs no settings for that
            Err(problem) => return Err(problem),
        };
        let is_ended = manifest.inc < lineage(&catalog.ctrl);
        if is_ended && may_go_back {
            return Self::of_past(lazy, point).await;
        }
        let proposal = catalog.ctrl.parked_question().and_then(|it| it.proposal);
        let newer = proposal.map(|it| it.revision).filter(|it| *it > manifest.revision);
        let warnings = Vec::from_iter(newer.map(|newer| {
            format!(
                "this snapshot has revision {}, while the waiting restore has revision {newer}",
                manifest.revision
            )
        }));
        if is_key {
            return Ok(Self { warnings, ..named(name.into()) });
        }
        if manifest.inc != lineage(&catalog.ctrl) {
            return Err(Problem::new(
                Code::NoSnapshot,
                format!("{} predates a restore", manifest.key()),
            )
            .next("restore without --from first, and then roll back to it"));
        }
        catalog.notice(&format!("{name} is {}", manifest.key()));
        Ok(Self { warnings, ..named(manifest.key()) })
    }

    /// The plan for a revision that no snapshot has reached. `live`: the running etcd.
    pub async fn of_unsaved(live: &Sources<'_, '_>, revision: u64) -> Result<Self, Problem> {
        let reached = live.check_present(revision).await?;
        let summary =
            format!("keys go back to revision {revision}, from a snapshot that is saved first");
        Ok(Self {
            source: Source::Unsaved(revision),
            summary: Some(summary),
            reached,
            ..Self::default()
        })
    }

    /// Whether a snapshot must be saved, from which the source is then made.
    pub const fn needs_save(&self) -> bool {
        matches!(self.source, Source::Unsaved(_))
    }

    /// The plan for `--undo`.
    pub async fn undo(
        catalog: &SnapshotCatalog,
        data_dir: &Path,
        old_members: &dyn OldMembers,
    ) -> Result<Self, Problem> {
        let state = undo::find(&OwnNode { data_dir, old_members }, catalog).await?;
        let summary = format!("going back to revision {}: {}", state.revision(), state.name());
        Ok(Self::of(state, summary, "to undo a restore".into()))
    }

    /// The plan for `--from` with a directory; `None` if it is not an old member of this node.
    pub async fn of_old_member(
        catalog: &SnapshotCatalog,
        old_members: &dyn OldMembers,
        dir: &Path,
    ) -> Result<Option<Self>, Problem> {
        let Some(Unstored::Local(state)) = undo::named(old_members, catalog, dir).await? else {
            return Ok(None);
        };
        let warnings = Vec::from_iter(file::check_quota(&catalog.executor, state.path()).await?);
        Ok(Some(Self { warnings, ..Self::replacing_all(Unstored::Local(state)) }))
    }

    fn replacing_all(state: Unstored) -> Self {
        let name = state.name();
        let summary = format!("all data is replaced by revision {} of {name}", state.revision());
        Self::of(state, summary, format!("to restore {name}"))
    }

    async fn of_file(
        catalog: &SnapshotCatalog,
        path: &str,
        expects_kubernetes: bool,
    ) -> Result<Self, Problem> {
        let executor = &catalog.executor;
        let began = executor.ports.clock.now();
        let imported = file::import(executor, path).await?;
        let mut warnings = Vec::from_iter(file::check_quota(executor, &imported.file.0).await?);
        if expects_kubernetes && !imported.is_kubernetes {
            warnings.push(
                "the file seems to hold no Kubernetes objects, but this etcd serves Kubernetes"
                    .into(),
            );
        }
        if Path::new(path).ends_with("snap/db") {
            warnings.push("a member's database may lack the last writes in its log, if etcd was killed or still runs".into());
        }
        let state = LocalState {
            name: path.into(),
            file: StateFile::Made(imported.file),
            revision: imported.revision,
            taken: None,
            min_etcd: imported.min_etcd,
            is_comparable: false,
            took: executor.ports.clock.now().since(began),
        };
        Ok(Self { warnings, ..Self::replacing_all(Unstored::Local(state.into())) })
    }

    async fn of_past(lazy: &LazyCatalog<'_>, point: &PastPoint) -> Result<Self, Problem> {
        let (state, summary, reached) = earlier::find(lazy, point).await?;
        let purpose = format!("to go back to revision {}", state.revision);
        Ok(Self { reached, ..Self::of(Unstored::Local(state.into()), summary, purpose) })
    }

    fn of(state: Unstored, summary: String, purpose: String) -> Self {
        Self { source: Source::Unstored(state), summary: Some(summary), purpose, ..Self::default() }
    }

    /// The name of the source, if it must be stored before the request.
    pub fn unstored_name(&self) -> Option<String> {
        let Source::Unstored(state) = &self.source else { return None };
        Some(state.name())
    }

    /// The oldest etcd that can open a source that must be stored.
    pub fn min_etcd(&self) -> Option<EtcdVersion> {
        let Source::Unstored(state) = &self.source else { return None };
        state.min_etcd()
    }

    /// What a dry run names as the source. One that must be stored has no key yet, so its folder stands for it.
    pub async fn preview_key(&self, lazy: &LazyCatalog<'_>) -> Result<Option<String>, Problem> {
        Ok(match &self.source {
            Source::Newest => None,
            Source::Named(key) => Some(key.clone()),
            Source::Unstored(_) | Source::Unsaved(_) => Some(lazy.get().await?.source_folder()),
        })
    }

    /// Tries the source on this node.
    pub async fn try_out(&self, catalog: &SnapshotCatalog) -> Result<TriedSource, Problem> {
        Ok(match &self.source {
            Source::Newest => trial::try_out(catalog, None).await?,
            Source::Unsaved(revision) => {
                // the newest snapshot stands in for the measurement
                let newest = trial::try_out(catalog, None).await?;
                let (name, tried) = ("a new snapshot".into(), newest.tried.or(Ok(Span(0))));
                TriedSource {
                    name,
                    revision: *revision,
                    taken: None,
                    is_comparable: true,
                    tried,
                    ..newest
                }
            }
            Source::Named(key) => trial::try_out(catalog, Some(key)).await?,
            Source::Unstored(Unstored::InBucket(manifest)) => {
                TriedSource::of(catalog, manifest).await
            }
            Source::Unstored(Unstored::Local(state)) => TriedSource::of_local(catalog, state).await,
        })
    }

    /// Stores and adopts the source if necessary, and returns the key that the request has to name.
    pub async fn execute(
        &self,
        lazy: &LazyCatalog<'_>,
        permit: impl Permit,
    ) -> Result<Option<String>, Problem> {
        if self.needs_save() {
            let text = "nothing was changed, because the saved snapshot does not have the revision";
            return Err(Problem::new(Code::NoSnapshot, text).next("requorum snapshot ls"));
        }
        let Source::Unstored(state) = &self.source else { return self.preview_key(lazy).await };
        let catalog = lazy.get().await?;
        let adopted = match state {
            Unstored::InBucket(manifest) => {
                adopt_file(catalog, catalog.download(manifest).await?.verified.path(), permit).await
            }
            Unstored::Local(state) => adopt_file(catalog, state.path(), permit).await,
        };
        Ok(Some(adopted?.key()))
    }
}

impl SnapshotCatalog {
    /// The folder of the manifests that a restore chooses from.
    pub fn source_folder(&self) -> String {
        Manifest::folder(lineage(&self.ctrl))
    }

    /// Whether a snapshot has reached this revision. Otherwise only the running etcd may have it.
    pub async fn has_reached(&self, revision: u64) -> Result<bool, Problem> {
        let (newest, _) = self.manifests(lineage(&self.ctrl), 1).await?;
        Ok(newest.iter().any(|manifest| manifest.revision >= revision))
    }
}
