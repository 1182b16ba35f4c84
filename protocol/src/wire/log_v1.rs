//! The format of the summary of a member's log, in a fence and in a sign-off.

use super::{WireError, fields::Node};
use crate::{
    cluster::MemberId,
    observation::{LogSummary, LogTerms},
};
use alloc::{format, string::String, vec::Vec};
use serde::Serialize;

#[derive(Serialize)]
pub(super) struct LogV1 {
    last_term: u64,
    last_index: u64,
    commit: u64,
    in_force: Vec<String>,
    configs: Vec<Vec<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    places: Vec<u64>,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    settled: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    terms: Vec<(u64, u64)>,
}

pub(super) fn log(log: &LogSummary) -> LogV1 {
    let ids = |config: &Vec<MemberId>| config.iter().map(|id| format!("{id}")).collect();
    LogV1 {
        last_term: log.last_term,
        last_index: log.last_index,
        commit: log.commit,
        in_force: ids(&log.in_force),
        configs: log.configs.iter().map(ids).collect(),
        places: log.config_indexes.clone(),
        settled: log.settled,
        terms: log.terms.0.clone(),
    }
}

pub(super) fn read_log(node: &Node<'_>) -> Result<LogSummary, WireError> {
    let at = node.map()?;
    Ok(LogSummary {
        last_term: at.get("last_term").number()?,
        last_index: at.get("last_index").number()?,
        commit: at.get("commit").number()?,
        // empty for a learner that has not received any entry yet
        in_force: at.get("in_force").list(Node::member_id)?,
        configs: at.get("configs").list(read_config)?,
        // missing in records of earlier versions
        config_indexes: at
            .get("places")
            .optional(|node| node.list(Node::number))?
            .unwrap_or_default(),
        settled: at.get("settled").optional(Node::flag)?.unwrap_or(false),
        terms: at
            .get("terms")
            .optional(|node| node.list(read_term).map(LogTerms))?
            .unwrap_or_default(),
    })
}

/// The index where a term begins, and the term.
fn read_term(node: &Node<'_>) -> Result<(u64, u64), WireError> {
    match node.list(Node::number)?.as_slice() {
        [from, term] => Ok((*from, *term)),
        _ => Err(node.wrong("is not an index and a term")),
    }
}

/// The voters of a configuration. An empty list is refused, because no fence could block it.
fn read_config(node: &Node<'_>) -> Result<Vec<MemberId>, WireError> {
    let voters = node.list(Node::member_id)?;
    if voters.is_empty() { Err(node.wrong("holds no voter")) } else { Ok(voters) }
}
