//! Notices that a quorum serves a lower revision than the cluster once had, as after older copies were put back.

use crate::time::Moment;

/// The highest revisions that were known at one observation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct KnownRevisions {
    /// From votes, which prove nothing.
    pub(crate) voted: u64,
    /// From the listed snapshots.
    pub(crate) saved: u64,
}

/// The observations since the member last lacked a quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct RewindWatch {
    earlier: [Option<KnownRevisions>; 2],
    /// When the first comparison was possible.
    pub(crate) since: Option<Moment>,
    pub(crate) is_below_a_vote: bool,
    pub(crate) is_below_a_snapshot: bool,
}

impl RewindWatch {
    /// Compares `revision` with what was known two observations ago. A follower may lag until it serves a linearizable
    /// read, and each observation asks for the status before that read. So the status may not yet reflect revisions
    /// that became known more recently.
    pub(crate) fn see(&mut self, at: Moment, revision: u64, known: KnownRevisions) {
        let [due, next] = self.earlier;
        self.earlier = [next, Some(known)];
        let Some(due) = due else { return };
        self.since.get_or_insert(at);
        self.is_below_a_vote = revision < due.voted;
        self.is_below_a_snapshot = revision < due.saved;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_may_lag_until_it_has_served_a_later_read() {
        for (last, is_rewound) in [(13, true), (14, false)] {
            let mut watch = RewindWatch::default();
            for (revision, expected) in [(7, false), (7, false), (last, is_rewound)] {
                watch.see(Moment(0), revision, KnownRevisions { voted: 0, saved: 14 });
                assert_eq!(watch.is_below_a_snapshot, expected);
            }
        }
    }
}
