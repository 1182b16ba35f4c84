//! Runs the check of the backups that the coordinator asks for (docs/protocol/checks.md), and ends any other.

use super::executor::Executor;
use crate::report::rehearsed::TestAnswer;
use agent_ports::rehearser::Rehearser;
use protocol::checks::{Check, CheckKind, CheckResult, Fault};
use std::{sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::timeout};

/// How long a look may take.
const LOOK_TIMEOUT: Duration = Duration::from_mins(2);
/// How long a test may take. It gets little of a busy machine, and 8 GB take hours at the lowest rate of a download.
const TEST_TIMEOUT: Duration = Duration::from_hours(4);

#[derive(Default)]
pub(super) struct Checker {
    /// `None` in an observer.
    pub(super) rehearser: Option<Arc<dyn Rehearser>>,
    running: Option<Check>,
    tasks: JoinSet<(Check, CheckResult)>,
}

impl Checker {
    pub(super) fn follow(&mut self, wanted: Option<&Check>, executor: &Executor, uid: &str) {
        let Some(rehearser) = self.rehearser.clone().filter(|_| self.running.as_ref() != wanted)
        else {
            return;
        };
        if self.running.as_ref().is_some_and(Check::is_test) {
            tracing::info!(
                "ends the test of a restore, because the state of the cluster has changed"
            );
        }
        (self.running, self.tasks) = (wanted.cloned(), JoinSet::new());
        let Some(check) = wanted.cloned() else { return };
        let (executor, uid) = (executor.clone(), uid.to_owned());
        self.tasks.spawn(async move {
            let (limit, work) = match check.is_test() {
                true => (
                    TEST_TIMEOUT,
                    timeout(TEST_TIMEOUT, test(&executor, &*rehearser, &check)).await,
                ),
                false => (LOOK_TIMEOUT, timeout(LOOK_TIMEOUT, look(&executor, &uid, &check)).await),
            };
            let late =
                |_| unable(format!("it did not end within {} minutes", limit.as_secs() / 60));
            let result = work.unwrap_or_else(late);
            (check, result)
        });
    }

    /// Waits for the running check; `None` if there is none.
    pub(super) async fn ended(&mut self) -> Option<(Check, CheckResult)> {
        let ended = self.tasks.join_next().await?.ok()?;
        self.running = None;
        Some(ended)
    }
}

const fn unable(why: String) -> CheckResult {
    CheckResult::Failed(Fault::Unable, None, why)
}

async fn look(executor: &Executor, uid: &str, check: &Check) -> CheckResult {
    for key in check.snapshots() {
        if let Err((fault, why)) = executor.snapshots.look_at(uid, key).await {
            return CheckResult::Failed(fault, Some(key.into()), why);
        }
    }
    if check.kind() == CheckKind::LookWithNode
        && let Err(why) = executor.snapshots.look_at_node().await
    {
        return unable(why);
    }
    CheckResult::Passed
}

async fn test(executor: &Executor, rehearser: &dyn Rehearser, check: &Check) -> CheckResult {
    let _work = executor.snapshots.begin_work("tests a restore", 0);
    let (scratch, mut result) = (executor.ports.snapshots.scratch(), CheckResult::Passed);
    for key in check.snapshots() {
        tracing::info!(key, "tests a restore");
        let output = rehearser.test(key, check.kind() == CheckKind::Verify, &scratch).await;
        let parse =
            |output: Vec<u8>| serde_json::from_slice(&output).map_err(|why| why.to_string());
        match output.and_then(parse) {
            Ok(TestAnswer::Passed) => {}
            Ok(TestAnswer::Verified(why)) => result = CheckResult::Verified(why),
            Ok(TestAnswer::Damaged(why)) => {
                return CheckResult::Failed(Fault::Damaged, Some(key.into()), why);
            }
            Ok(TestAnswer::Unable(why)) | Err(why) => return unable(why),
        }
    }
    result
}
