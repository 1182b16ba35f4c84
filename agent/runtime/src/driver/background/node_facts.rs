//! Looks at this node for its report: free space, keys, the last rehearsal, expired certificates, the gate and the bundle.

use super::task::{BackgroundTask, lasting};
use crate::report::{rehearsed, units::moment};
use protocol::{
    checks::CheckInput,
    reason::{Reason, ReasonCode},
};

pub(super) async fn run(task: BackgroundTask) {
    loop {
        let looked = task.on_disk(|task| {
            look(task);
            Ok(())
        });
        drop(looked.await); // it fails only if the agent is ending
        tokio::time::sleep(lasting(task.settings.timers.vote)).await;
    }
}

/// Without a quorum, kubeadm's configuration can't be read, and the operator has more urgent work.
fn unsaved_bundle(task: &BackgroundTask) -> Option<Reason> {
    task.executor.checks()?.spare_voters?;
    task.executor.reports.lock().bundle_failure.as_deref().map(Reason::unsaved_bundle)
}

fn look(task: &BackgroundTask) {
    let mut expired = task.settings.certificates.expiries();
    expired.retain(|(_, end)| *end < task.unix());
    let files =
        expired.iter().map(|(file, end)| format!("{} expired on {}", file.display(), moment(*end)));
    let text = format!(
        "{}: renew it; etcd and the agent read it without a restart",
        files.collect::<Vec<_>>().join(", ")
    );
    let reason = (!expired.is_empty()).then(|| Reason::new(ReasonCode::CertificateExpired, text));
    let gate = task.executor.ports.service.missing_gate();
    let gate = gate.map(|why| Reason::new(ReasonCode::GateMissing, why));
    let bundle = unsaved_bundle(task);
    task.executor.reports.lock().local_reasons =
        reason.into_iter().chain(gate).chain(bundle).collect();
    let keys = &task.executor.config.snapshot_keys;
    let is_usable = keys.reload().is_ok(); // a change begins a look, which reports the cause
    let rehearsal = rehearsed::read(&task.executor.config.state_dir);
    let mut inputs = rehearsed::by_hand(&task.executor.config.state_dir);
    inputs.push(CheckInput::Keys(keys.fingerprints().with_file(is_usable)));
    let free = task.executor.ports.snapshots.free_space();
    let shared = &mut *task.executor.reports.lock();
    (shared.check_inputs, shared.disk.free) = (inputs, free);
    shared.disk.rehearsed = rehearsal.as_ref().map(|it| it.when);
    shared.disk.rehearsal_failure = rehearsal.and_then(|it| it.failure);
}
