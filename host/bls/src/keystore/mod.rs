//! Read and write key files, which hold a secret encrypted under a password. Other tools use the same formats.
//!
//! This module works on bytes and text; its callers read and write the disk. A secret is a number of 32 bytes,
//! big-endian, of either curve.
//!
//! # Formats
//! | [`Format`] | written by | password | checksum | public key |
//! |---|---|---|---|---|
//! | [`Eip2335`](Format::Eip2335) | staking tools (EIP-2335, BLS12-381); Layr-Labs/rust-bls-bn254 (BN254) | NFKD, no control characters | SHA-256 | `pubkey`, hexadecimal |
//! | [`Eip2335WithCurve`](Format::Eip2335WithCurve) | Layr-Labs/crypto-libs and hourglass (field `curveType`), Layr-Labs/bn254-keystore-go and cerberus (field `curve`, version 0) | the same | the same | `pubkey`, hexadecimal: over BN254 the uncompressed G2 key, or a compressed key as gnark writes it |
//! | [`Web3`](Format::Web3) | eigensdk-go, eigenlayer-cli (field `pubKey`), hourglass before EIP-2335 (field `publicKey`) | its UTF-8 bytes; if those fail, NFKC, as ethers writes | Keccak-256 | `E([x,y])` with the G1 key in decimal, or hexadecimal as above |
//!
//! The keys of Ethereum accounts are in files of the `Web3` layout, without a BLS public key: [`AccountKeystore`].
//!
//! The key derivation is scrypt or PBKDF2-HMAC-SHA-256, the cipher AES-128-CTR. If a file specifies no curve, the length of its public key
//! determines the curve. crypto-libs drops the leading zero bytes of a secret, which affects one secret in 48; this module reads such files
//! too.
//!
//! # Wrong password, damaged file, wrong curve
//! These are three errors with three codes. The formats alone do not tell them apart: one checksum covers the password
//! and the ciphertext together, and no checksum covers the rest of the file. If one bit of the initialisation vector
//! changes, such a file silently gives another key.
//!
//! So files written by this module have a *seal*: a digest of the whole file. The seal is in the description, where every reader accepts
//! any text. The seal is checked before the password is used. In a file without a seal, a wrong checksum is reported as a wrong password,
//! and the message says that the file may have been changed. [`Keystore::open`] also compares the key with the public key in the file,
//! whether there is a seal or not.
//!
//! # Guarantees
//! - No file causes a panic, takes much more than 512 MiB of memory or much more than ten seconds for each form of the
//!   password. The parameters of the key derivation are checked before it starts.
//! - Passwords, derived keys and secrets are zeroised. This does not cover the memory that scrypt frees.
//!
//! # Not here
//! - Mnemonics and key paths (EIP-2333, EIP-2334). A path is copied as text.
//! - The earliest key files of hourglass, which encrypt the secret as decimal digits. They are refused because of their length.

mod account;
mod bn254;
mod error;
mod kdf;
mod read;
mod seal;
mod write;

use std::fmt;

use aes::Aes128;
use ctr::Ctr128BE;
use ctr::cipher::{KeyIvInit, StreamCipher};
use zeroize::Zeroizing;

use crate::{Curve, SecretKey};

pub use account::AccountKeystore;
pub use bn254::bn254_keystore;
pub use error::{Damage, KeystoreError};
pub use kdf::Kdf;
pub use write::NewKeystore;

/// Maximum size of a key file, in bytes.
pub const MAX_LEN: usize = 64 << 10;

/// The layout of a key file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Format {
    /// Plain EIP-2335, which staking tools read.
    Eip2335,
    /// EIP-2335 plus a JSON field with the curve's name, which crypto-libs and hourglass read.
    Eip2335WithCurve,
    /// Version 3 of go-ethereum's format, holding a BLS key. eigensdk-go and eigenlayer-cli read it.
    Web3,
}

/// A key file that is parsed but not decrypted.
pub struct Keystore {
    pub format: Format,
    /// The curve that the file specifies, or else the one that its public key implies.
    pub curve: Curve,
    /// The public key, as written in the file.
    pub public_key: Option<String>,
    /// The description without the seal.
    pub description: String,
    /// The key's path in a tree of keys (EIP-2334), which is often empty.
    pub path: String,
    /// Whether the file has a valid seal: a digest of its whole content, which EigenShift adds. A seal rules out accidental damage, but not
    /// an attacker.
    pub sealed: bool,
    encrypted: EncryptedSecret,
}

struct EncryptedSecret {
    kdf: Kdf,
    salt: Vec<u8>,
    iv: [u8; 16],
    /// At most 32 bytes.
    ciphertext: Vec<u8>,
    checksum: [u8; 32],
}

impl EncryptedSecret {
    /// Encrypts a secret. `fill` generates the salt and the initialisation vector.
    fn new(
        format: Format,
        kdf: Kdf,
        secret: &[u8; 32],
        password: &str,
        fill: &mut dyn FnMut(&mut [u8]),
    ) -> Result<Self, KeystoreError> {
        if kdf::normalised(password).is_empty() {
            return Err(KeystoreError::EmptyPassword);
        }
        let mut salt = [0; 32];
        let mut iv = [0; 16];
        fill(&mut salt);
        fill(&mut iv);
        let derived = format.derive(kdf, password, &salt)?;
        // This buffer holds the plain secret until the cipher has run. It is zeroised in case the cipher fails.
        let mut ciphertext = Zeroizing::new(*secret);
        apply_cipher(derived.cipher_key(), &iv, ciphertext.as_mut_slice())?;
        let checksum = format.checksum(&derived, ciphertext.as_slice());
        Ok(Self { kdf, salt: salt.to_vec(), iv, ciphertext: ciphertext.to_vec(), checksum })
    }

    fn decrypt(&self, format: Format, password: &str, sealed: bool) -> Result<Zeroizing<[u8; 32]>, KeystoreError> {
        let mut derived = format.derive(self.kdf, password, &self.salt)?;
        if format == Format::Web3 && format.checksum(&derived, &self.ciphertext) != self.checksum {
            let composed = kdf::composed(password);
            if composed.as_str() != password {
                derived = format.derive(self.kdf, &composed, &self.salt)?;
            }
        }
        if format.checksum(&derived, &self.ciphertext) != self.checksum {
            return Err(KeystoreError::WrongPassword { sealed });
        }
        let mut secret = Zeroizing::new([0; 32]);
        let damaged = Damage::Length { member: "ciphertext", found: self.ciphertext.len() };
        // The scalar is big-endian, so a shorter one is padded on the left.
        let zeros = secret.len().checked_sub(self.ciphertext.len()).ok_or(damaged)?;
        let (_, number) = secret.split_at_mut_checked(zeros).ok_or(damaged)?;
        number.copy_from_slice(&self.ciphertext);
        apply_cipher(derived.cipher_key(), &self.iv, number)?;
        Ok(secret)
    }
}

impl fmt::Debug for Keystore {
    /// Omits the encrypted secret, which would allow offline guessing of a weak password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keystore")
            .field("format", &self.format)
            .field("curve", &self.curve)
            .field("public_key", &self.public_key)
            .field("sealed", &self.sealed)
            .finish_non_exhaustive()
    }
}

impl Keystore {
    /// Parses a key file. This needs no password.
    pub fn parse(json: &[u8]) -> Result<Self, KeystoreError> {
        read::keystore(json)
    }

    /// Returns the key derivation parameters, which determine the cost of trying one password. Callers with little memory or time can check
    /// it before [`Self::open`].
    #[must_use]
    pub const fn kdf(&self) -> Kdf {
        self.encrypted.kdf
    }

    /// Decrypts the secret, which must be for a key of `curve`.
    ///
    /// Prefer [`Keystore::open`]: this function does not compare the secret with the public key. If the file has no
    /// seal and was changed, the result may differ from the number that was encrypted.
    pub fn decrypt(&self, password: &str, curve: Curve) -> Result<Zeroizing<[u8; 32]>, KeystoreError> {
        if curve != self.curve {
            return Err(KeystoreError::WrongCurve { found: self.curve, needed: curve });
        }
        self.encrypted.decrypt(self.format, password, self.sealed)
    }

    /// Decrypts the secret and returns its key, which must be of `curve` and belong to the public key in the file.
    pub fn open(&self, password: &str, curve: Curve) -> Result<SecretKey, KeystoreError> {
        let secret = self.decrypt(password, curve)?;
        let public_key = self.public_key.as_deref().ok_or(Damage::Member("pubkey"))?;
        let key = SecretKey::from_bytes(curve, &secret).map_err(|_| Damage::Secret)?;
        let belongs = match &key {
            SecretKey::Bn254(key) => bn254::matches_public_key(key, public_key),
            SecretKey::Bls12381(key) => {
                let bytes = hex::decode(public_key.strip_prefix("0x").unwrap_or(public_key));
                bytes.is_ok_and(|bytes| bytes == key.public_key().encode_compressed())
            }
            SecretKey::Ecdsa(_) => false,
        };
        if belongs { Ok(key) } else { Err(Damage::PublicKey.into()) }
    }
}

impl Format {
    fn derive(self, kdf: Kdf, password: &str, salt: &[u8]) -> Result<kdf::DerivedKeys, KeystoreError> {
        match self {
            Self::Web3 => kdf.derive(password.as_bytes(), salt),
            Self::Eip2335 | Self::Eip2335WithCurve => kdf.derive(kdf::normalised(password).as_bytes(), salt),
        }
    }

    fn checksum(self, derived: &kdf::DerivedKeys, ciphertext: &[u8]) -> [u8; 32] {
        match self {
            Self::Web3 => derived.keccak256(ciphertext),
            Self::Eip2335 | Self::Eip2335WithCurve => derived.sha256(ciphertext),
        }
    }
}

/// Encrypts or decrypts with AES-128 in counter mode, where both are the same operation.
fn apply_cipher(key: &[u8], iv: &[u8; 16], data: &mut [u8]) -> Result<(), Damage> {
    let mut cipher = Ctr128BE::<Aes128>::new_from_slices(key, iv)
        .map_err(|_| Damage::Length { member: "cipher key", found: key.len() })?;
    cipher.apply_keystream(data);
    Ok(())
}

/// Returns the text of a new key file, in the format that most operators' tools read for keys of this curve. `fill` must fill
/// its buffer with secure random bytes.
pub fn new_key_file(
    secret: &SecretKey,
    password: &str,
    kdf: Kdf,
    fill: impl FnMut(&mut [u8]),
) -> Result<String, KeystoreError> {
    if let SecretKey::Ecdsa(key) = secret {
        return AccountKeystore::encrypt(&key.to_bytes(), key.address(), password, kdf, fill);
    }
    let curve = secret.curve();
    let format = match curve {
        Curve::Bn254 => Format::Web3,
        Curve::Bls12381 => Format::Eip2335,
    };
    let public_key = &public_key_text(secret);
    let file = NewKeystore { format, curve, public_key, description: "", path: "", kdf };
    file.encrypt(&secret.to_bytes(), password, fill)
}

/// Returns the public key as [`new_key_file`] writes it: the G1 key as `E([x,y])` over BN254, the compressed key in
/// hexadecimal over BLS12-381, the address for ECDSA.
#[must_use]
pub fn public_key_text(secret: &SecretKey) -> String {
    match secret {
        SecretKey::Bn254(secret) => bn254::gnark_text(&secret.g1()),
        SecretKey::Bls12381(secret) => hex::encode(secret.public_key().encode_compressed()),
        SecretKey::Ecdsa(secret) => secret.address().to_string(),
    }
}

/// Opens a key file of any format. Checks that the key is of `curve` and belongs to the public key in the file.
pub fn open_key_file(json: &[u8], password: &str, curve: Curve) -> Result<SecretKey, KeystoreError> {
    Keystore::parse(json)?.open(password, curve)
}

/// Reads a secret that an operator keeps as text: 64 hexadecimal digits with or without `0x`, and white space around
/// them.
///
/// Such text has no checksum and names no curve. Compare the key with the one that the operator has registered.
pub fn secret_from_hex(text: &str) -> Result<Zeroizing<[u8; 32]>, KeystoreError> {
    let text = text.trim();
    let digits = text.strip_prefix("0x").unwrap_or(text);
    let mut secret = Zeroizing::new([0; 32]);
    hex::decode_to_slice(digits, secret.as_mut_slice()).map_err(|_| KeystoreError::NotHex)?;
    Ok(secret)
}

/// Reads a secret in the forms in which tools show it: as [`secret_from_hex`], without leading zeros, or in decimal, as EigenLayer's
/// command line shows BLS keys.
pub fn secret_from_text(text: &str) -> Result<Zeroizing<[u8; 32]>, KeystoreError> {
    let text = text.trim();
    let digits = text.strip_prefix("0x").unwrap_or(text);
    match digits.len() {
        // A shorter string is assumed to be truncated, rather than stripped of leading zeros.
        60..=64 => secret_from_hex(&Zeroizing::new(format!("{digits:0>64}"))),
        65..=78 if text.bytes().all(|digit| digit.is_ascii_digit()) => {
            let mut secret = Zeroizing::new([0; 32]);
            for digit in text.bytes() {
                let mut carry = u16::from(digit - b'0');
                for byte in secret.iter_mut().rev() {
                    let [high, low] = (u16::from(*byte) * 10 + carry).to_be_bytes();
                    (*byte, carry) = (low, high.into());
                }
                if carry > 0 {
                    return Err(KeystoreError::NotHex);
                }
            }
            Ok(secret)
        }
        _ => secret_from_hex(text),
    }
}
