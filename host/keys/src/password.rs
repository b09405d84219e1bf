//! Where the password of a key file comes from.

use std::path::Path;

use eigenshift_env::files::{NotText, decode, file_error, read_private};
use zeroize::Zeroizing;

use super::KeyError;

/// The environment variable from which CLI commands read a key file's password.
pub const VARIABLE: &str = "EIGENSHIFT_PASSWORD";

/// The longest line that a terminal can deliver.
pub const MAX_PASSWORD_BYTES: usize = 4095;

/// Where the password of an existing key file comes from.
#[derive(Clone, Copy, Debug)]
pub enum Password<'a> {
    /// The password file, if the configuration sets one. `key` is the configuration key for it.
    Configured { key: &'static str, file: Option<&'a Path> },
    /// The password file, or else the result of `ask`, which gets the key's path. Only an encrypted key asks.
    Interactive { file: Option<&'a Path>, ask: fn(&Path) -> Result<Zeroizing<String>, KeyError> },
}

impl Password<'_> {
    /// Whether a password file is specified. That makes sense only for an encrypted key.
    pub(crate) fn is_specified(&self) -> bool {
        match self {
            Self::Configured { file, .. } | Self::Interactive { file, .. } => file.is_some(),
        }
    }

    /// Returns the password of the key file `path`.
    pub(crate) fn get(&self, path: &Path) -> Result<Zeroizing<String>, KeyError> {
        match self {
            Self::Configured { file: Some(file), .. } | Self::Interactive { file: Some(file), .. } => read(file),
            Self::Configured { key, file: None } => Err(KeyError::NoPassword { path: path.to_owned(), key }),
            Self::Interactive { file: None, ask } => ask(path),
        }
    }
}

/// Reads a password file, without the line break that editors add at the end.
///
/// Extra lines and zero bytes only cause a warning: stored keys may have them in their password.
pub fn read(path: &Path) -> Result<Zeroizing<String>, KeyError> {
    let bytes = read_private(path, MAX_PASSWORD_BYTES as u64)?;
    let text = match (decode(&bytes), std::str::from_utf8(&bytes)) {
        (Err(NotText::ZeroByte(_)), Ok(text)) => {
            let path = path.display();
            crate::warn(&format!("{path}: the password includes zero bytes, as UTF-16 without a byte order mark has"));
            Zeroizing::new(text.to_owned())
        }
        (decoded, _) => decoded.map_err(|why| file_error(path, why))?,
    };
    let password = text.trim_end_matches(['\r', '\n']);
    if password.contains('\n') {
        let path = path.display();
        crate::warn(&format!(
            "{path}: line 2 and all further lines are part of the password; other tools may ignore them"
        ));
    }
    Ok(Zeroizing::new(password.to_owned()))
}
