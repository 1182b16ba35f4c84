//! The format of the field `checks` of a vote.

use crate::{
    checks::{CheckReport, FailedCheck, Fault, NodeKeys, RestoreTest, SavedSnapshot},
    cluster::SeatId,
    time::Span,
    version::EtcdVersion,
};
use alloc::{
    string::{String, ToString as _},
    vec::Vec,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ChecksV1 {
    #[serde(skip_serializing_if = "Option::is_none")]
    regular: Option<SnapshotV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    latest: Option<SnapshotV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tested: Option<TestV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    tests_since: Option<u64>,
    recipients: Vec<u32>,
    identities: Vec<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failed_look: Option<FailureV1>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failed_test: Option<FailureV1>,
    rehearsed: u64,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    ready: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    failed_node: Option<FailureV1>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    signers: Vec<u32>,
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    looked: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    unreached: Option<Vec<u8>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    silence: Option<(u64, String)>,
}

#[derive(Serialize, Deserialize)]
struct SnapshotV1 {
    key: String,
    base: String,
    applied: u64,
    taken: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    began: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct TestV1 {
    at: u64,
    node: String,
    took_ms: u64,
    key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    only_verified: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    etcd: Option<(String, String)>,
}

#[derive(Serialize, Deserialize)]
struct FailureV1 {
    fault: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    base: Option<String>,
    since: u64,
    why: String,
}

pub(super) fn encode(report: CheckReport) -> ChecksV1 {
    let snapshot = |SavedSnapshot { key, base, applied, taken, began }| SnapshotV1 {
        key,
        base,
        applied,
        taken,
        began,
    };
    let failure = |FailedCheck { fault, base, since, why }| FailureV1 {
        fault: fault.name().into(),
        base,
        since,
        why,
    };
    ChecksV1 {
        regular: report.regular.map(snapshot),
        latest: report.latest.map(snapshot),
        tested: report.tested.map(|it| TestV1 {
            at: it.at,
            node: it.node,
            took_ms: it.took.0,
            key: it.key,
            only_verified: it.only_verified,
            etcd: it.etcd.map(|(oldest, newest)| (oldest.to_string(), newest.to_string())),
        }),
        tests_since: report.tests_since,
        recipients: report.keys.recipients,
        identities: report.keys.identities,
        failed_look: report.failed_look.map(failure),
        failed_test: report.failed_test.map(failure),
        rehearsed: report.rehearsed,
        ready: report.is_ready,
        signers: report.signers,
        looked: report.has_looked,
        failed_node: report.failed_node.map(failure),
        unreached: report.unreached.map(|all| all.into_iter().map(|it| it.0).collect()),
        silence: report.silence,
    }
}

pub(super) fn read(stored: &Value) -> Option<CheckReport> {
    let stored = ChecksV1::deserialize(stored).ok()?;
    let snapshot = |SnapshotV1 { key, base, applied, taken, began }| SavedSnapshot {
        key,
        base,
        applied,
        taken,
        began,
    };
    let failure = |FailureV1 { fault, base, since, why }| FailedCheck {
        fault: Fault::parse(&fault).unwrap_or(Fault::Unable),
        base,
        since,
        why,
    };
    Some(CheckReport {
        regular: stored.regular.map(snapshot),
        latest: stored.latest.map(snapshot),
        tested: stored.tested.map(|it| RestoreTest {
            at: it.at,
            node: it.node,
            took: Span(it.took_ms),
            key: it.key,
            only_verified: it.only_verified,
            etcd: it.etcd.and_then(|(oldest, newest)| {
                EtcdVersion::parse(&oldest).zip(EtcdVersion::parse(&newest))
            }),
        }),
        tests_since: stored.tests_since,
        keys: NodeKeys::new(stored.recipients, stored.identities),
        failed_look: stored.failed_look.map(failure),
        failed_test: stored.failed_test.map(failure),
        rehearsed: stored.rehearsed,
        is_ready: stored.ready,
        signers: stored.signers,
        has_looked: stored.looked,
        failed_node: stored.failed_node.map(failure),
        unreached: stored.unreached.map(|all| all.into_iter().map(SeatId).collect()),
        silence: stored.silence,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = r#"{
        "regular":{"key":"inc/1/snap/a.json","base":"inc/1/data/a.pack","applied":9,"taken":70},
        "latest":{"key":"inc/1/snap/b.json","base":"inc/1/data/b.db","applied":10,"taken":71},
        "tested":{"at":72,"node":"etcd1","took_ms":900,"key":"inc/1/snap/a.json","only_verified":"full",
            "etcd":["3.5.30","3.6.5"]},
        "tests_since":60,"recipients":[1,2],"identities":[2],
        "failed_look":{"fault":"unreadable","base":"inc/1/data/b.db","since":73,"why":"denied"},
        "failed_test":{"fault":"unable","since":74,"why":"no etcdutl"},"rehearsed":75,
        "ready":true,"signers":[3],"looked":true,"unreached":[2],
        "failed_node":{"fault":"unready","since":76,"why":"no room"}}"#;

    #[test]
    fn a_report_keeps_its_format() {
        let stored: Value = serde_json::from_str(STORED).expect("JSON");
        assert_eq!(serde_json::json!(encode(read(&stored).expect("it is valid"))), stored);
    }
}
