//! Apply the replicated log of an AVS. The log holds commands. The result is the [`State`]: members, tasks,
//! certificates and rotation.
//!
//! `eigenshift-engine` reads the state and does the work that is still open.
//!
//! # Layout
//! - [`settings`]: the cluster settings.
//! - [`command`]: all commands, and the signed form in which they are logged.
//! - [`state`]: the state and its parts; [`rotation`]: which operator is next; [`window`]: which command ids are used.
//! - [`queue`]: which contract events are open questions.
//! - [`apply`]: the rules: who may log a command, and when it is accepted.
//! - [`machine`]: applies batches of log entries, takes and restores snapshots, and halts.
//! - [`reply`]: the result of a command, and all reasons to refuse one.
//!
//! # Guarantees
//! - `apply` depends only on the state and the entry: not on a clock, IO or randomness. Equal logs give equal states,
//!   byte for byte. A snapshot and the rest of the log give the same state as the whole log.
//! - A task ends once, and each of its response keys gets at most one certificate, unless most voters dispute receipt or certificate.
//! - From version 4 on, no member alone ends a task without an answer, or closes a question. A question's task may have several
//!   attempts; each ends once.
//! - Each command is checked: a member signed it, its id is new, and the author may log it. A refused command changes
//!   only the author's used ids, with one exception that [`apply`] names.
//! - The settings limit the size of the state.
//!
//! # Versions
//! The settings name the version of the rules ([`settings::LEDGER_VERSIONS`]). Nodes of several releases apply one log, and old logs
//! are applied again. So a change must leave what earlier versions do as it is, byte for byte:
//! - A changed rule asks for the version: `if settings.ledger_version >= 3`. So do the checks in [`settings`], of certificates and of
//!   signatures.
//! - A new field of the state, of a task or of a member has `#[serde(default, skip_serializing_if = "...")]`, and its default value in
//!   lower versions.
//! - Commands and replies get no new fields, except for `Bootstrap`: it fixes the version, so only nodes that know them apply it.
//! - A new command names its version in [`Command::since`].
//!
//! `testing/replay` compares this crate with that of each release.
//!
//! # Not here
//! Calls to plugins, chains and other nodes: `eigenshift-engine`.

pub mod apply;
pub mod command;
pub mod machine;
pub mod queue;
pub mod reply;
pub mod rotation;
pub mod settings;
pub mod state;
pub mod window;

pub use command::{Command, SignedCommand};
pub use machine::{Halt, LedgerEntry, Machine, Payload, RestoreError};
pub use reply::{Accepted, Refusal, Reply};
pub use settings::Settings;
pub use state::{Member, Phase, State, Task, TriggerId};
