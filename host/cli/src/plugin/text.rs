//! Prints text that members, publishers or registries wrote.

/// Maximum length of a line about a remote member, in characters.
const MAX_EXCERPT_CHARS: usize = 2000;

/// Escapes control characters, and those that are invisible or reorder text.
fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for character in text.chars() {
        // `escape_debug` writes quotes and backslashes as two characters, and everything unprintable as `\u{..}`.
        if character.is_control() || character.escape_debug().len() > 2 {
            printable.extend(character.escape_unicode());
        } else {
            printable.push(character);
        }
    }
    printable
}

/// The printable beginning of a text.
pub(super) fn excerpt(text: &str) -> String {
    printable(&text.chars().take(MAX_EXCERPT_CHARS).collect::<String>())
}

/// Prints one line in full, because the operator's approval may rest on it.
pub(super) fn show(line: &str) {
    println!("{}", printable(line));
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
