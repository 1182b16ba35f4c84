//! Draws the medians of all cases as bars on one scale, for light and dark pages.

use super::Measured;
use crate::Fallible;

/// The chart's file, beside the page.
pub(super) const FILE: &str = "recovery-times.svg";
const WIDTH: f64 = 860.0;
/// Where the bars begin, and the length of the longest.
const BARS: (f64, f64) = (420.0, 370.0);
const ROW: f64 = 22.0;
const STYLE: &str = "<style>
  text { font: 13px sans-serif; fill: #1f2328 }
  .case { font-weight: bold }
  .page { fill: #ffffff } .agents { fill: #0969da } .floor { fill: #818b98 }
  @media (prefers-color-scheme: dark) { text { fill: #e6edf3 } .page { fill: #0d1117 } }
</style>";

type Bars = [(&'static str, &'static str, f64); 2];

fn bars(measured: &Measured) -> Fallible<Bars> {
    Ok([
        ("agents", "agents", measured.spread(|it| it.outage.first_write)?.median),
        ("script that saves first", "floor", measured.spread(|it| it.script_with_save)?.median),
    ])
}

pub(super) fn svg(all: &[Measured]) -> Fallible<String> {
    let bars = all.iter().map(bars).collect::<Fallible<Vec<Bars>>>()?;
    let longest = bars.iter().flatten().map(|(_, _, seconds)| *seconds).fold(0.0, f64::max);
    let (mut lines, mut y) = (Vec::new(), 0.0);
    for (measured, bars) in all.iter().zip(bars) {
        y += ROW / 2.0;
        lines.push(format!(
            r#"<text class="case" x="10" y="{}">{}</text>"#,
            y + 14.0,
            measured.case
        ));
        for (name, class, seconds) in bars {
            let (x, width, base) = (BARS.0, (seconds / longest * BARS.1).round(), y + 14.0);
            lines.extend([
                format!(r#"<text x="{}" y="{base}" text-anchor="end">{name}</text>"#, x - 8.0),
                format!(r#"<rect class="{class}" x="{x}" y="{y}" width="{width}" height="18"/>"#),
                format!(r#"<text x="{}" y="{base}">{seconds:.1} s</text>"#, x + width + 6.0),
            ]);
            y += ROW;
        }
    }
    Ok(format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {}\" role=\"img\">\n\
         <title>Seconds from the failure to the first write</title>\n{STYLE}\n\
         <rect class=\"page\" width=\"100%\" height=\"100%\"/>\n{}\n</svg>\n",
        y + ROW / 2.0,
        lines.join("\n"),
    ))
}
