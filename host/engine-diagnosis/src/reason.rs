//! Why an attempt has failed, with its [`Cause`]. The ledger stores only text, so there the text begins with a tag and a colon. Earlier
//! releases read the same tags, so they must not change. `CallError`, whose variants are frozen, carries three of them too.

use std::fmt::{Display, Formatter};

use super::causes::Cause;

/// The tag of [`Cause::DepartedStake`] predates the names of causes.
const DEPARTED_STAKE: &str = "too few operators have joined";
/// Release 0.4 stores that tag after these words.
const OLD_PREFIX: &str = "no task can be certified now: ";
const TAGGED: [Cause; 7] = [
    Cause::IndexTaken,
    Cause::DepartedStake,
    Cause::SchemaMismatch,
    Cause::ResultsDiffer,
    Cause::Overloaded,
    Cause::MissingConfiguration,
    Cause::StateMissing,
];

const fn tag(cause: Cause) -> &'static str {
    if matches!(cause, Cause::DepartedStake) { DEPARTED_STAKE } else { cause.name() }
}

/// A text, and its cause if all members should be able to name it. It is displayed as the ledger stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reason {
    cause: Option<Cause>,
    detail: String,
}

impl Reason {
    /// `cause` must be one of those that have a tag.
    pub fn new(cause: Cause, detail: impl Display) -> Self {
        debug_assert!(TAGGED.contains(&cause));
        Self { cause: Some(cause), detail: detail.to_string() }
    }

    /// A reason without a cause, whatever its text begins with.
    pub fn plain(detail: impl Display) -> Self {
        Self { cause: None, detail: detail.to_string() }
    }

    #[must_use]
    pub const fn cause(&self) -> Option<Cause> {
        self.cause
    }
}

impl Display for Reason {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        self.cause.map_or(Ok(()), |cause| write!(f, "{}: ", tag(cause)))?;
        f.write_str(&self.detail)
    }
}

/// The cause of a stored reason.
pub fn decode(text: &str) -> Option<Cause> {
    let (found, _) = text.strip_prefix(OLD_PREFIX).unwrap_or(text).split_once(':')?;
    TAGGED.into_iter().find(|cause| tag(*cause) == found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_reasons_keep_their_causes_and_quoted_text_has_none() {
        for (text, cause) in [
            ("index-taken: another task has the plugin's index", Some(Cause::IndexTaken)),
            ("no task can be certified now: too few operators have joined: their stake", Some(Cause::DepartedStake)),
            ("results-differ: the operators got 2 different results", Some(Cause::ResultsDiffer)),
            ("no task was created: node 2: index-taken: says the plugin", None),
            ("index-taken", None),
        ] {
            assert_eq!(decode(text), cause, "{text}");
        }
        assert_eq!(TAGGED.map(|cause| decode(&Reason::new(cause, "why").to_string())), TAGGED.map(Some));
    }
}
