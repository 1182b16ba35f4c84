//! The JSON document of `check -o json`. Fields may be added, but never changed or removed.

use super::documents::AlarmDocument;
use protocol::{
    cluster::{ClusterId, MemberId},
    coordinator::RaisedAlarm,
    observation::{self, ProbeResult, probes::SeenCluster},
};
use serde::Serialize;
use std::collections::BTreeSet;

/// `requorum.check/1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CheckDocument {
    /// Always `requorum.check/1`.
    pub schema: &'static str,
    /// `healthy`; `degraded`; `no-quorum-proven`: no linearizable read succeeded, so etcd has no quorum or
    /// can't be reached; `not-allowed`: none succeeded, but a member refuses our requests and may serve
    /// others; `two-clusters` or `another-cluster`: an etcd with another cluster id answers on a seat.
    pub verdict: &'static str,
    /// All members.
    pub members: Vec<MemberCheckDocument>,
    /// etcd's alarms, each once, however many members report it.
    pub alarms: Vec<AlarmDocument>,
    /// The id that this node's cluster has in etcd, or null.
    pub cluster_id: Option<String>,
    /// The etcd clusters that answer.
    pub clusters: Vec<ClusterDocument>,
}

/// The members that report one cluster id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClusterDocument {
    id: String,
    members: Vec<String>,
    has_quorum: bool,
}

/// The answer at the client URL of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MemberCheckDocument {
    /// Its name.
    pub name: String,
    /// The client URL.
    pub client_url: String,
    /// It answered in time. `false` does not prove that it is down.
    pub answers: bool,
    /// Why it refused our request; null if it did not refuse or did not answer.
    pub refused: Option<String>,
    /// A linearizable read through it succeeded, which proves that etcd has a quorum.
    pub linearizable: bool,
    /// It is etcd's leader; null: no answer.
    pub leads: Option<bool>,
    /// It is a learner; null: no answer.
    pub learner: Option<bool>,
    /// Its revision; null: no answer.
    pub revision: Option<u64>,
    /// Its version; null: no answer.
    pub version: Option<String>,
    /// The alarms of the cluster that it reports: `no-space`, `corrupt`.
    pub alarms: Vec<&'static str>,
    /// Its id in etcd, and the alarms as it reports them.
    #[serde(skip)]
    pub reports: Option<(MemberId, Vec<observation::Alarm>)>,
}

impl CheckDocument {
    /// Makes the document from the members' answers.
    pub fn new(
        members: Vec<MemberCheckDocument>,
        known: Option<ClusterId>,
        seen: Vec<SeenCluster>,
    ) -> Self {
        let healthy =
            |member: &MemberCheckDocument| member.linearizable && member.alarms.is_empty();
        let verdict = if !members.iter().any(|member| member.linearizable) {
            let hidden = members.iter().any(|member| member.refused.is_some());
            if hidden { "not-allowed" } else { "no-quorum-proven" }
        } else if members.iter().all(healthy) {
            "healthy"
        } else {
            "degraded"
        };
        let alarms = raised(&members);
        let cluster_id = known.map(|id| id.to_string());
        let cluster = |it: SeenCluster| ClusterDocument {
            id: it.id.to_string(),
            members: it.names,
            has_quorum: it.has_quorum,
        };
        let clusters = seen.into_iter().map(cluster).collect();
        Self { schema: "requorum.check/1", verdict, members, alarms, cluster_id, clusters }
    }
}

fn raised(members: &[MemberCheckDocument]) -> Vec<AlarmDocument> {
    let name = |id: MemberId| {
        let named = members
            .iter()
            .find(|member| member.reports.as_ref().is_some_and(|(own, _)| *own == id));
        named.map(|member| member.name.clone())
    };
    let reports = members.iter().filter_map(|member| member.reports.as_ref());
    let alarms: BTreeSet<_> = reports.flat_map(|(_, alarms)| alarms).collect();
    let raised = alarms.into_iter().map(|alarm| RaisedAlarm {
        alarm: *alarm,
        name: alarm.member.and_then(name),
        cure: alarm.kind.cure(),
        by_hand: false,
    });
    raised.map(|raised| AlarmDocument::from(&raised)).collect()
}

impl MemberCheckDocument {
    /// Makes the entry for a member's answer.
    pub fn new(name: String, client_url: String, answer: &ProbeResult) -> Self {
        let status = match answer {
            ProbeResult::Status(status) => Some(status),
            ProbeResult::Refused { .. } | ProbeResult::NoAnswer => None,
        };
        let reports = status.map(|status| (status.member_id, status.alarms.clone()));
        let alarms = status.map(|status| status.alarms.iter().map(|alarm| alarm.kind.name()));
        Self {
            name,
            client_url,
            answers: status.is_some()
                || matches!(answer, ProbeResult::Refused { quorum: Some(false), .. }),
            refused: answer.why_quorum_is_unknown().map(ToOwned::to_owned),
            linearizable: status.is_some_and(|status| status.linearizable),
            leads: status.map(|status| status.leader == Some(status.member_id)),
            learner: status.map(|status| status.learner),
            revision: status.map(|status| status.revision),
            version: status.map(|status| status.version.clone()),
            alarms: alarms.into_iter().flatten().collect(),
            reports,
        }
    }
}
