//! The format of `<prefix>/requorum/cluster.json`, versions 1 and 2. From this file a machine without any
//! state learns the cluster's uid and where its lock table is. If two clusters use the same prefix, the second
//! one finds the file of the first.
//!
//! The first release knows only the table in DynamoDB in which a cluster was founded. With any other address
//! the file has version 2, which that release refuses.

use super::{
    WireError,
    fields::{Fields, Node, parse_file},
    file,
};
use crate::{
    limits::{CLUSTER_BYTES, SLOTS_MAX},
    lock::{LockAddress, LockKind},
};
use alloc::{format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

const VERSION: u64 = 2;

/// The content of `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterFile {
    /// The cluster's uid.
    pub uid: String,
    /// Its number of seats when the file was written.
    pub seats: usize,
    /// Where its lock table is.
    pub lock: LockAddress,
}

#[derive(Serialize)]
struct ClusterV1<'a> {
    v: u64,
    uid: &'a str,
    seats: usize,
    #[serde(flatten)]
    lock: AddressV1<'a>,
}

#[derive(Serialize)]
pub(super) struct AddressV1<'a> {
    lock: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    moves: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    move_id: Option<&'a str>,
}

impl<'a> AddressV1<'a> {
    pub(super) fn of(address: &'a LockAddress) -> Self {
        let move_id = address.move_id.as_deref();
        Self { lock: address.kind.name(), moves: move_id.map(|_| address.moves), move_id }
    }

    pub(super) fn read(at: &Fields<'_>) -> Result<LockAddress, WireError> {
        let (lock, moves, move_id) = (at.get("lock"), at.get("moves"), at.get("move_id"));
        if moves.optional(Node::number)?.is_none() && move_id.optional(Node::text)?.is_none() {
            let kind = lock.optional(|lock| lock.named(LockKind::parse))?;
            return Ok(LockAddress::first(kind.unwrap_or(LockKind::DynamoDb)));
        }
        let kind = lock.named(LockKind::parse)?;
        Ok(LockAddress { kind, moves: moves.number()?, move_id: Some(move_id.text()?) })
    }
}

/// The stored form of `cluster.json`.
pub fn encode_cluster(cluster: &ClusterFile) -> Vec<u8> {
    let v = if cluster.lock == LockAddress::first(LockKind::DynamoDb) { 1 } else { VERSION };
    file(&ClusterV1 {
        v,
        uid: &cluster.uid,
        seats: cluster.seats,
        lock: AddressV1::of(&cluster.lock),
    })
}

/// Reads a stored `cluster.json`.
///
/// # Errors
/// A sentence that names the field that is missing or wrong.
pub fn parse_cluster(bytes: &[u8]) -> Result<ClusterFile, WireError> {
    parse_file("cluster.json", (bytes, CLUSTER_BYTES), 1..=VERSION, |at| {
        let seats = at.get("seats");
        let number = seats.number()?;
        Ok(ClusterFile {
            uid: at.get("uid").text()?,
            seats: usize::try_from(number)
                .ok()
                .filter(|seats| (1..=SLOTS_MAX).contains(seats))
                .ok_or_else(|| {
                    seats.wrong(format!("is {number}, but a cluster has 1 to {SLOTS_MAX}"))
                })?,
            lock: AddressV1::read(at)?,
        })
    })
}

/// Whether this is a `cluster.json` of a later version, which this version can't read.
pub fn is_later_cluster(bytes: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Version {
        v: u64,
    }
    serde_json::from_slice::<Version>(bytes).is_ok_and(|it| it.v > VERSION)
}
