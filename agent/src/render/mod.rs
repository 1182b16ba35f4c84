//! Prints all output of the verbs: answers to stdout, notices and errors to stderr. No other file may print.
//!
//! A document is shown as a table, or as JSON with `-o json`.

mod choices;
mod wrap;
mod cost;
mod doctor;
mod keys;
pub(crate) mod kube;
mod metrics;
mod recoveries;
mod setup;
mod snapshots;
mod status;
mod tables;
mod terminal;

use crate::{
    config::SettingDocument,
    local::{
        ReplyDocument, SavedDocument,
        check::{CheckDocument, MemberCheckDocument},
        doctor::DoctorDocument,
        documents::StatusDocument,
        preview::DryRunDocument,
        setup::SetupDocument,
    },
};
use agent_runtime::{
    exit::{Code, Problem},
    report::{
        cost::CostDocument,
        history::HistoryDocument,
        keys::{KeyLogDocument, KeysDocument, RestoredKeysDocument, escaped},
        kube::{DeletedDocument, UndeleteDocument},
        progress::ProgressDocument,
        rehearsed::RehearsalDocument,
        snapshots::{PruneDocument, SnapshotListDocument, SnapshotPartsDocument},
    },
};
pub(crate) use cost::cost_text;
pub(crate) use doctor::doctor_text;
pub use metrics::metrics_text;
use serde_json::{Value, json};
pub(crate) use snapshots::{listing_text, parts_text, pruned_text, rehearsal_text};
pub use status::{explain_text, status_text};
use std::{
    fmt::{Display, Write as _},
    io::{self, IsTerminal as _, Write as _},
    process,
};
use tables::{Align, or_dash, table};
pub use terminal::Colours;

/// The format of answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OutputFormat {
    /// Text and tables
    Table,
    /// JSON documents, which docs/reference/cli.md describes
    Json,
}

/// The exit code if nobody reads the output to its end, as in `requorum status | head -1`: 128 plus SIGPIPE.
pub(crate) const UNREAD: i32 = 128 + 13;

/// Writes a text to stdout as it is. If that fails, the program ends.
pub(crate) fn raw(text: &str) {
    raw_bytes(text.as_bytes());
}

fn raw_bytes(bytes: &[u8]) {
    terminal::end_progress();
    let mut out = io::stdout().lock();
    let Err(why) = out.write_all(bytes).and_then(|()| out.flush()) else { return };
    if why.kind() == io::ErrorKind::BrokenPipe {
        process::exit(UNREAD);
    }
    print_error(format!("requorum: cannot write the output: {why}"));
    process::exit(i32::from(Code::Failed as u8));
}

fn print(text: impl Display) {
    raw(&format!("{text}\n"));
}

/// Writes a line to stderr. A closed stderr is ignored.
fn print_error(text: impl Display) {
    terminal::end_progress();
    let _ = writeln!(io::stderr(), "{text}");
}

/// Prints why a verb failed, to stderr.
pub(crate) fn problem(problem: &Problem, output: OutputFormat) {
    match output {
        OutputFormat::Table => print_error(problem),
        OutputFormat::Json => print_error(json_text(&problem.document())),
    }
}

/// Prints a notice to stderr. With `-o json` it prints none, because stderr may only hold the document of a
/// failure.
pub(crate) fn notice(line: &str, output: OutputFormat) {
    match output {
        OutputFormat::Table => print_error(format!("requorum: {line}")),
        OutputFormat::Json => {}
    }
}

/// Prints a document in the wanted format.
fn show<D: serde::Serialize>(document: &D, text: impl FnOnce(&D) -> String, output: OutputFormat) {
    match output {
        OutputFormat::Table => print(text(document)),
        OutputFormat::Json => print(json_text(document)),
    }
}

/// Prints an answer of one sentence.
pub(crate) fn message(sentence: &str, output: OutputFormat) {
    show(&done_document(sentence, None), |_| sentence.into(), output);
}

pub(crate) fn done_document(sentence: &str, warnings: Option<&[String]>) -> Value {
    let mut document = json!({ "schema": "requorum.done/1", "sentence": sentence });
    if let Some(warnings) = warnings {
        document["warnings"] = json!(warnings);
    }
    document
}

/// Prints warnings to stderr, before a verb writes anything.
pub(crate) fn warnings(warnings: &[String], output: OutputFormat) {
    warnings.iter().for_each(|warning| notice(&format!("warning: {warning}"), output));
}

/// Like [`message`]. JSON has no notices, so its document carries the [`warnings`].
pub(crate) fn message_after_warnings(sentence: &str, warnings: &[String], output: OutputFormat) {
    let mut whole = sentence.to_owned();
    whole.extend(warnings.iter().map(|warning| format!("; warning: {warning}")));
    show(&done_document(&whole, Some(warnings)), |_| sentence.into(), output);
}

/// Prints the agent's reply to a command.
pub(crate) fn reply(reply: &ReplyDocument, output: OutputFormat) {
    show(reply, |reply| reply.sentence.clone(), output);
}

/// Prints a snapshot that was saved and verified.
pub(crate) fn saved(saved: &SavedDocument, output: OutputFormat) {
    show(saved, saved_text, output);
}

/// `save` as text.
pub(crate) fn saved_text(saved: &SavedDocument) -> String {
    let SavedDocument { revision, size, key, .. } = saved;
    let sha256 = saved.sha256.get(..12).unwrap_or(&saved.sha256);
    let mut text =
        format!("saved and verified: revision {revision}, {size} bytes, sha256 {sha256}\n  {key}");
    if let Some(doubt) = &saved.doubt {
        let _ = write!(
            text,
            "\n  it is doubtful ({doubt}): it will not be restored automatically, and snapshot.db was not updated; \
             if you are sure that it is correct: requorum snapshot adopt {key} --force {doubt} --because TEXT"
        );
    }
    text
}

/// Prints what the agents' requests cost, after `complete` has added the storage. If this node knows no members, it prints
/// the status, which says why.
pub(crate) fn bill(
    document: &StatusDocument,
    complete: impl FnOnce(CostDocument) -> CostDocument,
    output: OutputFormat,
) {
    if document.overview.members.is_empty() {
        return status(document, output);
    }
    let members = document.overview.members.iter().map(|it| (it.name.clone(), it.requests.clone()));
    show(&complete(CostDocument::new(members)), cost_text, output);
}

/// Prints the result of `check`.
pub(crate) fn check(check: &CheckDocument, output: OutputFormat) {
    show(check, check_text, output);
}

/// Prints the findings of `doctor`.
pub(crate) fn doctor(document: &DoctorDocument, output: OutputFormat) {
    show(document, doctor_text, output);
}

/// Prints what `setup` adds to this host.
pub(crate) fn setup(document: &SetupDocument, output: OutputFormat) {
    show(document, setup::setup_text, output);
}

/// Prints the settings, with their sources if `origin` is set.
pub(crate) fn settings(rows: &[SettingDocument], origin: bool, output: OutputFormat) {
    show(&settings_document(rows), |_| settings_text(rows, origin), output);
}

pub(crate) fn settings_document(rows: &[SettingDocument]) -> Value {
    json!({ "schema": "requorum.config/1", "settings": rows })
}

/// Prints the status.
pub(crate) fn status(status: &StatusDocument, output: OutputFormat) {
    show(status, |status| status_text(status, Colours::of_stdout()), output);
}

/// Makes room for the next round of `--watch`: a terminal is cleared, and elsewhere a line separates them.
pub(crate) fn next_round(is_first: bool, output: OutputFormat) {
    match output {
        OutputFormat::Table if terminal::is_smart(&io::stdout()) => raw("\x1b[H\x1b[2J"),
        OutputFormat::Table if !is_first => raw("\n"),
        OutputFormat::Table | OutputFormat::Json => {}
    }
}

/// Shows progress on stderr. `round` counts the calls.
pub(crate) fn progress(progress: &ProgressDocument, round: u64, output: OutputFormat) {
    if output == OutputFormat::Table {
        terminal::show_progress(&progress.to_string(), round);
    }
}

/// Prints the history, or the last recovery in it.
pub(crate) fn history(history: &HistoryDocument, is_recovery: bool, output: OutputFormat) {
    show(history, |history| recoveries::history_text(history, is_recovery), output);
}

/// Prints what a restore would do.
pub(crate) fn dry_run(dry_run: &DryRunDocument, output: OutputFormat) {
    warnings(&dry_run.warnings, output);
    show(dry_run, recoveries::dry_run_text, output);
}

/// Prints the status for Prometheus.
pub(crate) fn metrics(status: &StatusDocument, output: OutputFormat) {
    show(status, metrics_text, output);
}

/// Prints one line of JSON for the agent that started this command.
pub(crate) fn for_agent(answer: &impl serde::Serialize) {
    print(json!(answer).to_string());
}

/// Prints why the agent acts or waits.
pub(crate) fn explain(status: &StatusDocument, output: OutputFormat) {
    show(status, |status| explain_text(status, Colours::of_stdout()), output);
}

/// Prints keys, or how they differ.
pub(crate) fn keys(document: &KeysDocument, output: OutputFormat) {
    show(document, keys::keys_text, output);
}

/// Prints the value of one key: escaped on a terminal, and otherwise as it is.
pub(crate) fn value(document: &KeysDocument, output: OutputFormat) {
    let value = document.keys.first().and_then(|key| key.value_base64.as_ref());
    let value = value.map_or(&[][..], |it| &it.0);
    if output == OutputFormat::Table && !io::stdout().is_terminal() {
        return raw_bytes(value);
    }
    show(document, |_| escaped(value), output);
}

/// Prints the changes of keys.
pub(crate) fn key_log(log: &KeyLogDocument, output: OutputFormat) {
    show(log, keys::log_text, output);
}

/// Prints what `keys restore` will write. With `-o json` the result has that.
pub(crate) fn key_plan(plan: &RestoredKeysDocument, output: OutputFormat) {
    if output == OutputFormat::Table {
        print(keys::plan_text(plan));
    }
}

/// Prints what `keys restore` has written.
pub(crate) fn restored_keys(done: &RestoredKeysDocument, output: OutputFormat) {
    show(done, keys::restored_text, output);
}

/// Prints deleted objects.
pub(crate) fn deleted(listing: &DeletedDocument, output: OutputFormat) {
    show(listing, kube::deleted_text, output);
}

/// Prints what `kube undelete` will write. With `-o json` the result has that.
pub(crate) fn undelete_plan(plan: &UndeleteDocument, output: OutputFormat) {
    if output == OutputFormat::Table {
        print(kube::plan_text(plan));
    }
}

/// Prints what `kube undelete` has made of its plan.
pub(crate) fn undeleted(done: &UndeleteDocument, plan: &UndeleteDocument, output: OutputFormat) {
    show(done, |done| kube::done_text(done, plan), output);
}

/// Prints what `kube rebuild` will write. With `-o json` the result has that.
pub(crate) fn rebuild_plan(plan: &kube::RebuildDocument, output: OutputFormat) {
    if output == OutputFormat::Table {
        print(kube::rebuild_text(plan));
    }
}

/// Prints the result of `kube rebuild`.
pub(crate) fn rebuilt(plan: &kube::RebuildDocument, output: OutputFormat) {
    let done = "the control plane runs, and its agent saves snapshots\n  next: delete the bundle's identity from this machine, and the other \
                control-plane nodes with `kubectl delete node`";
    show(plan, |it| if it.dry_run { "dry run, nothing was written" } else { done }.into(), output);
}

/// Prints the list of snapshots.
pub(crate) fn listing(listing: &SnapshotListDocument, output: OutputFormat) {
    show(listing, listing_text, output);
}

/// Prints one snapshot and its objects.
pub(crate) fn parts(parts: &SnapshotPartsDocument, output: OutputFormat) {
    show(parts, parts_text, output);
}

/// Prints which snapshots were kept and deleted.
pub(crate) fn pruned(pruned: &PruneDocument, output: OutputFormat) {
    show(pruned, pruned_text, output);
}

/// Prints the result of a rehearsal.
pub(crate) fn rehearsal(rehearsal: &RehearsalDocument, output: OutputFormat) {
    show(rehearsal, rehearsal_text, output);
}

/// A document as JSON.
pub fn json_text(document: &impl serde::Serialize) -> String {
    serde_json::to_string_pretty(document)
        .unwrap_or_else(|error| format!("{{\"error\":\"{error}\"}}"))
}

/// `check` as a table.
pub fn check_text(check: &CheckDocument) -> String {
    let yes = |known: bool| if known { "yes" } else { "no" };
    let head = [
        ("MEMBER", Align::Left),
        ("CLIENT URL", Align::Left),
        ("ANSWERS", Align::Left),
        ("QUORUM", Align::Left),
        ("LEADS", Align::Left),
        ("REVISION", Align::Right),
        ("VERSION", Align::Left),
        ("ALARMS", Align::Left),
    ];
    let row = |member: &MemberCheckDocument| {
        [
            member.name.clone(),
            member.client_url.clone(),
            if member.refused.is_some() { "refuses".into() } else { yes(member.answers).into() },
            or_dash((member.answers && member.refused.is_none()).then(|| yes(member.linearizable))),
            or_dash(member.leads.map(yes)),
            or_dash(member.revision),
            or_dash(member.version.clone()),
            member.alarms.join(","),
        ]
    };
    let rows = check.members.iter().map(row).collect();
    let meaning =
        if check.verdict == "no-quorum-proven" { ": no member reports a quorum" } else { "" };
    let mut text = format!("{}{meaning}\n\n{}", check.verdict, table(head, rows));
    for alarm in &check.alarms {
        let _ = write!(text, "\n\n{}: {}", alarm.says, alarm.cure);
    }
    text
}

/// `config show` as a table.
pub(crate) fn settings_text(rows: &[SettingDocument], origin: bool) -> String {
    let head = [("NAME", Align::Left), ("VALUE", Align::Left), ("ORIGIN", Align::Left)];
    let row = |row: &SettingDocument| {
        let line = row.line.map(|line| format!(":{line}")).unwrap_or_default();
        [row.name.clone(), row.value.clone(), or_dash(row.origin.clone()) + &line]
    };
    if origin {
        return table(head, rows.iter().map(row).collect());
    }
    let lines: Vec<String> = rows.iter().map(|row| format!("{}={}", row.name, row.value)).collect();
    lines.join("\n")
}
