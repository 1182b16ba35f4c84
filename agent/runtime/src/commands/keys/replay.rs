//! Reads the history forwards. Each chain of snapshots is downloaded once, and its file is read after each pack.

use super::past::{Past, Sources, problem};
use crate::{commands::stores::failed, exit::Problem};
use agent_ports::{
    keys::{KeyHistory, KeysError},
    snapshots::VerifiedFile,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use protocol::{
    manifest::Manifest,
    registry::ObjectRef,
    turn::{Failure, FailureKind},
};
use std::ops::RangeInclusive;

/// How many manifests are read at the same time.
const READS_AT_ONCE: usize = 16;

/// Takes the history in the order of its revisions.
pub(super) trait Follower {
    /// Takes the whole state at a revision: at the beginning, and after each gap.
    async fn jump(&mut self, source: &dyn KeyHistory, revision: u64) -> Result<(), Problem>;
    /// Takes the changes of the next revisions.
    async fn advance(
        &mut self,
        source: &dyn KeyHistory,
        revisions: RangeInclusive<u64>,
    ) -> Result<(), Problem>;
}

/// What was read.
#[derive(Default)]
pub(super) struct Replay {
    /// The revision whose state is the starting point.
    pub(super) known: u64,
    /// The last revision; 0 until a source was read.
    pub(super) reached: u64,
    /// The first and last revision of each gap.
    pub(super) missing: Vec<[u64; 2]>,
    /// The snapshots that were read. A chain also has those whose manifests were pruned.
    files: Vec<Manifest>,
}

impl Replay {
    fn wants(&self, revision: u64) -> bool {
        revision >= self.known && revision > self.reached
    }

    async fn take(&mut self, source: &Past, follower: &mut impl Follower) -> Result<(), Problem> {
        let before = self.known.max(self.reached);
        let first = before.max(*source.revisions.start()).min(source.revision);
        self.missing.extend((first > before).then_some([before + 1, first]));
        if first != self.reached {
            follower.jump(&*source.history, first).await?;
        }
        if first < source.revision {
            follower.advance(&*source.history, first + 1..=source.revision).await?;
        }
        self.reached = source.revision;
        Ok(())
    }
}

impl Sources<'_, '_> {
    /// Passes the history from a time on to `follower`. It begins with a snapshot if it can, which spares etcd a read
    /// of all values.
    pub(super) async fn replay(
        &self,
        since: u64,
        follower: &mut impl Follower,
    ) -> Result<Replay, Problem> {
        let known = self.revision_at(since).await?.map_or(1, |(revision, _)| revision.max(1));
        let (mut replay, chains) =
            (Replay { known, ..Replay::default() }, self.chains(known).await?);
        for (at, end) in chains.iter().enumerate() {
            if self.present().await.is_ok_and(|it| it.revisions.contains(&replay.reached)) {
                break;
            }
            if replay.wants(end.revision) {
                self.replay_chain(end, &chains[at + 1..], &mut replay, follower).await?;
            }
        }
        if self.live().is_ok() {
            replay.take(&self.present().await?, follower).await?;
        }
        Ok(replay)
    }

    /// Like [`Self::replay`], for the revisions after `reached` that the running etcd has.
    pub(super) async fn replay_live(
        &self,
        reached: u64,
        follower: &mut impl Follower,
    ) -> Result<Replay, Problem> {
        let present = self.present().await?;
        let mut replay = Replay { known: *present.revisions.start(), reached, ..Replay::default() };
        replay.take(&present, follower).await?;
        Ok(replay)
    }

    /// The last manifest of each chain from a revision on, in the order in which the chains begin.
    async fn chains(&self, revision: u64) -> Result<Vec<Manifest>, Problem> {
        let listed = stream::iter(self.split(revision).await?.1);
        let mut manifests = listed.map(|it| self.manifest(it)).buffered(READS_AT_ONCE);
        let mut chains: Vec<Manifest> = Vec::new();
        while let Some(read) = manifests.try_next().await? {
            let Some(manifest) = read else { continue };
            match chains.iter_mut().rfind(|it| base(it) == base(&manifest)) {
                Some(end) => *end = manifest,
                None => chains.push(manifest),
            }
        }
        Ok(chains)
    }

    async fn replay_chain(
        &self,
        end: &Manifest,
        later: &[Manifest],
        replay: &mut Replay,
        follower: &mut impl Follower,
    ) -> Result<(), Problem> {
        let catalog = self.catalog().await?;
        let mut read = async |file: VerifiedFile, object: ObjectRef, size| {
            let source = self.open(&file, &object.key).await?;
            // A snapshot that another member saved meanwhile may close a gap.
            for other in later.iter().filter(|it| it.revision <= source.revision) {
                if *source.revisions.start() > replay.reached.max(replay.known)
                    && replay.wants(other.revision)
                    && let Ok(between) = self.download(other.clone()).await
                {
                    replay.take(&between, follower).await?;
                    replay.files.push(other.clone());
                }
            }
            if replay.wants(source.revision) {
                replay.take(&source, follower).await?;
                let (data, sha256, revision) = (object.key, object.sha256, source.revision);
                replay.files.push(Manifest {
                    data,
                    sha256,
                    size,
                    revision,
                    needs: Vec::new(),
                    ..end.clone()
                });
            }
            Ok::<_, Problem>(())
        };
        let (object, mut result) =
            (ObjectRef { key: end.data.clone(), sha256: end.sha256 }, Ok(()));
        let each = async |file, object, size| {
            if result.is_ok() {
                result = read(file, object, size).await;
            }
        };
        let fetched =
            catalog.executor.snapshots.fetch_each(&catalog.uid, &object, end.size, each).await;
        if let Err(failure) = fetched.map_err(Failure::from) {
            let is_damaged = failure.kind == FailureKind::Bad;
            let why = failed(failure, &format!("downloading {}", end.key()));
            if !is_damaged {
                return Err(why);
            }
            // What is left of this chain becomes a gap.
            catalog.notice(&why.clause());
        }
        result
    }

    /// A source for a revision that was replayed.
    pub(super) async fn replayed(&self, replay: &Replay, revision: u64) -> Result<Past, Problem> {
        let present = self.present().await?;
        if present.revisions.contains(&revision) {
            return Ok(present);
        }
        let file = replay.files.iter().find(|it| it.revision >= revision);
        self.download(file.ok_or_else(|| problem(KeysError::Compacted))?.clone()).await
    }
}

fn base(manifest: &Manifest) -> &String {
    manifest.needs.first().unwrap_or(&manifest.data)
}
