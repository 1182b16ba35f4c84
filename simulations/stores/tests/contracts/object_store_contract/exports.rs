//! Exports to `snapshot.db`, the place of the program's predecessor. A file that another program puts there,
//! at any time, must not be lost.

use super::Store;
use crate::registry_contract::faulty::{Breaks, Faulty};
use agent_ports::{
    local_file::LocalFile,
    object_store::{PutOutcome, StoreError},
};
use agent_runtime::driver::snapshot::export::ExportTarget;
use protocol::wire::Keys;
use std::path::Path;

const UID: &str = "uid";

async fn put(store: &impl Store, key: &str, text: &str) {
    let put = store.put_if_absent(key, text.as_bytes().to_vec()).await;
    assert!(matches!(put, Ok(PutOutcome::Done { .. })), "{key}: {put:?}");
}

/// The content of `snapshot.db`, and the contents of the files that were moved aside.
async fn found(store: &impl Store, prefix: &str) -> (String, Vec<String>) {
    let (mut at, mut beside) = (String::new(), Vec::new());
    for key in store.list(&format!("{prefix}/snapshot")).await.expect("it is listed") {
        let object = store.get(&key, usize::MAX).await.expect("it is read").expect("it is there");
        let text = String::from_utf8(object.bytes).expect("text");
        match key.ends_with("/snapshot.db") {
            true => at = text,
            false => beside.push(text),
        }
    }
    beside.sort_unstable();
    (at, beside)
}

/// Stores data objects with these names for a cluster.
async fn data(store: &impl Store, prefix: &str, names: &[&str]) {
    for name in names {
        put(store, &Keys::new(prefix, UID).under(name), name).await;
    }
}

pub(crate) async fn foreign_files_are_kept(store: &impl Store, _: &Path) {
    let prefix = "kept/exported/etcd-snapshots"; // kube-aws uses this prefix
    let target = ExportTarget { store, prefix, uid: UID };
    data(store, prefix, &["one", "two", "three"]).await;
    let at = format!("{prefix}/snapshot.db");
    put(store, &at, "of the cluster before").await;
    for name in ["one", "two"] {
        assert_eq!(target.renew(name, false).await, Ok(()));
        let wanted = (name.to_owned(), vec!["of the cluster before".to_owned()]);
        assert_eq!(found(store, prefix).await, wanted);
    }
    store.delete(&at).await.expect("it is deleted");
    assert_eq!(target.renew("three", false).await, Ok(()));
    store.delete(&at).await.expect("it is deleted");
    put(store, &at, "another's").await;
    assert_eq!(target.renew("one", false).await, Ok(()));
    let kept = vec!["another's".to_owned(), "of the cluster before".to_owned()];
    assert_eq!(found(store, prefix).await, ("one".to_owned(), kept));
    let gone = target.renew("never", false).await;
    assert!(matches!(&gone, Err(StoreError::Bad(why)) if why.contains("never")), "{gone:?}");
    // the answer depends on the store, but the question changes nothing
    assert!(target.honours_if_match("one").await.is_ok());
    assert_eq!(found(store, prefix).await.0, "one");
}

/// Another program writes the file between the agent's read and its copy. The file is kept aside, or stays
/// where it is.
pub(crate) async fn files_that_appear_during_an_export_are_kept(store: &impl Store, _: &Path) {
    let prefix = "busy";
    data(store, prefix, &["one"]).await;
    for (times, at, beside) in [
        (2, "one", &["foreign 1", "foreign 2"][..]),
        (0, "one", &["foreign 1", "foreign 2"]),
        (3, "foreign 1", &["foreign 1", "foreign 2", "foreign 3"]),
    ] {
        let contested = Faulty::new(store, Breaks::Exports(times));
        let target = ExportTarget { store: &contested, prefix, uid: UID };
        let renewed = target.renew("one", false).await;
        match at {
            "one" => assert_eq!(renewed, Ok(())),
            _ => assert!(
                matches!(&renewed, Err(StoreError::Unavailable(why)) if why.contains("3 times")),
                "{renewed:?}"
            ),
        }
        let (is_at, mut is_beside) = found(store, prefix).await;
        is_beside.dedup();
        assert_eq!(
            (is_at.as_str(), is_beside),
            (at, beside.iter().map(ToString::to_string).collect())
        );
    }
    let target = ExportTarget { store, prefix, uid: UID };
    assert_eq!(target.honours_if_match("one").await, Ok(true));
}

pub(crate) async fn exports_without_an_answer_leave_no_copies(store: &impl Store, scratch: &Path) {
    let (prefix, deaf) = ("unanswered", Faulty::new(store, Breaks::ExportAnswers));
    let target = ExportTarget { store: &deaf, prefix, uid: UID };
    data(store, prefix, &["one", "two"]).await;
    for name in ["one", "two"] {
        assert_eq!(target.renew(name, false).await, Ok(()));
    }
    let file = scratch.join("unanswered");
    for text in ["three", "four", "five"] {
        std::fs::write(&file, text).expect("written");
        let mut chunks = LocalFile::open(&file).await.expect("a file");
        assert_eq!(target.write_stream(&mut chunks, 7).await, Ok(true));
    }
    assert_eq!(found(store, prefix).await, ("five".to_owned(), Vec::new()));
}

/// An export that is uploaded, at once or in parts, replaces only the version that the agent saw, and keeps
/// foreign files.
pub(crate) async fn uploaded_exports_replace_only_the_seen_version(
    store: &impl Store,
    scratch: &Path,
) {
    let prefix = "filled";
    let target = ExportTarget { store, prefix, uid: UID };
    let at = format!("{prefix}/snapshot.db");
    put(store, &at, "another's").await;
    let file = scratch.join("snapshot");
    for size in [9_usize << 20, 9] {
        std::fs::write(&file, vec![b'x'; size]).expect("written");
        let pieces = async || LocalFile::open(&file).await.expect("a file");
        assert_eq!(target.write_stream(&mut pieces().await, 7).await, Ok(true));
        let (text, beside) = found(store, prefix).await;
        assert_eq!((text.len(), beside), (size, vec!["another's".to_owned()]));
        std::fs::write(&file, vec![b'y'; size]).expect("written"); // the same bytes would count as a repetition
        for seen in [None, Some("\"0\"")] {
            let put = store.replace(&at, &mut pieces().await, seen).await;
            assert_eq!(put, Ok(PutOutcome::Conflict), "{size} bytes over {seen:?}");
        }
    }
    // a cluster that lost its data begins anew under the same name
    let empty = LocalFile::open(&file).await;
    assert_eq!(target.write_stream(&mut empty.expect("a file"), 1).await, Ok(true));
    let beside = vec!["another's".to_owned(), "x".repeat(9)];
    assert_eq!(found(store, prefix).await, ("y".repeat(9), beside));
}

/// While a cluster that began empty could adopt the file, the file stays until an operator decides.
pub(crate) async fn adoptable_files_stay_in_place(store: &impl Store, _: &Path) {
    let prefix = "spared";
    let target = ExportTarget { store, prefix, uid: UID };
    data(store, prefix, &["one", "two"]).await;
    assert_eq!(target.renew("one", true).await, Ok(()), "nothing is there");
    assert_eq!(target.renew("two", true).await, Ok(()), "the file is the agent's own");
    let at = format!("{prefix}/snapshot.db");
    for foreign in ["the data", "other data"] {
        store.delete(&at).await.expect("it is deleted");
        put(store, &at, foreign).await;
        let spared = target.renew("one", true).await;
        let named = format!("requorum snapshot adopt {at} ");
        assert!(
            matches!(&spared, Err(StoreError::Unavailable(why)) if why.contains(&named)),
            "{spared:?}"
        );
        assert_eq!(found(store, prefix).await.0, foreign);
    }
    let there = store.tail(&at, 1).await.expect("it is read").expect("it is there");
    assert_eq!(target.allow_replacing(&there.etag).await, Ok(()));
    assert_eq!(target.renew("one", true).await, Ok(()));
    assert_eq!(found(store, prefix).await, ("one".to_owned(), vec!["other data".to_owned()]));
    let aside = target.moved_aside().await.expect("they are listed");
    assert!(aside.len() == 1 && aside[0].starts_with("spared/snapshot-"), "{aside:?}");
    // an agent crashed between its copy and the record of it, and recognizes the copy all the same
    let note = Keys::new(prefix, UID).under("exported-etag");
    let noted = store.get(&note, usize::MAX).await.expect("it is read").expect("it is there");
    let lines = String::from_utf8(noted.bytes).expect("text");
    let (before, last) = lines.rsplit_once('\n').expect("several lines");
    assert!(!last.contains(' '), "the last line is the version alone: {last}");
    let put = store.put_if_match(&note, before.as_bytes().to_vec(), &noted.etag).await;
    assert!(matches!(put, Ok(PutOutcome::Done { .. })), "{put:?}");
    assert_eq!(target.renew("two", true).await, Ok(()));
}
