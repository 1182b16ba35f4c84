//! Prints the advice of `status`, and follows it at the end of every walkthrough.

use super::{
    World,
    transcript::{Recorded, code_of},
};
use protocol::{
    coordinator::{Advice, AgentReports, ClusterState, Mode, OperatorAction},
    reason::{Reason, ReasonCode},
};

impl World {
    /// The state and the advice of each agent that runs.
    fn advice(&self) -> Vec<(Option<ClusterState>, Advice)> {
        self.advice_with(|_| ())
    }

    /// The same after a change of the reports.
    fn advice_with(
        &self,
        change: impl FnOnce(&mut AgentReports),
    ) -> Vec<(Option<ClusterState>, Advice)> {
        let agents = self.agents.iter().filter(|agent| !agent.paused);
        let agents: Vec<_> =
            agents.map(|it| (it, self.machines[it.machine].moment(self.now))).collect();
        let mut reports = AgentReports { unix_time: self.now / 1000, ..AgentReports::default() };
        for (agent, now) in &agents {
            let reasons =
                agent.notes.iter().map(|it| it.reason.clone()).chain(agent.core.findings(*now));
            reports
                .reasons
                .extend(reasons.map(|it| (self.machines[agent.machine].name.clone(), it)));
            let backup =
                agent.core.backup_state(*now, reports.unix_time, vec![reports.backup.clone()]);
            reports.backup = backup.unwrap_or(reports.backup);
        }
        change(&mut reports);
        let advice = agents.iter().map(|(agent, now)| {
            (agent.core.outlook(*now).ok().map(|it| it.state), agent.core.advice(*now, &reports))
        });
        advice.collect()
    }

    /// Whether any agent says that the cluster is protected.
    pub(super) fn is_protected(&self) -> bool {
        self.advice().iter().any(|(_, advice)| advice.protection.gaps.is_empty())
    }

    /// Handles `gaps` and `gaps bundle-fails=NAME`, as if nothing were saved for another hour.
    pub(super) fn show_gaps(&mut self, words: &[&str]) {
        let names = words.iter().filter_map(|it| it.strip_prefix("bundle-fails="));
        let reasons = names.map(|it| (it.into(), Reason::unsaved_bundle("a key is missing")));
        let (_, advice) = self
            .advice_with(|it| {
                it.reasons.extend(reasons);
                it.unix_time += 3600;
            })
            .swap_remove(0);
        for gap in advice.protection.gaps {
            self.show_with(code_of(&gap), &gap.text);
        }
    }

    /// Handles `advice`, which may have the words `at=MACHINE`, `gate-missing=NAME` and `expired=NAME`.
    pub(super) fn show_advice(&mut self, words: &[&str]) {
        let (mut reasons, mut at) = (Vec::new(), 0);
        for (word, name) in words.iter().filter_map(|it| it.split_once('=')) {
            let mut report = |code, text| reasons.push((name.into(), Reason::new(code, text)));
            match word {
                "gate-missing" => report(ReasonCode::GateMissing, "no gate"),
                "expired" => report(ReasonCode::CertificateExpired, "its certificate has expired"),
                "at" => {
                    let mut agents = self.agents.iter().filter(|it| !it.paused);
                    at = agents.position(|it| it.machine == self.machine(name)).expect("it runs");
                }
                _ => panic!("no such word: {word}"),
            }
        }
        let (_, Advice { protection, actions }) =
            self.advice_with(|it| it.reasons.extend(reasons)).swap_remove(at);
        let gaps = Vec::from_iter(protection.gaps.iter().map(code_of));
        let unprotected = format!("not protected: {}", gaps.join(", "));
        self.show(if gaps.is_empty() { "protected".into() } else { unprotected });
        for OperatorAction { code, text, node, argv, precondition } in actions {
            let node = node.as_deref().unwrap_or("any node");
            let condition = precondition.as_ref().map(|it| format!(" if {}", it.kind.name()));
            let head = format!("{} on {node}{}", code.name(), condition.unwrap_or_default());
            let spelled_out = precondition.map(|it| format!(" (if {})", it.text));
            self.log(
                format!("{head}: {} -- {text}{}", argv.join(" "), spelled_out.unwrap_or_default()),
                Recorded::Answer(format!("{head}: {}", without_varying_values(&argv))),
            );
        }
    }

    /// Whatever state a walkthrough ends in, the suggested commands must lead to a healthy and protected cluster, or
    /// to lasting advice that cannot be followed here, such as a change of settings.
    pub(super) fn follow_advice(&mut self) {
        let timers = self.policy.timers;
        let deadline = self.now + timers.restore.times(8).0;
        let (mut before, mut given) = (Vec::new(), Vec::new());
        while self.now < deadline {
            let advice = self.advice();
            let is_off = self.policy.mode == Mode::Off;
            let is_well = |(state, advice): &(_, Advice)| {
                let mut gaps = advice.protection.gaps.iter();
                *state == Some(ClusterState::Healthy)
                    && advice.actions.is_empty()
                    && gaps.all(|gap| is_off && gap.code == ReasonCode::ApprovalNeeded)
            };
            if advice.iter().all(is_well) {
                return;
            }
            let actions: Vec<_> = advice.into_iter().flat_map(|(_, it)| it.actions).collect();
            actions.iter().for_each(check_command);
            // The report of a stall is no way out, so it must not end this check.
            let mut remedies = actions.iter().filter(|action| action.code != ReasonCode::Retrying);
            if let Some(action) = remedies.find(|action| before.contains(*action)) {
                let Some(order) = self.order_for(action) else { return };
                self.run_command(&order);
                given.push(order);
            }
            before = actions;
            self.run(timers.lin, |_| false);
        }
        panic!("the advice leads nowhere: after {given:?} it is {:?}", self.advice());
    }

    /// The walkthrough's command for an action.
    fn order_for(&self, action: &OperatorAction) -> Option<String> {
        let words: Vec<&str> = action.argv.iter().map(String::as_str).collect();
        let node = action.node.as_deref().unwrap_or_default();
        let machine = || self.machines.iter().rposition(|it| it.name == node && !it.terminated);
        Some(match words[..] {
            ["requorum", verb @ ("approve" | "abort" | "resume"), ..] => verb.into(),
            ["requorum", "restore", "--because", _] => "restore".into(),
            ["requorum", "restore", "--keep", name, ..] => format!("rollback from=node:{name}"),
            ["requorum", "replace", name] => format!("replace {name}"),
            ["systemctl", "start", "requorum"] if action.precondition.is_none() => {
                machine().filter(|at| self.agents.iter().all(|agent| agent.machine != *at))?;
                format!("start-agent {node}")
            }
            ["systemctl", "start", "etcd-member.service"] => format!("operator-starts {node}"),
            _ => return None,
        })
    }
}

/// A command without its sentence, the id of its question and the hash in the name of its snapshot.
fn without_varying_values(argv: &[String]) -> String {
    let varies = |at: usize| at > 0 && matches!(&*argv[at - 1], "--because" | "--question");
    let words = argv.iter().enumerate().map(|(at, word)| match word.split_once('-') {
        _ if varies(at) => "_",
        Some((revision, _)) if word.contains("/snap/") => revision,
        _ => word,
    });
    Vec::from_iter(words).join(" ")
}

fn check_command(action: &OperatorAction) {
    let asserts = action
        .argv
        .iter()
        .any(|it| matches!(&**it, "attest" | "approve" | "restore" | "adopt" | "remove"));
    assert!(!asserts || action.precondition.is_some(), "no precondition: {action:?}");
    let is_placeholder = |word: &String| word.chars().all(|c| c.is_ascii_uppercase() || c == '.');
    assert!(!action.argv.iter().any(|word| word == "--yes" || is_placeholder(word)), "{action:?}");
    #[cfg(feature = "drill")]
    if action.argv[0] == "requorum" {
        let words = action.argv.iter().map(std::ffi::OsString::from);
        assert!(agent::cli::CommandLine::parse(words).is_ok(), "invalid command: {action:?}");
    }
}
