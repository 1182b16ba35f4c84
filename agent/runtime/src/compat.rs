//! Released functions that take the released effects and outcomes. See `protocol/src/compat/mod.rs`.

#![cfg_attr(clippy, deprecated = "only for programs that were written against a release")]
#![allow(deprecated)]

use crate::{
    commands::{stores, witness::WitnessCommand},
    driver::{Executor, effect_runner::EffectRunner, perform::EffectContext},
    exit::Problem,
};
use protocol::{effect::Effect, event::Outcome, extension::Addition};
use protocol::{
    observation::TableState,
    registry::{Change, ClusterRecord},
};

/// See [`Executor::perform`].
pub async fn perform(executor: &Executor, context: &EffectContext, effect: &Effect) -> Outcome {
    executor.perform(context, &effect.clone().into()).await.into()
}

/// See [`stores::succeeded`].
pub fn unless_failed(outcome: Outcome, what: &str) -> Result<Outcome, Problem> {
    stores::succeeded(outcome.into(), what).map(Outcome::from)
}

/// See [`stores::wrong_outcome`].
pub fn unexpected(outcome: &Outcome) -> Problem {
    stores::wrong_outcome(&outcome.clone().into())
}

/// See [`stores::write_record`].
pub async fn write_with(
    executor: &Executor,
    uid: &str,
    change: Change,
    addition: Option<Addition>,
) -> Result<bool, Problem> {
    let field = addition.as_ref().and_then(Addition::field).cloned();
    stores::write_record(executor, uid, change, field).await
}

impl EffectRunner {
    /// See [`Self::run`].
    pub async fn perform(&self, effect: &Effect) -> Outcome {
        self.run(&effect.clone().into()).await.into()
    }
}

impl WitnessCommand<'_> {
    /// See [`Self::plan`].
    pub async fn decide(
        self,
        executor: &Executor,
        uid: &str,
        reached: TableState,
    ) -> Result<(ClusterRecord, Change, Addition), Problem> {
        let (ctrl, change, field) = self.plan(executor, uid, reached).await?;
        Ok((ctrl, change, Addition::Field(field)))
    }
}
