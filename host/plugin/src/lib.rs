//! Run an AVS's WebAssembly component in a sandbox, with enforced resource limits.
//!
//! A *plugin* is the AVS's own logic. A *bundle* is a plugin's component together with its manifest, `avs.toml`. A
//! *guest* is a running plugin. A *tenant* is one AVS on a host. The engine calls plugins through this crate. An application that embeds
//! EigenShift with native callbacks does not need this crate.
//!
//! # Layout
//! From the top down: each module uses only modules below it.
//!
//! - [`conflicts`]: finds the limits of a manifest that cannot be reached.
//! - `host`: [`Host`] checks, compiles and loads bundles.
//! - `plugin`: [`Plugin`] is a loaded bundle, with one method for each callback.
//! - `call`: runs one call. It takes a slot, sets fuel and deadline, and reports why a call failed.
//! - [`capability`]: what a plugin may reach outside its sandbox: chains, log, configuration, key-value store, HTTP,
//!   secrets, shared state.
//! - [`compile`]: compiles components in a child process, and caches the machine code.
//! - `budget`: shares the host's slots, memory and rates among AVSs.
//! - `sandbox`: the engine's settings, the memory limit, and the threads that run guests.
//! - [`inspect`]: counts what a component consists of, before it is compiled.
//! - `usage`: counts the resources that plugins use.
//! - `locations`: maps a trap to a line in the plugin's sources.
//! - `error`: why a host does not start and why a bundle is refused.
//! - [`base`]: what the host knows about plugins for `AvsBase`.
//! - [`manifest`]: reads and checks `avs.toml`.
//! - [`files`]: reads the files of a bundle.
//! - [`egress`]: decides where HTTP requests may go.
//! - `limits`: the fixed limits, such as the number of host calls and the complexity of a component.
//! - `text`: makes text from guests safe for logs.
//!
//! # Guarantees
//! - Every call gets a fresh instance, unless the manifest asks for reuse. No guest sees the memory of another plugin.
//! - Every call has limits on fuel, memory, host calls and time. The error reports the limit that ended a call. The
//!   limits on fuel, memory and host calls are equal on every operator. A call that runs out of time, or finds no free
//!   memory on this machine, may succeed on another operator.
//! - Each host call passes one gate, and each AVS stays within its share of the [`HostBudget`]. Neither changes a result.
//! - Compiling a component stays within the operator's limits. With [`Compiler::Child`], a component that crashes the
//!   compiler does not harm the host's process.
//! - A guest uses only imports that its manifest lists, the operator grants, and the running callback may use.
//! - An HTTP request goes only to servers that both the manifest and the operator allow, and only to an address that was
//!   checked. The same holds for each redirect, if the manifest asks the host to follow them.
//! - A failure of this node's endpoint, storage or HTTP policy ends the call, except in `observe`, or if the manifest opts out.
//!   It is never blamed on the plugin or the task.
//! - Logs and errors about a guest do not contain its secrets. Errors contain nothing that it has logged, except a panic.
//! - The host checks the sizes of what a plugin returns: response keys have 1 to 64 bytes, digests have 32, and there
//!   are no more items than the manifest allows.
//! - Guests run on their own threads and never block the caller's runtime. Chain reads and HTTP requests run on the
//!   caller's runtime. Operations on a key-value store run on the thread pool that the store was opened with.
//! - The host executes only machine code that it compiled itself.
//!
//! # Not here
//! Deciding which bundle a task needs and when the active bundle changes (`eigenshift-ledger`), retries and signing (`eigenshift-engine`),
//! reading a real chain (`eigenshift-chain`), parsing TOML and URLs (`eigenshift-config`).

pub mod base;
mod budget;
mod call;
pub mod capability;
pub mod compile;
pub mod conflicts;
pub mod egress;
mod error;
pub mod files;
mod host;
pub mod inspect;
mod limits;
mod locations;
pub mod manifest;
mod plugin;
mod sandbox;
mod text;
mod usage;

pub use budget::{BudgetHandle, HostBudget, TenantLimits};
pub use capability::Grants;
pub use capability::chain::{BlockHeader, ChainReadError, ChainReader};
pub use capability::http::{Answers, HttpPolicy, Roots, RootsError};
pub use capability::keyvalue::{KeyValueError, KeyValueStore};
pub use capability::log::LOG_TARGET;
pub use capability::secrets::{SecretError, SecretValue, Secrets};
pub use compile::{CompileLimits, Compiler, Origin};
pub use error::{GoldenError, HostError, LoadError};
pub use host::{Host, HostOptions, Tenant, TenantOptions};
pub use locations::Sources;
pub use manifest::{Import, Limits, Manifest, ManifestError};
pub use plugin::{Plugin, StepPermit};
