//! Handles a new member that etcd refuses because voters are down (docs/internals/etcd.md#changing-members).
//!
//! A command that would only wait for those voters is refused. An operation that already waits gives way to their
//! removal, and its seat gets a new member afterwards, like any seat without a voter.

use crate::{
    cluster::{Member, SeatId, quorum},
    coordinator::cluster_view::{ClusterView, Step},
    reason::{Reason, ReasonCode},
    registry::{Operation, Stage},
    turn::ListedMember,
    version::EtcdVersion,
};
use alloc::{format, string::String, vec::Vec};

/// Whether this etcd adds a member only while all voters are connected.
/// [SRC] etcd `server/etcdserver/server.go`, `mayAddMember`
fn needs_all_voters(version: EtcdVersion) -> bool {
    matches!(version, EtcdVersion(3, 5, ..30) | EtcdVersion(3, 6, ..11))
}

/// Whether `--force-new-cluster` of this etcd drops entries from the log that the database has applied.
const fn forcing_drops_applied_entries(version: EtcdVersion) -> bool {
    matches!(version, EtcdVersion(3, 5, ..22) | EtcdVersion(3, 6, 0))
}

impl ClusterView<'_> {
    /// Refuses a second member if the only voter's log may lack writes of its database. The new member would replay
    /// that log, and so have other data.
    fn check_forced_log(&self) -> Result<(), Reason> {
        let [voter] = &self.ctrl.members[..] else { return Ok(()) };
        let origin = self.records.seat(voter.seat_id).origin.as_ref();
        let version = origin.filter(|it| it.inc == self.ctrl.inc).and_then(|it| it.forced_with);
        let Some(version) = version.filter(|it| forcing_drops_applied_entries(*it)) else {
            return Ok(());
        };
        let text = format!(
            "{} was started with --force-new-cluster, after which etcd {version} may withhold its last writes from a \
             new member: first run `requorum restore --rollback --because TEXT --wait`, which keeps all its data",
            self.name(voter.seat_id)
        );
        Err(Reason::new(ReasonCode::ReplaceWaits, text))
    }

    /// The voters whose absence makes etcd refuse a learner, once the voter of `leaving` is removed. This is a
    /// forecast from votes, so no agent removes a member because of it.
    pub(crate) fn blocking_voters(&self, leaving: Option<SeatId>) -> Vec<Member> {
        let stays = |it: &&Member| Some(it.seat_id) != leaving && !self.is_unlisted(it.seat_id);
        let (down, up): (Vec<Member>, Vec<Member>) =
            self.ctrl.members.iter().filter(stays).partition(|voter| self.seems_down(voter));
        let mut versions = up.iter().filter_map(|voter| self.vote(voter.seat_id)?.versions.etcd);
        let too_few = up.len() < quorum(up.len() + down.len() + 1);
        if too_few || versions.any(needs_all_voters) { down } else { Vec::new() }
    }

    fn seems_down(&self, voter: &Member) -> bool {
        match self.ctrl.unattended.iter().find(|member| member.id == voter.id) {
            Some(unattended) => !unattended.started,
            None if self.diverged_at(voter.seat_id).is_some() => true,
            None => self.vote(voter.seat_id).is_none_or(|vote| vote.health.is_stopped()),
        }
    }

    /// Why etcd would refuse a learner once the voter of `leaving` is removed, and what to do.
    fn why_no_learner(&self, leaving: Option<SeatId>) -> Option<String> {
        let advice = |voter: Member| {
            let name = self.name(voter.seat_id);
            match (self.ctrl.seat(voter.seat_id), self.vote(voter.seat_id)) {
                (None, _) => format!(
                    "member {0} was never started: start it, or run `etcdctl member remove {0}`",
                    voter.id
                ),
                (Some(_), _) if self.diverged_at(voter.seat_id).is_some() => {
                    format!("the data of {name} has diverged: `requorum status` shows the choices")
                }
                (Some(_), Some(_)) => format!(
                    "{name} is down: start it, or run `requorum replace {name}`, or `requorum join \
                     --replaces {name}` on a new node"
                ),
                (Some(_), None) => format!(
                    "{name} does not report: start its agent, or if it is permanently gone, run `requorum \
                     remove {name}`, or `requorum join --replaces {name}` on a new node"
                ),
            }
        };
        let advice = Vec::from_iter(self.blocking_voters(leaving).into_iter().map(advice));
        (!advice.is_empty()).then(|| {
            format!("etcd refuses a new member while voters are missing; {}", advice.join("; "))
        })
    }

    /// Refuses a new member that etcd would not accept now. The replacement of a failed voter is never refused here,
    /// because several failed voters can only be removed one at a time.
    pub(crate) fn check_learner(&self, replaced: Option<SeatId>) -> Result<(), Reason> {
        self.check_forced_log()?;
        let is_repair = replaced.is_some_and(|seat_id| self.has_failed_voter(seat_id));
        let why = self.why_no_learner(replaced).filter(|_| !is_repair);
        why.map_or(Ok(()), |why| Err(Reason::new(ReasonCode::ReplaceWaits, why)))
    }

    pub(crate) fn has_failed_voter(&self, seat_id: SeatId) -> bool {
        self.ctrl.is_member(seat_id) && !self.is_healthy(seat_id)
    }

    /// Whether an operator's removal or replacement of a seat may take the place of `op` (S17). At stage `Removed`
    /// no change of voters is under way and no machine may start a learner, so there is nothing to undo.
    pub(crate) fn yields_to(&self, op: &Operation, seat_id: SeatId) -> bool {
        op.stage == Stage::Removed && self.has_failed_voter(seat_id)
    }

    /// Cancels an operation whose learner etcd has refused, if another voter is due to be replaced.
    pub(super) fn give_way_to_removal(
        &self,
        op: &Operation,
        listed: &[ListedMember],
    ) -> Option<Step> {
        self.core.known.failed_member_change()?;
        let next = self.next_beside(op, listed).filter(|next| next.removed.is_some())?;
        let text = format!(
            "etcd refuses a learner for {}, so {} is replaced first",
            self.name(op.seat_id),
            self.name(next.seat_id)
        );
        self.write_operation(self.called_off(op), text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_minor_version_relaxed_the_rule_in_its_own_release() {
        let needs_all = |text| needs_all_voters(EtcdVersion::parse(text).expect("a version"));
        assert_eq!(["3.5.16", "3.5.29", "3.6.0", "3.6.10"].map(needs_all), [true; 4]);
        assert_eq!(["3.5.30", "3.6.11", "3.7.0"].map(needs_all), [false; 3]);
    }
}
