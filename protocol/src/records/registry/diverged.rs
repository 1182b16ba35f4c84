//! What the lock table records about the history of each member's data (`docs/protocol/diverged-data.md`).

use crate::{
    cluster::{ClusterId, Digest, Instance, MemberId},
    provenance::LogSamples,
    version::EtcdVersion,
};
use alloc::{format, string::String, vec::Vec};
use core::fmt;

/// The history that a seat's member had while it was part of the quorum.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RecordedOrigin {
    pub(crate) inc: u64,
    pub(crate) cluster_id: ClusterId,
    pub(crate) member_id: MemberId,
    /// The digest of the first request in the member's log; `None` if the log no longer had it.
    pub(crate) digest: Option<Digest>,
    /// The index of the last forced removal in its log, or 0.
    pub(crate) forced: u64,
    /// The etcd that was installed when that removal was recorded.
    pub(crate) forced_with: Option<EtcdVersion>,
}

/// How data left the cluster's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Cause {
    /// It has another cluster id.
    OtherCluster,
    /// It has the cluster's id, and a log that does not continue the recorded one.
    OtherLog,
    /// `--force-new-cluster` removed recorded voters.
    Forced,
    /// Its node has also run etcd in another data directory, which may have had later writes.
    Copied,
}

/// The record of a node whose data has diverged (`docs/protocol/diverged-data.md#diverged-data`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Diverged {
    /// Stays the same while the data holds the same history. A confirmation names it.
    pub(crate) id: String,
    /// Rises with each write of this record.
    pub(crate) version: u64,
    pub(crate) inc: u64,
    pub(crate) instance: Instance,
    pub(crate) data: DivergedData,
    /// The attempt in which the data was saved, and the manifest's key; no key if it can't be saved.
    pub(crate) saved: Option<(u64, Option<String>)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DivergedData {
    pub(crate) cause: Cause,
    pub(crate) cluster_id: ClusterId,
    pub(crate) member_id: MemberId,
    pub(crate) origin: Option<Digest>,
    pub(crate) members: Vec<MemberId>,
    pub(crate) revision: u64,
    /// The log's last index, known only while etcd is stopped.
    pub(crate) last_index: Option<u64>,
    /// Empty while etcd runs.
    pub(crate) samples: LogSamples,
    pub(crate) has_quorum: bool,
    /// Where the data is, if not in the data directory. No choice covers such data, because no agent can save it.
    pub(crate) directory: Option<OtherDataDir>,
    /// Another directory that may have later writes, and is not there. A choice gives those writes up.
    pub(crate) missing: Option<String>,
}

/// A directory other than the configured one in which an etcd has run at a member's address.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OtherDataDir {
    pub(crate) path: String,
    pub(crate) is_movable: bool,
    pub(crate) is_missing: bool,
}

impl OtherDataDir {
    /// `is_movable`: both directories keep their log in `member`, so that one `member` can replace the other.
    pub const fn new(path: String, is_movable: bool) -> Self {
        Self { path, is_movable, is_missing: false }
    }

    /// A directory that was written to after the configured one, and is unmounted or deleted.
    pub const fn missing(path: String) -> Self {
        Self { path, is_movable: false, is_missing: true }
    }

    /// The path, if the directory is missing.
    pub fn missing_path(&self) -> Option<&str> {
        self.is_missing.then_some(&self.path)
    }
}

impl Diverged {
    /// Whether the data was in another directory that is now missing, and the node has no other member.
    pub(crate) const fn is_missing(&self) -> bool {
        self.data.missing.is_some() && self.data.members.is_empty()
    }

    /// What a restore or a replacement does with this data on the node `name`.
    pub fn fate(&self, name: &str) -> String {
        let saved = format!(
            "the diverged data of {name} ({self}) is saved and set aside, with all writes that only it has"
        );
        match self.given_up(name) {
            Some(given_up) if self.is_missing() => given_up,
            Some(given_up) => format!("{saved}; {given_up}"),
            None if self.data.directory.is_some() => {
                format!("{saved}, once you have moved it into the data directory")
            }
            None => saved,
        }
    }

    /// Says that the writes in a missing directory are lost by a choice.
    pub fn given_up(&self, name: &str) -> Option<String> {
        let path = self.data.missing.as_ref()?;
        Some(format!(
            "the writes in {path} on {name} can't be saved: unless the chosen data has them too, they are lost, and no undo \
             brings them back"
        ))
    }

    /// The key of the manifest under which the data was saved.
    pub(crate) fn manifest(&self) -> Option<&String> {
        self.saved.as_ref()?.1.as_ref()
    }
}

impl fmt::Display for Diverged {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DivergedData { cause, cluster_id, revision, has_quorum, .. } = &self.data;
        if let Some(OtherDataDir { path, .. }) = &self.data.directory {
            let state = if *has_quorum { ", serving clients" } else { "" };
            return write!(f, "etcd was started in another data directory, {path}{state}");
        }
        if let Some(path) = &self.data.missing {
            write!(f, "etcd has run in {path}, which is missing")?;
            let is_empty = self.is_missing();
            return if is_empty {
                Ok(())
            } else {
                write!(f, "; an older copy has revision {revision} or later")
            };
        }
        match cause {
            Cause::OtherCluster => write!(f, "another etcd cluster, {cluster_id}")?,
            Cause::OtherLog => f.write_str("rebuilt or restored by hand")?,
            Cause::Forced => {
                f.write_str("split off from the recorded voters, as by --force-new-cluster")?
            }
            Cause::Copied => f.write_str("etcd has run in two data directories")?,
        }
        // The log of a member that was killed may have writes that its database lacks.
        let state = if *has_quorum { ", serving clients" } else { " or later, not known to serve" };
        write!(f, ", revision {revision}{state}")
    }
}
