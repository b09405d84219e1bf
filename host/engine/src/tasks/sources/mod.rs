//! Where tasks come from, as every member computes it.
//!
//! - [`assess`]: decides whether an event needs a task, and where the scan for questions starts.
//! - [`feeds`]: the events that the logic subscribes to, on each chain.
//! - [`slots`]: a timer's slots (the consecutive periods, each of which gets one task).

pub(crate) mod assess;
pub(crate) mod feeds;
pub(crate) mod slots;
