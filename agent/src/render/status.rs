//! `status` and `explain` as text.
//!
//! Both show the situation, and then what an operator can do. `status` fits on one screen; `explain` omits nothing, and
//! adds all reasons and evidence.

use super::{
    choices::{choices, command},
    snapshots::adopted_text,
    tables::{Align, labelled, or_dash, table},
    terminal::{Colours, one_line},
    wrap::wrapped,
};
use crate::local::documents::{MemberDocument, StatusDocument};
use agent_runtime::report::{
    bundle::BundleDocument,
    node::NextDocument,
    overview::{MemberOverview, OverviewDocument},
    units::{ago, duration, moment, size},
};
use protocol::reason::ReasonCode;

/// Reasons that need no operator, but that `status` still shows.
const NOTED: [ReasonCode; 7] = [
    ReasonCode::Retrying,
    ReasonCode::Unable,
    ReasonCode::ClockWrong,
    ReasonCode::ReplaceWaits,
    ReasonCode::CoolingDown,
    ReasonCode::AddressChanged,
    ReasonCode::WithoutStores,
];

/// Reasons that say what a restore waits for before clients are let in.
const OF_RESTORE: [ReasonCode; 5] = [
    ReasonCode::Restoring,
    ReasonCode::Starting,
    ReasonCode::Restarting,
    ReasonCode::Verifying,
    ReasonCode::MinMembers,
];

/// The height of `status`, without the rows of the members.
const HEIGHT: usize = 27;

/// The facts that `status` omits if it has no room, the least urgent first.
const OMITTED: [&str; 13] = [
    "last",
    "pace",
    "bundle",
    "old data",
    "storage",
    "rehearsed",
    "cluster",
    "tested",
    "survives",
    "snapshot",
    "note",
    "drift",
    "request",
];

/// How many lines of a description are left if `status` has no room.
const SHORT: usize = 2;

type Lines = Vec<(&'static str, String)>;

/// How much is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Extent {
    /// How many kinds of facts from [`OMITTED`] are omitted.
    omitted: usize,
    /// The most lines of one description.
    lines: usize,
    /// The most choices.
    choices: usize,
}

const WHOLE: Extent = Extent { omitted: 0, lines: usize::MAX, choices: usize::MAX };

/// `status` as text.
pub fn status_text(status: &StatusDocument, colours: Colours) -> String {
    let overview = &status.overview;
    let is_restoring = overview.state == "restoring";
    let is_noted = |code: &str| {
        NOTED.iter().any(|noted| noted.name() == code)
            || (is_restoring && OF_RESTORE.iter().any(|noted| noted.name() == code))
            || (status.request.is_some() && code == ReasonCode::Gathering.name())
    };
    let noted = overview.reasons.iter().filter(|it| is_noted(&it.reason.code));
    let all: Lines =
        noted.map(|it| ("note", it.sentence())).chain(facts(status, overview)).collect();
    let text = |extent: Extent| {
        let mut facts = all.clone();
        facts.retain(|(label, _)| !OMITTED[..extent.omitted].contains(label));
        facts.extend(
            (extent != WHOLE)
                .then(|| ("more", "`requorum explain` shows what is omitted here".into())),
        );
        paragraphs([
            head(status, overview, colours, extent),
            members(status, overview, colours),
            what_to_do(overview, extent),
            fitted(&facts, extent),
        ])
    };
    let shortest = Extent { omitted: OMITTED.len(), lines: SHORT, ..WHOLE };
    let fewer_facts = (0..=OMITTED.len()).map(|omitted| Extent { omitted, ..WHOLE });
    let fewer_choices =
        (1..=overview.asked.len()).rev().map(|choices| Extent { choices, ..shortest });
    let mut texts = fewer_facts.chain(fewer_choices).map(text);
    let fits = |text: &String| text.lines().count() <= HEIGHT + overview.members.len().max(3);
    texts.find(fits).unwrap_or_else(|| text(Extent { choices: 1, ..shortest }))
}

fn paragraphs(parts: impl IntoIterator<Item = String>) -> String {
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n\n")
}

/// Like [`labelled`], but within the width of `status`.
fn fitted(lines: &[(&str, String)], extent: Extent) -> String {
    let width = lines.iter().map(|(label, _)| label.chars().count()).max().unwrap_or(0);
    let fit = |(label, text): &(&str, String)| {
        wrapped(&one_line(&format!("  {label:width$}  ")), text, extent.lines)
    };
    lines.iter().flat_map(fit).collect::<Vec<_>>().join("\n")
}

fn facts(status: &StatusDocument, overview: &OverviewDocument) -> Lines {
    let (mut facts, checks) = (records(status), status.checks.as_ref());
    let serving = checks.filter(|_| matches!(&*overview.state, "healthy" | "degraded"));
    facts.extend(
        serving
            .and_then(|it| it.survives_sentence(status.members.len()))
            .map(|text| ("survives", text)),
    );
    facts.extend(checks.map(|it| ("tested", it.tested_sentence(overview.now))));
    facts.extend(decided(overview));
    facts.extend(newest_snapshot(status, overview));
    facts.extend(rehearsed(overview, checks.and_then(|it| Some(it.tested.as_ref()?.at))));
    facts.extend(status.bundle.iter().map(|it| ("bundle", bundle(it, overview.now))));
    facts.extend(overview.storage.notes.iter().map(|note| ("storage", note.clone())));
    let old = overview.members.iter().filter_map(|member| old_data(member, overview.now));
    facts.extend(old.map(|text| ("old data", text)));
    if status.pace.as_deref() == Some("slow") {
        let text =
            "slow, because the cluster is healthy: reports from other nodes may be minutes old";
        facts.push(("pace", text.into()));
    }
    facts.push(("cluster", cluster(status)));
    facts
}

fn bundle(state: &BundleDocument, now: u64) -> String {
    match state.saved {
        _ if !state.on => "off: this node does not save the control plane's keys".into(),
        Some(time) => format!("this node's present keys were saved {}", ago(time, now)),
        None => "this node's present keys are not known to be saved".into(),
    }
}

fn what_to_do(overview: &OverviewDocument, extent: Extent) -> String {
    let choices = choices(overview);
    let mut lines = vec![match choices.len() {
        0 => return optional_restore(overview),
        1 => "What to do:".to_owned(),
        count if count > extent.choices => {
            format!("What to do, safest first ({} of {count}):", extent.choices)
        }
        _ => "What to do, safest first:".to_owned(),
    }];
    let shown = choices.iter().take(extent.choices).zip(1..);
    lines.extend(shown.flat_map(|(choice, number)| choice.lines(number, extent.lines)));
    lines.join("\n")
}

fn optional_restore(overview: &OverviewDocument) -> String {
    if overview.next.step != "begin-restore" {
        return String::new();
    }
    let words = ["requorum", "restore", "--because", "'quorum is lost'"].map(String::from);
    format!("To restore without waiting, run on any node:\n{}", command(&words).join("\n"))
}

/// `explain` as text.
pub fn explain_text(status: &StatusDocument, colours: Colours) -> String {
    let overview = &status.overview;
    let mut parts = vec![head(status, overview, colours, WHOLE), what_to_do(overview, WHOLE)];
    let reasons: Vec<_> =
        overview.reasons.iter().map(|it| (it.reason.code.as_str(), it.sentence())).collect();
    if !reasons.is_empty() {
        parts.push(format!(
            "Reasons reported by the agents (see docs/reference/reason-codes.md for each code):\n{}",
            labelled(&reasons)
        ));
    }
    let votes: Vec<_> = status
        .members
        .iter()
        .zip(&overview.members)
        .map(|(member, seen)| (member.name.as_str(), evidence(member, seen, overview.now)))
        .collect();
    if !votes.is_empty() {
        parts.push(format!("Members:\n{}", labelled(&votes)));
    }
    let mut facts = facts(status, overview);
    facts.extend(
        status
            .missing
            .iter()
            .filter(|_| status.phase == "fencing")
            .map(|text| ("missing", text.clone())),
    );
    facts.extend(
        status
            .adopted
            .iter()
            .map(|it| ("adopted", format!("{:.12} {}", it.sha256, adopted_text(it)))),
    );
    if !status.rules.is_empty() {
        let rules =
            Vec::from_iter(status.rules.iter().map(|it| format!("{} ({})", it.name, it.code)));
        facts.push(("rules", format!("on this node: {}", rules.join(", "))));
    }
    parts.push(labelled(&facts));
    paragraphs(parts)
}

fn head(
    status: &StatusDocument,
    overview: &OverviewDocument,
    colours: Colours,
    extent: Extent,
) -> String {
    // in all other states the first line already says that the cluster is not protected
    let serves =
        matches!(&*overview.state, "healthy" | "degraded" | "founding") && !overview.is_starting;
    let protection = overview.protection.as_ref().filter(|_| serves);
    let state = match protection {
        _ if overview.is_starting => "starting".into(),
        Some(protection) if !protection.protected => format!("{}, not protected", overview.state),
        Some(_) | None => overview.state.clone(),
    };
    let mut lines: Lines = Vec::from_iter(protection.map(|it| ("protected", it.sentence())));
    lines.push(("next", next(&overview.next, overview.now)));
    lines.extend(status.paused.as_ref().map(|because| {
        let end = status.paused_until.map_or_else(
            || "until `requorum resume`".into(),
            |until| format!("for another {}", duration(until.saturating_sub(overview.now))),
        );
        ("paused", format!("no restore or replacement will start {end}: {because}"))
    }));
    if overview.asked.is_empty() {
        let sentence = status.promise.clone().unwrap_or_default().sentence(overview.now);
        lines.push(("you", sentence + hint(overview)));
    }
    let word = one_line(&state.replace('-', " ").to_uppercase());
    let first = wrapped("", &format!("{word}: {}", overview.summary), usize::MAX).join("\n");
    let first = first.replacen(&word, &colours.paint(&state, &word), 1);
    format!("{first}\n\n{}", fitted(&lines, extent))
}

/// An optional action for the operator.
fn hint(overview: &OverviewDocument) -> &'static str {
    let waits = overview.reasons.iter().any(|it| it.reason.code == ReasonCode::ReplaceWaits.name());
    match overview.next.step.as_str() {
        "restart" => "; to end the outage sooner, check the network or restart etcd yourself",
        _ if waits => ", unless the replacement keeps waiting: see below",
        _ => "",
    }
}

fn next(next: &NextDocument, now: u64) -> String {
    let time = next.due.map(|due| match due.saturating_sub(now) {
        0 => " now".into(),
        // further votes may allow an early start
        left if matches!(&*next.step, "begin-restore" | "replace") => {
            format!(" within {}", duration(left))
        }
        left => format!(" in {}", duration(left)),
    });
    let condition = next.condition.as_ref().map(|condition| format!(", {condition}"));
    format!("{}{}{}", next.action, time.unwrap_or_default(), condition.unwrap_or_default())
}

fn members(status: &StatusDocument, overview: &OverviewDocument, colours: Colours) -> String {
    if overview.members.is_empty() {
        return String::new();
    }
    let head = [
        ("MEMBER", Align::Left),
        ("STATE", Align::Left),
        ("FOR", Align::Right),
        ("REVISION", Align::Right),
        ("", Align::Left),
    ];
    let row = |(member, seen): (&MemberDocument, &MemberOverview)| {
        let is_lost = member.vote.as_deref() == Some("data-lost") || seen.has_diverged();
        // a short save is not worth showing
        let progress =
            seen.progress.as_ref().filter(|it| it.elapsed_ms >= 1000).map(ToString::to_string);
        [
            member.name.clone(),
            seen.state.clone(),
            or_dash(seen.since.map(|since| duration(overview.now.saturating_sub(since)))),
            or_dash(Some(member.revision).filter(|revision| *revision > 0 && !is_lost)),
            progress.unwrap_or_else(|| seen.detail.clone()),
        ]
        .map(|cell| one_line(&cell))
    };
    let text = table(head, status.members.iter().zip(&overview.members).map(row).collect());
    // colours have no width, so they are added after the layout
    let column = text.find("STATE").unwrap_or(0);
    let states =
        std::iter::once(None).chain(overview.members.iter().map(|member| Some(&member.state)));
    let painted = text.lines().zip(states).map(|(line, state)| {
        // a row with a long name continues on the next line
        let lines = wrapped("  ", line.trim_start(), usize::MAX).join("\n");
        let (name, rest) = lines.split_at(lines.char_indices().nth(column).map_or(0, |(at, _)| at));
        let rest = state.map_or_else(
            || rest.into(),
            |state| rest.replacen(state, &colours.paint(state, state), 1),
        );
        format!("{name}{rest}")
    });
    painted.collect::<Vec<_>>().join("\n")
}

fn evidence(member: &MemberDocument, seen: &MemberOverview, now: u64) -> String {
    let since = seen.since.map(|since| format!(" for {}", duration(now.saturating_sub(since))));
    let detail =
        Some(&seen.detail).filter(|detail| !detail.is_empty()).map(|detail| format!(": {detail}"));
    let vote = match &member.vote {
        Some(vote) if member.fresh => format!("it reports `{vote}`"),
        Some(vote) => format!("its last report, `{vote}`, is stale"),
        None => "it has never reported".into(),
    };
    let fence = member.fence.as_ref().map(|fence| format!(", fence `{fence}`"));
    let [since, detail, fence] = [since, detail, fence].map(Option::unwrap_or_default);
    format!("{}{since}{detail} ({vote}{fence})", seen.state)
}

fn records(status: &StatusDocument) -> Lines {
    let request = status.request.as_ref().map(|request| {
        let what = if request.rollback { "a rollback" } else { "a restore" };
        let source = request.source.as_ref().map(|key| format!(" to {key}")).unwrap_or_default();
        ("request", format!("{what}{source}, by {}: {}", request.by, request.because))
    });
    request.into_iter().chain(status.drift.clone().map(|drift| ("drift", drift))).collect()
}

fn decided(overview: &OverviewDocument) -> Option<(&'static str, String)> {
    let decided = overview.decided.as_ref()?;
    Some(("last", format!("{}, {}: {}", ago(decided.at, overview.now), decided.by, decided.text)))
}

fn newest_snapshot(
    status: &StatusDocument,
    overview: &OverviewDocument,
) -> Option<(&'static str, String)> {
    status.uid.as_ref()?;
    let text = match &overview.snapshot {
        Some(snapshot) => {
            let taken = snapshot.taken.map(|taken| format!(", saved {}", ago(taken, overview.now)));
            let doubt = if status.is_bucket_read {
                ""
            } else {
                ", or a newer one: the bucket was not read"
            };
            format!("revision {}{}{doubt}", snapshot.revision, taken.unwrap_or_default())
        }
        None if status.is_bucket_read => {
            format!("the bucket has none of incarnation {}", status.inc)
        }
        None => "not known; `requorum snapshot ls` lists those in the bucket".into(),
    };
    Some(("snapshot", text))
}

/// `tested`: when the last test passed. Earlier rehearsals are not shown.
fn rehearsed(overview: &OverviewDocument, tested: Option<u64>) -> Option<(&'static str, String)> {
    let rehearsals = overview.members.iter().filter_map(|member| {
        let disk = member.disk.as_ref()?;
        Some((disk.rehearsed?, &member.name, &disk.rehearsal_failure))
    });
    // the agent and its rehearsal each round the time
    let rehearsals = rehearsals.filter(|(when, ..)| Some(when.saturating_sub(1)) > tested);
    rehearsals.max().map(|(when, name, failure)| {
        let how = failure.as_ref().map_or_else(|| "passed".into(), |why| format!("FAILED: {why}"));
        ("rehearsed", format!("{} on {name}: {how}", ago(when, overview.now)))
    })
}

fn old_data(member: &MemberOverview, now: u64) -> Option<String> {
    let disk = member.disk.as_ref().filter(|disk| disk.old_members > 0)?;
    let fate = match (&disk.old_kept, disk.old_due) {
        (Some(why), _) => format!("; one is kept until you delete it, {why}"),
        (None, Some(due)) => format!("; removed in {}", duration(due.saturating_sub(now))),
        (None, None) => String::new(),
    };
    let members = if disk.old_members == 1 { "old member" } else { "old members" };
    Some(format!(
        "{} keeps {} {members}, {}{fate}",
        member.name,
        disk.old_members,
        size(disk.old_bytes)
    ))
}

fn cluster(status: &StatusDocument) -> String {
    let at = format!(", at {}", moment(status.overview.now));
    let Some(uid) = &status.uid else { return format!("unknown{at}") };
    // `approve` needs the number of the attempt
    let is_under_way = !matches!(status.phase.as_str(), "genesis" | "idle") && status.attempt > 0;
    let attempt =
        if is_under_way { format!(" of attempt {}", status.attempt) } else { String::new() };
    let parked =
        status.parked.as_ref().map(|parked| format!(", waiting for {parked}")).unwrap_or_default();
    let leader = status
        .leader
        .as_ref()
        .map(|leader| format!(", led by {}", leader.name))
        .unwrap_or_default();
    format!(
        "{uid}, incarnation {}, phase {}{attempt}{parked}{leader}{at}",
        status.inc, status.phase
    )
}
