//! Parse a key file.

use alloy_primitives::Address;

use serde_json::Value;

use super::{AccountKeystore, Curve, Damage, EncryptedSecret, Format, Kdf, Keystore, KeystoreError, MAX_LEN, seal};

/// What BLS key files and those of accounts have in common.
struct Parts {
    file: Value,
    sealed: bool,
    format: Format,
    encrypted: EncryptedSecret,
}

/// Returns a member that must exist.
fn need<'a>(parent: &'a Value, name: &'static str) -> Result<&'a Value, Damage> {
    parent.get(name).ok_or(Damage::Member(name))
}

fn need_text<'a>(parent: &'a Value, name: &'static str) -> Result<&'a str, Damage> {
    need(parent, name)?.as_str().ok_or(Damage::Member(name))
}

fn need_number(parent: &Value, name: &'static str) -> Result<u64, Damage> {
    need(parent, name)?.as_u64().ok_or(Damage::Member(name))
}

/// Returns the text of a member, or an empty text if the member is missing. Any other value is an error.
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
        _ => need(&file, "crypto")?,
    };
    let (format, encrypted) = match need(crypto, "kdf")? {
        Value::String(_) => (Format::Web3, web3(&file, crypto)?),
        _ => (Format::Eip2335, modules(&file, crypto)?),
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
        text => Some(Address::from(fixed("address", text.strip_prefix("0x").unwrap_or(text))?)),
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
        description: seal::without(text_or_empty(&file, "description")?).to_owned(),
        path: text_or_empty(&file, "path")?.to_owned(),
        sealed,
        encrypted,
    })
}

/// Reads the encrypted secret of an EIP-2335 file. It has three modules: `kdf`, `checksum` and `cipher`.
fn modules(file: &Value, crypto: &Value) -> Result<EncryptedSecret, KeystoreError> {
    // bn254-keystore-go writes version 0.
    check_version(file, &[0, 4])?;
    let kdf = need(crypto, "kdf")?;
    let checksum = need(crypto, "checksum")?;
    let cipher = need(crypto, "cipher")?;
    only("checksum function", need_text(checksum, "function")?, "sha256")?;
    only("cipher", need_text(cipher, "function")?, "aes-128-ctr")?;
    let (kdf, salt) = derivation(need_text(kdf, "function")?, need(kdf, "params")?)?;
    Ok(EncryptedSecret {
        kdf,
        salt,
        iv: member(need(cipher, "params")?, "iv")?,
        ciphertext: bytes("cipher message", need_text(cipher, "message")?, 1, 32)?,
        checksum: member(checksum, "message")?,
    })
}

/// Reads the encrypted secret of a file in go-ethereum's format.
fn web3(file: &Value, crypto: &Value) -> Result<EncryptedSecret, KeystoreError> {
    // eigensdk-go writes no version, hourglass wrote 4.
    check_version(file, &[3, 4])?;
    only("cipher", need_text(crypto, "cipher")?, "aes-128-ctr")?;
    let (kdf, salt) = derivation(need_text(crypto, "kdf")?, need(crypto, "kdfparams")?)?;
    Ok(EncryptedSecret {
        kdf,
        salt,
        iv: member(need(crypto, "cipherparams")?, "iv")?,
        ciphertext: bytes("ciphertext", need_text(crypto, "ciphertext")?, 1, 32)?,
        checksum: member(crypto, "mac")?,
    })
}

fn derivation(function: &str, params: &Value) -> Result<(Kdf, Vec<u8>), KeystoreError> {
    let kdf = match function {
        "scrypt" => Kdf::scrypt(need_number(params, "n")?, need_number(params, "r")?, need_number(params, "p")?)?,
        "pbkdf2" => {
            only("pbkdf2 function", need_text(params, "prf")?, "hmac-sha256")?;
            Kdf::pbkdf2(need_number(params, "c")?)?
        }
        other => return Err(unsupported("key derivation", other)),
    };
    let min = 32;
    let max = 64;
    match need_number(params, "dklen")? {
        length if (min..=max).contains(&length) => {}
        found => return Err(KeystoreError::OutOfBounds { parameter: "dklen", found, min, max }),
    }
    Ok((kdf, bytes("salt", need_text(params, "salt")?, 8, 64)?))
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

/// Returns the curve that the file names.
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

/// Checks the length. crypto-libs drops the leading zero bytes of BN254 secrets; other tools do not.
fn check_length(ciphertext: &[u8], curve: Curve) -> Result<(), Damage> {
    match (ciphertext.len(), curve) {
        (32, _) | (..32, Curve::Bn254) => Ok(()),
        (found, _) => Err(Damage::Length { member: "ciphertext", found }),
    }
}

/// Checks that a part of the file has the only value that is supported.
fn only(part: &'static str, found: &str, known: &str) -> Result<(), KeystoreError> {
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
    fixed(member, need_text(parent, member)?)
}

fn fixed<const N: usize>(member: &'static str, digits: &str) -> Result<[u8; N], Damage> {
    bytes(member, digits, N, N)?.try_into().map_err(|_| Damage::Member(member))
}
