//! The format of a seat's record, rows `slot#0` to `slot#8` of the lock table, layout 1. Only changed
//! attributes are written (see [`changed`](super::changed)), so a claim of a seat cannot overwrite a fence
//! record that arrived in between.

use super::{
    WireError, attributes_v1,
    fields::{Fields, Node, parse_row_of},
    log_v1::{LogV1, log, read_log},
    parts_v1, row,
};
use crate::{
    cluster::{Instance, Nonce},
    observation::{EntryId, MemberHost, MemberLocation, MemberProgress, OperatorStop},
    registry::{
        Attestation, Evidence, Fence, Owner, RestoreReport, Salvage, SeatRecord, StartReport,
    },
};
use alloc::{boxed::Box, format, string::String};
use serde::Serialize;
use serde_json::{Map, Value};

const LAYOUT: u64 = 1;

#[derive(Serialize)]
struct SlotV1<'a> {
    layout: u64,
    #[serde(rename = "gen")]
    gen_: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<OwnerV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ran: Option<RanV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    attest: Option<AttestV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fence: Option<FenceV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    salvage: Option<SalvageV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    restore: Option<RestoreV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stopped: Option<StoppedV1<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reached: Option<ReachedV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    diverged: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    survivor_first: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped_save: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    listed: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    volume: Option<Value>,
    op_id: &'a str,
}

#[derive(Serialize)]
struct OwnerV1<'a> {
    instance: &'a str,
    nonce: &'a str,
    rvn: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_dir: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    peer_url: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_url: Option<&'a str>,
}

#[derive(Serialize)]
struct RanV1<'a> {
    inc: u64,
    instance: &'a str,
    member_id: String,
    plan: &'a str,
    fs: &'a str,
}

#[derive(Serialize)]
struct AttestV1<'a> {
    inc: u64,
    instance: &'a str,
    by: &'a str,
    because: &'a str,
}

#[derive(Serialize)]
struct FenceV1<'a> {
    inc: u64,
    attempt: u64,
    kind: &'static str,
    instance: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    log: Option<LogV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    shown: Option<LogV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    database: Option<EntryV1>,
}

#[derive(Serialize)]
struct EntryV1 {
    term: u64,
    index: u64,
}

#[derive(Serialize)]
struct SalvageV1<'a> {
    attempt: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    manifest: Option<&'a str>,
}

#[derive(Serialize)]
struct StoppedV1<'a> {
    boot_id: &'a str,
}

#[derive(Serialize)]
struct ReachedV1 {
    member_id: String,
    index: u64,
}

#[derive(Serialize)]
struct RestoreV1 {
    plan: String,
    attempt: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    content: Option<String>,
    failed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    started: Option<StartedV1>,
}

#[derive(Serialize)]
struct StartedV1 {
    cluster_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    check: Option<parts_v1::CheckV1>,
}

/// All attributes of a seat's row.
pub fn encode_slot(slot: &SeatRecord) -> Map<String, Value> {
    row(&SlotV1 {
        layout: LAYOUT,
        gen_: slot.gen_,
        owner: slot.owner.as_ref().map(owner),
        ran: slot.ran.as_ref().map(ran),
        attest: slot.attest.as_ref().map(attest),
        fence: slot.fence.as_ref().map(fence),
        salvage: slot.salvage.as_ref().map(|salvage| SalvageV1 {
            attempt: salvage.attempt,
            manifest: salvage.manifest.as_deref(),
        }),
        restore: slot.restore.as_ref().map(restore),
        stopped: slot.stopped.as_ref().map(|stopped| StoppedV1 { boot_id: &stopped.boot_id }),
        reached: slot.reached.map(|reached| ReachedV1 {
            member_id: format!("{}", reached.member_id),
            index: reached.index,
        }),
        origin: slot.origin.as_ref().map(attributes_v1::origin),
        diverged: slot.diverged.as_deref().map(attributes_v1::diverged),
        survivor_first: slot.survivor_first.as_ref().map(attributes_v1::survivor_first),
        skipped_save: slot.skipped_save.as_ref().map(attributes_v1::skipped_save),
        listed: slot.listed.as_ref().map(attributes_v1::listing),
        volume: slot.volume.as_deref().map(attributes_v1::volume),
        op_id: &slot.op_id,
    })
}

/// Reads the attributes of a seat's row.
///
/// # Errors
/// A sentence that names the attribute that is missing or wrong.
pub fn parse_slot(attributes: &Map<String, Value>) -> Result<SeatRecord, WireError> {
    parse_slot_row("slot", attributes)
}

/// Reads the attributes of the row called `row`.
pub(super) fn parse_slot_row(
    row: &str,
    attributes: &Map<String, Value>,
) -> Result<SeatRecord, WireError> {
    parse_row_of(&format!("row `{row}`"), attributes, LAYOUT, read)
}

fn read(at: &Fields<'_>) -> Result<SeatRecord, WireError> {
    Ok(SeatRecord {
        gen_: at.get("gen").number()?,
        owner: at.get("owner").optional(read_owner)?,
        ran: at.get("ran").optional(read_ran)?,
        attest: at.get("attest").optional(read_attest)?,
        fence: at.get("fence").optional(read_fence)?,
        salvage: at.get("salvage").optional(|node| {
            let at = node.map()?;
            Ok(Salvage {
                attempt: at.get("attempt").number()?,
                manifest: at.get("manifest").optional(Node::text)?,
            })
        })?,
        restore: at.get("restore").optional(read_restore)?,
        stopped: at
            .get("stopped")
            .optional(|node| Ok(OperatorStop { boot_id: node.map()?.get("boot_id").text()? }))?,
        reached: at.get("reached").optional(|node| {
            let at = node.map()?;
            let (member_id, index) = (at.get("member_id").member_id()?, at.get("index").number()?);
            Ok(MemberProgress { member_id, index })
        })?,
        origin: at.get("origin").optional(attributes_v1::read_origin)?,
        diverged: at.get("diverged").optional(attributes_v1::read_diverged)?.map(Box::new),
        survivor_first: at.get("survivor_first").optional(attributes_v1::read_survivor_first)?,
        skipped_save: at.get("skipped_save").optional(attributes_v1::read_skipped_save)?,
        listed: at.get("listed").optional(attributes_v1::read_listing)?,
        volume: at.get("volume").optional(attributes_v1::read_volume)?.map(Box::new),
        op_id: at.get("op_id").text()?,
    })
}

fn owner(owner: &Owner) -> OwnerV1<'_> {
    let location = owner.location.as_ref();
    OwnerV1 {
        instance: &owner.instance.0,
        nonce: &owner.nonce.0,
        rvn: &owner.rvn,
        data_dir: location.map(|location| location.data_dir.as_str()),
        peer_url: location.map(|location| location.peer_url.as_str()),
        client_url: owner.client_url.as_deref(),
    }
}

fn read_owner(node: &Node<'_>) -> Result<Owner, WireError> {
    let at = node.map()?;
    let data_dir = at.get("data_dir").optional(Node::text)?;
    let peer_url = at.get("peer_url").optional(Node::text)?;
    let location = data_dir.zip(peer_url);
    Ok(Owner {
        instance: Instance(at.get("instance").text()?),
        nonce: Nonce(at.get("nonce").text()?),
        rvn: at.get("rvn").text()?,
        location: location.map(|(data_dir, peer_url)| MemberLocation { data_dir, peer_url }),
        client_url: at.get("client_url").optional(Node::text)?,
    })
}

fn ran(ran: &MemberHost) -> RanV1<'_> {
    RanV1 {
        inc: ran.inc,
        instance: &ran.instance.0,
        member_id: format!("{}", ran.member_id),
        plan: &ran.plan,
        fs: &ran.fs,
    }
}

fn read_ran(node: &Node<'_>) -> Result<MemberHost, WireError> {
    let at = node.map()?;
    Ok(MemberHost {
        inc: at.get("inc").number()?,
        instance: Instance(at.get("instance").text()?),
        member_id: at.get("member_id").member_id()?,
        plan: at.get("plan").text()?,
        fs: at.get("fs").text()?,
    })
}

fn attest(attest: &Attestation) -> AttestV1<'_> {
    AttestV1 {
        inc: attest.inc,
        instance: &attest.instance.0,
        by: &attest.by,
        because: &attest.because,
    }
}

fn read_attest(node: &Node<'_>) -> Result<Attestation, WireError> {
    let at = node.map()?;
    Ok(Attestation {
        inc: at.get("inc").number()?,
        instance: Instance(at.get("instance").text()?),
        by: at.get("by").text()?,
        because: at.get("because").text()?,
    })
}

fn fence(fence: &Fence) -> FenceV1<'_> {
    FenceV1 {
        inc: fence.inc,
        attempt: fence.attempt,
        kind: fence.kind.name(),
        instance: &fence.instance.0,
        log: fence.log.as_ref().map(log),
        shown: fence.earlier_log.as_ref().map(log),
        database: fence.database.map(|last| EntryV1 { term: last.term, index: last.index }),
    }
}

fn read_fence(node: &Node<'_>) -> Result<Fence, WireError> {
    let at = node.map()?;
    Ok(Fence {
        inc: at.get("inc").number()?,
        attempt: at.get("attempt").number()?,
        kind: at.get("kind").named(Evidence::parse)?,
        instance: Instance(at.get("instance").text()?),
        log: at.get("log").optional(read_log)?,
        earlier_log: at.get("shown").optional(read_log)?,
        database: at.get("database").optional(|node| {
            let at = node.map()?;
            Ok(EntryId { term: at.get("term").number()?, index: at.get("index").number()? })
        })?,
    })
}

fn restore(restored: &RestoreReport) -> RestoreV1 {
    RestoreV1 {
        plan: format!("{}", restored.plan),
        attempt: restored.attempt,
        content: restored.content.map(|content| format!("{content}")),
        failed: restored.failed,
        started: restored.started.as_ref().map(started),
    }
}

fn read_restore(node: &Node<'_>) -> Result<RestoreReport, WireError> {
    let at = node.map()?;
    Ok(RestoreReport {
        content: at.get("content").optional(Node::digest)?,
        plan: at.get("plan").digest()?,
        attempt: at.get("attempt").number()?,
        started: at.get("started").optional(read_started)?,
        failed: at.get("failed").flag()?,
    })
}

fn started(started: &StartReport) -> StartedV1 {
    StartedV1 {
        cluster_id: format!("{}", started.cluster_id),
        leader: started.leader.map(|id| format!("{id}")),
        revision: started.revision,
        check: started.check.as_ref().map(parts_v1::check),
    }
}

fn read_started(node: &Node<'_>) -> Result<StartReport, WireError> {
    let at = node.map()?;
    Ok(StartReport {
        cluster_id: at.get("cluster_id").cluster_id()?,
        leader: at.get("leader").optional(Node::member_id)?,
        revision: at.get("revision").number()?,
        check: at.get("check").optional(parts_v1::read_check)?,
    })
}
