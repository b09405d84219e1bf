//! Types shared by all crates of the host.
//!
//! Nothing here does IO, reads a clock or draws randomness.
//!
//! # Layout
//! - [`ids`]: identifiers. Each is a newtype, so that the compiler catches mix-ups.
//! - [`amount`], [`duration`]: amounts of native currency and durations, in human-readable form.
//! - [`block`]: blocks, contract events, and the data that identifies an AVS.
//! - [`avs_base`]: the protocol of the base contract.
//! - [`chain`]: headers, log filters, transaction requests and receipts.
//! - [`bundle`]: a WebAssembly component with its `avs.toml`, and their digest.
//! - [`operators`]: operator sets: keys and stakes of all operators at one block.
//! - [`question`]: identifies events, timer slots and requests.
//! - [`publishers`]: the signatures under a bundle, and whether they are enough.
//! - [`ledger_version`]: the ledger versions of this release. [`recovery`]: the state of a recovery from old data.
//! - [`task`]: task specifications, outcomes and certificates.
//! - [`domain`]: what the host adds to a digest before an operator signs it.
//! - [`logic`]: the values that the host and an AVS's logic exchange.
//! - [`response`]: a signed response on its way to the aggregator.
//! - [`join`]: the typed data that an operator signs to join a cluster.
//! - [`node_key`]: a node's Ed25519 key. It signs commands and serves as the TLS key.
//! - [`text`]: makes untrusted text printable.
//! - [`frame`]: the encoding on disk and between nodes, with a version and a checksum.
//! - `schemas` (feature `openapi`): OpenAPI schemas of hashes, addresses and registries.
//!
//! # Guarantees
//! - Encodings are canonical: equal values have equal bytes. Structures are written with field names in declaration
//!   order, and maps are ordered.
//! - Decoding never panics, and the input's length bounds the memory that it uses.
//! - [`node_key::NodeKey`] is zeroised on drop and cannot be printed or serialised.
//!
//! # Not here
//! Curve arithmetic (`eigenshift-bls`); commands and their rules (`eigenshift-ledger`).

pub mod amount;
pub mod avs_base;
pub mod block;
pub mod bundle;
pub mod chain;
mod collect;
pub mod domain;
pub mod duration;
pub mod frame;
pub mod ids;
pub mod join;
pub mod ledger_version;
pub mod logic;
pub mod node_key;
pub mod operators;
pub mod publishers;
pub mod question;
pub mod recovery;
pub mod response;
#[cfg(feature = "openapi")]
pub mod schemas;
pub mod task;
pub mod text;

pub use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
pub use amount::{Amount, InvalidAmount};
pub use block::{BlockRef, EventLog, Service};
pub use bundle::{Bundle, sha256};
#[doc(hidden)]
pub use collect::CollectTree;
pub use domain::SigningDomain;
pub use ids::{AvsId, ClusterId, CommandId, Epoch, Identity, NodeId, OperatorId, ResponseKey, Stake, TaskIndex};
pub use join::{Join, SignedJoin};
pub use node_key::{NodeKey, NodePublicKey, NodeSignature};
pub use operators::{
    OperatorRecord, OperatorSet, QuorumRecord, Registry, RegistryKind, StakeRegistry, StakeSet, TableRegistry,
};
pub use question::{QuestionId, TriggerId};
pub use response::{ResponseEnvelope, SignedResponse};
pub use task::{Bitmap, Certificate, Outcome, Quorums, TaskSpec, certificate_digest, signed_digest};
pub use text::Printable;
