//! Admits and ejects operators, and takes such changes to other chains.

mod allow;
mod deregister;
mod eject;
mod error;
pub(crate) mod replica;
pub(crate) mod snapshot;
pub(crate) mod weights;

pub use allow::{Admission, allow};
pub use eject::{Ejection, Phase, eject};
pub use error::RosterError;
pub use replica::{Gap, Lag};

/// Formats a time span for a person, rounded down.
#[must_use]
pub fn rough_duration(seconds: u64) -> String {
    let units = [(86_400, "days"), (3600, "hours"), (60, "minutes")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "seconds"));
    format!("{} {unit}", seconds / length)
}
