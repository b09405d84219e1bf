//! Asks the user before a command signs or spends.

pub(crate) use eigenshift_devkit::confirm as prompt;

use crate::CliError;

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
