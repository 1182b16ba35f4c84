//! Finds the state that the last restore put aside.
//!
//! That is the last state of the last incarnation that served clients: its newest snapshot, or this node's old member
//! if that reaches further. It is adopted like any other file, and then restored by a rollback. So an undo puts the
//! present state aside too, and can be undone itself. It also replaces a restore that has not let clients in.

use super::{
    file,
    state::{LocalState, StateFile, Unstored},
};
use crate::{
    commands::{
        catalog::SnapshotCatalog,
        stores::{each_plan, failed, plans},
    },
    driver::snapshot::temporary_file::TemporaryFile,
    exit::{Code, Problem},
    report::advice::quoted,
};
use agent_ports::{
    old_members::{OldMember, OldMembers},
    snapshots::SalvagedData,
};
use futures_util::future::OptionFuture;
use protocol::{
    divergence::{SeatHistory, SetAside},
    manifest::Manifest,
    observation::{EntryId, LogState},
    old_members::{
        is_undo_useless, kept_acknowledged_writes, last_recorded_state, last_state,
        may_differ_from_source, state_before_rewind, went_further_back,
    },
    snapshot_checks::source_manifest,
    time::Moment,
    turn::{Failure, FailureKind},
};
use std::{
    cmp::Reverse,
    io::ErrorKind,
    path::{Path, PathBuf},
};

/// Where this node keeps members.
pub(super) struct OwnNode<'a> {
    pub(super) data_dir: &'a Path,
    pub(super) old_members: &'a dyn OldMembers,
}

/// Finds the state, and refuses if there is none or if the restore kept all of it.
pub(super) async fn find(
    node: &OwnNode<'_>,
    catalog: &SnapshotCatalog,
) -> Result<Unstored, Problem> {
    let ctrl = &catalog.ctrl;
    let refused = |text: &str| Problem::new(Code::Refused, text).next("requorum history");
    let source = ctrl.source.as_ref().and_then(|source| source.object.as_ref());
    let oldest = source.and_then(|pin| Manifest::inc_of(&pin.key)).unwrap_or(1);
    if let Some(state) = other_history(node, catalog, oldest).await? {
        return Ok(state);
    }
    if source.is_none() {
        return Err(refused("this cluster was never restored, so there is nothing to undo"));
    }
    // The commits of released agents do not record which incarnation served last.
    let mut incs = ctrl.predecessor().map_or(oldest..ctrl.inc, |it| it.inc..it.inc + 1);
    let mut unreadable = None;
    if oldest < incs.start {
        let began = each_plan(&catalog.executor, &catalog.uid, incs.start).await?;
        let sources = began.iter().map(|it| it.as_ref().ok().map(|(_, plan)| &plan.source));
        if went_further_back(ctrl, &Vec::from_iter(sources)) {
            incs.start = oldest;
        }
        unreadable =
            began.into_iter().find_map(Result::err).map(|it| it.cause.unwrap_or(it.sentence));
    }
    for inc in incs.rev() {
        let (catalogue, _) = catalog.manifests(inc, usize::MAX).await?;
        let Some(state) = state_of(node, catalog, inc, &catalogue).await? else { continue };
        let revision = state.revision();
        if inc > oldest {
            let plans = plans(&catalog.executor, &catalog.uid, inc).await?;
            if plans.iter().any(|(_, plan)| plan.agreed_revision() == revision) {
                continue; // it has no write of its own, only a copy of the source
            }
        }
        if is_undo_useless(ctrl, inc, revision, &catalogue) {
            if may_differ_from_source(ctrl, &catalog.executor.config.name, &catalogue)
                && let Some(own) = state_of(node, catalog, inc, &[]).await?
            {
                return Ok(own);
            }
            if let Some(manifest) = state_before_rewind(ctrl, &catalogue) {
                return Ok(Unstored::InBucket(manifest.clone().into()));
            }
            let text = format!(
                "there is nothing to undo: this node knows no revision after {revision}, which the last restore has reached"
            );
            let mut next = "if another node had newer data, run this command there; `requorum snapshot ls --all` lists earlier states".to_owned();
            let is_stored = catalogue.iter().any(|it| source.is_none_or(|pin| pin.key == it.data));
            if !is_stored && ctrl.parked_question().is_none() {
                next += "; if the restored data is lost, run it again once `requorum status` asks for an approval";
            }
            next += &other_members(node, inc)?;
            return Err(refused(&text).next(next));
        }
        let restored = ctrl.source.as_ref().map_or(0, |it| it.revision);
        if revision > restored && kept_acknowledged_writes(ctrl, inc) {
            catalog.notice(&format!(
                "this undo is probably not needed: the last restore had enough logs to keep all acknowledged \
                 writes, so those after revision {restored} were never acknowledged, unless a disk lost data"
            ));
        }
        return Ok(state);
    }
    let text = "the state before the last restore was not found in the bucket or on this node";
    let cause = unreadable.map(|why| format!("earlier incarnations were not searched: {why}"));
    Err(Problem { cause, ..Problem::new(Code::NoSnapshot, text) }
        .next("run this command on a node that has old members; `requorum status` shows them"))
}

/// Advice on this node's old members, if an undo to incarnation `inc` gains nothing.
fn other_members(node: &OwnNode<'_>, inc: u64) -> Result<String, Problem> {
    // A member that was replaced since the restore has later writes, so it comes first.
    let mut all = list(node.old_members)?;
    all.retain(|it| !lacks_log(&it.dir));
    all.sort_by_key(|it| Reverse(it.inc));
    let (later, earlier) = all.split_at(all.partition_point(|it| it.inc >= inc));
    let tries = |when: &str, old: &OldMember| {
        let dir = quoted(&old.dir.to_string_lossy());
        format!(
            "; {when}, `requorum restore --rollback --from {dir} --dry-run` tries that old member"
        )
    };
    let replaced =
        later.iter().map(|it| tries("if this node's member was replaced or changed by hand", it));
    let before = earlier
        .first()
        .map(|it| tries("to undo an earlier restore, such as a rollback before a failover", it));
    Ok(replaced.chain(before).collect())
}

/// The history that was set aside last, if data had diverged. Its revisions can't be compared with those of
/// the source, which is of incarnation `inc`.
async fn other_history(
    node: &OwnNode<'_>,
    catalog: &SnapshotCatalog,
    inc: u64,
) -> Result<Option<Unstored>, Problem> {
    let executor = &catalog.executor;
    let read = executor.read_table(&catalog.uid).await;
    let records = read.map_err(|failure| failed(failure, "reading the lock table"))?;
    let Some(history) = SeatHistory::new(&records, &executor.config.name) else {
        return Ok(None);
    };
    let Some(ended) = history.set_aside_in().filter(|_| history.set_aside(&[]).is_some()) else {
        return Ok(None);
    };
    let (mut catalogue, _) = catalog.manifests(ended, usize::MAX).await?;
    if inc != ended {
        catalogue.extend(catalog.manifests(inc, usize::MAX).await?.0);
    }
    let snapshot = |manifest: &Manifest| Unstored::InBucket(manifest.clone().into());
    let state = match history.set_aside(&catalogue) {
        Some(SetAside::Diverged(Some(manifest))) => Some(snapshot(manifest)),
        Some(SetAside::OldMember) => state_of(node, catalog, catalog.ctrl.inc - 1, &[]).await?,
        Some(SetAside::Recorded) => match last_recorded_state(&catalogue) {
            Some(manifest) => Some(snapshot(manifest)),
            None => first_state(catalog, ended).await?,
        },
        Some(_) | None => None,
    };
    let missing = || {
        Problem::new(Code::NoSnapshot, "the history that was set aside last is not in the bucket")
            .next(
                "run this command on a node that had its data, or see `requorum snapshot ls --all`",
            )
    };
    state.ok_or_else(missing).map(Some)
}

/// The snapshot from which `inc`, the last incarnation that served clients, was restored.
async fn first_state(catalog: &SnapshotCatalog, inc: u64) -> Result<Option<Unstored>, Problem> {
    let cluster_id = catalog.ctrl.predecessor().map(|it| it.cluster_id);
    let plans = plans(&catalog.executor, &catalog.uid, inc).await?;
    let committed = plans.iter().find(|(_, it)| Some(it.cluster_id()) == cluster_id);
    let Some(key) = committed.and_then(|(_, it)| source_manifest(&it.source)) else {
        return Ok(None);
    };
    let Some(saved_in) = Manifest::inc_of(&key) else { return Ok(None) };
    let (catalogue, _) = catalog.manifests(saved_in, usize::MAX).await?;
    let Some(source) = catalogue.into_iter().find(|it| it.key() == key) else { return Ok(None) };
    catalog.notice(&format!(
        "incarnation {inc} has no snapshot of its own, so its source is used, which lacks any later writes"
    ));
    Ok(Some(Unstored::InBucket(source.into())))
}

/// The last state of an ended incarnation.
async fn state_of(
    node: &OwnNode<'_>,
    catalog: &SnapshotCatalog,
    inc: u64,
    catalogue: &[Manifest],
) -> Result<Option<Unstored>, Problem> {
    let (saved, executor) = (last_state(catalogue), &catalog.executor);
    let of_bucket = saved.map(|manifest| Unstored::InBucket(manifest.clone().into()));
    let began = executor.ports.clock.now();
    let Some((dir, file, last)) = read_member(node, catalog, inc, catalogue).await? else {
        return Ok(of_bucket);
    };
    let own = inspect(catalog, &dir, file, began).await?;
    // If both have the same state, the member is used: the snapshot may be the one that can't be read.
    let is_later = |it: &Manifest| match last {
        Some(last) => it.revision != own.revision() && it.last_entry() >= last,
        None => it.revision > own.revision(),
    };
    Ok(if saved.is_some_and(is_later) { of_bucket } else { Some(own) })
}

/// The last state of the old member in `dir`; `None` if this node has no such member.
pub(super) async fn named(
    old_members: &dyn OldMembers,
    catalog: &SnapshotCatalog,
    dir: &Path,
) -> Result<Option<Unstored>, Problem> {
    let (executor, wanted) = (&catalog.executor, dir.canonicalize().ok());
    let is_named = |it: &OldMember| it.dir.canonicalize().is_ok_and(|it| Some(it) == wanted);
    let Some(old) = list(old_members)?.into_iter().find(is_named) else { return Ok(None) };
    let began = executor.ports.clock.now();
    let read = read_old(catalog, old_members, &old).await;
    let (file, _) = read.map_err(|why| unreadable(why, dir))?;
    inspect(catalog, &old.dir, file, began).await.map(Some)
}

async fn inspect(
    catalog: &SnapshotCatalog,
    dir: &Path,
    file: TemporaryFile,
    began: Moment,
) -> Result<Unstored, Problem> {
    let ports = &catalog.executor.ports;
    let inspected = ports.snapshots.inspect(&file.0).await;
    let inspected = inspected.map_err(|error| failed(error.into(), "reading the old member"))?;
    Ok(Unstored::Local(Box::new(LocalState {
        name: dir.display().to_string(),
        file: StateFile::Made(file),
        revision: inspected.revision,
        taken: None,
        min_etcd: inspected.min_etcd,
        is_comparable: false,
        took: ports.clock.now().since(began),
    })))
}

fn unreadable(failure: Failure, dir: &Path) -> Problem {
    let is_full = failure.kind == FailureKind::NoSpace;
    let problem = failed(failure, &format!("reading {}", dir.display()));
    let next = "to do without this data, run `requorum restore --undo --dry-run` on another node, or choose a snapshot \
                from `requorum snapshot ls --all`";
    if is_full { problem } else { problem.next(next) }
}

fn list(old_members: &dyn OldMembers) -> Result<Vec<OldMember>, Problem> {
    old_members.list().map_err(|why| {
        Problem::new(Code::Failed, "this node's old members can't be listed")
            .because(why)
            .next("run this command as root")
    })
}

/// A learner that never reached its cluster leaves only an empty database. Any other may have the newest writes.
async fn may_have_data(catalog: &SnapshotCatalog, old: &OldMember) -> bool {
    if !lacks_log(&old.dir) {
        return true;
    }
    let (dir, database) = (old.dir.display(), old.dir.join("member/snap/db"));
    let database = database.to_string_lossy();
    let imported = file::import(&catalog.executor, &database).await;
    let has_data = imported.map_or_else(|why| why.code != Code::NoSnapshot, |it| it.revision > 1);
    if !has_data {
        catalog.notice(&format!("{dir} is not used: it has no etcd log and no usable data"));
    }
    has_data
}

fn lacks_log(dir: &Path) -> bool {
    let files = dir.join("member/wal").read_dir();
    files.map_or_else(|why| why.kind() == ErrorKind::NotFound, |mut it| it.next().is_none())
}

/// A snapshot of a member, and the last entry of its log if that could be used.
type MemberState = (TemporaryFile, Option<EntryId>);

async fn read_old(
    catalog: &SnapshotCatalog,
    all: &dyn OldMembers,
    old: &OldMember,
) -> Result<MemberState, Failure> {
    let snapshots = &catalog.executor.snapshots;
    let log = (!lacks_log(&old.dir)).then(|| snapshots.salvage_old_member(all, old));
    or_database(catalog, &old.dir, log, Some((all, old))).await
}

/// The result of `log`, or the member's database if its log is missing or damaged.
async fn or_database(
    catalog: &SnapshotCatalog,
    dir: &Path,
    log: Option<impl Future<Output = Result<(TemporaryFile, SalvagedData), Failure>>>,
    old: Option<(&dyn OldMembers, &OldMember)>,
) -> Result<MemberState, Failure> {
    let why = match OptionFuture::from(log).await {
        Some(Ok((file, salvaged))) => return Ok((file, Some(salvaged.last))),
        Some(Err(failure)) if failure.kind != FailureKind::Bad => return Err(failure),
        Some(Err(failure)) => failure.text,
        None => "it has no usable log".into(),
    };
    let file = catalog.executor.snapshots.copy_database(old).await?;
    catalog.notice(&format!(
        "only the database in {} is read, which may lack the member's last writes: {why}",
        dir.display()
    ));
    Ok((file, None))
}

/// Salvages this node's member of an ended incarnation. It is still in place if no restored member has started here.
async fn read_member(
    node: &OwnNode<'_>,
    catalog: &SnapshotCatalog,
    inc: u64,
    catalogue: &[Manifest],
) -> Result<Option<(PathBuf, TemporaryFile, Option<EntryId>)>, Problem> {
    let executor = &catalog.executor;
    let recorded = catalog.ctrl.predecessor().filter(|it| it.inc <= inc).map(|it| it.cluster_id);
    let ended = recorded.or_else(|| Some(last_state(catalogue)?.cluster_id));
    let data = executor.ports.machine.data().await;
    let is_in_place = match data.log.owner() {
        Some((cluster_id, _)) => Some(cluster_id) == ended,
        None => {
            data.size > 0 && data.swap.is_none() && data.incarnation.is_some_and(|it| it.inc == inc)
        }
    };
    let mut all = Vec::new();
    for old in list(node.old_members)?.into_iter().filter(|old| old.inc == inc) {
        if may_have_data(catalog, &old).await {
            all.push(old);
        }
    }
    // The last one that was put aside has the longest name: `inc-3-1`, `inc-3-10`, `inc-3-9be1f2a07c31`. A member
    // that came back too late for the restore was replaced, so its name has no plan.
    let old = all.into_iter().max_by_key(|old| old.dir.as_os_str().len());
    let (dir, read) = if is_in_place {
        let log = (data.log != LogState::Missing).then_some(async {
            let file = executor.snapshots.scratch();
            let salvaged = executor.ports.snapshots.salvage(&file.0).await?;
            Ok((file, salvaged))
        });
        (node.data_dir.into(), or_database(catalog, node.data_dir, log, None).await)
    } else if let Some(old) = old {
        let read = read_old(catalog, node.old_members, &old).await;
        (old.dir, read)
    } else {
        return Ok(None);
    };
    match read {
        Ok((file, last)) => Ok(Some((dir, file, last))),
        // it may have newer data, so an older state must not take its place
        Err(failure) if failure.kind != FailureKind::Bad => Err(unreadable(failure, &dir)),
        Err(failure) => {
            catalog.notice(&format!("{} is not used: {}", dir.display(), failure.text));
            Ok(None)
        }
    }
}
