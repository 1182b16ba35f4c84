//! Tells from the status whether an operator's command has had its effect.

use super::documents::{MemberDocument, StatusDocument};
use protocol::{cluster::quorum, coordinator::MemberState, reason::ReasonCode, registry::Phase};

/// What a command waits for.
#[derive(Debug)]
pub(crate) enum Goal {
    /// This incarnation, or a later one, serves clients.
    Restored { inc: u64 },
    /// This seat has a healthy voter.
    Voter(String),
    /// This seat loses its voter, and then has a healthy one.
    Replaced(String),
    /// This seat no longer exists.
    Removed(String),
}

impl Goal {
    /// The goal of a restore that is requested after `before`. One without members that are already out may be a
    /// repeated command, which begins no other restore.
    pub(crate) fn restore(before: &StatusDocument, without: &[String]) -> Self {
        let is_out = |name: &String| !is_voter(before, name.trim());
        let is_repeated = !without.is_empty() && without.iter().all(is_out);
        Self::Restored { inc: before.inc + u64::from(before.opened && !is_repeated) }
    }

    /// The result in words, once the goal is reached. `is_settled`: the agents have been [idle](Self::is_idle) for so
    /// long that the status cannot predate the command.
    pub(crate) fn reached(&mut self, status: &StatusDocument, is_settled: bool) -> Option<String> {
        if status.uid.is_none() && !has_no_seat(status) {
            return None;
        }
        // The agents give up the removal of a member only if it has become the last voter.
        let has_others = status.members.iter().filter(|seat| seat.member).count() > 1;
        if let Self::Replaced(name) = self
            && ((is_settled && has_others) || !is_voter(status, name))
        {
            *self = Self::Voter(std::mem::take(name));
        }
        match self {
            Self::Restored { inc } => {
                let serves = status.inc >= *inc && is_at_rest(status) && has_healthy_quorum(status);
                serves.then(|| "the cluster is restored, and serves clients".into())
            }
            Self::Voter(name) => (is_voter(status, name) && is_healthy(status, name))
                .then(|| format!("{name} is a healthy voter")),
            Self::Replaced(_) => None,
            // On the removed node itself the status has no members at all.
            Self::Removed(name) => {
                seat(status, name).is_none().then(|| format!("{name} is removed"))
            }
        }
    }

    /// Whether the agents do nothing that leads to the goal.
    pub(crate) fn is_idle(&self, status: &StatusDocument) -> bool {
        if let Self::Restored { inc } = self {
            return status.inc < *inc && is_at_rest(status);
        }
        // etcd promotes a learner that is still applying the leader's database.
        if matches!(self, Self::Voter(name) if has_state(status, name, MemberState::NoQuorum)) {
            return false;
        }
        let has_no_work = matches!(&*status.overview.next.step, "nothing" | "await-request");
        has_no_seat(status) || (has_no_work && has_healthy_quorum(status))
    }
}

/// Whether this node is outside the cluster. Its status then shows nothing else.
fn has_no_seat(status: &StatusDocument) -> bool {
    let first = status.overview.reasons.first();
    status.uid.is_none() && first.is_some_and(|it| it.reason.code == ReasonCode::NoSeat.name())
}

fn is_at_rest(status: &StatusDocument) -> bool {
    status.request.is_none()
        && matches!(Phase::parse(&status.phase), Some(Phase::Idle | Phase::Healing))
}

fn seat<'a>(status: &'a StatusDocument, name: &str) -> Option<&'a MemberDocument> {
    status.members.iter().find(|member| member.name == name)
}

fn is_voter(status: &StatusDocument, name: &str) -> bool {
    seat(status, name).is_some_and(|seat| seat.member)
}

fn is_healthy(status: &StatusDocument, name: &str) -> bool {
    has_state(status, name, MemberState::Healthy)
}

fn has_state(status: &StatusDocument, name: &str, state: MemberState) -> bool {
    status.overview.members.iter().any(|it| it.name == name && it.state == state.name())
}

fn has_healthy_quorum(status: &StatusDocument) -> bool {
    let voters = || status.members.iter().filter(|seat| seat.member);
    voters().filter(|voter| is_healthy(status, &voter.name)).count() >= quorum(voters().count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_last_voter_that_was_never_seen_to_leave_is_not_replaced() {
        for (names, is_replaced) in [(&["a"][..], false), (&["a", "b"], true)] {
            let voter = |name| json!({"name": name, "slot": 0, "member": true, "fresh": true, "revision": 1});
            let golden = include_str!("../../tests/golden/status_lost.json");
            let mut status: serde_json::Value = serde_json::from_str(golden).expect("JSON");
            status["verdict"] = "quorum-alive".into();
            status["members"] = names.iter().map(voter).collect();
            let mut goal = Goal::Replaced("a".into());
            goal.reached(&serde_json::from_value(status).expect("a status"), true);
            assert_eq!(matches!(goal, Goal::Voter(_)), is_replaced, "{names:?}");
        }
    }
}
