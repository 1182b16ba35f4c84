//! `snapshot`: lists, inspects, verifies, gets, adopts, prunes and rehearses the snapshots in the bucket. None of
//! these verbs needs an agent.

pub(crate) mod adopt;
mod get;
pub(crate) mod names;
pub(crate) mod prune;
pub(crate) mod rehearse;

use super::{Context, agent::node_config_with_keys, interrupted::unless_interrupted};
use crate::{
    cli::without_agent::{
        discover, failed, known_cluster, not_founded, read_records, registry_lost, unless_failed,
    },
    config::{is_workstation, snapshots::seconds},
    driver::{Executor, perform, snapshot::temporary_file::DownloadedSnapshot},
    exit::{Code, Problem},
    local::snapshots::{
        AdoptionDocument, ListedSnapshot, ObjectDocument, SnapshotListDocument,
        SnapshotPartsDocument,
    },
    render,
};
use clap::{Args, Subcommand};
use names::SnapshotName;
use protocol::{
    effect::{DataEffect, Effect},
    event::Outcome,
    manifest::Manifest,
    registry::{ClusterRecord, Records, RestoreSource, adoption},
    retention::RetentionPolicy,
    snapshot_checks, source,
    version::EtcdVersion,
};
use std::{num::NonZeroUsize, ops::RangeInclusive, path::PathBuf, sync::Arc};

/// Which snapshots `prune` keeps.
#[derive(Debug, Args)]
pub struct PruneOptions {
    /// Only show what would be deleted
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Keep all snapshots that are younger than this
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = time)]
    pub(super) all_for: u64,
    /// Keep the newest snapshot of each hour for this long
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = time)]
    pub(super) hourly_for: u64,
    /// Keep the newest snapshot of each day for this long
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = time)]
    pub(super) daily_for: u64,
    /// Keep at least this many of the newest, however old they are
    #[arg(long, value_name = "N", default_value_t = RetentionPolicy::DEFAULT.least)]
    pub(super) least: usize,
    /// Keep at most this many, where the other rules allow it
    #[arg(long, value_name = "N")]
    pub(super) most: Option<usize>,
}

fn time(text: &str) -> Result<u64, String> {
    seconds(text).ok_or_else(|| "expected a duration such as `90s`, `12h` or `30d`".into())
}

/// The verbs for snapshots.
#[derive(Debug, Subcommand)]
pub enum SnapshotVerb {
    /// List the snapshots, newest first
    #[command(alias = "list")]
    Ls {
        /// Also list those of earlier incarnations, from before the last restore
        #[arg(long)]
        all: bool,
        /// List only the newest N; fast regardless of the number of snapshots
        #[arg(long, value_name = "N")]
        limit: Option<NonZeroUsize>,
    },
    /// Show one snapshot and the objects that it consists of
    Inspect {
        /// An id or key from `ls`, an age such as 2h, or latest (the default)
        key: Option<String>,
    },
    /// Download a snapshot and check that it is complete and matches its manifest
    Verify {
        /// An id or key from `ls`, an age such as 2h, or latest (the default)
        key: Option<String>,
    },
    /// Write a snapshot as one plain file, which etcdutl and other tools can read
    Get {
        /// An id or key from `ls`, an age such as 2h, or latest
        key: String,
        /// The file to write; it must not exist
        file: PathBuf,
    },
    /// Allow restores to use a doubtful snapshot, or one that this cluster did not create
    Adopt {
        /// An id or key from `ls`, or the key of any object in the bucket, such as an old snapshot.db
        key: String,
        /// Why you trust the snapshot; recorded with the adoption
        #[arg(long, value_parser = super::reason())]
        because: String,
        /// The doubt to override, as shown by `ls`
        #[arg(long, value_name = "DOUBT")]
        force: Option<String>,
    },
    /// Delete snapshots that are no longer needed, and data that no snapshot needs
    Prune(PruneOptions),
    /// Test a snapshot: restore a copy beside the running member and start etcd with it
    Rehearse {
        /// An id or key from `ls`, an age such as 2h, or latest (the default)
        key: Option<String>,
    },
}

impl SnapshotVerb {
    /// Whether it changes anything in the stores.
    pub(super) const fn writes(&self) -> bool {
        matches!(self, Self::Adopt { .. } | Self::Prune(_))
    }
}

/// Runs one of the verbs. If it is interrupted, it removes its files and ends what it started. All of them
/// can be repeated.
pub(super) async fn run(context: &Context<'_>, what: SnapshotVerb) -> Result<(), Problem> {
    let done = match &what {
        SnapshotVerb::Prune(_) => {
            "some objects may already be deleted; `requorum snapshot ls` shows what is left"
        }
        SnapshotVerb::Adopt { .. } => {
            "the downloaded file is removed; `requorum snapshot ls` shows whether the snapshot was adopted"
        }
        SnapshotVerb::Ls { .. }
        | SnapshotVerb::Inspect { .. }
        | SnapshotVerb::Verify { .. }
        | SnapshotVerb::Get { .. }
        | SnapshotVerb::Rehearse { .. } => "its temporary files are removed",
    };
    unless_interrupted(act(context, what), done).await
}

async fn act(context: &Context<'_>, what: SnapshotVerb) -> Result<(), Problem> {
    match what {
        SnapshotVerb::Ls { all, limit } => ls(context, all, limit).await,
        SnapshotVerb::Inspect { key } => inspect(context, key).await,
        SnapshotVerb::Verify { key } => verify(context, key).await,
        SnapshotVerb::Get { key, file } => get::get(context, &key, &file).await,
        SnapshotVerb::Adopt { key, because, force } => {
            adopt::adopt(context, &key, because, force.as_deref()).await
        }
        SnapshotVerb::Prune(what) => prune::prune(context, &what).await,
        SnapshotVerb::Rehearse { key } => rehearse::rehearse(context, key.as_deref()).await,
    }
}

/// What a verified snapshot requires of the nodes.
#[derive(Clone, Default)]
pub(super) struct SnapshotNeeds {
    /// The oldest etcd that can open it, if its file names one.
    pub(super) min_etcd: Option<EtcdVersion>,
    /// Why etcd would refuse the agent after its restore.
    pub(super) login_refusal: Option<String>,
}

/// The snapshots of one cluster, and its records.
pub(super) struct SnapshotCatalog {
    pub(super) executor: Executor,
    pub(super) uid: String,
    pub(super) records: Arc<Records>,
    pub(super) ctrl: ClusterRecord,
}

impl SnapshotCatalog {
    pub(super) async fn open(context: &Context<'_>) -> Result<Self, Problem> {
        let settings = context.settings()?;
        let node_config = node_config_with_keys(settings)?;
        let executor = context.executor(node_config).await?;
        if is_workstation(&context.values) {
            return Self::of_bucket(executor).await?.ok_or_else(|| not_founded(settings, None));
        }
        let Some(uid) = discover(&executor).await? else {
            return Err(not_founded(settings, known_cluster(&executor).await.as_deref()));
        };
        let records = read_records(&executor, uid.clone()).await?;
        let ctrl = records.ctrl.clone().ok_or_else(|| registry_lost(&executor, settings, &uid))?;
        Ok(Self { executor, uid, records, ctrl })
    }

    /// The snapshots under a prefix, without the lock table. The latest incarnation with a snapshot counts as the
    /// present one, and nothing as adopted.
    pub(super) async fn of_bucket(executor: Executor) -> Result<Option<Self>, Problem> {
        let found = executor.cluster_in_bucket().await;
        let found = found.map_err(|failure| failed(failure, "looking for the cluster"))?;
        let Some((uid, incs)) = found else { return Ok(None) };
        let ctrl = ClusterRecord { opened: true, ..ClusterRecord::new(uid.clone(), Vec::new()) };
        let mut catalog = Self { executor, uid, records: Arc::default(), ctrl };
        for inc in incs {
            catalog.ctrl.inc = inc;
            if !catalog.manifests(inc, 1).await?.0.is_empty() {
                break;
            }
        }
        Ok(Some(catalog))
    }

    /// Like [`Self::find`], but `latest` and an age pass over snapshots with missing objects. In a replicated bucket
    /// manifests arrive before their data. Also returns how many were passed over.
    pub(super) async fn find_complete(
        &self,
        name: Option<&str>,
    ) -> Result<(Manifest, usize), Problem> {
        let wanted = match name.map_or(SnapshotName::Latest, SnapshotName::parse) {
            SnapshotName::Latest => None,
            SnapshotName::Age(wanted) => Some(wanted),
            SnapshotName::Id(_) | SnapshotName::Key(_) => return Ok((self.find(name).await?, 0)),
        };
        let is_complete = async |it: &Manifest| {
            let missing =
                self.executor.snapshots.first_missing(&self.uid, &it.needs, &it.data).await;
            missing
                .map(|key| key.is_none())
                .map_err(|failure| failed(failure, "looking for a snapshot"))
        };
        if let Ok(found) = self.find(name).await
            && is_complete(&found).await?
        {
            return Ok((found, 0));
        }
        let mut passed = 0;
        for inc in (1..=self.ctrl.inc).rev() {
            for (key, _) in self.keys(inc..=inc).await?.iter().filter(|(_, age)| *age >= wanted) {
                let manifest = self.at_key(key).await?;
                if snapshot_checks::is_trusted(&manifest, &[]) && is_complete(&manifest).await? {
                    return Ok((manifest, passed));
                }
                passed += 1;
            }
        }
        let text =
            format!("the source has no such snapshot that is complete; {passed} were passed over");
        Err(Problem::new(Code::NoSnapshot, text)
            .next("requorum snapshot ls --all, with the source's prefix"))
    }

    /// Reads the records again.
    pub(super) async fn reload(&mut self) -> Result<(), Problem> {
        self.records = read_records(&self.executor, self.uid.clone()).await?;
        let ctrl = self.records.ctrl.clone();
        self.ctrl = ctrl.ok_or_else(|| {
            Problem::new(
                Code::StoreUnreachable,
                "the lock table no longer has a record of the cluster",
            )
            .next("requorum explain")
        })?;
        Ok(())
    }

    /// Whether the cluster record has changed since it was read. Renewals of the lease don't count.
    pub(super) async fn has_changed(&self) -> Result<bool, Problem> {
        let now = read_records(&self.executor, self.uid.clone()).await?;
        Ok(now.ctrl.as_ref().map(|ctrl| ctrl.version) != Some(self.ctrl.version))
    }

    /// The newest `most` manifests of an incarnation, newest first, and the keys of those that can't be read.
    pub(super) async fn manifests(
        &self,
        inc: u64,
        most: usize,
    ) -> Result<(Vec<Manifest>, Vec<String>), Problem> {
        let read = self.executor.snapshots.listed_manifests(&self.uid, inc, most).await;
        read.map_err(|failure| failed(failure, "reading the manifests"))
    }

    /// The keys and ages of the manifests of these incarnations, the newest first. None of them is read.
    pub(super) async fn keys(
        &self,
        incs: RangeInclusive<u64>,
    ) -> Result<Vec<(String, Option<u64>)>, Problem> {
        let (keys, mut all) = (self.executor.keys(&self.uid), Vec::new());
        for inc in incs {
            let listed =
                self.executor.ports.store.list_stored(&keys.under(&Manifest::folder(inc))).await;
            let listed =
                listed.map_err(|error| super::agent::store_problem("the bucket", &error))?;
            let below =
                listed.iter().filter_map(|it| Some((keys.strip(&it.key)?.to_owned(), it.age)));
            all.extend(below.filter(|(key, _)| Manifest::is_key(key, inc)));
        }
        all.reverse();
        Ok(all)
    }

    /// The snapshot with this name or, for `None`, the one that a restore would choose.
    pub(super) async fn find(&self, name: Option<&str>) -> Result<Manifest, Problem> {
        match name.map_or(SnapshotName::Latest, SnapshotName::parse) {
            SnapshotName::Latest => self.newest().await,
            SnapshotName::Key(key) => self.at_key(&key).await,
            SnapshotName::Id(id) => {
                let listed = self.keys(1..=self.ctrl.inc).await?;
                self.at_key(names::key_with_id(&id, &listed)?).await
            }
            SnapshotName::Age(wanted) => {
                let inc = source::lineage(&self.ctrl);
                let listed = self.keys(inc..=inc).await?;
                for (key, _) in listed.iter().filter(|(_, age)| *age >= Some(wanted)) {
                    let manifest = self.at_key(key).await?;
                    if snapshot_checks::is_trusted(&manifest, &self.ctrl.adopted) {
                        return Ok(manifest);
                    }
                }
                Err(names::none_so_old(wanted, &listed))
            }
        }
    }

    /// Downloads a snapshot as one file, and checks its digest.
    pub(super) async fn download(
        &self,
        manifest: &Manifest,
    ) -> Result<DownloadedSnapshot, Problem> {
        let file = self.executor.snapshots.download(&self.uid, manifest).await;
        file.map_err(|failure| failed(failure, &format!("downloading {}", manifest.key())))
    }

    /// Checks a snapshot as a restore does.
    pub(super) async fn verify(&self, manifest: &Manifest) -> Result<SnapshotNeeds, Problem> {
        self.verify_source(source::from_manifest(manifest, 0), &manifest.key()).await
    }

    /// The same for a snapshot whose manifest is not available.
    pub(super) async fn verify_source(
        &self,
        source: RestoreSource,
        name: &str,
    ) -> Result<SnapshotNeeds, Problem> {
        let effect_context = perform::EffectContext { uid: Some(self.uid.clone()), seat_id: None };
        let effect = Effect::Data(DataEffect::Verify(source));
        let proven = perform::perform(&self.executor, &effect_context, &effect).await;
        let proven = unless_failed(proven, &format!("verifying {name}"))?;
        if let Outcome::LoginRefused { why, min_etcd } = proven {
            return Ok(SnapshotNeeds { min_etcd, login_refusal: Some(why) });
        }
        let min_etcd = if let Outcome::NeedsEtcd(version) = proven { Some(version) } else { None };
        Ok(SnapshotNeeds { min_etcd, login_refusal: None })
    }

    pub(super) async fn at_key(&self, key: &str) -> Result<Manifest, Problem> {
        let full = self.executor.keys(&self.uid).under(key);
        let found = self.executor.snapshots.manifest_at(&full).await;
        let found = found.map_err(|failure| failed(failure, &format!("reading {key}")))?;
        found.ok_or_else(|| {
            Problem::new(Code::NoSnapshot, format!("there is no snapshot {key}"))
                .because(format!("the bucket has no object {full}"))
                .next("requorum snapshot ls")
        })
    }

    /// The snapshot that a restore would choose.
    pub(super) async fn chosen(&self) -> Result<Option<Manifest>, Problem> {
        let read =
            self.executor.snapshots.manifests(&self.uid, source::lineage(&self.ctrl), &[]).await;
        let manifests = read.map_err(|failure| failed(failure, "reading the manifests"))?;
        Ok(source::newest(&self.ctrl, &manifests).cloned())
    }

    async fn newest(&self) -> Result<Manifest, Problem> {
        self.chosen().await?.ok_or_else(|| {
            let inc = source::lineage(&self.ctrl);
            let text = format!("incarnation {inc} has no restorable snapshot");
            Problem::new(Code::NoSnapshot, text).next("requorum snapshot ls --all")
        })
    }

    fn listed(&self, manifest: &Manifest, newest: Option<&Manifest>) -> ListedSnapshot {
        let by = self.ctrl.seat(manifest.taken_by).map(|seat| seat.name.clone());
        let newest = newest == Some(manifest);
        let trusted = newest || snapshot_checks::is_trusted(manifest, &self.ctrl.adopted);
        let adopted = adoption::find(&self.ctrl.adopted, &manifest.sha256);
        ListedSnapshot {
            adopted: adopted.map(AdoptionDocument::from),
            ..ListedSnapshot::new(manifest, by, trusted, newest)
        }
    }
}

async fn ls(context: &Context<'_>, all: bool, limit: Option<NonZeroUsize>) -> Result<(), Problem> {
    let catalog = SnapshotCatalog::open(context).await?;
    let oldest = if all { 0 } else { source::lineage(&catalog.ctrl) };
    let mut listing = SnapshotListDocument::new(&catalog.uid, catalog.ctrl.inc);
    let mut left = limit.map_or(usize::MAX, NonZeroUsize::get);
    for inc in (oldest..=catalog.ctrl.inc).rev() {
        let (manifests, unreadable) = catalog.manifests(inc, left).await?;
        left -= manifests.len() + unreadable.len();
        let newest = if left == 0 {
            catalog.chosen().await? // the choice may depend on snapshots beyond the limit
        } else {
            source::newest(&catalog.ctrl, &manifests).cloned()
        };
        let listed = manifests.iter().map(|manifest| catalog.listed(manifest, newest.as_ref()));
        listing.snapshots.extend(listed);
        listing.unreadable.extend(unreadable);
        if left == 0 {
            break;
        }
    }
    // `--limit` lists only the newest names, so its ids keep all their digits
    if limit.is_none() {
        let keys = catalog.keys(1..=catalog.ctrl.inc).await?;
        let mut ids: Vec<&str> = keys.iter().map(|(key, _)| names::id_in(key)).collect();
        ids.sort_unstable();
        for listed in &mut listing.snapshots {
            listed.id = names::short_id(&listed.key, &ids).into();
        }
    }
    render::listing(&listing, context.output);
    Ok(())
}

async fn inspect(context: &Context<'_>, key: Option<String>) -> Result<(), Problem> {
    let catalog = SnapshotCatalog::open(context).await?;
    let manifest = catalog.find(key.as_deref()).await?;
    let mut parts = SnapshotPartsDocument::new(catalog.listed(&manifest, None), &manifest);
    for key in manifest.needs.iter().chain([&manifest.data]) {
        let full = catalog.executor.keys(&catalog.uid).under(key);
        let tail = catalog.executor.ports.store.tail(&full, 1).await;
        let tail = tail.map_err(|error| super::agent::store_problem("the bucket", &error))?;
        parts.objects.push(ObjectDocument { key: key.clone(), size: tail.map(|tail| tail.size) });
    }
    let missing =
        parts.objects.iter().find(|part| part.size.is_none()).map(|part| part.key.clone());
    render::parts(&parts, context.output);
    match missing {
        None => Ok(()),
        Some(key) => Err(Problem::new(Code::Failed, format!("{key} is not in the bucket"))
            .because("the snapshot can't be restored without it")
            .next("requorum snapshot ls")),
    }
}

async fn verify(context: &Context<'_>, key: Option<String>) -> Result<(), Problem> {
    let catalog = SnapshotCatalog::open(context).await?;
    let manifest = catalog.find(key.as_deref()).await?;
    catalog.verify(&manifest).await?;
    let text = format!(
        "verified: {} is complete, revision {}, {} bytes",
        manifest.key(),
        manifest.revision,
        manifest.size
    );
    render::message(&text, context.output);
    Ok(())
}

/// The key of an object that is given as a key or as `s3://BUCKET/KEY`.
pub(super) fn in_bucket<'a>(bucket: &str, key: &'a str) -> &'a str {
    key.strip_prefix("s3://")
        .and_then(|rest| rest.strip_prefix(bucket)?.strip_prefix('/'))
        .unwrap_or(key)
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
}
