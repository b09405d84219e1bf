//! Reads what a user types or pastes.

use std::io::{BufRead, Read};

/// A longer line counts as several.
const MAX_LINE_BYTES: u64 = 16 * 1024;

/// Prompts, and returns the trimmed reply. `None` at the end of the input. Blocks.
pub(super) fn line(prompt: &str) -> Option<String> {
    eprint!("{prompt}: ");
    let mut bytes = Vec::new();
    let length = std::io::stdin().lock().take(MAX_LINE_BYTES).read_until(b'\n', &mut bytes).unwrap_or(0);
    if length == 0 {
        eprintln!();
        return None;
    }
    Some(String::from_utf8_lossy(&bytes).trim().to_owned())
}
