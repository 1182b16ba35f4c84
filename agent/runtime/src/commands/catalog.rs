//! Finds, downloads and verifies the snapshots of one cluster.

use super::{
    names::{self, SnapshotName},
    stores::{failed, read_records, store_problem, succeeded},
};
use crate::{
    driver::{Executor, perform, snapshot::temporary_file::DownloadedSnapshot},
    exit::{Code, Problem},
};
use futures_util::future::BoxFuture;
use protocol::{
    manifest::Manifest,
    registry::{ClusterRecord, Records, RestoreSource},
    snapshot_checks, source,
    turn::{DataEffect, Effect, Outcome},
    version::EtcdVersion,
};
use std::{ops::RangeInclusive, sync::Arc};
use tokio::sync::OnceCell;

type Opening<'a> = BoxFuture<'a, Result<SnapshotCatalog, Problem>>;

/// A catalog that is opened on first use, because some commands work without the stores.
pub struct LazyCatalog<'a> {
    open: Box<dyn Fn() -> Opening<'a> + Send + Sync + 'a>,
    opened: OnceCell<SnapshotCatalog>,
}

impl<'a> LazyCatalog<'a> {
    /// `open` is called until it has succeeded once.
    pub fn new(open: impl Fn() -> Opening<'a> + Send + Sync + 'a) -> Self {
        Self { open: Box::new(open), opened: OnceCell::new() }
    }

    /// The catalog.
    pub async fn get(&self) -> Result<&SnapshotCatalog, Problem> {
        self.opened.get_or_try_init(&self.open).await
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
pub struct SnapshotCatalog {
    /// The way to the stores.
    pub executor: Executor,
    /// The id of the cluster.
    pub uid: String,
    /// The cluster record, as it was when the catalog was opened.
    pub ctrl: ClusterRecord,
    pub(super) records: Arc<Records>,
    notices: Arc<dyn Fn(&str) + Send + Sync>,
}

impl SnapshotCatalog {
    /// The snapshots of the cluster `uid`; `None` if the lock table has no record of it.
    pub async fn open(executor: Executor, uid: String) -> Result<Option<Self>, Problem> {
        let records = read_records(&executor, &uid).await?;
        let notices = Arc::new(|text: &str| tracing::info!("{text}"));
        Ok(records.ctrl.clone().map(|ctrl| Self { executor, uid, records, ctrl, notices }))
    }

    /// Sends remarks for the operator to this function instead of the log.
    #[must_use]
    pub fn with_notices(self, notices: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self { notices: Arc::new(notices), ..self }
    }

    pub(super) fn notice(&self, text: &str) {
        (self.notices)(text);
    }

    /// The snapshots under a prefix, without the lock table. The latest incarnation with a snapshot counts as the
    /// present one, and nothing as adopted.
    pub async fn of_bucket(executor: Executor) -> Result<Option<Self>, Problem> {
        let found = executor.cluster_in_bucket().await;
        let found = found.map_err(|failure| failed(failure, "looking for the cluster"))?;
        let Some((uid, incs)) = found else { return Ok(None) };
        let mut catalog = Self::without_records(executor, uid);
        for inc in incs {
            catalog.ctrl.inc = inc;
            if !catalog.manifests(inc, 1).await?.0.is_empty() {
                break;
            }
        }
        Ok(Some(catalog))
    }

    pub(super) fn without_records(executor: Executor, uid: String) -> Self {
        let ctrl = ClusterRecord { opened: true, ..ClusterRecord::new(uid.clone(), Vec::new()) };
        let notices = Arc::new(|text: &str| tracing::info!("{text}"));
        Self { executor, uid, records: Arc::default(), ctrl, notices }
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
        let text = match (passed, wanted) {
            (0, None) => "the source has no snapshot".into(),
            (0, Some(_)) => "the source has no snapshot that old".into(),
            _ => format!(
                "the source has no such snapshot that is complete; {passed} were passed over"
            ),
        };
        Err(Problem::new(Code::NoSnapshot, text)
            .next("requorum snapshot ls --all, with the source's prefix"))
    }

    /// Reads the records again.
    pub(super) async fn reload(&mut self) -> Result<(), Problem> {
        self.records = read_records(&self.executor, &self.uid).await?;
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
        let now = read_records(&self.executor, &self.uid).await?;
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
            let listed = listed.map_err(|error| store_problem("the bucket", &error))?;
            let below =
                listed.iter().filter_map(|it| Some((keys.strip(&it.key)?.to_owned(), it.age)));
            all.extend(below.filter(|(key, _)| Manifest::is_key(key, inc)));
        }
        all.reverse();
        Ok(all)
    }

    /// The snapshot with this name or, for `None`, the one that a restore would choose.
    pub async fn find(&self, name: Option<&str>) -> Result<Manifest, Problem> {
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
    pub async fn download(&self, manifest: &Manifest) -> Result<DownloadedSnapshot, Problem> {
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
        let proven = self.executor.perform(&effect_context, &effect).await;
        let proven = succeeded(proven, &format!("verifying {name}"))?;
        if let Outcome::LoginRefused { why, min_etcd } = proven {
            return Ok(SnapshotNeeds { min_etcd, login_refusal: Some(why) });
        }
        let min_etcd = if let Outcome::NeedsEtcd(version) = proven { Some(version) } else { None };
        Ok(SnapshotNeeds { min_etcd, login_refusal: None })
    }

    /// Checks that a snapshot is complete and matches its manifest.
    pub async fn check(&self, manifest: &Manifest) -> Result<(), Problem> {
        self.verify(manifest).await.map(drop)
    }

    pub(super) async fn at_key(&self, key: &str) -> Result<Manifest, Problem> {
        names::check_key(key)?;
        let full = self.executor.keys(&self.uid).under(key);
        let found = self.executor.snapshots.manifest_at(&full).await;
        let found = found.map_err(|failure| failed(failure, &format!("reading {key}")))?;
        found.ok_or_else(|| {
            Problem::new(Code::NoSnapshot, format!("there is no snapshot {key}"))
                .because(format!("the bucket has no object {full}"))
                .next(names::hint(key))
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
}
