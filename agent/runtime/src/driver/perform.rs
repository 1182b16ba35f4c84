//! Performs one effect and returns its outcome.
//!
//! Each effect has a time limit. If it takes longer, the outcome is `Unavailable`, which means unknown:
//! the coordinator observes again. Effects are idempotent, so performing one twice costs only time.

use crate::driver::{
    executor::Executor,
    failures::{EffectResult, unavailable},
    peers,
    snapshot::failure::{DataFailure, DataResult},
};
use protocol::{
    checks::CheckInput,
    cluster::{Instance, SeatId},
    effect::{DataEffect, DraftEffect, Effect, EtcdEffect, Lane, MachineEffect, TableEffect},
    event::{Failure, Outcome},
    extension::{Addition, Reading},
    registry::RecordChange,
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
        Effect::Data(DataEffect::Restore(plan, _)) | Effect::Draft(DraftEffect::Prepare(plan)) => {
            plan.source.size
        }
        Effect::Data(
            DataEffect::Save(_)
            | DataEffect::SalvageCopy { .. }
            | DataEffect::SalvageRunning { .. }
            | DataEffect::OpenCopy,
        ) => {
            let data = executor.ports.machine.data();
            let data = tokio::time::timeout(deadline(Lane::Observe, 0), data).await;
            data.map_or(0, |data| data.size)
        }
        _ => 0,
    }
}

/// Performs `effect` within its time limit.
pub async fn perform(executor: &Executor, context: &EffectContext, effect: &Effect) -> Outcome {
    perform_with(executor, context, effect, None).await.0
}

/// The same with the effect's addition. Also returns its reading.
pub(crate) async fn perform_with(
    executor: &Executor,
    context: &EffectContext,
    effect: &Effect,
    addition: Option<&Addition>,
) -> (Outcome, Option<Reading>) {
    let bound = deadline(effect.lane(), size_of_data(executor, effect).await);
    let done = tokio::time::timeout(bound, dispatch(executor, context, effect, addition)).await;
    let stores = [(Lane::LockTable, " from the lock table"), (Lane::Votes, " from the bucket")];
    let from = stores.iter().find(|(lane, _)| *lane == effect.lane()).map_or("", |it| it.1);
    let done = done.unwrap_or_else(|_| {
        Err(unavailable(format!("no answer{from} within {} s", bound.as_secs())))
    });
    done.unwrap_or_else(|failure| {
        tracing::warn!(effect = effect.name(), kind = ?failure.kind, "{}", failure.text);
        (Outcome::Failed(failure), None)
    })
}

async fn dispatch(
    executor: &Executor,
    context: &EffectContext,
    effect: &Effect,
    addition: Option<&Addition>,
) -> Result<(Outcome, Option<Reading>), Failure> {
    let uid = uid_of(effect).or(context.uid.as_deref()).unwrap_or_default().to_owned();
    let snapshots = &executor.snapshots;
    // the advice is about the disk of etcd's data, and other effects write at most to the root disk
    let advised = |failure| snapshots.with_advice(failure);
    let outcome = match effect {
        Effect::Table(effect) => match effect {
            TableEffect::ProbeStores => executor.probe_stores().await,
            TableEffect::Discover => executor.discover(context.uid.as_deref()).await,
            TableEffect::CreateCluster(cluster) => executor.create_cluster(cluster).await,
            TableEffect::ReadRecords => {
                let (records, added) = executor.read_table(&uid).await?;
                return Ok((Outcome::Records(records.into()), Some(Reading::Fields(added.into()))));
            }
            TableEffect::Write(change) => executor.write(&uid, change, addition).await,
        },
        Effect::ExchangeVotes(vote) => {
            let checks = if let Some(Addition::Checks(it)) = addition { Some(&**it) } else { None };
            let outcome = executor.exchange_votes(&uid, vote.as_deref(), checks).await?;
            let read = executor.reports.lock().read_checks.clone();
            let reports = CheckInput::Reports(read, executor.ports.clock.unix());
            return Ok((outcome, Some(Reading::Checks(reports))));
        }
        Effect::Observe { check_at } => return executor.observe(*check_at).await,
        Effect::Machine(effect) => change_machine(executor, effect, addition).await,
        Effect::Data(DataEffect::SalvageCopy { inc, cluster_id })
            if addition == Some(&Addition::Diverged) =>
        {
            let saved = snapshots.salvage_diverged(&uid, seat(context)?, *inc, *cluster_id).await;
            saved.map_err(|failure| advised(failure.into()))
        }
        Effect::Data(effect) => {
            move_data(executor, context, &uid, effect, addition).await.map_err(advised)
        }
        Effect::Draft(DraftEffect::Prepare(draft)) => {
            snapshots.prepare(&uid, draft).await.map_err(advised)
        }
        Effect::Draft(DraftEffect::Discard { keep }) => {
            if addition == Some(&Addition::DiscardLocal) {
                snapshots.discard_local().await;
            }
            snapshots.discard(*keep).await.map_err(advised)
        }
        Effect::Etcd(_) if addition == Some(&Addition::Seal) => {
            return Ok((executor.seal().await?, Some(Reading::Sealed)));
        }
        Effect::Etcd(EtcdEffect::Ping(urls)) if let Some(Addition::Member(member)) = addition => {
            let count = peers::count_member(&*executor.ports.etcd, urls, member).await;
            return Ok((Outcome::Answering(count), (count > 0).then_some(Reading::MemberAnswers)));
        }
        Effect::Etcd(effect) => executor.change_etcd(effect).await,
        Effect::ReadInstanceStates(machines) => return executor.ask_cloud(machines).await,
    };
    Ok((outcome?, None))
}

async fn change_machine(
    executor: &Executor,
    effect: &MachineEffect,
    addition: Option<&Addition>,
) -> EffectResult {
    if let Some(Addition::PeerCheck(check)) = addition
        && let Some(refusal) = peers::check_start(&*executor.ports.etcd, check).await
    {
        super::gate::hold_starts(&*executor.ports.machine, &refusal).await;
        return Err(unavailable(refusal));
    }
    if let Some(Addition::Hold(why)) = addition {
        executor.ports.machine.hold(why.as_deref()).await?;
    }
    executor.change_machine(effect).await
}

async fn move_data(
    executor: &Executor,
    context: &EffectContext,
    uid: &str,
    effect: &DataEffect,
    addition: Option<&Addition>,
) -> DataResult {
    let snapshots = &executor.snapshots;
    if let Some(Addition::Upload(manifest)) = addition {
        return Ok(snapshots.upload_local(manifest).await?);
    }
    if let Some(Addition::KeepOnly(source)) = addition {
        snapshots.keep_only(&source.key).await;
    }
    Ok(match effect {
        DataEffect::FetchPlan(object_ref) => executor.fetch_plan(uid, object_ref).await?,
        DataEffect::PutPlan(plan) => executor.put_plan(uid, plan).await?,
        DataEffect::Restore(plan, digest) => snapshots.restore(uid, plan, *digest).await?,
        DataEffect::Save(save) => snapshots.save(uid, seat(context)?, save).await?,
        DataEffect::SalvageCopy { inc, cluster_id } => {
            snapshots.salvage(uid, seat(context)?, *inc, *cluster_id, addition).await?
        }
        DataEffect::SalvageRunning { inc, cluster_id } => {
            snapshots.salvage_running(uid, seat(context)?, *inc, *cluster_id, addition).await?
        }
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

impl Executor {
    async fn ask_cloud(
        &self,
        machines: &[Instance],
    ) -> Result<(Outcome, Option<Reading>), Failure> {
        let Some(cloud) = &self.ports.cloud else {
            return Err(unavailable(
                "no cloud API is known for this machine, so machines can't be looked up",
            ));
        };
        let answer = cloud.instance_states_with_scope(&self.config.instance, machines).await;
        let (states, scope) = answer.map_err(unavailable)?;
        Ok((Outcome::InstanceStates(states), scope.map(Reading::CloudScope)))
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
        effect::SaveRequest,
        manifest::SnapshotTrigger,
        plan::Plan,
        registry::RestoreSource,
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
            Effect::Data(DataEffect::Restore(Box::new(plan), Digest::of(b"plan"))),
            Effect::Data(DataEffect::Save(Box::new(SaveRequest::whole(SnapshotTrigger::Timer, 1)))),
            Effect::Data(DataEffect::SalvageCopy { inc: 1, cluster_id: ClusterId(1) }),
            Effect::Data(DataEffect::OpenCopy),
        ] {
            assert_eq!(size_of_data(&executor, &effect).await, 4_096_000, "{}", effect.name());
        }
        assert!(deadline(Lane::Data, 8 << 30) > Duration::from_hours(2));
    }
}
