//! Real node processes on a real chain, for tests and `cargo xtask`.
//!
//! - [`Node`] has one node's program, files, ports and process. The caller writes its configuration.
//! - [`ChainNode`] is the chain's process. What differs between execution clients is behind [`Client`].
//! - [`Proxy`] counts and delays a node's requests to the chain. [`relay()`] delays the traffic between nodes.
//! - `Testbed` is a chain, a connection to it, and a temporary folder for nodes. It needs the feature `chain`.
//!
//! Everything but `Testbed` is blocking and uses no crate of the host, so that `cargo xtask` compiles quickly.
//! Dropping a value kills its process.

mod anvil;
mod chain;
pub mod example;
mod geth;
pub mod http;
mod node;
mod proxy;
mod relay;
#[cfg(feature = "chain")]
mod testbed;

pub use anvil::Anvil;
pub use chain::{ChainNode, Client, Miner, Mining};
pub use geth::Geth;
pub use node::{Node, Ports};
pub use proxy::Proxy;
pub use relay::relay;
#[cfg(feature = "chain")]
pub use testbed::{Testbed, files};
