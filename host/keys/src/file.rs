//! Open key files: both encrypted and unencrypted ones.

use std::path::Path;

use eigenshift_bls::keystore::{self, AccountKeystore, Keystore, KeystoreError};
use eigenshift_bls::{Curve, Scheme, SecretKey};
use eigenshift_chain::Wallet;
use eigenshift_config::lookalikes::Lookalike;
use eigenshift_env::files::{decode, read_zeroizing, warn_if_world_readable};
use zeroize::Zeroizing;

use super::KeyError;
use super::once::{Input, recall, remember};
use super::password::Password;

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
    let text = decode(&bytes).map_err(|why| KeyError::NotText { path: path.to_owned(), why })?;
    if text.trim_ascii_start().starts_with('{') {
        return Ok(Content::Encrypted(Zeroizing::new(text.as_bytes().to_vec())));
    }
    warn_if_world_readable(path);
    parse_plain_secret(path, &text).map(Content::Plain)
}

/// Parses an unencrypted key. Warns about a short one, because dropped leading zeros are indistinguishable from truncation.
pub fn parse_plain_secret(path: &Path, text: &str) -> Result<Zeroizing<[u8; 32]>, KeyError> {
    let secret = keystore::secret_from_text(text)
        .map_err(|error| diagnose(path, text).unwrap_or_else(|| keystore_error(path, error)))?;
    let digits = text.trim().trim_start_matches("0x").len();
    if digits < 64 {
        let fix = "if it was truncated, it is a different key: copy it again. Otherwise add the leading zeros";
        crate::warn(&format!("{} has {digits} of 64 digits; {fix}", path.display()));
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

/// Opens a key file. `plain` builds the key from its secret, which `secret_of` returns. `parse` must reject files of another type, so
/// that the user is not prompted for the password of the wrong file.
fn open<File, Key>(
    path: &Path,
    password: Password<'_>,
    scheme: Scheme,
    plain: impl FnOnce(&[u8; 32]) -> Option<Key>,
    secret_of: fn(&Key) -> Zeroizing<[u8; 32]>,
    parse: impl FnOnce(&[u8]) -> Result<File, KeystoreError>,
    decrypt: impl Fn(&File, &str) -> Result<Key, KeystoreError>,
) -> Result<Key, KeyError> {
    match read(path)? {
        Content::Plain(_) if password.is_specified() => Err(KeyError::NotEncrypted(path.to_owned())),
        Content::Plain(secret) => plain(&secret).ok_or_else(|| KeyError::Number(path.to_owned())),
        Content::Encrypted(json) => {
            let file = parse(&json).map_err(|error| keystore_error(path, error))?;
            let password_text = password.get(path)?;
            let input = Input { json, password: password_text.clone(), scheme };
            if let Some(key) = recall(&input).and_then(|secret| plain(&secret)) {
                return Ok(key);
            }
            match decrypt(&file, &password_text) {
                // Release 0.1 encrypted keys with the password file's byte order mark.
                Err(KeystoreError::WrongPassword { .. }) => {
                    decrypt(&file, &Zeroizing::new(["\u{feff}", &password_text].concat()))
                }
                result => result,
            }
            .inspect(|key| remember(input, Box::new(secret_of(key))))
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
    let plain = |secret: &[u8; 32]| Wallet::from_bytes(secret).ok();
    open(path, password, Scheme::Ecdsa, plain, Wallet::to_bytes, AccountKeystore::parse, Wallet::open)
}

/// Opens a BLS key. Decrypting takes a second, and blocks.
pub fn bls(path: &Path, curve: Curve, password: Password<'_>) -> Result<SecretKey, KeyError> {
    let plain = |secret: &[u8; 32]| SecretKey::from_bytes(curve, secret).ok();
    open(path, password, curve.into(), plain, SecretKey::to_bytes, Keystore::parse, |file, password| {
        file.open(password, curve)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_decrypted_once_for_each_password_and_scheme_and_only_within_the_scope() {
        let key_file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(key_file.path(), "{}").unwrap();
        let decryptions = std::cell::Cell::new(0);
        let decrypt = |(): &(), _: &str| {
            decryptions.set(decryptions.get() + 1);
            Ok([decryptions.get(); 32])
        };
        let read = |ask, scheme| {
            let password = Password::Interactive { file: None, ask };
            open(key_file.path(), password, scheme, |key| Some(*key), |key| (*key).into(), |_| Ok(()), decrypt).unwrap()
                [0]
        };
        let [one, two]: [fn(&Path) -> _; 2] = [|_| Ok("1".to_owned().into()), |_| Ok("2".to_owned().into())];
        let (ecdsa, bls) = (Scheme::Ecdsa, Curve::Bn254.into());
        let keys = crate::decrypting_once(|| [read(one, ecdsa), read(two, ecdsa), read(one, bls), read(one, ecdsa)]);
        assert_eq!((keys, read(one, ecdsa), read(one, ecdsa)), ([1, 2, 3, 1], 4, 5));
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
