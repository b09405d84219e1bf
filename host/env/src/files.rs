//! Reads a user's files with a size limit, decodes their text, and keeps secrets in memory that is zeroised on drop.

use std::fmt::Display;
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use encoding_rs::{DecoderResult, UTF_8};
use zeroize::Zeroizing;

/// A file is missing, unreadable or has invalid content.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {why}", path = path.display())]
pub struct FileError {
    path: PathBuf,
    why: String,
}

/// Creates a [`FileError`] for the file at `path`.
pub fn file_error(path: &Path, why: impl Display) -> FileError {
    FileError { path: path.to_owned(), why: why.to_string() }
}

/// Creates the error for a file that cannot be opened or read, with a hint for the common causes.
#[must_use]
pub fn file_io_error(path: &Path, error: &io::Error) -> FileError {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => {
            file_error(path, "there is no such file or folder: check the path")
        }
        ErrorKind::IsADirectory => file_error(path, "this is a folder: specify a file"),
        ErrorKind::AlreadyExists => file_error(path, "this file already exists: choose another name"),
        ErrorKind::PermissionDenied => file_error(path, "permission denied: check its owner and permissions"),
        _ => file_error(path, error),
    }
}

/// Reads at most `max` bytes, and fails on a longer file. Does not rely on the file's reported size, because a device such as `/dev/zero`
/// has no size.
fn read(source: std::fs::File, path: &Path, max: u64, into: &mut Vec<u8>) -> Result<(), FileError> {
    source.take(max + 1).read_to_end(into).map_err(|error| file_io_error(path, &error))?;
    if into.len() as u64 > max {
        return Err(file_error(path, format!("the file is too long: at most {max} bytes are allowed")));
    }
    Ok(())
}

pub fn read_bounded(path: &Path, max: u64) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    read(std::fs::File::open(path).map_err(|error| file_io_error(path, &error))?, path, max, &mut bytes)?;
    Ok(bytes)
}

/// Why bytes are not text. It never quotes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("line {0}: the text is not valid UTF-8: save the file as UTF-8")]
    Malformed(usize),
    #[error("line {0} has a zero byte, as UTF-16 without a byte order mark has: save the file as UTF-8")]
    ZeroByte(usize),
}

/// Decodes UTF-8, or the encoding that a byte order mark names. The text may be a secret: it is never copied.
pub fn decode(bytes: &[u8]) -> Result<Zeroizing<String>, NotText> {
    let mut decoder = UTF_8.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len()).unwrap_or_default();
    let mut text = Zeroizing::new(String::with_capacity(capacity));
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    let line_after = |start: &str| start.matches('\n').count() + 1;
    match text.split_once('\0') {
        Some((start, _)) => Err(NotText::ZeroByte(line_after(start))),
        None if result == DecoderResult::InputEmpty => Ok(text),
        None => Err(NotText::Malformed(line_after(&text))),
    }
}

/// Reads a text file, and [decodes](decode) it.
pub fn read_text(path: &Path, max: u64) -> Result<String, FileError> {
    let mut text = decode(&read_bounded(path, max)?).map_err(|why| file_error(path, why))?;
    Ok(std::mem::take(&mut text))
}

/// Like [`read_text`], for a secret. Logs a warning if the file is world-readable.
pub fn read_private_text(path: &Path, max: u64) -> Result<Zeroizing<String>, FileError> {
    decode(&read_private(path, max)?).map_err(|why| file_error(path, why))
}

/// Decodes a file that may be binary, such as a secret. Random bytes can begin with the mark of UTF-16, but do not decode to ASCII.
#[must_use]
pub fn decode_secret(bytes: &[u8]) -> Zeroizing<Vec<u8>> {
    let text = decode(bytes).ok().filter(|text| text.is_ascii());
    let unmarked = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    Zeroizing::new(text.as_ref().map_or(unmarked, |text| text.as_bytes()).to_vec())
}

/// Whether a file with this mode is world-readable.
const fn is_world_readable(mode: u32) -> bool {
    mode & 0o004 != 0
}

/// Returns a warning that suggests a `chmod` command if a secret's file is world-readable.
pub fn world_readable_warning(path: &Path) -> Option<String> {
    let is_exposed = std::fs::metadata(path).is_ok_and(|metadata| is_world_readable(metadata.permissions().mode()));
    let path = path.display();
    is_exposed.then(|| format!("every user of this machine can read the secret in {path}: chmod 600 {path}"))
}

/// Logs a warning if a secret's file is world-readable.
pub fn warn_if_world_readable(path: &Path) {
    if let Some(warning) = world_readable_warning(path) {
        tracing::warn!("{warning}");
    }
}

/// Reads a secret. Logs a warning if the file is world-readable.
pub fn read_private(path: &Path, max: u64) -> Result<Zeroizing<Vec<u8>>, FileError> {
    warn_if_world_readable(path);
    read_zeroizing(path, max)
}

/// Reads a file into memory that is zeroised on drop.
pub fn read_zeroizing(path: &Path, max: u64) -> Result<Zeroizing<Vec<u8>>, FileError> {
    // The vector must not reallocate: the old buffer would keep a copy of the secret. `read_to_end` needs some spare
    // capacity to detect the end of the file.
    let capacity = usize::try_from(max).unwrap_or(0).saturating_add(64);
    let mut bytes = Zeroizing::new(Vec::with_capacity(capacity));
    read(std::fs::File::open(path).map_err(|error| file_io_error(path, &error))?, path, max, &mut bytes)?;
    Ok(bytes)
}

/// Writes a new text file that only its owner can read. Adds a line break at the end. Fails if the file exists.
pub fn create_private(path: &Path, text: &str) -> io::Result<()> {
    let mut output = std::fs::File::options().write(true).create_new(true).mode(0o600).open(path)?;
    let written =
        output.write_all(text.as_bytes()).and_then(|()| output.write_all(b"\n")).and_then(|()| output.sync_all());
    if written.is_err() {
        // A partial file would make the next attempt fail.
        let _ = std::fs::remove_file(path);
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_in_each_encoding_that_editors_use() {
        let text = "price = \"1 \u{20ac}\"\r\n";
        let wide =
            |unit: fn(u16) -> [u8; 2]| ["\u{feff}", text].concat().encode_utf16().flat_map(unit).collect::<Vec<u8>>();
        let marked = ["\u{feff}", text].concat().into_bytes();
        for bytes in [text.as_bytes().to_vec(), marked, wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
            assert_eq!(decode(&bytes).unwrap().as_str(), text, "{bytes:?}");
        }
        let errors = [&b"\xff\xfe1"[..], b"a\n\xff", b"a\0b\0"].map(|bytes| decode(bytes).unwrap_err());
        assert_eq!(errors, [NotText::Malformed(1), NotText::Malformed(2), NotText::ZeroByte(1)]);
    }

    #[test]
    fn a_secret_loses_its_byte_order_mark_and_binary_content_stays() {
        assert_eq!(*decode_secret(b"\xff\xfek\0e\0y\0"), b"key");
        assert_eq!(*decode_secret("\u{feff}clé".as_bytes()), "clé".as_bytes());
        assert_eq!(*decode_secret(b"\xef\xbb\xbfcl\xe9"), b"cl\xe9");
        for binary in [&b"\xff\xfe\x93\x41\x07\x62"[..], b"\x00\x01", b"\x80"] {
            assert_eq!(*decode_secret(binary), binary);
        }
    }

    #[test]
    fn a_text_in_another_encoding_is_refused_with_its_line() {
        let latin1 = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(latin1.path(), b"a = 1\nb =\xa02\n").unwrap();
        let message = read_text(latin1.path(), 100).unwrap_err().to_string();
        assert!(message.contains(": line 2: "), "{message}");
    }

    #[test]
    fn a_world_readable_secret_counts_as_exposed() {
        assert!(is_world_readable(0o100_644) && is_world_readable(0o100_004));
        assert!(!is_world_readable(0o100_600) && !is_world_readable(0o100_640));
    }
}
