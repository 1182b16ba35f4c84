//! Performs one effect and returns its outcome.
//!
//! Each effect has a time limit. If it takes longer, the outcome is `Unavailable`, which means unknown:
//! the coordinator observes again. Effects are idempotent, so performing one twice costs only time.

use crate::driver::{
    executor::Executor,
    failures::{EffectResult, unavailable},
    snapshot::failure::{DataFailure, DataResult},
};
use protocol::{
    cluster::{Instance, SeatId},
    registry::RecordChange,
    turn::{DataEffect, DraftEffect, Effect, Failure, Lane, Outcome, TableEffect},
};
use std::time::Duration;

/// The cluster and the seat that effects are performed for, as far as they are known.
#[derive(Clone, Debug, Default)]
pub struct EffectContext {
    /// The cluster's uid.
    pub uid: Option<String>,
    /// The seat of this agent.
    pub seat_id: Option<SeatId>,
}

/// The lowest rate, in bytes per second, at which a snapshot is saved, downloaded or restored. The smallest EC2
/// instances are guaranteed four times as much (t4g.nano: 32 Mbit/s). Each try begins with the first byte, so
/// with a fixed time limit a large snapshot could never be saved or restored.
const LOWEST_RATE: u64 = 1_000_000;

/// How long an effect that moves `size` bytes may take. These limits are above those of the ports.
const fn deadline(lane: Lane, size: u64) -> Duration {
    let seconds = match lane {
        Lane::LockTable | Lane::Votes | Lane::Etcd | Lane::Cloud => 15,
        Lane::Observe => 10,
        Lane::Machine => 60,
        Lane::Data | Lane::Draft => 1800,
    };
    Duration::from_secs(seconds + size / LOWEST_RATE)
}

/// The size of the snapshot or database that an effect moves.
#[expect(clippy::wildcard_enum_match_arm, reason = "`dispatch` names every effect once")]
async fn size_of_data(executor: &Executor, effect: &Effect) -> u64 {
    match effect {
        Effect::Data(DataEffect::Verify(source)) => source.size,
        Effect::Data(DataEffect::UploadLocal(manifest)) => manifest.size,
        Effect::Data(DataEffect::Restore { plan, .. })
        | Effect::Draft(DraftEffect::Prepare(plan)) => plan.source.size,
        Effect::Data(
            DataEffect::Save(_)
            | DataEffect::SalvageCopy { .. }
            | DataEffect::SalvageRunning { .. }
            | DataEffect::SalvageDiverged { .. }
            | DataEffect::OpenCopy,
        ) => {
            let data = executor.ports.machine.data();
            let data = tokio::time::timeout(deadline(Lane::Observe, 0), data).await;
            data.map_or(0, |data| data.size)
        }
        _ => 0,
    }
}

impl Executor {
    /// Performs `effect` within its time limit.
    pub async fn perform(&self, context: &EffectContext, effect: &Effect) -> Outcome {
        let bound = deadline(effect.lane(), size_of_data(self, effect).await);
        let done = tokio::time::timeout(bound, self.dispatch(context, effect)).await;
        let stores = [(Lane::LockTable, " from the lock table"), (Lane::Votes, " from the bucket")];
        let from = stores.iter().find(|(lane, _)| *lane == effect.lane()).map_or("", |it| it.1);
        let done = done.unwrap_or_else(|_| {
            Err(unavailable(format!("no answer{from} within {} s", bound.as_secs())))
        });
        done.unwrap_or_else(|failure| {
            tracing::warn!(effect = effect.name(), kind = ?failure.kind, "{}", failure.text);
            Outcome::Failed(failure)
        })
    }

    async fn dispatch(&self, context: &EffectContext, effect: &Effect) -> EffectResult {
        let uid = uid_of(effect).or(context.uid.as_deref()).unwrap_or_default();
        // Only these lanes write to the disk of etcd's data, which the advice is about.
        let advised = |failure| self.snapshots.with_advice(failure);
        match effect {
            Effect::Table(effect) => match effect {
                TableEffect::ProbeStores => self.probe_stores().await,
                TableEffect::Discover => self.discover(context.uid.as_deref()).await,
                TableEffect::CreateCluster(cluster) => self.create_cluster(cluster).await,
                TableEffect::ReadRecords => {
                    Ok(Outcome::Records(self.read_table(uid).await?.into()))
                }
                TableEffect::Write(change) => self.write(uid, change).await,
            },
            Effect::ReadVotes => self.exchange_votes(uid, None, None).await,
            Effect::ExchangeVotes(vote, checks) => {
                self.exchange_votes(uid, Some(vote), checks.as_deref()).await
            }
            Effect::Observe { check_at } => self.observe(*check_at).await,
            Effect::Machine(effect) => self.change_machine(effect).await,
            Effect::Data(effect) => self.move_data(context, uid, effect).await.map_err(advised),
            Effect::Draft(effect) => self.work_on_draft(uid, effect).await.map_err(advised),
            Effect::Etcd(effect) => self.change_etcd(effect).await,
            Effect::ReadInstanceStates(machines) => self.ask_cloud(machines).await,
        }
    }

    async fn move_data(
        &self,
        context: &EffectContext,
        uid: &str,
        effect: &DataEffect,
    ) -> DataResult {
        let snapshots = &self.snapshots;
        Ok(match effect {
            DataEffect::FetchPlan(object_ref) => self.fetch_plan(uid, object_ref).await?,
            DataEffect::PutPlan(plan) => self.put_plan(uid, plan).await?,
            DataEffect::Restore { plan, digest, keep_only } => {
                if let Some(source) = keep_only {
                    snapshots.keep_only(&source.key).await;
                }
                snapshots.restore(uid, plan, *digest).await?
            }
            DataEffect::Save(save) => snapshots.save(uid, seat(context)?, save).await?,
            &DataEffect::SalvageCopy { inc, cluster_id, is_local, takes_database } => {
                snapshots
                    .salvage(uid, seat(context)?, inc, cluster_id, is_local, takes_database)
                    .await?
            }
            &DataEffect::SalvageRunning { inc, cluster_id, is_local } => {
                snapshots.salvage_running(uid, seat(context)?, inc, cluster_id, is_local).await?
            }
            &DataEffect::SalvageDiverged { inc, cluster_id } => {
                snapshots.salvage_diverged(uid, seat(context)?, inc, cluster_id).await?
            }
            DataEffect::UploadLocal(manifest) => snapshots.upload_local(manifest).await?,
            DataEffect::OpenCopy => snapshots.open_copy().await?,
            DataEffect::ReadCatalogue { inc, pointers } => {
                Outcome::Catalogue(snapshots.manifests(uid, *inc, pointers).await?)
            }
            DataEffect::Verify(source) => match snapshots.verify(uid, source).await {
                Err(DataFailure::Damaged(object, failure)) => {
                    tracing::warn!(effect = "verify", object, "{}", failure.text);
                    Outcome::Damaged { object, failure }
                }
                verified => verified?,
            },
        })
    }

    async fn work_on_draft(&self, uid: &str, effect: &DraftEffect) -> DataResult {
        match effect {
            DraftEffect::Prepare(draft) => self.snapshots.prepare(uid, draft).await,
            DraftEffect::Discard { keep, with_local } => {
                if *with_local {
                    self.snapshots.discard_local().await;
                }
                self.snapshots.discard(*keep).await
            }
        }
    }

    async fn ask_cloud(&self, machines: &[Instance]) -> EffectResult {
        let Some(cloud) = &self.ports.cloud else {
            return Err(unavailable(
                "no cloud API is known for this machine, so machines can't be looked up",
            ));
        };
        let answer = cloud.instance_states(&self.config.instance, machines).await;
        let (states, scope) = answer.map_err(unavailable)?;
        Ok(Outcome::InstanceStates(states, scope))
    }
}

/// The first cluster record is written under a uid that the agent does not have yet.
fn uid_of(effect: &Effect) -> Option<&str> {
    let Effect::Table(TableEffect::Write(change)) = effect else { return None };
    match &*change.record {
        RecordChange::Ctrl { after, .. } => Some(&after.uid),
        RecordChange::Seat { .. } | RecordChange::Save { .. } => None,
    }
}

fn seat(context: &EffectContext) -> Result<SeatId, Failure> {
    context.seat_id.ok_or_else(|| unavailable("this agent has no seat in the cluster yet"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::fakes::FakePorts;
    use protocol::{
        cluster::{ClusterId, Digest},
        manifest::SnapshotTrigger,
        plan::Plan,
        registry::RestoreSource,
        turn::SaveRequest,
    };

    /// Each try begins with the first byte.
    #[tokio::test]
    async fn the_time_limit_grows_with_the_size_of_the_data() {
        let executor = FakePorts::new(1000).executor(); // pages of 4 KiB
        let source = RestoreSource { size: 4_096_000, ..RestoreSource::empty() };
        let plan = Plan {
            uid: "u".into(),
            inc: 2,
            attempt: 1,
            epoch: 1,
            token: "u-2".into(),
            seats: Vec::new(),
            source: source.clone(),
            fallbacks: Vec::new(),
            loss: 0,
            because: "a test".into(),
        };
        for effect in [
            Effect::Data(DataEffect::Verify(source)),
            Effect::Data(DataEffect::Restore {
                plan: Box::new(plan),
                digest: Digest::of(b"plan"),
                keep_only: None,
            }),
            Effect::Data(DataEffect::Save(Box::new(SaveRequest::whole(SnapshotTrigger::Timer, 1)))),
            Effect::Data(DataEffect::SalvageCopy {
                inc: 1,
                cluster_id: ClusterId(1),
                is_local: false,
                takes_database: false,
            }),
            Effect::Data(DataEffect::OpenCopy),
        ] {
            assert_eq!(size_of_data(&executor, &effect).await, 4_096_000, "{}", effect.name());
        }
        assert!(deadline(Lane::Data, 8 << 30) > Duration::from_hours(2));
    }
}
