//! Tracks the applied raft index that this machine's etcd reports.

use crate::{
    cluster::MemberId,
    observation::{EtcdStatus, MemberProgress},
    time::{Moment, Span},
};

/// How long etcd may take to write an applied entry to its disk. It applies entries while
/// they are being written.
const SETTLES: Span = Span::seconds(15);
/// How often the progress is written to the seat's record.
const PERIOD: Span = Span::seconds(60);

/// The progress that etcd has reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Progress {
    /// Reported long enough ago to be on the member's disk.
    pub(crate) on_disk: Option<MemberProgress>,
    reported: Option<(Moment, MemberProgress)>,
    recorded: Option<Moment>,
}

impl Progress {
    /// Takes etcd's status as of `at`.
    pub(crate) fn see(&mut self, at: Moment, status: &EtcdStatus) {
        let reached = MemberProgress { member_id: status.member_id, index: status.applied };
        let same = |known: &MemberProgress| known.member_id == reached.member_id;
        self.on_disk = self.on_disk.filter(same);
        match self.reported.filter(|(_, reported)| same(reported)) {
            None => self.reported = Some((at, reached)),
            Some((since, reported)) if at.since(since) >= SETTLES => {
                self.on_disk = Some(reported);
                self.reported = Some((at, reached));
            }
            Some(_) => {}
        }
        self.recorded = self.recorded.or(Some(at));
    }

    /// Notes that the record was written, or that a write was tried.
    pub(crate) fn recorded(&mut self, at: Moment) {
        self.recorded = Some(at);
    }

    /// The progress to record now. `rarely`: the minimum interval between writes, if longer than `PERIOD`.
    pub(crate) fn due(
        &self,
        now: Moment,
        member: MemberId,
        rarely: Span,
    ) -> Option<MemberProgress> {
        let rested = self.recorded.is_some_and(|at| now.since(at) >= PERIOD.max(rarely));
        self.on_disk.filter(|reached| rested && reached.member_id == member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(member: u64, applied: u64) -> EtcdStatus {
        EtcdStatus { leader: None, term: 2, applied, ..crate::example::status(MemberId(member), 1) }
    }

    #[test]
    fn progress_is_recorded_once_it_has_settled() {
        let mut progress = Progress::default();
        let due = |progress: &Progress, second: u64, member| {
            progress
                .due(Moment(second * 1000), MemberId(member), Span(0))
                .map(|reached| reached.index)
        };
        for second in 0..=70 {
            progress.see(Moment(second * 1000), &status(1, 100 + second));
        }
        assert_eq!(due(&progress, 59, 1), None, "a write a minute at the most");
        assert_eq!(
            due(&progress, 70, 1),
            Some(145),
            "what was said at 60 s may not be on the disk yet"
        );
        assert_eq!(due(&progress, 70, 2), None, "it is another member's");
        progress.recorded(Moment(70_000));
        assert_eq!(due(&progress, 71, 1), None);
        progress.see(Moment(131_000), &status(2, 5));
        assert_eq!(due(&progress, 131, 2), None, "nothing is known yet of the new member");
    }
}
