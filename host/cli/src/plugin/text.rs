//! Prints text that members, publishers or registries wrote.

use eigenshift_types::Printable;

/// Maximum length of a line about a remote member, in characters.
const MAX_EXCERPT_CHARS: usize = 2000;

/// The printable beginning of a text.
pub(super) fn excerpt(text: &str) -> String {
    Printable::Revealed.prefix(text, MAX_EXCERPT_CHARS)
}

/// Prints one line in full, because the operator's approval may rest on it.
pub(super) fn show(line: &str) {
    println!("{}", Printable::Revealed.of(line));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_is_bounded_and_cannot_control_the_terminal() {
        assert_eq!(excerpt("it's \"é\"\n\u{1b}[2J\u{202e}"), "it's \"é\"\\u{a}\\u{1b}[2J\\u{202e}");
        assert_eq!(excerpt(&"é".repeat(10_000)).chars().count(), MAX_EXCERPT_CHARS);
    }
}
