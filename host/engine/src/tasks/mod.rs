//! A task's life, in the order of these modules.
//!
//! `duties` lists what this node must do for each task now, and [`runner`] keeps one worker for each entry. So the work continues after a
//! restart, and under a new leader. A change of the ledger only wakes the runner; the state tells it what to do.

pub(crate) mod aggregate;
pub(crate) mod common;
pub(crate) mod create;
pub(crate) mod queue;
pub(crate) mod respond;
pub(crate) mod runner;
pub(crate) mod submit;
pub(crate) mod verify;

mod outcomes;
mod workers;
