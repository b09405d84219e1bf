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
    /// A cause that only a later release knows.
    #[serde(other)]
    Unknown,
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
            Self::Unknown => "see `eigenshift status` on that node",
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

    /// `indexes` must ascend.
    pub fn new(cause: MissCause, indexes: &[u32]) -> Self {
        let runs = indexes.chunk_by(|index, next| index + 1 == *next).take(Self::MAX_RUNS);
        let runs = runs.filter_map(|run| Some([*run.first()?, *run.last()?])).collect();
        Self { cause, count: u32::try_from(indexes.len()).unwrap_or(u32::MAX), indexes: runs }
    }

    /// As in "3-7, 9 and 2 more".
    pub fn names(&self) -> String {
        let name = |[first, last]: &[u32; 2]| if first == last { first.to_string() } else { format!("{first}-{last}") };
        let names = self.indexes.iter().map(name).collect::<Vec<_>>().join(", ");
        let lengths = self.indexes.iter().map(|[first, last]| last.saturating_sub(*first).saturating_add(1));
        match lengths.fold(self.count, u32::saturating_sub) {
            0 => names,
            unlisted => format!("{names} and {unlisted} more"),
        }
    }
}

impl fmt::Display for MissedQuestions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.names(), self.cause.explanation())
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
        let named = |indexes: &[u32]| MissedQuestions::new(MissCause::Ignored, indexes).to_string();
        assert!(named(&[3, 4, 5, 9]).starts_with("3-5, 9: the plugin ignores"));
        assert!(named(&Vec::from_iter((0..200).step_by(2))).contains("60, 62 and 68 more: "));
    }
}
