//! Downloads and checks the source of a restore as the leader would, for a dry run.

use super::state::LocalState;
use crate::{commands::catalog::SnapshotCatalog, exit::Problem};
use protocol::{
    divergence::Diverged,
    limits::MANIFESTS_READ,
    manifest::{Manifest, SnapshotTrigger},
    reason::{Reason, ReasonCode},
    registry::{Proposal, RestoreSource},
    snapshot_checks, source,
    time::Span,
    version::EtcdVersion,
};
use std::collections::BTreeMap;

/// What a restore would start from, after it was tried on this node.
pub struct TriedSource {
    /// The key of its manifest, or the directory of an old member.
    pub name: String,
    /// Its revision.
    pub revision: u64,
    /// Its size in bytes.
    pub size: u64,
    /// When it was saved, in seconds since 1970.
    pub taken: Option<u64>,
    /// The oldest etcd that can open it.
    pub min_etcd: Option<EtcdVersion>,
    /// Why etcd would refuse the agents afterwards.
    pub login_refusal: Option<String>,
    /// Whether its revision can be compared with the cluster's.
    pub is_comparable: bool,
    /// How long its check took, or why it can't be restored.
    pub tried: Result<Span, Reason>,
    /// Whether it never left a survivor's disk, so that this node has not read it.
    pub(super) is_unread: bool,
    /// The lost revisions according to the waiting attempt that has chosen it.
    pub(super) proposed_loss: Option<u64>,
}

impl TriedSource {
    /// How long this node took to download and check it.
    pub fn measured(&self) -> Option<Span> {
        self.tried.as_ref().ok().copied().filter(|_| !self.is_unread)
    }

    /// Downloads and checks a snapshot.
    pub(super) async fn of(catalog: &SnapshotCatalog, manifest: &Manifest) -> Self {
        let clock = &catalog.executor.ports.clock;
        let began = clock.now();
        let verified = catalog.verify(manifest).await;
        let needs = verified.clone().unwrap_or_default();
        let unusable = |why: Problem| Reason::new(ReasonCode::NoSnapshot, why.clause());
        Self {
            min_etcd: needs.min_etcd.or(manifest.min_etcd),
            login_refusal: needs.login_refusal,
            tried: verified.map(|_| clock.now().since(began)).map_err(unusable),
            is_unread: false,
            ..Self::unread(catalog, manifest)
        }
    }

    fn unread(catalog: &SnapshotCatalog, manifest: &Manifest) -> Self {
        Self {
            name: manifest.key(),
            revision: manifest.revision,
            size: manifest.size,
            // An adopted file has only the time of its adoption.
            taken: manifest.taken.filter(|_| manifest.reason != SnapshotTrigger::Adopted),
            min_etcd: manifest.min_etcd,
            login_refusal: None,
            is_comparable: manifest.inc == source::lineage(&catalog.ctrl)
                && manifest.reason != SnapshotTrigger::Adopted,
            tried: Ok(Span(0)),
            is_unread: true,
            proposed_loss: None,
        }
    }

    /// The source of a waiting attempt. It may be a local salvage, or a snapshot from before the last restore.
    async fn proposed(catalog: &SnapshotCatalog, revision: u64) -> Result<Option<Self>, Problem> {
        let SnapshotCatalog { ctrl, .. } = catalog;
        let local = ctrl.local_salvage().filter(|it| (it.inc, it.revision) == (ctrl.inc, revision));
        if let Some(manifest) = local {
            return Ok(Some(Self::unread(catalog, manifest)));
        }
        let before = ctrl.source.as_ref().and_then(|it| Manifest::inc_of(&it.object.as_ref()?.key));
        for inc in [Some(ctrl.inc), before].into_iter().flatten() {
            let (all, _) = catalog.manifests(inc, MANIFESTS_READ).await?;
            if let Some(manifest) = source::proposed(ctrl, inc, &all, revision) {
                return Ok(Some(Self::of(catalog, manifest).await));
            }
        }
        Ok(None)
    }

    pub(super) async fn of_local(catalog: &SnapshotCatalog, state: &LocalState) -> Self {
        Self {
            name: state.name.clone(),
            revision: state.revision,
            size: state.size(),
            taken: state.taken,
            min_etcd: state.min_etcd,
            login_refusal: catalog.executor.snapshots.login_refusal(state.path()).await,
            is_comparable: state.is_comparable,
            tried: Ok(state.took),
            is_unread: false,
            proposed_loss: None,
        }
    }

    /// An incarnation without a snapshot is restored from its own source, if it has one.
    async fn without_snapshot(catalog: &SnapshotCatalog) -> Self {
        let source = catalog.ctrl.source.clone().unwrap_or_else(RestoreSource::empty);
        let (clock, key) =
            (&catalog.executor.ports.clock, source.object.as_ref().map(|it| &it.key));
        let began = clock.now();
        let is_source = |it: &Manifest| Some(&it.data) == key;
        let is_lost = catalog.ctrl.lost_salvage().is_some_and(is_source);
        let is_unread = is_lost || catalog.ctrl.local_salvage().is_some_and(is_source);
        let verified = match key {
            Some(_) if is_lost => Err(
                "a survivor has gone first, and has lost this data before its upload: if no member has data, the restore asks for approval to go back to an older snapshot".into(),
            ),
            Some(_) if is_unread => Err(
                "a survivor has gone first, and has not uploaded this data: if no member has data, the restore waits for the upload; if the disk is lost, see `requorum status`".into(),
            ),
            Some(key) => {
                catalog.verify_source(source.clone(), key).await.map_err(|why| why.clause())
            }
            None => Err("the cluster has no snapshot; `requorum save` creates one".into()),
        };
        Self {
            name: key.map_or("none", String::as_str).into(),
            revision: source.revision + source.bump,
            size: source.size,
            taken: None,
            min_etcd: source.min_etcd,
            login_refusal: None,
            is_comparable: true,
            tried: verified
                .map(|_| clock.now().since(began))
                .map_err(|why| Reason::new(ReasonCode::NoSnapshot, why)),
            is_unread,
            proposed_loss: None,
        }
    }
}

/// Tries the snapshot with this name, or the one that a restore would choose.
pub(super) async fn try_out(
    catalog: &SnapshotCatalog,
    name: Option<&str>,
) -> Result<TriedSource, Problem> {
    let found =
        if name.is_some() { Some(catalog.find(name).await?) } else { catalog.chosen().await? };
    let proposal = catalog.ctrl.parked_question().and_then(|it| it.proposal);
    if let Some(Proposal { revision, loss }) = proposal.filter(|_| name.is_none())
        && found.as_ref().is_none_or(|it| it.revision != revision)
        && let Some(source) = TriedSource::proposed(catalog, revision).await?
    {
        return Ok(TriedSource { proposed_loss: Some(loss), ..source });
    }
    let Some(manifest) = found else { return Ok(TriedSource::without_snapshot(catalog).await) };
    let mut source = TriedSource::of(catalog, &manifest).await;
    if name.is_some() && !snapshot_checks::is_trusted(&manifest, &catalog.ctrl.adopted) {
        let force =
            manifest.doubt.map(|doubt| format!(" --force {}", doubt.name())).unwrap_or_default();
        let text = format!(
            "no restore uses this snapshot until you run `requorum snapshot adopt {}{force} --because TEXT`",
            manifest.key()
        );
        source.tried =
            source.tried.and_then(|_| Err(Reason::new(ReasonCode::DoubtfulSnapshot, text)));
    }
    Ok(source)
}

/// The doubtful snapshot about which the restore of the one with this key would ask.
pub(crate) async fn newer_doubtful(
    catalog: &SnapshotCatalog,
    key: &str,
    salvages: bool,
) -> Result<Option<Reason>, Problem> {
    let (all, _) = catalog.manifests(source::lineage(&catalog.ctrl), MANIFESTS_READ).await?;
    let Some(chosen) = all.iter().find(|it| it.key() == key) else { return Ok(None) };
    let newer = if salvages {
        snapshot_checks::unsound_member(chosen.inc, &all, &catalog.ctrl.adopted)
    } else {
        snapshot_checks::questioned_by(chosen, &all, &catalog.ctrl.adopted)
    };
    Ok(newer.map(|it| {
        let why =
            if salvages { "shows that a member has wrong data" } else { "may have other writes" };
        let text =
            format!("the snapshot {} {why}, so the restore would wait for approval", it.key());
        Reason::new(ReasonCode::DoubtfulSnapshot, text)
    }))
}

/// The diverged data that is on record, by node.
pub fn diverged_data(catalog: &SnapshotCatalog) -> BTreeMap<String, Diverged> {
    let SnapshotCatalog { ctrl, records, .. } = catalog;
    let seats = ctrl.seats.iter();
    seats.filter_map(|seat| Some((seat.name.clone(), records.diverged(seat.id)?.clone()))).collect()
}
