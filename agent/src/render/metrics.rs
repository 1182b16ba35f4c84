//! `metrics`: the status in Prometheus' text format, for `/metrics` and node_exporter's textfile collector.
//!
//! A value that is not known has no sample, because 0 would be wrong.

use crate::local::documents::{MemberDocument, StatusDocument};
use agent_runtime::report::{checks::ChecksDocument, overview::OverviewDocument};
use protocol::coordinator::ClusterState;
use std::fmt::Write as _;

/// The text, with the samples of each metric together.
#[derive(Default)]
struct Page(String);

impl Page {
    /// Writes the header of a metric. All metrics are gauges.
    fn gauge(&mut self, name: &str, help: &str) {
        let _ = writeln!(self.0, "# HELP requorum_{name} {help}\n# TYPE requorum_{name} gauge");
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: u64) {
        let labels: Vec<String> =
            labels.iter().map(|(label, value)| format!("{label}=\"{}\"", escaped(value))).collect();
        let labels =
            if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        let _ = writeln!(self.0, "requorum_{name}{labels} {value}");
    }

    /// Writes a metric with one sample, if its value is known.
    fn one(&mut self, name: &str, help: &str, value: Option<u64>) {
        if let Some(value) = value {
            self.gauge(name, help);
            self.sample(name, &[], value);
        }
    }
}

/// The value of a label with its special characters escaped.
fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// `metrics` as text.
pub fn metrics_text(status: &StatusDocument) -> String {
    let mut page = Page::default();
    page.gauge("verdict", "Whether etcd has a quorum, according to the votes.");
    for verdict in ["quorum-alive", "quorum-lost", "pending", "unknown"] {
        page.sample("verdict", &[("verdict", verdict)], u64::from(status.verdict == verdict));
    }
    page.gauge("phase", "The phase of the cluster.");
    page.sample("phase", &[("phase", &status.phase)], 1);
    let known = status.uid.is_some();
    page.one("incarnation", "The current incarnation.", known.then_some(status.inc));
    page.one("attempt", "The number of the latest attempt.", known.then_some(status.attempt));
    page.one("opened", "Whether clients can connect.", known.then_some(u64::from(status.opened)));
    page.one(
        "paused",
        "Whether an operator paused automation.",
        known.then_some(status.paused.is_some().into()),
    );
    page.gauge("parked", "Whether an attempt is parked; the label says what it is waiting for.");
    let parked = status.parked.as_deref();
    page.sample("parked", &[("for", parked.unwrap_or(""))], u64::from(parked.is_some()));
    if !status.alarms.is_empty() {
        page.gauge(
            "etcd_alarm",
            "An active etcd alarm. etcd rejects writes until it is cleared; see `requorum explain`.",
        );
    }
    for alarm in &status.alarms {
        let (member, id) = (alarm.member.as_deref(), alarm.member_id.as_deref());
        let (member, id) = (member.unwrap_or_default(), id.unwrap_or_default());
        let labels = [("alarm", alarm.alarm.as_str()), ("member", member), ("member_id", id)];
        page.sample("etcd_alarm", &labels, 1);
    }
    members(&mut page, &status.members);
    snapshots(&mut page, status);
    cluster(&mut page, status, &status.overview);
    nodes(&mut page, &status.overview);
    page.gauge(
        "reason",
        "Why the agent acts or waits; docs/reference/reason-codes.md explains the codes.",
    );
    let mut codes: Vec<&str> = status.reasons.iter().map(|reason| reason.code.as_str()).collect();
    codes.sort_unstable();
    codes.dedup();
    for code in codes {
        page.sample("reason", &[("code", code)], 1);
    }
    if let Some(found) = &status.checks {
        checks(&mut page, found);
    }
    page.0.trim_end().to_owned()
}

fn checks(page: &mut Page, checks: &ChecksDocument) {
    let help = "How many more voters may fail before the quorum is lost.";
    page.one("spare_voters", help, checks.spare_voters.map(|spare| spare as u64));
    if let Some(witness) = &checks.witness {
        page.gauge(
            "site_may_fail",
            "Whether the cluster would go on without this site, in witness mode.",
        );
        for site in &witness.sites {
            page.sample(
                "site_may_fail",
                &[("site", &site.members.join(","))],
                site.may_fail.into(),
            );
        }
        page.gauge(
            "member_may_fail",
            "Whether the cluster would go on without this machine, in witness mode.",
        );
        for name in witness.sites.iter().flat_map(|it| &it.members) {
            page.sample(
                "member_may_fail",
                &[("member", name)],
                witness.may_fail.contains(name).into(),
            );
        }
    }
    let help = "How many failed checks of the snapshots no later check has cleared.";
    page.one("failed_checks", help, Some(checks.failures.len() as u64));
    page.one(
        "restore_test_due_timestamp_seconds",
        "When the next test of a restore is due.",
        checks.due,
    );
    let help = "Whether the test of a restore is overdue.";
    page.one("restore_test_overdue", help, checks.due.map(|_| checks.overdue.into()));
    let Some(test) = &checks.tested else { return };
    let kind = if test.only_verified.is_some() { "verified" } else { "restored" };
    for (name, help, value) in [
        ("restore_test_timestamp_seconds", "When the last test of a restore passed.", test.at),
        ("restore_test_duration_seconds", "How long that test took.", test.took_ms.div_ceil(1000)),
    ] {
        page.gauge(name, help);
        page.sample(name, &[("member", &test.node), ("kind", kind)], value);
    }
}

/// What is the same on every node.
fn cluster(page: &mut Page, status: &StatusDocument, overview: &OverviewDocument) {
    page.gauge("state", "The state of the cluster, as the first word of `requorum status`.");
    for state in ClusterState::ALL.iter().map(|state| state.name()) {
        page.sample("state", &[("state", state)], u64::from(overview.state == state));
    }
    let quorum = match overview.state.as_str() {
        "healthy" | "degraded" => Some(1),
        "quorum-lost" | "stopped" | "restoring" => Some(0),
        _ => None,
    };
    page.one("quorum", "Whether a member reports a quorum that serves clients.", quorum);
    if let Some(protection) = &overview.protection {
        let help = "Whether the agents would restore a lost quorum from a recent snapshot.";
        page.one("protected", help, Some(protection.protected.into()));
        let help = "The age of the oldest write that is not in a snapshot; 0 if there is none.";
        page.one("unsaved_seconds", help, protection.unsaved_seconds);
        page.gauge("unprotected_reason", "Why the cluster is not protected.");
        for reason in &protection.reasons {
            page.sample("unprotected_reason", &[("code", &reason.code)], 1);
        }
    }
    page.one(
        "operator_needed",
        "Whether operator action is required; see `requorum status`.",
        Some((!overview.asked.is_empty()).into()),
    );
    page.one(
        "next_step_timestamp_seconds",
        "When the agents take their next step, if it depends on a timer.",
        overview.next.due,
    );
    page.one("pause_end_timestamp_seconds", "When the pause expires.", status.paused_until);
    page.one(
        "unsaved_since_timestamp_seconds",
        "The time of the oldest write that is not in a snapshot.",
        status.unsaved_since,
    );
    page.one(
        "unpruned_since_timestamp_seconds",
        "When snapshots were last pruned; if never, when the history started.",
        status.unpruned_since,
    );
}

fn nodes(page: &mut Page, overview: &OverviewDocument) {
    page.gauge("member_state", "The state of a member, as in `requorum status`.");
    for member in &overview.members {
        page.sample("member_state", &[("member", &member.name), ("state", &member.state)], 1);
    }
    let disks =
        || overview.members.iter().filter_map(|member| Some((&member.name, member.disk.as_ref()?)));
    page.gauge("old_members_bytes", "The size of the old members on a member's node.");
    for (name, disk) in disks() {
        page.sample("old_members_bytes", &[("member", name)], disk.old_bytes);
    }
    page.gauge("free_bytes", "The free space on a member's data volume.");
    for (name, free) in disks().filter_map(|(name, disk)| Some((name, disk.free?))) {
        page.sample("free_bytes", &[("member", name)], free);
    }
}

fn members(page: &mut Page, members: &[MemberDocument]) {
    page.gauge("member_vote", "The last vote of a member; 0 if the vote is stale.");
    for member in members {
        if let Some(vote) = &member.vote {
            page.sample(
                "member_vote",
                &[("member", &member.name), ("vote", vote)],
                member.fresh.into(),
            );
        }
    }
    page.gauge("member_revision", "The highest revision in a member's votes.");
    for member in members {
        page.sample("member_revision", &[("member", &member.name)], member.revision);
    }
}

fn snapshots(page: &mut Page, status: &StatusDocument) {
    let newest = status.newest_snapshot.as_ref();
    page.one(
        "newest_snapshot_revision",
        "Revision of the newest snapshot that this agent saved since it started.",
        newest.map(|newest| newest.revision),
    );
    page.one(
        "newest_snapshot_timestamp_seconds",
        "When this agent saved its newest snapshot, in Unix time.",
        newest.and_then(|newest| newest.taken),
    );
    let rehearsed = status.rehearsed.as_ref();
    page.one(
        "rehearsal_passed",
        "Whether the last rehearsal of a snapshot on this machine passed.",
        rehearsed.map(|rehearsed| rehearsed.passed.into()),
    );
    page.one(
        "rehearsal_revision",
        "Revision of the snapshot in the last rehearsal.",
        rehearsed.map(|rehearsed| rehearsed.revision),
    );
    page.one(
        "rehearsal_timestamp_seconds",
        "When the last rehearsal ran, in Unix time.",
        rehearsed.map(|rehearsed| rehearsed.when),
    );
}
