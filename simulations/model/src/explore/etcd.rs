//! Models etcd members, each with a log, and the parts of Raft that matter here: what each member has on
//! disk, which acknowledgements are under way, and what a leader may count as committed.
//!
//! In: the messages that the explorer delivers. Out: logs, and what an agent observes of a member. One
//! member leads from the beginning on, and its clients' writes are the only entries. So each log is a
//! beginning of the leader's, and a number says it all. Elections and new members are left to the
//! simulator.
//!
//! A leader may count an acknowledgement at any later time, even if its sender has been stopped since
//! (`docs/protocol.md#fencing`, theorem, part 2).

use protocol::{
    cluster::{ClusterId, MemberId, quorum},
    observation::{ContentCheck, EntryId, EtcdStatus, LogSummary, LogTerms},
};

/// The index of the entry that founds a log. The entries of the model follow it.
const FOUNDED: u64 = 1;

/// The term of all entries.
const TERM: u64 = 1;

/// The data of one member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Member {
    pub(super) inc: u64,
    pub(super) cluster: ClusterId,
    pub(super) id: MemberId,
    pub(super) voters: Vec<MemberId>,
    /// Another configuration that its log shows.
    pub(super) other_voters: Option<Vec<MemberId>>,
    /// The number of writes that the data held at the beginning of the log, and their revision.
    pub(super) base: u8,
    pub(super) revision: u64,
    /// The number of clients' writes in the log.
    pub(super) entries: u8,
    /// How many of them the member knows to be committed.
    pub(super) commit: u8,
}

/// The process of a member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Run {
    pub(super) quarantined: bool,
    /// Set if the member is the leader.
    pub(super) leads: Option<Acknowledgements>,
}

/// The acknowledgements that were sent to a leader: how many entries each member has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Acknowledgements(Vec<(MemberId, u8)>);

impl Run {
    pub(super) const fn new(quarantined: bool) -> Self {
        Self { quarantined, leads: None }
    }
}

impl Member {
    /// The voters after a removal that its log has.
    pub(super) fn committed_voters(&self) -> &[MemberId] {
        self.other_voters.as_ref().filter(|it| it.len() < self.voters.len()).unwrap_or(&self.voters)
    }

    /// What an agent reads in the log (`docs/protocol.md#active-configurations`).
    pub(super) fn summary(&self) -> LogSummary {
        let mut terms = LogTerms::default();
        for entries in 0..=self.entries {
            let EntryId { term, index } = Self::entry_id(entries);
            terms.append(index, term);
        }
        let commit = Self::entry_id(self.commit).index;
        let configs = Vec::from_iter(self.other_voters.iter().chain([&self.voters]).cloned());
        LogSummary {
            last_term: TERM,
            last_index: Self::entry_id(self.entries).index,
            commit,
            in_force: self.voters.clone(),
            config_indexes: vec![commit; configs.len()],
            configs,
            settled: true,
            terms,
        }
    }

    /// The id of the last of the first `entries` entries.
    pub(super) fn entry_id(entries: u8) -> EntryId {
        EntryId { term: TERM, index: FOUNDED + u64::from(entries) }
    }

    pub(super) fn status(&self, has_quorum: bool, check_at: Option<u64>) -> EtcdStatus {
        let check = check_at.filter(|at| *at == self.revision).map(|revision| ContentCheck {
            revision,
            hash_kv: u32::from(self.base),
            live_keys: u64::from(self.base),
        });
        EtcdStatus {
            cluster_id: self.cluster,
            leader: self.voters.first().copied().filter(|_| has_quorum),
            term: TERM,
            applied: Self::entry_id(self.commit).index,
            linearizable: has_quorum,
            check,
            ..protocol::example::status(self.id, self.revision + u64::from(self.commit))
        }
    }
}

impl Acknowledgements {
    /// The number of entries that the leader may count as committed. It counts its own copy.
    pub(super) fn committed(&self, leader: &Member) -> u8 {
        let has = |id: &MemberId, entries| {
            *id == leader.id || self.0.iter().any(|(from, has)| from == id && *has >= entries)
        };
        let counted = |entries: &u8| {
            let held = leader.voters.iter().filter(|id| has(id, *entries)).count();
            held >= quorum(leader.voters.len())
        };
        (leader.commit + 1..=leader.entries).rev().find(counted).unwrap_or(leader.commit)
    }

    /// Records an acknowledgement.
    pub(super) fn add(&mut self, from: MemberId, entries: u8) {
        self.0.retain(|(id, _)| *id != from);
        self.0.push((from, entries));
        self.0.sort_unstable();
    }
}
