//! Reads the cluster record outside the agent's loop.

use crate::driver::{executor::Executor, perform::EffectContext};
use protocol::{
    registry::{ClusterRecord, Records},
    turn::{Failure, Outcome, TableEffect},
};
use std::sync::Arc;

impl Executor {
    /// The record of the cluster `uid` or, without one, of the cluster under the prefix.
    ///
    /// # Errors
    /// A store did not answer, or a record can't be decoded.
    pub async fn cluster_record(
        &self,
        uid: Option<String>,
    ) -> Result<Option<ClusterRecord>, Failure> {
        Ok(self.records(uid).await?.and_then(|records| records.ctrl.clone()))
    }

    pub(crate) async fn records(
        &self,
        uid: Option<String>,
    ) -> Result<Option<Arc<Records>>, Failure> {
        let missing = |outcome: &Outcome| outcome.failure().cloned().map_or(Ok(None), Err);
        let mut cluster = EffectContext { uid, seat_id: None };
        if cluster.uid.is_none() {
            let found = self.perform(&cluster, &TableEffect::Discover.into()).await;
            let Outcome::Discovered(Some(uid)) = found else { return missing(&found) };
            cluster.uid = Some(uid);
        }
        let read = self.perform(&cluster, &TableEffect::ReadRecords.into()).await;
        let Outcome::Records(records) = read else { return missing(&read) };
        Ok(Some(records))
    }
}
