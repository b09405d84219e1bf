//! The encoding of points that the precompiles of EIP-2537 use.
//!
//! Each field element has 64 bytes, and the first 16 are zero. The real part of a signature's coordinate comes first; in
//! ZCash's encoding it comes last. The identity is all zeros.

use super::points::length;
use super::{PublicKey, Signature};
use crate::DecodeError;

/// Length of a field element in bytes.
const NUMBER: usize = 48;
/// Length of a field element in bytes, with its padding.
const PADDED: usize = 64;
const PADDING: usize = PADDED - NUMBER;

/// The top three bits of a number's first byte. They are zero in every number below the modulus. ZCash's encoding uses
/// them for flags.
const FLAGS: u8 = 0xe0;

/// Converts a point to ZCash's encoding. For each number of the result, `order` has its position in `bytes`.
fn unpadded<const NUMBERS: usize>(bytes: &[u8], order: [usize; NUMBERS]) -> Result<Vec<u8>, DecodeError> {
    length(bytes, NUMBERS * PADDED)?;
    let mut numbers = Vec::with_capacity(NUMBERS * NUMBER);
    for position in order {
        let padded = bytes.chunks_exact(PADDED).nth(position).unwrap_or_default();
        let (padding, number) = padded.split_at_checked(PADDING).ok_or(DecodeError::NotCanonical)?;
        let flags = number.first().is_none_or(|top| top & FLAGS != 0);
        if flags || padding.iter().any(|byte| *byte != 0) {
            return Err(DecodeError::NotCanonical);
        }
        numbers.extend_from_slice(number);
    }
    Ok(numbers)
}

/// Converts a point from ZCash's encoding. For each number of the result, `order` has its position in `numbers`.
fn padded<const NUMBERS: usize, const LEN: usize>(numbers: &[u8], order: [usize; NUMBERS]) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    for (slot, position) in bytes.chunks_exact_mut(PADDED).zip(order) {
        let number = numbers.chunks_exact(NUMBER).nth(position).unwrap_or_default();
        for (to, from) in slot.iter_mut().skip(PADDING).zip(number) {
            *to = *from;
        }
    }
    bytes
}

/// Implements the encoding. For each number of one encoding, `$order` has its position in the other. The same `$order`
/// works in both directions, because it at most swaps neighbours.
macro_rules! eip2537 {
    ($name:ident, $len:literal, $order:expr) => {
        impl $name {
            /// Bytes of EIP-2537's encoding.
            pub const EIP2537_LEN: usize = $len;

            /// Decodes one operator's key or signature from EIP-2537's encoding. Refuses the identity.
            pub fn decode_eip2537(bytes: &[u8]) -> Result<Self, DecodeError> {
                let point = Self::decode_eip2537_or_identity(bytes)?;
                if point.is_identity() { Err(DecodeError::Identity) } else { Ok(point) }
            }

            /// Decodes a sum of keys or signatures, which may be the identity, from EIP-2537's encoding.
            pub fn decode_eip2537_or_identity(bytes: &[u8]) -> Result<Self, DecodeError> {
                let numbers = unpadded(bytes, $order)?;
                if numbers.iter().all(|byte| *byte == 0) { Ok(Self::identity()) } else { Self::decode(&numbers) }
            }

            /// Encodes the point as EIP-2537 specifies.
            #[must_use]
            pub fn encode_eip2537(&self) -> [u8; Self::EIP2537_LEN] {
                // ZCash's encoding marks the identity with a flag. Here it is all zeros.
                if self.is_identity() { [0; Self::EIP2537_LEN] } else { padded(&self.encode(), $order) }
            }
        }
    };
}

eip2537!(PublicKey, 128, [0, 1]);
eip2537!(Signature, 256, [1, 0, 3, 2]);
