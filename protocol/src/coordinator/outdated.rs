//! Detects a lock table that was restored from an older backup (docs/protocol/lock-table.md#lost-lock-table).
//!
//! Such a table names an incarnation or attempt that has ended. An agent that followed it would restore old
//! data while the present cluster runs. In: this machine's disk, the seats' records, the votes and, for a new
//! machine, the bucket. Out: the reason why the agent decides nothing, and a write that records this
//! machine's member again. After that write nobody can fence the seat for an earlier incarnation, not even an
//! older version of the agent.

use crate::{
    change,
    coordinator::{
        cluster_view::{ClusterView, Step},
        known::contradictions::Contradictions,
        state::Coordinator,
    },
    mutant::{self, Mutant},
    observation::{ProbeResult, TableState},
    reason::{Reason, ReasonCode},
    registry::ClusterRecord,
    turn::TableEffect,
};

impl Coordinator {
    /// Why the agent must not follow the table, if it is an older copy. If the agent learned of a later state
    /// only after it had asked for the table, it reads the table again first.
    pub(crate) fn outdated(&self, ctrl: &ClusterRecord) -> Option<Reason> {
        let (read_at, records) = self
            .known
            .table
            .records
            .as_ref()
            .filter(|_| !mutant::is(Mutant::OlderTableBelieved))?;
        let Contradictions { reached, seats, voted } = &self.known.table.contradictions;
        let own = ctrl.reached().is_behind(reached.0).then_some(*reached);
        let seats = seats.map(|since| (records.reached(), since));
        if let Some((later, since)) = own.or(seats) {
            let text = "other records show a later state than the lock table; the agent reads the table again";
            return Some(match *read_at >= since {
                true => outdated(ctrl, later),
                false => Reason::new(ReasonCode::Blind, text),
            });
        }
        let voted = voted.as_ref().filter(|voted| voted.again && *read_at >= voted.since)?;
        let later = TableState { inc: voted.inc, ..TableState::default() };
        ctrl.reached().is_behind(later).then(|| outdated(ctrl, later))
    }
}

fn outdated(ctrl: &ClusterRecord, later: TableState) -> Reason {
    let text = alloc::format!(
        "the lock table says {}, but the cluster has reached {later}: the table was restored from an older \
         backup. Running members are not stopped, but agents take no action and save no snapshots until you run `requorum \
         repair-table`",
        ctrl.reached()
    );
    Reason::new(ReasonCode::RegistryOutdated, text)
}

impl ClusterView<'_> {
    /// Rewrites this machine's `ran` record if the table lacks it. A backup of the table may lack only that record, so
    /// no counter shows that it is outdated. The seat could then be fenced as one that never ran, and another machine
    /// could start the same member. In a pod it may also lack the move of the member to this volume.
    pub(crate) fn record_forgotten_member(&self) -> Option<Step> {
        let ran = self.observation.persistent_state.ran.as_ref();
        let ran = ran.filter(|_| self.nobody_ran() || self.has_run_last())?;
        self.my_member().filter(|member| member.id == ran.member_id && ran.inc == self.ctrl.inc)?;
        // No operator is needed for this, so the reason is not that of an outdated table.
        self.record_member_again(ReasonCode::Leading)
    }

    /// Records this machine's member again. Another machine may have taken the seat since, so this requires that the
    /// seat's last vote is from this machine, or that this machine's etcd has a quorum.
    pub(crate) fn record_member_again(&self, code: ReasonCode) -> Option<Step> {
        let me = &self.core.me.instance;
        let memory = &self.observation.persistent_state;
        let ran = memory.ran.as_ref().filter(|ran| ran.instance == *me)?;
        if self.mine.ran.as_ref() == Some(ran) || ran.inc < memory.reached().inc {
            return None;
        }
        let serves = matches!(&self.observation.etcd, ProbeResult::Status(status)
            if status.linearizable && status.member_id == ran.member_id);
        let voted =
            self.core.known.votes.last(self.seat_id).is_some_and(|vote| vote.instance == *me);
        let recorded = self.mine.ran.as_ref().map_or(0, |recorded| recorded.inc);
        if !(recorded <= ran.inc && (serves || self.has_run_last()) || recorded < ran.inc && voted)
        {
            return None;
        }
        let text = alloc::format!(
            "records again that this machine runs member {} of incarnation {}",
            ran.member_id,
            ran.inc
        );
        let change = change::restate_ran(self.seat_id, self.mine, ran.clone());
        Step::act(TableEffect::Write(change), code, text)
    }
}
