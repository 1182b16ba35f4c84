//! The format of small maps that several records contain: seats, members, references to objects, restore
//! sources, content checks and attempts.

use super::{WireError, fields::Node};
use crate::{
    cluster::{Member, Seat, SeatId},
    limits::SLOTS_MAX,
    observation::{AttemptId, ContentCheck},
    registry::{ObjectRef, RestoreSource},
};
use alloc::{format, string::String, vec::Vec};
use serde::Serialize;

#[derive(Serialize)]
pub(super) struct SeatV1<'a> {
    slot: u8,
    name: &'a str,
    peer_url: &'a str,
    client_url: &'a str,
}

#[derive(Serialize)]
pub(super) struct MemberV1 {
    slot: u8,
    member_id: String,
}

#[derive(Serialize)]
pub(super) struct PinV1<'a> {
    key: &'a str,
    sha256: String,
}

#[derive(Serialize)]
pub(super) struct SourceV1<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    object: Option<PinV1<'a>>,
    revision: u64,
    bump: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    live_keys: Option<u64>,
    size: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    other_members: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    min_etcd: Option<String>,
}

#[derive(Serialize)]
pub(super) struct CheckV1 {
    revision: u64,
    hash_kv: u32,
    live_keys: u64,
}

#[derive(Serialize)]
pub(super) struct InAttemptV1 {
    inc: u64,
    attempt: u64,
}

pub(super) fn seats(seats: &[Seat]) -> Vec<SeatV1<'_>> {
    seats
        .iter()
        .map(|seat| SeatV1 {
            slot: seat.id.0,
            name: &seat.name,
            peer_url: &seat.peer_url,
            client_url: &seat.client_url,
        })
        .collect()
}

pub(super) fn members(members: &[Member]) -> Vec<MemberV1> {
    members
        .iter()
        .map(|member| MemberV1 { slot: member.seat_id.0, member_id: format!("{}", member.id) })
        .collect()
}

pub(super) fn pin(pin: &ObjectRef) -> PinV1<'_> {
    PinV1 { key: &pin.key, sha256: format!("{}", pin.sha256) }
}

pub(super) fn source(source: &RestoreSource) -> SourceV1<'_> {
    SourceV1 {
        object: source.object.as_ref().map(pin),
        revision: source.revision,
        bump: source.bump,
        live_keys: source.live_keys,
        size: source.size,
        min_etcd: source.min_etcd.map(|version| format!("{version}")),
        other_members: source.other_members.iter().map(|id| format!("{id}")).collect(),
    }
}

pub(super) const fn check(check: &ContentCheck) -> CheckV1 {
    CheckV1 { revision: check.revision, hash_kv: check.hash_kv, live_keys: check.live_keys }
}

pub(super) const fn in_attempt(at: &AttemptId) -> InAttemptV1 {
    InAttemptV1 { inc: at.inc, attempt: at.attempt }
}

/// Reads a list of at least one seat, with distinct numbers.
pub(super) fn read_seats(node: &Node<'_>) -> Result<Vec<Seat>, WireError> {
    let seats = node.list(|seat| {
        let at = seat.map()?;
        Ok(Seat {
            id: at.get("slot").slot()?,
            name: at.get("name").text()?,
            peer_url: at.get("peer_url").text()?,
            client_url: at.get("client_url").text()?,
        })
    })?;
    each_once(node, seats.iter().map(|seat| seat.id))?;
    if seats.is_empty() { Err(node.wrong("holds no seat")) } else { Ok(seats) }
}

/// Reads a list of members, with distinct seats. It may be empty.
pub(super) fn read_members(node: &Node<'_>) -> Result<Vec<Member>, WireError> {
    let members = node.list(|member| {
        let at = member.map()?;
        Ok(Member { seat_id: at.get("slot").slot()?, id: at.get("member_id").member_id()? })
    })?;
    each_once(node, members.iter().map(|member| member.seat_id))?;
    Ok(members)
}

fn each_once(node: &Node<'_>, slots: impl Iterator<Item = SeatId>) -> Result<(), WireError> {
    let mut seen = [false; SLOTS_MAX];
    for slot in slots {
        let Some(seen) = seen.get_mut(usize::from(slot.0)).filter(|seen| !**seen) else {
            return Err(node.wrong(format!("holds slot {slot} twice")));
        };
        *seen = true;
    }
    Ok(())
}

pub(super) fn read_pin(node: &Node<'_>) -> Result<ObjectRef, WireError> {
    let at = node.map()?;
    Ok(ObjectRef { key: at.get("key").text()?, sha256: at.get("sha256").digest()? })
}

pub(super) fn read_source(node: &Node<'_>) -> Result<RestoreSource, WireError> {
    let at = node.map()?;
    Ok(RestoreSource {
        object: at.get("object").optional(read_pin)?,
        revision: at.get("revision").number()?,
        bump: at.get("bump").number()?,
        live_keys: at.get("live_keys").optional(Node::number)?,
        size: at.get("size").number()?,
        min_etcd: at.get("min_etcd").etcd_version()?,
        other_members: at
            .get("other_members")
            .optional(|all| all.list(Node::member_id))?
            .unwrap_or_default(),
    })
}

pub(super) fn read_check(node: &Node<'_>) -> Result<ContentCheck, WireError> {
    let at = node.map()?;
    Ok(ContentCheck {
        revision: at.get("revision").number()?,
        hash_kv: at.get("hash_kv").number32()?,
        live_keys: at.get("live_keys").number()?,
    })
}

pub(super) fn read_in_attempt(node: &Node<'_>) -> Result<AttemptId, WireError> {
    let at = node.map()?;
    Ok(AttemptId { inc: at.get("inc").number()?, attempt: at.get("attempt").number()? })
}
