//! A member's Raft log.
//!
//! Each entry also stores totals up to it: how many writes there are, their digest, and the last
//! configuration. So a query takes as long in a log of ten thousand entries as in one of ten.

use protocol::cluster::MemberId;
use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::Arc,
};

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The empty entry of a new leader, or of an agent.
    Blank,
    /// A client's write, by its number.
    Put(u64),
    /// The cluster's members from this entry's commit on.
    Members(Arc<Vec<Peer>>),
}

/// A member in a configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// Its member id.
    pub id: MemberId,
    /// Its peer URL.
    pub peer_url: String,
    /// Whether it is a learner, which has no vote.
    pub learner: bool,
}

/// An entry with the totals up to it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Logged {
    term: u64,
    entry: Entry,
    /// The number of writes.
    puts: u64,
    /// A digest of the writes, in their order.
    sum: u64,
    /// The index of the last configuration, or 0.
    config: usize,
    /// The index of the first entry of this term.
    began: usize,
}

/// Entries with their terms. Indexes count from 1.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log(Vec<Logged>);

impl Log {
    /// The index of the last entry, or 0.
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no entry.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn at(&self, index: usize) -> Option<&Logged> {
        self.0.get(index.checked_sub(1)?)
    }

    /// The term of the entry at `index`, or 0.
    pub fn term(&self, index: usize) -> u64 {
        self.at(index).map_or(0, |logged| logged.term)
    }

    /// The entry at `index`.
    pub fn entry(&self, index: usize) -> Option<&Entry> {
        self.at(index).map(|logged| &logged.entry)
    }

    /// The number of writes up to `index`.
    pub fn puts(&self, index: usize) -> u64 {
        self.at(index).map_or(0, |logged| logged.puts)
    }

    /// A digest of the writes up to `index`.
    pub fn sum(&self, index: usize) -> u64 {
        self.at(index).map_or(0, |logged| logged.sum)
    }

    /// The last configuration up to `index`, and its index.
    pub fn config(&self, index: usize) -> Option<(usize, &Arc<Vec<Peer>>)> {
        let at = self.at(index)?.config;
        match self.entry(at)? {
            Entry::Members(peers) => Some((at, peers)),
            Entry::Blank | Entry::Put(_) => None,
        }
    }

    /// All configurations with their indexes, the last one first.
    pub fn configs(&self) -> impl Iterator<Item = (usize, &Arc<Vec<Peer>>)> {
        std::iter::successors(self.config(self.len()), |(at, _)| self.config(at - 1))
    }

    /// The first index of each term, and the term, the last one first.
    pub fn terms(&self) -> impl Iterator<Item = (usize, u64)> {
        let term_of = |index: usize| Some((self.at(index)?.began, self.term(index)));
        std::iter::successors(term_of(self.len()), move |(began, _)| term_of(began - 1))
    }

    /// The writes up to `index`, oldest first.
    pub fn writes(&self, index: usize) -> impl Iterator<Item = u64> {
        self.0.iter().take(index).filter_map(|logged| match logged.entry {
            Entry::Put(number) => Some(number),
            Entry::Blank | Entry::Members(_) => None,
        })
    }

    /// The entries after `index`, with their terms.
    pub fn after(&self, index: usize) -> Vec<(u64, Entry)> {
        self.0.iter().skip(index).map(|logged| (logged.term, logged.entry.clone())).collect()
    }

    /// Appends an entry.
    pub fn push(&mut self, term: u64, entry: Entry) {
        let index = self.len() + 1;
        let (mut puts, mut sum, mut config) =
            self.0.last().map_or((0, 0, 0), |last| (last.puts, last.sum, last.config));
        match &entry {
            Entry::Put(number) => {
                puts += 1;
                let mut hasher = DefaultHasher::new();
                (sum, number).hash(&mut hasher);
                sum = hasher.finish();
            }
            Entry::Members(_) => config = index,
            Entry::Blank => {}
        }
        let began = self.0.last().filter(|last| last.term == term).map_or(index, |last| last.began);
        self.0.push(Logged { term, entry, puts, sum, config, began });
    }

    /// Removes the entries after `index`.
    pub fn truncate(&mut self, index: usize) {
        self.0.truncate(index);
    }
}
