//! Calls the parsers with thousands of slightly damaged inputs, and with some that are made to need much
//! memory.

#[path = "../../../protocol/tests/bent/mod.rs"]
mod bent;

use super::*;
use bent::{Dice, bent};
use std::process::Command;

/// Damaged inputs of each kind.
const TIMES: usize = 3000;

/// Calls `read` with damaged variants of `seeds`. Some of them must be accepted, and some refused.
fn play(seeds: &[&[u8]], mut read: impl FnMut(&[u8]) -> bool) {
    for seed in seeds {
        assert!(read(seed), "{}", String::from_utf8_lossy(seed));
    }
    let (mut dice, mut accepted) = (Dice::new(1), 0);
    for _ in 0..TIMES {
        let (one, other) = (dice.below(seeds.len()), dice.below(seeds.len()));
        accepted += usize::from(read(&bent(&mut dice, seeds[one], seeds[other])));
    }
    assert!(accepted > 0 && accepted < TIMES, "{accepted} of {TIMES} were accepted");
}

#[test]
fn damaged_cluster_yamls_cause_no_panic() {
    let seeds = [
        "a: &a {mode: off}\netcd:\n  disasterRecovery: {<<: *a, minMembers: 2}\n",
        "etcd: {snapshot: {automated: true, interval: '30s'}, nodes: [{name: !x a}]}\n",
        "---\r\n? etcd\r\n: disasterRecovery:\r\n    threshold: >-\r\n      1/N\r\n...\r\n",
    ];
    play(&seeds.map(str::as_bytes), cluster_yaml);
}

#[test]
fn settings_of_damaged_environment_files_survive_a_round_trip() {
    let seeds = [
        "ETCD_NAME=etcd0\nexport A=\"b\\\"c \"'d'\\ e\n# B=1 \\\nC=\n",
        "; x\nETCD_DATA_DIR = /var/lib/etcd \\\n  and more\r\nD='\n'\n",
    ];
    play(&seeds.map(str::as_bytes), env_file);
}

#[test]
fn damaged_answers_of_ec2_name_no_other_instances() {
    let machine = |id: &str| {
        format!(
            "<item><instancesSet><item><instanceId>{id}</instanceId><instanceState><code>16</code>\
             <name>running</name></instanceState></item></instancesSet></item>"
        )
    };
    let answer = format!(
        "<DescribeInstancesResponse><reservationSet>{}{}</reservationSet></DescribeInstancesResponse>",
        machine("i-0123456789abcdef0"),
        machine("i-1234567a")
    );
    assert!(ec2_answer(answer.as_bytes()));
    assert!((0..answer.len()).all(|end| !ec2_answer(&answer.as_bytes()[..end])), "truncated");
    play(&[answer.as_bytes()], ec2_answer);
}

/// A database of four pages: two meta pages, the list of buckets, and the bucket `key` with one revision.
fn database() -> Vec<u8> {
    const PAGE: usize = 512;
    let mut file = vec![0; 4 * PAGE];
    let mut put = |at: usize, bytes: &[u8]| file[at..at + bytes.len()].copy_from_slice(bytes);
    for meta in [0, PAGE] {
        put(meta + 16, &0xED0C_DAED_u32.to_le_bytes());
        put(meta + 24, &(PAGE as u32).to_le_bytes());
        put(meta + 32, &2_u64.to_le_bytes());
    }
    // each page is a leaf with one element: flags, position, length of key and value
    for (id, flags, key, value) in
        [(2_usize, 1_u32, &b"key"[..], 16_u32), (3, 0, &[0, 0, 0, 0, 0, 0, 0, 9, b'_'], 0)]
    {
        let at = id * PAGE;
        put(at, &(id as u64).to_le_bytes());
        put(at + 8, &[2, 0, 1, 0]);
        let element = [flags, 16, key.len() as u32, value].map(u32::to_le_bytes);
        put(at + 16, &element.concat());
        put(at + 32, key);
    }
    put(2 * PAGE + 35, &3_u64.to_le_bytes()); // the bucket's root
    file
}

#[test]
fn snapshots_are_read_alike_in_chunks_of_any_size() {
    play(&[&database()], snapshot);
}

/// Records for [`log`]: those of a new member, and those of a member that lost an entry.
fn records() -> [Vec<u8>; 2] {
    let one = |kind: u8, content: &[u8]| [&[kind, content.len() as u8, 0], content].concat();
    let begins = [one(4, &[]), one(1, &[0x08, 5, 0x10, 7]), one(5, &[0x08, 0, 0x10, 0])].concat();
    // member 5 is added at index 1 by a ConfChange, and writes follow
    let added = one(2, &[0x08, 1, 0x10, 1, 0x18, 1, 0x22, 4, 0x10, 0, 0x18, 5]);
    let write = |term: u8, index: u8| one(2, &[0x08, 0, 0x10, term, 0x18, index, 0x22, 1, 1]);
    let state = |commit: u8| one(3, &[0x08, 2, 0x10, 5, 0x18, commit]);
    let new = [&begins[..], &added, &state(1), &write(1, 2), &state(2)].concat();
    let lost = [&new[..], &write(1, 3), &write(2, 3), &write(2, 4), &state(4)].concat();
    [new, lost]
}

#[test]
fn damaged_logs_are_refused_or_fit_into_a_fence_record() {
    let dir = tempfile::tempdir().expect("a scratch directory");
    let read = |data: &[u8]| log(dir.path(), data).expect("it can be written");
    let seeds = records();
    play(&[&seeds[0], &seeds[1]], read);
}

/// If this variable is set, the process is the one whose memory is measured.
const MEASURED: &str = "REQUORUM_TEST_MEASURED";
/// How many bytes all inputs together may take, beyond what the process had before.
const MOST: u64 = 64 << 20;

/// The most memory that this process has had, in bytes.
fn peak() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("the process status");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let told = line.and_then(|line| line.trim().strip_suffix(" kB")).and_then(|kb| kb.parse().ok());
    told.map(|kb: u64| kb << 10).expect("a number of kB")
}

/// Measures bytes and not time, in a process that does nothing else, so that other load does not change the
/// result.
#[test]
fn no_input_takes_much_memory() {
    if std::env::var_os(MEASURED).is_none() {
        let child = Command::new(std::env::current_exe().expect("this test"))
            .args(["--exact", "readers::tests::no_input_takes_much_memory", "--nocapture"])
            .env(MEASURED, "1")
            .output()
            .expect("a child");
        let said = String::from_utf8_lossy(&child.stderr);
        let ran = String::from_utf8_lossy(&child.stdout).contains(" 1 passed");
        return assert!(child.status.success() && ran, "{said}");
    }
    let nested = |times: usize| "{\"\":".repeat(times) + "0" + &"}".repeat(times);
    let vote = format!("{{\"v\":1,\"x\":[{}0]}}", (nested(100) + ",").repeat(1600));
    let aliases: String = (1..20).fold("a0: &a0 [x, x]\n".into(), |text, at| {
        let before = at - 1;
        text + &format!("a{at}: &a{at} [*a{before}, *a{before}, *a{before}, *a{before}]\n")
    });
    let before = peak();
    assert!(wire::parse_vote(vote.as_bytes()).is_err());
    assert!(wire::parse_manifest(vote.as_bytes()).is_err());
    assert!(!cluster_yaml(aliases.as_bytes()));
    assert!(env_file("A='b'\n".repeat(100_000).as_bytes()));
    assert!(!ec2_answer("<a>".repeat(100_000).as_bytes()));
    let taken = peak() - before;
    assert!(taken < MOST, "{} MB", taken >> 20);
}
