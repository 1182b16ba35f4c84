//! Decides whether an operator stopped etcd's unit, by what systemd reports about the unit and its dependencies.
//!
//! The agent asks at two times: while the unit ends (`ExecStopPost`), and at each later observation. In doubt
//! the answer is "an operator", because people notice an etcd that stays down, but perhaps not one that
//! starts against their will.

use crate::time::Span;
use alloc::vec::Vec;

/// How long before etcd a dependency may exit and still count as the cause of etcd's stop.
const SAME_TIME: Span = Span::seconds(2);

/// What systemd reports about a unit that ends or has ended. The rules were measured with systemd 252.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitExit {
    /// The unit's queued job.
    pub job: UnitJob,
    /// How its last run ended.
    pub result: UnitResult,
    /// It is inactive, and not failed.
    pub is_inactive: bool,
    /// All `Condition...=` lines of the unit held at its last start.
    pub conditions_held: bool,
    /// An agent had recorded that it would stop this run.
    pub by_agent: bool,
    /// The unit's dependencies; `None` if unknown.
    pub required_units: Option<Vec<RequiredUnit>>,
}

/// A queued job of a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitJob {
    /// There is none.
    None,
    /// It shall stop and stay stopped.
    Stop,
    /// Any other job, such as a start.
    Other,
}

/// How a run of a unit ended (systemd.exec(5), SERVICE_RESULT).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitResult {
    /// It stopped when it was asked to, or it never ran.
    Success,
    /// It was asked to stop and had to be killed.
    Timeout,
    /// Its gate refused the start.
    ExecCondition,
    /// It ended by itself.
    Failure,
}

/// A dependency of etcd's unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequiredUnit {
    /// It ended without a failure.
    pub is_inactive: bool,
    /// It failed.
    pub has_failed: bool,
    /// It ended after etcd's unit had started.
    pub ended_since: bool,
    /// How long before etcd's unit this dependency exited; zero if it exited later.
    pub ended_before: Span,
    /// etcd's unit names it in `BindsTo=`.
    pub is_bound: bool,
    /// It needs etcd's unit as well. kube-aws has such units.
    pub is_mutual: bool,
}

impl RequiredUnit {
    /// Whether systemd stopped etcd's unit because of this dependency. The job then looks like an operator's. If both
    /// units need each other, this one also ends when an operator stops etcd, so only its failure counts.
    fn stopped_etcd(&self) -> bool {
        self.could_stop_etcd() && (self.has_failed || self.is_inactive && !self.is_mutual)
    }

    /// Whether this dependency's exit could have stopped etcd. When a unit in `BindsTo=` exits, systemd stops etcd, but
    /// only after etcd's own dependents. Any other dependency, such as one that prepares a disk, may exit while etcd
    /// keeps running; only an explicit stop of it stops both, at the same time.
    fn could_stop_etcd(&self) -> bool {
        self.ended_since && (self.is_bound || self.ended_before < SAME_TIME)
    }
}

impl UnitExit {
    /// Whether an operator stopped the unit, so that it must stay stopped.
    pub fn is_operator_stop(&self) -> bool {
        let asked = match (self.job, self.result) {
            // a unit that exited by itself also gets a stop job, if its exit stops one of its dependencies
            (UnitJob::Stop, UnitResult::Success | UnitResult::Timeout) => true,
            // The unit exited by itself and was stopped before its automatic restart, so no `ExecStopPost` runs. If
            // systemd had given up restarting it, the unit would be failed, not inactive.
            (UnitJob::None, UnitResult::Failure | UnitResult::Timeout) => {
                self.is_inactive && self.conditions_held
            }
            (UnitJob::Stop, UnitResult::ExecCondition | UnitResult::Failure)
            | (UnitJob::None, UnitResult::Success | UnitResult::ExecCondition)
            | (UnitJob::Other, _) => false,
        };
        let company = self.required_units.iter().flatten();
        asked && !self.by_agent && !company.into_iter().any(RequiredUnit::stopped_etcd)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    /// `systemctl stop`, as `ExecStopPost` reads it.
    fn stopped() -> UnitExit {
        UnitExit {
            job: UnitJob::Stop,
            result: UnitResult::Success,
            is_inactive: false,
            conditions_held: true,
            by_agent: false,
            required_units: Some(Vec::new()),
        }
    }

    /// `systemctl stop` between a crash and the automatic restart, as it is read later.
    fn stopped_before_its_restart() -> UnitExit {
        UnitExit { job: UnitJob::None, result: UnitResult::Failure, is_inactive: true, ..stopped() }
    }

    #[test]
    fn only_an_operators_stop_counts_as_one() {
        let cases = [
            (true, "it was stopped", stopped()),
            (true, "and had to be killed", UnitExit { result: UnitResult::Timeout, ..stopped() }),
            (
                false,
                "it crashed, and is to start again",
                UnitExit { job: UnitJob::None, result: UnitResult::Failure, ..stopped() },
            ),
            (
                false,
                "it crashed, and another unit ends because of that",
                UnitExit { result: UnitResult::Failure, ..stopped() },
            ),
            (false, "it is restarted", UnitExit { job: UnitJob::Other, ..stopped() }),
            (true, "it was stopped before its automatic restart", stopped_before_its_restart()),
            (
                false,
                "systemd gave it up",
                UnitExit { is_inactive: false, ..stopped_before_its_restart() },
            ),
            (
                false,
                "a mount that it needs is missing",
                UnitExit { conditions_held: false, ..stopped_before_its_restart() },
            ),
            (
                false,
                "its gate refused the start",
                UnitExit { result: UnitResult::ExecCondition, ..stopped_before_its_restart() },
            ),
            (
                false,
                "it has not run since the machine booted",
                UnitExit { result: UnitResult::Success, ..stopped_before_its_restart() },
            ),
        ];
        for (operators, what, ending) in cases {
            assert_eq!(ending.is_operator_stop(), operators, "{what}: {ending:?}");
            assert!(
                !UnitExit { by_agent: true, ..ending }.is_operator_stop(),
                "{what}: by an agent"
            );
        }
    }

    #[test]
    fn a_unit_that_ends_because_of_another_was_not_stopped_by_an_operator() {
        let ends = RequiredUnit {
            is_inactive: true,
            has_failed: false,
            ended_since: true,
            ended_before: Span(0),
            is_bound: false,
            is_mutual: false,
        };
        let fails = RequiredUnit { is_inactive: false, has_failed: true, ..ends };
        let cases = [
            (false, "one that it needs was stopped", ends),
            (false, "one that it needs failed", fails),
            (true, "that was before etcd started", RequiredUnit { ended_since: false, ..ends }),
            (true, "etcd went on after that", RequiredUnit { ended_before: Span(5_000), ..ends }),
            (
                false,
                "etcd was bound to it",
                RequiredUnit { ended_before: Span(5_000), is_bound: true, ..ends },
            ),
            (true, "a mutual one ended with it", RequiredUnit { is_mutual: true, ..ends }),
            (false, "a mutual one failed", RequiredUnit { is_mutual: true, ..fails }),
            (true, "the other unit runs", RequiredUnit { is_inactive: false, ..ends }),
        ];
        for ending in [stopped(), stopped_before_its_restart()] {
            for (operators, what, companion) in cases {
                let company = Some(vec![companion]);
                let ending = UnitExit { required_units: company, ..ending.clone() };
                assert_eq!(ending.is_operator_stop(), operators, "{what}: {ending:?}");
            }
            assert!(
                UnitExit { required_units: None, ..ending }.is_operator_stop(),
                "in doubt it was an operator"
            );
        }
    }
}
