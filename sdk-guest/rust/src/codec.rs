//! Encode the AVS's own types as bytes for the host.
//!
//! Choose one of two codecs for each type: [`abi_payload!`](crate::abi_payload) for types of [`sol!`](crate::sol), with
//! the same bytes as `abi.encode` in a contract, or [`json_payload!`](crate::json_payload) for serde types. `()` has no
//! bytes, and `Vec<u8>` is used as it is. [`Text`] suits an observation that is one number.
//!
//! ```
//! use eigenshift_guest::{Payload, codec::DecodeError, json_payload};
//!
//! #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
//! struct Price {
//!     cents: u64,
//! }
//! json_payload!(Price);
//!
//! assert_eq!(Price { cents: 108 }.encode(), br#"{"cents":108}"#);
//!
//! // A request may contain spaces. A response may not, because it must have exactly one encoding.
//! let spaced = br#"{ "cents": 108 }"#;
//! assert_eq!(Price::decode(spaced), Ok(Price { cents: 108 }));
//! assert_eq!(Price::decode_canonical(spaced), Err(DecodeError::NonCanonical));
//! ```

use std::fmt;
use std::str::FromStr;

#[doc(hidden)]
pub use serde_json as json;

/// A type that the host carries as bytes. Equal values must have equal bytes.
pub trait Payload: Sized {
    /// Encodes the value. This is its canonical encoding.
    fn encode(&self) -> Vec<u8>;

    /// Decodes a value. It may also accept encodings that [`encode`](Self::encode) does not produce.
    fn decode(bytes: &[u8]) -> Result<Self, Malformed>;

    /// Decodes a value and refuses every encoding except the canonical one. Responses must be decoded this way.
    /// Otherwise one response could have several encodings with different digests.
    fn decode_canonical(bytes: &[u8]) -> Result<Self, DecodeError> {
        let value = Self::decode(bytes).map_err(DecodeError::Malformed)?;
        if value.encode() == bytes { Ok(value) } else { Err(DecodeError::NonCanonical) }
    }
}

/// The bytes cannot be decoded. The text says why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(String);

impl Malformed {
    /// Creates the error with a human-readable reason.
    pub fn new(reason: impl fmt::Display) -> Self {
        Self(reason.to_string())
    }

    #[doc(hidden)]
    #[must_use]
    pub fn of_json(name: &str, error: &json::Error) -> Self {
        let message = error.to_string();
        // Only the messages about fields are shown: the others name Rust types.
        let why = if message.starts_with("missing field") || message.starts_with("unknown field") {
            message
        } else {
            let what = if error.is_data() { "a value has the wrong type or is out of range" } else { "invalid JSON" };
            format!("{what} at line {} column {}", error.line(), error.column())
        };
        Self(format!("expected {name} in JSON: {why}"))
    }
}

/// Why [`Payload::decode_canonical`] fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes do not encode a value of the type.
    #[error("not decodable: {0}")]
    Malformed(Malformed),
    /// The bytes can be decoded, but they are not the value's canonical encoding.
    #[error("not in its canonical encoding")]
    NonCanonical,
}

impl Payload for () {
    fn encode(&self) -> Vec<u8> {
        Vec::new()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        if bytes.is_empty() { Ok(()) } else { Err(Malformed::new("no bytes expected")) }
    }
}

impl Payload for Vec<u8> {
    fn encode(&self) -> Vec<u8> {
        self.clone()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        Ok(bytes.to_vec())
    }
}

/// A value that is encoded as text, so that each operator's observation is human-readable.
///
/// ```
/// use eigenshift_guest::{Payload, codec::Text};
///
/// assert_eq!(Text(-31_i16).encode(), b"-31");
/// assert_eq!(Text::<i16>::decode(b"215\n"), Ok(Text(215)));
/// for text in ["215\n", "007", "+7", "-0", "32768", "warm"] {
///     assert!(Text::<i16>::decode_canonical(text.as_bytes()).is_err());
/// }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text<T>(pub T);

impl<T> Payload for Text<T>
where
    T: fmt::Display + FromStr,
    T::Err: fmt::Display,
{
    fn encode(&self) -> Vec<u8> {
        self.0.to_string().into_bytes()
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let text = std::str::from_utf8(bytes).map_err(Malformed::new)?;
        // Surrounding whitespace is part of a string, but not of a number.
        text.parse::<T>().or_else(|_| text.trim().parse::<T>()).map(Self).map_err(Malformed::new)
    }
}

/// Encodes types of [`sol!`](crate::sol) in the Solidity ABI: `abi_payload!(Request, Response)`. The bytes are those of
/// `abi.encode(value)`, so a contract computes their hash as `keccak256(abi.encode(value))`.
#[macro_export]
macro_rules! abi_payload {
    ($($type:ty),+ $(,)?) => {$(
        impl $crate::Payload for $type {
            fn encode(&self) -> ::std::vec::Vec<u8> {
                $crate::alloy_sol_types::SolValue::abi_encode(self)
            }

            fn decode(bytes: &[u8]) -> ::std::result::Result<Self, $crate::codec::Malformed> {
                <Self as $crate::alloy_sol_types::SolValue>::abi_decode_validate(bytes).map_err(|_| {
                    $crate::codec::Malformed::new(::std::concat!("expected abi.encode of ", ::std::stringify!($type)))
                })
            }
        }
    )+};
}

/// Encodes serde types in JSON: `json_payload!(Request, Response)`. The canonical encoding has no spaces, and the
/// fields are in the order of their declaration. In responses, use `BTreeMap` instead of `HashMap`, and integers or
/// strings instead of floating-point numbers: their encoding must be equal on every operator.
#[macro_export]
macro_rules! json_payload {
    ($($type:ty),+ $(,)?) => {$(
        impl $crate::Payload for $type {
            fn encode(&self) -> ::std::vec::Vec<u8> {
                // Fails only for a map whose keys are not strings, or when a hand-written `Serialize` fails.
                $crate::codec::json::to_vec(self).unwrap_or_default()
            }

            fn decode(bytes: &[u8]) -> ::std::result::Result<Self, $crate::codec::Malformed> {
                $crate::codec::json::from_slice(bytes)
                    .map_err(|error| $crate::codec::Malformed::of_json(::std::stringify!($type), &error))
            }
        }
    )+};
}
