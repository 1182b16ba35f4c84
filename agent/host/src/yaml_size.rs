//! Checks that a YAML text can be parsed without exhausting the stack or the memory.
//!
//! The parser calls itself for each level and copies the value of an anchor for each alias (`*name`), so a
//! few hundred bytes can grow to gigabytes. Here the text is only scanned, and levels and copies are counted.

use agent_ports::limits::{YAML_COPIES_MAX, YAML_LEVELS_MAX};
use saphyr_parser::{Event, Parser};
use std::collections::BTreeMap;

/// Bytes that a parsed value takes in memory besides its text.
const VALUE: usize = 64;

/// The state of the scan.
#[derive(Default)]
struct Scan {
    /// Anchor and size of each list and mapping that has not ended yet.
    open: Vec<(usize, usize)>,
    /// Size of the value of each anchor.
    anchors: BTreeMap<usize, usize>,
    copied: usize,
}

/// Refuses a text with too many levels, or whose aliases copy too much. Other errors are left to the parser.
///
/// # Errors
/// One sentence that names the limit.
pub fn check(text: &str) -> Result<(), String> {
    let mut scan = Scan::default();
    for event in Parser::new_from_str(text) {
        let Ok((event, _)) = event else { return Ok(()) };
        match event {
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) => {
                scan.open.push((anchor, VALUE));
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let (anchor, size) = scan.open.pop().unwrap_or_default();
                scan.add(anchor, size);
            }
            Event::Scalar(text, _, anchor, _) => scan.add(anchor, VALUE + text.len()),
            Event::Alias(anchor) => {
                let size = scan.anchors.get(&anchor).copied().unwrap_or(VALUE);
                scan.copied = scan.copied.saturating_add(size);
                scan.add(0, size);
            }
            Event::DocumentStart(_) => scan.anchors.clear(),
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => {}
        }
        if scan.open.len() > YAML_LEVELS_MAX {
            return Err(format!("it has more than {YAML_LEVELS_MAX} levels of lists and mappings"));
        }
        if scan.copied > YAML_COPIES_MAX {
            let most = YAML_COPIES_MAX >> 20;
            return Err(format!("its aliases (`*name`) expand to more than {most} MiB"));
        }
    }
    Ok(())
}

impl Scan {
    /// Adds a value that has ended. `anchor` is 0 if it has none.
    fn add(&mut self, anchor: usize, size: usize) {
        if anchor > 0 {
            self.anchors.insert(anchor, size);
            self.copied = self.copied.saturating_add(size);
        }
        if let Some((_, parent)) = self.open.last_mut() {
            *parent = parent.saturating_add(size);
        }
    }
}
