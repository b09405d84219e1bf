//! A node as `eigenshift.toml` describes it: configuration, keys, registration, release channels and the audit trail.
//!
//! For the `eigenshift` program, and for Rust programs that run plugins from the same file. It needs tokio's
//! multi-threaded runtime. Its API may change between releases; that of `eigenshift-node` is stable.
//!
//! # Example
//! Runs a node until Ctrl-C.
//!
//! ```no_run
//! use std::path::Path;
//!
//! use eigenshift_node::Logs;
//! use eigenshift_plugin::{Compiler, compile};
//! use eigenshift_service::logs::with_node_layers;
//! use eigenshift_service::{Running, Startup};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let startup = Startup::read(Path::new("eigenshift.toml"))?;
//!
//! // Without these layers, there is no audit trail.
//! let logs = Logs::default();
//! let data_dir = &startup.config().node.data_dir;
//! let subscriber = with_node_layers(tracing_subscriber::registry(), "info", logs.clone(), data_dir);
//! tracing::subscriber::set_global_default(subscriber)?;
//!
//! // Plugins are untrusted, so a confined child process compiles them.
//! let compiler = Compiler::Child { program: "/usr/bin/eigenshift".into(), args: vec![compile::CHILD.into()] };
//! let opened = tokio::task::block_in_place(|| startup.open_files())?;
//! let Running { node, serving, .. } = opened.start(compiler, logs).await?;
//! tokio::select! {
//!     error = serving => {
//!         node.kill();
//!         return Err(error.into());
//!     }
//!     _ = tokio::signal::ctrl_c() => node.retire().await,
//! }
//! node.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! # Layout
//! - [`config`]: reads, validates and edits the file. [`keys`] opens the keys that it names.
//! - `run`: [`Startup`] starts the node, with its `source_chains` and its listener for `applications`.
//! - `channel`: follows each AVS's release channel.
//! - [`logs`]: the log filter, each AVS's recent lines, and the audit trail.
//! - [`join`]: reviews an AVS's descriptor. [`operator`]: registration. [`authorize`]: join authorizations.
//! - [`wallet`]: registers, funds and authorizes on the machine that has the operator's wallet.
//! - [`transactions`]: sends an operator's or a team's transactions, or formats them for a wallet.
//! - [`check`]: checks the configuration's files. [`doctor`] also checks the machine, the chain and the cluster.
//! - [`margin`]: what an answer costs, and what comes back. [`authority`]: who can answer without stake. Both read through `probe`.
//! - [`block_time`]: how long a count of blocks lasts on a chain, and which counts are too short.
//! - [`confirmations`]: whether they outlast the response window. [`steps`]: how far the shared map has come.
//! - [`diagnosis`]: formats why questions are stuck, for `doctor` and the commands.
//! - [`replies`]: chooses among the replies of members.
//!
//! # Guarantees
//! - Nothing here prints, prompts, handles a signal or ends the process. Text goes to `tracing`, or to a callback.
//! - An AVS whose files are unusable does not keep the others from starting.
//! - An AVS that is added or resumed gets its section as the file has it at that time.
//!
//! # Not here
//! Arguments, the terminal, signals and systemd (`eigenshift`); hosting an AVS, native callbacks (`eigenshift-node`).
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod applications;
pub mod authority;
pub mod authorize;
pub mod block_time;
mod channel;
pub mod check;
pub mod config;
pub mod confirmations;
pub mod diagnosis;
pub mod doctor;
mod error;
pub mod join;
pub mod keys;
pub mod logs;
pub mod margin;
pub mod operator;
mod probe;
pub mod replies;
mod run;
mod source_chains;
pub mod steps;
pub mod transactions;
pub mod upkeep;
pub mod wallet;

pub use applications::Reloader;
pub use error::ServiceError;
pub use run::{Opened, Running, Startup};

/// Receives text for the operator while a slow operation runs.
pub type Progress = fn(&str);
