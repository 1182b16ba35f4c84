//! Prints what the agents would tell an operator.

use super::{
    World,
    transcript::{Recorded, code_of},
};
use protocol::{
    coordinator::{MemberState, NextStep, Outlook},
    registry::RestoreRequest,
    time::Span,
};

impl World {
    /// The outlook of each agent that reaches the stores, and the nodes that its restore would wait for.
    fn outlooks(&self) -> impl Iterator<Item = (Outlook, Vec<String>)> {
        self.agents.iter().filter(|agent| !agent.paused && !agent.cut).map(|agent| {
            let now = self.machines[agent.machine].moment(self.now);
            let outlook = agent.core.outlook(now).expect("it has read the records");
            (outlook, agent.core.awaited_nodes(now))
        })
    }

    pub(super) fn earliest_due(&self) -> Option<Span> {
        self.outlooks().filter_map(|(outlook, _)| outlook.due).min()
    }

    /// Handles `outlook`. All agents that reach the stores must have the same one; the earliest time counts.
    pub(super) fn show_outlook(&mut self) {
        let next = |step: &NextStep| match step {
            NextStep::Unknown(why) => format!("Unknown({})", code_of(why)),
            step => format!("{step:?}"),
        };
        let (outlooks, awaited): (Vec<_>, Vec<_>) = self.outlooks().unzip();
        let texts: Vec<String> = outlooks
            .iter()
            .map(|it| format!("{:?} {:?}, next: {}", it.state, it.members, next(&it.next)))
            .collect();
        assert!(texts.iter().all(|text| *text == texts[0]), "the agents differ: {texts:#?}");
        let due = self.earliest_due();
        let due = due.map(|due| format!(": in {} ms", due.0)).unwrap_or_default();
        let long = if outlooks[0].is_lost_long { ", for long" } else { "" };
        let awaited = match (&outlooks[0].next, &awaited[0][..]) {
            (NextStep::BeginRestore { .. }, names @ [_, ..]) => {
                format!(", then waits for {names:?}")
            }
            _ => String::new(),
        };
        let head = format!("{}{long}{awaited}", texts[0]);
        self.log(format!("{head}{due}"), Recorded::Answer(head));
    }

    /// Whether any agent's outlook has a dead member.
    pub(super) fn is_any_called_dead(&self) -> bool {
        self.agents.iter().any(|agent| {
            let outlook = agent.core.outlook(self.machines[agent.machine].moment(self.now));
            outlook.is_ok_and(|it| it.members.contains(&MemberState::Dead))
        })
    }

    /// Whether any agent's status names a leader.
    pub(super) fn is_any_leader_shown(&self) -> bool {
        self.agents.iter().any(|agent| {
            let status = agent.core.status(self.machines[agent.machine].moment(self.now));
            status.is_ok_and(|it| it.leader.is_some())
        })
    }

    /// Handles `preview restore` and `preview rollback`.
    pub(super) fn show_preview(&mut self, kind: &str) {
        let request = RestoreRequest {
            rollback: kind == "rollback",
            source: None,
            scope: Vec::new(),
            by: "op".to_owned(),
            because: "a dry run".to_owned(),
            attempt: None,
        };
        let agent = &self.agents[0];
        let now = self.machines[agent.machine].moment(self.now);
        let preview = agent.core.preview(now, &request, None).expect("it has read the records");
        let codes: Vec<&str> = preview.obstacles.iter().map(|why| why.code.name()).collect();
        let nodes = preview.nodes.iter().filter(|(_, left_out)| left_out.is_none());
        let nodes: Vec<&str> = nodes.map(|(name, _)| name.as_str()).collect();
        self.show(format!("{kind} on {nodes:?}, prevented by {codes:?}"));
    }
}
