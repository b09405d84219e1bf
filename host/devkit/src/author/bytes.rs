//! Bytes in `tasks.toml` and on the command line.

use eigenshift_types::Bytes;
use eigenshift_types::text::is_unsafe;
use serde::{Deserialize, Deserializer, de};
use toml_edit::{Item, value};

/// Bytes written as text, or as 0x-prefixed hex.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TextOrHex(pub Bytes);

impl TextOrHex {
    /// Returns a TOML string: text, such as JSON on several lines, if the bytes are readable; otherwise hexadecimal.
    pub(super) fn to_item(&self) -> Item {
        let is_readable = |letter: char| !is_unsafe(letter) || matches!(letter, '\n' | '\r' | '\t');
        match std::str::from_utf8(&self.0) {
            Ok(text) if !text.is_empty() && !text.starts_with("0x") && text.chars().all(is_readable) => value(text),
            _ => value(self.0.to_string()),
        }
    }

    /// Returns one line for display: text if the bytes are plain ASCII, otherwise hexadecimal.
    pub fn to_text(&self) -> String {
        match std::str::from_utf8(&self.0) {
            Ok(text) if !text.is_empty() && !text.starts_with("0x") && text.bytes().all(readable) => text.to_owned(),
            _ => self.0.to_string(),
        }
    }
}

/// Whether a TOML string may contain this character without an escape.
const fn readable(byte: u8) -> bool {
    (byte.is_ascii_graphic() || byte == b' ') && byte != b'"' && byte != b'\\'
}

/// Text that starts with `0x`, but is not hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} begins with 0x: write two digits from 0 to f for each byte")]
pub struct InvalidHex {
    text: String,
}

impl std::str::FromStr for TextOrHex {
    type Err = InvalidHex;

    fn from_str(text: &str) -> Result<Self, InvalidHex> {
        let Some(digits) = text.strip_prefix("0x") else { return Ok(Self(Bytes::copy_from_slice(text.as_bytes()))) };
        let bytes = hex::decode(digits).map_err(|_| InvalidHex { text: text.to_owned() })?;
        Ok(Self(bytes.into()))
    }
}

impl<'de> Deserialize<'de> for TextOrHex {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(bytes: &[u8]) -> String {
        toml_edit::Table::from_iter([("x", TextOrHex(Bytes::copy_from_slice(bytes)).to_item())]).to_string()
    }

    #[test]
    fn written_bytes_are_read_back_unchanged() {
        for bytes in [&b""[..], b"0", b"EUR/USD", b"0x12", b"\"", b"a\\n", b"\n", b"'\"\r\n\t", b"\0", &[0xff; 3]] {
            let file: toml::Table = written(bytes).parse().unwrap();
            let read = file["x"].as_str().unwrap().parse();
            assert_eq!(read, Ok(TextOrHex(Bytes::copy_from_slice(bytes))), "{bytes:?}");
        }
    }

    #[test]
    fn json_is_written_as_it_reads() {
        for json in [r#"{"city":"Zürich"}"#, "{\n  \"tenths\": 215\n}\n"] {
            assert!(written(json.as_bytes()).contains(json), "{}", written(json.as_bytes()));
        }
    }
}
