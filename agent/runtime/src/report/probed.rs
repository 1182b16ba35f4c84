//! Adds to the overview what the members answered when they were asked directly.

use super::{
    advice::ActionDocument,
    node::{NextDocument, ReasonDocument},
    overview::{OverviewDocument, SharedReason},
    units::listed,
};
use protocol::{
    coordinator::{ClusterState, PreconditionKind},
    observation::probes::{ProbeFindings, TWO_CLUSTERS},
    reason::{Reason, ReasonCode},
};

impl OverviewDocument {
    /// Replaces all advice by one command on this node, for a state in which the others would do harm.
    pub fn ask_only(&mut self, code: ReasonCode, text: String, argv: Vec<String>) {
        let (code, node) = (code.name().into(), Some("this node".into()));
        let action = ActionDocument { code, text, node, argv, precondition: None };
        (self.asked, self.actions) = (vec![action.sentence()], vec![action]);
    }

    pub(crate) fn with_probes(mut self, found: &ProbeFindings) -> Self {
        self.withdraw_disproved_actions(found);
        for member in &mut self.members {
            if let Some((_, serves)) = found.running.iter().find(|(name, _)| *name == member.name) {
                let state = if *serves { "serves clients" } else { "is running" };
                member.detail = format!("its agent is not reporting, but its etcd {state}");
            } else if let Some((_, why)) = found.refusals.iter().find(|it| it.0 == member.name) {
                member.detail = format!("its agent is not reporting, and its etcd may run: {why}");
            }
        }
        if found.has_unreported_quorum {
            let serving = found.running.iter().filter(|(_, serves)| *serves);
            let names = listed(&Vec::from_iter(serving.map(|(name, _)| name.clone())));
            self.state = ClusterState::Degraded.name().into();
            self.summary = format!("etcd has a quorum, but no agent reports from {names}");
            self.is_lost_long = false;
            if let Some(protection) = &mut self.protection {
                let text = "the members that serve clients have no running agent";
                protection.unsaved_seconds = None;
                protection.reasons = vec![(&Reason::new(ReasonCode::EvidenceMissing, text)).into()];
            }
            self.reasons.retain(|it| it.reason.code != ReasonCode::QuorumLost.name());
            self.next = NextDocument {
                step: "await-operator".into(),
                action: "nothing is saved or repaired until an agent runs beside a serving member"
                    .into(),
                ..NextDocument::default()
            };
        }
        if let Some(clusters) = &found.two_clusters {
            self.report_two_clusters(clusters);
        }
        self
    }

    fn withdraw_disproved_actions(&mut self, found: &ProbeFindings) {
        let others = self.asked.split_off(self.actions.len().min(self.asked.len()));
        self.actions.retain(|action| {
            let attests = action.precondition.as_ref().is_some_and(|it| {
                it.kind == PreconditionKind::MachineGone.name()
                    && (found.is_pending || found.disproves_gone(it.member.as_deref()))
            });
            let restores = found.has_unreported_quorum
                && (action.code == ReasonCode::QuorumLost.name()
                    || action.argv.get(1).is_some_and(|verb| verb == "restore"));
            !attests && !restores
        });
        self.asked = self.actions.iter().map(ActionDocument::sentence).chain(others).collect();
    }

    fn report_two_clusters(&mut self, clusters: &str) {
        self.summary = "two etcd clusters accept writes at the members' addresses".into();
        let reason = ReasonDocument {
            code: TWO_CLUSTERS.into(),
            text: clusters.into(),
            needs_operator: true,
        };
        let action = ActionDocument {
            code: TWO_CLUSTERS.into(),
            text: "first keep clients away from the other cluster, and save its data \
                   (docs/reference/reason-codes.md#two_clusters)"
                .into(),
            node: None,
            argv: vec!["requorum".into(), "check".into()],
            precondition: None,
        };
        self.asked.insert(0, action.sentence());
        self.actions.insert(0, action);
        if let Some(protection) = &mut self.protection {
            protection.protected = false;
            protection.reasons.insert(0, reason.clone());
        }
        self.reasons.insert(0, SharedReason { reason, members: Vec::new() });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_machines_off() -> OverviewDocument {
        let status = include_str!("../../../tests/golden/outages/two-machines-off.json");
        let status: serde_json::Value = serde_json::from_str(status).expect("JSON");
        serde_json::from_value(status["overview"].clone()).expect("an overview")
    }

    #[test]
    fn no_machine_is_given_up_before_the_members_were_asked() {
        let gives_up = |is_pending| {
            let found = ProbeFindings { is_pending, ..ProbeFindings::default() };
            let actions = two_machines_off().with_probes(&found).actions;
            let mut conditions = actions.iter().flat_map(|it| &it.precondition);
            conditions.any(|it| it.kind == PreconditionKind::MachineGone.name())
        };
        assert!(gives_up(false) && !gives_up(true));
    }

    #[test]
    fn a_refusal_at_the_address_of_a_silent_member_is_quoted() {
        let (overview, mut found) = (two_machines_off(), ProbeFindings::default());
        found.refusals = vec![(overview.members[1].name.clone(), "unknown issuer".into())];
        let members = overview.with_probes(&found).members;
        assert!(members[1].detail.ends_with("its etcd may run: unknown issuer"), "{members:?}");
    }
}
