//! One of each stored record with all fields, and one with as few as possible. `tests/golden/` has their
//! stored forms, so change a value only together with a new version of its format.

use protocol::{
    cluster::{ClusterId, Digest, Instance, Member, MemberId, Nonce, Seat, SeatId},
    lock::{LockAddress, LockKind},
    manifest::{Doubt, Manifest, SnapshotTrigger},
    observation::{
        AttemptId, ContentCheck, LogSummary, LogTerms, MemberHost, MemberProgress, OperatorStop,
    },
    pack::{BLOCK, BlockEncoding, BlockRange, Pack},
    plan::Plan,
    registry::{
        Adoption, Approval, ApprovalReason, Attestation, ClusterRecord, Evidence, Fence, Lease,
        ObjectRef, Operation, Owner, Phase, RestoreReport, RestoreRequest, RestoreSource, Salvage,
        Saver, SeatRecord, Stage, StartReport, WaitingFor,
    },
    time::Span,
    vote::{Health, Vote},
    wire::ClusterFile,
};

const CHECK: ContentCheck =
    ContentCheck { revision: 1_000_004_242, hash_kv: u32::MAX, live_keys: 17 };
/// A number that a double can't hold exactly, to check that none is read as a double.
const LARGE: u64 = i64::MAX as u64;

fn text(text: &str) -> String {
    text.to_owned()
}

fn digest(of: &str) -> Digest {
    Digest::of(of.as_bytes())
}

fn seats() -> Vec<Seat> {
    (0..3)
        .map(|seat_id| Seat {
            id: SeatId(seat_id),
            name: format!("etcd{seat_id}"),
            peer_url: format!("https://etcd{seat_id}.example:2380"),
            client_url: format!("https://etcd{seat_id}.example:2379"),
        })
        .collect()
}

fn members() -> Vec<Member> {
    let ids = [0x8e9e_05c5_2164_694d, 0xf, u64::MAX];
    (0..3).map(SeatId).zip(ids).map(|(seat_id, id)| Member { seat_id, id: MemberId(id) }).collect()
}

fn source() -> RestoreSource {
    RestoreSource {
        object: Some(ObjectRef {
            key: text("inc/1/snap/00000000000000004242-0e5751c026e5.json"),
            sha256: digest("source"),
        }),
        revision: 4_242,
        bump: 1_000_000_000,
        live_keys: Some(0),
        size: LARGE,
        other_members: vec![MemberId(0xf), MemberId(u64::MAX)],
        min_etcd: None,
    }
}

fn empty_source() -> RestoreSource {
    RestoreSource { live_keys: None, ..RestoreSource::empty() }
}

/// `cluster.json`, which has no optional fields.
pub(crate) fn cluster() -> ClusterFile {
    let lock = LockAddress::first(LockKind::DynamoDb).next(LockKind::S3, text("c41e07b9"));
    ClusterFile { uid: text("6f1d8a3e"), seats: 3, lock }
}

/// A vote with all fields.
pub(crate) fn full_vote() -> Vote {
    Vote {
        instance: Instance(text("i-0abc \"quoted\" \u{1f980}")),
        nonce: Nonce(text("n1")),
        seq: LARGE,
        inc: 2,
        quarantined: true,
        revision: 4_242,
        manifest: Some(text("inc/1/snap/x.json")),
        doubt: Some(Doubt::Differs),
        stores: None,
        ..protocol::example::vote(SeatId(8), Health::NoQuorum)
    }
}

/// A vote with as few fields as possible.
pub(crate) fn minimal_vote() -> Vote {
    Vote { seq: 0, inc: 0, stores: None, ..protocol::example::vote(SeatId(0), Health::Unknown) }
}

/// A manifest with all fields.
pub(crate) fn full_manifest() -> Manifest {
    Manifest {
        uid: text("6f1d8a3e"),
        inc: 1,
        data: text("inc/1/data/5a.db"),
        sha256: digest("data"),
        size: 20_480,
        revision: 4_242,
        live_keys: Some(17),
        unleased_keys: None,
        check: Some(CHECK),
        applied: 5_000,
        term: 3,
        cluster_id: ClusterId(0xcdf8_181d_1e5b_7f0a),
        taken_by: SeatId(1),
        member: Some(MemberId(0xf)),
        etcd_version: text("3.5.30"),
        reason: SnapshotTrigger::BeforeRollback,
        needs: Vec::new(),
        compact: Some(4_000),
        doubt: None,
        taken: Some(1_790_000_000),
        min_etcd: None,
    }
}

/// A manifest with as few fields as possible.
pub(crate) fn minimal_manifest() -> Manifest {
    Manifest {
        live_keys: None,
        check: None,
        applied: 0,
        term: 0,
        member: None,
        reason: SnapshotTrigger::Salvage,
        compact: None,
        taken: None,
        ..full_manifest()
    }
}

/// The manifest of a doubtful incremental snapshot. Agents that don't know these must refuse it.
pub(crate) fn demanding_manifest() -> Manifest {
    Manifest {
        data: text("inc/1/data/5b.pack"),
        needs: vec![text("inc/1/data/5a.db"), text("inc/1/data/59.pack")],
        doubt: Some(Doubt::Shrunk),
        reason: SnapshotTrigger::Timer,
        ..full_manifest()
    }
}

/// The agent that saves snapshots, if no seat is left out.
pub(crate) fn minimal_saver() -> Saver {
    Saver { passed: Vec::new(), ..full_saver() }
}

/// The agent that saves snapshots, with seats that are left out for now.
pub(crate) fn full_saver() -> Saver {
    let passed = vec![SeatId(2), SeatId(0)];
    Saver {
        member: SeatId(1),
        rvn: text("9f2c"),
        chain: text("77aa"),
        period: Span(60_000),
        passed,
    }
}

/// A plan with all fields.
pub(crate) fn full_plan() -> Plan {
    Plan {
        uid: text("6f1d8a3e"),
        inc: 2,
        attempt: 7,
        epoch: 9,
        token: text("6f1d8a3e-2-7"),
        seats: seats(),
        source: source(),
        fallbacks: vec![text("inc/1/snap/a.json"), text("inc/1/snap/b.json")],
        loss: 12,
        because: text("2 of 3 members can't run again"),
    }
}

/// A plan with as few fields as possible: that of the first incarnation.
pub(crate) fn minimal_plan() -> Plan {
    Plan { inc: 1, source: empty_source(), fallbacks: Vec::new(), ..full_plan() }
}

/// A cluster record with all fields.
pub(crate) fn full_ctrl() -> ClusterRecord {
    let plan_key = text("inc/1/plan/3-4-5feceb66ffc8.json");
    ClusterRecord {
        version: 41,
        uid: text("6f1d8a3e"),
        inc: 1,
        token: text("6f1d8a3e-1"),
        cluster_id: Some(ClusterId(0xcdf8_181d_1e5b_7f0a)),
        seats: seats(),
        members: members(),
        unattended: Vec::new(),
        intent: Some(members().split_off(1)),
        lease: Some(Lease {
            holder: SeatId(1),
            nonce: Nonce(text("n1")),
            epoch: 9,
            rvn: text("r9"),
            released: true,
        }),
        phase: Phase::Fencing,
        resume: Some(Phase::Healing),
        opened: true,
        attempt: 7,
        aborted: Some(AttemptId { inc: 1, attempt: 6 }),
        plan: Some(ObjectRef { key: plan_key, sha256: digest("plan") }),
        source: Some(source()),
        request: Some(RestoreRequest {
            rollback: true,
            source: Some(text("inc/1/snap/a.json")),
            scope: vec![SeatId(0), SeatId(2)],
            by: text("ada"),
            because: text("a bad deploy"),
            attempt: Some(7),
        }),
        op: Some(Operation {
            seat_id: SeatId(2),
            removed: Some(MemberId(0xa)),
            added: Some(MemberId(0xb)),
            stage: Stage::Promoting,
            on_other_volume: true,
            because: text("its machine is gone"),
        }),
        drift: Some(text("etcd lists voter 9")),
        paused: Some(text("maintenance")),
        paused_until: None,
        members_seen: 5,
        aborts: 2,
        parked: Some(WaitingFor::Approval(ApprovalReason::Loss)),
        adopted: vec![Adoption {
            sha256: digest("adopted"),
            inc: 2,
            by: text("ada"),
            because: text("the keys were deleted on purpose"),
            unix_time: Some(1_790_000_000),
        }],
        approved: vec![
            Approval {
                attempt: 7,
                parked: WaitingFor::Approval(ApprovalReason::Loss),
                about: None,
            },
            Approval {
                attempt: 7,
                parked: WaitingFor::Approval(ApprovalReason::Salvage),
                about: Some(SeatId(2)),
            },
        ],
        op_id: text("op-41"),
        outdated_urls: Vec::new(),
        ..ClusterRecord::new(String::new(), Vec::new())
    }
}

/// A cluster record with as few fields as possible: that of a new cluster.
pub(crate) fn minimal_ctrl() -> ClusterRecord {
    ClusterRecord {
        version: 1,
        inc: 0,
        token: String::new(),
        cluster_id: None,
        members: Vec::new(),
        intent: None,
        lease: None,
        phase: Phase::Genesis,
        resume: None,
        opened: false,
        attempt: 0,
        aborted: None,
        plan: None,
        source: None,
        request: None,
        op: None,
        drift: None,
        paused: None,
        paused_until: None,
        members_seen: 0,
        aborts: 0,
        parked: None,
        adopted: Vec::new(),
        approved: Vec::new(),
        op_id: text("op-1"),
        ..full_ctrl()
    }
}

/// A pack of the largest file. It has the first block and the last one, which is one byte short.
pub(crate) fn full_pack() -> Pack {
    let last = LARGE / BLOCK as u64;
    let run = |first, count| BlockRange { first, count };
    Pack {
        before: Some(ObjectRef { key: text("inc/1/data/s1.pack"), sha256: digest("before") }),
        size: LARGE,
        sha256: digest("after"),
        stored: BlockEncoding::Zstd,
        stored_sha256: digest("stored"),
        blocks_sha256: digest("blocks"),
        runs: vec![run(0, 1), run(17, 300), run(last, 1)],
    }
}

/// A pack that holds a whole file.
pub(crate) fn minimal_pack() -> Pack {
    let runs = vec![BlockRange { first: 0, count: 1 }];
    Pack { before: None, size: 32, stored: BlockEncoding::Plain, runs, ..full_pack() }
}

/// A seat's record with all fields.
pub(crate) fn full_slot() -> SeatRecord {
    let instance = || Instance(text("i-0abc"));
    SeatRecord {
        gen_: 3,
        owner: Some(Owner {
            instance: instance(),
            nonce: Nonce(text("n1")),
            rvn: text("r1"),
            location: None,
            client_url: None,
        }),
        ran: Some(MemberHost {
            inc: 1,
            instance: instance(),
            member_id: MemberId(0x8e9e_05c5_2164_694d),
            plan: digest("plan").short(),
            fs: text("uuid:1b2c"),
        }),
        attest: Some(Attestation {
            inc: 1,
            instance: instance(),
            by: text("ada"),
            because: text("terminated"),
        }),
        fence: Some(Fence {
            inc: 1,
            attempt: 7,
            kind: Evidence::Consent,
            instance: instance(),
            log: Some(LogSummary {
                last_term: 3,
                last_index: 5_010,
                commit: 5_009,
                in_force: vec![MemberId(1), MemberId(0xf)],
                configs: vec![
                    vec![MemberId(0xa), MemberId(0xb), MemberId(0xc)],
                    vec![MemberId(0xa)],
                ],
                config_indexes: vec![4_001, 5_010],
                settled: true,
                terms: LogTerms(vec![(1, 1), (4, 2), (4_800, 3)]),
            }),
            earlier_log: None,
            database: None,
        }),
        salvage: Some(Salvage { attempt: 7, manifest: Some(text("inc/1/snap/s.json")) }),
        restore: Some(RestoreReport {
            content: None,
            plan: digest("plan"),
            attempt: 7,
            started: Some(StartReport {
                cluster_id: ClusterId(0xcdf8_181d_1e5b_7f0a),
                leader: Some(MemberId(0xa)),
                revision: 1_000_004_242,
                check: Some(CHECK),
            }),
            failed: true,
        }),
        stopped: Some(OperatorStop { boot_id: text("0b7c") }),
        reached: Some(MemberProgress { member_id: MemberId(0x8e9e_05c5_2164_694d), index: 5_001 }),
        op_id: text("op-9"),
        ..SeatRecord::default()
    }
}

/// A seat's record with as few fields as possible.
pub(crate) fn minimal_slot() -> SeatRecord {
    SeatRecord { gen_: 1, op_id: text("op-1"), ..SeatRecord::default() }
}
