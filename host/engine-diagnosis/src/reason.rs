//! Carries a [`Cause`] through a type that has only text: the ledger's reason for a failed attempt, and the errors whose
//! variants are frozen. The text begins with a tag and a colon. Earlier releases read the same tags, so they must not change.

use std::fmt::Display;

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

pub fn encode(cause: Cause, detail: impl Display) -> String {
    debug_assert!(TAGGED.contains(&cause));
    format!("{}: {detail}", tag(cause))
}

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
        assert_eq!(TAGGED.map(|cause| decode(&encode(cause, "why"))), TAGGED.map(Some));
    }
}
