//! The encoding of points that the precompiles of EIP-2537 use.
//!
//! Each field element has 64 bytes, and the first 16 are zero. The real part of a signature's coordinate comes first; in
//! ZCash's encoding it comes last. The identity is all zeros.

use super::points::check_length;
use super::{PublicKey, Signature};
use crate::DecodeError;

/// Length of a field element in bytes.
const ELEMENT_BYTES: usize = 48;
/// Length of a field element in bytes, with its padding.
const PADDED_BYTES: usize = 64;
const PADDING_BYTES: usize = PADDED_BYTES - ELEMENT_BYTES;

/// The top three bits of a field element's first byte. They are zero in every value below the modulus. ZCash's encoding uses them for
/// flags.
const FLAGS: u8 = 0xe0;

/// Converts a point to ZCash's encoding. For each field element of the result, `order` gives that element's index in `bytes`.
fn to_zcash<const ELEMENTS: usize>(bytes: &[u8], order: [usize; ELEMENTS]) -> Result<Vec<u8>, DecodeError> {
    check_length(bytes, ELEMENTS * PADDED_BYTES)?;
    let mut elements = Vec::with_capacity(ELEMENTS * ELEMENT_BYTES);
    for position in order {
        let padded = bytes.chunks_exact(PADDED_BYTES).nth(position).unwrap_or_default();
        let (padding, element) = padded.split_at_checked(PADDING_BYTES).ok_or(DecodeError::NotCanonical)?;
        let flags = element.first().is_none_or(|top| top & FLAGS != 0);
        if flags || padding.iter().any(|byte| *byte != 0) {
            return Err(DecodeError::NotCanonical);
        }
        elements.extend_from_slice(element);
    }
    Ok(elements)
}

/// Converts a point from ZCash's encoding. For each field element of the result, `order` gives that element's index in `elements`.
fn from_zcash<const ELEMENTS: usize, const LEN: usize>(elements: &[u8], order: [usize; ELEMENTS]) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    for (slot, position) in bytes.chunks_exact_mut(PADDED_BYTES).zip(order) {
        let element = elements.chunks_exact(ELEMENT_BYTES).nth(position).unwrap_or_default();
        for (to, from) in slot.iter_mut().skip(PADDING_BYTES).zip(element) {
            *to = *from;
        }
    }
    bytes
}

/// Implements the encoding. For each field element of one encoding, `$order` gives that element's index in the other encoding. The same
/// `$order` works in both directions, because it only ever swaps adjacent elements.
macro_rules! eip2537 {
    ($name:ident, $len:literal, $order:expr) => {
        impl $name {
            /// Length in bytes of the EIP-2537 encoding.
            pub const EIP2537_LEN: usize = $len;

            /// Decodes one operator's key or signature from EIP-2537's encoding. Refuses the identity.
            pub fn decode_eip2537(bytes: &[u8]) -> Result<Self, DecodeError> {
                let point = Self::decode_eip2537_or_identity(bytes)?;
                if point.is_identity() { Err(DecodeError::Identity) } else { Ok(point) }
            }

            /// Decodes an aggregate key or signature, which may be the identity, from EIP-2537's encoding.
            pub fn decode_eip2537_or_identity(bytes: &[u8]) -> Result<Self, DecodeError> {
                let elements = to_zcash(bytes, $order)?;
                if elements.iter().all(|byte| *byte == 0) { Ok(Self::identity()) } else { Self::decode(&elements) }
            }

            /// Encodes the point as EIP-2537 specifies.
            #[must_use]
            pub fn encode_eip2537(&self) -> [u8; Self::EIP2537_LEN] {
                // ZCash's encoding marks the identity with a flag. EIP-2537 encodes it as all zeros.
                if self.is_identity() { [0; Self::EIP2537_LEN] } else { from_zcash(&self.encode(), $order) }
            }
        }
    };
}

eip2537!(PublicKey, 128, [0, 1]);
eip2537!(Signature, 256, [1, 0, 3, 2]);
