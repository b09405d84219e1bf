//! Run one AVS on a node: answer its tasks, certify and submit the answers, lead its cluster, replace its plugin.
//!
//! For `eigenshift-node`, which calls [`avs::start`] once per AVS, and for the listeners in `eigenshift-api`.
//!
//! # Layout
//! - [`avs`]: starts and stops an AVS; its handle, and how operators join.
//! - [`logic`]: the AVS's logic: a WebAssembly plugin or native callbacks.
//! - `tasks`: this node's duties, their runner, and a task's life in one module per step. `tasks/mod.rs` lists them.
//! - [`observed`]: the operators' signed observations in a task, and their rules.
//! - `outbox`: all transactions: nonce, signature, cost, announcement in the ledger, sending. [`spending`]: the operator's limit on their
//!   cost. `blocks`: which blocks count as confirmed or final.
//! - `leader`: what the leader logs, the Raft group's members, rotation. `approvals`: what most voters must confirm to it.
//! - `health`: finds out who cannot lead or aggregate, and when to leave a leader.
//! - `bundles`: proposes, fetches, activates and rolls back bundles while tasks run.
//! - [`settings`]: proposals and approvals of other settings, and the members' releases.
//! - [`guard`]: keeps this operator from signing two digests for one task and response key. [`evidence`]: proofs
//!   against operators that signed two.
//! - [`replica`], [`ledger`]: this node's copy of the ledger, and commands to the leader.
//! - [`status`], [`counters`], [`answers`], [`times`]: what an operator sees.
//! - `ctx`: what all of these work with. Small tools: [`http`], `bls_key`, `event_log`, `note_file`, `operator_sets`,
//!   `refusals`, `requests`, `since`.
//!
//! No two of these modules use each other, also not through others. A test checks that.
//!
//! # Guarantees
//! - Loops and workers read from the ledger what is still undone. So the work continues
//!   after a restart, and under a new leader.
//! - A response leaves this node only after the guard has stored it durably.
//! - The node announces each transaction in the ledger before it sends it. Only empty ones, which fill a gap between nonces, are not announced.
//! - The node signs a call of a plugin only if the plugin's manifest and the operator allow it, and if its cost is within the
//!   operator's limits.
//! - Everything that others send is checked, cheap checks first. Every refusal has a code.
//!
//! # Not here
//! The ledger's rules (`eigenshift-ledger`), replication (`eigenshift-consensus`), listeners (`eigenshift-api`), files
//! and configuration (`eigenshift-node`).

pub mod avs;
mod bundles;
mod chain;
mod context;
mod health;
mod leader;
pub mod logic;
mod outbox;
mod replication;
mod rpc;
pub mod settings;
mod signing;
pub mod status;
mod tasks;
mod telemetry;
mod util;

pub use avs::join::Urls;
pub use avs::{AvsHandle, AvsOptions, HostServices};
pub use context::Timeouts;
pub use eigenshift_chain::RequestTotals;
pub use eigenshift_ledger::command::{Publication, Shadow};
pub use health::clock_complaint;
pub use logic::observed;
pub use logic::{Callbacks, Timer};
pub use outbox::spending;
pub use replication::ledger;
pub use replication::ledger::{Identity, LedgerClient};
pub use replication::replica;
pub use replication::replica::Replica;
pub use rpc::http;
pub use rpc::requests::RequestError;
pub use signing::bls_key::{BlsKey, BlsSigner};
pub use signing::evidence;
pub use signing::guard;
pub use tasks::aggregate::collect::Rejection;
pub use tasks::create::{TriggerError, Triggered};
pub use tasks::respond::deliver::Ack;
pub use telemetry::answers;
pub use telemetry::counters;
pub use telemetry::times;
