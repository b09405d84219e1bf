//! Makes the text of a plugin, a member, an endpoint or a registry safe for logs and terminals.

/// Whether a character can start a line, control a terminal or reorder text. Unicode counts neither the line separators nor the
/// bidirectional controls as control characters.
#[must_use]
pub fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes everything but ASCII in a JSON document, which keeps its value. JSON allows most [unsafe](is_unsafe) characters in strings.
#[must_use]
pub fn ascii_json(json: &str) -> String {
    let mut ascii = String::with_capacity(json.len());
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ ..=b'~') => ascii.push(byte.into()),
            _ => ascii += &format!("\\u{unit:04x}"),
        }
    }
    ascii
}

/// A form of text that has no [unsafe](is_unsafe) character.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Printable {
    /// A space replaces each unsafe character, so the text does not grow.
    Blanked,
    /// Unsafe characters are written as `\u{..}`.
    Escaped,
    /// Invisible and combining characters are escaped too.
    Revealed,
    /// Everything but printable ASCII is escaped, so that nothing can pass for another name.
    Ascii,
}

impl Printable {
    /// Appends one character in this form.
    pub fn push(self, text: &mut String, character: char) {
        let is_replaced = is_unsafe(character)
            || match self {
                Self::Blanked | Self::Escaped => false,
                // `escape_debug` writes quotes and backslashes as two characters, and everything invisible as `\u{..}`.
                Self::Revealed => character.escape_debug().len() > 2,
                Self::Ascii => !character.is_ascii(),
            };
        match self {
            _ if !is_replaced => text.push(character),
            Self::Blanked => text.push(' '),
            _ => text.extend(character.escape_unicode()),
        }
    }

    /// Converts all of a text.
    #[must_use]
    pub fn of(self, text: &str) -> String {
        self.prefix(text, usize::MAX)
    }

    /// Converts the first `max_chars` characters.
    #[must_use]
    pub fn prefix(self, text: &str, max_chars: usize) -> String {
        let mut printable = String::with_capacity(text.len().min(max_chars));
        text.chars().take(max_chars).for_each(|character| self.push(&mut printable, character));
        printable
    }

    /// Like [`Self::prefix`], and ends a text that was cut with `...`.
    #[must_use]
    pub fn excerpt(self, text: &str, max_chars: usize) -> String {
        self.prefix(text, max_chars) + if text.chars().nth(max_chars).is_some() { "..." } else { "" }
    }
}
