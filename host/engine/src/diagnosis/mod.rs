//! Says why a question has no answer, and who must act. `avs::examiner` collects the inputs.
//!
//! # Layout
//! - [`causes`]: the vocabulary. [`findings`]: what has failed on this node. [`reason`]: how the ledger stores a cause.
//! - [`rules`]: finds the first cause of one question. [`headline`]: sums up all of them.
//! - [`tally`]: what the contract says about its questions.

pub(crate) mod causes;
pub(crate) mod findings;
pub(crate) mod headline;
pub(crate) mod reason;
pub(crate) mod rules;
pub(crate) mod tally;
