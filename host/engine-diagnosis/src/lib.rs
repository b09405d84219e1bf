//! Records what happens to questions and responses on this node. Says why a question has no answer, and who must act.
//!
//! The engine reports each occurrence once, as an [`Event`]. The [`Reporter`] passes it to every [`Subscriber`].
//!
//! # Layout
//! - The subscribers: [`counters`] for metrics, [`findings`] for each question, [`answers`] for each task, and [`history`] for the chart.
//! - [`failures`]: counts and logs the failures of a retry loop. [`times`]: latencies.
//! - [`causes`]: the vocabulary. [`reason`]: a cause with its text, and how the ledger stores both.
//! - [`rules`]: finds the first cause of one question. [`headline`]: sums up all of them.
//! - [`tally`]: what the contract says about its questions. [`stories`]: one question, as people look it up.
//! - [`outvoted`]: notices results that differ from this node's responses. [`evidence`]: stores proofs that an operator signed twice.
//!
//! # Guarantees
//! - Findings, answers and history change only through an [`Event`]. They are bounded, and in memory only.
//! - They are for people. The engine keeps the state that its decisions need elsewhere, so a lost record changes no answer.
//! - [`rules`] and [`headline`] do no I/O.
//!
//! # Not here
//! Collecting a diagnosis's inputs from the ledger and from other members, and the health checks (`eigenshift-engine`).

pub mod answers;
pub mod causes;
pub mod counters;
mod event;
pub mod evidence;
pub mod failures;
pub mod findings;
pub mod headline;
pub mod history;
pub mod outvoted;
pub mod reason;
pub mod rules;
pub mod stories;
pub mod tally;
pub mod times;

pub use event::{Ending, Event, Reporter, Subscriber};
