//! Disarms etcd's alarms once their cause is gone, and tells operators what to do about the others.
//!
//! In: the alarms that this machine's member reports, and the records. Out: an effect that
//! disarms alarms, or reasons.
//!
//! While an alarm is raised, the whole cluster accepts no writes, and etcd never disarms one by itself. An
//! agent waits until the cause is gone, so that the alarm does not return at the next write:
//!
//! | alarm | names | disarmed once |
//! |---|---|---|
//! | NOSPACE | this machine's member | its database leaves a tenth of its quota free |
//! | NOSPACE | a member that no longer exists | this machine's member is not known to be full |
//! | CORRUPT | a member that this incarnation has or began with | all members are healthy and agree |
//! | CORRUPT | a member from before the restore, if the snapshot is another member's | the same |
//! | CORRUPT | any other, in a restored incarnation | by an operator: members restored from one file agree |

use crate::{
    cluster::{MemberId, member_id},
    coordinator::cluster_view::{ClusterView, Step},
    detail::Detail,
    mutant::{self, Mutant},
    observation::{Alarm, AlarmKind, EtcdStatus},
    reason::ReasonCode,
    turn::EtcdEffect,
};
use alloc::{string::String, vec::Vec};

/// An alarm, described for an operator.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RaisedAlarm {
    /// The alarm as etcd reports it.
    pub alarm: Alarm,
    /// The name of the seat whose member the alarm names, if it is known.
    pub name: Option<String>,
    /// What an operator can do about it.
    pub cure: &'static str,
    /// Whether only an operator can disarm it.
    pub by_hand: bool,
}

/// For a CORRUPT alarm that came with the snapshot.
const CAME_WITH_SNAPSHOT: &str = "the alarm was part of the snapshot that this incarnation was restored from, \
                                  and members restored from one file always agree: check your data, then run \
                                  `etcdctl alarm disarm`";

/// For alarms of both kinds at once (see `disarm`).
const BOTH: &str = "alarms of both kinds are raised, and no agent disarms only one kind: fix both \
                    causes (NOSPACE: run `requorum compact`, then `requorum defrag` on each node; \
                    CORRUPT: run `requorum replace` for the node whose data differs in `etcdctl \
                    endpoint hashkv --cluster`), then run `etcdctl alarm disarm`";

impl ClusterView<'_> {
    /// Disarms alarms whose cause is gone, at most once per `timers.reconcile`, in case a cause was
    /// overlooked and the alarm returns.
    pub(crate) fn disarm(&self) -> Option<Step> {
        let status = self.answer().filter(|status| status.linearizable && !status.learner)?;
        let rests = self.timers().reconcile;
        let rested = self.core.known.etcd.disarmed.is_none_or(|at| self.now.since(at) >= rests);
        if !rested || mutant::is(Mutant::AlarmLeft) {
            return None;
        }
        let (mut over, stays): (Vec<Alarm>, Vec<Alarm>) =
            status.alarms.iter().partition(|alarm| self.is_over(status, alarm));
        // etcd 3.5 members accept writes again as soon as the last alarm of one kind is disarmed, even if one
        // of the other kind is raised; after a restart they refuse them. So members would apply the same log
        // differently ([SRC] server/etcdserver/apply.go applierV3backend.Alarm).
        over.retain(|alarm| stays.iter().all(|other| other.kind == alarm.kind));
        let first = over.first()?;
        let compared = over.iter().any(|alarm| alarm.kind == AlarmKind::Corrupt);
        let what = match first.kind {
            AlarmKind::NoSpace if !compared => "NOSPACE, because space is available again",
            AlarmKind::NoSpace | AlarmKind::Corrupt => "CORRUPT if all members have the same data",
        };
        let same_as = if compared { self.ctrl.peers_of(self.seat_id) } else { Vec::new() };
        Some(Step::Do(
            EtcdEffect::Disarm { alarms: over, same_as }.into(),
            Detail::Disarming.reason(what),
        ))
    }

    /// Whether the cause of an alarm is gone as far as this agent can tell. For CORRUPT, whether the members'
    /// data can be compared.
    fn is_over(&self, status: &EtcdStatus, alarm: &Alarm) -> bool {
        let settled = self.ctrl.op.is_none() && self.ctrl.drift.is_none();
        match alarm.kind {
            AlarmKind::NoSpace if alarm.member == Some(status.member_id) => {
                status.has_room() == Some(true)
            }
            // After a change of members, the alarm may name one that is not on record yet and is full.
            AlarmKind::NoSpace => {
                settled && !self.is_voter(alarm.member) && status.has_room() != Some(false)
            }
            AlarmKind::Corrupt => {
                settled
                    && self.is_at_rest()
                    && self.is_first_healthy()
                    && self.all_can_be_compared()
                    && !self.came_with_snapshot(alarm)
            }
        }
    }

    /// Whether every other member is healthy and its address is known. A member that was left out could be
    /// the one that differs.
    fn all_can_be_compared(&self) -> bool {
        let others = self.ctrl.members.len().saturating_sub(1);
        let well = self.ctrl.members.iter().all(|member| self.votes_healthy(member.seat_id));
        others > 0 && well && self.ctrl.peers_of(self.seat_id).len() == others
    }

    fn is_voter(&self, id: Option<MemberId>) -> bool {
        self.ctrl.members.iter().any(|member| Some(member.id) == id)
    }

    /// Whether a CORRUPT alarm may refer to the snapshot that all members were restored from.
    fn came_with_snapshot(&self, alarm: &Alarm) -> bool {
        let restored = self.ctrl.source.as_ref().filter(|source| source.object.is_some());
        let about_it = restored.is_some_and(|source| {
            alarm.member.is_none_or(|member| !source.other_members.contains(&member))
        });
        let mut founders =
            self.ctrl.seats.iter().map(|seat| member_id(&seat.peer_url, &self.ctrl.token));
        let of_this = self.is_voter(alarm.member) || founders.any(|id| Some(id) == alarm.member);
        alarm.kind == AlarmKind::Corrupt && about_it && !of_this
    }

    /// All alarms that this machine's member reports.
    pub(crate) fn raised_alarms(&self) -> Vec<RaisedAlarm> {
        let alarms = self.answer().map_or(&[][..], |status| &status.alarms);
        let both = alarms.iter().any(|alarm| alarms.iter().any(|other| other.kind != alarm.kind));
        let raised = |alarm: &Alarm| {
            let voter = self.ctrl.members.iter().find(|member| Some(member.id) == alarm.member);
            let (cure, by_hand) = if self.came_with_snapshot(alarm) {
                (CAME_WITH_SNAPSHOT, true)
            } else if both {
                (BOTH, true)
            } else {
                (alarm.kind.cure(), false)
            };
            let name = voter.map(|voter| self.name(voter.seat_id));
            RaisedAlarm { alarm: *alarm, name, cure, by_hand }
        };
        alarms.iter().map(raised).collect()
    }

    /// Reports the alarms that keep clients from writing although etcd has a quorum.
    pub(crate) fn report_alarms(&self) -> Vec<Step> {
        let raised = if self.reaches_quorum() { self.raised_alarms() } else { Vec::new() };
        let step = |raised: &RaisedAlarm| {
            let text = alloc::format!("etcd accepts no writes: {raised}; {}", raised.cure);
            Step::wait(ReasonCode::EtcdAlarm, text)
        };
        raised.iter().filter_map(step).collect()
    }
}

impl core::fmt::Display for RaisedAlarm {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let kind = match self.alarm.kind {
            AlarmKind::NoSpace => "NOSPACE",
            AlarmKind::Corrupt => "CORRUPT",
        };
        match (&self.name, self.alarm.member) {
            (Some(name), Some(id)) => write!(f, "alarm {kind} of {name} (member {id})"),
            (None, Some(id)) => write!(f, "alarm {kind} of member {id}"),
            (_, None) => write!(f, "alarm {kind}, which names no member"),
        }
    }
}
