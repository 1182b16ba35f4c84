//! Remembers signs that the lock table was restored from an older backup (docs/protocol/lock-table.md#lost-lock-table).

use crate::{
    observation::TableState,
    registry::{ClusterRecord, Records},
    time::Moment,
    vote::Vote,
};

/// Signs that the table is older than something that was read before.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Contradictions {
    /// The latest state of the table that agents on this machine have read, and since when
    /// this agent knows it.
    pub(crate) reached: (TableState, Moment),
    /// Since when the seats' records have been ahead of the cluster record. A single read may show that while the table
    /// is being written.
    pub(crate) seats: Option<Moment>,
    /// A later incarnation that votes name.
    pub(crate) voted: Option<Voted>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Voted {
    pub(crate) inc: u64,
    pub(crate) since: Moment,
    /// A second read of the votes named it too. A single wrong vote must not stop the agents.
    pub(crate) again: bool,
}

impl Contradictions {
    /// Takes an earlier state of the table, from this machine's disk or from a read.
    pub(crate) fn has_reached(&mut self, now: Moment, state: TableState) {
        let (before, _) = self.reached;
        if before.is_behind(state) {
            self.reached = (before.furthest(state), now);
        }
    }

    /// Compares the records that were just read with each other and with earlier reads. Returns whether the table
    /// has to be read again, because they contradict each other for the first time.
    pub(crate) fn compare_records(&mut self, now: Moment, records: &Records) -> bool {
        self.has_reached(now, records.in_bucket);
        let Some(ctrl) = &records.ctrl else { return false };
        let since = self.seats;
        let contradicted = ctrl.reached().is_behind(records.reached());
        self.seats = contradicted.then(|| since.unwrap_or(now));
        self.has_reached(now, ctrl.reached());
        contradicted && since.is_none()
    }

    /// Compares the votes with the cluster record. The votes stay in the bucket even if all machines are replaced.
    pub(crate) fn compare_votes<'a>(
        &mut self,
        now: Moment,
        ctrl: Option<&ClusterRecord>,
        votes: impl Iterator<Item = &'a Vote>,
    ) {
        let inc = votes.map(|vote| vote.inc).max().unwrap_or_default();
        let later = ctrl.is_some_and(|ctrl| ctrl.inc < inc);
        let before = self.voted.take().filter(|_| later);
        self.voted = before
            .map(|before| Voted { inc: inc.min(before.inc), again: true, ..before })
            .or_else(|| later.then_some(Voted { inc, since: now, again: false }));
    }
}
