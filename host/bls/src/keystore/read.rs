//! Parse a key file.

use alloy_primitives::Address;

use serde_json::Value;

use super::{AccountKeystore, Curve, Damage, EncryptedSecret, Format, Kdf, Keystore, KeystoreError, MAX_LEN, seal};

/// What BLS key files and account key files have in common.
struct Parts {
    file: Value,
    sealed: bool,
    format: Format,
    encrypted: EncryptedSecret,
}

/// Returns a required JSON field.
fn required<'a>(parent: &'a Value, name: &'static str) -> Result<&'a Value, Damage> {
    parent.get(name).ok_or(Damage::Member(name))
}

fn required_text<'a>(parent: &'a Value, name: &'static str) -> Result<&'a str, Damage> {
    required(parent, name)?.as_str().ok_or(Damage::Member(name))
}

fn required_number(parent: &Value, name: &'static str) -> Result<u64, Damage> {
    required(parent, name)?.as_u64().ok_or(Damage::Member(name))
}

/// Returns a JSON string field, or an empty string if the field is missing. Any other value is an error.
fn text_or_empty<'a>(parent: &'a Value, name: &'static str) -> Result<&'a str, Damage> {
    parent.get(name).map_or(Ok(""), |value| value.as_str().ok_or(Damage::Member(name)))
}

fn parts(json: &[u8]) -> Result<Parts, KeystoreError> {
    if json.len() > MAX_LEN {
        return Err(Damage::TooLarge(json.len()).into());
    }
    let file: Value = serde_json::from_slice(json).map_err(|_| Damage::NotJson)?;
    // Checks the seal first, so that a changed file is always reported as damaged.
    let sealed = seal::check(json, &file)?;
    let crypto = match (file.get("crypto"), file.get("Crypto")) {
        (Some(_), Some(_)) => return Err(Damage::NotJson.into()),
        // The library ethers writes the name with a capital letter.
        (None, Some(crypto)) => crypto,
        _ => required(&file, "crypto")?,
    };
    let (format, encrypted) = match required(crypto, "kdf")? {
        Value::String(_) => (Format::Web3, web3(&file, crypto)?),
        _ => (Format::Eip2335, eip2335_secret(&file, crypto)?),
    };
    Ok(Parts { sealed, format, encrypted, file })
}

/// Parses the key file of an Ethereum account.
pub(super) fn account(json: &[u8]) -> Result<AccountKeystore, KeystoreError> {
    let Parts { file, sealed, format, encrypted } = parts(json)?;
    if format != Format::Web3 || public_key(&file)?.is_some() {
        return Err(KeystoreError::NotAccount);
    }
    let address = match text_or_empty(&file, "address")? {
        "" => None,
        text => Some(Address::from(decode_hex_array("address", text.strip_prefix("0x").unwrap_or(text))?)),
    };
    Ok(AccountKeystore { address, sealed, encrypted })
}

/// Parses the key file of a BLS key.
pub(super) fn keystore(json: &[u8]) -> Result<Keystore, KeystoreError> {
    let Parts { file, sealed, format, encrypted } = parts(json)?;
    let public_key = public_key(&file)?;
    if format == Format::Web3 && public_key.is_none() {
        return Err(KeystoreError::NotBls);
    }
    let named = named_curve(&file)?;
    let curve = match named {
        Some(curve) => curve,
        None => implied_curve(format, public_key)?,
    };
    check_length(&encrypted.ciphertext, curve)?;
    Ok(Keystore {
        format: if format == Format::Eip2335 && named.is_some() { Format::Eip2335WithCurve } else { format },
        curve,
        public_key: public_key.map(str::to_owned),
        description: seal::strip(text_or_empty(&file, "description")?).to_owned(),
        path: text_or_empty(&file, "path")?.to_owned(),
        sealed,
        encrypted,
    })
}

/// Reads the encrypted secret of an EIP-2335 file. It has three modules: `kdf`, `checksum` and `cipher`.
fn eip2335_secret(file: &Value, crypto: &Value) -> Result<EncryptedSecret, KeystoreError> {
    // bn254-keystore-go writes version 0.
    check_version(file, &[0, 4])?;
    let kdf = required(crypto, "kdf")?;
    let checksum = required(crypto, "checksum")?;
    let cipher = required(crypto, "cipher")?;
    check_supported("checksum function", required_text(checksum, "function")?, "sha256")?;
    check_supported("cipher", required_text(cipher, "function")?, "aes-128-ctr")?;
    let (kdf, salt) = parse_kdf(required_text(kdf, "function")?, required(kdf, "params")?)?;
    Ok(EncryptedSecret {
        kdf,
        salt,
        iv: member(required(cipher, "params")?, "iv")?,
        ciphertext: bytes("cipher message", required_text(cipher, "message")?, 1, 32)?,
        checksum: member(checksum, "message")?,
    })
}

/// Reads the encrypted secret of a file in go-ethereum's format.
fn web3(file: &Value, crypto: &Value) -> Result<EncryptedSecret, KeystoreError> {
    // eigensdk-go writes no version, hourglass wrote 4.
    check_version(file, &[3, 4])?;
    check_supported("cipher", required_text(crypto, "cipher")?, "aes-128-ctr")?;
    let (kdf, salt) = parse_kdf(required_text(crypto, "kdf")?, required(crypto, "kdfparams")?)?;
    Ok(EncryptedSecret {
        kdf,
        salt,
        iv: member(required(crypto, "cipherparams")?, "iv")?,
        ciphertext: bytes("ciphertext", required_text(crypto, "ciphertext")?, 1, 32)?,
        checksum: member(crypto, "mac")?,
    })
}

fn parse_kdf(function: &str, params: &Value) -> Result<(Kdf, Vec<u8>), KeystoreError> {
    let kdf = match function {
        "scrypt" => {
            Kdf::scrypt(required_number(params, "n")?, required_number(params, "r")?, required_number(params, "p")?)?
        }
        "pbkdf2" => {
            check_supported("pbkdf2 function", required_text(params, "prf")?, "hmac-sha256")?;
            Kdf::pbkdf2(required_number(params, "c")?)?
        }
        other => return Err(unsupported("key derivation", other)),
    };
    let min = 32;
    let max = 64;
    match required_number(params, "dklen")? {
        length if (min..=max).contains(&length) => {}
        found => return Err(KeystoreError::OutOfBounds { parameter: "dklen", found, min, max }),
    }
    Ok((kdf, bytes("salt", required_text(params, "salt")?, 8, 64)?))
}

fn check_version(file: &Value, known: &[u64]) -> Result<(), KeystoreError> {
    match file.get("version") {
        None => Ok(()),
        Some(version) if version.as_u64().is_some_and(|version| known.contains(&version)) => Ok(()),
        Some(version @ Value::Number(_)) => Err(unsupported("version", &version.to_string())),
        // go-ethereum's first format has its version as a string.
        Some(Value::String(version)) => Err(unsupported("version", version)),
        Some(_) => Err(Damage::Member("version").into()),
    }
}

fn public_key(file: &Value) -> Result<Option<&str>, Damage> {
    for name in ["pubkey", "pubKey", "publicKey"] {
        let text = text_or_empty(file, name)?;
        if !text.is_empty() {
            return Ok(Some(text));
        }
    }
    Ok(None)
}

/// Returns the curve that the file specifies.
fn named_curve(file: &Value) -> Result<Option<Curve>, KeystoreError> {
    let mut curve = None;
    for member in ["curveType", "curve"] {
        let name = text_or_empty(file, member)?;
        if name.is_empty() {
            continue;
        }
        let named = match name.to_ascii_lowercase().as_str() {
            "bn254" => Curve::Bn254,
            "bls381" | "bls12381" | "bls12-381" => Curve::Bls12381,
            _ => return Err(unsupported("curve", name)),
        };
        if curve.is_some_and(|other| other != named) {
            return Err(Damage::TwoCurves.into());
        }
        curve = Some(named);
    }
    Ok(curve)
}

/// Returns the curve that matches the length of the public key. Coordinates have 32 bytes over BN254 and 48 over
/// BLS12-381, so no length matches both. A plain EIP-2335 file without a known public key is for BLS12-381.
fn implied_curve(format: Format, public_key: Option<&str>) -> Result<Curve, KeystoreError> {
    let Some(text) = public_key else { return Ok(Curve::Bls12381) };
    match text.strip_prefix("0x").unwrap_or(text).len() {
        _ if text.starts_with("E(") => Ok(Curve::Bn254),
        64 | 128 | 256 => Ok(Curve::Bn254),
        96 | 192 | 384 => Ok(Curve::Bls12381),
        _ if format == Format::Eip2335 => Ok(Curve::Bls12381),
        _ => Err(unsupported("public key", text)),
    }
}

/// Checks the ciphertext's length. crypto-libs drops the leading zero bytes of BN254 secrets; other tools do not.
fn check_length(ciphertext: &[u8], curve: Curve) -> Result<(), Damage> {
    match (ciphertext.len(), curve) {
        (32, _) | (..32, Curve::Bn254) => Ok(()),
        (found, _) => Err(Damage::Length { member: "ciphertext", found }),
    }
}

/// Checks that a part of the file has the only value that is supported.
fn check_supported(part: &'static str, found: &str, known: &str) -> Result<(), KeystoreError> {
    if found == known { Ok(()) } else { Err(unsupported(part, found)) }
}

fn unsupported(part: &'static str, found: &str) -> KeystoreError {
    KeystoreError::Unsupported { part, found: found.chars().take(40).collect() }
}

fn bytes(member: &'static str, digits: &str, min: usize, max: usize) -> Result<Vec<u8>, Damage> {
    let length = Damage::Length { member, found: digits.len() / 2 };
    if digits.len() > 2 * max {
        return Err(length);
    }
    let bytes = hex::decode(digits).map_err(|_| Damage::NotHex(member))?;
    if bytes.len() < min { Err(length) } else { Ok(bytes) }
}

fn member<const N: usize>(parent: &Value, member: &'static str) -> Result<[u8; N], Damage> {
    decode_hex_array(member, required_text(parent, member)?)
}

fn decode_hex_array<const N: usize>(member: &'static str, digits: &str) -> Result<[u8; N], Damage> {
    bytes(member, digits, N, N)?.try_into().map_err(|_| Damage::Member(member))
}
