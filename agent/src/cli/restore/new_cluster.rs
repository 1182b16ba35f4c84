//! `restore --new-cluster`: begins a cluster with the data of another one, or of a snapshot file
//! (docs/protocol.md#a-new-cluster-from-a-snapshot).
//!
//! It stores the snapshot, the plan and the cluster record under a fresh uid, and then creates `cluster.json`. Only
//! that write decides, so the command may be interrupted, or run on several hosts at once. The agents do the rest.

use super::RestoreFlags;
use crate::{
    cli::{
        Context,
        agent::node_config_with_keys,
        snapshot::SnapshotCatalog,
        without_agent::{discover, failed, read_cluster_record, unless_failed},
    },
    config::Settings,
    driver::{
        Executor, ImportedFile, SnapshotOrigin,
        perform::{EffectContext, perform},
    },
    exit::{Code, Problem},
    local::operator_name,
    render::{self, OutputFormat},
};
use protocol::{
    change,
    cluster::{ClusterId, Seat, SeatId},
    effect::{DataEffect, Effect, NewCluster, TableEffect},
    event::{Failure, FailureKind, Outcome},
    manifest::SnapshotTrigger,
    observation::{EntryId, LogState},
    plan::Plan,
    registry::{ClusterRecord, WriteOutcome},
    source,
    url::MemberUrl,
};
use std::path::Path;

const SOURCE_RUNS_ON: &str =
    "this does not stop the source: if its etcd still runs, there are two clusters";
const KUBERNETES: &str = "the snapshot holds Kubernetes objects. The new control plane also needs the original's \
    certificates, its sa.key and any encryption keys. The controllers of a clone may change or delete the original's \
    cloud resources, such as load balancers and volumes";

pub(super) async fn run(context: &Context<'_>, flags: &RestoreFlags) -> Result<(), Problem> {
    let settings = context.settings()?;
    let executor = context.executor(node_config_with_keys(settings)?).await?;
    if let Some(uid) = discover(&executor).await? {
        return follow(context, &executor, flags, uid).await;
    }
    check_node(context, &executor, None).await?;
    read_cluster_record(&executor, "none".into()).await?; // the lock table may be lost too
    let (imported, highest) = read_source(context, &executor, flags).await?;
    if let Some(why) = executor.ports.service.versions().await.too_old_for(imported.min_etcd) {
        return Err(
            refused(format!("this node can't open the snapshot: {why}")).next("upgrade etcd")
        );
    }
    let login = executor.snapshots.login_refusal(&imported.file.0).await;
    let kubernetes = imported.is_kubernetes.then_some(KUBERNETES);
    let warnings = [Some(SOURCE_RUNS_ON), kubernetes, login.as_deref()];
    let unshown = warn(context, warnings.into_iter().flatten());
    let (revision, members) = (imported.revision, list(&settings.seats));
    let result = if flags.dry_run {
        format!(
            "dry run, nothing was changed: a new cluster of {members} would begin with revision {revision}"
        )
    } else {
        let (own, first) = found(context, &executor, flags, &imported, highest).await?;
        if own != first {
            return follow(context, &executor, flags, first).await;
        }
        format!(
            "a new cluster of {members} begins with revision {revision}; start the agent on each node"
        )
    };
    render::message(&(result + &unshown), context.output);
    Ok(())
}

/// Prints warnings before anything is written. `-o json` has no notices, so it returns them for the result's sentence.
fn warn<'a>(context: &Context<'_>, warnings: impl Iterator<Item = &'a str>) -> String {
    let warnings = Vec::from_iter(warnings.map(|it| format!("warning: {it}")));
    warnings.iter().for_each(|warning| render::notice(warning, context.output));
    match context.output {
        OutputFormat::Table => String::new(),
        OutputFormat::Json => format!("; {}", warnings.join("; ")),
    }
}

fn refused(sentence: impl Into<String>) -> Problem {
    Problem::new(Code::Refused, sentence)
}

fn list(seats: &[Seat]) -> String {
    Vec::from_iter(seats.iter().map(|seat| format!("{}={}", seat.name, seat.peer_url))).join(",")
}

/// How the plan names its source.
fn origin(flags: &RestoreFlags) -> String {
    let from = flags.from.as_deref().unwrap_or_default().trim_end_matches('/');
    format!("a new cluster from {from} ({})", flags.snapshot.as_deref().unwrap_or("latest"))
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

/// The source as a plain file, and the highest revision that its cluster is known to have reached.
async fn read_source(
    context: &Context<'_>,
    own: &Executor,
    flags: &RestoreFlags,
) -> Result<(ImportedFile, u64), Problem> {
    let from = flags.from.as_deref().unwrap_or_default();
    let unusable = |failure: Failure| match failure.kind {
        FailureKind::Bad => Problem::new(Code::NoSnapshot, format!("{from} can't be used"))
            .because(failure.text)
            .next("name a cluster's prefix, or a file written by `etcdctl snapshot save`"),
        FailureKind::Unavailable | FailureKind::NoSpace => {
            failed(failure, &format!("reading {from}"))
        }
    };
    let import = async |file: &Path| own.snapshots.import(file).await.map_err(unusable);
    let only_a_file = || match &flags.snapshot {
        Some(_) => Err(Problem::new(
            Code::Usage,
            format!("--snapshot needs a cluster, and {from} has none"),
        )),
        None => Ok(()),
    };
    let Some(place) = from.strip_prefix("s3://") else {
        only_a_file()?;
        return Ok((import(Path::new(from)).await?, 0));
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
        return Ok((import(file.path()).await?, 0));
    };
    let (manifest, passed) = catalog.find_complete(flags.snapshot.as_deref()).await?;
    let mut text = format!("using {}", manifest.key());
    text.extend(manifest.doubt.map(|doubt| format!(", which is doubtful: {}", doubt.sentence())));
    let newest = catalog.manifests(catalog.ctrl.inc, 1).await?.0.pop();
    let highest = newest.map_or(0, |newest| newest.revision);
    text.extend(
        (highest > manifest.revision)
            .then(|| format!("; the source has reached revision {highest}")),
    );
    text.extend(
        (passed > 0).then(|| format!("; {passed} newer snapshots are incomplete or doubtful")),
    );
    let found = other.cluster_in_bucket().await;
    let found = found.map_err(|failure| failed(failure, "looking for the cluster"))?;
    if found.is_some_and(|(_, incs)| incs.first() > Some(&manifest.inc)) {
        text.push_str(
            "; warning: the source was restored or rolled back since, or was about to be",
        );
    }
    render::notice(&text, context.output);
    let file = catalog.download(&manifest).await?;
    Ok((import(file.verified.path()).await?, highest))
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
    plan.because = format!("{}, asked for by {}", origin(flags), operator_name());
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
        for key in [manifest.key(), manifest.data, pin.key] {
            drop(executor.ports.store.delete(&executor.keys(&uid).under(&key)).await); // nobody reads them
        }
    }
    Ok((uid, first))
}

/// Succeeds if the cluster under this prefix was begun with the same source and members.
async fn follow(
    context: &Context<'_>,
    executor: &Executor,
    flags: &RestoreFlags,
    uid: String,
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
    let cluster = EffectContext { uid: Some(uid), seat_id: None };
    let read = perform(executor, &cluster, &DataEffect::FetchPlan(pin).into()).await;
    let Outcome::Plan(plan) = unless_failed(read, "reading the plan")? else {
        return Err(taken("its plan can't be read"));
    };
    if list(&plan.seats) != list(&settings.seats) {
        return Err(taken(&format!("its members are {}", list(&plan.seats))));
    }
    // A source that is still saved to has another latest snapshot by now. A local path says nothing about the file.
    let is_same_name = origin(flags).contains(" s3://") && plan.because.starts_with(&origin(flags));
    let pinned = plan.source.object.as_ref().map(|object| object.sha256);
    if !is_same_name && Some(read_source(context, executor, flags).await?.0.sha256) != pinned {
        return Err(taken(&format!("it begins with another snapshot: {}", plan.because)));
    }
    if executor.ports.machine.data().await.log.owner().is_none_or(|(id, _)| id != plan.cluster_id())
    {
        let state = executor.ports.machine.memory().await;
        if !state.is_ok_and(|state| state.seat_id.is_some() && state.uid == cluster.uid) {
            check_node(context, executor, cluster.uid.as_deref()).await?;
        }
    }
    let unshown = warn(context, [SOURCE_RUNS_ON].into_iter());
    let text = format!(
        "this cluster was already begun with revision {}; start the agent on this node{unshown}",
        plan.source.revision
    );
    render::message(&text, context.output);
    Ok(())
}
