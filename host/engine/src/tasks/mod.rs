//! A task's life, in the order of these modules.
//!
//! `duties` lists what this node must do for each task now, and [`runner`] keeps one worker for each entry. So the work continues after a
//! restart, and under a new leader. A change of the ledger only wakes the runner; the state tells it what to do.

mod duties;
pub(crate) mod runner;
mod workers;

pub(crate) mod assess;
mod events;
pub(crate) mod queue;
pub(crate) mod triggers;

mod at_once;
mod gather;
pub(crate) mod observe;

pub(crate) mod create;
pub(crate) mod planned;

mod check;
pub(crate) mod origin;
pub(crate) mod respond;
pub(crate) mod sign;

pub(crate) mod deliver;

pub(crate) mod collect;

pub(crate) mod certify;
pub(crate) mod new_certificates;

mod proofs;
mod submission;
pub(crate) mod submit;

pub(crate) mod endings;

pub(crate) mod audit;
pub(crate) mod backlog;
mod complaints;
mod verify;

mod outcomes;
pub(crate) mod prune;
