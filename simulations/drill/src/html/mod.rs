//! Writes `report.html`: one file without scripts or outside resources, for a light or a dark screen.
//!
//! In: the reports of all drills of a run. Several get an index at the top. Whatever a drill saw is escaped.

use super::{
    picture::{self, escaped},
    report::{self, Report},
};
use std::fmt::{self, Write as _};

/// Lost writes that are listed. report.json has all of them.
const LISTED: usize = 10;

/// The whole page.
pub fn page(reports: &[Report]) -> String {
    let mut out = String::new();
    let _ = write_page(&mut out, reports); // writing to a String can't fail
    out
}

fn write_page(out: &mut String, reports: &[Report]) -> fmt::Result {
    let checks = report::closing(reports);
    writeln!(
        out,
        "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>Requorum drills: {checks}</title>\n<style>\n{}</style>\n\
         <h1>Requorum drills</h1>\n<p>Failures of real etcd and real agents. Checks: {checks}.</p>",
        picture::STYLE
    )?;
    if reports.len() > 1 {
        write_index(out, reports)?;
    }
    for (number, report) in reports.iter().enumerate() {
        let (name, shows) = (escaped(&report.name), escaped(&report.shows));
        writeln!(
            out,
            "<section id=\"drill-{number}\">\n<h2>{name}: {}</h2>\n<p>{shows}. \
             <span class=\"faint\">{} members, {} timers.</span></p>",
            verdict(report.checks.failed() == 0),
            report.members,
            report.pace.name()
        )?;
        write_timeline(out, report)?;
        write_times(out, report)?;
        write_losses(out, report)?;
        write_checks(out, report)?;
        writeln!(out, "</section>")?;
    }
    writeln!(out, "</html>")
}

const fn verdict(passed: bool) -> &'static str {
    if passed {
        "<span class=\"passed\">passed</span>"
    } else {
        "<span class=\"failed\">FAILED</span>"
    }
}

fn seconds(seconds: Option<f64>) -> String {
    seconds.map_or_else(|| "-".into(), |seconds| format!("{seconds:.1} s"))
}

fn write_index(out: &mut String, reports: &[Report]) -> fmt::Result {
    writeln!(
        out,
        "<table id=\"index\">\n<tr><th>drill<th>result<th class=\"number\">first write\
         <th class=\"number\">lost writes<th>shows"
    )?;
    for (number, report) in reports.iter().enumerate() {
        writeln!(
            out,
            "<tr><td><a href=\"#drill-{number}\">{}</a><td>{}<td class=\"number\">{}<td class=\"number\">{}<td>{}",
            escaped(&report.name),
            verdict(report.checks.failed() == 0),
            seconds(report.figures.first_write),
            report.lost.len(),
            escaped(&report.shows)
        )?;
    }
    writeln!(out, "</table>")
}

fn write_timeline(out: &mut String, report: &Report) -> fmt::Result {
    if report.recording.lanes.is_empty() {
        return Ok(());
    }
    writeln!(out, "<h3>Timeline</h3>\n<figure>")?;
    picture::write(out, report, ">", &[])?;
    writeln!(out, "</figure>\n<ol>")?;
    for (second, text) in &report.recording.notes {
        writeln!(out, "<li><span class=\"faint\">{second:.1} s</span> {}", escaped(text))?;
    }
    writeln!(
        out,
        "</ol>\n<p class=\"faint\">Members have the states that <code>requorum status</code> showed. \
         Writes that were lost later are red.</p>"
    )
}

fn write_times(out: &mut String, report: &Report) -> fmt::Result {
    const MILESTONES: [&str; 5] = [
        "an agent confirms the loss",
        "a leader is elected",
        "no old member can start",
        "clients are let in",
        "the first write succeeds",
    ];
    let times = report.named().map(|(_, time)| time);
    if times.iter().all(Option::is_none) {
        return Ok(());
    }
    let goal = if report.has_goals { "<th class=\"number\">expected<th>" } else { "" };
    writeln!(
        out,
        "<h3>Times</h3>\n<table>\n<tr><th>from the last failure until<th class=\"number\">took{goal}"
    )?;
    for ((milestone, time), goal) in MILESTONES.into_iter().zip(times).zip(report.goals()) {
        write!(out, "<tr><td>{milestone}<td class=\"number\">{}", seconds(time))?;
        if report.has_goals {
            let is_in_time = time.is_some_and(|time| time <= goal);
            let (class, word) = if is_in_time { ("passed", "in time") } else { ("failed", "late") };
            writeln!(
                out,
                "<td class=\"number\">{}<td class=\"{class}\">{word}",
                seconds(Some(goal))
            )?;
        }
    }
    let remark = if report.has_goals {
        "The expected time is the sum of the timers, plus a few seconds of work. A slower run does not fail the drill."
    } else {
        "No expected times are shown, because this drill is not a simple loss of quorum."
    };
    writeln!(out, "</table>\n<p class=\"faint\">{remark}</p>")
}

fn write_losses(out: &mut String, report: &Report) -> fmt::Result {
    let Report { acknowledged, unknown, lost, .. } = report;
    writeln!(
        out,
        "<h3>Losses</h3>\n<p>Of {acknowledged} acknowledged writes <b>{} are lost</b>. {unknown} more got no answer.</p>",
        lost.len()
    )?;
    if lost.is_empty() {
        return Ok(());
    }
    writeln!(
        out,
        "<table>\n<tr><th>lost write<th class=\"number\">revision<th class=\"number\">before the last failure"
    )?;
    for lost in lost.iter().take(LISTED) {
        let (number, revision, before) = (lost.number, lost.revision, lost.before_cut);
        writeln!(
            out,
            "<tr><td>{number}<td class=\"number\">{revision}<td class=\"number\">{before:.3} s"
        )?;
    }
    if lost.len() > LISTED {
        writeln!(out, "<tr><td colspan=\"3\" class=\"faint\">and {} more", lost.len() - LISTED)?;
    }
    writeln!(out, "</table>")
}

fn write_checks(out: &mut String, report: &Report) -> fmt::Result {
    let (all, failed) = (report.checks.0.len(), report.checks.failed());
    let open = if failed > 0 { " open" } else { "" };
    writeln!(out, "<details{open}><summary>{all} checks, {failed} failed</summary>\n<table>")?;
    for check in &report.checks.0 {
        let (what, seen) = (escaped(&check.what), escaped(&check.seen));
        writeln!(out, "<tr><td>{}<td>{what}<pre>{seen}</pre>", verdict(check.passed))?;
    }
    writeln!(out, "</table></details>")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster::DrillOptions, recording::RecordedLane, report::Lost};

    #[test]
    fn report_is_escaped_and_self_contained() {
        let hostile = "<script src=\"//x\">";
        let mut report =
            Report::empty(hostile.into(), hostile, &DrillOptions::new("e".into(), "r".into()));
        report.checks.note(hostile, false, hostile);
        report.lost.push(Lost { number: 2, revision: 9, before_cut: 0.1 });
        (report.has_goals, report.figures.detect, report.figures.elect) =
            (true, Some(3.0), Some(99.0));
        let recording = &mut report.recording;
        (recording.seconds, recording.writes) = (10.0, vec![(0.5, 1), (1.0, 2), (10.0, 3)]);
        recording.notes.push((1.0, hostile.into()));
        recording
            .lanes
            .push(RecordedLane { name: hostile.into(), states: vec![(0.0, hostile.into())] });
        let (one, two) = (page(std::slice::from_ref(&report)), page(&[report.clone(), report]));
        for wanted in
            ["<svg", "class=\"lost\"", ">in time", ">late", "FAILED", "prefers-color-scheme"]
        {
            assert!(one.contains(wanted), "{wanted}: {one}");
        }
        for unwanted in ["<script", "src=\"", "url(", "http", "NaN"] {
            assert!(!two.contains(unwanted), "{unwanted}: {two}");
        }
        assert!(!one.contains("id=\"index\"") && two.contains("href=\"#drill-1\""));
    }
}
