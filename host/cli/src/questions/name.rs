//! The ways to name a question on the command line.

use eigenshift_config::FromText;
use eigenshift_engine::avs::questions::{InvalidLookup, Lookup, QuestionName};
use eigenshift_types::B256;

#[derive(Debug, thiserror::Error)]
#[error("write a task's index like 7, or an event like 21000000:3, as `eigenshift task questions` lists them")]
pub(super) struct InvalidName;

pub(super) fn parse_question(text: &str) -> Result<QuestionName, InvalidName> {
    match text.parse() {
        Ok(Lookup::Question(name)) => Ok(name),
        Ok(Lookup::Transaction(_)) | Err(InvalidLookup) => Err(InvalidName),
    }
}

/// Reads a hash as tolerantly as all other arguments do.
pub(super) fn parse_lookup(text: &str) -> Result<Lookup, InvalidLookup> {
    B256::from_text(text).map(Lookup::Transaction).or_else(|_| text.parse())
}
