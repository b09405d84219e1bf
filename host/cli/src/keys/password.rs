//! Where the password of a key file comes from.

use std::env::VarError;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use eigenshift_env::files::{file_error, not_utf8, read_private};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

use super::KeyError;
use crate::logs;

/// The environment variable from which CLI commands read a key file's password.
pub(super) const VARIABLE: &str = "EIGENSHIFT_PASSWORD";

/// The longest line that a terminal can deliver.
const MAX_PASSWORD_BYTES: usize = 4095;

/// Password options of a command that opens a key file.
#[derive(Args, Clone, Debug, Default)]
pub struct PasswordArgs {
    /// File with the password of the key file, on one line. [default: the variable EIGENSHIFT_PASSWORD, or else a prompt]
    #[arg(long, value_name = "FILE")]
    pub(super) password_file: Option<PathBuf>,
}

/// Where the password of an existing key file comes from.
#[derive(Clone, Copy, Debug)]
pub enum Password<'a> {
    /// The password file, if the configuration sets one. `key` is the configuration key for it.
    Configured {
        key: &'static str,
        file: Option<&'a Path>,
    },
    Command(&'a PasswordArgs),
}

impl Password<'_> {
    /// Whether a password file is specified. That makes sense only for an encrypted key.
    pub(super) fn is_specified(&self) -> bool {
        match self {
            Self::Configured { file, .. } => file.is_some(),
            Self::Command(args) => args.password_file.is_some(),
        }
    }

    /// Returns the password of the key file `path`.
    pub(super) fn get(&self, path: &Path) -> Result<Zeroizing<String>, KeyError> {
        match self {
            Self::Configured { file: Some(file), .. } => read(file),
            Self::Configured { key, file: None } => Err(KeyError::NoPassword { path: path.to_owned(), key }),
            Self::Command(args) => {
                args.given().unwrap_or_else(|| prompt_password(&format!("Password of {}", path.display())))
            }
        }
    }
}

impl PasswordArgs {
    /// Returns the password from `--password-file` or the environment variable, if one is given.
    fn given(&self) -> Option<Result<Zeroizing<String>, KeyError>> {
        if let Some(file) = &self.password_file {
            return Some(read(file));
        }
        match std::env::var(VARIABLE) {
            Ok(password) => Some(Ok(Zeroizing::new(password))),
            Err(VarError::NotPresent) => None,
            Err(VarError::NotUnicode(_)) => Some(Err(KeyError::Variable)),
        }
    }

    /// Returns the password for a new key file. Prompts twice, because the input is hidden.
    pub(super) fn choose(&self) -> Result<Zeroizing<String>, KeyError> {
        if let Some(given) = self.given() {
            return given.map(|given| Zeroizing::new(given.trim_start_matches('\u{feff}').to_owned()));
        }
        let password = prompt_password("New password")?;
        if password == prompt_password("The same password again")? {
            Ok(password)
        } else {
            Err(KeyError::PasswordsDiffer)
        }
    }
}

/// Reads a password file, without the line break that editors add at the end.
///
/// Extra lines only cause a warning: earlier releases encrypted keys with all lines as the password.
fn read(path: &Path) -> Result<Zeroizing<String>, KeyError> {
    let bytes = read_private(path, MAX_PASSWORD_BYTES as u64)?;
    let text = std::str::from_utf8(&bytes).map_err(|_| file_error(path, not_utf8(&bytes)))?;
    let password = text.trim_end_matches(['\r', '\n']);
    if password.contains('\n') {
        let path = path.display();
        logs::warn(&format!(
            "{path}: line 2 and all further lines are part of the password; other tools may ignore them"
        ));
    }
    Ok(Zeroizing::new(password.to_owned()))
}

fn prompt_password(question: &str) -> Result<Zeroizing<String>, KeyError> {
    let no_terminal_error = KeyError::NoTerminal {
        what: "the password",
        instead: "--password-file, or set the environment variable EIGENSHIFT_PASSWORD",
    };
    prompt(question, no_terminal_error)
}

/// Prompts on the terminal with echo disabled. Fails with `no_terminal_error` if there is no terminal.
pub(super) fn prompt(question: &str, no_terminal_error: KeyError) -> Result<Zeroizing<String>, KeyError> {
    let terminal = std::io::stdin();
    let Ok(original) = tcgetattr(&terminal) else { return Err(no_terminal_error) };
    let terminal_error = |error: std::io::Error| KeyError::File(file_error(Path::new("the terminal"), error));
    let mut no_echo = original.clone();
    no_echo.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&terminal, OptionalActions::Flush, &no_echo).map_err(|error| terminal_error(error.into()))?;
    eprint!("{question}: ");
    let _ = std::io::stderr().flush();
    // Read unbuffered, because a buffer would keep a copy of the secret. A terminal delivers one line at a time.
    let mut line = Zeroizing::new([0; MAX_PASSWORD_BYTES + 1]);
    let read = rustix::io::read(&terminal, line.as_mut_slice());
    let restore_result = tcsetattr(&terminal, OptionalActions::Now, &original);
    eprintln!();
    let length =
        read.and_then(|length| restore_result.map(|()| length)).map_err(|error| terminal_error(error.into()))?;
    let input = line.get(..length).and_then(|bytes| std::str::from_utf8(bytes).ok());
    let input = input.and_then(|text| text.strip_suffix('\n'));
    let input =
        input.ok_or_else(|| file_error(Path::new("the terminal"), "expected a line in UTF-8, up to 4095 bytes"))?;
    Ok(Zeroizing::new(input.to_owned()))
}
