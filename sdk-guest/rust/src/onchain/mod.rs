//! Answer the questions of a contract that inherits `AvsBase`.
//!
//! `eigenshift plugin build` generates `src/bindings.rs`, with the contract's structs and the type `Plugin`. Implement
//! [`Logic`] for it, and call [`export_onchain!`](crate::export_onchain). The node turns the contract's
//! questions into tasks, computes the digest, and submits the answer. It does so only for a component that
//! `eigenshift plugin build` has built.
//!
//! ```
//! # mod bindings {
//! #     eigenshift_guest::sol! {
//! #         struct Request { uint32 number; }
//! #         struct Response { uint64 doubled; }
//! #     }
//! #     eigenshift_guest::abi_payload!(Request, Response);
//! #     pub struct Plugin;
//! #     impl eigenshift_guest::onchain::Contract for Plugin {
//! #         type Request = Request;
//! #         type Response = Response;
//! #         const NAME: &'static str = "doubling";
//! #         const VERSION: &'static str = "1.0.0";
//! #         const SCHEMA: &'static str = "";
//! #     }
//! # }
//! use bindings::{Plugin, Request, Response};
//! use eigenshift_guest::onchain::{Context, Logic};
//! use eigenshift_guest::{TaskError, testing};
//!
//! impl Logic for Plugin {
//!     fn respond(request: &Request, _context: &Context) -> Result<Response, TaskError> {
//!         Ok(Response { doubled: u64::from(request.number) * 2 })
//!     }
//! }
//!
//! eigenshift_guest::export_onchain!(Plugin);
//!
//! assert_eq!(Plugin::respond(&Request { number: 21 }, &testing::context())?.doubled, 42);
//! # Ok::<(), TaskError>(())
//! ```

mod callbacks;
mod question;

use alloy_sol_types::SolType;

use crate::{Address, BlockId, Chain, Observed, Payload, Service, SourceError, TaskError, Transaction, Trigger};
#[doc(hidden)]
pub use callbacks::Callbacks;
#[doc(hidden)]
pub use question::Envelope;
pub use question::Origin;

/// The types of a contract. The generated bindings implement it.
pub trait Contract {
    /// The first struct in the contract's event `Schema`.
    type Request: Payload + Clone + SolType<RustType = Self::Request>;
    /// The second struct in the contract's event `Schema`.
    type Response: Payload;

    /// Name of the plugin. Operators see it.
    const NAME: &'static str;
    /// Version of the plugin. Operators see it.
    const VERSION: &'static str;
    /// The Solidity types of a task's request, which starts with its [`Origin`], and of the response. If the contract
    /// states an `avsSchemaHash`, it follows after ` // `.
    const SCHEMA: &'static str;
}

/// The part of a plugin that its author writes.
pub trait Logic: Contract {
    /// Does the AVS's work. All operators must get the same response. An [`Observer`] leaves it out.
    fn respond(request: &Self::Request, context: &Context) -> Result<Self::Response, TaskError> {
        let _ = (request, context);
        Err(TaskError::NotApplicable("write `respond`, or name `Observe` in `export_onchain!`".to_owned()))
    }

    /// Returns the contracts whose questions are answered. The list must be equal on every node, and `avs.toml` must
    /// allow `answer` for each entry. Their indexes overlap, so the cluster numbers the tasks.
    ///
    /// An empty list, the default, stands for the service manager. A task then has the index of its question.
    fn contracts(service: &Service) -> Vec<Address> {
        let _ = service;
        Vec::new()
    }

    /// Turns a timer or an administrator's request into a transaction that asks a question. `avs.toml` must allow its
    /// function. `None`, the default, ignores the trigger.
    fn ask(service: &Service, trigger: &Trigger, chain: &Chain) -> Result<Option<Transaction>, SourceError> {
        let _ = (service, trigger, chain);
        Ok(None)
    }
}

/// Replaces [`Logic::respond`] when operators see different values. Write `export_onchain!(Plugin; Observe)`, and add
/// the table `[observe]` to `avs.toml`.
pub trait Observer: Logic {
    /// What one operator sees, such as the response's type, or a number in [`Text`](crate::codec::Text). Its encoding
    /// has at most `observe.max-bytes`.
    type Observation: Payload;

    /// Returns this operator's value. Every granted import works.
    fn observe(request: &Self::Request, context: &Context) -> Result<Self::Observation, TaskError>;

    /// Returns the response. It must be deterministic, and cannot read the chain. A malicious operator can report any
    /// value of the type, so use [`median`](crate::median) or [`majority`](crate::majority).
    fn combine(
        request: &Self::Request,
        seen: &[Observed<Self::Observation>],
        context: &Context,
    ) -> Result<Self::Response, TaskError>;
}

/// What a callback knows beside the request. It is equal on every operator. Tests get one from `testing::context`.
#[non_exhaustive]
pub struct Context<'a> {
    /// Who asked, and when.
    pub question: Origin,
    /// The AVS that answers.
    pub service: Service,
    /// The block in which the contract asked.
    pub reference_block: BlockId,
    /// Timestamp of the reference block, in seconds since 1970. Use it as the current time.
    pub reference_time: u64,
    /// Reads the state at the reference block.
    pub chain: Chain<'a>,
}

/// Exports a type with [`Logic`](crate::onchain::Logic) as the plugin: `export_onchain!(Plugin)`. Optional interfaces
/// follow as in [`export!`](crate::export): `export_onchain!(Plugin; Observe, Rotation, OperatorDirectory)`.
#[macro_export]
macro_rules! export_onchain {
    (@ Observe, $plugin:ty) => {
        $crate::__export_one!(Observe, $crate::onchain::Callbacks<$plugin>);
    };
    (@ $optional:ident, $plugin:ty) => {
        $crate::__export_one!($optional, $plugin);
    };
    ($plugin:ty $(; $($optional:ident),+ $(,)?)?) => {
        $crate::export!($crate::onchain::Callbacks<$plugin>; TaskSource);
        $($($crate::export_onchain!(@ $optional, $plugin);)+)?
    };
}
