//! `doctor` as text: one line for each finding, with the cause and what to do below it.

use crate::local::doctor::{CheckOutcome, DoctorDocument, Finding};

/// `doctor` as text. Outcomes other than "ok" are in capitals, because there are no colours.
pub(crate) fn doctor_text(document: &DoctorDocument) -> String {
    let width = document.findings.iter().map(|finding| finding.what.len()).max().unwrap_or(0);
    let lines = document.findings.iter().map(|finding| line(finding, width));
    lines.collect::<Vec<_>>().join("\n")
}

fn line(finding: &Finding, width: usize) -> String {
    let outcome = match finding.outcome {
        CheckOutcome::Ok => "ok",
        CheckOutcome::Warning => "WARNING",
        CheckOutcome::Unknown => "UNKNOWN",
        CheckOutcome::Failure => "FAILURE",
    };
    let Finding { what, says, because, next, .. } = finding;
    let below = |word: &str, text: &Option<String>| {
        let text = text.as_ref();
        text.map(|text| format!("\n{:1$}{word}: {text}", "", width + 13)).unwrap_or_default()
    };
    format!(
        "  {outcome:7}  {what:width$}  {says}{}{}",
        below("because", because),
        below("next", next)
    )
}
