//! Writes values that resemble the objects of Kubernetes: nine in ten are pods with their managed fields, in which
//! names, ids and times are random. The others are secrets, which do not compress.

use super::super::Fallible;
use etcd_client::{Client, CompactionOptions, Txn, TxnOp};
use fastrand::Rng;
use serde_json::{Value, json};

/// Writes a second, and seconds between two compactions, as in an API server.
pub(super) const WRITES: u64 = 10;
pub(super) const COMPACTION: u64 = 300;
/// Puts in one transaction while the database is filled.
const BATCH: u64 = 100;

fn key(number: u64) -> String {
    format!("/registry/pods/team-{}/app-{number}", number % 50)
}

fn hex(random: &mut Rng, digits: usize) -> String {
    (0..digits).map(|_| random.digit(16)).collect()
}

fn time(random: &mut Rng) -> String {
    let [day, hour, minute, second] = [28, 23, 59, 59].map(|most| random.u8(1..=most));
    format!("2026-11-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}

/// The names of all fields of an object, as `managedFields` lists them.
fn fields(object: &Value) -> Value {
    let named = object
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, it)| (format!("f:{name}"), fields(it)));
    let listed = object.as_array().into_iter().flatten().enumerate();
    Value::Object(named.chain(listed.map(|(at, it)| (format!("k:{at}"), fields(it)))).collect())
}

fn value(random: &mut Rng, number: u64) -> Vec<u8> {
    if number.is_multiple_of(10) {
        return std::iter::repeat_with(|| random.u8(..)).take(2000).collect();
    }
    // pods of one application have the same template
    let (app, mut template) = (number % 500, Rng::with_seed(number % 500));
    let image = format!("registry.example/app-{app}@sha256:{}", hex(&mut template, 64));
    let env = (0..template.u8(2..12))
        .map(|at| json!({"name": format!("SETTING_{at}"), "value": hex(&mut template, 12)}));
    let spec = json!({
        "containers": [{
            "name": "app", "image": image, "env": env.collect::<Vec<_>>(), "imagePullPolicy": "IfNotPresent",
            "resources": {"limits": {"memory": "512Mi"}, "requests": {"cpu": "100m", "memory": "256Mi"}},
            "terminationMessagePath": "/dev/termination-log",
            "volumeMounts": [{"name": format!("kube-api-access-{}", hex(random, 5)), "readOnly": true,
                "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"}],
        }],
        "dnsPolicy": "ClusterFirst", "nodeName": format!("node-{}", random.u16(..300)), "restartPolicy": "Always",
        "schedulerName": "default-scheduler", "serviceAccountName": format!("app-{app}"),
    });
    let conditions = ["PodScheduled", "Initialized", "ContainersReady", "Ready"]
        .map(|kind| json!({"type": kind, "status": "True", "lastTransitionTime": time(random)}));
    let status = json!({
        "phase": "Running", "conditions": conditions, "podIP": format!("10.2.{}.{}", random.u8(..), random.u8(..)),
        "containerStatuses": [{"name": "app", "imageID": image, "restartCount": random.u8(..3), "ready": true,
            "containerID": format!("containerd://{}", hex(random, 64)), "startedAt": time(random)}],
    });
    let managed = [("kube-controller-manager", &spec), ("kubelet", &status)]
        .map(|(by, part)| json!({"manager": by, "operation": "Update", "time": time(random), "fieldsV1": fields(part)}));
    let metadata = json!({
        "name": format!("app-{app}-{}", hex(random, 15)), "uid": hex(random, 32), "creationTimestamp": time(random),
        "labels": {"app.kubernetes.io/name": format!("app-{app}"), "pod-template-hash": hex(&mut template, 10)},
        "ownerReferences": [{"kind": "ReplicaSet", "uid": hex(&mut template, 32)}], "managedFields": managed,
    });
    json!({"kind": "Pod", "metadata": metadata, "spec": spec, "status": status})
        .to_string()
        .into_bytes()
}

/// A client that overwrites random objects.
pub(crate) struct Objects {
    client: Client,
    random: Rng,
    keys: u64,
    written: u64,
}

impl Objects {
    /// Fills the database to this size, and makes the writes of three compactions, so that it has free pages.
    pub(crate) async fn fill(url: &str, bytes: u64) -> Fallible<Self> {
        let client = Client::connect([url], None).await?;
        let mut objects = Self { client, random: Rng::with_seed(1), keys: 0, written: 0 };
        let history = 2 * WRITES * COMPACTION * 6000; // about what the revisions between two compactions take
        while objects.size().await? + history < bytes {
            let put = |number| TxnOp::put(key(number), value(&mut objects.random, number), None);
            let puts: Vec<TxnOp> = (objects.keys..objects.keys + BATCH).map(put).collect();
            objects.client.txn(Txn::new().and_then(puts)).await?;
            objects.keys += BATCH;
        }
        for _ in 0..3 * WRITES * COMPACTION {
            objects.write().await?;
        }
        Ok(objects)
    }

    async fn size(&mut self) -> Fallible<u64> {
        Ok(u64::try_from(self.client.status().await?.db_size())?)
    }

    /// Makes one write, and compacts up to the revision of the last compaction if it is time.
    pub(super) async fn write(&mut self) -> Fallible<()> {
        let number = self.random.u64(..self.keys);
        let put = self.client.put(key(number), value(&mut self.random, number), None).await?;
        self.written += 1;
        if self.written.is_multiple_of(WRITES * COMPACTION) {
            let revision = put.header().ok_or("an answer has no header")?.revision();
            let to = revision - i64::try_from(WRITES * COMPACTION)?;
            self.client.compact(to, Some(CompactionOptions::new())).await?;
        }
        Ok(())
    }
}
