//! What the agents report besides their votes, and the actions that follow from a reason's code alone.

use super::{
    action::{OperatorAction, PreconditionKind},
    backup::BackupState,
};
use crate::{
    coordinator::state::Coordinator,
    detail::Detail,
    observation::LogState,
    reason::{EndedBy, Reason, ReasonCode, Remedy},
};
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};

/// The reports of the running agents, including this one. Members are identified by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentReports {
    /// The reasons of each member's agent.
    pub reasons: Vec<(String, Reason)>,
    /// The systemd unit of each member's etcd.
    pub units: BTreeMap<String, String>,
    /// The result of [`Coordinator::backup_state`].
    pub backup: BackupState,
    /// The present time, in seconds since 1970.
    pub unix_time: u64,
}

impl AgentReports {
    /// A reason with this code from any agent.
    pub(super) fn any(&self, code: ReasonCode) -> Option<&Reason> {
        self.reasons.iter().map(|(_, reason)| reason).find(|reason| reason.code == code)
    }

    /// The same, for a text that is read on other nodes too.
    pub(super) fn any_with_node(&self, code: ReasonCode) -> Option<Reason> {
        let (node, reason) = self.reasons.iter().find(|(_, it)| it.code == code)?;
        Some(Reason::new(code, format!("{node}: {}", reason.text)))
    }

    pub(super) fn of(&self, member: &str, code: ReasonCode) -> Option<&Reason> {
        let found = self.reasons.iter().find(|(node, it)| node == member && it.code == code);
        found.map(|(_, reason)| reason)
    }
}

/// Adds the command that each reason's code declares, unless there is a more specific action for that code.
pub(super) fn add_remedies(actions: &mut Vec<OperatorAction>, reasons: &[(String, Reason)]) {
    let covered: Vec<ReasonCode> = actions.iter().map(|action| action.code).collect();
    for (node, reason @ Reason { code, text }) in
        reasons.iter().filter(|it| !covered.contains(&it.1.code))
    {
        let EndedBy::Operator(remedy) = code.ended_by() else { continue };
        if reason.detail() == Some(Detail::Disarming) {
            continue;
        }
        // Each node has its own credentials for etcd.
        let is_repeated =
            *code != ReasonCode::EtcdRefuses && actions.iter().any(|action| action.text == *text);
        let action = |argv| OperatorAction::new(*code, text.clone(), argv);
        actions.extend(match remedy {
            Remedy::FromRecords => None,
            Remedy::Run(argv) => (!is_repeated).then(|| action(argv).on(node)),
            Remedy::FixThenRun(argv) => Some(action(argv).once_fixed_on(node)),
        });
    }
}

impl Coordinator {
    /// What to do if the cluster's records do not exist or cannot be decoded.
    pub(super) fn action_without_records(
        &self,
        why: &Reason,
        reports: &AgentReports,
    ) -> Option<OperatorAction> {
        let name = &self.me.name;
        let text = &reports.of(name, why.code).unwrap_or(why).text;
        let action = |argv| OperatorAction::new(why.code, text.clone(), argv).on(name);
        if matches!(why.code, ReasonCode::RecordUnreadable | ReasonCode::RegistryLost) {
            return Some(action(&["requorum", "repair-table"]).only_if(
                PreconditionKind::TableRestored,
                None,
                "you have restored the lock table from a backup \
                 (docs/guides/restore-the-lock-table.md)",
            ));
        }
        let (_, observation) = self
            .known
            .machine
            .observation
            .as_ref()
            .filter(|_| why.code == ReasonCode::NotFounded)?;
        if observation.data.log == LogState::Missing && self.volume.is_none() {
            let condition = "you want a new, empty cluster, its lock table exists, and no agent is running there";
            let found = action(&["requorum", "agent", "--bootstrap"]);
            return (!self.policy.bootstrap)
                .then(|| found.only_if(PreconditionKind::NewCluster, None, condition));
        }
        Some(action(if self.policy.observes {
            &["systemctl", "start", "requorum"]
        } else {
            &["requorum", "doctor"]
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_that_alarms_are_being_disarmed_asks_for_nothing() {
        for (text, count) in [("disarms NOSPACE", 0), ("etcd accepts no writes", 1)] {
            let mut actions = Vec::new();
            add_remedies(&mut actions, &[("a".into(), Reason::new(ReasonCode::EtcdAlarm, text))]);
            assert_eq!(actions.len(), count, "{text}");
        }
    }
}
