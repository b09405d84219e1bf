//! Why a command or a node cannot use a key file.

use std::path::PathBuf;

use eigenshift_bls::keystore::KeystoreError;
use eigenshift_env::files::{FileError, NotText};

use super::password::VARIABLE;

/// Why a command or a node cannot use a key file. Printed as `eigenshift: CODE: MESSAGE`. No variant carries a secret.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    /// A key file or a password file is missing, cannot be read or written, or is too long.
    #[error(transparent)]
    File(#[from] FileError),
    /// The key file cannot be decrypted or written. The code is that of the underlying error.
    #[error("{path}: {error}", path = path.display())]
    Keystore { path: PathBuf, error: KeystoreError },
    /// The number in the file is zero, or too large for a secret key of its type.
    #[error("{}: the number is not a secret key of this type; check the file, and the curve of a BLS key", .0.display())]
    Number(PathBuf),
    /// The key file is neither UTF-8, nor UTF-16 with a byte order mark.
    #[error("{path}: {why}", path = path.display())]
    NotText { path: PathBuf, why: NotText },
    /// An unencrypted key has a character that is invisible or looks like ASCII. Such characters come with copied text.
    #[error("{path}: line {line}, column {column} has {character}", path = path.display())]
    Lookalike { path: PathBuf, line: usize, column: usize, character: String },
    /// An unencrypted key file has more than one line of text.
    #[error("{path}: line {line} is a second line of text: the file must have only the key, on one line", path = path.display())]
    KeyLines { path: PathBuf, line: usize },
    /// The key file is encrypted, and the configuration sets no password file for it.
    #[error("{path}: the key is encrypted; write the password into a file, and name the file in `{key}`", path = path.display())]
    NoPassword { path: PathBuf, key: &'static str },
    /// The configuration or the command gives a password, but the key is not encrypted, so the key is less protected than its operator
    /// believes.
    #[error("{}: the key is not encrypted, but a password is given; encrypt the key with `eigenshift keys import`, or give no password", .0.display())]
    NotEncrypted(PathBuf),
    /// `eigenshift keys import` expects an unencrypted key, but the key in the file is already encrypted.
    #[error("{}: this key is already encrypted: use the file as it is", .0.display())]
    Encrypted(PathBuf),
    /// The command must prompt for a password or a key, but standard input is not a terminal.
    #[error("there is no terminal to ask for {what}; give {instead}")]
    NoTerminal { what: &'static str, instead: &'static str },
    /// The password does not decrypt the key file, and it begins or ends with a space.
    #[error("{}: the password does not open the key file, and it begins or ends with a space: remove the space, if it is not a part of it", .0.display())]
    Spaces(PathBuf),
    /// The password does not decrypt the key file, and it contains a line break. The whole content of a password file counts as the
    /// password.
    #[error("{}: the password does not open the key file, and it has more than one line: delete the other lines from the password file", .0.display())]
    PasswordLines(PathBuf),
    /// The password for a new key file and its confirmation differ.
    #[error("the two passwords differ; run the command again")]
    PasswordsDiffer,
    /// The password in the environment variable is not valid UTF-8.
    #[error("the password in {VARIABLE} is not UTF-8; give --password-file")]
    Variable,
    /// `eigenshift keys` never overwrites a file: the key in it would be lost.
    #[error("{} exists; choose another name", .0.display())]
    Exists(PathBuf),
    /// The configuration has neither the operator's address nor its key.
    #[error("the configuration names no operator; set `operator` to the account's address")]
    NoOperator,
    /// The configuration has neither a signing key's file nor its remote signer.
    #[error("the configuration names no signing key; set `signing-key`")]
    NoSigningKey,
    /// The signing key is BLS and the registry holds ECDSA keys, or the reverse.
    #[error("{path}: this is {found} key, but the AVS's registry-kind needs {needed} key: create one with `eigenshift keys new {key_type}`", path = path.display())]
    WrongScheme { path: PathBuf, found: &'static str, needed: &'static str, key_type: &'static str },
    /// An ECDSA signing key is also the operator's or the sender's account. A plugin could then sign messages in that account's name.
    #[error(
        "{0} is both the signing key and the operator's or sender's account: create a separate signing key with `eigenshift keys new ecdsa`, and register it with `eigenshift operator register`"
    )]
    SigningKeyIsAccount(eigenshift_types::Address),
    /// TLS for the URL in `sender-signer` or `signing-signer` cannot be set up. Usually the machine has no root certificates.
    #[error("{0}; check the root certificates of this machine")]
    Signer(String),
}

impl KeyError {
    /// The stable code, for scripts.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::File(_) => "file",
            Self::Keystore { error, .. } => error.code(),
            Self::Number(_) => "not-a-secret-key",
            Self::NotText { .. } => "not-hex",
            Self::Lookalike { .. } => "not-hex",
            Self::KeyLines { .. } => "not-hex",
            Self::NoPassword { .. } => "password-missing",
            Self::NotEncrypted(_) => "not-encrypted",
            Self::Encrypted(_) => "not-hex",
            Self::NoTerminal { .. } => "no-terminal",
            Self::Spaces(_) => "wrong-password",
            Self::PasswordLines(_) => "wrong-password",
            Self::PasswordsDiffer => "passwords-differ",
            Self::Variable => "password-not-utf8",
            Self::Exists(_) => "file-exists",
            Self::NoOperator => "operator-missing",
            Self::NoSigningKey => "signing-key-missing",
            Self::WrongScheme { .. } => "wrong-scheme",
            Self::SigningKeyIsAccount(_) => "signing-key-is-account",
            Self::Signer(_) => "signer-tls",
        }
    }
}
