//! Keeps the garbage collector of Kubernetes from deleting again what comes back
//! (`docs/reference/kube.md#the-garbage-collector`).
//!
//! It remembers the last owners that it found missing, and deletes their dependents without asking again whenever it
//! looks at one. No order of writes avoids that: it looks at an object as soon as it sees a dependent first, and with a
//! pause between the two the object's controller makes new dependents, such as empty claims.

use super::{
    encryption::key_name,
    names::Path,
    object::Spec,
    rules::{Candidates, planned},
    storage::Storage,
};
use agent_ports::keys::{KeySelection, KeyWrite, KeysError, LiveKeys};
use serde_json::json;
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{sleep, timeout};

/// The size of its `absentOwnerCache`, which no flag changes.
const REMEMBERED: usize = 500;
/// At its default rate of requests it needs 15 seconds.
const PATIENCE: Duration = Duration::from_mins(2);
const POLL: Duration = Duration::from_millis(250);
const NEWEST: u64 = 0;

pub(super) const NOTICE: &str = "the garbage collector may remember owners of these objects as deleted. A temporary Lease \
                                 in kube-system first makes it forget them, which takes about 15 seconds";

/// Whether it may look at a planned object that has an owner, or would destroy data if it did.
pub(super) fn may_delete(candidates: &Candidates) -> bool {
    let owners = planned(candidates).flat_map(|(_, it)| &it.owners);
    let owners = BTreeSet::from_iter(owners.map(|it| &*it.uid));
    planned(candidates).any(|(key, it)| match it.owners.len() {
        0 => false,
        // An operator may create dependents before the collector watches their owner's kind.
        1 if Path::of(key).definition().is_some() => true,
        1 => owners.contains(&*it.uid) || matches!(it.spec.as_deref(), Some(Spec::Claim { .. })),
        _ => true,
    })
}

/// Fills its memory with owners that never existed. It deletes their one dependent only after it has missed them all,
/// so the end of that object is the proof, and a killed command leaves nothing behind.
///
/// # Errors
/// Why it may still remember.
pub(super) async fn make_forget(live: &dyn LiveKeys, storage: &Storage) -> Result<(), String> {
    let (folder, id) = (format!("{}leases/kube-system/", storage.prefix), uuid::Uuid::new_v4());
    let name = format!("requorum-undelete-{id}");
    let owners = (0..REMEMBERED).map(|at| {
        let (name, uid) = (format!("{name}-{at}"), uuid::Uuid::new_v4().to_string());
        json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "name": name, "uid": uid })
    });
    let metadata = json!({
        "name": name, "namespace": "kube-system", "uid": id.to_string(), "ownerReferences": Vec::from_iter(owners),
    });
    let lease =
        json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata });
    let write = KeyWrite {
        key: format!("{folder}{name}").into(),
        value: lease.to_string().into(),
        over: 0,
    };
    let collected = async {
        // A value that the API server can't read would make each list of Leases fail.
        let Some(other) = live.list(&KeySelection::below(folder.as_bytes()), NEWEST).await?.pop()
        else {
            return Ok(Err("kube-system has no Lease, so no API server seems to run"));
        };
        let reads_plain = match storage.encryption {
            Some(_) if !storage.can_read(&write.key, &write.value) => false,
            Some(_) if storage.can_read(&other.key, &live.value(&other, NEWEST).await?) => true,
            _ => key_name(&live.value(&other, NEWEST).await?).is_none(),
        };
        if !reads_plain {
            return Ok(Err("the API server may not read a Lease that is not encrypted"));
        }
        live.write(std::slice::from_ref(&write)).await?;
        while !live.list(&KeySelection::only(&write.key), NEWEST).await?.is_empty() {
            sleep(POLL).await;
        }
        Ok::<_, KeysError>(Ok(()))
    };
    let late = Ok(Err("it has not deleted the temporary Lease within 2 minutes"));
    Ok(timeout(PATIENCE, collected).await.unwrap_or(late).map_err(|why| why.to_string())??)
}
