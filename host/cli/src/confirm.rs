//! Asks the user before a command signs or spends.

use std::io::{BufRead, IsTerminal, Read};

use crate::CliError;

const MAX_REPLY_BYTES: u64 = 64;

/// Why a command stops before it signs or spends.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfirmError {
    /// The command has shown what it would do, but there is no terminal to ask, or the reply was not `yes`.
    #[error("stopped before this step: to confirm it, run the command again with --yes")]
    NotConfirmed,
}

impl ConfirmError {
    /// The stable code, for scripts.
    pub(crate) const fn code(&self) -> &'static str {
        match self {
            Self::NotConfirmed => "not-confirmed",
        }
    }
}

/// Succeeds if `is_accepted`, which is the command's `--yes`, or if the user confirms at the terminal. Async code may call it.
pub(crate) fn ask(question: &str, is_accepted: bool) -> Result<(), CliError> {
    if is_accepted || tokio::task::block_in_place(|| prompt(question)) {
        Ok(())
    } else {
        Err(ConfirmError::NotConfirmed.into())
    }
}

/// Returns whether the user types yes. False without a terminal. Blocks.
pub(crate) fn prompt(question: &str) -> bool {
    let input = std::io::stdin();
    let mut reply = String::new();
    if input.is_terminal() {
        eprint!("{question} [yes/no] ");
        // A reply that cannot be read is no consent.
        let _ = input.lock().take(MAX_REPLY_BYTES).read_line(&mut reply);
    }
    matches!(reply.trim(), "yes" | "y")
}
