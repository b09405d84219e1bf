//! Write the logic of an AVS as an EigenShift plugin: implement [`Avs`], call [`export!`], compile to WebAssembly.
//!
//! If your contract inherits `AvsBase`, start at [`onchain`] instead: you write only one function.
//!
//! This is a complete plugin, followed by a test that runs natively, without a host:
//!
//! ```
//! use eigenshift_guest::{Avs, B256, Chain, Task, TaskError, abi_payload, sol, task_digest};
//!
//! sol! {
//!     struct Question { uint32 number; }
//!     struct Answer { uint32 taskIndex; uint64 doubled; }
//! }
//! abi_payload!(Question, Answer);
//!
//! struct Doubling;
//!
//! impl Avs for Doubling {
//!     type Request = Question;
//!     type Response = Answer;
//!     type Extension = ();
//!     const NAME: &'static str = "doubling";
//!     const VERSION: &'static str = "1.0.0";
//!     const SCHEMA: &'static str = "(uint32 number) -> (uint32 taskIndex, uint64 doubled)";
//!
//!     fn on_task_request(task: &Task<Question>, _chain: &Chain) -> Result<Vec<Answer>, TaskError> {
//!         Ok(vec![Answer { taskIndex: task.index, doubled: u64::from(task.request.number) * 2 }])
//!     }
//!
//!     fn digest(task: &Task<Question>, answer: &Answer) -> B256 {
//!         task_digest(task, answer)
//!     }
//! }
//!
//! eigenshift_guest::export!(Doubling);
//!
//! use eigenshift_guest::{Address, BlockId, Service, testing::FakeChain};
//!
//! let task = Task {
//!     index: 7,
//!     request: Question { number: 21 },
//!     service: Service { avs: "doubling".to_owned(), chain_id: 1, service_manager: Address::ZERO },
//!     reference_block: BlockId { number: 100, hash: B256::ZERO },
//!     reference_time: 1_700_000_000,
//! };
//! let answers = Doubling::on_task_request(&task, &FakeChain::new().chain())?;
//! assert_eq!(answers[0].doubled, 42);
//! # Ok::<(), TaskError>(())
//! ```
//!
//! # Layout
//! - [`Avs`] (`avs`): the callbacks that handle a task. [`task_digest`] is what operators sign.
//! - [`TaskSource`], [`ChainEvents`], [`TaskSubmission`], [`Rotation`], [`OperatorDirectory`] (`optional`): optional interfaces.
//! - [`Observe`], [`median`], [`majority`], [`within`] (`observe`): for operators that see different values.
//! - [`onchain`]: answers a contract that inherits `AvsBase`.
//! - [`codec`]: encodes requests, responses and extensions as Solidity ABI or JSON.
//! - [`types`]: tasks, blocks, response keys, certificates.
//! - [`EventLog::decode_lossy`] (`event`): decodes events by the same rules as the SDKs of the other languages.
//! - [`error`]: the errors that callbacks return.
//! - [`chain`]: reads contracts at the block of the call.
//! - [`chains`]: reads other chains than the AVS's own.
//! - [`config`]: reads the values that `avs.toml` declares and operators set.
//! - [`http`], [`keyvalue`], [`secrets`]: what `on_task_request` and `observe` may use outside the sandbox.
//! - [`shared_state`]: folds contract events into a map that all operators share.
//! - `url`: splits and percent-encodes the URLs of requests.
//! - [`log`]: writes to the operator's log.
//! - [`testing`] (not in WebAssembly): a fake chain, and fakes of everything else outside, for `cargo test`.
//! - `glue` and `wit`: connect the traits to the WIT package `eigenshift:avs@0.1.0`. Only [`export!`] uses them.
//!
//! # Targets
//! `target` under `[package.metadata.eigenshift]` in `Cargo.toml` selects the compilation target. The SDK supports both.
//!
//! | | `wasm32-wasip2` (new projects) | `wasm32-unknown-unknown` (without the key) |
//! |---|---|---|
//! | `SystemTime::now`, `chrono`, `time` | the reference block's timestamp; it does not advance during a call | traps, or does not build |
//! | `getrandom`, `rand`, `uuid` | bytes derived from the task and the callback | does not build |
//! | `println!`, `eprintln!` | the operator's log, one complete line at a time | discarded |
//! | `wstd`, `waki` | the same requests as [`http`] | not supported |
//!
//! Every operator gets the same random bytes, and anybody can compute them: never use them for a key or a lottery. They also
//! seed `HashMap`, so its order differs between callbacks. Sort before encoding, or use `BTreeMap`. There are no files, sockets
//! or threads.
//!
//! # Guarantees
//! - A component exports exactly the interfaces that [`export!`] names. It imports only what its code and the standard
//!   library use.
//! - [`Avs::check`] only sees responses in the canonical encoding that this SDK produces. So each response has exactly one byte sequence
//!   and one digest, whichever operator sent it.
//! - The SDK is deterministic: it uses no clock, no random numbers and no randomly seeded map.
//! - When a plugin panics, the SDK writes the message and its location to the operator's log.
//! - A call that allocates at most 64 KiB does not grow its memory. Growing would make the call about 50 % slower.
//!   `eigenshift plugin build` reserves this heap, and the allocator uses it. To use another allocator on
//!   `wasm32-unknown-unknown`, turn the feature `allocator` off. On `wasm32-wasip2`, keep the standard library's.
//!
//! # Not here
//! - Keys and signing: the host signs.
//! - Components: `eigenshift plugin build` turns the compiled module into one.

mod avs;
pub mod chain;
pub mod chains;
pub mod codec;
pub mod config;
pub mod error;
mod event;
#[doc(hidden)]
pub mod glue;
pub mod http;
pub mod keyvalue;
pub mod log;
mod observe;
pub mod onchain;
mod optional;
pub mod secrets;
pub mod shared_state;
#[cfg(not(target_arch = "wasm32"))]
pub mod testing;
pub mod types;
mod url;
#[doc(hidden)]
pub mod wit;

pub use alloy_primitives::{self, Address, B256, U256, keccak256};
pub use alloy_sol_types;
pub use avs::{Avs, task_digest};
pub use chain::Chain;
pub use codec::Payload;
pub use error::{ChainError, DirectoryError, OutsideError, Rejection, SourceError, SubmissionError, TaskError};
pub use observe::{Integer, Observe, Observed, Question, majority, median, observations_hash, within};
pub use optional::{ChainEvents, OperatorDirectory, Rotation, TaskSource, TaskSubmission};
#[doc(hidden)]
pub use shared_state::Fold;
pub use types::*;

/// The allocator of Rust's standard library, in a newer version. It first uses the heap that the linker reserved
/// (`--initial-heap`). The version in the standard library grows the memory in every call instead.
///
/// Not for WASI: there, libc's `malloc` claims the same heap, and libc frees memory that the global allocator returned.
#[cfg(all(target_arch = "wasm32", target_os = "unknown", feature = "allocator"))]
#[global_allocator]
static ALLOCATOR: dlmalloc::GlobalDlmalloc = dlmalloc::GlobalDlmalloc;

/// Declares Solidity types and interfaces like `alloy_sol_types::sol!`. Your plugin needs no dependency on that crate.
#[macro_export]
macro_rules! sol {
    ($($solidity:tt)*) => {
        $crate::alloy_sol_types::sol! {
            #![sol(alloy_sol_types = $crate::alloy_sol_types)]
            $($solidity)*
        }
    };
}

/// Exports a type as the plugin: `export!(MyAvs)`, or with optional interfaces
/// `export!(MyAvs; TaskSource, ChainEvents, TaskSubmission, Rotation, OperatorDirectory, Observe)`.
///
/// The component exports exactly these interfaces, and the host uses those that it finds. Call the macro once, in the
/// crate that you compile to WebAssembly (`crate-type = ["cdylib", "rlib"]`). On other targets it only checks that the
/// type implements the traits.
#[macro_export]
macro_rules! export {
    ($avs:ty $(; $($optional:ident),+ $(,)?)?) => {
        $crate::__export_one!(Avs, $avs);
        $($($crate::__export_one!($optional, $avs);)+)?
    };
}

/// Exports one interface for [`export!`]. The generated macros accept only a plain identifier, so this macro gives the
/// adapter a name first.
#[doc(hidden)]
#[macro_export]
macro_rules! __export_one {
    (Avs, $avs:ty) => {
        $crate::__export_one!(@ lifecycle, __EigenshiftLifecycle, Avs, $avs);
    };
    (TaskSource, $avs:ty) => {
        $crate::__export_one!(@ task_source, __EigenshiftTaskSource, TaskSource, $avs);
    };
    (ChainEvents, $avs:ty) => {
        $crate::__export_one!(@ chain_events, __EigenshiftChainEvents, ChainEvents, $avs);
    };
    (TaskSubmission, $avs:ty) => {
        $crate::__export_one!(@ task_submission, __EigenshiftTaskSubmission, TaskSubmission, $avs);
    };
    (Rotation, $avs:ty) => {
        $crate::__export_one!(@ rotation, __EigenshiftRotation, Rotation, $avs);
    };
    (OperatorDirectory, $avs:ty) => {
        $crate::__export_one!(@ operator_directory, __EigenshiftOperatorDirectory, OperatorDirectory, $avs);
    };
    (Observe, $avs:ty) => {
        $crate::__export_one!(@ observer, __EigenshiftObserver, Observe, $avs);
    };
    (@ $world:ident, $alias:ident, $trait:ident, $avs:ty) => {
        const _: () = {
            const fn implements<T: $crate::$trait>() {}
            implements::<$avs>();
        };
        #[cfg(target_arch = "wasm32")]
        type $alias = $crate::glue::Adapter<$avs>;
        #[cfg(target_arch = "wasm32")]
        $crate::wit::$world::export_component!($alias with_types_in $crate::wit::$world);
    };
}
