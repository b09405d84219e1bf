//! Obtains passwords from `--password-file`, the environment or the terminal.

use std::env::VarError;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use eigenshift_env::files::{decode, file_error};
use eigenshift_service::keys::KeyError;
use eigenshift_service::keys::password::{self, MAX_PASSWORD_BYTES, Password, VARIABLE};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

/// Password options of a command that opens a key file.
#[derive(Args, Clone, Debug, Default)]
pub struct PasswordArgs {
    /// File with the password of the key file, on one line. [default: the variable EIGENSHIFT_PASSWORD, or else a prompt]
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<PathBuf>,
}

impl PasswordArgs {
    /// Returns where the password of an existing key file comes from.
    pub fn source(&self) -> Password<'_> {
        Password::Interactive { file: self.password_file.as_deref(), ask }
    }

    /// Returns the password for a new key file. Prompts twice, because the input is hidden.
    pub(super) fn choose(&self) -> Result<Zeroizing<String>, KeyError> {
        if let Some(given) = self.password_file.as_deref().map(password::read).or_else(from_variable) {
            return given;
        }
        let password = prompt_password("New password")?;
        if password == prompt_password("The same password again")? {
            Ok(password)
        } else {
            Err(KeyError::PasswordsDiffer)
        }
    }
}

fn from_variable() -> Option<Result<Zeroizing<String>, KeyError>> {
    match std::env::var(VARIABLE) {
        Ok(password) => Some(decode(Zeroizing::new(password).as_bytes()).map_err(|_| KeyError::Variable)),
        Err(VarError::NotPresent) => None,
        Err(VarError::NotUnicode(_)) => Some(Err(KeyError::Variable)),
    }
}

fn ask(key: &Path) -> Result<Zeroizing<String>, KeyError> {
    from_variable().unwrap_or_else(|| prompt_password(&format!("Password of {}", key.display())))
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
