//! Finds the configurations that the fences must block (`docs/protocol.md#active-configurations`).
//!
//! etcd may use other voters than those on record, because a membership change may be under way or may have been made
//! by hand. So every configuration counts that is recorded, intended or found in the log of a fenced member. The
//! exception: a log of a member that was away for long names voters that were replaced since, and nobody can fence
//! those any more. Such a configuration is left out once another log proves that it is superseded.
//!
//! Claims: K1 a recorded or intended configuration always counts. K2 A configuration in a log counts unless another log
//! proves that it is superseded. K3 In a superseded configuration, no member can be elected, and nothing can be
//! committed that the other log does not have.

use crate::{
    cluster::{MemberId, ids_of},
    mutant::{self, Mutant},
    observation::LogSummary,
    registry::ClusterRecord,
};
use alloc::{collections::BTreeSet, vec::Vec};

/// The configurations that must be blocked.
pub(crate) struct Closure<'a> {
    /// The configurations that may be active, as sorted ids.
    pub(crate) active: BTreeSet<Vec<MemberId>>,
    logs: Vec<&'a LogSummary>,
    /// The log that proves which configurations are superseded, if there is one.
    latest: Option<&'a LogSummary>,
}

impl<'a> Closure<'a> {
    /// `logs`: all known logs. `kept`: those that still exist. Only these can prove that a configuration is superseded,
    /// because they must contain what was committed with it. One pass is enough: configurations lead to no further
    /// logs.
    pub(crate) fn of(
        ctrl: &ClusterRecord,
        logs: Vec<&'a LogSummary>,
        kept: &[&'a LogSummary],
    ) -> Self {
        let intended = ctrl.intent.iter().map(|intent| ids_of(intent));
        let mut active: BTreeSet<Vec<MemberId>> =
            core::iter::once(ids_of(&ctrl.members)).chain(intended).collect();
        let latest = latest(&active, kept);
        let mut closure = Self { active: BTreeSet::new(), logs, latest };
        for log in closure.logs.iter().filter(|_| !mutant::is(Mutant::ClosureOff)) {
            let shown = log.configs.iter().filter(|config| !closure.is_over(log, config));
            let shown = shown.filter(|it| !mutant::is(Mutant::SealAssumed) || **it == log.in_force);
            active.extend(shown.cloned());
        }
        active.retain(|config| !config.is_empty());
        closure.active = active;
        closure
    }

    /// K3: whether this configuration of `log` is superseded: it is not among the last two that the latest log knows to
    /// be committed, and its index is not above that log's commit index.
    pub(crate) fn is_over(&self, log: &LogSummary, config: &Vec<MemberId>) -> bool {
        let Some(latest) = self.latest.filter(|latest| !latest.configs.contains(config)) else {
            return false;
        };
        log.index_of_config(config).is_some_and(|place| place <= latest.commit)
    }

    /// Whether the member is a voter in any configuration that is recorded, intended or in a log, even a superseded
    /// one.
    pub(crate) fn names(&self, id: MemberId) -> bool {
        let shown = self.logs.iter().flat_map(|log| log.configs.iter());
        self.active.iter().chain(shown).any(|config| config.contains(&id))
    }
}

/// The log with the highest commit index, among those that show the last two committed configurations and use
/// a recorded or intended one. Logs that use another one are left out, because etcd also logs a membership
/// change that it refuses when it applies it.
fn latest<'a>(
    recorded: &BTreeSet<Vec<MemberId>>,
    logs: &[&'a LogSummary],
) -> Option<&'a LogSummary> {
    let telling =
        logs.iter().copied().filter(|log| log.settled && recorded.contains(&log.in_force));
    telling.max_by_key(|log| log.commit)
}
