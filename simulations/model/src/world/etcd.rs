//! The durable state of an etcd member: log, term and commit index, and what follows from them.
//!
//! An entry is committed once a quorum of the present configuration has it on disk, and a configuration
//! applies from its commit on. A snapshot has what the member has applied, which may be less than its log.

pub use super::log::{Entry, Peer};
use super::{log::Log, stores::Content};
use protocol::{
    cluster::{ClusterId, Digest, MemberId, cluster_id, member_id, quorum},
    limits::LOG_TERMS_MAX,
    manifest::{Doubt, Manifest},
    observation::{Alarm, ContentCheck, EtcdStatus, LogSummary, LogTerms},
    plan::Plan,
    turn::{EtcdEffect, Outcome},
    version::EtcdVersion,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
    sync::Arc,
};

/// The version of every simulated etcd.
const VERSION: &str = "3.5.30";

/// The content of `member/` in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberState {
    /// The id of its cluster.
    pub cluster: ClusterId,
    /// Its member id.
    pub id: MemberId,
    /// The revision that it was restored at, or 1.
    pub base_revision: u64,
    /// The restored keys, oldest first.
    pub base: Arc<Vec<u64>>,
    /// A digest of those keys.
    pub base_sum: u64,
    /// The log since then.
    pub log: Log,
    /// The highest term it has seen.
    pub term: u64,
    /// The index up to which it knows the log to be committed, and has applied it.
    pub commit: usize,
}

impl MemberState {
    /// A member of a new cluster. `initial` is the value of `--initial-cluster`.
    pub fn founded(url: &str, initial: &str, token: &str) -> Self {
        let urls = initial.split(',').filter_map(|pair| Some(pair.split_once('=')?.1));
        let peers: Vec<Peer> = urls
            .map(|url| Peer { id: member_id(url, token), peer_url: url.to_owned(), learner: false })
            .collect();
        let cluster = cluster_id(peers.iter().map(|peer| peer.id));
        let mut log = Log::default();
        log.push(1, Entry::Members(Arc::new(peers)));
        Self {
            cluster,
            id: member_id(url, token),
            base_revision: 1,
            base: Arc::default(),
            base_sum: 0,
            log,
            term: 1,
            commit: 1, // etcd commits its bootstrap configuration at once
        }
    }

    /// Whether it has nothing but the configuration that it began with, and no election has raised its term.
    pub fn is_new(&self) -> bool {
        self.log.len() == 1 && self.term <= 1
    }

    /// A member that was restored from a snapshot by this plan.
    pub fn restored(url: &str, plan: &Plan, content: &Content) -> Self {
        Self {
            base: Arc::clone(&content.keys),
            base_sum: content.sum,
            base_revision: plan.agreed_revision(),
            ..Self::founded(url, &plan.initial_cluster(), &plan.token)
        }
    }

    /// The manifest of a snapshot of what the member has applied. The caller adds who took it and why.
    pub fn manifest(&self, uid: &str, inc: u64, doubt: Option<Doubt>) -> Manifest {
        let (revision, keys) = (self.revision(), self.keys().len() as u64);
        // the database contains the last applied entry
        let (applied, term) = (self.commit as u64, self.log.term(self.commit));
        let content = format!(
            "{:?}/{revision}/{term}/{applied}/{:016x}{}",
            self.cluster,
            self.sum(),
            doubt.map_or("", Doubt::name)
        );
        let sha256 = Digest::of(content.as_bytes());
        Manifest {
            uid: uid.to_owned(),
            inc,
            data: format!("inc/{inc}/data/{}.db", sha256.short()),
            sha256,
            size: 8 * keys,
            live_keys: Some(keys),
            applied,
            term,
            cluster_id: self.cluster,
            member: Some(self.id),
            etcd_version: VERSION.to_owned(),
            doubt,
            ..protocol::example::manifest(revision)
        }
    }

    /// The content of that snapshot.
    pub fn content(&self, alarms: BTreeSet<Alarm>) -> Content {
        Content { keys: self.keys().into(), sum: self.sum(), alarms, sound: true }
    }

    /// The empty data of the member that this one lists at `url`. Its leader sends it the rest.
    pub fn joining(&self, url: &str) -> Option<Self> {
        let id = self.peers().iter().find(|peer| peer.peer_url == url)?.id;
        let base = Arc::clone(&self.base);
        Some(Self { id, base, log: Log::default(), term: 0, commit: 0, ..*self })
    }

    /// Takes over the log of a leader, as if all messages had arrived.
    pub(crate) fn copy_log(&mut self, leader: &Self) {
        let mut index = self.log.len().min(leader.log.len());
        while self.log.term(index) != leader.log.term(index) {
            index -= 1; // logs with the same term at an index are the same up to there
        }
        self.log.truncate(index);
        for (term, entry) in leader.log.after(index) {
            self.log.push(term, entry);
        }
        (self.base, self.base_sum) = (Arc::clone(&leader.base), leader.base_sum);
        self.base_revision = leader.base_revision;
        (self.term, self.commit) = (leader.term, leader.commit);
    }

    /// What etcd reports about this member while it runs. Alarms and the size of the database are not part of
    /// this state.
    pub fn status(
        &self,
        leader: Option<MemberId>,
        linearizable: bool,
        check_at: Option<u64>,
    ) -> EtcdStatus {
        EtcdStatus {
            cluster_id: self.cluster,
            leader,
            term: self.term,
            applied: self.commit as u64,
            linearizable,
            learner: !self.log.is_empty() && !self.has_voter(self.id),
            version: VERSION.to_owned(),
            check: check_at.and_then(|revision| self.check(revision)),
            ..protocol::example::status(self.id, self.revision())
        }
    }

    /// The members that it goes by: the last configuration that it knows to be committed. A member that has
    /// just joined knows none.
    pub fn peers(&self) -> &[Peer] {
        self.log.config(self.commit).map(|(_, peers)| peers.as_slice()).unwrap_or_default()
    }

    /// The voters that it goes by.
    pub fn voters(&self) -> Vec<MemberId> {
        voters(self.peers())
    }

    /// Whether it counts `id` as a voter.
    pub(crate) fn has_voter(&self, id: MemberId) -> bool {
        self.peers().iter().any(|peer| peer.id == id && !peer.learner)
    }

    /// Whether it knows that `id` was removed from the cluster. It accepts no messages of a removed member.
    pub fn has_removed(&self, id: MemberId) -> bool {
        let names = |peers: &[Peer]| peers.iter().any(|peer| peer.id == id);
        let mut known = self.log.configs().filter(|(index, _)| *index <= self.commit);
        !names(self.peers()) && known.any(|(_, peers)| names(peers))
    }

    /// Whether the configuration that it goes by leaves it out.
    pub(crate) fn is_left_out(&self) -> bool {
        !self.peers().is_empty() && self.peers().iter().all(|peer| peer.id != self.id)
    }

    /// Whether it counts itself as a voter. etcd can't start a new cluster from the data of a member without
    /// a vote (`removed all voters`).
    pub fn is_voter(&self) -> bool {
        self.peers().is_empty() || self.has_voter(self.id)
    }

    /// The applied writes, oldest first.
    pub fn keys(&self) -> Vec<u64> {
        self.keys_up_to(u64::MAX)
    }

    fn keys_up_to(&self, revision: u64) -> Vec<u64> {
        let count = usize::try_from(revision.saturating_sub(self.base_revision));
        let puts = self.log.writes(self.commit).take(count.unwrap_or(usize::MAX));
        self.base.iter().copied().chain(puts).collect()
    }

    /// A digest of the applied writes.
    pub fn sum(&self) -> u64 {
        self.base_sum ^ self.log.sum(self.commit)
    }

    /// The revision after the last applied write.
    pub fn revision(&self) -> u64 {
        self.base_revision + self.log.puts(self.commit)
    }

    /// Term and index of the last entry, which decide elections.
    pub fn last(&self) -> (u64, usize) {
        (self.log.term(self.log.len()), self.log.len())
    }

    /// What an agent reads from this log. The configurations that may be active are the one in force, the one
    /// before it, and all later ones (`docs/protocol.md#active-configurations`).
    pub fn summary(&self) -> LogSummary {
        let mut all: Vec<(usize, Vec<MemberId>)> =
            self.log.configs().map(|(index, peers)| (index, voters(peers))).collect();
        all.reverse();
        let in_force = all.iter().rposition(|(index, _)| *index <= self.commit).unwrap_or(0);
        let first = in_force.saturating_sub(1);
        let mut indexes: BTreeMap<Vec<MemberId>, u64> = BTreeMap::new();
        for (index, config) in all.iter().skip(first) {
            // the highest index of a configuration replaces the others
            indexes.insert(config.clone(), *index as u64);
        }
        let (configs, places) = indexes.into_iter().unzip();
        let newest = self.log.terms().take(LOG_TERMS_MAX);
        let mut terms: Vec<_> = newest.map(|(began, term)| (began as u64, term)).collect();
        terms.reverse();
        LogSummary {
            last_term: self.last().0,
            last_index: self.log.len() as u64,
            commit: self.commit as u64,
            in_force: all.get(in_force).map(|(_, config)| config.clone()).unwrap_or_default(),
            configs,
            config_indexes: places,
            settled: all.get(in_force).is_some_and(|(index, _)| *index <= self.commit),
            terms: LogTerms(terms),
        }
    }

    /// HashKV and the number of live keys at `revision`, if the member has that revision.
    pub fn check(&self, revision: u64) -> Option<ContentCheck> {
        if revision < self.base_revision || revision > self.revision() {
            return None;
        }
        let keys = self.keys_up_to(revision);
        let hash_kv = keys
            .iter()
            .fold(revision as u32, |hash, key| hash.wrapping_mul(31).wrapping_add(*key as u32 + 1));
        Some(ContentCheck { revision, hash_kv, live_keys: keys.len() as u64 })
    }

    /// Appends what a leader has sent. `before` is the index and term of the entry before it.
    pub fn append(
        &mut self,
        term: u64,
        before: (usize, u64),
        tail: &[(u64, Entry)],
        commit: usize,
    ) -> Appended {
        if term < self.term {
            return Appended::Stale;
        }
        self.term = term;
        let (index, its) = before;
        if index > self.log.len() || self.log.term(index) != its {
            return Appended::Gap;
        }
        for (at, (term, entry)) in (index + 1..).zip(tail) {
            if at <= self.log.len() && self.log.term(at) == *term {
                continue;
            }
            // an entry of another term is removed, with all that follow it
            self.log.truncate(at - 1);
            self.log.push(*term, entry.clone());
        }
        let matched = index + tail.len();
        self.commit = self.commit.max(commit.min(matched));
        Appended::UpTo(matched)
    }
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Appended {
    /// The leader's term is over.
    Stale,
    /// The member lacks the entry before it.
    Gap,
    /// The member's log agrees with the leader's up to this index.
    UpTo(usize),
}

/// Changes the list of members as an effect asks. `now` goes into the id of a new member, and `is_in_sync` tells
/// whether a learner has its leader's log. With `Continue` etcd answers once the list is committed, with `Break`
/// at once, because nothing changes.
pub fn reconfigure(
    peers: &mut Vec<Peer>,
    effect: &EtcdEffect,
    now: u64,
    is_in_sync: impl Fn(MemberId) -> bool,
) -> ControlFlow<Outcome, Outcome> {
    match effect {
        EtcdEffect::RemoveMember(id) => peers.retain(|peer| peer.id != *id),
        EtcdEffect::AddLearner { peer_url } => {
            if let Some(peer) = peers.iter().find(|peer| peer.peer_url == *peer_url) {
                return ControlFlow::Break(Outcome::LearnerAdded(peer.id));
            }
            if peers.iter().any(|peer| peer.learner) {
                return ControlFlow::Break(Outcome::unavailable(
                    "too many learner members in cluster",
                ));
            }
            let id = member_id(peer_url, &format!("{now}"));
            peers.push(Peer { id, peer_url: peer_url.clone(), learner: true });
            return ControlFlow::Continue(Outcome::LearnerAdded(id));
        }
        EtcdEffect::Promote(id) if !is_in_sync(*id) => {
            return ControlFlow::Break(Outcome::unavailable("the learner is not in sync"));
        }
        EtcdEffect::Promote(id) => {
            peers.iter_mut().filter(|peer| peer.id == *id).for_each(|peer| peer.learner = false);
        }
        _ => return ControlFlow::Break(Outcome::Ok),
    }
    ControlFlow::Continue(Outcome::Ok)
}

/// Whether etcd of this version adds a member to `peers` (`docs/internals/etcd.md#changing-members`).
pub fn accepts_new_member(
    version: EtcdVersion,
    peers: &[Peer],
    is_connected: impl Fn(MemberId) -> bool,
) -> bool {
    let voters = voters(peers);
    let connected = voters.iter().filter(|id| is_connected(**id)).count();
    let is_lenient = version >= EtcdVersion(3, 6, 11)
        || (EtcdVersion(3, 5, 30)..EtcdVersion(3, 6, 0)).contains(&version);
    connected == voters.len() || (is_lenient && connected >= quorum(voters.len() + 1))
}

/// The ids of the voters, sorted.
pub fn voters(peers: &[Peer]) -> Vec<MemberId> {
    let mut ids: Vec<MemberId> =
        peers.iter().filter(|peer| !peer.learner).map(|peer| peer.id).collect();
    ids.sort_unstable();
    ids
}
