//! Why `team allow` or `team eject` refuses.

use eigenshift_types::Address;

use crate::TeamError;

/// An operator cannot be admitted or ejected.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RosterError {
    #[error(transparent)]
    Team(#[from] TeamError),
    /// An address or a flag does not fit the command or the registry. Holds the fix.
    #[error("{0}")]
    Arguments(&'static str),
    /// The address is neither allowed nor registered, and was never ejected. It is probably mistyped.
    #[error("{0} is neither allowed nor registered: compare the address with those in `eigenshift team status`")]
    Unknown(Address),
    /// No operator with weight would remain, so nobody could answer a question.
    #[error("no operator with weight would remain: let another operator register first, and its stake warm up")]
    LastOperator,
}

impl RosterError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Team(error) => error.code(),
            Self::Arguments(_) => "admission-arguments",
            Self::Unknown(_) => "not-admitted",
            Self::LastOperator => "last-operator",
        }
    }
}

impl From<eigenshift_chain::Error> for RosterError {
    fn from(error: eigenshift_chain::Error) -> Self {
        Self::Team(error.into())
    }
}
