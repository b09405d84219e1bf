//! Read blocks and contracts of the AVS's chain, and put transactions on it.
//!
//! The [`Chain`] trait has two implementations: an Ethereum endpoint, and a chain inside this process. Code that uses
//! the trait works with both.
//!
//! # Layout
//! - [`chain`]: the [`Chain`] trait and its data types.
//! - [`signer`]: the [`Signer`] trait, with which an account signs transactions and its operator's join authorization.
//! - [`wallet`]: an account whose key is in this process, and its key file.
//! - [`web3signer`]: an account whose key is in a web3signer.
//! - [`registry`]: operator sets from the AVS's registry contract, for both curves.
//! - [`source`]: a further chain that the AVS reads, and the block at which all operators read it.
//! - `calls`: reads of functions that a contract may lack.
//! - [`batch`]: the digest and the call of a batch of answers.
//! - [`refunds`], [`rewards`]: what an operator earns, read from receipts and from EigenLayer's events.
//! - [`networks`]: the known public chains, with their default terms and limits.
//! - [`pages`]: read the events of a long range of blocks.
//! - [`pace`]: a chain's measured block rate, and tolerances that follow it.
//! - [`deploy`]: deploy a contract, or send a transaction, and wait for the receipt.
//! - [`development`]: recognize keys whose secret is public, such as anvil's.
//! - [`embedded`]: the development chain (`eigenshift-devchain`), which runs in this process, as a [`Chain`].
//! - [`ethereum`]: an Ethereum endpoint (JSON-RPC over HTTP); [`ethereum::anvil`] starts a local one.
//! - [`error`]: the crate's error type. [`revert`]: why a contract reverted, as readable text.
//!
//! # Guarantees
//! - A contract read takes the hash of a block. It sees the state after exactly this block, or fails with
//!   [`Error::UnknownBlock`].
//! - Both implementations accept the same signed transactions (EIP-1559, encoded by EIP-2718). Both report a revert as
//!   [`Error::Reverted`] with its data.
//! - [`Chain::send`] is idempotent: the same signed transaction may be sent any number of times.
//! - Replies from an endpoint are limited in size, and checked against the request.
//! - [`Chain::read_logs`] returns a complete range in chain order, or an error. [`LogQuery`] says how that is checked.
//! - [`Chain::call_with_gas`] never runs with less gas than it names.
//! - The EVM never runs on the async runtime's threads.
//! - A [`Wallet`]'s secret is zeroised on drop and cannot be printed or serialised.
//! - A transaction goes to the next endpoint only if the previous one does not reply, is overloaded, or lacks the method.
//! - No error, log line or `Debug` output shows an endpoint's access key: see [`RpcUrl`].
//!
//! # Not here
//! Retries, and deciding when to replace a transaction (`eigenshift-engine-outbox`); curve arithmetic (`eigenshift-bls`); the meaning of a
//! contract's data (the AVS's plugin).

#[doc(hidden)]
pub mod batch;
#[doc(hidden)]
pub mod calls;
pub mod chain;
pub mod deploy;
pub mod development;
#[cfg(feature = "embedded")]
pub mod embedded;
pub mod error;
pub mod ethereum;
mod fees;
mod logs;
pub mod networks;
pub mod pace;
pub mod pages;
pub mod refunds;
pub mod registry;
pub mod revert;
pub mod rewards;
pub mod signer;
pub mod source;
pub mod wallet;
pub mod web3signer;

pub use chain::{
    Chain, Demand, EndpointStatus, Header, LogFilter, MAX_CALL_GAS, Payer, Receipt, RequestCounts, RequestTotals,
    SignedTransaction, TransactionRequest,
};
#[cfg(feature = "embedded")]
pub use embedded::{EmbeddedChain, EmbeddedOptions, Fork, GasProfile, Landmarks};
pub use error::Error;
pub use ethereum::{Endpoints, EthereumChain, EthereumOptions, RpcUrl, Shortfall};
pub use fees::{Bid, Fees, GasPrice};
pub use logs::LogQuery;
pub use signer::{Elsewhere, Signer};
pub use wallet::Wallet;
pub use web3signer::Web3Signer;
