//! Encodes the values that a node writes to disk or sends to other nodes, with a version and a checksum.
//!
//! ```text
//! byte 0      version of the content
//! bytes 1-4   CRC-32 of the content, big-endian
//! bytes 5-    content: MessagePack with field names
//! ```
//! The checksum detects truncated and corrupt data. It does not authenticate the writer.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Why a frame cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The frame is shorter than a header, or longer than the reader allows.
    #[error("the frame has {len} bytes, expected 5 to {max}")]
    Length {
        /// Length of the frame, in bytes.
        len: usize,
        /// Maximum length that the reader accepts, in bytes.
        max: usize,
    },
    /// Another version of EigenShift wrote the frame.
    #[error(
        "another version of EigenShift wrote this data (format {found}, not {expected}); use that version, or upgrade"
    )]
    Version {
        /// Format version in the frame.
        found: u8,
        /// Format version that this software reads.
        expected: u8,
    },
    /// The content does not match its checksum: it is truncated or corrupt.
    #[error("the checksum does not match: the data is incomplete or damaged")]
    Checksum,
    /// The content is not an encoding of the expected type.
    #[error("the content cannot be decoded: {0}")]
    Content(#[from] rmp_serde::decode::Error),
}

/// Why a value cannot be encoded: its `Serialize` implementation failed.
#[derive(Debug, thiserror::Error)]
#[error("the value cannot be encoded: {0}")]
pub struct EncodeError(#[from] rmp_serde::encode::Error);

const HEADER_BYTES: usize = 5;
/// How deeply arrays and maps may nest. The library's default of 1,024 can overflow a thread's stack.
const MAX_DEPTH: usize = 64;

/// Encodes a value as MessagePack with field names. Equal values give equal bytes. Use this for types that users define.
///
/// # Errors
/// If the value's `Serialize` implementation fails, as it does for a path that is not UTF-8.
pub fn try_canonical<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, EncodeError> {
    Ok(rmp_serde::to_vec_named(value)?)
}

/// Like [`try_canonical`], for this project's own types, whose serialization cannot fail for any value.
///
/// Such a type must not contain a `PathBuf`, a `SystemTime`, a skipped enum variant or a fallible `Serialize` implementation.
///
/// # Panics
/// If serialization fails. That is a bug, and panicking is safer than hashing, signing or writing substitute bytes.
#[must_use]
#[allow(clippy::expect_used, reason = "a broken invariant must not become data")]
pub fn canonical<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    try_canonical(value).expect("the project's own types always serialize")
}

/// Encodes one of this project's own values and puts it into a frame.
///
/// # Panics
/// As [`canonical`] does.
#[must_use]
pub fn encode<T: Serialize + ?Sized>(version: u8, value: &T) -> Vec<u8> {
    let content = canonical(value);
    let mut bytes = Vec::with_capacity(HEADER_BYTES + content.len());
    bytes.push(version);
    bytes.extend_from_slice(&crc32fast::hash(&content).to_be_bytes());
    bytes.extend_from_slice(&content);
    bytes
}

/// Returns the version of a frame's content, so that a reader of several versions can choose the type.
#[must_use]
pub fn version(bytes: &[u8]) -> Option<u8> {
    bytes.first().copied()
}

/// Decodes the value in a frame of at most `max` bytes.
///
/// # Errors
/// Every [`FrameError`].
pub fn decode<T: DeserializeOwned>(version: u8, bytes: &[u8], max: usize) -> Result<T, FrameError> {
    if bytes.len() > max {
        return Err(FrameError::Length { len: bytes.len(), max });
    }
    let Some((header, content)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Err(FrameError::Length { len: bytes.len(), max });
    };
    let [found, checksum @ ..] = *header;
    if found != version {
        return Err(FrameError::Version { found, expected: version });
    }
    if crc32fast::hash(content) != u32::from_be_bytes(checksum) {
        return Err(FrameError::Checksum);
    }
    from_canonical(content)
}

/// Decodes the output of [`canonical`].
///
/// # Errors
/// [`FrameError::Content`] if the bytes do not encode a `T`.
pub fn from_canonical<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, FrameError> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(MAX_DEPTH);
    Ok(T::deserialize(&mut deserializer)?)
}
