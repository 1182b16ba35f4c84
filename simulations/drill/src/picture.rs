//! Draws the timeline of a drill as an SVG: the rate of writes above, and below it a row for the phase, each member
//! and each agent. A state has its word on its bar, and as a tooltip if the bar is too short.
//!
//! `report.html` embeds it, and [`draw`] makes a file of it.

use crate::{recording::RecordedLane, report::Report};
use std::{
    collections::BTreeSet,
    fmt::{self, Write as _},
};

/// The colors for a light and a dark screen, and the layout of `report.html`.
pub(super) const STYLE: &str = include_str!("html/style.css");
const WIDTH: f64 = 990.0;
/// Where the bars begin, right of their names.
const LEFT: f64 = 96.0;
const RIGHT: f64 = WIDTH - 16.0;
/// Where the bars of the writes begin and end.
const WRITES: (f64, f64) = (24.0, 104.0);
const ROW: f64 = 24.0;
/// The number of bars for the writes at most.
const BARS: f64 = 120.0;

/// A text for HTML.
pub(super) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// The time axis of a drill that lasted so many seconds.
#[derive(Clone, Copy)]
struct Axis(f64);

impl Axis {
    fn x(self, seconds: f64) -> f64 {
        LEFT + seconds.min(self.0) * (RIGHT - LEFT) / self.0
    }
}

/// The picture of a drill in which a majority of the members lost its data; `None`: it was another drill, or
/// nothing was restored.
pub fn draw(report: &Report) -> Option<String> {
    let mut out = String::new();
    let head = format!(" xmlns=\"http://www.w3.org/2000/svg\"><style>{STYLE}</style>");
    let is_wanted = report.name.starts_with("quorum-lost") && report.figures.restore.is_some();
    let notes =
        (1..).zip(&report.recording.notes).map(|(number, (_, text))| format!("{number}: {text}"));
    let captions: Vec<String> = notes.chain(report.summary()).collect();
    write(&mut out, report, &head, &captions).ok()?;
    (is_wanted && !out.is_empty()).then_some(out)
}

/// Writes the timeline, if anything was recorded. `head` ends the opening tag, and `captions` stand below the rows.
pub(super) fn write(
    out: &mut String,
    report: &Report,
    head: &str,
    captions: &[String],
) -> fmt::Result {
    let recording = &report.recording;
    if recording.lanes.is_empty() || recording.seconds <= 0.0 {
        return Ok(());
    }
    let axis = Axis(recording.seconds);
    let bottom = WRITES.1 + 12.0 + ROW * recording.lanes.len() as f64;
    writeln!(
        out,
        "<svg viewBox=\"0 0 {WIDTH} {}\" role=\"img\" \
         aria-label=\"writes, members and agents over time\"{head}",
        bottom + 24.0 + ROW * captions.len() as f64
    )?;
    let steps = [1_u32, 2, 5, 10, 20, 30, 60, 120, 300, 600];
    let step = steps.into_iter().find(|step| axis.0 / f64::from(*step) <= 14.0).unwrap_or(1800);
    for second in (0..).map(|at| f64::from(at * step)).take_while(|second| *second <= axis.0) {
        let x = axis.x(second);
        writeln!(
            out,
            "<line class=\"grid\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"{}\" y2=\"{bottom}\"/>\
             <text x=\"{x:.1}\" y=\"{}\" text-anchor=\"middle\">{second} s</text>",
            WRITES.0,
            bottom + 16.0
        )?;
    }
    write_rate(out, report, axis)?;
    for (row, lane) in recording.lanes.iter().enumerate() {
        write_lane(out, lane, WRITES.1 + 12.0 + ROW * row as f64, axis)?;
    }
    let mut last = f64::MIN;
    for (number, (second, _)) in (1..).zip(&recording.notes) {
        let x = axis.x(*second);
        last = x.max(last + 16.0); // numbers do not cover each other
        writeln!(
            out,
            "<line class=\"note\" x1=\"{x:.1}\" x2=\"{x:.1}\" y1=\"16\" y2=\"{}\"/>\
             <text x=\"{last:.1}\" y=\"12\" text-anchor=\"middle\">{number}</text>",
            WRITES.1 + 10.0
        )?;
    }
    for (row, text) in (1..).zip(captions) {
        let y = bottom + 16.0 + ROW * f64::from(row);
        writeln!(out, "<text x=\"{LEFT}\" y=\"{y}\">{}</text>", escaped(text))?;
    }
    writeln!(out, "</svg>")
}

/// Acknowledged writes per second.
fn write_rate(out: &mut String, report: &Report, axis: Axis) -> fmt::Result {
    let lost: BTreeSet<u64> = report.lost.iter().map(|lost| lost.number).collect();
    let length = (axis.0 / BARS).max(0.1);
    let starts = (0..).map(|at| f64::from(at) * length).take_while(|start| *start < axis.0);
    let rates = starts.map(|start| {
        let within =
            report.recording.writes.iter().filter(|(at, _)| (start..start + length).contains(at));
        let gone = within.clone().filter(|(_, number)| lost.contains(number)).count();
        (start, within.count() as f64 / length, gone as f64 / length)
    });
    let rates: Vec<(f64, f64, f64)> = rates.collect();
    let top = (rates.iter().map(|(_, all, _)| *all).fold(1.0, f64::max) / 50.0).ceil() * 50.0;
    let (y_top, y_zero, x) = (WRITES.0, WRITES.1, LEFT - 8.0);
    writeln!(
        out,
        "<text y=\"{}\">writes/s</text><text x=\"{x}\" y=\"{}\" text-anchor=\"end\">{top}</text>\
         <text x=\"{x}\" y=\"{y_zero}\" text-anchor=\"end\">0</text>\
         <line class=\"grid\" x1=\"{LEFT}\" x2=\"{RIGHT}\" y1=\"{y_zero}\" y2=\"{y_zero}\"/>",
        f64::midpoint(y_top, y_zero) + 4.0,
        y_top + 8.0
    )?;
    for (start, all, gone) in rates {
        for (class, rate) in
            [("writes", all), ("lost", gone)].into_iter().filter(|(_, rate)| *rate > 0.0)
        {
            let (x, height) = (axis.x(start), rate / top * (y_zero - y_top));
            let (y, width) = (y_zero - height, (axis.x(start + length) - x - 1.0).max(1.0));
            writeln!(
                out,
                "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\"/>"
            )?;
        }
    }
    Ok(())
}

fn write_lane(out: &mut String, lane: &RecordedLane, y: f64, axis: Axis) -> fmt::Result {
    writeln!(out, "<text y=\"{}\">{}</text>", y + 14.0, escaped(&lane.name))?;
    let ends = lane.states.iter().skip(1).map(|(second, _)| *second).chain([axis.0]);
    for ((from, state), to) in lane.states.iter().zip(ends) {
        let class = match state.as_str() {
            "healthy" => "good",
            "dead" | "down" | "unreachable" => "bad",
            "no-quorum" | "stopped" | "fenced" | "fencing" | "aborted" => "waits",
            "idle" | "runs" | "unknown" => "quiet",
            _ => "works",
        };
        let (x, word) = (axis.x(*from), escaped(state));
        let width = (axis.x(to) - x - 1.0).max(1.0);
        write!(
            out,
            "<g><title>{word}, {from:.1} s to {to:.1} s</title>\
             <rect class=\"{class}\" x=\"{x:.1}\" y=\"{y}\" width=\"{width:.1}\" height=\"20\"/>"
        )?;
        if width > 7.0 * state.len() as f64 + 6.0 {
            write!(out, "<text x=\"{:.1}\" y=\"{}\">{word}</text>", x + 4.0, y + 14.0)?;
        }
        writeln!(out, "</g>")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::DrillOptions;

    #[test]
    fn a_recovery_is_drawn_from_its_figures() {
        let options = DrillOptions::new("e".into(), "r".into());
        let mut report = Report::empty("quorum-lost".into(), "", &options);
        report.recording.seconds = 10.0;
        let states = vec![(0.0, "healthy".into()), (1.0, "dead".into())];
        report.recording.lanes.push(RecordedLane { name: "etcd1 etcd".into(), states });
        assert_eq!(draw(&report), None, "nothing was restored");
        (report.figures.restore, report.figures.first_write) = (Some(5.3), Some(5.6));
        let drawn = draw(&report).expect("it was restored");
        assert!(drawn.contains("dead, 1.0 s to 10.0 s") && drawn.contains("5.6 s"), "{drawn}");
        assert_eq!(drawn.matches('<').count(), drawn.matches('>').count(), "invalid XML");
    }
}
