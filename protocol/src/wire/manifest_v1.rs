//! The format of a manifest, versions 1 and 2: `<prefix>/requorum/<uid>/inc/<incarnation>/snap/<revision>-<12
//! hex digits>.json`. It is written after the data and never changed. All later versions must be able to read
//! it, because a restore may have nothing else.

use super::{
    WireError,
    fields::{Node, parse_file},
    file, parts_v1,
};
use crate::{
    limits::MANIFEST_BYTES,
    manifest::{Doubt, Manifest, SnapshotTrigger},
};
use alloc::{format, string::String, vec::Vec};
use serde::Serialize;

/// The format version for a full snapshot that a restore may choose by itself.
const VERSION: u64 = 1;
/// The format version for a snapshot that is incremental or must be adopted. Releases that don't know it refuse the
/// manifest, so they can't choose the snapshot.
const DEMANDING: u64 = 2;

#[derive(Serialize)]
struct ManifestV1<'a> {
    v: u64,
    uid: &'a str,
    inc: u64,
    data: &'a str,
    sha256: String,
    size: u64,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    live_keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unleased_keys: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    check: Option<parts_v1::CheckV1>,
    applied_index: u64,
    raft_term: u64,
    cluster_id: String,
    taken_by: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    member_id: Option<String>,
    etcd_version: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    min_etcd: Option<String>,
    reason: &'static str,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    needs: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    compact_revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    doubt: Option<&'static str>,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    uncommitted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    taken: Option<u64>,
}

/// The stored form of a manifest.
pub fn encode_manifest(manifest: &Manifest) -> Vec<u8> {
    let demanding = manifest.doubt.is_some()
        || !manifest.needs.is_empty()
        || manifest.reason == SnapshotTrigger::Adopted;
    // versions that don't know this kind of doubt must not choose the snapshot either
    let uncommitted = manifest.doubt == Some(Doubt::Uncommitted);
    file(&ManifestV1 {
        v: if demanding { DEMANDING } else { VERSION },
        uid: &manifest.uid,
        inc: manifest.inc,
        data: &manifest.data,
        sha256: format!("{}", manifest.sha256),
        size: manifest.size,
        revision: manifest.revision,
        live_keys: manifest.live_keys,
        unleased_keys: manifest.unleased_keys,
        check: manifest.check.as_ref().map(parts_v1::check),
        applied_index: manifest.applied,
        raft_term: manifest.term,
        cluster_id: format!("{}", manifest.cluster_id),
        taken_by: manifest.taken_by.0,
        member_id: manifest.member.map(|id| format!("{id}")),
        etcd_version: &manifest.etcd_version,
        min_etcd: manifest.min_etcd.map(|version| format!("{version}")),
        reason: manifest.reason.name(),
        needs: &manifest.needs,
        compact_revision: manifest.compact,
        doubt: manifest.doubt.map(|doubt| if uncommitted { Doubt::Differs } else { doubt }.name()),
        uncommitted,
        taken: manifest.taken,
    })
}

/// Reads a stored manifest.
///
/// # Errors
/// A sentence that names the field that is missing or wrong.
pub fn parse_manifest(bytes: &[u8]) -> Result<Manifest, WireError> {
    parse_file("manifest", (bytes, MANIFEST_BYTES), VERSION..=DEMANDING, |at| {
        Ok(Manifest {
            uid: at.get("uid").text()?,
            inc: at.get("inc").number()?,
            data: at.get("data").text()?,
            sha256: at.get("sha256").digest()?,
            size: at.get("size").number()?,
            revision: at.get("revision").number()?,
            live_keys: at.get("live_keys").optional(Node::number)?,
            unleased_keys: at.get("unleased_keys").optional(Node::number)?,
            check: at.get("check").optional(parts_v1::read_check)?,
            applied: at.get("applied_index").number()?,
            term: at.get("raft_term").number()?,
            cluster_id: at.get("cluster_id").cluster_id()?,
            taken_by: at.get("taken_by").slot()?,
            member: at.get("member_id").optional(Node::member_id)?,
            etcd_version: at.get("etcd_version").text()?,
            min_etcd: at.get("min_etcd").etcd_version()?,
            reason: at.get("reason").named(SnapshotTrigger::parse)?,
            needs: at.get("needs").optional(|all| all.list(Node::text))?.unwrap_or_default(),
            compact: at.get("compact_revision").optional(Node::number)?,
            doubt: match at.get("uncommitted").optional(Node::flag)? {
                Some(true) => Some(Doubt::Uncommitted),
                Some(false) | None => {
                    at.get("doubt").optional(|doubt| doubt.named(Doubt::parse))?
                }
            },
            taken: at.get("taken").optional(Node::number)?,
        })
    })
}
