//! The life of one attempt, with one module per role. [`questions`](crate::questions) decides which attempts run.
//!
//! [`duties`] derives this node's duties for each task from the ledger, and [`runner`] keeps one worker
//! per duty. Work therefore resumes after a restart and under a new leader. A ledger change only wakes the runner: the ledger's state, not
//! the change, determines what the runner does.
//!
//! # Layout
//! The roles, in the order in which a task passes through them:
//! - [`create`] (leader): turns events, slots and requests into tasks.
//! - [`respond`] (every operator): validates a task, signs a response, and delivers it.
//! - [`aggregate`] (aggregator): collects responses, and proposes certificates.
//! - [`submit`] (aggregator): submits the result on chain, and closes the task.
//! - [`verify`] (every member): checks what the leader and aggregators wrote to the ledger, and detects withheld work.
//!
//! Across the roles:
//! - [`sources`]: the events and timer slots that need tasks. [`validate`]: passes a task to the authority.
//! - [`observe`]: the operators' observations, on the leader and on each member.
//! - [`signer`]: batch signatures, and the state of locks. [`certificates`]: checks, holds and encodes certificates.
//! - [`suspects`]: reports the failures of a bundle on trial that a rollback would fix.
//! - [`errors`]: why a step failed.
//! - [`runner`]: starts and cancels the workers.
//! - `outcomes`: logs and counts how tasks end.
//!
//! A folder imports only from folders before it in this order: `sources`, `validate`, `observe`, `signer`, `certificates`,
//! `aggregate`, `submit`, `create`, `verify`, `respond`.

pub(crate) mod aggregate;
pub(crate) mod certificates;
pub(crate) mod create;
pub(crate) mod duties;
pub(crate) mod errors;
pub(crate) mod observe;
pub(crate) mod respond;
pub(crate) mod runner;
pub(crate) mod signer;
pub(crate) mod sources;
pub(crate) mod submit;
pub(crate) mod suspects;
pub(crate) mod validate;
pub(crate) mod verify;

mod outcomes;
