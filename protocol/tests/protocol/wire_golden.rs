//! Checks that everything in `tests/golden/` can still be read: one file for each record and version, with
//! all fields and with as few as possible. Each must parse to its record, and that record must encode to the
//! same bytes.
//!
//! `REWRITE=1 cargo test -p protocol --test protocol wire_golden` writes the files again. That is right only for a
//! version that was never released.

use crate::records;
use protocol::{
    cluster::{Digest, MemberId, SeatId},
    lock::{LockAddress, LockKind},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    observation::{EntryId, LogTerms, MemberLocation},
    pack::{BlockEncoding, Pack},
    registry::{ClusterRecord, Evidence, SeatRecord, UnattendedMember},
    version::{EtcdVersion, InstalledVersions},
    vote::Vote,
    wire,
};
use serde_json::{Map, Value};
use std::{fmt::Debug, fs, path::PathBuf};

fn golden(name: &str, encoded: &[u8]) -> Vec<u8> {
    let path: PathBuf = [env!("CARGO_MANIFEST_DIR"), "tests", "golden", name].iter().collect();
    if std::env::var_os("REWRITE").is_some_and(|value| value == "1") {
        fs::write(&path, encoded).expect("tests/golden can be written");
    }
    fs::read(&path).unwrap_or_else(|error| panic!("{name} ({error}): REWRITE=1 writes it"))
}

fn file<T: PartialEq + Debug>(
    name: &str,
    record: &T,
    encode: fn(&T) -> Vec<u8>,
    parse: fn(&[u8]) -> Result<T, wire::WireError>,
) {
    let encoded = encode(record);
    let stored = golden(name, &encoded);
    assert_eq!(parse(&stored).as_ref(), Ok(record), "{name} is read as it was meant");
    assert_eq!(String::from_utf8_lossy(&encoded), String::from_utf8_lossy(&stored), "{name}");
    let version = if name.contains("_v2") { "2" } else { "1" };
    let head = format!("{{\n  \"v\": {version},\n");
    assert!(stored.starts_with(head.as_bytes()) && stored.ends_with(b"}\n"), "{name}");
}

/// A vote without reports, as the releases up to 0.4.0 wrote it. They left out `follows_lock` at first.
fn vote_file(name: &str, vote: &Vote) {
    let path: PathBuf = [env!("CARGO_MANIFEST_DIR"), "tests", "golden", name].iter().collect();
    let (stored, vote) = (fs::read(path).expect(name), vote.clone().into());
    let [mut fields, written] = [&stored, &wire::encode_vote(&vote)]
        .map(|bytes| serde_json::from_slice::<Value>(bytes).expect(name));
    fields["follows_lock"] = true.into();
    assert_eq!((wire::parse_vote(&stored), written), (Ok(vote), fields), "{name}");
}

#[test]
fn a_vote_of_0_5_0_is_written_again_byte_for_byte() {
    let stored = include_bytes!("../golden/vote_v1_reports.json");
    let read = wire::parse_vote(stored).expect("it is valid");
    assert!(read.vote.stores.is_some() && read.checks.is_some() && read.report.is_some());
    assert_eq!(String::from_utf8_lossy(&wire::encode_vote(&read)), String::from_utf8_lossy(stored));
}

/// Compares attributes without their order, because the lock table keeps none.
fn row<T: PartialEq + Debug>(
    name: &str,
    record: &T,
    encode: fn(&T) -> Map<String, Value>,
    parse: fn(&Map<String, Value>) -> Result<T, wire::WireError>,
) {
    let encoded = encode(record);
    let mut bytes = serde_json::to_vec_pretty(&encoded).expect("JSON serializes");
    bytes.push(b'\n');
    let stored = serde_json::from_slice(&golden(name, &bytes)).expect("a golden row is a JSON map");
    assert_eq!(parse(&stored).as_ref(), Ok(record), "{name} is read as it was meant");
    assert_eq!(encoded, stored, "{name}");
}

/// A learner that was fenced before it received an entry. Its log has no configuration.
fn fenced_learner() -> SeatRecord {
    let mut record = records::full_slot();
    if let Some(log) = record.fence.as_mut().and_then(|fence| fence.log.as_mut()) {
        (log.last_term, log.last_index, log.commit) = (0, 0, 0);
        log.in_force.clear();
        log.configs.clear();
        log.config_indexes.clear();
        log.settled = false;
        log.terms = LogTerms::default();
    }
    record
}

/// A seat's record of an earlier version. It has no indexes of configurations, no operator's stop and no
/// progress of the member.
fn fenced_early() -> SeatRecord {
    let mut record = SeatRecord { stopped: None, reached: None, ..records::full_slot() };
    if let Some(log) = record.fence.as_mut().and_then(|fence| fence.log.as_mut()) {
        log.config_indexes.clear();
        log.settled = false;
        log.terms = LogTerms::default();
    }
    record
}

/// A fence record of an earlier version, without the terms of the log.
fn fenced_without_terms() -> SeatRecord {
    let mut record = records::full_slot();
    if let Some(log) = record.fence.as_mut().and_then(|fence| fence.log.as_mut()) {
        log.terms = LogTerms::default();
    }
    record
}

#[test]
fn files() {
    vote_file("vote_v1_full.json", &records::full_vote());
    vote_file("vote_v1_minimal.json", &records::minimal_vote());
    let conflict = Some("etcd.service sets --listen-client-urls".to_owned());
    let conflicting = Vote { conflict, ..records::minimal_vote() };
    vote_file("vote_v1_conflict.json", &conflicting);
    let full = Some("/var/lib/etcd has 12 MB free, and 171 MB are needed".to_owned());
    let short = Vote { full, ..records::minimal_vote() };
    vote_file("vote_v1_disk_full.json", &short);
    file(
        "manifest_v1_full.json",
        &records::full_manifest(),
        wire::encode_manifest,
        wire::parse_manifest,
    );
    file(
        "manifest_v1_minimal.json",
        &records::minimal_manifest(),
        wire::encode_manifest,
        wire::parse_manifest,
    );
    file(
        "manifest_v2.json",
        &records::demanding_manifest(),
        wire::encode_manifest,
        wire::parse_manifest,
    );
    file(
        "manifest_v2_uncommitted.json",
        &Manifest {
            doubt: Some(Doubt::Uncommitted),
            reason: SnapshotTrigger::Salvage,
            ..records::full_manifest()
        },
        wire::encode_manifest,
        wire::parse_manifest,
    );
    file("plan_v1_full.json", &records::full_plan(), wire::encode_plan, wire::parse_plan);
    file("plan_v1_minimal.json", &records::minimal_plan(), wire::encode_plan, wire::parse_plan);
    // The digest in `ctrl.plan` is that of the stored bytes.
    let plan = records::full_plan();
    let stored = golden("plan_v1_full.json", &wire::encode_plan(&plan));
    assert_eq!(wire::plan_digest(&plan), Digest::of(&stored));
    assert_ne!(wire::plan_digest(&plan), wire::plan_digest(&records::minimal_plan()));
}

/// The trailer is built here by hand, as its format says.
#[test]
fn packs() {
    let cut_off = Pack { size: 32, runs: Vec::new(), ..records::full_pack() };
    let sealed = Pack { stored: BlockEncoding::SealedZstd, ..cut_off };
    let cases = [
        ("pack_v2_full.json", records::full_pack(), 70_000),
        ("pack_v2_minimal.json", records::minimal_pack(), 32),
        ("pack_v2_sealed.json", sealed, 245),
    ];
    for (name, pack, blocks) in cases {
        let encoded = wire::encode_pack_tail(&pack, blocks);
        let (index, trailer) = encoded.split_at(encoded.len() - wire::PACK_TRAILER);
        let stored = golden(name, index);
        assert_eq!(String::from_utf8_lossy(index), String::from_utf8_lossy(&stored), "{name}");
        assert!(stored.starts_with(b"{\"v\":2,") && stored.ends_with(b"}\n"), "{name}");
        let mut wanted = b"RQPACK2\n".to_vec();
        wanted.extend((stored.len() as u64).to_le_bytes());
        wanted.extend(u64::to_le_bytes(blocks));
        wanted.extend(Digest::of(&stored).0);
        assert_eq!(trailer, wanted, "{name}");
        let trailer = wire::parse_pack_trailer(&wanted, blocks + encoded.len() as u64);
        let trailer = trailer.expect("it is one");
        assert_eq!(wire::parse_pack_index(&trailer, &stored), Ok(pack), "{name}");
    }
}

/// The seat of an agent that records where its member is.
fn located() -> SeatRecord {
    let mut record = records::full_slot();
    if let Some(owner) = &mut record.owner {
        let (data_dir, peer_url) = ("/var/lib/etcd".to_owned(), "http://a:2380".to_owned());
        owner.location = Some(MemberLocation { data_dir, peer_url });
    }
    record
}

/// The seat of a member that lost its log and still has its database.
fn fenced_without_a_log() -> SeatRecord {
    let mut record = records::full_slot();
    if let Some(fence) = &mut record.fence {
        fence.kind = Evidence::DataLost;
        fence.log = None;
        fence.database = Some(EntryId { term: 3, index: 5_010 });
    }
    record
}

/// An adopted cluster with a member that has no agent.
fn with_a_member_without_agent() -> ClusterRecord {
    let stale = UnattendedMember {
        id: MemberId(0x2a),
        peer_url: "http://gone:2380".to_owned(),
        learner: false,
        started: true,
    };
    ClusterRecord { unattended: vec![stale], ..records::full_ctrl() }
}

#[test]
fn rows() {
    row("ctrl_v1_full.json", &records::full_ctrl(), wire::encode_ctrl, wire::parse_ctrl);
    row("ctrl_v1_minimal.json", &records::minimal_ctrl(), wire::encode_ctrl, wire::parse_ctrl);
    let unattended = with_a_member_without_agent();
    row("ctrl_v1_unattended.json", &unattended, wire::encode_ctrl, wire::parse_ctrl);
    row("slot_v1_full.json", &records::full_slot(), wire::encode_slot, wire::parse_slot);
    row("slot_v1_minimal.json", &records::minimal_slot(), wire::encode_slot, wire::parse_slot);
    row("slot_v1_learner.json", &fenced_learner(), wire::encode_slot, wire::parse_slot);
    row("save_v1_full.json", &records::full_saver(), wire::encode_save, wire::parse_save);
    row("save_v1_minimal.json", &records::minimal_saver(), wire::encode_save, wire::parse_save);
    row("slot_v1_located.json", &located(), wire::encode_slot, wire::parse_slot);
    let database_left = fenced_without_a_log();
    row("slot_v1_database_left.json", &database_left, wire::encode_slot, wire::parse_slot);
    row("slot_v1_unplaced.json", &fenced_early(), wire::encode_slot, wire::parse_slot);
    row("slot_v1_without_terms.json", &fenced_without_terms(), wire::encode_slot, wire::parse_slot);
}

#[test]
fn adoptions_of_earlier_versions_are_read() {
    let full = records::full_ctrl();
    let mut old = wire::encode_ctrl(&full);
    let digests: Vec<String> =
        full.adopted.iter().map(|adoption| adoption.sha256.to_string()).collect();
    assert!(!digests.is_empty());
    old["adopted"] = serde_json::json!(digests);
    let read = wire::parse_ctrl(&old).expect("an older record is read");
    let known: Vec<String> =
        read.adopted.iter().map(|adoption| adoption.sha256.to_string()).collect();
    assert_eq!(known, digests);
    assert!(read.adopted.iter().all(|adoption| adoption.inc == full.inc));
}

#[test]
fn versions_of_etcd() {
    let versions = InstalledVersions {
        etcd: Some(EtcdVersion(3, 6, 17)),
        etcdutl: Some(EtcdVersion(3, 5, 30)),
    };
    let vote =
        Vote { versions, etcd_error: Some("invalid downgrade".into()), ..records::minimal_vote() };
    vote_file("vote_v1_versions.json", &vote);
    let min_etcd = Some(EtcdVersion(3, 7, 0));
    let manifest = Manifest { min_etcd, ..records::minimal_manifest() };
    file("manifest_v1_min_etcd.json", &manifest, wire::encode_manifest, wire::parse_manifest);
    let mut plan = records::full_plan();
    plan.source.min_etcd = min_etcd;
    file("plan_v1_min_etcd.json", &plan, wire::encode_plan, wire::parse_plan);
}

#[test]
fn outdated_urls() {
    let outdated_urls = vec![(SeatId(0), "https://old.example:2380".to_owned())];
    let ctrl = ClusterRecord { outdated_urls, ..records::minimal_ctrl() };
    row("ctrl_v1_outdated_urls.json", &ctrl, wire::encode_ctrl, wire::parse_ctrl);
}

#[test]
fn the_address_of_the_lock_table() {
    let founded = |kind| wire::ClusterFile { lock: LockAddress::first(kind), ..records::cluster() };
    let released = include_bytes!("../golden/cluster_v1.json");
    assert_eq!(wire::parse_cluster(released), Ok(founded(LockKind::DynamoDb)));
    for (name, cluster) in [
        ("cluster_v1_dynamodb.json", founded(LockKind::DynamoDb)),
        ("cluster_v2_s3.json", founded(LockKind::S3)),
        ("cluster_v2_moved.json", records::cluster()),
    ] {
        file(name, &cluster, wire::encode_cluster, wire::parse_cluster);
    }
    let vote = records::minimal_vote();
    vote_file("vote_v1_follows_lock.json", &vote);
    let early = Vote { allows_early: true, ..vote.clone() };
    vote_file("vote_v1_early.json", &early);
    let vote = Vote { learner_applied: Some(41), ..vote };
    vote_file("vote_v1_learner.json", &vote);
}

#[test]
fn a_closed_lock_table_in_the_bucket() {
    use wire::lock_move::{close, parse_closed, record_state};
    let rows = |table: &wire::InMemoryTable| -> wire::Rows {
        table.read().map(|(name, row)| (name.to_owned(), row.clone())).collect()
    };
    let (ctrl, to) = (records::minimal_ctrl(), records::cluster().lock);
    let mut table = wire::InMemoryTable::default();
    table.write(&wire::changed(&protocol::change::genesis(ctrl.clone()), "op-1"));
    table.write(&close(&ctrl, &to, || "op-2".into()));
    table.write(&record_state(&rows(&table), || "op-3".into()));
    let lock = wire::LockObject {
        uid: ctrl.uid.clone(),
        version: "9a".into(),
        applied: vec!["op-3".into()],
        table,
    };
    let stored = wire::parse_lock(&golden("lock_v1_closed.json", &wire::encode_lock(&lock)));
    assert_eq!(stored.as_ref(), Ok(&lock));

    let refused = wire::parse_records(lock.table.read()).expect_err("as by the first release");
    assert!(refused.to_string().contains("upgrade requorum"), "{refused}");
    let closed = parse_closed(&rows(&lock.table)).expect("readable").expect("closed");
    let moved = ClusterRecord { version: ctrl.version + 1_000_000, op_id: "op-2".into(), ..ctrl };
    assert_eq!(wire::parse_ctrl(&closed.state.expect("recorded")["ctrl"]), Ok(moved));
    assert_eq!(closed.to, to);
}

#[test]
fn a_manifest_may_count_unleased_keys() {
    let manifest = Manifest { unleased_keys: Some(5), ..records::full_manifest() };
    file("manifest_v1_unleased.json", &manifest, wire::encode_manifest, wire::parse_manifest);
}
