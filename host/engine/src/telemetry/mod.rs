//! Counters, latencies and per-task records that the status and the metrics report, and warnings about persistent failures.

pub mod answers;
pub mod counters;
pub(crate) mod failures;
pub(crate) mod history;
pub mod times;
