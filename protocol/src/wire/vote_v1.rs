//! The format of a vote, version 1: `<prefix>/requorum/<uid>/votes/<seat>.json`. Its agent replaces it with
//! If-Match. A vote that can't be read counts as missing.

use super::{
    WireError,
    fields::{Node, parse_file},
    file,
};
use crate::{
    cluster::{Instance, Nonce},
    limits::{BECAUSE_MAX, ETCD_ERROR_MAX, VOTE_BYTES},
    manifest::Doubt,
    time::Span,
    version::InstalledVersions,
    vote::{Health, Vote},
};
use alloc::{format, string::String, vec::Vec};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};

const VERSION: u64 = 1;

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
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    follows_lock: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    learner_applied: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    calm_ms: Option<u64>,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    allows_early: bool,
}

/// The stored form of a vote.
pub fn encode_vote(vote: &Vote) -> Vec<u8> {
    file(&VoteV1 {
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
        follows_lock: vote.follows_lock,
        learner_applied: vote.learner_applied,
        calm_ms: vote.calm.map(|poll| poll.0),
        allows_early: vote.allows_early,
    })
}

/// Adds a field to an encoded vote, unless that would make the vote too large to be read.
pub(super) fn with_field(vote: Vec<u8>, name: &str, content: &impl Serialize) -> Vec<u8> {
    let Ok(mut fields) = serde_json::from_slice::<Map<String, Value>>(&vote) else { return vote };
    fields.insert(name.into(), super::row(content).into());
    serde_json::to_vec(&fields).ok().filter(|both| both.len() <= VOTE_BYTES).unwrap_or(vote)
}

/// Reads a field that [`with_field`] has added.
pub(super) fn added_field<T: DeserializeOwned>(vote: &[u8], name: &str) -> Option<T> {
    let mut fields: Map<String, Value> = serde_json::from_slice(vote).ok()?;
    serde_json::from_value(fields.remove(name)?).ok()
}

/// The beginning of a text that may be too long for a vote, because it quotes a user's setting or etcd's log.
fn beginning(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

/// Reads a stored vote.
///
/// # Errors
/// A sentence that names the field that is missing or wrong.
pub fn parse_vote(bytes: &[u8]) -> Result<Vote, WireError> {
    parse_file("vote", (bytes, VOTE_BYTES), VERSION..=VERSION, |at| {
        Ok(Vote {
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
            follows_lock: at.get("follows_lock").optional(Node::flag)?.unwrap_or(false),
            learner_applied: at.get("learner_applied").optional(Node::number)?,
            calm: at.get("calm_ms").optional(Node::number)?.map(Span),
            allows_early: at.get("allows_early").optional(Node::flag)?.unwrap_or(false),
        })
    })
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
        let read = parse_vote(&encode_vote(&vote)).expect("others read it");
        assert!(read.conflict.is_some_and(|text| long.starts_with(&text) && text.len() > 1000));
    }
}
