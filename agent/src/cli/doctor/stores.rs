//! Checks the permissions that an agent needs in the bucket, in the lock table and for EC2, by using each of
//! them.
//!
//! If a store does not answer, the result is "unknown" and not a failure. Two checks need permissions that agents can
//! do without. If those are missing, the finding says so and is "ok", so that the exit code does not change.

use super::super::{Context, agent::unproven, azure, lock::place};
use crate::{
    config::Settings,
    local::doctor::{CheckOutcome, Finding},
};
use agent_ports::{
    cloud::Cloud,
    object_store::{ObjectStore, StoreError},
    preflight::{BucketChecks, ExpiryRule},
};
use agent_runtime::{
    commands::stores::store_problem,
    driver::{
        Ports,
        store_probe::{ProbeError, probe_lock, probe_store},
        transfer_probe::{probe_listing, probe_transfer},
    },
    exit::Problem,
    report::storage::{HOW_TO_EXPIRE, OldVersions, VERSIONS_FOREVER, old_versions},
};
use protocol::{lock::LockKind, skew, wire::Keys};

/// Name of the test's object, which stays in the bucket.
const TEST_OBJECT: &str = "conditions";

pub(super) async fn check(context: &Context<'_>, settings: &Settings) -> Vec<Finding> {
    let opened = async {
        let ports = context.factory.ports(settings).await?;
        Ok::<_, Problem>((ports, context.factory.bucket(settings).await?))
    };
    let is_azure = azure::is_used(settings);
    let (cloud, name) = if is_azure { ("azure", "Azure") } else { ("aws", "AWS") };
    let (ports, bucket) = match opened.await {
        Ok(both) => both,
        Err(problem) => {
            let asked = format!("not checked: valid {name} settings are required");
            return vec![
                Finding::of(cloud, CheckOutcome::Failure, problem),
                Finding::new("stores", CheckOutcome::Unknown, asked),
            ];
        }
    };
    let proxy = settings.proxy.as_ref().map(|proxy| format!(", proxy {proxy}")).unwrap_or_default();
    let says = format!("{}{proxy}", bucket.access());
    let mut findings = vec![match bucket.has_expired() {
        true => Finding::new(cloud, CheckOutcome::Failure, says)
            .next("set new credentials, and restart the agent"),
        false => Finding::new(cloud, CheckOutcome::Ok, says),
    }];
    let (of_bucket, of_table, of_cloud) = tokio::join!(
        check_bucket(&*ports.store, &*bucket, settings),
        check_locks(&ports, settings),
        check_cloud(ports.cloud.as_deref(), settings),
    );
    // the stores' answers to the checks above showed their time
    findings.extend(skew::clock_error(ports.clock.ahead()).map(|wrong| {
        let says = format!("{wrong}: certificates and credentials may seem expired");
        Finding::new("clock", CheckOutcome::Warning, says).next(skew::CURE)
    }));
    findings.extend(of_bucket);
    findings.extend(of_table);
    findings.extend(of_cloud);
    if is_azure {
        findings.retain(|it| it.what != "uploads"); // it has none that could be aborted
    }
    findings
}

/// Checks that EC2 answers and lists this machine. Otherwise agents don't rely on it for other machines.
/// `None` if the settings say not to ask EC2.
async fn check_cloud(cloud: Option<&dyn Cloud>, settings: &Settings) -> Option<Finding> {
    Some(match cloud?.instance_states(&settings.instance, &[]).await {
        Ok(_) => Finding::new("cloud", CheckOutcome::Ok, "EC2 shows this machine as running"),
        Err(error) => {
            let says = format!("cannot query EC2 for instance states: {error}");
            let cure = "allow ec2:DescribeInstances, or set REQUORUM_CLOUD=off";
            Finding::new("cloud", CheckOutcome::Unknown, says).next(cure)
        }
    })
}

/// Checks the permissions in the bucket. Reading and writing comes first, because the check for old versions
/// needs the object that it writes.
async fn check_bucket(
    store: &dyn ObjectStore,
    bucket: &dyn BucketChecks,
    settings: &Settings,
) -> Vec<Finding> {
    let key = Keys::probe(&settings.prefix, TEST_OBJECT);
    let written = match probe_store(store, &key).await {
        Ok(()) => {
            let at = settings.store_url();
            let says = format!("{at} can be read and written, and honours conditional writes");
            Finding::new("bucket", CheckOutcome::Ok, says)
        }
        Err(error) => probe_finding("bucket", &error),
    };
    let upload = Keys::probe(&settings.prefix, "upload");
    let transfer = Keys::probe(&settings.prefix, &format!("transfer/{}", settings.instance));
    let own = format!("{}.doctor", settings.instance);
    let (listed, saved, aborted, transferred, versioned, lifecycle) = tokio::join!(
        check_listing(store, &settings.prefix),
        probe_transfer(store, &settings.prefix, &own),
        bucket.aborts_an_upload(&upload),
        bucket.transfers(&transfer),
        check_versions(bucket, settings, written.outcome),
        check_lifecycle(bucket, settings),
    );
    let finding = |what, done: Result<(), StoreError>, says: &str, cure: &str| match done {
        Ok(()) => Finding::new(what, CheckOutcome::Ok, says),
        Err(error @ StoreError::Forbidden(_)) => {
            store_finding(what, &error).next(azure::or(settings, azure::ALLOW, cure))
        }
        Err(error) => store_finding(what, &error),
    };
    vec![
        written,
        finding(
            "listing",
            listed,
            "objects can be listed, so a missing object can be distinguished from denied access",
            "allow s3:ListBucket on the bucket itself, without a condition",
        ),
        finding(
            "snapshots",
            saved,
            "a large object with a key like that of a snapshot can be written and read",
            "allow s3:GetObject and s3:PutObject on all objects below the prefix",
        ),
        finding(
            "uploads",
            aborted,
            "multipart uploads work and can be aborted",
            "allow s3:AbortMultipartUpload on all objects below the prefix",
        ),
        finding(
            "transfers",
            transferred,
            "objects can be uploaded in parts, read in ranges and copied inside the bucket",
            "allow s3:GetObject and s3:PutObject on all objects below the prefix",
        ),
        versioned,
        lifecycle,
    ]
}

async fn check_lifecycle(bucket: &dyn BucketChecks, settings: &Settings) -> Finding {
    let file = Keys::cluster_json(&settings.prefix);
    let folder = file.trim_end_matches("cluster.json");
    let fine = |says: &str| Finding::new("lifecycle", CheckOutcome::Ok, says);
    let unchecked = "not checked whether a rule deletes snapshots";
    let described = |ExpiryRule { id, deletes, days }: &ExpiryRule| {
        let when = days.map_or_else(|| "on a date".to_owned(), |days| format!("after {days} days"));
        format!("the rule `{id}` {} objects {when}", if *deletes { "deletes" } else { "archives" })
    };
    match bucket.lifecycle(folder).await {
        Ok(rules) if rules.is_empty() => fine("no rule deletes or archives the cluster's objects"),
        Ok(rules) => {
            let rules = rules.iter().map(described).collect::<Vec<_>>().join("; ");
            let says = format!("{rules}: a restore may need an older snapshot or plan");
            let next = format!(
                "exclude {folder} from the rule, and use `requorum snapshot prune` instead"
            );
            Finding::new("lifecycle", CheckOutcome::Warning, says).next(next)
        }
        Err(StoreError::Forbidden(_)) => fine(unchecked)
            .next("allow s3:GetLifecycleConfiguration on the bucket to enable this check"),
        Err(error) => Finding { because: Some(error.to_string()), ..fine(unchecked) },
    }
}

/// Checks that a missing object is reported as missing. Without the permission to list, S3 answers 403
/// instead of 404, and an agent could not find out that the cluster's objects are gone.
async fn check_listing(store: &dyn ObjectStore, prefix: &str) -> Result<(), StoreError> {
    store.list(&Keys::probe(prefix, TEST_OBJECT)).await?;
    probe_listing(store, prefix).await?;
    let absent = Keys::probe(prefix, &uuid::Uuid::new_v4().to_string());
    match store.get(&absent, 0).await? {
        None => Ok(()),
        Some(_) => {
            Err(StoreError::Bad("the store returned an object that was never written".to_owned()))
        }
    }
}

async fn check_versions(
    bucket: &dyn BucketChecks,
    settings: &Settings,
    written: CheckOutcome,
) -> Finding {
    if written != CheckOutcome::Ok {
        let says = "not checked, because no object could be written";
        return Finding::new("versions", CheckOutcome::Unknown, says);
    }
    let sample = Keys::probe(&settings.prefix, TEST_OBJECT);
    match bucket.keeps_versions(&sample).await {
        Ok(true)
            if old_versions(bucket, &settings.prefix, &sample).await == OldVersions::Forever =>
        {
            Finding::new("versions", CheckOutcome::Warning, VERSIONS_FOREVER).next(HOW_TO_EXPIRE)
        }
        Ok(true) => Finding::new(
            "versions",
            CheckOutcome::Ok,
            "the bucket keeps old versions of its objects",
        ),
        Ok(false) => {
            let says = "the bucket keeps no old versions: overwritten or deleted objects can't be recovered";
            let cure = format!(
                "aws s3api put-bucket-versioning --bucket {} --versioning-configuration Status=Enabled, and add \
                 the lifecycle rules from docs/reference/aws.md",
                settings.bucket
            );
            Finding::new("versions", CheckOutcome::Warning, says).next(azure::or(
                settings,
                azure::KEEP_VERSIONS,
                &cure,
            ))
        }
        Err(error) => store_finding("versions", &error),
    }
}

/// Checks the store that holds the cluster's lock table, and the other one if `REQUORUM_LOCK` names it.
async fn check_locks(ports: &Ports, settings: &Settings) -> Vec<Finding> {
    // if the bucket does not answer, its own finding says so
    let in_use = ports.registry.in_use().await.unwrap_or_else(|_| ports.registry.last_in_use());
    let mut findings = vec![check_table(ports, in_use, settings).await];
    if settings.allows_not_atomic {
        let says = "REQUORUM_LOCK_NOT_ATOMIC is allow, so the bucket is not tested as a lock";
        let next = "move the lock table to DynamoDB, then remove that setting";
        findings.push(Finding::new("lock", CheckOutcome::Warning, says).next(next));
    }
    if let Some(named) = settings.lock.filter(|named| *named != in_use) {
        findings.push(check_table(ports, named, settings).await);
        let (named, place) = (named.name(), place(in_use, settings));
        let says =
            format!("REQUORUM_LOCK is {named}, but this cluster has its lock table in {place}");
        let next = format!("requorum move-lock {named}, or set REQUORUM_LOCK={}", in_use.name());
        findings.push(Finding::new("lock", CheckOutcome::Warning, says).next(next));
    }
    findings
}

async fn check_table(ports: &Ports, kind: LockKind, settings: &Settings) -> Finding {
    let says = match kind {
        LockKind::DynamoDb => {
            format!("{} can be read and written, and honours conditional writes", settings.table)
        }
        LockKind::S3 if settings.allows_not_atomic => "the bucket holds the lock table".to_owned(),
        LockKind::S3 => {
            "the bucket can hold the lock table: only one of several concurrent writes succeeds"
                .to_owned()
        }
    };
    let locks = &ports.registry;
    let (probed, replicas) = tokio::join!(
        probe_lock(&*ports.store, &settings.prefix, locks, kind, &settings.instance),
        locks.table(kind).replicas(),
    );
    let fine = |says: String| Finding::new("table", CheckOutcome::Ok, says);
    let unchecked = format!("{says}; not checked whether it is a global table");
    match (probed, replicas) {
        (Err(error), _) => probe_finding("table", &error),
        (Ok(()), Ok(regions)) if regions.is_empty() => fine(says),
        // the probe has a shorter timeout for this request
        (Ok(()), Ok(regions)) => probe_finding("table", &ProbeError::Global { regions }),
        (Ok(()), Err(StoreError::Forbidden(_))) => {
            fine(unchecked).next("allow dynamodb:DescribeTable on the table to enable this check")
        }
        (Ok(()), Err(error)) => Finding { because: Some(error.to_string()), ..fine(unchecked) },
    }
}

fn probe_finding(what: &'static str, error: &ProbeError) -> Finding {
    match error {
        ProbeError::Broken { .. }
        | ProbeError::NotAtomic { .. }
        | ProbeError::Global { .. }
        | ProbeError::Unknown(StoreError::Unsupported(_)) => {
            Finding::of(what, CheckOutcome::Failure, unproven(error))
        }
        ProbeError::Unknown(error) => store_finding(what, error),
    }
}

fn store_finding(what: &'static str, error: &StoreError) -> Finding {
    let outcome = match error {
        StoreError::Unavailable(_) => CheckOutcome::Unknown,
        StoreError::Forbidden(_)
        | StoreError::Missing(_)
        | StoreError::Unsupported(_)
        | StoreError::Source(_)
        | StoreError::Local(_)
        | StoreError::NoSpace(_)
        | StoreError::Bad(_) => CheckOutcome::Failure,
    };
    let store = if what == "table" { "the lock table" } else { "the bucket" };
    Finding::of(what, outcome, store_problem(store, error))
}
