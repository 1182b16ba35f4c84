//! The report that an agent attaches to its vote, under the name `report`: its reasons, what it expects to happen,
//! and facts about its node.

use super::{cost::RequestReport, progress::ProgressDocument, storage::StorageReport};
use protocol::{
    coordinator::BackupState,
    detail::Detail,
    limits::{BECAUSE_MAX, VOTE_BYTES},
    manifest::Manifest,
    reason::{Reason, ReasonCode},
    turn::Explanation,
    wire::{StoredVote, encode_vote},
};
use serde::{Deserialize, Serialize, Serializer, ser::SerializeMap as _};

/// What one agent reports. Times are seconds since 1970, by the stores' clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeReport {
    /// When it was made.
    pub written: u64,
    /// The state of the node's member.
    pub state: String,
    /// Since when the agent has seen that state.
    pub since: u64,
    /// Its etcd gives no answer at all.
    pub is_mute: bool,
    /// What the agent expects to happen.
    pub forecast: Option<Forecast>,
    /// Why it acts or waits.
    pub reasons: Vec<ReasonDocument>,
    /// The latest decision that it knows of.
    pub decided: Option<DecisionDocument>,
    /// The newest snapshot that it saved.
    pub snapshot: Option<SnapshotDocument>,
    /// Its long work.
    pub progress: Option<ProgressDocument>,
    /// Facts about its disk.
    pub disk: DiskReport,
    /// What it does about the growth of the bucket.
    pub storage: StorageReport,
    /// Its requests to the stores.
    pub requests: Option<RequestReport>,
    /// The systemd unit of its etcd.
    pub unit: Option<String>,
    /// Which writes are in a snapshot.
    #[serde(with = "StoredBackupState")]
    pub backup: BackupState,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "BackupState")]
struct StoredBackupState {
    inc: u64,
    saved: Option<u64>,
    unsaved: Vec<(u64, u64)>,
}

/// What an agent expects to happen. It holds only while the cluster is as the agent saw it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Forecast {
    /// The version of the cluster record, and the states of the cluster and of each member.
    pub basis: String,
    /// What the agents do.
    pub next: NextDocument,
    /// The quorum has been lost for the whole confirmation time.
    pub is_lost_long: bool,
}

/// What the agents do next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextDocument {
    /// Its fixed name, such as `begin-restore`.
    pub step: String,
    /// The same in words.
    pub action: String,
    /// When, if a timer decides that.
    pub due: Option<u64>,
    /// What follows the time in the sentence, such as `unless 2 members answer`.
    pub condition: Option<String>,
}

/// A reason why an agent acts or waits. Its JSON also has `detail`, if the reason has one.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct ReasonDocument {
    /// The reason code; `docs/reference/reason-codes.md` explains them.
    pub code: String,
    /// The reason in one sentence.
    pub text: String,
    /// It ends only if an operator helps.
    #[serde(default)]
    pub needs_operator: bool,
}

impl Serialize for ReasonDocument {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry("code", &self.code)?;
        if let Some(detail) = Detail::parse(&self.code, &self.text) {
            object.serialize_entry("detail", detail.name())?;
        }
        object.serialize_entry("text", &self.text)?;
        object.serialize_entry("needs_operator", &self.needs_operator)?;
        object.end()
    }
}

impl From<&Reason> for ReasonDocument {
    fn from(reason: &Reason) -> Self {
        let needs_operator = reason.code.needs_operator();
        Self { code: reason.code.name().into(), text: reason.text.to_string(), needs_operator }
    }
}

/// A rule of the coordinator that acts or waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleDocument {
    /// Its name.
    pub name: String,
    /// The code of its reason.
    pub code: String,
}

impl From<&Explanation> for RuleDocument {
    fn from(why: &Explanation) -> Self {
        Self { name: why.rule.into(), code: why.reason.code.name().into() }
    }
}

impl ReasonDocument {
    /// `None` for a code of a later release.
    pub(crate) fn parse(&self) -> Option<Reason> {
        Some(Reason::new(ReasonCode::parse(&self.code)?, self.text.clone()))
    }
}

/// A decision of an agent, or an operator's command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecisionDocument {
    /// When it was made.
    pub at: u64,
    /// The version of the cluster record at that time.
    pub version: u64,
    /// The member whose agent made it, or the operator.
    pub by: String,
    /// What was decided, and why.
    pub text: String,
}

/// A snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotDocument {
    /// Key of its manifest.
    pub key: String,
    /// Its revision.
    pub revision: u64,
    /// Seconds since 1970, by the clock of the machine that saved it, or null.
    #[serde(default)]
    pub taken: Option<u64>,
}

impl From<&Manifest> for SnapshotDocument {
    fn from(manifest: &Manifest) -> Self {
        Self { key: manifest.key(), revision: manifest.revision, taken: manifest.taken }
    }
}

/// Facts about a node's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DiskReport {
    /// Free bytes beside etcd's data.
    pub free: Option<u64>,
    /// When a snapshot was last rehearsed there.
    pub rehearsed: Option<u64>,
    /// Why that rehearsal failed.
    pub rehearsal_failure: Option<String>,
    /// The number of old members.
    pub old_members: usize,
    /// Their size in bytes.
    pub old_bytes: u64,
    /// When the next of them is removed.
    pub old_due: Option<u64>,
    /// Why one of them stays although its time is over.
    pub old_kept: Option<String>,
}

/// The bytes of a vote with this report. The vote must stay readable, so the report's reasons are left out until it
/// fits, then the whole report, and then the checks.
pub(crate) fn encode(mut stored: StoredVote, mut report: Option<NodeReport>) -> Vec<u8> {
    report.iter_mut().for_each(NodeReport::shorten);
    loop {
        stored.report = report.as_ref().map(|it| serde_json::json!(it));
        let bytes = encode_vote(&stored);
        let is_final = bytes.len() <= VOTE_BYTES
            || (report.as_mut().and_then(|it| it.reasons.pop()).is_none()
                && report.take().is_none()
                && stored.checks.take().is_none());
        if is_final {
            return bytes;
        }
    }
}

impl NodeReport {
    fn shorten(&mut self) {
        let decided = self.decided.iter_mut().map(|decided| &mut decided.text);
        let disk = self.disk.rehearsal_failure.iter_mut().chain(&mut self.disk.old_kept);
        let reasons = self.reasons.iter_mut().map(|reason| &mut reason.text);
        for text in reasons.chain(decided).chain(disk).chain(&mut self.storage.prune_failure) {
            text.truncate(text.floor_char_boundary(BECAUSE_MAX));
        }
    }

    /// The report in a vote, unless it can't be read.
    pub(crate) fn of(stored: &StoredVote) -> Option<Self> {
        Self::deserialize(stored.report.as_ref()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{cluster::SeatId, example, vote::Health, wire::parse_vote};
    use serde_json::{Value, json};

    fn vote() -> StoredVote {
        example::vote(SeatId(0), Health::Healthy).into()
    }

    #[test]
    fn a_vote_stays_the_same_whatever_its_report_says() {
        let reason = |text: &str| ReasonDocument {
            code: "UNABLE".into(),
            text: text.into(),
            needs_operator: false,
        };
        let long = reason(&"\u{0}é".repeat(100_000));
        for (reasons, kept) in [(vec![reason("short")], 1..=1), (vec![long; 50], 1..=10)] {
            let report = NodeReport { written: 7, reasons, ..NodeReport::default() };
            let read = parse_vote(&encode(vote(), Some(report))).expect("others read it");
            assert_eq!(read.vote, vote().vote);
            assert!(kept.contains(&NodeReport::of(&read).expect("a report").reasons.len()));
        }
        let report = Some(json!({ "written": "soon" }));
        assert_eq!(NodeReport::of(&StoredVote { report, ..vote() }), None);
    }

    #[test]
    fn checks_that_do_not_fit_are_left_out() {
        let mut fields: Value = serde_json::from_slice(&encode_vote(&vote())).expect("JSON");
        let keys = vec![u32::MAX; VOTE_BYTES / 11 - 60];
        fields["checks"] =
            json!({ "identities": keys, "recipients": [], "rehearsed": 0, "tests_since": 0 });
        let mut stored = parse_vote(fields.to_string().as_bytes()).expect("it just fits");
        assert!(stored.checks.is_some());
        stored.vote.conflict = Some("x".repeat(BECAUSE_MAX));
        assert_eq!(parse_vote(&encode(stored.clone(), None)), Ok(stored.vote.into()));
    }
}
