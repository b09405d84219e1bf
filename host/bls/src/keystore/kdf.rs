//! Derive the keys of the cipher and the checksum from a password.

use alloy_primitives::Keccak256;
use pbkdf2::pbkdf2_hmac;
use sha2::{Digest, Sha256};
use unicode_normalization::UnicodeNormalization;
use zeroize::Zeroizing;

use super::KeystoreError;

/// The key derivation function and its cost. The default is that of EIP-2335 and go-ethereum: 256 MiB and about a
/// second per password attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kdf {
    /// scrypt, RFC 7914.
    Scrypt {
        /// Cost: a power of two, up to 2^20; `128 * n * r` is the memory in bytes, up to 512 MiB.
        n: u32,
        /// Block size, 1 to 16.
        r: u32,
        /// Parallelisation, 1 to 16.
        p: u32,
    },
    /// PBKDF2 with HMAC-SHA-256, RFC 8018. It needs little memory, so attackers with special hardware try passwords
    /// faster than with scrypt.
    Pbkdf2 {
        /// Iterations, 1 to 10 million.
        c: u32,
    },
}

impl Default for Kdf {
    fn default() -> Self {
        Self::Scrypt { n: 1 << 18, r: 8, p: 1 }
    }
}

const MAX_MEMORY_BYTES: u64 = 512 << 20;
/// The largest `n * r * p`: 16 times the default, about ten seconds. The memory limit does not bound the time,
/// because `p` repeats the work in the same memory.
const MAX_WORK: u64 = 1 << 25;

impl Kdf {
    /// Checks the parameters of scrypt, so that a key file cannot exhaust the machine.
    pub(super) fn scrypt(n: u64, r: u64, p: u64) -> Result<Self, KeystoreError> {
        let n_32 = check_range("n", n, 2, 1 << 20)?;
        let r_32 = check_range("r", r, 1, 16)?;
        let p_32 = check_range("p", p, 1, 16)?;
        // RFC 7914 also requires n below 2^(16 * r), but that is an error (erratum 5971). Nethereum writes files with n = 2^18 and r = 1.
        if !n.is_power_of_two() {
            return Err(KeystoreError::OutOfBounds { parameter: "n (a power of two)", found: n, min: 2, max: 1 << 20 });
        }
        check_range("memory in bytes", 128 * n * r, 1, MAX_MEMORY_BYTES)?;
        check_range("n * r * p", n * r * p, 1, MAX_WORK)?;
        Ok(Self::Scrypt { n: n_32, r: r_32, p: p_32 })
    }

    pub(super) fn pbkdf2(c: u64) -> Result<Self, KeystoreError> {
        Ok(Self::Pbkdf2 { c: check_range("c", c, 1, 10_000_000)? })
    }

    /// Checks parameters that a caller chose.
    pub(super) fn checked(self) -> Result<Self, KeystoreError> {
        match self {
            Self::Scrypt { n, r, p } => Self::scrypt(n.into(), r.into(), p.into()),
            Self::Pbkdf2 { c } => Self::pbkdf2(c.into()),
        }
    }

    /// Derives 32 bytes. A file may ask for more, but only the first 32 are used. They do not depend on the length,
    /// because both functions end in PBKDF2 with blocks of 32 bytes.
    pub(super) fn derive(self, password: &[u8], salt: &[u8]) -> Result<DerivedKeys, KeystoreError> {
        let mut key = Zeroizing::new([0; 32]);
        match self.checked()? {
            Self::Scrypt { n, r, p } => {
                let out_of_bounds =
                    KeystoreError::OutOfBounds { parameter: "n", found: n.into(), min: 2, max: 1 << 20 };
                u8::try_from(n.trailing_zeros())
                    .ok()
                    .and_then(|log_n| scrypt::Params::new(log_n, r, p).ok())
                    .and_then(|params| scrypt::scrypt(password, salt, &params, key.as_mut_slice()).ok())
                    .ok_or(out_of_bounds)?;
            }
            Self::Pbkdf2 { c } => pbkdf2_hmac::<Sha256>(password, salt, c, key.as_mut_slice()),
        }
        Ok(DerivedKeys(key))
    }
}

fn check_range(parameter: &'static str, found: u64, min: u64, max: u64) -> Result<u32, KeystoreError> {
    u32::try_from(found).ok().filter(|_| (min..=max).contains(&found)).ok_or(KeystoreError::OutOfBounds {
        parameter,
        found,
        min,
        max,
    })
}

/// The key of the cipher, and after it the key of the checksum, 16 bytes each.
pub(super) struct DerivedKeys(Zeroizing<[u8; 32]>);

impl DerivedKeys {
    pub(super) fn cipher_key(&self) -> &[u8] {
        self.0.split_at(16).0
    }

    /// Returns EIP-2335's checksum of the ciphertext.
    pub(super) fn sha256(&self, ciphertext: &[u8]) -> [u8; 32] {
        Sha256::new().chain_update(self.0.split_at(16).1).chain_update(ciphertext).finalize().into()
    }

    /// Returns go-ethereum's checksum of the ciphertext.
    pub(super) fn keccak256(&self, ciphertext: &[u8]) -> [u8; 32] {
        let mut hasher = Keccak256::new();
        hasher.update(self.0.split_at(16).1);
        hasher.update(ciphertext);
        hasher.finalize().0
    }
}

/// Normalises a password as EIP-2335 specifies: NFKD, without control characters (C0, C1 and Delete), in UTF-8.
pub(super) fn normalised(password: &str) -> Zeroizing<String> {
    collect_password(password.nfkd().filter(|character| !character.is_control()))
}

/// Normalises a password as ethers does: NFKC.
pub(super) fn composed(password: &str) -> Zeroizing<String> {
    collect_password(password.nfkc())
}

fn collect_password(characters: impl Iterator<Item = char> + Clone) -> Zeroizing<String> {
    // Reserves the exact size first. A buffer that grows would leave copies of the password in memory.
    let mut text = Zeroizing::new(String::with_capacity(characters.clone().map(char::len_utf8).sum()));
    text.extend(characters);
    text
}
