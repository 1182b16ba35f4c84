//! Keeps the agents of a kubeadm control plane from restoring it after `kube rebuild` has rebuilt it elsewhere. That would
//! make a second cluster with the same keys.
//!
//! A rebuild leaves a mark in the old prefix. The marks are read before each write that begins or commits a restore.

use crate::driver::{
    executor::Executor,
    failures::{store_failed, unavailable},
};
use agent_ports::{object_store::StoreError, store_url::StoreUrl};
use protocol::{
    registry::{ClusterRecord, RecordChange},
    turn::Failure,
};

/// The folder whose objects are named after the prefixes in which the cluster was rebuilt.
pub(crate) const MARKS: &str = "rebuilt/";

impl Executor {
    /// Where the cluster `uid` was rebuilt, each as `BUCKET/PREFIX`.
    pub(crate) async fn list_rebuilds(&self, uid: &str) -> Result<Vec<String>, StoreError> {
        let folder = self.keys(uid).under(MARKS);
        let listed = self.ports.store.list(&folder).await?;
        Ok(listed.iter().filter_map(|it| Some(it.strip_prefix(&folder)?.into())).collect())
    }

    /// Reads the marks for this node's observation and status.
    pub(super) async fn look_for_rebuilds(&self, uid: &str) -> Result<(), StoreError> {
        let places = self.list_rebuilds(uid).await?;
        let places = Vec::from_iter(places.iter().map(|it| StoreUrl::quote_place(it)));
        let known = std::mem::replace(&mut self.reports.lock().rebuilt_in, places.clone());
        for place in places.iter().filter(|it| !known.contains(it)) {
            tracing::warn!(place, "a rebuild of this cluster was begun elsewhere");
        }
        Ok(())
    }

    /// Why no restore may use this node, according to the marks that were last read.
    pub(super) fn rebuild_conflict(&self) -> Option<String> {
        self.bundle()?.conflict()
    }

    /// Fails if `change` begins or commits a restore, unless the bucket shows now that there was no rebuild.
    pub(super) async fn check_not_rebuilt(
        &self,
        uid: &str,
        change: &RecordChange,
    ) -> Result<(), Failure> {
        let RecordChange::Ctrl { before: Some(before), after } = change else { return Ok(()) };
        let progress = |record: &ClusterRecord| (record.attempt, record.inc);
        if self.bundle().is_none() || progress(after) == progress(before) {
            return Ok(());
        }
        self.look_for_rebuilds(uid).await.map_err(|why| {
            let Failure { text, .. } = store_failed(why);
            unavailable(format!(
                "a restore waits until the bucket shows that this cluster was not rebuilt elsewhere: {text}"
            ))
        })?;
        self.rebuild_conflict().map_or(Ok(()), |conflict| Err(unavailable(conflict)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        driver::fakes::{FakePorts, Fault},
        report::bundle::BundleDocument,
    };
    use protocol::{change, registry::Change};

    /// What the fake lock table answers to any write that reaches it.
    const WRITTEN: &str = "there is no table here";

    /// The writes that begin and commit a restore.
    fn restores() -> [Change; 2] {
        let record = ClusterRecord::new("uid".into(), Vec::new());
        let (attempt, inc) = (record.attempt + 1, record.inc + 1);
        [ClusterRecord { attempt, ..record.clone() }, ClusterRecord { inc, ..record.clone() }]
            .map(|after| change::operator_command(&record, after))
    }

    async fn written(executor: &Executor, change: &Change) -> String {
        executor.write("uid", change).await.expect_err("there is no table").text
    }

    fn under_kubeadm(ports: &std::sync::Arc<FakePorts>) -> Executor {
        let executor = ports.executor();
        executor.show_bundle(BundleDocument::default());
        executor
    }

    #[tokio::test]
    async fn a_mark_that_appears_after_the_last_look_stops_a_restore() {
        for change in restores() {
            let ports = FakePorts::new(1);
            let executor = under_kubeadm(&ports);
            assert!(written(&executor, &change).await.contains(WRITTEN));
            ports.bucket.put(executor.keys("uid").under("rebuilt/bucket/new"), Vec::new());
            assert!(written(&executor, &change).await.contains("begun in s3://bucket/new"));
            assert!(executor.rebuild_conflict().is_some(), "the node reports it from now on");

            let record = ClusterRecord::new("uid".into(), Vec::new());
            let other = change::operator_command(&record, record.clone());
            assert!(written(&executor, &other).await.contains(WRITTEN));
        }
    }

    #[tokio::test]
    async fn a_restore_waits_while_the_marks_cannot_be_read() {
        for change in restores() {
            let ports = FakePorts::new(1);
            let executor = under_kubeadm(&ports);
            ports.bucket.fail_next(Fault::List);
            assert!(written(&executor, &change).await.contains("a restore waits until"));
            assert!(written(&executor, &change).await.contains(WRITTEN));
        }
    }
}
