//! `restore --new-cluster`: begins a cluster with the data of another one, or of a snapshot file
//! (docs/protocol/founding.md#a-new-cluster-from-a-snapshot).
//!
//! It stores the snapshot, the plan and the cluster record under a fresh uid, and then creates `cluster.json`. Only
//! that write decides, so the command may be interrupted, or run on several hosts at once. The agents do the rest.

use super::{RestoreFlags, origin::OriginFile};
use crate::{
    cli::{
        Context,
        agent::node_config_with_keys,
        snapshot::{SnapshotCatalog, names::SnapshotName},
        without_agent::{discover, failed, read_cluster_record, unless_failed},
    },
    config::Settings,
    driver::{
        Executor, ImportedFile, SnapshotOrigin,
        perform::{EffectContext, perform},
    },
    exit::{Code, Problem},
    local::operator_name,
    render,
};
use protocol::{
    change,
    cluster::{ClusterId, Digest, Seat, SeatId},
    effect::{DataEffect, Effect, NewCluster, TableEffect},
    event::{Failure, FailureKind, Outcome},
    manifest::{Manifest, SnapshotTrigger},
    observation::{EntryId, LogState},
    plan::Plan,
    registry::{ClusterRecord, WriteOutcome},
    snapshot_checks, source,
    url::MemberUrl,
};
use std::path::Path;

const SOURCE_RUNS_ON: &str =
    "this does not stop the source: if its etcd still runs, there are two clusters";
const KUBERNETES: &str = "the snapshot holds Kubernetes objects. The new control plane also needs the original's \
    certificates, its sa.key and any encryption keys. The controllers of a clone may change or delete the original's \
    cloud resources, such as load balancers and volumes";

/// What the new cluster begins with.
struct Source {
    imported: ImportedFile,
    /// The highest revision that the file's cluster is known to have reached.
    highest: u64,
    warnings: Vec<String>,
}

pub(super) async fn run(context: &Context<'_>, flags: &RestoreFlags) -> Result<(), Problem> {
    let settings = context.settings()?;
    let executor = context.executor(node_config_with_keys(settings)?).await?;
    if let Some(uid) = discover(&executor).await? {
        return follow(context, &executor, flags, uid, None).await;
    }
    check_node(context, &executor, None).await?;
    read_cluster_record(&executor, "none".into()).await?; // the lock table may be lost too
    let Source { imported, highest, mut warnings } = read_source(context, &executor, flags).await?;
    if let Some(why) = executor.ports.service.versions().await.too_old_for(imported.min_etcd) {
        return Err(
            refused(format!("this node can't open the snapshot: {why}")).next("upgrade etcd")
        );
    }
    let login = executor.snapshots.login_refusal(&imported.file.0).await;
    let kubernetes = imported.is_kubernetes.then_some(KUBERNETES);
    let general = [Some(SOURCE_RUNS_ON), kubernetes, login.as_deref()];
    warnings.extend(general.into_iter().flatten().map(String::from));
    render::warnings(&warnings, context.output);
    let (revision, members) = (imported.revision, list(&settings.seats));
    let result = if flags.dry_run {
        format!(
            "dry run, nothing was changed: a new cluster of {members} would begin with revision {revision}"
        )
    } else {
        let (own, first) = found(context, &executor, flags, &imported, highest).await?;
        if own != first {
            return follow(context, &executor, flags, first, Some(imported.sha256)).await;
        }
        format!(
            "a new cluster of {members} begins with revision {revision}; start the agent on each node"
        )
    };
    render::message_after_warnings(&result, &warnings, context.output);
    Ok(())
}

fn refused(sentence: impl Into<String>) -> Problem {
    Problem::new(Code::Refused, sentence)
}

fn list(seats: &[Seat]) -> String {
    Vec::from_iter(seats.iter().map(|seat| format!("{}={}", seat.name, seat.peer_url))).join(",")
}

fn origin(flags: &RestoreFlags) -> OriginFile {
    OriginFile::new(flags.from.as_deref().unwrap_or_default(), flags.snapshot.as_deref())
}

/// Refuses a node that has data, belongs to another cluster than `uid`, or could not start a restored member.
async fn check_node(
    context: &Context<'_>,
    executor: &Executor,
    uid: Option<&str>,
) -> Result<(), Problem> {
    let (settings, ports) = (context.settings()?, &executor.ports);
    if !settings.data_dir.is_dir() {
        // the restored member gets the owner of this directory
        let text = format!("the data directory {} does not exist", settings.data_dir.display());
        return Err(refused(text).next("create it, owned by the user that runs etcd"));
    }
    let data = ports.machine.data().await;
    if data.log != LogState::Missing || data.occupied {
        let text =
            format!("{} holds etcd data, which is never overwritten", settings.data_dir.display());
        return Err(refused(text).next("stop etcd and move that data away, or use new hosts"));
    }
    let state = ports
        .machine
        .memory()
        .await
        .map_err(|why| failed(why.into(), "reading this node's state"))?;
    let knows_another = state.uid.is_some() && state.uid.as_deref() != uid;
    if knows_another || state.ran.is_some() || state.retired > 0 || state.fence_marker.is_some() {
        let next = format!(
            "if it has left that cluster, empty {} and the data dir",
            settings.state_dir.display()
        );
        return Err(
            Problem::new(Code::Foreign, "this machine has the state of another cluster").next(next)
        );
    }
    let url = MemberUrl::new(settings.own_seat().map_or("", |seat| &seat.peer_url));
    let names = ports.service.peer_names().filter(|_| url.is_secure());
    let conflict = names.and_then(|names| url.why_uncovered(&names));
    match conflict.or(context.factory.conflict(settings).await) {
        Some(why) => Err(refused(format!("this node can't start a restored member: {why}"))),
        None => Ok(()),
    }
}

async fn read_source(
    context: &Context<'_>,
    own: &Executor,
    flags: &RestoreFlags,
) -> Result<Source, Problem> {
    let from = flags.from.as_deref().unwrap_or_default();
    let unusable = |failure: Failure| match failure.kind {
        FailureKind::Bad => Problem::new(Code::NoSnapshot, format!("{from} can't be used"))
            .because(failure.text)
            .next("name a cluster's prefix, or a file written by `etcdctl snapshot save`"),
        FailureKind::Unavailable | FailureKind::NoSpace => {
            failed(failure, &format!("reading {from}"))
        }
    };
    let import = async |file: &Path| {
        let imported = own.snapshots.import(file).await.map_err(unusable)?;
        Ok(Source { imported, highest: 0, warnings: Vec::new() })
    };
    let only_a_file = || match &flags.snapshot {
        Some(_) => Err(Problem::new(
            Code::Usage,
            format!("--snapshot needs a cluster, and {from} has none"),
        )),
        None => Ok(()),
    };
    let Some(place) = from.strip_prefix("s3://") else {
        only_a_file()?;
        return import(Path::new(from)).await;
    };
    let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
    let prefix = prefix.trim_matches('/');
    let settings =
        Settings { bucket: bucket.into(), prefix: prefix.into(), ..context.settings()?.clone() };
    let other =
        Executor::new(context.factory.ports(&settings).await?, node_config_with_keys(&settings)?);
    let other = other.with_progress(context.progress.clone());
    let is_file = async || matches!(other.ports.store.tail(prefix, 1).await, Ok(Some(_)));
    let catalog = match SnapshotCatalog::of_bucket(other.clone()).await {
        Ok(catalog) => catalog,
        Err(_) if !prefix.is_empty() && is_file().await => None, // the role may read only this file
        Err(problem) => {
            let next = "check the name, and allow s3:GetObject and s3:ListBucket on the source";
            return Err(problem.next(next));
        }
    };
    let Some(catalog) = catalog else {
        only_a_file()?;
        let file = other.snapshots.download_foreign(prefix).await.map_err(unusable)?;
        return import(file.path()).await;
    };
    let (manifest, passed) = catalog.find_complete(flags.snapshot.as_deref()).await?;
    refuse_newer_doubtful(&catalog, &manifest, flags.snapshot.as_deref()).await?;
    let newest = catalog.manifests(catalog.ctrl.inc, 1).await?.0.pop();
    let highest = newest.map_or(0, |newest| newest.revision);
    let found = other.cluster_in_bucket().await;
    let found = found.map_err(|failure| failed(failure, "looking for the cluster"))?;
    let was_restored = found.is_some_and(|(_, incs)| incs.first() > Some(&manifest.inc));
    let warnings = [
        manifest.doubt.map(|doubt| format!("the snapshot is doubtful: {}", doubt.sentence())),
        (highest > manifest.revision).then(|| format!("the source has reached revision {highest}")),
        (passed > 0).then(|| format!("{passed} newer snapshots are incomplete or unusable")),
        was_restored
            .then(|| "the source was restored or rolled back since, or was about to be".into()),
    ];
    let warnings = warnings.into_iter().flatten().collect();
    render::notice(&format!("using {}", manifest.key()), context.output);
    let file = catalog.download(&manifest).await?;
    Ok(Source { highest, warnings, ..import(file.verified.path()).await? })
}

/// Only an operator can tell whether a doubtful snapshot is right, and adoptions were in the source's lock table.
async fn refuse_newer_doubtful(
    catalog: &SnapshotCatalog,
    chosen: &Manifest,
    name: Option<&str>,
) -> Result<(), Problem> {
    let min_age = match name.map_or(SnapshotName::Latest, SnapshotName::parse) {
        SnapshotName::Latest => None,
        SnapshotName::Age(age) => Some(age),
        SnapshotName::Id(_) | SnapshotName::Key(_) => return Ok(()),
    };
    let chosen_key = chosen.key();
    let listed = catalog.keys(chosen.inc..=catalog.ctrl.inc).await?;
    let (above, below) =
        listed.split_at(listed.iter().take_while(|(key, _)| *key != chosen_key).count());
    let chosen_age = below.first().and_then(|(_, age)| *age);
    let younger = below.iter().filter(|(_, age)| *age < chosen_age);
    for (key, _) in above.iter().chain(younger).filter(|(_, age)| *age >= min_age) {
        let other = match catalog.at_key(key).await {
            Ok(other) => other,
            Err(problem) if problem.code == Code::StoreUnreachable => return Err(problem),
            Err(_) => continue, // a damaged manifest can't be restored
        };
        if let Some(doubt) =
            other.doubt.filter(|_| snapshot_checks::is_newer_and_doubtful(&other, chosen))
        {
            return Err(refused(format!("the source's newer snapshot {key} is doubtful ({})", doubt.name()))
                .because(doubt.sentence())
                .next(format!(
                    "add --snapshot {key} if its data is correct, or --snapshot {chosen_key} to lose the writes after revision {}",
                    chosen.revision
                )));
        }
    }
    Ok(())
}

/// Stores all that the agents need. Returns this host's uid, and that of the host that was first.
async fn found(
    context: &Context<'_>,
    executor: &Executor,
    flags: &RestoreFlags,
    imported: &ImportedFile,
    highest: u64,
) -> Result<(String, String), Problem> {
    let random = || uuid::Uuid::new_v4().simple().to_string().split_off(16);
    let (uid, seats, snapshots) = (random(), &context.settings()?.seats, &executor.snapshots);
    let cluster = EffectContext { uid: Some(uid.clone()), seat_id: None };
    let call = async |effect: Effect, what: &str| {
        unless_failed(perform(executor, &cluster, &effect).await, what)
    };
    let unknown = |what: &str| {
        Problem::new(Code::StoreUnreachable, format!("{what} failed")).next("run this again")
    };
    call(TableEffect::ProbeStores.into(), "testing the stores").await?;
    let stored = snapshots.store_file(&uid, 0, &imported.file.0).await;
    let (data, _) = stored.map_err(|failure| failed(failure, "storing the snapshot"))?;
    let file = SnapshotOrigin {
        inc: 0,
        revision: imported.revision,
        last: EntryId::default(),
        committed: true,
        cluster_id: ClusterId(0),
        member: None,
        etcd_version: "not known".into(),
        min_etcd: imported.min_etcd,
        reason: SnapshotTrigger::Adopted,
    };
    let manifest = snapshots.publish_without_comparison(&uid, SeatId(0), &data, file).await;
    let manifest = manifest.map_err(|failure| failed(failure, "listing the snapshot"))?;
    let (token, source) =
        (format!("{uid}-1-{}", random()), source::from_manifest(&manifest, highest));
    let mut plan = Plan::draft(uid.clone(), 1, token, seats.clone(), source);
    let origin = origin(flags);
    origin.write(executor, &uid).await?;
    let OriginFile { from, snapshot } = origin;
    plan.because =
        format!("a new cluster from {from} ({snapshot}), asked for by {}", operator_name());
    plan.because.extend(flags.because.as_ref().map(|why| format!(": {why}")));
    let what = "writing the plan";
    let Outcome::PlanWritten(pin) =
        call(DataEffect::PutPlan(plan.clone().into()).into(), what).await?
    else {
        return Err(unknown(what));
    };
    let record = change::genesis_from(&ClusterRecord::new(uid.clone(), seats.clone()), &plan, &pin);
    let what = "writing the cluster record";
    if call(TableEffect::Write(record).into(), what).await?
        != Outcome::Written(WriteOutcome::Applied)
    {
        return Err(unknown(what));
    }
    let (new, what) =
        (NewCluster { uid: uid.clone(), seats: seats.len() }, "creating cluster.json");
    let Outcome::ClusterCreated { uid: first } =
        call(TableEffect::CreateCluster(new).into(), what).await?
    else {
        return Err(unknown(what));
    };
    if first != uid {
        for key in [manifest.key(), manifest.data, pin.key, OriginFile::KEY.into()] {
            drop(executor.ports.store.delete(&executor.keys(&uid).under(&key)).await); // nobody reads them
        }
    }
    Ok((uid, first))
}

/// Succeeds if the cluster under this prefix was begun with the same source and members. `digest`: of the source, if
/// it was read already. A pipe can't be read twice.
async fn follow(
    context: &Context<'_>,
    executor: &Executor,
    flags: &RestoreFlags,
    uid: String,
    digest: Option<Digest>,
) -> Result<(), Problem> {
    let settings = context.settings()?;
    let taken = |why: &str| {
        Problem::new(
            Code::Foreign,
            format!("s3://{}/{} already has a cluster", settings.bucket, settings.prefix),
        )
        .because(why)
        .next("use the first host's settings and source, or a new ETCDADM_CLUSTER_SNAPSHOTS_S3_URI")
    };
    let ctrl = read_cluster_record(executor, uid.clone()).await?;
    let pin = ctrl.filter(|ctrl| ctrl.inc == 1 && !ctrl.began_empty()).and_then(|ctrl| ctrl.plan);
    let pin =
        pin.ok_or_else(|| taken("it was not begun by this command, or was restored since"))?;
    let first = OriginFile::read(executor, &uid).await?;
    let cluster = EffectContext { uid: Some(uid), seat_id: None };
    let read = perform(executor, &cluster, &DataEffect::FetchPlan(pin).into()).await;
    let Outcome::Plan(plan) = unless_failed(read, "reading the plan")? else {
        return Err(taken("its plan can't be read"));
    };
    if list(&plan.seats) != list(&settings.seats) {
        return Err(taken(&format!("its members are {}", list(&plan.seats))));
    }
    // A source that is still saved to has another latest snapshot by now. A local path says nothing about the file.
    let is_same_name = first.is_some_and(|it| it == origin(flags) && it.from.starts_with("s3://"));
    let pinned = plan.source.object.as_ref().map(|object| object.sha256);
    let digest = match digest {
        _ if is_same_name => pinned,
        Some(_) => digest,
        None => Some(read_source(context, executor, flags).await?.imported.sha256),
    };
    if digest != pinned {
        return Err(taken(&format!("it begins with another snapshot: {}", plan.because)));
    }
    if executor.ports.machine.data().await.log.owner().is_none_or(|(id, _)| id != plan.cluster_id())
    {
        let state = executor.ports.machine.memory().await;
        if !state.is_ok_and(|state| state.seat_id.is_some() && state.uid == cluster.uid) {
            check_node(context, executor, cluster.uid.as_deref()).await?;
        }
    }
    let warnings = [SOURCE_RUNS_ON.into()];
    render::warnings(&warnings, context.output);
    let text = format!(
        "this cluster was already begun with revision {}; start the agent on this node",
        plan.source.revision
    );
    render::message_after_warnings(&text, &warnings, context.output);
    Ok(())
}
