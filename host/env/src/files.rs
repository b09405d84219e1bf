//! Read files with a size limit, and read secrets into memory that is zeroised on drop.

use std::fmt::Display;
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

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

/// Reads a text file that an editor may have saved as UTF-16, or with a byte order mark.
pub fn read_text(path: &Path, max: u64) -> Result<String, FileError> {
    let bytes = read_bounded(path, max)?;
    decode_text(&bytes).ok_or_else(|| file_error(path, not_utf8(&bytes)))
}

/// Returns an error message with the line number of the first invalid UTF-8 sequence, and a hint. The message never quotes the content.
#[must_use]
pub fn not_utf8(bytes: &[u8]) -> String {
    if is_utf16(bytes) {
        return "the file is in UTF-16: save it in UTF-8".to_owned();
    }
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    format!("line {}: the text is not valid UTF-8: save the file as UTF-8", valid.matches('\n').count() + 1)
}

/// Whether the bytes are UTF-16 text, as written by Windows PowerShell's `>`. Text without a byte order mark is detected only if it begins
/// with ASCII characters.
#[must_use]
pub fn is_utf16(bytes: &[u8]) -> bool {
    matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [1..=127, 0, 1..=127, 0, ..] | [0, 1..=127, 0, 1..=127, ..])
}

fn decode_text(bytes: &[u8]) -> Option<String> {
    let units = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = rest.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
        odd.is_empty().then(|| String::from_utf16(&units).ok())?
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => units(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => units(rest, u16::from_be_bytes),
        _ => std::str::from_utf8(without_bom(bytes)).map(str::to_owned).ok(),
    }
}

/// Removes the byte order mark that some editors put at the start of a UTF-8 file.
#[must_use]
pub fn without_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)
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
            assert_eq!(decode_text(&bytes).as_deref(), Some(text), "{bytes:?}");
        }
        assert_eq!([&b"\xff\xfe1"[..], b"\xff"].map(decode_text), [None, None]);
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
