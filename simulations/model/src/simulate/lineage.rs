//! Checks which incarnation's snapshots are restored (S15), and which snapshot takes the place of a chosen
//! one that can't be read (S12 and S13 after the commit).
//!
//! An incarnation that was never opened to clients is restored from the snapshots of the incarnation that its
//! own source came from.

use super::Sim;
use crate::world::etcd::Entry;
use protocol::{
    cluster::Digest,
    coordinator::Mode,
    manifest::{Doubt, Manifest},
    registry::{Adoption, ClusterRecord},
    snapshot_checks,
};

/// Whether a restore may choose the snapshot without an operator: it is not doubtful, an operator adopted it,
/// or it is a salvage of a survivor's whole log. Whether such a log was overwritten follows from the ends of
/// the other logs.
pub(super) fn may_be_restored(manifest: &Manifest, adopted: &[Adoption]) -> bool {
    snapshot_checks::is_trusted(manifest, adopted) || manifest.doubt == Some(Doubt::Uncommitted)
}

impl Sim {
    /// The incarnation whose snapshots a restore uses after `ctrl`, by the manifests.
    pub(super) fn lineage_of(&self, ctrl: &ClusterRecord) -> u64 {
        let pinned = ctrl.source.as_ref().and_then(|source| source.object.as_ref());
        let saved = pinned.filter(|_| !ctrl.opened).and_then(|pin| {
            // A cluster that is rebuilt twice in the same way has the same digest in two incarnations.
            let all = self.history.manifests.iter().map(|(_, manifest)| manifest);
            all.filter(|it| it.sha256 == pin.sha256 && it.inc < ctrl.inc).map(|it| it.inc).max()
        });
        saved.unwrap_or(ctrl.inc)
    }

    /// S13: a committed write that the first source had is not dropped while a survivor still has it, unless an
    /// operator approved that or the machine was silent.
    fn check_survivors_again(&mut self, old: &ClusterRecord, was: &Digest, is: &Digest) {
        let has = |of: &Digest, key: &u64| {
            self.bucket.contents.get(of).is_some_and(|it| it.keys.contains(key))
        };
        let timers = self.options.pace.timers();
        let waited = self.now.saturating_sub(self.history.opened_at) >= timers.fence.0;
        let dropped = self.history.survivors.iter().find_map(|(instance, id)| {
            let at = self.machines.iter().position(|it| it.instance == *instance && !it.terminated)?;
            let is_approved = old.approved.iter().any(|it| it.about.is_some());
            if is_approved || (waited && self.history.was_silent(at, self.now, &timers)) {
                return None;
            }
            let state = self.machines[at].to_salvage(self.lineage_of(old));
            let state = state.filter(|state| state.id == *id && state.is_voter())?;
            let is_dropped = |index: &usize| {
                matches!(state.log.entry(*index), Some(Entry::Put(key)) if has(was, key) && !has(is, key))
                    && self.history.is_committed(state.cluster, *index, state.log.term(*index))
            };
            Some((instance, (1..=state.log.len()).find(is_dropped)?))
        });
        let was_named = old.predecessor().is_some_and(|it| it.is_named) && !old.approved.is_empty();
        if let Some((machine, index)) = dropped.filter(|_| !was_named) {
            self.fail(format!(
                "S13: the second source lacks committed entry {index}, which {machine} has"
            ));
        }
    }

    /// S13: mode and limit apply to a second source too.
    fn check_grown_loss(&mut self, old: &ClusterRecord, new: &ClusterRecord) {
        let [was, is] = [old, new].map(|ctrl| ctrl.source.as_ref().map_or(0, |it| it.revision));
        let limit =
            if self.options.mode == Mode::Automatic { self.options.max_loss } else { Some(0) };
        let shown = old.asked.as_ref().and_then(|asked| asked.proposal);
        let is_approved = shown.is_some_and(|it| it.revision <= is) && !old.approved.is_empty();
        if limit.is_some_and(|limit| was.saturating_sub(is) > limit) && !is_approved {
            self.fail(format!("S13: the source fell from revision {was} to {is} without approval"));
        }
    }

    /// Checks another snapshot that was chosen after the commit. It is of the same incarnation as the one
    /// before, and it is not doubtful unless an operator adopted it. A doubtful one is passed over only with
    /// approval.
    pub(super) fn check_fallback(&mut self, old: &ClusterRecord, new: &ClusterRecord) {
        let object =
            |ctrl: &ClusterRecord| ctrl.source.as_ref().and_then(|source| source.object.clone());
        let (Some(was), Some(is)) = (object(old), object(new)) else { return };
        if was == is {
            return;
        }
        self.history.count("another source");
        self.check_survivors_again(old, &was.sha256, &is.sha256);
        self.check_grown_loss(old, new);
        let inc = self.lineage_of(old);
        let all = || self.history.manifests.iter().map(|(_, manifest)| manifest);
        let of_it = |manifest: &&Manifest| manifest.inc == inc;
        let chosen = all().filter(of_it).find(|manifest| manifest.sha256 == is.sha256);
        let Some(chosen) = chosen else {
            return self.fail(
                "S15: after the commit a snapshot of another incarnation was chosen".to_owned(),
            );
        };
        let trusted = |manifest: &Manifest| may_be_restored(manifest, &old.adopted);
        let before = old.source.as_ref().map_or(0, |source| source.revision);
        // a LIST may miss the last minute
        let listed =
            self.history.manifests.iter().filter(|(at, _)| *at + 60_000 < self.history.opened_at);
        let passed = listed.map(|(_, manifest)| manifest).filter(of_it).any(|manifest| {
            let between = manifest.revision > chosen.revision && manifest.revision <= before;
            between && !trusted(manifest)
        });
        if !trusted(chosen) {
            self.fail(
                "S12: after the commit a doubtful snapshot was chosen without an operator"
                    .to_owned(),
            );
        } else if passed && old.approved.is_empty() {
            self.fail(
                "S12: after the commit a doubtful snapshot was passed over without approval"
                    .to_owned(),
            );
        }
    }
}
