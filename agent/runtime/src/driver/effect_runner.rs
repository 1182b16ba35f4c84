//! Performs single effects as an agent does, but without its loop and coordinator.
//!
//! Benchmarks use it (`simulations/bench`), so that they measure the code that agents run. One runner
//! keeps state between effects as an agent does: the open chain of snapshots, for example.

use super::perform::EffectContext;
use crate::driver::executor::{Executor, NodeConfig, Ports};
use protocol::{
    cluster::SeatId,
    turn::{DataEffect, Effect, Outcome},
};

/// Performs effects for one seat of one cluster.
pub struct EffectRunner {
    executor: Executor,
    context: EffectContext,
}

impl EffectRunner {
    /// A runner for the cluster `uid` and the seat `seat_id`.
    pub fn new(ports: Ports, config: NodeConfig, uid: &str, seat_id: SeatId) -> Self {
        let context = EffectContext { uid: Some(uid.to_owned()), seat_id: Some(seat_id) };
        Self { executor: Executor::new(ports, config), context }
    }

    /// Performs one effect within the time limit of its lane.
    pub async fn run(&self, effect: &Effect) -> Outcome {
        // Callers compare with `Outcome::Ok`. Only a coordinator needs the digest, the refusal and the object.
        match (effect, self.executor.perform(&self.context, effect).await) {
            (Effect::Data(DataEffect::Restore { .. }), Outcome::Prepared { .. }) => Outcome::Ok,
            (_, Outcome::LoginRefused { min_etcd, .. }) => {
                min_etcd.map_or(Outcome::Ok, Outcome::NeedsEtcd)
            }
            (_, Outcome::Damaged { failure, .. }) => Outcome::Failed(failure),
            (_, outcome) => outcome,
        }
    }
}
