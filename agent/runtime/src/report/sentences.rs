//! Puts the coordinator's outlook into words, for somebody who knows etcd and has read no page about Requorum.

use super::{
    node::{Forecast, NextDocument},
    units::listed,
};
use protocol::{
    coordinator::{ClusterState, ClusterStatus, MemberState, MemberStatus, NextStep, Outlook},
    registry::{Evidence, Phase},
    vote::Health,
};

/// The names of the members in one of these states.
pub(super) fn names(
    status: &ClusterStatus,
    outlook: &Outlook,
    states: &[MemberState],
) -> Vec<String> {
    let members = status.members.iter().zip(&outlook.members);
    let found = members.filter(|(_, state)| states.contains(state));
    found.map(|(member, _)| member.name.clone()).collect()
}

fn are_most_voters(status: &ClusterStatus, names: &[String]) -> bool {
    let voters = status.members.iter().filter(|it| it.member);
    voters.clone().filter(|it| names.contains(&it.name)).count() > voters.count() / 2
}

/// `unseen`: the members whose state is unknown.
fn degraded(status: &ClusterStatus, outlook: &Outlook, unseen: &[String]) -> String {
    let (all, healthy) =
        (status.members.len(), names(status, outlook, &[MemberState::Healthy]).len());
    let gone = status.members.iter().zip(&outlook.members);
    let gone =
        gone.filter(|(it, state)| !it.member && (!it.fresh || **state == MemberState::Stopped));
    let gone = Vec::from_iter(gone.map(|(it, _)| it.name.clone()));
    if healthy == all {
        "etcd serves clients, but it has voters besides the members below, and their state is unknown".into()
    } else if !gone.is_empty() && healthy + gone.len() == all {
        format!("etcd serves clients, but redundancy is missing: it runs without {}", listed(&gone))
    } else if healthy + unseen.len() == all {
        format!(
            "etcd serves clients; the state of {} is unknown, and `requorum check` asks etcd directly",
            listed(unseen)
        )
    } else if healthy == 0 {
        "etcd serves clients, and the agents' reports will show that in a few seconds".into()
    } else if healthy == all / 2 + 1 {
        format!(
            "etcd serves clients; {healthy} of {all} members are healthy, and one more failure may end the quorum"
        )
    } else {
        format!("etcd serves clients; {healthy} of {all} members are known to be healthy")
    }
}

/// What the state of the cluster means for its clients.
pub(super) fn summary(status: &ClusterStatus, outlook: &Outlook, diverged: &[String]) -> String {
    let named = |state| names(status, outlook, &[state]);
    let all = status.members.len();
    let unseen = names(status, outlook, &[MemberState::Unreachable, MemberState::Unknown]);
    let divergence =
        format!("the data of {} has diverged from the recorded cluster", listed(diverged));
    match outlook.state {
        ClusterState::Founding => "the agents are setting the cluster up".into(),
        ClusterState::Healthy | ClusterState::Degraded if !diverged.is_empty() => {
            format!("etcd serves clients, but {divergence}")
        }
        ClusterState::QuorumLost if !diverged.is_empty() => {
            format!("no reporting member has quorum, and {divergence}")
        }
        ClusterState::Healthy if status.drift.is_some() => {
            "etcd serves clients, but its voters differ from the members below".into()
        }
        ClusterState::Healthy if all == 1 => "etcd serves clients".into(),
        ClusterState::Healthy => format!("etcd serves clients with all {all} members"),
        ClusterState::Degraded => degraded(status, outlook, &unseen),
        ClusterState::Stopped => format!(
            "etcd accepts no writes, because an operator stopped it on {}",
            listed(&named(MemberState::Stopped))
        ),
        ClusterState::QuorumLost if are_most_voters(status, &unseen) => format!(
            "no reporting member has quorum; {} may be down, or may still serve clients behind a network failure",
            listed(&unseen)
        ),
        ClusterState::QuorumLost if outlook.is_mute && named(MemberState::NoQuorum).len() > all / 2 => {
            "no member reports a quorum, and this node's etcd does not answer at its client URL".into()
        }
        ClusterState::QuorumLost => "etcd accepts no writes: no member has quorum".into(),
        ClusterState::Restoring if status.phase == Phase::Open => {
            "the cluster is restored, and may accept clients; not all members have reported that yet".into()
        }
        ClusterState::Restoring => {
            "the cluster is being restored from a snapshot; it will accept clients afterwards".into()
        }
        ClusterState::Unknown if matches!(outlook.next, NextStep::Unknown(_)) => {
            "this node does not know the state of the cluster; etcd may be fine, and `requorum check` asks it directly".into()
        }
        ClusterState::Unknown if !diverged.is_empty() => {
            let is_reported = status.members.iter().any(|it| it.fresh && diverged.contains(&it.name));
            let serves = if is_reported { "serves" } else { "may still serve" };
            format!("etcd {serves} clients, but {divergence}")
        }
        ClusterState::Unknown if !named(MemberState::NoQuorum).is_empty() => format!(
            "quorum was just lost on {}, and the others have not reported since; try again in a few seconds",
            listed(&named(MemberState::NoQuorum))
        ),
        ClusterState::Unknown => {
            "no agent reports whether etcd has a quorum; `requorum check` asks etcd directly".into()
        }
    }
}

/// What a member's state means. `is_mute`: its etcd does not answer its agent.
pub(super) fn detail(member: &MemberStatus, state: MemberState, is_mute: bool) -> &'static str {
    let has_lost_data = member.fence == Some(Evidence::DataLost);
    match (state, member.vote.filter(|_| member.fresh)) {
        (MemberState::Healthy, _) => "",
        (MemberState::NoQuorum, _) if is_mute => {
            "etcd is running but not responding; its data is present"
        }
        (MemberState::NoQuorum, _) => "etcd is running with its data, but has no quorum",
        (MemberState::Dead, None) => "its machine was attested to be gone",
        (MemberState::Dead, Some(Health::DataLost)) => "its data is lost",
        (MemberState::Dead, Some(Health::NeverRan)) => {
            "its machine has no current data of this cluster"
        }
        (MemberState::Dead, Some(Health::Unmounted)) => "its data volume is not mounted",
        (MemberState::Dead, Some(_)) => "etcd is not running; its data is present",
        (MemberState::Unreachable, _) => "no report from its agent; etcd may still be running",
        (MemberState::Stopped, _) if !member.member => "taken out of the voters; it keeps its seat",
        (MemberState::Stopped, _) => "stopped by an operator; its data is present",
        (MemberState::Fenced, _) if has_lost_data => "kept down for the restore; its data is lost",
        (MemberState::Fenced, _) => "its agent keeps etcd down for the restore",
        (MemberState::Learning, Some(Health::NeverRan)) => "a new member that has not started yet",
        (MemberState::Learning, Some(Health::Stopped | Health::DataLost)) => {
            "a new member whose etcd is not running"
        }
        (MemberState::Learning, _) => "a new member that receives its data from the others",
        (MemberState::Restoring, _) => "it is set up from the snapshot",
        (MemberState::Unknown, None) => "no current report was read",
        (MemberState::Unknown, Some(Health::Healthy)) => "its last report may be outdated",
        (MemberState::Unknown, Some(_)) => "its agent can't tell",
    }
}

/// What the agents do next, and what an operator has to do for it. `now`: seconds since 1970.
pub(crate) fn forecast(
    status: &ClusterStatus,
    outlook: &Outlook,
    awaited: &[String],
    now: u64,
) -> Forecast {
    let states: Vec<&str> = outlook.members.iter().map(|state| state.name()).collect();
    let (step, action, mut condition) = step(status, outlook);
    // An attempt also begins if too few nodes could finish it.
    if matches!(outlook.next, NextStep::BeginRestore { .. }) && !awaited.is_empty() {
        condition += &format!("; with etcd stopped, they may have to wait for {}", listed(awaited));
    }
    let condition = Some(condition).filter(|condition| !condition.is_empty());
    let due = outlook.due.map(|due| now + due.0.div_ceil(1000));
    let is_resumed = outlook.next == NextStep::AwaitResume;
    let due = if is_resumed { status.paused_until } else { due };
    Forecast {
        basis: format!("{} {} {}", status.version, outlook.state.name(), states.join(",")),
        next: NextDocument { step: step.into(), action, due, condition },
        is_lost_long: outlook.is_lost_long,
    }
}

/// A member that was taken out may have later writes than the snapshot, but no restore takes them by itself.
fn unused_data(members: &[MemberStatus], states: &[MemberState]) -> String {
    let out = members
        .iter()
        .zip(states)
        .filter(|(it, state)| !it.member && **state == MemberState::Stopped);
    String::from_iter(
        out.map(|(it, _)| format!("; {} was taken out, so its data is not used", it.name)),
    )
}

/// The name of the next step, its sentence before the time, and after it.
fn step(status: &ClusterStatus, outlook: &Outlook) -> (&'static str, String, String) {
    let plain = |step, action: &str| (step, format!("the agents {action}"), String::new());
    let timed = |step, action: &str, condition: &str| {
        (step, format!("the agents {action}"), condition.to_owned())
    };
    let waits = |step, why: &str| (step, format!("nothing: {why}"), String::new());
    let has_quorum = matches!(outlook.state, ClusterState::Healthy | ClusterState::Degraded);
    let repair = if has_quorum { "begin the repair" } else { "restart or restore the cluster" };
    match &outlook.next {
        NextStep::Nothing => waits("nothing", why_nothing(outlook.state)),
        NextStep::Found => plain("found", "wait for each other, then adopt or found the cluster"),
        NextStep::Start(names) => {
            plain("start", &format!("start etcd again on {}, with its data", listed(names)))
        }
        NextStep::Restart => timed(
            "restart",
            "restart etcd on all nodes",
            "with its data; nothing is restored if their logs show a quorum",
        ),
        NextStep::Replace(name)
            if status.members.iter().any(|it| it.name == *name && !it.member) =>
        {
            plain("replace", &format!("add {name} as a new, empty member"))
        }
        NextStep::Replace(name) => {
            let action = format!("replace {name} with a new, empty member");
            timed("replace", &action, "unless its data comes back; the cluster keeps its data")
        }
        NextStep::ContinueReplacement(name) => {
            plain("continue-replacement", &format!("finish the membership change of {name}"))
        }
        NextStep::BeginRestore { quorum, asks } => {
            let asks = if *asks { "; they stop etcd, then ask for your approval" } else { "" };
            let answer = if *quorum == 1 { "member answers" } else { "members answer" };
            let unused = unused_data(&status.members, &outlook.members);
            let condition = format!("unless {quorum} {answer}{asks}{unused}");
            timed("begin-restore", "start restoring the cluster from its newest data", &condition)
        }
        NextStep::BeginRequested => {
            plain("begin-requested", "test the snapshot, then begin the requested restore")
        }
        NextStep::AwaitFences(names) => {
            let (action, condition) = await_fences(names, outlook);
            timed("await-fences", &action, &condition)
        }
        NextStep::AwaitLate(names) => {
            let condition = format!("or as soon as they know the data of {}", listed(names));
            timed("await-late", "stop waiting for more data", &condition)
        }
        NextStep::Commit => plain("commit", "choose and test the snapshot, then restore it"),
        NextStep::FinishRestore if status.opened => plain(
            "finish-restore",
            "finish the restore, until all members serve clients and a new snapshot is saved",
        ),
        NextStep::FinishRestore => {
            let revision = status.source.as_ref().map_or(0, |source| source.revision);
            let action = format!("restore revision {revision}, compare, and accept clients");
            let retry =
                if outlook.due.is_some() { "; without progress they start over" } else { "" };
            plain("finish-restore", &(action + retry))
        }
        NextStep::AwaitResume if status.paused_until.is_some() => {
            timed("await-resume", repair, "when the pause ends")
        }
        NextStep::AwaitResume => waits("await-resume", "automation is paused"),
        NextStep::AwaitRequest(_) => {
            waits("await-request", "REQUORUM_MODE is off, so the agents repair only on request")
        }
        NextStep::AwaitOperator => waits("await-operator", "the agents wait for you"),
        NextStep::Unknown(_) => waits("unknown", "this node's agent can't tell what comes next"),
    }
}

/// An attempt that replaces a committed restore has no deadline.
fn await_fences(names: &[String], outlook: &Outlook) -> (String, String) {
    let stopped = match names {
        [] => "the logs show that no old quorum can run".into(),
        names => format!("etcd is confirmed stopped on {}", listed(names)),
    };
    match outlook.due {
        Some(_) => ("abort this attempt".into(), format!("unless {stopped}")),
        None => (format!("wait until {stopped}"), String::new()),
    }
}

const fn why_nothing(state: ClusterState) -> &'static str {
    match state {
        ClusterState::Healthy => "no member needs repair",
        ClusterState::Degraded => {
            "the agents replace a member only if its data is known to be lost"
        }
        ClusterState::Stopped => "the agents never undo an operator's stop",
        ClusterState::Founding
        | ClusterState::QuorumLost
        | ClusterState::Restoring
        | ClusterState::Unknown => {
            "the agents restore only after confirming that too few members are left"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{
        cluster::SeatId, pace::AgentPace, received_votes::QuorumState, time::Span,
        version::InstalledVersions,
    };

    fn seat((name, member): (&str, bool)) -> MemberStatus {
        MemberStatus {
            name: name.into(),
            seat_id: SeatId(0),
            instance: None,
            vote: None,
            age: None,
            fresh: true,
            revision: 0,
            fence: None,
            ran: None,
            member,
            versions: InstalledVersions::default(),
        }
    }

    fn two_healthy_members(state: ClusterState, next: NextStep) -> (ClusterStatus, Outlook) {
        let status = ClusterStatus {
            uid: "u".into(),
            inc: 1,
            phase: Phase::Idle,
            attempt: 0,
            parked: None,
            paused: None,
            paused_until: None,
            pace: AgentPace::Fast,
            version: 1,
            plan: None,
            save_period: Span(0),
            request: None,
            drift: None,
            alarms: Vec::new(),
            leader: None,
            leading: false,
            verdict: QuorumState::QuorumAlive,
            opened: true,
            members: [("a", true), ("b", true)].map(seat).into(),
            source: None,
            newest: None,
            adopted: Vec::new(),
            missing: Vec::new(),
        };
        let members = vec![MemberState::Healthy; 2];
        (status, Outlook { state, is_lost_long: false, members, is_mute: false, next, due: None })
    }

    #[test]
    fn the_summary_says_why_healthy_members_are_not_enough() {
        let (status, outlook) = two_healthy_members(ClusterState::Degraded, NextStep::Nothing);
        assert!(summary(&status, &outlook, &[]).contains("voters besides the members below"));
    }

    #[test]
    fn a_cluster_that_is_being_opened_may_have_clients() {
        let (status, outlook) = two_healthy_members(ClusterState::Restoring, NextStep::Nothing);
        let summary = |phase| summary(&ClusterStatus { phase, ..status.clone() }, &outlook, &[]);
        assert!(summary(Phase::Verifying).contains("will accept clients afterwards"));
        assert!(summary(Phase::Open).contains("may accept clients"));
    }

    #[test]
    fn the_forecast_names_what_a_restore_waits_for() {
        let next = |step, awaited: &[String]| {
            let (status, outlook) = two_healthy_members(ClusterState::QuorumLost, step);
            forecast(&status, &outlook, awaited, 0).next
        };
        let begin = next(NextStep::BeginRestore { quorum: 2, asks: false }, &["b".into()]);
        let condition = "unless 2 members answer; with etcd stopped, they may have to wait for b";
        assert_eq!(begin.condition.as_deref(), Some(condition));
        let all_fenced = next(NextStep::AwaitFences(Vec::new()), &[]).action;
        assert_eq!(all_fenced, "the agents wait until the logs show that no old quorum can run");
    }

    #[test]
    fn a_restore_names_the_members_that_were_taken_out() {
        let members = [("a", true), ("b", false), ("c", false)].map(seat);
        let states = [MemberState::Stopped, MemberState::Stopped, MemberState::Learning];
        assert_eq!(unused_data(&members, &states), "; b was taken out, so its data is not used");
    }
}
