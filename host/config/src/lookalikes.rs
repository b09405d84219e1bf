//! Characters that look like ASCII or are invisible. They get pasted in from web pages, chats and word processors.

use std::fmt;

#[derive(Clone, Copy, Debug)]
pub struct Lookalike {
    character: char,
    name: &'static str,
    /// The ASCII text that it stands for. Empty for an invisible character.
    plain: &'static str,
}

impl Lookalike {
    fn of(character: char) -> Option<Self> {
        let (name, plain) = match character {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a non-breaking space", " "),
            '\u{2018}' | '\u{2019}' | '\u{201a}' => ("a typographic quote", "'"),
            '\u{201c}' | '\u{201d}' | '\u{201e}' | '\u{ab}' | '\u{bb}' => ("a typographic quote", "\""),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "-"),
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}' => {
                ("an invisible character", "")
            }
            _ if character.is_whitespace() && !character.is_ascii() => ("a typographic space", " "),
            _ => return None,
        };
        Some(Self { character, name, plain })
    }

    /// Returns the first lookalike in a line, with its 1-based column.
    pub fn find(line: &str) -> Option<(usize, Self)> {
        line.chars().enumerate().find_map(|(index, character)| Some((index + 1, Self::of(character)?)))
    }
}

/// Describes the character, and says what to replace it with.
impl fmt::Display for Lookalike {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (U+{:04X}): ", self.name, u32::from(self.character))?;
        match self.plain {
            "" => f.write_str("delete it"),
            " " => f.write_str("replace it with a plain space"),
            plain => write!(f, "replace it with {plain}"),
        }
    }
}

/// Replaces each lookalike with its ASCII equivalent.
pub fn replace_with_ascii(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for character in text.chars() {
        match Lookalike::of(character) {
            Some(lookalike) => plain.push_str(lookalike.plain),
            None => plain.push(character),
        }
    }
    plain
}
