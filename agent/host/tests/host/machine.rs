//! Tests the adapter for the data directory and the agent's own files on real directories.

use crate::common;
use agent_host::disk::{
    Disk,
    swap::{Swap, SwapStep},
};
use agent_ports::machine::Machine;
use common::dirs::{Dirs, member_host};
use protocol::{
    cluster::{Digest, MemberId, SeatId},
    observation::{AttemptId, DataIncarnation, LogState, MemberHost, PersistentState, TableState},
};
use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt},
};

fn ran(inc: u64) -> MemberHost {
    member_host(inc, MemberId(0xfedc_ba98_7654_3210), "uuid:x")
}

#[tokio::test]
async fn fence_markers_are_read_from_either_disk() {
    let dirs = Dirs::new();
    let disk = dirs.disk();
    assert_eq!(disk.memory().await, Ok(PersistentState::default()));
    disk.remember_seat("uid", SeatId(2)).await.expect("a seat");
    disk.remember_ran(&ran(3)).await.expect("ran");
    disk.remember_opened(3).await.expect("opened");
    disk.retire(2).await.expect("retired");
    let marker = AttemptId { inc: 3, attempt: 7 };
    disk.write_fence_marker(marker).await.expect("a marker");
    let all = PersistentState {
        uid: Some("uid".to_owned()),
        seat_id: Some(SeatId(2)),
        fence_marker: Some(marker),
        retired: 2,
        opened: 3,
        ran: Some(ran(3)),
        acted_on: Some(TableState { inc: 3, attempt: 7, ..TableState::default() }),
    };
    assert_eq!(dirs.disk().memory().await.as_ref(), Ok(&all));
    let file = dirs.state().join("memory.json");
    let mode = fs::metadata(&file).expect("the file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    // the volume is attached to a machine with an empty root disk: it has only the fence marker and the
    // retired incarnations
    fs::remove_file(&file).expect("the root disk is lost");
    let promises =
        PersistentState { fence_marker: Some(marker), retired: 2, ..PersistentState::default() };
    assert_eq!(dirs.disk().memory().await, Ok(promises));
}

#[tokio::test]
async fn the_recorded_table_state_never_falls_and_is_of_one_cluster() {
    let dirs = Dirs::new();
    let disk = dirs.disk();
    let known = async || dirs.disk().memory().await.expect("it can be read").acted_on;
    let at = |inc, attempt| TableState { inc, attempt, ..TableState::default() };
    disk.remember_table("uid", at(4, 4)).await.expect("nothing to keep");
    assert_eq!(known().await, None, "this machine belongs to no cluster yet");
    disk.remember_seat("uid", SeatId(2)).await.expect("a seat");
    disk.remember_table("uid", at(1, 2)).await.expect("kept");
    disk.remember_table("other", at(9, 9)).await.expect("nothing to keep");
    assert_eq!(known().await, Some(at(1, 2)));
    disk.remember_table("uid", at(1, 1)).await.expect("an older copy of the table");
    disk.remember_table("uid", at(2, 1)).await.expect("a later incarnation in one");
    assert_eq!(known().await, Some(at(2, 2)), "the higher of each");
    let marker = AttemptId { inc: 2, attempt: 7 };
    disk.write_fence_marker(marker).await.expect("a marker");
    disk.remove_fence_marker(marker).await.expect("its attempt was aborted");
    assert_eq!(known().await, Some(at(2, 7)), "it was acted on nevertheless");
    assert!(disk.memory().await.is_ok_and(|memory| memory.fence_marker.is_none()));
}

/// Reads `memory.json` of an earlier version, and checks that the earlier version could read the new file.
#[tokio::test]
async fn a_memory_file_of_an_earlier_version_is_read() {
    let dirs = Dirs::new();
    let file = dirs.state().join("memory.json");
    let earlier = r#"{"version":1,"promises":{"marker":[2,5],"retired":1},"uid":"uid","slot":0,"opened":2,"ran":null}"#;
    fs::create_dir_all(dirs.state()).expect("a state directory");
    fs::write(&file, earlier).expect("written");
    let memory = dirs.disk().memory().await.expect("it is read");
    let reached = TableState { inc: 2, opened: 2, attempt: 5, version: 0, epoch: 0 };
    assert_eq!(memory.reached(), reached);
    let before = fs::read(&file).expect("there");
    dirs.disk()
        .remember_table("uid", TableState { opened: 0, ..reached })
        .await
        .expect("known already");
    assert_eq!(fs::read(&file).expect("there"), before, "nothing is written if nothing is new");
    dirs.disk().remember_table("uid", TableState { version: 9, ..reached }).await.expect("kept");
    let ours: serde_json::Value =
        serde_json::from_slice(&fs::read(&file).expect("there")).expect("JSON");
    let theirs: serde_json::Value = serde_json::from_str(earlier).expect("JSON");
    for (field, value) in theirs.as_object().expect("a map") {
        assert_eq!(ours.get(field), Some(value), "{field} reads as before");
    }
}

/// A crash before the new file was renamed leaves the old content.
#[tokio::test]
async fn a_crash_while_the_memory_file_is_written_keeps_the_old_one() {
    let dirs = Dirs::new();
    let disk = dirs.disk();
    disk.remember_seat("uid", SeatId(0)).await.expect("a seat");
    let at = |version| TableState { inc: 1, opened: 1, attempt: 3, version, epoch: 0 };
    disk.remember_table("uid", at(7)).await.expect("kept");
    fs::write(dirs.state().join("memory.tmp"), b"{\"version\":1,\"pro").expect("half of the next");
    let known = dirs.disk().memory().await.expect("it can be read");
    assert_eq!(known.acted_on, Some(at(7)));
    disk.remember_table("uid", at(8)).await.expect("written again");
    let known = dirs.disk().memory().await.expect("it can be read");
    assert_eq!(known.acted_on, Some(at(8)));
}

#[tokio::test]
async fn the_higher_fence_marker_counts_and_only_the_same_is_removed() {
    let dirs = Dirs::new();
    let disk = dirs.disk();
    let (low, high) = (AttemptId { inc: 1, attempt: 9 }, AttemptId { inc: 2, attempt: 1 });
    disk.write_fence_marker(high).await.expect("a marker");
    disk.write_fence_marker(low).await.expect("a lower one");
    assert_eq!(disk.memory().await.map(|memory| memory.fence_marker), Ok(Some(high)));
    disk.remove_fence_marker(low).await.expect("nothing to remove");
    assert_eq!(disk.memory().await.map(|memory| memory.fence_marker), Ok(Some(high)));

    // another root disk, with a fence marker of its own
    fs::remove_file(dirs.state().join("memory.json")).expect("the root disk is lost");
    fs::rename(dirs.data(), dirs.root.path().join("away")).expect("unmounted");
    disk.write_fence_marker(low).await.expect("without a data directory the root disk is enough");
    fs::rename(dirs.root.path().join("away"), dirs.data()).expect("mounted");
    assert_eq!(disk.memory().await.map(|memory| memory.fence_marker), Ok(Some(high)));
    disk.remove_fence_marker(high).await.expect("removed");
    assert_eq!(disk.memory().await.map(|memory| memory.fence_marker), Ok(Some(low)));
    disk.remove_fence_marker(low).await.expect("removed");
    assert_eq!(disk.memory().await.map(|memory| memory.fence_marker), Ok(None));
}

#[tokio::test]
async fn a_damaged_memory_file_is_an_error() {
    for file in ["state/memory.json", "data/.requorum/memory.json"] {
        for bytes in [&b""[..], b"{", b"{\"version\":2}", b"\xff\xfe"] {
            let dirs = Dirs::new();
            let disk = dirs.disk();
            disk.write_fence_marker(AttemptId { inc: 1, attempt: 1 }).await.expect("a marker");
            fs::write(dirs.root.path().join(file), bytes).expect("damage");
            assert!(disk.memory().await.is_err(), "{file} {bytes:?}");
            assert!(disk.retire(1).await.is_err(), "{file} is not overwritten");
        }
    }
}

#[tokio::test]
async fn a_log_is_missing_only_if_its_place_can_be_read() {
    let dirs = Dirs::new();
    let data = dirs.disk().data().await;
    assert_eq!((data.log, data.writable, data.incarnation), (LogState::Missing, true, None));
    assert!(data.fs.is_some(), "the file system has an id");
    let absent = Disk::new("a", dirs.root.path().join("not/yet/there"), dirs.state()).data().await;
    assert_eq!((absent.log, absent.writable), (LogState::Missing, true));
    assert_eq!(absent.fs, data.fs, "the file system on which it would be created");

    fs::write(dirs.data().join("member"), "a file").expect("something else");
    assert!(matches!(dirs.disk().data().await.log, LogState::Unreadable(_)));
    fs::remove_file(dirs.data().join("member")).expect("gone");
    dirs.member("member", "no log");
    assert!(matches!(dirs.disk().data().await.log, LogState::Unreadable(_)));
    assert!(dirs.disk().read_log().await.is_err());
    fs::remove_dir_all(dirs.data().join("member")).expect("gone");
    std::os::unix::fs::symlink("/nowhere/at/all", dirs.data().join("member")).expect("a link");
    assert!(matches!(dirs.disk().data().await.log, LogState::Unreadable(_)));
    fs::remove_file(dirs.data().join("member")).expect("gone");
    fs::create_dir_all(dirs.data().join(".requorum")).expect("the agent's directory");
    fs::write(dirs.data().join(".requorum/swap.json"), "{").expect("damage");
    let data = dirs.disk().data().await;
    assert!(matches!(data.log, LogState::Unreadable(_)) && data.swap.is_some());
}

#[tokio::test]
async fn a_swap_continues_after_any_interruption() {
    let steps =
        [SwapStep::Record, SwapStep::MoveOut, SwapStep::MoveIn, SwapStep::Note, SwapStep::Clear];
    for done in 0..=steps.len() {
        let dirs = Dirs::new();
        let plan = Digest::of(b"plan");
        dirs.member("member", "old");
        dirs.disk().remember_ran(&ran(1)).await.expect("ran");
        dirs.restored(&plan.short(), "new");
        assert_eq!(dirs.disk().data().await.restored, [plan.short()]);
        let swap = Swap::new(&dirs.data(), &plan.short(), 2, 1);
        for step in &steps[..done] {
            assert_eq!(swap.next_step(), Ok(Some(*step)));
            swap.perform(*step).expect("a step");
        }
        let between = dirs.disk().data().await;
        assert_eq!(between.swap.is_some(), (1..steps.len()).contains(&done), "after {done}");

        // an agent that was restarted takes the old incarnation from the member that it finds in place
        let old_inc = if done < 3 { 1 } else { 2 };
        dirs.disk().swap(plan, 2, old_inc).await.expect("the rest");
        dirs.disk().swap(plan, 2, 2).await.expect("once more");
        assert_eq!(dirs.content("member").as_deref(), Some("new"));
        let kept = format!(".requorum/old/inc-1-{}/member", plan.short());
        assert_eq!(dirs.content(&kept).as_deref(), Some("old"));
        let data = dirs.disk().data().await;
        let belongs = DataIncarnation { inc: 2, plan: Some(plan.short()) };
        assert_eq!((data.swap, data.incarnation), (None, Some(belongs)));
        assert!(data.restored.is_empty());
    }
}

/// Only root can change the owner of files. Other users run etcd as the user that made the restore.
#[tokio::test]
#[ignore = "needs root"]
async fn files_that_root_restored_get_the_owner_of_the_data_dir() {
    let dirs = Dirs::new();
    dirs.restored("abc", "new");
    std::os::unix::fs::chown(dirs.data(), Some(65_534), Some(65_533)).expect("root may");
    Swap::new(&dirs.data(), "abc", 2, 1).finish().expect("swapped in");
    for path in ["member", "member/wal", "member/wal/log.wal"] {
        let found = fs::metadata(dirs.data().join(path)).expect("it is in place");
        assert_eq!((found.uid(), found.gid()), (65_534, 65_533), "{path}");
    }
}

#[tokio::test]
async fn only_a_complete_restore_is_swapped_in() {
    let dirs = Dirs::new();
    let plan = Digest::of(b"plan");
    dirs.member("member", "old");
    assert!(dirs.disk().swap(plan, 2, 1).await.is_err());
    dirs.member(&format!(".requorum/new/{}/member", plan.short()), "half");
    assert!(dirs.disk().swap(plan, 2, 1).await.is_err());
    assert_eq!(dirs.content("member").as_deref(), Some("old"));
    assert!(dirs.disk().data().await.restored.is_empty());
}

/// The data volume may come from the machine of another seat.
#[tokio::test]
async fn a_restore_for_another_seat_is_ignored() {
    let dirs = Dirs::new();
    let plan = Digest::of(b"plan");
    dirs.restored(&plan.short(), "another's");
    assert_eq!(dirs.disk().data().await.restored, [plan.short()]);
    let other = Disk::new("b", dirs.data(), dirs.state());
    assert!(other.data().await.restored.is_empty());
}

#[tokio::test]
async fn a_swap_may_continue_with_another_plan() {
    let dirs = Dirs::new();
    let (first, second) = (Digest::of(b"first"), Digest::of(b"second"));
    dirs.member("member", "old");
    dirs.restored(&first.short(), "first");
    dirs.restored(&second.short(), "second");
    let swap = Swap::new(&dirs.data(), &first.short(), 2, 1);
    for step in [SwapStep::Record, SwapStep::MoveOut] {
        swap.perform(step).expect("a step");
    }
    dirs.disk().swap(second, 2, 1).await.expect("the other plan");
    assert_eq!(dirs.content("member").as_deref(), Some("second"));
    let kept = format!(".requorum/old/inc-1-{}/member", first.short());
    assert_eq!(dirs.content(&kept).as_deref(), Some("old"));
}

/// Without the note, the first plan's member would look like one that was restored by hand.
#[tokio::test]
async fn an_interrupted_swap_notes_its_member_before_the_next_one_begins() {
    let steps = [SwapStep::Record, SwapStep::MoveOut, SwapStep::MoveIn, SwapStep::Note];
    for (done, noted) in [(1, Some(1)), (2, None), (3, Some(2)), (4, Some(2))] {
        let dirs = Dirs::new();
        dirs.member("member", "old");
        dirs.disk().remember_ran(&ran(1)).await.expect("ran");
        dirs.restored("first", "first");
        let swap = Swap::new(&dirs.data(), "first", 2, 1);
        steps[..done].iter().for_each(|step| swap.perform(*step).expect("a step"));
        dirs.restored("second", "second");
        Swap::new(&dirs.data(), "second", 3, 2).perform(SwapStep::Record).expect("a step");
        let data = dirs.disk().data().await;
        assert_eq!(data.swap.as_deref(), Some("second"));
        assert_eq!(data.incarnation.map(|it| it.inc), noted, "after {done}");
    }
}

#[tokio::test]
async fn data_that_appears_during_an_interrupted_swap_is_kept_by_the_next_one() {
    let steps = [SwapStep::Record, SwapStep::MoveOut, SwapStep::MoveIn, SwapStep::Note];
    let (first, second) = (Digest::of(b"first"), Digest::of(b"second"));
    for done in 1..=steps.len() {
        let dirs = Dirs::new();
        dirs.member("member", "old");
        dirs.restored(&first.short(), "first");
        let swap = Swap::new(&dirs.data(), &first.short(), 2, 1);
        steps[..done].iter().for_each(|step| swap.perform(*step).expect("a step"));
        dirs.member("member", "by hand");
        dirs.restored(&second.short(), "second");
        dirs.disk().swap(second, 3, 2).await.expect("the operator's choice");
        assert_eq!(dirs.content("member").as_deref(), Some("second"));
        let kept = format!(".requorum/old/inc-2-{}/member", second.short());
        assert_eq!(dirs.content(&kept).as_deref(), Some("by hand"), "after {done}");
    }
}

#[tokio::test]
async fn a_member_moved_aside_is_kept() {
    let dirs = Dirs::new();
    for content in ["one", "two"] {
        dirs.member("member", content);
        dirs.disk().remember_ran(&ran(4)).await.expect("ran");
        dirs.disk().move_aside(4).await.expect("moved");
        dirs.disk().move_aside(4).await.expect("nothing left to move");
        let data = dirs.disk().data().await;
        assert_eq!((data.log, data.incarnation), (LogState::Missing, None));
    }
    assert_eq!(dirs.content(".requorum/old/inc-4-1/member").as_deref(), Some("one"));
    assert_eq!(dirs.content(".requorum/old/inc-4-2/member").as_deref(), Some("two"));
}

/// Each retry of a learner that reaches no peer would otherwise leave an old member.
#[tokio::test]
async fn a_database_without_a_log_is_deleted_only_if_it_was_never_used() {
    let dirs = Dirs::new();
    let (own, peer, client) = (common::free_url(), common::free_url(), common::free_url());
    let mut etcd = common::tool("etcd");
    etcd.args(["--name=a", "--initial-cluster-state=existing", "--data-dir"]).arg(dirs.data());
    etcd.args(["--listen-peer-urls", &own, "--initial-advertise-peer-urls", &own]);
    etcd.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
    let exited = etcd.arg(format!("--initial-cluster=a={own},b={peer}")).output().expect("it runs");
    assert!(String::from_utf8_lossy(&exited.stderr).contains("cannot fetch cluster info"));
    // as if it had lost its log just after making it
    fs::create_dir_all(dirs.data().join("member/wal")).expect("made");
    fs::write(dirs.data().join("member/wal/0.tmp"), [0; 64]).expect("allocated");
    dirs.disk().remember_ran(&ran(4)).await.expect("ran");
    let data = dirs.disk().data().await;
    assert_eq!((data.log, data.occupied), (LogState::Missing, true));
    dirs.disk().move_aside(4).await.expect("deleted");
    assert!(!dirs.disk().data().await.occupied && !dirs.data().join(".requorum/old").exists());

    let mut cluster = common::Cluster::start(1, &[]);
    cluster.members[0].put("key", "value");
    cluster.members[0].save(&dirs.state().join("db"));
    cluster.kill_all();
    fs::create_dir_all(dirs.data().join("member/snap")).expect("made");
    fs::rename(dirs.state().join("db"), dirs.data().join("member/snap/db")).expect("moved");
    dirs.disk().move_aside(4).await.expect("moved");
    assert!(dirs.data().join(".requorum/old/inc-4-1/member/snap/db").exists());
}

/// If a restore was given up in the middle and an operator then replaces the member, the new member must not
/// wait for the rest of the swap.
#[tokio::test]
async fn an_unfinished_swap_is_moved_aside_with_the_member() {
    for steps in [&[SwapStep::Record][..], &[SwapStep::Record, SwapStep::MoveOut]] {
        let dirs = Dirs::new();
        dirs.member("member", "old");
        dirs.restored("plan", "new");
        let swap = Swap::new(&dirs.data(), "plan", 2, 1);
        steps.iter().for_each(|step| swap.perform(*step).expect("a step"));
        assert!(dirs.disk().data().await.swap.is_some());
        dirs.disk().move_aside(1).await.expect("moved");
        let data = dirs.disk().data().await;
        assert_eq!((data.log, data.swap, data.occupied), (LogState::Missing, None, false));
        assert_eq!(dirs.content(".requorum/new/plan/member").as_deref(), Some("new"));
    }
}
