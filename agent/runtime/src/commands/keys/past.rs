//! Finds a source for a past revision: the running etcd if it still has it, otherwise the first snapshot after it.
//!
//! A snapshot holds all revisions since etcd's last compaction. A revision that no source has is never replaced by
//! another one.

use crate::{
    commands::{
        catalog::{LazyCatalog, SnapshotCatalog},
        stores::failed,
    },
    driver::snapshot::temporary_file::DownloadedSnapshot,
    exit::{Code, Problem},
    report::units::moment,
};
use agent_ports::{
    keys::{KeyHistory, KeySelection, KeysError, LiveKeys, StoredKey},
    snapshots::VerifiedFile,
};
use protocol::{
    manifest::{
        Manifest,
        SnapshotTrigger::{Hand, Opened, Timer},
    },
    snapshot_checks::holds_the_past,
};
use std::{cmp::Reverse, ops::RangeInclusive, sync::Arc};
use tokio::sync::OnceCell;

/// How many snapshots are tried for one revision if they can't be read.
const TRIES: usize = 3;

/// Which past state is meant; by default the newest.
#[derive(Clone, Debug, Default)]
pub struct PastPoint {
    /// The state at this revision.
    pub revision: Option<u64>,
    /// The last revision known to be at or before this time, in seconds since 1970.
    pub at: Option<u64>,
    /// The name of the snapshot to read.
    pub from: Option<String>,
}

/// A source, and the revision that is read from it.
pub(in crate::commands) struct Past {
    pub(super) history: Arc<dyn KeyHistory>,
    pub(in crate::commands) revisions: RangeInclusive<u64>,
    pub(in crate::commands) revision: u64,
    /// `None`: the running etcd.
    pub(in crate::commands) snapshot: Option<(Manifest, DownloadedSnapshot)>,
}

impl Past {
    /// `etcd`, or the key of a manifest.
    pub(in crate::commands) fn name(&self) -> String {
        self.snapshot.as_ref().map_or_else(|| "etcd".into(), |(manifest, _)| manifest.key())
    }

    pub(super) async fn list(&self, keys: &KeySelection) -> Result<Vec<StoredKey>, Problem> {
        self.history.list(keys, self.revision).await.map_err(problem)
    }

    pub(super) async fn value(&self, key: &StoredKey) -> Result<Vec<u8>, Problem> {
        self.history.value(key, self.revision).await.map_err(problem)
    }
}

/// The nearest revisions that some source has, on both sides of one that none has.
pub(super) struct Nearest {
    pub(super) below: Option<u64>,
    above: Option<u64>,
}

pub(super) fn problem(error: KeysError) -> Problem {
    match error {
        KeysError::Compacted => {
            Problem::new(Code::Failed, error.to_string()).next("run the command again")
        }
        KeysError::TooLarge(why) | KeysError::Failed(why) => {
            Problem::new(Code::Failed, "the keys can't be read or written")
                .because(why)
                .next("check etcd and the permissions of its user, and run the command again")
        }
    }
}

/// A manifest in the bucket that was not read yet.
pub(super) struct Listed {
    revision: u64,
    key: String,
    age: Option<u64>,
}

/// The running etcd and the snapshots of all incarnations. The bucket is asked only if it is needed.
pub struct Sources<'a, 'c> {
    pub(super) keys: KeySelection,
    live: Result<Arc<dyn LiveKeys>, Problem>,
    catalog: &'a LazyCatalog<'c>,
    listed: OnceCell<Vec<Listed>>,
}

impl<'a, 'c> Sources<'a, 'c> {
    /// `live`: the running etcd, or why it can't be used.
    pub fn new(
        keys: KeySelection,
        live: Result<Arc<dyn LiveKeys>, Problem>,
        catalog: &'a LazyCatalog<'c>,
    ) -> Self {
        Self { keys, live, catalog, listed: OnceCell::new() }
    }

    /// The snapshots alone.
    pub(in crate::commands) fn in_bucket(catalog: &'a LazyCatalog<'c>) -> Self {
        let unused = Problem::new(Code::NoSnapshot, "only snapshots are read");
        Self::new(KeySelection::below(b""), Err(unused), catalog)
    }

    pub(super) fn live(&self) -> Result<Arc<dyn LiveKeys>, Problem> {
        self.live.clone()
    }

    /// The present state of the running etcd.
    pub(super) async fn present(&self) -> Result<Past, Problem> {
        self.newest_in(self.live()?).await
    }

    /// The revision of the running etcd, or 0 if it can't be read.
    pub async fn present_revision(&self) -> u64 {
        self.present().await.map_or(0, |it| it.revision)
    }

    /// The revision of the running etcd, or 0 if it can't be read. Fails if its history is known to lack `revision`.
    pub(in crate::commands) async fn check_present(&self, revision: u64) -> Result<u64, Problem> {
        // An agent can save a snapshot without a quorum, and with a login that this command lacks.
        let Ok(present) = self.present().await else { return Ok(0) };
        let (first, last) = present.revisions.into_inner();
        let nearest = Nearest {
            below: Some(last).filter(|last| *last < revision),
            above: Some(first).filter(|first| *first > revision),
        };
        (first..=last)
            .contains(&revision)
            .then_some(last)
            .ok_or_else(|| unavailable("no source has", revision, &nearest))
    }

    /// The snapshots.
    pub async fn catalog(&self) -> Result<&SnapshotCatalog, Problem> {
        self.catalog.get().await
    }

    async fn listed(&self) -> Result<&[Listed], Problem> {
        let list = async || {
            let catalog = self.catalog().await?;
            let keys = catalog.keys(1..=catalog.ctrl.inc).await?.into_iter().rev();
            let mut listed = Vec::from_iter(keys.filter_map(|(key, age)| {
                let revision = key.rsplit('/').next()?.split('-').next()?.parse().ok()?;
                Some(Listed { revision, key, age })
            }));
            // a compaction alone causes another snapshot of the same revision, which has less history
            listed.sort_by_key(|it| (it.revision, Reverse(it.age)));
            Ok::<_, Problem>(listed)
        };
        Ok(self.listed.get_or_try_init(list).await?)
    }

    /// The state that `point` names.
    pub(in crate::commands) async fn find(&self, point: &PastPoint) -> Result<Past, Problem> {
        let Some(name) = &point.from else {
            let revision = self.revision(point).await?;
            let found = self.holding(revision..=revision).await?;
            return found.map_err(|nearest| match &self.live {
                // etcd may have the revision, but refuses this user
                Err(refusal) if refusal.code == Code::Failed => refusal.clone(),
                Err(why) if why.code == Code::QuorumLost && nearest.above.is_none() => {
                    unavailable("no source has", revision, &nearest).next(format!(
                        "name one of these with --revision; etcd may have later ones, but {}",
                        why_not_live(why)
                    ))
                }
                _ => unavailable("no source has", revision, &nearest),
            });
        };
        let past = self.download(self.catalog().await?.find(Some(name)).await?).await?;
        let (revision, first) = (point.revision.unwrap_or(past.revision), *past.revisions.start());
        if past.revisions.contains(&revision) {
            return Ok(Past { revision, ..past });
        }
        let below = Some(past.revision).filter(|last| *last < revision);
        let nearest = Nearest { below, above: Some(first).filter(|first| *first > revision) };
        Err(unavailable(&format!("{} does not have", past.name()), revision, &nearest))
    }

    /// The revision of `--revision` or `--at`; without them the newest.
    pub(super) async fn revision(&self, point: &PastPoint) -> Result<u64, Problem> {
        let at = match (point.revision, point.at) {
            (Some(revision), _) => return Ok(revision),
            (None, None) if self.live.is_ok() => return Ok(self.present().await?.revision),
            (None, Some(at)) => at,
            (None, None) => {
                if let Err(why) = &self.live {
                    let text = format!(
                        "writes since the last snapshot are not shown: {}",
                        why_not_live(why)
                    );
                    self.catalog().await?.notice(&text);
                }
                self.now().await?
            }
        };
        let (revision, known) = self.revision_at(at).await?.ok_or_else(|| {
            Problem::new(Code::NoSnapshot, format!("no snapshot was saved by {}", moment(at)))
                .next("requorum snapshot ls --all")
        })?;
        let revision = revision.max(1); // the snapshot of an empty cluster has revision 0
        let text = format!(
            "the last revision known by {} is {revision}, saved at {}",
            moment(at),
            moment(known)
        );
        self.catalog().await?.notice(&text);
        Ok(revision)
    }

    /// Seconds since 1970.
    pub(super) async fn now(&self) -> Result<u64, Problem> {
        Ok(self.catalog().await?.executor.ports.clock.unix())
    }

    /// The revision and time of the last snapshot that was saved by `time`.
    pub(super) async fn revision_at(&self, time: u64) -> Result<Option<(u64, u64)>, Problem> {
        let (mut left, mut best) = (self.listed().await?, None);
        while !left.is_empty() {
            let (earlier, later) = left.split_at(left.len() / 2);
            match self.first_dated(later.iter(), time).await? {
                Some((index, saved)) if saved.1 <= time => {
                    (left, best) = (&later[index + 1..], Some(saved));
                }
                Some(_) | None => left = earlier,
            }
        }
        Ok(best)
    }

    /// The revisions and times of the last snapshot before a revision, and of the first one that contains it.
    pub(super) async fn around(&self, revision: u64) -> Result<[Option<(u64, u64)>; 2], Problem> {
        let (earlier, later) = self.split(revision).await?;
        let found = [
            self.first_dated(earlier.iter().rev(), u64::MAX).await?,
            self.first_dated(later.iter(), u64::MAX).await?,
        ];
        Ok(found.map(|it| it.map(|(_, saved)| saved)))
    }

    /// The snapshots before a revision, and those from it on.
    pub(super) async fn split(&self, revision: u64) -> Result<(&[Listed], &[Listed]), Problem> {
        let listed = self.listed().await?;
        Ok(listed.split_at(listed.partition_point(|it| it.revision < revision)))
    }

    /// The index, revision and time of the first snapshot that tells when the cluster had its revision. One
    /// of a failing member may be of a revision from long before, so it does not count if it was saved after `wanted`.
    async fn first_dated<'l>(
        &self,
        listed: impl Iterator<Item = &'l Listed>,
        wanted: u64,
    ) -> Result<Option<(usize, (u64, u64))>, Problem> {
        let now = self.now().await?;
        for (index, it) in listed.enumerate() {
            let Some(manifest) = self.manifest(it).await? else { continue };
            let time = manifest.taken.or_else(|| it.age.map(|age| now.saturating_sub(age)));
            let is_current = matches!(manifest.reason, Timer | Hand | Opened);
            if let Some(time) = time.filter(|time| is_current || *time <= wanted) {
                return Ok(Some((index, (it.revision, time))));
            }
        }
        Ok(None)
    }

    /// `None` if it is damaged, was pruned meanwhile, or may show a past that never was.
    pub(super) async fn manifest(&self, listed: &Listed) -> Result<Option<Manifest>, Problem> {
        match self.catalog().await?.at_key(&listed.key).await {
            Err(problem) if problem.code == Code::StoreUnreachable => Err(problem),
            read => Ok(read.ok().filter(holds_the_past)),
        }
    }

    /// A source that has all of these revisions, set to the last of them.
    pub(super) async fn holding(
        &self,
        wanted: RangeInclusive<u64>,
    ) -> Result<Result<Past, Nearest>, Problem> {
        let ((first, revision), mut above) = (wanted.into_inner(), None);
        if self.live.is_ok() {
            let present = self.present().await?;
            if revision > present.revision {
                return Ok(Err(Nearest { below: Some(present.revision), above }));
            } else if present.revisions.contains(&first) {
                return Ok(Ok(Past { revision, ..present }));
            }
            above = Some(*present.revisions.start());
        }
        let (mut unreadable, mut last) = (0, u64::MAX);
        for listed in self.split(revision).await?.1 {
            if listed.revision > last {
                break; // it is compacted at least as far
            }
            let Some(manifest) = self.manifest(listed).await? else { continue };
            match self.download(manifest).await {
                Ok(past) if past.revisions.contains(&first) => {
                    return Ok(Ok(Past { revision, ..past }));
                }
                Ok(past) => {
                    above = above.into_iter().chain([*past.revisions.start()]).min();
                    last = listed.revision;
                }
                Err(problem) if problem.code == Code::Failed && unreadable + 1 < TRIES => {
                    unreadable += 1;
                    self.catalog().await?.notice(&problem.clause());
                }
                Err(problem) => return Err(problem),
            }
        }
        let [below, _] = self.around(revision).await?;
        Ok(Err(Nearest { below: below.map(|(revision, _)| revision), above }))
    }

    pub(super) async fn download(&self, manifest: Manifest) -> Result<Past, Problem> {
        let file = self.catalog().await?.download(&manifest).await?;
        let opened = self.open(&file.verified, &manifest.key()).await?;
        Ok(Past { snapshot: Some((manifest, file)), ..opened })
    }

    /// The last state in a file that the caller keeps.
    pub(super) async fn open(&self, file: &VerifiedFile, name: &str) -> Result<Past, Problem> {
        let opened = self.catalog().await?.executor.ports.snapshots.keys(file).await;
        let history = opened.map_err(|why| failed(why.into(), &format!("reading {name}")))?;
        self.newest_in(history.into()).await
    }

    async fn newest_in(&self, history: Arc<dyn KeyHistory>) -> Result<Past, Problem> {
        let revisions = history.revisions(&self.keys).await.map_err(problem)?;
        Ok(Past { history, revision: *revisions.end(), revisions, snapshot: None })
    }
}

fn unavailable(source: &str, revision: u64, nearest: &Nearest) -> Problem {
    let side = |revision: Option<u64>| revision.map_or_else(|| "none".into(), |it| it.to_string());
    Problem::new(Code::NoSnapshot, format!("{source} revision {revision}"))
        .because(format!(
            "the nearest revisions are {} before it and {} after it",
            side(nearest.below),
            side(nearest.above)
        ))
        .next("name one of these with --revision; a snapshot of diverged data is read only if --from names it")
}

/// Why the running etcd is no source, as a clause.
pub(super) fn why_not_live(why: &Problem) -> String {
    match why.code == Code::QuorumLost {
        true => "no etcd with a quorum is reachable from here".into(),
        false => why.clause(),
    }
}

/// The failure of a command that needs the running etcd.
pub fn no_etcd() -> Problem {
    Problem::new(
        Code::QuorumLost,
        "this needs the running etcd, and no member with a quorum answers",
    )
    .next("requorum check")
}
