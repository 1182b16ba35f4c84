//! Breaks text into lines of a fixed width.

use super::terminal::one_line;

/// The width of `status`, in characters.
pub(super) const WIDTH: usize = 100;

/// `text` after `first`, in at most `most` lines that are indented alike. A command in backticks stays on one line if
/// it fits.
pub(super) fn wrapped(first: &str, text: &str, most: usize) -> Vec<String> {
    let indent = first.chars().count();
    let room = WIDTH.saturating_sub(indent).max(20);
    let text = Vec::from_iter(one_line(text).chars());
    let (mut rest, mut lines, mut is_quoted) = (&text[..], Vec::new(), false);
    while lines.is_empty() || !rest.is_empty() {
        let is_cut = lines.len() + 1 >= most && rest.len() > room;
        let (line, after) = rest.split_at(end(rest, room - 4 * usize::from(is_cut), is_quoted));
        is_quoted ^= line.iter().filter(|it| **it == '`').count() % 2 == 1;
        let start = if lines.is_empty() { first.into() } else { " ".repeat(indent) };
        let line = start + &String::from_iter(line);
        lines.push(line.trim_end().to_owned() + if is_cut { " ..." } else { "" });
        let spaces = after.iter().take_while(|it| **it == ' ').count();
        rest = if is_cut { &[] } else { &after[spaces..] };
    }
    lines
}

/// Where the first line of `text` ends.
fn end(text: &[char], room: usize, mut is_quoted: bool) -> usize {
    if text.len() <= room {
        return text.len();
    }
    let (mut space, mut unquoted) = (None, None);
    for (at, character) in text[..=room].iter().enumerate() {
        is_quoted ^= *character == '`';
        if *character == ' ' && at > 0 {
            (space, unquoted) = (Some(at), if is_quoted { unquoted } else { Some(at) });
        }
    }
    unquoted.or(space).unwrap_or(room)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_fit_and_keep_all_characters() {
        let words = ["a", "größe", "`requorum restore --because TEXT`", "`", &"x".repeat(130)];
        for count in 0..60 {
            for step in 1..words.len() {
                let text = Vec::from_iter((0..count).map(|at| words[at / step % words.len()]));
                let lines = wrapped("  label  ", &text.join(" "), usize::MAX);
                assert!(lines.iter().all(|it| it.chars().count() <= WIDTH), "{lines:#?}");
                let letters = |text: String| text.replace(' ', "");
                assert_eq!(letters(lines.concat()), letters(format!("label{}", text.concat())));
                let cut = wrapped("  label  ", &text.join(" "), 2);
                assert!(cut.len() <= 2 && cut.iter().all(|it| it.chars().count() <= WIDTH));
                assert_eq!(lines.len() > 2, cut.concat().ends_with(" ..."));
            }
        }
    }

    #[test]
    fn a_command_is_not_divided() {
        let text = format!("{} `requorum restore --because TEXT`", "x".repeat(80));
        assert_eq!(wrapped("", &text, 9)[1], "`requorum restore --because TEXT`");
    }
}
