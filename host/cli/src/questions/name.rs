//! The ways to name a question on the command line.

use std::fmt;

use eigenshift_config::FromText;
use eigenshift_engine::avs::questions::QuestionName;
use eigenshift_types::B256;

#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidName {
    #[error("write a task's index like 7, or an event like 21000000:3, as `eigenshift task questions` lists them")]
    Question,
    #[error("write a transaction's hash (0x and 64 hex digits), an event like 21000000:3, or a task's index like 7")]
    Subject,
}

pub(super) fn parse_question(text: &str) -> Result<QuestionName, InvalidName> {
    let name = match text.split_once(':') {
        Some((block, index)) => block.parse().and_then(|block| Ok(QuestionName::Event(block, index.parse()?))),
        None => text.parse().map(QuestionName::Task),
    };
    name.map_err(|_| InvalidName::Question)
}

/// What `task explain` looks up.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subject {
    Transaction(B256),
    Question(QuestionName),
}

pub(super) fn parse_subject(text: &str) -> Result<Subject, InvalidName> {
    match B256::from_text(text) {
        Ok(tx) => Ok(Subject::Transaction(tx)),
        Err(_) => parse_question(text.trim()).map(Subject::Question).map_err(|_| InvalidName::Subject),
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transaction(tx) => write!(f, "{tx}"),
            Self::Question(QuestionName::Event(block, log_index)) => write!(f, "{block}:{log_index}"),
            Self::Question(QuestionName::Task(index)) => write!(f, "{index}"),
        }
    }
}
