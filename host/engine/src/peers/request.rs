//! What a request declares, and how bodies and replies are encoded.

use std::time::Duration;

use bytes::Bytes;
use eigenshift_consensus::{MAX_ASK_BYTES, Refusal};
use eigenshift_types::frame::{self, FrameError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::bodies::{Part, SettingsApproval};
use super::messages::RequestKind;
use crate::rpc::requests::RequestCode;

/// Maximum size of a settings approval. Enough for one that lists 64 publishers.
const MAX_APPROVAL_BYTES: usize = 8 * 1024;

pub(crate) trait Request: 'static {
    const KIND: RequestKind;
    /// The receiver refuses a larger body without decoding it.
    const MAX_BYTES: usize = MAX_ASK_BYTES;
    type Body: Sync + 'static;
    type BodyEncoding: Encoding<Self::Body>;
    type Reply: Send + 'static;
    type ReplyEncoding: Encoding<Self::Reply>;

    fn read(body: &[u8]) -> Result<Self::Body, Refusal> {
        if body.len() > Self::MAX_BYTES {
            return Err(RequestCode::TooLarge.refusal(format!("the request exceeds {} bytes", Self::MAX_BYTES)));
        }
        Self::BodyEncoding::decode(body).map_err(|error| RequestCode::Malformed.refusal(error))
    }
}

/// A request whose timeout does not depend on the caller.
pub(crate) trait Timed: Request {
    const TIMEOUT: Duration;
}

pub(crate) trait Encoding<T> {
    fn encode(value: &T) -> Bytes;
    fn decode(bytes: &[u8]) -> Result<T, DecodeError>;
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Canonical(#[from] FrameError),
    #[error("missing length prefix")]
    MissingLength,
}

pub(crate) enum Json {}

impl<T: Serialize + DeserializeOwned> Encoding<T> for Json {
    fn encode(value: &T) -> Bytes {
        // Whether this fails depends on the type alone, and the tests encode each one.
        serde_json::to_vec(value).unwrap_or_default().into()
    }

    fn decode(bytes: &[u8]) -> Result<T, DecodeError> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

/// MessagePack with named fields.
pub(crate) enum Canonical {}

impl<T: Serialize + DeserializeOwned> Encoding<T> for Canonical {
    fn encode(value: &T) -> Bytes {
        frame::canonical(value).into()
    }

    fn decode(bytes: &[u8]) -> Result<T, DecodeError> {
        Ok(frame::from_canonical(bytes)?)
    }
}

/// For requests without arguments. The sender writes JSON's `null` or nothing, and the receiver ignores the body.
pub(crate) enum Ignored<const IS_NULL: bool> {}
pub(crate) type Null = Ignored<true>;
pub(crate) type Empty = Ignored<false>;

impl<const IS_NULL: bool> Encoding<()> for Ignored<IS_NULL> {
    fn encode(_: &()) -> Bytes {
        Bytes::from(if IS_NULL { "null" } else { "" })
    }

    fn decode(_: &[u8]) -> Result<(), DecodeError> {
        Ok(())
    }
}

/// JSON. An invalid or oversized approval reads as `None`, so a member whose proposal this release cannot decode still
/// gets a reply.
pub(crate) enum Lenient {}

impl Encoding<Option<SettingsApproval>> for Lenient {
    fn encode(value: &Option<SettingsApproval>) -> Bytes {
        Json::encode(value)
    }

    fn decode(bytes: &[u8]) -> Result<Option<SettingsApproval>, DecodeError> {
        Ok(if bytes.len() > MAX_APPROVAL_BYTES { None } else { serde_json::from_slice(bytes).ok() })
    }
}

/// The length of the whole bundle in eight bytes, big-endian, and then the part.
pub(crate) enum Prefixed {}

impl Encoding<Part> for Prefixed {
    fn encode(part: &Part) -> Bytes {
        let mut bytes = part.length.to_be_bytes().to_vec();
        bytes.extend_from_slice(&part.bytes);
        bytes.into()
    }

    fn decode(bytes: &[u8]) -> Result<Part, DecodeError> {
        let (length, part) = bytes.split_first_chunk::<8>().ok_or(DecodeError::MissingLength)?;
        Ok(Part { length: u64::from_be_bytes(*length), bytes: part.to_vec().into() })
    }
}
