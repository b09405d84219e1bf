//! Says why a question has no answer, and who must act. `avs::examiner` collects the inputs.
//!
//! # Layout
//! - [`causes`]: the vocabulary. [`findings`]: what has failed on this node. [`reason`]: how the ledger stores a cause.
//! - [`rules`]: finds the first cause of one question. [`headline`]: sums up all of them.
//! - [`tally`]: what the contract says about its questions.

pub mod answers;
pub mod causes;
pub mod counters;
pub mod failures;
pub mod findings;
pub mod headline;
pub mod history;
pub mod reason;
pub mod rules;
pub mod tally;
pub mod times;

use crate::counters::Counters;
use crate::history::Recorder;
use findings::Findings;

/// The diagnostic records of one AVS.
#[derive(Default)]
pub struct Reporter {
    pub counters: Counters,
    pub findings: Findings,
    pub history: Recorder,
}
