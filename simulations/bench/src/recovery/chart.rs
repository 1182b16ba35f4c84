//! Draws the medians of all cases as bars on one scale, for light and dark pages.

use super::Measured;

/// The chart's file, beside the page.
pub(super) const FILE: &str = "recovery-times.svg";
const WIDTH: f64 = 860.0;
/// Where the bars begin, and the length of the longest.
const BARS: (f64, f64) = (300.0, 490.0);
const ROW: f64 = 22.0;
const STYLE: &str = "<style>
  text { font: 13px sans-serif; fill: #1f2328 }
  .case { font-weight: bold }
  .page { fill: #ffffff } .agents { fill: #0969da } .floor { fill: #818b98 }
  @media (prefers-color-scheme: dark) { text { fill: #e6edf3 } .page { fill: #0d1117 } }
</style>";

fn bars(measured: &Measured) -> [(&'static str, &'static str, f64); 5] {
    [
        ("agents, 3 of 3 lost", "agents", measured.all_lost.median),
        ("agents, 2 of 3 lost", "agents", measured.two_lost.median),
        ("script", "floor", measured.manual.median),
        ("script that saves a survivor first", "floor", measured.manual_with_save.median),
        ("etcd's start alone", "floor", measured.etcd_start.median),
    ]
}

pub(super) fn svg(all: &[Measured]) -> String {
    let longest = all.iter().flat_map(bars).map(|(_, _, seconds)| seconds).fold(0.0, f64::max);
    let (mut lines, mut y) = (Vec::new(), 0.0);
    for measured in all {
        y += ROW / 2.0;
        lines.push(format!(
            r#"<text class="case" x="10" y="{}">{}</text>"#,
            y + 14.0,
            measured.case
        ));
        for (name, class, seconds) in bars(measured) {
            let (x, width, base) = (BARS.0, (seconds / longest * BARS.1).round(), y + 14.0);
            lines.extend([
                format!(r#"<text x="{}" y="{base}" text-anchor="end">{name}</text>"#, x - 8.0),
                format!(r#"<rect class="{class}" x="{x}" y="{y}" width="{width}" height="18"/>"#),
                format!(r#"<text x="{}" y="{base}">{seconds:.1} s</text>"#, x + width + 6.0),
            ]);
            y += ROW;
        }
    }
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {}\" role=\"img\">\n\
         <title>Seconds from a confirmed loss of the quorum to the first write</title>\n{STYLE}\n\
         <rect class=\"page\" width=\"100%\" height=\"100%\"/>\n{}\n</svg>\n",
        y + ROW / 2.0,
        lines.join("\n"),
    )
}
