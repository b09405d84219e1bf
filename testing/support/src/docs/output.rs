//! Compares the output that a page shows with what its commands print.
//!
//! A `text` block that follows an `sh` block, with no prose between them, shows that block's output. It may omit lines, and `…` stands
//! for any text within a line.

use super::markdown::{self, Block};

/// Whether `block` shows the output of the block before it.
pub fn is_output(previous: &Block<'_>, block: &Block<'_>) -> bool {
    // The two fences of the commands, and one empty line.
    previous.info == "sh" && block.info == "text" && block.line <= previous.line + previous.lines.len() + 3
}

/// Whether `output` has the line that a page shows.
pub fn has_line(output: &str, shown: &str) -> bool {
    shown.is_empty() || output.lines().any(|line| fits(shown, line.trim_end()))
}

fn fits(shown: &str, line: &str) -> bool {
    let Some((start, more)) = shown.split_once('…') else { return shown == line };
    let Some(rest) = line.strip_prefix(start) else { return false };
    (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|end| fits(more, end))
}

/// Asserts that `output` has each line of the page's first output block whose commands contain `command`.
#[track_caller]
pub fn assert_shown(page: &str, command: &str, output: &str) {
    let blocks = markdown::blocks(page);
    let mut pairs = blocks.iter().zip(blocks.iter().skip(1)).filter(|(commands, shown)| is_output(commands, shown));
    let found = pairs.find(|(commands, _)| commands.lines.iter().any(|line| line.contains(command)));
    let (_, shown) = found.unwrap_or_else(|| panic!("the page shows no output for `{command}`"));
    let missing = Vec::from_iter(shown.lines.iter().filter(|line| !has_line(output, line)));
    assert!(missing.is_empty(), "the page shows {missing:?} at line {}, but the output is:\n{output}", shown.line);
}
