//! Write a key file.

use serde_json::{Value, json};

use super::{Curve, EncryptedSecret, Format, Kdf, KeystoreError, seal};

/// The content of a new key file, without the secret.
#[derive(Clone, Copy, Debug)]
pub struct NewKeystore<'a> {
    pub format: Format,
    pub curve: Curve,
    /// The public key in the form that the format needs, see [the table](crate::keystore#formats).
    pub public_key: &'a str,
    /// A human-readable name; may be empty. Other tools ignore it in [`Format::Web3`].
    pub description: &'a str,
    /// The key's path in a tree of keys (EIP-2334); may be empty. [`Format::Web3`] leaves it out.
    pub path: &'a str,
    /// The key derivation parameters, which determine the cost of trying one password. Other tools refuse files whose cost is much lower
    /// than the default.
    pub kdf: Kdf,
}

impl NewKeystore<'_> {
    /// Encrypts the secret and returns the text of the key file, with a seal. `fill` must fill its buffer with secure
    /// random bytes; it generates the salt and the initialisation vector.
    pub fn encrypt(
        &self,
        secret: &[u8; 32],
        password: &str,
        mut fill: impl FnMut(&mut [u8]),
    ) -> Result<String, KeystoreError> {
        self.check()?;
        let encrypted = EncryptedSecret::new(self.format, self.kdf, secret, password, &mut fill)?;
        let mut uuid = [0; 16];
        fill(&mut uuid);
        let file = match self.format {
            Format::Web3 => json!({ "pubKey": self.public_key, "crypto": web3_crypto(&encrypted) }),
            Format::Eip2335 | Format::Eip2335WithCurve => self.eip2335_json(&encrypted, uuid),
        };
        Ok(seal::to_sealed_json(file, self.description))
    }

    /// Checks that the tools for this format can read the file.
    fn check(&self) -> Result<(), KeystoreError> {
        let is_printable = |text: &str, max: usize| text.len() <= max && !text.chars().any(char::is_control);
        let problem = match (self.format, self.curve) {
            (Format::Eip2335, Curve::Bn254) => Some("plain EIP-2335 is for BLS12-381: choose EIP-2335 with the curve"),
            (Format::Web3, Curve::Bls12381) => Some("eigensdk-go's format is for BN254: choose EIP-2335"),
            _ if self.public_key.is_empty() => Some("the public key is missing"),
            _ if !is_printable(self.public_key, 512) => Some("the public key has control characters or over 512 bytes"),
            _ if !is_printable(self.description, 1024) => {
                Some("the description has control characters or over 1024 bytes")
            }
            _ if !is_printable(self.path, 256) => Some("the path has control characters or over 256 bytes"),
            _ => None,
        };
        problem.map_or(Ok(()), |reason| Err(KeystoreError::Unwritable(reason)))
    }

    fn eip2335_json(&self, encrypted: &EncryptedSecret, uuid: [u8; 16]) -> Value {
        let (function, params) = kdf_members(encrypted);
        let module = |function: &str, params: Value, message: String| json!({ "function": function, "params": params, "message": message });
        let mut file = json!({
            "crypto": {
                "kdf": module(function, params, String::new()),
                "checksum": module("sha256", json!({}), hex::encode(encrypted.checksum)),
                "cipher": module("aes-128-ctr", iv(encrypted), hex::encode(&encrypted.ciphertext)),
            },
            "pubkey": self.public_key,
            "path": self.path,
            "uuid": uuid_text(uuid),
            "version": 4,
        });
        if let (Format::Eip2335WithCurve, Value::Object(members)) = (self.format, &mut file) {
            let name = match self.curve {
                Curve::Bn254 => "bn254",
                Curve::Bls12381 => "bls381",
            };
            members.insert("curveType".to_owned(), name.into());
        }
        file
    }
}

/// Returns the JSON field `crypto` of a file in go-ethereum's format.
pub(super) fn web3_crypto(encrypted: &EncryptedSecret) -> Value {
    let (kdf, params) = kdf_members(encrypted);
    json!({
        "cipher": "aes-128-ctr",
        "ciphertext": hex::encode(&encrypted.ciphertext),
        "cipherparams": iv(encrypted),
        "kdf": kdf,
        "kdfparams": params,
        "mac": hex::encode(encrypted.checksum),
    })
}

fn kdf_members(encrypted: &EncryptedSecret) -> (&'static str, Value) {
    let salt = hex::encode(&encrypted.salt);
    match encrypted.kdf {
        Kdf::Scrypt { n, r, p } => ("scrypt", json!({ "dklen": 32, "n": n, "r": r, "p": p, "salt": salt })),
        Kdf::Pbkdf2 { c } => ("pbkdf2", json!({ "dklen": 32, "c": c, "prf": "hmac-sha256", "salt": salt })),
    }
}

fn iv(encrypted: &EncryptedSecret) -> Value {
    json!({ "iv": hex::encode(encrypted.iv) })
}

/// Makes a UUID of version 4 (RFC 9562, section 5.4) from random bytes.
pub(super) fn uuid_text(random: [u8; 16]) -> String {
    const VERSION: u128 = 0xf << 76;
    const VARIANT: u128 = 0b11 << 62;
    let number = u128::from_be_bytes(random) & !VERSION & !VARIANT | 4 << 76 | 0b10 << 62;
    let part = |shift: u32, bits: u32| (number >> shift) & ((1 << bits) - 1);
    format!("{:08x}-{:04x}-{:04x}-{:04x}-{:012x}", part(96, 32), part(80, 16), part(64, 16), part(48, 16), part(0, 48))
}
