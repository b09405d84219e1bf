//! Why a key file cannot be read or written.

use super::Curve;

/// Why a key file cannot be read or written. No variant carries a secret or a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeystoreError {
    /// The password does not match the checksum in the key file.
    ///
    /// Key files that EigenShift writes have a seal, which shows whether the file was changed. If such a file gives
    /// this error, the password is wrong. In a file written by another tool, one checksum covers the password and the encrypted
    /// key. The same error can then also mean that the file was changed.
    #[error("the password does not open the key file: try another password{hint}", hint = changed_file_hint(*.sealed))]
    WrongPassword {
        /// Whether the file has a seal, so that accidental damage is ruled out.
        sealed: bool,
    },
    /// The file is not a key file, is incomplete, or was changed after it was written. The message says what is wrong
    /// in it.
    #[error("the key file is damaged: {0}; use another copy of the file")]
    Damaged(#[from] Damage),
    /// The key file holds a key for a different curve than the AVS uses. BN254 is EigenLayer's curve, BLS12-381 the beacon
    /// chain's.
    #[error("the key file holds a {found} key, but a {needed} key is needed: choose another key file")]
    WrongCurve { found: Curve, needed: Curve },
    /// The key file is in a format that EigenShift does not read. It uses an unknown key derivation, cipher, checksum,
    /// version or curve, or its public key has an unknown form.
    #[error("the key file's {part} {found:?} is not supported: export the key again with another tool")]
    Unsupported {
        /// Which part of the file is unknown.
        part: &'static str,
        /// The value that the file has for this part, truncated to 40 characters.
        found: String,
    },
    /// The key file holds the key of an Ethereum account. Such a file has the same layout as a BLS key file, but no BLS
    /// public key.
    #[error("the key file has no BLS public key and looks like an Ethereum account's: specify the file of the BLS key")]
    NotBls,
    /// The key file holds a BLS key, but the key of an Ethereum account is needed.
    #[error("the key file holds a BLS key: specify the file of the Ethereum account's key")]
    NotAccount,
    /// The key derivation asks for so much memory or time that it could exhaust the machine, or for so little that it
    /// would not protect the key. EigenShift checks the parameters before it starts to compute.
    #[error(
        "the key derivation's {parameter} is {found}, not {min} to {max}: write the key file again with another value"
    )]
    OutOfBounds { parameter: &'static str, found: u64, min: u64, max: u64 },
    /// The password for a new key file is empty, or has only control characters, which key files ignore. Anybody could
    /// open the file.
    #[error("the password is empty or has only control characters: choose another password")]
    EmptyPassword,
    /// The tools for this format could not read the resulting key file. The message names the reason.
    #[error("the key file cannot be written: {0}")]
    Unwritable(&'static str),
    /// A file that should hold a secret key as text has neither 64 hexadecimal digits nor a decimal number of 65 to 78 digits.
    #[error(
        "the secret key is neither 64 hexadecimal digits, with or without 0x, nor a decimal number: check the file"
    )]
    NotHex,
}

impl KeystoreError {
    /// Returns the error code. Codes are stable across releases; messages are not.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::WrongPassword { .. } => "wrong-password",
            Self::Damaged(_) => "damaged-keystore",
            Self::WrongCurve { .. } => "wrong-curve",
            Self::Unsupported { .. } => "unsupported-keystore",
            Self::NotBls => "not-a-bls-keystore",
            Self::NotAccount => "not-an-account-keystore",
            Self::OutOfBounds { .. } => "keystore-out-of-bounds",
            Self::EmptyPassword => "empty-password",
            Self::Unwritable(_) => "unwritable-keystore",
            Self::NotHex => "not-hex",
        }
    }
}

const fn changed_file_hint(sealed: bool) -> &'static str {
    if sealed { "" } else { "; if the file was changed, try another copy" }
}

/// What is wrong with a damaged key file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    #[error("it has {0} bytes, but a key file has at most {max}", max = super::MAX_LEN)]
    TooLarge(usize),
    /// The file is not JSON, or has a duplicate member. One tool could then read the first value, another the second.
    #[error("it is not JSON, or it has a member twice")]
    NotJson,
    #[error("its {0} is missing or has the wrong type")]
    Member(&'static str),
    #[error("its {0} is not hexadecimal")]
    NotHex(&'static str),
    #[error("its {member} has the wrong length, {found} bytes")]
    Length { member: &'static str, found: usize },
    #[error("it names two curves")]
    TwoCurves,
    #[error(
        "its seal does not match (if another tool changed the file on purpose, remove the seal from its description)"
    )]
    Seal,
    /// The decrypted number is zero or not below the group order.
    #[error("the number in it is not a secret key of its curve")]
    Secret,
    #[error("its secret key does not belong to its public key")]
    PublicKey,
    #[error("its secret key does not belong to its address")]
    Address,
}
