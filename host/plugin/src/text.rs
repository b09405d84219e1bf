//! Make text from guests safe for logs and error messages.

use eigenshift_types::Printable;

/// Maximum length of guest text that the host keeps: errors, reasons, log lines.
pub(crate) const MAX_TEXT_BYTES: usize = 1024;

/// Escapes control characters and truncates the text to `max` bytes.
pub(crate) fn clean(text: &str, max: usize) -> String {
    let mut clean = String::with_capacity(text.len().min(max));
    for c in text.chars() {
        if !push(&mut clean, c, max) {
            break;
        }
    }
    clean
}

/// Appends one character, escaped if necessary. Returns false and appends nothing if the text would exceed `max` bytes.
pub(crate) fn push(clean: &mut String, c: char, max: usize) -> bool {
    let before = clean.len();
    Printable::Escaped.push(clean, c);
    if clean.len() <= max {
        return true;
    }
    clean.truncate(before);
    false
}

/// Returns the text of a wasmtime error. It is escaped and truncated, because a backtrace contains function names from the guest.
pub(crate) fn engine_error(error: &wasmtime::Error) -> String {
    clean(&format!("{error:#}"), MAX_TEXT_BYTES)
}

#[cfg(test)]
mod tests {
    use super::clean;

    #[test]
    fn control_characters_are_escaped_and_the_length_holds() {
        assert_eq!(clean("a\nb\u{1b}[31m", 100), "a\\u{a}b\\u{1b}[31m");
        assert_eq!(clean("x\u{202e}y", 100), "x\\u{202e}y");
        assert_eq!(clean("ääää", 5), "ää");
        assert_eq!(clean("abc\n", 5), "abc", "an escape is not cut in two");
    }
}
