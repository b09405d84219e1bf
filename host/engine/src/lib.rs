//! Runs one AVS on a node: responds to its tasks, certifies and submits the results, leads its cluster and upgrades its plugin.
//!
//! Used by `eigenshift-node`, which calls [`avs::start`] once per AVS, and by the listeners in `eigenshift-api`.
//!
//! The *ledger* is the cluster's replicated state machine. A *question* is a contract event that becomes a task. A *bundle* is one version
//! of a plugin. An *intent* is the ledger's record of a signed transaction, written before the transaction is sent.
//!
//! # Layout
//! - [`avs`]: starts and stops an AVS, admits operators and plans recoveries. [`AvsHandle`] is the entry point.
//! - [`logic`]: the interface to a WebAssembly plugin or native callbacks. Includes signed observations ([`observed`]).
//! - `authority`: owns the signing keys, and checks every task without the ledger before they sign.
//! - `questions`: reads events and timers, and retries or closes what has no answer. `diagnosis`: says why it has none.
//! - `tasks`: one attempt, by role: `create`, `respond`, `aggregate`, `submit` and `verify`.
//!   `observe` owns the observations, `validate` passes tasks to the authority, and `runner` keeps one worker for each duty.
//! - `applications`: admits the tasks that applications request. [`results`]: the results that they get, with proofs.
//! - `outbox`: sends all transactions: it assigns the nonce, signs, checks the cost, records the intent in the ledger, and broadcasts.
//!   Includes the operator's [`spending`] limit.
//! - `leader`: the commands that a leader proposes, Raft membership changes, and leader and aggregator rotation.
//! - `health`: detects members that cannot lead or aggregate, and decides when to abandon a leader.
//! - `bundles`: proposes, fetches, activates and rolls back bundles while tasks run.
//! - `shared_map`: keeps this node's copy of the shared map, and serves it.
//! - [`settings`]: proposals and approvals of settings changes, and the release that each member runs.
//! - `signing`: the operator's [`BlsKey`], the signing [`guard`] (slashing protection), and [`evidence`] of equivocation.
//! - `replication`: this node's [`replica`] of the ledger, and the [`ledger`] client that proposes commands.
//! - `peers`: typed requests to other members, and the collection of voter approvals.
//! - `rpc`: the [`http`] client, and the errors of requests.
//! - `chain`: cached reads of contract events and operator sets.
//! - [`status`]: the JSON types that operators see.
//! - `telemetry`: event [`counters`], task latencies ([`times`]) and per-task response records ([`answers`]).
//! - `context`: `AvsContext`, which all parts share, its [`Timeouts`], and the rules for confirmed and final blocks.
//!
//! The top-level modules have no dependency cycles. A test enforces this.
//!
//! # Guarantees
//! - Loops and workers derive their pending work from the ledger, so work resumes after a restart or a leader change.
//! - The ledger may make this node refuse a task, but never accept one.
//! - A response leaves this node only after the signing guard has persisted it.
//! - The node records a transaction intent in the ledger before it sends the transaction. The only exception is an empty transaction that
//!   fills a nonce gap.
//! - The node signs a plugin's contract call only if both the manifest and the operator allow it, and its cost is within the operator's
//!   limits.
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
pub use eigenshift_engine_diagnosis::answers;
pub use eigenshift_engine_diagnosis::counters;
pub use eigenshift_engine_diagnosis::times;
pub use eigenshift_engine_logic::observed;
pub use eigenshift_engine_logic::payloads::{decode_state, is_state_type};
pub use eigenshift_engine_logic::{Callbacks, Timer};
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
pub use tasks::aggregate::collect::Ack;
pub use tasks::aggregate::collect::Rejection;
pub use tasks::aggregate::evidence;
pub use tasks::create::{TriggerError, Triggered};
pub use tasks::submit::batch::blocker as batch_blocker;
