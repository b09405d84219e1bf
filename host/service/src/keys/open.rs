//! Open key files: both encrypted and unencrypted ones.

use std::path::Path;
use std::sync::Arc;

use eigenshift_bls::keystore::{self, AccountKeystore, Keystore, KeystoreError};
use eigenshift_bls::{Curve, Scheme, SecretKey};
use eigenshift_chain::{Elsewhere, RpcUrl, Signer, Wallet, Web3Signer};
use eigenshift_config::lookalikes::Lookalike;
use eigenshift_env::Env;
use eigenshift_env::files::{is_utf16, read_zeroizing, warn_if_world_readable, without_bom};
use eigenshift_types::Address;
use zeroize::Zeroizing;

use super::password::Password;
use super::{KeyError, SigningKey};
use crate::config::AvsConfig;
use crate::logs;

/// The content of a key file.
pub enum Content {
    /// A secret key, 32 bytes big-endian. The file does not record the key's type.
    Plain(Zeroizing<[u8; 32]>),
    /// The JSON of an encrypted key.
    Encrypted(Zeroizing<Vec<u8>>),
}

/// Reads a key file without decrypting it.
pub fn read(path: &Path) -> Result<Content, KeyError> {
    let bytes = read_zeroizing(path, keystore::MAX_LEN as u64)?;
    if is_utf16(&bytes) {
        return Err(KeyError::Utf16(path.to_owned()));
    }
    let text = without_bom(&bytes);
    if text.trim_ascii_start().starts_with(b"{") {
        return Ok(Content::Encrypted(Zeroizing::new(text.to_vec())));
    }
    warn_if_world_readable(path);
    parse_plain_secret(path, std::str::from_utf8(text).unwrap_or_default()).map(Content::Plain)
}

/// Parses an unencrypted key. Warns about a short one, because dropped leading zeros are indistinguishable from truncation.
pub fn parse_plain_secret(path: &Path, text: &str) -> Result<Zeroizing<[u8; 32]>, KeyError> {
    let secret = keystore::secret_from_text(text)
        .map_err(|error| diagnose(path, text).unwrap_or_else(|| keystore_error(path, error)))?;
    let digits = text.trim().trim_start_matches("0x").len();
    if digits < 64 {
        let fix = "if it was truncated, it is a different key: copy it again. Otherwise add the leading zeros";
        logs::warn(&format!("{} has {digits} of 64 digits; {fix}", path.display()));
    }
    Ok(secret)
}

/// Finds the character or line that makes an unencrypted key invalid. The error reveals nothing of the key.
fn diagnose(path: &Path, text: &str) -> Option<KeyError> {
    let mut lines = text.lines().enumerate().filter(|(_, content)| !content.trim().is_empty());
    let (first, content) = lines.next()?;
    let path = path.to_owned();
    if let Some((second, _)) = lines.next() {
        return Some(KeyError::KeyLines { path, line: second + 1 });
    }
    let (column, lookalike) = Lookalike::find(content.trim_end())?;
    Some(KeyError::Lookalike { path, line: first + 1, column, character: lookalike.to_string() })
}

/// Attaches the path of a key file to its error.
pub fn keystore_error(path: &Path, error: KeystoreError) -> KeyError {
    KeyError::Keystore { path: path.to_owned(), error }
}

/// Some editors put this at the start of a file.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// Opens a key file. `plain` builds the key from an unencrypted secret. `parse` must reject files of another type, so that the user
/// is not prompted for the password of the wrong file.
fn open<File, Key>(
    path: &Path,
    password: Password<'_>,
    plain: impl FnOnce(&[u8; 32]) -> Option<Key>,
    parse: impl FnOnce(&[u8]) -> Result<File, KeystoreError>,
    decrypt: impl Fn(&File, &str) -> Result<Key, KeystoreError>,
) -> Result<Key, KeyError> {
    match read(path)? {
        Content::Plain(_) if password.is_specified() => Err(KeyError::NotEncrypted(path.to_owned())),
        Content::Plain(secret) => plain(&secret).ok_or_else(|| KeyError::Number(path.to_owned())),
        Content::Encrypted(json) => {
            let file = parse(&json).map_err(|error| keystore_error(path, error))?;
            let password_text = password.get(path)?;
            let result = decrypt(&file, password_text.trim_start_matches(BYTE_ORDER_MARK));
            match result {
                // Release 0.1 treated a leading byte order mark as part of the password.
                Err(KeystoreError::WrongPassword { .. }) if password_text.starts_with(BYTE_ORDER_MARK) => {
                    decrypt(&file, &password_text)
                }
                result => result,
            }
            .map_err(|error| match error {
                KeystoreError::WrongPassword { .. } if password_text.contains('\n') => {
                    KeyError::PasswordLines(path.to_owned())
                }
                KeystoreError::WrongPassword { .. } if password_text.trim() != password_text.as_str() => {
                    KeyError::Spaces(path.to_owned())
                }
                error => keystore_error(path, error),
            })
        }
    }
}

/// Opens the key of an Ethereum account. Decrypting takes a second, and blocks.
pub fn account(path: &Path, password: Password<'_>) -> Result<Wallet, KeyError> {
    open(path, password, |secret| Wallet::from_bytes(secret).ok(), AccountKeystore::parse, Wallet::open)
}

/// Opens a BLS key. Decrypting takes a second, and blocks.
pub fn bls(path: &Path, curve: Curve, password: Password<'_>) -> Result<SecretKey, KeyError> {
    let plain = |secret: &[u8; 32]| SecretKey::from_bytes(curve, secret).ok();
    open(path, password, plain, Keystore::parse, |file, password| file.open(password, curve))
}

/// Returns the operator's account and signing key. Blocks.
pub fn open_operator_keys(avs: &AvsConfig) -> Result<(Arc<dyn Signer>, SigningKey), KeyError> {
    let account = open_operator_account(avs)?;
    let key = open_signing_key(avs)?;
    key.check_is_not(account.address())?;
    Ok((account, key))
}

/// Opens `operator-key`. If the configuration sets `operator` instead, returns a watch-only account, which cannot sign. Blocks.
pub(crate) fn open_operator_account(avs: &AvsConfig) -> Result<Arc<dyn Signer>, KeyError> {
    let Some(path) = &avs.operator_key else {
        return Ok(Arc::new(Elsewhere(avs.operator.ok_or(KeyError::NoOperator)?)));
    };
    let password = Password::Configured { key: "operator-password", file: avs.operator_password.as_deref() };
    let wallet = account(path, password)?;
    Ok(Arc::new(wallet))
}

/// Opens the key that signs the operator's responses. Blocks.
pub fn open_signing_key(avs: &AvsConfig) -> Result<SigningKey, KeyError> {
    if let (Some(address), Some(url)) = (avs.signing_address, &avs.signing_signer) {
        return Ok(SigningKey::Remote(web3signer(avs, url, address)?));
    }
    let path = avs.signing_key.as_ref().or(avs.bls_key.as_ref()).ok_or(KeyError::NoSigningKey)?;
    open_signing_file(avs, path)
}

/// Opens `retired-signing-keys`. Blocks.
pub fn open_retired_keys(avs: &AvsConfig) -> Result<Vec<SigningKey>, KeyError> {
    avs.retired_signing_keys.iter().map(|path| open_signing_file(avs, path)).collect()
}

fn open_signing_file(avs: &AvsConfig, path: &Path) -> Result<SigningKey, KeyError> {
    let key = if avs.bls_key.is_some() { "bls-password" } else { "signing-password" };
    let password = Password::Configured { key, file: avs.signing_password.as_deref().or(avs.bls_password.as_deref()) };
    let wrong_scheme =
        |found, needed, key_type| KeyError::WrongScheme { path: path.to_owned(), found, needed, key_type };
    let secret = match avs.scheme() {
        // Releases 0.1 and 0.2 report an account's file in `bls-key` with the key file's own code.
        Scheme::Bls(_) if avs.signing_key.is_some() && is_account_file(path) => {
            return Err(wrong_scheme("an ECDSA", "a BLS", "bls"));
        }
        Scheme::Bls(curve) => bls(path, curve, password)?,
        Scheme::Ecdsa => match account(path, password) {
            Err(KeyError::Keystore { error: KeystoreError::NotAccount, .. }) => {
                return Err(wrong_scheme("a BLS", "an ECDSA", "ecdsa"));
            }
            wallet => SecretKey::from_bytes(Scheme::Ecdsa, &wallet?.to_bytes())
                .map_err(|_| KeyError::Number(path.to_owned()))?,
        },
    };
    Ok(SigningKey::Local(Arc::new(secret)))
}

fn is_account_file(path: &Path) -> bool {
    matches!(read(path), Ok(Content::Encrypted(json)) if AccountKeystore::parse(&json).is_ok())
}

fn web3signer(avs: &AvsConfig, url: &RpcUrl, address: Address) -> Result<Arc<dyn Signer>, KeyError> {
    let signer = avs
        .proxies(avs.proxy.as_ref())
        .and_then(|proxies| Web3Signer::with_proxies(url.clone(), address, &proxies, &Env::real()))
        .map_err(|error| KeyError::Signer(error.to_string()))?;
    Ok(Arc::new(signer))
}

/// Returns the account that sends the AVS's transactions, if the configuration names one. Blocks.
pub fn open_sender(avs: &AvsConfig) -> Result<Option<Arc<dyn Signer>>, KeyError> {
    if let (Some(address), Some(url)) = (avs.sender, &avs.sender_signer) {
        return web3signer(avs, url, address).map(Some);
    }
    let Some(path) = &avs.sender_key else { return Ok(None) };
    let wallet = account(path, Password::Configured { key: "sender-password", file: avs.sender_password.as_deref() })?;
    Ok(Some(Arc::new(wallet)))
}

#[cfg(test)]
mod tests {
    use eigenshift_chain::RpcUrl;
    use eigenshift_plugin::{SecretValue, TenantOptions};
    use eigenshift_types::NodeKey;

    use super::*;

    #[test]
    fn a_panic_that_prints_the_holders_of_secrets_shows_no_secret() {
        let secret = [0x1e; 32];
        let wallet = Wallet::from_bytes(&secret).unwrap();
        let bls = [Curve::Bn254, Curve::Bls12381].map(|curve| SecretKey::from_bytes(curve, &secret).unwrap());
        let value = SecretValue::new(hex::encode(secret).into_bytes()).unwrap();
        let secrets = [("api-key".to_owned(), value)].into_iter().collect();
        let plugin = TenantOptions { secrets, ..TenantOptions::default() };
        let url: RpcUrl = format!("https://rpc.example.org/{}", hex::encode(secret)).parse().unwrap();
        let holders = (wallet, bls, plugin, NodeKey::from_seed(&secret), url);
        let payload = std::thread::spawn(move || panic!("{holders:?}")).join().unwrap_err();
        let printed = payload.downcast_ref::<String>().unwrap();
        assert!(printed.contains("api-key") && printed.contains("rpc.example.org"), "{printed}");
        for form in [hex::encode([0x1e; 8]), "30, 30, 30".to_owned()] {
            assert!(!printed.contains(&form), "{printed}");
        }
    }

    #[test]
    fn a_plain_key_has_64_hexadecimal_digits() {
        let key_file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &[u8]| {
            std::fs::write(key_file.path(), text).unwrap();
            account(key_file.path(), Password::Configured { key: "operator-password", file: None })
        };
        let digits = "0f".repeat(32);
        let address = Wallet::from_hex(&digits).unwrap().address();
        assert_eq!(read(digits.as_bytes()).unwrap().address(), address);
        assert_eq!(read(format!(" 0x{digits}\r\n").as_bytes()).unwrap().address(), address);
        for text in [&b""[..], b"0x", &[0xff; 64], format!("0x0x{digits}").as_bytes(), digits.split_at(5).1.as_bytes()]
        {
            assert_eq!(read(text).unwrap_err().code(), "not-hex");
        }
        assert_eq!(read("0".repeat(64).as_bytes()).unwrap_err().code(), "not-a-secret-key");
        assert_eq!(read(b"{}").unwrap_err().code(), "damaged-keystore");
        // A device such as /dev/zero never ends.
        assert_eq!(read(&vec![b' '; 1 << 20]).unwrap_err().code(), "file");
        assert!(super::read(Path::new("/dev/zero")).is_err());
    }
}
