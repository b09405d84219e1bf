//! Deliver an AVS's finalized answers to webhooks and to mirrors on other chains.
//!
//! The relay reads the logs of a contract on `AvsBase`. It needs no operator's key, and anybody can run it.
//!
//! # Layout
//! From the top down: each module uses only modules below it.
//!
//! - `relay`: [`Relay`] locks the data directory, and starts a task for each destination. `follow`: the loop of such a task.
//! - `webhook` and `mirror`: the two kinds of destination. `metrics`: their figures.
//! - `answers`: reads finalized answers, with their questions and certificates.
//! - [`cursor`]: a destination's durable progress. [`config`]: `relay.toml`.
//! - [`destination`]: an answer, and the interface to whatever receives it. `error`: [`RelayError`].
//!
//! # Guarantees
//! - A cursor passes an answer only after the answer has arrived, or together with a record of why it never will.
//! - Every block that a cursor passes has been checked against its bloom filter and, if that matches, against its receipts.
//! - No destination gets an answer from a block that is not finalized. A webhook gets them in chain order.
//! - Each destination has its own task, reader and cursor, so that it cannot delay another. Its memory is bounded.
//! - No error, log line or cursor holds a secret or a webhook's URL.
//!
//! # Not here
//! Reading the descriptor, and asking members for the contract's types (`eigenshift`).

mod answers;
pub mod config;
pub mod cursor;
pub mod destination;
mod error;
mod follow;
mod metrics;
mod mirror;
mod relay;
mod webhook;

pub use error::RelayError;
pub use relay::Relay;
pub use tokio_util::sync::CancellationToken;
pub use webhook::Types;
