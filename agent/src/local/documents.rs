//! The JSON document of `status -o json` and `explain -o json`. Fields may be added, but never changed or
//! removed.

use agent_runtime::{
    driver::messages::AgentView,
    report::{
        bundle::BundleDocument,
        checks::ChecksDocument,
        node::{ReasonDocument, RuleDocument, SnapshotDocument},
        overview::OverviewDocument,
        promise::PromiseDocument,
        rehearsed::RehearsalDocument,
        snapshots::AdoptionDocument,
    },
};
use protocol::{coordinator as core, reason::ReasonCode, received_votes::QuorumState};
use serde::{Deserialize, Serialize};

/// `requorum.status/1`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StatusDocument {
    /// Always `requorum.status/1`.
    pub schema: String,
    /// Id of the cluster; null until it is known.
    pub uid: Option<String>,
    /// The incarnation.
    pub inc: u64,
    /// `genesis`, `idle`, `fencing`, `aborted`, `committed`, `restoring`, `starting`, `verifying`,
    /// `open`, `healing`; `unknown` until the records were read.
    pub phase: String,
    /// Number of the latest attempt.
    pub attempt: u64,
    /// What the attempt waits for, such as `min-members`, or null.
    pub parked: Option<String>,
    /// Why an operator paused the agents, or null.
    pub paused: Option<String>,
    /// The restore that an operator requested and that has not ended, or null.
    #[serde(default)]
    pub request: Option<RestoreRequestDocument>,
    /// How etcd's voters differ from those in the records, or null.
    #[serde(default)]
    pub drift: Option<String>,
    /// etcd's alarms, as this node's member reports them.
    #[serde(default)]
    pub alarms: Vec<AlarmDocument>,
    /// The agent that leads; null if no leader is needed.
    pub leader: Option<LeaderDocument>,
    /// `quorum-alive`, `quorum-lost` or `pending`; `unknown` until the records were read.
    pub verdict: String,
    /// Clients can connect to this incarnation.
    pub opened: bool,
    /// Each member.
    pub members: Vec<MemberDocument>,
    /// What this incarnation was restored from, or null.
    pub source: Option<SourceDocument>,
    /// The newest snapshot that this agent saved, or null.
    pub newest_snapshot: Option<SnapshotDocument>,
    /// Snapshots that operators adopted, the earliest first.
    #[serde(default)]
    pub adopted: Vec<AdoptionDocument>,
    /// The last rehearsal of a snapshot on this machine, or null.
    #[serde(default)]
    pub rehearsed: Option<RehearsalDocument>,
    /// What evidence the attempt lacks, one sentence for each member.
    pub missing: Vec<String>,
    /// Why the agent acts or waits: the most important reason.
    pub waiting: String,
    /// All reasons of this node's agent, the most important first.
    pub reasons: Vec<ReasonDocument>,
    /// When the pause expires, in seconds since 1970, or null.
    #[serde(default)]
    pub paused_until: Option<u64>,
    /// `fast`, `slow` or `waking`: how often the agents ask the stores; null until the records were read.
    #[serde(default)]
    pub pace: Option<String>,
    /// When snapshots were last pruned, or else when the history started; null if it was not read.
    #[serde(default)]
    pub unpruned_since: Option<u64>,
    /// The time of the oldest write that is not in a snapshot, or null.
    #[serde(default)]
    pub unsaved_since: Option<u64>,
    /// The cluster at a glance, the same on every node.
    pub overview: OverviewDocument,
    /// The checks of the backups; null until the records were read.
    pub checks: Option<ChecksDocument>,
    /// The rules that act on this node.
    #[serde(default)]
    pub rules: Vec<RuleDocument>,
    /// Until when no action is required; null if one is asked for.
    pub promise: Option<PromiseDocument>,
    /// `overview.snapshot` was compared with the bucket.
    #[serde(default)]
    pub is_bucket_read: bool,
    /// Null unless an agent runs beside a static pod.
    pub bundle: Option<BundleDocument>,
}

/// A requested restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRequestDocument {
    /// Whether to restore although etcd has a quorum.
    pub rollback: bool,
    /// Key of the requested manifest; null: the newest.
    pub source: Option<String>,
    /// Name of the operator.
    pub by: String,
    /// The operator's reason.
    pub because: String,
}

/// An alarm of etcd. While there is one, etcd accepts no writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlarmDocument {
    /// `no-space` or `corrupt`.
    pub alarm: String,
    /// Name of the member that raised it; null if it names none, or one that is no longer a voter or did not
    /// answer.
    pub member: Option<String>,
    /// That member's id in etcd, or null.
    pub member_id: Option<String>,
    /// The alarm in one sentence.
    pub says: String,
    /// What to do to end it.
    pub cure: String,
}

impl From<&core::RaisedAlarm> for AlarmDocument {
    fn from(raised: &core::RaisedAlarm) -> Self {
        Self {
            alarm: raised.alarm.kind.name().into(),
            member: raised.name.clone(),
            member_id: raised.alarm.member.map(|id| id.to_string()),
            says: raised.to_string(),
            cure: raised.cure.into(),
        }
    }
}

/// The agent that holds the lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderDocument {
    /// Its name.
    pub name: String,
    /// The epoch of the lease, its fencing token.
    pub epoch: u64,
}

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberDocument {
    /// Its name.
    pub name: String,
    /// Number of its seat.
    pub slot: u8,
    /// Id of its machine, or null.
    pub instance: Option<String>,
    /// It is a voter of the incarnation.
    pub member: bool,
    /// Its last vote, or null.
    pub vote: Option<String>,
    /// Age of that vote in milliseconds, by this machine's clock; null if its number was never seen to rise.
    pub vote_age_ms: Option<u64>,
    /// The vote is recent enough to count.
    pub fresh: bool,
    /// The highest revision in its votes.
    pub revision: u64,
    /// The evidence of its fence in the current attempt, or null.
    pub fence: Option<String>,
    /// The incarnation it last ran, or null.
    pub ran: Option<u64>,
    /// The version of its etcd, if its agent reports one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_version: Option<String>,
    /// The same for etcdutl.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcdutl_version: Option<String>,
}

/// What an incarnation was restored from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceDocument {
    /// Key of the data; null: the cluster began empty.
    pub key: Option<String>,
    /// The revision of the data.
    pub revision: u64,
    /// By how much the restore raised the revision.
    pub bump: u64,
}

/// Makes the document from the agent's view of the cluster.
pub(crate) fn status(view: &AgentView) -> StatusDocument {
    let reasons: Vec<ReasonDocument> = view.reasons.iter().map(ReasonDocument::from).collect();
    let overview = view.overview.clone();
    let status = match &view.status {
        Ok(status) => status,
        Err(why) => {
            return StatusDocument {
                reasons,
                overview,
                waiting: why.text.to_string(),
                ..unknown()
            };
        }
    };
    // an agent that is only waiting for the leader has no useful reason of its own
    let is_own = |first: &&ReasonDocument| first.code != ReasonCode::LeaseHeld.name();
    let shared = overview.reasons.first().map(|it| &it.reason);
    let first = reasons.first().filter(is_own).or(shared).or_else(|| reasons.first());
    let is_lost = overview.is_lost_long;
    StatusDocument {
        waiting: first.map(|reason| reason.text.clone()).unwrap_or_default(),
        verdict: verdict(if is_lost { QuorumState::QuorumLost } else { status.verdict }).into(),
        unpruned_since: view.unpruned_since,
        unsaved_since: view.unsaved_since,
        reasons,
        overview,
        ..known_status(status)
    }
}

fn unknown() -> StatusDocument {
    StatusDocument {
        schema: "requorum.status/1".into(),
        phase: "unknown".into(),
        verdict: "unknown".into(),
        ..StatusDocument::default()
    }
}

fn known_status(status: &core::ClusterStatus) -> StatusDocument {
    StatusDocument {
        uid: Some(status.uid.clone()),
        inc: status.inc,
        phase: status.phase.name().into(),
        attempt: status.attempt,
        parked: status.parked.map(|parked| parked.name().into()),
        paused: status.paused.clone(),
        request: status.request.as_ref().map(|request| RestoreRequestDocument {
            rollback: request.rollback,
            source: request.source.clone(),
            by: request.by.clone(),
            because: request.because.clone(),
        }),
        drift: status.drift.clone(),
        alarms: status.alarms.iter().map(AlarmDocument::from).collect(),
        leader: status.leader.clone().map(|(name, epoch)| LeaderDocument { name, epoch }),
        paused_until: status.paused_until,
        pace: Some(status.pace.name().into()),
        opened: status.opened,
        members: status.members.iter().map(member).collect(),
        source: status.source.as_ref().map(|source| SourceDocument {
            key: source.object.as_ref().map(|object| object.key.clone()),
            revision: source.revision,
            bump: source.bump,
        }),
        newest_snapshot: status.newest.as_ref().map(SnapshotDocument::from),
        adopted: status.adopted.iter().map(AdoptionDocument::from).collect(),
        missing: status.missing.clone(),
        ..unknown()
    }
}

const fn verdict(verdict: QuorumState) -> &'static str {
    match verdict {
        QuorumState::QuorumAlive => "quorum-alive",
        QuorumState::QuorumLost => "quorum-lost",
        QuorumState::Pending => "pending",
    }
}

fn member(member: &core::MemberStatus) -> MemberDocument {
    MemberDocument {
        name: member.name.clone(),
        slot: member.seat_id.0,
        instance: member.instance.clone(),
        member: member.member,
        vote: member.vote.map(|health| health.name().into()),
        vote_age_ms: member.age,
        fresh: member.fresh,
        revision: member.revision,
        fence: member.fence.map(|evidence| evidence.name().into()),
        ran: member.ran,
        etcd_version: member.versions.etcd.map(|version| version.to_string()),
        etcdutl_version: member.versions.etcdutl.map(|version| version.to_string()),
    }
}
