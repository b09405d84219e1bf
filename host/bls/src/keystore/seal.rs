//! Seal a key file with a digest of its whole content, so that a changed file is not mistaken for a wrong password.
//!
//! The seal is at the end of the JSON field `description`, which is free text in EIP-2335. A separate field would not work: Lighthouse
//! refuses files with unknown fields (`deny_unknown_fields` on its `JsonKeystore`).
//!
//! The digest is SHA-256 of the file as compact JSON with sorted fields, without the digest's own digits. So white space and the order of
//! fields may change, but nothing else.
//!
//! The seal detects accidental corruption, not attacks: an attacker who can write the file can also seal it again. Only
//! the checksum and the public key protect against such a file.

use serde_json::Value;
use sha2::{Digest, Sha256};

use super::Damage;

const MARK: &str = "[eigenshift-seal sha256:";
const END: &str = "]";
const DIGITS: usize = 64;

/// How many bytes of [`MARK`] may be wrong in a file that still counts as sealed. Without this tolerance, a sealed file with a damaged mark
/// would pass as a file without a seal. Random text differs from the mark in at least a dozen bytes.
const MAX_DAMAGED_MARK_BYTES: usize = 3;

/// Returns the text of the file with a seal after its description.
pub(super) fn to_sealed_json(mut file: Value, description: &str) -> String {
    let gap = if description.is_empty() { "" } else { " " };
    let before = format!("{description}{gap}{MARK}");
    let digits = digest(&file, &before);
    describe(&mut file, format!("{before}{digits}{END}"));
    file.to_string()
}

/// Returns whether the file has a seal. Fails if the seal does not match the content.
pub(super) fn check(json: &[u8], file: &Value) -> Result<bool, Damage> {
    if !is_marked(json) {
        return Ok(false);
    }
    let (before, digits) = file.get("description").and_then(Value::as_str).and_then(parts).ok_or(Damage::Seal)?;
    if digest(file, before) == digits { Ok(true) } else { Err(Damage::Seal) }
}

/// Removes the seal from a description.
pub(super) fn strip(description: &str) -> &str {
    let Some((before, _)) = parts(description) else { return description };
    let before = before.strip_suffix(MARK).unwrap_or(before);
    before.strip_suffix(' ').unwrap_or(before)
}

/// Splits a sealed description after the mark: returns the text before the digits, and the digits.
fn parts(description: &str) -> Option<(&str, &str)> {
    let sealed = description.strip_suffix(END)?;
    let (before, digits) = sealed.split_at_checked(sealed.len().checked_sub(DIGITS)?)?;
    before.ends_with(MARK).then_some((before, digits))
}

/// Sets the description. Sorts the fields, so that the serialisation is canonical.
fn describe(file: &mut Value, text: String) {
    if let Value::Object(members) = file {
        members.insert("description".to_owned(), text.into());
    }
    file.sort_all_objects();
}

fn digest(file: &Value, before: &str) -> String {
    let mut open = file.clone();
    describe(&mut open, format!("{before}{END}"));
    hex::encode(Sha256::digest(open.to_string()))
}

fn is_marked(json: &[u8]) -> bool {
    json.windows(MARK.len()).any(|window| {
        let wrong = window.iter().zip(MARK.as_bytes()).filter(|(found, expected)| found != expected).count();
        wrong <= MAX_DAMAGED_MARK_BYTES
    })
}
