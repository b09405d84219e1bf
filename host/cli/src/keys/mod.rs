//! `eigenshift keys`: generate, import and inspect key files.
//!
//! `api` generates the API keys of applications, and `password` obtains passwords.

mod api;
mod password;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Args, Subcommand, ValueEnum};
use eigenshift_bls::keystore::{self, AccountKeystore, Kdf, Keystore, KeystoreError};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::Wallet;
use eigenshift_env::Env;
use eigenshift_env::files::{create_private, file_error, file_io_error};
use eigenshift_node::OperatorKeys;
use eigenshift_service::keys::{self, Content, KeyError, account, keystore_error};
use zeroize::Zeroizing;

pub use self::password::PasswordArgs;
use crate::{CliError, say};

#[derive(Subcommand, Debug)]
pub enum KeysCommand {
    /// Generate a key, and write it to a new encrypted file.
    New {
        #[command(flatten)]
        to: NewFile,
        /// Write the key unencrypted. Anyone who can read the file has the key.
        #[arg(long, conflicts_with = "password_file")]
        plain: bool,
    },
    /// Encrypt an existing key (64 hexadecimal digits) into a new file.
    Import {
        #[command(flatten)]
        to: NewFile,
        /// File with the key. [default: the command asks for the key]
        #[arg(long, value_name = "FILE")]
        from: Option<PathBuf>,
    },
    /// Show what is in a key file: the type, the address or the public key, and whether it is encrypted. Never shows the
    /// secret. With --password-file, also checks that the password opens an encrypted file.
    Show {
        /// The key file.
        file: PathBuf,
        #[command(flatten)]
        password: PasswordArgs,
    },
    /// Generate an API key for an application. Prints the key once, and the section to add to the configuration.
    Api(api::ApiKeyArgs),
}

#[derive(Args, Debug)]
pub struct NewFile {
    /// What the key is for.
    #[arg(value_name = "TYPE")]
    key_type: KeyType,
    /// The new file. The command never overwrites one.
    file: PathBuf,
    #[command(flatten)]
    password: PasswordArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum KeyType {
    /// The account of an operator, a sender or a publisher, or an operator's ECDSA signing key
    Ecdsa,
    /// An operator's BLS key over BN254, which EigenLayer's contracts check
    Bls,
    /// An operator's BLS key over BLS12-381
    #[value(name = "bls12-381")]
    Bls12381,
}

impl From<Curve> for KeyType {
    fn from(curve: Curve) -> Self {
        match curve {
            Curve::Bn254 => Self::Bls,
            Curve::Bls12381 => Self::Bls12381,
        }
    }
}

/// A key of any type.
enum Key {
    Account(Wallet),
    Bls(SecretKey),
}

impl Key {
    /// Returns `None` if the bytes are not a valid secret key of this type.
    fn from_bytes(key_type: KeyType, secret: &[u8; 32]) -> Option<Self> {
        let bls = |curve| SecretKey::from_bytes(curve, secret).ok().map(Self::Bls);
        match key_type {
            KeyType::Ecdsa => Wallet::from_bytes(secret).ok().map(Self::Account),
            KeyType::Bls => bls(Curve::Bn254),
            KeyType::Bls12381 => bls(Curve::Bls12381),
        }
    }

    fn generate(key_type: KeyType, env: &Env) -> Result<Self, eigenshift_chain::Error> {
        let bls = |curve| Self::Bls(SecretKey::generate(curve, |bytes| env.random.fill(bytes)));
        Ok(match key_type {
            KeyType::Ecdsa => Self::Account(Wallet::random(env)?),
            KeyType::Bls => bls(Curve::Bn254),
            KeyType::Bls12381 => bls(Curve::Bls12381),
        })
    }

    fn to_bytes(&self) -> Zeroizing<[u8; 32]> {
        match self {
            Self::Account(wallet) => wallet.to_bytes(),
            Self::Bls(secret) => secret.to_bytes(),
        }
    }

    fn encrypt(&self, password: &str, env: &Env) -> Result<String, KeystoreError> {
        match self {
            Self::Account(wallet) => wallet.to_key_file(password, Kdf::default(), env),
            Self::Bls(secret) => {
                keystore::new_key_file(secret, password, Kdf::default(), |bytes| env.random.fill(bytes))
            }
        }
    }

    /// Formats the address or the public key.
    fn public(&self) -> String {
        match self {
            Self::Account(wallet) => format_address(wallet),
            Self::Bls(secret) => format_public_key(&keystore::public_key_text(secret)),
        }
    }
}

fn format_address(wallet: &Wallet) -> String {
    format!("address  {}", wallet.address())
}

fn format_public_key(text: &str) -> String {
    format!("public key  {text}")
}

/// Runs a command. Blocks: it may prompt, and encryption takes about a second.
pub fn run(command: KeysCommand) -> Result<(), CliError> {
    let env = Env::real();
    match command {
        KeysCommand::New { to, plain } => {
            ensure_file_is_new(&to.file)?;
            let key = Key::generate(to.key_type, &env)?;
            if plain {
                return Ok(write(&to.file, &key, &Zeroizing::new(hex::encode(key.to_bytes().as_slice())))?);
            }
            Ok(encrypt(&to, &key, &env)?)
        }
        KeysCommand::Import { to, from } => {
            ensure_file_is_new(&to.file)?;
            let key = Key::from_bytes(to.key_type, &*key_to_import(from.as_deref())?);
            let key = key.ok_or_else(|| KeyError::Number(from.unwrap_or_else(|| "the key".into())))?;
            Ok(encrypt(&to, &key, &env)?)
        }
        KeysCommand::Show { file, password } => Ok(show(&file, &password)?),
        KeysCommand::Api(args) => {
            api::generate(&args, &env);
            Ok(())
        }
    }
}

/// Generates a BLS key over `curve`, or else an account's key, into a new file. Encrypts it if there is a password file. Blocks.
pub(crate) fn create(file: &Path, curve: Option<Curve>, password_file: Option<&Path>) -> Result<(), CliError> {
    let key_type = curve.map_or(KeyType::Ecdsa, KeyType::from);
    let password = PasswordArgs { password_file: password_file.map(Path::to_owned) };
    run(KeysCommand::New { to: NewFile { key_type, file: file.to_owned(), password }, plain: password_file.is_none() })
}

/// Opens an operator's keys for `eigenshift devnet`. Passwords come from the environment variable or from a prompt.
pub(crate) fn open_example_keys(operator: &Path, bls_key: &Path) -> Result<OperatorKeys, CliError> {
    let args = PasswordArgs::default();
    let wallet = account(operator, args.source())?;
    Ok(OperatorKeys { wallet, bls: Arc::new(keys::bls(bls_key, Curve::Bn254, args.source())?) })
}

/// Fails if the file exists. Writing would fail too, but only after the prompts.
fn ensure_file_is_new(path: &Path) -> Result<(), KeyError> {
    if path.symlink_metadata().is_ok() { Err(KeyError::Exists(path.to_owned())) } else { Ok(()) }
}

/// Returns the key to import: from its file, or from the terminal.
fn key_to_import(from: Option<&Path>) -> Result<Zeroizing<[u8; 32]>, KeyError> {
    let Some(path) = from else {
        let no_terminal_error = KeyError::NoTerminal { what: "the key", instead: "its file with --from" };
        let input = password::prompt("Secret key, 64 hexadecimal digits or a decimal number", no_terminal_error)?;
        return keys::parse_plain_secret(Path::new("the key"), &input);
    };
    // Detect a secret key that was passed in place of a path: a "no such file" error would print the key.
    if !path.exists()
        && path.to_str().is_some_and(|text| {
            text.len() >= 64 && text.trim_start_matches("0x").bytes().all(|byte| byte.is_ascii_hexdigit())
        })
    {
        let why = "name a file, or leave --from out and type the key; your shell's history may have the key now";
        return Err(file_error(Path::new("--from"), why).into());
    }
    match keys::read(path)? {
        Content::Plain(secret) => Ok(secret),
        Content::Encrypted(_) => Err(KeyError::Encrypted(path.to_owned())),
    }
}

fn encrypt(to: &NewFile, key: &Key, env: &Env) -> Result<(), KeyError> {
    let text = key.encrypt(&to.password.choose()?, env).map_err(|error| keystore_error(&to.file, error))?;
    write(&to.file, key, &text)
}

fn write(path: &Path, key: &Key, text: &str) -> Result<(), KeyError> {
    create_private(path, text).map_err(|error| match error.kind() {
        std::io::ErrorKind::AlreadyExists => KeyError::Exists(path.to_owned()),
        _ => file_io_error(path, &error).into(),
    })?;
    say(&format!("wrote {}", path.display()));
    say(&key.public());
    Ok(())
}

fn show(path: &Path, password: &PasswordArgs) -> Result<(), KeyError> {
    let json = match keys::read(path)? {
        Content::Encrypted(json) => json,
        Content::Plain(secret) => {
            if KeyType::value_variants().iter().all(|key_type| Key::from_bytes(*key_type, &secret).is_none()) {
                return Err(KeyError::Number(path.to_owned()));
            }
            say("encrypted  no");
            for key_type in KeyType::value_variants() {
                if let (Some(name), Some(key)) = (key_type.to_possible_value(), Key::from_bytes(*key_type, &secret)) {
                    say(&format!("as {}  {}", name.get_name(), key.public()));
                }
            }
            return Ok(());
        }
    };
    // The variable does not count: it may be set for another key.
    let checks_password = password.password_file.is_some();
    let (key_type, public) = match AccountKeystore::parse(&json) {
        Ok(AccountKeystore { address: Some(address), .. }) if !checks_password => {
            (KeyType::Ecdsa, format!("address  {address}"))
        }
        // Without a password file, this is a file of Foundry or viem, which leave the address out.
        Ok(_) => (KeyType::Ecdsa, format_address(&account(path, password.source())?)),
        Err(KeystoreError::NotAccount) => {
            let file = Keystore::parse(&json).map_err(|error| keystore_error(path, error))?;
            if checks_password {
                keys::bls(path, file.curve, password.source())?;
            }
            (file.curve.into(), format_public_key(file.public_key.as_deref().unwrap_or("not in the file")))
        }
        Err(error) => return Err(keystore_error(path, error)),
    };
    say("encrypted  yes");
    say(&format!("type  {}", key_type.to_possible_value().map(|name| name.get_name().to_owned()).unwrap_or_default()));
    say(&public);
    Ok(())
}
