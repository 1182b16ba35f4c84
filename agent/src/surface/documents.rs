//! One example of each document of `-o json`, in which every field has a value.
//!
//! The examples pass through the product's types, so a field that a type has lost is missing in the result.

use crate::{
    config::SettingDocument,
    installer::AddedLines,
    local::{
        ReplyDocument, SavedDocument,
        check::{CheckDocument, MemberCheckDocument},
        doctor::{CheckOutcome, DoctorDocument, Finding},
        documents::StatusDocument,
        preview::{DryRunDocument, NodeSteps},
        setup::SetupDocument,
    },
    render::{self, kube::RebuildDocument},
};
use agent_runtime::{
    exit::{Code, Problem},
    report::{
        cost::*, history::HistoryDocument, keys::*, kube, snapshots::*, storage_cost::StorageCost,
    },
};
use protocol::{
    cluster::MemberId,
    observation::{Alarm, AlarmKind, EtcdStatus, ProbeResult, probes},
    reason::Reason,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn x() -> String {
    "x".into()
}

fn parsed<D: DeserializeOwned>(example: Value) -> D {
    serde_json::from_value(example).expect("the example has every field")
}

pub(super) fn status() -> StatusDocument {
    let crash = Reason::crash_loop(None);
    let reason =
        json!({ "code": crash.code.name(), "text": crash.text.to_string(), "members": ["x"] });
    let snapshot = json!({ "key": "x", "revision": 1, "taken": 1 });
    let counts = json!({ "s3_reads": 1, "s3_writes": 1, "s3_listings": 1, "dynamodb_reads": 1, "dynamodb_writes": 1 });
    let member = json!({
        "name": "x", "state": "x", "since": 1, "detail": "x", "requests": { "seconds": 1, "counts": counts },
        "progress": { "what": "x", "done": 1, "total": 1, "elapsed_ms": 1 },
        "disk": { "free": 1, "rehearsed": 1, "rehearsal_failure": "x", "old_due": 1, "old_kept": "x" },
    });
    let precondition = json!({ "kind": "x", "member": "x", "revisions": 1, "text": "x" });
    let overview = json!({
        "now": 1, "state": "healthy", "summary": "x", "asked": ["x"], "is_lost_long": true,
        "reasons": [reason], "members": [member], "snapshot": snapshot,
        "next": { "step": "x", "action": "x", "due": 1, "condition": "x" },
        "decided": { "at": 1, "version": 1, "by": "x", "text": "x" },
        "protection": { "protected": true, "reasons": [reason], "unsaved_seconds": 1, "needs_approval": true },
        "actions": [{ "code": "x", "text": "x", "node": "x", "argv": ["x"], "precondition": precondition }],
        "storage": { "is_pruned": true, "notes": ["x"] },
    });
    let checks = json!({
        "due": 1, "spare_voters": 1, "failures": [{ "node": "x", "since": 1, "text": "x" }],
        "tested": { "at": 1, "node": "x", "took_ms": 1, "key": "x", "only_verified": "x" },
        "witness": { "sites": [{ "members": ["x"], "may_fail": true }], "may_fail": ["x"], "obstacle": "x", "away": ["x"] },
    });
    let voter = json!({
        "name": "x", "slot": 1, "instance": "x", "member": true, "vote": "x", "vote_age_ms": 1, "fresh": true,
        "revision": 1, "fence": "x", "ran": 1, "etcd_version": "x", "etcdutl_version": "x",
    });
    let rehearsed = json!({
        "schema": "requorum.rehearsal/1", "key": "x", "revision": 1, "when": 1, "passed": true, "hash_kv": "x",
        "live_keys": "x", "failure": "x",
    });
    parsed(json!({
        "schema": "requorum.status/1", "uid": "x", "inc": 1, "phase": "x", "attempt": 1, "parked": "x", "paused": "x",
        "drift": "x", "verdict": "x", "opened": true, "missing": ["x"], "waiting": "x", "paused_until": 1, "pace": "x",
        "unpruned_since": 1, "unsaved_since": 1, "members": [voter], "newest_snapshot": snapshot, "reasons": [reason],
        "overview": overview, "checks": checks, "rehearsed": rehearsed,
        "request": { "rollback": true, "source": "x", "by": "x", "because": "x" },
        "alarms": [{ "alarm": "x", "member": "x", "member_id": "x", "says": "x", "cure": "x" }],
        "leader": { "name": "x", "epoch": 1 },
        "source": { "key": "x", "revision": 1, "bump": 1 },
        "adopted": [{ "sha256": "x", "by": "x", "because": "x", "said": 1 }],
        "rules": [{ "name": "x", "code": "x" }],
        "promise": { "served_by": 1, "whole_by": 1, "undecided": "x" },
        "bundle": { "saved": 1, "rebuilt_in": ["x"] },
    }))
}

fn history() -> HistoryDocument {
    let event = json!({
        "id": "x", "at": 1, "kind": "step", "by": "x", "text": "x", "code": "x", "inc": 1, "attempt": 1, "version": 1,
        "revision": 1, "revisions_lost": 1, "webhook": { "event": "x", "claim": ["x", 1], "answer": "x" },
    });
    HistoryDocument { pruned: Some(1), events: vec![parsed(event)], ..HistoryDocument::new(1) }
}

fn check() -> CheckDocument {
    let alarms = vec![Alarm { kind: AlarmKind::NoSpace, member: Some(MemberId(1)) }];
    let status = EtcdStatus { alarms, ..protocol::example::status(MemberId(1), 1) };
    let member = MemberCheckDocument::new(x(), x(), &ProbeResult::Status(status.clone()));
    let members = vec![MemberCheckDocument { refused: Some(x()), ..member }];
    CheckDocument::new(members, Some(status.cluster_id), probes::clusters([(&x(), &status)]))
}

#[rustfmt::skip]
pub(super) fn all() -> Vec<Value> {
    let (status, one, text, texts) = (status(), Some(1), || Some(x()), || vec![x()]);
    let problem = Problem::new(Code::Failed, "x").because("x").next("x");
    let saved = || SavedDocument { schema: "requorum.saved/1".into(), key: x(), revision: 1, size: 1, sha256: x(), doubt: text() };
    let members = status.overview.members.iter().map(|it| (x(), it.requests.clone()));
    let storage = StorageCost { bytes: 1, added_bytes_per_day: 1, seconds: 1, old_version_bytes: one, usd_per_month: 1.0,
        usd_rise_per_month: 1.0, usd_per_gib_month: 1.0 };
    let listed = ListedSnapshot { key: x(), id: x(), old_member: true, inc: 1, revision: 1, live_keys: one, unleased_keys: one,
        size: 1, sha256: x(), format: "x", taken: one, taken_by: text(), reason: "x", doubt: Some("x"),
        adopted: status.adopted.first().cloned(), trusted: true, newest: true };
    let keys = || vec![KeyDocument { key: x(), key_base64: Bytes(vec![1]), created: 1, modified: 1, leased: true,
        value_base64: Some(Bytes(vec![1])), since: Some("x") }];
    let object = || kube::ObjectDocument { kind: x(), namespace: text(), name: x() };
    vec![
        json!(status), json!(status.rehearsed), json!(history()), json!(check()), json!(problem.document()), json!(saved()),
        render::done_document("x", Some(&texts())),
        render::settings_document(&[SettingDocument { name: x(), value: x(), origin: text(), line: Some(1) }]),
        json!(ReplyDocument { saved: Some(saved()), ..ReplyDocument::new(true, "x", "x") }),
        json!(DoctorDocument::new(vec![Finding::of("x", CheckOutcome::Ok, problem.clone())])),
        json!(CostDocument::new(members).with_storage(Ok(storage), texts())),
        json!(SetupDocument { schema: "requorum.setup/1", unit: x(), member: x(), data_dir: x(), written: true,
            files: vec![AddedLines { path: "x".into(), lines: texts() }], warnings: texts(), requested: text() }),
        json!(DryRunDocument { schema: "requorum.dry-run/1", source: x(), revision: 1, size: 1, age: one, revisions_lost: one,
            loses: x(), measured_ms: one, estimate: one, obstacles: status.reasons.clone(), warnings: texts(),
            nodes: vec![NodeSteps { name: x(), steps: vec!["x"], left_out: text() }] }),
        json!(SnapshotListDocument { snapshots: vec![listed.clone()], unreadable: texts(), ..SnapshotListDocument::new("x", 1) }),
        json!(SnapshotPartsDocument { schema: "requorum.snapshot/1", listed, etcd_version: x(), min_etcd: text(), cluster_id: x(),
            hash_kv: text(), compact_revision: one, applied_index: 1, objects: vec![ObjectDocument { key: x(), size: one }] }),
        json!(PruneDocument::new(true, vec![PrunedSnapshotDocument { key: x(), kept: true, because: Some("x") }], texts(),
            vec![RefusedDeletion { key: x(), because: x() }])),
        json!(KeysDocument { schema: "requorum.keys/1", revision: 1, source: x(), compared_with: one, keys: keys() }),
        json!(KeyLogDocument { schema: "requorum.key-log/1", first: 1, last: 1, missing: vec![[1, 1]],
            revisions: vec![RevisionDocument { revision: 1, after: one, before: one, written: 1, deleted: 1, key: x(),
                key_base64: Bytes(vec![1]) }] }),
        json!(RestoredKeysDocument { schema: "requorum.restored-keys/1", keys: keys(), saved: text(), warnings: texts(),
            ..RestoredKeysDocument::default() }),
        json!(kube::DeletedDocument { schema: "requorum.kube-deleted/1", hidden: 1, warnings: texts(),
            gaps: vec![kube::GapDocument { first: 1, last: 1, after: one, before: one }],
            deletions: vec![kube::DeletionDocument { object: object(), revision: 1, after: one, before: one, state: "x",
                dependents: vec![object()] }] }),
        json!(kube::UndeleteDocument { schema: "requorum.kube-undelete/1", dry_run: true, written: 1, warnings: texts(),
            objects: vec![kube::PlannedDocument { object: object(), revision: 1 }],
            left_out: vec![kube::LeftOutDocument { object: object(), reason: "x", why: x() }] }),
        json!(RebuildDocument { schema: "requorum.kube-rebuild/1", dry_run: true, snapshot: x(), snapshot_saved: one, bundle: x(),
            bundle_saved: 1, kubernetes: text(), node_name: text(), address: Some([10, 0, 0, 1].into()), defaults: (None, None),
            taints: Some(texts()), files: [].into(), settings: texts(), warnings: texts() }),
    ]
}
