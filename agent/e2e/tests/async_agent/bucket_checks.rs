//! Checks the snapshots in the bucket whenever they change, and deletes old ones as `requorum snapshot prune`
//! does.
//!
//! * Every listed snapshot that is not doubtful can be restored by the agent's code from the objects that its
//!   manifest names, and the result is what etcd held at that revision.
//! * These objects exist as long as the manifest does.
//! * Retention deletes data that no manifest needs once it is a day old, and no other data.
//!
//! For retention an hour passes in each simulated second, so that a day passes within a scenario.

use super::{
    PREFIX,
    bucket_reader::{copy_of, list_keys, read_object},
    host::node_config,
    world::{Shared, World},
};
use agent_ports::clock::Clock;
use agent_runtime::driver::download_snapshot_file;
use protocol::{
    cluster::{Digest, SeatId},
    limits::SLOTS_MAX,
    manifest::Manifest,
    retention::{
        DataObject, GARBAGE_AFTER, RetentionPolicy,
        pruning::{BucketListing, Pruning},
    },
    snapshot_checks,
    time::Moment,
    wire::{Keys, parse_manifest, parse_plan, parse_vote},
};
use sim_stores::object_store;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

/// Seconds of retention's time per 1000 simulated milliseconds.
const RETENTION_SPEED: u64 = 3_600;
/// The start of the simulation in retention's time, as Unix time.
const RETENTION_START: u64 = 1_790_000_000;
/// Keeps few snapshots, so that old chains are deleted while newer ones are extended.
const POLICY: RetentionPolicy = RetentionPolicy {
    all: 3_600,
    hourly_for: 4 * 3_600,
    daily_for: 24 * 3_600,
    least: 2,
    most: Some(6),
};

/// What is known of the snapshots in the bucket.
#[derive(Default)]
pub(crate) struct SnapshotChecks {
    /// Whether an object was stored or deleted since the last check.
    pub(crate) changed: bool,
    /// How often each fault and each pause of a save took place.
    pub(crate) save_fault_hits: BTreeMap<String, u64>,
    /// Snapshots saved, full and incremental ones.
    pub(crate) full_snapshots: u64,
    pub(crate) packs: u64,
    /// Manifests and data objects that retention deleted.
    pub(crate) pruned_manifests: u64,
    pub(crate) pruned_data: u64,
    /// How often another agent became the saver.
    pub(crate) handovers: u64,
    /// Revision and keys that etcd held when it sent a file, by the file's digest.
    taken: BTreeMap<Digest, (u64, Vec<u64>)>,
    /// When each object was seen first, in simulated milliseconds.
    first_seen: BTreeMap<String, u64>,
    /// Manifests whose snapshots were restored.
    restored_manifests: BTreeSet<String>,
}

impl SnapshotChecks {
    /// Records the content of a file that etcd sent.
    pub(crate) fn record_file(&mut self, file: &[u8], revision: u64, keys: Vec<u64>) {
        self.taken.insert(Digest::of(file), (revision, keys));
    }

    fn age(&self, full: &str, now: u64) -> Option<u64> {
        self.first_seen.get(full).map(|first_seen| (now - first_seen) * RETENTION_SPEED / 1000)
    }
}

struct StandingClock;

impl Clock for StandingClock {
    fn now(&self) -> Moment {
        Moment(0)
    }

    fn unix(&self) -> u64 {
        RETENTION_START
    }

    fn ahead(&self) -> i64 {
        0
    }
}

/// The bucket's snapshots, read without the network.
pub(crate) struct BucketView<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) objects: &'a Arc<object_store::Store>,
    pub(crate) scratch: &'a Path,
    /// Simulated milliseconds since the start.
    pub(crate) now: u64,
}

impl BucketView<'_> {
    /// Checks new snapshots, or all of them.
    pub(crate) fn check(&self, all: bool) {
        let mut world = self.shared.lock();
        if !std::mem::take(&mut world.snapshots.changed) && !all {
            return;
        }
        if all {
            world.snapshots.restored_manifests.clear();
        }
        let Some(keys) = keys(&world) else { return };
        let there: BTreeSet<String> =
            list_keys(self.objects, &keys.under("")).into_iter().collect();
        for key in &there {
            world.snapshots.first_seen.entry(key.clone()).or_insert(self.now);
        }
        let mut breaches = Vec::new();
        for (key, manifest) in self.manifests(&keys, &there) {
            let Some(manifest) = manifest else {
                breaches.push(format!("the manifest {key} can't be read"));
                continue;
            };
            let needs = manifest.needs.iter().chain([&manifest.data]).map(|need| keys.under(need));
            let needs: BTreeSet<String> = needs.collect();
            let sound = snapshot_checks::is_trusted(&manifest, &[]);
            if let Some(gone) = needs.iter().find(|need| sound && !there.contains(*need)) {
                breaches.push(format!("{key} needs {gone}, which does not exist"));
            } else if sound && world.snapshots.restored_manifests.insert(key.clone()) {
                if !all {
                    let packs = !manifest.needs.is_empty();
                    world.snapshots.packs += u64::from(packs);
                    world.snapshots.full_snapshots += u64::from(!packs);
                }
                let restored = self.restored(&world, &manifest, needs);
                breaches.extend(restored.err().map(|why| format!("{key}: {why}")));
            }
        }
        breaches.into_iter().for_each(|breach| world.violate(breach));
    }

    /// All manifests by their full keys. `None`: it can't be parsed.
    fn manifests(&self, keys: &Keys, there: &BTreeSet<String>) -> Vec<(String, Option<Manifest>)> {
        let of = |key: &&String| keys.strip(key).is_some_and(|below| below.contains("/snap/"));
        let read = |key: &String| parse_manifest(&read_object(self.objects, key)?).ok();
        there.iter().filter(of).map(|key| (key.clone(), read(key))).collect()
    }

    /// Restores the snapshot from the `allowed` objects, and compares it with what etcd held.
    fn restored(
        &self,
        world: &World,
        manifest: &Manifest,
        allowed: BTreeSet<String>,
    ) -> Result<(), String> {
        let mut ports = world.ports.clone().ok_or("no agent was started")?;
        ports.store = Arc::new(copy_of(self.objects, allowed));
        ports.clock = Arc::new(StandingClock); // a host's clock needs the world, which is locked
        let alone = tokio::runtime::Builder::new_current_thread().enable_time().build();
        let alone = alone.map_err(|error| error.to_string())?;
        let file =
            alone.block_on(download_snapshot_file(ports, node_config(self.scratch), manifest));
        let file = file.map_err(|failure| format!("it can't be restored: {}", failure.text))?;
        let digest = Digest::of(&file);
        let held = world
            .snapshots
            .taken
            .get(&digest)
            .ok_or("no etcd sent the file that it restores to")?;
        let found = super::database::read(&file).ok_or("it restores to a damaged database")?;
        if digest != manifest.sha256 || file.len() as u64 != manifest.size {
            return Err("it restores to another file than it names".to_owned());
        }
        if found != *held || found.0 != manifest.revision {
            return Err("it restores to other keys or another revision than etcd held".to_owned());
        }
        let lost = world.history.acknowledged(manifest.cluster_id, manifest.revision);
        let lost: Vec<u64> = lost.filter(|number| !found.1.contains(number)).collect();
        let all = lost.is_empty().then_some(());
        all.ok_or_else(|| format!("it lacks acknowledged writes: {lost:?}"))
    }

    /// Deletes the snapshots that retention does not keep.
    pub(crate) fn prune(&self) {
        self.check(false);
        let mut world = self.shared.lock();
        let (Some(keys), Some(ctrl)) = (keys(&world), world.ctrl().cloned()) else { return };
        let there: BTreeSet<String> =
            list_keys(self.objects, &keys.under("")).into_iter().collect();
        let manifests: Vec<Manifest> = self
            .manifests(&keys, &there)
            .into_iter()
            .filter_map(|(_, manifest)| manifest)
            .collect();
        let now = RETENTION_START + self.now * RETENTION_SPEED / 1000;
        let age = |key: &str| world.snapshots.age(&keys.under(key), self.now);
        let below = there.iter().filter_map(|key| keys.strip(key));
        let data = below.filter(|key| key.contains("/data/"));
        let data: Vec<DataObject> =
            data.map(|key| DataObject { key: key.to_owned(), age: age(key) }).collect();
        let mut listing = BucketListing::default();
        listing.data.clone_from(&data);
        listing.ages.extend(manifests.iter().filter_map(|it| Some((it.key(), age(&it.key())?))));
        // their own times are from the hosts' clocks, which do not run at retention's speed
        listing.manifests.extend(manifests.iter().map(|it| Manifest { taken: None, ..it.clone() }));
        let read = |key: &str| read_object(self.objects, key);
        let plan =
            ctrl.plan.as_ref().and_then(|pin| parse_plan(&read(&keys.under(&pin.key))?).ok());
        let seats = (0..SLOTS_MAX).filter_map(|seat_id| u8::try_from(seat_id).ok()).map(SeatId);
        let votes =
            seats.filter_map(|seat_id| Some(parse_vote(&read(&keys.vote(seat_id))?).ok()?.vote));
        let votes = Vec::from_iter(votes.map(Arc::new));
        let Some(records) = world.history.records() else { return };
        let Ok(pruning) = Pruning::decide(listing, records, plan.as_ref(), &votes, now, &POLICY)
        else {
            return;
        };
        let pruned_manifests = BTreeSet::from_iter(pruning.obsolete());
        let garbage = pruning.garbage(&pruned_manifests);
        let left =
            Vec::from_iter(manifests.iter().filter(|it| !pruned_manifests.contains(&it.key())));
        let breach = only_garbage(&data, &left, &garbage, ctrl.inc);
        for key in pruned_manifests.iter().chain(&garbage) {
            drop(self.objects.delete(super::BUCKET, &keys.under(key)));
        }
        world.snapshots.pruned_manifests += pruned_manifests.len() as u64;
        world.snapshots.pruned_data += garbage.len() as u64;
        world.snapshots.changed = true;
        world.log(
            "",
            format!(
                "retention deletes {} manifests and {} data objects",
                pruned_manifests.len(),
                garbage.len()
            ),
        );
        breach.into_iter().for_each(|breach| world.violate(breach));
        drop(world);
        self.check(false);
    }
}

fn keys(world: &World) -> Option<Keys> {
    world.ctrl().map(|ctrl| Keys::new(PREFIX, &ctrl.uid))
}

/// Checks which data retention deletes: all that no manifest needs and that is more than a day old. If the
/// present incarnation has no trusted manifest, it deletes none.
fn only_garbage(
    data: &[DataObject],
    left: &[&Manifest],
    garbage: &[String],
    inc: u64,
) -> Option<String> {
    let needed: BTreeSet<&String> =
        left.iter().flat_map(|it| it.needs.iter().chain([&it.data])).collect();
    let old = |object: &&DataObject| object.age.is_some_and(|age| age > GARBAGE_AFTER);
    let unneeded = data.iter().filter(old).map(|object| &object.key);
    let unneeded: BTreeSet<&String> = unneeded.filter(|key| !needed.contains(key)).collect();
    let garbage: BTreeSet<&String> = garbage.iter().collect();
    let sound = left.iter().any(|it| it.inc == inc && snapshot_checks::is_trusted(it, &[]));
    if let Some(wrong) = garbage.difference(&unneeded).next() {
        return Some(format!("retention deletes {wrong}, which is needed or less than a day old"));
    }
    let stays = unneeded.difference(&garbage).next().filter(|_| sound)?;
    Some(format!("retention keeps {stays}, which is old and which no manifest needs"))
}
