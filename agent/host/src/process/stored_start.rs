//! A start that the coordinator decided on, as the agent writes it for a gate.

use protocol::{
    cluster::{ClusterId, MemberId},
    turn::{ExpectedMember, Join, StartEtcd},
};
use serde::{Deserialize, Serialize};

/// A [`StartEtcd`] in JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredStart {
    quarantined: bool,
    member_id: u64,
    cluster_id: Option<u64>,
    join: Option<StoredJoin>,
}

#[derive(Serialize, Deserialize)]
struct StoredJoin {
    initial_cluster: String,
    token: String,
    existing: bool,
}

impl StoredStart {
    pub(crate) fn new(start: &StartEtcd) -> Self {
        let join = start.join.clone().map(|Join { initial_cluster, token, existing }| StoredJoin {
            initial_cluster,
            token,
            existing,
        });
        Self {
            quarantined: start.quarantined,
            member_id: start.member.member_id.0,
            cluster_id: start.member.cluster_id.map(|id| id.0),
            join,
        }
    }

    pub(crate) fn to_start(&self) -> StartEtcd {
        let join = self.join.as_ref().map(|join| Join {
            initial_cluster: join.initial_cluster.clone(),
            token: join.token.clone(),
            existing: join.existing,
        });
        let member = ExpectedMember {
            member_id: MemberId(self.member_id),
            cluster_id: self.cluster_id.map(ClusterId),
        };
        StartEtcd { quarantined: self.quarantined, member, join }
    }
}
