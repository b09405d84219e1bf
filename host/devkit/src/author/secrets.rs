//! The secrets that an author gives to a plugin, and their redaction from recordings.
//!
//! A recording has a [`placeholder`] wherever a secret was. A request is redacted in the same way before it is looked up, so a
//! recording matches whatever value the secret has during a replay.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE, BASE64_URL_SAFE_NO_PAD};
use clap::Args;
use eigenshift_env::files::{decode_secret, file_error, read_bounded};
use eigenshift_plugin::{Manifest, SecretError, SecretValue, Secrets};
use zeroize::Zeroizing;

use super::error::AuthorError;

const MAX_FILE_BYTES: u64 = 1024 * 1024;

/// The option `--secret` of `dev` and `plugin test`.
#[derive(Args, Debug)]
pub struct SecretArgs {
    /// A file with a secret for the plugin, which overrides the one in tasks.toml. Repeat the option for several secrets.
    #[arg(long = "secret", value_name = "NAME=FILE", value_parser = parse_argument)]
    secrets: Vec<(String, PathBuf)>,
}

/// A value of `--secret` that is not `NAME=FILE`.
#[derive(Debug, thiserror::Error)]
#[error("write the secret's name, =, and a file")]
struct InvalidSecretArg;

fn parse_argument(text: &str) -> Result<(String, PathBuf), InvalidSecretArg> {
    let (name, file) = text.split_once('=').ok_or(InvalidSecretArg)?;
    Ok((name.to_owned(), file.into()))
}

impl SecretArgs {
    /// Reads the files. Blocks the thread.
    pub fn read(&self) -> Result<SecretValues, AuthorError> {
        let mut values = SecretValues::default();
        for (name, path) in &self.secrets {
            values.read(name, path)?;
        }
        Ok(values)
    }
}

/// The text that replaces a secret in a recording. Its characters need no escape in a URL, in JSON or in TOML.
pub fn placeholder(name: &str) -> String {
    format!("__secret_{name}__")
}

#[derive(Clone)]
struct Secret {
    for_host: SecretValue,
    /// The plugin host never returns a value, so redaction needs its own copy.
    bytes: Zeroizing<Vec<u8>>,
}

/// Secrets by name. `Debug` prints only the names.
#[derive(Clone, Default)]
pub struct SecretValues(BTreeMap<String, Secret>);

impl fmt::Debug for SecretValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl SecretValues {
    pub fn insert(&mut self, name: &str, bytes: Vec<u8>) -> Result<(), SecretError> {
        let bytes = Zeroizing::new(bytes);
        self.0.insert(name.to_owned(), Secret { for_host: SecretValue::new(bytes.clone())?, bytes });
        Ok(())
    }

    fn read(&mut self, name: &str, path: &Path) -> Result<(), AuthorError> {
        // The error omits the path: it is the secret itself if the author wrote `NAME=VALUE`.
        if !path.exists() {
            return Err(AuthorError::SecretFile { name: name.to_owned() });
        }
        let content = Zeroizing::new(read_bounded(path, MAX_FILE_BYTES)?);
        Ok(self.insert(name, decode_secret(&content).trim_ascii_end().to_vec()).map_err(|why| file_error(path, why))?)
    }

    /// Adds `others`, which take precedence.
    pub fn merge(&mut self, others: &Self) {
        self.0.extend(others.0.clone());
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub fn for_host(&self) -> Secrets {
        self.0.iter().map(|(name, secret)| (name.clone(), secret.for_host.clone())).collect()
    }

    /// Fails if the manifest lists a secret that has no value. The plugin host checks the same, but its advice is for operators.
    pub fn require(&self, manifest: &Manifest) -> Result<(), AuthorError> {
        let missing = manifest.secrets.iter().find(|name| !self.0.contains_key(name.as_str()));
        missing.map_or(Ok(()), |name| Err(AuthorError::SecretMissing { name: name.clone() }))
    }

    /// Warns about each secret that the manifest does not list.
    pub fn warn_if_unlisted(&self, manifest: &Manifest) {
        for name in self.0.keys().filter(|name| !manifest.secrets.contains(*name)) {
            eprintln!("warning: the plugin does not get the secret {name:?}: add it to `secrets` in avs.toml");
        }
    }

    pub fn redactor(&self) -> Redactor {
        let mut patterns = Vec::new();
        for (name, secret) in &self.0 {
            let pattern = |bytes: Vec<u8>| Pattern { name: name.clone(), bytes: Zeroizing::new(bytes) };
            patterns.extend(encodings(&secret.bytes).into_iter().map(pattern));
        }
        // One secret may be a prefix of another.
        patterns.sort_by_key(|pattern| std::cmp::Reverse(pattern.bytes.len()));
        Redactor(patterns)
    }
}

/// Returns a value as it is, in hexadecimal and in base64.
fn encodings(value: &[u8]) -> Vec<Vec<u8>> {
    let mut forms = vec![value.to_vec(), hex::encode(value).into_bytes(), hex::encode_upper(value).into_bytes()];
    for (padded, unpadded) in [(BASE64_STANDARD, BASE64_STANDARD_NO_PAD), (BASE64_URL_SAFE, BASE64_URL_SAFE_NO_PAD)] {
        forms.push(padded.encode(value).into_bytes());
        forms.push(unpadded.encode(value).into_bytes());
        // Inside longer data, such as `user:key` of basic authentication, only whole groups of three bytes have a known encoding.
        for skipped in 0..3 {
            let rest = value.get(skipped..).unwrap_or_default();
            forms.extend(rest.get(..rest.len() / 3 * 3).map(|groups| unpadded.encode(groups).into_bytes()));
        }
    }
    forms
}

/// One encoding of the secret `name`. Never empty, because a secret has at least 8 bytes.
struct Pattern {
    name: String,
    bytes: Zeroizing<Vec<u8>>,
}

impl Pattern {
    /// Returns the length of this pattern at the start of `text`. Encoders disagree on which bytes they escape, so each byte may be
    /// escaped or not.
    fn length_in(&self, text: &[u8]) -> Option<usize> {
        if text.starts_with(&self.bytes) {
            return Some(self.bytes.len());
        }
        self.bytes.iter().try_fold(0_usize, |at, byte| Some(at + byte_length(*byte, text.get(at..)?)?))
    }
}

/// Returns the length of `byte` at the start of `text`: literal, percent-encoded once or twice, or escaped as in a form or in JSON.
fn byte_length(byte: u8, text: &[u8]) -> Option<usize> {
    let is_byte = |high: &u8, low: &u8| {
        let mut decoded = [0];
        hex::decode_to_slice([*high, *low], &mut decoded).is_ok() && decoded == [byte]
    };
    match text {
        // For `%` itself, this would also consume the next two bytes of the secret.
        [b'%', b'2', b'5', high, low, ..] if byte != b'%' && is_byte(high, low) => Some(5),
        [b'%', high, low, ..] if is_byte(high, low) => Some(3),
        [b'\\', b'u', b'0', b'0', high, low, ..] if is_byte(high, low) => Some(6),
        [b'\\', escaped @ (b'"' | b'\\' | b'/'), ..] if *escaped == byte => Some(2),
        [b'\\', letter, ..] if matches!((*letter, byte), (b'n', b'\n') | (b'r', b'\r') | (b't', b'\t')) => Some(2),
        [b'+', ..] if byte == b' ' => Some(1),
        [first, ..] if *first == byte => Some(1),
        _ => None,
    }
}

/// Replaces secrets with their placeholders. The patterns are sorted, longest first.
#[derive(Default)]
pub struct Redactor(Vec<Pattern>);

impl fmt::Debug for Redactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Redactor").finish_non_exhaustive()
    }
}

impl Redactor {
    /// Returns the name and the length of the secret at the start of `text`.
    fn at_start(&self, text: &[u8]) -> Option<(&str, usize)> {
        self.0.iter().find_map(|pattern| Some((pattern.name.as_str(), pattern.length_in(text)?)))
    }

    pub fn redact(&self, mut text: &[u8]) -> Vec<u8> {
        let mut redacted = Vec::with_capacity(text.len());
        while let Some((first, rest)) = text.split_first() {
            if let Some((name, length)) = self.at_start(text) {
                redacted.extend_from_slice(placeholder(name).as_bytes());
                text = text.get(length..).unwrap_or_default();
            } else {
                redacted.push(*first);
                text = rest;
            }
        }
        redacted
    }

    /// Returns the name of the first secret in `text`.
    pub fn find(&self, text: &[u8]) -> Option<&str> {
        (0..text.len()).find_map(|at| self.at_start(text.get(at..)?)).map(|(name, _)| name)
    }
}

#[cfg(test)]
impl SecretValues {
    pub fn of(secrets: &[(&str, &str)]) -> Self {
        let mut values = Self::default();
        secrets.iter().for_each(|(name, text)| values.insert(name, text.as_bytes().to_vec()).unwrap());
        values
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redact(secrets: &[(&str, &str)], text: &str) -> String {
        String::from_utf8(SecretValues::of(secrets).redactor().redact(text.as_bytes())).unwrap()
    }

    #[test]
    fn a_secret_is_redacted_in_every_usual_encoding() {
        let secret = "k3y+\"with\" /100%25";
        for form in [
            secret.to_owned(),
            "k3y%2B%22with%22%20%2F100%2525".to_owned(),
            "k3y%2b%22with%22+%2f100%2525".to_owned(),
            "k3y+%22with%22%20/100%2525".to_owned(),
            r#"k3y\u002B\"with\" \/100\u002525"#.to_owned(),
            hex::encode(secret),
            BASE64_STANDARD.encode(secret),
        ] {
            assert_eq!(redact(&[("key", secret)], &format!("a={form}&b")), "a=__secret_key__&b", "{form}");
        }
        assert_eq!(redact(&[("key", "abcd/efgh")], "next=abcd%252Fefgh"), "next=__secret_key__");
        assert_eq!(redact(&[("key", secret)], "k3y+\"with\" 100 %"), "k3y+\"with\" 100 %");
    }

    #[test]
    fn a_secret_is_found_at_any_offset_inside_base64() {
        let redactor = SecretValues::of(&[("key", "0123456789abcdef")]).redactor();
        for user in ["a", "ab", "abc"] {
            let header = BASE64_STANDARD.encode(format!("{user}:0123456789abcdef:"));
            assert_eq!(redactor.find(header.as_bytes()), Some("key"), "{user}");
        }
        assert_eq!(redactor.find(b"0123456789abcde"), None);
    }

    #[test]
    fn the_longest_secret_wins() {
        let secrets = [("short", "password"), ("long", "password-of-root")];
        assert_eq!(redact(&secrets, "password-of-root password"), "__secret_long__ __secret_short__");
    }

    #[test]
    fn a_secret_file_takes_precedence_and_a_value_in_its_place_is_not_echoed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key");
        std::fs::write(&path, "a-secret-key\n").unwrap();
        let mut values = SecretValues::of(&[("api-key", "a-test-value"), ("other", "another-key")]);
        values.merge(&SecretArgs { secrets: vec![("api-key".to_owned(), path)] }.read().unwrap());
        assert_eq!(format!("{values:?}"), r#"{"api-key", "other"}"#);
        assert_eq!(values.redactor().redact(b"a-secret-key a-test-value"), b"__secret_api-key__ a-test-value");
        let mistaken = SecretArgs { secrets: vec![("api-key".to_owned(), "a-secret-key".into())] };
        let why = mistaken.read().unwrap_err().to_string();
        assert!(why.contains("api-key=FILE") && !why.contains("a-secret-key"), "{why}");
    }
}
