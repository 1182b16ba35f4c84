//! `restore --dry-run`: shows what a restore would do now, and changes nothing.
//!
//! It downloads and checks the snapshot as the leader would. The time that this takes is the measure for the rest.

use super::precheck::unstored_key;
use crate::{
    cli::{
        Context,
        cluster_client::{ClusterClient, WatchTime},
        snapshot::SnapshotCatalog,
        without_agent::failed,
    },
    driver::snapshot::space,
    exit::{Code, Problem},
    local::{
        AgentRequest,
        documents::{MemberDocument, StatusDocument},
        preview::{DryRunDocument, NodeSteps, PreviewAnswer},
    },
    render,
    report::{node::ReasonDocument, units::duration},
};
use protocol::{
    divergence::Diverged,
    limits::{MANIFESTS_READ, Timers, time_to_start},
    manifest::{Manifest, SnapshotTrigger},
    reason::{Reason, ReasonCode},
    registry::RestoreSource,
    snapshot_checks, source,
    time::Span,
    version::EtcdVersion,
};

use std::collections::BTreeMap;

/// The snapshot is downloaded and checked by the leader, then downloaded and restored by all nodes at once. Each of
/// the three takes about as long as the check.
const PASSES: u64 = 3;
/// Reads of the lock table that the agents wait for between the first fence and the first write.
const ROUNDS: u64 = 6;

/// What a restore would start from, after it was tried on this node.
pub(super) struct TriedSource {
    /// The key of its manifest, or the directory of an old member.
    pub(super) name: String,
    /// The key, if the request would name it.
    pub(super) named: Option<String>,
    pub(super) revision: u64,
    pub(super) size: u64,
    pub(super) taken: Option<u64>,
    pub(super) min_etcd: Option<EtcdVersion>,
    /// Why etcd would refuse the agents afterwards.
    pub(super) login_refusal: Option<String>,
    /// Whether its revision can be compared with the cluster's.
    pub(super) is_comparable: bool,
    /// How long its check took, or why it can't be restored.
    pub(super) tried: Result<Span, Reason>,
}

impl TriedSource {
    /// Downloads and checks a snapshot.
    pub(super) async fn of(catalog: &SnapshotCatalog, manifest: &Manifest) -> Self {
        let clock = &catalog.executor.ports.clock;
        let began = clock.now();
        let verified = catalog.verify(manifest).await;
        let needs = verified.clone().unwrap_or_default();
        let unusable = |why: Problem| Reason::new(ReasonCode::NoSnapshot, why.clause());
        Self {
            name: manifest.key(),
            named: None,
            revision: manifest.revision,
            size: manifest.size,
            taken: manifest.taken,
            min_etcd: needs.min_etcd.or(manifest.min_etcd),
            login_refusal: needs.login_refusal,
            is_comparable: manifest.inc == source::lineage(&catalog.ctrl)
                && manifest.reason != SnapshotTrigger::Adopted,
            tried: verified.map(|_| clock.now().since(began)).map_err(unusable),
        }
    }

    /// An incarnation without a snapshot is restored from its own source, if it has one.
    async fn without_snapshot(catalog: &SnapshotCatalog) -> Self {
        let source = catalog.ctrl.source.clone().unwrap_or_else(RestoreSource::empty);
        let (clock, key) =
            (&catalog.executor.ports.clock, source.object.as_ref().map(|it| &it.key));
        let began = clock.now();
        let verified = match key {
            Some(key) => {
                catalog.verify_source(source.clone(), key).await.map_err(|why| why.clause())
            }
            None => Err("the cluster has no snapshot; `requorum save` creates one".into()),
        };
        Self {
            name: key.map_or("none", String::as_str).into(),
            named: None,
            revision: source.revision + source.bump,
            size: source.size,
            taken: None,
            min_etcd: source.min_etcd,
            login_refusal: None,
            is_comparable: true,
            tried: verified
                .map(|_| clock.now().since(began))
                .map_err(|why| Reason::new(ReasonCode::NoSnapshot, why)),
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
    let Some(manifest) = found else { return Ok(TriedSource::without_snapshot(catalog).await) };
    let mut source = TriedSource::of(catalog, &manifest).await;
    source.named = name.map(|_| manifest.key());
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

/// Asks the agent how it would handle the request, and prints the result.
pub(super) async fn show(
    context: &Context<'_>,
    catalog: &SnapshotCatalog,
    source: TriedSource,
    rollback: bool,
    is_unstored: bool,
    warnings: &[String],
) -> Result<(), Problem> {
    let client = ClusterClient::find(context, WatchTime::FreshVotes).await?;
    let min_etcd = source.min_etcd.map(|version| version.to_string());
    // An undo, a file or an earlier state names a snapshot too, which gets its key only when it is stored.
    let unstored = is_unstored.then(|| unstored_key(catalog));
    let named = source.named.clone().or(unstored);
    let request = AgentRequest::Preview { rollback, source: named.clone(), min_etcd };
    let preview: PreviewAnswer = client.ask(&request).await?;
    let status: StatusDocument = client.ask(&AgentRequest::Status).await?;
    let age = source.taken.map(|taken| catalog.executor.ports.clock.unix().saturating_sub(taken));
    let behind =
        source.is_comparable.then(|| preview.highest_revision.saturating_sub(source.revision));
    let survivors: Vec<&MemberDocument> = status.members.iter().filter(|it| has_data(it)).collect();
    // unless a snapshot is named, a newer one is made from the members' data
    let salvages = named.is_none() && source.is_comparable && !survivors.is_empty();
    let mut obstacles = preview.obstacles;
    let needs_snapshot = !salvages || source.size > 0;
    obstacles
        .extend(source.tried.as_ref().err().filter(|_| needs_snapshot).map(ReasonDocument::from));
    let refusal = source.login_refusal.filter(|_| rollback && !salvages && catalog.ctrl.opened);
    obstacles.extend(
        refusal.map(|why| ReasonDocument::from(&Reason::new(ReasonCode::EtcdRefuses, why))),
    );
    obstacles.extend(too_full(&status, source.size));
    if named.is_none() {
        obstacles.extend(newer_doubtful(catalog, &source.name, salvages).await?);
    }
    let diverged = diverged_data(catalog).await?;
    let set_aside = diverged.iter().map(|(name, data)| {
        format!("the diverged data of {name} ({data}) is saved and set aside, with all writes that only it has")
    });
    let warnings = Vec::from_iter(set_aside.chain(warnings.iter().cloned()));
    let holds_data =
        |name: &String| diverged.contains_key(name) || survivors.iter().any(|it| it.name == *name);
    let measured = source.tried.ok();
    let timers = &context.settings()?.timers;
    let document = DryRunDocument {
        schema: "requorum.dry-run/1",
        source: source.name,
        revision: source.revision,
        size: source.size,
        age,
        revisions_lost: if salvages { Some(0) } else { behind }.filter(|_| diverged.is_empty()),
        loses: loses(source.revision, behind, age, salvages.then_some(&survivors[..])),
        nodes: preview
            .nodes
            .into_iter()
            .map(|(name, left_out)| steps(holds_data(&name), name, left_out))
            .collect(),
        measured_ms: measured.map(|span| span.0),
        estimate: measured.map(|check| estimate(check, source.size, timers)),
        obstacles,
    };
    render::dry_run_with_warnings(&document, &warnings, context.output);
    match document.obstacles.first() {
        None => Ok(()),
        Some(first) => {
            Err(Problem::new(Code::Refused, "this restore is currently blocked")
                .because(&first.code))
        }
    }
}

/// The doubtful snapshot about which the restore of the one with this key would ask.
async fn newer_doubtful(
    catalog: &SnapshotCatalog,
    key: &str,
    salvages: bool,
) -> Result<Option<ReasonDocument>, Problem> {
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
        ReasonDocument::from(&Reason::new(ReasonCode::DoubtfulSnapshot, text))
    }))
}

/// The diverged data that is on record, by node.
async fn diverged_data(catalog: &SnapshotCatalog) -> Result<BTreeMap<String, Diverged>, Problem> {
    let read = catalog.executor.read_table(&catalog.uid).await;
    let (records, added) = read.map_err(|failure| failed(failure, "reading the lock table"))?;
    let seats = catalog.ctrl.seats.iter();
    Ok(seats
        .filter_map(|seat| Some((seat.name.clone(), added.diverged(&records, seat.id)?.clone())))
        .collect())
}

fn has_data(member: &MemberDocument) -> bool {
    let vote = member.vote.as_deref().filter(|_| member.fresh);
    matches!(vote, Some("healthy" | "no-quorum" | "stopped" | "stopped-by-operator"))
}

fn loses(
    revision: u64,
    behind: Option<u64>,
    age: Option<u64>,
    survivors: Option<&[&MemberDocument]>,
) -> String {
    let since = age.map(|age| format!(" from the last {}", duration(age))).unwrap_or_default();
    match (survivors, behind) {
        (Some(survivors), _) => format!(
            "no write that is on {}: the restore reaches revision {} or later, because data newer than the snapshot is saved first",
            survivors.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(" or "),
            survivors.iter().map(|it| it.revision).fold(revision, u64::max)
        ),
        (None, Some(0)) => format!("any writes{since}; none are known"),
        (None, Some(behind)) => format!("the writes{since}: at least {behind} revisions"),
        (None, None) => "all current data, which is set aside and replaced by this state".into(),
    }
}

fn steps(keeps: bool, name: String, left_out: Option<String>) -> NodeSteps {
    let all = [
        (keeps, "save its state"),
        (keeps, "stop etcd"),
        (true, "download and restore"),
        (keeps, "move its data to .requorum/old"),
        (true, "start"),
        (true, "compare"),
        (true, "let clients in"),
    ];
    let steps = all.into_iter().filter(|(applies, _)| *applies && left_out.is_none());
    NodeSteps { steps: steps.map(|(_, step)| step).collect(), name, left_out }
}

fn too_full(status: &StatusDocument, size: u64) -> Vec<ReasonDocument> {
    let needed = space::needed_to_restore(size);
    let members = status.overview.iter().flat_map(|overview| &overview.members);
    let full = members.filter(|member| member.state != "unreachable").filter_map(|member| {
        let free = member.disk.as_ref()?.free.filter(|free| *free < needed)?;
        let text = format!(
            "the disk of {} is too full: {}",
            member.name,
            space::free_and_needed(free, needed)
        );
        Some(ReasonDocument::from(&Reason::new(ReasonCode::NoSpace, text)))
    });
    full.collect()
}

/// Seconds from the first fence until clients are let in.
fn estimate(check: Span, size: u64, timers: &Timers) -> u64 {
    let waits = timers.poll.times(ROUNDS);
    (waits + check.times(PASSES) + time_to_start(size)).0.div_ceil(1000)
}
