//! The rules of a turn, in the order of their precedence.
//!
//! A rule looks at the view, and may propose a [`Step`]. Of the effects that are proposed for one lane, the first
//! begins. A rule that waits only gives its reason, and holds back nothing outside its [`FirstOf`].

use super::{
    cluster_view::{ClusterView, Step},
    state::Coordinator,
};
use crate::{reason::ReasonCode, time::Moment};
use Rules::{Each, FirstOf, Rule};
use alloc::vec::Vec;

enum Rules {
    /// A rule with its name.
    Rule(&'static str, fn(&ClusterView<'_>) -> Option<Step>),
    /// A rule that may have several steps.
    Each(&'static str, fn(&ClusterView<'_>) -> Vec<Step>),
    /// Only the first of these that has a step counts, also if it waits.
    FirstOf(&'static [Self]),
}

/// The rules of an agent that has its seat and a current view.
const AGENT: &[Rules] = &[
    // Other work in the data lane keeps failing, and would never let the upload begin.
    Rule("overdue-upload", |view| view.overdue_upload()),
    // The own member. Fences come first, because nothing may start against them, and the seat before all work that
    // needs it. A plain restart comes last, so that it undoes no stop (docs/protocol/starting-etcd.md#boot-rule).
    FirstOf(&[
        Rule("await-machine", |view| view.await_machine()),
        Rule("enforce-fences", |view| view.enforce_fence_markers()),
        Rule("record-forgotten-member", |view| view.record_forgotten_member()),
        Rule("take-seat", |view| view.take_seat()),
        Rule("remember", |view| view.remember()),
        Rule("withdraw-sign-off", |view| view.remove_sign_off_marker()),
        Rule("diverged-data", |view| view.diverged_part()),
        Rule("take-over-member", |view| view.take_over_member()),
        Rule("follow-phase", |view| view.own_phase_part()),
        Rule("be-replaced", |view| view.replacement_part()),
        Rule("leave-diverged-peers", |view| view.leave_diverged_peers()),
        Rule("keep-removed-down", |view| view.keep_removed_member_down()),
        Rule("keep-running", |view| view.keep_running()),
    ]),
    Rule("hold-starts", |view| view.keep_hold(true)),
    Rule("examine-log", |view| view.examine_unreadable_log()),
    Rule("ask-for-original", |view| view.ask_for_original()),
    // Before the leader, which may wait for the fast pace or for an attestation.
    Rule("pace", |view| view.pace_part()),
    Rule("ask-cloud", |view| view.ask_cloud()),
    Rule("attest-silent", |view| view.attest_silent()),
    // Before the member's own records, which must not delay a restore or let the lease expire.
    Rule("lead", |view| view.leader_part()),
    Rule("lead", |view| view.wait_beside_renewal()),
    Rule("replace-early", |view| view.replace_early()),
    Rule("replace-silent-volume", |view| view.replace_silent_volume()),
    Rule("record-stop", |view| view.record_stop()),
    Rule("record-volume", |view| view.record_volume()),
    Rule("record-origin", |view| view.record_origin()),
    Rule("record-progress", |view| view.record_progress()),
    // A list takes a moment and a save minutes, in the same lane.
    FirstOf(&[
        Rule("list-for-last-survivor", |view| view.list_for_last_survivor()),
        Rule("list-for-rewind", |view| view.list_for_rewind()),
    ]),
    Rule("save", |view| view.saver_part()),
    Rule("local-salvage", |view| view.local_part()),
    // These only make a restore quicker.
    Rule("draft", |view| view.draft_part()),
    Rule("prepare", |view| view.prepare_part()),
    // Reports begin nothing. Operators see them in this order.
    CHOICE,
    Rule("single-disk", |view| view.report_single_disk().map(Step::Wait)),
    ALARMS,
    DOUBTFUL_SNAPSHOT,
    Rule("etcd-refuses", |view| view.report_etcd_refusal()),
    CONFLICTS,
    DISK_SPACE,
    OLD_VERSIONS,
    ETCD_ERRORS,
    ADDRESSES,
    Rule("changed-machines", |view| view.report_changed_machines()),
    UNATTENDED_MEMBERS,
    // Upkeep, which can wait for a free lane.
    Rule("compare-members", |view| view.comparer_part()),
    Rule("absence", |view| view.absence_part()),
    Rule("ping-during-test", |view| view.ping_for_test()),
    Rule("bucket-lost", |view| view.core.bucket_lost()),
];

/// The rules of a command on a machine without an agent, which only reports.
const OBSERVER: &[Rules] = &[
    Rule("cluster-state", |view| view.report_cluster_state()),
    CHOICE,
    ALARMS,
    DOUBTFUL_SNAPSHOT,
    CONFLICTS,
    DISK_SPACE,
    OLD_VERSIONS,
    ETCD_ERRORS,
    ADDRESSES,
    UNATTENDED_MEMBERS,
];

/// The rules of an agent whose node has no seat.
const WITHOUT_SEAT: &[Rules] = &[
    Rule("stop-former-member", |view| view.stop_former_member()),
    // A join needs the fast pace.
    Rule("pace", |view| view.wake_for_join()),
    FirstOf(&[
        Rule("add-own-seat", |view| view.add_own_seat()),
        Rule("join-as-replica", |view| view.join_as_replica()),
        Rule("join-unattended", |view| view.join_unattended()),
    ]),
];

/// The rules of an agent whose pod ends.
const ENDING: &[Rules] =
    &[Rule("lead", |view| view.release_lease()), Rule("sign-off", |view| view.sign_off())];

const CHOICE: Rules = Rule("choice", |view| view.open_choice().map(Step::Wait));
const ALARMS: Rules = Each("alarms", |view| view.report_alarms());
const DOUBTFUL_SNAPSHOT: Rules = Rule("doubtful-snapshot", |view| view.report_doubtful_snapshot());
const CONFLICTS: Rules = Rule("conflicts", |view| view.report_conflicts());
const DISK_SPACE: Rules = Rule("disk-space", |view| view.report_shortages());
const OLD_VERSIONS: Rules = Rule("old-versions", |view| view.report_old_versions());
const ETCD_ERRORS: Rules = Rule("etcd-errors", |view| view.report_etcd_errors());
const ADDRESSES: Rules = Rule("addresses", |view| view.report_addresses());
const UNATTENDED_MEMBERS: Rules =
    Rule("unattended-members", |view| view.report_unattended_members());

/// The name of the rule that carries out operators' commands. They come before all other rules.
pub(super) const COMMAND: &str = "command";

/// The steps that the rules have proposed, in order, each with the name of its rule.
#[derive(Default)]
pub(super) struct Steps(pub(super) Vec<(&'static str, Step)>);

impl Steps {
    fn add(&mut self, rule: &'static str, steps: impl IntoIterator<Item = Step>) {
        self.0.extend(steps.into_iter().map(|step| (rule, step)));
    }

    fn apply(&mut self, rules: &[Rules], view: &ClusterView<'_>) {
        for rule in rules {
            match rule {
                Rule(name, step) => self.add(name, step(view)),
                Each(name, steps) => self.add(name, steps(view)),
                FirstOf(rules) => {
                    let before = self.0.len();
                    for rule in rules.chunks(1) {
                        if self.0.len() == before {
                            self.apply(rule, view);
                        }
                    }
                }
            }
        }
    }
}

impl Coordinator {
    pub(super) fn steps(&self, now: Moment) -> Steps {
        let mut steps = Steps::default();
        let view = self.view(now);
        if self.policy.observes {
            steps.add("find-cluster", self.look_for_cluster());
            match view {
                Ok(view) => steps.apply(OBSERVER, &view),
                Err(why) => steps.add("no-view", [Step::Wait(why)]),
            }
            let text = "no agent answers on this machine; this status comes from the lock table and the votes";
            steps.add("observe", Step::wait(ReasonCode::Observing, text));
            return steps;
        }
        if self.ending().is_some() {
            view.iter().for_each(|view| steps.apply(ENDING, view));
            return steps;
        }
        // The agent's rules wait until the stores are proven to honour conditions, and have a cluster.
        let proof = self.prove_stores().map(|step| ("prove-stores", step));
        let unready = proof.or_else(|| Some(("find-cluster", self.before_founding()?)));
        if let (None, Ok(view)) = (&unready, &view) {
            steps.apply(AGENT, view);
            return steps;
        }
        let why = view.err();

        steps.add("stop-clone", self.stop_clone());
        steps.add("boot-rule", why.as_ref().and_then(|why| self.without_view(now, why)));
        if why.as_ref().is_some_and(|why| why.code == ReasonCode::RegistryOutdated) {
            let older = self.last_view(now).ok();
            steps.add(
                "record-member-again",
                older.and_then(|it| it.record_member_again(ReasonCode::RegistryOutdated)),
            );
        }
        if let Some(view) = self.view_without_seat(now) {
            steps.apply(WITHOUT_SEAT, &view);
        }
        steps.0.extend(unready);
        steps.add("no-view", why.map(Step::Wait));
        steps
    }
}
