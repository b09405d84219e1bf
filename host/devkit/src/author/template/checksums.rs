//! The record of what a release has vendored, by which `eigenshift plugin update` recognizes the author's edits.

use eigenshift_env::files::decode;
use eigenshift_types::keccak256;

/// Its first line is `release VERSION`, and each further one is `CHECKSUM PATH`.
pub const CHECKSUMS_FILE: &str = "CHECKSUMS";

/// The first 8 bytes of a text's Keccak-256 hash. Ignores line endings, which git converts, and a byte order mark.
pub fn checksum(content: &[u8]) -> String {
    let text = decode(content).map(|text| text.replace("\r\n", "\n"));
    format!("{:.16}", hex::encode(keccak256(text.as_deref().map_or(content, str::as_bytes))))
}

/// Returns the file for these pairs of path and text.
pub(super) fn text<'a>(files: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let lines = files.map(|(path, text)| format!("{} {path}\n", checksum(text.as_bytes())));
    std::iter::once(format!("release {}\n", env!("CARGO_PKG_VERSION"))).chain(lines).collect()
}
