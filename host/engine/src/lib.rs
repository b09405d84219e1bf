//! Runs one AVS on a node: responds to its tasks, certifies and submits the results, leads its cluster and upgrades its plugin.
//!
//! Used by `eigenshift-node`, which calls [`avs::start`] once per AVS, and by the listeners in `eigenshift-api`.
//!
//! The *ledger* is the cluster's replicated state machine. A *question* is a contract event that becomes a task. A *bundle* is one version
//! of a plugin. An *intent* is the ledger's record of a signed transaction, written before the transaction is sent.
//!
//! Five crates hold the parts that need no `AvsContext`: `eigenshift-engine-reads`, `-logic`, `-authority`, `-diagnosis` and `-outbox`.
//! This crate connects them to the ledger, and re-exports what embedders use of them.
//!
//! # Layout
//! - [`avs`]: starts and stops an AVS, admits operators and plans recoveries. [`AvsHandle`] is the entry point.
//! - [`logic`]: the interface to a WebAssembly plugin or native callbacks.
//! - `questions`: reads events and timers, and retries or closes what has no answer.
//! - `tasks`: one attempt, by role: `create`, `respond`, `aggregate`, `submit` and `verify`.
//!   `observe` owns the observations, `validate` passes tasks to the authority, and `runner` keeps one worker for each duty.
//! - `applications`: admits the tasks that applications request. [`results`]: the results that they get, with proofs.
//! - `leader`: the commands that a leader proposes, Raft membership changes, and leader and aggregator rotation.
//! - `health`: detects members that cannot lead or aggregate, and decides when to abandon a leader.
//! - `bundles`: proposes, fetches, activates and rolls back bundles while tasks run.
//! - `shared_map`: keeps this node's copy of the shared map, and serves it.
//! - [`settings`]: proposals and approvals of settings changes, and the release that each member runs.
//! - `replication`: this node's [`replica`] of the ledger, and the [`ledger`] client that proposes commands.
//! - `peers`: typed requests to other members, and the collection of voter approvals.
//! - `rpc`: the [`http`] client, and the errors of requests.
//! - [`status`]: the JSON types that operators see.
//! - `context`: `AvsContext`, which all parts share, and its [`Timeouts`].
//!
//! The top-level modules have no dependency cycles. A test enforces this.
//!
//! # Guarantees
//! - Loops and workers derive their pending work from the ledger, so work resumes after a restart or a leader change.
//! - The ledger may make this node refuse a task, but never accept one.
//! - All input from other parties is validated, cheapest checks first. Every rejection has an error code.
//!
//! # Not here
//! The ledger's rules (`eigenshift-ledger`), replication (`eigenshift-consensus`), listeners (`eigenshift-api`), files
//! and configuration (`eigenshift-node`).

mod applications;
pub mod avs;
mod bundles;
mod context;
mod health;
mod leader;
pub mod logic;
mod peers;
mod questions;
mod replication;
pub mod results;
mod rpc;
pub mod settings;
mod shared_map;
pub mod status;
mod tasks;

pub use applications::ApplicationError;
pub use avs::join::Urls;
pub use avs::{AvsHandle, AvsOptions, HostServices};
pub use context::Timeouts;
pub use eigenshift_chain::RequestTotals;
pub use eigenshift_engine_authority::bls_key::{BlsKey, BlsSigner};
pub use eigenshift_engine_authority::guard;
pub use eigenshift_engine_diagnosis::reason::Reason;
pub use eigenshift_engine_diagnosis::{answers, counters, evidence, times};
pub use eigenshift_engine_logic::payloads::{decode_state, is_state_type};
pub use eigenshift_engine_logic::{Callbacks, Timer, observed};
pub use eigenshift_engine_outbox::spending;
pub use eigenshift_engine_reads::source_events::question_id as source_question_id;
pub use eigenshift_ledger::command::{Publication, Shadow};
pub use health::describe_clock_skew;
pub use peers::messages::RequestKind;
pub use questions::tally::count_questions;
pub use replication::ledger;
pub use replication::ledger::{Identity, LedgerClient};
pub use replication::replica;
pub use replication::replica::Replica;
pub use rpc::http;
pub use rpc::requests::RequestError;
pub use shared_map::ProofError;
pub use tasks::aggregate::collect::{Ack, Rejection};
pub use tasks::create::{TriggerError, Triggered};
pub use tasks::submit::batch::blocker as batch_blocker;
