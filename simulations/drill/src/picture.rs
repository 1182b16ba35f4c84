//! Draws the recovery of a drill as an SVG: what clients saw and what each member did, on one time axis.
//!
//! In: a report with the time of each milestone. Out: the text of the file. It is readable on a light and on
//! a dark page.

use super::{report::Report, timeline::Figures};
use sim_pace::Pace;
use std::fmt::Write as _;

const WIDTH: f64 = 860.0;
/// Where the bars begin, right of their names.
const LEFT: f64 = 130.0;
const ROW: f64 = 34.0;
const TOP: f64 = 66.0;
/// Seconds that are shown before the failure.
const BEFORE: f64 = 1.0;
/// Seconds that are shown after the recovery.
const AFTER: f64 = 2.0;

const STYLE: &str = "
  text { font: 13px sans-serif; fill: #1f2328 }
  .page { fill: #ffffff }
  .bar { fill: #ffffff; font-weight: bold }
  .line { stroke: #59636e; stroke-dasharray: 3 3 }
  .serves { fill: #1a7f37 } .fails { fill: #cf222e } .waits { fill: #9a6700 } .restores { fill: #0969da }
  @media (prefers-color-scheme: dark) {
    text { fill: #e6edf3 } .page { fill: #0d1117 } .line { stroke: #9198a1 }
  }
";

/// The milestones of a recovery, in seconds after the failure.
struct Milestones {
    detected: f64,
    fenced: f64,
    opened: f64,
    first_write: f64,
}

impl Milestones {
    fn of(figures: &Figures) -> Option<Self> {
        Some(Self {
            detected: figures.detect?,
            fenced: figures.fence?,
            opened: figures.restore?,
            first_write: figures.first_write?,
        })
    }

    fn end(&self) -> f64 {
        self.first_write.max(self.opened) + AFTER
    }

    /// The place of a moment on the page.
    fn x(&self, seconds: f64) -> f64 {
        LEFT + (seconds + BEFORE) * (WIDTH - LEFT - 10.0) / (self.end() + BEFORE)
    }
}

/// The picture of a drill in which a majority of the members lost its data; `None`: it was another drill, or
/// nothing was restored.
pub fn draw(report: &Report) -> Option<String> {
    let times = Milestones::of(&report.figures)?;
    if !report.name.starts_with("quorum-lost") {
        return None;
    }
    let lost = report.members / 2 + 1;
    let height = TOP + ROW * (report.members + 1) as f64 + 34.0;
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" role=\"img\">\n\
         <title>{lost} of {} members lose their data, and all are restored</title>\n\
         <style>{STYLE}</style>\n<rect class=\"page\" width=\"100%\" height=\"100%\"/>\n",
        report.members
    );
    let end = times.end();
    let clients = [
        (-BEFORE, 0.0, "serves", ""),
        (0.0, times.first_write, "fails", "no writes"),
        (times.first_write, end, "serves", "writes"),
    ];
    row(&mut out, &times, 0, "clients", &clients);
    for member in 0..report.members {
        let survives = member >= lost;
        let (class, says) = if survives { ("waits", "no quorum") } else { ("fails", "data lost") };
        let phases = [
            (-BEFORE, 0.0, "serves", ""),
            (0.0, times.fenced, class, says),
            (times.fenced, times.opened, "restores", "is restored"),
            (times.opened, end, "serves", "serves"),
        ];
        row(&mut out, &times, member + 1, &format!("etcd {}", member + 1), &phases);
    }
    let moments = [
        (0.0, format!("{lost} lose their data")),
        (times.detected, format!("{:.1} s: agents report it", times.detected)),
        (times.fenced, format!("{:.1} s: no old member can start", times.fenced)),
        (times.opened, format!("{:.1} s: clients are let in", times.opened)),
    ];
    for (at, (seconds, text)) in moments.iter().enumerate() {
        let (x, y) = (times.x(*seconds), if at % 2 == 0 { 20.0 } else { 40.0 });
        // no text crosses the line of another moment
        let (anchor, x_text) = if at == 1 { ("end", x - 4.0) } else { ("start", x + 4.0) };
        let _ = writeln!(
            out,
            "<line class=\"line\" x1=\"{x:.0}\" x2=\"{x:.0}\" y1=\"{:.0}\" y2=\"{:.0}\"/>\n\
             <text x=\"{x_text:.0}\" y=\"{y:.0}\" text-anchor=\"{anchor}\">{text}</text>",
            y - 12.0,
            height - 30.0
        );
    }
    let timers = match report.pace {
        Pace::Quick => "the short timers of tests; the shipped ones wait a minute first",
        Pace::Production => "the shipped timers",
    };
    let caption = format!(
        "A run of real etcd with {timers}. Acknowledged writes: {}, lost: {}.",
        report.acknowledged,
        report.lost.len()
    );
    let _ = writeln!(out, "<text x=\"10\" y=\"{:.0}\">{caption}</text>\n</svg>", height - 10.0);
    Some(out)
}

/// A line of bars with a name before it.
fn row(
    out: &mut String,
    times: &Milestones,
    at: usize,
    name: &str,
    bars: &[(f64, f64, &str, &str)],
) {
    let y = TOP + ROW * at as f64;
    let _ = writeln!(out, "<text x=\"10\" y=\"{:.0}\">{name}</text>", y + 18.0);
    for (from, to, class, says) in bars {
        let (from, to) = (times.x(*from), times.x(*to));
        let _ = writeln!(
            out,
            "<rect class=\"{class}\" x=\"{from:.0}\" y=\"{y:.0}\" width=\"{:.0}\" height=\"26\"/>",
            to - from
        );
        if !says.is_empty() && to - from > 8.0 * says.len() as f64 {
            let middle = f64::midpoint(from, to);
            let _ = writeln!(
                out,
                "<text class=\"bar\" x=\"{middle:.0}\" y=\"{:.0}\" text-anchor=\"middle\">{says}</text>",
                y + 18.0
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::Checks;

    #[test]
    fn a_recovery_is_drawn_from_its_figures() {
        let mut report = Report {
            name: "quorum-lost".into(),
            shows: String::new(),
            members: 3,
            pace: Pace::Quick,
            figures: Figures::default(),
            acknowledged: 398,
            unknown: 0,
            lost: Vec::new(),
            hashes: Vec::new(),
            checks: Checks::default(),
            kept: None,
            recording: crate::recording::Recording::default(),
            has_goals: true,
        };
        assert_eq!(draw(&report), None, "nothing was restored");
        report.figures = Figures {
            detect: Some(3.3),
            elect: Some(3.3),
            fence: Some(4.1),
            restore: Some(5.3),
            first_write: Some(5.6),
        };
        let drawn = draw(&report).expect("all milestones are known");
        assert!(drawn.contains("2 lose their data") && drawn.contains("4.1 s"), "{drawn}");
        assert_eq!(drawn.matches("data lost").count(), 2);
        let opened = drawn.matches('<').count();
        assert_eq!(opened, drawn.matches('>').count(), "it is no valid XML");
    }
}
