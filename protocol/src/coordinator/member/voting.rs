//! Builds this agent's vote, the report on its own member (docs/protocol/detection.md#failure-detection). Other agents
//! take it as a hint, never as a proof.

use crate::{
    coordinator::cluster_view::{ClusterView, Step},
    limits::{REVISION_MAX, time_to_start},
    member_data::DataCondition,
    mutant::{self, Mutant},
    observation::{LogState, Process},
    reason::ReasonCode,
    registry::Phase,
    vote::{Health, Vote},
};
use alloc::format;

impl ClusterView<'_> {
    /// The vote of this agent, if it owns its seat.
    pub(crate) fn my_vote(&self) -> Option<Vote> {
        self.owner()?;
        let known = &self.core.known;
        // do not overwrite the seat's last vote before it has been read
        known.votes.seat_read_at(self.seat_id)?;
        let voted = known.votes.last(self.seat_id).filter(|vote| vote.inc == self.ctrl.inc);
        let voted = voted.map_or(0, |vote| vote.revision).min(REVISION_MAX);
        let joins = self.ctrl.op.as_ref().is_some_and(|op| op.seat_id == self.seat_id);
        let saved = known.saves.last.as_ref().map(|(_, it)| (it.key(), it.doubt));
        let saved = saved.or_else(|| self.inherited_doubt().map(|(key, it)| (key, Some(it))));
        Some(Vote {
            seat_id: self.seat_id,
            instance: self.core.me.instance.clone(),
            nonce: self.core.me.nonce.clone(),
            seq: known.exchange.seq + 1,
            inc: self.ctrl.inc,
            health: self.my_health(),
            quarantined: self.observation.process == Process::Running { quarantined: true },
            revision: if known.etcd.revision.0 == self.ctrl.inc && self.diverged.is_none() {
                known.etcd.revision.1.max(voted)
            } else {
                voted
            },
            manifest: saved.as_ref().map(|it| it.0.clone()),
            doubt: saved.and_then(|it| it.1),
            conflict: self.my_conflict().map(Into::into),
            full: known.shortage().map(Into::into),
            versions: self.my_versions(),
            etcd_error: self
                .observation
                .etcd_error
                .clone()
                .filter(|_| !self.holds_removed_member()),
            stores: Some(self.policy().stores.clone()),
            learner_applied: joins.then(|| self.answer().map_or(0, |status| status.applied)),
            calm: self.core.is_calm(self.now).then(|| self.timers().longest_slow_poll()),
            allows_early: self.allows_early_attempt(),
        })
    }

    /// The health of this machine's member.
    pub(crate) fn my_health(&self) -> Health {
        if self.reaches_quorum() {
            return Health::Healthy;
        }
        if self.diverged.is_some() && !self.is_volume_away() {
            return Health::Unknown; // neither a failure nor proof of a quorum
        }
        let runs_this_inc = self.ran_here() && self.data_inc() == Some(self.ctrl.inc);
        match self.observation.process {
            Process::Unknown => Health::Unknown,
            Process::Running { .. } if self.hides_a_quorum() => Health::Unknown,
            Process::Running { .. } if self.is_starting() => Health::Unknown,
            Process::Running { .. } if runs_this_inc => Health::NoQuorum,
            Process::Running { .. } => Health::Unknown,
            Process::Stopped | Process::StoppedByOperator => self.health_of_a_stopped_member(),
        }
    }

    fn hides_a_quorum(&self) -> bool {
        self.observation.etcd.why_quorum_is_unknown().is_some()
            && !mutant::is(Mutant::RefusalIsSilence)
    }

    /// Whether etcd is still reading its database, before which it answers nothing.
    pub(super) fn is_starting(&self) -> bool {
        let since = self.core.known.etcd.unanswered;
        since.is_some_and(|since| self.now.since(since) < time_to_start(self.data().size))
    }

    /// Reports that etcd refuses the agent's requests, so that its health is unknown.
    pub(crate) fn report_etcd_refusal(&self) -> Option<Step> {
        let runs = matches!(self.observation.process, Process::Running { .. });
        let why = self
            .observation
            .etcd
            .why_quorum_is_unknown()
            .filter(|_| runs && self.hides_a_quorum())?;
        Step::wait(
            ReasonCode::EtcdRefuses,
            format!(
                "etcd is running, but the agent can't use it: {why}; if etcd requires a \
                 user, give the agent a certificate for the root user (ETCDCTL_CACERT, ETCDCTL_CERT, \
                 ETCDCTL_KEY) or its password (ETCDCTL_USER)"
            ),
        )
    }

    /// Quotes the errors with which members have ended, so that nobody has to search each node's log.
    pub(crate) fn report_etcd_errors(&self) -> Option<Step> {
        let lines = self.about_seats(|seat_id| {
            let error = self.vote(seat_id)?.etcd_error.as_ref()?;
            Some(format!("its etcd exited with: {error}"))
        });
        Step::wait(ReasonCode::EtcdFailed, lines?)
    }

    /// Whether the log could not be read for the open attempt. A vote of `stopped` would then wrongly tell the leader
    /// that the log is readable again.
    fn log_is_refused(&self) -> bool {
        let refused =
            matches!(self.core.known.fence.log, Some((of, None)) if of == self.ctrl.attempt);
        refused && self.ctrl.phase == Phase::Fencing
    }

    fn health_of_a_stopped_member(&self) -> Health {
        if !self.ran_here() {
            let may_take_over =
                self.nobody_ran() || self.records.is_attested(self.seat_id, self.ctrl.inc);
            return match may_take_over {
                true if self.is_volume_away() => Health::Unmounted,
                true => Health::NeverRan,
                false => Health::Unknown,
            };
        }
        if self.never_started() && self.data().log == LogState::Missing {
            return Health::Stopped;
        }
        match self.data_condition() {
            DataCondition::Unproven | DataCondition::Intact
                if self.data_inc() != Some(self.ctrl.inc) =>
            {
                Health::Unknown
            }
            DataCondition::Unproven | DataCondition::Intact if self.is_kept_down() => {
                Health::StoppedByOperator
            }
            DataCondition::Unproven | DataCondition::Intact if self.log_is_refused() => {
                Health::Unknown
            }
            DataCondition::Unproven | DataCondition::Intact => Health::Stopped,
            DataCondition::NoLog
            | DataCondition::NewVolume
            | DataCondition::OlderCopy
            | DataCondition::CutLog
            | DataCondition::Damaged => Health::DataLost,
            DataCondition::VolumeAway | DataCondition::ReadOnly => Health::Unmounted,
            DataCondition::Swapping | DataCondition::Unreadable | DataCondition::OtherMember => {
                Health::Unknown
            }
        }
    }
}
