//! The ledger: the replicated state machine of an AVS. It applies the commands in the Raft log to a [`State`] of members, tasks,
//! certificates and rotation.
//!
//! `eigenshift-engine` reads the state and performs the outstanding work.
//!
//! # Layout
//! - [`settings`]: the cluster settings. [`rules`]: what each ledger version changes.
//! - [`command`]: all commands, and the signed form in which they are stored in the Raft log.
//! - [`state`]: the state and its parts; [`rotation`]: which operator leads or aggregates next; [`window`]: deduplication of command ids.
//! - [`queue`]: which questions (contract events that become tasks) are still open.
//! - [`durable`]: what lets a question outlive its attempts; [`verified`]: which ended tasks the voters have checked.
//! - [`publishers`]: who signed a release, and whether that is enough.
//! - [`failure`]: a member's report that the active bundle fails.
//! - [`apply`]: the rules: who may propose a command, and when it is accepted.
//! - [`machine`]: applies batches of log entries, takes and restores snapshots, and halts.
//! - `entry`: log entries and the reasons to halt; `cache`: verified operator sets and certificates. [`machine`] exports both.
//! - `claims`, `health` and `trigger_id`: types that [`command`] and [`state`] export.
//! - `prepare`: fills the cache for a batch of entries.
//! - [`reply`]: the reply to a command, and all reasons for refusing one.
//!
//! # Guarantees
//! - `apply` is deterministic: it depends only on the state and the entry, never on a clock, IO or randomness. Equal logs yield
//!   byte-identical states. A snapshot plus the rest of the log yields the same state as the whole log.
//! - A task ends once, and each of its response keys (identifiers of its results, not cryptographic keys) gets at most one certificate,
//!   unless a majority of voters disputes the receipt or the certificate.
//! - From version 4, no single member can end a task without a result, or close a question. A question's task may have several attempts;
//!   each ends once.
//! - Every command is checked: a member signed it, its id is new, and the author is authorized. A refused command changes only the author's
//!   used command ids, with one exception described in [`apply`].
//! - The settings bound the size of the state.
//!
//! # Versions
//! The settings select the version of the rules ([`settings::LEDGER_VERSIONS`]). Nodes of different releases apply the same log, and old
//! logs are replayed. A change must therefore preserve the behaviour of earlier versions, byte for byte:
//! - Give a changed rule a name in [`Rules`], and ask for that name. The same applies to the validation of [`settings`],
//!   certificates and signatures.
//! - Give a new field of the state, a task or a member `#[serde(default, skip_serializing_if = "...")]`, and leave it at its default in
//!   lower versions.
//! - Add no fields to commands or replies. `Bootstrap` is the exception: it sets the version, so only nodes that know its new fields apply
//!   the command.
//! - Declare the version of a new command in [`Command::since`].
//! - Do not reword text that `apply` produces. Refusal messages are part of the replies, and failure reasons are part of the state.
//!
//! `testing/replay` compares this crate's replies and state digests with those of each release, and the test module `frozen` with
//! those in the frozen logs of versions 4 to 6.
//!
//! # Not here
//! Calls to plugins, chains and other nodes: `eigenshift-engine`.

pub mod apply;
mod cache;
mod claims;
pub mod command;
pub mod durable;
mod entry;
pub mod failure;
pub mod group;
mod health;
mod invariants;
pub mod machine;
mod prepare;
pub mod publishers;
pub mod queue;
pub mod reply;
pub mod rotation;
pub mod rules;
pub mod settings;
pub mod state;
pub mod triggers;
pub mod verified;
pub mod window;

pub use command::{Command, SignedCommand};
pub use machine::{Halt, LedgerEntry, Machine, Payload, RestoreError};
pub use publishers::Publishers;
pub use reply::{Accepted, Refusal, Reply};
pub use rules::{FIRST_RUNNABLE_VERSION, Rules, majority};
pub use settings::Settings;
pub use state::{Member, Phase, State, Task, TriggerId};
