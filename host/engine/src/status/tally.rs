//! What an `AvsBase` contract says about its questions, and which of them the cluster has missed.

use std::fmt;

use eigenshift_types::Address;
use serde::{Deserialize, Serialize};

/// The questions of one `AvsBase` contract, counted without the plugin. `asked` is the sum of the four other counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TallyStatus {
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub contract: Address,
    /// The block after which the contract was read.
    pub block: u64,
    pub asked: u32,
    pub answered: u32,
    /// Unanswered, and within the contract's response window.
    pub open: u32,
    /// Unanswered, and past that window.
    pub expired: u32,
    /// Answered or expired before this node's first count, which was too long to read them all.
    pub unchecked: u32,
    /// The block timestamp of the oldest open question, in Unix seconds.
    pub oldest_open_time: Option<u64>,
    /// The open questions that the cluster is neither working on nor has rejected or given up.
    pub missed: Vec<MissedQuestions>,
    /// Why the last attempt to count has failed. The other fields are then older.
    pub error: Option<String>,
}

/// Why the cluster does not work on an open question.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
    strum::VariantArray,
)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case", const_into_str)]
#[non_exhaustive]
pub enum MissCause {
    NoEvent,
    BeforeStart,
    Filtered,
    Ignored,
    CalledAnswered,
    Forgotten,
}

impl MissCause {
    pub const ALL: &[Self] = <Self as strum::VariantArray>::VARIANTS;

    /// Stable machine-readable name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }

    /// The cause and its remedy, for a list of questions.
    #[must_use]
    pub const fn explanation(self) -> &'static str {
        match self {
            Self::NoEvent => "this node's endpoints omit their `Asked` events; add an endpoint that serves them",
            Self::BeforeStart => "they precede the cluster's start block, and must be asked again",
            Self::Filtered => "the plugin's event filters do not select `Asked`; the team must release a fix",
            Self::Ignored => "the plugin ignores them; the team must release a version that answers or rejects them",
            Self::CalledAnswered => "the plugin's `is-answered` contradicts the contract; the team must release a fix",
            Self::Forgotten => {
                "the cluster counts them as handled; a new plugin version may reopen them, or else they must be asked again"
            }
        }
    }
}

/// Open questions that the cluster has missed for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MissedQuestions {
    pub cause: MissCause,
    pub count: u32,
    /// The first and last index of each run of consecutive questions. Only the oldest 32 runs are listed.
    pub indexes: Vec<[u32; 2]>,
}

impl MissedQuestions {
    const MAX_RUNS: usize = 32;

    /// `index` must be higher than the earlier ones.
    pub(crate) fn add(&mut self, index: u32) {
        self.count += 1;
        let is_full = self.indexes.len() >= Self::MAX_RUNS;
        match self.indexes.last_mut() {
            Some([_, last]) if *last + 1 == index => *last = index,
            _ if is_full => {}
            _ => self.indexes.push([index; 2]),
        }
    }
}

/// As in "3-7, 9 and 2 more: the plugin ignores them; …".
impl fmt::Display for MissedQuestions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut unlisted = self.count;
        for (at, [first, last]) in self.indexes.iter().enumerate() {
            write!(f, "{}{first}", if at == 0 { "" } else { ", " })?;
            if last != first {
                write!(f, "-{last}")?;
            }
            unlisted = unlisted.saturating_sub(last.saturating_sub(*first).saturating_add(1));
        }
        if unlisted > 0 {
            write!(f, " and {unlisted} more")?;
        }
        write!(f, ": {}", self.cause.explanation())
    }
}

impl TallyStatus {
    /// One line for each cause of missed questions.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.missed.iter().map(|missed| format!("nobody is answering these questions of {}: {missed}", self.contract))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missed_indexes_are_named_in_runs_of_bounded_number() {
        let named = |indexes: &mut dyn Iterator<Item = u32>| {
            let mut missed = MissedQuestions { cause: MissCause::Ignored, count: 0, indexes: Vec::new() };
            indexes.for_each(|index| missed.add(index));
            missed.to_string()
        };
        assert!(named(&mut [3, 4, 5, 9].into_iter()).starts_with("3-5, 9: the plugin ignores"));
        assert!(named(&mut (0..200).step_by(2)).contains("60, 62 and 68 more: "));
    }
}
