//! Reads the cluster record outside the agent's loop.

use crate::driver::{executor::Executor, perform::EffectContext};
use protocol::{
    registry::ClusterRecord,
    turn::{Failure, Outcome, TableEffect},
};

impl Executor {
    /// The record of the cluster `uid` or, without one, of the cluster under the prefix.
    ///
    /// # Errors
    /// A store did not answer, or a record can't be decoded.
    pub async fn cluster_record(
        &self,
        uid: Option<String>,
    ) -> Result<Option<ClusterRecord>, Failure> {
        let missing = |outcome: &Outcome| outcome.failure().cloned().map_or(Ok(None), Err);
        let mut cluster = EffectContext { uid, seat_id: None };
        if cluster.uid.is_none() {
            let found = self.perform(&cluster, &TableEffect::Discover.into()).await;
            let Outcome::Discovered(Some(uid)) = found else { return missing(&found) };
            cluster.uid = Some(uid);
        }
        let read = self.perform(&cluster, &TableEffect::ReadRecords.into()).await;
        let Outcome::Records(records, _) = read else { return missing(&read) };
        Ok(records.ctrl.clone())
    }
}
