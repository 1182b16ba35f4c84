//! The format of the attribute `predecessor` of the cluster record.

use super::{WireError, fields::Node};
use crate::{
    observation::EntryId,
    registry::{Predecessor, Survivor},
};
use alloc::{boxed::Box, format, string::String, vec::Vec};
use serde::Serialize;

#[derive(Serialize)]
pub(super) struct PredecessorV1 {
    of: u64,
    inc: u64,
    etcd_cluster_id: String,
    survivors: Vec<SurvivorV1>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unsaved: Vec<u8>,
    intact: bool,
    loss: u64,
    named: bool,
}

#[derive(Serialize)]
struct SurvivorV1 {
    slot: u8,
    term: u64,
    index: u64,
    log: bool,
}

pub(super) fn encode(predecessor: &Predecessor) -> PredecessorV1 {
    let survivor = |it: &Survivor| SurvivorV1 {
        slot: it.seat_id.0,
        term: it.last.term,
        index: it.last.index,
        log: it.has_log,
    };
    PredecessorV1 {
        of: predecessor.of,
        inc: predecessor.inc,
        etcd_cluster_id: format!("{}", predecessor.cluster_id),
        survivors: predecessor.survivors.iter().map(survivor).collect(),
        unsaved: predecessor.unsaved.iter().map(|seat_id| seat_id.0).collect(),
        intact: predecessor.was_intact,
        loss: predecessor.loss,
        named: predecessor.is_named,
    }
}

pub(super) fn read(node: &Node<'_>) -> Result<Box<Predecessor>, WireError> {
    let at = node.map()?;
    Ok(Box::new(Predecessor {
        of: at.get("of").number()?,
        inc: at.get("inc").number()?,
        cluster_id: at.get("etcd_cluster_id").cluster_id()?,
        survivors: at.get("survivors").list(read_survivor)?,
        unsaved: at.get("unsaved").optional(|all| all.list(|it| it.slot()))?.unwrap_or_default(),
        was_intact: at.get("intact").flag()?,
        loss: at.get("loss").number()?,
        is_named: at.get("named").flag()?,
    }))
}

fn read_survivor(node: &Node<'_>) -> Result<Survivor, WireError> {
    let at = node.map()?;
    Ok(Survivor {
        seat_id: at.get("slot").slot()?,
        last: EntryId { term: at.get("term").number()?, index: at.get("index").number()? },
        has_log: at.get("log").flag()?,
    })
}
