//! Remove secrets from text.

use std::fmt::{self, Write as _};
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD};
use zeroize::Zeroizing;

use super::{SecretValue, Values};
use crate::text::{MAX_TEXT_BYTES, clean, push};

const REDACTED: &str = "[redacted]";
/// A secret with several lines, such as a key in PEM, is also searched for line by line. Lines shorter than this are skipped, because they
/// may appear in unrelated text by chance.
const MIN_LINE_BYTES: usize = 16;

/// The secrets to redact. Empty for a plugin without secrets.
#[derive(Default)]
pub(crate) struct Redactor(pub(super) Vec<SecretValue>);

/// Encodes every byte with `write_byte`.
fn encode(bytes: &[u8], write_byte: impl Fn(&mut String, u8) -> fmt::Result) -> Vec<u8> {
    // No encoding needs more than 5 characters per byte. A reallocation would leave copies of the secret in memory.
    let mut text = String::with_capacity(bytes.len() * 5);
    for byte in bytes {
        // Writing to a string does not fail.
        let _ = write_byte(&mut text, *byte);
    }
    text.into_bytes()
}

/// Returns the value in its usual encodings.
fn encodings(value: &[u8]) -> Vec<Vec<u8>> {
    let mut forms = vec![
        value.to_vec(),
        hex::encode(value).into_bytes(),
        hex::encode_upper(value).into_bytes(),
        BASE64_STANDARD_NO_PAD.encode(value).into_bytes(),
        BASE64_URL_SAFE_NO_PAD.encode(value).into_bytes(),
        // Percent-encoded, as in URLs.
        encode(value, |text, byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => text.write_char(char::from(byte)),
            _ => write!(text, "%{byte:02X}"),
        }),
    ];
    // As Rust prints a list of bytes.
    let mut list = encode(value, |text, byte| write!(text, "{byte}, "));
    list.truncate(list.len().saturating_sub(2));
    forms.push(list);
    if let Ok(text) = std::str::from_utf8(value) {
        forms.push(text.escape_debug().to_string().into_bytes());
    }
    forms.extend(value.split(|byte| *byte == b'\n').filter(|line| line.len() >= MIN_LINE_BYTES).map(<[u8]>::to_vec));
    forms
}

/// Returns the byte patterns that give these values away, longest first.
pub(super) fn needles(values: &[Zeroizing<Vec<u8>>]) -> Vec<Zeroizing<Vec<u8>>> {
    let mut needles: Vec<_> = values.iter().flat_map(|value| encodings(value)).map(Zeroizing::new).collect();
    needles.sort_unstable_by(|one, other| other.len().cmp(&one.len()).then_with(|| one.cmp(other)));
    needles.dedup();
    needles
}

/// The length of the longest pattern with which `bytes` begin.
fn longest_match(secrets: &[Arc<Values>], bytes: &[u8]) -> Option<usize> {
    let found = secrets.iter().filter_map(|secret| secret.needles.iter().find(|needle| bytes.starts_with(needle)));
    found.map(|needle| needle.len()).max()
}

impl Redactor {
    #[cfg(test)]
    pub(crate) fn new<'a>(values: impl Iterator<Item = &'a [u8]>) -> Self {
        Self(values.map(|value| SecretValue::of_any_length(Zeroizing::new(value.to_vec()))).collect())
    }

    fn values(&self) -> Vec<Arc<Values>> {
        self.0.iter().map(SecretValue::values).collect()
    }

    /// Redacts secrets in a guest's text, escapes control characters, and truncates the text to `max` bytes. Redaction
    /// comes first, because truncation could leave a partial secret that no longer matches.
    pub(crate) fn clean(&self, text: &str, max: usize) -> String {
        if self.0.is_empty() {
            return clean(text, max);
        }
        let mut cleaned = String::with_capacity(text.len().min(max));
        let mut redacted_until = 0;
        let secrets = self.values();
        for (at, c) in text.char_indices() {
            if at < redacted_until {
                continue;
            }
            let rest = text.as_bytes().get(at..).unwrap_or_default();
            if let Some(length) = longest_match(&secrets, rest) {
                redacted_until = at + length;
                if cleaned.len() + REDACTED.len() > max {
                    break;
                }
                cleaned.push_str(REDACTED);
            } else if !push(&mut cleaned, c, max) {
                break;
            }
        }
        cleaned
    }

    pub(crate) fn has_secrets(&self) -> bool {
        !self.0.is_empty()
    }

    /// Whether the bytes contain a secret in one of its usual encodings. The search is naive, so keep them short.
    pub(crate) fn finds_secret(&self, bytes: &[u8]) -> bool {
        let mut suffixes = (0..bytes.len()).filter_map(|at| bytes.get(at..));
        let secrets = self.values();
        suffixes.any(|rest| longest_match(&secrets, rest).is_some())
    }

    /// Like [`Redactor::clean`], with the default length limit.
    pub(crate) fn text(&self, text: &str) -> String {
        self.clean(text, MAX_TEXT_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redactor(values: &[&str]) -> Redactor {
        Redactor::new(values.iter().map(|value| value.as_bytes()))
    }

    #[test]
    fn a_secret_is_removed_in_every_usual_encoding() {
        let secret = "k3y+\"with\" /signs";
        let redactor = redactor(&[secret]);
        let bytes = secret.as_bytes();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        for (form, left) in [
            (secret.to_owned(), "[redacted]"),
            (hex.clone(), "[redacted]"),
            (hex.to_uppercase(), "[redacted]"),
            ("azN5KyJ3aXRoIiAvc2lnbnM=".to_owned(), "[redacted]="),
            ("k3y%2B%22with%22%20%2Fsigns".to_owned(), "[redacted]"),
            (format!("{bytes:?}"), "[[redacted]]"),
            (format!("{secret:?}"), "\"[redacted]\""),
            (format!("a{secret}{secret}b"), "a[redacted][redacted]b"),
        ] {
            assert_eq!(redactor.text(&form), left, "{form}");
        }
        assert_eq!(redactor.text("k3y+\"with\" /sign"), "k3y+\"with\" /sign", "all of it or none");
    }

    #[test]
    fn a_replaced_secret_reaches_its_holders_and_both_values_are_redacted() {
        let value = |text: &str| SecretValue::new(text.as_bytes().to_vec()).unwrap();
        let secret = value("first-key");
        let redactor = Redactor(vec![secret.clone()]);
        assert!(secret.replace(&value("second-key")) && !secret.replace(&value("second-key")));
        assert_eq!(redactor.0[0].reveal(), b"second-key");
        assert_eq!(redactor.text("first-key second-key"), "[redacted] [redacted]");
        assert!(redactor.finds_secret(b"?first-key") && redactor.finds_secret(b"?second-key"));
        assert!(secret.is_shared());
        drop(redactor);
        assert!(!secret.is_shared());
    }

    #[test]
    fn a_secret_is_found_in_both_alphabets_of_base64() {
        let redactor = Redactor::new([&b"\xfb\xff\xfe\xfb\xff\xfe\xfb\xff"[..]].into_iter());
        assert_eq!(redactor.text("+//++//++/8="), "[redacted]=");
        assert_eq!(redactor.text("-__--__--_8"), "[redacted]");
    }

    #[test]
    fn a_shortened_text_contains_no_part_of_a_secret() {
        let redactor = redactor(&["0123456789abcdef"]);
        for before in 0..30 {
            let text = format!("{}0123456789abcdef tail", "x".repeat(before));
            let cleaned = redactor.clean(&text, 24);
            assert!(cleaned.len() <= 24 && !cleaned.contains("012"), "{cleaned}");
        }
    }

    #[test]
    fn the_longest_match_is_removed_and_so_are_single_lines() {
        let redactor = redactor(&["password", "password-of-root", "-----BEGIN-----\nMIIEvQIBADANBgkq\n-----END-----"]);
        assert_eq!(redactor.text("password-of-root"), "[redacted]");
        assert_eq!(redactor.text("read MIIEvQIBADANBgkq here"), "read [redacted] here");
    }

    #[test]
    fn without_secrets_only_control_characters_change() {
        let redactor = Redactor::default();
        assert_eq!(redactor.text("a\nb"), "a\\u{a}b");
    }

    #[test]
    fn a_long_text_is_shortened() {
        let text = "y".repeat(4 * MAX_TEXT_BYTES);
        assert_eq!(redactor(&["0123456789abcdef"]).text(&text).len(), MAX_TEXT_BYTES);
    }

    #[test]
    #[ignore = "compares times: `cargo xtask bench timing`"]
    fn timing_a_long_text_is_read_only_as_far_as_it_is_shown() {
        let redactor = redactor(&["0123456789abcdef"]);
        let text = "y".repeat(64 * 1024 * 1024);
        let start = std::time::Instant::now();
        assert_eq!(redactor.text(&text).len(), MAX_TEXT_BYTES);
        eigenshift_testing::targets::report("redacting 64 MiB", start.elapsed(), std::time::Duration::from_secs(1));
    }
}
