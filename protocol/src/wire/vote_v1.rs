//! The format of a vote, version 1: `<prefix>/requorum/<uid>/votes/<seat>.json`. Its agent replaces it with
//! If-Match. A vote that can't be read counts as missing.

use super::{
    WireError,
    checks_v1::{self, ChecksV1},
    fields::{Node, parse_file},
    row,
};
use crate::{
    checks::CheckReport,
    cluster::{Instance, Nonce},
    limits::{BECAUSE_MAX, ETCD_ERROR_MAX, VOTE_BYTES},
    manifest::Doubt,
    time::Span,
    version::InstalledVersions,
    vote::{Health, StoreAccess, Vote},
};
use alloc::{
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

const VERSION: u64 = 1;

/// A vote with the two reports that are stored in it. A report that can't be read counts as none, and leaves the vote
/// valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredVote {
    /// The vote.
    pub vote: Vote,
    /// The results of the agent's checks.
    pub checks: Option<CheckReport>,
    /// What the agent tells operators. The agent defines this format.
    pub report: Option<Value>,
}

impl From<Vote> for StoredVote {
    fn from(vote: Vote) -> Self {
        Self { vote, checks: None, report: None }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct StoresV1 {
    bucket: String,
    table: String,
    allows_not_atomic: bool,
}

#[derive(Serialize)]
struct VoteV1<'a> {
    v: u64,
    slot: u8,
    instance: &'a str,
    nonce: &'a str,
    seq: u64,
    inc: u64,
    health: &'static str,
    quarantined: bool,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    manifest: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    doubt: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    conflict: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    full: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcd_version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcdutl_version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcd_error: Option<&'a str>,
    /// Version 0.5.0 moves the lock table only if all votes have this.
    follows_lock: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    learner_applied: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    calm_ms: Option<u64>,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    allows_early: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    stores: Option<StoresV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    checks: Option<ChecksV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    report: Option<&'a Value>,
}

/// The bytes of a vote. With long reports they may exceed [`VOTE_BYTES`], and then no agent reads them.
pub fn encode_vote(StoredVote { vote, checks, report }: &StoredVote) -> Vec<u8> {
    let stores = |StoreAccess { bucket, table, allows_not_atomic }| StoresV1 {
        bucket,
        table,
        allows_not_atomic,
    };
    let fields = row(&VoteV1 {
        v: VERSION,
        slot: vote.seat_id.0,
        instance: &vote.instance.0,
        nonce: &vote.nonce.0,
        seq: vote.seq,
        inc: vote.inc,
        health: vote.health.name(),
        quarantined: vote.quarantined,
        revision: vote.revision,
        manifest: vote.manifest.as_deref(),
        doubt: vote.doubt.map(Doubt::name),
        conflict: vote.conflict.as_deref().map(|text| beginning(text, BECAUSE_MAX)),
        full: vote.full.as_deref().map(|text| beginning(text, BECAUSE_MAX)),
        etcd_version: vote.versions.etcd.map(|version| format!("{version}")),
        etcdutl_version: vote.versions.etcdutl.map(|version| format!("{version}")),
        etcd_error: vote.etcd_error.as_deref().map(|text| beginning(text, ETCD_ERROR_MAX)),
        follows_lock: true,
        learner_applied: vote.learner_applied,
        calm_ms: vote.calm.map(|poll| poll.0),
        allows_early: vote.allows_early,
        stores: vote.stores.clone().map(stores),
        checks: checks.clone().map(checks_v1::encode),
        report: report.as_ref(),
    });
    Value::Object(fields).to_string().into_bytes()
}

/// The beginning of a text that may be too long for a vote, because it quotes a user's setting or etcd's log.
fn beginning(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

/// Reads a stored vote.
///
/// # Errors
/// A sentence that names the field that is missing or wrong.
pub fn parse_vote(bytes: &[u8]) -> Result<StoredVote, WireError> {
    parse_file("vote", (bytes, VOTE_BYTES), VERSION..=VERSION, |at| {
        let vote = Vote {
            seat_id: at.get("slot").slot()?,
            instance: Instance(at.get("instance").text()?),
            nonce: Nonce(at.get("nonce").text()?),
            seq: at.get("seq").number()?,
            inc: at.get("inc").number()?,
            health: at.get("health").named(Health::parse)?,
            quarantined: at.get("quarantined").flag()?,
            revision: at.get("revision").number()?,
            manifest: at.get("manifest").optional(Node::text)?,
            // a reason that only a later version knows is ignored, because no decision depends on it
            doubt: at.get("doubt").optional(Node::text)?.and_then(|doubt| Doubt::parse(&doubt)),
            conflict: at.get("conflict").optional(Node::text)?,
            full: at.get("full").optional(Node::text)?,
            versions: InstalledVersions {
                etcd: at.get("etcd_version").etcd_version()?,
                etcdutl: at.get("etcdutl_version").etcd_version()?,
            },
            etcd_error: at.get("etcd_error").optional(Node::text)?,
            stores: at.get("stores").value().map(read_stores),
            learner_applied: at.get("learner_applied").optional(Node::number)?,
            calm: at.get("calm_ms").optional(Node::number)?.map(Span),
            allows_early: at.get("allows_early").optional(Node::flag)?.unwrap_or(false),
        };
        let checks = at.get("checks").value().and_then(checks_v1::read);
        Ok(StoredVote { vote, checks, report: at.get("report").value().cloned() })
    })
}

/// Endpoints that can't be read count as empty, because only an older agent's vote may lack the field.
fn read_stores(stored: &Value) -> StoreAccess {
    let StoresV1 { bucket, table, allows_not_atomic } =
        StoresV1::deserialize(stored).unwrap_or_default();
    StoreAccess { bucket, table, allows_not_atomic }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::SeatId;

    #[test]
    fn a_vote_with_long_texts_can_be_read() {
        let long = "\u{0}é".repeat(100_000); // each pair takes 8 bytes in JSON
        let vote = Vote {
            conflict: Some(long.clone()),
            full: Some(long.clone()),
            etcd_error: Some(long.clone()),
            ..crate::example::vote(SeatId(0), Health::Stopped)
        };
        let read = parse_vote(&encode_vote(&vote.into())).expect("others read it").vote;
        assert!(read.conflict.is_some_and(|text| long.starts_with(&text) && text.len() > 1000));
    }

    #[test]
    fn a_bad_part_leaves_the_vote_valid() {
        let stored = StoredVote::from(crate::example::vote(SeatId(0), Health::Healthy));
        for part in ["stores", "checks", "report"] {
            let mut fields: Value = serde_json::from_slice(&encode_vote(&stored)).expect("JSON");
            fields[part] = 7.into();
            let read = parse_vote(fields.to_string().as_bytes()).expect(part);
            assert_eq!((&read.vote, read.checks), (&stored.vote, None), "{part}");
        }
    }
}
