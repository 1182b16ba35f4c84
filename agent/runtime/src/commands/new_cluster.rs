//! Begins a cluster with the data of another one, or of a snapshot file
//! (docs/protocol/founding.md#a-new-cluster-from-a-snapshot).
//!
//! It stores the snapshot, the plan and the cluster record under a fresh uid, and then creates `cluster.json`. Only
//! that write decides, so the command may be interrupted, or run on several hosts at once. The agents do the rest.

use super::{
    catalog::SnapshotCatalog,
    names::SnapshotName,
    origin::OriginFile,
    restore::file::check_quota,
    stores::{discover, each_plan, failed, read_cluster_record, read_plan, succeeded},
};
use crate::{
    driver::{Executor, ImportedFile, SnapshotOrigin, perform::EffectContext},
    exit::{Code, Problem},
};
use agent_ports::store_url::StoreUrl;
use protocol::{
    change,
    cluster::{ClusterId, Digest, Seat, SeatId},
    fit,
    manifest::{Manifest, SnapshotTrigger},
    observation::EntryId,
    plan::Plan,
    registry::{ClusterRecord, WriteOutcome},
    snapshot_checks, source,
    turn::{DataEffect, Effect, Failure, FailureKind, NewCluster, Outcome, TableEffect},
    url::MemberUrl,
};
use std::path::{Path, PathBuf};

const SOURCE_RUNS_ON: &str =
    "this does not stop the source: if its etcd still runs, there are two clusters";
const KUBERNETES: &str = "the snapshot holds Kubernetes objects. The new control plane also needs the original's \
    certificates, its sa.key and any encryption keys. The controllers of a clone may change or delete the original's \
    cloud resources, such as load balancers and volumes";

/// What the operator asks for, and this node's settings.
#[derive(Clone, Debug, Default)]
pub struct NewClusterRequest {
    /// A local file, or `s3://BUCKET/PREFIX`.
    pub from: String,
    /// Which snapshot of the other cluster to use.
    pub snapshot: Option<String>,
    /// The operator's name.
    pub by: String,
    /// The operator's reason.
    pub because: Option<String>,
    /// The members of the new cluster.
    pub seats: Vec<Seat>,
    /// The bucket of the new cluster.
    pub bucket: String,
    /// This node's data directory.
    pub data_dir: PathBuf,
    /// A setting of this node with which no restored member could start.
    pub conflict: Option<String>,
}

/// Begins a new cluster under the prefix of an executor.
pub struct Founder<'a> {
    executor: Executor,
    /// The way to the source, if that is in a bucket.
    other: Option<Executor>,
    request: NewClusterRequest,
    notices: &'a (dyn Fn(&str) + Sync),
}

/// What the new cluster begins with. Making a plan writes nothing to the stores.
pub struct NewClusterPlan {
    /// `None` if the cluster was begun before.
    source: Option<Source>,
    /// The revision of its snapshot.
    pub revision: u64,
    /// What the operator should know.
    pub warnings: Vec<String>,
}

impl NewClusterPlan {
    /// Whether an earlier command has begun the cluster with this source, so that nothing is left to do.
    pub const fn is_begun(&self) -> bool {
        self.source.is_none()
    }
}

struct Source {
    imported: ImportedFile,
    /// The highest revision that the file's cluster is known to have reached.
    highest: u64,
    warnings: Vec<String>,
}

impl<'a> Founder<'a> {
    /// `other`: an executor for the bucket and prefix of `request.from`, unless that is a local file.
    pub const fn new(
        executor: Executor,
        other: Option<Executor>,
        request: NewClusterRequest,
        notices: &'a (dyn Fn(&str) + Sync),
    ) -> Self {
        Self { executor, other, request, notices }
    }

    /// Checks this node and the source.
    pub async fn plan(&self) -> Result<NewClusterPlan, Problem> {
        let executor = &self.executor;
        if let Some(uid) = discover(executor).await? {
            return self.follow(uid, None).await;
        }
        self.check_node(None).await?;
        read_cluster_record(executor, "none".into()).await?; // the lock table may be lost too
        let mut source = self.read_source().await?;
        let (imported, mut warnings) = (&source.imported, std::mem::take(&mut source.warnings));
        if let Some(why) = executor.ports.service.versions().await.too_old_for(imported.min_etcd) {
            return Err(
                refused(format!("this node can't open the snapshot: {why}")).next("upgrade etcd")
            );
        }
        let login = executor.snapshots.login_refusal(&imported.file.0).await;
        let kubernetes = imported.is_kubernetes.then_some(KUBERNETES);
        let general = [Some(SOURCE_RUNS_ON), kubernetes, login.as_deref()];
        warnings.extend(general.into_iter().flatten().map(String::from));
        warnings.extend(check_quota(executor, &imported.file.0).await?);
        Ok(NewClusterPlan { revision: imported.revision, warnings, source: Some(source) })
    }

    /// Begins the cluster. If another host was first with the same source, the result [is begun](NewClusterPlan::is_begun).
    pub async fn execute(&self, plan: NewClusterPlan) -> Result<NewClusterPlan, Problem> {
        let Some(Source { imported, highest, .. }) = &plan.source else { return Ok(plan) };
        let (own, first) = self.found(imported, *highest).await?;
        if own == first { Ok(plan) } else { self.follow(first, Some(imported.sha256)).await }
    }

    fn origin(&self) -> OriginFile {
        OriginFile::new(&self.request.from, self.request.snapshot.as_deref())
    }

    /// Refuses a node that has data, belongs to another cluster than `uid`, or could not start a restored member.
    async fn check_node(&self, uid: Option<&str>) -> Result<(), Problem> {
        let (request, Executor { ports, config, .. }) = (&self.request, &self.executor);
        let data_dir = request.data_dir.display();
        if !request.data_dir.is_dir() {
            // the restored member gets the owner of this directory
            let text = format!("the data directory {data_dir} does not exist");
            return Err(refused(text).next("create it, owned by the user that runs etcd"));
        }
        if fit::holds_data(&ports.machine.data().await) {
            let text = format!("{data_dir} holds etcd data, which is never overwritten");
            return Err(refused(text).next("stop etcd and move that data away, or use new hosts"));
        }
        let state = ports.machine.memory().await;
        let state = state.map_err(|why| failed(why.into(), "reading this node's state"))?;
        if fit::is_of_another_cluster(&state, uid) {
            let state_dir = config.state_dir.display();
            return Err(Problem::new(
                Code::Foreign,
                "this machine has the state of another cluster",
            )
            .next(format!("if it has left that cluster, empty {state_dir} and the data dir")));
        }
        let own = request.seats.iter().find(|seat| seat.name == config.name);
        let url = MemberUrl::new(own.map_or("", |seat| &seat.peer_url));
        let names = ports.service.peer_names().filter(|_| url.is_secure());
        let conflict = names.and_then(|names| url.why_uncovered(&names));
        match conflict.as_ref().or(request.conflict.as_ref()) {
            Some(why) => Err(refused(format!("this node can't start a restored member: {why}"))),
            None => Ok(()),
        }
    }

    async fn read_source(&self) -> Result<Source, Problem> {
        let from = &self.request.from;
        let unusable = |failure: Failure| match failure.kind {
            FailureKind::Bad => Problem::new(Code::NoSnapshot, format!("{from} can't be used"))
                .because(failure.text)
                .next("name a cluster's prefix, or a file written by `etcdctl snapshot save`"),
            FailureKind::Unavailable | FailureKind::NoSpace => {
                failed(failure, &format!("reading {from}"))
            }
        };
        let import = async |file: &Path| {
            let (imported, warning) =
                self.executor.snapshots.import_with_warning(file).await.map_err(unusable)?;
            Ok(Source { imported, highest: 0, warnings: Vec::from_iter(warning) })
        };
        let only_a_file = || match &self.request.snapshot {
            Some(_) => Err(Problem::new(
                Code::Usage,
                format!("--snapshot needs a cluster, and {from} has none"),
            )),
            None => Ok(()),
        };
        let Some(other) = &self.other else {
            only_a_file()?;
            return import(Path::new(from)).await;
        };
        let prefix = &other.config.prefix;
        let is_file = async || matches!(other.ports.store.tail(prefix, 1).await, Ok(Some(_)));
        let catalog = match SnapshotCatalog::of_bucket(other.clone()).await {
            Ok(catalog) => catalog,
            Err(_) if !prefix.is_empty() && is_file().await => None, // the role may read only this file
            Err(problem) => {
                let next = "check the name, and allow reading and listing the source";
                return Err(problem.next(next));
            }
        };
        let Some(catalog) = catalog else {
            only_a_file()?;
            if prefix.is_empty() {
                let text = "it has no cluster.json, and names no file".into();
                return Err(unusable(Failure { kind: FailureKind::Bad, text }));
            }
            let file = other.snapshots.download_foreign(prefix).await.map_err(unusable)?;
            return import(file.path()).await;
        };
        let (manifest, highest, warnings) =
            catalog.find_for_new_cluster(self.request.snapshot.as_deref()).await?;
        (self.notices)(&format!("using {}", manifest.key()));
        let file = catalog.download(&manifest).await?;
        let next = "run `requorum save` in that cluster, or name another snapshot with --snapshot";
        let source = import(file.verified.path()).await.map_err(|problem| {
            if problem.code == Code::NoSnapshot { problem.next(next) } else { problem }
        })?;
        Ok(Source { highest, warnings, ..source })
    }

    /// Stores all that the agents need. Returns this host's uid, and that of the host that was first.
    async fn found(
        &self,
        imported: &ImportedFile,
        highest: u64,
    ) -> Result<(String, String), Problem> {
        let (executor, request) = (&self.executor, &self.request);
        let random = || uuid::Uuid::new_v4().simple().to_string().split_off(16);
        let (uid, seats, snapshots) = (random(), &request.seats, &executor.snapshots);
        let cluster = EffectContext { uid: Some(uid.clone()), seat_id: None };
        let call = async |effect: Effect, what: &str| {
            succeeded(executor.perform(&cluster, &effect).await, what)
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
        let origin = self.origin();
        origin.write(executor, &uid).await?;
        let OriginFile { from, snapshot } = origin;
        plan.because =
            format!("a new cluster from {from} ({snapshot}), asked for by {}", request.by);
        plan.because.extend(request.because.as_ref().map(|why| format!(": {why}")));
        let what = "writing the plan";
        let Outcome::PlanWritten(pin) =
            call(DataEffect::PutPlan(plan.clone().into()).into(), what).await?
        else {
            return Err(unknown(what));
        };
        let record =
            change::genesis_from(&ClusterRecord::new(uid.clone(), seats.clone()), &plan, &pin);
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
    async fn follow(&self, uid: String, digest: Option<Digest>) -> Result<NewClusterPlan, Problem> {
        let (executor, settings) = (&self.executor, &self.request);
        let taken = |why: &str| {
            Problem::new(
            Code::Foreign,
            format!("{} already has a cluster", StoreUrl::new(&settings.bucket, &executor.config.prefix)),
        )
        .because(why)
        .next("use the first host's settings and source, or a new ETCDADM_CLUSTER_SNAPSHOTS_S3_URI")
        };
        let ctrl = read_cluster_record(executor, uid.clone()).await?;
        let pin =
            ctrl.filter(|ctrl| ctrl.inc == 1 && !ctrl.began_empty()).and_then(|ctrl| ctrl.plan);
        let pin =
            pin.ok_or_else(|| taken("it was not begun by this command, or was restored since"))?;
        let first = OriginFile::read(executor, &uid).await?;
        let plan = read_plan(executor, &uid, pin).await?;
        if members(&plan.seats) != members(&settings.seats) {
            return Err(taken(&format!("its members are {}", members(&plan.seats))));
        }
        // A source that is still saved to has another latest snapshot by now. A local path says nothing about the file.
        let is_same_name =
            first.is_some_and(|it| it == self.origin() && StoreUrl::parse(&it.from).is_some());
        let pinned = plan.source.object.as_ref().map(|object| object.sha256);
        let digest = match digest {
            _ if is_same_name => pinned,
            Some(_) => digest,
            None => Some(self.read_source().await?.imported.sha256),
        };
        if digest != pinned {
            return Err(taken(&format!("it begins with another snapshot: {}", plan.because)));
        }
        let machine = &executor.ports.machine;
        if !fit::has_joined(
            &machine.data().await,
            &machine.memory().await.unwrap_or_default(),
            &plan,
        ) {
            self.check_node(Some(&uid)).await?;
        }
        Ok(NewClusterPlan {
            source: None,
            revision: plan.source.revision,
            warnings: vec![SOURCE_RUNS_ON.into()],
        })
    }
}

fn refused(sentence: impl Into<String>) -> Problem {
    Problem::new(Code::Refused, sentence)
}

/// The members as `ETCD_INITIAL_CLUSTER` lists them.
pub fn members(seats: &[Seat]) -> String {
    Vec::from_iter(seats.iter().map(|seat| format!("{}={}", seat.name, seat.peer_url))).join(",")
}

impl SnapshotCatalog {
    /// The snapshot to begin with, the highest revision that this cluster is known to have had, and warnings about the choice.
    pub async fn find_for_new_cluster(
        &self,
        name: Option<&str>,
    ) -> Result<(Manifest, u64, Vec<String>), Problem> {
        let (manifest, passed) = self.find_complete(name).await?;
        refuse_newer_doubtful(self, &manifest, name).await?;
        let newest = self.manifests(self.ctrl.inc, 1).await?.0.pop();
        let highest = newest.map_or(0, |newest| newest.revision);
        let found = self.executor.cluster_in_bucket().await;
        let found = found.map_err(|failure| failed(failure, "looking for the cluster"))?;
        let later =
            found.and_then(|(_, incs)| incs.first().copied()).filter(|it| *it > manifest.inc);
        // A restored cluster serves clients before it has a snapshot, and perhaps before its source is uploaded.
        let plans = match later {
            Some(inc) => each_plan(&self.executor, &self.uid, inc).await?,
            None => Vec::new(),
        };
        let damage = plans.iter().find_map(|it| it.as_ref().err()).map(Problem::clause);
        let plans = Vec::from_iter(plans.into_iter().flatten());
        let highest = plans.iter().map(|(_, it)| it.source.revision).fold(highest, u64::max);
        let served = plans.iter().map(|(_, it)| it.agreed_revision()).fold(highest, u64::max);
        let warnings = [
            manifest.doubt.map(|doubt| format!("the snapshot is doubtful: {}", doubt.sentence())),
            (highest > manifest.revision).then(|| {
                format!(
                    "the source has reached revision {highest}; the writes after {} are left out",
                    manifest.revision
                )
            }),
            damage.map(|why| {
                format!("revisions of the source may be used again, so restart its clients: {why}")
            }),
            (passed > 0).then(|| format!("{passed} newer snapshots are incomplete or unusable")),
            later
                .map(|_| "the source was restored or rolled back since, or was about to be".into()),
        ];
        Ok((manifest, served, warnings.into_iter().flatten().collect()))
    }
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
