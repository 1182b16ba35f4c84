//! Runs the checks of the backups that the coordinator asks for (docs/protocol/checks.md), and ends any other.

use super::{
    executor::Executor,
    transfer_probe::{probe_listing, probe_transfer, probe_upload},
};
use crate::report::rehearsed::TestAnswer;
use agent_ports::{node_checks::NodeChecks, rehearser::Rehearser};
use futures_util::{FutureExt as _, TryFutureExt as _, future::join_all};
use protocol::{
    checks::{Check, CheckKind, CheckResult, Fault, PeerPort},
    cluster::SeatId,
};
use std::{sync::Arc, time::Duration};
use tokio::{
    task::{AbortHandle, JoinSet},
    time::timeout,
};

/// How long a look or a listing may take.
const LOOK_TIMEOUT: Duration = Duration::from_mins(2);
/// How long a connection to another node may take: two lost packets.
const LINK_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a test may take. It gets little of a busy machine, and 8 GB take hours at the lowest rate of a download.
const TEST_TIMEOUT: Duration = Duration::from_hours(4);

pub(super) struct Checker {
    /// `None` in an observer.
    rehearser: Option<Arc<dyn Rehearser>>,
    node_checks: Option<Arc<dyn NodeChecks>>,
    running: Vec<(Check, AbortHandle)>,
    tasks: JoinSet<CheckResult>,
}

impl Checker {
    pub(super) fn new(
        rehearser: Option<Arc<dyn Rehearser>>,
        node_checks: Option<Arc<dyn NodeChecks>>,
    ) -> Self {
        Self { rehearser, node_checks, running: Vec::new(), tasks: JoinSet::new() }
    }

    pub(super) fn follow<'a>(
        &mut self,
        wanted: impl Iterator<Item = &'a Check> + Clone,
        executor: &Executor,
        uid: &str,
    ) {
        let Some(rehearser) = &self.rehearser else { return };
        for (check, task) in
            self.running.extract_if(.., |(check, _)| wanted.clone().all(|it| it != check))
        {
            task.abort();
            if check.is_test() {
                tracing::info!(
                    "ends the test of a restore: the cluster has changed, or an operator's check has failed"
                );
            }
        }
        for check in wanted {
            if self.running.iter().all(|(running, _)| running != check) {
                let (own, executor) = (check.clone(), executor.clone());
                let task = match self.node_checks.clone().filter(|_| check.is_of_readiness()) {
                    Some(node) if own.kind() == CheckKind::Links => {
                        self.tasks.spawn(try_links(own, node))
                    }
                    Some(node) => self.tasks.spawn(try_node(own.kind(), executor, node)),
                    None => self.tasks.spawn(run(own, executor, uid.into(), Arc::clone(rehearser))),
                };
                self.running.push((check.clone(), task));
            }
        }
    }

    /// Waits until a running check ends; `None` if there is none.
    pub(super) async fn ended(&mut self) -> Option<(Check, CheckResult)> {
        loop {
            if let Ok((id, result)) = self.tasks.join_next_with_id().await?
                && let Some(at) = self.running.iter().position(|(_, task)| task.id() == id)
            {
                return Some((self.running.swap_remove(at).0, result));
            }
        }
    }
}

async fn run(
    check: Check,
    executor: Executor,
    uid: String,
    rehearser: Arc<dyn Rehearser>,
) -> CheckResult {
    let limit = if check.is_test() { TEST_TIMEOUT } else { LOOK_TIMEOUT };
    let work = async {
        if let CheckKind::List(inc) = check.kind() {
            let listed = executor.snapshots.manifests(&uid, inc, &[]).await;
            listed.map_or_else(|failure| unable(failure.text), CheckResult::Listed)
        } else if check.is_test() {
            test(&executor, &*rehearser, &check).await
        } else {
            look(&executor, &uid, &check).await
        }
    };
    let late = |_| unable(format!("it did not end within {} minutes", limit.as_secs() / 60));
    timeout(limit, work).await.unwrap_or_else(late)
}

async fn try_node(kind: CheckKind, executor: Executor, node: Arc<dyn NodeChecks>) -> CheckResult {
    let (store, prefix) = (&*executor.ports.store, &executor.config.prefix);
    let unable = |why| format!("it may be unable to save or fetch a snapshot: {why}");
    let passed = |tried: Result<(), _>| tried.map(|()| CheckResult::Passed).map_err(unable);
    let (what, tried) = if kind == CheckKind::Upload {
        ("a write to the bucket", probe_upload(store, prefix).map(passed).boxed())
    } else if kind == CheckKind::Listing {
        ("a listing of the bucket", probe_listing(store, prefix).map(passed).boxed())
    } else if kind == CheckKind::Transfer {
        let tried = probe_transfer(store, prefix, &executor.config.instance.0);
        ("the transfer of a large object to the bucket and back", tried.map(passed).boxed())
    } else {
        let tried = node.run().map_ok(CheckResult::Ready);
        ("the check of its disks and of etcd's programs", tried.boxed())
    };
    let limit = Duration::from_millis(kind.timeout().0);
    let late = |_| Err(format!("{what} has not ended within {} s", limit.as_secs()));
    let tried = timeout(limit, tried).await.unwrap_or_else(late);
    tried.unwrap_or_else(|why| CheckResult::Failed(Fault::Unready, None, why))
}

async fn try_links(check: Check, node: Arc<dyn NodeChecks>) -> CheckResult {
    let connect = async |(id, url): &(SeatId, String)| {
        (*id, timeout(LINK_TIMEOUT, node.connect(url)).await.unwrap_or(PeerPort::Unreached))
    };
    CheckResult::Links(join_all(check.peers().iter().map(connect)).await)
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
        let output = rehearser.test(key, check.into(), &scratch).await;
        let parse =
            |output: Vec<u8>| serde_json::from_slice(&output).map_err(|why| why.to_string());
        match output.and_then(parse) {
            Ok(TestAnswer::Passed) => {}
            Ok(TestAnswer::Verified(why)) => result = CheckResult::Verified(why),
            Ok(TestAnswer::Damaged(why)) => {
                return CheckResult::Failed(Fault::Damaged, Some(key.into()), why);
            }
            Ok(TestAnswer::Tools(why)) => return CheckResult::Failed(Fault::Tools, None, why),
            Ok(TestAnswer::Unable(why)) | Err(why) => return unable(why),
        }
    }
    result
}
