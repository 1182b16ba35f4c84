//! Lays out tables.

use super::terminal::one_line;
use std::fmt::Write as _;

/// Aligns the cells of a table below their headings. Widths are counted in characters.
pub(super) fn table<const N: usize>(head: [(&str, Align); N], rows: Vec<[String; N]>) -> String {
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.chain([head[column].0.len()]).max().unwrap_or(0)
    };
    let widths: [usize; N] = std::array::from_fn(width);
    let line = |cells: [&str; N]| {
        let mut line = String::new();
        for ((cell, (_, align)), width) in cells.iter().zip(head).zip(widths) {
            let _ = match align {
                Align::Left => write!(line, "  {cell:width$}"),
                Align::Right => write!(line, "  {cell:>width$}"),
            };
        }
        line.trim_end().to_owned()
    };
    let heads = line(head.map(|(name, _)| name));
    let lines = rows.iter().map(|row| line(std::array::from_fn(|column| row[column].as_str())));
    std::iter::once(heads).chain(lines).collect::<Vec<String>>().join("\n")
}

/// Lines that each begin with a label, with the texts aligned.
pub(super) fn labelled(lines: &[(&str, String)]) -> String {
    let width = lines.iter().map(|(label, _)| label.chars().count()).max().unwrap_or(0);
    let lines = lines.iter().map(|(label, text)| one_line(&format!("  {label:width$}  {text}")));
    lines.collect::<Vec<_>>().join("\n")
}

#[derive(Clone, Copy)]
pub(super) enum Align {
    Left,
    Right,
}

pub(super) fn or_dash(text: Option<impl ToString>) -> String {
    text.map_or_else(|| "-".into(), |text| text.to_string())
}
