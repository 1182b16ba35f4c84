//! Looks at this node for its report: free space, the last rehearsal, certificates that have expired, and the gate.

use super::task::{BackgroundTask, lasting};
use crate::report::{rehearsed, units::moment};
use protocol::reason::{Reason, ReasonCode};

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
    task.executor.reports.lock().local_reasons = reason.into_iter().chain(gate).collect();
    let rehearsal = rehearsed::read(&task.executor.config.state_dir);
    let free = task.executor.ports.snapshots.free_space();
    let disk = &mut task.executor.reports.lock().disk;
    disk.free = free;
    disk.rehearsed = rehearsal.as_ref().map(|rehearsal| rehearsal.when);
    disk.rehearsal_failure = rehearsal.and_then(|rehearsal| rehearsal.failure);
}
