//! Why decoding a point or a secret key failed.

/// Why decoding a point or a secret key failed. No variant carries the bytes, because they may be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("the encoding has {expected} bytes, not {found}: check whether the sender compresses its points")]
    Length { expected: usize, found: usize },
    /// A coordinate is not below the field's modulus, or unused bits are set. Accepting it would give one point several
    /// encodings.
    #[error("the bytes are not the canonical encoding of a point: reduce each coordinate and clear unused bits")]
    NotCanonical,
    #[error("the coordinates are not a point of the curve: check their order")]
    NotOnCurve,
    /// The point is on the curve but outside the prime-order group. Such points can make invalid signatures verify.
    #[error("the point is outside the prime-order group: reject it")]
    NotInSubgroup,
    /// The identity is never a valid key or signature.
    #[error("the point is the identity, which is neither a key nor a signature: reject it")]
    Identity,
    #[error("a secret key has 64 hexadecimal digits, with or without 0x")]
    NotHex,
    /// The number is zero, or not below the group order.
    #[error("a secret key is a number from 1 to the group order minus 1: generate a new one")]
    SecretOutOfRange,
    #[error("expected {expected} bytes, found {found}: an ECDSA key has 20 bytes, and each signature has 65")]
    EcdsaLength { expected: usize, found: usize },
    /// Anyone can turn a valid signature into one with a high `s`.
    #[error("the ECDSA signature is malleable or out of range: send it with a low s (EIP-2), and with v 27 or 28")]
    EcdsaForm,
}
