//! Counters, latencies and per-task records that the status and the metrics report.

pub mod answers;
pub mod counters;
pub mod times;
