//! What a member's files show about the history that they hold.
//!
//! etcd derives its ids from URLs and a token, so a cluster that was rebuilt, restored by hand or started with
//! `--force-new-cluster` may have its predecessor's ids.

use crate::{
    cluster::{ClusterId, Digest, MemberId, Seat},
    observation::{EntryId, EtcdStatus},
};
use alloc::{format, string::String, vec::Vec};

/// The first request in a cluster's log. Its id contains the time, so no other history begins with the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Origin {
    /// The log has no request yet.
    Pending,
    /// The digest of the request.
    Known(Digest),
    /// The log's beginning was purged, was replaced by a leader's snapshot, or can't be read.
    Unknown,
}

impl Origin {
    pub(crate) const fn digest(self) -> Option<Digest> {
        if let Self::Known(digest) = self { Some(digest) } else { None }
    }
}

/// Digests of some recent entries of a log. Copies of a cluster that ran apart have the same ids and origin, and often
/// the same terms, but other requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogSamples {
    pub(crate) entries: Vec<(u64, u32)>,
    pub(crate) commit: u64,
}

impl LogSamples {
    /// Besides the first request of each term, the entries whose index is a multiple of this are sampled.
    pub const EVERY: u64 = 1024;
    /// How many samples are kept, the newest ones.
    const KEPT: usize = 16;

    /// `entries`: index and digest of all samples since the log's last gap, in order. `commit`: its commit index.
    pub fn new(mut entries: Vec<(u64, u32)>, commit: u64) -> Self {
        entries.drain(..entries.len().saturating_sub(Self::KEPT));
        Self { entries, commit }
    }

    fn committed(&self) -> impl Iterator<Item = &(u64, u32)> {
        self.entries.iter().filter(|(index, _)| *index <= self.commit)
    }

    /// Whether the two logs have committed different entries at one index.
    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        let lacks = |log: &Self, sample: &(u64, u32)| {
            let covered = log.entries.first().map_or(u64::MAX, |it| it.0)..=log.commit;
            covered.contains(&sample.0) && !log.entries.contains(sample)
        };
        self.committed().any(|it| lacks(other, it)) || other.committed().any(|it| lacks(self, it))
    }

    /// Whether `other` has this log's last committed sample, if there is one.
    pub(crate) fn is_found_in(&self, other: &Self) -> bool {
        self.committed().last().is_none_or(|last| other.entries.contains(last))
    }
}

/// What was read of `start::HOLD_FILE`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Hold {
    /// This machine keeps no such file.
    NotKept,
    /// There is none.
    Absent,
    /// Its text, or why it can't be read.
    Because(String),
}

impl Hold {
    /// The reason, if starts are held back.
    pub fn reason(&self) -> Option<&str> {
        if let Self::Because(why) = self { Some(why) } else { None }
    }
}

impl From<Option<String>> for Hold {
    fn from(why: Option<String>) -> Self {
        why.map_or(Self::Absent, Self::Because)
    }
}

/// The provenance of the data in a data directory.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Provenance {
    /// The cluster id in the log.
    pub cluster_id: ClusterId,
    /// The member id in the log.
    pub member_id: MemberId,
    /// How the log begins.
    pub origin: Origin,
    /// The members that `--force-new-cluster` removed, each with the index of that entry, in the log's order.
    pub forced_out: Vec<(u64, MemberId)>,
    /// The highest index among the entries that the forced removals have overwritten; 0 if there are none.
    pub overwritten: u64,
    /// The members that the database lists as removed, although the log does not show how.
    pub removed_earlier: Vec<MemberId>,
    /// The members that the database lists.
    pub members: Vec<MemberId>,
    /// The revision of the key space; 0 if unknown.
    pub revision: u64,
    /// Another data directory that was written to later, and is not there.
    pub missing_dir: Option<String>,
    /// `incarnation.json` says that an agent has started a member with this id.
    pub was_started: bool,
    /// Whether the state directory holds starts of this data back.
    pub hold: Hold,
    /// Samples of the log. They are complete only while etcd is stopped.
    pub samples: LogSamples,
    /// The applied index, if the member has just served a linearizable read.
    pub(crate) serves_at: Option<u64>,
    /// The member has quorum at a lower revision than an earlier snapshot of its cluster.
    pub(crate) is_below_a_snapshot: bool,
}

impl Provenance {
    /// The provenance of a log of which only the beginning was read.
    pub const fn new(cluster_id: ClusterId, member_id: MemberId, origin: Origin) -> Self {
        Self {
            cluster_id,
            member_id,
            origin,
            forced_out: Vec::new(),
            overwritten: 0,
            removed_earlier: Vec::new(),
            members: Vec::new(),
            revision: 0,
            missing_dir: None,
            was_started: false,
            hold: Hold::NotKept,
            samples: LogSamples { entries: Vec::new(), commit: 0 },
            serves_at: None,
            is_below_a_snapshot: false,
        }
    }

    /// Adds what the running member reports. The answer of another member is ignored.
    #[must_use]
    pub fn with_status(mut self, status: Option<&EtcdStatus>) -> Self {
        if let Some(status) = status.filter(|it| (it.cluster_id, it.member_id) == self.owner()) {
            self.revision = status.revision;
            self.serves_at = status.linearizable.then_some(status.applied);
        }
        self
    }

    pub(crate) const fn owner(&self) -> (ClusterId, MemberId) {
        (self.cluster_id, self.member_id)
    }

    /// The index of the last forced removal; 0 if the log has none.
    pub(crate) fn last_forced(&self) -> u64 {
        self.forced_out.last().map_or(0, |(index, _)| *index)
    }

    /// Whether raft indexes and revisions that were read with `earlier` still describe this data.
    pub(crate) fn continues(&self, earlier: &Self) -> bool {
        let origins = self.origin.digest().zip(earlier.origin.digest());
        self.cluster_id == earlier.cluster_id
            && origins.is_none_or(|(now, before)| now == before)
            && self.last_forced() == earlier.last_forced()
    }
}

/// Keeps a member from starting beside peers that have its cluster's id and another history. raft would mix the two.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PeerCheck {
    /// The seats to ask.
    pub peers: Vec<Seat>,
    pub(crate) cluster_id: ClusterId,
    /// The revision of the member's database.
    pub(crate) revision: u64,
    /// The last entry that was applied to it.
    pub(crate) applied: EntryId,
    /// The member, if this node is not at its recorded peer URL. It must not answer there.
    pub(crate) moved: Option<MemberId>,
}

impl PeerCheck {
    /// Whether `answer` is authoritative: it has this member's cluster id and proves a quorum. For a node that has
    /// moved, no answer makes the others needless.
    pub fn is_decided_by(&self, answer: &EtcdStatus) -> bool {
        self.proves_quorum(answer) && self.moved.is_none()
    }

    fn proves_quorum(&self, answer: &EtcdStatus) -> bool {
        answer.cluster_id == self.cluster_id && answer.linearizable
    }

    /// Why the member must not start. A quorum with the same history has every entry that the member has applied,
    /// whereas a restore begins again with the first term and index.
    pub fn refusal(&self, peer: &Seat, answer: &EtcdStatus) -> Option<String> {
        if answer.cluster_id == self.cluster_id && Some(answer.member_id) == self.moved {
            return Some(format!(
                "this member already runs at {}, so this node is a clone: see \
                 docs/guides/change-members.md#clone-machines",
                peer.client_url
            ));
        }
        let counters = [
            ("revision", answer.revision, self.revision),
            ("raft index", answer.applied, self.applied.index),
            ("raft term", answer.term, self.applied.term),
        ];
        let (what, theirs, own) = counters.into_iter().find(|(_, theirs, own)| theirs < own)?;
        let name = &peer.name;
        self.proves_quorum(answer).then(|| {
            format!(
                "{name} has quorum at {what} {theirs}, below this member's {own}, so its data may have been changed by \
                 hand: start the agent on {name}, and run `requorum status`"
            )
        })
    }
}
